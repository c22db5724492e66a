//! Watches: document changes in commit order, first from the store and then live.
//!
//! A watcher that receives an event with a position has seen everything up to that position. Only the last event of a
//! commit carries its position, so resuming from it neither misses nor repeats events. If a document changed several
//! times before the watcher caught up, only its latest state is reported.
//!
//! Pruning removes old deletions from the store. A watch that would miss one fails like a watch of another store.

mod current;
mod entries;
mod feed;
mod positions;
mod prefetch;
mod selection;
mod spaces;
mod states;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::FutureExt as _;
use starling_api::{Code, Problem};
use starling_crdt::base::id::{Position, SpaceId};
use starling_crdt::replica::DocumentChange;
use starling_crdt::store::Incomplete;
use starling_crdt::store::Timeline;
use starling_crdt::view::Reader;
use tokio::sync::broadcast::error::RecvError;

use super::{
    Service, ServiceError,
    backend::{
        Backend,
        allowance::{Permits, Resource},
    },
    read,
};
use crate::driver::notifier::Subscription;
use crate::monitoring::metrics::WatcherGuard;
use current::CurrentState;
pub use feed::Feed;
pub(crate) use feed::Step;
use spaces::Followed;

/// Number of past changes read from the store at a time.
const PAGE_CHANGES: usize = 1_024;

/// One change seen by a watch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Event {
    /// The document and its new heads.
    pub change: DocumentChange,
    /// True if this is the last event of its commit. Only then is its position safe to resume from.
    pub completes: bool,
}

/// An open watch. Made by [`Service::watch`].
pub struct Watch {
    caller: Service,
    node: Backend,
    began: Position,
    spaces: Followed,
    /// For each space, the commit up to which it is known to have no further change, so that reads can skip ahead.
    empty_until: BTreeMap<SpaceId, u64>,
    prefix: String,
    live: Subscription<Arc<Vec<DocumentChange>>>,
    ready: VecDeque<Event>,
    /// The last commit processed. Live changes up to it are duplicates and are skipped.
    reached: u64,
    /// The store's commit when the watch was opened. Deletions up to it that were pruned since do not matter to a watch
    /// from position 0, because it has not reported those documents.
    opened: u64,
    /// The commit up to which every event has been returned, when the watch last waited for more.
    idle_at: Arc<AtomicU64>,
    /// True if it reads the whole feed, from position 0.
    is_from_start: bool,
    /// Set if it starts with the current state, until that is sent.
    current: Option<CurrentState>,
    /// True if past changes remain to be read from the store.
    behind: bool,
    /// True if its feed announces states.
    has_states: bool,
    /// For such a watch, the spaces' incomplete transactions as of `reached`, if they were read with the last page.
    incomplete: Option<BTreeMap<SpaceId, Incomplete>>,
    /// True while the events so far are no state, so that their position must not be announced.
    is_holding: bool,
    /// True if the node still had corrected values to report when the watch was opened.
    is_correcting: bool,
    _slot: Permits,
    _counted: WatcherGuard,
}

impl Service {
    /// Watches the documents under `prefix`, from a position or from now on. `space` may be a pattern.
    pub fn watch(
        &self,
        space: &str,
        prefix: Option<&str>,
        since: Option<Position>,
    ) -> Result<Watch, ServiceError> {
        let (node, spaces, prefix) = match self.authorize_pattern(space, prefix)? {
            Some((node, prefix)) => (
                node,
                Followed::Matching { caller: self.clone(), node: node.clone(), pattern: space.to_owned() },
                prefix,
            ),
            None => {
                let (node, space, prefix) = self.authorize_listing(space, prefix)?;
                node.reader().space(space)?;
                (node, Followed::One(space), prefix)
            }
        };
        let slot = node.take(Resource::Watches)?;
        // Subscribe before reading the position, so that no change falls between the two.
        let live = node.handle.changes_under(spaces.single(), &prefix);
        // Read this before the position too. If it is false, the position then includes every correction.
        let is_correcting = starling_crdt::view::has_unreported_corrections(node.reader())?;
        let now = read::position(node.reader())?;
        // The timeline maps commit numbers to positions, and tells this store's positions from those of another.
        let timeline = Timeline::load(node.store())?;
        let began = match since {
            None => now,
            Some(since) if !timeline.contains(since) || since.commit > now.commit => {
                return Err(Problem::new(
                    Code::PositionOfAnotherStore,
                    format!("position {since} does not belong to this node's store, which is at {now}"),
                )
                .with_hint("a position is valid on one node until it is restored or rolled back; start a new watch, then list the documents")
                .into());
            }
            Some(since) => since,
        };
        if began.commit > 0 && began.commit < now.commit {
            spaces
                .list()?
                .into_iter()
                .try_for_each(|space| check_feed(node.reader(), space, began.commit))?;
        }
        let behind = began.commit < now.commit;
        Ok(Watch {
            caller: self.clone(),
            node: node.clone(),
            spaces,
            empty_until: BTreeMap::new(),
            prefix,
            live,
            ready: VecDeque::new(),
            began,
            reached: began.commit,
            opened: now.commit,
            idle_at: Arc::default(),
            is_from_start: began.commit == 0,
            current: None,
            behind,
            has_states: false,
            incomplete: None,
            is_holding: false,
            is_correcting,
            _slot: slot,
            _counted: node.host.metrics.watcher(),
        })
    }
}

impl Watch {
    /// The position after which this watch reports changes.
    #[must_use]
    pub fn began(&self) -> Position {
        self.began
    }

    /// Waits for the next change. Returns `None` when the node stops, leaves the space, is revoked or cannot read its
    /// store, and when the caller's token is no longer valid. Cancelling the call loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        let caller = self.caller.clone();
        let ended = self.ended();
        tokio::select! {
            event = self.next_change() => event.filter(|_| caller.check_token().is_ok()),
            () = ended => None,
        }
    }

    /// Completes when the caller may read no further.
    fn ended(&self) -> impl Future<Output = ()> + use<> {
        let caller = self.caller.clone();
        let node = self.node.clone();
        let space = self.spaces.single();
        async move {
            let Some(space) = space else { return caller.ended().await };
            tokio::select! {
                () = caller.ended() => {}
                () = node.freshness().revoked(space) => {}
            }
        }
    }

    async fn next_change(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            if self.behind {
                self.read_past().await.inspect_err(log_end).ok()?;
                continue;
            }
            if !self.is_holding {
                self.idle_at.store(self.reached, Ordering::Relaxed);
            }
            let received = self.live.recv().await;
            self.take_live(received)?;
        }
    }

    /// Returns `None` if the node has stopped.
    fn take_live(&mut self, received: Result<Arc<Vec<DocumentChange>>, RecvError>) -> Option<()> {
        self.incomplete = None;
        match received {
            // An empty list of changes signals a failed commit, whose changes may be in the store anyway.
            Ok(step) if step.is_empty() => self.behind = true,
            Ok(step) => self.take(step.iter().map(Cow::Borrowed)),
            // The watcher fell behind the in-memory buffer; continue from the store.
            Err(RecvError::Lagged(_)) => {
                self.node.handle.metrics().watch_behind();
                self.behind = true;
            }
            Err(RecvError::Closed) => return None,
        }
        Some(())
    }

    /// Queues the live commits that are waiting too, and keeps only each document's last event.
    fn skip_ahead(&mut self) {
        while !self.behind
            && self.ready.len() < PAGE_CHANGES
            && let Some(received) = self.live.recv().now_or_never()
            && self.take_live(received).is_some()
        {}
        if self.ready.len() > 1 {
            let mut seen = BTreeSet::new();
            for event in std::mem::take(&mut self.ready).into_iter().rev() {
                if seen.insert((event.change.space, event.change.document.clone())) {
                    self.ready.push_front(event);
                }
            }
        }
    }

    /// Reads a page of whole commits from the store.
    async fn read_past(&mut self) -> Result<(), ServiceError> {
        // Discard the buffered live changes: they are already in the store.
        self.live.clear();
        let spaces = self.spaces.clone();
        let since = self.reached;
        let known = self.empty_until.clone();
        // Read from a snapshot, so that the last page misses no document that is being changed.
        let needed_from = if self.is_from_start { since.max(self.opened) } else { since };
        // If this call is cancelled, an empty state remains, which lists the documents again.
        let current = self.current.as_mut().filter(|_| since < self.opened).map(std::mem::take);
        let prefix = self.prefix.clone();
        let opened = self.opened;
        let has_states = self.has_states;
        let read = move |reader: &Reader| -> Result<_, ServiceError> {
            if let Some(mut current) = current {
                return Ok((current.page(reader, &spaces.list()?, &prefix, (since, opened))?, Some(current)));
            }
            // This reader serves one page of the change feed, so it needs no document cache.
            let reader = Reader::new(reader.store().snapshot()?, 0);
            let all = spaces.list()?;
            let mut page = if let Followed::One(space) = spaces {
                spaces::read_one(&reader, space, since, needed_from)?
            } else {
                let start =
                    |space: &SpaceId| (*space, known.get(space).map_or(since, |known| since.max(*known)));
                spaces::read_merged(&reader, all.iter().map(start).collect(), needed_from)?
            };
            if has_states && !page.more {
                page.reached = read::position(&reader)?.commit;
                let row = |space| Ok((space, states::read_incomplete(&reader, space)?));
                page.incomplete = Some(all.into_iter().map(row).collect::<Result<_, ServiceError>>()?);
            }
            Ok((page, None))
        };
        let page;
        (page, self.current) = self.node.run_blocking(read).await??;
        let timeline = Timeline::load(self.node.store())?;
        self.take(
            page.changes
                .into_iter()
                .map(|(space, document, record)| DocumentChange {
                    space,
                    document,
                    heads: record.heads,
                    author: record.author,
                    position: timeline.position(record.commit),
                    deleted: record.deleted,
                })
                .map(Cow::Owned),
        );
        self.behind = page.more;
        self.reached = page.reached;
        self.empty_until = page.empty_until;
        self.incomplete = page.incomplete;
        Ok(())
    }

    /// Queues the changes of whole commits, given in commit order.
    fn take<'a>(&mut self, changes: impl Iterator<Item = Cow<'a, DocumentChange>>) {
        let reached = self.reached;
        for change in
            changes.filter(|change| change.position.commit > reached && self.spaces.includes(change.space))
        {
            self.reached = self.reached.max(change.position.commit);
            if !change.document.as_str().starts_with(&self.prefix) {
                continue;
            }
            if let Some(last) = self.ready.back_mut() {
                last.completes = last.change.position != change.position;
            }
            self.ready.push_back(Event { change: change.into_owned(), completes: true });
        }
    }
}

/// Fails if deletions after this commit have been pruned from the change feed.
fn check_feed(reader: &Reader, space: SpaceId, since: u64) -> Result<(), ServiceError> {
    if since >= reader.feed_start(space)? {
        return Ok(());
    }
    let detail = "documents were deleted after the position, and have since been pruned or erased";
    // Clients know this code, and recover in the same way.
    let mut problem = Problem::new(Code::PositionOfAnotherStore, detail).with_hint(
        "start a new watch with the current state (`--initial`), and drop the documents that it omits",
    );
    "position too old".clone_into(&mut problem.title);
    Err(problem.into())
}

fn log_end(error: &ServiceError) {
    // Leaving the space is not an error.
    if error.0.code != Code::UnknownSpace {
        tracing::warn!(event = "watch_ended", code = %error.0.code, detail = error.0.detail, "a watch ended with an error");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_crdt::base::id::StoreId;
    use starling_crdt::base::identity::Identity;
    use starling_crdt::base::seal::EpochKey;
    use starling_crdt::charter::Label;
    use starling_crdt::document::{Edit, Json};
    use starling_crdt::replica::{
        Condition, Input, LocalRequest, Options, Output, Replica, Reply, RequestTicket, Write,
    };
    use starling_crdt::store::MemoryStore;
    use starling_crdt::view::Reader;
    use tokio::time::timeout;

    use super::*;
    use crate::driver::Shared;
    use crate::driver::handle::NodeHandle;
    use crate::monitoring::metrics::Metrics;
    use crate::process::clock::Clock;

    #[tokio::test]
    async fn changes_of_an_uncertain_commit_are_read_from_the_store() {
        let clock = Clock::start();
        let name = Label::new("n").expect("a name");
        let options =
            Options { name: name.clone(), version: name.clone(), seeds: Vec::new(), space_bytes_max: None };
        let store = MemoryStore::new(StoreId([1; 16]));
        let identity = Identity::from_seed(&[1; 32]);
        let nonces = Box::new(|| [1_u8; 16]);
        let mut replica =
            Replica::open(store, identity, options, [1; 32], nonces, clock.now()).expect("memory");
        let reader = Reader::new(replica.store_reader(), 1 << 20);
        let handle =
            NodeHandle::new(replica.key(), Arc::default(), Shared::default(), reader, Metrics::new(), clock);
        let mut ask = |request| {
            let inputs = vec![Input::Local { ticket: RequestTicket(1), request }];
            let effects = replica.advance(clock.now(), inputs).expect("memory");
            let reply = effects.into_iter().find_map(|effect| match effect {
                Output::Reply { reply, .. } => Some(reply),
                _ => None,
            });
            reply.expect("a reply").expect("nothing is refused")
        };
        let epoch_key = EpochKey::from_bytes([9; 32]);
        let Reply::Space(space) = ask(LocalRequest::CreateSpace { name, nonce: [1; 16], epoch_key }) else {
            panic!("no space")
        };
        let service = Service::new(handle.clone(), crate::service::Host::for_test());
        let mut changes = service.watch("n", None, None).expect("a watch");
        let edit = Edit::Put { value: Json::parse("{}").expect("JSON"), base: None };
        let document = "doc".parse().expect("a name");
        let condition = Condition::default();
        ask(LocalRequest::write(Write { space, document, edit, condition, request_id: None }));
        // The only notification of an uncertain commit is an empty step.
        handle.announce_changes(Vec::new());
        let received = timeout(Duration::from_secs(20), changes.next()).await.expect("in time");
        assert_eq!(received.expect("a change").change.document.as_str(), "doc");
    }
}
