//! Leaving a space: farewell, and what the node held of it removed.
//!
//! The space is gone with the commit of the request: nothing reads, serves or announces it any more.
//! Its rows follow page by page, so that a large space keeps no step long; a mark in the store makes a
//! node that stopped halfway go on.

use std::ops::Bound;
use std::time::Duration;

use crate::id::SpaceId;
use crate::replica::core::Core;
use crate::replica::effect::{Effect, Refusal};
use crate::replica::space::still_leaving;
use crate::replica::step::Step;
use crate::store::tables::{SpaceIndex, Transaction, evicted_key, gossip_key_key, leaving_key};
use crate::store::{KeyRange, Store, StoreError, StoreRead, Table, after_prefix, cache};
use crate::time::Moment;

/// Rows removed in one step. A row holds up to 1 MiB and is read before it goes.
const ROWS_REMOVED_MAX: usize = 64;
/// After rows of a space that was left could not be read, how long until the next try.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(60);

impl Core {
    /// Leaves a space, whoever else holds it.
    pub(crate) fn leave_space(&mut self, step: &mut Step<'_>, id: SpaceId) -> Result<(), Refusal> {
        let space = self.space(id)?;
        let (index, topic) = (space.index, space.topic);
        let is_member = space.charter.is_member(self.identity.key());
        let open = step.runs.keys().filter(|(space, _)| *space == id).cloned().collect::<Vec<_>>();
        for (space, document) in open {
            self.sign_run(step, space, &document)?;
        }
        step.touched.retain(|(space, _), _| *space != id);
        if is_member {
            self.speak(step, id, true);
        }
        step.effects.push(Effect::Unsubscribe(topic));
        step.transaction.make_room();
        step.transaction.remove(Table::Spaces, id.0.to_vec());
        step.transaction.put_bytes(Table::Meta, leaving_key(index), Vec::new());
        step.transaction.remove(Table::Meta, gossip_key_key(index));
        self.spaces.remove(&id);
        self.documents.forget_space(id, index);
        self.screener.forget_space(topic);
        self.repair.forget_space(id);
        self.leaving.insert(index);
        self.members_changed = true;
        Ok(())
    }

    /// When the next page is removed; not while the store takes nothing.
    pub(crate) fn leave_wakeup(&self) -> Option<Moment> {
        (!self.leaving.is_empty()).then(|| self.repair.after_backoff(self.upkeep.remove_at))
    }

    /// Removes a page of what is left of spaces this node has left: of the first whose rows can be read.
    pub(crate) fn leave_tick(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        if self.leave_wakeup().is_none_or(|due| due > now) {
            return Ok(());
        }
        self.upkeep.remove_at = now + UNREADABLE_PAUSE;
        let mut removed = Ok(());
        for index in self.leaving.clone() {
            removed = self.remove_rows(step, index);
            if removed.is_ok() {
                self.upkeep.remove_at = now;
                break;
            }
        }
        removed
    }

    fn remove_rows(&mut self, step: &mut Step<'_>, index: SpaceIndex) -> Result<(), StoreError> {
        if remove_some(&mut step.transaction, index)? {
            self.leaving.remove(&index);
        }
        Ok(())
    }
}

/// Removes all remaining rows of the spaces that a stopped node has left.
///
/// # Errors
/// [`StoreError`] of the store. The removal can be resumed.
pub fn finish_leaving(store: &mut impl Store) -> Result<(), StoreError> {
    while let Some(index) = still_leaving(store)?.pop_first() {
        let mut transaction = Transaction::new(store);
        remove_some(&mut transaction, index)?;
        let batch = transaction.into_batch();
        store.commit(&batch)?;
    }
    Ok(())
}

/// Removes one page of a space's rows. Returns true after the last, when it also removes the space's mark.
fn remove_some(transaction: &mut Transaction<'_>, index: SpaceIndex) -> Result<bool, StoreError> {
    transaction.make_room();
    let mut room = ROWS_REMOVED_MAX;
    let own = Table::OF_SPACES.into_iter().map(|table| (table, index.all()));
    let meta = [cache::space_prefix(index), evicted_key(&index.all())];
    for (table, prefix) in own.chain(meta.map(|prefix| (Table::Meta, prefix))) {
        room -= remove_page(transaction, table, &prefix, room)?;
        if room == 0 {
            return Ok(false);
        }
    }
    transaction.remove(Table::Meta, leaving_key(index));
    Ok(true)
}

fn remove_page(
    transaction: &mut Transaction<'_>,
    table: Table,
    first: &[u8],
    room: usize,
) -> Result<usize, StoreError> {
    let past = after_prefix(first);
    let end = past.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let rows = transaction.rows(table, KeyRange { start: Bound::Included(first), end }, room)?;
    let count = rows.len();
    rows.into_iter().for_each(|(key, _)| transaction.remove(table, key));
    Ok(count)
}
