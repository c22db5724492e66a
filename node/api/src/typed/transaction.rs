//! Builds and commits a transaction of typed writes.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::values::encode;
use super::write::Twice;
use super::write_queue::Access;
use super::{SpaceClient, SpaceError, WriteRequest, confirm};
use crate::client::Confirm;
use crate::document::BatchLine;
use crate::member::Nodes;
use crate::transaction::{Committed, Line};

/// Writes that one node stores whole or not at all. Created by [`SpaceClient::transaction`].
///
/// Each document may be named once. Other nodes can receive the writes one by one.
#[derive(Debug)]
#[must_use = "nothing is written before `commit`"]
pub struct Transaction<'a> {
    space: &'a SpaceClient,
    lines: Vec<Result<Line, SpaceError>>,
    request_id: Option<String>,
    confirm: Option<Confirm>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(space: &'a SpaceClient) -> Self {
        Self { space, lines: Vec::new(), request_id: None, confirm: None }
    }

    /// Creates or replaces a document.
    pub fn put<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Self {
        self.lines.push(put_line(name, value));
        self
    }

    /// Creates a document. The transaction fails if the node already has it. Its values lose to concurrent edits.
    pub fn create<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Self {
        self.lines.push(put_line(name, value).map(|line| Line { if_absent: true, ..line }));
        self
    }

    /// Adds to the counter at a JSON Pointer.
    pub fn increment(self, name: &str, pointer: &str, by: i64) -> Self {
        self.line(BatchLine::Increment { doc: name.to_owned(), pointer: pointer.to_owned(), by })
    }

    /// Deletes a document. The transaction fails if there is none.
    pub fn delete(self, name: &str) -> Self {
        self.line(BatchLine::Delete { doc: name.to_owned() })
    }

    /// Adds any other write, such as a patch or a write with `if_heads`.
    pub fn line(mut self, line: impl Into<Line>) -> Self {
        self.lines.push(Ok(line.into()));
        self
    }

    /// Sets the idempotency key, so that the program can repeat the transaction on the same node within 24 hours.
    pub fn request_id(mut self, id: impl Into<String>) -> Self {
        self.request_id = Some(id.into());
        self
    }

    /// Makes [`Self::commit`] wait until `nodes` other nodes have every write.
    pub fn confirm(mut self, nodes: Nodes, timeout: Duration) -> Self {
        self.confirm = Some(Confirm { nodes, timeout });
        self
    }

    /// Stores the writes.
    ///
    /// # Errors
    /// After a refusal nothing is written, and [`Problem::line`](crate::Problem::line) names the write at fault.
    /// After [`SpaceError::Unconfirmed`], everything is written.
    pub async fn commit(self) -> Result<Committed, SpaceError> {
        let Self { space, lines, request_id, confirm } = self;
        let lines = lines.into_iter().collect::<Result<Arc<[_]>, _>>()?;
        let documents = lines.iter().map(|line| (line.write.doc(), access(line))).collect();
        let write = WriteRequest::new(space, request_id).queue(documents).await;
        let twice = if lines.iter().all(is_harmless_twice) { Twice::Harmless } else { Twice::Wrong };
        let mut committed = write
            .send(twice, move |to, options| async move {
                to.client().transact(to.space(), &lines, &options).await
            })
            .await?;
        if let Some(confirm) = confirm {
            committed.confirmed = Some(confirm::transaction(space, &committed, confirm).await?);
        }
        Ok(committed)
    }
}

fn put_line(name: &str, value: &(impl Serialize + ?Sized)) -> Result<Line, SpaceError> {
    Ok(BatchLine::Put { doc: name.to_owned(), value: encode(name, value)?, base: None }.into())
}

/// A repeated removal or deletion would fail the whole transaction.
fn is_harmless_twice(line: &Line) -> bool {
    let is_idempotent = match &line.write {
        BatchLine::Put { .. } | BatchLine::Merge { .. } => true,
        BatchLine::Set { pointer, .. } => !pointer.ends_with("/-"),
        _ => false,
    };
    is_idempotent && line.if_heads.is_none() && !line.if_absent
}

fn access(line: &Line) -> Access {
    match line {
        Line { write: BatchLine::Increment { .. }, if_heads: None, if_absent: false } => Access::Increment,
        _ => Access::Exclusive,
    }
}
