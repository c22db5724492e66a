//! A node can serve everything that it has fetched, regardless of arrival order and size.

use starling_testkit::mesh;
use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::SYNC_CHUNK_BYTES;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::replica::{LocalRequest, Reply};
use starling_testkit::mesh::rogue::{Rogue, put};
use starling_testkit::mesh::{Mesh, statements};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Four members with no connections between them.
fn four_apart(seed: u64) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(4, seed);
    let space = mesh.shared_space();
    apart(&mut mesh);
    (mesh, space)
}

fn apart(mesh: &mut Mesh) {
    for index in 0..mesh.nodes.len() {
        for other in index + 1..mesh.nodes.len() {
            mesh.partition(&[index], &[other]);
        }
    }
    mesh.run(seconds(1));
}

/// Connects only these two nodes, for long enough to sync completely.
fn meet(mesh: &mut Mesh, one: usize, other: usize) {
    apart(mesh);
    mesh.cut.remove(&(one.min(other), one.max(other)));
    mesh.connect(one, other);
    mesh.run(seconds(120));
}

#[test]
fn what_a_merged_run_waited_for_is_handed_on_after_its_beginning() {
    let (mut mesh, space) = four_apart(21);
    mesh.put(0, space, "a/doc", r#"{"first": 1}"#);
    meet(&mut mesh, 0, 1);
    let text = "x".repeat(27_000);
    for number in 0..80 {
        mesh.set(1, space, "a/doc", &format!("/k{number}"), &format!(r#""{text}{number}""#));
    }
    meet(&mut mesh, 0, 1);
    mesh.set(0, space, "a/doc", "/last", "1");
    match mesh.request_later(0, LocalRequest::Compact, seconds(5)) {
        Ok(Reply::Compacted(compacted)) => {
            assert!(compacted.deltas_after < compacted.deltas_before, "{compacted:?}")
        }
        other => panic!("{other:?}"),
    }
    mesh.put(0, space, "z/other", "{}");
    let contents = mesh.contents(0, space);
    meet(&mut mesh, 0, 2);
    assert_eq!(mesh.contents(2, space), contents);
    meet(&mut mesh, 2, 3);
    assert_eq!(mesh.contents(3, space), contents);
}

#[test]
fn runs_that_fill_an_answer_and_wait_for_another_one_do_not_hide_it() {
    const RUNS: u8 = 40;
    let (mut mesh, space) = four_apart(22);
    let author = |nonce| {
        let node = &mesh.nodes[3];
        Rogue::new(node.identity(), space, EpochKey::from_bytes(mesh::EPOCH), nonce, statements(node))
    };
    let late = author(100);
    let runs = (0..RUNS).map(author).collect::<Vec<_>>();
    let awaited = late.change(1, 1, &[], vec![put("awaited", 1)]);
    // Each delta starts with an admissible change, followed by one that depends on another actor's change.
    let text = "x".repeat(40_000);
    let mut payloads: Vec<_> = runs
        .iter()
        .enumerate()
        .map(|(number, run)| {
            let first = run.change(1, 1, &[], vec![put(&format!("first{number}"), 1)]);
            let second =
                run.change(2, 2, &[first.hash, awaited.hash], vec![put(&format!("{number}"), text.as_str())]);
            (run.topic(), run.payload("a/doc", &[&first, &second]))
        })
        .collect();
    payloads.push((late.topic(), late.payload("a/doc", &[&awaited])));
    assert!(payloads.iter().map(|(_, payload)| payload.len()).sum::<usize>() > SYNC_CHUNK_BYTES * 3 / 2);
    let from = mesh.nodes[3].key;
    mesh.gossip_batch(0, from, &payloads);
    mesh.put(0, space, "z/other", "{}");
    let contents = mesh.contents(0, space);
    assert_eq!(contents[0].2.len(), usize::from(RUNS), "every run is in the document");
    meet(&mut mesh, 0, 1);
    assert_eq!(mesh.contents(1, space), contents);
    meet(&mut mesh, 1, 2);
    assert_eq!(mesh.contents(2, space), contents);
}
