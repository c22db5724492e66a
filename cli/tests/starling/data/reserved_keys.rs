//! A field named like a private key of the JSON library is only a name.

use serde_json::json;

use crate::support::run_with_input;
use crate::support::spaces::node_with_shop;

#[test]
fn every_reader_shows_a_reserved_key_and_no_rule_is_passed_by_it() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", ".starling-rules", r#"{"percent": "@.n >= 0"}"#]).expect(0);
    for key in ["$serde_json::private::RawValue", "$serde_json::private::Number"] {
        node.run(&["put", "percent", &json!({ "n": { key: "5" } }).to_string()]).expect(2);
        for inner in ["hello", "[1,2]"] {
            let map = json!({ key: inner });
            node.run(&["put", "d", &json!({ "x": map }).to_string()]).expect(0);
            node.run(&["set", "d", "/y", &map.to_string()]).expect(0);
            let line = json!({ "op": "put", "doc": "t", "value": { "x": map } }).to_string();
            run_with_input(node.command(&["batch", "--atomic"]), &line).expect(0);
            assert!(node.run(&["get", "t"]).expect(0).stdout.contains(key));
            let readers: [&[&str]; 8] = [
                &["get", "d"],
                &["export", "d"],
                &["export", "d", "--format", "ndjson"],
                &["export", "d", "--format", "csv"],
                &["ls", "d", "--values", "--where", "@.x"],
                &["sql", "d", "select value from docs"],
                &["history", "d", "-n", "1", "-o", "json"],
                &["blame", "d", "-o", "json"],
            ];
            for reader in readers {
                let shown = node.run(reader).expect(0).stdout;
                assert!(shown.contains(key) && shown.contains(inner), "{reader:?}: {shown}");
            }
        }
    }
}
