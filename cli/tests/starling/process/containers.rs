//! What a container needs: declared tokens, files from standard input, PID 1, and advice on addresses and lost members.

use std::fs;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::storage::retention::warning;
use crate::support::skip::skip;
use crate::support::spaces::node_with_shop;
use crate::support::{Node, Ran, run_with_input, starling, until, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

fn command(directory: &Path, line: &str) -> Command {
    let mut command = starling(line.split(' '));
    command.current_dir(directory);
    command
}

fn run(directory: &Path, line: &str) -> Ran {
    run_with_input(command(directory, line), "")
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).expect("a file")
}

#[test]
fn declared_tokens_follow_their_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path();
    let path = |name: &str| home.join(name).display().to_string();
    run(home, "space init shop --out .").expect(0);
    run(home, "--space shop token create app --file declared").expect(2);
    let declare = |name: &str| {
        let line =
            format!("token create {name} --role writer --prefix a/ --file declared --bootstrap bootstrap");
        fs::write(path(name), run(home, &line).expect(0).stdout).expect("a file");
    };
    declare("first");
    assert!(!text(path("declared")).contains(text(path("first")).trim()));
    let flags =
        ["--http=127.0.0.1:0", "--bootstrap", &path("bootstrap"), "--declared-tokens", &path("declared")];
    let node = Node::start(&home.join("data"), &flags);
    until("it prints its URL", TIMEOUT, || node.log().contains("http://127.0.0.1:"));
    let log = node.log();
    let url = log.split_whitespace().find(|word| word.starts_with("http://127.0.0.1:")).expect("a URL");
    let remote = |line: &str| format!("--node {url} --token-file {line}");
    node.run(&["dismiss", "not-synced"]).expect(0);
    node.run(&["space", "create", "other"]).expect(0);
    run(home, &remote("first put a/1 {}")).expect(0);
    run(home, &remote("first put b/1 {}")).expect(4);
    run(home, &remote("first --space other put a/1 {}")).expect(4);
    assert!(node.run(&["token", "revoke", "first"]).expect(5).stderr.contains(&path("declared")));
    node.run(&["token", "create", "own", "--whole-node"]).expect(0);
    assert!(!text(path("data/tokens.json")).contains("first"));

    let admin = node.run(&["token", "create", "admin", "--role", "admin", "--whole-node"]).expect(0);
    fs::write(path("admin"), admin.stdout).expect("a file");
    let mut list = node.command(&["token", "list"]);
    list.env("STARLING_TOKEN_FILE", path("admin"));
    assert!(run_with_input(list, "").expect(0).stdout.contains("own"));

    let output = File::create(path("output")).expect("a file");
    let mut watch = command(home, &remote("first watch --initial")).stdout(output).spawn().expect("a watch");
    until("it watches", TIMEOUT, || text(path("output")).contains("a/1"));
    declare("second");
    let is_listed = |name| node.run(&["token", "list"]).stdout.contains(name);
    until("the new token is read", TIMEOUT, || is_listed("second"));

    let good = text(path("declared"));
    let replace = |text: &str| {
        fs::write(path("next"), text)
            .and_then(|()| fs::rename(path("next"), path("declared")))
            .expect("a file")
    };
    let warns = || node.run(&["--output", "json", "status"]).stdout.contains("bad-token-file");
    replace(&good.replace("prefix", "prefx"));
    until("it warns", TIMEOUT, warns);
    assert!(warning(&node, "bad-token-file").expect("a warning").contains("has the field \"prefx\""));
    fs::write(path("wrong"), good.replace("writer", "writter")).expect("a file");
    assert!(run(home, "token list --file wrong").expect(2).stderr.contains("has no valid \"role\""));
    run(home, &remote("second put b/1 {}")).expect(4);
    run(home, &remote("second put a/2 {}")).expect(0);
    run(home, "token revoke first --file declared").expect(2);
    until("the watch goes on", TIMEOUT, || text(path("output")).contains("a/2"));

    replace(&good);
    run(home, "token revoke first --file declared").expect(0);
    assert_eq!(wait_for(&mut watch, TIMEOUT).and_then(|status| status.code()), Some(4));
    until("the warning ends", TIMEOUT, || !warns());
    fs::remove_file(path("declared")).expect("a file");
    until("no token is declared", TIMEOUT, || !is_listed("second"));
    run(home, &remote("second get a/1")).expect(4);
    assert!(warning(&node, "no-token-file").expect("a warning").contains(&path("declared")));
    let line = |n| {
        format!(
            "{}\n",
            serde_json::json!({"op": "put", "doc": format!("a/{n}"), "value": {"a": "x".repeat(700_000)}})
        )
    };
    run_with_input(
        command(home, &remote("second --space shop batch --atomic")),
        &String::from_iter((0..10).map(line)),
    )
    .expect(4);

    fs::write(path("own"), node.run(&["token", "create", "moved", "--whole-node"]).expect(0).stdout)
        .expect("a file");
    run(home, "token create declared --whole-node --file declared --secret-file own").expect(0);
    until("the node's own copy is deleted", TIMEOUT, || !text(path("data/tokens.json")).contains("moved"));
    run(home, &remote("own --space shop get a/1")).expect(0);
    run(home, "token revoke declared --file declared").expect(0);
    until("the declared copy is gone", TIMEOUT, || !is_listed("declared"));
    run(home, &remote("own --space shop get a/1")).expect(4);
    assert!(is_listed("own"));
}

#[test]
fn a_piped_backup_is_restored_whole_or_not_at_all() {
    let (_data, node) = node_with_shop("a");
    node.run(&["put", "doc", "{}"]).expect(0);
    let backup = node
        .command(&["backup", "--with-identity", "-"])
        .stdout(Stdio::piped())
        .output()
        .expect("a backup")
        .stdout;
    for (source, length, exit) in
        [("-", backup.len(), 0), ("/dev/stdin", backup.len(), 0), ("-", backup.len() - 1, 8)]
    {
        let home = tempfile::tempdir().expect("a directory");
        let mut restore = command(home.path(), &format!("--data-dir copy restore {source}"))
            .stdin(Stdio::piped())
            .spawn()
            .expect("a command");
        restore.stdin.take().expect("a pipe").write_all(&backup[..length]).expect("it reads");
        assert_eq!(restore.wait().expect("it ends").code(), Some(exit));
        match exit {
            0 => assert_eq!(run(home.path(), "--data-dir copy get doc").expect(0).line(), "{}"),
            _ => assert_eq!(fs::read_dir(home.path()).expect("a directory").count(), 0),
        }
    }
}

#[test]
fn the_advised_command_removes_a_lost_member_with_a_piped_admin_key() {
    let home = tempfile::tempdir().expect("a directory");
    run(home.path(), "space init shop --out .").expect(0);
    let node = Node::start(
        &home.path().join("data"),
        &["--bootstrap", &home.path().join("bootstrap").display().to_string()],
    );
    node.run(&["dismiss", "not-synced"]).expect(0);
    let lost = Node::start(&home.path().join("lost"), &[]);
    let key =
        lost.run(&["--output", "json", "status"]).expect(0).json()["key"].as_str().expect("a key").to_owned();
    lost.kill();
    let as_admin = |line: &str| {
        run_with_input(
            node.command(&Vec::from_iter(line.split(' ').chain(["--admin-key", "-"]))),
            &text(home.path().join("admin.pem")),
        )
    };
    as_admin(&format!("grant {key} --role writer")).expect(0);
    let advice = node.run(&["status", "--check"]).expect(8).stderr;
    let line = format!("revoke {key} --keep-invite");
    assert!(advice.contains(&line) && advice.contains(&format!("members-away --member {key}")), "{advice}");
    as_admin(&format!("{line} --yes --force")).expect(0);
    assert!(!node.run(&["status", "--check"]).stderr.contains(&key));
}

#[test]
fn a_join_explains_an_address_that_is_dead_or_its_own() {
    let (_data, inviter) = node_with_shop("a");
    let status = inviter.run(&["--output", "json", "status"]).expect(0).json();
    let addresses = status["listen"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|address| address.as_str()?.split("/p2p").next());
    let address = addresses.into_iter().find(|address| address.contains("/tcp/")).expect("TCP");
    let ticket = inviter.run(&["invite"]).expect(0);
    inviter.kill();
    for (flags, reason) in [(&["--listen", address][..], "own address"), (&[], "refused")] {
        let home = tempfile::tempdir().expect("a directory");
        let node = Node::start(&home.path().join("data"), flags);
        let errors = home.path().join("errors");
        let mut join = node
            .command(&["join", "--wait", ticket.line()])
            .stderr(File::create(&errors).expect("a file"))
            .spawn()
            .expect("a command");
        until(reason, TIMEOUT, || {
            [address, reason, "`advertise`"].iter().all(|part| text(&errors).contains(part))
        });
        join.kill().and_then(|()| join.wait()).expect("it ends");
    }
}

#[test]
fn as_pid_1_a_command_reaps_orphans_and_ends_on_sigterm() {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--kill-child"]);
        command
    };
    if !isolated().arg("true").stderr(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return skip("root", "a PID namespace needs it");
    }
    // The helper outlives the shell. Its child can be signalled until PID 1 has reaped it.
    let script = r#"(orphan=$(sh -c 'sleep 0.2 >&- & echo $!'); while kill -0 "$orphan" 2>&-; do sleep 0.1; done
                     while kill 1; do sleep 1; done) & exec "$0" --data-dir "$1" watch"#;
    let (data, _node) = node_with_shop("a");
    let mut init = isolated()
        .args(["sh", "-c", script, env!("CARGO_BIN_EXE_starling")])
        .arg(data.path())
        .spawn()
        .expect("unshare");
    assert_eq!(wait_for(&mut init, TIMEOUT).and_then(|status| status.code()), Some(143));
}

#[test]
fn a_piped_secret_is_not_called_invalid() {
    let home = tempfile::tempdir().expect("a directory");
    run(home.path(), "space init shop --out .").expect(0);
    let up = command(home.path(), "up --no-mdns --profile local --data-dir data --bootstrap /dev/stdin");
    assert!(run_with_input(up, &text(home.path().join("bootstrap"))).stderr.contains("it is a pipe"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_hangup_removes_a_registration() {
    let (_home, node) = node_with_shop("a");
    let register = node.command(&["register", "web", "{}", "--ttl", "5m"]);
    // The tests may run under `nohup`.
    let mut child = Command::new("env")
        .arg("--default-signal=HUP")
        .arg(register.get_program())
        .args(register.get_args())
        .envs(register.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .spawn()
        .expect("a command");
    until("it is registered", TIMEOUT, || node.run(&["get", "web"]).stdout.contains("{}"));
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::HUP)
        .expect("a signal");
    assert_eq!(wait_for(&mut child, TIMEOUT).and_then(|status| status.code()), Some(0));
    node.run(&["get", "web"]).expect(3);
}
