//! Decides whether a write would be lost with an ephemeral host that stops without a confirmation.

use crate::base::id::AuthorKey;
use crate::history::Source;
use crate::protocol::membership::MemberRecord;
use crate::replica::state::space::Space;
use crate::store::tables::changed_key;
use crate::store::{KeyRange, StoreError, StoreRead, Table};

/// Most documents that are examined. If more are unconfirmed, the answer is yes.
const EXAMINED_MAX: usize = 4_096;

/// Returns true if an ephemeral host, such as `own`, wrote to a document that has changed since a permanent member last
/// confirmed everything. A host that only read has lost nothing.
pub(super) fn has_unconfirmed_write(
    store: &dyn StoreRead,
    space: &Space,
    own: AuthorKey,
) -> Result<bool, StoreError> {
    let is_ephemeral = |key| key == own || space.presence.member(key).is_some_and(MemberRecord::is_ephemeral);
    let [start, end] =
        [space.presence.confirmed_commit() + 1, u64::MAX].map(|commit| space.index.changed_from(commit));
    let changed = store.rows(Table::Changed, KeyRange::between(&start, &end), EXAMINED_MAX)?;
    for (_, name) in changed.iter().filter_map(|(key, _)| changed_key(key)) {
        for actor in (Source { store, space: space.index, name: &name }).frontier()?.into_keys() {
            if space.incarnation(store, actor)?.is_some_and(|it| is_ephemeral(it.author())) {
                return Ok(true);
            }
        }
    }
    Ok(changed.len() == EXAMINED_MAX)
}
