//! Retransmits the frames that a partition has dropped, with the timing of the scenario's `transport`.
//!
//! A connection stays silent after the heal until its next retransmission, and may time out meanwhile. Without a
//! transport, frames are resent at the heal. A pause drops nothing. `tools/bench/calibration.py` compares this with
//! real nodes.

use super::World;
use super::connections::Connection;
use super::event::Event;
use super::link::{DIAL_RETRANSMITS, DeliveryGuarantee};
use super::queue::{MILLISECOND, SECOND, Time};
use crate::scenario::Transport;
use crate::scenario::rng::Purpose;

/// Linux's first timeout beyond the round trip: 200 ms, and the slack of its timers. It then doubles (RFC 6298).
const TCP_TIMEOUT: Time = 208 * MILLISECOND;
/// Linux 6.5 and later repeat a SYN every second at first.
const TCP_DIAL_RETRANSMITS: [Time; 6] = [SECOND, 2 * SECOND, 3 * SECOND, 4 * SECOND, 5 * SECOND, 7 * SECOND];
/// QUIC's first probe timeout beyond the round trip (RFC 9002).
const QUIC_TIMEOUT: Time = 30 * MILLISECOND;
/// QUIC doubles its timeout too, but both ends keep sending pings and new data, and any reply ends the backoff. This is
/// the usual range of gaps between those packets.
const QUIC_GAP: (Time, Time) = (SECOND / 2, 2 * SECOND);

impl World {
    pub(crate) fn set_transport(&mut self, transport: Option<Transport>) {
        self.transport = transport;
    }

    /// The times at which an unanswered dial is repeated, from its start.
    pub(super) fn dial_retransmits(&self) -> &'static [Time] {
        if self.transport == Some(Transport::Tcp) { &TCP_DIAL_RETRANSMITS } else { &DIAL_RETRANSMITS }
    }

    pub(super) fn awaits_retransmission(&self, connection: &Connection) -> bool {
        self.transport.is_some() && connection.stalled.iter().any(|frames| !frames.is_empty())
    }

    /// Schedules the next retransmission in a direction that has dropped frames `since` then.
    pub(super) fn back_off(&mut self, connection: u64, way: usize, since: Time) {
        let Some((transport, held)) = self.transport.zip(self.connections.get(connection)) else { return };
        let mut draws = self.chance.stream(Purpose::Detection, connection << 32 | way as u64, self.now);
        let latency =
            self.reach.link(held.ends[way], held.ends[1 - way]).map_or(0, |link| link.latency(&mut draws));
        let doubled = |first: Time| (first + 2 * latency).max(self.now - since);
        let wait = match transport {
            Transport::Tcp => doubled(TCP_TIMEOUT),
            Transport::Quic => doubled(QUIC_TIMEOUT).min(draws.between(QUIC_GAP.0, QUIC_GAP.1)),
        };
        self.queue.schedule(self.now + wait, Event::Retransmit { connection, way, since });
    }

    pub(super) fn retransmit(&mut self, connection: u64, way: usize, since: Time) {
        let Some(held) = self.connections.get(connection) else { return };
        if self.reach.is_cut(held.ends[way], held.ends[1 - way]) {
            return self.back_off(connection, way, since);
        }
        self.resend(connection, way);
        if self.connections.get(connection).is_some_and(|held| !self.is_blocked(held)) {
            self.revive(connection);
        }
    }

    pub(super) fn resend(&mut self, connection: u64, way: usize) {
        let Some(held) = self.connections.get_mut(connection) else { return };
        let sender = held.ends[way];
        for parcel in std::mem::take(&mut held.stalled[way]) {
            self.send_parcel(sender, connection, parcel, DeliveryGuarantee::Stream);
        }
    }
}
