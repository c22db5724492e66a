//! Tests a full disk and an exceeded quota: writes are rejected, reads continue, and writes recover automatically.
//!
//! The disk is a small tmpfs in a mount namespace, which needs root. Otherwise those tests are skipped with a message,
//! unless `STARLING_TEST_REQUIRE` names `root`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::membership::freshness::is_ready_at;
use crate::support::skip::skip;
use crate::support::{Node, Ran, run, run_with_input, starling, until};

/// Mounts the disk and execs the node. Arguments: program, data directory, socket.
const NODE: &str = "mount -t tmpfs -o size=32m none \"$1\" && exec \"$0\" up --no-mdns --profile local \
                    --listen /ip4/127.0.0.1/tcp/0 --data-dir \"$1\" --api-socket \"$2\"";
/// Size of the file that is deleted to free space: enough for redb and for the free space probe.
const FILLER_BYTES: usize = 6 * 1024 * 1024;
/// More than the disk holds.
const DOCUMENTS_MAX: usize = 300;

fn can_mount() -> bool {
    let can = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
    let can = can.is_ok_and(|status| status.success());
    if !can {
        skip("root", "a disk of its own needs it");
    }
    can
}

struct SmallDisk {
    process: Child,
    socket: PathBuf,
    filler: PathBuf,
    log: PathBuf,
}

impl SmallDisk {
    fn start(directory: &Path) -> Option<Self> {
        let disk = directory.join("disk");
        let socket = directory.join("api.sock");
        let log = directory.join("log");
        fs::create_dir(&disk).expect("a directory");
        if !can_mount() {
            return None;
        }
        let out = fs::File::create(&log).expect("a log");
        let program = env!("CARGO_BIN_EXE_starling");
        let process = Command::new("unshare")
            .args(["--mount", "sh", "-c", NODE, program])
            .args([&disk, &socket])
            .stdin(Stdio::null())
            .stdout(out.try_clone().expect("a handle"))
            .stderr(out)
            .spawn()
            .expect("unshare runs");
        // Reach the mount namespace through the process's root. The PID is the same after each exec.
        let inside = PathBuf::from(format!("/proc/{}/root{}", process.id(), disk.display()));
        Some(Self { process, socket, filler: inside.join("filler"), log })
    }

    fn run(&self, args: &[&str]) -> Ran {
        let node = format!("unix:{}", self.socket.display());
        run([&["--output", "json", "--node", &node][..], args].concat())
    }

    /// Writes documents until the disk is full. Returns the count and the rejected command.
    fn fill(&self) -> (usize, Ran) {
        let text = "x".repeat(150_000);
        for written in 0..DOCUMENTS_MAX {
            let body = format!("{{\"text\": \"{text}{written}\"}}");
            let mut command = starling(["--output", "json", "--node"]);
            command.arg(format!("unix:{}", self.socket.display())).args([
                "put",
                &format!("d/{written}"),
                "-",
            ]);
            let ran = run_with_input(command, &body);
            if ran.code != Some(0) {
                return (written, ran);
            }
        }
        panic!("the disk never filled up");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers_by_itself() {
    let directory = tempfile::tempdir().expect("a directory");
    let Some(node) = SmallDisk::start(directory.path()) else { return };
    let log = || fs::read_to_string(&node.log).unwrap_or_default();
    until("the node serves", Duration::from_secs(30), || {
        node.run(&["space", "create", "shop"]).code == Some(0)
    });
    fs::write(&node.filler, vec![1; FILLER_BYTES]).expect("room for the filler");
    assert!(is_ready_at(&node.socket));

    let (written, refused) = node.fill();
    assert!(!is_ready_at(&node.socket));
    let refused = refused.expect(9);
    assert_eq!(refused.failure()["code"], "storage-full", "{}", log());
    assert!(written > 5, "{}", log());

    for number in [0, written - 1] {
        let read = node.run(&["get", &format!("d/{number}"), "/text"]).expect(0);
        assert!(read.line().contains(&format!("x{number}\"")), "{number}");
    }
    let status = node.run(&["status"]).expect(0).json();
    let codes: Vec<_> =
        status["warnings"].as_array().expect("warnings").iter().map(|one| &one["code"]).collect();
    assert!(codes.iter().any(|code| *code == "no-room" || *code == "low-room"), "{status}");
    assert!(status["store"]["room"].as_u64().is_some_and(|free| free < 16 * 1024 * 1024), "{status}");
    assert!(status["store"]["grown"].as_u64().is_some_and(|grown| grown > 0), "{status}");

    fs::remove_file(&node.filler).expect("own file");
    until("writes work again", Duration::from_secs(30), || node.run(&["put", "after", "{}"]).code == Some(0));
    assert!(is_ready_at(&node.socket));
    node.run(&["get", &format!("d/{}", written - 1)]).expect(0);
    assert_eq!(node.run(&["verify"]).expect(0).json()["sound"], true);
}

#[test]
fn a_full_disk_allows_compaction_and_leaving_a_space() {
    let directory = tempfile::tempdir().expect("a directory");
    let Some(node) = SmallDisk::start(directory.path()) else { return };
    let log = || fs::read_to_string(&node.log).unwrap_or_default();
    until("the node serves", Duration::from_secs(30), || {
        node.run(&["space", "create", "shop"]).code == Some(0)
    });
    let (first, refused) = node.fill();
    refused.expect(9);
    node.run(&["compact"]).expect(0);
    node.run(&["space", "leave", "--yes", "--force"]).expect(0);
    until("a space can be made again", Duration::from_secs(30), || {
        node.run(&["space", "create", "next"]).code == Some(0)
    });
    node.run(&["put", "after", "{}"]).expect(0);
    // That is more than the WAL holds, so the store has reused the space.
    let (written, _) = node.fill();
    assert!(written > first / 2, "{written} documents after {first}");
    let faults = log().lines().filter(|line| line.contains("store_fault")).count();
    assert!(faults < 60, "{}", log());
}

#[test]
fn a_killed_node_can_be_read_and_backed_up_from_a_read_only_disk() {
    if !can_mount() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let node = Node::start(Path::new(&path("data")), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.run(&["put", "price", r#"{"eur":5}"#]).expect(0);
    node.kill();
    let read_only = |args: &[&str]| {
        let mut command = Command::new("unshare");
        let script = r#"mount --bind -o ro "$2" "$2" && exec "$0" "$@""#;
        command.args(["--mount", "sh", "-c", script, env!("CARGO_BIN_EXE_starling")]);
        command.args(["--data-dir", &path("data")]).args(args);
        run_with_input(command, "").expect(0)
    };
    assert_eq!(read_only(&["get", "price", "/eur"]).line(), "5");
    assert!(read_only(&["export"]).stdout.contains("price"));
    read_only(&["verify"]);
    read_only(&["backup", "--without-identity", &path("backup")]);
    run(["--data-dir", &path("restored"), "restore", &path("backup")]).expect(0);
    assert_eq!(run(["--data-dir", &path("restored"), "get", "price", "/eur"]).expect(0).line(), "5");
}

#[test]
fn a_space_past_its_quota_refuses_writes_and_catches_up_with_a_larger_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let a_at = directory.path().join("a");
    let b_at = directory.path().join("b");
    let a = Node::start(&a_at, &["--name", "a"]);
    a.run(&["space", "create", "shop"]).expect(0);
    let ticket = a.run(&["invite"]).expect(0).line().to_owned();
    let b = Node::start(&b_at, &["--name", "b", "--space-quota", "64KiB", "--join", &ticket]);
    until("b has joined", Duration::from_secs(30), || b.run(&["ls"]).code == Some(0));
    let text = "x".repeat(40_000);
    for number in 0..3 {
        a.run(&["put", &format!("d/{number}"), &format!("{{\"text\": \"{text}\"}}")]).expect(0);
        // While under the quota, wait for each document before writing the next.
        if number < 2 {
            until("it arrives", Duration::from_secs(30), || {
                b.run(&["get", &format!("d/{number}")]).code == Some(0)
            });
        }
    }
    let refused = b.run(&["put", "own", "{}"]).expect(9);
    assert!(refused.stderr.contains("--space-quota"), "{refused:?}");
    let status = b.run(&["status"]).expect(0);
    assert!(status.stdout.contains("space-full"), "{status:?}");
    b.run(&["get", "d/1", "/text"]).expect(0);
    b.run(&["get", "d/2"]).expect(3);
    let shown = b.run(&["space", "show"]).expect(0).stdout;
    assert!(shown.contains(" of 65536"), "{shown}");
    drop(b);
    let b = Node::start(&b_at, &["--name", "b", "--space-quota", "1GiB"]);
    until("b catches up", Duration::from_secs(30), || b.run(&["get", "d/2"]).code == Some(0));
    b.run(&["put", "own", "{}"]).expect(0);
}

#[test]
fn an_import_stops_at_the_quota_and_reports_its_progress() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--space-quota", "64KiB"]);
    node.run(&["space", "create", "shop"]).expect(0);
    let text = "x".repeat(200);
    let records = 2_000;
    let lines: String = (0..records).map(|id| format!("{{\"id\":{id},\"text\":\"{text}\"}}\n")).collect();
    let command = node.command(&["--output", "json", "import", "--key-field", "id", "-"]);
    let ran = run_with_input(command, &lines).expect(9);
    assert_eq!(ran.failure()["code"], "space-full");
    assert!(ran.stdout.lines().count() < records, "it went on: {}", ran.stderr);
    let kept = node.run(&["ls", "--count"]).expect(0);
    let reported = ran.failure()["what"].to_string();
    assert!(reported.contains(&format!("stopped after {} documents", kept.line())), "{reported}");
    node.run(&["rm", "--all", "--yes"]).expect(0);
    assert_eq!(node.run(&["ls", "--count"]).expect(0).line(), "0");
}
