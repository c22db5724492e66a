//! The in-memory index of one document's change DAG. It checks whether a new change fits, and tracks heads and totals.
//!
//! A pruned history starts from a base, which an `Outline` describes. A long history keeps only its recent changes in
//! memory (see `archive`).

mod ancestry;
mod archive;

use std::collections::{BTreeMap, BTreeSet};

use super::{ChangeCounts, Floor, Growth, HistoryTotals};
use super::{Outline, PrunedChange};
use crate::base::id::{Actor, ChangeHash};
use crate::base::planted::is_planted;
use crate::history::chunk::ChangeChunk;
use archive::Archive;
pub(crate) use archive::Summary;

/// The index entry of an admitted change.
#[derive(Clone, Debug, minicbor::Encode, minicbor::Decode)]
struct Node {
    #[n(0)]
    actor: Actor,
    #[n(1)]
    seq: u64,
    #[n(2)]
    max_op: u64,
    #[n(3)]
    dependencies: Vec<ChangeHash>,
    #[n(4)]
    deletes: bool,
    #[n(5)]
    ops: u32,
    #[n(6)]
    bytes: u32,
}

impl Node {
    fn of(chunk: &ChangeChunk) -> Self {
        Self {
            actor: chunk.actor,
            seq: chunk.seq,
            max_op: chunk.max_op(),
            dependencies: chunk.dependencies.clone(),
            deletes: chunk.deletes(),
            // Parsing the chunk bounds this.
            ops: chunk.ops as u32,
            bytes: chunk.bytes,
        }
    }
}

/// The reason a change does not fit into a document's history.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Misfit {
    /// The change is already in history.
    #[error("the change is known")]
    Known,
    /// These dependencies are missing. The change must wait for them.
    #[error("{} dependencies are missing", .0.len())]
    Missing(Vec<ChangeHash>),
    /// Another change by the same actor has the same sequence number: proof of equivocation.
    #[error("the actor signed another change {known} with the same sequence number")]
    Fork {
        /// The change admitted first.
        known: ChangeHash,
    },
    /// The change has missing dependencies and does not depend on its actor's previous change. It belongs to the other
    /// branch of a fork, but does not prove the fork.
    #[error("the change does not depend on {known}, its actor's change {seq} on this node")]
    OtherRun {
        /// The sequence number before its own.
        seq: u64,
        /// The change with that sequence number on this node.
        known: ChangeHash,
    },
    /// Its dependencies by its own actor are not exactly that actor's previous change.
    #[error("the change does not depend on exactly its actor's previous change")]
    Sequence,
    /// Its first operation is not numbered one above the highest of its dependencies.
    #[error("the change starts at operation {found}, but its dependencies require {expected}")]
    StartOp {
        /// One above the highest operation of its dependencies.
        expected: u64,
        /// The change's actual first counter.
        found: u64,
    },
}

impl Misfit {
    /// Returns true if the change belongs to another branch of its actor.
    pub(crate) fn is_fork(&self) -> bool {
        matches!(self, Self::Fork { .. } | Self::OtherRun { .. })
    }

    /// Stable short code, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Known => "known",
            Self::Missing(_) => "missing_dependency",
            Self::Fork { .. } => "fork",
            Self::OtherRun { .. } => "other_run",
            Self::Sequence => "sequence",
            Self::StartOp { .. } => "start_op",
        }
    }
}

/// Index of one document's changes.
#[derive(Clone, Debug, Default)]
pub struct DocumentHistory {
    nodes: BTreeMap<ChangeHash, Node>,
    by_actor: BTreeMap<(Actor, u64), ChangeHash>,
    /// Changes excluded from the view, including their descendants.
    excluded: BTreeSet<ChangeHash>,
    view_heads: BTreeSet<ChangeHash>,
    /// Each re-issue (see the `reissue` module), with the original changes that it supersedes.
    reissues: BTreeMap<ChangeHash, Vec<ChangeHash>>,
    bytes: usize,
    change_bytes: u64,
    /// Stored but unadmitted bytes of each delta, by actor and first sequence number.
    pending: BTreeMap<(Actor, u64), u64>,
    ops: u64,
    /// Totals of the view.
    shown: HistoryTotals,
    /// Number of changes, including those that are only in the archive.
    changes: u64,
    /// The highest operation counter.
    max_op: u64,
    archive: Archive,
    /// For a history that is only partly in memory: every change after this floor is in `nodes`.
    floor: Option<Box<Floor>>,
    /// Earlier sizes of the history, from which its growth per day is estimated.
    growth: Growth,
    /// Each actor's last sequence number in the base, if the history is pruned.
    pruned: BTreeMap<Actor, u64>,
    /// Number of `nodes` that belong to the base.
    pruned_nodes: usize,
}

impl DocumentHistory {
    /// The history before its first stored change: empty, or its base.
    pub(crate) fn starting_from(base: Option<&Outline>) -> Self {
        let Some(base) = base else { return Self::default() };
        let mut history = Self {
            view_heads: base.heads.iter().copied().collect(),
            changes: base.held.changes,
            change_bytes: base.held.bytes,
            ops: base.held.ops,
            shown: base.held,
            archive: Archive::of_base(base),
            floor: Some(Box::new(base.floor())),
            ..Self::default()
        };
        history.index_base(base);
        history
    }

    pub(super) fn index_base(&mut self, base: &Outline) {
        for &PrunedChange { hash, actor, seq, max_op, deletes } in &base.changes {
            self.index_node(
                hash,
                Node { actor, seq, max_op, dependencies: Vec::new(), deletes, ops: 0, bytes: 0 },
            );
        }
        self.pruned = super::seqs(&base.tips());
        self.pruned_nodes = base.changes.len();
    }

    pub(crate) fn is_pruned(&self) -> bool {
        !self.pruned.is_empty()
    }

    /// Returns true if the history is pruned, and a new change fits without depending on anything after the base.
    pub(crate) fn fits_on_base(&self, chunk: &ChangeChunk) -> bool {
        let is_in_base = |node: &Node| self.pruned.get(&node.actor).is_some_and(|last| node.seq <= *last);
        self.is_pruned()
            && chunk.dependencies.iter().all(|hash| self.nodes.get(hash).is_some_and(is_in_base))
            && self.check(chunk).is_ok()
    }

    /// Checks, in this order, that the change is new, that its sequence number is unused, that its dependencies are
    /// present, that it follows its actor's previous change, and that its first operation counter is one above its
    /// dependencies' highest.
    ///
    /// # Errors
    /// [`Misfit`].
    pub fn check(&self, chunk: &ChangeChunk) -> Result<(), Misfit> {
        if self.nodes.contains_key(&chunk.hash) {
            return Err(Misfit::Known);
        }
        if let Some(known) = self.by_actor.get(&(chunk.actor, chunk.seq)) {
            return Err(Misfit::Fork { known: *known });
        }
        let missing: Vec<ChangeHash> =
            chunk.dependencies.iter().filter(|hash| !self.nodes.contains_key(*hash)).copied().collect();
        let seq = chunk.seq.saturating_sub(1);
        let previous = self.by_actor.get(&(chunk.actor, seq));
        if !missing.is_empty() && is_planted("apply-in-arrival-order") {
            return Ok(());
        }
        if !missing.is_empty() {
            return Err(match previous.filter(|previous| !chunk.dependencies.contains(previous)) {
                Some(known) => Misfit::OtherRun { seq, known: *known },
                None => Misfit::Missing(missing),
            });
        }
        // A change's own predecessor is the one dependency by the same actor, numbered one less.
        let same_actor_dependencies: Vec<&ChangeHash> = chunk
            .dependencies
            .iter()
            .filter(|hash| self.nodes.get(*hash).is_some_and(|node| node.actor == chunk.actor))
            .collect();
        let fits = match previous {
            Some(previous) => same_actor_dependencies == [previous],
            None => chunk.seq == 1 && same_actor_dependencies.is_empty(),
        };
        if !fits {
            return Err(Misfit::Sequence);
        }
        let last_op =
            chunk.dependencies.iter().filter_map(|hash| self.nodes.get(hash)).map(|node| node.max_op).max();
        let expected = 1 + last_op.unwrap_or(0);
        // A base does not record the counter of a retired actor's last change.
        let is_retired = |node: &Node| node.max_op == 0 && self.pruned.get(&node.actor) == Some(&node.seq);
        let follows_retired =
            || chunk.dependencies.iter().filter_map(|hash| self.nodes.get(hash)).any(is_retired);
        if chunk.start_op < expected || (chunk.start_op > expected && !follows_retired()) {
            return Err(Misfit::StartOp { expected, found: chunk.start_op });
        }
        Ok(())
    }

    /// Inserts a change that passed [`DocumentHistory::check`]. Returns true if it is in the view.
    pub fn insert(&mut self, chunk: &ChangeChunk) -> bool {
        self.index_node(chunk.hash, Node::of(chunk));
        self.growth.note(chunk.time, self.change_bytes);
        self.changes += 1;
        self.change_bytes += u64::from(chunk.bytes);
        self.ops += chunk.charged_ops();
        if let Some(originals) = chunk.message.as_deref().and_then(super::reissue::originals) {
            self.bytes += 100 + ChangeHash::LEN * originals.len();
            self.reissues.insert(chunk.hash, originals);
        }
        let shown = !chunk.dependencies.iter().any(|hash| self.excluded.contains(hash));
        if shown {
            self.shown.add(&chunk.into());
            chunk.dependencies.iter().for_each(|hash| {
                self.view_heads.remove(hash);
            });
            self.view_heads.insert(chunk.hash);
        } else {
            self.excluded.insert(chunk.hash);
        }
        shown
    }

    fn index_node(&mut self, hash: ChangeHash, node: Node) {
        // Two map entries of about 100 bytes each, and the dependencies.
        if self.by_actor.insert((node.actor, node.seq), hash).is_none() {
            self.bytes += 200 + ChangeHash::LEN * node.dependencies.len();
        }
        self.max_op = self.max_op.max(node.max_op);
        self.nodes.insert(hash, node);
    }

    /// Excludes changes and their descendants from the view. Returns the newly excluded changes.
    pub fn exclude(&mut self, hashes: impl IntoIterator<Item = ChangeHash>) -> Vec<ChangeHash> {
        debug_assert!(self.is_whole() || self.floor.is_some(), "descendants may be in the archive");
        let hashes = hashes.into_iter().filter(|hash| self.nodes.contains_key(hash));
        let mut newly_excluded: Vec<ChangeHash> = hashes.filter(|hash| self.excluded.insert(*hash)).collect();
        if newly_excluded.is_empty() {
            return newly_excluded;
        }
        let mut dependents = self.dependents();
        let mut next = 0;
        while let Some(hash) = newly_excluded.get(next) {
            next += 1;
            let direct_dependents = dependents.remove(hash).unwrap_or_default();
            newly_excluded.extend(direct_dependents.into_iter().filter(|hash| self.excluded.insert(*hash)));
        }
        self.recompute_view();
        newly_excluded
    }

    /// Recomputes the view's heads and totals, from those of the floor and the shown changes after it.
    fn recompute_view(&mut self) {
        let floor = self.floor().cloned().unwrap_or_default();
        let shown = || {
            self.nodes
                .iter()
                .filter(|(hash, node)| node.seq > floor.seq(node.actor) && !self.excluded.contains(*hash))
        };
        let mut heads: BTreeSet<ChangeHash> = shown().map(|(hash, _)| *hash).collect();
        heads.extend(&floor.heads);
        let mut held = floor.held;
        for (hash, node) in shown() {
            node.dependencies.iter().for_each(|hash| {
                heads.remove(hash);
            });
            held.add(&ChangeCounts {
                hash,
                seq: node.seq,
                dependencies: node.dependencies.len(),
                deletes: node.deletes,
                ops: u64::from(node.ops),
                bytes: node.bytes,
            });
        }
        self.view_heads = heads;
        self.shown = held;
    }

    /// Heads of the view, sorted.
    pub fn view_heads(&self) -> Vec<ChangeHash> {
        self.view_heads.iter().copied().collect()
    }

    /// Returns true if the document is deleted: every head of the view is a delete change.
    pub fn deleted(&self) -> bool {
        !self.view_heads.is_empty()
            && self.view_heads.iter().all(|hash| self.nodes.get(hash).is_some_and(|node| node.deletes))
    }

    /// Returns true if the change is in history.
    pub fn contains(&self, hash: &ChangeHash) -> bool {
        self.nodes.contains_key(hash)
    }

    /// Returns true if the change is in history and in the view.
    pub fn shows(&self, hash: &ChangeHash) -> bool {
        self.contains(hash) && !self.excluded.contains(hash)
    }

    /// The change's sequence number.
    pub fn seq_of(&self, hash: &ChangeHash) -> Option<u64> {
        self.nodes.get(hash).map(|node| node.seq)
    }

    /// The actor's last change: sequence number and hash.
    pub fn tip(&self, actor: Actor) -> Option<(u64, ChangeHash)> {
        self.by_actor.range((actor, 0)..=(actor, u64::MAX)).next_back().map(|((_, seq), hash)| (*seq, *hash))
    }

    /// Number of changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Bytes of the changes as they were signed.
    pub fn change_bytes(&self) -> u64 {
        self.change_bytes
    }

    /// Records the unadmitted bytes of a stored delta, identified by its actor and first sequence number.
    pub fn set_pending(&mut self, delta: (Actor, u64), bytes: u64) {
        if bytes > 0 {
            self.pending.insert(delta, bytes);
        } else {
            self.pending.remove(&delta);
        }
    }

    /// Returns true if a stored delta of the actor has unadmitted changes.
    pub fn waits(&self, actor: Actor) -> bool {
        self.pending.range((actor, 0)..=(actor, u64::MAX)).next().is_some()
    }

    /// Bytes of stored but unadmitted changes, if there are any.
    pub fn pending_bytes(&self) -> Option<u64> {
        let bytes: u64 = self.pending.values().sum();
        (bytes > 0).then_some(bytes)
    }

    /// Number of operations. An empty change counts as one.
    pub fn ops(&self) -> u64 {
        self.ops
    }

    /// The view's totals, to which document limits apply.
    pub(crate) fn shown(&self) -> &HistoryTotals {
        &self.shown
    }

    /// Estimated memory, in bytes.
    pub fn approximate_bytes(&self) -> usize {
        // Each map allocates a whole node for its first entry.
        const FIXED_BYTES: usize = 2 * 1024;
        FIXED_BYTES + self.bytes + 2 * ChangeHash::LEN * self.excluded.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u8) -> ChangeHash {
        ChangeHash([number; 32])
    }

    /// A change of `ops` operations, numbered by its hash.
    fn chunk(number: u8, actor: u8, seq: u64, start_op: u64, ops: u64, dependencies: &[u8]) -> ChangeChunk {
        ChangeChunk {
            hash: hash(number),
            dependencies: dependencies.iter().map(|number| hash(*number)).collect(),
            actor: Actor([actor; 16]),
            seq,
            start_op,
            ops,
            time: 0,
            message: None,
            other_actors: Vec::new(),
            name_bytes: 0,
            bytes: 100,
        }
    }

    fn history(chunks: &[ChangeChunk]) -> DocumentHistory {
        let mut history = DocumentHistory::default();
        for chunk in chunks {
            assert_eq!(history.check(chunk), Ok(()), "{chunk:?}");
            assert!(history.insert(chunk));
        }
        history
    }

    /// Change 1 by actor 1, with children 2 (actor 1) and 3 (actor 2). Each has three operations.
    fn small() -> DocumentHistory {
        history(&[chunk(1, 1, 1, 1, 3, &[]), chunk(2, 1, 2, 4, 3, &[1]), chunk(3, 2, 1, 4, 3, &[1])])
    }

    #[test]
    fn every_misfit_has_its_reason() {
        let history = small();
        let missing = Misfit::Missing(vec![hash(8), hash(9)]);
        let start = |expected, found| Misfit::StartOp { expected, found };
        let cases = [
            (chunk(2, 1, 2, 4, 3, &[1]), Misfit::Known, "known"),
            (chunk(9, 1, 2, 4, 3, &[1]), Misfit::Fork { known: hash(2) }, "fork"),
            // A fork takes precedence over other faults and missing dependencies.
            (chunk(9, 1, 1, 99, 3, &[8]), Misfit::Fork { known: hash(1) }, "fork"),
            (chunk(7, 1, 3, 7, 1, &[2, 8, 9]), missing, "missing_dependency"),
            (chunk(7, 1, 3, 7, 1, &[3, 9]), Misfit::OtherRun { seq: 2, known: hash(2) }, "other_run"),
            // Sequence faults: predecessor omitted, number skipped, wrong predecessor, an extra own dependency.
            (chunk(7, 1, 3, 7, 1, &[3]), Misfit::Sequence, "sequence"),
            (chunk(7, 1, 4, 7, 1, &[2]), Misfit::Sequence, "sequence"),
            (chunk(7, 1, 3, 4, 1, &[1]), Misfit::Sequence, "sequence"),
            (chunk(7, 1, 3, 7, 1, &[1, 2]), Misfit::Sequence, "sequence"),
            (chunk(7, 3, 2, 7, 1, &[2]), Misfit::Sequence, "sequence"),
            (chunk(7, 2, 0, 7, 1, &[3]), Misfit::Sequence, "sequence"),
            (chunk(7, 1, 3, 8, 1, &[2, 3]), start(7, 8), "start_op"),
            (chunk(7, 1, 3, 6, 1, &[2]), start(7, 6), "start_op"),
            (chunk(7, 3, 1, 2, 1, &[]), start(1, 2), "start_op"),
        ];
        for (chunk, misfit, code) in cases {
            assert_eq!(history.check(&chunk), Err(misfit.clone()), "{chunk:?}");
            assert_eq!(misfit.code(), code);
        }
        assert_eq!(history.check(&chunk(7, 1, 3, 7, 1, &[2, 3])), Ok(()));
        assert_eq!(history.check(&chunk(7, 3, 1, 1, 1, &[])), Ok(()));
    }

    #[test]
    fn a_change_without_operations_takes_no_counter() {
        let mut history = small();
        let merge = chunk(4, 1, 3, 7, 0, &[2, 3]);
        assert_eq!(history.check(&merge), Ok(()));
        history.insert(&merge);
        assert_eq!((history.ops(), history.shown().actors), (10, 2), "it is charged for one all the same");
        assert_eq!(history.check(&chunk(5, 1, 4, 7, 1, &[4])), Ok(()));
        assert_eq!(history.view_heads(), vec![hash(4)]);
    }

    #[test]
    fn heads_and_tips_follow_what_is_inserted() {
        let history = small();
        assert_eq!(history.view_heads(), vec![hash(2), hash(3)]);
        assert_eq!(history.tip(Actor([1; 16])), Some((2, hash(2))));
        assert_eq!(history.tip(Actor([9; 16])), None);
        assert_eq!((history.seq_of(&hash(3)), history.seq_of(&hash(9))), (Some(1), None));
        assert_eq!(history.changes(), 3);
        assert!(history.approximate_bytes() > 600);
    }

    #[test]
    fn excluding_a_change_excludes_its_descendants() {
        let mut history = small();
        assert_eq!(history.exclude([hash(9)]), vec![]);
        assert_eq!(history.exclude([hash(1)]), vec![hash(1), hash(2), hash(3)]);
        assert_eq!((history.view_heads(), history.deleted()), (vec![], false));
        assert_eq!((history.shown().ops, history.ops()), (0, 9));
        assert_eq!(history.exclude([hash(1), hash(2)]), vec![]);
        assert!(history.contains(&hash(2)) && !history.shows(&hash(2)));
        // Later descendants are excluded too.
        assert!(!history.insert(&chunk(4, 1, 3, 7, 1, &[2])));
        assert!(history.insert(&chunk(5, 3, 1, 1, 1, &[])));
        assert_eq!((history.view_heads(), history.shown().ops), (vec![hash(5)], 1));
    }

    #[test]
    fn excluding_a_head_makes_its_dependencies_heads() {
        let mut history = small();
        assert_eq!(history.exclude([hash(2)]), vec![hash(2)]);
        assert_eq!(history.view_heads(), vec![hash(3)]);
        assert_eq!(history.exclude([hash(3)]), vec![hash(3)]);
        assert_eq!(history.view_heads(), vec![hash(1)]);
    }

    #[test]
    fn a_long_chain_is_excluded_in_one_pass() {
        let mut history = DocumentHistory::default();
        let number = |n: u64| {
            let mut hash = [0; 32];
            hash[..8].copy_from_slice(&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
            ChangeHash(hash)
        };
        for seq in 1..=20_000 {
            let mut next = chunk(0, 1, seq, seq, 1, &[]);
            next.hash = number(seq);
            next.dependencies = (seq > 1).then(|| number(seq - 1)).into_iter().collect();
            history.insert(&next);
        }
        assert_eq!(history.exclude([number(1)]).len(), 20_000);
        assert_eq!(history.view_heads(), vec![]);
    }

    #[test]
    fn a_document_is_deleted_when_every_head_deletes() {
        let delete = |number, actor, seq, start_op, dependencies: &[u8]| ChangeChunk {
            message: Some(crate::history::chunk::DELETION_MESSAGE.to_owned()),
            ..chunk(number, actor, seq, start_op, 1, dependencies)
        };
        let mut history = small();
        history.insert(&delete(4, 1, 3, 7, &[2]));
        assert!(!history.deleted());
        history.insert(&delete(5, 2, 2, 7, &[3]));
        assert!(history.deleted());
        history.exclude([hash(5)]);
        assert!(!history.deleted(), "its other head shows again");
    }
}
