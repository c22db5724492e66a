//! Removing, replacing and re-keying hosts, with real processes.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::support::asking::join;
use crate::support::json_schema::fits;
use crate::support::{Node, run, until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn json(node: &Node, args: &[&str]) -> Value {
    node.run(&[&["--output", "json"], args].concat()).expect(0).json()
}

fn key(node: &Node) -> String {
    json(node, &["id"])["key"].as_str().unwrap().to_owned()
}

fn address(node: &Node) -> String {
    json(node, &["id"])["addresses"][0].as_str().unwrap().to_owned()
}

/// The founder, and a reusable ticket.
fn hub(home: &Path) -> (Node, String) {
    let hub = Node::start(&home.join("hub"), &["--name", "hub"]);
    hub.run(&["space", "create", "shops"]).expect(0);
    let ticket = hub.run(&["invite", "--uses", "unlimited"]).expect(0).line().to_owned();
    (hub, ticket)
}

fn joined(directory: &Path, name: &str, ticket: &str) -> Node {
    let node = Node::start(directory, &["--name", name]);
    join(&node, ticket);
    node
}

#[track_caller]
fn until_printed(node: &Node, args: &[&str], text: &str) {
    until(&format!("{args:?} prints {text}"), TIMEOUT, || node.run(args).stdout.contains(text));
}

#[test]
fn a_stolen_host_stops_writing_and_reading_although_it_reached_an_uninformed_member() {
    let home = tempfile::tempdir().unwrap();
    let (hub, ticket) = hub(home.path());
    let [shop, stolen] = ["shop", "stolen"].map(|name| joined(&home.path().join(name), name, &ticket));
    stolen.run(&["peers", "add", &address(&shop)]).expect(0);
    stolen.run(&["put", "price", r#"{"eur":5}"#]).expect(0);
    for node in [&hub, &shop] {
        until_printed(node, &["get", "price"], "5");
    }
    for node in [&shop, &stolen] {
        hub.run(&["peers", "block", &key(node)]).expect(0);
    }
    until("the hub is cut off", TIMEOUT, || json(&hub, &["status"])["peers"] == 0);

    assert!(hub.run(&["revoke", "stolen", "--dry-run"]).expect(0).stdout.contains("would close invite"));
    assert!(hub.run(&["revoke", "stolen"]).expect(2).stderr.contains("--yes"));
    assert!(hub.run(&["revoke", "hub", "--yes"]).stderr.contains("last admin"));
    assert!(shop.run(&["revoke", "stolen", "--yes"]).stderr.contains("not an admin"));
    let change =
        hub.run(&["revoke", "stolen", "--yes", "--allow-stale", "--output", "json"]).expect(6).json();
    fits("charter-change", &change);
    assert_eq!((&change["applied"], &change["accepted_changes"]), (&true.into(), &1.into()));

    stolen.run(&["set", "price", "/eur", "0"]).expect(0);
    stolen.run(&["put", "note", r#"{"late":1}"#]).expect(0);
    until_printed(&shop, &["get", "price"], "0");
    until_printed(&shop, &["get", "note"], "late");
    shop.run(&["set", "note", "/seen", "1"]).expect(0);
    hub.run(&["peers", "unblock", "shop"]).expect(0);
    hub.run(&["peers", "add", &address(&shop)]).expect(0);
    for node in [&hub, &shop] {
        until_printed(node, &["quarantine", "price"], "stolen\t2\trevoked");
        until_printed(node, &["get", "note"], "seen");
        assert_eq!(node.run(&["get", "price", "/eur"]).line(), "5");
        assert!(!node.run(&["members"]).stdout.contains("stolen"));
        assert!(!json(node, &["status"])["warnings"].to_string().contains("quarantine"));
    }
    assert!(hub.run(&["history", "note"]).stderr.contains("a member built on it"));
    assert!(hub.run(&["revoke", "stolen"]).expect(0).stderr.contains("1 late change by stolen kept"));
    until_printed(&stolen, &["--output", "json", "status"], "revoked by");
    assert!(stolen.run(&["put", "more", "{}"]).stderr.contains("revoked"));
    hub.run(&["put", "secret", "{}", "--confirm", "all", "--timeout", "60s"]).expect(0);
    let thief = Node::start(&home.path().join("thief"), &[]);
    assert!(thief.run(&["join", &ticket]).stderr.contains("closed"));
    assert_ne!(stolen.run(&["get", "secret"]).code, Some(0));

    let late = json(&hub, &["quarantine"]);
    assert_eq!(
        hub.run(&["get", "price", "/eur", "--at", &late["change"].as_str().unwrap()[..8]]).line(),
        "0"
    );
    fits("readmitted", &json(&hub, &["readmit", "price", &late["change"].as_str().unwrap()[..8]]));
    until_printed(&shop, &["get", "price"], "0");
    let log = json(&shop, &["charter"]);
    let invites = json(&shop, &["invite", "list"]);
    fits("charter", &log);
    fits("invites", &invites);
    let kinds: Vec<_> = log["items"].as_array().unwrap().iter().map(|entry| &entry["kind"]).collect();
    assert_eq!(kinds, ["create", "level", "invite", "join", "join", "close", "revoke"]);
    assert_eq!(invites["items"][0]["state"], "closed");
    shop.run(&["verify"]).expect(0);
}

#[test]
fn a_replacement_takes_the_name_and_the_dead_host_is_cleared_with_an_offline_key() {
    let home = tempfile::tempdir().unwrap();
    let (hub, ticket) = hub(home.path());
    let safe = home.path().join("safe").display().to_string();
    let admin = run(["--data-dir", &safe, "--output", "json", "id"]).expect(0).json();
    hub.run(&["grant", admin["key"].as_str().unwrap(), "--role", "admin", "--name", "safe"]).expect(0);
    let dead = joined(&home.path().join("dead"), "shop", &ticket);
    let dead_key = key(&dead);
    until_printed(&hub, &["--output", "json", "members"], "in_sync");
    dead.kill();
    until_printed(&hub, &["members", "--state", "away"], "shop");
    let shop = joined(&home.path().join("shop"), "shop", &ticket);
    assert_eq!(json(&hub, &["compare", "shop"])["items"][0]["key"], key(&shop));
    let refusal = hub.run(&["revoke", "shop", "--yes"]).expect(2).stderr;
    assert!(refusal.contains(&dead_key) && refusal.contains(&key(&shop)), "{refusal}");
    assert_eq!(json(&hub, &["revoke", "--away-for", "30d", "--yes"])["applied"], false);

    let admin_key = format!("{safe}/identity.pem");
    let change =
        json(&hub, &["revoke", "--away-for", "1ms", "--yes", "--keep-invite", "--admin-key", &admin_key]);
    assert_eq!(change["revoked"], serde_json::json!([{ "key": dead_key, "name": "shop" }]));
    until_printed(&shop, &["charter"], "safe\trevoke\tstands");
    shop.run(&["invite", "close", change["open_invites"][0].as_str().unwrap(), "--admin-key", &admin_key])
        .expect(0);
    until_printed(&hub, &["invite", "list"], "closed");

    shop.run(&["revoke", &key(&shop), "--yes", "--admin-key", &admin_key]).expect(0);
    let stale = shop.run(&["revoke", "hub", "--yes", "--admin-key", &admin_key]).expect(4).stderr;
    assert!(stale.contains("this node is not a member"), "{stale}");
}

#[test]
fn a_host_that_was_renamed_still_makes_its_first_name_ambiguous() {
    let home = tempfile::tempdir().unwrap();
    let (hub, ticket) = hub(home.path());
    let directory = home.path().join("renamed").display().to_string();
    let identity = run(["--data-dir", &directory, "--output", "json", "id"]).expect(0).json();
    let renamed = identity["key"].as_str().unwrap().to_owned();
    for (role, name) in [("writer", "shop"), ("admin", "other")] {
        hub.run(&["grant", &renamed, "--role", role, "--name", name]).expect(0);
    }
    let shop = joined(&home.path().join("shop"), "shop", &ticket);
    for command in [&["revoke", "shop", "--yes"][..], &["undo", "--author", "shop", "--since", "1h", "--yes"]]
    {
        let refusal = hub.run(command).expect(2).stderr;
        assert!(refusal.contains(&renamed) && refusal.contains(&key(&shop)), "{refusal}");
    }
}

#[test]
fn a_rotated_founder_keeps_its_rights_and_the_old_key_is_retired() {
    let home = tempfile::tempdir().unwrap();
    let (hub, ticket) = hub(home.path());
    let shop = joined(&home.path().join("shop"), "shop", &ticket);
    hub.run(&["put", "before", "{}", "--confirm", "1", "--timeout", "60s"]).expect(0);
    assert!(hub.run(&["id", "rotate"]).stderr.contains("stop the node"));
    let old = key(&hub);
    let directory = hub.directory.clone();
    hub.kill();
    let identity = directory.join("identity.pem");
    std::fs::copy(&identity, home.path().join("old.pem")).unwrap();
    let rotate = || {
        run(["--data-dir", directory.to_str().unwrap(), "--output", "json", "id", "rotate"]).expect(0).json()
    };
    let new = rotate();
    // As if it had been interrupted between the commit and the swap.
    std::fs::rename(&identity, directory.join("identity.pem.next")).unwrap();
    std::fs::rename(home.path().join("old.pem"), &identity).unwrap();
    assert_eq!(rotate(), new);

    let hub = Node::start(&directory, &["--name", "hub", "--join", &address(&shop)]);
    assert!(new["key"] == key(&hub) && new["key"] != old);
    hub.run(&["set", "before", "/after", "1"]).expect(0);
    until_printed(&shop, &["get", "before"], "after");
    assert!(!json(&shop, &["members"]).to_string().contains(&old));
    assert_eq!(
        shop.run(&["history", "--author", &key(&hub)]).expect(0).stdout.lines().count(),
        2,
        "by both keys"
    );
    hub.run(&["grant", "shop", "--role", "admin"]).expect(0);
    hub.run(&["verify"]).expect(0);
}

#[test]
fn a_restarted_shop_finds_the_new_hub_at_the_address_of_the_revoked_one() {
    let home = tempfile::tempdir().unwrap();
    let (admin, ticket) = hub(home.path());
    let old = joined(&home.path().join("old"), "old", &ticket);
    let shop = joined(&home.path().join("shop"), "shop", &ticket);
    let place = address(&old).split("/p2p/").next().unwrap().to_owned();
    // As if behind NAT: only the shop's own dials to the hub's address connect it.
    admin.run(&["peers", "block", &key(&shop)]).expect(0);
    shop.run(&["peers", "add", &place]).expect(0);
    shop.run(&["put", "sale", "{}", "--confirm", "all", "--timeout", "60s"]).expect(0);
    shop.run(&["peers", "remove", &place]).expect(0);
    let directory = shop.directory.clone();
    shop.kill();
    old.kill();

    admin.run(&["revoke", "old", "--yes", "--keep-invite", "--allow-stale"]).expect(6);
    let new = Node::start(&home.path().join("new"), &["--name", "new", "--listen", &place]);
    join(&new, &ticket);
    new.run(&["put", "price", r#"{"eur":5}"#]).expect(0);
    let shop = Node::start(&directory, &["--name", "shop"]);
    until_printed(&shop, &["get", "price"], "5");
}

#[test]
fn a_restored_node_does_not_call_a_newer_admin_key_unauthorised() {
    let (fleet, hub, till) = crate::storage::retention::Fleet::new();
    let backup = fleet.path("backup");
    let key = fleet.path("new/admin.pem");
    until("the hub has synced", TIMEOUT, || hub.run(&["backup", "--with-identity", &backup]).code == Some(0));
    crate::support::run(["space", "init", "other", "--out", &fleet.path("new")]).expect(0);
    let revoke = ["revoke", "till", "--yes", "--keep-invite", "--admin-key", &key];
    hub.run(&revoke).expect(4);
    drop((hub, till));
    crate::support::run(["--data-dir", &fleet.path("restored"), "restore", &backup]).expect(0);
    let restored = fleet.start("restored");
    let everywhere = [&revoke[..], &["--all-spaces", "--space", "shop"]].concat();
    let grant = ["grant", "till", "--role", "admin", "--admin-key", &key];
    let dismiss = ["dismiss", "struck", "--admin-key", &key];
    for command in [&revoke[..], &everywhere, &grant, &dismiss] {
        assert!(restored.run(command).expect(5).stderr.contains("does not know the signing key"));
    }
}

#[test]
fn an_admin_key_extends_a_local_dismissal_to_every_node() {
    let home = tempfile::tempdir().unwrap();
    let (hub, ticket) = hub(home.path());
    let [shop, stolen] = ["shop", "stolen"].map(|name| joined(&home.path().join(name), name, &ticket));
    stolen.run(&["peers", "add", &address(&shop)]).expect(0);
    hub.run(&["wait", "--nodes", "3"]).expect(0);
    for node in [&shop, &stolen] {
        hub.run(&["peers", "block", &key(node)]).expect(0);
    }
    until("the hub is cut off", TIMEOUT, || json(&hub, &["status"])["peers"] == 0);
    hub.run(&["revoke", "stolen", "--yes", "--allow-stale"]).expect(6);
    stolen.run(&["put", "late", "{}", "--confirm", "1", "--timeout", "50s"]).expect(0);
    hub.run(&["peers", "unblock", "shop"]).expect(0);
    hub.run(&["peers", "add", &address(&shop)]).expect(0);
    for node in [&hub, &shop] {
        until_printed(node, &["status"], "hidden-changes:");
    }

    assert!(shop.run(&["dismiss", "hidden-changes"]).expect(0).stdout.contains("on this node"));
    let admin_key = hub.directory.join("identity.pem");
    let as_admin = ["dismiss", "hidden-changes", "--admin-key", admin_key.to_str().unwrap()];
    assert!(shop.run(&as_admin).expect(0).stdout.contains("on every node"));
    until("the hub's warning clears", TIMEOUT, || !hub.run(&["status"]).stdout.contains("hidden-changes:"));
    assert!(shop.run(&as_admin).expect(0).stderr.contains("nothing was dismissed"));
}
