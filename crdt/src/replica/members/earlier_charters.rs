//! Remembers recent fingerprints of the charter (the membership log), so that an old heartbeat is not reported as lag.
//!
//! Most statements cause no heartbeat, so an earlier fingerprint does not show that its member lacks them. A removal
//! does cause one, so it clears the list: a member counts as in sync only once it has reported the removal.

use std::collections::VecDeque;

/// More statements than this between two heartbeats of a member show it as out of sync until the second.
const FINGERPRINTS_MAX: usize = 256;

/// This node's latest fingerprints since the last removal.
#[derive(Default)]
pub(crate) struct EarlierCharters(VecDeque<[u8; 8]>);

impl EarlierCharters {
    /// Records that new statements have replaced the charter with this fingerprint.
    pub(crate) fn note(&mut self, fingerprint: [u8; 8], is_removal: bool) {
        self.0.push_front(fingerprint);
        self.0.truncate(if is_removal { 0 } else { FINGERPRINTS_MAX });
    }

    pub(crate) fn contains(&self, fingerprint: [u8; 8]) -> bool {
        self.0.contains(&fingerprint)
    }
}
