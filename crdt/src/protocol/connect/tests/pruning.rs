//! Pruning at a hub whose peers are well connected only within their own site, so each pruned peer redials a second
//! later.

use super::*;
use crate::base::limits::CONNECTIONS_INBOUND_MAX;

fn hub(members: u64) -> ConnectPolicy {
    let mut policy = ConnectPolicy::new(OWN);
    for n in 1..=members {
        policy.want(at(0.0), key(n), false);
        connect(&mut policy, 0.0, n);
        policy.on_connectivity(at(0.0), key(n), true);
    }
    policy
}

/// Returns the peers that the hub prunes in this range of seconds, once per disconnect.
fn closed(hub: &mut ConnectPolicy, within: std::ops::Range<u32>) -> Vec<AuthorKey> {
    let mut rng = rng();
    let mut closed = Vec::new();
    for seconds in within.map(f64::from) {
        for action in hub.tick(at(seconds), &mut rng) {
            let ConnectAction::Disconnect { peer, reason } = action else { panic!("{action:?}") };
            assert_eq!(reason, DisconnectReason::TooMany);
            hub.on_peer_down(at(seconds), &mut rng, peer);
            hub.on_peer_up(now(seconds + 1.0), &mut rng, peer, &Direction::Inbound);
            hub.on_connectivity(at(seconds + 1.0), peer, true);
            closed.push(peer);
        }
    }
    closed
}

#[test]
fn members_that_reach_nobody_else_are_closed_once_a_day_and_strangers_each_time() {
    let mut hub = hub(50);
    let stranger = key(51);
    connect(&mut hub, 0.0, 51);
    let day = 24 * 60 * 60;
    for begin in [0, day] {
        let (strangers, mut members): (Vec<_>, Vec<_>) =
            closed(&mut hub, begin..begin + 3_600).into_iter().partition(|peer| *peer == stranger);
        members.sort();
        assert_eq!(members, (1..=50).map(key).collect::<Vec<_>>(), "each once");
        assert!(strangers.len() > 10, "{}", strangers.len());
    }
}

#[test]
fn members_take_turns_when_connection_slots_run_out() {
    let mut hub = hub(CONNECTIONS_INBOUND_MAX as u64);
    for begin in [0, 2_200] {
        let closed = closed(&mut hub, begin..begin + 2_200).len();
        assert!(closed > CONNECTIONS_INBOUND_MAX, "{closed} since {begin}");
    }
}
