//! Streams a document's stored changes in causal order, with about one delta of each actor in memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::load::{StoredChange, causal_order, delta_changes};
use super::{Frontier, Source};
use crate::base::id::{Actor, ChangeHash};
use crate::history::chunk::ChangeChunk;
use crate::store::StoreError;
use crate::store::tables::FrontierRecord;

/// One actor's buffered changes, and the tip at which to stop.
type Cursor = (VecDeque<StoredChange>, FrontierRecord);

/// The changes between two frontiers: a k-way merge of the actors' chains by operation counter. The order is causal,
/// because a change's counter is never below those of its dependencies.
pub(crate) struct Stream<'a> {
    source: Source<'a>,
    cursors: BTreeMap<(u64, Actor), Cursor>,
}

impl<'a> Stream<'a> {
    pub(crate) fn new(source: Source<'a>, after: &Frontier, until: &Frontier) -> Result<Self, StoreError> {
        let mut stream = Self { source, cursors: BTreeMap::new() };
        for (actor, tip) in until {
            stream.advance(*actor, after.get(actor).map_or(0, |tip| tip.seq), (VecDeque::new(), *tip))?;
        }
        Ok(stream)
    }

    /// The next group of changes with the same first counter; `None` at the end.
    pub(crate) fn next_group(&mut self) -> Result<Option<Vec<StoredChange>>, StoreError> {
        let Some(&(counter, _)) = self.cursors.keys().next() else {
            return Ok(None);
        };
        let mut group = Vec::new();
        while let Some(first) = self.cursors.first_entry().filter(|first| first.key().0 == counter) {
            let mut cursor = first.remove();
            if let Some(change) = cursor.0.pop_front() {
                self.advance(change.chunk.actor, change.chunk.seq, cursor)?;
                group.push(change);
            }
        }
        if group.len() > 1 {
            // A change without operations has the same counter as its dependents, so sort the group causally.
            let hashes: BTreeSet<ChangeHash> = group.iter().map(|change| change.chunk.hash).collect();
            group = causal_order(group, &|hash| !hashes.contains(hash));
        }
        Ok(Some(group))
    }

    /// Each actor's next change.
    pub(crate) fn upcoming(&self) -> impl Iterator<Item = &ChangeChunk> {
        self.cursors.values().filter_map(|(changes, _)| Some(&changes.front()?.chunk))
    }

    fn advance(&mut self, actor: Actor, after: u64, (mut changes, tip): Cursor) -> Result<(), StoreError> {
        if changes.is_empty() && after < tip.seq {
            delta_changes(self.source, actor, after + 1, tip, &mut |change| changes.push_back(change))?;
        }
        if let Some(next) = changes.front() {
            self.cursors.insert((next.chunk.start_op, actor), (changes, tip));
        }
        Ok(())
    }
}
