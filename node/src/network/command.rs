//! Commands from the driver to the network.

use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::protocol::gossip::router::Message;

/// The core's validation result for a gossip message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The message is valid and is forwarded.
    Accept,
    /// The message cannot be validated here or now. It is not forwarded, and the sender is not penalised.
    Ignore,
    /// The message is invalid and is not forwarded.
    Reject,
}

/// Identifies a gossip message in a [`Command::Verdict`]. Every delivered message needs exactly one verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageToken {
    pub(crate) from: AuthorKey,
    /// Kept for forwarding.
    pub(crate) message: Message,
    /// The neighbours to which it is not pushed on.
    pub(crate) withheld_from: Vec<AuthorKey>,
}

#[cfg(test)]
impl MessageToken {
    /// A dummy token, for tests of code that only passes tokens on.
    pub(crate) fn of(from: AuthorKey, id: Vec<u8>) -> Self {
        Self { from, message: super::gossip::flooded(Topic([0; 32]), &id), withheld_from: Vec::new() }
    }
}

/// A command for the network task.
#[derive(Debug)]
pub enum Command {
    /// Starts delivering the messages of a topic. Peers are not told.
    Subscribe {
        /// The topic.
        topic: Topic,
    },
    /// Stops delivering the messages of a topic.
    Unsubscribe {
        /// The topic.
        topic: Topic,
    },
    /// Publishes a payload to the connected members of a topic's space. A duplicate payload or a lack of recipients is
    /// not an error. A full send queue is reported as [`super::Event::SlowPeer`].
    Publish {
        /// The topic.
        topic: Topic,
        /// At most `GOSSIP_BYTES_MAX` bytes.
        payload: Vec<u8>,
    },
    /// Reports a message's validation result.
    Verdict {
        /// The message.
        message: MessageToken,
        /// The validation result.
        verdict: Verdict,
    },
    /// Sends a request to a connected peer. Exactly one [`super::Event::Response`] with this `id` follows within about
    /// twenty seconds.
    Request {
        /// The recipient.
        peer: AuthorKey,
        /// A caller-chosen ID, returned with the response.
        id: u64,
        /// At most `SYNC_FRAME_BYTES_MAX` bytes.
        body: Vec<u8>,
    },
    /// Responds to a request. It has no effect if the requester has disconnected or timed out.
    Respond {
        /// The requester.
        peer: AuthorKey,
        /// From [`super::Event::Request`].
        id: u64,
        /// At most `SYNC_FRAME_BYTES_MAX` bytes.
        body: Vec<u8>,
    },
    /// Drops a request without a response. The request fails immediately at the requester.
    Decline {
        /// The requester.
        peer: AuthorKey,
        /// From [`super::Event::Request`].
        id: u64,
    },
    /// Dials a peer. Exactly one [`super::Event::Dialed`] or [`super::Event::DialFailed`] follows.
    Dial {
        /// The expected peer. If neither this nor an address names one, any peer is accepted.
        peer: Option<AuthorKey>,
        /// Addresses in any form that [`super::address::parse`] accepts, best first.
        addresses: Vec<String>,
    },
    /// Closes all connections to a peer.
    Disconnect {
        /// The peer.
        peer: AuthorKey,
    },
    /// Closes all connections to a peer and refuses new ones until [`Command::Unblock`].
    Block {
        /// The peer.
        peer: AuthorKey,
    },
    /// Allows connections to a peer again.
    Unblock {
        /// The peer.
        peer: AuthorKey,
    },
}
