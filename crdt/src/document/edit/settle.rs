//! Prepares a document for an erasure, so that no conflict lists a value which the scrub removes.
//!
//! Conflicts are resolved by settlements alone. No value is written, so no concurrent edit can lose to one. Only a value
//! that the scrub or a settlement would alter is written afresh, with its stamp and priority.

use std::collections::BTreeSet;

use automerge::ObjId;

use super::repair::{self, Repairs};
use super::{Commit, Edit, EditError, LocalChange, Script, Step, checked, hashes};
use crate::document::conflicts::{DeletionConflict, hidden};
use crate::document::index::{Clock, Effect, OpRef, Place};
use crate::document::read::{Crashed, Entry, Node, View};
use crate::document::tag::{Intent, Settlement};
use crate::document::{Annotation, Document, Json, Pointer, Rewrite};
use crate::history::chunk::Serial;

/// The message of these changes.
pub(crate) const SETTLED_MESSAGE: &str = "prepare an erasure";
/// A value that is marked as dead can uncover another conflict, such as a removal that it had replaced.
const PASSES_MAX: usize = 3;

impl Document {
    /// Writes the values at `afresh` again, resolves every other conflict as it is shown, and removes the fields that have
    /// only hidden values. It writes nothing if that would alter the value.
    pub(crate) fn settle(
        &mut self,
        afresh: &[Pointer],
        how: &mut Rewrite,
    ) -> Result<Vec<LocalChange>, EditError> {
        let value = self.read(None, None)?;
        let changes = self.settle_unchecked(afresh, *how)?;
        if self.read(None, None).as_ref() != Ok(&value) {
            self.roll_back(&hashes(&changes));
            return Ok(Vec::new());
        }
        if !changes.is_empty() {
            how.serial = how.serial.map(|serial| Serial { number: serial.number + 1, baseline: None });
        }
        Ok(changes)
    }

    /// A hidden value can decide which of the others is shown, so this may alter the value.
    pub(in crate::document) fn settle_unchecked(
        &mut self,
        afresh: &[Pointer],
        how: Rewrite,
    ) -> Result<Vec<LocalChange>, EditError> {
        let mut changes = Vec::new();
        self.write_settlement(afresh, how, &mut changes)
            .inspect_err(|_| self.roll_back(&hashes(&changes)))?;
        Ok(changes)
    }

    fn write_settlement(
        &mut self,
        afresh: &[Pointer],
        how: Rewrite,
        changes: &mut Vec<LocalChange>,
    ) -> Result<(), EditError> {
        if !self.exists() {
            return Ok(());
        }
        let message = |annotation: Annotation| {
            let annotation = annotation.with_message(SETTLED_MESSAGE).unwrap_or_default();
            how.serial
                .map_or_else(|| annotation.pending_message(), |serial| annotation.numbered_message(serial))
        };
        let edit = Edit::Revert { to: Vec::new() };
        let plain = message(Annotation::default());
        let commit = Commit { actor: how.actor, time_seconds: how.time_seconds, message: Some(&plain) };
        let commit = checked(commit, &edit)?;
        for pointer in afresh {
            let read = self.with_view(None, |view| {
                let Some(entry) = view.find(pointer.steps())? else { return Ok(None) };
                let Some(op) = view.scope.op(&entry.id) else { return Ok(None) };
                let change = view.scope.index.node(view.scope.change(op));
                let rank = Annotation::default().with_stamp(change.stamp).with_priority(change.priority);
                Ok(Some((view.json(&entry.node)?, rank)))
            })?;
            let Some((value, rank)) = read else { continue };
            let steps = vec![Step::Replace { pointer: pointer.clone(), value }];
            let script = Script { steps, intent: Intent::Set, mark: None };
            changes.extend(self.run(Commit { message: Some(&message(rank)), ..commit }, &script)?.changes);
        }
        let dead = self.plan_repair()?;
        if !dead.is_empty() || !self.plan_settlement()?.is_empty() {
            changes.extend(self.merge_heads(commit, &edit)?);
            self.write_repair(commit, (dead, repair::MESSAGE), changes)?;
            for _ in 0..PASSES_MAX {
                let settlement = self.plan_settlement()?;
                if settlement.is_empty() {
                    break;
                }
                self.write_repair(commit, (settlement, SETTLED_MESSAGE), changes)?;
            }
        }
        Ok(())
    }

    fn plan_settlement(&self) -> Result<Repairs, EditError> {
        Ok(self.with_view(None, |view| {
            let mut walk = Walk { view, repairs: Repairs::default() };
            if DeletionConflict::find(view.scope).is_some() {
                walk.repairs.settle([Settlement::Document]);
            }
            walk.members(view.root().node.objects())?;
            Ok(walk.repairs)
        })?)
    }
}

/// A traversal of the shown values. Recursion is bounded by the document depth limit.
struct Walk<'a> {
    view: &'a View<'a, automerge::Automerge>,
    repairs: Repairs,
}

impl Walk<'_> {
    fn members(&mut self, maps: &[ObjId]) -> Result<(), Crashed> {
        let (view, scope) = (self.view, self.view.scope);
        view.rival_keys(maps)?.iter().for_each(|change| self.repairs.settle([change.settlement(scope)]));
        for (name, live) in view.live_and_raced_members(maps)? {
            let places = view.places(maps, &name);
            let (entry, lost) = view.merge_with_lost_edits(&places, live)?;
            lost.iter()
                .for_each(|lost| self.repairs.settle([Settlement::Discard(scope.short_id(lost.value))]));
            let Some(entry) = entry else {
                self.remove_hidden(maps, &name)?;
                continue;
            };
            for removal in scope.lost_removals(&places, &entry) {
                scope
                    .removal_settlements(&places, removal)
                    .for_each(|discard| self.repairs.settle([discard]));
            }
            self.entry(&places, &entry)?;
        }
        Ok(())
    }

    /// A later write would name the field's hidden values, so the scrub could not hide its name.
    fn remove_hidden(&mut self, maps: &[ObjId], name: &str) -> Result<(), Crashed> {
        let scope = self.view.scope;
        for map in maps {
            let values = self.view.values(map, name)?;
            let ops = values.iter().filter_map(|(_, id)| scope.op(id));
            ops.for_each(|op| self.repairs.settle(Settlement::mark(scope.short_id(op))));
            if !values.is_empty() {
                self.repairs.remove(map, name, &values);
            }
        }
        Ok(())
    }

    fn entry(&mut self, places: &[Place], entry: &Entry) -> Result<(), Crashed> {
        let (view, scope) = (self.view, self.view.scope);
        let listed = hidden(view, entry)?;
        let mut losers = BTreeSet::new();
        for (rival, id) in &entry.rivals {
            let is_listed = |op| listed.iter().any(|value| (value.op, value.actor) == scope.index.id(op));
            if scope.op(id).is_some_and(is_listed) {
                losers.extend(rival.objects().iter().chain([id]).filter_map(|id| scope.op(id)));
            }
        }
        // A hidden counter need not be listed to matter: it can stand behind a rival, and takes later increments.
        let is_live_counter = |op: &OpRef| {
            scope.index.op(*op).effect == Effect::Counter
                && scope.index.removals(*op).next().is_none()
                && !scope.is_discarded_counter(*op)
        };
        let shown = scope.op(&entry.id).filter(|_| matches!(entry.node, Node::Scalar(Json::Counter(_))));
        for counter in scope.unseen(places, &Clock::default()).into_iter().filter(is_live_counter) {
            match shown {
                None => _ = losers.insert(counter),
                Some(shown) if scope.adds(counter) || scope.content(counter) == scope.content(shown) => {}
                Some(_) => self.repairs.settle([Settlement::Discard(scope.short_id(counter))]),
            }
        }
        losers.into_iter().for_each(|op| self.repairs.settle(Settlement::mark(scope.short_id(op))));
        let findings = view.sequence_conflicts(&entry.node, true)?;
        if let Some(maker) =
            scope.op(&entry.id).filter(|_| findings.has_dormant || !findings.alternatives.is_empty())
        {
            self.repairs.keep(scope.short_id(maker));
        }
        for lost in findings.lost.values().flatten() {
            self.repairs.settle([Settlement::Discard(scope.short_id(lost.value))]);
        }
        match &entry.node {
            Node::Map(maps) => self.members(maps),
            Node::List(lists) => view
                .placed_elements(lists)?
                .iter()
                .try_for_each(|(places, element)| self.entry(places, element)),
            Node::Text(_) | Node::Scalar(_) => Ok(()),
        }
    }
}
