//! Bootstrap secrets: files that let a host join a space without reaching a member.
//!
//! A secret is a reusable ticket whose invite key has also been granted the same right, so each host can use
//! that key to approve its own join. The file has a version line, the ticket, and the space's statements in base64,
//! separated by white space. The ticket's checksum and the statements' signatures detect damage.
//!
//! A secret that was issued from another one, without a node, has version 2 and names that secret's invite before its
//! ticket. Its statements may lack revocations, so an older release, which would not withhold documents, must refuse
//! it. Any other secret that an older release cannot use has version 2 as well, with `-` in place of that invite.

mod sources;

use std::{fs::File, io::Read as _, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use starling_api::internal::secrets::shown_path;
use starling_crdt::base::id::{AuthorKey, StatementId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Charter, InviteState, JoinRequest, Label, Role, Ticket, VerifiedStatement};
use zeroize::Zeroizing;

pub use crate::service::issuer::Issuer;
pub(crate) use sources::Secrets;
pub use sources::files_in;

const HEADER: &str = "starling-bootstrap-";
const VERSION: &str = "1";
const VERSION_REPLACING: &str = "2";
const REPLACES_NONE: &str = "-";

/// Far above a real secret, which takes about 1 kB for each member at the time it is issued.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A bootstrap secret.
pub struct Bootstrap {
    pub(crate) ticket: Ticket,
    pub(crate) charter: Charter,
    /// The invite of the secret that this one was issued from.
    pub(crate) replaces: Option<StatementId>,
}

impl Bootstrap {
    /// Reads and verifies a file. The error names the file and never quotes it.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .and_then(|_| crate::process::pipe::check(path, &bytes))
            .map_err(|error| format!("cannot read {}: {error}", shown_path(path)))?;
        let text = Zeroizing::new(starling_api::text::decode(bytes).unwrap_or_default());
        Self::parse(&text).map_err(|why| format!("{} {why}", path.display()))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        const DAMAGED: &str = "is incomplete or damaged; copy it again";
        let mut words = text.split_whitespace();
        let first = words.next().unwrap_or_default();
        let replaces = match first.strip_prefix(HEADER) {
            Some(VERSION) => None,
            Some(VERSION_REPLACING) => match words.next().ok_or(DAMAGED)? {
                REPLACES_NONE => None,
                id => Some(id.parse().map_err(|_| DAMAGED)?),
            },
            Some(_) => return Err("has an unknown format version; upgrade this node"),
            None if first.starts_with("starling-ticket") => {
                return Err("is a ticket; pass its text to --join instead");
            }
            None if first.starts_with("-----BEGIN") => {
                return Err("is not a bootstrap secret but a key; keep an admin key off the hosts");
            }
            None => {
                return Err("is not a bootstrap secret; use the file `bootstrap` from `starling space init`");
            }
        };
        let ticket = Ticket::parse(words.next().ok_or(DAMAGED)?).map_err(|_| DAMAGED)?;
        let charter = decode_charter(&ticket, words).ok_or(DAMAGED)?;
        let key = ticket.invite_identity().key();
        let invite = charter.invite(ticket.invite).ok_or(DAMAGED)?.invite();
        let is_valid = invite.invite_key == key
            && invite.role <= Role::Writer
            && charter.has_joined(key, ticket.invite)
            && replaces.is_none_or(|old| old != ticket.invite && charter.invite(old).is_some());
        if is_valid { Ok(Self { ticket, charter, replaces }) } else { Err(DAMAGED) }
    }

    /// The contents of the file.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let statements = Vec::from_iter(self.charter.statements().map(encode_statement)).join("\n");
        let invite = self.charter.invite(self.ticket.invite).map(InviteState::invite);
        let is_plain = invite.is_some_and(|invite| invite.role == Role::Writer && invite.prefix.is_none());
        let version = match self.replaces {
            Some(old) => format!("{VERSION_REPLACING}\n{old}"),
            None if is_plain && !self.charter.has_retention_formats() => VERSION.to_owned(),
            None => format!("{VERSION_REPLACING}\n{REPLACES_NONE}"),
        };
        Zeroizing::new(format!("{HEADER}{version}\n{}\n{statements}\n", *self.ticket.to_text()))
    }

    /// The ticket inside, which names the space and the invite.
    #[must_use]
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// Returns true unless this is the secret that was created with its space. The fleet may then exist already.
    pub(crate) fn is_reissued(&self) -> bool {
        self.charter.invites().count() > 1 || self.charter.nodes().next().is_some()
    }

    /// The key of the secret that this one was issued from, without a node.
    pub(crate) fn replaced_key(&self) -> Option<AuthorKey> {
        Some(self.charter.invite(self.replaces?)?.invite().invite_key)
    }

    /// Returns true if the store shows that `host` has joined with this secret, and has learnt of other nodes since.
    pub(crate) fn has_admitted(&self, reader: &starling_crdt::view::Reader, host: AuthorKey) -> bool {
        let record = reader.space(self.charter.space()).ok();
        record.and_then(|record| Charter::load(reader.store(), &record).ok()).is_some_and(|charter| {
            charter.invite(self.ticket.invite).is_some_and(|invite| invite.joined().contains(&host))
                && charter.nodes().count() > 1
        })
    }

    /// Returns the secret's statements plus a join for `host`, approved with the ticket's own invite key. No join is
    /// added if the statements already admit or revoke `host`.
    pub(crate) fn admit(&self, host: &Identity, name: Label, now: WallTime) -> Vec<VerifiedStatement> {
        let witness = self.ticket.invite_identity();
        let body = self.charter.witness(&JoinRequest::new(&self.ticket, host, name), witness.key(), now);
        let join = body.ok().flatten().and_then(|body| self.charter.issue(&witness, now, body).ok());
        self.charter.statements().cloned().chain(join).collect()
    }
}

pub(crate) fn encode_statement(statement: &VerifiedStatement) -> String {
    STANDARD.encode(statement.to_bytes())
}

pub(crate) fn decode_charter<'a>(
    ticket: &Ticket,
    statements: impl Iterator<Item = &'a str>,
) -> Option<Charter> {
    let mut charter = Charter::new(ticket.genesis.clone());
    for text in statements {
        charter.insert(VerifiedStatement::from_bytes(&STANDARD.decode(text).ok()?).ok()?).ok()?;
    }
    Some(charter)
}

#[cfg(test)]
mod tests {
    use starling_api::space::Role as ApiRole;
    use starling_crdt::charter::{OFFLINE_KEY_NAME, StatementBody, Succession};

    use super::*;

    fn secret() -> Zeroizing<String> {
        let admin = Identity::from_seed(&[1; 32]);
        Issuer::found("shop", &admin).expect("a space").bootstrap().expect("a secret").to_text()
    }

    #[test]
    fn hosts_join_separately_and_are_the_only_nodes_whatever_they_call_themselves() {
        let secret = Bootstrap::parse(&secret().replace('\n', "\r\n")).expect("a secret");
        let mut merged = Charter::new(secret.ticket.genesis.clone());
        for seed in 2..5 {
            let host = Identity::from_seed(&[seed; 32]);
            let name = Label::new(OFFLINE_KEY_NAME).expect("a name");
            for statement in secret.admit(&host, name, WallTime(0)) {
                merged.insert(statement).expect("room");
            }
            assert!(
                merged.may_write(host.key(), &"a".parse().expect("a name")) && !merged.is_admin(host.key())
            );
        }
        assert_eq!(merged.nodes().count(), 3);
    }

    #[test]
    fn a_secret_issued_from_another_names_it_and_needs_the_admin_key() {
        let old = Bootstrap::parse(&secret()).expect("a secret");
        let admin = Identity::from_seed(&[1; 32]);
        let issue = |admin| {
            Issuer::from_secret(Bootstrap::parse(&old.to_text()).expect("a secret"), admin).bootstrap()
        };
        let text = issue(&admin).expect("a secret").to_text();
        let new = Bootstrap::parse(&text).expect("a secret");
        assert_eq!(new.replaced_key(), Some(old.ticket.invite_identity().key()));
        assert!(new.is_reissued() && !old.is_reissued() && text.starts_with("starling-bootstrap-2\n"));
        assert!(
            Bootstrap::parse(&text.replacen(&old.ticket.invite.to_string(), &"0".repeat(64), 1)).is_err()
        );
        assert!(issue(&Identity::from_seed(&[2; 32])).is_err());
    }

    #[test]
    fn a_secret_gives_only_its_right_and_its_key_cannot_be_rotated() {
        let admin = Identity::from_seed(&[1; 32]);
        let host = Identity::from_seed(&[2; 32]);
        for (role, prefix, writes) in
            [(ApiRole::Reader, None, [false, false]), (ApiRole::Writer, Some("a/"), [true, false])]
        {
            let text = Issuer::found("shop", &admin)
                .expect("a space")
                .bootstrap_as(role, prefix)
                .expect("a secret")
                .to_text();
            assert!(text.starts_with("starling-bootstrap-2\n-\n"));
            let secret = Bootstrap::parse(&text).expect("a secret");
            let mut charter = secret.charter.clone();
            let key = secret.ticket.invite_identity();
            let mut drafts = charter.drafts_citing_all(key.key(), WallTime(0));
            drafts.push(StatementBody::Succession(Succession {
                successor: AuthorKey([9; 32]),
                frontier: None,
            }));
            let rotation = drafts.finish().into_iter().map(|draft| draft.sign(&key).expect("its own draft"));
            for statement in secret
                .admit(&host, Label::new("till").expect("a name"), WallTime(0))
                .into_iter()
                .chain(rotation)
            {
                charter.insert(statement).expect("room");
            }
            assert_eq!(Vec::from_iter(charter.nodes().map(|member| member.key)), [host.key()]);
            assert_eq!(
                ["a/1", "b/1"].map(|name| charter.may_write(host.key(), &name.parse().expect("a name"))),
                writes
            );
        }
        assert!(Issuer::found("shop", &admin).expect("a space").bootstrap_as(ApiRole::Admin, None).is_err());
    }

    #[test]
    fn every_truncation_is_refused() {
        let text = secret();
        for end in 0..text.trim_end().len() {
            assert!(Bootstrap::parse(&text[..end]).is_err(), "{end}");
        }
    }
}
