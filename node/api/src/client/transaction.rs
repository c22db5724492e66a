//! Requests for transactions and validation rules.

use hyper::Method;

use super::exchange::to_json;
use super::{Client, ClientError, WriteOptions};
use crate::route;
use crate::transaction::{Committed, Line, RuleList};

#[derive(serde::Serialize)]
struct Body<'a, L> {
    writes: &'a [L],
}

impl Client {
    /// Stores all of the writes on the node, or none. Of the options, only `request_id` and `confirm` are valid.
    ///
    /// # Errors
    /// See [`ClientError`]. [`Problem::line`](crate::Problem::line) names a refused write.
    pub async fn transact(
        &self,
        space: &str,
        writes: &[Line],
        options: &WriteOptions,
    ) -> Result<Committed, ClientError> {
        self.transact_lines(space, writes, options).await
    }

    /// Like [`Self::transact`], for lines in any form, such as JSON text. The compatibility guarantees do not cover it.
    #[doc(hidden)]
    pub async fn transact_lines(
        &self,
        space: &str,
        writes: &[impl serde::Serialize],
        options: &WriteOptions,
    ) -> Result<Committed, ClientError> {
        let path = route::of_space(route::TRANSACTIONS, space);
        let body = to_json(&Body { writes })?;
        // The timeout is meant for one write, of up to a megabyte.
        let request_time_max = self.request_time_max.saturating_mul(1 + (body.len() >> 20) as u32);
        let request = self.write_request(Method::POST, &path, Some(body), options)?;
        Self { request_time_max, ..self.clone() }.written(request, options).await
    }

    /// The validation rules that can apply to documents under `prefix`. Access to that prefix is enough.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn rules(&self, space: &str, prefix: &str) -> Result<RuleList, ClientError> {
        self.read_json(&route::with_query(&route::of_space(route::RULES, space), &[("prefix", Some(prefix))]))
            .await
    }
}
