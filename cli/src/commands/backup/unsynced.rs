//! Keeps a host that came back empty from replacing its last good backup, or from reporting a good one.
//!
//! A node whose state cannot be read counts as synced, so that a rescue backup always works.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use starling_api::ExitCode as Exit;
use starling_api::space::{JoinState, Space};
use starling_api::status::{FreshnessState, Status, SyncProgress};
use starling_crdt::store::backup::{BackupReader, Header, Part};

use crate::stopped::id;
use crate::stopped::node::StoppedNode;
use crate::terminal::failure::Failure;

/// A backup's header is within this many of its first bytes.
const HEADER_BYTES_MAX: u64 = 4096;

/// Why a node may lack the documents of an earlier backup.
pub(super) enum Doubt {
    /// It has synced no space; the text says why.
    NoneSynced(String),
    /// It has not synced the space that the text names.
    SomeUnsynced(String),
    /// It shares no space, so nothing shows whether it has just been set up again.
    Alone,
}

/// Judges a running node.
pub(super) fn of_running(status: &Status) -> Option<Doubt> {
    of_spaces(&status.spaces, &status.first_syncs, |id| {
        status.freshness.iter().any(|it| it.space == id && it.state == FreshnessState::Waiting)
    })
}

/// Reads a stopped node's data directory.
pub(super) fn of_stopped(directory: &Path) -> Option<Doubt> {
    let node = StoppedNode::open(directory).ok()?;
    let spaces = node.reports(id::known(directory).ok()?).ok()?;
    of_spaces(&spaces, &[], |id| {
        id.parse().is_ok_and(|id| starling_node::internal::awaits_sync(directory, &node.reader, id))
    })
}

fn of_spaces(
    spaces: &[Space],
    first_syncs: &[SyncProgress],
    awaits_sync: impl Fn(&str) -> bool,
) -> Option<Doubt> {
    if spaces.is_empty() {
        return Some(Doubt::NoneSynced("this node is in no space, and has not synced".to_owned()));
    }
    let is_joining = |space: &Space| space.state == JoinState::Joining;
    let is_syncing = |space: &Space| first_syncs.iter().any(|sync| sync.space == space.id);
    let Some(first) =
        spaces.iter().find(|space| is_joining(space) || is_syncing(space) || awaits_sync(&space.id))
    else {
        return spaces.iter().all(|space| space.members <= 1).then_some(Doubt::Alone);
    };
    let why = format!("this node has not synced the space {:?}", first.name);
    // A revoked node counts as joining, but it has the changes that it synced as a member.
    let never_synced = |space: &Space| awaits_sync(&space.id) || (is_joining(space) && space.changes == 0);
    Some(if spaces.iter().all(never_synced) { Doubt::NoneSynced(why) } else { Doubt::SomeUnsynced(why) })
}

/// Fails if the node has synced no space, so that a job does not go on to delete older backups.
pub(super) fn check_contents(doubt: Option<&Doubt>) -> Result<(), Failure> {
    let Some(Doubt::NoneSynced(why)) = doubt else { return Ok(()) };
    Err(Failure::new(Exit::CheckFailed, "not-synced", "the backup was written, but may lack every document")
        .because(why)
        .next("keep your older backups, and repeat this once the node has synced; `starling status` shows what it waits for"))
}

/// Fails if the file is a backup of another key and store than those of `new`. `id rotate` keeps the store.
pub(super) fn check_replacement(path: &Path, new: &Header, doubt: &Doubt) -> Result<(), Failure> {
    let Some(old) = header(path).filter(|old| old.key != new.key && old.store != new.store) else {
        return Ok(());
    };
    let why = match doubt {
        Doubt::NoneSynced(why) | Doubt::SomeUnsynced(why) => why,
        Doubt::Alone => "this node has no other member to have synced with",
    };
    Err(Failure::new(
        Exit::Precondition,
        "not-synced",
        format!("{} is kept, and no backup was made", path.display()),
    )
    .because(format!("it is a backup of another key, {:.12}, and {why}", old.key.to_string()))
    .next("name a new file, or remove this one if you no longer need it"))
}

fn header(path: &Path) -> Option<Header> {
    let mut start = Vec::new();
    File::open(path).ok()?.take(HEADER_BYTES_MAX).read_to_end(&mut start).ok()?;
    let mut reader = BackupReader::new();
    // Single bytes, so that damage after the header does not hide it.
    start.chunks(1).map_while(|byte| reader.take(byte).ok()).flatten().find_map(|part| match part {
        Part::Header(header) => Some(header),
        _ => None,
    })
}
