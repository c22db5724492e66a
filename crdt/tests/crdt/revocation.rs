//! Revoking members in a mesh of replicas: their changes, their read access, and readmission.

use std::time::Duration;

use starling_crdt::admin::{PlanError, Removal, late_runs};
use starling_crdt::base::id::{DocumentName, SpaceId, StatementId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::limits::SUCCESSIONS_OF_KEY_MAX;
use starling_crdt::charter::{
    Drafts, Grant, Invite, Prefix, Revoke, Role, StatementBody, Succession, Ticket, VerifiedStatement,
};
use starling_crdt::document::Edit;
use starling_crdt::protocol::gossip::ValidatedFrame;
use starling_crdt::protocol::sync::Request;
use starling_crdt::replica::{LocalRequest, Refusal};
use starling_crdt::store::tables::SpaceIndex;
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

pub const SETTLE: Duration = Duration::from_secs(20);

/// `members` writers founded by node 0, further nodes outside, and the reusable ticket.
pub fn fleet(members: usize, nodes: u8) -> (Mesh, SpaceId, Ticket) {
    let mut mesh = Mesh::new(nodes, 1);
    let space = mesh.create_space(0);
    let ticket = mesh.invite(0, space, Role::Writer);
    mesh.connect_all();
    (1..members).for_each(|index| join(&mut mesh, index, &ticket));
    (mesh, space, ticket)
}

pub fn join(mesh: &mut Mesh, index: usize, ticket: &Ticket) {
    mesh.request(index, LocalRequest::Join { ticket: Box::new(ticket.clone()), awaited: None }).unwrap();
    mesh.run(Duration::from_secs(5));
}

pub fn heal(mesh: &mut Mesh) {
    mesh.run(SETTLE);
    mesh.heal();
    mesh.run(SETTLE);
}

/// Returns the members according to node `index`.
pub fn members(mesh: &Mesh, index: usize, space: SpaceId) -> Vec<usize> {
    let charter = mesh.charter(index, space);
    (0..mesh.nodes.len()).filter(|other| charter.is_member(mesh.nodes[*other].key)).collect()
}

/// The nodes that can decrypt a new write by `index`.
fn readers(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<usize> {
    mesh.published.clear();
    mesh.set(index, space, "secret", "/at", &mesh.now.to_string());
    let (topic, payload) = mesh.published.last().unwrap();
    let opened = |other: &usize| mesh.nodes[*other].replica.validator().validate_gossip(*topic, payload).1;
    (0..mesh.nodes.len()).filter(|other| matches!(opened(other), ValidatedFrame::Delta(_))).collect()
}

/// Node 2 writes before and after its revocation, which has reached neither it nor node 1.
pub fn stolen() -> (Mesh, SpaceId) {
    let (mut mesh, space, _) = fleet(3, 3);
    mesh.put(2, space, "price", r#"{"eur":5}"#);
    mesh.put(2, space, "stock", "{}");
    mesh.run(SETTLE);
    mesh.partition(&[0], &[1, 2]);
    let plan = mesh.revoke(0, space, 2).unwrap();
    assert_eq!((plan.changes, plan.documents, plan.closed.len()), (2, 2, 1));
    mesh.set(2, space, "price", "/eur", "0");
    mesh.put(2, space, "new", "{}");
    mesh.write(2, space, "stock", Edit::Remove).unwrap();
    mesh.run(SETTLE);
    mesh.assert_shown(&[1], space, "price", Some(r#"{"eur":0}"#));
    (mesh, space)
}

#[test]
fn accepted_work_stays_and_later_work_is_quarantined_everywhere() {
    let (mut mesh, space) = stolen();
    mesh.nodes[1].effects.clear();
    heal(&mut mesh);
    assert!(
        mesh.nodes[1].effects.iter().any(|effect| effect.starts_with("Changed") && effect.contains("price"))
    );
    for index in 0..3 {
        mesh.restart(index);
        let late = mesh.quarantined(index, space, "price");
        assert_eq!(
            (late.len(), late[0].code.as_deref(), late[0].writer.author),
            (1, Some("revoked"), mesh.nodes[2].key)
        );
    }
    mesh.assert_shown(&[0, 1, 2], space, "price", Some(r#"{"eur":5}"#));
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some("{}"));
    mesh.assert_shown(&[0, 1, 2], space, "new", None);
    assert_eq!(mesh.write(2, space, "price", Edit::Remove), Err(Refusal::Revoked));
    mesh.connect_all();
    mesh.set(1, space, "price", "/vat", "1");
    mesh.run(SETTLE);
    mesh.assert_shown(&[0, 1], space, "price", Some(r#"{"eur":5,"vat":1}"#));
    mesh.assert_shown(&[2], space, "price", Some(r#"{"eur":5}"#));
}

#[test]
fn a_late_change_that_a_member_built_on_stays_and_is_reported() {
    let (mut mesh, space) = stolen();
    mesh.set(1, space, "price", "/vat", "1");
    mesh.set(2, space, "price", "/eur", "-1");
    heal(&mut mesh);
    mesh.assert_shown(&[0, 1], space, "price", Some(r#"{"eur":0,"vat":1}"#));
    let mut runs = Vec::new();
    let price = DocumentName::new("price").unwrap();
    let each = |run: starling_crdt::admin::LateRun| runs.push((run.first_seq, run.kept, run.quarantined));
    late_runs(mesh.nodes[0].store(), SpaceIndex(0), &mesh.charter(0, space), Some(&price), each).unwrap();
    assert_eq!(runs, [(2, 1, 1)]);
}

#[test]
fn readmit_restores_an_edit_or_a_deletion_once() {
    let (mut mesh, space) = stolen();
    heal(&mut mesh);
    for (name, json) in [("price", Some(r#"{"eur":0}"#)), ("stock", None), ("new", Some("{}"))] {
        let change = mesh.quarantined(0, space, name)[0].change;
        let readmit = || LocalRequest::Readmit { space, document: DocumentName::new(name).unwrap(), change };
        assert!(mesh.request(2, readmit()).is_err());
        mesh.request(0, readmit()).unwrap();
        assert!(mesh.request(0, readmit()).is_err());
        mesh.run(SETTLE);
        mesh.assert_shown(&[0, 1], space, name, json);
        assert_eq!(mesh.quarantined(1, space, name), []);
    }
}

#[test]
fn only_a_grant_brings_a_revoked_key_back_and_its_late_work_stays_out() {
    let (mut mesh, space) = stolen();
    heal(&mut mesh);
    let ticket = mesh.invite(0, space, Role::Writer);
    // The mesh's tickets have no address to dial.
    mesh.connect(2, 0);
    join(&mut mesh, 2, &ticket);
    assert!(mesh.nodes[2].effects.iter().any(|effect| effect.contains("this key was revoked")));
    mesh.grant(0, space, 2, Role::Writer);
    mesh.run(SETTLE);
    mesh.set(2, space, "price", "/back", "1");
    mesh.run(SETTLE);
    mesh.assert_shown(&[0, 1, 2], space, "price", Some(r#"{"back":1,"eur":5}"#));
    assert_eq!(readers(&mut mesh, 0, space), [0, 1, 2]);
}

#[test]
fn a_connected_host_learns_of_its_readmission_without_a_ticket() {
    let (mut mesh, space) = stolen();
    heal(&mut mesh);
    mesh.grant(0, space, 2, Role::Writer);
    mesh.run(SETTLE);
    assert_eq!(members(&mesh, 2, space), [0, 1, 2]);
}

#[test]
fn a_sweep_survives_a_restart_and_no_write_builds_on_what_it_has_not_reached() {
    let (mut mesh, space, _) = fleet(3, 3);
    let write_all =
        |mesh: &mut Mesh, json| (0..260).for_each(|n| drop(mesh.put(2, space, &format!("d{n:03}"), json)));
    write_all(&mut mesh, r#"{"v":1}"#);
    mesh.run(SETTLE);
    mesh.partition(&[0], &[1, 2]);
    let plan = mesh.revoke(0, space, 2).unwrap();
    write_all(&mut mesh, r#"{"v":2}"#);
    mesh.run(SETTLE);
    let signed =
        plan.drafts.into_iter().map(|draft| draft.sign(&mesh.nodes[0].identity()).unwrap()).collect();
    mesh.request(1, LocalRequest::Submit { space, statements: signed }).unwrap();
    mesh.restart(1);
    assert_eq!(mesh.quarantined(1, space, "d259"), [], "the sweep is unfinished");
    mesh.set(1, space, "d259", "/w", "1");
    mesh.run(SETTLE);
    let contents = mesh.contents(1, space);
    assert_eq!(contents.iter().filter(|(_, json, _)| json.starts_with(r#"{"v":1"#)).count(), 260);
}

#[test]
fn a_revocation_arrives_after_the_store_works_again() {
    let (mut mesh, space) = stolen();
    mesh.nodes[1].store_now(How::Full);
    heal(&mut mesh);
    mesh.nodes[1].store_now(How::Works);
    mesh.run(6 * SETTLE);
    mesh.assert_shown(&[0, 1], space, "price", Some(r#"{"eur":5}"#));
    assert_eq!(readers(&mut mesh, 1, space), [0, 1]);
}

#[test]
fn a_host_that_the_stolen_one_admits_falls_with_it() {
    let (mut mesh, space, ticket) = fleet(3, 4);
    mesh.partition(&[0], &[1, 2, 3]);
    mesh.revoke(0, space, 2).unwrap();
    join(&mut mesh, 3, &ticket);
    mesh.put(3, space, "puppet", "{}");
    heal(&mut mesh);
    assert!(!members(&mesh, 3, space).contains(&3));
    (0..3).for_each(|index| assert_eq!(members(&mesh, index, space), [0, 1], "node {index}"));
    mesh.assert_shown(&[0, 1], space, "puppet", None);
    assert_eq!(readers(&mut mesh, 1, space), [0, 1]);
}

#[test]
fn concurrent_revocations_end_on_a_key_that_only_members_hold() {
    let (mut mesh, space, _) = fleet(5, 7);
    mesh.grant(0, space, 1, Role::Admin);
    let other_ticket = mesh.invite(0, space, Role::Writer);
    mesh.run(SETTLE);
    mesh.partition(&[0, 3], &[1, 2, 4, 5, 6]);
    mesh.partition(&[4, 5], &[1, 2, 6]);
    mesh.revoke(0, space, 2).unwrap();
    mesh.revoke(1, space, 3).unwrap();
    join(&mut mesh, 5, &other_ticket);
    assert_eq!(readers(&mut mesh, 0, space), [0, 3]);
    heal(&mut mesh);
    join(&mut mesh, 6, &other_ticket);
    mesh.run(SETTLE);
    mesh.restart(4);
    assert_eq!(readers(&mut mesh, 1, space), [0, 1, 4, 5, 6]);
    mesh.put(0, space, "later", "{}");
    mesh.run(3 * SETTLE);
    mesh.assert_shown(&[2, 3], space, "later", None);
    let fetch = Request::Fetch { space, wants: Vec::new(), bytes_max: None };
    let refusal = format!("{:?}", b"shares no such space").replace(['[', ']'], "");
    assert!(mesh.ask_node(0, mesh.nodes[2].key, 1, fetch).concat().contains(&refusal));
    assert!(mesh.nodes.iter().flat_map(|node| &node.effects).all(|effect| !effect.starts_with("Offence")));
}

#[test]
fn equal_admins_who_revoke_each_other_both_go_and_their_other_revocations_fall() {
    let (mut mesh, space, _) = fleet(4, 4);
    mesh.grant(0, space, 1, Role::Admin);
    mesh.grant(0, space, 2, Role::Admin);
    mesh.run(SETTLE);
    mesh.partition(&[0, 1], &[2, 3]);
    mesh.partition(&[2], &[3]);
    mesh.revoke(1, space, 2).unwrap();
    mesh.revoke(2, space, 1).unwrap();
    mesh.revoke(2, space, 3).unwrap();
    mesh.put(3, space, "honest", "{}");
    mesh.run(SETTLE);
    mesh.cut.remove(&(2, 3));
    mesh.connect(2, 3);
    mesh.run(SETTLE);
    mesh.assert_shown(&[3], space, "honest", None);
    heal(&mut mesh);
    [0, 3].into_iter().for_each(|index| assert_eq!(members(&mesh, index, space), [0, 3]));
    mesh.assert_shown(&[0, 3], space, "honest", Some("{}"));
    assert_eq!(readers(&mut mesh, 3, space), [0, 3]);
}

#[test]
fn a_stolen_admins_known_statements_can_be_rejected() {
    let (mut mesh, space, _) = fleet(3, 4);
    mesh.grant(0, space, 1, Role::Admin);
    mesh.run(SETTLE);
    let mut removal = Removal::default();
    removal.reject_from = Some(mesh.revoke(1, space, 2).unwrap().drafts[0].id());
    removal.members.insert(mesh.nodes[1].key);
    mesh.grant(1, space, 3, Role::Admin);
    mesh.run(SETTLE);
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    assert_eq!((plan.removed.len(), plan.granted), (2, vec![mesh.nodes[2].key]));
    mesh.run(SETTLE);
    assert_eq!(members(&mesh, 2, space), [0, 2]);
    assert!(
        mesh.charter(0, space).invites().all(|invite| invite.is_closed()),
        "the rejected close is repeated"
    );
}

#[test]
fn revocations_without_authority_or_a_remaining_admin_change_nothing() {
    let (mut mesh, space, _) = fleet(3, 4);
    let founder = mesh.nodes[0].key;
    assert_eq!(mesh.revoke(0, space, 0).unwrap_err(), PlanError::LastAdmin);
    assert_eq!(mesh.revoke(1, space, 2).unwrap_err(), PlanError::NotAdmin);
    assert_eq!(mesh.revoke(0, space, 3).unwrap_err(), PlanError::NothingToRevoke(mesh.nodes[3].key));
    mesh.grant(0, space, 1, Role::Admin);
    mesh.run(SETTLE);
    assert_eq!(mesh.revoke(1, space, 0).unwrap_err(), PlanError::Senior(founder));
    let before = mesh.charter(0, space);
    let mut drafts = Drafts::new(space, mesh.nodes[2].key, before.tips(), mesh.clock().wall);
    drafts.push(StatementBody::Revoke(Revoke { member: founder, scope: None, frontier: None }));
    let forged = drafts.finish().remove(0).sign(&mesh.nodes[2].identity()).unwrap();
    let statements = vec![forged.to_bytes().into()];
    mesh.ask_node(0, mesh.nodes[2].key, 1, Request::TakeStatements { space, statements });
    assert!(mesh.request(0, LocalRequest::Submit { space, statements: vec![forged] }).is_err());
    assert_eq!(mesh.charter(0, space).fingerprint(), before.fingerprint());
}

#[test]
fn a_rotated_key_passes_its_rights_on_and_its_copy_is_useless() {
    let (mut mesh, space, ticket) = fleet(2, 3);
    mesh.put(1, space, "old", "{}");
    mesh.run(SETTLE);
    mesh.partition(&[0], &[1, 2]);
    let successor = mesh.nodes[2].key;
    mesh.administer(1, space, |planner| planner.rotate(successor)).unwrap();
    heal(&mut mesh);
    assert_eq!(members(&mesh, 0, space), [0, 2]);
    join(&mut mesh, 2, &ticket);
    mesh.run(SETTLE);
    assert_eq!(mesh.charter(0, space).member(successor).unwrap().name.unwrap().as_str(), "node-1");
    mesh.assert_shown(&[0, 2], space, "old", Some("{}"));
    assert_eq!(readers(&mut mesh, 2, space), [0, 2]);
}

/// A succession of a node's key that cites only `tips` and accepts no change.
fn succession(
    mesh: &Mesh,
    index: usize,
    space: SpaceId,
    tips: &[StatementId],
    seed: u8,
) -> VerifiedStatement {
    let mut drafts = Drafts::new(space, mesh.nodes[index].key, tips.to_vec(), mesh.clock().wall);
    let successor = Identity::from_seed(&[seed; 32]).key();
    drafts.push(StatementBody::Succession(Succession { successor, frontier: None }));
    drafts.finish().remove(0).sign(&mesh.nodes[index].identity()).unwrap()
}

#[test]
fn backdated_successions_of_a_revoked_key_are_bounded_and_do_not_split_the_charter() {
    let (mut mesh, space, _) = fleet(3, 3);
    let tips = mesh.charter(0, space).tips();
    mesh.revoke(0, space, 2).unwrap();
    mesh.run(SETTLE);
    mesh.partition(&[0], &[1]);
    let before = mesh.charter(0, space).len();
    for (index, seeds) in [(0, 100..106), (1, 110..116)] {
        let statements =
            seeds.map(|seed| succession(&mesh, 2, space, &tips, seed).to_bytes().into()).collect();
        mesh.ask_node(index, mesh.nodes[2].key, 1, Request::TakeStatements { space, statements });
    }
    heal(&mut mesh);
    for index in 0..2 {
        assert_eq!(mesh.charter(index, space).len(), before + 2 * SUCCESSIONS_OF_KEY_MAX);
    }
}

#[test]
fn a_revoked_host_cannot_discard_accepted_work_with_its_earlier_key() {
    let (mut mesh, space, _) = fleet(2, 3);
    mesh.put(1, space, "old", "{}");
    mesh.run(SETTLE);
    let tips = mesh.charter(0, space).tips();
    let successor = mesh.nodes[2].key;
    mesh.administer(1, space, |planner| planner.rotate(successor)).unwrap();
    mesh.run(SETTLE);
    let plan = mesh.revoke(0, space, 2).unwrap();
    let rival = succession(&mesh, 1, space, &tips, 100);
    mesh.request(0, LocalRequest::Submit { space, statements: vec![rival] }).unwrap();
    mesh.run(SETTLE);
    mesh.assert_shown(&[0], space, "old", Some("{}"));
    assert_eq!((plan.removed.len(), plan.changes), (2, 1));
}

#[test]
fn closing_an_invite_that_names_a_members_key_does_not_revoke_it() {
    let (mut mesh, space, _) = fleet(2, 2);
    mesh.grant(0, space, 1, Role::Admin);
    let invite =
        Invite { invite_key: mesh.nodes[0].key, role: Role::Writer, prefix: None, uses: None, expires: None };
    let junior = mesh.nodes[1].identity();
    let body = StatementBody::Invite(invite);
    let statement = mesh.charter(0, space).issue(&junior, mesh.clock().wall, body).unwrap();
    let mut removal = Removal::default();
    removal.invites.insert(statement.id());
    mesh.request(0, LocalRequest::Submit { space, statements: vec![statement] }).unwrap();
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    assert_eq!((plan.closed.len(), plan.removed.len()), (1, 0));
}

#[test]
fn revoking_within_a_prefix_leaves_a_wider_invite_open() {
    let (mut mesh, space, _) = fleet(2, 2);
    let member = mesh.nodes[1].key;
    let prefix = Some(Prefix::new("team/").unwrap());
    let grant = Grant { member, role: Role::Admin, prefix: prefix.clone(), name: None };
    mesh.administer(0, space, |planner| planner.grant(grant)).unwrap();
    let mut removal = Removal::default();
    removal.members.insert(member);
    removal.scope = prefix;
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    assert_eq!((plan.closed.len(), plan.removed), (0, vec![member]));
}

#[test]
fn rejecting_a_hostile_succession_brings_back_the_work_that_it_hid() {
    let (mut mesh, space, _) = fleet(2, 2);
    mesh.put(1, space, "sales", "{}");
    mesh.run(SETTLE);
    let hostile = succession(&mesh, 1, space, &mesh.charter(0, space).tips(), 100);
    let mut removal = Removal::default();
    removal.members.insert(mesh.nodes[1].key);
    removal.reject_from = Some(hostile.id());
    mesh.request(0, LocalRequest::Submit { space, statements: vec![hostile] }).unwrap();
    mesh.run(SETTLE);
    mesh.assert_shown(&[0], space, "sales", None);
    assert_eq!(mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap().changes, 1);
    mesh.run(SETTLE);
    mesh.assert_shown(&[0], space, "sales", Some("{}"));
}
