//! Property 24: an expiring entry shows everywhere while it is refreshed, and nowhere after it has expired.

use super::Finding;
use super::Property;

/// The TTL of the workload's entries.
pub(crate) const TTL_MS: i64 = 20_000;
/// The clock skew that the manual promises to tolerate.
pub(crate) const SKEW_MS: i64 = 30_000;
/// Time for a put to reach every node of a healthy fleet.
const SPREAD_MS: i64 = 5_000;

/// One entry on one node.
pub(crate) struct Sighting {
    pub(crate) is_shown: bool,
    /// Time since the entry's last put.
    pub(crate) age_ms: i64,
    /// The same interval, measured from the author's wall clock to this node's.
    pub(crate) apparent_age_ms: i64,
    /// True if the fleet has been healthy since that put, with clocks within the skew.
    pub(crate) is_healthy: bool,
}

pub(crate) fn check(node: usize, name: &str, seen: &Sighting) -> Option<Finding> {
    let is_wrong = match (seen.is_shown, seen.is_healthy) {
        (true, true) => seen.age_ms > TTL_MS + SPREAD_MS,
        (true, false) => seen.age_ms.min(seen.apparent_age_ms) > TTL_MS + SKEW_MS + 1_000,
        (false, true) => (SPREAD_MS..TTL_MS - 1_000).contains(&seen.age_ms),
        (false, false) => false,
    };
    let verb = if seen.is_shown { "still shows" } else { "lacks" };
    is_wrong.then(|| {
        let words = format!("{verb} {name} {} ms after its last put, with a TTL of {TTL_MS} ms", seen.age_ms);
        Finding::at(Property::EntriesExpire, node, words)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_lingering_entry_is_a_violation() {
        for (is_shown, age_ms, is_healthy, is_violation) in [
            (true, 10_000, true, false),
            (false, 10_000, true, true),
            (false, 10_000, false, false),
            (true, 30_000, true, true),
            (true, 30_000, false, false),
            (true, 60_000, false, true),
        ] {
            let seen = Sighting { is_shown, age_ms, apparent_age_ms: age_ms, is_healthy };
            assert_eq!(check(0, "a", &seen).is_some(), is_violation, "{is_shown} {age_ms} {is_healthy}");
        }
    }
}
