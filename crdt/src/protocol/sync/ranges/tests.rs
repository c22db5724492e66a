//! In-memory tests of reconciliation with honest and dishonest peers.

use super::*;
use crate::base::id::{Actor, ChangeHash, DocumentName, SpaceId};
use crate::protocol::sync::{Request, Response, encode_message};
use crate::store::tables::FrontierRecord;

fn items(numbers: impl Iterator<Item = (u64, u64)>) -> Items {
    let mut items = Items::new(SpaceId([1; 32]));
    for (number, seq) in numbers {
        let document = DocumentName::new(format!("d/{number}")).unwrap();
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&(number * 1_000 + seq).to_be_bytes());
        items.raise(&document, Actor([1; 16]), FrontierRecord { seq, hash: ChangeHash(hash) });
    }
    items
}

fn reconcile(mine: &Items, theirs: &Items) -> (Reconciliation, usize) {
    let (run, rounds, _) = reconcile_measured(mine, theirs);
    (run, rounds)
}

/// Runs a reconciliation. Returns it with its number of rounds and the total bytes of requests and responses.
fn reconcile_measured(mine: &Items, theirs: &Items) -> (Reconciliation, usize, f64) {
    let mut run = Reconciliation::new(mine, 99);
    let mut rounds = 0;
    let mut bytes = 0;
    while let Some(ranges) = run.next_ranges() {
        let answers = answer_counting(theirs, 99, &ranges).0;
        let asked = Request::Reconcile { space: SpaceId([1; 32]), salt: 99, ranges };
        let answered = Response::Ranges(answers.clone());
        bytes += encode_message(&asked).len() + encode_message(&answered).len();
        run.take_answers(mine, answers);
        rounds += 1;
        assert!(rounds < 50);
    }
    assert!(
        run.hash_budget > HASHED_TIMES_MAX / 2 * mine.len(),
        "honest answers come near the bound of a lie"
    );
    (run, rounds, bytes as f64)
}

#[test]
fn every_difference_is_found_in_few_rounds() {
    let count = 10_000;
    let mine = items((0..count).filter(|n| n % 1_000 != 3).map(|n| (n, if n % 2_500 == 7 { 1 } else { 2 })));
    let theirs = items((0..count).filter(|n| n % 2_000 != 5).map(|n| (n, 2)));
    let (run, rounds) = reconcile(&mine, &theirs);
    assert_eq!((run.wants.len(), run.offers.len()), (14, 5));
    assert!(rounds <= 5, "{rounds}");
}

#[test]
fn equal_items_end_at_once_and_an_empty_side_learns_all() {
    let both = items((0..500).map(|n| (n, 1)));
    let (run, rounds) = reconcile(&both, &both);
    assert_eq!((run.wants.len(), run.offers.len(), rounds), (0, 0, 1));
    let none = items(std::iter::empty());
    assert_eq!(reconcile(&none, &both).0.wants.len(), 500);
    assert_eq!(reconcile(&both, &none).0.offers.len(), 500);
}

#[test]
fn sums_per_bucket_find_the_same_differences_without_hashing_every_item() {
    let count = 33_000;
    let mine = items((0..count).filter(|n| n % 10_000 != 3).map(|n| (n, 2)));
    let mut theirs = items((0..count).map(|n| (n, 2)));
    let name = |number: u64| DocumentName::new(format!("d/{number}")).unwrap();
    theirs.raise(&name(7), Actor([1; 16]), FrontierRecord { seq: 3, hash: ChangeHash([7; 32]) });
    theirs.replace(&name(8), &BTreeMap::new());
    let salt = mine.summed_salt().expect("a large space");
    let mut run = Reconciliation::new(&mine, salt);
    while let Some(ranges) = run.next_ranges() {
        // A peer without such sums computes the same fingerprints.
        let answers = answer_counting(&theirs, salt, &ranges).0;
        for (range, answer) in ranges.ranges().into_iter().zip(&answers).filter(|_| run.rounds > 1) {
            let exact = |items: &Items, range: RangeFingerprint| {
                sum(&Vec::from_iter(items.item_terms(salt, range.start, range.end)))
            };
            assert_eq!(range.fingerprint, exact(&mine, range));
            if let Some(RangeResponse::Parts(parts)) = answer {
                let parts = parts.parts((range.start, range.end)).expect("tiles");
                assert!(parts.into_iter().all(|part| part.fingerprint == exact(&theirs, part)));
            }
        }
        run.take_answers(&mine, answers);
    }
    assert_eq!((run.wants.len(), run.offers.len(), run.is_complete()), (5, 1, true));
    assert!(mine.terms(salt, ItemKey::LOWEST, None).len() < mine.len() * 9 / 10);
}

#[test]
fn equal_numbers_with_other_hashes_are_a_fork() {
    let mine = items((0..40).map(|n| (n, 1)));
    let mut theirs = mine.clone();
    let document = DocumentName::new("d/7").unwrap();
    theirs.raise(&document, Actor([1; 16]), FrontierRecord { seq: 1, hash: ChangeHash([7; 32]) });
    assert_eq!(reconcile(&mine, &theirs).0.forked, vec![ItemKey::of(&document, Actor([1; 16]))]);
}

#[test]
fn one_document_is_compared_alone_and_a_bound_ends_early() {
    let mine = items((0..10_000).map(|n| (n, 1)));
    let theirs = items((0..10_000).map(|n| (n, 2)));
    let document = DocumentName::new("d/7").unwrap();
    let mut run = Reconciliation::within(&mine, 99, Some(ItemKey::range_of(&document)), 10);
    while let Some(ranges) = run.next_ranges() {
        assert_eq!(run.repeat_ranges().as_ref(), Some(&ranges));
        run.take_answers(&mine, answer_counting(&theirs, 99, &ranges).0);
    }
    assert!(run.is_complete());
    assert_eq!(run.wants.keys().copied().collect::<Vec<_>>(), [ItemKey::of(&document, Actor([1; 16]))]);
    let mut run = Reconciliation::within(&mine, 99, None, 10);
    while let Some(ranges) = run.next_ranges() {
        run.take_answers(&mine, answer_counting(&theirs, 99, &ranges).0);
    }
    assert!(run.wants.len() >= 10 && !run.is_complete());
}

#[test]
fn offers_carry_the_peers_sequence_number() {
    let mine = items((0..40).map(|n| (n, 5)));
    let theirs = items((1..40).map(|n| (n, if n == 7 { 2 } else { 5 })));
    let (run, _) = reconcile(&mine, &theirs);
    let mut less: Vec<_> = run.offers.iter().map(|less| (less.mine.seq, less.theirs)).collect();
    less.sort_unstable();
    assert_eq!(less, [(5, 0), (5, 2)]);
}

#[test]
fn a_small_difference_in_a_large_set_costs_few_bytes() {
    let bound = |d: f64, count: f64| 64.0 * d * (count / d + 2.0).log2();
    for (count, differing, most) in [(1_000, 1, 4), (20_000, 1, 4), (20_000, 20, 4), (20_000, 200, 4)] {
        let mine = items((0..count).map(|n| (n, 1)));
        let stride = count / differing;
        let theirs = items((0..count).map(|n| (n, if n % stride == 3 { 2 } else { 1 })));
        let (run, rounds, bytes) = reconcile_measured(&mine, &theirs);
        assert_eq!(run.wants.len() as u64, differing);
        assert!(rounds <= most, "{rounds} rounds for {differing} of {count}");
        assert!(bytes < bound(differing as f64, count as f64), "{bytes} for {differing} of {count}");
    }
}

#[test]
fn an_empty_requester_receives_long_item_lists() {
    let none = items(std::iter::empty());
    let many = items((0..5_000).map(|n| (n, 1)));
    let (run, rounds, _) = reconcile_measured(&none, &many);
    assert_eq!((run.wants.len(), rounds), (5_000, 4));
    let (run, rounds, _) = reconcile_measured(&many, &none);
    assert_eq!((run.offers.len(), rounds), (5_000, 1));
}

#[test]
fn many_that_differ_are_asked_about_whole_and_within_the_bound() {
    let mine = items((0..30_000).map(|n| (n, 1)));
    let theirs = items((0..30_000).map(|n| (n, 1 + n % 2)));
    let mut run = Reconciliation::new(&mine, 99);
    while let Some(ranges) = run.next_ranges() {
        assert!(ranges.ranges().len() <= RANGES_MAX);
        run.take_answers(&mine, answer_counting(&theirs, 99, &ranges).0);
    }
    assert_eq!(run.wants.len(), 15_000);
}

#[test]
fn excess_offers_do_not_hide_wants() {
    let count = 10_000;
    let key = |n: u64| ItemKey::of(&DocumentName::new(format!("d/{n}")).unwrap(), Actor([1; 16]));
    // The lowest key is compared last.
    let lowest = (0..count).min_by_key(|n| key(*n)).unwrap();
    let mine = items((0..count).filter(|n| *n != lowest).map(|n| (n, 1)));
    let theirs = items((0..count).filter(|n| n % 4 != 0 || *n == lowest).map(|n| (n, 1)));
    let mut run = Reconciliation::new(&mine, 99);
    run.per_direction_max = 100;
    while let Some(ranges) = run.next_ranges() {
        run.take_answers(&mine, answer_counting(&theirs, 99, &ranges).0);
    }
    assert_eq!(run.wants, BTreeMap::from([(key(lowest), 1)]));
    assert_eq!((run.offers.len(), run.is_complete()), (100, true));
}

#[test]
fn a_request_costs_only_the_items_in_its_ranges() {
    let mine = items((0..20_000).map(|n| (n, 1)));
    let theirs = items((0..20_000).map(|n| (n, if n % 10 == 3 { 2 } else { 1 })));
    let mut run = Reconciliation::new(&mine, 99);
    let mut request_ranges = 0;
    let mut looked_at = 0;
    while let Some(ranges) = run.next_ranges() {
        request_ranges += 1;
        looked_at += items_asked(&theirs, &ranges);
        run.take_answers(&mine, answer_counting(&theirs, 99, &ranges).0);
    }
    assert_eq!(run.wants.len(), 2_000);
    assert!(looked_at < 3 * theirs.len(), "{looked_at} items in {request_ranges} questions");
}

#[test]
fn dishonest_responses_are_ignored() {
    let mine = items((0..10_000).map(|n| (n, 1)));
    let key = |byte: u8| ItemKey([byte; 16]);
    let split = |cuts: &[u8]| RangeResponse::Parts(Tiles::split(1, cuts.iter().map(|cut| (key(*cut), 1))));
    let item = |byte: u8| OfferedItem { key: key(byte), seq: 9, hash: [0; 8] };
    let whole = RangeFingerprint { start: ItemKey::LOWEST, end: None, fingerprint: 1 };
    let mut rising: Vec<u8> = (1..9).collect();
    let nine = split(&rising);
    rising.push(200);
    for (what, lie) in [
        ("the same range", split(&[])),
        ("more parts than allowed", nine),
        ("parts beyond the range", split(&rising[5..])),
        (
            "parts with a gap",
            RangeResponse::Parts(Tiles::of(&[RangeFingerprint { start: key(1), ..whole }]).unwrap()),
        ),
        ("items beyond the range", RangeResponse::Items((100..150).map(item).collect())),
    ] {
        let mut run = Reconciliation::new(&mine, 1);
        assert_eq!(run.next_ranges().unwrap().ranges().len(), RANGE_PARTS);
        // The first range ends near key 32. The other ranges are reported as equal.
        run.take_answers(&mine, vec![Some(lie)]);
        let held = (run.next_ranges(), run.wants.len(), run.offers.len());
        let offers = if what.starts_with("items") { 1_250 } else { 0 };
        assert_eq!(held, (None, 0, offers), "{what}");
    }
    let mut run = Reconciliation::new(&mine, 1);
    run.next_ranges().unwrap();
    run.take_answers(&mine, (0..20).map(|_| Some(split(&[]))).collect());
    assert_eq!(run.next_ranges(), None, "more answers than questions");
}

#[test]
fn endlessly_differing_parts_end_the_reconciliation() {
    let mine = items((0..100).map(|n| (n, 1)));
    let mut run = Reconciliation::new(&mine, 1);
    let mut rounds = 0;
    while let Some(asked) = run.next_ranges() {
        rounds += 1;
        let halves = |range: &RangeFingerprint| {
            let low = u128::from_be_bytes(range.start.0);
            let high = range.end.map_or(u128::MAX, |end| u128::from_be_bytes(end.0));
            let middle = ItemKey((low + (high - low) / 2).to_be_bytes());
            Some(RangeResponse::Parts(Tiles::split(9, std::iter::once((middle, 9)))))
        };
        run.take_answers(&mine, asked.ranges().iter().map(halves).collect());
    }
    assert!(rounds <= ROUNDS_MAX, "{rounds}");
}

#[test]
fn parts_that_hardly_shrink_do_not_have_everything_hashed_again_and_again() {
    const COUNT: usize = 20_000;
    let mine = items((0..COUNT as u64).map(|n| (n, 1)));
    let mut run = Reconciliation::new(&mine, 1);
    let mut held = 0;
    while let Some(asked) = run.next_ranges() {
        // One part is all but the last item of the range.
        let mut split = |range: &RangeFingerprint| {
            held += mine.range(range.start, range.end).count();
            let (last, _) = mine.range(range.start, range.end).next_back()?;
            Some(RangeResponse::Parts(Tiles::split(9, std::iter::once((last, 9)))))
        };
        let answers = asked.ranges().iter().map(&mut split).collect();
        run.take_answers(&mine, answers);
    }
    assert!(held <= (HASHED_TIMES_MAX + 1) * COUNT, "{held} hashes for {COUNT} items");
}
