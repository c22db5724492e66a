//! Removals, restores and replacements in combination: no confirmed work is hidden without a report and a repair.

use std::time::Duration;

use starling_crdt::admin::Removal;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{
    Charter, Draft, Grant, JoinRequest, Label, OFFLINE_KEY_NAME, Role, StatementBody, Struck, Succession,
    Ticket, VerifiedStatement,
};
use starling_crdt::document::Edit;
use starling_crdt::replica::{AwaitedSync, IncidentKind, LocalRequest, Refusal};
use starling_testkit::mesh::Mesh;

use crate::revocation::{SETTLE, fleet, heal, join, members, stolen};

/// A node's incidents, each as its kind and its number of changes.
fn incidents(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<(&'static str, u64)> {
    let describe = |kind| match kind {
        IncidentKind::Excluded(_, affected) => ("excluded", affected.changes),
        IncidentKind::Kept(_, affected) => ("kept", affected.changes),
        IncidentKind::Struck(_, Struck::Membership(_)) => ("membership", 0),
        IncidentKind::Struck(_, Struck::Revocation(_)) => ("revocation", 0),
        IncidentKind::Struck(_, Struck::Close(_)) => ("close", 0),
        other => panic!("{other:?}"),
    };
    mesh.recovery(index, space).incidents.into_iter().map(|incident| describe(incident.kind)).collect()
}

fn dismiss_all(mesh: &mut Mesh, index: usize, space: SpaceId) {
    let incidents = mesh.recovery(index, space).incidents;
    mesh.administer(index, space, |planner| planner.dismiss(incidents.iter().map(|incident| incident.id)))
        .unwrap();
    mesh.run(SETTLE);
}

/// Node 0 issues a bootstrap secret. Returns its ticket and the charter in its file.
fn secret(mesh: &mut Mesh, space: SpaceId) -> (Ticket, Charter) {
    let ticket = mesh.invite(0, space, Role::Writer);
    let name = Label::new(OFFLINE_KEY_NAME).ok();
    let grant = Grant { member: ticket.invite_identity().key(), role: Role::Writer, prefix: None, name };
    mesh.administer(0, space, |planner| planner.grant(grant)).unwrap();
    (ticket, mesh.charter(0, space))
}

fn self_approved_join((ticket, charter): &(Ticket, Charter), host: &Identity) -> VerifiedStatement {
    let witness = ticket.invite_identity();
    let request = JoinRequest::new(ticket, host, Label::new("shop").unwrap());
    let body = charter.witness(&request, witness.key(), WallTime(0)).unwrap().unwrap();
    charter.issue(&witness, WallTime(0), body).unwrap()
}

fn host(number: u16) -> Identity {
    Identity::from_seed(&std::array::from_fn(|at| if at < 2 { number.to_be_bytes()[at] } else { 0xee }))
}

#[test]
fn a_removal_accepts_more_joins_than_one_statement_can_cite() {
    let (mut mesh, space, _) = fleet(2, 2);
    let secret = secret(&mut mesh, space);
    let joins = (0..520).map(|number| self_approved_join(&secret, &host(number)));
    mesh.request(0, LocalRequest::Submit { space, statements: joins.collect() }).unwrap();
    let mut removal = Removal::default();
    removal.invites.insert(secret.0.invite);
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    assert_eq!(plan.removed, [secret.0.invite_identity().key()]);
    assert_eq!(mesh.charter(0, space).nodes().count(), 522);
    assert_eq!(incidents(&mut mesh, 0, space), []);
}

#[test]
fn rejecting_a_join_also_rejects_those_that_arrived_later() {
    let (mut mesh, space, _) = fleet(1, 1);
    let secret = secret(&mut mesh, space);
    let joins = [0, 1, 2, 3, 4].map(|number| self_approved_join(&secret, &host(number)));
    for arrivals in [&joins[..2], &joins[2..4], &joins[4..]] {
        mesh.request(0, LocalRequest::Submit { space, statements: arrivals.to_vec() }).unwrap();
    }
    let mut removal = Removal::default();
    removal.members = [host(0).key()].into();
    removal.reject_from = Some(joins[2].id());
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    let charter = mesh.charter(0, space);
    assert_eq!(
        [0, 1, 2, 3, 4].map(|number| charter.is_member(host(number).key())),
        [false, true, false, true, false]
    );
    assert_eq!(plan.unordered, [host(3).key()]);
}

#[test]
fn a_senior_admin_reinforces_a_revocation_between_equals() {
    for is_reinforced in [false, true] {
        let (mut mesh, space, _) = fleet(4, 4);
        [1, 2].into_iter().for_each(|admin| mesh.grant(0, space, admin, Role::Admin));
        mesh.run(SETTLE);
        mesh.partition(&[0, 1, 3], &[2]);
        let thief = mesh.nodes[2].key;
        assert_eq!(mesh.revoke(1, space, 2).unwrap().equals, [thief]);
        mesh.run(SETTLE);
        let is_revoked = |mesh: &mut Mesh, admin| {
            let mut removal = Removal::default();
            removal.members.insert(thief);
            let mut is_empty = false;
            let plan = mesh.administer(admin, space, |planner| {
                is_empty = planner.remove(&removal)?.drafts.is_empty();
                planner.dismiss([])
            });
            plan.is_ok() && is_empty
        };
        assert_eq!([is_revoked(&mut mesh, 0), is_revoked(&mut mesh, 1)], [false, true]);
        if is_reinforced {
            assert_eq!(mesh.revoke(0, space, 2).unwrap().equals, []);
            assert!(is_revoked(&mut mesh, 0));
        }
        mesh.revoke(1, space, 3).unwrap();
        mesh.revoke(2, space, 1).unwrap();
        heal(&mut mesh);
        // Either the thief's revocation is struck, or the one that the other admin made later.
        assert_eq!(members(&mesh, 0, space), if is_reinforced { [0, 1] } else { [0, 3] });
        assert!(incidents(&mut mesh, 0, space).contains(&("revocation", 0)));
    }
}

fn rotation(charter: &Charter, old: &Identity, new: &Identity) -> Vec<VerifiedStatement> {
    let mut drafts = charter.drafts_citing_all(old.key(), WallTime(0));
    drafts.push(StatementBody::Succession(Succession { successor: new.key(), frontier: None }));
    drafts.finish().into_iter().map(|draft| draft.sign(old).unwrap()).collect()
}

#[test]
fn the_nodes_that_a_rival_rotation_removes_learn_of_it() {
    let (mut mesh, space, _) = fleet(2, 4);
    let before = mesh.charter(0, space);
    let founder = mesh.nodes[0].identity();
    let second_ticket = mesh.invite(0, space, Role::Writer);
    mesh.request(
        0,
        LocalRequest::Submit {
            space,
            statements: rotation(&mesh.charter(0, space), &founder, &mesh.nodes[2].identity()),
        },
    )
    .unwrap();
    join(&mut mesh, 2, &second_ticket);
    mesh.run(SETTLE);
    let ticket = mesh.invite(2, space, Role::Writer);
    join(&mut mesh, 3, &ticket);
    assert_eq!(members(&mesh, 1, space), [1, 2, 3]);
    mesh.partition(&[1], &[0, 2, 3]);
    mesh.request(1, LocalRequest::Submit { space, statements: rotation(&before, &founder, &host(0)) })
        .unwrap();
    heal(&mut mesh);
    for removed in [2, 3] {
        assert!(matches!(mesh.write(removed, space, "a", Edit::Remove), Err(Refusal::Revoked)));
    }
    assert_eq!(incidents(&mut mesh, 1, space), [("membership", 0); 3]);
}

#[test]
fn a_replaced_offline_key_cannot_void_its_replacement() {
    let (mut mesh, space, _) = fleet(1, 1);
    let leaked = host(0);
    let name = Label::new(OFFLINE_KEY_NAME).ok();
    let body = StatementBody::Grant(Grant { member: leaked.key(), role: Role::Admin, prefix: None, name });
    let grant = mesh.charter(0, space).issue(&mesh.nodes[0].identity(), WallTime(0), body).unwrap();
    mesh.request(0, LocalRequest::Submit { space, statements: vec![grant] }).unwrap();
    let before = mesh.charter(0, space);
    mesh.request(0, LocalRequest::Submit { space, statements: rotation(&before, &leaked, &host(1)) })
        .unwrap();
    let rival = rotation(&before, &leaked, &host(2));
    let statements = rival.iter().map(|statement| statement.to_bytes().into()).collect();
    mesh.ask_node(
        0,
        host(2).key(),
        1,
        starling_crdt::protocol::sync::Request::TakeStatements { space, statements },
    );
    assert!(mesh.request(0, LocalRequest::Submit { space, statements: rival }).is_err());
    assert!(mesh.charter(0, space).is_admin(host(1).key()));
}

#[test]
fn hidden_and_kept_changes_are_reported_until_they_are_readmitted_or_dismissed() {
    let (mut mesh, space) = stolen();
    mesh.set(1, space, "price", "/vat", "1");
    heal(&mut mesh);
    mesh.restart(0);
    mesh.connect_all();
    mesh.run(SETTLE);
    for index in [0, 1] {
        assert_eq!(incidents(&mut mesh, index, space), [("excluded", 2), ("kept", 1)]);
    }
    assert_eq!([mesh.readmit_all(1, space), mesh.readmit_all(1, space)], [2, 0]);
    dismiss_all(&mut mesh, 1, space);
    mesh.assert_shown(&[0, 1], space, "new", Some("{}"));
    assert_eq!([incidents(&mut mesh, 0, space), incidents(&mut mesh, 1, space)], [vec![("kept", 1)], vec![]]);
}

#[test]
fn an_admins_dismissal_reaches_every_node_and_covers_no_later_change() {
    let (mut mesh, space, _) = fleet(4, 4);
    mesh.partition(&[0], &[1, 2, 3]);
    mesh.revoke(0, space, 3).unwrap();
    mesh.put(3, space, "first", "{}");
    mesh.run(SETTLE);
    mesh.partition(&[1], &[2, 3]);
    mesh.put(3, space, "second", "{}");
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(SETTLE);
    assert_eq!(incidents(&mut mesh, 1, space), [("excluded", 1)]);
    dismiss_all(&mut mesh, 0, space);
    assert_eq!(incidents(&mut mesh, 1, space), []);
    heal(&mut mesh);
    assert_eq!(incidents(&mut mesh, 1, space), [("excluded", 2)]);
}

#[test]
fn late_changes_have_their_own_budget_and_exceed_it_only_for_a_members_change() {
    let (mut mesh, space, _) = fleet(4, 4);
    mesh.partition(&[0], &[1, 2, 3]);
    mesh.revoke(0, space, 3).unwrap();
    mesh.restart_with_quota(0, Some(3_000));
    mesh.put(3, space, "large", &format!(r#"{{"v":"{}"}}"#, "x".repeat(4_000)));
    mesh.run(SETTLE);
    mesh.partition(&[1], &[2, 3]);
    mesh.put(3, space, "unneeded", "{}");
    mesh.put(3, space, "needed", r#"{"late":1}"#);
    mesh.run(SETTLE);
    mesh.set(2, space, "needed", "/own", "1");
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(SETTLE);
    mesh.put(0, space, "prices", "{}");
    heal(&mut mesh);
    mesh.assert_shown(&[0, 1, 2], space, "needed", Some(r#"{"late":1,"own":1}"#));
    assert_eq!([0, 1].map(|index| mesh.quarantined(index, space, "unneeded").len()), [0, 1]);
}

#[test]
fn the_charter_grows_by_the_same_amount_for_each_replaced_host() {
    let (mut mesh, space, ticket) = fleet(1, 9);
    let mut sizes = Vec::new();
    for index in 1..9 {
        join(&mut mesh, index, &ticket);
        mesh.write(index, space, "visits", Edit::Increment { pointer: "/n".parse().unwrap(), by: 1 })
            .unwrap();
        mesh.run(Duration::from_secs(2));
        let mut removal = Removal::default();
        removal.members = [mesh.nodes[index].key].into();
        removal.keep_invites = true;
        let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
        sizes.push(plan.drafts.iter().map(Draft::to_bytes).map(|bytes| bytes.len()).sum::<usize>());
    }
    // Two members may witness one join, which adds a tip of 34 bytes.
    assert!(sizes.iter().all(|size| size.abs_diff(sizes[0]) <= 34), "{sizes:?}");
    mesh.assert_shown(&[0], space, "visits", Some(r#"{"n":{"$counter":8}}"#));
}

#[test]
fn a_revocation_from_all_spaces_stops_the_sync_in_the_admins_other_spaces_until_a_grant() {
    for is_from_all_spaces in [false, true] {
        let mut mesh = Mesh::new(2, 1);
        let [shared, site] = [(); 2].map(|()| mesh.shared_space());
        mesh.connect_all();
        mesh.put(1, site, "sale", "{}");
        mesh.run(SETTLE);
        let mut removal = Removal::default();
        let member = mesh.nodes[1].key;
        removal.members.insert(member);
        removal.is_from_all_spaces = is_from_all_spaces;
        mesh.administer(0, shared, |planner| planner.remove(&removal)).unwrap();
        mesh.restart(0);
        mesh.connect_all();
        mesh.run(SETTLE);
        mesh.put(0, site, "code", "{}");
        mesh.put(1, site, "refund", "{}");
        mesh.run(3 * SETTLE);
        let has = |mesh: &Mesh| {
            [(0, "sale"), (1, "code"), (0, "refund")]
                .map(|(node, name)| mesh.document(node, site, name).is_some())
        };
        assert_eq!(has(&mesh), [true, !is_from_all_spaces, !is_from_all_spaces]);
        mesh.administer(0, site, |planner| {
            planner.grant_again(Grant { member, role: Role::Writer, prefix: None, name: None })
        })
        .unwrap();
        mesh.run(3 * SETTLE);
        assert_eq!(has(&mesh), [true; 3]);
    }
}

fn restart_as_restored(mesh: &mut Mesh, index: usize, space: SpaceId) {
    let mut awaited = AwaitedSync::default();
    awaited.is_restored = true;
    mesh.restart(index);
    mesh.nodes[index].replica.await_sync(space, awaited);
}

#[test]
fn restored_nodes_count_as_synced_only_after_a_current_member_or_all_members() {
    for is_whole_fleet in [false, true] {
        let (mut mesh, space, _) = fleet(3, 3);
        mesh.partition(&[0], &[1, 2]);
        mesh.put(0, space, "newer", "{}");
        (usize::from(!is_whole_fleet)..3).for_each(|index| restart_as_restored(&mut mesh, index, space));
        mesh.connect(1, 2);
        mesh.run(SETTLE);
        assert!(mesh.nodes[1].synced.is_empty() && mesh.nodes[2].synced.is_empty());
        mesh.cut.remove(&(0, 1));
        mesh.connect(0, 1);
        mesh.run(Duration::from_secs(5));
        assert!(mesh.nodes.iter().all(|node| node.synced.contains(&space)), "{is_whole_fleet}");
        mesh.assert_shown(&[0, 1, 2], space, "newer", Some("{}"));
    }
}

#[test]
fn a_host_with_a_secret_issued_offline_withholds_until_it_learns_of_the_revocation() {
    let (mut mesh, space, _) = fleet(1, 4);
    let old = secret(&mut mesh, space);
    let bootstrap = |mesh: &mut Mesh, index: usize, secret: &(Ticket, Charter)| {
        mesh.request(index, LocalRequest::Join { ticket: Box::new(secret.0.clone()), awaited: None })
            .unwrap();
        let own = self_approved_join(secret, &mesh.nodes[index].identity());
        mesh.request(
            index,
            LocalRequest::Submit { space, statements: secret.1.statements().cloned().chain([own]).collect() },
        )
        .unwrap();
    };
    mesh.partition(&[3], &[0, 1, 2]);
    [1, 2].into_iter().for_each(|shop| bootstrap(&mut mesh, shop, &old));
    mesh.run(SETTLE);
    mesh.partition(&[2], &[0, 1]);
    mesh.revoke(0, space, 2).unwrap();
    mesh.run(SETTLE);
    // The new secret knows only the old file.
    let admin = mesh.nodes[0].identity();
    let mut new = old.clone();
    let key = host(0);
    let role = Role::Writer;
    let invite = starling_crdt::charter::Invite {
        invite_key: key.key(),
        role,
        prefix: None,
        uses: None,
        expires: None,
    };
    let invite = new.1.issue(&admin, WallTime(0), StatementBody::Invite(invite)).unwrap();
    new.0 = Ticket::new(old.0.genesis.clone(), old.0.epoch_key.clone(), invite.id(), &key, Vec::new());
    new.1.insert(invite).unwrap();
    let grant = Grant { member: key.key(), role, prefix: None, name: Label::new(OFFLINE_KEY_NAME).ok() };
    new.1.insert(new.1.issue(&admin, WallTime(0), StatementBody::Grant(grant)).unwrap()).unwrap();
    bootstrap(&mut mesh, 3, &new);
    let mut awaited = AwaitedSync::default();
    awaited.replaced_key = Some(old.0.invite_identity().key());
    mesh.request(3, LocalRequest::AwaitSync { space, awaited }).unwrap();

    mesh.put(3, space, "before", "{}");
    mesh.cut.remove(&(2, 3));
    mesh.connect(2, 3);
    mesh.run(SETTLE);
    mesh.put(3, space, "during", "{}");
    mesh.put(2, space, "forged", "{}");
    mesh.run(3 * SETTLE);
    assert!(members(&mesh, 3, space).contains(&2) && mesh.recovery(3, space).withholds);
    mesh.cut.remove(&(1, 3));
    mesh.connect(1, 3);
    mesh.run(SETTLE);
    assert!(mesh.nodes[3].synced.contains(&space));
    for name in ["before", "during"] {
        mesh.assert_shown(&[0, 1, 3], space, name, Some("{}"));
        mesh.assert_shown(&[2], space, name, None);
    }
    assert_eq!(mesh.quarantined(3, space, "forged"), []);
    mesh.assert_shown(&[3], space, "forged", None);
}
