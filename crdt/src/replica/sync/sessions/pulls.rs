//! Makes a node download a membership log about once, however many neighbours have it.
//!
//! One session at a time pulls a space's statements. The others wait, and then pull only what still differs: the first
//! neighbour may lack or withhold some. A pull that makes no progress stops holding them up. A long run of statements
//! is not pushed to a new neighbour, which pulls it.

use std::time::Duration;

use super::peer::Peer;
use super::{InFlight, Sessions, Task};
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::limits::STATEMENT_TIPS_SENT_MAX;
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Time without progress after which a second pull starts. It doubles for each further one, because the link may be full.
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
/// New statements in a page that count as progress, so that a neighbour cannot keep its turn with a trickle.
const PROGRESS_STATEMENTS_MIN: usize = 12;
/// Most statements that are pushed to a new neighbour, except to prove a removal.
const EARLY_PUSH_STATEMENTS_MAX: usize = 64;
/// Time for which a neighbour is new.
const NEW_NEIGHBOUR_TIME: Duration = Duration::from_secs(120);

/// A cursor for paging through a peer's statements.
#[derive(Default)]
pub(crate) struct Pull {
    /// The fingerprint of the peer's statements, if it has sent one.
    pub(crate) theirs: Option<[u8; 8]>,
    /// Those of the first request, so that the offset remains valid while this node's charter grows.
    pub(crate) tips: Vec<StatementId>,
    pub(crate) after: u64,
}

impl Pull {
    /// Prepares the next request. Returns `None` if other peers have supplied every statement.
    pub(super) fn resume(mut self, charter: &Charter) -> Option<Self> {
        if self.theirs == Some(charter.fingerprint()) {
            return None;
        }
        if self.after == 0 {
            // A peer ignores a tip that it lacks, and would send all before it. So, as in git, older statements are
            // named too, at growing distances.
            let older =
                charter.statements().enumerate().filter(|(at, _)| (charter.len() - at).is_power_of_two());
            self.tips = charter.advertised_tips();
            self.tips.extend(older.map(|(_, statement)| statement.id()));
            self.tips.truncate(STATEMENT_TIPS_SENT_MAX);
            self.tips.sort_unstable();
            self.tips.dedup();
        }
        Some(self)
    }
}

/// A session's part in the download of statements.
#[derive(Clone, Copy)]
pub(super) enum PullState {
    Idle,
    /// Its next task waits for other sessions, at most until this time.
    Waiting(Moment),
    /// The time at which its last pull began or made progress.
    Progressed(Moment),
}

impl PullState {
    pub(super) fn waits_until(self) -> Option<Moment> {
        if let Self::Waiting(until) = self { Some(until) } else { None }
    }
}

impl Peer {
    /// Returns true if so many statements are left for the peer to pull.
    pub(crate) fn pulls_for_itself(&self, now: Moment, statements: usize) -> bool {
        statements > EARLY_PUSH_STATEMENTS_MAX && now.since(self.since) < NEW_NEIGHBOUR_TIME
    }

    /// The time of the last progress, if statements of the space are being downloaded from the peer.
    fn pull_progress(&self, id: SpaceId) -> Option<Moment> {
        let PullState::Progressed(at) = self.pull else { return None };
        let is_pull = |request: &InFlight| matches!(request, InFlight::Task(Task::Statements { space, .. } | Task::Join { space, .. }) if *space == id);
        self.in_flight.values().any(is_pull).then_some(at)
    }
}

impl Sessions<'_> {
    /// Takes a session's next task, unless that must wait for a response or for another session's pull.
    pub(super) fn take_task(&mut self, now: Moment, key: AuthorKey) -> Option<Task> {
        let peer = self.state.peers.get_mut(&key)?;
        if peer.pull.waits_until().is_some() {
            peer.pull = PullState::Idle;
        }
        let task = peer.take_task()?;
        let (Task::Statements { space, pull: Pull { after: 0, .. } } | Task::Join { space, .. }) = task
        else {
            return Some(task);
        };
        let others = Vec::from_iter(self.state.peers.values().filter_map(|other| other.pull_progress(space)));
        let timeout = |at: &Moment| *at + PULL_TIMEOUT * (1 << (others.len() - 1).min(2));
        let peer = self.state.peers.get_mut(&key)?;
        if let Some(until) = others.iter().map(timeout).max().filter(|until| now < *until) {
            peer.pull = PullState::Waiting(until);
            peer.tasks.push_front(task);
            return None;
        }
        peer.pull = PullState::Progressed(now);
        Some(task)
    }

    /// Records the number of new statements in a page.
    pub(crate) fn record_pulled(&mut self, key: AuthorKey, added: usize) {
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|_| added >= PROGRESS_STATEMENTS_MIN) {
            peer.pull = PullState::Progressed(self.context.now);
        }
    }

    /// Continues the sessions whose turn to pull has come.
    pub(super) fn resume_pulls(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let waiting = self.state.peers.iter().filter(|(_, peer)| peer.pull.waits_until().is_some());
        Vec::from_iter(waiting.map(|(key, _)| *key)).into_iter().try_for_each(|key| self.next_task(step, key))
    }

    /// Records that a peer has refused a push because it does not hold the space.
    pub(crate) fn record_push_refused(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|peer| peer.awaits_pull.contains(&space)) {
            peer.pushed.insert(space);
        }
    }
}
