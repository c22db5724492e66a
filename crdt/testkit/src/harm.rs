//! Stores with a realistic history, and functions that corrupt their rows.

use std::time::Duration;

use starling_crdt::admin::verify::{Report, verify};
use starling_crdt::base::id::SpaceId;
use starling_crdt::document::Edit;
use starling_crdt::store::{KeyRange, Row, StoreRead, Table, WriteBatch};

use crate::mesh::Mesh;

pub fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns three converged nodes after writes, a partition, a deletion and a restart.
pub fn busy(seed: u64) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(3, seed);
    let space = mesh.shared_space();
    for round in 0..30_u64 {
        let index = (round % 3) as usize;
        mesh.put(index, space, &format!("d/{}", round % 7), &format!("{{\"n\": {round}}}"));
        if round == 10 {
            mesh.partition(&[0], &[1, 2]);
        }
        if round == 20 {
            mesh.run(seconds(5));
            mesh.heal();
            mesh.run(seconds(30));
        }
    }
    mesh.run(seconds(60));
    mesh.write(1, space, "d/3", Edit::Remove).unwrap();
    mesh.restart(2);
    mesh.connect_all();
    mesh.run(seconds(60));
    mesh.put(2, space, "d/4", r#"{"after": "restart"}"#);
    mesh.run(seconds(60));
    mesh.assert_converged(space);
    (mesh, space)
}

pub fn rows(store: &dyn StoreRead, table: Table) -> Vec<Row> {
    store.rows(table, KeyRange::ALL, usize::MAX).unwrap()
}

pub fn check(mesh: &Mesh, index: usize) -> Report {
    verify(mesh.nodes[index].store(), None).unwrap()
}

/// Overwrites or removes a row of a node's store.
pub fn plant(mesh: &mut Mesh, index: usize, table: Table, key: Vec<u8>, value: Option<Vec<u8>>) {
    let mut batch = WriteBatch::default();
    match value {
        Some(value) => batch.put(table, key, value),
        None => batch.remove(table, key),
    }
    mesh.nodes[index].commit(&batch);
}
