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
const PER_WINDOW_MAX: u32 = 32;
/// The rate limit window.
const WINDOW: Duration = Duration::from_secs(60);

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
pub(super) struct Introductions(BTreeMap<ConnectionId, Window>);

#[derive(Debug, Default)]
struct Window {
    since: Option<Instant>,
    times: u32,
}

impl Introductions {
    pub(super) fn connected(&mut self, connection: ConnectionId) {
        self.0.insert(connection, Window::default());
    }

    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.0.remove(&connection);
    }

    /// Counts and classifies an identify message.
    pub(super) fn received(&mut self, connection: ConnectionId, now: Instant) -> Introduction {
        let Some(received) = self.0.get_mut(&connection) else {
            return Introduction::TooMany;
        };
        let is_first = received.since.is_none();
        if received.since.is_none_or(|since| now.saturating_duration_since(since) >= WINDOW) {
            *received = Window { since: Some(now), times: 0 };
        }
        received.times = received.times.saturating_add(1);
        if is_first {
            Introduction::First
        } else if received.times <= PER_WINDOW_MAX {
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
    fn identify_messages_are_rate_limited() {
        let (one, two) = (ConnectionId::new_unchecked(1), ConnectionId::new_unchecked(2));
        let mut introductions = Introductions::default();
        introductions.connected(one);
        let start = Instant::now();
        let received: Vec<_> = (0..100).map(|_| introductions.received(one, start)).collect();
        assert_eq!(received[..2], [Introduction::First, Introduction::Further]);
        let taken = received.iter().filter(|received| **received != Introduction::TooMany).count();
        assert_eq!(taken, PER_WINDOW_MAX as usize);
        introductions.connected(two);
        assert_eq!(introductions.received(two, start), Introduction::First, "each connection by itself");
        assert_eq!(introductions.received(one, start + WINDOW), Introduction::Further, "a minute later");
        introductions.closed(one);
        assert_eq!(introductions.received(one, start + WINDOW), Introduction::TooMany, "nobody is there");
    }
}
