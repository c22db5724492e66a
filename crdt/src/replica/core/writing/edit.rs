//! Turns one edit into changes, on the fast path or in a built document.

use super::stale_base::{Made, NextBase, StalePut, stale_put};
use crate::base::id::ChangeHash;
use crate::document::check::Fields;
use crate::document::{Commit, EditError};
use crate::history::Source;
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::input::Write;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::replica::state::step::Step;

/// What stays the same between the attempts of an edit.
struct EditRequest<'a> {
    write: &'a Write,
    options: &'a WriteOptions,
    validated: Option<&'a Fields>,
    live_size_only: bool,
}

/// The result of one attempt.
enum Attempt {
    /// The view made the edit, or failed in a way that another view may not.
    Edited(Result<Made, EditError>),
    /// A put was made on its older base. The result is final.
    PutOnBase(Result<Made, EditError>),
    /// The fast path cannot make the edit.
    Declined,
}

impl Core {
    /// Makes the changes for an edit.
    ///
    /// Rebuilds the view and retries in three cases: the edit's base is older than the snapshot, a newer snapshot may
    /// free capacity, or the fast path cannot handle the edit.
    pub(super) fn edit(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        options: &WriteOptions,
        validated: Option<&Fields>,
    ) -> Result<Result<Made, EditError>, WriteError> {
        let live_size_only = self.limits_live_size(write.space, &write.document)?;
        let request = EditRequest { write, options, validated, live_size_only };
        let changes = self.loaded_history(write.space, &write.document)?.shown().changes;
        let mut may_renew_snapshot = live_size_only;
        loop {
            // A build can quarantine local changes, which retires the actor, so fetch it on each attempt.
            let actor = self.own_actor(step, write.space)?;
            let message = self.commit_message(write, options, changes == 0)?;
            let commit = Commit {
                actor,
                time_seconds: step.now.wall.0.div_euclid(1_000),
                message: message.as_deref(),
            };
            self.loaded_view(write.space, &write.document)?.limit_live_size(live_size_only);
            let view = self.loaded_view(write.space, &write.document)?;
            let snapshot_changes = view.extent().changes;
            // The reach is `None` for a view from the newest snapshot. Otherwise the view was asked to start from a
            // snapshot of fewer changes than the reach, and if it could not, another attempt is useless.
            let reach = view.reach();
            let may_use_older_snapshot =
                snapshot_changes > 1 && reach.is_none_or(|reach| snapshot_changes < reach);
            match self.attempt_edit(step, &request, commit)? {
                Attempt::Edited(Err(EditError::UnknownBase(base))) if may_use_older_snapshot => {
                    let Some(floor_changes) = self.floor_up_to(step, write, base)? else {
                        return Ok(Err(EditError::UnknownBase(base)));
                    };
                    // The new view must start from a snapshot that is older than the present one.
                    let reach = snapshot_changes.min(floor_changes + 1);
                    self.build(step, write.space, &write.document, Some(reach))?;
                }
                // Changes since the snapshot count towards the limit until a rebuild folds them into a new one.
                Attempt::Edited(Err(EditError::Exhausted))
                    if may_renew_snapshot && snapshot_changes < changes && reach.is_none() =>
                {
                    may_renew_snapshot = false;
                    self.build(step, write.space, &write.document, None)?;
                }
                Attempt::Edited(Ok(made)) | Attempt::PutOnBase(Ok(made)) => {
                    return self.renew(step, write, options, made);
                }
                Attempt::Edited(Err(error)) | Attempt::PutOnBase(Err(error)) => return Ok(Err(error)),
                Attempt::Declined => self.build(step, write.space, &write.document, None)?,
            }
        }
    }

    /// With a retention policy, each actor numbers its writes, so that the ledger can list them as ranges.
    pub(super) fn commit_message(
        &self,
        write: &Write,
        options: &WriteOptions,
        is_creation: bool,
    ) -> Result<Option<String>, WriteError> {
        let space = self.space(write.space)?;
        let serial = space.retention.next_serial(space.own.as_ref(), is_creation);
        Ok(serial
            .map(|serial| options.annotation.numbered_message(serial))
            .or_else(|| options.commit_message()))
    }

    /// Tries the edit on the view as it is loaded.
    fn attempt_edit(
        &mut self,
        step: &mut Step<'_>,
        &EditRequest { write, options, validated, live_size_only }: &EditRequest<'_>,
        commit: Commit<'_>,
    ) -> Result<Attempt, WriteError> {
        let view = self.loaded_view(write.space, &write.document)?;
        let stale = stale_put(&write.edit, &view.heads());
        let next_base = if stale.is_some() { NextBase::Unavailable } else { NextBase::Heads };
        let edited = match (stale, validated) {
            (Some((base, body)), _) => {
                let overlaps = match view.document_mut().map(|current| current.overlaps_since(base, body)) {
                    Some(Ok(overlaps)) => overlaps,
                    Some(Err(error)) => return Ok(Attempt::Edited(Err(error.into()))),
                    None => return Ok(Attempt::Declined),
                };
                let put = StalePut { base, body, options, overlaps, live_size_only };
                if let Some(made) = self.put_on_base(step, write, put, commit)? {
                    return Ok(Attempt::PutOnBase(made));
                }
                self.loaded_view(write.space, &write.document)?.edit(commit, &write.edit)
            }
            (None, Some(fields)) => view.edit_readably(commit, &write.edit, fields),
            (None, None) => view.edit(commit, &write.edit),
        };
        Ok(edited.transpose().map_or(Attempt::Declined, |edited| {
            Attempt::Edited(edited.map(|edited| Made::Regular(commit.actor, edited, next_base)))
        }))
    }

    /// Counts the changes of the newest snapshot that does not go beyond `base`. Returns `None` for an unknown base.
    fn floor_up_to(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        base: ChangeHash,
    ) -> Result<Option<u64>, WriteError> {
        self.load_history_for(step, (write.space, &write.document), &[], &[base])?;
        let history = self.loaded_history(write.space, &write.document)?;
        let Some((author, seq)) = history.actor_of(&base).zip(history.seq_of(&base)) else {
            return Ok(None);
        };
        let source =
            Source { store: &step.transaction, space: self.space(write.space)?.index, name: &write.document };
        Ok(Some(source.floor(|floor| floor.seq(author) <= seq)?.held.changes))
    }

    /// Converts an edit error to a refusal. If Automerge failed, drops the view so that it is rebuilt. Earlier writes
    /// are kept.
    pub(super) fn edit_failed(&mut self, step: &mut Step<'_>, write: &Write, error: EditError) -> Refusal {
        let damaged = self.loaded_view(write.space, &write.document).is_ok_and(|view| view.is_damaged());
        // A view that was built from an older snapshot, for an old base, exceeds the live size and may have failed to
        // reach that base. Drop it too.
        let uses_older_snapshot =
            self.loaded_view(write.space, &write.document).is_ok_and(|view| view.reach().is_some());
        if !damaged && !uses_older_snapshot {
            return Refusal::Edit(error);
        }
        if let Err(refusal) = self.drop_view(step, write.space, &write.document) {
            return refusal;
        }
        if matches!(error, EditError::Crash | EditError::Damaged) {
            Refusal::Internal
        } else {
            Refusal::Edit(error)
        }
    }
}
