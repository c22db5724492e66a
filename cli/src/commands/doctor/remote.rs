//! The `doctor` checks of a node behind a remote API.
//!
//! This host's files, clock, ports and routes say nothing about that node. So these checks use only what the node
//! reports, and the others are skipped with the reason.

use starling_api::peer::PeerList;
use starling_api::status::DialFailure;

use super::check::{CLOCK, CONFIGURATION, Check, DIRECTORY, IDENTITY, MDNS, PORTS, SEED};
use super::reach;
use super::{RunningNode, online};
use crate::fleet::targets::Target;
use crate::fleet::targets::join_targets;
use crate::terminal::format::counted;

const NEEDS_HOST: &str = "it can only be checked on the node's host";

/// Checks a remote node. `asked` are the addresses on the command line.
pub(super) fn checks(node: &RunningNode<'_>, asked: &[Target]) -> Vec<Check> {
    let RunningNode { status, network, spaces, peers, mdns } = node;
    let mut checks = Vec::from(skipped_files());
    checks.extend((*mdns != Some(false)).then(|| MDNS.skipped(NEEDS_HOST)));
    checks.extend(online::local_checks(status));
    checks.push(online::without_ports(status, network).unwrap_or_else(|| {
        let sockets = counted(status.listen.len() as u64, "listening socket");
        PORTS.ok(format!("the node reports {sockets}; not probed from here"))
    }));
    checks.extend(online::peer_checks(status, spaces, peers));
    let is_unreported = |target: &&Target| !network.dial_failures.iter().any(|dial| includes(dial, target));
    checks.extend(asked.iter().filter(is_unreported).map(|target| unprobed(target, peers)));
    let members = online::unconnected(spaces, peers);
    for dial in &network.dial_failures {
        let target = members.iter().chain(asked).find(|target| includes(dial, target));
        // A seed's failure may be out of date once a peer is connected, because that peer may be the seed.
        if target.is_some() || (dial.seed && status.peers == 0) {
            let name = target.and_then(|target| target.name.as_ref());
            let name = name.map(|name| format!("{name}: ")).unwrap_or_default();
            checks.push(SEED.found(node.unreachable(), name + &online::failed_dial(dial)));
        }
    }
    checks
}

/// Lists the checks of a remote node that gives no status. `node` reports the reason.
pub(super) fn without_status(node: Check, asked: &[Target]) -> Vec<Check> {
    let asked = asked.iter().map(|target| unprobed(target, &PeerList::default()));
    std::iter::once(node).chain(skipped_files()).chain(asked).collect()
}

fn skipped_files() -> [Check; 4] {
    [DIRECTORY, IDENTITY, CLOCK, CONFIGURATION].map(|kind| kind.skipped(NEEDS_HOST))
}

fn includes(dial: &DialFailure, target: &Target) -> bool {
    let mut dialled = dial.addresses.iter().filter_map(|text| join_targets(text).ok()).flatten();
    dialled.any(|dialled| dialled.address == target.address)
}

/// Judges an address on the command line by the node's connections. If they do not show it, the result is a warning,
/// because the question stays unanswered.
fn unprobed(target: &Target, peers: &PeerList) -> Check {
    reach::connected(target, peers).unwrap_or_else(|| {
        SEED.warning(format!(
            "{}: not probed, because the node takes another route than this host",
            target.shown()
        ))
        .with_fix("run this command on the node's host, without --node")
    })
}
