//! Tracks whether this node has joined its spaces and synced each of them once.
//!
//! An empty marker file, `joining-SPACE`, exists in the data directory from just before a join until the first sync. So
//! a restart neither skips that sync nor asks for another, and spaces joined by older releases count as synced.
//!
//! A *bootstrapped* node joined with a bootstrap secret, which needs no member's approval. It may therefore be the
//! first node of its space, with no member to sync with, and counts as synced after a timeout.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use starling_api::{Code, Problem};
use starling_crdt::{
    id::SpaceId,
    replica::{MemberReport, SpaceReport},
    store::StoreError,
};
use tokio::sync::watch;

use super::{
    backend::Backend,
    error::ServiceError,
    limits::{CHECK_PAUSE_FACTOR, CHECK_PAUSE_MAX, SPACES_AT_ONCE_MAX},
};

const MARKER_PREFIX: &str = "joining-";

/// Interval between checks of a space until its first sync.
pub(super) const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// Time for which a bootstrapped node looks for members before it counts as the first one. The first value applies
/// without any peer, the second with peers that may still turn out to be members.
const ALONE_AFTER: Duration = Duration::from_secs(10);
const ALONE_WITH_PEERS_AFTER: Duration = Duration::from_secs(60);

const HINT: &str = "wait and try again; `starling status` shows what the node is waiting for";
const REFUSED_HINT: &str = "this node was refused or revoked; `starling status` shows why and what to do";

pub(super) struct Readiness {
    directory: PathBuf,
    unsynced: watch::Sender<BTreeSet<SpaceId>>,
    /// The spaces that refused or revoked this node, as of the last check.
    refused: Mutex<BTreeSet<SpaceId>>,
    /// Set once the node has been ready, so that joining a further space does not take it out of its load balancer.
    was_ready: AtomicBool,
    /// The same for the stricter check.
    was_synced: AtomicBool,
    /// The spaces of the bootstrap secrets, each with the time at which this run first read it.
    bootstrapped: Mutex<BTreeMap<SpaceId, Instant>>,
}

impl Readiness {
    pub(super) fn open(directory: &Path) -> Self {
        let files = fs::read_dir(directory).into_iter().flatten().flatten();
        let spaces = files.filter_map(|file| {
            file.file_name().to_str()?.strip_prefix(MARKER_PREFIX)?.parse::<SpaceId>().ok()
        });
        Self {
            directory: directory.to_owned(),
            unsynced: watch::Sender::new(spaces.collect()),
            refused: Mutex::default(),
            was_ready: AtomicBool::new(false),
            was_synced: AtomicBool::new(false),
            bootstrapped: Mutex::default(),
        }
    }

    /// Writes the spaces' marker files, and then runs `save`. Blocks until all are durable.
    pub(super) fn begin(
        &self,
        spaces: &[SpaceId],
        save: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StoreError> {
        let create = |space: &SpaceId| {
            File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(self.directory.join(marker(*space)))
                .map(drop)
        };
        let created =
            spaces.iter().try_for_each(create).and_then(|()| File::open(&self.directory)?.sync_all());
        created.and_then(|()| save()).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => StoreError::Full,
            _ => StoreError::Io(format!("cannot write to {}: {error}", self.directory.display())),
        })?;
        self.unsynced.send_modify(|unsynced| unsynced.extend(spaces));
        Ok(())
    }

    pub(super) fn finish(&self, space: SpaceId) {
        // A marker that stays behind only makes the next start wait for one more sync.
        fs::remove_file(self.directory.join(marker(space))).ok();
        self.unsynced.send_if_modified(|spaces| spaces.remove(&space));
    }

    /// Records that this node may be the first in the space, with no member to sync with.
    pub(super) fn allow_alone(&self, space: SpaceId) {
        self.bootstrapped
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(space)
            .or_insert_with(Instant::now);
    }

    /// The time since this run read a bootstrap secret of the space, if it has.
    fn bootstrapped_for(&self, space: SpaceId) -> Option<Duration> {
        self.bootstrapped.lock().unwrap_or_else(PoisonError::into_inner).get(&space).map(Instant::elapsed)
    }

    /// Follows the spaces that were joined and have not synced yet.
    pub(super) fn unsynced(&self) -> watch::Receiver<BTreeSet<SpaceId>> {
        self.unsynced.subscribe()
    }

    pub(super) fn is_unsynced(&self, space: SpaceId) -> bool {
        self.unsynced.borrow().contains(&space)
    }

    /// Checks readiness. The error names no space, because the monitoring listener is unauthenticated.
    pub(super) fn check(&self, spaces: &[SpaceReport]) -> Result<(), ServiceError> {
        // Once ready, a node stays ready while it is a member of any space.
        if self.was_ready.load(Ordering::Relaxed) && spaces.iter().any(|space| space.membership.is_some()) {
            return Ok(());
        }
        let reason = if spaces.is_empty() {
            "this node has no space"
        } else if spaces.iter().any(|space| space.membership.is_none()) {
            "this node is not a member of its space"
        } else if spaces.iter().any(|space| self.is_unsynced(space.id)) {
            "the first sync has not finished"
        } else {
            self.was_ready.store(true, Ordering::Relaxed);
            return Ok(());
        };
        let hint = if spaces.iter().any(is_refused) { REFUSED_HINT } else { HINT };
        Err(Problem::new(Code::Busy, reason).while_joining().with_hint(hint).into())
    }

    /// Checks the stricter readiness, given whether any space awaits a sync. Call it after [`Self::check`] has passed.
    pub(super) fn check_synced(&self, awaits_sync: bool) -> Result<(), ServiceError> {
        if self.was_synced.fetch_or(!awaits_sync, Ordering::Relaxed) || !awaits_sync {
            return Ok(());
        }
        let problem = Problem::new(Code::Busy, "this node has not synced since it joined or was restored");
        Err(problem.with_hint(HINT).into())
    }

    /// Adds a note and a hint to an error whose likely cause is an unfinished join. The error code stays the same.
    pub(super) fn note_unfinished_join(&self, space: SpaceId, mut error: ServiceError) -> ServiceError {
        let plausible = matches!(error.code(), Code::UnknownDocument | Code::UnknownHeads | Code::NotAllowed);
        if plausible && self.is_unsynced(space) {
            *error.0 = error.0.while_joining();
            let refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner).contains(&space);
            let hint = if refused { REFUSED_HINT } else { HINT };
            error.0.hint = Some(hint.to_owned());
        }
        error
    }
}

pub(super) fn is_refused(space: &SpaceReport) -> bool {
    space.membership.is_none() && space.join_refused.is_some()
}

fn marker(space: SpaceId) -> String {
    format!("{MARKER_PREFIX}{space}")
}

/// Marks spaces as synced once they are. Never returns.
pub(super) async fn track(node: &Backend) {
    let readiness = &node.host.readiness;
    let mut unsynced = readiness.unsynced.subscribe();
    while let Ok(spaces) = unsynced.wait_for(|spaces| !spaces.is_empty()).await.map(|spaces| spaces.clone()) {
        let (began, status) = (Instant::now(), node.status().await.ok());
        if let Some(status) = &status {
            let refused = status.spaces.iter().filter(|space| is_refused(space)).map(|space| space.id);
            *readiness.refused.lock().unwrap_or_else(PoisonError::into_inner) = refused.collect();
        }
        let (peers, reports) =
            (status.as_ref().map(|status| status.peers), status.as_ref().map(|status| &status.spaces));
        let check = |space| async move {
            let Ok(members) = node.members(space).await else { return };
            if let Some(report) = reports.and_then(|reports| reports.iter().find(|report| report.id == space))
            {
                // Sample the rate, so that the first `status` has an estimate.
                node.sync_progress(report, &members);
            }
            let age = readiness.bootstrapped_for(space);
            if (has_caught_up(&members) && !peers_may_all_be_new(age, &members))
                || is_first(age, peers, &members)
            {
                readiness.finish(space);
            }
        };
        stream::iter(spaces).for_each_concurrent(SPACES_AT_ONCE_MAX, check).await;
        tokio::time::sleep(CHECK_PERIOD.max(began.elapsed() * CHECK_PAUSE_FACTOR).min(CHECK_PAUSE_MAX)).await;
    }
}

/// Returns true if this bootstrapped node has just started and no member reports any changes. Hosts that start together
/// may sync with each other before they reach a member that has the data.
fn peers_may_all_be_new(bootstrapped_for: Option<Duration>, members: &[MemberReport]) -> bool {
    bootstrapped_for.is_some_and(|age| age < ALONE_AFTER)
        && members
            .iter()
            .filter_map(|member| member.last_word.as_ref())
            .all(|heartbeat| heartbeat.changes == 0)
}

/// Returns true if this is a bootstrapped node that has found no other member.
fn is_first(bootstrapped_for: Option<Duration>, peers: Option<usize>, members: &[MemberReport]) -> bool {
    let has_met =
        |member: &MemberReport| !member.this_node && (member.connected || member.last_word.is_some());
    let is_alone = members.iter().any(|member| member.this_node) && !members.iter().any(has_met);
    let timeout = |peers| if peers == 0 { ALONE_AFTER } else { ALONE_WITH_PEERS_AFTER };
    is_alone && bootstrapped_for.zip(peers).is_some_and(|(age, peers)| age >= timeout(peers))
}

/// Returns true if this node is a member, has a heartbeat from a connected member, and has at least as many changes as
/// each such member last reported. Waiting for equal contents would never end in a space with constant writes.
fn has_caught_up(members: &[MemberReport]) -> bool {
    let neighbours = members.iter().filter(|member| member.connected);
    let heartbeats: Vec<_> = neighbours.filter_map(|member| member.last_word.as_ref()).collect();
    members.iter().any(|member| member.this_node)
        && !heartbeats.is_empty()
        && heartbeats.iter().all(|heartbeat| heartbeat.in_sync || heartbeat.own_changes >= heartbeat.changes)
}
