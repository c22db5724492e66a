//! The kinds of charter statement that remove rights: revocations and successions (key rotations), with their
//! frontiers. `Amendment` lists these and every other kind that release 0.1 lacks.
//!
//! A removal *accepts* the removed key's work so far, which stays valid. It accepts exactly the statements in its
//! causal past. The document changes that it accepts are its *frontier*, listed in a chain of [`FrontierPart`]
//! statements. The removal cites that chain, so no node applies a removal before it has the whole list.

use minicbor::{Decode, Decoder, Encode};

use super::statement::sign_option;
use super::{AcceptBaseline, Erasure, RetentionPolicy};
use super::{Prefix, StatementError};
use crate::bounded::decode_list;
use crate::codec::CodecError;
use crate::codec::{Signable, decode, encode};
use crate::history::{DocumentHistory, ItemKey};
use crate::id::{Actor, AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::limits::FRONTIER_PART_ENTRIES_MAX;

/// A kind of statement added after release 0.1, which [`StatementBody`](super::StatementBody) therefore does not list.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Amendment {
    /// Ends a member's rights.
    Revoke(Revoke),
    /// Passes the issuer's rights to a new key.
    Succession(Succession),
    /// Lists accepted changes for a removal that follows.
    Frontier(FrontierPart),
    /// Sets the retention policy.
    Retention(RetentionPolicy),
    /// Erases the history of some documents.
    Erasure(Erasure),
    /// Keeps a baseline valid after its signer stops being a keeper.
    AcceptBaseline(AcceptBaseline),
}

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

impl Amendment {
    pub(super) fn number(&self) -> u32 {
        match self {
            Self::Revoke(_) => 4,
            Self::Succession(_) => 5,
            Self::Frontier(_) => 6,
            Self::Retention(_) => 7,
            Self::Erasure(_) => 8,
            Self::AcceptBaseline(_) => 9,
        }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Revoke(revoke) => encode(revoke),
            Self::Succession(succession) => encode(succession),
            Self::Frontier(part) => encode(part),
            Self::Retention(policy) => encode(policy),
            Self::Erasure(erasure) => encode(erasure),
            Self::AcceptBaseline(accepted) => encode(accepted),
        }
    }

    /// Decodes a body, or returns `None` if `kind` is not an amendment.
    pub(super) fn from_bytes(kind: u32, bytes: &[u8]) -> Result<Option<Self>, StatementError> {
        Ok(match kind {
            4 => Some(Self::Revoke(decode(bytes, "revocation")?)),
            5 => Some(Self::Succession(decode(bytes, "succession")?)),
            6 => Some(Self::Frontier(decode(bytes, "frontier part")?)),
            7 => {
                let what = "retention policy";
                let why = "it exceeds a limit".to_owned();
                let policy = Some(decode(bytes, what)?).filter(RetentionPolicy::is_valid);
                Some(Self::Retention(policy.ok_or(CodecError::Malformed { what, why })?))
            }
            8 => Some(Self::Erasure(decode(bytes, "erasure")?)),
            9 => Some(Self::AcceptBaseline(decode(bytes, "acceptance of a baseline")?)),
            _ => None,
        })
    }

    pub(super) fn sign_into(&self, signable: Signable) -> Signable {
        let signable = signable.number(u64::from(self.number()));
        let signable = sign_option(signable, self.kind().part().as_ref().map(|part| part.0.as_slice()));
        match self {
            Self::Revoke(Revoke { member, scope, .. }) => {
                sign_option(signable.bytes(&member.0), scope.as_ref().map(|scope| scope.as_str().as_bytes()))
            }
            Self::Succession(succession) => signable.bytes(&succession.successor.0),
            Self::Retention(_) | Self::Erasure(_) | Self::AcceptBaseline(_) => {
                signable.bytes(&self.to_bytes())
            }
            Self::Frontier(FrontierPart { entries, .. }) => {
                entries.iter().fold(signable.number(entries.len() as u64), |signable, entry| {
                    signable.bytes(&entry.item.0).number(entry.seq).bytes(&entry.hash)
                })
            }
        }
    }
}
