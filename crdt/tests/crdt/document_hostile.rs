//! Malicious changes are rejected before Automerge sees them, or quarantined as invalid. The rest of the document stays
//! usable and its file loads.
//!
//! Most cases are files in `hostile_changes`. The cases here need several changes, a large size, or both sides of a
//! limit.

use starling_testkit::hostile_changes;
use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroU64;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType, SortedVec};
use automerge::{ActorId, Automerge, Change, ExpandedChange, ObjType, ScalarValue};
use starling_crdt::base::id::Actor;
use starling_crdt::document::{CanonicalError, Commit, Document, Edit, Json, RejectionReason, canonical};
use starling_crdt::history::chunk::{ChangeChunk, ChunkError};
use starling_testkit::hostile_changes::{Names, TAKEN, cases};

const HOSTILE: [u8; 16] = [0xee; 16];
const HONEST: [u8; 16] = [0x11; 16];
const OTHER: [u8; 16] = [0x22; 16];

fn id(counter: u64, actor: [u8; 16]) -> OpId {
    OpId::new(counter, &ActorId::from(actor))
}

fn op(obj: ObjectId, key: Key, insert: bool, action: OpType, pred: Vec<OpId>) -> Op {
    Op { action, obj, key, pred: SortedVec::from(pred), insert }
}

fn put(key: &str, value: impl Into<ScalarValue>, pred: Vec<OpId>) -> Op {
    op(ObjectId::Root, Key::Map(key.into()), false, OpType::Put(value.into()), pred)
}

fn element(id: OpId) -> Key {
    Key::Seq(ElementId::Id(id))
}

/// A document with every kind of attack target, written by an honest actor in one change. The `README.md` in
/// `hostile_changes` lists its operations.
fn victim() -> (Document, Vec<u8>) {
    let mut document = Document::new();
    let edit = Edit::Put { value: Json::parse(hostile_changes::base()).expect("valid"), base: None };
    let commit = Commit { actor: Actor(HONEST), time_seconds: 0, message: None };
    let edited = document.edit(commit, &edit).expect("written");
    let bytes = edited.changes[0].bytes.clone();
    (document, bytes)
}

/// A change by the hostile actor on top of `document`.
fn forge(document: &Document, operations: Vec<Op>) -> ExpandedChange {
    ExpandedChange {
        operations,
        actor_id: ActorId::from(HOSTILE),
        hash: None,
        seq: 1,
        start_op: NonZeroU64::new(9).expect("not zero"),
        time: 0,
        message: None,
        deps: document.heads().iter().map(|hash| automerge::ChangeHash(hash.0)).collect(),
        extra_bytes: vec![],
        author: None,
    }
}

fn bytes(change: ExpandedChange) -> Vec<u8> {
    Change::from(change).raw_bytes().to_vec()
}

/// Applies the change and asserts that it is rejected with `code` and that the document stays usable.
fn expect_poison(name: &str, mut document: Document, change: &[u8], code: &str) {
    let before = (document.heads(), document.read(None, None));
    assert_eq!(verdict(&mut document, change), code, "{name}");
    assert_eq!((document.heads(), document.read(None, None)), before, "{name}");
    let set = Edit::Set { pointer: "/alive".parse().expect("valid"), value: Json::Bool(true) };
    let commit = Commit { actor: Actor(HONEST), time_seconds: 1, message: None };
    assert_eq!(document.edit(commit, &set).expect("editable").changes.len(), 1, "{name}");
    let loaded = Automerge::load(&document.to_automerge_file()).expect("its file loads");
    let heads: Vec<_> = loaded.get_heads().iter().map(|hash| hash.0).collect();
    assert_eq!(heads, document.heads().iter().map(|hash| hash.0).collect::<Vec<_>>(), "{name}");
}

/// Returns the verdict of the stateless check or, if that passes, of applying the change to the document.
fn verdict(document: &mut Document, change: &[u8]) -> &'static str {
    if let Err(refused) = canonical(change) {
        return refused.code();
    }
    match document.apply(&[change]).as_slice() {
        [] => TAKEN,
        [poison] => poison.reason.code(),
        more => panic!("one change, and {more:?}"),
    }
}

#[test]
fn every_hostile_change_kept_in_a_file_is_left_out_for_its_reason() {
    let (document, base) = victim();
    let names = Names {
        hostile: Actor(HOSTILE).to_string(),
        honest: Actor(HONEST).to_string(),
        base: ChangeChunk::parse(&base).expect("honest").hash.to_string(),
    };
    for case in cases() {
        let change = case.bytes(&names);
        if case.verdict == TAKEN {
            assert_eq!(verdict(&mut document.clone(), &change), TAKEN, "{}", case.file);
        } else {
            expect_poison(case.file, document.clone(), &change, case.verdict);
        }
    }
    let listed: BTreeSet<_> = cases().iter().map(|case| case.file.to_owned()).collect();
    let names = fs::read_dir(hostile_changes::directory()).expect("a directory");
    let names = names.map(|entry| entry.expect("an entry").file_name().into_string().expect("a plain name"));
    let kept: BTreeSet<_> = names.filter(|name| name != "mod.rs" && name != "README.md").collect();
    assert_eq!(kept, listed, "files, and lines of README.md");
}

#[test]
fn dependents_of_poison_are_excluded_and_the_rest_stays() {
    let (mut document, _) = victim();
    let mut first = forge(&document, vec![put("x", 2, vec![id(99, HONEST)])]);
    let poisoned = bytes(first.clone());
    let hash = Change::from(first.clone()).hash();
    first.seq = 2;
    first.deps = vec![hash];
    first.start_op = NonZeroU64::new(10).expect("not zero");
    first.operations = vec![put("y", 1, vec![])];
    let above = bytes(first);
    let mut bystander = forge(&document, vec![put("z", 1, vec![])]);
    bystander.actor_id = ActorId::from(OTHER);
    let bystander = bytes(bystander);
    let poison = document.apply(&[&poisoned, &above, &bystander, &bystander]);
    let reasons: Vec<_> = poison.iter().map(|poison| poison.reason).collect();
    let stands_on = RejectionReason::Dependency(starling_crdt::base::id::ChangeHash(hash.0));
    assert_eq!(reasons, [RejectionReason::Predecessor, stands_on]);
    assert_eq!(document.read(Some(&"/z".parse().expect("valid")), None), Ok(Json::Integer(1)));
}

/// The attack that makes automerge replicas differ without a panic: the author of the predecessor
/// is in the causal past, the predecessor is not.
#[test]
fn references_outside_the_causal_past_are_poison_in_every_order() {
    let (document, first) = victim();
    let mut honest = document.clone();
    let commit = Commit { actor: Actor(HONEST), time_seconds: 1, message: None };
    let set = Edit::Put {
        value: Json::parse(r#"{"x": 5, "new": {"m": 1}, "list": ["e", "f"]}"#).expect("valid"),
        base: None,
    };
    let second = honest.edit(commit, &set).expect("written").changes[0].bytes.clone();
    let later = Change::try_from(second.as_slice()).expect("honest").decode();
    let later_id = |wanted: fn(&Op) -> bool| {
        let place = later.operations.iter().position(wanted).expect("there");
        id(later.start_op.get() + place as u64, HONEST)
    };
    let insertion = later_id(|op| op.insert);
    let map = later_id(|op| matches!(op.action, OpType::Make(_)));
    let x = later_id(|op| op.key == Key::Map("x".into()));
    let list = ObjectId::Id(id(1, HONEST));
    for (name, operation, reason) in [
        (
            "object",
            op(ObjectId::Id(map), Key::Map("k".into()), false, OpType::Put(1.into()), vec![]),
            RejectionReason::UnknownObject,
        ),
        (
            "element",
            op(list, element(insertion), true, OpType::Put(1.into()), vec![]),
            RejectionReason::UnknownElement,
        ),
        ("predecessor", put("x", 6, vec![x]), RejectionReason::Predecessor),
    ] {
        // A low counter would break the rule for the order of predecessors too.
        let mut change = forge(&document, (0..100).map(|n| put(&format!("filler{n}"), 0, vec![])).collect());
        change.operations.push(operation);
        let attack = bytes(change);
        for order in [[&first, &second, &attack], [&first, &attack, &second]] {
            let mut together = Document::new();
            let poison = together.apply(&order.map(Vec::as_slice));
            let mut alone = Document::new();
            let singly: Vec<_> = order.iter().flat_map(|change| alone.apply(&[change])).collect();
            assert_eq!(poison, singly, "{name}");
            assert_eq!(poison.iter().map(|poison| poison.reason).collect::<Vec<_>>(), [reason], "{name}");
            assert_eq!(together.read(None, None), honest.read(None, None), "{name}");
        }
    }
}

#[test]
fn nesting_ends_at_the_depth_limit_without_a_crash() {
    let (mut document, _) = victim();
    let nest = |levels: u64| -> Vec<Op> {
        (0..levels)
            .map(|level| {
                let object = if level == 0 { ObjectId::Root } else { ObjectId::Id(id(8 + level, HOSTILE)) };
                op(object, Key::Map("d".into()), false, OpType::Make(ObjType::Map), vec![])
            })
            .collect()
    };
    for levels in [65, 512, 99_000] {
        let change = bytes(forge(&document, nest(levels)));
        expect_poison(&format!("{levels} levels"), document.clone(), &change, "poison-depth");
    }
    let deepest = bytes(forge(&document, nest(64)));
    assert!(document.apply(&[&deepest]).is_empty());
    let inside = "/d".repeat(64) + "/e";
    let set = |value| Edit::Set { pointer: inside.parse().expect("valid"), value };
    let commit = Commit { actor: Actor(HONEST), time_seconds: 1, message: None };
    assert!(document.edit(commit, &set(Json::List(vec![]))).is_err());
    assert!(document.edit(commit, &set(Json::Integer(1))).is_ok());
    assert_eq!(document.read(Some(&inside.parse().expect("valid")), None), Ok(Json::Integer(1)));
    assert!(document.conflicts().is_ok());
    let text = document.read(None, None).expect("readable").to_text();
    assert!(Json::parse(text).is_ok());
}

/// Builds a chunk from its content, with the right hash and checksum.
fn chunk(chunk_type: u8, content: &[u8]) -> Vec<u8> {
    use sha2::Digest as _;
    let mut hashed = vec![chunk_type];
    leb128(&mut hashed, content.len() as u64);
    hashed.extend(content);
    let hash = sha2::Sha256::digest(&hashed);
    [&[0x85, 0x6f, 0x4a, 0x83], &hash[..4], &hashed].concat()
}

fn leb128(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The content of a change: header fields, then columns as (specification, bytes).
fn content(start_op: u64, columns: &[(u64, Vec<u8>)]) -> Vec<u8> {
    let mut out = vec![0, 16];
    out.extend(HOSTILE);
    out.push(1);
    leb128(&mut out, start_op);
    out.extend([0, 0, 0]);
    leb128(&mut out, columns.len() as u64);
    for (spec, bytes) in columns {
        leb128(&mut out, *spec);
        leb128(&mut out, bytes.len() as u64);
    }
    columns.iter().for_each(|(_, bytes)| out.extend(bytes));
    out
}

/// A run of `count` equal small numbers.
fn run(count: u64, number: u8) -> Vec<u8> {
    let mut out = Vec::new();
    leb128(&mut out, count);
    // A signed number needs its sign bit free.
    if out.last().is_some_and(|last| last & 0x40 != 0) {
        *out.last_mut().expect("not empty") |= 0x80;
        out.push(0);
    }
    out.push(number);
    out
}

/// `count` values put under one key, in a few bytes.
fn puts(count: u64) -> Vec<(u64, Vec<u8>)> {
    let mut inserts = Vec::new();
    leb128(&mut inserts, count);
    let mut keys = run(count, 1);
    keys.push(b'k');
    vec![(21, keys), (52, inserts), (66, run(count, 1)), (86, run(count, 0)), (112, run(count, 0))]
}

#[test]
fn a_huge_run_costs_nothing() {
    let honest = chunk(1, &content(1, &puts(3)));
    assert_eq!(ChangeChunk::parse(&honest).map(|chunk| chunk.ops), Ok(3));
    let started = std::time::Instant::now();
    for count in [100_001, 1 << 32, 1 << 62] {
        let change = chunk(1, &content(1, &puts(count)));
        assert!(change.len() < 150);
        assert_eq!(ChangeChunk::parse(&change), Err(ChunkError::TooManyOps));
        for column in [21, 52, 86, 112] {
            let mut columns = puts(3);
            let huge = puts(count);
            let place = columns.iter().position(|(spec, _)| *spec == column).expect("there");
            columns[place] = huge[place].clone();
            let parsed = ChangeChunk::parse(&chunk(1, &content(1, &columns)));
            assert!(matches!(parsed, Err(ChunkError::ColumnRows { .. })), "{column}: {parsed:?}");
        }
    }
    let mut columns = puts(3);
    columns[4].1 = vec![3];
    leb128(&mut columns[4].1, 1 << 40);
    columns.push((113, run(1 << 41, 0)));
    assert_eq!(ChangeChunk::parse(&chunk(1, &content(1, &columns))), Err(ChunkError::TooManyPredecessors));
    // The cost of rejection depends on bytes, not operations. Automerge would iterate for hours.
    assert!(started.elapsed().as_secs() < 5);
}

#[test]
fn a_hundred_thousand_operations_in_a_hundred_bytes_are_bounded_work() {
    let list = |count| {
        let mut inserts = vec![1];
        leb128(&mut inserts, count);
        let keys = [vec![0, 1], run(count, 0)].concat();
        vec![
            (1, [vec![0, 1], run(count, 0)].concat()),
            (2, [vec![0, 1], run(count, 1)].concat()),
            (19, keys),
            (
                21,
                [vec![0x7f, 1, b'l', 0], {
                    let mut n = Vec::new();
                    leb128(&mut n, count);
                    n
                }]
                .concat(),
            ),
            (52, inserts),
            (66, [vec![0x7f, 2], run(count, 1)].concat()),
            (86, run(count + 1, 0)),
            (112, run(count + 1, 0)),
        ]
    };
    let most = chunk(1, &content(1, &list(99_999)));
    assert!(most.len() < 150, "{}", most.len());
    canonical(&most).expect("every limit is kept");
    let mut document = Document::new();
    assert!(document.apply(&[&most]).is_empty());
    let list_length = match document.read(Some(&"/l".parse().expect("valid")), None) {
        Ok(Json::List(items)) => items.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(list_length, 99_999);
    assert_eq!(
        canonical(&chunk(1, &content(1, &list(100_000)))),
        Err(CanonicalError::Chunk(ChunkError::TooManyOps))
    );
}

#[test]
fn a_long_name_in_a_hundred_thousand_operations_is_refused_before_automerge_copies_it() {
    let named = |length: usize| {
        let mut columns = puts(100_000);
        columns[0].1 = run(100_000, 0);
        columns[0].1.pop();
        leb128(&mut columns[0].1, length as u64);
        columns[0].1.extend(vec![b'k'; length]);
        chunk(1, &content(1, &columns))
    };
    canonical(&named(167)).expect("16.7 MB are within the bound");
    for length in [168, 1_000_000] {
        let refused = canonical(&named(length));
        let bytes = 100_000 * length as u64;
        assert_eq!(refused, Err(CanonicalError::Chunk(ChunkError::Names { bytes })));
    }
}

#[test]
fn fields_at_their_limits_are_taken_and_beyond_refused() {
    let (document, _) = victim();
    let with = |alter: &dyn Fn(&mut ExpandedChange)| {
        let mut change = forge(&document, vec![put("x", 2, vec![])]);
        alter(&mut change);
        canonical(&bytes(change)).map(drop).map_err(|refused| refused.code())
    };
    let depending = |count: u32| {
        let hash = |n: u32| {
            let mut hash = [0; 32];
            hash[..4].copy_from_slice(&n.to_be_bytes());
            automerge::ChangeHash(hash)
        };
        with(&|change| change.deps = (0..count).map(hash).collect())
    };
    assert_eq!((depending(256), depending(257)), (Ok(()), Err("change-dependencies")));
    let saying = |bytes: usize| with(&|change| change.message = Some("m".repeat(bytes)));
    assert_eq!((saying(1024), saying(1025)), (Ok(()), Err("change-message")));
    let from = |start_op: u64| with(&|change| change.start_op = NonZeroU64::new(start_op).expect("not zero"));
    assert_eq!(from((1 << 31) - 2), Ok(()));
    for start_op in [(1 << 31) - 1, (1 << 32) - 1, 1 << 40] {
        assert_eq!(from(start_op), Err("change-op-counter"));
    }
    let far = starling_crdt::base::limits::CHANGE_TIME_SECONDS_MAX;
    let at = |time: i64| with(&|change| change.time = time);
    assert_eq!((at(far), at(-far)), (Ok(()), Ok(())));
    for time in [far + 1, -far - 1, i64::MAX, i64::MIN] {
        assert_eq!(at(time), Err("change-time"));
    }
    let refused = |bytes: &[u8]| ChangeChunk::parse(bytes).expect_err("refused").code();
    assert_eq!(refused(&vec![0; 1024 * 1024 + 1]), "change-too-long");
    let long = forge(&document, (0..100).map(|n| put(&format!("k{n}"), n, vec![])).collect());
    assert_eq!(refused(&Change::from(long).bytes()), "change-compressed");
}

/// Automerge keeps the difference between the times of a change and the one applied before it.
#[test]
fn times_as_far_apart_as_allowed_build_a_document_whose_file_loads() {
    let (mut document, _) = victim();
    let far = starling_crdt::base::limits::CHANGE_TIME_SECONDS_MAX;
    let mut commit = Commit { actor: Actor(OTHER), time_seconds: i64::MAX, message: None };
    for (number, time) in [i64::MAX, i64::MIN, far, -far].into_iter().enumerate() {
        commit.time_seconds = time;
        let set =
            Edit::Set { pointer: format!("/t{number}").parse().expect("valid"), value: Json::Bool(true) };
        let edited = document.edit(commit, &set).expect("a clock may be wrong");
        assert_eq!(edited.changes[0].chunk.time, time.clamp(-far, far));
    }
    let mut change = forge(&document, vec![put("y", 1, vec![])]);
    change.start_op = NonZeroU64::new(13).expect("not zero");
    change.time = far;
    assert_eq!(document.apply(&[&bytes(change)]), []);
    assert!(!document.is_damaged());
    Automerge::load(&document.to_automerge_file()).expect("its file loads");
}

#[test]
fn counters_go_as_far_as_their_limits() {
    let (document, _) = victim();
    let n = || Key::Map("n".into());
    let increment = |by| {
        let target = vec![id(5, HONEST)];
        op(ObjectId::Root, n(), false, OpType::Increment(by), target)
    };
    let mut farthest = document.clone();
    let change = bytes(forge(&document, vec![increment(1 << 40), increment(-1 << 40)]));
    assert!(farthest.apply(&[&change]).is_empty());
    assert_eq!(farthest.read(Some(&"/n".parse().expect("valid")), None), Ok(Json::Counter(1)));
}
