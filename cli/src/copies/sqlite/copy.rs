//! Replicates the documents under a prefix into SQLite, for `starling sql` and `starling sync --sqlite`.
//!
//! It follows the node's change feed and applies each change to a [`Database`].
//!
//! Unless it can resume, the feed starts with an initial state: all selected documents, followed by `Synced`. The
//! database collects that state apart from the visible rows, which is called loading. If it comes from another node
//! than those rows, `Failover` holds back each change that could take a row back in time. It is switching while that
//! state arrives, and afterwards reviews the held changes until the node has caught up or a time limit passes.

use std::pin::pin;
use std::time::{Duration, Instant};

use starling_api::Code;
use starling_api::feed::{Change, FeedQuery, State};
use starling_api::internal::failover::{Failover, absence};
use starling_api::internal::follow::{DELIVERIES_MAX, Delivery, Feed, OtherStore, read_version};
use starling_api::listing::ListingQuery;
use tokio::sync::mpsc;

use super::database::{Database, Key};
use crate::bundle::omit_private_contents;
use crate::plain::make_plain;
use crate::remote::backoff::{RECONNECT, past_outage, past_proxy, random};
use crate::remote::connect::Session;
use crate::remote::subscription::{subscribe, until};
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;
use crate::terminal::hold::HoldArg;
use crate::terminal::output::note;
use crate::terminal::run::Run;

/// Age at which a transaction is committed, once it holds a state of the node.
const COMMIT_AGE: Duration = Duration::from_millis(20);
/// The same while a new state is collected, which nobody reads yet.
const LOAD_COMMIT_AGE: Duration = Duration::from_millis(500);
/// Delay before the WAL is emptied after a commit.
const TRUNCATE_DELAY: Duration = Duration::from_secs(1);
/// Interval between checks for spaces that the node has left. A watch of a pattern does not report them.
const SPACES_PERIOD: Duration = Duration::from_secs(5);
/// Interval between checks that the file has not been replaced.
const FILE_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The documents to copy, and for how long.
pub(crate) struct Selection {
    pub(crate) prefix: String,
    pub(crate) filter: Option<String>,
    pub(crate) entries: bool,
    pub(crate) hold: HoldArg,
    pub(crate) run: Run,
}

pub(crate) struct Copy<'a> {
    session: &'a Session,
    command: &'static str,
    selection: Selection,
    /// A space's ID, or a pattern.
    space: String,
    /// `None` for a pattern.
    space_name: Option<String>,
    pub(crate) database: Database,
    /// The position of the rows in the open transaction. `None` between two of the node's states.
    reached: Option<String>,
    commit_at: Option<Instant>,
    truncate_at: Option<Instant>,
    failover: Failover<Key>,
}

impl<'a> Copy<'a> {
    pub(crate) async fn open(
        session: &'a Session,
        command: &'static str,
        selection: Selection,
        database: Database,
        may_adopt: bool,
    ) -> Result<Self, Failure> {
        let given = session.await_space(command, selection.run).await?;
        let find = async || session.client.space(&given).await;
        let (space, space_name) = match past_proxy(command, selection.run.retry_timeout(), find).await {
            Err(_) if starling_api::fleet::is_pattern(&given) => (given, None),
            found => found.map(|found| (found.id, Some(found.name)))?,
        };
        let filter = selection.filter.as_ref().map(|filter| format!(" where {filter}")).unwrap_or_default();
        let source = format!("the prefix {:?} of the space {space}{filter}", selection.prefix);
        let mut copy = Self {
            session,
            command,
            selection,
            space,
            space_name,
            database,
            reached: None,
            commit_at: None,
            truncate_at: None,
            failover: Failover::new(None, None, note),
        };
        copy.begin().await?;
        copy.database.prepare(&source, may_adopt)?;
        copy.commit()?;
        Ok(copy)
    }

    /// Applies changes until an error is permanent or, in a single run, until the copy has caught up. It can be cancelled
    /// at any point.
    pub(crate) async fn run(&mut self) -> Result<(), Failure> {
        let once = self.selection.run == Run::Once;
        let mut query = FeedQuery::default();
        query.prefix = Some(self.selection.prefix.clone());
        query.filter = self.selection.filter.clone();
        query.initial = true;
        query.since = self.database.position()?;
        // This keeps a new node that has not synced with any member from replacing the rows with its empty state.
        query.replaces = self.database.complete_at()?;
        query.entries = self.selection.entries;
        query.set_hold(self.selection.hold.time());
        let mut partial_states = self.selection.hold.states(self.command, self.selection.run);
        let session = self.session;
        let command = self.command;
        let space = self.space.clone();
        let feed = Feed {
            client: &session.client,
            log: note,
            command,
            space,
            query,
            other_store: OtherStore::StartOver,
            retry_timeout: self.selection.run.retry_timeout(),
        };
        let mut follower = subscribe(feed).await?;
        // A single run would end before those reports. The current state already has the corrected values.
        if once && follower.may_miss_corrections() {
            self.begin().await?;
            self.database.begin_load()?;
            self.commit()?;
            follower = subscribe(follower.without_position()).await?;
        }
        if self.database.position()?.is_none() || follower.has_started_over() {
            self.failover = Failover::new(self.database.node()?, self.selection.filter.clone(), note);
            self.begin_state(follower.node())?;
        } else {
            self.failover = Failover::new(follower.node(), self.selection.filter.clone(), note);
        }
        let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
        let mut follow = pin!(follower.run(to));
        let mut spaces_at = None;
        let mut is_synced = false;
        let mut check_at = Instant::now() + FILE_CHECK_PERIOD;
        while !(once && is_synced) || self.failover.is_active() || self.database.is_in_transaction() {
            let review_at = self.failover.review_at().filter(|_| is_synced);
            let commit_at = self.commit_at.filter(|_| self.reached.is_some());
            let is_between = !self.database.is_in_transaction();
            tokio::select! {
                Some(delivery) = deliveries.recv() => {
                    if let Delivery::Synced(_) | Delivery::Reset { .. } = delivery {
                        is_synced = matches!(delivery, Delivery::Synced(_));
                        spaces_at = self.space_name.is_none().then(|| Instant::now() + SPACES_PERIOD);
                    }
                    if let Delivery::State(state) = &delivery {
                        partial_states.record(state.partial);
                    }
                    match partial_states.check() {
                        Err(failure) if is_synced => return Err(failure),
                        // The rest may come with the node's first sync. Until then, the rows are not committed.
                        Err(_) if matches!(delivery, Delivery::State(_)) => {}
                        _ => self.take(delivery).await?,
                    }
                }
                () = until(review_at), if review_at.is_some() && is_between => {
                    self.release().await?;
                    self.reached = self.database.complete_at()?;
                    self.commit()?;
                }
                () = until(Some(check_at)) => {
                    if self.truncate_at.is_none() && is_between {
                        self.database.drop_cache()?;
                    }
                    self.database.check_not_replaced()?;
                    check_at = Instant::now() + FILE_CHECK_PERIOD;
                }
                refused = &mut follow => return Ok(refused?),
                () = until(commit_at), if commit_at.is_some() => self.commit()?,
                () = until(self.truncate_at), if self.truncate_at.is_some() && is_between => {
                    self.truncate_at = (!self.database.truncate_wal()?).then(|| Instant::now() + TRUNCATE_DELAY);
                }
                () = until(spaces_at), if spaces_at.is_some() && is_between => {
                    if !self.database.is_loading() && self.remove_left_spaces().await? {
                        self.commit()?;
                    }
                    spaces_at = Some(Instant::now() + SPACES_PERIOD);
                }
            }
        }
        Ok(())
    }

    /// Returns false if the selection is known to have no expiring entries.
    pub(crate) async fn may_omit_entries(&self) -> bool {
        let mut query = ListingQuery::default();
        query.prefix = Some(self.selection.prefix.clone());
        query.entries = true;
        let page = self.session.client.list(&self.space, &query).await;
        page.map_or(true, |page| page.next.is_some() || page.items.iter().any(|item| item.ttl_ms.is_some()))
    }

    fn begin_state(&mut self, node: Option<String>) -> Result<(), Failure> {
        match self.database.node()? {
            Some(_) => self.failover.begin_state(node),
            None => self.failover = Failover::new(node, self.selection.filter.clone(), note),
        }
        Ok(())
    }

    /// Writes a change, unless a failover holds it back.
    async fn admit(&mut self, key: Key, change: Change) -> Result<(), Failure> {
        let shown = if self.failover.is_switching() { self.database.shown_heads(&key)? } else { None };
        match self.failover.admit(&key, shown.and_then(|heads| heads.parse().ok()), change) {
            Some(change) => self.write(&key, change).await,
            None => Ok(()),
        }
    }

    /// Writes the changes that a failover no longer holds back.
    async fn release(&mut self) -> Result<(), Failure> {
        let released = self.failover.review(&self.session.client).await;
        self.begin().await?;
        for (key, change) in released {
            self.write(&key, change).await?;
        }
        Ok(())
    }

    /// Completes another node's state with the rows in which that node is behind.
    async fn keep_newer_rows(&mut self) -> Result<(), Failure> {
        let mut absent = self.database.not_loaded()?;
        self.failover.held().for_each(|key| _ = absent.remove(key));
        for key in absent {
            // For a pattern, the row's column `space` (`key.0`) identifies the space. `key.1` is the document's name.
            let space = if self.space_name.is_some() { &self.space } else { &key.0 };
            let change = absence(space, key.1.clone());
            self.admit(key, change).await?;
        }
        self.release().await?;
        Ok(self.failover.held().try_for_each(|key| self.database.keep(key))?)
    }

    async fn take(&mut self, delivery: Delivery) -> Result<(), Failure> {
        // Nobody reads the rows that are being loaded, so those can be committed between states too.
        match delivery {
            Delivery::Link(_) => return Ok(()),
            Delivery::Reached(_) if !self.database.is_loading() => return Ok(()),
            _ => self.begin().await?,
        }
        match delivery {
            Delivery::Link(_) => {}
            Delivery::Change(change) => {
                self.reached = None;
                let space_name =
                    change.space_name.as_ref().or(self.space_name.as_ref()).unwrap_or(&change.space);
                let key = (self.database.label(&change.space, space_name)?, change.name.clone());
                self.admit(key, change).await?;
            }
            Delivery::Reached(position) | Delivery::State(State { position, .. }) => {
                self.reached = Some(position.0);
                if self.commit_at.is_some_and(|at| at <= Instant::now()) {
                    self.commit()?;
                }
            }
            Delivery::Synced(position) => {
                let was_loading = self.database.is_loading();
                if self.failover.is_switching() {
                    self.keep_newer_rows().await?;
                }
                self.database.finish_load()?;
                if self.space_name.is_none() {
                    self.remove_left_spaces().await?;
                }
                self.reached = Some(position.0);
                self.commit()?;
                if was_loading {
                    self.report_load()?;
                }
            }
            Delivery::Reset { node } => {
                // The rows so far may be no state of the node.
                self.database.connection.execute_batch("ROLLBACK")?;
                self.begin().await?;
                self.database.begin_load()?;
                self.begin_state(node)?;
                self.reached = None;
                self.commit()?;
            }
        }
        Ok(())
    }

    fn report_load(&self) -> Result<(), Failure> {
        let count: i64 =
            self.database.connection.query_row("SELECT count(*) FROM docs", [], |row| row.get(0))?;
        if count == 0 {
            note(&format!("{}: no document matches; check the prefix and the filter", self.command));
        } else if self.command == "sync" {
            note(&format!("sync: loaded {}", counted(count.unsigned_abs(), "document")));
        }
        Ok(())
    }

    async fn write(&mut self, key: &Key, Change { event, value, .. }: Change) -> Result<(), Failure> {
        if event.deleted {
            self.database.record_deletion(key, &event.heads.to_string())?;
        }
        let row = match value {
            _ if event.deleted => None,
            Some(value) => Some((event.heads, value)),
            // The value was too large for its event.
            None => {
                let read = async || {
                    read_version(&self.session.client, &event.space, &event.name, &event.heads).await
                };
                match past_outage(self.selection.run, read).await {
                    Err(error)
                        if error.problem().is_some_and(|problem| {
                            matches!(problem.code, Code::UnknownDocument | Code::UnknownSpace)
                        }) =>
                    {
                        None
                    }
                    Err(error) => {
                        return Err(Failure::from(error).because(format!("while reading {}", event.name)));
                    }
                    Ok(document) => Some((document.heads, document.value)),
                }
            }
        };
        let row = row.map(|(heads, mut value)| {
            make_plain(&mut value);
            if self.database.is_shared() {
                omit_private_contents(&mut value);
            }
            (heads.to_string(), value.to_string())
        });
        let row = row.as_ref().map(|(heads, value)| (heads.as_str(), value.as_str()));
        Ok(self.database.write(key, row)?)
    }

    /// Removes the rows of the spaces that the node no longer has. Returns true if there were any.
    async fn remove_left_spaces(&mut self) -> Result<bool, Failure> {
        let client = &self.session.client;
        // The watch reports an outage. A node that was replaced by an empty one has left nothing.
        let Ok(held) = client.spaces().await else { return Ok(false) };
        let held = std::collections::BTreeSet::from_iter(held.items.iter().map(|space| &space.id));
        let left = Vec::from_iter(self.database.spaces().filter(|id| !held.contains(id)).cloned());
        let mut query = FeedQuery::default();
        query.since = self.database.position()?;
        query.prefix = Some(self.selection.prefix.clone());
        // Only the store that the rows come from accepts a watch from their position.
        if left.is_empty() || client.follow(&self.space, query).await.is_err() {
            return Ok(false);
        }
        self.begin().await?;
        left.iter().try_for_each(|id| self.database.remove_space(id))?;
        Ok(true)
    }

    /// Begins a transaction, unless one is open. Waits for as long as another program is writing.
    async fn begin(&mut self) -> Result<(), Failure> {
        let is_new = !self.database.is_in_transaction();
        let mut failures = 0_u32;
        while !self.database.begin()? {
            if failures == 0 {
                note("sync: waiting for another program's write to the SQLite file");
            }
            failures = failures.saturating_add(1);
            tokio::time::sleep(RECONNECT.pause(failures, random())).await;
        }
        if is_new {
            self.database.check_not_replaced()?;
        }
        let age = if self.database.is_loading() { LOAD_COMMIT_AGE } else { COMMIT_AGE };
        self.commit_at.get_or_insert_with(|| Instant::now() + age);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.database.commit(self.reached.take().as_deref(), &self.failover)?;
        self.commit_at = None;
        if !self.database.is_loading() {
            self.truncate_at.get_or_insert_with(|| Instant::now() + TRUNCATE_DELAY);
        }
        Ok(())
    }
}
