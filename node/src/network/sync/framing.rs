//! Framing for anti-entropy messages. Each request uses its own stream. A frame is a length (u32, big endian) followed
//! by the body. If the length's top bit is set, the body is compressed with DEFLATE (RFC 1951).
//!
//! An oversized frame is reported without being read. The memory budget is charged as bytes arrive, not for the
//! announced length, so a peer cannot allocate or reserve memory without sending data. Each connection's requests can
//! use only part of the budget. Decoding and rate limits are handled elsewhere.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use futures::prelude::*;
use libp2p::StreamProtocol;
use libp2p::request_response::Codec;
use starling_crdt::base::limits::SYNC_FRAME_BYTES_MAX;

use crate::network::limits::{REQUEST_BYTES_MAX, REQUEST_BYTES_PER_CONNECTION_MAX, RESPONSE_BYTES_MAX};

/// The protocol name of sync streams.
pub(crate) const SYNC_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/exchange/0");

/// Announced by a node that reads compressed frames. Offering it for each stream would cost a round trip.
pub(crate) const DEFLATE_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/deflate/0");

const COMPRESSED_FLAG: u32 = 1 << 31;
/// A smaller body is not compressed.
const COMPRESSED_BYTES_MIN: usize = 1024;

/// The first bytes of a frame are not charged to the budget. Otherwise a peer could reserve budget by sending only a
/// length.
const UNCHARGED_BYTES: usize = 4 * 1024;
/// Maximum bytes charged and read in one step.
const READ_STEP_BYTES: usize = 64 * 1024;
/// A body up to this size is written together with its length, in one write.
const SINGLE_WRITE_BYTES_MAX: usize = 16 * 1024;

/// A frame to send, or the result of reading one.
#[derive(Debug)]
pub(crate) enum Frame {
    /// The complete body, and the budget that it holds until it is consumed.
    Whole(Vec<u8>, Reservation),
    /// A body to send, compressed if that makes it smaller.
    Compressible(Vec<u8>),
    /// The announced or the decompressed length exceeds the frame size limit.
    Oversized(usize),
    /// The receive budget is exhausted.
    OverBudget,
}

impl Frame {
    /// A frame to send.
    pub(crate) fn new(body: Vec<u8>) -> Self {
        Self::Whole(body, Reservation::default())
    }
}

/// A limit on buffered bytes, shared by all clones.
#[derive(Debug, Clone)]
struct Budget {
    used: Arc<AtomicUsize>,
    limit: usize,
    /// The parent budget.
    parent: Option<Arc<Budget>>,
}

impl Budget {
    fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit, parent: None }
    }

    /// Creates a child budget, whose bytes also count against this one.
    fn child(&self, limit: usize) -> Self {
        Self { used: Arc::default(), limit, parent: Some(Arc::new(self.clone())) }
    }

    /// Reserves `more` bytes. Returns false and reserves nothing if they are not available.
    fn try_reserve(&self, more: usize) -> bool {
        let taken = self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            used.checked_add(more).filter(|used| *used <= self.limit)
        });
        if taken.is_err() {
            return false;
        }
        let has_capacity = self.parent.as_ref().is_none_or(|parent| parent.try_reserve(more));
        if !has_capacity {
            self.used.fetch_sub(more, Ordering::Relaxed);
        }
        has_capacity
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(parent) = &self.parent {
            parent.release(bytes);
        }
    }
}

/// Bytes reserved from a [`Budget`] and released on drop.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    budget: Option<Budget>,
    bytes: usize,
}

impl Reservation {
    fn of(budget: &Budget) -> Self {
        Self { budget: Some(budget.clone()), bytes: 0 }
    }

    /// Reserves `more` bytes. Returns false and reserves nothing if they are not available.
    fn grow(&mut self, more: usize) -> bool {
        let Some(budget) = &self.budget else {
            return true;
        };
        let taken = budget.try_reserve(more);
        if taken {
            self.bytes += more;
        }
        taken
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            budget.release(self.bytes);
        }
    }
}

/// Reads and writes frames.
#[derive(Debug)]
pub(crate) struct FrameCodec {
    requests: Budget,
    responses: Budget,
}

/// The behaviour clones the codec for each connection, which clones it again for each stream. The first clone therefore
/// gets a per-connection request budget, and its clones share that budget.
impl Clone for FrameCodec {
    fn clone(&self) -> Self {
        let requests = match self.requests.parent {
            None => self.requests.child(REQUEST_BYTES_PER_CONNECTION_MAX),
            Some(_) => self.requests.clone(),
        };
        Self { requests, responses: self.responses.clone() }
    }
}

impl Default for FrameCodec {
    fn default() -> Self {
        Self { requests: Budget::new(REQUEST_BYTES_MAX), responses: Budget::new(RESPONSE_BYTES_MAX) }
    }
}

async fn read_frame<T>(budget: &Budget, io: &mut T) -> io::Result<Frame>
where
    T: AsyncRead + Unpin + Send,
{
    let mut length = [0; 4];
    io.read_exact(&mut length).await?;
    let header = u32::from_be_bytes(length);
    let length = (header & !COMPRESSED_FLAG) as usize;
    if length > SYNC_FRAME_BYTES_MAX {
        return Ok(Frame::Oversized(header as usize));
    }
    let mut reservation = Reservation::of(budget);
    let mut body = Vec::new();
    while body.len() < length {
        let start = body.len();
        // Reserve at most as much as has already arrived, so that a stalled frame holds little budget.
        let step = (length - start).min(start.clamp(UNCHARGED_BYTES, READ_STEP_BYTES));
        if start > 0 && !reservation.grow(step) {
            return Ok(Frame::OverBudget);
        }
        body.resize(start + step, 0);
        io.read_exact(&mut body[start..]).await?;
    }
    if header & COMPRESSED_FLAG != 0 {
        return decompress(&body, budget);
    }
    Ok(Frame::Whole(body, reservation))
}

/// Decompresses a body, within the frame size limit and the budget.
fn decompress(compressed: &[u8], budget: &Budget) -> io::Result<Frame> {
    let mut decoder = DeflateDecoder::new(compressed);
    let mut body = Vec::new();
    let mut reservation = Reservation::of(budget);
    loop {
        match decoder.by_ref().take(READ_STEP_BYTES as u64).read_to_end(&mut body)? {
            0 => return Ok(Frame::Whole(body, reservation)),
            _ if body.len() > SYNC_FRAME_BYTES_MAX => return Ok(Frame::Oversized(body.len())),
            step if !reservation.grow(step) => return Ok(Frame::OverBudget),
            _ => {}
        }
    }
}

/// Returns the header's flag and the bytes to send.
fn compress(body: Vec<u8>) -> io::Result<(u32, Vec<u8>)> {
    if body.len() < COMPRESSED_BYTES_MIN {
        return Ok((0, body));
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(&body)?;
    let compressed = encoder.finish()?;
    Ok(if compressed.len() < body.len() { (COMPRESSED_FLAG, compressed) } else { (0, body) })
}

async fn write_frame<T>(io: &mut T, frame: Frame) -> io::Result<()>
where
    T: AsyncWrite + Unpin + Send,
{
    let (flag, body) = match frame {
        Frame::Whole(body, _reservation) => (0, body),
        Frame::Compressible(body) => compress(body)?,
        Frame::Oversized(_) | Frame::OverBudget => {
            return Err(io::Error::other("only whole frames are sent"));
        }
    };
    let length = (u32::try_from(body.len()).map_err(io::Error::other)? | flag).to_be_bytes();
    if body.len() <= SINGLE_WRITE_BYTES_MAX {
        return io.write_all(&[&length, body.as_slice()].concat()).await;
    }
    io.write_all(&length).await?;
    io.write_all(&body).await
}

impl Codec for FrameCodec {
    type Protocol = StreamProtocol;
    type Request = Frame;
    type Response = Frame;

    async fn read_request<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Frame>
    where
        T: AsyncRead + Unpin + Send,
    {
        read_frame(&self.requests, io).await
    }

    async fn read_response<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Frame>
    where
        T: AsyncRead + Unpin + Send,
    {
        read_frame(&self.responses, io).await
    }

    async fn write_request<T>(&mut self, _: &StreamProtocol, io: &mut T, request: Frame) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_frame(io, request).await
    }

    async fn write_response<T>(&mut self, _: &StreamProtocol, io: &mut T, response: Frame) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_frame(io, response).await
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;

    fn sent(body: Vec<u8>) -> Vec<u8> {
        let mut wire = Vec::new();
        block_on(write_frame(&mut wire, Frame::new(body))).expect("a Vec takes every byte");
        wire
    }

    fn read(wire: &[u8], limit: usize) -> io::Result<Frame> {
        block_on(read_frame(&Budget::new(limit), &mut &wire[..]))
    }

    #[test]
    fn frames_of_every_size_round_trip() {
        let sizes = [0, 1, SINGLE_WRITE_BYTES_MAX, SINGLE_WRITE_BYTES_MAX + 1, SYNC_FRAME_BYTES_MAX];
        for size in sizes {
            let body: Vec<u8> = (0..size).map(|n| n as u8).collect();
            let frame = read(&sent(body.clone()), REQUEST_BYTES_MAX).expect("whole");
            assert!(matches!(frame, Frame::Whole(read, _) if read == body), "{size}");
        }
    }

    #[test]
    fn a_frame_over_the_limit_is_reported_by_its_length_alone() {
        let announced = SYNC_FRAME_BYTES_MAX + 1;
        let wire = u32::try_from(announced).expect("fits").to_be_bytes();
        let frame = read(&wire, REQUEST_BYTES_MAX).expect("reported");
        assert!(matches!(frame, Frame::Oversized(bytes) if bytes == announced));
    }

    #[test]
    fn a_compressed_frame_round_trips_within_the_limit_and_the_budget() {
        let compressed = |size| {
            let mut wire = Vec::new();
            block_on(write_frame(&mut wire, Frame::Compressible(vec![7; size])))
                .expect("a Vec takes every byte");
            wire
        };
        let largest = compressed(SYNC_FRAME_BYTES_MAX);
        assert!(largest.len() < SYNC_FRAME_BYTES_MAX / 50);
        let whole = read(&largest, REQUEST_BYTES_MAX).expect("whole");
        assert!(matches!(whole, Frame::Whole(body, _) if body == vec![7; SYNC_FRAME_BYTES_MAX]));
        assert!(matches!(read(&largest, SYNC_FRAME_BYTES_MAX / 2), Ok(Frame::OverBudget)));
        let bomb = compressed(2 * SYNC_FRAME_BYTES_MAX);
        assert!(matches!(read(&bomb, REQUEST_BYTES_MAX), Ok(Frame::Oversized(_))));
        assert_eq!(compressed(COMPRESSED_BYTES_MIN - 1), sent(vec![7; COMPRESSED_BYTES_MIN - 1]));
    }

    #[test]
    fn a_compressed_frame_has_its_documented_form() {
        // One final stored block with the byte 7.
        let wire = [0x80, 0, 0, 6, 1, 1, 0, 0xfe, 0xff, 7];
        assert!(matches!(read(&wire, REQUEST_BYTES_MAX), Ok(Frame::Whole(body, _)) if body == [7]));
        assert!(read(&[0x80, 0, 0, 2, 0xff, 0xff], REQUEST_BYTES_MAX).is_err());
    }

    #[test]
    fn a_truncated_frame_is_an_error() {
        let wire = sent(vec![7; 100]);
        for length in 0..wire.len() {
            assert!(read(&wire[..length], REQUEST_BYTES_MAX).is_err(), "{length}");
        }
    }

    #[test]
    fn the_budget_bounds_buffered_bytes_and_is_released() {
        let budget = Budget::new(150_000);
        let wire = sent(vec![7; 100_000]);
        let held = block_on(read_frame(&budget, &mut &wire[..])).expect("read");
        assert!(matches!(held, Frame::Whole(..)));
        let second = block_on(read_frame(&budget, &mut &wire[..])).expect("read");
        assert!(matches!(second, Frame::OverBudget));
        drop((held, second));
        let third = block_on(read_frame(&budget, &mut &wire[..])).expect("read");
        assert!(matches!(third, Frame::Whole(..)));
    }

    #[test]
    fn a_stalled_frame_holds_budget_in_proportion_to_bytes_received() {
        let budget = Budget::new(REQUEST_BYTES_MAX);
        for arrived in [0, 1, UNCHARGED_BYTES, 10_000, 1_000_000] {
            let mut wire = sent(vec![7; SYNC_FRAME_BYTES_MAX]);
            wire.truncate(4 + arrived);
            let begun: io::Result<Vec<u8>> = Ok(wire);
            let mut io = stream::iter([begun]).chain(stream::pending()).into_async_read();
            let mut reading = Box::pin(read_frame(&budget, &mut io));
            assert!(reading.as_mut().now_or_never().is_none(), "the rest is missing");
            let held = budget.used.load(Ordering::Relaxed);
            assert!(held <= 2 * arrived, "{held} bytes for {arrived}");
        }
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn one_connection_cannot_exhaust_the_request_budget() {
        let behaviour = FrameCodec::default();
        let one = behaviour.clone();
        let two = behaviour.clone();
        let wire = sent(vec![7; SYNC_FRAME_BYTES_MAX]);
        let read = |connection: &FrameCodec| {
            let stream = connection.clone();
            block_on(read_frame(&stream.requests, &mut &wire[..])).expect("read")
        };
        let held: Vec<Frame> = (0..3).map(|_| read(&one)).collect();
        assert!(matches!(held[..], [Frame::Whole(..), Frame::Whole(..), Frame::OverBudget]), "two fit");
        assert!(matches!(read(&two), Frame::Whole(..)));
        drop(held);
        assert!(matches!(read(&one), Frame::Whole(..)));
        assert_eq!(behaviour.requests.used.load(Ordering::Relaxed), 0);
    }
}
