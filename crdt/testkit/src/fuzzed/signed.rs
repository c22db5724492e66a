//! Signs fuzzer input as a malicious author would, so that it reaches the code behind the signature check.

use minicbor::bytes::ByteVec;
use starling_crdt::base::codec::{Signable, decode, encode};
use starling_crdt::base::id::{Actor, DocumentName};
use starling_crdt::base::identity::Signature;
use starling_crdt::base::limits::{HEARTBEAT_BYTES_MAX, SEQUENCE_MAX};
use starling_crdt::base::seal::seal;
use starling_crdt::charter::{Statement, StatementBody};
use starling_crdt::history::chunk::ChangeChunk;
use starling_crdt::history::delta::{Announcement, Delta};
use starling_crdt::protocol::gossip::{Frame, ValidatedAnnouncement, ValidatedFrame, ValidatedResponse};
use starling_crdt::protocol::membership::{Heartbeat, VerifiedHeartbeat};
use starling_crdt::protocol::sync::{Response, encode_message};

use super::{CERTIFICATE, SPACE, VALIDATOR, author, epoch};

/// Signs the fields that a delta's signature covers.
fn signature(document: &DocumentName, actor: Actor, seq: u64, hash: &[u8; 32]) -> Signature {
    let signable = Signable::new("starling/delta")
        .bytes(&SPACE.0)
        .bytes(document.as_str().as_bytes())
        .bytes(&actor.0)
        .number(seq)
        .bytes(hash);
    author().sign(&signable)
}

/// Builds the author's delta of these changes, signed over the last. Returns `None` if the last is not a valid chunk.
pub fn delta_of(changes: Vec<Vec<u8>>) -> Option<Delta> {
    let last = ChangeChunk::parse(changes.last()?).ok()?;
    let document = DocumentName::new("fuzzed").expect("a name");
    let actor = CERTIFICATE.actor();
    let signature = signature(&document, actor, last.seq, &last.hash.0);
    let first_seq = (last.seq + 1).saturating_sub(changes.len() as u64);
    let changes = changes.into_iter().map(ByteVec::from).collect();
    Some(Delta { space: SPACE, document, actor, first_seq, changes, signature })
}

fn validated(frame: &Frame) -> ValidatedFrame {
    let (validator, topic) = &*VALIDATOR;
    validator.validate_gossip(*topic, &frame.seal(&epoch())).1
}

/// Signs the frame's contents and asserts that validation does not reject the signature.
pub fn frame(frame: Frame) {
    match frame {
        Frame::Delta { delta: found, .. } => {
            let changes = found.changes.into_iter().map(Vec::from).collect();
            let Some(delta) = delta_of(changes) else { return };
            validated(&Frame::Delta { incarnation: None, delta });
        }
        Frame::Announcement { announcement: found, .. } => {
            let actor = CERTIFICATE.actor();
            let signature = signature(&found.document, actor, found.seq, &found.hash.0);
            let announcement = Announcement { actor, signature, ..found };
            let seq = announcement.seq;
            let incarnation = Some(CERTIFICATE.certificate().clone());
            let verdict = validated(&Frame::Announcement { incarnation, announcement });
            let passes = matches!(verdict, ValidatedFrame::Announcement(ValidatedAnnouncement::Verified(..)));
            assert_eq!(passes, (1..=SEQUENCE_MAX).contains(&seq), "{verdict:?}");
        }
        Frame::Statement(bytes) => {
            let Ok(Statement { tips, time, body, .. }) = Statement::from_bytes(&bytes) else { return };
            let joins = matches!(body, StatementBody::Join(_));
            let signed = Statement::sign(&author(), SPACE, tips, time, body);
            let verdict = validated(&Frame::Statement(signed.to_bytes().into()));
            assert!(joins || matches!(verdict, ValidatedFrame::Statement(_)), "{verdict:?}");
        }
        Frame::Heartbeat(bytes) => {
            let Ok(found) = Heartbeat::from_bytes(&bytes) else { return };
            let signed = VerifiedHeartbeat::sign(Heartbeat { space: SPACE, ..found }, &author()).to_bytes();
            let fits = signed.len() <= HEARTBEAT_BYTES_MAX;
            let verdict = validated(&Frame::Heartbeat(signed.into()));
            assert!(!fits || matches!(verdict, ValidatedFrame::Heartbeat(_)), "{verdict:?}");
        }
        // These are validated as they are, and `entry` signs an entry.
        Frame::Deltas(..) | Frame::Confirmed(_) | Frame::Entry(_) | Frame::ConfirmRequest(_) => {}
    }
}

/// If the bytes are the frame of an expiring entry, signs its body so that it is decoded.
pub fn entry(bytes: &[u8]) {
    let Ok((24, [[_, body, _]])) = decode::<(u8, [[ByteVec; 3]; 1])>(bytes, "entry") else { return };
    let signable = Signable::new("starling/entry").bytes(&SPACE.0).bytes(&author().key().0).bytes(&body);
    let frame = encode(&(24, [(author().key(), body, author().sign(&signable))]));
    let (validator, topic) = &*VALIDATOR;
    validator.validate_gossip(*topic, &seal(&epoch(), &frame));
}

/// Signs the deltas of a response and asserts that each gets its own verdict.
pub fn answer(response: Response) {
    let Response::Deltas { incarnations, deltas, more } = response else { return };
    let signed: Vec<ByteVec> = deltas
        .into_iter()
        .map(|bytes| match delta_of(super::pieces(&bytes).into_iter().map(super::framed).collect()) {
            Some(delta) => ByteVec::from(encode(&delta)),
            None => bytes,
        })
        .collect();
    let count = signed.len();
    let response = Response::Deltas { incarnations, deltas: signed, more };
    match VALIDATOR.0.validate_response(&encode_message(&response)) {
        ValidatedResponse::Deltas { deltas, .. } => assert_eq!(deltas.len(), count),
        other => panic!("{other:?}"),
    }
}
