//! Administers the spaces of a mesh, as the service does.

use std::time::Duration;

use starling_crdt::admin::{Erased, Plan, PlanError, Planner, Removal, Settling};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::charter::RetentionPolicy;
use starling_crdt::charter::{Charter, Grant, Role};
use starling_crdt::replica::{LocalRequest, Recovery, Reply, RetentionStatus};
use starling_crdt::view::QuarantinedChange;

use super::Mesh;

impl Mesh {
    pub fn charter(&self, index: usize, space: SpaceId) -> Charter {
        let node = &self.nodes[index];
        Charter::load(node.store(), &node.reader.space(space).unwrap()).unwrap()
    }

    fn plan<T>(
        &self,
        index: usize,
        space: SpaceId,
        plan: impl FnOnce(&Planner<'_>) -> Result<T, PlanError>,
    ) -> Result<T, PlanError> {
        let node = &self.nodes[index];
        plan(&Planner::new(node.store(), &node.reader.space(space).unwrap(), node.key, self.clock().wall)?)
    }

    /// Makes a plan on a node and issues it.
    pub fn administer(
        &mut self,
        index: usize,
        space: SpaceId,
        plan: impl FnOnce(&Planner<'_>) -> Result<Plan, PlanError>,
    ) -> Result<Plan, PlanError> {
        let plan = self.plan(index, space, plan)?;
        self.request(index, LocalRequest::Issue { space, drafts: plan.drafts.clone() }).unwrap();
        Ok(plan)
    }

    pub fn revoke(&mut self, admin: usize, space: SpaceId, member: usize) -> Result<Plan, PlanError> {
        let mut removal = Removal::default();
        removal.members.insert(self.nodes[member].key);
        self.administer(admin, space, |planner| planner.remove(&removal))
    }

    pub fn grant(&mut self, admin: usize, space: SpaceId, member: usize, role: Role) {
        let grant = Grant { member: self.nodes[member].key, role, prefix: None, name: None };
        self.administer(admin, space, |planner| planner.grant(grant)).unwrap();
    }

    pub fn recovery(&mut self, index: usize, space: SpaceId) -> Recovery {
        match self.request(index, LocalRequest::Recovery { space }) {
            Ok(Reply::Recovery(_, report)) => *report,
            other => panic!("{other:?}"),
        }
    }

    pub fn retention(&mut self, index: usize, space: SpaceId) -> RetentionStatus {
        match self.request(index, LocalRequest::Retention { space }) {
            Ok(Reply::Retention(_, report)) => *report,
            other => panic!("{other:?}"),
        }
    }

    /// Sets a retention and a grace period in seconds, as node 0.
    pub fn set_retention(&mut self, space: SpaceId, [period, grace]: [u64; 2], keepers: &[usize]) {
        let keepers = keepers.iter().map(|index| self.nodes[*index].key).collect();
        let policy = RetentionPolicy::new(
            Duration::from_secs(period),
            Duration::from_secs(grace),
            keepers,
            Vec::new(),
        );
        self.administer(0, space, |planner| planner.retention(policy.unwrap())).unwrap();
    }

    pub fn erase(&mut self, admin: usize, space: SpaceId, name: &str) -> Plan {
        let erased = Erased::Document(DocumentName::new(name).unwrap());
        let key = self.nodes[admin].key;
        let settling = self.plan(admin, space, |planner| planner.settling(&erased, key)).unwrap();
        for Settling { document, afresh } in settling {
            self.request(admin, LocalRequest::Settle { space, document, afresh }).unwrap();
        }
        let departed = self.retention(admin, space).written_off_keepers;
        let plan =
            |planner: &Planner<'_>| planner.erase(&erased, key, planner.erasing_keeper(&departed, &[key])?);
        self.administer(admin, space, plan).unwrap()
    }

    /// Issues an erasure as release 0.8.0 does.
    pub fn erase_by_rewrite(&mut self, admin: usize, space: SpaceId, name: &str) -> Plan {
        let erased = Erased::Document(DocumentName::new(name).unwrap());
        let key = self.nodes[admin].key;
        self.administer(admin, space, |planner| planner.erase_by_rewrite(&erased, key)).unwrap()
    }

    /// Restores all hidden changes that can be, and returns their number.
    pub fn readmit_all(&mut self, index: usize, space: SpaceId) -> usize {
        let mut restored = 0;
        let mut after = None;
        while let Some(name) = self.nodes[index].reader.next_quarantined(space, "", after.as_ref()).unwrap() {
            let hidden = |mesh: &Self| mesh.nodes[index].reader.hidden(space, &name, |_| true).unwrap();
            let before = hidden(self);
            let changes = before.iter().map(|hidden| hidden.change).collect();
            self.request(index, LocalRequest::ReadmitAll { space, document: name.clone(), changes }).unwrap();
            match before.len() - hidden(self).len() {
                0 => after = Some(name),
                count => restored += count,
            }
        }
        restored
    }

    /// Lets a node's overdue edits of a document replace the values that they clash with.
    pub fn readmit_forced(&mut self, index: usize, space: SpaceId, name: &str) {
        let document = name.parse().unwrap();
        let hidden = self.nodes[index].reader.hidden(space, &document, |_| true).unwrap();
        let changes = hidden.iter().map(|hidden| hidden.change).collect();
        self.request(index, LocalRequest::ReadmitForced { space, document, changes }).unwrap();
    }

    pub fn quarantined(&self, index: usize, space: SpaceId, name: &str) -> Vec<QuarantinedChange> {
        let found =
            self.nodes[index].reader.quarantined(space, Some(&DocumentName::new(name).unwrap()), None);
        found.unwrap().map_or_else(Vec::new, |found| found.changes)
    }

    /// Asserts that these nodes show a document as `json`, with equal heads, and that their stores verify.
    #[track_caller]
    pub fn assert_shown(&self, nodes: &[usize], space: SpaceId, name: &str, json: Option<&str>) {
        for &index in nodes {
            let shown = self.document(index, space, name);
            assert_eq!(shown.as_ref().map(|(json, _)| json.as_str()), json, "{name} on node {index}");
            assert_eq!(shown, self.document(nodes[0], space, name), "{name} on node {index}");
            let report = starling_crdt::admin::verify::verify(self.nodes[index].store(), None).unwrap();
            assert!(report.is_sound(), "node {index}: {report:?}");
        }
    }
}
