//! Charter statements: their signed content, wire encoding and signature verification.

use std::ops::Deref;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::{
    AcceptBaseline, Erasure, ErasureRequest, FrontierPart, Label, Prefix, RetentionPolicy, Revoke, Role,
    Succession,
};
use crate::base::bounded::decode_sorted;
use crate::base::codec::{CodecError, Signable, decode, encode};
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::identity::{BadSignature, Identity, Signature, verify};
use crate::base::limits::{STATEMENT_BYTES_MAX, TIPS_MAX};
use crate::base::time::WallTime;

/// Gives `member` a right.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Grant {
    /// The key that receives the right.
    #[n(0)]
    pub member: AuthorKey,
    /// The granted role.
    #[n(1)]
    pub role: Role,
    /// The documents covered; absent means the whole space.
    #[n(2)]
    pub prefix: Option<Prefix>,
    /// The member's name.
    #[n(3)]
    pub name: Option<Label>,
}

/// Allows any holder of the private key for `invite_key` to join through a witness.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Invite {
    /// Public key of the ticket's secret.
    #[n(0)]
    pub invite_key: AuthorKey,
    /// The role given to joining members.
    #[n(1)]
    pub role: Role,
    /// The documents covered; absent means the whole space.
    #[n(2)]
    pub prefix: Option<Prefix>,
    /// Maximum number of joins; absent means unlimited. Concurrent joins can exceed it.
    #[n(3)]
    pub uses: Option<u32>,
    /// Expiry time, by the witness's clock; absent means no expiry.
    #[n(4)]
    pub expires: Option<WallTime>,
}

/// Closes an invite. A node that has this statement witnesses no further joins by that invite.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct CloseInvite {
    /// The invite.
    #[n(0)]
    pub invite: StatementId,
}

/// Admits `member` by an invite. The issuer is the witness, which checked the invite's expiry against its own clock and
/// the use limit against the joins it knew.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Join {
    /// The invite.
    #[n(0)]
    pub invite: StatementId,
    /// The invite's key, so that the signature can be checked before the invite is known.
    #[n(1)]
    pub invite_key: AuthorKey,
    /// The joining key.
    #[n(2)]
    pub member: AuthorKey,
    /// The name that the member chose.
    #[n(3)]
    pub name: Label,
    /// Signature of [`Join::signable`] by the invite's secret.
    #[n(4)]
    pub invite_signature: Signature,
    /// Signature of [`Join::signable`] by the member.
    #[n(5)]
    pub member_signature: Signature,
}

impl Join {
    /// The bytes that the invite's secret and the joining member both sign.
    pub fn signable(
        space: SpaceId,
        invite: StatementId,
        invite_key: AuthorKey,
        member: AuthorKey,
        name: &Label,
    ) -> Signable {
        Signable::new("starling/join")
            .bytes(space.as_bytes())
            .bytes(invite.as_bytes())
            .bytes(invite_key.as_bytes())
            .bytes(member.as_bytes())
            .bytes(name.as_str().as_bytes())
    }

    pub(crate) fn verify(&self, space: SpaceId) -> Result<(), BadSignature> {
        let signable = Self::signable(space, self.invite, self.invite_key, self.member, &self.name);
        verify(self.invite_key, &signable, &self.invite_signature)?;
        verify(self.member, &signable, &self.member_signature)
    }
}

/// The content of a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StatementBody {
    /// Gives a right.
    Grant(Grant),
    /// Opens an invite.
    Invite(Invite),
    /// Closes an invite.
    CloseInvite(CloseInvite),
    /// Admits a member by an invite.
    Join(Join),
    /// Ends a member's rights.
    Revoke(Revoke),
    /// Passes the issuer's rights to a new key.
    Succession(Succession),
    /// Lists accepted changes for a removal that follows.
    Frontier(FrontierPart),
    /// Sets the retention policy.
    Retention(RetentionPolicy),
    /// Erases the history of some documents, as releases before 0.9.0 do.
    Erasure(Erasure),
    /// Asks the keeper to erase the history of some documents.
    ErasureRequest(ErasureRequest),
    /// Keeps a baseline valid after its signer stops being a keeper.
    AcceptBaseline(AcceptBaseline),
}

impl StatementBody {
    /// Stable name of the kind, for display and logs.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Grant(_) => "grant",
            Self::Invite(_) => "invite",
            Self::CloseInvite(_) => "close_invite",
            Self::Join(_) => "join",
            Self::Revoke(_) => "revoke",
            Self::Succession(_) => "succession",
            Self::Frontier(_) => "frontier",
            Self::Retention(_) => "retention",
            Self::Erasure(_) | Self::ErasureRequest(_) => "erasure",
            Self::AcceptBaseline(_) => "accept_baseline",
        }
    }

    /// The invite that the statement references, which must be in its causal past.
    pub(super) fn invite(&self) -> Option<StatementId> {
        match self {
            Self::CloseInvite(close) => Some(close.invite),
            Self::Join(join) => Some(join.invite),
            Self::Grant(_)
            | Self::Invite(_)
            | Self::Revoke(_)
            | Self::Succession(_)
            | Self::Frontier(_)
            | Self::Retention(_)
            | Self::Erasure(_)
            | Self::ErasureRequest(_)
            | Self::AcceptBaseline(_) => None,
        }
    }

    /// The frontier part that the statement references, which must be in its causal past.
    pub(super) fn part(&self) -> Option<StatementId> {
        match self {
            Self::Revoke(revoke) => revoke.frontier,
            Self::Succession(succession) => succession.frontier,
            Self::Frontier(part) => part.previous,
            Self::Erasure(erasure) => Some(erasure.frontier),
            Self::ErasureRequest(request) => Some(request.frontier),
            Self::Grant(_)
            | Self::Invite(_)
            | Self::CloseInvite(_)
            | Self::Join(_)
            | Self::Retention(_)
            | Self::AcceptBaseline(_) => None,
        }
    }

    /// Number of the kind in messages and signed bytes.
    fn number(&self) -> u32 {
        match self {
            Self::Grant(_) => 0,
            Self::Invite(_) => 1,
            Self::CloseInvite(_) => 2,
            Self::Join(_) => 3,
            Self::Revoke(_) => 4,
            Self::Succession(_) => 5,
            Self::Frontier(_) => 6,
            Self::Retention(_) => 7,
            Self::Erasure(_) => 8,
            Self::AcceptBaseline(_) => 9,
            Self::ErasureRequest(_) => 10,
        }
    }

    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Grant(grant) => encode(grant),
            Self::Invite(invite) => encode(invite),
            Self::CloseInvite(close) => encode(close),
            Self::Join(join) => encode(join),
            Self::Revoke(revoke) => encode(revoke),
            Self::Succession(succession) => encode(succession),
            Self::Frontier(part) => encode(part),
            Self::Retention(policy) => encode(policy),
            Self::Erasure(erasure) => encode(erasure),
            Self::ErasureRequest(request) => encode(request),
            Self::AcceptBaseline(accepted) => encode(accepted),
        }
    }

    fn from_bytes(kind: u32, bytes: &[u8]) -> Result<Self, StatementError> {
        Ok(match kind {
            0 => Self::Grant(decode(bytes, "grant")?),
            1 => Self::Invite(decode(bytes, "invite")?),
            2 => Self::CloseInvite(decode(bytes, "close of an invite")?),
            3 => Self::Join(decode(bytes, "join")?),
            4 => Self::Revoke(decode(bytes, "revocation")?),
            5 => Self::Succession(decode(bytes, "succession")?),
            6 => Self::Frontier(decode(bytes, "frontier part")?),
            7 => {
                let what = "retention policy";
                let why = "it exceeds a limit".to_owned();
                let policy = Some(decode(bytes, what)?).filter(RetentionPolicy::is_valid);
                Self::Retention(policy.ok_or(CodecError::Malformed { what, why })?)
            }
            8 => Self::Erasure(decode(bytes, "erasure")?),
            9 => Self::AcceptBaseline(decode(bytes, "acceptance of a baseline")?),
            10 => Self::ErasureRequest(decode(bytes, "request for an erasure")?),
            unknown => return Err(StatementError::UnknownKind(unknown)),
        })
    }

    fn sign_into(&self, signable: Signable) -> Signable {
        let signable = signable.number(u64::from(self.number()));
        match self {
            Self::Grant(grant) => {
                let signable = sign_right(signable.bytes(&grant.member.0), grant.role, &grant.prefix);
                sign_option(signable, grant.name.as_ref().map(|name| name.as_str().as_bytes()))
            }
            Self::Invite(invite) => {
                let signable = sign_right(signable.bytes(&invite.invite_key.0), invite.role, &invite.prefix);
                let uses = invite.uses.map(|uses| u64::from(uses).to_be_bytes());
                let expires = invite.expires.map(|time| time.0.to_be_bytes());
                let signable = sign_option(signable, uses.as_ref().map(<[u8; 8]>::as_slice));
                sign_option(signable, expires.as_ref().map(<[u8; 8]>::as_slice))
            }
            Self::CloseInvite(close) => signable.bytes(&close.invite.0),
            Self::Join(join) => signable
                .bytes(&join.invite.0)
                .bytes(&join.invite_key.0)
                .bytes(&join.member.0)
                .bytes(join.name.as_str().as_bytes())
                .bytes(&join.invite_signature.0)
                .bytes(&join.member_signature.0),
            Self::Revoke(Revoke { member, scope, .. }) => {
                let signable = self.sign_part(signable).bytes(&member.0);
                sign_option(signable, scope.as_ref().map(|scope| scope.as_str().as_bytes()))
            }
            Self::Succession(succession) => self.sign_part(signable).bytes(&succession.successor.0),
            Self::Frontier(FrontierPart { entries, .. }) => {
                let signable = self.sign_part(signable).number(entries.len() as u64);
                entries.iter().fold(signable, |signable, entry| {
                    signable.bytes(&entry.item.0).number(entry.seq).bytes(&entry.hash)
                })
            }
            Self::Retention(_) | Self::Erasure(_) | Self::ErasureRequest(_) | Self::AcceptBaseline(_) => {
                self.sign_part(signable).bytes(&self.to_bytes())
            }
        }
    }

    fn sign_part(&self, signable: Signable) -> Signable {
        sign_option(signable, self.part().as_ref().map(|part| part.0.as_slice()))
    }
}

fn sign_right(signable: Signable, role: Role, prefix: &Option<Prefix>) -> Signable {
    let signable = signable.number(u64::from(role.number()));
    sign_option(signable, prefix.as_ref().map(|prefix| prefix.as_str().as_bytes()))
}

/// Appends an optional field as a count, 0 or 1, followed by the field.
fn sign_option(signable: Signable, field: Option<&[u8]>) -> Signable {
    match field {
        None => signable.number(0),
        Some(field) => signable.number(1).bytes(field),
    }
}

/// An error from decoding or verifying a statement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StatementError {
    /// The encoding is malformed, or a field exceeds its limit.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The statement exceeds this version's size limit.
    #[error("a statement of {0} bytes exceeds the limit of {STATEMENT_BYTES_MAX}")]
    TooLong(usize),
    /// The statement was made by a newer version. This is not a protocol violation; statements that cite it wait until
    /// this node is upgraded.
    #[error("unknown kind {0} of statement, made by a newer version")]
    UnknownKind(u32),
    /// A signature is invalid.
    #[error(transparent)]
    Signature(#[from] BadSignature),
}

impl StatementError {
    /// Stable code of the reason.
    pub fn code(&self) -> &'static str {
        match self {
            StatementError::Codec(_) => "malformed",
            StatementError::TooLong(_) => "too_long",
            StatementError::UnknownKind(_) => "unknown_kind",
            StatementError::Signature(_) => "bad_signature",
        }
    }
}

/// A signed statement as received. Only its encoding has been checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Statement {
    /// The space it belongs to.
    pub space: SpaceId,
    /// The signing key.
    pub issuer: AuthorKey,
    /// The statements it cites, sorted and distinct.
    pub tips: Vec<StatementId>,
    /// Time of issue, by the issuer's clock.
    pub time: WallTime,
    /// The content.
    pub body: StatementBody,
    /// Signature of [`Statement::signable`] by the issuer.
    pub signature: Signature,
}

/// The wire format of a statement. The body is nested as bytes, so that an unknown kind can be recognised.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Envelope {
    #[n(0)]
    space: SpaceId,
    #[n(1)]
    issuer: AuthorKey,
    #[cbor(n(2), decode_with = "decode_tips")]
    tips: Vec<StatementId>,
    #[n(3)]
    time: WallTime,
    #[n(4)]
    kind: u32,
    #[n(5)]
    body: ByteVec,
    #[n(6)]
    signature: Signature,
}

/// Decodes at most [`TIPS_MAX`] tips, sorted and distinct.
pub(crate) fn decode_tips<'b, C>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<StatementId>, minicbor::decode::Error> {
    decode_sorted(d, ctx, TIPS_MAX, "tips")
}

impl Statement {
    /// Returns true for a join of `member`.
    pub(crate) fn is_join_of(&self, member: AuthorKey) -> bool {
        matches!(&self.body, StatementBody::Join(join) if join.member == member)
    }

    /// Signs a statement. `tips` are sorted, deduplicated and truncated to [`TIPS_MAX`].
    pub fn sign(
        issuer: &Identity,
        space: SpaceId,
        mut tips: Vec<StatementId>,
        time: WallTime,
        body: StatementBody,
    ) -> Self {
        tips.sort();
        tips.dedup();
        tips.truncate(TIPS_MAX);
        let signature = Signature([0; 64]);
        let mut statement = Self { space, issuer: issuer.key(), tips, time, body, signature };
        statement.signature = issuer.sign(&statement.signable());
        statement
    }

    /// The bytes that the issuer signs. Their hash is the statement ID.
    pub fn signable(&self) -> Signable {
        let head = Signable::new("starling/statement")
            .bytes(self.space.as_bytes())
            .bytes(self.issuer.as_bytes())
            .number(self.tips.len() as u64);
        let tips = self.tips.iter().fold(head, |signable, tip| signable.bytes(&tip.0));
        self.body.sign_into(tips.number(self.time.0.cast_unsigned()))
    }

    /// The statement ID: the hash of the signed bytes.
    pub fn id(&self) -> StatementId {
        StatementId(self.signable().hash())
    }

    /// Encodes the statement for the wire and the store.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(&Envelope {
            space: self.space,
            issuer: self.issuer,
            tips: self.tips.clone(),
            time: self.time,
            kind: self.body.number(),
            body: self.body.to_bytes().into(),
            signature: self.signature,
        })
    }

    /// Decodes a statement without checking signatures. Unknown fields are skipped. An unknown kind is a distinct
    /// error.
    ///
    /// # Errors
    /// [`StatementError`], but never for a signature.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, StatementError> {
        if bytes.len() > STATEMENT_BYTES_MAX {
            return Err(StatementError::TooLong(bytes.len()));
        }
        let Envelope { space, issuer, tips, time, kind, body, signature } = decode(bytes, "statement")?;
        let body = StatementBody::from_bytes(kind, &body)?;
        let statement = Self { space, issuer, tips, time, body, signature };
        // The sender's encoding can be shorter than this node's, which must also fit the limit to be readable later.
        match statement.to_bytes().len() {
            stored if stored > STATEMENT_BYTES_MAX => Err(StatementError::TooLong(stored)),
            _ => Ok(statement),
        }
    }

    /// Checks every signature: the issuer's, and those inside a join.
    ///
    /// # Errors
    /// [`BadSignature`] if one is invalid.
    pub fn verify(self) -> Result<VerifiedStatement, BadSignature> {
        let signable = self.signable();
        verify(self.issuer, &signable, &self.signature)?;
        if let StatementBody::Join(join) = &self.body {
            join.verify(self.space)?;
        }
        Ok(VerifiedStatement { id: StatementId(signable.hash()), statement: self })
    }

    /// Skips the signature check. Only for a trial on a copy of the charter that is then discarded.
    pub(super) fn for_trial(self) -> VerifiedStatement {
        VerifiedStatement { id: self.id(), statement: self }
    }
}

/// A statement whose signatures were checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifiedStatement {
    id: StatementId,
    statement: Statement,
}

impl VerifiedStatement {
    /// Decodes a statement and checks its signatures.
    ///
    /// # Errors
    /// [`StatementError`] if the encoding or a signature is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, StatementError> {
        Ok(Statement::from_bytes(bytes)?.verify()?)
    }

    /// The statement ID.
    pub fn id(&self) -> StatementId {
        self.id
    }
}

impl Deref for VerifiedStatement {
    type Target = Statement;

    fn deref(&self) -> &Statement {
        &self.statement
    }
}
