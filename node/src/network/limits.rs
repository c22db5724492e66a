//! Limits of the network layer that are not protocol limits, each with its reason and its behaviour when reached.

use std::num::NonZeroU8;
use std::time::Duration;

use starling_crdt::base::limits::{INBOX_INPUTS_MAX, SYNC_FRAME_BYTES_MAX};

/// Maximum queued data commands (publish, request). Beyond it `send` fails as full. The swarm handles a command in
/// microseconds, so a full queue means that the machine is overloaded.
pub(crate) const DATA_COMMANDS_MAX: usize = 4_096;
/// Maximum bytes in queued data commands.
pub(crate) const DATA_COMMANDS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum queued control commands (subscribe, dial, block and so on). They have a separate quota, so that a flood of
/// data cannot stop an operator from blocking a peer.
pub(crate) const CONTROL_COMMANDS_MAX: usize = 4_096;
/// Maximum essential events buffered while the driver's inbox is full. Beyond it the swarm pauses, and flow control
/// slows the peers.
pub(crate) const BACKLOG_EVENTS_MAX: usize = 1_024;
/// Retry interval for delivering events to a full driver.
pub(crate) const BACKLOG_RETRY: Duration = Duration::from_millis(5);

/// Maximum gossip messages per peer awaiting a verdict. Further ones are ignored, and anti-entropy recovers them. This
/// is half of the driver's inbox. With `GOSSIP_PENDING_RESERVED` a peer's gossip takes at most 9/16, which leaves 7/16
/// for other peers.
pub(crate) const GOSSIP_PENDING_PER_PEER_MAX: usize = INBOX_INPUTS_MAX / 2;
/// Additional per-peer quota, reserved for topics on which the peer has few pending messages.
pub(crate) const GOSSIP_PENDING_RESERVED: usize = INBOX_INPUTS_MAX / 16;
/// A topic may use the reserved quota while the peer has fewer pending messages on it than this. The value exceeds what
/// a person writes by hand while a flood drains.
pub(crate) const GOSSIP_PENDING_QUIET_TOPIC_MAX: usize = 64;
/// Maximum topics that one node registers in the directory. Further ones are not listed, and not stored for a peer.
pub(crate) const TOPICS_MAX: usize = 100;

/// Maximum bytes of pushed gossip queued for one peer and priority: the heartbeats of all spaces, twice. Beyond it messages are
/// dropped and the peer is reported as slow.
pub(crate) const PUSH_QUEUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Size at which a batch takes no further packet. Urgent packets wait behind one batch.
pub(crate) const PUSH_STREAM_BATCH_BYTES: usize = 16 * 1024;
/// Bulk data that stays queued for this long shows a slow link.
pub(crate) const PUSH_BULK_DELAY_MAX: Duration = Duration::from_secs(2);
/// The same for urgent packets. Most of them are superseded within this time.
pub(crate) const PUSH_URGENT_DELAY_MAX: Duration = Duration::from_secs(30);
/// Maximum bytes of one topic that stay queued for a slow link. A longer backlog is dropped, because a sync sends it
/// compressed and does not delay confirmations.
pub(crate) const PUSH_SLOW_BACKLOG_BYTES_MAX: usize = 16 * 1024;
/// Maximum size of a batch on a stream, which allows for the largest last message. A larger one closes the stream.
pub(crate) const PUSH_BATCH_BYTES_MAX: usize = 128 * 1024;

/// Maximum outbound requests in flight to one peer. Further requests fail as busy.
pub(crate) const OUTBOUND_REQUESTS_PER_PEER_MAX: usize =
    starling_crdt::base::limits::REQUESTS_IN_FLIGHT_PER_PEER_MAX;
/// Maximum outbound requests in flight to all peers.
pub(crate) const OUTBOUND_REQUESTS_MAX: usize = starling_crdt::base::limits::REQUESTS_IN_FLIGHT_MAX;
/// Maximum inbound requests in progress from one peer. Further requests are dropped. It exceeds the outbound limit,
/// because the requester can see a response before the responder has released its slot.
pub(crate) const INBOUND_REQUESTS_PER_PEER_MAX: usize = 24;
/// Maximum inbound requests in progress from all peers.
pub(crate) const INBOUND_REQUESTS_MAX: usize = 256;
/// Maximum sync streams on one connection, in both directions.
pub(crate) const SYNC_STREAMS_MAX: usize = OUTBOUND_REQUESTS_PER_PEER_MAX + INBOUND_REQUESTS_PER_PEER_MAX + 8;
/// Receive budget for requests, in bytes. A request that would exceed it is dropped.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// One connection's share of that budget: two maximum-size frames. A peer sends its requests in sequence.
pub(crate) const REQUEST_BYTES_PER_CONNECTION_MAX: usize = 2 * SYNC_FRAME_BYTES_MAX;
/// Receive budget for responses, in bytes. A response that would exceed it is dropped. It is separate so that peers'
/// requests cannot starve this node's anti-entropy.
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
const _: () = assert!(REQUEST_BYTES_MAX > 16 * SYNC_FRAME_BYTES_MAX);
/// Timeout of a request during which no transfer with its peer makes progress. Also the time in
/// which this node must begin a response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout from the last progress. Noise delivers up to 64 KiB at once, which takes 20 s on a shared link of 64 kbit/s.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a request whatever the progress. A link of 16 kbit/s carries the largest change within it.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Maximum unsent bytes in a TCP socket. Pings and confirmations wait behind them, for 2 s at 64 kbit/s. Data that is
/// sent and not yet acknowledged does not count.
pub(crate) const UNSENT_BYTES_MAX: u32 = 16 * 1024;
/// Maximum bytes buffered in Noise above that socket, and in one Yamux frame. A response takes several frames, and each
/// waits behind one frame of every busy stream.
pub(crate) const UNFLUSHED_BYTES_MAX: usize = 4 * 1024;

/// Maximum dials in progress. Further dials fail with "too many".
pub(crate) const DIALS_MAX: usize = 64;
/// Maximum addresses per dial. The rest are ignored.
pub(crate) const DIAL_ADDRESSES_MAX: usize = 32;
/// Addresses tried concurrently in one dial: all of them, so that unresponsive ones do not delay a working one.
pub(crate) const DIAL_CONCURRENCY: NonZeroU8 = NonZeroU8::MAX;
/// Timeout for connecting and authenticating at one address.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of that for opening a stream. It ends first, so that the error names the hop that was silent.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_millis(9_500);
/// Maximum pending connections in each direction.
pub(crate) const CONNECTIONS_PENDING_MAX: u32 = 64;
/// Maximum directory registrations stored for peers, about 300 bytes each. Beyond it, the oldest registration of the
/// peer with the most is evicted.
pub(crate) const REGISTRATIONS_MAX: usize = 4_096;
/// Lifetime of a registration unless it is renewed.
pub(crate) const REGISTRATION_LIFETIME: Duration = Duration::from_secs(3_600);
/// Size of a registration's key, which is a SHA-256 hash.
pub(crate) const REGISTRATION_KEY_BYTES: usize = 32;
/// Maximum peers taken from one directory response. An honest node returns at most 20.
pub(crate) const DIRECTORY_RESPONSE_PEERS_MAX: usize = 32;
/// Timeout for one directory request to a neighbour.
pub(crate) const DIRECTORY_STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a directory response. Only the receiver enforces it: a larger response is sent and then discarded,
/// and the lookup finds nothing.
pub(crate) const DIRECTORY_ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum bytes of one peer's addresses in the directory: sixteen IPv6 QUIC addresses with their `/p2p` parts. The
/// rest are omitted, or one peer with long addresses would make every response that includes it oversized.
pub(crate) const DIRECTORY_ADDRESSES_BYTES_MAX: usize = 1_200;
// A response lists twenty members and twenty neighbours. Each needs less than 128 bytes for its key and framing.
const _: () = assert!(2 * 20 * (DIRECTORY_ADDRESSES_BYTES_MAX + 128) <= DIRECTORY_ANSWER_BYTES_MAX);
/// Maximum peers on the block list. Further blocks are refused and logged.
pub(crate) const BLOCKED_PEERS_MAX: usize = 10_000;
/// Maximum streams on one connection: gossip, identify, ping, directory and sync, plus headroom.
///
/// On TCP this also bounds the connection's memory, because yamux buffers 256 KiB of unread data per stream, or 32 MiB
/// in total. A window doubles only while its stream is read quickly, so one frame raises a sync stream's window to at
/// most 4 MiB, which a 100 ms link needs. The gossip stream's window may grow larger, but that stream is drained before
/// the socket is read again, and the socket is not read while the swarm is paused. yamux limits the sum of a
/// connection's windows to 1 GiB, and libp2p 0.57 has no option to lower that.
pub(crate) const STREAMS_MAX: usize = 128;
/// Maximum streams in protocol negotiation on one connection.
pub(crate) const STREAMS_NEGOTIATING_MAX: usize = 64;
/// QUIC receive window for one stream, in bytes.
pub(crate) const QUIC_STREAM_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// QUIC receive window for one connection. See also [`QUIC_STREAM_BYTES_MAX`].
pub(crate) const QUIC_CONNECTION_BYTES_MAX: u32 = 8 * 1024 * 1024;
/// Maximum addresses of one peer taken from one identify or mDNS event.
pub(crate) const DISCOVERED_ADDRESSES_MAX: usize = 32;
/// Maximum characters displayed of a peer-supplied string.
pub(crate) const FOREIGN_TEXT_MAX: usize = 64;
/// Timeout for a connection without streams. Gossip keeps a stream open between members, and identify opens one every
/// five minutes, so this closes only broken connections. The core decides on pruning.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Timeout for closing a connection gracefully, which never completes on a full socket. The connection is then dropped
/// and counts as closed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the last heartbeat to be sent before the connections close. A written batch may still be in the
/// transport's buffers.
pub(crate) const GOSSIP_FLUSH_TIME: Duration = Duration::from_millis(50);
/// Time for QUIC to send its close frames, which libp2p does not wait for. A peer that misses one keeps the connection,
/// and refuses or closes those of the next process.
pub(crate) const CLOSE_FLUSH_TIME: Duration = Duration::from_millis(50);
/// Timeout for a graceful shutdown, after which remaining connections are dropped.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_millis(900);
