//! `starling wait`: waits until other nodes have this node's changes.

mod group;

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use clap::{Args, builder::ArgPredicate};
use futures::{StreamExt as _, stream};
use starling_api::ExitCode as Exit;
use starling_api::member::{Holder, Member, Nodes, Wait, Waited};

use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Layout, Output};
use crate::writing::write::delivery::request_time_max;
use crate::writing::write::{
    few_names, is_final, left_out, note_left_out, unconfirmed, undelivered, warn_of_too_few,
};

/// Time that a space of a pattern gets even after the timeout, so that its members can respond.
const SPACE_TIME_MIN: Duration = Duration::from_secs(1);

/// Most spaces that are waited for at once: a quarter of the waits that a node allows.
const WAITS_AT_ONCE_MAX: usize = 64;

/// Wait until other nodes have this node's current changes.
///
/// For a whole space, that includes membership changes, and this node also fetches what its connected members have.
/// Later writes do not delay it.
///
/// Exits with 6 on timeout, or if this node holds overdue edits (see `quarantine`). The changes are still durable on this node.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Document to wait for (default: the whole space).
    doc: Option<String>,
    /// Number of nodes, including this one (`--confirm N` on a write counts only other nodes). `all` means
    /// every member, even if it is absent. `reachable` skips absent members, but needs one other if the space has any.
    #[arg(
        long,
        value_name = "N|all|reachable",
        default_value = "reachable",
        default_value_if("members", ArgPredicate::IsPresent, "1")
    )]
    nodes: Nodes,
    /// Wait for every member whose name matches, such as 'north-*', even if it is absent. This node must also have
    /// what each of them had. It replaces the default of --nodes. Written-off members are skipped. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    members: Vec<String>,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    timeout: Duration,
}

pub(crate) async fn run(global: &Global, args: WaitArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let Some(spaces) = across::matching(global).await? else {
        let space = session.space().await?;
        warn_of_too_few(&session, &space, args.nodes).await;
        let answer = wait(&session, &space, &args, args.timeout).await?;
        return match report(&answer, &args, out) {
            Err(failure) if answer.problem.is_none() => {
                Err(with_causes(failure, &session, &space, &args, &answer).await)
            }
            outcome => outcome,
        };
    };
    let began = Instant::now();
    let session = &session;
    let args = &args;
    let waits = stream::iter(&spaces).map(|space| async move {
        // The timeout is for all spaces together.
        let left = args.timeout.saturating_sub(began.elapsed()).max(SPACE_TIME_MIN.min(args.timeout));
        (space.id.clone(), wait(session, &space.id, args, left).await)
    });
    let mut results: BTreeMap<_, _> = waits.buffer_unordered(WAITS_AT_ONCE_MAX).collect().await;
    across::each(global, out, Layout::List, &spaces, async |global, out| {
        let result = global.space.as_ref().and_then(|space| results.remove(space));
        result.map_or(Ok(Exit::Done), |waited| report(&waited?, args, out))
    })
    .await
}

async fn wait(session: &Session, space: &str, args: &WaitArgs, timeout: Duration) -> Result<Waited, Failure> {
    if !args.members.is_empty() {
        return group::wait(session, space, args, timeout).await;
    }
    let (mut requests, timeout_ms) = divided(timeout, request_time_max(session));
    let wait = Wait { doc: args.doc.clone(), nodes: args.nodes, timeout_ms };
    loop {
        let asked = Instant::now();
        let answer = session.client.wait(space, &wait).await?;
        requests -= 1;
        if answer.satisfied
            || requests == 0
            || (answer.problem.is_some() && is_final(asked, Duration::from_millis(timeout_ms)))
        {
            return Ok(answer);
        }
    }
}

fn report(waited: &Waited, args: &WaitArgs, out: &mut Output) -> Outcome {
    print(waited, out)?;
    if !args.members.is_empty() && waited.problem.is_none() {
        return group::report(waited, args, out);
    }
    if waited.satisfied {
        if out.is_terminal() && !out.is_json() && !waited.not_waited_for.is_empty() {
            out.sentence(&format!("{}: {}", left_out(args.nodes), few_names(&waited.not_waited_for)))?;
        } else {
            note_left_out(args.nodes, &waited.not_waited_for);
        }
        return Ok(Exit::Done);
    }
    out.flush()?;
    if let Some(problem) = &waited.problem {
        return Err(undelivered("some changes are not delivered", problem));
    }
    let what = format!("too few nodes have the changes: {}, required: {}", waited.holders.len(), args.nodes);
    Err(unconfirmed(what, &waited.missing, &waited.not_waited_for))
}

/// Adds the reasons, other than lacking this node's changes, for which a member can be missing.
async fn with_causes(
    mut failure: Failure,
    session: &Session,
    space: &str,
    args: &WaitArgs,
    answer: &Waited,
) -> Failure {
    let members = session.client.expected_members(space).await.unwrap_or_default().items;
    let explain = |is_cause: &dyn Fn(&Member) -> bool, why: &str, next: &str| {
        let found = members.iter().filter(|member| is_cause(member));
        let found = Vec::from_iter(found.map(|it| Holder { key: it.key.clone(), name: it.name.clone() }));
        (!found.is_empty()).then(|| (format!("{why} {}", few_names(&found)), next.to_owned()))
    };
    let is_unproven =
        |member: &Member| !args.members.is_empty() && answer.missing.iter().any(|it| it.key == member.key);
    let causes = [
        explain(
            &|member| args.doc.is_none() && member.ahead,
            "this node has not fetched all changes of",
            "wait longer; `starling status` shows if this node's disk or quota is full",
        ),
        explain(
            &|member| is_unproven(member) && member.version.as_ref().is_some_and(|it| it.starts_with("0.8.")),
            "release 0.8.0 cannot prove what it has during writes or under retention, and runs on",
            "upgrade those members",
        ),
        explain(
            &|member| is_unproven(member) && member.overdue.is_some(),
            "overdue edits are held by",
            "run `starling quarantine` there, and apply or discard them with `starling readmit`",
        ),
    ];
    for (why, next) in causes.into_iter().flatten() {
        failure = failure.because(why).next(next);
    }
    failure
}

/// Splits a timeout into equal requests, and returns their count and length in milliseconds. Each request queries the
/// members again, so a short final one would report them missing before they could respond.
fn divided(timeout: Duration, request_time_max: Duration) -> (u128, u64) {
    let requests = timeout.as_millis().div_ceil(request_time_max.as_millis()).max(1);
    (requests, u64::try_from(timeout.as_millis().div_ceil(requests)).unwrap_or(u64::MAX))
}

fn print(waited: &Waited, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(waited);
    }
    if out.is_terminal() && (waited.problem.is_some() || waited.holders.is_empty()) {
        return Ok(());
    }
    if out.is_terminal() {
        return out.sentence(&format!("confirmed by {}", few_names(&waited.holders)));
    }
    let groups = [
        ("holds it", &waited.holders),
        ("missing", &waited.missing),
        ("not waited for", &waited.not_waited_for),
    ];
    let mut rows = Vec::new();
    for (state, holders) in groups {
        let mut holders: Vec<_> = holders.iter().collect();
        holders.sort_by_key(|holder| (&holder.name, &holder.key));
        for holder in holders {
            rows.push(vec![state.to_owned(), holder.name.clone(), holder.key.clone()]);
        }
    }
    out.rows(&[], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writing::write::delivery::REQUEST_TIME_MAX;

    #[test]
    fn no_request_is_left_with_a_remainder_too_short_for_an_answer() {
        let most = u64::try_from(REQUEST_TIME_MAX.as_millis()).expect("minutes");
        let rows = [(0, (1, 0)), (1_000, (1, 1_000)), (most, (1, most)), (most + 1, (2, most / 2 + 1))];
        for (timeout, expected) in rows {
            assert_eq!(divided(Duration::from_millis(timeout), REQUEST_TIME_MAX), expected, "{timeout} ms");
        }
    }
}
