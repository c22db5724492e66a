//! The gossiped messages of write confirmation, by which a writer learns which members have stored its changes durably.
//!
//! A [`PushedRequest`] travels with the changes, and neighbours answer it over their authenticated connections. A
//! [`ConfirmRequest`] is signed, and so are its acknowledgements, which travel back over any number of hops.

use std::ops::Deref;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::DocumentHeads;
use super::versions::Versions;
use crate::base::bounded::decode_list;
use crate::base::codec::{self, Signable};
use crate::base::id::{AuthorKey, DocumentName, SpaceId, StatementId};
use crate::base::identity::{Identity, Signature, verify};
use crate::protocol::membership::{HeartbeatError, Progress, ShortKey};

/// Maximum documents in one request. The rest wait for the next request.
pub(crate) const REQUEST_DOCUMENTS_MAX: usize = 64;
/// Maximum size of an acknowledgement's body, with a margin for fields of newer versions.
pub(crate) const ACK_BYTES_MAX: usize = 1_024;

/// The author's heartbeat counter and a serial number. The pair increases with every request, also across restarts.
pub(crate) type RequestNumber = (u64, u64);

/// Asks the author's neighbours what [`super::Request::Confirm`] does, in the frame that has the changes.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PushedRequest {
    #[n(0)]
    pub(crate) author: AuthorKey,
    /// A random number, so that no earlier answer fits.
    #[n(1)]
    pub(crate) nonce: u64,
    #[cbor(n(2), decode_with = "decode_documents")]
    pub(crate) documents: Vec<DocumentHeads>,
    /// The fingerprint of the author's items.
    #[n(3)]
    pub(crate) items: u64,
    /// The neighbour that should answer, if not all should.
    #[n(4)]
    pub(crate) only: Option<ShortKey>,
}

impl PushedRequest {
    pub(crate) fn digest(&self) -> [u8; 32] {
        Signable::new("starling/pushed-request").bytes(&codec::encode(self)).hash()
    }
}

/// The answer to a [`PushedRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PushedAnswer {
    /// Without it, equal answers of two neighbours would be duplicates.
    #[n(0)]
    pub(crate) author: AuthorKey,
    /// The digest of the request, which is not signed and which a relay could have altered.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) request: [u8; 32],
    /// As in [`super::Response::Confirmed`].
    #[n(2)]
    pub(crate) held: Vec<bool>,
}

/// A request for members to confirm that they have stored some changes durably.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ConfirmRequest {
    #[n(0)]
    pub(crate) number: RequestNumber,
    /// The members that should respond.
    #[n(1)]
    pub(crate) targets: Vec<ShortKey>,
    #[cbor(n(2), decode_with = "decode_documents")]
    pub(crate) documents: Vec<DocumentHeads>,
    /// The fingerprint of the author's items, if the request covers the whole space.
    #[n(3)]
    pub(crate) items: Option<u64>,
    /// True if every member should respond, named or not.
    #[n(4)]
    pub(crate) everyone: Option<bool>,
    /// Present if the request covers the whole space.
    #[n(5)]
    pub(crate) question: Option<Box<Question>>,
    /// The versions that the author compares, if any.
    #[n(6)]
    pub(crate) versions: Option<Box<Versions>>,
    /// Present if the author waits for the members' data. The request then has `items` and a question too.
    #[n(7)]
    pub(crate) fetch: Option<Box<Fetch>>,
}

/// Asks a member for a [`Handover`] to its next hop towards the author.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Fetch {
    /// Absent for the whole space.
    #[n(0)]
    pub(crate) document: Option<DocumentName>,
    /// The earliest request whose handover counts.
    #[n(1)]
    pub(crate) since: RequestNumber,
    /// The members that must make a new handover, even if they have made one since then.
    #[n(2)]
    pub(crate) again: Vec<ShortKey>,
}

/// States that a neighbour has durably stored everything that a member had when a request arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Handover {
    #[n(0)]
    pub(crate) request: RequestNumber,
    #[n(1)]
    pub(crate) to: AuthorKey,
}

/// Asks whether a member has everything that the author had when a wait began. The member cannot compare with the
/// author, so it compares with a neighbour that is known to have all of it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Question {
    /// A random number that is the same in every request of one wait.
    #[n(0)]
    pub(crate) id: u64,
    /// Members that have everything, out of those that earlier acknowledgements named.
    #[n(1)]
    pub(crate) sources: Vec<ShortKey>,
    /// The tips of the author's charter, so that a source cannot withhold a revocation. Empty without sources.
    #[n(2)]
    pub(crate) tips: Vec<StatementId>,
}

/// A member's answer to a [`Question`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Answer {
    /// True if it has durably stored the tips and everything that a source has.
    #[n(0)]
    pub(crate) is_included: bool,
    /// The fingerprint of its charter.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) statements: [u8; 8],
    /// Neighbours that it could use as a source.
    #[n(2)]
    pub(crate) neighbours: Vec<ShortKey>,
}

fn decode_documents<C>(
    d: &mut Decoder<'_>,
    ctx: &mut C,
) -> Result<Vec<DocumentHeads>, minicbor::decode::Error> {
    decode_list(d, ctx, REQUEST_DOCUMENTS_MAX, "documents")
}

/// A member's response to a [`ConfirmRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Ack {
    /// The author of the request.
    #[n(0)]
    pub(crate) to: AuthorKey,
    /// The digest of the request, so that the response cannot be replayed for another one.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) request: [u8; 32],
    /// One flag for the whole space, then one per document in order. True means stored durably.
    #[n(2)]
    pub(crate) held: Vec<bool>,
    #[n(3)]
    pub(crate) progress: Progress,
    /// Present if the request has a question.
    #[n(4)]
    pub(crate) answer: Option<Answer>,
    /// Whether it shows the request's versions. Absent if it cannot tell.
    #[n(5)]
    pub(crate) is_equal: Option<bool>,
    /// The member's own last prune, if it has lost the keeper's role and no admin has accepted that.
    #[n(6)]
    pub(crate) invalid_prune: Option<InvalidPrune>,
    /// With an answer in a space with retention, the baseline that it has installed, or zeros. Absent before 0.8.
    #[n(7)]
    pub(crate) baseline: Option<super::retention::BaselineId>,
    /// With a [`Fetch`], whether it holds an overdue edit of what that covers.
    #[n(8)]
    pub(crate) has_overdue: Option<bool>,
    /// With a [`Fetch`], its last handover.
    #[n(9)]
    pub(crate) handover: Option<Handover>,
}

impl Ack {
    pub(crate) fn new(to: AuthorKey, request: [u8; 32], held: Vec<bool>, progress: Progress) -> Self {
        Self {
            to,
            request,
            held,
            progress,
            answer: None,
            is_equal: None,
            invalid_prune: None,
            baseline: None,
            has_overdue: None,
            handover: None,
        }
    }
}

/// A baseline whose signer is no longer a keeper.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub(crate) struct InvalidPrune {
    #[n(0)]
    pub(crate) height: u64,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) digest: [u8; 32],
}

/// A message that can be signed.
pub trait Body: Encode<()> + for<'b> Decode<'b, ()> {
    /// The domain separation tag for this message's signatures.
    const DOMAIN: &'static str;
}

impl Body for ConfirmRequest {
    const DOMAIN: &'static str = "starling/confirm-request";
}

impl Body for Ack {
    const DOMAIN: &'static str = "starling/confirm-ack";
}

/// The wire format of a signed message. The body is signed as bytes, so newer versions can add fields to it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Envelope {
    #[n(0)]
    pub(crate) author: AuthorKey,
    #[n(1)]
    pub(crate) body: ByteVec,
    #[n(2)]
    signature: Signature,
}

/// A message whose signature was checked or just made.
#[derive(Clone, Debug)]
pub struct Signed<T> {
    envelope: Envelope,
    digest: [u8; 32],
    body: T,
}

fn signable<T: Body>(space: SpaceId, author: AuthorKey, body: &[u8]) -> Signable {
    Signable::new(T::DOMAIN).bytes(&space.0).bytes(&author.0).bytes(body)
}

impl<T: Body> Signed<T> {
    pub(crate) fn sign(identity: &Identity, space: SpaceId, body: T) -> Self {
        let author = identity.key();
        let bytes = codec::encode(&body);
        let signable = signable::<T>(space, author, &bytes);
        let envelope = Envelope { author, body: bytes.into(), signature: identity.sign(&signable) };
        Self { envelope, digest: signable.hash(), body }
    }

    /// Checks the signature and decodes the body. Errors and penalties are the same as for a heartbeat.
    pub(crate) fn verify(space: SpaceId, envelope: Envelope) -> Result<Self, HeartbeatError> {
        let signable = signable::<T>(space, envelope.author, &envelope.body);
        verify(envelope.author, &signable, &envelope.signature)?;
        Ok(Self { body: codec::decode(&envelope.body, T::DOMAIN)?, digest: signable.hash(), envelope })
    }

    pub(crate) fn author(&self) -> AuthorKey {
        self.envelope.author
    }

    pub(crate) fn digest(&self) -> [u8; 32] {
        self.digest
    }

    pub(crate) fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    pub(crate) fn into_envelope(self) -> Envelope {
        self.envelope
    }
}

impl<T> Deref for Signed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::gossip::Frame;
    use crate::protocol::sync::versions::DocumentSet;

    #[test]
    fn bodies_are_encoded_as_the_protocol_says() {
        let to = AuthorKey([9; 32]);
        let request = ConfirmRequest {
            number: (1, 2),
            targets: vec![to.into()],
            documents: vec![],
            items: Some(7),
            everyone: None,
            question: None,
            versions: None,
            fetch: None,
        };
        assert_eq!(
            codec::encode(&request),
            [&[0xa4, 0, 0x82, 1, 2, 1, 0x81, 0x1b][..], &[9; 8], &[2, 0x80, 3, 7]].concat()
        );
        let progress = Progress { fingerprint: 4, documents: 5, changes: 6 };
        let ack = Ack::new(to, [8; 32], vec![true], progress);
        let parts = [
            &[0xa4, 0, 0x58, 32][..],
            &[9; 32],
            &[1, 0x58, 32],
            &[8; 32],
            &[2, 0x81, 0xf5, 3, 0x83, 4, 5, 6],
        ];
        assert_eq!(codec::encode(&ack), parts.concat());

        let versions = Versions { documents: DocumentSet::Under("a".to_owned()), digest: [5; 32] };
        let added = [&[6, 0x82, 0x82, 1, 0x81, 0x61, b'a', 0x58, 32][..], &[5; 32]].concat();
        assert!(
            codec::encode(&ConfirmRequest { versions: Some(versions.into()), ..request.clone() })
                .ends_with(&added)
        );
        let invalid_prune = Some(InvalidPrune { height: 2, digest: [5; 32] });
        let added = [&[5, 0xf5, 6, 0x82, 2, 0x58, 32][..], &[5; 32]].concat();
        assert!(codec::encode(&Ack { is_equal: Some(true), invalid_prune, ..ack.clone() }).ends_with(&added));

        let fetch = Fetch { document: None, since: (1, 2), again: vec![to.into()] };
        let added = [&[7, 0x83, 0xf6, 0x82, 1, 2, 0x81, 0x1b][..], &[9; 8]].concat();
        assert!(
            codec::encode(&ConfirmRequest { fetch: Some(fetch.into()), ..request.clone() }).ends_with(&added)
        );
        let handover = Some(Handover { request: (1, 2), to });
        let added = [&[8, 0xf4, 9, 0x82, 0x82, 1, 2, 0x58, 32][..], &[9; 32]].concat();
        assert!(codec::encode(&Ack { has_overdue: Some(false), handover, ..ack.clone() }).ends_with(&added));

        let question = Question { id: 3, sources: vec![to.into()], tips: vec![StatementId([7; 32])] };
        let added = [&[5, 0x83, 3, 0x81, 0x1b][..], &[9; 8], &[0x81, 0x58, 32], &[7; 32]].concat();
        assert!(
            codec::encode(&ConfirmRequest { question: Some(question.into()), ..request }).ends_with(&added)
        );
        let answer = Answer { is_included: true, statements: [6; 8], neighbours: vec![to.into()] };
        let added = [&[4, 0x83, 0xf5, 0x48][..], &[6; 8], &[0x81, 0x1b], &[9; 8]].concat();
        assert!(codec::encode(&Ack { answer: Some(answer), ..ack }).ends_with(&added));
    }

    #[test]
    fn pushed_frames_are_encoded_as_the_protocol_says() {
        let author = AuthorKey([9; 32]);
        let documents = vec![DocumentHeads { document: "a".parse().unwrap(), heads: Vec::new() }];
        let request = PushedRequest { author, nonce: 1, documents, items: 2, only: Some(author.into()) };
        let body =
            [&[0x85, 0x58, 32][..], &[9; 32], &[1, 0x81, 0x82, 0x61, b'a', 0x80, 2, 0x1b], &[9; 8]].concat();
        assert_eq!(request.digest(), Signable::new("starling/pushed-request").bytes(&body).hash());
        let frame = Frame::Deltas(None, Vec::new(), Some(request.into()));
        assert_eq!(codec::encode(&frame), [&[0x82, 17, 0x83, 0xf6, 0x80][..], &body].concat());

        let frame = Frame::Confirmed(PushedAnswer { author, request: [8; 32], held: vec![false, true] });
        let parts =
            [&[0x82, 18, 0x81, 0x83, 0x58, 32][..], &[9; 32], &[0x58, 32], &[8; 32], &[0x82, 0xf4, 0xf5]];
        assert_eq!(codec::encode(&frame), parts.concat());
    }

    #[test]
    fn a_signature_covers_the_space_the_author_the_kind_and_the_body() {
        let space = SpaceId([1; 32]);
        let other = Identity::from_seed(&[2; 32]).key();
        let progress = Progress { fingerprint: 1, documents: 1, changes: 1 };
        let ack = Ack::new(other, [3; 32], vec![false], progress);
        let sent = Signed::sign(&Identity::from_seed(&[1; 32]), space, ack.clone()).into_envelope();
        assert_eq!(*Signed::<Ack>::verify(space, sent.clone()).unwrap(), ack);
        let body = codec::encode(&Ack { held: vec![true], ..ack }).into();
        for refused in [
            Signed::<Ack>::verify(SpaceId([2; 32]), sent.clone()).err(),
            Signed::<Ack>::verify(space, Envelope { author: other, ..sent.clone() }).err(),
            Signed::<Ack>::verify(space, Envelope { body, ..sent.clone() }).err(),
            Signed::<ConfirmRequest>::verify(space, sent).err(),
        ] {
            assert!(matches!(refused, Some(HeartbeatError::Signature(_))), "{refused:?}");
        }
    }
}
