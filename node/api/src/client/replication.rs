//! Requests that wait for writes to replicate, and that compare this node's data with other members'.

use std::time::Duration;

use hyper::Method;

use super::{Client, ClientError, WAIT_TIME_EXTRA};
use crate::{
    compare::{Compare, ComparedList},
    member::{FullWait, MemberList, Wait, WaitQuery, Waited},
    route,
};

/// Timeout of a comparison whose request sets none.
const COMPARE_TIME_MAX: Duration = Duration::from_secs(60);

impl Client {
    /// Like [`Self::members`], without those that have left for good.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn expected_members(&self, space: &str) -> Result<MemberList, ClientError> {
        self.read_json(&route::with_query(&route::members(space), &[("gone", Some("false"))])).await
    }

    /// The members that a query selects.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn query_members(
        &self,
        space: &str,
        query: &crate::member::MemberQuery,
    ) -> Result<MemberList, ClientError> {
        let parameters = [
            ("gone", query.gone.map(|gone| if gone { "true" } else { "false" })),
            ("has", query.has.as_deref()),
            ("has_prefix", query.has_prefix.as_deref()),
        ];
        self.read_json(&route::with_query(&route::members(space), &parameters)).await
    }

    /// Waits until other nodes have this node's current data. An unsatisfied wait is not an error.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn wait(&self, space: &str, wait: &Wait) -> Result<Waited, ClientError> {
        self.wait_for(space, &wait.clone().into(), &WaitQuery::default()).await
    }

    /// Like [`Self::wait`], with every option, and for the writes that `query` names.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn wait_for(
        &self,
        space: &str,
        wait: &FullWait,
        query: &WaitQuery,
    ) -> Result<Waited, ClientError> {
        let parameters = [
            ("since", query.since.as_deref()),
            ("change", query.change.as_deref()),
            ("heads", query.heads.as_deref()),
        ];
        let path = route::with_query(&route::wait(space), &parameters);
        let limit = Duration::from_millis(wait.timeout_ms).saturating_add(WAIT_TIME_EXTRA);
        let request = self.json_request(Method::POST, &path, wait)?;
        let (status, _, body) = self.exchange_within(limit.max(self.request_time_max), request).await?;
        self.parse(status, &body)
    }

    /// Compares the node with other members, optionally under a prefix. An unreachable member is not an error.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn compare(
        &self,
        space: &str,
        prefix: Option<&str>,
        compare: &Compare,
    ) -> Result<ComparedList, ClientError> {
        let limit = compare.timeout_ms.map_or(COMPARE_TIME_MAX, Duration::from_millis);
        let limit = limit.saturating_add(WAIT_TIME_EXTRA);
        let path = route::with_query(&route::compare(space), &[("prefix", prefix)]);
        let request = self.json_request(Method::POST, &path, compare)?;
        let (status, _, body) = self.exchange_within(limit.max(self.request_time_max), request).await?;
        self.parse(status, &body)
    }
}
