//! Follows a prefix into a [`Database`].

use std::pin::pin;
use std::time::{Duration, Instant};

use starling_api::feed::{Change, FeedQuery};
use starling_api::{ClientError, Code};
use tokio::sync::mpsc;

use super::database::Database;
use crate::backoff::{RECONNECT, past_proxy, random};
use crate::commands::counted;
use crate::commands::watch::follow::{DELIVERIES_MAX, Delivery, Feed, OtherStore, may_pass};
use crate::commands::watch::until;
use crate::connect::Session;
use crate::failure::Failure;
use crate::output::note;
use crate::plain::make_plain;

/// Age at which a transaction is committed, once it holds only whole commits of the node.
const COMMIT_AGE: Duration = Duration::from_millis(20);
/// The same while a new state is collected, which nobody reads yet.
const LOAD_COMMIT_AGE: Duration = Duration::from_millis(500);
/// Delay before the WAL is emptied after a commit.
const TRUNCATE_DELAY: Duration = Duration::from_secs(1);
/// Interval between checks for spaces that the node has left. A watch of a pattern does not report them.
const SPACES_PERIOD: Duration = Duration::from_secs(5);

/// The documents to copy.
pub(crate) struct Selection {
    pub(crate) prefix: String,
    pub(crate) filter: Option<String>,
}

pub(super) struct Copy<'a> {
    session: &'a Session,
    command: &'static str,
    selection: Selection,
    /// A space's ID, or a pattern.
    space: String,
    /// `None` for a pattern.
    space_name: Option<String>,
    pub(super) database: Database,
    /// The position of the rows in the open transaction. `None` in the middle of one of the node's commits.
    reached: Option<String>,
    commit_at: Option<Instant>,
    truncate_at: Option<Instant>,
}

impl<'a> Copy<'a> {
    pub(super) async fn open(
        session: &'a Session,
        command: &'static str,
        selection: Selection,
        database: Database,
        may_adopt: bool,
    ) -> Result<Self, Failure> {
        let given = session.await_space(command).await?;
        let (space, space_name) = match past_proxy(command, async || session.client.space(&given).await).await
        {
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
        };
        copy.begin().await?;
        copy.database.prepare(&source, may_adopt)?;
        copy.commit()?;
        Ok(copy)
    }

    /// Applies changes until an error is permanent or, with `once`, until the copy has caught up. It can be cancelled
    /// at any point.
    pub(super) async fn run(&mut self, once: bool) -> Result<(), Failure> {
        let mut query = FeedQuery::default();
        (query.prefix, query.filter) = (Some(self.selection.prefix.clone()), self.selection.filter.clone());
        (query.initial, query.since, query.replaces) =
            (true, self.database.position()?, self.database.complete_at()?);
        let (session, command, space) = (self.session, self.command, self.space.clone());
        let follower =
            Feed { session, command, space, query, other_store: OtherStore::StartOver }.open().await?;
        let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
        let mut follow = pin!(follower.run(to));
        let mut spaces_at = None;
        loop {
            let commit_at = self.commit_at.filter(|_| self.reached.is_some());
            let is_between = !self.database.is_in_transaction();
            tokio::select! {
                Some(delivery) = deliveries.recv() => {
                    let is_synced = matches!(delivery, Delivery::Synced(_));
                    self.take(delivery).await?;
                    if is_synced && once {
                        self.database.truncate_wal()?;
                        return Ok(());
                    }
                    if is_synced && self.space_name.is_none() {
                        spaces_at = Some(Instant::now() + SPACES_PERIOD);
                    }
                }
                refused = &mut follow => return refused,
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
    }

    async fn take(&mut self, delivery: Delivery) -> Result<(), Failure> {
        self.begin().await?;
        match delivery {
            Delivery::Change(change) => {
                self.reached = None;
                self.write(change).await?;
            }
            Delivery::Reached(position) => {
                self.reached = Some(position.0);
                if self.commit_at.is_some_and(|at| at <= Instant::now()) {
                    self.commit()?;
                }
            }
            Delivery::Synced(position) => {
                let was_loading = self.database.is_loading();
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
            Delivery::Reset => {
                // The rows so far may be a part of one of the node's commits.
                self.database.connection.execute_batch("ROLLBACK")?;
                self.begin().await?;
                self.database.begin_load()?;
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

    async fn write(&mut self, Change { event, value, space_name, .. }: Change) -> Result<(), Failure> {
        let row = match value {
            _ if event.deleted => None,
            Some(value) => Some((event.heads, value)),
            // The value was too large for its event.
            None => {
                match self.retry(async || self.session.client.document(&event.space, &event.name).await).await
                {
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
            (heads.to_string(), value.to_string())
        });
        let space_name = space_name.as_ref().or(self.space_name.as_ref()).unwrap_or(&event.space);
        let row = row.as_ref().map(|(heads, value)| (heads.as_str(), value.as_str()));
        Ok(self.database.write((&event.space, space_name), &event.name, row)?)
    }

    async fn retry<T>(&self, request: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, ClientError> {
        let mut failures = 0_u32;
        loop {
            match request().await {
                Err(error) if may_pass(&error) => failures = failures.saturating_add(1),
                outcome => return outcome,
            }
            tokio::time::sleep(RECONNECT.pause(failures, random())).await;
        }
    }

    /// Removes the rows of the spaces that the node no longer has. Returns true if there were any.
    async fn remove_left_spaces(&mut self) -> Result<bool, Failure> {
        let client = &self.session.client;
        // The watch reports an outage. A node that was replaced by an empty one has left nothing.
        let Ok(held) = client.spaces().await else { return Ok(false) };
        let held = std::collections::BTreeSet::from_iter(held.items.iter().map(|space| &space.id));
        let left = Vec::from_iter(self.database.spaces().filter(|id| !held.contains(id)).cloned());
        let mut query = FeedQuery::default();
        (query.prefix, query.since) = (Some(self.selection.prefix.clone()), self.database.position()?);
        if left.is_empty() || client.follow(&self.space, query).await.is_err() {
            return Ok(false);
        }
        self.begin().await?;
        left.iter().try_for_each(|id| self.database.remove_space(id))?;
        Ok(true)
    }

    /// Begins a transaction, unless one is open. Waits for as long as another program is writing.
    async fn begin(&mut self) -> Result<(), Failure> {
        let mut failures = 0_u32;
        while !self.database.begin()? {
            if failures == 0 {
                note("sync: waiting for another program's write to the SQLite file");
            }
            failures = failures.saturating_add(1);
            tokio::time::sleep(RECONNECT.pause(failures, random())).await;
        }
        let age = if self.database.is_loading() { LOAD_COMMIT_AGE } else { COMMIT_AGE };
        self.commit_at.get_or_insert_with(|| Instant::now() + age);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.database.commit(self.reached.take().as_deref())?;
        self.commit_at = None;
        if !self.database.is_loading() {
            self.truncate_at.get_or_insert_with(|| Instant::now() + TRUNCATE_DELAY);
        }
        Ok(())
    }
}
