//! Creates the world of a run, with its oracles and checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use starling_crdt::base::id::DocumentName;
use starling_crdt::document::Json;

use super::Stage;
use crate::checks::fleet::Fleet;
use crate::checks::fleet::faults::StagedFault;
use crate::checks::journal::OwnWrite;
use crate::checks::oracle::Oracle;
use crate::scenario::layout::SHARED;
use crate::world::faults::PlannedFault;
use crate::world::log::EventLog;
use crate::world::{World, workload};

impl Stage<'_> {
    /// The fleet before any node has started. `own_writes` are those of the scenario's `[[write]]` tables.
    pub(super) fn fleet(
        &self,
        seed: u64,
        faults: Vec<PlannedFault>,
        own_writes: &[OwnWrite],
        log: Option<EventLog>,
    ) -> Result<Fleet<'_>, String> {
        let Stage { scenario, founding, layout, spaces, .. } = self;
        let world = self.world(seed, log)?;
        let hostile = world.nodes().iter().enumerate().filter(|(_, node)| node.hostile.is_some());
        let mut oracle = Oracle::watching(hostile.map(|(index, _)| index).collect());
        oracle.set_layout(Arc::clone(layout), spaces.iter().map(|space| space.id).collect());
        let initial = &layout.spaces[SHARED].data;
        let written = own_writes
            .iter()
            .filter(|write| write.operation.entry.is_none())
            .flat_map(|write| write.operation.documents());
        let bytes =
            |(name, value): &(DocumentName, Json)| 2_000 + 8 * (name.as_str().len() + value.to_text().len());
        Ok(Fleet {
            scenario,
            plans: scenario.nodes(),
            founding,
            layout,
            spaces,
            seed,
            exceptions: self.exceptions,
            writes: workload::plan_spaces(scenario, &layout.spaces, seed),
            own_names: BTreeSet::from_iter(initial.iter().map(|(name, _)| name).chain(written).cloned()),
            initial_bytes: initial.iter().map(bytes).sum::<usize>() as u64,
            world,
            oracle,
            retention: Default::default(),
            offences: BTreeMap::new(),
            faults: faults.into_iter().map(StagedFault::from).collect(),
            bands: Vec::new(),
            harm: Default::default(),
            health: Default::default(),
            last_command_at: 0,
            healed: None,
            converged: None,
        })
    }

    fn world(&self, seed: u64, log: Option<EventLog>) -> Result<World, String> {
        let Stage { scenario, founding, layout, spaces, .. } = self;
        let further = |node| layout.further_spaces(node).iter().map(|space| &spaces[*space].rows).collect();
        let mut world = World::new(super::fleet::setup(scenario, founding, further, seed)?);
        spaces.iter().for_each(|space| world.add_space(space.id, space.ticket.epoch_key.clone()));
        world.put_behind_nat(scenario.behind_nat());
        world.set_transport(scenario.transport);
        world.set_leaves(scenario.leaves());
        world.has_old_keepers = scenario.retention.as_ref().is_some_and(|it| it.old_keepers);
        if let Some(log) = log {
            world.log_to(log);
        }
        Ok(world)
    }
}
