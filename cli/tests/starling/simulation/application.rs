//! A scenario's own rules, transactions and roles: in the simulator, and compared with real nodes.

use std::fs;

use serde_json::{Value, json};

use crate::support::{run_with_input, starling};

/// Runs a scenario with `sim run` or `sim processes`, and returns its record.
fn simulate(command: &str, scenario: &str, exit: i32) -> Value {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("own.toml"), format!("version = 1\nname = 'own'\n{scenario}"))
        .expect("a file");
    let mut command = starling(["sim", command, "own.toml", "--output", "json"]);
    command.current_dir(directory.path());
    run_with_input(command, "").expect(exit).json()["runs"][0].take()
}

/// One node makes its writes in order, so the first refusal does not depend on how long confirmations take.
const SHOP: &str = r#"
duration = "5s"
drain = "20s"
group = [{ name = "shop", count = 1 }, { name = "hub", count = 1, role = "admin" }, { name = "till", count = 1, role = "reader" }]
data = [{ json = '{".starling-rules": {"stock/": "@.n >= 0", "live/": "@.up"}, "stock/tea": {"n": {"$counter": 5}}, "stock/old": {"n": -1}}' }]
assert = [{ name = "tea is sold or in stock", sum = "/n", sum_min = 4, sum_max = 4, when = "end" }]

[[write]]
on = "shop"
every = "200ms"
until = "1s"
confirm = 1
op = [
    { op = "increment", doc = "sold", pointer = "/n", by = 2 },
    { op = "increment", doc = "stock/tea", pointer = "/n", by = -2 },
]

[[write]]
on = "shop"
at = "1s"
every = "200ms"
until = "1400ms"
op = [{ op = "put", doc = "once", value = { by = "{node}" }, if_absent = true }, { op = "increment", doc = "log", pointer = "/runs", by = 1 }]

[[write]]
on = "shop"
at = "1s"
optional = true
op = { op = "set", doc = "stock/old", pointer = "/n", value = -2 }

[[write]]
on = "shop"
at = "1s"
optional = true
ttl = "1m"
op = { op = "put", doc = "live/shop", value = {} }

[[write]]
on = "till"
at = "4s"
optional = true
op = { op = "put", doc = "price", value = {} }
"#;

#[test]
fn rules_transactions_and_roles_give_the_same_outcome_as_on_real_nodes() {
    let outcome = |command| {
        let record = simulate(command, SHOP, 0);
        let tables = record["coverage"]["writes"].as_array().expect("a list").iter();
        let counts =
            Vec::from_iter(tables.map(|table| json!([table["made"], table["refused"], table["confirmed"]])));
        let mut documents = record["data"]["documents"].as_array().expect("a list").clone();
        documents.sort_by_key(|document| document["name"].to_string());
        (counts, documents, record["data"]["first_refusal"].clone())
    };
    let simulated = outcome("run");
    let refused = json!([0, 1, null]);
    assert_eq!(
        simulated.0,
        [json!([2, 3, 2]), json!([1, 1, null]), refused.clone(), refused.clone(), refused]
    );
    assert!(simulated.2.as_str().is_some_and(|text| text.contains("stock/tea") && text.contains("@.n >= 0")));
    assert_eq!(simulated, outcome("processes"));
}

#[test]
fn a_sum_fails_when_both_sides_of_a_cut_sell_the_same_stock() {
    let scenario = r#"
        duration = "30s"
        group = [{ name = "a", count = 1 }, { name = "b", count = 1, prefix = "sold/{node}" }]
        fault = [{ kind = "partition", sides = ["a", "b"], at = "1s", for = "20s" }]
        write = [{ at = "5s", op = { op = "increment", doc = "sold/{node}", pointer = "/n", by = 3 } }]
        assert = [{ name = "five at most", prefix = "sold/", sum = "/n", sum_max = 5 }]"#;
    let data = &simulate("run", scenario, 8)["data"];
    let failure = &data["assertions"][0]["failure"];
    assert_eq!([&failure["value"], &failure["is_sum"]], [&json!("6"), &json!(true)]);
    assert!(failure["at_us"].as_u64() > Some(21_000_000));
    assert_eq!(data["documents_total"], 2, "a prefix adds no document");
}

#[test]
fn each_acknowledged_change_is_accounted_for() {
    let sales = r#"write = [{ on = "shop-0", at = "1s", every = "2s", until = "24s", confirm = 1, confirm_timeout = "1s", op = { op = "increment", doc = "sales", pointer = "/n", by = 1 } }]
        duration = "1m"
        group = [{ name = "shop", count = 2 }, { name = "hub", count = 1, role = "admin" }]"#;
    let cut = r#"{ kind = "partition", sides = ["hub", "shop"], at = "4s", for = "40s" }"#;
    let revoked = format!(
        r#"fault = [{cut}]
        revoke = [{{ at = "30s", by = "hub-0", member = "shop-0" }}]"#
    );
    let burnt = format!(r#"fault = [{cut}, {{ kind = "wipe", on = "shop", at = "30s", for = "1s" }}]"#);
    for (events, fate, confirmed) in
        [(revoked, "dropped", "taken_confirmed"), (burnt, "lost", "lost_confirmed")]
    {
        let fates = &simulate("run", &format!("{sales}\n{events}"), 0)["data"]["fates"];
        assert_eq!(
            ["total", "arrived", fate, confirmed].map(|key| fates[key].as_u64()),
            [12, 2, 10, 10].map(Some)
        );
    }
}

#[test]
fn a_partition_explains_the_wait_between_two_leaves() {
    let scenario = r#"
        duration = "1m"
        group = [{ name = "hub", count = 1 }, { name = "shop", count = 2, leaf = true }]
        fault = [{ kind = "partition", sides = ["hub", "shop"], at = "5s", for = "40s" }]
        write = [{ on = "shop-0", at = "10s", op = { op = "put", doc = "sale", value = {} } }]"#;
    let record = simulate("run", scenario, 0);
    let faults =
        Vec::from_iter(record["waits"].as_array().expect("a list").iter().map(|wait| wait["fault"].as_u64()));
    assert_eq!(faults, [Some(0); 2]);
}
