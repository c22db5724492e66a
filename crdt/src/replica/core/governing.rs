//! Creates and joins spaces, admits members, and issues and applies the statements of a charter.

pub(super) mod admission;
mod releases;
pub(super) mod statements;
