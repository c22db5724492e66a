//! Property 17: the same binary, scenario and seed give the same trace hash.

use super::Finding;
use super::Property;

/// Compares the trace hashes of two runs with the same seed.
pub fn check(first: &str, second: &str) -> Option<Finding> {
    (first != second).then(|| {
        Finding::fleet(Property::Determinism, format!("one seed produced two traces: {first} and {second}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_hashes_of_one_seed_are_found() {
        assert_eq!(check("a", "a"), None);
        assert!(check("a", "b").is_some());
    }
}
