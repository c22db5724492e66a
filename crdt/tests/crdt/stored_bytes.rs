//! A space's reported size equals its stored bytes, even with overlapping deltas and orphaned changes.

use starling_crdt::admin::verify::verify;
use starling_crdt::base::codec::encode;
use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::base::limits::{ORPHAN_BYTES_PER_PEER_MAX, PROOF_BYTES_OVER_QUOTA_MAX};
use starling_crdt::replica::{LocalRequest, Reply};
use starling_crdt::store::tables::{DeltaRecord, DocumentRecord, record};
use starling_crdt::store::{KeyRange, Row, Table, WriteBatch};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::rogue::{Made, Rogue, altered, put};

/// Two nodes and a rogue member. The tests examine node 0.
fn start(seed: u64, quota: Option<u64>) -> (Mesh, SpaceId, Rogue) {
    let mut mesh = Mesh::new(2, seed);
    let space = mesh.shared_space();
    mesh.restart_with_quota(0, quota);
    let rogue = Rogue::of(&mesh.nodes[1], space, 77);
    (mesh, space, rogue)
}

fn gossip(mesh: &mut Mesh, rogue: &Rogue, document: &str, changes: &[&Made]) {
    mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload(document, changes));
}

fn rows(mesh: &Mesh, table: Table) -> Vec<Row> {
    mesh.nodes[0].store().rows(table, KeyRange::ALL, usize::MAX).unwrap()
}

/// Returns the size of the changes as reported by the node, and as found in its store.
fn counted_and_stored(mesh: &mut Mesh, space: SpaceId) -> (u64, u64) {
    let Ok(Reply::Status(status)) = mesh.request(0, LocalRequest::Status) else { panic!("no status") };
    let counted = status.spaces.iter().find(|report| report.id == space).expect("it holds the space").bytes;
    let deltas = rows(mesh, Table::Deltas).into_iter();
    let changes = deltas.flat_map(|(_, row)| record::<DeltaRecord>(&row, "delta record").unwrap().changes);
    (counted, changes.map(|change| change.len() as u64).sum())
}

fn size(changes: &[&Made]) -> u64 {
    changes.iter().map(|change| change.bytes.len() as u64).sum()
}

fn assert_sound(mesh: &Mesh) {
    let report = verify(mesh.nodes[0].store(), None).unwrap();
    assert!(report.is_sound(), "{:?}", report.findings);
}

#[test]
fn permanent_orphans_count_against_the_quota() {
    const QUOTA: u64 = 200_000;
    let (mut mesh, space, rogue) = start(21, Some(QUOTA));
    let small = rogue.change(1, 1, &[], vec![put("x", 1)]);
    let invented = ChangeHash([7; 32]);
    let text = "y".repeat(60_000);
    let large = rogue.change(2, 2, &[small.hash, invented], vec![put("y", text.as_str())]);
    for number in 0..10 {
        gossip(&mut mesh, &rogue, &format!("d/{number}"), &[&small, &large]);
    }
    let (counted, stored) = counted_and_stored(&mut mesh, space);
    assert_eq!(counted, stored);
    assert!((QUOTA..QUOTA + size(&[&small, &large])).contains(&stored), "{stored}");
}

#[test]
fn what_waits_is_counted_once_whatever_becomes_of_it() {
    let (mut mesh, space, rogue) = start(22, None);
    let other = Rogue::of(&mesh.nodes[1], space, 78);
    let awaited = other.change(1, 1, &[], vec![put("z", 1)]);
    let one = rogue.change(1, 1, &[], vec![put("x", 1)]);
    let two = altered(rogue.actor(), 2, 2, &[one.hash, awaited.hash], vec![put("y", 1)], |change| {
        change.time += 9;
    });
    gossip(&mut mesh, &rogue, "d", &[&one, &two]);
    let half = size(&[&one, &two]);
    assert_eq!(counted_and_stored(&mut mesh, space), (half, half));
    assert_sound(&mesh);

    // A record from a release that did not count orphaned bytes is valid, and a repair adds the count.
    let documents = rows(&mesh, Table::Documents);
    let known: DocumentRecord = record(&documents[0].1, "document record").unwrap();
    assert_eq!(known.time.0, 1_700_000_000_000, "that of the last change in history");
    let mut batch = WriteBatch::default();
    batch.put(Table::Documents, documents[0].0.clone(), encode(&DocumentRecord { pending: None, ..known }));
    mesh.nodes[0].commit(&batch);
    assert_sound(&mesh);
    let snapshot = mesh.nodes[0].store().snapshot().unwrap();
    let mut repairs = Vec::new();
    let report = verify(
        snapshot.as_ref(),
        Some(&mut |wrong| {
            repairs.push(wrong.repair.batch.clone());
            Ok(())
        }),
    );
    assert!(report.unwrap().is_sound());
    repairs.iter().for_each(|repair| mesh.nodes[0].commit(repair));
    assert_eq!(rows(&mesh, Table::Documents), documents);
    mesh.restart(0);
    assert_eq!(counted_and_stored(&mut mesh, space), (half, half));

    gossip(&mut mesh, &other, "d", &[&awaited]);
    let whole = half + size(&[&awaited]);
    assert_eq!(counted_and_stored(&mut mesh, space), (whole, whole));
    assert_eq!(mesh.document(0, space, "d").unwrap().0, r#"{"x":1,"y":1,"z":1}"#);
    assert_sound(&mesh);
}

#[test]
fn what_waited_and_comes_again_without_its_beginning_is_stored_once() {
    let (mut mesh, space, rogue) = start(25, None);
    let other = Rogue::of(&mesh.nodes[1], space, 78);
    let awaited = other.change(1, 1, &[], vec![put("z", 1)]);
    let one = rogue.change(1, 1, &[], vec![put("x", 1)]);
    let two = rogue.change(2, 2, &[one.hash, awaited.hash], vec![put("y", 1)]);
    let three = rogue.change(3, 3, &[two.hash], vec![put("w", 1)]);
    gossip(&mut mesh, &rogue, "d", &[&one, &two]);
    // Flood the orphan buffer, so that the waiting change is evicted from memory.
    let text = "y".repeat(ORPHAN_BYTES_PER_PEER_MAX / 4);
    let behind = rogue.change(2, 2, &[ChangeHash([7; 32])], vec![put("y", text.as_str())]);
    (0..5).for_each(|number| gossip(&mut mesh, &rogue, &format!("e/{number}"), &[&behind]));
    gossip(&mut mesh, &other, "d", &[&awaited]);
    let waits = size(&[&one, &two, &awaited]);
    assert_eq!(counted_and_stored(&mut mesh, space), (waits, waits));
    assert_eq!(mesh.document(0, space, "d").unwrap().0, r#"{"x":1,"z":1}"#);

    gossip(&mut mesh, &rogue, "d", &[&two, &three]);
    let whole = waits + size(&[&three]);
    assert_eq!(counted_and_stored(&mut mesh, space), (whole, whole));
    assert_sound(&mesh);
    mesh.restart(0);
    assert_eq!(mesh.document(0, space, "d").unwrap().0, r#"{"w":1,"x":1,"y":1,"z":1}"#);
}

#[test]
fn a_large_change_is_stored_once_however_often_it_is_signed() {
    let (mut mesh, space, rogue) = start(23, None);
    let mut changes: Vec<Made> = Vec::new();
    for seq in 1..=12 {
        let before: Vec<ChangeHash> = changes.last().map(|change| change.hash).into_iter().collect();
        let text = "y".repeat(if seq == 4 { 30_000 } else { 1 });
        changes.push(rogue.change(seq, seq, &before, vec![put(&format!("k{seq}"), text.as_str())]));
    }
    let changes: Vec<&Made> = changes.iter().collect();
    changes.windows(4).for_each(|run| gossip(&mut mesh, &rogue, "d", run));
    assert_eq!(counted_and_stored(&mut mesh, space), (size(&changes), size(&changes)));
    assert_sound(&mesh);
    mesh.restart(0);
    assert!(mesh.document(0, space, "d").unwrap().0.contains(r#""k12":"y""#));
}

#[test]
fn proofs_of_forks_get_no_more_than_the_changes_leave() {
    const QUOTA: u64 = 1_000_000;
    let (mut mesh, space, rogue) = start(24, Some(QUOTA));
    let [small, large] = [1, 1_000_000].map(|length| {
        let text = "x".repeat(length);
        rogue.change(1, 1, &[], vec![put("x", text.as_str())])
    });
    for number in 0..20 {
        for change in [&small, &large] {
            gossip(&mut mesh, &rogue, &format!("d/{number}"), &[change]);
        }
    }
    let proofs: u64 = rows(&mesh, Table::Forks).iter().map(|(_, proof)| proof.len() as u64).sum();
    assert!((QUOTA..=PROOF_BYTES_OVER_QUOTA_MAX).contains(&proofs), "{proofs}");
    assert!(counted_and_stored(&mut mesh, space).0 < QUOTA, "the space is full");
}
