//! Waits until other nodes have a write that is durable locally.
//!
//! The result counts only nodes that acknowledged the write themselves, and lists those that did not or were not waited
//! for. A failed wait never turns a successful write into an error.

use std::time::Duration;

use starling_api::{
    Code,
    document::{Confirmed, WriteQuery},
    duration,
    member::Nodes,
};
use starling_crdt::{
    id::{DocumentName, SpaceId},
    replica,
};

use super::{
    ServiceError,
    backend::Backend,
    limits::{CONFIRM_TIME_DEFAULT, WAIT_TIME_MAX},
    refused, report,
};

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

/// Waits until enough other nodes have the document's current state, or until the timeout.
pub(super) async fn wait(
    node: &Backend,
    space: SpaceId,
    document: DocumentName,
    confirm: Confirm,
) -> Confirmed {
    match wait_for(node, space, document, confirm).await {
        Ok(confirmed) => confirmed,
        Err(refused) => Confirmed { problem: Some(*refused.0), ..unconfirmed(confirm.nodes) },
    }
}

fn unconfirmed(asked: Nodes) -> Confirmed {
    Confirmed {
        asked,
        count: 0,
        satisfied: false,
        holders: Vec::new(),
        missing: Vec::new(),
        not_waited_for: Vec::new(),
        problem: None,
    }
}

async fn wait_for(
    node: &Backend,
    space: SpaceId,
    document: DocumentName,
    Confirm { nodes, timeout }: Confirm,
) -> Result<Confirmed, ServiceError> {
    let wanted = match nodes {
        Nodes::All => replica::Nodes::All,
        Nodes::AtLeast(count) => replica::Nodes::Count(usize::try_from(count).unwrap_or(usize::MAX)),
    };
    let waited = node.wait(space, Some(document), wanted, timeout).await?;
    let members = node.members(space).await?;
    let named = |keys: Vec<_>| keys.into_iter().map(|key| report::holder(key, &members)).collect();
    Ok(Confirmed {
        count: waited.holders.len() as u64,
        satisfied: waited.satisfied,
        holders: named(waited.holders),
        missing: named(waited.missing),
        not_waited_for: named(waited.not_waited_for),
        ..unconfirmed(nodes)
    })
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
