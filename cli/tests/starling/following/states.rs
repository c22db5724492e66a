//! Followers, `sync`, `sql` and `export` show only states of their node, with whole transactions.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use starling_api::{Client, NodeAddress, SpaceClient};

use crate::support::directories::{on, stop};
use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, run_with_input, until, wait_for};

fn space(node: &Node) -> SpaceClient {
    SpaceClient::new(Client::new(NodeAddress::Unix(node.directory.join("api.sock"))), "shop")
}

fn total(values: impl IntoIterator<Item = Value>) -> i64 {
    values.into_iter().map(|value| value["n"]["$counter"].as_i64().expect("a counter")).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reader_sees_half_of_a_transfer() {
    let (_home, writer) = node_with_shop("one");
    let (_other, reader) = member_of(&writer, "two");
    let work = tempfile::tempdir().expect("a directory");
    let mut command = reader.command(&["sync", "bins/", "--to", "out", "--settle", "0s", "--exec"]);
    command.arg(r#"cat out/*.json 2>/dev/null | tr -d ' \n'; echo"#).current_dir(work.path());
    let sync = Running::start(command);
    let mut followers = Vec::new();
    for node in [&writer, &reader] {
        followers.push(space(node).follow::<Value>("bins/").await.expect("a follower"));
    }
    let transfers = async {
        let client = space(&writer);
        for number in 0..300 {
            let lines = [(number % 3, 1), ((number + 1) % 3, -1)].map(|(bin, by)| {
                let line = json!({"op": "increment", "doc": format!("bins/{bin}"), "pointer": "/n", "by": by * number});
                serde_json::from_value(line).expect("a line")
            });
            client.client().transact("shop", &lines, &Default::default()).await.expect("a transfer");
        }
        client.put("bins/end", &json!({"n": {"$counter": 0}})).await.expect("a write");
    };
    let read = followers.into_iter().map(|mut follower| {
        tokio::spawn(async move {
            while follower.get("bins/end").is_none() {
                follower.changed().await.expect("it follows");
                assert_eq!((total(follower.snapshot().into_values()), follower.is_whole()), (0, true));
            }
        })
    });
    let read = Vec::from_iter(read);
    let queries = Vec::from_iter([&writer, &reader].map(|node| {
        let query = || {
            node.command(&[
                "sql",
                "bins/",
                "select coalesce(sum(value->>'n'), 0) from docs",
                "--format",
                "csv",
            ])
        };
        let commands = Vec::from_iter((0..5).map(|_| query()));
        tokio::task::spawn_blocking(|| {
            commands.into_iter().for_each(|command| {
                assert!(run_with_input(command, "").expect(0).stdout.trim_end().ends_with("\n0"))
            });
        })
    }));
    transfers.await;
    for task in read.into_iter().chain(queries) {
        tokio::time::timeout(TIMEOUT, task).await.expect("in time").expect("no wrong total");
    }
    loop {
        let line = sync.line();
        let files = Vec::from_iter(
            serde_json::Deserializer::from_str(&line).into_iter().map(|file| file.expect("JSON")),
        );
        assert_eq!(total(files.clone()), 0, "{line}");
        if files.len() == 4 {
            break;
        }
    }
}

#[test]
fn an_export_has_no_half_of_a_transfer_in_any_format() {
    let (home, node) = node_with_shop("one");
    // The two accounts are on different pages of a listing.
    let put = |doc: &str, n: i64| format!("{}\n", json!({"op": "put", "doc": doc, "value": {"n": n}}));
    let between = String::from_iter((0..1_000).map(|number| put(&format!("m/{number}"), 0)));
    run_with_input(node.command(&["batch"]), &between).expect(0);
    let transfer =
        |n| run_with_input(node.command(&["batch", "--atomic"]), &(put("a", n) + &put("z", -n))).expect(0);
    transfer(0);
    let files = home.path().join("files").display().to_string();
    let is_done = AtomicBool::new(false);
    let exports = std::thread::scope(|scope| {
        scope
            .spawn(|| (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(|n| drop(transfer(n))));
        let formats = [&[][..], &["--at", "0s"], &["--format", "automerge", "--dir", &files]];
        let exports = formats.map(|format| node.run(&[&["export"][..], format].concat()));
        is_done.store(true, Ordering::Relaxed);
        exports
    });
    let [current, past, _] = exports.map(|export| export.expect(0));
    node.run(&["import", &files, "--prefix", "copy/"]).expect(0);
    let copy = node.run(&["export", "copy/"]).expect(0);
    for (export, prefix) in [(current, ""), (past, ""), (copy, "copy/")] {
        let documents = export.json();
        let [a, z] =
            ["a", "z"].map(|name| documents[format!("{prefix}{name}")]["n"].as_i64().expect("a number"));
        assert_eq!((a + z, documents.as_object().map(serde_json::Map::len)), (0, Some(1_002)));
    }
}

/// A member whose quota the first part of [`sell`] uses up, which keeps the second out.
fn member_with_quota(writer: &Node) -> (tempfile::TempDir, Node) {
    let (home, reader) = member_of(writer, "two");
    stop(reader);
    let reader = Node::start(home.path(), &["--space-quota", "64KiB"]);
    (home, reader)
}

fn sell(writer: &Node) {
    let line = |doc| format!("{}\n", json!({"op": "put", "doc": doc, "value": {"text": "x".repeat(70_000)}}));
    run_with_input(writer.command(&["batch", "--atomic"]), &["sale/a", "sale/b"].map(line).concat())
        .expect(0);
}

#[test]
fn single_runs_end_if_their_node_stays_down() {
    let (_home, writer) = node_with_shop("one");
    let (home, reader) = member_with_quota(&writer);
    sell(&writer);
    until("a part arrives", TIMEOUT, || reader.run(&["ls"]).stdout.contains("sale/"));
    let start = |line: &str| {
        let mut command = reader.command(&Vec::from_iter(line.split(' ').chain(["--hold", "10m"])));
        command.current_dir(home.path());
        Running::start(command)
    };
    let mut endless = start("sync sale/ --to endless");
    let single = [
        "sql sale/ values(1)",
        "export sale/",
        "sync sale/ --once --to files",
        "sync sale/ --once --sqlite --to rows.db",
    ];
    let single = single.map(start);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    until("all wait for the rest", TIMEOUT, || {
        let metrics = runtime.block_on(space(&reader).client().metrics()).expect("metrics");
        metrics.contains("starling_watchers 5\n")
            && ["endless", "files"].iter().all(|to| home.path().join(to).exists())
    });
    let killed_at = Instant::now();
    reader.kill();
    for mut command in single {
        assert_eq!(wait_for(&mut command.child, TIMEOUT).and_then(|status| status.code()), Some(7));
        assert!(killed_at.elapsed() >= Duration::from_secs(30));
    }
    assert!(endless.child.try_wait().expect("a status").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_is_held_and_then_marked_until_the_rest_arrives() {
    let (_home, writer) = node_with_shop("one");
    let (home, reader) = member_with_quota(&writer);
    let follow = async |prefix, hold| {
        let space = space(&reader).with_hold(Duration::from_secs(hold));
        space.follow::<Value>(prefix).await.expect("a follower")
    };
    let (patient, hasty, other) =
        (follow("sale/", 600).await, follow("sale/", 1).await, follow("flags/", 600).await);
    sell(&writer);
    until("the hold runs out", TIMEOUT, || !hasty.is_whole());
    assert_eq!((hasty.snapshot().len(), patient.snapshot().len(), patient.is_whole()), (1, 0, true));
    other.catch_up().await.expect("another prefix does not wait");
    assert!(other.is_whole());

    let count = ["sql", "sale/", "select count(*) from docs"];
    let to = home.path().join("out").display().to_string();
    let single_runs = [
        &count[..],
        &["export"],
        &["export", "--at", "0s"],
        &["sync", "sale/", "--once", "--to", &to],
        &["sync", "sale/", "--once", "--sqlite", "--to", &format!("{to}.db")],
    ];
    for command in single_runs {
        let refused = reader.run(command).expect(9);
        assert!(refused.stderr.contains("only a part") && refused.stdout.is_empty(), "{command:?}");
    }
    assert!(fs::read_dir(&to).expect("a directory").flatten().all(|file| !file.path().ends_with("a.json")));
    reader.run(&["export", "flags/"]).expect(0);
    let [counted, exported, ..] =
        single_runs.map(|command| reader.run(&[command, &["--allow-partial"]].concat()).expect(0));
    assert!(
        counted.stderr.contains("warning") && counted.stdout.trim_end().ends_with('1'),
        "{}",
        counted.stderr
    );
    assert_eq!(exported.json().as_object().map(serde_json::Map::len), Some(1));

    stop(reader);
    on(home.path(), &["export"]).expect(9);
    assert_eq!(on(home.path(), &["export", "--allow-partial"]).expect(0).stdout, exported.stdout);
    let reader = Node::start(home.path(), &[]);
    until("the rest arrives", TIMEOUT, || {
        let shown = patient.snapshot().len();
        assert_ne!(shown, 1);
        shown == 2 && hasty.is_whole() && hasty.snapshot().len() == 2
    });
    assert_eq!(reader.run(&[&count[..], &["--hold", "0s"]].concat()).expect(0).stderr, "");
}

#[test]
fn a_running_sync_repairs_files_but_not_the_work_of_its_command() {
    let (_home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let at = |path| work.path().join(path);
    for name in ["svc/changed", "svc/removed", "svc/own"] {
        node.run(&["put", name, "{}"]).expect(0);
    }
    let mut command =
        node.command(&["sync", "svc/", "--to", "out", "--exec", "echo $(cat out/*); echo 1 >out/own.json"]);
    command.current_dir(work.path()).stderr(fs::File::create(at("log")).expect("a file"));
    let sync = Running::start(command);
    assert_eq!(sync.line(), "{} {} {}");
    // A second pass proves that the first has ended.
    node.run(&["put", "svc/z", "{}"]).expect(0);
    assert_eq!(sync.line(), "{} 1 {} {}");
    until("the pass ends", TIMEOUT, || {
        fs::read_to_string(at("out/.starling-sync"))
            .is_ok_and(|record| record.contains(r#""is_announced":true"#))
    });
    fs::write(at("out/changed.json"), "[]\n").expect("a file");
    fs::remove_file(at("out/removed.json")).expect("a file");
    assert_eq!(sync.line(), "{} 1 {} {}");
    let log = fs::read_to_string(at("log")).expect("a file");
    assert!(
        log.contains("repairing changed.json")
            && log.contains("repairing removed.json")
            && !log.contains("own"),
        "{log}"
    );
}
