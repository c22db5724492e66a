//! Sends one typed write: in its turn, and under one request ID.

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::body::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::space::unless_absent;
use super::update::edited;
use super::values::to_text;
use super::write_queue::{Access, Turn};
use super::{SpaceClient, SpaceError};
use crate::client::WriteOptions;
use crate::document::{Document, Operation, Written};
use crate::internal::backoff::{Retries, random};
use crate::{ClientError, Code};

/// One write with a request ID of your choice. Created by [`SpaceClient::with_request_id`].
///
/// The methods and their errors are those of [`SpaceClient`].
#[derive(Debug)]
#[must_use = "nothing is written before a method is called"]
pub struct WriteRequest<'a> {
    space: &'a SpaceClient,
    options: WriteOptions,
}

impl<'a> WriteRequest<'a> {
    /// Without an ID, it takes a random one.
    pub(super) fn new(space: &'a SpaceClient, id: Option<String>) -> Self {
        let id = id.unwrap_or_else(|| format!("{:016x}{:016x}", random(), random()));
        Self { space, options: WriteOptions { request_id: Some(id), ..WriteOptions::default() } }
    }

    /// See [`SpaceClient::put`].
    pub async fn put<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Result<Written, SpaceError> {
        let json = to_text(name, value)?;
        self.queue([(name, Access::Exclusive)].into()).await.put(name, json.into()).await
    }

    /// See [`SpaceClient::update`]. A repeated update reads the document anew, so it is another request: if the first
    /// one was applied, the node refuses it with `request-id-reused`.
    pub async fn update<T: Serialize + DeserializeOwned>(
        self,
        name: &str,
        edit: impl FnOnce(&mut T),
    ) -> Result<Written, SpaceError> {
        let edit = |value: &mut T| {
            edit(value);
            Ok(())
        };
        self.try_update(name, edit).await
    }

    /// See [`SpaceClient::try_update`] and [`Self::update`].
    pub async fn try_update<T: Serialize + DeserializeOwned, E: From<SpaceError>>(
        self,
        name: &str,
        edit: impl FnOnce(&mut T) -> Result<(), E>,
    ) -> Result<Written, E> {
        let mut write = self.queue([(name, Access::Exclusive)].into()).await;
        let found = write.space.read(name).await.map_err(SpaceError::from)?;
        // An expiring entry has no version, and a put would hide it behind a document.
        let found = found.filter(|found| found.etag.is_some() || !found.heads.is_empty());
        let Document { value: stored, heads, etag } =
            found.ok_or_else(|| SpaceError::NotFound { name: name.to_owned() })?;
        let updated = edited(name, &stored, edit)?;
        // A read omits heads that do not fit in a header.
        if heads.is_empty() {
            write.options.if_etag = etag;
        } else {
            write.options.base = Some(heads);
        }
        Ok(write.put(name, updated.to_string().into()).await?)
    }

    /// See [`SpaceClient::increment`].
    pub async fn increment(self, name: &str, pointer: &str, by: i64) -> Result<Written, SpaceError> {
        let write = self.queue([(name, Access::Increment)].into()).await;
        let (name, operation) = (name.to_owned(), Operation::Increment { pointer: pointer.to_owned(), by });
        write
            .send(Twice::Wrong, move |to, options| async move {
                to.client().operate(to.space(), &name, &operation, &options).await
            })
            .await
    }

    /// See [`SpaceClient::delete`].
    pub async fn delete(self, name: &str) -> Result<Option<Written>, SpaceError> {
        let write = self.queue([(name, Access::Exclusive)].into()).await;
        let name = name.to_owned();
        write
            .send(Twice::Harmless, move |to, options| async move {
                unless_absent(to.client().delete(to.space(), &name, &options).await)
            })
            .await
    }

    /// Waits for the earlier writes to these documents.
    pub(super) async fn queue(self, documents: BTreeMap<&str, Access>) -> ReadyWrite {
        let Self { space, options } = self;
        let queued_at = Instant::now();
        let turn = space.shared.writes.turn(space.space(), documents).await;
        // Otherwise the timeouts of queued writes would add up while the node is down.
        let left = space.retry_timeout.saturating_sub(queued_at.elapsed());
        ReadyWrite { space: space.clone().with_retry_timeout(left), options, turn }
    }
}

/// A write whose turn has come.
pub(super) struct ReadyWrite {
    space: SpaceClient,
    options: WriteOptions,
    turn: Turn,
}

/// What a write does if a second node applies it too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Twice {
    Harmless,
    /// It counts twice, or its condition fails although it was applied.
    Wrong,
}

impl ReadyWrite {
    /// Repeats the attempt with backoff, until its result is final or the retry timeout has passed.
    pub(super) async fn send<T, F>(
        self,
        twice: Twice,
        attempt: impl FnOnce(SpaceClient, WriteOptions) -> F + Clone,
    ) -> Result<T, SpaceError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let Self { space, options, turn } = self;
        let turn = Arc::new(turn);
        let request_id = options.request_id.clone().unwrap_or_default();
        let mut retries = Retries::new(space.retry_timeout);
        let mut to = space.clone();
        let mut uncertain = None;
        loop {
            let error = match space.shared.attempt(&turn, attempt.clone()(to.clone(), options.clone())).await
            {
                Ok(answer) => break Ok(answer),
                Err(error) if is_unexplained(&error) => {
                    break Err(SpaceError::PossiblyApplied { request_id, source: error });
                }
                Err(error) => error,
            };
            if !space.shared.is_worth_retrying(&error) || !retries.has_time() {
                // The last error says nothing about an earlier attempt, which may have reached another node.
                let source = uncertain.unwrap_or(error);
                break Err(match twice == Twice::Wrong && may_have_applied(&source) {
                    true => SpaceError::PossiblyApplied { request_id, source },
                    false => source.into(),
                });
            }
            if may_have_applied(&error) {
                // The next attempt may reach another node, or a restored one, which does not know the request ID.
                if twice == Twice::Wrong && uncertain.is_none() {
                    to = SpaceClient::new(space.client().for_replays(), space.space());
                }
                uncertain = Some(error);
            }
            retries.pause().await;
        }
    }

    async fn put(self, name: &str, json: Bytes) -> Result<Written, SpaceError> {
        let name = name.to_owned();
        let twice = if self.options.if_etag.is_some() { Twice::Wrong } else { Twice::Harmless };
        self.send(twice, move |to, options| async move {
            to.client().put(to.space(), &name, json, &options).await
        })
        .await
    }
}

/// Returns true for a proxy's server error that does not say that the node is out of reach for now.
fn is_unexplained(error: &ClientError) -> bool {
    matches!(error, ClientError::NotUnderstood { status: 500 | 501 | 505..=599, .. })
}

fn may_have_applied(error: &ClientError) -> bool {
    match error {
        ClientError::Lost { .. } | ClientError::TimedOut { .. } => true,
        ClientError::NotUnderstood { status, .. } => *status != 429,
        ClientError::Refused(problem) => problem.code == Code::Stopping,
        ClientError::Unreachable(_) | ClientError::BadRequest(_) => false,
    }
}
