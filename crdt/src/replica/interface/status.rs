//! Status report types for a node and its spaces, members and peers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::address::Address;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, DocumentName, Position, SpaceId};
use crate::base::time::WallTime;
use crate::charter::Member;
use crate::protocol::membership::{
    HEARTBEAT_INTERVAL_MIN, HEARTBEAT_SPACING_MIN, Reason, State, interval_for,
};
use crate::protocol::rate_limit::PenaltyScore;
use crate::view::Built;

/// The reason that a member sends a revoked key which tries to join. The protocol has no code for it.
pub(crate) const JOIN_OF_REVOKED_KEY: &str =
    "this key was revoked; only an admin's `starling grant` readmits it";

/// A node's status.
#[derive(Clone, Debug)]
pub struct Status {
    /// The node's key.
    pub key: AuthorKey,
    /// The node's name.
    pub name: String,
    /// The listen addresses that it announces.
    pub addresses: Vec<Address>,
    /// The spaces that it holds.
    pub spaces: Vec<SpaceReport>,
    /// Number of connected peers.
    pub peers: usize,
    /// Position of the last commit.
    pub position: Position,
    /// Number of deltas waiting for a dependency.
    pub orphans: usize,
    /// Statistics of the replica's document cache.
    pub built: Built,
    /// True if another process is using this node's identity.
    pub has_twin: bool,
}

/// The status of one space on this node.
#[derive(Clone, Debug)]
pub struct SpaceReport {
    /// The space's ID.
    pub id: SpaceId,
    /// The space's name.
    pub name: String,
    /// Creation time, according to the genesis.
    pub created: WallTime,
    /// The founders' keys.
    pub founders: Vec<AuthorKey>,
    /// This node's membership, or `None` if it is not a member, such as before its join is witnessed.
    pub membership: Option<Member>,
    /// True if this node holds a ticket and is waiting for a member to witness its join.
    pub has_ticket: bool,
    /// The reason given by the last peer that refused the join, or a description of this node's removal.
    pub join_refused: Option<String>,
    /// Number of known members.
    pub members: usize,
    /// Number of existing documents.
    pub documents: u64,
    /// Number of changes admitted to history.
    pub changes: u64,
    /// Number of those changes that no fork has cut. This is the count that members report to each other.
    pub uncut_changes: u64,
    /// Size of the stored changes in bytes, according to the document records. With a quota, only those that count
    /// against it.
    pub bytes: u64,
    /// The quota in bytes, if any.
    pub bytes_max: Option<u64>,
    /// Items fingerprint: equal on nodes that hold the same changes.
    pub fingerprint: u64,
    /// The oldest release that may take part.
    pub release_min: Release,
    /// Documents with more objects than advised, and their object counts. Covers only documents that the replica has
    /// built.
    pub large: BTreeMap<DocumentName, usize>,
}

impl SpaceReport {
    /// Returns true if the join was refused because this key was revoked, so that no ticket can admit it.
    pub fn needs_grant(&self) -> bool {
        self.join_refused.as_deref() == Some(JOIN_OF_REVOKED_KEY)
    }
}

/// The status of one member, as this node sees it.
#[derive(Clone, Debug)]
pub struct MemberReport {
    /// The member's entry in the charter.
    pub member: Member,
    /// The name that the member announces, or else its name in the charter.
    pub name: Option<String>,
    /// True if the member is this node.
    pub this_node: bool,
    /// True if the member is another node, and a short-lived host.
    pub is_ephemeral: bool,
    /// Alive, suspect, away or left. `None` if the member has never been seen.
    pub state: Option<State>,
    /// Time spent in that state.
    pub since: Option<Duration>,
    /// The reason for that state.
    pub reason: Option<Reason>,
    /// The member's last heartbeat or confirmation.
    pub last_word: Option<LastHeartbeat>,
    /// True if the member is connected.
    pub connected: bool,
    /// Round-trip time of the last ping.
    pub round_trip: Option<Duration>,
    /// Offset of the member's clock when it was last seen, in milliseconds. Positive if it was ahead of this node's.
    pub clock_offset_ms: Option<i64>,
}

impl MemberReport {
    /// Returns true if the member appears out of sync, but may have caught up since its last heartbeat.
    ///
    /// `unchanged_for` is the time since the space last changed on this node, and `members` is the number of members. A
    /// member whose documents change sends a heartbeat within one period, so a longer silence means that its counts are
    /// still current.
    pub fn is_stale(&self, unchanged_for: Duration, members: usize) -> bool {
        let Some(heartbeat) = self.last_word.as_ref().filter(|heartbeat| !heartbeat.in_sync) else {
            return false;
        };
        let with_jitter = |period: Duration| period.mul_f64(1.25);
        let age_max = if heartbeat.changes == heartbeat.own_changes {
            // The count may include changes that the member has sent since, so only a later heartbeat shows a difference.
            // A member that has just arrived may also have reported before it had the membership statements.
            unchanged_for.min(self.since.unwrap_or(Duration::MAX)).saturating_sub(HEARTBEAT_SPACING_MIN)
        } else {
            // Under constant writes, no heartbeat is ever newer than the last change.
            unchanged_for.max(HEARTBEAT_SPACING_MIN)
        };
        let is_recent =
            !age_max.is_zero() && heartbeat.age <= age_max.min(with_jitter(HEARTBEAT_INTERVAL_MIN));
        let is_settled = heartbeat.age.min(unchanged_for) > with_jitter(interval_for(members));
        matches!(self.state, Some(State::Alive | State::Suspect)) && !is_recent && !is_settled
    }
}

/// The contents of a member's last heartbeat or confirmation.
#[derive(Clone, Debug)]
pub struct LastHeartbeat {
    /// Time since it arrived.
    pub age: Duration,
    /// The name that the member announced.
    pub name: String,
    /// The member's software version.
    pub version: String,
    /// The member's addresses.
    pub addresses: Vec<Address>,
    /// Number of documents that the member held.
    pub documents: u64,
    /// Number of changes that the member held, without those that a fork has cut.
    pub changes: u64,
    /// Number of documents that this node holds now.
    pub own_documents: u64,
    /// The same count for this node now.
    pub own_changes: u64,
    /// True if the member held exactly what this node holds now.
    pub in_sync: bool,
}

/// The status of one peer.
#[derive(Clone, Debug)]
pub struct PeerReport {
    /// The peer's key.
    pub key: AuthorKey,
    /// The peer's name, if a charter or heartbeat gives one.
    pub name: Option<String>,
    /// The connection, if the peer is connected.
    pub connection: Option<ConnectionReport>,
    /// The remaining duration if the peer is blocked. `Some(None)` is a permanent block.
    pub blocked: Option<Option<Duration>>,
    /// The peer's recorded protocol violations, if any.
    pub standing: Option<PenaltyScore>,
}

/// The status of one connection.
#[derive(Clone, Debug)]
pub struct ConnectionReport {
    /// The peer's address.
    pub address: Address,
    /// True if the peer opened the connection.
    pub inbound: bool,
    /// Time since the connection was established.
    pub age: Duration,
    /// Round-trip time of the last ping.
    pub round_trip: Option<Duration>,
}
