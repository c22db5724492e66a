//! Flags that several commands share. Each command defines its own flags in its own module.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use starling_api::member::{Nodes, WAIT_TIME_MAX};
use starling_api::space::EXPIRES_NEVER;

use crate::terminal::heads::HeadsArg;
use crate::terminal::output::Format;

pub(crate) use starling_api::duration::parse as duration;

/// Flags that every command accepts.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Node to connect to: `unix:PATH`, `http://HOST:PORT[/PATH]` or `https://HOST:PORT[/PATH]`. Default: the API socket in the data directory,
    /// then in /run/starling, then in /var/lib/starling.
    #[arg(long, global = true, value_name = "ADDRESS")]
    pub(crate) node: Option<String>,
    /// Read the API token from this file. Default: the value of STARLING_TOKEN.
    #[arg(long, global = true, value_name = "FILE", hide_short_help = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// Trust the PEM certificates in this file for an https node, instead of the system's.
    #[arg(long, global = true, value_name = "FILE", hide_short_help = true)]
    pub(crate) ca_cert: Option<PathBuf>,
    /// Space name or ID prefix. Optional if the node has only one space. Some commands take a pattern, such as 'shop-*'.
    ///
    /// Patterns work for `ls`, `export`, `watch`, `sql`, `sync --sqlite`, `history`, `conflicts`, `members`, `wait`,
    /// `status --check`, `charter`, `revoke`, `dismiss`, `undo`, `readmit`, `space retention` and
    /// `space rotate-admin --to`. An exact name wins over a pattern. A failure in one space stops `export`, but other
    /// commands go on and exit with the code of the first failure.
    #[arg(long, global = true, value_name = "SPACE")]
    pub(crate) space: Option<String>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
    /// Data directory, which holds the node's identity, store and API socket.
    ///
    /// Default: $XDG_DATA_HOME/starling, or /var/lib/starling for root. If set, only this directory's socket
    /// is tried, and `status`, `get`, `ls`, `export`, `history`, `blame`, `quarantine` and `forks` also work
    /// on a stopped node. Passing this flag overrides STARLING_NODE.
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// True if a command that reads documents has `--allow-stale`.
    #[arg(skip)]
    pub(crate) allow_stale: bool,
    /// IDs of the flags given on the command line itself, as opposed to in the environment.
    #[arg(skip)]
    pub(crate) given: BTreeSet<String>,
}

impl Global {
    /// The space on the command line. A command that the user runs next inherits one from the environment.
    pub(crate) fn typed_space(&self) -> Option<&str> {
        self.space.as_deref().filter(|_| self.given.contains("space"))
    }
}

/// Flags of every single-document write. Preconditions are checked on this node only: two nodes can both succeed, so
/// this is not a cross-node compare-and-swap.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct WriteArgs {
    /// Write only if the document has these heads on this node (see `get --heads`).
    #[arg(long, value_name = "HEADS", conflicts_with = "if_absent")]
    pub(crate) if_heads: Option<HeadsArg>,
    /// Write only if the document does not exist on this node. The write loses to concurrent ordinary ones.
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Idempotency key: repeating a write with the same ID within 24 hours has no effect.
    #[arg(long, value_name = "ID")]
    pub(crate) request_id: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) message: MessageArg,
}

/// The message of a write.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct MessageArg {
    /// A note that `history` shows with the change: one line of up to 400 bytes.
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) message: Option<String>,
}

/// Waiting for other nodes after a write.
#[derive(Debug, Clone, Default, Args)]
#[command(group = ArgGroup::new("confirmation").multiple(true))]
pub(crate) struct ConfirmArgs {
    /// Wait until N other nodes have the write (this node and short-lived hosts are not counted), `all` members, or
    /// the `reachable` ones. Exits with 6 on timeout; the write is still durable on this node.
    #[arg(long, value_name = "N|all|reachable", group = "confirmation")]
    pub(crate) confirm: Option<Nodes>,
    /// Wait until another member whose name matches has the write, such as 'west-*'. Repeat it to wait for one of each.
    ///
    /// Its timeout starts after any `--confirm` has been met.
    #[arg(long, value_name = "NAME", group = "confirmation")]
    pub(crate) confirm_from: Vec<String>,
    /// Confirmation timeout (default 5s, or 20s for `all` and `reachable`; maximum 10m).
    #[arg(long, value_name = "TIME", requires = "confirmation", value_parser = confirm_time)]
    pub(crate) timeout: Option<Duration>,
}

/// Parses a confirmation timeout. A value over the node's limit is rejected before the write, because the node would
/// shorten it.
pub(crate) fn confirm_time(text: &str) -> Result<Duration, String> {
    let time = duration(text).map_err(|error| error.to_string())?;
    if time > WAIT_TIME_MAX {
        return Err(format!("the timeout can be {} minutes at most", WAIT_TIME_MAX.as_secs() / 60));
    }
    Ok(time)
}

/// Parses the lifetime of a ticket or a token, in seconds.
pub(crate) fn lifetime_s(text: &str) -> Result<u64, String> {
    if text == "never" {
        return Ok(EXPIRES_NEVER);
    }
    match duration(text).map_err(|error| error.to_string())?.as_secs() {
        0 => Err("the minimum is 1s; try 24h, or `never`".to_owned()),
        seconds => Ok(seconds),
    }
}
