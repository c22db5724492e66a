//! Reads the initial state of a watch: the existing documents under its prefix, in the order of their last change.
//!
//! They come from listings, because the change feed also holds every deleted document and every other prefix. The
//! names that do not fit in memory come from the change feed.

use std::collections::BTreeMap;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::view::{ReadFault, Reader};

use super::{
    PAGE_CHANGES,
    spaces::{Page, read_merged},
};
use crate::service::ServiceError;

/// Most names that a watch holds, unless one commit has more.
const HELD_NAMES_MAX: usize = 65_536;

/// The names that remain from one pass over the listings.
#[derive(Default)]
pub(super) struct CurrentState {
    by_commit: BTreeMap<u64, Vec<(SpaceId, DocumentName)>>,
    /// The commit up to which the pass left nothing out; 0 before the pass.
    complete_until: u64,
    /// As [`Page::empty_until`], once the names come from the change feed.
    empty_until: BTreeMap<SpaceId, u64>,
}

impl CurrentState {
    /// Returns the next page of documents whose last change follows `since` and is not after `until`.
    pub(super) fn page(
        &mut self,
        reader: &Reader,
        spaces: &[SpaceId],
        prefix: &str,
        (since, until): (u64, u64),
    ) -> Result<Page, ServiceError> {
        if self.complete_until == 0 {
            *self = Self::list(reader, spaces, prefix, (since, until), HELD_NAMES_MAX)?;
        } else if self.by_commit.is_empty() {
            return self.page_of_feed(reader, spaces, prefix, (since, until));
        }
        let mut page = Page { more: true, ..Page::default() };
        while page.changes.len() < PAGE_CHANGES
            && let Some((commit, names)) = self.by_commit.pop_first()
        {
            for (space, name) in names {
                match reader.document(space, &name) {
                    Ok(record) if record.commit == commit => page.changes.push((space, name, record)),
                    // The change feed reports whatever has happened since the pass.
                    Ok(_) | Err(ReadFault::UnknownDocument(_) | ReadFault::UnknownSpace(_)) => {}
                    Err(fault) => return Err(fault.into()),
                }
            }
        }
        page.reached = self.by_commit.first_key_value().map_or(self.complete_until, |(commit, _)| commit - 1);
        Ok(page)
    }

    fn page_of_feed(
        &mut self,
        reader: &Reader,
        spaces: &[SpaceId],
        prefix: &str,
        (since, until): (u64, u64),
    ) -> Result<Page, ServiceError> {
        let start =
            |space: &SpaceId| (*space, self.empty_until.get(space).map_or(since, |known| since.max(*known)));
        let Page { mut changes, reached, empty_until, .. } =
            read_merged(reader, spaces.iter().map(start).collect(), until)?;
        self.empty_until = empty_until;
        changes.retain(|(_, name, record)| {
            !record.deleted && record.commit <= until && name.as_str().starts_with(prefix)
        });
        Ok(Page { changes, reached: reached.min(until), more: true, ..Page::default() })
    }

    fn list(
        reader: &Reader,
        spaces: &[SpaceId],
        prefix: &str,
        (since, until): (u64, u64),
        held_max: usize,
    ) -> Result<Self, ReadFault> {
        let mut state = Self { complete_until: until, ..Self::default() };
        let mut held = 0;
        for &space in spaces {
            let mut after = None;
            loop {
                let page = match reader.list(space, prefix, after.as_deref(), usize::MAX, false) {
                    Err(ReadFault::UnknownSpace(_)) => break,
                    page => page?,
                };
                for (name, record) in page.documents {
                    if since < record.commit && record.commit <= state.complete_until {
                        state.by_commit.entry(record.commit).or_default().push((space, name));
                        held += 1;
                    }
                }
                while held > held_max
                    && state.by_commit.len() > 1
                    && let Some((commit, names)) = state.by_commit.pop_last()
                {
                    state.complete_until = commit - 1;
                    held -= names.len();
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::codec::encode;
    use starling_crdt::base::id::{AuthorKey, StoreId};
    use starling_crdt::base::time::WallTime;
    use starling_crdt::store::tables::{DocumentRecord, META_KEY, MetaRecord, SpaceIndex, SpaceRecord};
    use starling_crdt::store::{MemoryStore, Store, Table, WriteBatch};

    use super::*;

    #[test]
    fn one_pass_of_any_size_and_the_feed_give_each_existing_document_once_in_commit_order() {
        let spaces = [SpaceId([1; 32]), SpaceId([2; 32])];
        let mut rows = WriteBatch::default();
        let mut expected = Vec::new();
        for (space, index) in spaces.into_iter().zip([0, 1].map(SpaceIndex)) {
            let record = SpaceRecord { index, genesis: Vec::new(), epoch_key: [0; 32], ticket: None };
            rows.put(Table::Spaces, space.0.to_vec(), encode(&record));
            for number in 0..100_u64 {
                let name: DocumentName = format!("{}/{number}", number % 2).parse().expect("a name");
                let commit = 1 + number * 7 % 23;
                let deleted = number % 5 == 0;
                let author = AuthorKey([1; 32]);
                let record = DocumentRecord {
                    heads: Vec::new(),
                    deleted,
                    changes: 1,
                    commit,
                    author,
                    time: WallTime(0),
                    bytes: None,
                    pending: None,
                };
                rows.put(Table::Documents, index.document(name.as_str()), encode(&record));
                rows.put(Table::Changed, index.changed(commit, &name), encode(&()));
                expected
                    .extend((!deleted && number % 2 == 1 && commit <= 20).then_some((commit, space, name)));
            }
        }
        rows.put(Table::Meta, META_KEY.to_vec(), encode(&MetaRecord { commit: 23, ..MetaRecord::default() }));
        expected.sort();
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).expect("memory");
        let reader = Reader::new(store.reader(), 0);
        for held_max in [1, 7, 1_000] {
            let mut since = 0;
            let mut found = Vec::new();

            let mut pass = CurrentState::list(&reader, &spaces, "1/", (since, 20), held_max).expect("memory");
            assert!(pass.by_commit.len() == 1 || pass.by_commit.values().flatten().count() <= held_max);
            while since < 20 {
                let page = pass.page(&reader, &spaces, "1/", (since, 20)).expect("memory");
                found.extend(
                    page.changes.into_iter().map(|(space, name, record)| (record.commit, space, name)),
                );
                since = page.reached;
            }
            assert_eq!(found, expected, "{held_max}");
        }
    }
}
