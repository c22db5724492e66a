//! Items of private modules that Starling's other crates use, and small queries over a store.

pub use crate::backoff::Backoff;
pub use crate::charter::ephemeral::{charter_for_secret, lasting_members, mark_ephemeral};
pub use crate::document::check::{Fields, RULES_DOCUMENT, Validator};
pub use crate::document::edit::check_edit;
pub use crate::document::json::count::count_values;
pub use crate::document::memory::edit_bytes;
pub use crate::exchange::versions::DocumentSet;
pub use crate::identity::tables::accepts_with_new_table;
pub use crate::locks::{lock, unpoisoned};
pub use crate::replica::freshness::SeedHost;
pub use crate::replica::interface::check::{
    ALONE_TIME, CATCH_UP_TIME_MAX, CONFIRMATION_AGE_MAX, CheckRequest, Need, Shortfall,
};
pub use crate::replica::interface::freshness::{CopyState, FreshnessReport, WaitReason};
pub use crate::replica::interface::part::Part;
pub use crate::replica::interface::request::{OwnWrites, Subject, WaitRequest};
pub use crate::replica::interface::selection::{Selected, Selection};
pub use crate::store::incomplete::{Incomplete, Received};
pub use crate::store::retention::{DECISIONS_SUFFIX, missed_value_hash, replaced_base_hash};
pub use crate::view::corrections::StoredMeta;
pub use crate::view::peek::{is_conflict_free, peek_short};
pub use crate::view::preview::{Preview, preview_readmission};
pub use crate::view::tiny::TinyDocuments;
pub use crate::view::unconfirmed::{count_unconfirmed, last_commit_under};
pub use crate::view::value_row::ValueRow;

/// The choice of neighbours for each gossip message.
pub mod router {
    pub use crate::gossip::router::{
        Control, DUPLICATE_CACHE_TIME, LinkStats, Message, MessageId, Mode, Packet, Priority, Router,
        Routing, TreeId,
    };
}

/// Returns true if any run of this store may have issued a position. A run adds a 64-bit offset to the store's ID.
#[must_use]
pub fn is_of_store(position: crate::id::Position, store: crate::id::StoreId) -> bool {
    u64::try_from(u128::from_be_bytes(position.store.0).wrapping_sub(u128::from_be_bytes(store.0))).is_ok()
}

/// Returns true if `key` has no right left, and a succession by it stands.
#[must_use]
pub fn is_superseded(charter: &crate::charter::Charter, key: crate::id::AuthorKey) -> bool {
    !charter.is_member(key) && charter.has_rotated(key)
}

/// Reads the names of a space's current and former members from the store.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn stored_names(
    reader: &crate::view::Reader,
    space: crate::id::SpaceId,
) -> Result<std::collections::BTreeMap<crate::id::AuthorKey, String>, crate::view::ReadFault> {
    let stored = reader.space(space)?;
    let charter = crate::charter::Charter::load(reader.store(), &stored)?;
    let named = charter.members().chain(charter.former_members()).filter_map(|member| {
        let announced = crate::replica::last_name(reader.store(), stored.index, member.key);
        Some((member.key, announced.or_else(|| Some(member.name?.as_str().to_owned()))?))
    });
    Ok(named.collect())
}

/// The last commit of the stopped node `own` that a lasting member is known to have held; 0 if there is none.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn confirmed_commit(
    reader: &crate::view::Reader,
    space: crate::id::SpaceId,
    own: crate::id::AuthorKey,
) -> Result<u64, crate::view::ReadFault> {
    Ok(crate::replica::confirmed_commit(reader.store(), &reader.space(space)?, own)?)
}

/// Returns true if the store has a seed that an operator added.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn has_added_seeds(reader: &crate::view::Reader) -> Result<bool, crate::view::ReadFault> {
    Ok(!crate::replica::added_seeds(reader.store())?.is_empty())
}

/// Counts the overdue edits of a space.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn count_overdue(
    reader: &crate::view::Reader,
    space: crate::id::SpaceId,
) -> Result<u64, crate::view::ReadFault> {
    let mut count = 0;
    crate::store::retention::Kind::Overdue.each(reader.store(), reader.space(space)?.index, |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Returns true if some document of a space starts from a base. A base counts as one change, but can hold conflicts.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn has_bases(
    reader: &crate::view::Reader,
    space: crate::id::SpaceId,
) -> Result<bool, crate::view::ReadFault> {
    let start = crate::store::retention::Kind::Base.key(reader.space(space)?.index, &[]);
    let end = crate::store::after_prefix(&start).unwrap_or_default();
    Ok(!reader
        .store()
        .rows(crate::store::Table::Meta, crate::store::KeyRange::between(&start, &end), 1)?
        .is_empty())
}

/// The ranges of `old` and of `new` in which two lists of lines differ.
#[must_use]
pub fn changed_lines(old: &[&str], new: &[&str]) -> Vec<[std::ops::Range<usize>; 2]> {
    let texts = [old, new].map(|lines| Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.chars()))));
    let [old, new] = texts.each_ref().map(|lines| Vec::from_iter(lines.iter().map(Vec::as_slice)));
    crate::document::diff::lines(&old, &new).into_iter().map(|hunk| [hunk.old, hunk.new]).collect()
}

/// Returns true if an older release may have shown a document's current version with another value.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn may_have_had_other_value(
    reader: &crate::view::Reader,
    space: crate::id::SpaceId,
    name: &crate::id::DocumentName,
) -> Result<bool, crate::view::ReadFault> {
    let record = reader.document(space, name)?;
    Ok(crate::view::corrections::may_have_differed(reader.store(), reader.space(space)?.index, &record)?)
}

/// Returns true if another release has written to the store, and this one has not yet reported every document whose
/// value it may have corrected.
///
/// # Errors
/// [`ReadFault`](crate::view::ReadFault).
pub fn has_unreported_corrections(reader: &crate::view::Reader) -> Result<bool, crate::view::ReadFault> {
    Ok(crate::view::corrections::unexamined(reader.store())? > 0)
}

/// Builds a document from a snapshot of its changes, as a node does for a long history.
#[must_use]
pub fn through_snapshot(changes: &[&[u8]]) -> Option<crate::document::Document> {
    let chunks =
        changes.iter().map(|bytes| Some((crate::chunk::ChangeChunk::parse(bytes).ok()?, bytes.to_vec())));
    let mut compactor = crate::document::Compactor::new();
    for (chunk, bytes) in chunks.collect::<Option<Vec<_>>>()? {
        compactor.add(chunk, bytes).ok()?;
    }
    crate::document::Document::restore(&compactor.snapshot(0, std::iter::empty())?)
}
