//! A disk that fills up or fails and then recovers: commits return clear errors, reads continue, and the store recovers
//! automatically.

use std::io::ErrorKind;

use starling_crdt::base::id::StoreId;
use starling_crdt::store::{KeyRange, Store, StoreError, StoreRead, Table, WriteBatch};
use starling_store::backend::{Lasting, Loss, LossyBackend, Operation, Plan};
use starling_store::{Checkpointing, RESERVE_BYTES, RedbStore, StoreOptions};

/// A cache too small for the rows below, so that reads come from the disk.
const SMALL_CACHE: usize = 64 * 1024;
const ROWS: u32 = 2_000;
/// A WAL whose segments hold eight small commits each, so that large commits go directly to redb.
const LOG_BYTES: usize = 2 * 8 * 4096;

fn options() -> StoreOptions {
    options_with(Checkpointing::Beside)
}

fn options_with(checkpointing: Checkpointing) -> StoreOptions {
    let sizes = StoreOptions::create(StoreId([5; 16]));
    StoreOptions { cache_bytes: SMALL_CACHE, wal_bytes: LOG_BYTES, checkpointing, ..sizes }
}

fn row(number: u32) -> (Vec<u8>, Vec<u8>) {
    (number.to_be_bytes().to_vec(), vec![number as u8; 200])
}

fn rows(numbers: std::ops::Range<u32>) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for number in numbers {
        let (key, value) = row(number);
        batch.put(Table::Deltas, key, value);
    }
    batch
}

fn filled(disk: &LossyBackend) -> RedbStore {
    filled_with(disk, options())
}

fn filled_with(disk: &LossyBackend, options: StoreOptions) -> RedbStore {
    let mut store = RedbStore::with_backend(disk.clone(), options).unwrap();
    store.commit(&rows(0..ROWS)).unwrap();
    store
}

fn assert_reads(store: &dyn StoreRead) {
    for number in (0..ROWS).step_by(7) {
        let (key, value) = row(number);
        assert_eq!(store.value(Table::Deltas, &key).unwrap(), Some(value));
    }
    assert!(store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len() >= ROWS as usize);
    let last = store.last_row(Table::Deltas, KeyRange::ALL).unwrap().unwrap();
    assert!(last.0 >= row(ROWS - 1).0);
}

#[test]
fn a_full_disk_refuses_commits_serves_reads_and_recovers() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    let reader = store.reader();
    disk.limit_capacity(disk.occupied());
    for _ in 0..3 {
        assert_eq!(store.commit(&rows(ROWS..2 * ROWS)), Err(StoreError::Full));
        assert_reads(&store);
        assert_reads(reader.as_ref());
        assert_eq!(reader.value(Table::Deltas, &row(ROWS).0).unwrap(), None);
    }
    disk.heal();
    store.commit(&rows(ROWS..2 * ROWS)).unwrap();
    assert_eq!(reader.value(Table::Deltas, &row(2 * ROWS - 1).0).unwrap(), Some(row(2 * ROWS - 1).1));
    let store = RedbStore::with_backend(disk.restart(Loss::All), options()).unwrap();
    assert_eq!(store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len(), 2 * ROWS as usize);
}

#[test]
fn a_disk_that_refuses_every_change_still_serves_reads_and_recovers() {
    for operations in
        [&[Operation::Write][..], &[Operation::Sync], &[Operation::Write, Operation::Sync, Operation::Resize]]
    {
        let disk = LossyBackend::new();
        let mut store = filled(&disk);
        let reader = store.reader();
        for operation in operations {
            disk.fail(*operation, ErrorKind::ReadOnlyFilesystem);
        }
        for _ in 0..3 {
            assert!(matches!(store.commit(&rows(0..3)), Err(StoreError::Io(_))), "{operations:?}");
            assert_reads(&store);
            assert_reads(reader.as_ref());
        }
        disk.heal();
        store.commit(&rows(ROWS..ROWS + 1)).unwrap();
        assert_eq!(reader.value(Table::Deltas, &row(ROWS).0).unwrap(), Some(row(ROWS).1));
        let store = RedbStore::with_backend(disk.restart(Loss::All), options()).unwrap();
        assert_eq!(store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len(), ROWS as usize + 1);
    }
}

#[test]
fn a_full_disk_accepts_commits_until_the_wal_is_full() {
    [Checkpointing::Beside, Checkpointing::InTurn].into_iter().for_each(fill_the_disk);
}

fn fill_the_disk(checkpointing: Checkpointing) {
    let disk = LossyBackend::new();
    let mut store = filled_with(&disk, options_with(checkpointing));
    disk.limit_capacity(disk.occupied());
    let taken =
        (ROWS..ROWS + 100).take_while(|number| store.commit(&rows(*number..number + 1)).is_ok()).count();
    // Both segments fill: the checkpoint of the first fails while commits go to the second.
    assert!((16..100).contains(&taken), "{checkpointing:?}: {taken}");
    let assert_all = |store: &dyn StoreRead| {
        assert_reads(store);
        let found = store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len();
        assert_eq!(found, ROWS as usize + taken);
    };
    for _ in 0..3 {
        assert_eq!(store.commit(&rows(ROWS..2 * ROWS)), Err(StoreError::Full));
        assert_all(&store);
    }
    let full = disk.restart(Loss::All);
    full.limit_capacity(full.occupied());
    let mut store = RedbStore::with_backend(full.clone(), options()).unwrap();
    assert_all(&store);
    full.heal();
    store.commit(&rows(0..1)).unwrap();
    assert_all(&store);
}

#[test]
fn rows_in_the_wal_stay_readable_on_a_read_only_disk() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    store.commit(&rows(ROWS..ROWS + 1)).unwrap();
    let reader = store.reader();
    for operation in [Operation::Write, Operation::Sync, Operation::Resize] {
        disk.fail(operation, ErrorKind::ReadOnlyFilesystem);
    }
    for _ in 0..2 {
        assert!(store.commit(&rows(0..1)).is_err());
        assert_eq!(reader.value(Table::Deltas, &row(ROWS).0).unwrap(), Some(row(ROWS).1));
    }
    drop((store, reader));
    let store = RedbStore::with_backend(disk.restart(Loss::All), options()).unwrap();
    assert_eq!(store.value(Table::Deltas, &row(ROWS).0).unwrap(), Some(row(ROWS).1));
}

#[test]
fn a_commit_read_back_after_a_failed_sync_is_durable_before_the_next_is_taken() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    disk.fail(Operation::Sync, ErrorKind::Other);
    assert!(store.commit(&rows(ROWS..ROWS + 1)).is_err());
    disk.heal();
    store.commit(&rows(ROWS + 1..ROWS + 2)).unwrap();
    let seen = store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap();
    let store = RedbStore::with_backend(disk.restart(Loss::All), options()).unwrap();
    assert_eq!(store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap(), seen);
}

#[test]
fn a_read_error_heals_with_the_next_commit() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    disk.fail(Operation::Read, ErrorKind::Other);
    let failed = store.rows(Table::Deltas, KeyRange::ALL, usize::MAX);
    assert!(matches!(failed, Err(StoreError::Io(_))), "{failed:?}");
    disk.heal();
    store.commit(&WriteBatch::default()).unwrap();
    assert_reads(&store);
    store.commit(&rows(0..1)).unwrap();
}

#[test]
fn a_read_error_heals_although_no_commit_follows() {
    let disk = LossyBackend::new();
    let store = filled(&disk);
    disk.plan_after_reads(disk.reads(), Plan::Fail(ErrorKind::Other, Lasting::Once));
    assert_reads(&store);
    assert!(disk.fired());
    let fails = || store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).is_err();
    disk.fail(Operation::Read, ErrorKind::Other);
    assert!((0..5).all(|_| fails()));
    disk.heal();
    // At most as many reads fail as had failed before.
    assert!((0..5).any(|_| !fails()));
    assert_reads(&store);
}

#[test]
fn a_read_error_on_a_disk_that_refuses_every_change_heals_with_the_next_commit_tried() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    for operation in [Operation::Write, Operation::Resize, Operation::Sync] {
        disk.fail(operation, ErrorKind::ReadOnlyFilesystem);
    }
    assert!(store.commit(&rows(0..1)).is_err());
    disk.plan_after_reads(disk.reads(), Plan::Fail(ErrorKind::Other, Lasting::Once));
    assert!(store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).is_err());
    assert!(store.commit(&rows(0..1)).is_err());
    assert_reads(&store);
}

#[test]
fn a_failed_commit_is_there_whole_or_not_at_all() {
    for after in 0..40 {
        let disk = LossyBackend::new();
        let mut store = filled(&disk);
        disk.cut_power_after(disk.operations() + after);
        let done = store.commit(&rows(ROWS..ROWS + 100));
        drop(store);
        let store = RedbStore::with_backend(disk.restart(Loss::Some { seed: after }), options()).unwrap();
        let found = store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len() as u32;
        assert!(found == ROWS + 100 || (found == ROWS && done.is_err()), "{after}: {found} {done:?}");
    }
}

#[test]
fn readers_never_see_a_wrong_value_while_handles_are_replaced() {
    let disk = LossyBackend::new();
    let mut store = filled(&disk);
    let done = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let readers: Vec<_> = (0..2_u32)
        .map(|offset| {
            let reader = store.reader();
            let done = done.clone();
            std::thread::spawn(move || {
                let mut reads = 0_u32;
                while !done.load(std::sync::atomic::Ordering::Acquire) {
                    let (key, value) = row((reads * 13 + offset) % ROWS);
                    // The disk only ever refuses writes here, so every read must succeed.
                    assert_eq!(reader.value(Table::Deltas, &key).unwrap(), Some(value));
                    reads += 1;
                }
                reads
            })
        })
        .collect();
    for round in 0..30 {
        disk.fail(if round % 2 == 0 { Operation::Write } else { Operation::Sync }, ErrorKind::Other);
        assert!(store.commit(&rows(ROWS..ROWS + 50)).is_err());
        disk.heal();
        store.commit(&rows(ROWS + round..ROWS + round + 50)).unwrap();
    }
    done.store(true, std::sync::atomic::Ordering::Release);
    for reader in readers {
        assert!(reader.join().unwrap() > 0);
    }
}

#[test]
fn the_reserve_lets_a_full_store_be_emptied_and_shrunk() {
    let disk = LossyBackend::new();
    let options =
        StoreOptions { checkpointing: Checkpointing::InTurn, ..StoreOptions::create(StoreId([5; 16])) };
    let mut store = RedbStore::simulated(disk.clone(), options).unwrap();
    store.keep_reserve();
    disk.limit_capacity(12 * RESERVE_BYTES as usize);
    let page = |page: u32| page * 64..(page + 1) * 64;
    let pages = (0..).take_while(|number| store.commit(&rows(page(*number))).is_ok()).count() as u32;
    assert_eq!(store.commit(&rows(page(pages))), Err(StoreError::Full));
    let full = disk.occupied();
    assert!(full > 9 * RESERVE_BYTES as usize, "{full}");

    for number in 0..pages * 9 / 10 {
        let mut removed = WriteBatch::default();
        page(number).for_each(|number| removed.remove(Table::Deltas, row(number).0));
        removed.free_space();
        assert_eq!(
            store.commit(&removed),
            Ok(()),
            "page {number} of {pages}, {} bytes",
            disk.occupied() - full
        );
    }
    println!("{pages} pages, {} bytes of what was set aside", disk.occupied() - full);
    store.shrink().unwrap();
    assert!(disk.occupied() < full / 4, "{} of {full}", disk.occupied());
    let store = RedbStore::simulated(disk, options).unwrap();
    assert_eq!(
        store.rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap().len() as u32,
        (pages - pages * 9 / 10) * 64
    );
}

/// The removals fit into the WAL, so they free nothing before a checkpoint, which needs the reserve. If the store frees
/// space twice, no commit fails before the second time.
#[test]
fn a_full_store_reuses_the_space_of_removed_rows() {
    let large = |number: u32| {
        let mut batch = WriteBatch::default();
        batch.put(Table::Deltas, row(number).0, vec![number as u8; 150_000]);
        batch
    };
    for (checkpointing, frees_twice) in
        [Checkpointing::InTurn, Checkpointing::Beside].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let disk = LossyBackend::new();
        let options = StoreOptions { checkpointing, ..StoreOptions::create(StoreId([5; 16])) };
        let mut store = RedbStore::simulated(disk.clone(), options).unwrap();
        store.keep_reserve();
        disk.limit_capacity(3 * RESERVE_BYTES as usize);
        let written = (0..).take_while(|number| store.commit(&large(*number)).is_ok()).count() as u32;
        let mut removed = WriteBatch::default();
        removed.free_space();
        if frees_twice {
            removed.remove(Table::Deltas, row(0).0);
            store.commit(&removed).unwrap();
            store.commit(&rows(1_000..1_001)).unwrap();
        }
        (0..written).for_each(|number| removed.remove(Table::Deltas, row(number).0));
        store.commit(&removed).unwrap();
        for number in 0..written / 2 {
            let done = store.commit(&large(number));
            assert_eq!(done, Ok(()), "{number} of {written}, {checkpointing:?}, {frees_twice}");
        }
    }
}

/// Writes are scattered like the rows of many documents: each small commit changes a page in every table.
#[test]
fn the_reserve_covers_a_checkpoint_of_scattered_writes() {
    const TABLES: [Table; 5] =
        [Table::Deltas, Table::Documents, Table::Incarnations, Table::Frontiers, Table::Changed];
    const DOCUMENTS: u32 = 20_000;
    let disk = LossyBackend::new();
    let options =
        StoreOptions { checkpointing: Checkpointing::InTurn, ..StoreOptions::create(StoreId([5; 16])) };
    let mut store = RedbStore::simulated(disk.clone(), options).unwrap();
    store.keep_reserve();
    let write = |batch: &mut WriteBatch, number: u32| {
        for (table, place) in TABLES.into_iter().zip(0..) {
            let document = u64::from(number) * 7_919 + place * 4_729;
            let key = [(document % u64::from(DOCUMENTS)) as u32, number].map(u32::to_be_bytes).concat();
            batch.put(table, key, vec![number as u8; 100]);
        }
    };
    for from in (0..DOCUMENTS).step_by(1_000) {
        let mut all = WriteBatch::default();
        (from..from + 1_000).for_each(|number| write(&mut all, number));
        store.commit(&all).unwrap();
    }
    disk.limit_capacity(disk.occupied() + 2 * RESERVE_BYTES as usize);
    let small = (DOCUMENTS..).take_while(|number| {
        let mut batch = WriteBatch::default();
        write(&mut batch, *number);
        store.commit(&batch).is_ok()
    });
    let written = small.count();
    let full = disk.occupied();
    let mut removed = WriteBatch::default();
    removed.remove(Table::Deltas, [0; 8].to_vec());
    removed.free_space();
    let done = store.commit(&removed);
    println!("{written} commits, {} bytes of what was set aside", disk.occupied().saturating_sub(full));
    assert_eq!(done, Ok(()));
}
