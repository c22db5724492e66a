//! Follows a space's change feed across node restarts.
//!
//! Delivery is at least once: no change is missed while the node keeps the same store. Each disconnect and reconnect is
//! logged once. If the store was replaced, the follower reports this and can resend every document.

use std::time::Duration;

use starling_api::client::{ClientError, Watch};
use starling_api::document::WatchEvent;
use starling_api::feed::{Change, FeedQuery, Update};
use starling_api::listing::{Item, ListingQuery};
use starling_api::{Client, Code, Position, fleet};
use tokio::sync::mpsc::Sender;

use crate::backoff::{Backoff, is_transient, random};
use crate::connect::Session;
use crate::failure::Failure;
use crate::output::note;

/// Backoff between reconnection attempts.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), most: Duration::from_secs(5) };

/// An update for the consumer.
#[derive(Debug)]
pub(super) enum Delivery {
    /// A document changed, or is being resent.
    Change(Change),
    /// The initial state is complete. Sent once, and only with `--initial`.
    Synced(Position),
    /// All changes up to this position have been sent.
    Reached(Position),
}

/// The action to take when the position belongs to another store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherStore {
    /// Fail with the node's error.
    End,
    /// Resend every document, including deleted ones, then continue.
    ResendAll,
}

/// A watch that reconnects.
pub(super) struct Follower<'session> {
    session: &'session Session,
    space: String,
    query: FeedQuery,
    other_store: OtherStore,
    watch: Watch<'session>,
    /// Set when every document must be resent before the watch continues.
    resend_all: bool,
}

impl<'session> Follower<'session> {
    /// Starts the watch. Fails without retrying if the node is unreachable.
    pub(super) async fn open(
        session: &'session Session,
        space: String,
        query: FeedQuery,
        other_store: OtherStore,
    ) -> Result<Self, Failure> {
        let (watch, resend_all) = match watch(&session.client, &space, query.clone()).await {
            Err(error) if other_store == OtherStore::ResendAll && is_of_another_store(&error) => {
                report_resend(&error);
                (watch(&session.client, &space, from_now(&query)).await?, true)
            }
            outcome => (outcome?, false),
        };
        Ok(Self { session, space, query, other_store, watch, resend_all })
    }

    /// Sends updates until the receiver closes or the node returns a permanent error.
    pub(super) async fn run(mut self, to: Sender<Delivery>) -> Result<(), Failure> {
        let (mut begins, mut marker_due) = (true, self.query.initial);
        loop {
            if std::mem::take(&mut self.resend_all) {
                if !self.list(&to).await? {
                    return Ok(());
                }
                begins = true;
            }
            if std::mem::take(&mut begins)
                && let Some(position) = self.watch.position()
                && to.send(Delivery::Reached(position.clone())).await.is_err()
            {
                return Ok(());
            }
            match self.watch.next_update().await {
                Ok(Update::Synced(position)) if marker_due => {
                    marker_due = false;
                    if to.send(Delivery::Synced(position.clone())).await.is_err()
                        || to.send(Delivery::Reached(position)).await.is_err()
                    {
                        return Ok(());
                    }
                }
                Ok(Update::Change(event)) => {
                    // Only the last event of a commit carries its position.
                    let reached =
                        self.watch.position().filter(|position| **position == event.position).cloned();
                    if to.send(Delivery::Change(event)).await.is_err() {
                        return Ok(());
                    }
                    if let Some(position) = reached
                        && to.send(Delivery::Reached(position)).await.is_err()
                    {
                        return Ok(());
                    }
                }
                Ok(_) => {}
                Err(error) => self.reconnect_with_backoff(error).await?,
            }
        }
    }

    /// Reconnects with backoff until it succeeds or the error is permanent.
    async fn reconnect_with_backoff(&mut self, mut error: ClientError) -> Result<(), Failure> {
        let mut failures = 0;
        loop {
            if self.other_store == OtherStore::ResendAll && is_of_another_store(&error) {
                report_resend(&error);
                self.resend_all = true;
                match watch(&self.session.client, &self.space, from_now(&self.query)).await {
                    Ok(watch) => self.watch = watch,
                    Err(refused) => {
                        error = refused;
                        continue;
                    }
                }
                return Ok(());
            }
            if !is_transient(&error) {
                return Err(error.into());
            }
            failures += 1;
            if failures == 1 {
                let after = self.watch.position().map_or_else(|| "now".to_owned(), ToString::to_string);
                note(&format!("watch: {error}; reconnecting to resume after {after}"));
            }
            tokio::time::sleep(RETRY.pause(failures, random())).await;
            match self.watch.reconnect().await {
                Ok(()) => {
                    note(&format!("watch: reconnected to {}", self.session.address));
                    return Ok(());
                }
                Err(refused) => error = refused,
            }
        }
    }

    /// Sends every document, including deleted ones. Returns false if the receiver has closed.
    async fn list(&mut self, to: &Sender<Delivery>) -> Result<bool, Failure> {
        let Some(position) = self.watch.position().cloned() else { return Ok(true) };
        let spaces = match self.session.client.space(&self.space).await {
            Err(_) if fleet::is_pattern(&self.space) => {
                let all = self.session.client.spaces().await?.items.into_iter();
                all.filter(|space| fleet::matches(&self.space, &space.name))
                    .map(|space| (space.id, Some(space.name)))
                    .collect()
            }
            found => vec![(found?.id, None)],
        };
        for space in &spaces {
            if !self.list_space(to, space, &position).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends the documents of one space, given by its ID and the name to report.
    async fn list_space(
        &self,
        to: &Sender<Delivery>,
        (space, name): &(String, Option<String>),
        position: &Position,
    ) -> Result<bool, Failure> {
        let mut query = ListingQuery::default();
        (query.prefix, query.values) = (self.query.prefix.clone(), self.query.values || self.query.initial);
        (query.deleted, query.entries) = (true, true);
        let mut failures = 0;
        loop {
            let page = match self.session.client.list(space, &query).await {
                Err(error) if is_transient(&error) => {
                    failures += 1;
                    if failures == 1 {
                        note(&format!("watch: {error}; reconnecting"));
                    }
                    tokio::time::sleep(RETRY.pause(failures, random())).await;
                    continue;
                }
                page => page?,
            };
            failures = 0;
            for item in page.items {
                let mut change = event(space, item, position);
                change.space_name.clone_from(name);
                if to.send(Delivery::Change(change)).await.is_err() {
                    return Ok(false);
                }
            }
            query.after = page.next;
            if query.after.is_none() {
                return Ok(true);
            }
        }
    }
}

async fn watch<'session>(
    client: &'session Client,
    space: &str,
    query: FeedQuery,
) -> Result<Watch<'session>, ClientError> {
    let mut watch = client.follow(space, query).await?;
    // Disable the client's own retries, so that a disconnect is reported immediately.
    watch.set_patience(Duration::ZERO);
    Ok(watch)
}

fn from_now(query: &FeedQuery) -> FeedQuery {
    let mut now = query.clone();
    (now.since, now.initial, now.values) = (None, false, query.values || query.initial);
    now
}

fn event(space: &str, item: Item, position: &Position) -> Change {
    let mut change = Change::from(WatchEvent {
        space: space.to_owned(),
        name: item.document.name,
        heads: item.document.heads,
        author: item.document.author,
        position: position.clone(),
        deleted: item.document.deleted,
    });
    (change.value, change.ttl_ms) = (item.value, item.ttl_ms);
    change
}

fn is_of_another_store(error: &ClientError) -> bool {
    error.problem().is_some_and(|problem| problem.code == Code::PositionOfAnotherStore)
}

fn report_resend(error: &ClientError) {
    note(&format!("watch: {error}"));
    note("watch: cannot resume from that position; reporting every document again, including deleted ones");
    note(
        "watch: deletions that were pruned or erased are not reported, so drop the documents that are missing",
    );
}
