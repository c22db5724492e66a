//! An operator's questions about a group of leaves behind a hub, with real processes.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::process::monitoring::{monitored, probe};
use crate::support::asking::{items, join, key, listening, state, ticket};
use crate::support::directories::{on, stop};
use crate::support::json_schema::fits;
use crate::support::{Node, until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn hub(home: &Path, more: &[&str]) -> Node {
    let hub = monitored(&home.join("hub"), &[&["--name", "hub"], more].concat());
    hub.run(&["space", "create", "shops"]).expect(0);
    hub
}

fn leaf(directory: &Path, name: &str, hub: &Node) -> Node {
    let node = Node::start(directory, &["--name", name, "--profile", "leaf", "--join", &listening(hub)[0]]);
    join(&node, &ticket(hub, "writer"));
    node
}

fn lose(node: Node, observer: &Node) -> String {
    let key = key(&node);
    node.kill();
    until("it is away", TIMEOUT, || state(observer, &key) == "away");
    key
}

#[test]
fn the_hub_tells_who_has_a_document_and_waits_for_every_member_of_a_group() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path(), &[]);
    let [_up, after, before] =
        ["north-1", "north-2", "north-3"].map(|name| leaf(&home.path().join(name), name, &hub));
    let group = |timeout| hub.run(&["wait", "tariffs/north", "--members", "north-*", "--timeout", timeout]);
    hub.run(&["put", "tariffs/old", "{}"]).expect(0);
    hub.run(&["put", "tariffs/north", r#"{"v": 1}"#]).expect(0);
    assert!(group("60s").expect(0).stderr.contains("3 of 3 matching members"));
    let before = lose(before, &hub);
    hub.run(&["put", "tariffs/north", r#"{"v": 2}"#]).expect(0);
    hub.run(&["wait", "--nodes", "3", "--timeout", "60s"]).expect(0);
    let after = lose(after, &hub);
    hub.run(&["rm", "tariffs/old"]).expect(0);

    let verdicts = |flag: &str, subject: &str| {
        let list = hub.run(&["members", flag, subject, "--output", "json"]).expect(0).json();
        fits("members", &list);
        let verdict =
            |it: &Value| it["held_ms"].as_u64().map_or("unknown", |ms| if ms == 0 { "yes" } else { "had" });
        Vec::from_iter(list["items"].as_array().unwrap().iter().map(verdict))
    };
    until("the live leaf answers", TIMEOUT, || verdicts("--has", "tariffs/north")[1] == "yes");
    assert_eq!(verdicts("--has", "tariffs/north")[2..], ["had", "unknown"]);
    assert_eq!(verdicts("--has-prefix", "tariffs/")[2..], ["unknown", "unknown"]);
    hub.run(&["members", "--has", "tariffs/nroth"]).expect(3);
    hub.run(&["members", "--has-prefix", "tarifs/"]).expect(3);

    // A live host with the name of an absent one does not stand in for it.
    let twin = leaf(&home.path().join("twin"), "north-2", &hub);
    let rows = group("1s").expect(6).stdout;
    assert!(
        [&before, &after]
            .iter()
            .all(|key| rows.lines().any(|row| row.starts_with("missing") && row.ends_with(*key)))
    );
    hub.run(&["wait", "--members", "nroth-*"]).expect(3);
    let confirm =
        |nodes, timeout| twin.run(&["put", "switch", "{}", "--confirm", nodes, "--timeout", timeout]);
    confirm("reachable", "60s").expect(0);
    assert!(confirm("all", "2s").expect(6).stderr.contains("north-3"));
    for key in [&before, &after] {
        hub.run(&["dismiss", "members-away", "--member", key]).expect(0);
    }
    assert!(group("60s").expect(0).stderr.contains("written off, not waited for: north-2, north-3"));
    confirm("all", "60s").expect(0);
    let from_leaf = twin.run(&["wait", "--members", "*", "--timeout", "60s"]).expect(0);
    assert!(from_leaf.stderr.contains("written off, not waited for"), "{}", from_leaf.stderr);
    hub.run(&["wait", "--members", "north-3"]).expect(3);
}

#[test]
fn a_site_counts_what_only_it_has_and_the_hub_shows_that_it_is_silent() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path(), &["--metrics-hosts"]);
    let directory = home.path().join("site");
    let site = leaf(&directory, "site", &hub);
    let count = || {
        let status = on(&directory, &["status", "--output", "json"]).expect(0).json();
        status["spaces"][0]["unconfirmed_documents"].as_u64()
    };
    site.run(&["put", "sent", "{}"]).expect(0);
    site.run(&["wait", "--timeout", "60s"]).expect(0);
    assert_eq!(count(), Some(0));
    site.run(&["peers", "block", &key(&hub)]).expect(0);
    site.run(&["put", "unsent", "{}"]).expect(0);
    site.run(&["rm", "sent"]).expect(0);
    assert_eq!(count(), Some(2));
    stop(site);
    assert_eq!(count(), Some(2));
    assert!(
        on(&directory, &["status"]).expect(0).stdout.contains("2 documents have changes that no other host")
    );

    let other = leaf(&home.path().join("other"), "other", &hub);
    let series = |name: &str| {
        let text = probe(&hub, "/metrics").1;
        text.lines()
            .find(|line| line.starts_with(name))
            .map(|line| line.rsplit(' ').next().unwrap().to_owned())
    };
    let silent = "starling_host_silent_seconds{host=\"other\"";
    assert_eq!(series(silent).as_deref(), Some("0"));
    stop(other);
    until("it counts as stopped", TIMEOUT, || series("starling_hosts_stopped").as_deref() == Some("1"));
    assert!(series(silent).is_some_and(|seconds| seconds != "0"));
    hub.run(&["dismiss", "members-away", "--member", "other"]).expect(0);
    assert_eq!((series(silent), series("starling_hosts_stopped").as_deref()), (None, Some("0")));
}

#[test]
fn a_leaf_is_not_fresh_while_its_restarted_hub_cannot_store_what_it_lacks() {
    let home = tempfile::tempdir().unwrap();
    let office = hub(home.path(), &[]);
    let [relay_directory, leaf_directory] = ["relay", "leaf"].map(|name| home.path().join(name));
    let relay = Node::start(&relay_directory, &[]);
    join(&relay, &ticket(&office, "admin"));
    let shop = leaf(&leaf_directory, "shop", &relay);
    shop.run(&["peers", "block", &key(&office)]).expect(0);
    let large = serde_json::json!({"numbers": Vec::from_iter((0..1_000).map(|n| n * n))}).to_string();
    office.run(&["put", "large", &large, "--confirm", "2", "--timeout", "60s"]).expect(0);
    [shop, relay].into_iter().for_each(stop);
    office.run(&["put", "missed", "{}"]).expect(0);

    let start = |more: &[&str]| {
        let relay = monitored(&relay_directory, more);
        let shop = monitored(&leaf_directory, &["--profile", "leaf", "--join", &listening(&relay)[0]]);
        [shop, relay]
    };
    let nodes = start(&["--space-quota", "1KiB"]);
    // Without a member, a node would pass after ten seconds.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(14) {
        assert_eq!(nodes.each_ref().map(|node| probe(node, "/readyz").0), [503; 2]);
    }
    nodes.into_iter().for_each(stop);
    let [shop, _relay] = start(&[]);
    until("the leaf is fresh", TIMEOUT, || probe(&shop, "/readyz").0 == 200);
    assert_eq!(items(&shop, &["ls"]).len(), 2);
}
