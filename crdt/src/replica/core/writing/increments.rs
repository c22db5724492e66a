//! Coalesces a step's increments of the same counter into one change.
//!
//! Every access to a counter visits all its past increments, and counters often have many concurrent clients.
//! Coalescing preserves the sum, the author and the timestamp, and each client still gets its own reply.

use std::collections::BTreeMap;

use crate::document::{Annotation, Edit};
use crate::id::{DocumentName, SpaceId};
use crate::replica::interface::event::Event;
use crate::replica::interface::input::{Condition, Input, LocalRequest, RequestTicket, Write};

/// A unit of work in a step.
#[expect(
    clippy::large_enum_variant,
    reason = "most are inputs, each moved once: a box for each would cost more"
)]
pub(crate) enum Work {
    /// A single event.
    One(Event),
    /// Increments of one counter, all with the same sign and annotation.
    Increments {
        /// The ticket and amount of each request.
        requests: Vec<(RequestTicket, i64)>,
        /// The first write, with its amount replaced by the sum.
        write: Box<Write>,
        annotation: Annotation,
    },
}

/// Converts a step's inputs to work, in order, merging each increment into an earlier one of the same counter.
///
/// An increment never moves past an input that could observe the difference: another write to its document, or a local
/// request that is not a write.
pub(crate) fn coalesce(inputs: Vec<Event>) -> Vec<Work> {
    let mut works: Vec<Work> = Vec::with_capacity(inputs.len());
    let mut open: BTreeMap<(SpaceId, DocumentName), usize> = BTreeMap::new();
    for input in inputs {
        let (ticket, write, annotation) = match input {
            Event::Input(Input::Local { ticket, request: LocalRequest::Write(write) }) => {
                (ticket, write, Annotation::default())
            }
            Event::Write { ticket, write, annotation } => (ticket, write, annotation),
            other => {
                if matches!(
                    other,
                    Event::Input(Input::Local { .. }) | Event::Command { .. } | Event::Transaction { .. }
                ) {
                    open.clear();
                }
                works.push(Work::One(other));
                continue;
            }
        };
        let Some(by) = increment(&write) else {
            if !open.is_empty() {
                open.remove(&(write.space, write.document.clone()));
            }
            works.push(Work::One(Event::Write { ticket, write, annotation }));
            continue;
        };
        let key = (write.space, write.document.clone());
        let joined = open.get(&key).and_then(|at| works.get_mut(*at));
        if joined.is_none_or(|work| !try_merge(work, ticket, &write, &annotation)) {
            open.insert(key, works.len());
            works.push(Work::Increments { requests: vec![(ticket, by)], write, annotation });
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

/// Adds an increment to a group if it has the same counter, sign and annotation and the sum does not overflow. Returns
/// true if it was added.
fn try_merge(work: &mut Work, ticket: RequestTicket, more: &Write, its_annotation: &Annotation) -> bool {
    let (requests, write) = match work {
        Work::Increments { requests, write, annotation } if annotation == its_annotation => (requests, write),
        _ => return false,
    };
    let (Edit::Increment { pointer, by: sum }, Edit::Increment { pointer: other, by }) =
        (&mut write.edit, &more.edit)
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
