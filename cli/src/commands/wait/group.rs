//! `wait --members`: waits until every member of a group has this node's changes, and this node has theirs.
//!
//! Confirmations add up across requests, so the members need not be up at the same time. They are counted by key,
//! because names repeat.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use starling_api::member::{FullWait, Holder, Member, Nodes, WAIT_DOCUMENTS_MAX, Wait, WaitQuery, Waited};
use starling_api::{Code, ExitCode as Exit, NodeAddress, fleet};

use super::{WaitArgs, divided};
use crate::fleet::health::is_written_off;
use crate::remote::connect::Session;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::Output;
use crate::writing::write::delivery::request_time_max;
use crate::writing::write::{is_final, names, unconfirmed};

/// Bounds on the pause after a request that ended early and added no confirmation.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The members that match, and are not gone. Fails if a pattern leaves nobody to wait for.
async fn matching(session: &Session, space: &str, patterns: &[String]) -> Result<Vec<Member>, Failure> {
    let is_match = |pattern: &String, it: &Member| *pattern == it.key || fleet::matches(pattern, &it.name);
    let mut members = session.client.expected_members(space).await?.items;
    members.retain(|member| patterns.iter().any(|pattern| is_match(pattern, member)));
    for pattern in patterns {
        let mut found = members.iter().filter(|member| is_match(pattern, member)).peekable();
        let what = match found.peek() {
            None => format!("no member's name matches {pattern:?}"),
            Some(_) => format!("every member that matches {pattern:?} is written off"),
        };
        if found.all(is_written_off) {
            return Err(Failure::new(Exit::NotFound, "unknown-member", what)
                .next("`starling members` shows the names"));
        }
    }
    Ok(members)
}

/// In the answer, the three lists have only the members that match. Those not waited for are written off.
pub(super) async fn wait(
    session: &Session,
    space: &str,
    args: &WaitArgs,
    timeout: Duration,
) -> Result<Waited, Failure> {
    let deadline = Instant::now() + timeout.min(Duration::from_secs(u32::MAX.into()));
    let mut members = matching(session, space, &args.members).await?;
    let query = pinned(session, space, args).await;
    let mut holders = BTreeSet::new();
    let mut first_node = None;
    let mut pause = PAUSE.0;
    loop {
        let asked = Instant::now();
        let (_, timeout_ms) = divided(deadline.saturating_duration_since(asked), request_time_max(session));
        let mut request = FullWait::from(Wait { doc: args.doc.clone(), nodes: args.nodes, timeout_ms });
        let missing = members.iter().filter(|it| !is_written_off(it) && !holders.contains(&it.key));
        request.from = missing.map(|it| it.key.clone()).take(WAIT_DOCUMENTS_MAX).collect();
        request.fetch = true;
        let answer = session.client.wait_for(space, &request, &query).await;
        let before = members.len();
        members = matching(session, space, &args.members).await?;
        let mut answer = match answer {
            // A member was revoked meanwhile.
            Err(error)
                if error.problem().is_some_and(|problem| problem.code == Code::UnknownPeer)
                    && members.len() < before =>
            {
                continue;
            }
            answer => answer?,
        };
        // Without heads, another node behind a load balancer would wait for other changes.
        let node = answer.holders.first().map(|own| own.key.clone());
        let counts = answer.problem.is_none()
            && (query.heads.is_some() || node == *first_node.get_or_insert(node.clone()));
        let known = holders.len();
        holders.extend(answer.holders.iter().filter(|_| counts).map(|holder| holder.key.clone()));
        let has_nodes = match args.nodes {
            Nodes::All | Nodes::Reachable => counts && answer.satisfied,
            Nodes::AtLeast(count) => holders.len() >= count as usize,
        };
        answer = Waited {
            problem: answer.problem,
            position: answer.position,
            ..sort(&members, &holders, has_nodes)
        };
        let is_hopeless = answer.problem.is_some() && is_final(asked, Duration::from_millis(timeout_ms));
        if answer.satisfied || is_hopeless || Instant::now() + PAUSE.0 >= deadline {
            return Ok(answer);
        }
        if holders.len() == known {
            tokio::time::sleep_until(deadline.min(asked + pause).into()).await;
            pause = PAUSE.1.min(2 * pause);
        }
    }
}

/// Over HTTP, names the version of the document, because each request may reach another node.
async fn pinned(session: &Session, space: &str, args: &WaitArgs) -> WaitQuery {
    let mut query = WaitQuery::default();
    if let (Some(doc), NodeAddress::Http { .. }) = (&args.doc, &session.address) {
        query.heads = session.client.document(space, doc).await.ok().map(|read| read.heads.to_string());
    }
    query
}

fn sort(members: &[Member], holders: &BTreeSet<String>, has_nodes: bool) -> Waited {
    let mut waited = Waited::default();
    for member in members {
        let list = match (holders.contains(&member.key), is_written_off(member)) {
            (true, _) => &mut waited.holders,
            (false, true) => &mut waited.not_waited_for,
            (false, false) => &mut waited.missing,
        };
        list.push(Holder { key: member.key.clone(), name: member.name.clone() });
    }
    Waited { satisfied: has_nodes && waited.missing.is_empty(), ..waited }
}

/// States the count, because a site that never joined is no member.
pub(super) fn report(waited: &Waited, args: &WaitArgs, out: &mut Output) -> Outcome {
    out.flush()?;
    if !waited.not_waited_for.is_empty() {
        out.summary(&format!("written off, not waited for: {}", names(&waited.not_waited_for)));
    }
    let total = counted((waited.holders.len() + waited.missing.len()) as u64, "matching member");
    let count = format!("{} of {total} confirmed the changes", waited.holders.len());
    if waited.satisfied {
        out.summary(&count);
        return Ok(Exit::Done);
    }
    let what =
        if waited.missing.is_empty() { format!("{count}, but not {} nodes", args.nodes) } else { count };
    Err(unconfirmed(what, &waited.missing, &[]))
}
