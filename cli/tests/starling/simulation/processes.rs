//! Tests `sim processes`: scenarios on real nodes, and their cleanup.

use std::fs;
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

pub(crate) fn is_clean(directory: &Path) -> bool {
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

#[test]
fn real_processes_load_a_scenarios_own_data_and_fail_its_assertion() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenario = r#"version = 1
        name = "own"
        duration = "7s"
        drain = "8s"
        group = [{ name = "a", count = 1 }, { name = "b", count = 1 }]
        fault = [{ kind = "partition", shape = "halves", sides = ["a", "b"], at = "0s", for = "6s" }]
        data = [{ json = '{"tea": {"n": {"$counter": 1}}, "old": {}}' }]
        write = [{ at = "1s", op = { op = "increment", doc = "tea", pointer = "/n", by = -1 }, if = "@.n > 0" },
                 { at = "1s", op = { op = "set", doc = "tea", pointer = "/by", value = "{node}" } },
                 { on = "a", at = "1s", op = { op = "delete", doc = "old" }, confirm_from = "b", confirmed = false, confirm_timeout = "100ms" }]
        assert = [{ name = "never negative", prefix = "tea", holds = "@.n >= 0" },
                  { name = "kept", prefix = "old", on = "b", from = "14s", count_min = 1 }]"#;
    std::fs::write(directory.path().join("own.toml"), scenario).expect("a file");
    let mut command = crate::support::starling(["sim", "processes", "own.toml", "--output", "json"]);
    let output = command.current_dir(&directory).output().expect("it starts");
    let runs: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let run = &runs["runs"][0];
    let data = &runs["runs"][0]["data"];
    assert_eq!(
        (output.status.code(), &run["violations"][0]["name"]),
        (Some(8), &"assertion \"never negative\"".into())
    );
    assert_eq!(
        [&data["assertions"][1]["failure"]["value"], &run["expectations"][1]["measured"]],
        ["0", "0 of 1"]
    );
    assert_eq!(
        [&run["writes"]["acknowledged"], &data["documents_total"], &data["conflicts_total"]],
        [5, 1, 1],
        "{data}"
    );
}
