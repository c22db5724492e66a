//! `starling join`: joins a space with a ticket.

use std::time::{Duration, Instant};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::space::{JoinState, Joined};

use crate::args::Global;
use crate::commands::input;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::{Output, hint, note};

/// Longest ticket that is read from standard input.
const TICKET_BYTES_MAX: u64 = 64 * 1024;

/// Timeout for a member to witness the join. A reachable member responds much sooner.
const WITNESS_TIME_MAX: Duration = Duration::from_secs(5);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Join a space with a ticket.
///
/// You can paste the ticket from an email: line breaks, quote marks and surrounding text are ignored.
///
/// The exit code is 4 if a member refuses the ticket. If no member answers within 5 seconds, the exit code is 0 and
/// the node keeps trying in the background.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The ticket from `starling invite`, or `-` to read it from standard input and keep it out of the shell
    /// history.
    #[arg(value_name = "TICKET|-", allow_hyphen_values = true)]
    ticket: String,
}

pub(crate) async fn run(global: &Global, args: JoinArgs, out: &mut Output) -> Outcome {
    let ticket = match args.ticket.as_str() {
        "-" => input::text(std::io::stdin(), "standard input", TICKET_BYTES_MAX)?,
        ticket => ticket.to_owned(),
    };
    let ticket = ticket.trim().to_owned();
    if ticket.is_empty() {
        return Err(
            Failure::usage("the ticket is empty").next("run `starling invite` on an admin node of the space")
        );
    }
    let session = Session::open(global)?;
    let mut joined = session.client.join(&ticket).await?;
    let refused = witnessed(&session, &mut joined).await?;
    if let Some(reason) = refused {
        return Err(Failure::new(Exit::NotAllowed, "join-refused", "a member refused the ticket")
            .because(reason)
            .next("ask an admin for a new one (`starling invite`); this node keeps trying other members"));
    }
    if out.is_json() {
        out.json(&joined)?;
        return Ok(Exit::Done);
    }
    out.line(&joined.space)?;
    match joined.state {
        JoinState::Joined => hint("joined; documents are syncing. next: `starling ls`"),
        JoinState::Joining => {
            note("no member has confirmed the join yet; the node keeps trying. next: `starling space list`")
        }
    }
    Ok(Exit::Done)
}

/// Waits briefly for a member to witness the join, and returns the reason if one refused it. A member that has not yet
/// received the invite does not count as refusing.
async fn witnessed(session: &Session, joined: &mut Joined) -> Result<Option<String>, Failure> {
    let give_up = Instant::now() + WITNESS_TIME_MAX;
    while joined.state == JoinState::Joining {
        let space = session.client.space(&joined.space).await?;
        joined.state = space.state;
        if space.join_refused.is_some() || Instant::now() >= give_up {
            return Ok(space.join_refused);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}
