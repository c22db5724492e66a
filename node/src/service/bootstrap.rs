//! Joins spaces with bootstrap secrets, and exports the membership log from which an admin key issues one.

use std::{path::PathBuf, sync::Arc};

use futures::{StreamExt as _, stream};
use starling_api::{charter::CharterExport, space::Role};
use starling_crdt::base::address::Address;
use starling_crdt::base::id::StatementId;
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::charter::{Charter, InviteState, Label, StatementBody, Ticket, VerifiedStatement};
use starling_crdt::replica::{AwaitedSync, LocalRequest};
use starling_crdt::replica::{CheckRequest, Need, Shortfall};
use starling_crdt::view::ReadFault;

use tokio::{signal::unix::Signal, task::spawn_blocking};

use super::freshness::ALLOW_STALE;
use super::{
    Service, ServiceError,
    access::{Part, Target},
    backend::Backend,
    limits::SPACES_AT_ONCE_MAX,
};
use crate::bootstrap::{Bootstrap, Secrets, encode_statement};

impl Service {
    /// Fails unless this node's charter is recent enough to replace an admin key.
    pub(crate) async fn check_charter(&self, space: &str) -> Result<(), ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        node.freshness()
            .require(space, Need::Recent, "a rotation could expel newer members", ALLOW_STALE)
            .await
    }

    /// Exports the data needed to issue tickets with an admin key: see [`crate::bootstrap::Issuer`].
    pub async fn export_charter(&self, space: &str) -> Result<CharterExport, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        // What this node issued would never reach the fleet, which could then not withdraw it.
        if node.freshness().of(space).is_revoked {
            return Err(super::charter::not_member());
        }
        let mut addresses = node.status().await?.addresses;
        addresses.iter_mut().for_each(Address::strip_circuit);
        let checked = node.check(space, CheckRequest { is_instant: true, ..Need::Recent.into() }).await?;
        node.run_blocking(move |reader| {
            let record = reader.space(space)?;
            let charter = Charter::load(&*reader.store().snapshot()?, &record)?;
            let key = EpochKey::from_bytes(record.epoch_key);
            // The template only carries the genesis, gossip key and addresses. Its invite ID and key are placeholders,
            // so it admits nobody.
            let nobody = Identity::from_seed(&[0; 32]);
            let template =
                Ticket::new(charter.genesis().clone(), key, StatementId([0; 32]), &nobody, addresses);
            let mut export = CharterExport::default();
            export.template = template.to_text().to_string();
            // `Waiting` means that the node still awaits its first sync since a join or a restore.
            export.stale = checked == Err(Shortfall::Waiting);
            export.unconfirmed = checked.is_err();
            export.statements = charter.statements().map(encode_statement).collect();
            Ok(export)
        })
        .await?
    }

    /// Joins the space of each secret. An interrupted call is completed by the next. Returns the secrets that failed,
    /// which also raise a warning until the next call.
    pub(crate) async fn bootstrap(
        &self,
        secrets: Secrets,
        host: Arc<(Identity, Label)>,
    ) -> Result<Vec<(PathBuf, ServiceError)>, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let Secrets { found, mut faults } = secrets;
        let backend = node.clone();
        let count = found.len();
        let joins = node.run_blocking(move |_| backend.prepare_joins(found, &host)).await??;
        let joins = stream::iter(joins).map(|(path, join)| async move {
            let joined = async {
                let Join { ticket, statements, awaited } = join?;
                node.request(LocalRequest::Bootstrap { ticket: Box::new(ticket), statements, awaited }).await
            };
            joined.await.map_err(|error| (path, error))
        });
        let outcomes: Vec<_> = joins.buffered(SPACES_AT_ONCE_MAX).collect().await;
        let joined = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        let failed = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
        faults.extend(
            failed.iter().map(|(path, error)| format!("cannot join with {}: {error}", path.display())),
        );
        for fault in &faults {
            tracing::error!(event = "bootstrap_unusable", fault, "a bootstrap secret cannot be used");
        }
        tracing::info!(
            event = "bootstrap_read",
            secrets = count,
            joined,
            unusable = faults.len(),
            "read the bootstrap secrets"
        );
        node.host.bad_secrets.send_replace(faults);
        Ok(failed)
    }

    /// Reads the directories of secrets again at each SIGHUP, until the node stops.
    pub(crate) async fn reload_secrets(
        self,
        mut hangups: Signal,
        directories: Vec<PathBuf>,
        host: Arc<(Identity, Label)>,
    ) {
        let reloading = async {
            while hangups.recv().await.is_some() {
                let directories = directories.clone();
                let Ok(mut secrets) = spawn_blocking(move || Secrets::reread(&directories)).await else {
                    return;
                };
                if let Ok(node) = self.authorize(Role::Admin, Target::Node) {
                    node.freshness().record().skip_left(&mut secrets.found);
                    node.freshness().save().await;
                }
                if let Err(error) = self.bootstrap(secrets, host.clone()).await {
                    tracing::error!(event = "bootstrap_unusable", fault = %error, "a bootstrap secret cannot be used");
                }
            }
        };
        let mut stopping = self.stopping();
        tokio::select! {
            () = reloading => {}
            () = stopping.requested() => {}
        }
    }
}

/// A ticket, and the statements that admit this node with it.
struct Join {
    ticket: Ticket,
    statements: Vec<VerifiedStatement>,
    awaited: Option<AwaitedSync>,
}

type PreparedJoin = (PathBuf, Result<Join, ServiceError>);

impl Backend {
    /// Prepares the joins that are needed, and records durably that the new spaces await a sync. Blocks.
    fn prepare_joins(
        &self,
        secrets: Vec<(PathBuf, Bootstrap)>,
        host: &(Identity, Label),
    ) -> Result<Vec<PreparedJoin>, ServiceError> {
        let held = self.space_names()?;
        let prepare = |(path, secret)| Some((path, self.prepare_join(&secret, host).transpose()?));
        let joins = Vec::from_iter(secrets.into_iter().filter_map(prepare));
        if joins
            .iter()
            .flat_map(|(_, join)| join)
            .any(|join| !held.contains_key(&join.ticket.genesis.space_id()))
        {
            self.freshness().write_before_join()?;
        }
        Ok(joins)
    }

    /// Returns `None` if this node has used the secret before, or the secret cannot admit it. A member also joins,
    /// because its earlier admission may turn out to be struck.
    fn prepare_join(
        &self,
        secret: &Bootstrap,
        (identity, name): &(Identity, Label),
    ) -> Result<Option<Join>, ServiceError> {
        let ticket = secret.ticket().clone();
        let own = self.key();
        let space = ticket.genesis.space_id();
        let charter = match self.reader().space(space) {
            Err(ReadFault::UnknownSpace(_)) => Charter::new(ticket.genesis.clone()),
            record => Charter::load(&*self.snapshot()?, &record?)?,
        };
        let invite = charter.invite(ticket.invite);
        let is_closed = invite.is_some_and(InviteState::is_closed);
        if invite.is_some_and(|invite| invite.joined().contains(&own))
            || (charter.is_member(own) && is_closed)
        {
            return Ok(None);
        }
        if is_closed && !charter.is_removed(own) {
            // The join would be struck, and the node would then report itself as revoked.
            tracing::warn!(
                event = "bootstrap_closed",
                %space,
                "the bootstrap secret is closed and cannot admit this node's key; copy back the original \
                 identity.pem, or use a current secret"
            );
            return Ok(None);
        }
        let statements = secret.admit(identity, name.clone(), self.host.clock.now().wall);
        let has_join = statements.last().is_some_and(|last| {
            matches!(&last.body, StatementBody::Join(join) if join.member == own && join.invite == ticket.invite)
        });
        Ok((has_join || !charter.is_member(own)).then(|| {
            let awaited = Some(self.freshness().record().add_secret(secret, self.reader(), own));
            Join { ticket, statements, awaited }
        }))
    }
}
