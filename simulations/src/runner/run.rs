//! The state and main loop of one run, which advances the world and executes scheduled actions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use super::act::StagedFault;
use super::application::Application;
use super::commands::Commands;
use super::entries::Entries;
use super::findings::Findings;
use super::forks::Forks;
use super::freshness::{Freshness, Guarded};
use super::harm::Harm;
use super::presence::Presences;
use super::probes::Probes;
use super::races::{RaceWrite, Races};
use super::receipts::Receipts;
use super::retention::{self, Retention};
use super::revocations::Revocation;
use super::sample::Samples;
use super::sides::ActivePartitions;
use super::transfers::Transfers;
use super::winners::Winners;
use super::writes::Clients;
use super::{Stage, fleet, judge};
use crate::checks::oracle::Oracle;
use crate::checks::properties::exceptions::Exceptions;
use crate::checks::properties::{self, quiescence};
use crate::record::{Band, RunRecord, SAMPLES_MAX, Waited};
use crate::scenario::layout::{Layout, SHARED};
use crate::scenario::{NodePlan, Scenario};
use crate::world::disk::Disk;
use crate::world::event::Seen;
use crate::world::faults::PlannedFault;
use crate::world::founding::{FoundedSpace, Founding};
use crate::world::log::EventLog;
use crate::world::queue::{MILLISECOND, SECOND, Time};
use crate::world::workload::{self, PlannedWrite};
use crate::world::{Progress, World};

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
    Retention(retention::Due),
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

/// A run in progress.
pub(super) struct Run<'a> {
    pub(super) scenario: &'a Scenario,
    /// The nodes as the scenario defines them, without clones.
    pub(super) plans: Vec<NodePlan<'a>>,
    pub(super) founding: &'a Founding,
    pub(super) layout: &'a Layout,
    pub(super) spaces: &'a [FoundedSpace],
    pub(super) seed: u64,
    pub(super) world: World,
    pub(super) oracle: Oracle,
    pub(super) agenda: Vec<Option<Agenda>>,
    pub(super) writes: Vec<PlannedWrite>,
    pub(super) faults: Vec<StagedFault>,
    pub(super) bands: Vec<Band>,
    /// Handles of active cuts and link impairments, by (fault, occurrence, node). The node is `usize::MAX` for a handle
    /// that covers the whole occurrence.
    pub(super) handles: BTreeMap<(usize, usize, usize), u64>,
    pub(super) backups: BTreeMap<(usize, usize, usize), Disk>,
    /// Current node impairments.
    pub(super) harm: Harm,
    pub(super) findings: Findings,
    pub(super) exceptions: Exceptions,
    pub(super) clients: Clients,
    pub(super) races: Races,
    pub(super) winners: Winners,
    pub(super) transfers: Transfers,
    pub(super) application: Application,
    /// Gossiped changes that their receivers did not hold afterwards.
    pub(super) receipts: Receipts,
    /// Late and lost writes, by node and suspected fault.
    pub(super) waited: BTreeMap<(usize, Option<u32>), Waited>,
    pub(super) healed: Option<Time>,
    pub(super) heal_noted: Option<judge::HealNoted>,
    /// The active partitions.
    pub(super) standing: ActivePartitions,
    /// Number of hostile acts by each node that is hostile from the start.
    pub(super) acts: BTreeMap<usize, u64>,
    /// The last time that a fault other than a hostile node was active.
    pub(super) disturbed: Time,
    pub(super) converged: Option<Time>,
    pub(super) idle_from: Option<(Time, u64)>,
    pub(super) samples: Samples,
    pub(super) offences: BTreeMap<(usize, usize), u64>,
    pub(super) presences: Presences,
    pub(super) probes: Probes,
    pub(super) acknowledged: Vec<super::fates::Acknowledged>,
    pub(super) claims: std::collections::BTreeMap<usize, super::held::Claims>,
    pub(super) revocations: Vec<Revocation>,
    pub(super) forks: Forks,
    pub(super) freshness: Freshness,
    pub(super) entries: Entries,
    pub(super) retention: Retention,
    pub(super) commands: Commands,
    /// Reusable buffer for observations.
    pub(super) seen: Vec<Seen>,
    pub(super) began: Instant,
}

impl<'a> Run<'a> {
    /// Creates the world and schedules all actions.
    pub(super) fn new(
        stage: &'a Stage<'a>,
        seed: u64,
        faults: Vec<PlannedFault>,
        log: Option<EventLog>,
    ) -> Result<Self, String> {
        let began = Instant::now();
        let Stage { scenario, founding, layout, spaces, .. } = stage;
        let further = |node| layout.further_spaces(node).iter().map(|space| &spaces[*space].rows).collect();
        let mut world = World::new(fleet::setup(scenario, founding, further, seed)?);
        spaces.iter().for_each(|space| world.add_space(space.id, space.ticket.epoch_key.clone()));
        world.put_behind_nat(scenario.behind_nat());
        world.set_transport(scenario.transport);
        world.set_leaves(scenario.leaves());
        world.has_old_keepers = scenario.retention.as_ref().is_some_and(|it| it.old_keepers);
        if let Some(log) = log {
            world.log_to(log);
        }
        let plans = scenario.nodes();
        let nodes = plans.len();
        let hostile = world
            .nodes()
            .iter()
            .enumerate()
            .filter(|(_, node)| node.hostile.is_some())
            .map(|(index, _)| index);
        let hostile: BTreeSet<usize> = hostile.collect();
        let mut run = Self {
            scenario,
            plans,
            founding,
            layout,
            spaces,
            seed,
            oracle: Oracle::watching(hostile),
            agenda: Vec::new(),
            writes: workload::plan_spaces(scenario, &layout.spaces, seed),
            faults: faults.into_iter().map(StagedFault::from).collect(),
            bands: Vec::new(),
            handles: BTreeMap::new(),
            backups: BTreeMap::new(),
            harm: Harm::default(),
            findings: Findings::default(),
            exceptions: stage.exceptions,
            clients: Clients::default(),
            races: Races::default(),
            winners: Winners::default(),
            transfers: Transfers::default(),
            application: Application::new(scenario, &layout.spaces[SHARED].data, seed),
            receipts: Receipts::new(),
            waited: BTreeMap::new(),
            healed: None,
            heal_noted: None,
            standing: ActivePartitions::default(),
            acts: BTreeMap::new(),
            disturbed: 0,
            converged: None,
            idle_from: None,
            samples: Samples::default(),
            offences: BTreeMap::new(),
            presences: Presences::default(),
            probes: Probes::default(),
            acknowledged: Vec::new(),
            claims: Default::default(),
            revocations: Vec::new(),
            forks: Forks::default(),
            freshness: Freshness::default(),
            entries: Entries::default(),
            retention: Retention::default(),
            commands: Commands::default(),
            seen: Vec::new(),
            began,
            world,
        };
        run.oracle.set_layout(Arc::clone(layout), spaces.iter().map(|space| space.id).collect());
        run.begin(nodes);
        run.plan_races(scenario.workload.races);
        run.plan_own_writes();
        Ok(run)
    }

    fn begin(&mut self, nodes: usize) {
        for node in 0..nodes {
            self.samples.add_node();
            if self.scenario.secret {
                self.world.await_sync(node, starling_crdt::replica::WaitReason::Founding);
            }
            if let Some(at) = self.joins_at(node) {
                self.harm.begin(node);
                self.put(at, Agenda::Join(node));
            } else {
                self.world.start(node);
            }
        }
        self.oracle.founding(&self.world, nodes);
        self.plan_retention();
        self.note_pauses();
        self.watch();
        for write in 0..self.writes.len() {
            let at = self.writes[write].at;
            self.put(at, Agenda::Write(write));
        }
        self.plan_faults();
        self.plan_revocations();
        self.plan_forks();
        self.plan_commands();
        if self.scenario.workload.entries > 0 {
            self.put(self.scenario.workload.from.0, Agenda::Entries);
        }
        let end = self.scenario.end().0;
        let pace = (end / SAMPLES_MAX as u64 + 1).max(SAMPLE_MIN);
        let mut at = 0;
        while at < end {
            self.put(at, Agenda::Sample);
            at += pace;
        }
        self.put(self.scenario.duration.0, Agenda::Healed);
        self.put(end.saturating_sub(IDLE_SPAN).max(self.scenario.duration.0), Agenda::Idle);
        self.put(end, Agenda::Over);
    }

    /// Schedules an action.
    pub(super) fn put(&mut self, at: Time, what: Agenda) {
        self.agenda.push(Some(what));
        self.world.schedule(at, self.agenda.len() as u64 - 1);
    }

    /// Runs to completion and returns the record.
    pub(super) fn finish(mut self, scenario_toml: &str) -> RunRecord {
        let mut pace = Pace::default();
        loop {
            let goes_on = match self.world.go_on() {
                Progress::Inside => true,
                Progress::Nothing => break,
                Progress::Agenda(number) => {
                    let due = self.agenda.get_mut(number as usize).and_then(Option::take);
                    let goes_on = !matches!(due, Some(Agenda::Over));
                    due.into_iter().for_each(|due| self.due(due));
                    goes_on
                }
            };
            self.watch();
            if !goes_on || self.never_ends(&mut pace) {
                break;
            }
        }
        self.check_end();
        self.summarise(scenario_toml.to_owned())
    }

    /// Returns true if the run must be aborted because of a livelock, a message storm or the event limit.
    fn never_ends(&mut self, pace: &mut Pace) -> bool {
        let now = self.world.now();
        let events = self.world.events();
        let writes = self.clients.counts.asked;
        if now != pace.moment.0 {
            pace.moment = (now, events);
        }
        if now >= pace.span.0 + STORM_SPAN {
            pace.span = (now, events, writes);
        }
        let talk = quiescence::Talk {
            events: events - pace.span.1,
            seconds: STORM_SPAN / SECOND,
            nodes: self.world.nodes().len() as u64,
            writes: writes - pace.span.2,
        };
        if events - pace.moment.1 > MOMENT_EVENTS_MAX {
            self.find(properties::panics::stands_still(now));
        } else if let Some(found) = quiescence::storm(&talk) {
            self.find(found);
        } else if events > EVENTS_MAX {
            self.findings.undecided.push(format!("the run did not finish within {EVENTS_MAX} events"));
        } else {
            return false;
        }
        true
    }

    fn due(&mut self, due: Agenda) {
        match due {
            Agenda::Write(write) if self.transfer(write) => {}
            Agenda::Write(write) => self.write(write),
            Agenda::OwnWrite(index) => self.write_own(index),
            Agenda::Race(write) => self.write_race(write),
            Agenda::Retention(due) => self.retention_due(due),
            Agenda::Entries => self.entries_due(),
            Agenda::Sample => self.sample(),
            Agenda::Healed => {
                self.heal();
                self.note_pauses();
                self.resume_scripts();
            }
            Agenda::Idle => self.idle_from = Some((self.world.now(), self.world.traffic().total())),
            Agenda::Over => {}
            fault => {
                self.act(fault);
                // Record deaths first, while the observers still count as able to reach the dead node.
                self.watch();
                self.update_reachability();
                self.note_pauses();
                self.resume_scripts();
            }
        }
    }

    /// Returns true if a node has never been marked as hostile.
    pub(super) fn is_honest(&self, node: usize) -> bool {
        !self.oracle.hostile.contains(&node)
    }

    /// The honest nodes that are running.
    pub(super) fn sound(&self) -> Vec<usize> {
        (0..self.world.nodes().len())
            .filter(|node| self.is_honest(*node) && self.world.node(*node).runs())
            .collect()
    }
}
