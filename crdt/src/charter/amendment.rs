//! The kinds of charter statement that remove rights: revocations and successions (key rotations), with their
//! frontiers.
//!
//! A removal *accepts* the removed key's work so far, which stays valid. It accepts exactly the statements in its
//! causal past, and the document changes up to its frontier. That is listed in a chain of [`FrontierPart`] statements,
//! its *parts*. The removal cites that chain, so no node applies a removal before it has the whole list.

use minicbor::{Decode, Decoder, Encode};

use super::Prefix;
use crate::base::bounded::decode_list;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::base::limits::FRONTIER_PART_ENTRIES_MAX;
use crate::history::{DocumentHistory, ItemKey};

/// Ends every right of `member` within `scope`, except those from grants that have this statement in their causal past.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Revoke {
    /// The member whose rights end.
    #[n(0)]
    pub member: AuthorKey,
    /// The prefix within which rights end; absent means the whole space.
    #[n(1)]
    pub scope: Option<Prefix>,
    /// The last part of the accepted frontier; absent if no change is accepted.
    #[n(2)]
    pub frontier: Option<StatementId>,
}

/// Retires the issuer's key and passes its rights on.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Succession {
    /// The new key.
    #[n(0)]
    pub successor: AuthorKey,
    /// The last part of the accepted frontier; absent if no change is accepted.
    #[n(1)]
    pub frontier: Option<StatementId>,
}

/// One page of a frontier. Items ascend strictly within a part and from one part to the next.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct FrontierPart {
    #[n(0)]
    pub(crate) previous: Option<StatementId>,
    #[cbor(n(1), decode_with = "decode_entries")]
    pub(crate) entries: Vec<Accepted>,
}

/// The last accepted change of one actor in one document.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Accepted {
    #[n(0)]
    pub(crate) item: ItemKey,
    #[n(1)]
    pub(crate) seq: u64,
    /// The first half of the change's hash: as long as an actor ID.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(super) hash: [u8; 16],
}

impl Accepted {
    /// Accepts the actor's changes to `document` up to number `seq`, which has this hash.
    #[must_use]
    pub fn new(document: &DocumentName, actor: Actor, seq: u64, hash: ChangeHash) -> Self {
        Self { item: ItemKey::of(document, actor), seq, hash: std::array::from_fn(|at| hash.0[at]) }
    }

    /// The entry with which a request for an erasure lists an actor's changes up to `seq`, of which those after `shown` are
    /// hidden. `shown` takes the place of the hash.
    pub(crate) fn hidden(document: &DocumentName, actor: Actor, shown: u64, seq: u64) -> Self {
        Self { item: ItemKey::of(document, actor), seq, hash: u128::from(shown).to_be_bytes() }
    }

    /// The last change that a request for an erasure lists as shown; 0 if there is none.
    pub(crate) fn last_shown(&self) -> u64 {
        u64::try_from(u128::from_be_bytes(self.hash)).unwrap_or(self.seq)
    }

    /// A sortable form of the whole entry.
    pub(crate) fn identity(&self) -> (ItemKey, u64, [u8; 16]) {
        (self.item, self.seq, self.hash)
    }

    /// Returns true if the actor's branch in `history` contains this exact change.
    pub(crate) fn is_in(&self, history: &DocumentHistory, actor: Actor) -> bool {
        history
            .chain_after(actor, self.seq.saturating_sub(1))
            .next()
            .is_some_and(|held| held.0.starts_with(&self.hash))
    }
}

fn decode_entries<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<Accepted>, minicbor::decode::Error> {
    let entries: Vec<Accepted> = decode_list(d, ctx, FRONTIER_PART_ENTRIES_MAX, "frontier entries")?;
    if entries.is_empty() || !entries.is_sorted_by(|a, b| a.item < b.item) {
        return Err(minicbor::decode::Error::message("frontier entries are missing or not sorted"));
    }
    Ok(entries)
}
