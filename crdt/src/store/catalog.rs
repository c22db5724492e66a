//! A space's catalog: cache rows that answer questions about all its documents without a scan of their records.
//!
//! It holds the space's [`Totals`], the *runs* of consecutive deleted documents, which a listing skips, and the
//! documents whose names have a dot segment. A run never includes an existing document.
//!
//! Earlier releases do not update the catalog. The totals therefore name the last commit that did, and the catalog
//! counts as outdated if the change feed has a later one. The replica rebuilds it at its next start.
//!
//! A *dot segment* is `.` or `..`, which is unsafe in a URL. `seal` and `open` here add and verify a row's checksum.

use std::ops::Bound;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::cache::{Cache, open, seal};
use super::tables::{DocumentRecord, SpaceIndex, Transaction, changed_key, record, walk_prefix};
use super::{KeyRange, Store, StoreError, StoreRead, Table, WriteBatch, after_prefix};
use crate::base::id::{AuthorKey, DocumentName};

/// Rows in one commit of a rebuild.
const REBUILD_ROWS: usize = 4_096;

/// Sums over the document records of a space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[non_exhaustive]
pub struct Totals {
    /// Existing documents.
    #[n(0)]
    pub documents: u64,
    /// Changes in history.
    #[n(1)]
    pub changes: u64,
    /// Bytes of stored changes.
    #[n(2)]
    pub bytes: u64,
}

impl Totals {
    /// Updates the sums when a document's record is replaced.
    pub(crate) fn update(&mut self, old: Option<&DocumentRecord>, new: Option<&DocumentRecord>) {
        // Saturate, because a record that was corrupted after it was counted may exceed the totals.
        for (record, apply) in [(old, u64::saturating_sub as fn(u64, u64) -> u64), (new, u64::saturating_add)]
        {
            let Some(record) = record else { continue };
            self.documents = apply(self.documents, u64::from(!record.deleted));
            self.changes = apply(self.changes, record.changes);
            self.bytes = apply(self.bytes, record.stored_bytes());
        }
    }
}

/// The first and the last name of a run.
type Run = (Vec<u8>, Vec<u8>);

/// The catalog of one space.
#[derive(Clone, Copy)]
pub(crate) struct Catalog(pub(crate) SpaceIndex);

impl Catalog {
    fn key(self, kind: Cache, name: &[u8]) -> Vec<u8> {
        [kind.prefix(self.0).as_slice(), name].concat()
    }

    /// The key whose removal marks the catalog as outdated.
    pub(crate) fn totals_key(self) -> Vec<u8> {
        Cache::Totals.prefix(self.0)
    }

    /// The totals, or `None` if the catalog is missing or outdated.
    pub(crate) fn totals(self, store: &dyn StoreRead) -> Result<Option<Totals>, StoreError> {
        // Read the feed first, so that a concurrent commit does not make the totals look outdated.
        let changed = self.last_change(store)?;
        let key = self.totals_key();
        let stored = store.value(Table::Meta, &key)?.and_then(|value| open::<(u64, Totals)>(&key, &value));
        Ok(stored.filter(|(commit, _)| *commit >= changed).map(|(_, totals)| totals))
    }

    fn last_change(self, store: &dyn StoreRead) -> Result<u64, StoreError> {
        let (start, end) = (self.0.all(), after_prefix(&self.0.all()));
        let last = store.last_row(Table::Changed, range(Bound::Included(&start), end.as_deref()))?;
        Ok(last.and_then(|(key, _)| changed_key(&key)).map_or(0, |(commit, _)| commit))
    }

    /// Returns true if the catalog can be updated. `counted` are the totals of the stored records.
    pub(crate) fn is_current(self, store: &dyn StoreRead, counted: Totals) -> Result<bool, StoreError> {
        if let Some(totals) = self.totals(store)? {
            return Ok(totals == counted);
        }
        // A space without documents has no catalog yet.
        // The catalog's three kinds of row have adjacent prefixes, from `Totals` to `DotSegment`.
        let (start, end) = (self.totals_key(), after_prefix(&Cache::DotSegment.prefix(self.0)));
        let rows = store.rows(Table::Meta, range(Bound::Included(&start), end.as_deref()), 1)?;
        Ok(rows.is_empty() && counted == Totals::default())
    }

    pub(crate) fn put_totals(self, transaction: &mut Transaction<'_>, commit: u64, totals: Totals) {
        let (key, value) = seal(self.totals_key(), &(commit, totals));
        transaction.put_bytes(Table::Meta, key, value);
    }

    /// The last name of the run that includes `name`, unless the catalog is outdated.
    pub(crate) fn end_of_run(self, store: &dyn StoreRead, name: &str) -> Result<Option<String>, StoreError> {
        let Some((_, last)) = self.run_at(store, name.as_bytes())? else { return Ok(None) };
        Ok(self.totals(store)?.and_then(|_| String::from_utf8(last).ok()))
    }

    fn run_at(self, store: &dyn StoreRead, name: &[u8]) -> Result<Option<Run>, StoreError> {
        let (start, end) = (Cache::Run.prefix(self.0), self.key(Cache::Run, name));
        let row = store
            .last_row(Table::Meta, KeyRange { start: Bound::Included(&start), end: Bound::Included(&end) })?;
        let run = row.and_then(|(key, value)| {
            Some((key.get(start.len()..)?.to_vec(), open::<ByteVec>(&key, &value)?.into()))
        });
        Ok(run.filter(|(_, last): &Run| name <= last.as_slice()))
    }

    fn run_row(self, (first, last): Run) -> (Vec<u8>, Vec<u8>) {
        seal(self.key(Cache::Run, &first), &ByteVec::from(last))
    }

    /// Updates its run after a deleted document's record was removed.
    ///
    /// A run may begin with names that are gone, so only the removal of its last needs a search. That search passes the
    /// store's tombstones for the others, and would make the removal of many quadratic.
    pub(crate) fn shorten_run(
        self,
        transaction: &mut Transaction<'_>,
        name: &DocumentName,
    ) -> Result<(), StoreError> {
        let own = name.as_str().as_bytes();
        let Some((first, _)) = self.run_at(transaction, own)?.filter(|(_, last)| last == own) else {
            return Ok(());
        };
        let all = self.0.all();
        let [start, end] = [first.as_slice(), own].map(|name| [all.as_slice(), name].concat());
        match transaction.last_row(Table::Documents, KeyRange::between(&start, &end))? {
            Some((previous, _)) => {
                let (key, value) = self.run_row((first, previous[all.len()..].to_vec()));
                transaction.put_bytes(Table::Meta, key, value);
            }
            None => transaction.remove(Table::Meta, self.key(Cache::Run, &first)),
        }
        Ok(())
    }

    /// Updates the runs after a document's record was written.
    pub(crate) fn update_runs(
        self,
        transaction: &mut Transaction<'_>,
        name: &DocumentName,
        new: &DocumentRecord,
    ) -> Result<(), StoreError> {
        let own = name.as_str().as_bytes();
        let key = self.0.document(name.as_str());
        let covering = self.run_at(transaction, own)?;
        // The runs are already right if a deleted document is inside one, or an existing document is outside all.
        if new.deleted == covering.is_some() {
            return Ok(());
        }
        let all = self.0.all();
        let end = after_prefix(&self.0.all());
        let previous = transaction.last_row(Table::Documents, KeyRange::between(&all, &key))?;
        let next = transaction.rows(Table::Documents, range(Bound::Excluded(&key), end.as_deref()), 1)?.pop();
        let with_run = |row: Option<super::Row>| -> Result<_, StoreError> {
            let Some(name) = row.and_then(|(key, _)| Some(key.get(all.len()..)?.to_vec())) else {
                return Ok(None);
            };
            Ok(self.run_at(transaction, &name)?.map(|run| (name, run)))
        };
        // The runs of the two adjacent documents are cut off at those documents. An existing document keeps the pieces
        // apart, and otherwise they merge into one run.
        let (before, after) = (with_run(previous)?, with_run(next)?);
        for (first, _) in covering.iter().chain(before.iter().chain(&after).map(|(_, run)| run)) {
            transaction.remove(Table::Meta, self.key(Cache::Run, first));
        }
        let mut runs = Vec::from_iter(before.map(|(name, (first, _))| (first, name)));
        runs.extend(new.deleted.then(|| (own.to_vec(), own.to_vec())));
        runs.extend(after.map(|(name, (_, last))| (name, last)));
        if new.deleted {
            runs = Vec::from_iter(runs.into_iter().reduce(|(first, _), (_, last)| (first, last)));
        }
        for (key, value) in runs.into_iter().map(|run| self.run_row(run)) {
            transaction.put_bytes(Table::Meta, key, value);
        }
        Ok(())
    }

    /// Lists or unlists a name with a dot segment, after its record was written or removed.
    pub(crate) fn update_dot_segment(
        self,
        transaction: &mut Transaction<'_>,
        name: &DocumentName,
        new: Option<&DocumentRecord>,
    ) {
        let key = self.key(Cache::DotSegment, name.as_str().as_bytes());
        match new.filter(|new| !new.deleted) {
            Some(new) => {
                let (key, value) = seal(key, &new.author);
                transaction.put_bytes(Table::Meta, key, value);
            }
            None => transaction.remove(Table::Meta, key),
        }
    }

    /// The first existing documents whose names have a dot segment, each with its last author.
    pub(crate) fn dot_segments(
        self,
        store: &dyn StoreRead,
        limit: usize,
    ) -> Result<Vec<(DocumentName, AuthorKey)>, StoreError> {
        let start = Cache::DotSegment.prefix(self.0);
        let rows = store.rows(
            Table::Meta,
            range(Bound::Included(&start), after_prefix(&start).as_deref()),
            limit,
        )?;
        let parse =
            |(key, value): &super::Row| Some((parse_name(key.get(start.len()..)?)?, open(key, value)?));
        Ok(rows.iter().filter_map(parse).collect())
    }

    /// Replaces the catalog, in several commits. It stays outdated until the last one.
    pub(crate) fn rebuild(self, store: &mut dyn Store, totals: Totals) -> Result<(), StoreError> {
        let reader = store.reader();
        let mut batch = WriteBatch::default();
        let mut rows = 0;
        let mut write = |key, value, is_last: bool| {
            match value {
                Some(value) => batch.put(Table::Meta, key, value),
                None => batch.remove(Table::Meta, key),
            }
            rows += 1;
            if is_last || rows % REBUILD_ROWS == 0 {
                store.commit(&std::mem::take(&mut batch))
            } else {
                Ok(())
            }
        };
        for kind in [Cache::Totals, Cache::Run, Cache::DotSegment] {
            walk_prefix(&*reader, Table::Meta, &kind.prefix(self.0), |key, _| {
                write(key.to_vec(), None, false)
            })?;
        }
        let all = self.0.all();
        let mut run = None::<Run>;
        walk_prefix(&*reader, Table::Documents, &all, |key, value| {
            let name = key.get(all.len()..).unwrap_or_default();
            // A damaged record ends a run, so that listings still report it.
            let known = record::<DocumentRecord>(value, "document record").ok();
            if known.as_ref().is_some_and(|known| known.deleted) {
                run.get_or_insert_with(|| (name.to_vec(), Vec::new())).1 = name.to_vec();
                return Ok(());
            }
            let dotted = known.filter(|_| parse_name(name).is_some_and(|name| name.has_dot_segment()));
            let dotted = dotted.map(|known| seal(self.key(Cache::DotSegment, name), &known.author));
            let mut rows = run.take().map(|run| self.run_row(run)).into_iter().chain(dotted);
            rows.try_for_each(|(key, value)| write(key, Some(value), false))
        })?;
        run.map(|run| self.run_row(run)).map_or(Ok(()), |(key, value)| write(key, Some(value), false))?;
        let (key, value) = seal(self.totals_key(), &(self.last_change(&*reader)?, totals));
        write(key, Some(value), true)
    }
}

fn parse_name(bytes: &[u8]) -> Option<DocumentName> {
    DocumentName::new(std::str::from_utf8(bytes).ok()?).ok()
}

fn range<'a>(start: Bound<&'a [u8]>, end: Option<&'a [u8]>) -> KeyRange<'a> {
    KeyRange { start, end: end.map_or(Bound::Unbounded, Bound::Excluded) }
}
