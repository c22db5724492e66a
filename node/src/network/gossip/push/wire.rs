//! The encoding of a batch of gossip packets, in both versions of the push protocol.

use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Decoder, Encode};
use starling_crdt::id::Topic;
use starling_crdt::internal::router::{Control, Message, Mode, Packet, TreeId};
use starling_crdt::limits::GOSSIP_BYTES_MAX;

use crate::network::gossip::flooded;

/// A version of the push protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    /// One request for each batch, of full messages only. Releases 0.3 and 0.4 have no other.
    V0,
    /// A stream, which also carries the router's control packets.
    V1,
}

/// A packet in version 1.
#[derive(Encode, Decode)]
enum Item<'a> {
    #[n(0)]
    Message(#[n(0)] Topic, #[n(1)] TreeId, #[n(2)] Mode, #[b(3)] &'a ByteSlice),
    #[n(1)]
    Control(#[n(0)] Control),
}

impl Version {
    /// Appends a packet to a batch.
    pub(super) fn encode(self, packet: Packet, batch: &mut Vec<u8>) {
        let mut append = |item: Item<'_>| batch.extend(starling_crdt::codec::encode(&item));
        match (self, packet) {
            (Self::V0, Packet::Message(Message { topic, payload, .. })) => {
                // A payload has at most `GOSSIP_BYTES_MAX` bytes.
                let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
                [&topic.0[..], &length, &payload].into_iter().for_each(|part| batch.extend_from_slice(part));
            }
            (Self::V0, Packet::Control(_)) => {}
            (Self::V1, Packet::Message(Message { topic, tree, mode, payload, .. })) => {
                append(Item::Message(topic, tree, mode, (&*payload).into()));
            }
            (Self::V1, Packet::Control(control)) => append(Item::Control(control)),
        }
    }

    /// The packets in a batch, up to the first that is malformed or too long.
    pub(crate) fn decode(self, mut batch: &[u8]) -> impl Iterator<Item = Packet> {
        std::iter::from_fn(move || {
            let packet;
            (packet, batch) = if self == Self::V0 { split_v0(batch) } else { split_v1(batch) }?;
            let is_too_long =
                matches!(&packet, Packet::Message(message) if message.payload.len() > GOSSIP_BYTES_MAX);
            (!is_too_long).then_some(packet)
        })
    }
}

fn split_v0(batch: &[u8]) -> Option<(Packet, &[u8])> {
    let (topic, rest) = batch.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some((Packet::Message(flooded(Topic(*topic), payload)), rest))
}

fn split_v1(batch: &[u8]) -> Option<(Packet, &[u8])> {
    let mut decoder = Decoder::new(batch);
    let packet = match decoder.decode().ok()? {
        Item::Message(topic, tree, mode, payload) => {
            Packet::Message(Message { tree, mode, ..flooded(topic, payload) })
        }
        Item::Control(control) => Packet::Control(control),
    };
    Some((packet, batch.get(decoder.position()..)?))
}

#[cfg(test)]
mod tests {
    use starling_crdt::internal::router::MessageId;

    use super::*;

    /// A message and a control packet, as release 0.5.0 sends them.
    fn fixture() -> Vec<u8> {
        let control = b"\x82\x01\x81\x83\x81\x1b\xcb\xa9\x30\xb6\x73\xb6\xfa\x76\x81\x02\xa1\x05\xf4";
        [&b"\x82\x00\x84\x58\x20"[..], &[7; 32], b"\x05\x00\x42hi", control].concat()
    }

    #[test]
    fn version_1_keeps_its_encoding() {
        let message = Message { tree: TreeId(5), mode: Mode::Tree, ..flooded(Topic([7; 32]), b"hi") };
        let control = Control {
            have: [message.id].into(),
            want: [MessageId(2)].into(),
            eager: [(TreeId(5), false)].into(),
            trees: None,
        };
        let packets = [Packet::Message(message), Packet::Control(control)];
        assert_eq!(Vec::from_iter(Version::V1.decode(&fixture())), packets);
        let mut batch = Vec::new();
        packets.into_iter().for_each(|packet| Version::V1.encode(packet, &mut batch));
        assert_eq!(batch, fixture());
    }

    #[test]
    fn release_0_5_skips_the_trees_of_announced_messages() {
        #[derive(Decode)]
        struct ReleasedControl(#[n(0)] Vec<u64>);

        let control =
            Control { have: [MessageId(2)].into(), trees: Some(vec![TreeId(5)]), ..Control::default() };
        let mut batch = Vec::new();
        Version::V1.encode(Packet::Control(control), &mut batch);
        assert_eq!(batch, b"\x82\x01\x81\x84\x81\x02\x80\xa0\x81\x05");
        let mut decoder = Decoder::new(&batch[3..]);
        assert_eq!(decoder.decode::<ReleasedControl>().expect("a control packet").0, [2]);
        assert_eq!(decoder.position(), batch.len() - 3);
    }

    #[test]
    fn damage_spares_the_packets_before_it() {
        for at in 0..fixture().len() {
            let intact = usize::from(at >= 42);
            assert_eq!(Version::V1.decode(&fixture()[..at]).count(), intact);
            for byte in 0..=u8::MAX {
                let mut batch = fixture();
                batch[at] = byte;
                assert!(Version::V1.decode(&batch).count() >= intact);
            }
        }
    }

    #[test]
    fn an_oversized_message_is_dropped() {
        for version in [Version::V0, Version::V1] {
            let mut batch = Vec::new();
            for bytes in [GOSSIP_BYTES_MAX, GOSSIP_BYTES_MAX + 1] {
                version.encode(Packet::Message(flooded(Topic([7; 32]), &vec![0; bytes])), &mut batch);
            }
            assert_eq!(version.decode(&batch).count(), 1);
        }
    }
}
