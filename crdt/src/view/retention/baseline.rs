//! The baseline format: a keeper's signed record of what has been pruned, so that all nodes prune the same changes.
//!
//! The ledger and the manifest are split into blobs that peers fetch by hash. The signed header lists those hashes. The
//! manifest lists the blobs of each base, which are its parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode};

use super::Ledger;
use crate::base::bounded::decode_list;
use crate::base::codec;
use crate::base::id::{DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::store::retention::BlobId;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};

/// **P** Largest blob.
pub(crate) const BLOB_BYTES_MAX: usize = 128 * 1024;
/// Size of the parts of a base, and of a full manifest page. A slow link must carry one within a request's timeout.
pub(super) const PART_BYTES: usize = 64 * 1024;
/// **P** Most parts of a base. A larger document keeps its history.
pub(super) const PARTS_MAX: usize = 1_024;
/// **P** Most pages of a ledger, and of a manifest: over four million entries each.
const PAGES_MAX: usize = 4_096;
/// Average number of entries in a manifest page. Pages end at names with certain hashes, so a change alters few pages.
const PAGE_ENTRIES: u16 = 1_024;

/// The blobs of each document's base.
pub(crate) type Manifest = BTreeMap<DocumentName, Vec<BlobId>>;

pub(crate) type Blobs = BTreeMap<BlobId, Vec<u8>>;

/// The part of a baseline that a keeper signs.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct Header {
    /// One more than that of the baselines which it supersedes.
    #[n(0)]
    pub(crate) height: u64,
    /// The mark of the last periodic prune or erasure.
    #[n(1)]
    pub(crate) mark: u64,
    /// The time of that prune, by the keeper's clock.
    #[n(2)]
    pub(crate) time: WallTime,
    /// The keeper's charter. It had applied the erasures in it.
    #[cbor(n(3), decode_with = "crate::charter::decode_tips")]
    pub(crate) tips: Vec<StatementId>,
    /// A digest of the parts of that charter after whose change a keeper signs again.
    #[n(4)]
    pub(crate) context: u64,
    #[cbor(n(5), decode_with = "decode_pages")]
    pub(crate) ledger: Vec<BlobId>,
    #[cbor(n(6), decode_with = "decode_pages")]
    pub(crate) manifest: Vec<BlobId>,
    /// The number of periodic prunes in its ancestry. Two keepers that prune at once make baselines of one generation.
    #[cbor(n(7), default)]
    pub(crate) generation: u64,
    /// The height of the last merge in its ancestry; 0 if there is none.
    #[cbor(n(8), default)]
    pub(crate) last_merge: u64,
    /// The space's level, from that of 0.9.0 on.
    #[n(9)]
    pub(crate) level: Option<u64>,
}

fn decode_pages<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<BlobId>, minicbor::decode::Error> {
    decode_list(d, ctx, PAGES_MAX, "pages")
}

impl Header {
    /// Returns true if it outlasts a change of keepers. Its ledger then also lists shares and answered erasures.
    pub(crate) fn is_lasting(&self) -> bool {
        self.level.is_some()
    }

    pub(crate) fn pages(&self) -> impl Iterator<Item = BlobId> {
        self.ledger.iter().chain(&self.manifest).copied()
    }

    /// Reads the ledger. `None` if a page is missing or malformed.
    pub(crate) fn read_ledger(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
    ) -> Result<Option<Ledger>, StoreError> {
        let mut ledger = Ledger::default();
        for page in &self.ledger {
            if page.read(store, space)?.and_then(|page| ledger.add_page(&page)).is_none() {
                return Ok(None);
            }
        }
        if !self.is_lasting() {
            ledger.forget_shares();
        }
        Ok(Some(ledger))
    }

    /// Reads the manifest. `None` if a page is missing or malformed.
    pub(crate) fn read_manifest(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
    ) -> Result<Option<Manifest>, StoreError> {
        let mut manifest = Manifest::new();
        for page in &self.manifest {
            let page = page.read(store, space)?.unwrap_or_default();
            let Ok(entries) = codec::decode::<Vec<(DocumentName, Vec<BlobId>)>>(&page, "manifest page")
            else {
                return Ok(None);
            };
            if entries.iter().any(|(_, parts)| !(1..=PARTS_MAX).contains(&parts.len())) {
                return Ok(None);
            }
            manifest.extend(entries);
        }
        Ok(Some(manifest))
    }
}

/// The contents of a baseline.
#[derive(Clone, Debug, Default)]
pub(crate) struct Baseline {
    pub(crate) ledger: Arc<Ledger>,
    /// Without the bases that an erasure has made void.
    pub(crate) manifest: Arc<Manifest>,
}

impl Baseline {
    /// Divides the baseline into pages and lists them in `header`. `None` if there are too many.
    pub(crate) fn paginate(&self, header: Header) -> Option<(Header, Blobs)> {
        let mut blobs = Blobs::new();
        let mut add = |page: Vec<u8>| {
            let id = BlobId::of(&page);
            blobs.insert(id, page);
            id
        };
        let ledger = Vec::from_iter(self.ledger.pages(header.is_lasting()).map(&mut add));
        let mut manifest = Vec::new();
        let mut page = Vec::new();
        let mut bytes = 0;
        for (position, entry @ (name, parts)) in (1..).zip(self.manifest.iter()) {
            page.push(entry);
            bytes += name.as_str().len() + 34 * parts.len() + 8;
            let [a, b, ..] = BlobId::of(name.as_str().as_bytes()).0;
            if u16::from_be_bytes([a, b]) % PAGE_ENTRIES == 0
                || bytes >= PART_BYTES
                || position == self.manifest.len()
            {
                manifest.push(add(codec::encode(&std::mem::take(&mut page))));
                bytes = 0;
            }
        }
        (ledger.len().max(manifest.len()) <= PAGES_MAX)
            .then_some((Header { ledger, manifest, ..header }, blobs))
    }
}
