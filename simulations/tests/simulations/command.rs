//! End-to-end tests of the `starling-sim` binary: exit codes, and files that one command writes and another reads.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use starling_simulations::scenario::shipped::SHIPPED;

/// Two nodes for ten seconds, with one fault.
const SHORT: &str = r#"
version = 1
name = "short"
summary = "Two nodes lose each other."
learn = "They find each other again."
duration = "10s"
drain = "30s"

[[group]]
name = "node"
count = 2

[[fault]]
kind = "partition"
shape = "halves"
at = "2s"
for = "4s"

[expect]
converges_within = "20s"
no_lost_writes = true
"#;

pub(crate) struct Ran {
    code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// A temporary directory in which the binary runs.
pub(crate) struct Place(PathBuf);

impl Place {
    pub(crate) fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("starling-sim-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a directory for this test");
        Self(path)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.join(name), text).expect("a file for this test");
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn sim(&self, args: &[&str]) -> Ran {
        let mut command = Command::new(env!("CARGO_BIN_EXE_starling-sim"));
        let ran = command.args(args).current_dir(&self.0).env_remove("STARLING_OUTPUT").output();
        let ran = ran.expect("the program starts");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ran { code: ran.status.code(), out: text(&ran.stdout), err: text(&ran.stderr) }
    }

    #[track_caller]
    pub(crate) fn expect(&self, code: i32, args: &[&str]) -> Ran {
        let ran = self.sim(args);
        assert_eq!(ran.code, Some(code), "{args:?}\n{}\n{}", ran.out, ran.err);
        ran
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // Cleanup is best effort.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_run_that_holds_exits_0_and_writes_every_requested_file() {
    let place = Place::new("held");
    place.write("short.toml", SHORT);
    let args = ["run", "short.toml", "--report", "--junit", "j.xml", "--trace", "t.jsonl"];
    let ran = place.expect(0, &args);
    assert!(ran.out.starts_with("HELD  1 of 1 run held\n"), "{}", ran.out);
    assert!(ran.out.contains("  again     starling-sim run short.toml --seed 1\n"), "{}", ran.out);
    assert!(place.read("j.xml").contains("tests=\"1\" failures=\"0\" errors=\"0\""));
    assert!(place.read("starling-runs/short-1.html").contains("starling-sim run short.toml --seed 1"));
    let trace = place.read("t.jsonl");
    let lines: Vec<Value> =
        trace.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect();
    let last = &lines[lines.len() - 2];
    let end = &lines[lines.len() - 1];
    assert_eq!((&lines[0]["event"], &end["event"]), (&"begins".into(), &"ends".into()));
    assert_eq!((&last["hash"], &end["lines"]), (&end["trace_hash"], &(lines.len() as u64 - 2).into()));
    for event in ["start", "publish", "changed", "cut", "mend", "fault-begins", "fault-ends", "reply"] {
        assert!(lines.iter().any(|line| line["event"] == event), "no event {event}");
    }
    // Tracing must not affect the run: an untraced replay gives the same hash.
    let again = place.expect(0, &["replay", "starling-runs/short-1.json"]);
    assert!(again.err.contains("the same trace"), "{}", again.err);
    let explained = place.expect(0, &["explain", "starling-runs/short-1.json"]);
    assert!(
        explained.out.contains("who waited longest") && explained.out.contains("partition"),
        "{}",
        explained.out
    );
    place.expect(0, &["report", "starling-runs/short-1.json", "--out", "page.html"]);
    assert!(place.read("page.html").starts_with("<!doctype html>"));
}

#[test]
fn a_missed_bound_exits_8_and_prints_the_explain_command() {
    let place = Place::new("violated");
    place.write("short.toml", &SHORT.replace("no_lost_writes = true", "bytes_max = \"1B\""));
    let ran = place.expect(8, &["run", "short.toml", "--seeds", "2", "--junit", "j.xml"]);
    assert!(ran.out.starts_with("VIOLATED  0 of 2 runs held, 2 violated\n"), "{}", ran.out);
    let command = "starling-sim explain starling-runs/short-2.json";
    assert!(ran.out.contains(&format!("  explain   {command}\n")), "{}", ran.out);
    let explained = place.expect(0, &["explain", "starling-runs/short-2.json"]);
    assert!(explained.out.contains("bytes_max"), "{}", explained.out);
    assert!(place.read("j.xml").contains("failures=\"2\""));
    let json = place.expect(8, &["run", "short.toml", "--output", "json"]);
    let json: Value = serde_json::from_str(&json.out).expect("JSON");
    assert_eq!((&json["verdict"], &json["runs"][0]["seed"]), (&"violated".into(), &1.into()));
}

#[test]
fn a_fault_that_never_fires_exits_1_and_is_named() {
    let place = Place::new("undecided");
    let rare = "\n[[fault]]\nkind = \"reorder\"\nrate = 0.000001\nat = \"2s\"\nfor = \"1s\"\n";
    place.write("rare.toml", &SHORT.replace("\n[expect]", &format!("{rare}\n[expect]")));
    let ran = place.expect(1, &["run", "rare.toml"]);
    assert!(ran.out.starts_with("UNDECIDED"), "{}", ran.out);
    assert!(
        ran.out.contains("The fault reorder was asked for and never did anything: lengthen it"),
        "{}",
        ran.out
    );
    assert!(ran.out.contains("NEVER FIRED"), "{}", ran.out);
}

#[test]
fn invalid_input_is_reported_with_position_and_suggestion() {
    let place = Place::new("wrong");
    place.write("wrong.toml", &SHORT.replace("count", "cuont"));
    let printed = place.expect(8, &["lint", "wrong.toml"]).out;
    assert!(printed.contains("wrong.toml:11:1: unknown key \"cuont\": did you mean \"count\"?"), "{printed}");
    assert!(place.expect(2, &["run", "wrong.toml"]).err.contains("wrong.toml:11:1: "));
    let absent = place.expect(3, &["run", "two-datacentre-split"]).err;
    assert!(absent.contains("did you mean \"two-datacentres-split\"?"), "{absent}");
    place.expect(3, &["explain", "nothing.json"]);
    place.expect(2, &["explain", "wrong.toml"]);
    place.expect(2, &["run", "wrong.toml", "--seeds", "0"]);
    place.write("short.toml", SHORT);
    place.expect(2, &["run", "short.toml", "--twice", "--trace", "t.jsonl"]);
    place.write("other.toml", &SHORT.replace("count = 2", "count = 3"));
    let alike = place.expect(2, &["run", "short.toml", "other.toml"]).err;
    assert!(alike.contains("short.toml and other.toml are both called \"short\""), "{alike}");
    let memory = SHORT.replace("count = 2", "count = 2\ndisk = { kind = \"memory\" }");
    let full = "\n[[fault]]\nkind = \"disk-full\"\nat = \"2s\"\nfor = \"1s\"\n";
    place.write("memory.toml", &memory.replace("\n[expect]", &format!("{full}\n[expect]")));
    let printed = place.expect(8, &["lint", "memory.toml"]).out;
    assert!(printed.contains("this fault can never fire: these nodes have no disk"), "{printed}");
}

#[test]
fn a_scenario_can_be_created_listed_and_extended() {
    let place = Place::new("begun");
    place.expect(0, &["new", "mine.toml"]);
    place.expect(2, &["new", "mine.toml"]);
    place.expect(0, &["lint", "mine.toml"]);
    let listed = place.expect(0, &["list"]).out;
    for shipped in SHIPPED {
        assert!(listed.contains(&format!("{}  (", shipped.name)), "{}", shipped.name);
        assert!(Path::new(shipped.name).extension().is_none());
    }
    let own = "extends = \"short.toml\"\nname = \"own\"\nduration = \"5s\"\n\n[[group]]\nname = \"node\"\ncount = 3\n";
    place.write("short.toml", SHORT);
    place.write("own.toml", own);
    let ran = place.expect(0, &["run", "own.toml"]).out;
    assert!(ran.contains("  own  seed 1  ") || ran.contains("HELD  own  seed 1"), "{ran}");
}

#[test]
fn a_drill_is_sent_to_real_processes() {
    let place = Place::new("drill");
    assert!(place.expect(0, &["lint", "runbook-drill"]).out.contains("with `starling-sim processes`"));
    assert!(
        place.expect(2, &["run", "runbook-drill"]).err.contains("next: starling-sim processes runbook-drill")
    );
    place.write(
        "up.toml",
        "extends = 'runbook-drill'\naction = [{ kind = 'upgrade', on = 'hub', at = '1s' }]",
    );
    assert!(place.expect(2, &["processes", "up.toml"]).err.contains("with --old-binary"));
    place.write("short.toml", SHORT);
    assert!(
        place.expect(2, &["processes", "short.toml", "--old-binary", "old"]).err.contains("needs a drill")
    );
}

#[test]
fn a_revocation_is_in_the_summary_and_the_report_and_invariants_are_in_order() {
    let place = Place::new("revoked");
    let short = SHORT.replace("count = 2", "count = 3");
    place.write("short.toml", &format!("{short}[[revoke]]\nat = '7s'\nby = 'node-0'\nmember = 'node-2'"));
    let summary = place.expect(0, &["run", "short.toml", "--report"]).out;
    assert!(summary.contains("action    7 s: revoke node-2 at node-0\n"), "{summary}");
    assert!(place.read("starling-runs/short-1.html").contains(">revoked</text>"));
    let run: Value = serde_json::from_str(&place.read("starling-runs/short-1.json")).expect("JSON");
    let properties = run["properties"].as_array().expect("a list");
    assert!(properties.iter().map(|property| property["number"].as_u64()).is_sorted());
}

#[test]
fn a_failing_run_shrinks_to_the_fault_and_the_nodes_that_matter() {
    let place = Place::new("shrink");
    let noise =
        "[random]\nfaults = 4\nkinds = ['clock-step', 'duplicate']\n[workload]\ndocuments = 2\nrate = 4\n";
    let text = SHORT.replace("count = 2", "count = 5") + "propagation_p99_max = '2s'\n" + noise;
    place.write("short.toml", &text);
    place.expect(8, &["run", "short.toml", "--seed", "3"]);
    let shrink = ["shrink", "starling-runs/short-3.json"];
    let file = place.expect(0, &shrink).out;
    let small = starling_simulations::scenario::load(&place.0.join(file.trim())).expect("it loads").scenario;
    let kinds: Vec<&str> = small.faults.iter().map(|fault| fault.kind.name()).collect();
    assert_eq!((small.nodes().len(), kinds, small.random, small.seed), (2, vec!["partition"], None, 3));
    assert!(place.expect(8, &["run", file.trim()]).out.contains("propagation_p99_max at most 2s, measured"));
    assert!(place.expect(2, &shrink).err.contains("already exists"));

    let limited = place
        .expect(0, &[&shrink[..], &["--out", "few.toml", "--runs-max", "2", "--output", "json"]].concat());
    let limited: Value = serde_json::from_str(&limited.out).expect("JSON");
    assert_eq!((&limited["runs"], &limited["minimal"]), (&2.into(), &false.into()));
    place.expect(8, &["run", "few.toml"]);
}

#[test]
fn a_run_that_held_or_does_not_reproduce_is_not_shrunk() {
    let place = Place::new("unshrunk");
    place.write("short.toml", SHORT);
    place.expect(0, &["run", "short.toml", "--out", "."]);
    assert!(place.expect(2, &["shrink", "short-1.json"]).err.contains("nothing to shrink"));
    let violated = r#""violations": [{"name": "liveness", "at_us": 1, "words": ""}]"#;
    place.write("other.json", &place.read("short-1.json").replace(r#""violations": []"#, violated));
    assert!(place.expect(1, &["shrink", "other.json"]).err.contains("does not reproduce liveness"));
    assert!(!place.0.join("other.min.toml").exists());
}
