//! Tracks whether the fleet has been connected and free of faults for a while.
//!
//! Properties 19 (writes are confirmed in time) and 20 (no member is shown as away) apply only then.

/// Time that a fleet may take to correct its member lists, in microseconds.
const RECOVERY: u64 = 15_000_000;

/// Tracks the start of the fleet's current healthy period.
#[derive(Default)]
pub(crate) struct Health {
    since: Option<u64>,
}

impl Health {
    /// Ends the healthy period.
    pub(crate) fn disturb(&mut self) {
        self.since = None;
    }

    /// Records the working connections of a fleet in which no fault is active.
    pub(crate) fn observe(
        &mut self,
        now: u64,
        nodes: usize,
        connections: impl IntoIterator<Item = (usize, usize)>,
    ) {
        let mut neighbours = vec![Vec::new(); nodes];
        for (one, other) in connections {
            neighbours[one].push(other);
            neighbours[other].push(one);
        }
        let mut reached = vec![false; nodes];
        let mut next = vec![0];
        while let Some(node) = next.pop() {
            reached[node] = true;
            next.append(&mut neighbours[node]);
        }
        self.since = self.since.or(Some(now)).filter(|_| !reached.contains(&false));
    }

    /// Returns true if the fleet had recovered by `at` and has stayed healthy.
    pub(crate) fn holds_since(&self, at: u64) -> bool {
        self.since.is_some_and(|since| since + RECOVERY <= at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_is_healthy_once_it_has_been_connected_for_the_recovery_time() {
        let mut health = Health::default();
        health.observe(0, 4, [(0, 1), (2, 3)]);
        assert!(!health.holds_since(u64::MAX));
        for now in [5, 6] {
            health.observe(now, 4, [(0, 1), (2, 3), (3, 1)]);
        }
        assert!(health.holds_since(5 + RECOVERY) && !health.holds_since(4 + RECOVERY));
        health.disturb();
        assert!(!health.holds_since(u64::MAX));
    }
}
