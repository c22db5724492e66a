//! Keeps a host that came back empty from replacing its last good backup.
//!
//! A node whose state cannot be read counts as synced, so that a rescue backup always works.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use starling_api::space::{JoinState, Space};
use starling_api::status::FreshnessState;
use starling_api::{Client, ExitCode as Exit};
use starling_crdt::backup::{BackupReader, Header, Part};

use crate::stopped::id;
use crate::stopped::node::StoppedNode;
use crate::terminal::failure::Failure;

/// A backup's header is within this many of its first bytes.
const HEADER_BYTES_MAX: u64 = 4096;

/// Says why a running node may lack documents.
pub(super) async fn of_running(client: &Client) -> Option<String> {
    let full = client.full_status().await.ok()?;
    describe(&full.status.spaces, |id| {
        full.first_syncs.iter().any(|sync| sync.space == id)
            || full.freshness.iter().any(|it| it.space == id && it.state == FreshnessState::Waiting)
    })
}

/// Likewise for a stopped node.
pub(super) fn of_stopped(directory: &Path) -> Option<String> {
    let node = StoppedNode::open(directory).ok()?;
    let spaces = node.reports(id::known(directory).ok()?).ok()?;
    describe(&spaces, |id| {
        id.parse().is_ok_and(|id| starling_node::internal::awaits_sync(directory, &node.reader, id))
    })
}

fn describe(spaces: &[Space], awaits_sync: impl Fn(&str) -> bool) -> Option<String> {
    if spaces.is_empty() {
        return Some("this node is in no space, and has not synced".to_owned());
    }
    let space = spaces.iter().find(|space| space.state == JoinState::Joining || awaits_sync(&space.id))?;
    Some(format!("this node has not synced the space {:?}", space.name))
}

/// Fails if the file is a backup of another key than that of `new`.
pub(super) fn check_replacement(path: &Path, new: &Header, why: &str) -> Result<(), Failure> {
    match header(path).filter(|old| old.key != new.key) {
        None => Ok(()),
        Some(old) => {
            let what = format!("{} is kept, and no backup was made", path.display());
            Err(Failure::new(Exit::Precondition, "not-synced", what)
                .because(format!("it is a backup of another key, {:.12}, and {why}", old.key.to_string()))
                .next("name a new file, or wait until `starling status --check` passes"))
        }
    }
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
