//! The charter model's fork rules: which changes a fork proof excludes, and which an admin has preserved.
//!
//! The *raw cut* of an actor in a document lies just before its earliest proven fork and only moves down. It excludes
//! the actor's changes from there on. A change within the frontier of a standing revocation or clearing is *pinned*:
//! the admin named it by hash, so no fork excludes it unless another standing frontier names its sibling.
//!
//! *Siblings* are the two changes of a fork: they have the same actor, document and sequence number. An *equivocator*
//! is an author that has forked, and it is a *suspect* while it has a proven fork that no clearing answers.

use super::charter::{Charter, Verdict};
use super::records::{ChangeId, Document, Key, Kind, Known, Prefix, StatementId};
use super::rules::Defect;
use super::set::Set;
use std::collections::BTreeMap;

/// Per (actor, document), the first sequence number that is cut.
pub type Cuts = BTreeMap<(usize, Document), usize>;

/// The raw cuts that follow from the proofs in `known`.
#[must_use]
pub fn raw_cuts(charter: &Charter<'_>, known: &Known) -> Cuts {
    let history = charter.history;
    let mut cuts = Cuts::new();
    for proof in history.proofs_seen(known).iter() {
        let change = &history.changes[history.proofs[proof].one];
        let cut = cuts.entry((change.actor, change.document)).or_insert(change.sequence);
        *cut = if charter.rules.has(Defect::CutAtLatestFork) {
            change.sequence.max(*cut)
        } else {
            change.sequence.min(*cut)
        };
    }
    cuts
}

/// Returns true if a change is at or past its actor's raw cut.
#[must_use]
pub fn is_cut(charter: &Charter<'_>, cuts: &Cuts, id: ChangeId) -> bool {
    let change = &charter.history.changes[id];
    cuts.get(&(change.actor, change.document)).is_some_and(|&cut| change.sequence >= cut)
}

/// The changes that standing revocations and clearings pin.
#[must_use]
pub fn pinned(charter: &Charter<'_>, verdict: &Verdict) -> Set {
    if charter.rules.has(Defect::ForksCutAccepted) {
        return Set::EMPTY;
    }
    let history = charter.history;
    let revoking =
        verdict.removals.iter().filter(|&id| matches!(history.statements[id].kind, Kind::Revoke { .. }));
    let clearing =
        verdict.links.iter().filter(|&id| matches!(history.statements[id].kind, Kind::Clear { .. }));
    let named = revoking.chain(clearing).fold(Set::EMPTY, |named, id| {
        let own = charter.frontier(id).iter().filter(|&change| pins(charter, id, change));
        named.union(own.collect())
    });
    if charter.rules.has(Defect::BranchesBothAccepted) {
        return named;
    }
    named.iter().filter(|&id| named.iter().all(|other| !history.are_siblings(id, other))).collect()
}

/// Returns true if a statement's scope covers the change's document, so that its frontier may pin the change.
fn pins(charter: &Charter<'_>, statement: StatementId, change: ChangeId) -> bool {
    let document = Prefix::Only(charter.history.changes[change].document);
    match charter.history.statements[statement].kind {
        Kind::Revoke { scope, .. } => scope.covers(document),
        _ => true,
    }
}

/// Authors with a proof in this document that no standing clearing answers.
#[must_use]
pub fn suspects(charter: &Charter<'_>, known: &Known, verdict: &Verdict, document: Document) -> Set {
    let history = charter.history;
    let answered = |author: Key, proof: usize| {
        verdict.links.iter().any(|id| {
            matches!(history.statements[id].kind, Kind::Clear { of, proofs, .. } if of == author && proofs.contains(proof))
        })
    };
    let open = |&proof: &usize| {
        let change = &history.changes[history.proofs[proof].one];
        change.document == document && !answered(change.author, proof)
    };
    history
        .proofs_seen(known)
        .iter()
        .filter(open)
        .map(|proof| history.changes[history.proofs[proof].one].author)
        .collect()
}
