//! Gives the current value of a document to single reads, listings and watches, from the cheapest source that has it.

use std::cell::RefCell;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::store::Table;
use starling_crdt::store::tables::{DocumentRecord, SpaceIndex, document_record};
use starling_crdt::view::{ReadFault, Reader, peek};
use starling_crdt::view::{TinyDocuments, ValueRow, peek_short};

use crate::driver::value_cache::{Rendered, ValueCache};

/// The kind of a read, which decides what stays in memory after it.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::service) enum Access {
    /// One document, which is likely to be read again after it changes.
    Single,
    /// One document of a stopped node. Its store explains damage only once, so no replay may come before the build.
    Offline,
    /// Many documents, repeatedly. Their text is cached.
    Filter,
    /// Many documents, once. They must not evict those that are in use.
    Scan,
}

/// The current values of one space.
pub(in crate::service) struct CurrentValues<'a> {
    reader: &'a Reader,
    cache: &'a ValueCache,
    space: SpaceId,
    index: SpaceIndex,
    access: Access,
    tiny: RefCell<TinyDocuments>,
}

impl<'a> CurrentValues<'a> {
    pub(in crate::service) fn new(
        reader: &'a Reader,
        cache: &'a ValueCache,
        space: SpaceId,
        access: Access,
    ) -> Result<Self, ReadFault> {
        Ok(Self { reader, cache, space, index: reader.space(space)?.index, access, tiny: RefCell::default() })
    }

    /// `None` if the record is missing or unreadable.
    pub(in crate::service) fn record(&self, name: &DocumentName) -> Option<DocumentRecord> {
        let row = self.reader.store().value(Table::Documents, &self.index.document(name.as_str())).ok()??;
        document_record(name, &row).ok()
    }

    /// Tries the cache in memory, the stored value and a replay of a small history. Otherwise calls `build`, which also
    /// reports a deleted or damaged document, and may find a later version than the record's.
    pub(in crate::service) fn get<E>(
        &self,
        name: &DocumentName,
        record: &DocumentRecord,
        build: impl FnOnce() -> Result<Rendered, E>,
    ) -> Result<Rendered, E> {
        if record.deleted {
            return build();
        }
        if let Some(cached) = self.cache.get(self.space, name, &record.heads) {
            return Ok(cached);
        }
        let read = || {
            self.read(name, record)
                .map(|text| Rendered { text: text.into(), heads: record.heads.clone() })
                .ok_or(())
        };
        let found =
            if self.access == Access::Scan { read() } else { self.cache.fill(self.space, name, read) };
        found.or_else(|()| self.cache.fill(self.space, name, build))
    }

    fn read(&self, name: &DocumentName, record: &DocumentRecord) -> Option<String> {
        let store = self.reader.store();
        if self.access == Access::Offline {
            return ValueRow::current(store, self.index, name, record)?.text;
        }
        // Most tiny documents have no row to look for.
        if let Some(value) = self.tiny.borrow_mut().value(store, self.index, name, record) {
            return Some(value.to_text());
        }
        let replay = if self.access == Access::Single { peek_short } else { peek };
        match ValueRow::current(store, self.index, name, record) {
            Some(row) => row.text,
            None => replay(store, self.index, name, record).map(|value| value.to_text()),
        }
    }
}
