//! The oldest release that may take part in a space, which users know as its level.
//!
//! Any writer can raise it with a [marker](super::markers). A new kind of statement would not do: the previous release's
//! CLI reads the whole charter to sign with an admin key, and so do its hosts in a bootstrap secret.
//!
//! Even a struck marker counts. Members may have relied on it, so no removal lowers the minimum.

use std::collections::BTreeSet;

use super::{Accepted, Charter, FrontierPart, Role, Statement, StatementBody};
use crate::base::feature::Release;
use crate::base::id::AuthorKey;

#[derive(Debug, Clone, Default)]
pub(super) struct ReleaseMin {
    pub(super) is_raised: bool,
    /// The keys that have issued the marker, writers or not.
    pub(super) issuers: BTreeSet<AuthorKey>,
}

impl ReleaseMin {
    /// Returns true for a marker that even a full log admits: its issuer's first. Several writers may raise the minimum at
    /// once, and later statements cite them all.
    pub(super) fn is_first_of_issuer(&self, statement: &Statement) -> bool {
        statement.body.raises_release_min() && !self.issuers.contains(&statement.issuer)
    }
}

fn marker() -> Accepted {
    Accepted { hash: Release::CURRENT.number().to_be_bytes(), ..Accepted::marker(*b"starling/release") }
}

impl StatementBody {
    /// The marker that raises the minimum to this release.
    pub fn release_min() -> Self {
        Self::Frontier(FrontierPart { previous: None, entries: vec![marker()] })
    }

    /// Returns true for [`Self::release_min`].
    pub fn raises_release_min(&self) -> bool {
        matches!(self, Self::Frontier(FrontierPart { previous: None, entries }) if *entries == [marker()])
    }
}

impl Charter {
    /// The oldest release that may take part in the space. It never falls.
    pub fn release_min(&self) -> Release {
        if self.release_min.is_raised { Release::CURRENT } else { Release::PREVIOUS }
    }

    /// Returns true if a statement's issuer was a writer or an admin, other than as the key of a bootstrap secret.
    pub(super) fn is_by_writer(&self, at: usize) -> bool {
        let writes =
            |title| self.authority.title(title).right.role >= Role::Writer && !self.is_bootstrap_title(title);
        self.authority.support_of(at).iter().copied().any(writes)
    }
}
