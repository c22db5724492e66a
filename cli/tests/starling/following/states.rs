//! Followers, `sync` and `sql` show only states of their node, with whole transactions.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use starling_api::{Client, NodeAddress, SpaceClient};

use crate::support::directories::stop;
use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, run_with_input, until};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_part_is_held_and_then_marked_until_the_rest_arrives() {
    let (_home, writer) = node_with_shop("one");
    let (home, reader) = member_of(&writer, "two");
    stop(reader);
    // The first part uses up the quota, which keeps the second out.
    let reader = Node::start(home.path(), &["--space-quota", "64KiB"]);
    let follow = async |prefix, hold| {
        let space = space(&reader).with_hold(Duration::from_secs(hold));
        space.follow::<Value>(prefix).await.expect("a follower")
    };
    let (patient, hasty, other) =
        (follow("sale/", 600).await, follow("sale/", 1).await, follow("flags/", 600).await);
    let lines = [
        json!({"op": "put", "doc": "sale/a", "value": {"text": "x".repeat(70_000)}}),
        json!({"op": "put", "doc": "sale/b", "value": {"text": "x".repeat(70_000)}}),
    ];
    run_with_input(writer.command(&["batch", "--atomic"]), &format!("{}\n{}\n", lines[0], lines[1]))
        .expect(0);
    until("the hold runs out", TIMEOUT, || !hasty.is_whole());
    assert_eq!((hasty.snapshot().len(), patient.snapshot().len(), patient.is_whole()), (1, 0, true));
    other.catch_up().await.expect("another prefix does not wait");
    assert!(other.is_whole());

    let count = ["sql", "sale/", "select count(*) from docs"];
    let to = home.path().join("out").display().to_string();
    for command in [
        &count[..],
        &["sync", "sale/", "--once", "--to", &to],
        &["sync", "sale/", "--once", "--sqlite", "--to", &format!("{to}.db")],
    ] {
        assert!(reader.run(&[command, &["--hold", "1s"]].concat()).expect(9).stderr.contains("only a part"));
    }
    assert!(fs::read_dir(&to).expect("a directory").flatten().all(|file| !file.path().ends_with("a.json")));
    let warned = reader.run(&count).expect(0);
    assert!(
        warned.stderr.contains("warning") && warned.stdout.trim_end().ends_with('1'),
        "{}",
        warned.stderr
    );

    stop(reader);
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
