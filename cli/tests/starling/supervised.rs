//! Tests the behaviour that systemd and Kubernetes expect of a node.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use crate::node_with_shop;
use crate::support::{Node, starling};

#[test]
fn the_api_answers_once_systemd_is_notified() {
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let mut command = starling(["up", "--no-mdns", "--profile", "local"]);
    command.env("NOTIFY_SOCKET", path);
    let node = Node::launch(&home.path().join("data"), command);
    let mut message = [0; 64];
    let length = systemd.recv(&mut message).expect("a notification");
    assert_eq!(&message[..length], b"READY=1\n");
    node.run(&["space", "create", "shop"]).expect(0);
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
