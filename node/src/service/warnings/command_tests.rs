//! Raises every kind of warning, and checks that its command can be pasted.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use starling_crdt::base::id::{SpaceId, StatementId};
use starling_crdt::charter::{Label, Prefix, Right, Role, Struck};
use starling_crdt::replica::WaitReason;
use starling_crdt::replica::{Affected, IncidentKind};
use starling_testkit::mesh::Mesh;

use super::tests::{member, node_snapshot, space};
use super::*;
use crate::network::FailingSync;

/// A document name that looks like an option, and that a shell would split and expand.
const AWKWARD: &str = "-a b'$c*";

/// The subcommands that need no space.
const NODE_COMMANDS: [&str; 8] = ["compact", "config", "doctor", "id", "peers", "token", "top", "verify"];

/// The suggested subcommands that take a space pattern.
const PATTERN_COMMANDS: [&str; 3] = ["charter", "dismiss", "members"];

const OWN: AuthorKey = AuthorKey([1; 32]);
const SHIP: AuthorKey = AuthorKey([2; 32]);

/// Reports that only a replica can create: a prune, a pending erasure, a long document and an incident.
fn replica_reports() -> (RecoverySnapshot, Vec<LongDocument>) {
    let mut mesh = Mesh::new(2, 1);
    let id = mesh.shared_space();
    (0..600).for_each(|count| _ = mesh.set(0, id, "long", "/n", &count.to_string()));
    mesh.run(Duration::from_secs(10));
    let long = mesh.nodes[0].reader.long_documents(id, mesh.clock().wall).expect("a readable store");
    mesh.set_retention(id, [10, 100], &[0]);
    mesh.run(Duration::from_secs(300));
    mesh.partition(&[0], &[1]);
    mesh.erase(0, id, "long");
    let retention = mesh.retention(0, id);
    mesh.put(1, id, "unsent", "{}");
    mesh.revoke(0, id, 1).expect("a revocation");
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    (RecoverySnapshot { report: mesh.recovery(1, id), retention, ..RecoverySnapshot::default() }, long)
}

/// Members that are ahead, away, on an old version or on a wrong clock.
fn troubled_members() -> Vec<MemberReport> {
    let mut ship = MemberReport { clock_offset_ms: Some(900_000), ..member(2, AWKWARD) };
    ship.member.rights.push(Right { role: Role::Writer, prefix: None });
    let heartbeat = ship.last_word.as_mut().expect("a heartbeat");
    heartbeat.changes += 1;
    heartbeat.version = "0.1.0".to_owned();
    vec![ship, MemberReport { state: Some(State::Away), ..member(3, "dock") }]
}

/// One space for each incident, with everything else wrong in it too.
fn troubled_spaces() -> Vec<SpaceSnapshot> {
    let (recovery, mut long) = replica_reports();
    let document = DocumentName::new(AWKWARD).expect("a name");
    let statement = StatementId([3; 32]);
    long[0].name = document.clone();
    long[0].percent_used = DOCUMENT_FILLING_PERCENT;
    let mut affected = Affected::default();
    affected.first_document = Some(document.clone());
    affected.authors.insert(SHIP);
    let incidents = [
        IncidentKind::Excluded(statement, affected.clone()),
        IncidentKind::Cut(affected.clone()),
        IncidentKind::Overdue(vec![SHIP], Affected::default()),
        IncidentKind::Kept(statement, affected),
        IncidentKind::Struck(statement, Struck::Membership(SHIP)),
        IncidentKind::Struck(statement, Struck::Revocation(SHIP)),
        IncidentKind::Struck(statement, Struck::Close(statement)),
        IncidentKind::RefusedPrune(SHIP, document.clone()),
        IncidentKind::WithdrawnPrune(SHIP),
    ];
    let troubled = |(index, kind): (usize, IncidentKind)| {
        let mut space = SpaceSnapshot { conflicted: 1, long: long.clone(), ..space(troubled_members()) };
        space.report.bytes_max = Some(space.report.bytes + index as u64);
        space.quarantine = QuarantineCounts { quarantined: 2, diverged: 1, forks: 1 };
        space.large.insert(document.clone(), DOCUMENT_OBJECTS_ADVISED + 1);
        space.invalid_patterns.push("a pattern".to_owned());
        space.breaking_rules = (1, vec![AWKWARD.to_owned()]);
        space.unsafe_names.push((document.clone(), SHIP));
        space.lags.insert(SHIP, FALLING_BEHIND_AFTER);
        let RecoverySnapshot { report, retention, awaits_sync, .. } = &mut space.recovery;
        report.incidents = recovery.report.incidents[..1].to_vec();
        report.incidents[0].kind = kind;
        report.revoked.push((SHIP, PLAUSIBLE_TIME_MIN));
        report.log_used_percent = 50;
        report.silent_members.push(SHIP);
        report.too_old.insert(SHIP, Label::new("0.7.0").expect("a label"));
        report.replaced_keys.insert(SHIP);
        report.offline_admins.insert(SHIP);
        retention.clone_from(&recovery.retention);
        retention.keepers.clear();
        retention.invalid_prune = Some([4; 32]);
        retention.differing_members.push(SHIP);
        if index >= 3 {
            retention.keepers.push(SHIP);
            retention.awaited_keepers.push((SHIP, Duration::MAX));
            retention.unjoined_keepers.push(AuthorKey([9; 32]));
            retention.synced_for = Duration::MAX;
        }
        *awaits_sync = (index == 2).then_some(WaitReason::Restored);
        space
    };
    let mut spaces = Vec::from_iter(incidents.into_iter().enumerate().map(troubled));
    spaces[0].report.membership.as_mut().expect("a member").rights = vec![Right::FOUNDER];
    spaces[1].report.membership.as_mut().expect("a member").rights =
        vec![Right { role: Role::Writer, prefix: Prefix::new("a/").ok() }];
    for (has_ticket, refusal) in
        [(true, None), (true, Some("used up")), (false, None), (false, Some("revoked"))]
    {
        let mut outside = space(Vec::new());
        outside.report.membership = None;
        outside.report.has_ticket = has_ticket;
        outside.report.join_refused = refusal.map(str::to_owned);
        spaces.push(outside);
    }
    (1..).zip(&mut spaces).for_each(|(number, space)| space.report.id = SpaceId([number; 32]));
    spaces
}

fn troubled_node() -> NodeSnapshot {
    let mut node = NodeSnapshot {
        free_bytes: Some(0),
        store_fault: Some(Duration::ZERO),
        busy: Some((Duration::ZERO, "a limit".to_owned())),
        documents_short: Some(Duration::ZERO),
        duplicate_peer: Some((Duration::ZERO, (SHIP, "an address".to_owned()))),
        turned_away: Some((Duration::ZERO, SHIP)),
        slow_peer: Some((Duration::ZERO, SHIP)),
        slow_watch: Some(Duration::ZERO),
        erase_pending: true,
        memory_shortage: Some(Shortage { limit: 1, index: 2, needed: 3 }),
        bad_secrets: vec!["a file".to_owned()],
        token_warnings: [warning::BAD_TOKEN_FILE, warning::NO_TOKEN_FILE]
            .map(|kind| kind.warn("a file"))
            .into(),
        time: WallTime(0),
        ..node_snapshot(troubled_spaces())
    };
    node.status.peers = 0;
    node.status.has_twin = true;
    node.network.unbound.insert("an address".to_owned(), "in use".to_owned());
    let first = Instant::now().checked_sub(Duration::from_secs(11)).expect("an earlier time");
    node.network.syncs.insert(SHIP, FailingSync { count: 2, first, last: first });
    node
}

/// The words that a shell makes of a command.
fn words(command: &str) -> Vec<String> {
    let output =
        Command::new("sh").args(["-c", &format!("printf '%s\\n' {command}")]).output().expect("a shell");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Returns the reason why a command cannot be pasted on a node with several spaces.
fn flaw(command: &str) -> Option<&'static str> {
    let words = words(command);
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let is_placeholder = |word: &&str| word.chars().filter(char::is_ascii_uppercase).count() > 1;
    let is_name_intact =
        words.ends_with(&["--", AWKWARD]) || words.contains(&format!("--doc={AWKWARD}").as_str());
    match words[..] {
        _ if words.iter().any(is_placeholder) => Some("a placeholder"),
        _ if command.contains("-a b") && !is_name_intact => Some("a name that is not one operand"),
        _ if words.contains(&"rm") => Some("a deletion"),
        ["starling", "--space", "*", name, ..] => (!PATTERN_COMMANDS.contains(&name)).then_some("a pattern"),
        ["starling", "--space", ..] | ["starling", "revoke", _, "--all-spaces", ..] => None,
        ["starling", name, ..] if !NODE_COMMANDS.contains(&name) => Some("no space"),
        _ => None,
    }
}

#[test]
fn the_command_of_every_warning_can_be_pasted() {
    let mut node = troubled_node();
    let mut raised = node.all_warnings();
    let empty =
        NodeSnapshot { lost_spaces: 1, free_bytes: Some(FREE_CRITICAL_BYTES), ..node_snapshot(Vec::new()) };
    raised.extend(empty.all_warnings());
    // A certificate's warnings keep the commands of the table.
    raised.extend(
        warning::ALL.iter().filter(|kind| kind.code.starts_with("certificate-")).map(|kind| kind.warn("")),
    );
    let codes = BTreeSet::from_iter(raised.iter().map(|warning| warning.code.as_str()));
    let missing =
        Vec::from_iter(warning::ALL.iter().map(|kind| kind.code).filter(|code| !codes.contains(code)));
    assert!(missing.is_empty(), "raise these too: {missing:?}");
    for command in BTreeSet::from_iter(raised.iter().map(|warning| &warning.command)) {
        assert_eq!(flaw(command), None, "{command}");
    }

    let commands = |node: &NodeSnapshot, code: &str| {
        let warnings = node.all_warnings().into_iter().filter(|warning| warning.code == code);
        Vec::from_iter(warnings.map(|warning| warning.command))
    };
    assert_eq!(
        commands(&node, "no-keeper"),
        [
            format!("starling --space 010101010101 space retention 10s --keeper {OWN}"),
            "starling --space 020202020202 space retention".to_owned()
        ]
    );
    assert_eq!(
        commands(&node, "keeper-away"),
        [format!("starling --space '*' dismiss members-away --member {SHIP}")]
    );
    assert_eq!(
        commands(&node, "keeper-not-joined"),
        [format!("starling --space 040404040404 space retention 10s --keeper {SHIP}")]
    );
    node.spaces.truncate(1);
    let retention = &mut node.spaces[0].recovery.retention;
    retention.keepers = vec![SHIP];
    retention.written_off_keepers = vec![SHIP];
    assert_eq!(
        commands(&node, "no-keeper"),
        [format!("starling space retention 10s --keeper {OWN} --keeper {SHIP}")],
        "a written-off keeper stays a keeper"
    );
    node.spaces[0].recovery.retention = Default::default();
    assert_eq!(commands(&node, "no-keeper"), [""; 0]);
    node.spaces[0].recovery.retention.awaits_merge = true;
    assert_eq!(commands(&node, "no-keeper"), [format!("starling space retention 36600d --keeper {OWN}")]);
    assert_eq!(commands(&node, "conflicts"), ["starling conflicts"], "the only space needs no flag");
}

#[test]
fn the_check_finds_each_flaw() {
    for (command, expected) in [
        ("starling peers add HOST", "a placeholder"),
        ("starling conflicts", "no space"),
        ("starling --space '*' forks", "a pattern"),
        ("starling --space 01 rm a", "a deletion"),
        (r"starling --space 01 get '-a b'\''$c*'", "a name that is not one operand"),
    ] {
        assert_eq!(flaw(command), Some(expected), "{command}");
    }
}
