//! The header and footer of a run's trace. The world writes the events between them as it runs.
//!
//! The format is JSON Lines. `begins` identifies the run. The events follow with their running hash, then the
//! violations. `ends` has the verdict, each fault's effect and the number of events omitted over the limit.

use serde_json::{Value, json};

use crate::record::RunRecord;
use crate::scenario::Scenario;
use crate::world::log::Written;

/// The line before the first event.
pub fn begins(scenario: &Scenario, digest: &str, seed: u64) -> String {
    let nodes: Vec<String> = scenario.nodes().into_iter().map(|node| node.name).collect();
    let line = json!({
        "event": "begins", "at_us": 0, "scenario": scenario.name, "seed": seed, "scenario_digest": digest,
        "nodes": nodes, "binary": env!("CARGO_PKG_VERSION"),
    });
    format!("{line}\n")
}

/// The lines after the last event.
pub fn ends(record: &RunRecord, written: &Written) -> String {
    let violations = record.violations.iter().map(|violation| {
        let mut line = json!(violation);
        line["event"] = json!("violated");
        if let Some(node) = violation.node {
            line["node"] = json!(record.node_name(node));
        }
        line
    });
    let faults: Vec<Value> = record
        .faults
        .iter()
        .map(|fault| json!({ "kind": fault.kind, "words": fault.words, "fired": fault.fired }))
        .collect();
    let end = json!({
        "event": "ends", "at_us": record.timings.virtual_us, "scenario": record.scenario, "seed": record.seed,
        "verdict": record.verdict, "trace_hash": record.trace_hash, "faults": faults,
        "lines": written.lines, "left_out": written.left_out,
    });
    violations.chain([end]).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_precede_the_verdict_and_name_their_node() {
        let record = super::super::sample::violated();
        let text = ends(&record, &Written { lines: 7, left_out: 2 });
        let lines: Vec<Value> =
            text.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect();
        assert_eq!(lines.len(), record.violations.len() + 1);
        assert_eq!((&lines[0]["event"], &lines[0]["node"]), (&json!("violated"), &json!("west-1")));
        let end = &lines[lines.len() - 1];
        assert_eq!((&end["verdict"], &end["left_out"]), (&json!("violated"), &json!(2)));
        assert_eq!(end["trace_hash"], json!(record.trace_hash));
    }
}
