//! Coalesces a step's increments of the same counter into one change.
//!
//! Every access to a counter visits all its past increments, and counters often have many concurrent clients.
//! Coalescing preserves the sum, the author and the timestamp, and each client still gets its own reply.

use std::collections::BTreeMap;

use crate::base::id::{DocumentName, SpaceId};
use crate::document::Edit;
use crate::replica::interface::input::{Condition, Input, RequestTicket, Write};
use crate::replica::interface::request::{LocalRequest, WriteRequest};

/// A unit of work in a step.
#[expect(
    clippy::large_enum_variant,
    reason = "most are inputs, each moved once: a box for each would cost more"
)]
pub(crate) enum Work {
    /// A single input.
    One(Input),
    /// Increments of one counter, all with the same sign and options.
    Increments {
        /// The ticket and amount of each request.
        requests: Vec<(RequestTicket, i64)>,
        /// The first request, with its amount replaced by the sum.
        sum: Box<WriteRequest>,
    },
}

/// Converts a step's inputs to work, in order, merging each increment into an earlier one of the same counter.
///
/// An increment never moves past an input that could observe the difference: another write to its document, or any
/// other local request, such as a transaction.
pub(crate) fn coalesce(inputs: Vec<Input>) -> Vec<Work> {
    let mut works: Vec<Work> = Vec::with_capacity(inputs.len());
    let mut open: BTreeMap<(SpaceId, DocumentName), usize> = BTreeMap::new();
    for input in inputs {
        let (ticket, request) = match input {
            Input::Local { ticket, request: LocalRequest::Write(request) } if !request.is_transaction => {
                (ticket, request)
            }
            other => {
                if matches!(other, Input::Local { .. }) {
                    open.clear();
                }
                works.push(Work::One(other));
                continue;
            }
        };
        let write = request.writes.first().map(|part| &part.outline);
        let Some((write, by)) = write.zip(write.and_then(increment)) else {
            if let Some(write) = write.filter(|_| !open.is_empty()) {
                open.remove(&(write.space, write.document.clone()));
            }
            works.push(Work::One(Input::Local { ticket, request: LocalRequest::Write(request) }));
            continue;
        };
        let key = (write.space, write.document.clone());
        let joined = open.get(&key).and_then(|at| works.get_mut(*at));
        if joined.is_none_or(|work| !try_merge(work, ticket, &request)) {
            open.insert(key, works.len());
            works.push(Work::Increments { requests: vec![(ticket, by)], sum: request });
        }
    }
    works
}

/// Returns the amount if the write is an increment without a request ID or precondition.
fn increment(write: &Write) -> Option<i64> {
    match write.edit {
        Edit::Increment { by, .. }
            if write.request_id.is_none() && write.condition == Condition::default() =>
        {
            Some(by)
        }
        _ => None,
    }
}

/// Adds an increment to a group if it has the same counter, sign and options and the sum does not overflow. Returns
/// true if it was added.
fn try_merge(work: &mut Work, ticket: RequestTicket, request: &WriteRequest) -> bool {
    let (requests, writes) = match work {
        Work::Increments { requests, sum }
            if (&sum.options, sum.confirm) == (&request.options, request.confirm) =>
        {
            (requests, &mut sum.writes)
        }
        _ => return false,
    };
    let ([write], [more]) = (&mut writes[..], &request.writes[..]) else { return false };
    let (Edit::Increment { pointer, by: sum }, Edit::Increment { pointer: other, by }) =
        (&mut write.outline.edit, &more.outline.edit)
    else {
        return false;
    };
    let Some(new) = sum.checked_add(*by).filter(|_| pointer == other && sum.signum() * by.signum() == 1)
    else {
        return false;
    };
    *sum = new;
    requests.push((ticket, *by));
    true
}
