//! Asks neighbours to confirm documents. Each request serves several waits, and each peer has only a few in flight.

use std::ops::Range;
use std::time::Duration;

use super::due_parts;
use super::evidence::Evidence;
use super::parts::{append, are_held};
use super::waiter::Waiter;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::protocol::sync::DocumentHeads;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::Connected;
use crate::replica::sync::slots::{Kind, Slots};

/// Batching delay for the next request while another is in flight.
const BATCH_DELAY: Duration = Duration::from_millis(8);

/// The waits covered by one confirmation request.
pub(crate) struct Batch {
    pub(super) space: SpaceId,
    /// The items fingerprint sent in the request. The answer to it shows whether the peer is in sync.
    pub(super) items: u64,
    /// The commit that has those items.
    commit: u64,
    /// The ID of each part's evidence, with the positions of its flags in the response.
    parts: Vec<(u64, Range<usize>)>,
}

/// Returns the time of the next request for each peer that has one pending and is below its in-flight limit.
pub(super) fn next_requests(
    waiters: &[Waiter],
    peers: &Connected,
) -> impl Iterator<Item = (AuthorKey, Moment)> {
    let slots = Slots::new(peers);
    peers.iter().filter_map(move |(key, peer)| {
        let due =
            waiters.iter().flat_map(Waiter::evidence).filter_map(|part| part.request_due(*key)).min()?;
        let due = if slots.count(*key, Kind::Confirm) > 0 { due + BATCH_DELAY } else { due };
        slots.has_room(*key, Kind::Confirm).then(|| (*key, peer.confirm_not_before.max(due)))
    })
}

impl Batch {
    /// Builds a peer's next request. It covers one space, and the longest overdue waits go first.
    pub(super) fn to_send(
        step: &Step<'_>,
        waiters: &mut [Waiter],
        spaces: &Spaces,
        peer: AuthorKey,
    ) -> Option<(Self, Vec<DocumentHeads>)> {
        let now = step.now.monotonic;
        let due = due_parts(now, waiters, |_, part| part.request_due(peer));
        let space = spaces.get(&due.first()?.target().space)?;
        Self::of(step, space, due.into_iter(), |part| part.on_request_sent(now, peer))
    }

    /// Takes the parts in a space that fit in one request, at the end of a step.
    pub(super) fn of<'a>(
        step: &Step<'_>,
        space: &Space,
        due: impl Iterator<Item = &'a mut Evidence>,
        on_taken: impl Fn(&mut Evidence),
    ) -> Option<(Self, Vec<DocumentHeads>)> {
        let mut parts = Vec::new();
        let mut documents = Vec::new();
        for evidence in due.filter(|evidence| evidence.target().space == space.id) {
            if let Some(flags) = append(&mut documents, evidence.part().heads()) {
                parts.push((evidence.id(), flags));
                on_taken(evidence);
            }
        }
        let commit = step.commit - u64::from(step.transaction.is_empty());
        (!parts.is_empty())
            .then(|| (Self { space: space.id, items: space.items.fingerprint(), commit, parts }, documents))
    }

    /// The evidence of the waits that still run, each with the positions of its flags.
    fn evidence<'a>(
        &self,
        waiters: &'a mut [Waiter],
    ) -> impl Iterator<Item = (&Range<usize>, &'a mut Evidence)> {
        let all = waiters.iter_mut().flat_map(Waiter::evidence_mut);
        all.filter_map(|evidence| {
            Some((&self.parts.iter().find(|(id, _)| *id == evidence.id())?.1, evidence))
        })
    }

    /// Handles the response or its absence, and schedules a retry. Returns true if the peer needs a sync.
    pub(super) fn on_response(
        &self,
        now: Moment,
        waiters: &mut [Waiter],
        spaces: &mut Spaces,
        peer: AuthorKey,
        flags: Option<&[bool]>,
    ) -> bool {
        self.evidence(waiters).for_each(|(_, evidence)| evidence.on_request_ended(now, peer));
        let Some((flags, space)) = flags.zip(spaces.get_mut(&self.space)) else { return false };
        if flags.first() == Some(&true) {
            space.note_fingerprint(now, peer, self.items);
            // The answer says nothing of statements or baselines.
            if space.presence.holds_statements(peer, space.charter.fingerprint())
                && space.retention.has_same_baseline(peer)
            {
                space.presence.on_held(now, peer, self.commit);
            }
        }
        let mut needs_sync = false;
        for (positions, evidence) in self.evidence(waiters) {
            needs_sync |= evidence.on_document(now, peer, are_held(flags, positions));
        }
        needs_sync
    }
}
