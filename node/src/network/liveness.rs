//! Detects dead connections from unanswered pings.
//!
//! A connection without a ping response for the timeout in [`Timeouts`] is reported dead within [`CHECK_PERIOD`], even
//! if the remote host lost power and sends nothing. Time for which this node was paused does not count.
//!
//! libp2p's ping protocol sends the pings but cannot detect this itself: it does not report the first failure, and the
//! second attempt waits for a stream that a dead host never accepts.

pub(super) mod pings;
pub(super) mod restart_detection;
pub(super) mod transfer_progress;

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use tokio::time::Instant;

/// Interval between liveness checks.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// Time that a suspect connection gets to answer, beyond the ping period.
const SUSPECT_GRACE: Duration = Duration::from_secs(3);

/// Liveness timeouts: the ping interval and the connection timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// Interval between pings. Each costs about 60 bytes in both directions on every connection.
    pub ping_period: Duration,
    /// Maximum time without a ping response. Data sent to a dead host during this time is lost until anti-entropy
    /// recovers it. A live host loses its connection if it stalls, or its link queues data, for longer. If the peer
    /// appears to have restarted, the timeout is at most the ping period plus three seconds.
    pub silence_max: Duration,
}

impl Timeouts {
    /// Timeouts for links with millisecond latency. A dead host is detected within five seconds.
    pub const SHORT: Self =
        Self { ping_period: Duration::from_secs(2), silence_max: Duration::from_millis(4_500) };
    /// Timeouts for links on which a ping may queue behind seconds of data.
    pub const LONG: Self =
        Self { ping_period: Duration::from_secs(10), silence_max: Duration::from_secs(30) };
    /// Timeouts for a connection to a metered node. The pings are frequent enough for NAT routers and reverse proxies.
    pub(crate) const TOWARDS_METERED: Self =
        Self { ping_period: Duration::from_secs(30), silence_max: Duration::from_secs(50) };
    /// The timeouts of a metered node, for which anything that a peer sends counts as a response.
    pub(crate) const METERED: Self = Self { ping_period: Duration::from_secs(600), ..Self::TOWARDS_METERED };
}

/// The time of a connection's last ping response, or of its creation.
#[derive(Debug, Clone, Copy)]
struct LastResponse {
    at: Instant,
    has_responded: bool,
    suspect: bool,
    timeouts: Timeouts,
    /// The bytes received on the connection, when they were last counted.
    received: u64,
}

/// The last ping response on each connection.
#[derive(Debug)]
pub(crate) struct Liveness {
    timeouts: Timeouts,
    answered: BTreeMap<ConnectionId, LastResponse>,
    last_check: Instant,
}

impl Liveness {
    pub(crate) fn new(timeouts: Timeouts, now: Instant) -> Self {
        Self { timeouts, answered: BTreeMap::new(), last_check: now }
    }

    /// Starts tracking a connection.
    pub(crate) fn connected(&mut self, connection: ConnectionId, now: Instant) {
        let timeouts = self.timeouts;
        self.answered.insert(
            connection,
            LastResponse { at: now, has_responded: false, suspect: false, timeouts, received: 0 },
        );
    }

    pub(crate) fn set_timeouts(&mut self, connection: ConnectionId, timeouts: Timeouts) {
        self.answered.entry(connection).and_modify(|answer| answer.timeouts = timeouts);
    }

    /// Restarts a connection's timeout if the count of bytes received on it has changed.
    pub(crate) fn count_received(&mut self, connection: ConnectionId, received: u64, now: Instant) {
        if let Some(answer) = self.answered.get_mut(&connection).filter(|answer| answer.received != received)
        {
            answer.at = now;
            answer.received = received;
        }
    }

    /// Records a ping response. Ignores connections that are not tracked.
    pub(crate) fn answered(&mut self, connection: ConnectionId, now: Instant) {
        if let Some(answered) = self.answered.get_mut(&connection) {
            *answered = LastResponse { at: now, has_responded: true, suspect: false, ..*answered };
        }
    }

    /// Marks a connection as suspect because the remote process has probably exited. It must answer its next ping
    /// promptly.
    pub(crate) fn mark_suspect(&mut self, connection: ConnectionId) {
        self.answered.entry(connection).and_modify(|answer| answer.suspect = true);
    }

    /// Stops tracking a connection. Returns true if it never answered a ping and had not timed out.
    pub(crate) fn closed(&mut self, connection: ConnectionId) -> bool {
        self.answered.remove(&connection).is_some_and(|answer| !answer.has_responded)
    }

    /// Removes and returns the connections that have timed out. A gap of more than two check periods since the last
    /// call means that this node was paused, and the excess does not count against any connection.
    pub(crate) fn dead(&mut self, now: Instant) -> Vec<ConnectionId> {
        let paused_for = now.saturating_duration_since(self.last_check).saturating_sub(2 * CHECK_PERIOD);
        self.last_check = now;
        let mut dead = Vec::new();
        for (connection, answered) in &mut self.answered {
            answered.at = (answered.at + paused_for).min(now);
            let Timeouts { ping_period, silence_max } = answered.timeouts;
            let allowed = if answered.suspect {
                silence_max.min(ping_period.saturating_add(SUSPECT_GRACE))
            } else {
                silence_max
            };
            if now.saturating_duration_since(answered.at) >= allowed {
                dead.push(*connection);
            }
        }
        for connection in &dead {
            self.answered.remove(connection);
        }
        dead
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticks(liveness: &mut Liveness, from: Instant, seconds: u64) -> Vec<(Duration, ConnectionId)> {
        let mut found = Vec::new();
        for tick in 1..=seconds * 2 {
            let after = CHECK_PERIOD * u32::try_from(tick).expect("few looks");
            found.extend(liveness.dead(from + after).into_iter().map(|connection| (after, connection)));
        }
        found
    }

    #[tokio::test]
    async fn only_timed_out_connections_are_reported_dead_and_only_once() {
        let start = Instant::now();
        let mut liveness = Liveness::new(Timeouts::SHORT, start);
        let silent = 1;
        let answering = 2;
        let gone = 3;
        let id = ConnectionId::new_unchecked;
        for connection in [silent, answering, gone] {
            liveness.connected(id(connection), start);
        }
        assert!(liveness.closed(id(gone)), "it never answered");
        assert_eq!(ticks(&mut liveness, start, 4), []);
        liveness.answered(id(answering), start + Duration::from_secs(4));
        liveness.answered(id(gone), start + Duration::from_secs(4));
        let found = ticks(&mut liveness, start + Duration::from_secs(4), 4);
        assert_eq!(found, [(Duration::from_millis(500), id(silent))]);
        assert!(!liveness.closed(id(silent)) && !liveness.closed(id(answering)));
    }

    #[tokio::test]
    async fn a_suspect_connection_must_answer_its_next_ping() {
        let start = Instant::now();
        let id = ConnectionId::new_unchecked;
        let mut liveness = Liveness::new(Timeouts::LONG, start);
        for connection in [id(1), id(2)] {
            liveness.connected(connection, start);
            liveness.mark_suspect(connection);
        }
        liveness.answered(id(2), start);
        let expected = [(Duration::from_secs(13), id(1)), (Duration::from_secs(30), id(2))];
        assert_eq!(ticks(&mut liveness, start, 40), expected);
    }

    #[tokio::test]
    async fn a_metered_connection_lives_for_as_long_as_bytes_arrive() {
        let start = Instant::now();
        let id = ConnectionId::new_unchecked(1);
        let mut liveness = Liveness::new(Timeouts::SHORT, start);
        liveness.connected(id, start);
        liveness.set_timeouts(id, Timeouts::TOWARDS_METERED);
        assert_eq!(ticks(&mut liveness, start, 40), []);
        let later = start + Duration::from_secs(40);
        liveness.count_received(id, 7, later);
        liveness.count_received(id, 7, later + Duration::from_secs(5));
        assert_eq!(ticks(&mut liveness, later, 60), [(Duration::from_secs(50), id)]);
    }

    #[tokio::test]
    async fn a_local_pause_does_not_count_towards_timeouts() {
        let start = Instant::now();
        let mut liveness = Liveness::new(Timeouts::SHORT, start);
        liveness.connected(ConnectionId::new_unchecked(1), start);
        let resumed = start + Duration::from_secs(3_600);
        assert_eq!(liveness.dead(resumed), []);
        let found = ticks(&mut liveness, resumed, 10);
        assert_eq!(found.len(), 1, "it gets its time from then on: {found:?}");
        assert!(found[0].0 >= Duration::from_secs(3), "{found:?}");
    }
}
