//! A query for some of a space's members, and its result.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::status::MemberReport;
use crate::base::id::AuthorKey;
use crate::charter::Charter;

/// The current and former members to report on.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// These keys.
    pub keys: BTreeSet<AuthorKey>,
    /// At least the keys that have had one of these names, or start with it.
    pub texts: Vec<String>,
    /// The ephemeral members that are gone.
    pub gone: bool,
    /// The other members that are not written off or gone, and have not left the space.
    pub remaining: bool,
}

/// A charter, with reports on the selected members.
#[derive(Debug)]
pub struct Selected {
    /// The charter.
    pub charter: Arc<Charter>,
    /// The reports, sorted by key.
    pub reports: Vec<MemberReport>,
    /// As [`Recovery::refused`](crate::replica::Recovery::refused).
    pub refused: BTreeSet<AuthorKey>,
}
