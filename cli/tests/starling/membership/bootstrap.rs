//! Fleets that form from a bootstrap secret.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::process::monitoring::{monitored, probe};
use crate::support::json_schema::fits;
use crate::support::{Node, run, until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A directory with the files of `space init`.
struct Home {
    directory: tempfile::TempDir,
    invite: String,
}

impl Home {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let init =
            ["--output", "json", "space", "init", "shop", "--out", directory.path().to_str().expect("UTF-8")];
        let printed = run(init).expect(0).json();
        fits("bootstrap", &printed);
        run(init).expect(5);
        Self { directory, invite: printed["invite"].as_str().expect("an ID").to_owned() }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn start(&self, name: &str, secret: &str) -> Node {
        monitored(self.path(name).as_ref(), &["--name", name, "--bootstrap", &self.path(secret)])
    }
}

fn json(node: &Node, command: &str) -> Value {
    node.run(&["--output", "json", command]).expect(0).json()
}

fn connect(from: &Node, to: &Node) {
    from.run(&["peers", "add", json(to, "status")["listen"][0].as_str().expect("an address")]).expect(0);
}

fn members(node: &Node) -> Vec<Value> {
    json(node, "members")["items"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|member| member["name"].clone())
        .collect()
}

fn replicates(from: &Node, to: &Node, name: &str) {
    from.run(&["put", name, "{}"]).expect(0);
    until(name, TIMEOUT, || to.run(&["get", name]).code == Some(0));
}

#[test]
fn hosts_that_start_apart_end_in_one_space_and_restarts_add_nothing() {
    let home = Home::new();
    let a = home.start("a", "bootstrap");
    let b = home.start("b", "bootstrap");
    b.run(&["put", "early", "{}"]).expect(0);
    assert_eq!(json(&a, "status")["warnings"][0]["code"], "not-synced");
    connect(&b, &a);
    until("the early write arrives", TIMEOUT, || a.run(&["get", "early"]).code == Some(0));
    replicates(&a, &b, "late");
    until("both are ready", TIMEOUT, || [&a, &b].iter().all(|node| probe(node, "/readyz").0 == 200));
    let statements = b.run(&["charter"]).expect(0).stdout.lines().count();
    b.kill();
    let b = home.start("b", "bootstrap");
    assert_eq!(b.run(&["charter"]).expect(0).stdout.lines().count(), statements);
    assert_eq!(members(&b), ["a", "b"]);
}

#[test]
fn a_withdrawn_secret_keeps_its_hosts_and_admits_no_more() {
    let home = Home::new();
    let a = home.start("a", "bootstrap");
    let b = home.start("b", "bootstrap");
    connect(&b, &a);
    replicates(&b, &a, "before");
    until("a knows b's version", TIMEOUT, || json(&a, "members")["items"][1]["version"].is_string());
    let key = home.path("admin.pem");
    let as_admin = |args: &[&str]| a.run(&[args, &["--admin-key", &key]].concat()).expect(0);
    let closed = as_admin(&["invite", "close", &home.invite]).stdout;
    assert!(closed.contains("revoked the bootstrap secret's key ("), "{closed}");
    b.kill();
    let b = home.start("b", "bootstrap");
    replicates(&b, &a, "after");

    let late = home.start("late", "bootstrap");
    late.run(&["put", "unwanted", "{}"]).expect(0);
    connect(&late, &a);
    until("the late host learns of it", TIMEOUT, || late.run(&["put", "unwanted", "{}"]).code == Some(4));
    assert_eq!(probe(&late, "/readyz").0, 503);
    assert!(probe(&late, "/readyz").1.contains("refused or revoked"));
    until("the late host is not told to wait", TIMEOUT, || {
        !late.run(&["get", "after"]).expect(9).stderr.contains("wait and try again")
    });
    until("a has synced", TIMEOUT, || probe(&a, "/readyz").0 == 200);
    a.run(&["get", "unwanted"]).expect(3);
    assert_eq!(members(&a), ["a", "b"]);

    as_admin(&["space", "bootstrap", "--out", &home.path("second")]);
    let c = home.start("c", "second");
    connect(&c, &b);
    replicates(&c, &a, "new-secret");
    late.kill();
    replicates(&home.start("late", "second"), &a, "second-try");
    // A host that has not learned of the close yet still joins with the new secret.
    home.start("unaware", "bootstrap").kill();
    let unaware = home.start("unaware", "second");
    connect(&unaware, &a);
    replicates(&a, &unaware, "first-try");

    a.run(&["invite"]).expect(4);
    a.run(&["invite", "--admin-key", &home.path("b/identity.pem")]).expect(4);
    let ticket = as_admin(&["invite", "--role", "reader"]);
    replicates(&a, &Node::start(home.path("reader").as_ref(), &["--join", ticket.line()]), "ticket");
}

#[test]
fn a_host_is_not_synced_until_it_reaches_its_seed() {
    let home = Home::new();
    let hub = home.start("hub", "bootstrap");
    let seed = json(&hub, "status")["listen"][0].as_str().expect("an address").to_owned();
    hub.run(&["put", "prices", "{}"]).expect(0);
    hub.kill();
    let secret = home.path("bootstrap");
    let shop = monitored(home.path("shop").as_ref(), &["--bootstrap", &secret, "--join", &seed]);
    until("the shop stops looking for members", TIMEOUT, || !probe(&shop, "/readyz").1.contains("joining"));
    let (status, answer) = probe(&shop, "/readyz");
    assert!(status == 503 && !answer.contains(&seed), "the monitoring listener names no seed: {answer}");
    assert_eq!(json(&shop, "status")["warnings"][0]["code"], "not-synced");
    let _hub = Node::start(home.path("hub").as_ref(), &["--listen", &seed]);
    until("the shop syncs", TIMEOUT, || probe(&shop, "/readyz").0 == 200);
    shop.run(&["get", "prices"]).expect(0);
}

#[test]
fn doctor_warns_when_hosts_have_different_secrets() {
    let (one, other) = (Home::new(), Home::new());
    let a = one.start("a", "bootstrap");
    let b = other.start("b", "bootstrap");
    connect(&a, &b);
    until("doctor warns", TIMEOUT, || {
        a.run(&["doctor"]).stdout.contains("shares no space with 1 connected peer")
    });
}

#[test]
fn a_secret_of_each_format_version_works() {
    for (version, warns) in [(1, false), (2, true)] {
        let home = tempfile::tempdir().expect("a directory");
        let secret =
            format!("{}/tests/starling/membership/bootstrap-{version}.txt", env!("CARGO_MANIFEST_DIR"));
        let node = Node::start(home.path(), &["--bootstrap", &secret]);
        node.run(&["--space", "fixture", "put", "a", "{}"]).expect(0);
        assert_eq!(json(&node, "status")["warnings"].to_string().contains("exchanges no documents"), warns);
    }
    let home = tempfile::tempdir().expect("a directory");
    let secret = format!("{}/tests/starling/membership/bootstrap-2-prefix.txt", env!("CARGO_MANIFEST_DIR"));
    let node = Node::start(home.path(), &["--bootstrap", &secret]);
    node.run(&["put", "sales/1", "{}"]).expect(0);
    node.run(&["put", "a", "{}"]).expect(4);
}

#[test]
fn a_spare_that_ran_alone_withholds_documents_once_it_has_a_replacement_secret() {
    for is_restarted in [true, false] {
        let home = Home::new();
        let [old, key, secrets, installed] =
            ["bootstrap", "admin.pem", "secrets", "secrets/shop"].map(|name| home.path(name));
        std::fs::create_dir(&secrets).expect("a directory");
        std::fs::copy(&old, &installed).expect("a copy");
        let mut spare = home.start("spare", "secrets");

        std::fs::remove_file(&installed).expect("own file");
        run(["space", "bootstrap", "--from", &old, "--admin-key", &key, "--out", &installed]).expect(0);
        if is_restarted {
            crate::support::directories::stop(spare);
            spare = home.start("spare", "secrets");
        } else {
            kill_process(Pid::from_child(spare.process()), Signal::HUP).expect("a signal");
        }
        until("it withholds", TIMEOUT, || {
            json(&spare, "status").to_string().contains("exchanges no documents")
        });

        spare.run(&["put", "price", "{}"]).expect(0);
        let stolen = home.start("stolen", "bootstrap");
        connect(&stolen, &spare);
        until("they meet", TIMEOUT, || members(&stolen).len() == 2);
        spare.run(&["put", "later", "{}", "--confirm", "1", "--timeout", "1s"]).expect(6);
        assert_eq!(stolen.run(&["ls", "--allow-stale"]).expect(0).stdout, "");
        spare.run(&["dismiss", "not-synced"]).expect(0);
        until("a dismissal ends it", TIMEOUT, || stolen.run(&["get", "price"]).code == Some(0));
    }
}

#[test]
fn a_drained_ephemeral_host_is_gone_until_it_gets_a_grant() {
    let home = Home::new();
    let hub = home.start("hub", "bootstrap");
    let key = home.path("admin.pem");
    let as_admin = |args: &[&str]| hub.run(&[args, &["--admin-key", &key]].concat()).expect(0);
    as_admin(&["space", "bootstrap", "--ephemeral", "--allow-stale", "--out", &home.path("workers")]);
    let worker = home.start("worker", "workers");
    connect(&worker, &hub);
    replicates(&worker, &hub, "first");
    worker.run(&["put", "last", "{}"]).expect(0);
    crate::support::directories::stop(worker);
    hub.run(&["get", "last"]).expect(0);
    let listed = || json(&hub, "members")["items"][1].clone();
    until("the worker is gone", TIMEOUT, || listed()["gone"] == true);
    as_admin(&["grant", listed()["key"].as_str().expect("a key"), "--role", "admin"]);
    assert_ne!(listed()["gone"], true);
}

#[test]
fn an_ephemeral_host_is_no_copy_and_exits_with_6_if_it_has_the_only_one() {
    let home = Home::new();
    let hub = home.start("hub", "bootstrap");
    let [key, secret] = ["admin.pem", "workers"].map(|name| home.path(name));
    hub.run(&["space", "bootstrap", "--ephemeral", "--allow-stale", "--out", &secret, "--admin-key", &key])
        .expect(0);
    let mut worker = home.start("worker", "workers");
    connect(&worker, &hub);
    replicates(&worker, &hub, "first");
    hub.run(&["put", "price", "{}", "--confirm-from", "worker", "--timeout", "60s"]).expect(0);
    hub.run(&["put", "price", "{}", "--confirm", "1", "--timeout", "1s"]).expect(6);
    hub.kill();
    worker.run(&["put", "last", "{}"]).expect(0);
    kill_process(Pid::from_child(worker.process()), Signal::TERM).expect("a signal");
    let status = crate::support::wait_for(worker.process(), TIMEOUT).expect("it stops");
    assert_eq!(status.code(), Some(6), "{}", worker.log());
}
