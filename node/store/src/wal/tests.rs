use proptest::prelude::*;
use starling_crdt::store::Table;

use super::block::{PAYLOAD_BYTES, encode, encoded_bytes};
use super::*;
use crate::backend::{Loss, LossyBackend};
use crate::medium::Medium;

/// Creates a WAL with two segments of `segment_blocks` blocks each.
fn laid_out(disk: &LossyBackend, segment_blocks: u32) -> Handle {
    let layout = Layout::create(disk, 2 * segment_blocks).unwrap();
    Handle::direct(&Medium::new(Box::new(disk.clone()), None), layout)
}

fn handle(disk: &LossyBackend) -> Handle {
    let layout = Layout::read(disk).unwrap();
    Handle::direct(&Medium::new(Box::new(disk.clone()), None), layout)
}

fn opened(handle: &Handle, checkpointed: u64) -> (Wal, Replayed) {
    Wal::read(handle, checkpointed, OnDamage::Refuse).unwrap()
}

fn batch(number: u8, bytes: usize) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put(Table::Deltas, vec![number], vec![number; bytes]);
    batch.remove(Table::Changed, vec![number]);
    batch
}

/// Batches of one block each.
fn small(numbers: std::ops::RangeInclusive<u8>) -> Vec<WriteBatch> {
    numbers.map(|number| batch(number, 100)).collect()
}

#[track_caller]
fn append_all(wal: &mut Wal, handle: &Handle, batches: &[WriteBatch]) {
    for batch in batches {
        assert_eq!(wal.destination(batch), Destination::ActiveSegment);
        wal.append(handle, batch).unwrap();
    }
}

fn read(disk: &LossyBackend, checkpointed: u64) -> Result<Vec<WriteBatch>, StoreError> {
    Wal::read(&handle(disk), checkpointed, OnDamage::Refuse)
        .map(|(_, replayed)| [replayed.frozen, replayed.current].concat())
}

/// Returns the number of batches in the frozen and the active segment.
fn replayed(disk: &LossyBackend, checkpointed: u64) -> (usize, usize) {
    let (wal, replayed) = opened(&handle(disk), checkpointed);
    assert_eq!(wal.is_frozen(), !replayed.frozen.is_empty());
    (replayed.frozen.len(), replayed.current.len())
}

#[test]
fn appended_batches_are_replayed_until_checkpointed() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 16);
    let (mut wal, replayed) = opened(&medium, 0);
    assert!(replayed.current.is_empty() && wal.is_empty());
    let batches = [batch(1, 10), batch(2, 9_000), batch(3, 0)];
    append_all(&mut wal, &medium, &batches);
    let after = disk.restart(Loss::All);
    assert_eq!(read(&after, 0).unwrap(), batches);
    assert_eq!(read(&after, 2).unwrap(), [] as [WriteBatch; 0], "a stale batch at the front ends the log");
    let medium = handle(&after);
    let (mut wal, _) = opened(&medium, 0);
    wal.restart(3);
    append_all(&mut wal, &medium, &[batch(4, 10)]);
    assert_eq!(read(&after, 3).unwrap(), [batch(4, 10)]);
}

#[test]
fn a_batch_that_does_not_fit_goes_to_the_other_segment_or_redb() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 4);
    let (mut wal, _) = opened(&medium, 0);
    assert_eq!(wal.destination(&batch(1, 2 * PAYLOAD_BYTES)), Destination::Redb, "more than half of a part");
    append_all(&mut wal, &medium, &small(1..=4));
    assert_eq!(wal.destination(&batch(5, 100)), Destination::OtherSegment);
    wal.freeze();
    append_all(&mut wal, &medium, &small(5..=8));
    assert_eq!(wal.destination(&batch(9, 100)), Destination::OtherSegment);
    wal.restart(9);
    append_all(&mut wal, &medium, &small(10..=10));
    assert_eq!(read(&disk, 9).unwrap(), small(10..=10));
}

#[test]
fn both_segments_are_replayed_in_order() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 4);
    let (mut wal, _) = opened(&medium, 0);
    append_all(&mut wal, &medium, &small(1..=4));
    assert_eq!(replayed(&disk, 0), (0, 4), "full, and nothing in the other part yet");
    wal.freeze();
    append_all(&mut wal, &medium, &small(5..=6));
    assert_eq!((read(&disk, 0).unwrap(), replayed(&disk, 0)), (small(1..=6), (4, 2)));
    // The first segment was checkpointed, but not released before the crash.
    assert_eq!((read(&disk, 4).unwrap(), replayed(&disk, 4)), (small(5..=6), (0, 2)));
    wal.release();
    append_all(&mut wal, &medium, &small(7..=8));
    wal.freeze();
    append_all(&mut wal, &medium, &small(9..=9));
    assert_eq!((read(&disk, 4).unwrap(), replayed(&disk, 4)), (small(5..=9), (4, 1)));
    assert_eq!((read(&disk, 8).unwrap(), replayed(&disk, 8)), (small(9..=9), (0, 1)));
    assert_eq!(replayed(&disk, 9), (0, 0));
}

#[test]
fn after_an_open_the_batches_go_on_where_they_ended() {
    for (first, then) in [(3, 0), (4, 0), (4, 1), (4, 3)] {
        let disk = LossyBackend::new();
        let medium = laid_out(&disk, 4);
        let (mut wal, _) = opened(&medium, 0);
        append_all(&mut wal, &medium, &small(1..=first));
        if then > 0 {
            wal.freeze();
            append_all(&mut wal, &medium, &small(first + 1..=first + then));
        }
        let (mut wal, replayed) = opened(&medium, 0);
        wal.rewrite_replayed(&medium, &replayed).unwrap();
        let mut next = first + then + 1;
        if wal.destination(&batch(next, 100)) == Destination::OtherSegment {
            wal.freeze();
        }
        while wal.destination(&batch(next, 100)) == Destination::ActiveSegment {
            append_all(&mut wal, &medium, &small(next..=next));
            next += 1;
        }
        assert_eq!(read(&disk, 0).unwrap(), small(1..=next - 1), "{first} and {then}");
    }
}

/// An append fails, and the next batch, with the same number but another size, goes to the other segment. The failed
/// batch must not be replayed, even if it appears on disk only later.
#[test]
fn a_failed_append_is_never_replayed_instead_of_the_next() {
    for (failed, next) in [(batch(4, 10), batch(44, 6_000)), (batch(4, 6_000), batch(44, 10))] {
        let disk = LossyBackend::new();
        let medium = laid_out(&disk, 4);
        let (mut wal, _) = opened(&medium, 0);
        append_all(&mut wal, &medium, &small(1..=3));
        let before = disk.contents();
        if wal.destination(&failed) == Destination::OtherSegment {
            wal.freeze();
        }
        append_all(&mut wal, &medium, &[failed]);
        // The open after the failure does not see the failed batch, but its writes go to the disk that holds it.
        let (mut wal, replayed) = opened(&handle(&LossyBackend::holding(&before)), 0);
        wal.rewrite_replayed(&medium, &replayed).unwrap();
        if wal.destination(&next) == Destination::OtherSegment {
            wal.freeze();
        }
        append_all(&mut wal, &medium, std::slice::from_ref(&next));
        assert_eq!(read(&disk, 0).unwrap(), [small(1..=3), vec![next]].concat());
    }
}

/// A commit fails, the next has the same number and length, and the power is cut between its blocks.
#[test]
fn two_attempts_at_one_number_are_never_taken_for_one_batch() {
    let written = |value: u8| {
        let disk = LossyBackend::new();
        let medium = laid_out(&disk, 16);
        let (mut wal, _) = opened(&medium, 0);
        let mut batch = WriteBatch::default();
        batch.put(Table::Deltas, vec![1], vec![value; 9_000]);
        append_all(&mut wal, &medium, &[batch]);
        disk.contents()
    };
    let failed = written(1);
    let next = written(2);
    assert_eq!(read(&LossyBackend::holding(&next), 0).unwrap().len(), 1);
    let start = Layout::WAL_START as usize;
    for blocks in 1..3 {
        let mut torn = failed.clone();
        let end = start + blocks * BLOCK_BYTES;
        torn[start..end].copy_from_slice(&next[start..end]);
        assert_eq!(read(&LossyBackend::holding(&torn), 0).unwrap(), [] as [WriteBatch; 0], "{blocks}");
    }
}

#[test]
fn a_batch_that_was_cut_short_is_not_there_and_its_place_is_taken() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 16);
    let (mut wal, _) = opened(&medium, 0);
    wal.append(&medium, &batch(1, 6_000)).unwrap();
    let whole = disk.contents();
    for at in [0, 20, 40, 4096, 4096 + 20] {
        // Simulate a torn last batch by flipping one bit.
        let mut bytes = whole.clone();
        bytes[Layout::WAL_START as usize + at] ^= 4;
        let torn = LossyBackend::holding(&bytes);
        assert_eq!(read(&torn, 0).unwrap(), [] as [WriteBatch; 0], "{at}");
        let medium = handle(&torn);
        let (mut wal, _) = opened(&medium, 0);
        wal.append(&medium, &batch(9, 3)).unwrap();
        assert_eq!(read(&torn, 0).unwrap(), [batch(9, 3)], "{at}");
    }
}

#[test]
fn corruption_before_the_tail_is_an_error() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 16);
    let (mut wal, _) = opened(&medium, 0);
    for number in 1..4 {
        wal.append(&medium, &batch(number, 100)).unwrap();
    }
    let mut bytes = disk.contents();
    bytes[Layout::WAL_START as usize + BLOCK_BYTES + 50] ^= 1;
    let error = read(&LossyBackend::holding(&bytes), 0).unwrap_err();
    assert!(error.to_string().contains("after commit 1 of"), "{error}");
}

#[test]
fn corruption_in_either_segment_is_an_error() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 4);
    let (mut wal, _) = opened(&medium, 0);
    append_all(&mut wal, &medium, &small(1..=4));
    wal.freeze();
    append_all(&mut wal, &medium, &small(5..=7));
    // Skip the last batch: corruption there looks like a torn write.
    for number in 1..7_usize {
        let mut bytes = disk.contents();
        bytes[number * BLOCK_BYTES + 50] ^= 1;
        let error = read(&LossyBackend::holding(&bytes), 0).unwrap_err();
        assert!(error.to_string().contains(&format!("after commit {} of", number - 1)), "{number}: {error}");
        let (_, replayed) =
            Wal::read(&handle(&LossyBackend::holding(&bytes)), 0, OnDamage::ReplayPrefix).unwrap();
        assert_eq!(
            [replayed.frozen, replayed.current].concat(),
            small(1..=7)[..number - 1],
            "{number}: to be saved"
        );
    }
}

#[test]
fn a_value_that_looks_like_a_block_is_none() {
    let disk = LossyBackend::new();
    let medium = laid_out(&disk, 64);
    let (mut wal, _) = opened(&medium, 0);
    // Embed a forged block of the next batch in a value, at every offset.
    let forged = encode_blocks(2, &batch(66, 10));
    let mut value = vec![0; 3 * BLOCK_BYTES];
    for at in 0..BLOCK_BYTES {
        value[at..at + forged.len()].copy_from_slice(&forged);
        let mut carrier = WriteBatch::default();
        carrier.put(Table::Deltas, vec![1], value.clone());
        wal.restart(0);
        wal.append(&medium, &carrier).unwrap();
        assert_eq!(read(&disk, 0).unwrap(), [carrier], "{at}");
        // The same bytes, left over from an earlier round after a shorter batch.
        wal.restart(0);
        wal.append(&medium, &batch(1, 10)).unwrap();
        assert_eq!(read(&disk, 0).unwrap(), [batch(1, 10)], "{at}");
        value[at] = 0;
    }
}

proptest! {
    #[test]
    fn any_batch_survives_its_encoding(
        rows in proptest::collection::vec(
            (0..Table::ALL.len(), proptest::collection::vec(any::<u8>(), 0..40), proptest::option::of(proptest::collection::vec(any::<u8>(), 0..300))),
            1..30,
        )
    ) {
        let mut batch = WriteBatch::default();
        for (table, key, value) in rows {
            match value {
                Some(value) => batch.put(Table::ALL[table], key, value),
                None => batch.remove(Table::ALL[table], key),
            }
        }
        let bytes = encode(&batch);
        prop_assert_eq!(bytes.len(), encoded_bytes(&batch));
        prop_assert_eq!(decode(&bytes), Ok(batch));
    }

    #[test]
    fn no_bytes_make_decoding_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        decode(&bytes).ok();
    }
}
