//! `starling lab` on real processes. The page is tested in a browser by `tools/release/web/lab.mjs`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::json_schema::fits;
use crate::support::{Ran, run_with_input, starling, until, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

const PAIR: &str = "version = 1\nname = 'pair'\nsummary = 's'\nlearn = 'l'\nduration = '2m'\ndrain = '10s'
    group = [{ name = 'n', count = 2 }]\nworkload = { documents = 1, rate = 0.1 }\nexpect.no_lost_writes = true
    fault = [{ kind = 'partition', shape = 'halves', at = '1s', until = 'healed' }]";

/// Each node sells the last item while they are apart.
const SHOP: &str = r#"version = 1
    name = 'shop'
    duration = '1m'
    group = [{ name = 'n', count = 2 }]
    fault = [{ kind = 'partition', shape = 'halves', at = '0s', until = 'healed' }]
    data = [{ json = '{"stock": {"n": {"$counter": 1}}}' }]
    assert = [{ name = 'never negative', prefix = 'stock', holds = '@.n >= 0' }]
    [[write]]
    on = 'n-0'
    at = '1s'
    op = { op = 'increment', doc = 'stock', pointer = '/n', by = -1 }
    if = '@.n > 0'"#;

/// A user's directories, with the scenarios `pair.toml` and `shop.toml`. Dropping it stops the lab.
pub struct Home(TempDir);

impl Home {
    pub fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        fs::create_dir(home.path().join("tmp")).expect("a directory");
        fs::write(home.path().join("pair.toml"), PAIR).expect("a file");
        fs::write(home.path().join("shop.toml"), SHOP).expect("a file");
        Self(home)
    }

    fn command(&self, words: &str) -> Command {
        let mut command = starling(["lab"]);
        let home = self.0.path();
        command
            .args(words.split(' '))
            .current_dir(home)
            .env("XDG_STATE_HOME", home)
            .env("TMPDIR", home.join("tmp"));
        command.env("BINARY", env!("CARGO_BIN_EXE_starling"));
        command
    }

    #[track_caller]
    pub fn lab(&self, words: &str, code: i32) -> Ran {
        run_with_input(self.command(words), "").expect(code)
    }

    fn script(&self, options: &str, script: &str) -> Command {
        let mut command = self.command(&format!("run pair.toml {options}-- sh -c"));
        command.arg(script);
        command
    }

    /// Returns true if no data is left, and no process that inherited this home.
    fn is_clean(&self) -> bool {
        let mark = format!("XDG_STATE_HOME={}\0", self.0.path().display());
        let processes = fs::read_dir("/proc").expect("Linux").flatten();
        let mut environments = processes.filter_map(|process| fs::read(process.path().join("environ")).ok());
        !environments.any(|bytes| String::from_utf8_lossy(&bytes).contains(&mark))
            && fs::read_dir(self.0.path().join("tmp")).expect("a directory").next().is_none()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = self.command("down").output();
    }
}

/// Sends `METHOD ROUTE` below a URL, and returns the status and the body.
fn http(url: &str, request: &str, headers: &str, body: &str) -> (u16, Value) {
    let (host, root) = url.trim_start_matches("http://").split_once('/').expect("a path");
    let (method, route) = request.split_once(' ').expect("two words");
    let headers =
        if headers.starts_with("Host") { headers.to_owned() } else { format!("Host: {host}\r\n{headers}") };
    let length = body.len();
    let text =
        format!("{method} /{root}api/{route} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(host).expect("it listens");
    let mut response = String::new();
    stream.write_all(text.as_bytes()).expect("it reads");
    stream.read_to_string(&mut response).expect("it answers");
    let (head, body) = response.split_once("\r\n\r\n").expect("a body");
    assert!(head.contains("content-security-policy: default-src 'none'"), "{head}");
    (head[9..12].parse().expect("a status"), serde_json::from_str(body).expect("JSON"))
}

#[test]
fn groups_diverge_while_cut_and_agree_after_the_heal() {
    let home = Home::new();
    home.lab("status", 7);
    home.lab("up no-such-scenario", 3);
    fits("lab", &home.lab("up --output json", 0).json());
    assert!(home.lab("up", 5).stderr.contains("a lab is already running"));
    assert!(home.lab("cut east north", 3).stderr.contains("expected one of east, west"));
    home.lab("cut east-0 east-0", 2);
    home.lab("on east-0 up", 2);

    home.lab("on west-1 put first {} --confirm-from east-0 --timeout 1m", 0);
    home.lab("wait", 0);
    assert!(home.lab("on all get absent", 3).stderr.contains("west-1: "));
    let mut lines = Vec::from_iter(home.lab("on west get first", 0).stdout.lines().map(str::to_owned));
    lines.sort();
    assert_eq!(lines, ["west-0: {}", "west-1: {}"]);

    home.lab("cut east", 0);
    home.lab("on east-0 inc stock/tea /n -1 --confirm 2 --timeout 1m", 0);
    home.lab("on west-0 inc stock/tea /n 10 --confirm 1 --timeout 1m", 0);
    let status = home.lab("status --output json", 0).json();
    assert_eq!(status["agreement"], json!([["east-0", "east-1", "east-2"], ["west-0", "west-1"]]));
    home.lab("wait --timeout 100ms", 8);

    home.lab("kill west-1", 0);
    home.lab("pause west-1", 5);
    home.lab("pause east-2", 0);
    home.lab("heal", 0);
    let status = home.lab("wait --output json", 0).json();
    assert_eq!(status["agreement"], json!([["east-0", "east-1", "west-0"]]));
    assert_eq!(home.lab("resume all --output json", 0).json()["nodes"][2]["state"], "running");
    home.lab("start west-1", 0);
    home.lab("wait", 0);
    assert_eq!(home.lab("on west-1 get stock/tea /n", 0).json(), json!({ "$counter": 9 }));

    let variables = home.lab("env --output json", 0).json();
    fits("lab-env", &variables);
    assert_eq!(variables["STARLING_LAB_NODE_WEST_1"], status["nodes"][4]["api"]);
    home.lab("pause east", 0);
    home.lab("down", 0);
    until("nothing is left", TIMEOUT, || home.is_clean());
}

#[test]
fn the_api_applies_faults_and_writes_and_refuses_bad_requests() {
    let home = Home::new();
    let ready = home.lab("up pair.toml --output json", 0).json();
    let url = ready["url"].as_str().expect("a URL");
    let put = r#"{"node":"n-0","doc":"a/b","op":"put","value":{"x":1}}"#;
    for (request, headers, body, expected) in [
        ("POST cut", "Origin: http://example.org\r\n", r#"{"a":"n-0"}"#, 403),
        ("GET status", "Host: example.org\r\n", "", 403),
        ("GET cut", "", "", 404),
        ("POST on", "", "", 404),
        ("POST cut", "", "[", 400),
        ("POST slow", "", r#"{"a":"n","b":"n","delay_ms":18446744073709551615}"#, 400),
        ("POST wait", "", r#"{"timeout_ms":18446744073709551615}"#, 400),
        ("POST write", "", r#"{"node":"n-0","doc":"a"}"#, 400),
        ("POST write", "", &put.replace(":1", ":123456789012345678901234567890"), 400),
        ("GET document?name=%ff", "", "", 400),
        ("POST cut", "", r#"{"a":"n-0"}"#, 200),
        ("POST write", "", put, 200),
    ] {
        assert_eq!(http(url, request, headers, body).0, expected, "{request} {body}");
    }
    assert_eq!(http(&format!("{}x/", url.trim_end_matches('/')), "GET status", "", "").0, 403);
    let copies = json!([{ "node": "n-0", "value": { "x": 1 }, "conflicts": [] }, { "node": "n-1" }]);
    assert_eq!(http(url, "GET document?name=a%2Fb", "", "").1["items"], copies);

    home.lab("heal n-0 n-1", 0);
    home.lab("slow n-0 n-1 400ms", 0);
    let began = Instant::now();
    home.lab("on n-0 set a/b /x 2 --confirm 1 --timeout 1m", 0);
    assert!(began.elapsed() > Duration::from_millis(790), "{:?}", began.elapsed());
    assert_eq!(home.lab("slow n n 0ms --output json", 0).json()["links"][0]["state"], "up");
}

#[test]
fn a_token_for_another_node_does_not_reach_the_lab() {
    let home = Home::new();
    let script = r#"until "$BINARY" lab status | grep -q '1 cut'; do sleep 0.05; done
                    "$BINARY" put a {} && STARLING_TOKEN=other "$BINARY" lab on n-0 get a"#;
    let mut command = home.script("", script);
    command.env("STARLING_TOKEN", "other").env("STARLING_TOKEN_FILE", "missing");
    run_with_input(command, "").expect(0);
}

#[test]
fn run_plays_the_faults_and_passes_on_the_exit_code() {
    let home = Home::new();
    let diverge = r#"until "$BINARY" lab status | grep -q '1 cut'; do sleep 0.05; done; "$BINARY" put a {}"#;
    // A node without its data is in no space, and so never agrees.
    let wipe =
        r#""$BINARY" lab kill n-0; socket=${STARLING_NODE#unix:}; mv "${socket%/*}" "${socket%/*}.old""#;
    for (options, script, code) in [
        ("", diverge, 0),
        ("--timeout 200ms ", wipe, 8),
        ("", "sleep 600 & exit 42", 42),
        ("", "kill -KILL $$", 137),
    ] {
        run_with_input(home.script(options, script), "").expect(code);
        until("nothing is left", TIMEOUT, || home.is_clean());
    }
}

#[test]
fn run_makes_the_scenarios_writes_and_checks_its_assertions_with_the_commands_writes() {
    let home = Home::new();
    let run = |script: &str, code| {
        let mut command = home.command("run shop.toml -- sh -c");
        command.arg(script);
        run_with_input(command, "").expect(code).stderr
    };
    let held = run("true", 0);
    assert!(held.contains("never negative (held)") && held.contains(r#"stock {"n":0}"#), "{held}");

    let failed = run(r#""$BINARY" lab on n-1 inc stock /n -1"#, 8);
    assert!(failed.contains(r#"showed stock as {"n":-1}, after 2 writes"#), "{failed}");
    for node in ["n-0", "n-1"] {
        assert!(failed.contains(&format!("on {node}: increment /n by -1")), "{failed}");
    }
}

#[test]
fn run_does_not_pass_without_its_faults_and_checks_entries() {
    let home = Home::new();
    let short = SHOP.replace("until = 'healed'", "for = '50s'");
    let entry = "\n[[write]]\nttl = '1m'\nop = { op = 'put', doc = 'stock/{node}', value = { n = -1 } }";
    for (scenario, code, words) in [
        (SHOP.replace("'0s'", "'55s'"), 1, "never began"),
        (SHOP.replace("'0s'", "'55s', optional = true") + "\nconfirm = 1", 0, "1 of 1 made, 1 confirmed"),
        (short + "\nconfirm = 1\nconfirm_timeout = '100ms'", 1, "1 of 1 made, 0 confirmed"),
        (SHOP.replace("holds", "entries = true, holds") + entry, 8, "1 document and 2 expiring entries"),
    ] {
        fs::write(home.0.path().join("own.toml"), scenario).expect("a file");
        let printed = home.lab("run own.toml --strict -- true", code).stderr;
        assert!(printed.contains(words), "{printed}");
    }
}

#[test]
fn wait_covers_entries_and_membership_and_skips_a_revoked_node() {
    let home = Home::new();
    home.lab("up pair.toml", 0);
    for command in ["put web {} --ttl 10m", r#"put web {"port":1} --ttl 10m"#, "invite"] {
        home.lab("cut n-0", 0);
        home.lab(&format!("on n-0 {command}"), 0);
        home.lab("wait --timeout 100ms", 8);
        home.lab("heal", 0);
        home.lab("wait", 0);
    }
    home.lab("on n-0 revoke n-1 --yes", 0);
    let status = home.lab("wait --output json", 0).json();
    fits("lab", &status);
    assert_eq!(status["nodes"][1]["revoked"], true);
}

#[test]
fn a_lab_has_the_scenarios_data_and_ends_with_its_parent() {
    let home = Home::new();
    let mut command = home.command("up shop.toml --foreground --until-stdin-closes");
    let mut lab =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program was built");
    lab.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the lab is ready");
    assert_eq!(home.lab("on n-1 get stock /n", 0).json(), json!({ "$counter": 1 }));
    drop(lab.stdin.take());
    assert_eq!(wait_for(&mut lab, TIMEOUT).expect("it ends").code(), Some(0));
    until("nothing is left", TIMEOUT, || home.is_clean());
}

#[test]
fn nothing_outlives_a_lab_that_is_interrupted_or_killed() {
    let home = Home::new();
    let started = home.0.path().join("started");
    for (signal, code) in [(Signal::KILL, None), (Signal::INT, Some(130))] {
        // Both labs use one directory, so the second finds the first one's stale record.
        let mut command = home.script("--dir own ", r#""$BINARY" lab pause n-1; touch started; sleep 600"#);
        let mut lab = command.stdin(Stdio::null()).spawn().expect("the program was built");
        until("the command runs", TIMEOUT, || fs::remove_file(&started).is_ok());
        kill_process(Pid::from_child(&lab), signal).expect("it runs");
        assert_eq!(wait_for(&mut lab, TIMEOUT).expect("it ends").code(), code);
        until("nothing is left", TIMEOUT, || home.is_clean());
        home.lab("status --dir own", 7);
    }
}

#[test]
fn the_status_shows_an_assertion_once_it_has_broken() {
    let home = Home::new();
    let at_end = "assert = [{ name = 'sold out', when = 'end', prefix = 'stock', holds = '@.n == 0' }, ";
    fs::write(home.0.path().join("shop.toml"), SHOP.replace("assert = [", at_end)).expect("a file");
    home.lab("up shop.toml", 0);
    let shows = |text: &str| until(text, TIMEOUT, || home.lab("status", 0).stdout.contains(text));
    shows("assertion never negative: holds");
    home.lab("on n-0 inc stock /n -2", 0);
    shows(r#"showed stock as {"n":-1}"#);
    shows("assertion sold out: not yet checked");
    assert!(home.lab("wait", 0).stderr.contains("assertion never negative: FAILED at 20"));
    fits("lab", &home.lab("status --output json", 0).json());
}
