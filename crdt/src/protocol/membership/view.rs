//! Anti-entropy for membership: neighbours compare their *membership views*, which list the latest heartbeat counter
//! and the liveness of each member.
//!
//! The higher heartbeat counter wins. If the counters are equal and only one side considers the member up, that side
//! reports it lost, as in SWIM (Das, Gupta and Motivala, 2002). A live member responds with a heartbeat, which corrects
//! every node. A neighbour's membership view alone never marks an alive member as away.
//!
//! A view omits the members that are gone. A state is `Remembered` if the member was up when this node stopped or lost
//! its last connection, and has not been heard from since.

use std::collections::BTreeMap;
use std::time::Duration;

use minicbor::{Decode, Decoder, Encode};

use super::{HEARTBEATS_MISSED, MemberRecord, Presence, Reason, Seen, State, StateChange, VerifiedHeartbeat};
use crate::base::bounded::decode_list;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// Maximum members in one membership view. The rest are kept current by their heartbeats alone.
pub(super) const ENTRIES_MAX: usize = 4_096;
/// Maximum time for which a member counts as alive on other nodes' reports alone, if it was this node's neighbour
/// before this node restarted. This node may have been its only neighbour, so no other node would have seen it fail.
const FORMER_NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(30);

/// The first eight bytes of a member's key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct ShortKey(#[n(0)] u64);

impl From<AuthorKey> for ShortKey {
    fn from(key: AuthorKey) -> Self {
        Self(u64::from_be_bytes(std::array::from_fn(|n| key.0[n])))
    }
}

impl ShortKey {
    /// The keys that start with these bytes.
    fn range(self) -> std::ops::RangeInclusive<AuthorKey> {
        let filled =
            |fill| AuthorKey(std::array::from_fn(|at| self.0.to_be_bytes().get(at).copied().unwrap_or(fill)));
        filled(0)..=filled(u8::MAX)
    }
}

/// A member's liveness according to one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Liveness {
    #[n(0)]
    Unknown,
    #[n(1)]
    Up,
    #[n(2)]
    Down,
}

/// A member, the counter of its latest heartbeat, and its liveness.
pub(super) type Entry = (ShortKey, u64, Liveness);

/// One node's membership view of a space.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct View {
    #[cbor(n(0), decode_with = "decode_entries")]
    pub(super) entries: Vec<Entry>,
    /// True if this is a reply to another membership view. A reply gets no reply.
    #[n(1)]
    pub(super) is_reply: bool,
}

impl View {
    pub(crate) fn into_reply(self) -> Self {
        Self { is_reply: true, ..self }
    }
}

fn decode_entries<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<Entry>, minicbor::decode::Error> {
    decode_list(d, ctx, ENTRIES_MAX, "members in a view")
}

/// A member's heartbeat, passed on later by a neighbour.
#[derive(Clone, Debug)]
pub struct RelayedHeartbeat {
    pub(crate) heartbeat: VerifiedHeartbeat,
    pub(crate) age: Duration,
    pub(crate) liveness: Liveness,
}

/// The result of comparing membership views.
#[derive(Default)]
pub(crate) struct Merged {
    pub(crate) changes: Vec<StateChange>,
    /// Heartbeats that the neighbour lacks.
    pub(crate) newer: Vec<RelayedHeartbeat>,
    /// This node's membership view, if either side can learn from sending it.
    pub(crate) reply: Option<View>,
}

pub(super) fn liveness(sighting: &MemberRecord) -> Liveness {
    match (sighting.state, sighting.reason) {
        (State::Alive, _) => Liveness::Up,
        (State::Suspect, _) | (_, Reason::NeverHeard) => Liveness::Unknown,
        (State::Away | State::Left, _) => Liveness::Down,
    }
}

impl MemberRecord {
    pub(super) fn relayed(&self, now: Moment) -> Option<RelayedHeartbeat> {
        Some(RelayedHeartbeat {
            heartbeat: self.heartbeat.clone()?,
            age: self.heard?.age(now),
            liveness: liveness(self),
        })
    }
}

impl Presence {
    pub(crate) fn view(&self) -> View {
        let others =
            self.members().map(|(key, sighting)| (key.into(), sighting.counter(), liveness(sighting)));
        let own = std::iter::once((self.own.into(), self.schedule.counter, Liveness::Up));
        View { entries: own.chain(others).take(ENTRIES_MAX).collect(), is_reply: false }
    }

    /// Compares a neighbour's membership view with this node's.
    pub(crate) fn merge(&mut self, now: Moment, from: AuthorKey, view: &View) -> Merged {
        let theirs: BTreeMap<_, _> =
            view.entries.iter().map(|&(key, counter, reported)| (key, (counter, reported))).collect();
        if theirs.get(&self.own.into()).is_some_and(|(counter, _)| *counter < self.schedule.counter) {
            self.schedule.repeat(now);
        }
        let mut merged = Merged::default();
        let mut differs = false;
        let mut returned = Vec::new();
        for author in Vec::from_iter(
            theirs.keys().flat_map(|key| self.members.range(key.range())).map(|(author, _)| *author),
        ) {
            let Some((&(counter, reported), sighting)) = theirs.get(&author.into()).zip(self.member(author))
            else {
                continue;
            };
            if counter > sighting.counter() {
                differs = true;
                // An older neighbour passes a heartbeat on only if the reply lists its author.
                if reported == Liveness::Up && self.is_gone(author) {
                    returned.push((author.into(), sighting.counter(), Liveness::Unknown));
                }
            } else if counter == sighting.counter() {
                differs |= reported != liveness(sighting);
                merged.changes.extend(self.merge_liveness(now, from, author, reported));
            } else {
                merged.newer.extend(sighting.relayed(now));
            }
        }
        // A whole view omits the members that its sender takes for gone, perhaps only because it never heard of them.
        // One in which the sender's counter is `u64::MAX` is not whole: it only requests this node's view.
        if theirs.get(&from.into()).is_some_and(|(counter, _)| *counter < u64::MAX) {
            let omitted = self
                .members()
                .filter(|(key, seen)| seen.gone_after.is_some() && !theirs.contains_key(&(*key).into()));
            merged.newer.extend(omitted.filter_map(|(_, seen)| seen.relayed(now)));
        }
        merged.reply = (differs && !view.is_reply).then(|| View {
            entries: self.view().entries.into_iter().chain(returned).take(ENTRIES_MAX).collect(),
            is_reply: true,
        });
        merged
    }

    /// Applies a missed heartbeat that a neighbour passed on. Its loss reports are stale and ignored.
    pub(crate) fn on_relayed_heartbeat(
        &mut self,
        now: Moment,
        from: AuthorKey,
        relayed: RelayedHeartbeat,
    ) -> Option<StateChange> {
        let RelayedHeartbeat { heartbeat, age, liveness } = relayed;
        let author = heartbeat.author;
        let leaving = heartbeat.leaving;
        let sighting = self.members.get_mut(&author)?;
        if heartbeat.space != self.space || heartbeat.counter <= sighting.counter() {
            return None;
        }
        self.has_new_version |= sighting.is_new_version(&heartbeat);
        sighting.store_heartbeat(heartbeat, Seen { at: now, before: age });
        sighting.second_hand = true;
        let is_absent = matches!(sighting.state, State::Away | State::Left);
        let is_away = sighting.state == State::Away && sighting.reason != Reason::NeverHeard;
        self.dirty.insert(author);
        let change = match liveness {
            // A direct connection is better evidence than a relayed heartbeat.
            _ if self.is_connected(author) && !is_absent => None,
            _ if leaving => self.set_state(author, now, State::Left, Reason::Farewell),
            Liveness::Up => self.mark_alive(now, author),
            _ if is_away => None,
            // The member had left or was never heard from. It has run since, but the neighbour does not see it up.
            _ if is_absent => self.set_state(author, now, State::Away, Reason::ReportedLost(from)),
            reported => self.merge_liveness(now, from, author, reported),
        };
        self.date_absence(now, author);
        change
    }

    /// Merges the liveness reported by a neighbour that has the same heartbeat as this node.
    fn merge_liveness(
        &mut self,
        now: Moment,
        from: AuthorKey,
        author: AuthorKey,
        reported: Liveness,
    ) -> Option<StateChange> {
        let sighting = self.member(author)?;
        let reason = Reason::ReportedLost(from);
        match (sighting.state, sighting.reason, reported) {
            (State::Suspect, Reason::Remembered, Liveness::Up) => self.mark_alive(now, author),
            (State::Suspect, Reason::Remembered, Liveness::Down) => {
                self.set_state(author, now, State::Away, reason)
            }
            (State::Alive, _, Liveness::Down) => self.suspect_and_report(now, author, reason),
            _ => None,
        }
    }

    /// Marks a member alive on a neighbour's report. Its timeout is reduced by the age of its last heartbeat, but not
    /// below one heartbeat interval, and is capped for a former neighbour.
    fn mark_alive(&mut self, now: Moment, author: AuthorKey) -> Option<StateChange> {
        if self.is_connected(author) {
            return self.set_state(author, now, State::Alive, Reason::Connected);
        }
        let change = self.set_state(author, now, State::Alive, Reason::Heard);
        let sighting = self.members.get_mut(&author)?;
        let age = sighting.heard.map_or(Duration::ZERO, |heard| heard.age(now));
        let remaining = (sighting.period() * HEARTBEATS_MISSED).saturating_sub(age).max(sighting.period());
        sighting.deadline = Some(
            now + if sighting.former_neighbour { remaining.min(FORMER_NEIGHBOUR_TIMEOUT) } else { remaining },
        );
        self.deadlines.ensure_scheduled(author, sighting);
        change
    }
}
