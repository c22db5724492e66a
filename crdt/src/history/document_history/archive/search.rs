//! Finds changes by hash prefix in a long history, including the archived ones.
//!
//! It searches the cache rows that hold the first four bytes of each hash, and reads a change to confirm a match.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{DocumentHistory, PREFIX_BYTES, PrefixRow, Summary, prefix_row_key};
use crate::base::id::{Actor, ChangeHash};
use crate::history::chunk::ChangeChunk;
use crate::history::{Source, Stream};
use crate::store::cache::{self, Cache};
use crate::store::tables::walk_prefix;
use crate::store::{KeyRange, StoreError, Table};

/// Most changes that one search returns.
const FOUND_MAX: usize = 8;
/// Number of actors whose last rows are searched before falling back to a full scan.
const RECENT_ACTORS_MAX: usize = 128;

impl Source<'_> {
    /// Finds changes in the view whose hashes begin with these hex digits. `None` if the cache is incomplete.
    pub(crate) fn find(self, digits: &str) -> Result<Option<Vec<ChangeChunk>>, StoreError> {
        let [Ok(first), Ok(last)] =
            [format!("{digits:0<64}"), format!("{digits:f<64}")].map(|bound| bound.parse::<ChangeHash>())
        else {
            return Ok(None);
        };
        let base = self.outline()?;
        let history = match Summary::of(self)? {
            Some(summary) => DocumentHistory::saved(summary, base.as_ref()).0,
            None => DocumentHistory::starting_from(base.as_ref()),
        };
        let is_wanted = |prefix: u32| {
            (&first.0[..PREFIX_BYTES]..=&last.0[..PREFIX_BYTES]).contains(&prefix.to_be_bytes().as_slice())
        };
        let tips = self.frontier()?;
        let mut found = Vec::new();
        let mut check = |chunk: ChangeChunk| {
            if (first..=last).contains(&chunk.hash) && found.len() < FOUND_MAX && self.is_shown(&chunk)? {
                found.push(chunk);
            }
            Ok::<_, StoreError>(())
        };
        // Search the prefix rows, if the summary still matches the store. Then scan the changes after the summary.
        let locations =
            self.starts_with(&tips, &history.tips())?.then(|| history.find_archived(self, is_wanted));
        let Some(locations) = locations.transpose()?.flatten() else { return Ok(None) };
        for (actor, seq) in locations {
            self.chunk(actor, seq)?.into_iter().try_for_each(&mut check)?;
        }
        let mut stream = Stream::new(self, &history.tips(), &tips)?;
        while let Some(group) = stream.next_group()? {
            group.into_iter().try_for_each(|change| check(change.chunk))?;
        }
        Ok(Some(found))
    }
}

impl PrefixRow<'_> {
    /// The actor and sequence number of each change with a wanted prefix.
    fn find(&self, is_wanted: impl Fn(u32) -> bool) -> impl Iterator<Item = (Actor, u64)> {
        let prefixes = self.prefixes.as_chunks::<PREFIX_BYTES>().0.iter().zip(self.first_seq..);
        let found = prefixes.filter(move |(prefix, _)| is_wanted(u32::from_be_bytes(**prefix)));
        found.map(|(_, seq)| (self.actor, seq))
    }
}

impl DocumentHistory {
    /// Searches the last stored row of each actor that wrote recently.
    pub(super) fn find_recent(
        &self,
        source: Source<'_>,
        wanted: &[u32],
    ) -> Result<Vec<(Actor, u64)>, StoreError> {
        if !self.archive.is_stored || wanted.is_empty() {
            return Ok(Vec::new());
        }
        let mut newest = Vec::from_iter(self.nodes.values().map(|node| (Reverse(node.max_op), node.actor)));
        newest.sort_unstable();
        let mut actors = BTreeSet::new();
        let mut found = Vec::new();
        let recent = newest.iter().map(|(_, actor)| actor).filter(|actor| actors.insert(**actor));
        for actor in recent.take(RECENT_ACTORS_MAX) {
            let [start, end] =
                [0, u64::MAX].map(|seq| prefix_row_key(source.space, source.name, *actor, seq));
            if let Some((key, value)) = source.store.last_row(Table::Meta, KeyRange::between(&start, &end))?
                && let Some(prefix_row) = cache::open::<PrefixRow<'_>>(&key, &value)
            {
                found.extend(prefix_row.find(|prefix| wanted.binary_search(&prefix).is_ok()));
            }
        }
        Ok(found)
    }

    /// Searches all prefix rows and returns the actor and sequence number of each match. `None` unless the rows cover
    /// every archived change.
    pub(super) fn find_archived(
        &self,
        source: Source<'_>,
        is_wanted: impl Fn(u32) -> bool,
    ) -> Result<Option<Vec<(Actor, u64)>>, StoreError> {
        let prefix = Cache::Hashes.key(source.space, source.name, &[]);
        let mut found = Vec::new();
        let mut covered = self.pruned.clone();
        let archive = &self.archive;
        let mut search = |key: &[u8], value: &[u8]| {
            if let Some(prefix_row) = cache::open::<PrefixRow<'_>>(key, value) {
                let last = covered.entry(prefix_row.actor).or_insert(0);
                // Use only rows that continue the actor's previous row, up to the last archived change. A reader may
                // see rows that are newer than its summary.
                if prefix_row.first_seq == *last + 1
                    && archive.seqs.get(&prefix_row.actor).is_some_and(|saved| *last < *saved)
                {
                    *last += (prefix_row.prefixes.len() / PREFIX_BYTES) as u64;
                    found.extend(prefix_row.find(&is_wanted));
                }
            }
            Ok(())
        };
        if archive.is_stored {
            walk_prefix(source.store, Table::Meta, &prefix, &mut search)?;
        }
        archive.unsaved.range(prefix..).try_for_each(|(key, value)| search(key, value))?;
        Ok(archive.seqs.iter().all(|(actor, seq)| covered.get(actor) == Some(seq)).then_some(found))
    }
}
