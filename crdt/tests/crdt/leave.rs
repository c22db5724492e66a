//! Leaving a space: which data is removed, and when leaving is refused.

use std::time::Duration;

use starling_crdt::base::time::WallTime;
use starling_crdt::charter::Role;
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::membership::{Reason, State};
use starling_crdt::replica::{Input, LocalRequest, Refusal, Reply, RequestTicket, finish_leaving};
use starling_crdt::store::backup::BackupWriter;
use starling_crdt::store::{KeyRange, MemoryStore, Store, StoreRead, Table, WriteBatch};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

fn rows(store: &dyn StoreRead) -> usize {
    let of_spaces = Table::ALL.into_iter().filter(|table| !matches!(table, Table::Meta | Table::Peers));
    of_spaces.map(|table| store.rows(table, KeyRange::ALL, usize::MAX).unwrap().len()).sum()
}

#[test]
fn a_space_that_was_left_leaves_no_row_and_the_others_keep_theirs() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    for number in 0..200 {
        mesh.put(0, space, &format!("d/{number}"), r#"{"a": 1}"#);
    }
    mesh.run(Duration::from_secs(5));
    let kept = mesh.contents(0, space);
    assert_eq!(mesh.contents(1, space).len(), 200);
    mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    assert!(matches!(mesh.request(1, LocalRequest::Members { space }), Err(Refusal::UnknownSpace(_))));
    mesh.run(Duration::from_secs(5));
    assert_eq!(rows(mesh.nodes[1].store()), 0);
    assert!(mesh.nodes[1].topics.is_empty());
    assert_eq!(mesh.contents(0, space), kept);
    assert!(mesh.nodes[0].effects.iter().any(|effect| effect.contains("Left")), "no farewell was heard");
    mesh.put(0, space, "later", "{}");
    mesh.run(Duration::from_secs(60));
    assert_eq!(rows(mesh.nodes[1].store()), 0);
}

#[test]
fn a_removal_that_a_stop_cut_short_goes_on_and_the_space_can_be_joined_again() {
    let mut mesh = Mesh::new(2, 2);
    let space = mesh.shared_space();
    for number in 0..300 {
        mesh.put(0, space, &format!("d/{number}"), r#"{"a": 1}"#);
    }
    mesh.run(Duration::from_secs(5));
    mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.restart(1);
    assert!(rows(mesh.nodes[1].store()) > 0, "the removal was done in one step");
    mesh.connect_all();
    let ticket = mesh.invite(0, space, Role::Writer);
    mesh.request(1, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.run(Duration::from_secs(60));
    mesh.put(1, space, "d/7", r#"{"a": 2}"#);
    mesh.run(Duration::from_secs(5));
    mesh.assert_converged(space);
    assert_eq!(mesh.contents(1, space).len(), 300);
}

#[test]
fn a_space_is_not_left_while_nobody_else_holds_all_of_it() {
    let mut mesh = Mesh::new(2, 3);
    let space = mesh.shared_space();
    let leave = || LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) };
    mesh.put(0, space, "a", "{}");
    mesh.run(Duration::from_secs(60));
    mesh.partition(&[0], &[1]);
    mesh.put(0, space, "b", "{}");
    let refused = mesh.request_later(0, leave(), Duration::from_secs(6));
    assert!(matches!(refused, Err(Refusal::HeldNowhereElse)), "{refused:?}");
    assert_eq!(mesh.contents(0, space).len(), 2);
    mesh.heal();
    let left = mesh.request_later(0, leave(), Duration::from_secs(6));
    assert!(matches!(&left, Ok(Reply::Left(holders)) if *holders == [mesh.nodes[1].key]), "{left:?}");
    assert_eq!(mesh.contents(1, space).len(), 2);
}

#[test]
fn a_space_without_documents_is_left_at_once_and_one_with_a_first_document_is_not() {
    let mut mesh = Mesh::new(1, 9);
    let leave = |space| LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) };
    let space = mesh.create_space(0);
    assert!(matches!(mesh.request(0, leave(space)), Ok(Reply::Left(_))));
    let space = mesh.create_space(0);
    mesh.send_now(0, Input::Local { ticket: RequestTicket(1_000_000), request: leave(space) });
    mesh.put(0, space, "first", "{}");
    mesh.run(Duration::from_secs(6));
    let refused = mesh.nodes[0].replies.remove(&1_000_000);
    assert!(matches!(refused, Some(Err(Refusal::HeldNowhereElse))), "{refused:?}");
}

#[test]
fn a_space_in_which_everybody_writes_is_left_and_nothing_of_it_is_lost() {
    const TICKET: u64 = 1_000_000;
    for seed in 10..20 {
        let mut mesh = Mesh::new(2, seed);
        let space = mesh.shared_space();
        let request = LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) };
        let mut written = Vec::new();
        for number in 0..50 {
            written.push(format!("before/{number}"));
            mesh.put(0, space, &written[number], "{}");
        }
        mesh.give(0, Input::Local { ticket: RequestTicket(TICKET), request });
        let left = (0..).find_map(|number| {
            let name = format!("own/{number}");
            let value = Json::parse("{}").unwrap();
            match mesh.write(0, space, &name, Edit::Put { value, base: None }) {
                Ok(_) => written.push(name),
                Err(Refusal::Leaving) => {}
                refused => assert!(matches!(refused, Err(Refusal::UnknownSpace(_))), "{refused:?}"),
            }
            mesh.run(Duration::from_millis(10));
            mesh.put(1, space, &format!("other/{number}"), "{}");
            mesh.run(Duration::from_millis(10));
            mesh.nodes[0].replies.remove(&TICKET)
        });
        assert!(matches!(left, Some(Ok(Reply::Left(_)))), "seed {seed}: {left:?}");
        let lost = written.iter().find(|name| mesh.document(1, space, name).is_none());
        assert_eq!(lost, None, "seed {seed}");
    }
}

#[test]
fn what_is_written_in_the_step_that_leaves_is_announced_and_harms_nothing() {
    let mut mesh = Mesh::new(2, 4);
    let space = mesh.shared_space();
    let write = starling_crdt::replica::Write {
        space,
        document: "last".parse().unwrap(),
        edit: starling_crdt::document::Edit::Put {
            value: starling_crdt::document::Json::parse("{}").unwrap(),
            base: None,
        },
        condition: Default::default(),
        request_id: None,
    };
    let replies =
        mesh.batch(1, vec![LocalRequest::write(write), LocalRequest::LeaveSpace { space, confirm: None }]);
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    mesh.run(Duration::from_secs(5));
    assert!(mesh.document(0, space, "last").is_some());
    assert_eq!(rows(mesh.nodes[1].store()), 0);
}

#[test]
fn a_running_node_that_left_stays_left_until_it_rejoins() {
    let mut mesh = Mesh::new(3, 5);
    let space = mesh.shared_space();
    mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.run(Duration::from_secs(5));
    for _ in 0..2 {
        for other in [0, 2] {
            assert_eq!(mesh.sighting(other, space, 1).state, Some(State::Left));
            mesh.disconnect(1, other);
        }
        mesh.run(Duration::from_secs(5));
        mesh.connect_all();
        mesh.run(Duration::from_secs(120));
    }
    assert!(mesh.sighting(0, space, 1).connected, "it still runs");
    assert_eq!(mesh.sighting(0, space, 1).state, Some(State::Left));
    let ticket = mesh.invite(0, space, Role::Writer);
    mesh.request(1, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.run(Duration::from_secs(10));
    for other in [0, 2] {
        assert_eq!(mesh.sighting(other, space, 1).state, Some(State::Alive));
    }
}

#[test]
fn a_cleanly_stopped_node_is_alive_as_soon_as_it_reconnects() {
    let mut mesh = Mesh::new(2, 6);
    let space = mesh.shared_space();
    mesh.announce_leave(1);
    assert_eq!(mesh.sighting(0, space, 1).state, Some(State::Left));
    mesh.restart(1);
    mesh.run(Duration::from_millis(100));
    assert_eq!(mesh.sighting(0, space, 1).state, Some(State::Left));
    mesh.connect_all();
    mesh.run(Duration::from_millis(100));
    let seen = mesh.sighting(0, space, 1);
    assert_eq!((seen.state, seen.reason), (Some(State::Alive), Some(Reason::Connected)));
}

#[test]
fn a_leave_that_was_not_durable_loses_sight_of_nobody() {
    let mut mesh = Mesh::new(2, 7);
    let space = mesh.shared_space();
    mesh.nodes[0].store_now(How::Loses);
    let refused = mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None });
    assert!(matches!(refused, Err(Refusal::Store(_))), "{refused:?}");
    mesh.nodes[0].store_now(How::Works);
    let seen = mesh.sighting(0, space, 1);
    assert_eq!((seen.state, seen.reason), (Some(State::Alive), Some(Reason::Connected)));
    let before = mesh.nodes[0].effects.len();
    mesh.run(Duration::from_secs(120));
    let reported = mesh.nodes[0].effects[before..].iter().find(|effect| effect.contains("MemberChanged"));
    assert_eq!(reported, None);
    mesh.put(0, space, "after", "{}");
    mesh.run(Duration::from_secs(5));
    assert!(mesh.document(1, space, "after").is_some(), "it is still in the space");
}

#[test]
fn member_states_are_stored_after_a_failed_commit() {
    let mut mesh = Mesh::new(2, 8);
    let space = mesh.shared_space();
    mesh.partition(&[0], &[1]);
    mesh.nodes[0].store_now(How::Loses);
    mesh.run(Duration::from_secs(60));
    assert_eq!(mesh.sighting(0, space, 1).state, Some(State::Away));
    mesh.nodes[0].store_now(How::Works);
    mesh.run(Duration::from_secs(120));
    mesh.restart(0);
    let seen = mesh.sighting(0, space, 1);
    assert_eq!((seen.state, seen.reason), (Some(State::Away), Some(Reason::ConnectionLost)));
}

#[test]
fn a_left_or_away_member_counts_as_no_copy() {
    for announce_leave in [true, false] {
        let mut mesh = Mesh::new(2, 20);
        let space = mesh.shared_space();
        mesh.put(0, space, "a", "{}");
        // Run until the latest heartbeats show that both nodes are in sync.
        mesh.run(Duration::from_secs(120));
        let state = if announce_leave {
            mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
            State::Left
        } else {
            mesh.partition(&[0], &[1]);
            State::Away
        };
        mesh.run(Duration::from_secs(60));
        assert_eq!(mesh.sighting(0, space, 1).state, Some(state));
        let leave = LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) };
        let refused = mesh.request_later(0, leave, Duration::from_secs(6));
        assert!(matches!(refused, Err(Refusal::HeldNowhereElse)), "{state:?}: {refused:?}");
        assert_eq!(mesh.contents(0, space).len(), 1);
    }
}

#[test]
fn two_nodes_leaving_at_once_do_not_confirm_each_other() {
    const TICKET: u64 = 1_000_000;
    let mut mesh = Mesh::new(2, 21);
    let space = mesh.shared_space();
    let leave = || LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) };
    mesh.put(0, space, "a", "{}");
    mesh.run(Duration::from_secs(120));
    for index in 0..2 {
        mesh.give(index, Input::Local { ticket: RequestTicket(TICKET), request: leave() });
    }
    mesh.run(Duration::from_secs(6));
    for node in &mut mesh.nodes {
        let refused = node.replies.remove(&TICKET);
        assert!(matches!(refused, Some(Err(Refusal::HeldNowhereElse))), "{refused:?}");
    }
    let left = mesh.request_later(0, leave(), Duration::from_secs(6));
    assert!(matches!(left, Ok(Reply::Left(_))), "{left:?}");
    assert_eq!(mesh.contents(1, space).len(), 1);
}

#[test]
fn a_rejoining_node_catches_up_despite_a_stalled_sync() {
    let mut mesh = Mesh::new(2, 22);
    let space = mesh.shared_space();
    mesh.put(0, space, "a", "{}");
    // Node 0's quota is full from here on, so syncs with it back off.
    mesh.restart_with_quota(0, Some(1));
    mesh.connect_all();
    for number in 0..35 {
        mesh.put(1, space, &format!("own/{number}"), "{}");
        mesh.run(Duration::from_secs(20));
    }
    assert_eq!(mesh.contents(0, space).len(), 1);
    mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.run(Duration::from_secs(5));
    let ticket = mesh.invite(0, space, Role::Writer);
    mesh.request(1, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.run(Duration::from_secs(60));
    assert_eq!(mesh.contents(1, space).len(), 1);
}

#[test]
fn rows_awaiting_removal_are_not_backed_up_and_can_be_removed_offline() {
    let mut mesh = Mesh::new(1, 2);
    let space = mesh.shared_space();
    for number in 0..100 {
        mesh.put(0, space, &format!("secret/{number}"), "{}");
    }
    // A long history has cache rows, which are outside the space's own tables.
    for number in 0..600 {
        mesh.put(0, space, "secret/long", &format!(r#"{{"n": {number}}}"#));
    }
    mesh.run(Duration::from_secs(60));
    mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    let original = mesh.nodes[0].store();
    let mut batch = WriteBatch::default();
    for table in Table::ALL {
        for (key, value) in original.rows(table, KeyRange::ALL, usize::MAX).unwrap() {
            batch.put(table, key, value);
        }
    }
    let mut store = MemoryStore::new(original.store_id());
    store.commit(&batch).unwrap();
    assert!(rows(&store) > 100);
    let meta = store.rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap();
    assert!(meta.iter().any(|(key, _)| String::from_utf8_lossy(key).contains("secret/long")));

    let mut backup = BackupWriter::new(&store, mesh.nodes[0].key, WallTime(0));
    while let Some(bytes) = backup.next_bytes().unwrap() {
        assert!(!String::from_utf8_lossy(&bytes).contains("secret/"));
    }
    finish_leaving(&mut store).unwrap();
    assert_eq!(rows(&store), 0);
}
