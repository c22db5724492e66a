//! The compatibility gate: what a release stored still opens, and what it offered is still there.
//!
//! `cli/tests/fixtures/README.md` describes the recordings.

mod administered;
mod contents;
mod decided;
mod deployed;
mod levels;
mod nodes;
mod pruned;
mod record;
mod returned;
mod schemas;
mod surface;
mod sync_record;
mod winning;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Node, run, run_with_input};

/// The recorded releases, oldest first.
const RELEASES: [&str; 8] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"];

/// A private copy of each release's recording.
fn releases() -> impl Iterator<Item = TempDir> {
    RELEASES.into_iter().map(unpack)
}

fn releases_since(first: &'static str) -> impl Iterator<Item = TempDir> {
    RELEASES.into_iter().skip_while(move |version| *version != first).map(unpack)
}

fn unpack(version: &str) -> TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/{version}.tar.gz"));
    let copy = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("--no-same-owner").arg("-xzf").arg(archive).arg("-C").arg(copy.path());
    run_with_input(tar, "").expect(0);
    copy
}

fn file(directory: impl AsRef<Path>, name: &str) -> String {
    directory.as_ref().join(name).display().to_string()
}

fn json(directory: impl AsRef<Path>, name: &str) -> Value {
    let path = file(directory, name);
    serde_json::from_slice(&fs::read(&path).expect(&path)).expect(&path)
}

fn published_schemas() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/schemas")
}

/// Starts a node on a recorded store, compares it with the recorded answers, and writes on top of it.
fn assert_opens_whole(recording: &Path, store: &str, answers: &str) {
    let node = Node::start(&recording.join(store), &["--name", "shore"]);
    contents::assert_same(&node.directory, &json(recording, answers));
    node.run(&["inc", "values", "/counter", "1"]).expect(0);
    assert_eq!(node.run(&["get", "values", "/counter"]).json()["$counter"], 8);
    node.run(&["verify"]).expect(0);
}

fn assert_simulation_opens(recording: &Path, scenario: &str, saved_run: &str) {
    run(["sim", "run", &file(recording, scenario), "--out", &file(recording, "runs")]).expect(0);
    let saved = file(recording, saved_run);
    let page = file(recording, "run.html");
    run(["sim", "explain", &saved]).expect(0);
    run(["sim", "report", &saved, "--out", &page]).expect(0);
    let hash = json(recording, saved_run)["trace_hash"].as_str().unwrap().to_owned();
    assert!(fs::read_to_string(page).unwrap().contains(&hash[..8]));
}

#[test]
fn a_stopped_store_opens_whole() {
    for release in releases() {
        run(["--data-dir", &file(&release, "stopped"), "verify"]).expect(0);
        assert_opens_whole(release.path(), "stopped", "stopped.json");
    }
}

#[test]
fn a_killed_store_replays_its_wal() {
    for release in releases() {
        assert_opens_whole(release.path(), "killed", "killed.json");
    }
}

#[test]
fn a_backup_restores_whole() {
    for release in releases() {
        run(["--data-dir", &file(&release, "restored"), "restore", &file(&release, "backup")]).expect(0);
        assert_opens_whole(release.path(), "restored", "stopped.json");
    }
}

#[test]
fn a_ticket_admits_a_new_node_that_receives_the_stored_history() {
    for release in releases() {
        let founder = Node::start(&release.path().join("stopped"), &[]);
        let status = founder.run(&["--output", "json", "status"]).expect(0).json();
        let node =
            Node::start(&release.path().join("new"), &["--join", status["listen"][0].as_str().unwrap()]);
        let ticket = fs::read_to_string(file(&release, "ticket")).unwrap();
        run_with_input(node.command(&["join", "-"]), &ticket).expect(0);
        founder.run(&["wait", "--nodes", "2"]).expect(0);
        assert_eq!(node.run(&["export"]).expect(0).json(), founder.run(&["export"]).expect(0).json());
    }
}

#[test]
fn stored_winning_writes_still_win() {
    let recording = unpack("winning-writes");
    let node = Node::start(&recording.path().join("east"), &["--name", "east"]);
    for name in ["pruned", "whole"] {
        // A write replaces the stored value with one that is built from the history.
        node.run(&["set", name, "/other", "1"]).expect(0);
        assert_eq!(node.run(&["get", name, "/n"]).expect(0).line(), "0");
        assert!(
            node.run(&["conflicts", name, "--allow-stale"]).expect(0).stdout.contains("shown\t0\twest\twins")
        );
    }
}

#[test]
fn a_config_file_means_the_same() {
    for release in releases() {
        let now = record::config(release.path());
        for (key, value) in json(&release, "config.json").as_object().unwrap() {
            assert_eq!(&now[key], value, "{key}");
        }
    }
}

#[test]
fn scenarios_and_a_saved_run_open() {
    for release in releases() {
        run(["sim", "lint", &file(&release, "every-fault.toml")]).expect(0);
        for name in [
            "spaces.toml",
            "retention.toml",
            "drill.toml",
            "rounds.toml",
            "own-data.toml",
            "secret.toml",
            "busy.toml",
            "busy-drill.toml",
            "keepers-drill.toml",
            "commands.toml",
        ] {
            if release.path().join(name).exists() {
                run(["sim", "lint", &file(&release, name)]).expect(0);
            }
        }
        assert_simulation_opens(release.path(), "scenario.toml", "run.json");
    }
}

#[test]
fn scenarios_with_a_revocation_or_a_fork_and_their_saved_runs_open() {
    for release in releases_since("0.2.0") {
        assert_simulation_opens(release.path(), "revocation.toml", "revocation-run.json");
        assert_simulation_opens(release.path(), "fork.toml", "fork-run.json");
    }
}

#[test]
fn a_scenario_with_its_own_data_and_its_saved_run_open() {
    for release in releases_since("0.4.0") {
        assert_simulation_opens(release.path(), "own-data.toml", "own-data-run.json");
    }
}

#[test]
fn a_scenario_with_a_winning_write_and_windowed_assertions_and_its_saved_run_open() {
    for release in releases_since("0.7.0") {
        assert_simulation_opens(release.path(), "assertions.toml", "assertions-run.json");
    }
}

#[test]
fn no_command_flag_route_metric_or_output_member_is_gone_or_narrowed() {
    let (_directory, node) = crate::support::spaces::node_with_shop("one");
    let commands = surface::commands();
    let openapi = surface::openapi(&node);
    for release in releases() {
        let mut breaks = surface::breaks(&json(&release, "commands.json"), &commands);
        breaks.extend(schemas::api_breaks(&json(&release, "openapi.json"), &openapi));
        breaks.extend(contents::lost("metrics", &json(&release, "metrics.json"), &surface::metrics()));
        for (name, old) in json(&release, "schemas.json").as_object().unwrap() {
            breaks.extend(schemas::file_breaks(name, old, &json(published_schemas(), name)));
        }
        assert!(breaks.is_empty(), "{}", breaks.join("\n"));
    }
}

#[test]
fn a_new_recording_opens_whole() {
    let recording = tempfile::tempdir().unwrap();
    record::record(recording.path());
    // The checks change the stores, so the archive is made before them and kept only if they pass.
    let archive = tempfile::NamedTempFile::new().unwrap();
    let destination = std::env::var_os("STARLING_TEST_RECORD");
    if destination.is_some() {
        let mut tar = Command::new("tar");
        tar.arg("-czf").arg(archive.path()).arg("-C").arg(recording.path()).arg(".");
        run_with_input(tar, "").expect(0);
    }
    assert_opens_whole(recording.path(), "killed", "killed.json");
    administered::assert_all(recording.path(), "stopped");
    pruned::assert_all(recording.path());
    returned::assert_all(recording.path());
    decided::assert_all(recording.path());
    deployed::assert_all(recording.path());
    winning::assert_all(recording.path());
    sync_record::assert_all(recording.path());
    if let Some(destination) = destination {
        fs::write(destination, fs::read(archive).unwrap()).unwrap();
    }
}
