//! Plans how to reapply a saved edit to the present document: finds its targets and its clashes. It writes nothing.
//!
//! `Seen` holds digests of a value that the edit replaced, and of the edits that wrote it.

mod sequence;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use automerge::ObjId;

use super::elements::Elements;
use super::{
    Action, Body, Key, Operation, SavedEdit, Seen, Set, Target, Value, Version, value_digest, writers_digest,
};
use crate::document::edit::{Script, Step};
use crate::document::index::{ChangeRef, OpRef, Place};
use crate::document::merge::Scope;
use crate::document::origin::EditId;
use crate::document::read::{Crashed, Entry, Node};
use crate::document::tag::Intent;
use crate::document::{Document, Edit, Json, Pointer, ReadError};

/// Describes how well the lists and texts that an edit changes match those that its author saw, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Fit {
    #[default]
    Same,
    /// They lack a neighbour of an insertion.
    Shifted,
    /// They lack elements that the edit removes.
    Partial,
}

/// The test for a clash.
#[derive(Clone, Copy)]
pub(in crate::document) enum Rule<'a> {
    /// The document differs from the edit's digests.
    Digests,
    /// A later change has touched the place.
    History(&'a Later<'a>),
    /// Only a missing list element clashes. A counter keeps the increments that the author had not seen.
    Overwrite,
    /// The same on a version that the author had seen in full, so a counter gets exactly its value.
    Ancestor,
}

/// The changes after the version from which an undo starts.
pub(in crate::document) struct Later<'a> {
    pub(in crate::document) version: &'a Scope<'a>,
    /// Returns true for an undo, and for a change that is undone.
    pub(in crate::document) is_cancelled: &'a dyn Fn(ChangeRef) -> bool,
}

impl Later<'_> {
    /// Returns true if a change is later than the version and still in effect, so that an undo must preserve it.
    fn stands(&self, change: ChangeRef) -> bool {
        !self.version.includes(change) && !(self.is_cancelled)(change)
    }

    /// Returns true if one of an actor's changes stands.
    fn any_stands(&self, changes: &[ChangeRef]) -> bool {
        let later = changes.iter().rev().take_while(|change| !self.version.includes(**change));
        later.copied().any(|change| self.stands(change) && !self.version.index.is_join(change))
    }
}

/// The writes that make an edit in the present document, without the parts that clash.
#[derive(Default)]
pub(in crate::document) struct Located {
    pub(in crate::document) clashes: BTreeSet<Pointer>,
    pub(super) fit: Fit,
    /// Empty objects to create first.
    pub(super) parents: BTreeMap<Pointer, Json>,
    /// Conflicts to settle first.
    pub(super) resolved: Vec<Pointer>,
    pub(super) write: Write,
}

#[derive(Default)]
pub(super) enum Write {
    #[default]
    Nothing,
    Script(Script),
    Delete,
    Restore(Json),
}

impl Document {
    pub(in crate::document) fn locate(&self, edit: &SavedEdit, rule: Rule<'_>) -> Result<Located, ReadError> {
        // These are the open conflicts that the edit resolves. One that differs from what its author saw is `changed`.
        let unresolved = self.unresolved(edit)?;
        self.with_view(None, |present| {
            let earlier =
                if let Rule::History(later) = rule { Some(present.within(later.version)) } else { None };
            let mut locator = Locator {
                present,
                earlier: earlier.as_ref(),
                edit,
                rule,
                exists: self.exists(),
                sequences: BTreeMap::new(),
                steps: Vec::new(),
                located: Located::default(),
            };
            locator.located.write = locator.document()?;
            locator.located.resolved = unresolved.same;
            match locator.overwrites() {
                true => locator.located.resolved.extend(unresolved.changed),
                false => locator.located.clashes.extend(unresolved.changed),
            }
            Ok(locator.located)
        })
    }
}

/// A field or element of the present document.
struct Found {
    pointer: Pointer,
    /// The path that it had in the author's version.
    old_pointer: Pointer,
    entry: Option<Entry>,
    places: Vec<Place>,
}

struct Locator<'a> {
    present: &'a Version<'a>,
    /// As [`Later::version`].
    earlier: Option<&'a Version<'a>>,
    edit: &'a SavedEdit,
    rule: Rule<'a>,
    exists: bool,
    sequences: BTreeMap<Pointer, Rc<Elements<'a>>>,
    steps: Vec<Step>,
    located: Located,
}

impl<'a> Locator<'a> {
    fn overwrites(&self) -> bool {
        matches!(self.rule, Rule::Overwrite | Rule::Ancestor)
    }

    fn clash(&mut self, pointer: &Pointer) {
        self.located.clashes.insert(pointer.clone());
    }

    fn root(&self) -> Found {
        Found {
            pointer: Pointer::root(),
            old_pointer: Pointer::root(),
            entry: Some(self.present.root()),
            places: Vec::new(),
        }
    }

    fn document(&mut self) -> Result<Write, Crashed> {
        let root = self.present.root();
        let index = self.present.scope.index;
        let is_untouched = || match self.rule {
            Rule::History(later) => !index.changes_by_actor().any(|changes| later.any_stands(changes)),
            _ => true,
        };
        match &self.edit.body {
            Body::Delete(_) if !self.exists => {}
            Body::Delete(seen) if is_untouched() && self.may_replace(&root, seen)? => {
                return Ok(Write::Delete);
            }
            Body::Restore(value) if self.exists && self.present.json(&root.node)? == value.0 => {}
            Body::Restore(value) if self.overwrites() || (!self.exists && is_untouched()) => {
                return Ok(Write::Restore(value.0.clone()));
            }
            Body::Operations(operations)
                if self.edit.is_empty() || self.overwrites() || self.has_target() =>
            {
                operations.iter().try_for_each(|operation| self.operation(operation))?;
                if !self.steps.is_empty() || (!self.exists && self.edit.target == Target::New) {
                    return Ok(Write::Script(Script {
                        intent: self.intent(),
                        mark: None,
                        steps: std::mem::take(&mut self.steps),
                    }));
                }
            }
            _ => self.clash(&Pointer::root()),
        }
        Ok(Write::Nothing)
    }

    /// Returns false if the document was deleted since the edit, even if it exists again.
    fn has_target(&self) -> bool {
        let scope = self.present.scope;
        let Target::CreatedBy(known) = &self.edit.target else {
            return self.exists || self.edit.target == Target::New;
        };
        let mut known = known.iter().flat_map(|id| scope.index.writes_of(*id));
        self.exists
            && scope
                .creators()
                .next()
                .is_none_or(|last| known.any(|one| one == last || !scope.has_seen(last, one)))
    }

    fn intent(&self) -> Intent {
        let mut hunks = self.edit.operations().iter().flat_map(|operation| match &operation.action {
            Action::Splice(_, hunks) => hunks.as_slice(),
            _ => &[],
        });
        let only_replaces = hunks.all(|hunk| hunk.inserts() && !hunk.removed.is_empty());
        match (self.rule, self.edit.intent) {
            // Two undos that each insert or remove an equal element both count. Any other undo states a value.
            (Rule::History(_), Intent::Add) if only_replaces => Intent::Set,
            // The author had seen the missing elements. If an equal one is written again, both count.
            (Rule::Ancestor, Intent::Set) if self.located.fit != Fit::Same => Intent::Add,
            // The writer marks an increment that creates its counter.
            (_, Intent::Increment) if only_replaces => Intent::Explicit,
            (_, intent) => intent,
        }
    }

    fn operation(&mut self, operation: &Operation) -> Result<(), Crashed> {
        let mut found = self.root();
        let mut missing = Vec::new();
        let steps = self.steps.len();
        let makers = [None].into_iter().chain(operation.parents.iter().map(|(_, maker)| *maker));
        for (key, maker) in operation.keys().zip(makers) {
            let child = match (key, self.object(&found, maker)) {
                (Key::Field(name), Some(Node::Map(maps))) => Some(self.field(&found, &maps, name)?),
                (Key::Field(name), _) if self.may_create(&found) => {
                    missing.push((found.pointer.clone(), Json::Map(BTreeMap::new())));
                    Some(self.field(&found, &[], name)?)
                }
                (Key::Element(span), Some(list @ Node::List(_))) => self.element(&found, &list, span)?,
                _ => None,
            };
            let Some(child) = child else {
                self.clash(&found.pointer);
                return Ok(());
            };
            found = child;
        }
        match &operation.action {
            Action::Set(set) => self.set(&found, set)?,
            Action::Remove(_) if self.has_rival_key(operation, &found)? => self.clash(&found.pointer),
            Action::Remove(seen) => self.remove(&found, seen)?,
            Action::Increment(_) if self.has_other_counter(operation, &found) => self.clash(&found.pointer),
            Action::Increment(by) => self.increment(&found, *by),
            Action::Splice(maker, hunks) => self.splice(&found, *maker, hunks)?,
        }
        if self.steps.len() > steps {
            self.located.parents.extend(missing);
        }
        Ok(())
    }

    /// Returns true if the counter was set since an undo, which may have discarded the undone increment already.
    fn has_other_counter(&self, increment: &Operation, found: &Found) -> bool {
        let scope = self.present.scope;
        let present = found.entry.as_ref().and_then(|entry| scope.op(&entry.id)).map(|op| scope.edit_id(op));
        !self.overwrites() && increment.counter.is_some() && increment.counter != present
    }

    /// Returns true if the edit replaces a key with another, where a third is now the map's only one.
    fn has_rival_key(&self, removal: &Operation, found: &Found) -> Result<bool, Crashed> {
        let is_compared = found.entry.is_none() && matches!(self.rule, Rule::Digests);
        let Some((parent, _)) = found.pointer.split_last().filter(|_| is_compared) else { return Ok(false) };
        let mut added = self.edit.operations().iter().filter(|other| {
            other.parents == removal.parents
                && matches!(other.action, Action::Set(Set { replaced: None, .. }))
        });
        let [Some(only), None] = [added.next(), added.next()] else { return Ok(false) };
        let Some(Entry { node: Node::Map(maps), .. }) = self.present.find(parent.steps())? else {
            return Ok(false);
        };
        let scope = self.present.scope;
        let fields = self.present.members(&maps)?;
        let is_rival = |(name, entry): (String, Entry)| {
            Key::Field(name) != only.key && scope.op(&entry.id).is_some_and(|op| !scope.is_initial(op))
        };
        Ok(fields.len() == 1 && fields.into_iter().all(is_rival))
    }

    /// The list that contains a place, if it is an element.
    fn list_of(&self, found: &Found) -> Option<&Elements<'a>> {
        Some(self.sequences.get(&found.pointer.split_last()?.0)?)
    }

    /// Returns true if a missing object may be created. Never in a list, where it would replace another record.
    fn may_create(&self, found: &Found) -> bool {
        self.overwrites() && self.list_of(found).is_none()
    }

    /// The object at a place, unless it has replaced the one that `maker` made.
    fn object(&self, found: &Found, maker: Option<EditId>) -> Option<Node> {
        let scope = self.present.scope;
        let node = &found.entry.as_ref()?.node;
        let is_same = |op: OpRef| match self.rule {
            Rule::History(later) => !later.stands(scope.change(op)),
            _ => Some(scope.edit_id(op)) == maker,
        };
        let mut makers = node.objects().iter().filter_map(|id| scope.op(id));
        (maker.is_none() || self.may_create(found) || makers.any(is_same)).then(|| node.clone())
    }

    fn field(&self, parent: &Found, maps: &[ObjId], name: &str) -> Result<Found, Crashed> {
        Ok(Found {
            pointer: parent.pointer.child(name),
            old_pointer: parent.old_pointer.child(name),
            entry: self.present.member(maps, name)?,
            places: self.present.places(maps, name),
        })
    }

    /// Returns true if an undo meets a later write at this place. Increments are not writes.
    fn is_rewritten(&self, places: &[Place]) -> bool {
        let Rule::History(later) = self.rule else { return false };
        let scope = self.present.scope;
        later.version.ops_after(places).any(|op| !scope.adds(op) && later.stands(scope.change(op)))
    }

    fn has_same_writers(&self, entry: &Entry, seen: &Seen) -> Result<bool, Crashed> {
        let scope = self.present.scope;
        Ok(match (self.rule, seen.writers) {
            (Rule::History(later), _) => {
                let makers = entry.node.objects().iter().filter_map(|id| scope.op(id));
                !makers.flat_map(|maker| scope.index.edits(maker)).any(|edits| later.any_stands(edits))
            }
            (_, Some(writers)) => writers_digest(self.present, entry)? == writers,
            (_, None) => entry.rivals.is_empty(),
        })
    }

    /// Returns true if the edit may replace or remove a value.
    fn may_replace(&self, entry: &Entry, seen: &Seen) -> Result<bool, Crashed> {
        let scope = self.present.scope;
        let index = self.present.scope.index;
        // Without a digest, only a value that the document has had from its first change is known to be untouched.
        // A rank starts with the change's depth in the graph, which is 1 if it has no dependencies.
        let is_original = |op| index.rank(scope.change(op)).0 == 1 && index.edits(op).next().is_none();
        let is_equal = match seen.value {
            Some(digest) => value_digest(&self.present.json(&entry.node)?) == digest,
            None => scope.op(&entry.id).is_some_and(is_original),
        };
        Ok(self.overwrites() || (is_equal && self.has_same_writers(entry, seen)?))
    }

    /// Recursion is bounded by the depth of the value.
    fn set(&mut self, found: &Found, set: &Set) -> Result<(), Crashed> {
        let Value(value) = &set.value;
        if let (Some(Entry { node: Node::Map(maps), .. }), Json::Map(members), None) =
            (&found.entry, value, set.replaced)
            && !self.is_rewritten(&found.places)
        {
            // Maps that two nodes create in one field merge.
            return members.iter().try_for_each(|(name, value)| {
                let member =
                    Set { value: Value(value.clone()), replaced: None, moved_by: None, similar: None };
                self.set(&self.field(found, maps, name)?, &member)
            });
        }
        if self.is_rewritten(&found.places) {
            self.clash(&found.pointer);
        } else if let Some(value) = self.new_value(found, set)? {
            self.steps.push(Step::Replace { pointer: found.pointer.clone(), value });
        } else if !self.is_set_already(found, set)? {
            self.clash(&found.pointer);
        }
        Ok(())
    }

    /// The value to write; `None` if another write is in the way.
    fn new_value(&self, found: &Found, set: &Set) -> Result<Option<Json>, Crashed> {
        let Value(value) = &set.value;
        let Some(entry) = &found.entry else {
            // Another node may have created the document with this field too, and then removed the field.
            let is_free = set.replaced.is_none() && !(self.exists && self.edit.target == Target::New);
            return Ok((is_free || self.overwrites()).then(|| value.clone()));
        };
        if let (Node::Scalar(Json::Counter(count)), Json::Counter(wanted)) = (&entry.node, value) {
            match (self.rule, set.replaced.zip(set.moved_by)) {
                (Rule::Ancestor, _) => {}
                // Only increments have changed the counter. Moving it by the author's amount keeps them.
                (_, Some((seen, by))) if self.has_same_writers(entry, &seen)? => {
                    return Ok(count.checked_add(by).map(Json::Counter));
                }
                // The counter was set concurrently, so the author had seen none of its increments.
                (Rule::Overwrite, _) if set.replaced.is_none() || set.moved_by.is_some() => {
                    let added = count.checked_sub(self.counter_start(entry).unwrap_or(0));
                    return Ok(added.and_then(|added| added.checked_add(*wanted)).map(Json::Counter));
                }
                _ => {}
            }
        }
        let is_unchanged =
            set.replaced.map_or(Ok(self.overwrites()), |seen| self.may_replace(entry, &seen))?;
        let is_duplicate = match self.list_of(found) {
            Some(list) => self.has_gained_similar(list, std::slice::from_ref(value), set.similar)?,
            None => false,
        };
        Ok((is_unchanged && !is_duplicate).then(|| value.clone()))
    }

    /// The value to which a counter was set; `None` if an increment created it.
    fn counter_start(&self, counter: &Entry) -> Option<i64> {
        let scope = self.present.scope;
        scope.op(&counter.id).filter(|op| !scope.adds(*op)).map(|op| scope.index.op(op).content.cast_signed())
    }

    /// Returns true if another node has made the same write, so that the two count once.
    fn is_set_already(&self, found: &Found, set: &Set) -> Result<bool, Crashed> {
        let Some(entry) = &found.entry else { return Ok(false) };
        Ok(match (self.present.json(&entry.node)?, &set.value.0) {
            // A reset may have cancelled some of the increments that the counter has now.
            (Json::Counter(count), Json::Counter(wanted)) => {
                self.counter_start(entry) == Some(*wanted) && (set.replaced.is_none() || count == *wanted)
            }
            (present, wanted) => present == *wanted,
        })
    }

    fn remove(&mut self, found: &Found, seen: &Seen) -> Result<(), Crashed> {
        match &found.entry {
            Some(entry) if !self.is_rewritten(&found.places) && self.may_replace(entry, seen)? => {
                self.steps.push(Step::Edit(Edit::Unset { pointer: found.pointer.clone() }));
            }
            Some(_) => self.clash(&found.pointer),
            None => {}
        }
        Ok(())
    }

    fn increment(&mut self, found: &Found, by: i64) {
        let pointer = found.pointer.clone();
        let counts = match &found.entry {
            Some(entry) => matches!(entry.node, Node::Scalar(Json::Counter(_))),
            None => self.overwrites() || self.edit.intent == Intent::Increment,
        };
        if counts && !self.is_rewritten(&found.places) {
            self.steps.push(Step::Edit(Edit::Increment { pointer, by }));
        } else if self.overwrites() {
            self.steps.push(Step::Replace { pointer, value: Json::Counter(by) });
        } else {
            self.clash(&pointer);
        }
    }
}
