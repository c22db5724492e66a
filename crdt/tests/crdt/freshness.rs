//! When a copy counts as current, and what a check accepts as evidence.

use std::time::Duration;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::SpaceId;
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::replica::CopyState::{self, Current, Waiting};
use starling_crdt::replica::WaitReason::{Behind, Founding, Joined, Lost, Restored};
use starling_crdt::replica::{
    CheckRequest, FreshnessReport, Need, SeedHost, Shortfall, Subject, WaitRequest,
};
use starling_crdt::replica::{Input, LocalRequest, Nodes, Reply};
use starling_testkit::mesh::Mesh;

const SETTLE: Duration = Duration::from_secs(25);

fn fleet(nodes: u8) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(nodes, 1);
    let space = mesh.shared_space();
    mesh.run(2 * SETTLE);
    (mesh, space)
}

/// Restarts a node in a state, with seeds that have been dialled. One that is no node of the mesh never answers.
fn restart(mesh: &mut Mesh, space: SpaceId, node: usize, state: CopyState, seeds: &[usize]) {
    let address = |seed: &usize| Address::new(format!("seed/{seed}")).unwrap();
    mesh.restart(node);
    for seed in seeds {
        mesh.request(node, LocalRequest::AddPeer { address: address(seed) }).unwrap();
        if let Some(peer) = mesh.nodes.get(*seed).map(|seed| seed.key) {
            mesh.send_now(node, Input::Dialled { target: DialTarget::Seed(address(seed)), peer });
        }
    }
    let replica = &mut mesh.nodes[node].replica;
    replica.set_seed_hosts(
        seeds.iter().map(|seed| SeedHost { addresses: vec![address(seed)], is_own: false }).collect(),
    );
    replica.await_sync(space, FreshnessReport { state, ..Default::default() }.awaited(true));
}

#[test]
fn two_hosts_without_a_current_member_need_every_seed() {
    const DEAD: usize = 9;
    let new = Waiting(Founding);
    let rows: [(_, [&[usize]; 2], _); 13] = [
        ([new, new], [&[0, 1]; 2], [Current; 2]),
        ([new, new], [&[1], &[0]], [Current; 2]),
        ([new, new], [&[]; 2], [Current; 2]),
        ([new, new], [&[], &[0]], [Current; 2]),
        ([new, new], [&[0, 1, DEAD]; 2], [new; 2]),
        ([new, new], [&[1, DEAD], &[0, DEAD]], [new; 2]),
        // The second has heard all its own seeds, but must not confirm the first.
        ([new, Waiting(Joined)], [&[0, DEAD], &[0]], [new, Waiting(Joined)]),
        ([Waiting(Joined); 2], [&[0, DEAD]; 2], [Waiting(Joined); 2]),
        ([Waiting(Behind), new], [&[0, 1]; 2], [Waiting(Behind); 2]),
        ([Waiting(Lost), new], [&[0]; 2], [Waiting(Lost), Waiting(Behind)]),
        ([Waiting(Restored), new], [&[0, 1, DEAD]; 2], [Waiting(Restored), Waiting(Behind)]),
        ([Waiting(Restored), Waiting(Lost)], [&[0, 1]; 2], [Current; 2]),
        ([Current, new], [&[0, 1, DEAD]; 2], [Current; 2]),
    ];
    for (states, seeds, expected) in rows {
        let (mut mesh, space) = fleet(2);
        mesh.partition(&[0], &[1]);
        (0..2).for_each(|node| restart(&mut mesh, space, node, states[node], seeds[node]));
        mesh.heal();
        mesh.connect_all();
        mesh.run(SETTLE);
        assert_eq!([0, 1].map(|node| mesh.nodes[node].copy.unwrap()), expected, "{states:?} with {seeds:?}");
    }
}

#[test]
fn a_host_that_has_met_nobody_waits_until_it_is_declared_current() {
    for seeds in [&[][..], &[0]] {
        let mut mesh = Mesh::new(1, 1);
        let space = mesh.create_space(0);
        restart(&mut mesh, space, 0, Waiting(Founding), seeds);
        mesh.run(4 * SETTLE);
        assert_eq!(mesh.nodes[0].copy, Some(Waiting(Founding)), "{seeds:?}");
        mesh.request(0, LocalRequest::AssumeSynced { space }).unwrap();
        assert_eq!(mesh.nodes[0].copy, Some(Current));
    }
}

#[test]
fn a_new_fleet_of_two_sites_forms_unless_a_distant_member_has_data() {
    let new = Waiting(Founding);
    for (far, expected) in [(new, Current), (Waiting(Behind), Waiting(Behind))] {
        let (mut mesh, space) = fleet(4);
        (0..4).for_each(|a| (0..a).for_each(|b| mesh.partition(&[a], &[b])));
        for (node, state, seeds) in [(0, new, [1]), (1, new, [2]), (2, new, [1]), (3, far, [2])] {
            restart(&mut mesh, space, node, state, &seeds);
        }
        for link in [(0, 1), (2, 3), (1, 2)] {
            mesh.cut.remove(&link);
            mesh.connect(link.0, link.1);
        }
        mesh.run(4 * SETTLE);
        assert_eq!([0, 1, 2, 3].map(|node| mesh.nodes[node].copy.unwrap()), [expected; 4]);
    }
}

#[test]
fn hosts_that_have_not_synced_are_not_all_members() {
    let (mut mesh, space) = fleet(2);
    mesh.partition(&[0], &[1]);
    (0..2).for_each(|node| restart(&mut mesh, space, node, Waiting(Founding), &[0, 1, 9]));
    mesh.heal();
    mesh.connect_all();
    mesh.run(SETTLE);
    for (nodes, fetches, expected) in
        [(Nodes::Reachable, false, true), (Nodes::All, false, false), (Nodes::Count(0), true, false)]
    {
        let wait = WaitRequest { fetches, ..WaitRequest::new(Subject::Space(None), nodes, SETTLE) };
        let reply = mesh.request_later(0, LocalRequest::Wait { space, wait }, 2 * SETTLE);
        assert!(matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied == expected), "{nodes:?}");
    }
}

#[test]
fn a_known_member_keeps_a_new_fleet_waiting_but_does_not_block_its_own_revocation() {
    let (mut mesh, space) = fleet(3);
    mesh.partition(&[2], &[0, 1]);
    mesh.partition(&[0], &[1]);
    (0..2).for_each(|node| restart(&mut mesh, space, node, Waiting(Founding), &[0, 1]));
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(SETTLE);
    assert_eq!(mesh.recovery(0, space).awaited_members, [mesh.nodes[2].key]);
    let tickets = [&[][..], &[1], &[2]].map(|revoked| check(&mut mesh, space, Need::Synced, revoked));
    assert_eq!(results(&mut mesh, tickets), [Err(Shortfall::Waiting), Err(Shortfall::Waiting), Ok(())]);
}

fn check(mesh: &mut Mesh, space: SpaceId, need: Need, revoked: &[usize]) -> u64 {
    let revoked = revoked.iter().map(|node| mesh.nodes[*node].key).collect();
    let ticket =
        mesh.start_request(0, LocalRequest::Check { space, check: CheckRequest { revoked, ..need.into() } });
    mesh.run(Duration::from_millis(1));
    ticket
}

fn results<const N: usize>(mesh: &mut Mesh, tickets: [u64; N]) -> [Result<(), Shortfall>; N] {
    mesh.run(SETTLE);
    tickets.map(|ticket| match &mesh.nodes[0].replies[&ticket] {
        Ok(Reply::Checked(verdict)) => verdict.clone(),
        other => panic!("{other:?}"),
    })
}

#[test]
fn neither_silence_nor_a_disconnect_passes_a_check() {
    for disconnects in [false, true] {
        let (mut mesh, space) = fleet(3);
        let peer = mesh.nodes[2].key;
        mesh.silence(0, 2);
        let tickets = [&[][..], &[2]].map(|revoked| check(&mut mesh, space, Need::Recent, revoked));
        if disconnects {
            mesh.send(0, Input::PeerDown { peer });
        }
        assert_eq!(results(&mut mesh, tickets), [Err(Shortfall::Unanswered(vec![peer])), Ok(())]);
    }
}

#[test]
fn one_of_the_named_members_must_sync_now_and_the_others_may_be_silent() {
    let (mut mesh, space) = fleet(4);
    mesh.partition(&[0], &[3]);
    mesh.silence(0, 2);
    let silent = mesh.nodes[2].key;
    let tickets = [&[1, 2, 3][..], &[2], &[3]].map(|named| {
        let one_of = named.iter().map(|node| mesh.nodes[*node].key).collect();
        let check = CheckRequest { one_of, ..Need::Synced.into() };
        mesh.start_request(0, LocalRequest::Check { space, check })
    });
    let expected = [Ok(()), Err(Shortfall::Unanswered(vec![silent])), Err(Shortfall::Unreachable)];
    assert_eq!(results(&mut mesh, tickets), expected);
}

#[test]
fn members_that_were_already_disconnected_keep_the_one_hour_rule() {
    let (mut mesh, space) = fleet(2);
    mesh.partition(&[0], &[1]);
    for (pause, recent) in [(60, Ok(())), (3_600, Err(Shortfall::Unconfirmed))] {
        mesh.run(Duration::from_secs(pause));
        let tickets = [Need::Recent, Need::New].map(|need| check(&mut mesh, space, need, &[]));
        assert_eq!(results(&mut mesh, tickets), [recent, Err(Shortfall::Unconfirmed)]);
    }
}

#[test]
fn a_connected_member_that_has_left_the_space_counts_as_an_answer() {
    let (mut mesh, space) = fleet(3);
    mesh.request(2, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    let ticket = check(&mut mesh, space, Need::New, &[]);
    assert_eq!(results(&mut mesh, [ticket]), [Ok(())]);
}

#[test]
fn a_node_confirms_its_source_as_soon_as_it_is_current() {
    for seed in 0..20 {
        let mut mesh = Mesh::new(2, seed);
        let space = mesh.shared_space();
        mesh.partition(&[0], &[1]);
        mesh.restart(0);
        restart(&mut mesh, space, 1, Waiting(Joined), &[0]);
        mesh.heal();
        mesh.connect_all();
        while mesh.nodes[1].copy != Some(Current) {
            mesh.run_to_next_step();
        }
        mesh.run(Duration::from_millis(90));
        mesh.partition(&[0], &[1]);
        mesh.run(SETTLE);
        let ticket = check(&mut mesh, space, Need::Recent, &[]);
        assert_eq!(results(&mut mesh, [ticket]), [Ok(())], "{seed}");
    }
}

#[test]
fn a_heartbeat_from_before_the_last_write_does_not_end_a_join() {
    for distance in [0, 1_000, 100_000] {
        let mut mesh = Mesh::new(2, 1);
        mesh.distance = distance;
        let space = mesh.create_space(0);
        mesh.run(SETTLE);
        mesh.put(0, space, "d", "{}");
        let ticket = Box::new(mesh.invite(0, space, starling_crdt::charter::Role::Writer));
        mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
        let joining = FreshnessReport { state: Waiting(Joined), is_joining: true, ..Default::default() };
        mesh.request(1, LocalRequest::AwaitSync { space, awaited: joining.awaited(false) }).unwrap();
        mesh.connect(1, 0);
        for _ in 0..500 {
            mesh.run_to_next_step();
            assert!(mesh.nodes[1].is_joining || mesh.document(1, space, "d").is_some(), "{distance}");
        }
        assert!(!mesh.nodes[1].is_joining);
    }
}
