//! Checks properties 19 and 20 in a simulated run: requests write confirmations and member lists from nodes, as an
//! operator would, and checks the replies.

use std::collections::{BTreeMap, VecDeque};

use starling_api::client::Confirm;
use starling_api::member;
use starling_crdt::base::id::DocumentName;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{Confirmation, LocalRequest, Nodes, Refusal, Reply};

use super::acknowledgements::Acknowledgements;
use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::chunk::Hash;
use super::properties::{Finding, Property, confirmation, membership};
use crate::scenario::layout::SHARED;
use crate::world::queue::Time;

/// Nodes are asked for their member lists in turn, each once in this many samples.
const ROUND_SAMPLES: usize = 16;

/// Maximum nodes asked per sample. A larger fleet has longer rounds, because each reply lists every member.
const ASKED_PER_SAMPLE_MAX: usize = 8;

/// Number of recent writes with which the confirmation of a whole space is checked.
const RECENT_MAX: usize = 256;

/// A write's number, document and heads.
type Version = (u64, DocumentName, Vec<Hash>);

/// The requests that await a reply.
#[derive(Default)]
pub(crate) struct Probes {
    pending: BTreeMap<u64, (Time, Probe)>,
    samples: usize,
    recent: VecDeque<Version>,
}

enum Probe {
    Members,
    Confirm { write: u64, covered: Vec<Version>, asked: usize },
}

impl Probes {
    /// Updates the fleet's health, and asks some nodes of a healthy fleet for their member lists.
    pub(crate) fn probe_members(&mut self, fleet: &mut Fleet<'_>) {
        let now = fleet.world.now();
        let nodes = fleet.plans.len();
        let is_faulty = fleet.world.nodes().len() > nodes
            || fleet.faults.iter().any(|fault| fault.is_active_at(now))
            || (0..nodes).any(|node| !fleet.is_honest(node) || fleet.is_harmed(node));
        if is_faulty {
            return fleet.health.disturb();
        }
        fleet.health.observe(now, nodes, fleet.world.healthy_connections());
        if fleet.health.holds_since(now) {
            let round = ROUND_SAMPLES.max(nodes.div_ceil(ASKED_PER_SAMPLE_MAX));
            for node in (self.samples % round..nodes).step_by(round) {
                // A hub is asked about its further spaces in turn, so that the probes do not fill its queue.
                let further = fleet.layout.further_spaces(node);
                let turn = (self.samples / round).checked_rem(further.len());
                for space in std::iter::once(SHARED).chain(turn.map(|turn| further[turn])) {
                    self.probe(
                        fleet,
                        node,
                        LocalRequest::Members { space: fleet.spaces[space].id },
                        Probe::Members,
                    );
                }
            }
            self.samples += 1;
        }
    }

    /// Checks the confirmation of an acknowledged write, if the workload asks for it. `ticket` is that of the write.
    pub(crate) fn confirm(
        &mut self,
        fleet: &mut Fleet<'_>,
        (node, ticket): (usize, u64),
        write: u64,
        document: &DocumentName,
        heads: &[Hash],
    ) {
        let is_whole_space = fleet.scenario.workload.confirm_space;
        self.recent.push_front((write, document.clone(), heads.to_vec()));
        self.recent.truncate(if is_whole_space { RECENT_MAX } else { 1 });
        let Some(confirm) = fleet.scenario.workload.confirmation(write).map(confirmation_of) else { return };
        let space = fleet.layout.space_of(document.as_str());
        let asked = match confirm.nodes {
            Nodes::All | Nodes::Reachable => fleet.layout.spaces[space].members.len() - 1,
            Nodes::Count(count) => count,
        };
        let covered = self.recent.iter().filter(|(number, document, heads)| {
            *number == write
                || (fleet.layout.space_of(document.as_str()) == space
                    && has_version(fleet, node, document, heads))
        });
        let probe = Probe::Confirm { write, covered: covered.cloned().collect(), asked };
        if is_whole_space {
            self.probe(
                fleet,
                node,
                LocalRequest::wait(fleet.spaces[space].id, None, confirm.nodes, confirm.timeout),
                probe,
            );
        } else {
            self.pending.insert(ticket, (fleet.world.now(), probe));
        }
    }

    fn probe(&mut self, fleet: &mut Fleet<'_>, node: usize, request: LocalRequest, probe: Probe) {
        if let Some(ticket) = fleet.world.submit(node, request) {
            self.pending.insert(ticket, (fleet.world.now(), probe));
        }
    }

    /// Checks a reply, if it answers a probe.
    pub(crate) fn probe_replied(
        &mut self,
        fleet: &Fleet<'_>,
        acknowledgements: &mut Acknowledgements,
        node: usize,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) -> Checked {
        let mut checked = Checked::default();
        let Some((at, probe)) = self.pending.remove(&ticket) else { return checked };
        let is_healthy = fleet.health.holds_since(at);
        let property =
            if matches!(probe, Probe::Members) { Property::Membership } else { Property::Confirmations };
        // The ledger, against which a confirmation is checked, is not kept in a run that prunes or erases.
        let is_checked = property == Property::Membership || !fleet.retention.is_on();
        checked.count_checks(property, u64::from(is_healthy && is_checked));
        let finding = match (probe, reply) {
            (Probe::Members, Ok(Reply::Members(members))) if is_healthy => {
                let absent = members.iter().filter(|member| match member.state {
                    Some(State::Left) => !fleet.is_written_off(member.member.key),
                    state => state == Some(State::Away),
                });
                let absent: Vec<usize> =
                    absent.flat_map(|member| fleet.world.nodes_of(member.member.key)).collect();
                membership::check(node, &absent)
            }
            (Probe::Confirm { write, covered, asked }, Ok(Reply::Waited(waited))) => {
                for (_, document, heads) in
                    covered.iter().filter(|(number, ..)| waited.satisfied && *number == write)
                {
                    acknowledgements.note_confirmed(node, document, Some(heads));
                }
                let holders = waited.holders.iter().filter_map(|key| fleet.world.nodes_of(*key).next());
                let holders = holders.filter(|holder| fleet.is_honest(*holder) && !fleet.loses_disk(*holder));
                let lacking = covered.iter().find_map(|(number, document, heads)| {
                    let has = |holder: usize| {
                        let mut with_clones = fleet.world.nodes_of(fleet.world.node(holder).key);
                        with_clones.any(|node| has_version(fleet, node, document, heads))
                    };
                    confirmation::check_holders(node, *number, holders.clone(), has)
                });
                lacking.or_else(|| {
                    confirmation::check(node, write, waited.holders.len(), asked).filter(|_| is_healthy)
                })
            }
            (_, Err(refusal)) if is_healthy => Some(Finding::at(
                property,
                node,
                format!("refused the request in a healthy fleet: {refusal}"),
            )),
            _ => None,
        };
        if let Some(finding) = finding.filter(|_| is_checked) {
            checked.report(finding);
        }
        checked
    }
}

fn has_version(fleet: &Fleet<'_>, node: usize, document: &DocumentName, heads: &[Hash]) -> bool {
    heads.iter().all(|head| fleet.oracle.ledger.holds(node, document.as_str(), head))
}

/// A client's demand for confirmation, as the replica takes it.
pub(crate) fn confirmation_of(Confirm { nodes, timeout }: Confirm) -> Confirmation {
    let nodes = match nodes {
        member::Nodes::All => Nodes::All,
        member::Nodes::Reachable => Nodes::Reachable,
        member::Nodes::AtLeast(count) => Nodes::Count(count as usize),
    };
    Confirmation { nodes, timeout }
}
