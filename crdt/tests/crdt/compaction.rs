//! Compaction: for any history, merged deltas build, sync and verify like the originals.

use std::time::Duration;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX};
use starling_crdt::document::Edit;
use starling_crdt::replica::{Compacted, LocalRequest, Reply};
use starling_crdt::store::tables::{DeltaRecord, record};
use starling_crdt::store::{KeyRange, Table, WriteBatch};
use starling_testkit::mesh::Mesh;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn deltas(mesh: &Mesh, index: usize) -> Vec<DeltaRecord> {
    let rows = mesh.nodes[index].store().rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap();
    rows.into_iter().map(|(_, value)| record(&value, "delta record").unwrap()).collect()
}

fn compact(mesh: &mut Mesh, index: usize) -> Compacted {
    match mesh.request_later(index, LocalRequest::Compact, seconds(5)) {
        Ok(Reply::Compacted(compacted)) => compacted,
        other => panic!("{other:?}"),
    }
}

fn assert_sound(mesh: &Mesh, index: usize) {
    let report = verify(mesh.nodes[index].store(), None).unwrap();
    assert!(report.is_sound(), "node {index}: {:?}", report.findings);
}

/// Writes by all nodes, in turns and at random, with partitions and restarts in between.
fn live(mesh: &mut Mesh, space: SpaceId, rounds: u64) {
    let nodes = mesh.nodes.len();
    for round in 0..rounds {
        let index = mesh.draws.below(nodes);
        let name = format!("d/{}", mesh.draws.below(3));
        match mesh.draws.below(20) {
            0 => drop(mesh.write(index, space, &name, Edit::Remove)),
            1 => {
                let text = "x".repeat(20_000 + mesh.draws.below(30_000));
                mesh.put(index, space, &name, &format!("{{\"long\": \"{text}{round}\"}}"));
            }
            2 => {
                mesh.partition(&[0], &[1, 2]);
            }
            3 => mesh.heal(),
            4 => {
                mesh.restart(index);
                mesh.connect_all();
            }
            _ => {
                mesh.put(index, space, &name, &format!("{{\"n\": {round}}}"));
            }
        }
        if mesh.draws.below(3) == 0 {
            mesh.run(Duration::from_millis(200));
        }
    }
}

#[test]
fn any_history_compacted_builds_serves_and_verifies_the_same() {
    for seed in 0..12 {
        let mut mesh = Mesh::new(3, seed);
        let space = mesh.shared_space();
        live(&mut mesh, space, 80);
        // Node 2 falls behind, so that its frontiers point into the middle of merged deltas.
        mesh.heal();
        mesh.run(seconds(60));
        mesh.partition(&[2], &[0, 1]);
        for round in 0..30 {
            mesh.put(0, space, "d/0", &format!("{{\"late\": {round}}}"));
        }
        mesh.run(seconds(60));
        let before = deltas(&mesh, 0).len();
        let contents = mesh.contents(0, space);
        let compacted = compact(&mut mesh, 0);
        let after = deltas(&mesh, 0);
        assert_eq!(
            (compacted.deltas_before, compacted.deltas_after),
            (before as u64, after.len() as u64),
            "seed {seed}"
        );
        assert!(
            after.len() < before && compacted.bytes_after < compacted.bytes_before,
            "seed {seed}: {compacted:?}"
        );
        assert_eq!(compacted.refused, 0);
        for delta in &after {
            let bytes: usize = delta.changes.iter().map(|change| change.len()).sum();
            assert!(delta.changes.len() <= DELTA_CHANGES_MAX);
            assert!(bytes <= DELTA_BYTES_MAX || delta.changes.len() == 1);
        }
        assert_sound(&mesh, 0);
        assert_eq!(mesh.contents(0, space), contents, "seed {seed}");
        mesh.restart(0);
        assert_eq!(mesh.contents(0, space), contents, "seed {seed}");
        // Node 1 is disconnected, so node 2 gets everything it lacks from merged deltas.
        mesh.cut.clear();
        mesh.connect(0, 2);
        mesh.run(seconds(60));
        assert_eq!(mesh.contents(2, space), contents, "seed {seed}");
        assert_sound(&mesh, 2);
        compact(&mut mesh, 2);
        assert_sound(&mesh, 2);
        mesh.connect_all();
        mesh.put(1, space, "d/1", "{\"end\": true}");
        mesh.run(seconds(60));
        mesh.assert_converged(space);
    }
}

#[test]
fn a_node_that_knows_nothing_catches_up_from_merged_deltas_alone() {
    let mut mesh = Mesh::new(2, 50);
    let space = mesh.create_space(0);
    for round in 0..200 {
        mesh.put(0, space, "d", &format!("{{\"n\": {round}}}"));
    }
    let compacted = compact(&mut mesh, 0);
    assert_eq!((compacted.documents, compacted.deltas_before, compacted.deltas_after), (1, 200, 4));
    let ticket = mesh.invite(0, space, starling_crdt::charter::Role::Writer);
    mesh.connect_all();
    mesh.request(1, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.run(seconds(30));
    mesh.assert_converged(space);
    assert_sound(&mesh, 1);
}

#[test]
fn an_idle_node_compacts_once_and_then_writes_nothing() {
    let mut mesh = Mesh::new(1, 51);
    let space = mesh.create_space(0);
    for round in 0..100 {
        mesh.put(0, space, "d", &format!("{{\"n\": {round}}}"));
    }
    mesh.run(seconds(500));
    assert_eq!(deltas(&mesh, 0).len(), 100);
    mesh.run(seconds(300));
    assert_eq!(deltas(&mesh, 0).len(), 2);
    let row = mesh.nodes[0].store().value(Table::Meta, b"replica").unwrap();
    mesh.run(seconds(3_600));
    assert_eq!(mesh.nodes[0].store().value(Table::Meta, b"replica").unwrap(), row, "it wrote although idle");
    mesh.put(0, space, "d", "{}");
    mesh.run(seconds(1_300));
    assert_eq!(deltas(&mesh, 0).len(), 2);
}

#[test]
fn a_busy_node_still_compacts() {
    let mut mesh = Mesh::new(1, 54);
    let space = mesh.create_space(0);
    mesh.run(seconds(590));
    for round in 0..700 {
        mesh.put(0, space, "d", &format!("{{\"n\": {round}}}"));
        mesh.run(Duration::from_millis(900));
    }
    let left = deltas(&mesh, 0).len();
    assert!(left < 100, "{left} of 700 are left after twenty minutes");
}

#[test]
fn nothing_that_cannot_be_verified_is_merged() {
    let mut mesh = Mesh::new(1, 52);
    let space = mesh.create_space(0);
    for round in 0..10 {
        mesh.put(0, space, "d", &format!("{{\"n\": {round}}}"));
    }
    let (key, value) = mesh.nodes[0].store().last_row(Table::Deltas, KeyRange::ALL).unwrap().unwrap();
    let mut last: DeltaRecord = record(&value, "delta record").unwrap();
    last.signature[0] ^= 1;
    let mut batch = WriteBatch::default();
    batch.put(Table::Deltas, key, starling_crdt::base::codec::encode(&last));
    mesh.nodes[0].commit(&batch);
    let compacted = compact(&mut mesh, 0);
    assert_eq!((compacted.refused, compacted.deltas_before, compacted.deltas_after), (1, 10, 10));
    assert_eq!(deltas(&mesh, 0).len(), 10);
}

#[test]
fn a_damaged_delta_keeps_no_other_document_from_being_compacted() {
    let mut mesh = Mesh::new(1, 53);
    let space = mesh.create_space(0);
    for round in 0..10 {
        mesh.put(0, space, "a", &format!("{{\"n\": {round}}}"));
        mesh.put(0, space, "b", &format!("{{\"n\": {round}}}"));
    }
    let rows = |mesh: &Mesh| mesh.nodes[0].store().rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap();
    let (first, _) = rows(&mesh).remove(0);
    mesh.nodes[0].damage(Table::Deltas, first);
    let compacted = compact(&mut mesh, 0);
    assert_eq!((compacted.documents, compacted.refused), (2, 1));
    assert_eq!((compacted.deltas_before, compacted.deltas_after, rows(&mesh).len()), (10, 1, 11));
    assert!(mesh.nodes[0].effects.iter().any(|effect| effect.contains("StoreFault")));
}
