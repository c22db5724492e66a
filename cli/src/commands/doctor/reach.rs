//! Network probes for `doctor`, run from this host.
//!
//! Every probe has a timeout and reports the hop that failed. It takes the node's own path, through its proxy too. QUIC
//! addresses are not probed, because they need a full handshake. Probes do not verify keys; the node does that when it
//! dials.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use rustix::io::Errno;
use starling_api::command::suggest;
use starling_api::peer::{Direction, Peer, PeerList};
use starling_api::status::Network;
use starling_node::network::Egress;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::check::{Check, MDNS, PORTS, SEED, State};
use crate::fleet::targets::{Endpoint, Target};

/// Maximum concurrent probes.
const TRIES_AT_ONCE: usize = 8;

/// Maximum listen addresses probed.
const LISTENING_MAX: usize = 8;

/// The length-prefixed multistream-select header, which both sides of a libp2p connection send first.
const HEADER: &[u8] = b"\x13/multistream/1.0.0\n";

/// The variables from which other programs take a proxy.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

/// The mDNS multicast group (RFC 6762).
const MDNS_GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const MDNS_PORT: u16 = 5353;

/// Linux's IPv4 routing table: a header line, then one route per line.
const ROUTES_FILE: &str = "/proc/net/route";

/// A service type enumeration query (RFC 6763, section 9).
const MDNS_QUERY: &[u8] =
    b"\0\0\0\0\0\x01\0\0\0\0\0\0\x09_services\x07_dns-sd\x04_udp\x05local\0\0\x0c\0\x01";

/// The outcome of a probe.
#[derive(Debug)]
enum Answer {
    /// A node responded at one of these addresses.
    Node(Vec<SocketAddr>),
    /// Another program responded.
    Stranger,
    /// The name did not resolve.
    Unresolved(String),
    /// The connection was refused.
    Refused,
    /// No response arrived in time.
    TimedOut,
    /// Any other I/O error.
    Failed(io::Error),
}

/// The outbound settings of the running node. Returns `None` if it has a proxy that this process is not configured with,
/// because the status omits the credentials.
pub(crate) fn node_egress(network: &Network, own: &Egress) -> Option<Egress> {
    let proxy = match &network.proxy {
        Some(used) => Some(own.proxy().filter(|proxy| proxy.to_string() == *used)?.clone()),
        None => None,
    };
    Some(own.with(proxy, network.dial_transports.parse().unwrap_or_default()))
}

/// Probes addresses with a timeout for each.
pub(crate) struct Prober {
    time_max: Duration,
    egress: Egress,
}

impl Prober {
    pub(crate) fn new(time_max: Duration) -> Self {
        Self { time_max, egress: Egress::default() }
    }

    /// A prober for peers that dials as a node with these settings does.
    pub(crate) fn through(&self, egress: Egress) -> Self {
        Self { time_max: self.time_max, egress }
    }

    /// Returns one check per address, in order. `silent` is the severity of an unreachable address, which is lower
    /// while other peers are connected.
    pub(crate) async fn all(&self, targets: Vec<Target>, peers: &PeerList, silent: State) -> Vec<Check> {
        let mut seen = BTreeSet::new();
        // Skip a QUIC address if the same host and port are probed over TCP.
        let targets: Vec<_> =
            targets.into_iter().filter(|target| seen.insert(target.address.clone())).collect();
        let is_probed = |target: &&Target| target.is_tcp() && self.egress.refusal(&target.address).is_none();
        let twins: BTreeSet<_> = targets.iter().filter(is_probed).map(host).collect();
        let tried = targets.iter().filter(|target| is_probed(target) || !twins.contains(&host(target)));
        let checks = tried.map(|target| self.seed(target, peers, silent));
        stream::iter(checks).buffered(TRIES_AT_ONCE).collect().await
    }

    async fn seed(&self, target: &Target, peers: &PeerList, silent: State) -> Check {
        if let Some(check) = connected(target, peers) {
            return check;
        }
        let shown = target.shown();
        if let Some(reason) = self.egress.refusal(&target.address) {
            return SEED.warning(format!("{shown}: {reason}"));
        }
        let Some(spot) = Endpoint::read(&target.address).filter(|spot| spot.tcp) else {
            let sockets = self.resolve(&target.address).await;
            if dialled_at(&sockets, peers).is_some() {
                return answers(target, &sockets, peers);
            }
            return SEED.warning(format!("{shown}: not connected; QUIC addresses cannot be probed"));
        };
        let proxy = self.egress.proxy_for(&target.address);
        if spot.websocket || proxy.is_some() {
            let through = proxy.map(|proxy| format!(" through {proxy}")).unwrap_or_default();
            return match self.egress.probe(&target.address, self.time_max).await {
                Ok(()) => SEED.ok(format!("{shown}: a node answers{through}")),
                Err(why) if proxy.is_some() => SEED
                    .found(silent, format!("{shown}: {why}"))
                    .with_fix("starling config show, and the proxy's log"),
                Err(why) => self.unreachable(silent, format!("{shown}: {why}")),
            };
        }
        let why = match self.reach(&spot).await {
            Answer::Node(sockets) => return answers(target, &sockets, peers),
            Answer::Stranger => "the port is used by another program, not a Starling node".to_owned(),
            Answer::Unresolved(why) => format!("the name does not resolve: {why}"),
            Answer::Refused => {
                "connection refused: the host is up, but nothing listens on that port".to_owned()
            }
            Answer::TimedOut if !peers.items.iter().any(|peer| peer.connected) => format!(
                "no answer within {:?}: this host is offline, that host is down, or a firewall drops the traffic",
                self.time_max
            ),
            Answer::TimedOut => format!(
                "no answer within {:?}: the host is down, or a firewall drops the traffic",
                self.time_max
            ),
            Answer::Failed(error) => error.to_string(),
        };
        self.unreachable(silent, format!("{shown}: {why}"))
    }

    /// Reports a failed direct connection, on a host that may have to use a proxy.
    fn unreachable(&self, state: State, what: String) -> Check {
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        match PROXY_VARIABLES.into_iter().find(is_set).filter(|_| self.egress.proxy().is_none()) {
            Some(name) => SEED.found(
                state,
                format!("{what}; the node ignores {name}, and needs the setting proxy to use a proxy"),
            ),
            None => SEED.found(state, what),
        }
    }

    /// Checks that the node's own TCP addresses accept connections.
    pub(crate) async fn listening(&self, listen: &[String]) -> Check {
        let spots: Vec<_> = listen.iter().filter_map(|text| Some((text, Endpoint::read(text)?))).collect();
        let can_be_tried = |(_, spot): &(_, Endpoint)| spot.tcp && !spot.is_link_local();
        let tcp: Vec<_> = spots.into_iter().filter(can_be_tried).take(LISTENING_MAX).collect();
        if tcp.is_empty() {
            return PORTS.ok("the node listens only on addresses that cannot be probed, such as QUIC");
        }
        for (text, spot) in &tcp {
            if spot.websocket {
                if let Err(why) = Egress::default().probe(text, self.time_max).await {
                    return PORTS.failed(format!("{text} is not reachable: {why}"));
                }
                continue;
            }
            match self.reach(spot).await {
                Answer::Node(_) => {}
                other => return PORTS.failed(format!("{text} is not reachable: {}", describe(&other))),
            }
        }
        PORTS.ok(format!("{} of {} TCP addresses accept local connections", tcp.len(), tcp.len()))
    }

    /// The socket addresses of a multiaddr, or none if its name does not resolve in time.
    async fn resolve(&self, address: &str) -> Vec<SocketAddr> {
        let Some(spot) = Endpoint::read(address) else { return Vec::new() };
        let found = timeout(self.time_max, lookup_host((spot.host.as_str(), spot.port))).await;
        found.into_iter().flatten().flatten().collect()
    }

    async fn reach(&self, spot: &Endpoint) -> Answer {
        let sockets: Vec<SocketAddr> =
            match timeout(self.time_max, lookup_host((spot.host.as_str(), spot.port))).await {
                Ok(Ok(found)) => found.collect(),
                Ok(Err(error)) => return Answer::Unresolved(error.to_string()),
                Err(_) => {
                    return Answer::Unresolved(format!("DNS gave no answer within {:?}", self.time_max));
                }
            };
        let all = async {
            let mut last = Answer::Unresolved("it has no address".to_owned());
            for socket in &sockets {
                last = match greet(*socket).await {
                    Ok(true) => return Answer::Node(sockets),
                    Ok(false) => Answer::Stranger,
                    Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Answer::Refused,
                    Err(error) => Answer::Failed(error),
                };
            }
            last
        };
        timeout(self.time_max, all).await.unwrap_or(Answer::TimedOut)
    }
}

fn describe(answer: &Answer) -> String {
    match answer {
        Answer::Node(_) => "a node answers".to_owned(),
        Answer::Stranger => "another program answers".to_owned(),
        Answer::Unresolved(why) => why.clone(),
        Answer::Refused => "refused".to_owned(),
        Answer::TimedOut => "timed out".to_owned(),
        Answer::Failed(error) => error.to_string(),
    }
}

/// Returns true if the listener responds with libp2p's header.
async fn greet(socket: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(socket).await?;
    if stream.write_all(HEADER).await.is_err() {
        return Ok(false);
    }
    let mut answer = [0; HEADER.len()];
    Ok(stream.read_exact(&mut answer).await.is_ok() && answer == *HEADER)
}

fn host(target: &Target) -> Option<(String, u16)> {
    Endpoint::read(&target.address).map(|spot| (spot.host, spot.port))
}

/// Looks up the target's peer ID in the node's peer list. A connected or blocked peer needs no probe.
pub(super) fn connected(target: &Target, peers: &PeerList) -> Option<Check> {
    let wanted = target.peer_id.as_deref()?;
    let peer = peers.items.iter().find(|peer| peer.peer_id == wanted)?;
    let shown = target.shown();
    if peer.blocked.is_some() {
        let command = suggest("peers unblock").operand(&peer.peer_id).to_string();
        return Some(SEED.warning(format!("{shown}: blocked by this node")).with_fix(command));
    }
    peer.connected.then(|| SEED.ok(format!("{shown}: connected")))
}

/// The peer that the node has connected to at one of these addresses.
fn dialled_at<'a>(sockets: &[SocketAddr], peers: &'a PeerList) -> Option<&'a Peer> {
    peers.items.iter().find(|peer| {
        let spot = peer.address.as_deref().and_then(Endpoint::read).and_then(|spot| spot.ip());
        let dialled = peer.connected && peer.direction == Some(Direction::Outbound);
        dialled && spot.is_some_and(|spot| sockets.contains(&spot))
    })
}

/// Evaluates an address at which a node responded. The peer list shows whether it is the expected node.
fn answers(target: &Target, sockets: &[SocketAddr], peers: &PeerList) -> Check {
    let shown = target.shown();
    match (dialled_at(sockets, peers), &target.peer_id) {
        (Some(peer), Some(wanted)) if peer.peer_id != *wanted => SEED
            .failed(format!("{shown}: wrong key: {} answers there, not {wanted}", peer.peer_id))
            .on_terminal(format!(
                "{shown}: wrong key: {} answers there, not the expected node",
                peer.name.as_ref().unwrap_or(&peer.peer_id)
            ))
            .with_fix("correct the address, or ask an admin for a new ticket"),
        (Some(_), _) => SEED.ok(format!("{shown}: connected")),
        (None, Some(wanted)) => {
            let message = |wanted: &str| {
                format!(
                    "{shown}: a node answers, but {wanted} is not connected: the key differs, the connection is \
                     not needed, or a retry is pending"
                )
            };
            SEED.ok(message(wanted)).on_terminal(message("the expected one"))
        }
        (None, None) => SEED.ok(format!("{shown}: a node answers")),
    }
}

/// Checks that a stopped node could bind the address.
pub(crate) fn free(address: &str) -> Check {
    let Some(socket) = Endpoint::read(address).and_then(|spot| spot.ip().map(|socket| (socket, spot.tcp)))
    else {
        return PORTS.failed(format!("{address} has no IP address and port"));
    };
    let bound = match socket {
        (socket, true) => TcpListener::bind(socket).map(drop),
        (socket, false) => UdpSocket::bind(socket).map(drop),
    };
    bind_check(address, bound)
}

fn bind_check(address: &str, bound: io::Result<()>) -> Check {
    match bound {
        Ok(()) => PORTS.ok(format!("{address} is free")),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            PORTS.failed(format!("{address} is in use by another program"))
        }
        Err(error) if Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => PORTS.warning(format!(
            "{address} uses an address family that this host lacks; the node will use its other addresses"
        )),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => PORTS
            .warning(format!("no interface has the address of {address}; the node binds it when it appears")),
        Err(error) => PORTS.failed(format!("cannot listen on {address}: {error}")),
    }
}

/// Checks multicast by sending a query. Only for a node that is known to use mDNS itself.
pub(crate) fn mdns_query() -> Check {
    multicast(|own| {
        // The bound address selects the interface for joining the group and for sending.
        let socket = UdpSocket::bind((own, 0))?;
        socket.join_multicast_v4(&MDNS_GROUP, &own)?;
        socket.send_to(MDNS_QUERY, (MDNS_GROUP, MDNS_PORT)).map(drop)
    })
}

/// Checks that multicast has a route, and sends nothing: the node may be started with `--no-mdns`.
pub(crate) fn mdns_route() -> Check {
    multicast(|own| UdpSocket::bind((own, 0))?.connect((MDNS_GROUP, MDNS_PORT)))
}

/// Passes if `probe` succeeds from this host's address on at least one network.
fn multicast(probe: impl Fn(Ipv4Addr) -> io::Result<()>) -> Check {
    // Try the system's default interface first. Without a default route that fails, although individual networks may
    // still carry multicast.
    let routes = std::fs::read_to_string(ROUTES_FILE).unwrap_or_default();
    let own = std::iter::once(Ipv4Addr::UNSPECIFIED).chain(networks(&routes).filter_map(own_address));
    let mut refused = None;
    for own in own {
        match probe(own) {
            Ok(()) => {
                return MDNS.ok(
                    "multicast is available; `starling peers` shows whether other nodes were discovered",
                );
            }
            Err(error) => refused = refused.or(Some(error)),
        }
    }
    let why = refused.map(|error| error.to_string()).unwrap_or_default();
    MDNS.warning(format!(
        "multicast is unavailable ({why}), so local nodes cannot be discovered automatically"
    ))
    .with_fix("starling peers add HOST, or set join in starling.toml")
}

/// Returns one address in each network of the kernel's IPv4 routing table, except the default route.
fn networks(routes: &str) -> impl Iterator<Item = Ipv4Addr> {
    let destinations = routes.lines().skip(1).filter_map(|line| line.split_whitespace().nth(1));
    // The kernel prints an address's bytes as one native-endian number.
    let networks = destinations.filter_map(|text| u32::from_str_radix(text, 16).ok()).map(u32::to_ne_bytes);
    networks
        .map(u32::from_be_bytes)
        .filter(|network| *network != 0)
        .map(|network| Ipv4Addr::from_bits(network | 1))
}

/// Returns this host's source address for reaching `there`. Sends nothing.
fn own_address(there: Ipv4Addr) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((there, MDNS_PORT)).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(own) => Some(own),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::Builder;

    fn target(address: &str, peer_id: Option<&str>) -> Target {
        Target { name: None, address: address.to_owned(), peer_id: peer_id.map(str::to_owned) }
    }

    fn one(target: Target, peers: &PeerList, silent: State) -> Check {
        let prober = Prober::new(Duration::from_millis(500));
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let mut checks = runtime.block_on(prober.all(vec![target], peers, silent));
        assert_eq!(checks.len(), 1, "{checks:?}");
        checks.remove(0)
    }

    fn peers(peer_id: &str, address: &str) -> PeerList {
        let json = serde_json::json!({
            "key": "k", "peer_id": peer_id, "connected": true, "address": address, "direction": "outbound"
        });
        PeerList { items: vec![serde_json::from_value::<Peer>(json).unwrap()] }
    }

    #[test]
    fn a_port_where_nobody_listens_is_refused_and_a_silent_one_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port());
        // The kernel accepts the connection, but nothing responds.
        let silent = one(target(&address, None), &PeerList::default(), State::Failed);
        assert!(silent.state == State::Failed && silent.message.contains("no answer within"), "{silent:?}");
        drop(listener);
        let refused = one(target(&address, None), &PeerList::default(), State::Failed);
        assert!(refused.state == State::Failed && refused.message.contains("refused"), "{refused:?}");
        let beside = one(target(&address, None), &PeerList::default(), State::Warning);
        assert_eq!(beside.state, State::Warning, "others are connected");
    }

    #[test]
    fn another_program_is_distinguished_from_a_node() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port());
        let server = std::thread::spawn(move || {
            for answer in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], HEADER, HEADER] {
                let (mut stream, _) = listener.accept().unwrap();
                // Closing with unread data would reset the connection before the client reads the response.
                io::Read::read_exact(&mut stream, &mut [0; HEADER.len()]).unwrap();
                io::Write::write_all(&mut stream, answer).unwrap();
            }
        });
        let stranger = one(target(&address, None), &PeerList::default(), State::Failed);
        assert!(stranger.message.contains("another program"), "{stranger:?}");
        let node = one(target(&address, None), &PeerList::default(), State::Failed);
        assert_eq!(node.state, State::Ok, "{node:?}");
        let wrong = one(target(&address, Some("X")), &peers("Y", &address), State::Failed);
        assert!(wrong.state == State::Failed && wrong.message.contains("wrong key"), "{wrong:?}");
        server.join().unwrap();
    }

    #[test]
    fn an_unresolved_name_is_reported() {
        let check = one(target("/dns/nowhere.invalid/tcp/4710", None), &PeerList::default(), State::Failed);
        assert!(check.message.contains("does not resolve"), "{check:?}");
    }

    #[test]
    fn what_the_node_knows_needs_no_try() {
        let quic = "/ip4/127.0.0.1/udp/4710/quic-v1";
        assert_eq!(one(target(quic, None), &peers("X", quic), State::Failed).state, State::Ok);
        let address = "/ip4/192.0.2.1/tcp/4710";
        assert_eq!(
            one(target(address, Some("X")), &peers("X", "/ip4/10.0.0.1/tcp/1"), State::Failed).state,
            State::Ok
        );
    }

    #[test]
    fn an_address_that_needs_its_interface_is_not_tried() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            io::Read::read_exact(&mut stream, &mut [0; HEADER.len()]).unwrap();
            io::Write::write_all(&mut stream, HEADER).unwrap();
        });
        let listen = ["/ip6/fe80::1/tcp/4710".to_owned(), address];
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let check = runtime.block_on(Prober::new(Duration::from_secs(10)).listening(&listen));
        assert_eq!(
            (check.state, check.message.as_str()),
            (State::Ok, "1 of 1 TCP addresses accept local connections")
        );
        server.join().unwrap();
    }

    #[test]
    fn networks_are_read_from_the_routes() {
        let number = |address: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(address));
        let routes = format!(
            "Iface Destination Gateway\neth0 00000000 {}\neth0 {} 00000000\neth1 {} 00000000\nodd\n",
            number([192, 0, 2, 1]),
            number([192, 0, 2, 0]),
            number([10, 1, 0, 0]),
        );
        let found: Vec<_> = networks(&routes).collect();
        assert_eq!(found, [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(10, 1, 0, 1)]);
    }

    #[test]
    fn a_taken_port_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port());
        assert!(free(&address).message.contains("in use"), "{:?}", free(&address));
        drop(listener);
        assert_eq!(free(&address).state, State::Ok);
        assert_eq!(free("/ip4/127.0.0.1/udp/0/quic-v1").state, State::Ok);
    }

    #[test]
    fn a_host_without_ipv6_is_no_broken_one() {
        let state = |error: Errno| bind_check("/ip6/::/tcp/4710", Err(error.into())).state;
        assert_eq!((state(Errno::AFNOSUPPORT), state(Errno::ACCESS)), (State::Warning, State::Failed));
    }
}
