//! Bit rot in a page of the last commit before a kill. The commit must be intact or the corruption reported; it must
//! never be silently rolled back.

use std::collections::BTreeMap;

use crate::life::{ID, rows};
use starling_crdt::base::id::StoreId;
use starling_crdt::store::{Store, StoreRead, Table, WriteBatch};
use starling_store::backend::{Loss, LossyBackend};
use starling_store::{Checkpointing, OpenError, RedbStore, StoreOptions};

const PAGE: usize = 4096;

/// Commits that fill one WAL segment.
const FILL: u8 = 4;
const LOG_BYTES: usize = 2 * FILL as usize * PAGE;

/// Value size in the batches that bypass the WAL.
const LARGE: usize = 600;

type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

fn opened(disk: &LossyBackend, wal_bytes: usize) -> Result<RedbStore, OpenError> {
    let sizes = StoreOptions { wal_bytes, checkpointing: Checkpointing::InTurn, ..StoreOptions::create(ID) };
    RedbStore::with_backend(disk.clone(), sizes)
}

/// A batch that takes one WAL block.
fn small(number: u8) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, b"commits".to_vec(), vec![number]);
    batch.put(Table::Deltas, vec![1, number], vec![number; 120]);
    batch
}

/// A batch too large for any WAL in these tests.
fn large(number: u8) -> WriteBatch {
    let mut batch = small(number);
    (0..60).for_each(|row| batch.put(Table::Deltas, vec![2, number, row], vec![row; LARGE]));
    batch
}

/// Outcome counts for single-page corruption.
#[derive(Debug, Default)]
struct Outcomes {
    whole: usize,
    named: usize,
}

/// Commits `before` and `last` to a new store, simulates a kill, and corrupts each page that `last` changed, one at a
/// time.
fn damage_what_was_written(wal_bytes: usize, before: &[WriteBatch], last: &[WriteBatch]) -> Outcomes {
    let disk = LossyBackend::new();
    let mut store = opened(&disk, wal_bytes).unwrap();
    before.iter().for_each(|batch| store.commit(batch).unwrap());
    let was = disk.contents();
    last.iter().for_each(|batch| store.commit(batch).unwrap());
    let expected = rows(&store);
    let is = disk.contents();
    let mut outcomes = Outcomes::default();
    // Corrupt only redb's pages, except its header, which every commit writes. A corrupt WAL block is indistinguishable
    // from one torn by a crash.
    let header = if wal_bytes == 0 { 0 } else { PAGE + wal_bytes };
    for at in (header + PAGE..is.len()).step_by(PAGE) {
        let end = (at + PAGE).min(is.len());
        if was.get(at..end) != Some(&is[at..end]) {
            damage_page(&is, at, wal_bytes, &expected, &mut outcomes);
        }
    }
    outcomes
}

fn damage_page(is: &[u8], at: usize, wal_bytes: usize, expected: &Rows, outcomes: &mut Outcomes) {
    // A page starts with its header, followed by its rows and stale bytes.
    let flips = (0..16).chain((16..PAGE).step_by(250)).map(|byte| (at + byte, 1_u8 << (byte % 8)));
    for (place, bit) in flips {
        let mut bytes = is.to_vec();
        bytes[place] ^= bit;
        let disk = LossyBackend::holding(&bytes);
        let story = format!("bit {bit:#x} of byte {} of the page at {at} flipped", place - at);
        match opened(&disk, wal_bytes) {
            Ok(store) => {
                assert!(rows(&store) == *expected, "{story}: it opens with other rows");
                outcomes.whole += 1;
            }
            Err(OpenError::Corrupt { .. }) => outcomes.named += 1,
            Err(other) => panic!("{story}: {other}"),
        }
    }
}

#[track_caller]
fn assert_detected(outcomes: &Outcomes) {
    // A flip after a page's last row has no effect.
    assert!(outcomes.named > 20 && outcomes.whole > 0, "{outcomes:?}");
}

#[test]
fn a_commit_without_a_wal_is_never_silently_rolled_back() {
    assert_detected(&damage_what_was_written(0, &[small(1), large(2)], &[small(3)]));
    assert_detected(&damage_what_was_written(0, &[small(1)], &[large(2)]));
}

#[test]
fn a_batch_too_large_for_the_wal_is_never_silently_rolled_back() {
    assert_detected(&damage_what_was_written(LOG_BYTES, &[], &[large(1)]));
    assert_detected(&damage_what_was_written(LOG_BYTES, &[small(1), small(2)], &[large(3)]));
    let filled: Vec<_> = (0..=FILL).map(small).collect();
    assert_detected(&damage_what_was_written(LOG_BYTES, &filled, &[large(9)]));
}

#[test]
fn a_corrupt_checkpoint_is_replayed_from_the_wal_or_reported() {
    let mut whole = 0;
    // Cover the checkpointed segment being intact, partly overwritten and fully overwritten.
    for after in 1..=2 * FILL + 1 {
        let before: Vec<_> = (0..FILL).map(small).collect();
        let last: Vec<_> = (FILL..FILL + after).map(small).collect();
        whole += damage_what_was_written(LOG_BYTES, &before, &last).whole;
    }
    assert!(whole > 0);
}

#[test]
fn a_new_store_whose_first_pages_rot_keeps_its_id_or_is_refused() {
    let disk = LossyBackend::new();
    let mut store = opened(&disk, LOG_BYTES).unwrap();
    store.commit(&small(1)).unwrap();
    let is = disk.restart(Loss::Nothing).contents();
    let mut refused = 0;
    for at in (2 * PAGE + LOG_BYTES..is.len()).step_by(PAGE) {
        if is[at..].iter().take(PAGE).all(|byte| *byte == 0) {
            continue;
        }
        let mut bytes = is.clone();
        bytes[at + 5] ^= 1;
        let another = StoreOptions::create(StoreId([77; 16]));
        match RedbStore::with_backend(LossyBackend::holding(&bytes), another) {
            Ok(store) => assert_eq!(store.store_id(), ID, "page at {at}"),
            Err(OpenError::Corrupt { .. }) => refused += 1,
            Err(other) => panic!("page at {at}: {other}"),
        }
    }
    assert!(refused > 0);
}
