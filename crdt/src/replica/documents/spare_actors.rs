//! The further actors under which this node writes on an old version of a document.

use crate::base::id::Actor;
use crate::history::incarnation::VerifiedIncarnation;

/// The spare actors that have written, in the order of their first use.
#[derive(Default)]
pub(crate) struct SpareActors(Vec<SpareActor>);

#[derive(Clone)]
pub(crate) struct SpareActor {
    incarnation: VerifiedIncarnation,
    /// Its next serial number. Consecutive numbers take one range in the ledger.
    writes: u64,
}

impl SpareActor {
    pub(crate) fn new(incarnation: VerifiedIncarnation) -> Self {
        Self { incarnation, writes: 0 }
    }

    pub(crate) fn actor(&self) -> Actor {
        self.incarnation.actor()
    }

    pub(crate) fn next_serial(&self) -> u64 {
        self.writes
    }

    pub(crate) fn into_incarnation(self) -> VerifiedIncarnation {
        self.incarnation
    }
}

impl SpareActors {
    pub(crate) fn iter(&self) -> std::slice::Iter<'_, SpareActor> {
        self.0.iter()
    }

    /// Counts a write by an actor, and adds the actor if it is new. Returns false unless it is among the first `limit`.
    pub(crate) fn reserve(&mut self, spare: &SpareActor, limit: usize) -> bool {
        let known = self.0.iter().position(|known| known.actor() == spare.actor());
        let rank = known.unwrap_or(self.0.len());
        if rank < limit {
            self.0.extend(known.is_none().then(|| spare.clone()));
            self.0[rank].writes += 1;
        }
        rank < limit
    }
}
