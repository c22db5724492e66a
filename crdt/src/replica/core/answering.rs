//! Answers peers' requests, and passes on their acknowledgements.

mod confirm;
pub(super) mod requests;
