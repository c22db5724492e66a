//! Replicas work from snapshots of long histories, and show what the whole history would.

use std::ops::Range;
use std::time::Duration;

use sha2::{Digest, Sha256};
use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, Input, LocalRequest, RequestTicket, Write};
use starling_crdt::store::{KeyRange, Table, WriteBatch};
use starling_crdt::view::Reader;
use starling_testkit::mesh::Mesh;

fn name() -> DocumentName {
    "status".parse().unwrap()
}

fn write(space: SpaceId, value: i64) -> LocalRequest {
    let edit = Edit::Set { pointer: "/seen".parse().unwrap(), value: Json::Integer(value) };
    LocalRequest::write(Write {
        space,
        document: name(),
        edit,
        condition: Condition::default(),
        request_id: None,
    })
}

fn rewrite(mesh: &mut Mesh, node: usize, space: SpaceId, values: Range<i64>) {
    assert!(mesh.batch(node, values.map(|value| write(space, value)).collect()).iter().all(Result::is_ok));
}

/// Compares a read from the newest usable snapshot with the whole history. Returns how many changes no snapshot has.
#[track_caller]
fn replayed(mesh: &Mesh, node: usize, space: SpaceId, expected: &str) -> usize {
    let reader = Reader::new(mesh.nodes[node].store().snapshot().unwrap(), 1 << 30);
    let recent = reader.recent(space, &name(), |view, _| view.document().clone(), |_| true).unwrap().0;
    let whole = reader.view(space, &name(), |view, _| view.document().clone()).unwrap().0;
    assert_eq!((recent.heads(), recent.conflicts()), (whole.heads(), whole.conflicts()));
    assert_eq!([&recent, &whole].map(|document| document.read(None, None).unwrap().to_text()), [expected; 2]);
    assert_eq!(whole.timeline(None).unwrap().len(), recent.changes());
    // A snapshot's key ends in its number of changes, and sorts after the other cache rows.
    let newest =
        cache_keys(mesh, node).pop().and_then(|key| key.last_chunk().copied()).map(u64::from_be_bytes);
    recent.changes() - newest.unwrap() as usize
}

/// The keys of the cache rows that belong to documents.
fn cache_keys(mesh: &Mesh, node: usize) -> Vec<Vec<u8>> {
    let rows = mesh.nodes[node].store().rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap();
    rows.into_iter().map(|(key, _)| key).filter(|key| key.starts_with(b"cache/") && key[10] <= 3).collect()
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
        assert!(replayed(&mesh, 0, space, r#"{"l":[1,2],"seen":-2}"#) <= 1, "a new snapshot is taken");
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
fn a_few_large_changes_get_a_summary_and_stay_readable() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "status", r#"{"l":[1]}"#);
    mesh.run(Duration::from_secs(1));
    mesh.partition(&[0], &[1]);
    let mut versions = Vec::new();
    for letter in 'a'..='k' {
        mesh.set(0, space, "status", "/seen", &format!("{:?}", letter.to_string().repeat(900_000)));
        versions.push(mesh.document(0, space, "status").unwrap());
    }
    mesh.restart(0);
    let reader = &mesh.nodes[0].reader;
    let summarised = reader.long_documents(space, mesh.clock().wall).unwrap()[0].bytes;
    assert_eq!(summarised / 900_000, 10, "every fifth change saves the summary");
    for (value, heads) in versions {
        let named = reader.changes_named(space, &name(), &heads[0].to_string()[..12]).unwrap();
        assert_eq!(named.as_ref(), Some(&heads));
        let version = reader.version(space, &name(), &heads).unwrap().unwrap();
        assert!(version.read(None, None).unwrap().to_text() == value);
    }
    mesh.set(0, space, "status", "/seen", "-1");
    mesh.set(1, space, "status", "/l/-", "2");
    mesh.heal();
    mesh.run(Duration::from_secs(30));
    mesh.assert_shown(&[0, 1], space, "status", Some(r#"{"l":[1,2],"seen":-1}"#));
    assert_eq!(verify(mesh.nodes[0].store(), None).unwrap().findings, []);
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
    mesh.assert_shown(&[1], space, "status", Some(r#"{"safe":true}"#));
    rewrite(&mut mesh, 1, space, 0..520);
    mesh.restart(1);
    mesh.set(1, space, "status", "/seen", "-1");
    assert_eq!(replayed(&mesh, 1, space, r#"{"safe":true,"seen":-1}"#), 1, "a quarantine stops no snapshot");
    assert_eq!(verify(mesh.nodes[1].store(), None).unwrap().findings, []);
}

#[test]
fn leaving_a_space_removes_its_cache() {
    let (mut mesh, space) = parted();
    assert_eq!(cache_keys(&mesh, 0).len(), 3);
    mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.run(Duration::from_secs(5));
    assert!(mesh.nodes[0].backup().iter().all(|(_, key, _)| !key.starts_with(b"cache/")));
}

/// Leaves the store as release 0.1.0 would have written it.
fn restart_without_cache(mesh: &mut Mesh) {
    let mut batch = WriteBatch::default();
    cache_keys(mesh, 0).into_iter().for_each(|key| batch.remove(Table::Meta, key));
    mesh.nodes[0].commit(&batch);
    mesh.restart(0);
}

#[test]
fn a_released_store_gains_its_cache_unasked() {
    let (mut mesh, space) = parted();
    restart_without_cache(&mut mesh);
    mesh.run(Duration::from_secs(10));
    assert_eq!(replayed(&mesh, 0, space, r#"{"l":[1],"seen":519}"#), 0);
    let long = mesh.nodes[0].reader.long_documents(space, mesh.clock().wall).unwrap();
    assert_eq!((&long[0].name, long[0].bytes_per_day), (&name(), 24 * long[0].bytes));
}

#[test]
fn writes_wait_in_order_for_a_slow_load_and_other_documents_do_not() {
    let (mut mesh, space) = parted();
    rewrite(&mut mesh, 0, space, 0..3_600);
    restart_without_cache(&mut mesh);
    assert!(mesh.nodes[0].replica.take_loads().is_empty());
    // First the history is loaded, then the document.
    for ticket in [1_000_001, 1_000_002] {
        mesh.give(0, Input::Local { ticket: RequestTicket(ticket), request: write(space, ticket as i64) });
        mesh.put(0, space, "other", "{}");
        assert!(mesh.nodes[0].replies.is_empty());
        let loads = mesh.nodes[0].replica.take_loads().into_iter();
        let [loaded]: [Input; 1] =
            Vec::from_iter(loads.map(|load| load.run(mesh.nodes[0].store()))).try_into().unwrap();
        mesh.send(0, loaded);
        mesh.run(Duration::from_millis(10));
    }
    assert_eq!(mesh.nodes[0].replies.values().filter(|reply| reply.is_ok()).count(), 2);
    assert_eq!(replayed(&mesh, 0, space, r#"{"l":[1],"seen":1000002}"#), 2);
}

#[test]
fn a_transaction_waits_whole_for_a_slow_load() {
    let (mut mesh, space) = parted();
    rewrite(&mut mesh, 0, space, 0..3_600);
    restart_without_cache(&mut mesh);
    assert!(mesh.nodes[0].replica.take_loads().is_empty());
    let LocalRequest::Write(slow) = write(space, -1) else { unreachable!() };
    let other: DocumentName = "other".parse().unwrap();
    let slow = slow.writes[0].outline.clone();
    let writes = vec![Write { document: other.clone(), ..slow.clone() }.into(), slow.into()];
    mesh.send(
        0,
        Input::Local {
            ticket: RequestTicket(1_000_001),
            request: starling_crdt::replica::WriteRequest::transaction(writes, Default::default()).into(),
        },
    );
    mesh.run(Duration::from_millis(10));
    for _part in ["history", "view"] {
        assert!(mesh.nodes[0].reader.document(space, &other).is_err());
        let loaded = mesh.nodes[0].replica.take_loads().remove(0).run(mesh.nodes[0].store());
        mesh.send(0, loaded);
        mesh.run(Duration::from_millis(10));
    }
    assert!(
        mesh.nodes[0].replies[&1_000_001].is_ok() && mesh.nodes[0].reader.document(space, &other).is_ok()
    );
    assert_eq!(replayed(&mesh, 0, space, r#"{"l":[1],"seen":-1}"#), 1);
}

#[test]
fn verify_finds_a_snapshot_with_a_right_checksum_and_a_wrong_value() {
    let (mut mesh, _) = parted();
    let key = cache_keys(&mesh, 0).pop().unwrap();
    let mut row = mesh.nodes[0].store().value(Table::Meta, &key).unwrap().unwrap();
    let member = row.windows(4).rposition(|bytes| bytes == b"seen").unwrap();
    row[member] = b'b';
    let checksum = Sha256::new().chain_update(&key).chain_update(&row[16..]).finalize();
    row[..16].copy_from_slice(&checksum[..16]);
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, key, row);
    mesh.nodes[0].commit(&batch);
    let findings = verify(mesh.nodes[0].store(), None).unwrap().findings;
    assert!(matches!(&findings[..], [only] if only.what.contains("differs from history")), "{findings:?}");
}

#[test]
fn an_old_version_is_built_without_the_changes_after_it_or_beside_it() {
    let (mut mesh, space) = parted();
    mesh.run(Duration::from_secs(2));
    mesh.set(1, space, "status", "/l/-", "2");
    mesh.heal();
    mesh.run(Duration::from_secs(10));
    rewrite(&mut mesh, 0, space, 0..3);
    let reader = &mesh.nodes[0].reader;
    let whole = reader.view(space, &name(), |view, _| view.document().clone()).unwrap().0;
    let timeline = whole.timeline(None).unwrap();
    for change in [0, 3, 200, 522, 523, 524].map(|rank| timeline[rank]) {
        let found = reader.changes_named(space, &name(), &change.hash.to_string()[..7]).unwrap();
        assert_eq!(found, Some(vec![change.hash]));
        let version = reader.version(space, &name(), &[change.hash]).unwrap().unwrap();
        assert_eq!(version.read(None, None), whole.read(None, Some(&[change.hash])));
        let version = reader.version_at(space, &name(), change.time_seconds).unwrap().unwrap();
        assert_eq!(version.heads(), whole.heads_up_to(change.time_seconds));
    }
    assert_eq!(reader.changes_named(space, &name(), "deadbeef00").unwrap(), Some(Vec::new()));
    assert_eq!(reader.version_at(space, &name(), 0).unwrap().unwrap().heads(), []);
}
