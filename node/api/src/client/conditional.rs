//! Sends a conditional put or deletion as a transaction of one line, which is a POST.
//!
//! A proxy such as nginx repeats a PUT or DELETE on its next server if the answer is lost. The condition then fails
//! because of the first attempt, and a stored write is reported as refused. Proxies do not repeat a POST or a PATCH.

use serde::Serialize;

use super::{Client, ClientError, WriteOptions};
use crate::document::{WriteResponse, Written};
use crate::internal::json::Raw;
use crate::{Heads, NodeAddress};

/// A line whose value stays text, because the node has its own rules for numbers and repeated keys.
#[derive(Serialize)]
struct Line<'a> {
    op: &'static str,
    doc: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Raw>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_heads: Option<&'a Heads>,
    if_absent: bool,
}

impl Client {
    /// Returns true if a proxy could repeat a put or deletion with these options, and a line can express them.
    pub(super) fn needs_line(&self, options: &WriteOptions) -> bool {
        let is_conditional = options.if_absent || options.if_heads.is_some();
        // A line has no base. It needs none if the condition makes the base the current version.
        let needs_base = options.base.is_some() && options.base != options.if_heads;
        let is_remote = matches!(self.address(), NodeAddress::Http { .. });
        is_remote && is_conditional && !needs_base && options.if_etag.is_none()
    }

    /// Puts the value, or deletes the document if there is none. The answer has the form of a single write's.
    pub(super) async fn write_line(
        &self,
        space: &str,
        doc: &str,
        value: Option<Raw>,
        options: &WriteOptions,
    ) -> Result<WriteResponse, ClientError> {
        let WriteOptions { base, if_heads, if_absent, request_id, confirm, .. } = options.clone();
        // A line's result does not say whether it created the document, but a condition that required its absence does.
        let created = value.is_some() && (if_absent || if_heads.as_ref().is_some_and(Heads::is_empty));
        let op = if value.is_some() { "put" } else { "delete" };
        let line = Line { op, doc, value, if_heads: if_heads.as_ref(), if_absent };
        let options = WriteOptions { request_id, confirm, ..WriteOptions::default() };
        let mut committed =
            self.transact_lines(space, &[line], &options).await.map_err(|error| match error {
                ClientError::Refused(problem) => problem.without_line().into(),
                error => error,
            })?;
        let result = committed.results.pop();
        let result = result.ok_or_else(|| self.not_understood(200, "no result for the write".to_owned()))?;
        let base = base.map(|_| result.heads.clone());
        let written = Written {
            heads: result.heads,
            position: committed.position,
            changed: result.changed,
            created,
            value: None,
            confirmed: committed.confirmed,
        };
        Ok(WriteResponse { written, conflict: false, base })
    }
}
