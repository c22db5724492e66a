//! Whatever `export` writes, `import` loads whole into an empty space.

use std::fs;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use crate::storage::retention::text;
use crate::support::spaces::node_with_shop;

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        (-1e9..1e9).prop_map(|number: f64| json!(number)),
        ".{0,8}".prop_map(Value::from),
        any::<i32>().prop_map(|count| json!({ "$counter": count })),
        "[a é\n]{0,8}".prop_map(|text| json!({ "$text": text })),
    ];
    leaf.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[a$~/]{0,2}", inner, 0..3).prop_map(|fields| json!(fields)),
        ]
    })
}

#[test]
fn every_format_loads_whole_with_rules_that_its_documents_break() {
    let (home, node) = node_with_shop("one");
    let path = |name: &str| format!("{}/{name}", home.path().display());
    // More than one batch.
    let documents = prop::collection::vec(("[a.%é]{3}", value()), 520)
        .new_tree(&mut TestRunner::deterministic())
        .expect("documents")
        .current();
    let mut wanted = Value::from_iter(
        documents.iter().zip(0..).map(|((name, value), n)| (format!("d/{n}{name}"), json!({ "v": value }))),
    );
    wanted[".starling-rules"] = json!({ "d/": "@.v > 0", "web": "@.never" });
    wanted["web"] = json!({ "bundle": r#"{"key":{"base64":"AP8=","private":true}}"# });
    fs::write(path("first.json"), wanted.to_string()).expect("a file");
    text(&node, &format!("import --split {}", path("first.json")));
    for (name, export, import) in [
        ("all.json", "json", " --split"),
        ("all.ndjson", "ndjson", ""),
        ("files", "json --dir", ""),
        ("changes", "automerge --dir", ""),
    ] {
        let export = format!("--space shop export --format {export}");
        if export.ends_with("--dir") {
            text(&node, &format!("{export} {}", path(name)));
        } else {
            fs::write(path(name), text(&node, &export)).expect("a file");
        }
        text(&node, &format!("space create {name}"));
        text(&node, &format!("--space {name} import {}{import}", path(name)));
        assert_eq!(node.run(&["--space", name, "export"]).expect(0).json(), wanted, "{name}");
    }
    // A second import changes nothing, so the rules have nothing to refuse.
    text(&node, &format!("--space shop import {}", path("files")));
    // The rules are not stored after a refusal, so a second try loads the rest.
    let export = fs::read_to_string(path("all.ndjson")).expect("the export");
    fs::write(path("damaged.ndjson"), export.replacen(r#""value":"#, r#""value":1,"x":"#, 1))
        .expect("a file");
    for command in ["import", "batch"] {
        text(&node, &format!("space create {command}"));
        node.run(&["--space", command, command, &path("damaged.ndjson")]).expect(2);
        node.run(&["--space", command, "get", ".starling-rules"]).expect(3);
        for _ in 0..2 {
            node.run(&["--space", command, command, &path("all.ndjson")]).expect(0);
        }
        assert_eq!(node.run(&["--space", command, "export"]).expect(0).json(), wanted, "{command}");
    }
}
