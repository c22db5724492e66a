//! A feed: a watch that can also send the current state, values and expiring entries.
//!
//! The current state is sent in the order of the change feed, from position 0. There is therefore no gap between state
//! and changes, and an interrupted start resumes like any watch.
//!
//! The *marker* is the `synced` event, sent once when the watcher has caught up. The order is: past document changes,
//! expiring entries, the marker, then live changes. With `hold`, the feed also announces [states](super::states).

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use starling_api::{
    Code,
    feed::{Change, FeedQuery, State, Update, Waiting},
};
use starling_crdt::base::id::{Position, SpaceId};
use starling_crdt::replica::DocumentChange;
use starling_crdt::store::Timeline;
use starling_crdt::view::Reader;

use super::{
    CurrentState, Event, Watch,
    entries::EntryWatch,
    log_end,
    positions::Positions,
    prefetch::Prefetch,
    selection::{Earlier, Selection},
    spaces::Followed,
    states::{States, Verdict},
};
use crate::service::{Service, ServiceError, read::parse_value, report};

/// Larger values are left out of events, because clients limit an event's size.
const VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Time for which a space that has not admitted this node holds back the marker of a pattern's other spaces.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(10);

/// Interval at which a feed looks whether the expiring entries have arrived.
const ENTRIES_PERIOD: Duration = Duration::from_millis(250);

/// An open feed. Made by [`Service::follow`].
#[non_exhaustive]
pub struct Feed {
    /// The position to resume from before the first update.
    pub began: Position,
    /// Each update, with a new position to resume from if there is one. It ends when a [`Watch`] would.
    pub updates: BoxStream<'static, (Update, Option<Position>)>,
}

/// A feed in which the values of documents are still JSON text.
pub(crate) struct TextFeed {
    pub(crate) began: Position,
    pub(crate) updates: BoxStream<'static, Step>,
    pub(crate) progress: Progress,
    pub(crate) positions: Positions,
    pub(crate) node: starling_crdt::base::id::AuthorKey,
    /// True if corrected values may follow the marker.
    pub(crate) is_correcting: bool,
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
        let TextFeed { began, updates, .. } = self.follow_text(space, query)?;
        let parsed = updates.scan((), |(), step| std::future::ready(step.parsed().inspect_err(log_end).ok()));
        Ok(Feed { began, updates: parsed.boxed() })
    }

    /// Like [`Service::follow`], without parsing the values.
    pub(crate) fn follow_text(&self, space: &str, query: &FeedQuery) -> Result<TextFeed, ServiceError> {
        let selection = query.filter.as_deref().map(Selection::new).transpose()?;
        // `state` is the position at which the current state is taken. A cursor from inside that state names it too, so
        // that a resumed feed continues the same state.
        let (since, state) = query.since.as_deref().map(Positions::parse).transpose()?.unzip();
        let mut state = state.flatten();
        let mut watch = self.watch(space, query.prefix.as_deref(), state.or(since))?;
        let states = query.hold.as_deref().map(States::new).transpose()?;
        watch.has_states = states.is_some();
        let mut began = since.unwrap_or(watch.began);
        let position = watch.began;
        let is_fresh = query.initial && since.is_none();
        if is_fresh {
            began = Timeline::load(watch.node.store())?.position(0);
            state = Some(position);
        }
        if let Some(state) = state {
            watch.reached = began.commit;
            watch.opened = state.commit;
            watch.behind = true;
            watch.is_from_start = true;
            watch.current = Some(CurrentState::default());
        }
        let mut entries = query
            .entries
            .then(|| EntryWatch::new(watch.node.clone(), watch.spaces.clone(), watch.prefix.clone()));
        match &mut entries {
            Some(entries) if query.initial || since.is_some() => entries.resend(),
            Some(entries) if query.present || selection.is_some() => entries.list_present(),
            _ => {}
        }
        let replaced = query.replaces.as_deref().map(Positions::parse).transpose()?;
        let replaces_other = replaced.is_some_and(|(position, _)| {
            !starling_crdt::base::id::is_of_store(position, watch.node.store().store_id())
        });
        let watcher = match (replaces_other, since.is_some() && state.is_none()) {
            (true, _) => Watcher::OfOtherStore,
            (false, true) => Watcher::Resumed,
            (false, false) => Watcher::New,
        };
        // The wait has only just begun, so it is not long yet.
        let marker = if watch.awaited(watcher, false).is_some() {
            Marker::AwaitingFirstSync(watcher)
        } else {
            Marker::AwaitingEntries
        };
        let progress = Progress {
            reader: watch.node.reader().clone(),
            spaces: watch.spaces.clone(),
            idle_at: watch.idle_at.clone(),
        };
        let positions = Positions { state };
        let node = watch.node.key();
        let is_correcting = watch.is_correcting;
        let ended = watch.ended();
        let source = Source {
            watch,
            states,
            entries,
            must_scan: selection.is_some() && !is_fresh,
            selection,
            earlier: if is_fresh { Earlier::Known } else { Earlier::Unknown },
            values: query.values || query.initial,
            sends_present: query.present,
            position,
            positions,
            marker,
            began_at: Instant::now(),
            waiting: query.waiting.then(Waiting::default),
            held: None,
            prefetch: Prefetch::default(),
            ready: VecDeque::new(),
        };
        let updates = stream::unfold(source, |mut source| async move {
            let update = source.next().await.inspect_err(log_end).ok()??;
            source.watch.caller.check_token().ok()?;
            Some((update, source))
        });
        Ok(TextFeed {
            node,
            is_correcting,
            began,
            progress,
            positions,
            updates: updates.take_until(ended).boxed(),
        })
    }
}

/// What a watcher already holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Watcher {
    New,
    /// A state from this store.
    Resumed,
    /// A state from another store, which an empty one must not replace.
    OfOtherStore,
}

impl Watch {
    /// The spaces whose first sync the marker waits for, if it waits.
    ///
    /// If some of a pattern's spaces are synced, others can count as added later: for a resumed watcher all of them, and
    /// for a new one those that have not admitted this node, once the wait `is_long`.
    fn awaited(&self, watcher: Watcher, is_long: bool) -> Option<Vec<SpaceId>> {
        if self.node.allows_stale {
            return None;
        }
        let replaces_other = watcher == Watcher::OfOtherStore;
        let freshness = self.node.freshness();
        let all = self.spaces.list().unwrap_or_default();
        let awaits = |space: &SpaceId| !freshness.of(*space).is_complete(replaces_other);
        let mut awaited = Vec::from_iter(all.iter().copied().filter(awaits));
        match watcher {
            _ if awaited.len() == all.len() => {}
            Watcher::Resumed => awaited.clear(),
            Watcher::New if is_long => awaited.retain(|space| {
                !self.node.reader().space(*space).is_ok_and(|record| record.ticket.is_some())
            }),
            Watcher::New | Watcher::OfOtherStore => {}
        }
        // A store without any of the spaces proves nothing about them.
        (!awaited.is_empty() || (replaces_other && all.is_empty())).then_some(awaited)
    }
}

struct Source {
    watch: Watch,
    states: Option<States>,
    entries: Option<EntryWatch>,
    /// The value filter. It remembers the names that match, so that it can report those that stop matching.
    selection: Option<Selection>,
    /// True until the selection knows what matched when the watch began.
    must_scan: bool,
    /// Says whether the filter knows if the value that a change replaces had matched. It does not while a watch that
    /// did not start with the current state catches up. `Absent` is used where the watcher has no value yet.
    earlier: Earlier,
    values: bool,
    sends_present: bool,
    /// The position reported with the marker and with expiring entries. Once the watch has caught up, every change up
    /// to it has been delivered.
    position: Position,
    positions: Positions,
    marker: Marker,
    began_at: Instant,
    /// The last reasons that were sent for holding back the marker. `None` if the watcher has not asked for them.
    waiting: Option<Waiting>,
    /// The latest selected change of the commit in progress. A filter may drop the rest, which makes it the last.
    held: Option<(Change, Option<Arc<str>>)>,
    prefetch: Prefetch,
    /// At most two document events.
    ready: VecDeque<Step>,
}

/// One item of a [`TextFeed`].
pub(crate) struct Step {
    pub(crate) update: Update,
    /// The position that it completes.
    pub(crate) id: Option<Position>,
    /// The value of a changed document, which `update` lacks.
    pub(crate) text: Option<Arc<str>>,
}

impl From<Update> for Step {
    fn from(update: Update) -> Self {
        Self { update, id: None, text: None }
    }
}

impl Step {
    fn parsed(mut self) -> Result<(Update, Option<Position>), ServiceError> {
        if let (Update::Change(change), Some(text)) = (&mut self.update, &self.text) {
            change.value = Some(parse_value(text)?);
        }
        Ok((self.update, self.id))
    }
}

/// Progress towards the marker. On the marker, a client drops the entries that were not resent, so all of them must be
/// sent first.
#[derive(Clone, Copy)]
enum Marker {
    /// The node has not finished its first sync, so its documents are incomplete.
    AwaitingFirstSync(Watcher),
    /// The node may still be fetching entries from its peers.
    AwaitingEntries,
    /// The marker is sent as soon as the pending entries have been.
    Due,
    Sent,
}

impl Source {
    async fn next(&mut self) -> Result<Option<Step>, ServiceError> {
        if let Some(change) = self.next_present().await? {
            return Ok(Some(Update::Present(change).into()));
        }
        if let Some(selection) = self.selection.as_mut().filter(|_| self.must_scan) {
            selection.scan(&self.watch).await?;
            // The scan may have seen changes that the watcher has not, so they are read as part of catching up.
            self.must_scan = false;
            self.watch.behind = true;
        }
        loop {
            if let Some(step) = self.ready.pop_front() {
                return Ok(Some(step));
            }
            while self.watch.behind && self.watch.ready.is_empty() {
                self.watch.read_past().await?;
            }
            if self.values || self.selection.is_some() {
                self.prefetch.advance(&self.watch.node, &self.watch.ready).await?;
            }
            if let Some(event) = self.watch.ready.pop_front() {
                self.document(event).await?;
                continue;
            }
            self.earlier = Earlier::Known;
            if let Some(change) = self.next_entry().await? {
                self.states.iter_mut().for_each(|states| states.on_event(None));
                return Ok(Some(Update::Change(change).into()));
            }
            let verdict = self.states.as_mut().map(|states| states.decide(&mut self.watch)).transpose()?;
            self.watch.is_holding = matches!(verdict, Some(Verdict::Hold { .. }));
            match verdict {
                Some(Verdict::Behind) => {
                    self.watch.behind = true;
                    continue;
                }
                Some(Verdict::State { is_partial }) => {
                    let state = State::new(report::position(self.position), is_partial);
                    return Ok(Some(Step {
                        update: Update::State(state),
                        id: Some(self.position),
                        text: None,
                    }));
                }
                Some(Verdict::Hold { has_begun: true }) => return Ok(Some(Update::Holding.into())),
                Some(Verdict::Hold { .. } | Verdict::Unchanged) | None => {}
            }
            // Nothing is ready to send. Advance the marker, or wait and check it again.
            let mut reports = self.watch.node.handle.recovery().all_freshness().subscribe();
            let is_long = self.began_at.elapsed() >= ADMISSION_WAIT_MAX;
            let awaited = match self.marker {
                Marker::AwaitingFirstSync(watcher) => self.watch.awaited(watcher, is_long),
                _ => None,
            };
            match self.marker {
                _ if self.watch.is_holding => {}
                Marker::AwaitingFirstSync(_) if awaited.is_none() => {
                    // Read the store again: the last changes of the first sync may not have reached this watch yet.
                    self.marker = Marker::AwaitingEntries;
                    self.watch.behind = true;
                    continue;
                }
                Marker::AwaitingEntries if self.entries.as_mut().is_none_or(EntryWatch::settle) => {
                    self.marker = Marker::Due;
                    continue;
                }
                Marker::Due => {
                    self.marker = Marker::Sent;
                    let update = Update::Synced(report::position(self.position));
                    return Ok(Some(Step { update, id: Some(self.position), text: None }));
                }
                Marker::AwaitingFirstSync(_) | Marker::AwaitingEntries => {
                    if let Some(waiting) = self.new_reasons(awaited.as_deref())? {
                        return Ok(Some(Update::Waiting(waiting).into()));
                    }
                }
                Marker::Sent => {}
            }
            let entries = self.entries.as_mut();
            let period = self.states.as_ref().and_then(States::period);
            tokio::select! {
                event = self.watch.next_change() => {
                    let Some(event) = event else { return Ok(None) };
                    self.watch.ready.push_front(event);
                    if self.states.is_some() {
                        self.watch.skip_ahead();
                    }
                }
                () = async { tokio::time::sleep(period.unwrap_or_default()).await }, if period.is_some() => {}
                Some(()) = async { entries?.changed().await } => {}
                Ok(()) = reports.changed(), if awaited.is_some() => {}
                () = tokio::time::sleep(ADMISSION_WAIT_MAX.saturating_sub(self.began_at.elapsed())), if awaited.is_some() && !is_long => {}
                () = tokio::time::sleep(ENTRIES_PERIOD), if matches!(self.marker, Marker::AwaitingEntries) => {}
            }
        }
    }

    /// The reasons for holding back the marker, if the watcher wants them and they have changed.
    fn new_reasons(&mut self, awaited: Option<&[SpaceId]>) -> Result<Option<Waiting>, ServiceError> {
        let Some(sent) = &mut self.waiting else { return Ok(None) };
        let names = self.watch.node.space_names()?;
        let mut reasons = Waiting::default();
        reasons.spaces =
            awaited.into_iter().flatten().filter_map(|space| names.get(space)).cloned().collect();
        reasons.entries = awaited.is_none();
        Ok((std::mem::replace(sent, reasons.clone()) != reasons).then_some(reasons))
    }

    async fn next_present(&mut self) -> Result<Option<Change>, ServiceError> {
        while let Some(entries) = &mut self.entries
            && let Some(change) = entries.pop_present(self.position)?
        {
            if let Some(change) = self.select(change, Earlier::Absent).await?.filter(|_| self.sends_present) {
                return Ok(Some(change));
            }
        }
        Ok(None)
    }

    async fn next_entry(&mut self) -> Result<Option<Change>, ServiceError> {
        while let Some(entries) = &mut self.entries
            && let Some(change) = entries.pop(self.position)?
        {
            if let Some(change) = self.select(change, Earlier::Known).await? {
                return Ok(Some(change));
            }
        }
        Ok(None)
    }

    async fn select(&mut self, change: Change, earlier: Earlier) -> Result<Option<Change>, ServiceError> {
        match &mut self.selection {
            Some(selection) => selection.select(&self.watch.node, change, earlier).await,
            None => Ok(Some(change)),
        }
    }

    /// Queues the events that a document's change releases.
    async fn document(&mut self, Event { change: stored, completes }: Event) -> Result<(), ServiceError> {
        let DocumentChange { position, space, .. } = stored;
        if position.commit > self.position.commit {
            self.position = position;
        }
        let mut change = Change::from(report::watch_event(&stored));
        change.space_name = self.watch.spaces.name(stored.space);
        if let Some(entries) = &mut self.entries {
            entries.document_reported(stored.space, &change.name);
        }
        let mut text = None;
        if (self.values || self.selection.is_some()) && !change.deleted {
            text = self.read_value(stored, &mut change).await?;
        }
        if self.selection.is_some() {
            change.value = text.as_deref().map(parse_value).transpose()?;
        }
        let is_state = self.positions.state.is_some_and(|state| position.commit <= state.commit);
        let earlier = if is_state { Earlier::Absent } else { self.earlier };
        if let Some(mut change) = self.select(change, earlier).await? {
            self.states.iter_mut().for_each(|states| states.on_event(Some(space)));
            change.value = None;
            text.take_if(|text| !self.values || change.deleted || text.len() > VALUE_BYTES_MAX);
            // Resuming after this commit would skip the rest of it, so its other events carry the commit before.
            self.release(Position { commit: position.commit.saturating_sub(1), ..position }, None);
            self.held = Some((change, text));
        }
        if completes {
            // A watcher of states resumes after one, or inside the first.
            let is_inside = self.positions.state.is_some_and(|state| position.commit < state.commit);
            self.release(position, (self.states.is_none() || is_inside).then_some(position));
        }
        Ok(())
    }

    fn release(&mut self, position: Position, id: Option<Position>) {
        if let Some((mut change, text)) = self.held.take() {
            change.event.position = starling_api::Position(self.positions.text(position));
            self.ready.push_back(Step { update: Update::Change(change), id, text });
        }
    }

    /// Reads the document's latest value, and gives its event the matching heads. The events that lead up to a state get
    /// the value at their own heads.
    async fn read_value(
        &mut self,
        stored: DocumentChange,
        change: &mut Change,
    ) -> Result<Option<Arc<str>>, ServiceError> {
        let name = stored.document;
        let mut prefetched = self.prefetch.take(stored.space, &name);
        let is_exact = self.states.is_some() && !self.watch.behind;
        if is_exact && prefetched.as_ref().is_none_or(|value| value.heads != stored.heads) {
            prefetched = self.watch.node.recent_text(stored.space, name.clone(), stored.heads).await;
            // The next page then has the document's later change, and ends in a state.
            self.watch.behind = prefetched.is_none();
        }
        let read = match prefetched {
            Some(value) => Ok(value),
            None => self.watch.node.allow_stale().current_text(stored.space, name).await,
        };
        // The document may have changed again. That change follows with its own event.
        match read {
            Ok(rendered) => {
                change.event.heads = report::heads(&rendered.heads);
                return Ok(Some(rendered.text));
            }
            Err(error) if error.code() == Code::UnknownDocument => change.event.deleted = true,
            // The node has left one of several spaces.
            Err(error)
                if error.code() == Code::UnknownSpace && !matches!(self.watch.spaces, Followed::One(_)) => {}
            // Skip the value. If the watch ended instead, its client would resume at this document and fail again.
            Err(error) if matches!(error.code(), Code::StoreFailed | Code::Internal) => tracing::warn!(
                event = "watch_value_unreadable",
                document = change.name,
                detail = error.0.detail,
                "a watch event was sent without its value"
            ),
            Err(error) => return Err(error),
        }
        Ok(None)
    }
}
