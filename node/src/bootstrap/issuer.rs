//! Issues tickets and bootstrap secrets with an admin key, outside any node.

use starling_api::{
    Code,
    charter::{CharterExport, Statements},
    space::{CreateInvite, Role},
};
use starling_crdt::{
    address::Address,
    charter::{Charter, Genesis, Grant, Invite, Label, OFFLINE_KEY_NAME, Prefix, StatementBody, Ticket},
    id::{AuthorKey, StatementId},
    identity::Identity,
    seal::EpochKey,
    time::WallTime,
};

use super::{Bootstrap, decode_charter, encode_statement};
use crate::{
    clock::Clock,
    identity,
    service::{ServiceError, refused, report::role_for_core},
};

/// An admin key and a copy of its space's charter. It signs only statements that it builds itself.
pub struct Issuer<'a> {
    admin: &'a Identity,
    charter: Charter,
    gossip_key: EpochKey,
    addresses: Vec<Address>,
    now: WallTime,
    issued: Statements,
}

impl<'a> Issuer<'a> {
    /// Founds a space whose only admin is an offline key.
    pub fn found(name: &str, admin: &'a Identity) -> Result<Self, ServiceError> {
        let name = Label::new(name).map_err(|error| refused(Code::BadSpaceName, error.to_string()))?;
        let now = Clock::start().now().wall;
        let charter = Charter::new(Genesis::new(name, now, random()?, vec![admin.key()]).map_err(internal)?);
        let gossip_key = EpochKey::from_bytes(random()?);
        let mut issuer =
            Self { admin, charter, gossip_key, addresses: Vec::new(), now, issued: Statements::default() };
        issuer.grant_offline(admin.key(), Role::Admin)?;
        Ok(issuer)
    }

    /// Loads a charter exported by a node.
    pub fn from_export(export: &CharterExport, admin: &'a Identity) -> Result<Self, ServiceError> {
        let template = Ticket::parse(&export.template).map_err(internal)?;
        let charter = decode_charter(&template, export.statements.iter().map(String::as_str))
            .ok_or_else(|| internal("the node sent an invalid statement"))?;
        let Ticket { epoch_key: gossip_key, addresses, .. } = template;
        Ok(Self {
            admin,
            charter,
            gossip_key,
            addresses,
            now: Clock::start().now().wall,
            issued: Statements::default(),
        })
    }

    /// Issues a ticket. It works once a node has the [issued](Self::issued) statements.
    pub fn invite(&mut self, asked: &CreateInvite) -> Result<Ticket, ServiceError> {
        let secret = identity::generate().map_err(internal)?;
        let prefix = asked.prefix.clone().map(Prefix::new).transpose();
        let after =
            |seconds: u64| WallTime(self.now.0.saturating_add_unsigned(seconds.saturating_mul(1_000)));
        let invite = Invite {
            invite_key: secret.key(),
            role: role_for_core(asked.role),
            prefix: prefix.map_err(|error| refused(Code::BadRequest, error.to_string()))?,
            uses: asked.uses,
            expires: asked.expires_in_s.map(after),
        };
        let id = self.issue(StatementBody::Invite(invite))?;
        Ok(Ticket::new(
            self.charter.genesis().clone(),
            self.gossip_key.clone(),
            id,
            &secret,
            self.addresses.clone(),
        ))
    }

    /// Issues a bootstrap secret. It contains no addresses, because they would go stale.
    pub fn bootstrap(&mut self) -> Result<Bootstrap, ServiceError> {
        let mut ticket =
            self.invite(&CreateInvite { role: Role::Writer, prefix: None, uses: None, expires_in_s: None })?;
        ticket.addresses.clear();
        self.grant_offline(ticket.invite_identity().key(), Role::Writer)?;
        Ok(Bootstrap { ticket, charter: self.charter.clone() })
    }

    /// The space's charter, with every signature checked.
    #[must_use]
    pub fn charter(&self) -> &Charter {
        &self.charter
    }

    /// The statements signed so far, to submit to a node.
    #[must_use]
    pub fn issued(&self) -> &Statements {
        &self.issued
    }

    fn grant_offline(&mut self, member: AuthorKey, role: Role) -> Result<StatementId, ServiceError> {
        let name = Some(Label::new(OFFLINE_KEY_NAME).map_err(internal)?);
        self.issue(StatementBody::Grant(Grant { member, role: role_for_core(role), prefix: None, name }))
    }

    fn issue(&mut self, body: StatementBody) -> Result<StatementId, ServiceError> {
        let statement = self
            .charter
            .issue(self.admin, self.now, body)
            .map_err(|_| refused(Code::NotAllowed, "the admin key is not an admin of this space"))?;
        let id = statement.id();
        self.issued.statements.push(encode_statement(&statement));
        self.charter.insert(statement).map_err(|error| refused(Code::LimitReached, error.to_string()))?;
        Ok(id)
    }
}

fn random<const N: usize>() -> Result<[u8; N], ServiceError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(internal)?;
    Ok(bytes)
}

fn internal(error: impl std::fmt::Display) -> ServiceError {
    refused(Code::Internal, error.to_string())
}
