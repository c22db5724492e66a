//! The peer directory, through which members find each other via any node that both can reach, even a non-member.
//!
//! It is a Kademlia DHT with its own protocol name. A node registers under a hash of each listed topic (the topic
//! itself is keyed by the space). It looks up the other members while few of them are neighbours. Results are only
//! candidate addresses: the peer still has to authenticate, and membership is checked as usual.
//!
//! The directory stores only registrations, with a per-peer limit and an expiry. It queries only neighbours. A node
//! with enough neighbours sends only periodic registrations. The core decides which peers to dial.

mod agenda;
mod asking;
mod registrations;

use libp2p::kad::{Behaviour, BucketInserts, Caching, Config, K_VALUE, Mode, RecordKey};
use libp2p::{Multiaddr, PeerId, StreamProtocol};
use sha2::{Digest, Sha256};
use starling_crdt::base::id::Topic;
use starling_crdt::base::limits::ADDRESSES_MAX;

use super::limits::{
    DIRECTORY_ADDRESSES_BYTES_MAX, DIRECTORY_ANSWER_BYTES_MAX, DIRECTORY_STREAM_TIMEOUT,
    REGISTRATION_LIFETIME,
};

pub(crate) use agenda::{Agenda, DirectoryTask};
pub(crate) use asking::{FoundPeers, NonDiallingKademlia};
use registrations::Registrations;

/// The protocol name, which keeps this DHT separate from other Kademlia networks.
pub(crate) const DIRECTORY_PROTOCOL: StreamProtocol = StreamProtocol::new("/starling/directory/0");

/// Creates the directory for the node `local`. A node without listen addresses runs in client mode.
pub(crate) fn directory(local: PeerId, listens: bool) -> NonDiallingKademlia {
    let mut config = Config::new(DIRECTORY_PROTOCOL);
    config
        // Enough to cover a node's neighbours, so that a neighbour shared by two members knows both.
        .set_replication_factor(K_VALUE)
        .set_substreams_timeout(DIRECTORY_STREAM_TIMEOUT)
        .set_max_packet_size(DIRECTORY_ANSWER_BYTES_MAX)
        .set_provider_record_ttl(Some(REGISTRATION_LIFETIME))
        // `Agenda` schedules registrations, and values are never stored.
        .set_provider_publication_interval(None)
        .set_publication_interval(None)
        .set_replication_interval(None)
        .set_periodic_bootstrap_interval(None)
        .set_caching(Caching::Disabled)
        // Addresses are added manually from identify, because a connection's remote address is often not dialable.
        .set_kbucket_inserts(BucketInserts::Manual);
    let mut directory = Behaviour::with_config(local, Registrations::new(local), config);
    directory.set_mode(Some(if listens { Mode::Server } else { Mode::Client }));
    NonDiallingKademlia(directory)
}

/// The record key under which members of `topic` register. It is a hash, so that a node outside the space does not
/// learn the topic.
pub(crate) fn record_key(topic: &Topic) -> RecordKey {
    let mut hash = Sha256::new();
    hash.update(b"starling/directory");
    hash.update(topic.0);
    RecordKey::new(&hash.finalize().as_slice())
}

/// Truncates a peer's addresses to fit in a response. Each address takes an extra `overhead_bytes` bytes on the wire.
fn truncate_to_fit(addresses: &mut Vec<Multiaddr>, overhead_bytes: usize) {
    addresses.truncate(ADDRESSES_MAX);
    let mut bytes = 0;
    addresses.retain(|address| {
        bytes += address.len() + overhead_bytes;
        bytes <= DIRECTORY_ADDRESSES_BYTES_MAX
    });
}
