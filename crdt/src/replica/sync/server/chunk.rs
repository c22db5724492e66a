//! Reads the deltas that one fetch response carries.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteVec;

use crate::codec;
use crate::exchange::Want;
use crate::history::{Item, stored_delta};
use crate::id::{Actor, DocumentName};
use crate::incarnation::Incarnation;
use crate::limits::EXCHANGE_CHUNK_BYTES;
use crate::replica::space::Space;
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::store::tables::DeltaRecord;

/// Bytes of deltas in one answer, but for a single larger one. Two answers are under way at a time, and lost where the
/// line breaks.
pub(crate) const CHUNK_BYTES: usize = EXCHANGE_CHUNK_BYTES / 2;
/// Bytes of deltas that one answer looks at and leaves for later, because the asker's line is slow for them. Past it they
/// come before the rest: each is read again for every answer.
const LONG_BYTES_MAX: usize = 4 * EXCHANGE_CHUNK_BYTES;
/// Runs of one document read side by side for an answer, each with one delta in memory.
const CURSORS_MAX: usize = 64;

/// What one answer to a fetch carries.
#[derive(Default)]
pub(super) struct Chunk {
    /// Bytes of deltas that the asker's line carries in time, if that is less than others get.
    bytes_max: Option<usize>,
    pub(super) incarnations: Vec<Incarnation>,
    /// Actors whose incarnations it carries.
    told: BTreeSet<Actor>,
    pub(super) deltas: Vec<ByteVec>,
    pub(super) bytes: usize,
    /// The shortest of the deltas that are longer than the asker's line carries, with its actor and what is held before it:
    /// the one that most likely arrives all the same.
    long: Option<((Actor, u64), Vec<u8>)>,
    /// Bytes of all of these.
    pub(super) long_bytes: usize,
    pub(super) more: bool,
}

impl Chunk {
    /// Takes a delta in, with the incarnation of its actor where nothing is held before it.
    fn take(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        (actor, after): (Actor, u64),
        delta: Vec<u8>,
    ) -> Result<(), StoreError> {
        if after == 0
            && !self.told.contains(&actor)
            && let Some(incarnation) = space.incarnation(&step.transaction, actor)?
        {
            let certificate = incarnation.certificate();
            self.told.insert(actor);
            self.bytes += codec::encode(certificate).len();
            self.incarnations.push(certificate.clone());
        }
        self.bytes += delta.len();
        self.deltas.push(ByteVec::from(delta));
        Ok(())
    }
}

/// Deltas of the wanted runs, document by document, each document's in the order in which their first changes
/// arrived here, which is nearly a causal order. Documents that cannot be read are left out, each
/// with its fault.
pub(super) fn deltas(
    step: &Step<'_>,
    space: &Space,
    wants: &[Want],
    bytes_max: Option<u64>,
) -> (Chunk, Vec<StoreError>) {
    let mut by_document: BTreeMap<&DocumentName, Vec<(&Item, u64)>> = BTreeMap::new();
    for want in wants {
        if let Some(item) = space.items.item(want.key) {
            by_document.entry(&item.document).or_default().push((item, want.after));
        }
    }
    let bytes_max = bytes_max.and_then(|most| usize::try_from(most).ok()).filter(|most| *most < CHUNK_BYTES);
    let (mut chunk, mut faults) = (Chunk { bytes_max, ..Chunk::default() }, Vec::new());
    for runs in by_document.into_values() {
        faults.extend(document_deltas(step, space, &runs, &mut chunk).err());
        if chunk.more {
            break;
        }
    }
    if let Some((run, delta)) = chunk.long.take().filter(|_| chunk.deltas.is_empty()) {
        faults.extend(chunk.take(step, space, run, delta).err());
    }
    chunk.more |= chunk.long_bytes > 0;
    (chunk, faults)
}

/// What a delta holds past change `after`: the signature over its last change covers the rest alone as well.
fn past(after: u64, first_seq: u64, mut delta: DeltaRecord) -> (u64, DeltaRecord) {
    let held = (after + 1).saturating_sub(first_seq);
    delta.changes.drain(..usize::try_from(held).unwrap_or(usize::MAX).min(delta.changes.len()));
    delta.admitted = delta.admitted.saturating_sub(held);
    (first_seq + held, delta)
}

fn document_deltas(
    step: &Step<'_>,
    space: &Space,
    runs: &[(&Item, u64)],
    chunk: &mut Chunk,
) -> Result<(), StoreError> {
    // One cursor per run; the one whose next delta arrived first here goes first.
    let mut cursors: BTreeMap<u64, (&Item, u64, u64, DeltaRecord)> = BTreeMap::new();
    let next = |item: &Item, after: u64| -> Result<Option<(u64, DeltaRecord)>, StoreError> {
        if after >= item.tip.seq {
            return Ok(None);
        }
        let stored = stored_delta(&step.transaction, space.index, &item.document, item.actor, after + 1)?;
        Ok(stored.map(|(first_seq, delta)| past(after, first_seq, delta)))
    };
    let mut until = u64::MAX;
    for (item, after) in runs {
        if let Some((first_seq, delta)) = next(item, *after)? {
            cursors.insert(delta.arrival, (item, *after, first_seq, delta));
        }
        // Of very many runs those that arrived first go first, since what comes later may rest on them. The
        // rest follows when these are held: the asker asks again.
        if cursors.len() > CURSORS_MAX {
            until = cursors.pop_last().map_or(until, |(arrival, _)| until.min(arrival));
        }
    }
    while let Some((arrival, (item, after, first_seq, delta))) = cursors.pop_first() {
        if arrival > until {
            break;
        }
        let last = delta.last_admitted(first_seq);
        let encoded =
            codec::encode(&delta.into_delta(space.id, (*item.document).clone(), item.actor, first_seq));
        if chunk.bytes_max.is_some_and(|most| encoded.len() > most) {
            // What follows in this document may rest on it.
            chunk.long_bytes += encoded.len();
            if chunk.long.as_ref().is_none_or(|(_, shortest)| encoded.len() < shortest.len()) {
                chunk.long = Some(((item.actor, after), encoded));
            }
            chunk.more = chunk.long_bytes > LONG_BYTES_MAX;
            return Ok(());
        }
        if !chunk.deltas.is_empty() && chunk.bytes + encoded.len() > chunk.bytes_max.unwrap_or(CHUNK_BYTES) {
            chunk.more = true;
            return Ok(());
        }
        chunk.take(step, space, (item.actor, after), encoded)?;
        if let Some((first_seq, delta)) = next(item, last)? {
            cursors.insert(delta.arrival, (item, last, first_seq, delta));
        }
    }
    chunk.more = until < u64::MAX;
    Ok(())
}
