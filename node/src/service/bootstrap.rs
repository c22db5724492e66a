//! Joining with a bootstrap secret, and exporting the data needed to issue one.

use starling_api::{charter::CharterExport, space::Role};
use starling_crdt::{
    address::Address,
    charter::{Charter, InviteState, StatementKind, Ticket, VerifiedStatement},
    id::{SpaceId, StatementId},
    identity::Identity,
    replica::Command,
    seal::EpochKey,
    view::ReadFault,
};

use super::{
    Service, ServiceError,
    access::{Part, Target},
};
use crate::bootstrap::encode_statement;

impl Service {
    /// Exports the data needed to issue tickets with an admin key: see [`crate::bootstrap::Issuer`].
    pub async fn export_charter(&self, space: &str) -> Result<CharterExport, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let mut addresses = node.status().await?.addresses;
        addresses.iter_mut().for_each(Address::strip_circuit);
        let stale = node.awaits_sync(space).is_some();
        node.run_blocking(move |reader| {
            let record = reader.space(space)?;
            let charter = Charter::load(&*reader.store().snapshot()?, &record)?;
            let (key, nobody) = (EpochKey::from_bytes(record.epoch_key), Identity::from_seed(&[0; 32]));
            let template =
                Ticket::new(charter.genesis().clone(), key, StatementId([0; 32]), &nobody, addresses);
            let mut export = CharterExport::default();
            export.template = template.to_text().to_string();
            export.stale = stale;
            export.statements = charter.statements().map(encode_statement).collect();
            Ok(export)
        })
        .await?
    }

    /// Joins with statements that admit this node, unless it has used this secret before or the secret cannot admit it.
    /// A member also joins, because its earlier admission may turn out to be struck. An interrupted call is completed by
    /// the next.
    pub(crate) async fn bootstrap(
        &self,
        ticket: &Ticket,
        statements: Vec<VerifiedStatement>,
    ) -> Result<(), ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let (space, own) = (ticket.genesis.space_id(), node.key());
        node.host.readiness.allow_alone(space);
        let charter = match node.reader().space(space) {
            Err(ReadFault::UnknownSpace(_)) => Charter::new(ticket.genesis.clone()),
            record => Charter::load(&*node.snapshot()?, &record?)?,
        };
        let invite = charter.invite(ticket.invite);
        let has_join = statements.last().is_some_and(|last| {
            matches!(last.kind(), StatementKind::Join(join) if join.member == own && join.invite == ticket.invite)
        });
        let is_closed = invite.is_some_and(InviteState::is_closed);
        if invite.is_some_and(|invite| invite.joined().contains(&own))
            || (charter.is_member(own) && (is_closed || !has_join))
        {
            return Ok(());
        }
        if is_closed && !charter.is_removed(own) {
            // The join would be struck, and the node would then report itself as revoked.
            tracing::warn!(
                event = "bootstrap_closed",
                "the bootstrap secret is closed and cannot admit this node's key; copy back the original \
                 identity.pem, or use a current secret"
            );
            return Ok(());
        }
        node.join(ticket.clone()).await?;
        node.command(space, Command::Submit(statements)).await?;
        node.skip_needless_sync(space).await;
        Ok(())
    }

    /// Tells the replica that a space that it has just added awaits a sync.
    pub(crate) async fn await_sync(&self, space: SpaceId) -> Result<(), ServiceError> {
        self.authorize(Role::Admin, Target::Node)?.await_sync(space).await
    }
}
