//! Lets nodes join their spaces: late, or again after they lost a disk.

use starling_crdt::charter::Charter;
use starling_crdt::replica::{CopyState, LocalRequest, WaitReason};

use super::run::Run;
use crate::scenario::layout::SHARED;

impl Run<'_> {
    /// Handles the loss of a node's disk, which leaves it waiting for this reason.
    pub(super) fn lose_copy(&mut self, node: usize, reason: WaitReason) {
        if !self.fleet.scenario.secret {
            return;
        }
        self.fleet.world.await_sync(node, reason);
        self.checks.freshness.copy_lost(&self.fleet, node, reason);
    }

    /// Starts a node for the first time. Convergence is measured from here, as from the end of a fault.
    pub(super) fn join(&mut self, node: usize) {
        let now = self.fleet.world.now();
        self.fleet.health.disturb();
        self.fleet.harm.end(node, now);
        self.fleet.harm.destroyed.insert(node);
        self.lose_copy(node, WaitReason::Founding);
        self.start(node);
        self.fleet.set_goal(now);
    }

    /// Lets a node join each of its spaces that its store lacks, in one of three ways:
    ///
    /// - `LocalRequest::Join`, an ordinary join that a member must approve, unless the scenario sets `secret` and the
    ///   space is the shared one. Only then does `host.copy`, the simulated `sync.json`, apply. The other two ways pass
    ///   it on, so that the node also awaits a sync.
    /// - `LocalRequest::Bootstrap`, if the node can approve its own join with the bootstrap secret. It needs no peer.
    /// - `LocalRequest::Join` with a sync to await if it cannot, as for a reader or a writer of one prefix, which has a
    ///   ticket with fewer rights.
    ///   A member must approve the join.
    pub(super) fn rejoin(&mut self, node: usize) {
        let Some(reader) = self.fleet.world.node(node).reader() else { return };
        let own = self.fleet.oracle.ledger.spaces_of(node);
        let lost = Vec::from_iter(own.filter(|space| reader.space(self.fleet.spaces[*space].id).is_err()));
        self.join_spaces(node, &lost);
    }

    /// Gives the newest secret to each host whose own was closed before a member learned of its join, as the manual asks.
    pub(super) fn replace_closed_secrets(&mut self) {
        let Some(new) = self.commands.secret.clone() else { return };
        for node in 0..self.fleet.plans.len() {
            let host = self.fleet.world.node(node);
            let has_used = |charter: Charter| {
                charter.invite(new.ticket.invite).is_some_and(|invite| invite.joined().contains(&host.key))
            };
            if host.runs()
                && self.fleet.is_honest(node)
                && self.fleet.is_locked_out(node)
                && !self.fleet.world.charter(new.id, node).is_some_and(has_used)
            {
                self.join_spaces(node, &[SHARED]);
            }
        }
    }

    fn join_spaces(&mut self, node: usize, spaces: &[usize]) {
        let reissued = self.commands.secret.clone();
        for space in spaces.iter().map(|space| &self.fleet.spaces[*space]) {
            let space = reissued.as_deref().filter(|new| new.id == space.id).unwrap_or(space);
            let ticket = Box::new(space.ticket_of(self.fleet.world.position_of(node)).clone());
            let host = self.fleet.world.node(node);
            let Some(mut copy) = host.copy.filter(|_| space.id == self.fleet.founding.space) else {
                self.fleet.world.submit(node, LocalRequest::Join { ticket, awaited: None });
                continue;
            };
            let join = if let Some(statements) =
                space.self_approval(node, &host.identity, host.clock.now(self.fleet.world.now()).wall)
            {
                LocalRequest::Bootstrap { ticket, statements, awaited: Some(copy.awaited(true)) }
            } else {
                copy.state = CopyState::Waiting(WaitReason::Joined);
                LocalRequest::Join { ticket, awaited: Some(copy.awaited(false)) }
            };
            self.fleet.world.submit(node, join);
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
