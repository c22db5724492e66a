//! The `doctor` checks that depend only on a running node's API responses: its store, spaces, peers and warnings.

use std::collections::BTreeSet;

use starling_api::command::{in_space, suggest};
use starling_api::member::{Member, MemberList, MemberState};
use starling_api::peer::PeerList;
use starling_api::space::{JoinState, Space};
use starling_api::status::{DialFailure, Network, Status};
use starling_api::warning::{NOT_JOINED, Severity};

use super::check::{CHARTER, Check, FREE_SPACE, MEMBERS, PEERS, PORTS, SEED, STORE, State, VERSIONS};
use crate::fleet::health::is_written_off;
use crate::fleet::targets::Target;
use crate::fleet::targets::join_targets;
use crate::terminal::format::{age, bytes, counted};

/// A node's target number of connections.
const DEGREE: usize = 12;

/// Free space below which the check of the store's file system fails.
pub(super) const FREE_BYTES_MIN: u64 = 256 * 1024 * 1024;

/// Maximum names listed in one message.
const NAMES_MAX: usize = 4;

/// Most spaces whose charters get a line each.
const SPACES_LISTED_MAX: usize = 8;

/// Maximum addresses probed per member.
const ADDRESSES_MAX: usize = 2;

/// Checks the store, free space and charter.
pub(super) fn local_checks(status: &Status) -> Vec<Check> {
    let store = STORE.ok(format!("{} bytes, at position {}", status.store.bytes, status.store.position));
    let mut checks =
        vec![store.on_terminal(format!("responds, and takes {}", bytes(status.store.bytes as f64)))];
    checks.extend(status.store.room.map(free_space));
    // Prefer the node's own explanation of a pending join: a new key needs a ticket, not a peer.
    let waits = status.warnings.iter().filter(|warning| warning.code == NOT_JOINED.code);
    let waits: Vec<Check> =
        waits.map(|warning| CHARTER.failed(warning.message.as_str()).with_fix(next_step(warning))).collect();
    let is_reported = |space: &&Space| space.state == JoinState::Joined || waits.is_empty();
    let charters = Vec::from_iter(status.spaces.iter().filter(is_reported).map(charter));
    if charters.len() > SPACES_LISTED_MAX {
        let (passed, failed): (Vec<_>, Vec<_>) =
            charters.into_iter().partition(|check| check.state == State::Ok);
        checks.push(CHARTER.ok(format!("a member of {}", counted(passed.len() as u64, "space"))));
        checks.extend(failed);
    } else {
        checks.extend(charters);
    }
    checks.extend(waits);
    let mut spaces = Vec::from_iter(&status.spaces);
    spaces.sort_by_key(|space| &space.name);
    for same in spaces.chunk_by(|a, b| a.name == b.name).filter(|same| same.len() > 1) {
        let ids = named(same.iter().map(|space| format!("{:.12}", space.id)));
        let text = format!(
            "{} spaces are named {:?}: {ids}; select one with --space ID, and leave any that is left over",
            same.len(),
            same[0].name
        );
        checks.push(CHARTER.warning(text).with_fix("starling space list"));
    }
    if status.spaces.is_empty() {
        checks.push(
            CHARTER
                .warning("this node is not in any space, so it replicates nothing")
                .with_fix("starling space create NAME, or starling join TICKET"),
        );
    }
    checks
}

/// Judges a node that has no listen address. Returns `None` if it has one.
pub(super) fn without_ports(status: &Status, network: &Network) -> Option<Check> {
    status.listen.is_empty().then(|| match (network.metered, network.leaf) {
        (true, _) => PORTS.ok("a metered node opens no port; it dials its hubs"),
        (_, true) => PORTS.ok("a leaf opens no port; it dials its hubs"),
        _ => PORTS.failed("the node is not listening: its ports are in use, or it may not bind them"),
    })
}

/// Checks the free space on the store's file system.
pub(crate) fn free_space(free_bytes: u64) -> Check {
    let left = format!("{} MiB free on the store's file system", free_bytes / (1024 * 1024));
    if free_bytes < FREE_BYTES_MIN {
        FREE_SPACE.failed(format!("{left}; writes fail when the disk is full"))
    } else {
        FREE_SPACE.ok(left).on_terminal(format!("{} on the store's file system", bytes(free_bytes as f64)))
    }
}

/// Checks that the node is a member of a space.
pub(crate) fn charter(space: &Space) -> Check {
    match (space.state, space.role) {
        (JoinState::Joined, Some(role)) => {
            CHARTER.ok(format!("{role} of {}, one of {}", space.name, counted(space.members, "member")))
        }
        (JoinState::Joined, None) => {
            CHARTER.failed(format!("this node no longer has a role in {}", space.name))
        }
        (JoinState::Joining, _) => CHARTER.failed(match &space.join_refused {
            Some(how) if space.is_revoked() => format!("this node's membership in {} was {how}", space.name),
            Some(reason) => {
                format!("not yet a member of {}: the join was refused: {reason}", space.name)
            }
            None => format!("not yet a member of {}: no member has approved the join", space.name),
        }),
    }
}

/// Checks connections, members and their versions.
pub(super) fn peer_checks(status: &Status, spaces: &[(&Space, MemberList)], peers: &PeerList) -> Vec<Check> {
    let mut checks = vec![connections(spaces, peers)];
    checks.extend(strangers(spaces, peers));
    match spaces {
        [] => {}
        [(space, list)] => checks.extend(members(space, list)),
        several => checks.extend(hosts(several)),
    }
    let in_all =
        |check: Check| Check { command: check.command.as_deref().map(|line| in_space(line, "*")), ..check };
    checks.extend(versions(status, spaces).map(|check| if spaces.len() > 1 { in_all(check) } else { check }));
    checks
}

/// Warns of connected peers that share no space with this node. Usually each host has created its own space.
fn strangers(spaces: &[(&Space, MemberList)], peers: &PeerList) -> Option<Check> {
    let members: BTreeSet<_> =
        spaces.iter().flat_map(|(_, list)| &list.items).map(|member| &member.key).collect();
    let found: Vec<_> =
        peers.items.iter().filter(|peer| peer.connected && !members.contains(&peer.key)).collect();
    let places = named(found.iter().map(|peer| peer.address.clone().unwrap_or_else(|| peer.peer_id.clone())));
    let count = counted(found.len() as u64, "connected peer");
    let check = PEERS.warning(format!("this node shares no space with {count}: {places}"));
    (!found.is_empty()).then(|| check.with_fix("starling space list, on each host: the IDs must match"))
}

fn others(list: &MemberList) -> impl Iterator<Item = &Member> {
    list.items.iter().filter(|member| member.state != MemberState::Own)
}

/// Whether a member announces a relay, which it does after finding that it cannot be dialled.
fn is_behind_nat(member: &Member) -> bool {
    member.addresses.iter().any(|address| address.ends_with("/p2p-circuit"))
}

/// Checks the number of connections against the number of reachable members.
fn connections(spaces: &[(&Space, MemberList)], peers: &PeerList) -> Check {
    let here = |member: &&Member| {
        matches!(member.state, MemberState::Alive | MemberState::Suspect) && !is_behind_nat(member)
    };
    let keys = |filter: fn(&&Member) -> bool| -> BTreeSet<&str> {
        spaces
            .iter()
            .flat_map(|(_, list)| others(list).filter(filter).map(|member| member.key.as_str()))
            .collect()
    };
    let all = keys(|_| true);
    let alive = keys(here).len();
    // Peers that share no space with this node replicate nothing, so they do not count.
    let shares = |key: &str| all.is_empty() || all.contains(key);
    let connected = peers.items.iter().filter(|peer| peer.connected && shares(&peer.key)).count();
    let blocked: Vec<_> = peers.items.iter().filter(|peer| peer.blocked.is_some()).collect();
    let beside = match blocked.len() {
        0 => String::new(),
        count => format!("; {} blocked", counted(count as u64, "peer")),
    };
    // If this node has blocked a peer, suggest unblocking it instead of adding an address.
    let suggest_unblock = |check: Check| match blocked.first() {
        Some(peer) => check.with_fix(suggest("peers unblock").operand(&peer.peer_id).to_string()),
        None => check,
    };
    let indirect =
        match keys(|member| member.state == MemberState::Alive && is_behind_nat(member) && !member.connected)
            .len()
        {
            0 => String::new(),
            count => format!("; {count} behind NAT, reached through other members"),
        };
    let text =
        format!("{connected} of {} connected{indirect}{beside}", counted(all.len() as u64, "other member"));
    if all.is_empty() {
        return PEERS.ok(format!("{connected} connected; this node's spaces have no other members{beside}"));
    }
    if connected == 0 {
        return suggest_unblock(
            PEERS.failed(format!("{text}: writes on this node are not being replicated")),
        );
    }
    if connected < alive.min(DEGREE) / 2 {
        return suggest_unblock(
            PEERS.warning(format!(
                "{text}, although {alive} are alive: below the target number of connections"
            )),
        );
    }
    PEERS.ok(text)
}

/// Checks the members of several spaces, each once. A host is away only if it is alive in none of them.
fn hosts(spaces: &[(&Space, MemberList)]) -> Vec<Check> {
    let mut all = Vec::from_iter(
        spaces.iter().flat_map(|(space, list)| others(list).map(move |member| (*space, member))),
    );
    // Of a host's entries, the one with the best state is kept, and among those one that is out of sync.
    all.sort_by_key(|(_, member)| (&member.name, &member.key, member.state, member.in_sync != Some(false)));
    all.dedup_by_key(|(_, member)| member.key.clone());
    let items = all.iter().map(|(_, member)| (*member).clone()).collect();
    let mut checks = check_members(&counted(spaces.len() as u64, "space"), &MemberList { items, has: None });
    let apart =
        all.iter().find(|(_, member)| member.state == MemberState::Alive && member.in_sync == Some(false));
    // The warning about members that are out of sync comes last. With several spaces, its command must name one.
    if let Some((check, (space, member))) = checks.last_mut().zip(apart) {
        check.command = Some(format!("starling compare {:.12} --space {:.12}", member.key, space.id));
    }
    checks
}

fn members(space: &Space, list: &MemberList) -> Vec<Check> {
    check_members(&space.name, list)
}

fn check_members(place: &str, list: &MemberList) -> Vec<Check> {
    let apart: Vec<_> = others(list)
        .filter(|member| member.state == MemberState::Alive && member.in_sync == Some(false))
        .collect();
    let mut checks = Vec::new();
    for (state, words) in
        [(MemberState::Away, "away"), (MemberState::Suspect, "suspect"), (MemberState::Left, "shut down")]
    {
        // A written-off member is one that an admin has declared lost, so its absence is expected.
        let absent = others(list).filter(|member| member.state == state && !is_written_off(member));
        let named = named(absent.map(|member| match member.since_ms {
            Some(since) => format!("{} for {}", member.name, age(since)),
            None => member.name.clone(),
        }));
        checks.extend((!named.is_empty()).then(|| MEMBERS.warning(format!("{place}: {words}: {named}"))));
    }
    if !apart.is_empty() {
        let named = named(apart.iter().map(|member| match member.age_ms {
            Some(heard) => format!("{} (last seen {} ago)", member.name, age(heard)),
            None => member.name.clone(),
        }));
        // Suggest keys, not names: other members choose their names, which could contain shell syntax.
        let keys: Vec<_> = apart.iter().take(NAMES_MAX).map(|member| format!("{:.12}", member.key)).collect();
        checks.push(
            MEMBERS
                .warning(format!("{place}: out of sync at the last heartbeat: {named}"))
                .with_fix(format!("starling compare {}", keys.join(" "))),
        );
    }
    if checks.is_empty() && others(list).next().is_some() {
        let is_unknown = |member: &&Member| member.state == MemberState::Alive && member.in_sync.is_none();
        let sync = match others(list).filter(is_unknown).count() {
            0 => "all live members are in sync".to_owned(),
            count => {
                format!("none is known to be out of sync ({count} not heard from since the last change)")
            }
        };
        checks.push(MEMBERS.ok(format!("{place}: no member is away, and {sync}")));
    }
    checks
}

fn versions(status: &Status, spaces: &[(&Space, MemberList)]) -> Option<Check> {
    let with_version =
        || spaces.iter().flat_map(|(_, list)| others(list)).filter(|member| member.version.is_some());
    with_version().next()?;
    let other: BTreeSet<_> = with_version()
        .filter(|member| member.version.as_deref() != Some(&status.version))
        .map(|member| format!("{} {}", member.name, member.version.as_deref().unwrap_or_default()))
        .collect();
    Some(if other.is_empty() {
        VERSIONS.ok(format!("all known members run {}", status.version))
    } else {
        VERSIONS.warning(format!(
            "this node runs {}, others run: {}; upgrade the older ones",
            status.version,
            named(other)
        ))
    })
}

fn named(names: impl IntoIterator<Item = String>) -> String {
    let mut names: Vec<String> = names.into_iter().collect();
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    let mut text = names.join(", ");
    if more > 0 {
        text += &format!(" and {more} more");
    }
    text
}

/// Addresses of members that are not connected.
pub(super) fn unconnected(spaces: &[(&Space, MemberList)], peers: &PeerList) -> Vec<Target> {
    let connected = |key: &str| peers.items.iter().any(|peer| peer.connected && peer.key == key);
    // Sites reuse private addresses. Skip those at which this node or a neighbour would respond instead.
    let here = spaces.iter().flat_map(|(_, list)| &list.items);
    let here = here.filter(|member| member.state == MemberState::Own || connected(&member.key));
    let taken: BTreeSet<&String> = here.flat_map(|member| &member.addresses).collect();
    let mut seen = BTreeSet::new();
    let mut targets = Vec::new();
    for member in spaces.iter().flat_map(|(_, list)| others(list)).filter(|member| !is_behind_nat(member)) {
        // A member that has left is not expected to respond, nor is one that a leaf does not follow.
        let is_expected = ![MemberState::Left, MemberState::Unknown].contains(&member.state);
        if connected(&member.key) || !is_expected || !seen.insert(member.key.as_str()) {
            continue;
        }
        let addresses = member.addresses.iter().filter(|text| !taken.contains(text));
        let of_member = addresses.filter_map(|text| join_targets(text).ok()).flatten();
        targets.extend(
            of_member.filter(Target::is_tcp).take(ADDRESSES_MAX).map(|target| target.of(&member.name)),
        );
    }
    targets
}

/// Reports the node's own failed dials, in place of probes that could not pass its proxy.
/// `silent` is the severity of an unreachable address. It is `Failed` if no peer is connected, and only then are
/// addresses other than seeds reported.
pub(super) fn dials_through_proxy(network: &Network, silent: State) -> Vec<Check> {
    let proxy = network.proxy.as_deref().unwrap_or_default();
    let note = format!(
        "the node dials through {proxy}; to probe addresses that way, give `doctor` the same STARLING_PROXY"
    );
    let failed = network.dial_failures.iter().filter(|dial| dial.seed || silent == State::Failed);
    std::iter::once(SEED.ok(note)).chain(failed.map(|dial| SEED.found(silent, failed_dial(dial)))).collect()
}

/// Describes a dial that the node reports as failed.
pub(super) fn failed_dial(dial: &DialFailure) -> String {
    format!("{} (the node's dial {} ago)", dial.reason, age(dial.age_ms))
}

/// Converts the node's warnings to checks, except those that an existing check already reports.
pub(super) fn warnings(status: &Status, checks: &[Check]) -> Vec<Check> {
    let covered: &[(&str, &str)] = &[
        ("low-room", FREE_SPACE.code),
        ("no-room", FREE_SPACE.code),
        ("not-joined", CHARTER.code),
        ("no-peers", PEERS.code),
        ("members-away", MEMBERS.code),
        ("behind", MEMBERS.code),
        ("versions", VERSIONS.code),
    ];
    let found = |code: &str| {
        let by = covered.iter().find(|(warning, _)| *warning == code).map(|(_, check)| *check);
        checks.iter().any(|check| check.state != State::Ok && Some(check.check.as_str()) == by)
    };
    status.warnings.iter().filter(|warning| !found(&warning.code)).map(warning_check).collect()
}

/// Reports one of the node's warnings as a check.
pub(super) fn warning_check(warning: &starling_api::status::Warning) -> Check {
    let state = if Severity::of(&warning.code).fails_doctor() { State::Failed } else { State::Warning };
    let condition =
        crate::fleet::progress::condition(warning).map(|text| format!(". {text}")).unwrap_or_default();
    Check::new(&warning.code, state, format!("{}{condition}", warning.message)).with_fix(next_step(warning))
}

/// Returns a warning's command, unless that would send the operator back to `doctor`.
fn next_step(warning: &starling_api::status::Warning) -> &str {
    match warning.command.as_str() {
        "starling doctor" => "starling peers",
        command => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_api::peer::{Blocked, Peer};
    use starling_api::space::Role;

    fn space(state: JoinState, role: Option<Role>) -> Space {
        let json = serde_json::json!({
            "id": "00", "name": "shop", "state": state, "documents": 0, "changes": 0, "members": 3
        });
        Space { role, ..serde_json::from_value(json).unwrap() }
    }

    fn member(name: &str, state: MemberState) -> Member {
        let json = serde_json::json!({ "name": name, "key": name, "role": "writer", "state": state });
        serde_json::from_value(json).unwrap()
    }

    fn peer(name: &str) -> Peer {
        serde_json::from_value(serde_json::json!({ "key": name, "peer_id": name, "connected": true }))
            .unwrap()
    }

    fn list(members: Vec<Member>) -> MemberList {
        MemberList { items: members, has: None }
    }

    #[test]
    fn a_node_without_connections_is_wrong_only_where_there_are_others() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let own = member("a", MemberState::Own);
        let alone = [(&joined, list(vec![own.clone()]))];
        assert_eq!(connections(&alone, &PeerList::default()).state, State::Ok);
        let shared = [(&joined, list(vec![own, member("b", MemberState::Away)]))];
        let check = connections(&shared, &PeerList::default());
        assert_eq!((check.state, check.command.as_deref()), (State::Failed, Some("starling peers add HOST")));
        let cut_off = Peer { connected: false, blocked: Some(Blocked { left_ms: None }), ..peer("b") };
        let check = connections(&shared, &PeerList { items: vec![cut_off] });
        assert_eq!(
            (check.state, check.command.as_deref()),
            (State::Failed, Some("starling peers unblock b"))
        );
        let connected = PeerList { items: vec![peer("b")] };
        assert_eq!(connections(&shared, &connected).state, State::Ok);
        let stranger = connections(&shared, &PeerList { items: vec![peer("of another space")] });
        assert_eq!(stranger.state, State::Failed, "{stranger:?}");
    }

    #[test]
    fn members_behind_nat_are_neither_missed_nor_probed() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let addresses = ["/dns/hub/tcp/1/p2p/hub/p2p-circuit", "/ip4/192.168.1.2/tcp/1"].map(str::to_owned);
        let state = |n| if n == 29 { MemberState::Away } else { MemberState::Alive };
        let shop = |n| Member { addresses: addresses.to_vec(), ..member(&format!("s{n}"), state(n)) };
        let fleet = [(&joined, list((0..30).map(shop).chain([member("hub", MemberState::Alive)]).collect()))];
        let peers = PeerList { items: vec![peer("hub")] };
        let check = connections(&fleet, &peers);
        assert!(check.state == State::Ok && check.message.contains("29 behind NAT"), "{check:?}");
        assert_eq!(unconnected(&fleet, &peers), []);
    }

    #[test]
    fn an_address_that_another_site_uses_too_is_not_probed() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let at = |name, state, host| Member {
            addresses: vec![format!("/ip4/192.168.1.{host}/tcp/1")],
            ..member(name, state)
        };
        let here = [at("own", MemberState::Own, 2), at("till", MemberState::Alive, 3)];
        let away = [("x", 2), ("y", 3), ("z", 4)].map(|(name, host)| at(name, MemberState::Away, host));
        let fleet = [(&joined, list(here.into_iter().chain(away).collect()))];
        let probed = unconnected(&fleet, &PeerList { items: vec![peer("till")] });
        assert_eq!(Vec::from_iter(probed.iter().map(|target| target.name.as_deref())), [Some("z")]);
    }

    #[test]
    fn a_thin_mesh_is_warned_of() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let names: Vec<_> = (0..20).map(|number| format!("n{number}")).collect();
        let many = [(&joined, list(names.iter().map(|name| member(name, MemberState::Alive)).collect()))];
        let connected =
            |count: usize| PeerList { items: names.iter().take(count).map(|name| peer(name)).collect() };
        assert_eq!(connections(&many, &connected(5)).state, State::Warning);
        assert_eq!(connections(&many, &connected(6)).state, State::Ok);
    }

    #[test]
    fn who_is_away_who_differs_and_who_runs_another_version_is_named() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let mut apart = member("late", MemberState::Alive);
        apart.in_sync = Some(false);
        apart.version = Some("0.0.9".to_owned());
        apart.key = "5a40e7a34d8a2152".to_owned();
        let list = list(vec![member("gone", MemberState::Away), apart]);
        let found = members(&joined, &list);
        assert!(found.iter().all(|check| check.state == State::Warning), "{found:?}");
        assert!(found[0].message.contains("gone") && found[1].message.contains("late"), "{found:?}");
        assert_eq!(found[1].command.as_deref(), Some("starling compare 5a40e7a34d8a"));
        let status = status("0.1.0", Vec::new());
        let check = versions(&status, &[(&joined, list)]).unwrap();
        assert_eq!(check.state, State::Warning);
        assert!(check.message.contains("late 0.0.9"), "{check:?}");
    }

    #[test]
    fn a_stopped_member_is_not_reported_as_in_sync() {
        let joined = space(JoinState::Joined, Some(Role::Writer));
        let mut left = member("b", MemberState::Left);
        left.in_sync = Some(false);
        let found = members(&joined, &list(vec![left]));
        assert_eq!(found[0].message, "shop: no member is away, and all live members are in sync");
    }

    fn status(version: &str, warnings: Vec<starling_api::status::Warning>) -> Status {
        let json = serde_json::json!({
            "name": "a", "version": version, "key": "k", "peer_id": "p", "listen": [], "spaces": [],
            "peers": 0, "store": { "bytes": 1, "position": "s-1" }, "started": "t", "uptime_ms": 1
        });
        Status { warnings, ..serde_json::from_value(json).unwrap() }
    }

    #[test]
    fn a_join_that_waits_or_was_refused_is_wrong() {
        assert_eq!(charter(&space(JoinState::Joined, Some(Role::Admin))).state, State::Ok);
        assert_eq!(charter(&space(JoinState::Joined, None)).state, State::Failed);
        let mut refused = space(JoinState::Joining, None);
        assert!(charter(&refused).message.contains("approved"));
        refused.join_refused = Some("the invite is used up".to_owned());
        let check = charter(&refused);
        assert!(check.state == State::Failed && check.message.contains("used up"), "{check:?}");
    }

    #[test]
    fn a_new_key_gets_the_ticket_hint_from_the_node() {
        let mut warning = NOT_JOINED.warn("its key is not among them");
        warning.command = "starling join TICKET".to_owned();
        let mut status = status("0.1.0", vec![warning]);
        status.spaces = vec![space(JoinState::Joining, None), space(JoinState::Joined, Some(Role::Admin))];
        status.spaces[0].name = "other".to_owned();
        let checks = local_checks(&status);
        let charters: Vec<_> = checks.iter().filter(|check| check.check == CHARTER.code).collect();
        assert_eq!(charters.iter().map(|check| check.state).collect::<Vec<_>>(), [State::Ok, State::Failed]);
        assert_eq!(charters[1].message, "its key is not among them");
        assert_eq!(charters[1].command.as_deref(), Some("starling join TICKET"));
        assert!(warnings(&status, &checks).is_empty(), "it is told once");
    }

    #[test]
    fn doctor_does_not_suggest_itself() {
        let check = warning_check(&NOT_JOINED.warn("no member could be reached yet"));
        assert_eq!(check.command.as_deref(), Some("starling peers"));
    }

    #[test]
    fn a_node_warning_is_reported_once() {
        let warning = |code: &str| -> starling_api::status::Warning {
            let json = serde_json::json!({ "code": code, "message": "m", "why": "w", "command": "c" });
            serde_json::from_value(json).unwrap()
        };
        let status = status("0.1.0", vec![warning("no-peers"), warning("diverged"), warning("clock")]);
        let found_checks = warnings(&status, &[PEERS.failed("x")]);
        let found_checks: Vec<_> =
            found_checks.iter().map(|check| (check.check.as_str(), check.state)).collect();
        assert_eq!(found_checks, [("diverged", State::Failed), ("clock", State::Warning)]);
        assert_eq!(warnings(&status, &[PEERS.ok("x")]).len(), 3);
    }

    #[test]
    fn low_free_space_fails_the_check() {
        assert_eq!(free_space(FREE_BYTES_MIN).state, State::Ok);
        assert_eq!(free_space(FREE_BYTES_MIN - 1).state, State::Failed);
    }
}
