//! What time alone brings about: beacons, dials, dialogues, and the upkeep of memory and store.
//!
//! A node with nothing to do sleeps: whatever is due only while there is something to look after asks for
//! no wake-up when there is nothing.

pub(super) mod state;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use self::state::{DROP_IDLE_EVERY, SIGHTINGS_STORED_EVERY};
use super::core::Core;
use super::effect::Effect;
use super::event::Action;
use super::step::Step;
use crate::connect::ConnectAction;
use crate::id::AuthorKey;
use crate::presence::{Everybody, Reason, Sighting, State};
use crate::store::tables::record;
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

/// Sustained interval between writes of peers' addresses, so that flapping peers cause few commits.
const PEERS_STORED_EVERY: Duration = Duration::from_secs(2);
/// Writes allowed ahead of that rate, so that a new address is normally durable in the step that learns it.
const PEERS_STORED_BURST: u32 = 8;
/// Key in [`Table::Meta`] of this node's highest heartbeat counter. It is stored with the members' states.
const HEARTBEAT_KEY: &[u8] = b"heartbeat";
/// More heartbeats than a node sends within [`SIGHTINGS_STORED_EVERY`].
const HEARTBEATS_UNSTORED_MAX: u64 = 1_000;
/// After a commit failed, how long until what it said of peers and members is told again: no more often, for
/// each further failure makes this node read its store anew.
const TOLD_AGAIN_AFTER: Duration = Duration::from_secs(60);

impl Core {
    /// What time alone brings about.
    pub(super) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        step.attempt(|step| self.admit_ripe(step));
        self.sweep_tick(step);
        self.rekey_tick(step);
        step.attempt(|step| self.forks_tick(step));
        let mut from = Bound::Unbounded;
        while let Some((space, held)) = self.spaces.range_mut((from, Bound::Unbounded)).next() {
            let space = *space;
            from = Bound::Excluded(space);
            let changes = held.presence.tick(now);
            // Before it is witnessed a node is nobody in the space; then it speaks at once.
            let belongs = held.presence.belongs();
            if belongs {
                // As its beacons say it.
                let documents = if self.doubted { [0; 8] } else { held.items.fingerprint().to_be_bytes() };
                held.presence.notice(now, &mut self.rng, (held.charter.fingerprint(), documents));
            }
            let speaks = belongs && held.presence.beacon_due(now);
            self.member_changes(step, space, changes);
            if speaks {
                self.speak(step, space, false);
            }
        }
        self.connect_tick(step);
        self.serve_fetch(step);
        self.sessions().repair_news(now);
        step.attempt(|step| self.sessions().repair_tick(step));
        self.wait_tick(step);
        self.compare_tick(step);
        self.entries_tick(step.now);
        self.send_views(step);
        self.send_notices(step);
        step.attempt(|step| self.purge.tick(step, &self.repair));
        step.attempt(|step| self.compaction.tick(step, &self.spaces, self.arrival, &self.repair));
        self.check_tick(step);
        if now >= self.upkeep.store_sightings_at {
            self.upkeep.store_sightings_at = now + SIGHTINGS_STORED_EVERY;
            self.store_sightings(step, Everybody::Too);
        }
        if now >= self.upkeep.store_peers_at && self.is_to_be_stored() {
            let paid_at = self.upkeep.peer_writes_paid_at.max(now) + PEERS_STORED_EVERY;
            self.upkeep.peer_writes_paid_at = paid_at;
            self.upkeep.store_peers_at = now + paid_at.since(now + PEERS_STORED_EVERY * PEERS_STORED_BURST);
            self.store_peers(step);
            self.store_sightings(step, Everybody::Not);
        }
        // What this step loaded counts as used, so nothing it still needs is dropped.
        if now >= self.upkeep.drop_idle_at {
            self.upkeep.drop_idle_at = now + DROP_IDLE_EVERY;
            self.documents.drop_idle();
        }
        step.attempt(|step| self.request_ids.tick(step));
    }

    /// Tells the connect policy about one member: whoever is away in every space it shares with this
    /// node may be behind a partition. Whoever said farewell is not.
    pub(super) fn want(&mut self, now: Moment, member: AuthorKey) {
        let mut seen = self.spaces.values().filter_map(|space| space.presence.member(member)).peekable();
        if seen.peek().is_none() {
            self.connect.unwant(now, member);
        } else {
            // Nobody knows yet what became of those that are only remembered.
            let away = |seen: &Sighting| seen.state == State::Away || seen.reason == Reason::Remembered;
            let away = seen.all(away);
            self.connect.want(now, member, away);
        }
    }

    /// Who belongs here, after charters changed.
    fn want_members(&mut self, now: Moment) {
        self.sessions().admit_peers();
        let members = self.spaces.values().flat_map(|space| space.presence.members());
        let known = members.map(|(member, _)| member).chain(self.connect.wanted());
        for member in known.collect::<BTreeSet<AuthorKey>>() {
            self.want(now, member);
        }
    }

    fn connect_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if std::mem::take(&mut self.members_changed) {
            self.want_members(now);
            step.actions.push(Action::Members(self.connect.wanted().collect()));
        }
        if self.connect.next_wakeup().is_none_or(|wakeup| wakeup > now) {
            return;
        }
        let blocked: Vec<AuthorKey> = self.connect.blocked().map(|(peer, _)| peer).collect();
        for action in self.connect.tick(now, &mut self.rng) {
            step.effects.push(match action {
                ConnectAction::Dial { target, peer, addresses } => Effect::Dial { target, peer, addresses },
                ConnectAction::Disconnect { peer, reason } => {
                    Effect::Disconnect { peer, reason: reason.code() }
                }
            });
        }
        // Blocks that ran out are lifted in the network as well.
        let over = blocked.into_iter().filter(|peer| !self.connect.is_blocked(now, *peer));
        step.effects.extend(over.map(Effect::Unblock));
    }

    /// Stores what changed about peers since the last time.
    pub(super) fn store_peers(&mut self, step: &mut Step<'_>) {
        for peer in self.connect.take_changed() {
            self.store_peer(step, peer);
        }
    }

    /// A commit failed: the store may not know what was told it of peers.
    pub(super) fn tell_again(&mut self, now: Moment) {
        self.connect.forget_stored();
        self.repair.store_failed(now, &mut self.rng);
        self.upkeep.store_peers_at = now + TOLD_AGAIN_AFTER;
        self.request_ids.commit_failed(now);
    }

    /// Whether the store does not know yet what is new about peers and members.
    fn is_to_be_stored(&self) -> bool {
        self.connect.has_changed() || self.spaces.values().any(|space| space.presence.has_news())
    }

    /// Stores how members stand.
    pub(super) fn store_sightings(&mut self, step: &mut Step<'_>, everybody: Everybody) {
        for space in self.spaces.values_mut() {
            for (member, seen) in space.presence.take_news(step.now, everybody) {
                let key = space.index.sighting(member);
                match seen {
                    Some(seen) => step.transaction.put(Table::Sightings, key, &seen),
                    None => step.transaction.remove(Table::Sightings, key),
                }
            }
        }
        let counter = self.spaces.values().map(|space| space.presence.own_counter()).max();
        if let Some(counter) = counter.filter(|_| !step.transaction.is_empty()) {
            step.transaction.put(Table::Meta, HEARTBEAT_KEY.to_vec(), &counter);
        }
    }

    /// Continues above the last run's heartbeats, which peers would otherwise prefer if the clock was set back.
    /// Without a readable counter, the node relies on its peers to correct it.
    pub(super) fn load_heartbeat_counter(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let row = store.value(Table::Meta, HEARTBEAT_KEY)?;
        if let Some(counter) = row.and_then(|row| record::<u64>(&row, "heartbeat counter").ok()) {
            let floor = counter.saturating_add(HEARTBEATS_UNSTORED_MAX);
            self.spaces.values_mut().for_each(|space| space.presence.raise_own_counter(floor));
        }
        Ok(())
    }

    pub(super) fn store_peer(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        match self.connect.stored(step.now, peer) {
            Some(known) => step.transaction.put(Table::Peers, peer.0.to_vec(), &known),
            None => step.transaction.remove(Table::Peers, peer.0.to_vec()),
        }
    }

    /// When time alone will bring something about.
    pub(super) fn next_wakeup(&self) -> Moment {
        let presence = self.spaces.values().filter_map(|space| space.presence.next_wakeup());
        presence
            .chain(self.connect.next_wakeup())
            .chain(self.repair.wakeup(&self.spaces).filter(|_| !self.spaces.is_empty()))
            .chain(self.wait_wakeup())
            .chain(self.spaces.values().filter_map(|space| space.views.next_wakeup()))
            .chain(self.spaces.values().any(|space| space.routes.has_unanswered()).then_some(self.now))
            .chain(self.compare_wakeup())
            .chain(self.entries.values().filter_map(|entries| entries.next_wakeup()))
            .chain(self.compaction.wakeup(self.now, self.arrival, &self.repair))
            .chain(self.documents.wakeup())
            .chain(self.purge.wakeup(&self.repair))
            .chain(self.sweep_wakeup())
            .chain(self.forks_wakeup())
            .chain((!self.fetches.is_empty()).then_some(self.now))
            .chain(self.is_to_be_stored().then_some(self.upkeep.store_peers_at))
            .chain(self.documents.may_drop_idle().then_some(self.upkeep.drop_idle_at))
            .chain(self.request_ids.wakeup())
            .fold(Moment(u64::MAX), Moment::min)
    }
}
