//! List updates: diffs the version a client read against its new one, and applies the result to the current list.
//!
//! If the client read `[a, b]` and sends `[a, b, c]`, a list that has since become `[x, a, b]` ends as `[x, a, b, c]`.
//! If it has become `[a, b, c]` through another put, nothing is written. Elements are matched by the keys from
//! `record`.
//!
//! A record's key comes from identifying fields such as `id`; an element without an identity is keyed by its whole
//! value. A *revision* is a counter that replaces a counter, or a text that keeps more than half of the old one. A
//! value of depth 0 is a scalar.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use automerge::ObjId;

use super::sequence::Drift;
use super::{Slot, WriteError, WriteResult, Writer};
use crate::base::limits::SEQUENCE_DIFF_EDITS_MAX;
use crate::document::conflicts::hidden;
use crate::document::diff::{self, Hunk};
use crate::document::edit::Cost;
use crate::document::json::Json;
use crate::document::read::{Entry, Node};
use crate::document::record;

/// Automerge scans the removed elements behind each insertion. A run of this many is therefore inserted before the first
/// element that it replaces is removed, which ends the scan.
const LONG_RUN_MIN: usize = 32;

/// Planned edits to the current list, by position.
#[derive(Default)]
struct Plan {
    /// In-place edits, each with the element's position in the version that the client read.
    edits: BTreeMap<usize, (usize, Json)>,
    /// Replacements, with the same position.
    overwrites: BTreeMap<usize, (usize, Json)>,
    removals: BTreeSet<usize>,
    insertions: BTreeMap<usize, Vec<Json>>,
    /// True if the diff removes a scalar in one place and adds it in another.
    moves_scalar: bool,
}

impl Plan {
    /// Returns true if the plan depends on a guess about which unnamed element of `old` is which.
    fn guesses(&self, old: &[Json], present: &[Json]) -> bool {
        let may_move_record = self.removals.iter().any(|at| record::is_unnamed(&present[*at]))
            && self.insertions.values().flatten().any(record::is_unnamed);
        self.moves_scalar
            || may_move_record
            || self.edits.values().any(|(from, _)| record::is_unnamed(&old[*from]))
    }
}

impl Writer<'_, '_> {
    pub(super) fn change_list(&mut self, read: &[ObjId], current: &[ObjId], wanted: &[Json]) -> WriteResult {
        let entries = self.base_view().elements(read)?;
        let old: Vec<Json> =
            entries.iter().map(|entry| self.base_view().json(&entry.node)).collect::<Result<_, _>>()?;
        if old == wanted {
            return Ok(());
        }
        let present = self.base.map(|_| self.items(current)).transpose()?;
        let drift = self.drift(read, current)?;
        let mut plan =
            Planner::new(&old, wanted, present.as_deref().unwrap_or(&old), &drift, self.replaced(current)?)
                .plan();
        self.keep_conflicts(current, &old, &mut plan)?;
        self.tag.guesses |= plan.guesses(&old, present.as_deref().unwrap_or(&old));
        let written =
            plan.insertions.values().flatten().chain(plan.overwrites.values().map(|(_, value)| value));
        self.charge_bytes(
            0,
            plan.removals.len() + written.map(|value| Cost::of(value).operations).sum::<usize>(),
        )?;
        let slot = |position| Slot::Element { lists: current.to_vec(), position };
        // Work backwards, so that earlier positions stay valid.
        for position in (0..=drift.length).rev() {
            let mut inserted = plan.insertions.remove(&position).unwrap_or_default();
            if let Some((from, value)) = plan.edits.remove(&position) {
                let entry = self.view().element(current, position)?;
                self.change(&slot(position), Some(&entries[from]), entry.as_ref(), &value)?;
            } else if let Some((_, value)) = plan.overwrites.remove(&position) {
                self.replace(&slot(position), &value)?;
            } else if plan.removals.contains(&position) {
                let early =
                    if inserted.len() >= LONG_RUN_MIN { std::mem::take(&mut inserted) } else { Vec::new() };
                self.insert_all(current, position, &early)?;
                self.remove_elements(current, position + early.len()..position + early.len() + 1)?;
            }
            self.insert_all(current, position, &inserted)?;
        }
        Ok(())
    }

    pub(in crate::document) fn insert_all(
        &mut self,
        lists: &[ObjId],
        position: usize,
        values: &[Json],
    ) -> WriteResult {
        values.iter().zip(position..).try_for_each(|(value, at)| self.insert(lists, at, value))
    }

    /// Edits the records with an open conflict in place. A replacement would drop their hidden versions unlisted.
    fn keep_conflicts(&self, lists: &[ObjId], old: &[Json], plan: &mut Plan) -> WriteResult {
        let records =
            plan.overwrites.iter().filter(|(_, (from, new))| is_record(&old[*from]) && is_record(new));
        let positions = Vec::from_iter(records.map(|(position, _)| *position));
        if positions.is_empty() || !self.scope.index.has_races() {
            return Ok(());
        }
        let view = self.view();
        let lost = view.sequence_conflicts(&Node::List(lists.to_vec()), false)?.lost;
        for position in positions {
            let Some(entry) = view.element(lists, position)? else { continue };
            if lost.get(&position).is_some_and(|lost| !lost.is_empty()) || !hidden(&view, &entry)?.is_empty()
            {
                plan.edits.extend(plan.overwrites.remove_entry(&position));
            }
        }
        Ok(())
    }

    /// Sets one element: in place if it remains the same record, otherwise by replacing it.
    pub(in crate::document) fn set_element(
        &mut self,
        lists: &[ObjId],
        position: usize,
        current: &Entry,
        wanted: &Json,
    ) -> WriteResult {
        let old = self.view().json(&current.node)?;
        let is_same = old == *wanted
            || record::is_revision(&old, wanted)
            || (wanted.depth() > 0 && record::find(&self.items(lists)?, wanted) == Some(position));
        let slot = Slot::Element { lists: lists.to_vec(), position };
        if is_same {
            self.tag.guesses |= old != *wanted && record::is_unnamed(&old);
            self.change(&slot, Some(current), Some(current), wanted)
        } else {
            self.replace(&slot, wanted)
        }
    }

    /// Positions that do not hold an object from the version that the client read.
    fn replaced(&self, lists: &[ObjId]) -> Result<BTreeSet<usize>, WriteError> {
        let Some(base) = self.base else { return Ok(BTreeSet::new()) };
        let is_read = |id: &ObjId| base.op(id).is_some_and(|op| base.includes(base.change(op)));
        let entries = self.view().elements(lists)?.into_iter().enumerate();
        Ok(entries.filter(|(_, entry)| !entry.node.objects().iter().any(is_read)).map(|(at, _)| at).collect())
    }

    fn items(&self, lists: &[ObjId]) -> Result<Vec<Json>, WriteError> {
        let view = self.view();
        view.elements(lists)?.iter().map(|entry| Ok(view.json(&entry.node)?)).collect()
    }
}

/// Compares the `old` version that the client read with its `new` one, and plans that difference on the `present` one.
///
/// Throughout, `from` is a position in `old`, `to` a position in `new`, and `at` a position in `present`.
struct Planner<'a> {
    old: &'a [Json],
    new: &'a [Json],
    present: &'a [Json],
    /// Maps each position in `old` to its position in `present`, unless the element has been deleted since.
    drift: &'a Drift,
    /// Positions of elements that other declarative writes have added since, and that match none of the client's
    /// additions yet.
    declared: BTreeSet<usize>,
    /// Current position of each old element that others have moved since.
    relocated: BTreeMap<usize, usize>,
    /// Positions at which others have put a new value since.
    replaced: BTreeSet<usize>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(
        old: &'a [Json],
        new: &'a [Json],
        present: &'a [Json],
        drift: &'a Drift,
        replaced: BTreeSet<usize>,
    ) -> Self {
        let mut relocated = BTreeMap::new();
        let mut declared: BTreeSet<usize> = drift.declared.iter().copied().collect();
        // Another write moved an old element if it deleted the element and added one with the same key.
        if !declared.is_empty() {
            let [old_keys, keys] = record::keys([old, present]);
            let mut added: BTreeMap<u64, usize> = declared.iter().map(|at| (keys[*at], *at)).collect();
            let gone = (0..old.len()).filter(|from| drift.positions[*from].is_none());
            relocated.extend(gone.filter_map(|from| Some((from, added.remove(&old_keys[from])?))));
            declared = &declared - &relocated.values().copied().collect();
        }
        Self { old, new, present, drift, declared, relocated, replaced, plan: Plan::default() }
    }

    /// Walks the diff of the keys. Elements between hunks are the same records, and are edited in place. A key that the
    /// diff both removes and adds is a move. The rest of each hunk becomes overwrites, insertions and removals.
    fn plan(mut self) -> Plan {
        let [old_keys, new_keys] = record::keys([self.old, self.new]);
        let hunks = hunks(&old_keys, &new_keys);
        let mut leaving: BTreeMap<u64, usize> =
            hunks.iter().flat_map(|hunk| hunk.old.clone()).map(|from| (old_keys[from], from)).collect();
        let arriving = hunks.iter().flat_map(|hunk| hunk.new.clone());
        let mut moves: BTreeMap<usize, usize> =
            arriving.filter_map(|to| Some((to, leaving.remove(&new_keys[to])?))).collect();
        // In a row of flags, only the position identifies an element.
        self.plan.moves_scalar = moves
            .values()
            .map(|from| &self.old[*from])
            .any(|old| !is_record(old) && !matches!(old, Json::Bool(_)));
        if is_tuple(&old_keys, &new_keys) {
            moves.clear();
        }
        let moved: BTreeSet<usize> = moves.values().copied().collect();
        let last = Hunk { old: self.old.len()..self.old.len(), new: self.new.len()..self.new.len() };
        // These are the positions in `old` and in `new` at which the previous hunk ended.
        let mut done = (0, 0);
        for Hunk { old, new } in hunks.into_iter().chain([last]) {
            (done.0..old.start).zip(done.1..).for_each(|(from, to)| self.edit(from, to));
            let mut replaceable = old.clone().filter(|from| !moved.contains(from));
            let mut insert_after = old.start;
            // Pair old and new elements in order, unless the old ones are all plain scalars and the lengths differ:
            // then there is no way to know which replaced which.
            let are_plain_scalars = self.old[old.clone()]
                .iter()
                .all(|value| value.depth() == 0 && !matches!(value, Json::Counter(_)));
            let overwrites = old.len() == new.len() || !are_plain_scalars;
            for to in new.clone() {
                if let Some(from) = moves.get(&to) {
                    self.relocate(*from, to, insert_after);
                } else if overwrites && let Some(from) = replaceable.next() {
                    if self.may_overwrite(from, to, [&old, &new]) {
                        self.overwrite(from, to);
                        insert_after = from + 1;
                    } else {
                        self.remove(from);
                        self.insert(to, insert_after);
                    }
                } else {
                    self.insert(to, insert_after);
                }
            }
            replaceable.for_each(|from| self.remove(from));
            done = (old.end, new.end);
        }
        self.plan
    }

    /// A record takes another's element only if it can be a version of it. Unrelated ones would become rivals there.
    fn may_overwrite(&self, from: usize, to: usize, [removed, added]: [&Range<usize>; 2]) -> bool {
        let (old, new) = (&self.old[from], &self.new[to]);
        !(is_record(old) || is_record(new))
            || (removed.len() == added.len() && record::name(old) == record::name(new))
            || record::is_revision(old, new)
            || self.position(from).is_some_and(|at| self.present[at] == *new)
    }

    fn position(&self, from: usize) -> Option<usize> {
        self.drift.positions[from].or_else(|| self.relocated.get(&from).copied())
    }

    /// Current position of an element, unless others have replaced it with a different record.
    fn position_of_record(&self, from: usize) -> Option<usize> {
        let old = &self.old[from];
        self.position(from).filter(|at| {
            let present = &self.present[*at];
            present == old
                || record::is_revision(old, present)
                || record::find(std::slice::from_ref(present), old).is_some()
        })
    }

    /// Edits a changed element in place, or inserts it again if others have removed it or put another record there.
    fn edit(&mut self, from: usize, to: usize) {
        if self.old[from] == self.new[to] {
            return;
        }
        let unreplaced_position = self.drift.positions[from].filter(|at| !self.replaced.contains(at));
        match unreplaced_position.or_else(|| self.position_of_record(from)) {
            Some(position) => drop(self.plan.edits.insert(position, (from, self.new[to].clone()))),
            None => self.insert(to, from),
        }
    }

    /// Replaces an element with a different one. If others have since removed it, or it is an object that they have
    /// changed, the new value is inserted instead, so that their edit survives.
    fn overwrite(&mut self, from: usize, to: usize) {
        let (old, new) = (&self.old[from], &self.new[to]);
        match self.position(from) {
            _ if old == new || record::is_revision(old, new) => self.edit(from, to),
            Some(position) if self.present[position] == *new => {}
            Some(position) if old.depth() == 0 || self.present[position] == *old => {
                self.plan.overwrites.insert(position, (from, new.clone()));
            }
            _ => self.insert(to, from + 1),
        }
    }

    /// Removes an element, unless others have changed it since.
    fn remove(&mut self, from: usize) {
        self.plan.removals.extend(self.position(from).filter(|at| self.present[*at] == self.old[from]));
    }

    /// Inserts after the first `insert_after` old elements, unless another write has since inserted the same value there.
    fn insert(&mut self, to: usize, insert_after: usize) {
        let gap = self.drift.gap(&(insert_after..insert_after));
        match self.declared.range(gap.clone()).copied().find(|at| self.present[*at] == self.new[to]) {
            Some(position) => drop(self.declared.remove(&position)),
            None => {
                // Keep the client's order: insert after the last addition by others that is already matched.
                let matched = gap
                    .clone()
                    .rfind(|at| self.drift.declared.binary_search(at).is_ok() && !self.declared.contains(at));
                self.plan
                    .insertions
                    .entry(matched.map_or(gap.start, |at| at + 1))
                    .or_default()
                    .push(self.new[to].clone());
            }
        }
    }

    /// Moves an element by removing and reinserting it, since automerge has no move. That would lose edits that others
    /// have made since, so an element that they changed is left where it is.
    fn relocate(&mut self, from: usize, to: usize, insert_after: usize) {
        if self.drift.positions[from].is_some_and(|at| self.present[at] == self.old[from]) {
            self.remove(from);
            self.insert(to, insert_after);
        } else {
            self.edit(from, to);
        }
    }
}

fn is_record(value: &Json) -> bool {
    matches!(value, Json::Map(_) | Json::List(_))
}

/// Returns true if positions identify the elements: the length is unchanged and values repeat, as in a row of flags.
fn is_tuple(old: &[u64], new: &[u64]) -> bool {
    old.len() == new.len()
        && [old, new].iter().any(|keys| keys.iter().collect::<BTreeSet<_>>().len() < keys.len())
}

/// Returns the shortest diff, preferring a position-by-position diff if that is equally short.
fn hunks(old: &[u64], new: &[u64]) -> Vec<Hunk> {
    let mut shortest = diff::hunks(old, new, SEQUENCE_DIFF_EDITS_MAX);
    diff::slide_down(old, new, &mut shortest);
    let differing = (0..old.len().min(new.len())).filter(|at| old[*at] != new[*at]);
    if old.len() == new.len() && differing.clone().count() <= shortest.iter().map(|hunk| hunk.old.len()).sum()
    {
        return differing.map(|at| Hunk { old: at..at + 1, new: at..at + 1 }).collect();
    }
    shortest
}
