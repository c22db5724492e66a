//! Retention and erasure on real nodes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::directories::{on, stop};
use crate::support::json_schema::fits;
use crate::support::{Node, Ran, run, until};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "q7Zk-4f1e-Xw93";

/// Two nodes of a space whose only admin is an offline key.
pub(crate) struct Fleet {
    home: tempfile::TempDir,
}

impl Fleet {
    pub(crate) fn new() -> (Self, Node, Node) {
        let (fleet, hub, till) = Self::form(|_, _| {});
        for node in [&hub, &till] {
            until("the fleet has formed", TIMEOUT, || warning(node, "not-synced").is_none());
            // Empty hosts would look for further members for ten seconds.
            text(node, "dismiss not-synced");
        }
        (fleet, hub, till)
    }

    /// A fleet whose level cannot rise, because a stopped member runs the previous release.
    fn below_level() -> (Self, Node, Node) {
        let (fleet, hub, till) = Self::form(|fleet, hub| {
            let ticket = fleet.admin(hub, "invite --role reader").expect(0).stdout;
            crate::support::old_member::add(hub, ticket.trim());
        });
        for node in [&hub, &till] {
            // New hosts would wait for the stopped member.
            text(node, "dismiss not-synced");
        }
        (fleet, hub, till)
    }

    fn form(before_till: impl FnOnce(&Self, &Node)) -> (Self, Node, Node) {
        let fleet = Self { home: tempfile::tempdir().expect("a directory") };
        run(["space", "init", "shop", "--out", &fleet.path("")]).expect(0);
        let hub = fleet.start("hub");
        before_till(&fleet, &hub);
        let till = fleet.start("till");
        connect(&till, &hub);
        until("the hub has heard from the till", TIMEOUT, || {
            let members = json(&hub, "members")["items"].take();
            members
                .as_array()
                .expect("a list")
                .iter()
                .filter(|member| member["version"].is_string())
                .any(|member| member["name"] == "till")
        });
        (fleet, hub, till)
    }

    /// Like [`Self::new`], once the space's level has risen.
    pub(crate) fn at_level() -> (Self, Node, Node) {
        let (fleet, hub, till) = Self::new();
        until("the level has risen", TIMEOUT, || {
            [&hub, &till].iter().all(|node| json(node, "status")["spaces"][0]["level"] == "0.9.0")
        });
        (fleet, hub, till)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    pub(crate) fn start(&self, name: &str) -> Node {
        Node::start(self.path(name).as_ref(), &["--name", name, "--bootstrap", &self.path("bootstrap")])
    }

    pub(crate) fn admin(&self, node: &Node, line: &str) -> Ran {
        ask(node, &format!("{line} --admin-key {}", self.path("admin.pem")))
    }

    /// Erases on the hub without the members that are cut off, so that their edits become overdue.
    pub(crate) fn erase_after_grace(&self, hub: &Node, documents: &str) -> String {
        self.admin(hub, "space retention off --keeper hub --grace 5s --yes").expect(0);
        self.admin(hub, &format!("erase {documents} --yes --timeout 20s")).expect(0).stdout
    }
}

pub(crate) fn ask(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
pub(crate) fn json(node: &Node, line: &str) -> Value {
    ask(node, &format!("--output json {line}")).expect(0).json()
}

#[track_caller]
pub(crate) fn text(node: &Node, line: &str) -> String {
    ask(node, line).expect(0).line().to_owned()
}

pub(crate) fn connect(from: &Node, to: &Node) {
    from.run(&["peers", "add", json(to, "status")["listen"][0].as_str().expect("an address")]).expect(0);
}

pub(crate) fn warning(node: &Node, code: &str) -> Option<String> {
    let warnings = json(node, "status")["warnings"].take();
    let found = warnings.as_array()?.iter().find(|warning| warning["code"] == code)?;
    found["message"].as_str().map(str::to_owned)
}

fn holds_secret(directory: &Path) -> bool {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths
        .filter(|path| path.is_file())
        .any(|path| String::from_utf8_lossy(&fs::read(path).expect("a file")).contains(SECRET))
}

/// A running `watch`, which is killed on drop.
struct Watcher(Child, Receiver<Value>);

impl Watcher {
    fn start(node: &Node, line: &str) -> Self {
        let words = Vec::from_iter(["--output", "json", "watch"].into_iter().chain(line.split(' ')));
        let mut child = node.command(&words).stdout(Stdio::piped()).spawn().expect("the program was built");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let (send, receive) = mpsc::channel();
        std::thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| send.send(serde_json::from_str(&line).expect("JSON")))
        });
        Self(child, receive)
    }

    /// The name in the next line; null for the marker.
    #[track_caller]
    fn next(&self) -> Value {
        self.1.recv_timeout(TIMEOUT).expect("an event")["name"].clone()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn a_prune_keeps_values_and_names_the_oldest_version() {
    let (fleet, hub, till) = Fleet::new();
    ask(&hub, "space retention 5s").expect(4);
    fleet.admin(&hub, "space retention 5s").expect(2);
    fleet.admin(&hub, "space retention 4s --yes").expect(2);
    let set = fleet.admin(&hub, "space retention 1h --keeper hub --expire old/=400d --yes").expect(0).stdout;
    assert!(
        ["cannot be rolled back", "below a day", "running time"].iter().all(|part| set.contains(part)),
        "{set}"
    );

    text(&hub, r#"put doc {"a":1,"b":1}"#);
    let first = text(&hub, "get doc --heads");
    let position = json(&hub, "put gone {}")["position"].as_str().expect("a position").to_owned();
    text(&hub, "set doc /a 2");
    text(&hub, "rm gone");
    let deletion = json(&hub, "history gone")["items"].take();
    assert_eq!((&deletion[0]["deletes"], deletion.as_array().map(Vec::len)), (&json!(true), Some(2)));
    assert!(!deletion.to_string().contains("message"), "{deletion}");
    let value = text(&hub, "get doc");
    let heads = text(&hub, "get doc --heads");
    let all = Watcher::start(&hub, "--initial");
    let idle = Watcher::start(&hub, "new/ --initial");
    assert_eq!([all.next(), all.next(), idle.next()], [json!("doc"), Value::Null, Value::Null]);

    let set = fleet.admin(&hub, "--output json space retention 5s --yes").expect(0).json();
    fits("retention-change", &set);
    assert_eq!((&set["policy"]["expire"][0]["prefix"], &set["opts_in"]), (&json!("old/"), &json!(false)));
    for node in [&hub, &till] {
        until("the history is pruned", TIMEOUT, || {
            ask(node, "history doc").stderr.contains("earlier changes were pruned")
                && text(node, "history").is_empty()
        });
        assert_eq!((&text(node, "get doc"), &text(node, "get doc --heads")), (&value, &heads));
        assert_eq!(text(node, &format!("get doc --at {heads}")), value);
    }
    let status = json(&till, "space retention");
    fits("retention", &status);
    assert_eq!(status["last_prune"]["keeper_name"], "hub");
    assert!(text(&hub, "charter").contains("set retention to 5s, grace 90d"));
    assert!(text(&hub, "status").contains("stored\tshop: about "));
    for line in [
        "get doc --at HASH",
        "get doc --at 1h",
        "blame doc --at HASH",
        "diff doc HASH",
        "revert doc --to HASH",
        "revert doc --to 1h",
        "undo HASH --doc doc",
        "undo --author hub --since 1h",
        "put doc {} --base HASH",
        "export --at 1h",
    ] {
        let refused = ask(&hub, &line.replace("HASH", &first));
        assert!(refused.code == Some(3) && refused.stderr.contains(&heads), "{line}: {refused:?}");
    }
    let stale = ask(&hub, &format!("--output json watch --since {position}")).expect(3);
    assert_eq!(stale.failure()["code"], "position-of-another-store");
    let fresh = Watcher::start(&hub, "--initial");
    assert_eq!([fresh.next(), fresh.next()], [json!("doc"), Value::Null]);

    // The next changes must outlast the test.
    fleet.admin(&hub, "space retention 1h --yes").expect(0);
    text(&hub, "put new/a {}");
    assert_eq!([all.next(), idle.next()], ["new/a", "new/a"]);
    drop((all, idle, fresh));
    text(&hub, "set doc /a 3");
    let blame = json(&hub, "blame doc");
    let history = json(&hub, "history doc");
    fits("blame", &blame);
    fits("history", &history);
    assert_eq!((&blame["attested"], &blame["items"][1]["author_name"]), (&json!([first]), &json!("hub")));
    assert_eq!(history["items"].as_array().map(Vec::len), Some(1));
    text(&hub, &format!("undo {}", text(&hub, "get doc --heads")));
    assert_eq!(text(&hub, "get doc"), value);

    text(&hub, &format!("backup {}", fleet.path("backup")));
    stop(hub);
    let restored = fleet.home.path().join("restored");
    on(&restored, &["restore", &fleet.path("backup")]).expect(0);
    on(&restored, &["verify"]).expect(0);
    assert!(on(&restored, &["blame", "doc", "/b"]).expect(0).line().ends_with("\tattested"));
    assert!(on(&restored, &["get", "doc", "--at", &first]).expect(3).stderr.contains(&heads));
    let hub = fleet.start("hub");
    assert_eq!(text(&hub, "get doc"), value);
    text(&hub, "verify");

    let revoked = fleet.admin(&till, "revoke hub --keep-invite --yes --allow-stale").expect(0).stdout;
    assert!(revoked.contains("pruning stops"), "{revoked}");
    assert!(
        warning(&till, "no-keeper").is_some() && text(&till, "charter").contains("accepted the last prune")
    );
    fleet.admin(&till, "space retention off --yes").expect(0);
    assert!(
        warning(&till, "no-keeper").is_none() && text(&till, "space retention").starts_with("retention\toff")
    );
    assert_eq!(text(&till, "get doc /b"), "1");
}

#[test]
fn an_erased_secret_is_in_no_file_after_a_restart() {
    let (fleet, hub, till) = Fleet::new();
    text(&hub, &format!(r#"put config/db {{"password":"{SECRET}"}}"#));
    text(&hub, r#"put config/db {"password":"new"} --confirm 1 --timeout 60s"#);
    assert!(holds_secret(&till.directory));
    fleet.admin(&hub, "erase missing --yes").expect(3);
    fleet.admin(&hub, "erase config/db").expect(2);
    let preview = fleet.admin(&hub, "erase --prefix config/ --dry-run").expect(0).stdout;
    assert!(preview.starts_with("would erase 2 changes of 1 document") && preview.contains("old backups"));

    let erased = fleet.admin(&hub, "--output json erase config/db --yes").expect(0).json();
    fits("erasure", &erased);
    assert_eq!(erased["progress"]["needs_restart"].as_array().map(Vec::len), Some(2), "{erased}");
    // The document existed at that time, so a revert must not delete it.
    fleet.admin(&hub, "erase mistyped --yes").expect(3);
    assert!(ask(&hub, "revert --prefix config/ --to 1h").expect(3).stderr.contains("were pruned or erased"));
    until("the till has the value", TIMEOUT, || ask(&till, "get config/db /password").line() == "\"new\"");
    text(&hub, &format!("backup {}", fleet.path("before-restart.backup")));
    stop(hub);
    stop(till);
    let hub = fleet.start("hub");
    let till = fleet.start("till");
    connect(&till, &hub);
    text(&till, &format!("backup {}", fleet.path("after-restart.backup")));
    assert!(
        !holds_secret(&hub.directory) && !holds_secret(&till.directory) && !holds_secret(fleet.home.path())
    );
    until("both report it", TIMEOUT, || {
        json(&hub, "space retention")["erasure"]["erased"].as_array().map(Vec::len) == Some(2)
    });
}

#[test]
fn overdue_edits_raise_a_warning_and_their_holder_readmits_them() {
    let (fleet, hub, till) = Fleet::at_level();
    text(&hub, r#"put d/kept {"a":1}"#);
    text(&hub, r#"put d/gone {"a":1}"#);
    text(&hub, "wait --nodes 2 --timeout 60s");
    text(&hub, "peers block till");
    until("the nodes are apart", TIMEOUT, || json(&till, "status")["peers"] == 0);
    text(&till, "set d/kept /b 2");
    text(&till, "set d/gone /b 2");
    text(&hub, "rm d/gone");
    text(&hub, "set d/kept /b 1");
    let erased = fleet.erase_after_grace(&hub, "--prefix d/");
    assert!(erased.contains("not erased yet\ttill"), "{erased}");
    text(&hub, "peers unblock till");
    connect(&hub, &till);
    for node in [&hub, &till] {
        until("the warning names the holder", TIMEOUT, || {
            warning(node, "hidden-changes")
                .is_some_and(|text| text.contains("2 overdue changes") && text.contains("till"))
        });
    }
    until("the till has the value", TIMEOUT, || ask(&till, "get d/kept /a").line() == "1");
    ask(&till, "get d/gone").expect(3);
    stop(till);
    assert_eq!(
        on(fleet.path("till").as_ref(), &["quarantine"]).expect(0).stdout.matches("\toverdue\t").count(),
        2
    );

    let till = fleet.start("till");
    connect(&till, &hub);
    let preview = json(&till, "readmit --author till --dry-run");
    fits("readmitted-all", &preview);
    assert_eq!(
        (&preview["items"][0]["doc"], &preview["items"][1]["cause"]),
        (&json!("d/gone"), &json!("overdue"))
    );
    let change = json(&till, "quarantine d/gone")["change"].as_str().expect("a hash").to_owned();
    ask(&till, &format!("readmit d/gone {change:.12}")).expect(5);
    fits("readmitted", &json(&till, &format!("readmit d/gone {change:.12} --force")));
    text(&till, "readmit --all --force");
    until("the edits are back and the warning clears", TIMEOUT, || {
        ["d/kept", "d/gone"].iter().all(|doc| ask(&hub, &format!("get {doc} /b")).line() == "2")
            && warning(&hub, "hidden-changes").is_none()
    });
}

#[test]
fn an_overdue_edit_that_two_holders_readmit_counts_once() {
    let (fleet, hub, till) = Fleet::at_level();
    let other = fleet.start("other");
    connect(&other, &hub);
    connect(&other, &till);
    text(&hub, "inc stock /n 1");
    text(&hub, "wait --nodes 3 --timeout 60s");
    for name in ["till", "other"] {
        text(&hub, &format!("peers block {name}"));
    }
    until("the hub is alone", TIMEOUT, || json(&hub, "status")["peers"] == 0);
    text(&till, "inc stock /n 10 --confirm 1 --timeout 60s");
    text(&hub, "rm stock");
    fleet.erase_after_grace(&hub, "stock");
    for name in ["till", "other"] {
        text(&hub, &format!("peers unblock {name}"));
    }
    connect(&hub, &till);
    until("both hold the edit", TIMEOUT, || {
        [&hub, &other].iter().all(|node| {
            warning(node, "hidden-changes")
                .is_some_and(|text| text.contains("other") && text.contains("till"))
        })
    });
    let change = json(&till, "quarantine stock")["change"].as_str().expect("a hash").to_owned();
    assert!(
        ask(&hub, &format!("readmit stock {change}")).expect(3).stderr.contains("a member that holds it")
    );
    fleet.admin(&other, &format!("grant 58{} --name unheard", "66".repeat(31))).expect(0);
    for node in [&other, &till] {
        text(node, "readmit --all --force");
    }
    for node in [&other, &till] {
        text(node, "wait --nodes 3 --timeout 60s");
    }
    until("the warning clears", TIMEOUT, || warning(&other, "hidden-changes").is_none());
    assert_eq!(text(&other, "get stock /n"), text(&till, "get stock /n"));
    assert!(text(&other, "get stock /n").contains("10"));
}

#[test]
fn the_check_fails_once_the_last_keeper_has_left() {
    let (fleet, hub, till) = Fleet::new();
    until("both are synced", TIMEOUT, || {
        [&hub, &till].iter().all(|node| ask(node, "status --check").code == Some(0))
    });
    fleet.admin(&hub, "space retention 1h --keeper till --yes").expect(0);
    text(&hub, "wait");
    text(&till, "space leave shop --yes");
    until("the hub warns", TIMEOUT, || warning(&hub, "no-keeper").is_some());
    assert!(ask(&hub, "status --check").expect(8).stdout.contains("no-keeper"));
}

#[test]
fn an_erasure_waits_for_an_absent_writer_and_finishes_by_itself() {
    let (fleet, hub, till) = Fleet::at_level();
    text(&hub, &format!(r#"put db {{"password":"{SECRET}"}}"#));
    text(&hub, r#"put db {"password":"new"} --confirm 1 --timeout 60s"#);
    text(&hub, "peers block till");
    text(&till, "inc db /n 1");
    let waiting = fleet.admin(&hub, "erase db --yes --timeout 1s").expect(6).stderr;
    assert!(waiting.contains("waiting for till"), "{waiting}");
    assert!(warning(&hub, "erasure-waits").is_some_and(|text| text.ends_with("waits for till")));
    fits("retention", &json(&hub, "space retention"));
    assert!(text(&hub, "space retention").contains("waiting for till"));

    text(&hub, "peers unblock till");
    connect(&hub, &till);
    until("both have erased", TIMEOUT, || {
        json(&hub, "space retention")["erasure"]["needs_restart"].as_array().map(Vec::len) == Some(2)
    });
    assert_eq!(json(&hub, "get db"), json!({"n": {"$counter": 1}, "password": "new"}));
    assert_eq!((warning(&hub, "erasure-waits"), text(&till, "history db")), (None, String::new()));

    for (value, exit) in [("flase", 2), ("YES", 0)] {
        let mut command = hub.command(&["erase", "db", "--admin-key", &fleet.path("admin.pem")]);
        command.env("STARLING_ERASE_DRY_RUN", value);
        let ran = crate::support::run_with_input(command, "").expect(exit);
        assert_eq!(ran.stdout.contains("would erase"), exit == 0);
    }
}

#[test]
fn a_new_period_keeps_a_keeper_that_has_not_joined() {
    let fleet = Fleet { home: tempfile::tempdir().expect("a directory") };
    let keys = ["standby", "hub"]
        .map(|name| json(&Node::start(fleet.path(name).as_ref(), &[]), "status")["key"].take());
    let [standby, own] = keys.each_ref().map(|key| key.as_str().expect("a key"));
    run([
        "space",
        "init",
        "shop",
        "--out",
        &fleet.path(""),
        "--retention",
        "30d",
        "--keeper",
        standby,
        "--keeper",
        own,
    ])
    .expect(0);
    let hub = fleet.start("hub");
    fleet.admin(&hub, "space retention 60d --yes --allow-stale").expect(0);
    let policy = json(&hub, "space retention")["policy"].take();
    assert_eq!(policy["period_s"], 60 * 86_400);
    assert_eq!([0, 1].map(|at| policy["keepers"][at]["key"].clone()), keys);
}

#[test]
fn turning_retention_off_accepts_a_prune_that_the_node_had_not_installed() {
    end_the_keepers_role_with("off");
}

#[test]
fn replacing_the_keeper_accepts_a_prune_that_the_node_had_not_installed() {
    end_the_keepers_role_with("1h --keeper till");
}

/// Only for 0.8.0: at the level, a prune outlasts its keeper's role and needs no acceptance.
fn end_the_keepers_role_with(policy: &str) {
    let (fleet, hub, till) = Fleet::below_level();
    fleet.admin(&hub, "space retention 5s --grace 5s --yes --allow-stale").expect(0);
    text(&hub, "put first {} --confirm 1 --timeout 50s");
    text(&hub, "wait --timeout 50s");
    stop(till);
    text(&hub, "set late /n 1");
    text(&hub, "set late /n 2");
    until("the hub prunes", TIMEOUT, || text(&hub, "history late").is_empty());
    // The quota keeps the prune out until the statement is signed.
    let till = Node::start(fleet.path("till").as_ref(), &["--name", "till", "--space-quota", "1"]);
    connect(&till, &hub);
    until("a connection", TIMEOUT, || text(&till, "members").contains("alive"));
    let command = format!("--output json space retention {policy} --yes --allow-stale");
    let change = fleet.admin(&till, &command).expect(0).json();
    assert!(change["accepted_prune"].is_string(), "{change}");
    stop(till);
    let till = fleet.start("till");
    connect(&till, &hub);
    until("the till has the pruned write", TIMEOUT, || ask(&till, "get late").code == Some(0));
    assert_eq!(warning(&hub, "prune-invalid"), None);
}

#[test]
fn a_write_off_says_that_it_ends_the_grace_period_and_lets_an_erasure_finish() {
    let (fleet, hub, till) = Fleet::at_level();
    text(&hub, "put db {} --confirm 1 --timeout 60s");
    stop(till);
    fleet.admin(&hub, "erase db --yes --timeout 0s").expect(6);
    let dismissed = fleet.admin(&hub, "dismiss members-away --member till").expect(0).stdout;
    assert!(dismissed.contains("the grace period has ended"), "{dismissed}");
    until("the erasure has finished", TIMEOUT, || {
        json(&hub, "space retention")["pending_erasures"].is_null()
    });
}
