//! Nodes that are behind, restored or empty: what they say, and what they refuse.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;

use crate::storage::retention::{Fleet, TIMEOUT, ask, connect, json, text, warning};
use crate::support::directories::{on, stop};
use crate::support::json_schema::fits;
use crate::support::{Node, until, wait_for};

fn is_ready(fleet: &Fleet, name: &str) -> bool {
    is_ready_at(fleet.path(&format!("{name}/api.sock")))
}

/// Returns true if the node passes `/readyz`, or fails it only because it has just started.
pub fn is_ready_at(socket: impl AsRef<Path>) -> bool {
    let reply = request(socket, "/readyz");
    reply.starts_with("HTTP/1.1 200") || reply.contains("has not caught up since it started")
}

fn status_of(socket: impl AsRef<Path>, path: &str) -> u16 {
    request(socket, path)["HTTP/1.1 ".len()..][..3].parse().unwrap()
}

fn request(socket: impl AsRef<Path>, path: &str) -> String {
    let mut socket = UnixStream::connect(socket).unwrap();
    let mut reply = String::new();
    write!(socket, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    socket.read_to_string(&mut reply).unwrap();
    reply
}

fn until_state(node: &Node, state: &str) {
    until(state, TIMEOUT, || json(node, "status")["freshness"][0]["state"] == state);
}

#[test]
fn an_empty_first_host_replaces_no_files_and_ends_no_wait() {
    let (fleet, hub, till) = Fleet::new();
    text(&hub, "put f/a {} --confirm 1");
    let sync = format!("sync f/ --to {} --once", fleet.path("files"));
    text(&hub, &sync);
    text(&till, &format!("backup --with-identity {}", fleet.path("backup")));
    text(&hub, "put f/b {}");
    stop(till);
    stop(hub);
    let empty = fleet.start("empty");
    let mut waiting = empty.command(&Vec::from_iter(sync.split(' '))).stderr(Stdio::null()).spawn().unwrap();
    let own = format!("sync own/ --to {} --once --allow-stale", fleet.path("own"));
    text(&empty, "put own/a {}");
    text(&empty, &own);
    assert!(Path::new(&fleet.path("own/a.json")).exists() && !is_ready(&fleet, "empty"));
    assert!(waiting.try_wait().unwrap().is_none());

    on(Path::new(&fleet.path("restored")), &["restore", &fleet.path("backup")]).expect(0);
    let restored = fleet.start("restored");
    connect(&restored, &empty);
    until("it waits only for the hub", TIMEOUT, || {
        warning(&restored, "not-synced").unwrap().contains("waits for hub ")
    });
    until_state(&empty, "waiting");
    assert!(!is_ready(&fleet, "restored"));
    ask(&restored, "undo --author hub --since 1h --yes").expect(5);
    text(&restored, "undo --author hub --since 1h --prefix none/ --yes --allow-stale");
    let hub = fleet.start("hub");
    connect(&empty, &hub);
    until_state(&restored, "confirmed");
    assert!(wait_for(&mut waiting, TIMEOUT).unwrap().success());
    assert_eq!(
        fs::read_dir(fleet.path("files"))
            .unwrap()
            .flatten()
            .filter(|file| !file.file_name().to_string_lossy().starts_with('.'))
            .count(),
        2
    );
}

/// Starts the only host of a new space `s`, which has its secret in `home`.
fn lone_host(home: &Path) -> Node {
    crate::support::run(["space", "init", "s", "--out", home.join("secrets/s").to_str().unwrap()]).expect(0);
    Node::start(&home.join("host"), &["--bootstrap", home.join("secrets").to_str().unwrap()])
}

#[test]
fn a_lone_host_writes_but_claims_nothing_until_it_is_told_that_its_fleet_is_new() {
    let home = tempfile::tempdir().unwrap();
    let host = lone_host(home.path());
    let status = |path: &str| status_of(home.path().join("host/api.sock"), path);
    for line in ["put a {}", "inc b /n 1", "get a", "history a", "status", "members", "rm b"] {
        text(&host, line);
    }
    ask(&host, "get a /absent").expect(3);
    for (line, stale_exit) in [
        ("ls", 0),
        ("export", 0),
        ("history", 0),
        ("conflicts", 0),
        ("get c", 3),
        ("blame c", 3),
        ("rm c", 3),
        ("revert c --to 1h", 3),
        ("revert --prefix b* --to 1h --dry-run", 0),
        ("revert --prefix b* --to 1h --yes", 0),
    ] {
        assert!(ask(&host, line).expect(9).stderr.contains("not-synced"), "{line}");
        ask(&host, &format!("{line} --allow-stale")).expect(stale_exit);
    }
    let sql = ["sql", "", "SELECT name FROM docs"];
    host.run(&sql).expect(9);
    assert_eq!(host.run(&[&sql[..], &["--allow-stale"]].concat()).expect(0).line(), "a");
    assert!(request(home.path().join("host/api.sock"), "/v1/spaces/s/docs").contains(r#""code":"joining""#));
    for (path, expected) in [
        ("/healthz", 200),
        ("/readyz", 503),
        ("/readyz?joined", 503),
        ("/v1/spaces/s/targets", 503),
        ("/v1/spaces/s/docs?allow_stale=false", 503),
        ("/v1/spaces/s/docs?allow_stale=yes", 400),
        ("/v1/spaces/s/docs?prefix=a&allow_stale=true&limit=1", 200),
        ("/v1/spaces/s/docs/c?allow_stale=true", 404),
    ] {
        assert_eq!(status(path), expected, "{path}");
    }
    crate::manual::examples::runtime().block_on(async {
        let space = starling_api::SpaceClient::new(crate::manual::examples::client(&host), "s");
        let space = space.with_retry_timeout(std::time::Duration::ZERO);
        space.get::<serde_json::Value>("c").await.expect_err("it cannot tell");
        assert_eq!(space.allow_stale().get::<serde_json::Value>("c").await.unwrap(), None);
    });

    text(&host, "dismiss not-synced");
    assert_eq!(text(&host, "ls"), "a");
    ask(&host, "get c").expect(3);
    until("it is ready", TIMEOUT, || status("/readyz") == 200);
}

#[test]
fn a_space_that_waits_stops_neither_the_others_nor_a_running_follower() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    let host = lone_host(home.path());
    text(&host, "dismiss not-synced");
    text(&host, "put a {}");
    until("it is ready", TIMEOUT, || is_ready_at(path("host/api.sock")));
    let sync = ["--space", "*", "sync", "", "--sqlite", "--to", &path("copy.db")];
    let _follower = crate::support::running::Running::start(host.command(&sync));
    let has_copied = |name: &str| {
        let flags = rusqlite::OpenFlags::SQLITE_OPEN_READ_ONLY;
        let query = "SELECT 1 FROM docs WHERE name = ?";
        rusqlite::Connection::open_with_flags(path("copy.db"), flags)
            .is_ok_and(|copy| copy.query_row(query, [name], |_| Ok(())).is_ok())
    };
    until("the first copy", TIMEOUT, || has_copied("a"));

    stop(host);
    crate::support::run(["space", "init", "site", "--out", &path("secrets/site")]).expect(0);
    let host = Node::start(path("host").as_ref(), &["--bootstrap", &path("secrets")]);
    assert!(is_ready_at(path("host/api.sock")));
    assert_eq!(text(&host, "--space s ls"), "a");
    assert_eq!(ask(&host, "--space * export").expect(9).stdout, "");
    host.run(&["--space", "*", "sql", "", "SELECT 1"]).expect(9);
    text(&host, "--space s put b {}");
    until("the follower goes on", TIMEOUT, || has_copied("b"));
}

#[test]
fn a_first_sync_that_the_quota_stops_names_the_quota() {
    let home = tempfile::tempdir().unwrap();
    let hub = Node::start(&home.path().join("hub"), &[]);
    text(&hub, "space create s");
    let lines = (0..5_000).map(|n| format!("{{\"op\":\"put\",\"doc\":\"d/{n}\",\"value\":{{}}}}\n"));
    crate::support::run_with_input(hub.command(&["batch"]), &String::from_iter(lines)).expect(0);
    let flags = ["--space-quota", "1KiB", "--join", &text(&hub, "invite")];
    let till = Node::start(&home.path().join("till"), &flags);
    until("it names the quota", TIMEOUT, || ask(&till, "ls").expect(9).stderr.contains("--space-quota"));
}

#[test]
fn a_new_space_of_the_same_name_replaces_files_only_when_an_operator_says_so() {
    let home = tempfile::tempdir().unwrap();
    let files = home.path().join("files");
    let sync = ["sync", "f/", "--once", "--to", files.to_str().unwrap()];
    let [old, new] = ["old", "new"].map(|name| Node::start(&home.path().join(name), &[]));
    text(&old, "space create s");
    text(&old, "put f/a {}");
    old.run(&sync).expect(0);
    text(&new, "space create s");
    stop(new);
    let new = Node::start(&home.path().join("new"), &[]);
    let log = home.path().join("log");
    let mut waiting = new.command(&sync).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    until("sync waits", TIMEOUT, || fs::read_to_string(&log).unwrap().contains("waiting for the first sync"));
    assert!(files.join("a.json").exists());
    text(&new, "dismiss not-synced");
    assert!(wait_for(&mut waiting, TIMEOUT).unwrap().success() && !files.join("a.json").exists());
}

#[test]
fn readiness_outlives_a_restart_but_not_the_store() {
    let (fleet, hub, till) = Fleet::new();
    text(&till, "put a {} --confirm 1");
    until_state(&hub, "confirmed");
    until("the hub is ready", TIMEOUT, || is_ready(&fleet, "hub"));
    text(&till, "space create other");
    let ticket = text(&till, "--space other invite");
    stop(till);
    stop(hub);
    let hub = Node::start(fleet.path("hub").as_ref(), &["--join", &ticket]);
    assert!(is_ready(&fleet, "hub"));
    fits("status", &json(&hub, "status"));
    assert!(text(&hub, "status").contains("ago, before this node started"));
    stop(hub);

    fs::remove_file(fleet.path("hub/store.redb")).unwrap();
    let hub = Node::start(fleet.path("hub").as_ref(), &[]);
    assert!(warning(&hub, "not-synced").unwrap().contains("lost its store"));
    stop(hub);
    let hub = fleet.start("hub");
    assert!(warning(&hub, "not-synced").unwrap().contains("counts as restored") && !is_ready(&fleet, "hub"));
    text(&hub, "--space * dismiss not-synced");
    assert_eq!(warning(&hub, "not-synced"), None);
}

#[test]
fn a_node_that_missed_a_prune_can_end_the_retention_and_the_prune_stays_valid() {
    let (fleet, hub, till) = Fleet::at_level();
    (0..2).for_each(|_| drop(text(&hub, "inc s/a /n 1 --confirm 1")));
    let rules = "space retention 5s --expire s/=1d --expire s/a*=2d --dry-run --output json";
    assert_eq!(fleet.admin(&hub, rules).expect(0).json()["covered"], serde_json::json!({"s/": 0, "s/a": 1}));
    fleet.admin(&till, "space retention 1h --grace 5s --keeper hub --yes").expect(0);
    until("the policy arrives", TIMEOUT, || json(&hub, "space retention")["policy"].is_object());
    text(&till, "peers block hub");
    fleet.admin(&hub, "space retention 5s --yes").expect(0);
    until("a prune", TIMEOUT, || json(&hub, "space retention")["last_prune"].is_object());
    // Two statements make this side's policy the later one.
    fleet.admin(&till, "space retention 2h --yes").expect(0);
    fleet.admin(&till, "space retention off --yes").expect(0);
    text(&till, "peers unblock hub");
    until("both have the prune and the policy", TIMEOUT, || {
        json(&hub, "space retention")["policy"].is_null()
            && json(&till, "space retention")["last_prune"].is_object()
    });
    assert_eq!(warning(&hub, "prune-invalid"), None);

    stop(hub);
    stop(till);
    let till = fleet.start("till");
    fleet.admin(&till, &format!("space rotate-admin --out {}", fleet.path("new.pem"))).expect(5);
}

#[test]
fn a_full_node_that_lacks_a_change_does_not_erase_without_it() {
    let (fleet, hub, till) = Fleet::new();
    text(&hub, &format!(r#"put a {{"secret":"{}"}} --confirm 1"#, "x".repeat(70_000)));
    stop(till);
    let till = Node::start(fleet.path("till").as_ref(), &["--space-quota", "64KiB"]);
    until("a confirmation", TIMEOUT, || json(&till, "status")["freshness"][0]["this_run"] == true);
    text(&hub, r#"put a {"secret":"new"}"#);
    fleet.admin(&till, "erase a --yes --timeout 3s").expect(6);
    assert_eq!(text(&hub, "get a /secret"), "\"new\"");
}

#[test]
fn a_new_fleet_needs_its_seeds_and_a_host_that_has_left_it_waits() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    crate::support::run(["space", "init", "s", "--out", &path("")]).expect(0);
    let stranger = Node::start(path("stranger").as_ref(), &[]);
    let lacking = json(&stranger, "status")["listen"][0].as_str().unwrap().to_owned();
    let same_host = lacking.replace("tcp", "udp") + "/quic-v1";
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port());
    let secret = ["--bootstrap", &path("bootstrap")];
    let first = Node::start(path("first").as_ref(), &secret);
    let seeds = ["--join", &lacking, "--join", &same_host, "--join", &silent];
    let second = Node::start(path("second").as_ref(), &[&secret[..], &seeds].concat());
    connect(&second, &first);
    text(&first, "put a {}");
    until("one seed is missing", TIMEOUT, || {
        json(&second, "status")["freshness"][0]["missing_seeds"] == serde_json::json!([silent])
            && ask(&second, "get a").code == Some(0)
    });
    assert!(text(&second, "status").contains(&format!("waits for the seed {silent}")));
    for line in ["ls", "get b"] {
        let refusal = ask(&second, line).expect(9).stderr;
        assert!(refusal.contains(&silent) && refusal.contains("not-synced"), "{refusal}");
    }
    assert!(request(path("second/api.sock"), "/readyz").contains(&silent));
    until_state(&first, "waiting");
    text(&second, &format!("peers remove {silent}"));
    until("the fleet is confirmed", TIMEOUT, || is_ready_at(path("second/api.sock")));

    text(&second, "space leave s --yes");
    stop(second);
    stop(first);
    stop(Node::start(path("second").as_ref(), &[]));
    let second = Node::start(path("second").as_ref(), &secret);
    assert!(warning(&second, "not-synced").unwrap().contains("the fleet is not new"));
}

#[test]
fn a_returning_node_is_fresh_once_it_has_caught_up_or_found_nobody() {
    let (fleet, hub, till) = Fleet::new();
    let is_fresh = || status_of(fleet.path("till/api.sock"), "/readyz") == 200;
    text(&hub, "put first {} --confirm 1");
    stop(till);
    let lines = (0..1_000).map(|n| format!("{{\"op\":\"put\",\"doc\":\"d/{n}\",\"value\":{{}}}}\n"));
    crate::support::run_with_input(hub.command(&["batch"]), &String::from_iter(lines)).expect(0);
    let till = fleet.start("till");
    connect(&till, &hub);
    until("it has caught up", TIMEOUT, is_fresh);
    assert_eq!(text(&till, "ls --count d/"), "1000");
    stop(hub);
    assert!(is_fresh());
    stop(till);
    let till = fleet.start("till");
    assert!(!ask(&till, "status --check").stdout.contains("not-ready"));
    assert_eq!(text(&till, "ls --count d/"), "1000");
    until("it gives up waiting", TIMEOUT, is_fresh);
}
