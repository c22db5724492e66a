//! Checks property 37 throughout a drill (a recovery rehearsal), with clients that follow the space that all hosts
//! share.
//!
//! A watch runs on every host, and `starling sync` on the first. None may ever drop a live document, and each must
//! catch up with its host.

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
use super::ledger::Shared;
use super::model::Content;
use super::reading::{DATA, POLL};
use super::site::Site;
use crate::processes::SPACE;
use crate::properties::Finding;
use crate::properties::recovery::FOLLOWED;

/// The host on which `sync` runs.
const SYNC_HOST: usize = 0;
/// The pause before a follower connects again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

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
            spawn_local(follow(Rc::clone(&state), host, site.fleet.client(host)));
        }
        spawn_local(guard_files(Rc::clone(&state), directory.clone()));
        Self { state, sync: None, directory }
    }

    /// Notes that a command may delete this document.
    pub(super) fn release(&self, name: &str) {
        self.state.live.borrow_mut().remove(name);
    }

    /// Returns a follower of `hosts` that does not have `documents` yet. If there is none, they count as live.
    pub(super) fn behind(
        &mut self,
        site: &Site<'_>,
        hosts: &[usize],
        documents: &Documents,
    ) -> Result<Option<Finding>, Halt> {
        // As under a service manager, `sync` starts again if it exits.
        let is_running = self.sync.as_mut().is_some_and(|sync| matches!(sync.try_wait(), Ok(None)));
        if !is_running && hosts.contains(&SYNC_HOST) && !site.is_old(SYNC_HOST) {
            let sync = ["sync", DATA, "--to", &self.directory, "--settle", "20ms", "--space", SPACE];
            self.sync = Some(site.spawn(SYNC_HOST, &sync)?);
        }
        let watched = self.state.watched.borrow();
        if let Some(host) = hosts.iter().find(|host| watched.get(host) != Some(documents)) {
            return Ok(Some(Finding::at(FOLLOWED, *host, "has a follower that does not catch up")));
        }
        if self.sync.is_some() && hosts.contains(&SYNC_HOST) && files(&self.directory) != *documents {
            return Ok(Some(Finding::at(FOLLOWED, SYNC_HOST, "has files that `sync` does not keep current")));
        }
        // A follower of a stolen host catches up with its replacement, and until then has an earlier state.
        *self.state.live.borrow_mut() = documents.keys().cloned().collect();
        Ok(None)
    }
}

impl State {
    fn check(&self, host: usize, follower: &str, before: &Documents, after: &Documents) {
        let live = self.live.borrow();
        let lost = live.iter().find(|name| before.contains_key(*name) && !after.contains_key(*name));
        let finding = |name: &String| {
            Finding::at(FOLLOWED, host, format!("made {follower} drop the live document {name}"))
        };
        self.ledger.borrow_mut().check(FOLLOWED, lost.map(finding));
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
