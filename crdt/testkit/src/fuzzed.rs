//! The fuzz targets, one function each.
//!
//! A target accepts arbitrary bytes and panics if an invariant is violated. Targets fix up checksums and signatures, so
//! that inputs reach the code behind those checks.

mod baseline;
mod body;
pub mod choices;
pub mod document;
pub mod life;
mod patch;
pub mod seeds;
mod signature;
mod signed;

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};
use starling_crdt::base::codec::{decode, encode};
use starling_crdt::base::id::{SpaceId, Topic};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::limits::TIPS_MAX;
use starling_crdt::base::seal::{EpochKey, seal};
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Charter, Draft, Genesis, Label, Statement, StatementBody, Ticket};
use starling_crdt::document::{Document, canonical};
use starling_crdt::history::chunk::ChangeChunk;
use starling_crdt::history::incarnation::{Incarnation, VerifiedIncarnation};
use starling_crdt::protocol::admission::{decode_delta, validate_delta};
use starling_crdt::protocol::gossip::{Frame, MessageValidator};
use starling_crdt::protocol::sync::{Request, Response, decode_message, encode_message};
use starling_crdt::replica::Input;

/// A target's name, which is also the name of its corpus, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// Every target of this crate.
pub const TARGETS: [Target; 13] = [
    ("replica", life::replica),
    ("document", document::document),
    ("message", message),
    ("delta", delta),
    ("incarnation", incarnation),
    ("statement", statement),
    ("frame", frame),
    ("ticket", ticket),
    ("chunk", chunk),
    ("patch", patch::patch),
    ("body", body::body),
    ("baseline", baseline::baseline),
    ("signature", signature::signature),
];

const SPACE: SpaceId = SpaceId([1; 32]);

fn author() -> Identity {
    Identity::from_seed(&[1; 32])
}

fn epoch() -> EpochKey {
    EpochKey::from_bytes([9; 32])
}

static CERTIFICATE: LazyLock<VerifiedIncarnation> =
    LazyLock::new(|| VerifiedIncarnation::sign(&author(), SPACE, [2; 16], Vec::new()));

/// A validator that knows the space and the author's incarnation, and the space's topic.
static VALIDATOR: LazyLock<(MessageValidator, Topic)> = LazyLock::new(|| {
    let validator = MessageValidator::default();
    let topic = validator.learn_space(SPACE, epoch());
    validator.learn_incarnation(CERTIFICATE.clone());
    (validator, topic)
});

/// Asserts that the value survives an encode and decode round trip.
fn assert_round_trip<T: Encode<()> + for<'b> Decode<'b, ()> + PartialEq + std::fmt::Debug>(value: &T) {
    assert_eq!(decode::<T>(&encode(value), "value").as_ref(), Ok(value));
}

/// Fuzzes a gossip frame, encrypted with the space's key and with its contents signed by the author.
pub fn frame(bytes: &[u8]) {
    let (validator, topic) = &*VALIDATOR;
    if let Ok(frame) = decode::<Frame>(bytes, "gossip frame") {
        assert_round_trip(&frame);
        signed::frame(frame);
    }
    signed::entry(bytes);
    let (space, _) = validator.validate_gossip(*topic, &seal(&epoch(), bytes));
    assert_eq!(space, Some(SPACE));
    validator.validate_gossip(*topic, bytes);
}

/// An incarnation's certificate.
pub fn incarnation(bytes: &[u8]) {
    let Ok(found) = decode::<Incarnation>(bytes, "incarnation") else { return };
    assert_round_trip(&found);
    if found.tips.len() > TIPS_MAX {
        assert!(VerifiedIncarnation::verify(found).is_err());
        return;
    }
    let signed = VerifiedIncarnation::sign(&author(), found.space, found.nonce, found.tips.clone());
    let again = VerifiedIncarnation::verify(signed.certificate().clone());
    assert_eq!(again.map(|again| again.actor()), Ok(signed.actor()), "signed here, refused here");
    let passes = VerifiedIncarnation::verify(found.clone()).is_ok() && found.author == author().key();
    assert!(!passes || found.signature == signed.certificate().signature, "a signature nobody made");
}

/// Fuzzes a charter statement, both unmodified and validly signed.
pub fn statement(bytes: &[u8]) {
    if let Ok(draft) = Draft::from_bytes(bytes) {
        assert_eq!(Draft::from_bytes(&draft.to_bytes()).as_ref(), Ok(&draft));
        if let Ok(signed) = draft.sign(&author()) {
            let mut charter = Charter::new(genesis());
            // Evaluating any statement signed by a founder must not panic.
            charter.insert(signed).ok();
        }
    }
    let Ok(found) = Statement::from_bytes(bytes) else { return };
    let written = found.to_bytes();
    assert_eq!(Statement::from_bytes(&written).as_ref(), Ok(&found));
    if let Ok(verified) = found.clone().verify() {
        assert_eq!(verified.to_bytes(), written);
    }
    let Statement { space, tips, time, body, .. } = found;
    let joins = matches!(body, StatementBody::Join(_));
    let signed = Statement::sign(&author(), space, tips, time, body);
    let read = Statement::from_bytes(&signed.to_bytes());
    assert_eq!(read.as_ref(), Ok(&signed));
    let id = signed.id();
    match signed.verify() {
        Ok(verified) => assert_eq!(verified.id(), id),
        // A join contains further signatures.
        Err(_) => assert!(joins, "signed here, refused here"),
    }
}

/// Wraps the content of a change chunk in its header: magic, checksum, kind, length.
pub fn framed(content: &[u8]) -> Vec<u8> {
    let mut hashed = vec![1];
    let mut length = content.len();
    loop {
        let more = length > 0x7f;
        hashed.push((length & 0x7f) as u8 | if more { 0x80 } else { 0 });
        length >>= 7;
        if !more {
            break;
        }
    }
    hashed.extend_from_slice(content);
    let checksum = Sha256::digest(&hashed);
    [&[0x85, 0x6f, 0x4a, 0x83], &checksum[..4], &hashed].concat()
}

/// Fuzzes the change chunk pre-parser, with the raw bytes and with a valid checksum.
pub fn chunk(bytes: &[u8]) {
    for chunk in [bytes.to_vec(), framed(bytes)] {
        let Ok(parsed) = ChangeChunk::parse(&chunk) else { continue };
        // Automerge must safely read anything that the pre-parser accepts.
        let Ok(known) = canonical(&chunk) else { continue };
        assert_eq!(parsed, known);
        let change = automerge::Change::try_from(chunk.as_slice()).expect("it is canonical");
        assert_eq!(change.len() as u64, parsed.ops, "operations counted");
        assert_eq!(change.hash().0, parsed.hash.0);
        assert_eq!((change.seq(), change.start_op().get()), (parsed.seq, parsed.start_op));
    }
}

/// Splits the bytes into pieces, each prefixed with a two-byte length.
pub fn pieces(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while let Some(([low, high], rest)) = bytes.split_first_chunk::<2>() {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (piece, left) = rest.split_at(length);
        pieces.push(piece);
        bytes = left;
    }
    pieces
}

/// Fuzzes a raw delta, and a validly signed delta of arbitrary changes. An accepted delta must build a document whose
/// file loads.
pub fn delta(bytes: &[u8]) {
    if let Ok(found) = decode_delta(bytes) {
        assert_round_trip(&found);
        let _ = validate_delta(found, &CERTIFICATE);
    }
    let changes: Vec<Vec<u8>> = pieces(bytes).into_iter().map(framed).collect();
    let Some(made) = signed::delta_of(changes) else { return };
    let Ok(verified) = validate_delta(made, &CERTIFICATE) else { return };
    let changes: Vec<&[u8]> = verified.changes().map(|(_, bytes)| bytes).collect();
    let mut whole = Document::new();
    let poison = whole.apply(&changes);
    assert!(poison.iter().all(|poison| !poison.reason.diverges()), "{poison:?}");
    let mut one_by_one = Document::new();
    changes.iter().for_each(|change| drop(one_by_one.apply(&[change])));
    assert!(!whole.is_damaged() && !one_by_one.is_damaged());
    assert_eq!(whole.heads(), one_by_one.heads(), "batching decides");
    assert_eq!(whole.read(None, None), one_by_one.read(None, None));
    automerge::Automerge::load(&whole.to_automerge_file()).expect("the file loads");
}

/// Fuzzes a sync message, decoded both as a request and as a response.
pub fn message(bytes: &[u8]) {
    if let Ok(request) = decode_message::<Request>(bytes) {
        assert_eq!(decode_message::<Request>(&encode_message(&request)).as_ref(), Ok(&request));
    }
    if let Ok(response) = decode_message::<Response>(bytes) {
        assert_eq!(decode_message::<Response>(&encode_message(&response)).as_ref(), Ok(&response));
        signed::answer(response);
    }
    let (validator, _) = &*VALIDATOR;
    Input::request(validator, author().key(), 0, bytes);
    Input::response(validator, author().key(), 0, bytes);
}

/// Fuzzes a ticket, as raw text and with a valid checksum.
pub fn ticket(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        ticket_text(text);
    }
    let content = [&[0], bytes].concat();
    let sum = Sha256::digest(&content);
    let encoded = URL_SAFE_NO_PAD.encode([&content, &sum[..4]].concat());
    ticket_text(&format!("starling-ticket-0:{encoded}"));
}

fn ticket_text(text: &str) {
    let Ok(ticket) = Ticket::parse(text) else { return };
    let written = ticket.to_text();
    let again = Ticket::parse(&written).expect("written here");
    assert_eq!(format!("{again:?}"), format!("{ticket:?}"));
    assert_eq!(again.invite_identity().key(), ticket.invite_identity().key());
}

/// A space founded by the fuzzed author.
fn genesis() -> Genesis {
    Genesis::new(Label::new("fuzzed").expect("a label"), WallTime(0), [0; 16], vec![author().key()])
        .expect("a founder")
}
