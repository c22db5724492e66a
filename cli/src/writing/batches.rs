//! Sends records in batches, and interprets their results.

use std::time::Duration;

use serde_json::Value;
use starling_api::client::ClientError;
use starling_api::document::{BatchLine, BatchResult};
use starling_api::filter::rules::rule_of;
use starling_api::{Client, Code, Problem};

use crate::import::diff;
use crate::terminal::failure::Failure;

/// Maximum records and bytes per batch request. These bound an import's memory.
pub(crate) const BATCH_RECORDS_MAX: usize = 500;

/// Maximum retries, and the delay between them, for records rejected by a busy node.
pub(crate) const BUSY_TRIES_MAX: usize = 20;

pub(crate) const BUSY_PAUSE: Duration = Duration::from_millis(250);

/// The hint after an incomplete import.
pub(crate) const AGAIN: &str = "run the import again; unchanged documents are not rewritten";

pub(crate) fn interrupted(error: ClientError) -> Failure {
    match error {
        ClientError::Lost { .. } | ClientError::TimedOut { .. } => Failure::from(error).next(AGAIN),
        _ => error.into(),
    }
}

/// The reason for which rules are not stored after a refusal.
pub(crate) const RULES_SKIPPED: &str =
    "the rules were not stored, because they could refuse a second try of the records that failed";

/// A rule also refuses a value that is already stored, as when an export is loaded again. That counts as success.
pub(crate) async fn accept_unchanged(
    client: &Client,
    space: &str,
    name: &str,
    value: &Value,
    result: &mut BatchResult,
) {
    if result.outcome.as_ref().is_err_and(|problem| rule_of(&problem.detail).is_some())
        && let Ok(stored) = client.document(space, name).await
        && !stored.heads.is_empty()
        && diff::document(name, Some(&stored.value), value).is_ok_and(|diff| diff.patch.is_empty())
    {
        result.outcome = Ok(stored.heads);
    }
}

/// Sends one batch of puts and deletions, and retries the lines that the node was too busy for. The lines have no request
/// ID, so one that may have been applied is never sent again. `done` gets each line's index and result.
pub(crate) async fn send_lines(
    client: &Client,
    space: &str,
    lines: &[BatchLine],
    mut done: impl FnMut(usize, BatchResult),
) -> Result<(), Failure> {
    let mut open = Vec::from_iter(0..lines.len());
    for tries in 0.. {
        if open.is_empty() {
            break;
        }
        if tries > 0 {
            tokio::time::sleep(BUSY_PAUSE).await;
        }
        let mut results = Vec::with_capacity(open.len());
        let batch = open.iter().map(|index| lines[*index].clone());
        client.batch_all(space, batch, |result| results.push(result)).await.map_err(interrupted)?;
        if results.len() != open.len() {
            return Err(Failure::failed(format!(
                "the node answered {} of {} records",
                results.len(),
                open.len()
            ))
            .next(AGAIN));
        }
        for (index, result) in std::mem::take(&mut open).into_iter().zip(results) {
            if tries < BUSY_TRIES_MAX
                && result.outcome.as_ref().is_err_and(|problem| problem.code == Code::Busy)
            {
                open.push(index);
                continue;
            }
            // Of the lines with one name, the last wins. So a stored line settles the earlier ones.
            if result.outcome.is_ok() {
                let replaced = open.extract_if(.., |earlier| lines[*earlier].doc() == lines[index].doc());
                replaced.for_each(|earlier| done(earlier, result.clone()));
            }
            done(index, result);
        }
    }
    Ok(())
}

pub(crate) fn describe_problem(problem: &Problem) -> String {
    match &problem.hint {
        Some(hint) => format!("{problem} ({hint})"),
        None => problem.to_string(),
    }
}

/// Returns true if a transaction that failed with this problem is certainly not stored.
pub(crate) fn wrote_nothing(problem: &Problem) -> bool {
    (problem.status < 500 && problem.code != Code::OnlyCopy)
        || matches!(problem.code, Code::Busy | Code::SpaceFull)
}
