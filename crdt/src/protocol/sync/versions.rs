//! A digest of the versions of some documents, by which two members find out in one message that they show the same.
//!
//! It covers the names and heads of the existing documents, and the charter. A deleted document equals an absent one,
//! and pruning keeps the heads, so members agree on it during a prune.

use std::ops::Bound;

use minicbor::{Decode, Decoder, Encode};
use sha2::{Digest as _, Sha256};

use crate::base::bounded::decode_list;
use crate::base::codec::Signable;
use crate::base::id::DocumentName;
use crate::store::tables::{DocumentRecord, SpaceIndex, record};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Most names in one request.
pub(crate) const NAMES_MAX: usize = 1_024;
/// Most documents under a compared prefix, including deleted ones. They are read in one step.
const PREFIX_ROWS_MAX: usize = 50_000;

/// The documents that are compared.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum DocumentSet {
    /// Those with these names.
    #[n(0)]
    Named(#[cbor(n(0), decode_with = "decode_names")] Vec<DocumentName>),
    /// Those whose names start with this text.
    #[n(1)]
    Under(#[n(0)] String),
}

fn decode_names<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<DocumentName>, minicbor::decode::Error> {
    decode_list(d, ctx, NAMES_MAX, "names")
}

/// Asks whether a member shows the same versions as the author.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Versions {
    #[n(0)]
    pub(crate) documents: DocumentSet,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) digest: [u8; 32],
}

impl DocumentSet {
    /// Computes the digest; `None` if a prefix has too many documents. `statements` is the charter's fingerprint.
    /// `may_read` is asked before each page of rows, and ends the work with `None` too.
    pub(crate) fn digest(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        statements: [u8; 8],
        mut may_read: impl FnMut(usize) -> bool,
    ) -> Result<Option<[u8; 32]>, StoreError> {
        let mut hasher =
            Sha256::new_with_prefix(Signable::new("starling/versions").bytes(&statements).as_slice());
        match self {
            Self::Named(names) if !may_read(names.len()) => return Ok(None),
            Self::Named(names) => {
                for name in names.iter().map(DocumentName::as_str) {
                    if let Some(row) = store.value(Table::Documents, &space.document(name))? {
                        add(&mut hasher, name.as_bytes(), &row)?;
                    }
                }
            }
            Self::Under(prefix) => {
                let first = space.document(prefix);
                let end = after_prefix(&first);
                let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let name_at = space.all().len();
                let mut start = Bound::Included(first);
                let mut count = 0;
                loop {
                    if count > PREFIX_ROWS_MAX || !may_read(NAMES_MAX) {
                        return Ok(None);
                    }
                    let range = KeyRange { start: start.as_ref().map(Vec::as_slice), end };
                    let mut rows = store.rows(Table::Documents, range, NAMES_MAX)?;
                    count += rows.len();
                    for (key, row) in &rows {
                        add(&mut hasher, key.get(name_at..).unwrap_or_default(), row)?;
                    }
                    let Some((last, _)) = rows.pop() else { break };
                    start = Bound::Excluded(last);
                }
            }
        }
        Ok(Some(hasher.finalize().into()))
    }
}

fn add(hasher: &mut Sha256, name: &[u8], row: &[u8]) -> Result<(), StoreError> {
    let DocumentRecord { heads, deleted, .. } = record(row, "document record")?;
    if !deleted && !heads.is_empty() {
        let named = Signable::new("starling/version").bytes(name);
        hasher.update(heads.iter().fold(named, |all, head| all.bytes(&head.0)).hash());
    }
    Ok(())
}
