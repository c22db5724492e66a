//! One run: what it holds, and how it drives the world from one thing on the agenda to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::act::StagedFault;
use super::entries::Entries;
use super::faults::PlannedFault;
use super::findings::Findings;
use super::forks::Forks;
use super::harm::Harm;
use super::presence::Presences;
use super::probes::Probes;
use super::races::{RaceWrite, Races};
use super::receipts::Receipts;
use super::revocations::Revocation;
use super::sample::Samples;
use super::sides::Standing;
use super::workload::{self, PlannedWrite};
use super::writes::Clients;
use super::{Stage, fleet, judge};
use crate::oracle::Oracle;
use crate::properties::{self, quiescence};
use crate::record::{Band, RunRecord, SAMPLES_MAX, Waited};
use crate::scenario::extensions::Extensions;
use crate::scenario::{NodePlan, Scenario};
use crate::world::disk::Disk;
use crate::world::event::Seen;
use crate::world::founding::Founding;
use crate::world::log::EventLog;
use crate::world::queue::{MILLISECOND, SECOND, Time};
use crate::world::{Progress, World};

/// Least time between two samples.
const SAMPLE_MIN: Time = 100 * MILLISECOND;
/// Events at one moment of virtual time, after which it stands still: the largest fleets have a
/// thousandth of it.
const MOMENT_EVENTS_MAX: u64 = 5_000_000;
/// How long a storm is looked at before it is called one.
const STORM_SPAN: Time = 10 * SECOND;
/// Events of one run. Past it the run ends undecided: a run that never ends tells nothing.
const EVENTS_MAX: u64 = 2_000_000_000;
/// Idle traffic is measured over this last part of a run.
pub(super) const IDLE_SPAN: Time = 30 * SECOND;

/// What is to be done at a time.
pub(super) enum Agenda {
    /// Ask for a write.
    Write(usize),
    /// A `[[revoke]]` or `[[equivocate]]` event, by its index.
    Revoke(usize),
    Equivocate(usize),
    /// Put and check expiring entries.
    Entries,
    Race(RaceWrite),
    /// A fault begins, or is over.
    Begin {
        fault: usize,
        time: usize,
    },
    End {
        fault: usize,
        time: usize,
    },
    /// A backup is made for a fault that restores one.
    Backup {
        fault: usize,
        time: usize,
    },
    /// A part of a fault: opens or closes a cut, or lets a node out of it.
    Cut {
        fault: usize,
        time: usize,
    },
    Mend {
        fault: usize,
        time: usize,
    },
    Release {
        fault: usize,
        time: usize,
        node: usize,
    },
    Silence {
        fault: usize,
        time: usize,
        node: usize,
    },
    Hear {
        fault: usize,
        time: usize,
        node: usize,
    },
    /// A process starts, or dies of churn.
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
    /// A kill that met no disk operation is carried out.
    KillAnyway {
        fault: usize,
        node: usize,
    },
    /// A hostile node does something.
    Hostile {
        fault: Option<usize>,
        time: usize,
        node: usize,
        round: u64,
    },
    /// Figures are noted.
    Sample,
    /// Everything is healed.
    Healed,
    /// The last part begins.
    Idle,
    /// The run is over.
    Over,
}

/// From which event on those of one moment, and of one span, are counted: its time and its number, and for the span how
/// many writes had been asked for.
#[derive(Default)]
struct Pace {
    moment: (Time, u64),
    span: (Time, u64, u64),
}

/// A run under way.
pub(super) struct Run<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) extensions: &'a Extensions,
    /// The fleet as the scenario plans it.
    pub(super) plans: Vec<NodePlan<'a>>,
    pub(super) founding: &'a Founding,
    pub(super) seed: u64,
    pub(super) world: World,
    pub(super) oracle: Oracle,
    pub(super) agenda: Vec<Option<Agenda>>,
    pub(super) writes: Vec<PlannedWrite>,
    pub(super) faults: Vec<StagedFault>,
    pub(super) bands: Vec<Band>,
    /// Handles of what is in place for a (fault, time), per node where there are several.
    pub(super) handles: BTreeMap<(usize, usize, usize), u64>,
    pub(super) backups: BTreeMap<(usize, usize, usize), Disk>,
    /// What is wrong with nodes.
    pub(super) harm: Harm,
    pub(super) findings: Findings,
    pub(super) clients: Clients,
    pub(super) races: Races,
    /// Changes that came and were not held afterwards.
    pub(super) receipts: Receipts,
    /// What each node waited for because of each fault.
    pub(super) waited: BTreeMap<(usize, Option<u32>), Waited>,
    pub(super) healed: Option<Time>,
    pub(super) heal_noted: Option<judge::HealNoted>,
    /// What stands between the nodes.
    pub(super) standing: Standing,
    /// What nodes did that are hostile from the start.
    pub(super) acts: BTreeMap<usize, u64>,
    /// When last something was wrong beside what hostile nodes did.
    pub(super) disturbed: Time,
    pub(super) converged: Option<Time>,
    pub(super) idle_from: Option<(Time, u64)>,
    pub(super) samples: Samples,
    pub(super) offences: BTreeMap<(usize, usize), u64>,
    pub(super) presences: Presences,
    pub(super) probes: Probes,
    pub(super) revocations: Vec<Revocation>,
    pub(super) forks: Forks,
    pub(super) entries: Entries,
    /// Emptied observations, to be filled again.
    pub(super) seen: Vec<Seen>,
    pub(super) began: Instant,
}

impl<'a> Run<'a> {
    /// Sets everything up and puts it on the agenda.
    pub(super) fn new(
        stage: &'a Stage<'a>,
        seed: u64,
        faults: Vec<PlannedFault>,
        log: Option<EventLog>,
    ) -> Result<Self, String> {
        let began = Instant::now();
        let Stage { scenario, extensions, founding, .. } = stage;
        let mut world = World::new(fleet::setup_with(scenario, extensions, founding, seed)?);
        world.put_behind_nat(extensions.behind_nat(scenario));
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
            extensions,
            plans,
            founding,
            seed,
            oracle: Oracle::watching(hostile),
            agenda: Vec::new(),
            writes: workload::plan(scenario, seed),
            faults: faults.into_iter().map(StagedFault::from).collect(),
            bands: Vec::new(),
            handles: BTreeMap::new(),
            backups: BTreeMap::new(),
            harm: Harm::default(),
            findings: Findings::default(),
            clients: Clients::default(),
            races: Races::default(),
            receipts: Receipts::new(),
            waited: BTreeMap::new(),
            healed: None,
            heal_noted: None,
            standing: Standing::default(),
            acts: BTreeMap::new(),
            disturbed: 0,
            converged: None,
            idle_from: None,
            samples: Samples::default(),
            offences: BTreeMap::new(),
            presences: Presences::default(),
            probes: Probes::default(),
            revocations: Vec::new(),
            forks: Forks::default(),
            entries: Entries::default(),
            seen: Vec::new(),
            began,
            world,
        };
        run.begin(nodes);
        run.plan_races(extensions.workload.races);
        Ok(run)
    }

    fn begin(&mut self, nodes: usize) {
        for node in 0..nodes {
            self.samples.add_node();
            self.world.start(node);
        }
        self.oracle.founding(&self.world, nodes);
        self.watch();
        for write in 0..self.writes.len() {
            let at = self.writes[write].at;
            self.put(at, Agenda::Write(write));
        }
        self.plan_faults();
        self.plan_revocations();
        self.plan_forks();
        if self.extensions.workload.entries > 0 {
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

    /// Puts something on the agenda.
    pub(super) fn put(&mut self, at: Time, what: Agenda) {
        self.agenda.push(Some(what));
        self.world.schedule(at, self.agenda.len() as u64 - 1);
    }

    /// Lets the run happen and tells what it was.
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
        self.judge_end();
        self.tell(scenario_toml.to_owned())
    }

    /// Whether so much happens in so little virtual time that the run would never be over.
    fn never_ends(&mut self, pace: &mut Pace) -> bool {
        let (now, events, writes) = (self.world.now(), self.world.events(), self.clients.counts.asked);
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
            Agenda::Write(write) => self.write(write),
            Agenda::Race(write) => self.write_race(write),
            Agenda::Entries => self.entries_due(),
            Agenda::Sample => self.sample(),
            Agenda::Healed => self.heal(),
            Agenda::Idle => self.idle_from = Some((self.world.now(), self.world.traffic().total())),
            Agenda::Over => {}
            fault => {
                self.act(fault);
                // Who died is heard of before those who cannot reach it any more are noted.
                self.watch();
                self.look_who_is_apart();
            }
        }
    }

    /// Whether a node keeps to the protocol.
    pub(super) fn is_honest(&self, node: usize) -> bool {
        !self.oracle.hostile.contains(&node)
    }

    /// Honest nodes whose processes run.
    pub(super) fn sound(&self) -> Vec<usize> {
        (0..self.world.nodes().len())
            .filter(|node| self.is_honest(*node) && self.world.node(*node).runs())
            .collect()
    }
}
