//! Tests that run records match the published JSON Schema.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Missed, NodeRecord, Received, RunRecord, Violation, Waited};
use crate::report::sample::{held, violated};

fn schema() -> Value {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/schemas/runs.json");
    let text = std::fs::read_to_string(path).expect("docs/schemas/runs.json is there");
    serde_json::from_str(&text).expect("a schema is JSON")
}

/// Appends each mismatch between `value` and the schema to `found`. Unlike the schema itself, it rejects unknown
/// members, so that no field is added undocumented.
fn wrong(value: &Value, rule: &Value, root: &Value, path: &str, found: &mut Vec<String>) {
    if let Some(name) = rule["$ref"].as_str() {
        let target = root.pointer(name.trim_start_matches('#')).unwrap_or(&Value::Null);
        return wrong(value, target, root, path, found);
    }
    if rule.get("const").is_some_and(|only| only != value)
        || rule["enum"].as_array().is_some_and(|words| !words.contains(value))
    {
        found.push(format!("{path}: {value} is not the right one"));
    }
    let fits = match rule["type"].as_str() {
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some("number") => value.is_number(),
        Some("boolean") => value.is_boolean(),
        Some("string") => value.is_string(),
        _ => rule.get("const").is_some() || rule.get("enum").is_some(),
    };
    if !fits {
        found.push(format!("{path}: {value} is not {}", rule["type"]));
    }
    for (place, item) in value.as_array().into_iter().flatten().enumerate() {
        wrong(item, &rule["items"], root, &format!("{path}/{place}"), found);
    }
    let Some(members) = value.as_object() else { return };
    let asked = rule["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    found.extend(
        asked.filter(|name| !members.contains_key(*name)).map(|name| format!("{path}/{name} is missing")),
    );
    for (name, member) in members {
        match rule["properties"].get(name) {
            Some(rule) => wrong(member, rule, root, &format!("{path}/{name}"), found),
            None => found.push(format!("{path}/{name} is not in docs/schemas/runs.json")),
        }
    }
}

fn wrongs(runs: &[RunRecord]) -> Vec<String> {
    let root = schema();
    let mut found = Vec::new();
    let printed = json!({ "version": 1, "verdict": crate::report::verdict(runs), "runs": runs });
    wrong(&printed, &root, &root, "", &mut found);
    found
}

/// The sample record with every optional field set.
fn whole() -> RunRecord {
    let mut record = violated();
    record.planted = Some("a-defect".into());
    record.timings.convergence_us = Some(1);
    record.nodes.push(NodeRecord { disk_full_us: Some(1), ..NodeRecord::default() });
    let received = Some(Received { before: Some(1), ..Received::default() });
    record.missed.push(Missed { until_us: Some(1), fault: Some(0), received, ..Missed::default() });
    record.missed_total = 2;
    record.waits.push(Waited { fault: Some(0), ..Waited::default() });
    let place = Violation {
        property: Some(1),
        node: Some(0),
        document: Some("d".into()),
        fault: Some(0),
        culprits: vec![0],
        ..Violation::default()
    };
    record.violations.push(place);
    record
}

#[test]
fn records_match_the_committed_schema() {
    assert_eq!(
        wrongs(&[whole(), held(), RunRecord { version: 1, ..RunRecord::default() }]),
        Vec::<String>::new()
    );
}

#[test]
fn the_data_of_a_run_matches_the_committed_schema() {
    let root = schema();
    let mut found = Vec::new();
    for name in ["flag-in-two-datacentres", "stock-oversells"] {
        let loaded = crate::scenario::load(name.as_ref()).expect("it loads");
        let run = crate::runner::Stage::load(&loaded).and_then(|stage| stage.run_and_blame(1, None));
        wrong(&json!(run.expect("it runs")), &json!({ "$ref": "#/$defs/RunRecord" }), &root, "", &mut found);
    }
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn a_member_that_is_missing_new_or_of_another_kind_is_noticed() {
    let root = schema();
    let mut found = Vec::new();
    let mut record = json!(held());
    record["seed"] = json!("one");
    record["colour"] = json!("blue");
    record["writes"].as_object_mut().expect("writes are a table").remove("asked");
    wrong(&record, &json!({ "$ref": "#/$defs/RunRecord" }), &root, "", &mut found);
    let places: BTreeSet<&str> = found.iter().filter_map(|words| words.split([' ', ':']).next()).collect();
    assert_eq!(places, BTreeSet::from(["/colour", "/seed", "/writes/asked"]), "{found:?}");
}
