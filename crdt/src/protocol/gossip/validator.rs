//! Decryption and stateless validation of network input, on any thread.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use minicbor::bytes::ByteVec;

use super::{
    Frame, Refused, ValidatedAnnouncement, ValidatedDelta, ValidatedFrame, ValidatedRequest,
    ValidatedResponse, ValidatedStatement,
};
use crate::base::codec::{self, CodecError};
use crate::base::id::{Actor, SpaceId, Topic};
use crate::base::locks::unpoisoned;
use crate::base::seal::{self, EpochKey};
use crate::charter::VerifiedStatement;
use crate::history::delta::{Delta, VerifiedAnnouncement};
use crate::history::incarnation::{Incarnation, IncarnationFault, VerifiedIncarnation};
use crate::protocol::admission::{decode_delta, validate_deltas};
use crate::protocol::membership::{HeartbeatError, RelayedHeartbeat, VerifiedHeartbeat};
use crate::protocol::sync::confirm::{ACK_BYTES_MAX, Signed};
use crate::protocol::sync::retention::RetentionAnswer;
use crate::protocol::sync::{MessageError, Request, Response, decode_message};

/// The keys and incarnations that the replica shares with its validator.
#[derive(Default)]
struct Shared {
    topics: BTreeMap<Topic, (SpaceId, EpochKey)>,
    incarnations: BTreeMap<Actor, VerifiedIncarnation>,
}

/// Capacity of the incarnation cache. The lowest actor IDs are evicted first; the replica then verifies their deltas
/// itself, from the store.
const INCARNATIONS_MAX: usize = 4_096;

/// Deltas of a response that one thread verifies together.
const PART_DELTAS: usize = 64;

/// Calls its argument on one or more threads at once, and returns when all calls have returned.
pub type Spread<'a> = &'a dyn Fn(&(dyn Fn() + Sync));

/// Stateless validator that decrypts and checks network input on any thread. Clones share their keys and cache.
#[derive(Clone, Default)]
pub struct MessageValidator {
    known: Arc<RwLock<Shared>>,
}

impl MessageValidator {
    /// Registers a space's key and returns its topic.
    pub fn learn_space(&self, space: SpaceId, key: EpochKey) -> Topic {
        let topic = seal::topic(space, &key);
        self.learn_key(topic, space, key);
        topic
    }

    /// Sets the only key that decrypts gossip on a topic.
    pub(crate) fn learn_key(&self, topic: Topic, space: SpaceId, key: EpochKey) {
        self.write(|known| known.topics.insert(topic, (space, key)));
    }

    /// Unregisters a topic.
    pub fn forget_space(&self, topic: Topic) {
        self.write(|known| known.topics.remove(&topic));
    }

    /// Adds an incarnation to the cache.
    pub fn learn_incarnation(&self, incarnation: VerifiedIncarnation) {
        self.write(|known| {
            known.incarnations.insert(incarnation.actor(), incarnation);
            if known.incarnations.len() > INCARNATIONS_MAX {
                known.incarnations.pop_first();
            }
        });
    }

    fn write<T>(&self, change: impl FnOnce(&mut Shared) -> T) -> T {
        // A map update leaves no partial state, so a poisoned lock is safe to use.
        let mut known = unpoisoned(self.known.write());
        change(&mut known)
    }

    /// The incarnation of an actor, if it is cached.
    pub fn incarnation(&self, actor: Actor) -> Option<VerifiedIncarnation> {
        let known = unpoisoned(self.known.read());
        known.incarnations.get(&actor).cloned()
    }

    /// Verifies a certificate unless an identical one is cached. A recent certificate arrives with each of its deltas.
    pub(crate) fn verified(&self, attached: Incarnation) -> Result<VerifiedIncarnation, IncarnationFault> {
        match self.incarnation(attached.claimed_actor()) {
            Some(known) if *known.certificate() == attached => Ok(known),
            _ => VerifiedIncarnation::verify(attached),
        }
    }

    fn space(&self, topic: Topic) -> Option<(SpaceId, EpochKey)> {
        unpoisoned(self.known.read()).topics.get(&topic).cloned()
    }

    /// Decrypts and validates a gossip payload.
    pub fn validate_gossip(&self, topic: Topic, payload: &[u8]) -> (Option<SpaceId>, ValidatedFrame) {
        let Some((space, key)) = self.space(topic) else {
            return (None, ValidatedFrame::Refused(Refused::UnknownTopic));
        };
        (Some(space), self.open(space, &key, payload).unwrap_or_else(ValidatedFrame::Refused))
    }

    fn open(&self, space: SpaceId, key: &EpochKey, payload: &[u8]) -> Result<ValidatedFrame, Refused> {
        self.validate_frame(space, codec::decode(&seal::open(key, payload)?, "gossip frame")?)
    }

    fn validate_frame(&self, space: SpaceId, frame: Frame) -> Result<ValidatedFrame, Refused> {
        match frame {
            Frame::Delta { incarnation, delta } => {
                let incarnation = incarnation.map(|attached| self.verified(attached)).transpose()?;
                if delta.space != space {
                    return Err(Refused::ForeignSpace);
                }
                let validated = self.validate_deltas([Ok((delta, incarnation))].into_iter()).pop();
                validated.map(ValidatedFrame::Delta).ok_or(Refused::Crash)
            }
            Frame::Deltas(incarnation, deltas, request) => {
                let incarnation = incarnation.map(|attached| self.verified(attached)).transpose()?;
                if deltas.iter().any(|delta| delta.space != space) {
                    return Err(Refused::ForeignSpace);
                }
                let deltas = deltas.into_iter().map(|delta| Ok((delta, incarnation.clone())));
                Ok(ValidatedFrame::Deltas(self.validate_deltas(deltas), request))
            }
            Frame::Confirmed(answer) => Ok(ValidatedFrame::Confirmed(answer)),
            Frame::Announcement { incarnation, announcement } => {
                let attached = incarnation.map(|attached| self.verified(attached)).transpose()?;
                let known = attached.clone().or_else(|| self.incarnation(announcement.actor));
                Ok(ValidatedFrame::Announcement(match known {
                    None => ValidatedAnnouncement::Unverified(announcement),
                    Some(known) => {
                        let verified = VerifiedAnnouncement::verify(announcement, space, &known)?;
                        ValidatedAnnouncement::Verified(verified, attached)
                    }
                }))
            }
            Frame::Entry(envelope) => Ok(ValidatedFrame::Entry(Signed::verify(space, envelope)?)),
            Frame::Statement(bytes) => {
                let statement = VerifiedStatement::from_bytes(&bytes)?;
                if statement.space != space {
                    return Err(Refused::ForeignSpace);
                }
                Ok(ValidatedFrame::Statement(statement))
            }
            Frame::Heartbeat(bytes) => {
                let heartbeat = VerifiedHeartbeat::from_bytes(&bytes)?;
                if heartbeat.space != space {
                    return Err(Refused::ForeignSpace);
                }
                Ok(ValidatedFrame::Heartbeat(heartbeat))
            }
            Frame::ConfirmRequest(envelope) => {
                Ok(ValidatedFrame::ConfirmRequest(Signed::verify(space, envelope)?))
            }
        }
    }

    /// Returns one result for each delta, which comes with the incarnation that was attached to it.
    fn validate_deltas(
        &self,
        deltas: impl Iterator<Item = Result<(Delta, Option<VerifiedIncarnation>), Refused>>,
    ) -> Vec<ValidatedDelta> {
        let mut to_verify = Vec::new();
        // Each holds the result, or else the incarnations of a delta that is verified below.
        let sorted = Vec::from_iter(deltas.map(|decoded| {
            let (delta, attached) = decoded.map_err(|refused| Box::new(ValidatedDelta::Refused(refused)))?;
            let Some(known) = attached.clone().or_else(|| self.incarnation(delta.actor)) else {
                return Err(Box::new(ValidatedDelta::Unverified(delta)));
            };
            to_verify.push(delta);
            Ok((known, attached))
        }));
        let known = sorted.iter().flatten().map(|(known, _)| known);
        let mut verified = validate_deltas(to_verify.into_iter().zip(known).collect());
        let results = sorted.into_iter().filter_map(|sorted| match sorted {
            Ok((_, attached)) => Some(match verified.next()? {
                Ok(delta) => ValidatedDelta::Verified(delta, attached),
                Err(refused) => ValidatedDelta::Refused(refused.into()),
            }),
            Err(validated) => Some(*validated),
        });
        results.collect()
    }

    /// Verifies the deltas of a response in parts, which the threads of `spread` take in turn.
    fn validate_encoded_deltas(
        &self,
        deltas: &[ByteVec],
        incarnations: &BTreeMap<Actor, VerifiedIncarnation>,
        spread: Spread<'_>,
    ) -> Vec<ValidatedDelta> {
        let parts = Vec::from_iter(deltas.chunks(PART_DELTAS).map(|part| (part, OnceLock::new())));
        let next = AtomicUsize::new(0);
        let decode = |bytes: &ByteVec| {
            let delta = decode_delta(bytes)?;
            let attached = incarnations.get(&delta.actor).cloned();
            Ok((delta, attached))
        };
        let work = || {
            while let Some((part, result)) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
                result.get_or_init(|| self.validate_deltas(part.iter().map(decode)));
            }
        };
        if parts.len() > 1 {
            spread(&work)
        } else {
            work()
        }
        parts.into_iter().filter_map(|(_, result)| result.into_inner()).flatten().collect()
    }

    /// Decodes and validates an anti-entropy response.
    pub fn validate_response(&self, bytes: &[u8]) -> ValidatedResponse {
        self.validate_response_on(bytes, &|work| work())
    }

    /// Like [`Self::validate_response`], but verifies a large response on the threads of `spread`.
    pub fn validate_response_on(&self, bytes: &[u8], spread: Spread<'_>) -> ValidatedResponse {
        match decode_message(bytes) {
            Ok(Response::Deltas { incarnations, deltas, more }) => {
                let incarnations: BTreeMap<Actor, VerifiedIncarnation> = incarnations
                    .into_iter()
                    .filter_map(|incarnation| self.verified(incarnation).ok())
                    .map(|incarnation| (incarnation.actor(), incarnation))
                    .collect();
                let deltas = self.validate_encoded_deltas(&deltas, &incarnations, spread);
                ValidatedResponse::Deltas { incarnations: incarnations.into_values().collect(), deltas, more }
            }
            Ok(Response::Statements { statements, lacking, more, tips }) => {
                ValidatedResponse::Statements { statements: validated(&statements), lacking, more, tips }
            }
            Ok(Response::Joined(statements)) => ValidatedResponse::Joined(validated(&statements)),
            Ok(Response::Retention { space, summary, headers, receipts, next }) => {
                RetentionAnswer::status(space, summary, headers, receipts, next)
                    .map_or_else(ValidatedResponse::Malformed, ValidatedResponse::Retention)
            }
            Ok(Response::Blobs(blobs)) => ValidatedResponse::Retention(RetentionAnswer::blobs(blobs)),
            Ok(response) => ValidatedResponse::Plain(response),
            Err(error) => ValidatedResponse::Malformed(error),
        }
    }

    /// Decodes and validates an anti-entropy request.
    ///
    /// # Errors
    /// [`MessageError`] if it cannot be decoded.
    pub fn validate_request(&self, bytes: &[u8]) -> Result<ValidatedRequest, MessageError> {
        Ok(self.validate(decode_message(bytes)?))
    }

    /// Validates a decoded request.
    pub fn validate(&self, request: Request) -> ValidatedRequest {
        self.verify_request(request).unwrap_or_else(ValidatedRequest::Refused)
    }

    /// Checks signatures only for this node's spaces, so that requests for other spaces cost nothing. Their signed
    /// content is dropped.
    fn verify_request(&self, request: Request) -> Result<ValidatedRequest, Refused> {
        let is_held = request.space().is_some_and(|space| self.has_space(space));
        Ok(match request {
            Request::TakeStatements { space, statements } => ValidatedRequest::TakeStatements {
                space,
                statements: if is_held { validated(&statements) } else { Vec::new() },
            },
            Request::Acks { space, acks } => {
                let acks = acks.into_iter().filter(|(ack, _)| is_held && ack.body.len() <= ACK_BYTES_MAX);
                let acks = acks.map(|(ack, hops)| Ok((Signed::verify(space, ack)?, hops)));
                ValidatedRequest::Acks(space, acks.collect::<Result<_, HeartbeatError>>()?)
            }
            Request::Heartbeats { space, heartbeats } => {
                let heard = heartbeats.into_iter().filter(|_| is_held).map(|(bytes, age, liveness)| {
                    let heartbeat = VerifiedHeartbeat::from_bytes(&bytes)?;
                    Ok(RelayedHeartbeat { heartbeat, age: Duration::from_millis(age), liveness })
                });
                ValidatedRequest::Heartbeats(space, heard.collect::<Result<_, HeartbeatError>>()?)
            }
            Request::Entries { space, entries } => {
                let entries = entries.into_iter().filter(|_| is_held);
                let entries = entries.map(|(entry, left)| Ok((Signed::verify(space, entry)?, left)));
                ValidatedRequest::Entries(space, entries.collect::<Result<_, HeartbeatError>>()?)
            }
            Request::Fork { .. } if !is_held => return Err(Refused::UnknownTopic),
            Request::Fork { proof, .. } => {
                let verified = proof
                    .into_verified()
                    .map_err(|fault| CodecError::Malformed { what: "fork proof", why: fault.to_string() })?;
                ValidatedRequest::Fork(Box::new(verified))
            }
            request => ValidatedRequest::Plain(request),
        })
    }

    fn has_space(&self, space: SpaceId) -> bool {
        let known = unpoisoned(self.known.read());
        known.topics.values().any(|(held, _)| *held == space)
    }
}

fn validated(statements: &[ByteVec]) -> Vec<ValidatedStatement> {
    statements.iter().map(|bytes| VerifiedStatement::from_bytes(bytes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{BadSignature, Identity};

    #[test]
    fn a_remembered_certificate_vouches_for_no_other_signature() {
        let known =
            VerifiedIncarnation::sign(&Identity::from_seed(&[1; 32]), SpaceId([1; 32]), [1; 16], Vec::new());
        let validator = MessageValidator::default();
        validator.learn_incarnation(known.clone());
        let mut attached = known.certificate().clone();
        assert_eq!(attached.claimed_actor(), known.actor());
        assert_eq!(validator.verified(attached.clone()), Ok(known));
        attached.signature.0[0] ^= 1;
        assert_eq!(validator.verified(attached), Err(BadSignature.into()));
    }
}
