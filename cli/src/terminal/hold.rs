//! The options `--hold` and `--allow-partial`, and the reports of states that lack a part of a transaction.

use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::feed::{HOLD_DEFAULT, HOLD_MAX};

use crate::terminal::args::duration;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;
use crate::terminal::run::Run;

const PARTIAL: &str = "this node has only a part of another node's transaction";

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HoldArg {
    /// Wait this long for the rest of another node's transaction (default: 10s, at most 10m).
    ///
    /// After that, `sql`, `export` and `sync --once` exit with 9. A running `sync` writes the part that has arrived.
    #[arg(long, value_name = "TIME", value_parser = hold)]
    hold: Option<Duration>,
    /// Take the part of a transaction that has arrived, instead of exiting with 9.
    #[arg(long)]
    pub(crate) allow_partial: bool,
}

fn hold(text: &str) -> Result<Duration, String> {
    let time = duration(text).map_err(|error| error.to_string())?;
    Some(time).filter(|time| *time <= HOLD_MAX).ok_or_else(|| "it must be at most 10m".to_owned())
}

impl HoldArg {
    pub(crate) fn time(self) -> Duration {
        self.hold.unwrap_or(HOLD_DEFAULT)
    }

    /// Call it before a command shows its only state.
    pub(crate) fn require_whole(self, command: &'static str, is_partial: bool) -> Result<(), Failure> {
        let mut states = self.states(command, Run::Once);
        states.record(is_partial);
        states.check()
    }

    pub(crate) fn states(self, command: &'static str, run: Run) -> PartialStates {
        PartialStates { command, needs_whole: run == Run::Once && !self.allow_partial, is_partial: false }
    }
}

/// Tracks whether the node's latest state is partial.
pub(crate) struct PartialStates {
    command: &'static str,
    needs_whole: bool,
    is_partial: bool,
}

impl PartialStates {
    /// Call it for each state. It warns if the command will show a partial one.
    pub(crate) fn record(&mut self, is_partial: bool) {
        match (std::mem::replace(&mut self.is_partial, is_partial), is_partial) {
            _ if self.needs_whole => {}
            (false, true) => note(&format!("{}: warning: {PARTIAL}, and shows that part", self.command)),
            (true, false) => note(&format!("{}: transactions are whole again", self.command)),
            _ => {}
        }
    }

    /// Fails if the command must not show the latest state.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.is_partial && self.needs_whole {
            return Err(Failure::new(Exit::TryLater, "partial-state", PARTIAL)
                .because("the rest has not arrived, so a result could be wrong")
                .next(
                    "try again once `starling members` shows its writer as in sync, or pass --allow-partial to take \
                     the part",
                ));
        }
        Ok(())
    }
}
