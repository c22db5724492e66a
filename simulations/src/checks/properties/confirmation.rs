//! Property 19: in a healthy, connected fleet a write is confirmed in time. A node that confirms a write has it.

use super::Finding;
use super::Property;

/// Checks that a write in a healthy fleet was confirmed by at least `asked` nodes.
pub(crate) fn check(node: usize, write: u64, confirmed: usize, asked: usize) -> Option<Finding> {
    let words = || format!("write {write} was confirmed by {confirmed} of {asked} nodes in a healthy fleet");
    (confirmed < asked).then(|| Finding::at(Property::Confirmations, node, words()))
}

/// Checks that each of `holders` really has the write.
pub(crate) fn check_holders(
    node: usize,
    write: u64,
    holders: impl IntoIterator<Item = usize>,
    has: impl Fn(usize) -> bool,
) -> Option<Finding> {
    let holder = holders.into_iter().find(|holder| !has(*holder))?;
    Some(
        Finding::at(
            Property::Confirmations,
            node,
            format!("write {write} was confirmed by {{other}}, which does not have it"),
        )
        .about(holder),
    )
}

/// The finding for a node that says that a member has held `what`, although it lacks that.
pub(crate) fn not_held(node: usize, member: usize, what: &str) -> Finding {
    Finding::at(
        Property::Confirmations,
        node,
        format!("{{other}} counts as having held {what}, which it does not have"),
    )
    .about(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_false_confirmations_are_found() {
        assert_eq!(check(0, 1, 3, 3), None);
        assert!(check(0, 1, 2, 3).is_some());
        assert_eq!(check_holders(0, 1, [1, 2], |_| true), None);
        assert_eq!(check_holders(0, 1, [1, 2], |node| node == 1).and_then(|found| found.other), Some(2));
    }
}
