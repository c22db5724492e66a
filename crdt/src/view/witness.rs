//! Reads stored changes with verified authorship.
//!
//! Every [`SignedChange`] is covered by an author's signature that was checked during the query: either its own
//! delta's, or that of the same actor's next change, which references it by hash. No index is trusted. Write permission
//! is not checked again; admission did that.

use std::collections::BTreeMap;

use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::base::identity::Signature;
use crate::document::PastChange;
use crate::history::Source;
use crate::history::chunk::ChangeChunk;
use crate::history::delta::VerifiedDelta;
use crate::history::incarnation::{Incarnation, VerifiedIncarnation};
use crate::history::stored_delta;
use crate::store::tables::{DeltaRecord, SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};

/// A change, its author, and the delta whose signature covers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedChange {
    /// Its bytes.
    pub bytes: Vec<u8>,
    /// Its parsed header.
    pub chunk: ChangeChunk,
    /// Its author.
    pub author: AuthorKey,
    /// Sequence number of the first change of its delta.
    pub delta_first: u64,
    /// Sequence number of the delta's last change, which the author signed.
    pub delta_last: u64,
    /// The delta's signature.
    pub signature: Signature,
}

/// Looks up stored changes in one space and verifies their signatures.
pub struct Witness<'a> {
    store: &'a dyn StoreRead,
    space: SpaceId,
    index: SpaceIndex,
    incarnations: BTreeMap<Actor, VerifiedIncarnation>,
    checked: u64,
}

/// The most recently read delta.
struct CurrentDelta {
    actor: Actor,
    first_seq: u64,
    delta: DeltaRecord,
    verified: bool,
}

/// The state of a change's authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    /// Its actor's next change is verified and references it by hash.
    NamedByNext,
    /// Not yet authenticated: its own delta must be verified.
    Wanted,
}

impl<'a> Witness<'a> {
    /// Creates a verifier for one space of the store.
    pub fn new(store: &'a dyn StoreRead, space: SpaceId, index: SpaceIndex) -> Self {
        Self { store, space, index, incarnations: BTreeMap::new(), checked: 0 }
    }

    /// Signatures of deltas checked so far.
    pub fn checked(&self) -> u64 {
        self.checked
    }

    /// Returns the actor's author, from its verified certificate.
    ///
    /// # Errors
    /// [`StoreError`], also if the certificate is missing or its signature is invalid.
    pub fn author(&mut self, actor: Actor) -> Result<AuthorKey, StoreError> {
        self.incarnation(actor).map(VerifiedIncarnation::author)
    }

    fn incarnation(&mut self, actor: Actor) -> Result<&VerifiedIncarnation, StoreError> {
        if !self.incarnations.contains_key(&actor) {
            let corrupt =
                |what: &str| StoreError::Corrupt(format!("the incarnation of actor {actor}: {what}"));
            let value = self.store.value(Table::Incarnations, &self.index.incarnation(actor))?;
            let value = value.ok_or_else(|| corrupt("missing"))?;
            let stored: Incarnation = record(&value, "incarnation")?;
            let verified =
                VerifiedIncarnation::verify(stored).map_err(|fault| corrupt(&fault.to_string()))?;
            if verified.actor() != actor || verified.space() != self.space {
                return Err(corrupt("the stored record belongs to another actor"));
            }
            self.incarnations.insert(actor, verified);
        }
        // Inserted above if it was missing.
        self.incarnations.get(&actor).ok_or_else(|| StoreError::Corrupt("an incarnation is missing".into()))
    }

    /// Returns these changes, verified and keyed by hash. Each includes its bytes, up to 1 MiB. Pruned changes
    /// are left out.
    ///
    /// # Errors
    /// [`StoreError`], also if a change is missing, damaged or not validly signed.
    pub fn signed(
        &mut self,
        document: &DocumentName,
        changes: impl IntoIterator<Item = PastChange>,
    ) -> Result<BTreeMap<ChangeHash, SignedChange>, StoreError> {
        let mut found = BTreeMap::new();
        self.each(document, changes, &mut |signed| found.extend([(signed.chunk.hash, signed)]))?;
        Ok(found)
    }

    /// Returns the authors of these changes, keyed by hash. Only one change is in memory at a time. The author of a pruned
    /// change is attested by a keeper, and all others are verified.
    ///
    /// # Errors
    /// As for [`Witness::signed`].
    pub fn authors(
        &mut self,
        document: &DocumentName,
        changes: impl IntoIterator<Item = PastChange>,
    ) -> Result<BTreeMap<ChangeHash, AuthorKey>, StoreError> {
        let changes = Vec::from_iter(changes);
        let mut found = BTreeMap::new();
        let attested =
            self.each(document, changes, &mut |signed| found.extend([(signed.chunk.hash, signed.author)]))?;
        found.extend(attested);
        Ok(found)
    }

    /// Passes each stored change to `take`. Returns the attested authors of the pruned ones.
    fn each(
        &mut self,
        document: &DocumentName,
        changes: impl IntoIterator<Item = PastChange>,
        take: &mut dyn FnMut(SignedChange),
    ) -> Result<Vec<(ChangeHash, AuthorKey)>, StoreError> {
        let mut wanted = Vec::from_iter(changes);
        let mut attested = Vec::new();
        if let Some(base) = (Source { store: self.store, space: self.index, name: document }).outline()? {
            let tips = base.tips();
            wanted.retain(|change| {
                let is_pruned = tips.get(&change.actor).is_some_and(|tip| change.seq <= tip.seq);
                attested.extend(
                    base.authors
                        .get(&change.actor)
                        .filter(|_| is_pruned)
                        .map(|author| (change.hash, *author)),
                );
                !is_pruned
            });
        }
        // Newest first for each actor, so that most changes are referenced by one that is already verified.
        wanted.sort_unstable_by_key(|change| (change.actor, std::cmp::Reverse(change.seq)));
        wanted.dedup();
        let mut open: Option<CurrentDelta> = None;
        let mut successor: Option<(Actor, u64, Vec<ChangeHash>)> = None;
        for change in wanted {
            let named = successor.take().is_some_and(|(actor, seq, dependencies)| {
                actor == change.actor && seq == change.seq + 1 && dependencies.contains(&change.hash)
            });
            let proof = if named { Proof::NamedByNext } else { Proof::Wanted };
            let signed = self.verify_change(document, change, &mut open, proof)?;
            successor = Some((change.actor, change.seq, signed.chunk.dependencies.clone()));
            take(signed);
        }
        Ok(attested)
    }

    fn verify_change(
        &mut self,
        document: &DocumentName,
        change: PastChange,
        open: &mut Option<CurrentDelta>,
        proof: Proof,
    ) -> Result<SignedChange, StoreError> {
        let corrupt = |what: &str| StoreError::Corrupt(format!("document {document:?}: {what}"));
        let covers = |open: &CurrentDelta| {
            let last = open.delta.last_admitted(open.first_seq);
            open.actor == change.actor && (open.first_seq..=last).contains(&change.seq)
        };
        let mut current = match open.take().filter(covers) {
            Some(current) => current,
            None => {
                let found = stored_delta(self.store, self.index, document, change.actor, change.seq)?;
                let (first_seq, delta) = found.ok_or_else(|| corrupt("the delta of a change is missing"))?;
                CurrentDelta { actor: change.actor, first_seq, delta, verified: false }
            }
        };
        let space = self.space;
        let author = self.author(change.actor)?;
        if proof == Proof::Wanted && !current.verified {
            let delta = current.delta.clone();
            let delta = delta.into_delta(space, document.clone(), change.actor, current.first_seq);
            self.checked += 1;
            VerifiedDelta::verify_stored(delta, self.incarnation(change.actor)?)
                .map_err(|fault| corrupt(&fault.to_string()))?;
            current.verified = true;
        }
        let place = usize::try_from(change.seq - current.first_seq).ok();
        let bytes = place.and_then(|place| current.delta.changes.get(place));
        let bytes = bytes.ok_or_else(|| corrupt("a delta is truncated"))?.to_vec();
        let chunk = ChangeChunk::parse_stored(&bytes).map_err(|error| corrupt(&error.to_string()))?;
        if chunk.hash != change.hash || chunk.actor != change.actor || chunk.seq != change.seq {
            return Err(corrupt("a stored change does not match its expected hash"));
        }
        let delta_last = current.first_seq + current.delta.changes.len() as u64 - 1;
        let delta_first = current.first_seq;
        let signature = Signature(current.delta.signature);
        *open = Some(current);
        Ok(SignedChange { bytes, chunk, author, delta_first, delta_last, signature })
    }
}
