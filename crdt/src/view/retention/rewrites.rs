//! The erasures of releases 0.3.0 to 0.8.0, which drop a document's history and write its value again. Stores and members
//! of those releases still bring them, and every node must reach the state that they reach. **Do not change the rules.**
//!
//! This module indexes them and plans their effect. `replica::retention::rewrites` applies it.
//!
//! After an erasure, a document accepts only actors whose incarnation cites it. The changes that it lists are dropped,
//! with their ancestors. Any others from before it leave the history, and are saved as overdue edits.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::plan::of_erased_base;
pub(crate) use self::plan::{of_missed, of_missed_change};
use crate::base::id::ChangeHash;
use crate::base::id::{Actor, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::charter::{Accepted, Charter, Erasure};
use crate::document::{Annotation, Commit, Document, Edit, EditError, Json};
use crate::history::chunk::ChangeChunk;
use crate::history::{Frontier, ItemKey, Source, Stream};
use crate::store::StoreError;

/// The sequence number of an entry that names a change by its hash.
const BY_HASH: u64 = u64::MAX;

/// Returns true if an erasure lists a change that is not among `items`.
pub(crate) fn lists_unknown_change(
    charter: &Charter,
    items: &crate::history::Items,
    erasure: StatementId,
) -> bool {
    let mut entries = charter.erasures().filter(|(id, ..)| *id == erasure).flat_map(|(.., entries)| entries);
    entries.any(|entry| {
        entry.seq != BY_HASH && items.item(entry.item).is_none_or(|held| held.tip.seq < entry.seq)
    })
}

fn hash_as_actor(change: ChangeHash) -> Actor {
    Actor(std::array::from_fn(|at| change.0[at]))
}

/// The entry for a change that an erased one wrote again. Only its hash is known, which takes the place of the actor.
pub(crate) fn original_entry(name: &DocumentName, change: ChangeHash) -> Accepted {
    Accepted::new(name, hash_as_actor(change), BY_HASH, change)
}

/// Checks that the value of an erased document can be written as one change.
pub(crate) fn check_rewrite(value: Json, time: WallTime) -> Result<(), EditError> {
    // The real message is shorter.
    let message = Annotation::default().with_message(&"-".repeat(64)).unwrap_or_default().commit_message();
    let commit = Commit { actor: Actor([0; 16]), time_seconds: time.0 / 1_000, message: message.as_deref() };
    Document::new().edit(commit, &Edit::Put { value, base: None }).map(drop)
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Erasures {
    /// The standing erasures, oldest first, each with the height of its issuer's baseline.
    all: Vec<(StatementId, u64)>,
    /// The position of each document's last erasure, by [`ItemKey::document`].
    documents: BTreeMap<[u8; 8], usize>,
    /// The last change of each item that each erasure lists, by the position of the erasure.
    items: BTreeMap<(ItemKey, usize), u64>,
}

impl Erasures {
    pub(crate) fn of(charter: &Charter) -> Self {
        let mut index = Self::default();
        charter.erasures().for_each(|(id, erasure, entries)| index.push(id, erasure, entries));
        index
    }

    /// The erasures that a removal of their issuer has cancelled. A keeper may have applied one before it knew that.
    pub(crate) fn cancelled(charter: &Charter) -> Self {
        let mut index = Self::default();
        charter.cancelled_erasures().for_each(|(id, erasure, entries)| index.push(id, erasure, entries));
        index
    }

    /// Returns true if an erasure lists changes of an actor in a document's present history.
    pub(super) fn lists_any(&self, name: &DocumentName, frontier: &Frontier) -> bool {
        frontier.keys().any(|actor| self.listed(name, *actor) > 0)
    }

    /// Adds an erasure that is later than all others.
    pub(crate) fn push<'a>(
        &mut self,
        id: StatementId,
        erasure: &Erasure,
        entries: impl Iterator<Item = &'a Accepted>,
    ) {
        for entry in entries {
            self.documents.insert(entry.item.document(), self.all.len());
            let last = self.items.entry((entry.item, self.all.len())).or_default();
            *last = entry.seq.max(*last);
        }
        self.all.push((id, erasure.height));
    }

    pub(crate) fn ids(&self) -> impl DoubleEndedIterator<Item = StatementId> {
        self.all.iter().map(|(id, _)| *id)
    }

    /// Returns true if an item's document has been erased.
    pub(crate) fn covers(&self, item: ItemKey) -> bool {
        self.documents.contains_key(&item.document())
    }

    /// A document's last erasure.
    pub(crate) fn last(&self, name: &DocumentName) -> Option<StatementId> {
        self.find(name).map(|(id, _)| id)
    }

    /// The last erasure of an item's document.
    pub(crate) fn last_of_item(&self, item: ItemKey) -> Option<StatementId> {
        self.all.get(*self.documents.get(&item.document())?).map(|(id, _)| *id)
    }

    /// The height of the baseline that an issuer had installed: that of the document's first pending erasure, or else of
    /// its last. A later issuer may have installed a baseline whose base the first erasure had made void.
    pub(super) fn height(&self, name: &DocumentName, pending: &BTreeSet<StatementId>) -> u64 {
        let start = ItemKey::range_of(name).0;
        let entries =
            self.items.range((start, 0)..).take_while(|((item, _), _)| item.document() == start.document());
        let erasures = entries.map(|((_, at), _)| self.all[*at]).filter(|(id, _)| pending.contains(id));
        erasures.chain(self.find(name)).map(|(_, height)| height).min().unwrap_or(0)
    }

    fn find(&self, name: &DocumentName) -> Option<(StatementId, u64)> {
        if self.all.is_empty() {
            return None;
        }
        self.all.get(*self.documents.get(&ItemKey::range_of(name).0.document())?).copied()
    }

    /// The last of an actor's changes to a document that an erasure lists; 0 if there is none.
    pub(crate) fn listed(&self, name: &DocumentName, actor: Actor) -> u64 {
        if self.all.is_empty() {
            return 0;
        }
        let item = ItemKey::of(name, actor);
        self.items.range((item, 0)..=(item, usize::MAX)).map(|(_, seq)| *seq).max().unwrap_or(0)
    }

    /// Returns true if an erasure lists one of an actor's changes up to `seq`, and no erasure that `is_cited` does.
    pub(crate) fn is_listed_apart(
        &self,
        name: &DocumentName,
        (actor, seq): (Actor, u64),
        is_cited: impl Fn(StatementId) -> bool,
    ) -> bool {
        let item = ItemKey::of(name, actor);
        let listed = self.listed(name, actor).min(seq);
        let mut entries = self.items.range((item, 0)..=(item, usize::MAX));
        listed > 0 && !entries.any(|((_, at), last)| *last >= listed && is_cited(self.all[*at].0))
    }

    /// The changes up to `frontier` that a document's erasures drop: those that they list, and the ancestors of those.
    /// A list omits the actors that its issuer's base had forgotten, which a node with an older baseline still has.
    pub(crate) fn erased_changes(
        &self,
        source: Source<'_>,
        frontier: &Frontier,
    ) -> Result<ErasedChanges, StoreError> {
        let listed = frontier.keys().map(|actor| (*actor, self.listed(source.name, *actor)));
        let mut erased = ErasedChanges(listed.filter(|(_, seq)| *seq > 0).collect());
        let has_unlisted =
            frontier.iter().any(|(actor, tip)| erased.0.get(actor).is_none_or(|last| *last < tip.seq));
        if erased.0.is_empty() || !has_unlisted {
            return Ok(erased);
        }
        let mut unlisted = BTreeMap::new();
        let mut ancestors = Vec::new();
        let mut stream = Stream::new(source, &source.pruned()?, frontier)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                if erased.contains(&chunk) {
                    ancestors
                        .extend(chunk.dependencies.into_iter().filter(|hash| unlisted.contains_key(hash)));
                } else {
                    unlisted.insert(chunk.hash, (chunk.actor, chunk.seq, chunk.dependencies));
                }
            }
        }
        while let Some(hash) = ancestors.pop() {
            let Some((actor, seq, dependencies)) = unlisted.remove(&hash) else { continue };
            let last = erased.0.entry(actor).or_default();
            *last = seq.max(*last);
            ancestors.extend(dependencies);
        }
        Ok(erased)
    }

    /// Returns true if an erased change wrote this one again.
    pub(crate) fn has_repeated(&self, name: &DocumentName, change: ChangeHash) -> bool {
        self.listed(name, hash_as_actor(change)) == BY_HASH
    }

    /// Compares a document's history, under a baseline of this height, with the changes that its erasures list.
    pub(crate) fn coverage(&self, name: &DocumentName, frontier: &Frontier, height: u64) -> Coverage {
        let held =
            BTreeMap::from_iter(frontier.iter().map(|(actor, tip)| (ItemKey::of(name, *actor), tip.seq)));
        let start = ItemKey::range_of(name).0;
        let entries =
            self.items.range((start, 0)..).take_while(|((item, _), _)| item.document() == start.document());
        let mut related = BTreeSet::new();
        let mut incomplete = BTreeSet::new();
        for (&(item, at), &seq) in entries.filter(|(_, seq)| **seq != BY_HASH) {
            related.extend(held.contains_key(&item).then_some(at));
            // A later baseline than the issuer's may have forgotten the actor.
            if held.get(&item).map_or(height <= self.all[at].1, |last| *last < seq) {
                incomplete.insert(at);
            }
        }
        let last = self.documents.get(&start.document());
        if !related.is_disjoint(&incomplete) {
            Coverage::Partial
        } else if last.is_some_and(|last| related.contains(last) && height <= self.all[*last].1) {
            Coverage::Whole
        } else {
            Coverage::Unknown
        }
    }
}

/// Each actor's last erased change to one document.
pub(crate) struct ErasedChanges(BTreeMap<Actor, u64>);

impl ErasedChanges {
    pub(crate) fn contains(&self, chunk: &ChangeChunk) -> bool {
        self.has(chunk.actor, chunk.seq)
    }

    pub(super) fn has(&self, actor: Actor, seq: u64) -> bool {
        self.0.get(&actor).is_some_and(|last| seq <= *last)
    }
}

/// How many of the changes that a document's erasures list are in its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// All that the last erasure lists, and nothing was pruned since.
    Whole,
    /// Only some of those that an erasure lists.
    Partial,
    Unknown,
}
