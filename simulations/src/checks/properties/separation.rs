//! Property 35: a node stores nothing of a space of which it is not a member.

use super::Finding;
use super::Property;

/// The finding for a node that stores `what` of another space.
pub(crate) fn stores(node: usize, what: &str) -> Finding {
    Finding::at(Property::SpacesSeparate, node, format!("stores {what} of a space that it is not in"))
}
