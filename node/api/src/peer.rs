//! Request and response types for listing, adding, removing and blocking peers.

use serde::{Deserialize, Serialize};

/// The direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// The peer dialled us.
    Inbound,
    /// We dialled the peer.
    Outbound,
}

impl Direction {
    /// The name used in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
        }
    }
}

impl std::fmt::Display for Direction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A peer that is connected, is blocked, or violated the protocol recently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Peer {
    /// Public key, hex.
    pub key: String,
    /// The libp2p peer ID of the key.
    pub peer_id: String,
    /// Its node name, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
    /// True if a connection is open.
    pub connected: bool,
    /// The address of the connection.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub address: Option<String>,
    /// The direction of the connection.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub direction: Option<Direction>,
    /// `tcp` or `quic`. A WebSocket counts as `tcp`, and shows in the address.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub transport: Option<String>,
    /// Milliseconds since it opened.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub connected_ms: Option<u64>,
    /// Last measured round trip in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub round_trip_ms: Option<u64>,
    /// Protocol bytes received over its open connections, excluding encryption overhead.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub received_bytes: Option<u64>,
    /// Protocol bytes sent over its open connections, excluding encryption overhead.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sent_bytes: Option<u64>,
    /// Penalty points for protocol violations, after decay and rounded up. Ten disconnect the peer and thirty block it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub score: Option<u64>,
    /// Number of protocol violations since the node began tracking this peer.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub offences: Option<u64>,
    /// Present while the peer is blocked.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub blocked: Option<Blocked>,
}

/// The duration of a peer's block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Blocked {
    /// Milliseconds left; absent means until it is unblocked.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub left_ms: Option<u64>,
}

/// Response of `GET /v1/peers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PeerList {
    /// Connected peers first, then the others, by key.
    pub items: Vec<Peer>,
}

/// Body of `POST /v1/peers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddPeer {
    /// A multiaddr, or HOST or HOST:PORT.
    pub address: String,
}

/// Response of `POST /v1/peers`. The address is dialled immediately and retried indefinitely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PeerAdded {
    /// The parsed address.
    pub address: String,
}

/// Query of `DELETE /v1/peers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemovePeer {
    /// A multiaddr, or HOST or HOST:PORT, as it was added.
    pub address: String,
}

/// Body of `PUT /v1/peers/{id}/block`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BlockPeer {
    /// Seconds; absent means until it is unblocked.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub for_s: Option<u64>,
}
