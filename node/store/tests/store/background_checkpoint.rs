//! Background checkpoints with concurrent commits. Each test fixes the interleaving of the two threads' disk
//! operations, and power cuts and errors are injected at every operation.

use std::io::ErrorKind;
use std::ops::Range;

use crate::gate::{Event, Gated};
use crate::life::{ID, rows};
use starling_crdt::store::{KeyRange, MemoryStore, Store, StoreRead, Table, WriteBatch};
use starling_store::backend::{Lasting, Loss, LossyBackend, Plan};
use starling_store::{Checkpointing, OpenError, RedbStore, StoreOptions};

/// Commits that fill one WAL segment.
const FILL: usize = 4;
const LOG_BYTES: usize = 2 * FILL * 4096;
/// Commits per run: enough to fill both segments and reuse the first.
const COMMITS: usize = 2 * FILL + 2;
/// Attempts at a commit on a disk that failed once.
const ATTEMPTS: usize = 3;

fn options(checkpointing: Checkpointing) -> StoreOptions {
    StoreOptions { wal_bytes: LOG_BYTES, checkpointing, ..StoreOptions::create(ID) }
}

fn opened(disk: &LossyBackend) -> Result<RedbStore, OpenError> {
    RedbStore::with_backend(disk.clone(), options(Checkpointing::InTurn))
}

/// A batch that inserts, overwrites and removes rows, and takes one WAL block.
fn batch(number: usize) -> WriteBatch {
    let number = u8::try_from(number).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, b"commits".to_vec(), vec![number]);
    batch.put(Table::Deltas, vec![number], vec![number; 120]);
    batch.put(Table::Frontiers, vec![number % 3], vec![number; 40]);
    batch.remove(Table::Deltas, vec![number.wrapping_sub(3)]);
    batch
}

type Rows = std::collections::BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// Returns the expected rows after `commits` commits.
fn after(commits: usize) -> Rows {
    let mut model = MemoryStore::new(ID);
    (0..commits).for_each(|number| model.commit(&batch(number)).unwrap());
    rows(&model)
}

#[track_caller]
fn commit_all(store: &mut RedbStore, numbers: Range<usize>) {
    numbers.for_each(|number| store.commit(&batch(number)).unwrap());
}

/// An interleaving: the checkpoint performs `operations` disk operations after commit number `after`, and the rest when
/// a commit needs its segment.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    after: usize,
    operations: u64,
}

/// Commits on this schedule until a commit fails. Returns the number that succeeded.
fn run(disk: &LossyBackend, schedule: Schedule) -> usize {
    let gated = Gated::on(disk);
    let Ok(mut store) = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)) else {
        return 0;
    };
    let mut done = 0;
    while done < COMMITS {
        if done == 2 * FILL {
            gated.let_all_through();
        }
        if store.commit(&batch(done)).is_err() {
            break;
        }
        if done == schedule.after {
            gated.let_through(schedule.operations);
        }
        done += 1;
    }
    // Closing waits for the running checkpoint and then checkpoints the rest.
    gated.open();
    done
}

/// Counts the disk operations of one checkpoint.
fn checkpoint_operations() -> u64 {
    let disk = LossyBackend::new();
    let gated = Gated::on(&disk);
    let mut store = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)).unwrap();
    commit_all(&mut store, 0..FILL + 1);
    let before = disk.operations();
    gated.let_all_through();
    let operations = disk.operations() - before;
    gated.open();
    assert!(operations > 5, "a checkpoint of {operations} operations");
    operations
}

fn schedules() -> Vec<Schedule> {
    let all = checkpoint_operations();
    let stands = [0, 1, all / 2, all - 1, all];
    let schedule = |after| stands.into_iter().map(move |operations| Schedule { after, operations });
    [FILL, FILL + 2, 2 * FILL - 1].into_iter().flat_map(schedule).collect()
}

#[test]
fn commits_continue_during_a_checkpoint_and_reads_see_them_all() {
    let disk = LossyBackend::new();
    let gated = Gated::on(&disk);
    let mut store = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)).unwrap();
    commit_all(&mut store, 0..FILL);
    let full = store.snapshot().unwrap();
    commit_all(&mut store, FILL..FILL + 2);
    let during = store.snapshot().unwrap();
    commit_all(&mut store, FILL + 2..2 * FILL);
    assert_eq!(gated.passed(), 0, "the checkpoint has not done anything yet");
    assert!(rows(&store) == after(2 * FILL));
    assert!(rows(full.as_ref()) == after(FILL) && rows(during.as_ref()) == after(FILL + 2));
    let last = store.last_row(Table::Deltas, KeyRange::ALL).unwrap().unwrap();
    assert_eq!(last.0, [2 * FILL as u8 - 1]);
    gated.open();
    commit_all(&mut store, 2 * FILL..6 * FILL);
    assert!(rows(&store) == after(6 * FILL));
    assert!(rows(full.as_ref()) == after(FILL) && rows(during.as_ref()) == after(FILL + 2));
    drop((full, during, store));
    assert!(rows(&opened(&disk.restart(Loss::All)).unwrap()) == after(6 * FILL));
}

#[test]
fn a_commit_waits_for_the_checkpoint_when_both_segments_are_full() {
    let disk = LossyBackend::new();
    let gated = Gated::on(&disk);
    let mut store = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)).unwrap();
    let opening = gated.events().len();
    commit_all(&mut store, 0..2 * FILL);
    let opener = {
        let gated = gated.clone();
        std::thread::spawn(move || gated.open())
    };
    store.commit(&batch(2 * FILL)).unwrap();
    opener.join().unwrap();
    let events = gated.events().split_off(opening);
    let taken = events.iter().position(|event| *event == Event::Checkpointed).unwrap();
    let appended = events.iter().take(taken).filter(|event| **event == Event::Appended).count();
    assert_eq!(appended, 2 * FILL, "{events:?}");
}

#[test]
fn every_acknowledged_commit_survives_a_crash_during_a_checkpoint() {
    let mut in_flight_kept = 0;
    let mut both_parts_held = 0;
    for schedule in schedules() {
        let whole = LossyBackend::new();
        assert_eq!(run(&whole, schedule), COMMITS);
        for at in 0..whole.operations() {
            let disk = LossyBackend::new();
            disk.cut_power_after(at);
            let acknowledged = run(&disk, schedule);
            both_parts_held += usize::from(acknowledged > FILL && acknowledged < 2 * FILL);
            for loss in [Loss::All, Loss::Nothing, Loss::Some { seed: at }] {
                let story = format!("{schedule:?}, power cut after {at} operations, {loss:?}");
                let disk = disk.restart(loss);
                let mut store = opened(&disk).unwrap_or_else(|error| panic!("{story}: {error}"));
                let found = rows(&store);
                let next = found == after(acknowledged + 1);
                assert!(next || found == after(acknowledged), "{story}: not {acknowledged} commits");
                in_flight_kept += usize::from(next);
                // Continue into the other segment, then crash again.
                let from = acknowledged + usize::from(next);
                commit_all(&mut store, from..from + FILL + 1);
                let store = opened(&disk.restart(Loss::All)).unwrap();
                assert!(rows(&store) == after(from + FILL + 1), "{story}: after another crash");
            }
        }
    }
    assert!(in_flight_kept > 0 && both_parts_held > 0, "{in_flight_kept} {both_parts_held}");
}

#[test]
fn an_error_at_any_operation_during_a_checkpoint_costs_only_a_retry() {
    let all = checkpoint_operations();
    for schedule in
        [Schedule { after: FILL + 1, operations: all / 2 }, Schedule { after: FILL, operations: all }]
    {
        let whole = LossyBackend::new();
        assert_eq!(run(&whole, schedule), COMMITS);
        for at in 0..whole.operations() {
            let story = format!("{schedule:?}, error once after {at} operations");
            let disk = LossyBackend::new();
            disk.plan_after(at, Plan::Fail(ErrorKind::Other, Lasting::Once));
            // If the error hit a checkpoint, all commits of the run may have succeeded.
            let done = run(&disk, schedule);
            let mut store = opened(&disk).unwrap_or_else(|error| panic!("{story}: {error}"));
            let found = rows(&store);
            let next = found == after(done + 1);
            assert!(next || found == after(done), "{story}: not {done} commits");
            commit_all(&mut store, done..COMMITS);
            assert!(rows(&store) == after(COMMITS), "{story}");
        }
    }
}

#[test]
fn the_store_recovers_from_a_failed_checkpoint() {
    for at in 0..checkpoint_operations() {
        let story = format!("error at operation {at} of the checkpoint");
        let disk = LossyBackend::new();
        let gated = Gated::on(&disk);
        let mut store = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)).unwrap();
        let reader = store.reader();
        commit_all(&mut store, 0..FILL + 1);
        disk.plan_after(disk.operations() + at, Plan::Fail(ErrorKind::Other, Lasting::Once));
        gated.let_all_through();
        assert!(disk.fired(), "{story}: it never came to that");
        assert!(rows(reader.as_ref()) == after(FILL + 1), "{story}: readers");
        for number in FILL + 1..8 * FILL {
            let done = (0..ATTEMPTS).any(|_| store.commit(&batch(number)).is_ok());
            assert!(done, "{story}: commit {number} is never acknowledged");
        }
        assert!(rows(reader.as_ref()) == after(8 * FILL), "{story}");
        let crashed = disk.restart(Loss::All);
        drop(store);
        assert!(rows(&opened(&crashed).unwrap()) == after(8 * FILL), "{story}: after a power cut");
    }
}

/// After an error redb no longer reads from the disk, and there is no commit to trigger recovery.
#[test]
fn reads_recover_from_a_failed_checkpoint_without_a_commit() {
    let disk = LossyBackend::new();
    let gated = Gated::on(&disk);
    let small_cache = StoreOptions { cache_bytes: 64 * 1024, ..options(Checkpointing::Beside) };
    let mut store = RedbStore::with_backend(gated.clone(), small_cache).unwrap();
    let mut large = WriteBatch::default();
    (0..2_000_u32).for_each(|row| large.put(Table::Quarantine, row.to_be_bytes().to_vec(), vec![1; 200]));
    store.commit(&large).unwrap();
    commit_all(&mut store, 0..FILL + 1);
    disk.plan_after(disk.operations() + 1, Plan::Fail(ErrorKind::Other, Lasting::Once));
    gated.let_all_through();
    assert!(disk.fired());
    let found = store.reader().rows(Table::Quarantine, KeyRange::ALL, usize::MAX).unwrap();
    assert_eq!(found.len(), 2_000);
    assert_eq!(store.value(Table::Meta, b"commits").unwrap(), Some(vec![FILL as u8]));
    commit_all(&mut store, FILL + 1..4 * FILL);
}

#[test]
fn drop_and_shrink_wait_for_a_running_checkpoint() {
    for shrink in [false, true] {
        let disk = LossyBackend::new();
        let gated = Gated::on(&disk);
        let mut store = RedbStore::with_backend(gated.clone(), options(Checkpointing::Beside)).unwrap();
        commit_all(&mut store, 0..FILL + 2);
        assert_eq!(gated.passed(), 0);
        let opener = std::thread::spawn(move || gated.open());
        if shrink {
            store.shrink().unwrap()
        } else {
            drop(store)
        }
        opener.join().unwrap();
        assert!(rows(&opened(&disk.restart(Loss::All)).unwrap()) == after(FILL + 2));
    }
}

#[test]
fn a_lost_commit_would_be_noticed() {
    let disk = LossyBackend::new();
    assert_eq!(run(&disk, Schedule { after: FILL, operations: 0 }), COMMITS);
    let found = rows(&opened(&disk.restart(Loss::All)).unwrap());
    assert!(found == after(COMMITS) && found != after(COMMITS - 1) && found != after(COMMITS + 1));
}
