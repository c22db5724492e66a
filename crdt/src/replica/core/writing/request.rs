//! Takes a write request through its phases, and replies.

use std::collections::BTreeSet;

use super::transaction::{Failure, only_tests};
use super::{priority, undo};
use crate::base::id::{ChangeHash, SpaceId};
use crate::document::Edit;
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::loads::queue::Waiting;
use crate::replica::documents::request_ids::RequestId;
use crate::replica::interface::input::{RequestTicket, Write};
use crate::replica::interface::output::{Metric, Reply, WriteOutcome, Written};
use crate::replica::interface::part::Part;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::{WriteOptions, WriteRequest};
use crate::replica::retention;
use crate::replica::state::step::Step;

/// Most times that a transaction waits for background loads. The cache may be too small for all its documents, so the
/// step then loads them.
const TRANSACTION_WAITS_MAX: u32 = 4;

/// The result of one write, and the base for its author's next put.
type Recorded = (Written, Option<Vec<ChangeHash>>);

impl Core {
    /// Handles a request that has waited for a load `waits` times. Each write becomes one change, or the request is
    /// refused as a whole, or it waits for a document to load.
    pub(crate) fn write(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        request: WriteRequest,
        waits: u32,
    ) {
        self.loads.is_bypassed = request.writes.len() > 1 && waits >= TRANSACTION_WAITS_MAX;
        let outcome = self.try_writes(step, &request.writes, &request.options);
        self.loads.is_bypassed = false;
        let Failure { error, index } = match outcome {
            Ok(outcome) => return self.reply_written(step, ticket, &request, outcome),
            Err(failure) => failure,
        };
        let at_fault = index.filter(|_| request.is_transaction);
        if error == WriteError::Loading
            && let Some(write) = request.writes.get(index.unwrap_or_default()).map(|part| &part.outline)
            && let Ok(key) = self.document_key(write.space, &write.document)
            && self.loads.queue_write(&key, Waiting { ticket, request, waits })
        {
            return;
        }
        let refusal = match at_fault {
            Some(index) => Refusal::AtWrite { index, refusal: Box::new(error.into_refusal()) },
            None => error.into_refusal(),
        };
        step.reply(ticket, Err(refusal));
    }

    /// Replies to a request that has succeeded, and starts its wait.
    fn reply_written(
        &mut self,
        step: &mut Step<'_>,
        ticket: RequestTicket,
        request: &WriteRequest,
        outcome: WriteOutcome,
    ) {
        let documents = request.writes.iter().map(|part| part.outline.document.clone());
        let wait = request.confirm.map(|confirm| confirm.of(documents, &outcome));
        step.reply(ticket, Ok(Reply::Written(outcome)));
        if let Some((wait, first)) = wait.zip(request.writes.first())
            && let Err(refusal) = self.start_wait(step, ticket, first.outline.space, wait)
        {
            step.reply(ticket, Err(refusal));
        }
    }

    /// Writes the sum of several increments as one change, and replies to each. `sum` holds the first, with its amount
    /// replaced.
    pub(crate) fn increments(
        &mut self,
        step: &mut Step<'_>,
        requests: &[(RequestTicket, i64)],
        sum: &WriteRequest,
    ) {
        if let [_, rest @ ..] = requests
            && !rest.is_empty()
            && let Ok(mut outcome) = self.try_writes(step, &sum.writes, &sum.options)
        {
            step.count(Metric::Written, if outcome.written.changed { rest.len() as u64 } else { 0 });
            let total = outcome.counter;
            // Each reply has the value that it would have had without coalescing. `coalesce` has checked the sum.
            let mut remaining: i64 = requests.iter().map(|(_, amount)| amount).sum();
            for (ticket, amount) in requests {
                remaining -= amount;
                outcome.counter = total.and_then(|total| total.checked_sub(remaining));
                self.reply_written(step, *ticket, sum, outcome.clone());
                outcome.written.created = false;
            }
            return;
        }
        // Apply them separately, since some may succeed although the sum failed.
        for (ticket, amount) in requests {
            let mut request = sum.clone();
            if let Some(Edit::Increment { by, .. }) =
                request.writes.first_mut().map(|part| &mut part.outline.edit)
            {
                *by = *amount;
            }
            self.write(step, *ticket, request, 0);
        }
    }

    pub(crate) fn try_write(
        &mut self,
        step: &mut Step<'_>,
        write: Write,
        options: &WriteOptions,
    ) -> Result<WriteOutcome, WriteError> {
        self.try_writes(step, &[write.into()], options).map_err(|failure| failure.error)
    }

    fn try_writes(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part],
        options: &WriteOptions,
    ) -> Result<WriteOutcome, Failure> {
        let (first, others) = parts.split_first().ok_or(Refusal::Internal)?;
        let space = first.outline.space;
        self.check_request(space, parts)?;
        let request = RequestId::of(first, others, &options.annotation, self.space(space)?.index)?;
        if let Some(id) = &request
            && let Some(first_reply) = self.request_ids.lookup(step, id)?
        {
            self.note_repeat(step, parts, &first_reply)?;
            return Ok(first_reply);
        }
        if options.replay_only {
            return Err(Refusal::NothingToReplay.into());
        }
        let options = &*priority::assign(options, step.now.wall);
        self.load_all(step, parts, options)?;
        let mut results = self.record_all(step, parts, options)?;
        self.hold_superseded(step, parts, &results)?;
        let (written, next_base) = results.remove(0);
        let others = results.into_iter().map(|(written, _)| written).collect();
        let unit = options.annotation.unit().map(str::to_owned);
        let counter = self.incremented_counter(parts, &written);
        let outcome = WriteOutcome { written, next_base, counter, others, unit, is_replay: false };
        if let Some(id) = request {
            self.request_ids.remember(step, id, &outcome);
        }
        Ok(outcome)
    }

    /// The counter's new value, if the request is a single increment.
    fn incremented_counter(&mut self, parts: &[Part], written: &Written) -> Option<i64> {
        let [Part { outline: write, .. }] = parts else { return None };
        let Edit::Increment { pointer, by } = &write.edit else { return None };
        let view = self.loaded_view(write.space, &write.document).ok()?;
        // A pointer that ends in `/-` appends a counter, and does not lead to it.
        view.counter(pointer).or(written.created.then_some(*by))
    }

    /// Checks that the writes are for different documents of one space, and that this node may make them.
    fn check_request(&mut self, space: SpaceId, parts: &[Part]) -> Result<(), Failure> {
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
            return Err(Refusal::Leaving.into());
        }
        Ok(())
    }

    /// Tells retention that a request was repeated, since its writes may have become overdue.
    fn note_repeat(
        &mut self,
        step: &mut Step<'_>,
        parts: &[Part],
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
        parts: &[Part],
        options: &WriteOptions,
    ) -> Result<(), Failure> {
        let mut loaded = Ok(());
        for (index, write) in parts.iter().map(|part| &part.outline).enumerate() {
            match self.load_for(step, write, options).map_err(Failure::at(index)) {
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
        parts: &[Part],
        options: &WriteOptions,
    ) -> Result<Vec<Recorded>, Failure> {
        if let [Part { outline: write, .. }] = parts
            && let Some(edits) = options.inverse.as_ref().and_then(|inverse| inverse.edits_for(&write.edit))
        {
            let written = undo::write(&mut self.document_writer(write.space)?, step, &write.document, edits)?;
            return Ok(vec![(written, None)]);
        }
        let mut results = Vec::new();
        for (part, prepared) in parts.iter().zip(self.prepare_all(step, parts, options)?) {
            let recorded = self.record(step, &part.outline, options, prepared);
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
        parts: &[Part],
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
