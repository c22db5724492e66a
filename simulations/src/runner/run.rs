//! The state and main loop of one run, which advances the world and executes scheduled actions.
//!
//! `Run` owns the `Fleet` and the `Checks`. It hands observations to the checks, and adds their results to `Findings`.

use std::collections::BTreeMap;
use std::time::Instant;

use super::Stage;
use super::commands::Commands;
use super::erasing::Erasing;
use super::operator::{Guard, Guarded};
use super::retention::Due;
use super::sample::Samples;
use super::scripted::Scripts;
use crate::checks::Checks;
use crate::checks::application::note_pauses;
use crate::checks::clients::Tally;
use crate::checks::findings::Findings;
use crate::checks::fleet::Fleet;
use crate::checks::journal;
use crate::checks::journal::Journal;
use crate::checks::properties::{self, quiescence};
use crate::checks::races::{RaceWrite, plan_races};
use crate::record::{RunRecord, SAMPLES_MAX};
use crate::world::Progress;
use crate::world::disk::Disk;
use crate::world::event::Seen;
use crate::world::faults::PlannedFault;
use crate::world::log::EventLog;
use crate::world::queue::{MILLISECOND, SECOND, Time};

/// Minimum interval between samples.
const SAMPLE_MIN: Time = 100 * MILLISECOND;

/// Events at a single instant of virtual time that count as a livelock. The largest fleets reach a thousandth of this.
const MOMENT_EVENTS_MAX: u64 = 5_000_000;

/// Window over which events are counted to detect a message storm.
const STORM_SPAN: Time = 10 * SECOND;

/// Maximum events per run. A run that exceeds it ends as undecided.
const EVENTS_MAX: u64 = 2_000_000_000;

/// Length of the final period, in which idle traffic is measured.
pub(super) const IDLE_SPAN: Time = 30 * SECOND;

/// A scheduled action. `time` is the index of a fault's occurrence.
pub(super) enum Agenda {
    /// Submit the planned write with this index.
    Write(usize),
    Guarded(Guarded),
    /// An `[[equivocate]]` event, by its index.
    Equivocate(usize),
    /// Put and check expiring entries.
    Entries,
    Race(RaceWrite),
    /// Make the scenario's own write with this index.
    OwnWrite(usize),
    Retention(Due),
    /// Start or end a fault.
    Begin {
        fault: usize,
        time: usize,
    },
    End {
        fault: usize,
        time: usize,
    },
    /// Take the backup that a `restore` fault will use.
    Backup {
        fault: usize,
        time: usize,
    },
    /// Partition steps: cut or restore links, or isolate or reconnect one node.
    Cut {
        fault: usize,
        time: usize,
    },
    Reconnect {
        fault: usize,
        time: usize,
    },
    Release {
        fault: usize,
        time: usize,
        node: usize,
    },
    IsolateNode {
        fault: usize,
        time: usize,
        node: usize,
    },
    ReconnectNode {
        fault: usize,
        time: usize,
        node: usize,
    },
    /// Start a node that joins during the run.
    Join(usize),
    /// Start a process. The churn actions kill and restart one.
    Start(usize),
    ChurnDown {
        fault: usize,
        time: usize,
        node: usize,
        round: u64,
    },
    ChurnUp {
        fault: usize,
        time: usize,
        node: usize,
        round: u64,
    },
    /// Carry out a kill that is still waiting for a disk operation.
    KillAnyway {
        fault: usize,
        node: usize,
    },
    /// Let a hostile node misbehave once.
    Hostile {
        fault: Option<usize>,
        time: usize,
        node: usize,
        round: u64,
    },
    /// Sample the metrics.
    Sample,
    /// Heal all faults.
    Healed,
    /// Start measuring idle traffic.
    Idle,
    /// End the run.
    Over,
}

/// Baselines for livelock and storm detection: (time, event count) at the start of the current instant, and (time,
/// event count, write count) at the start of the current window.
#[derive(Default)]
struct Pace {
    moment: (Time, u64),
    span: (Time, u64, u64),
}

/// The state of the faults that only their injection needs.
#[derive(Default)]
pub(super) struct Injected {
    /// Handles of active cuts and link impairments, by (fault, occurrence, node). The node is `usize::MAX` for a handle
    /// that covers the whole occurrence.
    pub(super) handles: BTreeMap<(usize, usize, usize), u64>,
    pub(super) backups: BTreeMap<(usize, usize, usize), Disk>,
    /// Number of hostile acts by each node that is hostile from the start.
    pub(super) acts: BTreeMap<usize, u64>,
}

/// A run in progress.
pub(super) struct Run<'a> {
    pub(super) fleet: Fleet<'a>,
    pub(super) checks: Checks,
    pub(super) journal: Journal,
    pub(super) findings: Findings,
    pub(super) tally: Tally,
    pub(super) samples: Samples,
    pub(super) injected: Injected,
    pub(super) scripts: Scripts,
    pub(super) guard: Guard,
    pub(super) commands: Commands,
    pub(super) erasing: Erasing,
    /// Reusable buffer for observations.
    pub(super) seen: Vec<Seen>,
    agenda: Vec<Option<Agenda>>,
}

impl<'a> Run<'a> {
    /// Creates the world and schedules all actions.
    pub(super) fn new(
        stage: &'a Stage<'a>,
        seed: u64,
        faults: Vec<PlannedFault>,
        log: Option<EventLog>,
    ) -> Result<Self, String> {
        let own_writes = journal::plan(stage.scenario, seed);
        let mut run = Self {
            fleet: stage.fleet(seed, faults, &own_writes, log)?,
            checks: Checks::default(),
            journal: Journal::new(stage.scenario, &own_writes),
            findings: Findings::default(),
            tally: Tally::default(),
            samples: Samples::default(),
            injected: Injected::default(),
            scripts: Scripts::new(own_writes),
            guard: Guard::default(),
            commands: Commands::default(),
            erasing: Erasing::default(),
            seen: Vec::new(),
            agenda: Vec::new(),
        };
        run.begin(run.fleet.plans.len());
        Ok(run)
    }

    fn begin(&mut self, nodes: usize) {
        for node in 0..nodes {
            self.samples.add_node();
            if self.fleet.scenario.secret {
                self.fleet.world.await_sync(node, starling_crdt::replica::WaitReason::Founding);
            }
            if let Some(at) = self.fleet.joins_at(node) {
                self.fleet.harm.begin(node);
                self.schedule(at, Agenda::Join(node));
            } else {
                self.fleet.world.start(node);
            }
        }
        self.fleet.oracle.founding(&self.fleet.world, nodes);
        self.plan_retention();
        note_pauses(&self.fleet, &mut self.journal);
        self.observe();
        for write in 0..self.fleet.writes.len() {
            let at = self.fleet.writes[write].at;
            self.schedule(at, Agenda::Write(write));
        }
        self.plan_faults();
        self.plan_revocations();
        self.plan_forks();
        self.plan_commands();
        if self.fleet.scenario.workload.entries > 0 {
            self.schedule(self.fleet.scenario.workload.from.0, Agenda::Entries);
        }
        let end = self.fleet.scenario.end().0;
        let pace = (end / SAMPLES_MAX as u64 + 1).max(SAMPLE_MIN);
        let mut at = 0;
        while at < end {
            self.schedule(at, Agenda::Sample);
            at += pace;
        }
        self.schedule(self.fleet.scenario.duration.0, Agenda::Healed);
        self.schedule(end.saturating_sub(IDLE_SPAN).max(self.fleet.scenario.duration.0), Agenda::Idle);
        self.schedule(end, Agenda::Over);
        for (at, write) in plan_races(&self.fleet) {
            self.schedule(at, Agenda::Race(write));
        }
        self.plan_own_writes();
    }

    /// Schedules an action.
    pub(super) fn schedule(&mut self, at: Time, what: Agenda) {
        self.agenda.push(Some(what));
        self.fleet.world.schedule(at, self.agenda.len() as u64 - 1);
    }

    /// Runs to completion and returns the record.
    pub(super) fn finish(mut self, scenario_toml: &str, began: Instant) -> RunRecord {
        let mut pace = Pace::default();
        loop {
            let goes_on = match self.fleet.world.advance() {
                Progress::Inside => true,
                Progress::Nothing => break,
                Progress::Agenda(number) => {
                    let due = self.agenda.get_mut(number as usize).and_then(Option::take);
                    let goes_on = !matches!(due, Some(Agenda::Over));
                    due.into_iter().for_each(|due| self.run_action(due));
                    goes_on
                }
            };
            self.observe();
            if !goes_on || self.must_abort(&mut pace) {
                break;
            }
        }
        self.check_end();
        self.summarise(scenario_toml.to_owned(), began)
    }

    /// Returns true if the run must be aborted because of a livelock, a message storm or the event limit.
    fn must_abort(&mut self, pace: &mut Pace) -> bool {
        let now = self.fleet.world.now();
        let events = self.fleet.world.events();
        let writes = self.tally.counts.asked;
        if now != pace.moment.0 {
            pace.moment = (now, events);
        }
        if now >= pace.span.0 + STORM_SPAN {
            pace.span = (now, events, writes);
        }
        let talk = quiescence::Activity {
            events: events - pace.span.1,
            seconds: STORM_SPAN / SECOND,
            nodes: self.fleet.world.nodes().len() as u64,
            writes: writes - pace.span.2,
        };
        if events - pace.moment.1 > MOMENT_EVENTS_MAX {
            self.findings.record(properties::panics::livelock(now).into(), &self.fleet);
        } else if let Some(found) = quiescence::storm(&talk) {
            self.findings.record(found.into(), &self.fleet);
        } else if events > EVENTS_MAX {
            self.findings.undecided.push(format!("the run did not finish within {EVENTS_MAX} events"));
        } else {
            return false;
        }
        true
    }

    fn run_action(&mut self, due: Agenda) {
        match due {
            Agenda::Write(write) if self.checks.transfers.transfer(&mut self.fleet, write) => {}
            Agenda::Write(write) => self.write(write),
            Agenda::OwnWrite(index) => self.write_own(index),
            Agenda::Race(write) => self.checks.races.write_race(&mut self.fleet, write),
            Agenda::Retention(due) => self.retention_due(due),
            Agenda::Entries => self.entries_due(),
            Agenda::Sample => self.sample(),
            Agenda::Healed => {
                self.heal();
                note_pauses(&self.fleet, &mut self.journal);
                self.resume_scripts();
            }
            Agenda::Idle => self.checks.traffic.begin_idle(&self.fleet),
            Agenda::Over => {}
            fault => {
                self.run_fault_action(fault);
                // Record deaths first, while the observers still count as able to reach the dead node.
                self.observe();
                self.checks.presences.update_reachability(&self.fleet);
                note_pauses(&self.fleet, &mut self.journal);
                self.resume_scripts();
            }
        }
    }
}
