//! The final check of `starling lab run`: reports on the scenario's assertions, and summarises what happened to the
//! data.
//!
//! Two parties write in a lab: the user's command (`starling lab run FILE -- COMMAND`), and `Application`, whose tasks
//! make the scenario's writes and watch the nodes. The journal records what those tasks wrote and saw, and evaluates
//! the assertions.

use jiff::Timestamp;
use starling_api::ClientError;
use starling_api::past::{ChangeItem, Deed, DeedKind};

use super::Lab;
use crate::checks::journal::ASSERTION;
use crate::processes::application::{Application, Contents, history};
use crate::record::data::{SUMMARY_ITEMS_MAX, Step, cut, display};
use crate::record::{NodeRecord, RunRecord};
use crate::report;
use crate::scenario::Scenario;

/// Longest description of a write, in characters.
const WRITE_CHARS_MAX: usize = 120;
/// Most tables of each kind in the summary, which is a lab's only report.
const TABLES_LISTED_MAX: usize = 50;

/// What happened to the data in a lab.
#[derive(Debug, Default)]
pub struct Judgement {
    /// The summary, as (label, text).
    pub lines: Vec<(&'static str, String)>,
    /// The assertions and expectations that failed.
    pub failed: Vec<String>,
    /// The reasons that the run proves nothing.
    pub undecided: Vec<String>,
    /// The parts of the scenario that were exercised only in part.
    pub warnings: Vec<String>,
}

/// The point from which a lab's times count.
pub(super) struct Origin {
    pub(super) time: Timestamp,
    /// The changes that loaded the scenario's data.
    pub(super) changes: Vec<String>,
}

/// Stops `application` and judges the run. `contents` holds the final documents of each serving, unrevoked node.
pub(super) async fn judge(
    lab: &Lab<'_>,
    application: Application,
    contents: &Contents,
    origin: &Origin,
) -> Result<Judgement, ClientError> {
    let scenario = &lab.loaded.scenario;
    // The journal has evaluated the `always` assertions on each value that the tasks saw. This call evaluates all
    // assertions on the final values, and `journal.finish` below turns the failures into violations.
    let mut journal = application.finish(contents).await?.journal;
    let names = Vec::from_iter(scenario.nodes().into_iter().map(|node| node.name));
    // A failed assertion lists its document's writes. The user's command writes too, without the journal, so only the
    // history shows those writes.
    if let Some(client) = contents.client() {
        for document in journal.failed_documents() {
            let changes = history(client, &document).await?.into_iter().rev();
            for change in changes.filter(|change| !origin.changes.contains(&change.writer.change)) {
                journal.found_in_history(&document, step(&change, &names, origin), change.writer.change);
            }
        }
    }
    let nodes = scenario
        .nodes()
        .into_iter()
        .map(|node| NodeRecord { name: node.name, group: node.group.name.clone(), ..NodeRecord::default() })
        .collect();
    // A fault fires by stopping a process or by affecting traffic. The schedule has recorded the first kind, and
    // the proxies have counted the second.
    lab.schedule.borrow_mut().fired.extend(lab.nodes.borrow().fleet.network().counts().fired.keys());
    let (coverage, undecided) = lab.schedule.borrow_mut().judge(scenario);
    let record = RunRecord { nodes, undecided, ..RunRecord::default() };
    let record = journal.finish(record, coverage, |document, change| contents.dependencies(document, change));
    let mut lines = record
        .data
        .as_ref()
        .map_or_else(Vec::new, |data| report::data::lines(&record, data, SUMMARY_ITEMS_MAX));
    // A lab does not measure when writes arrive, and has no seeds.
    lines.retain(|(label, _)| ![report::data::STALE, report::data::LUCK].contains(label));
    lines.extend(report::coverage::lines(&record, TABLES_LISTED_MAX));
    lines.extend(ignored(scenario).map(|names| ("ignored", names)));
    let warnings = record.warnings().to_vec();
    let RunRecord { violations, undecided, .. } = record;
    let failed =
        violations.into_iter().map(|it| if it.name.starts_with(ASSERTION) { it.name } else { it.words });
    Ok(Judgement { lines, failed: failed.collect(), undecided, warnings })
}

/// Names the parts of a scenario that a lab neither runs nor checks.
fn ignored(scenario: &Scenario) -> Option<String> {
    // This leaves out the limits on conflicts and lost disks, which are verbatim keys. A lab checks those.
    let expectations =
        toml::Table::try_from(&scenario.expect).unwrap_or_default().into_iter().map(|(name, _)| name);
    let names = Vec::from_iter(
        (scenario.workload.rate > 0.0).then(|| "[workload]".to_owned()).into_iter().chain(expectations),
    );
    (!names.is_empty()).then(|| format!("{}; use `starling sim` for these", names.join(", ")))
}

/// A change has its time in whole seconds.
fn step(change: &ChangeItem, names: &[String], origin: &Origin) -> Step {
    let time = change.writer.claimed_time.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
    let at_us = time.map_or(0, |time| time.duration_since(origin.time).as_micros());
    let node = names.iter().position(|name| Some(name) == change.writer.author_name.as_ref());
    let text = match change.deletes {
        true => "delete".to_owned(),
        false => Vec::from_iter(change.did.iter().map(describe)).join(", "),
    };
    Step {
        at_us: at_us.try_into().unwrap_or(0),
        node: node.map_or(u32::MAX, |node| node as u32),
        text: cut(&text, WRITE_CHARS_MAX),
    }
}

fn describe(Deed { what, pointer, .. }: &Deed) -> String {
    match what {
        DeedKind::Set { value } => format!("set {pointer} {}", display(Some(value))),
        DeedKind::Remove => format!("remove {pointer}"),
        DeedKind::Increment { by } => format!("increment {pointer} by {by}"),
        DeedKind::Insert { value } => format!("insert {pointer} {}", display(Some(value))),
        DeedKind::InsertText { .. } | DeedKind::RemoveText { .. } => format!("splice {pointer}"),
    }
}
