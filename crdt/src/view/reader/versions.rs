//! Reads old versions of a document with a long history. Each is built by a replay that ends there, in memory
//! proportional to the size of that version.
//!
//! The ancestors of a set of heads are not known without reading the history. But no ancestor has a higher operation
//! counter than the heads, so the first replay takes every change up to that counter. If it took any that are not
//! ancestors, a second replay omits them.

use std::collections::{BTreeMap, BTreeSet};

use super::{ReadFault, Reader};
use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::document::{Document, Json};
use crate::history::chunk::ChangeChunk;
use crate::history::{Frontier, Source, Stream};
use crate::store::tables::{FrontierRecord, QuarantineRecord, record};
use crate::store::{StoreError, Table};
use crate::view::peek::peek_at;
use crate::view::{BuiltView, Size};

impl Reader {
    /// Returns a bounded number of visible changes whose hashes begin with these lower-case hex digits. `None` for a
    /// short history or a damaged cache: use [`Reader::recent`] then.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn changes_named(
        &self,
        space: SpaceId,
        name: &DocumentName,
        digits: &str,
    ) -> Result<Option<Vec<ChangeHash>>, ReadFault> {
        let Some(source) = self.long_source(space, name)? else { return Ok(None) };
        Ok(source.find(digits)?.map(|found| found.iter().map(|chunk| chunk.hash).collect()))
    }

    /// The document as it was at these heads. `None` if the caller must use [`Reader::recent`] instead.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn version(
        &self,
        space: SpaceId,
        name: &DocumentName,
        heads: &[ChangeHash],
    ) -> Result<Option<Document>, ReadFault> {
        let Some(source) = self.long_source(space, name)? else { return Ok(None) };
        let mut counter = 0;
        for head in heads {
            let Some(chunk) = source.find(&head.to_string())?.and_then(|mut found| found.pop()) else {
                return Ok(None);
            };
            counter = counter.max(chunk.start_op);
        }
        let until = source.shorten(source.shown_frontier()?, |chunk| Ok(chunk.start_op <= counter))?;
        Ok(version_within(source, until, heads)?)
    }

    /// The document as it was at changes that a removal or a fork has put in quarantine. None unless each of these
    /// lower-case hex prefixes names exactly one such change.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn quarantined_version(
        &self,
        space: SpaceId,
        name: &DocumentName,
        prefixes: &[String],
    ) -> Result<Option<Document>, ReadFault> {
        let store = self.store().snapshot()?;
        let source = Source { store: &*store, space: self.space(space)?.index, name };
        let is_overruled = |hash| {
            let row = store.value(Table::Quarantine, &source.space.quarantined(name, hash))?;
            let row = row.map(|row| record::<QuarantineRecord>(&row, "quarantine record")).transpose()?;
            Ok::<_, StoreError>(row.map(|row| row.is_overruled()))
        };
        // The changes that are shown (`None`), or quarantined only by a removal or a fork (`Some(true)`).
        let valid =
            source.shorten(source.frontier()?, |chunk| Ok(is_overruled(chunk.hash)? != Some(false)))?;
        let mut stream = Stream::new(source, &source.shown_frontier()?, &valid)?;
        let mut found = Vec::new();
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                let hash = chunk.hash.to_string();
                let named =
                    (0..prefixes.len()).filter(|prefix_index| hash.starts_with(&prefixes[*prefix_index]));
                found.extend(named.map(|prefix_index| (prefix_index, chunk.hash, chunk.start_op)));
            }
            // One surplus match is enough to show that a prefix is ambiguous.
            found.truncate(prefixes.len() + 1);
        }
        found.sort_unstable();
        let is_unique = found.iter().map(|(prefix_index, ..)| *prefix_index).eq(0..prefixes.len());
        let Some(counter) = found.iter().map(|(.., counter)| *counter).max().filter(|_| is_unique) else {
            return Ok(None);
        };
        let until = source.shorten(valid, |chunk| Ok(chunk.start_op <= counter))?;
        Ok(version_within(source, until, &Vec::from_iter(found.into_iter().map(|(_, hash, _)| hash)))?)
    }

    /// The document as it was at a time, as [`Document::heads_up_to`] defines it.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn version_at(
        &self,
        space: SpaceId,
        name: &DocumentName,
        time_seconds: i64,
    ) -> Result<Option<Document>, ReadFault> {
        let Some(source) = self.long_source(space, name)? else { return Ok(None) };
        if source.outline()?.is_some_and(|base| time_seconds < base.time_seconds) {
            return Ok(None);
        }
        Ok(BuiltView::version(source, tips_at(source, time_seconds)?)?)
    }

    /// The value and the heads of a small document at a time, without a build. `None` if it needs one, or has a fault.
    pub fn peek_at(
        &self,
        space: SpaceId,
        name: &DocumentName,
        time_seconds: i64,
    ) -> Option<(Option<Json>, Vec<ChangeHash>)> {
        let source = Source { store: self.store(), space: self.space(space).ok()?.index, name };
        peek_at(source, &source.record().ok()??, time_seconds)
    }

    /// Returns true if the headers of its changes show that the document's version at a time is the current one.
    pub fn is_unchanged_after(
        &self,
        space: SpaceId,
        name: &DocumentName,
        time_seconds: i64,
    ) -> Result<bool, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        Ok(self.document(space, name)?.time.0.div_euclid(1_000) <= time_seconds
            && source.outline()?.is_none_or(|base| base.time_seconds <= time_seconds)
            && tips_at(source, time_seconds)? == source.shown_frontier()?)
    }

    /// Visits the shown changes that `version` lacks in causal order, each with true if it is concurrent with that.
    pub fn each_change_after(
        &self,
        space: SpaceId,
        name: &DocumentName,
        version: &Document,
        mut visit: impl FnMut(ChangeChunk, bool) -> Result<(), StoreError>,
    ) -> Result<(), ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        let short = |hash: &ChangeHash| hash.0.first_chunk::<8>().copied();
        // For each change, one bit for each of the first 64 heads that it has seen.
        let mut seen = BTreeMap::from_iter(
            version.heads().iter().map(short).zip((0..u64::BITS).map(|bit| 1_u64 << bit)),
        );
        let all: u64 = seen.values().sum();
        let mut stream = Stream::new(source, &version.tips(), &source.shown_frontier()?)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                let heads = chunk
                    .dependencies
                    .iter()
                    .filter_map(|hash| seen.get(&short(hash)))
                    .fold(0, |heads, more| heads | more);
                seen.insert(short(&chunk.hash), heads);
                visit(chunk, heads != all)?;
            }
        }
        Ok(())
    }

    fn long_source<'a>(
        &'a self,
        space: SpaceId,
        name: &'a DocumentName,
    ) -> Result<Option<Source<'a>>, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        let record = self.document(space, name)?;
        Ok(Size { changes: record.changes, bytes: record.bytes.unwrap_or(0) }.is_long().then_some(source))
    }
}

/// Builds the version at `heads`. `until` may include changes concurrent with them, which a first replay identifies.
fn version_within(
    source: Source<'_>,
    until: Frontier,
    heads: &[ChangeHash],
) -> Result<Option<Document>, StoreError> {
    let document = BuiltView::version(source, until.clone())?;
    Ok(match document.as_ref().and_then(|document| document.tips_below(heads)) {
        Some(tips) if tips == until => document,
        Some(tips) => BuiltView::version(source, tips)?,
        None => None,
    })
}

/// The frontier of the shown changes whose timestamp, and that of every ancestor, is at most `time_seconds`.
fn tips_at(source: Source<'_>, time_seconds: i64) -> Result<Frontier, StoreError> {
    let snapshot = source.snapshot(|snapshot| snapshot.latest_time <= time_seconds)?;
    let mut tips = snapshot.map_or_else(|| source.pruned(), |snapshot| Ok(snapshot.floor().tips))?;
    let mut stream = Stream::new(source, &tips, &source.shown_frontier()?)?;
    let mut later = BTreeSet::new();
    loop {
        let is_later = |chunk: &ChangeChunk, later: &BTreeSet<ChangeHash>| {
            chunk.time > time_seconds || chunk.dependencies.iter().any(|hash| later.contains(hash))
        };
        if stream.upcoming().all(|chunk| is_later(chunk, &later)) {
            return Ok(tips);
        }
        for chunk in stream.next_group()?.into_iter().flatten().map(|change| change.chunk) {
            if is_later(&chunk, &later) {
                later.insert(chunk.hash);
            } else {
                tips.insert(chunk.actor, FrontierRecord { seq: chunk.seq, hash: chunk.hash });
            }
        }
    }
}
