//! The changes that precede a write to a document whose heads include another document's deletion.
//!
//! The write ends that head, so they record which operations are dead (see `merge::dead`). They write no value, and so
//! cannot compete with a concurrent edit. A field that has only dead values is removed too, for older releases.

use std::collections::BTreeSet;

use automerge::legacy::{Key, ObjectId, Op, OpType};

use super::{Commit, Edit, EditError, LocalChange, build_change, op_id};
use crate::chunk::Serial;
use crate::document::Document;
use crate::document::annotation::Annotation;
use crate::document::index::ROOT;
use crate::document::merge::Scope;
use crate::document::tag::{Intent, Settlement, Tag};

/// Most marks in one change, so that their settlements fit in its message.
const MARKS_MAX: usize = 24;

const MESSAGE: &str = "drop the values of a deleted document";

/// The contents of one such change.
#[derive(Default)]
pub(super) struct Repair {
    settlements: BTreeSet<Settlement>,
    removals: Vec<Op>,
}

impl Document {
    pub(in crate::document) fn has_deleted_branch(&self) -> bool {
        self.index.heads_count() > 1 && Scope::new(&self.index, None).has_deleted_branch()
    }

    pub(super) fn plan_repair(&self) -> Result<Vec<Repair>, EditError> {
        if !self.has_deleted_branch() {
            return Ok(Vec::new());
        }
        let index = &self.index;
        let keys = BTreeSet::from_iter(
            index.ops_in(ROOT).map(|op| (index.name(index.op(op).key), index.op(op).key)),
        );
        Ok(self.with_view(None, |view| {
            let mut repairs = Vec::<Repair>::new();
            for (name, key) in keys {
                let marks = view.scope.implied_marks((ROOT, key));
                for mark in &marks {
                    if repairs.last().is_none_or(|last| last.settlements.len() == 2 * MARKS_MAX) {
                        repairs.push(Repair::default());
                    }
                    repairs.last_mut().into_iter().for_each(|last| {
                        last.settlements.extend(Settlement::mark(view.scope.short_id(*mark)))
                    });
                }
                let Some(last) = repairs.last_mut().filter(|_| !marks.is_empty()) else { continue };
                let values = view.values(&automerge::ROOT, name)?;
                if !values.is_empty()
                    && values.iter().all(|(_, id)| view.scope.op(id).is_some_and(|op| view.scope.is_dead(op)))
                {
                    last.removals.push(Op {
                        action: OpType::Delete,
                        obj: ObjectId::Root,
                        key: Key::Map(name.into()),
                        pred: Vec::from_iter(values.iter().filter_map(|(_, id)| op_id(id))).into(),
                        insert: false,
                    });
                }
            }
            Ok(repairs)
        })?)
    }

    /// Adds the planned changes to `changes`. They lack the write's annotation, because they are no part of what the user wrote.
    pub(super) fn write_repair(
        &mut self,
        commit: Commit<'_>,
        repairs: Vec<Repair>,
        changes: &mut Vec<LocalChange>,
    ) -> Result<(), EditError> {
        let annotation = Annotation::default().with_message(MESSAGE).unwrap_or_default();
        let pending = Serial::of(commit.message)
            .map(|serial| annotation.numbered_message(serial))
            .or_else(|| annotation.commit_message());
        for Repair { settlements, removals } in repairs {
            let tag = Tag { intent: Intent::Set, settlements, ..Tag::default() };
            let message = tag.message(pending.as_deref(), &Edit::Revert { to: Vec::new() });
            let commit = Commit { message: message.as_deref(), ..commit };
            changes.push(self.add_built(&build_change(removals, commit, self.heads(), &self.index))?);
        }
        Ok(())
    }
}
