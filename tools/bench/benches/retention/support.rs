//! Shared benchmark support: a manually stepped replica with its own clock, and in-process anti-entropy between two
//! replicas.

use std::cell::Cell;
use std::error::Error;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId, Topic};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::{Moment, Now, WallTime};
use starling_crdt::charter::Label;
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{
    Condition, Input, LocalRequest, Options, Output, Replica, Reply, RequestTicket, Write,
};
use starling_crdt::store::Store;

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// Inputs per step during setup.
pub const STEP: u64 = 1_024;
/// The initial monotonic time. It is well above zero, because a replica subtracts from the current time.
const START_MICROS: u64 = 1_000_000_000;

/// The directory for benchmark files: `STARLING_BENCH_DIR`, on the disk to measure, or else one under `target`.
pub fn directory() -> Outcome<PathBuf> {
    let chosen = std::env::var_os("STARLING_BENCH_DIR").map(PathBuf::from);
    // Cargo sets `CARGO_TARGET_TMPDIR` only for tests and benchmarks.
    let directory = chosen.unwrap_or_else(|| option_env!("CARGO_TARGET_TMPDIR").unwrap_or("target").into());
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Returns true in a smoke test, as run by `cargo test --benches`. Small sizes suffice there.
pub fn is_smoke_test() -> bool {
    let has = |wanted: &str| std::env::args().any(|argument| argument == wanted);
    has("--test") || !has("--bench")
}

/// Tracks missed bounds, so that a benchmark can print every measurement before it fails.
#[derive(Default)]
pub struct Bounds {
    missed: bool,
}

impl Bounds {
    /// Records whether one bound held, and returns a label to print.
    pub fn check(&mut self, held: bool) -> &'static str {
        self.missed |= !held;
        if held { "holds" } else { "MISSED" }
    }

    /// The benchmark's result: an error if a bound was missed, except in a smoke test.
    pub fn end(&self) -> Outcome<()> {
        if self.missed && !is_smoke_test() { Err("a figure misses its bound".into()) } else { Ok(()) }
    }
}

pub fn identity(number: u8) -> Identity {
    Identity::from_seed(&[number; 32])
}

pub fn epoch_key() -> EpochKey {
    EpochKey::from_bytes([9; 32])
}

pub fn name(number: u64) -> DocumentName {
    format!("d/{number}").parse().expect("a short name without odd characters")
}

/// A put of a document of about 100 bytes.
pub fn put(number: u64) -> Edit {
    let value = Json::parse(format!("{{\"v\":\"{number:092}\"}}")).expect("JSON");
    Edit::Put { value, base: None }
}

/// A clock that follows real time but can skip idle periods.
#[derive(Clone)]
pub struct Clock {
    began: Instant,
    skipped: Rc<Cell<Duration>>,
    /// Nonces drawn so far by all nodes under this clock.
    drawn: Arc<AtomicU64>,
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock {
    pub fn new() -> Self {
        Self { began: Instant::now(), skipped: Rc::default(), drawn: Arc::default() }
    }

    pub fn now(&self) -> Now {
        let passed = (self.began.elapsed() + self.skipped.get()).as_micros() as u64;
        let wall = WallTime(1_700_000_000_000 + (passed / 1_000) as i64);
        Now { monotonic: Moment(START_MICROS + passed), wall }
    }

    pub fn skip(&self, time: Duration) {
        self.skipped.set(self.skipped.get() + time);
    }
}

/// A manually stepped replica.
pub struct Node<S: Store> {
    pub replica: Replica<S>,
    pub key: AuthorKey,
    clock: Clock,
    tickets: u64,
}

impl<S: Store> Node<S> {
    /// Opens a replica with the identity of this number. It creates new incarnations, regardless of the store's
    /// contents.
    pub fn open(store: S, number: u8, clock: &Clock) -> Outcome<Self> {
        let name = Label::new(format!("node-{number}"))?;
        let version = Label::new("bench")?;
        let options = Options { name, version, seeds: Vec::new(), space_bytes_max: None };
        let drawn = clock.drawn.clone();
        let nonces = Box::new(move || {
            let mut nonce = [number; 16];
            nonce[..8].copy_from_slice(&drawn.fetch_add(1, Ordering::Relaxed).to_be_bytes());
            nonce
        });
        let identity = identity(number);
        let key = identity.key();
        let replica = Replica::open(store, identity, options, [number; 32], nonces, clock.now())?;
        Ok(Self { replica, key, clock: clock.clone(), tickets: 0 })
    }

    pub fn step(&mut self, inputs: Vec<Input>) -> Outcome<Vec<Output>> {
        Ok(self.replica.advance(self.clock.now(), inputs)?)
    }

    pub fn local(&mut self, request: LocalRequest) -> Input {
        self.tickets += 1;
        Input::Local { ticket: RequestTicket(self.tickets), request }
    }

    /// Sends a request whose reply comes in the same step.
    pub fn ask(&mut self, request: LocalRequest) -> Outcome<Reply> {
        let input = self.local(request);
        let replies = self.step(vec![input])?.into_iter().find_map(|effect| match effect {
            Output::Reply { reply, .. } => Some(reply),
            _ => None,
        });
        Ok(replies.ok_or("no reply")??)
    }

    pub fn create_space(&mut self) -> Outcome<SpaceId> {
        let name = Label::new("bench")?;
        let epoch_key = epoch_key();
        match self.ask(LocalRequest::CreateSpace { name, nonce: [1; 16], epoch_key })? {
            Reply::Space(space) => Ok(space),
            other => Err(format!("no space but {other:?}").into()),
        }
    }

    /// The input of one write.
    pub fn write(&mut self, space: SpaceId, document: DocumentName, edit: Edit) -> Input {
        let condition = Condition::default();
        let write = Write { space, document, edit, condition, request_id: None };
        self.local(LocalRequest::write(write))
    }

    /// Applies all the edits, in steps of [`STEP`], and returns the published messages.
    pub fn write_all(
        &mut self,
        space: SpaceId,
        edits: impl IntoIterator<Item = (DocumentName, Edit)>,
    ) -> Outcome<Vec<(Topic, Vec<u8>)>> {
        let mut edits = edits.into_iter().peekable();
        let mut published = Vec::new();
        while edits.peek().is_some() {
            let chunk: Vec<_> = edits.by_ref().take(STEP as usize).collect();
            let inputs = chunk.into_iter().map(|(document, edit)| self.write(space, document, edit));
            let inputs = inputs.collect();
            for effect in self.step(inputs)? {
                match effect {
                    Output::Reply { reply: Err(refusal), .. } => return Err(refusal.into()),
                    Output::Publish { topic, payload, .. } => published.push((topic, payload)),
                    _ => {}
                }
            }
        }
        Ok(published)
    }
}
