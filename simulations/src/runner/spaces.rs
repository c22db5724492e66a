//! Support for simulated runs with several spaces: finds a document's space, rejoins the spaces that a node lost with
//! its disk, and checks that no node stores another space's data (property 35).

use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Charter;
use starling_crdt::replica::LocalRequest;
use starling_crdt::replica::{CopyState, WaitReason};

use super::run::Run;
use crate::checks::oracle::separation;
use crate::checks::properties::Property;
use crate::scenario::layout::SHARED;
use crate::world::queue::Time;
use crate::world::workload::PlannedWrite;

impl Run<'_> {
    /// The ID of the space that holds a document.
    pub(super) fn space_id(&self, document: &str) -> SpaceId {
        self.spaces[self.layout.space_of(document)].id
    }

    /// The size of a write's value, which the workload of its space sets.
    pub(super) fn value_bytes(&self, write: &PlannedWrite) -> u64 {
        let space = self.layout.space_of(self.layout.name(write.document).as_str());
        self.layout.spaces[space].workload(self.scenario).value.0
    }

    /// Builds the request for a planned write.
    pub(super) fn request(&self, write: &PlannedWrite) -> LocalRequest {
        let name = self.layout.name(write.document);
        write.request_to(self.space_id(name.as_str()), name.clone(), self.value_bytes(write))
    }

    /// The members of a space among `nodes`.
    pub(super) fn members_among(&self, space: usize, nodes: &[usize]) -> Vec<usize> {
        nodes.iter().copied().filter(|node| self.oracle.ledger.is_member(*node, space)).collect()
    }

    /// The time at which a node joins, unless it is a member from the start.
    pub(super) fn joins_at(&self, node: usize) -> Option<Time> {
        self.plans.get(node)?.group.joins.map(|at| at.0)
    }

    /// Starts a node for the first time. Convergence is measured from here, as from the end of a fault.
    pub(super) fn join(&mut self, node: usize) {
        let now = self.world.now();
        self.probes.health.disturb();
        self.harm.end(node, now);
        self.harm.destroyed.insert(node);
        self.lose_copy(node, WaitReason::Founding);
        self.start(node);
        self.set_goal(now);
    }

    /// Lets a node join each of its spaces that its store lacks, in one of three ways:
    ///
    /// - `LocalRequest::Join`, an ordinary join that a member must approve, unless the scenario sets `secret` and the
    ///   space is the shared one. Only then does `host.copy`, the simulated `sync.json`, apply. The other two ways pass
    ///   it on, so that the node also awaits a sync.
    /// - `LocalRequest::Bootstrap`, if the node can approve its own join with the bootstrap secret. It needs no peer.
    /// - `LocalRequest::Join` with a sync to await if it cannot, as for a reader or a writer of one prefix, which has a ticket with fewer rights.
    ///   A member must approve the join.
    pub(super) fn rejoin(&mut self, node: usize) {
        let Some(reader) = self.world.node(node).reader() else { return };
        let own = self.oracle.ledger.spaces_of(node);
        let lost = Vec::from_iter(own.filter(|space| reader.space(self.spaces[*space].id).is_err()));
        self.join_spaces(node, &lost);
    }

    /// Returns true if a late joiner has learned that its join does not count.
    pub(super) fn is_locked_out(&self, node: usize) -> bool {
        let key = self.world.node(node).key;
        let is_removed = |charter: Charter| !charter.is_member(key) && charter.removal_of(key).is_some();
        self.joins_at(node).is_some() && self.world.charter(self.founding.space, node).is_some_and(is_removed)
    }

    /// Gives the newest secret to each host whose own was closed before a member learned of its join, as the manual asks.
    pub(super) fn replace_closed_secrets(&mut self) {
        let Some(new) = self.commands.secret.clone() else { return };
        for node in 0..self.plans.len() {
            let host = self.world.node(node);
            let has_used = |charter: Charter| {
                charter.invite(new.ticket.invite).is_some_and(|invite| invite.joined().contains(&host.key))
            };
            if host.runs()
                && self.is_honest(node)
                && self.is_locked_out(node)
                && !self.world.charter(new.id, node).is_some_and(has_used)
            {
                self.join_spaces(node, &[SHARED]);
            }
        }
    }

    fn join_spaces(&mut self, node: usize, spaces: &[usize]) {
        let reissued = self.commands.secret.clone();
        for space in spaces.iter().map(|space| &self.spaces[*space]) {
            let space = reissued.as_deref().filter(|new| new.id == space.id).unwrap_or(space);
            let ticket = Box::new(space.ticket_of(self.world.stands_at(node)).clone());
            let host = self.world.node(node);
            let Some(mut copy) = host.copy.filter(|_| space.id == self.founding.space) else {
                self.world.submit(node, LocalRequest::Join { ticket, awaited: None });
                continue;
            };
            let join = if let Some(statements) =
                space.self_approval(node, &host.identity, host.clock.now(self.world.now()).wall)
            {
                LocalRequest::Bootstrap { ticket, statements, awaited: Some(copy.awaited(true)) }
            } else {
                copy.state = CopyState::Waiting(WaitReason::Joined);
                LocalRequest::Join { ticket, awaited: Some(copy.awaited(false)) }
            };
            self.world.submit(node, join);
        }
    }

    /// Checks that no running node stores anything of a space that it is not in. Hostile and revoked nodes count too:
    /// they could store it only if a member had sent it.
    pub(super) fn check_separation(&mut self) {
        if self.spaces.len() == 1 {
            return;
        }
        for node in 0..self.world.nodes().len() {
            let Some(reader) = self.world.node(node).reader().filter(|_| !self.has_bit_rot(node)) else {
                continue;
            };
            let ledger = &self.oracle.ledger;
            let own = ledger.spaces_of(node).map(|space| self.spaces[space].id).collect();
            // An unreadable store is the subject of other properties.
            if let Ok(found) =
                separation::check(node, reader.store(), &own, |name| ledger.replicates(node, name))
            {
                self.count_check(Property::SpacesSeparate);
                found.into_iter().for_each(|found| self.find(found));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::record::Verdict;
    use crate::runner::Stage;
    use crate::scenario::load_text;

    #[test]
    fn a_shop_that_starts_with_the_rows_of_another_violates_separation() {
        let text = "extends = 'sites'\nrevoke = []\n[[group]]\nname = 'shop'\ncount = 6";
        let loaded = load_text("t", text, None).unwrap_or_else(|found| panic!("{found:#?}"));
        let mut stage = Stage::load(&loaded).unwrap();
        let foreign = stage.spaces[2].rows.clone();
        for (table, key, value) in foreign.iter() {
            stage.spaces[1].rows.put(table, key.to_vec(), value.unwrap().to_vec());
        }
        let record = stage.run_once(1).unwrap();
        let found = record.violations.iter().filter(|found| found.name == "spaces-stay-separate");
        let nodes: Vec<_> =
            found.map(|found| record.nodes[found.node.unwrap() as usize].name.as_str()).collect();
        assert_eq!((record.verdict, nodes), (Verdict::Violated, vec!["shop-0"]));
    }
}
