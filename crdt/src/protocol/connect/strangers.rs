//! Dials the unknown hosts that mDNS finds, in case they are members. Hosts that approved their own joins with a
//! bootstrap secret learn of each other only by connecting.
//!
//! Anyone on the network can announce any number of keys, so the list and the rate are bounded. A host that does not
//! turn out to be a member is disconnected.

use std::collections::BTreeMap;
use std::time::Duration;

use super::plan::{dial_once, is_dialable};
use super::{ConnectAction, ConnectPolicy, DIAL_TIMEOUT, DialTarget, DisconnectReason};
use crate::base::backoff::Backoff;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// Most hosts in the list. The one that is due last makes room.
const STRANGERS_MAX: usize = 256;
/// Least time between two dials. Seeds get the same head start.
const SPACING: Duration = Duration::from_secs(1);
/// The time between tries of one host, and their number. A try can fail because both hosts dial at once, or because
/// the other gets the secret later.
const RETRY: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(3_600));
const TRIES_MAX: u32 = 12;

#[derive(Debug, Default)]
pub(super) struct Strangers {
    /// The time of each host's next try, and the number so far.
    listed: BTreeMap<AuthorKey, (Moment, u32)>,
    /// The tries in progress, each with its end. [`SPACING`] bounds their number.
    trying: BTreeMap<AuthorKey, Moment>,
    dial_at: Moment,
    is_seeking: bool,
}

impl Strangers {
    pub(super) fn add(&mut self, now: Moment, peer: AuthorKey) {
        let due = self.listed.get(&peer).map_or(now + SPACING, |(due, _)| (now + SPACING).min(*due));
        self.listed.insert(peer, (due, 0));
        if self.listed.len() > STRANGERS_MAX
            && let Some((&last, _)) = self.listed.iter().max_by_key(|(_, next)| **next)
        {
            self.listed.remove(&last);
        }
    }
}

impl ConnectPolicy {
    /// Sets whether an unknown host could be a member. That is asked only if there is one.
    pub(crate) fn seek_strangers(&mut self, may_be_member: impl FnOnce() -> bool) {
        self.strangers.is_seeking = !self.strangers.listed.is_empty() && may_be_member();
    }

    /// Returns true if this node has dialled a peer only because mDNS found it.
    pub(crate) fn is_trying(&self, peer: AuthorKey) -> bool {
        self.strangers.trying.contains_key(&peer)
    }
}

/// Ends and starts the tries that are due, and returns the time of the next.
pub(super) fn tick(
    policy: &mut ConnectPolicy,
    now: Moment,
    actions: &mut Vec<ConnectAction>,
) -> Option<Moment> {
    let is_seed = |peer: AuthorKey| policy.seeds.values().any(|seed| seed.peer == Some(peer));
    let is_stranger = |peer: &AuthorKey| !policy.wanted.contains(*peer) && !is_seed(*peer);
    policy.strangers.listed.retain(|peer, (_, tries)| is_stranger(peer) && *tries < TRIES_MAX);
    policy.strangers.trying.retain(|peer, end| {
        if *end <= now
            && is_stranger(peer)
            && policy.connected.get(peer).is_some_and(|connection| connection.outbound)
        {
            policy.closing.insert(*peer);
            actions.push(ConnectAction::Disconnect { peer: *peer, reason: DisconnectReason::TooMany });
        }
        *end > now
    });
    if let Some((peer, _)) = next(policy).filter(|(_, due)| *due <= now) {
        let strangers = &mut policy.strangers;
        strangers.dial_at = now + SPACING;
        strangers.listed.entry(peer).and_modify(|next| *next = (now + RETRY.delay(next.1), next.1 + 1));
        if is_dialable(policy, now, peer)
            && let Some(dial) = dial_once(policy, now, peer)
        {
            policy.strangers.trying.insert(peer, now + DIAL_TIMEOUT);
            actions.push(dial);
        }
    }
    policy.strangers.trying.values().copied().chain(next(policy).map(|(_, due)| due)).min()
}

/// Dials one at a time, which leaves room for the dials to members. The result of a dial wakes the policy.
fn next(ConnectPolicy { strangers, dialling, .. }: &ConnectPolicy) -> Option<(AuthorKey, Moment)> {
    if strangers.trying.keys().any(|peer| dialling.contains_key(&DialTarget::Peer(*peer))) {
        return None;
    }
    let (peer, (due, _)) =
        strangers.listed.iter().filter(|_| strangers.is_seeking).min_by_key(|(_, next)| **next)?;
    Some((*peer, strangers.dial_at.max(*due)))
}
