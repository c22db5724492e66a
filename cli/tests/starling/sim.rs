//! Tests `sim processes`: scenarios and drills on real nodes, and their cleanup.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::{run, run_with_input, starling, until};

const STAR: &str = "
version = 1
name = 'star'
summary = 'Two shops behind NAT.'
learn = 'They depend on the hub.'
duration = '8s'
drain = '12s'
group = [{ name = 'hub', count = 1 }, { name = 'shop', count = 2, nat = true }]
network.latency = { distribution = 'constant', mean = '20ms' }
workload = { rate = 6, documents = 2, retries = 0.2, mix = { map = 1, list = 1, text = 1, counter = 1 } }
expect = { no_lost_writes = true, false_offences_max = 0 }
";

/// The command for the star with these faults. Its temporary files go to `directory/tmp`.
fn processes(directory: &Path, faults: &str) -> Command {
    fs::write(directory.join("star.toml"), format!("{STAR}fault = [{faults}]")).expect("a file");
    fs::create_dir(directory.join("tmp")).expect("a directory");
    let mut command = starling(["sim", "processes", "star.toml", "--report", "--output", "json"]);
    command.current_dir(directory).env("TMPDIR", directory.join("tmp"));
    command
}

/// The status of every process whose command line names `directory`.
fn statuses(directory: &Path) -> Vec<String> {
    let all = fs::read_dir("/proc").expect("Linux").flatten().map(|entry| entry.path());
    let ours = all.filter(|process| {
        fs::read_to_string(process.join("cmdline"))
            .is_ok_and(|line| line.contains(&*directory.to_string_lossy()))
    });
    ours.filter_map(|process| fs::read_to_string(process.join("status")).ok()).collect()
}

fn is_clean(directory: &Path) -> bool {
    statuses(directory).is_empty() && fs::read_dir(directory.join("tmp")).expect("it exists").next().is_none()
}

#[test]
fn faults_and_nat_take_effect_on_real_nodes() {
    let directory = tempfile::tempdir().expect("a directory");
    let faults = "{ kind = 'partition', shape = 'isolate', sides = ['hub'], at = '0s', for = '4s' },
        { kind = 'pause', on = 'hub', at = '5s', for = '1s' },
        { kind = 'crash', on = 'shop-0', at = '6s', for = '1s' },
        { kind = 'restart', on = 'shop-1', at = '6s', for = '1s' }";
    let record = &run_with_input(processes(directory.path(), faults), "").expect(0).json()["runs"][0];
    assert!(is_clean(directory.path()));
    assert_eq!([0, 1, 2].map(|node| record["nodes"][node]["starts"].clone()), [1, 2, 2]);
    let late = record["missed"].as_array().expect("a list").iter();
    let early: Vec<_> = late.filter(|write| write["since_us"].as_u64() < Some(4_000_000)).collect();
    assert!(early.iter().any(|write| write["author"] != 0 && write["node"] != 0), "shops need the hub");
    assert!(early.iter().all(|write| write["until_us"].as_u64() >= Some(4_000_000)), "{early:?}");

    let saved = directory.path().join("starling-runs/star-processes-1.json");
    assert!(
        fs::read_to_string(saved.with_extension("html")).expect("a report").contains("on real processes")
    );
    assert!(run(["sim", "replay", &saved.to_string_lossy()]).expect(2).stderr.contains("no trace to replay"));
}

#[test]
fn a_killed_run_leaves_nothing_behind_even_with_a_node_paused() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command =
        processes(directory.path(), "{ kind = 'pause', on = 'hub', at = '0s', until = 'healed' }");
    let mut runner = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    let timeout = Duration::from_secs(60);
    until("a node is paused", timeout, || {
        statuses(directory.path()).iter().any(|status| status.contains("T (stopped)"))
    });
    runner.kill().expect("it runs");
    runner.wait().expect("it ends");
    until("processes and files are gone", timeout, || is_clean(directory.path()));
}

#[test]
fn what_cannot_be_injected_is_refused_by_name() {
    let refused = run(["sim", "processes", "clock-skew"]).expect(2).stderr;
    assert!(
        refused.contains("fault clock-drift, fault clock-offset, fault clock-step, group.clock"),
        "{refused}"
    );
}

/// Runs the runbook drill with these keys replaced, in `directory`. Asserts its exit code and returns its output.
fn drill(directory: &Path, keys: &str, options: &[&str], code: i32) -> String {
    fs::write(directory.join("drill.toml"), format!("extends = 'runbook-drill'\n{keys}")).expect("a file");
    fs::create_dir(directory.join("tmp")).expect("a directory");
    let mut command = starling(["sim", "processes", "drill.toml", "--logs", "logs"]);
    command.args(options).current_dir(directory).env("TMPDIR", directory.join("tmp"));
    // Not `run_with_input`: a failing drill can take longer than its timeout, and limits its own waits.
    let output = command.output().expect("it starts");
    assert!(is_clean(directory));
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert_eq!(output.status.code(), Some(code), "{stdout}{stderr}");
    stdout
}

#[test]
fn the_runbook_drill_holds() {
    let directory = tempfile::tempdir().expect("a directory");
    let summary = drill(directory.path(), "", &[], 0);
    for action in ["revoke shop-1 at office-0", "replace hub-0", "restore office-0, then rotate its key"] {
        assert!(summary.contains(action), "{summary}");
    }
    for invariant in ["confirmed-writes", "hidden-silently", "stale-view", "removed-keys"] {
        assert!(!summary.contains(invariant), "{invariant} was not checked: {summary}");
    }
    let commands = fs::read_to_string(directory.path().join("logs/operator.log")).expect("a log");
    assert!(commands.contains("--allow-stale"), "the first rotation is refused: {commands}");
}

#[test]
fn a_drill_catches_a_program_that_rotates_a_stale_store() {
    let directory = tempfile::tempdir().expect("a directory");
    let (real, careless) = (env!("CARGO_BIN_EXE_starling"), directory.path().join("careless"));
    let script =
        format!("#!/bin/sh\n[ \"$4\" = rotate ] && set -- \"$@\" --allow-stale\nexec '{real}' \"$@\"\n");
    fs::write(&careless, script).expect("a file");
    fs::set_permissions(&careless, fs::Permissions::from_mode(0o755)).expect("a mode");
    let keys = "group = [{ name = 'shop', count = 1 }]
        workload.documents = 1
        action = [{ kind = 'copy', on = 'shop', at = '0s' }, { kind = 'upgrade', on = 'shop', at = '7s' },
                  { kind = 'roll-back', on = 'shop', rotate = true, at = '7s' }]";
    let options = ["--old-binary", real, "--binary", "./careless", "--output", "json"];
    let json: serde_json::Value = drill(directory.path(), keys, &options, 8).parse().expect("JSON");
    let record = &json["runs"][0];
    let violations = record["violations"].as_array().expect("a list");
    assert_eq!(
        (&violations[0]["name"], &violations[0]["node"]),
        (&"no-action-on-stale-view".into(), &2.into())
    );
    assert!(violations.iter().any(|found| found["name"] == "confirmed-writes-stay"), "{violations:?}");
    assert!(record["replay"].as_str().expect("text").contains("--seed 1 --binary ./careless --old-binary "));
}
