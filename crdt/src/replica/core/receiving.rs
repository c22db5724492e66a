//! The receive path: handles gossip messages, and deltas that arrive by gossip or anti-entropy.

mod admit;
mod persist;
mod replayed;
mod responses;

use super::Core;
use crate::base::id::{Actor, AuthorKey, SpaceId};
use crate::base::planted::is_planted;
use crate::history::ItemKey;
use crate::history::delta::{Delta, VerifiedAnnouncement, VerifiedDelta};
use crate::history::incarnation::VerifiedIncarnation;
use crate::protocol::admission::{DeltaRefused, validate_delta};
use crate::protocol::gossip::{Refused, ValidatedAnnouncement, ValidatedDelta, ValidatedFrame};
use crate::protocol::membership::VerifiedHeartbeat;
use crate::protocol::rate_limit::Offence;
use crate::replica::documents::arrival::{Arrival, DeltaOutcome};
use crate::replica::interface::output::{LogEvent, Verdict};
use crate::replica::members::heartbeats::HeartbeatOutcome;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// Violation code for a change to a document that its author may not write.
const NOT_ALLOWED: &str = "not_allowed";

impl Core {
    /// Handles a gossip message and returns its verdict.
    pub(crate) fn gossip(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        space: Option<SpaceId>,
        frame: ValidatedFrame,
    ) -> Result<Verdict, StoreError> {
        // An old delta or statement that this node already has is not forwarded again.
        let replayed = space
            .and_then(|id| self.spaces.get(&id))
            .is_some_and(|space| space.is_replayed(step.now.wall, &frame));
        // No documents are gossiped while a member that may be revoked has the gossip key.
        let withholds =
            space.and_then(|id| self.spaces.get(&id)).is_some_and(|space| space.withholds_gossip());
        let is_refused = |id: &SpaceId| self.spaces.get(id).is_some_and(|space| space.presence.refuses(from));
        let verdict = match (space.filter(|id| !is_refused(id)), frame) {
            (None, _) => Verdict::Ignore,
            (Some(_), ValidatedFrame::Delta(_) | ValidatedFrame::Announcement(_)) if withholds => {
                Verdict::Ignore
            }
            (Some(space), ValidatedFrame::Refused(Refused::Sealed(_)))
                if self.on_key_mismatch(space, from) =>
            {
                Verdict::Ignore
            }
            (Some(_), ValidatedFrame::Refused(refused)) => self.peers.refuse_frame(step, from, &refused),
            (Some(space), ValidatedFrame::Delta(delta)) => {
                let is_unstored = self
                    .spaces
                    .get(&space)
                    .zip(delta.item())
                    .is_some_and(|(held, item)| held.retention.unstored(step.now.monotonic, from)(item));
                match self.receive_delta(step, space, from, Arrival::Other, delta) {
                    Ok(DeltaOutcome::Whole) => Verdict::Accept,
                    Ok(DeltaOutcome::Refused(_)) => Verdict::Reject,
                    Ok(DeltaOutcome::AuthorsFault | DeltaOutcome::Deferred) => Verdict::Ignore,
                    Ok(DeltaOutcome::Waiting) if is_unstored => Verdict::Ignore,
                    Ok(DeltaOutcome::Waiting | DeltaOutcome::Unknown) if is_planted("blame-the-relay") => {
                        self.peers.offend(step, from, Offence::StructureViolation, "missing_dependency");
                        Verdict::Reject
                    }
                    Ok(DeltaOutcome::Waiting | DeltaOutcome::Unknown) => {
                        self.sessions().sync_soon(step.now.monotonic, from);
                        Verdict::Ignore
                    }
                    Err(error) => {
                        step.note(LogEvent::StoreFault { error });
                        Verdict::Ignore
                    }
                }
            }
            (Some(space), ValidatedFrame::Deltas(deltas, request)) => {
                let count = deltas.len();
                let verdict = self.gossiped_deltas(step, from, space, deltas);
                if let Some(request) = request {
                    step.attempt(|step| self.answer_pushed(step, (from, space), &request, count));
                }
                verdict
            }
            (Some(space), ValidatedFrame::Confirmed(answer)) => {
                self.receive_pushed_answer(step.now.monotonic, from, space, answer);
                Verdict::Ignore
            }
            (Some(space), ValidatedFrame::Announcement(announced)) => {
                self.receive_announcement(step, space, from, announced)?
            }
            (Some(space), ValidatedFrame::Entry(version)) => match self.spaces.get(&space) {
                Some(space) if !space.all_spaces.refused().contains(&from) => {
                    self.entries.on_gossip(step.now, space, version)
                }
                _ => Verdict::Ignore,
            },
            (Some(space), ValidatedFrame::Statement(statement)) => {
                self.receive_statement(step, space, from, statement)
            }
            (Some(space), ValidatedFrame::Heartbeat(heartbeat)) => {
                self.on_gossiped_heartbeat(step, space, from, heartbeat)
            }
            (space, ValidatedFrame::ConfirmRequest(request)) => {
                self.receive_confirm_request(step.now.monotonic, from, space, request)
            }
        };
        Ok(if replayed && verdict == Verdict::Accept { Verdict::Ignore } else { verdict })
    }

    /// Handles a gossip message with several deltas. It gets the worst of their verdicts.
    fn gossiped_deltas(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        space: SpaceId,
        deltas: Vec<ValidatedDelta>,
    ) -> Verdict {
        let mut worst = if deltas.is_empty() { Verdict::Ignore } else { Verdict::Accept };
        for delta in deltas {
            match self.gossip(step, from, Some(space), ValidatedFrame::Delta(delta)) {
                Ok(Verdict::Accept) => {}
                Ok(Verdict::Reject) => return Verdict::Reject,
                Ok(Verdict::Ignore) | Err(_) => worst = Verdict::Ignore,
            }
        }
        worst
    }

    fn on_gossiped_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        heartbeat: VerifiedHeartbeat,
    ) -> Verdict {
        match self.membership().receive_heartbeat(step, space, from, heartbeat) {
            HeartbeatOutcome::Ignored => Verdict::Ignore,
            HeartbeatOutcome::FromNonMember => {
                self.sessions().sync_soon(step.now.monotonic, from);
                Verdict::Ignore
            }
            HeartbeatOutcome::Accepted { author, statements_differ, differing_fingerprint } => {
                self.sessions().on_heartbeat(space, author, statements_differ, differing_fingerprint);
                Verdict::Accept
            }
        }
    }

    /// Validates an announcement and schedules a sync with its sender to fetch the delta.
    ///
    /// An announcement replaces a delta that is too large for gossip, and carries its signature. It is forwarded only
    /// if its author may write the document and this node lacks the delta, so the gossip key alone is not enough to
    /// forge or replay an announcement.
    fn receive_announcement(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        announced: ValidatedAnnouncement,
    ) -> Result<Verdict, StoreError> {
        let (verified, attached) = match announced {
            ValidatedAnnouncement::Verified(verified, attached) => (verified, attached),
            ValidatedAnnouncement::Unverified(announced) => {
                let Some(known) = self.stored_incarnation(step, space, announced.actor)? else {
                    self.sessions().sync_soon(step.now.monotonic, from);
                    return Ok(Verdict::Ignore);
                };
                match VerifiedAnnouncement::verify(announced, space, &known) {
                    Ok(verified) => (verified, None),
                    Err(fault) => {
                        return Ok(self.peers.refuse_frame(step, from, &Refused::Announcement(fault)));
                    }
                }
            }
        };
        let announced = verified.announcement();
        let key = ItemKey::of(&announced.document, announced.actor);
        let held = self.spaces.get(&space).and_then(|space| space.items.item(key));
        if held.is_some_and(|item| item.tip.seq >= announced.seq) {
            return Ok(Verdict::Ignore);
        }
        if self.quota_refusal(space).is_some() {
            // Freshness checks must know that the quota has left this document stale.
            self.spaces.entry(space).and_modify(|space| space.keep_out(step, from, (key, announced.seq)));
            return Ok(Verdict::Ignore);
        }
        let verdict = match self.writer(step, space, announced.actor, attached.as_ref())? {
            Ok(writer) if writer.may_write(&announced.document) => Verdict::Accept,
            Ok(_) => {
                self.peers.refuse(step, from, Some(Offence::NotAllowed), NOT_ALLOWED);
                return Ok(Verdict::Reject);
            }
            // The author's rights are not known yet.
            Err(_) => Verdict::Ignore,
        };
        if let Some(attached) = attached {
            self.validator.learn_incarnation(attached);
        }
        self.sessions().sync_soon(step.now.monotonic, from);
        Ok(verdict)
    }

    /// Admits as many changes of a validated delta as possible.
    pub(crate) fn receive_delta(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        from: AuthorKey,
        arrival: Arrival,
        delta: ValidatedDelta,
    ) -> Result<DeltaOutcome, StoreError> {
        let validated = match delta {
            ValidatedDelta::Verified(delta, attached) => Ok((delta, attached)),
            ValidatedDelta::Unverified(delta) => {
                let first = (ItemKey::of(&delta.document, delta.actor), delta.first_seq);
                match self.verify_late(step, delta)? {
                    // The space is full, so fetching the incarnation would be useless.
                    None if self.quota_refusal(space).is_some() => {
                        self.spaces.entry(space).and_modify(|space| space.keep_out(step, from, first));
                        return Ok(DeltaOutcome::Deferred);
                    }
                    None => return Ok(DeltaOutcome::Unknown),
                    Some(verified) => verified.map(|delta| (delta, None)).map_err(Refused::from),
                }
            }
            ValidatedDelta::Refused(refused) => Err(refused),
        };
        let validated = validated.and_then(|(delta, attached)| match delta.delta().space == space {
            true => Ok((delta, attached)),
            false => Err(Refused::ForeignSpace),
        });
        match validated {
            Ok((delta, attached)) => self.admit(step, from, arrival, delta, attached),
            Err(refused) => {
                self.peers.refuse_frame(step, from, &refused);
                Ok(DeltaOutcome::Refused(refused.code()))
            }
        }
    }

    /// Verifies a delta whose incarnation the validator did not have. Returns `None` if the store lacks it too.
    fn verify_late(
        &self,
        step: &Step<'_>,
        delta: Delta,
    ) -> Result<Option<Result<VerifiedDelta, DeltaRefused>>, StoreError> {
        let incarnation = self.stored_incarnation(step, delta.space, delta.actor)?;
        Ok(incarnation.map(|incarnation| validate_delta(delta, &incarnation)))
    }

    /// Reads an incarnation from the store and adds it to the validator's cache.
    pub(crate) fn stored_incarnation(
        &self,
        step: &Step<'_>,
        space: SpaceId,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        let Some(space) = self.spaces.get(&space) else { return Ok(None) };
        let incarnation = space.incarnation(&step.transaction, actor)?;
        if let Some(incarnation) = &incarnation {
            self.validator.learn_incarnation(incarnation.clone());
        }
        Ok(incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::StoreId;
    use crate::base::identity::Identity;
    use crate::document::Json;
    use crate::protocol::entry::{Put, TTL_MAX, Table};
    use crate::protocol::sync::confirm::Signed;
    use crate::store::MemoryStore;

    #[test]
    fn a_receiver_checks_the_right_to_write_an_entry() {
        let store = MemoryStore::new(StoreId([1; 16]));
        let (mut core, step, space) = Core::alone(&store);
        for (seed, verdict, shown) in [(2, Verdict::Ignore, 0), (1, Verdict::Accept, 1)] {
            let author = Identity::from_seed(&[seed; 32]);
            let put = Put::new("a".parse().unwrap(), &Json::parse("{}").unwrap(), TTL_MAX).unwrap();
            let version =
                Signed::sign(&author, space, Table::default().next_version(step.now.wall, author.key(), put));
            core.entries.on_page(step.now, &core.spaces, space, vec![(version.clone(), 1_000)]);
            assert_eq!(core.entries.on_gossip(step.now, &core.spaces[&space], version), verdict);
            let mut outputs = Vec::new();
            core.entries.report(&core.spaces, &mut outputs);
            assert_eq!(outputs.len(), shown);
        }
    }
}
