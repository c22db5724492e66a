//! Enforces `revoke --all-spaces` where the statement has not arrived, by refusing to sync with the revoked key.
//!
//! With a space for each site, only the hubs hold a site's revocation. A new or restored hub may therefore know only
//! the one in the shared space, and it then refuses the key in that admin's other spaces. The key keeps its rights
//! there, so no change is hidden.

pub(crate) mod refusals;

use std::collections::BTreeSet;

use crate::base::id::AuthorKey;
use crate::charter::{Charter, Revocation};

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
