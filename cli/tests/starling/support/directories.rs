//! Stops a node, and runs commands on its directory.

use std::path::Path;
use std::time::Duration;

use super::{Node, Ran, run};

pub fn on(directory: &Path, args: &[&str]) -> Ran {
    let directory = directory.display().to_string();
    run([&["--data-dir", &directory][..], args].concat())
}

pub fn stop(mut node: Node) {
    terminate(node.process().id());
    let status = crate::support::wait_for(node.process(), Duration::from_secs(20)).expect("it stops");
    assert!(status.success(), "{}", node.log());
}

/// Sends SIGTERM with `kill`.
fn terminate(id: u32) {
    let sent = std::process::Command::new("kill").arg(id.to_string()).status().expect("kill runs");
    assert!(sent.success());
}
