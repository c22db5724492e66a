//! The store keeps each document's current value, and no value that was removed.

use std::time::Duration;

use sha2::{Digest, Sha256};
use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::SpaceId;
use starling_crdt::document::Edit;
use starling_crdt::replica::LocalRequest;
use starling_crdt::store::{KeyRange, Row, Table, WriteBatch};
use starling_crdt::view::ValueRow;
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

use crate::retention::holds;

const FIRST: &str = r#"{"card":"4111-1111","n":1}"#;

fn wait(mesh: &mut Mesh, seconds: u64) {
    mesh.run(Duration::from_secs(seconds));
}

fn row(mesh: &Mesh, node: usize, space: SpaceId, name: &str) -> Option<ValueRow> {
    let reader = &mesh.nodes[node].reader;
    let name = name.parse().unwrap();
    ValueRow::current(
        reader.store(),
        reader.space(space).unwrap().index,
        &name,
        &reader.document(space, &name).ok()?,
    )
}

fn text(mesh: &Mesh, node: usize, space: SpaceId) -> Option<String> {
    row(mesh, node, space, "doc")?.text
}

/// The first node's row, current or not.
fn stored(mesh: &Mesh) -> Option<Row> {
    let rows = mesh.nodes[0].store().rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap();
    rows.into_iter().find(|(key, _)| key.starts_with(b"cache/") && key.ends_with(b"\x03doc\0"))
}

fn written(nodes: u8) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(nodes, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "doc", "{}");
    mesh.put(0, space, "doc", FIRST);
    wait(&mut mesh, 1);
    (mesh, space)
}

#[test]
fn a_quiet_document_gets_a_row_while_another_keeps_changing() {
    let (mut mesh, space) = written(2);
    mesh.put(0, space, "tiny", "{}");
    for second in 0..8 {
        mesh.set(second % 2, space, "busy", "/n", &second.to_string());
        wait(&mut mesh, 1);
    }
    for node in 0..2 {
        assert_eq!(text(&mesh, node, space).unwrap(), FIRST);
        assert_eq!(["tiny", "busy"].map(|name| row(&mesh, node, space, name)), [None, None]);
    }
}

#[test]
fn a_stale_row_is_ignored_and_replaced_after_ten_minutes_or_by_compaction() {
    let (mut mesh, space) = written(1);
    wait(&mut mesh, 6);
    let first = stored(&mesh).unwrap();
    for round in 0..5 {
        mesh.put(0, space, "doc", &format!(r#"{{"n":{round}}}"#));
        wait(&mut mesh, 10);
        assert_eq!((text(&mesh, 0, space), stored(&mesh).as_ref()), (None, Some(&first)));
    }
    wait(&mut mesh, 670);
    assert_eq!(text(&mesh, 0, space).unwrap(), r#"{"n":4}"#);
    mesh.put(0, space, "doc", "{}");
    mesh.request_later(0, LocalRequest::Compact, Duration::from_secs(1)).unwrap();
    assert_eq!(text(&mesh, 0, space).unwrap(), "{}");
    mesh.write(0, space, "doc", Edit::Remove).unwrap();
    assert_eq!(stored(&mesh), None);
}

#[test]
fn compaction_stores_rows_again_once_the_disk_has_recovered() {
    let (mut mesh, space) = written(1);
    mesh.nodes[0].store_now(How::Loses);
    wait(&mut mesh, 6);
    mesh.nodes[0].store_now(How::Works);
    assert_eq!(stored(&mesh), None);
    wait(&mut mesh, 120);
    assert_eq!(text(&mesh, 0, space).unwrap(), FIRST);
    mesh.put(0, space, "doc", "{}");
    mesh.request_later(0, LocalRequest::Compact, Duration::from_secs(1)).unwrap();
    assert_eq!(text(&mesh, 0, space).unwrap(), "{}");
}

#[test]
fn a_large_value_keeps_only_its_conflict_flag() {
    let (mut mesh, space) = written(2);
    mesh.set(0, space, "doc", "/n", "2");
    mesh.set(1, space, "doc", "/n", "3");
    mesh.set(1, space, "doc", "/large", &format!("{:?}", "x".repeat(64 * 1024)));
    wait(&mut mesh, 10);
    let row = row(&mesh, 0, space, "doc").unwrap();
    assert_eq!((row.has_conflicts, row.text), (true, None));
}

#[test]
fn a_store_without_rows_gains_them_after_a_start_and_a_prune() {
    let (mut mesh, space) = written(1);
    mesh.restart(0);
    assert_eq!(stored(&mesh), None);
    wait(&mut mesh, 6);
    assert_eq!(text(&mesh, 0, space).unwrap(), FIRST);
    mesh.put(0, space, "doc", "{}");
    mesh.set_retention(space, [10, 100], &[0]);
    wait(&mut mesh, 60);
    assert!(!holds(&mesh, 0, "4111-1111"));
    assert_eq!(text(&mesh, 0, space).unwrap(), "{}");
}

#[test]
fn a_row_with_a_revoked_value_does_not_count() {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "doc", "{}");
    wait(&mut mesh, 1);
    mesh.partition(&[0], &[1, 2]);
    mesh.put(2, space, "doc", FIRST);
    wait(&mut mesh, 10);
    assert_eq!(text(&mesh, 1, space).unwrap(), FIRST);
    mesh.revoke(0, space, 2).unwrap();
    mesh.heal();
    wait(&mut mesh, 60);
    assert_eq!(text(&mesh, 1, space), None);
    wait(&mut mesh, 670);
    assert_eq!(text(&mesh, 1, space).unwrap(), "{}");
}

#[test]
fn a_row_that_was_computed_before_an_erasure_is_not_stored_after_it() {
    let (mut mesh, space) = written(1);
    assert!(mesh.nodes[0].replica.take_loads().is_empty());
    wait(&mut mesh, 6);
    let late = mesh.nodes[0].replica.take_loads().remove(0).run(mesh.nodes[0].store());
    mesh.put(0, space, "doc", "{}");
    mesh.erase(0, space, "doc");
    for _ in 0..10 {
        for load in mesh.nodes[0].replica.take_loads() {
            mesh.send(0, load.run(mesh.nodes[0].store()));
        }
        wait(&mut mesh, 1);
    }
    mesh.send(0, late);
    wait(&mut mesh, 1);
    assert!(!holds(&mesh, 0, "4111-1111"));
}

#[test]
fn verify_finds_a_wrong_value_with_or_without_a_right_checksum() {
    for is_sealed in [false, true] {
        let (mut mesh, space) = written(1);
        wait(&mut mesh, 6);
        assert_eq!(verify(mesh.nodes[0].store(), None).unwrap().findings, []);
        let (key, mut row) = stored(&mesh).unwrap();
        *row.iter_mut().rfind(|byte| **byte == b'1').unwrap() = b'2';
        if is_sealed {
            let checksum = Sha256::new().chain_update(&key).chain_update(&row[16..]).finalize();
            row[..16].copy_from_slice(&checksum[..16]);
        }
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, key, row);
        mesh.nodes[0].commit(&batch);
        assert_eq!(text(&mesh, 0, space).is_some(), is_sealed);
        let findings = verify(mesh.nodes[0].store(), None).unwrap().findings;
        assert!(matches!(&findings[..], [only] if only.code == "cache"), "{findings:?}");

        let damage = starling_crdt::admin::verify::Damage::Document(space, "doc".parse().unwrap());
        mesh.request(0, LocalRequest::Repair { damage, kept: Default::default() }).unwrap();
        wait(&mut mesh, 6);
        assert_eq!(text(&mesh, 0, space).unwrap(), FIRST);
    }
}
