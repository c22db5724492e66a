//! The link model: latency, loss, duplication, reordering and bandwidth.
//!
//! Streams retransmit lost frames, as TCP and QUIC do, so a request experiences loss as delay. On a link with a fault
//! or heavy loss, lost gossip is not retransmitted, as if the sender's queue were full. This exercises anti-entropy.

use super::queue::{MILLISECOND, SECOND, Time};
use crate::scenario::LinkShape;
use crate::scenario::network::{Latency, LinkOverrides};
use crate::scenario::rng::RandomStream;

/// The packet headers of a frame.
const HEADER_BYTES: u64 = 60;
/// Minimum retransmission timeout.
const RESEND_MIN: Time = 200 * MILLISECOND;
/// Maximum loss on a healthy link, in parts per million.
const HEALTHY_LOSS_PPM_MAX: u32 = 100_000;
/// Duration of each frame in a loss burst, so that a burst passes while the sender waits to retransmit.
const BURST_FRAME: Time = 20 * MILLISECOND;
/// Retransmissions of a frame before its connection breaks. With doubling timeouts they take 25 s.
const RESENDS_MAX: u32 = 7;
/// On a slow link they take longer, and the connection breaks before a timeout exceeds this.
const RESEND_MAX: Time = 30 * SECOND;
/// Retransmission times of an unanswered dial, from its start. TCP (RFC 6298) and QUIC (RFC 9002) both wait about a
/// second and then double the wait.
pub(crate) const DIAL_RETRANSMITS: [Time; 3] = [SECOND, 3 * SECOND, 7 * SECOND];
/// Positive quantiles of the standard normal distribution, times 1,024, at the midpoints of 32 equally likely
/// intervals.
const NORMAL: [u64; 16] =
    [40, 120, 201, 284, 367, 453, 541, 634, 731, 834, 945, 1_067, 1_205, 1_368, 1_579, 2_206];

/// A link's parameters, converted to integers.
#[derive(Clone, Debug)]
pub struct Link {
    latency: Latency,
    loss_ppm: u32,
    burst: Option<(u32, u32)>,
    duplicate_ppm: u32,
    reorder_ppm: u32,
    /// Bits per second; zero means unlimited.
    bandwidth: u64,
    /// Active impairments, each with the index of its fault.
    pub(super) added: Vec<(usize, Impairment)>,
}

/// A link impairment caused by a fault. Rates are in parts per million.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Impairment {
    /// Drops frames at this rate.
    Loss(u32),
    /// Drops frames at this rate, in bursts of this mean length.
    Burst(u32, u32),
    /// Duplicates frames at this rate.
    Duplicate(u32),
    /// Reorders frames at this rate.
    Reorder(u32),
    /// Replaces the link's latency.
    Slow(Latency),
    /// Limits bandwidth to this many bits per second.
    Narrow(u64),
    /// Corrupts frames at this rate.
    Corrupt(u32),
}

/// The state of one direction of a connection.
#[derive(Clone, Debug, Default)]
pub struct Direction {
    /// Frames sent.
    pub sent: u64,
    free_at: Time,
    last_arrival: Time,
    /// The arrival time of the last large frame. Until then, a transfer makes progress.
    pub(super) busy_until: Time,
    /// The arrival time of the last frame that an unhealthy link had to resend. Later frames wait behind it.
    pub(super) resent_until: Time,
    /// Frames remaining in the current loss burst, whether the link or a fault caused it.
    burst_left: u32,
    pub(super) latency_min: Option<Time>,
    bytes: u64,
    /// The rate at which the last frame is transmitted.
    bytes_per_second: u64,
}

impl Direction {
    /// The bytes that have left the sender's queue, including those of an incomplete frame.
    pub(super) fn transmitted(&self, now: Time) -> u64 {
        self.bytes
            .saturating_sub(self.free_at.saturating_sub(now).saturating_mul(self.bytes_per_second) / SECOND)
    }
}

/// The outcome of sending a frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FrameOutcome {
    /// Arrival time, or `None` if the frame is lost.
    pub arrives: Option<Time>,
    /// Arrival time of a duplicate, if any.
    pub again: Option<Time>,
    /// True if the frame is corrupted in transit.
    pub damaged: bool,
    /// Indexes of the faults that affected it.
    pub struck: Vec<usize>,
}

/// The delivery guarantee of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeliveryGuarantee {
    /// Reliable and ordered: a lost frame is retransmitted.
    Stream,
    /// Best effort: a lost frame is not retransmitted on a link with a fault or heavy loss.
    Once,
}

/// Converts a fraction from 0 to 1 into parts per million.
pub fn ppm(share: f64) -> u32 {
    (share.clamp(0.0, 1.0) * 1e6).round() as u32
}

impl Link {
    /// Creates a link from a scenario's parameters.
    pub fn new(shape: &LinkShape) -> Self {
        Self {
            latency: shape.latency,
            loss_ppm: ppm(shape.loss),
            burst: shape.burst.map(|burst| (ppm(burst.share), burst.length.max(1.0) as u32)),
            duplicate_ppm: ppm(shape.duplicate),
            reorder_ppm: ppm(shape.reorder),
            bandwidth: shape.bandwidth.map_or(0, |bandwidth| bandwidth.0),
            added: Vec::new(),
        }
    }

    /// Samples the link's latency.
    pub fn latency(&self, draws: &mut RandomStream) -> Time {
        let slow = self.added.iter().rev().find_map(|(_, added)| match added {
            Impairment::Slow(latency) => Some(*latency),
            _ => None,
        });
        drawn(slow.unwrap_or(self.latency), draws)
    }

    /// Returns true if the link has no fault and little enough loss for retransmission to keep up.
    pub(crate) fn is_healthy(&self) -> bool {
        self.added.is_empty()
            && self.loss_ppm + self.burst.map_or(0, |(share, _)| share) <= HEALTHY_LOSS_PPM_MAX
    }

    /// Decides whether a single packet outside any connection is lost.
    pub(crate) fn drops_packet(&self, draws: &mut RandomStream) -> bool {
        self.loses(&mut Direction::default(), draws, &mut FrameOutcome::default())
    }

    /// Sends a frame of `bytes` at `at`.
    pub fn send(
        &self,
        way: &mut Direction,
        at: Time,
        bytes: usize,
        carriage: DeliveryGuarantee,
        draws: &mut RandomStream,
    ) -> FrameOutcome {
        way.sent += 1;
        let mut fare = FrameOutcome::default();
        let latency = self.latency(draws);
        let start = at.max(way.free_at);
        way.free_at = start + self.transmission(bytes, &mut fare);
        way.latency_min = Some(way.latency_min.unwrap_or(latency).min(latency));
        way.bytes += bytes as u64 + HEADER_BYTES;
        way.bytes_per_second = (bytes as u64 + HEADER_BYTES) * SECOND / (way.free_at - start).max(1);
        let mut arrives = way.free_at + latency;
        if self.added.iter().any(|(_, added)| matches!(added, Impairment::Slow(_))) {
            self.strike(&mut fare, |added| matches!(added, Impairment::Slow(_)));
        }
        let mut resend = RESEND_MIN.max(3 * latency);
        for attempt in 0.. {
            if !self.loses(way, draws, &mut fare) {
                break;
            }
            if (carriage == DeliveryGuarantee::Once && !self.is_healthy())
                || attempt == RESENDS_MAX
                || resend > RESEND_MAX
            {
                return fare;
            }
            way.burst_left = u64::from(way.burst_left).saturating_sub(resend / BURST_FRAME) as u32;
            arrives += resend;
            resend *= 2;
            if !self.is_healthy() {
                way.resent_until = way.resent_until.max(arrives);
            }
        }
        let reordered = self.share(draws, self.reorder_ppm, &mut fare, |added| match added {
            Impairment::Reorder(ppm) => Some(ppm),
            _ => None,
        });
        if reordered && carriage == DeliveryGuarantee::Once {
            arrives += latency + draws.below(latency.max(MILLISECOND) * 2);
        } else {
            arrives = arrives.max(way.last_arrival);
            way.last_arrival = arrives;
        }
        let doubled = self.share(draws, self.duplicate_ppm, &mut fare, |added| match added {
            Impairment::Duplicate(ppm) => Some(ppm),
            _ => None,
        });
        fare.again = (doubled && carriage == DeliveryGuarantee::Once)
            .then(|| arrives + draws.between(latency, latency + SECOND));
        fare.damaged = self.share(draws, 0, &mut fare, |added| match added {
            Impairment::Corrupt(ppm) => Some(ppm),
            _ => None,
        });
        fare.arrives = Some(arrives);
        fare
    }

    fn transmission(&self, bytes: usize, fare: &mut FrameOutcome) -> Time {
        let narrow = self.added.iter().filter_map(|(fault, added)| match added {
            Impairment::Narrow(bits) => Some((*bits, *fault)),
            _ => None,
        });
        let narrowest = narrow.min();
        let bandwidth = match narrowest {
            Some((bits, fault)) if self.bandwidth == 0 || bits < self.bandwidth => {
                fare.struck.push(fault);
                bits
            }
            _ => self.bandwidth,
        };
        if bandwidth == 0 { 0 } else { (bytes as u64 + HEADER_BYTES) * 8 * 1_000_000 / bandwidth.max(1) }
    }

    fn strike(&self, fare: &mut FrameOutcome, which: impl Fn(&Impairment) -> bool) {
        fare.struck.extend(self.added.iter().filter(|(_, added)| which(added)).map(|(fault, _)| *fault));
    }

    fn loses(&self, way: &mut Direction, draws: &mut RandomStream, fare: &mut FrameOutcome) -> bool {
        if way.burst_left > 0 {
            way.burst_left -= 1;
            self.strike(fare, |added| matches!(added, Impairment::Burst(..)));
            return true;
        }
        let mut lost = draws.happens(self.loss_ppm);
        let own = self.burst.map(|(share, length)| (None, share, length));
        let added = self.added.iter().filter_map(|(fault, added)| match added {
            Impairment::Burst(share, length) => Some((Some(*fault), *share, *length)),
            _ => None,
        });
        for (fault, share, length) in own.into_iter().chain(added) {
            if draws.happens(burst_start_ppm(share, length)) {
                way.burst_left = draws.exponential(u64::from(length)) as u32;
                fare.struck.extend(fault);
                lost = true;
            }
        }
        let mut struck = Vec::new();
        let before = lost;
        for (fault, added) in &self.added {
            if let Impairment::Loss(share) = added
                && draws.happens(*share)
            {
                struck.push(*fault);
            }
        }
        lost = before || !struck.is_empty();
        fare.struck.append(&mut struck);
        lost
    }

    fn share(
        &self,
        draws: &mut RandomStream,
        own: u32,
        fare: &mut FrameOutcome,
        which: impl Fn(Impairment) -> Option<u32>,
    ) -> bool {
        let mut happens = draws.happens(own);
        for (fault, added) in &self.added {
            if let Some(share) = which(*added)
                && draws.happens(share)
            {
                fare.struck.push(*fault);
                happens = true;
            }
        }
        happens
    }
}

/// The probability that a burst starts at a frame outside a burst, chosen so that bursts of mean `length` lose `share`
/// of all frames. Both are in parts per million.
fn burst_start_ppm(share: u32, length: u32) -> u32 {
    let all = 1_000_000;
    let share = u64::from(share);
    let begin = share * all / (u64::from(length.max(1)) * (all - share) + share);
    (begin as u32).max(u32::from(share > 0))
}

/// Applies a scenario's overrides to link parameters.
pub fn shaped(shape: LinkShape, overrides: &[LinkOverrides]) -> LinkShape {
    overrides.iter().fold(shape, |shape, over| over.over(shape))
}

fn drawn(latency: Latency, draws: &mut RandomStream) -> Time {
    let latency = match latency {
        Latency::Constant { mean } => mean.0,
        Latency::Uniform { min, max } => draws.between(min.0, max.0.max(min.0)),
        Latency::Exponential { min, mean } => min.0 + draws.exponential(mean.0.saturating_sub(min.0)),
        Latency::Normal { mean, deviation } => {
            let draw = draws.below(32) as usize;
            let away = NORMAL[draw % 16] * deviation.0 / 1_024;
            if draw < 16 { mean.0 + away } else { mean.0.saturating_sub(away) }
        }
    };
    latency.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::rng::{Purpose, RandomSource};
    use crate::scenario::{Preset, Region};

    fn plain() -> Link {
        Link::new(&Preset::Lan.link(Region::Europe, Region::Europe))
    }

    fn fares(link: &Link, carriage: DeliveryGuarantee) -> Vec<FrameOutcome> {
        let mut way = Direction::default();
        let mut draws = RandomSource::new(3).stream(Purpose::Latency, 0, 0);
        (0..10_000).map(|frame| link.send(&mut way, frame * SECOND, 100, carriage, &mut draws)).collect()
    }

    #[test]
    fn impairments_match_their_rates_and_are_attributed_to_their_faults() {
        type Seen = fn(&FrameOutcome) -> bool;
        let rows: [(Impairment, Seen); 5] = [
            (Impairment::Loss(100_000), |fare| fare.arrives.is_none()),
            (Impairment::Burst(100_000, 5), |fare| fare.arrives.is_none()),
            (Impairment::Duplicate(100_000), |fare| fare.again.is_some()),
            (Impairment::Reorder(100_000), |fare| !fare.struck.is_empty()),
            (Impairment::Corrupt(100_000), |fare| fare.damaged),
        ];
        for (added, seen) in rows {
            let mut link = plain();
            link.added.push((7, added));
            let fares = fares(&link, DeliveryGuarantee::Once);
            let hits = fares.iter().filter(|fare| seen(fare)).count();
            assert!((700..1_300).contains(&hits), "{added:?}: {hits}");
            assert!(fares.iter().filter(|fare| seen(fare)).all(|fare| fare.struck.contains(&7)), "{added:?}");
        }
    }

    #[test]
    fn burst_loss_matches_any_configured_rate() {
        let rows = [(100_000, 900, 1_300), (500_000, 4_500, 5_800), (1_000_000, 10_000, 10_000)];
        for (share, least, most) in rows {
            let mut link = plain();
            link.added.push((7, Impairment::Burst(share, 5)));
            let lost =
                fares(&link, DeliveryGuarantee::Once).iter().filter(|fare| fare.arrives.is_none()).count();
            assert!((least..=most).contains(&lost), "{share}: {lost}");
        }
    }

    #[test]
    fn a_stream_loses_nothing_and_keeps_its_order() {
        let mut link = plain();
        link.added.push((0, Impairment::Loss(200_000)));
        link.added.push((1, Impairment::Reorder(500_000)));
        let arrivals: Vec<Time> =
            fares(&link, DeliveryGuarantee::Stream).into_iter().filter_map(|fare| fare.arrives).collect();
        assert!(arrivals.len() >= 9_999);
        assert!(arrivals.is_sorted());
    }

    #[test]
    fn low_bandwidth_delays_frames() {
        let mut link = plain();
        link.added.push((0, Impairment::Narrow(8_000)));
        let mut way = Direction::default();
        let mut draws = RandomSource::new(3).stream(Purpose::Latency, 0, 0);
        let fare = link.send(&mut way, 0, 940, DeliveryGuarantee::Stream, &mut draws);
        assert!(fare.arrives.unwrap() >= SECOND, "{fare:?}");
    }
}
