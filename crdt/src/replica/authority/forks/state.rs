//! The fork state of one space: known forks, proofs yet to be sent, and documents whose hidden edits await recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::time::{Moment, WallTime};
use crate::store::tables::record;

/// Delay before edits are re-issued, so that the proof can spread and an earlier fork can be found.
const RECOVERY_DELAY: Duration = Duration::from_secs(3);
/// Time for which an insertion waits for other authors to re-issue the elements before it, so that their order is kept.
/// If too long, the edit is hidden for that long whenever one of those authors is away.
const ORDER_WAIT: Duration = Duration::from_secs(12);
/// Maximum number of unsent proofs per peer. The peer gets any others when it next sends a change that they cut.
const UNSENT_PROOFS_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct Forks {
    /// The first cut sequence number of each forked actor. Mirrors the keys of the stored proofs.
    cuts: BTreeMap<DocumentName, BTreeMap<Actor, u64>>,
    pub(super) unsent: BTreeMap<AuthorKey, BTreeSet<(DocumentName, Actor)>>,
    /// Documents with a new proof, which must be synced with every peer again.
    pub(super) newly_forked: BTreeSet<DocumentName>,
    /// Documents to recover, each with the time to do so and the actors whose local branch is not the pinned one.
    recovering: BTreeMap<DocumentName, (Moment, BTreeSet<Actor>)>,
    /// The end of [`ORDER_WAIT`] for each document in recovery.
    order_deadlines: BTreeMap<DocumentName, Moment>,
}

impl Forks {
    pub(crate) fn set_cut(&mut self, document: DocumentName, actor: Actor, seq: u64) {
        let cut = self.cuts.entry(document).or_default().entry(actor).or_insert(seq);
        *cut = seq.min(*cut);
    }

    /// Removes the cut of a proof that a store repair set aside, or whose changes were pruned.
    pub(crate) fn remove_cut(&mut self, document: &DocumentName, actor: Actor) {
        if self.cuts.get_mut(document).is_some_and(|cuts| cuts.remove(&actor).is_some() && cuts.is_empty()) {
            self.cuts.remove(document);
        }
    }

    pub(crate) fn cut(&self, document: &DocumentName, actor: Actor) -> Option<u64> {
        self.cuts.get(document)?.get(&actor).copied()
    }

    pub(crate) fn cuts(&self, document: &DocumentName) -> Vec<(Actor, u64)> {
        self.cuts.get(document).into_iter().flatten().map(|(actor, seq)| (*actor, *seq)).collect()
    }

    pub(crate) fn affects(&self, document: &DocumentName) -> bool {
        self.cuts.contains_key(document)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cuts.is_empty()
    }

    pub(super) fn queue_proof(&mut self, peer: AuthorKey, document: &DocumentName, actor: Actor) {
        let unsent = self.unsent.entry(peer).or_default();
        if unsent.len() < UNSENT_PROOFS_MAX {
            unsent.insert((document.clone(), actor));
        }
    }

    pub(crate) fn schedule_recovery(
        &mut self,
        now: Moment,
        document: &DocumentName,
        losers: impl IntoIterator<Item = Actor>,
    ) {
        let (_, known) =
            self.recovering.entry(document.clone()).or_insert((now + RECOVERY_DELAY, BTreeSet::new()));
        known.extend(losers);
    }

    /// Returns true for the first [`ORDER_WAIT`] of a document's recovery.
    pub(super) fn waits_for_order(&mut self, now: Moment, document: &DocumentName) -> bool {
        now < *self.order_deadlines.entry(document.clone()).or_insert(now + ORDER_WAIT)
    }

    pub(super) fn stop_waiting(&mut self, document: &DocumentName) {
        self.order_deadlines.remove(document);
    }

    /// Takes the documents with a new proof, which the caller must sync with every peer again.
    pub(crate) fn take_newly_forked(&mut self) -> BTreeSet<DocumentName> {
        std::mem::take(&mut self.newly_forked)
    }

    pub(super) fn take_due(&mut self, now: Moment) -> Option<(DocumentName, BTreeSet<Actor>)> {
        let next = self.recovering.iter().min_by_key(|(_, (at, _))| *at).filter(|(_, (at, _))| *at <= now);
        let document = next?.0.clone();
        self.recovering.remove_entry(&document).map(|(document, (_, losers))| (document, losers))
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.recovering.values().map(|(at, _)| *at).min()
    }
}

/// The stored form of a `ForkRecord`.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(super) struct StoredProof<'a> {
    #[cbor(b(0), with = "minicbor::bytes")]
    pub(super) first: &'a [u8],
    #[cbor(b(1), with = "minicbor::bytes")]
    pub(super) second: &'a [u8],
    #[n(2)]
    pub(super) since: Option<WallTime>,
    /// Absent in rows written by 0.1.0. An upgrade must not hide visible changes, so those rows cut nothing until a
    /// peer's other branch proves the fork again.
    #[n(3)]
    pub(super) cuts: Option<bool>,
}

/// Returns true if the proof in this `Table::Forks` row is in effect.
pub(crate) fn cuts(row: &[u8]) -> bool {
    record::<StoredProof<'_>>(row, "fork record").is_ok_and(|proof| proof.cuts == Some(true))
}
