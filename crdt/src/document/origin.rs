//! Edit IDs, which let an edit count once although several nodes reapply or undo it independently.
//!
//! An ordinary change's *edit ID* is the start of its hash. A re-issue takes the ID of its original. An undo derives
//! one from the change that it reverses. Both record the ID in their message, as their *origin*.

use std::fmt;

use minicbor::{Decode, Encode};

use super::{Annotation, digest};
use crate::base::codec::Signable;
use crate::base::id::ChangeHash;
use crate::history::chunk::ChangeChunk;
use crate::history::originals;

/// Undos of one edit that are recognised by their IDs. Sequence ranges identify any further ones.
const UNDOS_MAX: u64 = 16;

/// Identifies an edit, however often it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct EditId(#[n(0)] pub(super) u64);

impl EditId {
    pub(crate) fn of(change: ChangeHash) -> Self {
        Self(u64::from_be_bytes(std::array::from_fn(|at| change.0[at])))
    }

    /// The edit that a change makes, repeats or undoes.
    pub(crate) fn of_chunk(change: &ChangeChunk) -> Self {
        Origin::parse(change.message.as_deref()).map_or(Self::of(change.hash), |origin| origin.id)
    }

    /// The IDs that undos of this edit get.
    pub(crate) fn undos(self) -> impl Iterator<Item = Self> {
        (0..UNDOS_MAX).map(move |earlier| self.undo(earlier))
    }

    /// The hashes that give an ordinary change this ID.
    pub(super) fn hashes(self) -> std::ops::RangeInclusive<ChangeHash> {
        let start = self.0.to_be_bytes();
        let padded = |pad| ChangeHash(std::array::from_fn(|at| start.get(at).copied().unwrap_or(pad)));
        padded(0)..=padded(u8::MAX)
    }

    /// The ID of an undo of this edit, after `earlier` such undos.
    pub(super) fn undo(self, earlier: u64) -> Self {
        Self(digest::fold(self.0, earlier))
    }

    /// The hash that all complete undos of the same changes share. `None` for any other edit.
    pub(crate) fn undo_hash(self, annotation: &Annotation) -> Option<ChangeHash> {
        if annotation.undone.is_empty() || annotation.skipped.is_some() {
            return None;
        }
        let numbers = annotation.undone.iter().flat_map(|range| [range.actor, range.first, range.last]);
        Some(ChangeHash(numbers.fold(Signable::new("starling/undo").number(self.0), Signable::number).hash()))
    }
}

/// The hashes that must outlast a change, so that its edit counts once: those of its originals, and that of its undo.
pub(crate) fn repeated_by(change: &ChangeChunk) -> impl Iterator<Item = ChangeHash> + use<> {
    let message = change.message.as_deref();
    let undo = Origin::parse(message).and_then(|origin| origin.id.undo_hash(&Annotation::parse(message)));
    message.and_then(originals).into_iter().flatten().chain(undo)
}

/// Formats the ID as a word of the merge tag.
impl fmt::Display for EditId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "o{:016x}", self.0)
    }
}

/// The edit ID of a change that repeats or undoes another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Origin {
    #[n(0)]
    pub(crate) id: EditId,
    /// False for a stored re-issue that has no edit ID, as before 0.4.0. Each of those counts.
    #[n(1)]
    pub(super) counts_once: bool,
}

impl Origin {
    pub(crate) fn parse(message: Option<&str>) -> Option<Self> {
        let tag = message?.lines().next_back().filter(|tag| tag.starts_with('~'));
        let mut words = tag.unwrap_or_default().split(' ');
        match words.find_map(|word| u64::from_str_radix(word.strip_prefix('o')?, 16).ok()) {
            Some(id) => Some(Self { id: EditId(id), counts_once: true }),
            None => Some(Self { id: EditId::of(*originals(message?)?.first()?), counts_once: false }),
        }
    }
}
