//! A feed: a watch that can also send the current state, values and expiring entries.
//!
//! The current state is sent in the order of the change feed, from position 0. There is therefore no gap between state
//! and changes, and an interrupted start resumes like any watch.
//!
//! The *marker* is the `synced` event, sent once when the watcher has caught up. The order is: past document changes,
//! expiring entries, the marker, then live changes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use starling_api::{
    Code,
    feed::{Change, FeedQuery, Update},
};
use starling_crdt::{id::Position, store::Timeline, view::Reader};

use super::{CurrentState, Event, Watch, entries::EntryWatch, log_end, spaces::Followed};
use crate::service::{Service, ServiceError, read::parse_value, readiness::CHECK_PERIOD, refused, report};

/// Larger values are left out of events, because clients limit an event's size.
const VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// An open feed. Made by [`Service::follow`].
#[non_exhaustive]
pub struct Feed {
    /// The position to resume from before the first update.
    pub began: Position,
    /// Each update, with a new position to resume from if there is one. It ends when a [`Watch`] would.
    pub updates: BoxStream<'static, (Update, Option<Position>)>,
    pub(crate) progress: Progress,
}

/// The progress of a feed past changes that it does not select.
pub(crate) struct Progress {
    reader: Reader,
    spaces: Followed,
    idle_at: Arc<AtomicU64>,
}

impl Progress {
    /// A position after `sent` that the feed has reached without an update. In a space that prunes, an idle watcher needs
    /// it to resume, because its own position becomes too old. `None` in other spaces.
    pub(crate) fn beyond(&self, sent: Position) -> Option<Position> {
        let commit = self.idle_at.load(Ordering::Relaxed);
        let never_pruned = matches!(self.spaces, Followed::One(space) if !self.reader.feed_start(space).is_ok_and(|start| start > 0));
        if commit <= sent.commit || never_pruned {
            return None;
        }
        Some(Timeline::load(self.reader.store()).ok()?.position(commit))
    }
}

impl Service {
    /// Follows the documents and expiring entries that a query selects. The feed includes `Update::Synced` even if the
    /// query does not ask for markers.
    pub fn follow(&self, space: &str, query: &FeedQuery) -> Result<Feed, ServiceError> {
        let parse = |text: &str| {
            text.parse().map_err(|_| refused(Code::BadPosition, format!("invalid position {text:?}")))
        };
        let since: Option<Position> = query.since.as_deref().map(parse).transpose()?;
        let mut watch = self.watch(space, query.prefix.as_deref(), since)?;
        let (mut began, position) = (watch.began, watch.began);
        if query.initial && since.is_none() {
            began = Timeline::load(watch.node.store())?.position(0);
            (watch.reached, watch.behind, watch.is_from_start) = (0, true, true);
            watch.current = Some(CurrentState::default());
        }
        let mut entries = query
            .entries
            .then(|| EntryWatch::new(watch.node.clone(), watch.spaces.clone(), watch.prefix.clone()));
        if let Some(entries) = entries.as_mut().filter(|_| query.initial || since.is_some()) {
            entries.resend();
        }
        let marker = if watch.awaits_sync() { Marker::AwaitingFirstSync } else { Marker::AwaitingEntries };
        let progress = Progress {
            reader: watch.node.reader().clone(),
            spaces: watch.spaces.clone(),
            idle_at: watch.idle_at.clone(),
        };
        let source = Source { watch, entries, values: query.values || query.initial, position, marker };
        let updates = stream::unfold(source, |mut source| async move {
            let update = source.next().await.inspect_err(log_end).ok()??;
            source.watch.caller.check_token().ok()?;
            Some((update, source))
        });
        let caller = self.clone();
        Ok(Feed { began, progress, updates: updates.take_until(async move { caller.ended().await }).boxed() })
    }
}

impl Watch {
    fn awaits_sync(&self) -> bool {
        let awaits =
            |space| self.node.host.readiness.is_unsynced(space) || self.node.awaits_sync(space).is_some();
        self.spaces.list().is_ok_and(|spaces| spaces.into_iter().any(awaits))
    }
}

struct Source {
    watch: Watch,
    entries: Option<EntryWatch>,
    values: bool,
    /// The position reported with the marker and with expiring entries. Once the watch has caught up, every change up
    /// to it has been delivered.
    position: Position,
    marker: Marker,
}

/// Progress towards the marker. On the marker, a client drops the entries that were not resent, so all of them must be
/// sent first.
#[derive(Clone, Copy)]
enum Marker {
    /// The node has not finished its first sync, so its documents are incomplete.
    AwaitingFirstSync,
    /// The node may still be fetching entries from its peers.
    AwaitingEntries,
    /// The marker is sent as soon as the pending entries have been.
    Due,
    Sent,
}

impl Source {
    async fn next(&mut self) -> Result<Option<(Update, Option<Position>)>, ServiceError> {
        loop {
            while self.watch.behind && self.watch.ready.is_empty() {
                self.watch.read_past().await?;
            }
            if let Some(event) = self.watch.ready.pop_front() {
                return self.document(event).await.map(Some);
            }
            if let Some(entries) = &mut self.entries
                && let Some(mut change) = entries.pop(self.position)?
            {
                change.value.take_if(|_| !self.values);
                return Ok(Some((Update::Change(change), None)));
            }
            // Nothing is ready to send. Advance the marker, or choose how long to wait before checking it again.
            let wait = match (self.marker, &mut self.entries) {
                (Marker::AwaitingFirstSync, _) if self.watch.awaits_sync() => Some(CHECK_PERIOD),
                (Marker::AwaitingFirstSync, _) => {
                    // Read the store again: the last changes of the first sync may not have reached this watch yet.
                    (self.marker, self.watch.behind) = (Marker::AwaitingEntries, true);
                    continue;
                }
                (Marker::AwaitingEntries, Some(entries)) => {
                    let remaining = self.watch.node.handle.entries().first_sync_remaining();
                    if remaining.is_zero() {
                        entries.compare_all();
                        self.marker = Marker::Due;
                        continue;
                    }
                    Some(remaining)
                }
                (Marker::AwaitingEntries | Marker::Due, _) => {
                    self.marker = Marker::Sent;
                    return Ok(Some((Update::Synced(report::position(self.position)), Some(self.position))));
                }
                (Marker::Sent, _) => None,
            };
            let entries = self.entries.as_mut();
            tokio::select! {
                event = self.watch.next_change() => match event {
                    Some(event) => self.watch.ready.push_front(event),
                    None => return Ok(None),
                },
                Some(()) = async { entries?.changed().await } => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
        }
    }

    async fn document(&mut self, event: Event) -> Result<(Update, Option<Position>), ServiceError> {
        if event.change.position.commit > self.position.commit {
            self.position = event.change.position;
        }
        let mut change = Change::from(report::watch_event(&event.change));
        change.space_name = self.watch.spaces.name(event.change.space);
        if let Some(entries) = &mut self.entries {
            entries.document_reported(event.change.space, &change.name);
        }
        if self.values && !change.deleted {
            let name = event.change.document;
            let read = self.watch.node.inspect(
                (event.change.space, Some(name.clone())),
                BTreeMap::new(),
                move |inspector| {
                    inspector.read(&name, None, None).map(|(value, heads)| (value.to_text(), heads))
                },
            );
            // The document may have changed again. That change follows with its own event.
            match read.await {
                Ok((text, heads)) => {
                    change.event.heads = report::heads(&heads);
                    change.value = (text.len() <= VALUE_BYTES_MAX).then(|| parse_value(&text)).transpose()?;
                }
                Err(error) if error.code() == Code::UnknownDocument => change.event.deleted = true,
                // The node has left one of several spaces.
                Err(error)
                    if error.code() == Code::UnknownSpace
                        && !matches!(self.watch.spaces, Followed::One(_)) => {}
                // Skip the value. If the watch ended instead, its client would resume at this document and fail again.
                Err(error) if matches!(error.code(), Code::StoreFailed | Code::Internal) => tracing::warn!(
                    event = "watch_value_unreadable",
                    document = change.name,
                    detail = error.0.detail,
                    "a watch event was sent without its value"
                ),
                Err(error) => return Err(error),
            }
        }
        Ok((Update::Change(change), event.completes.then_some(event.change.position)))
    }
}
