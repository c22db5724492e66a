//! Decides whether this node's copy of a space is up to date, so that it does not act on stale data.
//!
//! A copy is either current or waiting for a sync. Only a complete sync with a current member confirms a copy. If no
//! member is current, a node becomes so once every seed and every known member has answered. A node that has met nobody
//! waits, because it cannot tell a new fleet from one that it cannot reach.
//!
//! `state` has the table of transitions, and `tick` turns syncs into its events. Each node tells its peers its state
//! (`claim`). Readiness and watches read the `report`, which the shell also stores. Destructive commands and expiry ask
//! the `guard`. See `docs/internals/decisions/0087-freshness.md`.
//!
//! A bootstrap secret that was issued without a node lacks the latest revocations. Its host therefore withholds: it
//! exchanges documents only with its seeds, until its wait ends or its charter shows the old secret withdrawn. A hub,
//! which is its own seed, does not rely on its other seeds: they may have missed the revocation, and the revoked member
//! dials it.

pub(crate) mod check;
mod claim;
pub(crate) mod fetching;
mod guard;
mod join;
pub(crate) mod over_quota;
mod state;
pub(crate) mod sums;
pub(super) mod tick;

use std::collections::BTreeMap;
use std::time::Duration;

use self::fetching::Fetching;
use self::guard::Guard;
use self::state::Event;
use self::sums::Sums;
use super::interface::freshness::{CopyState, FreshnessReport, WaitReason};
use super::interface::output::Output;
use super::interface::recovery::AwaitedSync;
use super::members::peers::seeds::Seeds;
use super::state::step::Step;
use crate::base::address::Address;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::charter::{Charter, InviteState};
use crate::history::ItemKey;
use crate::protocol::membership::{MemberRecord, Presence, State};
use crate::store::tables::SpaceIndex;

pub(crate) use self::claim::{Claim, Claimed};
pub use super::members::peers::seeds::SeedHost;

/// Time in which a member's claim changes those of the members between it and this node.
const CLAIM_TIME: Duration = Duration::from_secs(10);

/// The result of a sync session in one space.
#[derive(Default)]
pub(crate) struct Answer {
    /// `None` if the peer does not hold the space.
    pub(crate) theirs: Option<Claimed>,
    pub(crate) began: Moment,
    /// Set if this node did not fetch every change, because its quota is used up or it withholds.
    pub(crate) is_partial: bool,
    /// Set if the peer said that it is still [`fetching`].
    pub(crate) is_fetching: bool,
    /// The items in which the peer was ahead; `None` if they were not compared.
    pub(crate) wanted: Option<Vec<(ItemKey, u64)>>,
    /// The age of the oldest change that the peer lacked; `None` if the session did not show it.
    pub(crate) lag: Option<Duration>,
}

impl Answer {
    fn is_current(&self) -> bool {
        self.theirs.is_some_and(|theirs| theirs.claim == Claim::Current)
    }
}

#[derive(Default)]
pub(crate) struct Freshness {
    copy: FreshnessReport,
    reported: Option<FreshnessReport>,
    /// The commit on which the last report depends, with the report before it.
    previous: Option<(u64, FreshnessReport)>,
    /// The seeds, as of the last step in which the copy was not current.
    seeds: Seeds,
    /// Until the first confirmation, the last answer of each member and seed.
    answers: BTreeMap<AuthorKey, Option<Claimed>>,
    /// True once a session with a member has ended in this run.
    has_answer: bool,
    /// True if the store was restored, and no operator has declared it current.
    is_restored: bool,
    /// True once an operator has declared the copy current, which also ends the search for members.
    is_declared: bool,
    /// The start of a join with a secret, and its next timeout.
    search_began: Option<Moment>,
    search_wakeup: Option<Moment>,
    /// The claim and the withholding for which the peers were last greeted, unless the copy was current.
    greeted: Option<(Claimed, bool)>,
    /// The first step of this run in which the node awaited no sync.
    synced_at: Option<Moment>,
    fetching: Fetching,
    pub(crate) guard: Guard,
    pub(crate) sums: Sums,
}

impl Freshness {
    /// A copy is current unless the shell says otherwise.
    pub(crate) fn new(space: SpaceIndex, now: Moment) -> Self {
        let copy = FreshnessReport { state: CopyState::Current, ..FreshnessReport::default() };
        Self {
            copy,
            reported: Some(copy),
            fetching: Fetching::new(now),
            sums: Sums::new(space),
            ..Self::default()
        }
    }

    /// Takes the stored state, or that of a join. What this run has learnt is newer, and stays.
    pub(crate) fn begin(&mut self, now: Moment, awaited: AwaitedSync) {
        if awaited.is_restored && !self.copy.has_synced {
            self.copy.state = CopyState::Waiting(WaitReason::Restored);
        } else if self.is_current() && !self.copy.has_synced {
            self.copy.state = awaited.state;
            self.copy.is_joining = awaited.is_joining;
            self.copy.is_created = awaited.is_created && self.is_current();
        }
        self.is_restored |= self.copy.state == CopyState::Waiting(WaitReason::Restored);
        self.search_began = self.search_began.or(awaited.has_secret.then_some(now));
        if awaited.replaced_key.is_some() && !self.is_current() {
            self.apply(Event::SecretReplaced);
            self.copy.replaced_key = awaited.replaced_key;
        }
    }

    fn apply(&mut self, event: Event) {
        self.copy.state = self.copy.state.after(event);
        self.copy.has_synced = !self.is_awaited();
        self.copy.replaced_key.take_if(|_| self.copy.has_synced);
    }

    pub(crate) fn declare_current(&mut self) {
        self.apply(Event::Declared);
        self.copy.is_created = false;
        self.is_restored = false;
        self.is_declared = true;
    }

    pub(crate) fn on_created(&mut self) {
        self.apply(Event::Declared);
        self.copy.is_created = true;
    }

    fn is_current(&self) -> bool {
        self.copy.state == CopyState::Current
    }

    /// Returns true if the copy is current and its join is complete. A restored store must also have met a member, even
    /// if it knows of none: some may have joined after the backup.
    pub(crate) fn knows_the_members(&self) -> bool {
        self.is_current() && !self.copy.is_joining && (!self.is_restored || self.has_answer)
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.copy.state.wait_reason().is_some()
    }

    pub(crate) fn synced_for(&self, now: Moment) -> Duration {
        now.since(self.synced_at.unwrap_or(now))
    }

    /// Returns true unless the fleet may have members that this node has not heard of.
    pub(crate) fn expects_no_members(&self, charter: &Charter, own: AuthorKey) -> bool {
        self.is_current() || is_closed(charter, own)
    }

    pub(crate) fn needs_answers(&self) -> bool {
        !self.is_current() || self.guard.is_checking()
    }

    pub(crate) fn withholds(&self) -> bool {
        self.copy.replaced_key.is_some()
    }

    pub(crate) fn withholds_from(&self, peer: AuthorKey) -> bool {
        self.withholds() && (self.seeds.has_own || !self.seeds.reached.contains(&peer))
    }

    /// The configured seeds that have not answered, unless the copy is current.
    pub(crate) fn missing_seeds(&self) -> impl Iterator<Item = &Address> {
        let hosts = self.seeds.configured.iter().filter(|_| !self.is_current());
        hosts
            .filter(|(_, keys)| !keys.iter().any(|key| self.answers.contains_key(key)))
            .map(|(address, _)| address)
    }

    /// The members that this node has not synced with, or that wait for other seeds than its own, unless the copy is current.
    ///
    /// A new fleet does not wait for a running member that only others can reach. If that member knew of an older
    /// fleet, their claims would have said so.
    pub(crate) fn awaited_members(
        &self,
        now: Moment,
        presence: &Presence,
    ) -> impl Iterator<Item = AuthorKey> {
        let is_final =
            |theirs: Claimed| theirs.awaited_seeds.is_none_or(|digest| digest == self.seeds.digest);
        let is_behind_others = move |key, seen: &MemberRecord| {
            self.copy.state == CopyState::Waiting(WaitReason::Founding)
                && !presence.is_connected(key)
                && seen.state == State::Alive
                && seen.since.age(now) >= CLAIM_TIME
        };
        let members = presence.members().take_while(|_| !self.is_current());
        let members = members.filter(move |(key, seen)| !is_behind_others(*key, seen)).map(|(key, _)| key);
        members.filter(move |key| !self.answers.get(key).copied().flatten().is_some_and(is_final))
    }

    pub(crate) fn claim(&self) -> Claimed {
        let claim = match self.copy.state {
            CopyState::Current => Claim::Current,
            // A backup knows the members, so the others need not wait for its seeds.
            CopyState::Waiting(WaitReason::Restored) => return Claim::Restored.into(),
            CopyState::Waiting(WaitReason::Behind | WaitReason::Lost) => Claim::Behind,
            CopyState::Waiting(WaitReason::Founding | WaitReason::Joined) => Claim::Waiting,
        };
        Claimed { claim, awaited_seeds: self.missing_seeds().next().map(|_| self.seeds.digest) }
    }

    /// Handles a member's claim. Returns true if a new session with it could change the state.
    pub(crate) fn on_claim(&mut self, peer: AuthorKey, theirs: Claimed) -> bool {
        let has_changed = self.answers.get(&peer).is_some_and(|last| *last != Some(theirs));
        let is_heard = !self.is_current() && !self.withholds_from(peer);
        if is_heard {
            self.apply(Event::Heard(theirs.claim));
        }
        if theirs.claim == Claim::Current {
            self.answers.remove(&peer);
        } else if self.is_current() && self.copy.confirmed.is_none() {
            // The member may become current before a session with it ends.
            self.answers.insert(peer, Some(theirs));
        }
        has_changed || (is_heard && theirs.claim == Claim::Current)
    }

    /// Records that a member has exactly this node's changes.
    pub(crate) fn on_equal_items(&mut self) {
        self.copy.has_synced = !self.is_awaited();
    }

    /// Records that a member withholds its documents. That counts as its answer only on a host that may be the fleet's
    /// first: one that is its own seed, or has none.
    pub(crate) fn on_withheld(&mut self, peer: AuthorKey, theirs: Option<Claimed>) {
        let may_be_first = self.seeds.has_own || !self.seeds.has_other;
        if may_be_first && self.copy.state == CopyState::Waiting(WaitReason::Founding) {
            self.answers.insert(peer, theirs);
        }
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.guard.wakeup().into_iter().chain(self.search_wakeup).chain(self.sums.wakeup()).min()
    }

    /// The state after a failed step, which took its report and its fetched changes with it. `commit` is the store's last.
    pub(crate) fn reloaded(mut self, commit: u64, sums: Sums) -> Self {
        self.sums = sums;
        if let Some((_, before)) =
            self.previous.take().filter(|(lost, _)| *lost > commit && self.is_current())
        {
            self.copy = before;
        }
        self.reported = None;
        self.has_answer = false;
        self.answers.clear();
        self.guard.reload();
        self
    }

    /// Applies the events that follow from the seeds and the answers so far.
    ///
    /// `seeds.has_own` means that this node is one of its own seeds, and `has_other` that it has any other.
    fn review(&mut self, now: Moment, charter: &Charter, presence: &Presence, own: AuthorKey, seeds: Seeds) {
        self.seeds = Seeds { has_own: self.seeds.has_own || seeds.has_own, ..seeds };
        if self.withholds() {
            return;
        }
        self.copy.has_synced = !self.is_awaited();
        let claims = || self.answers.values().flatten().map(|theirs| theirs.claim);
        if claims().next().is_some()
            && self.missing_seeds().next().is_none()
            && self.awaited_members(now, presence).next().is_none()
        {
            self.apply(Event::ComparedAll {
                has_met_restored: claims().any(|claim| claim == Claim::Restored),
            });
        } else if is_closed(charter, own) {
            self.apply(Event::Closed);
        }
    }

    /// Reports a change of state. Returns true if the peers must be greeted again.
    fn report(&mut self, step: &mut Step<'_>, space: SpaceId) -> bool {
        self.synced_at = (!self.is_awaited()).then(|| self.synced_at.unwrap_or(step.now.monotonic));
        let before = self.reported.replace(self.copy);
        if self.copy.has_synced && before.is_none_or(|before| !before.has_synced) {
            step.outputs.push(Output::Synced(space));
        }
        if before != self.reported {
            step.outputs.push(Output::Freshness(space, self.copy));
            self.previous = (!step.transaction.is_empty()).then_some(step.commit).zip(before);
        }
        let greeting = (!self.is_current()).then(|| (self.claim(), self.withholds()));
        std::mem::replace(&mut self.greeted, greeting) != greeting
    }
}

/// Returns true if the space has no other node and no open invite.
pub(super) fn is_closed(charter: &Charter, own: AuthorKey) -> bool {
    charter.nodes().all(|member| member.key == own) && charter.invites().all(InviteState::is_closed)
}
