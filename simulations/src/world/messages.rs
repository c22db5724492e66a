//! The simulator's gossip message cache. Each message is stored once, however many copies are in flight.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use sha2::{Digest, Sha256};
use starling_crdt::base::id::{SpaceId, Topic};
use starling_crdt::history::delta::VerifiedDelta;
use starling_crdt::protocol::gossip::{
    MessageValidator, ValidatedAnnouncement, ValidatedDelta, ValidatedFrame,
};

use super::queue::{SECOND, Time};

/// Retention time of a message, to cover copies in flight and late requests.
const KEPT_FOR: Time = 60 * SECOND;

/// A gossip message.
pub(super) struct Message {
    pub(super) topic: Topic,
    pub(super) payload: Arc<[u8]>,
    hash: [u8; 16],
    published: Time,
    /// The cached result of validation with the fleet-wide validator, which knows every gossiped incarnation.
    validated: Option<(Option<SpaceId>, ValidatedFrame)>,
    /// True if it carries changes.
    pub(super) is_data: bool,
}

impl Message {
    /// Returns the result that a node's own validator would give. It equals the cached result unless the node does not
    /// know the delta's incarnation.
    pub(super) fn validated_by(&self, validator: &MessageValidator) -> (Option<SpaceId>, ValidatedFrame) {
        let as_seen = |validated: &ValidatedDelta| match validated {
            ValidatedDelta::Verified(delta, None) if validator.incarnation(delta.delta().actor).is_none() => {
                ValidatedDelta::Unverified(delta.delta().clone())
            }
            validated => validated.clone(),
        };
        match &self.validated {
            Some((space, ValidatedFrame::Delta(delta))) => (*space, ValidatedFrame::Delta(as_seen(delta))),
            Some((space, ValidatedFrame::Deltas(deltas, request))) => {
                (*space, ValidatedFrame::Deltas(deltas.iter().map(as_seen).collect(), request.clone()))
            }
            Some((space, frame)) => (*space, frame.clone()),
            None => validator.validate_gossip(self.topic, &self.payload),
        }
    }

    /// The verified deltas that it carries.
    pub(super) fn deltas(&self) -> impl Iterator<Item = &VerifiedDelta> {
        self.validated.iter().flat_map(|(_, message)| deltas_in(message)).filter_map(|delta| match delta {
            ValidatedDelta::Verified(delta, _) => Some(delta),
            _ => None,
        })
    }
}

fn deltas_in(message: &ValidatedFrame) -> &[ValidatedDelta] {
    match message {
        ValidatedFrame::Delta(delta) => std::slice::from_ref(delta),
        ValidatedFrame::Deltas(deltas, _) => deltas,
        _ => &[],
    }
}

/// Every message of the last minute, by number.
#[derive(Default)]
pub(super) struct Messages {
    first: u32,
    held: VecDeque<Message>,
    by_hash: BTreeMap<[u8; 16], u32>,
}

impl Messages {
    /// Returns a message's number. A new message is validated with the fleet-wide validator `all` and stored.
    pub(super) fn number(
        &mut self,
        now: Time,
        topic: Topic,
        payload: Vec<u8>,
        all: &MessageValidator,
    ) -> u32 {
        self.forget(now.saturating_sub(KEPT_FOR));
        let digest = Sha256::digest(&payload);
        let mut hash = [0; 16];
        hash.copy_from_slice(&digest[..16]);
        if let Some(number) = self.by_hash.get(&hash) {
            return *number;
        }
        let (space, frame) = all.validate_gossip(topic, &payload);
        let deltas = deltas_in(&frame);
        if let Some(ValidatedDelta::Verified(_, Some(incarnation))) = deltas.first() {
            all.learn_incarnation(incarnation.clone());
        }
        let is_data = !deltas.is_empty();
        // If even the fleet-wide validator cannot verify it, each node validates it separately.
        let judged = !deltas.iter().any(|delta| matches!(delta, ValidatedDelta::Unverified(_)))
            && !matches!(frame, ValidatedFrame::Announcement(ValidatedAnnouncement::Unverified(_)));
        let validated = judged.then_some((space, frame));
        let payload = Arc::from(payload);
        let number = self.first + self.held.len() as u32;
        self.held.push_back(Message { topic, payload, hash, published: now, validated, is_data });
        self.by_hash.insert(hash, number);
        number
    }

    pub(super) fn get(&self, number: u32) -> Option<&Message> {
        self.held.get(number.checked_sub(self.first)? as usize)
    }

    fn forget(&mut self, before: Time) {
        while self.held.front().is_some_and(|message| message.published < before) {
            if let Some(message) = self.held.pop_front() {
                self.by_hash.remove(&message.hash);
                self.first += 1;
            }
        }
    }
}
