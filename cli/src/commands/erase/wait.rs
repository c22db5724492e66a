//! Follows an erasure until this node has carried it out, and then the other members.

use std::time::{Duration, Instant};

use starling_api::ExitCode as Exit;
use starling_api::charter::CharterQuery;
use starling_api::member::{Holder, Member, MemberState};
use starling_api::retention::{Erasure, ErasureProgress, PendingErasure, Retention};

use crate::fleet::retention::{listed, obstacle};
use crate::remote::connect::Session;
use crate::terminal::failure::Failure;

/// Interval between requests for the progress.
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// Time for this node's own work, which may cover very many documents.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// Time that a member which is alive gets for its work, beyond the timeout.
const TIME_PER_DOCUMENT: Duration = Duration::from_millis(5);
const TIME_PER_CHANGE: Duration = Duration::from_micros(500);

/// Waits until this node has erased. The inner error is the request that other members have held up for `timeout`.
pub(super) async fn here(
    (session, space): (&Session, &str),
    erasure: &Erasure,
    timeout: Duration,
) -> Result<Result<(), PendingErasure>, Failure> {
    let work =
        TIME_PER_DOCUMENT.mul_f64(erasure.documents as f64) + TIME_PER_CHANGE.mul_f64(erasure.changes as f64);
    let mut last = (None, Instant::now());
    loop {
        let retention = session.client.retention(space).await?;
        let members = session.client.members(space).await?.items;
        let Some(pending) = pending((session, space), retention, &members, &erasure.statement).await? else {
            return Ok(Ok(()));
        };
        if last.0.as_ref() != Some(&pending) {
            last = (Some(pending.clone()), Instant::now());
        }
        let workers = if pending.awaited.is_empty() { pending.keeper.as_slice() } else { &pending.awaited };
        let all_are =
            |wanted| !workers.is_empty() && workers.iter().all(|one| state(&members, one) == Some(wanted));
        let limit = match () {
            () if needs_repeat(&pending) => Duration::ZERO,
            () if !pending.overdue.is_empty() => timeout,
            () if pending.answered || (pending.awaited.is_empty() && all_are(MemberState::Own)) => {
                APPLY_TIME_MAX
            }
            () if all_are(MemberState::Alive) => timeout.saturating_add(work),
            () => timeout,
        };
        if last.1.elapsed() >= limit {
            return Ok(Err(pending));
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// Returns `None` once this node has finished the erasure.
async fn pending(
    (session, space): (&Session, &str),
    Retention { erasure, pending_erasures, .. }: Retention,
    members: &[Member],
    statement: &str,
) -> Result<Option<PendingErasure>, Failure> {
    let progress = erasure.unwrap_or_default();
    let is_own = |holder: &Holder| state(members, holder) == Some(MemberState::Own);
    let listed = pending_erasures.into_iter().find(|request| request.statement == statement);
    if let Some(mut request) = listed {
        request.awaited.extend(progress.awaited);
        return Ok(Some(request));
    }
    // Behind a load balancer, this node may not have the request yet.
    let is_known = progress.statement == statement || is_in_log((session, space), statement).await?;
    let mut unlisted = PendingErasure::default();
    unlisted.answered = true;
    Ok((!is_known || progress.awaited.iter().any(is_own)).then_some(unlisted))
}

/// Fails if a revocation has struck the request.
async fn is_in_log((session, space): (&Session, &str), statement: &str) -> Result<bool, Failure> {
    let mut query = CharterQuery::default();
    loop {
        let page = session.client.charter(space, &query).await?;
        match page.items.iter().find(|entry| entry.statement == statement) {
            Some(entry) if entry.stands => return Ok(true),
            Some(_) => {
                return Err(Failure::new(Exit::Failed, "struck", "the erasure was cancelled")
                    .because("the key that signed it has been revoked")
                    .next("erase again as a current admin"));
            }
            None if page.next.is_none() => return Ok(false),
            None => query.after = page.next,
        }
    }
}

/// Waits up to `timeout` for the members that are alive.
pub(super) async fn elsewhere(
    (session, space): (&Session, &str),
    timeout: Duration,
) -> Result<Option<ErasureProgress>, Failure> {
    let began = Instant::now();
    loop {
        let progress = session.client.retention(space).await?.erasure;
        let members = session.client.members(space).await?.items;
        let is_up = |holder| matches!(state(&members, holder), Some(MemberState::Alive | MemberState::Own));
        if began.elapsed() >= timeout || !progress.iter().flat_map(|progress| &progress.pending).any(is_up) {
            return Ok(progress);
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn state(members: &[Member], holder: &Holder) -> Option<MemberState> {
    members.iter().find(|member| member.key == holder.key).map(|member| member.state)
}

/// Returns true if only another request can finish this one.
pub(super) fn needs_repeat(pending: &PendingErasure) -> bool {
    pending.awaited.is_empty() && pending.overdue.is_empty() && !pending.unsettled.is_empty()
}

/// `unasked` are the writers that must answer before a document can be prepared.
pub(super) fn unfinished(pending: &PendingErasure, unasked: &[Holder]) -> Failure {
    let failure = Failure::new(
        Exit::Unconfirmed,
        "unconfirmed",
        "the erasure is requested, but the history is still readable",
    );
    match listed(unasked) {
        Some(writers) => failure.because(format!("waiting for {writers}")).next("erase again when they are back or written off"),
        None if !pending.overdue.is_empty() => failure
            .because(obstacle(pending))
            .next("keep them with `starling readmit`, or leave them to be discarded; then erase again"),
        None if needs_repeat(pending) || (pending.keeper.is_none() && !pending.answered) => {
            failure.because(obstacle(pending)).next("erase again")
        }
        None => failure.because(obstacle(pending)).next(
            "it finishes by itself, as `starling space retention` shows; if a member is gone for good, write it off \
             with `starling dismiss members-away --member MEMBER`",
        ),
    }
}
