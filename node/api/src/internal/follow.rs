//! A reconnecting watch that follows a space's change feed across node restarts. Every follower in Rust uses it.
//!
//! Delivery is at least once: no change is missed while the node keeps the same store. Each disconnect and reconnect is
//! logged once. If the store was replaced, the subscription reports this and can send every document again.
//!
//! A position has the form `STORE-COMMIT`, and is valid only in that store. A watch may begin with an initial state:
//! all current documents, followed by the marker `Synced`.

use std::time::Duration;

use crate::client::{Client, ClientError, Read, ReadOptions, Watch};
use crate::document::Document;
use crate::feed::{Change, FeedQuery, State, Update};
use crate::{Code, Heads, Position};
use tokio::sync::{mpsc::Sender, watch};

use super::backoff::Retries;

/// Updates buffered ahead of the consumer. When the buffer is full, reading pauses and the node holds further changes.
pub const DELIVERIES_MAX: usize = 64;

/// Most spaces that a message names.
const SPACES_NAMED_MAX: usize = 5;

/// An update for the consumer.
#[derive(Debug)]
pub enum Delivery {
    /// A document changed, or is being resent.
    Change(Change),
    /// The initial state is complete. Sent once for each initial state, and again after every document has been resent.
    Synced(Position),
    /// All changes up to this position have been sent.
    Reached(Position),
    /// The changes so far form a state of the node. Only a query with `hold` gets this, also before each `Synced`.
    State(State),
    /// A new initial state follows from this node, and replaces everything sent so far. See [`OtherStore::StartOver`].
    Reset { node: Option<String> },
    /// The state of the connection has changed.
    Link(Link),
}

/// News of a watch's connection, for a consumer that reports whether it is current.
#[derive(Debug)]
pub enum Link {
    /// The connection is lost, and the watch is reconnecting.
    Disconnected,
    /// The node has sent all that it holds, but still waits for its first sync or for expiring entries.
    Waiting,
    /// The watch is reconnecting for the catch-up requests up to this number.
    Reopened(u64),
    /// The changes that were missed without a connection have been sent.
    Resumed,
}

/// The action to take when the position belongs to another store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherStore {
    /// Fail with the node's error.
    End,
    /// Resend every document, including deleted ones, then continue.
    ResendAll,
    /// Send [`Delivery::Reset`] and the current state, then continue.
    StartOver,
}

/// The subject of a [`Subscription`].
#[derive(Clone)]
pub struct Feed<'client> {
    pub client: &'client Client,
    /// The command's name, for the log.
    pub command: &'static str,
    /// Writes one line of the log.
    pub log: fn(&str),
    pub space: String,
    pub query: FeedQuery,
    pub other_store: OtherStore,
    /// Time without a connection after which the subscription fails. With [`Duration::MAX`], it never does.
    pub retry_timeout: Duration,
}

/// A watch that reconnects.
pub struct Subscription<'client> {
    feed: Feed<'client>,
    watch: Watch<'client>,
    /// True if the watch could not resume from the query's position, and began with the current state.
    has_started_over: bool,
}

impl<'client> Feed<'client> {
    /// Makes one attempt to start the watch.
    pub async fn open(mut self) -> Result<Subscription<'client>, ClientError> {
        let mut has_started_over = false;
        // The node holds the marker back until its own first sync. This asks it to name the spaces that it waits for.
        self.query.waiting = self.query.initial;
        let watch = match self.watch(self.query.clone()).await {
            Err(error) if self.other_store == OtherStore::ResendAll && is_of_another_store(&error) => {
                self.report(&error);
                let mut query = self.query.clone();
                query.since = Some(self.first_position().await?.0);
                self.watch(query).await?
            }
            Err(error) if self.other_store == OtherStore::StartOver && is_of_another_store(&error) => {
                self.report(&error);
                has_started_over = true;
                self.watch_current_state().await?
            }
            outcome => outcome?,
        };
        Ok(Subscription { watch, feed: self, has_started_over })
    }

    async fn watch_current_state(&self) -> Result<Watch<'client>, ClientError> {
        let mut query = self.query.clone();
        query.since = None;
        self.watch(query).await
    }

    async fn watch(&self, query: FeedQuery) -> Result<Watch<'client>, ClientError> {
        let mut watch = self.client.follow(&self.space, query).await?;
        // Disable the client's own retries, so that a disconnect is reported immediately.
        watch.set_reconnect_timeout(Duration::ZERO);
        Ok(watch)
    }

    /// Returns the position before the first commit of the node's store.
    async fn first_position(&self) -> Result<Position, ClientError> {
        let mut query = FeedQuery::default();
        query.prefix.clone_from(&self.query.prefix);
        let now = self.watch(query).await?.position().map(ToString::to_string).unwrap_or_default();
        Ok(Position(format!("{}-0", now.split('-').next().unwrap_or_default())))
    }

    fn report(&self, error: &ClientError) {
        self.note(&error.to_string());
        if self.other_store == OtherStore::StartOver {
            return self.note("cannot resume from that position; reading the current state again");
        }
        self.note("cannot resume from that position; reporting every document again, including deleted ones");
        self.note(
            "documents that a restore lost and deletions that were pruned or erased are not reported, so drop the documents \
             that are missing",
        );
    }

    fn note(&self, text: &str) {
        (self.log)(&format!("{}: {text}", self.command));
    }
}

impl<'client> Subscription<'client> {
    /// The key of the node, if it names it.
    pub fn node(&self) -> Option<String> {
        self.watch.node().map(str::to_owned)
    }

    pub fn has_started_over(&self) -> bool {
        self.has_started_over
    }

    /// Returns true if the watch has resumed on a node that may report corrected values only after `Synced`.
    pub fn may_miss_corrections(&self) -> bool {
        self.feed.query.since.is_some() && !self.has_started_over && self.watch.is_correcting()
    }

    /// Ends the watch, and returns a feed that starts with the current state.
    pub fn without_position(mut self) -> Feed<'client> {
        self.feed.query.since = None;
        self.feed
    }

    /// Ends the watch, and returns its feed for a consumer that holds the state at `position` from an earlier run.
    pub fn replacing(mut self, position: String) -> Feed<'client> {
        self.feed.query.replaces = Some(position);
        self.feed
    }

    /// Sends updates until the receiver closes, the node returns a permanent error or it stays down for too long.
    pub async fn run(self, to: Sender<Delivery>) -> Result<(), ClientError> {
        self.run_with_catch_ups(to, watch::channel(0).1).await
    }

    /// Reconnects whenever the number of `catch_ups` grows, because only a new connection has a marker that follows
    /// every write so far.
    pub(crate) async fn run_with_catch_ups(
        mut self,
        to: Sender<Delivery>,
        mut catch_ups: watch::Receiver<u64>,
    ) -> Result<(), ClientError> {
        // Frequent requests must not keep a connection from reaching its marker.
        let mut has_marker = false;
        let mut marker_due = self.feed.query.initial;
        let mut has_data = false;
        let mut is_partial = false;
        let mut deliveries =
            Vec::from_iter(self.has_started_over.then(|| Delivery::Reset { node: self.node() }));
        deliveries.extend(self.watch.position().cloned().map(Delivery::Reached));
        loop {
            for delivery in deliveries.drain(..) {
                if to.send(delivery).await.is_err() {
                    return Ok(());
                }
            }

            let update = tokio::select! {
                update = self.watch.next_update() => update,
                Ok(()) = catch_ups.changed(), if has_marker => {
                    has_marker = false;
                    if let Some(position) = self.watch.position().cloned() {
                        self.watch.seek(position);
                    }
                    deliveries.push(Delivery::Link(Link::Reopened(*catch_ups.borrow_and_update())));
                    continue;
                }
            };
            has_marker |= matches!(update, Ok(Update::Synced(_) | Update::Waiting(_)));
            // The marker follows the expiry of the entries that were not sent again.
            if let Some(Update::Synced(position)) =
                update.as_ref().ok().filter(|_| self.feed.query.hold.is_some())
            {
                deliveries.push(Delivery::State(State::new(position.clone(), is_partial)));
            }
            match update {
                Ok(Update::State(state)) => {
                    is_partial = state.partial;
                    deliveries.push(Delivery::State(state));
                }
                Ok(Update::Synced(position)) if marker_due => {
                    marker_due = false;
                    deliveries.extend([Delivery::Synced(position.clone()), Delivery::Reached(position)]);
                }
                Ok(Update::Change(event)) => {
                    has_data = true;
                    // An entry's position may be ahead of the documents that were delivered.
                    let reached =
                        self.watch.position().filter(|position| **position == event.position).cloned();
                    deliveries.push(Delivery::Change(event));
                    deliveries.extend(reached.map(Delivery::Reached));
                }
                Ok(Update::Synced(position)) => {
                    deliveries.extend([Delivery::Reached(position), Delivery::Link(Link::Resumed)])
                }
                Ok(Update::Waiting(waiting)) if !waiting.spaces.is_empty() => {
                    let more = waiting.spaces.len().saturating_sub(SPACES_NAMED_MAX);
                    let more = if more > 0 { format!(" and {more} more spaces") } else { String::new() };
                    let named = waiting.spaces[..waiting.spaces.len().min(SPACES_NAMED_MAX)].join(", ");
                    self.feed.note(&format!("waiting for the first sync of {named}{more}"));
                    deliveries.push(Delivery::Link(Link::Waiting));
                }
                Ok(Update::Waiting(_)) => deliveries.push(Delivery::Link(Link::Waiting)),
                Ok(_) => {}
                Err(error) => {
                    // The consumer has a complete state. `replaces` keeps a new node that has not synced with any
                    // member from declaring its own state complete.
                    if has_data && !marker_due {
                        self.feed.query.replaces = self.watch.position().map(ToString::to_string);
                    }
                    if may_pass(&error) && to.send(Delivery::Link(Link::Disconnected)).await.is_err() {
                        return Ok(());
                    }
                    if self.reconnect_with_backoff(error).await? {
                        marker_due = self.feed.query.initial;
                        deliveries.extend(
                            (self.feed.other_store == OtherStore::StartOver)
                                .then(|| Delivery::Reset { node: self.node() }),
                        );
                    }
                }
            }
        }
    }

    /// Reconnects with backoff until it succeeds, the error is permanent or the retry timeout has passed. Returns true
    /// if it had to begin again.
    async fn reconnect_with_backoff(&mut self, mut error: ClientError) -> Result<bool, ClientError> {
        let waited = match error {
            ClientError::TimedOut { seconds, .. } => Duration::from_secs(seconds),
            _ => Duration::ZERO,
        };
        let mut retries = Retries::new(self.feed.retry_timeout.saturating_sub(waited));
        let mut is_other_store = false;
        loop {
            if self.feed.other_store != OtherStore::End && is_of_another_store(&error) {
                self.feed.report(&error);
                is_other_store = true;
            } else if !may_pass(&error) || !retries.has_time() {
                return Err(error);
            } else if retries.is_first() {
                let after = self.watch.position().map_or_else(|| "now".to_owned(), ToString::to_string);
                self.feed.note(&format!("{error}; reconnecting to resume after {after}"));
            }
            retries.pause().await;
            let attempt =
                if is_other_store { self.begin_again().await } else { self.watch.reconnect().await };
            match attempt {
                Ok(()) => {
                    self.feed.note(&format!("reconnected to {}", self.feed.client.address()));
                    return Ok(is_other_store);
                }
                Err(refused) => error = refused,
            }
        }
    }

    async fn begin_again(&mut self) -> Result<(), ClientError> {
        if self.feed.other_store == OtherStore::StartOver {
            self.watch = self.feed.watch_current_state().await?;
            return Ok(());
        }
        self.watch.seek(self.feed.first_position().await?);
        self.watch.reconnect().await
    }
}

/// Reads a value that was too large for its event: at the event's heads, or else the current one.
pub async fn read_version(
    client: &Client,
    space: &str,
    name: &str,
    heads: &Heads,
) -> Result<Document, ClientError> {
    let current = client.document(space, name).await;
    if heads.hashes().is_empty() || current.as_ref().map_or_else(may_pass, |current| current.heads == *heads)
    {
        return current;
    }
    match client
        .read(space, name, &ReadOptions { at: Some(heads.to_string()), ..ReadOptions::default() })
        .await
    {
        Ok(Read::Found(document)) => Ok(document),
        Err(error) if may_pass(&error) => Err(error),
        _ => current,
    }
}

/// Returns true if a node that has answered before may answer again. While it restarts, a proxy may send any of these.
pub fn may_pass(error: &ClientError) -> bool {
    error.is_transient() || matches!(error, ClientError::NotUnderstood { status: 404 | 408, .. })
}

/// Returns true if the node cannot resume from a position, as after a restore, a failover or a prune.
pub fn is_of_another_store(error: &ClientError) -> bool {
    error.problem().is_some_and(|problem| problem.code == Code::PositionOfAnotherStore)
}
