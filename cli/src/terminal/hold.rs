//! The option `--hold`, and the reports of states that lack a part of a transaction.

use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::feed::{FeedQuery, HOLD_DEFAULT, HOLD_MAX};

use crate::terminal::args::duration;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HoldArg {
    /// Wait this long for the rest of another node's transaction (default: 10s, at most 10m).
    ///
    /// After that, the part that has arrived is shown with a warning. If you give this option, `sql` and `sync --once`
    /// exit with 9 instead.
    #[arg(long, value_name = "TIME", value_parser = hold)]
    hold: Option<Duration>,
}

fn hold(text: &str) -> Result<Duration, String> {
    let time = duration(text).map_err(|error| error.to_string())?;
    Some(time).filter(|time| *time <= HOLD_MAX).ok_or_else(|| "it must be at most 10m".to_owned())
}

impl HoldArg {
    /// Asks for states in `query`, and returns their reporter. `is_once` is true if the command shows only one.
    pub(crate) fn apply(self, query: &mut FeedQuery, command: &'static str, is_once: bool) -> PartialStates {
        query.set_hold(self.hold.unwrap_or(HOLD_DEFAULT));
        PartialStates { command, fails: is_once && self.hold.is_some(), was_partial: false }
    }
}

pub(crate) struct PartialStates {
    command: &'static str,
    fails: bool,
    was_partial: bool,
}

impl PartialStates {
    /// Call it before a state is shown.
    pub(crate) fn report(&mut self, is_partial: bool) -> Result<(), Failure> {
        const WHAT: &str = "this node has only a part of another node's transaction";
        if is_partial && self.fails {
            return Err(Failure::new(Exit::TryLater, "partial-state", WHAT)
                .because("the rest has not arrived within the time of --hold")
                .next("try again once `starling members` shows its writer as in sync"));
        }
        match (std::mem::replace(&mut self.was_partial, is_partial), is_partial) {
            (false, true) => note(&format!("{}: warning: {WHAT}, and shows that part", self.command)),
            (true, false) => note(&format!("{}: transactions are whole again", self.command)),
            _ => {}
        }
        Ok(())
    }
}
