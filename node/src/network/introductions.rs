//! A per-connection rate limit on identify messages.
//!
//! Address changes are processed immediately, but only a limited number per minute, because each message updates the
//! directory and notifies the driver. The contents are handled elsewhere.

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use tokio::time::Instant;

/// Maximum identify messages per window. A starting host sends one as each of its addresses comes up. Excess updates
/// are lost until the next periodic identify, which runs every five minutes.
const HEARD_MAX: u32 = 32;
/// The rate limit window.
const SPELL: Duration = Duration::from_secs(60);

/// The classification of an identify message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Introduction {
    /// The first on this connection.
    First,
    /// A later one within the limit.
    Further,
    /// Over the limit; ignore it.
    TooMany,
}

/// Identify counts for each open connection.
#[derive(Debug, Default)]
pub(super) struct Introductions(BTreeMap<ConnectionId, Heard>);

#[derive(Debug, Default)]
struct Heard {
    since: Option<Instant>,
    times: u32,
}

impl Introductions {
    pub(super) fn connected(&mut self, connection: ConnectionId) {
        self.0.insert(connection, Heard::default());
    }

    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.0.remove(&connection);
    }

    /// Counts and classifies an identify message.
    pub(super) fn heard(&mut self, connection: ConnectionId, now: Instant) -> Introduction {
        let Some(heard) = self.0.get_mut(&connection) else {
            return Introduction::TooMany;
        };
        let is_first = heard.since.is_none();
        if heard.since.is_none_or(|since| now.saturating_duration_since(since) >= SPELL) {
            *heard = Heard { since: Some(now), times: 0 };
        }
        heard.times = heard.times.saturating_add(1);
        if is_first {
            Introduction::First
        } else if heard.times <= HEARD_MAX {
            Introduction::Further
        } else {
            Introduction::TooMany
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_never_stops_telling_is_heard_now_and_then_only() {
        let (one, two) = (ConnectionId::new_unchecked(1), ConnectionId::new_unchecked(2));
        let mut introductions = Introductions::default();
        introductions.connected(one);
        let start = Instant::now();
        let heard: Vec<_> = (0..100).map(|_| introductions.heard(one, start)).collect();
        assert_eq!(heard[..2], [Introduction::First, Introduction::Further]);
        let taken = heard.iter().filter(|heard| **heard != Introduction::TooMany).count();
        assert_eq!(taken, HEARD_MAX as usize);
        introductions.connected(two);
        assert_eq!(introductions.heard(two, start), Introduction::First, "each connection by itself");
        assert_eq!(introductions.heard(one, start + SPELL), Introduction::Further, "a minute later");
        introductions.closed(one);
        assert_eq!(introductions.heard(one, start + SPELL), Introduction::TooMany, "nobody is there");
    }
}
