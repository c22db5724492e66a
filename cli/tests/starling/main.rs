//! End-to-end tests of the built program, with and without real nodes.

mod support;

mod sim;
mod sites;
mod skip;

mod schema;

#[path = "../../../node/tests/node/hostile/member.rs"]
#[allow(dead_code, reason = "each test uses the part it needs")]
mod member;

mod bootstrap;
mod bundles;
mod certificates;
mod compare;
mod compat;
mod confirmations;
mod console;
mod containers;
mod crash;
mod demo;
mod deploying;
mod doctor;
mod documents;
mod drill;
mod edits;
mod entries;
mod erasing;
mod evidence;
mod examples;
mod export;
mod failover;
mod fleets;
mod following;
mod freshness;
mod group;
mod habits;
mod hooks;
mod host_files;
mod hosts;
mod import;
mod inspecting;
mod keep;
mod lab;
mod listing;
mod manual;
mod monitoring;
mod names;
mod nodes;
mod outages;
mod overdue;
mod past;
mod refusals;
mod remote;
mod repairing;
mod replacing;
mod restoring;
mod retention;
mod revoking;
mod round_trip;
mod routes;
mod runbooks;
mod running;
mod scale;
mod schemas;
mod screens;
mod sql;
mod stopped;
mod storage_full;
#[cfg(target_os = "linux")]
mod supervised;
mod sync;
mod targets;
mod terminal;
mod top;
mod transactions;
mod undoing;
mod usage;
mod views;
mod watched;
mod wins;

use support::Node;

/// A node that has joined the founder's space, and finished its first sync.
fn member_of(founder: &Node, name: &str) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", name]);
    node.run(&["join", "--wait", founder.run(&["invite"]).expect(0).line()]).expect(0);
    node.run(&["sql", "", "select 1"]).expect(0);
    support::until("its name is known", running::TIMEOUT, || founder.run(&["members"]).stdout.contains(name));
    (directory, node)
}

/// A node with one empty space, in a directory of its own.
fn node_with_shop(name: &str) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", name]);
    node.run(&["space", "create", "shop"]).expect(0);
    (directory, node)
}
