//! The table of `doctor` checks, most basic first.
//!
//! Each kind has a stable code, a description and a suggested command. The node's own warnings are reported alongside
//! these, under their own codes. Other modules evaluate the checks.

use std::path::Path;

use serde::Serialize;

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// The check passed.
    Ok,
    /// Needs attention, but nothing is broken.
    Warning,
    /// The check failed.
    Failed,
}

impl State {
    /// Returns the name used in output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Check {
    /// A code from [`ALL`], or the code of a node warning.
    pub(crate) check: String,
    /// The outcome.
    pub(crate) state: State,
    /// The finding and, for a problem, its consequence.
    pub(crate) message: String,
    /// A command that fixes or investigates the problem. Absent if the check passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<String>,
    /// True if the check could not run. Its state is then `Ok`, because scripts know only three states.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skipped: bool,
    /// The finding for a terminal, if `message` has keys or raw numbers.
    #[serde(skip)]
    pub(crate) terminal_message: Option<String>,
}

impl Check {
    /// Returns a check without a command.
    pub(crate) fn new(code: &str, state: State, message: impl Into<String>) -> Self {
        let check = code.to_owned();
        let message = message.into();
        Self { check, state, message, command: None, skipped: false, terminal_message: None }
    }

    /// Sets the finding that a terminal shows.
    pub(crate) fn on_terminal(self, message: impl Into<String>) -> Self {
        Self { terminal_message: Some(message.into()), ..self }
    }

    /// Replaces the kind's default command with a more specific one.
    pub(crate) fn with_fix(mut self, command: impl Into<String>) -> Self {
        self.command = Some(command.into());
        self
    }

    /// Substitutes `path` for `DIR` in the kind's default command.
    pub(crate) fn name_directory(&mut self, path: &Path) {
        let Some(kind) = ALL.iter().find(|kind| Some(kind.command) == self.command.as_deref()) else {
            return;
        };
        self.command = Some(kind.command.replace("DIR", &path.display().to_string()));
    }
}

/// One kind of check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind {
    /// The stable code.
    pub(crate) code: &'static str,
    /// The description in the manual.
    #[cfg_attr(not(test), expect(dead_code, reason = "the document is made from it"))]
    pub(crate) looks_at: &'static str,
    /// The default command for fixing or investigating a problem.
    pub(crate) command: &'static str,
}

impl Kind {
    /// Returns a passed check.
    pub(crate) fn ok(&self, message: impl Into<String>) -> Check {
        Check::new(self.code, State::Ok, message)
    }

    /// Returns a check that could not run.
    pub(crate) fn skipped(&self, why: &str) -> Check {
        Check { skipped: true, ..self.ok(format!("skipped: {why}")).on_terminal(why) }
    }

    /// Returns a warning.
    pub(crate) fn warning(&self, message: impl Into<String>) -> Check {
        self.found(State::Warning, message)
    }

    /// Returns a failed check.
    pub(crate) fn failed(&self, message: impl Into<String>) -> Check {
        self.found(State::Failed, message)
    }

    /// Returns a problem of the given severity, with the default command.
    pub(crate) fn found(&self, state: State, message: impl Into<String>) -> Check {
        Check::new(self.code, state, message).with_fix(self.command)
    }
}

macro_rules! checks {
    ($( $name:ident $code:literal $looks_at:literal, $command:literal; )+) => {
        $(
            #[doc = $looks_at]
            pub(crate) const $name: Kind = Kind { code: $code, looks_at: $looks_at, command: $command };
        )+

        /// Every kind.
        const ALL: &[Kind] = &[$($name),+];
    };
}

checks! {
    ANSWERS "node"
        "The node responds on its API socket.",
        "starling up";
    DIRECTORY "directory"
        "The data directory is owned by this user and writable.",
        "ls -ld DIR";
    IDENTITY "identity"
        "The identity file is valid, readable only by its owner, and matches the running node.",
        "chmod 600 DIR/identity.pem";
    STORE "store"
        "The store opens or, on a running node, responds.",
        "starling verify";
    FREE_SPACE "room"
        "The store's file system has at least 256 MiB free.",
        "df -h DIR";
    CONFIGURATION "configuration"
        "The configuration is valid.",
        "starling config check";
    CLOCK "clock"
        "The system clock is not behind the store's last write.",
        "timedatectl";
    PORTS "ports"
        "The node's TCP ports accept connections or, on a stopped node, are free.",
        "ss -lntup";
    MDNS "mdns"
        "Multicast is available for local discovery. Skipped if mDNS is off.",
        "starling config show";
    CHARTER "charter"
        "This node is a member of each of its spaces, with no join pending.",
        "starling peers";
    PEERS "peers"
        "Enough peers are connected.",
        "starling peers add HOST";
    MEMBERS "members"
        "No member is away or out of sync.",
        "starling members";
    VERSIONS "versions"
        "All members run the same version as this node.",
        "starling members";
    SEED "seed"
        "Addresses from `join`, the command line and disconnected members are reachable.",
        "starling doctor, on that host";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn check_codes_are_unique_and_documented() {
        let codes: BTreeSet<&str> = ALL.iter().map(|kind| kind.code).collect();
        assert_eq!(codes.len(), ALL.len());
        let document = include_str!("../../../../docs/reference/commands.md");
        for kind in ALL {
            let row = format!("| `{}` | {} | `{}` |", kind.code, kind.looks_at, kind.command);
            assert!(document.contains(&row), "docs/reference/commands.md lacks: {row}");
        }
    }

    #[test]
    fn a_passed_check_has_no_command() {
        assert_eq!(STORE.ok("x").command, None);
        assert_eq!(STORE.failed("x").command.as_deref(), Some("starling verify"));
        assert_eq!(STORE.failed("x").with_fix("y").command.as_deref(), Some("y"));
    }

    #[test]
    fn a_command_names_the_directory_it_is_for() {
        let mut checks =
            [FREE_SPACE.failed("x"), FREE_SPACE.failed("x").with_fix("ls DIR"), FREE_SPACE.ok("x")];
        checks.iter_mut().for_each(|check| check.name_directory(Path::new("/srv/a")));
        let commands = checks.map(|check| check.command);
        assert_eq!(commands, [Some("df -h /srv/a".to_owned()), Some("ls DIR".to_owned()), None]);
    }
}
