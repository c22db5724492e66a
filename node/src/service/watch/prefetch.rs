//! Prefetches the document values of a watch's queued events in one pass, as a listing does.
//!
//! A separate read for each would cost a switch of threads and a build, and would evict the documents that are in use.

use std::collections::{BTreeMap, VecDeque};

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::view::Reader;

use super::Event;
use crate::driver::value_cache::{Rendered, ValueCache};
use crate::service::{
    ServiceError,
    backend::Backend,
    read::{Access, CurrentValues},
};

/// Fewer events are live changes, whose documents are best read from the cache.
const EVENTS_MIN: usize = 8;
/// Most events in one pass.
const EVENTS_MAX: usize = 256;
/// A pass ends at this many bytes of values. A small history can compress a large value.
const BYTES_MAX: usize = 4 * 1024 * 1024;

type Key = (SpaceId, DocumentName);

/// Values that were read ahead of their events.
#[derive(Default)]
pub(super) struct Prefetch {
    values: BTreeMap<Key, Rendered>,
    /// Number of queued events that the last pass covered.
    covered: usize,
}

impl Prefetch {
    /// Call it before each event is taken from `queue`.
    pub(super) async fn advance(
        &mut self,
        node: &Backend,
        queue: &VecDeque<Event>,
    ) -> Result<(), ServiceError> {
        if self.covered == 0 && queue.len() >= EVENTS_MIN {
            let changes = queue.iter().take(EVENTS_MAX).map(|event| &event.change);
            let live = changes.filter(|change| !change.deleted);
            let keys = Vec::from_iter(live.map(|change| (change.space, change.document.clone())));
            let handle = node.handle.clone();
            self.values = node
                .peek_documents(queue[0].change.space, move |reader| read(reader, handle.values(), keys))
                .await?;
            self.covered = queue.len().min(EVENTS_MAX);
        }
        self.covered = self.covered.saturating_sub(1);
        Ok(())
    }

    /// Gives a value to the document's first event only, so that no later event can carry an older one.
    pub(super) fn take(&mut self, space: SpaceId, name: &DocumentName) -> Option<Rendered> {
        self.values.remove(&(space, name.clone()))
    }
}

/// Leaves out the documents that are large, deleted or unreadable. An ordinary read handles those.
fn read(reader: &Reader, cache: &ValueCache, keys: Vec<Key>) -> BTreeMap<Key, Rendered> {
    let mut spaces = BTreeMap::new();
    let mut value = |(space, name): &Key| {
        let values = spaces
            .entry(*space)
            .or_insert_with(|| CurrentValues::new(reader, cache, *space, Access::Scan).ok())
            .as_ref()?;
        values.get(name, &values.record(name)?, || Err(())).ok()
    };
    let mut values = BTreeMap::new();
    let mut bytes = 0;
    for key in keys {
        if bytes < BYTES_MAX
            && let Some(value) = value(&key)
        {
            bytes += value.text.len();
            values.insert(key, value);
        }
    }
    values
}
