//! Waits until other nodes have a write that is durable locally.
//!
//! The result counts only nodes that acknowledged the write themselves, and lists those that did not or were not waited
//! for. A failed wait never turns a successful write into an error.

use std::time::Duration;

use starling_api::{
    Code, Heads,
    document::{Confirmed, WriteQuery},
    duration,
    member::{FullWaited, Nodes, Wait, WaitQuery, Waited},
    space::Role,
};
use starling_crdt::{
    id::{DocumentName, Position, SpaceId},
    internal::{OwnWrites, WaitRequest, is_of_store},
    replica::{self, Written},
};
use tokio::time::{Instant, sleep_until};

use super::{
    Service, ServiceError,
    access::Part,
    backend::Backend,
    limits::{CONFIRM_TIME_DEFAULT, WAIT_TIME_MAX},
    read, refused, report,
};

/// The first and the longest pause between looks for heads that another node wrote.
const HEADS_PAUSE_MIN: Duration = Duration::from_millis(5);
const HEADS_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The number of nodes that must confirm a write, and the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirm {
    nodes: Nodes,
    timeout: Duration,
}

impl Confirm {
    /// Waits for `nodes` other members. The timeout is capped at ten minutes.
    #[must_use]
    pub fn new(nodes: Nodes, timeout: Duration) -> Self {
        Self { nodes, timeout: timeout.min(WAIT_TIME_MAX) }
    }

    /// Parses the `confirm` and `timeout` parameters.
    pub(crate) fn from_query(query: &WriteQuery) -> Result<Option<Confirm>, ServiceError> {
        let timeout = query.timeout.as_deref().map(duration::parse).transpose();
        let timeout = timeout.map_err(|error| refused(Code::BadRequest, format!("timeout: {error}")))?;
        if timeout.is_some_and(|timeout| timeout > WAIT_TIME_MAX) {
            let detail = format!("timeout: the maximum is {} minutes", WAIT_TIME_MAX.as_secs() / 60);
            return Err(refused(Code::BadRequest, detail));
        }
        let Some(nodes) = &query.confirm else {
            return match timeout {
                None => Ok(None),
                Some(_) => Err(refused(Code::BadRequest, "timeout requires confirm")),
            };
        };
        let nodes = nodes.parse().map_err(|error| refused(Code::BadRequest, format!("confirm: {error}")))?;
        Ok(Some(Confirm { nodes, timeout: timeout.unwrap_or(CONFIRM_TIME_DEFAULT) }))
    }
}

impl Service {
    /// Waits until other members hold what this node holds of a space or document, or until the timeout.
    pub async fn wait(&self, space: &str, request: Wait) -> Result<Waited, ServiceError> {
        Ok(self.full_wait(space, request, WaitQuery::default()).await?.waited)
    }

    /// Like [`Self::wait`]. `query` names the writes to wait for, and the answer says why it failed.
    pub async fn full_wait(
        &self,
        space: &str,
        request: Wait,
        query: WaitQuery,
    ) -> Result<FullWaited, ServiceError> {
        let (node, id) = self.authorize_space(Role::Reader, space, Part::of(request.doc.as_deref()))?;
        let mut wait = WaitRequest {
            document: request.doc.as_deref().map(read::document_name).transpose()?,
            own_writes: own_writes(node, &query)?,
            // The request counts this node, and the replica counts only the others.
            nodes: others(request.nodes, 1),
            timeout: Duration::from_millis(request.timeout_ms).min(WAIT_TIME_MAX),
        };
        let deadline = Instant::now() + wait.timeout;
        // This node's own change may have become overdue since, and is then delivered under other heads.
        let is_own = wait.own_writes.as_ref().is_some_and(|own| own.change.is_some());
        let has_heads = match (&request.doc, &query.heads) {
            (None, Some(_)) => return Err(refused(Code::BadRequest, "heads requires doc")),
            (Some(doc), Some(heads)) if !is_own => self.await_heads(space, doc, heads, deadline).await?,
            _ => true,
        };
        wait.timeout = deadline.saturating_duration_since(Instant::now());
        let mut answer =
            if has_heads { wait_for(node, id, wait).await? } else { FullWaited::without_heads() };
        let last = read::position(node.reader())?;
        answer.position = Some(Position { commit: last.commit + 1, ..last }.to_string());
        Ok(answer)
    }

    /// Returns true once this node has a version of a document, and false at the deadline.
    async fn await_heads(
        &self,
        space: &str,
        doc: &str,
        heads: &str,
        deadline: Instant,
    ) -> Result<bool, ServiceError> {
        let heads = heads.parse::<Heads>().ok().filter(|heads| !heads.is_empty());
        let heads = heads
            .ok_or_else(|| refused(Code::BadRequest, "heads must be full hashes, separated by commas"))?;
        let mut pause = HEADS_PAUSE_MIN;
        while !self.heads(space, doc).is_ok_and(|current| report::heads(&current) == heads) {
            match self.heads_at(space, doc, heads.to_string()).await {
                Err(error) if matches!(error.code(), Code::UnknownHeads | Code::UnknownDocument) => {}
                found => return found.map(|_| true),
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep_until(deadline.min(Instant::now() + pause)).await;
            pause = HEADS_PAUSE_MAX.min(2 * pause);
        }
        Ok(true)
    }
}

/// Identifies the caller's writes, so that edits which were overdue before them do not fail the wait.
fn own_writes(node: &Backend, query: &WaitQuery) -> Result<Option<OwnWrites>, ServiceError> {
    let invalid = |detail| refused(Code::BadRequest, detail);
    let change = query
        .change
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|_| invalid("change must be a full hash"))?;
    let Some(since) = &query.since else {
        return change.map_or(Ok(None), |_| Err(invalid("change requires since")));
    };
    let since: Position =
        since.parse().map_err(|_| invalid("since must be the position of a write or a wait"))?;
    // Another store's commits say nothing about the age of the edits here.
    Ok(is_of_store(since, node.store().store_id()).then_some(OwnWrites { since: since.commit, change }))
}

/// Converts a required count to a count of other nodes. `own` is 1 if `nodes` includes this node, and otherwise 0.
fn others(nodes: Nodes, own: usize) -> replica::Nodes {
    match nodes {
        Nodes::All => replica::Nodes::All,
        Nodes::AtLeast(count) => {
            replica::Nodes::Count(usize::try_from(count).unwrap_or(usize::MAX).saturating_sub(own))
        }
    }
}

/// Waits until enough other nodes have a write, or until the timeout. Without a document, they must have its whole commit.
pub(super) async fn wait(
    node: &Backend,
    space: SpaceId,
    document: Option<DocumentName>,
    written: &Written,
    Confirm { nodes, timeout }: Confirm,
) -> Confirmed {
    // A write that changed nothing relies on all earlier ones.
    let change = written
        .heads
        .first()
        .copied()
        .filter(|_| document.is_some() && written.changed && written.heads.len() == 1);
    let own_writes = Some(OwnWrites { since: written.position.commit, change });
    let wait = WaitRequest { document, own_writes, nodes: others(nodes, 0), timeout };
    let failed = |error: ServiceError| Confirmed {
        problem: Some(error.into_problem()),
        ..FullWaited::default().into_confirmed(nodes)
    };
    wait_for(node, space, wait).await.map_or_else(failed, |answer| answer.into_confirmed(nodes))
}

async fn wait_for(node: &Backend, space: SpaceId, wait: WaitRequest) -> Result<FullWaited, ServiceError> {
    // `OnlyCopy` means that overdue edits keep the data from other nodes. It is reported inside the answer.
    let outcome = match node.wait(space, wait).await {
        Err(error) if error.code() != Code::OnlyCopy => return Err(error),
        outcome => outcome,
    };
    let members = node.members(space).await?;
    let named = |keys: Vec<_>| Vec::from_iter(keys.into_iter().map(|key| report::holder(key, &members)));
    let mut answer = FullWaited::default();
    answer.waited.holders = named(vec![node.key()]);
    match outcome {
        Ok(waited) => {
            answer.waited.satisfied = waited.satisfied;
            answer.waited.holders.extend(named(waited.holders));
            answer.waited.missing = named(waited.missing);
            answer.waited.not_waited_for = named(waited.not_waited_for);
        }
        Err(undelivered) => answer.problem = Some(undelivered.into_problem()),
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(confirm: Option<&str>, timeout: Option<&str>) -> Result<Option<Confirm>, Code> {
        let text = |text: Option<&str>| text.map(str::to_owned);
        let query = WriteQuery { confirm: text(confirm), timeout: text(timeout), ..WriteQuery::default() };
        Confirm::from_query(&query).map_err(|refused| refused.0.code)
    }

    #[test]
    fn confirm_and_timeout_are_parsed_from_the_query() {
        let confirm = |nodes, seconds| Ok(Some(Confirm { nodes, timeout: Duration::from_secs(seconds) }));
        assert_eq!(read(None, None), Ok(None));
        assert_eq!(read(Some("2"), None), confirm(Nodes::AtLeast(2), 5));
        assert_eq!(read(Some("all"), Some("90s")), confirm(Nodes::All, 90));
        assert_eq!(read(Some("all"), Some("10m")), confirm(Nodes::All, WAIT_TIME_MAX.as_secs()));
        for (nodes, timeout) in [
            (Some("most"), None),
            (Some("-1"), None),
            (Some("1"), Some("5")),
            (Some("1"), Some("601s")),
            (None, Some("5s")),
        ] {
            assert_eq!(read(nodes, timeout), Err(Code::BadRequest), "{nodes:?} {timeout:?}");
        }
    }
}
