//! `starling sync` on a real node.

use std::fs;
use std::path::Path;

use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::node_with_shop;
use crate::support::{Node, run_with_input, starling, until};

fn sync(node: &Node, directory: &Path, options: &[&str]) -> std::process::Command {
    let mut command = node.command(&[&["sync", "svc/"], options].concat());
    command.current_dir(directory);
    command
}

#[test]
fn a_directory_is_repaired_at_the_start_and_follows_a_restore() {
    let (home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let at = |path| work.path().join(path);
    let backup = at("backup").display().to_string();
    node.run(&["put", "svc/a", r#"{"n":1}"#]).expect(0);
    node.run(&["put", "svc/deep/b", "{}"]).expect(0);
    let options = ["--to", "out", "--settle", "0s", "--exec", "echo $(find out -name '*.json' | sort)"];
    let once =
        || run_with_input(sync(&node, work.path(), &[&options[..], &["--once"]].concat()), "").expect(0);
    assert_eq!([once().line(), once().line()], ["out/a.json out/deep/b.json", ""]);
    assert_eq!(fs::read_to_string(at("out/a.json")).expect("a file"), "{\n  \"n\": 1\n}\n");

    node.run(&["sync", "typo/", "--to", &at("out").display().to_string(), "--once"]).expect(2);
    assert!(at("out/deep/b.json").exists());

    fs::remove_file(at("out/a.json")).expect("a file");
    fs::write(at("out/own.json"), "").expect("a file");
    node.run(&["rm", "svc/deep/b"]).expect(0);
    node.run(&["backup", "--with-identity", &backup]).expect(0);
    let running = Running::start(sync(&node, work.path(), &options));
    assert_eq!(running.line(), "out/a.json out/own.json");
    node.run(&["put", "svc/late", "{}"]).expect(0);
    assert_eq!(running.line(), "out/a.json out/late.json out/own.json");

    node.kill();
    fs::remove_dir_all(home.path()).expect("a directory");
    run_with_input(starling(["--data-dir", home.path().to_str().expect("UTF-8"), "restore", &backup]), "")
        .expect(0);
    let node = Node::start(home.path(), &[]);
    assert_eq!(running.line(), "out/a.json out/own.json");

    fs::rename(at("out"), at("moved")).expect("a directory");
    node.run(&["put", "svc/c", "{}"]).expect(0);
    assert_eq!(running.line(), "out/a.json out/c.json");
}

#[test]
fn a_template_handles_an_empty_prefix_a_bad_value_and_a_failing_command() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let at = |path| work.path().join(path);
    fs::write(at("t.j2"), "[{% for name, v in docs|items %}{{ name }}:{{ v.port }}{% endfor %}]\n")
        .expect("a file");
    run_with_input(sync(&node, work.path(), &["--template", "t.j2", "--to", "./t.j2", "--adopt"]), "")
        .expect(2);
    let options =
        ["--template", "t.j2", "--to", "list", "--exec", "[ -e tried ] && cat list || ! touch tried"];
    let mut command = sync(&node, work.path(), &options);
    command.stderr(fs::File::create(at("log")).expect("a file"));
    let running = Running::start(command);
    assert_eq!(running.line(), "[]");
    node.run(&["put", "svc/a", "{}", "--ttl", "1h"]).expect(0);
    until("the template fails", TIMEOUT, || {
        fs::read_to_string(at("log")).is_ok_and(|log| log.contains("undefined"))
    });
    assert_eq!(fs::read_to_string(at("list")).expect("a file"), "[]\n");
    node.run(&["put", "svc/a", r#"{"port":80}"#, "--ttl", "1h"]).expect(0);
    assert_eq!(running.line(), "[a:80]");
    node.run(&["rm", "svc/a"]).expect(0);
    assert_eq!(running.line(), "[]");
}

#[test]
fn a_failed_check_keeps_the_old_files_and_options_set_mode_and_variables() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let at = |path| work.path().join(path);
    fs::write(at("t.j2"), "{{ node.name }} {{ env.ZONE }} {{ docs.a.port }}").expect("a file");
    let once = |options: &[&str]| {
        let common = ["--once", "--mode", "640", "--check", r#"! grep -r bad "$STARLING_NEW""#];
        let mut command = sync(&node, work.path(), &[options, &common].concat());
        command.env("ZONE", "east");
        run_with_input(command, "")
    };
    let file = ["--template", "t.j2", "--to", "conf", "--env", "ZONE"];
    let directory = ["--to", "out"];
    for (value, code) in [(r#"{"port":80}"#, 0), (r#"{"port":"bad"}"#, 1)] {
        node.run(&["put", "svc/a", value]).expect(0);
        once(&file).expect(code);
        once(&directory).expect(code);
        assert_eq!(fs::read_to_string(at("conf")).expect("a file"), "one east 80");
        assert!(fs::read_to_string(at("out/a.json")).expect("a file").contains("80"));
    }
    let mode = |path| std::os::unix::fs::MetadataExt::mode(&fs::metadata(at(path)).expect("a file")) & 0o777;
    assert_eq!([mode("conf"), mode("out/a.json")], [0o640; 2]);
    let [template, to] = ["t.j2", "conf"].map(|path| at(path).display().to_string());
    node.run(&["sync", "typo/", "--template", &template, "--to", &to, "--once"]).expect(2);
}

#[test]
fn a_check_sees_relative_includes_and_too_few_values_change_nothing() {
    let (_home, node) = node_with_shop("west-1");
    let work = tempfile::tempdir().expect("a directory");
    fs::write(work.path().join("t.j2"), "{{ node.name[:4] }} {{ docs|length }}").expect("a file");
    let options = [
        "--template=t.j2",
        "--to=list",
        "--once",
        "--min=1",
        "--check",
        r#"test -s "${STARLING_NEW%/*}/t.j2""#,
    ];
    for (write, code) in [(&["put", "svc/a", "{}"][..], 0), (&["rm", "svc/a"], 1)] {
        node.run(write).expect(0);
        run_with_input(sync(&node, work.path(), &options), "").expect(code);
        assert_eq!(fs::read_to_string(work.path().join("list")).expect("a file"), "west 1");
    }
}

#[test]
fn a_sqlite_file_is_loaded_again_after_an_unclean_exit() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    node.run(&["put", "svc/a", r#"{"p": {"443": [{"$time": "2026-01-01T12:00:00Z"}]}}"#]).expect(0);
    let once = || {
        run_with_input(sync(&node, work.path(), &["--sqlite", "--to=db", "--once", "--index=/p/443/0"]), "")
            .expect(0)
    };
    let open = || rusqlite::Connection::open(work.path().join("db")).expect("a database");
    once();
    assert_eq!(fs::read(work.path().join("db-wal")).expect("read-only users need it"), b"");
    assert!(!once().stderr.contains("loaded"));
    open().execute_batch("UPDATE docs SET value = '{}'").expect("a stale row");
    fs::write(work.path().join(".db.starling-sync.lock"), "open\n").expect("a file");
    once();
    let query = "SELECT p_443_0 FROM docs INDEXED BY starling_by_name WHERE name = 'svc/a'";
    assert_eq!(open().query_row(query, [], |row| row.get(0)), Ok("2026-01-01T12:00:00.000Z".to_owned()));
}
