//! Generates document histories by several authors, with concurrent changes.

use std::ops::Range;
use std::time::{Duration, Instant};

use automerge::{Automerge, Change};
use starling_crdt::delta::VerifiedDelta;
use starling_crdt::document::{Commit, Document, Edit, Json, Pointer};
use starling_crdt::gossip::Frame;
use starling_crdt::id::{DocumentName, SpaceId, StatementId, StoreId};
use starling_crdt::incarnation::VerifiedIncarnation;
use starling_crdt::store::tables::{SpaceIndex, walk_prefix};
use starling_crdt::store::{MemoryStore, Store, StoreError, Table};

use crate::support::{Clock, Node, Outcome, STEP, epoch_key, identity, join, name, topic};

/// The identity number of the first author. The founder and other nodes have lower ones.
const FIRST_AUTHOR: u8 = 100;

/// An author who may write in the space.
pub struct Author {
    number: u8,
    pub incarnation: VerifiedIncarnation,
}

/// Joins `count` authors to the space of `host`.
pub fn authors<S: Store>(
    host: &mut Node<S>,
    space: SpaceId,
    count: u8,
    clock: &Clock,
) -> Outcome<Vec<Author>> {
    for number in FIRST_AUTHOR..FIRST_AUTHOR + count {
        let mut guest = Node::open(MemoryStore::new(StoreId([number; 16])), number, clock)?;
        join(&mut guest, host, space, clock)?;
    }
    let mut tips: Vec<StatementId> = Vec::new();
    walk_prefix(host.replica.store(), Table::Statements, &SpaceIndex(0).all(), |key, _| {
        let id = key.get(SpaceIndex(0).all().len()..).and_then(StatementId::from_slice);
        tips.push(id.ok_or_else(|| StoreError::Corrupt("a statement's key".into()))?);
        Ok(())
    })?;
    let incarnation =
        |number| VerifiedIncarnation::sign(&identity(number), space, [number; 16], tips.clone());
    let all = FIRST_AUTHOR..FIRST_AUTHOR + count;
    Ok(all.map(|number| Author { number, incarnation: incarnation(number) }).collect())
}

/// The history of one document: its deltas in causal order.
pub struct History {
    pub document: DocumentName,
    pub deltas: Vec<VerifiedDelta>,
}

impl History {
    /// Generates `changes` changes by the authors in turn, with `run` changes per signature. The two halves of the
    /// authors see each other's changes only after each round.
    pub fn new(authors: &[Author], space: SpaceId, number: u64, changes: u64, run: u64) -> Outcome<Self> {
        let document = name(number);
        let (mut sides, mut deltas) = ([Document::new(), Document::new()], Vec::<VerifiedDelta>::new());
        let mut made = 0;
        while made < changes {
            let heard = deltas.len();
            for (turn, author) in authors.iter().enumerate() {
                let side = usize::from(turn >= authors.len() / 2);
                let end = changes.min(made + run);
                if made < end {
                    deltas.push(author.run(&mut sides[side], space, &document, made..end)?);
                }
                made = end;
            }
            let news: Vec<&[u8]> =
                deltas[heard..].iter().flat_map(|delta| delta.changes().map(|(_, bytes)| bytes)).collect();
            for side in &mut sides {
                if !side.apply(&news).is_empty() {
                    return Err("honest changes apply".into());
                }
            }
        }
        Ok(Self { document, deltas })
    }

    /// Delivers every change to a node as gossip.
    pub fn publish<S: Store>(&self, node: &mut Node<S>, space: SpaceId, authors: &[Author]) -> Outcome<()> {
        for deltas in self.deltas.chunks(STEP as usize) {
            let mut inputs = Vec::new();
            for delta in deltas {
                let author = author_of(authors, delta).ok_or("an author of this bench")?;
                inputs.push(node.gossiped(delta.author(), topic(space), &author.payload(delta)));
            }
            node.step(inputs)?;
        }
        Ok(())
    }

    /// Its changes, parsed by automerge.
    pub fn parsed(&self) -> Vec<Change> {
        let changes = self.deltas.iter().flat_map(VerifiedDelta::changes);
        changes.map(|(_, bytes)| Change::try_from(bytes).expect("a change made here")).collect()
    }
}

impl Author {
    /// The number of its identity.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Starts a new incarnation, derived from `run`.
    pub fn restart(&mut self, run: u64) {
        let (nonce, tips) = (u128::from(run).to_be_bytes(), self.incarnation.tips().to_vec());
        self.incarnation =
            VerifiedIncarnation::sign(&identity(self.number), self.incarnation.space(), nonce, tips);
    }

    fn run(
        &self,
        side: &mut Document,
        space: SpaceId,
        document: &DocumentName,
        numbers: Range<u64>,
    ) -> Outcome<VerifiedDelta> {
        let actor = self.incarnation.actor();
        let mut changes = Vec::new();
        for number in numbers {
            let pointer: Pointer = [format!("k{:02}", number % 50)].into_iter().collect();
            let edit = Edit::Set { pointer, value: Json::Integer(number as i64) };
            let commit = Commit { actor, time_seconds: 1_700_000_000 + number as i64, message: None };
            changes.extend(side.edit(commit, &edit)?.changes.into_iter().map(|change| change.bytes));
        }
        Ok(VerifiedDelta::sign(&identity(self.number), space, document.clone(), actor, changes)?)
    }

    /// The gossip payload of one of its deltas.
    pub fn payload(&self, delta: &VerifiedDelta) -> Vec<u8> {
        let incarnation = Some(self.incarnation.certificate().clone());
        Frame::Delta { incarnation, delta: delta.delta().clone() }.seal(&epoch_key())
    }
}

/// The author of a delta.
pub fn author_of<'a>(authors: &'a [Author], delta: &VerifiedDelta) -> Option<&'a Author> {
    authors.iter().find(|author| author.incarnation.actor() == delta.delta().actor)
}

/// The time automerge takes to parse all changes, and to apply those of each document in one call.
pub fn automerge_alone(histories: &[History]) -> (Duration, Duration) {
    let began = Instant::now();
    let parsed: Vec<Vec<Change>> = histories.iter().map(History::parsed).collect();
    let parse = began.elapsed();
    let mut apply = Duration::ZERO;
    for changes in parsed {
        let began = Instant::now();
        let mut document = Automerge::new();
        document.apply_changes(changes).expect("sound changes");
        apply += began.elapsed();
    }
    (parse, apply)
}
