use starling_crdt::base::id::{AuthorKey, Position, SpaceId, StoreId};
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Admitted, Member};

use super::*;

pub(crate) fn member(number: u8, name: &str) -> MemberReport {
    MemberReport {
        is_ephemeral: false,
        member: Member {
            key: AuthorKey([number; 32]),
            name: None,
            rights: Vec::new(),
            admitted: Admitted::Founder,
            since: WallTime(0),
        },
        name: Some(name.to_owned()),
        this_node: false,
        state: Some(State::Alive),
        since: Some(Duration::from_secs(3_600)),
        reason: None,
        last_word: Some(LastHeartbeat {
            age: Duration::from_secs(11),
            name: name.to_owned(),
            version: "1.0.0".to_owned(),
            addresses: Vec::new(),
            documents: 5,
            changes: 7,
            own_documents: 5,
            own_changes: 7,
            in_sync: true,
        }),
        connected: true,
        round_trip: None,
        clock_offset_ms: Some(3),
    }
}

pub(crate) fn space(members: Vec<MemberReport>) -> SpaceSnapshot {
    let membership = Some(member(1, "own").member);
    let report = SpaceReport {
        id: SpaceId([1; 32]),
        name: "shop".to_owned(),
        created: WallTime(0),
        founders: Vec::new(),
        membership,
        has_ticket: true,
        join_refused: None,
        members: members.len(),
        documents: 5,
        changes: 7,
        uncut_changes: 7,
        bytes: 700,
        bytes_max: None,
        fingerprint: 0,
        release_min: starling_crdt::base::feature::Release::CURRENT,
        large: BTreeMap::new(),
    };
    SpaceSnapshot {
        lags: BTreeMap::new(),
        report,
        members,
        quarantine: QuarantineCounts::default(),
        large: BTreeMap::new(),
        invalid_patterns: Vec::new(),
        breaking_rules: (0, Vec::new()),
        is_counting_conflicts: false,
        unsafe_names: Vec::new(),
        conflicted: 0,
        long: Vec::new(),
        recovery: RecoverySnapshot::default(),
    }
}

pub(super) fn node_snapshot(spaces: Vec<SpaceSnapshot>) -> NodeSnapshot {
    let status = Status {
        key: AuthorKey([1; 32]),
        name: "own".to_owned(),
        addresses: Vec::new(),
        spaces: Vec::new(),
        peers: 1,
        position: Position { store: StoreId([1; 16]), commit: 1 },
        orphans: 0,
        built: Built::default(),
        has_twin: false,
    };
    NodeSnapshot {
        bad_secrets: Vec::new(),
        token_warnings: Vec::new(),
        certificate: None,
        status,
        spaces,
        free_bytes: Some(FREE_LOW_BYTES),
        store_fault: None,
        busy: None,
        network: Default::default(),
        documents_short: None,
        duplicate_peer: None,
        turned_away: None,
        slow_peer: None,
        slow_watch: None,
        erase_pending: false,
        first_syncs: Vec::new(),
        lost_spaces: 0,
        memory_shortage: None,
        built: Built { bytes: 3 << 20, ..Built::default() },
        version: "1.0.0",
        time: PLAUSIBLE_TIME_MIN,
    }
}

/// Returns the code and message of each warning.
fn messages(node_snapshot: &NodeSnapshot) -> Vec<(String, String)> {
    node_snapshot.warnings().into_iter().map(|warning| (warning.code, warning.message)).collect()
}

fn codes(node_snapshot: &NodeSnapshot) -> Vec<String> {
    messages(node_snapshot).into_iter().map(|(code, _)| code).collect()
}

#[test]
fn a_node_that_is_well_warns_of_nothing() {
    assert_eq!(codes(&node_snapshot(vec![space(vec![member(2, "ship")])])), Vec::<String>::new());
    assert_eq!(codes(&node_snapshot(Vec::new())), Vec::<String>::new());
}

#[test]
fn low_disk_space_warns_and_escalates() {
    let code = |free_bytes| codes(&NodeSnapshot { free_bytes, ..node_snapshot(Vec::new()) });
    assert_eq!(code(Some(FREE_LOW_BYTES - 1)), ["low-room"]);
    assert_eq!(code(Some(FREE_CRITICAL_BYTES)), ["low-room"]);
    assert_eq!(code(Some(0)), ["no-room"]);
    assert_eq!(code(None), Vec::<String>::new());
    let free_bytes = Some(100 * 1024 * 1024);
    assert!(messages(&NodeSnapshot { free_bytes, ..node_snapshot(Vec::new()) })[0].1.starts_with("100 MiB"));
}

#[test]
fn a_quota_is_warned_of_at_nine_tenths_and_when_it_is_used_up() {
    let mut filling = node_snapshot(vec![space(vec![member(2, "ship")])]);
    let mut warnings_at = |bytes| {
        filling.spaces[0].report.bytes = bytes;
        filling.spaces[0].report.bytes_max = Some(10 << 20);
        messages(&filling)
    };
    assert_eq!(warnings_at(9 * (1 << 20) - 1), []);
    assert_eq!(warnings_at(9 << 20)[0].0, "space-filling");
    let full = ("space-full", "\"shop\" uses 11.0 MiB of its 10.0 MiB quota");
    assert_eq!(warnings_at(11 << 20), [(full.0.to_owned(), full.1.to_owned())]);
}

#[test]
fn a_reached_limit_warns_for_a_while() {
    let refused = |ago| {
        let busy = Some((ago, "256 watches are open already".to_owned()));
        messages(&NodeSnapshot { busy, ..node_snapshot(Vec::new()) })
    };
    let message = "a request was refused 12 s ago: 256 watches are open already".to_owned();
    assert_eq!(refused(Duration::from_secs(12)), [("busy".to_owned(), message)]);
    assert_eq!(refused(EVENT_WARNING_TIME + Duration::from_millis(1)), []);
}

#[test]
fn slow_peers_and_watches_warn_for_a_while() {
    let slow = |ago| {
        let slow_peer = Some((ago, AuthorKey([2; 32])));
        let spaces = vec![space(vec![member(2, "ship")])];
        messages(&NodeSnapshot { slow_peer, slow_watch: Some(ago), ..node_snapshot(spaces) })
    };
    let message = [
        ("slow-peer", "gossip to ship was dropped 3 s ago because the peer is too slow"),
        ("slow-watch", "a watch fell behind 3 s ago and resumed from the store"),
    ];
    assert_eq!(
        slow(Duration::from_secs(3)),
        message.map(|(code, message)| (code.to_owned(), message.to_owned()))
    );
    assert_eq!(slow(EVENT_WARNING_TIME + Duration::from_millis(1)), []);
}

#[test]
fn a_too_small_document_cache_warns_for_a_while() {
    let short = |ago| messages(&NodeSnapshot { documents_short: Some(ago), ..node_snapshot(Vec::new()) });
    let (code, message) = short(Duration::from_secs(1)).remove(0);
    assert!(code == "documents-memory" && message.ends_with("the cache uses 3.0 MiB"), "{message}");
    assert_eq!(short(EVENT_WARNING_TIME + Duration::from_millis(1)), []);
}

#[test]
fn large_documents_are_named_the_largest_first() {
    let name = |text: &str| DocumentName::new(text).expect("a sound name");
    let mut crowded = node_snapshot(vec![space(vec![member(2, "ship")])]);
    crowded.spaces[0].large = [("b", 5_001), ("a b'c", 7_000), ("c", 6_000), ("d", 5_500)]
        .map(|(text, objects)| (name(text), objects))
        .into();
    let message = "documents in \"shop\" with more than 5000 maps, lists and texts: \"a b'c\" (7000), \"c\" (6000), \"d\" (5500) and 1 more";
    assert_eq!(messages(&crowded), [("large-document".to_owned(), message.to_owned())]);
    assert_eq!(
        crowded.warnings()[0].command,
        "starling history 'a b'\\''c'",
        "for a shell, whatever its name"
    );
}

#[test]
fn a_twin_is_warned_of_before_what_follows_from_it() {
    let mut twin = node_snapshot(vec![space(vec![member(1, "own"), member(2, "ship")])]);
    twin.status.has_twin = true;
    twin.status.peers = 0;
    assert_eq!(codes(&twin), ["same-identity", "no-peers"]);
    assert!(messages(&twin)[0].1.contains("keep both data directories"), "{:?}", messages(&twin));
}

#[test]
fn a_duplicate_identity_is_reported_by_its_peers_and_by_the_rejected_process() {
    let meets = |key, ago| {
        let duplicate_peer = Some((ago, (AuthorKey([key; 32]), "/ip4/10.0.0.4/tcp/9".to_owned())));
        messages(&NodeSnapshot { duplicate_peer, ..node_snapshot(vec![space(vec![member(2, "ship")])]) })
    };
    let (code, message) = meets(2, EVENT_WARNING_TIME).remove(0);
    assert!(code == "same-identity" && message.starts_with("ship was running twice "), "{message}");
    assert!(message.contains("at /ip4/10.0.0.4/tcp/9; stop one copy and keep both"), "{message}");
    assert!(
        meets(3, EVENT_WARNING_TIME)[0].1.starts_with("03030303 was running twice"),
        "whoever is no member"
    );
    assert_eq!(meets(2, EVENT_WARNING_TIME + Duration::from_millis(1)), []);
    let turned_away = Some((Duration::from_secs(2), AuthorKey([2; 32])));
    let (code, message) =
        messages(&NodeSnapshot { turned_away, ..node_snapshot(vec![space(vec![member(2, "ship")])]) })
            .remove(0);
    assert!(code == "turned-away" && message.starts_with("ship closes every connection"), "{message}");
}

#[test]
fn a_store_fault_warns_for_a_while() {
    let fault = |ago| codes(&NodeSnapshot { store_fault: Some(ago), ..node_snapshot(Vec::new()) });
    assert_eq!(fault(EVENT_WARNING_TIME), ["store-fault"]);
    assert_eq!(fault(EVENT_WARNING_TIME + Duration::from_millis(1)), Vec::<String>::new());
}

#[test]
fn a_node_without_peers_is_warned_of_where_others_belong() {
    let mut alone = node_snapshot(vec![space(vec![member(1, "own"), member(2, "ship")])]);
    alone.status.peers = 0;
    assert_eq!(codes(&alone), ["no-peers"]);
    alone.spaces[0].report.members = 1;
    assert_eq!(codes(&alone), Vec::<String>::new());
}

#[test]
fn a_pending_join_reports_the_reason() {
    let mut waits = node_snapshot(vec![space(Vec::new())]);
    waits.spaces[0].report.membership = None;
    assert!(messages(&waits)[0].1.contains("no member could be reached yet; if an address is missing"));
    assert_eq!(waits.warnings()[0].command, "starling doctor");
    waits.spaces[0].report.join_refused = Some("the invite is used up".to_owned());
    let refused = waits.warnings().remove(0);
    assert!(refused.message.contains("refused: the invite is used up; "), "{}", refused.message);
    assert_eq!(refused.command, "starling id", "another address does not help");
}

#[test]
fn a_store_under_a_new_key_needs_a_ticket_even_with_peers() {
    let mut strange = node_snapshot(vec![space(vec![member(2, "ship")])]);
    strange.spaces[0].report.membership = None;
    strange.spaces[0].report.has_ticket = false;
    let warning = strange.warnings().remove(0);
    assert_eq!((warning.code.as_str(), warning.command.as_str()), ("not-joined", "starling id"));
    assert!(warning.message.contains("ask an admin for a ticket"), "{}", warning.message);
}

#[test]
fn quarantine_and_fork_warnings_are_sorted_by_severity() {
    let mut found = node_snapshot(vec![space(vec![member(2, "ship")])]);
    found.spaces[0].quarantine = QuarantineCounts { quarantined: 1_000, diverged: 1, forks: 1 };
    let shown = messages(&found);
    assert_eq!(
        shown.iter().map(|(code, _)| code.as_str()).collect::<Vec<_>>(),
        ["diverged", "fork", "quarantine"]
    );
    assert_eq!(shown[1].1, "1 fork detected in \"shop\"");
    assert_eq!(shown[2].1, "999 or more changes quarantined in \"shop\"", "no more were counted");
    found.spaces[0].quarantine = QuarantineCounts { quarantined: 2, diverged: 2, forks: 0 };
    assert_eq!(codes(&found), ["diverged"]);
}

#[test]
fn a_node_is_behind_if_an_old_enough_heartbeat_reports_more_changes() {
    let behind = |age: u64, changes: u64, state| {
        let mut ship = member(2, "ship");
        ship.state = Some(state);
        let heartbeat = ship.last_word.as_mut().expect("a word");
        heartbeat.age = Duration::from_secs(age);
        heartbeat.changes = changes;
        node_snapshot(vec![space(vec![ship, member(3, "dock")])])
    };
    let warned = behind(10, 9, State::Alive).warnings();
    assert_eq!(
        (warned[0].code.as_str(), warned[0].command.as_str()),
        ("behind", "starling compare 020202020202")
    );
    assert!(warned[0].message.starts_with("ship reported 10 s ago that it has 2 more changes in \"shop\""));
    assert_eq!(codes(&behind(9, 9, State::Alive)), Vec::<String>::new(), "it may be under way");
    assert_eq!(codes(&behind(60, 7, State::Alive)), Vec::<String>::new());
    assert_eq!(codes(&behind(60, 9, State::Suspect)), Vec::<String>::new(), "nobody to catch up from");
}

#[test]
fn members_that_are_away_for_long_are_named_a_few_of_them() {
    let away = |number, minutes: u64| MemberReport {
        state: Some(State::Away),
        since: Some(Duration::from_secs(60 * minutes)),
        ..member(number, &format!("m{number}"))
    };
    let long = node_snapshot(vec![space((1..=5).map(|number| away(number, 6)).collect())]);
    assert_eq!(messages(&long)[0].1, "5 of 5 members of \"shop\" are away: m1, m2, m3 and 2 more");
    let short = node_snapshot(vec![space(vec![away(1, 4)])]);
    assert_eq!(codes(&short), Vec::<String>::new());
}

#[test]
fn clocks_and_versions_that_differ_are_named() {
    let mut ship = member(2, "ship");
    ship.clock_offset_ms = Some(-90_000);
    ship.last_word.as_mut().expect("a word").version = "0.9.0".to_owned();
    let found = messages(&node_snapshot(vec![space(vec![ship, member(3, "dock")])]));
    assert_eq!(
        found[0],
        (
            "clock".to_owned(),
            "the clock of ship was 1 min 30 s behind this node's when last seen 11 s ago".to_owned()
        )
    );
    assert_eq!(found[1].1, "this node runs 1.0.0, in \"shop\" others run: ship 0.9.0");
}

#[test]
fn a_clock_in_1970_is_reported_without_any_peer() {
    assert_eq!(
        codes(&NodeSnapshot { time: WallTime(100_000), ..node_snapshot(Vec::new()) }),
        ["clock-unset"]
    );
}

#[test]
fn a_host_in_many_spaces_raises_each_warning_once() {
    let site = |number: u8| {
        let hub = MemberReport {
            state: Some(State::Away),
            since: Some(Duration::from_secs(600)),
            ..member(200, "hub-2")
        };
        let mut site =
            SpaceSnapshot { conflicted: 1, ..space(vec![hub, member(number, "shop"), member(201, "slow")]) };
        site.report.id.0[0] = number;
        site.lags.insert(AuthorKey([201; 32]), Duration::from_secs(100 + u64::from(number)));
        site
    };
    let node = node_snapshot((2..50).map(site).collect());
    let conflicts = node.warnings().into_iter().filter(|warning| warning.code == "conflicts");
    assert_eq!(Vec::from_iter(conflicts.map(|warning| warning.spaces.len())), [1, 1, 1, 1, 44]);
    let found = messages(&node);
    let of = |code: &str| {
        Vec::from_iter(found.iter().filter(|found| found.0 == code).map(|found| found.1.as_str()))
    };
    assert!(
        matches!(of("members-away")[..], [one] if one.starts_with("1 of ") && one.ends_with("spaces are away: hub-2"))
    );
    assert!(matches!(of("falling-behind")[..], [one] if one.matches("slow in").count() == 1));
    assert!(
        matches!(of("conflicts")[..], [_, _, _, _, last] if last.ends_with("43 more warnings of this kind"))
    );
}
