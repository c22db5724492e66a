//! `--confirm` and `--confirm-from`: waits for other nodes to confirm a write, and reports those that did not.
//!
//! A holder is a node that is known to have the data. The argument `own` identifies the command's own writes, so that
//! older overdue edits do not fail the wait.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use starling_api::client::Confirm;
use starling_api::document::Confirmed;
use starling_api::member::{FullWaited, Holder, MemberState, Nodes, Wait, WaitQuery, Waited};
use starling_api::{Code, ExitCode as Exit, Problem, fleet};

use crate::args::ConfirmArgs;
use crate::commands::members::health::distinct;
use crate::connect::Session;
use crate::failure::Failure;
use crate::output::note;

/// Default of `--timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// The first and the longest request of a wait for named members.
const REQUEST_TIME_MIN: Duration = Duration::from_secs(1);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
/// Most members that a message on a terminal names.
const NAMES_MAX: usize = 8;

/// The hint after an unconfirmed write.
const UNCONFIRMED_HINT: &str = "check `starling members`; the data is durable on this node and will replicate when the others are \
     reachable";

impl ConfirmArgs {
    /// The part that the node waits for as it writes.
    pub(crate) fn count(&self) -> Option<Confirm> {
        self.confirm.map(|nodes| Confirm { nodes, timeout: self.time_max() })
    }

    pub(crate) fn is_given(&self) -> bool {
        self.confirm.is_some() || !self.confirm_from.is_empty()
    }

    pub(crate) fn time_max(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Refuses a `--confirm-from` that no member could satisfy. Call it before writing.
    pub(crate) async fn check(&self, session: &Session, space: &str) -> Result<(), Failure> {
        if self.confirm_from.is_empty() {
            return Ok(());
        }
        let mut members = session.client.expected_members(space).await?.items;
        members.retain(|member| member.state != MemberState::Own);
        let is_unmatched =
            |pattern: &&String| !members.iter().any(|member| fleet::matches(pattern, &member.name));
        let Some(pattern) = self.confirm_from.iter().find(is_unmatched) else { return Ok(()) };
        Err(Failure::new(
            Exit::NotFound,
            "unknown-member",
            format!("no other member's name matches {pattern:?}"),
        )
        .because("nothing was written")
        .next("`starling members` shows the names"))
    }
}

/// Waits until each pattern of `--confirm-from` matches another member that has the document, or the whole space.
/// `counted` is the result of `--confirm`, and gains the holders.
pub(crate) async fn await_named(
    session: &Session,
    space: &str,
    doc: Option<&str>,
    own: &WaitQuery,
    args: &ConfirmArgs,
    counted: &mut Option<Confirmed>,
) -> Result<(), Failure> {
    if args.confirm_from.is_empty() || counted.as_ref().is_some_and(|counted| !counted.satisfied) {
        return Ok(());
    }
    let confirmed = counted.get_or_insert_with(|| FullWaited::default().into_confirmed(Nodes::AtLeast(1)));
    let deadline = Instant::now() + args.time_max();
    let mut holders = 1;
    // A whole space takes several round trips, which each request starts anew.
    let mut request_time = match doc {
        Some(_) => REQUEST_TIME_MIN,
        None => (args.time_max() / 2).clamp(REQUEST_TIME_MIN, REQUEST_TIME_MAX),
    };
    let mut waited = None::<Waited>;
    loop {
        let is_unmet =
            |pattern: &&String| !confirmed.holders.iter().any(|holder| fleet::matches(pattern, &holder.name));
        let unmet = args.confirm_from.iter().find(is_unmet);
        let left = deadline.saturating_duration_since(Instant::now());
        confirmed.count = confirmed.holders.len() as u64;
        confirmed.satisfied = unmet.is_none();
        let Some(pattern) = unmet else { return Ok(()) };
        if let Some(waited) = waited.filter(|_| left.is_zero()) {
            let absent = waited.missing.into_iter().chain(waited.not_waited_for);
            confirmed.missing = absent.filter(|member| fleet::matches(pattern, &member.name)).collect();
            confirmed.not_waited_for.retain(|member| !confirmed.missing.contains(member));
            let failure = unconfirmed(
                format!("written locally, but confirmed by no member that matches {pattern:?}"),
                &confirmed.missing,
                &[],
            );
            return Err(with_holders(failure, &confirmed.holders));
        }
        // A node waits only for a count, so ask for one more holder each time.
        let time = left.min(request_time);
        let asked = Instant::now();
        let FullWaited { waited: answer, problem, .. } =
            wait(session, space, doc, own, Nodes::AtLeast(holders + 1), time).await?;
        if problem.is_some() && (time == left || is_final(asked, time)) {
            confirmed.problem = problem;
            return judge(confirmed);
        }
        holders = answer.holders.len().max(1) as u32;
        if answer.satisfied && doc.is_none() {
            // Half of the rest at once keeps the number of requests low.
            holders += answer.missing.len().saturating_sub(1) as u32 / 2;
        } else if !answer.satisfied {
            request_time = (2 * request_time).min(REQUEST_TIME_MAX);
        }
        // The first holder is this node.
        confirmed.holders.extend(answer.holders.iter().skip(1).cloned());
        confirmed.holders.sort();
        confirmed.holders.dedup();
        for absent in [&mut confirmed.missing, &mut confirmed.not_waited_for] {
            absent.retain(|member| !answer.holders.contains(member));
        }
        waited = Some(answer);
    }
}

/// Waits until other nodes have a document, or the whole space.
pub(super) async fn await_holders(
    session: &Session,
    space: &str,
    doc: Option<&str>,
    args: &ConfirmArgs,
    own: &WaitQuery,
) -> Result<Option<Confirmed>, Failure> {
    let mut counted = None;
    if let Some(Confirm { nodes, timeout }) = args.count() {
        // The route counts this node too.
        let with_own = match nodes {
            Nodes::All => Nodes::All,
            Nodes::AtLeast(count) => Nodes::AtLeast(count.saturating_add(1)),
        };
        let confirmed =
            counted.insert(wait(session, space, doc, own, with_own, timeout).await?.into_confirmed(nodes));
        if !confirmed.satisfied {
            judge(confirmed)?;
        }
    }
    await_named(session, space, doc, own, args, &mut counted).await?;
    Ok(counted)
}

async fn wait(
    session: &Session,
    space: &str,
    doc: Option<&str>,
    own: &WaitQuery,
    nodes: Nodes,
    time: Duration,
) -> Result<FullWaited, Failure> {
    let timeout_ms = u64::try_from(time.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
    session
        .client
        .full_wait(space, &Wait { doc: doc.map(str::to_owned), nodes, timeout_ms }, own)
        .await
        .map_err(|error| {
            let what = "written locally, but confirmation failed";
            Failure::new(Exit::Unconfirmed, "unconfirmed", what).caused_by(&error).next(UNCONFIRMED_HINT)
        })
}

/// Returns true if a wait has failed well before its timeout, which a node does only if more time would not help.
pub(crate) fn is_final(asked: Instant, timeout: Duration) -> bool {
    asked.elapsed() < timeout / 2
}

/// Returns the failure of a wait that met overdue edits.
pub(crate) fn undelivered(what: &str, problem: &Problem) -> Failure {
    Failure::new(Exit::Unconfirmed, "unconfirmed", what)
        .because(&problem.detail)
        .next(problem.hint.as_deref().unwrap_or(UNCONFIRMED_HINT))
}

/// Fails if too few nodes confirmed, and otherwise names those that were not waited for.
pub(crate) fn judge(confirmed: &Confirmed) -> Result<(), Failure> {
    if confirmed.satisfied {
        note_left_out(&confirmed.not_waited_for);
        return Ok(());
    }
    let asked = match confirmed.asked {
        Nodes::All => (confirmed.count + confirmed.missing.len() as u64).max(1).to_string(),
        Nodes::AtLeast(count) => count.to_string(),
    };
    let what = format!("written locally, but confirmed by {} of {asked} other nodes", confirmed.count);
    if let Some(problem) = &confirmed.problem {
        // This code means that the wait met overdue edits, which do not replicate.
        if problem.code == Code::OnlyCopy {
            return Err(undelivered("written locally, but not delivered", problem));
        }
        let failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
        return Err(failure
            .because(format!("cannot request confirmation: {problem}"))
            .next(UNCONFIRMED_HINT));
    }
    Err(with_holders(unconfirmed(what, &confirmed.missing, &confirmed.not_waited_for), &confirmed.holders))
}

fn with_holders(failure: Failure, holders: &[Holder]) -> Failure {
    if holders.is_empty() { failure } else { failure.because(format!("confirmed by: {}", names(holders))) }
}

/// Names on stderr the members that a successful confirmation did not wait for.
pub(crate) fn note_left_out(members: &[Holder]) {
    if !members.is_empty() {
        note(&format!("away, not waited for: {}", names(members)));
    }
}

/// Returns the failure for too few confirmations, naming the missing and away members.
pub(crate) fn unconfirmed(what: String, missing: &[Holder], not_waited_for: &[Holder]) -> Failure {
    let mut failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
    for (why, holders) in [("missing", missing), ("away, not waited for", not_waited_for)] {
        if !holders.is_empty() {
            failure = failure.because(format!("{why}: {}", names(holders)));
        }
    }
    if missing.is_empty() && not_waited_for.is_empty() {
        failure = failure.because(
            "there are no more members to wait for; `starling status` shows if a seed has not answered",
        );
    }
    failure.next(UNCONFIRMED_HINT)
}

/// Lists the holders for a message: a few on a terminal, and all in a log.
pub(crate) fn names(holders: &[Holder]) -> String {
    if io::stderr().is_terminal() { few_names(holders) } else { all_names(holders) }
}

fn all_names(holders: &[Holder]) -> String {
    if holders.is_empty() {
        return "nobody".to_owned();
    }
    holders.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// The first few names in alphabetical order, and the number of others.
pub(crate) fn few_names(holders: &[Holder]) -> String {
    let mut sorted = holders.to_vec();
    sorted.iter_mut().for_each(|holder| {
        holder.name = distinct(&holder.name, &holder.key, holders.iter().map(|it| &it.name))
    });
    sorted.sort_by(|a, b| a.name.cmp(&b.name));
    match sorted.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", all_names(first), rest.len()),
        _ => all_names(&sorted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Global;
    use crate::output::Format;

    #[tokio::test]
    async fn a_wait_that_fails_after_the_writes_is_no_refusal_of_them() {
        let global = Global {
            node: Some("unix:/nonexistent/api.sock".to_owned()),
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: None,
            given: Default::default(),
        };
        let session = Session::open(&global).unwrap();
        let args = ConfirmArgs { confirm: Some(Nodes::All), ..ConfirmArgs::default() };
        let failure = await_holders(&session, "s", None, &args, &WaitQuery::default()).await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Unconfirmed, "{}", failure.summary());
        assert!(failure.summary().starts_with("written locally"), "{}", failure.summary());
    }
}
