//! Table scans for store verification. They find the documents that any table names, the rows of unknown spaces, and
//! damage in rows that nothing else depends on, such as request IDs.
//!
//! The keys of a space's rows start with its 4-byte number in this store, the `SpaceIndex`.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::space::SpaceCheck;
use super::{Fault, Verifier};
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::protocol::connect::PeerRecord;
use crate::protocol::membership::StoredMember;
use crate::store::retention::{self, Kind};
use crate::store::tables::{
    DeltaRecord, DocumentRecord, MetaRecord, RequestRecord, SpaceIndex, delta_key, frontier_key, named_key,
    record, walk_prefix,
};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Validator for keys that have a suffix after the document name; `None` if the key ends with the name.
type KeyValidator = Option<fn(&[u8]) -> bool>;

/// Tables that name documents.
const TABLES_OF_DOCUMENTS: [(Table, KeyValidator); 5] = [
    (Table::Deltas, Some(|key| delta_key(key).is_some())),
    (Table::Frontiers, Some(|key| frontier_key(key).is_some())),
    (Table::Documents, None),
    (Table::Quarantine, Some(|key| named_key(key).is_some_and(|(_, rest)| rest.len() == ChangeHash::LEN))),
    (Table::Forks, Some(|key| delta_key(key).is_some())),
];

/// The documents that any table of a space names, in order.
pub(super) struct NextDocument {
    index: SpaceIndex,
    cursors: Vec<Cursor>,
}

struct Cursor {
    table: Table,
    rest: KeyValidator,
    start: Vec<u8>,
    next: Option<DocumentName>,
    ended: bool,
}

impl NextDocument {
    pub(super) fn new(index: SpaceIndex) -> Self {
        let cursor = |(table, rest)| Cursor { table, rest, start: index.all(), next: None, ended: false };
        Self { index, cursors: TABLES_OF_DOCUMENTS.map(cursor).into() }
    }

    /// Returns the next name. Rows with a malformed key are reported as findings of the space.
    pub(super) fn next(
        &mut self,
        store: &dyn StoreRead,
        check: &mut SpaceCheck,
    ) -> Result<Option<DocumentName>, StoreError> {
        for cursor in &mut self.cursors {
            cursor.read_next_name(store, self.index, check)?;
        }
        let next = self.cursors.iter().filter_map(|cursor| cursor.next.as_ref()).min().cloned();
        if let Some(name) = &next {
            for cursor in self.cursors.iter_mut().filter(|cursor| cursor.next.as_ref() == Some(name)) {
                cursor.skip_document(self.index, name);
            }
        }
        Ok(next)
    }
}

impl Cursor {
    fn read_next_name(
        &mut self,
        store: &dyn StoreRead,
        index: SpaceIndex,
        check: &mut SpaceCheck,
    ) -> Result<(), StoreError> {
        let space_end = after_prefix(&index.all());
        let end = space_end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        while self.next.is_none() && !self.ended {
            let range = KeyRange { start: Bound::Included(&self.start), end };
            let Some((key, value)) = store.rows(self.table, range, 1)?.pop() else {
                self.ended = true;
                return Ok(());
            };
            match name_in(&key, self.rest) {
                Some(name) => self.next = Some(name),
                None => {
                    check.malformed_key(self.table, &key, &value);
                    // The shortest key after this one.
                    self.start = [key.as_slice(), &[0]].concat();
                }
            }
        }
        Ok(())
    }

    /// Advances past all rows of a document.
    fn skip_document(&mut self, index: SpaceIndex, name: &DocumentName) {
        self.next = None;
        let rows = if self.rest.is_some() {
            after_prefix(&index.document_rows(name)).unwrap_or_default()
        } else {
            [index.document(name.as_str()).as_slice(), &[0]].concat()
        };
        self.start = rows;
    }
}

fn name_in(key: &[u8], rest: KeyValidator) -> Option<DocumentName> {
    let name = match rest {
        None => std::str::from_utf8(key.get(4..)?).ok()?,
        Some(is_valid) => named_key(key).filter(|_| is_valid(key))?.0,
    };
    DocumentName::new(name).ok()
}

/// Tables with rows of space numbers that are not `known`, each number once.
pub(super) fn strays(
    store: &dyn StoreRead,
    known: &BTreeSet<SpaceIndex>,
) -> Result<BTreeSet<(Table, u32)>, StoreError> {
    let mut found = BTreeSet::new();
    for table in Table::OF_SPACES {
        let mut start = Vec::new();
        loop {
            let range = KeyRange { start: Bound::Included(&start), end: Bound::Unbounded };
            let Some((key, _)) = store.rows(table, range, 1)?.pop() else { break };
            let number = key.first_chunk::<4>().map_or(u32::MAX, |number| u32::from_be_bytes(*number));
            if !known.contains(&SpaceIndex(number)) {
                found.insert((table, number));
            }
            match after_prefix(&SpaceIndex(number).all()) {
                Some(next) => start = next,
                None => break,
            }
        }
    }
    Ok(found)
}

/// The highest commit and arrival numbers in any row.
pub(super) fn highest_counters(store: &dyn StoreRead) -> Result<MetaRecord, StoreError> {
    let mut highest = MetaRecord::default();
    walk_prefix(store, Table::Documents, &[], |_, value| {
        if let Ok(known) = record::<DocumentRecord>(value, "document record") {
            highest.commit = highest.commit.max(known.commit);
        }
        Ok(())
    })?;
    walk_prefix(store, Table::Deltas, &[], |_, value| {
        if let Ok(delta) = record::<DeltaRecord>(value, "delta record") {
            highest.arrival = highest.arrival.max(delta.arrival);
        }
        Ok(())
    })?;
    Ok(highest)
}

/// Checks rows that nothing else depends on: request IDs, known peers and member states. Damaged ones are set aside.
pub(super) fn check_independent_rows(verifier: &mut Verifier<'_, '_>) -> Result<(), StoreError> {
    let mut wrong = Fault::default();
    walk_prefix(verifier.store, Table::Requests, &[], |key, value| {
        if let Err(error) = record::<RequestRecord>(value, "request record") {
            wrong.add_finding("request", format!("a stored request ID: {error}"));
            wrong.repair.set_aside(Table::Requests, key, value);
        }
        Ok(())
    })?;
    walk_prefix(verifier.store, Table::Peers, &[], |key, value| {
        let read = record::<PeerRecord>(value, "peer record");
        if AuthorKey::from_slice(key).is_none() || read.is_err() {
            wrong.add_finding("peer", "a known peer cannot be read");
            wrong.repair.set_aside(Table::Peers, key, value);
        }
        Ok(())
    })?;
    walk_prefix(verifier.store, Table::Sightings, &[], |key, value| {
        let member = key.get(4..).and_then(AuthorKey::from_slice);
        if member.is_none() || record::<StoredMember>(value, "sighting record").is_err() {
            wrong.add_finding("sighting", "a member's last-seen record cannot be read");
            wrong.repair.set_aside(Table::Sightings, key, value);
        }
        Ok(())
    })?;
    verifier.repair_and_report(wrong)
}

/// The names that have a base but no document record.
pub(super) fn bases_without_document(
    store: &dyn StoreRead,
    index: SpaceIndex,
) -> Result<BTreeSet<DocumentName>, StoreError> {
    let mut names = BTreeSet::new();
    Kind::Base.each(store, index, |key, _| {
        if let Some(name) = retention::name_in(key)
            && store.value(Table::Documents, &index.document(name.as_str()))?.is_none()
        {
            names.insert(name);
        }
        Ok(())
    })?;
    Ok(names)
}
