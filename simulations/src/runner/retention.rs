//! Runs a scenario's `[retention]` and `[[readmit]]`, and the workload that creates and deletes short-lived documents.
//!
//! It also cuts the power during prunes, and hands each node's commits to the checks of pruning.

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::replica::{Condition, LocalRequest, Write};

use super::operator::Guarded;
use super::run::{Agenda, Run};
use crate::checks::fleet::names::Names;
use crate::checks::oracle::archive::Archive;
use crate::checks::properties::Property;
use crate::checks::properties::retention::NOT_APPLICABLE;
use crate::checks::properties::winners::Rank;
use crate::checks::pruning::archiving::note_incident;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::rng::Purpose;
use crate::world::link::ppm;
use crate::world::process::Termination;
use crate::world::queue::{SECOND, Time};
use crate::world::workload;

/// Interval at which every node is asked for its incidents.
const POLL: Time = 2 * SECOND;

/// Time from a power cut during a prune until the restart.
const DOWN: Time = 2 * SECOND;

/// The power fails in one of this many following disk operations.
const CUT_OPERATIONS: u64 = 8;

/// The kinds of retention row that a prune writes: the header, the marker of an unfinished one, blobs and bases.
const PRUNE_ROWS: [u8; 4] = [0, 2, 5, 6];

/// A scheduled action.
#[derive(Clone, Copy)]
pub(super) enum Due {
    Policy,
    /// An `[[erase]]` or `[[readmit]]`, by its index.
    Erase(usize),
    Readmit(usize),
    /// An `[[erase]]` that was refused.
    EraseAgain(usize),
    /// The write with this number to a short-lived document.
    Write(u64),
    Poll,
    /// Ask every node for its progress, just before the end.
    Status,
    PowerOn(usize),
}

impl Run<'_> {
    pub(super) fn plan_retention(&mut self) {
        let scenario = self.fleet.scenario;
        if !scenario.forgets() {
            return;
        }
        let short_lived = scenario.retention.as_ref().map_or(0, |retention| retention.short_lived);
        let planned = self.fleet.layout.spaces.iter().flat_map(|space| space.documents());
        let mut names = Vec::from_iter(planned.map(|document| self.fleet.layout.name(document).clone()));
        let first_short_lived = names.len();
        if let Some(retention) = &scenario.retention {
            let name =
                |number| DocumentName::new(format!("{}{number:04}", retention.short_lived_prefix())).ok();
            names.extend((names.len()..).take(short_lived as usize).filter_map(name));
        }
        let short_lived_numbers = first_short_lived..names.len();
        names.extend(self.fleet.own_names.iter().cloned());
        self.fleet.retention.archives.resize_with(names.len(), Archive::default);
        self.fleet.retention.names = Names::new(names, short_lived_numbers);
        self.findings.not_applicable = NOT_APPLICABLE;
        let policy = scenario.retention.iter().map(|retention| (retention.at.0, Due::Policy));
        let erasures = (0..).zip(&scenario.erase).map(|(event, erase)| (erase.at.0, Due::Erase(event)));
        let readmits = (0..).zip(&scenario.readmit).map(|(event, one)| (one.at.0, Due::Readmit(event)));
        let write = (short_lived > 0 && self.fleet.scenario.workload.rate > 0.0)
            .then_some((self.fleet.scenario.workload.from.0, Due::Write(0)));
        for (at, due) in policy.chain(erasures).chain(readmits).chain(write).chain([(POLL, Due::Poll)]) {
            self.schedule(at, Agenda::Retention(due));
        }
        self.schedule(self.fleet.scenario.end().0.saturating_sub(SECOND), Agenda::Retention(Due::Status));
    }

    pub(super) fn retention_due(&mut self, due: Due) {
        let now = self.fleet.world.now();
        match due {
            Due::Policy => self.set_policy(),
            Due::Erase(event) => self.attempt(Guarded::Erase(event)),
            Due::EraseAgain(event) => self.erasing.erase(&mut self.fleet, event),
            Due::Readmit(event) => self.readmit(event),
            Due::Write(number) => _ = self.write_short_lived(number),
            Due::Poll => {
                self.schedule(now + POLL, Agenda::Retention(Due::Poll));
                self.ask_everyone(|space| LocalRequest::Recovery { space });
                if !self.fleet.scenario.erase.is_empty() {
                    self.ask_everyone(|space| LocalRequest::Retention { space });
                }
            }
            Due::Status => {
                self.fleet.retention.statuses.clear();
                self.ask_everyone(|space| LocalRequest::Retention { space });
            }
            Due::PowerOn(node) => {
                if self.fleet.world.kill_pending(node) {
                    self.fleet.world.end(node, Termination::Unsynced);
                }
                self.fleet.harm.end(node, now);
                self.start(node);
            }
        }
    }

    fn ask_everyone(&mut self, request: fn(SpaceId) -> LocalRequest) {
        for node in self.fleet.honest_running() {
            for space in self.fleet.oracle.ledger.spaces_of(node) {
                self.fleet.world.submit(node, request(self.fleet.spaces[space].id));
            }
        }
    }

    /// Sets the policy in each space in which a keeper may write everything.
    fn set_policy(&mut self) {
        let Some(retention) = &self.fleet.scenario.retention else { return };
        for (plan, space) in self.fleet.layout.spaces.iter().zip(self.fleet.spaces) {
            let mut keepers = retention.keepers(self.fleet.scenario);
            keepers.retain(|node| plan.members.get(node).is_some_and(|rights| rights.may_write("")));
            let keys = keepers.into_iter().map(|node| self.fleet.world.node(node).key).collect();
            if let Some((policy, founder)) = retention.policy(keys).ok().zip(plan.founder())
                && self.fleet.world.administer(space.id, founder, |plan| plan.retention(policy)).is_none()
            {
                self.findings
                    .undecided
                    .push("the retention was not set: its node was down or refused".to_owned());
            }
        }
    }

    fn readmit(&mut self, event: usize) {
        let mut nodes = self.fleet.scenario.readmit[event].on.candidates(self.fleet.scenario);
        nodes.retain(|node| self.fleet.is_honest(*node) && !self.fleet.is_harmed(*node));
        for &node in &nodes {
            self.checks.pruning.note_readmission(&self.fleet, node);
            for name in &self.fleet.retention.names.all {
                self.fleet.world.readmit(node, self.fleet.space_id(name.as_str()), name.clone());
            }
        }
        self.note_action("readmit", format!("readmit at {}", self.fleet.named(&nodes)), &nodes);
    }

    fn note_action(&mut self, kind: &str, words: String, nodes: &[usize]) {
        let now = self.fleet.world.now();
        let nodes = nodes.iter().map(|node| *node as u32).collect();
        let span = FaultSpan { from_us: now, to_us: now, nodes };
        self.fleet.retention.actions.push(FaultRecord::action(kind, words, span));
    }

    /// Creates a short-lived document if the node shows none by that name, and otherwise edits or deletes it.
    fn write_short_lived(&mut self, number: u64) -> Option<u64> {
        let chance = self.fleet.world.chance();
        let plan = &self.fleet.scenario.workload;
        let mut draws = chance.stream(Purpose::Workload, Property::NoResurrection.number().into(), number);
        let next = self.fleet.world.now() + draws.exponential((1e6 / plan.rate) as Time).max(1);
        if next < plan.until.unwrap_or(self.fleet.scenario.duration).min(self.fleet.scenario.duration).0 {
            self.schedule(next, Agenda::Retention(Due::Write(number + 1)));
        }
        let node = *draws.pick(&workload::writers(self.fleet.scenario, self.fleet.layout, &chance))?;
        let short_lived = &self.fleet.retention.names.short_lived;
        let index = draws.between(short_lived.start as u64, short_lived.end as u64 - 1);
        let space = self.fleet.founding.space;
        let document = self.fleet.name_of(index as usize);
        let present =
            self.fleet.world.node(node).reader()?.document(space, &document).is_ok_and(|it| !it.deleted);
        let text = format!("short-{number:06}");
        let at = |field: &str| Pointer::root().child(field);
        let value = Json::String(text.clone());
        self.checks.pruning.note_short_lived_value(index as usize, text);
        let edit = match draws.below(6) {
            _ if !present => {
                let fields = [("value", value), ("list", Json::List(Vec::new())), ("n", Json::Counter(0))];
                Edit::Put {
                    value: Json::Map(fields.map(|(key, value)| (key.to_owned(), value)).into()),
                    base: None,
                }
            }
            0 | 1 => Edit::Remove,
            2 => Edit::Increment { pointer: at("n"), by: 1 },
            3 => Edit::Set { pointer: at("list").child("-"), value },
            _ => Edit::Set { pointer: at("value"), value },
        };
        let condition = Condition { absent: !present, present, ..Condition::default() };
        let write = Write { space, document, edit, condition, request_id: None };
        let ticket = self.fleet.world.submit(node, LocalRequest::write(write))?;
        self.checks.winners.time_write(
            &self.fleet,
            node,
            ticket,
            if present { Rank::Ordinary } else { Rank::IfAbsent },
        );
        Some(ticket)
    }

    /// May cut the power of a node that has just committed part of a prune.
    fn maybe_cut_power(&mut self, node: usize) {
        let now = self.fleet.world.now();
        let share = self.fleet.scenario.retention.as_ref().map_or(0.0, |it| it.power_cuts);
        let mut draws = self.fleet.world.chance().stream(Purpose::Fault, u64::MAX - node as u64, now);
        if now + DOWN < self.fleet.scenario.duration.0
            && !self.fleet.is_harmed(node)
            && draws.happens(ppm(share))
        {
            self.fleet.retention.power_cuts += 1;
            self.fleet.harm.begin(node);
            self.fleet.health.disturb();
            // It belongs to no `[[fault]]`.
            self.fleet.world.kill_in_io(
                node,
                draws.between(1, CUT_OPERATIONS),
                usize::MAX,
                Termination::Torn,
            );
            self.schedule(now + DOWN, Agenda::Retention(Due::PowerOn(node)));
        }
    }

    /// Reads every document of a node that has just started.
    pub(super) fn observe_start(&mut self, node: usize) {
        self.fleet.harm.unsound.remove(&node);
        if self.fleet.harm.destroyed.remove(&node) {
            self.fleet.harm.bare.insert(node);
        }
        self.fleet.retention.incidents.retain(|(of, _), _| *of != node);
        self.erasing.end_erase_commands(node);
        self.observe_all(node);
    }

    pub(super) fn observe_all(&mut self, node: usize) {
        let held = Vec::from_iter(
            (0..self.fleet.retention.archives.len())
                .filter(|document| self.fleet.replicates(node, *document)),
        );
        self.fleet.retention.unread.extend(held.into_iter().map(|document| (node, document)));
        self.observe_step(node);
    }

    /// Collects a node's reports, and reads the documents that it has written.
    pub(super) fn observe_step(&mut self, node: usize) {
        let reports = self.fleet.world.take_reports(node);
        self.erasing.note_erasures(&mut self.fleet, node);
        for (space, status) in reports.statuses {
            self.erasing.follow_erasure_warnings(&mut self.fleet, node, &status.pending_erasures);
            self.fleet.retention.statuses.insert((node, space), status);
        }
        let written = reports.keys.iter().flat_map(|key| self.fleet.retention.names.in_key(key));
        self.fleet.retention.unread.extend(written.map(|document| (node, document)));
        self.fleet.retention.prunes += reports.prunes.len() as u64;
        self.fleet
            .retention
            .installed
            .extend(reports.prunes.into_iter().map(|(space, prune)| ((node, space), prune)));
        for (space, incidents) in reports.incidents {
            incidents.iter().for_each(|incident| {
                self.findings.record(
                    note_incident(&self.fleet, &self.checks.revocations, node, &incident.kind),
                    &self.fleet,
                )
            });
            self.fleet.retention.incidents.insert((node, space), incidents);
        }
        let unread =
            Vec::from_iter(self.fleet.retention.unread.range((node, 0)..(node + 1, 0)).map(|pair| pair.1));
        for &document in &unread {
            // A store that has just failed is read after a later step.
            if let Some(stored) = self.fleet.stored(node, &self.fleet.name_of(document)) {
                self.fleet.retention.unread.remove(&(node, document));
                self.findings.record(
                    self.checks.pruning.archive(
                        &mut self.fleet,
                        &self.checks.revocations,
                        &self.checks.winners,
                        node,
                        document,
                        &stored,
                    ),
                    &self.fleet,
                );
            }
        }
        if !unread.is_empty() {
            self.fleet.note_progress(node);
        }
        let index_bytes = self.fleet.oracle.space_index().all().len();
        let mut kinds =
            reports.keys.iter().filter_map(|key| key.strip_prefix(b"retention/")?.get(index_bytes));
        if kinds.any(|kind| PRUNE_ROWS.contains(kind)) {
            self.maybe_cut_power(node);
        }
    }
}
