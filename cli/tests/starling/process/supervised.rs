//! Tests the behaviour that systemd and Kubernetes expect of a node.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;

use crate::support::spaces::node_with_shop;
use crate::support::{Node, run, starling, wait_for};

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
fn systemd_is_asked_for_the_time_of_a_long_drain() {
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let mut command = starling(["up", "--no-mdns", "--profile", "local", "--drain-timeout", "60s"]);
    command.env("NOTIFY_SOCKET", &path);
    crate::support::directories::stop(Node::launch(&home.path().join("data"), command).serving());
    for expected in ["READY=1\n", "EXTEND_TIMEOUT_USEC=70000000\n"] {
        let mut message = [0; 64];
        let length = systemd.recv(&mut message).expect("a notification");
        assert_eq!(&message[..length], expected.as_bytes());
    }
}

#[test]
fn a_host_that_has_met_nobody_is_alone_only_once_it_is_told_so() {
    for (seeds, exit) in [(&[][..], 0), (&[], 6), (&["--join", "/ip4/127.0.0.1/tcp/1"], 6)] {
        let home = tempfile::tempdir().expect("a directory");
        let out = home.path().display().to_string();
        run(["space", "init", "shop", "--out", &out]).expect(0);
        let secret = format!("{out}/bootstrap");
        let mut node = Node::start(&home.path().join("data"), &[&["--bootstrap", &secret], seeds].concat());
        if exit == 0 {
            node.run(&["dismiss", "not-synced"]).expect(0);
        }
        node.run(&["put", "sale", "{}", "--confirm", "all", "--timeout", "200ms"]).expect(exit);
        for wait in [&["wait"][..], &["wait", "--members", "*"]] {
            let ran = node.run(&[wait, &["--timeout", "200ms"]].concat()).expect(exit);
            assert_eq!(ran.stderr.contains("has not finished a sync"), exit != 0, "{}", ran.stderr);
        }
        Command::new("kill").arg(node.process().id().to_string()).status().expect("kill");
        assert!(wait_for(node.process(), Duration::from_secs(60)).expect("it stops").success());
        assert_eq!(node.log().contains("drain_unconfirmed"), exit != 0, "{}", node.log());
    }
}

#[test]
fn a_node_restarts_after_fs_group_widened_its_files() {
    let (directory, node) = node_with_shop("a");
    node.kill();
    for change in [&["-R", "g+rwX"][..], &["g+s"]] {
        assert!(Command::new("chmod").args(change).arg(directory.path()).status().expect("chmod").success());
    }
    crate::support::run(["--data-dir", directory.path().to_str().expect("UTF-8"), "id"]).expect(0);
    Node::start(directory.path(), &[]).run(&["put", "a", "{}"]).expect(0);
    for file in ["identity.pem", "store.redb"] {
        assert_eq!(directory.path().join(file).metadata().expect("a file").mode() & 0o777, 0o600, "{file}");
    }
}
