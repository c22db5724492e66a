//! Property 16: no panic or deadlock. Clock skew does not affect safety.

use super::Finding;
use super::Property;

/// A process failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Misbehaved {
    /// A panic, with its message.
    Panicked(String),
    /// A busy loop: the timer keeps firing without progress.
    Spins,
}

/// Reports a panic or busy loop.
pub fn check(node: usize, misbehaved: &Misbehaved) -> Finding {
    match misbehaved {
        Misbehaved::Panicked(words) => Finding::at(Property::NoPanic, node, format!("panicked: {words}")),
        Misbehaved::Spins => {
            Finding::at(Property::NoPanic, node, "is in a busy loop: its timer fires without progress")
        }
    }
}

/// Reports a livelock: events keep occurring while virtual time does not advance.
pub fn livelock(at: u64) -> Finding {
    Finding::fleet(Property::NoPanic, format!("livelock at {at} µs: virtual time does not advance"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_with_its_message() {
        assert!(check(3, &Misbehaved::Panicked("overflow".into())).words.contains("overflow"));
        assert_eq!(check(3, &Misbehaved::Spins).node, Some(3));
        assert_eq!(livelock(7).property, Property::NoPanic);
    }
}
