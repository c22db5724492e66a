//! `sync` on a node that is behind the one that it followed before, and one token on both.

use std::fs;

use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::until;

#[test]
fn files_and_rows_do_not_go_back_in_time() {
    let (_first, first) = node_with_shop("first");
    for name in ["changed", "deleted"] {
        first.run(&["put", name, r#"{"n":0}"#]).expect(0);
    }
    let (_second, second) = member_of(&first, "second");
    first.run(&["peers", "block", "second"]).expect(0);
    let work = tempfile::tempdir().expect("a directory");
    let [out, database, log] = ["out", "db", "log"].map(|name| work.path().join(name).display().to_string());
    let syncs = [["sync", "", "--to", &out, "--settle=0s"], ["sync", "", "--to", &database, "--sqlite"]];
    let rows = || {
        let query = "SELECT group_concat(name || (value->>'n'), ' ' ORDER BY name) FROM docs";
        rusqlite::Connection::open(&database)
            .and_then(|file| file.query_row(query, [], |row| row.get::<_, String>(0)))
            .unwrap_or_default()
    };
    let files = || {
        let found = ["changed", "deleted", "new", "other"].into_iter().filter_map(|name| {
            let text = fs::read_to_string(format!("{out}/{name}.json")).ok()?;
            Some(format!("{name}{}", text.trim_matches(|c: char| !c.is_ascii_digit())))
        });
        Vec::from_iter(found).join(" ")
    };
    let await_both = |expected| until(expected, TIMEOUT, || [rows(), files()] == [expected; 2]);
    let running = syncs.map(|sync| Running::start(first.command(&sync)));
    await_both("changed0 deleted0");
    first.run(&["rm", "deleted"]).expect(0);
    for name in ["changed", "new"] {
        first.run(&["put", name, r#"{"n":1}"#]).expect(0);
    }
    await_both("changed1 new1");
    drop(running);

    second.run(&["put", "other", r#"{"n":2}"#]).expect(0);
    let _running = syncs.map(|sync| {
        let mut command = second.command(&sync);
        command.stderr(fs::File::options().append(true).create(true).open(&log).expect("a file"));
        Running::start(command)
    });
    let logged = |text| fs::read_to_string(&log).expect("a file").matches(text).count();
    until("both hold back", TIMEOUT, || logged("keeping 3 documents") == 2 && rows().contains("other"));
    assert_eq!([rows(), files()], ["changed1 new1 other2", "changed1 new1"]);
    first.run(&["put", "changed", r#"{"n":3}"#]).expect(0);
    first.run(&["rm", "new"]).expect(0);
    first.run(&["peers", "unblock", "second"]).expect(0);
    await_both("changed3 other2");
    until("both are current", TIMEOUT, || logged("has caught up") == 2);
}

#[test]
fn a_node_takes_only_a_generated_secret_and_only_once() {
    let (home, node) = node_with_shop("one");
    let file = home.path().join("secret").display().to_string();
    let create = || node.run(&["token", "create", "copy", "--secret-file", &file]);
    fs::write(&file, "starling-token-password").expect("a file");
    create().expect(2);
    fs::write(&file, node.run(&["token", "create", "app"]).expect(0).stdout).expect("a file");
    create().expect(5);
    node.run(&["token", "revoke", "app"]).expect(0);
    assert_eq!(create().expect(0).stdout, "");
}
