//! The heartbeats that tell a node the names and versions of members.

use std::collections::BTreeSet;

use super::{Heartbeat, Liveness, MemberRecord, Presence, RelayedHeartbeat, ShortKey, View};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// A node sends about this many heartbeats before gossip can carry them.
const EARLY_HEARTBEATS: u64 = 2;

impl MemberRecord {
    pub(super) fn is_new_version(&self, heartbeat: &Heartbeat) -> bool {
        self.heartbeat.as_ref().is_none_or(|last| last.facts.version != heartbeat.facts.version)
    }
}

impl View {
    /// Returns true if this only asks for heartbeats. A whole view lists its sender.
    pub(crate) fn is_request_by(&self, sender: AuthorKey) -> bool {
        self.is_reply && self.entries.iter().all(|(key, ..)| *key != sender.into())
    }
}

impl Presence {
    pub(crate) fn has_new_version(&self) -> bool {
        self.has_new_version
    }

    /// The members whose version is unknown.
    pub(crate) fn unknown_versions(&self) -> BTreeSet<ShortKey> {
        self.members().filter(|(_, seen)| seen.heartbeat.is_none()).map(|(key, _)| key.into()).collect()
    }

    pub(crate) fn request_unknown(&self) -> Option<View> {
        let unknown = self.unknown_versions();
        self.request(|key, _| unknown.contains(&key))
    }

    /// Returns true if a request names this node or a neighbour, and that one's first heartbeat is still to come.
    pub(crate) fn expects_requested(&self, request: &View) -> bool {
        let neighbours = self
            .connected
            .iter()
            .filter(|key| self.member(**key).is_some_and(|seen| seen.heartbeat.is_none()));
        let mut expected = neighbours.chain(self.last_sent.is_none().then_some(&self.own));
        expected.any(|member| request.entries.iter().any(|(key, ..)| *key == (*member).into()))
    }

    pub(super) fn own_relayed(&self, now: Moment) -> Option<RelayedHeartbeat> {
        Some(RelayedHeartbeat {
            heartbeat: self.last_sent.clone()?,
            age: now.since(self.schedule.last?),
            liveness: Liveness::Up,
        })
    }

    /// This node's heartbeat, if it has only just started or joined.
    pub(crate) fn introduction(&self, now: Moment) -> Option<RelayedHeartbeat> {
        self.own_relayed(now).filter(|_| self.signed <= EARLY_HEARTBEATS)
    }
}
