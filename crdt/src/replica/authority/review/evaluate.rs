//! Computes which of a document's changes revocations and forks hide (rules 7 to 11 of
//! `docs/internals/charter-rules.md`).
//!
//! Changes after an actor's cutoff are hidden unless a visible change depends on them. A fork hides the actor's changes
//! from the cut on, except up to a pin.

use std::collections::{BTreeMap, BTreeSet};

use super::Exclusion;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName};
use crate::base::planted::is_planted;
use crate::charter::Accepted;
use crate::history::{DocumentHistory, ItemKey};
use crate::replica::state::space::Space;
use crate::store::{StoreError, StoreRead};

pub(super) struct Exclusions {
    pub(super) excluded: BTreeMap<ChangeHash, Exclusion>,
    /// Cut changes that anti-entropy omits. Nodes hold different branches, so their items would never match otherwise.
    pub(super) withheld: BTreeSet<ChangeHash>,
    /// Actors whose local branch is not the pinned one.
    pub(super) losers: Vec<Actor>,
}

impl Space {
    pub(super) fn evaluate(
        &mut self,
        store: &dyn StoreRead,
        document: &DocumentName,
        history: &DocumentHistory,
        own: AuthorKey,
    ) -> Result<Exclusions, StoreError> {
        let mut late = BTreeMap::new();
        for (actor, _) in history.actors().filter(|_| !is_planted("keep-revoked-changes")) {
            if let Some(cutoff) = self.cutoff(store, document, actor)? {
                late.extend(
                    history
                        .chain_after(
                            actor,
                            cutoff.seq.max(history.floor().map_or(0, |floor| floor.seq(actor))),
                        )
                        .map(|hash| (hash, Exclusion::Revoked(cutoff.removal))),
                );
            }
        }
        // `cut`, `undecided` and `pinned` hold only the first change of each such branch. Its descendants are implied.
        let mut cut = Vec::new();
        let mut undecided = Vec::new();
        let mut pinned = Vec::new();
        let mut losers = Vec::new();
        for (actor, cut_seq) in
            self.forks.cuts(document).into_iter().filter(|_| !is_planted("keep-first-branch"))
        {
            let change_after = |seq| history.chain_after(actor, seq).next();
            match self.pin(document, actor) {
                None => cut.extend(change_after(cut_seq - 1)),
                Some(pin) if pin.is_in(history, actor) => {
                    pinned.extend(change_after(cut_seq - 1));
                    cut.extend(change_after(pin.seq));
                }
                // The local branch is shorter than the pin, so it may be a prefix of the pinned branch. Quarantine it,
                // but keep it in the items so that fetching continues from its end.
                Some(pin) if change_after(pin.seq - 1).is_none() => {
                    undecided.extend(change_after(cut_seq - 1))
                }
                Some(_) => {
                    cut.extend(change_after(cut_seq - 1));
                    losers.push(actor);
                }
            }
        }
        let excluding = |cut: &[ChangeHash]| exclusions(history, late.clone(), [cut, &undecided].concat());
        if !pinned.is_empty() {
            cut.extend(self.superseded(
                store,
                document,
                history,
                &history.descendants(pinned),
                &excluding(&cut),
            )?);
        }
        let mut excluded = excluding(&cut);
        if self.forks.affects(document) && !history.reissues().is_empty() {
            for original in self.authorship(store, document, history)?.reissued(&self.charter, history, own) {
                if let Some(exclusion @ Exclusion::Forked) = excluded.get_mut(&original) {
                    *exclusion = Exclusion::Reissued;
                }
            }
        }
        Ok(Exclusions { excluded, withheld: history.descendants(cut), losers })
    }

    /// Returns the changes in `kept_by_pin` (those kept only by a pin) that their authors have already re-issued.
    fn superseded(
        &self,
        store: &dyn StoreRead,
        document: &DocumentName,
        history: &DocumentHistory,
        kept_by_pin: &BTreeSet<ChangeHash>,
        excluded: &BTreeMap<ChangeHash, Exclusion>,
    ) -> Result<Vec<ChangeHash>, StoreError> {
        let authors = history.signing_actors().map(|actor| Ok((actor, self.author(store, actor)?)));
        let authors = authors.collect::<Result<BTreeMap<_, _>, StoreError>>()?;
        let author = |hash: &ChangeHash| authors.get(&history.actor_of(hash)?).copied();
        let equivocators = self.equivocators(store, document)?;
        let mut superseded = Vec::new();
        for (reissue, originals) in
            history.reissues().iter().filter(|(hash, _)| !excluded.contains_key(*hash))
        {
            let keys = author(reissue).map(|key| self.charter.lineage(key)).unwrap_or_default();
            // An equivocator must not be able to withdraw its own accepted changes.
            let is_own =
                |hash| author(hash).is_some_and(|key| keys.contains(&key) && !equivocators.contains(&key));
            superseded.extend(originals.iter().filter(|hash| kept_by_pin.contains(*hash) && is_own(*hash)));
        }
        Ok(superseded)
    }

    /// Returns the pin of a forked actor: its last change that a revocation accepted, if that is at or after the cut.
    pub(crate) fn pin(&self, document: &DocumentName, actor: Actor) -> Option<Accepted> {
        let cut = self.forks.cut(document, actor)?;
        self.charter.pin(document, ItemKey::of(document, actor)).filter(|pin| cut <= pin.seq)
    }

    /// Returns the authors with a proven fork in a document.
    pub(crate) fn equivocators(
        &self,
        store: &dyn StoreRead,
        document: &DocumentName,
    ) -> Result<BTreeSet<AuthorKey>, StoreError> {
        self.forks.cuts(document).into_iter().map(|(actor, _)| self.author(store, actor)).collect()
    }

    pub(crate) fn author(&self, store: &dyn StoreRead, actor: Actor) -> Result<AuthorKey, StoreError> {
        let missing = || StoreError::Corrupt(format!("the incarnation of actor {actor} is missing"));
        Ok(self.incarnation(store, actor)?.ok_or_else(missing)?.author())
    }
}

/// Returns `cut` and its descendants, plus the `late` changes that no remaining change depends on.
fn exclusions(
    history: &DocumentHistory,
    late: BTreeMap<ChangeHash, Exclusion>,
    cut: Vec<ChangeHash>,
) -> BTreeMap<ChangeHash, Exclusion> {
    let mut excluded = late;
    excluded.extend(history.descendants(cut).into_iter().map(|hash| (hash, Exclusion::Forked)));
    if !excluded.is_empty() {
        let kept = history.ancestors(history.hashes().filter(|hash| !excluded.contains_key(hash)));
        excluded.retain(|hash, _| !kept.contains(hash));
    }
    excluded
}
