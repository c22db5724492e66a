//! Reads one state of a space from a running node, so that an export has all or none of each transaction.
//!
//! A *round* follows the node's feed up to its next state, and then reads what the events lack: large values, Automerge
//! files and the values of `--at`. If a write has overtaken such a read, another round follows, with only the documents
//! that have changed.

use std::pin::pin;
use std::time::Duration;

use automerge::{Automerge, ChangeHash};
use futures::future::join_all;
use serde_json::Value;
use starling_api::feed::{Change, FeedQuery, State};
use starling_api::internal::follow::{
    DELIVERIES_MAX, Delivery, Feed, OtherStore, is_of_another_store, read_version,
};
use starling_api::listing::{Item, ListingQuery};
use starling_api::{Client, ClientError, Code, ExitCode as Exit, Heads};
use tokio::sync::mpsc;

use super::spool::{Rows, Unread};
use super::{ExportArgs, Wanted};
use crate::remote::backoff::{Retries, past_outage};
use crate::remote::pages::Pages;
use crate::remote::subscription::subscribe;
use crate::terminal::failure::Failure;
use crate::terminal::output::{note, progress};
use crate::terminal::run::Run;

/// Documents requested at once: half of what a node builds at once, so that other clients are still served.
const CONCURRENT_READS: u32 = 4;

/// Time after the first round within which another may begin.
const ROUNDS_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct StateReader<'a> {
    pub(super) client: &'a Client,
    pub(super) space: &'a str,
    pub(super) args: &'a ExportArgs,
    pub(super) rows: Rows<'a>,
}

/// The result of reading one document. It has no content if the document is no part of the export.
struct Reading {
    content: Option<Vec<u8>>,
    /// False if it may be newer than the round's state.
    is_of_state: bool,
}

impl StateReader<'_> {
    /// Fills the rows with one state.
    pub(super) async fn read(&self) -> Result<(), Failure> {
        let mut since = self.begin().await?;
        let mut rounds = None;
        loop {
            if let Some(state) = self.follow(since).await? {
                self.args.hold.require_whole("export", state.partial)?;
                if self.read_rest().await? || self.args.hold.allow_partial {
                    return Ok(());
                }
                since = Some(state.position.0);
            } else {
                since = self.begin().await?;
            }
            let rounds = rounds.get_or_insert_with(|| Retries::new(ROUNDS_TIME_MAX));
            if !rounds.has_time() {
                return Err(Failure::new(
                    Exit::TryLater,
                    "partial-state",
                    "cannot read one state of the node",
                )
                .because("its documents kept changing while they were read")
                .next("try again, or pass --allow-partial to take them as they are"));
            }
            rounds.pause().await;
        }
    }

    /// Starts with no rows, or with the listing of `--at`. Returns the position from which the first round follows.
    async fn begin(&self) -> Result<Option<String>, Failure> {
        self.rows.clear()?;
        if self.args.at.is_none() {
            // An export fails wherever a listing does. A feed would send its state regardless.
            let mut query = self.args.query();
            query.filter = None;
            query.limit = Some(1);
            self.client.list(self.space, &query).await?;
            return Ok(None);
        }
        let mut pages = Pages::of(self.client, self.space, self.args.query(), None);
        while let Some(items) = pages.next_items().await? {
            for item in items {
                self.rows.set(&item.document.name, item.value.as_ref().map(to_bytes).as_deref())?;
            }
        }
        Ok(pages.position().map(ToString::to_string))
    }

    /// Applies the changes up to the node's next state. Returns `None` if the rows are of another store, as after a
    /// restore or a failover.
    async fn follow(&self, since: Option<String>) -> Result<Option<State>, Failure> {
        let subscription = match subscribe(self.feed(since)).await {
            Err(error) if is_of_another_store(&error) => return Ok(None),
            opened => opened?,
        };
        let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
        let mut following = pin!(subscription.run(to));
        let bar = progress(None, "read");
        let outcome = loop {
            tokio::select! {
                Some(delivery) = deliveries.recv() => match delivery {
                    Delivery::Change(change) => {
                        self.take(&change)?;
                        bar.inc(1);
                    }
                    Delivery::State(state) => break Ok(Some(state)),
                    _ => {}
                },
                ended = &mut following => break match ended {
                    Err(error) if !is_of_another_store(&error) => Err(error.into()),
                    _ => Ok(None),
                },
            }
        };
        bar.finish_and_clear();
        outcome
    }

    fn feed(&self, since: Option<String>) -> Feed<'_> {
        let mut query = FeedQuery::default();
        query.prefix.clone_from(&self.args.prefix);
        query.since = since;
        if self.args.at.is_none() {
            query.initial = true;
            query.filter.clone_from(&self.args.filter);
        }
        query.set_hold(self.args.hold.time());
        Feed {
            client: self.client,
            log: note,
            command: "export",
            space: self.space.to_owned(),
            query,
            other_store: OtherStore::End,
            retry_timeout: Run::Once.retry_timeout(),
        }
    }

    fn take(&self, change: &Change) -> Result<(), Failure> {
        let is_current = self.args.at.is_none();
        match &change.value {
            _ if is_current && change.deleted => self.rows.set(&change.name, None),
            Some(value) if is_current && self.args.wanted() == Wanted::Value => {
                self.rows.set(&change.name, Some(&to_bytes(value)))
            }
            _ => self.rows.mark_unread(&change.name, &change.heads.to_string()),
        }
    }

    /// Reads the unread documents. Returns true if all of them are of the round's state.
    async fn read_rest(&self) -> Result<bool, Failure> {
        let mut is_of_state = true;
        let mut after = String::new();
        loop {
            let group = self.rows.unread(&after, CONCURRENT_READS)?;
            let Some(last) = group.last() else { return Ok(is_of_state) };
            after.clone_from(&last.name);
            let readings = join_all(group.iter().map(|unread| self.read_document(unread))).await;
            for (unread, reading) in group.iter().zip(readings) {
                let reading = reading?;
                is_of_state &= reading.is_of_state;
                self.rows.set(&unread.name, reading.content.as_deref())?;
            }
        }
    }

    async fn read_document(&self, Unread { name, heads }: &Unread) -> Result<Reading, Failure> {
        if self.args.at.is_some() {
            let item = past_outage(Run::Once, async || self.item(name, self.args.query()).await).await?;
            let content = item.and_then(|item| item.value).as_ref().map(to_bytes);
            // The past changes only if an old write arrives. So a value that is equal before and after the state is its own.
            return Ok(Reading { is_of_state: content == self.rows.content(name)?, content });
        }
        let heads = heads.parse().unwrap_or_default();
        let read = async || match self.args.wanted() {
            Wanted::Value => self.read_value(name, &heads).await,
            Wanted::Automerge => self.read_file(name, &heads).await,
        };
        match past_outage(Run::Once, read).await {
            Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => {
                Ok(Reading { content: None, is_of_state: false })
            }
            reading => Ok(reading?),
        }
    }

    async fn read_value(&self, name: &str, heads: &Heads) -> Result<Reading, ClientError> {
        let document = read_version(self.client, self.space, name, heads).await?;
        Ok(Reading { content: Some(to_bytes(&document.value)), is_of_state: document.heads == *heads })
    }

    async fn read_file(&self, name: &str, heads: &Heads) -> Result<Reading, ClientError> {
        let file = self.client.automerge_file(self.space, name).await?;
        let current = self.item(name, ListingQuery::default()).await?;
        if current.is_some_and(|item| item.document.heads == *heads) {
            return Ok(Reading { content: Some(file.into()), is_of_state: true });
        }
        let earlier = file_at(&file, heads);
        Ok(Reading { is_of_state: earlier.is_some(), content: Some(earlier.unwrap_or_else(|| file.into())) })
    }

    /// Lists one document.
    async fn item(&self, name: &str, mut query: ListingQuery) -> Result<Option<Item>, ClientError> {
        query.prefix = Some(name.to_owned());
        query.limit = Some(1);
        let page = self.client.list(self.space, &query).await?;
        Ok(page.items.into_iter().find(|item| item.document.name == name))
    }
}

fn to_bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// Returns an Automerge file without the changes that follow `heads`, or `None` if it lacks that version.
fn file_at(file: &[u8], heads: &Heads) -> Option<Vec<u8>> {
    let hashes = heads.hashes().iter().map(|hash| hash.parse().ok()).collect::<Option<Vec<ChangeHash>>>()?;
    let document = Automerge::load(file).ok().filter(|_| !hashes.is_empty())?;
    Some(document.fork_at(&hashes).ok()?.save())
}
