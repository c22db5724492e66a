//! Dials every host behind a seed's DNS name that has several addresses.
//!
//! Dialling a name reaches only one host. Bootstrapped hosts join without contacting a member, so they can form
//! separate groups that each reach the name and never discover each other. One connection between two groups merges
//! them. A name that only a proxy resolves is left out.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use libp2p::multiaddr::Protocol;
use starling_crdt::base::backoff::Backoff;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::network::{Command, Egress, NetworkHandle, address};

/// The pause between rounds doubles.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(30));
/// Maximum addresses tried per round. The rest wait for later rounds.
const PROBES_MAX: usize = 8;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Dials each host behind the seeds once, unless `member_addresses` lists its address. Never returns.
pub(crate) async fn sweep_seeds<F: Future<Output = Vec<String>>>(
    network: &NetworkHandle,
    seeds: &[String],
    member_addresses: impl Fn() -> F,
) {
    let mut pause = PAUSE.delay(0);
    let mut dialled = BTreeSet::new();
    let mut queue = VecDeque::new();
    loop {
        sleep(pause).await;
        pause = PAUSE.after(pause);
        if queue.is_empty() {
            queue.extend(resolve(seeds).await);
            dialled.retain(|socket| queue.contains(socket));
        }
        if queue.is_empty() {
            continue;
        }
        let member_addresses: BTreeSet<_> = targets(&member_addresses().await)
            .filter_map(|target| address::tcp_socket(&target.address))
            .collect();
        queue.retain(|socket| !dialled.contains(socket) && !member_addresses.contains(socket));
        let probes = Vec::from_iter(queue.drain(..queue.len().min(PROBES_MAX)).map(if_listening));
        for socket in join_all(probes).await.into_iter().flatten() {
            if network.send(Command::Dial { peer: None, addresses: vec![socket.to_string()] }).is_ok() {
                dialled.insert(socket);
            }
        }
    }
}

/// The seeds that are dialled without a proxy.
pub(crate) fn direct_seeds(seeds: &[String], egress: &Egress) -> Vec<String> {
    let is_direct = |seed: &&String| {
        targets(std::slice::from_ref(seed)).all(|target| egress.proxy_to(&target.address).is_none())
    };
    seeds.iter().filter(is_direct).cloned().collect()
}

fn targets(texts: &[String]) -> std::vec::IntoIter<address::Target> {
    Vec::from_iter(texts.iter().flat_map(|text| address::dialable(text).unwrap_or_default())).into_iter()
}

/// Resolves the seed names that cover several hosts to TCP addresses. One IPv4 and one IPv6 address count as one host.
async fn resolve(seeds: &[String]) -> Vec<SocketAddr> {
    let mut sockets = Vec::new();
    for target in targets(seeds) {
        let Some((name, wanted)) = crate::network::transport::dns::name_of(&target.address) else { continue };
        let (None, Some(Protocol::Tcp(port))) = (target.peer, target.address.iter().nth(1)) else { continue };
        let Ok(found) = lookup_host((name, port)).await else { continue };
        let (v4, v6): (Vec<_>, Vec<_>) =
            found.filter(|socket| wanted(&socket.ip())).partition(SocketAddr::is_ipv4);
        sockets.extend([v4, v6].into_iter().filter(|family| family.len() > 1).flatten());
    }
    sockets
}

async fn if_listening(socket: SocketAddr) -> Option<SocketAddr> {
    timeout(PROBE_TIMEOUT, TcpStream::connect(socket)).await.ok()?.ok().map(|_| socket)
}
