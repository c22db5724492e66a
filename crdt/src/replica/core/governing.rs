//! Creates and joins spaces, admits members, and issues and applies the statements of a charter.

pub(super) mod admission;
pub(super) mod statements;
