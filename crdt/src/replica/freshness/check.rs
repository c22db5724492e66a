//! The freshness check, which keeps destructive commands and document expiry from running on a stale copy of a space.
//!
//! A check passes when the copy meets its [`Need`]. From [`Need::Recent`] on, each member that is connected at any
//! time during the check must also answer a sync that began after the request. A timeout or a disconnect only makes it
//! fail. A request that only names members, of which one must answer, gives the others a short time.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Answer;
use crate::base::id::{AuthorKey, DocumentName};
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::replica::interface::check::{CONFIRMATION_AGE_MAX, CheckRequest, Need, Shortfall};
use crate::replica::interface::freshness::{CopyState, WaitReason};
use crate::replica::maintenance::background::RetryTimer;

/// Time that the other members get to connect after the first, when the node starts or an outage ends.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Time after which a check fails, if no connected member owes an answer.
const WAIT_TIME: Duration = Duration::from_secs(3);
/// Time after which it fails in any case. Clients time out after 30 s.
const ANSWER_TIME: Duration = Duration::from_secs(20);

/// The facts by which a check is judged.
pub(super) struct Situation {
    pub(super) state: CopyState,
    /// The age of the last confirmation by the wall clock, which also runs while a laptop is suspended.
    pub(super) age: Option<Duration>,
    pub(super) is_over_quota: bool,
    /// True if the node is the only member, and no seed can lead to another.
    pub(super) is_sole: bool,
    /// The members that a waiting copy has not been compared with; empty while a seed is missing.
    pub(super) uncompared: BTreeSet<AuthorKey>,
    pub(super) connected: BTreeSet<AuthorKey>,
    /// The connected members that keep another baseline.
    pub(super) differing: BTreeSet<AuthorKey>,
    pub(super) first_connected: Option<Moment>,
    pub(super) is_everyone_connected: bool,
}

#[derive(Default)]
pub(crate) struct Check {
    pub(super) request: CheckRequest,
    pub(super) began: Moment,
    unanswered: BTreeSet<AuthorKey>,
    answered: BTreeSet<AuthorKey>,
    /// The members whose last sync another baseline blocked.
    blocked: BTreeSet<AuthorKey>,
    is_confirmed: bool,
    /// True once one of the request's named members has completed a sync.
    has_named_answer: bool,
    is_partial: bool,
    /// The documents of which a member has changes that this node could not store, by [`ItemKey::document`].
    unfetched: BTreeSet<[u8; 8]>,
    retry: RetryTimer,
    pub(super) wakeup: Option<Moment>,
}

impl Check {
    pub(super) fn new(request: CheckRequest, began: Moment) -> Self {
        Self { request, began, wakeup: Some(began), ..Self::default() }
    }

    /// Returns true if this node has every change to the document that the members had.
    pub(crate) fn covers(&self, name: &DocumentName) -> bool {
        !self.unfetched.contains(&ItemKey::range_of(name).0.document())
    }

    pub(super) fn on_answer(
        &mut self,
        peer: AuthorKey,
        answer: &Answer,
        ahead: &BTreeSet<[u8; 8]>,
        is_blocked: bool,
    ) {
        if answer.began >= self.began && !(answer.is_fetching && self.request.awaits_hubs) {
            self.unanswered.remove(&peer);
            self.answered.insert(peer);
            self.blocked.remove(&peer);
            self.blocked.extend(
                (is_blocked && !self.request.names_keepers && !self.request.revoked.contains(&peer))
                    .then_some(peer),
            );
            self.is_confirmed |= answer.is_current();
            self.has_named_answer |= self.request.one_of.contains(&peer)
                && answer.theirs.is_some()
                && !answer.is_partial
                && !is_blocked;
            self.is_partial |= answer.is_partial;
            self.unfetched.extend(ahead);
        }
    }

    pub(super) fn forget_answers(&mut self) {
        self.unanswered.append(&mut self.answered);
        self.has_named_answer = false;
    }

    fn asks_members(&self) -> bool {
        self.request.need >= Need::Recent || !self.request.one_of.is_empty()
    }

    fn lacks_named_answer(&self) -> bool {
        !self.request.one_of.is_empty() && !self.has_named_answer
    }

    /// Returns the members to sync with now.
    pub(super) fn ask(&mut self, now: Moment, situation: &Situation) -> Vec<AuthorKey> {
        let mut asked = Vec::new();
        if self.asks_members() && !self.request.is_instant {
            self.unanswered.extend(situation.connected.difference(&self.answered));
            asked.extend(situation.connected.iter().filter(|key| {
                !self.is_confirmed
                    || self.lacks_named_answer()
                    || self.unanswered.contains(key)
                    || self.blocked.contains(key)
            }));
        }
        // The first request goes out at once. Each one counts as a failure, so that the next waits longer.
        if asked.is_empty() {
            self.retry = RetryTimer::default();
        } else if self.retry.wakeup().is_none() || self.retry.take_due(now) {
            self.retry.fail(now);
        } else {
            asked.clear();
        }
        let times = [self.connected_by(situation), self.began + WAIT_TIME, self.began + ANSWER_TIME];
        self.wakeup = times.into_iter().chain(self.retry.wakeup()).filter(|time| *time > now).min();
        asked
    }

    fn connected_by(&self, situation: &Situation) -> Moment {
        let waits = self.asks_members() && !situation.is_everyone_connected;
        if waits { situation.first_connected.unwrap_or(self.began) + CONNECT_TIME } else { self.began }
    }

    /// The result, unless more time may change it.
    pub(super) fn verdict(&self, now: Moment, situation: &Situation) -> Option<Result<(), Shortfall>> {
        let result = self.judge(situation);
        let due = match &result {
            _ if self.request.is_instant => now,
            Ok(()) | Err(Shortfall::OverQuota) if self.unanswered.is_empty() => self.connected_by(situation),
            Err(Shortfall::Unanswered(keys)) if keys.iter().any(|key| situation.connected.contains(key)) => {
                self.began + ANSWER_TIME
            }
            // A prune may only have overtaken the sync.
            Err(Shortfall::OtherBaseline(keys))
                if situation.differing.iter().all(|key| !keys.contains(key)) =>
            {
                self.began + ANSWER_TIME
            }
            _ => self.began + WAIT_TIME,
        };
        (now >= due).then_some(result)
    }

    fn judge(&self, situation: &Situation) -> Result<(), Shortfall> {
        let CheckRequest { need, revoked, one_of, .. } = &self.request;
        let Situation { state, uncompared, .. } = situation;
        let must_answer =
            |key: &AuthorKey| *need >= Need::Recent || (self.lacks_named_answer() && one_of.contains(key));
        let unanswered = Vec::from_iter(self.unanswered.difference(revoked).copied().filter(must_answer));
        let blocked = || Shortfall::OtherBaseline(self.blocked.iter().copied().collect());
        let is_recent = situation.age.is_some_and(|age| age <= CONFIRMATION_AGE_MAX);
        // A member that keeps a new fleet waiting must not block its own revocation.
        let awaits_only_revoked = *state == CopyState::Waiting(WaitReason::Founding)
            && !uncompared.is_empty()
            && uncompared.is_subset(revoked);
        match state {
            _ if !unanswered.is_empty() => Err(Shortfall::Unanswered(unanswered)),
            CopyState::Waiting(_) if !awaits_only_revoked => Err(Shortfall::Waiting),
            _ if self.lacks_named_answer() && !self.blocked.is_disjoint(one_of) => Err(blocked()),
            _ if self.lacks_named_answer() && self.is_partial => Err(Shortfall::OverQuota),
            _ if self.lacks_named_answer() => Err(Shortfall::Unreachable),
            _ if *need == Need::Synced || situation.is_sole => Ok(()),
            _ if !(self.is_confirmed || (*need == Need::Recent && is_recent)) => Err(Shortfall::Unconfirmed),
            _ if !self.blocked.is_empty() => Err(blocked()),
            _ if self.is_partial || situation.is_over_quota => Err(Shortfall::OverQuota),
            _ => Ok(()),
        }
    }
}
