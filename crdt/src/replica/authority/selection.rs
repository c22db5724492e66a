//! A query for some of a space's current and former members, by key, name or state.
//!
//! Commands that plan a membership change use it, so that they need no report on every member of a large space.

use std::collections::BTreeSet;

use crate::base::id::AuthorKey;
use crate::replica::interface::selection::Selection;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;

impl Selection {
    /// The selected keys. Some may never have been members of `space`.
    pub(crate) fn keys_in(self, space: &Space, spaces: &Spaces) -> BTreeSet<AuthorKey> {
        let Self { mut keys, texts, gone, remaining } = self;
        if remaining {
            keys.extend(space.presence.remaining());
        }
        if gone {
            keys.extend(
                space.presence.all_members().map(|(key, _)| key).filter(|key| space.presence.is_gone(*key)),
            );
        }
        keys.extend(texts.iter().flat_map(|text| space.charter.keys_starting_with(text)));
        // A report takes the name from another space if this one has no heartbeat.
        for other in spaces.values().filter(|_| !texts.is_empty()) {
            keys.extend(other.presence.all_members().filter_map(|(key, sighting)| {
                let facts = &sighting.heartbeat.as_ref()?.facts;
                texts.iter().any(|text| text == facts.name.as_str()).then_some(key)
            }));
            keys.extend(texts.iter().flat_map(|text| other.charter.keys_named(text)));
        }
        keys
    }
}
