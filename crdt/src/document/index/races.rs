//! Tracks which writes were concurrent, for the merge rules. It records each actor's writes at each place.
//!
//! An object or counter is identified by the operation that created it. An *edit* of it is a later change to anything
//! inside it, or an increment. The tables flag three kinds of concurrency:
//!
//! - A place is *contested* if it has concurrent operations: A and B both set `/a`.
//! - An object or counter is *shared* if it has concurrent edits: A sets `/m/x` while B sets `/m/y`.
//! - An object or counter is *raced* if it was removed or replaced concurrently with an edit: A removes `/m` while B
//!   sets `/m/x`.
//!
//! The tables are updated as changes are applied. Query results depend only on the set of changes, not on arrival
//! order. A query's cost depends on the contents of one place; it never scans the document's history. The rules
//! themselves are in `merge`.

use std::collections::{BTreeMap, BTreeSet};

use super::{ActorRef, ChangeRef, Clock, Effect, Index, Kind, NONE, ObjectRef, OpRef};
use crate::document::origin::EditId;
use crate::document::snapshot::KeptRaces;
use crate::document::tag::{Intent, Settlement};

/// A map field or list element: an object and an [`super::Op::key`].
pub(in crate::document) type Place = (ObjectRef, u32);

#[derive(Debug, Clone, Default)]
pub(super) struct Races {
    /// Each actor's last operation at each place; [`super::Op::previous`] leads to its earlier ones. Insertions, and
    /// all operations in a text, share the key [`NONE`].
    last: BTreeMap<(Place, ActorRef), OpRef>,
    /// Places with concurrent operations.
    contested: BTreeSet<Place>,
    /// For each object or counter, each actor's changes that edited it at any depth after it was created.
    edits: BTreeMap<(OpRef, ActorRef), Vec<ChangeRef>>,
    /// Objects and counters with concurrent edits.
    shared: BTreeSet<OpRef>,
    /// Lists and texts that a declarative write or a repeat changed after they were created.
    rewritten: BTreeSet<ObjectRef>,
    /// Objects and counters, each with an operation that removed or replaced it.
    removals: BTreeSet<(OpRef, OpRef)>,
    /// Objects and counters with an edit that one of their removals had not seen.
    raced: BTreeSet<(Place, OpRef)>,
    /// Conflict resolutions, each with the change whose tag carries it.
    settlements: BTreeSet<(Settlement, ChangeRef)>,
    /// The operations on fields that are marked as dead, each with the change that marks it.
    marks: BTreeSet<(Place, OpRef, ChangeRef)>,
    /// Each actor's last deletion of the document.
    deletions: BTreeMap<ActorRef, ChangeRef>,
    /// Each actor's last change with each origin.
    origins: BTreeMap<(EditId, ActorRef), ChangeRef>,
    /// The edit IDs that concurrent changes share.
    repeated: BTreeSet<EditId>,
    /// True if any change guessed the identity of list elements.
    has_guesses: bool,
}

/// Estimated bytes of one entry of these tables.
const ENTRY_BYTES: usize = 32;

impl Races {
    pub(super) fn approximate_bytes(&self) -> usize {
        (self.last.len()
            + 3 * self.edits.len()
            + self.removals.len()
            + self.settlements.len()
            + self.marks.len()
            + self.origins.len())
            * ENTRY_BYTES
    }
}

impl Index {
    /// Records the newest change. `clock` covers it and its past.
    pub(super) fn record(&mut self, change: ChangeRef, clock: &Clock, settlements: &BTreeSet<Settlement>) {
        let node = &self.nodes[change as usize];
        let actor = node.actor;
        let first = node.first_op;
        let intent = node.intent;
        self.races.has_guesses |= node.guesses;
        if node.deletion {
            self.races.deletions.insert(actor, change);
        }
        self.races.settlements.extend(settlements.iter().map(|settlement| (*settlement, change)));
        self.record_marks(change, clock, settlements);
        let is_repeat = self.record_origin(change, clock);
        let mut last_object = NONE;
        for op in first..self.next_op() {
            self.record_write(op, actor, clock);
            let object = self.op(op).object;
            let holder = self.object(object);
            // `holder.maker < first` below means that an earlier change created the object. It is false for the root.
            let is_declarative = intent == Intent::Set || (intent == Intent::Add && !self.op(op).insert);
            if holder.maker < first && holder.kind != Kind::Map && (is_declarative || is_repeat) {
                self.races.rewritten.insert(object);
            }
            if std::mem::replace(&mut last_object, object) != object && holder.maker < first {
                self.record_edit(holder.maker, change, clock);
            }
        }
        for target in 0..self.new_predecessors.len() {
            let (value, op) = self.new_predecessors[target];
            if self.op(value).effect == Effect::Scalar {
                continue;
            }
            if self.op(op).effect == Effect::Increment && self.op(value).effect == Effect::Counter {
                self.record_edit(value, change, clock);
                continue;
            }
            self.races.removals.insert((value, op));
            if self.has_unseen_edit(value, clock) {
                self.races.raced.insert((self.place(value), value));
            }
        }
    }

    fn record_marks(&mut self, change: ChangeRef, clock: &Clock, settlements: &BTreeSet<Settlement>) {
        for id in Settlement::marked(settlements) {
            let (counter, actors) = id.parts();
            let named = self
                .actors
                .range(actors)
                .filter_map(|(_, actor)| self.find(*actor, u32::try_from(counter).ok()?));
            let is_field = |op: &OpRef| self.object(self.op(*op).object).kind == Kind::Map;
            let seen = named.filter(is_field).filter(|op| self.covers(clock, self.op(*op).change));
            let marks = Vec::from_iter(seen.map(|op| (self.place(op), op, change)));
            self.races.marks.extend(marks);
        }
    }

    pub(in crate::document) fn has_guesses(&self) -> bool {
        self.races.has_guesses
    }

    pub(in crate::document) fn has_marks(&self) -> bool {
        !self.races.marks.is_empty()
    }

    /// The operations at a place that are marked as dead, each with the change that marks it.
    pub(in crate::document) fn marks_at(&self, place: Place) -> impl Iterator<Item = (OpRef, ChangeRef)> {
        self.races.marks.range((place, 0, 0)..=(place, NONE, NONE)).map(|(_, op, change)| (*op, *change))
    }

    /// Returns true if a concurrent change has the same edit ID.
    fn record_origin(&mut self, change: ChangeRef, clock: &Clock) -> bool {
        let node = &self.nodes[change as usize];
        let id = node.edit_id();
        self.races.origins.extend(node.origin.map(|_| ((id, node.actor), change)));
        let is_repeat =
            !self.races.origins.is_empty() && self.writes_of(id).any(|other| !self.covers(clock, other));
        self.races.repeated.extend(is_repeat.then_some(id));
        is_repeat
    }

    /// Each actor's last change with this edit ID.
    pub(in crate::document) fn writes_of(&self, id: EditId) -> impl Iterator<Item = ChangeRef> {
        let again = self.races.origins.range((id, 0)..=(id, NONE)).map(|(_, change)| *change);
        again.chain(self.by_hash.range(id.hashes()).map(|(_, change)| *change))
    }

    pub(in crate::document) fn has_repeats(&self) -> bool {
        !self.races.repeated.is_empty()
    }

    /// Returns true if some concurrent changes have this change's edit ID.
    pub(in crate::document) fn may_be_repeat(&self, change: ChangeRef) -> bool {
        self.has_repeats() && self.races.repeated.contains(&self.node(change).edit_id())
    }

    fn record_write(&mut self, op: OpRef, actor: ActorRef, clock: &Clock) {
        let found = self.op(op);
        let has_no_place = found.insert || self.object(found.object).kind == Kind::Text;
        let place = (found.object, if has_no_place { NONE } else { found.key });
        let previous = self.races.last.insert((place, actor), op);
        self.ops[op as usize].previous = previous.unwrap_or(NONE);
        // If there is only one head, this change has seen everything. Otherwise check each place once per change.
        if self.heads.len() > 1
            && previous.is_none_or(|previous| self.op(previous).change != found.change)
            && self.unseen_at(place, clock).next().is_some()
        {
            self.races.contested.insert(place);
        }
    }

    /// Records that a change edited a value, and with it everything that contains the value.
    fn record_edit(&mut self, mut value: OpRef, change: ChangeRef, clock: &Clock) {
        let actor = self.nodes[change as usize].actor;
        while value != NONE {
            let changes = self.races.edits.entry((value, actor)).or_default();
            if changes.last() == Some(&change) {
                return;
            }
            changes.push(change);
            if self.has_unseen_edit(value, clock) {
                self.races.shared.insert(value);
            }
            // A removal that is already indexed cannot have seen this edit.
            if self.removals(value).next().is_some() {
                self.races.raced.insert((self.place(value), value));
            }
            value = self.object(self.op(value).object).maker;
        }
    }

    fn has_unseen_edit(&self, value: OpRef, clock: &Clock) -> bool {
        self.heads.len() > 1
            && self.edits(value).filter_map(<[_]>::last).any(|edit| !self.covers(clock, *edit))
    }

    /// One actor's operations at one place, from `last` backwards.
    fn chain(&self, last: OpRef) -> impl Iterator<Item = OpRef> {
        std::iter::successors(Some(last), |op| Some(self.op(*op).previous).filter(|op| *op != NONE))
    }

    pub(in crate::document) fn place(&self, op: OpRef) -> Place {
        let op = self.op(op);
        (op.object, op.key)
    }

    /// The operations at a place that `clock` does not cover, excluding a list element's insertion.
    pub(in crate::document) fn unseen_at(&self, place: Place, clock: &Clock) -> impl Iterator<Item = OpRef> {
        let chains = self.races.last.range((place, 0)..=(place, NONE));
        chains.flat_map(move |(_, last)| {
            self.chain(*last).take_while(move |op| !self.covers(clock, self.op(*op).change))
        })
    }

    /// Returns true if the only later operations at the counter's place are increments of it by other changes.
    pub(in crate::document) fn is_only_incremented(&self, counter: OpRef) -> bool {
        // An increment's `link` is the value that was at its place before its change.
        let place = self.place(counter);
        let chains = self.races.last.range((place, 0)..=(place, NONE));
        let later = chains.flat_map(|(_, last)| self.chain(*last).take_while(|op| *op > counter));
        later.map(|op| self.op(op)).all(|op| {
            op.effect == Effect::Increment && op.link == counter && op.change != self.op(counter).change
        })
    }

    /// Returns true if an object or counter was removed or replaced concurrently with an edit.
    pub(in crate::document) fn is_raced(&self, value: OpRef) -> bool {
        self.races.raced.contains(&(self.place(value), value))
    }

    /// Returns true if an object or counter has concurrent edits.
    pub(in crate::document) fn is_shared(&self, value: OpRef) -> bool {
        self.races.shared.contains(&value)
    }

    /// Returns true if any place or object has concurrent writes.
    pub(in crate::document) fn has_races(&self) -> bool {
        !(self.races.contested.is_empty() && self.races.shared.is_empty() && self.races.raced.is_empty())
    }

    pub(in crate::document) fn settlements(&self) -> impl Iterator<Item = (Settlement, ChangeRef)> {
        self.races.settlements.iter().copied()
    }

    /// Returns a value's flags for a snapshot. The caller fills in `edits`.
    pub(in crate::document) fn kept_races(&self, value: OpRef) -> KeptRaces {
        KeptRaces {
            rewritten: self.made(value).is_some_and(|object| self.races.rewritten.contains(&object)),
            shared: self.races.shared.contains(&value),
            raced: self.is_raced(value),
            edits: Vec::new(),
        }
    }

    /// Restores the recorded state of an object or counter, which cannot be derived from the kept operations alone.
    pub(super) fn restore_races(&mut self, value: OpRef, kept: Option<&KeptRaces>) {
        self.races.raced.remove(&(self.place(value), value));
        let Some(kept) = kept else { return };
        self.races.raced.extend(kept.raced.then_some((self.place(value), value)));
        self.races.rewritten.extend(self.made(value).filter(|_| kept.rewritten));
        self.races.shared.extend(kept.shared.then_some(value));
        for edit in &kept.edits {
            let edits = self.races.edits.entry((value, self.nodes[*edit as usize].actor)).or_default();
            if edits.last() != Some(edit) {
                edits.push(*edit);
            }
        }
    }

    /// Every operation directly in an object, in unspecified order.
    pub(in crate::document) fn ops_in(&self, object: ObjectRef) -> impl Iterator<Item = OpRef> {
        self.races
            .last
            .range(((object, 0), 0)..=((object, NONE), NONE))
            .flat_map(|(_, last)| self.chain(*last))
    }

    pub(in crate::document) fn is_contested(&self, place: Place) -> bool {
        self.races.contested.contains(&place)
    }

    pub(in crate::document) fn has_contested_field(&self, map: ObjectRef) -> bool {
        self.races.contested.range((map, 0)..=(map, NONE)).next().is_some()
    }

    pub(in crate::document) fn is_deletion(&self, change: ChangeRef) -> bool {
        self.node(change).deletion
    }

    /// Returns true if a list or text has had both concurrent edits and a declarative write.
    pub(in crate::document) fn may_hold_copies(&self, object: ObjectRef) -> bool {
        self.races.rewritten.contains(&object) && self.races.shared.contains(&self.object(object).maker)
    }

    /// For each actor that edited an object or counter, those changes, oldest first.
    pub(in crate::document) fn edits(&self, value: OpRef) -> impl Iterator<Item = &[ChangeRef]> {
        self.races.edits.range((value, 0)..=(value, NONE)).map(|(_, changes)| changes.as_slice())
    }

    /// The operations that removed or replaced an object or counter.
    pub(in crate::document) fn removals(&self, value: OpRef) -> impl Iterator<Item = OpRef> {
        self.races.removals.range((value, 0)..=(value, NONE)).map(|(_, removal)| *removal)
    }

    /// The values at a place that were edited and removed concurrently.
    pub(in crate::document) fn raced_values_at(&self, place: Place) -> impl Iterator<Item = OpRef> {
        self.races.raced.range((place, 0)..=(place, NONE)).map(|(_, value)| *value)
    }

    /// Like `raced_values_at`, for all places of an object.
    pub(in crate::document) fn raced_values_in(&self, object: ObjectRef) -> impl Iterator<Item = OpRef> {
        self.races.raced.range(((object, 0), 0)..=((object, NONE), NONE)).map(|(_, value)| *value)
    }

    /// The changes that carry a settlement.
    pub(in crate::document) fn settled_by(&self, settlement: Settlement) -> impl Iterator<Item = ChangeRef> {
        self.races.settlements.range((settlement, 0)..=(settlement, NONE)).map(|(_, change)| *change)
    }

    /// Each actor's last deletion of the document.
    pub(in crate::document) fn deletions(&self) -> impl Iterator<Item = ChangeRef> {
        self.races.deletions.values().copied()
    }

    /// Each actor's last deletion in a version.
    pub(in crate::document) fn deletions_where(
        &self,
        includes: impl Fn(ChangeRef) -> bool,
    ) -> impl Iterator<Item = ChangeRef> {
        self.races.deletions.iter().filter_map(move |(actor, last)| {
            let changes = &self.actor_changes[*actor as usize].1;
            let included = &changes[..changes.partition_point(|change| change <= last && includes(*change))];
            included.iter().copied().rfind(|change| self.is_deletion(*change))
        })
    }
}
