//! Authorisation and damage isolation: prefixes, statements of newer kinds and unreadable rows.

use starling_testkit::mesh;
use std::time::{Duration, Instant};

use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::limits::STATEMENTS_WAITING_MAX;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Grant, Prefix, Role, Statement, StatementBody, VerifiedStatement};
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::protocol::sync::Request;
use starling_crdt::replica::{Condition, LocalRequest, Refusal, Reply, Write};
use starling_crdt::store::tables::{SpaceIndex, walk_prefix};
use starling_crdt::store::{KeyRange, Table};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::rogue::{Rogue, put};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn has_effect(effects: &[String], what: &str) -> bool {
    effects.iter().any(|effect| effect.contains(what))
}

#[test]
fn a_writer_who_joins_again_as_admin_can_invite_when_the_founder_is_gone() {
    let mut mesh = Mesh::new(3, 5);
    let space = mesh.create_space(0);
    mesh.connect_all();
    let invite = |role, seed| LocalRequest::Invite {
        space,
        role,
        prefix: None,
        uses: None,
        expires_in: None,
        secret: Identity::from_seed(&[seed; 32]),
    };
    for (role, seed) in [(Role::Writer, 50), (Role::Admin, 51)] {
        assert!(mesh.request(1, invite(Role::Writer, 60 + seed)).is_err(), "no admin yet");
        let Ok(Reply::Ticket(ticket)) = mesh.request(0, invite(role, seed)) else { panic!("no ticket") };
        mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
        mesh.run(seconds(30));
    }
    mesh.partition(&[0], &[1, 2]);
    let Ok(Reply::Ticket(ticket)) = mesh.request(1, invite(Role::Writer, 52)) else { panic!("no ticket") };
    mesh.request(2, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.run(seconds(30));
    mesh.put(2, space, "doc", "{}");
}

#[test]
fn a_writer_of_a_prefix_writes_there_and_nowhere_else() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.create_space(0);
    mesh.connect_all();
    let invite = LocalRequest::Invite {
        space,
        role: Role::Writer,
        prefix: Some(Prefix::new("config/").unwrap()),
        uses: None,
        expires_in: None,
        secret: Identity::from_seed(&[50; 32]),
    };
    let Ok(Reply::Ticket(ticket)) = mesh.request(0, invite) else { panic!("no ticket") };
    mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.run(seconds(30));
    mesh.put(1, space, "config/web", r#"{"a": 1}"#);
    let value = || Json::parse("{}").unwrap();
    for name in ["other", "config", "configuration/x"] {
        let refused = mesh.write(1, space, name, Edit::Put { value: value(), base: None });
        assert!(matches!(refused, Err(Refusal::NotAllowed { .. })), "{name}: {refused:?}");
    }
    // Sign the refused write directly with the node's key.
    let rogue = Rogue::of(&mesh.nodes[1], space, 60);
    let change = rogue.change(1, 1, &[], vec![put("x", 1)]);
    let effects = mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("other", &[&change]));
    assert!(has_effect(&effects, "verdict: Reject") && has_effect(&effects, "not_allowed"), "{effects:?}");
    let effects = mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("config/x", &[&change]));
    assert!(has_effect(&effects, "verdict: Accept"), "{effects:?}");
    mesh.run(seconds(5));
    assert_eq!(mesh.contents(0, space).len(), 2);
}

#[test]
fn a_statement_of_a_newer_kind_is_counted_and_nobodys_offence() {
    let mut mesh = Mesh::new(2, 2);
    let space = mesh.shared_space();
    let mut bytes = Vec::new();
    walk_prefix(mesh.nodes[0].store(), Table::Statements, &SpaceIndex(0).all(), |_, value| {
        bytes = value.to_vec();
        Ok(())
    })
    .unwrap();
    let kind = VerifiedStatement::from_bytes(&bytes).unwrap().body.kind();
    // Key 4 is the kind; key 5 follows.
    let at = bytes.windows(3).position(|part| part[0] == 4 && part[1] < 23 && part[2] == 5).unwrap();
    bytes[at + 1] = 23;
    let rogue = Rogue::of(&mesh.nodes[1], space, 61);
    let payload = Frame::Statement(bytes.clone().into()).seal(&rogue.epoch);
    let effects = mesh.gossip(0, rogue.key(), rogue.topic(), &payload);
    assert!(
        has_effect(&effects, "verdict: Ignore") && !has_effect(&effects, "Offence"),
        "{kind}: {effects:?}"
    );
    let brought = Request::TakeStatements { space, statements: vec![bytes.into(), vec![9].into()] };
    let effects = mesh.ask_node(0, rogue.key(), 1, brought);
    assert!(has_effect(&effects, "Refused(\"unknown_kind\")"), "{effects:?}");
    assert!(has_effect(&effects, "Offence"), "the garbage beside it is one: {effects:?}");
}

/// Admits a member that differs for each number.
fn grant(issuer: &Identity, space: SpaceId, tips: Vec<StatementId>, number: u64) -> VerifiedStatement {
    let mut member = [7; 32];
    member[..8].copy_from_slice(&number.to_be_bytes());
    let grant = Grant { member: AuthorKey(member), role: Role::Reader, prefix: None, name: None };
    Statement::sign(issuer, space, tips, WallTime(1), StatementBody::Grant(grant)).verify().unwrap()
}

#[test]
fn thousands_of_members_that_come_at_once_take_little_more_than_their_signatures() {
    let mut mesh = Mesh::new(2, 11);
    let space = mesh.shared_space();
    let founder = mesh.nodes[0].identity();
    let before = mesh::statements(&mesh.nodes[1]).len();
    let encoded = (0..4_000).map(|number| grant(&founder, space, vec![], number).to_bytes());
    let encoded: Vec<Vec<u8>> = encoded.collect();
    let began = Instant::now();
    assert!(encoded.iter().all(|bytes| VerifiedStatement::from_bytes(bytes).is_ok()));
    let checked = began.elapsed();
    let statements = encoded.into_iter().map(Into::into).collect();
    let began = Instant::now();
    mesh.ask_node(1, founder.key(), 1, Request::TakeStatements { space, statements });
    let taken = began.elapsed();
    assert_eq!(mesh::statements(&mesh.nodes[1]).len(), before + 4_000);
    assert!(taken < 20 * checked, "{taken:?}, and {checked:?} for the signatures alone");
}

#[test]
fn a_non_member_cannot_evict_waiting_statements() {
    let mut mesh = Mesh::new(2, 9);
    let space = mesh.shared_space();
    let founder = mesh.nodes[0].identity();
    let first = grant(&founder, space, vec![], 1);
    let second = grant(&founder, space, vec![first.id()], 2);
    let bring = |statements: &[VerifiedStatement]| Request::TakeStatements {
        space,
        statements: statements.iter().map(|statement| statement.to_bytes().into()).collect(),
    };
    let held = |mesh: &Mesh| mesh::statements(&mesh.nodes[1]).len();
    let before = held(&mesh);
    mesh.ask_node(1, founder.key(), 1, bring(std::slice::from_ref(&second)));

    let stranger = Identity::from_seed(&[99; 32]);
    let flood: Vec<_> = (0..STATEMENTS_WAITING_MAX as u64 + 1)
        .map(|number| grant(&stranger, space, vec![StatementId([9; 32])], number))
        .collect();
    let effects = mesh.ask_node(1, stranger.key(), 2, bring(&flood));
    assert!(has_effect(&effects, "Refused(\"cites_unknown\")"), "{effects:?}");
    assert_eq!(held(&mesh), before);
    mesh.ask_node(1, founder.key(), 3, bring(&[first]));
    assert_eq!(held(&mesh), before + 2, "what waited was pushed out");
}

#[test]
fn what_is_known_to_be_without_effect_is_passed_on_to_nobody() {
    let mut mesh = Mesh::new(2, 10);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[1], space, 62);
    // The stranger has the space's key, for example from an old ticket.
    let stranger = Identity::from_seed(&[99; 32]);
    let grant = Grant { member: stranger.key(), role: Role::Admin, prefix: None, name: None };
    let void = Statement::sign(&stranger, space, vec![], WallTime(1), StatementBody::Grant(grant)).to_bytes();
    let brought = Request::TakeStatements { space, statements: vec![void.clone().into()] };
    let effects = mesh.ask_node(0, stranger.key(), 1, brought);
    assert!(has_effect(&effects, "VoidStatement"), "{effects:?}");
    let payload = Frame::Statement(void.into()).seal(&rogue.epoch);
    let effects = mesh.gossip(0, stranger.key(), rogue.topic(), &payload);
    assert!(has_effect(&effects, "verdict: Ignore"), "{effects:?}");
    mesh.run(seconds(1));
    assert!(!has_effect(&mesh.nodes[1].effects, "Offence"), "an honest node is blamed for it");
}

/// The key of a stored delta of the document.
fn delta_row(mesh: &Mesh, node: usize, name: &str) -> Vec<u8> {
    let start = SpaceIndex(0).document_rows(&name.parse().unwrap());
    let range = KeyRange { start: std::ops::Bound::Included(&start), end: std::ops::Bound::Unbounded };
    mesh.nodes[node].store().rows(Table::Deltas, range, 1).unwrap().remove(0).0
}

/// A space of three with one document that node 1 cannot read any more.
fn damaged(seed: u64) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(3, seed);
    let space = mesh.shared_space();
    mesh.put(0, space, "broken", r#"{"a": 1}"#);
    mesh.put(0, space, "whole", r#"{"a": 1}"#);
    mesh.run(seconds(2));
    let key = delta_row(&mesh, 1, "broken");
    mesh.nodes[1].damage(Table::Deltas, key);
    mesh.restart(1);
    (mesh, space)
}

#[test]
fn one_unreadable_document_blocks_no_other_from_coming_in() {
    let (mut mesh, space) = damaged(3);
    mesh.put(0, space, "broken", r#"{"a": 2}"#);
    for number in 0..20 {
        mesh.put(0, space, &format!("d/{number}"), "{}");
    }
    mesh.connect_all();
    mesh.run(seconds(120));
    assert!(has_effect(&mesh.nodes[1].effects, "StoreFault"));
    for number in 0..20 {
        assert!(mesh.document(1, space, &format!("d/{number}")).is_some(), "{number}");
    }
    mesh.put(1, space, "whole", r#"{"a": 3}"#);
    mesh.run(seconds(5));
    assert_eq!(mesh.document(2, space, "whole").unwrap().0, r#"{"a":3}"#);
    // The same holds for gossip: each message gets its own verdict.
    mesh.put(0, space, "broken", r#"{"a": 4}"#);
    mesh.put(0, space, "whole", r#"{"a": 5}"#);
    mesh.run(seconds(5));
    assert_eq!(mesh.document(1, space, "whole").unwrap().0, r#"{"a":5}"#);
}

#[test]
fn one_unreadable_document_blocks_no_other_from_being_served() {
    let (mut mesh, space) = damaged(4);
    mesh.partition(&[0], &[1, 2]);
    mesh.partition(&[1], &[2]);
    mesh.put(1, space, "new", r#"{"from": 1}"#);
    // An empty node that connects only to the damaged one.
    mesh.nodes[2].forget();
    mesh.restart(2);
    mesh.cut = [(0, 2)].into();
    let ticket = mesh.invite(0, space, Role::Writer);
    mesh.connect(0, 1);
    mesh.run(seconds(5));
    mesh.disconnect(0, 1);
    mesh.cut.insert((0, 1));
    mesh.request(2, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.connect(1, 2);
    mesh.run(seconds(120));
    assert_eq!(mesh.document(2, space, "new").unwrap().0, r#"{"from":1}"#);
    assert_eq!(mesh.document(2, space, "whole").unwrap().0, r#"{"a":1}"#);
    assert_eq!(mesh.document(2, space, "broken"), None);
    // The other nodes supply the damaged document.
    mesh.heal();
    mesh.connect_all();
    mesh.run(seconds(120));
    assert_eq!(mesh.document(2, space, "broken").unwrap().0, r#"{"a":1}"#);
}

#[test]
fn a_damaged_document_record_is_reported_and_rewritten_by_the_next_change() {
    for (restart, local) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut mesh = Mesh::new(2, 5);
        let space = mesh.shared_space();
        mesh.put(0, space, "broken", r#"{"a": 1}"#);
        mesh.put(0, space, "whole", r#"{"a": 1}"#);
        mesh.run(seconds(2));
        let held = mesh.nodes[1].replica.held();
        mesh.nodes[1].damage(Table::Documents, SpaceIndex(0).document("broken"));
        if restart {
            mesh.restart(1);
            let reported = format!("{:?}", mesh.nodes[1].replica.startup_outputs());
            assert!(reported.contains("StoreFault") && reported.contains("broken"), "{reported}");
            mesh.connect_all();
            mesh.run(seconds(2));
        }
        let name = "broken".parse().unwrap();
        let read = mesh.nodes[1].reader.document(space, &name).unwrap_err().to_string();
        assert!(!read.is_empty());
        assert_eq!(mesh.document(1, space, "whole").unwrap().0, r#"{"a":1}"#);
        // A write to another document in the same step also succeeds.
        if local {
            let writes = ["whole", "broken"].map(|name| {
                let edit = Edit::Put { value: Json::parse(r#"{"a": 2}"#).unwrap(), base: None };
                let document = name.parse().unwrap();
                let write =
                    Write { space, document, edit, condition: Condition::default(), request_id: None };
                LocalRequest::write(write)
            });
            let replies = mesh.batch(1, writes.into());
            assert!(replies.iter().all(Result::is_ok), "{replies:?}");
        } else {
            mesh.put(0, space, "broken", r#"{"a": 2}"#);
            mesh.put(0, space, "whole", r#"{"a": 2}"#);
        }
        mesh.run(seconds(60));
        assert!(has_effect(&mesh.nodes[1].effects, "StoreFault"));
        mesh.assert_converged(space);
        assert_eq!(mesh.document(1, space, "broken").unwrap().0, r#"{"a":2}"#);
        mesh.restart(1);
        let after = mesh.nodes[1].replica.held();
        assert_eq!(after, (held.0, held.1 + 2), "nothing is counted twice or not at all");
    }
}

#[test]
fn damaged_history_of_a_document_fails_what_needs_it_and_nothing_else_in_the_step() {
    let (mut mesh, space) = damaged(6);
    let put = |name: &str| {
        let edit = Edit::Put { value: Json::parse(r#"{"a": 2}"#).unwrap(), base: None };
        let document = name.parse().unwrap();
        let write = Write { space, document, edit, condition: Condition::default(), request_id: None };
        LocalRequest::write(write)
    };
    let replies = mesh.batch(1, vec![put("whole"), put("broken"), put("new")]);
    let refused = format!("{:?}", replies[1].as_ref().unwrap_err());
    assert!(refused.contains("Corrupt") && refused.contains("broken"), "{refused}");
    assert!(replies[0].is_ok() && replies[2].is_ok(), "{replies:?}");
    assert_eq!(mesh.document(1, space, "whole").unwrap().0, r#"{"a":2}"#);
}
