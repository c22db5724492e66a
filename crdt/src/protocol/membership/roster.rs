//! Membership sync for a leaf, which saves traffic by skipping most heartbeats.
//!
//! A member's *summary* is a hash of the name, version and direct addresses in its latest heartbeat. A *roster* lists
//! the summaries of a space. A leaf compares rosters with its hub, and fetches the heartbeats that differ. It
//! asks for the members' liveness only while it waits for confirmations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Decoder, Encode};

use super::view::ENTRIES_MAX;
use super::{
    Heartbeat, Liveness, Presence, Reason, RelayedHeartbeat, Seen, ShortKey, State, StateChange, View,
};
use crate::base::bounded::decode_list;
use crate::base::codec::Signable;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// The summary of each member that a node has a heartbeat of.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Roster(#[cbor(n(0), decode_with = "decode_entries")] Vec<(ShortKey, u32)>);

fn decode_entries<C>(
    d: &mut Decoder<'_>,
    ctx: &mut C,
) -> Result<Vec<(ShortKey, u32)>, minicbor::decode::Error> {
    decode_list(d, ctx, ENTRIES_MAX, "members in a roster")
}

pub(super) fn summary(heartbeat: &Heartbeat) -> u32 {
    let facts = &heartbeat.facts;
    let head = Signable::new("starling/summary")
        .bytes(heartbeat.author.as_bytes())
        .bytes(facts.name.as_str().as_bytes())
        .bytes(facts.version.as_str().as_bytes());
    let direct = facts.addresses.iter().filter(|address| !address.is_relayed());
    let hash = direct.fold(head, |all, address| all.bytes(address.as_str().as_bytes())).hash();
    u32::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

impl Presence {
    fn summaries(&self) -> impl Iterator<Item = (AuthorKey, u32)> {
        let own = self.last_sent.iter().map(|heartbeat| (self.own, summary(heartbeat)));
        own.chain(self.members().filter_map(|(key, sighting)| Some((key, sighting.summary?))))
    }

    /// The digest of the roster without the leaf `except`. It omits ephemeral members, because a leaf does not know
    /// which are gone.
    pub(crate) fn roster_digest(&self, except: AuthorKey) -> u64 {
        let is_ephemeral = |key| self.member(key).map_or(self.is_ephemeral, |seen| seen.gone_after.is_some());
        self.summaries()
            .filter(|(key, _)| *key != except && !is_ephemeral(*key))
            .map(|(_, summary)| u64::from(summary))
            .sum()
    }

    pub(crate) fn roster(&self) -> Roster {
        Roster(self.summaries().map(|(key, summary)| (key.into(), summary)).take(ENTRIES_MAX).collect())
    }

    /// The digest of the members that have left the space; zero if none has. It is apart from the roster's digest,
    /// which older releases compute too.
    pub(crate) fn departures_digest(&self) -> [u8; 8] {
        let departed = self.members().filter(|(_, seen)| seen.has_left_space());
        departed.fold([0; 8], |all, (key, _)| std::array::from_fn(|at| all[at] ^ key.0[at]))
    }

    /// Returns true if a heartbeat would change its author's summary, or is or follows its final departure.
    pub(crate) fn changes_roster(&self, heartbeat: &Heartbeat) -> bool {
        heartbeat.is_final()
            || self.member(heartbeat.author).is_none_or(|known| {
                known.summary != Some(summary(heartbeat))
                    || known.heartbeat.as_ref().is_some_and(|last| last.is_final())
            })
    }

    /// Builds the request for the heartbeats that, by a hub's membership view, may be or follow a final departure.
    pub(crate) fn request_departures(&self, view: &View) -> Option<View> {
        let theirs = BTreeMap::from_iter(
            view.entries.iter().map(|&(key, counter, liveness)| (key, (counter, liveness))),
        );
        let expected = BTreeSet::from_iter(self.members().map(|(key, _)| ShortKey::from(key)));
        self.request(|key, own| match theirs.get(&key) {
            Some(&(counter, liveness)) => {
                counter > own.counter()
                    && (liveness == Liveness::Down
                        || own.heartbeat.as_ref().is_some_and(|last| last.is_final()))
            }
            // A view omits the ephemeral members that are gone.
            None => own.is_ephemeral() && expected.contains(&key),
        })
    }

    /// Builds the request for the heartbeats whose summaries differ in a hub's roster.
    pub(crate) fn request_differing(&self, roster: &Roster) -> Option<View> {
        let theirs: BTreeMap<_, _> = roster.0.iter().copied().collect();
        self.request(|key, own| theirs.get(&key).is_some_and(|theirs| Some(*theirs) != own.summary))
    }

    /// A request for heartbeats is a membership view that lists only their authors, and asks for no view in reply.
    pub(super) fn request(&self, is_wanted: impl Fn(ShortKey, &super::MemberRecord) -> bool) -> Option<View> {
        let all = self.all_members().map(|(key, sighting)| (ShortKey::from(key), sighting));
        let wanted = all.filter(|(key, sighting)| is_wanted(*key, sighting));
        let entries = wanted.map(|(key, sighting)| (key, sighting.counter(), Liveness::Unknown));
        let entries = Vec::from_iter(entries.take(ENTRIES_MAX));
        (!entries.is_empty()).then_some(View { entries, is_reply: true })
    }

    /// Returns the heartbeats that a leaf asks for, including this node's own.
    pub(crate) fn requested(&self, now: Moment, request: &View) -> Vec<RelayedHeartbeat> {
        let theirs: BTreeMap<_, _> =
            request.entries.iter().map(|(key, counter, _)| (*key, *counter)).collect();
        let own = self.own_relayed(now);
        let asked_for = self.all_members().filter(|(key, _)| theirs.contains_key(&(*key).into()));
        let others = asked_for.filter_map(|(_, sighting)| sighting.relayed(now));
        let is_newer = |relayed: &RelayedHeartbeat| {
            theirs
                .get(&relayed.heartbeat.author.into())
                .is_some_and(|theirs| relayed.heartbeat.counter > *theirs)
        };
        own.into_iter().chain(others).filter(is_newer).collect()
    }

    /// Builds the request for a neighbour's membership view. A node replies with its own view to one that has a higher
    /// counter.
    pub(crate) fn request_liveness(&self) -> View {
        View { entries: vec![(self.own.into(), u64::MAX, Liveness::Up)], is_reply: false }
    }

    /// Takes the liveness of the members that are not connected from a hub's membership view.
    pub(crate) fn adopt_liveness(&mut self, now: Moment, hub: AuthorKey, view: &View) -> Vec<StateChange> {
        // The liveness of a member that the hub has heard from is unknown only while the hub suspects it.
        let heard = view
            .entries
            .iter()
            .filter(|(_, counter, liveness)| *counter > 0 || *liveness != Liveness::Unknown);
        let theirs: BTreeMap<_, _> = heard.map(|(key, _, liveness)| (*key, *liveness)).collect();
        let remote = self
            .all_members()
            .filter(|(key, _)| theirs.contains_key(&(*key).into()) && !self.is_connected(*key));
        let remote = Vec::from_iter(remote.map(|(key, sighting)| (key, sighting.state)));
        let adopt = |(key, state): (AuthorKey, State)| match (theirs.get(&key.into())?, state) {
            (Liveness::Up, _) => self.set_state(key, now, State::Alive, Reason::Heard),
            (Liveness::Down, State::Alive | State::Suspect) => {
                self.set_state(key, now, State::Away, Reason::ReportedLost(hub))
            }
            (Liveness::Unknown, State::Away | State::Suspect) => {
                self.set_state(key, now, State::Suspect, Reason::ReportedLost(hub))
            }
            (Liveness::Down | Liveness::Unknown, _) => None,
        };
        let changes = remote.iter().copied().filter_map(adopt).collect();
        // A view omits the members that are gone. The hub's last heartbeat then dates the absence.
        for (key, _) in remote {
            let is_gone = self.is_gone(key);
            if let Some(seen) = self.members.get_mut(&key).filter(|seen| is_gone && !seen.has_left_for_good())
            {
                seen.since = Seen { at: now, before: Duration::ZERO };
                self.update_gone(now, key);
            }
        }
        changes
    }
}
