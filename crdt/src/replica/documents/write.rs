//! The local write path: turns a request's writes into changes, which are signed at the end of the step.
//!
//! A step is one commit and has no rollback, so a request has three phases. It *loads* every document and checks the
//! conditions, *prepares* each change in its view, and only then *records* the changes in their histories.

use std::collections::BTreeSet;

use super::loads::WriteError;
use super::loads::queue::Waiting;
use super::priority;
use super::request_ids::RequestId;
use super::stale_base::{Made, NextBase, SpareActors, StalePut, stale_put};
use super::transaction::{Failure, Prepared, Validation, WriteOutcome, only_tests};
use super::undo;
use crate::document::check::Fields;
use crate::document::{
    Annotation, Commit, Deletion, Edit, EditError, LocalChange, fits, has_capacity, percent_used,
};
use crate::feature::Feature;
use crate::history::Source;
use crate::id::{Actor, ChangeHash, DocumentName, SpaceId};
use crate::incarnation::VerifiedIncarnation;
use crate::planted::is_planted;
use crate::replica::core::Core;
use crate::replica::interface::cause::RefusalCause;
use crate::replica::interface::effect::{Counted, Refusal, Reply, Written};
use crate::replica::interface::event::{Action, WriteDetails};
use crate::replica::interface::input::{Condition, EntityTag, RequestTicket, Write};
use crate::replica::interface::part::Part;
use crate::replica::retention;
use crate::replica::state::space::OwnIncarnation;
use crate::replica::state::step::{Step, Touch, UnsignedChanges};
use crate::store::Table;
use crate::time::WallTime;
use crate::view::Size;

/// Most times that a transaction waits for background loads. The cache may be too small for all its documents, so the
/// step then loads them.
const TRANSACTION_WAITS_MAX: u32 = 4;

impl Core {
    /// Handles one write. It becomes one change, is refused as a whole, or waits for its document to load.
    pub(crate) fn write(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        write: &Write,
        annotation: &Annotation,
    ) {
        self.transact(step, ticket, &[write.into()], annotation, 0);
    }

    /// Handles a request that has waited for a load `waits` times.
    pub(crate) fn transact(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        parts: &[Part<'_>],
        annotation: &Annotation,
        waits: u32,
    ) {
        self.loads.is_bypassed = parts.len() > 1 && waits >= TRANSACTION_WAITS_MAX;
        let outcome = self.try_writes(step, parts, annotation);
        self.loads.is_bypassed = false;
        let (reply, details) = match outcome {
            Ok(WriteOutcome { written, next_base, others, unit }) => {
                if let Some(base) = next_base {
                    step.actions.push(Action::NextBase(ticket, base));
                }
                let first_unit = unit.filter(|unit| Some(unit.as_str()) != annotation.unit());
                (Ok(Reply::Written(written)), WriteDetails { others, first_unit, ..WriteDetails::default() })
            }
            Err(Failure { error, index, violation }) => {
                if error == WriteError::Loading
                    && let Some(write) = parts.get(index.unwrap_or_default()).map(|part| &part.outline)
                    && let Ok(key) = self.document_key(write.space, &write.document)
                    && self.loads.queue_write(
                        &key,
                        Waiting {
                            ticket,
                            writes: parts.iter().map(Part::to_static).collect(),
                            annotation: annotation.clone(),
                            waits,
                        },
                    )
                {
                    return;
                }
                (
                    Err(error.into_refusal()),
                    WriteDetails { refused: index, violation, ..WriteDetails::default() },
                )
            }
        };
        if details != WriteDetails::default() {
            step.actions.push(Action::WriteDetails(ticket, details));
        }
        step.reply(ticket, reply);
    }

    /// Writes the sum of several increments as one change, and replies to each.
    pub(crate) fn increments(
        &mut self,
        step: &mut Step<'_>,
        requests: &[(RequestTicket, i64)],
        mut write: Write,
        annotation: &Annotation,
    ) {
        if let [(first, _), rest @ ..] = requests
            && !rest.is_empty()
            && let Ok(WriteOutcome { written, .. }) = self.try_write(step, &write, annotation)
        {
            let mut later = written.clone();
            later.created = false;
            step.count(Counted::Written, if written.changed { rest.len() as u64 } else { 0 });
            step.reply(*first, Ok(Reply::Written(written)));
            for (ticket, _) in rest {
                step.reply(*ticket, Ok(Reply::Written(later.clone())));
            }
            return;
        }
        // Apply them separately, since some may succeed although the sum failed.
        for (ticket, one) in requests {
            if let Edit::Increment { by, .. } = &mut write.edit {
                *by = *one;
            }
            self.write(step, *ticket, &write, annotation);
        }
    }

    pub(crate) fn try_write(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
    ) -> Result<WriteOutcome, WriteError> {
        self.try_writes(step, &[write.into()], annotation).map_err(|failure| failure.error)
    }

    fn try_writes(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        annotation: &Annotation,
    ) -> Result<WriteOutcome, Failure> {
        let (first_part, others) = parts.split_first().ok_or(Refusal::Internal)?;
        let first = &first_part.outline;
        let writes = parts.iter().map(|part| &part.outline);
        let mut names = BTreeSet::new();
        for (index, write) in writes.clone().enumerate() {
            if write.space != first.space || !names.insert(&write.document) {
                return Err(Refusal::NotAllowed {
                    action: "write a document twice, or two spaces, in one transaction",
                }
                .into());
            }
            if !(only_tests(write) && self.space(write.space)?.charter.is_member(self.identity.key())) {
                self.check_write_permission(write.space, &write.document).map_err(Failure::at(index))?;
            }
        }
        if self.waits.refuses_writes(first.space) {
            return Err(Refusal::from(RefusalCause::Leaving).into());
        }
        let own = self.identity.key();
        let request = RequestId::of(first_part, others, annotation, self.space(first.space)?.index)?;
        if let Some(id) = &request
            && let Some(first_reply) = self.request_ids.lookup(step, id)?
        {
            let space = self.spaces.require_mut(first.space)?;
            for (write, written) in writes.clone().zip(first_reply.results()) {
                space.retention.on_repeated_request(
                    space.index,
                    &space.charter,
                    step,
                    own,
                    &write.document,
                    written,
                )?;
            }
            return Ok(first_reply);
        }
        let annotation = &*priority::assign(annotation, &self.space(first.space)?.presence, step.now.wall)?;
        // Every slow load starts now, and the request waits for the last.
        let mut loaded = Ok(());
        for (index, write) in writes.clone().enumerate() {
            match self.load_for(step, write, annotation).map_err(Failure::at(index)) {
                Err(failure) if failure.error == WriteError::Loading => loaded = Err(failure),
                other => other?,
            }
            self.make_room(step, write, parts);
        }
        loaded?;
        let mut results = Vec::new();
        match annotation.inverse.as_ref().and_then(|inverse| inverse.edits_for(&first.edit)) {
            // Beside an older member, only a put makes the same undo on two nodes count once.
            Some(edits) if others.is_empty() && self.space(first.space)?.presence.counts_repeats_once() => {
                results.push((
                    undo::write(&mut self.document_writer(first.space)?, step, &first.document, edits)?,
                    None,
                ));
            }
            _ => {
                for (write, prepared) in writes.clone().zip(self.prepare_all(step, parts, annotation)?) {
                    let recorded = self.record(step, write, annotation, prepared);
                    if let Err(refusal) = &recorded
                        && !others.is_empty()
                    {
                        step.abort = Some(refusal.clone());
                    }
                    results.push(recorded?);
                }
            }
        }
        for (part, (written, _)) in parts.iter().zip(&results) {
            // Its preparation has shown that it unpacks.
            let write = part.unpack()?;
            // This node's overdue edits must not be written again automatically over this newer write.
            let (retention, context) = retention::Context::split(self.spaces.require_mut(write.space)?);
            retention
                .hold_superseded(context, step, own, &write.document, &write.edit, &written.heads)
                .inspect_err(|error| step.abort = Some(error.clone().into()))?;
        }
        let (written, next_base) = results.remove(0);
        let others = results.into_iter().map(|(written, _)| written).collect();
        let outcome = WriteOutcome { written, next_base, others, unit: annotation.unit().map(str::to_owned) };
        if let Some(id) = request {
            self.request_ids.remember(step, id, &outcome);
        }
        Ok(outcome)
    }

    /// Loads the document of a write, and checks the quota and the conditions.
    fn load_for(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        // A deletion adds one small change, and lets a prune free the rest.
        if let Some(full) = self.quota_refusal(write.space).filter(|_| !matches!(write.edit, Edit::Remove)) {
            return Err(full.into());
        }
        retention::prepare_write(&mut self.document_writer(write.space)?, step, &write.document)?;
        if self.loads.is_loading(&self.document_key(write.space, &write.document)?)
            || !self.has_history(step, write.space, &write.document)?
        {
            return Err(WriteError::Loading);
        }
        self.check_size_limit(step, write)?;
        self.load(step, write.space, &write.document)?;
        Ok(self.check_condition(write, annotation)?)
    }

    pub(crate) fn check_write_permission(
        &self,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        let charter = &self.space(space)?.charter;
        let own = self.identity.key();
        if charter.may_write(own, document) {
            return Ok(());
        }
        Err(if charter.is_removed(own) {
            RefusalCause::Revoked.into()
        } else {
            Refusal::NotAllowed { action: "write this document" }
        })
    }

    /// Rejects an edit of a full document before building it, because full documents are the slowest to build.
    fn check_size_limit(&mut self, step: &Step<'_>, write: &Write) -> Result<(), Refusal> {
        self.load_history(step, write.space, &write.document)?;
        let history = self.loaded_history(write.space, &write.document)?;
        if !matches!(write.edit, Edit::Remove)
            && !has_capacity(history.shown())
            && !self.limits_live_size(write.space, &write.document)?
        {
            return Err(Refusal::Edit(EditError::Exhausted));
        }
        Ok(())
    }

    /// Returns true if the size limits apply only to the *live size*: the snapshot and the changes after it. The whole
    /// history may then exceed the limits of release 0.1.0.
    ///
    /// This requires a history that uses snapshots and has reached half of a limit, and no member that runs 0.1.0.
    pub(crate) fn limits_live_size(
        &mut self,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<bool, Refusal> {
        let held = *self.loaded_history(space, document)?.shown();
        // Once the history exceeds the limits, a member of unknown version must not block writes.
        Ok(Size { changes: held.changes, bytes: held.bytes }.is_long()
            && percent_used(&held) >= 50
            && (!fits(&held) || self.space(space)?.presence.lacking(Feature::RELEASE_0_2).next().is_none()))
    }

    fn check_condition(&mut self, write: &Write, annotation: &Annotation) -> Result<(), Refusal> {
        let history = self.loaded_history(write.space, &write.document)?;
        let heads = history.view_heads();
        let exists = !heads.is_empty() && !history.deleted();
        let Condition { heads: wanted, tags, absent, present } = &write.condition;
        let heads_differ = wanted.as_ref().is_some_and(|wanted| {
            let mut wanted = wanted.clone();
            wanted.sort_unstable();
            wanted != heads
        });
        let tag_differs = tags.as_ref().is_some_and(|tags| !exists || !tags.contains(&EntityTag::of(&heads)));
        if heads_differ || tag_differs || (*absent && exists) || (*present && !exists) {
            return Err(Refusal::Precondition { heads });
        }
        let needs_document = matches!(write.edit, Edit::Remove | Edit::Resolve { .. });
        // An undo is recorded even if the document stays deleted.
        if needs_document && !exists && annotation.inverse.is_none() {
            return Err(Refusal::UnknownDocument(write.document.clone()));
        }
        Ok(())
    }

    /// Makes an edit in a loaded document.
    pub(crate) fn apply_edit(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        let prepared = self.prepare(step, write, annotation).map_err(|failure| failure.error)?;
        self.record(step, write, annotation, prepared)?;
        Ok(())
    }

    /// Prepares all writes under one actor, or none.
    fn prepare_all(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        annotation: &Annotation,
    ) -> Result<Vec<Prepared>, Failure> {
        let mut all: Vec<Prepared> = Vec::new();
        let writes = parts.iter().map(|part| &part.outline);
        while let Some(part) = parts.get(all.len()) {
            let write = &part.outline;
            let outcome = part
                .unpack()
                .map_err(Failure::from)
                .and_then(|whole| self.prepare(step, &whole, annotation))
                .map_err(Failure::at(all.len()))
                .map(|prepared| all.push(prepared));
            self.make_room(step, write, parts);
            // A build that quarantines local changes retires the actor. Each change is quarantined once, so this ends.
            let actor = |prepared: &Prepared| prepared.own.map(|(actor, _)| actor);
            if outcome.is_err() || all.first().map(actor) != all.last().map(actor) {
                for (write, prepared) in writes.clone().zip(all.drain(..)).rev() {
                    self.discard(step, write, &prepared);
                }
                outcome?;
                for (index, write) in writes.clone().enumerate() {
                    self.check_condition(write, annotation).map_err(Failure::at(index))?;
                }
            }
        }
        Ok(all)
    }

    /// Drops the view of one write of a transaction if the cache is full. Only its preparation needs that.
    fn make_room(&mut self, step: &mut Step<'_>, write: &Write, all: &[Part<'_>]) {
        if all.len() > 1
            && self.documents.is_far_above_budget()
            && let Err(refusal) = self.drop_view(step, write.space, &write.document)
        {
            step.abort = Some(refusal);
        }
    }

    /// Makes a write in its view, and validates the result.
    fn prepare(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
    ) -> Result<Prepared, Failure> {
        if self.loaded_view(write.space, &write.document).is_err() {
            self.load(step, write.space, &write.document)?;
        }
        let mut validation = Validation::of(write, annotation);
        if let Some(early) = &validation
            && early.known_result().is_some()
        {
            early.check(early.known_result())?;
            validation = None;
        }
        let history = self.loaded_history(write.space, &write.document)?;
        let existed = !history.view_heads().is_empty() && !history.deleted();
        let fields = validation.as_ref().map(Validation::fields);
        let restoring = annotation.restoring_edit().map(|edit| Write { edit, ..write.clone() });
        let made = self
            .edit(step, restoring.as_ref().unwrap_or(write), annotation, fields.as_ref())?
            .map_err(|error| {
                priority::refusal(annotation, &write.edit, &error)
                    .unwrap_or_else(|| self.edit_failed(step, write, error))
            })?;
        self.documents.measure_view(&self.document_key(write.space, &write.document)?);
        let own = self.spaces.require_mut(write.space)?.own.as_mut();
        let prepared =
            Prepared { made, existed, own: own.as_ref().map(|own| (own.incarnation.actor(), own.writes)) };
        if let Some(own) = own
            && prepared.is_change()
        {
            own.writes += 1;
        }
        if only_tests(write) {
            if !prepared.is_change() {
                return Ok(prepared);
            }
            self.check_write_permission(write.space, &write.document)
                .inspect_err(|_| self.discard(step, write, &prepared))?;
        }
        if let Some((validation, fields)) = validation.zip(fields) {
            let result =
                self.loaded_view(write.space, &write.document)?.value(prepared.concurrent(), &fields);
            validation.check(result.as_ref()).inspect_err(|_| self.discard(step, write, &prepared))?;
        }
        Ok(prepared)
    }

    /// Takes back the last prepared write: frees its serial number, and drops the view that contains it.
    fn discard(&mut self, step: &mut Step<'_>, write: &Write, prepared: &Prepared) {
        if let Some((actor, writes)) = prepared.own
            && let Some(own) = self.spaces.get_mut(&write.space).and_then(|space| space.own.as_mut())
            && own.incarnation.actor() == actor
            && own.writes == writes + 1
            && prepared.is_change()
        {
            own.writes = writes;
        }
        if prepared.is_change()
            && let Err(refusal) = self.drop_view(step, write.space, &write.document)
        {
            step.abort = Some(refusal);
        }
    }

    /// Makes the next write rebuild a view. It reads the store, so this step's earlier writes are stored first.
    fn drop_view(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        self.sign_pending(step, space, document)?;
        self.documents.invalidate_view(&self.document_key(space, document)?);
        Ok(())
    }

    /// Adds a prepared write to the history. Returns its result and the next base.
    fn record(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
        prepared: Prepared,
    ) -> Result<(Written, Option<Vec<ChangeHash>>), Refusal> {
        let changed = prepared.is_change();
        let Prepared { made, existed, .. } = prepared;

        let (Made::Regular(_, edited, _) | Made::Concurrent(_, edited, _)) = &made;
        let created = edited.created;
        let next_base = match made {
            Made::Regular(actor, edited, next_base) => {
                for change in edited.changes {
                    self.record_local_change(step, (write.space, &write.document), actor, change)?;
                }
                next_base
            }
            Made::Concurrent(spare, edited, merge) => {
                self.record_concurrent(step, write, (&spare, &edited.changes), merge)?
            }
        };
        step.count(Counted::Written, u64::from(changed));
        let heads = self.loaded_history(write.space, &write.document)?.view_heads();
        let created = created || (changed && !existed && !matches!(write.edit, Edit::Remove));
        let commit = if changed { step.commit } else { step.commit - 1 };
        let next_base = match next_base {
            NextBase::Heads if annotation.wants_base => Some(heads.clone()),
            NextBase::Version(version) if annotation.wants_base => Some(version),
            _ => None,
        };
        Ok((Written { heads, position: self.position(commit), changed, created }, next_base))
    }

    /// Makes the changes for an edit.
    ///
    /// Rebuilds the view and retries in three cases: the edit's base is older than the snapshot, a newer snapshot may
    /// free capacity, or the fast path cannot handle the edit.
    fn edit(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        annotation: &Annotation,
        validated: Option<&Fields>,
    ) -> Result<Result<Made, EditError>, WriteError> {
        let deletion = if matches!(write.edit, Edit::Remove) {
            self.space(write.space)?.deletion()
        } else {
            Deletion::Clear
        };
        let live_size_only = self.limits_live_size(write.space, &write.document)?;
        let changes = self.loaded_history(write.space, &write.document)?.shown().changes;
        let mut may_renew_snapshot = live_size_only;
        loop {
            // A build can quarantine local changes, which retires the actor, so fetch it on each attempt.
            let actor = self.own_actor(step, write.space)?;
            // With a retention policy, each actor numbers its writes, so that the ledger can list them as ranges.
            let space = self.space(write.space)?;
            let serial = space.retention.next_serial(space.own.as_ref(), changes == 0);
            let message = serial
                .map(|serial| annotation.numbered_message(serial))
                .or_else(|| annotation.commit_message());
            let commit = Commit {
                actor,
                time_seconds: step.now.wall.0.div_euclid(1_000),
                message: message.as_deref(),
            };
            // The fast path edits no text, and so need not look at every member.
            if self.loaded_view(write.space, &write.document)?.document_mut().is_some() {
                let rules = self.space(write.space)?.merge_rules();
                if let Some(document) = self.loaded_view(write.space, &write.document)?.document_mut() {
                    document.write_for(rules);
                }
            }
            let view = self.loaded_view(write.space, &write.document)?;
            view.limit_live_size(live_size_only);
            let snapshot_changes = view.extent().changes;
            // The reach is `None` for a view from the newest snapshot. Otherwise the view was asked to start from a
            // snapshot of fewer changes than the reach, and if it could not, another attempt is useless.
            let reach = view.reach();
            let may_use_older_snapshot =
                snapshot_changes > 1 && reach.is_none_or(|reach| snapshot_changes < reach);
            let stale = stale_put(&write.edit, &view.heads());
            let next_base = if stale.is_some() { NextBase::Unavailable } else { NextBase::Heads };
            let edited = match stale {
                Some((base, body)) => {
                    match view.document_mut().map(|current| current.overlaps_since(base, body)) {
                        Some(Ok(overlaps)) => {
                            let put = StalePut { base, body, annotation, overlaps, live_size_only };
                            if let Some(made) = self.put_on_base(step, write, put, commit)? {
                                return Ok(made);
                            }
                            self.loaded_view(write.space, &write.document)?
                                .edit_with(commit, &write.edit, deletion)
                                .transpose()
                        }
                        Some(Err(error)) => Some(Err(error.into())),
                        None => None,
                    }
                }
                None => match validated {
                    Some(fields) => view.edit_readably(commit, &write.edit, fields).transpose(),
                    None => view.edit_with(commit, &write.edit, deletion).transpose(),
                },
            };
            match edited {
                Some(Err(EditError::UnknownBase(base))) if may_use_older_snapshot => {
                    self.load_history_for(step, (write.space, &write.document), &[], &[base])?;
                    let history = self.loaded_history(write.space, &write.document)?;
                    let Some((author, seq)) = history.actor_of(&base).zip(history.seq_of(&base)) else {
                        return Ok(Err(EditError::UnknownBase(base)));
                    };
                    let source = Source {
                        store: &step.transaction,
                        space: self.space(write.space)?.index,
                        name: &write.document,
                    };
                    // A *floor* is the prefix of the history that a snapshot covers. The new view must start from a
                    // snapshot that is older than the present one and does not go beyond the base.
                    let floor_changes = source.floor(|floor| floor.seq(author) <= seq)?.held.changes;
                    self.build(
                        step,
                        write.space,
                        &write.document,
                        Some(snapshot_changes.min(floor_changes + 1)),
                    )?;
                }
                // Changes since the snapshot count towards the limit until a rebuild folds them into a new one.
                Some(Err(EditError::Exhausted))
                    if may_renew_snapshot && snapshot_changes < changes && reach.is_none() =>
                {
                    may_renew_snapshot = false;
                    self.build(step, write.space, &write.document, None)?;
                }
                Some(edited) => return Ok(edited.map(|edited| Made::Regular(actor, edited, next_base))),
                // The fast path declined: build and retry.
                None => self.build(step, write.space, &write.document, None)?,
            }
        }
    }

    /// Converts an edit error to a refusal. If Automerge failed, drops the view so that it is rebuilt. Earlier writes
    /// are kept.
    fn edit_failed(&mut self, step: &mut Step<'_>, write: &Write, error: EditError) -> Refusal {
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

    pub(crate) fn record_local_change(
        &mut self,
        step: &mut Step<'_>,
        (space, document): (SpaceId, &DocumentName),
        actor: Actor,
        change: LocalChange,
    ) -> Result<(), Refusal> {
        let chunk = &change.chunk;
        let history = self.loaded_history(space, document)?;
        // The document checks every change that it creates, so a failure here is a bug in Starling. History is
        // unchanged.
        if history.check(chunk).is_err() {
            self.drop_view(step, space, document)?;
            return Err(Refusal::Internal);
        }
        history.insert(chunk);
        if let Ok(view) = self.loaded_view(space, document) {
            view.wrote(actor, chunk.seq);
        }
        let touch = Touch { author: self.identity.key(), time: WallTime(chunk.time.saturating_mul(1_000)) };
        step.touch(space, document, touch);
        let key = (space, document.clone());
        if step.unsigned.get(&key).is_some_and(|batch| !batch.fits(actor, change.bytes.len())) {
            self.sign_pending(step, space, document)?;
        }
        step.unsigned.entry(key).or_insert_with(|| UnsignedChanges::new(actor)).push(change);
        Ok(())
    }

    /// Returns this process's actor in the space. Creates an incarnation at the first write and after this node's
    /// rights change.
    pub(crate) fn own_actor(&mut self, step: &mut Step<'_>, space: SpaceId) -> Result<Actor, Refusal> {
        let own_key = self.identity.key();
        let rights = self.space(space)?.charter.rights_of(own_key);
        let space = self.spaces.get_mut(&space).ok_or(Refusal::UnknownSpace(space))?;
        if let Some(own) = space.own.as_ref().filter(|own| own.rights == rights) {
            return Ok(own.incarnation.actor());
        }
        let tips = space.charter.tips_for(own_key);
        let nonce = (self.nonces)();
        let nonce = if is_planted("reuse-incarnation") { [0; 16] } else { nonce };
        let incarnation = VerifiedIncarnation::sign(&self.identity, space.id, nonce, tips);
        let actor = incarnation.actor();
        step.transaction.put(Table::Incarnations, space.index.incarnation(actor), incarnation.certificate());
        space.own = Some(OwnIncarnation {
            incarnation,
            created_at: step.now.monotonic,
            rights,
            spares: SpareActors::default(),
            writes: 0,
        });
        Ok(actor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::ChangeChunk;
    use crate::document::Json;
    use crate::history::DocumentHistory;
    use crate::id::{ChangeHash, DocumentName, StoreId};
    use crate::limits::{CHANGE_OPS_MAX, DOCUMENT_OPS_MAX};
    use crate::store::MemoryStore;

    /// Creates a history of concurrent changes with the maximum number of operations.
    fn full(bytes: u32) -> DocumentHistory {
        let mut history = DocumentHistory::default();
        for number in 1..=(DOCUMENT_OPS_MAX / CHANGE_OPS_MAX) as u8 {
            history.insert(&ChangeChunk {
                hash: ChangeHash([number; 32]),
                dependencies: Vec::new(),
                actor: Actor([number; 16]),
                seq: 1,
                start_op: 1,
                ops: CHANGE_OPS_MAX,
                time: 0,
                message: None,
                other_actors: Vec::new(),
                name_bytes: 0,
                bytes,
            });
        }
        history
    }

    #[test]
    fn a_full_document_refuses_all_but_its_deletion_without_being_built() {
        let store = MemoryStore::new(StoreId([1; 16]));
        let (mut core, mut step, space) = Core::alone(&store);
        let document = DocumentName::new("d").expect("a sound name");
        let key = core.document_key(space, &document).expect("it is held");
        core.documents.insert_history(key.clone(), full(100), Vec::new());

        let write = |edit| Write {
            space,
            document: document.clone(),
            edit,
            condition: Condition::default(),
            request_id: None,
        };
        let put = write(Edit::Put { value: Json::parse("{}").expect("JSON"), base: None });
        assert_eq!(core.try_write(&mut step, &put, &Annotation::default()), Err(EditError::Exhausted.into()));
        assert!(core.documents.view(&key).is_none());
        assert_eq!(core.check_size_limit(&step, &write(Edit::Remove)), Ok(()));
        core.documents.insert_history(key, full(100_000), Vec::new());
        assert_eq!(
            core.check_size_limit(&step, &put),
            Ok(()),
            "a long history has snapshots, and no member is old"
        );
    }
}
