//! The state of a simulated run that every check may read: the scenario, the world, the oracles and the faults so far.

pub(crate) mod convergence;
pub(crate) mod faults;
pub(crate) mod impairments;
pub(crate) mod names;
pub(crate) mod naming;
pub(crate) mod retention;

use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId, StatementId};
use starling_crdt::charter::Charter;
use starling_crdt::replica::{CopyState, LocalRequest};
use starling_crdt::store::tables::{QuarantineRecord, record};
use starling_crdt::store::{StoreRead, Table};

use self::faults::StagedFault;
use self::impairments::Harm;
use self::retention::RetentionLog;
use super::oracle::Oracle;
use super::oracle::chunk::Hash;
use super::properties::exceptions::Exception;
use super::properties::exceptions::Exceptions;
use super::properties::health::Health;
use super::transfers::accounts;
use crate::record::PartitionSpan;
use crate::scenario::Selector;
use crate::scenario::events::CommandKind;
use crate::scenario::layout::Layout;
use crate::scenario::layout::SHARED;
use crate::scenario::{NodePlan, Scenario};
use crate::world::World;
use crate::world::founding::{FoundedSpace, Founding};
use crate::world::queue::Time;
use crate::world::workload::PlannedWrite;
use std::collections::{BTreeMap, BTreeSet};

/// The facts of a run so far. It holds no check's state.
pub(crate) struct Fleet<'a> {
    pub(crate) scenario: &'a Scenario,
    /// The nodes as the scenario defines them, without clones.
    pub(crate) plans: Vec<NodePlan<'a>>,
    pub(crate) founding: &'a Founding,
    pub(crate) layout: &'a Layout,
    pub(crate) spaces: &'a [FoundedSpace],
    pub(crate) seed: u64,
    pub(crate) exceptions: Exceptions,
    /// The workload.
    pub(crate) writes: Vec<PlannedWrite>,
    /// The initial documents, and those that a `[[write]]` names.
    pub(crate) own_names: BTreeSet<DocumentName>,
    /// The most that the initial documents add to a store, or to a sync from nothing.
    pub(crate) initial_bytes: u64,

    pub(crate) world: World,
    pub(crate) oracle: Oracle,
    pub(crate) retention: RetentionLog,
    /// The protocol violations that each node has charged to each other.
    pub(crate) offences: BTreeMap<(usize, usize), u64>,

    pub(crate) faults: Vec<StagedFault>,
    pub(crate) bands: Vec<PartitionSpan>,
    pub(crate) harm: Harm,
    pub(crate) health: Health,
    /// The time at which the latest `[[command]]` began.
    pub(crate) last_command_at: Time,
    /// The time at which all faults ended.
    pub(crate) healed: Option<Time>,
    /// The time since which the healed fleet has been converged.
    pub(crate) converged: Option<Time>,
}

impl Fleet<'_> {
    pub(crate) fn keys_of(&self, nodes: &[Selector]) -> Vec<AuthorKey> {
        nodes
            .iter()
            .flat_map(|nodes| nodes.candidates(self.scenario))
            .map(|node| self.world.node(node).key)
            .collect()
    }

    /// Returns true if a command has written a member off by now.
    pub(crate) fn is_written_off(&self, key: AuthorKey) -> bool {
        let mut commands = self.scenario.commands.iter().filter(|command| command.at.0 <= self.world.now());
        self.exceptions.has(Exception::WrittenOff)
            && commands.any(|command| {
                matches!(&command.kind, CommandKind::WriteOff { member } if self.keys_of(std::slice::from_ref(member)) == [key])
            })
    }

    /// Returns true if a command has begun to replace the bootstrap secret.
    pub(crate) fn has_closed_secret(&self) -> bool {
        let mut started = self.scenario.commands.iter().filter(|command| command.at.0 <= self.world.now());
        started.any(|command| matches!(command.kind, CommandKind::Reissue))
    }

    pub(crate) fn is_current(&self, node: usize) -> bool {
        self.world.node(node).copy.is_some_and(|copy| copy.state == CopyState::Current)
    }

    /// Returns true unless the node waits for a sync.
    pub(crate) fn has_current_copy(&self, node: usize) -> bool {
        !self.scenario.secret || self.is_current(node)
    }

    /// Returns true if a node has quarantined the change with a reason.
    pub(crate) fn is_quarantined(&self, node: usize, document: &str, hash: Hash) -> bool {
        let reader = self.world.node(node).reader();
        let name = DocumentName::new(document).ok();
        reader.zip(name).is_some_and(|(reader, name)| self.has_reason(reader.store(), &name, hash))
    }

    pub(crate) fn has_reason(&self, store: &dyn StoreRead, name: &DocumentName, hash: Hash) -> bool {
        let key = self.oracle.index_of(store, name.as_str()).quarantined(name, ChangeHash(hash));
        let value = store.value(Table::Quarantine, &key).ok().flatten();
        let kept = value.and_then(|value| record::<QuarantineRecord>(&value, "quarantine record").ok());
        kept.is_some_and(|kept| !kept.reason.is_empty())
    }

    /// Returns true if a node stores a statement of the shared space; `None` if its store cannot be read.
    pub(crate) fn has_statement(&self, node: usize, statement: StatementId) -> Option<bool> {
        let store = self.world.node(node).reader()?.store();
        let key = self.oracle.index_of_space(store, SHARED).statement(statement);
        Some(store.value(Table::Statements, &key).ok()?.is_some())
    }

    pub(crate) fn is_to_be_revoked(&self, node: usize) -> bool {
        self.scenario.revoke.iter().any(|revoke| revoke.member.candidates(self.scenario) == [node])
    }

    /// Returns true if a node has never been marked as hostile.
    pub(crate) fn is_honest(&self, node: usize) -> bool {
        !self.oracle.hostile.contains(&node)
    }

    /// The honest nodes that are running.
    pub(crate) fn honest_running(&self) -> Vec<usize> {
        (0..self.world.nodes().len())
            .filter(|node| self.is_honest(*node) && self.world.node(*node).runs())
            .collect()
    }

    /// The ID of the space that holds a document.
    pub(crate) fn space_id(&self, document: &str) -> SpaceId {
        self.spaces[self.layout.space_of(document)].id
    }

    /// The size of a write's value, which the workload of its space sets.
    pub(crate) fn value_bytes(&self, write: &PlannedWrite) -> u64 {
        let space = self.layout.space_of(self.layout.name(write.document).as_str());
        self.layout.spaces[space].workload(self.scenario).value.0
    }

    /// Builds the request for a planned write.
    pub(crate) fn request(&self, write: &PlannedWrite) -> LocalRequest {
        let name = self.layout.name(write.document);
        write.request_to(self.space_id(name.as_str()), name.clone(), self.value_bytes(write))
    }

    /// The members of a space among `nodes`.
    pub(crate) fn members_among(&self, space: usize, nodes: &[usize]) -> Vec<usize> {
        nodes.iter().copied().filter(|node| self.oracle.ledger.is_member(*node, space)).collect()
    }

    /// The time at which a node joins, unless it is a member from the start.
    pub(crate) fn joins_at(&self, node: usize) -> Option<Time> {
        self.plans.get(node)?.group.joins.map(|at| at.0)
    }

    /// Returns true if a late joiner has learned that its join does not count.
    pub(crate) fn is_locked_out(&self, node: usize) -> bool {
        let key = self.world.node(node).key;
        let is_removed = |charter: Charter| !charter.is_member(key) && charter.removal_of(key).is_some();
        self.joins_at(node).is_some() && self.world.charter(self.founding.space, node).is_some_and(is_removed)
    }

    /// Returns true if a late joiner knows that the revocation of another node has removed it too.
    pub(crate) fn is_revoked_with_witness(&self, node: usize) -> bool {
        !self.scenario.revoke.is_empty()
            && self.exceptions.has(Exception::RevokedWitness)
            && self.is_locked_out(node)
    }

    pub(crate) fn may_forget_members(&self) -> bool {
        let (wiped, others): (Vec<_>, Vec<_>) =
            (0..self.plans.len()).partition(|node| self.loses_disk(*node));
        let last_loss = wiped.into_iter().filter_map(|node| self.first_loses_disk_at(node)).max();
        // A host that joins afterwards has no copy of its own.
        last_loss.is_some()
            && others.into_iter().all(|node| self.joins_at(node) >= last_loss)
            && self.exceptions.has(Exception::EveryCopyLost)
    }

    /// Formats a set of nodes, using group names for complete groups.
    pub(crate) fn named(&self, nodes: &[usize]) -> String {
        let fleet = self.world.nodes().iter().enumerate().map(|(index, node)| {
            let group = self.plans.get(index).map(|plan| plan.group.name.as_str());
            (node.name.as_str(), group.unwrap_or_default())
        });
        naming::named(nodes, &fleet.collect::<Vec<_>>())
    }

    /// The documents that a node may show, apart from the short-lived ones.
    pub(crate) fn names_shown(&self, node: usize) -> Vec<DocumentName> {
        let numbers =
            self.oracle.ledger.spaces_of(node).flat_map(|space| self.layout.spaces[space].documents());
        let mut names = Vec::from_iter(numbers.map(|number| self.layout.name(number).clone()));
        names.extend(self.own_names.iter().cloned());
        if self.scenario.workload.mix.transfer > 0 {
            names.extend(accounts());
        }
        names
    }
}
