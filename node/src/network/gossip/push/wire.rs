//! The encoding of a batch of gossip packets.

use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Decoder, Encode};
use starling_crdt::base::id::Topic;
use starling_crdt::base::limits::GOSSIP_BYTES_MAX;
use starling_crdt::protocol::gossip::router::{Control, Message, Mode, Packet, TreeId};

use crate::network::gossip::flooded;

/// An encoded packet.
#[derive(Encode, Decode)]
enum Item<'a> {
    #[n(0)]
    Message(#[n(0)] Topic, #[n(1)] TreeId, #[n(2)] Mode, #[b(3)] &'a ByteSlice),
    #[n(1)]
    Control(#[n(0)] Control),
}

/// Appends a packet to a batch.
pub(super) fn encode(packet: Packet, batch: &mut Vec<u8>) {
    let mut append = |item: Item<'_>| batch.extend(starling_crdt::base::codec::encode(&item));
    match packet {
        Packet::Message(Message { topic, tree, mode, payload, .. }) => {
            append(Item::Message(topic, tree, mode, (&*payload).into()));
        }
        Packet::Control(control) => append(Item::Control(control)),
    }
}

/// The packets in a batch, up to the first that is malformed or too long.
pub(crate) fn decode(batch: &[u8]) -> impl Iterator<Item = Packet> {
    let mut decoder = Decoder::new(batch);
    std::iter::from_fn(move || match decoder.decode().ok()? {
        Item::Message(_, _, _, payload) if payload.len() > GOSSIP_BYTES_MAX => None,
        Item::Message(topic, tree, mode, payload) => {
            Some(Packet::Message(Message { tree, mode, ..flooded(topic, payload) }))
        }
        Item::Control(control) => Some(Packet::Control(control)),
    })
}

/// Only for 0.8.0: like [`decode`], for a request of [`super::PUSH_PROTOCOL`], which has full messages only.
pub(crate) fn decode_v0(mut batch: &[u8]) -> impl Iterator<Item = Packet> {
    std::iter::from_fn(move || {
        let (topic, rest) = batch.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        batch = rest;
        (payload.len() <= GOSSIP_BYTES_MAX).then(|| Packet::Message(flooded(Topic(*topic), payload)))
    })
}

#[cfg(test)]
mod tests {
    use starling_crdt::protocol::gossip::router::MessageId;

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
        assert_eq!(Vec::from_iter(decode(&fixture())), packets);
        let mut batch = Vec::new();
        packets.into_iter().for_each(|packet| encode(packet, &mut batch));
        assert_eq!(batch, fixture());
    }

    #[test]
    fn the_trees_of_announced_messages_keep_their_encoding() {
        let control =
            Control { have: [MessageId(2)].into(), trees: Some(vec![TreeId(5)]), ..Control::default() };
        let mut batch = Vec::new();
        encode(Packet::Control(control), &mut batch);
        assert_eq!(batch, b"\x82\x01\x81\x84\x81\x02\x80\xa0\x81\x05");
    }

    #[test]
    fn damage_spares_the_packets_before_it() {
        for at in 0..fixture().len() {
            let intact = usize::from(at >= 42);
            assert_eq!(decode(&fixture()[..at]).count(), intact);
            for byte in 0..=u8::MAX {
                let mut batch = fixture();
                batch[at] = byte;
                assert!(decode(&batch).count() >= intact);
            }
        }
    }

    #[test]
    fn an_oversized_message_is_dropped() {
        let mut batch = Vec::new();
        for bytes in [GOSSIP_BYTES_MAX, GOSSIP_BYTES_MAX + 1] {
            encode(Packet::Message(flooded(Topic([7; 32]), &vec![0; bytes])), &mut batch);
        }
        assert_eq!(decode(&batch).count(), 1);
    }

    /// Only for 0.8.0: tests [`decode_v0`].
    #[test]
    fn version_0_yields_the_whole_messages_within_the_size_limit() {
        let message = |bytes: usize| {
            let length = u32::try_from(bytes).expect("fits").to_be_bytes();
            [&[7; 32][..], &length, &vec![0; bytes]].concat()
        };
        let batch = [1_000; 3].map(message).concat();
        for end in 0..=batch.len() {
            assert_eq!(decode_v0(&batch[..end]).count(), end / 1_036);
        }
        let batch = [GOSSIP_BYTES_MAX, GOSSIP_BYTES_MAX + 1].map(message).concat();
        assert_eq!(decode_v0(&batch).count(), 1);
    }
}
