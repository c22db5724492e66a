//! Tests repairing a running node's store during writes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use starling_crdt::store::{KeyRange, Store, Table, WriteBatch};
use starling_store::{RedbStore, StoreOptions};

use crate::support::directories::{on, stop};
use crate::support::{Node, until};

/// Corrupts a stopped node's store: a delta, a frontier and several derived rows.
fn harm(directory: &Path) {
    let mut store =
        RedbStore::open(&directory.join("store.redb"), StoreOptions::existing()).expect("a store");
    let reader = store.reader();
    let row_of = |table, name: &str| {
        let rows = reader.rows(table, KeyRange::ALL, usize::MAX).expect("rows");
        let holds = |key: &[u8]| key.windows(name.len()).any(|part| part == name.as_bytes());
        rows.into_iter().map(|(key, _)| key).find(|key| holds(key)).expect("a row of it")
    };
    let mut batch = WriteBatch::default();
    batch.put(Table::Deltas, row_of(Table::Deltas, "d/7"), b"no delta".to_vec());
    batch.put(Table::Documents, row_of(Table::Documents, "d/3"), b"no record".to_vec());
    batch.remove(Table::Documents, row_of(Table::Documents, "d/4"));
    batch.remove(Table::Changed, row_of(Table::Changed, "d/5"));
    batch.remove(Table::Frontiers, row_of(Table::Frontiers, "d/6"));
    store.commit(&batch).expect("it takes them");
}

#[test]
fn a_damaged_store_is_repaired_under_a_running_node_and_nobody_waits() {
    let directory = tempfile::tempdir().expect("a directory");
    let a = Node::start(&directory.path().join("a"), &["--name", "a"]);
    a.run(&["space", "create", "shop"]).expect(0);
    for number in 0..10 {
        a.run(&["put", &format!("d/{number}"), &format!("{{\"n\": {number}}}")]).expect(0);
    }
    let ticket = a.run(&["invite"]).expect(0).line().to_owned();
    let at = directory.path().join("b");
    let b = Node::start(&at, &["--name", "b", "--join", &ticket]);
    until("b holds all", Duration::from_secs(30), || b.run(&["ls", "--count"]).line() == "10");
    stop(b);
    harm(&at);

    let backup = directory.path().join("b.backup");
    let restored = directory.path().join("restored");
    on(&at, &["backup", &backup.display().to_string()]).expect(0);
    let reported = on(&restored, &["restore", &backup.display().to_string()]).expect(8);
    assert!(reported.stdout.contains("mended delta: ") && reported.stdout.contains("lost "), "{reported:?}");
    assert!(reported.stdout.contains("\nsound: 1 space, "), "{reported:?}");

    let b = Node::start(&at, &["--name", "b"]);
    let found = b.run(&["verify"]).expect(8);
    assert!(found.stdout.contains("wrong delta: ") && found.stdout.contains("d/7: "), "{}", found.stdout);
    let done = AtomicBool::new(false);
    let repaired = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0;
            while !done.load(Ordering::Relaxed) || written == 0 {
                b.run(&["put", &format!("d/{}", written % 7), &format!("{{\"w\": {written}}}")]).expect(0);
                written += 1;
            }
        });
        let repaired = b.run(&["verify", "--repair"]);
        done.store(true, Ordering::Relaxed);
        writer.join().expect("every write is taken");
        repaired
    });
    let repaired = repaired.expect(0);
    assert!(repaired.stdout.contains("mended delta: ") && repaired.stdout.contains("lost "), "{repaired:?}");
    assert!(repaired.stdout.contains("\nsound: 1 space, "), "{repaired:?}");
    assert!(repaired.stderr.contains("being fetched from other nodes"), "{repaired:?}");
    let aside = repaired.stderr.split_whitespace().find(|word| word.contains("aside-")).expect("a file");
    assert_eq!(fs::metadata(aside).expect("it is there").permissions().mode() & 0o777, 0o600);
    let moved = fs::read_to_string(aside).expect("text");
    let hex: String = b"no delta".iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(moved.contains("\"deltas\"") && moved.contains(&hex), "{moved}");

    until("b has d/7 again", Duration::from_secs(30), || b.run(&["get", "d/7", "/n"]).line() == "7");
    assert_eq!(b.run(&["ls", "--count"]).expect(0).line(), "10");
    b.run(&["forks", "--fail-if-any"]).expect(0);
    b.run(&["verify"]).expect(0);
    stop(b);
    on(&at, &["verify"]).expect(0);
}
