//! Detects conflicts over whether a map field exists: a removal concurrent with a write, or one key concurrently
//! replaced by different keys. The field is shown in both cases:
//!
//! ```text
//! start        A          B            result
//! {"ci": 1}    {}         {"ci": 2}    {"ci": 2}             with A's removal hidden at /ci
//! {"==": 1}    {"<": 1}   {">": 1}     {"<": 1, ">": 1}      with each side's map hidden
//! ```

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ObjId, ReadDoc};

use super::{ConflictValue, attributed_to_change};
use crate::document::index::{ChangeRef, Effect, NONE, ObjectRef, OpRef, Place};
use crate::document::json::Json;
use crate::document::merge::Scope;
use crate::document::read::{Crashed, Entry, Node, View};
use crate::document::tag::{Intent, Settlement};

/// A change that removed one field of a map and added one that is still there.
#[derive(Clone, Copy)]
pub(in crate::document) struct KeyChange {
    pub(in crate::document) removal: OpRef,
    addition: OpRef,
}

impl Scope<'_> {
    /// The latest changes that removed a field while `entry` replaced its value. A deletion of the document has a
    /// conflict of its own.
    pub(in crate::document) fn lost_removals(&self, places: &[Place], entry: &Entry) -> Vec<ChangeRef> {
        let index = self.index;
        let is_contested = places.len() > 1 || places.iter().any(|place| index.is_contested(*place));
        let Some(value) = is_contested.then(|| self.op(&entry.id)).flatten() else { return Vec::new() };
        if !self.is_declarative(value) || index.op(value).link == NONE {
            return Vec::new();
        }
        let mut writes = self.unseen(places, &self.clock(self.change(value)));
        writes.retain(|op| index.op(*op).effect != Effect::Increment);
        let mut latest = self.latest(writes.iter().map(|op| self.change(*op)).collect());
        latest.retain(|change| {
            writes.iter().all(|op| self.change(*op) != *change || index.op(*op).effect == Effect::Delete)
                && !self.has_seen(*change, self.change(value))
                && !index.is_deletion(*change)
                && !index.creates(*change)
                && !self.has_marked(*change, places)
                && !self
                    .removal_settlements(places, *change)
                    .any(|discard| self.is_settled(discard, &[*change]))
        });
        latest.sort_by_key(|change| index.rank(*change));
        latest
    }

    /// The settlements that discard a change's removal of a field.
    pub(in crate::document) fn removal_settlements(
        &self,
        places: &[Place],
        change: ChangeRef,
    ) -> impl Iterator<Item = Settlement> {
        let ops = self.unseen(places, &Default::default()).into_iter();
        ops.filter(move |op| self.change(*op) == change).map(|op| Settlement::Discard(self.short_id(op)))
    }

    /// The concurrent changes that replaced the same key of a map with different keys. `live` are the map's values.
    pub(in crate::document) fn key_changes(
        &self,
        maps: &[ObjectRef],
        live: impl Iterator<Item = OpRef>,
    ) -> Vec<KeyChange> {
        let index = self.index;
        let mut additions = BTreeMap::<ChangeRef, Vec<OpRef>>::new();
        for op in live.filter(|op| {
            index.op(*op).link == NONE && self.intent(*op) == Intent::Set && !self.is_initial(*op)
        }) {
            additions.entry(self.change(op)).or_default().push(op);
        }
        if additions.len() < 2 {
            return Vec::new();
        }
        let removals = maps
            .iter()
            .flat_map(|map| index.ops_in(*map))
            .filter(|op| index.op(*op).effect == Effect::Delete);
        let changes = removals.filter_map(|removal| match additions.get(&self.change(removal))?[..] {
            [addition] => Some(KeyChange { removal, addition }),
            _ => None,
        });
        self.with_rivals(changes.collect())
    }

    /// Keeps the key changes that disagree with another, and that no `resolve` has seen together with it.
    fn with_rivals(&self, mut changes: Vec<KeyChange>) -> Vec<KeyChange> {
        let key = |op| self.index.op(op).key;
        let are_rivals = |one: &KeyChange, other: &KeyChange| {
            key(one.addition) != key(other.addition)
                && self.concurrent(one.removal, other.removal)
                && !self.is_settled(one.settlement(self), &[self.change(other.removal)])
        };
        changes.sort_by_key(|change| (self.index.name(key(change.removal)), self.index.id(change.removal)));
        let by_key = changes.chunk_by(|one, next| key(one.removal) == key(next.removal));
        by_key
            .flat_map(|same| same.iter().filter(|one| same.iter().any(|other| are_rivals(one, other))))
            .copied()
            .collect()
    }
}

impl KeyChange {
    pub(in crate::document) fn settlement(&self, scope: &Scope<'_>) -> Settlement {
        Settlement::Sequence(scope.short_id(self.removal))
    }
}

impl<R: ReadDoc> View<'_, R> {
    /// The concurrent changes that each left a map with a different only key.
    pub(in crate::document) fn rival_keys(&self, maps: &[ObjId]) -> Result<Vec<KeyChange>, Crashed> {
        let scope = self.scope;
        let objects = Vec::from_iter(maps.iter().filter_map(|map| scope.object(map)));
        if objects.len() < 2 && !objects.iter().any(|map| scope.index.has_contested_field(*map)) {
            return Ok(Vec::new());
        }
        let live = self.live_members(maps)?.into_values().flatten().filter_map(|(_, id)| scope.op(&id));
        let live = live.filter(|op| !scope.is_dead(*op));
        let mut found = Vec::new();
        for change in scope.key_changes(&objects, live) {
            let fields = self.within(&scope.after(scope.change(change.removal))).members(maps)?;
            found.extend((fields.len() == 1).then_some(change));
        }
        Ok(scope.with_rivals(found))
    }

    /// For each rival key, the shown map without the others.
    pub(super) fn maps_by_key(&self, node: &Node) -> Result<Vec<ConflictValue>, Crashed> {
        let Node::Map(maps) = node else { return Ok(Vec::new()) };
        let index = self.scope.index;
        let rivals = BTreeSet::from_iter(self.rival_keys(maps)?.iter().map(|change| {
            let op = index.op(change.addition);
            (index.rank(op.change), op.change, index.name(op.key))
        }));
        let mut found = Vec::new();
        for (_, change, key) in &rivals {
            let Json::Map(mut fields) = self.json(node)? else { continue };
            fields.retain(|name, _| name == key || rivals.iter().all(|(.., rival)| rival != name));
            found.push(attributed_to_change(self.scope, Some(Json::Map(fields)), *change, 0));
        }
        Ok(found)
    }
}
