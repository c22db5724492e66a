//! Short-lived hosts: when they are gone, their drain, and a charter with hundreds of them.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Charter, JoinRequest, Label, Role, Ticket};
use starling_crdt::charter::{charter_for_secret, mark_ephemeral};
use starling_crdt::replica::{LocalRequest, Nodes, Refusal, Reply};
use starling_crdt::replica::{Subject, WaitRequest};
use starling_testkit::mesh::Mesh;

const GONE_AFTER: Duration = Duration::from_secs(120);
const SETTLE: Duration = Duration::from_secs(20);

/// Node 0 is the founder, nodes 1 and 2 are ephemeral, and node 3 has not joined.
struct Fleet {
    mesh: Mesh,
    space: SpaceId,
    ticket: Ticket,
}

impl Fleet {
    fn new() -> Self {
        let mut mesh = Mesh::new(4, 1);
        let space = mesh.create_space(0);
        let ticket = mesh.invite(0, space, Role::Writer);
        let marker = mark_ephemeral(
            &mesh.charter(0, space),
            mesh.nodes[0].key,
            mesh.clock().wall,
            ticket.invite_identity().key(),
            GONE_AFTER,
        );
        mesh.request(0, LocalRequest::Issue { space, drafts: marker }).unwrap();
        mesh.put(0, space, "first", "{}");
        let mut fleet = Self { mesh, space, ticket };
        fleet.join(1);
        fleet.join(2);
        fleet
    }

    fn join(&mut self, node: usize) {
        self.mesh.connect(0, node);
        self.mesh
            .request(node, LocalRequest::Join { ticket: Box::new(self.ticket.clone()), awaited: None })
            .unwrap();
        self.mesh.run(SETTLE);
    }

    fn counted_by(&mut self, node: usize) -> Vec<usize> {
        let Ok(Reply::Members(members)) =
            self.mesh.request(node, LocalRequest::Members { space: self.space })
        else {
            panic!("no members")
        };
        (0..4)
            .filter(|other| members.iter().any(|report| report.member.key == self.mesh.nodes[*other].key))
            .collect()
    }

    /// Stops nodes together. Returns for each whether it was confirmed, which must be known long before the timeout.
    fn drain<const N: usize>(&mut self, nodes: [usize; N]) -> [bool; N] {
        let tickets = nodes.map(|node| {
            (
                node,
                self.mesh.start_request(node, LocalRequest::Drain { space: self.space, timeout: GONE_AFTER }),
            )
        });
        self.mesh.run(Duration::from_secs(1));
        tickets.map(|(node, ticket)| {
            self.mesh.announce_leave(node);
            self.mesh.nodes[node].replies.remove(&ticket).expect("an answer").is_ok()
        })
    }
}

#[test]
fn a_host_is_gone_after_its_time_for_old_restarted_and_new_members_and_returns() {
    let mut fleet = Fleet::new();
    fleet.mesh.partition(&[1], &[0, 2, 3]);
    fleet.mesh.partition(&[2], &[3]);
    fleet.mesh.put(1, fleet.space, "late", "{}");
    fleet.mesh.run(GONE_AFTER - SETTLE);
    assert_eq!(fleet.counted_by(0), [0, 1, 2]);
    fleet.mesh.restart(0);
    fleet.mesh.run(3 * SETTLE);
    fleet.join(3);
    assert_eq!([fleet.counted_by(0), fleet.counted_by(3)], [[0, 2, 3]; 2]);
    fleet.mesh.heal();
    fleet.mesh.run(GONE_AFTER);
    assert_eq!(fleet.counted_by(3), [0, 1, 2, 3]);
    fleet.mesh.assert_shown(&[0, 3], fleet.space, "late", Some("{}"));
}

#[test]
fn keepers_and_members_with_a_grant_are_never_gone() {
    let mut fleet = Fleet::new();
    fleet.mesh.grant(0, fleet.space, 1, Role::Admin);
    fleet.mesh.set_retention(fleet.space, [3_600; 2], &[2]);
    fleet.mesh.partition(&[0], &[1, 2]);
    fleet.mesh.run(2 * GONE_AFTER);
    assert_eq!(fleet.counted_by(0), [0, 1, 2]);
}

#[test]
fn drained_hosts_are_gone_at_once_and_confirm_nothing() {
    let mut fleet = Fleet::new();
    let space = fleet.space;
    fleet.mesh.put(1, space, "last", "{}");
    assert_eq!(fleet.drain([1, 2]), [true; 2]);
    assert_eq!(fleet.counted_by(0), [0]);
    fleet.mesh.assert_shown(&[0], space, "last", Some("{}"));
    let wait = LocalRequest::wait(space, None, Nodes::Reachable, Duration::ZERO);
    assert!(matches!(fleet.mesh.request(0, wait), Ok(Reply::Waited(waited)) if !waited.satisfied));
    fleet.mesh.set_retention(space, [5, 90 * 86_400], &[0]);
    fleet.mesh.partition(&[0], &[1, 2]);
    fleet.mesh.run(SETTLE);
    assert_eq!(fleet.mesh.retention(0, space).waiting_for, []);
}

#[test]
fn a_drain_uses_a_connection_that_has_only_just_opened() {
    let mut fleet = Fleet::new();
    fleet.mesh.partition(&[1], &[0, 2]);
    fleet.mesh.put(1, fleet.space, "last", "{}");
    fleet.mesh.run(SETTLE);
    fleet.mesh.heal();
    // Long enough for the connection to open, but not for a message.
    fleet.mesh.run(Duration::from_millis(2));
    assert_eq!(fleet.drain([1]), [true]);
    fleet.mesh.assert_shown(&[0], fleet.space, "last", Some("{}"));
}

#[test]
fn hosts_that_stop_together_do_not_confirm_each_other_and_wait_for_a_member_that_stays() {
    for returns in [false, true] {
        let mut fleet = Fleet::new();
        fleet.mesh.connect(1, 2);
        fleet.mesh.partition(&[0], &[1, 2]);
        fleet.mesh.put(1, fleet.space, "last", "{}");
        fleet.mesh.run(SETTLE);
        let tickets = [1, 2].map(|node| {
            (
                node,
                fleet.mesh.start_request(node, LocalRequest::Drain { space: fleet.space, timeout: SETTLE }),
            )
        });
        fleet.mesh.run(SETTLE / 2);
        assert_eq!(fleet.counted_by(2), [0, 1, 2]);
        if returns {
            fleet.mesh.heal();
        }
        fleet.mesh.run(SETTLE);
        assert_eq!(
            tickets.map(|(node, ticket)| fleet.mesh.nodes[node].replies[&ticket].is_ok()),
            [returns; 2]
        );
        assert_eq!(fleet.mesh.document(0, fleet.space, "last").is_some(), returns);
    }
}

#[test]
fn a_host_that_is_cut_off_with_nothing_to_deliver_stops_at_once() {
    let mut fleet = Fleet::new();
    fleet.mesh.partition(&[1], &[0, 2]);
    fleet.mesh.run(SETTLE);
    assert_eq!(fleet.drain([1]), [false]);
}

#[test]
fn a_host_is_no_copy_unless_a_wait_is_for_everyone_or_names_it() {
    let Fleet { mut mesh, space, .. } = Fleet::new();
    mesh.put(0, space, "sale", "{}");
    let named = vec![[mesh.nodes[1].key].into()];
    for (nodes, groups, expected) in [
        (Nodes::Count(1), vec![], false),
        (Nodes::Count(1), named.clone(), true),
        (Nodes::Count(2), named, false),
        (Nodes::Reachable, vec![], true),
        (Nodes::All, vec![], true),
    ] {
        let wait = WaitRequest { groups, ..WaitRequest::new(Subject::Space(None), nodes, SETTLE) };
        let reply = mesh.request_later(0, LocalRequest::Wait { space, wait }, 2 * SETTLE);
        assert!(matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied == expected), "{nodes:?}");
    }
    let left = mesh.request_later(0, LocalRequest::LeaveSpace { space, confirm: Some(SETTLE) }, 2 * SETTLE);
    assert!(matches!(left, Err(Refusal::HeldNowhereElse)), "{left:?}");
}

#[test]
fn a_host_reports_a_write_that_only_short_lived_hosts_have() {
    for (writer, expected) in [(0, Refusal::HeldNowhereElse), (1, Refusal::OnlyCopyIsEphemeral)] {
        for stopping in [1, 2] {
            let Fleet { mut mesh, space, .. } = Fleet::new();
            mesh.connect(1, 2);
            mesh.run(SETTLE);
            if writer == 0 {
                mesh.put(0, space, "last", "{}");
                mesh.run(Duration::from_millis(100));
            }
            mesh.partition(&[0], &[1, 2]);
            if writer == 1 {
                mesh.put(1, space, "last", "{}");
            }
            mesh.run(SETTLE);
            let reply =
                mesh.request_later(stopping, LocalRequest::Drain { space, timeout: SETTLE }, 2 * SETTLE);
            assert_eq!(reply.err().as_ref(), Some(&expected), "{writer} wrote, {stopping} stops");
        }
    }
}

#[test]
fn many_joins_leave_few_tips_and_a_small_secret_with_every_removal() {
    let Fleet { mut mesh, space, ticket } = Fleet::new();
    let before = mesh.charter(0, space);
    let admin = mesh.nodes[0].identity();
    let join = |number: u16| {
        let host =
            Identity::from_seed(&std::array::from_fn(|at| *number.to_be_bytes().get(at).unwrap_or(&99)));
        let body = before.witness(
            &JoinRequest::new(&ticket, &host, Label::new("w").unwrap()),
            admin.key(),
            WallTime(1),
        );
        before.issue(&admin, WallTime(1), body.unwrap().unwrap()).unwrap()
    };
    mesh.request(0, LocalRequest::Submit { space, statements: (0..300).map(join).collect() }).unwrap();
    mesh.run(3 * SETTLE);
    assert!(mesh.charter(0, space).advertised_tips().len() < 50);
    let trimmed = |mesh: &Mesh| -> Charter { charter_for_secret(&mesh.charter(0, space), admin.key()) };
    assert!(trimmed(&mesh).len() < 100);
    mesh.revoke(0, space, 1).unwrap();
    assert!(trimmed(&mesh).is_removed(mesh.nodes[1].key));
}

#[test]
fn an_idle_host_waits_for_a_slow_confirmation_of_its_drain() {
    let mut fleet = Fleet::new();
    fleet.mesh.distance = 600_000;
    let ticket = fleet.mesh.start_request(1, LocalRequest::Drain { space: fleet.space, timeout: GONE_AFTER });
    fleet.mesh.run(SETTLE);
    assert!(matches!(fleet.mesh.nodes[1].replies.remove(&ticket), Some(Ok(Reply::Done))));
}

#[test]
fn a_leaf_learns_of_a_drain_at_once_or_in_its_next_wait() {
    for is_offline in [false, true] {
        let mut fleet = Fleet::new();
        fleet.mesh.partition(&[3], &[1, 2]);
        fleet.mesh.nodes[3].replica.set_metered();
        fleet.join(3);
        if is_offline {
            fleet.mesh.partition(&[0], &[3]);
        }
        assert_eq!(fleet.drain([1]), [true]);
        fleet.mesh.run(Duration::from_secs(1));
        fleet.mesh.partition(&[1], &[0, 2]);
        if is_offline {
            fleet.mesh.cut.remove(&(0, 3));
            fleet.mesh.connect(0, 3);
            let wait = LocalRequest::wait(fleet.space, None, Nodes::Reachable, SETTLE);
            fleet.mesh.request_later(3, wait, SETTLE).unwrap();
            fleet.mesh.run(Duration::from_secs(1));
        }
        assert_eq!(fleet.counted_by(3), [0, 2, 3], "{is_offline}");
    }
}
