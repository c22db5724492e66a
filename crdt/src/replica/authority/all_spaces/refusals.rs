//! Derives from all spaces' revocations the members that this node refuses in each.

use std::collections::BTreeMap;

use crate::base::id::AuthorKey;
use crate::replica::state::spaces::Spaces;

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
