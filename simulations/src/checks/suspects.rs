//! Picks the fault that most likely caused a finding or a delay, and the nodes that are responsible.

use super::fleet::Fleet;
use super::properties::{Finding, Property};
use crate::record::{FaultSpan, PartitionSpan};
use crate::scenario::FaultKind;
use crate::world::faults::impairment;
use crate::world::queue::{SECOND, Time};

/// The nodes responsible for a finding, if known: the node that malfunctioned and any hostile node involved.
pub(crate) fn culprits(fleet: &Fleet<'_>, finding: &Finding, fault: Option<u32>) -> Vec<u32> {
    let places = match finding.property {
        // Without a fault to explain it, the node itself is responsible.
        Property::Durability
        | Property::CausalClosure
        | Property::SessionGuarantees
        | Property::StoreIntegrity
        | Property::NoPanic
            if fault.is_none() =>
        {
            vec![finding.node]
        }
        // Blame the fork's author, not its observer.
        Property::NoSelfFork => vec![finding.other],
        Property::Authenticity => vec![finding.node, finding.sent_by],
        Property::Isolation => fleet.oracle.hostile.iter().copied().map(Some).collect(),
        _ => Vec::new(),
    };
    places.into_iter().flatten().map(|node| node as u32).collect()
}

/// The fault most likely to have caused a finding, if any.
pub(crate) fn suspected_fault(fleet: &Fleet<'_>, finding: &Finding, at: Time) -> Option<u32> {
    let node = finding.node?;
    let from = finding.since.unwrap_or(at);
    match finding.property {
        // A local failure can be caused by a fault on that node, but never by a network fault.
        Property::Durability
        | Property::NoSelfFork
        | Property::SessionGuarantees
        | Property::StoreIntegrity
        | Property::NoPanic => strike_at(fleet, finding.other.unwrap_or(node), from, at),
        // Forgeries and blocked deliveries come from hostile nodes.
        Property::Authenticity | Property::Isolation => hostility(fleet, finding.sent_by, at),
        _ => delaying_fault(fleet, node, finding.other, from, at),
    }
}

/// The latest process, disk or clock fault that affected a node between `from` and `to`.
fn strike_at(fleet: &Fleet<'_>, node: usize, from: Time, to: Time) -> Option<u32> {
    let strikes = fleet.faults.iter().enumerate().filter(|(_, fault)| {
        !matches!(fault.kind, FaultKind::Partition(_) | FaultKind::Hostile { .. })
            && impairment(&fault.kind).is_none()
    });
    let within =
        |span: &&FaultSpan| span.nodes.contains(&(node as u32)) && span.from_us <= to && span.to_us >= from;
    let struck = strikes.flat_map(|(number, fault)| {
        fault.spans.iter().filter(within).map(move |span| (span.from_us, number as u32))
    });
    struck.max().map(|(_, fault)| fault)
}

/// The latest hostile fault that started by `until`, on the given node or on any node.
fn hostility(fleet: &Fleet<'_>, whom: Option<usize>, until: Time) -> Option<u32> {
    let is_meant = |span: &&FaultSpan| whom.is_none_or(|whom| span.nodes.contains(&(whom as u32)));
    let faults = fleet.faults.iter().enumerate();
    let hostile = faults.filter(|(_, fault)| matches!(fault.kind, FaultKind::Hostile { .. }));
    let begun = hostile.flat_map(|(number, fault)| {
        let begun = fault.spans.iter().filter(is_meant).filter(|span| span.from_us <= until);
        begun.map(move |span| (span.from_us, number as u32))
    });
    begun.max().map(|(_, fault)| fault)
}

/// The fault that delayed traffic between `node` and `other` (or any node) from the start of a period.
pub(crate) fn delaying_fault(
    fleet: &Fleet<'_>,
    node: usize,
    other: Option<usize>,
    from: Time,
    to: Time,
) -> Option<u32> {
    // A write that was already late when a fault began was not delayed by it.
    let is_active = |span: &FaultSpan| span.from_us <= to.min(from + SECOND) && span.to_us >= from;
    // A clone is on its original's side of a partition.
    let place = |node: usize| fleet.world.position_of(node);
    let bands =
        fleet.bands.iter().filter(|band| fleet.faults[band.fault as usize].spans.iter().any(is_active));
    // A node behind NAT reaches the others only through a hub.
    let hubs = Vec::from_iter((0..fleet.plans.len()).filter(|node| !fleet.world.is_behind_nat(*node)));
    let from_hubs = |end: usize| {
        let is_cut = |band: &&PartitionSpan| hubs.iter().all(|hub| parts(band, (place(end), Some(*hub))));
        let bands = bands.clone().filter(|_| fleet.world.is_behind_nat(end)).filter(is_cut);
        cut_between(bands, (place(end), hubs.first().copied()), (from, to))
    };
    let direct = cut_between(bands.clone(), (place(node), other.map(place)), (from, to));
    direct.or_else(|| [node].into_iter().chain(other).find_map(from_hubs)).or_else(|| {
        let is_in_the_way = |span: &FaultSpan| {
            let struck = |node: usize| span.nodes.contains(&(node as u32));
            is_active(span) && (struck(node) || other.is_some_and(struck) || hubs.iter().copied().all(struck))
        };
        let fault = fleet
            .faults
            .iter()
            .position(|fault| delays_its_nodes(&fault.kind) && fault.spans.iter().any(is_in_the_way));
        fault.map(|fault| fault as u32)
    })
}

/// Returns true if a fault can delay any write to or from the nodes it affects. A partition delays only writes that
/// cross it.
fn delays_its_nodes(kind: &FaultKind) -> bool {
    !matches!(
        kind,
        FaultKind::Partition(_)
            | FaultKind::Duplicate { .. }
            | FaultKind::Reorder { .. }
            | FaultKind::ClockOffset { .. }
            | FaultKind::ClockDrift { .. }
            | FaultKind::ClockStep { .. }
    )
}

/// The partition that separated a node from another (or from any node) for the longest part of a period. The earlier
/// one wins a tie.
pub(crate) fn cut_between<'a>(
    bands: impl IntoIterator<Item = &'a PartitionSpan>,
    nodes: (usize, Option<usize>),
    (from, to): (Time, Time),
) -> Option<u32> {
    let mut stood: Vec<(u32, Time)> = Vec::new();
    for band in
        bands.into_iter().filter(|band| band.from_us <= to && band.to_us >= from && parts(band, nodes))
    {
        let covered = band.to_us.min(to) - band.from_us.max(from);
        match stood.iter_mut().find(|(fault, _)| *fault == band.fault) {
            Some((_, all)) => *all += covered,
            None => stood.push((band.fault, covered)),
        }
    }
    let longest = stood.iter().map(|(_, covered)| *covered).max()?;
    stood.into_iter().find(|(_, covered)| *covered == longest).map(|(fault, _)| fault)
}

/// Returns true if a partition separates the two nodes.
fn parts(band: &PartitionSpan, (node, other): (usize, Option<usize>)) -> bool {
    let side = |node: usize| band.sides.iter().position(|side| side.contains(&(node as u32)));
    // A partition with one side isolates each of its nodes.
    let apart = other.is_none_or(|other| band.sides.len() == 1 || side(node) != side(other));
    apart && (side(node).is_some() || other.is_some_and(|other| side(other).is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn band(fault: u32, from_us: Time, to_us: Time, sides: &[&[u32]]) -> PartitionSpan {
        let sides = sides.iter().map(|side| side.to_vec()).collect();
        PartitionSpan { fault, from_us, to_us, sides, ..PartitionSpan::default() }
    }

    #[test]
    fn of_overlapping_cuts_the_one_that_covers_most_of_a_wait_is_blamed() {
        let halves: &[&[u32]] = &[&[0, 1], &[2, 3]];
        let islands: &[&[u32]] = &[&[0], &[1], &[2, 3]];
        let bands = [band(4, 0, 30, halves), band(7, 20, 100, islands)];
        let blamed = |nodes, span| cut_between(&bands, nodes, span);
        assert_eq!(blamed((0, Some(2)), (10, 90)), Some(7), "20 of the wait, and 70");
        assert_eq!(blamed((0, Some(2)), (0, 40)), Some(4), "30 of the wait, and 20");
        assert_eq!(blamed((0, Some(2)), (10, 40)), Some(4), "as much of it: the earlier");
        assert_eq!(blamed((0, Some(2)), (25, 25)), Some(4), "a moment in both");
        assert_eq!(blamed((0, Some(1)), (0, 30)), Some(7), "the longer one leaves them together");
        assert_eq!(blamed((2, Some(3)), (0, 100)), None, "neither stands between them");
        assert_eq!(blamed((0, Some(2)), (101, 200)), None, "both are over");
        assert_eq!(blamed((2, None), (10, 90)), Some(7), "from anybody");
    }

    #[test]
    fn a_flapping_cut_counts_its_total_duration() {
        let sides: &[&[u32]] = &[&[0], &[1]];
        let flaps = [0, 20, 40, 60].map(|from| band(1, from, from + 10, sides));
        let bands = [&flaps[..], &[band(2, 5, 35, sides)], &[band(3, 70, u64::MAX, &[&[2]])]].concat();
        assert_eq!(cut_between(&bands, (0, Some(1)), (0, 70)), Some(1));
        assert_eq!(cut_between(&bands, (0, Some(1)), (0, 35)), Some(2));
        assert_eq!(
            cut_between(&bands, (0, Some(2)), (50, 100)),
            Some(3),
            "one alone on its side, to the end"
        );
    }
}
