//! Reports on a space's retention, prunes and erasures.

use std::time::Duration;

use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::charter::RetentionPolicy;
use crate::store::tables::DocumentRecord;

/// The reply to [`Command::Retention`](crate::replica::LocalRequest::Retention).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RetentionStatus {
    /// True if the space has ever had a policy or an erasure.
    pub has_opted_in: bool,
    /// The policy; `None` if nothing is pruned.
    pub policy: Option<RetentionPolicy>,
    /// The named keepers that can still prune, in order.
    pub keepers: Vec<AuthorKey>,
    /// The keepers that are not expected back: they are written off or gone, or have left the space.
    pub written_off_keepers: Vec<AuthorKey>,
    /// The named keepers that have not joined.
    pub unjoined_keepers: Vec<AuthorKey>,
    /// On a keeper, the others that hold up a prune, each with the time since that fell due.
    pub awaited_keepers: Vec<(AuthorKey, Duration)>,
    /// The connected members that keep another baseline, although each has seen the other's.
    pub differing_members: Vec<AuthorKey>,
    /// The time for which this node has not awaited a sync.
    pub synced_for: Duration,
    /// The last prune that this node has installed.
    pub last_prune: Option<Prune>,
    /// The digest of that prune's baseline if other nodes ignore it, because its keeper lost the role and no admin accepted it.
    pub invalid_prune: Option<[u8; 32]>,
    /// The signers and digests of that prune and of later invalid ones that members have, latest first.
    pub unaccepted_prunes: Vec<(AuthorKey, [u8; 32])>,
    /// True if a peer has a concurrent prune. The two nodes show different data until a keeper has merged them.
    pub awaits_merge: bool,
    /// True while this node fetches, makes or installs a baseline, or applies an erasure.
    pub is_busy: bool,
    /// On a keeper, the running time until its next prune, unless a member holds that up.
    pub next_prune_in: Option<Duration>,
    /// The members that hold up the next prune. A keeper also knows the rest of each one's grace period.
    pub waiting_for: Vec<(AuthorKey, Option<Duration>)>,
    /// The members whose grace period has ended.
    pub absent: Vec<AuthorKey>,
    /// The progress of the last erasure.
    pub erasure: Option<ErasureStatus>,
    /// The requests for erasure that this node has not finished, oldest first.
    pub pending_erasures: Vec<PendingErasure>,
    /// The contents of the store.
    pub usage: Usage,
}

/// A baseline that a node has installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Prune {
    /// Increases with each baseline.
    pub height: u64,
    /// The keeper that signed it.
    pub keeper: AuthorKey,
    /// The time of the prune, by the keeper's clock.
    pub time: WallTime,
    /// True if it stays valid after a change of keepers.
    pub is_lasting: bool,
}

/// A request for erasure whose history this node still has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingErasure {
    /// The request.
    pub statement: StatementId,
    /// Its time, by its issuer's clock.
    pub time: WallTime,
    /// The keeper that carries it out; `None` if every keeper has departed.
    pub keeper: Option<AuthorKey>,
    /// True if only this node's own work is left.
    pub is_answered: bool,
    /// The members that the keeper waits for.
    pub awaited: Vec<AuthorKey>,
    /// Some of the documents that must be settled by another erasure.
    pub unsettled: Vec<DocumentName>,
    /// The documents with edits that have become overdue on this node, and must be readmitted or discarded first.
    pub overdue: Vec<DocumentName>,
}

/// The members' progress with an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasureStatus {
    /// The erasure.
    pub statement: StatementId,
    /// The members that have applied it, and whose store file no longer has the bytes.
    pub erased: Vec<AuthorKey>,
    /// The members that have applied it, and must restart to remove the bytes from their store file.
    pub needs_restart: Vec<AuthorKey>,
    /// The members that have not reported it.
    pub pending: Vec<AuthorKey>,
    /// The erasures of the old kind that this node has not finished, each with its writer. Later erasures wait for those.
    pub awaited: Vec<(StatementId, AuthorKey)>,
}

/// The bytes of a space's changes, by what they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// An estimate for present values: one change of average size for each document.
    pub live: u64,
    /// The remaining changes of existing documents.
    pub history: u64,
    /// The changes of deleted documents.
    pub deleted: u64,
    /// The changes that a removal hides.
    pub quarantined: u64,
    /// Number of deleted documents.
    pub deleted_documents: u64,
}

impl Usage {
    /// Updates the totals when a document's record is replaced.
    pub(crate) fn update(&mut self, old: Option<&DocumentRecord>, new: Option<&DocumentRecord>) {
        for (record, apply) in [(old, u64::saturating_sub as fn(u64, u64) -> u64), (new, u64::saturating_add)]
        {
            let Some(record) = record else { continue };
            let bytes = record.stored_bytes();
            if record.deleted {
                self.deleted = apply(self.deleted, bytes);
                self.deleted_documents = apply(self.deleted_documents, 1);
            } else {
                let live = bytes / record.changes.max(1);
                self.live = apply(self.live, live);
                self.history = apply(self.history, bytes - live);
            }
        }
    }
}
