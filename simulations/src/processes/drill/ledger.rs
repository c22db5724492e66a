//! The state that the tasks of a drill share: every write, what each process shows, and the violations found so far.
//!
//! Each new observation is checked against the properties that must hold at every moment.
//!
//! Those are that a member keeps showing the writes that must stay (invariant 25), and that a removed key reads nothing
//! new (28). Writes are numbered, and a *view* is the set of numbers that a process shows now; `shown` has all that its
//! present directory has shown. A write is *late* if its author is a guest, an intruder or a stolen host, unless the
//! revoking member had already shown it. It *must stay* if it is confirmed and not late. The operator's own documents
//! are tracked in `documents.rs` instead. This ledger is unrelated to retention's.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::effects::Effects;
use super::traffic::SALES;
use crate::checks::findings::Findings;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::recovery::{self, View, Write, Writes};
use crate::processes::Clock;
use crate::processes::played::Played;
use crate::processes::timeline::Action;
use crate::record::RunRecord;
use crate::scenario::Scenario;
use crate::world::queue::Time;

/// The ledger, as the tasks of one thread share it. No borrow lasts across an `await`.
pub(super) type Shared = Rc<RefCell<Ledger>>;

pub(super) struct Ledger {
    pub(super) clock: Clock,
    pub(super) writes: Writes,
    /// The scenario's nodes, followed by intruders and clones.
    pub(super) hosts: Vec<Host>,
    pub(super) findings: Findings,
    pub(super) effects: Effects,
    pub(super) played: Played,
    /// True while the operator decides about conflicts and overdue edits. No application writes then.
    pub(super) is_paused: bool,
    /// True once edits can become overdue. Readings can then miss one that moves between a document and a quarantine.
    pub(super) has_short_grace: bool,
    /// The running state of each of the scenario's nodes at each sample time.
    pub(super) samples: Vec<(Time, Vec<bool>)>,
    /// The index, among the record's faults, of the latest action.
    pub(super) action: Option<u32>,
    /// The time at which the last network fault ends.
    pub(super) healed: Time,
    pub(super) faults: usize,
    pub(super) value_bytes: u64,
    pub(super) names: Vec<String>,
    number_last: u64,
}

/// The operator's view of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    #[default]
    Member,
    /// A host in a thief's hands, or its empty place afterwards.
    Stolen,
    /// A process that joins with a ticket for one step.
    Guest,
    /// A second process with the key of the member `of`.
    Clone { of: usize },
    /// A process with a removed key or closed secret from the host `of`. Every member knew that at `since`.
    Intruder { of: usize, since: Time, words: &'static str },
}

/// One process and its data directory.
#[derive(Default)]
pub(super) struct Host {
    pub(super) standing: Standing,
    /// True while the operator works on it. Its applications then do not write.
    pub(super) is_in_maintenance: bool,
    /// True while the operator keeps it cut off.
    pub(super) is_isolated: bool,
    /// True if it answered the latest poll.
    pub(super) is_up: bool,
    /// The number of times that its directory was replaced.
    pub(super) generation: u64,
    pub(super) view: View,
    /// The writes among its overdue edits.
    listed: View,
    /// The time at which the reading of `view` began.
    pub(super) viewed: Time,
    /// Every write that its current directory has shown.
    pub(super) shown: View,
    /// The time at which it first had each write.
    pub(super) arrivals: BTreeMap<u64, Time>,
}

impl Ledger {
    /// Starts the drill's clock.
    pub(super) fn new(scenario: &Scenario, simulated: &RunRecord, schedule: &[(Time, Action)]) -> Shared {
        let numbers = schedule.iter().filter_map(|(_, action)| match action {
            Action::Write(write) => Some(write.number),
            _ => None,
        });
        let spans = simulated.faults.iter().flat_map(|fault| &fault.spans);
        Rc::new(RefCell::new(Self {
            clock: Clock::start(),
            writes: Writes::new(),
            hosts: simulated.nodes.iter().map(|_| Host::default()).collect(),
            findings: Findings::default(),
            played: Played::default(),
            effects: Effects::default(),
            is_paused: false,
            has_short_grace: false,
            samples: Vec::new(),
            action: None,
            healed: spans.map(|span| span.to_us).max().unwrap_or(0),
            faults: simulated.faults.len(),
            value_bytes: scenario.workload.value.0,
            names: simulated.nodes.iter().map(|node| node.name.clone()).collect(),
            number_last: numbers.max().unwrap_or(0),
        }))
    }

    /// The hosts that should be members.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|node| self.hosts[*node].standing == Standing::Member).collect()
    }

    /// Adds the fleet's next process.
    pub(super) fn add(&mut self, standing: Standing) {
        self.hosts.push(Host { standing, ..Host::default() });
    }

    /// A write number that the workload does not use.
    pub(super) fn next_number(&mut self) -> u64 {
        self.number_last += 1;
        self.number_last
    }

    /// Records that a write is about to be sent to the process `node`.
    pub(super) fn begin(&mut self, number: u64, node: usize, document: String, field: Option<u64>) {
        let (author, is_late) = match self.hosts[node].standing {
            Standing::Member => (node, false),
            Standing::Stolen | Standing::Guest => (node, true),
            Standing::Clone { of } => (of, false),
            Standing::Intruder { of, .. } => (of, true),
        };
        let sent = self.clock.now();
        self.writes
            .insert(number, Write { number, author, document, field, sent, is_late, ..Write::default() });
    }

    /// Records that `node` is about to be revoked at `by`, which must keep all that it shows.
    pub(super) fn steal(&mut self, node: usize, by: usize) {
        self.hosts[node].standing = Standing::Stolen;
        for write in self.writes.values_mut().filter(|write| write.author == node) {
            write.is_late |= !self.hosts[by].shown.contains(&write.number);
        }
    }

    /// Records that a host gets another directory, which need not show what the last one did.
    pub(super) fn reset(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        host.generation += 1;
        host.is_up = false;
        host.view = View::new();
        host.shown = View::new();
    }

    /// Records the writes among the overdue edits of a process.
    pub(super) fn list(&mut self, node: usize, listed: View) {
        self.hosts[node].listed = listed;
        let members = self.members();
        for write in self.writes.values_mut() {
            write.is_listed = members.iter().any(|member| self.hosts[*member].listed.contains(&write.number));
        }
    }

    /// Records what a process shows, and checks the properties that must hold at every moment.
    pub(super) fn observe(&mut self, node: usize, view: View, viewed: Time) {
        let now = self.clock.now();
        let host = &mut self.hosts[node];
        for write in self.writes.values().filter(|write| write.is_in(&view, &self.writes)) {
            host.arrivals.entry(write.number).or_insert(now);
        }
        host.shown.extend(&view);
        host.view = view;
        host.viewed = viewed;
        host.is_up = true;
        match host.standing {
            Standing::Member => {
                let finding = recovery::check_kept(node, &self.writes, &host.shown, &host.view);
                // The next wait for agreement judges the documents that several hosts write.
                let is_certain = |finding: &Finding| {
                    !self.has_short_grace
                        || finding.document.as_ref().is_some_and(|name| name.starts_with(SALES))
                };
                self.check(Property::ConfirmedWritesStay, finding.filter(is_certain));
            }
            Standing::Intruder { of, since, words } => {
                let finding = recovery::check_excluded((of, words), &self.writes, since, &host.view);
                self.check(Property::RemovedKeysReadNothing, finding);
            }
            Standing::Stolen | Standing::Guest | Standing::Clone { .. } => {}
        }
    }

    /// Counts one check of a property, and reports its finding.
    pub(super) fn check(&mut self, property: Property, finding: Option<Finding>) {
        self.findings.count_checks(property, 1);
        self.report(finding);
    }

    /// Reports findings, with the latest action as their likely cause. One per property, host and document is
    /// enough.
    pub(super) fn report(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            if let Some(violation) = self.findings.add(finding, self.clock.now(), |node| &self.names[node]) {
                violation.fault = self.action;
            }
        }
    }
}
