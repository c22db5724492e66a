//! Opens the store at startup, and waits for a command that has it open.
//!
//! The store's own lock protects the data, but does not say who holds it. So a node also locks its data directory, from
//! its first attempt until it stops. That tells a second node not to wait, and tells commands that read a stopped
//! node to stay out: a script that polls `status` would otherwise take the store again each time before the node can.
//!
//! Nodes before release 0.3.0, and nodes on a file system that cannot lock directories, are recognized by their socket.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use starling_api::address::SOCKET_FILE;
use starling_crdt::base::backoff::Backoff;
use starling_store::{OpenError, RedbStore, StoreOptions};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use crate::config::Config;
use crate::process::Owner;
use crate::process::shutdown::Shutdown;
use crate::process::systemd::{notify_wait_ended, notify_waiting};
use crate::storage::data_dir::STORE_FILE;

/// Time that another node gets to release the store, in case it is just stopping.
const OTHER_NODE_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(500));
/// Interval at which the log repeats that the node is waiting.
const REMINDER_PERIOD: Duration = Duration::from_secs(60);

/// Marks a data directory as used by this node, until it is dropped.
pub(crate) struct DirectoryLock(Option<File>);

impl DirectoryLock {
    fn acquire(&mut self, directory: &Path) {
        if self.0.is_none() {
            self.0 = File::open(directory).ok().filter(|held| held.try_lock().is_ok());
        }
    }

    /// Returns true if another node holds the lock. Commands take it only shared, and only to test it.
    fn is_held_by_other_node(&self, directory: &Path) -> bool {
        let is_locked = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        self.0.is_none() && File::open(directory).is_ok_and(is_locked)
    }
}

/// Opens the store. With `wait_until`, waits while a command has it open, or until that shutdown is requested.
pub(crate) async fn open(
    config: &Config,
    options: StoreOptions,
    mut wait_until: Option<Shutdown>,
    owner: Owner,
) -> Result<(RedbStore, DirectoryLock), OpenError> {
    let directory = &config.data_dir;
    let mut lock = DirectoryLock(None);
    let began = Instant::now();
    let mut delay = RETRY.delay(0);
    let mut next_reminder = began;
    loop {
        lock.acquire(directory);
        let in_use = match RedbStore::open(&directory.join(STORE_FILE), options) {
            Err(error @ OpenError::AlreadyOpen { .. }) => error,
            opened => {
                // A stopping node releases the store before the directory.
                lock.acquire(directory);
                if next_reminder > began {
                    notify_wait_ended(owner);
                }
                return opened.map(|store| (store, lock));
            }
        };
        let Some(shutdown) = &mut wait_until else { return Err(in_use) };
        if lock.is_held_by_other_node(directory) || socket_answers(config).await {
            if began.elapsed() >= OTHER_NODE_WAIT_MAX {
                return Err(in_use);
            }
        } else if Instant::now() >= next_reminder {
            report_waiting(directory, began.elapsed(), owner);
            next_reminder = Instant::now() + REMINDER_PERIOD;
        }
        if timeout(delay, shutdown.requested()).await.is_ok() {
            return Err(in_use);
        }
        delay = RETRY.after(delay);
    }
}

async fn socket_answers(config: &Config) -> bool {
    UnixStream::connect(&config.api_socket).await.is_ok()
        || UnixStream::connect(config.data_dir.join(SOCKET_FILE)).await.is_ok()
}

fn report_waiting(directory: &Path, waited: Duration, owner: Owner) {
    tracing::warn!(event = "store_in_use",
        path = %directory.join(STORE_FILE).display(),
        waited_s = waited.as_secs(),
        "waiting for a command that has the store open, such as `backup` or `verify`; the node starts when it ends"
    );
    notify_waiting(owner, "waiting for a command that has the store open");
}
