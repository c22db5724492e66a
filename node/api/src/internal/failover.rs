//! Failover for followers: keeps their copy of the documents from going back in time when the
//! watch reconnects to a node that is behind.
//!
//! Where the new node's version differs from the copy's, its change is held back until it includes the copy's heads.
//! Other documents are not delayed. Heads can vanish for good, through a lost disk, pruning or erasure, so the wait is
//! limited. A node that was restored keeps its key, and is followed at once. So is one whose fleet was started anew.
//!
//! The caller passes each change through `admit`. It calls `review` once the new node has sent its initial state, which
//! has all its current documents, and again at each `review_at`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::client::{Read, ReadOptions};
use crate::document::WatchEvent;
use crate::feed::Change;
use crate::listing::ListingQuery;
use crate::{Client, ClientError, Code, Heads, Position};

use super::backoff::{RECONNECT, random};

/// Longest wait for the new node.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5 * 60);
/// Most deletions whose heads a copy remembers. The oldest are dropped.
pub const DELETIONS_MAX: usize = 10_000;

/// `Key` identifies a document in the copy.
pub struct Failover<Key> {
    filter: Option<String>,
    /// The key of the node that is followed. It is `None` or empty if that is unknown.
    node: Option<String>,
    /// The node before it, until the first review.
    previous: Option<String>,
    /// True while another node than the copy's sends its initial state.
    is_switching: bool,
    /// The copy's heads, and the node's latest change.
    held: BTreeMap<Key, (Heads, Change)>,
    held_since: Option<Instant>,
    review_at: Instant,
    reviews: u32,
    /// Writes one line of the log.
    log: fn(&str),
}

impl<Key: Ord + Clone> Failover<Key> {
    /// `source` is the last result of [`Self::source`] for the same copy.
    pub fn new(source: Option<String>, filter: Option<String>, log: fn(&str)) -> Self {
        Self {
            filter,
            node: source,
            previous: None,
            is_switching: false,
            held: BTreeMap::new(),
            held_since: None,
            review_at: Instant::now(),
            reviews: 0,
            log,
        }
    }

    /// The node that the whole copy comes from, if there is one.
    pub fn source(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| !self.is_active())
    }

    pub fn is_active(&self) -> bool {
        self.is_switching || !self.held.is_empty()
    }

    pub fn is_switching(&self) -> bool {
        self.is_switching
    }

    /// The documents for which the copy keeps its own version.
    pub fn held(&self) -> impl Iterator<Item = &Key> {
        self.held.keys()
    }

    /// Begins an initial state that replaces the copy.
    pub fn begin_state(&mut self, node: Option<String>) {
        self.is_switching = node.is_none() || node.as_deref() != self.source();
        self.previous =
            self.previous.take().or(self.node.take()).filter(|key| self.is_switching && !key.is_empty());
        self.node = node;
        self.held.clear();
        self.reviews = 0;
    }

    /// Returns the change unless it is held back. `shown` are the copy's heads for the document or its deletion.
    pub fn admit(&mut self, key: &Key, shown: Option<Heads>, change: Change) -> Option<Change> {
        let held = self.held.remove(key).map(|(heads, _)| heads);
        // A further change to a held document may be the one that catches up, so the next review comes soon.
        if held.is_some() && !self.is_switching {
            self.review_at = self.review_at.min(Instant::now() + RECONNECT.first());
        }
        match held.or(shown.filter(|_| self.is_switching)) {
            Some(heads) if !heads.is_empty() && heads != change.heads => {
                self.held.insert(key.clone(), (heads, change));
                None
            }
            _ => Some(change),
        }
    }

    /// The time for the next [`Self::review`].
    pub fn review_at(&self) -> Option<Instant> {
        (!self.is_switching && self.held_since.is_some()).then_some(self.review_at)
    }

    /// Ends the initial state, and returns the changes that need no longer be held back.
    pub async fn review(&mut self, client: &Client) -> Vec<(Key, Change)> {
        self.is_switching = false;
        let is_late = self.held_since.is_some_and(|since| since.elapsed() >= HOLD_TIME_MAX);
        let unrelated = self.unrelated_spaces(client).await;
        let mut released = Vec::new();
        let mut given_up = 0;
        for (key, (heads, change)) in &self.held {
            if unrelated.contains(&change.space) {
                released.push((key.clone(), change.clone()));
                continue;
            }
            let heads = match self.heads_including(client, change, heads).await {
                // A deletion keeps its heads, for the next failover.
                Ok(Some(heads)) if change.deleted => heads,
                Ok(Some(_)) => change.heads.clone(),
                // The node is unavailable, so the remaining changes wait for the next review.
                Err(error) if error.is_transient() || error.problem().is_none() => break,
                _ if is_late => {
                    given_up += 1;
                    change.heads.clone()
                }
                _ => continue,
            };
            let mut change = change.clone();
            change.event.heads = heads;
            released.push((key.clone(), change));
        }
        released.iter().for_each(|(key, _)| drop(self.held.remove(key)));
        self.report(given_up);
        self.reviews = self.reviews.saturating_add(1);
        self.review_at = Instant::now() + RECONNECT.pause(self.reviews, random());
        released
    }

    /// The spaces in which the previous node is no member, so that its changes will never arrive.
    async fn unrelated_spaces(&mut self, client: &Client) -> BTreeSet<String> {
        let mut unrelated = BTreeSet::new();
        let Some(previous) = self.previous.take() else { return unrelated };
        for space in BTreeSet::from_iter(self.held.values().map(|(_, change)| &change.space)) {
            let is_unrelated = match client.members(space).await {
                Ok(members) => members.items.iter().all(|member| member.key != previous),
                Err(error) => error.problem().is_some_and(|problem| problem.code == Code::UnknownSpace),
            };
            unrelated.extend(is_unrelated.then(|| space.clone()));
        }
        unrelated
    }

    fn report(&mut self, given_up: u64) {
        let minutes = HOLD_TIME_MAX.as_secs() / 60;
        match (self.held.values().next(), self.held_since) {
            _ if given_up > 0 => (self.log)(&format!(
                "sync: warning: after {minutes} minutes, taking the node's older version of {}",
                documents(given_up)
            )),
            (Some((_, first)), None) => (self.log)(&format!(
                "sync: this node is behind the last one; keeping {}, such as {}, for up to {minutes} minutes",
                documents(self.held.len() as u64),
                first.name
            )),
            (None, Some(_)) => (self.log)("sync: the node has caught up"),
            _ => {}
        }
        self.held_since = (!self.held.is_empty()).then(|| self.held_since.unwrap_or_else(Instant::now));
    }

    /// Returns the change's version if merging `shown` into it leaves its value as it is. That holds or fails alike on
    /// every node that has both, so it does not matter which node answers.
    async fn heads_including(
        &self,
        client: &Client,
        change: &Change,
        shown: &Heads,
    ) -> Result<Option<Heads>, ClientError> {
        let heads = if change.heads.is_empty() {
            self.heads_of_absent(client, change).await?
        } else {
            Some(change.heads.clone())
        };
        let Some(heads) = heads else { return Ok(None) };
        let merged = Heads::try_from([heads.hashes(), shown.hashes()].concat()).unwrap_or_default();
        let includes =
            merged == heads || have_one_value(client, &change.space, &change.name, [&merged, &heads]).await?;
        Ok(includes.then_some(heads))
    }

    /// The heads of a document that the watch omits because it is deleted or does not match the filter.
    async fn heads_of_absent(&self, client: &Client, change: &Change) -> Result<Option<Heads>, ClientError> {
        let find = async |filter: Option<String>| {
            let query = ListingQuery {
                prefix: Some(change.name.clone()),
                limit: Some(1),
                deleted: true,
                filter,
                ..ListingQuery::default()
            };
            let items = client.list(&change.space, &query).await?.items;
            Ok::<_, ClientError>(
                items.into_iter().map(|item| item.document).find(|item| item.name == change.name),
            )
        };
        let Some(found) = find(None).await? else { return Ok(None) };
        let is_absent =
            found.deleted || (self.filter.is_some() && find(self.filter.clone()).await?.is_none());
        Ok(is_absent.then_some(found.heads))
    }
}

/// The change for a document that an initial state lacks.
pub fn absence(space: &str, name: String) -> Change {
    let position = Position(String::new());
    WatchEvent {
        space: space.to_owned(),
        name,
        heads: Heads::default(),
        author: None,
        position,
        deleted: true,
    }
    .into()
}

/// Returns true if two versions of a document have the same value.
pub async fn have_one_value(
    client: &Client,
    space: &str,
    name: &str,
    versions: [&Heads; 2],
) -> Result<bool, ClientError> {
    let mut values = Vec::new();
    for heads in versions {
        let options = ReadOptions { at: Some(heads.to_string()), ..ReadOptions::default() };
        if let Read::Found(document) = client.read(space, name, &options).await? {
            values.push(document.value);
        }
    }
    Ok(matches!(&values[..], [first, second] if first == second))
}

fn documents(count: u64) -> String {
    format!("{count} document{}", if count == 1 { "" } else { "s" })
}
