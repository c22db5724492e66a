//! Queries on a document's change graph, for history listings and reads of earlier versions: by hash prefix, by
//! timestamp and by ancestry.
//!
//! A trimmed document lacks the changes that its snapshot (`Index::base`) dropped. `extent().changes` is the number of
//! changes that the snapshot stands for: 0 without one, 1 for the base of a pruned history, and more for a cached
//! snapshot, whose dropped changes are still in the store.

use std::collections::BTreeSet;

use super::{ChangeRef, Index};
use crate::base::id::{Actor, ChangeHash};

/// Minimum hash prefix length in a trimmed document. A shorter prefix could easily also match a dropped change.
const TRIMMED_PREFIX_DIGITS_MIN: usize = 8;

/// Metadata of one change in a document's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PastChange {
    /// Its hash.
    pub hash: ChangeHash,
    /// The actor that made it.
    pub actor: Actor,
    /// Sequence number among the actor's changes to this document, starting at 1.
    pub seq: u64,
    /// Seconds since 1970, as claimed by the author.
    pub time_seconds: i64,
    /// Depth: the number of changes in the longest dependency chain that ends at this change. Always greater than the
    /// depth of any ancestor.
    pub step: u32,
    /// True if the change deletes the document.
    pub deletes: bool,
}

impl Index {
    /// Up to `limit` hashes that begin with these lower-case hex digits.
    pub(in crate::document) fn with_prefix(&self, digits: &str, limit: usize) -> Vec<ChangeHash> {
        if self.extent().changes > 1 && digits.len() < TRIMMED_PREFIX_DIGITS_MIN {
            return Vec::new();
        }
        let padded = format!("{digits:0<64}");
        let Ok(first) = padded.parse::<ChangeHash>() else { return Vec::new() };
        let following = self.by_hash.range(first..).map(|(hash, _)| *hash);
        following.take_while(|hash| hash.to_string().starts_with(digits)).take(limit).collect()
    }

    /// Returns the changes `at` and their ancestors, or all changes if `at` is `None`. The order is unspecified. A
    /// trimmed document lists only changes that are deeper than all those in its snapshot.
    pub(in crate::document) fn past_changes(&self, at: Option<&[ChangeHash]>) -> Vec<PastChange> {
        let below = at.map(|heads| self.below(heads));
        let unlisted = self.snapshot_step_max();
        let kept = |node: &ChangeRef| below.as_ref().is_none_or(|below| below.contains(node));
        // Nothing precedes the base of a pruned history, so all changes after it are listed.
        // The base's changes come first in the index, and `creates` has one entry for each.
        let after_base = self.base().filter(|_| self.extent().changes == 1).map(|base| base.creates.len());
        let is_listed = |node: ChangeRef| {
            after_base.map_or(self.node(node).step > unlisted, |first| node as usize >= first)
        };
        let nodes = self.by_hash.iter().filter(|(_, node)| kept(node) && is_listed(**node));
        nodes
            .map(|(hash, place)| {
                let node = &self.nodes[*place as usize];
                PastChange {
                    hash: *hash,
                    actor: self.actor_of(*place),
                    seq: node.seq,
                    time_seconds: node.time,
                    step: node.step,
                    deletes: node.deletion,
                }
            })
            .collect()
    }

    /// Looks up one change.
    pub(in crate::document) fn past_change(&self, hash: &ChangeHash) -> Option<PastChange> {
        let node = &self.nodes[*self.by_hash.get(hash)? as usize];
        Some(PastChange {
            hash: *hash,
            actor: self.author(hash)?,
            seq: node.seq,
            time_seconds: node.time,
            step: node.step,
            deletes: node.deletion,
        })
    }

    /// Every actor that made a change.
    pub(in crate::document) fn all_actors(&self) -> impl Iterator<Item = Actor> + '_ {
        let retired = self.base().into_iter().flat_map(|base| base.retired.keys());
        let all: BTreeSet<Actor> = self.actors.keys().chain(retired).copied().collect();
        all.into_iter().filter(|actor| self.tip(*actor).is_some())
    }

    /// Heads of the largest causally closed set of changes with timestamps up to `time_seconds`. A change is excluded
    /// if any ancestor has a later timestamp than that.
    pub(in crate::document) fn heads_up_to(&self, time_seconds: i64) -> Vec<ChangeHash> {
        // The result would exclude part of the snapshot, and a trimmed document cannot read such a version.
        if self.base().is_some_and(|base| base.latest_time > time_seconds) {
            return Vec::new();
        }
        // Positions follow causal order, so dependencies are visited first.
        let mut shown = vec![false; self.nodes.len()];
        let mut covered = vec![false; self.nodes.len()];
        for (place, node) in self.nodes.iter().enumerate() {
            let has_dependencies = node.dependencies.iter().all(|below| shown[*below as usize]);
            shown[place] = node.time <= time_seconds && has_dependencies;
            if shown[place] {
                node.dependencies.iter().for_each(|below| covered[*below as usize] = true);
            }
        }
        let is_head = |node: &ChangeRef| shown[*node as usize] && !covered[*node as usize];
        self.by_hash.iter().filter(|(_, node)| is_head(node)).map(|(hash, _)| *hash).collect()
    }

    /// The earliest timestamp of any change.
    pub(in crate::document) fn earliest_claim(&self) -> Option<i64> {
        self.nodes.iter().map(|node| node.time).min()
    }

    /// The changes `heads` and their ancestors.
    fn below(&self, heads: &[ChangeHash]) -> BTreeSet<ChangeRef> {
        let mut walk: Vec<ChangeRef> =
            heads.iter().filter_map(|hash| self.by_hash.get(hash).copied()).collect();
        let mut seen = BTreeSet::new();
        while let Some(node) = walk.pop() {
            if seen.insert(node) {
                walk.extend(self.nodes[node as usize].dependencies.iter().copied());
            }
        }
        seen
    }
}
