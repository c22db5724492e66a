//! The proven forks of one space, and the work that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::{Actor, AuthorKey, DocumentName};
use crate::time::Moment;

/// Time for a proof to spread, and for an earlier fork to be found, before edits are re-issued.
const RECOVERY_DELAY: Duration = Duration::from_secs(3);
/// Proofs that wait for one peer. It gets further ones when it next sends something that they cut.
const OWED_MAX: usize = 1_024;

#[derive(Default)]
pub(in crate::replica) struct Forks {
    /// The first sequence number that is cut: the keys of the stored proofs.
    cuts: BTreeMap<DocumentName, BTreeMap<Actor, u64>>,
    pub(super) owed: BTreeMap<AuthorKey, BTreeSet<(DocumentName, Actor)>>,
    /// Documents with a new proof, which are compared with every peer again.
    pub(super) fresh: BTreeSet<DocumentName>,
    /// Documents to recover, each with the actors whose branch here is not the pinned one.
    recovering: BTreeMap<DocumentName, BTreeSet<Actor>>,
    recover_at: Option<Moment>,
}

impl Forks {
    pub(in crate::replica) fn set_cut(&mut self, document: DocumentName, actor: Actor, seq: u64) {
        let cut = self.cuts.entry(document).or_default().entry(actor).or_insert(seq);
        *cut = seq.min(*cut);
    }

    /// Forgets a proof that a store repair set aside.
    pub(in crate::replica) fn remove_cut(&mut self, document: &DocumentName, actor: Actor) {
        self.cuts.get_mut(document).map(|cuts| cuts.remove(&actor));
    }

    pub(in crate::replica) fn cut(&self, document: &DocumentName, actor: Actor) -> Option<u64> {
        self.cuts.get(document)?.get(&actor).copied()
    }

    pub(in crate::replica) fn cuts(&self, document: &DocumentName) -> Vec<(Actor, u64)> {
        self.cuts.get(document).into_iter().flatten().map(|(actor, seq)| (*actor, *seq)).collect()
    }

    pub(in crate::replica) fn affects(&self, document: &DocumentName) -> bool {
        self.cuts.contains_key(document)
    }

    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.cuts.is_empty()
    }

    pub(super) fn owe(&mut self, peer: AuthorKey, document: &DocumentName, actor: Actor) {
        let owed = self.owed.entry(peer).or_default();
        if owed.len() < OWED_MAX {
            owed.insert((document.clone(), actor));
        }
    }

    pub(in crate::replica) fn recover(
        &mut self,
        now: Moment,
        document: &DocumentName,
        losers: impl IntoIterator<Item = Actor>,
    ) {
        self.recovering.entry(document.clone()).or_default().extend(losers);
        self.recover_at.get_or_insert(now + RECOVERY_DELAY);
    }

    pub(super) fn take_due(&mut self, now: Moment) -> Option<(DocumentName, BTreeSet<Actor>)> {
        self.recover_at.filter(|at| *at <= now)?;
        let due = self.recovering.pop_first();
        self.recover_at.take_if(|_| self.recovering.is_empty());
        due
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.recover_at
    }
}
