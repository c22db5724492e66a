//! The environment variables through which an application finds the lab's nodes, for `lab env` and `lab run`.

use std::collections::BTreeMap;

use starling_api::ExitCode as Exit;
use starling_api::command::quote;

use super::report::Report;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;

/// The caller's token is for a node outside the lab, and the lab's nodes would refuse it.
pub(super) const TOKEN_VARIABLES: [&str; 2] = ["STARLING_TOKEN", "STARLING_TOKEN_FILE"];

/// The variables of a lab. `STARLING_NODE` is the address of the node `chosen`, or of the first.
pub(super) fn variables(report: &Report, chosen: Option<&str>) -> Result<BTreeMap<String, String>, Failure> {
    let nodes = &report.status.nodes;
    let names = Vec::from_iter(nodes.iter().map(|node| node.name.as_str()));
    let chosen = report.node(chosen.or(names.first().copied()).unwrap_or_default())?;
    let mut variables = BTreeMap::from([
        ("STARLING_LAB_URL".to_owned(), report.url.clone()),
        ("STARLING_LAB_NODES".to_owned(), names.join(" ")),
        ("STARLING_NODE".to_owned(), chosen.api.clone()),
        ("STARLING_SPACE".to_owned(), report.status.space.clone()),
    ]);
    for name in TOKEN_VARIABLES.into_iter().filter(|name| std::env::var_os(name).is_some()) {
        variables.insert(name.to_owned(), String::new());
    }
    for node in nodes {
        let suffix = node.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
        if variables.insert(format!("STARLING_LAB_NODE_{suffix}"), node.api.clone()).is_some() {
            return Err(Failure::usage(format!("two nodes have the variable STARLING_LAB_NODE_{suffix}"))
                .because("a variable's name has only capital letters, digits and underscores")
                .next(format!("rename the group {}", node.group)));
        }
    }
    Ok(variables)
}

pub(super) fn print(report: &Report, chosen: Option<&str>, out: &mut Output) -> Outcome {
    let variables = variables(report, chosen)?;
    if out.is_json() {
        out.json(&variables)?;
    } else {
        for (name, value) in &variables {
            out.line(&format!("export {name}={}", quote(value)))?;
        }
    }
    Ok(Exit::Done)
}
