//! Paging through the change feed during concurrent writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use starling_crdt::base::id::{SpaceId, StoreId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, LocalRequest, Write};
use starling_crdt::store::{KeyRange, Row, StoreError, StoreRead, Table};
use starling_crdt::view::Reader;
use starling_testkit::mesh::Mesh;

/// A store whose writer commits just after the first read of the change feed.
struct Overtaken {
    before: Arc<dyn StoreRead>,
    after: Arc<dyn StoreRead>,
    overtaken: AtomicBool,
}

impl Overtaken {
    fn now(&self) -> &Arc<dyn StoreRead> {
        if self.overtaken.load(Ordering::Relaxed) { &self.after } else { &self.before }
    }
}

impl StoreRead for Overtaken {
    fn store_id(&self) -> StoreId {
        self.after.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.now().value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        let rows = self.now().rows(table, range, limit);
        self.overtaken.fetch_or(table == Table::Changed, Ordering::Relaxed);
        rows
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.now().last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.now().snapshot()
    }
}

/// Follows the changes of a space from its beginning, as a watcher does.
fn followed(reader: &Reader, space: SpaceId, limit: usize) -> Vec<(String, u64)> {
    let mut entries = Vec::new();
    let mut since = 0;
    loop {
        let page = reader.changed_since(space, since, limit).expect("the store is sound");
        entries.extend(page.documents.into_iter().map(|(name, known)| (name.to_string(), known.commit)));
        since = page.reached;
        if !page.more {
            return entries;
        }
    }
}

fn names(entries: &[(String, u64)]) -> Vec<&str> {
    entries.iter().map(|(name, _)| name.as_str()).collect()
}

#[test]
fn a_document_that_changes_while_the_order_is_read_hides_no_other() {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.create_space(0);
    for name in ["a", "b", "c", "d"] {
        mesh.put(0, space, name, "{}");
    }
    let before = mesh.nodes[0].store().snapshot().expect("a memory store");
    mesh.put(0, space, "new", "{}");
    mesh.put(0, space, "c", r#"{"again": true}"#);
    let after = mesh.nodes[0].store().snapshot().expect("a memory store");
    let store = Overtaken { before, after, overtaken: AtomicBool::new(false) };
    let entries = followed(&Reader::new(Arc::new(store), 0), space, 3);
    assert_eq!(names(&entries), ["a", "b", "d", "new", "c"]);
    assert!(entries.is_sorted_by_key(|(_, commit)| *commit), "{entries:?}");
}

#[test]
fn a_page_ends_with_a_commit_however_much_it_changed() {
    let mut mesh = Mesh::new(1, 2);
    let space = mesh.create_space(0);
    let write = |name: &str| {
        let edit = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
        let document = name.parse().unwrap();
        let condition = Condition::default();
        LocalRequest::write(Write { space, document, edit, condition, request_id: None })
    };
    for names in [["a", "b", "c"], ["d", "e", "f"]] {
        mesh.batch(0, names.map(write).into());
    }
    let reader = &mesh.nodes[0].reader;
    let page = reader.changed_since(space, 0, 2).expect("the store is sound");
    assert_eq!((page.documents.len(), page.more), (3, true));
    assert_eq!(names(&followed(reader, space, 2)), ["a", "b", "c", "d", "e", "f"]);
}
