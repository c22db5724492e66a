//! Data directories that were copied or rolled back.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::support::spaces::founder;
use crate::support::{Node, until};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn two_running_copies_raise_a_warning_that_fails_the_check() {
    let directory = tempfile::tempdir().unwrap();
    let (one, two) = pair(directory.path());
    let copies = [two.directory.clone(), directory.path().join("copy")];
    two.kill();
    copy_node(&copies[0], &copies[1]);
    let _running = copies.map(|copy| Node::start(&copy, &[]));
    until("the peer warns", TIMEOUT, || one.run(&["status"]).stdout.contains("same-identity"));
    let check = one.run(&["--space", "shop", "status", "--check"]).expect(8);
    assert!(check.stdout.contains("same-identity\t"), "{check:?}");
}

fn copy_node(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in ["identity.pem", "store.redb"] {
        std::fs::copy(from.join(file), to.join(file)).unwrap();
    }
}

#[test]
fn a_rolled_back_node_refuses_positions_from_its_lost_future() {
    let directory = tempfile::tempdir().unwrap();
    let [live, snapshot] = ["live", "snapshot"].map(|name| directory.path().join(name));
    let put = |node: &Node, name: &str| {
        let written = node.run(&["--output", "json", "put", name, "{}"]).expect(0).json();
        written["position"].as_str().unwrap().to_owned()
    };
    let node = founder(&live);
    let [first, second] = ["a", "b"].map(|name| put(&node, name));
    node.kill();
    copy_node(&live, &snapshot);
    let lost = put(&Node::start(&live, &[]), "lost");

    let node = Node::start(&snapshot, &[]);
    let [third, ..] = ["c", "d", "e", "f"].map(|name| put(&node, name));
    node.run(&["watch", "--since", &lost]).expect(3);
    let mut watch = node.command(&["watch", "--since", &first]).stdout(Stdio::piped()).spawn().unwrap();
    let lines: Vec<_> =
        BufReader::new(watch.stdout.take().unwrap()).lines().take(2).map(Result::unwrap).collect();
    watch.kill().unwrap();
    watch.wait().unwrap();
    let positions: Vec<_> = lines.iter().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(positions, [second, third]);
}

/// A founder and one other member.
fn pair(directory: &Path) -> (Node, Node) {
    let one = founder(&directory.join("one"));
    let two = Node::start(&directory.join("two"), &["--name", "two"]);
    two.run(&["join", one.run(&["invite", "--role", "writer"]).expect(0).line()]).expect(0);
    one.run(&["put", "a", "{}", "--confirm", "1", "--timeout", "60s"]).expect(0);
    (one, two)
}
