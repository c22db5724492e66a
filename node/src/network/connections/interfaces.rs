//! Chooses which listen addresses to announce, from the host's interfaces.
//!
//! A container host has hundreds of addresses, of which one or two lead to it from outside. A heartbeat has room for
//! 16.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use crate::network::address::{self, Scope};

/// Name prefixes of the interfaces that container runtimes and hypervisors make for their guests.
const GUEST_PREFIXES: [&str; 13] = [
    "docker", "br-", "veth", "cni", "virbr", "vnet", "podman", "lxcbr", "lxdbr", "incusbr", "flannel",
    "cali", "cilium",
];

/// Addresses for documentation (RFC 5737 and RFC 3849), which only a default route leads to. Nothing is sent there.
const ELSEWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1)),
];

/// The use of an address, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Outward,
    /// It faces this host's guests, or its interface has no carrier.
    Inward,
    Loopback,
}

/// The local addresses, each with its class and a rank within it.
#[derive(Default)]
struct Interfaces(BTreeMap<IpAddr, (Class, u32)>);

impl Interfaces {
    fn read() -> Self {
        let mut all = Self::default();
        for interface in if_addrs::get_if_addrs().unwrap_or_default() {
            let is_inward = interface.oper_status == if_addrs::IfOperStatus::Down
                || GUEST_PREFIXES.iter().any(|prefix| interface.name.starts_with(prefix));
            let class = if is_inward { Class::Inward } else { Class::Outward };
            // Hardware is numbered before the interfaces that programs create.
            all.0.insert(interface.ip(), (class, interface.index.unwrap_or(u32::MAX)));
        }
        all.0.extend(ELSEWHERE.into_iter().filter_map(source_for).map(|ip| (ip, (Class::Outward, 0))));
        all
    }

    fn class(&self, address: &Multiaddr) -> (Class, u32) {
        match ip_of(address).and_then(|ip| self.0.get(&ip)) {
            _ if address::scope(address) == Scope::Host => (Class::Loopback, 0),
            known => known.copied().unwrap_or((Class::Outward, u32::MAX)),
        }
    }

    /// Sorts the usable addresses, best first. IPv4 and IPv6 take turns, so that neither crowds out the other.
    fn rank<'a>(&self, listening: impl IntoIterator<Item = &'a Multiaddr>) -> Vec<Multiaddr> {
        let mut usable = address::usable_by_scope(listening);
        // A bridge is the gateway of its network, which by convention has the first address.
        let is_gateway = |address| matches!(ip_of(address), Some(IpAddr::V4(ip)) if ip.octets()[3] == 1);
        let mut keyed = Vec::from_iter(usable.iter().map(|address| {
            let (class, rank) = self.class(address);
            (class, address::scope(address), rank != 0 && is_gateway(address), rank, ip_of(address))
        }));
        keyed.sort();
        keyed.dedup();
        let (v4, v6): (Vec<_>, Vec<_>) =
            keyed.into_iter().partition(|(.., ip)| matches!(ip, Some(IpAddr::V4(_))));
        let turns = [v4, v6].into_iter().flat_map(|family| family.into_iter().enumerate());
        let turns =
            BTreeMap::from_iter(turns.map(|(turn, (class, scope, .., ip))| (ip, (class, turn, scope))));
        usable.sort_by_key(|address| turns.get(&ip_of(address)).copied());
        usable
    }

    fn has_ipv6_lan(mut self) -> bool {
        self.0
            .retain(|ip, _| !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
        let best = self.0.values().map(|(class, _)| *class).min();
        self.0.iter().any(|(ip, (class, _))| ip.is_ipv6() && Some(*class) == best)
    }

    fn announced(&self, listening: &[Multiaddr]) -> Vec<Multiaddr> {
        let mut ranked = self.rank(listening);
        let best = ranked.first().map(|address| self.class(address).0);
        ranked.retain(|address| Some(self.class(address).0) == best);
        ranked
    }
}

fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

/// The address from which this host would reach `there`.
fn source_for(there: IpAddr) -> Option<IpAddr> {
    let any =
        if there.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((there, address::DEFAULT_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The usable listen addresses, best first, so that the list can be cut at any length.
pub(crate) fn ranked<'a>(listening: impl IntoIterator<Item = &'a Multiaddr>) -> Vec<Multiaddr> {
    Interfaces::read().rank(listening)
}

/// The listen addresses for tickets and heartbeats, best first. Those of container bridges are among them only if the
/// host has no others, and loopback addresses only if it has none of those either.
pub(crate) fn announced(listening: &[String]) -> Vec<String> {
    let listening = Vec::from_iter(listening.iter().filter_map(|text| text.parse().ok()));
    Interfaces::read().announced(&listening).iter().map(ToString::to_string).collect()
}

/// Returns true if the host has an IPv6 address that it would announce, other than that of a tunnel.
pub(crate) fn has_ipv6_lan() -> bool {
    let mut interfaces = Interfaces::read();
    for tunnel in if_addrs::get_if_addrs().unwrap_or_default().iter().filter(|interface| interface.is_p2p()) {
        interfaces.0.remove(&tunnel.ip());
    }
    interfaces.has_ipv6_lan()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the announced hosts. Each row is a host, its class and its rank.
    fn announced(rows: impl IntoIterator<Item = (String, Class, u32)>) -> Vec<String> {
        let rows = rows.into_iter().map(|(ip, class, rank)| (ip.parse().expect("an address"), (class, rank)));
        let interfaces = Interfaces(rows.collect());
        let listening = interfaces.0.keys().map(|ip| Multiaddr::from(*ip).with(Protocol::Tcp(1)));
        let announced = interfaces.announced(&Vec::from_iter(listening));
        announced.iter().filter_map(ip_of).map(|ip| ip.to_string()).collect()
    }

    #[test]
    fn the_ipv6_addresses_of_containers_are_no_lan() {
        let has_lan = |ip: &str, class| {
            let rows = [("192.168.7.20", Class::Outward), ("::1", Class::Outward), (ip, class)];
            Interfaces(rows.map(|(ip, class)| (ip.parse().expect("an address"), (class, 1))).into())
                .has_ipv6_lan()
        };
        assert!(has_lan("fd00::1", Class::Outward));
        assert!(!has_lan("fd00::1", Class::Inward));
        assert!(!has_lan("fe80::1", Class::Outward));
    }

    #[test]
    fn the_real_addresses_come_first_however_many_others_there_are() {
        let row = |ip: &str, class, rank| (ip.to_owned(), class, rank);
        let real = [row("192.168.7.20", Class::Outward, 2), row("127.0.0.1", Class::Outward, 1)];
        let many = |form: &'static str, class| {
            (1..40).map(move |n| row(&form.replace('N', &n.to_string()), class, n))
        };
        let guests = many("10.N.0.1", Class::Inward).chain(many("fe80::N", Class::Outward));
        assert_eq!(announced(guests.clone().chain(real.clone())), ["192.168.7.20"]);
        assert_eq!(announced(many("10.N.0.1", Class::Outward).chain(real.clone()))[0], "192.168.7.20");
        assert_eq!(announced(many("2001:db8::N", Class::Outward).chain(real.clone()))[1], "192.168.7.20");
        assert_eq!(announced(guests).len(), 39, "bridges are better than nothing");
        assert_eq!(announced([real[1].clone(), row("fe80::1", Class::Outward, 2)]), ["127.0.0.1"]);
    }
}
