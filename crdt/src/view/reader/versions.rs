//! Old versions of a long history, each built by a replay that ends there. Memory follows the size of that version.

use std::collections::BTreeSet;

use super::{ReadFault, Reader};
use crate::chunk::ChangeChunk;
use crate::document::Document;
use crate::history::{Frontier, Source, Stream};
use crate::id::{ChangeHash, DocumentName, SpaceId};
use crate::store::tables::FrontierRecord;
use crate::store::{StoreError, cache};
use crate::view::BuiltView;

impl Reader {
    /// Some of the shown changes whose hashes begin with these lower-case hex digits. None for a short history or a
    /// damaged cache: use [`Reader::recent`] then.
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

    /// The document as it was at these heads. None where [`Reader::recent`] must answer.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn version(
        &self,
        space: SpaceId,
        name: &DocumentName,
        heads: &[ChangeHash],
    ) -> Result<Option<Document>, ReadFault> {
        let (Some(source), mut counter) = (self.long_source(space, name)?, 0) else { return Ok(None) };
        for head in heads {
            let Some(chunk) = source.find(&head.to_string())?.and_then(|mut found| found.pop()) else {
                return Ok(None);
            };
            counter = counter.max(chunk.start_op);
        }
        // That includes concurrent changes, which the first replay tells apart.
        let until = source.shorten(source.shown_frontier()?, |chunk| Ok(chunk.start_op <= counter))?;
        let document = BuiltView::version(source, until.clone())?;
        Ok(match document.as_ref().and_then(|document| document.tips_below(heads)) {
            Some(tips) if tips == until => document,
            Some(tips) => BuiltView::version(source, tips)?,
            None => None,
        })
    }

    /// The same at a time, as [`Document::heads_up_to`] defines it.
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
        Ok(BuiltView::version(source, tips_at(source, time_seconds)?)?)
    }

    fn long_source<'a>(
        &'a self,
        space: SpaceId,
        name: &'a DocumentName,
    ) -> Result<Option<Source<'a>>, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        Ok((self.document(space, name)?.changes >= cache::interval()).then_some(source))
    }
}

fn tips_at(source: Source<'_>, time_seconds: i64) -> Result<Frontier, StoreError> {
    let snapshot = source.snapshot(|snapshot| snapshot.latest_time <= time_seconds)?;
    let mut tips = snapshot.map(|snapshot| snapshot.floor().tips).unwrap_or_default();
    let (mut stream, mut later) = (Stream::new(source, &tips, &source.shown_frontier()?)?, BTreeSet::new());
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
