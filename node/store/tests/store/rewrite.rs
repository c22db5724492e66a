//! Rewriting a store's file: what it removes, what it keeps, and interruptions.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use starling_crdt::base::id::StoreId;
use starling_crdt::store::tables::REWRITE_KEY;
use starling_crdt::store::{KeyRange, Row, Store, StoreRead, Table, WriteBatch};
use starling_store::{OpenError, RedbStore, StoreOptions};

const ID: StoreId = StoreId([7; 16]);
const SECRET: &str = "correct-horse-battery-staple";

/// A store with rows for more than one batch of the copy, and a deleted secret.
fn store_with_erased_row(path: &Path) -> RedbStore {
    let mut store = RedbStore::open(path, StoreOptions::create(ID)).unwrap();
    let mut batch = WriteBatch::default();
    for table in Table::ALL {
        batch.put(table, Vec::new(), Vec::new());
        (0..=255).for_each(|key| batch.put(table, vec![key], vec![key; 1_300]));
    }
    store.commit(&batch).unwrap();
    let mut write = WriteBatch::default();
    let mut erase = WriteBatch::default();
    write.put(Table::Deltas, b"secret".to_vec(), SECRET.into());
    erase.remove(Table::Deltas, b"secret".to_vec());
    erase.put(Table::Meta, REWRITE_KEY.to_vec(), Vec::new());
    store.commit(&write).and_then(|()| store.commit(&erase)).unwrap();
    store
}

fn rows(store: &RedbStore) -> Vec<Row> {
    Table::ALL.into_iter().flat_map(|table| store.rows(table, KeyRange::ALL, usize::MAX).unwrap()).collect()
}

fn holds_secret(path: &Path) -> bool {
    String::from_utf8_lossy(&fs::read(path).unwrap()).contains(SECRET)
}

#[test]
fn a_rewrite_keeps_rows_id_mode_and_lock_but_not_deleted_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let target = directory.path().join("elsewhere");
    symlink(&target, &path).unwrap();
    let mut store = store_with_erased_row(&path);
    fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
    // Only root can give the file away.
    let _ = std::os::unix::fs::chown(&target, Some(65_534), Some(65_534));
    let access = || target.metadata().map(|file| (file.mode(), file.uid(), file.gid())).unwrap();
    let mut expected = rows(&store);
    let access_before = access();
    expected.retain(|(key, _)| key != REWRITE_KEY);
    assert!(holds_secret(&target));

    store.rewrite().unwrap();
    assert!(!holds_secret(&target) && path.is_symlink() && rows(&store) == expected);
    assert_eq!((store.store_id(), access()), (ID, access_before));
    assert!(matches!(RedbStore::open(&path, StoreOptions::existing()), Err(OpenError::AlreadyOpen { .. })));
    store.keep_reserve();
    assert!(directory.path().join("store.redb.reserve").exists());

    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, b"later".to_vec(), vec![1]);
    store.commit(&batch).unwrap();
    drop(store);
    let reopened = RedbStore::open(&path, StoreOptions::existing()).unwrap();
    assert_eq!(reopened.value(Table::Meta, b"later"), Ok(Some(vec![1])));
}

#[test]
fn a_failed_or_interrupted_rewrite_leaves_a_whole_store_and_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let [path, temporary] = ["store.redb", "store.redb.rewriting"].map(|name| directory.path().join(name));
    let mut store = store_with_erased_row(&path);
    let before = rows(&store);
    fs::create_dir(&temporary).unwrap();
    assert!(store.rewrite().is_err() && rows(&store) == before);
    fs::remove_dir(&temporary).unwrap();

    // A kill before the rename leaves the old file unclosed, and any part of a new one.
    let old = fs::read(&path).unwrap();
    drop(store);
    for written in [0, old.len() / 2, old.len()] {
        fs::write(&path, &old).unwrap();
        fs::write(&temporary, &old[..written]).unwrap();
        let mut store = RedbStore::open(&path, StoreOptions::existing()).unwrap();
        assert!(rows(&store) == before);
        store.rewrite().unwrap();
        assert!(!temporary.exists() && !holds_secret(&path));
        assert_eq!(rows(&store).len(), before.len() - 1);
    }
}
