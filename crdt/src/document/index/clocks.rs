//! Vector clocks of changes, cached to avoid traversing the whole causal past each time.
//!
//! A clock depends only on the graph, never on the contents of the cache. After one long traversal, later traversals
//! from the same change or its ancestors are short, unless there are hundreds of parallel branches.

use std::collections::BTreeSet;

use super::{ChangeNode, ChangeRef, Clock, Index};
use crate::base::id::ChangeHash;
use crate::base::limits::{VALIDATOR_CLOCKS_MAX, VALIDATOR_FAR_CLOCKS_MAX};

/// Interval, in changes, at which a clock is cached permanently. A malicious author can arrange for its changes to
/// avoid these positions, so a traversal of this many changes also caches clocks along its path.
const CLOCK_STEP: usize = 128;
/// Minimum number of changes visited per clock cached during a traversal.
const VISITS_PER_CLOCK: usize = 8;

impl Index {
    /// Returns the clock of `dependencies` and their causal past. All of them must be in the index.
    pub(in crate::document) fn past(&mut self, dependencies: &[ChangeHash]) -> Clock {
        let tips: BTreeSet<ChangeRef> =
            dependencies.iter().filter_map(|hash| self.by_hash.get(hash).copied()).collect();
        // Usually a cached clock is near. If the traversal turns out to be long, abandon it and fill the cache.
        if let Ok(clock) = self.walk(tips.clone(), |_, _| true) {
            return clock;
        }
        let mut clock = Clock::default();
        for tip in tips {
            self.cache_clock(tip);
            if let Some(cached) = self.clocks.get(&tip) {
                clock.merge(cached);
            }
        }
        while self.far_clocks.len() > VALIDATOR_FAR_CLOCKS_MAX
            && let Some(oldest) = self.far_clocks.pop_front()
        {
            self.clocks.remove(&oldest);
        }
        clock
    }

    /// Returns the clock of `changes` and their causal past, without caching anything.
    pub(in crate::document) fn clock(&self, changes: impl IntoIterator<Item = ChangeRef>) -> Clock {
        self.walk(changes.into_iter().collect(), |_, _| false).unwrap_or_default()
    }

    /// Computes a change's clock, reusing the clocks that `cached` supplies for its dependencies.
    pub(in crate::document) fn clock_from<'a>(
        &self,
        change: ChangeRef,
        cached: impl Fn(&ChangeRef) -> Option<&'a Clock>,
    ) -> Clock {
        if let Some(clock) = self.clocks.get(&change) {
            return clock.clone();
        }
        let node = self.node(change);
        let mut clock = self.clock(node.dependencies.iter().copied().filter(|below| cached(below).is_none()));
        node.dependencies.iter().filter_map(cached).for_each(|below| clock.merge(below));
        clock.raise(node.actor, node.seq);
        clock
    }

    /// Returns true if `clock` includes `change`.
    pub(in crate::document) fn covers(&self, clock: &Clock, change: ChangeRef) -> bool {
        let node = self.node(change);
        clock.0.get(node.actor as usize).is_some_and(|seq| node.seq <= u64::from(*seq))
    }

    /// Computes and caches a change's clock. A long traversal caches intermediate clocks too.
    fn cache_clock(&mut self, tip: ChangeRef) {
        let mut wanted = vec![tip];
        while let Some(node) = wanted.pop() {
            if self.clocks.contains_key(&node) {
                continue;
            }
            let capacity =
                (2 * VALIDATOR_FAR_CLOCKS_MAX).saturating_sub(self.far_clocks.len() + wanted.len());
            // Pause to cache one clock per open branch, but only if those fit in the cache and are few compared with
            // the changes visited.
            let stops =
                |visited: usize, branches: usize| branches <= capacity.min(visited / VISITS_PER_CLOCK);
            match self.walk(BTreeSet::from([node]), stops) {
                Ok(clock) => {
                    self.clocks.insert(node, clock);
                    self.far_clocks.push_back(node);
                }
                Err(pending) => {
                    wanted.push(node);
                    // Compute the oldest first, since traversals from the others may pass through it.
                    wanted.extend(pending.into_iter().rev());
                }
            }
        }
    }

    /// Computes the clock of the changes in `pending` and their ancestors.
    ///
    /// `stops` is called periodically with the number of changes visited and of open branches. If it returns true, the
    /// traversal stops and returns the changes it had reached as `Err`. Caching their clocks makes a retry short.
    fn walk(
        &self,
        mut pending: BTreeSet<ChangeRef>,
        stops: impl Fn(usize, usize) -> bool,
    ) -> Result<Clock, BTreeSet<ChangeRef>> {
        let mut clock = Clock::default();
        let mut visited = 0_usize;
        // Positions follow causal order, so no change is visited twice.
        while let Some(node) = pending.pop_last() {
            if let Some(cached) = self.clocks.get(&node) {
                clock.merge(cached);
                continue;
            }
            if visited > 0 && visited.is_multiple_of(CLOCK_STEP) && stops(visited, pending.len() + 1) {
                pending.insert(node);
                pending.retain(|node| !self.clocks.contains_key(node));
                return Err(pending);
            }
            let ChangeNode { actor, seq, dependencies, .. } = &self.nodes[node as usize];
            clock.raise(*actor, *seq);
            pending.extend(dependencies.iter().copied());
            visited += 1;
        }
        Ok(clock)
    }

    /// Evicts the clock that leaves the window of recent changes, unless it is cached permanently.
    pub(super) fn evict_clock(&mut self, newest: ChangeRef) {
        if let Some(old) = newest.checked_sub(VALIDATOR_CLOCKS_MAX as ChangeRef)
            && !(old as usize).is_multiple_of(CLOCK_STEP)
        {
            self.clocks.remove(&old);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::NewChange;
    use super::*;
    use crate::base::id::Actor;

    /// Adds an empty change whose largest operation counter is `seq`.
    fn add(index: &mut Index, actor: u8, seq: u32, dependencies: &[ChangeHash]) -> ChangeHash {
        let mut hash = [0xff; 32];
        hash[..8].copy_from_slice(&(index.nodes.len() as u64).to_be_bytes());
        let change = NewChange {
            origin: None,
            hash: ChangeHash(hash),
            actor: Actor([actor; 16]),
            seq: u64::from(seq),
            start_op: seq + 1,
            dependencies,
            deletion: false,
            tag: Default::default(),
            time: 0,
            bytes: 0,
        };
        let clock = index.past(dependencies);
        let mark = index.mark();
        index.commit(&change, mark, clock);
        change.hash
    }

    #[test]
    fn a_long_path_without_cached_clocks_is_traversed_once() {
        let mut index = Index::new();
        let mut rungs: Vec<[ChangeHash; 2]> = Vec::new();
        // Two branches; each change depends on the latest change of both.
        for seq in 1..=2_000 {
            let below = rungs.last().map(|rung| rung.to_vec()).unwrap_or_default();
            rungs.push([1, 2].map(|actor| {
                if index.nodes.len().is_multiple_of(CLOCK_STEP) {
                    add(&mut index, 3, seq, &[]);
                }
                add(&mut index, actor, seq, &below)
            }));
        }
        for _ in 0..VALIDATOR_CLOCKS_MAX {
            add(&mut index, 3, 1, &[]);
        }
        assert_eq!(index.past(&rungs[1_999]).0, [0, 2_000, 2_000]);
        for (seq, rung) in (1_u32..).zip(&rungs) {
            let tips = rung.iter().map(|hash| index.by_hash[hash]).collect();
            let clock = index.walk(tips, |_, _| true).expect("clocks are kept near it");
            assert_eq!(clock.0, [0, seq, seq]);
        }
    }

    #[test]
    fn clocks_do_not_depend_on_the_cache() {
        let mut index = Index::new();
        let mut hashes: Vec<ChangeHash> = Vec::new();
        // Knuth's linear congruential generator.
        let mut state = 1_u64;
        let mut draw = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        for number in 0..1_500_usize {
            let actor = draw(50) as u8;
            let dependencies: Vec<ChangeHash> =
                (0..2 + draw(2)).filter_map(|_| hashes.get(draw(number + 1)).copied()).collect();
            if number.is_multiple_of(50) {
                let mut bare = index.clone();
                bare.clocks.clear();
                let tips = dependencies.iter().map(|hash| index.by_hash[hash]).collect();
                let clock = bare.walk(tips, |_, _| false).expect("it stops nowhere");
                assert_eq!(index.past(&dependencies).0, clock.0, "{number}");
            }
            hashes.push(add(&mut index, actor, number as u32, &dependencies));
        }
        assert!(!index.far_clocks.is_empty(), "no way was long");
    }
}
