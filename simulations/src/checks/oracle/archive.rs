//! The test oracle's unpruned history of a document: every change that any node committed to it.
//!
//! It is the reference for runs that prune or erase, where it replaces the oracle's ledger of stored changes. Changes
//! are numbered in causal order. A *view* is the set of changes behind a node's heads, and its *twin* is the document
//! that those changes build without any pruning.
//!
//! A change is *held* by the nodes that have had it, and *listed* once one reports it as overdue or quarantined. It is
//! *contested* if it creates the document concurrently with another. If a base is replaced by a rival one, its value is
//! saved as a single overdue edit, under a hash that is derived from one of its heads.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::{ChangeHash, StatementId};
use starling_crdt::document::{Annotation, Document};
use starling_crdt::history::chunk::ChangeChunk;
use starling_crdt::store::replaced_base_hash;

use crate::world::queue::Time;

/// A set of one document's changes, by number.
pub(crate) type Changes = BTreeSet<usize>;

#[derive(Default)]
pub(crate) struct Change {
    pub(crate) hash: [u8; 32],
    pub(crate) bytes: Vec<u8>,
    pub(crate) dependencies: Vec<usize>,
    /// The node on which it was first seen, and when.
    pub(crate) author: usize,
    pub(crate) born: Time,
    pub(crate) deletes: bool,
    pub(crate) is_expiry: bool,
    /// True if it is a client's write, and not one that readmits, endorses, repairs or settles.
    pub(crate) is_write: bool,
    /// True if it prepares the document for an erasure.
    pub(crate) settles: bool,
    /// The changes that it writes again.
    pub(crate) repeats: Changes,
    /// The time since which each node has had it, as a change or in a base. Pruning does not end that.
    pub(crate) held: BTreeMap<usize, Time>,
    /// The time at which each node first showed it.
    pub(crate) shown: BTreeMap<usize, Time>,
    /// The first time at which a node listed it as overdue or quarantined.
    pub(crate) listed: Option<Time>,
    /// True if its author is revoked, and a node has listed it.
    pub(crate) is_late: bool,
    /// Present once it is in a base. True if its keeper knew of no revocation of its author then.
    pub(crate) is_pruned_unaware: Option<bool>,
    /// True if an erasure may remove it without a trace.
    pub(crate) is_erased: bool,
    /// True if it creates the document, and so does a concurrent change.
    pub(crate) is_contested: bool,
}

/// One erasure of the document.
pub(crate) struct Erasure {
    pub(crate) statement: StatementId,
    /// The node that issued it, and when.
    pub(crate) issuer: usize,
    pub(crate) at: Time,
    /// The issuer's view.
    pub(crate) view: Changes,
    /// Every change that the issuer had.
    pub(crate) held: Changes,
}

#[derive(Default)]
pub(crate) struct Archive {
    pub(crate) changes: Vec<Change>,
    numbers: BTreeMap<ChangeHash, usize>,
    /// Each node's current view.
    pub(crate) views: BTreeMap<usize, Changes>,
    /// The heads of every base that a node has had.
    pub(crate) bases: BTreeSet<Changes>,
    /// The heads of each node's current base.
    pub(crate) current_bases: BTreeMap<usize, Changes>,
    /// The changes in bases that were listed as replaced, by the head that stands for them.
    pub(crate) replaced: BTreeMap<usize, Changes>,
    pub(crate) erasures: Vec<Erasure>,
}

impl Archive {
    pub(crate) fn number(&self, hash: &ChangeHash) -> Option<usize> {
        self.numbers.get(hash).copied()
    }

    pub(crate) fn change(&self, hash: &[u8; 32]) -> Option<&Change> {
        Some(&self.changes[self.number(&ChangeHash(*hash))?])
    }

    /// The head of the replaced base or version that a node lists under this hash.
    pub(crate) fn base_head(&self, hash: &ChangeHash) -> Option<usize> {
        (0..self.changes.len()).find(|head| replaced_base_hash(ChangeHash(self.changes[*head].hash)) == *hash)
    }

    /// The changes that a listed or repeated hash stands for: one change, or a whole base.
    pub(crate) fn named_by(&self, hash: &ChangeHash) -> Changes {
        match self.number(hash) {
            Some(number) => [number].into(),
            None => {
                self.base_head(hash).and_then(|head| self.replaced.get(&head)).cloned().unwrap_or_default()
            }
        }
    }

    /// The numbers of these changes. `None` if one is unknown.
    pub(crate) fn numbers(&self, hashes: &[ChangeHash]) -> Option<Changes> {
        hashes.iter().map(|hash| self.number(hash)).collect()
    }

    /// Adds a change that `author` has committed. Returns its number, or `None` if a dependency is unknown.
    pub(crate) fn add(&mut self, bytes: &[u8], author: usize, born: Time) -> Option<usize> {
        let chunk = ChangeChunk::parse_stored(bytes).ok()?;
        if let Some(number) = self.number(&chunk.hash) {
            return Some(number);
        }
        let dependencies = Vec::from_iter(self.numbers(&chunk.dependencies)?);
        // A change that writes others again lists their hashes in the first line of its message.
        let line = chunk.message.as_deref().and_then(|message| message.lines().next());
        let originals = line.and_then(|line| line.strip_prefix("reissue "));
        let named = originals.into_iter().flat_map(|hashes| hashes.split(' '));
        let named = named.filter_map(|hash| hash.parse().ok());
        let repeats = Changes::from_iter(named.flat_map(|hash| self.named_by(&hash)));
        let settles = Annotation::of(&chunk).message() == Some("prepare an erasure");
        let is_repair = Annotation::of(&chunk).message() == Some("drop the values of a deleted document");
        let is_write = originals.is_none() && !settles && !is_repair && (chunk.ops > 0 || chunk.deletes());
        let mut change = Change {
            hash: chunk.hash.0,
            bytes: bytes.to_vec(),
            dependencies,
            author,
            born,
            is_write,
            settles,
            repeats,
            ..Change::default()
        };
        change.deletes = chunk.deletes();
        // The message of a deletion is on the change before it.
        let carries = |below: &usize| self.changes[*below].is_expiry && !self.changes[*below].deletes;
        change.is_expiry = Annotation::of(&chunk).message() == Some("expired")
            || (change.deletes && change.dependencies.iter().any(carries));
        change.is_write &= !change.is_expiry;
        if self.creates(&change) {
            for unseen in self.select(|other| self.creates(other) && !other.held.contains_key(&author)) {
                change.is_contested = true;
                self.changes[unseen].is_contested = true;
            }
        }
        self.numbers.insert(chunk.hash, self.changes.len());
        self.changes.push(change);
        Some(self.changes.len() - 1)
    }

    /// Returns true if the document was absent or deleted at a change's dependencies. Those include the actor's last
    /// change, even if that is no head.
    pub(crate) fn creates(&self, change: &Change) -> bool {
        let (deletions, edits): (Vec<usize>, Vec<usize>) =
            change.dependencies.iter().partition(|below| self.changes[**below].deletes);
        let is_deleted =
            |edit: &usize| !deletions.is_empty() && self.past(deletions.iter().copied()).contains(edit);
        !change.deletes && edits.iter().all(is_deleted)
    }

    /// Records that a node lists the base with this head as replaced.
    pub(crate) fn replace_base(&mut self, head: usize) {
        let heads = self.bases.iter().filter(|heads| heads.contains(&head)).flatten().copied();
        let base = self.past(heads.chain([head]));
        self.replaced.entry(head).or_default().extend(base);
    }

    /// These changes and their ancestors.
    pub(crate) fn past(&self, changes: impl IntoIterator<Item = usize>) -> Changes {
        self.reach(changes, |change| change.dependencies.iter())
    }

    /// These changes and all that they write again.
    pub(crate) fn effects(&self, changes: impl IntoIterator<Item = usize>) -> Changes {
        self.reach(changes, |change| change.repeats.iter())
    }

    fn reach<'a, I: Iterator<Item = &'a usize>>(
        &'a self,
        from: impl IntoIterator<Item = usize>,
        next: impl Fn(&'a Change) -> I,
    ) -> Changes {
        let mut is_reached = vec![false; self.changes.len()];
        let mut left = Vec::from_iter(from);
        while let Some(number) = left.pop() {
            if !std::mem::replace(&mut is_reached[number], true) {
                left.extend(next(&self.changes[number]));
            }
        }
        (0..is_reached.len()).filter(|number| is_reached[*number]).collect()
    }

    /// The changes that `is_selected` accepts.
    pub(crate) fn select(&self, is_selected: impl Fn(&Change) -> bool) -> Changes {
        (0..self.changes.len()).filter(|number| is_selected(&self.changes[*number])).collect()
    }

    pub(crate) fn twin(&self, view: &Changes) -> Document {
        let mut twin = Document::new();
        twin.apply(&Vec::from_iter(view.iter().map(|number| self.changes[*number].bytes.as_slice())));
        twin
    }

    /// Forgets what a node has received since `time`, because its disk went back to then.
    pub(crate) fn roll_back(&mut self, node: usize, time: Time) {
        self.views.remove(&node);
        for change in &mut self.changes {
            for times in [&mut change.held, &mut change.shown] {
                times.retain(|holder, since| *holder != node || *since < time);
            }
        }
    }
}

#[cfg(test)]
/// A creation (0), an edit of it (1), the deletion of both (2), and an edit concurrent with that (3).
pub(crate) fn example() -> Archive {
    use starling_crdt::base::id::Actor;
    use starling_crdt::document::{Commit, Edit, Json};

    let put = |text: &str| Edit::Put { value: Json::parse(text).unwrap(), base: None };
    let steps = [
        (None, put(r#"{"a":1}"#)),
        (Some(0), put(r#"{"a":2}"#)),
        (Some(1), Edit::Remove),
        (Some(0), put(r#"{"a":1,"b":1}"#)),
    ];
    let mut archive = Archive::default();
    for (actor, (below, edit)) in (0..).zip(steps) {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: 0, message: None };
        let edited = archive.twin(&archive.past(below)).edit(commit, &edit).unwrap();
        archive.add(&edited.changes[0].bytes, 0, 0).unwrap();
    }
    archive
}
