//! Checks property 40 at the end of a run: every erasure has ended, and pruning has caught up.
//!
//! An erasure's *writer* is the node that issued it, and that must write its documents' values again. A run in which
//! nothing could be pruned is undecided, and says why.

use starling_crdt::id::{AuthorKey, SpaceId};
use starling_crdt::replica::RetentionStatus;

use super::judge::RECONNECT;
use crate::properties::Finding;
use crate::properties::exceptions::Exception;
use crate::properties::retention::FINISHES;
use crate::runner::run::Run;
use crate::scenario::FaultKind;
use crate::world::queue::{SECOND, Time};

/// The longest time for which new keepers wait for a former one.
const HANDOVER: Time = 30 * SECOND;
/// Time for an erasure to reach every member of a healed fleet.
const ERASE_TIME: Time = 2 * RECONNECT;

impl Run<'_> {
    pub(super) fn check_finished(&mut self) {
        for (event, ..) in &self.retention.uncommitted {
            self.findings
                .undecided
                .push(format!("erase {} did not happen: its node did not commit it", event + 1));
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

    /// The writers of the erasures that a node has not finished.
    pub(in crate::runner) fn awaited_writers(&self, node: usize, space: SpaceId) -> &[AuthorKey] {
        self.status_of(node, space)
            .and_then(|status| status.erasure.as_ref())
            .map_or(&[], |erasure| &erasure.awaited)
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

    /// Returns true if an erasure of this writer needs an operator: the writer lost its disk afterwards, or it was
    /// revoked by a node that did.
    fn is_lost(&self, writer: AuthorKey) -> bool {
        let erasures = self.retention.archives.iter().flat_map(|archive| &archive.erasures);
        erasures.filter(|erasure| self.world.node(erasure.issuer).key == writer).any(|erasure| {
            let revocation = self
                .scenario
                .revoke
                .iter()
                .find(|revoke| revoke.member.candidates(self.scenario) == [erasure.issuer]);
            let successor = revocation.map(|revoke| (revoke.by.candidates(self.scenario)[0], revoke.at.0));
            self.has_lost_disk_since(erasure.issuer, erasure.at)
                || successor.is_some_and(|(node, at)| self.has_lost_disk_since(node, at))
        })
    }

    /// Returns true if a node has not finished the erasure of a lost writer. The later erasures wait for that one.
    pub(in crate::runner) fn awaits_lost_writer(&self, node: usize) -> bool {
        self.exceptions.has(Exception::LostWriter)
            && self.awaited_writers(node, self.founding.space).iter().any(|writer| self.is_lost(*writer))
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
        if self.scenario.erase.is_empty() || self.quiet_since() + ERASE_TIME > self.world.now() {
            return;
        }
        for node in self.sound() {
            if self.status_of(node, self.founding.space).is_none() && self.has_current_copy(node) {
                self.findings.undecided.push("a node did not report its erasures".to_owned());
            }
            self.count_check(FINISHES);
            let awaited = self.awaited_writers(node, self.founding.space);
            if let Some(writer) = awaited.first().filter(|_| !self.awaits_lost_writer(node)) {
                let writer = self.world.nodes_of(*writer).next().unwrap_or(node);
                self.find(
                    Finding::at(FINISHES, node, "has not finished an erasure by {other}").about(writer),
                );
            }
        }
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
        } else if nodes.iter().any(|node| !self.awaited_writers(*node, space).is_empty()) {
            return Some("an erasure has not ended");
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
        let handover = if self.scenario.commands.is_empty() { 0 } else { HANDOVER };
        let archive = &self.retention.archives[document];
        let written = archive.changes.iter().map(|change| change.born).max().unwrap_or(0);
        let due = written.max(self.quiet_since()) + 2 * RECONNECT + handover.max(absence) + periods;
        if due > self.world.now() {
            return Some("the drain is too short");
        }
        for node in nodes {
            let left = self.unpruned_changes(node, document);
            let failure =
                (left > 1).then(|| format!("still stores {left} changes that are due to be pruned"));
            self.judge(FINISHES, node, document, failure);
        }
        None
    }
}
