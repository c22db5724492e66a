//! Tracks outbound and inbound sync requests.
//!
//! Each outbound request gets exactly one response event. An inbound request holds its slot until its response is sent
//! or abandoned, so a peer cannot exceed its share.

use std::collections::{BTreeMap, BTreeSet};

use libp2p::PeerId;
use libp2p::request_response::{
    Behaviour, Event as ExchangeEvent, InboundRequestId, Message, OutboundFailure, OutboundRequestId,
    ResponseChannel,
};
use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

use super::framing::{Frame, FrameCodec};
use crate::network::event::{Event, Offence, RequestFailure};
use crate::network::event_backlog::Outbox;
use crate::network::limits::{
    INBOUND_REQUESTS_MAX, INBOUND_REQUESTS_PER_PEER_MAX, OUTBOUND_REQUESTS_MAX,
    OUTBOUND_REQUESTS_PER_PEER_MAX, REQUEST_TIMEOUT, STALL_TIMEOUT,
};
use crate::network::liveness::transfer_progress::Transfers;
use crate::network::peer_id;
use crate::network::stats::counters::SharedCounters;

type Exchange = Behaviour<FrameCodec>;

/// The requests in flight.
pub(crate) struct Requests {
    outbound: BTreeMap<OutboundRequestId, OutboundRequest>,
    inbound: BTreeMap<u64, InboundRequest>,
    inbound_ids: BTreeMap<InboundRequestId, u64>,
    next_inbound_id: u64,
    /// The connected peers that read compressed frames.
    decompressing: BTreeSet<AuthorKey>,
    counters: SharedCounters,
}

/// An outbound request.
struct OutboundRequest {
    peer: AuthorKey,
    id: u64,
    sent_at: Instant,
}

/// An inbound request.
struct InboundRequest {
    peer: AuthorKey,
    /// `None` once the response is being sent or the request is declined.
    channel: Option<ResponseChannel<Frame>>,
    received_at: Instant,
}

impl Requests {
    pub(crate) fn new(counters: SharedCounters) -> Self {
        Self {
            outbound: BTreeMap::new(),
            inbound: BTreeMap::new(),
            inbound_ids: BTreeMap::new(),
            next_inbound_id: 1,
            decompressing: BTreeSet::new(),
            counters,
        }
    }

    pub(crate) fn set_decompresses(&mut self, peer: AuthorKey, decompresses: bool) {
        if decompresses {
            self.decompressing.insert(peer)
        } else {
            self.decompressing.remove(&peer)
        };
    }

    fn frame(&self, peer: AuthorKey, body: Vec<u8>) -> Frame {
        if self.decompressing.contains(&peer) { Frame::Compressible(body) } else { Frame::new(body) }
    }

    /// Sends a request. Returns the response event if it fails immediately.
    pub(crate) fn send(
        &mut self,
        exchange: &mut Exchange,
        peer: AuthorKey,
        id: u64,
        body: Vec<u8>,
    ) -> Option<Event> {
        let fail = |failure| Some(Event::Response { peer, id, result: Err(failure) });
        let target = peer_id::peer_id(&peer);
        if !exchange.is_connected(&target) {
            return fail(RequestFailure::NotConnected);
        }
        let with_peer = self.outbound.values().filter(|outbound| outbound.peer == peer).count();
        if self.outbound.len() >= OUTBOUND_REQUESTS_MAX || with_peer >= OUTBOUND_REQUESTS_PER_PEER_MAX {
            return fail(RequestFailure::Busy);
        }
        let request = exchange.send_request(&target, self.frame(peer, body));
        self.outbound.insert(request, OutboundRequest { peer, id, sent_at: Instant::now() });
        None
    }

    /// Responds to request `id` from `peer`, if it is still pending.
    pub(crate) fn respond(&mut self, exchange: &mut Exchange, peer: AuthorKey, id: u64, body: Vec<u8>) {
        let waiting = self.inbound.get_mut(&id).filter(|inbound| inbound.peer == peer);
        let Some(channel) = waiting.and_then(|inbound| inbound.channel.take()) else {
            tracing::debug!(event = "answer_late", %peer, id, "a response was too late to send");
            return;
        };
        if exchange.send_response(channel, self.frame(peer, body)).is_err() {
            tracing::debug!(event = "answer_late", %peer, id, "a response was too late to send");
        }
    }

    /// Drops request `id` from `peer` without a response. Its slot is freed when the stream closes.
    pub(crate) fn decline(&mut self, peer: AuthorKey, id: u64) {
        let waiting = self.inbound.get_mut(&id).filter(|inbound| inbound.peer == peer);
        if let Some(inbound) = waiting {
            inbound.channel = None;
        }
    }

    /// Fails the outbound requests that have made no progress, and declines the inbound ones that got no response.
    pub(crate) fn expire(&mut self, now: Instant, transfers: &Transfers, outbox: &mut Outbox) {
        self.outbound.retain(|_, &mut OutboundRequest { peer, id, sent_at }| {
            let progress = transfers.progressed_at(&peer).filter(|at| *at > sent_at);
            let is_stalled = now >= progress.map_or(sent_at + REQUEST_TIMEOUT, |at| at + STALL_TIMEOUT);
            if is_stalled {
                outbox.send_essential(Event::Response { peer, id, result: Err(RequestFailure::Timeout) });
            }
            !is_stalled
        });
        for inbound in
            self.inbound.values_mut().filter(|inbound| now >= inbound.received_at + REQUEST_TIMEOUT)
        {
            inbound.channel = None;
        }
    }

    /// Fails all outbound requests, at shutdown.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Event> + use<> {
        let failed = |OutboundRequest { peer, id, .. }| Event::Response {
            peer,
            id,
            result: Err(RequestFailure::Disconnected),
        };
        std::mem::take(&mut self.outbound).into_values().map(failed)
    }

    /// Handles an event from the sync streams.
    pub(crate) fn handle_event(&mut self, event: ExchangeEvent<Frame, Frame>, outbox: &mut Outbox) {
        match event {
            ExchangeEvent::Message { peer, message, .. } => match message {
                Message::Request { request_id, request, channel } => {
                    self.on_request(&peer, request_id, request, channel, outbox);
                }
                Message::Response { request_id, response } => {
                    self.on_response(request_id, response, outbox);
                }
            },
            ExchangeEvent::OutboundFailure { request_id, error, .. } => {
                self.finish_outbound(request_id, Err(failure(error)), outbox);
            }
            ExchangeEvent::InboundFailure { request_id, .. }
            | ExchangeEvent::ResponseSent { request_id, .. } => self.release_inbound(request_id),
        }
    }

    fn on_request(
        &mut self,
        peer: &PeerId,
        request: InboundRequestId,
        frame: Frame,
        channel: ResponseChannel<Frame>,
        outbox: &mut Outbox,
    ) {
        let Some(peer) = peer_id::author_key(peer) else {
            return;
        };
        let body = match frame {
            Frame::Whole(body, _) | Frame::Compressible(body) => body,
            Frame::Oversized(bytes) => return self.report_oversized(peer, bytes, outbox),
            Frame::OverBudget => return self.counters.requests_no_room.increment(),
        };
        let of_peer = self.inbound.values().filter(|waiting| waiting.peer == peer).count();
        if self.inbound.len() >= INBOUND_REQUESTS_MAX || of_peer >= INBOUND_REQUESTS_PER_PEER_MAX {
            return self.counters.requests_no_room.increment();
        }
        let id = self.next_inbound_id;
        self.next_inbound_id += 1;
        if !outbox.offer(Event::Request { peer, id, body }) {
            return self.counters.requests_no_room.increment();
        }
        self.counters.requests_delivered.increment();
        self.inbound.insert(id, InboundRequest { peer, channel: Some(channel), received_at: Instant::now() });
        self.inbound_ids.insert(request, id);
    }

    fn on_response(&mut self, request: OutboundRequestId, frame: Frame, outbox: &mut Outbox) {
        let result = match frame {
            Frame::Whole(body, _) | Frame::Compressible(body) => Ok(body),
            Frame::OverBudget => Err(RequestFailure::Overloaded),
            Frame::Oversized(bytes) => {
                if let Some(outbound) = self.outbound.get(&request) {
                    self.report_oversized(outbound.peer, bytes, outbox);
                }
                Err(RequestFailure::Oversized(bytes))
            }
        };
        self.finish_outbound(request, result, outbox);
    }

    fn finish_outbound(
        &mut self,
        request: OutboundRequestId,
        result: Result<Vec<u8>, RequestFailure>,
        outbox: &mut Outbox,
    ) {
        if let Some(OutboundRequest { peer, id, .. }) = self.outbound.remove(&request) {
            outbox.send_essential(Event::Response { peer, id, result });
        }
    }

    fn report_oversized(&self, peer: AuthorKey, bytes: usize, outbox: &mut Outbox) {
        self.counters.frames_oversized.increment();
        tracing::debug!(event = "oversized_frame", %peer, bytes, "a peer sent an oversized frame");
        outbox.send_best_effort(Event::Offence { peer, offence: Offence::OversizedFrame { bytes } });
    }

    fn release_inbound(&mut self, request: InboundRequestId) {
        if let Some(id) = self.inbound_ids.remove(&request) {
            self.inbound.remove(&id);
        }
    }
}

fn failure(error: OutboundFailure) -> RequestFailure {
    match error {
        OutboundFailure::DialFailure => RequestFailure::NotConnected,
        OutboundFailure::Timeout => RequestFailure::Timeout,
        OutboundFailure::ConnectionClosed => RequestFailure::Disconnected,
        OutboundFailure::UnsupportedProtocols => RequestFailure::Unsupported,
        // The peer closed the stream without a complete response.
        OutboundFailure::Io(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            RequestFailure::Declined
        }
        OutboundFailure::Io(error) => RequestFailure::Stream(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::network::stats::counters::register_counters;

    /// The second at which a request fails, if 8 kB arrive in each of its first seconds.
    fn fails_after(transfer_seconds: u64) -> Option<u64> {
        let counters = register_counters(&mut crate::monitoring::metrics::Registry::default());
        let (sender, events) = std::sync::mpsc::channel();
        let mut outbox = Outbox::new(
            Box::new(move |event| sender.send(event).map_err(|lost| Box::new(lost.0))),
            counters.clone(),
        );
        let mut requests = Requests::new(counters);
        let mut transfers = Transfers::default();
        let peer = AuthorKey([1; 32]);
        let sent_at = Instant::now();
        let request =
            Exchange::new([], Default::default()).send_request(&PeerId::random(), Frame::new(Vec::new()));
        requests.outbound.insert(request, OutboundRequest { peer, id: 7, sent_at });
        (0..300).find(|second| {
            let now = sent_at + Duration::from_secs(*second);
            transfers.count(peer, 8_000 * transfer_seconds.min(*second), now);
            requests.expire(now, &transfers, &mut outbox);
            events.try_recv() == Ok(Event::Response { peer, id: 7, result: Err(RequestFailure::Timeout) })
        })
    }

    #[test]
    fn a_request_times_out_only_without_progress() {
        assert_eq!([0, 130, 300].map(fails_after), [Some(20), Some(190), None]);
    }
}
