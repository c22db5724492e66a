//! The stateful fuzz target: the input is a sequence of events for one replica, including failed commits and restarts.
//!
//! At the end the store must be consistent with its history and contain every acknowledged write. The replica must show
//! the same documents after a restart, and so must another member after anti-entropy.

mod acts;
mod flaky_store;
mod twin;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId, StatementId, StoreId};
use starling_crdt::base::identity::{Identity, with_signature_cache};
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::{Moment, Now, WallTime};
use starling_crdt::charter::Label;
use starling_crdt::document::RejectionReason;
use starling_crdt::protocol::gossip::ValidatedFrame;
use starling_crdt::protocol::sync::{Response, decode_message};
use starling_crdt::replica::{Input, Options, Output, Replica, Reply, WriteOutcome, Written};
use starling_crdt::store::tables::{FORKED, NOT_REISSUED, QuarantineRecord, REISSUED, record};
use starling_crdt::store::{KeyRange, MemoryStore, Store, StoreRead, Table, WriteBatch};
use starling_crdt::view::Reader;

use super::choices::Choices;
use crate::mesh::rogue::{Made, Rogue};
use crate::mesh::{EPOCH, Mesh, statements};
use flaky_store::{Fate, FlakyStore};

/// Maximum number of events in one run.
const ACTIONS_MAX: usize = 48;

/// Steps between verifications of the store. It is also verified at the end.
const STEPS_PER_CHECK: u64 = 6;

/// Size of a reader's document cache.
const READER_BYTES: usize = 1 << 24;

/// The initial stores of the first and third member of a three-member space. The second member is the rogue.
struct Beginning {
    rows: WriteBatch,
    twin_rows: WriteBatch,
    space: SpaceId,
    statements: Vec<StatementId>,
}

static BEGINNING: LazyLock<Beginning> = LazyLock::new(|| {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "d/0", r#"{"n": {"$counter": 1}, "l": [1], "t": {"$text": "abc"}}"#);
    let rows = |store: &dyn StoreRead| {
        let mut rows = WriteBatch::default();
        for table in Table::ALL {
            for (key, value) in store.rows(table, KeyRange::ALL, usize::MAX).expect("memory") {
                rows.put(table, key, value);
            }
        }
        rows
    };
    let first = mesh.nodes[0].store();
    let twin = mesh.nodes[2].store();
    Beginning { rows: rows(first), twin_rows: rows(twin), space, statements: statements(&mesh.nodes[0]) }
});

/// Visible documents by name: deleted flag, heads and JSON.
type Shown = BTreeMap<String, (bool, Vec<ChangeHash>, String)>;

struct Life<'b> {
    choices: Choices<'b>,
    replica: Replica<FlakyStore>,
    store: FlakyStore,
    reader: Reader,
    space: SpaceId,
    rogue: Rogue,
    /// The rogue's changes by document, oldest first, with the counter of the next operation.
    made: BTreeMap<u8, Vec<(Made, u64)>>,
    payloads: Vec<Vec<u8>>,
    /// IDs of the replica's requests to the rogue.
    asked: Vec<u64>,
    inputs: Vec<Input>,
    /// Documents of writes that wait for their reply, by ticket.
    writing: BTreeMap<u64, DocumentName>,
    /// Heads after writes that were acknowledged.
    promised: Vec<(DocumentName, Vec<ChangeHash>)>,
    now: u64,
    starts: u8,
    count: u64,
    steps: u64,
}

/// Runs the events in the input. The first byte selects the final checks, each of which costs as much as the run.
pub fn replica(bytes: &[u8]) {
    // Cache signature checks: verifying the history repeatedly would dominate the run time.
    with_signature_cache(|| live(bytes));
}

fn live(bytes: &[u8]) {
    let mut life = Life::begin(bytes);
    let ends = life.choices.next();
    for _ in 0..ACTIONS_MAX {
        if life.choices.are_spent() {
            break;
        }
        let what = life.choices.next();
        life.act(what & 0x1f);
        if what & 0x80 == 0 {
            life.step();
        }
    }
    life.end(ends);
}

impl<'b> Life<'b> {
    fn begin(bytes: &'b [u8]) -> Self {
        let mut rows = MemoryStore::new(StoreId([1; 16]));
        rows.commit(&BEGINNING.rows).expect("memory");
        let store = FlakyStore::over(rows);
        let now = 20_000_000;
        let replica = open(store.clone(), 1, 9, now);
        let reader = Reader::new(replica.store_reader(), READER_BYTES);
        let key = EpochKey::from_bytes(EPOCH);
        let member = Identity::from_seed(&[2; 32]);
        let rogue = Rogue::new(member, BEGINNING.space, key, 77, BEGINNING.statements.clone());
        Self {
            choices: Choices::new(bytes),
            replica,
            store,
            reader,
            space: BEGINNING.space,
            rogue,
            made: BTreeMap::new(),
            payloads: Vec::new(),
            asked: Vec::new(),
            inputs: Vec::new(),
            writing: BTreeMap::new(),
            promised: Vec::new(),
            now,
            starts: 9,
            count: 0,
            steps: 0,
        }
    }

    fn step(&mut self) {
        self.now += 1_000;
        let inputs = std::mem::take(&mut self.inputs);
        let effects = self.replica.advance(now(self.now), inputs).expect("its rows can be read");
        effects.into_iter().for_each(|effect| self.effect(effect));
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_CHECK) {
            self.is_sound();
        }
    }

    fn effect(&mut self, effect: Output) {
        match effect {
            Output::SendRequest { id, body, .. } => {
                decode_request(&self.replica, self.rogue.key(), id, &body);
                self.asked.push(id);
            }
            Output::SendResponse { body, .. } => {
                decode_message::<Response>(&body).expect("a replica's answer is readable");
            }
            Output::Publish { topic, payload, .. } => {
                let (_, frame) = self.replica.validator().validate_gossip(topic, &payload);
                assert!(!matches!(frame, ValidatedFrame::Refused(_)), "its own gossip is refused: {frame:?}");
                self.payloads.push(payload);
            }
            Output::Reply { ticket, reply } => {
                let document = self.writing.remove(&ticket.0);
                if let (
                    Some(document),
                    Ok(Reply::Written(WriteOutcome { written: Written { heads, .. }, .. })),
                ) = (document, reply)
                    && !heads.is_empty()
                {
                    self.promised.push((document, heads));
                }
            }
            _ => {}
        }
    }

    /// Simulates a restart from the durable state.
    fn restart(&mut self) {
        self.inputs.clear();
        self.asked.clear();
        self.writing.clear();
        self.store.decide(Fate::Holds);
        self.starts = self.starts.wrapping_add(1);
        self.replica = open(self.store.clone(), 1, self.starts, self.now);
        self.reader = Reader::new(self.replica.store_reader(), READER_BYTES);
    }

    fn is_sound(&self) {
        let report = verify(&self.store, None).expect("memory");
        assert!(report.is_sound(), "{:?}", report.findings);
    }

    fn end(mut self, ends: u8) {
        self.store.decide(Fate::Holds);
        self.step();
        if ends & 1 == 0 {
            let before = shown(&self.replica);
            self.restart();
            assert_eq!(shown(&self.replica), before, "a restart shows something else");
        }
        self.assert_acknowledged_writes();
        if ends & 2 == 0 {
            self.restart();
            twin::agrees(&mut self.replica, self.now);
        }
        self.is_sound();
    }

    /// Asserts that every acknowledged write is in its document, unless a fork cut it.
    fn assert_acknowledged_writes(&self) {
        for (document, heads) in &self.promised {
            let heads: Vec<_> = heads.iter().filter(|head| !self.is_cut(document, **head)).collect();
            if heads.is_empty() {
                continue;
            }
            let held = self.reader.view(self.space, document, |view, _| {
                heads.iter().all(|head| view.document().contains(head))
            });
            let (held, _) = held.expect("a written document is readable");
            assert!(held, "an acknowledged write to {document:?} is gone");
        }
    }

    fn is_cut(&self, document: &DocumentName, change: ChangeHash) -> bool {
        let key = self.reader.space(self.space).expect("its space").index.quarantined(document, change);
        let Some(row) = self.store.value(Table::Quarantine, &key).expect("memory") else { return false };
        let row: QuarantineRecord = record(&row, "quarantine record").expect("written here");
        matches!(row.code.as_deref(), Some(FORKED | REISSUED | NOT_REISSUED))
    }
}

/// Decodes a replica's request or notice.
fn decode_request<S: Store>(receiver: &Replica<S>, peer: AuthorKey, id: u64, body: &[u8]) -> Input {
    let event = Input::request(&receiver.validator(), peer, id, body);
    assert!(!matches!(event, Input::Request { request: Err(_), .. }), "a replica's question is unreadable");
    event
}

/// Every document with a view, deleted ones included, built from the store alone.
fn shown<S: Store>(replica: &Replica<S>) -> Shown {
    let reader = Reader::new(replica.store_reader(), READER_BYTES);
    let page = reader.list(BEGINNING.space, "", None, usize::MAX, true).expect("memory");
    let mut shown = Shown::new();
    for (name, _) in page.documents {
        let (read, poison) = reader
            .view(BEGINNING.space, &name, |view, _| {
                assert!(!view.document().is_damaged());
                let json = view.document().read(None, None).expect("the present").to_text();
                (view.document().is_deleted(None), view.document().heads(), json)
            })
            .expect("memory");
        assert!(poison.iter().all(|poison| poison.reason != RejectionReason::Crash), "{poison:?}");
        // A document with only invalid changes does not exist, even before they have been quarantined.
        if !read.1.is_empty() {
            shown.insert(name.as_str().to_owned(), read);
        }
    }
    shown
}

fn open<S: Store>(store: S, member: u8, starts: u8, at: u64) -> Replica<S> {
    let name = Label::new("fuzzed").expect("a label");
    let version = Label::new(starling_crdt::base::feature::VERSION).expect("a label");
    let options = Options { name, version, seeds: Vec::new(), space_bytes_max: None };
    let mut drawn = 0_u8;
    let nonces = Box::new(move || {
        drawn = drawn.wrapping_add(1);
        [member, starts, drawn, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
    });
    let identity = Identity::from_seed(&[member; 32]);
    Replica::open(store, identity, options, [starts; 32], nonces, now(at)).expect("memory")
}

fn now(micros: u64) -> Now {
    let wall = 1_700_000_000_000 + i64::try_from(micros / 1_000).expect("a short life");
    Now { monotonic: Moment(micros), wall: WallTime(wall) }
}
