use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use starling_api::past::{ConflictsPage, ConflictsQuery, HistoryPage, HistoryQuery};
use starling_crdt::base::id::StoreId;
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::Now;
use starling_crdt::charter::Label;
use starling_crdt::document::Edit;
use starling_crdt::replica::{
    Condition, Input, LocalRequest, Options, Output, Replica, Reply, RequestTicket, Write,
};
use starling_crdt::store::{KeyRange, MemoryStore, Row, StoreRead, Table};

use super::*;

/// A store that counts delta reads.
struct Counted {
    store: Arc<dyn StoreRead>,
    deltas: AtomicUsize,
}

impl StoreRead for Counted {
    fn store_id(&self) -> StoreId {
        self.store.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        let rows = self.store.rows(table, range, limit)?;
        self.deltas.fetch_add(if table == Table::Deltas { rows.len() } else { 0 }, Ordering::Relaxed);
        Ok(rows)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.deltas.fetch_add(usize::from(table == Table::Deltas), Ordering::Relaxed);
        self.store.last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.store.snapshot()
    }
}

/// Returns the store of a node that wrote each text to the named document.
fn written<'a>(texts: impl IntoIterator<Item = (&'a str, String)>) -> (Arc<Counted>, SpaceId) {
    let name = Label::new("n").expect("a name");
    let options =
        Options { name: name.clone(), version: name.clone(), seeds: Vec::new(), space_bytes_max: None };
    let store = MemoryStore::new(StoreId([1; 16]));
    let identity = Identity::from_seed(&[1; 32]);
    let nonces = Box::new(|| [1_u8; 16]);
    let mut replica =
        Replica::open(store, identity, options, [1; 32], nonces, Now::default()).expect("memory");
    let mut ask = |request| {
        let inputs = vec![Input::Local { ticket: RequestTicket(1), request }];
        let effects = replica.advance(Now::default(), inputs).expect("memory");
        let reply = effects.into_iter().find_map(|effect| match effect {
            Output::Reply { reply, .. } => Some(reply),
            _ => None,
        });
        reply.expect("a reply").expect("nothing is refused")
    };
    let epoch_key = EpochKey::from_bytes([9; 32]);
    let Reply::Space(space) = ask(LocalRequest::CreateSpace { name, nonce: [1; 16], epoch_key }) else {
        panic!("no space")
    };
    for (document, text) in texts {
        let edit = Edit::Set { pointer: "/text".parse().expect("a pointer"), value: Json::String(text) };
        let document = document.parse().expect("a name");
        let condition = Condition::default();
        ask(LocalRequest::write(Write { space, document, edit, condition, request_id: None }));
    }
    (Arc::new(Counted { store: replica.store_reader(), deltas: AtomicUsize::new(0) }), space)
}

#[test]
fn a_page_of_large_changes_reads_few_beyond_its_size_limit() {
    const CHANGES: usize = 140;
    let (store, space) = written((0..CHANGES).map(|n| ("doc", format!("{n} {}", "x".repeat(45_000)))));
    let reader = Reader::new(store.clone(), 1 << 30);
    let mut inspector = Inspector::new(&reader, space, BTreeMap::new());
    let name = "doc".parse().expect("a name");
    inspector.heads(&name, "now").expect("it is built");
    reader.view(space, &name, |_, _| ()).expect("its past is built too");
    store.deltas.store(0, Ordering::Relaxed);
    let mut query = HistoryQuery::default();
    let mut seqs = Vec::new();
    loop {
        let page = inspector.history(Some(&name), &query).expect("sound");
        seqs.extend(page.items.into_iter().map(|item| item.seq));
        let read = store.deltas.swap(0, Ordering::Relaxed);
        assert!(read < CHANGES, "{read} deltas are read");
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    assert_eq!(seqs, (1..=CHANGES as u64).rev().collect::<Vec<_>>());
}

#[test]
fn a_page_ends_when_its_time_is_over_and_the_next_goes_on_there() {
    let names = ["a", "b", "c"];
    let (store, space) = written(names.map(|name| (name, name.to_owned())));
    let reader = Reader::new(store, 1 << 30);
    let mut inspector = Inspector::new(&reader, space, BTreeMap::new());
    inspector.page_time_max = Duration::ZERO;
    let mut query = HistoryQuery::default();
    for name in ["c", "b", "a"] {
        let page = inspector.history(None, &query).expect("sound");
        assert_eq!(page.items.iter().map(|item| item.doc.as_str()).collect::<Vec<_>>(), [name]);
        query.after = page.next;
    }
    assert_eq!(inspector.history(None, &query).expect("sound"), HistoryPage::default());
    let conflicts = inspector.space_conflicts(&ConflictsQuery::default()).expect("sound");
    assert_eq!(conflicts, ConflictsPage::default(), "what one process wrote alone takes no time");
}

#[test]
fn history_blame_and_old_versions_reach_across_snapshots() {
    let (store, space) = written((1..=1_030).map(|n| ("doc", n.to_string())));
    let reader = Reader::new(store.clone(), 1 << 30);
    let mut inspector = Inspector::new(&reader, space, BTreeMap::new());
    let name = "doc".parse().expect("a name");
    let mut query = HistoryQuery { limit: Some(3), ..HistoryQuery::default() };
    let mut page = inspector.history(Some(&name), &query).expect("sound");
    assert_eq!(inspector.blame(&name, &Default::default()).expect("sound").items[0].shown.value, "1030");
    assert!(store.deltas.load(Ordering::Relaxed) < 20, "only the changes after the snapshot are read");
    let mut items = page.items;
    while page.next.is_some() {
        query.after = page.next;
        query.limit = Some(400);
        page = inspector.history(Some(&name), &query).expect("sound");
        items.extend(page.items);
    }
    assert!(items.iter().map(|item| item.seq).eq((1..=1_030).rev()));
    for item in items.iter().step_by(200) {
        let (value, _) = inspector.read(&name, Some(&item.rests_on[0][..12]), None).expect("it is known");
        assert_eq!(value.to_text(), format!(r#"{{"text":"{}"}}"#, item.seq - 1));
    }
}

#[test]
fn the_conflict_count_waits_for_many_stored_values_and_includes_pruned_documents() {
    let mut mesh = starling_testkit::mesh::Mesh::new(2, 1);
    let space = mesh.shared_space();
    for (number, node) in (0..100).flat_map(|number| [(number, 0), (number, 1)]) {
        mesh.put(node, space, &format!("d{number}"), &format!(r#"{{"owner":{node}}}"#));
    }
    let update = |mesh: &starling_testkit::mesh::Mesh, census: &mut Census| {
        let reader = Reader::new(mesh.nodes[0].replica.store_reader(), 1 << 30);
        let deadline = std::time::Instant::now() + Duration::from_secs(3_600);
        Inspector::new(&reader, space, BTreeMap::new()).update_census(census, deadline).expect("sound");
        (census.is_partial(), census.count())
    };
    let mut census = Census::default();
    mesh.run(Duration::from_secs(2));
    assert_eq!(update(&mesh, &mut census), (true, 0));
    mesh.run(Duration::from_secs(10));
    assert_eq!(update(&mesh, &mut census), (false, 100));

    mesh.set_retention(space, [5, 5], &[0]);
    mesh.run(Duration::from_secs(60));
    assert_eq!(
        mesh.nodes[0].reader.document(space, &"d0".parse().expect("a name")).expect("it exists").changes,
        1
    );
    assert_eq!(update(&mesh, &mut Census::default()), (false, 100));
}

#[test]
fn stored_values_serve_reads_and_the_conflict_count_without_history() {
    use crate::service::read;

    let mut mesh = starling_testkit::mesh::Mesh::new(2, 1);
    let space = mesh.shared_space();
    for node in 0..2 {
        mesh.put(node, space, "disputed", &format!(r#"{{"owner":{node}}}"#));
        mesh.put(node, space, "merged", &format!(r#"{{"{node}":{{"$counter":1}}}}"#));
    }
    mesh.run(Duration::from_secs(10));
    let store =
        Arc::new(Counted { store: mesh.nodes[0].replica.store_reader(), deltas: AtomicUsize::new(0) });
    let reader = Reader::new(store.clone(), 1 << 30);
    let mut inspector = Inspector::new(&reader, space, BTreeMap::new());

    let mut census = Census::default();
    let now = std::time::Instant::now();
    inspector.update_census(&mut census, now).expect("sound");
    assert!(census.is_partial());
    inspector.update_census(&mut census, now + Duration::from_secs(3_600)).expect("sound");
    assert_eq!((census.is_partial(), census.count()), (false, 1));

    let mut query = starling_api::listing::ListingQuery::default();
    query.values = true;
    let listed = read::list(&reader, space, &query).expect("sound").items;
    assert_eq!(listed.len(), 2);
    for (item, (name, text, heads)) in listed.into_iter().zip(mesh.contents(0, space)) {
        let found =
            read::get(&mut inspector, &name.parse().expect("a name"), &Default::default()).expect("sound");
        assert_eq!(item.value.expect("a value").to_string(), text);
        assert_eq!((found.value.to_text(), found.heads), (text, heads));
    }
    assert_eq!(store.deltas.load(Ordering::Relaxed), 0);
}
