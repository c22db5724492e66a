//! Replicas work from snapshots of long histories, and show what the whole history would.

use std::ops::Range;
use std::time::Duration;

use starling_crdt::document::{Edit, Json};
use starling_crdt::id::{DocumentName, SpaceId};
use starling_crdt::replica::{Condition, LocalRequest, Write};
use starling_crdt::store::{KeyRange, Table};
use starling_crdt::verify::verify;
use starling_crdt::view::Reader;
use starling_testkit::mesh::Mesh;

fn name() -> DocumentName {
    "status".parse().unwrap()
}

fn rewrite(mesh: &mut Mesh, node: usize, space: SpaceId, values: Range<i64>) {
    let write = |value| {
        let edit = Edit::Set { pointer: "/seen".parse().unwrap(), value: Json::Integer(value) };
        LocalRequest::Write(Box::new(Write {
            space,
            document: name(),
            edit,
            condition: Condition::default(),
            request_id: None,
        }))
    };
    assert!(mesh.batch(node, values.map(write).collect()).iter().all(Result::is_ok));
}

/// Compares a read from the newest usable snapshot with the whole history. Returns how many changes the read replayed.
#[track_caller]
fn replayed(mesh: &Mesh, node: usize, space: SpaceId, expected: &str) -> usize {
    let reader = Reader::new(mesh.nodes[node].store().snapshot().unwrap(), 1 << 30);
    let recent = reader.recent(space, &name(), |view, _| view.document().clone(), |_| true).unwrap().0;
    let whole = reader.view(space, &name(), |view, _| view.document().clone()).unwrap().0;
    assert_eq!((recent.heads(), recent.conflicts()), (whole.heads(), whole.conflicts()));
    assert_eq!([&recent, &whole].map(|document| document.read(None, None).unwrap().to_text()), [expected; 2]);
    assert_eq!(whole.timeline(None).unwrap().len(), recent.changes());
    recent.timeline(None).unwrap().len()
}

fn cache_keys(mesh: &Mesh, node: usize) -> Vec<Vec<u8>> {
    let rows = mesh.nodes[node].store().rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap();
    rows.into_iter().map(|(key, _)| key).filter(|key| key.starts_with(b"cache/")).collect()
}

/// Node 1 is cut off after the first write, and node 0 writes enough for a snapshot and restarts.
fn parted() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "status", r#"{"l":[1]}"#);
    mesh.run(Duration::from_secs(1));
    mesh.partition(&[0], &[1]);
    rewrite(&mut mesh, 0, space, 0..520);
    mesh.restart(0);
    (mesh, space)
}

#[test]
fn a_change_from_before_the_snapshot_is_merged_even_if_the_cache_is_damaged() {
    // None, the summary, the hashes, the snapshot.
    for damaged in [None, Some(0), Some(1), Some(2)] {
        let (mut mesh, space) = parted();
        if let Some(row) = damaged {
            let key = cache_keys(&mesh, 0).remove(row);
            mesh.nodes[0].damage(Table::Meta, key);
        }
        assert_eq!(verify(mesh.nodes[0].store(), None).unwrap().is_sound(), damaged.is_none());
        mesh.set(0, space, "status", "/seen", "-1");
        assert!(replayed(&mesh, 0, space, r#"{"l":[1],"seen":-1}"#) <= 1);
        mesh.set(1, space, "status", "/l/-", "2");
        mesh.heal();
        mesh.run(Duration::from_secs(10));
        mesh.set(0, space, "status", "/seen", "-2");
        assert_eq!(replayed(&mesh, 0, space, r#"{"l":[1,2],"seen":-2}"#), 0, "a new snapshot is taken");
        assert_eq!(verify(mesh.nodes[0].store(), None).unwrap().findings, []);
    }
}

#[test]
fn a_version_from_before_the_snapshot_can_be_read_and_written_on() {
    let (mut mesh, space) = parted();
    let (first, heads) = mesh.document(1, space, "status").unwrap();
    let reader = &mesh.nodes[0].reader;
    let read =
        reader.recent(space, &name(), |view, _| view.document().read(None, Some(&heads)), Result::is_ok);
    assert_eq!(read.unwrap().0.unwrap().to_text(), first);
    let put = Edit::Put { value: Json::parse(r#"{"l":[1,2]}"#).unwrap(), base: Some(heads) };
    mesh.write(0, space, "status", put).unwrap();
    assert_eq!(replayed(&mesh, 0, space, r#"{"l":[1,2],"seen":519}"#), 1);
}

#[test]
fn a_snapshot_with_revoked_changes_is_not_used() {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "status", "{}");
    mesh.run(Duration::from_secs(1));
    mesh.partition(&[0], &[1, 2]);
    rewrite(&mut mesh, 2, space, 0..520);
    mesh.run(Duration::from_secs(20));
    assert_eq!(replayed(&mesh, 1, space, r#"{"seen":519}"#), 0, "a node that only receives has one too");
    mesh.revoke(0, space, 2).unwrap();
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    mesh.set(1, space, "status", "/safe", "true");
    assert_eq!(replayed(&mesh, 1, space, r#"{"safe":true}"#), 2);
}

#[test]
fn leaving_a_space_removes_its_cache() {
    let (mut mesh, space) = parted();
    assert_eq!(cache_keys(&mesh, 0).len(), 3);
    mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.run(Duration::from_secs(5));
    assert_eq!(cache_keys(&mesh, 0).len(), 0);
}
