//! The reads that build no document show what a build shows.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use starling_crdt::base::id::SpaceId;
use starling_crdt::document::Edit;
use starling_crdt::store::{KeyRange, Table, WriteBatch};
use starling_crdt::view::{TinyDocuments, is_conflict_free, peek_short};
use starling_testkit::mesh::Mesh;

/// Compares each of a node's documents with its build. Returns how many were replayed, and how many were read as tiny.
fn compare(mesh: &Mesh, node: usize, space: SpaceId) -> [usize; 2] {
    let reader = &mesh.nodes[node].reader;
    let index = reader.space(space).unwrap().index;
    let mut tiny = TinyDocuments::default();
    let mut counts = [0; 2];
    for (name, record) in reader.list(space, "", None, 1_000, true).unwrap().documents {
        let built = mesh.document(node, space, name.as_str()).map(|(text, _)| text);
        let values = [
            peek_short(reader.store(), index, &name, &record),
            tiny.value(reader.store(), index, &name, &record),
        ];
        for (count, value) in counts.iter_mut().zip(values) {
            *count += usize::from(value.is_some());
            assert!(value.is_none_or(|value| Some(value.to_text()) == built), "{name} on node {node}");
        }
        if is_conflict_free(reader.store(), index, &name) {
            assert_eq!(
                reader.view(space, &name, |view, _| view.document().conflicts()).unwrap().0,
                Ok(Vec::new())
            );
        }
    }
    counts
}

#[test]
fn random_histories_with_merges_deletions_prunes_and_a_revocation() {
    let mut counts = [0; 2];
    for seed in 0..12 {
        let mut dice = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |limit: u32| (dice.next_u32() % limit) as usize;
        let mut mesh = Mesh::new(3, seed);
        let space = mesh.shared_space();
        if seed % 3 == 0 {
            mesh.set_retention(space, [5, 5], &[0]);
        }
        for round in 0..8 {
            for _ in 0..10 {
                let value = starling_crdt::document::Json::Integer(below(3) as i64);
                let pointer = ["/a", "/b", "/c"][below(3)].parse().unwrap();
                let edit = if below(8) == 0 { Edit::Remove } else { Edit::Set { pointer, value } };
                // A revoked node and the removal of an absent document are refused.
                drop(mesh.write(below(3), space, &format!("d{:02}", below(5 + 4 * round)), edit));
            }
            if round == 5 && seed % 2 == 0 {
                mesh.revoke(0, space, 2).unwrap();
            }
            mesh.run(Duration::from_secs([1, 1, 8][below(3)]));
            for node in 0..2 {
                counts.iter_mut().zip(compare(&mesh, node, space)).for_each(|(sum, count)| *sum += count);
            }
        }
    }
    assert!(counts[0] > counts[1] && counts[1] > 100, "{counts:?}");
}

#[test]
fn a_revoked_members_concurrent_write_is_not_replayed() {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "doc", r#"{"x":1}"#);
    mesh.run(Duration::from_secs(1));
    mesh.partition(&[0], &[1, 2]);
    mesh.set(1, space, "doc", "/x", "666");
    mesh.run(Duration::from_secs(1));
    mesh.revoke(0, space, 1).unwrap();
    mesh.set(0, space, "doc", "/y", "2");
    mesh.heal();
    mesh.run(Duration::from_secs(30));
    mesh.assert_shown(&[0, 2], space, "doc", Some(r#"{"x":1,"y":2}"#));
    assert_eq!((mesh.quarantined(2, space, "doc").len(), compare(&mesh, 2, space)), (1, [0, 0]));
}

#[test]
fn a_scan_notices_each_damaged_change() {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.shared_space();
    for number in 0..100 {
        mesh.put(0, space, &format!("d{number:02}"), r#"{"v":"original"}"#);
    }
    assert_eq!(compare(&mesh, 0, space), [100, 100]);
    let mut damage = WriteBatch::default();
    for (key, mut row) in
        mesh.nodes[0].store().rows(Table::Deltas, KeyRange::ALL, 100).unwrap().into_iter().step_by(10)
    {
        let at = row.windows(8).position(|part| part == b"original").unwrap();
        row[at] ^= 1;
        damage.put(Table::Deltas, key, row);
    }
    mesh.nodes[0].commit(&damage);
    let reader = &mesh.nodes[0].reader;
    let index = reader.space(space).unwrap().index;
    let mut tiny = TinyDocuments::default();
    for (number, (name, record)) in
        reader.list(space, "", None, 100, false).unwrap().documents.iter().enumerate()
    {
        assert_eq!(tiny.value(reader.store(), index, name, record).is_none(), number % 10 == 0, "{name}");
    }
}
