//! Seed inputs for each target: one of each message, changes for every kind of edit, and random bytes for the targets
//! that read decisions.

use minicbor::bytes::ByteArray;
use starling_crdt::base::codec::encode;
use starling_crdt::base::id::StatementId;
use starling_crdt::base::identity::Signature;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{
    Drafts, Genesis, Label, Prefix, RetentionPolicy, Revoke, StatementBody, Succession, Ticket,
};
use starling_crdt::document::{Commit, Document, Edit, Json, Patch, Pointer};
use starling_crdt::history::proof::ForkProof;
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::protocol::membership::{Heartbeat, LossReport, NodeFacts};
use starling_crdt::protocol::sync::{Request, Response, decode_message, encode_message};
use starling_crdt::store::{Table, tables::walk_prefix};

use super::CERTIFICATE;
use crate::draws::Draws;
use crate::{mesh, messages};

/// Number of random seeds for a target that reads decisions.
const DECISIONS: u64 = 40;

/// Maximum size of a random seed.
const DECISION_BYTES_MAX: usize = 300;

const DAY: std::time::Duration = std::time::Duration::from_secs(24 * 60 * 60);

/// Inputs for the target of this name.
pub fn of(target: &str) -> Vec<Vec<u8>> {
    let [entry, entry_notices @ ..] = messages::entry();
    match target {
        "frame" => frames().iter().map(encode).chain([entry]).collect(),
        "incarnation" => {
            vec![encode(messages::incarnation().certificate()), encode(CERTIFICATE.certificate())]
        }
        "message" => exchanged().into_iter().chain(entry_notices).collect(),
        "delta" => vec![encode(messages::delta().delta()), pieces(&contents()), pieces(&contents()[..3])],
        "chunk" => messages::changes().into_iter().chain(contents()).collect(),
        "statement" => statements(),
        "baseline" => super::baseline::seeds(),
        "ticket" => vec![ticket()],
        "patch" => PATCHES.iter().map(|text| text.as_bytes().to_vec()).collect(),
        "body" => BODIES.iter().map(|text| text.as_bytes().to_vec()).collect(),
        _ => (0..DECISIONS).map(decisions).collect(),
    }
}

fn decisions(seed: u64) -> Vec<u8> {
    let mut draws = Draws(seed);
    let length = 1 + draws.below(DECISION_BYTES_MAX);
    draws.bytes(length)
}

const PATCHES: [&str; 14] = [
    r#"0[{"op":"add","path":"/a/b/0","value":[1.5,"x"]},{"op":"test","path":"/t","value":{"$text":"text"}}]"#,
    r#"0[{"op":"move","from":"/a/b","path":"/q"},{"op":"copy","from":"/q/2","path":"/a/b"},{"op":"remove","path":"/q/0"}]"#,
    r#"0[{"op":"replace","path":"/~0~1","value":{"$time":"2026-01-01T00:00:00Z"}}]"#,
    r#"1{"a":{"b":null,"n":{"$counter":5}},"new":{"$$text":1}}"#,
    r#"2{"a":{"b":[1,"two",2,{"c":null}]},"t":{"$text":"next"},"e":-1e300}"#,
    "3/a/b/1\n{\"$bytes\":\"AAECAw==\"}",
    "3/new\n{\"deep\":[[{}],\"\\u00e9\"]}",
    "4/a/b/0\n[{\"$counter\":2}]",
    "4/a/b/-\n{\"$text\":\"abc\"}",
    "5/a/n\n-3",
    "5/t\n\"inserted\"",
    "5/a/b/2/c\ntrue",
    "6/a\n{\"b\":1}",
    "7/a\n{\"b\":null,\"x\":{\"$time\":\"2026-06-01T12:00:00.5+02:00\"}}",
];

/// The first byte is the kind: operation, batch line, JSON Patch, merge patch or whole document.
const BODIES: [&str; 28] = [
    r#"0{"op":"increment","pointer":"/a/n","by":-2}"#,
    r#"0{"op":"set","pointer":"/a/b/-","value":{"$text":"new"}}"#,
    r#"0{"op":"remove","pointer":"/~0~1"}"#,
    r#"0{"op":"insert","pointer":"/a/b/1","value":[{"$bytes":"AAE="},null,1e3]}"#,
    r#"0{"op":"splice","pointer":"/t","at":1,"delete":2,"insert":"\u96ea"}"#,
    r#"0{"op":"splice","pointer":"/t","at":-1}"#,
    r#"0{"op":"resolve","pointer":"/when","value":{"$time":"2026-01-01T00:00:00Z"}}"#,
    r#"0{"op":"resolve","pointer":""}"#,
    r#"0{"op":"revert","to":"2026-01-01T00:00:00Z"}"#,
    r#"0{"op":"delete"}"#,
    r#"0{"op":"set","pointer":"/a","value":1,"valeu":2}"#,
    r#"1{"doc":"config/web","op":"put","value":{"a":{"$counter":1}},"base":["abababababababababababababababababababababababababababababababab"]}"#,
    r#"1{"doc":"d","op":"put","value":{},"base":[]}"#,
    r#"1{"doc":"d","op":"delete"}"#,
    r#"1{"doc":"d","op":"patch","patch":[{"op":"add","path":"/q","value":[1]},{"op":"move","from":"/q","path":"/r"}]}"#,
    r#"1{"doc":"d","op":"merge","patch":{"a":{"b":null},"new":{"$$text":1}}}"#,
    r#"1{"doc":"d","op":"increment","pointer":"/new","by":9223372036854775807}"#,
    r#"1{"doc":"d","op":"splice","pointer":"/t","at":4,"insert":"\ud83d\ude00"}"#,
    r#"1{"doc":"a//b","op":"delete"}"#,
    r#"1["doc"]"#,
    r#"2[{"op":"test","path":"/t","value":{"$text":"text"}},{"op":"copy","from":"/a/b","path":"/a/b/0"}]"#,
    r#"2[{"op":"replace","path":"","value":{"whole":true}}]"#,
    r#"2{"op":"add"}"#,
    r#"3{"a":null,"t":{"$text":"next"},"deep":{"er":{"est":[[]]}}}"#,
    r#"3[1]"#,
    r#"4{"a":{"b":[1,"two",2],"n":{"$counter":4}},"t":{"$text":"test"}}"#,
    r#"4{}"#,
    "4{\"a\": {\"$time\": \"noon\"}}",
];

fn ticket() -> Vec<u8> {
    let founder = messages::author(1);
    let name = Label::new("fuzzed").expect("a label");
    let genesis = Genesis::new(name, WallTime(7), [1; 16], vec![founder.key()]).expect("a founder");
    let key = EpochKey::from_bytes([9; 32]);
    let address = "/ip4/10.0.0.2/tcp/4710".parse().expect("an address");
    let ticket = Ticket::new(genesis, key, StatementId([5; 32]), &messages::author(2), vec![address]);
    // The target adds the version and the checksum.
    encode(&ticket)
}

/// Every statement of a space with two members.
fn statements() -> Vec<Vec<u8>> {
    let mut mesh = mesh::Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.put(1, space, "d", "{}");
    mesh.run(std::time::Duration::from_secs(1));
    mesh.erase(0, space, "d");
    mesh.revoke(0, space, 1).expect("the founder may");
    let member = super::author().key();
    let successor = mesh.nodes[1].key;
    let mut found = Vec::new();
    for body in [
        StatementBody::Revoke(Revoke { member, scope: None, frontier: None }),
        StatementBody::Succession(Succession { successor, frontier: None }),
        StatementBody::Retention(
            RetentionPolicy::new(DAY, DAY, vec![member], vec![(Prefix::new("a/").expect("a prefix"), DAY)])
                .expect("a policy"),
        ),
    ] {
        let mut drafts = Drafts::new(super::genesis().space_id(), member, Vec::new(), mesh.clock().wall);
        drafts.push(body);
        found.push(drafts.finish()[0].to_bytes());
    }
    walk_prefix(mesh.nodes[0].store(), Table::Statements, &[], |_, value| {
        found.push(value.to_vec());
        Ok(())
    })
    .expect("memory");
    found
}

fn heartbeat() -> Frame {
    let label = Label::new("fuzzed").expect("a label");
    let facts = NodeFacts {
        name: label.clone(),
        version: label,
        addresses: vec!["/ip4/10.0.0.2/tcp/4710".parse().expect("an address")],
        statements: [1; 8],
        documents: [2; 8],
        document_count: 3,
        change_count: 4,
        commit: 5,
    };
    let heartbeat = Heartbeat {
        space: super::SPACE,
        author: messages::author(1).key(),
        counter: 6,
        facts,
        period_ms: 5_000,
        leaving: false,
        lost: vec![LossReport { author: messages::author(2).key(), counter: 7 }],
        time: WallTime(8),
        signature: Signature([0; 64]),
    };
    Frame::Heartbeat(heartbeat.to_bytes().into())
}

fn frames() -> Vec<Frame> {
    let statement_frames = statements().into_iter().map(|bytes| Frame::Statement(bytes.into()));
    messages::frames()
        .into_iter()
        .map(|(_, frame)| frame)
        .chain(statement_frames)
        .chain([heartbeat()])
        .collect()
}

fn exchanged() -> Vec<Vec<u8>> {
    let requests = messages::requests().into_iter().map(|(_, request)| encode_message(&request));
    let responses = messages::responses().into_iter().map(|(_, answer)| encode_message(&answer));
    let incarnations = vec![CERTIFICATE.certificate().clone()];
    let deltas = vec![pieces(&contents()[..2]).into()];
    let signed = Response::Deltas { incarnations, deltas, more: true };
    requests.chain(responses).chain([encode_message(&signed)]).chain(notices()).collect()
}

/// A gossip key and a fork proof, spelled out as in `docs/internals/protocol.md`.
fn notices() -> [Vec<u8>; 2] {
    let delta = encode(messages::delta().delta());
    let bytes = ByteArray::from([9; 32]);
    let proof = ForkProof::new(messages::incarnation().certificate().clone(), delta.clone(), delta);
    let key = encode_message(&(32, (super::SPACE, bytes, bytes)));
    let read = decode_message(&key);
    assert!(matches!(read, Ok(Request::GossipKey { .. })), "the layout of notices changed");
    [key, encode_message(&(33, (super::SPACE, proof)))]
}

/// Contents of consecutive changes by one actor in one document, one for each kind of edit.
fn contents() -> Vec<Vec<u8>> {
    let json = |text: &str| Json::parse(text).expect("JSON");
    let pointer = |text: &str| text.parse::<Pointer>().expect("a pointer");
    let patch = json(r#"[{"op": "add", "path": "/p", "value": [null, true]}]"#);
    let edits = [
        Edit::Put { value: json(r#"{"a": 1, "n": {"$counter": 3}}"#), base: None },
        Edit::Set { pointer: pointer("/l"), value: json(r#"[1, {"k": "v"}, {"$bytes": "AAE="}]"#) },
        Edit::Set { pointer: pointer("/t"), value: json(r#"{"$text": "héllo"}"#) },
        Edit::Increment { pointer: pointer("/n"), by: -4 },
        Edit::Splice { pointer: pointer("/t"), at: 1, delete: 2, insert: "雪".to_owned() },
        Edit::Insert { pointer: pointer("/l/0"), value: json("2.5") },
        Edit::Unset { pointer: pointer("/l/1") },
        Edit::Patch(Patch::of(patch).expect("a patch")),
        Edit::Merge {
            pointer: Pointer::root(),
            patch: json(r#"{"a": null, "w": {"$time": "2026-01-01T00:00:00Z"}}"#),
        },
        Edit::Remove,
    ];
    let mut document = Document::new();
    let actor = CERTIFICATE.actor();
    let commit = Commit { actor, time_seconds: 1_700_000_000, message: None };
    let mut contents = Vec::new();
    for edit in edits {
        let changes = document.edit(commit, &edit).expect("it fits").changes;
        contents.extend(changes.into_iter().map(|change| content(&change.bytes)));
    }
    contents
}

/// A chunk without magic, checksum, kind and a length of one or two bytes.
fn content(chunk: &[u8]) -> Vec<u8> {
    let start = if chunk[9] & 0x80 == 0 { 10 } else { 11 };
    chunk[start..].to_vec()
}

/// Concatenates the contents, each prefixed with a two-byte length.
fn pieces(contents: &[Vec<u8>]) -> Vec<u8> {
    let behind_length = |content: &Vec<u8>| {
        let length = u16::try_from(content.len()).expect("a short change").to_le_bytes();
        [length.to_vec(), content.clone()].concat()
    };
    contents.iter().flat_map(behind_length).collect()
}
