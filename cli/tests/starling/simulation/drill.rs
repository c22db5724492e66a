//! Tests the operator drills: that they hold, cover every command, and catch a faulty program.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::processes::is_clean;
use crate::support::{run, starling};

const REAL: &str = env!("CARGO_BIN_EXE_starling");

/// The commands that no drill needs to run, by reason.
const EXCEPTIONS: [(&str, &str); 6] = [
    (
        "only reads",
        "get, watch, sql, export, history, blame, diff, conflicts, status, members, top, ui, wait, charter, doctor, compare, \
         quarantine, forks, config show, config check, space list, space show, invite list, peers list, token list",
    ),
    ("needs no node", "version, completions, man, help"),
    ("runs its own nodes or spaces", "demo, sim, lab, bench"),
    ("is how the drill starts every host", "up"),
    (
        "changes only this node's connections, which the drill's proxies control",
        "peers add, peers remove, peers block, peers unblock",
    ),
    (
        "changes only this node's API access or log, and nothing that replicates",
        "token create, token revoke, log-level",
    ),
];

/// Two hubs and a shop, with an action for every command. The shop is isolated in three states.
const EVERY_COMMAND: &str = include_str!("drill.toml");

/// Writes the program `careless`, which runs a line of shell before the real one.
fn write_careless(directory: &Path, line: &str) {
    let careless = directory.join("careless");
    fs::write(&careless, format!("#!/bin/sh\n{line}\nexec '{REAL}' \"$@\"\n")).expect("a file");
    fs::set_permissions(&careless, fs::Permissions::from_mode(0o755)).expect("a mode");
}

/// The subcommands that the help of a command lists.
fn subcommands(command: &[&str]) -> Vec<String> {
    let help = run([command, &[if command.is_empty() { "--help" } else { "-h" }]].concat()).expect(0).stdout;
    let sections = help
        .split("\n\n")
        .filter(|section| section.lines().next().is_some_and(|line| line.ends_with("ommands:")));
    let rows = sections.flat_map(|section| section.lines().skip(1)).filter(|row| !row.starts_with("   "));
    rows.filter_map(|row| Some(row.split_whitespace().next()?.to_owned())).collect()
}

/// Runs a drill in `directory`. Asserts its exit code and returns its output.
fn drill(directory: &Path, scenario: &str, options: &[&str], code: i32) -> String {
    fs::write(directory.join("drill.toml"), scenario).expect("a file");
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
    let summary = drill(directory.path(), "extends = 'runbook-drill'", &[], 0);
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
    write_careless(directory.path(), r#"[ "$4" = rotate ] && set -- "$@" --allow-stale"#);
    let keys = "extends = 'runbook-drill'
        group = [{ name = 'shop', count = 1 }]
        workload.documents = 1
        action = [{ kind = 'copy', on = 'shop', at = '0s' }, { kind = 'upgrade', on = 'shop', at = '7s' },
                  { kind = 'roll-back', on = 'shop', rotate = true, at = '7s' }]";
    let options = ["--old-binary", REAL, "--binary", "./careless", "--shrink", "0", "--output", "json"];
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

#[test]
fn a_drill_runs_every_command_that_changes_data_membership_or_policy() {
    let directory = tempfile::tempdir().expect("a directory");
    let summary = drill(directory.path(), EVERY_COMMAND, &[], 0);
    for invariant in ["exact-counters", "no-resurrection", "erased-values", "followers-keep", "warnings-can"]
    {
        assert!(!summary.contains(invariant), "{invariant} was not checked: {summary}");
    }
    let log = fs::read_to_string(directory.path().join("logs/operator.log")).expect("a log");
    let has_run =
        |command: &str| [' ', '\n'].iter().any(|end| log.contains(&format!("$ starling {command}{end}")));
    let exceptions = Vec::from_iter(EXCEPTIONS.iter().flat_map(|(_, commands)| commands.split(", ")));
    let mut commands = Vec::new();
    for command in subcommands(&[]) {
        let below =
            if exceptions.contains(&command.as_str()) { Vec::new() } else { subcommands(&[&command]) };
        commands
            .extend(below.iter().filter(|below| *below != "help").map(|below| format!("{command} {below}")));
        commands.extend(below.is_empty().then_some(command));
    }
    let forgotten = Vec::from_iter(
        commands.iter().filter(|command| !has_run(command) && !exceptions.contains(&command.as_str())),
    );
    assert!(
        forgotten.is_empty(),
        "give the drill an action for {forgotten:?}, or add an exception with its reason"
    );
    let unknown =
        Vec::from_iter(exceptions.iter().filter(|name| !commands.iter().any(|command| command == *name)));
    assert!(unknown.is_empty(), "these exceptions are not commands: {unknown:?}");
}

#[test]
fn a_wrong_count_is_caught_and_shrunk_to_a_script() {
    let directory = tempfile::tempdir().expect("a directory");
    write_careless(directory.path(), &format!(r#"[ "$3" = inc ] && '{REAL}' "$@" >/dev/null"#));
    let keys = "extends = 'fleet-drill'
        rounds = 0
        group = [{ name = 'host', count = 2 }]
        action = [{ kind = 'splice', on = 'host-0', at = '0s' }, { kind = 'inc', on = 'host-1', at = '0s' }]";
    let summary = drill(directory.path(), keys, &["--binary", "./careless", "--shrink", "1"], 8);
    assert!(summary.contains("exact-counters"), "{summary}");
    let path = directory.path().join("starling-runs/fleet-drill-processes-1.sh");
    let script = fs::read_to_string(path).expect("a script");
    assert!(script.contains("\non host-1 inc data/0 /count ") && !script.contains(" splice "), "{script}");
    assert!(script.contains("\n# Violates exact-counters: "), "{script}");
}
