//! Decides whose changes to trust when recovering from a fork, so that a faulty member cannot block the recovery.
//!
//! A change is *suspect* if its author has forked the document, or if a revocation did not accept it. A suspect
//! re-issue counts only for its own author's edits.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::charter::Charter;
use crate::history::DocumentHistory;
use crate::replica::state::space::Space;
use crate::store::{StoreError, StoreRead};

#[derive(Default)]
pub(crate) struct Authorship {
    authors: BTreeMap<ChangeHash, AuthorKey>,
    /// The authors with a proven fork in the document.
    pub(super) equivocators: BTreeSet<AuthorKey>,
    /// The changes past a removal's cutoff.
    pub(super) late: BTreeSet<ChangeHash>,
}

impl Authorship {
    pub(super) fn author(&self, change: &ChangeHash) -> Option<AuthorKey> {
        self.authors.get(change).copied()
    }

    /// Returns true if the change is by an equivocator or past a cutoff.
    pub(super) fn is_suspect(&self, change: &ChangeHash) -> bool {
        self.late.contains(change) || self.author(change).is_some_and(|key| self.equivocators.contains(&key))
    }

    /// Returns the changes whose edits have been written again. A suspect re-issue counts only for its author's own
    /// changes, or an attacker could stop the recovery of others' edits by naming them.
    pub(crate) fn reissued(
        &self,
        charter: &Charter,
        history: &DocumentHistory,
        own: AuthorKey,
    ) -> Vec<ChangeHash> {
        let mut reissued = Vec::new();
        for (reissue, originals) in history.reissues() {
            let Some(author) = self.author(reissue) else { continue };
            let is_trusted = author == own || !self.is_suspect(reissue);
            let keys = charter.lineage(author);
            let counts =
                |original| is_trusted || self.author(original).is_some_and(|key| keys.contains(&key));
            reissued.extend(originals.iter().filter(|original| counts(*original)));
        }
        reissued
    }
}

impl Space {
    pub(crate) fn authorship(
        &mut self,
        store: &dyn StoreRead,
        document: &DocumentName,
        history: &DocumentHistory,
    ) -> Result<Authorship, StoreError> {
        let mut found =
            Authorship { equivocators: self.equivocators(store, document)?, ..Authorship::default() };
        for actor in history.signing_actors() {
            let author = self.author(store, actor)?;
            found.authors.extend(history.chain_after(actor, 0).map(|hash| (hash, author)));
            if let Some(cutoff) = self.cutoff(store, document, actor)? {
                found.late.extend(history.chain_after(actor, cutoff.seq));
            }
        }
        Ok(found)
    }
}
