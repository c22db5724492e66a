//! Checks properties 19 and 20 in a simulated run: requests write confirmations and member lists from nodes, as an
//! operator would, and checks the replies.

use std::collections::{BTreeMap, VecDeque};

use starling_api::client::Confirm;
use starling_api::member;
use starling_crdt::base::id::DocumentName;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{Confirmation, LocalRequest, Nodes, Refusal, Reply};

use super::run::Run;
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::Property;
use crate::checks::properties::health::Health;
use crate::checks::properties::{Finding, confirmation, membership};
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

/// The fleet's health, and the requests that await a reply.
#[derive(Default)]
pub(super) struct Probes {
    pub(super) health: Health,
    pending: BTreeMap<u64, (Time, Probe)>,
    samples: usize,
    recent: VecDeque<Version>,
}

enum Probe {
    Members,
    Confirm { write: u64, covered: Vec<Version>, asked: usize },
}

/// A client's demand for confirmation, as the replica takes it.
pub(super) fn confirmation_of(Confirm { nodes, timeout }: Confirm) -> Confirmation {
    let nodes = match nodes {
        member::Nodes::All => Nodes::All,
        member::Nodes::Reachable => Nodes::Reachable,
        member::Nodes::AtLeast(count) => Nodes::Count(count as usize),
    };
    Confirmation { nodes, timeout }
}

impl Run<'_> {
    /// Updates the fleet's health, and asks some nodes of a healthy fleet for their member lists.
    pub(super) fn probe_members(&mut self) {
        let now = self.world.now();
        let nodes = self.plans.len();
        let is_faulty = self.world.nodes().len() > nodes
            || self.faults.iter().any(|fault| fault.is_active_at(now))
            || (0..nodes).any(|node| !self.is_honest(node) || self.is_harmed(node));
        if is_faulty {
            return self.probes.health.disturb();
        }
        self.probes.health.observe(now, nodes, self.world.healthy_connections());
        if self.probes.health.holds_since(now) {
            let round = ROUND_SAMPLES.max(nodes.div_ceil(ASKED_PER_SAMPLE_MAX));
            for node in (self.probes.samples % round..nodes).step_by(round) {
                // A hub is asked about its further spaces in turn, so that the probes do not fill its queue.
                let further = self.layout.further_spaces(node);
                let turn = (self.probes.samples / round).checked_rem(further.len());
                for space in std::iter::once(SHARED).chain(turn.map(|turn| further[turn])) {
                    self.probe(node, LocalRequest::Members { space: self.spaces[space].id }, Probe::Members);
                }
            }
            self.probes.samples += 1;
        }
    }

    /// Checks the confirmation of an acknowledged write, if the workload asks for it. `ticket` is that of the write.
    pub(super) fn confirm(
        &mut self,
        (node, ticket): (usize, u64),
        write: u64,
        document: &DocumentName,
        heads: &[Hash],
    ) {
        let is_whole_space = self.scenario.workload.confirm_space;
        self.probes.recent.push_front((write, document.clone(), heads.to_vec()));
        self.probes.recent.truncate(if is_whole_space { RECENT_MAX } else { 1 });
        let Some(confirm) = self.scenario.workload.confirmation(write).map(confirmation_of) else { return };
        let space = self.layout.space_of(document.as_str());
        let asked = match confirm.nodes {
            Nodes::All | Nodes::Reachable => self.layout.spaces[space].members.len() - 1,
            Nodes::Count(count) => count,
        };
        let covered = self.probes.recent.iter().filter(|(number, document, heads)| {
            *number == write
                || (self.layout.space_of(document.as_str()) == space
                    && self.has_version(node, document, heads))
        });
        let probe = Probe::Confirm { write, covered: covered.cloned().collect(), asked };
        if is_whole_space {
            self.probe(
                node,
                LocalRequest::wait(self.spaces[space].id, None, confirm.nodes, confirm.timeout),
                probe,
            );
        } else {
            self.probes.pending.insert(ticket, (self.world.now(), probe));
        }
    }

    fn has_version(&self, node: usize, document: &DocumentName, heads: &[Hash]) -> bool {
        heads.iter().all(|head| self.oracle.ledger.holds(node, document.as_str(), head))
    }

    fn probe(&mut self, node: usize, request: LocalRequest, probe: Probe) {
        if let Some(ticket) = self.world.submit(node, request) {
            self.probes.pending.insert(ticket, (self.world.now(), probe));
        }
    }

    /// Checks a reply, if it answers a probe.
    pub(super) fn probe_replied(&mut self, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        let Some((at, probe)) = self.probes.pending.remove(&ticket) else { return };
        let is_healthy = self.probes.health.holds_since(at);
        let property =
            if matches!(probe, Probe::Members) { Property::Membership } else { Property::Confirmations };
        self.findings.count_checks(property, u64::from(is_healthy));
        let finding = match (probe, reply) {
            (Probe::Members, Ok(Reply::Members(members))) if is_healthy => {
                let absent = members.iter().filter(|member| match member.state {
                    Some(State::Left) => !self.is_written_off(member.member.key),
                    state => state == Some(State::Away),
                });
                let absent: Vec<usize> =
                    absent.flat_map(|member| self.world.nodes_of(member.member.key)).collect();
                membership::check(node, &absent)
            }
            (Probe::Confirm { write, covered, asked }, Ok(Reply::Waited(waited))) => {
                for (_, document, heads) in
                    covered.iter().filter(|(number, ..)| waited.satisfied && *number == write)
                {
                    self.note_confirmed(node, document, Some(heads));
                }
                let holders = waited.holders.iter().filter_map(|key| self.world.nodes_of(*key).next());
                let holders = holders.filter(|holder| self.is_honest(*holder) && !self.loses_disk(*holder));
                let lacking = covered.iter().find_map(|(number, document, heads)| {
                    let has = |holder: usize| {
                        let mut with_clones = self.world.nodes_of(self.world.node(holder).key);
                        with_clones.any(|node| self.has_version(node, document, heads))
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
        if let Some(finding) = finding {
            self.find(finding);
        }
    }
}
