//! `starling sql` and `starling sync --sqlite` on a real node.

use std::fs;
use std::path::Path;

use rusqlite::Connection;
use serde_json::json;
use starling_crdt::base::codec;
use starling_crdt::store::tables::{META_KEY, MetaRecord, record};
use starling_crdt::store::{Store, Table, WriteBatch};
use starling_store::{RedbStore, StoreOptions};

use crate::support::asking::until_equal;
use crate::support::directories::stop;
use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, run, until};

/// The first cell of a query's answer, as text. `None` if the query fails.
fn ask(file: &Path, query: &str) -> Option<String> {
    let connection = Connection::open(file).ok()?;
    connection.query_row(&format!("select cast(({query}) as text)"), [], |row| row.get(0)).ok()
}

#[test]
fn a_query_sees_plain_values_and_cannot_write() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", "sales/1", r#"{"sku":"=tea","cents":{"$counter":250}}"#]).expect(0);
    node.run(&["put", "sales/2", r#"{"sku":{"$text":"=tea"},"cents":100}"#]).expect(0);
    node.run(&["put", "other", r#"{"sku":"x","cents":1}"#]).expect(0);
    let query = "select value->>'sku' as sku, sum(value->>'cents') as cents from docs group by 1";
    let answer = |format| node.run(&["sql", "sales/", query, "--format", format]).expect(0);
    assert_eq!(answer("table").stdout, "=tea\t350\n");
    assert_eq!(answer("csv").stdout, "\u{feff}sku,cents\r\n'=tea,350\r\n");
    assert_eq!(answer("json").json(), json!({"columns": ["sku", "cents"], "rows": [["=tea", 350]]}));
    for wrong in ["delete from docs returning name", "attach 'x' as x", "select 1; select 2", "selec", ""] {
        node.run(&["sql", "sales/", wrong]).expect(2);
    }
}

#[test]
fn the_file_follows_changes_an_erasure_and_a_restore_and_keeps_the_users_objects() {
    let (home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let file = work.path().join("s.db");
    let backup = work.path().join("backup").display().to_string();
    let to = file.display().to_string();
    let sync = ["sync", "sales/", "--to", &to, "--sqlite", "--index", "/sku"];
    let once = [&sync[..], &["--once"]].concat();
    let rows =
        || ask(&file, "select group_concat(name || '=' || sku) from (select * from mine order by name)");
    let own =
        "create table notes(a); insert into notes values ('kept'); create view mine as select * from docs";
    Connection::open(&file).and_then(|connection| connection.execute_batch(own)).expect("a file");

    node.run(&["put", "sales/1", r#"{"sku":"tea"}"#]).expect(0);
    node.run(&["put", "sales/2", r#"{"sku":"top-secret-value"}"#]).expect(0);
    assert!(node.run(&once).expect(0).stderr.contains("loaded 2 documents"));
    node.run(&["put", "sales/2", r#"{"sku":"milk"}"#]).expect(0);
    assert!(!node.run(&once).expect(0).stderr.contains("loaded"), "it resumes");
    assert_eq!(rows().as_deref(), Some("sales/1=tea,sales/2=milk"));
    for entry in fs::read_dir(work.path()).expect("a directory").flatten() {
        assert!(!String::from_utf8_lossy(&fs::read(entry.path()).expect("a file")).contains("top-secret"));
    }
    node.run(&["sync", "typo/", "--to", &to, "--sqlite", "--once"]).expect(2);

    // The deletion leaves the change feed while no sync runs.
    node.run(&["rm", "sales/1"]).expect(0);
    node.run(&["erase", "sales/1", "--yes"]).expect(0);
    until("the erasure is applied", TIMEOUT, || !node.run(&["ls", "--deleted"]).stdout.contains("sales/1"));
    node.run(&["backup", "--with-identity", &backup]).expect(0);
    let _running = Running::start(node.command(&sync));
    let shows = |expected| until(expected, TIMEOUT, || rows().as_deref() == Some(expected));
    shows("sales/2=milk");
    node.run(&once).expect(9);
    node.run(&["put", "sales/3", r#"{"sku":"late"}"#]).expect(0);
    shows("sales/2=milk,sales/3=late");

    node.kill();
    fs::remove_dir_all(home.path()).expect("a directory");
    run(["--data-dir", home.path().to_str().expect("UTF-8"), "restore", &backup]).expect(0);
    let _node = Node::start(home.path(), &[]);
    shows("sales/2=milk");
    assert_eq!(ask(&file, "select a from notes").as_deref(), Some("kept"));
}

#[test]
fn a_pattern_keeps_spaces_apart_and_drops_one_that_was_left() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let file = work.path().join("s.db");
    let add = |space| {
        node.run(&["space", "create", space]).expect(0);
        node.run(&["--space", space, "put", "sales/1", "{}"]).expect(0);
    };
    add("site-1");
    let sync = ["--space", "site-*", "sync", "sales/", "--sqlite", "--to", file.to_str().expect("UTF-8")];
    let _running = Running::start(node.command(&sync));
    let spaces = || ask(&file, "select group_concat(space) from (select space from docs order by 1)");
    let shows = |expected| until(expected, TIMEOUT, || spaces().as_deref() == Some(expected));
    shows("site-1");
    add("site-2");
    shows("site-1,site-2");
    node.run(&["space", "leave", "site-1", "--force", "--yes"]).expect(0);
    shows("site-2");
}

#[test]
fn the_users_triggers_keep_their_conflict_clauses_and_a_removed_file_ends_the_sync() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let file = work.path().join("s.db");
    let sync = ["sync", "s/", "--sqlite", "--to", file.to_str().expect("UTF-8")];
    let write_and_sync = |value| {
        node.run(&["put", "s/1", value]).expect(0);
        node.run(&[&sync[..], &["--once"]].concat()).expect(0);
    };
    write_and_sync(r#"{"n":0.5}"#);
    let own = "create table dirty(name primary key); create index whole on docs(floor(value->>'n'));
               create trigger t after update on docs begin insert or ignore into dirty values (new.name); end";
    Connection::open(&file).and_then(|connection| connection.execute_batch(own)).expect("a file");
    [r#"{"n":1.5}"#, r#"{"n":2.5}"#].into_iter().for_each(write_and_sync);
    assert_eq!(ask(&file, "select group_concat(name) from dirty").as_deref(), Some("s/1"));

    std::thread::scope(|scope| {
        let running = scope.spawn(|| node.run(&sync));
        node.run(&["put", "s/2", "{}"]).expect(0);
        until("it runs", TIMEOUT, || ask(&file, "select count(*) from docs").as_deref() == Some("2"));
        fs::remove_file(&file).expect("a file");
        assert!(running.join().expect("no panic").expect(1).stderr.contains("was removed"));
    });
}

/// Rewrites a stopped node's meta record, as a release with other merge rules does with each commit.
fn run_older_release(directory: &Path) {
    let mut store =
        RedbStore::open(&directory.join("store.redb"), StoreOptions::existing()).expect("a store");
    let row = store.reader().value(Table::Meta, META_KEY).expect("it reads").expect("a row");
    let meta: MetaRecord = record(&row, "meta").expect("a record");
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, META_KEY.to_vec(), codec::encode(&meta));
    store.commit(&batch).expect("it commits");
}

#[test]
fn a_single_sync_directly_after_an_upgrade_has_the_corrected_values() {
    let (_home, node) = node_with_shop("one");
    let (_other_home, other) = member_of(&node, "two");
    let first = node.run(&["put", "d", r#"{"n":1}"#]).expect(0).stdout;
    node.run(&["put", "d", r#"{"n":2}"#]).expect(0);
    until_equal(&[&node, &other], &["d"], TIMEOUT);
    other.run(&["put", "d", r#"{"n":3}"#, "--base", first.trim()]).expect(0);
    until_equal(&[&node, &other], &["d"], TIMEOUT);
    let shown = node.run(&["get", "d"]).expect(0).json();

    let work = tempfile::tempdir().expect("a directory");
    let database = work.path().join("s.db");
    let files = work.path().join("files");
    let to_database = ["sync", "", "--once", "--sqlite", "--to", database.to_str().expect("UTF-8")];
    let to_files = ["sync", "", "--once", "--to", files.to_str().expect("UTF-8")];
    node.run(&to_database).expect(0);
    node.run(&to_files).expect(0);
    // The copies get the value that the older release showed at the same heads.
    Connection::open(&database)
        .and_then(|connection| connection.execute_batch(r#"update docs set value = '{"n":0}'"#))
        .expect("an update");
    fs::write(files.join("d.json"), r#"{"n":0}"#).expect("a file");
    assert!(!node.run(&to_database).expect(0).stderr.contains("loaded"), "without an upgrade it resumes");

    let directory = node.directory.clone();
    stop(node);
    run_older_release(&directory);
    let node = Node::start(&directory, &["--name", "one"]);
    node.run(&to_database).expect(0);
    node.run(&to_files).expect(0);
    assert_eq!(ask(&database, "select value from docs"), Some(shown.to_string()));
    assert_eq!(fs::read_to_string(files.join("d.json")).expect("a file"), format!("{shown:#}\n"));
}
