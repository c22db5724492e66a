//! Problems with a store's file, and the errors that the operator sees.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use redb::{Database, TableDefinition};
use sha2::{Digest, Sha256};
use starling_crdt::base::id::StoreId;
use starling_crdt::store::tables::NEEDS_0_9_KEY;
use starling_crdt::store::{KeyRange, Store, StoreError, StoreRead, Table, WriteBatch};
use starling_store::backend::{LossyBackend, Operation};
use starling_store::{OpenError, RedbStore, SCHEMA_VERSION, StoreOptions};

fn options() -> StoreOptions {
    StoreOptions::create(StoreId([9; 16]))
}

#[test]
fn a_new_file_is_for_its_owner_only() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let _store = RedbStore::open(&path, options()).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_file_keeps_its_rows_and_its_id() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let mut batch = WriteBatch::default();
    batch.put(Table::Spaces, b"k".to_vec(), b"v".to_vec());
    RedbStore::open(&path, options()).unwrap().commit(&batch).unwrap();
    let store = RedbStore::open(&path, StoreOptions::existing()).unwrap();
    assert_eq!(store.store_id(), StoreId([9; 16]));
    assert_eq!(store.value(Table::Spaces, b"k").unwrap().as_deref(), Some(&b"v"[..]));
}

#[test]
fn a_second_handle_is_refused_until_the_first_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let store = RedbStore::open(&path, options()).unwrap();
    let refused = RedbStore::open(&path, options()).err().unwrap();
    assert!(matches!(refused, OpenError::AlreadyOpen { .. }), "{refused}");
    assert!(refused.to_string().contains("in use by another node"), "{refused}");
    drop(store);
    RedbStore::open(&path, options()).unwrap();
}

/// The child process of the tests below. Does nothing unless the environment gives it a path.
#[test]
fn as_the_second_process() {
    if let Ok(path) = std::env::var("STARLING_STORE_TEST_SECOND") {
        println!("second process: {:?}", RedbStore::open(path.as_ref(), options()).err());
    }
}

fn second_process(program: &Path, path: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .args(["--exact", "open::as_the_second_process", "--nocapture"])
        .env("STARLING_STORE_TEST_SECOND", path);
    command
}

#[test]
fn a_second_process_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let _store = RedbStore::open(&path, options()).unwrap();
    let output = second_process(&std::env::current_exe().unwrap(), &path).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("second process: Some(AlreadyOpen"),
        "{output:?}"
    );
}

#[test]
fn a_file_of_another_user_is_named_as_such() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    drop(RedbStore::open(&path, options()).unwrap());
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    if fs::metadata(&path).unwrap().uid() == 0 {
        // Root can open any file, so run a copy of this program as user `nobody`.
        let program = directory.path().join("program");
        fs::copy(std::env::current_exe().unwrap(), &program).unwrap();
        let output = second_process(&program, &path).uid(65_534).gid(65_534).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("second process: Some(NotPermitted"),
            "{output:?}"
        );
    } else {
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
        let refused = RedbStore::open(&path, options()).err().unwrap();
        assert!(matches!(refused, OpenError::NotPermitted { .. }), "{refused}");
    }
}

#[test]
fn what_is_missing_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let refused = RedbStore::open(&path, StoreOptions::existing()).err().unwrap();
    assert!(matches!(refused, OpenError::Missing { .. }), "{refused}");
    assert!(!path.exists());
    let refused = RedbStore::open(&directory.path().join("no/such/store.redb"), options()).err().unwrap();
    assert!(
        matches!(&refused, OpenError::NoDirectory { directory } if directory.ends_with("no/such")),
        "{refused}"
    );
    fs::write(&path, b"").unwrap();
    let refused = RedbStore::open(&path, StoreOptions::existing()).err().unwrap();
    assert!(matches!(refused, OpenError::Missing { .. }), "{refused}");
}

#[test]
fn what_is_no_store_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let text = directory.path().join("text");
    fs::write(&text, "a letter to my aunt").unwrap();
    let other = directory.path().join("other.redb");
    let database = Database::create(&other).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(TableDefinition::<u8, u8>::new("theirs")).unwrap().insert(1, 1).unwrap();
    transaction.commit().unwrap();
    drop(database);
    for path in [&text, &other, &directory.path().to_owned()] {
        let refused = RedbStore::open(path, options()).err().unwrap();
        assert!(matches!(refused, OpenError::NotAStore { .. }), "{path:?}: {refused}");
    }
    assert_eq!(fs::read(&text).unwrap(), b"a letter to my aunt");
}

#[test]
fn a_newer_store_is_refused_with_both_versions() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    drop(RedbStore::open(&path, StoreOptions { wal_bytes: 0, ..options() }).unwrap());
    let database = Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let newer = (SCHEMA_VERSION + 41).to_be_bytes();
    let identity = TableDefinition::<&str, &[u8]>::new("starling");
    transaction.open_table(identity).unwrap().insert("schema", &newer[..]).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let refused = RedbStore::open(&path, options()).err().unwrap();
    assert!(matches!(refused, OpenError::Newer { found: 43, known: 2, .. }), "{refused}");
    let text = refused.to_string();
    assert!(
        text.contains("version 43") && text.contains("up to 2") && text.contains("restore a backup"),
        "{text}"
    );
}

/// The schema version of a store that was killed after `batch`.
fn schema_after_kill(batch: &WriteBatch) -> u32 {
    let disk = LossyBackend::new();
    let mut store =
        RedbStore::with_backend(disk.clone(), StoreOptions { wal_bytes: 0, ..options() }).unwrap();
    store.commit(batch).unwrap();
    let database = redb::Builder::new().create_with_backend(LossyBackend::holding(&disk.contents())).unwrap();
    let identity = TableDefinition::<&str, &[u8]>::new("starling");
    let table = redb::ReadableDatabase::begin_read(&database).unwrap().open_table(identity).unwrap();
    u32::from_be_bytes(
        redb::ReadableTable::get(&table, "schema").unwrap().unwrap().value().try_into().unwrap(),
    )
}

#[test]
fn the_schema_version_rises_only_in_the_commit_that_needs_it() {
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, b"k".to_vec(), b"v".to_vec());
    assert_eq!(schema_after_kill(&batch), 1);
    batch.put(Table::Meta, NEEDS_0_9_KEY.to_vec(), Vec::new());
    assert_eq!(schema_after_kill(&batch), 2);
}

/// If redb opened the file, its crash recovery would write to it.
#[test]
fn what_is_refused_after_a_kill_is_left_as_it_is() {
    let killed = |rows: &dyn Fn(&redb::WriteTransaction)| {
        let disk = LossyBackend::new();
        let database = redb::Builder::new().create_with_backend(disk.clone()).unwrap();
        let transaction = database.begin_write().unwrap();
        rows(&transaction);
        transaction.commit().unwrap();
        disk.contents()
    };
    let newer = killed(&|transaction| {
        let mut identity = transaction.open_table(TableDefinition::<&str, &[u8]>::new("starling")).unwrap();
        identity.insert("schema", &(SCHEMA_VERSION + 41).to_be_bytes()[..]).unwrap();
    });
    let foreign = killed(&|transaction| {
        transaction.open_table(TableDefinition::<u8, u8>::new("theirs")).unwrap().insert(1, 1).unwrap();
    });
    let empty = killed(&|_| ());
    for (name, bytes) in [("newer", newer), ("foreign", foreign), ("empty", empty)] {
        let disk = LossyBackend::holding(&bytes);
        let refused = RedbStore::with_backend(disk.clone(), StoreOptions::existing()).err().unwrap();
        let reported = match name {
            "newer" => matches!(refused, OpenError::Newer { found, .. } if found == SCHEMA_VERSION + 41),
            "foreign" => matches!(refused, OpenError::NotAStore { .. }),
            _ => matches!(refused, OpenError::Missing { .. }),
        };
        assert!(reported && disk.contents() == bytes, "{name}: {refused}");
    }
}

/// redb would initialise new pages after the WAL, turning the file into a new, empty store.
#[test]
fn a_store_whose_pages_are_gone_is_refused_and_left_as_it_is() {
    let small = StoreOptions { wal_bytes: 8 * 4096, ..options() };
    let disk = LossyBackend::new();
    let mut store = RedbStore::with_backend(disk.clone(), small).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Table::Spaces, vec![1], vec![2]);
    store.commit(&batch).unwrap();
    let killed = disk.contents();
    drop(store);
    for (name, bytes) in [("killed", killed), ("closed", disk.contents())] {
        let pages_start = 9 * 4096;
        let mut zeroed = bytes.clone();
        zeroed[pages_start..].fill(0);
        for damaged in [&bytes[..pages_start], &zeroed] {
            let disk = LossyBackend::holding(damaged);
            let refused = RedbStore::with_backend(disk.clone(), small).err();
            assert!(matches!(refused, Some(OpenError::Corrupt { .. })), "{name}: {refused:?}");
            assert!(disk.contents() == damaged, "{name}: it is refused, and something was written");
        }
    }
}

#[test]
fn a_store_of_an_earlier_form_is_refused_with_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let database = Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut identity = transaction.open_table(TableDefinition::<&str, &[u8]>::new("starling")).unwrap();
    identity.insert("schema", &0_u32.to_be_bytes()[..]).unwrap();
    identity.insert("id", &[7; 16][..]).unwrap();
    drop(identity);
    transaction.commit().unwrap();
    drop(database);
    let refused = RedbStore::open(&path, options()).err().unwrap();
    assert!(matches!(refused, OpenError::Older { found: 0, known: 1, .. }), "{refused}");
    let text = refused.to_string();
    assert!(text.contains("version 0") && text.contains("export") && text.contains("join"), "{text}");
}

#[test]
fn a_store_without_a_wal_opens_and_keeps_its_rows() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let database = Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut identity = transaction.open_table(TableDefinition::<&str, &[u8]>::new("starling")).unwrap();
    identity.insert("schema", &SCHEMA_VERSION.to_be_bytes()[..]).unwrap();
    identity.insert("id", &[4; 16][..]).unwrap();
    drop(identity);
    let rows = TableDefinition::<&[u8], &[u8]>::new("spaces");
    transaction.open_table(rows).unwrap().insert(&b"k"[..], &b"v"[..]).unwrap();
    transaction.commit().unwrap();
    drop(database);
    for round in 0..3_u8 {
        let mut store = RedbStore::open(&path, StoreOptions::existing()).unwrap();
        assert_eq!(store.store_id(), StoreId([4; 16]));
        assert_eq!(store.rows(Table::Spaces, KeyRange::ALL, 9).unwrap().len(), 1 + usize::from(round));
        let mut batch = WriteBatch::default();
        batch.put(Table::Spaces, vec![round], vec![]);
        store.commit(&batch).unwrap();
    }
}

#[test]
fn a_file_of_layout_1_is_refused_by_name_and_left_unchanged() {
    let disk = LossyBackend::new();
    let small = StoreOptions { wal_bytes: 16 * 4096, ..options() };
    drop(RedbStore::with_backend(disk.clone(), small).unwrap());
    let mut bytes = disk.contents();
    bytes[8..12].copy_from_slice(&1_u32.to_be_bytes());
    let digest = Sha256::digest(&bytes[..16]);
    bytes[16..32].copy_from_slice(&digest[..16]);
    let disk = LossyBackend::holding(&bytes);
    let refused = RedbStore::with_backend(disk.clone(), small).err().unwrap();
    assert!(matches!(refused, OpenError::OlderLayout { found: 1, .. }), "{refused}");
    assert!(refused.to_string().contains("file layout 1"), "{refused}");
    assert!(disk.contents() == bytes, "it is refused, and something was written");
}

#[test]
fn rows_in_the_wal_survive_a_kill() {
    let disk = LossyBackend::new();
    let mut store = RedbStore::with_backend(disk.clone(), options()).unwrap();
    let mut copies = Vec::new();
    for number in 0..5_u8 {
        let mut batch = WriteBatch::default();
        batch.put(Table::Spaces, vec![number], vec![number]);
        batch.remove(Table::Spaces, vec![number / 2]);
        store.commit(&batch).unwrap();
        copies.push((disk.contents(), store.rows(Table::Spaces, KeyRange::ALL, 9).unwrap()));
    }
    for (bytes, rows) in copies {
        let store = RedbStore::with_backend(LossyBackend::holding(&bytes), options()).unwrap();
        assert_eq!(store.rows(Table::Spaces, KeyRange::ALL, 9).unwrap(), rows);
    }
}

#[test]
fn shrinking_checkpoints_the_wal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let mut store = RedbStore::open(&path, options()).unwrap();
    for round in 0..40_u8 {
        let mut batch = WriteBatch::default();
        (0..200_u8).for_each(|row| batch.put(Table::Deltas, vec![round, row], vec![row; 700]));
        store.commit(&batch).unwrap();
    }
    let mut batch = WriteBatch::default();
    (0..40_u8).for_each(|round| (0..200).for_each(|row| batch.remove(Table::Deltas, vec![round, row])));
    batch.put(Table::Peers, vec![1], vec![2]);
    store.commit(&batch).unwrap();
    let before = fs::metadata(&path).unwrap().len();
    store.shrink().unwrap();
    assert!(fs::metadata(&path).unwrap().len() < before / 2);
    let store = RedbStore::open(&path, StoreOptions::existing()).unwrap();
    assert_eq!(store.value(Table::Peers, &[1]).unwrap(), Some(vec![2]));
    assert_eq!(store.rows(Table::Deltas, KeyRange::ALL, 9).unwrap(), vec![]);
}

#[test]
fn damage_ends_in_an_error_or_in_rows_but_never_in_a_panic() {
    let disk = LossyBackend::new();
    let small = StoreOptions { wal_bytes: 64 * 1024, ..options() };
    let mut store = RedbStore::with_backend(disk.clone(), small).unwrap();
    for round in 0..6_u16 {
        let mut batch = WriteBatch::default();
        for row in 0..120_u16 {
            batch.put(Table::Deltas, (row * 7 + round).to_be_bytes().to_vec(), vec![round as u8; 150]);
            batch.put(Table::Frontiers, row.to_be_bytes().to_vec(), vec![round as u8; 30]);
        }
        store.commit(&batch).unwrap();
    }
    let unclean = disk.contents();
    drop(store);
    let clean = disk.contents();
    let mut state = 0x5eed_u64;
    let mut draw = move |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    let mut refused = 0;
    let mut survived = 0;
    for round in 0..1_500 {
        let mut bytes = if round % 2 == 0 { clean.clone() } else { unclean.clone() };
        let used: Vec<usize> =
            (0..bytes.len()).step_by(4096).filter(|at| bytes[*at..*at + 8] != [0; 8]).collect();
        for _ in 0..=draw(3) {
            // A page starts with its header, followed by its pointers and rows.
            let page = used[draw(used.len())];
            let within = if draw(2) == 0 { draw(64) } else { draw(4096) };
            bytes[page + within] ^= 1 << draw(8);
        }
        if draw(20) == 0 {
            bytes.truncate(draw(bytes.len()));
        }
        if try_everything(&bytes) { survived += 1 } else { refused += 1 }
    }
    assert!(refused > 100 && survived > 100, "{refused} refused, {survived} survived");
}

/// Opens, reads and writes a damaged store. Returns true if no operation failed.
fn try_everything(bytes: &[u8]) -> bool {
    let Ok(mut store) = RedbStore::with_backend(LossyBackend::holding(bytes), options()) else {
        return false;
    };
    let mut well = true;
    for table in Table::ALL {
        well &= store.rows(table, KeyRange::ALL, 10_000).is_ok();
        well &= store.last_row(table, KeyRange::ALL).is_ok();
        well &= store.value(table, &[0, 9]).is_ok();
    }
    for number in 0..3 {
        let mut batch = WriteBatch::default();
        batch.put(Table::Deltas, vec![number; 3], vec![number; 500]);
        batch.put(Table::Peers, vec![number], vec![]);
        well &= store.commit(&batch).is_ok();
    }
    well
}

#[test]
fn a_store_opens_on_a_full_disk_that_refuses_overwrites() {
    let row = |key: u8| {
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, vec![key], vec![key]);
        batch
    };
    let disk = LossyBackend::new();
    let mut store = RedbStore::with_backend(disk.clone(), options()).unwrap();
    store.commit(&row(1)).unwrap();
    let killed = disk.contents();
    drop(store);
    for bytes in [killed, disk.contents()] {
        let disk = LossyBackend::holding(&bytes);
        disk.fail(Operation::Write, std::io::ErrorKind::StorageFull);
        let mut store = RedbStore::with_backend(disk.clone(), options()).unwrap();
        assert_eq!(store.snapshot().unwrap().value(Table::Meta, &[1]), Ok(Some(vec![1])));
        assert_eq!(store.commit(&row(2)), Err(StoreError::Full));
        disk.heal();
        store.commit(&row(3)).unwrap();
        let reopened = RedbStore::with_backend(LossyBackend::holding(&disk.contents()), options()).unwrap();
        let rows = reopened.rows(Table::Meta, KeyRange::ALL, 9).unwrap();
        assert_eq!(rows, [(vec![1], vec![1]), (vec![3], vec![3])]);
    }
}

#[test]
fn an_unknown_redb_format_is_refused_untouched() {
    let disk = LossyBackend::new();
    drop(RedbStore::with_backend(disk.clone(), options()).unwrap());
    let mut bytes = disk.contents();
    let header = bytes.chunks(4_096).position(|page| page.starts_with(b"redb\x1a")).unwrap() * 4_096;
    // The format number of the first commit slot.
    bytes[header + 64] += 1;
    let disk = LossyBackend::holding(&bytes);
    let error = RedbStore::with_backend(disk.clone(), options()).err().unwrap();
    assert!(error.to_string().contains("unsupported format"), "{error}");
    assert!(disk.contents() == bytes);
}
