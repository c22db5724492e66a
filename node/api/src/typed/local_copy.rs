//! The task behind a follower: applies the deliveries of a reconnecting watch to the values that the follower shows.
//!
//! Changes are shown only once they form a state of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep_until;

use super::space::unless_absent;
use super::{SpaceClient, SpaceError};
use crate::ClientError;
use crate::feed::{Change, FeedQuery};
use crate::internal::failover::{Failover, absence};
use crate::internal::follow::{DELIVERIES_MAX, Delivery, Feed, Link, OtherStore, read_version};
use crate::internal::versions::Versions;

/// Checks that the value of a named document fits the follower's type.
type Check = fn(&str, &Value) -> Result<(), SpaceError>;

/// A document's new value, `None` for a deletion, or the reason why it cannot be shown.
type NewValue = Result<Option<Value>, SpaceError>;

/// When a follower shows its first values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Once the node's own copy is complete.
    Synced,
    /// Once the node has sent what it holds.
    Local,
}

/// What a follower gives its task.
pub(super) struct Task {
    pub(super) prefix: String,
    pub(super) start: Start,
    pub(super) check: Check,
    /// The number of calls of `catch_up`.
    pub(super) catch_ups_asked: watch::Receiver<u64>,
    /// The number of those that are answered.
    pub(super) catch_ups_done: watch::Sender<u64>,
}

/// What a follower shows.
#[derive(Default)]
pub(super) struct State {
    /// The last value of each document that passed the check.
    pub(super) values: BTreeMap<String, Value>,
    pub(super) errors: BTreeMap<String, Arc<SpaceError>>,
    pub(super) has_initial_state: bool,
    pub(super) is_current: bool,
    pub(super) is_partial: bool,
    pub(super) stopped_by: Option<Arc<ClientError>>,
}

impl State {
    /// Returns true if anything changed.
    fn apply(&mut self, name: String, new: NewValue) -> bool {
        let had_error = self.errors.remove(&name).is_some();
        let differs = match new {
            Ok(Some(value)) if self.values.get(&name) == Some(&value) => false,
            Ok(Some(value)) => {
                self.values.insert(name, value);
                true
            }
            Ok(None) => self.values.remove(&name).is_some(),
            Err(error) => {
                self.errors.insert(name, Arc::new(error));
                true
            }
        };
        differs || had_error
    }
}

/// Keeps `state` current until its last receiver is dropped or the node refuses for good.
pub(super) async fn run(space: SpaceClient, task: Task, state: watch::Sender<State>) {
    let space = space.with_retry_timeout(Duration::MAX);
    tokio::select! {
        () = state.closed() => {}
        outcome = follow(&space, &task, &state) => {
            // Dropping the sender wakes the receivers.
            state.send_if_modified(|state| {
                state.stopped_by = outcome.err().map(Arc::new);
                false
            });
        }
    }
}

async fn follow(space: &SpaceClient, task: &Task, state: &watch::Sender<State>) -> Result<(), ClientError> {
    let mut query =
        FeedQuery { prefix: Some(task.prefix.clone()), initial: true, entries: true, ..FeedQuery::default() };
    query.set_hold(space.hold);
    let feed = Feed {
        client: space.client(),
        command: "follow",
        log: |_| {},
        space: space.space().to_owned(),
        query,
        other_store: OtherStore::StartOver,
        retry_timeout: Duration::MAX,
    };
    let subscription = space.retry(|| feed.clone().open()).await?;
    let copy = LocalCopy {
        space,
        task,
        state,
        failover: Failover::new(subscription.node(), None, feed.log),
        versions: Versions::default(),
        incoming: BTreeMap::new(),
        staged: BTreeMap::new(),
        is_partial: false,
        unconfirmed: BTreeSet::new(),
        has_caught_up: false,
        is_node_waiting: false,
        catch_ups_opened: 0,
        catch_ups_reached: 0,
    };
    let (to, deliveries) = mpsc::channel(DELIVERIES_MAX);
    tokio::join!(subscription.run_with_catch_ups(to, task.catch_ups_asked.clone()), copy.run(deliveries)).0
}

struct LocalCopy<'a> {
    space: &'a SpaceClient,
    task: &'a Task,
    state: &'a watch::Sender<State>,
    failover: Failover<String>,
    /// The versions of the values that are shown.
    versions: Versions,
    /// The latest change to each document since the node's last state.
    incoming: BTreeMap<String, Change>,
    /// The changes up to that state that are not shown yet.
    staged: BTreeMap<String, Change>,
    is_partial: bool,
    /// The names that are gone unless the initial state sends them again.
    unconfirmed: BTreeSet<String>,
    has_caught_up: bool,
    is_node_waiting: bool,
    /// The catch-up requests that preceded the current connection.
    catch_ups_opened: u64,
    /// Those that preceded the last connection that reached its marker.
    catch_ups_reached: u64,
}

impl LocalCopy<'_> {
    async fn run(mut self, mut deliveries: mpsc::Receiver<Delivery>) {
        let mut batch = Vec::new();
        loop {
            let review_at = self.failover.review_at().filter(|_| self.has_caught_up);
            tokio::select! {
                count = deliveries.recv_many(&mut batch, DELIVERIES_MAX) => if count == 0 { return },
                () = sleep_until(review_at.unwrap_or_else(Instant::now).into()), if review_at.is_some() => self.review().await,
            }
            for delivery in take(&mut batch) {
                self.receive(delivery).await;
            }
            self.publish().await;
        }
    }

    async fn receive(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Change(change) => drop(self.incoming.insert(change.name.clone(), change)),
            Delivery::State(state) => {
                take(&mut self.incoming).into_values().for_each(|change| self.stage(change));
                self.is_partial = state.partial;
            }
            Delivery::Synced(_) => self.finish_state().await,
            Delivery::Reset { node } => self.begin_state(node).await,
            Delivery::Link(Link::Disconnected) => self.pause().await,
            Delivery::Link(Link::Resumed) => self.reach_marker(false),
            // An unfinished state may add to the values that are shown, but never replace them.
            Delivery::Link(Link::Waiting)
                if self.task.start == Start::Local && self.unconfirmed.is_empty() =>
            {
                self.reach_marker(true)
            }
            Delivery::Link(Link::Reopened(catch_ups)) => self.catch_ups_opened = catch_ups,
            Delivery::Link(Link::Waiting) | Delivery::Reached(_) => {}
        }
    }

    fn reach_marker(&mut self, is_node_waiting: bool) {
        self.has_caught_up = true;
        self.is_node_waiting = is_node_waiting;
        self.catch_ups_reached = self.catch_ups_opened;
    }

    fn stage(&mut self, change: Change) {
        let name = change.name.clone();
        self.unconfirmed.remove(&name);
        let shown = self.versions.documents.get(&name).map(|(heads, _)| heads.clone());
        if let Some(change) = self.failover.admit(&name, shown, change) {
            self.staged.insert(name, change);
        }
    }

    /// Shows what has arrived, and holds further changes until the watch has caught up again.
    async fn pause(&mut self) {
        self.publish().await;
        self.has_caught_up = false;
    }

    async fn begin_state(&mut self, node: Option<String>) {
        self.pause().await;
        self.incoming.clear();
        self.staged.clear();
        self.failover.begin_state(node);
        let state = self.state.borrow();
        // An initial state has no deletions, so the same node's earlier ones still hold.
        let with_deletions = self.versions.documents.keys().filter(|_| self.failover.is_switching());
        self.unconfirmed =
            state.values.keys().chain(state.errors.keys()).chain(with_deletions).cloned().collect();
    }

    async fn finish_state(&mut self) {
        for name in take(&mut self.unconfirmed) {
            self.stage(absence(self.space.space(), name));
        }
        self.review().await;
        self.reach_marker(false);
    }

    async fn review(&mut self) {
        self.staged.extend(self.failover.review(self.space.client()).await);
    }

    /// Shows the staged changes, if the watch has caught up.
    async fn publish(&mut self) {
        if !self.has_caught_up {
            return self.mark_behind();
        }
        let mut updates = Vec::new();
        for (name, change) in take(&mut self.staged) {
            self.versions.record(&name, &change);
            updates.push((name, self.new_value(change).await));
        }
        self.state.send_if_modified(|state| {
            let mut has_changed = !state.has_initial_state || state.is_partial != self.is_partial;
            state.is_partial = self.is_partial;
            for (name, new) in updates {
                has_changed |= state.apply(name, new);
            }
            state.has_initial_state = true;
            state.is_current = !self.failover.is_active() && !self.is_node_waiting;
            has_changed
        });
        if !self.failover.is_active() {
            self.task.catch_ups_done.send_replace(self.catch_ups_reached);
        }
    }

    fn mark_behind(&self) {
        self.state.send_if_modified(|state| {
            state.is_current = false;
            // `follow` waits for as long as the initial state makes progress.
            !state.has_initial_state
        });
    }

    async fn new_value(&self, Change { event, value, .. }: Change) -> NewValue {
        let value = match value {
            _ if event.deleted => None,
            Some(value) => Some(value),
            // The value was too large for its event.
            None => {
                self.mark_behind();
                let read =
                    || read_version(self.space.client(), self.space.space(), &event.name, &event.heads);
                unless_absent(self.space.retry(read).await)?.map(|document| document.value)
            }
        };
        value.map(|value| (self.task.check)(&event.name, &value).map(|()| value)).transpose()
    }
}
