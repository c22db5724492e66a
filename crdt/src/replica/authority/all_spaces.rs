//! Enforces `revoke --all-spaces` where the statement has not arrived, by refusing to sync with the revoked key.
//!
//! With a space for each site, only the hubs hold a site's revocation. A new or restored hub may therefore know only
//! the one in the shared space, and it then refuses the key in that admin's other spaces. The key keeps its rights
//! there, so no change is hidden.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::AuthorKey;
use crate::charter::{Charter, Revocation};
use crate::replica::state::spaces::Spaces;

#[derive(Default)]
pub(crate) struct AllSpaces {
    /// Those in this space's charter.
    revocations: Vec<Revocation>,
    refused: BTreeSet<AuthorKey>,
}

impl AllSpaces {
    pub(crate) fn read(&mut self, charter: &Charter) {
        self.revocations = charter.revocations_from_all_spaces();
    }

    /// The members of this space that this node does not sync with.
    pub(crate) fn refused(&self) -> &BTreeSet<AuthorKey> {
        &self.refused
    }
}

/// Updates the refused members of every space, after a charter has changed.
pub(crate) fn update(spaces: &mut Spaces) {
    let mut revoked = BTreeMap::<_, Vec<_>>::new();
    for space in spaces.values() {
        for revocation in
            space.all_spaces.revocations.iter().filter(|one| space.charter.is_removed(one.member))
        {
            revoked.entry(revocation.member).or_default().push(revocation);
        }
    }
    let affected =
        spaces.values().filter(|space| !(revoked.is_empty() && space.all_spaces.refused.is_empty()));
    let changed = Vec::from_iter(affected.filter_map(|space| {
        let is_refused = |key: &AuthorKey| {
            revoked.get(key).into_iter().flatten().any(|one| space.charter.is_subject_to(one))
        };
        // Go through the shorter of the two lists.
        let refused = if revoked.len() < space.presence.member_count() {
            revoked
                .keys()
                .copied()
                .filter(|key| space.presence.member(*key).is_some())
                .filter(is_refused)
                .collect()
        } else {
            space.presence.all_members().map(|(key, _)| key).filter(is_refused).collect()
        };
        (refused != space.all_spaces.refused).then_some((space.id, refused))
    }));
    for (id, refused) in changed {
        spaces.entry(id).and_modify(|space| space.all_spaces.refused = refused);
    }
}
