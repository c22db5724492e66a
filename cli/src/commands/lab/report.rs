//! The status output of `starling lab`: the state of each node and link, and which nodes have the same data.

use serde::{Deserialize, Serialize};
use starling_api::ExitCode as Exit;
use starling_simulations::processes::{
    AssertionState, AssertionStatus, LabError, LinkState, LinkStatus, NodeStatus, Status,
};

use crate::terminal::failure::Outcome;
use crate::terminal::format::counted;
use crate::terminal::output::{Output, hint, note};

/// A lab's status with its URL.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) url: String,
    #[serde(flatten)]
    pub(super) status: Status,
}

impl Report {
    pub(super) fn node(&self, name: &str) -> Result<&NodeStatus, LabError> {
        let nodes = &self.status.nodes;
        nodes.iter().find(|node| node.name == name).ok_or_else(|| LabError::UnknownName {
            name: name.to_owned(),
            known: nodes.iter().map(|node| node.name.clone()).collect(),
        })
    }
}

pub(super) fn status(report: &Report, out: &mut Output) -> Outcome {
    let status = &report.status;
    status.error.iter().for_each(|error| note(error));
    if out.is_json() {
        out.json(report)?;
        return Ok(Exit::Done);
    }
    let row = |node: &NodeStatus| vec![node.name.clone(), node.state.word(), node.api.clone()];
    out.rows(&["NODE", "STATE", "API"], status.nodes.iter().map(row))?;
    out.line("")?;
    out.line(&format!("links: {}", count_links(status)))?;
    for link in status.links.iter().filter(|link| link.state != LinkState::Up) {
        out.line(&format!("  {}", describe_link(link)))?;
    }
    out.sentence(&describe_agreement(status))?;
    status.assertions.iter().try_for_each(|assertion| out.sentence(&describe_assertion(assertion)))?;
    out.line(&format!("page: {}", report.url))?;
    Ok(Exit::Done)
}

/// Prints the result of a fault or a wait: the status in JSON, and otherwise only a summary on a terminal.
pub(super) fn change(report: &Report, out: &mut Output) -> Outcome {
    if out.is_json() {
        out.json(report)?;
    } else {
        hint(&format!("links: {}; {}", count_links(&report.status), describe_agreement(&report.status)));
        let failed = report.status.assertions.iter().filter(|it| it.state == AssertionState::Failed);
        failed.for_each(|assertion| note(&describe_assertion(assertion)));
    }
    Ok(Exit::Done)
}

pub(super) fn has_same_faults(before: &Report, after: &Report) -> bool {
    let (before, after) = (&before.status, &after.status);
    before.links.iter().zip(&after.links).all(|(a, b)| (a.state, a.delay_ms) == (b.state, b.delay_ms))
        && before.nodes.iter().zip(&after.nodes).all(|(a, b)| a.state == b.state)
}

fn count_links(status: &Status) -> String {
    let states = [LinkState::Up, LinkState::Impaired, LinkState::Slow, LinkState::Cut];
    let counts = states.into_iter().filter_map(|state| {
        let count = status.links.iter().filter(|link| link.state == state).count();
        (count > 0 || state == LinkState::Up).then(|| format!("{count} {}", state.word()))
    });
    Vec::from_iter(counts).join(", ")
}

fn describe_assertion(AssertionStatus { name, state, failure, failed_at, .. }: &AssertionStatus) -> String {
    let result = match (failure, failed_at) {
        (Some(failure), Some(time)) => format!("FAILED at {time}: {failure}"),
        _ if *state == AssertionState::Held => "holds".to_owned(),
        _ => "not yet checked".to_owned(),
    };
    format!("assertion {name}: {result}")
}

fn describe_link(link: &LinkStatus) -> String {
    let delay = link.delay_ms.map(|delay| format!(" ({delay}ms)")).unwrap_or_default();
    format!("{} - {}: {}{delay}", link.a, link.b, link.state.word())
}

fn describe_agreement(status: &Status) -> String {
    format!("{}: {}", counted(status.agreement.len() as u64, "version"), status.describe_agreement())
}
