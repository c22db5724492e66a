//! Reads documents at every honest node, and compares them with the known writes.
//!
//! Heads are read at every node. JSON is read at a sample of nodes and at the first node with each distinct set of
//! heads, so every state of a document is read at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use starling_crdt::base::id::DocumentName;
use starling_crdt::document::Document;

use super::Clients;
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::forks::Forks;
use crate::checks::oracle::causal::{Causality, VersionVector};
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::durability::{self, Effect, Hidden, Place, Reading};
use crate::checks::properties::panics::{self, Misbehaved};
use crate::checks::properties::{Property, availability, convergence, idempotence};
use crate::checks::winners::Winners;
use crate::world::process;
use crate::world::workload::{PlannedEdit, PlannedWrite};

/// Maximum nodes at which a sweep reads every document as JSON. Larger fleets are sampled evenly.
const JSON_NODES_MAX: usize = 24;

/// The point in a run at which a sweep happens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Occasion {
    /// All faults have ended, but nodes may still differ.
    Heal,
    /// The end of the run.
    End,
}

/// An acknowledged write and the hash of its change.
pub(crate) struct Written {
    place: Place,
    value: String,
    hash: Hash,
    /// True if its node may have lost the request ID and applied a retry again.
    may_repeat: bool,
}

/// A document being checked, with its causal order and the writes submitted to it.
struct Subject {
    number: u32,
    name: DocumentName,
    causality: Causality,
    /// Cache of the causal past of each set of heads.
    pasts: BTreeMap<Vec<Hash>, VersionVector>,
    perhaps: Vec<(Place, String)>,
    /// Every value that a client tried to write.
    asked: BTreeSet<(Place, String)>,
}

/// The reason why a document could not be read.
enum Unread {
    /// The node is down.
    NoProcess,
    /// The read returned this error.
    Refused(String),
    /// The read panicked.
    Panicked(String),
}

impl Clients {
    /// Records the change that an acknowledged write produced.
    pub(crate) fn note_written(
        &mut self,
        fleet: &Fleet<'_>,
        node: usize,
        write: &PlannedWrite,
        heads: &[Hash],
    ) {
        // A write depends on all previous heads, so it is the only head afterwards.
        let (Some(place), [hash]) = (place_of(write), heads) else { return };
        let value = write.value(fleet.value_bytes(write));
        let may_repeat = fleet.loses_disk(node);
        self.written.entry(write.document).or_default().push(Written {
            place,
            value,
            hash: *hash,
            may_repeat,
        });
    }

    /// Reads every document at every honest member of its space.
    pub(crate) fn read_all(
        &self,
        fleet: &Fleet<'_>,
        forks: &Forks,
        winners: &Winners,
        occasion: Occasion,
    ) -> Checked {
        let mut checked = Checked::default();
        let sound = fleet.honest_running();
        let mut perhaps = self.unanswered(fleet, forks);
        let mut asked = self.asked_values(fleet);
        for (space, plan) in fleet.layout.spaces.iter().enumerate() {
            let nodes = fleet.members_among(space, &sound);
            for number in plan.documents() {
                let name = fleet.layout.name(number).clone();
                let mut subject = Subject {
                    number,
                    causality: Causality::of(&fleet.oracle.ledger, name.as_str()),
                    name,
                    pasts: BTreeMap::new(),
                    perhaps: perhaps.remove(&number).unwrap_or_default(),
                    asked: asked.remove(&number).unwrap_or_default(),
                };
                self.read_one(fleet, winners, &mut checked, &mut subject, &nodes, occasion);
            }
        }
        checked
    }

    /// Submitted writes that may or may not be visible, by document: unacknowledged ones and those that depend on a
    /// fork.
    fn unanswered(&self, fleet: &Fleet<'_>, forks: &Forks) -> BTreeMap<u32, Vec<(Place, String)>> {
        let mut all: BTreeMap<u32, Vec<(Place, String)>> = BTreeMap::new();
        for asked in self.asked.values() {
            let write = &fleet.writes[asked.planned];
            if let Some(place) = place_of(write)
                .filter(|_| !self.replies.contains_key(&write.number) || forks.is_cut(write.number))
            {
                let value = write.value(fleet.value_bytes(write));
                all.entry(write.document).or_default().push((place, value));
            }
        }
        all
    }

    /// All values submitted so far, by document.
    fn asked_values(&self, fleet: &Fleet<'_>) -> BTreeMap<u32, BTreeSet<(Place, String)>> {
        let mut all: BTreeMap<u32, BTreeSet<(Place, String)>> = BTreeMap::new();
        for asked in self.asked.values() {
            let write = &fleet.writes[asked.planned];
            if let Some(place) = place_of(write) {
                let value = write.value(fleet.value_bytes(write));
                all.entry(write.document).or_default().insert((place, value));
            }
        }
        all
    }

    fn read_one(
        &self,
        fleet: &Fleet<'_>,
        winners: &Winners,
        checked: &mut Checked,
        subject: &mut Subject,
        nodes: &[usize],
        occasion: Occasion,
    ) {
        let every = nodes.len().div_ceil(JSON_NODES_MAX).max(1);
        let sample: BTreeSet<usize> = nodes.iter().copied().step_by(every).collect();
        let mut shown = Vec::new();
        let mut read: BTreeSet<Vec<Hash>> = BTreeSet::new();
        for node in nodes {
            let mut here = match heads_at(fleet, *node, subject) {
                Ok(here) => here,
                Err(unread) => {
                    check_failed_read(fleet, checked, *node, subject, unread, occasion);
                    continue;
                }
            };
            check_hidden(fleet, checked, *node, subject, &here);
            let is_new_state = read.insert(here.heads.clone());
            if is_new_state
                && let Ok(Ok(conflicts)) = view_at(fleet, *node, &subject.name, Document::conflicts)
            {
                winners.check_winners(fleet, checked, *node, &subject.name, &conflicts);
            }
            if is_new_state || sample.contains(node) {
                match json_at(fleet, *node, &subject.name) {
                    Ok(json) => here.json = Some(json),
                    Err(unread) => check_failed_read(fleet, checked, *node, subject, unread, occasion),
                }
                self.check_shown(fleet, checked, *node, subject, &here, occasion);
            }
            shown.push(here);
        }
        // Until revocations and proofs have spread, equal changes need not give equal documents.
        if occasion == Occasion::Heal
            && !(fleet.scenario.revoke.is_empty() && fleet.scenario.equivocate.is_empty())
        {
            return;
        }
        checked.count(Property::Convergence);
        if convergence::check(&shown).is_empty() {
            return;
        }
        // Nodes build remote changes lazily, when idle or on a read. Force the builds and compare again.
        for here in &mut shown {
            if let Some(heads) = built_heads_at(fleet, here.node, subject) {
                here.heads = heads;
            }
        }
        for finding in convergence::check(&shown) {
            checked.report(finding);
        }
    }

    /// Checks a document's JSON against the acknowledged writes in its view.
    fn check_shown(
        &self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        node: usize,
        subject: &Subject,
        here: &convergence::Shown,
        occasion: Occasion,
    ) {
        let Some(json) = here.json.as_deref().and_then(|text| starling_api::internal::json::parse(text).ok())
        else {
            return;
        };
        if occasion == Occasion::End {
            self.check_counter_value(fleet, checked, node, subject, &json);
        }
        let Some(past) = subject.pasts.get(&here.heads) else { return };
        let in_view = |written: &&Written| {
            let change = fleet.oracle.ledger.change(subject.name.as_str(), &written.hash);
            change.is_some_and(|(key, seq, _)| past.get(&key.1).is_some_and(|shown| *shown >= seq))
        };
        let written: Vec<&Written> =
            self.written.get(&subject.number).into_iter().flatten().filter(in_view).collect();
        let effects = written.iter().map(|one| {
            let by = |other: &&&Written| {
                other.place == one.place && subject.causality.is_ancestor(&one.hash, &other.hash)
            };
            Effect {
                place: one.place,
                value: one.value.clone(),
                replaced: one.place != Place::Item && written.iter().any(|other| by(&other)),
                may_repeat: one.may_repeat,
            }
        });
        let document = here.document.clone();
        let perhaps = subject.perhaps.clone();
        let asked = subject.asked.clone();
        let reading = Reading { node, document, effects: effects.collect(), json, perhaps, asked };
        checked.count_checks(Property::Durability, reading.effects.len() as u64);
        for finding in durability::check_shown(&reading) {
            checked.report(finding);
        }
    }

    /// Checks a document's counter against the submitted increments.
    fn check_counter_value(
        &self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        node: usize,
        subject: &Subject,
        json: &serde_json::Value,
    ) {
        let destroyed = (0..fleet.world.nodes().len()).any(|node| fleet.loses_disk(node));
        let Some((sure, perhaps)) = self.increments.get(&subject.number).copied() else { return };
        let value = json.get("counter").map(|value| value.get("$counter").unwrap_or(value));
        let value = value.and_then(|value| value.as_i64());
        if destroyed || fleet.oracle.ledger.missing(node) > 0 {
            return;
        }
        checked.count(Property::Idempotence);
        let name = subject.name.as_str();
        if let Some(found) = idempotence::check_counter(node, name, value, sure, perhaps) {
            checked.report(found);
        }
    }
}

/// Reports a failed read, unless a fault explains it.
fn check_failed_read(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    subject: &Subject,
    unread: Unread,
    occasion: Occasion,
) {
    let why = match unread {
        Unread::NoProcess => return,
        Unread::Panicked(words) => {
            let found = panics::check(node, &Misbehaved::Panicked(words));
            checked.report(found.in_document(subject.name.as_str()));
            return;
        }
        Unread::Refused(why) => why,
    };
    // A disk that just failed is readable again only after the next commit. Bit rot can destroy anything, and a
    // node with a new disk may not have the document yet.
    let harmed = occasion == Occasion::Heal || fleet.has_bit_rot(node) || fleet.harm.bare.contains(&node);
    checked.count(Property::Availability);
    if let Some(found) = availability::check_read(node, subject.name.as_str(), harmed, &why) {
        checked.report(found);
    }
}

/// Reads a document as a local client would. This must succeed during any partition.
pub(crate) fn read_locally(fleet: &Fleet<'_>, checked: &mut Checked, node: usize, number: u32) {
    let name = fleet.layout.name(number);
    let read = json_at(fleet, node, name);
    let harmed = fleet.has_bit_rot(node) || fleet.harm.bare.contains(&node);
    checked.count(Property::Availability);
    let found = match read {
        Ok(_) | Err(Unread::NoProcess) => None,
        Err(Unread::Panicked(words)) => Some(panics::check(node, &Misbehaved::Panicked(words))),
        Err(Unread::Refused(why)) => availability::check_read(node, name.as_str(), harmed, &why),
    };
    if let Some(found) = found {
        checked.report(found);
    }
}

/// Builds a document at a node, as a local reader does, and passes it to `look`.
fn view_at<T>(
    fleet: &Fleet<'_>,
    node: usize,
    name: &DocumentName,
    look: impl Fn(&Document) -> T,
) -> Result<T, Unread> {
    let reader = fleet.world.node(node).reader().ok_or(Unread::NoProcess)?;
    let view =
        || reader.recent(fleet.space_id(name.as_str()), name, |view, _| look(view.document()), |_| true);
    match catch_unwind(AssertUnwindSafe(view)) {
        Ok(Ok((seen, _))) => Ok(seen),
        Ok(Err(fault)) => Err(Unread::Refused(fault.to_string())),
        Err(panic) => Err(Unread::Panicked(process::words(&*panic))),
    }
}

/// The heads of the built document, as a reader at the node sees them.
fn built_heads_at(fleet: &Fleet<'_>, node: usize, subject: &Subject) -> Option<Vec<Hash>> {
    let heads = view_at(fleet, node, &subject.name, |document| document.heads()).ok()?;
    Some(heads.into_iter().map(|head| head.0).collect())
}

/// Reads a node's stored frontier and heads for a document.
fn heads_at(fleet: &Fleet<'_>, node: usize, subject: &Subject) -> Result<convergence::Shown, Unread> {
    let reader = fleet.world.node(node).reader().ok_or(Unread::NoProcess)?;
    let document = subject.name.as_str().to_owned();
    let of = [document.as_bytes(), &[0]].concat();
    // Read the frontier from the same commit as the heads. The ledger may lag behind the node's last step.
    let tips = fleet.oracle.frontiers(reader.store(), &of).map_err(Unread::Refused)?;
    let records = tips.into_iter().map(|(key, seq, hash)| (key.1, seq, hash)).collect();
    let known = reader.document(fleet.space_id(&document), &subject.name);
    let known = known.map_err(|fault| Unread::Refused(fault.to_string()))?;
    let heads = known.heads.iter().map(|head| head.0).collect();
    Ok(convergence::Shown { node, document, records, heads, json: None })
}

fn json_at(fleet: &Fleet<'_>, node: usize, name: &DocumentName) -> Result<String, Unread> {
    let read = view_at(fleet, node, name, |document| document.read(None, None).map(|json| json.to_text()))?;
    read.map_err(|fault| Unread::Refused(fault.to_string()))
}

/// Checks that every change that a node stores but does not show is quarantined with a reason.
fn check_hidden(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    subject: &mut Subject,
    here: &convergence::Shown,
) {
    if fleet.has_bit_rot(node) {
        return;
    }
    let causality = &subject.causality;
    let past = subject.pasts.entry(here.heads.clone()).or_insert_with_key(|heads| causality.past_of(heads));
    let mut without_reason = Vec::new();
    for (actor, held, _) in &here.records {
        let key = (here.document.clone(), *actor);
        let shown = past.get(actor).copied().unwrap_or(0);
        if shown >= *held || fleet.oracle.ledger.is_founding(&key) {
            continue;
        }
        let Some(reader) = fleet.world.node(node).reader() else { return };
        let run = fleet.oracle.ledger.run(&key).map_or(&[][..], Vec::as_slice);
        for (place, entry) in run.iter().enumerate().take(*held as usize).skip(shown as usize) {
            if !fleet.has_reason(reader.store(), &subject.name, entry.hash) {
                without_reason.push(place as u64 + 1);
            }
        }
    }
    checked.count(Property::Durability);
    let hidden = Hidden { node, document: here.document.clone(), without_reason };
    if let Some(found) = durability::check_hidden(&hidden) {
        checked.report(found);
    }
}

/// The location that a planned write sets. `None` for a counter increment.
fn place_of(write: &PlannedWrite) -> Option<Place> {
    match write.what {
        PlannedEdit::Map(member) => Some(Place::Member(member)),
        PlannedEdit::List => Some(Place::Item),
        PlannedEdit::Text => Some(Place::Text),
        PlannedEdit::Counter(_) => None,
    }
}
