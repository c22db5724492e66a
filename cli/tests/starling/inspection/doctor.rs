//! Tests `doctor` against real nodes and directories: a healthy node passes, and each injected fault is reported.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::support::json_schema::fits;
use crate::support::terminal::on_terminal;
use crate::support::{Node, Ran, run, run_with_input, starling, until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Parses the report and validates it against its schema.
#[track_caller]
fn report(ran: &Ran) -> Value {
    let report = ran.json();
    fits("doctor", &report);
    report
}

/// Returns the state, message and command of a check with this code, preferring one that did not pass.
#[track_caller]
fn check(report: &Value, code: &str) -> (String, String, Option<String>) {
    let checks = report["checks"].as_array().expect("checks");
    let mut of_code = checks.iter().filter(|check| check["check"] == code).collect::<Vec<_>>();
    of_code.sort_by_key(|check| check["state"] == "ok");
    let found = of_code.first().unwrap_or_else(|| panic!("no check {code} in {report:#}"));
    let text = |name: &str| found[name].as_str().map(str::to_owned);
    (text("state").expect("a state"), text("message").expect("a message"), text("command"))
}

#[track_caller]
fn fails(report: &Value, code: &str, expected: &str) {
    let (state, message, command) = check(report, code);
    assert!(state == "failed" && message.contains(expected), "{code}: {state}: {message}");
    assert!(command.is_some(), "{code} names no command");
}

#[test]
fn a_healthy_node_passes_and_a_lonely_one_does_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let one = Node::start(&directory.path().join("one"), &["--name", "one"]);
    one.run(&["space", "create", "shop"]).expect(0);
    let well = report(&one.run(&["--output", "json", "doctor"]).expect(0));
    assert_eq!(well["running"], true);
    for code in
        ["node", "directory", "identity", "store", "room", "configuration", "clock", "ports", "charter"]
    {
        assert_eq!(check(&well, code).0, "ok", "{well:#}");
    }
    let checks = well["checks"].as_array().expect("checks");
    assert!(checks.iter().all(|check| check["check"] != "mdns"), "the node runs with --no-mdns: {well:#}");
    let lines = one.run(&["doctor"]).expect(0).stdout;
    assert!(lines.lines().all(|line| line.split('\t').count() == 4), "{lines}");

    let ticket = one.run(&["invite", "--role", "writer"]).expect(0);
    let two = Node::start(&directory.path().join("two"), &["--name", "two"]);
    run_with_input(two.command(&["join", "-"]), &ticket.stdout).expect(0);
    until("both are well", TIMEOUT, || {
        two.run(&["doctor"]).code == Some(0) && one.run(&["doctor"]).code == Some(0)
    });
    until("both were heard", TIMEOUT, || {
        let reported = report(&two.run(&["--output", "json", "doctor"]));
        reported["checks"].as_array().expect("checks").iter().any(|check| check["check"] == "versions")
    });
    let both = report(&two.run(&["--output", "json", "doctor", ticket.line()]).expect(0));
    assert_eq!(check(&both, "peers").1, "1 of 1 other member connected");
    assert_eq!(check(&both, "versions").0, "ok");
    assert!(check(&both, "seed").1.ends_with(": connected"), "{both:#}");

    one.kill();
    until("the node is alone", TIMEOUT, || two.run(&["doctor"]).code == Some(8));
    let alone = report(&two.run(&["--output", "json", "doctor"]).expect(8));
    fails(&alone, "peers", "0 of 1 other member connected");
    fails(&alone, "seed", "one at /ip4/127.0.0.1/tcp/");
    fails(&alone, "seed", "refused");
}

#[test]
fn faults_of_a_running_node_are_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", "one"]);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = format!("127.0.0.1:{}", listener.local_addr().expect("an address").port());
    let ran = node.run(&["--output", "json", "doctor", &silent, "--timeout", "200ms"]).expect(8);
    fails(&report(&ran), "seed", "no answer within 200ms");
    assert_eq!(check(&report(&ran), "charter").0, "warning", "it takes part in no space");

    let identity = directory.path().join("identity.pem");
    fs::set_permissions(&identity, fs::Permissions::from_mode(0o644)).expect("its mode can be set");
    let ran = node.run(&["--output", "json", "doctor"]).expect(8);
    fails(&report(&ran), "identity", "accessible to other users (mode 0644)");
    let (_, _, command) = check(&report(&ran), "identity");
    assert_eq!(command, Some(format!("chmod 600 {}", identity.display())));
    fs::remove_file(&identity).expect("it can be removed");
    fails(&report(&node.run(&["--output", "json", "doctor"]).expect(8)), "identity", "is missing");
    let other = tempfile::tempdir().expect("a directory");
    run(["--data-dir", &other.path().display().to_string(), "id"]).expect(0);
    fs::copy(other.path().join("identity.pem"), &identity).expect("it can be copied");
    fs::set_permissions(&identity, fs::Permissions::from_mode(0o600)).expect("its mode can be set");
    fails(&report(&node.run(&["--output", "json", "doctor"]).expect(8)), "identity", "the running node is");

    fs::write(directory.path().join("starling.toml"), "log_level = \"=\"\n").expect("a file");
    fails(&report(&node.run(&["--output", "json", "doctor"]).expect(8)), "configuration", "starling.toml:1");
    node.run(&["doctor", "/ip4/999.0.0.1/tcp/1"]).expect(2);
}

#[test]
fn a_stopped_nodes_directory_is_checked() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path().join("node");
    let node = Node::start(&at, &["--name", "one"]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.kill();
    let doctor = |args: &[&str]| {
        let at = at.display().to_string();
        run(["--data-dir", &at, "--output", "json", "doctor"].iter().chain(args).copied())
    };
    // Use a free port, because 4710 may be taken on this host.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    fs::write(at.join("starling.toml"), format!("listen = [\"/ip4/127.0.0.1/tcp/{port}\"]\n"))
        .expect("a file");
    fails(&report(&doctor(&[]).expect(8)), "ports", "in use by another program");
    drop(listener);
    let stopped = report(&doctor(&[]).expect(0));
    assert_eq!(stopped["running"], false);
    assert_eq!(check(&stopped, "node").0, "warning");
    assert!(check(&stopped, "node").1.contains("did not shut down cleanly"), "{stopped:#}");
    for (code, expected) in [("store", "with 1 space"), ("charter", "admin of shop"), ("ports", "is free")] {
        let (state, message, _) = check(&stopped, code);
        assert!(state == "ok" && message.contains(expected), "{code}: {message}");
    }

    let identity = at.join("identity.pem");
    let kept = directory.path().join("kept.pem");
    fs::rename(&identity, &kept).expect("own file");
    fails(&report(&doctor(&[]).expect(8)), "identity", "is missing");
    let refused = run(["--data-dir", &at.display().to_string(), "id"]).expect(3);
    assert!(refused.stderr.contains("from a backup") && !identity.exists(), "{}", refused.stderr);
    fs::rename(&kept, &identity).expect("own file");

    let store = at.join("store.redb");
    let file = fs::File::options().write(true).open(&store).expect("a file");
    file.set_modified(SystemTime::now() + Duration::from_secs(3_600)).expect("its time can be set");
    drop(file);
    fails(&report(&doctor(&[]).expect(8)), "clock", "was set back");
    fs::write(&store, "no store at all").expect("a file");
    fails(&report(&doctor(&[]).expect(8)), "store", "is not a Starling store");
    fs::remove_file(&store).expect("it can be removed");
    assert_eq!(check(&report(&doctor(&[])), "store").0, "warning");

    let nothing = directory.path().join("nothing").display().to_string();
    run(["--data-dir", &nothing, "doctor"]).expect(7);
}

#[test]
fn a_hung_node_is_distinguished_from_a_stopped_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path().display().to_string();
    run(["--data-dir", &at, "id"]).expect(0);
    // Simulate a hung node: the kernel accepts connections, but nothing responds.
    let _stands_still = UnixListener::bind(directory.path().join("api.sock")).expect("a socket");
    let hanging = report(&run(["--data-dir", &at, "--output", "json", "doctor"]).expect(8));
    fails(&hanging, "node", "the node is hung");
    assert_eq!(check(&hanging, "identity").0, "ok", "files are looked at all the same: {hanging:#}");
}

#[test]
fn files_are_checked_when_the_status_request_fails() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path().display().to_string();
    run(["--data-dir", &at, "id"]).expect(0);
    let listener = UnixListener::bind(directory.path().join("api.sock")).expect("a socket");
    std::thread::spawn(move || {
        let detail = "the disk reads nothing";
        let problem =
            json!({ "title": "t", "status": 500, "detail": detail, "code": "store-failed" }).to_string();
        for mut stream in listener.incoming().flatten() {
            // A connection that only probes the socket sends no request.
            if stream.read(&mut [0; 4096]).is_ok_and(|read| read > 0) {
                let head = format!("HTTP/1.1 500 Failed\r\ncontent-length: {}\r\n\r\n", problem.len());
                let _ = stream.write_all((head + &problem).as_bytes());
            }
        }
    });
    let failing = report(&run(["--data-dir", &at, "--output", "json", "doctor"]).expect(8));
    fails(&failing, "node", "the disk reads nothing");
    assert_eq!(check(&failing, "identity").0, "ok", "{failing:#}");
}

#[test]
fn a_remote_node_is_judged_by_its_own_reports() {
    let home = tempfile::tempdir().expect("a directory");
    let [asked, closed] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let address = |listener: &TcpListener| {
        format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("an address").port())
    };
    let hub = Node::start(&home.path().join("hub"), &["--name", "hub", "--http", "127.0.0.1:0"]);
    hub.run(&["space", "create", "shop"]).expect(0);
    let token = hub.run(&["token", "create", "office", "--role", "admin", "--whole-node"]).expect(0);
    until("it prints its URL", TIMEOUT, || hub.log().contains("http://"));
    let log = hub.log();
    let url = log.split_whitespace().find(|word| word.starts_with("http://")).expect("a URL");
    let doctor = |args: &[&str]| {
        let mut command = starling(["--node", url, "--output", "json", "doctor"].iter().chain(args));
        command.env("STARLING_TOKEN", token.line());
        run_with_input(command, "")
    };

    let healthy = report(&doctor(&[]).expect(0));
    assert_eq!([&healthy["failed"], &healthy["warnings"]], [0, 0], "{healthy:#}");
    let skipped =
        healthy["checks"].as_array().expect("checks").iter().filter(|check| check["skipped"] == true);
    assert_eq!(
        Vec::from_iter(skipped.map(|check| &check["check"])),
        ["directory", "identity", "clock", "configuration"]
    );
    assert_eq!(check(&healthy, "ports").1, "the node reports 1 listening socket; not probed from here");

    let (state, message, _) = check(&report(&doctor(&[&address(&asked)]).expect(0)), "seed");
    assert!(state == "warning" && message.contains("not probed"), "{state}: {message}");
    asked.set_nonblocking(true).expect("a socket");
    assert_eq!(asked.accept().err().map(|error| error.kind()), Some(ErrorKind::WouldBlock));

    let seed = address(&closed);
    drop(closed);
    hub.run(&["peers", "add", &seed]);
    until("the node reports its dial", TIMEOUT, || doctor(&[]).code == Some(8));
    fails(&report(&doctor(&[]).expect(8)), "seed", "(the node's dial ");
}

#[test]
fn a_terminal_gets_the_verdict_first_and_every_check_on_request() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", "one"]);
    let doctor = |words: &[&str]| on_terminal(words, 80, directory.path(), &node.directory).expect(0).stdout;
    assert_eq!(
        doctor(&["doctor"]),
        "\
one: 1 warning, no check failed
warning  charter  this node is not in any space, so it replicates nothing
                  next: starling space create NAME, or starling join TICKET
                  replace NAME with a name for the new space
                  replace TICKET with the output of `starling invite` on an
                  admin's node
Add --verbose to see every check.
"
    );
    node.run(&["space", "create", "shop"]).expect(0);
    assert_eq!(
        doctor(&["doctor"]),
        "\
one: healthy, 10 checks passed
ok       peers  0 connected; this node's spaces have no other members
Add --verbose to see every check.
"
    );
    let all = doctor(&["doctor", "-v"]);
    assert_eq!(all.lines().filter(|line| line.starts_with("ok ")).count(), 10, "{all}");
    assert!(all.contains("ok       free disk space  ") && !all.contains(" room "), "{all}");
    assert!(all.contains("ok       identity         valid, and readable by its owner only\n"), "{all}");
    assert!(all.lines().all(|line| line.chars().count() <= 80), "{all}");
}
