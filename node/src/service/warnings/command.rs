//! Adds the option that selects a space to the command that a warning suggests, if the node has several spaces.

use starling_api::command::in_space;
use starling_api::status::Warning;
use starling_crdt::base::id::SpaceId;

/// The spaces that a warning is about.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// The node's only space, which needs no flag.
    Only,
    /// One of several spaces.
    One(SpaceId),
    /// All of several spaces. The command must take a pattern.
    All,
}

impl Scope {
    pub(super) fn command(self, line: &str) -> String {
        match self {
            Self::Only => line.to_owned(),
            Self::One(space) => in_space(line, &format!("{:.12}", space.to_string())),
            Self::All => in_space(line, "*"),
        }
    }

    pub(super) fn select(self, warning: Warning) -> Warning {
        Warning { command: self.command(&warning.command), ..warning }
    }
}
