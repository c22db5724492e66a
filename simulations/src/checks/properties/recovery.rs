//! Properties 25 to 28, 37 and 38, which drills check on real processes.
//!
//! - 25: a confirmed write by a member in good standing stays shown, or listed as a conflict, until a later write
//!   replaces it.
//! - 26: a node that hides a change, or reverses a revocation or a membership, warns about it.
//! - 27: no command or probe treats a stale store as current.
//! - 28: a removed key reads nothing new.
//! - 37: a follower never drops a live document, and catches up with its node.
//! - 38: a warning's command can be pasted, and after the repairs every node is ready and has no warning.
//!
//! Writes are recognised by their unique values, not by hashes, so a change that is applied again counts as shown.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::Property;
use crate::world::queue::Time;

/// Warnings that tell an operator about hidden changes.
const HIDING_WARNINGS: [&str; 4] = ["hidden-changes", "quarantine", "fork", "revoked"];
/// Warnings that tell an operator about a struck revocation or membership.
const REVERSAL_WARNINGS: [&str; 2] = ["struck", "revoked"];

/// The numbers of the writes whose values a node shows or lists as conflicts.
pub(crate) type View = BTreeSet<u64>;

/// Every write of a run, by number.
pub(crate) type Writes = BTreeMap<u64, Write>;

/// A write that was sent to a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Write {
    pub(crate) number: u64,
    pub(crate) author: usize,
    pub(crate) document: String,
    /// The map field that it sets. Other writes are never replaced.
    pub(crate) field: Option<u64>,
    pub(crate) sent: Time,
    pub(crate) acknowledged: Option<Time>,
    /// True if another node confirmed it.
    pub(crate) is_confirmed: bool,
    /// True if its author was revoked by a node that may not have had it.
    pub(crate) is_late: bool,
    /// True if the operator has given it up, by resolving a conflict or dismissing it.
    pub(crate) is_resolved: bool,
    /// True while a member lists it as an overdue edit.
    pub(crate) is_listed: bool,
}

impl Write {
    /// Returns true if property 25 protects this write.
    pub(crate) fn must_stay(&self) -> bool {
        self.is_confirmed && !self.is_late
    }

    /// Returns true if `view` has this write, or one that may have replaced it.
    pub(crate) fn is_in(&self, view: &View, writes: &Writes) -> bool {
        let replaces = |other: &Write| {
            (&other.document, other.field) == (&self.document, self.field)
                && other.acknowledged.is_none_or(|at| at >= self.sent)
        };
        self.is_resolved
            || self.is_listed
            || view.contains(&self.number)
            || self.field.is_some() && view.iter().filter_map(|number| writes.get(number)).any(replaces)
    }

    fn finding(&self, property: Property, node: usize, words: &str) -> Finding {
        let words = words.replace("{write}", &format!("write {} by {{other}}", self.number));
        Finding::at(property, node, words).about(self.author).in_document(&self.document)
    }
}

/// The writes among `expected` that `view` lacks.
pub(crate) fn missing<'a>(
    writes: &'a Writes,
    expected: &'a View,
    view: &'a View,
) -> impl Iterator<Item = &'a Write> {
    expected.iter().filter_map(|number| writes.get(number)).filter(|write| !write.is_in(view, writes))
}

/// Property 25: reports the first protected write among `expected` that a node's view lacks.
pub(crate) fn check_kept(node: usize, writes: &Writes, expected: &View, view: &View) -> Option<Finding> {
    let lost = missing(writes, expected, view).find(|write| write.must_stay())?;
    Some(lost.finding(Property::ConfirmedWritesStay, node, "does not show the confirmed {write}"))
}

/// Property 26: a node must warn while it, or a member that it administers, hides a write that it once showed.
pub(crate) fn check_hiding_reported(node: usize, hidden: &Write, warnings: &[String]) -> Option<Finding> {
    let words = "has no warning, although {write} was shown and is now hidden";
    (!has_any(warnings, &HIDING_WARNINGS))
        .then(|| hidden.finding(Property::NothingHiddenSilently, node, words))
}

/// Property 26: a node must warn after a reversal, which `words` describes.
pub(crate) fn check_reversal_reported(node: usize, words: &str, warnings: &[String]) -> Option<Finding> {
    (!has_any(warnings, &REVERSAL_WARNINGS))
        .then(|| Finding::at(Property::NothingHiddenSilently, node, format!("{words}, and has no warning")))
}

fn has_any(warnings: &[String], codes: &[&str]) -> bool {
    warnings.iter().any(|warning| codes.contains(&warning.as_str()))
}

/// Property 27: a node did `act` with a store from the time `saved`. That is wrong if the store lacks confirmed work.
pub(crate) fn check_current(node: usize, writes: &Writes, saved: Time, act: &str) -> Option<Finding> {
    let lacked = writes.values().find(|write| write.must_stay() && write.sent > saved)?;
    Some(lacked.finding(
        Property::NoStaleAction,
        node,
        &format!("{act} with a store that lacks the confirmed {{write}}"),
    ))
}

/// Property 28: `holder`, a process with a key or secret of `node`, must not show a write made after every member knew
/// of its removal, at `removed`.
pub(crate) fn check_excluded(
    (node, holder): (usize, &str),
    writes: &Writes,
    removed: Time,
    view: &View,
) -> Option<Finding> {
    let read = view.iter().filter_map(|number| writes.get(number)).find(|write| write.sent > removed)?;
    Some(read.finding(
        Property::RemovedKeysReadNothing,
        node,
        &format!("{holder} reads {{write}}, made after its removal"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Confirmed writes 1 to 3 set one field, one after the other. Write 4 appends to a list.
    fn writes() -> Writes {
        let write = |number: u64| Write {
            number,
            field: (number < 4).then_some(0),
            sent: 10 * number,
            acknowledged: Some(10 * number + 1),
            is_confirmed: true,
            ..Write::default()
        };
        (1..=4).map(|number| (number, write(number))).collect()
    }

    fn words(finding: Option<Finding>) -> String {
        finding.map(|finding| format!("{}: {}", finding.property.number(), finding.words)).unwrap_or_default()
    }

    #[test]
    fn a_confirmed_write_gives_way_only_to_a_later_one_in_its_place() {
        let check = |view: &[u64]| {
            words(check_kept(0, &writes(), &View::from([2, 4]), &view.iter().copied().collect()))
        };
        assert_eq!([check(&[2, 4]), check(&[3, 4])], ["", ""]);
        assert_eq!(check(&[1, 4]), "25: does not show the confirmed write 2 by {other}");
        assert_eq!(check(&[3]), "25: does not show the confirmed write 4 by {other}");
    }

    #[test]
    fn unconfirmed_and_late_writes_may_disappear() {
        for (is_confirmed, is_late) in [(false, false), (true, true)] {
            let writes = Writes::from([(1, Write { number: 1, is_confirmed, is_late, ..Write::default() })]);
            assert_eq!(check_kept(0, &writes, &View::from([1]), &View::new()), None);
        }
    }

    #[test]
    fn hiding_needs_a_warning_about_it() {
        let check = |code: &str| words(check_hiding_reported(0, &writes()[&4], &[code.to_owned()]));
        assert_eq!([check("hidden-changes"), check("quarantine")], ["", ""]);
        assert!(check("members-away").starts_with("26: has no warning, although write 4 "));
    }

    #[test]
    fn a_reversal_needs_a_warning_about_it() {
        let check = |code: &str| words(check_reversal_reported(0, "lists a thief", &[code.to_owned()]));
        assert_eq!([check("struck"), check("conflicts")], ["", "26: lists a thief, and has no warning"]);
    }

    #[test]
    fn acting_on_a_store_that_lacks_confirmed_work_is_a_violation() {
        let check = |saved| words(check_current(0, &writes(), saved, "rotated"));
        assert_eq!(check(45), "");
        assert_eq!(check(35), "27: rotated with a store that lacks the confirmed write 4 by {other}");
    }

    #[test]
    fn a_removed_key_may_keep_only_older_writes() {
        let check = |newest| words(check_excluded((0, "the thief"), &writes(), 25, &View::from([1, newest])));
        assert_eq!(check(2), "");
        assert_eq!(check(3), "28: the thief reads write 3 by {other}, made after its removal");
    }
}
