//! Checks property 37 throughout a drill, with clients that follow the space that all hosts share.
//!
//! A watch runs on every host, and `starling sync` on the first. None may ever drop a live document, and each must
//! catch up with its host. If the host was replaced, `sync` may first wait for a version that was lost or pruned. It
//! must log that wait, and end it within the documented time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::rc::Rc;
use std::time::Duration;

use starling_api::Client;
use starling_api::feed::{FeedQuery, Update};
use tokio::process::Child;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::Halt;
use super::agreement::Agreement;
use super::ledger::Shared;
use super::model::Content;
use super::reading::{DATA, POLL};
use super::site::Site;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::SPACE;
use crate::world::queue::{SECOND, Time};

/// The host on which `sync` runs.
const SYNC_HOST: usize = 0;
/// The pause before a follower connects again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The longest time for which `sync` keeps a version that its new node lacks (`docs/operate/remote-api.md`).
const FAILOVER_WAIT_MAX: Time = 5 * 60 * SECOND;

type Documents = BTreeMap<String, Content>;

pub(super) struct Followers {
    state: Rc<State>,
    sync: Option<Child>,
    directory: String,
}

struct State {
    ledger: Shared,
    /// The documents that every follower has had, and that no command can have deleted since.
    live: RefCell<BTreeSet<String>>,
    /// Each host's follower.
    watched: RefCell<BTreeMap<usize, Documents>>,
}

impl Followers {
    pub(super) fn start(site: &mut Site<'_>, ledger: Shared) -> Self {
        let hosts = ledger.borrow().names.len();
        let directory = site.unused_path("synced");
        let state = Rc::new(State { ledger, live: RefCell::default(), watched: RefCell::default() });
        for host in 0..hosts {
            spawn_local(follow(Rc::clone(&state), host, site.fleet.user_client(host)));
        }
        spawn_local(guard_files(Rc::clone(&state), directory.clone()));
        Self { state, sync: None, directory }
    }

    /// Notes that a command may delete this document.
    pub(super) fn release(&self, name: &str) {
        self.state.live.borrow_mut().remove(name);
    }

    /// Waits until the followers of `hosts` have `documents`, which then count as live.
    pub(super) async fn wait_for(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        hosts: &[usize],
        documents: &Documents,
    ) -> Result<(), Halt> {
        let began = agreement.now();
        let mut sync_since = began;
        loop {
            self.keep_sync_running(site, hosts)?;
            let (since, host, words) = if let Some(host) = self.state.watch_behind(hosts, documents) {
                (began, host, "has a follower that does not catch up")
            } else if self.sync.is_some()
                && hosts.contains(&SYNC_HOST)
                && files(&self.directory) != *documents
            {
                if waits_after_failover(&site.background_log("sync")) {
                    sync_since = agreement.now().min(began + FAILOVER_WAIT_MAX);
                }
                (sync_since, SYNC_HOST, "has files that `sync` does not keep current")
            } else {
                break;
            };
            if agreement.is_overdue(since) {
                return Err(Halt::Violated(vec![Finding::at(Property::FollowersKeepDocuments, host, words)]));
            }
            sleep(POLL).await;
        }
        // A follower of a stolen host catches up with its replacement, and until then has an earlier state.
        *self.state.live.borrow_mut() = documents.keys().cloned().collect();
        Ok(())
    }

    fn keep_sync_running(&mut self, site: &Site<'_>, hosts: &[usize]) -> Result<(), Halt> {
        // As under a service manager, `sync` starts again if it exits.
        let is_running = self.sync.as_mut().is_some_and(|sync| matches!(sync.try_wait(), Ok(None)));
        if !is_running && hosts.contains(&SYNC_HOST) {
            let sync = ["sync", DATA, "--to", &self.directory, "--settle", "20ms", "--space", SPACE];
            self.sync = Some(site.spawn(SYNC_HOST, &sync)?);
        }
        Ok(())
    }
}

impl State {
    /// The first of `hosts` whose watch does not have `documents`.
    fn watch_behind(&self, hosts: &[usize], documents: &Documents) -> Option<usize> {
        let watched = self.watched.borrow();
        hosts.iter().copied().find(|host| watched.get(host) != Some(documents))
    }

    fn check(&self, host: usize, follower: &str, before: &Documents, after: &Documents) {
        let live = self.live.borrow();
        let lost = live.iter().find(|name| before.contains_key(*name) && !after.contains_key(*name));
        let finding = |name: &String| {
            Finding::at(
                Property::FollowersKeepDocuments,
                host,
                format!("made {follower} drop the live document {name}"),
            )
        };
        self.ledger.borrow_mut().check(Property::FollowersKeepDocuments, lost.map(finding));
    }

    fn show(&self, host: usize, documents: &Documents) {
        let before = self.watched.borrow_mut().insert(host, documents.clone());
        self.check(host, "a follower", &before.unwrap_or_default(), documents);
    }
}

/// Follows a host as `docs/reference/api.md` describes: it keeps its state until a new one is complete.
async fn follow(state: Rc<State>, host: usize, client: Rc<Client>) {
    let mut query = FeedQuery::default();
    query.prefix = Some(DATA.to_owned());
    query.initial = true;
    loop {
        if let Ok(mut watch) = client.follow(SPACE, query.clone()).await {
            let mut documents = Documents::new();
            let mut is_complete = false;
            while let Ok(update) = watch.next_update().await {
                match update {
                    Update::Change(change) => match change.value.as_ref().filter(|_| !change.deleted) {
                        Some(value) => drop(documents.insert(change.name.clone(), Content::of(value))),
                        None => drop(documents.remove(&change.name)),
                    },
                    Update::Synced(_) => is_complete = true,
                    _ => {}
                }
                if is_complete {
                    query.replaces = watch.position().map(ToString::to_string);
                    state.show(host, &documents);
                }
            }
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

async fn guard_files(state: Rc<State>, directory: String) {
    let mut before = Documents::new();
    loop {
        sleep(POLL).await;
        let after = files(&directory);
        state.check(SYNC_HOST, "`sync`", &before, &after);
        before = after;
    }
}

fn files(directory: &str) -> Documents {
    let read = |entry: fs::DirEntry| {
        let name = format!("{DATA}{}", entry.file_name().to_str()?.strip_suffix(".json")?);
        Some((name, Content::of(&serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?)))
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(read).collect()
}

/// Returns true if `sync` has logged the start of a wait for its node, and not its end.
fn waits_after_failover(log: &str) -> bool {
    log.rsplit_once("this node is behind the last one")
        .is_some_and(|(_, later)| !later.contains("has caught up") && !later.contains("older version"))
}

#[cfg(test)]
mod tests {
    use super::waits_after_failover;

    #[test]
    fn only_a_logged_wait_that_has_not_ended_gives_sync_more_time() {
        let start =
            "sync: this node is behind the last one; keeping 1 document, such as a, for up to 5 minutes\n";
        assert!(!waits_after_failover(""));
        assert!(waits_after_failover(start));
        for end in [
            "sync: the node has caught up\n",
            "sync: warning: after 5 minutes, taking the node's older version of 1 document\n",
        ] {
            assert!(!waits_after_failover(&[start, end].concat()));
            assert!(waits_after_failover(&[start, end, start].concat()));
        }
    }
}
