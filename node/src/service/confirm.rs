//! Waits until other nodes have a write that is durable locally.
//!
//! The result counts only nodes that acknowledged the write themselves, and lists those that did not or were not waited
//! for. A failed wait never turns a successful write into an error.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_api::{
    Code, Heads, Problem,
    document::{Confirmed, WriteQuery},
    duration, fleet,
    member::{self, DocumentVersion, FullWait, Nodes, WAIT_DOCUMENTS_MAX, WaitQuery, Waited},
    space::Role,
};
use starling_crdt::base::id::is_of_store;
use starling_crdt::base::id::{AuthorKey, Position, SpaceId};
use starling_crdt::charter::Label;
use starling_crdt::protocol::sync::DocumentSet;
use starling_crdt::replica::{self, Confirmation};
use starling_crdt::replica::{OwnWrites, Subject, WaitRequest};
use tokio::time::{Instant, sleep_until};

use super::{
    Service, ServiceError,
    access::{Part, Target},
    backend::Backend,
    limits::WAIT_TIME_MAX,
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
        let nodes: Nodes =
            nodes.parse().map_err(|error| refused(Code::BadRequest, format!("confirm: {error}")))?;
        Ok(Some(Confirm { nodes, timeout: timeout.unwrap_or(nodes.default_timeout()) }))
    }
}

impl Service {
    /// Waits until other members hold what this node holds of a space or of documents, or until the timeout. `query`
    /// names the writes to wait for.
    pub async fn wait(
        &self,
        space: &str,
        request: FullWait,
        query: WaitQuery,
    ) -> Result<Waited, ServiceError> {
        let (node, id) = self.authorize_space(Role::Reader, space, Part::Summary)?;
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms).min(WAIT_TIME_MAX);
        let own_writes = own_writes(node, &query)?;
        let subject = self.subject(id, &request, own_writes)?;
        let groups = matching_members(node, id, &request.from).await?;
        // The request counts this node, and the replica counts only the others.
        let nodes = others(request.nodes, 1);
        let fetches = request.fetch;
        if fetches && (request.docs.is_some() || request.equal.is_some()) {
            return Err(refused(Code::BadRequest, "fetch applies to doc or to the whole space"));
        }
        let mut has_heads = true;
        for version in required_versions(request, &query, own_writes)? {
            has_heads = has_heads && self.await_heads(space, &version, deadline).await?;
            tokio::task::consume_budget().await;
        }
        let wait = WaitRequest {
            subject,
            nodes,
            groups,
            fetches,
            timeout: deadline.saturating_duration_since(Instant::now()),
        };
        let needs_sync = fetches || nodes == replica::Nodes::All;
        let mut answer = match has_heads {
            true => answer(node, id, needs_sync, node.wait(id, wait).await).await?,
            false => without_heads(),
        };
        let last = read::position(node.reader())?;
        answer.position = Some(Position { commit: last.commit + 1, ..last }.to_string());
        Ok(answer)
    }

    /// Checks the documents that a wait names, and the caller's access to them.
    fn subject(
        &self,
        space: SpaceId,
        request: &FullWait,
        own: Option<OwnWrites>,
    ) -> Result<Subject, ServiceError> {
        let authorize = |part| self.authorize(Role::Reader, Target::Space(space, part));
        let name = |text| authorize(Part::Named(text)).and_then(|_| read::document_name(text));
        Ok(match (&request.doc, &request.docs, &request.equal) {
            (None, None, None) => authorize(Part::Whole).map(|_| Subject::Space(own))?,
            (Some(doc), None, None) => Subject::of(Some(name(doc)?), own),
            (None, Some(docs), None) => {
                let named = listed("docs", docs)?.map(|version| name(&version.doc).map(|name| (name, own)));
                Subject::Documents(named.collect::<Result<_, _>>()?)
            }
            (None, None, Some(member::DocumentSet { names: Some(names), prefix: None, .. })) => {
                let names = listed("names", names)?.map(|text| name(text));
                Subject::Versions(DocumentSet::Named(names.collect::<Result<_, _>>()?))
            }
            (None, None, Some(member::DocumentSet { names: None, prefix: Some(prefix), .. })) => {
                authorize(Part::Named(prefix))?;
                starling_api::prefix::check(prefix)?;
                Subject::Versions(DocumentSet::Under(prefix.clone()))
            }
            (None, None, Some(_)) => {
                return Err(refused(Code::BadRequest, "equal takes either names or prefix"));
            }
            _ => return Err(refused(Code::BadRequest, "give only one of doc, docs and equal")),
        })
    }

    /// Returns true once this node has a version of a document, and false at the deadline.
    async fn await_heads(
        &self,
        space: &str,
        DocumentVersion { doc, heads, .. }: &DocumentVersion,
        deadline: Instant,
    ) -> Result<bool, ServiceError> {
        let mut pause = HEADS_PAUSE_MIN;
        while !self.heads(space, doc).is_ok_and(|current| report::heads(&current) == *heads) {
            match self.allow_stale().heads_at(space, doc, heads.to_string()).await {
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

/// The answer of a node that does not have the heads that the wait names.
fn without_heads() -> Waited {
    let detail =
        "the node that answered does not show the write; a load balancer may have chosen another node";
    Waited { problem: Some(Problem::new(Code::UnknownHeads, detail)), ..Waited::default() }
}

fn listed<'a, T>(field: &str, items: &'a [T]) -> Result<std::slice::Iter<'a, T>, ServiceError> {
    if !(1..=WAIT_DOCUMENTS_MAX).contains(&items.len()) {
        let detail = format!("{field} must have 1 to {WAIT_DOCUMENTS_MAX} elements, not {}", items.len());
        return Err(refused(Code::BadRequest, detail));
    }
    Ok(items.iter())
}

/// The versions that this node must have before it asks others, because another node may have written them.
fn required_versions(
    request: FullWait,
    query: &WaitQuery,
    own: Option<OwnWrites>,
) -> Result<Vec<DocumentVersion>, ServiceError> {
    let invalid = |detail| refused(Code::BadRequest, detail);
    let mut versions = match (request.doc, &query.heads) {
        (None, Some(_)) => return Err(invalid("heads requires doc")),
        (Some(doc), Some(heads)) => {
            let heads = heads.parse::<Heads>().ok().filter(|heads| !heads.is_empty());
            let heads = heads.ok_or_else(|| invalid("heads must be full hashes, separated by commas"))?;
            vec![DocumentVersion::new(doc, heads)]
        }
        (_, None) => request.docs.unwrap_or_default(),
    };
    if query.change.is_some() && versions.len() > 1 {
        return Err(invalid("change applies to a single document"));
    }
    // This node's own change may have become overdue since, and is then delivered under other heads.
    let is_own = own.is_some_and(|own| own.change.is_some());
    versions.retain(|version| !is_own && !version.heads.is_empty());
    Ok(versions)
}

/// The other members that each pattern matches.
async fn matching_members(
    node: &Backend,
    space: SpaceId,
    patterns: &[String],
) -> Result<Vec<BTreeSet<AuthorKey>>, ServiceError> {
    if patterns.is_empty() {
        return Ok(Vec::new());
    }
    let members = node.members(space).await?;
    let others = members.iter().filter(|member| !member.this_node);
    let names = BTreeMap::from_iter(others.map(|other| (other.member.key, report::member(other).name)));
    let group = |pattern: &String| {
        if let Some(key) = pattern.parse().ok().filter(|key| names.contains_key(key)) {
            return Ok(BTreeSet::from([key]));
        }
        let keys = BTreeSet::from_iter(
            names.iter().filter(|(_, name)| fleet::matches(pattern, name)).map(|(key, _)| *key),
        );
        if keys.is_empty() {
            return Err(refused(Code::UnknownPeer, format!("no other member's name matches {pattern:?}")));
        }
        Ok(keys)
    };
    // Behind a load balancer, a client may name the node that answers, which always counts.
    let own = node.key().to_string();
    listed("from", patterns)?.filter(|pattern| **pattern != own).map(group).collect()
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
        Nodes::Reachable => replica::Nodes::Reachable,
        Nodes::AtLeast(count) => {
            replica::Nodes::Count(usize::try_from(count).unwrap_or(usize::MAX).saturating_sub(own))
        }
    }
}

impl From<Confirm> for Confirmation {
    fn from(Confirm { nodes, timeout }: Confirm) -> Self {
        Self { nodes: others(nodes, 0), timeout }
    }
}

/// Reports the wait that followed a write, if it had one.
pub(super) async fn confirmed(
    node: &Backend,
    space: SpaceId,
    confirm: Option<Confirm>,
    waited: Option<Result<replica::Waited, ServiceError>>,
) -> Option<Confirmed> {
    let nodes = confirm?.nodes;
    let failed = |error: ServiceError| Confirmed {
        problem: Some(error.into_problem()),
        ..Waited::default().into_confirmed(nodes)
    };
    let answer = answer(node, space, nodes == Nodes::All, waited?).await;
    Some(answer.map_or_else(failed, |answer| answer.into_confirmed(nodes)))
}

/// Reports a wait. `needs_sync` is true if it cannot succeed before this node's first sync.
async fn answer(
    node: &Backend,
    space: SpaceId,
    needs_sync: bool,
    outcome: Result<replica::Waited, ServiceError>,
) -> Result<Waited, ServiceError> {
    let replica::Waited { satisfied, holders, missing, not_waited_for, names } = match outcome {
        Ok(waited) => waited,
        // Overdue edits keep the data from other nodes. That is reported inside the answer.
        Err(undelivered) if undelivered.code() == Code::OnlyCopy => {
            let holders = vec![report::named(node.key(), Some(&node.status().await?.name))];
            return Ok(Waited { holders, problem: Some(undelivered.into_problem()), ..Waited::default() });
        }
        Err(error) => return Err(error),
    };
    let named = |keys: Vec<_>| {
        Vec::from_iter(keys.into_iter().map(|key| report::named(key, names.get(&key).map(Label::as_str))))
    };
    let mut answer = Waited {
        satisfied,
        holders: named([node.key()].into_iter().chain(holders).collect()),
        missing: named(missing),
        not_waited_for: named(not_waited_for),
        ..Waited::default()
    };
    if !satisfied && (needs_sync || answer.missing.is_empty()) {
        answer.problem = node.freshness().awaited_sync(space).await;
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
        assert_eq!(read(Some("reachable"), None), confirm(Nodes::Reachable, 20));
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
