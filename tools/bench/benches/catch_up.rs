//! Catch-up of an empty node, from connecting until every document has been read once, compared with plain Automerge on
//! the same changes.
//!
//! Run with `cargo bench --bench catch_up`. `STARLING_BENCH_DIR` names a directory on the disk to measure, which holds
//! both stores. The two sides take turns on one thread. Real nodes run concurrently and check signatures on other
//! threads, so the bound applies to the receiving side alone. Exits with an error if it is missed.
//!
//! `tools/bench/src/bin/figures/catch_up.rs` measures real nodes.

use starling_bench::support;
use std::path::Path;
use std::time::{Duration, Instant};

use starling_bench::history::{History, authors, automerge_alone};
use starling_bench::support::{
    Bounds, Clock, Node, Outcome, SyncCost, directory, is_smoke_test, join, median, rows, sync_from,
};
use starling_crdt::id::{SpaceId, StoreId};
use starling_crdt::store::{MemoryStore, Store, WriteBatch};
use starling_crdt::view::Reader;
use starling_store::{RedbStore, StoreOptions};

const AUTHORS: u8 = 10;
const DOCUMENTS: u64 = 100;
/// Changes per document, and per signature.
const CHANGES: u64 = 1_000;
const RUN: u64 = 10;
/// Number of catch-ups measured.
const ROUNDS: usize = 5;
/// Reduced sizes for a smoke test.
const CHANGES_SMOKE: u64 = 20;
const ROUNDS_SMOKE: usize = 1;
/// The size of the document cache, as in a node.
const VIEWS_BYTES: usize = 128 * 1024 * 1024;
/// Minimum changes per second, as a fraction of Automerge's rate.
const SHARE_MIN: f64 = 0.25;

struct Scene {
    source: Node<RedbStore>,
    /// The rows of a new member that has no documents yet.
    blank: WriteBatch,
    space: SpaceId,
    clock: Clock,
}

/// The measurements of one catch-up.
struct Measurement {
    whole: Duration,
    reading: Duration,
    sync_cost: SyncCost,
}

fn main() -> Outcome<()> {
    let (changes, rounds) = if is_smoke_test() { (CHANGES_SMOKE, ROUNDS_SMOKE) } else { (CHANGES, ROUNDS) };
    let place = tempfile::tempdir_in(directory()?)?;
    let (mut scene, histories) = scene(place.path(), changes)?;
    let count = (DOCUMENTS * changes) as f64;
    println!("catch-up of {count} changes, {AUTHORS} authors, {DOCUMENTS} documents");
    let (mut all, mut alone, mut parsing) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let (parse, apply) = automerge_alone(&histories);
        parsing.push(parse + apply);
        alone.push(apply);
        all.push(scene.catch_up(&place.path().join(format!("{round}.redb")))?);
    }
    let rate = |took: Duration| count / took.as_secs_f64();
    let baseline = rate(median(&mut alone));
    let parsed = rate(median(&mut parsing));
    println!(
        "  automerge, applied document by document      {baseline:>8.0}/s, parsed as well {parsed:.0}/s"
    );
    let mut wholes: Vec<Duration> = all.iter().map(|taken| taken.whole).collect();
    let mut receiving: Vec<Duration> = all
        .iter()
        .map(|taken| taken.whole - taken.sync_cost.responding - taken.sync_cost.screening)
        .collect();
    let mut reading: Vec<Duration> = all.iter().map(|taken| taken.reading).collect();
    let (whole, receiving) = (median(&mut wholes), median(&mut receiving));
    let share = |took| rate(took) / baseline;
    println!(
        "  both sides and the checks, one after another {:>8.0}/s, {:.0} %",
        rate(whole),
        share(whole) * 100.0
    );
    let mut bounds = Bounds::default();
    println!(
        "  the receiving replica and its readers alone  {:>8.0}/s, {:.0} % against {:.0} %: {}",
        rate(receiving),
        share(receiving) * 100.0,
        SHARE_MIN * 100.0,
        bounds.check(share(receiving) >= SHARE_MIN)
    );
    if let Some(last) = all.last() {
        let SyncCost { requests, bytes, fetches, fetched_bytes, responding, screening } = last.sync_cost;
        println!(
            "  of {whole:.2?}: answering {responding:.2?}, checking {screening:.2?}, reading {:.2?}",
            median(&mut reading)
        );
        println!("  {requests} questions of {bytes} bytes, {fetches} fetches of {fetched_bytes} bytes");
    }
    bounds.end()
}

fn scene(place: &Path, changes: u64) -> Outcome<(Scene, Vec<History>)> {
    let clock = Clock::new();
    let store = RedbStore::open(&place.join("source.redb"), StoreOptions::create(StoreId([1; 16])))?;
    let mut source = Node::open(store, 1, &clock)?;
    let space = source.create_space()?;
    let authors = authors(&mut source, space, AUTHORS, &clock)?;
    let mut guest = Node::open(MemoryStore::new(StoreId([2; 16])), 2, &clock)?;
    join(&mut guest, &mut source, space, &clock)?;
    let blank = rows(guest.replica.store())?;
    let histories = (0..DOCUMENTS).map(|number| History::new(&authors, space, number, changes, RUN));
    let histories = histories.collect::<Outcome<Vec<_>>>()?;
    histories.iter().try_for_each(|history| history.publish(&mut source, space, &authors))?;
    // Let the source finish its background checks, as a long-running node would have. Each step checks at least one
    // document.
    clock.skip(Duration::from_secs(10));
    for _ in 0..DOCUMENTS {
        source.step(Vec::new())?;
        clock.skip(Duration::from_millis(100));
    }
    let wanted = DOCUMENTS * changes;
    match source.replica.held() {
        (DOCUMENTS, held) if held == wanted => {}
        held => return Err(format!("the source holds {held:?}, not {wanted} changes").into()),
    }
    Ok((Scene { source, blank, space, clock }, histories))
}

impl Scene {
    fn catch_up(&mut self, path: &Path) -> Outcome<Measurement> {
        let mut store = RedbStore::open(path, StoreOptions::create(StoreId([3; 16])))?;
        store.commit(&self.blank)?;
        let mut node = Node::open(store, 2, &self.clock)?;
        self.clock.skip(Duration::from_secs(120));
        let wanted = self.source.replica.held();
        let (began, skipped) = (Instant::now(), self.clock.skipped());
        let sync_cost = sync_from(&mut node, &mut self.source, &self.clock, |_| false)?;
        let reading = Instant::now();
        let reader = Reader::new(node.replica.store_reader(), VIEWS_BYTES);
        for number in 0..DOCUMENTS {
            let (read, poison) = reader
                .view(self.space, &support::name(number), |view, _| view.document().read(None, None))?;
            if read.is_err() || !poison.is_empty() {
                return Err("honest changes are shown".into());
            }
        }
        let reading = reading.elapsed();
        // Waits that the clock skipped count as elapsed time.
        let whole = began.elapsed() + (self.clock.skipped() - skipped);
        if node.replica.held() != wanted {
            return Err(format!("{:?} of {wanted:?} after {sync_cost:?}", node.replica.held()).into());
        }
        Ok(Measurement { whole, reading, sync_cost })
    }
}
