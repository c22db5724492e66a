//! Packs this node's new deltas into gossip payloads.

use super::{FRAME_DELTAS_MAX, Frame};
use crate::base::feature::Release;
use crate::base::id::{SpaceId, Topic};
use crate::base::limits::GOSSIP_BYTES_MAX;
use crate::base::seal::EpochKey;
use crate::history::delta::VerifiedDelta;
use crate::history::incarnation::Incarnation;
use crate::protocol::sync::confirm::PushedRequest;

/// Only for 0.8.0: it cannot decode a frame with more.
const PREVIOUS_FRAME_DELTAS_MAX: usize = 16;

/// Deltas that can share frames.
pub(crate) struct Outgoing {
    pub(crate) space: SpaceId,
    pub(crate) topic: Topic,
    pub(crate) key: EpochKey,
    /// The oldest release that may receive them.
    pub(crate) release_min: Release,
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) deltas: Vec<VerifiedDelta>,
    /// They follow the last delta, the first of them in its frame.
    pub(crate) requests: Vec<PushedRequest>,
}

impl Outgoing {
    /// Adds `self` to a queue, as part of its last element if the two can share frames.
    pub(crate) fn append_to(self, queue: &mut Vec<Self>) {
        let fits = |last: &&mut Self| {
            (last.topic, last.release_min, &last.incarnation)
                == (self.topic, self.release_min, &self.incarnation)
        };
        match queue.last_mut().filter(fits) {
            Some(last) => {
                last.deltas.extend(self.deltas);
                last.requests.extend(self.requests);
            }
            None => queue.push(self),
        }
    }

    fn deltas_max(&self) -> usize {
        if self.release_min > Release::PREVIOUS { FRAME_DELTAS_MAX } else { PREVIOUS_FRAME_DELTAS_MAX }
    }

    /// Returns false if these deltas are sure to need several frames.
    fn may_fit(&self, deltas: &[VerifiedDelta]) -> bool {
        deltas.len() <= self.deltas_max()
            && deltas.iter().map(VerifiedDelta::bytes).sum::<usize>() < GOSSIP_BYTES_MAX
    }

    /// Returns true if further deltas would save no frame.
    pub(crate) fn is_full(&self) -> bool {
        self.deltas.len() == self.deltas_max() || !self.may_fit(&self.deltas)
    }

    /// The encrypted frames, in order.
    pub(crate) fn into_payloads(mut self) -> Vec<Vec<u8>> {
        let mut payloads = Vec::new();
        let mut requests = std::mem::take(&mut self.requests).into_iter().map(Box::new);
        let mut groups = self.deltas.chunks(self.deltas_max()).peekable();
        while let Some(deltas) = groups.next() {
            self.pack(deltas, groups.peek().map_or_else(|| requests.next(), |_| None), &mut payloads);
        }
        requests.for_each(|request| self.pack(&[], Some(request), &mut payloads));
        payloads
    }

    /// Halves the deltas until they fit. One that is too large alone is announced. A request that is too large alone is
    /// dropped, and its waits then ask as they do for a lost frame.
    fn pack(
        &self,
        deltas: &[VerifiedDelta],
        request: Option<Box<PushedRequest>>,
        payloads: &mut Vec<Vec<u8>>,
    ) {
        let incarnation = || self.incarnation.clone();
        let frame = || match deltas {
            [only] if request.is_none() => {
                Frame::Delta { incarnation: incarnation(), delta: only.delta().clone() }
            }
            _ => Frame::Deltas(
                incarnation(),
                deltas.iter().map(|it| it.delta().clone()).collect(),
                request.clone(),
            ),
        };
        let payload = self.may_fit(deltas).then(|| frame().seal(&self.key));
        match (payload.filter(|payload| payload.len() <= GOSSIP_BYTES_MAX), deltas) {
            (Some(payload), _) => payloads.push(payload),
            (None, []) => {}
            (None, [only]) if request.is_none() => {
                let frame =
                    Frame::Announcement { incarnation: incarnation(), announcement: only.announcement() };
                payloads.push(frame.seal(&self.key));
            }
            (None, _) => {
                let (first, rest) = deltas.split_at(deltas.len().div_ceil(2));
                self.pack(first, None, payloads);
                self.pack(rest, request, payloads);
            }
        }
    }
}
