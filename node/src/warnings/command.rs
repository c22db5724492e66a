//! Makes the command of a warning safe to paste into a shell on this node.

use starling_api::status::Warning;
use starling_crdt::id::SpaceId;

/// The subcommands that warnings about a space suggest, but that act on the whole node.
const NODE_COMMANDS: [&str; 3] = ["config", "doctor", "id"];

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
    /// The `--space` flag with a leading blank, or nothing.
    pub(super) fn flag(self) -> String {
        match self {
            Self::Only => String::new(),
            Self::One(space) => format!(" --space {:.12}", space.to_string()),
            Self::All => " --space '*'".to_owned(),
        }
    }

    /// Adds the flag to a warning's command, unless it needs none or has its own. The flag goes before the
    /// subcommand, because the arguments may contain `--`.
    pub(super) fn select(self, mut warning: Warning) -> Warning {
        if let Some(rest) = warning.command.strip_prefix("starling ")
            && rest.split(' ').next().is_some_and(|word| word != "--space" && !NODE_COMMANDS.contains(&word))
        {
            warning.command = format!("starling{} {rest}", self.flag());
        }
        warning
    }
}

/// Quotes untrusted text as a single shell word.
pub(super) fn shell_quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    if text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Quotes untrusted text as the last argument of a command, which must not be taken for an option.
pub(super) fn operand(text: &str) -> String {
    format!("{}{}", if text.starts_with('-') { "-- " } else { "" }, shell_quote(text))
}
