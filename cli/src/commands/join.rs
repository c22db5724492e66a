//! `starling join`: joins a space with a ticket.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::space::{JoinState, Joined};
use starling_api::status::{FreshnessState, Status, SyncProgress};

use crate::fleet::progress;
use crate::fleet::progress::describe_progress;
use crate::fleet::targets::join_targets;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::input;
use crate::terminal::output::{Output, activity_indicator, hint, note};

/// Longest ticket that is read from standard input.
const TICKET_BYTES_MAX: u64 = 64 * 1024;

/// Timeout for a member to witness the join. It leaves time for a failed dial and a retry on a slow link.
const WITNESS_TIME_MAX: Duration = Duration::from_secs(15);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A pause between requests for the progress lasts at least this many times as long as they took.
const PAUSE_FACTOR: u32 = 9;
/// Time for which a terminal shows the progress without `--wait`. It is enough for an estimate.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(2);
/// Interval between lines of progress if stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Join a space with a ticket.
///
/// You can paste the ticket from an email: line breaks, quote marks and surrounding text are ignored.
///
/// The exit code is 0 once this node is a member, and 4 if a member refuses the ticket. If no member admits the node
/// within 15 seconds, the exit code is 6, and the node keeps trying in the background. --wait has no time limit.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The ticket from `starling invite`, or `-` to read it from standard input and keep it out of the shell
    /// history.
    #[arg(value_name = "TICKET|-", allow_hyphen_values = true)]
    ticket: String,
    /// Wait until the first sync has finished, and show its progress. If you interrupt the command, the sync continues.
    /// The exit code is 9 if the space's quota stops the sync.
    #[arg(long)]
    wait: bool,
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
    let held = session.client.spaces().await.unwrap_or_default().items;
    let mut joined = session.client.join(&ticket).await?;
    // `--wait` goes on waiting below, where it reports the progress.
    let time_max = if args.wait { LINE_INTERVAL } else { WITNESS_TIME_MAX };
    let refused = witnessed(&session, &mut joined, time_max).await?;
    check_refusal(refused)?;
    if let Some(role) = held.iter().find(|space| space.id == joined.space).and_then(|space| space.role) {
        note(&format!("this node was already a member, as {role}; a ticket can only add to its rights"));
    }
    let is_watched = joined.state == JoinState::Joined && out.is_terminal() && !out.is_json();
    let progress = if args.wait {
        Some(follow_first_sync(&session, &ticket, &mut joined, None).await?)
    } else if is_watched {
        // The join has succeeded, even if its progress cannot be shown.
        follow_first_sync(&session, &ticket, &mut joined, Some(PROGRESS_TIME_MAX)).await.ok()
    } else {
        None
    };
    let printed = if out.is_json() { out.json(&joined) } else { out.line(&joined.space) };
    // A closed pipe must not turn a pending join into a success.
    if joined.state == JoinState::Joining {
        return Err(not_admitted(&session, &ticket).await);
    }
    printed?;
    match progress {
        _ if out.is_json() => {}
        None => hint("joined; documents are syncing. next: `starling ls`"),
        Some(None) => hint("joined and synced. next: `starling ls`"),
        Some(Some(progress)) => {
            hint(&format!("joined; syncing: {}. next: `starling status`", describe_progress(&progress)));
        }
    }
    Ok(Exit::Done)
}

/// Prints the failed dials, and returns the failure of a join that is still pending.
async fn not_admitted(session: &Session, ticket: &str) -> Failure {
    if let Ok(status) = session.client.status().await {
        explain_failed_dials(&status, ticket, &mut BTreeSet::new());
    }
    Failure::new(Exit::Unconfirmed, "not-joined", "this node is not a member yet; it keeps trying")
        .because("no member has admitted it in time")
        .next("run `starling doctor` to check the connection, or repeat this command with --wait")
}

fn check_refusal(reason: Option<String>) -> Result<(), Failure> {
    reason.map_or(Ok(()), |reason| {
        Err(Failure::new(Exit::NotAllowed, "join-refused", "a member refused the ticket")
            .because(reason)
            .next("ask an admin for a new one (`starling invite`); this node keeps trying other members"))
    })
}

/// Shows the progress of the first sync on stderr, for at most `time_max`. Returns it if the sync has not finished.
async fn follow_first_sync(
    session: &Session,
    ticket: &str,
    joined: &mut Joined,
    time_max: Option<Duration>,
) -> Result<Option<SyncProgress>, Failure> {
    let began = Instant::now();
    let indicator = activity_indicator("syncing");
    let mut next_line = LINE_INTERVAL;
    let mut explained = BTreeSet::new();
    loop {
        let asked = Instant::now();
        let status = session.client.status().await?;
        let progress = status.first_syncs.iter().find(|progress| progress.space == joined.space).cloned();
        let space = session.client.space(&joined.space).await?;
        joined.state = space.state;
        check_refusal(space.join_refused.filter(|_| space.state == JoinState::Joining))?;
        let Some(unfinished) = progress.as_ref().filter(|_| time_max.is_none_or(|max| began.elapsed() < max))
        else {
            return Ok(progress);
        };
        if time_max.is_none() && is_stopped_by_quota(&status, unfinished) {
            return Err(Failure::new(Exit::TryLater, "space-full", "the first sync cannot finish")
                .because(format!(
                    "the space has used up its quota on this node, at {}",
                    describe_progress(unfinished)
                ))
                .next("restart the node with a larger --space-quota; it then continues"));
        }
        if unfinished.total.is_none() && (joined.state == JoinState::Joining || status.peers == 0) {
            indicator.suspend(|| explain_failed_dials(&status, ticket, &mut explained));
        }
        let line = format!("syncing: {}{}", describe_progress(unfinished), awaited(&status, unfinished));
        if indicator.is_hidden() && began.elapsed() >= next_line {
            note(&line);
            next_line = began.elapsed() + LINE_INTERVAL;
        }
        indicator.set_message(format!("{line};"));
        // The status of a hub with many spaces is costly.
        tokio::time::sleep(POLL_INTERVAL.max(asked.elapsed() * PAUSE_FACTOR)).await;
    }
}

/// Says what a node that has all known changes still waits for.
fn awaited(status: &Status, progress: &SyncProgress) -> String {
    let has_all = progress.total.is_some_and(|total| progress.changes >= total);
    let freshness = status.freshness.iter().find(|freshness| freshness.space == progress.space);
    match freshness.filter(|freshness| has_all && freshness.state == FreshnessState::Waiting) {
        Some(freshness) => format!(
            "; waiting for {} to confirm that these are all (warning `not-synced` in `starling status`)",
            progress::missing_answers(freshness).unwrap_or_else(|| "a current member".to_owned())
        ),
        None => String::new(),
    }
}

/// Prints why each seed cannot be reached, except those that were already `explained`.
fn explain_failed_dials(status: &Status, ticket: &str, explained: &mut BTreeSet<Vec<String>>) {
    let is_first = explained.is_empty();
    for dial in status.network.iter().flat_map(|network| &network.dial_failures) {
        if dial.seed && explained.insert(dial.addresses.clone()) {
            note(&format!("cannot connect: {}", dial.reason));
        }
    }
    // Containers on different hosts often have the same private address. The node takes such a seed for itself.
    for address in join_targets(ticket).unwrap_or_default().into_iter().map(|target| target.address) {
        let is_own = status.listen.iter().any(|own| own.split("/p2p/").next() == Some(address.as_str()));
        if is_own && explained.insert(vec![address.clone()]) {
            note(&format!("cannot connect: {address}: this is the node's own address"));
        }
    }
    if is_first && !explained.is_empty() {
        note(
            "if the ticket's node is in a container or behind NAT, set `advertise` there to an address that this \
             host can reach, and make a new ticket; this node keeps trying",
        );
    }
}

/// Returns true if the quota is used up and changes may be missing. The last response of a complete sync can use it up
/// too, and the join then only awaits a heartbeat.
fn is_stopped_by_quota(status: &Status, progress: &SyncProgress) -> bool {
    let space = status.spaces.iter().find(|space| space.id == progress.space);
    let is_full = space.is_some_and(|space| space.bytes_max.is_some_and(|quota| space.bytes >= quota));
    let is_confirmed = status
        .freshness
        .iter()
        .any(|copy| copy.space == progress.space && copy.state == FreshnessState::Confirmed);
    is_full && (!is_confirmed || progress.total.is_some_and(|total| total > progress.changes))
}

/// Waits for a member to witness the join, and returns the reason if one refused it. A member that has not yet received
/// the invite does not count as refusing.
async fn witnessed(
    session: &Session,
    joined: &mut Joined,
    time_max: Duration,
) -> Result<Option<String>, Failure> {
    let give_up = Instant::now() + time_max;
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
