//! Detects two processes that are connected to this node with the same key.
//!
//! Each process appends a random instance ID to its identify agent string. Two IDs for one key are normal just after a
//! restart, while the dead connection lingers. Both processes are provably running once the older instance answers a
//! ping that was sent after the newer one connected.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

const SEPARATOR: &str = " instance/";
/// Allows for the time between an event on a connection and its handling here.
const MARGIN: Duration = Duration::from_secs(2);

/// Appends a new instance ID to an agent string.
pub(crate) fn with_instance(agent: &str) -> String {
    format!("{agent}{SEPARATOR}{:016x}", RandomState::new().hash_one(agent))
}

/// One entry per open connection.
#[derive(Default)]
pub(crate) struct Instances(BTreeMap<ConnectionId, Connection>);

struct Connection {
    peer: AuthorKey,
    address: String,
    since: Instant,
    instance: Option<u64>,
}

impl Connection {
    /// Returns true if this is a later connection with the same key, to another process.
    fn supersedes(&self, older: &Self) -> bool {
        self.peer == older.peer
            && self.instance.zip(older.instance).is_some_and(|(one, other)| one != other)
            && self.since >= older.since
    }
}

impl Instances {
    pub(crate) fn connected(&mut self, id: ConnectionId, peer: AuthorKey, address: String, now: Instant) {
        self.0.insert(id, Connection { peer, address, since: now, instance: None });
    }

    pub(crate) fn closed(&mut self, id: ConnectionId) {
        self.0.remove(&id);
    }

    /// Records the instance ID in an agent string, and returns the string without it.
    pub(crate) fn identified<'a>(&mut self, id: ConnectionId, agent: &'a str) -> &'a str {
        let Some((agent, instance)) = agent.rsplit_once(SEPARATOR) else { return agent };
        if let Some(connection) = self.0.get_mut(&id) {
            connection.instance = u64::from_str_radix(instance, 16).ok();
        }
        agent
    }

    /// Checks a ping that was just answered on connection `id`. Returns the address of a newer process with the same
    /// key, if that process connected before the ping was sent.
    pub(crate) fn duplicate(&self, id: ConnectionId, round_trip: Duration, now: Instant) -> Option<String> {
        let older = self.0.get(&id)?;
        let is_duplicate =
            |newer: &&Connection| newer.supersedes(older) && newer.since + MARGIN + round_trip < now;
        self.0.values().find(is_duplicate).map(|newer| newer.address.clone())
    }

    /// The connections to earlier processes with the key of this connection's peer.
    pub(crate) fn predecessors(&self, id: ConnectionId) -> impl Iterator<Item = ConnectionId> {
        let newer = self.0.get(&id);
        self.0
            .iter()
            .filter(move |(_, older)| newer.is_some_and(|newer| newer.supersedes(older)))
            .map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_live_instances_of_one_key_are_a_duplicate() {
        let start = Instant::now();
        let id = ConnectionId::new_unchecked;
        let at = |seconds| start + Duration::from_secs(seconds);
        let (first, second) = (with_instance("s/1"), with_instance("s/1"));
        for (key, agent, is_duplicate) in
            [(1, &*second, true), (1, &*first, false), (2, &*second, false), (1, "s/1", false)]
        {
            let mut instances = Instances::default();
            instances.connected(id(1), AuthorKey([1; 32]), "old".to_owned(), at(0));
            instances.connected(id(2), AuthorKey([key; 32]), "new".to_owned(), at(10));
            assert_eq!([instances.identified(id(1), &first), instances.identified(id(2), agent)], ["s/1"; 2]);
            assert_eq!(instances.duplicate(id(2), Duration::ZERO, at(20)), None, "a restart");
            assert_eq!(instances.duplicate(id(1), Duration::from_secs(11), at(20)), None, "a late answer");
            assert_eq!(
                instances.duplicate(id(1), Duration::ZERO, at(20)).as_deref(),
                is_duplicate.then_some("new")
            );
            assert_eq!(instances.predecessors(id(2)).next(), is_duplicate.then_some(id(1)));
            assert_eq!(instances.predecessors(id(1)).next(), None);
            instances.closed(id(2));
            assert_eq!(instances.duplicate(id(1), Duration::ZERO, at(20)), None);
        }
    }
}
