//! The role that a ticket, a secret or a grant gives.

use clap::ValueEnum;
use starling_api::space::Role;

use crate::terminal::output::note;

/// Warns that a prefix does not keep a reader from any document.
pub(crate) fn warn_of_reader_prefix(role: Role, prefix: Option<&str>) {
    if role == Role::Reader && prefix.is_some() {
        note(
            "warning: a prefix does not limit reads: every member holds the whole space; use a space of its own instead",
        );
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleArg {
    /// Read documents.
    Reader,
    /// Read and write documents.
    Writer,
    /// Read, write, and admit or revoke members.
    Admin,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Reader => Self::Reader,
            RoleArg::Writer => Self::Writer,
            RoleArg::Admin => Self::Admin,
        }
    }
}
