//! Reads the state that a replica has stored, for commands that run without one.

use std::collections::BTreeMap;

use super::members::peers::seeds;
use super::members::stored;
use super::status::last_name;
use crate::base::id::{AuthorKey, SpaceId};
use crate::charter::Charter;
use crate::view::{ReadFault, Reader};

/// Reads the names of a space's current and former members from the store.
///
/// # Errors
/// [`ReadFault`].
pub fn stored_names(reader: &Reader, space: SpaceId) -> Result<BTreeMap<AuthorKey, String>, ReadFault> {
    let stored = reader.space(space)?;
    let charter = Charter::load(reader.store(), &stored)?;
    let named = charter.members().chain(charter.former_members()).filter_map(|member| {
        let announced = last_name(reader.store(), stored.index, member.key);
        Some((member.key, announced.or_else(|| Some(member.name?.as_str().to_owned()))?))
    });
    Ok(named.collect())
}

/// The last commit of the stopped node `own` that a lasting member is known to have held; 0 if there is none.
///
/// # Errors
/// [`ReadFault`].
pub fn confirmed_commit(reader: &Reader, space: SpaceId, own: AuthorKey) -> Result<u64, ReadFault> {
    Ok(stored::confirmed_commit(reader.store(), &reader.space(space)?, own)?)
}

/// Returns true if the store has a seed that an operator added.
///
/// # Errors
/// [`ReadFault`].
pub fn has_added_seeds(reader: &Reader) -> Result<bool, ReadFault> {
    Ok(!seeds::added(reader.store())?.is_empty())
}
