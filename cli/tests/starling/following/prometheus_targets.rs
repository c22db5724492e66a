//! The route for Prometheus's service discovery. `tools/release/recipes.py` tests it with Prometheus.

use serde_json::{Value, json};

use crate::command_line::routes::ask;
use crate::support::spaces::node_with_shop;

#[test]
fn documents_and_entries_with_an_address_become_targets() {
    let (_home, node) = node_with_shop("one");
    let value = r#"{"address": "a:80", "größe/x": 2, "tls": true, "tags": ["eu"]}"#;
    node.run(&["put", "svc/a", value, "--ttl", "1h"]).expect(0);
    for (name, address) in [
        ("svc/b", json!("b:80")),
        ("svc/gone", json!("c:80")),
        ("svc/bad", json!(80)),
        ("other", json!("d:80")),
    ] {
        node.run(&["put", name, &json!({ "address": address }).to_string()]).expect(0);
    }
    node.run(&["rm", "svc/gone"]).expect(0);
    let targets = |space: &str, prefix: &str| -> Value {
        serde_json::from_str(&ask(&node, &format!("/v1/spaces/{space}/targets?prefix={prefix}")))
            .expect("JSON")
    };
    let expected = json!([
        {"targets": ["a:80"], "labels": {
            "__meta_starling_name": "svc/a",
            "__meta_starling_value_address": "a:80",
            "__meta_starling_value_gr__e_x": "2",
            "__meta_starling_value_tls": "true",
        }},
        {"targets": ["b:80"], "labels": {"__meta_starling_name": "svc/b", "__meta_starling_value_address": "b:80"}},
    ]);
    assert_eq!(targets("shop", "svc/"), expected);
    assert_eq!(targets("shop", "none/"), json!([]));
    assert_eq!(targets("sh*", "svc/b")[0]["labels"]["__meta_starling_space"], "shop");
}
