//! Tickets: one line of text that lets a node find a space and join it.
//!
//! A ticket holds the private half of its invite's *invite key*, which signs the join request.

mod pasted;

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::Genesis;
use crate::base::address::{Address, decode_addresses};
use crate::base::codec::{CodecError, decode, encode};
use crate::base::id::StatementId;
use crate::base::identity::Identity;
use crate::base::limits::TICKET_TEXT_BYTES_MAX;
use crate::base::seal::EpochKey;

const PREFIX: &str = "starling-ticket-";
const VERSION: u8 = 0;
const CHECKSUM_BYTES: usize = 4;

/// An invalid ticket.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The text does not contain a ticket.
    #[error("invalid ticket: a ticket starts with `{PREFIX}{VERSION}:`")]
    NotATicket,
    /// The text exceeds the size limit of a ticket.
    #[error("invalid ticket: longer than {TICKET_TEXT_BYTES_MAX} bytes")]
    TooLong,
    /// Made by a newer version.
    #[error("the ticket has version {0}, but this program reads version {VERSION}: upgrade Starling")]
    Newer(u32),
    /// Characters are missing, added or changed.
    #[error("the ticket is truncated or mistyped: copy all of it again")]
    Mistyped,
    /// The checksum matches, but the content does not decode.
    #[error("malformed ticket: {0}")]
    Malformed(#[from] CodecError),
}

/// The credentials and addresses that a new node needs to join a space.
///
/// Treat it like a password: any holder can read the space's gossip and join within the invite's limits.
#[derive(Clone, Encode, Decode)]
#[cbor(map)]
pub struct Ticket {
    /// The space's genesis, which determines its ID.
    #[n(0)]
    pub genesis: Genesis,
    /// The key that decrypts the space's gossip.
    #[n(1)]
    pub epoch_key: EpochKey,
    /// The invite.
    #[n(2)]
    pub invite: StatementId,
    #[n(3)]
    invite_secret: InviteSecret,
    /// Addresses of members when the ticket was created; at most 16.
    #[cbor(n(4), decode_with = "decode_addresses")]
    pub addresses: Vec<Address>,
}

#[derive(Clone, Encode, Decode)]
#[cbor(transparent)]
struct InviteSecret(#[cbor(n(0), with = "crate::base::seal::secret_bytes")] Zeroizing<[u8; 32]>);

impl Ticket {
    /// Creates a ticket for an invite whose secret is `secret`. Addresses beyond the limit are dropped.
    pub fn new(
        genesis: Genesis,
        epoch_key: EpochKey,
        invite: StatementId,
        secret: &Identity,
        mut addresses: Vec<Address>,
    ) -> Self {
        addresses.truncate(crate::base::limits::ADDRESSES_MAX);
        Self { genesis, epoch_key, invite, invite_secret: InviteSecret(secret.seed()), addresses }
    }

    /// The key pair whose public half the invite names.
    pub fn invite_identity(&self) -> Identity {
        Identity::from_seed(&self.invite_secret.0)
    }

    /// Encodes the ticket as one line of text. The text is secret, so it is zeroed on drop.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(vec![VERSION]);
        bytes.extend_from_slice(&Zeroizing::new(encode(self)));
        let checksum = checksum(&bytes);
        bytes.extend_from_slice(&checksum);
        let encoded = Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_slice()));
        Zeroizing::new(format!("{PREFIX}{VERSION}:{}", encoded.as_str()))
    }

    /// Parses a ticket, ignoring the line breaks, quote marks and surrounding text that mail clients add.
    ///
    /// # Errors
    /// [`TicketError`] if the text contains no valid ticket.
    pub fn parse(text: &str) -> Result<Self, TicketError> {
        pasted::find(text, Self::parse_exact)
    }

    fn parse_exact(text: &str) -> Result<Self, TicketError> {
        let rest = text.strip_prefix(PREFIX).ok_or(TicketError::NotATicket)?;
        if text.len() > TICKET_TEXT_BYTES_MAX {
            return Err(TicketError::TooLong);
        }
        let (version, encoded) = rest.split_once(':').ok_or(TicketError::Mistyped)?;
        match version.parse::<u32>() {
            Ok(version) if version == u32::from(VERSION) => {}
            Ok(newer) => return Err(TicketError::Newer(newer)),
            Err(_) => return Err(TicketError::NotATicket),
        }
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TicketError::Mistyped)?;
        let bytes = Zeroizing::new(bytes);
        let content = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(TicketError::Mistyped)?;
        let (content, sum) = bytes.split_at(content);
        if checksum(content) != sum {
            return Err(TicketError::Mistyped);
        }
        match content.split_first() {
            Some((&VERSION, content)) => Ok(decode(content, "ticket")?),
            Some((newer, _)) => Err(TicketError::Newer(u32::from(*newer))),
            None => Err(TicketError::Mistyped),
        }
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("space", &self.genesis.space_id())
            .field("name", self.genesis.name())
            .field("invite", &self.invite)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// Detects only typing errors, so four bytes are enough.
fn checksum(content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(content));
    [a, b, c, d]
}
