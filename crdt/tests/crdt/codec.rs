//! Every message survives an encoding round trip. Newer, unusual or malformed input gives a clear result.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use starling_crdt::base::codec::{CodecError, decode, encode};
use starling_crdt::base::seal::{EpochKey, seal, topic};
use starling_crdt::history::delta::{Delta, VerifiedDelta};
use starling_crdt::history::incarnation::{Incarnation, VerifiedIncarnation};
use starling_crdt::protocol::gossip::{
    Frame, MessageValidator, Refused, ValidatedDelta, ValidatedFrame, ValidatedResponse,
};
use starling_crdt::protocol::rate_limit::Offence;
use starling_crdt::protocol::sync::{
    MessageError, RefusalCode, Request, Response, decode_message, encode_message,
};
use starling_testkit::draws::Draws;
use starling_testkit::messages::{SPACE, author, delta, frames, incarnation, requests, responses};

fn back<T: Encode<()> + for<'b> Decode<'b, ()> + PartialEq + std::fmt::Debug>(value: &T) {
    assert_eq!(&decode::<T>(&encode(value), "value").unwrap(), value);
}

#[test]
fn every_message_comes_back_as_it_was() {
    let mut draws = Draws(1);
    for _ in 0..3_000 {
        let request = draws.request();
        let response = draws.response();
        assert_eq!(decode_message::<Request>(&encode_message(&request)).unwrap(), request);
        assert_eq!(decode_message::<Response>(&encode_message(&response)).unwrap(), response);
        back(&draws.frame());
        back(&draws.delta());
        back(&draws.incarnation());
    }
}

/// Adds one more field to the innermost list of fields of an encoded message.
fn with_new_field(bytes: &[u8]) -> Vec<u8> {
    // An array of the kind's number and an array of its fields, which ends the message.
    assert_eq!(bytes[0], 0x82);
    let mut longer = bytes.to_vec();
    longer[2] += 1;
    longer.extend_from_slice(&encode(&"a field of a newer version"));
    longer
}

#[test]
fn fields_of_newer_versions_are_skipped() {
    for (name, request) in requests() {
        let longer = with_new_field(&encode(&request));
        assert_eq!(decode::<Request>(&longer, "request").unwrap(), request, "{name}");
    }
    for (name, response) in responses() {
        let longer = with_new_field(&encode(&response));
        assert_eq!(decode::<Response>(&longer, "response").unwrap(), response, "{name}");
    }
    for (name, frame) in frames() {
        let longer = with_new_field(&encode(&frame));
        assert_eq!(decode::<Frame>(&longer, "frame").unwrap(), frame, "{name}");
    }
    // Maps: one more pair.
    let more = |bytes: Vec<u8>| {
        let mut longer = bytes;
        longer[0] += 1;
        longer.extend_from_slice(&[0x18, 99]);
        longer.extend_from_slice(&encode(&"new"));
        longer
    };
    let delta = delta();
    let incarnation = incarnation();
    assert_eq!(&decode::<Delta>(&more(encode(delta.delta())), "delta").unwrap(), delta.delta());
    let certificate = incarnation.certificate();
    assert_eq!(&decode::<Incarnation>(&more(encode(certificate)), "incarnation").unwrap(), certificate);
}

#[test]
fn kinds_and_versions_of_newer_nodes_are_named() {
    let unknown = [0x82, 0x18, 99, 0x80];
    let kind = decode::<Request>(&unknown, "exchange message").unwrap_err();
    assert!(matches!(kind, CodecError::UnknownKind { .. }), "{kind}");
    assert!(kind.to_string().starts_with("exchange message of an unknown kind"), "{kind}");
    assert!(matches!(decode::<Response>(&unknown, "answer"), Err(CodecError::UnknownKind { .. })));
    assert!(matches!(decode::<Frame>(&unknown, "frame"), Err(CodecError::UnknownKind { .. })));
    for bytes in [vec![1, 0x82], [vec![0x19, 1, 0], encode(&Response::Done)].concat()] {
        let error = decode_message::<Response>(&bytes).unwrap_err();
        assert!(matches!(error, MessageError::Version { .. }) && error.is_newer(), "{error}");
    }
    let newer = decode_message::<Request>(&[&[0], unknown.as_slice()].concat()).unwrap_err();
    assert!(newer.is_newer(), "{newer}");
    assert!(!decode_message::<Request>(&[]).unwrap_err().is_newer());
    assert!(!decode_message::<Request>(&[0, 0x82, 0]).unwrap_err().is_newer());
}

#[test]
fn what_follows_a_message_is_refused() {
    for (name, request) in requests() {
        let longer = [encode_message(&request), vec![0]].concat();
        let error = decode_message::<Request>(&longer).unwrap_err();
        assert!(
            matches!(error, MessageError::Codec(CodecError::Trailing { extra: 1, .. })),
            "{name}: {error}"
        );
    }
}

#[test]
fn every_cut_message_is_refused() {
    for (name, request) in requests() {
        let bytes = encode_message(&request);
        for length in 0..bytes.len() {
            assert!(decode_message::<Request>(&bytes[..length]).is_err(), "{name} cut to {length}");
        }
    }
    for (name, response) in responses() {
        let bytes = encode_message(&response);
        for length in 0..bytes.len() {
            assert!(decode_message::<Response>(&bytes[..length]).is_err(), "{name} cut to {length}");
        }
    }
}

#[test]
fn a_list_longer_than_a_frame_can_hold_is_rejected() {
    let nothing = |count: usize| vec![ByteVec::from(Vec::<u8>::new()); count];
    for (count, is_refused) in [(8_192, false), (20_000, true)] {
        let answers = [
            Response::Joined(nothing(count)),
            Response::Deltas { incarnations: vec![], deltas: nothing(count), more: false },
            Response::Statements { statements: nothing(count), lacking: vec![], more: false, tips: vec![] },
            Response::Ranges(vec![None; count]),
        ];
        for answer in answers {
            assert_eq!(decode_message::<Response>(&encode_message(&answer)).is_err(), is_refused, "{count}");
        }
        let brought = Request::TakeStatements { space: SPACE, statements: nothing(count) };
        assert_eq!(decode_message::<Request>(&encode_message(&brought)).is_err(), is_refused, "{count}");
    }
    let hollow = Delta { changes: nothing(100_000), ..delta().delta().clone() };
    assert!(decode::<Delta>(&encode(&hollow), "delta").is_err());
}

#[test]
fn of_a_reason_only_the_beginning_is_read_and_nothing_that_moves_a_cursor() {
    let reason = format!("\u{1b}[2J{}", "no ".repeat(1_000));
    let refused = encode_message(&Response::Refused { code: RefusalCode::JoinRefused, reason });
    let Ok(Response::Refused { reason, .. }) = decode_message(&refused) else { panic!("no refusal") };
    assert!(reason.starts_with("[2Jno ") && reason.len() == 256, "{reason:?}");
}

fn validator() -> (MessageValidator, EpochKey) {
    let validator = MessageValidator::default();
    let key = EpochKey::from_bytes([9; 32]);
    validator.learn_space(SPACE, key.clone());
    validator.learn_incarnation(incarnation());
    (validator, key)
}

#[test]
fn random_and_mutated_bytes_never_panic_and_forge_nothing() {
    let (validator, key) = validator();
    let topic = topic(SPACE, &key);
    let mut draws = Draws(2);
    let good: Vec<Vec<u8>> = frames().iter().map(|(_, frame)| encode(frame)).collect();
    let answers: Vec<Vec<u8>> = responses().iter().map(|(_, answer)| encode_message(answer)).collect();
    let questions: Vec<Vec<u8>> = requests().iter().map(|(_, asked)| encode_message(asked)).collect();
    let honest = delta();
    for round in 0..6_000 {
        let plain = if round % 5 == 0 {
            draws.some_bytes().to_vec()
        } else {
            let place = draws.below(good.len());
            draws.mutate(&good[place])
        };
        let (_, frame) = validator.validate_gossip(topic, &seal(&key, &plain));
        if let ValidatedFrame::Delta(ValidatedDelta::Verified(found, _)) = frame {
            assert_eq!(found.delta(), honest.delta(), "only what was signed passes");
        }
        validator.validate_gossip(topic, &plain);
        let place = draws.below(answers.len());
        let bent = draws.mutate(&answers[place]);
        validator.validate_response(&bent);
        let place = draws.below(questions.len());
        let bent = draws.mutate(&questions[place]);
        decode_message::<Request>(&bent).ok();
        validator.validate_response(&draws.some_bytes());
    }
}

#[test]
fn a_mutated_delta_or_incarnation_is_not_what_was_signed() {
    let mut draws = Draws(3);
    let honest = delta();
    let certificate = incarnation();
    let bytes = encode(honest.delta());
    let signed = encode(certificate.certificate());
    for _ in 0..3_000 {
        if let Ok(found) = decode::<Delta>(&draws.mutate(&bytes), "delta")
            && found != *honest.delta()
        {
            assert!(VerifiedDelta::verify(found, &certificate).is_err());
        }
        if let Ok(found) = decode::<Incarnation>(&draws.mutate(&signed), "incarnation")
            && found != *certificate.certificate()
        {
            assert!(VerifiedIncarnation::verify(found).is_err());
        }
    }
}

#[test]
fn a_screener_distinguishes_unknown_from_invalid_incarnations() {
    let (validator, key) = validator();
    let topic = topic(SPACE, &key);
    let honest = delta().delta().clone();
    let payload = |incarnation, delta| Frame::Delta { incarnation, delta }.seal(&key);
    // The incarnation is cached, unknown, or included in the frame.
    let known = validator.validate_gossip(topic, &payload(None, honest.clone())).1;
    assert!(matches!(known, ValidatedFrame::Delta(ValidatedDelta::Verified(_, None))));
    let certificate = incarnation().certificate().clone();
    let fresh = MessageValidator::default();
    fresh.learn_space(SPACE, key.clone());
    let unknown = fresh.validate_gossip(topic, &payload(None, honest.clone())).1;
    assert!(matches!(unknown, ValidatedFrame::Delta(ValidatedDelta::Unverified(_))));
    let brought = fresh.validate_gossip(topic, &payload(Some(certificate.clone()), honest.clone())).1;
    assert!(matches!(brought, ValidatedFrame::Delta(ValidatedDelta::Verified(_, Some(_)))));
    assert!(fresh.incarnation(incarnation().actor()).is_none(), "what rides along is not believed yet");
    // Another author's incarnation, and a forged one.
    let other = VerifiedIncarnation::sign(&author(2), SPACE, [2; 16], vec![]).certificate().clone();
    let foreign = fresh.validate_gossip(topic, &payload(Some(other), honest.clone())).1;
    let ValidatedFrame::Delta(ValidatedDelta::Refused(refused)) = foreign else { panic!("{foreign:?}") };
    assert_eq!((refused.code(), refused.offence()), ("foreign_actor", Some(Offence::ForeignActor)));
    let forged = Incarnation { nonce: [3; 16], ..certificate };
    let forged = fresh.validate_gossip(topic, &payload(Some(forged), honest)).1;
    assert!(matches!(forged, ValidatedFrame::Refused(Refused::Incarnation(_))), "{forged:?}");
    // A malformed delta is rejected individually, without failing the response.
    let answer = Response::Deltas { incarnations: vec![], deltas: vec![vec![0xff].into()], more: true };
    let ValidatedResponse::Deltas { deltas, more, .. } = fresh.validate_response(&encode_message(&answer))
    else {
        panic!("not an answer to a fetch")
    };
    assert!(more && matches!(deltas[..], [ValidatedDelta::Refused(_)]));
}
