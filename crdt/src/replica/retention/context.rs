//! The parts of a space that retention reads but does not own.

use super::Retention;
use crate::charter::Charter;
use crate::history::Items;
use crate::protocol::membership::Presence;
use crate::replica::authority::review::state::Review;
use crate::replica::freshness::Freshness;
use crate::replica::interface::retention::Usage;
use crate::replica::state::space::Space;
use crate::store::tables::SpaceIndex;

#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(super) index: SpaceIndex,
    pub(super) charter: &'a Charter,
    pub(super) items: &'a Items,
    pub(super) presence: &'a Presence,
    pub(super) review: &'a Review,
    pub(super) freshness: &'a Freshness,
    pub(super) usage: Usage,
}

impl<'a> Context<'a> {
    pub(crate) fn of(space: &'a Space) -> Self {
        let Space { index, charter, items, presence, review, freshness, usage, .. } = space;
        Self { index: *index, charter, items, presence, review, freshness, usage: *usage }
    }

    /// Borrows a space's retention for a change.
    pub(crate) fn split(space: &'a mut Space) -> (&'a mut Retention, Self) {
        let Space { retention, index, charter, items, presence, review, freshness, usage, .. } = space;
        (retention, Self { index: *index, charter, items, presence, review, freshness, usage: *usage })
    }
}
