//! The rows that describe a space's members: each one's state, and the last commit that it is known to have held.

use crate::base::id::AuthorKey;
use crate::base::time::{Moment, Now, WallTime};
use crate::charter::Charter;
use crate::charter::ephemeral::EphemeralSecrets;
use crate::protocol::membership::Presence;
use crate::replica::state::step::Step;
use crate::store::cache::{self, Cache};
use crate::store::tables::{SpaceIndex, SpaceRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// Loads the members' rows. A corrupt one is skipped, and the member's next heartbeat replaces it.
pub(crate) fn load(
    presence: &mut Presence,
    store: &dyn StoreRead,
    index: SpaceIndex,
    now: Now,
) -> Result<(), StoreError> {
    let all = index.all();
    walk_prefix(store, Table::Sightings, &all, |key, value| {
        let member = key.get(all.len()..).and_then(AuthorKey::from_slice);
        if let Some((member, seen)) = member.zip(record(value, "sighting record").ok()) {
            presence.restore(now, member, seen);
        }
        Ok(())
    })?;
    let prefix = Cache::Held.prefix(index);
    walk_prefix(store, Table::Meta, &prefix, |key, value| {
        let member = key.get(prefix.len()..).and_then(AuthorKey::from_slice);
        if let Some((member, held)) = member.zip(cache::open(key, value)) {
            presence.remember_held(now, member, held);
        }
        Ok(())
    })
}

/// Writes or removes the row of what a member held.
pub(super) fn store_held(step: &mut Step<'_>, presence: &Presence, index: SpaceIndex, member: AuthorKey) {
    let key = [Cache::Held.prefix(index).as_slice(), &member.0].concat();
    match presence.held_record(step.now, member) {
        Some(held) => {
            let (key, row) = cache::seal(key, &held);
            step.transaction.put_bytes(Table::Meta, key, row);
        }
        None => step.transaction.remove(Table::Meta, key),
    }
}

/// [`Presence::confirmed_commit`] of the stopped node `own`.
pub(crate) fn confirmed_commit(
    store: &dyn StoreRead,
    space: &SpaceRecord,
    own: AuthorKey,
) -> Result<u64, StoreError> {
    let charter = Charter::load(store, space)?;
    // The result depends on no age.
    let now = Now { monotonic: Moment(0), wall: WallTime(0) };
    let mut presence = Presence::new(charter.space(), own, 0, now.monotonic);
    presence.set_members(now.monotonic, Vec::from_iter(charter.nodes().map(|member| member.key)));
    presence.set_write_offs(charter.write_offs());
    let secrets = EphemeralSecrets::of(&charter);
    presence.set_all_terms(now, |key| secrets.terms(&charter, key));
    load(&mut presence, store, space.index, now)?;
    Ok(presence.confirmed_commit())
}
