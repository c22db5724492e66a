//! Records the conflicts that a change resolved, so that the resolution can be reapplied although it changes no value.
//!
//! A settlement covers everything that its change has seen. It is therefore repeated only for the same conflict, and
//! clashes with one that has gained a value.

use minicbor::{Decode, Encode};

use super::{SavedEdit, value_digest};
use crate::document::tag::Tag;
use crate::document::{Conflict, Document, Json, Pointer, ReadError, digest};
use crate::history::chunk::ChangeChunk;

/// A conflict that an edit settles.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Resolution {
    #[n(0)]
    pub(super) pointer: String,
    /// A digest of the conflict's values, the shown one first.
    #[n(1)]
    values: u64,
}

impl Resolution {
    fn of(conflict: &Conflict) -> Self {
        let values =
            conflict.values.iter().map(|rival| value_digest(rival.value.as_ref().unwrap_or(&Json::Null)));
        Self { pointer: conflict.pointer.to_string(), values: values.fold(0, digest::fold) }
    }

    /// Returns true if a change settles a conflict.
    pub(crate) fn is_in(change: &ChangeChunk) -> bool {
        !Tag::parse(change.message.as_deref()).settlements.is_empty()
    }

    /// The conflicts that were open before a change, and are not after it.
    pub(crate) fn between(before: &[Conflict], after: &[Conflict]) -> Vec<Self> {
        let is_settled = |old: &&Conflict| after.iter().all(|new| new.pointer != old.pointer);
        before.iter().filter(is_settled).map(Self::of).collect()
    }
}

/// The open conflicts that an edit's resolutions meet.
#[derive(Default)]
pub(super) struct Unresolved {
    pub(super) same: Vec<Pointer>,
    /// Those with other values than the author saw, or at another place.
    pub(super) changed: Vec<Pointer>,
}

impl Document {
    pub(super) fn unresolved(&self, edit: &SavedEdit) -> Result<Unresolved, ReadError> {
        let mut found = Unresolved::default();
        let Some(resolutions) = &edit.resolutions else { return Ok(found) };
        let conflicts =
            Vec::from_iter(self.conflicts()?.into_iter().map(|open| (Resolution::of(&open), open.pointer)));
        for saved in resolutions {
            let in_place = conflicts.iter().find(|(open, _)| open.pointer == saved.pointer);
            match in_place.or_else(|| conflicts.iter().find(|(open, _)| open.values == saved.values)) {
                Some((open, pointer)) if open == saved => found.same.push(pointer.clone()),
                Some((_, pointer)) => found.changed.push(pointer.clone()),
                None => {}
            }
        }
        Ok(found)
    }
}
