//! Detects replayed gossip.
//!
//! Any subscriber can record a topic's messages, even without the space's key, and the router forgets a message within a
//! minute. Old messages that this node already has are therefore not forwarded. Otherwise one neighbour could make all
//! nodes gossip the whole history repeatedly.

use crate::base::time::WallTime;
use crate::history::ItemKey;
use crate::protocol::gossip::{ValidatedDelta, ValidatedFrame};
use crate::replica::state::space::Space;

/// Age in milliseconds, by the author's clock, up to which an already known message is still forwarded. Anti-entropy
/// can overtake gossip that is queued on a slow link.
const FORWARD_AGE_MAX_MS: i64 = 10 * 60 * 1_000;

impl Space {
    /// Returns true if the frame is an old delta or statement that this node already has.
    pub(super) fn is_replayed(&self, now: WallTime, frame: &ValidatedFrame) -> bool {
        let is_old = |written_at: WallTime| now.0.saturating_sub(written_at.0) > FORWARD_AGE_MAX_MS;
        match frame {
            ValidatedFrame::Delta(ValidatedDelta::Verified(delta, _)) => {
                let sent = delta.delta();
                let written_at = delta.chunks().last().map(|last| WallTime(last.time.saturating_mul(1_000)));
                let known = || self.items.item(ItemKey::of(&sent.document, sent.actor));
                written_at.is_some_and(is_old) && known().is_some_and(|item| item.tip.seq >= delta.last_seq())
            }
            ValidatedFrame::Statement(statement) => {
                is_old(statement.time) && self.charter.statement(statement.id()).is_some()
            }
            _ => false,
        }
    }
}
