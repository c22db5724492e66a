//! Property 35: a node stores nothing of a space of which it is not a member.

use super::Finding;

/// The property's number.
pub(crate) const NUMBER: u32 = 35;

/// The finding for a node that stores `what` of another space.
pub(crate) fn stores(node: usize, what: &str) -> Finding {
    Finding::at(NUMBER, node, format!("stores {what} of a space that it is not in"))
}
