//! The changes that precede a write to a document whose heads include another document's deletion.
//!
//! The write ends that head, so they record which operations are dead (see `merge::dead`). They write no value, and so
//! cannot compete with a concurrent edit. A field that has only dead values is removed too, for older releases.

use std::collections::BTreeSet;

use automerge::ObjId;
use automerge::legacy::{Key, ObjectId, Op, OpType};

use super::{Commit, Edit, EditError, LocalChange, build_change, op_id};
use crate::document::Document;
use crate::document::annotation::Annotation;
use crate::document::index::ROOT;
use crate::document::merge::Scope;
use crate::document::read::Values;
use crate::document::tag::{Intent, Mark, Settlement, ShortId, Tag};
use crate::history::chunk::Serial;

/// Most settlements in one change, so that they fit in its message.
const SETTLEMENTS_MAX: usize = 48;

pub(super) const MESSAGE: &str = "drop the values of a deleted document";

/// Changes that write no value.
#[derive(Default)]
pub(super) struct Repairs(Vec<Repair>);

#[derive(Default)]
struct Repair {
    settlements: BTreeSet<Settlement>,
    removals: Vec<Op>,
    mark: Option<Mark>,
}

impl Repairs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds settlements that must be in one change.
    pub(super) fn settle<const N: usize>(&mut self, settlements: [Settlement; N]) {
        if self.0.last().is_none_or(|last| last.settlements.len() + N > SETTLEMENTS_MAX) {
            self.0.push(Repair::default());
        }
        self.0.last_mut().into_iter().for_each(|last| last.settlements.extend(settlements));
    }

    /// Keeps a list or text as it is shown.
    pub(super) fn keep(&mut self, maker: ShortId) {
        self.settle([Settlement::Sequence(maker)]);
        self.0.last_mut().into_iter().for_each(|last| last.mark = Some(Mark::Keep));
    }

    /// Removes a field's values in the change that has the last settlement.
    pub(super) fn remove(&mut self, map: &ObjId, name: &str, values: &Values) {
        self.0.last_mut().into_iter().for_each(|last| {
            last.removals.push(Op {
                action: OpType::Delete,
                obj: op_id(map).map_or(ObjectId::Root, ObjectId::Id),
                key: Key::Map(name.into()),
                pred: Vec::from_iter(values.iter().filter_map(|(_, id)| op_id(id))).into(),
                insert: false,
            })
        });
    }
}

impl Document {
    pub(in crate::document) fn has_deleted_branch(&self) -> bool {
        self.index.heads_count() > 1 && Scope::new(&self.index, None).has_deleted_branch()
    }

    pub(super) fn plan_repair(&self) -> Result<Repairs, EditError> {
        if !self.has_deleted_branch() {
            return Ok(Repairs::default());
        }
        let index = &self.index;
        let keys = BTreeSet::from_iter(
            index.ops_in(ROOT).map(|op| (index.name(index.op(op).key), index.op(op).key)),
        );
        Ok(self.with_view(None, |view| {
            let mut repairs = Repairs::default();
            for (name, key) in keys {
                let marks = view.scope.implied_marks((ROOT, key));
                if marks.is_empty() {
                    continue;
                }
                marks.iter().for_each(|mark| repairs.settle(Settlement::mark(view.scope.short_id(*mark))));
                let values = view.values(&automerge::ROOT, name)?;
                if !values.is_empty()
                    && values.iter().all(|(_, id)| view.scope.op(id).is_some_and(|op| view.scope.is_dead(op)))
                {
                    repairs.remove(&automerge::ROOT, name, &values);
                }
            }
            Ok(repairs)
        })?)
    }

    /// Adds the planned changes to `changes`. They lack the write's annotation, because they are no part of what the user wrote.
    pub(super) fn write_repair(
        &mut self,
        commit: Commit<'_>,
        (repairs, message): (Repairs, &str),
        changes: &mut Vec<LocalChange>,
    ) -> Result<(), EditError> {
        let annotation = Annotation::default().with_message(message).unwrap_or_default();
        let pending = Serial::of(commit.message)
            .map(|serial| annotation.numbered_message(serial))
            .or_else(|| annotation.commit_message());
        for Repair { settlements, removals, mark } in repairs.0 {
            let tag = Tag { intent: Intent::Set, settlements, mark, ..Tag::default() };
            let message = tag.message(pending.as_deref(), &Edit::Revert { to: Vec::new() });
            let commit = Commit { message: message.as_deref(), ..commit };
            changes.push(self.add_built(&build_change(removals, commit, self.heads(), &self.index))?);
        }
        Ok(())
    }
}
