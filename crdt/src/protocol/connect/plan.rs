//! One tick of the connection policy: disconnects, dials and the next wake-up.

use std::collections::BTreeSet;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::{
    BRIDGE_SPACING, ConnectAction, ConnectPolicy, Connection, DIAL_TIMEOUT, DialTarget, DisconnectReason,
    PRUNE_AGE_MIN, PRUNE_SPACING, PRUNES_MAX, leaf,
};
use crate::base::address::Address;
use crate::base::id::AuthorKey;
use crate::base::jitter::{between, shuffle};
use crate::base::limits::{CONNECTIONS_INBOUND_MAX, DEGREE_HIGH, DEGREE_TARGET, DIALS_MAX};
use crate::base::time::Moment;

/// Connection count up to which pruning exemptions apply. Above it, slots are scarce, and exempt members take turns
/// with those that cannot connect.
const PRUNE_EXEMPTIONS_UP_TO: usize = CONNECTIONS_INBOUND_MAX - DEGREE_HIGH;

/// Extra concurrent dials for a stranded node, because dials to unreachable members may occupy all of [`DIALS_MAX`].
const REDIALS_MAX: usize = 4;
/// Minimum interval between a stranded node's redials.
const REDIAL_SPACING: Duration = Duration::from_millis(500);
/// Time for which a node with few peers counts as stranded after losing one. Its remaining peers may all be at its own
/// site.
const STRANDED_TIME: Duration = Duration::from_secs(30 * 60);

/// A target that could be dialled.
pub(super) struct Candidate {
    pub(super) target: DialTarget,
    pub(super) due: Moment,
    pub(super) failures: u32,
}

/// The kind of connection that the node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Below the target degree: dial any wanted peer.
    Connections,
    /// At the target degree: dial only peers that may be behind a partition.
    Bridges,
}

pub(super) fn tick(policy: &mut ConnectPolicy, now: Moment, rng: &mut ChaCha8Rng) -> Vec<ConnectAction> {
    policy.expire_blocks(now);
    // Hysteresis: a node becomes well connected at the target degree, and stays so down to half of it.
    let enough = if policy.well_connected { DEGREE_TARGET / 2 } else { DEGREE_TARGET };
    policy.well_connected = policy.degree() >= enough;
    give_up_overdue_dials(policy, now, rng);
    let mut actions = disconnect_blocked(policy, now);
    actions.extend(prune(policy, now, rng));
    let next_dial = if policy.is_leaf {
        leaf::dial(policy, now, rng, &mut actions)
    } else {
        let next_dial = dial(policy, now, rng, &mut actions);
        next_dial.into_iter().chain(redial(policy, now, rng, &mut actions)).min()
    };
    // Two kinds of peer are dialled at their own rates although they are not wanted: short-lived members that are
    // presumed gone, and unknown hosts that mDNS found.
    let occasional = [
        super::gone::dial(policy, now, rng, &mut actions),
        super::strangers::tick(policy, now, &mut actions),
    ];
    policy.wakeup = next_wakeup(policy, occasional.into_iter().flatten().chain(next_dial).min());
    actions
}

fn give_up_overdue_dials(policy: &mut ConnectPolicy, now: Moment, rng: &mut ChaCha8Rng) {
    let dials = policy.dialling.iter();
    let overdue: Vec<DialTarget> =
        dials.filter(|(_, until)| **until <= now).map(|(target, _)| target.clone()).collect();
    for target in overdue {
        policy.on_dial_failed(now, rng, &target);
    }
}

fn disconnect_blocked(policy: &mut ConnectPolicy, now: Moment) -> Vec<ConnectAction> {
    if policy.blocked.is_empty() {
        return Vec::new();
    }
    let connected = policy.connected.keys().copied();
    let due: Vec<AuthorKey> =
        connected.filter(|peer| policy.is_blocked(now, *peer) && !policy.closing.contains(peer)).collect();
    policy.closing.extend(&due);
    let reason = DisconnectReason::Blocked;
    due.into_iter().map(|peer| ConnectAction::Disconnect { peer, reason }).collect()
}

/// Closes some excess connections, non-members first.
///
/// Seeds are exempt, because the operator chose them and other nodes find this one through them. So are members that
/// redialled right after being pruned: they would flap indefinitely and become suspect each time.
fn prune(policy: &mut ConnectPolicy, now: Moment, rng: &mut ChaCha8Rng) -> Vec<ConnectAction> {
    let excess = excess(policy);
    if excess == 0 || policy.prune_next > now {
        return Vec::new();
    }
    let due = prunable(policy).filter(|(_, from)| *from <= now);
    let mut prunable: Vec<AuthorKey> = due.map(|(peer, _)| peer).collect();
    if prunable.is_empty() {
        return Vec::new();
    }
    shuffle(rng, &mut prunable);
    prunable.sort_by_key(|peer| policy.wanted.contains(*peer));
    prunable.truncate(excess.min(PRUNES_MAX));
    policy.prune_next = now + PRUNE_SPACING;
    policy.closing.extend(&prunable);
    prunable.iter().for_each(|peer| policy.known.on_pruned(now, *peer));
    let reason = DisconnectReason::TooMany;
    prunable.into_iter().map(|peer| ConnectAction::Disconnect { peer, reason }).collect()
}

/// The connections that may be pruned, each with the earliest time to do so.
fn prunable(policy: &ConnectPolicy) -> impl Iterator<Item = (AuthorKey, Moment)> + '_ {
    let seeds: BTreeSet<AuthorKey> = policy.seeds.values().filter_map(|seed| seed.peer).collect();
    let has_exemptions = policy.connected.len() <= PRUNE_EXEMPTIONS_UP_TO;
    let connections = dispensable(policy).map(move |(peer, connection)| {
        let old_enough = connection.since + PRUNE_AGE_MIN;
        let is_exempt = has_exemptions && connection.wanted;
        (*peer, if is_exempt { old_enough.max(policy.known.prune_exempt_until(*peer)) } else { old_enough })
    });
    connections.filter(move |(peer, _)| !seeds.contains(peer) && !policy.closing.contains(peer))
}

/// The connections that both ends can spare: those to non-members, relayed ones, and those between two well connected
/// nodes.
fn dispensable(policy: &ConnectPolicy) -> impl Iterator<Item = (&AuthorKey, &Connection)> {
    policy.connected.iter().filter(|(_, connection)| {
        !connection.wanted || connection.relayed || (connection.dispensable && policy.well_connected)
    })
}

/// Number of dispensable connections above `DEGREE_HIGH`, excluding those already closing.
fn excess(policy: &ConnectPolicy) -> usize {
    dispensable(policy).count().saturating_sub(policy.closing.len()).saturating_sub(DEGREE_HIGH)
}

/// Returns every target that could meet the need, whether or not its dial is due.
pub(super) fn candidates(policy: &ConnectPolicy, now: Moment, needed: Need) -> Vec<Candidate> {
    let is_wanted = |peer: &AuthorKey| {
        policy.wanted.contains(*peer) && (needed == Need::Connections || !policy.wanted.is_present(*peer))
    };
    let known = policy.known.keys();
    match needed {
        // Only a known peer has an address, so go through the shorter list.
        _ if known.len() < policy.wanted.away_count() => {
            candidates_among(policy, now, needed, known.filter(is_wanted))
        }
        Need::Connections => candidates_among(policy, now, needed, policy.wanted.peers()),
        Need::Bridges => candidates_among(policy, now, needed, policy.wanted.away()),
    }
}

/// Like [`candidates`], with only these of the wanted peers.
pub(super) fn candidates_among(
    policy: &ConnectPolicy,
    now: Moment,
    needed: Need,
    wanted: impl Iterator<Item = AuthorKey>,
) -> Vec<Candidate> {
    let is_dialable = |peer| is_dialable(policy, now, peer);
    // Peers that are already being dialled at a seed's address.
    let mut in_flight = BTreeSet::new();
    let mut found = Vec::new();
    for (address, seed) in &policy.seeds {
        let target = DialTarget::Seed(address.clone());
        if policy.dialling.contains_key(&target) {
            in_flight.extend(seed.peer);
        } else if seed.peer.is_none_or(is_dialable) && seed_meets_need(policy, needed, seed.peer) {
            found.push(Candidate { target, due: seed.retry.due(), failures: seed.retry.failures() });
        }
    }
    let taken = taken_addresses(policy, now);
    let mut add = |peer: AuthorKey| {
        if is_dialable(peer)
            && !in_flight.contains(&peer)
            && let Some((due, failures)) =
                policy
                    .known
                    .next_attempt(peer, policy.wanted.has_left(peer), |address| !taken.contains(address))
        {
            found.push(Candidate { target: DialTarget::Peer(peer), due, failures });
        }
    };
    wanted.for_each(&mut add);
    if needed == Need::Connections && may_lack_a_hub(policy) {
        // Also dial the non-members that were reached before. One may be a revoked hub whose address now leads to its
        // replacement, or the replacement itself, whose admission has not reached this node yet.
        policy
            .known
            .reached()
            .filter(|peer| !policy.wanted.contains(*peer) && !policy.gone.may_run.contains_key(peer))
            .for_each(&mut add);
    }
    found
}

pub(super) fn is_dialable(policy: &ConnectPolicy, now: Moment, peer: AuthorKey) -> bool {
    !policy.connected.contains_key(&peer)
        && !policy.is_blocked(now, peer)
        && !policy.dialling.contains_key(&DialTarget::Peer(peer))
}

/// Dials a peer that is not wanted, whatever its backoff. The caller limits the rate.
pub(super) fn dial_once(policy: &mut ConnectPolicy, now: Moment, peer: AuthorKey) -> Option<ConnectAction> {
    let taken = taken_addresses(policy, now);
    let mut addresses = policy.known.addresses(peer);
    addresses.retain(|address| !taken.contains(address));
    addresses.first()?;
    let target = DialTarget::Peer(peer);
    policy.dialling.insert(target.clone(), now + DIAL_TIMEOUT);
    Some(ConnectAction::Dial { target, peer: Some(peer), addresses })
}

/// Returns true if this node may have lost the well connected member through which it reaches the others: some member
/// is not connected, and neither this node nor a neighbour is well connected.
fn may_lack_a_hub(policy: &ConnectPolicy) -> bool {
    !policy.well_connected
        && !policy.connected.values().any(|connection| connection.wanted && connection.dispensable)
        && policy.wanted.peers().any(|peer| !policy.connected.contains_key(&peer))
}

/// Returns true if dialling a seed could meet the need. `peer` is the peer last reached there, if any.
fn seed_meets_need(policy: &ConnectPolicy, needed: Need, peer: Option<AuthorKey>) -> bool {
    let bridges = |peer: AuthorKey| peer != policy.own && !policy.wanted.is_present(peer);
    needed == Need::Connections || peer.is_none_or(bridges)
}

/// Returns the current need and the number of additional dials that it justifies.
fn need(policy: &ConnectPolicy, now: Moment) -> (Need, usize) {
    match DEGREE_TARGET.saturating_sub(policy.degree()) {
        0 => (Need::Bridges, usize::from(policy.bridge_next <= now)),
        lacking => (Need::Connections, lacking.saturating_sub(policy.dialling.len())),
    }
}

/// Dials the due targets, fewest failures first, and returns the time at which another dial may be due. Dial results
/// wake the policy anyway. Members are scanned only if a dial slot is free.
fn dial(
    policy: &mut ConnectPolicy,
    now: Moment,
    rng: &mut ChaCha8Rng,
    actions: &mut Vec<ConnectAction>,
) -> Option<Moment> {
    let (needed, dials_wanted) = need(policy, now);
    let slots = DIALS_MAX.saturating_sub(policy.dialling.len());
    if slots == 0 || (needed == Need::Connections && dials_wanted == 0) {
        return None;
    }
    if dials_wanted == 0 {
        let waits = policy.wanted.away().next().is_some()
            || policy.seeds.values().any(|seed| seed_meets_need(policy, needed, seed.peer));
        return waits.then_some(policy.bridge_next);
    }
    let mut candidates = candidates(policy, now, needed);
    let later = candidates.iter().map(|candidate| candidate.due).filter(|due| *due > now).min();
    candidates.retain(|candidate| candidate.due <= now);
    let due = candidates.len();
    let dialled = dial_some(policy, now, rng, candidates, dials_wanted.min(slots));
    let dials = dialled.len();
    actions.extend(dialled);
    match needed {
        Need::Bridges if dials > 0 => {
            policy.bridge_next = now + between(rng, BRIDGE_SPACING, BRIDGE_SPACING * 2);
            let next = if due > dials { Some(policy.bridge_next) } else { later };
            next.map(|next| next.max(policy.bridge_next))
        }
        // The remaining candidates wait for a dial in flight to finish.
        Need::Connections if dials == dials_wanted || dials == slots => None,
        _ => later,
    }
}

/// While this node is stranded, dials its seeds and previously reached peers with a short backoff. Returns the time of
/// the next redial.
fn redial(
    policy: &mut ConnectPolicy,
    now: Moment,
    rng: &mut ChaCha8Rng,
    actions: &mut Vec<ConnectAction>,
) -> Option<Moment> {
    let lost_recently = policy.last_loss.is_some_and(|at| now.since(at) < STRANDED_TIME);
    let is_cut_off = policy.degree() == 0 && policy.wanted.peers().next().is_some();
    let is_stranded =
        is_cut_off || policy.connected.is_empty() || (lost_recently && policy.degree() < DEGREE_TARGET / 2);
    if !is_stranded || policy.dialling.len() >= DIALS_MAX + REDIALS_MAX {
        return None;
    }
    let urgent = candidates(policy, now, Need::Connections)
        .into_iter()
        .filter_map(|candidate| Some((due_when_stranded(policy, &candidate.target)?, candidate)));
    let (due, first) = urgent.min_by_key(|(due, _)| *due)?;
    let due = due.max(policy.redial_next);
    if due > now {
        return Some(due);
    }
    actions.extend(dial_some(policy, now, rng, vec![first], 1));
    policy.redial_next = now + REDIAL_SPACING;
    Some(policy.redial_next)
}

/// The time of the next dial with the short backoff, which only seeds and previously reached peers get.
pub(super) fn due_when_stranded(policy: &ConnectPolicy, target: &DialTarget) -> Option<Moment> {
    let retry = match target {
        DialTarget::Peer(peer) => policy.known.backoff_if_reached(*peer)?,
        DialTarget::Seed(address) => &policy.seeds.get(address)?.retry,
    };
    Some(retry.due_when_stranded())
}

/// Dials at most `dials_max` of the candidates, fewest failures first.
pub(super) fn dial_some(
    policy: &mut ConnectPolicy,
    now: Moment,
    rng: &mut ChaCha8Rng,
    mut candidates: Vec<Candidate>,
    dials_max: usize,
) -> Vec<ConnectAction> {
    shuffle(rng, &mut candidates);
    candidates.sort_by_key(|candidate| candidate.failures);
    let mut dialled = Vec::new();
    // Two seeds, or a seed and a known peer, may be the same peer. Dial it only once.
    let mut dialled_peers: BTreeSet<AuthorKey> = BTreeSet::new();
    for Candidate { target, .. } in candidates {
        if dialled.len() == dials_max {
            break;
        }
        let peer = match &target {
            DialTarget::Peer(peer) => Some(*peer),
            DialTarget::Seed(address) => policy.seeds.get(address).and_then(|seed| seed.peer),
        };
        if peer.is_none_or(|peer| dialled_peers.insert(peer)) {
            dialled.push(action(policy, now, &target));
            policy.dialling.insert(target, now + DIAL_TIMEOUT);
        }
    }
    dialled
}

/// The addresses at which connected peers were reached. Sites reuse private addresses, so a dial to a peer at another
/// site could reach a neighbour, which would mistake repeated dials for a cloned key. A leaf also leaves the
/// addresses of its seeds to their own dials.
fn taken_addresses(policy: &ConnectPolicy, now: Moment) -> BTreeSet<&Address> {
    let reached = policy.connected.keys().flat_map(|peer| policy.known.recently_reached_at(now, *peer));
    reached.chain(policy.seeds.keys().filter(|_| policy.is_leaf)).collect()
}

fn action(policy: &mut ConnectPolicy, now: Moment, target: &DialTarget) -> ConnectAction {
    let (peer, addresses) = match target {
        DialTarget::Peer(peer) => {
            let mut addresses = policy.known.begin_dial(now, *peer, policy.wanted.has_left(*peer));
            let taken = taken_addresses(policy, now);
            addresses.retain(|address| !taken.contains(address));
            (Some(*peer), addresses)
        }
        DialTarget::Seed(address) => (None, vec![address.clone()]),
    };
    ConnectAction::Dial { target: target.clone(), peer, addresses }
}

/// The next time at which a timer expires.
fn next_wakeup(policy: &ConnectPolicy, next_dial: Option<Moment>) -> Option<Moment> {
    let dials = policy.dialling.values().copied().min();
    let blocks = policy.blocked.values().copied().flatten().min();
    let crowded = excess(policy) > 0;
    let first = crowded.then(|| prunable(policy).map(|(_, from)| from).min()).flatten();
    let pruning = first.map(|first| policy.prune_next.max(first));
    [dials, blocks, pruning, next_dial].into_iter().flatten().min()
}
