//! Forges a keeper's baseline, as a stolen or faulty keeper could.

use std::collections::BTreeMap;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};
use starling_crdt::base::codec::{Signable, decode, encode};
use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::base::identity::Signature;
use starling_crdt::store::{Table, WriteBatch};

use super::Mesh;

/// The keys of the first space's baseline header and blobs.
pub const HEADER: &[u8] = b"retention/\0\0\0\0\0";
const BLOBS: &[u8] = b"retention/\0\0\0\0\x05";

#[derive(Encode, Decode)]
#[cbor(map)]
struct Header {
    #[n(0)]
    height: u64,
    #[n(1)]
    mark: u64,
    #[n(2)]
    time: i64,
    #[n(3)]
    tips: Vec<StatementId>,
    #[n(4)]
    context: u64,
    #[n(5)]
    ledger: Vec<ByteVec>,
    #[n(6)]
    manifest: Vec<ByteVec>,
}

/// The blobs of a small baseline.
pub struct Forged {
    pub ledger: Vec<Vec<u8>>,
    pub bases: BTreeMap<String, Vec<u8>>,
    /// Further manifest pages.
    pub pages: Vec<Vec<u8>>,
}

impl Mesh {
    /// Lets `forge` alter a keeper's installed baseline, signs it, and restarts the keeper so that it serves it.
    pub fn forge_baseline(&mut self, keeper: usize, space: SpaceId, forge: impl FnOnce(&mut Forged)) {
        let node = &mut self.nodes[keeper];
        let row = |key: &[u8]| node.store().value(Table::Meta, key).unwrap().expect("a baseline");
        let blob = |id: &ByteVec| row(&[BLOBS, id].concat());
        let (_, body, _): (AuthorKey, ByteVec, Signature) = decode(&row(HEADER), "envelope").unwrap();
        let header: Header = decode(&body, "header").unwrap();
        let entries = header
            .manifest
            .iter()
            .flat_map(|id| decode::<Vec<(String, Vec<ByteVec>)>>(&blob(id), "page").unwrap());
        let bases = entries.map(|(name, parts)| (name, parts.iter().flat_map(blob).collect())).collect();
        let mut forged =
            Forged { ledger: header.ledger.iter().map(blob).collect(), bases, pages: Vec::new() };
        forge(&mut forged);

        let mut rows = WriteBatch::default();
        let mut store = |bytes: Vec<u8>| {
            let id = Sha256::digest(&bytes).to_vec();
            rows.put(Table::Meta, [BLOBS, &id].concat(), bytes);
            ByteVec::from(id)
        };
        let entries = Vec::from_iter(forged.bases.into_iter().map(|(name, base)| (name, vec![store(base)])));
        let manifest = [encode(&entries)].into_iter().chain(forged.pages).map(&mut store).collect();
        let body =
            encode(&Header { ledger: forged.ledger.into_iter().map(store).collect(), manifest, ..header });
        let signable = Signable::new("starling/baseline").bytes(&space.0).bytes(&node.key.0).bytes(&body);
        let envelope = (node.key, ByteVec::from(body), node.identity().sign(&signable));
        rows.put(Table::Meta, HEADER.to_vec(), encode(&envelope));
        node.commit(&rows);
        self.restart(keeper);
    }
}
