//! Expiring entries and `register` on real nodes.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use starling_api::feed::Update;

use crate::manual::examples::{client, runtime, two_members};
use crate::support::json_schema::fits;
use crate::support::running::{Running, TIMEOUT};
use crate::support::spaces::node_with_shop;
use crate::support::{Node, until, wait_for};

fn watch(node: &Node) -> Running {
    Running::start(node.command(&["watch", "svc/", "--initial"]))
}

/// The next line without its position and author.
#[track_caller]
fn next(watch: &Running) -> String {
    let line = watch.line();
    [1, 2, 4].iter().filter_map(|column| line.split('\t').nth(*column)).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_entry_replicates_refreshes_silently_and_expires() {
    let (_home, one, two) = two_members();
    let watch = watch(&two);
    assert_eq!(next(&watch), "synced");
    let put =
        |ttl| one.run(&["put", "svc/a", r#"{"p":[80]}"#, "--ttl", ttl, "--output", "json"]).expect(0).json();
    fits("written", &put("1h"));
    assert_eq!(next(&watch), r#"changed svc/a {"p":[80]}"#);
    assert_eq!(two.run(&["get", "svc/a", "/p/0"]).expect(0).line(), "80");
    assert_eq!(two.run(&["ls", "--where", "@.p"]).expect(0).line(), "svc/a");
    fits("documents", &two.run(&["ls", "--output", "json"]).expect(0).json());
    assert_eq!(two.run(&["export", "svc/"]).expect(0).json(), json!({}));
    assert!(two.run(&["rm", "svc/a"]).stderr.contains("expiring entry of node"));
    assert_eq!(put("1h")["changed"], false);
    put("1s");
    assert_eq!(next(&watch), "expired svc/a");
    two.run(&["get", "svc/a"]).expect(3);
}

#[test]
fn a_document_hides_an_entry_and_is_never_lost_to_one() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", "svc/a", "{}", "--ttl", "1h"]).expect(0);
    let watch = watch(&node);
    assert_eq!([next(&watch), next(&watch)], ["changed svc/a {}", "synced"]);
    node.run(&["put", "svc/a", r#"{"stored":1}"#]).expect(0);
    assert_eq!(next(&watch), r#"changed svc/a {"stored":1}"#);
    assert!(node.run(&["put", "svc/a", "{}", "--ttl", "1h"]).stderr.contains("is a stored document"));
    assert_eq!(node.run(&["ls", "--values"]).expect(0).line(), "svc/a\t{\"stored\":1}");
    node.run(&["rm", "svc/a"]).expect(0);
    assert_eq!([next(&watch), next(&watch)], ["deleted svc/a", "changed svc/a {}"]);
    node.run(&["rm", "svc/a"]).expect(0);
    assert_eq!(next(&watch), "expired svc/a");
    assert!(node.run(&["put", "b", "{}", "--ttl", "2d"]).expect(2).stderr.contains("24h"));
    let large = json!({"a": "x".repeat(5_000)}).to_string();
    assert!(node.run(&["put", "b", &large, "--ttl", "1h"]).stderr.contains("4096 bytes"));
}

#[test]
fn entries_are_opt_in_and_paged_among_documents() {
    let (_home, node) = node_with_shop("one");
    let client = client(&node);
    runtime().block_on(async {
        let mut plain = client.watch("shop", Default::default()).await.expect("a watch");
        for name in ["a", "b", "c", "e", "h"] {
            client.put_entry("shop", name, "{}", 10 * TIMEOUT).await.expect("an entry");
        }
        for name in ["d", "e", "f", "g"] {
            client.put("shop", name, "{}", &Default::default()).await.expect("a document");
        }
        assert_eq!(plain.next().await.expect("a change").name, "d");
        assert_eq!(client.documents("shop", &Default::default()).await.expect("a page").items.len(), 4);
        for limit in 1..=9 {
            let mut query = starling_api::listing::ListingQuery::default();
            let mut names = String::new();
            query.entries = true;
            query.limit = Some(limit);
            query.after = Some(String::new());
            while query.after.is_some() {
                let page = client.list("shop", &query).await.expect("a page");
                names.extend(page.items.into_iter().map(|item| item.document.name));
                query.after = page.next;
            }
            assert_eq!(names, "abcdefgh", "limit {limit}");
        }
    });
}

#[test]
fn watchers_hear_only_of_what_really_changed_during_a_restart() {
    let (home, mut node) = node_with_shop("one");
    let put = |node: &Node, name, ttl| node.run(&["put", name, "{}", "--ttl", ttl]).expect(0);
    put(&node, "svc/kept", "1h");
    let watch = watch(&node);
    assert_eq!([next(&watch), next(&watch)], ["changed svc/kept {}", "synced"]);
    let from_now = Running::start(node.command(&[
        "watch",
        "svc/",
        "--resume",
        "a",
        "--state-dir",
        home.path().to_str().expect("UTF-8"),
    ]));
    until("the watch begins", TIMEOUT, || home.path().join("watch-a.json").exists());
    kill_process(Pid::from_child(node.process()), Signal::TERM).expect("it runs");
    wait_for(node.process(), TIMEOUT).expect("it ends");
    let node = Node::start(home.path(), &[]);
    node.run(&["get", "svc/kept"]).expect(0);
    put(&node, "svc/new", "1h");
    assert_eq!([next(&watch), next(&from_now)], ["changed svc/new {}", "changed svc/new"]);

    node.kill();
    fs::remove_file(home.path().join("entries.cbor")).expect("a file");
    let _node = Node::start(home.path(), &[]);
    for watch in [watch, from_now] {
        assert_eq!([next(&watch), next(&watch)], ["expired svc/kept", "expired svc/new"]);
    }
}

#[test]
fn a_removal_that_no_peer_saw_survives_a_crash() {
    let (_home, one, two) = two_members();
    two.run(&["put", "svc/a", "{}", "--ttl", "1h"]).expect(0);
    until("the entry replicates", TIMEOUT, || one.run(&["get", "svc/a"]).code == Some(0));
    until("the peer is blocked", TIMEOUT, || one.run(&["peers", "block", "ship"]).code == Some(0));
    until("the link is down", TIMEOUT, || !two.run(&["peers"]).stdout.contains("shore"));
    two.run(&["rm", "svc/a"]).expect(0);
    let directory = two.directory.clone();
    two.kill();
    one.run(&["peers", "unblock", "ship"]).expect(0);
    let address = one.run(&["--output", "json", "id"]).expect(0).json()["addresses"][0].clone();
    let two = Node::start(&directory, &["--join", address.as_str().expect("an address")]);
    until("the removal spreads", TIMEOUT, || one.run(&["get", "svc/a"]).code == Some(3));
    two.run(&["get", "svc/a"]).expect(3);
}

#[test]
fn a_stopping_register_leaves_the_entry_of_its_successor() {
    let (_home, node) = node_with_shop("one");
    let client = client(&node);
    let watch = watch(&node);
    let mut old = Running::start(node.command(&["register", "svc/a", "{}", "--ttl", "1h"]));
    until("it registers", TIMEOUT, || next(&watch) == "changed svc/a {}");
    let put = |holder, json, ttl| {
        runtime().block_on(client.put_entry_as(holder, "shop", "svc/a", json, ttl)).expect("a put").changed
    };
    assert!(!put(u64::MAX, "{}", 10 * TIMEOUT));
    kill_process(Pid::from_child(&old.child), Signal::TERM).expect("it runs");
    assert!(wait_for(&mut old.child, TIMEOUT).expect("it ends").success());
    assert!(!put(u64::MAX, r#"{"other":1}"#, Duration::ZERO), "another value is not removed");
    assert!(put(u64::MAX, "{}", Duration::ZERO), "the entry was still there");
}

#[test]
fn register_follows_its_check_survives_a_restart_and_cleans_up() {
    let (home, node) = node_with_shop("one");
    let mut command = node.command(&["register", "svc/a", "{}", "--ttl", "3s", "--check", "test ! -e down"]);
    command.current_dir(home.path());
    let mut register = Running::start(command);
    let get_exits = |node: &Node, code| {
        until("the entry follows", TIMEOUT, || node.run(&["get", "svc/a"]).code == Some(code))
    };
    get_exits(&node, 0);
    fs::write(home.path().join("down"), "").expect("a file");
    get_exits(&node, 3);
    node.kill();
    fs::remove_file(home.path().join("down")).expect("a file");
    let node = Node::start(home.path(), &[]);
    get_exits(&node, 0);
    kill_process(Pid::from_child(&register.child), Signal::TERM).expect("it runs");
    assert!(wait_for(&mut register.child, TIMEOUT).expect("it ends").success());
    node.run(&["get", "svc/a"]).expect(3);
}

#[test]
fn a_host_that_has_not_joined_holds_back_the_marker_and_the_registration() {
    let (home, hub) = node_with_shop("hub");
    hub.run(&["put", "svc/old", "{}"]).expect(0);
    let ticket = hub.run(&["invite"]).expect(0).line().to_owned();
    hub.kill();
    let directory = tempfile::tempdir().expect("a directory");
    let shop = Node::start(directory.path(), &["--join", &ticket]);
    until("the join is pending", TIMEOUT, || shop.run(&["get", "a"]).code == Some(9));
    let _register = Running::start(shop.command(&["register", "other/a", "{}", "--ttl", "3s"]));
    let client = client(&shop);
    runtime().block_on(async {
        let mut query = starling_api::feed::FeedQuery::default();
        query.initial = true;
        query.markers = true;
        let mut feed = client.follow("shop", query).await.expect("a feed");
        let address = shop.run(&["--output", "json", "id"]).expect(0).json()["addresses"][0].clone();
        let hub = Node::start(home.path(), &["--join", address.as_str().expect("an address")]);
        assert!(matches!(feed.next_update().await, Ok(Update::Change(change)) if change.name == "svc/old"));
        assert!(matches!(feed.next_update().await, Ok(Update::Synced(_))));
        until("the entry arrives", TIMEOUT, || hub.run(&["get", "other/a"]).code == Some(0));
    });
}
