//! Random corruption of a store file. The store must open with every acknowledged write, or report the damage and be
//! rebuilt from the remaining history. There must be no panic, hang or silent data loss.
//!
//! `STARLING_TEST_MUTATIONS=10000` runs more mutations than the default suite has time for.

use crate::life;
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use crate::life::{Life, STEPS, Shown, options, rows};
use redb::StorageBackend;
use starling_crdt::admin::verify::{repair, verify};
use starling_crdt::store::{MemoryStore, Store, Table};
use starling_store::backend::{Loss, LossyBackend};
use starling_store::{RedbStore, Salvage};

/// Default number of mutations.
const MUTATIONS: u64 = 300;

/// Timeout per mutated file, to catch endless loops.
const MUTATION_TIME_MAX: Duration = Duration::from_secs(60);

const PAGE: u64 = 4096;

/// The outcome of one mutation.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The store opens with every row intact.
    Whole,
    /// The store opens as if a crash had torn the last commit.
    CutShort,
    /// The store is rejected and nothing can be salvaged.
    Refused,
    /// The store is rejected, and salvage recovers all documents.
    Rebuilt,
    /// The store is rejected, and salvage reports that data is missing.
    RebuiltInPart,
}

type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// The disk after the workload.
struct Lived {
    disk: LossyBackend,
    shown: Shown,
    rows: Rows,
    /// The state if a crash had torn the last commit. Corruption of only that commit is indistinguishable from it.
    cut_short: Option<(Rows, Shown)>,
}

/// Runs the workload and then closes the store cleanly or simulates a kill.
fn lived(closed: bool) -> Lived {
    let disk = LossyBackend::new();
    let mut life = Life::on(&disk, 1).unwrap();
    for step in 0..STEPS {
        assert!(life.step(step));
    }
    let shown = life.shown().unwrap();
    if closed {
        drop(life);
    }
    let disk = disk.restart(Loss::Nothing);
    let opened =
        |disk: LossyBackend| RedbStore::with_backend(disk, options()).map(|store| self::rows(&store));
    let rows = opened(disk.restart(Loss::Nothing)).unwrap();
    let without = |page: u64| {
        let damaged = disk.restart(Loss::Nothing);
        damaged.write(page * PAGE, &[0; PAGE as usize]).unwrap();
        let left = opened(damaged.clone()).ok().filter(|left| *left != rows)?;
        Some((left, Life::on(&damaged, 2).unwrap().shown().unwrap()))
    };
    // The WAL follows the header block.
    let log = 1..=(options().wal_bytes as u64 / PAGE);
    let cut_short: Vec<(Rows, Shown)> = log.filter_map(without).collect();
    assert!(cut_short.len() == usize::from(!closed), "{} of the log's blocks are the last", cut_short.len());
    Lived { disk, shown, rows, cut_short: cut_short.into_iter().next() }
}

struct Draws(u64);

impl Draws {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

/// Offset of redb's pages, after the header block and the WAL.
fn pages_start() -> u64 {
    PAGE + options().wal_bytes as u64
}

/// Applies random corruption to a disk.
struct Mutation<'a> {
    disk: &'a LossyBackend,
    draws: Draws,
    /// Non-empty pages. Corrupting others has no effect.
    pages: &'a [u64],
}

impl Mutation<'_> {
    fn page(&mut self) -> u64 {
        // Favour the store's header and redb's header, on which all other reads depend.
        match self.draws.below(12) {
            0 => 0,
            1 => pages_start(),
            _ => self.pages[self.draws.below(self.pages.len() as u64) as usize] * PAGE,
        }
    }

    fn place(&mut self) -> u64 {
        let page = self.page();
        let within = match page {
            0 => 64,
            page if page == pages_start() => 512,
            _ => PAGE,
        };
        page + self.draws.below(within)
    }

    fn bytes(&self, at: u64, len: u64) -> Vec<u8> {
        let mut bytes = vec![0; len as usize];
        self.disk.read(at, &mut bytes).unwrap();
        bytes
    }

    fn write(&self, at: u64, bytes: &[u8]) {
        self.disk.write(at, bytes).unwrap();
    }

    /// Corrupts the disk and returns a description of the change.
    fn apply(&mut self) -> String {
        let len = self.disk.len().unwrap();
        match self.draws.below(6) {
            0 => {
                let flips = 1 + self.draws.below(3);
                let places: Vec<u64> = (0..flips).map(|_| self.flip()).collect();
                format!("bits flipped at {places:?}")
            }
            1 => format!("a bit flipped at {}", self.flip()),
            2 => {
                // Never truncate to zero: an empty file counts as a new store.
                let to = [1 + self.draws.below(len - 1), (1 + self.draws.below(len / PAGE - 1)) * PAGE];
                let to = to[self.draws.below(2) as usize];
                self.disk.set_len(to).unwrap();
                format!("cut from {len} to {to}")
            }
            3 => {
                let (from, to) = (self.place(), self.place());
                let length = (1 + self.draws.below(2_000)).min(len - from).min(len - to);
                self.write(to, &self.bytes(from, length));
                format!("{length} bytes of {from} laid over {to}")
            }
            4 => {
                let page = self.page();
                self.write(page, &[0; PAGE as usize]);
                format!("page at {page} zeroed")
            }
            _ => {
                let (one, other) = (self.page(), self.page());
                let (first, second) = (self.bytes(one, PAGE), self.bytes(other, PAGE));
                self.write(one, &second);
                self.write(other, &first);
                format!("pages at {one} and {other} swapped")
            }
        }
    }

    fn flip(&mut self) -> u64 {
        let at = self.place();
        let bit = self.draws.below(8);
        self.write(at, &[self.bytes(at, 1)[0] ^ (1 << bit)]);
        at
    }
}

/// Opens a corrupted disk and classifies the outcome. Panics on silent data loss.
fn outcome(disk: &LossyBackend, lived: &Lived) -> Outcome {
    let before = disk.contents();
    match RedbStore::with_backend(disk.clone(), options()) {
        Ok(store) => {
            let left = rows(&store);
            let whole = &lived.rows;
            let is_cut_short = lived.cut_short.as_ref().is_some_and(|(rows, _)| *rows == left);
            let gone: Vec<_> = whole.keys().filter(|key| left.get(*key) != whole.get(*key)).collect();
            let is_whole = gone.is_empty() && left.len() == whole.len();
            assert!(is_whole || is_cut_short, "it opens without {} of {} rows", gone.len(), whole.len());
            let mut life = Life::start(store, 2).unwrap();
            assert!(life.step(STEPS - 1), "it opens and does not go on");
            assert_eq!(life.shown().unwrap(), lived.shown, "it opens and shows something else");
            life.assert_sound("opened");
            if is_whole { Outcome::Whole } else { Outcome::CutShort }
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            assert!(disk.contents() == before, "it is refused, and something was written");
            match RedbStore::read_damaged_backend(disk.clone()) {
                Ok(salvage) => rebuilt(&salvage, lived),
                Err(_) => Outcome::Refused,
            }
        }
    }
}

/// Salvages into a new store and repairs it like `starling verify --repair`, which also reports WAL corruption.
fn rebuilt(salvage: &Salvage, lived: &Lived) -> Outcome {
    let mut store = MemoryStore::new(life::ID);
    let copied = salvage.copy_into(&mut store).unwrap();
    let reader = store.reader();
    let repaired = repair(reader.as_ref(), &mut |wrong| store.commit(&wrong.repair.batch)).unwrap();
    let after = verify(reader.as_ref(), None).unwrap();
    let left: Vec<_> = after.findings.iter().filter(|finding| finding.mendable).collect();
    assert!(left.is_empty(), "mended, but {left:?} is left of {:?}", repaired.findings);
    let reported = !copied.partly.is_empty() || !repaired.is_sound() || copied.wal_damage.is_some();
    let now = Life::start(store, 2).map(|life| life.shown());
    match now {
        Ok(Ok(now)) if now == lived.shown => Outcome::Rebuilt,
        Ok(Ok(now)) if lived.cut_short.as_ref().is_some_and(|(_, shown)| now == *shown) => Outcome::CutShort,
        other => {
            assert!(
                reported,
                "it is rebuilt as something else, and nothing says so: {:.200}",
                format!("{other:?}")
            );
            Outcome::RebuiltInPart
        }
    }
}

#[test]
fn a_damaged_file_is_rejected_or_repaired_without_silent_loss() {
    let mutations = std::env::var("STARLING_TEST_MUTATIONS")
        .map_or(MUTATIONS, |count| count.parse().expect("a number of mutations"));
    let mut counts: BTreeMap<(bool, Outcome), u64> = BTreeMap::new();
    let mut wrong = Vec::new();
    for closed in [true, false] {
        let lived = lived(closed);
        let bytes = lived.disk.contents();
        let pages: Vec<u64> = (0..)
            .zip(bytes.chunks(PAGE as usize))
            .filter(|(_, page)| page.iter().any(|byte| *byte != 0))
            .map(|(number, _)| number)
            .collect();
        for seed in (0..mutations / 2).map(|number| 2 * number + u64::from(closed)) {
            let damaged = lived.disk.restart(Loss::Nothing);
            let story = Mutation { disk: &damaged, draws: Draws(seed), pages: &pages }.apply();
            let story = format!("mutation {seed} of {} pages, closed: {closed}, {story}", pages.len());
            match deadlined(&damaged, &lived) {
                Ok(outcome) => *counts.entry((closed, outcome)).or_default() += 1,
                Err(why) => wrong.push(format!("{story}: {why}")),
            }
        }
    }
    println!("{counts:?}");
    assert!(wrong.is_empty(), "{} of {mutations}:\n{}", wrong.len(), wrong.join("\n"));
}

/// Returns the outcome, or the panic message. Aborts the process on a timeout.
fn deadlined(disk: &LossyBackend, lived: &Lived) -> Result<Outcome, String> {
    std::thread::scope(|scope| {
        let (say, said) = mpsc::channel();
        scope.spawn(move || {
            let caught = std::panic::catch_unwind(|| outcome(disk, lived));
            let caught = caught.map_err(|panic| {
                let text = panic.downcast_ref::<String>().cloned();
                text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                    .unwrap_or_else(|| "a panic without words".to_owned())
            });
            // The other end is gone only after the deadline.
            let _ = say.send(caught);
        });
        said.recv_timeout(MUTATION_TIME_MAX).unwrap_or_else(|_| {
            eprintln!("it does not end");
            std::process::abort()
        })
    })
}
