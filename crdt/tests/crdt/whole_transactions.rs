//! A node knows exactly when it holds only a part of another node's transaction.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::Part;
use starling_crdt::replica::{Condition, Input, RequestTicket, Write};
use starling_crdt::store::Incomplete;
use starling_testkit::mesh::Mesh;

const WRITER: usize = 0;
const READER: usize = 1;
const START: &str = r#"{"n":{"$counter":1}}"#;
/// What a line does. Its document starts as `START`, or is deleted for the last.
const LINES: [&str; 5] = ["put", "delete", "increment", "unchanged", "recreate"];

fn wait(mesh: &mut Mesh, seconds: u64) {
    mesh.run(Duration::from_secs(seconds));
}

fn fleet() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.connect_all();
    wait(&mut mesh, 15);
    (mesh, space)
}

fn edit(line: &str) -> Edit {
    let put = |text: &str| Edit::Put { value: Json::parse(text).unwrap(), base: None };
    match line {
        "put" => put(r#"{"m":2}"#),
        "delete" => Edit::Remove,
        "unchanged" => put(START),
        _ => Edit::Increment { pointer: "/n".parse().unwrap(), by: 1 },
    }
}

fn transact(mesh: &mut Mesh, space: SpaceId, lines: &[(&str, &str)]) {
    let write = |(name, line): &(&str, &str)| {
        let document = name.parse().unwrap();
        Part::from(Write {
            space,
            document,
            edit: edit(line),
            condition: Condition::default(),
            request_id: None,
        })
    };
    let ticket = RequestTicket(u64::MAX);
    mesh.send(
        WRITER,
        Input::Local {
            ticket,
            request: starling_crdt::replica::WriteRequest::transaction(
                lines.iter().map(write).collect(),
                Default::default(),
            )
            .into(),
        },
    );
    mesh.run(Duration::from_millis(20));
}

fn incomplete(mesh: &Mesh, node: usize, space: SpaceId) -> Incomplete {
    let node = &mesh.nodes[node];
    Incomplete::read(node.store(), node.reader.space(space).unwrap().index).unwrap()
}

fn is_partial(mesh: &Mesh, space: SpaceId) -> bool {
    !incomplete(mesh, READER, space).actors.is_empty()
}

/// Cuts the reader off, makes a transaction, and gives the reader its first part.
fn deliver_a_part(mesh: &mut Mesh, space: SpaceId, lines: &[(&str, &str)]) {
    mesh.partition(&[READER], &[WRITER, 2]);
    wait(mesh, 30);
    mesh.published.clear();
    transact(mesh, space, lines);
    let (topic, payload) = mesh.published_one_by_one().remove(0);
    mesh.gossip(READER, mesh.nodes[WRITER].key, topic, &payload);
    assert!(is_partial(mesh, space));
}

#[test]
fn any_proper_part_of_any_three_lines_is_known_to_be_one() {
    let (mut mesh, space) = fleet();
    let all = LINES.iter().flat_map(|a| LINES.iter().flat_map(move |b| LINES.map(|c| [*a, *b, c])));
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    let cases = Vec::from_iter(all.flat_map(|lines| orders.map(|order| (lines, order))).enumerate());
    let names = |number: usize| ["a", "b", "c"].map(|name| format!("{number}/{name}"));
    for (number, (lines, _)) in &cases {
        for (name, line) in names(*number).iter().zip(lines) {
            mesh.put(WRITER, space, name, START);
            if *line == "recreate" {
                mesh.write(WRITER, space, name, Edit::Remove).unwrap();
            }
        }
    }
    wait(&mut mesh, 5);
    mesh.partition(&[READER], &[WRITER, 2]);
    for (number, (lines, order)) in cases {
        let names = names(number);
        let heads = |mesh: &Mesh, node: usize| {
            names
                .each_ref()
                .map(|name| mesh.nodes[node].reader.document(space, &name.parse().unwrap()).unwrap().heads)
        };
        let before = heads(&mesh, READER);
        mesh.published.clear();
        transact(&mut mesh, space, &Vec::from_iter(names.iter().map(String::as_str).zip(lines)));
        let mut frames = mesh.published_one_by_one();
        let parts = lines.iter().filter(|line| **line != "unchanged").count();
        // Heartbeats may be among them.
        if frames.len() == parts {
            frames = order.iter().filter_map(|at| frames.get(*at).cloned()).collect();
        }
        for (topic, payload) in frames {
            mesh.gossip(READER, mesh.nodes[WRITER].key, topic, &payload);
            let now = heads(&mesh, READER);
            assert_eq!(
                is_partial(&mesh, space),
                now != before && now != heads(&mesh, WRITER),
                "{lines:?} {order:?}"
            );
        }
        assert_eq!(heads(&mesh, READER), heads(&mesh, WRITER), "{lines:?}");
    }
    // A node that gets each transaction in one step never marks it.
    assert_eq!(incomplete(&mesh, WRITER, space), Incomplete::default());
    assert!(incomplete(&mesh, 2, space).actors.is_empty());
}

#[test]
fn a_part_stays_marked_through_a_restart_and_for_as_long_as_its_writer_is_away() {
    let (mut mesh, space) = fleet();
    mesh.put(WRITER, space, "stock", START);
    wait(&mut mesh, 1);
    mesh.deaf.insert(2);
    deliver_a_part(&mut mesh, space, &[("orders/1", "put"), ("stock", "increment")]);
    let marked = incomplete(&mesh, READER, space);
    assert!(marked.actors.values().all(|parts| parts.overlaps("orders/") && !parts.overlaps("flags/")));

    mesh.restart(READER);
    mesh.deaf.clear();
    mesh.heal();
    mesh.partition(&[WRITER], &[READER, 2]);
    mesh.connect(READER, 2);
    wait(&mut mesh, 3_600);
    assert_eq!(incomplete(&mesh, READER, space), marked);
    assert!(!incomplete(&mesh, 2, space).actors.is_empty(), "a relay knows it too");

    mesh.heal();
    mesh.connect_all();
    wait(&mut mesh, 15);
    assert!((0..3).all(|node| incomplete(&mesh, node, space).actors.is_empty()));
}

#[test]
fn a_stored_part_is_still_known_to_be_one() {
    let (mut mesh, space) = fleet();
    // The fixture is the reader's store, and is loaded into the first node.
    mesh.nodes.swap(0, READER);
    crate::retention::load_store(&mut mesh, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/partial_store.txt"));
    let marked = incomplete(&mesh, 0, space);
    assert_eq!(marked.actors.len(), 1);
    assert!(marked.actors.values().all(|parts| parts.overlaps("orders/") && !parts.overlaps("flags/")));
}

#[test]
fn the_mark_ends_once_the_rest_is_known_to_be_lost() {
    for is_distant in [false, true] {
        let (mut mesh, space) = fleet();
        mesh.put(WRITER, space, "stock", START);
        wait(&mut mesh, 1);
        let backup = mesh.nodes[WRITER].backup();
        mesh.deaf.insert(2);
        deliver_a_part(&mut mesh, space, &[("orders/1", "put"), ("stock", "increment")]);
        mesh.deaf.clear();
        mesh.restore(WRITER, space, &backup);
        mesh.heal();
        if is_distant {
            mesh.partition(&[WRITER], &[READER]);
        }
        mesh.connect(WRITER, 2);
        mesh.connect(READER, 2);
        if is_distant {
            wait(&mut mesh, 300);
            assert!(is_partial(&mesh, space));
        } else {
            mesh.connect(WRITER, READER);
        }
        // The writer itself shows that soon.
        wait(&mut mesh, if is_distant { 1_500 } else { 120 });
        assert!(!is_partial(&mesh, space), "distant: {is_distant}");
        wait(&mut mesh, 1_500);
        assert!(incomplete(&mesh, WRITER, space).actors.is_empty());
    }
}

#[test]
fn the_mark_ends_once_no_member_is_left_that_could_have_the_rest() {
    for is_revoked in [false, true] {
        let (mut mesh, space) = fleet();
        mesh.grant(WRITER, space, READER, starling_crdt::charter::Role::Admin);
        mesh.put(WRITER, space, "stock", START);
        wait(&mut mesh, 15);
        deliver_a_part(&mut mesh, space, &[("orders/1", "put"), ("stock", "increment")]);
        // The writer made this node an admin, so it can only be written off.
        for lost in [WRITER, 2] {
            wait(&mut mesh, 3_600);
            assert!(is_partial(&mesh, space), "node {lost} could have the rest");
            let key = mesh.nodes[lost].key;
            if is_revoked && lost != WRITER {
                mesh.revoke(READER, space, lost).unwrap();
            } else {
                mesh.administer(READER, space, |admin| admin.write_off(&[key], false)).unwrap();
            }
        }
        wait(&mut mesh, 1);
        assert!(!is_partial(&mesh, space), "revoked: {is_revoked}");
    }
}

#[test]
fn a_node_that_has_missed_a_prune_marks_what_it_lacks_and_after_an_old_erasure_nothing() {
    for (is_erased, is_joiner) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut mesh = Mesh::new(3, 1);
        let space = mesh.create_space(WRITER);
        let join = |mesh: &mut Mesh, node: usize| {
            let ticket = Box::new(mesh.invite(WRITER, space, starling_crdt::charter::Role::Writer));
            mesh.request(node, starling_crdt::replica::LocalRequest::Join { ticket, awaited: None }).unwrap();
            mesh.connect(node, WRITER);
        };
        (if is_joiner { 2..3 } else { 1..3 }).for_each(|node| join(&mut mesh, node));
        mesh.put(WRITER, space, "stock", START);
        wait(&mut mesh, 15);
        mesh.partition(&[READER], &[WRITER, 2]);
        for number in 0..5 {
            transact(&mut mesh, space, &[(&format!("orders/{number}"), "put"), ("stock", "increment")]);
        }
        if is_erased {
            mesh.erase_by_rewrite(WRITER, space, "stock");
        } else {
            mesh.set_retention(space, [10, 20], &[WRITER]);
        }
        wait(&mut mesh, 120);
        mesh.heal();
        if is_joiner {
            join(&mut mesh, READER);
        }
        mesh.connect_all();
        for _ in 0..5_000 {
            mesh.run(Duration::from_millis(4));
            let shown = mesh.nodes[READER]
                .reader
                .space(space)
                .map(|_| mesh.contents(READER, space))
                .unwrap_or_default();
            let orders = shown.iter().filter(|(name, ..)| name.starts_with("orders/")).count();
            let stock = shown.iter().find(|(name, ..)| name == "stock").map_or(START, |(_, value, _)| value);
            let is_whole = *stock == format!(r#"{{"n":{{"$counter":{}}}}}"#, 1 + orders);
            if is_erased || is_whole && orders == 5 {
                assert!(!is_partial(&mesh, space), "erased: {is_erased}, joiner: {is_joiner}");
            } else if !is_whole {
                assert!(is_partial(&mesh, space), "{shown:?}, joiner: {is_joiner}");
            }
        }
        mesh.assert_converged(space);
        // The orders have come with their shares, and the increments without.
        let shown =
            |name: &str| mesh.nodes[READER].reader.document(space, &name.parse().unwrap()).unwrap().changes;
        assert_eq!([shown("orders/4"), shown("stock")], [1, 1]);
    }
}

#[test]
fn a_part_is_still_known_as_one_after_an_erasure_or_a_prune_of_other_changes() {
    for is_erased in [true, false] {
        let (mut mesh, space) = fleet();
        mesh.set_retention(space, [if is_erased { 1 << 20 } else { 10 }, 1 << 20], &[WRITER]);
        ["stock", "secret"].into_iter().for_each(|name| _ = mesh.put(WRITER, space, name, START));
        wait(&mut mesh, 2);
        transact(&mut mesh, space, &[("orders/0", "put"), ("secret", "increment")]);
        if is_erased {
            mesh.erase(WRITER, space, "secret");
        }
        wait(&mut mesh, 60);
        assert!(mesh.nodes[READER].reader.pruned(space, &"secret".parse().unwrap()).unwrap().is_some());
        assert!(!is_partial(&mesh, space));

        deliver_a_part(&mut mesh, space, &[("orders/1", "put"), ("stock", "increment")]);
        mesh.heal();
        wait(&mut mesh, 10);
        assert!(!is_partial(&mesh, space), "erased: {is_erased}");
    }
}
