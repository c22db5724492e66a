//! The stored summary of a document's base, its *outline*.
//!
//! It lists the base's blobs, heads and totals, and the pruned changes that later ones may depend on. That is enough to
//! admit later changes without reading the base.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::{Floor, Frontier, HistoryTotals, Source};
use crate::base::id::{Actor, AuthorKey, ChangeHash, StatementId};
use crate::store::StoreError;
use crate::store::retention::{BlobId, DormantRecord, Kind};
use crate::store::tables::FrontierRecord;

/// A document's row of kind [`Kind::Base`]. It is derived from the base.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Outline {
    /// The blobs that hold the base.
    #[n(0)]
    pub(crate) parts: Vec<BlobId>,
    /// The pruned changes that a later one may depend on, in causal order.
    #[n(1)]
    pub(crate) changes: Vec<PrunedChange>,
    #[n(2)]
    pub(crate) heads: Vec<ChangeHash>,
    /// In these totals the base counts as one change.
    #[n(3)]
    pub(crate) held: HistoryTotals,
    /// The author of each actor, as a keeper attests.
    #[n(4)]
    pub(crate) authors: BTreeMap<Actor, AuthorKey>,
    /// The latest timestamp of any pruned change.
    #[n(5)]
    pub(crate) time_seconds: i64,
    /// The document's last erasure when the base was installed.
    #[n(6)]
    pub(crate) erasure: Option<StatementId>,
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct PrunedChange {
    #[n(0)]
    pub(crate) hash: ChangeHash,
    #[n(1)]
    pub(crate) actor: Actor,
    #[n(2)]
    pub(crate) seq: u64,
    #[n(3)]
    pub(crate) max_op: u64,
    #[n(4)]
    pub(crate) deletes: bool,
}

impl Outline {
    /// Each actor's last pruned change.
    pub(crate) fn tips(&self) -> Frontier {
        self.changes
            .iter()
            .map(|change| (change.actor, FrontierRecord { seq: change.seq, hash: change.hash }))
            .collect()
    }

    /// Returns true if a frontier has all its actors. `verify --repair` of release 0.2.0 removes them.
    pub(crate) fn is_in(&self, frontier: &Frontier) -> bool {
        self.changes.iter().all(|change| frontier.contains_key(&change.actor))
    }

    pub(crate) fn floor(&self) -> Floor {
        Floor { tips: self.tips(), heads: self.heads.clone(), held: self.held }
    }

    pub(crate) fn last_author(&self) -> Option<AuthorKey> {
        self.authors.get(&self.changes.last()?.actor).copied()
    }

    pub(crate) fn contains(&self, hash: &ChangeHash) -> bool {
        self.changes.iter().any(|change| change.hash == *hash)
    }
}

impl Source<'_> {
    /// The outline of the document's base; `None` if its history is complete.
    pub(crate) fn outline(self) -> Result<Option<Outline>, StoreError> {
        Kind::Base.read(self.store, self.space, self.name.as_str().as_bytes())
    }

    /// Each actor's last change in the document's base. Only later changes are stored.
    pub(crate) fn pruned(self) -> Result<Frontier, StoreError> {
        Ok(self.outline()?.map(|outline| outline.tips()).unwrap_or_default())
    }

    /// The last of an actor's changes that a baseline lists. No removal or fork excludes those.
    pub(crate) fn last_pruned(self, actor: Actor) -> Result<u64, StoreError> {
        let dormant = DormantRecord::of(self.store, self.space, self.name)?;
        Ok(dormant
            .map_or_else(|| self.pruned(), |dormant| Ok(dormant.tips))?
            .get(&actor)
            .map_or(0, |tip| tip.seq))
    }
}

/// The sequence numbers of a frontier.
pub(crate) fn seqs(tips: &Frontier) -> BTreeMap<Actor, u64> {
    tips.iter().map(|(actor, tip)| (*actor, tip.seq)).collect()
}
