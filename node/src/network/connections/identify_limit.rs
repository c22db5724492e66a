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
pub(crate) enum IdentifyKind {
    /// The first on this connection.
    First,
    /// A later one within the limit.
    Further,
    /// Over the limit; ignore it.
    TooMany,
}

/// Identify counts for each open connection.
#[derive(Debug, Default)]
pub(crate) struct IdentifyLimiter(BTreeMap<ConnectionId, Window>);

#[derive(Debug, Default)]
struct Window {
    since: Option<Instant>,
    messages: u32,
}

impl IdentifyLimiter {
    pub(crate) fn connected(&mut self, connection: ConnectionId) {
        self.0.insert(connection, Window::default());
    }

    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.0.remove(&connection);
    }

    /// Counts and classifies an identify message.
    pub(crate) fn received(&mut self, connection: ConnectionId, now: Instant) -> IdentifyKind {
        let Some(received) = self.0.get_mut(&connection) else {
            return IdentifyKind::TooMany;
        };
        let is_first = received.since.is_none();
        if received.since.is_none_or(|since| now.saturating_duration_since(since) >= WINDOW) {
            *received = Window { since: Some(now), messages: 0 };
        }
        received.messages = received.messages.saturating_add(1);
        if is_first {
            IdentifyKind::First
        } else if received.messages <= PER_WINDOW_MAX {
            IdentifyKind::Further
        } else {
            IdentifyKind::TooMany
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identify_messages_are_rate_limited() {
        let one = ConnectionId::new_unchecked(1);
        let two = ConnectionId::new_unchecked(2);
        let mut introductions = IdentifyLimiter::default();
        introductions.connected(one);
        let start = Instant::now();
        let received: Vec<_> = (0..100).map(|_| introductions.received(one, start)).collect();
        assert_eq!(received[..2], [IdentifyKind::First, IdentifyKind::Further]);
        let taken = received.iter().filter(|received| **received != IdentifyKind::TooMany).count();
        assert_eq!(taken, PER_WINDOW_MAX as usize);
        introductions.connected(two);
        assert_eq!(introductions.received(two, start), IdentifyKind::First, "each connection by itself");
        assert_eq!(introductions.received(one, start + WINDOW), IdentifyKind::Further, "a minute later");
        introductions.closed(one);
        assert_eq!(introductions.received(one, start + WINDOW), IdentifyKind::TooMany, "nobody is there");
    }
}
