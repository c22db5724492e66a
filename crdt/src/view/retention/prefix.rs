//! Selects the part of a document's history to prune, its *prefix*: the first changes of each actor, and the base that
//! an earlier prune left.
//!
//! Making, verifying and applying a prune share this code, each with its own predicate.

use std::collections::{BTreeMap, BTreeSet};

use super::Ledger;
use crate::base::id::{Actor, ChangeHash};
use crate::history::chunk::Share;
use crate::history::{Frontier, Outline, Source, StoredChange, Stream};
use crate::store::StoreError;
use crate::store::retention::ChangeId;

/// A document's base, if it has one, and the first stored changes of each actor.
#[derive(Default)]
pub(super) struct Prefix {
    pub(super) tips: Frontier,
    /// The heads, each true if it is a deletion.
    heads: BTreeMap<ChangeHash, bool>,
    /// The first stored change in the prefix.
    pub(super) first: Option<ChangeId>,
    /// Each actor's last stored change in the prefix.
    pub(super) last: BTreeMap<Actor, ChangeId>,
    /// The stored changes, with their number and size.
    pub(super) ledger: Ledger,
    pub(super) changes: u64,
    pub(super) bytes: u64,
    /// The shares of those that are parts of transactions.
    pub(super) shares: Vec<(ChangeId, u32)>,
    /// The dependencies of each actor's first change after the prefix, if that is shown.
    pub(super) later: Vec<Vec<ChangeHash>>,
    is_built_on: bool,
}

impl Prefix {
    /// Takes each actor's changes for as long as `is_wanted` accepts them. Its second argument is true if the change
    /// is shown and all its dependencies were taken.
    pub(super) fn select(
        source: Source<'_>,
        base: Option<&Outline>,
        frontier: &Frontier,
        mut is_wanted: impl FnMut(&StoredChange, bool) -> bool,
    ) -> Result<Self, StoreError> {
        let mut prefix = Self::default();
        if let Some(base) = base {
            let heads = base.changes.iter().filter(|change| base.heads.contains(&change.hash));
            prefix.tips = base.tips();
            prefix.heads = heads.map(|head| (head.hash, head.deletes)).collect();
        }
        let shown = source.shown(frontier)?;
        let mut stream = Stream::new(source, &prefix.tips, frontier)?;
        let mut ended = BTreeSet::new();
        let mut left = BTreeSet::new();
        while stream.upcoming().any(|chunk| !ended.contains(&chunk.actor)) {
            for change in stream.next_group()?.into_iter().flatten() {
                let chunk = &change.chunk;
                let is_shown = shown.get(&chunk.actor).is_some_and(|tip| chunk.seq <= tip.seq);
                let follows = is_shown && !chunk.dependencies.iter().any(|hash| left.contains(hash));
                if !ended.contains(&chunk.actor) && is_wanted(&change, follows) {
                    prefix.take(source, &change);
                    continue;
                }
                left.insert(chunk.hash);
                if ended.insert(chunk.actor) && is_shown {
                    prefix.is_built_on |= chunk.dependencies.iter().any(|hash| !left.contains(hash));
                    prefix.later.push(change.chunk.dependencies);
                }
            }
        }
        Ok(prefix)
    }

    fn take(&mut self, source: Source<'_>, StoredChange { chunk, .. }: &StoredChange) {
        self.tips
            .insert(chunk.actor, crate::store::tables::FrontierRecord { seq: chunk.seq, hash: chunk.hash });
        chunk.dependencies.iter().for_each(|hash| _ = self.heads.remove(hash));
        self.heads.insert(chunk.hash, chunk.deletes());
        self.first.get_or_insert(chunk.into());
        self.last.insert(chunk.actor, chunk.into());
        self.ledger.insert(source.name, chunk);
        self.shares.extend(Share::of(chunk.message.as_deref()).map(|share| (chunk.into(), share.0.get())));
        self.changes += 1;
        self.bytes += u64::from(chunk.bytes);
    }

    /// The heads, sorted.
    pub(super) fn heads(&self) -> Vec<ChangeHash> {
        self.heads.keys().copied().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Returns true if the document is deleted at the end of the prefix.
    pub(super) fn is_deleted(&self) -> bool {
        !self.is_empty() && self.heads.values().all(|deletes| *deletes)
    }

    /// Returns true if an actor's first shown change after the prefix depends on it directly.
    pub(super) fn is_built_on(&self) -> bool {
        self.is_built_on
    }
}
