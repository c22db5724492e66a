//! Fuzzes what a keeper signs. A member fetches a baseline in which the input is a base, a ledger page or a manifest
//! page, and must stay usable whether it installs or refuses it.

use std::sync::LazyLock;
use std::time::Duration;

use starling_crdt::base::codec::encode;
use starling_crdt::base::id::SpaceId;
use starling_crdt::document::Edit;
use starling_crdt::store::WriteBatch;

use crate::mesh::Mesh;

const VALUE: &str = r#"{"m":{"a":1.5},"n":{"$counter":1},"l":[1,{"id":2}],"t":{"$text":"ab"}}"#;

/// The stores of a keeper that has pruned, and of a member from before there were documents.
static STORES: LazyLock<(SpaceId, [WriteBatch; 2])> = LazyLock::new(|| {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    let empty = mesh.nodes[1].backup();
    mesh.put(0, space, "d", VALUE);
    mesh.set_retention(space, [5, 5], &[0]);
    mesh.run(Duration::from_secs(1));
    for index in 0..2 {
        mesh.set(index, space, "d", "/m", &index.to_string());
        mesh.set(index, space, "d", "/l/0", "7");
        mesh.write(index, space, "d", Edit::Increment { pointer: "/n".parse().unwrap(), by: 2 }).unwrap();
    }
    mesh.run(Duration::from_secs(15));
    (space, [mesh.nodes[0].backup(), empty])
});

fn restored() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(2, 1);
    let (space, stores) = &*STORES;
    for (index, rows) in stores.iter().enumerate() {
        mesh.nodes[index].commit(rows);
        // Each restart draws other nonces.
        (0..2).for_each(|_| mesh.restart(index));
    }
    (mesh, *space)
}

/// The honest blobs, each after the byte that selects its place.
pub fn seeds() -> Vec<Vec<u8>> {
    let (mut mesh, space) = restored();
    let mut seeds = Vec::new();
    mesh.forge_baseline(0, space, |honest| {
        let page = encode(&[("other", [minicbor::bytes::ByteArray::from([0; 32])])]);
        seeds.extend(
            [&honest.bases["d"], &honest.ledger[0], &page]
                .into_iter()
                .zip(0..)
                .map(|(blob, place)| [&[place], &blob[..]].concat()),
        );
    });
    seeds
}

pub fn baseline(bytes: &[u8]) {
    let (Some((place, blob)), (mut mesh, space)) = (bytes.split_first(), restored()) else { return };
    mesh.forge_baseline(0, space, |forged| match place % 3 {
        0 => _ = forged.bases.insert("d".to_owned(), blob.to_vec()),
        1 => forged.ledger.push(blob.to_vec()),
        _ => forged.pages.push(blob.to_vec()),
    });
    mesh.connect_all();
    mesh.run(Duration::from_secs(2));
    mesh.contents(1, space);
    mesh.put(1, space, "new", VALUE);
    mesh.put(1, space, "d", "{}");
    let report = starling_crdt::admin::verify::verify(mesh.nodes[1].store(), None).unwrap();
    assert!(report.is_sound(), "{report:?}");
}
