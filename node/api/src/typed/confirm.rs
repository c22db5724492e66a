//! Waits until other nodes have a typed write. The wait is a request of its own, so that later writes need not wait too.

use std::time::Duration;

use super::error::require_confirmed;
use super::{SpaceClient, SpaceError};
use crate::client::Confirm;
use crate::document::{Confirmed, Written};
use crate::member::{DocumentVersion, FullWait, Nodes, Wait, WaitQuery, Waited};
use crate::transaction::Committed;
use crate::{ClientError, Code, Heads, NodeAddress, Problem};

pub(super) async fn write(
    space: &SpaceClient,
    name: &str,
    written: &Written,
    confirm: Confirm,
) -> Result<Confirmed, SpaceError> {
    let hashes = written.heads.hashes();
    let query = WaitQuery {
        since: Some(written.position.to_string()),
        change: hashes.first().filter(|_| written.changed && hashes.len() == 1).cloned(),
        heads: None,
    };
    let version = DocumentVersion::new(name.to_owned(), written.heads.clone());
    require_confirmed(one_document(space, &version, &query, confirm).await?.into_confirmed(confirm.nodes))
}

/// Fails only with [`SpaceError::Unconfirmed`], because any other error would say that nothing is written.
pub(super) async fn transaction(
    space: &SpaceClient,
    committed: &Committed,
    confirm: Confirm,
) -> Result<Confirmed, SpaceError> {
    // A load balancer may send the wait to another node, which must first have these heads.
    let is_remote = matches!(space.client().address(), NodeAddress::Http { .. });
    let versions = &Vec::from_iter(committed.results.iter().map(|result| {
        DocumentVersion::new(
            result.doc.clone(),
            if is_remote { result.heads.clone() } else { Heads::default() },
        )
    }));
    let query = &WaitQuery { since: Some(committed.position.to_string()), ..WaitQuery::default() };
    let ask = |left| async move {
        let wait = FullWait { docs: Some(versions.clone()), ..request(None, confirm.nodes, left).into() };
        space.client().wait_for(space.space(), &wait, query).await
    };
    let outcome = space.shared.wait(space.retry_timeout, confirm.timeout, ask).await;
    let answer = outcome.unwrap_or_else(|error| {
        let problem =
            error.problem().cloned().unwrap_or_else(|| Problem::new(Code::RequestTimeout, error.to_string()));
        Waited { problem: Some(problem), ..Waited::default() }
    });
    require_confirmed(answer.into_confirmed(confirm.nodes))
}

async fn one_document(
    space: &SpaceClient,
    version: &DocumentVersion,
    query: &WaitQuery,
    confirm: Confirm,
) -> Result<Waited, ClientError> {
    let query =
        &WaitQuery { heads: (!version.heads.is_empty()).then(|| version.heads.to_string()), ..query.clone() };
    let ask = |left| async move {
        space
            .client()
            .wait_for(space.space(), &request(Some(version.doc.clone()), confirm.nodes, left).into(), query)
            .await
    };
    space.shared.wait(space.retry_timeout, confirm.timeout, ask).await
}

fn request(doc: Option<String>, others: Nodes, timeout: Duration) -> Wait {
    Wait { doc, nodes: others.with_own(), timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX) }
}
