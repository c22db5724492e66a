//! Replacing any host of a small fleet, the founder included.

use std::path::Path;

use crate::storage::retention::{TIMEOUT, ask, connect, json, text, warning};
use crate::support::directories::stop;
use crate::support::json_schema::fits;
use crate::support::{Node, until};

fn start(home: &Path, directory: &str, name: &str) -> Node {
    Node::start(&home.join(directory), &["--name", name])
}

fn key(node: &Node) -> String {
    json(node, "status")["key"].as_str().unwrap().to_owned()
}

#[track_caller]
fn until_state(node: &Node, key: &str, state: &str) {
    until(state, TIMEOUT, || {
        let members = json(node, "members")["items"].take();
        members.as_array().unwrap().iter().any(|member| member["key"] == key && member["state"] == state)
    });
}

/// The admins `b` and `c`, and the key of the founder `a`, which has counted 5 and is dead.
fn without_founder(home: &Path) -> (Node, Node, String) {
    let [a, b, c] = ["a", "b", "c"].map(|name| start(home, name, name));
    text(&a, "space create app");
    for node in [&b, &c] {
        text(node, &format!("join --wait {}", text(&a, "invite --role admin --uses 1")));
    }
    connect(&b, &c);
    text(&a, "inc d /n 5 --confirm 2 --timeout 50s");
    ask(&b, "dismiss members-away --member a").expect(5);
    let founder = key(&a);
    a.kill();
    until_state(&b, &founder, "away");
    (b, c, founder)
}

#[test]
fn the_founders_write_off_ends_when_it_is_heard() {
    let home = tempfile::tempdir().unwrap();
    let (b, c, founder) = without_founder(home.path());
    text(&b, &format!("dismiss members-away --member {founder}"));
    [&b, &c].into_iter().for_each(|node| until_state(node, &founder, "left"));
    let new = start(home.path(), "new", "a");
    text(&new, &format!("join --wait {}", text(&b, "invite --role admin --uses 1")));
    assert!(
        ask(&b, "undo --author a --since 1h --yes").stderr.contains(&founder),
        "two hosts have that name"
    );

    // Only a heartbeat carries the new name, and only a heartbeat ends the write-off beyond the connection.
    let old = start(home.path(), "a", "returned");
    until("a new heartbeat", TIMEOUT, || {
        text(&old, "inc d /n 1");
        let members = json(&b, "members")["items"].take();
        members
            .as_array()
            .unwrap()
            .iter()
            .any(|member| member["key"] == founder && member["name"] == "returned")
    });
    let junior = key(&c);
    [old, c].into_iter().for_each(Node::kill);
    [&founder, &junior].into_iter().for_each(|key| until_state(&b, key, "away"));
    let change = json(&b, "revoke --away-for 0s --yes");
    fits("charter-change", &change);
    assert_eq!([&change["revoked"][0]["key"], &change["senior"][0]["key"]], [&junior, &founder]);
}

#[test]
fn a_saved_key_revokes_or_rotates_itself_and_its_changes_stay() {
    for line in ["revoke KEY --keep-invite --yes", "space rotate-admin --out HOME/new.pem"] {
        let home = tempfile::tempdir().unwrap();
        let (b, _c, founder) = without_founder(home.path());
        let run = |line: &str| {
            text(&b, &line.replace("KEY", &founder).replace("HOME", home.path().to_str().unwrap()))
        };
        let line = format!("{line} --admin-key HOME/a/identity.pem");
        let printed = run(&line);
        assert!(
            !json(&b, "members").to_string().contains(&format!(r#""key":"{founder}""#))
                && text(&b, "get d /n").contains('5')
        );
        assert_eq!(text(&b, "members").lines().count(), 2);
        if line.starts_with("space") {
            assert_eq!(run(&line), printed, "it can be repeated");
            run("revoke c --yes --admin-key HOME/new.pem");
        }
    }
}

#[test]
fn a_revoked_host_reports_the_unsent_writes_that_it_hides() {
    let home = tempfile::tempdir().unwrap();
    let [hub, till] = ["hub", "till"].map(|name| start(home.path(), name, name));
    text(&hub, "space create shop");
    text(&till, &format!("join --wait {}", text(&hub, "invite --role writer --uses 1")));
    text(&hub, "wait --nodes 2 --timeout 50s");
    stop(hub);
    text(&till, "put sales/1 {}");
    stop(till);

    let hub = start(home.path(), "hub", "hub");
    ask(&hub, "revoke till --keep-invite --yes").expect(0);
    let till = start(home.path(), "till", "till");
    connect(&till, &hub);
    until("the report of the hidden sale", TIMEOUT, || {
        warning(&till, "revoked")
            .is_some_and(|message| message.contains(r#"unsent writes are now hidden: 1 change to "sales/1""#))
    });
    ask(&till, "get sales/1 --allow-stale").expect(3);
    assert!(ask(&till, "quarantine").expect(0).stdout.contains("sales/1"));
}
