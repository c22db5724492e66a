//! Deduplicates uploads, so that a leaf does not send the same large sync response to two hubs at once.
//!
//! Both hubs ask for a new change at the same moment, and share the leaf's uplink. The second is told to retry, and by
//! then has the change from the first.

use std::collections::BTreeMap;
use std::time::Duration;

use sha2::{Digest, Sha256};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::protocol::sync::{Response, encode_message};
use tokio::time::Instant;

use crate::network::limits::REQUEST_TIME_MAX;
use crate::network::liveness::transfer_progress::Transfers;

/// Size from which a response is large. It takes 8 s at 64 kbit/s.
const LARGE_BYTES: usize = 64 * 1024;
/// Time after a response, or its last progress, until another hub may have it. It covers two keepalives.
const HOLD: Duration = Duration::from_secs(15);
const RETRY_AFTER_MS: u32 = 5_000;

/// The hash and time of the last large response to each connected peer.
#[derive(Default)]
pub(crate) struct Uploads(BTreeMap<AuthorKey, ([u8; 32], Instant)>);

impl Uploads {
    /// Returns the response to send to `peer`: `body`, or "busy" if another peer is receiving it.
    pub(crate) fn admit(
        &mut self,
        peer: AuthorKey,
        body: Vec<u8>,
        transfers: &Transfers,
        now: Instant,
    ) -> Vec<u8> {
        if body.len() < LARGE_BYTES {
            return body;
        }
        let hash: [u8; 32] = Sha256::digest(&body).into();
        let is_held = self.0.iter().any(|(other, &(sent, at))| {
            let progressed_at = transfers.progressed_at(other).unwrap_or(at).clamp(at, at + REQUEST_TIME_MAX);
            *other != peer && sent == hash && now < progressed_at + HOLD
        });
        if is_held {
            return encode_message(&Response::Busy { retry_after_ms: RETRY_AFTER_MS });
        }
        // Asking again does not extend the hold.
        if self.0.get(&peer).is_none_or(|(sent, _)| *sent != hash) {
            self.0.insert(peer, (hash, now));
        }
        body
    }

    pub(crate) fn forget(&mut self, peer: &AuthorKey) {
        self.0.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUBS: [AuthorKey; 2] = [AuthorKey([1; 32]), AuthorKey([2; 32])];

    /// The second at which the second hub gets a response, if the first reports progress until `transfer_seconds`.
    fn served_after(transfer_seconds: u64, bodies: [Vec<u8>; 2]) -> Option<u64> {
        let mut uploads = Uploads::default();
        let mut transfers = Transfers::default();
        let start = Instant::now();
        transfers.count(HUBS[0], 0, start);
        assert_eq!(uploads.admit(HUBS[0], bodies[0].clone(), &transfers, start), bodies[0]);
        (0..1_000).step_by(5).find(|second| {
            let now = start + Duration::from_secs(*second);
            uploads.admit(HUBS[0], bodies[0].clone(), &transfers, now);
            if *second <= transfer_seconds {
                transfers.on_keepalive(HUBS[0], now);
            }
            uploads.admit(HUBS[1], bodies[1].clone(), &transfers, now) == bodies[1]
        })
    }

    #[test]
    fn a_second_hub_waits_only_while_the_first_receives_the_same_large_response() {
        let large = |byte| vec![byte; LARGE_BYTES];
        let waits = [0, 120, 1_000].map(|seconds| served_after(seconds, [large(1), large(1)]));
        assert_eq!(waits, [Some(15), Some(135), Some(615)]);
        assert_eq!(served_after(120, [large(1), large(2)]), Some(0));
        assert_eq!(served_after(120, [vec![1; 1_000], vec![1; 1_000]]), Some(0));
    }
}
