//! The second phase of a write: makes its change in the view and validates it, so that it can still be taken back.

use std::num::NonZeroU32;

use rand_chacha::rand_core::Rng as _;

use super::priority;
use super::transaction::{Failure, Prepared, Validation, only_tests};
use crate::base::id::{DocumentName, SpaceId};
use crate::document::Json;
use crate::document::check::Fields;
use crate::history::chunk::Share;
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::input::Write;
use crate::replica::interface::part::Part;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::replica::state::step::Step;

impl Core {
    /// Makes an edit in a loaded document.
    pub(crate) fn apply_edit(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        options: &WriteOptions,
    ) -> Result<(), WriteError> {
        let prepared = self.prepare(step, write, options).map_err(|failure| failure.error)?;
        self.record(step, write, options, prepared)?;
        Ok(())
    }

    /// Prepares all writes under one actor, or none. If several change their documents, each gets a [`Share`].
    pub(super) fn prepare_all(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part],
        options: &WriteOptions,
    ) -> Result<Vec<Prepared>, Failure> {
        let mut all: Vec<Prepared> = Vec::new();
        let writes = parts.iter().map(|part| &part.outline);
        // The part whose share brings the sum to zero.
        let mut last = writes
            .clone()
            .rposition(|write| !only_tests(write) || !self.is_existing(write).unwrap_or(false))
            .unwrap_or(0);
        let stamp_of = priority::stamper(writes.clone(), step.now.wall);
        let mut sum = 0;
        while let Some(part) = parts.get(all.len()) {
            let write = &part.outline;
            let share = if all.len() < last {
                self.rng.next_u32().max(1)
            } else if all.len() == last {
                sum
            } else {
                0
            };
            let has_stamps = self.spaces.get(&write.space).is_some_and(|space| space.has_stamps());
            let stamp = stamp_of(write).filter(|_| has_stamps);
            let annotation = options.annotation.clone().with_share(NonZeroU32::new(share).map(Share));
            let options = &options.annotated(annotation.with_stamp(stamp));
            let outcome = part
                .unpack()
                .map_err(Failure::from)
                .and_then(|whole| self.prepare(step, &whole, options))
                .map_err(Failure::at(all.len()))
                .inspect(|prepared| sum ^= prepared.shares())
                .map(|prepared| all.push(prepared));
            self.make_room(step, write, parts);
            // A build that quarantines local changes retires the actor. Each change is quarantined once, so this ends.
            let actor = |prepared: &Prepared| prepared.own.map(|(actor, _)| actor);
            if outcome.is_err() || all.first().map(actor) != all.last().map(actor) {
                for (write, prepared) in writes.clone().zip(all.drain(..)).rev() {
                    self.discard(step, write, &prepared);
                }
                outcome?;
                sum = 0;
                for (index, write) in writes.clone().enumerate() {
                    self.check_condition(write, options).map_err(Failure::at(index))?;
                }
            } else if all.len() > last && sum != 0 {
                // That part has changed nothing, so the last one with a share is made again in its place.
                last = all.iter().rposition(|prepared| prepared.shares() != 0).unwrap_or(0);
                for (write, prepared) in writes.clone().skip(last).zip(all.drain(last..)).rev() {
                    sum ^= prepared.shares();
                    self.discard(step, write, &prepared);
                }
            }
        }
        Ok(all)
    }

    /// Drops the view of one write of a transaction if the cache is full. Only its preparation needs that.
    pub(super) fn make_room(&mut self, step: &mut Step<'_>, write: &Write, all: &[Part]) {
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
        options: &WriteOptions,
    ) -> Result<Prepared, Failure> {
        if self.loaded_view(write.space, &write.document).is_err() {
            self.load(step, write.space, &write.document)?;
        }
        let mut validation = Validation::of(write, options);
        if let Some(early) = &validation
            && let Some(result) = early.known_result()
        {
            // Most puts pass every rule, and then the document need not be read.
            if early.check(Some(result), None).is_err() {
                let before = self.current_fields(step, write, &early.fields())?;
                early.check(Some(result), before.as_ref())?;
            }
            validation = None;
        }
        let fields = validation.as_ref().map(Validation::fields);
        let before = match &fields {
            Some(fields) => self.current_fields(step, write, fields)?,
            None => None,
        };
        let existed = self.is_existing(write)?;
        let restoring = options.restoring_edit().map(|edit| Write { edit, ..write.clone() });
        let made = self.edit(step, restoring.as_ref().unwrap_or(write), options, fields.as_ref())?.map_err(
            |error| {
                priority::refusal(&options.annotation, &write.edit, &error)
                    .unwrap_or_else(|| self.edit_failed(step, write, error))
            },
        )?;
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
            validation
                .check(result.as_ref(), before.as_ref())
                .inspect_err(|_| self.discard(step, write, &prepared))?;
        }
        Ok(prepared)
    }

    /// Returns true if the loaded document of a write has changes and is not deleted.
    fn is_existing(&mut self, write: &Write) -> Result<bool, Refusal> {
        let history = self.loaded_history(write.space, &write.document)?;
        Ok(!history.view_heads().is_empty() && !history.deleted())
    }

    /// Reads fields of the loaded document of a write; `None` if it does not exist.
    fn current_fields(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        fields: &Fields,
    ) -> Result<Option<Json>, WriteError> {
        if !self.is_existing(write)? {
            return Ok(None);
        }
        if let Some(value) = self.loaded_view(write.space, &write.document)?.value(&[], fields) {
            return Ok(Some(value));
        }
        // The fast path does not track every list and text.
        self.build(step, write.space, &write.document, None)?;
        Ok(self.loaded_view(write.space, &write.document)?.value(&[], fields))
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
    pub(super) fn drop_view(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        self.sign_pending(step, space, document)?;
        self.documents.invalidate_view(&self.document_key(space, document)?);
        Ok(())
    }
}
