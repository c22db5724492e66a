//! Snapshots of the main screens at 80 columns, for a healthy and a partitioned fleet, and the commands that they suggest.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::manual::inspecting::{Shown, shown};
use crate::simulation::lab::Home;
use crate::support::expected_output::Hashes;
use crate::support::spaces::node_with_shop;
use crate::support::terminal::on_terminal;
use crate::support::{run, run_with_input, until};

const COLUMNS: u16 = 80;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the commands of a snapshot on the node in `data`.
fn assert_screens(snapshot: &str, data: &Path, hashes: &mut Hashes) {
    let mut differences = String::new();
    for Shown { command, output } in shown(&format!("```\n{snapshot}```")) {
        let words = Vec::from_iter(command.split(' ').skip(1).map(|word| hashes.translated(word)));
        let printed =
            on_terminal(&Vec::from_iter(words.iter().map(String::as_str)), COLUMNS, data, data).stdout;
        let is_too_wide = printed.lines().any(|line| line.chars().count() > COLUMNS.into());
        let printed = printed.replace(env!("CARGO_PKG_VERSION"), "VERSION");
        let compared = hashes.compare(&output, &printed);
        if compared.is_err() || is_too_wide {
            differences += &format!("$ {command}\n{printed}: {compared:?}\n\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn the_screens_of_a_healthy_a_partitioned_and_a_healed_fleet() {
    let home = Home::new();
    let mut hashes = Hashes::default();
    let lab = home.lab("up --output json", 0).json();
    let data = PathBuf::from(lab["nodes"][0]["data_dir"].as_str().expect("a directory"));
    let count =
        |state: &str| home.lab(&format!("on east-0 members --state {state}"), 0).stdout.lines().count();
    let is_measured = || {
        let members = home.lab("on east-0 members --output json", 0).json();
        members["items"].as_array().expect("a list").iter().filter(|it| it["round_trip_ms"].is_u64()).count()
            == 4
    };
    until("every member is measured", TIMEOUT, is_measured);
    assert_screens(include_str!("screens/healthy.txt"), &data, &mut hashes);

    home.lab("cut east west", 0);
    // The west makes more changes, but the east writes the colour later, and so wins the conflict.
    home.lab("on west-0 set config/web /replicas 7", 0);
    home.lab(r#"on west-0 set config/web /colour "red""#, 0);
    until("the west is away", TIMEOUT, || count("away") == 2);
    assert_screens(include_str!("screens/partitioned.txt"), &data, &mut hashes);

    home.lab("heal", 0);
    let written = home
        .lab("on east-0 put b {} --confirm-from west-0 --confirm-from *-1 --timeout 1m --output json", 0)
        .json();
    let holders = written["confirmed"]["holders"].as_array().expect("a list");
    assert!(holders.iter().any(|holder| holder["name"] == "west-0"), "{written}");
    home.lab("wait", 0);
    until("every member is back", TIMEOUT, || count("alive") == 4 && is_measured());
    until("the heartbeats report the last write", TIMEOUT, || {
        !on_terminal(&["status"], COLUMNS, &data, &data).stdout.contains("not in sync")
    });
    assert_screens(include_str!("screens/healed.txt"), &data, &mut hashes);
    let history = home.lab("on east-0 history config/web --graph", 0).stdout;
    let lost = history.split('*').filter(|change| change.contains("lost: "));
    assert!(matches!(Vec::from_iter(lost)[..], [change] if change.contains("\"red\"")), "{history}");
    assert!(history.matches("concurrent\n").count() == 3 && history.contains("├─╯"), "{history}");
    home.lab("on east-0 resolve config/web /colour", 0);
    let newest = home.lab("on east-0 history config/web --graph --limit 2", 0).stdout;
    assert_eq!(newest.matches("concurrent\n").count(), 1, "{newest}");
}

#[test]
fn the_history_of_several_documents_is_in_time_order_and_a_straight_line_has_no_mark() {
    let (directory, node) = node_with_shop("harbour");
    let history =
        |words: &[&str]| on_terminal(words, COLUMNS, directory.path(), &node.directory).expect(0).stdout;
    let second = || jiff::Timestamp::now().as_second();
    // A deletion with a message rests on a change that is not listed.
    for write in ["put a {\"n\":1}", "put b {\"n\":2}", "rm a -m gone"] {
        node.run(&Vec::from_iter(write.split(' '))).expect(0);
        let written = second();
        until("the next second begins", TIMEOUT, || second() > written);
    }
    let all = history(&["history"]);
    let documents =
        all.lines().filter(|line| !line.starts_with(' ')).filter_map(|line| line.split("  ").nth(1));
    assert_eq!(Vec::from_iter(documents), ["a", "b", "a"], "{all}");
    assert!(!all.contains("concurrent") && !history(&["history", "a"]).contains("concurrent"), "{all}");
    assert_eq!(node.run(&["diff", "a"]).expect(0).stdout, "- /n  1\n");
    assert_eq!(node.run(&["diff", "b"]).expect(0).stdout, "+ /n  2\n");
}

#[test]
fn a_short_hash_is_a_precondition_and_a_base() {
    let (_directory, node) = node_with_shop("harbour");
    let first = node.run(&["put", "a", r#"{"x":1,"y":1}"#]).expect(0).line()[..12].to_owned();
    node.run(&["set", "a", "/x", "2", "--if-heads", &first]).expect(0);
    for stale in [first.as_str(), "abcd1234"] {
        node.run(&["set", "a", "/x", "3", "--if-heads", stale]).expect(5);
        node.run(&["rm", "a", "--if-heads", stale]).expect(5);
    }
    node.run(&["put", "a", r#"{"x":1,"y":2}"#, "--base", &first]).expect(0);
    assert_eq!(node.run(&["get", "a"]).json(), json!({ "x": 2, "y": 2 }));
}

#[test]
fn a_confirmation_from_nobody_is_refused_before_the_write() {
    let (_directory, node) = node_with_shop("west-0");
    for write in [&["put", "a", "{}"][..], &["batch", "-"]] {
        let command = node.command(&[write, &["--confirm-from", "west-*"]].concat());
        run_with_input(command, r#"{"op":"put","doc":"a","value":{}}"#).expect(3);
    }
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "");
}

#[test]
fn a_suggested_command_works_as_printed_and_runs_nothing_else() {
    let (directory, node) = node_with_shop("harbour");
    node.run(&["space", "create", "my shop"]).expect(0);
    let name = "-it's `touch ran` $(touch ran)";
    let mut edit = node.command(&["--space", "my shop", "--output", "json", "edit", "--", name]);
    edit.env("VISUAL", r#"printf '{"n":1}' >"$1"; false"#).env("TMPDIR", directory.path());
    let failure = run_with_input(edit, "").expect(1).failure();
    let suggested =
        failure["next"].as_str().and_then(|next| next.split_once("`starling")?.1.strip_suffix('`'));
    let mut shell = Command::new("sh");
    shell
        .arg("-c")
        .arg(format!("\"$0\"{}", suggested.expect("a command")))
        .arg(env!("CARGO_BIN_EXE_starling"));
    shell.current_dir(directory.path()).env("STARLING_DATA_DIR", &node.directory);
    run_with_input(shell, "").expect(0);
    let value: Value = node.run(&["--space", "my shop", "get", "--", name]).expect(0).json();
    assert_eq!((value, fs::exists(directory.path().join("ran")).ok()), (json!({ "n": 1 }), Some(false)));
}

#[test]
fn without_a_command_the_overview_is_a_usage_error() {
    let overview = run(["-h"]).expect(0).stdout;
    assert!(overview.contains("\n  status ") && !overview.contains("\n  splice "), "{overview}");
    for words in [&[][..], &["--space", "shop"]] {
        assert_eq!(run(words).expect(2).stderr, overview);
    }
}
