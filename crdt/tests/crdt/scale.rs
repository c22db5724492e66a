//! Spaces with many documents: catching up in name order, combined gossip, and listings that skip deleted documents.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use starling_crdt::base::id::{SpaceId, StoreId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, LocalRequest, LogEvent, Output, Write};
use starling_crdt::store::{KeyRange, Row, StoreError, StoreRead, Table, WriteBatch};
use starling_crdt::view::Reader;
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

/// Puts `json` in each document in one step, or deletes them.
fn write_all(mesh: &mut Mesh, space: SpaceId, names: impl Iterator<Item = String>, json: Option<&str>) {
    let write = |name: String| {
        let edit =
            json.map_or(Edit::Remove, |json| Edit::Put { value: Json::parse(json).unwrap(), base: None });
        let document = name.parse().unwrap();
        let condition = Condition::default();
        LocalRequest::write(Write { space, document, edit, condition, request_id: None })
    };
    mesh.batch(0, names.map(write).collect());
}

fn name(number: usize) -> String {
    format!("d/{number:05}")
}

#[test]
fn a_node_that_is_far_behind_catches_up_in_name_order_and_continues_after_a_cut() {
    const COUNT: usize = 4_400;
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.partition(&[0], &[1]);
    write_all(&mut mesh, space, (0..COUNT).map(name), Some("{}"));
    mesh.put(1, space, "own", "{}");
    mesh.heal();
    let held = |mesh: &Mesh| mesh.nodes[1].replica.held().0 as usize;
    let run_until = |mesh: &mut Mesh, count| {
        let give_up = mesh.now + 60_000_000;
        while held(mesh) < count {
            assert!(mesh.now < give_up, "stuck at {}", held(mesh));
            mesh.run_to_next_step();
        }
    };
    run_until(&mut mesh, 1_000);
    assert!(
        mesh.document(0, space, "own").is_some(),
        "a write of the node that is behind waits for its sync"
    );
    mesh.gossip_loss = 100;
    mesh.line = Some(50_000);
    mesh.put(1, space, "missed", "{}");
    run_until(&mut mesh, 3_000);
    assert!(mesh.document(0, space, "missed").is_some(), "so does one that gossip missed");
    mesh.disconnect(0, 1);
    mesh.connect(0, 1);
    run_until(&mut mesh, COUNT + 2);

    // Each commit stores a range of names. Only what the cut interrupted, and a few offers, arrive out of order.
    let arrived = mesh.nodes[1].reader.changed_since(space, 0, usize::MAX).unwrap().documents;
    let numbers = Vec::from_iter(
        arrived.iter().filter_map(|(name, _)| name.as_str().strip_prefix("d/")?.parse::<usize>().ok()),
    );
    let jumps = numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]).count();
    assert!(jumps < COUNT / 4, "{jumps} of {COUNT} documents did not follow their predecessor");
}

#[test]
fn a_step_is_gossiped_in_few_messages() {
    let mut mesh = Mesh::new(3, 2);
    let space = mesh.shared_space();
    mesh.disconnect(0, 2);
    mesh.run(Duration::from_secs(30));
    let before = mesh.published.len();
    write_all(&mut mesh, space, (0..150).map(name), Some("{}"));
    assert_eq!(mesh.published.len() - before, 2);
    // Too soon for anti-entropy.
    mesh.run(Duration::from_millis(45));
    assert_eq!(mesh.contents(2, space).len(), 150);
}

/// Counts the rows that range reads return.
struct Counting(Arc<dyn StoreRead>, AtomicUsize);

impl StoreRead for Counting {
    fn store_id(&self) -> StoreId {
        self.0.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.0.rows(table, range, limit).inspect(|rows| _ = self.1.fetch_add(rows.len(), Ordering::Relaxed))
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.0.last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.0.snapshot()
    }
}

/// The names of the existing documents, and the number of rows read to list and count them.
fn listed(mesh: &Mesh, space: SpaceId) -> (Vec<String>, usize) {
    let store = Arc::new(Counting(mesh.nodes[0].store().snapshot().unwrap(), AtomicUsize::new(0)));
    let reader = Reader::new(store.clone(), 0);
    let page = reader.list(space, "", None, usize::MAX, false).unwrap();
    assert_eq!((page.next, reader.totals(space).unwrap().documents), (None, page.documents.len() as u64));
    (page.documents.into_iter().map(|(name, _)| name.to_string()).collect(), store.1.load(Ordering::Relaxed))
}

#[test]
fn listings_skip_deleted_documents_in_any_order_of_writes() {
    let mut mesh = Mesh::new(1, 3);
    let space = mesh.create_space(0);
    let mut exists = [false; 60];
    for round in 0..400 {
        let numbers = Vec::from_iter((0..1 + mesh.draws.below(4)).map(|_| mesh.draws.below(exists.len())));
        let is_put = mesh.draws.below(10) < if round < 60 { 8 } else { 1 };
        write_all(&mut mesh, space, numbers.iter().copied().map(name), is_put.then_some("{}"));
        numbers.into_iter().for_each(|number| exists[number] = is_put);
        let (names, rows) = listed(&mesh, space);
        assert_eq!(
            names,
            Vec::from_iter((0..exists.len()).filter(|number| exists[*number]).map(name)),
            "{round}"
        );
        assert!(rows <= 8 + 24 * names.len(), "{rows} rows for {} documents in round {round}", names.len());
    }
}

#[test]
fn what_an_earlier_release_wrote_is_listed_and_its_deletions_are_skipped_after_a_start() {
    let mut mesh = Mesh::new(1, 4);
    let space = mesh.create_space(0);
    write_all(&mut mesh, space, (0..300).map(name), Some("{}"));
    write_all(&mut mesh, space, (1..300).map(name), None);
    let before = mesh.nodes[0].backup();
    write_all(&mut mesh, space, [name(150), "a/../b".to_owned()].into_iter(), Some("{}"));
    write_all(&mut mesh, space, [name(0)].into_iter(), None);
    // An earlier release leaves the cache rows as they were.
    let after = mesh.nodes[0].backup();
    let mut undo = WriteBatch::default();
    for (table, key, _) in before.iter().chain(after.iter()).filter(|(_, key, _)| key.starts_with(b"cache/"))
    {
        match before.written(table, key).flatten() {
            Some(value) => undo.put(table, key.to_vec(), value.to_vec()),
            None => undo.remove(table, key.to_vec()),
        }
    }
    mesh.nodes[0].commit(&undo);
    let expected = vec!["a/../b".to_owned(), name(150)];
    assert_eq!(listed(&mesh, space).0, expected);
    mesh.nodes[0].store_now(How::Full);
    mesh.restart(0);
    let is_fault = |effect: &Output| matches!(effect, Output::LogEvent(LogEvent::StoreFault { .. }));
    assert!(mesh.nodes[0].replica.startup_outputs().iter().any(is_fault), "a failed rebuild is reported");
    assert_eq!(listed(&mesh, space).0, expected);
    mesh.nodes[0].store_now(How::Works);
    mesh.restart(0);
    assert_eq!(listed(&mesh, space), (expected, 16));
    assert_eq!(mesh.nodes[0].reader.dot_segment_documents(space, 9).unwrap().len(), 1);
}
