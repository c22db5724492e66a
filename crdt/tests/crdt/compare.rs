//! Comparing two nodes reports differences down to the change, without fetching anything.

use std::time::Duration;

use starling_crdt::base::id::{Actor, AuthorKey, DocumentName, Position, SpaceId, StoreId};
use starling_crdt::base::limits::COMPARISONS_MAX;
use starling_crdt::protocol::sync::{ItemName, RefusalCode, Request, Response, SyncStatus, encode_message};
use starling_crdt::replica::{
    Comparison, ComparisonError, ComparisonOutcome, Input, LocalRequest, Refusal, Reply, RequestTicket,
};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;
use starling_testkit::mesh::rogue::{Rogue, put};

const SOON: Duration = Duration::from_millis(200);

fn wish(space: SpaceId, document: Option<&str>, peer: AuthorKey) -> LocalRequest {
    let document = document.map(|name| DocumentName::new(name).unwrap());
    LocalRequest::Compare { space, document, peer, timeout: Duration::from_secs(2) }
}

fn compared(mesh: &mut Mesh, from: usize, request: LocalRequest, within: Duration) -> ComparisonOutcome {
    match mesh.request_later(from, request, within) {
        Ok(Reply::Compared(compared)) => compared,
        other => panic!("{other:?}"),
    }
}

fn with(mesh: &mut Mesh, from: usize, space: SpaceId, document: Option<&str>, to: usize) -> Comparison {
    let peer = mesh.nodes[to].key;
    match compared(mesh, from, wish(space, document, peer), SOON) {
        ComparisonOutcome::With(found) => *found,
        other => panic!("{other:?}"),
    }
}

/// Returns each differing item's document, with the local and remote change counts.
fn differing_items(found: &Comparison) -> Vec<(String, u64, u64)> {
    let name = |document: &Option<DocumentName>| document.as_ref().map_or("?".into(), ToString::to_string);
    found.differences.iter().map(|one| (name(&one.document), one.ours, one.theirs)).collect()
}

fn unasked(mesh: &mut Mesh, space: SpaceId, peer: AuthorKey) -> ComparisonError {
    match compared(mesh, 0, wish(space, None, peer), Duration::from_secs(5)) {
        ComparisonOutcome::Unasked(why) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn equal_nodes_compare_in_one_round_trip() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "a", "{}");
    mesh.run(Duration::from_secs(1));
    let found = with(&mut mesh, 1, space, None, 0);
    assert_eq!((differing_items(&found), found.differing, found.complete), (vec![], 0, true));
    assert_eq!((found.round_trips, found.charters_equal), (1, true));
    assert!(found.sent + found.received < 300, "{found:?}");
    assert_eq!((found.ours, found.theirs), (found.ours_after, found.theirs_after));
}

#[test]
fn what_either_side_lacks_is_named_with_both_numbers_and_not_fetched() {
    let mut mesh = Mesh::new(2, 2);
    let space = mesh.shared_space();
    for number in 0..1_000 {
        mesh.put(0, space, &format!("d/{number}"), r#"{"n": 1}"#);
    }
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    mesh.gossip_loss = 100;
    for number in 0..4 {
        mesh.set(0, space, &format!("d/{number}"), "/n", "2");
    }
    for number in 0..5 {
        mesh.put(1, space, &format!("new/{number}"), "{}");
    }
    mesh.set(1, space, "d/900", "/n", "3");
    let held = |mesh: &mut Mesh| match mesh.request(1, LocalRequest::Status) {
        Ok(Reply::Status(status)) => status.spaces[0].changes,
        other => panic!("{other:?}"),
    };
    let before = held(&mut mesh);
    let found = with(&mut mesh, 0, space, None, 1);
    let mut expected: Vec<_> = (0..4).map(|number| (format!("d/{number}"), 2, 1)).collect();
    expected.push(("d/900".into(), 0, 1));
    expected.extend((0..5).map(|number| (format!("new/{number}"), 0, 1)));
    assert_eq!(differing_items(&found), expected);
    assert_eq!((found.differing, found.complete), (10, true));
    // The node knows the author of its own changes, but has not seen the other node's incarnation.
    assert_eq!(found.differences[0].author, Some(mesh.nodes[0].key));
    assert_eq!(found.differences[9].author, None);
    assert!(found.round_trips <= 7 && found.sent + found.received <= 64 * 1024, "{found:?}");
    assert_eq!(held(&mut mesh), before, "nothing was fetched");
    mesh.run(Duration::from_secs(120));
    assert_eq!(differing_items(&with(&mut mesh, 0, space, None, 1)), vec![], "repair went on");
}

#[test]
fn one_document_is_compared_alone() {
    let mut mesh = Mesh::new(2, 3);
    let space = mesh.shared_space();
    mesh.gossip_loss = 100;
    for name in ["a", "b", "c"] {
        mesh.put(0, space, name, "{}");
    }
    let found = with(&mut mesh, 1, space, Some("b"), 0);
    assert_eq!(differing_items(&found), [("b".to_owned(), 0, 1)]);
    assert_eq!(differing_items(&with(&mut mesh, 0, space, Some("b"), 1)), [("b".to_owned(), 1, 0)]);
    assert_eq!(differing_items(&with(&mut mesh, 0, space, Some("nowhere"), 1)), vec![]);
}

#[test]
fn the_two_sides_of_a_fork_differ_though_their_numbers_do_not() {
    let mut mesh = Mesh::new(3, 4);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[2], space, 7);
    mesh.partition(&[0], &[1, 2]);
    mesh.run(Duration::from_secs(1));
    for (node, text) in [(0, "left"), (1, "right")] {
        let change = rogue.change(1, 1, &[], vec![put("x", text)]);
        mesh.gossip(node, rogue.key(), rogue.topic(), &rogue.payload("doc", &[&change]));
    }
    // Nodes that cannot store the proof keep their branches.
    (0..3).for_each(|node| mesh.nodes[node].store_now(How::Loses));
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    let found = with(&mut mesh, 0, space, None, 1);
    assert_eq!(differing_items(&found), [("doc".to_owned(), 1, 1)]);
    assert!(found.differences[0].forked);
    assert_eq!(found.differences[0].author, Some(rogue.key()));
    (0..3).for_each(|node| mesh.nodes[node].store_now(How::Works));
    mesh.run(Duration::from_secs(300));
    assert_eq!(with(&mut mesh, 0, space, None, 1).differing, 0);
}

#[test]
fn a_failed_comparison_reports_its_reason() {
    let mut mesh = Mesh::new(2, 5);
    let space = mesh.shared_space();
    let own = mesh.nodes[0].key;
    let other = mesh.nodes[1].key;
    let refused = mesh.request(0, wish(space, None, own));
    assert!(matches!(refused, Err(Refusal::ThisNode)), "{refused:?}");
    mesh.partition(&[0], &[1]);
    mesh.run(Duration::from_secs(1));
    assert_eq!(unasked(&mut mesh, space, other), ComparisonError::NotConnected);

    let silent = AuthorKey([0xaa; 32]);
    mesh.rogue_up(0, silent, Box::new(|_| None));
    assert_eq!(unasked(&mut mesh, space, silent), ComparisonError::TimedOut);

    let older = AuthorKey([0xbb; 32]);
    let refusal = Response::Refused { code: RefusalCode::Unsupported, reason: "unknown kind".into() };
    mesh.rogue_up(0, older, Box::new(move |_| Some(encode_message(&refusal))));
    assert_eq!(unasked(&mut mesh, space, older), ComparisonError::Refused("unknown kind".into()));

    let confused = AuthorKey([0xcc; 32]);
    mesh.rogue_up(0, confused, Box::new(|_| Some(encode_message(&Response::Done))));
    assert!(matches!(unasked(&mut mesh, space, confused), ComparisonError::Refused(_)));
}

#[test]
fn a_peer_that_goes_away_in_the_middle_ends_the_comparison() {
    let mut mesh = Mesh::new(2, 6);
    let space = mesh.shared_space();
    mesh.gossip_loss = 100;
    mesh.put(0, space, "a", "{}");
    let other = mesh.nodes[1].key;
    // A round trip takes at least 4 ms, and the comparison needs several.
    let compared = {
        let ticket = 900;
        let request = wish(space, None, other);
        mesh.give(0, Input::Local { ticket: RequestTicket(ticket), request });
        mesh.run(Duration::from_millis(9));
        mesh.partition(&[0], &[1]);
        mesh.run(Duration::from_secs(1));
        mesh.nodes[0].replies.remove(&ticket)
    };
    assert!(
        matches!(compared, Some(Ok(Reply::Compared(ComparisonOutcome::Unasked(ComparisonError::Lost))))),
        "{compared:?}"
    );
}

#[test]
fn names_that_do_not_match_their_items_are_ignored() {
    let mut mesh = Mesh::new(1, 7);
    let space = mesh.shared_space();
    mesh.put(0, space, "a", "{}");
    let liar = AuthorKey([0xdd; 32]);
    let answers = move |request| {
        let standing = |named| {
            let position = Position { store: StoreId([1; 16]), commit: 1 };
            Response::Looked(SyncStatus { position, statements: [0; 8], items: 1, named })
        };
        let invented = ItemName { document: DocumentName::new("invented").unwrap(), actor: Actor([1; 16]) };
        Some(encode_message(&match request {
            Ok(Request::Look(look)) => standing(look.items.iter().map(|_| Some(invented.clone())).collect()),
            Ok(Request::Reconcile { .. }) => {
                use starling_crdt::protocol::sync::{OfferedItem, RangeResponse};
                let key = starling_crdt::history::ItemKey([9; 16]);
                let item = OfferedItem { key, seq: 3, hash: [0; 8] };
                Response::Ranges(vec![Some(RangeResponse::Items(vec![item]))])
            }
            _ => Response::Hello(vec![]),
        }))
    };
    mesh.rogue_up(0, liar, Box::new(answers));
    let ComparisonOutcome::With(found) = compared(&mut mesh, 0, wish(space, None, liar), SOON) else {
        panic!("it answers")
    };
    let mut differing_items = differing_items(&found);
    differing_items.sort();
    assert_eq!(differing_items, [("?".to_owned(), 0, 3), ("a".to_owned(), 1, 0)]);
    assert!(!found.charters_equal);
}

#[test]
fn comparisons_are_bounded_and_end_when_nobody_waits() {
    let mut mesh = Mesh::new(1, 8);
    let space = mesh.shared_space();
    let silent = AuthorKey([0xee; 32]);
    mesh.rogue_up(0, silent, Box::new(|_| None));
    let most = COMPARISONS_MAX as u64;
    for id in 0..=most {
        let ticket = RequestTicket(1_000 + id);
        mesh.give(0, Input::Local { ticket, request: wish(space, None, silent) });
    }
    let last = mesh.nodes[0].replies.remove(&(1_000 + most));
    assert!(matches!(last, Some(Err(Refusal::TooMany { .. }))), "{last:?}");
    for id in 0..most {
        mesh.give(0, Input::Cancelled { ticket: RequestTicket(1_000 + id), space: Some(space) });
    }
    mesh.run(Duration::from_secs(10));
    assert!((0..most).all(|id| !mesh.nodes[0].replies.contains_key(&(1_000 + id))), "nobody waits");
    assert_eq!(unasked(&mut mesh, space, silent), ComparisonError::TimedOut);
}
