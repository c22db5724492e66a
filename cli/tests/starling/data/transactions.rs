//! Transactions and validation rules.

use serde_json::{Value, json};

use crate::support::json_schema::fits;
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, Ran, run_with_input};

fn batch(node: &Node, flags: &str, lines: &[Value]) -> Ran {
    let words = Vec::from_iter(["batch"].into_iter().chain(flags.split_whitespace()));
    run_with_input(node.command(&words), &Vec::from_iter(lines.iter().map(Value::to_string)).join("\n"))
}

fn contents(node: &Node) -> Value {
    node.run(&["export"]).expect(0).json()
}

fn take(doc: &str, count: i64) -> Value {
    json!({"op": "increment", "doc": doc, "pointer": "/n", "by": -count})
}

#[test]
fn a_refused_line_leaves_no_part_and_a_retry_counts_once() {
    let (_shop, shop) = node_with_shop("shop");
    let (_hub, hub) = member_of(&shop, "hub");
    shop.run(&["put", "stock", r#"{"n": {"$counter": 10}}"#]).expect(0);
    shop.run(&["put", "orders", r#"{"ids": []}"#]).expect(0);
    shop.run(&["put", "other", r#"{"n": "tea"}"#]).expect(0);
    let before = contents(&shop);
    let sale = [take("stock", 1), json!({"op": "insert", "doc": "orders", "pointer": "/ids/-", "value": 1})];
    for (last, exit) in [
        (take("other", 1), 2),
        (take("stock", 1), 2),
        (json!({"op": "delete", "doc": "absent"}), 3),
        (json!({"op": "delete", "doc": "other", "if_heads": []}), 5),
        (json!({"op": "put", "doc": "other", "value": {}, "if_absent": true}), 5),
        (json!({"op": "put", "doc": "other", "value": {}, "if_abset": true}), 2),
    ] {
        assert!(batch(&shop, "--atomic", &[&sale[..], &[last]].concat()).expect(exit).stderr.contains("-:3"));
        assert_eq!(contents(&shop), before);
    }
    let flags = "--atomic --request-id one --confirm 1 --confirm-from hub --timeout 60s --output json";
    let first = batch(&shop, flags, &sale).expect(0).stdout;
    assert_eq!(batch(&shop, flags, &sale).expect(0).stdout, first);
    batch(&shop, flags, &sale[..1]).expect(2);
    assert_eq!(
        contents(&hub),
        json!({"stock": {"n": {"$counter": 9}}, "orders": {"ids": [1]}, "other": {"n": "tea"}})
    );
    let line: Value = serde_json::from_str(first.lines().next().expect("a line")).expect("JSON");
    fits("batch", &line);
    shop.run(&["undo", line["unit"].as_str().expect("a unit")]).expect(0);
    assert_eq!(contents(&shop), before);
}

#[test]
fn rules_judge_the_result_of_each_kind_of_write() {
    let (_home, node) = node_with_shop("one");
    let run = |line: &str, exit| node.run(&Vec::from_iter(line.split(' '))).expect(exit);
    run(r#"put s/old {"n":-1} --request-id old"#, 0);
    run(r#"put s/a {"n":{"$counter":3},"tags":["x"]}"#, 0);
    run(r#"put .starling-rules {"s/":"@.n>"}"#, 2);
    run(r#"put .starling-rules {"s/":"@.n>=0","":"!@.tags[1]","r/":"@.min<=@.max"}"#, 0);
    let before = contents(&node);
    for line in [
        "put s/a {}",
        "put s/entry {} --ttl 1h",
        "set s/a /n null",
        "insert s/a /tags/- 1",
        "set s/old /n null",
    ] {
        assert!(run(line, 2).stderr.contains("the rule for"), "{line}");
    }
    let large = Value::from_iter((0..1_500).map(|key| (key.to_string(), "x".repeat(1_000))));
    assert!(
        batch(&node, "", &[json!({"op": "put", "doc": "large", "value": large})])
            .expect(2)
            .stderr
            .contains("one write")
    );
    batch(&node, "--atomic", &[take("free", 1), take("s/a", 4)]).expect(2);
    assert_eq!(contents(&node), before);

    batch(&node, "", &vec![take("s/a", 1); 5]).expect(2);
    assert_eq!(contents(&node)["s/a"], json!({"n": {"$counter": 0}, "tags": ["x"]}));

    // Each body is valid, but not their merge. The second also has a conflict.
    let base = run(r#"put r/a {"min":1,"max":9,"by":0}"#, 0).line().to_owned();
    run(r#"put r/a {"min":6,"max":9,"by":1}"#, 0);
    for (max, by, exit) in [(4, 0, 2), (4, 2, 2), (7, 2, 0)] {
        run(&format!(r#"put r/a {{"min":1,"max":{max},"by":{by}}} --base {base}"#), exit);
    }

    run(r#"put s/old {"n":-1} --request-id old"#, 0);
    let deletion = batch(&node, "--output json", &[json!({"op": "delete", "doc": "s/old"})]).expect(0).json();
    run(&format!("undo {}", deletion["unit"].as_str().expect("a unit")), 0);
    assert_eq!(contents(&node)["s/old"], json!({"n": -1}));
    run("rm .starling-rules", 0);
    run("put s/a {}", 0);
    run("verify", 0);
}

#[test]
fn large_values_keep_their_types_and_tell_requests_apart() {
    let (_home, node) = node_with_shop("one");
    let puts = |doc: &str, pad: &str| {
        let value = json!({"pad": pad.repeat(2_000), "f": [1.0, -0.0, 1e300], "u": u64::MAX, "c": {"$counter": 1}, "t": {"$text": "é\n"}, "at": {"$time": "2026-01-01T00:00:00Z"}});
        [1, 2].map(|number| json!({"op": "put", "doc": format!("{doc}{number}"), "value": value}))
    };
    batch(&node, "", &puts("single", "x")).expect(0);
    batch(&node, "--atomic --request-id one", &puts("atomic", "x")).expect(0);
    batch(&node, "--atomic --request-id one", &puts("atomic", "y")).expect(2);
    assert_eq!(
        node.run(&["get", "atomic2"]).expect(0).stdout,
        node.run(&["get", "single2"]).expect(0).stdout
    );
}

#[test]
fn a_line_that_only_tests_needs_no_permission_and_meets_no_rule() {
    let (home, office) = node_with_shop("office");
    office.run(&["put", "price", r#"{"n": 1}"#]).expect(0);
    office.run(&["put", ".starling-rules", r#"{"price": "@.n > 5"}"#]).expect(0);
    let shop = Node::start(&home.path().join("shop"), &[]);
    shop.run(&[
        "join",
        "--wait",
        office.run(&["invite", "--role", "writer", "--prefix", "shop/"]).expect(0).line(),
    ])
    .expect(0);
    let order = json!({"op": "put", "doc": "shop/1", "value": {}});
    let patch =
        |op, n| json!({"op": "patch", "doc": "price", "patch": [{"op": op, "path": "/n", "value": n}]});
    for (line, exits) in [
        (patch("test", 1), [0, 0]),
        (patch("test", 2), [5, 5]),
        (patch("add", 2), [4, 2]),
        (json!({"op": "patch", "doc": "price2", "patch": []}), [4, 2]),
    ] {
        for (node, exit) in [&shop, &office].into_iter().zip(exits) {
            batch(node, "--atomic", &[line.clone(), order.clone()]).expect(exit);
        }
    }
    shop.run(&["get", "price2"]).expect(3);
}

#[test]
fn a_line_with_too_many_values_is_refused_with_its_transaction() {
    let (_home, node) = node_with_shop("one");
    let long = json!({"op": "put", "doc": "long", "value": {"l": vec![0; 300_000]}});
    assert!(batch(&node, "--atomic", &[take("stock", 1), long]).expect(2).stderr.contains("-:2"));
    assert_eq!(contents(&node), json!({}));
}

#[test]
fn rules_in_a_repository_are_named_and_previewed_and_a_broken_pattern_is_refused() {
    let (home, node) = node_with_shop("one");
    let path = |name: &str| format!("{}/repository/{name}", home.path().display());
    std::fs::create_dir(path("")).expect("a directory");
    std::fs::write(path(".starling-rules.yaml"), "tea: '@.tags[?match(@, \"[a-z\")]'").expect("a file");
    std::fs::write(path("tea.yaml"), "tags: [a]").expect("a file");
    assert!(node.run(&["import", &path(""), "--dry-run"]).expect(0).stderr.contains(".starling-rules.yaml"));
    let import_rules = || node.run(&["import", &path(".starling-rules.yaml")]);
    assert!(import_rules().expect(2).stderr.contains("the pattern \"[a-z\""));
    std::fs::write(path(".starling-rules.yaml"), "tea: '@.tags[?match(@, \"[b-z]\")]'").expect("a file");
    import_rules().expect(0);
    assert!(node.run(&["import", &path(""), "--dry-run", "--diff"]).expect(2).stderr.contains("must match"));
}
