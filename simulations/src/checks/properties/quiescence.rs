//! Property 14: an idle fleet sends little more than heartbeats, and a heal causes no traffic storm.

use super::Finding;
use super::Property;

/// Size of one heartbeat in bytes, including framing.
const HEARTBEAT_BYTES: u64 = 600;
/// Heartbeat interval in seconds for fleets of up to [`HEARTBEAT_MEMBERS`]. It grows in proportion in larger fleets, which
/// keeps the fleet-wide rate constant.
const HEARTBEAT_SECONDS: u64 = 5;
/// The largest fleet that is allowed the shortest heartbeat interval.
const HEARTBEAT_MEMBERS: u64 = 10;
/// Copies of a heartbeat that a node forwards: one per neighbour, and a node aims for twelve neighbours.
const HEARTBEAT_COPIES: u64 = 12;

/// Traffic limit per node in the first idle minutes, in bytes per second. Heartbeats have not backed off yet, and each
/// node forwards every member's heartbeat to its neighbours.
pub fn heartbeat_bytes_max(nodes: u64) -> u64 {
    nodes.min(HEARTBEAT_MEMBERS) * HEARTBEAT_COPIES.min(nodes.saturating_sub(1)) * HEARTBEAT_BYTES
        / HEARTBEAT_SECONDS
}

/// Traffic limit per node after a long idle period, in bytes per second. It does not depend on fleet size, because the
/// heartbeat interval grows with the fleet.
const IDLE_BYTES_MAX: u64 = 2_000;
/// Idle seconds after which the lower limit applies. Only a report of a lost member triggers an early heartbeat, and by
/// then all such members have been found again.
const IDLE_SECONDS: u64 = 300;

/// Copies allowed of each missing byte after a heal, since several neighbours may deliver it.
const STORM_FACTOR: u64 = 2;
/// Reconciliation overhead allowed per connected pair, in bytes, regardless of how much is missing: dials, summaries,
/// fetch requests and heartbeats that announce new changes.
const STORM_BYTES_PER_PAIR: u64 = 64 * 1_024;

/// Events per second and node that count as a message storm: a hundred times the rate of the busiest built-in scenario.
const STORM_EVENTS_MAX: u64 = 5_000;
/// Additional events allowed per write and node, for receiving it from several neighbours, validating it and forwarding
/// it.
const STORM_EVENTS_PER_WRITE: u64 = 32;

/// Traffic in the final period of a run, after writes have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idle {
    /// Bytes sent by all nodes.
    pub bytes: u64,
    /// Length of the period in seconds.
    pub seconds: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// Seconds without writes or faults before the period began.
    pub rested: u64,
}

/// Traffic limit per member of one space, in bytes per second, after `rested` idle seconds.
pub(crate) fn idle_bytes_max(members: u64, rested: u64) -> u64 {
    if rested >= IDLE_SECONDS { IDLE_BYTES_MAX } else { heartbeat_bytes_max(members) }
}

/// Checks idle traffic against its limit.
pub fn check(idle: &Idle) -> Option<Finding> {
    let rate = idle.bytes / (idle.seconds * idle.nodes).max(1);
    let most = idle_bytes_max(idle.nodes, idle.rested);
    let words = format!("idle traffic is {rate} B/s per node (limit {most})");
    (rate > most).then(|| Finding::fleet(Property::Quiescence, words))
}

/// The cost of converging after all faults were healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heal {
    /// Bytes sent by all nodes from the heal to the end.
    pub bytes: u64,
    /// Length of that period in seconds.
    pub seconds: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// Bytes of changes that were missing at the heal or made after it, counted once per receiving node.
    pub lacking: u64,
    /// Number of connected pairs of nodes.
    pub pairs: u64,
}

/// Checks that traffic after the heal was proportionate to the missing data.
pub fn check_heal(heal: &Heal) -> Option<Finding> {
    let idle = heartbeat_bytes_max(heal.nodes) * heal.seconds * heal.nodes;
    let most = idle + STORM_FACTOR * heal.lacking + STORM_BYTES_PER_PAIR * heal.pairs;
    let words = format!(
        "{} bytes were sent after the heal for {} bytes that nodes lacked (limit {most})",
        heal.bytes, heal.lacking
    );
    (heal.bytes > most).then(|| Finding::fleet(Property::Quiescence, words))
}

/// Fleet activity in a time window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Number of simulator events.
    pub events: u64,
    /// Length of the window in seconds.
    pub seconds: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// Writes submitted during the window.
    pub writes: u64,
}

/// Detects a message storm, which ends the run.
pub fn storm(talk: &Activity) -> Option<Finding> {
    let Activity { events, seconds, nodes, writes } = *talk;
    let most = (STORM_EVENTS_MAX * seconds + STORM_EVENTS_PER_WRITE * writes) * nodes;
    let words = || format!("{events} events within {seconds} s: a message storm");
    (events > most).then(|| Finding::fleet(Property::Quiescence, words()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_idle_traffic_is_found() {
        let idle = Idle { bytes: 30 * 10 * heartbeat_bytes_max(10), seconds: 30, nodes: 10, rested: 30 };
        assert_eq!(check(&idle), None);
        assert!(check(&Idle { bytes: idle.bytes * 2, ..idle }).is_some());
        assert!(check(&Idle { rested: 300, ..idle }).is_some(), "by then it is calm");
        assert_eq!(check(&Idle { rested: 300, bytes: 30 * 10 * 1_000, ..idle }), None);
    }

    #[test]
    fn a_message_storm_is_distinguished_from_a_heavy_workload() {
        let talk = Activity { events: 600_000, seconds: 10, nodes: 10, writes: 5_000 };
        assert_eq!(storm(&talk), None);
        assert!(storm(&Activity { writes: 50, ..talk }).is_some());
    }

    #[test]
    fn a_heal_that_sends_everything_many_times_is_found() {
        let heal = Heal { bytes: 2_000_000, seconds: 60, nodes: 4, lacking: 800_000, pairs: 6 };
        assert_eq!(check_heal(&heal), None);
        assert!(check_heal(&Heal { bytes: 4_500_000, ..heal }).is_some());
        assert!(check_heal(&Heal { lacking: 0, pairs: 0, ..heal }).is_some());
    }
}
