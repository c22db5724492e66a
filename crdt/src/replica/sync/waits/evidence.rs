//! Collects the confirmations of one part of a wait, and schedules the requests for those that are missing.
//!
//! A *holder* is a member that has confirmed. Everything here arrived after the wait began or last restarted, and is
//! signed or came over an authenticated connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::difference::Direction;
use super::inclusion::{Inclusion, Target};
use super::parts::Part;
use super::questions::NEIGHBOURS_MAX;
use super::{GOSSIP_TIME, REQUEST_TIMEOUT};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::membership::{MemberRecord, ShortKey, State};
use crate::protocol::sync::confirm::{Ack, Fetch, Question, RequestNumber, Signed};
use crate::replica::state::space::Space;
use crate::replica::sync::sessions::Connected;

/// Bounds on the delay before asking a peer again about a write it lacked. The delay is the time waited so far, because
/// a recent write is usually on its way. The maximum is not a round number, to avoid locking into phase with a periodic
/// writer.
pub(super) const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(97));
/// Age of a wait up to which a neighbour that lacks a document gets a sync, because it probably missed the gossip.
/// Later, the cause must be something else.
const GOSSIP_LOST_AGE_MAX: Duration = Duration::from_secs(2);
/// Bounds on the interval between polls, which is half the time waited so far.
const POLL_REPEAT: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// Time after which a member that has not acknowledged a poll is prompted for a heartbeat.
const PROMPT_AFTER: Duration = Duration::from_secs(1);
/// Most sources in one question. Others are listed once the members that named these have confirmed.
const SOURCES_MAX: usize = 128;
/// Most tips in one question, so that a poll fits in a gossip message. The source vouches for any others.
const TIPS_MAX: usize = 32;

/// The members that a wait needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The connected ones could satisfy it, so they get time for that.
    Neighbours,
    Fleet,
}

pub(super) struct Evidence {
    /// A random number. A response counts only if its request was made for it.
    id: u64,
    target: Target,
    part: Part,
    /// Each holder, with the time of its confirmation.
    holders: BTreeMap<AuthorKey, Moment>,
    /// Alive or suspect members that are not holders.
    missing: BTreeSet<AuthorKey>,
    /// Members that cannot compare versions. They are not `missing`.
    unable: BTreeSet<AuthorKey>,
    /// The members that have responded, each with the sources that it could use.
    responded: BTreeMap<AuthorKey, Vec<ShortKey>>,
    checks: BTreeMap<AuthorKey, Inclusion>,
    /// Earliest time for the next request about the documents, for each peer already asked.
    retry_at: BTreeMap<AuthorKey, Moment>,
    /// After a pushed request, the time until which its answers are awaited.
    pushed_until: Option<Moment>,
    /// Time of the next poll. `None` before the first.
    poll_at: Option<Moment>,
    polls: u32,
    /// Time of the last poll that had this wait's question.
    asked_at: Option<Moment>,
}

impl Evidence {
    pub(super) fn new(id: u64, target: Target, part: Part) -> Self {
        Self {
            id,
            target,
            part,
            unable: BTreeSet::new(),
            holders: BTreeMap::new(),
            missing: BTreeSet::new(),
            responded: BTreeMap::new(),
            checks: BTreeMap::new(),
            retry_at: BTreeMap::new(),
            pushed_until: None,
            poll_at: None,
            polls: 0,
            asked_at: None,
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    pub(super) fn part(&self) -> &Part {
        &self.part
    }

    /// Returns true if a confirmation shows that the member has this node's changes. Neighbours then need no poll.
    fn is_delivery(&self) -> bool {
        matches!(self.part, Part::Heads(_) | Part::Space(_))
    }

    pub(super) fn was_asked(&self) -> bool {
        self.polls > 0 || self.pushed_until.is_some() || !self.retry_at.is_empty()
    }

    pub(super) fn holds(&self, member: AuthorKey) -> bool {
        self.holders.contains_key(&member)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = AuthorKey> {
        self.holders.keys().copied()
    }

    /// Returns true if every member that was asked has confirmed or is absent.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    pub(super) fn has_responses(&self) -> bool {
        !self.responded.is_empty()
    }

    /// Applies the members' states and the inclusion checks that have ended, and starts new checks.
    pub(super) fn update(
        &mut self,
        now: Moment,
        space: &Space,
        peers: &Connected,
        is_asked: impl Fn(AuthorKey) -> bool,
    ) {
        self.holders.retain(|holder, _| space.presence.member(*holder).is_some());
        self.missing.clear();
        for (member, _) in
            space.presence.members().filter(|(member, seen)| is_present(seen) && is_asked(*member))
        {
            // Members answer no question of a node that has revoked itself, but they take the proof of that.
            let has_proof = self.part.direction() == Some(Direction::Statements)
                && !space.presence.is_own_member()
                && peers.get(&member).is_some_and(|peer| peer.has_pushed(space.id));
            if has_proof || self.checks.get(&member).is_some_and(Inclusion::is_done) {
                self.holders.entry(member).or_insert(now);
            } else if !self.holds(member) && !self.unable.contains(&member) {
                self.missing.insert(member);
            }
        }
        if let Part::Fetched(carriers) = &mut self.part {
            carriers.update(space, |member| space.presence.member(member).is_some_and(is_present));
        }
        let Some(direction) = self.part.direction() else { return };
        // A neighbour that is stopping confirms nothing, but can be the source of a member behind it.
        let named = self.named_sources();
        let is_needed = |peer: &AuthorKey| {
            self.missing.contains(peer)
                || (named.contains(&(*peer).into())
                    && !self.holders.contains_key(peer)
                    && space.charter.is_member(*peer))
        };
        self.checks.retain(|peer, _| is_needed(peer));
        for peer in peers.keys().copied().filter(is_needed) {
            let start = || Inclusion::new(now, peer, self.target.clone(), direction);
            self.checks.entry(peer).or_insert_with(start).on_step(now, space);
        }
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Inclusion> {
        self.checks.values()
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Inclusion> {
        self.checks.values_mut()
    }

    /// Returns the check that this response is for, if it belongs to this wait.
    pub(super) fn on_check_response(&mut self, peer: AuthorKey, request: u64) -> Option<&mut Inclusion> {
        let check = self.checks.get_mut(&peer).filter(|check| check.awaits(request))?;
        self.responded.entry(peer).or_default();
        Some(check)
    }

    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.checks.retain(|key, check| *key != peer || check.is_done());
    }

    /// Drops a confirmation, so that the member is asked again.
    pub(super) fn forget(&mut self, member: AuthorKey) {
        self.holders.remove(&member);
    }

    /// The earliest time to ask a neighbour about the documents, unless its confirmation is not needed.
    pub(super) fn request_due(&self, peer: AuthorKey) -> Option<Moment> {
        let is_needed = matches!(self.part, Part::Heads(_)) && self.missing.contains(&peer);
        let first = self.pushed_until.unwrap_or(self.target.at);
        is_needed.then(|| self.retry_at.get(&peer).copied().unwrap_or(first))
    }

    pub(super) fn on_pushed(&mut self, until: Moment) {
        self.pushed_until = Some(until);
    }

    pub(super) fn on_request_sent(&mut self, now: Moment, peer: AuthorKey) {
        self.retry_at.insert(peer, now + REQUEST_TIMEOUT);
    }

    pub(super) fn on_request_ended(&mut self, now: Moment, peer: AuthorKey) {
        self.retry_at.insert(peer, now + now.since(self.target.at).clamp(RETRY_DELAY.0, RETRY_DELAY.1));
    }

    /// Records a member's answer about the documents. Returns true if it seems to have missed the gossip.
    pub(super) fn on_document(&mut self, now: Moment, member: AuthorKey, holds: bool) -> bool {
        self.responded.entry(member).or_default();
        if holds {
            self.holders.insert(member, now);
        }
        !self.holds(member) && (GOSSIP_TIME..GOSSIP_LOST_AGE_MAX).contains(&now.since(self.target.at))
    }

    /// Records whether a member shows the same versions, or that it cannot tell.
    pub(super) fn on_versions(&mut self, now: Moment, member: AuthorKey, is_equal: Option<bool>) {
        self.on_document(now, member, is_equal == Some(true));
        if is_equal.is_none() {
            self.unable.insert(member);
        }
    }

    /// Gives up the missing members, because this node cannot ask them.
    pub(super) fn give_up(&mut self) {
        self.unable.append(&mut self.missing);
    }

    /// The members that only a poll reaches.
    pub(super) fn polled(&self, peers: &Connected) -> impl Iterator<Item = AuthorKey> {
        let polled = self.missing.iter().filter(|member| !self.is_delivery() || !peers.contains_key(member));
        polled.map(|member| match &self.part {
            Part::Fetched(carriers) => carriers.of(*member),
            _ => *member,
        })
    }

    pub(super) fn poll_due(&self, reach: Reach, peers: &Connected) -> Option<Moment> {
        self.polled(peers).next().filter(|_| !peers.is_empty())?;
        let delay = match (reach, &self.part) {
            (Reach::Fleet, _) | (_, Part::Fetched(_)) => Duration::ZERO,
            (Reach::Neighbours, Part::Space(_)) if self.has_responses() => PROMPT_AFTER,
            (Reach::Neighbours, _) => POLL_REPEAT.0,
        };
        Some(self.poll_at.unwrap_or(self.target.at + delay))
    }

    /// Schedules the next poll, and returns the members to prompt for a heartbeat.
    pub(super) fn on_polled(&mut self, now: Moment, peers: &Connected) -> Vec<AuthorKey> {
        let waited = now.since(self.target.at);
        self.poll_at = Some(now + (waited / 2).clamp(POLL_REPEAT.0, POLL_REPEAT.1));
        self.polls += 1;
        // If no member has confirmed, this node's own link is the more likely fault.
        let prompts = self.polls > 1 && waited >= PROMPT_AFTER && !self.holders.is_empty();
        self.polled(peers).filter(|member| prompts && !self.responded.contains_key(member)).collect()
    }

    pub(super) fn asked_at(&self) -> Option<Moment> {
        self.asked_at
    }

    /// Builds the question for a poll.
    pub(super) fn ask(&mut self, now: Moment, space: &Space) -> Question {
        self.asked_at = Some(now);
        // The holders of one document need not have the rest.
        let named = if self.part.direction().is_some() { self.named_sources() } else { BTreeSet::new() };
        let mut sources = Vec::new();
        for (member, seen) in space.presence.members().filter(|(member, _)| named.contains(&(*member).into()))
        {
            match self.holders.get(&member) {
                // It may have restarted with an older store since it confirmed.
                Some(at) if seen.since.age(now) < now.since(*at) => self.forget(member),
                Some(_) => sources.push(member.into()),
                None if self.checks.get(&member).is_some_and(Inclusion::is_delivered) => {
                    sources.push(member.into())
                }
                None => {}
            }
        }
        sources.truncate(SOURCES_MAX);
        let tips = self.target.tips.iter().copied().take(if sources.is_empty() { 0 } else { TIPS_MAX });
        Question { id: self.id, sources, tips: tips.collect() }
    }

    /// Builds the request for the members' data, if this part waits for that.
    pub(super) fn ask_carriers(&mut self, number: RequestNumber) -> Option<Fetch> {
        let Part::Fetched(carriers) = &mut self.part else { return None };
        Some(carriers.ask(number, &self.missing))
    }

    /// Applies a carrier's acknowledgement of the request `number`.
    pub(super) fn on_carrier(
        &mut self,
        now: Moment,
        space: &Space,
        number: RequestNumber,
        ack: &Signed<Ack>,
    ) {
        let Part::Fetched(carriers) = &mut self.part else { return };
        self.responded.entry(ack.author()).or_default();
        self.holders
            .extend(carriers.on_ack(space, number, ack, &self.missing).into_iter().map(|it| (it, now)));
    }

    fn named_sources(&self) -> BTreeSet<ShortKey> {
        self.missing.iter().filter_map(|member| self.responded.get(member)).flatten().copied().collect()
    }

    /// Applies an acknowledgement of the whole space. `asked` is the target of the poll's question.
    pub(super) fn on_ack(&mut self, now: Moment, space: &mut Space, asked: &Target, ack: &Signed<Ack>) {
        let member = ack.author();
        let is_equal = ack.held.first() == Some(&true);
        let named = self.responded.entry(member).or_default();
        let ignores_items = self.part.direction() == Some(Direction::Statements);
        let Some(answer) = &ack.answer else { return };
        if ignores_items {
            let agrees = self.target.has_statements(space, answer.statements)
                && !space.retention.awaits_installation();
            if agrees {
                self.holders.insert(member, now);
            }
            return;
        }
        if !answer.neighbours.is_empty() {
            *named = answer.neighbours.iter().copied().take(NEIGHBOURS_MAX).collect();
        }
        let is_included = answer.is_included && asked.covers(&self.target);
        if !self.holds(member)
            && (is_included || (is_equal && self.target.has_statements(space, answer.statements)))
        {
            self.holders.insert(member, now);
            let retention = &space.retention;
            if !retention.is_enabled()
                || (ack.baseline.is_some() && ack.baseline == retention.settled_baseline())
            {
                space.presence.on_held(now, member, self.target.commit);
            }
            // This node gets the member's own writes through its neighbours, whose lag covers them.
            space.presence.update_lag(member, |lag| {
                lag.on_confirmed(now, self.target.at);
                lag.on_fetched(now, self.target.at);
            });
        }
    }

    /// Records that the missing members do not keep up, if they had time to show it.
    pub(super) fn on_timeout(&self, now: Moment, space: &mut Space) {
        if now.since(self.target.at) >= PROMPT_AFTER && self.is_delivery() {
            for member in &self.missing {
                space.presence.update_lag(*member, |lag| {
                    lag.on_unconfirmed(self.target.at);
                    if self.checks.get(member).is_some_and(Inclusion::is_fetching) {
                        lag.on_unfetched();
                    }
                });
            }
        }
    }
}

/// Returns true if a member is reachable, so that a wait asks it.
pub(super) fn is_present(seen: &MemberRecord) -> bool {
    matches!(seen.state, State::Alive | State::Suspect)
}
