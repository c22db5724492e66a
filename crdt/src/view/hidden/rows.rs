//! Reads the records of hidden changes, each with its cause.
//!
//! They are stored in three formats: a quarantine row for a change that is still in history, and a record of its own
//! for one that was evicted with a fork's branch or is overdue.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::base::id::{ChangeHash, DocumentName};
use crate::history::Source;
use crate::store::retention::{Kind, OverdueRecord, name_in};
use crate::store::tables::{
    EvictedRecord, OVERDUE, QuarantineRecord, SpaceIndex, evicted_key, record, walk_prefix,
};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};
use crate::view::QuarantinedWriter;

/// The reason why a change is not shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// It cannot be applied, or depends on a quarantined change.
    Invalid,
    /// A removal did not accept it.
    Removal,
    /// A fork cut it off.
    Fork,
    /// A fork cut it off, and its edit was written again.
    Reissued,
    /// A fork cut it off, and it was dropped with its branch.
    Evicted,
    /// The history that it needs was pruned or erased.
    Overdue,
}

impl Cause {
    fn of(row: &QuarantineRecord) -> Self {
        match (row.is_forked(), row.is_readmissible()) {
            (false, false) => Self::Invalid,
            (false, true) => Self::Removal,
            (true, true) => Self::Fork,
            (true, false) => Self::Reissued,
        }
    }
}

/// A change that is not shown.
pub(crate) struct Hidden {
    pub(crate) change: ChangeHash,
    pub(crate) cause: Cause,
    pub(crate) row: QuarantineRecord,
    /// `None` while the change is in history, where its signature proves the author.
    pub(crate) author: Option<QuarantinedWriter>,
    /// Present if it is overdue.
    pub(crate) edit: Option<OverdueRecord>,
}

impl Hidden {
    /// A document's hidden changes, each once. The overdue ones come first, in causal order.
    pub(crate) fn all(Source { store, space, name }: Source<'_>) -> Result<Vec<Self>, StoreError> {
        let mut rows = quarantine_rows(store, space, name)?;
        let mut all = Vec::from_iter(OverdueRecord::all(store, space, name)?.into_iter().map(Self::overdue));
        // A peer that has not installed the baseline may have sent an overdue change back.
        all.iter().for_each(|hidden| drop(rows.remove(&hidden.change)));
        walk_prefix(store, Table::Meta, &evicted_key(&space.document_rows(name)), |key, row| {
            let Some(change) =
                key.last_chunk().map(|hash| ChangeHash(*hash)).filter(|hash| !rows.contains_key(hash))
            else {
                return Ok(());
            };
            match record(row, "evicted edit") {
                Ok(edit) => all.push(Self::evicted(edit)),
                Err(_) => drop(rows.insert(change, unreadable())),
            }
            Ok(())
        })?;
        all.extend(rows.into_iter().map(|(change, row)| Self {
            change,
            cause: Cause::of(&row),
            row,
            author: None,
            edit: None,
        }));
        Ok(all)
    }

    /// Visits the rows of a space's invalid changes.
    pub(crate) fn each_invalid(
        store: &dyn StoreRead,
        space: SpaceIndex,
        mut visit: impl FnMut(QuarantineRecord),
    ) -> Result<(), StoreError> {
        walk_prefix(store, Table::Quarantine, &space.all(), |_, row| {
            let row = record(row, "quarantine record").unwrap_or_else(|_| unreadable());
            if Cause::of(&row) == Cause::Invalid {
                visit(row);
            }
            Ok(())
        })
    }

    /// The first document under `prefix` and after `after` that has hidden changes.
    pub(crate) fn next_document(
        store: &dyn StoreRead,
        space: SpaceIndex,
        prefix: &str,
        after: Option<&DocumentName>,
    ) -> Result<Option<DocumentName>, StoreError> {
        // In every key, a zero byte follows the name.
        let past = after.map(|name| [name.as_str().as_bytes(), &[1]].concat()).unwrap_or_default();
        let formats = [
            (Table::Quarantine, space.all()),
            (Table::Meta, evicted_key(&space.all())),
            (Table::Meta, Kind::Overdue.key(space, &[])),
        ];
        let mut names = Vec::new();
        for (table, all) in formats {
            let (start, end) = ([&all, past.as_slice().max(prefix.as_bytes())].concat(), after_prefix(&all));
            let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            for (key, _) in store.rows(table, KeyRange { start: Bound::Included(&start), end }, 1)? {
                let name = key.get(all.len()..).and_then(name_in);
                names.push(name.ok_or_else(|| StoreError::Corrupt("a quarantine key is malformed".into()))?);
            }
        }
        Ok(names.into_iter().min().filter(|name| name.as_str().starts_with(prefix)))
    }

    fn evicted(EvictedRecord { change, row, author, actor, seq, time_seconds }: EvictedRecord) -> Self {
        Self {
            change,
            cause: Cause::Evicted,
            row,
            author: Some(QuarantinedWriter { author, actor, seq, time_seconds }),
            edit: None,
        }
    }

    fn overdue(edit: OverdueRecord) -> Self {
        let reason = match edit.is_replaced_base {
            true if edit.is_missed.is_some() => {
                "the node that finished an erasure lacked the latest version, so check the present value"
            }
            true if edit.edit.is_some() => "another erasure's version of the document replaced this one",
            true => "another keeper's version of the document replaced this one",
            false => "the history that it needs was pruned or erased",
        };
        let OverdueRecord { change, id, author, time_seconds, since, .. } = edit;
        Self {
            change,
            cause: Cause::Overdue,
            row: QuarantineRecord {
                reason: reason.into(),
                code: Some(OVERDUE.into()),
                since: Some(since),
                rules: None,
            },
            author: Some(QuarantinedWriter { author, actor: id.actor, seq: id.seq, time_seconds }),
            edit: Some(edit),
        }
    }
}

/// Stands for a corrupt row, which is left for `verify` to report.
fn unreadable() -> QuarantineRecord {
    QuarantineRecord::of_descendant(None)
}

/// Reads the rows of the hidden changes that are in a document's history.
pub(crate) fn quarantine_rows(
    store: &dyn StoreRead,
    index: SpaceIndex,
    document: &DocumentName,
) -> Result<BTreeMap<ChangeHash, QuarantineRecord>, StoreError> {
    let prefix = index.document_rows(document);
    let mut rows = BTreeMap::new();
    walk_prefix(store, Table::Quarantine, &prefix, |key, row| {
        let row = record(row, "quarantine record").unwrap_or_else(|_| unreadable());
        rows.extend(ChangeHash::from_slice(&key[prefix.len()..]).map(|hash| (hash, row)));
        Ok(())
    })?;
    Ok(rows)
}
