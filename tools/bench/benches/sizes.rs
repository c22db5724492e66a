//! The size of a small change on the wire and on disk, and the cost of many incarnations writing one document.
//!
//! Run with `cargo bench --bench sizes`. Times are compared as ratios between two documents in the same run. Exits with
//! an error if a measurement misses its bound.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_bench::history::{History, author_of, authors};
use starling_bench::support::{
    Bounds, Clock, Node, Outcome, STEP, directory, founder, is_smoke_test, join, median, name, put, rows,
    sync_from, topic,
};
use starling_crdt::id::{AuthorKey, SpaceId, StoreId};
use starling_crdt::identity::Signature;
use starling_crdt::replica::{Effect, LocalRequest, Reply};
use starling_crdt::store::tables::{DeltaRecord, record, walk_prefix};
use starling_crdt::store::{MemoryStore, Store, StoreRead, Table};
use starling_crdt::view::Reader;
use starling_store::{RedbStore, StoreOptions};

const AUTHORS: u8 = 10;
const CHANGES: u64 = 10_000;
/// Incarnations that wrote a document of [`INCARNATED`] changes: many, and few.
const MANY: u64 = 1_000;
const FEW: u64 = 10;
const INCARNATED: u64 = 1_000;
/// Number of times that such a document is read, written and fetched. The median is reported.
const ROUNDS: usize = 5;
/// Reduced size for a smoke test.
const CHANGES_SMOKE: u64 = 20;
/// Maximum compaction slices before the benchmark gives up.
const SLICES_MAX: usize = 100_000;
const VIEWS_BYTES: usize = 64 * 1024 * 1024;
/// Maximum size of a change's gossip message, as a multiple of the change plus its signature.
const GOSSIP_MAX: f64 = 1.5;
/// Maximum bytes per change in all rows, and maximum authentication overhead per change after compaction.
const ROWS_MAX: f64 = 250.0;
const AUTHENTICITY_MAX: f64 = 3.0;
/// Maximum cost of a document with many incarnations, as a multiple of one with few.
const MANY_MAX: f64 = 3.0;

fn main() -> Outcome<()> {
    let mut bounds = Bounds::default();
    gossip(&mut bounds)?;
    stored_size(&mut bounds, if is_smoke_test() { CHANGES_SMOKE } else { CHANGES })?;
    let changes = if is_smoke_test() { CHANGES_SMOKE } else { INCARNATED };
    incarnations(&mut bounds, changes, FEW.min(changes), MANY.min(changes))?;
    bounds.end()
}

/// Measures the gossip message for one small change.
fn gossip(bounds: &mut Bounds) -> Outcome<()> {
    let clock = Clock::new();
    let (mut writer, space) = founder(&clock)?;
    writer.meet(AuthorKey([2; 32]))?;
    let mut report = |what: &str| -> Outcome<f64> {
        let published = writer.write_all(space, [(name(1), put(clock.skipped().as_secs()))])?;
        let payload = published.last().ok_or("nothing was published")?.1.len();
        let (mut change, mut last) = (0, 0);
        walk_prefix(writer.replica.store(), Table::Deltas, &[], |_, value| {
            let stored: DeltaRecord = record(value, "delta record")?;
            if stored.arrival > last {
                (last, change) = (stored.arrival, stored.changes.iter().map(|change| change.len()).sum());
            }
            Ok(())
        })?;
        let ratio = payload as f64 / (change + Signature::LEN) as f64;
        println!(
            "gossip, {what}: {payload} bytes for a change of {change}, {ratio:.2} x (change + signature)"
        );
        Ok(ratio)
    };
    report("the first change of a process")?;
    clock.skip(Duration::from_secs(3_600));
    let later = report("a later one")?;
    println!("  bound of the later one {GOSSIP_MAX} x: {}", bounds.check(later <= GOSSIP_MAX));
    Ok(())
}

/// Measures the stored size of small changes, before and after compaction.
fn stored_size(bounds: &mut Bounds, changes: u64) -> Outcome<()> {
    let clock = Clock::new();
    let place = tempfile::tempdir_in(directory()?)?;
    let path = place.path().join("store.redb");
    let mut node = Node::open(RedbStore::open(&path, StoreOptions::create(StoreId([1; 16])))?, 1, &clock)?;
    let space = node.create_space()?;
    let authors = authors(&mut node, space, AUTHORS, &clock)?;
    let empty = row_bytes(node.replica.store())?;
    let history = History::new(&authors, space, 1, changes, 1)?;
    for deltas in history.deltas.chunks(STEP as usize) {
        let mut inputs = Vec::new();
        for delta in deltas {
            let author = author_of(&authors, delta).ok_or("an author of this bench")?;
            let payload = author.payload(delta);
            inputs.push(node.gossiped(delta.author(), topic(space), &payload));
        }
        node.step(inputs)?;
    }
    if node.replica.held().1 != changes {
        return Err(format!("{:?} held of {changes}", node.replica.held()).into());
    }
    let report = |what: &str, store: &dyn StoreRead| -> Outcome<(f64, f64)> {
        let held = row_bytes(store)?;
        let each = |bytes: u64| bytes as f64 / changes as f64;
        let (rows, authenticity) = (each(held.rows - empty.rows), each(held.deltas - held.changes));
        println!(
            "{changes} changes by {AUTHORS} authors, {what}: {rows:.0} bytes each in rows, {authenticity:.1} of them authenticity, changes {:.0}",
            each(held.changes)
        );
        Ok((rows, authenticity))
    };
    let (rows, _) = report("as they came", node.replica.store())?;
    println!("  bound {ROWS_MAX} bytes: {}", bounds.check(rows <= ROWS_MAX));
    compact(&mut node)?;
    let (_, authenticity) = report("compacted", node.replica.store())?;
    println!(
        "  bound {AUTHENTICITY_MAX} of authenticity: {}",
        bounds.check(authenticity <= AUTHENTICITY_MAX)
    );
    let Node { replica, .. } = node;
    drop(replica);
    RedbStore::open(&path, StoreOptions::existing())?.shrink()?;
    let file = std::fs::metadata(&path)?.len();
    println!(
        "  the file, its log included, made as small as it can be: {:.0} bytes each",
        file as f64 / changes as f64
    );
    Ok(())
}

fn compact(node: &mut Node<RedbStore>) -> Outcome<()> {
    let request = node.local(LocalRequest::Compact);
    let mut effects = node.step(vec![request])?;
    for _ in 0..SLICES_MAX {
        let is_done =
            |effect: &Effect| matches!(effect, Effect::Reply { reply: Ok(Reply::Compacted(_)), .. });
        if effects.iter().any(is_done) {
            return Ok(());
        }
        effects = node.step(Vec::new())?;
    }
    Err("compaction did not end".into())
}

/// Bytes of rows.
#[derive(Default)]
struct RowBytes {
    /// Keys and values of all tables.
    rows: u64,
    /// Keys and values of deltas, and of the changes in them.
    deltas: u64,
    changes: u64,
}

fn row_bytes(store: &dyn StoreRead) -> Outcome<RowBytes> {
    let mut row_bytes = RowBytes::default();
    for (table, key, value) in rows(store)?.iter() {
        let value = value.unwrap_or_default();
        let bytes = (key.len() + value.len()) as u64;
        row_bytes.rows += bytes;
        if table == Table::Deltas {
            let stored: DeltaRecord = record(value, "delta record")?;
            row_bytes.deltas += bytes;
            row_bytes.changes += stored.changes.iter().map(|change| change.len() as u64).sum::<u64>();
        }
    }
    Ok(row_bytes)
}

/// Compares a document written by many incarnations of a node with one written by few.
fn incarnations(bounds: &mut Bounds, changes: u64, few: u64, many: u64) -> Outcome<()> {
    let (one, other) = (Incarnated::measure(changes, few)?, Incarnated::measure(changes, many)?);
    println!("a document of {changes} changes by {many} incarnations, beside one by {few}:");
    let mut report = |what: &str, few: Duration, many: Duration| {
        let ratio = many.as_secs_f64() / few.as_secs_f64();
        println!(
            "  {what:<10} {many:>10.2?} beside {few:>10.2?}, {ratio:.2} x against {MANY_MAX}: {}",
            bounds.check(ratio <= MANY_MAX)
        );
    };
    report("read", one.read, other.read);
    report("write", one.write, other.write);
    report("exchange", one.exchange, other.exchange);
    Ok(())
}

/// The times of operations on a document that is not cached.
struct Incarnated {
    read: Duration,
    write: Duration,
    exchange: Duration,
}

impl Incarnated {
    fn measure(changes: u64, incarnations: u64) -> Outcome<Self> {
        let clock = Clock::new();
        let (founder, space) = founder(&clock)?;
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows(founder.replica.store())?)?;
        let mut made = 0;
        for incarnation in 0..incarnations {
            let mut node = Node::open(store.clone(), 1, &clock)?;
            let until = changes * (incarnation + 1) / incarnations;
            // One step per change, so that both documents have the same number of signatures.
            for number in made..until {
                node.write_all(space, [(name(1), put(number))])?;
            }
            made = until;
        }
        let (mut read, mut write, mut fetched) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let began = Instant::now();
            let reader = Reader::new(Arc::new(store.clone()), VIEWS_BYTES);
            let (shown, poison) = reader.view(space, &name(1), |view, _| view.document().read(None, None))?;
            read.push(began.elapsed());
            if shown.is_err() || !poison.is_empty() {
                return Err("honest changes are shown".into());
            }
            // Make a deep copy: clones share their rows, and every round must start from the same state.
            let mut copy = MemoryStore::new(StoreId([1; 16]));
            copy.commit(&rows(&store)?)?;
            let mut node = Node::open(copy, 1, &clock)?;
            let began = Instant::now();
            node.write_all(space, [(name(1), put(made))])?;
            write.push(began.elapsed());
            fetched.push(exchange(&mut node, space, &clock)?);
        }
        Ok(Self { read: median(&mut read), write: median(&mut write), exchange: median(&mut fetched) })
    }
}

/// Measures the time for a new member to fetch everything.
fn exchange(node: &mut Node<MemoryStore>, space: SpaceId, clock: &Clock) -> Outcome<Duration> {
    let mut guest = Node::open(MemoryStore::new(StoreId([2; 16])), 2, clock)?;
    let wanted = node.replica.held();
    let began = Instant::now();
    join(&mut guest, node, space, clock)?;
    sync_from(&mut guest, node, clock, |_| false)?;
    let took = began.elapsed();
    match guest.replica.held() == wanted {
        true => Ok(took),
        false => Err(format!("{:?} of {wanted:?}", guest.replica.held()).into()),
    }
}
