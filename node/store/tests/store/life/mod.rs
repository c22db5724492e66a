//! A fixed workload for one node without a network: a replica, a list of steps, and the visible documents.
//!
//! Every write carries a request ID, as from a client that retries unanswered requests. After any interruption the
//! failed step is repeated, and the result must equal that of the same workload on an in-memory store.

#![allow(dead_code, reason = "each test uses the part it needs")]

use std::collections::BTreeMap;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{DocumentName, SpaceId, StoreId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::{Moment, Now, WallTime};
use starling_crdt::charter::{Genesis, Label};
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::replica::{
    Condition, Input, LocalRequest, Options, Output, Replica, RequestTicket, Write,
};
use starling_crdt::store::tables::walk_prefix;
use starling_crdt::store::{KeyRange, MemoryStore, Store, StoreRead, Table};
use starling_crdt::view::{ReadFault, Reader};
use starling_store::backend::LossyBackend;
use starling_store::{Checkpointing, OpenError, RedbStore, StoreOptions};

/// Steps in the workload. The first creates the space.
pub const STEPS: usize = 9;

/// The id of every store here.
pub const ID: StoreId = StoreId([3; 16]);

/// Size of a reader's document cache.
const READER_BYTES: usize = 16 * 1024 * 1024;

/// Bytes of the one large document.
const LARGE_BYTES: usize = 40_000;

/// A node's visible documents, as JSON by name. Empty before the space exists.
pub type Shown = BTreeMap<String, String>;

/// Store options for these tests. The cache is small, so that reads come from the disk.
pub fn options() -> StoreOptions {
    // WAL segments fill after a few commits, so the workload covers checkpoints as well as appends. Inline checkpoints
    // keep the order of operations deterministic.
    let checkpointing = Checkpointing::InTurn;
    StoreOptions { cache_bytes: 64 * 1024, wal_bytes: 32 * 1024, checkpointing, ..StoreOptions::create(ID) }
}

/// A running node.
pub struct Life<S: Store> {
    pub replica: Replica<S>,
    pub reader: Reader,
    space: SpaceId,
}

/// A startup failure.
#[derive(Debug)]
pub enum NoStart {
    Store(OpenError),
    Replica(starling_crdt::store::StoreError),
}

impl Life<RedbStore> {
    /// Starts the node on a disk, for the `starts`th time.
    pub fn on(disk: &LossyBackend, starts: u8) -> Result<Self, NoStart> {
        let store = RedbStore::with_backend(disk.clone(), options()).map_err(NoStart::Store)?;
        Self::start(store, starts).map_err(NoStart::Replica)
    }
}

impl<S: Store> Life<S> {
    /// Starts the node on a store, for the `starts`th time.
    pub fn start(store: S, starts: u8) -> Result<Self, starling_crdt::store::StoreError> {
        let name = Label::new("torture").unwrap();
        let version = Label::new(starling_crdt::base::feature::VERSION).unwrap();
        let options = Options { name, version, seeds: Vec::new(), space_bytes_max: None };
        let mut drawn = 0;
        let nonces = Box::new(move || {
            drawn += 1;
            [starts, drawn, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
        });
        let identity = Identity::from_seed(&[1; 32]);
        let replica = Replica::open(store, identity, options, [starts; 32], nonces, now(0))?;
        let reader = Reader::new(replica.store_reader(), READER_BYTES);
        Ok(Self { replica, reader, space: space() })
    }

    /// Runs a step. Returns true if all its requests were acknowledged.
    pub fn step(&mut self, step: usize) -> bool {
        let requests = if step == 0 { self.beginning() } else { writes(self.space, step) };
        let asked = requests.len();
        let inputs = (0..).zip(requests).map(|(ticket, request)| {
            let ticket = RequestTicket(ticket);
            Input::Local { ticket, request }
        });
        let inputs = inputs.collect();
        let Ok(effects) = self.replica.advance(now(step), inputs) else { return false };
        let mut done = 0;
        for effect in effects {
            if let Output::Reply { reply, .. } = effect {
                match reply {
                    Ok(_) => done += 1,
                    Err(starling_crdt::replica::Refusal::Store(_)) => {}
                    Err(refusal) => panic!("step {step}: {refusal}"),
                }
            }
        }
        done == asked
    }

    /// Returns the request that creates the space, unless an earlier attempt succeeded.
    fn beginning(&self) -> Vec<LocalRequest> {
        match self.reader.space(self.space) {
            Ok(_) => Vec::new(),
            Err(_) => vec![create_space()],
        }
    }

    /// Reads all visible documents.
    pub fn shown(&self) -> Result<Shown, ReadFault> {
        let page = match self.reader.list(self.space, "", None, usize::MAX, false) {
            Err(ReadFault::UnknownSpace(_)) => return Ok(Shown::new()),
            page => page?,
        };
        let mut shown = Shown::new();
        for (name, _) in page.documents {
            let (json, poison) = self.reader.view(self.space, &name, |view, _| {
                view.document().read(None, None).expect("the present can be read").to_text()
            })?;
            assert!(poison.is_empty(), "{name}: {poison:?}");
            shown.insert(name.as_str().to_owned(), json);
        }
        Ok(shown)
    }

    /// Asserts that the store is consistent with its history and contains no fork.
    #[track_caller]
    pub fn assert_sound(&self, story: &str) {
        let store = self.replica.store_reader();
        let report = verify(store.as_ref(), None).unwrap();
        assert!(report.is_sound(), "{story}: {:?}", report.findings);
        let mut forks = 0;
        walk_prefix(store.as_ref(), Table::Forks, &[], |_, _| {
            forks += 1;
            Ok(())
        })
        .unwrap();
        assert_eq!(forks, 0, "{story}: the node forked itself");
    }
}

/// Returns the visible documents after each number of steps in a fault-free run.
pub fn undisturbed() -> Vec<Shown> {
    let mut life = Life::start(MemoryStore::new(ID), 1).unwrap();
    let mut all = vec![life.shown().unwrap()];
    for step in 0..STEPS {
        assert!(life.step(step), "step {step}");
        all.push(life.shown().unwrap());
    }
    assert!(all.windows(2).skip(1).filter(|pair| pair[0] != pair[1]).count() >= STEPS - 2);
    all
}

/// Every row of a store.
pub fn rows(store: &dyn StoreRead) -> BTreeMap<(Table, Vec<u8>), Vec<u8>> {
    let tables = Table::ALL.into_iter();
    let rows = tables.flat_map(|table| {
        let rows = store.rows(table, KeyRange::ALL, usize::MAX).unwrap();
        rows.into_iter().map(move |(key, value)| ((table, key), value))
    });
    rows.collect()
}

fn now(step: usize) -> Now {
    let step = u64::try_from(step).unwrap();
    let wall = 1_700_000_000_000 + i64::try_from(step).unwrap() * 1_000;
    Now { monotonic: Moment(step * 1_000_000), wall: WallTime(wall) }
}

fn create_space() -> LocalRequest {
    let name = Label::new("torture").unwrap();
    LocalRequest::CreateSpace { name, nonce: [7; 16], epoch_key: EpochKey::from_bytes([9; 32]) }
}

/// The space ID, derived from its genesis.
fn space() -> SpaceId {
    let name = Label::new("torture").unwrap();
    Genesis::new(name, now(0).wall, [7; 16], vec![Identity::from_seed(&[1; 32]).key()]).unwrap().space_id()
}

fn writes(space: SpaceId, step: usize) -> Vec<LocalRequest> {
    if step == 6 {
        return vec![LocalRequest::Compact];
    }
    let edits = edits(step).into_iter().enumerate();
    let writes = edits.map(|(number, (name, edit))| {
        LocalRequest::write(Write {
            space,
            document: DocumentName::new(&name).unwrap(),
            edit,
            condition: Condition::default(),
            request_id: Some(format!("{step}/{number}")),
        })
    });
    writes.collect()
}

/// Edits that create, modify in every way, delete and recreate documents, singly and in batches.
fn edits(step: usize) -> Vec<(String, Edit)> {
    let one = |name: &str, edit| vec![(name.to_owned(), edit)];
    let increment = |name: String| (name, Edit::Increment { pointer: pointer("/n"), by: 1 });
    match step {
        1 => one("a", put(r#"{"n": {"$counter": 0}, "t": {"$text": "hello"}, "l": [1, 2]}"#)),
        2 => (0..24).map(|number| increment(format!("c/{}", number % 5))).collect(),
        3 => vec![
            (
                "a".to_owned(),
                Edit::Splice { pointer: pointer("/t"), at: 5, delete: 0, insert: " world".into() },
            ),
            ("a".to_owned(), Edit::Insert { pointer: pointer("/l/1"), value: json("\"x\"") }),
            increment("a".to_owned()),
        ],
        4 => one("large", put(&format!(r#"{{"text": "{}"}}"#, "large ".repeat(LARGE_BYTES / 6)))),
        5 => vec![("c/1".to_owned(), Edit::Remove), increment("c/2".to_owned())],
        7 => vec![
            ("c/1".to_owned(), put(r#"{"again": true}"#)),
            ("large".to_owned(), put(r#"{"text": "small"}"#)),
        ],
        _ => (0..12).map(|_| increment("c/3".to_owned())).collect(),
    }
}

fn put(text: &str) -> Edit {
    Edit::Put { value: json(text), base: None }
}

fn json(text: &str) -> Json {
    Json::parse(text).unwrap()
}

fn pointer(text: &str) -> Pointer {
    text.parse().unwrap()
}
