//! Issues tickets and bootstrap secrets with an admin key, outside any node, so that the key can stay offline.
//!
//! A grant with a reserved name marks an offline key, which is either an admin key or the invite key of a bootstrap secret.

use std::{path::Path, time::Duration};

use starling_api::{
    Code, Problem,
    charter::{CharterExport, Statements},
    prefix,
    retention::SetRetention,
    space::{CreateInvite, Role},
};
use starling_crdt::base::address::Address;
use starling_crdt::base::id::{AuthorKey, StatementId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{
    Charter, Genesis, Grant, Invite, InviteState, Label, OFFLINE_KEY_NAME, Prefix, Revoke, StatementBody,
    Succession, Ticket, VerifiedStatement,
};
use starling_crdt::charter::{charter_for_secret, mark_ephemeral};

use crate::bootstrap::{Bootstrap, decode_charter, encode_statement};
use crate::process::clock::Clock;
use crate::service::report::role_for_core;
use crate::service::{ServiceError, refused, requested_policy};
use crate::storage::identity;
use starling_crdt::charter::Draft;

/// An admin key and a copy of its space's charter. It signs only statements that it builds or checks itself.
pub struct Issuer<'a> {
    admin: &'a Identity,
    charter: Charter,
    gossip_key: EpochKey,
    addresses: Vec<Address>,
    now: WallTime,
    issued: Statements,
    /// The invite of the secret that the charter was read from.
    replaces: Option<StatementId>,
}

impl<'a> Issuer<'a> {
    /// Founds a space whose only admin is an offline key.
    pub fn found(name: &str, admin: &'a Identity) -> Result<Self, ServiceError> {
        let name = Label::new(name).map_err(|error| refused(Code::BadSpaceName, error.to_string()))?;
        let now = Clock::start().now().wall;
        let charter = Charter::new(Genesis::new(name, now, random()?, vec![admin.key()]).map_err(internal)?);
        let gossip_key = EpochKey::from_bytes(random()?);
        let mut issuer = Self {
            admin,
            charter,
            gossip_key,
            addresses: Vec::new(),
            now,
            issued: Statements::default(),
            replaces: None,
        };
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
            replaces: None,
        })
    }

    /// Uses the charter in a bootstrap secret's file, which may have been closed since.
    pub fn from_file(path: &Path, admin: &'a Identity) -> Result<Self, ServiceError> {
        Ok(Self::from_secret(Bootstrap::read(path).map_err(|why| refused(Code::BadRequest, why))?, admin))
    }

    pub(crate) fn from_secret(Bootstrap { ticket, charter, .. }: Bootstrap, admin: &'a Identity) -> Self {
        Self {
            admin,
            charter,
            gossip_key: ticket.epoch_key.clone(),
            addresses: Vec::new(),
            now: Clock::start().now().wall,
            issued: Statements::default(),
            replaces: Some(ticket.invite),
        }
    }

    /// Passes the offline admin key's rights to `successor`, which then withdraws the old key's bootstrap secrets.
    /// Returns the invites that stop working.
    pub fn rotate(&mut self, successor: &'a Identity) -> Result<Vec<StatementId>, ServiceError> {
        if !self.charter.is_admin(self.admin.key()) {
            return Err(not_admin());
        }
        if !self.charter.is_offline_key(self.admin.key()) {
            let problem = Problem::new(Code::NotAllowed, "this is a node's key, not an offline admin key");
            return Err(problem.with_hint("stop that node and run `starling id rotate` on its host").into());
        }
        let mut drafts = self.charter.drafts_citing_all(self.admin.key(), self.now);
        drafts.push(StatementBody::Succession(Succession { successor: successor.key(), frontier: None }));
        self.rotate_with(successor, drafts.finish())
    }

    /// Like [`Self::rotate`] for any admin key, with the drafts of the succession. A node's key needs those from a member,
    /// because they list the changes that it made.
    pub fn rotate_with(
        &mut self,
        successor: &'a Identity,
        drafts: Vec<Draft>,
    ) -> Result<Vec<StatementId>, ServiceError> {
        let open = self.charter.invites().filter(|state| !state.is_closed());
        let mut closed = Vec::from_iter(open.map(InviteState::statement));
        for draft in drafts {
            let statement = draft.sign(self.admin).map_err(internal)?;
            let is_succession = match &statement.body {
                StatementBody::Succession(succession) if succession.successor == successor.key() => true,
                StatementBody::Frontier(_) | StatementBody::AcceptBaseline(_) => false,
                _ => return Err(internal("the node prepared something other than this rotation")),
            };
            let id = self.add(statement)?;
            // `beyond` lists the statements outside the succession's causal past, which it would not accept.
            if is_succession && self.charter.beyond(&[id]).next().is_some() {
                return Err(refused(Code::Busy, "the membership log changed during the rotation"));
            }
        }
        self.admin = successor;
        self.grant_offline(successor.key(), Role::Admin)?;
        closed.retain(|id| self.charter.invite(*id).is_some_and(InviteState::is_closed));
        for id in &closed {
            let key = self.charter.invite(*id).map(|state| state.invite().invite_key);
            let is_secret = |key: &AuthorKey| {
                self.charter.is_offline_key(*key)
                    && self.charter.is_member(*key)
                    && !self.charter.is_admin(*key)
            };
            if let Some(member) = key.filter(is_secret) {
                self.amend(StatementBody::Revoke(Revoke { member, scope: None, frontier: None }))?;
            }
        }
        Ok(closed)
    }

    /// Issues a ticket. It works once a node has the [issued](Self::issued) statements.
    pub fn invite(&mut self, asked: &CreateInvite) -> Result<Ticket, ServiceError> {
        let prefix = prefix::parse_optional(asked.prefix.as_deref())?;
        self.ticket(asked.role, prefix.as_deref(), asked.uses_max(), asked.lifetime())
    }

    fn ticket(
        &mut self,
        role: Role,
        prefix: Option<&str>,
        uses: Option<u32>,
        lifetime: Option<Duration>,
    ) -> Result<Ticket, ServiceError> {
        let secret = identity::generate().map_err(internal)?;
        let prefix = prefix.map(Prefix::new).transpose();
        let after = |time: Duration| WallTime(self.now.0.saturating_add_unsigned(time.as_secs() * 1_000));
        let invite = Invite {
            invite_key: secret.key(),
            role: role_for_core(role),
            prefix: prefix.map_err(|error| refused(Code::BadRequest, error.to_string()))?,
            uses,
            expires: lifetime.map(after),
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

    /// Issues a bootstrap secret for writers of the whole space.
    pub fn bootstrap(&mut self) -> Result<Bootstrap, ServiceError> {
        self.bootstrap_as(Role::Writer, None)
    }

    /// Issues a bootstrap secret for readers or writers. It contains no addresses, because they would go stale.
    pub fn bootstrap_as(&mut self, role: Role, prefix: Option<&str>) -> Result<Bootstrap, ServiceError> {
        self.secret(role, prefix, None)
    }

    /// Like [`Self::bootstrap_as`], for short-lived hosts. Nothing waits for one that has been absent for `gone_after`.
    pub fn bootstrap_ephemeral(
        &mut self,
        role: Role,
        prefix: Option<&str>,
        gone_after: Duration,
    ) -> Result<Bootstrap, ServiceError> {
        if gone_after < Duration::from_secs(1) {
            return Err(refused(Code::BadRequest, "the time of an ephemeral secret must be at least 1s"));
        }
        self.secret(role, prefix, Some(gone_after))
    }

    /// Issues a secret on the part of the charter that it needs, because it must contain all that it cites.
    fn secret(
        &mut self,
        role: Role,
        prefix: Option<&str>,
        gone_after: Option<Duration>,
    ) -> Result<Bootstrap, ServiceError> {
        let charter = if self.replaces.is_some() {
            self.charter.clone()
        } else {
            charter_for_secret(&self.charter, self.admin.key())
        };
        let known = charter.len();
        let part = Self {
            charter,
            gossip_key: self.gossip_key.clone(),
            addresses: Vec::new(),
            issued: Statements::default(),
            ..*self
        };
        let secret = part.into_secret(role, prefix, gone_after)?;
        secret
            .charter
            .statements()
            .skip(known)
            .try_for_each(|statement| self.add(statement.clone()).map(drop))?;
        Ok(secret)
    }

    fn into_secret(
        mut self,
        role: Role,
        prefix: Option<&str>,
        gone_after: Option<Duration>,
    ) -> Result<Bootstrap, ServiceError> {
        if role == Role::Admin {
            return Err(refused(
                Code::BadRequest,
                "a bootstrap secret admits readers or writers, not admins",
            ));
        }
        let ticket = self.ticket(role, prefix, None, None)?;
        let member = ticket.invite_identity().key();
        let prefix = prefix.map(Prefix::new).transpose().map_err(internal)?;
        // Only a grant on the whole space marks a key as offline. Every member reads all of it anyway.
        self.grant_offline(member, if prefix.is_some() { Role::Reader } else { role })?;
        if prefix.is_some() && role == Role::Writer {
            let name = Some(Label::new(OFFLINE_KEY_NAME).map_err(internal)?);
            self.issue(StatementBody::Grant(Grant { member, role: role_for_core(role), prefix, name }))?;
        }
        let marker =
            gone_after.map(|time| mark_ephemeral(&self.charter, self.admin.key(), self.now, member, time));
        for draft in marker.into_iter().flatten() {
            self.add(draft.sign(self.admin).map_err(internal)?)?;
        }
        Ok(Bootstrap { ticket, charter: self.charter, replaces: self.replaces })
    }

    /// Sets the retention policy. The request names the keepers by their full keys. They need not be members yet, and
    /// prune once they are writers of the whole space.
    pub fn set_retention(&mut self, request: &SetRetention) -> Result<(), ServiceError> {
        let invalid = |text: &str| {
            Problem::new(Code::BadRequest, format!("keeper {text:?} is not a full key"))
                .with_hint("`starling id` prints a host's key, also before its first start")
        };
        let keeper = |text: &str| text.parse().map_err(|_| ServiceError::from(invalid(text)));
        let first = keeper(request.keepers.first().map_or("", String::as_str))?;
        self.amend(StatementBody::Retention(requested_policy(&self.charter, request, first, keeper)?))
    }

    /// The terms of the secret that the charter was read from.
    #[must_use]
    pub fn replaced_invite(&self) -> Option<&Invite> {
        self.charter.invite(self.replaces?).map(InviteState::invite)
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
        self.add(self.charter.issue(self.admin, self.now, body).map_err(|_| not_admin())?)
    }

    /// Issues a statement that cites the whole log.
    fn amend(&mut self, body: StatementBody) -> Result<(), ServiceError> {
        let mut drafts = self.charter.drafts_citing_all(self.admin.key(), self.now);
        drafts.push(body);
        let mut drafts = drafts.finish().into_iter();
        drafts.try_for_each(|draft| self.add(draft.sign(self.admin).map_err(internal)?).map(drop))
    }

    fn add(&mut self, statement: VerifiedStatement) -> Result<StatementId, ServiceError> {
        let id = statement.id();
        self.issued.statements.push(encode_statement(&statement));
        self.charter.insert(statement).map_err(|error| refused(Code::LimitReached, error.to_string()))?;
        Ok(id)
    }
}

fn not_admin() -> ServiceError {
    Problem::new(Code::NotAllowed, "the admin key is not an admin of this space")
        .with_hint(
            "use the current admin key; with --from, use a secret that was issued after that key's rotation",
        )
        .into()
}

fn random<const N: usize>() -> Result<[u8; N], ServiceError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(internal)?;
    Ok(bytes)
}

fn internal(error: impl std::fmt::Display) -> ServiceError {
    refused(Code::Internal, error.to_string())
}
