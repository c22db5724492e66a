//! Submits an operator's commands, such as retention changes and readmissions, to simulated nodes.
//!
//! It also collects each node's prunes, incidents and written rows for the retention checks.

use starling_crdt::admin::{Plan, PlanError, Planner};
use starling_crdt::base::id::{DocumentName, SpaceId, StatementId};
use starling_crdt::replica::{Incident, LocalRequest, Output, Prune, Reply, RetentionStatus};

use super::World;

/// The reports of a process that have not been collected.
#[derive(Default)]
pub(crate) struct Reports {
    /// The baselines installed.
    pub(crate) prunes: Vec<(SpaceId, Prune)>,
    /// The last reply to [`LocalRequest::Recovery`] in each space.
    pub(crate) incidents: std::collections::BTreeMap<SpaceId, Vec<Incident>>,
    /// The last reply to [`LocalRequest::Retention`] in each space.
    pub(crate) statuses: std::collections::BTreeMap<SpaceId, RetentionStatus>,
    /// The keys of the rows that it wrote or removed.
    pub(crate) keys: Vec<Vec<u8>>,
}

impl Reports {
    pub(super) fn note(&mut self, output: &Output) {
        match output {
            Output::Pruned(space, prune) => self.prunes.push((*space, *prune)),
            Output::Reply { reply: Ok(Reply::Recovery(space, recovery)), .. } => {
                drop(self.incidents.insert(*space, recovery.incidents.clone()))
            }
            Output::Reply { reply: Ok(Reply::Retention(space, status)), .. } => {
                drop(self.statuses.insert(*space, (**status).clone()))
            }
            _ => {}
        }
    }
}

impl World {
    /// Collects a process's reports. It records keys only after the first call.
    pub(crate) fn take_reports(&mut self, node: usize) -> Reports {
        let Some(process) = self.nodes[node].process.as_mut() else { return Reports::default() };
        Reports { keys: process.replica.store().take_keys(), ..std::mem::take(&mut process.reports) }
    }

    /// Makes a plan on an admin's node and issues it. Returns its last statement, unless the node is down or refuses.
    pub(crate) fn administer(
        &mut self,
        space: SpaceId,
        admin: usize,
        plan: impl FnOnce(&Planner<'_>) -> Result<Plan, PlanError>,
    ) -> Option<StatementId> {
        let drafts = self.plan(space, admin, plan)?.drafts;
        let statement = drafts.last()?.id();
        self.submit(admin, LocalRequest::Issue { space, drafts }).map(|_| statement)
    }

    /// Makes a plan on an admin's node, unless that is down or refuses.
    pub(crate) fn plan(
        &self,
        space: SpaceId,
        admin: usize,
        plan: impl FnOnce(&Planner<'_>) -> Result<Plan, PlanError>,
    ) -> Option<Plan> {
        self.inspect(space, admin, plan)?.ok()
    }

    /// Asks the planner on an admin's node, unless that is down.
    pub(crate) fn inspect<T>(
        &self,
        space: SpaceId,
        admin: usize,
        ask: impl FnOnce(&Planner<'_>) -> Result<T, PlanError>,
    ) -> Option<Result<T, PlanError>> {
        let node = &self.nodes[admin];
        let reader = node.reader()?;
        let time = node.clock.now(self.now).wall;
        Some(ask(&Planner::new(reader.store(), &reader.space(space).ok()?, node.key, time).ok()?))
    }

    /// Readmits the hidden changes of one document.
    pub(crate) fn readmit(&mut self, node: usize, space: SpaceId, document: DocumentName) {
        let hidden = self.nodes[node].reader().map(|reader| reader.hidden(space, &document, |_| true));
        if let Some(hidden) = hidden.and_then(Result::ok).filter(|hidden| !hidden.is_empty()) {
            let changes = || hidden.iter().map(|hidden| hidden.change).collect();
            self.submit(
                node,
                LocalRequest::ReadmitAll { space, document: document.clone(), changes: changes() },
            );
            if hidden.iter().any(|hidden| hidden.is_overdue) {
                self.submit(node, LocalRequest::ReadmitForced { space, document, changes: changes() });
            }
        }
    }
}
