//! Documents that break a validation rule: which writes they accept, and where they are reported.

use crate::support::asking::{TIMEOUT, connected, key, until_equal};
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, Ran, until};

#[track_caller]
fn run(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

fn is_listed(node: &Node, name: &str) -> bool {
    run(node, "conflicts").expect(0).stderr.contains(&format!("{name:?} breaks the rule"))
}

/// The message of the warning `broken-rule`.
fn warning(node: &Node) -> Option<String> {
    let status = run(node, "status --output json").expect(0).json();
    let warning = status["warnings"].as_array()?.iter().find(|warning| warning["code"] == "broken-rule")?;
    warning["message"].as_str().map(str::to_owned)
}

#[test]
fn a_rule_that_a_merge_breaks_is_reported_and_accepts_a_kill_switch() {
    let (_east_home, east) = node_with_shop("east");
    let (_west_home, west) = member_of(&east, "west");
    run(&east, r#"put .starling-rules {"routes/":"@.eu>0||@.us>0"}"#).expect(0);
    run(&east, r#"put routes/api {"enabled":true,"eu":50,"us":50}"#).expect(0);
    until_equal(&[&east, &west], &[".starling-rules", "routes/api"], TIMEOUT);
    run(&east, "peers block west").expect(0);
    until("both see the cut", TIMEOUT, || !connected(&east, &key(&west)) && !connected(&west, &key(&east)));
    run(&east, "set routes/api /us 0").expect(0);
    run(&west, "set routes/api /eu 0").expect(0);
    run(&east, "peers unblock west").expect(0);
    until("both report it", TIMEOUT, || is_listed(&east, "routes/api") && is_listed(&west, "routes/api"));

    assert!(warning(&east).is_some_and(|message| message.contains("routes/api")));
    assert_eq!(run(&east, "conflicts --fail-if-any --output json").expect(0).stdout, "");
    assert!(!run(&east, "conflicts other/").expect(0).stderr.contains("routes/api"));
    until("the check passes", TIMEOUT, || run(&east, "status --check").stdout.starts_with("ok"));

    run(&east, "set routes/api /enabled false --wins").expect(0);
    run(&east, "set routes/api /eu null").expect(2);
    run(&east, "set routes/api /eu 1").expect(0);
    until("the repair ends the report", TIMEOUT, || warning(&east).is_none() && warning(&west).is_none());
}

#[test]
fn the_report_follows_the_rules_a_restart_and_a_deletion() {
    let (_home, node) = node_with_shop("one");
    run(&node, r#"put a {"n":1}"#).expect(0);
    run(&node, r#"put b {"n":9}"#).expect(0);
    run(&node, r#"put .starling-rules {"":"@.n>5"}"#).expect(0);
    until("a new rule covers old documents", TIMEOUT, || is_listed(&node, "a"));
    run(&node, r#"put .starling-rules {"":"@.n<5"}"#).expect(0);
    until("a changed rule replaces the report", TIMEOUT, || is_listed(&node, "b") && !is_listed(&node, "a"));

    let directory = node.directory.clone();
    node.kill();
    let node = Node::start(&directory, &["--name", "one"]);
    until("a restart finds it again", TIMEOUT, || is_listed(&node, "b"));
    run(&node, "rm b").expect(0);
    until("a deletion ends the report", TIMEOUT, || warning(&node).is_none());
}
