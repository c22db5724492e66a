//! Takes a write request through its phases, and replies.

use std::collections::BTreeSet;

use super::transaction::{Failure, only_tests};
use super::{priority, undo};
use crate::document::{Annotation, Edit};
use crate::id::{ChangeHash, SpaceId};
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::loads::queue::Waiting;
use crate::replica::documents::request_ids::RequestId;
use crate::replica::documents::write_outcome::WriteOutcome;
use crate::replica::interface::cause::RefusalCause;
use crate::replica::interface::effect::{Counted, Refusal, Reply, Written};
use crate::replica::interface::event::{Action, WriteDetails};
use crate::replica::interface::input::{RequestTicket, Write};
use crate::replica::interface::part::Part;
use crate::replica::retention;
use crate::replica::state::step::Step;

/// Most times that a transaction waits for background loads. The cache may be too small for all its documents, so the
/// step then loads them.
const TRANSACTION_WAITS_MAX: u32 = 4;

/// The result of one write, and the base for its author's next put.
type Recorded = (Written, Option<Vec<ChangeHash>>);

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
            Ok(WriteOutcome { written, next_base, others, unit, is_replay }) => {
                if let Some(base) = next_base {
                    step.actions.push(Action::NextBase(ticket, base));
                }
                let first_unit = unit.filter(|unit| Some(unit.as_str()) != annotation.unit());
                (
                    Ok(Reply::Written(written)),
                    WriteDetails { others, first_unit, is_replay, ..WriteDetails::default() },
                )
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
        let (first, others) = parts.split_first().ok_or(Refusal::Internal)?;
        let space = first.outline.space;
        self.check_request(space, parts)?;
        let request = RequestId::of(first, others, annotation, self.space(space)?.index)?;
        if let Some(id) = &request
            && let Some(first_reply) = self.request_ids.lookup(step, id)?
        {
            self.note_repeat(step, parts, &first_reply)?;
            return Ok(first_reply);
        }
        if annotation.replay_only {
            return Err(Refusal::from(RefusalCause::NothingToReplay).into());
        }
        let annotation = &*priority::assign(annotation, step.now.wall);
        self.load_all(step, parts, annotation)?;
        let mut results = self.record_all(step, parts, annotation)?;
        self.hold_superseded(step, parts, &results)?;
        let (written, next_base) = results.remove(0);
        let others = results.into_iter().map(|(written, _)| written).collect();
        let unit = annotation.unit().map(str::to_owned);
        let outcome = WriteOutcome { written, next_base, others, unit, is_replay: false };
        if let Some(id) = request {
            self.request_ids.remember(step, id, &outcome);
        }
        Ok(outcome)
    }

    /// Checks that the writes are for different documents of one space, and that this node may make them.
    fn check_request(&mut self, space: SpaceId, parts: &[Part<'_>]) -> Result<(), Failure> {
        let mut names = BTreeSet::new();
        for (index, write) in parts.iter().map(|part| &part.outline).enumerate() {
            if write.space != space || !names.insert(&write.document) {
                return Err(Refusal::NotAllowed {
                    action: "write a document twice, or two spaces, in one transaction",
                }
                .into());
            }
            if !(only_tests(write) && self.space(space)?.charter.is_member(self.identity.key())) {
                self.check_write_permission(space, &write.document).map_err(Failure::at(index))?;
            }
        }
        if self.waits.refuses_writes(space) {
            return Err(Refusal::from(RefusalCause::Leaving).into());
        }
        Ok(())
    }

    /// Tells retention that a request was repeated, since its writes may have become overdue.
    fn note_repeat(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        first_reply: &WriteOutcome,
    ) -> Result<(), Failure> {
        let own = self.identity.key();
        for (write, written) in parts.iter().map(|part| &part.outline).zip(first_reply.results()) {
            let space = self.spaces.require_mut(write.space)?;
            space.retention.on_repeated_request(
                space.index,
                &space.charter,
                step,
                own,
                &write.document,
                written,
            )?;
        }
        Ok(())
    }

    /// Loads every document and checks the conditions. Every slow load starts now, and the request waits for the last.
    fn load_all(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        annotation: &Annotation,
    ) -> Result<(), Failure> {
        let mut loaded = Ok(());
        for (index, write) in parts.iter().map(|part| &part.outline).enumerate() {
            match self.load_for(step, write, annotation).map_err(Failure::at(index)) {
                Err(failure) if failure.error == WriteError::Loading => loaded = Err(failure),
                other => other?,
            }
            self.make_room(step, write, parts);
        }
        loaded
    }

    /// Prepares every change, and then records them.
    fn record_all(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        annotation: &Annotation,
    ) -> Result<Vec<Recorded>, Failure> {
        if let [Part { outline: write, .. }] = parts
            && let Some(edits) =
                annotation.inverse.as_ref().and_then(|inverse| inverse.edits_for(&write.edit))
        {
            let written = undo::write(&mut self.document_writer(write.space)?, step, &write.document, edits)?;
            return Ok(vec![(written, None)]);
        }
        let mut results = Vec::new();
        for (part, prepared) in parts.iter().zip(self.prepare_all(step, parts, annotation)?) {
            let recorded = self.record(step, &part.outline, annotation, prepared);
            if let Err(refusal) = &recorded
                && parts.len() > 1
            {
                step.abort = Some(refusal.clone());
            }
            results.push(recorded?);
        }
        Ok(results)
    }

    /// Keeps this node's overdue edits from being written again automatically over these newer writes.
    fn hold_superseded(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part<'_>],
        results: &[Recorded],
    ) -> Result<(), Failure> {
        let own = self.identity.key();
        for (part, (written, _)) in parts.iter().zip(results) {
            // Its preparation has shown that it unpacks.
            let write = part.unpack()?;
            let (retention, context) = retention::Context::split(self.spaces.require_mut(write.space)?);
            retention
                .hold_superseded(context, step, own, &write.document, &write.edit, &written.heads)
                .inspect_err(|error| step.abort = Some(error.clone().into()))?;
        }
        Ok(())
    }
}
