//! Messages from a hostile member, with the log events and metrics that each must cause.

use minicbor::bytes::ByteVec;
use starling_crdt::base::id::{Actor, ChangeHash, SpaceId};
use starling_crdt::base::seal;
use starling_crdt::history::delta::{Announcement, Delta};
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::protocol::sync::{Request, Response, encode_message};

use super::member::Member;
use super::victim::Expected;
use starling_testkit::mesh::rogue::{Made, Rogue, altered, chunk_hash, make, no_signature, put};

const REFUSED: &str = "starling_deltas_refused_total{code=\"{}\"}";

/// A rejection with this code, and a protocol violation of this kind.
fn offence(code: &'static str, kind: &'static str) -> Expected {
    Expected { event: "refused", code: Some(code), metric: REFUSED, offence: Some((kind, code)) }
}

/// A rejection with this code, without a protocol violation.
fn refused(code: &'static str) -> Expected {
    Expected { event: "refused", code: Some(code), metric: REFUSED, offence: None }
}

/// A protocol violation that is not a rejected delta.
fn misuse(code: &'static str, metric: &'static str) -> Expected {
    Expected { event: "offence", code: Some(code), metric, offence: None }
}

const GARBAGE: &str = "starling_offences_total{kind=\"garbage\"}";

/// Deltas of a document: the last of them is the bad one.
pub struct DeltaCase {
    pub name: &'static str,
    pub deltas: fn(&Rogue, &str) -> Vec<Delta>,
    pub expected: Expected,
}

fn first(rogue: &Rogue) -> Made {
    rogue.change(1, 1, &[], vec![put("x", 1)])
}

/// Builds a signed delta of arbitrary bytes.
fn signed(rogue: &Rogue, name: &str, bytes: Vec<u8>) -> Vec<Delta> {
    let hash = chunk_hash(&bytes);
    vec![rogue.delta(name, &[&Made { bytes, hash, seq: 1 }])]
}

fn many(count: u32) -> Vec<ChangeHash> {
    let hash = |number: u32| {
        let mut hash = [0; 32];
        hash[..4].copy_from_slice(&number.to_be_bytes());
        ChangeHash(hash)
    };
    (0..count).map(hash).collect()
}

/// Invalid deltas that admission detects. Single invalid changes are files in `crdt/tests/hostile_changes`.
pub fn deltas() -> Vec<DeltaCase> {
    const STRUCTURE: &str = "structure_violation";
    const SEQUENCE: &str = "sequence_violation";
    let case = |name, expected, deltas| DeltaCase { name, deltas, expected };
    vec![
        case("a bad signature", offence("bad_signature", "bad_signature"), |rogue, name| {
            vec![Delta { signature: no_signature(), ..rogue.delta(name, &[&first(rogue)]) }]
        }),
        case("a change of a foreign actor", offence("foreign_actor", "foreign_actor"), |rogue, name| {
            vec![rogue.delta(name, &[&make(Actor([5; 16]), 1, 1, &[], vec![put("x", 1)])])]
        }),
        case("a change numbered zero", offence("broken_chain", STRUCTURE), |rogue, name| {
            let zero = altered(rogue.actor(), 1, 1, &[], vec![put("x", 1)], |change| change.seq = 0);
            vec![rogue.delta(name, &[&Made { seq: 0, ..zero }])]
        }),
        case("a second change without the first", offence("sequence", SEQUENCE), |rogue, name| {
            let second = rogue.change(2, 1, &[], vec![put("x", 2)]);
            vec![rogue.delta(name, &[&first(rogue)]), rogue.delta(name, &[&second])]
        }),
        case("a counter below its past", offence("start_op", SEQUENCE), |rogue, name| {
            let two = rogue.change(1, 1, &[], vec![put("x", 1), put("y", 1)]);
            let second = rogue.change(2, 2, &[two.hash], vec![put("x", 2)]);
            vec![rogue.delta(name, &[&two]), rogue.delta(name, &[&second])]
        }),
        case("operation ids used before", offence("start_op", SEQUENCE), |rogue, name| {
            let one = first(rogue);
            let second = rogue.change(2, 1, &[one.hash], vec![put("x", 2)]);
            vec![rogue.delta(name, &[&one]), rogue.delta(name, &[&second])]
        }),
        case("a checksum of something else", offence("change-checksum", STRUCTURE), |rogue, name| {
            let mut bent = first(rogue).bytes;
            bent[4] ^= 1;
            signed(rogue, name, bent)
        }),
        case("no changes", offence("delta_size", STRUCTURE), |rogue, name| {
            vec![Delta { changes: vec![], ..rogue.delta(name, &[&first(rogue)]) }]
        }),
        case("changes that do not follow each other", offence("broken_chain", STRUCTURE), |rogue, name| {
            let loose = rogue.change(2, 2, &[ChangeHash([4; 32])], vec![put("x", 2)]);
            vec![rogue.delta(name, &[&first(rogue), &loose])]
        }),
        case(
            "a dependency that never comes",
            Expected { event: "orphaned", code: None, metric: "starling_orphans_total", offence: None },
            |rogue, name| vec![rogue.delta(name, &[&rogue.change(2, 2, &many(1), vec![put("x", 2)])])],
        ),
        case(
            "a second change with a known number",
            Expected {
                event: "fork",
                code: None,
                metric: "starling_forks_total",
                offence: Some(("equivocation", "fork")),
            },
            |rogue, name| {
                let other = rogue.change(1, 1, &[], vec![put("x", "other")]);
                vec![rogue.delta(name, &[&first(rogue)]), rogue.delta(name, &[&other])]
            },
        ),
    ]
}

/// A bad message other than a delta.
pub struct MessageCase {
    pub name: &'static str,
    pub build: fn(&Member) -> Sent,
    pub expected: Expected,
}

pub enum Sent {
    Gossip(Vec<u8>),
    Request(Vec<u8>),
    /// A response to the node's fetch request.
    Answer(Vec<u8>),
}

fn sealed(member: &Member, plain: &[u8]) -> Sent {
    Sent::Gossip(seal::seal(&member.rogue.epoch, plain))
}

pub fn messages() -> Vec<MessageCase> {
    let case = |name, expected, build| MessageCase { name, build, expected };
    vec![
        case("gossip of garbage", offence("malformed", "garbage"), |member| sealed(member, b"garbage")),
        case("gossip of an unknown kind", refused("unknown_kind"), |member| {
            sealed(member, &[0x82, 0x18, 99, 0x80])
        }),
        case("gossip of another version", refused("not_sealed"), |member| {
            let mut newer = seal::seal(&member.rogue.epoch, b"whatever");
            newer[0] = 1;
            Sent::Gossip(newer)
        }),
        case("a statement of garbage", offence("malformed", "garbage"), |member| {
            Sent::Gossip(Frame::Statement(ByteVec::from(vec![1, 2, 3])).seal(&member.rogue.epoch))
        }),
        case("a beacon of garbage", offence("bad_beacon", "garbage"), |member| {
            Sent::Gossip(Frame::Heartbeat(ByteVec::from(vec![1, 2, 3])).seal(&member.rogue.epoch))
        }),
        case("a delta of another space", offence("foreign_space", "garbage"), |member| {
            let honest = member.rogue.delta("bad/foreign", &[&first(&member.rogue)]);
            Sent::Gossip(member.rogue.frame(Delta { space: SpaceId([3; 32]), ..honest }))
        }),
        case("an announcement nobody signed", offence("bad_signature", "bad_signature"), |member| {
            let announcement = Announcement {
                document: "bad/announced".parse().expect("a name"),
                actor: member.rogue.actor(),
                seq: 1,
                hash: ChangeHash([1; 32]),
                signature: no_signature(),
            };
            let incarnation = Some(member.rogue.incarnation.certificate().clone());
            Sent::Gossip(Frame::Announcement { incarnation, announcement }.seal(&member.rogue.epoch))
        }),
        case("a question of garbage", misuse("malformed_request", GARBAGE), |_| {
            Sent::Request(vec![0xff; 40])
        }),
        case("a join of garbage", misuse("malformed_join", GARBAGE), |_| {
            Sent::Request(encode_message(&Request::Join(vec![0xff].into())))
        }),
        case("a question of another version", refused("unsupported"), |_| Sent::Request(vec![1, 0])),
        case("a question of an unknown kind", refused("unsupported"), |_| {
            Sent::Request(vec![0, 0x82, 0x18, 99, 0x80])
        }),
        case("a statement with a bad signature", offence("bad_signature", "bad_signature"), |member| {
            let mut bent = member.statements.last().expect("its own join").to_vec();
            *bent.last_mut().expect("not empty") ^= 1;
            let space = member.rogue.space;
            let statements = vec![bent.into()];
            Sent::Request(encode_message(&Request::TakeStatements { space, statements }))
        }),
        case("an answer of garbage", misuse("malformed_answer", GARBAGE), |_| {
            Sent::Answer(vec![0, 0xff, 0xff])
        }),
        case("an answer to another question", misuse("unexpected_answer", GARBAGE), |_| {
            Sent::Answer(encode_message(&Response::Done))
        }),
        case("an answer of another version", refused("unsupported"), |_| Sent::Answer(vec![1, 0])),
    ]
}
