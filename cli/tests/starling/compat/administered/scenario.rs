//! Takes real nodes through a fork, a partition, revocations and a key rotation.
//!
//! `hub` is the node that is recorded. `till` is an honest writer, `buoy` forks a document, and `stolen` keeps
//! writing after its revocation.

use std::path::Path;

use serde_json::json;
use starling_api::address::SOCKET_FILE;
use starling_api::space::Role;
use starling_api::{Client, NodeAddress};
use starling_testkit::mesh::rogue::put;

use crate::compat::file;
use crate::compat::nodes::{TIMEOUT, address, all, ask, key};
use crate::member::Member;
use crate::support::directories::{on, stop};
use crate::support::{Node, run, run_with_input, until};

/// Enough for a snapshot, which takes 512 changes.
pub const REWRITES: u32 = 600;

/// Plays the scenario, leaves the space's secrets in `secrets`, and returns `hub` as the only running node.
pub fn play(scratch: &Path, secrets: &Path) -> Node {
    run(["space", "init", "shop", "--out", secrets.to_str().unwrap()]).expect(0);
    let secret = file(secrets, "bootstrap");
    let admin_key = file(secrets, "admin.pem");
    let hub = Node::start(&scratch.join("hub"), &["--name", "hub", "--bootstrap", &secret]);
    hub.run(&["dismiss", "not-synced"]).expect(0);
    hub.run(&["grant", &key(&hub), "--role", "admin", "--admin-key", &admin_key]).expect(0);
    fork_under_an_edit(&hub);

    let flags = ["--name", "till", "--bootstrap", &secret, "--join", &address(&hub)];
    let till = Node::spawn(&scratch.join("till"), &flags);
    let stolen = Node::start(&scratch.join("stolen"), &["--name", "stolen"]);
    stolen.run(&["join", hub.run(&["invite", "--expires", "never"]).expect(0).line()]).expect(0);
    let till = till.serving();
    partition(&hub, &till, &stolen);
    // The writers are stopped, so that the answers no longer change.
    drop((till, stolen));

    all(&hub, &["resolve merge/kept ", "resolve merge/discarded /m"]);
    let rewrite = |n| format!("{}\n", json!({"op": "set", "doc": "long", "pointer": "/n", "value": n}));
    let lines: String = (1..=REWRITES).map(rewrite).collect();
    run_with_input(hub.command(&["batch", "-"]), &lines).expect(0);
    rotate(hub)
}

#[track_caller]
fn until_printed(node: &Node, args: &[&str], text: &str) {
    until(&format!("{args:?} prints {text}"), TIMEOUT, || node.run(args).stdout.contains(text));
}

/// `buoy` forks a change that `hub` has built on, so `hub` re-issues its edit. Then `buoy` is revoked.
fn fork_under_an_edit(hub: &Node) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let client = Client::new(NodeAddress::Unix(hub.directory.join(SOCKET_FILE)));
    let buoy = runtime.block_on(Member::join(&client, "buoy", 66, Role::Writer));
    let send = |tide: &str| {
        let change = buoy.rogue.change(1, 1, &[], vec![put("tide", tide)]);
        buoy.peer.gossip(buoy.rogue.topic(), buoy.rogue.payload("tide", &[&change]));
    };
    send("low");
    until_printed(hub, &["get", "tide"], "low");
    all(hub, &["set tide /seen true"]);
    send("high");
    until_printed(hub, &["quarantine", "tide"], "\treissued");
    runtime.block_on(buoy.leave());
    all(hub, &["revoke buoy --yes"]);
}

/// While `hub` is cut off, it revokes `stolen` and writes concurrently with `till`.
fn partition(hub: &Node, till: &Node, stolen: &Node) {
    stolen.run(&["peers", "add", &address(till)]).expect(0);
    all(stolen, &[r#"put price {"eur":5}"#]);
    all(hub, &[r#"put merge/equal {"l":[1]}"#, r#"put merge/discarded {"m":{"a":1}}"#]);
    all(hub, &[r#"put merge/deleted {"a":1,"b":1}"#, r#"put merge/kept {"a":1,"b":1}"#]);
    // `rm` writes a deletion in the form of 0.1.0 until it knows every member's version.
    until("hub knows both versions", TIMEOUT, || {
        let members = ask(hub, "members");
        members["items"].as_array().unwrap().iter().filter(|it| it["version"].is_string()).count() == 2
    });
    for node in [hub, stolen] {
        all(node, &["wait --nodes 3 --timeout 50s"]);
    }
    for node in [till, stolen] {
        hub.run(&["peers", "block", &key(node)]).expect(0);
    }
    until("hub is cut off", TIMEOUT, || ask(hub, "status")["peers"] == 0);

    hub.run(&["revoke", "stolen", "--yes", "--allow-stale"]).expect(6);
    all(hub, &["rm merge/deleted", "rm merge/kept"]);
    all(hub, &[r#"patch merge/discarded {"m":null}"#]);
    all(till, &["set merge/deleted /b 2", "set merge/kept /b 2", "set merge/discarded /m/a 2"]);
    for node in [hub, till] {
        all(node, &["set merge/equal /l [1,2]", "inc merge/equal /n 3"]);
    }
    all(stolen, &["set price /eur 0"]);
    until_printed(till, &["get", "price"], "0");

    hub.run(&["peers", "unblock", &key(till)]).expect(0);
    hub.run(&["peers", "add", &address(till)]).expect(0);
    until_printed(hub, &["quarantine", "price"], "\trevoked");
    until("the writes are merged", TIMEOUT, || {
        hub.run(&["conflicts"]).stdout.contains("merge/") && hub.run(&["compare", "till"]).code == Some(0)
    });
}

fn rotate(hub: Node) -> Node {
    let directory = hub.directory.clone();
    stop(hub);
    on(&directory, &["id", "rotate"]).expect(0);
    let hub = Node::start(&directory, &["--name", "hub"]);
    all(&hub, &[r#"put sales/1 {"by":"the-new-key"}"#]);
    hub
}
