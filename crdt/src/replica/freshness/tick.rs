//! Turns finished sync sessions into the events of each space's freshness, and continues its joins and checks.

use std::collections::BTreeSet;
use std::time::Duration;

use super::check::Situation;
use super::state::Event;
use super::{Answer, fetching, is_closed, join, over_quota};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::{Moment, Now};
use crate::protocol::membership::State;
use crate::replica::members::peers::Peers;
use crate::replica::members::peers::seeds::Seeds;
use crate::replica::retention::{erasures_without_values, forget_shares};
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::{AntiEntropy, Connected};
use crate::view::retention::lists_unknown_change;

impl Space {
    /// Applies a finished session with a member. Changes that a partial session left unfetched are recorded as kept
    /// out, so that checks know that their documents are stale. Neither that nor one that another baseline blocked
    /// confirms the copy.
    fn on_answer(&mut self, step: &mut Step<'_>, peer: AuthorKey, answer: &Answer) {
        let wanted = answer.wanted.iter().flatten().copied();
        let unfetched = Vec::from_iter(wanted.filter(|change| over_quota::lacks(&self.items, *change)));
        let ahead = BTreeSet::from_iter(unfetched.iter().map(|(item, _)| item.document()));
        // A stalled session compares nothing, so its difference remains too.
        let is_blocked = !answer.is_partial
            && (answer.wanted.is_none() || !unfetched.is_empty())
            && !self.retention.shares_baseline_with(peer);
        self.freshness.guard.checks().for_each(|check| check.on_answer(peer, answer, &ahead, is_blocked));
        if answer.wanted.is_some() {
            self.review_over_quota(step, peer, answer.began, &ahead);
        }
        if let Some(figure) = answer.lag {
            self.presence.update_lag(peer, |lag| {
                lag.measure(step.now.monotonic, figure);
                match unfetched.is_empty() {
                    true => lag.on_fetched(step.now.monotonic, answer.began),
                    false => lag.on_unfetched(),
                }
            });
        }
        if !answer.is_partial && !self.leaves.contains(peer) {
            self.freshness.fetching.on_synced(step.now.monotonic, peer);
        }
        let Some(theirs) = answer.theirs else { return };
        // A member has accepted this node after all.
        self.join_refused.take_if(|_| self.ticket.is_none());
        let compared = answer.wanted.is_some().then_some(unfetched.as_slice());
        let without_values = erasures_without_values(self, &step.transaction, compared);
        let has_unfetched = compared.is_none_or(|unfetched| !unfetched.is_empty());
        self.retention.on_session(step, (self.index, &self.charter), peer, &without_values, has_unfetched);
        let freshness = &mut self.freshness;
        freshness.has_answer = true;
        freshness.copy.is_full = answer.is_partial && !freshness.withholds_from(peer);
        freshness.apply(Event::Heard(theirs.claim));
        if answer.is_partial || freshness.withholds_from(peer) {
            unfetched.into_iter().for_each(|change| self.keep_out(step, peer, change));
        } else if is_blocked {
            self.retention.on_unstored(step, peer, unfetched.into_iter().map(|(item, _)| item));
        } else {
            if unfetched.is_empty() {
                freshness.sums.on_synced(step, answer.began);
            }
            if !has_unfetched && answer.is_current() {
                freshness.sums.on_writer_synced(step, peer, answer.began);
            }
            freshness.apply(Event::Synced(theirs.claim));
            if answer.is_current() {
                freshness.copy.confirmed = Some((peer, step.now.wall));
                freshness.copy.is_created = false;
                freshness.answers.clear();
            } else if freshness.copy.confirmed.is_none() {
                freshness.answers.insert(peer, Some(theirs));
            }
            if answer.is_current() {
                self.retention.on_current_session(peer);
            }
        }
        // After a session, so that the charter also has the revocations that came with the withdrawal.
        self.freshness.copy.replaced_key.take_if(|key| self.charter.is_removed(*key));
    }

    fn continue_join(&mut self, now: Moment, own: AuthorKey, peers: &Connected) {
        let began = self.freshness.search_began;
        let is_member = self.charter.is_member(own);
        let asked = peers
            .keys()
            .filter(|peer| is_member && self.views.introductions().ask(now, &self.presence, **peer));
        let awaits_versions = asked.count() > 0;
        let has_caught_up =
            !awaits_versions && join::is_complete(self, peers, now, began.map(|began| now.since(began)));
        let is_joining = !(is_member && (has_caught_up || self.freshness.is_declared));
        let timeouts = began.into_iter().flat_map(|began| join::SEARCH_TIMES.map(|time| began + time));
        self.freshness.search_wakeup = timeouts.filter(|time| is_joining && *time > now).min();
        self.freshness.copy.is_joining = is_joining;
        self.freshness.copy.is_refused = !is_member
            && (self.join_refused.is_some()
                || (self.ticket.is_none() && self.charter.removal_of(own).is_some()));
    }

    fn situation(&self, now: Now, own: AuthorKey, peers: &Connected, seeds: &Seeds) -> Situation {
        let Self { freshness, charter, presence, .. } = self;
        let connected = peers.iter().filter(|(key, _)| self.is_shared_with(**key));
        let has_seeds = freshness.missing_seeds().next().is_none();
        Situation {
            state: freshness.copy.state,
            age: freshness.copy.confirmed.map(|(_, time)| Duration::from_millis(now.wall.0.abs_diff(time.0))),
            is_over_quota: !self.over_quota.is_empty(),
            is_sole: is_closed(charter, own)
                || (!seeds.has_other
                    && presence.member_count() == 0
                    && (!presence.has_gone_members() || freshness.is_current())),
            uncompared: freshness.awaited_members(now.monotonic, presence).filter(|_| has_seeds).collect(),
            is_everyone_connected: presence.members().all(|(key, _)| peers.contains_key(&key)),
            first_connected: connected.clone().map(|(_, peer)| peer.since).min(),
            differing: peers
                .keys()
                .copied()
                .filter(|key| self.retention.differing_baselines(*key).is_some())
                .collect(),
            connected: connected.map(|(key, _)| *key).collect(),
        }
    }
}

/// Applies the completed sessions, continues the joins and checks, and reports. Returns the spaces in which the peers
/// must be greeted again.
pub(in crate::replica) fn tick(
    step: &mut Step<'_>,
    own: AuthorKey,
    spaces: &mut Spaces,
    anti_entropy: &mut AntiEntropy,
    peers: &mut Peers,
) -> Vec<SpaceId> {
    let now = step.now.monotonic;
    for (id, peer, answer) in anti_entropy.take_completed() {
        let Some(space) = spaces.get_mut(&id) else { continue };
        let answers = space.freshness.answers.len();
        if space.is_shared_with(peer) {
            space.on_answer(step, peer, &answer);
        } else if answer.theirs.is_none() && space.freshness.seeds.reached.contains(&peer) {
            space.freshness.answers.insert(peer, None);
        }
        // The new member may be a missing seed, which has dialled first.
        if space.freshness.answers.len() > answers {
            peers.add_seeds(now, space.freshness.missing_seeds().cloned().collect());
        }
    }
    let seeds = std::cell::LazyCell::new(|| peers.seeds(own));
    let mut must_greet = Vec::new();
    spaces.each_awake(|space| {
        if !space.freshness.is_current() {
            space.freshness.review(now, &space.charter, &space.presence, own, seeds.clone());
        }
        fetching::tick(now, space, anti_entropy.peers());
        space.retention.resume_readmission();
        if space.freshness.copy.is_joining {
            space.continue_join(now, own, anti_entropy.peers());
            if space.retention.has_dropped_history() {
                forget_shares(space, step);
            }
            if !space.freshness.copy.is_joining {
                space.freshness.sums.on_synced(step, now);
            }
        }
        let Space { freshness, retention, charter, items, .. } = space;
        let pending = retention.pending_erasures().collect();
        if freshness.sums.on_erasures(pending, |erasure| lists_unknown_change(charter, items, erasure)) {
            forget_shares(space, step);
        }
        let Space { freshness, presence, .. } = space;
        let is_away = |key| presence.member(key).is_some_and(|member| member.state != State::Alive);
        if presence.remaining().next().is_none() && freshness.is_current() {
            freshness.sums.accept_all(step);
        }
        freshness.sums.tick(step, |key| is_away(key) && presence.write_off(key).is_none());
        freshness
            .sums
            .take_writers(now)
            .into_iter()
            .for_each(|writer| anti_entropy.request_session(now, writer));
        if space.freshness.guard.is_checking() {
            let situation = space.situation(step.now, own, anti_entropy.peers(), &seeds);
            let asked = space.freshness.guard.checks().flat_map(|check| check.ask(now, &situation));
            asked.for_each(|peer| anti_entropy.request_session(now, peer));
            if space.freshness.guard.decide(step, &situation) {
                space.retention.on_checked(now);
            }
        }
        space.freshness.copy.is_revoked = space.charter.is_removed(own);
        must_greet.extend(space.freshness.report(step, space.id).then_some(space.id));
    });
    must_greet
}
