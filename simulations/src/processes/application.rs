//! Acts as the user's application in a run on real processes: loads the scenario's `[[data]]` and makes its writes.
//!
//! It also reads what each node shows for the journal, which checks the scenario's assertions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use starling_api::client::{REQUEST_TIME_MAX, WriteOptions};
use starling_api::feed::{FeedQuery, Update};
use starling_api::listing::ListingQuery;
use starling_api::past::{ChangeItem, HistoryQuery};
use starling_api::{Client, ClientError};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::arrivals::Graph;
use super::fleet::Fleet;
use super::judge::Acknowledged;
use super::scripted::Script;
use super::{Clock, POLL, ProcessError, SPACE};
use crate::checks::journal::{self, Journal, Version};
use crate::record::Writes;
use crate::record::data::{Authored, Checked, Conflict, display_conflicting};
use crate::scenario::{Role, Scenario};

/// The time for the initial documents to reach every node.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The results of the tasks.
#[derive(Default)]
pub(super) struct Recorded {
    pub(super) journal: Journal,
    pub(super) counts: Writes,
    pub(super) acknowledged: Vec<Acknowledged>,
}

/// The tasks that write and follow. They end when it is dropped.
pub(super) struct Application {
    recorded: Rc<RefCell<Recorded>>,
    clock: Clock,
    writers: JoinSet<()>,
    followers: JoinSet<()>,
}

/// Writes the initial documents, and waits until every node has them. Returns their heads.
pub(super) async fn load(fleet: &Fleet<'_>, scenario: &Scenario) -> Result<Vec<String>, ProcessError> {
    let documents = scenario.application.documents();
    let writer = scenario.nodes().iter().position(|node| node.group.role != Role::Reader);
    let Some(client) = writer.filter(|_| !documents.is_empty()).map(|node| fleet.client(node)) else {
        return Ok(Vec::new());
    };
    let mut heads = Vec::new();
    // The data may already break a rule, so the rules come last.
    let mut documents = Vec::from_iter(documents);
    documents.sort_by_key(|(name, _)| name.as_str() == starling_crdt::document::RULES_DOCUMENT);
    for (name, value) in &documents {
        let written = client.put(SPACE, name.as_str(), value.to_text(), &WriteOptions::default()).await?;
        heads.extend_from_slice(written.heads.hashes());
    }
    let total = client.space(SPACE).await?.documents;
    let arrival = async {
        for node in 0..fleet.size() {
            while fleet.client(node).space(SPACE).await?.documents < total {
                sleep(POLL).await;
            }
        }
        Ok(heads)
    };
    timeout(LOAD_TIMEOUT, arrival)
        .await
        .map_err(|_| ProcessError::Setup("the data does not reach every node".into()))?
}

impl Application {
    /// Starts the writes on `clock`.
    pub(super) fn start(fleet: &Fleet<'_>, scenario: &Scenario, seed: u64, clock: Clock) -> Self {
        let planned = journal::plan(scenario, seed);
        let recorded = Recorded { journal: Journal::new(scenario, &planned), ..Recorded::default() };
        let recorded = Rc::new(RefCell::new(recorded));
        let mut writers = JoinSet::new();
        let mut followers = JoinSet::new();
        let mut writes = BTreeMap::<_, Vec<_>>::new();
        for write in planned {
            writes.entry(write.node).or_default().push(write);
        }
        for (node, writes) in writes {
            let timeout = REQUEST_TIME_MAX + Duration::from_micros(scenario.duration.0);
            let client = Client::clone(&fleet.client(node)).with_request_time_max(timeout);
            let names = (0..fleet.size()).map(|node| fleet.name(node).to_owned()).collect();
            let script = Script { recorded: Rc::clone(&recorded), client, clock, names };
            writers.spawn_local(script.run(writes, journal::write_deadline(scenario)));
        }
        for node in (0..fleet.size()).filter(|_| !scenario.application.is_empty()) {
            followers.spawn_local(follow(Rc::clone(&recorded), fleet.user_client(node), node, clock));
        }
        Self { recorded, clock, writers, followers }
    }

    /// Exempts the nodes in an outage from checks. A follower cannot tell that its node is paused.
    pub(super) fn note_pauses(&self, fleet: &Fleet<'_>) {
        let nodes = (0..fleet.size()).filter(|node| !fleet.is_serving(*node));
        self.recorded.borrow_mut().journal.set_paused(self.clock.now(), nodes.collect());
    }

    /// The results of the assertions up to now.
    pub(super) fn assertions(&self) -> Vec<Checked> {
        self.recorded.borrow_mut().journal.so_far(self.clock.now())
    }

    /// Returns true if a write is still to be made.
    pub(super) fn is_writing(&mut self) -> bool {
        while self.writers.try_join_next().is_some() {}
        !self.writers.is_empty()
    }

    pub(super) fn stop_writing(&mut self) {
        self.writers.abort_all();
    }

    /// Ends the writes, and gives the journal the final documents.
    pub(super) async fn finish(mut self, contents: &Contents) -> Result<Recorded, ClientError> {
        let versions = &contents.nodes;
        tokio::join!(self.writers.shutdown(), self.followers.shutdown());
        let mut recorded = self.recorded.take();
        let now = self.clock.now();
        recorded.journal.stop_all(now);
        for (node, versions) in versions.iter().filter(|_| recorded.journal.is_own()).collect::<Vec<_>>() {
            let entries = entries(&contents.clients[node]).await?;
            versions.iter().chain(&entries).for_each(|version| recorded.journal.shown(now, *node, version));
            recorded.journal.started(now, *node);
        }
        recorded.journal.end(now);
        let Some((client, versions)) = contents.client().zip(versions.values().next()) else {
            return Ok(recorded);
        };
        for Version { name, value, .. } in versions {
            let Some(value) = value else { continue };
            let conflicts = client.conflicts(SPACE, name).await?.items;
            let omitted = conflicts.iter().map(|conflict| conflict.more).sum();
            for conflict in &conflicts {
                let values = conflict.values.iter().filter(|one| one.value.is_some());
                recorded.journal.rivals(
                    value,
                    &conflict.pointer,
                    values.filter_map(|one| one.change.clone()),
                );
            }
            let listed = conflicts.into_iter().map(|conflict| {
                let values = conflict.values.into_iter().map(|one| Authored {
                    value: display_conflicting(one.value.as_ref()),
                    author: one.author_name.unwrap_or(one.author),
                });
                Conflict { document: name.clone(), pointer: conflict.pointer, values: values.collect() }
            });
            recorded.journal.remains(name, value, listed.collect(), omitted);
        }
        Ok(recorded)
    }
}

/// Tells the journal every value that a node shows, across restarts.
async fn follow(recorded: Rc<RefCell<Recorded>>, client: Rc<Client>, node: usize, clock: Clock) {
    let mut query = FeedQuery::default();
    query.initial = true;
    query.entries = true;
    loop {
        if let Ok(mut watch) = client.follow(SPACE, query.clone()).await {
            watch.set_reconnect_timeout(Duration::ZERO);
            while let Ok(update) = watch.next_update().await {
                let journal = &mut recorded.borrow_mut().journal;
                match update {
                    Update::Change(change) => {
                        let name = change.name.clone();
                        let heads = change.heads.hashes().to_vec();
                        let version =
                            Version { name, heads, value: change.value.clone().filter(|_| !change.deleted) };
                        journal.shown(clock.now(), node, &version);
                    }
                    Update::Synced(_) => journal.started(clock.now(), node),
                    _ => {}
                }
            }
            recorded.borrow_mut().journal.stopped(clock.now(), node);
        }
        sleep(POLL).await;
    }
}

/// The fleet's documents at the end of a run.
#[derive(Default)]
pub(super) struct Contents {
    /// Every document, for each node that serves.
    pub(super) nodes: BTreeMap<usize, Vec<Version>>,
    pub(super) graph: Graph,
    pub(super) clients: BTreeMap<usize, Rc<Client>>,
}

impl Contents {
    /// Reads every document at each of the nodes, and the history behind each distinct version.
    pub(super) async fn read(nodes: BTreeMap<usize, Rc<Client>>) -> Result<Self, ClientError> {
        let mut contents = Self { clients: nodes.clone(), ..Self::default() };
        for (node, client) in nodes {
            let versions = versions(&client).await?;
            for Version { name, heads, .. } in &versions {
                let changes = contents.graph.entry(name.clone()).or_default();
                if !heads.iter().all(|head| changes.contains_key(head)) {
                    let history = history(&client, name).await?.into_iter();
                    changes.extend(history.map(|change| (change.writer.change, change.rests_on)));
                }
            }
            contents.nodes.insert(node, versions);
        }
        Ok(contents)
    }

    pub(super) fn client(&self) -> Option<&Client> {
        self.clients.values().next().map(Rc::as_ref)
    }

    pub(super) fn dependencies(&self, document: &str, change: &str) -> Vec<String> {
        self.graph.get(document).and_then(|changes| changes.get(change)).cloned().unwrap_or_default()
    }
}

/// Every change of a document, newest first.
pub(super) async fn history(client: &Client, name: &str) -> Result<Vec<ChangeItem>, ClientError> {
    let mut changes = Vec::new();
    let mut query = HistoryQuery::default();
    loop {
        let page = client.history(SPACE, Some(name), &query).await?;
        changes.extend(page.items);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(changes);
        }
    }
}

async fn versions(client: &Client) -> Result<Vec<Version>, ClientError> {
    let mut versions = Vec::new();
    let mut query = ListingQuery::default();
    query.deleted = true;
    loop {
        let page = client.list(SPACE, &query).await?;
        for item in page.items.into_iter().map(|item| item.document) {
            versions.push(match item.deleted {
                true => Version { name: item.name, heads: item.heads.into(), value: None },
                false => {
                    let document = client.document(SPACE, &item.name).await?;
                    Version { name: item.name, heads: document.heads.into(), value: Some(document.value) }
                }
            });
        }
        query.after = page.next;
        if query.after.is_none() {
            return Ok(versions);
        }
    }
}

/// The expiring entries that a node shows, by name.
pub(super) async fn entries(client: &Client) -> Result<Vec<Version>, ClientError> {
    let mut entries = Vec::new();
    let mut query = ListingQuery::default();
    query.entries = true;
    loop {
        let mut page = client.list(SPACE, &query).await?;
        page.items.retain(|item| item.ttl_ms.is_some());
        // Values are read only for a page that has an entry.
        query.values = !query.values && !page.items.is_empty();
        if !query.values {
            entries.extend(page.items.into_iter().map(|item| Version {
                name: item.document.name,
                heads: Vec::new(),
                value: item.value,
            }));
            query.after = page.next;
            if query.after.is_none() {
                return Ok(entries);
            }
        }
    }
}
