//! Decides when the next session with each peer is due, and starts those that are.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::{SYNC_LATER, Sessions, Task, is_joining};
use crate::base::id::{AuthorKey, DocumentName, SpaceId};
use crate::base::jitter::between;
use crate::base::limits::SYNC_SESSIONS_MAX;
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::replica::interface::output::Metric;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Bounds on the interval between sessions with a peer, before scaling for peer count and idle backoff.
const SYNC_INTERVAL: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(40));
/// Peer count above which the interval grows proportionally. A node then starts a session about every seven seconds,
/// and serves as many.
const SYNC_INTERVAL_PEERS: u32 = 4;
/// Factor for the interval on a metered node.
const METERED_INTERVAL_FACTOR: u32 = 4;
/// Bounds on the delay after missing data is detected. Most of it is already on its way by gossip.
const SYNC_SOON: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));

impl Sessions<'_> {
    pub(crate) fn sync_now(&mut self, now: Moment, peer: AuthorKey) {
        self.sync_by(peer, now);
    }

    pub(crate) fn sync_soon(&mut self, now: Moment, peer: AuthorKey) {
        let at = now + between(self.context.rng, SYNC_SOON.0, SYNC_SOON.1);
        self.sync_by(peer, at);
    }

    /// Starts a sync with the peers that may hold one of these spaces.
    pub(crate) fn sync_holders(&mut self, spaces: Vec<SpaceId>) {
        let holders = BTreeSet::from_iter(spaces.into_iter().flat_map(|space| self.possible_holders(space)));
        holders.into_iter().for_each(|peer| self.sync_by(peer, self.context.now));
    }

    pub(crate) fn sync_later(&mut self, now: Moment, peer: AuthorKey) {
        let at = now + between(self.context.rng, SYNC_LATER.0, SYNC_LATER.1);
        self.sync_by(peer, at);
    }

    pub(super) fn sync_by(&mut self, peer: AuthorKey, at: Moment) {
        if let Some(peer) = self.state.peers.get_mut(&peer) {
            peer.due = peer.due.min(at);
        }
    }

    /// Schedules an immediate sync with every peer after changes to a document were lost or cut here. Clears stalls and
    /// the document's rejected items, because local corruption may have caused the rejections.
    pub(crate) fn resync_document(&mut self, now: Moment, space: SpaceId, document: &DocumentName) {
        let (first, end) = ItemKey::range_of(document);
        self.resync(now, space, |item| *item >= first && end.is_none_or(|end| *item < end));
    }

    /// Schedules an immediate sync with every peer, which fetches these items even if they were rejected.
    pub(crate) fn resync(&mut self, now: Moment, space: SpaceId, is_wanted: impl Fn(&ItemKey) -> bool) {
        for peer in self.state.peers.values_mut() {
            peer.stalls.remove(&space);
            peer.refused.retain(|(space_id, item), _| *space_id != space || !is_wanted(item));
            peer.due = now;
        }
    }

    /// Returns a jittered interval between sessions, scaled by the number of peers.
    pub(super) fn sync_interval(&mut self) -> Duration {
        let peers = u32::try_from(self.state.peers.len()).unwrap_or(u32::MAX).max(SYNC_INTERVAL_PEERS);
        let factor = if self.state.is_metered { METERED_INTERVAL_FACTOR } else { 1 };
        between(self.context.rng, SYNC_INTERVAL.0, SYNC_INTERVAL.1)
            .saturating_mul(peers.saturating_mul(factor))
            / SYNC_INTERVAL_PEERS
    }

    /// Resets every peer's idle backoff if local state has changed, because gossip may have failed to deliver the
    /// change.
    pub(crate) fn reset_idle_backoff(&mut self, now: Moment) {
        let fingerprint_sum = self.context.spaces.fingerprint();
        if std::mem::replace(&mut self.state.last_fingerprint, fingerprint_sum) == fingerprint_sum {
            return;
        }
        let idle_sessions =
            self.state.peers.iter().filter(|(_, peer)| peer.idle_sessions > 0).map(|(key, _)| *key);
        for key in idle_sessions.collect::<Vec<_>>() {
            let pause = self.sync_interval();
            if let Some(peer) = self.state.peers.get_mut(&key) {
                peer.idle_sessions = 0;
                if !peer.running {
                    peer.due = peer.due.min(now + pause);
                }
            }
        }
    }

    /// Sets the number of spaces of which a peer is a member.
    pub(crate) fn set_memberships(&mut self, key: AuthorKey, count: usize) {
        if let Some(peer) = self.state.peers.get_mut(&key) {
            peer.member = count > 0;
            peer.discovery.memberships = count;
        }
    }

    /// Starts the sessions that are due, longest overdue first.
    pub(crate) fn start_due(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        self.resume_pulls(step)?;
        if self.context.spaces.is_empty()
            || self.state.backoff.after(step.now.monotonic) > step.now.monotonic
            || self.state.peers.values().all(|peer| peer.due > step.now.monotonic)
        {
            return Ok(());
        }
        let running = self.state.peers.values().filter(|peer| peer.running).count();
        let may_start = self.state.may_start(self.context.spaces);
        let mut due: Vec<(bool, Moment, AuthorKey)> = self
            .state
            .peers
            .iter()
            .filter(|(_, peer)| may_start(peer) && peer.due <= step.now.monotonic)
            .map(|(key, peer)| (!peer.member, peer.due, *key))
            .collect();
        // Members go first. Strangers run one at a time, unless a join is pending.
        due.sort_unstable();
        let mut strangers = 0;
        let joining = is_joining(self.context.spaces);
        due.retain(|(stranger, _, _)| {
            strangers += usize::from(*stranger);
            !stranger || joining || strangers == 1
        });
        for (_, _, key) in due.into_iter().take(SYNC_SESSIONS_MAX.saturating_sub(running)) {
            let mut tasks: VecDeque<Task> = self.join_tasks(key).into();
            tasks.push_back(Task::Hello);
            if let Some(peer) = self.state.peers.get_mut(&key) {
                peer.running = true;
                peer.session_started_at = step.now.monotonic;
                // Fetches queued by an offer go first.
                peer.tasks.append(&mut tasks);
            }
            step.count(Metric::SyncSessions, 1);
            self.next_task(step, key)?;
        }
        Ok(())
    }
}
