//! Properties 29 to 34, 36, 39 and 40: pruning and erasure remove what they should, and nothing else.

use super::Property;
use crate::checks::oracle::archive::{Archive, Changes};

/// The properties whose checks need stores that hold every change. A run that prunes lists them as not checked.
pub(crate) const NOT_APPLICABLE: &[Property] =
    &[Property::Durability, Property::CausalClosure, Property::Forks, Property::SessionGuarantees];

/// Returns true if a view has changes that a deletion removed, without the deletion or an edit concurrent with it.
pub(crate) fn undoes(archive: &Archive, view: &Changes, deletion: usize) -> bool {
    // An expiry that no longer applies is dropped.
    if view.contains(&deletion) || archive.changes[deletion].is_expiry {
        return false;
    }
    let deleted = archive.past([deletion]);
    let builds_on_it =
        |number: &usize| archive.changes[*number].dependencies.iter().any(|below| deleted.contains(below));
    !view.is_disjoint(&deleted) && !view.difference(&deleted).any(builds_on_it)
}

/// Returns true if a document that showed `view` may be gone: somebody deleted a part of that history which was not
/// created again on top, or each creation in it is listed as hidden.
pub(crate) fn may_vanish(archive: &Archive, view: &Changes) -> bool {
    let shown = archive.effects(view.iter().copied());
    let is_revived = |deletion: &usize| {
        let follows = |number: &usize| {
            let change = &archive.changes[*number];
            !change.deletes && change.listed.is_none() && change.dependencies.contains(deletion)
        };
        view.iter().any(follows)
    };
    let deletions =
        archive.select(|change| change.deletes).into_iter().filter(|deletion| !is_revived(deletion));
    let deleted = archive.effects(archive.past(deletions));
    // A creation on top of a deletion is hidden with the document, because the deletion itself shows nothing.
    let creations = Vec::from_iter(
        view.iter().map(|number| &archive.changes[*number]).filter(|change| archive.creates(change)),
    );
    !deleted.is_disjoint(&shown) || creations.last().is_some_and(|last| last.listed.is_some())
}

/// The writes in `held` that are neither in the view, listed, erased nor deleted, nor repeated by such a change.
pub(crate) fn lost(archive: &Archive, held: &Changes, view: &Changes, listed: &Changes) -> Changes {
    // A deletion that does not apply removes nothing.
    let deletions = archive.select(|change| change.deletes).into_iter().filter(|one| !listed.contains(one));
    let erased = archive.select(|change| change.is_erased);
    let known = archive.past(deletions).into_iter().chain(erased).chain(view | listed);
    let known = archive.effects(known);
    held.difference(&known).copied().filter(|number| archive.changes[*number].is_write).collect()
}

/// Checks a counter against the sum of the acknowledged increments in effect, and that of the unacknowledged ones.
pub(crate) fn miscount(shown: Option<i64>, sure: i64, perhaps: i64) -> Option<String> {
    super::idempotence::check_counter(0, "", shown, sure, perhaps).map(|found| found.words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::oracle::archive::example;
    use crate::checks::oracle::contents::Contents;

    #[test]
    fn deleted_changes_without_a_concurrent_edit_are_a_resurrection() {
        for (view, is_undone) in [(&[][..], false), (&[0, 1, 2], false), (&[0, 3], false), (&[0], true)] {
            assert_eq!(undoes(&example(), &view.iter().copied().collect(), 2), is_undone, "{view:?}");
        }
    }

    #[test]
    fn a_document_may_vanish_only_through_a_deletion_or_a_hidden_creation() {
        let mut archive = example();
        assert!(may_vanish(&archive, &[0, 1].into()));
        archive.changes[2].deletes = false;
        archive.changes[1].listed = Some(0);
        assert!(!may_vanish(&archive, &[0, 1].into()));
        archive.changes[0].listed = Some(0);
        assert!(may_vanish(&archive, &[0, 1].into()));
    }

    #[test]
    fn a_write_that_is_not_shown_deleted_or_listed_is_lost() {
        let archive = example();
        let all = Changes::from([0, 1, 2, 3]);
        let none = Changes::new();
        assert_eq!(lost(&archive, &all, &none, &none), [3].into());
        assert_eq!(lost(&archive, &all, &none, &[3].into()), none);
        assert_eq!(lost(&archive, &all, &[0, 3].into(), &[2].into()), [1].into());
    }

    #[test]
    fn another_value_or_count_is_a_difference() {
        let archive = example();
        let at = |head| Contents::of(&archive.twin(&archive.past([head])));
        assert_eq!(at(1).difference(&at(1)), None);
        assert!(at(1).difference(&at(0)).is_some());
        assert_eq!([4, 5, 6].map(|shown| miscount(Some(shown), 5, 0).is_some()), [true, false, true]);
    }
}
