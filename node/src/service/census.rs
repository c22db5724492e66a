//! Counts the documents with open conflicts in the background, for `status` and the metrics. The same passes
//! advance the scan for documents that break a rule.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::locks::lock;

use super::backend::Backend;
use super::rules::RuleScan;
use crate::inspect::Census;

/// Shortest pause between two passes.
const PERIOD: Duration = Duration::from_secs(1);
/// Time after which a pass examines no further documents of a space.
const PASS_TIME_MAX: Duration = Duration::from_millis(100);
/// A pause lasts this many times as long as the pass before it, so counting takes at most 5% of one core.
const PAUSE_FACTOR: u32 = 19;

/// The latest count of each space, and whether it is partial.
#[derive(Default)]
pub(super) struct ConflictCounts(Mutex<BTreeMap<SpaceId, (usize, bool)>>);

impl ConflictCounts {
    pub(super) fn of(&self, space: SpaceId) -> usize {
        lock(&self.0).get(&space).map_or(0, |(count, _)| *count)
    }

    pub(super) fn is_partial(&self, space: SpaceId) -> bool {
        lock(&self.0).get(&space).is_none_or(|(_, is_partial)| *is_partial)
    }
}

/// Recounts the conflicts of every space periodically. Never returns.
pub(super) async fn run(node: &Backend) {
    let mut censuses = BTreeMap::<SpaceId, Census>::new();
    let mut scans = BTreeMap::<SpaceId, RuleScan>::new();
    let mut pause = PERIOD;
    let mut counted_at = None;
    loop {
        tokio::time::sleep(pause).await;
        let Ok(spaces) = node.space_names() else { continue };
        // The pass after a change finds it, whether it came before or during the previous pass.
        let (since, revision) = counted_at.replace((Instant::now(), node.handle.spaces_revision())).unzip();
        let is_unchanged = |space| {
            revision == Some(node.handle.spaces_revision())
                && since
                    .is_some_and(|since: Instant| node.handle.unchanged_for(space) > since.elapsed() + PERIOD)
        };
        let mut before = std::mem::take(&mut censuses);
        let mut worked = Duration::ZERO;
        scans.retain(|space, _| spaces.contains_key(space));
        node.rules.broken.retain(|space| spaces.contains_key(space));
        for &space in spaces.keys() {
            let scan = scans.entry(space).or_default();
            if !(scan.is_complete() && is_unchanged(space)) {
                worked += scan.advance(node, space, PASS_TIME_MAX).await;
            }
            let mut census = before.remove(&space).unwrap_or_default();
            if census.is_complete() && is_unchanged(space) {
                censuses.insert(space, census);
                continue;
            }
            let pass = node.inspect((space, None), BTreeMap::new(), move |inspector| {
                let began = Instant::now();
                inspector.update_census(&mut census, began + PASS_TIME_MAX)?;
                Ok((std::mem::take(&mut census), began.elapsed()))
            });
            // After a failure the space is counted from the start.
            if let Ok((census, took)) = pass.await {
                censuses.insert(space, census);
                // A pass that a busy host has stalled must not leave the count old for minutes.
                worked += took.min(2 * PASS_TIME_MAX);
            }
        }
        let counts: BTreeMap<_, _> =
            censuses.iter().map(|(space, census)| (*space, (census.count(), census.is_partial()))).collect();
        let whole = |space| censuses.get(space).filter(|census| !census.is_partial()).map(Census::count);
        node.host.metrics.conflicted_documents(spaces.keys().map(whole).sum());
        *lock(&node.conflicts.0) = counts;
        pause = PERIOD.max(worked * PAUSE_FACTOR);
    }
}
