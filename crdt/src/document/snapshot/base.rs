//! The format and validation of a base (see `view::retention`).
//!
//! Unlike a cached snapshot, a base is part of the protocol. It comes from another node, and every later release must
//! read it.
//!
//! An operation's `holder` created its object. Its `link` is an insertion's anchor, or else the previous value.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use minicbor::{Decode, Encode};

use super::{KeptAction, KeptKey, KeptOp, Snapshot};
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName};
use crate::base::limits::{CHANGE_TIME_SECONDS_MAX, DOCUMENT_DEPTH_MAX, OP_COUNTER_MAX, SEQUENCE_MAX};
use crate::base::planted::is_planted;
use crate::document::index::Kind;
use crate::document::{Conflict, Document, Json, fits};
use crate::history::{HistoryTotals, Outline, PrunedChange};
use crate::store::retention::{BlobId, ChangeId};

/// A document's value, open conflicts and heads: everything that pruning must leave unchanged.
pub(crate) type Contents = (Json, Vec<Conflict>, Vec<ChangeHash>);

/// A document's history up to a prune.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Base {
    #[n(0)]
    pub(crate) name: DocumentName,
    #[n(1)]
    pub(crate) snapshot: Snapshot,
    #[n(2)]
    pub(crate) authors: BTreeMap<Actor, AuthorKey>,
    /// The heads, as a ledger lists them.
    #[n(3)]
    pub(crate) heads: Vec<ChangeId>,
    /// The height of the baseline that introduced it.
    #[n(4)]
    pub(crate) height: u64,
    /// The document's earliest known change. A baseline that lists it and has no base has pruned the document's deletion.
    /// Absent before 0.4.0.
    #[n(5)]
    pub(crate) first: Option<ChangeId>,
}

impl Snapshot {
    /// Forgets the retired actors that cannot write again, and the totals of the dropped history.
    pub(crate) fn into_base(mut self, may_write_again: impl Fn(&Actor) -> bool) -> Self {
        self.retired.retain(|actor, _| may_write_again(actor));
        if is_planted("lose-increments-in-base") {
            for op in self.changes.iter_mut().flat_map(|change| &mut change.ops) {
                if matches!(op.action, KeptAction::Increment) {
                    op.content = 0;
                }
            }
        }
        self.held = self.base_totals();
        Self { has_branches: false, ..self }
    }

    /// A base counts as one change, however many it keeps.
    fn base_totals(&self) -> HistoryTotals {
        HistoryTotals { changes: 1, ..self.working() }
    }

    /// The depth of the longest chain of changes.
    pub(crate) fn depth(&self) -> u32 {
        self.changes.iter().map(|change| change.step).max().unwrap_or(0)
    }

    /// Builds and reads the document. `None` if that fails.
    pub(crate) fn contents(&self) -> Option<Contents> {
        let read = || {
            let document = Document::restore(self)?;
            Some((document.read(None, None).ok()?, document.conflicts().ok()?, document.heads()))
        };
        catch_unwind(AssertUnwindSafe(read)).ok()?
    }

    /// Returns true if the changes are distinct, in causal order and within the limits of a change.
    fn has_valid_changes(&self) -> bool {
        let mut hashes: BTreeSet<_> = self.retired.values().map(|tip| tip.hash).collect();
        let mut last = BTreeMap::new();
        let is_valid_seq = |seq| (1..=SEQUENCE_MAX).contains(&seq);
        (0..).zip(&self.changes).all(|(position, change)| {
            let (seq, max_op) = last
                .insert(change.actor, (change.seq, change.max_op))
                .unwrap_or_else(|| (self.retired.get(&change.actor).map_or(0, |tip| tip.seq), 0));
            let precedes = |below: &u32| {
                *below < position && {
                    let below = &self.changes[*below as usize];
                    below.max_op < change.start_op && (below.in_horizon || !change.in_horizon)
                }
            };
            hashes.insert(change.hash)
                && is_valid_seq(change.seq)
                && seq < change.seq
                && max_op < change.start_op
                && u64::from(change.max_op) < OP_COUNTER_MAX
                && change.start_op <= change.max_op + 1
                && u64::from(change.step) < OP_COUNTER_MAX
                && change.time.unsigned_abs() <= CHANGE_TIME_SECONDS_MAX.unsigned_abs()
                && change.dependencies.iter().all(precedes)
                && change.ops.is_sorted_by(|one, next| one.counter < next.counter)
                && change.ops.iter().all(|op| (change.start_op..=change.max_op).contains(&op.counter))
        }) && self.retired.values().all(|tip| is_valid_seq(tip.seq))
    }

    /// Returns true if every reference leads to an operation of the right kind with a lower counter, so that following
    /// references ends.
    fn has_valid_ops(&self) -> bool {
        let ops = Vec::from_iter(self.ops());
        let mut depths = Vec::new();
        ops.iter().enumerate().all(|(own, op)| {
            let earlier = |at: &u32| ops[..own].get(*at as usize).filter(|other| other.counter < op.counter);
            let (kind, depth) = match op.holder.map(|holder| (earlier(&holder), holder)) {
                None => (Kind::Map, 0),
                Some((Some(KeptOp { action: KeptAction::Make(kind), .. }), at)) => {
                    (*kind, depths[at as usize] + 1)
                }
                Some(_) => return false,
            };
            depths.push(depth);
            let is_element =
                |other: &&KeptOp| other.holder == op.holder && matches!(other.key, KeptKey::Insert);
            let is_sibling = |at: &u32| earlier(at).is_some_and(|other| other.holder == op.holder);
            let has_valid_key = match &op.key {
                KeptKey::Member(_) => kind == Kind::Map && op.link.iter().all(is_sibling),
                KeptKey::Element(element) => {
                    kind != Kind::Map
                        && earlier(element).is_some_and(is_element)
                        && op.link.iter().all(is_sibling)
                }
                // An insertion's anchor may be concurrent with it, and so come later.
                KeptKey::Insert => {
                    let is_anchor = |anchor: &&KeptOp| is_element(anchor) && anchor.counter <= op.counter;
                    kind != Kind::Map && op.link.is_none_or(|at| ops.get(at as usize).is_some_and(is_anchor))
                }
            };
            has_valid_key
                && depth <= DOCUMENT_DEPTH_MAX
                && op.predecessors.iter().all(is_sibling)
                && op
                    .races
                    .iter()
                    .flat_map(|races| &races.edits)
                    .all(|edit| (*edit as usize) < self.changes.len())
                && !matches!(op.action, KeptAction::Float(number) if !number.is_finite())
        })
    }
}

impl Base {
    /// Checks a base from another node, and returns its contents. `None` if it is malformed.
    pub(crate) fn validate(&self) -> Option<Contents> {
        let snapshot = &self.snapshot;
        if snapshot.changes.is_empty() || !snapshot.has_valid_changes() || !snapshot.has_valid_ops() {
            return None;
        }
        let floor = snapshot.floor();
        let totals = snapshot.base_totals();
        let is_head = |id: &ChangeId| {
            floor.tips.get(&id.actor).is_some_and(|tip| tip.seq == id.seq && floor.heads.contains(&tip.hash))
        };
        let is_valid = fits(&totals)
            && crate::base::codec::encode(&snapshot.held) == crate::base::codec::encode(&totals)
            && floor.tips.keys().eq(self.authors.keys())
            && self.heads.len() == floor.heads.len()
            && self.heads.iter().all(is_head);
        is_valid.then(|| snapshot.contents())?
    }

    /// Returns true if every head is a deletion.
    pub(crate) fn is_deleted(&self) -> bool {
        let heads = self.snapshot.floor().heads;
        self.snapshot.changes.iter().all(|change| change.deletion || !heads.contains(&change.hash))
    }

    /// The row that describes this base once it is stored in `parts`.
    pub(crate) fn outline(&self, parts: Vec<BlobId>) -> Outline {
        let snapshot = &self.snapshot;
        // A retired change is never a head, so its counter and its kind decide nothing.
        let retired = snapshot.retired.iter().map(|(actor, tip)| PrunedChange {
            hash: tip.hash,
            actor: *actor,
            seq: tip.seq,
            max_op: 0,
            deletes: false,
        });
        let kept = snapshot.changes.iter().map(|change| PrunedChange {
            hash: change.hash,
            actor: change.actor,
            seq: change.seq,
            max_op: change.max_op.into(),
            deletes: change.deletion,
        });
        let mut heads = snapshot.floor().heads;
        heads.sort_unstable();
        Outline {
            parts,
            changes: retired.chain(kept).collect(),
            heads,
            held: snapshot.held,
            authors: self.authors.clone(),
            time_seconds: snapshot.latest_time,
            erasure: None,
        }
    }
}
