//! Checks property 40 at the end of a run: every erasure has ended, and pruning has caught up.
//!
//! A run in which nothing could be pruned is undecided, and says why.

use std::collections::BTreeSet;

use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::replica::{PendingErasure, RetentionStatus};

use super::judge::RECONNECT;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::exceptions::Exception;
use crate::runner::run::Run;
use crate::scenario::FaultKind;
use crate::world::queue::Time;

/// Time for an erasure to reach every member of a healed fleet.
const ERASE_TIME: Time = 2 * RECONNECT;

impl Run<'_> {
    pub(super) fn check_finished(&mut self) {
        for event in self.retention.erasing.failed() {
            let words = format!("erase {} did not happen: its node was down or refused", event + 1);
            self.findings.undecided.push(words);
        }
        self.check_erasures_ended();
        let Some(retention) = &self.scenario.retention else { return };
        let causes =
            Vec::from_iter((0..self.retention.archives.len()).map(|document| self.check_pruned(document)));
        if self.retention.prunes == 0 {
            let cause = causes.into_iter().flatten().next().unwrap_or("no document has a history");
            self.findings.undecided.push(format!("nothing was pruned: {cause}"));
        } else if retention.power_cuts > 0.0 && self.retention.power_cuts == 0 {
            self.findings.undecided.push("no power cut hit a prune".to_owned());
        }
    }

    fn status_of(&self, node: usize, space: SpaceId) -> Option<&RetentionStatus> {
        self.retention.statuses.get(&(node, space)).filter(|_| self.is_honest(node))
    }

    fn pending_erasures(&self, node: usize) -> &[PendingErasure] {
        self.status_of(node, self.founding.space).map_or(&[], |status| &status.pending_erasures)
    }

    /// Returns true if a request stands on a node, and is no longer pending there.
    pub(super) fn has_finished(&self, node: usize, request: StatementId) -> bool {
        let space = self.founding.space;
        self.status_of(node, space).is_some()
            && self.pending_erasures(node).iter().all(|pending| pending.statement != request)
            && self.world.charter(space, node).is_some_and(|charter| charter.stands(request))
    }

    /// Returns true if a node lost its disk after `time`.
    fn has_lost_disk_since(&self, node: usize, time: Time) -> bool {
        let faults = self.faults.iter().filter(|fault| {
            matches!(fault.kind, FaultKind::Wipe | FaultKind::Restore { .. } | FaultKind::BitRot { .. })
        });
        faults
            .flat_map(|fault| &fault.spans)
            .any(|span| span.to_us >= time && span.nodes.contains(&(node as u32)))
    }

    /// Returns true if a revoking node has lost its disk since, and so perhaps the baseline that it refers to.
    fn has_lost_baseline_of_revocation(&self) -> bool {
        let mut revocations = self.scenario.revoke.iter();
        revocations
            .any(|revoke| self.has_lost_disk_since(revoke.by.candidates(self.scenario)[0], revoke.at.0))
    }

    /// The time of the last fault, erasure or command.
    fn quiet_since(&self) -> Time {
        let erasures =
            self.retention.archives.iter().flat_map(|archive| &archive.erasures).map(|erasure| erasure.at);
        erasures.chain([self.commands.last_start]).fold(self.scenario.duration.0, Time::max)
    }

    fn check_erasures_ended(&mut self) {
        if self.scenario.erase.is_empty() {
            return;
        }
        let sound = self.sound();
        let is_able = |key: &AuthorKey| {
            self.world.nodes_of(*key).any(|node| sound.contains(&node) && self.has_current_copy(node))
        };
        let mut undecided = BTreeSet::new();
        let mut unfinished = Vec::new();
        for &node in &sound {
            if self.status_of(node, self.founding.space).is_none() && self.has_current_copy(node) {
                undecided.insert("a node did not report its erasures");
            }
            for request in self.pending_erasures(node) {
                if self.quiet_since() + ERASE_TIME > self.world.now() {
                    undecided.insert("an erasure has not ended: the drain is too short");
                } else if !request.keeper.iter().chain(&request.awaited).all(is_able) {
                    undecided.insert(
                        "an erasure has not ended: a member is down or hostile, or has no current copy",
                    );
                } else {
                    let awaited =
                        Vec::from_iter(request.awaited.iter().flat_map(|key| self.world.nodes_of(*key)));
                    let cause = match request {
                        _ if !request.overdue.is_empty() => {
                            "waits for a decision about overdue edits".to_owned()
                        }
                        PendingErasure { is_answered: true, .. } => "has not applied the answer".to_owned(),
                        PendingErasure { keeper: None, .. } => "knows no keeper".to_owned(),
                        _ if !awaited.is_empty() => format!("waits for {}", self.named(&awaited)),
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
        self.findings.count_checks(Property::PrunesFinish, sound.len() as u64);
        self.findings.undecided.extend(undecided.into_iter().map(str::to_owned));
        unfinished.into_iter().for_each(|finding| self.find(finding));
    }

    /// Checks that no node still stores a document's old changes. Returns the cause if that cannot be expected.
    fn check_pruned(&mut self, document: usize) -> Option<&'static str> {
        let retention = self.scenario.retention.as_ref()?;
        let name = self.name_of(document);
        let space = self.space_id(name.as_str());
        let nodes = Vec::from_iter(self.sound().into_iter().filter(|node| self.replicates(*node, document)));
        let is_sound = |key: &AuthorKey| nodes.iter().any(|node| self.world.node(*node).key == *key);
        let status = nodes.iter().find_map(|node| self.status_of(*node, space));
        let Some(status) = status.filter(|status| status.policy.is_some()) else {
            return Some("the retention was not set, or was lost with a disk");
        };
        if status.keepers.is_empty() || !status.keepers.iter().all(is_sound) {
            return Some("the only keeper was revoked, or a keeper is down or hostile");
        } else if self.exceptions.has(Exception::EveryCopyLost) && self.has_lost_baseline_of_revocation() {
            return Some("a revocation waits for a baseline that was lost with a disk");
        } else if status
            .keepers
            .iter()
            .all(|key| self.world.nodes_of(*key).all(|node| !self.has_current_copy(node)))
        {
            return Some("no keeper has a current copy");
        }
        // A change misses at most one mark. Each keeper waits half a period longer than the one before it.
        let periods = 3 * retention.period.0 + retention.period.0 / 2 * status.keepers.len() as Time;
        let absence =
            if nodes.len() < self.plans.len() - self.scenario.revoke.len() { retention.grace.0 } else { 0 };
        let archive = &self.retention.archives[document];
        let written = archive.changes.iter().map(|change| change.born).max().unwrap_or(0);
        let due = written.max(self.quiet_since()) + 2 * RECONNECT + absence + periods;
        if due > self.world.now() {
            return Some("the drain is too short");
        }
        for node in nodes {
            let left = self.unpruned_changes(node, document);
            let failure =
                (left > 1).then(|| format!("still stores {left} changes that are due to be pruned"));
            self.judge(Property::PrunesFinish, node, document, failure);
        }
        None
    }
}
