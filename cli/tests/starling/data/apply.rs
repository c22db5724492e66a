//! `apply` and confirmed imports, through a node that is behind.

use std::fs;

use serde_json::{Value, json};

use crate::support::json_schema::fits;
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, Ran};

struct Checkout(tempfile::TempDir);

impl Checkout {
    fn with(files: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).expect("a file"));
        Self(directory)
    }

    fn run(&self, node: &Node, command: &str) -> Ran {
        let path = self.0.path().to_str().expect("UTF-8");
        node.run(&Vec::from_iter(command.split(' ').chain([path, "--prefix", "c/"])))
    }
}

fn contents(node: &Node) -> Value {
    node.run(&["export"]).expect(0).json()
}

#[test]
fn a_rollback_fails_in_a_partition_and_then_wins_everywhere() {
    let (_east, east) = node_with_shop("east");
    let (_west, west) = member_of(&east, "west");
    let good = json!({"pool": 20, "n": {"$counter": 1}, "text": {"$text": "a\n"}});
    let checkout = Checkout::with(&[("web.json", &good.to_string())]);
    checkout.run(&east, "import --confirm-from west --timeout 60s").expect(0);
    east.run(&["peers", "block", "west"]).expect(0);
    west.run(&["put", "c/web", r#"{"pool": 0, "n": {"$counter": 5}, "text": {"$text": "b\n"}}"#]).expect(0);
    west.run(&["put", "c/extra", "{}"]).expect(0);
    for command in ["import --confirm-from west", "apply", "apply --confirm all", "apply --dry-run"] {
        checkout.run(&east, &format!("{command} --timeout 100ms")).expect(6);
    }
    east.run(&["put", "c/web", r#"{"pool": 1, "n": {"$counter": 3}, "text": {"$text": "c\n"}}"#]).expect(0);
    assert!(checkout.run(&east, "apply --confirm 0").expect(0).stderr.contains("no answer: west"));

    east.run(&["peers", "unblock", "west"]).expect(0);
    checkout.run(&east, "apply --prune --dry-run").expect(8);
    let before = contents(&east);
    let applied = checkout.run(&east, "apply --prune --output json").expect(0);
    assert_eq!(contents(&west), json!({"c/web": good}));
    west.run(&["conflicts", "--fail-if-any"]).expect(0);
    checkout.run(&west, "apply --prune --dry-run").expect(0);
    let line: Value = serde_json::from_str(applied.stdout.lines().next().expect("a line")).expect("JSON");
    fits("document-diff", &line);
    east.run(&["undo", line["unit"].as_str().expect("a unit")]).expect(0);
    assert_eq!(contents(&east), before);

    west.run(&["space", "leave", "shop", "--yes"]).expect(0);
    checkout.run(&east, "apply").expect(0);
}

#[test]
fn a_file_that_is_not_read_deletes_nothing() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", "c/web", r#"{"n": 1}"#]).expect(0);
    node.run(&["put", "c/live", "{}", "--ttl", "1h"]).expect(0);
    for file in
        [("web.yaml", "# none"), ("web.toml", ""), ("web.json", "{"), ("web.json.bak", "{}"), ("web.csv", "")]
    {
        Checkout::with(&[("a.json", "{}"), file]).run(&node, "apply --prune").expect(2);
    }
    let linked = Checkout::with(&[("a.json", "{}")]);
    std::os::unix::fs::symlink("a.json", linked.0.path().join("web.json")).expect("a link");
    linked.run(&node, "apply --prune").expect(2);
    Checkout::with(&[]).run(&node, "apply --prune").expect(2);
    assert_eq!(contents(&node), json!({"c/web": {"n": 1}}));
    Checkout::with(&[]).run(&node, "apply --prune --allow-empty").expect(0);
    assert_eq!(contents(&node), json!({}));
    node.run(&["get", "c/live"]).expect(0);
}

#[test]
fn a_typo_a_manifest_and_a_repeated_prefix_write_nothing() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", "c/web", r#"{"n": 1}"#]).expect(0);
    node.run(&["put", ".starling-rules", r#"{"c": "@.n > 0"}"#]).expect(0);
    let before = contents(&node);
    for command in ["apply", "apply --dry-run"] {
        let typo =
            Checkout::with(&[("a.yaml", "n: 1"), ("web.yaml", "n: 3,50")]).run(&node, command).expect(2);
        assert!(typo.stderr.contains(r#"the rule for "c" refuses "c/web""#), "{}", typo.stderr);
    }
    assert!(
        !Checkout::with(&[("a.yaml", "n: 1\n---\nn: 2")])
            .run(&node, "apply")
            .expect(2)
            .stderr
            .contains("--key-field")
    );
    let export = Checkout::with(&[]);
    node.run(&["export", "c/", "--dir", export.0.path().to_str().expect("UTF-8")]).expect(0);
    assert!(export.run(&node, "apply --prune").expect(2).stderr.contains("would move to c/c/web"));
    assert!(
        Checkout::with(&[(".env", "A=1")]).run(&node, "import --format env").stderr.contains(".env: hidden")
    );
    assert_eq!(contents(&node), before);
}

#[test]
fn a_long_text_is_applied_and_replaced_whole() {
    let (_home, node) = node_with_shop("one");
    let text = |line: &str, lines| json!({"body": {"$text": line.repeat(lines)}});
    for value in [text("abcdefghi\n", 4_900), text("123456789\n", 4_900)] {
        Checkout::with(&[("web.json", &value.to_string())]).run(&node, "apply").expect(0);
        assert_eq!(contents(&node), json!({"c/web": value}));
    }
    Checkout::with(&[("web.json", &text("abcdefghi\n", 5_001).to_string())]).run(&node, "apply").expect(2);
}
