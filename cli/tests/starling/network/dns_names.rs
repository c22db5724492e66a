//! Tests that a peer is found by name after its address changes, without a restart.
//!
//! The node gets its own hosts file in a mount namespace, which needs root. Otherwise the test is skipped with a
//! message, unless `STARLING_TEST_REQUIRE` names `root`.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::skip::skip;
use crate::support::{Node, run, until};

const NAME: &str = "harbour.example";

/// Mounts the hosts file and execs the node. Arguments: program, hosts file, data directory, seed.
const NODE: &str = "mount --bind \"$1\" /etc/hosts && exec \"$0\" up --no-mdns --profile local --log-level debug \
                    --data-dir \"$2\" --join \"$3\"";

/// A child process, killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Rewrites the hosts file in place, so that the bind mount on `/etc/hosts` sees the change.
fn write_hosts(hosts: &Path, address: &str) {
    fs::write(hosts, format!("127.0.0.1 localhost\n{address} {NAME}\n")).expect("a hosts file");
}

#[test]
fn a_host_that_moved_is_found_again_by_its_name() {
    let can = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
    if !can.is_ok_and(|status| status.success()) {
        return skip("root", "a hosts file of its own needs it");
    }
    let directory = tempfile::tempdir().expect("a directory");
    let harbour = Node::start(&directory.path().join("harbour"), &["--name", "harbour"]);
    let listening = harbour.run(&["--output", "json", "status"]).expect(0).json()["listen"].clone();
    let listening = listening.as_array().expect("addresses").iter().filter_map(|address| address.as_str());
    let tcp = listening
        .filter_map(|address| address.strip_prefix("/ip4/127.0.0.1/"))
        .find(|rest| rest.starts_with("tcp/"));
    let seed = format!("/dns4/{NAME}/{}", tcp.expect("it listens by TCP"));

    let hosts = directory.path().join("hosts");
    let at = directory.path().join("ship");
    // Nothing listens on this loopback address.
    write_hosts(&hosts, "127.0.0.9");
    let log = directory.path().join("log");
    let out = fs::File::create(&log).expect("a log");
    let program = env!("CARGO_BIN_EXE_starling");
    let ship = Command::new("unshare")
        .args(["--mount", "sh", "-c", NODE, program])
        .args([&hosts, &at])
        .arg(&seed)
        .stdin(Stdio::null())
        .stdout(out.try_clone().expect("a handle"))
        .stderr(out)
        .spawn()
        .expect("unshare runs");
    let _ship = Running(ship);
    let read_log = || fs::read_to_string(&log).unwrap_or_default();
    until("the old address fails", Duration::from_secs(30), || {
        read_log().lines().any(|line| line.contains("dial_failed") && line.contains(NAME))
    });
    write_hosts(&hosts, "127.0.0.1");
    until("the new address is found", Duration::from_secs(60), || {
        let node = format!("unix:{}", at.join("api.sock").display());
        let ran = run(["--output", "json", "--node", &node, "status"]);
        ran.code == Some(0) && ran.json()["peers"] == 1
    });
}
