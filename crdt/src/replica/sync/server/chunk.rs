//! Builds the chunk of deltas for one fetch response.
//!
//! A request names items, each with the sequence number that the requester already has. A document's items are merged
//! by arrival number, so that a delta usually follows its dependencies.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteVec;

use crate::base::codec;
use crate::base::id::{Actor, DocumentName};
use crate::base::limits::SYNC_CHUNK_BYTES;
use crate::history::incarnation::Incarnation;
use crate::history::{Item, stored_delta};
use crate::protocol::gossip::MessageValidator;
use crate::protocol::sync::Want;
use crate::replica::state::space::{Space, cached_incarnation};
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::store::tables::DeltaRecord;

/// Maximum bytes of deltas per response, except for a single larger delta. Two responses can be in flight, and both are
/// lost if the connection breaks.
pub(crate) const CHUNK_BYTES: usize = SYNC_CHUNK_BYTES / 2;
/// Maximum bytes of oversized deltas (above the requester's limit) skipped per response. Skipped deltas are read again
/// for every response, so beyond this limit they are sent before the remaining documents.
const OVERSIZED_BYTES_MAX: usize = 4 * SYNC_CHUNK_BYTES;
/// Maximum number of a document's items merged for one response. Each holds one delta in memory.
const CURSORS_MAX: usize = 64;

/// The contents of one fetch response.
#[derive(Default)]
pub(super) struct Chunk {
    /// The requester's size limit for a slow link, if it is below the default.
    bytes_max: Option<usize>,
    pub(super) incarnations: Vec<Incarnation>,
    /// It knows the certificates that are already verified.
    validator: MessageValidator,
    /// Actors whose incarnations are included.
    included: BTreeSet<Actor>,
    pub(super) deltas: Vec<ByteVec>,
    pub(super) bytes: usize,
    /// The smallest oversized delta, which is the most likely to arrive in time, with its actor and the preceding
    /// sequence number. It is sent if the chunk would otherwise be empty.
    oversized: Option<((Actor, u64), Vec<u8>)>,
    /// Total bytes of the oversized deltas that were read.
    pub(super) oversized_bytes: usize,
    pub(super) more: bool,
}

impl Chunk {
    /// Adds a delta, and its actor's incarnation if the requester has none of the item's changes yet.
    fn take(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        (actor, after): (Actor, u64),
        delta: Vec<u8>,
    ) -> Result<(), StoreError> {
        // A base names its actors without their incarnations.
        if (after == 0 || space.retention.is_enabled())
            && !self.included.contains(&actor)
            && let Some(incarnation) =
                cached_incarnation(&self.validator, &step.transaction, space.index, actor)?
        {
            let certificate = incarnation.certificate();
            self.included.insert(actor);
            self.bytes += codec::encode(certificate).len();
            self.incarnations.push(certificate.clone());
        }
        self.bytes += delta.len();
        self.deltas.push(ByteVec::from(delta));
        Ok(())
    }
}

/// Reads the wanted deltas, document by document. Within a document they are in local arrival order, which is nearly
/// causal. Unreadable documents are skipped and their errors returned.
pub(super) fn deltas(
    step: &Step<'_>,
    space: &Space,
    wants: &[Want],
    bytes_max: Option<u64>,
    validator: &MessageValidator,
) -> (Chunk, Vec<StoreError>) {
    let mut by_document: BTreeMap<DocumentName, Vec<(Item<'_>, u64)>> = BTreeMap::new();
    for want in wants {
        if let Some(item) = space.items.item(want.key) {
            by_document.entry(item.document()).or_default().push((item, want.after));
        }
    }
    let bytes_max =
        bytes_max.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit < CHUNK_BYTES);
    let mut chunk = Chunk { bytes_max, validator: validator.clone(), ..Chunk::default() };
    let mut faults = Vec::new();
    for (document, wanted_items) in by_document {
        faults.extend(document_deltas(step, space, &document, &wanted_items, &mut chunk).err());
        if chunk.more {
            break;
        }
    }
    if let Some((item_position, delta)) = chunk.oversized.take().filter(|_| chunk.deltas.is_empty()) {
        faults.extend(chunk.take(step, space, item_position, delta).err());
    }
    chunk.more |= chunk.oversized_bytes > 0;
    (chunk, faults)
}

/// Trims a delta to the changes that follow `after`. The signature on the last change also covers any suffix.
fn suffix_after(after: u64, first_seq: u64, mut delta: DeltaRecord) -> (u64, DeltaRecord) {
    let skipped = (after + 1).saturating_sub(first_seq);
    delta.changes.drain(..usize::try_from(skipped).unwrap_or(usize::MAX).min(delta.changes.len()));
    delta.admitted = delta.admitted.saturating_sub(skipped);
    (first_seq + skipped, delta)
}

fn document_deltas(
    step: &Step<'_>,
    space: &Space,
    document: &DocumentName,
    wanted_items: &[(Item<'_>, u64)],
    chunk: &mut Chunk,
) -> Result<(), StoreError> {
    // One cursor per item, keyed by the arrival number of its next delta. It holds the item, the last sequence number
    // sent or already known, and that delta with its first sequence number.
    let mut cursors: BTreeMap<u64, (&Item<'_>, u64, u64, DeltaRecord)> = BTreeMap::new();
    let next = |item: &Item<'_>, after: u64| -> Result<Option<(u64, DeltaRecord)>, StoreError> {
        if after >= item.tip.seq {
            return Ok(None);
        }
        let stored = stored_delta(&step.transaction, space.index, document, item.actor, after + 1)?;
        Ok(stored.map(|(first_seq, delta)| suffix_after(after, first_seq, delta)))
    };
    let mut first_omitted_arrival = u64::MAX;
    for (item, after) in wanted_items {
        if let Some((first_seq, delta)) = next(item, *after)? {
            cursors.insert(delta.arrival, (item, *after, first_seq, delta));
        }
        // Keep the earliest items, because later ones may depend on them. The requester fetches the rest next.
        if cursors.len() > CURSORS_MAX {
            first_omitted_arrival = cursors
                .pop_last()
                .map_or(first_omitted_arrival, |(arrival, _)| first_omitted_arrival.min(arrival));
        }
    }
    while let Some((arrival, (item, after, first_seq, delta))) = cursors.pop_first() {
        if arrival > first_omitted_arrival {
            break;
        }
        let last = delta.last_admitted(first_seq);
        let encoded = codec::encode(&delta.into_delta(space.id, document.clone(), item.actor, first_seq));
        if chunk.bytes_max.is_some_and(|limit| encoded.len() > limit) {
            // Skip the rest of the document, which may depend on this delta.
            chunk.oversized_bytes += encoded.len();
            if chunk.oversized.as_ref().is_none_or(|(_, shortest)| encoded.len() < shortest.len()) {
                chunk.oversized = Some(((item.actor, after), encoded));
            }
            chunk.more = chunk.oversized_bytes > OVERSIZED_BYTES_MAX;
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
    chunk.more = first_omitted_arrival < u64::MAX;
    Ok(())
}
