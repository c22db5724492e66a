//! Creates, joins and leaves spaces, and admits other nodes through invites.
//!
//! As the witness of a join, this node checks the new node's ticket and signs the statement that makes it a member.

use crate::base::address::Address;
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::limits::{ADDRESSES_MAX, SPACES_MAX};
use crate::base::seal::EpochKey;
use crate::base::time::WallTime;
use crate::charter::{Genesis, Invite, JoinRefused, JoinRequest, Label, StatementBody, Ticket};
use crate::replica::core::Core;
use crate::replica::interface::output::{Output, Reply};
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::LocalRequest;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::server::STATEMENTS_PAGE_BYTES;
use crate::store::Table;
use crate::store::tables::gossip_key_key;

/// Maximum number of other members' addresses in a ticket.
const TICKET_PEERS_MAX: usize = 2;

impl Core {
    /// Creates a space with this node as its founder.
    pub(crate) fn create_space(
        &mut self,
        step: &mut Step<'_>,
        name: Label,
        nonce: [u8; 16],
        key: EpochKey,
    ) -> Result<Reply, Refusal> {
        let founders = vec![self.identity.key()];
        let genesis = Genesis::new(name, step.now.wall, nonce, founders)
            .map_err(|_| Refusal::TooMany { what: "founders" })?;
        let id = genesis.space_id();
        self.add_space(step, genesis, key, None)?;
        self.spaces.require_mut(id)?.freshness.on_created();
        self.raise_in_new_space(step, id)?;
        Ok(Reply::Space(id))
    }

    fn add_space(
        &mut self,
        step: &mut Step<'_>,
        genesis: Genesis,
        key: EpochKey,
        ticket: Option<Box<Ticket>>,
    ) -> Result<(), Refusal> {
        let id = genesis.space_id();
        if self.spaces.contains_key(&id) {
            return Err(Refusal::KnownSpace(id));
        }
        if self.spaces.len() >= SPACES_MAX {
            return Err(Refusal::TooManySpaces);
        }
        let index = self.spaces.allocate_index().ok_or(Refusal::TooManySpaces)?;
        let own = self.identity.key();
        let space = Space::new(genesis, index, key, ticket, own, step.now);
        step.transaction.put(Table::Spaces, id.0.to_vec(), &space.record());
        self.validator.learn_space(id, space.key.current().clone());
        step.outputs.push(Output::Subscribe(space.topic));
        self.spaces.insert(space);
        self.refuse_older_members(step, id);
        self.peers.members_changed();
        let connected =
            self.anti_entropy.peers().iter().filter(|(_, peer)| peer.has_sent).map(|(key, _)| *key);
        for founder in Vec::from_iter(connected.filter(|key| self.spaces.shared_with(*key, id).is_some())) {
            self.membership().presence_up(step, id, founder);
        }
        self.sessions().sync_with_holders(step.now.monotonic, id);
        Ok(())
    }

    /// Starts a join: adds the ticket's space, dials its addresses and asks peers to witness the join.
    pub(crate) fn join(&mut self, step: &mut Step<'_>, ticket: Box<Ticket>) -> Result<Reply, Refusal> {
        let space = ticket.genesis.space_id();
        self.peers.add_seeds(step.now.monotonic, ticket.addresses.clone());
        match self.spaces.get_mut(&space) {
            None => {
                let genesis = ticket.genesis.clone();
                let key = ticket.epoch_key.clone();
                self.add_space(step, genesis, key, Some(ticket))?;
            }
            Some(space_state)
                if space_state.ticket.is_none()
                    && space_state.charter.has_joined(self.identity.key(), ticket.invite) => {}
            Some(space_state) => {
                space_state.ticket = Some(ticket);
                space_state.join_refused = None;
                let record = space_state.record();
                step.transaction.put(Table::Spaces, space.0.to_vec(), &record);
            }
        }
        self.sessions().sync_with_holders(step.now.monotonic, space);
        let joined = self.spaces.get(&space).is_some_and(|space| space.ticket.is_none());
        Ok(Reply::Joining { space, joined })
    }

    /// Issues an invite and returns its ticket.
    pub(crate) fn invite(&mut self, step: &mut Step<'_>, request: LocalRequest) -> Result<Reply, Refusal> {
        let LocalRequest::Invite { space, role, prefix, uses, expires_in, secret } = request else {
            return Err(Refusal::bug("only a request for an invite is routed here"));
        };
        let expires = expires_in.map(|within| {
            let within = i64::try_from(within.as_millis()).unwrap_or(i64::MAX);
            WallTime(step.now.wall.0.saturating_add(within))
        });
        let body = StatementBody::Invite(Invite { invite_key: secret.key(), role, prefix, uses, expires });
        let id = self.issue(step, space, body)?;
        let space_state = self.space(space)?;
        let genesis = space_state.charter.genesis().clone();
        let key = space_state.key.initial().clone();
        let mut addresses = self.peers.announced_addresses();
        // Relays serve only members, but the ticket holder can join at the relay itself.
        addresses.iter_mut().for_each(Address::strip_circuit);
        let members =
            || self.anti_entropy.peers().iter().filter(|(key, _)| space_state.charter.is_member(**key));
        // No member has dialled this node, so it may be behind NAT. Add other members' addresses.
        if members().all(|(_, peer)| !peer.inbound) {
            let dialled = members().map(|(_, peer)| &peer.address).filter(|address| !address.is_relayed());
            let new = Vec::from_iter(
                dialled.filter(|address| !addresses.contains(address)).take(TICKET_PEERS_MAX).cloned(),
            );
            addresses.truncate(ADDRESSES_MAX - new.len());
            addresses.extend(new);
        }
        Ok(Reply::Ticket(Box::new(Ticket::new(genesis, key, id, &secret, addresses))))
    }

    /// Signs, stores and gossips a statement by this node.
    pub(super) fn issue(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        body: StatementBody,
    ) -> Result<StatementId, Refusal> {
        let space = self.space(space_id)?;
        let statement = space.charter.issue(&self.identity, step.now.wall, body)?;
        let id = statement.id();
        self.submit(step, space_id, vec![statement])?;
        Ok(id)
    }

    /// Witnesses a join if the charter allows it. Returns as many of the charter's statements as fit in one response.
    pub(crate) fn witness(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        request: &JoinRequest,
    ) -> Result<Vec<Vec<u8>>, WitnessFault> {
        if request.member != peer {
            return Err(WitnessFault::Refused(JoinRefused::BadSignature));
        }
        let space = self.spaces.get(&request.space).ok_or(WitnessFault::UnknownSpace)?;
        let own = self.identity.key();
        let body = space.charter.witness(request, own, step.now.wall).map_err(|reason| {
            if space.charter.is_barred(peer, request.invite) {
                WitnessFault::Revoked
            } else {
                WitnessFault::Refused(reason)
            }
        })?;
        if let Some(body) = body {
            self.issue(step, request.space, body).map_err(|refusal| match refusal {
                Refusal::CharterFull => WitnessFault::Full,
                _ => WitnessFault::Failed,
            })?;
        }
        let space = self.spaces.get(&request.space).ok_or(WitnessFault::UnknownSpace)?;
        let mut bytes_left = STATEMENTS_PAGE_BYTES;
        let fitting = space.charter.statements().map(|statement| statement.to_bytes()).take_while(|bytes| {
            let fits = bytes.len() <= bytes_left;
            bytes_left = bytes_left.saturating_sub(bytes.len());
            fits
        });
        Ok(fitting.collect())
    }

    /// Leaves a space without checking that another node has a copy.
    pub(crate) fn leave_space(&mut self, step: &mut Step<'_>, id: SpaceId) -> Result<(), Refusal> {
        let space = self.space(id)?;
        let index = space.index;
        let topic = space.topic;
        let is_member = space.charter.is_member(self.identity.key());
        let open = step.unsigned.keys().filter(|(space, _)| *space == id).cloned().collect::<Vec<_>>();
        for (space, document) in open {
            self.sign_pending(step, space, &document)?;
        }
        step.touched.retain(|(space, _), _| *space != id);
        if is_member {
            self.membership().send_heartbeat(
                step,
                id,
                Some(crate::protocol::membership::Departure::LeftSpace),
            );
        }
        step.outputs.push(Output::Unsubscribe(topic));
        step.transaction.free_space();
        step.transaction.remove(Table::Spaces, id.0.to_vec());
        self.purge.start(step, index);
        step.transaction.remove(Table::Meta, gossip_key_key(index));
        self.spaces.require_mut(id)?.freshness.guard.abandon(step, id);
        self.spaces.remove(&id);
        self.documents.forget_space(id, index);
        self.validator.forget_space(topic);
        self.anti_entropy.forget_space(id);

        self.peers.members_changed();
        Ok(())
    }
}

/// The reason a join was not witnessed.
pub(crate) enum WitnessFault {
    UnknownSpace,
    Refused(JoinRefused),
    Revoked,
    Full,
    Failed,
}
