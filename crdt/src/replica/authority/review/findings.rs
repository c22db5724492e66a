//! Tracks the changes that revocations and forks affect in each document, for operator warnings and the quota.
//!
//! A change is either hidden, or *kept*: a revocation did not accept it, but a member built on it. Findings are not
//! stored, because the background review after a start finds them again.

use std::collections::{BTreeMap, BTreeSet};

use super::Exclusion;
use crate::base::codec::Signable;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::history::{DocumentHistory, Source};
use crate::replica::interface::recovery::{Affected, Incident, IncidentKind};
use crate::replica::state::space::Space;
use crate::store::{StoreError, StoreRead};
use crate::view::{Cause as HiddenBy, Hidden};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Excluded(StatementId),
    Kept(StatementId),
    Cut,
}

/// The changes to one document that share a cause.
#[derive(Default)]
struct Finding {
    changes: u64,
    authors: BTreeSet<AuthorKey>,
    /// A sum of hashes, which does not depend on their order.
    digest: u128,
}

impl Finding {
    fn add(&mut self, author: AuthorKey, changes: u64, last: ChangeHash) {
        self.changes += changes;
        self.authors.insert(author);
        self.digest = self.digest.wrapping_add(u128::from_be_bytes(std::array::from_fn(|at| last.0[at])));
    }
}

#[derive(Default)]
struct DocumentFindings {
    by_cause: BTreeMap<Cause, Finding>,
    late_bytes: u64,
    withheld: u64,
}

#[derive(Default)]
pub(crate) struct Findings {
    documents: BTreeMap<DocumentName, DocumentFindings>,
    late_bytes: u64,
    withheld: u64,
}

impl Findings {
    /// Size of the late changes in quarantine.
    pub(crate) fn late_bytes(&self) -> u64 {
        self.late_bytes
    }

    /// Number of stored changes that anti-entropy omits, because they are on a cut branch or depend on one.
    pub(crate) fn withheld(&self) -> u64 {
        self.withheld
    }

    pub(super) fn documents(&self) -> impl Iterator<Item = &DocumentName> {
        self.documents.keys()
    }

    pub(crate) fn has(&self, document: &DocumentName) -> bool {
        self.documents.contains_key(document)
    }

    pub(crate) fn forget(&mut self, document: &DocumentName) {
        self.set(document, DocumentFindings::default());
    }

    /// Returns true if a removal hides changes that no operator has dismissed, or none are known.
    pub(crate) fn has_open_exclusion(&self, dismissed: &BTreeSet<[u8; 16]>) -> bool {
        let mut excluded = self.incidents();
        excluded.retain(|incident| matches!(incident.kind, IncidentKind::Excluded(..)));
        excluded.is_empty() || excluded.iter().any(|incident| !dismissed.contains(&incident.id))
    }

    /// Groups the findings into one incident per removal and kind, and one per forked document.
    pub(crate) fn incidents(&self) -> Vec<Incident> {
        let mut groups = BTreeMap::<_, (u128, Affected)>::new();
        for (name, found) in &self.documents {
            for (cause, finding) in &found.by_cause {
                let (digest, affected) =
                    groups.entry((*cause, (*cause == Cause::Cut).then_some(name))).or_default();
                *digest = digest.wrapping_add(finding.digest);
                affected.changes += finding.changes;
                affected.documents += 1;
                affected.first_document.get_or_insert_with(|| name.clone());
                affected.authors.extend(&finding.authors);
            }
        }
        let incident = |((cause, _), (digest, affected)): (_, (u128, Affected))| {
            let (domain, kind) = match cause {
                Cause::Excluded(removal) => ("starling/excluded", IncidentKind::Excluded(removal, affected)),
                Cause::Kept(removal) => ("starling/kept", IncidentKind::Kept(removal, affected)),
                Cause::Cut => ("starling/cut", IncidentKind::Cut(affected)),
            };
            let hash = Signable::new(domain).bytes(&digest.to_be_bytes()).hash();
            Incident { id: std::array::from_fn(|at| hash[at]), kind }
        };
        groups.into_iter().map(incident).collect()
    }

    fn set(&mut self, document: &DocumentName, found: DocumentFindings) {
        let old = self.documents.remove(document).unwrap_or_default();
        self.late_bytes = self.late_bytes + found.late_bytes - old.late_bytes;
        self.withheld = self.withheld + found.withheld - old.withheld;
        if found.late_bytes > 0 || found.withheld > 0 || !found.by_cause.is_empty() {
            self.documents.insert(document.clone(), found);
        }
    }
}

impl Space {
    /// Records the outcome of a document's review. Its quarantine rows must be up to date.
    pub(super) fn record_findings(
        &mut self,
        store: &dyn StoreRead,
        document: &DocumentName,
        history: &DocumentHistory,
        excluded: &BTreeMap<ChangeHash, Exclusion>,
        withheld: &BTreeSet<ChangeHash>,
    ) -> Result<(), StoreError> {
        let mut found = DocumentFindings { withheld: withheld.len() as u64, ..Default::default() };
        let mut authors = BTreeMap::new();
        let may_hide = !excluded.is_empty() || self.forks.affects(document);
        let all =
            may_hide.then(|| Hidden::all(Source { store, space: self.index, name: document })).transpose()?;
        for Hidden { change: ref hash, cause, author, .. } in all.into_iter().flatten() {
            match (cause, author) {
                (HiddenBy::Removal | HiddenBy::Fork, _) => {}
                (HiddenBy::Evicted, Some(writer)) => {
                    found.by_cause.entry(Cause::Cut).or_default().add(writer.author, 1, *hash);
                    continue;
                }
                _ => continue,
            }
            let (Some(exclusion), Some(actor)) = (excluded.get(hash), history.actor_of(hash)) else {
                continue;
            };
            let cause = match exclusion {
                Exclusion::Revoked(removal) => {
                    found.late_bytes += history.bytes_of(hash);
                    Cause::Excluded(*removal)
                }
                Exclusion::Forked | Exclusion::Reissued => Cause::Cut,
            };
            let author = match authors.get(&actor) {
                Some(author) => *author,
                None => self.author(store, actor)?,
            };
            authors.insert(actor, author);
            found.by_cause.entry(cause).or_default().add(author, 1, *hash);
        }
        self.find_kept(store, document, history, &mut found)?;
        self.review.findings.set(document, found);
        Ok(())
    }

    /// Finds the late changes that are shown because a member built on them, except those that were readmitted.
    fn find_kept(
        &mut self,
        store: &dyn StoreRead,
        document: &DocumentName,
        history: &DocumentHistory,
        found: &mut DocumentFindings,
    ) -> Result<(), StoreError> {
        let mut late = BTreeMap::<Actor, _>::new();
        for (actor, last) in history.actors() {
            late.extend(
                self.cutoff(store, document, actor)?
                    .filter(|cutoff| cutoff.seq < last)
                    .map(|cutoff| (actor, cutoff)),
            );
        }
        if late.is_empty() {
            return Ok(());
        }
        // `readmit` restores a late change with an empty change that depends on it, and that is the only change of its
        // actor.
        let endorsers = history.actors().filter(|(actor, last)| *last == 1 && !late.contains_key(actor));
        let endorsements = endorsers.filter_map(|(actor, _)| history.tip(actor)).map(|(_, hash)| hash);
        let readmitted = history.ancestors(endorsements.filter(|hash| history.is_endorsement(hash)));
        for (actor, cutoff) in late {
            let shown = history.chain_after(actor, cutoff.seq).filter(|hash| history.shows(hash)).last();
            // A partly loaded history may have the actor's last shown change in its floor, which is described by its tips.
            let below =
                history.floor().and_then(|floor| floor.tips.get(&actor)).map(|tip| (tip.seq, tip.hash));
            let last = shown.and_then(|hash| Some((history.seq_of(&hash)?, hash))).max(below);
            if let Some((seq, hash)) =
                last.filter(|(seq, hash)| *seq > cutoff.seq && !readmitted.contains(hash))
            {
                let author = self.author(store, actor)?;
                found.by_cause.entry(Cause::Kept(cutoff.removal)).or_default().add(
                    author,
                    seq - cutoff.seq,
                    hash,
                );
            }
        }
        Ok(())
    }
}
