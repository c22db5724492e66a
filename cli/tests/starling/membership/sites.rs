//! Tests the commands that work across spaces.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::storage::retention::{ask, connect, warning};
use crate::support::{Node, Ran, run_with_input, starling, until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn hang_up(node: &mut Node) {
    assert!(
        Command::new("kill").args(["-HUP", &node.process().id().to_string()]).status().unwrap().success()
    );
}

/// A node with the spaces `prices`, `shop-1` and `shop-2`, each with the document `a`.
fn hub(home: &Path) -> Node {
    let hub = Node::start(&home.join("hub"), &["--name", "hub", "--http", "127.0.0.1:0"]);
    for space in ["prices", "shop-1", "shop-2"] {
        hub.run(&["space", "create", space]).expect(0);
        hub.run(&["--space", space, "put", "a", &json!({ "in": space }).to_string()]).expect(0);
    }
    hub
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_pattern_names_the_space_in_each_row_and_an_exact_name_wins() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path());
    let run = |line: &str| hub.run(&words(&format!("--space shop-* {line}")));
    run("get a").expect(3);
    hub.run(&words("--space till-* ls")).expect(3);
    assert_eq!(run("ls").expect(0).stdout, "shop-1\ta\nshop-2\ta\n");
    assert_eq!(
        run("export").expect(0).json(),
        json!({ "shop-1/a": { "in": "shop-1" }, "shop-2/a": { "in": "shop-2" } })
    );
    for command in ["ls", "history", "members", "wait", "space retention", "space retention 30d --yes"] {
        let items = run(&format!("--output json {command}")).expect(0).json()["items"].clone();
        let spaces = Vec::from_iter(items.as_array().unwrap().iter().map(|item| &item["space_name"]));
        assert_eq!(spaces, ["shop-1", "shop-2"], "{command}");
    }
    run("space retention 60d").expect(2);
    hub.run(&words("--space shop-2 put b {}")).expect(0);
    assert!(run("history b").expect(0).line().starts_with("shop-2\tb\t"));
    run("history c").expect(3);
    assert!(run("wait --nodes 2 --timeout 100ms").expect(6).stderr.contains("failed in 2 of 2 spaces"));
    hub.run(&words("space create shop-*")).expect(0);
    assert_eq!(run("ls").expect(0).stdout, "");
    let directory = hub.directory.clone();
    hub.kill();
    let stopped = crate::support::run(["--data-dir", directory.to_str().unwrap(), "--space", "*-1", "ls"]);
    assert_eq!(stopped.expect(0).stdout, "shop-1\ta\n");
}

/// Runs a watch until it has printed `count` lines. `then` is called after the first.
fn watched(hub: &Node, options: &str, count: usize, then: impl FnOnce()) -> Vec<Value> {
    let line = format!("--space shop-* --output json watch {options}");
    let mut watch = hub.command(&words(&line)).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    let mut events = vec![next()];
    then();
    events.extend((1..count).map(|_| next()));
    watch.kill().and_then(|()| watch.wait()).unwrap();
    events
}

#[test]
fn one_watch_follows_new_spaces_and_resumes_in_commit_order() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path());
    let events = watched(&hub, "--initial", 4, || {
        hub.run(&words("--space prices put b {}")).expect(0);
        hub.run(&words("space create shop-3")).expect(0);
        hub.run(&words("--space shop-3 put b {}")).expect(0);
    });
    let changes = Vec::from_iter(events.iter().filter(|event| event["synced"].is_null()));
    assert_eq!(
        Vec::from_iter(changes.iter().map(|event| &event["space_name"])),
        ["shop-1", "shop-2", "shop-3"]
    );
    // More than one page, in turns.
    for (round, space) in ["shop-2", "shop-1", "prices", "shop-3", "shop-1"].into_iter().enumerate() {
        let lines = (0..400)
            .map(|n| format!("{}\n", json!({ "op": "put", "doc": format!("{round}/{n}"), "value": {} })));
        run_with_input(hub.command(&["--space", space, "batch"]), &String::from_iter(lines)).expect(0);
    }
    let events =
        watched(&hub, &format!("--since {}", changes[2]["position"].as_str().unwrap()), 1_600, || ());
    let mut names = Vec::from_iter(events.iter().map(|event| event["name"].as_str().unwrap()));
    assert!(names.is_sorted_by_key(|name| &name[..1]) && !names.contains(&"2/0"));
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), 1_600);
}

#[test]
fn a_token_for_a_pattern_covers_later_spaces_and_nothing_else() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path());
    let token = hub.run(&words("token create reports --spaces shop-*")).expect(0).line().to_owned();
    hub.run(&words("space create shop-3")).expect(0);
    until("it prints its URL", TIMEOUT, || hub.log().contains("http://127.0.0.1:"));
    let log = hub.log();
    let address = log.split_whitespace().find(|word| word.starts_with("http://127.0.0.1:")).unwrap();
    let remote = |line: &str| {
        let mut command = starling(["--node", address]);
        command.args(words(line)).env("STARLING_TOKEN", &token);
        run_with_input(command, "")
    };
    assert_eq!(remote("--space * ls --count").expect(0).stdout, "shop-1\t1\nshop-2\t1\nshop-3\t0\n");
    let prices = hub.run(&words("--output json space show prices")).expect(0).json()["id"].clone();
    for refused in [
        "--space prices ls",
        &format!("--space {} get a", prices.as_str().unwrap()),
        "status",
        "--space shop-1 rm a",
    ] {
        remote(refused).expect(4);
    }
    let stored: Value =
        serde_json::from_slice(&fs::read(hub.directory.join("tokens.json")).unwrap()).unwrap();
    let stored = stored["tokens"].as_object().unwrap().values().next().unwrap();
    assert_eq!(stored["space"], "0".repeat(64), "0.2.0 must not take it for the whole node");
}

#[test]
fn a_bad_file_in_a_directory_is_named_and_one_given_directly_stops_the_start() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    for (space, out) in [("a", "secrets/a"), ("b", "b"), ("c", "c")] {
        crate::support::run(["space", "init", space, "--out", &path(out)]).expect(0);
    }
    fs::write(path("secrets/broken"), "starling-bootstrap-1\n").unwrap();
    let flags = ["--bootstrap", &path("secrets"), "--bootstrap", &path("b/bootstrap")];
    let mut direct = starling(["--data-dir", &path("other"), "up", "--profile", "local"]);
    direct.args(flags).args(["--bootstrap", &path("secrets/broken")]);
    assert!(run_with_input(direct, "").expect(2).stderr.contains("secrets/broken"));
    let mut node = Node::start(path("node").as_ref(), &flags);
    let status = node.run(&["status"]).expect(0).stdout;
    assert!(status.contains("bad-bootstrap") && status.contains("secrets/broken"), "{status}");
    fs::copy(path("c/bootstrap"), path("secrets/broken")).unwrap();
    hang_up(&mut node);
    until("the warning clears", TIMEOUT, || !node.run(&["status"]).stdout.contains("bad-bootstrap"));
    assert_eq!(node.run(&words("space list")).expect(0).stdout.lines().count(), 3);

    fs::write(node.directory.join("starling.toml"), format!("bootstrap = {:?}", [flags[1], flags[3]]))
        .unwrap();
    node.run(&words("--space * dismiss not-synced")).expect(0);
    node.run(&["backup", "--with-identity", &path("backup")]).expect(0);
    crate::support::run(["--data-dir", &path("restored"), "restore", &path("backup")]).expect(0);
    for file in ["bootstrap.restored/a/bootstrap", "bootstrap.restored/broken", "bootstrap-2.restored"] {
        assert!(home.path().join("restored").join(file).is_file(), "{file}");
    }
}

#[test]
fn rights_lag_and_other_spaces_are_shown_truthfully() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path());
    let till = Node::start(&home.path().join("till"), &["--name", "till"]);
    for (space, right) in [("prices", "reader --prefix a*"), ("shop-1", "writer --prefix a*")] {
        let invite = hub.run(&words(&format!("--space {space} invite --uses 1 --role {right}"))).expect(0);
        assert_eq!(invite.stderr.contains("does not limit reads"), space == "prices");
        till.run(&["join", invite.line()]).expect(0);
        until("the till is admitted", TIMEOUT, || {
            ask(&hub, &format!("--space {space} members")).stdout.contains("till\t")
        });
    }
    hub.run(&words("--space shop-1 grant till --prefix b/")).expect(0);
    assert!(hub.run(&words("--space shop-1 members")).expect(0).stdout.contains("till\twriter of a, b/\t"));
    let revoked = hub.run(&words("--space shop-1 revoke till --yes")).expect(0);
    assert!(revoked.stderr.contains("till is also in 1 other space: prices"), "{}", revoked.stderr);
    let status = hub.run(&["status"]).expect(0).stdout;
    assert!(status.contains(r#"till is revoked in "shop-1", but still a member of "prices""#), "{status}");

    until("the hub is heard", TIMEOUT, || till.run(&words("--space prices members")).stdout.contains(" ago"));
    hub.run(&words("--space prices put b {} --confirm 1 --timeout 50s")).expect(0);
    let directory = hub.directory.clone();
    hub.kill();
    let hub_behind = || {
        till.run(&words("--space prices --output json members")).json()["items"][0]["changes_behind"].as_u64()
    };
    assert_eq!(hub_behind().unwrap_or(0), 0);

    let hub = Node::start(&directory, &["--name", "hub"]);
    assert!(
        hub.run(&words("--space shop-1 revoke till --all-spaces --yes"))
            .expect(0)
            .stdout
            .starts_with("prices\trevoked till")
    );
    assert!(!hub.run(&words("--space * members")).expect(0).stdout.contains("till"));
    assert!(!hub.run(&["status"]).expect(0).stdout.contains("partly-revoked"));
}

/// Creates spaces whose only admin is the key `prices/admin.pem`, and puts their secrets into `hubs`.
fn provision(home: &Path, shops: &[&str]) {
    let init = |line: &str| {
        let mut command = starling(words(&format!("space init {line}")));
        command.current_dir(home);
        run_with_input(command, "").expect(0);
    };
    if !home.join("hubs").exists() {
        init("prices --out prices");
        fs::create_dir(home.join("hubs")).unwrap();
        fs::copy(home.join("prices/bootstrap"), home.join("hubs/prices")).unwrap();
    }
    shops.iter().for_each(|shop| init(&format!("{shop} --out hubs/{shop} --admin-key prices/admin.pem")));
}

fn start_hub(home: &Path, directory: &str, name: &str) -> Node {
    Node::start(&home.join(directory), &["--name", name, "--bootstrap", home.join("hubs").to_str().unwrap()])
}

/// Waits until both hubs are members of this many spaces, and in sync.
#[track_caller]
fn until_shared(hubs: [&Node; 2], spaces: usize) {
    for hub in hubs {
        until("both hubs in every space", TIMEOUT, || {
            ask(hub, "--space * members --state alive").stdout.matches("\thub-").count() >= spaces
                && ask(hub, "--space * wait --nodes 2 --timeout 5s").code == Some(0)
        });
    }
}

/// Runs the command of a warning in a shell, with `more` appended.
#[track_caller]
fn paste(node: &Node, code: &str, more: &str) -> Ran {
    let warnings = ask(node, "--output json status").expect(0).json()["warnings"].take();
    let found = warnings.as_array().unwrap().iter().find(|warning| warning["code"] == code).expect(code);
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &format!("{} {more}", found["command"].as_str().unwrap())]).env_clear();
    command.env("PATH", Path::new(env!("CARGO_BIN_EXE_starling")).parent().unwrap());
    command.env("STARLING_DATA_DIR", &node.directory).current_dir(node.directory.parent().unwrap());
    run_with_input(command, "")
}

#[test]
fn a_hub_that_was_restored_without_a_space_is_shown_to_lack_it() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    let home = home.path();
    provision(home, &["shop-1", "shop-2"]);
    let [mut one, mut two] = ["hub-1", "hub-2"].map(|name| start_hub(home, name, name));
    connect(&two, &one);
    until_shared([&one, &two], 3);
    until("the hub has synced", TIMEOUT, || {
        two.run(&["backup", "--with-identity", &path("backup")]).code == Some(0)
    });
    provision(home, &["shop-3"]);
    [&mut one, &mut two].into_iter().for_each(hang_up);
    until_shared([&one, &two], 4);
    assert!(!ask(&one, "status").expect(0).stdout.contains("in only"));

    two.kill();
    fs::remove_dir_all(path("hubs/shop-3")).unwrap();
    crate::support::run(["--data-dir", &path("restored"), "restore", &path("backup")]).expect(0);
    let restored = start_hub(home, "restored", "hub-2");
    connect(&restored, &one);
    until("the missing space", TIMEOUT, || {
        ask(&one, "status").stdout.contains("hub-2: alive, but in only 3 of 4 spaces")
    });
}

#[test]
fn the_command_of_partly_revoked_ends_the_revocation_and_keeps_the_hubs_secret() {
    let home = tempfile::tempdir().unwrap();
    provision(home.path(), &["shop-3"]);
    let [one, two] = ["hub-1", "hub-2"].map(|name| start_hub(home.path(), name, name));
    connect(&one, &two);
    until_shared([&one, &two], 2);
    crate::support::directories::stop(one);
    let admin = format!("--yes --admin-key {}", home.path().join("prices/admin.pem").display());
    ask(&two, &format!("--space prices revoke hub-1 --keep-invite {admin}")).expect(0);

    paste(&two, "partly-revoked", &admin).expect(0);
    assert_eq!(warning(&two, "partly-revoked"), None);
    assert!(!ask(&two, "--space * members").expect(0).stdout.contains("hub-1"));
    let next = start_hub(home.path(), "next", "hub-3");
    connect(&next, &two);
    until_shared([&two, &next], 2);
}

#[test]
fn a_pasted_command_selects_the_space_of_its_warning() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path());
    let large = json!({ "lists": vec![json!([]); 5_001] }).to_string();
    run_with_input(hub.command(&["--space", "shop-2", "put", "--", "-it's $large", "-"]), &large).expect(0);
    until("the warning", TIMEOUT, || warning(&hub, "large-document").is_some());
    assert!(paste(&hub, "large-document", "").expect(0).stdout.starts_with("-it's $large\t"));
}
