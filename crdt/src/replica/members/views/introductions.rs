//! Exchanges the heartbeats of new members with a neighbour at once, instead of waiting for gossip.
//!
//! A heartbeat carries a member's name and version. So a join or a wait for a space ends only when each side has the
//! heartbeats that the other can give. An empty page of heartbeats ends an answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::membership::{Presence, ShortKey};

/// Time after which a neighbour's answer is no longer awaited.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// At most one entry for each neighbour.
#[derive(Default)]
pub(crate) struct Introductions {
    asked: BTreeMap<AuthorKey, Asked>,
    /// The neighbours that have this node's own heartbeat.
    introduced: BTreeSet<AuthorKey>,
    due: BTreeSet<AuthorKey>,
}

struct Asked {
    members: BTreeSet<ShortKey>,
    /// `None` once the answer is no longer awaited.
    until: Option<Moment>,
    is_answered: bool,
}

impl Introductions {
    /// Asks a neighbour about the members whose version is unknown, unless it has been asked. Returns true while its
    /// answer is awaited.
    pub(crate) fn ask(&mut self, now: Moment, presence: &Presence, peer: AuthorKey) -> bool {
        if presence.member(peer).is_none() || !presence.is_connected(peer) {
            return false;
        }
        let unknown = presence.unknown_versions();
        let is_any_unknown = !unknown.is_empty();
        if self.asked.get(&peer).is_none_or(|asked| !unknown.is_subset(&asked.members)) {
            let until = is_any_unknown.then(|| now + ANSWER_TIME);
            self.asked.insert(peer, Asked { members: unknown, until, is_answered: false });
            self.due.insert(peer);
        }
        is_any_unknown && self.asked.get(&peer).is_some_and(|asked| asked.until > Some(now))
    }

    /// Returns true if the neighbour has sent all that it knows of the members whose version is unknown. If its answer
    /// is overdue, it is asked again.
    pub(crate) fn is_complete(&mut self, now: Moment, presence: &Presence, peer: AuthorKey) -> bool {
        if self.asked.get(&peer).is_some_and(|asked| !asked.is_answered && asked.until <= Some(now)) {
            self.asked.remove(&peer);
        }
        !self.ask(now, presence, peer)
    }

    pub(super) fn on_answered(&mut self, peer: AuthorKey) {
        self.give_up(peer);
        self.asked.entry(peer).and_modify(|asked| asked.is_answered = true);
    }

    pub(super) fn give_up(&mut self, peer: AuthorKey) {
        self.asked.entry(peer).and_modify(|asked| asked.until = None);
    }

    /// Returns true the first time for each connection.
    pub(super) fn introduce_to(&mut self, peer: AuthorKey) -> bool {
        self.introduced.insert(peer)
    }

    pub(super) fn take_due(&mut self, now: Moment) -> BTreeSet<AuthorKey> {
        self.asked.values_mut().for_each(|asked| asked.until = asked.until.filter(|until| *until > now));
        std::mem::take(&mut self.due)
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.asked.values().filter_map(|asked| asked.until).min()
    }

    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.asked.remove(&peer);
        self.introduced.remove(&peer);
        self.due.remove(&peer);
    }
}
