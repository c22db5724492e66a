//! The dependency graph of a charter's statements, which answers queries about their causal past.
//!
//! It holds the statements in effect, and tracks the waiting and the void ones.
//!
//! A statement's *position* is its index in the order in which statements took effect on this node. Positions differ
//! between nodes, so results may depend only on closures and IDs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::shared::{SharedMap, SharedVec};
use super::{VerifiedStatement, VoidReason};
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::{STATEMENTS_VOID_MAX, STATEMENTS_WAITING_MAX};

/// Sorts statements topologically, each after those it cites. In another order most of a large batch would have to
/// wait, and the waiting queue is bounded.
pub(crate) fn causal_order(
    mut statements: BTreeMap<StatementId, VerifiedStatement>,
) -> Vec<VerifiedStatement> {
    let mut ordered = Vec::with_capacity(statements.len());
    while let Some((id, _)) = statements.first_key_value() {
        let mut path = vec![*id];
        while let Some(id) = path.last() {
            let tips = statements.get(id).map(|statement| statement.tips.iter());
            let cited = tips.and_then(|mut tips| tips.find(|tip| statements.contains_key(*tip))).copied();
            match cited {
                Some(tip) => path.push(tip),
                None => ordered.extend(path.pop().and_then(|id| statements.remove(&id))),
            }
        }
    }
    ordered
}

#[derive(Debug, Clone)]
struct Entry {
    statement: VerifiedStatement,
    parents: Vec<usize>,
    /// Length of the longest path to the genesis: the same on every node.
    generation: u32,
    /// True if every earlier position is in the statement's causal past.
    cites_all: bool,
}

/// A set of statements and everything they cite, transitively.
pub(super) enum Closure {
    /// All statements in effect. This is the common case, in which the issuer knew the same statements as this node.
    All,
    /// One bit per position.
    Some(Bits),
}

/// A set of positions.
#[derive(Debug, Clone, Default)]
pub(super) struct Bits {
    /// Every position below this one is in the set.
    below: usize,
    words: Vec<u64>,
}

impl Bits {
    pub(super) fn contains(&self, position: usize) -> bool {
        position < self.below
            || self.words.get(position / 64).is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    pub(super) fn insert(&mut self, position: usize) {
        if self.words.len() <= position / 64 {
            self.words.resize(position / 64 + 1, 0);
        }
        self.words[position / 64] |= 1 << (position % 64);
    }

    /// The positions below `end` that are not in the set.
    pub(super) fn complement(&self, end: usize) -> Self {
        let mut others = Self::default();
        (self.below..end).filter(|at| !self.contains(*at)).for_each(|at| others.insert(at));
        others
    }
}

impl Closure {
    pub(super) fn contains(&self, position: usize) -> bool {
        match self {
            Closure::All => true,
            Closure::Some(bits) => bits.contains(position),
        }
    }
}

/// A statement that is waiting for its dependencies.
#[derive(Debug, Clone)]
struct Waiting {
    statement: VerifiedStatement,
    /// Number of cited statements that have not been evaluated.
    missing: usize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Graph {
    entries: SharedVec<Entry>,
    positions: SharedMap<StatementId, usize>,
    /// Positions that no other statement in effect cites.
    tips: BTreeSet<usize>,
    waiting: BTreeMap<StatementId, Waiting>,
    /// The waiting statements, oldest first.
    waiting_order: VecDeque<StatementId>,
    /// For each missing statement, the waiting statements that cite it.
    dependents: BTreeMap<StatementId, BTreeSet<StatementId>>,
    void: BTreeMap<StatementId, VoidReason>,
    /// The void statements, oldest first.
    void_order: VecDeque<StatementId>,
}

impl Graph {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns true if the statement is in effect, void or waiting.
    pub(super) fn is_known(&self, id: StatementId) -> bool {
        self.evaluated(id) || self.waiting.contains_key(&id)
    }

    pub(super) fn is_void(&self, id: StatementId) -> bool {
        self.void.contains_key(&id)
    }

    pub(super) fn position(&self, id: StatementId) -> Option<usize> {
        self.positions.get(&id).copied()
    }

    /// The statement at a position returned by this graph.
    pub(super) fn statement(&self, position: usize) -> &VerifiedStatement {
        &self.entries[position].statement
    }

    /// Returns a sort key for a causal order that is the same on every node.
    pub(super) fn rank(&self, position: usize) -> (u32, StatementId) {
        let entry = &self.entries[position];
        (entry.generation, entry.statement.id())
    }

    pub(super) fn statements(&self) -> impl Iterator<Item = &VerifiedStatement> {
        self.entries.iter().map(|entry| &entry.statement)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = StatementId> + '_ {
        self.positions.keys()
    }

    pub(super) fn void(&self) -> impl Iterator<Item = (StatementId, VoidReason)> + '_ {
        self.void_order.iter().filter_map(|id| self.void.get(id).map(|reason| (*id, *reason)))
    }

    /// Appends a statement whose tips are all in effect, and returns its position.
    pub(super) fn push(&mut self, statement: VerifiedStatement) -> usize {
        let parents: Vec<usize> = statement.tips.iter().filter_map(|tip| self.position(*tip)).collect();
        let generation = parents.iter().map(|parent| self.entries[*parent].generation + 1).max();
        let position = self.entries.len();
        parents.iter().for_each(|parent| {
            self.tips.remove(parent);
        });
        let cites_all = self.tips.is_empty();
        self.tips.insert(position);
        self.positions.insert(statement.id(), position);
        self.entries.push(Entry { statement, parents, generation: generation.unwrap_or(0), cites_all });
        position
    }

    /// Records that `id` is void. At capacity, evicts the oldest void entry.
    pub(super) fn set_void(&mut self, id: StatementId, reason: VoidReason) {
        if self.void.insert(id, reason).is_none() {
            self.void_order.push_back(id);
        }
        while self.void_order.len() > STATEMENTS_VOID_MAX {
            if let Some(oldest) = self.void_order.pop_front() {
                self.void.remove(&oldest);
            }
        }
    }

    /// The `max` tips that took effect first on this node, sorted.
    pub(super) fn tips(&self, max: usize) -> Vec<StatementId> {
        self.sorted_ids(self.tips.iter().copied().take(max))
    }

    /// Returns up to `max` statements to cite, sorted. If there are more tips than that, `needed` comes first, then the
    /// newest tips. Tips are chosen round-robin by issuer, so that one key cannot displace the others.
    pub(super) fn citations(&self, max: usize, needed: impl Iterator<Item = usize>) -> Vec<StatementId> {
        if self.tips.len() <= max {
            return self.tips(max);
        }
        // Sort by time, because positions do not reflect age in a charter loaded from a store.
        let mut newest: Vec<usize> = self.tips.iter().copied().collect();
        newest.sort_by_key(|at| Reverse((self.statement(*at).time.0, self.rank(*at))));
        let mut turns: BTreeMap<AuthorKey, usize> = BTreeMap::new();
        let mut queue = Vec::with_capacity(newest.len());
        for at in newest {
            let turn = turns.entry(self.statement(at).issuer).or_default();
            queue.push((*turn, at));
            *turn += 1;
        }
        queue.sort_by_key(|(turn, _)| *turn);
        let mut chosen: BTreeSet<usize> = needed.take(max / 2).collect();
        for (_, at) in queue {
            if chosen.len() == max {
                break;
            }
            chosen.insert(at);
        }
        self.sorted_ids(chosen.into_iter())
    }

    fn sorted_ids(&self, positions: impl Iterator<Item = usize>) -> Vec<StatementId> {
        let mut ids: Vec<_> = positions.map(|at| self.statement(at).id()).collect();
        ids.sort();
        ids
    }

    /// The closure of statements at these positions.
    pub(super) fn closure(&self, positions: &[usize]) -> Closure {
        if self.tips.is_subset(&positions.iter().copied().collect()) {
            return Closure::All;
        }
        Closure::Some(self.closure_bits(positions))
    }

    /// These positions and everything they cite.
    pub(super) fn closure_bits(&self, positions: &[usize]) -> Bits {
        let mut bits = Bits::default();
        let mut open = positions.to_vec();
        while let Some(position) = open.pop() {
            if bits.contains(position) {
                continue;
            }
            if self.cites_all(position) {
                bits.below = position + 1;
            } else {
                bits.insert(position);
                open.extend(self.parents(position));
            }
        }
        bits
    }

    /// Returns true if every earlier position is in the statement's causal past.
    pub(super) fn cites_all(&self, position: usize) -> bool {
        self.entries[position].cites_all
    }

    pub(super) fn parents(&self, position: usize) -> &[usize] {
        &self.entries[position].parents
    }

    pub(super) fn waiting(&self, id: StatementId) -> Option<&VerifiedStatement> {
        self.waiting.get(&id).map(|waiting| &waiting.statement)
    }

    /// Returns the `tips` that are absent or waiting. The search is not transitive, because an attacker could make it
    /// slow by signing a long chain of waiting statements.
    pub(super) fn missing(&self, tips: &[StatementId]) -> Vec<StatementId> {
        tips.iter().filter(|tip| !self.evaluated(**tip)).copied().collect()
    }

    /// Returns true if a join of `member` is waiting.
    pub(super) fn awaits_join(&self, member: AuthorKey) -> bool {
        self.waiting.values().any(|waiting| waiting.statement.is_join_of(member))
    }

    /// The statements that waiting statements cite and that have not arrived.
    pub(super) fn wanted(&self) -> BTreeSet<StatementId> {
        let absent = |id: &&StatementId| !self.waiting.contains_key(id);
        self.dependents.keys().filter(absent).copied().collect()
    }

    /// Buffers a statement until its dependencies arrive. At capacity, drops the oldest waiting statement.
    pub(super) fn wait(&mut self, statement: VerifiedStatement) {
        let id = statement.id();
        let missing = self.missing(&statement.tips);
        for tip in &missing {
            self.dependents.entry(*tip).or_default().insert(id);
        }
        self.waiting.insert(id, Waiting { statement, missing: missing.len() });
        self.waiting_order.push_back(id);
        while self.waiting_order.len() > STATEMENTS_WAITING_MAX {
            if let Some(oldest) = self.waiting_order.pop_front() {
                self.stop_waiting(oldest);
            }
        }
    }

    /// Removes and returns the waiting statements whose last missing dependency was `evaluated`.
    pub(super) fn release(&mut self, evaluated: StatementId) -> Vec<VerifiedStatement> {
        let mut released = Vec::new();
        for id in self.dependents.remove(&evaluated).unwrap_or_default() {
            let Some(waiting) = self.waiting.get_mut(&id) else { continue };
            waiting.missing -= 1;
            if waiting.missing == 0 {
                released.extend(self.stop_waiting(id));
                self.waiting_order.retain(|waiting| *waiting != id);
            }
        }
        released
    }

    fn evaluated(&self, id: StatementId) -> bool {
        self.positions.contains_key(&id) || self.void.contains_key(&id)
    }

    fn stop_waiting(&mut self, id: StatementId) -> Option<VerifiedStatement> {
        let Waiting { statement, .. } = self.waiting.remove(&id)?;
        for tip in &statement.tips {
            if let Some(dependents) = self.dependents.get_mut(tip) {
                dependents.remove(&id);
                if dependents.is_empty() {
                    self.dependents.remove(tip);
                }
            }
        }
        Some(statement)
    }
}
