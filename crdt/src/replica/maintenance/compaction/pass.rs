//! One compaction pass: scans the documents that changed since the previous pass, and merges each actor's adjacent
//! deltas. It runs in bounded slices, and verifies each merged delta before that replaces its parts.

use std::ops::Bound;

use minicbor::{Decode, Encode};

use super::group::Group;
use crate::base::id::{DocumentName, SpaceId};
use crate::base::limits::DELTA_CHANGES_MAX;
use crate::history::delta::VerifiedDelta;
use crate::protocol::gossip::MessageValidator;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{Compacted, LogEvent};
use crate::replica::state::space::cached_incarnation;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::tables::{DeltaRecord, SpaceIndex, changed_key, delta_key, record};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Maximum number of deltas scanned in one slice. It is enough to fill a merged delta from individually signed changes.
const SLICE_DELTAS: usize = DELTA_CHANGES_MAX;

/// Maximum number of documents scanned in one slice.
const SLICE_DOCUMENTS: usize = 128;

/// Compaction progress, persisted across restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct CompactedRecord {
    /// Documents changed after this commit have not been scanned.
    #[n(0)]
    pub(super) commit: u64,
    /// Arrival number of the last delta when the last pass began.
    #[n(1)]
    pub(super) arrival: u64,
}

/// The state of a running pass.
pub(super) struct Pass {
    validator: MessageValidator,
    pub(super) start_point: CompactedRecord,
    /// An earlier pass scanned the documents changed up to this commit.
    since: u64,
    space: Option<SpaceId>,
    /// Key of the last change feed row read.
    after: Vec<u8>,
    /// The current document, and the position in its deltas.
    document: Option<(SpaceIndex, DocumentName, Bound<Vec<u8>>)>,
    pub(super) stats: Compacted,
    pub(super) waiting: Vec<RequestTicket>,
}

impl Pass {
    pub(super) fn new(since: u64, start_point: CompactedRecord, validator: &MessageValidator) -> Self {
        Self {
            validator: validator.clone(),
            start_point,
            since,
            space: None,
            after: Vec::new(),
            document: None,
            stats: Compacted::default(),
            waiting: Vec::new(),
        }
    }

    /// Runs one bounded slice of the pass. Returns true if the pass is complete.
    pub(super) fn slice(&mut self, step: &mut Step<'_>, spaces: &Spaces) -> Result<bool, StoreError> {
        let mut remaining = SLICE_DELTAS;
        for _ in 0..SLICE_DOCUMENTS {
            if self.document.is_none() && !self.next_document(step, spaces)? {
                return Ok(true);
            }
            let scanned = match self.compact_document(step, spaces) {
                // Skip the rest of this document and continue with the others. Verification reports the details.
                Err(error @ StoreError::Corrupt(_)) => {
                    self.stats.refused += 1;
                    step.note(LogEvent::StoreFault { error });
                    SLICE_DELTAS
                }
                scanned => scanned?,
            };
            remaining = remaining.saturating_sub(scanned);
            if remaining == 0 {
                return Ok(false);
            }
        }
        Ok(false)
    }

    /// Advances to the next document in the change feed. Returns false if there is none.
    fn next_document(&mut self, step: &Step<'_>, spaces: &Spaces) -> Result<bool, StoreError> {
        loop {
            let from = self.space.map_or(Bound::Unbounded, Bound::Included);
            let Some((id, space)) = spaces.range((from, Bound::Unbounded)).next() else {
                return Ok(false);
            };
            let all = space.index.all();
            let until = self.start_point.commit.saturating_add(1).to_be_bytes();
            if self.space != Some(*id) || self.after.is_empty() {
                self.space = Some(*id);
                self.after = [all.as_slice(), &self.since.saturating_add(1).to_be_bytes()].concat();
            }
            let end = [all.as_slice(), &until].concat();
            let range = KeyRange { start: Bound::Excluded(&self.after), end: Bound::Excluded(&end) };
            let Some((key, _)) = step.transaction.rows(Table::Changed, range, 1)?.pop() else {
                let Some((next, _)) = spaces.range((Bound::Excluded(*id), Bound::Unbounded)).next() else {
                    return Ok(false);
                };
                self.space = Some(*next);
                self.after = Vec::new();
                continue;
            };
            let name = changed_key(&key).map(|(_, name)| name);
            self.after = key;
            if let Some(name) = name {
                let start = Bound::Included(space.index.document_rows(&name));
                self.document = Some((space.index, name, start));
                self.stats.documents += 1;
                return Ok(true);
            }
        }
    }

    /// Compacts the next page of the current document's deltas. Returns the number of deltas scanned.
    fn compact_document(&mut self, step: &mut Step<'_>, spaces: &Spaces) -> Result<usize, StoreError> {
        let Some((index, name, start)) = self.document.take() else { return Ok(0) };
        let end_key = after_prefix(&index.document_rows(&name));
        let end = end_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let from = match &start {
            Bound::Included(key) => Bound::Included(key.as_slice()),
            Bound::Excluded(key) => Bound::Excluded(key.as_slice()),
            Bound::Unbounded => Bound::Unbounded,
        };
        let rows = step.transaction.rows(Table::Deltas, KeyRange { start: from, end }, SLICE_DELTAS)?;
        let scanned = rows.len();
        let is_full = rows.len() == SLICE_DELTAS;
        // Decode the whole page before counting or merging anything.
        let deltas = rows.into_iter().map(|(key, value)| {
            let actor_and_seq =
                delta_key(&key).ok_or_else(|| StoreError::Corrupt("a delta key is malformed".into()))?;
            let stored: DeltaRecord = record(&value, "delta record")?;
            let row_bytes = (key.len() + value.len()) as u64;
            Ok((key, actor_and_seq, stored, row_bytes))
        });
        let deltas = deltas.collect::<Result<Vec<_>, StoreError>>()?;
        // A merged delta has the arrival number of its first part, which would date the others before a keeper's mark.
        let mut marks =
            spaces.by_index(index).map(|space| space.retention.mark_arrivals()).unwrap_or_default();
        marks.push(0);
        let mut group: Option<Group> = None;
        for (key, (actor, first_seq), stored, row_bytes) in deltas {
            self.stats.deltas_before += 1;
            self.stats.bytes_before += row_bytes;
            match &mut group {
                Some(group)
                    if group.takes(actor, first_seq, &stored)
                        && marks
                            .iter()
                            .all(|mark| (group.merged.arrival <= *mark) == (stored.arrival <= *mark)) =>
                {
                    group.take(key, first_seq, stored, row_bytes);
                }
                _ => {
                    let done = group.replace(Group::of(key, (actor, first_seq), stored, row_bytes));
                    self.write_group(step, spaces, (index, &name), done)?;
                }
            }
        }
        // The last group of a full page may continue on the next page. Restart from it, unless it filled the page.
        match group {
            Some(last) if is_full && last.parts < scanned as u64 => {
                self.stats.deltas_before -= last.parts;
                self.stats.bytes_before -= last.row_bytes;
                self.document = Some((index, name, Bound::Included(last.key)));
            }
            last => {
                let next = last.as_ref().map(Group::last_key);
                self.write_group(step, spaces, (index, &name), last)?;
                self.document = next.filter(|_| is_full).map(|key| (index, name, Bound::Excluded(key)));
            }
        }
        Ok(scanned)
    }

    /// Verifies a merged delta's signature and replaces its parts with it.
    fn write_group(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        (index, name): (SpaceIndex, &DocumentName),
        group: Option<Group>,
    ) -> Result<(), StoreError> {
        let Some(group) = group else { return Ok(()) };
        if group.obsolete.is_empty() {
            self.stats.deltas_after += 1;
            self.stats.bytes_after += group.row_bytes;
            return Ok(());
        }
        let key = group.key.clone();
        let value = crate::base::codec::encode(&group.merged);
        if !self.is_signed(step, spaces, index, name, &group)? {
            // One of the parts is corrupt. Leave them all unchanged; verification identifies it.
            self.stats.deltas_after += group.parts;
            self.stats.bytes_after += group.row_bytes;
            self.stats.refused += 1;
            return Ok(());
        }
        self.stats.deltas_after += 1;
        self.stats.bytes_after += (key.len() + value.len()) as u64;
        group.obsolete.into_iter().for_each(|obsolete| step.transaction.remove(Table::Deltas, obsolete));
        step.transaction.put_bytes(Table::Deltas, key, value);
        Ok(())
    }

    fn is_signed(
        &self,
        step: &Step<'_>,
        spaces: &Spaces,
        index: SpaceIndex,
        name: &DocumentName,
        group: &Group,
    ) -> Result<bool, StoreError> {
        let space = spaces.by_index(index);
        let Some(space) = space else { return Ok(false) };
        let incarnation = match cached_incarnation(&self.validator, &step.transaction, index, group.actor) {
            Ok(Some(incarnation)) => incarnation,
            Ok(None) | Err(StoreError::Corrupt(_)) => return Ok(false),
            Err(error) => return Err(error),
        };
        let delta = group.merged.clone().into_delta(space.id, name.clone(), group.actor, group.first_seq);
        Ok(VerifiedDelta::verify(delta, &incarnation).is_ok())
    }
}
