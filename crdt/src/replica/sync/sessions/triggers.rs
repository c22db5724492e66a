//! Starts anti-entropy early when a heartbeat or a notice shows that a peer's state differs.

use super::Sessions;
use crate::base::id::{AuthorKey, SpaceId};
use crate::protocol::membership::Progress;
use crate::replica::state::space::Space;

/// A neighbour that is behind by more changes than this is still catching up, so its report triggers no sync.
const CATCHING_UP: u64 = 64;

impl Sessions<'_> {
    /// Handles the fingerprints in a member's heartbeat.
    pub(crate) fn on_heartbeat(
        &mut self,
        space: SpaceId,
        author: AuthorKey,
        statements_differ: bool,
        differing_fingerprint: Option<u64>,
    ) {
        let now = self.context.now;
        let fetches = differing_fingerprint.is_some_and(|theirs| {
            !self.is_quota_exhausted(space) && !self.is_stalled(now, author, space, theirs)
        });
        if statements_differ || fetches {
            self.sync_later(now, author);
        }
    }

    /// Handles a neighbour's report that it has fetched changes.
    pub(crate) fn on_fetched(&mut self, space: SpaceId, peer: AuthorKey, theirs: Progress) {
        let Some(own) = self.context.spaces.get(&space).map(Space::progress) else { return };
        let may_have_more = theirs.fingerprint != own.fingerprint
            && own.changes.saturating_sub(theirs.changes) <= CATCHING_UP;
        if may_have_more && !self.is_quota_exhausted(space) {
            self.sync_soon(self.context.now, peer);
        }
    }
}
