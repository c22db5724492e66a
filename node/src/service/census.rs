//! Counts the documents with open conflicts in the background, for `status` and the metrics.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use starling_crdt::{
    id::SpaceId,
    store::{Table, tables::walk_prefix},
    view::Reader,
};

use super::backend::Backend;
use crate::inspect::Census;

/// Shortest pause between two passes.
const PERIOD: Duration = Duration::from_secs(1);
/// Time after which a pass examines no further documents of a space.
const PASS_TIME_MAX: Duration = Duration::from_millis(100);
/// A pause lasts this many times as long as the pass before it, so counting takes at most 5% of one core.
const PAUSE_FACTOR: u32 = 19;

/// The latest count of each space.
#[derive(Default)]
pub(super) struct ConflictCounts(Mutex<BTreeMap<SpaceId, usize>>);

impl ConflictCounts {
    pub(super) fn of(&self, space: SpaceId) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&space).copied().unwrap_or(0)
    }
}

/// Recounts the conflicts of every space periodically. Never returns.
pub(super) async fn run(node: &Backend) {
    let (mut censuses, mut pause) = (BTreeMap::<SpaceId, Census>::new(), PERIOD);
    loop {
        tokio::time::sleep(pause).await;
        let Ok(Some(spaces)) = node.run_blocking(spaces).await else { continue };
        let (mut before, mut worked) = (std::mem::take(&mut censuses), Duration::ZERO);
        for space in spaces {
            let mut census = before.remove(&space).unwrap_or_default();
            let pass = node.inspect((space, None), BTreeMap::new(), move |inspector| {
                let began = Instant::now();
                inspector.update_census(&mut census, began + PASS_TIME_MAX)?;
                Ok((census, began.elapsed()))
            });
            // After a failure the space is counted from the start.
            if let Ok((census, took)) = pass.await {
                censuses.insert(space, census);
                worked += took;
            }
        }
        let counts: BTreeMap<_, _> =
            censuses.iter().map(|(space, census)| (*space, census.count())).collect();
        node.host.metrics.conflicted_documents(counts.values().sum());
        *node.conflicts.0.lock().unwrap_or_else(PoisonError::into_inner) = counts;
        pause = PERIOD.max(worked * PAUSE_FACTOR);
    }
}

fn spaces(reader: &Reader) -> Option<Vec<SpaceId>> {
    let mut spaces = Vec::new();
    let walked = walk_prefix(reader.store(), Table::Spaces, &[], |key, _| {
        spaces.extend(SpaceId::from_slice(key));
        Ok(())
    });
    walked.ok().map(|()| spaces)
}
