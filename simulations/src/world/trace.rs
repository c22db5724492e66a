//! The simulator's determinism check: a running hash of all events, in order, called the *trace hash*.
//!
//! Two runs with the same trace hash had the same events. Any difference between them changes the hash.

use sha2::{Digest, Sha256};

use super::log::{EventLog, Line};
use super::queue::Time;
use starling_crdt::base::id::{AuthorKey, Hex};
use starling_crdt::replica::{Output, Verdict};

/// Bytes buffered before they are hashed.
const BLOCK_BYTES: usize = 8 * 1024;

/// The running hash of a run's events.
pub struct Trace {
    hash: Sha256,
    block: Vec<u8>,
    events: u64,
    /// Optional output for the events.
    log: Option<EventLog>,
}

impl Default for Trace {
    fn default() -> Self {
        Self { hash: Sha256::new(), block: Vec::with_capacity(2 * BLOCK_BYTES), events: 0, log: None }
    }
}

impl Trace {
    /// Writes every event from now on to `log` as well.
    pub fn log_to(&mut self, log: EventLog) {
        self.log = Some(log);
    }

    /// Registers a node's name with the event log, if there is one.
    pub(super) fn introduce(&self, key: AuthorKey, name: &str) {
        if let Some(log) = &self.log {
            log.introduce(key, name);
        }
    }

    /// Records one event.
    pub fn note(&mut self, at: Time, kind: u8, node: usize, detail: &[u8]) {
        self.absorb(at, kind, node, detail);
        if self.log.is_some() {
            self.write(at, node, Line::noted(detail));
        }
    }

    /// Writes a line with the hash over every event up to it.
    fn write(&mut self, at: Time, node: usize, line: Line<'_>) {
        let hash = self.hash();
        if let Some(log) = &self.log {
            log.write(at, node, line, &hash);
        }
    }

    fn absorb(&mut self, at: Time, kind: u8, node: usize, detail: &[u8]) {
        self.events += 1;
        self.block.extend_from_slice(&at.to_be_bytes());
        self.block.push(kind);
        self.block.extend_from_slice(&(node as u32).to_be_bytes());
        self.block.extend_from_slice(&(detail.len() as u32).to_be_bytes());
        self.block.extend_from_slice(detail);
        // With an event log, the hash is needed after every event.
        if self.block.len() >= BLOCK_BYTES || self.log.is_some() {
            self.hash.update(&self.block);
            self.block.clear();
        }
    }

    /// Records the effects of a step.
    pub fn effects(&mut self, at: Time, node: usize, effects: &[Output]) {
        for effect in effects {
            if self.effect(at, node, effect) && self.log.is_some() {
                self.write(at, node, Line::of(effect));
            }
        }
    }

    /// Records an effect and returns true, unless it is only a metric, a log note or a report of state.
    fn effect(&mut self, at: Time, node: usize, effect: &Output) -> bool {
        let (kind, detail): (u8, &[u8]) = match effect {
            Output::Reply { ticket, reply } => {
                let outcome = u8::from(reply.is_ok());
                self.absorb(at, 100 + outcome, node, &ticket.0.to_be_bytes());
                return true;
            }
            Output::Publish { payload, .. } => (102, payload),
            Output::Verdict { token, verdict } => {
                let kind = 103
                    + match verdict {
                        Verdict::Accept => 0,
                        Verdict::Ignore => 1,
                        Verdict::Reject => 2,
                    };
                self.absorb(at, kind, node, &token.0.to_be_bytes());
                return true;
            }
            Output::SendRequest { body, .. } => (106, body),
            Output::SendResponse { body, .. } => (107, body),
            Output::Changed(change) => {
                let heads: Vec<u8> = change.heads.iter().flat_map(|head| head.0).collect();
                self.absorb(at, 108, node, &heads);
                return true;
            }
            Output::Dial { addresses, .. } => {
                (109, addresses.first().map_or(&[], |address| address.as_str().as_bytes()))
            }
            Output::Disconnect { peer, .. } => (110, &peer.0),
            Output::Block(peer) => (111, &peer.0),
            Output::Unblock(peer) => (112, &peer.0),
            Output::Offence { peer, .. } => (113, &peer.0),
            Output::MemberChanged { change, .. } => (114, &change.author.0),
            Output::Subscribe(topic) => (115, &topic.0),
            Output::Unsubscribe(topic) => (116, &topic.0),
            Output::Build { document, .. } => (117, document.as_str().as_bytes()),
            _ => return false,
        };
        self.absorb(at, kind, node, detail);
        true
    }

    /// Number of events recorded.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The hash, in hex.
    pub fn hash(&self) -> String {
        let mut hash = self.hash.clone();
        hash.update(&self.block);
        Hex(&hash.finalize()).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_and_the_content_of_events_change_the_hash() {
        let hash = |events: &[(Time, u8)]| {
            let mut trace = Trace::default();
            events.iter().for_each(|(at, kind)| trace.note(*at, *kind, 0, b"x"));
            trace.hash()
        };
        assert_eq!(hash(&[(1, 1), (2, 2)]), hash(&[(1, 1), (2, 2)]));
        assert_ne!(hash(&[(1, 1), (2, 2)]), hash(&[(2, 2), (1, 1)]));
        assert_ne!(hash(&[(1, 1)]), hash(&[(1, 2)]));
    }
}
