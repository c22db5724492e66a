//! Tells lasting differences from writes in flight: compares again, and keeps only what is still missing.

use std::time::Duration;

use starling_api::compare::{Compare, Compared, DifferenceKind, DifferingRun, Outcome, Told};
use starling_api::{Client, ClientError, ExitCode as Exit};

use crate::fleet::lag;

/// The pause before each recheck.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(600), Duration::from_millis(1_200)];

/// Compares with members, and leaves out the differences that replication removes meanwhile.
pub(super) async fn compare(
    client: &Client,
    space: &str,
    mut request: Compare,
) -> Result<Vec<Compared>, ClientError> {
    let mut items = client.compare(space, None, &request).await?.items;
    for pause in PAUSES {
        let differs = |item: &Compared| super::exit(std::slice::from_ref(item)) == Exit::CheckFailed;
        let differing = Vec::from_iter(items.iter_mut().filter(|item| differs(item)));
        if differing.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        request.nodes = differing.iter().map(|item| item.key.clone()).collect();
        for (item, again) in differing.into_iter().zip(client.compare(space, None, &request).await?.items) {
            item.outcome = remaining(&item.outcome, again.outcome);
        }
    }
    recheck_statements(client, space, &mut items).await?;
    Ok(items)
}

/// A comparison does not name statements, so each may have met new ones. A wait shows whether they arrive.
async fn recheck_statements(client: &Client, space: &str, items: &mut [Compared]) -> Result<(), ClientError> {
    let differing = Vec::from_iter(items.iter_mut().filter_map(|item| match &mut item.outcome {
        Outcome::Equal(found) if !found.charters_equal => Some((&item.key, found)),
        _ => None,
    }));
    if differing.is_empty() {
        return Ok(());
    }
    let holders = lag::ask(client, space, None, &client.expected_members(space).await?.items).await;
    for (key, found) in differing {
        found.charters_equal = holders.iter().any(|holder| holder.key == *key);
    }
    Ok(())
}

/// Reduces a recheck to the differences that the earlier comparison had too.
fn remaining(earlier: &Outcome, again: Outcome) -> Outcome {
    let (Outcome::Equal(first) | Outcome::Differs(first)) = earlier else { return again };
    let (Outcome::Equal(mut last) | Outcome::Differs(mut last)) = again else { return again };
    // A truncated list does not show which differences are new.
    if first.complete && last.complete {
        let listed = last.differences.len();
        last.differences = last.differences.into_iter().filter_map(|run| still_missing(first, run)).collect();
        last.differing = last.differences.len() as u64;
        last.settled &= last.differences.len() == listed;
    }
    last.charters_equal |= first.charters_equal;
    last.bytes += first.bytes;
    last.round_trips += first.round_trips;
    last.took_ms += first.took_ms;
    if last.differing == 0 && last.complete { Outcome::Equal(last) } else { Outcome::Differs(last) }
}

/// Limits a range of changes to those that were missing in the `first` comparison.
fn still_missing(first: &Told, run: DifferingRun) -> Option<DifferingRun> {
    let before =
        first.differences.iter().find(|before| (&before.doc, &before.actor) == (&run.doc, &run.actor))?;
    let goal = before.ours.max(before.theirs);
    if [before.kind, run.kind].contains(&DifferenceKind::Forked) {
        return Some(run);
    }
    (run.ours.min(run.theirs) < goal).then(|| DifferingRun {
        ours: run.ours.min(goal),
        theirs: run.theirs.min(goal),
        ..run
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn differs(runs: &[(&str, u64, u64)]) -> Outcome {
        let span = json!({ "from": "s-1", "to": "s-1" });
        let runs = Vec::from_iter(runs.iter().map(|(doc, ours, theirs)| {
            let kind = if ours < theirs { DifferenceKind::LackedHere } else { DifferenceKind::LackedThere };
            json!({ "doc": doc, "actor": "a", "kind": kind, "ours": ours, "theirs": theirs })
        }));
        let found = json!({
            "ours": span, "theirs": span, "settled": false, "charters_equal": true, "differing": runs.len(),
            "complete": true, "differences": runs, "bytes": 0, "round_trips": 0, "took_ms": 0
        });
        Outcome::Differs(serde_json::from_value(found).unwrap())
    }

    #[test]
    fn only_changes_that_were_already_missing_remain() {
        let first = differs(&[("hot", 5, 4), ("stuck", 2, 6), ("arrived", 1, 0)]);
        let again = differs(&[("hot", 9, 5), ("stuck", 3, 8), ("new", 0, 1)]);
        assert_eq!(remaining(&first, again), differs(&[("stuck", 3, 6)]));
        assert!(matches!(remaining(&first, differs(&[("hot", 9, 8)])), Outcome::Equal(_)));
    }

    #[test]
    fn a_truncated_list_hides_no_difference() {
        let Outcome::Differs(first) = differs(&[("listed", 1, 0)]) else { unreachable!() };
        let again = differs(&[("unlisted", 1, 0)]);
        assert_eq!(remaining(&Outcome::Differs(Told { complete: false, ..first }), again.clone()), again);
    }
}
