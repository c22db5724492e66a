//! Events from the network to the driver.

use std::time::Duration;

use starling_crdt::base::id::{AuthorKey, Topic};

use super::address::AddressError;
use super::command::MessageToken;

/// The source of a peer's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// An mDNS response on the local network. The peer is not yet authenticated.
    Mdns,
    /// A directory response from a shared neighbour. The peer is not yet authenticated.
    Directory,
    /// An identify message from the connected peer.
    Identify,
}

/// The reason that a request got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestFailure {
    /// The peer was not connected when the request was to be sent.
    #[error("the peer is not connected")]
    NotConnected,
    /// Too many requests are in flight, to this peer or in total.
    #[error("too many requests in progress")]
    Busy,
    /// The request timed out. The peer may or may not have received it.
    #[error("the request timed out")]
    Timeout,
    /// The connection closed. The peer may or may not have received the request.
    #[error("the connection closed before the response arrived")]
    Disconnected,
    /// The peer does not support the sync protocol.
    #[error("the peer does not support the exchange protocol")]
    Unsupported,
    /// The peer dropped the request without a response, for example because it is busy.
    #[error("the peer dropped the request")]
    Declined,
    /// The response exceeds the frame size limit.
    #[error("the response of {0} bytes exceeds the frame size limit")]
    Oversized(usize),
    /// This node had no buffer space for the response.
    #[error("this node is overloaded and dropped the response")]
    Overloaded,
    /// The stream failed.
    #[error("stream error: {0}")]
    Stream(String),
}

/// The reason that a dial failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialFailure {
    /// No address was given.
    #[error("no address is known")]
    NoAddress,
    /// None of the addresses is valid.
    #[error(transparent)]
    BadAddress(#[from] AddressError),
    /// The addresses name different peers.
    #[error("the addresses name different peers")]
    SeveralPeers,
    /// The address leads to this node.
    #[error("this is the node's own address")]
    ToSelf,
    /// A different peer answered.
    #[error("another peer answered: {}", found.map_or("one without an ed25519 key".to_owned(), |key| key.to_string()))]
    WrongPeer {
        /// That peer's author key, if it has one.
        found: Option<AuthorKey>,
    },
    /// The peer is already connected, or has reached its connection limit.
    #[error("the peer is already connected")]
    AlreadyConnected,
    /// A dial to this peer is in progress.
    #[error("the peer is already being dialled")]
    AlreadyDialing,
    /// The peer is blocked here.
    #[error("the peer is blocked")]
    Blocked,
    /// This node has reached its connection limit.
    #[error("connection limit reached: {0}")]
    Limit(String),
    /// Too many dials are in progress.
    #[error("too many dials in progress")]
    TooMany,
    /// The network stopped.
    #[error("the network is stopping")]
    Stopping,
    /// No address was reachable. Holds one reason per address.
    #[error("{}", .0.join("; "))]
    Unreachable(Vec<String>),
}

/// A protocol violation at the network layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Offence {
    /// The peer sent a sync frame over the size limit.
    OversizedFrame {
        /// The announced length.
        bytes: usize,
    },
    /// The peer is not a compatible Starling node, and has been disconnected.
    ForeignProtocol {
        /// The protocol version that it announced, truncated.
        protocol: String,
    },
}

/// An event from the network task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The node can be reached at this address (one event per interface, with the real port).
    Listening {
        /// The multiaddr.
        address: String,
    },
    /// The node can no longer be reached at this address.
    ListenEnded {
        /// The multiaddr.
        address: String,
    },
    /// Listening on an address failed, at startup or later.
    ListenFailed {
        /// As configured, or the multiaddr.
        address: String,
        /// The error message.
        reason: String,
    },
    /// The first connection with a peer is up.
    PeerUp {
        /// The peer.
        peer: AuthorKey,
        /// The remote multiaddr. It is not dialable if the connection is inbound.
        address: String,
        /// True if the peer opened the connection.
        inbound: bool,
    },
    /// A peer has given its version on a new connection.
    Identified {
        /// The peer.
        peer: AuthorKey,
        /// The version, shortened and without control characters.
        version: String,
    },
    /// The last connection with a peer is gone.
    PeerDown {
        /// The peer.
        peer: AuthorKey,
    },
    /// Duplicate identity: two running processes are connected to this node with one key. Reported on each
    /// occurrence. May be dropped under load.
    Doubled {
        /// The duplicated key.
        peer: AuthorKey,
        /// The remote multiaddr of the second process.
        address: String,
    },
    /// A peer keeps closing this node's connections before they carry any data. Reported on each occurrence. May be
    /// dropped under load.
    TurnedAway {
        /// The peer.
        peer: AuthorKey,
    },
    /// A gossip message that needs a [`super::Command::Verdict`].
    Gossip {
        /// The topic.
        topic: Topic,
        /// The neighbour that forwarded the message, which need not be its author.
        from: AuthorKey,
        /// The token for the verdict.
        message: MessageToken,
        /// At most `GOSSIP_BYTES_MAX` bytes.
        payload: Vec<u8>,
    },
    /// A peer's request that needs a [`super::Command::Respond`] or [`super::Command::Decline`].
    Request {
        /// The requester.
        peer: AuthorKey,
        /// The ID for the response.
        id: u64,
        /// At most `SYNC_FRAME_BYTES_MAX` bytes.
        body: Vec<u8>,
    },
    /// The result of a [`super::Command::Request`]. May follow the peer's `PeerDown`.
    Response {
        /// The request's recipient.
        peer: AuthorKey,
        /// The ID from the command.
        id: u64,
        /// The response body, or the failure.
        result: Result<Vec<u8>, RequestFailure>,
    },
    /// A dial succeeded. For a peer's first connection, `PeerUp` precedes this event.
    Dialed {
        /// The peer that answered.
        peer: AuthorKey,
        /// The addresses as given in the command.
        addresses: Vec<String>,
    },
    /// A dial failed.
    DialFailed {
        /// The peer named in the command or its addresses, or the peer that answered if it was already connected.
        peer: Option<AuthorKey>,
        /// The addresses as given in the command.
        addresses: Vec<String>,
        /// The cause.
        reason: DialFailure,
    },
    /// A peer's announced addresses. May be dropped under load.
    Discovered {
        /// The peer.
        peer: AuthorKey,
        /// Multiaddrs, without `/p2p`; unspecified and link-local ones are left out.
        addresses: Vec<String>,
        /// The source of the addresses.
        how: Discovery,
    },
    /// Messages to a peer were dropped because it reads too slowly. May be dropped under load.
    SlowPeer {
        /// The peer.
        peer: AuthorKey,
        /// The number of messages dropped since the last such event.
        messages: usize,
    },
    /// A ping succeeded. May be dropped under load.
    RoundTrip {
        /// The peer.
        peer: AuthorKey,
        /// The round-trip time.
        duration: Duration,
    },
    /// A peer violated the protocol. May be dropped under load.
    Offence {
        /// The peer.
        peer: AuthorKey,
        /// The violation.
        offence: Offence,
    },
}
