//! Anti-entropy between two nodes: time, bytes and round trips, for equal and differing spaces.
//!
//! Run with `cargo bench --bench exchange`. Both stores are in memory and there is no network, so the time is CPU time
//! for both sides, including signature checks. Bytes are encoded requests and responses without transport overhead, and
//! fetched deltas are counted separately. Exits with an error if the larger space misses a bound.

use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion};
use starling_bench::support::{
    Bounds, Clock, Node, Outcome, SyncCost, founder, is_smoke_test, join, name, put, rows, sync_from,
};
use starling_crdt::id::{SpaceId, StoreId};
use starling_crdt::store::{MemoryStore, Store};

/// Documents per space, and the numbers of them in which the two nodes differ.
const SPACES: [(u64, &[u64]); 2] = [(1_000, &[0, 1, 10, 100]), (BOUNDED, &[0, 1, 10, 100, 1_000])];
/// Documents in the space to which the bounds apply.
const BOUNDED: u64 = 100_000;
/// Maximum bytes and round trips for a sync session between equal spaces, and maximum round trips for any other.
const EQUAL_BYTES_MAX: f64 = 300.0;
const EQUAL_ROUND_TRIPS_MAX: u32 = 1;
const ROUND_TRIPS_MAX: u32 = 6;
/// Time between sync sessions, which lets the peer's rate limit refill.
const PAUSE: Duration = Duration::from_secs(120);

/// Two nodes of one space.
struct Pair {
    ahead: Node<MemoryStore>,
    behind: Node<MemoryStore>,
    space: SpaceId,
    clock: Clock,
    documents: u64,
    written: u64,
}

fn main() -> Outcome<()> {
    let mut criterion = Criterion::default().configure_from_args();
    let mut results = Vec::new();
    let spaces = if is_smoke_test() { &SPACES[..1] } else { &SPACES[..] };
    for (documents, differing) in spaces.iter().copied() {
        let mut pair = Pair::new(documents)?;
        let mut group = criterion.benchmark_group(format!("exchange, {documents} documents"));
        group.sample_size(10).warm_up_time(Duration::from_millis(300));
        group.measurement_time(Duration::from_secs(2));
        for differing in differing {
            let mut last = SyncCost::default();
            group.bench_function(BenchmarkId::new("differing", differing), |bencher| {
                bencher.iter_custom(|count| {
                    let mut spent = Duration::ZERO;
                    for _ in 0..count {
                        pair.part(*differing).expect("memory takes it");
                        let began = Instant::now();
                        last = pair.meet().expect("the two repair");
                        spent += began.elapsed();
                    }
                    spent
                });
            });
            results.push((documents, *differing, last));
        }
        group.finish();
    }
    criterion.final_summary();
    println!("documents differing    bytes   bound  round trips  fetches    bytes fetched");
    let mut bounds = Bounds::default();
    for (documents, differing, last) in results.into_iter().filter(|(.., last)| last.requests > 0) {
        let bytes_max = bound(documents, differing);
        let round_trips_max = if differing == 0 { EQUAL_ROUND_TRIPS_MAX } else { ROUND_TRIPS_MAX };
        let held = last.bytes as f64 <= bytes_max && last.requests <= round_trips_max;
        println!(
            "{documents:>9} {differing:>9} {:>8} {bytes_max:>7.0} {:>12} {:>8} {:>16}  {}",
            last.bytes,
            last.requests,
            last.fetches,
            last.fetched_bytes,
            if documents == BOUNDED { bounds.check(held) } else { "" }
        );
    }
    bounds.end()
}

/// Maximum bytes to find d differences: 64 × d × log2(documents / d + 2).
fn bound(documents: u64, differing: u64) -> f64 {
    if differing == 0 {
        return EQUAL_BYTES_MAX;
    }
    64.0 * differing as f64 * (documents as f64 / differing as f64 + 2.0).log2()
}

impl Pair {
    fn new(documents: u64) -> Outcome<Self> {
        let clock = Clock::new();
        let (mut ahead, space) = founder(&clock)?;
        let mut behind = Node::open(MemoryStore::new(StoreId([2; 16])), 2, &clock)?;
        join(&mut behind, &mut ahead, space, &clock)?;
        ahead.write_all(space, (0..documents).map(|number| (name(number), put(number))))?;
        let mut copy = MemoryStore::new(StoreId([3; 16]));
        copy.commit(&rows(ahead.replica.store())?)?;
        let behind = Node::open(copy, 2, &clock)?;
        Ok(Self { ahead, behind, space, clock, documents, written: 0 })
    }

    /// Writes `differing` documents at one node only.
    fn part(&mut self, differing: u64) -> Outcome<()> {
        let stride = self.documents / differing.max(1);
        let edits = (0..differing).map(|number| {
            self.written += 1;
            (name((number * stride + self.written) % self.documents), put(self.documents + self.written))
        });
        let edits: Vec<_> = edits.collect();
        self.ahead.write_all(self.space, edits)?;
        self.clock.skip(PAUSE);
        Ok(())
    }

    /// Syncs the two nodes and checks that they converged.
    fn meet(&mut self) -> Outcome<SyncCost> {
        let wanted = self.ahead.replica.held();
        let sync_cost = sync_from(&mut self.behind, &mut self.ahead, &self.clock, |_| false)?;
        match self.behind.replica.held() == wanted {
            true => Ok(sync_cost),
            false => {
                Err(format!("{:?} after {sync_cost:?}, not {wanted:?}", self.behind.replica.held()).into())
            }
        }
    }
}
