//! Simulates pruning and erasure: a scenario's `[retention]`, `[[erase]]` and `[[readmit]]`, and the workload that
//! deletes documents.
//!
//! In such a run, `observe` copies every commit into the archives (unpruned histories kept outside the nodes), and
//! `judge`, `counters` and `erased` check properties 29 to 34 and 39 against them. `finishing` checks property 40.
//!
//! In an archive, a node's *view* is the changes behind its heads. A change is *held* by the nodes that have had it,
//! and *listed* once one reports it as overdue or quarantined. To *readmit* it is to write it again. *Short-lived*
//! documents are extra ones that writers create, edit and delete repeatedly. *Incidents* are the problems that a
//! replica reports, such as overdue edits or a refused baseline.

mod counters;
mod erased;
mod erasing;
mod finishing;
mod judge;
mod names;
mod observe;

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::{ChangeHash, DocumentName, SpaceId, StatementId};
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::replica::{Condition, Incident, LocalRequest, Prune, RetentionStatus, Write};
use starling_crdt::store::Table;

use self::erasing::Erasing;
use self::names::Names;
use super::freshness::Guarded;
use super::run::{Agenda, Run};
use crate::checks::oracle::archive::{Archive, Changes};
use crate::checks::properties::Property;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::retention::NOT_APPLICABLE;
use crate::checks::properties::winners::Rank;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::events::Erase;
use crate::scenario::layout::SHARED;
use crate::scenario::rng::Purpose;
use crate::world::link::ppm;
use crate::world::process::Death;
use crate::world::queue::{SECOND, Time};
use crate::world::workload;

/// Interval at which every node is asked for its incidents.
const POLL: Time = 2 * SECOND;
/// Time from a power cut during a prune until the restart.
const DOWN: Time = 2 * SECOND;
/// The power fails in one of this many following disk operations.
const CUT_OPERATIONS: u64 = 8;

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

#[derive(Default)]
pub(super) struct Retention {
    /// One for each document, by number. Empty unless the scenario prunes or erases.
    archives: Vec<Archive>,
    names: Names,
    /// The (node, document) pairs that were written and have not been read since.
    unread: BTreeSet<(usize, usize)>,
    erasing: Erasing,
    /// The view that each (node, document) had before it last lost changes.
    replaced_views: BTreeMap<(usize, usize), Changes>,
    /// Each node's last report of its progress.
    pub(super) statuses: BTreeMap<(usize, SpaceId), RetentionStatus>,
    /// The last baseline that each node has installed.
    pub(super) installed: BTreeMap<(usize, SpaceId), Prune>,
    /// Each node's latest incidents.
    pub(super) incidents: BTreeMap<(usize, SpaceId), Vec<Incident>>,
    /// The first time at which a node showed a deletion undone, by (document, deletion, node).
    undone: BTreeMap<(usize, usize, usize), Time>,
    /// The last time at which each node was told to readmit.
    readmitted: BTreeMap<usize, Time>,
    /// The values written to short-lived documents, each with its document.
    values: Vec<(usize, String)>,
    /// The acknowledged edits of the scenario's own writes, each with its document and change.
    own_edits: Vec<(usize, ChangeHash, Edit)>,
    actions: Vec<FaultRecord>,
    prunes: u64,
    pub(super) power_cuts: u64,
    /// Writes that were lost silently, and that were lost with a disk.
    pub(super) lost: usize,
    pub(super) lost_with_disks: u64,
}

impl Retention {
    /// Returns true if the scenario prunes or erases.
    pub(super) fn is_on(&self) -> bool {
        !self.archives.is_empty()
    }

    /// Returns true if a node has stored this change at any time.
    pub(super) fn has_held(&self, node: usize, name: &DocumentName, change: &ChangeHash) -> bool {
        self.names.number(name.as_str()).map(|document| &self.archives[document]).is_some_and(|archive| {
            archive.number(change).is_some_and(|number| archive.changes[number].held.contains_key(&node))
        })
    }

    pub(super) fn archive(&self, document: &str) -> Option<&Archive> {
        Some(&self.archives[self.names.number(document)?])
    }

    pub(super) fn archives(&self) -> impl Iterator<Item = (&DocumentName, &Archive)> {
        self.names.all.iter().zip(&self.archives)
    }

    /// Records an acknowledged edit of one of the scenario's own documents.
    pub(super) fn note_own_edit(&mut self, name: &DocumentName, heads: &[ChangeHash], edit: &Edit) {
        let written = self.names.number(name.as_str()).zip(heads.first());
        self.own_edits.extend(written.map(|(document, change)| (document, *change, edit.clone())));
    }

    /// The node that made a change.
    pub(super) fn author(&self, name: &DocumentName, change: &ChangeHash) -> Option<usize> {
        let archive = &self.archives[self.names.number(name.as_str())?];
        Some(archive.changes[archive.number(change)?].author)
    }

    /// Records that a node's disk went back to `time`.
    pub(super) fn roll_back(&mut self, node: usize, time: Time) {
        self.replaced_views.retain(|(of, _), _| *of != node);
        self.archives.iter_mut().for_each(|archive| archive.roll_back(node, time));
    }
}

impl Run<'_> {
    pub(super) fn plan_retention(&mut self) {
        let scenario = self.scenario;
        if !scenario.forgets() {
            return;
        }
        let short_lived = scenario.retention.as_ref().map_or(0, |retention| retention.short_lived);
        let planned = self.layout.spaces.iter().flat_map(|space| space.documents());
        let mut names = Vec::from_iter(planned.map(|document| self.layout.name(document).clone()));
        let first_short_lived = names.len();
        if let Some(retention) = &scenario.retention {
            let name =
                |number| DocumentName::new(format!("{}{number:04}", retention.short_lived_prefix())).ok();
            names.extend((names.len()..).take(short_lived as usize).filter_map(name));
        }
        let short_lived_numbers = first_short_lived..names.len();
        names.extend(self.application.names.iter().cloned());
        self.retention.archives.resize_with(names.len(), Archive::default);
        self.retention.names = Names::new(names, short_lived_numbers);
        self.findings.not_applicable = NOT_APPLICABLE;
        let policy = scenario.retention.iter().map(|retention| (retention.at.0, Due::Policy));
        let erasures = (0..).zip(&scenario.erase).map(|(event, erase)| (erase.at.0, Due::Erase(event)));
        let readmits = (0..).zip(&scenario.readmit).map(|(event, one)| (one.at.0, Due::Readmit(event)));
        let write = (short_lived > 0 && self.scenario.workload.rate > 0.0)
            .then_some((self.scenario.workload.from.0, Due::Write(0)));
        for (at, due) in policy.chain(erasures).chain(readmits).chain(write).chain([(POLL, Due::Poll)]) {
            self.put(at, Agenda::Retention(due));
        }
        self.put(self.scenario.end().0.saturating_sub(SECOND), Agenda::Retention(Due::Status));
    }

    pub(super) fn retention_due(&mut self, due: Due) {
        let now = self.world.now();
        match due {
            Due::Policy => self.set_policy(),
            Due::Erase(event) => self.attempt(Guarded::Erase(event)),
            Due::EraseAgain(event) => self.erase(event),
            Due::Readmit(event) => self.readmit(event),
            Due::Write(number) => _ = self.write_short_lived(number),
            Due::Poll => {
                self.put(now + POLL, Agenda::Retention(Due::Poll));
                self.ask_everyone(|space| LocalRequest::Recovery { space });
                if !self.scenario.erase.is_empty() {
                    self.ask_everyone(|space| LocalRequest::Retention { space });
                }
            }
            Due::Status => {
                self.retention.statuses.clear();
                self.ask_everyone(|space| LocalRequest::Retention { space });
            }
            Due::PowerOn(node) => {
                if self.world.kill_pending(node) {
                    self.world.end(node, Death::Unsynced);
                }
                self.harm.end(node, now);
                self.start(node);
            }
        }
    }

    fn ask_everyone(&mut self, request: fn(SpaceId) -> LocalRequest) {
        for node in self.sound() {
            for space in self.oracle.ledger.spaces_of(node) {
                self.world.submit(node, request(self.spaces[space].id));
            }
        }
    }

    /// The client's write behind a change, which differs from it if the edit was overdue. `None` for a change that
    /// `readmit --force` may have written: that is a new write.
    pub(super) fn first_written(&self, name: &DocumentName, change: ChangeHash) -> Option<ChangeHash> {
        let archive = &self.retention.archives[self.retention.names.number(name.as_str())?];
        let mut change = &archive.changes[archive.number(&change)?];
        while let Some(original) = change.repeats.first() {
            let may_be_forced = self.scenario.readmit.iter().any(|readmit| readmit.at.0 <= change.born);
            if may_be_forced || change.repeats.len() > 1 {
                return None;
            }
            change = &archive.changes[*original];
        }
        Some(ChangeHash(change.hash))
    }

    fn name_of(&self, document: usize) -> DocumentName {
        self.retention.names.all[document].clone()
    }

    /// Returns true if a node is a member of a document's space.
    fn replicates(&self, node: usize, document: usize) -> bool {
        self.oracle.ledger.replicates(node, self.retention.names.all[document].as_str())
    }

    /// Returns true if a node shows a workload document that does not stem from the initial one, because a host with
    /// an empty disk created it again. It lacks the fields that writes need.
    pub(super) fn shows_bare_document(&self, node: usize, document: usize) -> bool {
        let Some(archive) = self.retention.archives.get(document) else { return false };
        let Some(view) = archive.views.get(&node) else { return false };
        let stems_from_initial = archive.effects(view.iter().copied()).contains(&0);
        let has_lost_disk =
            (0..self.plans.len()).any(|node| self.loses_disk(node) || self.joins_at(node).is_some());
        !stems_from_initial && has_lost_disk && self.exceptions.has(Exception::BareDocument)
    }

    /// The number of the document that an `[[erase]]` names. Its own number counts only those of the shared space.
    fn erased_document(&self, erase: &Erase) -> usize {
        let names = &self.retention.names;
        let number = erase.document.unwrap_or(0);
        let numbered = number
            .checked_sub(self.scenario.workload.documents)
            .map_or(number as usize, |rank| names.short_lived.start + rank as usize);
        erase.doc.as_ref().and_then(|name| names.number(name)).unwrap_or(numbered)
    }

    /// Sets the policy in each space in which a keeper may write everything.
    fn set_policy(&mut self) {
        let Some(retention) = &self.scenario.retention else { return };
        for (plan, space) in self.layout.spaces.iter().zip(self.spaces) {
            let mut keepers = retention.keepers(self.scenario);
            keepers.retain(|node| plan.members.get(node).is_some_and(|rights| rights.may_write("")));
            let keys = keepers.into_iter().map(|node| self.world.node(node).key).collect();
            if let Some((policy, founder)) = retention.policy(keys).ok().zip(plan.founder())
                && self.world.administer(space.id, founder, |plan| plan.retention(policy)).is_none()
            {
                self.findings
                    .undecided
                    .push("the retention was not set: its node was down or refused".to_owned());
            }
        }
    }

    /// Returns true if a node stores a statement of the shared space; `None` if its store cannot be read.
    pub(super) fn has_statement(&self, node: usize, statement: StatementId) -> Option<bool> {
        let store = self.world.node(node).reader()?.store();
        let key = self.oracle.index_of_space(store, SHARED).statement(statement);
        Some(store.value(Table::Statements, &key).ok()?.is_some())
    }

    /// Records that an operator has given up those of a document's changes that were listed as hidden.
    fn give_up(&mut self, document: usize, changes: &Changes) {
        for number in changes.iter().filter(|_| self.exceptions.has(Exception::GivenUp)) {
            let change = &mut self.retention.archives[document].changes[*number];
            change.is_erased |= change.listed.is_some();
        }
    }

    /// Records a dismissal on a node. It gives up no change that was written again there.
    pub(super) fn note_dismissal(&mut self, node: usize) {
        for document in 0..self.retention.archives.len() {
            let archive = &self.retention.archives[document];
            let view = archive.views.get(&node).into_iter().flatten().copied();
            let unlisted = view.filter(|number| archive.changes[*number].listed.is_none());
            self.give_up(document, &(&archive.select(|_| true) - &archive.effects(unlisted)));
        }
    }

    /// Discards each overdue edit that a node holds in the shared space.
    pub(super) fn discard_overdue(&mut self, node: usize) {
        let space = self.founding.space;
        for number in 0..self.retention.archives.len() {
            let document = self.name_of(number);
            let hidden = self
                .world
                .node(node)
                .reader()
                .and_then(|reader| reader.hidden(space, &document, |_| true).ok());
            for change in
                hidden.into_iter().flatten().filter(|hidden| hidden.is_overdue).map(|hidden| hidden.change)
            {
                self.give_up(number, &self.retention.archives[number].named_by(&change));
                self.world.submit(
                    node,
                    LocalRequest::DiscardOverdue {
                        space: self.founding.space,
                        document: document.clone(),
                        change,
                    },
                );
            }
        }
    }

    fn readmit(&mut self, event: usize) {
        let mut nodes = self.scenario.readmit[event].on.candidates(self.scenario);
        nodes.retain(|node| self.is_honest(*node) && !self.is_harmed(*node));
        for &node in &nodes {
            self.retention.readmitted.insert(node, self.world.now());
            for name in &self.retention.names.all {
                self.world.readmit(node, self.space_id(name.as_str()), name.clone());
            }
        }
        self.note_action("readmit", format!("readmit at {}", self.named(&nodes)), &nodes);
    }

    fn note_action(&mut self, kind: &str, words: String, nodes: &[usize]) {
        let now = self.world.now();
        let nodes = nodes.iter().map(|node| *node as u32).collect();
        let span = FaultSpan { from_us: now, to_us: now, nodes };
        self.retention.actions.push(FaultRecord::action(kind, words, span));
    }

    /// Creates a short-lived document if the node shows none by that name, and otherwise edits or deletes it.
    fn write_short_lived(&mut self, number: u64) -> Option<u64> {
        let chance = self.world.chance();
        let plan = &self.scenario.workload;
        let mut draws = chance.stream(Purpose::Workload, Property::NoResurrection.number().into(), number);
        let next = self.world.now() + draws.exponential((1e6 / plan.rate) as Time).max(1);
        if next < plan.until.unwrap_or(self.scenario.duration).min(self.scenario.duration).0 {
            self.put(next, Agenda::Retention(Due::Write(number + 1)));
        }
        let node = *draws.pick(&workload::writers(self.scenario, self.layout, &chance))?;
        let short_lived = &self.retention.names.short_lived;
        let index = draws.between(short_lived.start as u64, short_lived.end as u64 - 1);
        let space = self.founding.space;
        let document = self.name_of(index as usize);
        let present = self.world.node(node).reader()?.document(space, &document).is_ok_and(|it| !it.deleted);
        let text = format!("short-{number:06}");
        let at = |field: &str| Pointer::root().child(field);
        let value = Json::String(text.clone());
        self.retention.values.push((index as usize, text));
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
        let ticket = self.world.submit(node, LocalRequest::write(write))?;
        self.time_write(node, ticket, if present { Rank::Ordinary } else { Rank::IfAbsent });
        Some(ticket)
    }

    /// May cut the power of a node that has just committed part of a prune.
    fn maybe_cut_power(&mut self, node: usize) {
        let now = self.world.now();
        let share = self.scenario.retention.as_ref().map_or(0.0, |it| it.power_cuts);
        let mut draws = self.world.chance().stream(Purpose::Fault, u64::MAX - node as u64, now);
        if now + DOWN < self.scenario.duration.0 && !self.is_harmed(node) && draws.happens(ppm(share)) {
            self.retention.power_cuts += 1;
            self.harm.begin(node);
            self.probes.health.disturb();
            // It belongs to no `[[fault]]`.
            self.world.kill_in_io(node, draws.between(1, CUT_OPERATIONS), usize::MAX, Death::Torn);
            self.put(now + DOWN, Agenda::Retention(Due::PowerOn(node)));
        }
    }

    /// The policy with its effects, and the operator's actions, for the run record.
    pub(super) fn retention_records(&self) -> Vec<FaultRecord> {
        let Retention { prunes, power_cuts, archives, actions, .. } = &self.retention;
        let policy = self.scenario.retention.iter().map(|retention| {
            let changes = archives.iter().flat_map(|archive| &archive.changes);
            let hidden = changes.filter(|change| change.listed.is_some()).count();
            let replaced: usize = archives.iter().map(|archive| archive.replaced.len()).sum();
            let words = format!(
                "retention {} (baselines installed: {prunes}, power cuts: {power_cuts}, changes hidden: {hidden}, \
                 bases replaced: {replaced})",
                retention.period
            );
            let nodes = retention.keepers(self.scenario).into_iter().map(|node| node as u32).collect();
            let span = FaultSpan { from_us: retention.at.0, to_us: self.world.now(), nodes };
            FaultRecord::action("retention", words, span)
        });
        policy.chain(actions.iter().cloned()).collect()
    }
}
