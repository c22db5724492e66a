//! World setup: builds the nodes, disks, links and seed addresses that a scenario describes.

use std::collections::BTreeMap;

use starling_crdt::base::id::StoreId;
use starling_crdt::store::{Store, WriteBatch};

use crate::scenario::fleet::DiskKind as PlannedDisk;
use crate::scenario::network::{REGIONS, Topology};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};
use crate::scenario::selector::some_of;
use crate::scenario::{Profile, Region, Scenario, Selector};
use crate::world::WorldSetup;
use crate::world::clock::Clock;
use crate::world::disk::{Disk, DiskKind};
use crate::world::founding::Founding;
use crate::world::link::{Link, shaped};
use crate::world::node::NodeSetup;

/// Maximum seed addresses per node in a `full` topology. Nodes learn the rest from heartbeats.
const SEEDS_GIVEN_MAX: usize = 16;
/// Addresses that a node gets in a larger fleet. It dials every seed at least once, so with 16 it would have 32
/// connections, and the fleet would spend its first minutes pruning them.
const SEEDS_SAMPLED: usize = 8;

/// Builds the initial state of a world. `further` returns the rows of a node's further spaces.
///
/// # Errors
/// The store's error message if a node's store cannot be created.
pub(super) fn setup<'a>(
    scenario: &Scenario,
    founding: &Founding,
    further: impl Fn(usize) -> Vec<&'a WriteBatch>,
    seed: u64,
) -> Result<WorldSetup, String> {
    let chance = RandomSource::new(seed);
    let plans = scenario.nodes();
    let regions = regions(scenario);
    let behind_nat = scenario.behind_nat();
    let mut seeds = topology(scenario, &behind_nat, &chance);
    if scenario.secret && scenario.topology == Topology::Full {
        // The hosts share one configuration, which names them too.
        (0..plans.len()).filter(|node| !behind_nat[*node]).for_each(|node| seeds[node].push(node));
    }
    let is_late = |node: usize| plans[node].group.joins.is_some();
    if scenario.topology == Topology::Full {
        seeds.iter_mut().for_each(|seeds| seeds.retain(|seed| !is_late(*seed)));
    }
    let mut nodes = Vec::with_capacity(plans.len());
    for (index, plan) in plans.iter().enumerate() {
        let id = StoreId(chance.bytes(Purpose::StoreId, index as u64, 0));
        let kind = match plan.group.disk.kind {
            PlannedDisk::Memory => DiskKind::Memory,
            PlannedDisk::Redb => DiskKind::Redb,
        };
        let disk = Disk::new(kind, id);
        let mut store = disk.open(id, plans.len()).map_err(|error| error.to_string())?;
        let rows = [&founding.rows].into_iter().chain(further(index));
        rows.filter(|_| !is_late(index))
            .try_for_each(|rows| store.commit(rows))
            .map_err(|error| error.to_string())?;
        drop(store);
        let mut clock = Clock::default();
        clock.drift(0, plan.group.clock.drift_ppm.round() as i32);
        clock.step(plan.group.clock.offset.0 / 1_000);
        nodes.push(NodeSetup {
            name: plan.name.clone(),
            identity: founding.identities[index].clone(),
            region: regions[index],
            clock,
            disk,
            sync: plan.group.disk.sync.0,
            capacity: plan.group.disk.capacity.map(|capacity| capacity.0),
            seeds: seeds[index].clone(),
            hostile: plan.group.behaviour.hostility(),
        });
    }
    let (links, link_of) = links(scenario, &regions, &chance);
    let epoch_key = founding.ticket.epoch_key.clone();
    let local = scenario.profile() == Profile::Lan;
    Ok(WorldSetup { seed, nodes, space: founding.space, epoch_key, links, link_of, local })
}

/// The region of each node.
pub(crate) fn regions(scenario: &Scenario) -> Vec<Region> {
    let nodes = scenario.nodes().into_iter().enumerate();
    nodes.map(|(index, plan)| plan.group.region.unwrap_or(REGIONS[index % REGIONS.len()])).collect()
}

/// The seed nodes of each node.
pub(crate) fn topology(scenario: &Scenario, behind_nat: &[bool], chance: &RandomSource) -> Vec<Vec<usize>> {
    let plans = scenario.nodes();
    let count = plans.len();
    let mut known: Vec<Vec<usize>> = vec![Vec::new(); count];
    let mut draws = chance.stream(Purpose::Topology, 0, 0);
    match &scenario.topology {
        Topology::Full => {
            for (node, known) in known.iter_mut().enumerate() {
                let mut others: Vec<usize> =
                    (0..count).filter(|other| *other != node && !behind_nat[*other]).collect();
                if others.len() > SEEDS_GIVEN_MAX {
                    draws.shuffle(&mut others);
                    others.truncate(SEEDS_SAMPLED);
                    others.sort_unstable();
                }
                *known = others;
            }
        }
        Topology::Ring => {
            (0..count).filter(|_| count > 1).for_each(|node| known[node].push((node + 1) % count))
        }
        Topology::Tree { fanout } => {
            let fanout = (*fanout).max(1) as usize;
            (1..count).for_each(|node| known[node].push((node - 1) / fanout));
        }
        Topology::KRegular { degree } => add_random_seeds(&mut known, *degree as usize, &mut draws),
        Topology::File { pairs, .. } => {
            let place: BTreeMap<&str, usize> =
                plans.iter().enumerate().map(|(index, plan)| (plan.name.as_str(), index)).collect();
            for (one, other) in pairs {
                if let (Some(one), Some(other)) = (place.get(one.as_str()), place.get(other.as_str())) {
                    known[*one].push(*other);
                }
            }
        }
    }
    known
}

/// Gives each node up to `degree` seeds. A ring in random order keeps the fleet connected, and the other seeds are
/// random.
fn add_random_seeds(known: &mut [Vec<usize>], degree: usize, draws: &mut RandomStream) {
    let count = known.len();
    let mut order: Vec<usize> = (0..count).collect();
    draws.shuffle(&mut order);
    for place in 0..count {
        let node = order[place];
        let next = order[(place + 1) % count];
        if node != next {
            known[node].push(next);
        }
        let wanted = degree.min(count - 1);
        for _ in 0..4 * wanted {
            let other = draws.below(count as u64) as usize;
            if known[node].len() < wanted && other != node && !known[node].contains(&other) {
                known[node].push(other);
            }
        }
    }
}

/// Returns the distinct link types, and the type index of each ordered pair of nodes.
pub(crate) fn links(scenario: &Scenario, regions: &[Region], chance: &RandomSource) -> (Vec<Link>, Vec<u16>) {
    let count = regions.len();
    let plans = &scenario.network.links;
    let members = |selector: &Selector, draws: &mut RandomStream| {
        let mut selected = selector.candidates(scenario);
        some_of(&mut selected, selector, draws);
        let mut is_member = vec![false; count];
        selected.into_iter().for_each(|node| is_member[node] = true);
        is_member
    };
    let ends = plans.iter().enumerate().map(|(number, plan)| {
        // Stream 0 is used for the topology.
        let mut draws = chance.stream(Purpose::Topology, number as u64 + 1, 0);
        (members(&plan.from, &mut draws), members(&plan.to, &mut draws))
    });
    let ends: Vec<(Vec<bool>, Vec<bool>)> = ends.collect();
    let mut kinds: BTreeMap<(Region, Region, Vec<bool>), u16> = BTreeMap::new();
    let mut links = Vec::new();
    let mut link_of = Vec::with_capacity(count * count);
    for from in 0..count {
        for to in 0..count {
            let applies: Vec<bool> = plans
                .iter()
                .zip(&ends)
                .map(|(plan, (a, b))| (a[from] && b[to]) || (!plan.one_way && a[to] && b[from]))
                .collect();
            let key = (regions[from], regions[to], applies);
            let kind = kinds.get(&key).copied().unwrap_or_else(|| {
                let mut overrides = vec![scenario.network.all];
                let chosen = plans.iter().zip(&key.2).filter(|(_, applies)| **applies);
                overrides.extend(chosen.map(|(plan, _)| plan.shape));
                let shape = shaped(scenario.network.preset.link(key.0, key.1), &overrides);
                links.push(Link::new(&shape));
                let number = (links.len() - 1) as u16;
                kinds.insert(key, number);
                number
            });
            link_of.push(kind);
        }
    }
    (links, link_of)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_ends_of_a_link_are_drawn_from_the_seed() {
        let text = "version = 1\nname = \"s\"\nsummary = \"s\"\nlearn = \"l\"\nduration = \"1m\"\n\
                    [[group]]\nname = \"n\"\ncount = 4\n\
                    [[network.link]]\nfrom = { random = 1 }\nto = \"all\"\nloss = 0.5\n\
                    [expect]\nno_lost_writes = true\n";
        let loaded = crate::scenario::load_text("s.toml", text, None);
        let scenario = loaded.unwrap_or_else(|found| panic!("{found:#?}")).scenario;
        let drawn = |seed: u64| links(&scenario, &[Region::Europe; 4], &RandomSource::new(seed)).1;
        let drawn: BTreeSet<Vec<u16>> = (1..=60).map(drawn).collect();
        assert_eq!(drawn.len(), 4, "each of the nodes has the bad line at some time");
    }
}
