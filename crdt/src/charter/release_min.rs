//! The oldest release that may take part in a space, which users know as its level.
//!
//! Any writer can raise it. Every such statement in effect counts, even a struck one: members may have relied on it, so
//! no removal lowers the minimum.

use std::collections::BTreeSet;

use super::{Charter, Statement, StatementBody};
use crate::feature::Release;
use crate::id::AuthorKey;

#[derive(Debug, Clone)]
pub(super) struct ReleaseMin {
    release: Release,
    /// The keys that have stated this release.
    issuers: BTreeSet<AuthorKey>,
}

impl ReleaseMin {
    pub(super) fn new() -> Self {
        Self { release: Release::PREVIOUS, issuers: BTreeSet::new() }
    }

    pub(super) fn raise(&mut self, issuer: AuthorKey, release: Release) {
        if release > self.release {
            self.release = release;
            self.issuers.clear();
        }
        if release == self.release {
            self.issuers.insert(issuer);
        }
    }

    /// Returns true for a statement that even a full log admits: its issuer's first for the newest release. Several
    /// writers may raise the minimum at once, and later statements cite them all.
    pub(super) fn is_first_of_issuer(&self, statement: &Statement) -> bool {
        matches!(statement.body, StatementBody::ReleaseMin(Release::CURRENT))
            && (self.release < Release::CURRENT || !self.issuers.contains(&statement.issuer))
    }
}

impl Charter {
    /// The oldest release that may take part in the space. It never falls.
    pub fn release_min(&self) -> Release {
        self.release_min.release
    }
}
