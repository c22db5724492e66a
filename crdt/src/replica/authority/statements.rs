//! Authority: statements that arrive, spaces made and joined, invites, witnessing.

use crate::address::Address;
use crate::budget::{Offence, Usage};
use crate::charter::{InsertError, Inserted, IssueError, VerifiedStatement, VoidReason};
use crate::exchange::Response;
use crate::gossip::{Frame, ScreenedStatement, statement_offence};
use crate::id::{AuthorKey, SpaceId};
use crate::limits::ADDRESSES_MAX;
use crate::presence::VerifiedBeacon;
use crate::replica::core::Core;
use crate::replica::effect::{Counted, Effect, Note, Refusal, Verdict};
use crate::replica::step::Step;
use crate::replica::sync::requests::busy;
use crate::store::{StoreError, Table};

impl Core {
    pub(crate) fn announced_addresses(&self) -> Vec<Address> {
        self.listening.iter().take(ADDRESSES_MAX).cloned().collect()
    }

    pub(crate) fn submit(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        statements: Vec<VerifiedStatement>,
    ) -> Result<(), Refusal> {
        // A removal rotates the key, and its receivers still have the one from before.
        let (topic, key) = self.space(id).map(|space| (space.topic, space.key.clone()))?;
        for statement in statements {
            let charter = &self.space(id)?.charter;
            if statement.space != id {
                return Err(IssueError::Void(VoidReason::CitesVoid).into());
            }
            charter.check(&statement).map_err(IssueError::from)?;
            let payload = Frame::Statement(statement.to_bytes().into()).seal(&key);
            if self.insert_statement(step, id, statement)? != Inserted::Known {
                step.effects.push(Effect::Publish { topic, payload });
            }
        }
        Ok(())
    }

    /// Handles a statement that came by gossip.
    pub(crate) fn take_statement(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        statement: VerifiedStatement,
    ) -> Verdict {
        let id = statement.id();
        let inserted = self.insert_statement(step, space, statement);
        if !matches!(inserted, Ok(Inserted::Known)) {
            step.brought_by.insert(from);
        }
        let has_effect = self.spaces.get(&space).is_some_and(|held| held.charter.statement(id).is_some());
        match inserted {
            Ok(Inserted::New { effective, .. }) if effective.is_empty() => {
                self.offend(step, from, Offence::VoidStatement, "void_statement");
                Verdict::Ignore
            }
            // Whoever heard of it from this node would hold it against it.
            Ok(Inserted::Known) if !has_effect => Verdict::Ignore,
            Ok(Inserted::Known | Inserted::New { .. }) => Verdict::Accept,
            Ok(Inserted::Waiting { .. }) => {
                self.sessions().repair_soon(step.now.monotonic, from);
                Verdict::Ignore
            }
            Err(_) => Verdict::Ignore,
        }
    }

    /// Takes statements of a peer.
    pub(crate) fn take_statements(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        statements: Vec<ScreenedStatement>,
    ) {
        for statement in statements {
            match statement {
                Ok(statement) if statement.space == space => {
                    let charter = self.spaces.get(&space).map(|held| &held.charter);
                    if charter.is_some_and(|charter| {
                        !charter.syncs_with(from)
                            && (!charter.may_bring(from, &statement) || charter.is_excess_removal(&statement))
                    }) {
                        continue;
                    }
                    step.brought_by.insert(from);
                    if let Err(StatementFault::Store(error)) = self.insert_statement(step, space, statement) {
                        step.note(Note::StoreFault { error });
                    }
                }
                Ok(_) => self.refuse(step, from, Some(Offence::Garbage), "foreign_space"),
                Err(error) => self.refuse(step, from, statement_offence(&error), error.code()),
            }
        }
    }

    /// Takes statements that a peer brings unasked.
    pub(crate) fn take_brought(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        peer: AuthorKey,
        statements: Vec<ScreenedStatement>,
    ) -> Response {
        let is_member = self.spaces.get(&space).is_some_and(|held| held.charter.is_member(peer));
        let usage = Usage::Statements(statements.len() as u64);
        if !is_member && let Err(over) = self.budget.charge(step.now.monotonic, peer, usage) {
            return busy(over);
        }
        for statement in statements {
            let held = self.spaces.get(&space).map(|held| &held.charter);
            let may = |statement| held.is_some_and(|charter| charter.may_bring(peer, statement));
            if statement.as_ref().map_or(true, |statement| may(statement)) {
                self.take_statements(step, space, peer, vec![statement]);
            } else {
                step.count(Counted::Refused("cites_unknown"), 1);
            }
        }
        Response::Done
    }

    /// Takes a statement into the charter and everything that follows from it.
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
        let (revision, titles) = (space.charter.revision(), space.charter.titles_of(own));
        let inserted = space.charter.insert(statement).map_err(|error| match error {
            InsertError::Full(_) => StatementFault::Full,
            InsertError::ForeignSpace(_) => StatementFault::Full,
        })?;
        let Inserted::New { effective, void } = &inserted else {
            return Ok(inserted);
        };
        for id in effective {
            if let Some(statement) = space.charter.statement(*id) {
                step.transaction.put_bytes(
                    Table::Statements,
                    space.index.statement(*id),
                    statement.to_bytes(),
                );
            }
        }
        if effective.is_empty() {
            for (_, reason) in void {
                step.count(Counted::Refused(reason.code()), 1);
                step.note(Note::VoidStatement { space: space_id, reason: *reason });
            }
            return Ok(inserted);
        }
        // One by one: to look at everybody each time would take minutes where thousands come at once.
        let admitted: Vec<_> = effective.iter().filter_map(|id| space.charter.admitted_by(*id)).collect();
        for member in admitted.iter().filter(|key| space.charter.is_member(**key)) {
            space.presence.add_member(step.now.monotonic, *member);
        }
        if admitted.iter().any(|key| space.charter.is_offline_key(*key)) {
            space.members_changed(step.now.monotonic);
        }
        let removes = space.charter.revision() != revision;
        if removes {
            space.members_changed(step.now.monotonic);
            space.refresh_key(&mut self.rng, &self.screener);
            space.review.restart();
        }
        if space.charter.revision() > 0 && space.charter.titles_of(own) != titles {
            space.own = None;
        }
        // Whoever is new has not heard this node's last beacon.
        space.presence.speak_soon(step.now.monotonic, &mut self.rng);
        space.views.check_soon(step.now.monotonic, &mut self.rng);
        let joined = space.ticket.as_ref().is_some_and(|ticket| space.charter.has_joined(own, ticket.invite));
        if joined {
            space.ticket = None;
            space.join_refused = None;
            step.transaction.put(Table::Spaces, space_id.0.to_vec(), &space.record());
            step.note(Note::Joined { space: space_id });
        }
        for (_, reason) in void {
            step.count(Counted::Refused(reason.code()), 1);
            step.note(Note::VoidStatement { space: space_id, reason: *reason });
        }
        if removes || revision > 0 {
            self.sessions().show_charter_again(space_id, |peer| removes || admitted.contains(peer));
        }
        let effective = effective.clone();
        for id in effective {
            self.wake_statement(step, space_id, id).map_err(StatementFault::Store)?;
        }
        self.members_changed = true;
        Ok(inserted)
    }

    /// Handles a beacon that came by gossip.
    pub(crate) fn take_beacon(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        from: AuthorKey,
        beacon: VerifiedBeacon,
    ) -> Verdict {
        let Some(space) = self.spaces.get_mut(&space_id) else {
            return Verdict::Ignore;
        };
        let author = beacon.author;
        let now = step.now.monotonic;
        if author == self.identity.key() {
            space.presence.on_beacon(now, &mut self.rng, beacon);
            return Verdict::Ignore;
        }
        match space.presence.member(author) {
            // A beacon that is no news says nothing.
            Some(seen) if !seen.is_news(beacon.counter) => {
                if from == author {
                    // Its clock may have been set back, and with it the number.
                    space.presence.on_clock(author, beacon.time, step.now.wall);
                }
                if from == author
                    && let Some(shown) = space.presence.correction(now, &beacon)
                {
                    let payload = Frame::Beacon(shown.to_bytes().into()).seal(&space.key);
                    step.effects.push(Effect::Publish { topic: space.topic, payload });
                }
                return Verdict::Ignore;
            }
            Some(_) => {}
            None => {
                // Its join may not have reached this node yet.
                self.sessions().repair_soon(now, from);
                return Verdict::Ignore;
            }
        }
        if !space.presence.may_speak(now, author) {
            step.count(Counted::Refused("beacon_flood"), 1);
            return Verdict::Ignore;
        }
        let theirs = u64::from_be_bytes(beacon.facts.documents);
        // Who holds nothing asks by itself, and who can vouch for nothing says the same.
        let documents_differ = theirs != 0 && theirs != space.items.fingerprint();
        let statements_differ = beacon.facts.statements != space.charter.fingerprint();
        let heard = beacon.clone();
        let changes = space.presence.on_beacon(now, &mut self.rng, beacon);
        space.presence.on_clock(author, heard.time, step.now.wall);
        self.member_changes(step, space_id, changes);
        let source = crate::connect::AddressSource::Beacon;
        self.connect.on_addresses(now, &mut self.rng, author, &heard.facts.addresses, source);
        let fetches = documents_differ
            && self.fullness(space_id).is_none()
            && !self.sessions().is_standoff(now, author, space_id, theirs);
        if statements_differ || fetches {
            self.sessions().repair_later(now, author);
        }
        Verdict::Accept
    }
}

/// Why a statement was not taken.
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

impl Core {
    /// Makes and gossips this node's beacon in a space.
    pub(crate) fn speak(&mut self, step: &mut Step<'_>, space_id: SpaceId, leaving: bool) {
        let facts = self.facts(space_id, step.commit - 1);
        let Some((space, facts)) = self.spaces.get_mut(&space_id).zip(facts) else { return };
        // A beacon that can vouch for nothing is not to be followed by another one.
        step.tries_store |= self.doubted;
        let beacon = if leaving {
            space.presence.farewell(step.now, &self.identity, facts)
        } else {
            space.presence.beacon(step.now, &mut self.rng, &self.identity, facts)
        };
        let payload = Frame::Beacon(beacon.to_bytes().into()).seal(&space.key);
        step.effects.push(Effect::Publish { topic: space.topic, payload });
    }

    fn facts(&self, space: SpaceId, commit: u64) -> Option<crate::presence::Facts> {
        let space = self.spaces.get(&space)?;
        Some(crate::presence::Facts {
            name: self.options.name.clone(),
            version: self.options.version.clone(),
            addresses: self.announced_addresses(),
            statements: space.charter.fingerprint(),
            // Others take it for a word that all of it is durable here.
            documents: if self.doubted { [0; 8] } else { space.items.fingerprint().to_be_bytes() },
            document_count: space.documents,
            change_count: space.changes,
            commit,
        })
    }
}
