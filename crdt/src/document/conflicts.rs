//! Conflict reporting: locations where concurrent writes left a hidden value.
//!
//! A conflict is a value that lost to the visible one, an edit whose target was removed, replaced or moved, a
//! disagreement over a line, a run of elements or a field, or a document deletion concurrent with edits.
//!
//! Equal values and objects that merge into one are not conflicts. The first
//! value of a conflict is always the one that a read returns at its pointer.
//!
//! A hidden value that equals the visible one is *dormant*: it is not listed, but would be once the visible value
//! changed. So a write settles the dormant conflicts that it could wake.
//!
//! An edit is *lost* if the value that it changed was concurrently removed or replaced. Concurrently created maps can
//! merge into one, so a field has a place in each of them.

mod deletion;
mod exchange;
mod fields;
mod lost;
mod sequence;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ObjId, ReadDoc};

use super::index::{ChangeRef, OpRef};
use super::json::Json;
use super::merge::Scope;
use super::patch::PatchStep;
use super::pointer::{Pointer, list_position};
use super::read::{Crashed, Entry, Node, ReadError, View};
use super::tag::Settlement;
use super::{Document, Edit, bridge};
use crate::base::id::{Actor, ChangeHash};
pub(super) use deletion::DeletionConflict;
use lost::Lost;
use sequence::Alternative;

/// Size limit in estimated bytes, applied separately to listed document versions and to other values with their
/// pointers. Beyond it, values are only counted. A value is repeated for each conflict that encloses it, so a change of
/// a few hundred bytes could otherwise produce hundreds of megabytes of output.
const REPORT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A location with more than one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Location of the conflict.
    pub pointer: Pointer,
    /// The values, starting with the visible one.
    pub values: Vec<ConflictValue>,
    /// Number of values left out. In the last reported conflict, this includes the values of all later conflicts.
    pub omitted: usize,
}

/// One of the values in a conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConflictValue {
    /// The value; `None` if the document or field was deleted.
    pub value: Option<Json>,
    /// The actor that wrote it.
    pub actor: Actor,
    /// The change that wrote it.
    pub change: ChangeHash,
    /// Counter of the operation that wrote it; 0 for a whole document, list or text, and for a removal.
    pub op: u64,
}

impl Document {
    /// Returns all conflicts, in document order.
    ///
    /// # Errors
    /// [`ReadError`] if automerge fails.
    pub fn conflicts(&self) -> Result<Vec<Conflict>, ReadError> {
        self.with_view(None, |view| {
            let deletion_conflict = DeletionConflict::find(view.scope)
                .map(|deletion_conflict| deletion_conflict.conflict(view))
                .transpose()?;
            let mut walk = ConflictCollector::new(view);
            walk.found.extend(deletion_conflict);
            // Writers that replaced a map's only key with different keys are in conflict, and each one's map is listed.
            // `report` does that for every map but the root.
            let maps = view.maps_by_key(&view.root().node)?;
            if let Some(last) = maps.last().filter(|_| walk.found.is_empty()) {
                let shown = ConflictValue { value: Some(view.json(&view.root().node)?), ..*last };
                walk.found.push(Conflict { pointer: Pointer::root(), values: vec![shown], omitted: 0 });
            }
            if let Some(conflict) = walk.found.first_mut() {
                conflict.values.extend(maps);
            }
            walk.members(view.root().node.objects())?;
            Ok(walk.found)
        })
    }

    /// Returns the settlements of the dormant conflicts that an edit could wake.
    pub(super) fn dormant_settlements(&self, edit: &Edit) -> Result<BTreeSet<Settlement>, ReadError> {
        if !self.index.has_races() {
            return Ok(BTreeSet::new());
        }
        let (path, descends) = reach(edit);
        self.with_view(None, |view| {
            let patch = if let Edit::Merge { patch, .. } = edit { Some(patch) } else { None };
            let mut walk =
                ConflictCollector { path, descends, patch, lists_all: false, ..ConflictCollector::new(view) };
            walk.members(view.root().node.objects())?;
            Ok(walk.dormant)
        })
    }
}

/// The path along which an edit changes values, and true if it may also change values below the path's end.
fn reach(edit: &Edit) -> (&[String], bool) {
    match edit {
        Edit::Put { .. } | Edit::Revert { .. } => (&[], true),
        Edit::Remove => (&[], false),
        Edit::Set { pointer, .. } | Edit::Merge { pointer, .. } | Edit::Resolve { pointer, .. } => {
            (pointer.steps(), true)
        }
        Edit::Splice { pointer, .. } => (pointer.steps(), false),
        Edit::Unset { pointer } | Edit::Insert { pointer, .. } | Edit::Increment { pointer, .. } => {
            (pointer.steps().split_last().map_or(&[], |(_, parent)| parent), false)
        }
        Edit::Patch(patch) => {
            let paths = patch.steps().iter().flat_map(|step| match step {
                PatchStep::Move { from, path } => [from, path],
                PatchStep::Add { path, .. }
                | PatchStep::Remove { path }
                | PatchStep::Replace { path, .. }
                | PatchStep::Copy { path, .. }
                | PatchStep::Test { path, .. } => [path, path],
            });
            let common = paths.map(Pointer::steps).reduce(|common, path| {
                &common[..common.iter().zip(path).take_while(|(one, other)| one == other).count()]
            });
            (common.unwrap_or_default(), true)
        }
    }
}

type VisitResult = Result<(), Crashed>;

/// A traversal of the document that collects conflicts.
struct ConflictCollector<'a, R> {
    view: &'a View<'a, R>,
    /// Only the values along this path are visited, and those below its end if `descends` is set.
    path: &'a [String],
    descends: bool,
    /// A merge patch at the end of the path. Of the maps that it edits, only the fields that it names are visited.
    patch: Option<&'a Json>,
    /// False if one alternative of each list or text is enough.
    lists_all: bool,
    /// Pointer to the value being visited.
    place: Pointer,
    found: Vec<Conflict>,
    /// Estimated size of `found`.
    bytes: usize,
    /// The settlements of the dormant conflicts found.
    dormant: BTreeSet<Settlement>,
}

impl<'a, R: ReadDoc> ConflictCollector<'a, R> {
    fn new(view: &'a View<'a, R>) -> Self {
        let found = Vec::new();
        let dormant = BTreeSet::new();
        Self {
            view,
            path: &[],
            descends: true,
            patch: None,
            lists_all: true,
            place: Pointer::root(),
            found,
            bytes: 0,
            dormant,
        }
    }

    /// The changes that wrote a hidden value inside `node`, which the operation `maker` created.
    fn hidden_changes(view: &'a View<'a, R>, node: &Node, maker: OpRef) -> Result<Vec<ChangeRef>, Crashed> {
        let index = view.scope.index;
        let mut walk = Self::new(view);
        // `true` marks the node as the only value at its place.
        let entry = Entry::new(vec![(node.clone(), bridge::object_id(index.id(maker)))], true);
        walk.visit(String::new(), entry.as_ref(), &[], &[])?;
        let hidden = walk.found.iter().flat_map(|conflict| conflict.values.iter().skip(1));
        Ok(hidden.filter_map(|value| index.node_of(&value.change)).collect())
    }

    /// Visits the fields of maps that merge into one, including removed fields that may have lost edits.
    fn members(&mut self, maps: &[ObjId]) -> VisitResult {
        let view = self.view;
        let members = match self.path.get(self.place.steps().len()) {
            Some(key) => [(key.clone(), view.live_member(maps, key)?)].into(),
            None if self.descends => match self.patched_fields() {
                Some(changes) => changes
                    .keys()
                    .map(|key| Ok((key.clone(), view.live_member(maps, key)?)))
                    .collect::<Result<_, Crashed>>()?,
                None => view.live_and_raced_members(maps)?,
            },
            None => return Ok(()),
        };
        members.into_iter().try_for_each(|(key, live)| {
            let places = view.places(maps, &key);
            let (entry, lost) = view.merge_with_lost_edits(&places, live)?;
            let removals = entry.as_ref().map(|entry| view.scope.lost_removals(&places, entry));
            self.visit(key, entry.as_ref(), &lost, &removals.unwrap_or_default())
        })
    }

    /// The patch's changes to the map being visited; `None` if that may be replaced whole.
    fn patched_fields(&self) -> Option<&'a BTreeMap<String, Json>> {
        let fields = |patch: &'a Json| if let Json::Map(fields) = patch { Some(fields) } else { None };
        self.place.steps()[self.path.len()..]
            .iter()
            .try_fold(fields(self.patch?)?, |above, step| fields(above.get(step)?))
    }

    /// The elements of a list to visit, with their positions.
    fn elements(&self, lists: &[ObjId]) -> Result<Vec<(usize, Entry)>, Crashed> {
        Ok(match self.path.get(self.place.steps().len()).map(|step| list_position(step)) {
            Some(Some(position)) => {
                self.view.element(lists, position)?.map(|entry| (position, entry)).into_iter().collect()
            }
            None if self.descends => self.view.elements(lists)?.into_iter().enumerate().collect(),
            _ => Vec::new(),
        })
    }

    /// Reports the conflict at the field or element `step`, then those inside it. Recursion is bounded by the
    /// validator's depth limit.
    fn visit(
        &mut self,
        step: String,
        entry: Option<&Entry>,
        lost: &[Lost],
        removals: &[ChangeRef],
    ) -> VisitResult {
        self.place.push_step(step);
        let node = entry.map(|entry| &entry.node);
        let mut findings = node
            .map(|node| self.view.sequence_conflicts(node, self.lists_all))
            .transpose()?
            .unwrap_or_default();
        self.report(entry, lost, removals, &findings.alternatives)?;
        if findings.has_dormant && findings.alternatives.is_empty() {
            let scope = self.view.scope;
            let maker = entry.and_then(|entry| scope.op(&entry.id));
            self.dormant.extend(maker.map(|maker| Settlement::Sequence(scope.short_id(maker))));
        }
        match node {
            Some(Node::Map(maps)) => self.members(maps)?,
            Some(Node::List(lists)) => {
                for (position, entry) in self.elements(lists)? {
                    let lost = findings.lost.remove(&position).unwrap_or_default();
                    self.visit(position.to_string(), Some(&entry), &lost, &[])?;
                }
            }
            _ => {}
        }
        self.place.pop_step();
        Ok(())
    }

    /// Records the conflict at the current pointer, if there is one. After the visible value it lists concurrent values
    /// that lost, removed values with lost edits, and alternative versions of a list or text.
    fn report(
        &mut self,
        entry: Option<&Entry>,
        lost: &[Lost],
        removals: &[ChangeRef],
        alternatives: &[Alternative],
    ) -> VisitResult {
        let view = self.view;
        let scope = self.view.scope;
        let mut rivals = entry.map(|entry| hidden(view, entry)).transpose()?.unwrap_or_default();
        rivals.extend(removals.iter().map(|removal| attributed_to_change(scope, None, *removal, 0)));
        if let Some(entry) = entry.filter(|_| self.lists_all) {
            rivals.extend(view.maps_by_key(&entry.node)?);
        }
        let count = rivals.len() + lost.len() + alternatives.len();
        if count == 0 {
            return Ok(());
        }
        if let Some(last) = self.found.last_mut().filter(|_| self.bytes >= REPORT_BYTES_MAX) {
            last.omitted += 1 + count;
            return Ok(());
        }
        let shown = entry.map(|entry| view.json(&entry.node)).transpose()?;
        // Attribute the visible value to the winner of the first alternative, or else to its writer. If nothing is
        // visible, attribute that to the removal.
        let first = match (entry.zip(shown.clone()), alternatives.first()) {
            (Some((entry, shown)), None) => value(scope, shown, &entry.id),
            (_, Some(alternative)) => Some(attributed_to_change(scope, shown.clone(), alternative.winner, 0)),
            (None, None) => {
                lost.first().map(|lost| attributed_to_change(scope, None, scope.change(lost.removal), 0))
            }
        };
        let values: Vec<_> = first.into_iter().chain(rivals).collect();
        self.bytes += self.place.bytes()
            + values.iter().flat_map(|value| &value.value).map(Json::estimated_size).sum::<usize>();
        let mut conflict = Conflict { pointer: self.place.clone(), values, omitted: 0 };
        for (rival, id) in entry.iter().flat_map(|entry| &entry.rivals) {
            self.add_editors(&mut conflict, rival, id)?;
        }
        for lost in lost {
            let mut is_dormant = true;
            for change in &lost.changes {
                let has_capacity = self.bytes < REPORT_BYTES_MAX;
                let version = has_capacity.then(|| view.version(&lost.node, *change)).transpose()?;
                if version.is_none() || version != shown {
                    is_dormant = false;
                    let op = scope.index.id(lost.value).0;
                    self.add(&mut conflict, *change, op, || Ok(version.unwrap_or(Json::Null)))?;
                }
            }
            self.dormant.extend(is_dormant.then(|| Settlement::Discard(scope.short_id(lost.value))));
        }
        if let Some((entry, shown)) = entry.zip(shown.as_ref()) {
            for alternative in alternatives {
                self.add(&mut conflict, alternative.change, 0, || {
                    view.proposed(&entry.node, shown, alternative)
                })?;
            }
        }
        if conflict.values.len() + conflict.omitted > 1 {
            self.found.push(conflict);
        }
        Ok(())
    }

    /// If a concurrent object is listed under its creator, adds the version of each actor that edited it.
    fn add_editors(&mut self, conflict: &mut Conflict, rival: &Node, id: &ObjId) -> VisitResult {
        let view = self.view;
        let scope = self.view.scope;
        let index = self.view.scope.index;
        let Some((op, creator)) = scope.op(id).map(|op| index.id(op)) else { return Ok(()) };
        if !conflict.values.iter().skip(1).any(|listed| (listed.op, listed.actor) == (op, creator)) {
            return Ok(());
        }
        let makers = rival.objects().iter().filter_map(|id| scope.op(id));
        let mut edits = Vec::from_iter(makers.flat_map(|maker| scope.last_edits(maker)));
        edits.sort_by_key(|edit| index.rank(*edit));
        edits.dedup();
        // If only the creator edited it, its version is the one that is listed.
        if edits.iter().all(|edit| index.actor_of(*edit) == creator) {
            return Ok(());
        }
        edits.into_iter().try_for_each(|edit| self.add(conflict, edit, op, || view.version(rival, edit)))
    }

    /// Adds a hidden value, or only counts it once the size limit is reached.
    fn add(
        &mut self,
        conflict: &mut Conflict,
        change: ChangeRef,
        op: u64,
        read: impl FnOnce() -> Result<Json, Crashed>,
    ) -> VisitResult {
        if self.bytes >= REPORT_BYTES_MAX {
            conflict.omitted += 1;
            return Ok(());
        }
        let json = read()?;
        self.bytes += json.estimated_size();
        conflict.values.push(attributed_to_change(self.view.scope, Some(json), change, op));
        Ok(())
    }
}

/// Returns true if a conflict is listed at a value or below it.
pub(super) fn has_conflict(view: &View<'_, impl ReadDoc>, entry: &Entry) -> Result<bool, Crashed> {
    let mut walk = ConflictCollector::new(view);
    walk.visit(String::new(), Some(entry), &[], &[])?;
    Ok(!walk.found.is_empty())
}

/// Returns the concurrent values that differ from the visible one. An equal counter is returned too: it is untagged, so
/// it may stand for a separate increment.
pub(super) fn hidden(view: &View<'_, impl ReadDoc>, entry: &Entry) -> Result<Vec<ConflictValue>, Crashed> {
    let mut found = Vec::new();
    for (node, id) in &entry.rivals {
        let json = view.json(node)?;
        let is_alike = std::mem::discriminant(node) == std::mem::discriminant(&entry.node);
        if !is_alike || matches!(json, Json::Counter(_)) || json != view.json(&entry.node)? {
            found.extend(value(view.scope, json, id));
        }
    }
    Ok(found)
}

/// A value, attributed to the operation `id`.
pub(super) fn value(scope: &Scope<'_>, json: Json, id: &ObjId) -> Option<ConflictValue> {
    scope.op(id).map(|op| attributed_to_change(scope, Some(json), scope.change(op), scope.index.id(op).0))
}

/// A value, attributed to a change.
/// `op` is the counter of the operation that wrote it, or 0 for a removal or a whole document, list or text.
pub(super) fn attributed_to_change(
    scope: &Scope<'_>,
    value: Option<Json>,
    change: ChangeRef,
    op: u64,
) -> ConflictValue {
    ConflictValue { value, actor: scope.index.actor_of(change), change: scope.index.node(change).hash, op }
}

#[cfg(test)]
impl Document {
    /// The settlements of all dormant conflicts, by the walk that lists conflicts.
    pub(super) fn all_dormant_settlements(&self) -> Result<BTreeSet<Settlement>, ReadError> {
        self.with_view(None, |view| {
            let mut walk = ConflictCollector::new(view);
            walk.members(view.root().node.objects())?;
            Ok(walk.dormant)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Edit};

    fn edit(document: &mut Document, actor: u8, edit: &Edit) -> Vec<u8> {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: 0, message: None };
        document.edit_in_early_form(commit, edit).expect("it can be made").changes.remove(0).bytes
    }

    #[test]
    fn a_deletion_conflict_lists_a_limited_number_of_edits() {
        let set =
            |value| Edit::Set { pointer: "/a".parse().expect("a pointer"), value: Json::Integer(value) };
        let mut document = Document::new();
        edit(&mut document, 0, &set(0));
        let before = document.clone();
        for actor in 1..=20 {
            let what = if actor == 1 { Edit::Remove } else { set(i64::from(actor)) };
            let change = edit(&mut before.clone(), actor, &what);
            assert_eq!(document.apply(&[&change]), []);
        }
        let conflicts = document.conflicts().expect("it can be read");
        let reported: Vec<bool> = conflicts[0].values.iter().map(|value| value.value.is_some()).collect();
        assert_eq!(reported, [[true; deletion::VERSIONS_MAX].as_slice(), &[false]].concat());
        assert_eq!(conflicts[0].omitted, 3);
    }

    #[test]
    fn nested_conflicts_respect_the_report_size_limit() {
        const PLACES: usize = 24;
        let (mut here, mut there) = (Document::new(), Document::new());
        let mut place = Pointer::root();
        for _ in 0..PLACES {
            place.push_step("a".to_owned());
            let set = |value| Edit::Set { pointer: place.clone(), value };
            let map = edit(&mut here, 2, &set(Json::Map(Default::default())));
            let number = edit(&mut there, 1, &set(Json::Integer(1)));
            assert!(here.apply(&[&number]).is_empty() && there.apply(&[&map]).is_empty());
        }
        place.push_step("b".to_owned());
        edit(&mut here, 2, &Edit::Set { pointer: place, value: Json::String("x".repeat(900_000)) });
        let conflicts = here.conflicts().expect("it can be read");
        let omitted: usize = conflicts.iter().map(|conflict| conflict.omitted).sum();
        assert!(omitted > 0, "{} places are told", conflicts.len());
        assert_eq!(conflicts.len() + omitted / 2, PLACES);
    }
}
