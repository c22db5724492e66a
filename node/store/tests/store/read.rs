//! Reading a closed store, which verifies only the pages that are read.

use std::fs;
use std::path::Path;

use starling_crdt::store::{KeyRange, Store, StoreError, Table, WriteBatch};
use starling_store::{OpenError, RedbStore, StoreOptions};

use crate::life::ID;

const PAGE: usize = 4096;
const ROWS: u8 = 200;

fn filled(path: &Path) -> RedbStore {
    let mut store =
        RedbStore::open(path, StoreOptions { wal_bytes: 8 * PAGE, ..StoreOptions::create(ID) }).unwrap();
    let mut batch = WriteBatch::default();
    (0..ROWS).for_each(|row| batch.put(Table::Deltas, vec![row], vec![row; 300]));
    store.commit(&batch).unwrap();
    store
}

#[test]
fn a_damaged_page_fails_only_the_reads_that_need_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    drop(filled(&path));
    let sound = fs::read(&path).unwrap();
    let mut refused = 0;
    let mut partly_read = 0;
    // The first byte tells leaves and branches from other pages.
    for at in (10 * PAGE..sound.len()).step_by(PAGE).filter(|at| matches!(sound[*at], 1 | 2)) {
        let mut damaged = sound.clone();
        damaged[at + 1_500] ^= 1;
        damaged[at + 40] ^= 1;
        fs::write(&path, &damaged).unwrap();
        let read = |row: u8| match RedbStore::read(&path).map(|store| store.value(Table::Deltas, &[row])) {
            Ok(Ok(value)) => Some(value).inspect(|value| assert_eq!(*value, Some(vec![row; 300]))).is_some(),
            Ok(Err(StoreError::Corrupt(why))) | Err(OpenError::Corrupt { why, .. })
                if why.contains("checksum") =>
            {
                false
            }
            other => panic!("page at {at}: {:?}", other.map_err(|error| error.to_string())),
        };
        let first_is_read = read(0);
        let all =
            RedbStore::read(&path).ok().and_then(|store| store.rows(Table::Deltas, KeyRange::ALL, 999).ok());
        assert!(all.iter().flatten().all(|(key, value)| *value == [key[0]; 300]), "page at {at}");
        refused += usize::from(!first_is_read);
        partly_read += usize::from(first_is_read && all.is_none());
        assert!(fs::read(&path).unwrap() == damaged, "a read changed the file");
    }
    assert!(refused >= 3 && partly_read >= 10, "{refused} {partly_read}");
}

#[test]
fn a_store_that_is_open_is_refused_and_one_that_crashed_is_read_with_its_wal() {
    let directory = tempfile::tempdir().unwrap();
    let [path, crashed] = ["store", "crashed"].map(|name| directory.path().join(name));
    let mut store = filled(&path);
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, vec![1], vec![2]);
    store.commit(&batch).unwrap();
    assert!(matches!(RedbStore::read(&path).err(), Some(OpenError::AlreadyOpen { .. })));
    fs::copy(&path, &crashed).unwrap();
    for _ in 0..2 {
        let reader = RedbStore::read(&crashed).unwrap();
        assert_eq!(reader.value(Table::Meta, &[1]), Ok(Some(vec![2])));
        assert!(matches!(
            RedbStore::open(&crashed, StoreOptions::existing()),
            Err(OpenError::AlreadyOpen { .. })
        ));
    }
}
