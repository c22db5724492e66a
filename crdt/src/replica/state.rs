//! The state that every component works on: one space, the map of all spaces, and the current step.

pub(super) mod space;
pub(super) mod spaces;
pub(super) mod step;
