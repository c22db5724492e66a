//! Property 11: memory, queues, disk use and work per message are bounded under hostile peers.

use super::Finding;
use super::Property;

/// A node's inbox capacity, plus slack for inputs that were in flight when it filled.
const INBOX_MAX: usize = 4_096 + 1_024;
/// The total limit on orphans in bytes, plus slack for one delta.
const ORPHANS_MAX: usize = 16 * 1024 * 1024 + 1024 * 1024;
/// Memory limit for histories and built documents in bytes, before eviction at the end of a step.
const VIEWS_MAX: usize = (64 + 256) * 1024 * 1024;
/// Effects allowed per input. One input can release many waiting orphans and change many documents.
const EFFECTS_PER_INPUT_MAX: usize = 4_096;

/// Disk bytes allowed per byte of change, across the delta, frontier, incarnation and document records. Only indexes
/// duplicate data.
const DISK_FACTOR: u64 = 2;
/// Disk overhead allowed per change, in bytes: keys, a signature and possibly its own incarnation.
const DISK_BYTES_PER_CHANGE: u64 = 1_024;
/// Fixed disk allowance in bytes: the charter, peers, stored replies, and signed deltas that are partly pending.
const DISK_BYTES_ALWAYS: u64 = 4 * 1024 * 1024;

/// Disk allowance in bytes for each member of a further space: its statements, last heartbeat and incarnations.
const DISK_BYTES_PER_MEMBER: u64 = 4 * 1024;

/// The disk allowance in bytes for the charter and the initial documents of a further space.
pub(crate) fn space_bytes_max(members: usize, documents: usize) -> u64 {
    DISK_BYTES_PER_MEMBER * members as u64 + DISK_BYTES_PER_CHANGE * documents as u64
}

/// A node's disk use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Total size of its rows in bytes.
    pub stored: u64,
    /// Number of admitted changes.
    pub changes: u64,
    /// Total size of the admitted changes in bytes.
    pub admitted: u64,
}

/// Checks that admitted changes account for a node's disk use. Data from non-members must not be stored.
pub fn check_disk(node: usize, disk: &Disk) -> Option<Finding> {
    let most = DISK_BYTES_ALWAYS + DISK_FACTOR * disk.admitted + DISK_BYTES_PER_CHANGE * disk.changes;
    let Disk { stored, changes, .. } = disk;
    let words = format!("stores {stored} bytes for {changes} changes (limit {most})");
    (*stored > most).then(|| Finding::at(Property::BoundedResources, node, words))
}

/// A node's queue length and memory use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Use {
    /// Queued inputs.
    pub inbox: usize,
    /// Bytes of orphans.
    pub orphans: usize,
    /// Bytes of histories and built documents.
    pub views: usize,
}

/// Checks a node's queue length and memory use against their limits.
pub fn check(node: usize, used: &Use) -> Option<Finding> {
    let over = [
        ("inputs waiting", used.inbox, INBOX_MAX),
        ("bytes of orphans", used.orphans, ORPHANS_MAX),
        ("bytes of documents in memory", used.views, VIEWS_MAX),
    ];
    let (what, used, max) = over.into_iter().find(|(_, used, max)| used > max)?;
    Some(Finding::at(Property::BoundedResources, node, format!("{used} {what} (limit {max})")))
}

/// Checks that a step's number of effects is proportionate to its inputs.
pub fn check_step(node: usize, inputs: usize, effects: usize) -> Option<Finding> {
    let max = (inputs + 1) * EFFECTS_PER_INPUT_MAX;
    (effects > max).then(|| {
        Finding::at(
            Property::BoundedResources,
            node,
            format!("one step produced {effects} effects from {inputs} inputs"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_much_of_anything_is_found() {
        assert_eq!(check(0, &Use::default()), None);
        assert!(check(0, &Use { inbox: 6_000, ..Use::default() }).is_some());
        assert!(check(0, &Use { orphans: 20 << 20, ..Use::default() }).is_some());
        assert!(check(0, &Use { views: 400 << 20, ..Use::default() }).is_some());
        let disk = Disk { stored: 4_500_000, changes: 500, admitted: 100_000 };
        assert_eq!(check_disk(0, &disk), None);
        assert!(check_disk(0, &Disk { changes: 0, admitted: 0, ..disk }).is_some());
        assert_eq!(check_step(0, 1, 10), None);
        assert!(check_step(0, 0, 5_000).is_some());
    }
}
