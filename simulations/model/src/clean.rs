//! Decides which changes documents are built from in the charter model, as a pure function of a node's records.
//!
//! A change's *right* depends only on the statements that its incarnation cites, and never changes. *G* is the set of
//! changes that have the right, are before every fork's cut or pinned by an admin, are not given up for a re-issue, and
//! have all their dependencies in G. A change in G is *standing* if one of its author's titles carries it past every
//! removal in effect. The result, the *clean* set, is the causal closure of the standing changes within G.
//!
//! A title *carries* a change past a removal if the removal cannot end the title, accepts the change, or is cited by
//! the change's incarnation. A change in G that is not standing is thus clean only if a standing one depends on it,
//! which *endorses* it. Branches on a `Defect` are deliberately wrong rules, from `rules.rs`.

use super::charter::{Charter, Support, Title, Verdict};
use super::forks;
use super::records::{ChangeId, Kind, Known, StatementId};
use super::rules::Defect;
use super::set::Set;

/// The classification of the changes in a set of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Classification {
    /// G: authorised changes that no fork excludes.
    pub admissible: Set,
    /// Changes in G that need no endorsement by a later change.
    pub standing: Set,
    /// The changes that documents are built from.
    pub clean: Set,
}

/// Classifies every change in `known`.
#[must_use]
pub fn classify(charter: &Charter<'_>, known: &Known) -> Classification {
    let verdict = charter.evaluate(known.statements);
    let admissible = admissible(charter, known, &verdict);
    let standing: Set = admissible.iter().filter(|&id| stands(charter, &verdict, id)).collect();
    let clean = if charter.rules.has(Defect::EndorsementIgnored) {
        grow(charter, known, |id| standing.contains(id))
    } else {
        closure(charter, standing)
    };
    Classification { admissible, standing, clean }
}

/// The changes of a set and everything they depend on.
#[must_use]
pub fn closure(charter: &Charter<'_>, changes: Set) -> Set {
    changes.iter().fold(changes, |all, id| all.union(charter.history.changes[id].past))
}

/// Computes G, the set of admissible changes.
#[must_use]
pub fn admissible(charter: &Charter<'_>, known: &Known, verdict: &Verdict) -> Set {
    let cuts = forks::raw_cuts(charter, known);
    let pinned = forks::pinned(charter, verdict);
    let raw =
        grow(charter, known, |id| has_right(charter, verdict, id) && !forks::is_cut(charter, &cuts, id));
    // A re-issue can give up only a change that would be excluded without pins.
    let given_up = given_up(charter, known).minus(raw);
    grow(charter, known, |id| {
        let survives = !forks::is_cut(charter, &cuts, id) || pinned.contains(id);
        has_right(charter, verdict, id) && survives && !given_up.contains(id)
    })
}

/// The changes that satisfy `passes`, and whose dependencies all do.
fn grow(charter: &Charter<'_>, known: &Known, passes: impl Fn(ChangeId) -> bool) -> Set {
    let step = |grown: Set, id: ChangeId| {
        let complete = charter.history.changes[id].past.is_subset(grown);
        if complete && passes(id) { grown.with(id) } else { grown }
    };
    known.changes.iter().fold(Set::EMPTY, step)
}

/// Changes replaced by an authorised re-issue from their author or a successor key.
fn given_up(charter: &Charter<'_>, known: &Known) -> Set {
    if charter.rules.has(Defect::ReissueKeepsOriginal) {
        return Set::EMPTY;
    }
    let changes = &charter.history.changes;
    known.changes.iter().fold(Set::EMPTY, |all, id| {
        if changes[id].gives_up.is_empty() {
            return all;
        }
        let own = charter.rights(id).iter().fold(Set::EMPTY, |keys, title| keys.union(title.keys()));
        all.union(changes[id].gives_up.iter().filter(|&other| own.contains(changes[other].author)).collect())
    })
}

/// Returns true if a change was authorised when it was made. Later records never alter the result.
#[must_use]
pub fn has_right(charter: &Charter<'_>, verdict: &Verdict, id: ChangeId) -> bool {
    let titles = charter.rights(id);
    if charter.rules.has(Defect::VoidGrantsBarHistory) {
        return titles.iter().any(|title| title.links().all(|link| verdict.links.contains(link)));
    }
    !titles.is_empty()
}

/// Returns true if a change needs no endorsement by a later change.
#[must_use]
pub fn stands(charter: &Charter<'_>, verdict: &Verdict, id: ChangeId) -> bool {
    let check = StandingCheck { charter, verdict, change: id };
    if charter.rules.has(Defect::EndorsersNeverRemoved) {
        let author = charter.history.changes[id].author;
        return !verdict.removals.iter().any(|removal| {
            matches!(charter.history.statements[removal].kind, Kind::Revoke { of, .. } if of == author)
        });
    }
    let cites = charter.history.changes[id].cites;
    charter.rights(id).iter().any(|title| check.carries(title, &|removal| cites.contains(removal)))
}

struct StandingCheck<'c, 'h> {
    charter: &'c Charter<'h>,
    verdict: &'c Verdict,
    change: ChangeId,
}

impl StandingCheck<'_, '_> {
    /// Returns true if a title carries the change past every standing removal. `excused` selects the removals to skip:
    /// those that the record using the title cites or is accepted by.
    fn carries(&self, title: &Title, excused: &dyn Fn(StatementId) -> bool) -> bool {
        let reached = self.verdict.removals.iter().all(|removal| {
            let at = self.verdict.level.get(&removal).copied().unwrap_or_default();
            let acting = self.charter.acting(title, &self.verdict.level);
            excused(removal)
                || self.accepts_change(removal)
                || !self.charter.can_end(removal, at, title, acting)
        });
        reached && title.links().all(|link| self.is_carried(link))
    }

    /// Returns true if a link stands, or if the removals that void it still accept the change.
    fn is_carried(&self, link: StatementId) -> bool {
        let rules = self.charter.rules;
        if self.verdict.links.contains(link) || rules.has(Defect::VoidGrantsKeepWriting) {
            return true;
        }
        if rules.has(Defect::VoidGrantsEmptyFrontier) || rules.has(Defect::OverrunJoinsVoid) {
            return false;
        }
        let statement = &self.charter.history.statements[link];
        let excused = |removal: StatementId| {
            statement.past.contains(removal) || self.charter.accepts(removal).contains(link)
        };
        let Support { own, witness } = &*self.charter.support(link);
        let carried = |titles: &[Title]| titles.iter().any(|title| self.carries(title, &excused));
        let open = |invite: StatementId| {
            self.is_carried(invite)
                && self.verdict.removals.iter().all(|removal| {
                    let at = self.verdict.level.get(&removal).copied().unwrap_or_default();
                    excused(removal) || !self.charter.closes(removal, at, invite, &self.verdict.level)
                })
        };
        carried(own)
            && witness.as_deref().is_none_or(carried)
            && !matches!(statement.kind, Kind::Join { invite, .. } if !open(invite))
    }

    fn accepts_change(&self, removal: StatementId) -> bool {
        let statement = &self.charter.history.statements[removal];
        let claims_later = self.charter.rules.has(Defect::JudgeByClock)
            && self.charter.history.changes[self.change].time < statement.time;
        claims_later || self.charter.frontier(removal).contains(self.change)
    }
}
