//! Checks property 40 at the end of a run: every erasure has ended, and pruning has caught up.
//!
//! A run in which nothing could be pruned is undecided, and says why.

use std::collections::BTreeSet;

use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::replica::{PendingErasure, RetentionStatus};

use super::views::{RECONNECT, report_failure};
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::{Finding, Property};
use crate::world::queue::Time;

/// Time for an erasure to reach every member of a healed fleet.
const ERASE_TIME: Time = 2 * RECONNECT;

pub(crate) fn check_finished(fleet: &Fleet<'_>, checked: &mut Checked) {
    check_erasures_ended(fleet, checked);
    let Some(retention) = &fleet.scenario.retention else { return };
    let causes = Vec::from_iter(
        (0..fleet.retention.archives.len()).map(|document| check_pruned(fleet, checked, document)),
    );
    if fleet.retention.prunes == 0 {
        let cause = causes.into_iter().flatten().next().unwrap_or("no document has a history");
        checked.undecided.push(format!("nothing was pruned: {cause}"));
    } else if retention.power_cuts > 0.0 && fleet.retention.power_cuts == 0 {
        checked.undecided.push("no power cut hit a prune".to_owned());
    }
}

fn status_of<'a>(fleet: &'a Fleet<'_>, node: usize, space: SpaceId) -> Option<&'a RetentionStatus> {
    fleet.retention.statuses.get(&(node, space)).filter(|_| fleet.is_honest(node))
}

fn pending_erasures<'a>(fleet: &'a Fleet<'_>, node: usize) -> &'a [PendingErasure] {
    status_of(fleet, node, fleet.founding.space).map_or(&[], |status| &status.pending_erasures)
}

/// Returns true if a request stands on a node, and is no longer pending there.
pub(crate) fn has_finished(fleet: &Fleet<'_>, node: usize, request: StatementId) -> bool {
    let space = fleet.founding.space;
    status_of(fleet, node, space).is_some()
        && pending_erasures(fleet, node).iter().all(|pending| pending.statement != request)
        && fleet.world.charter(space, node).is_some_and(|charter| charter.stands(request))
}

/// Returns true if a revoking node has lost its disk since, and so perhaps the baseline that it refers to.
fn has_lost_baseline_of_revocation(fleet: &Fleet<'_>) -> bool {
    let mut revocations = fleet.scenario.revoke.iter();
    revocations.any(|revoke| fleet.has_lost_disk_since(revoke.by.candidates(fleet.scenario)[0], revoke.at.0))
}

/// The time of the last fault, erasure or command.
fn quiet_since(fleet: &Fleet<'_>) -> Time {
    let erasures =
        fleet.retention.archives.iter().flat_map(|archive| &archive.erasures).map(|erasure| erasure.at);
    erasures.chain([fleet.last_command_at]).fold(fleet.scenario.duration.0, Time::max)
}

fn check_erasures_ended(fleet: &Fleet<'_>, checked: &mut Checked) {
    if fleet.scenario.erase.is_empty() {
        return;
    }
    let sound = fleet.honest_running();
    let is_able = |key: &AuthorKey| {
        fleet.world.nodes_of(*key).any(|node| sound.contains(&node) && fleet.has_current_copy(node))
    };
    let mut undecided = BTreeSet::new();
    let mut unfinished = Vec::new();
    for &node in &sound {
        if status_of(fleet, node, fleet.founding.space).is_none() && fleet.has_current_copy(node) {
            undecided.insert("a node did not report its erasures");
        }
        for request in pending_erasures(fleet, node) {
            if quiet_since(fleet) + ERASE_TIME > fleet.world.now() {
                undecided.insert("an erasure has not ended: the drain is too short");
            } else if !request.keeper.iter().chain(&request.awaited).all(is_able) {
                undecided
                    .insert("an erasure has not ended: a member is down or hostile, or has no current copy");
            } else {
                let awaited =
                    Vec::from_iter(request.awaited.iter().flat_map(|key| fleet.world.nodes_of(*key)));
                let cause = match request {
                    _ if !request.overdue.is_empty() => "waits for a decision about overdue edits".to_owned(),
                    PendingErasure { is_answered: true, .. } => "has not applied the answer".to_owned(),
                    PendingErasure { keeper: None, .. } => "knows no keeper".to_owned(),
                    _ if !awaited.is_empty() => format!("waits for {}", fleet.named(&awaited)),
                    _ if !request.unsettled.is_empty() => "asks for another".to_owned(),
                    _ => "waits for the keeper".to_owned(),
                };
                unfinished.push(Finding::at(
                    Property::PrunesFinish,
                    node,
                    format!("has not finished an erasure: it {cause}"),
                ));
            }
        }
    }
    checked.count_checks(Property::PrunesFinish, sound.len() as u64);
    checked.undecided.extend(undecided.into_iter().map(str::to_owned));
    unfinished.into_iter().for_each(|finding| checked.report(finding));
}

/// Checks that no node still stores a document's old changes. Returns the cause if that cannot be expected.
fn check_pruned(fleet: &Fleet<'_>, checked: &mut Checked, document: usize) -> Option<&'static str> {
    let retention = fleet.scenario.retention.as_ref()?;
    let name = fleet.name_of(document);
    let space = fleet.space_id(name.as_str());
    let nodes =
        Vec::from_iter(fleet.honest_running().into_iter().filter(|node| fleet.replicates(*node, document)));
    let is_sound = |key: &AuthorKey| nodes.iter().any(|node| fleet.world.node(*node).key == *key);
    let status = nodes.iter().find_map(|node| status_of(fleet, *node, space));
    let Some(status) = status.filter(|status| status.policy.is_some()) else {
        return Some("the retention was not set, or was lost with a disk");
    };
    if status.keepers.is_empty() || !status.keepers.iter().all(is_sound) {
        return Some("the only keeper was revoked, or a keeper is down or hostile");
    } else if fleet.exceptions.has(Exception::EveryCopyLost) && has_lost_baseline_of_revocation(fleet) {
        return Some("a revocation waits for a baseline that was lost with a disk");
    } else if status
        .keepers
        .iter()
        .all(|key| fleet.world.nodes_of(*key).all(|node| !fleet.has_current_copy(node)))
    {
        return Some("no keeper has a current copy");
    }
    // A change misses at most one mark. Each keeper waits half a period longer than the one before it.
    let periods = 3 * retention.period.0 + retention.period.0 / 2 * status.keepers.len() as Time;
    let absence =
        if nodes.len() < fleet.plans.len() - fleet.scenario.revoke.len() { retention.grace.0 } else { 0 };
    let archive = &fleet.retention.archives[document];
    let written = archive.changes.iter().map(|change| change.born).max().unwrap_or(0);
    let due = written.max(quiet_since(fleet)) + 2 * RECONNECT + absence + periods;
    if due > fleet.world.now() {
        return Some("the drain is too short");
    }
    for node in nodes {
        let left = fleet.unpruned_changes(node, document);
        let failure = (left > 1).then(|| format!("still stores {left} changes that are due to be pruned"));
        report_failure(fleet, checked, Property::PrunesFinish, node, document, failure);
    }
    None
}
