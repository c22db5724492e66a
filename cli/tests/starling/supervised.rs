//! Tests the behaviour that systemd and Kubernetes expect of a node.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;

use crate::node_with_shop;
use crate::support::{Node, starling};

#[test]
fn systemd_is_told_of_the_start_and_an_idle_node_feeds_its_watchdog() {
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("notify").display().to_string();
    for (variable, address) in [
        (path.clone(), SocketAddr::from_pathname(&path)),
        (format!("@{path}"), SocketAddr::from_abstract_name(&path)),
    ] {
        let systemd = UnixDatagram::bind_addr(&address.expect("an address")).expect("a socket");
        systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        let mut command = starling(["up", "--no-mdns", "--profile", "local"]);
        command.env("NOTIFY_SOCKET", &variable).env("WATCHDOG_USEC", "500000").env_remove("WATCHDOG_PID");
        let node = Node::launch(&home.path().join("data"), command);
        for expected in ["READY=1\n", "WATCHDOG=1\n", "WATCHDOG=1\n", "WATCHDOG=1\n"] {
            let mut message = [0; 64];
            let length = systemd.recv(&mut message).expect("a notification");
            assert_eq!(&message[..length], expected.as_bytes(), "{variable}");
            if expected.starts_with("READY") {
                node.run(&["space", "list"]).expect(0);
            }
        }
        node.kill();
    }
}

#[test]
fn a_node_restarts_after_fs_group_widened_its_files() {
    let (directory, node) = node_with_shop("a");
    node.kill();
    for change in [&["-R", "g+rwX"][..], &["g+s"]] {
        assert!(Command::new("chmod").args(change).arg(directory.path()).status().expect("chmod").success());
    }
    Node::start(directory.path(), &[]).run(&["put", "a", "{}"]).expect(0);
    for file in ["identity.pem", "store.redb"] {
        assert_eq!(directory.path().join(file).metadata().expect("a file").mode() & 0o777, 0o600, "{file}");
    }
}
