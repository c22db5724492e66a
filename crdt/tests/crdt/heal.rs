//! The cost of a heal: traffic is at most twice the missing data, and an interrupted sync keeps its progress.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::FETCH_WANTS_MAX;
use starling_crdt::history::incarnation::VerifiedIncarnation;
use starling_crdt::replica::{LocalRequest, Reply};
use starling_crdt::store::{KeyRange, Table};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::rogue::Rogue;

/// Total size of a node's stored deltas.
fn held(mesh: &Mesh, index: usize) -> u64 {
    let rows = mesh.nodes[index].reader.store().rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap();
    rows.iter().map(|(_, value)| value.len() as u64).sum()
}

/// Total size of all anti-entropy requests and responses so far.
fn exchanged(mesh: &Mesh) -> u64 {
    mesh.nodes.iter().map(|node| node.exchanged.bytes as u64).sum()
}

fn count(mesh: &Mesh, index: usize, space: SpaceId) -> usize {
    mesh.nodes[index].reader.list(space, "", None, 100_000, false).unwrap().documents.len()
}

#[test]
fn a_heal_brings_what_is_missing_and_not_twice_as_much() {
    let mut mesh = Mesh::new(4, 11);
    let space = mesh.shared_space();
    for number in 0..200 {
        mesh.put(number % 4, space, &format!("common/{number}"), "{\"n\": 1}");
    }
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    let before = held(&mesh, 0);
    mesh.partition(&[0, 1], &[2, 3]);
    for number in 0..400 {
        let text = "x".repeat(300);
        mesh.put(number % 4, space, &format!("apart/{number}"), &format!("{{\"text\": \"{text}{number}\"}}"));
        mesh.run(Duration::from_millis(500));
    }
    // Each of the four lacks what was written on the other side.
    let missing: u64 = (0..4).map(|index| held(&mesh, index) - before).sum();
    assert!(missing > 4 * 200 * 300, "{missing}");
    let before = exchanged(&mesh);
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    let cost = exchanged(&mesh) - before;
    assert!(cost <= 2 * missing, "{cost} bytes for {missing} that were missing");
}

#[test]
fn a_heal_brings_only_what_is_missing_of_runs_that_were_merged_meanwhile() {
    let mut mesh = Mesh::new(3, 16);
    let space = mesh.shared_space();
    let text = "x".repeat(1_000);
    let write = |mesh: &mut Mesh, member: usize| {
        for document in 0..10 {
            mesh.set(0, space, &format!("d/{document}"), &format!("/{member}"), &format!("\"{text}\""));
        }
    };
    (0..10).for_each(|document| drop(mesh.put(0, space, &format!("d/{document}"), "{}")));
    (0..30).for_each(|member| write(&mut mesh, member));
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    let before = held(&mesh, 0);
    mesh.partition(&[0], &[1, 2]);
    write(&mut mesh, 30);
    // The two others lack the last change of each document.
    let missing = 2 * (held(&mesh, 0) - before);
    let merged = mesh.request_later(0, LocalRequest::Compact, Duration::from_secs(5));
    assert!(matches!(merged, Ok(Reply::Compacted(compacted)) if compacted.deltas_after == 10), "{merged:?}");
    let before = exchanged(&mesh);
    // Node 2 gets the changes from node 1, which holds each merged delta's tail under the signature of the whole.
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(Duration::from_secs(120));
    mesh.assert_converged(space);
    let cost = exchanged(&mesh) - before;
    assert!(cost <= 2 * missing, "{cost} bytes for {missing} that were missing");
}

#[test]
fn a_slow_line_brings_all_it_has_time_for_whatever_it_has_not() {
    let mut mesh = Mesh::new(2, 17);
    let spaces = [mesh.shared_space(), mesh.shared_space()];
    mesh.partition(&[0], &[1]);
    mesh.run(Duration::from_secs(1));
    let short = "z".repeat(5_000);
    let long = "z".repeat(60_000);
    for space in spaces {
        // This document sorts first, and its transfer exceeds the request timeout.
        mesh.put(0, space, "a", &format!("{{\"text\": \"{long}\"}}"));
        for number in 0..30 {
            mesh.put(0, space, &format!("d/{number}"), &format!("{{\"text\": \"{short}\"}}"));
        }
    }
    mesh.run(Duration::from_secs(1));
    mesh.line = Some(4_000);
    mesh.heal();
    mesh.run(Duration::from_secs(300));
    assert_eq!(spaces.map(|space| count(&mesh, 1, space)), [30, 30]);
    // The fetch size has shrunk below the size of this document too, although it would arrive in time.
    mesh.gossip_loss = 100;
    for space in spaces {
        mesh.put(0, space, "late", &format!("{{\"text\": \"{short}\"}}"));
    }
    mesh.run(Duration::from_secs(120));
    assert_eq!(spaces.map(|space| count(&mesh, 1, space)), [31, 31]);
    mesh.line = None;
    mesh.run(Duration::from_secs(120));
    spaces.into_iter().for_each(|space| mesh.assert_converged(space));
}

#[test]
fn a_heal_that_is_interrupted_goes_on_where_it_was() {
    const DOCUMENTS: usize = 120;
    let mut mesh = Mesh::new(2, 12);
    let space = mesh.shared_space();
    mesh.partition(&[0], &[1]);
    mesh.run(Duration::from_secs(1));
    let before = held(&mesh, 0);
    let text = "z".repeat(30_000);
    for number in 0..DOCUMENTS {
        mesh.put(0, space, &format!("d/{number}"), &format!("{{\"text\": \"{text}{number}\"}}"));
    }
    mesh.run(Duration::from_secs(1));
    let missing = held(&mesh, 0) - before;
    let before = exchanged(&mesh);
    let mut interruptions = 0;
    while count(&mesh, 1, space) < DOCUMENTS {
        let had = count(&mesh, 1, space);
        mesh.heal();
        // Break the link as soon as some documents have arrived.
        for _ in 0..20_000 {
            mesh.run(Duration::from_millis(2));
            if count(&mesh, 1, space) > had {
                break;
            }
        }
        assert!(count(&mesh, 1, space) > had, "nothing came after {interruptions} interruptions");
        mesh.partition(&[0], &[1]);
        mesh.run(Duration::from_secs(1));
        interruptions += 1;
    }
    assert!(interruptions > 2, "it came in {interruptions} parts");
    let cost = exchanged(&mesh) - before;
    // Each interruption loses one response, and each new session compares all missing items again.
    assert!(cost * 10 <= missing * 21, "{cost} bytes for {missing} in {interruptions} parts");
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
}

#[test]
fn a_large_space_does_not_keep_a_small_one_waiting() {
    let mut mesh = Mesh::new(2, 13);
    let mut spaces = [mesh.shared_space(), mesh.shared_space()];
    // Spaces are synced in ID order, so make the large one first.
    spaces.sort_unstable();
    let [large, small] = spaces;
    mesh.partition(&[0], &[1]);
    mesh.run(Duration::from_secs(1));
    let text = "z".repeat(200_000);
    for number in 0..40 {
        mesh.put(0, large, &format!("d/{number}"), &format!("{{\"text\": \"{text}{number}\"}}"));
    }
    mesh.put(0, small, "flag", "{\"on\": true}");
    mesh.run(Duration::from_secs(1));
    mesh.heal();
    while count(&mesh, 1, small) == 0 {
        mesh.run(Duration::from_millis(1));
    }
    let come = count(&mesh, 1, large);
    assert!(come <= 20, "{come} of 40 large documents came before the small one");
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(large);
}

#[test]
fn everybody_who_lacks_much_is_served_a_chunk_at_a_time() {
    let mut mesh = Mesh::new(6, 14);
    let space = mesh.shared_space();
    mesh.partition(&[0], &[1, 2, 3, 4, 5]);
    mesh.run(Duration::from_secs(1));
    let text = "z".repeat(100_000);
    for number in 0..40 {
        mesh.put(0, space, &format!("d/{number}"), &format!("{{\"text\": \"{text}{number}\"}}"));
    }
    mesh.run(Duration::from_secs(1));
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    let most = mesh.nodes[0].exchanged.answered_in_one_step;
    assert!((400_000..600_000).contains(&most), "{most} bytes in one step");
}

#[test]
fn what_one_node_lacks_of_another_comes_once_whoever_compares() {
    for absent in [0, 1] {
        let mut mesh = Mesh::new(2, 15);
        let space = mesh.shared_space();
        mesh.partition(&[0], &[1]);
        mesh.run(Duration::from_secs(1));
        let writer = 1 - absent;
        let before = held(&mesh, absent);
        let text = "z".repeat(200_000);
        for number in 0..40 {
            mesh.put(writer, space, &format!("d/{number}"), &format!("{{\"text\": \"{text}{number}\"}}"));
        }
        mesh.run(Duration::from_secs(1));
        let traffic = exchanged(&mesh);
        mesh.heal();
        mesh.run(Duration::from_secs(60));
        mesh.assert_converged(space);
        let cost = exchanged(&mesh) - traffic;
        let missing = held(&mesh, absent) - before;
        assert!(cost * 10 <= missing * 11, "{cost} bytes for {missing} that node {absent} lacked");
    }
}

#[test]
fn a_document_with_more_runs_than_one_request_takes_reaches_a_node_that_has_none_of_it() {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.partition(&[0, 1], &[2]);
    let mut rogue = Rogue::of(&mesh.nodes[0], space, 0);
    let mut heads = Vec::new();
    let tips = rogue.incarnation.tips().to_vec();
    let payloads = (1..=FETCH_WANTS_MAX as u64 + 200).map(|run| {
        rogue.incarnation =
            VerifiedIncarnation::sign(&rogue.identity, space, u128::from(run).to_be_bytes(), tips.clone());
        let change = rogue.change(1, 1, &heads, Vec::new());
        heads = vec![change.hash];
        (rogue.topic(), rogue.payload("doc", &[&change]))
    });
    let payloads = Vec::from_iter(payloads);
    let author = mesh.nodes[0].key;
    mesh.gossip_batch(1, author, &payloads);
    mesh.heal();
    mesh.run(Duration::from_secs(10));
    for node in &mesh.nodes {
        assert_eq!(node.reader.document(space, &"doc".parse().unwrap()).unwrap().heads, heads);
    }
}
