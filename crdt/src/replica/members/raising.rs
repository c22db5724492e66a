//! Decides when this node raises a space's minimum release, which users know as its level.
//!
//! A writer does so once it knows the space's members, and no member of any of its spaces runs the previous release.
//! Every writer sees the last host upgrade at about the same time, so they take turns, in the order of their keys. When
//! its turn comes, a writer first compares statements with a neighbour, which may have the new minimum already, or the
//! heartbeat of a member that this node has never heard from.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::charter::Role;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::sync::sessions::{AntiEntropy, Connected};

/// Time between turns, in which a statement reaches the fleet. Each turn has twice the writers of the one before, so
/// that absent ones delay little: the last of a thousand waits 20 s.
const TURN: Duration = Duration::from_secs(2);
/// Maximum delay before a comparison or a failed statement is repeated.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub(crate) struct Raising {
    /// A member on the previous release, with its space. While it stays on that, no other needs a look.
    holder: Option<(SpaceId, AuthorKey)>,
    turns: BTreeMap<SpaceId, Turn>,
    /// The spaces in which a neighbour has shown equal statements in this step, after this node's turn came.
    compared: BTreeSet<SpaceId>,
    has_ticked: bool,
}

struct Turn {
    /// The time of the next attempt.
    at: Moment,
    attempts: u32,
}

/// Returns true for an expected member whose connection or last heartbeat shows the previous release. An older one is
/// refused anyway.
pub(crate) fn holds_back(space: &Space, connected: &Connected, member: AuthorKey) -> bool {
    let live = connected.get(&member).and_then(|peer| peer.release());
    let stored = space.presence.member(member).and_then(|seen| seen.release());
    [live, stored].contains(&Some(Release::PREVIOUS)) && space.presence.expects(member)
}

/// The members of a space that [hold back](holds_back) the minimum.
pub(crate) fn holders(space: &Space, connected: &Connected) -> impl Iterator<Item = AuthorKey> {
    space.presence.members().map(|(key, _)| key).filter(|key| holds_back(space, connected, *key))
}

/// Finds a member that holds back the minimum, in any space.
pub(crate) fn find_holder(spaces: &Spaces, connected: &Connected) -> Option<(SpaceId, AuthorKey)> {
    spaces.values().find_map(|space| Some((space.id, holders(space, connected).next()?)))
}

fn is_writer(space: &Space, key: AuthorKey) -> bool {
    space.charter.rights_of(key).iter().any(|right| right.role >= Role::Writer)
}

fn neighbours(space: &Space, connected: &Connected) -> impl Iterator<Item = AuthorKey> {
    connected.keys().copied().filter(|key| space.presence.is_connected(*key) && space.is_shared_with(*key))
}

fn is_alone(space: &Space, connected: &Connected) -> bool {
    space.presence.known_members().next().is_none() && neighbours(space, connected).next().is_none()
}

/// A writer that is cut off waits, because every other one that is cut off would issue a statement too.
fn may_raise(space: &Space, connected: &Connected, own: AuthorKey) -> bool {
    space.charter.release_min() < Release::CURRENT
        && space.freshness.knows_the_members()
        && is_writer(space, own)
        && (neighbours(space, connected).next().is_some() || is_alone(space, connected))
}

fn delay(space: &Space, own: AuthorKey) -> Duration {
    let before = space.presence.known_members().filter(|key| *key < own && is_writer(space, *key)).count();
    TURN * (1 + (before + 1).ilog2())
}

impl Raising {
    /// Returns true only at its first call.
    pub(crate) fn is_first_tick(&mut self) -> bool {
        !std::mem::replace(&mut self.has_ticked, true)
    }

    /// Records that a neighbour's greeting has this node's statements.
    pub(crate) fn on_equal_statements(&mut self, now: Moment, space: &mut Space, peer: AuthorKey) {
        if self.turns.get(&space.id).is_some_and(|turn| turn.attempts > 0)
            && space.presence.is_connected(peer)
            && space.views.introductions().is_complete(now, &space.presence, peer)
        {
            self.compared.insert(space.id);
        }
    }

    /// Returns the spaces whose minimum this node must raise now.
    pub(crate) fn tick(
        &mut self,
        now: Moment,
        own: AuthorKey,
        spaces: &mut Spaces,
        anti_entropy: &mut AntiEntropy,
    ) -> BTreeSet<SpaceId> {
        let mut ready = std::mem::take(&mut self.compared);
        let connected = anti_entropy.peers();
        if let Some((id, member)) = self.holder {
            if !spaces.get(&id).is_some_and(|space| holds_back(space, connected, member)) {
                self.holder = find_holder(spaces, connected);
            }
            if self.holder.is_some() {
                return BTreeSet::new();
            }
            spaces.wake_all();
        }
        for space in spaces.awake() {
            if may_raise(space, connected, own) {
                self.turns
                    .entry(space.id)
                    .or_insert_with(|| Turn { at: now + delay(space, own), attempts: 0 });
            } else {
                self.turns.remove(&space.id);
            }
        }
        if ready.is_empty() && self.wakeup().is_none_or(|at| at > now) {
            return ready;
        }
        self.holder = find_holder(spaces, connected);
        let is_held_back = self.holder.is_some();
        self.turns.retain(|id, _| {
            !is_held_back && spaces.get(id).is_some_and(|space| may_raise(space, connected, own))
        });
        ready.retain(|id| self.turns.contains_key(id));
        let mut asked = Vec::new();
        for (id, turn) in self.turns.iter_mut().filter(|(_, turn)| turn.at <= now) {
            let Some(space) = spaces.get(id) else { continue };
            let neighbours = Vec::from_iter(neighbours(space, connected));
            // The neighbours take turns, because one may be silent.
            match (turn.attempts as usize).checked_rem(neighbours.len()) {
                Some(at) => asked.push(neighbours[at]),
                None => _ = ready.insert(*id),
            }
            turn.at = now + Backoff::new(TURN, RETRY_DELAY_MAX).delay(turn.attempts);
            turn.attempts = turn.attempts.saturating_add(1);
        }
        asked.into_iter().for_each(|peer| anti_entropy.request_session(now, peer));
        ready
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.turns.values().map(|turn| turn.at).min()
    }
}
