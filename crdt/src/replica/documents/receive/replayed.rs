//! Gossip that somebody recorded and sends again.
//!
//! Whoever follows a topic sees its messages, with or without the space's key, and gossipsub forgets one within a minute. So
//! what is held here and was made long ago is not passed on, or one neighbour could have all nodes hand the whole past round,
//! again and again.

use crate::gossip::{ScreenedDelta, ScreenedFrame};
use crate::history::ItemKey;
use crate::replica::space::Space;
use crate::time::WallTime;

/// How long after it was made, by its author's clock, something is passed on although it is held here already, in
/// milliseconds: repair is faster than gossip where much of that waits for a slow line.
const PASSED_ON_MS: i64 = 10 * 60 * 1_000;

impl Space {
    /// Whether a frame brings nothing that is new here, or was lately.
    pub(super) fn is_replayed(&self, now: WallTime, frame: &ScreenedFrame) -> bool {
        let is_old = |made: WallTime| now.0.saturating_sub(made.0) > PASSED_ON_MS;
        match frame {
            ScreenedFrame::Delta(ScreenedDelta::Verified(delta, _)) => {
                let sent = delta.delta();
                let made = delta.chunks().last().map(|last| WallTime(last.time.saturating_mul(1_000)));
                let known = || self.items.item(ItemKey::of(&sent.document, sent.actor));
                made.is_some_and(is_old) && known().is_some_and(|item| item.tip.seq >= delta.last_seq())
            }
            ScreenedFrame::Statement(statement) => {
                is_old(statement.time) && self.charter.statement(statement.id()).is_some()
            }
            _ => false,
        }
    }
}
