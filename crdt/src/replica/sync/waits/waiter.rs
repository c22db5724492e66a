//! One wait for write confirmation: what must be confirmed, by how many members, and when the wait ends.
//!
//! Its [`Evidence`] belongs to one state of this node. If an overdue edit, a fork or a late write changes what must be
//! confirmed, the evidence is dropped and the next step starts anew.

use std::collections::BTreeSet;
use std::time::Duration;

use super::carriers::Carriers;
use super::difference::Direction;
use super::evidence::{Evidence, Reach, is_present};
use super::goal::Goal;
use super::inclusion::Target;
use super::liveness::Liveness;
use super::only_copy::has_unconfirmed_write;
use super::parts::Part;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::charter::Label;
use crate::history::ItemKey;
use crate::protocol::connect::ConnectPolicy;
use crate::protocol::membership::{MemberRecord, State};
use crate::replica::documents::cache::Documents;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{Reply, Waited};
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::{Nodes, WaitRequest};
use crate::replica::retention::{KeeperAnswers, OverdueEvents};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::status::progress_of;
use crate::replica::sync::sessions::Connected;
use crate::store::StoreError;

/// Time for which a [`Drain::Idle`] waits for a first response.
const IDLE_DRAIN_TIME: Duration = Duration::from_millis(750);
/// Time for the other keepers to answer.
const KEEPERS_TIME: Duration = Duration::from_secs(15);

/// A local request that is waiting for confirmation from other nodes.
pub(super) struct Waiter {
    /// `None` in a keeper's wait.
    ticket: Option<RequestTicket>,
    space: SpaceId,
    goal: Goal,
    nodes: Nodes,
    /// One member of each must confirm.
    groups: Vec<BTreeSet<AuthorKey>>,
    /// True if this node must also have what they had.
    fetches: bool,
    purpose: Purpose,
    until: Moment,
    /// One for each part of the goal. Empty until the wait has a target.
    evidence: Vec<Evidence>,
    /// True if this node has written since the evidence began.
    has_written: bool,
    /// Present on a leaf.
    liveness: Option<Liveness>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Reply,
    /// Leaves the space. Writes continue until a member has confirmed once. If there were any, further ones are refused
    /// while it confirms those.
    Leave {
        refuses_writes: bool,
    },
    Stop(Drain),
}

/// The condition on which a drain ends before its timeout without a confirmation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Drain {
    /// No member responds by this time. All have reported the same data, so waiting can deliver nothing. An
    /// ephemeral host still needs the confirmation, to count as gone.
    Idle(Moment),
    /// No connection leads to a member that stays. The disk keeps the writes.
    WhileConnected,
    /// None, because the writes would be lost with the disk.
    UntilTimeout,
}

pub(super) enum Outcome {
    Reply(Result<Reply, Refusal>),
    /// These members have everything, so the caller may delete the space.
    Leave(Vec<AuthorKey>),
}

/// This node and its connections.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    pub(crate) own: AuthorKey,
    pub(crate) name: &'a Label,
    pub(crate) peers: &'a Connected,
    pub(crate) policy: &'a ConnectPolicy,
}

impl Waiter {
    fn new(ticket: Option<RequestTicket>, space: SpaceId, purpose: Purpose, until: Moment) -> Self {
        Self {
            ticket,
            space,
            goal: Goal::HANDOVER,
            nodes: Nodes::Count(1),
            groups: Vec::new(),
            fetches: false,
            purpose,
            until,
            evidence: Vec::new(),
            has_written: false,
            liveness: None,
        }
    }

    pub(super) fn for_request(
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        node: Surroundings<'_>,
        ticket: RequestTicket,
        WaitRequest { subject, nodes, groups, fetches, timeout }: WaitRequest,
    ) -> Result<Self, Refusal> {
        let now = step.now.monotonic;
        let goal = match Goal::new(step, space, documents, node.own, subject) {
            // The members may have it.
            Err(Refusal::UnknownDocument(name)) if fetches => Goal::of_absent(name),
            goal => goal?,
        };
        let mut waiter = Self {
            goal,
            nodes,
            groups,
            fetches,
            ..Self::new(Some(ticket), space.id, Purpose::Reply, now + timeout)
        };
        waiter.liveness = node.policy.is_leaf().then(|| Liveness::new(now, waiter.reach(node.peers)));
        Ok(waiter)
    }

    pub(super) fn for_leaving(ticket: RequestTicket, space: SpaceId, until: Moment) -> Self {
        Self::new(Some(ticket), space, Purpose::Leave { refuses_writes: false }, until)
    }

    pub(super) fn for_drain(now: Moment, ticket: RequestTicket, space: &Space, timeout: Duration) -> Self {
        let has_overdue = space.retention.overdue_edits(None).next().is_some();
        let is_equal = |seen: &MemberRecord| {
            !has_overdue && progress_of(space, now, seen).is_some_and(|last| last.in_sync)
        };
        let members = || space.presence.members().map(|(_, seen)| seen);
        let is_delivered =
            members().any(|seen| !seen.is_ephemeral() && !seen.has_left_space() && is_equal(seen));
        let drain = if space.presence.is_ephemeral() && !is_delivered {
            Drain::UntilTimeout
        } else if !space.presence.is_ephemeral()
            && members().any(is_present)
            && members().filter(|seen| is_present(seen)).all(is_equal)
        {
            Drain::Idle(now + IDLE_DRAIN_TIME)
        } else {
            Drain::WhileConnected
        };
        Self::new(Some(ticket), space.id, Purpose::Stop(drain), now + timeout)
    }

    pub(super) fn for_prune(
        now: Moment,
        space: SpaceId,
        keepers: BTreeSet<AuthorKey>,
        policy: &ConnectPolicy,
    ) -> Self {
        Self {
            // Documents could differ for good: a full space takes no more until it is pruned.
            goal: Goal::Statements(keepers),
            nodes: Nodes::Reachable,
            liveness: policy.is_leaf().then(|| Liveness::new(now, Reach::Fleet)),
            ..Self::new(None, space, Purpose::Reply, now + KEEPERS_TIME)
        }
    }

    pub(super) fn ticket(&self) -> Option<RequestTicket> {
        self.ticket
    }

    pub(super) fn space(&self) -> SpaceId {
        self.space
    }

    pub(super) fn evidence(&self) -> &[Evidence] {
        &self.evidence
    }

    pub(super) fn evidence_mut(&mut self) -> &mut [Evidence] {
        &mut self.evidence
    }

    /// Returns true if half of the time has passed without a request. Under overload such a wait goes last, or every
    /// wait would get its turn just before its timeout.
    pub(super) fn is_late(&self, now: Moment) -> bool {
        let is_half_over = |part: &Evidence| now.since(part.target().at) > self.until.since(now);
        self.evidence.iter().all(|part| is_half_over(part) && !part.was_asked())
    }

    /// Returns true if it asks only for given heads, which do not depend on the state of the space.
    pub(super) fn has_heads(&self) -> bool {
        matches!(self.goal, Goal::Documents(_)) && !self.fetches
    }

    pub(super) fn needs_one_copy(&self) -> bool {
        self.nodes == Nodes::Count(1) && self.groups.is_empty()
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.purpose, Purpose::Leave { .. })
    }

    pub(super) fn refuses_writes(&self) -> bool {
        self.purpose == Purpose::Leave { refuses_writes: true }
    }

    pub(super) fn must_dial(&self) -> bool {
        self.purpose == Purpose::Stop(Drain::UntilTimeout)
    }

    fn reach(&self, peers: &Connected) -> Reach {
        let has_neighbour = |group: &BTreeSet<AuthorKey>| group.iter().any(|key| peers.contains_key(key));
        match (&self.goal, self.nodes) {
            (Goal::Versions(_), _) => Reach::Fleet,
            _ if self.fetches => Reach::Fleet,
            (_, Nodes::Count(count)) if count <= peers.len() && self.groups.iter().all(has_neighbour) => {
                Reach::Neighbours
            }
            _ => Reach::Fleet,
        }
    }

    /// Returns true if the recovery from a fork is about to write edits again that the wait must cover.
    fn awaits_recovery(&self, space: &Space) -> bool {
        matches!(self.goal, Goal::Space(..) | Goal::Statements(_))
            && space.forks.wakeup().is_some()
            && !space.freshness.is_awaited()
    }

    pub(super) fn needs_target(&self, space: &Space) -> bool {
        self.evidence.is_empty() && !self.awaits_recovery(space)
    }

    /// Starts to collect evidence. The target must include every write so far.
    pub(super) fn begin(&mut self, mut draw_id: impl FnMut() -> u64, target: &Target) {
        let begin = |part| Evidence::new(draw_id(), target.clone(), part);
        let fetched = self.fetches.then(|| Part::Fetched(Carriers::new(self.goal.document().cloned())));
        self.evidence = self.goal.parts().into_iter().chain(fetched).map(begin).collect();
        self.has_written = false;
    }

    pub(super) fn on_own_write(&mut self) {
        self.has_written = true;
    }

    /// The changes that this node has fetched for the wait may be lost.
    pub(super) fn commit_failed(&mut self) {
        if self.fetches || matches!(self.goal, Goal::Space(Direction::Both, _) | Goal::Statements(_)) {
            self.evidence.clear();
        }
    }

    /// Returns the time of the next timeout or request for liveness.
    pub(super) fn wakeup(&self) -> Moment {
        self.liveness.iter().map(Liveness::due).fold(self.deadline(), Moment::min)
    }

    fn deadline(&self) -> Moment {
        match self.purpose {
            Purpose::Stop(Drain::Idle(at)) if !self.evidence.iter().any(Evidence::has_responses) => {
                self.until.min(at)
            }
            _ => self.until,
        }
    }

    /// Only a neighbour's own answer lets this node delete its copy, so a node that is leaving never polls.
    pub(super) fn poll_reach(&self, peers: &Connected) -> Option<Reach> {
        (!self.is_leaving()).then(|| self.reach(peers))
    }

    pub(super) fn take_liveness_request(&mut self, now: Moment) -> Option<usize> {
        self.liveness.as_mut()?.take_request(now)
    }

    pub(super) fn on_liveness(&mut self) {
        if let Some(liveness) = &mut self.liveness {
            liveness.on_answer();
        }
    }

    /// Restarts the wait if this step has saved or ended overdue edits in its documents.
    pub(super) fn follow_overdue(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        events: &OverdueEvents,
    ) -> Result<(), StoreError> {
        if self.goal.follow_overdue(step, space, documents, events)? {
            self.evidence.clear();
        }
        Ok(())
    }

    /// Updates the evidence, and returns the outcome if the wait has ended.
    pub(super) fn check(
        &mut self,
        step: &Step<'_>,
        space: &mut Space,
        node: Surroundings<'_>,
    ) -> Option<Outcome> {
        let now = step.now.monotonic;
        self.has_written |= step.has_unsigned(self.space);
        self.update_evidence(now, space, node.peers);
        let is_alone = space.presence.all_members().next().is_none()
            && space.freshness.expects_no_members(&space.charter, node.own);
        let is_satisfied = match self.purpose {
            Purpose::Reply => self.has_enough_holders(space, is_alone),
            _ if !step.has_unsigned(self.space) && has_nothing_to_lose(space, node.own) => true,
            Purpose::Leave { .. } if space.retention.awaits_installation() => false,
            Purpose::Leave { .. } | Purpose::Stop(_) => self.counted_holders(space).next().is_some(),
        };
        let is_over = now >= self.deadline()
            || self.has_all_answers()
            || (!is_satisfied && self.is_cut_off(space, node, is_alone));
        if let Some(refusal) = self.goal.undelivered(space) {
            // A member's decision could still arrive, until the members have what this node has.
            let is_hopeless =
                refusal == Refusal::OverdueGivenUp || (refusal == Refusal::OverdueHeld && is_satisfied);
            let is_lost = matches!(self.purpose, Purpose::Stop(_)) && space.presence.is_ephemeral();
            let refusal = if is_lost { Refusal::OnlyCopyIsEphemeral } else { refusal };
            return (is_hopeless || is_over).then(|| Outcome::Reply(Err(refusal)));
        }
        if !is_satisfied && !is_over {
            return None;
        } else if !is_satisfied {
            self.evidence.iter().for_each(|evidence| evidence.on_timeout(now, space));
        }
        let absent = self.goal.document().filter(|name| {
            let (start, end) = ItemKey::range_of(name);
            self.fetches && is_satisfied && space.items.range(start, end).next().is_none()
        });
        Some(Outcome::Reply(match self.purpose {
            _ if let Some(name) = absent => Err(Refusal::UnknownDocument(name.clone())),
            Purpose::Reply => Ok(Reply::Waited(self.report(space, node.policy, is_satisfied))),
            Purpose::Leave { .. } if is_satisfied => {
                return Some(Outcome::Leave(self.counted_holders(space).collect()));
            }
            Purpose::Stop(_) if is_satisfied => {
                space.presence.on_drained();
                Ok(Reply::Done)
            }
            Purpose::Stop(Drain::UntilTimeout)
                if has_unconfirmed_write(&step.transaction, space, node.own) != Ok(false) =>
            {
                Err(Refusal::OnlyCopyIsEphemeral)
            }
            Purpose::Stop(_) if is_alone => Ok(Reply::Done),
            Purpose::Leave { .. } | Purpose::Stop(_) => Err(Refusal::HeldNowhereElse),
        }))
    }

    /// Like [`Self::check`], for a keeper's wait. It ends early if the remaining keepers are known to be absent.
    pub(super) fn keeper_answers(
        &mut self,
        now: Moment,
        space: &Space,
        peers: &Connected,
    ) -> Option<KeeperAnswers> {
        self.update_evidence(now, space, peers);
        let has_ended = self.has_all_answers();
        (has_ended || now >= self.until).then(|| KeeperAnswers {
            asked_at: self.evidence.first().map_or(now, |evidence| evidence.target().at),
            answered: self.holders().collect(),
            has_timed_out: !has_ended,
        })
    }

    fn update_evidence(&mut self, now: Moment, space: &Space, peers: &Connected) {
        if self.awaits_recovery(space) {
            self.evidence.clear();
        }
        let is_leaving = self.is_leaving();
        let knows_members = self.knows_members(space);
        for part in &mut self.evidence {
            let is_fetch = matches!(part.part(), Part::Fetched(_));
            // A handover costs the member a check, so it is requested only where it can count.
            let may_count =
                |member| knows_members && (self.nodes != Nodes::Count(0) || is_named(&self.groups, member));
            part.update(now, space, peers, |member| {
                self.goal.asks(member) && (!is_fetch || may_count(member))
            });
        }
        let (Purpose::Leave { .. } | Purpose::Stop(_), [evidence]) = (self.purpose, &mut self.evidence[..])
        else {
            return;
        };
        for holder in Vec::from_iter(evidence.holders()) {
            let has_left = space.presence.member(holder).is_none_or(|seen| seen.state == State::Left);
            if has_left || space.presence.is_gone(holder) {
                evidence.forget(holder);
            }
        }
        let has_new_statements = is_leaving && evidence.target().statements != space.charter.fingerprint();
        if (self.has_written || has_new_statements) && evidence.holders().any(|it| !is_ephemeral(space, it)) {
            self.evidence.clear();
            if let Purpose::Leave { refuses_writes } = &mut self.purpose {
                *refuses_writes = true;
            }
        }
    }

    /// Returns true if a member has confirmed every part.
    fn holds(&self, member: AuthorKey) -> bool {
        !self.evidence.is_empty() && self.evidence.iter().all(|part| part.holds(member))
    }

    fn holders(&self) -> impl Iterator<Item = AuthorKey> {
        self.evidence.iter().take(1).flat_map(Evidence::holders).filter(|member| self.holds(*member))
    }

    /// The holders that count as copies. An ephemeral host does only if it is named, because its disk is not meant to last.
    fn counted_holders(&self, space: &Space) -> impl Iterator<Item = AuthorKey> {
        self.holders().filter(|member| !is_ephemeral(space, *member) || is_named(&self.groups, *member))
    }

    /// The members that are asked and have not confirmed.
    fn others<'a>(&self, space: &'a Space) -> impl Iterator<Item = (AuthorKey, &'a MemberRecord)> {
        space.presence.members().filter(|(member, _)| self.goal.asks(*member) && !self.holds(*member))
    }

    /// Returns true if a comparison can expect no further confirmation. A delivery waits for absent members to return.
    fn has_all_answers(&self) -> bool {
        matches!(self.goal, Goal::Versions(_) | Goal::Statements(_))
            && self.knows_liveness()
            && !self.evidence.is_empty()
            && self.evidence.iter().all(Evidence::is_complete)
    }

    fn knows_liveness(&self) -> bool {
        self.liveness.as_ref().is_none_or(Liveness::is_known)
    }

    /// Returns false while there may be members that this node does not expect, as before its first sync.
    fn knows_members(&self, space: &Space) -> bool {
        self.knows_liveness() && !space.freshness.is_awaited()
    }

    fn has_enough_holders(&self, space: &Space, is_alone: bool) -> bool {
        match self.nodes {
            _ if !self.groups.iter().all(|group| group.iter().any(|member| self.holds(*member))) => false,
            _ if self.fetches && !self.knows_members(space) => false,
            Nodes::Count(count) => self.counted_holders(space).count() >= count,
            Nodes::All | Nodes::Reachable if is_alone => true,
            Nodes::All => {
                self.knows_members(space) && space.presence.remaining().all(|member| self.holds(member))
            }
            // If every other member is absent, zero confirmations are not enough.
            Nodes::Reachable => {
                self.knows_liveness()
                    && self.holders().next().is_some()
                    && !self.others(space).any(|(_, seen)| is_present(seen))
            }
        }
    }

    /// Returns true if a drain should end because no member could take the data.
    fn is_cut_off(&self, space: &Space, node: Surroundings<'_>, is_alone: bool) -> bool {
        match self.purpose {
            Purpose::Reply | Purpose::Leave { .. } => false,
            Purpose::Stop(Drain::UntilTimeout) => is_alone,
            Purpose::Stop(_) => {
                let has_only_ephemeral_holders =
                    self.holders().next().is_some() && self.evidence.iter().all(Evidence::is_complete);
                is_alone || has_only_ephemeral_holders || !may_reach_member(space, node.policy)
            }
        }
    }

    fn report(&self, space: &Space, policy: &ConnectPolicy, satisfied: bool) -> Waited {
        let mut waited = Waited {
            satisfied,
            holders: match self.nodes {
                Nodes::Count(1..) => self.counted_holders(space).collect(),
                _ => self.holders().collect(),
            },
            ..Waited::default()
        };
        let required = BTreeSet::from_iter(space.presence.remaining().filter(|_| self.nodes == Nodes::All));
        for (member, seen) in self.others(space) {
            // Until a hub has answered, a leaf does not know which distant members are away.
            let is_unknown = !self.knows_liveness() && !policy.follows(member) && !seen.has_left_space();
            if is_present(seen) || required.contains(&member) || (is_unknown && !satisfied) {
                waited.missing.push(member);
            } else if self.knows_liveness() || !satisfied {
                waited.not_waited_for.push(member);
            }
        }
        waited
    }
}

fn is_named(groups: &[BTreeSet<AuthorKey>], member: AuthorKey) -> bool {
    groups.iter().any(|group| group.contains(&member))
}

pub(super) fn is_ephemeral(space: &Space, member: AuthorKey) -> bool {
    space.presence.member(member).is_some_and(MemberRecord::is_ephemeral)
}

/// Returns true if an open connection may lead to a member that stays, even through one that is stopping too.
fn may_reach_member(space: &Space, policy: &ConnectPolicy) -> bool {
    let any_stays = space.presence.members().any(|(_, seen)| is_present(seen));
    let mut neighbours = space.presence.members().map(|(key, _)| key).filter(|key| policy.is_connected(*key));
    // A neighbour's state is unknown until its first message.
    neighbours.any(|key| any_stays || !space.presence.is_connected(key))
}

/// Returns true if the space has no change, and no revocation by this node that another member could lack.
fn has_nothing_to_lose(space: &Space, own: AuthorKey) -> bool {
    let is_by_own = |key| space.charter.removal_of(key).is_some_and(|removal| removal.issuer == own);
    let has_revoked = || space.charter.revoked_keys().any(|(key, _)| is_by_own(key));
    space.items.is_empty()
        && !(space.presence.is_own_member() && space.presence.member_count() > 0 && has_revoked())
}
