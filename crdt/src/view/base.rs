//! Reads a document's base, and tells readers where the history starts after a prune or an erasure.

use std::collections::BTreeMap;

use super::{ReadFault, Reader};
use crate::base::codec;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::document::{Annotation, Base, Document};
use crate::history::{Frontier, Source, Stream};
use crate::store::StoreError;
use crate::store::retention::{BlobId, Kind};

/// The message of the change with which an erasure writes a value again.
pub(crate) const ERASED_MESSAGE: &str = "erased";

/// The start of a history whose earlier changes were pruned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrunedHistory {
    /// The heads of the oldest version that can be read.
    pub heads: Vec<ChangeHash>,
    /// The latest timestamp of any pruned change, in seconds since 1970.
    pub time_seconds: i64,
    /// The author of each actor in that version, as a keeper attests, and the actor's last pruned sequence number.
    pub actors: BTreeMap<Actor, (AuthorKey, u64)>,
}

impl Source<'_> {
    /// Decodes the base in these blobs. `None` if one is missing, or they are not a base of this document.
    pub(crate) fn read_base(self, parts: &[BlobId]) -> Result<Option<Base>, StoreError> {
        let mut bytes = Vec::new();
        for part in parts {
            let Some(part) = part.read(self.store, self.space)? else { return Ok(None) };
            bytes.extend(part);
        }
        Ok(codec::decode::<Base>(&bytes, "base").ok().filter(|base| base.name == *self.name))
    }

    /// The document's base; `None` if its history is complete.
    pub(crate) fn base(self) -> Result<Option<Base>, StoreError> {
        let Some(outline) = self.outline()? else { return Ok(None) };
        self.read_base(&outline.parts)?.ok_or_else(|| self.damaged_base()).map(Some)
    }

    /// The blobs of the document's base, which identify it. Empty if its history is complete.
    pub(crate) fn base_parts(self) -> Result<Vec<BlobId>, StoreError> {
        Ok(self.outline()?.map(|outline| outline.parts).unwrap_or_default())
    }

    /// The document before its first stored change.
    pub(crate) fn origin(self) -> Result<Document, StoreError> {
        let Some(base) = self.base()? else { return Ok(Document::new()) };
        Document::restore(&base.snapshot).ok_or_else(|| self.damaged_base())
    }

    pub(crate) fn damaged_base(self) -> StoreError {
        StoreError::Corrupt(format!("document {:?}: its base is missing or damaged", self.name))
    }
}

impl Reader {
    /// Describes where a document's history starts. `None` if none of it was pruned.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn pruned(&self, space: SpaceId, name: &DocumentName) -> Result<Option<PrunedHistory>, ReadFault> {
        let outline = Source { store: self.store(), space: self.space(space)?.index, name }.outline()?;
        Ok(outline.map(|outline| {
            let actors = outline.tips().into_iter();
            let actors =
                actors.filter_map(|(actor, tip)| Some((actor, (*outline.authors.get(&actor)?, tip.seq))));
            PrunedHistory {
                actors: actors.collect(),
                time_seconds: outline.time_seconds,
                heads: outline.heads,
            }
        }))
    }

    /// The hash and time of the change with which an erasure wrote a document's value again. `None` if the stored
    /// history starts otherwise, or is pruned.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn erased(
        &self,
        space: SpaceId,
        name: &DocumentName,
    ) -> Result<Option<(ChangeHash, i64)>, ReadFault> {
        let source = Source { store: self.store(), space: self.space(space)?.index, name };
        if source.outline()?.is_some() {
            return Ok(None);
        }
        let first = Stream::new(source, &Frontier::new(), &source.shown_frontier()?)?.next_group()?;
        let mut roots =
            first.iter().flatten().map(|change| &change.chunk).filter(|chunk| chunk.dependencies.is_empty());
        Ok(roots
            .find(|chunk| Annotation::of(chunk).message() == Some(ERASED_MESSAGE))
            .map(|chunk| (chunk.hash, chunk.time)))
    }

    /// The earliest commit from which the change feed is complete. Deletions up to it have been pruned from the feed,
    /// so a watch from before it would miss them. Check it after reading a page.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn feed_start(&self, space: SpaceId) -> Result<u64, ReadFault> {
        Ok(Kind::FeedStart.read(self.store(), self.space(space)?.index, &[])?.unwrap_or(0))
    }
}
