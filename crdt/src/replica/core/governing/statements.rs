//! Adds local and received statements to a space's charter, and applies their effects on the member list, the
//! quarantine and the gossip key.

use std::sync::Arc;
use std::time::Duration;

use crate::admin::FirstSeen;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::seal::EpochKey;
use crate::charter::{InsertError, Inserted, IssueError, StatementBody, VerifiedStatement, VoidReason};
use crate::protocol::gossip::router::Routing;
use crate::protocol::gossip::{Frame, ValidatedStatement, statement_offence};
use crate::protocol::rate_limit::{Offence, Usage};
use crate::protocol::sync::{RefusalCode, Response};
use crate::replica::authority::gossip_key::{KeyMismatch, KeyOffer};
use crate::replica::core::Core;
use crate::replica::interface::output::{LogEvent, Metric, Verdict};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::server::busy;
use crate::store::tables::first_seen_key;
use crate::store::{StoreError, Table};

/// The reason that a host is given when its join does not fit.
pub(crate) const LOG_FULL: &str = "the membership log is full, so the space admits no more hosts";

impl Core {
    pub(crate) fn submit(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        statements: Vec<VerifiedStatement>,
    ) -> Result<(), Refusal> {
        // Encrypt with the key from before these statements: a removal rotates it, but receivers still have the old
        // one.
        let (topic, key) = self.space(id).map(|space| (space.topic, space.key.current().clone()))?;
        for statement in statements {
            let charter = &self.space(id)?.charter;
            if statement.space != id {
                return Err(IssueError::Void(VoidReason::CitesVoid).into());
            }
            charter.check(&statement).map_err(IssueError::from)?;
            if !charter.may_issue(&statement) {
                return Err(Refusal::CharterFull);
            }
            // Once replaced, an offline key may have leaked, and one backdated removal by it would void its replacement.
            if charter.is_retired_offline_key(statement.issuer)
                && charter.is_excess_removal(&statement)
                && charter.statement(statement.id()).is_none()
            {
                return Err(IssueError::Void(VoidReason::NotAdmin).into());
            }
            if charter.statement(statement.id()).is_none() {
                self.spaces.require_mut(id)?.retention.on_submit(self.identity.key(), &statement);
            }
            let payload = Frame::Statement(statement.to_bytes().into()).seal(&key);
            if self.insert_statement(step, id, statement)? != Inserted::Known {
                step.publish(Routing::URGENT.flooded(), topic, payload);
            }
        }
        Ok(())
    }

    /// Handles a gossiped statement.
    pub(crate) fn receive_statement(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        statement: VerifiedStatement,
    ) -> Verdict {
        let id = statement.id();
        let inserted = self.insert_statement(step, space, statement);
        if !matches!(inserted, Ok(Inserted::Known)) {
            step.source_peers.insert(from);
        }
        let has_effect =
            self.spaces.get(&space).is_some_and(|space_state| space_state.charter.statement(id).is_some());
        match inserted {
            Ok(Inserted::New { effective, .. }) if effective.is_empty() => {
                self.peers.offend(step, from, Offence::VoidStatement, "void_statement");
                Verdict::Ignore
            }
            // Do not forward a void statement: receivers would penalise this node.
            Ok(Inserted::Known) if !has_effect => Verdict::Ignore,
            Ok(Inserted::Known | Inserted::New { .. }) => Verdict::Accept,
            Ok(Inserted::Waiting { .. }) => {
                self.sessions().sync_soon(step.now.monotonic, from);
                Verdict::Ignore
            }
            Err(_) => Verdict::Ignore,
        }
    }

    /// Inserts statements received from a peer in a sync session.
    pub(crate) fn receive_statements(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        statements: Vec<ValidatedStatement>,
    ) {
        for statement in statements {
            match statement {
                Ok(statement) if statement.space == space => {
                    let charter = self.spaces.get(&space).map(|space_state| &space_state.charter);
                    // A peer that may not sync can deliver only a few statements; see `Charter::may_deliver`.
                    if charter.is_some_and(|charter| {
                        !charter.syncs_with(from)
                            && (!charter.may_deliver(from, &statement)
                                || charter.is_excess_removal(&statement))
                    }) || self.is_raise_by_removed_key(from, &statement)
                    {
                        continue;
                    }
                    step.source_peers.insert(from);
                    if let Err(StatementFault::Store(error)) = self.insert_statement(step, space, statement) {
                        step.note(LogEvent::StoreFault { error });
                    }
                }
                Ok(_) => self.peers.refuse(step, from, Some(Offence::Garbage), "foreign_space"),
                Err(error) => self.peers.refuse(step, from, statement_offence(&error), error.code()),
            }
        }
    }

    /// Handles statements that a peer pushes. The peer need not be a member yet.
    pub(crate) fn receive_pushed_statements(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        statements: Vec<ValidatedStatement>,
    ) -> Response {
        let is_member =
            self.spaces.get(&space).is_some_and(|space_state| space_state.charter.is_member(peer));
        let usage = Usage::Statements(statements.len() as u64);
        let charged = if is_member { Ok(()) } else { self.peers.charge(step.now.monotonic, peer, usage) };
        let response_delay = charged.as_ref().map_or_else(|over| over.retry_after, |()| Duration::ZERO);
        self.peers.removed.on_push(step.now.monotonic + response_delay, peer);
        if let Err(over) = charged {
            return busy(over);
        }
        for statement in statements {
            let space_state = self.spaces.get(&space).map(|space_state| &space_state.charter);
            let may = |statement| space_state.is_some_and(|charter| charter.may_deliver(peer, statement));
            if let Some((charter, statement)) = space_state.zip(statement.as_ref().ok())
                && !is_member
                && charter.has_no_room_for_join(peer, statement)
            {
                return Response::Refused { code: RefusalCode::JoinRefused, reason: LOG_FULL.to_owned() };
            }
            if statement.as_ref().map_or(true, |statement| may(statement)) {
                self.receive_statements(step, space, peer, vec![statement]);
            } else {
                step.count(Metric::Refused("cites_unknown"), 1);
            }
        }
        Response::Done
    }

    /// Inserts a statement into the charter, stores every statement that takes effect and applies the consequences.
    pub(crate) fn insert_statement(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        statement: VerifiedStatement,
    ) -> Result<Inserted, StatementFault> {
        let Some(space) = self.spaces.get_mut(&space_id) else {
            return Ok(Inserted::Known);
        };
        let own = self.identity.key();
        let revision = space.charter.revision();
        let titles = space.charter.titles_of(own);
        let fingerprint = space.charter.fingerprint();
        let evaluations = space.charter.evaluations();
        let release_min = space.charter.release_min();
        let inserted = Arc::make_mut(&mut space.charter).insert(statement).map_err(|error| match error {
            InsertError::Full(_) => StatementFault::Full,
            InsertError::ForeignSpace(_) => StatementFault::Full,
        })?;
        let Inserted::New { effective, void } = &inserted else {
            return Ok(inserted);
        };
        for statement in effective.iter().filter_map(|id| space.charter.statement(*id)) {
            let key = space.index.statement(statement.id());
            if !space.freshness.is_awaited() && !matches!(&statement.body, StatementBody::Frontier(_)) {
                let seen = FirstSeen { commit: step.commit, time: step.now.wall };
                step.transaction.put(Table::Meta, first_seen_key(&key), &seen);
            }
            step.transaction.put_bytes(Table::Statements, key, statement.to_bytes());
        }
        if effective.is_empty() {
            for (_, reason) in void {
                step.count(Metric::Refused(reason.code()), 1);
                step.note(LogEvent::VoidStatement { space: space_id, reason: *reason });
            }
            return Ok(inserted);
        }
        let admitted: Vec<_> = effective.iter().filter_map(|id| space.charter.admitted_by(*id)).collect();
        // The revision is 0 until the first removal, and increases whenever rights may have been removed or restored.
        let removes = space.charter.revision() != revision;
        // The failure detector knows only the connections of members. A removal can also restore one.
        for (key, peer) in self.anti_entropy.peers() {
            let is_new = (removes || admitted.contains(key)) && space.presence.member(*key).is_none();
            if is_new && peer.has_sent && space.charter.is_member(*key) {
                space.presence.on_peer_up(step.now.monotonic, *key);
            }
        }
        let statements = Vec::from_iter(effective.iter().filter_map(|id| space.charter.statement(*id)));
        // A marker is encoded as frontier entries with sequence number 0, which accept no change.
        let has_marker = statements.iter().any(|statement| {
            matches!(&statement.body, StatementBody::Frontier(part) if part.entries.iter().all(|entry| entry.seq == 0))
        });
        let revoked = Vec::from_iter(statements.iter().filter_map(|statement| match &statement.body {
            StatementBody::Revoke(revoke) => Some(revoke.member),
            _ => None,
        }));
        let named_keepers = space.charter.retention_policy().map_or(&[][..], |policy| policy.keepers());
        let may_change_keepers = admitted.iter().any(|key| named_keepers.contains(key))
            || statements.iter().any(|statement| {
                matches!(&statement.body, StatementBody::Retention(_) | StatementBody::ErasureRequest(_))
            });
        // Unless the charter was evaluated again, the statements affect only the keys and invites that they name.
        let is_reevaluated = space.charter.evaluations() != evaluations;
        if is_reevaluated {
            space.members_changed(step.now);
            self.peers.members_changed();
        } else {
            for key in admitted.iter().chain(&revoked) {
                space.member_changed(step.now, *key);
                self.peers.member_changed(space_id, *key);
            }
            if has_marker || removes || may_change_keepers {
                space.read_markers(step.now);
            }
        }
        space.earlier_charters.note(fingerprint, removes);
        if removes {
            self.peers.removed.on_removal();
            space.refresh_key(&mut self.rng, &self.validator);
            space.review.restart_for(|author| is_reevaluated || revoked.contains(author));
        }
        // The grants behind this node's rights changed, so its next write needs a new incarnation.
        if space.charter.revision() > 0 && space.charter.titles_of(own) != titles {
            space.own = None;
        }
        let added = (!is_reevaluated).then_some(effective.as_slice());
        if space.retention.on_statements(step, space.index, &space.charter, added, space.totals.changes > 0) {
            // Only an incarnation that cites an erasure may write the erased documents.
            space.own = None;
        }
        if removes {
            space.retention.delay_removals(step, space.index, &space.charter, own, effective);
        }
        // A new neighbour has not received this node's last heartbeat. Membership views bring it those of the others.
        if removes || admitted.iter().any(|key| *key == own || self.anti_entropy.peers().contains_key(key)) {
            space.presence.schedule_heartbeat(step.now.monotonic, &mut self.rng);
        }
        if removes || has_marker || !admitted.is_empty() {
            space.views.check_soon(step.now.monotonic, &mut self.rng);
        }
        let joined = space.ticket.as_ref().is_some_and(|ticket| space.charter.has_joined(own, ticket.invite));
        if joined {
            space.ticket = None;
            space.join_refused = None;
            step.transaction.put(Table::Spaces, space_id.0.to_vec(), &space.record());
            step.note(LogEvent::Joined { space: space_id });
        }
        for (_, reason) in void {
            step.count(Metric::Refused(reason.code()), 1);
            step.note(LogEvent::VoidStatement { space: space_id, reason: *reason });
        }
        if space.charter.release_min() > release_min {
            self.on_raised(step, space_id);
        } else if removes || !admitted.is_empty() {
            self.refuse_older_members(step, space_id);
        }
        if removes || revision > 0 {
            self.sessions().resync_charter(space_id, |peer| removes || admitted.contains(peer));
        }
        let effective = effective.clone();
        for id in effective {
            self.wake_statement(step, space_id, id).map_err(StatementFault::Store)?;
        }
        Ok(inserted)
    }

    /// Reduces the charter's tips by signing anchors that cite them. Each join of an ephemeral host leaves a tip, and
    /// peers compare charters by their tips. This runs after a heartbeat, so members seldom do it at the same time.
    pub(crate) fn merge_tips(&mut self, step: &mut Step<'_>, id: SpaceId) {
        let is_due = |space: &&Space| !space.ephemeral.is_empty() && !space.freshness.is_awaited();
        let Some(space) = self.spaces.get(&id).filter(is_due).filter(|_| !self.peers.policy().is_leaf())
        else {
            return;
        };
        let drafts = space.charter.merge_tips(self.identity.key(), step.now.wall);
        let anchors = drafts.into_iter().flat_map(|draft| draft.sign(&self.identity)).collect();
        // A full log has its own warning.
        if let Err(Refusal::Store(error)) = self.submit(step, id, anchors) {
            step.note(LogEvent::StoreFault { error });
        }
    }

    /// Stores rotated gossip keys and sends them to members.
    pub(crate) fn rekey_tick(&mut self, step: &mut Step<'_>) {
        self.spaces.each_awake(|space| {
            if !self.commit_uncertain {
                space.key.store(step, space.index);
            }
            if space.charter.is_member(self.identity.key()) {
                space.key.distribute(
                    step.now.monotonic,
                    &space.charter,
                    self.anti_entropy.peers(),
                    &mut self.notices,
                );
            }
        });
    }

    /// Handles a gossip key received from a member.
    pub(crate) fn receive_gossip_key(
        &mut self,
        id: SpaceId,
        member: AuthorKey,
        covers: [u8; 32],
        key: EpochKey,
    ) {
        let now = self.now;
        let Some(space) = self.spaces.get_mut(&id) else { return };
        match space.key.on_offer(id, member, covers, key) {
            KeyOffer::OtherRemovals => self.sessions().sync_soon(now, member),
            KeyOffer::Adopted => {
                self.validator.learn_key(space.topic, id, space.key.current().clone());
                // The last heartbeat may have been unreadable to others.
                space.presence.schedule_heartbeat(now, &mut self.rng);
            }
            KeyOffer::Declined => {}
        }
    }

    /// Handles gossip that does not decrypt. Returns true if a key rotation explains it.
    pub(crate) fn on_key_mismatch(&mut self, id: SpaceId, from: AuthorKey) -> bool {
        let now = self.now;
        let Some(space) = self.spaces.get_mut(&id) else { return false };
        match space.key.on_mismatch(now, &space.charter, from) {
            KeyMismatch::Unexplained => false,
            KeyMismatch::KeyNotSent => true,
            KeyMismatch::KeySent => {
                self.sessions().sync_later(now, from);
                true
            }
        }
    }
}

/// The reason a statement was not inserted.
pub(crate) enum StatementFault {
    Full,
    Store(StoreError),
}

impl From<StatementFault> for Refusal {
    fn from(fault: StatementFault) -> Self {
        match fault {
            StatementFault::Full => Self::CharterFull,
            StatementFault::Store(error) => Self::Store(error),
        }
    }
}
