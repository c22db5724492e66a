//! The messages that travel by gossip: each is held once, however many have it under way.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use sha2::{Digest, Sha256};
use starling_crdt::delta::VerifiedDelta;
use starling_crdt::gossip::ScreenedMessage::Frame;
use starling_crdt::gossip::{ScreenedAnnouncement, ScreenedDelta, ScreenedFrame, ScreenedMessage, Screener};
use starling_crdt::id::{SpaceId, Topic};

use super::queue::{SECOND, Time};

/// How long a message's bytes are kept for whoever may still ask or have it under way.
const KEPT_FOR: Time = 60 * SECOND;

/// A message that travels by gossip.
pub(super) struct Message {
    pub(super) topic: Topic,
    pub(super) payload: Arc<[u8]>,
    hash: [u8; 16],
    published: Time,
    /// What screening by a node that knows everything says.
    screened: Option<(Option<SpaceId>, ScreenedMessage)>,
    /// Whether it carries changes.
    pub(super) is_data: bool,
    /// The nodes whose processes have seen it, one bit each: a message under way is asked about again and
    /// again, and each node is one of hundreds.
    seen_by: Vec<u64>,
}

impl Message {
    pub(super) fn is_seen_by(&self, node: usize) -> bool {
        self.seen_by.get(node / 64).is_some_and(|word| word >> (node % 64) & 1 == 1)
    }

    fn see(&mut self, node: usize) {
        let word = node / 64;
        if self.seen_by.len() <= word {
            self.seen_by.resize(word + 1, 0);
        }
        self.seen_by[word] |= 1 << (node % 64);
    }

    /// What a node's own screener would say: the same as the fleet's, but for incarnations it has
    /// not heard of.
    pub(super) fn screened_by(&self, screener: &Screener) -> (Option<SpaceId>, ScreenedMessage) {
        match &self.screened {
            Some((space, Frame(ScreenedFrame::Delta(ScreenedDelta::Verified(delta, None)))))
                if screener.incarnation(delta.delta().actor).is_none() =>
            {
                (*space, Frame(ScreenedFrame::Delta(ScreenedDelta::Unverified(delta.delta().clone()))))
            }
            Some((space, frame)) => (*space, frame.clone()),
            None => screener.screen_message(self.topic, &self.payload),
        }
    }

    /// The delta that it carries, if it carries one.
    pub(super) fn delta(&self) -> Option<&VerifiedDelta> {
        match self.screened.as_ref()? {
            (_, Frame(ScreenedFrame::Delta(ScreenedDelta::Verified(delta, _)))) => Some(delta),
            _ => None,
        }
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
    /// The number of a message, which is screened by somebody who knows everything if it is new.
    pub(super) fn number(&mut self, now: Time, topic: Topic, payload: Vec<u8>, all: &Screener) -> u32 {
        self.forget(now.saturating_sub(KEPT_FOR));
        let digest = Sha256::digest(&payload);
        let mut hash = [0; 16];
        hash.copy_from_slice(&digest[..16]);
        if let Some(number) = self.by_hash.get(&hash) {
            return *number;
        }
        let (space, frame) = all.screen_message(topic, &payload);
        if let Frame(ScreenedFrame::Delta(ScreenedDelta::Verified(_, Some(incarnation)))) = &frame {
            all.learn_incarnation(incarnation.clone());
        }
        let is_data = matches!(frame, Frame(ScreenedFrame::Delta(_)));
        // What not even they can judge is screened at each node.
        let judged = !matches!(
            frame,
            Frame(
                ScreenedFrame::Delta(ScreenedDelta::Unverified(_))
                    | ScreenedFrame::Announcement(ScreenedAnnouncement::Unverified(_))
            )
        );
        let (screened, payload) = (judged.then_some((space, frame)), Arc::from(payload));
        let number = self.first + self.held.len() as u32;
        let seen_by = Vec::new();
        self.held.push_back(Message { topic, payload, hash, published: now, screened, is_data, seen_by });
        self.by_hash.insert(hash, number);
        number
    }

    pub(super) fn get(&self, number: u32) -> Option<&Message> {
        self.held.get(number.checked_sub(self.first)? as usize)
    }

    /// Whether a node's process has seen a message. What is kept no more counts as seen by everyone.
    pub(super) fn is_seen(&self, number: u32, node: usize) -> bool {
        self.get(number).is_none_or(|message| message.is_seen_by(node))
    }

    /// A node's process has seen a message.
    pub(super) fn see(&mut self, number: u32, node: usize) {
        let place = number.checked_sub(self.first).map(|place| place as usize);
        if let Some(message) = place.and_then(|place| self.held.get_mut(place)) {
            message.see(node);
        }
    }

    /// A node's process is another one: it has seen nothing yet.
    pub(super) fn unsee(&mut self, node: usize) {
        for message in &mut self.held {
            if let Some(word) = message.seen_by.get_mut(node / 64) {
                *word &= !(1 << (node % 64));
            }
        }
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
