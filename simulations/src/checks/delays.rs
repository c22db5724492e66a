//! Accounts for the writes that reached a simulated node late or never, for the run record.
//!
//! It keeps complete totals per node and fault, and a bounded list of the worst cases.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::fleet::Fleet;
use super::receipts::Receipts;
use super::suspects::delaying_fault;
use crate::record::{MISSED_MAX, Missed, Waited};

/// The late and lost writes, by node and suspected fault.
#[derive(Default)]
pub(crate) struct Delays {
    waited: BTreeMap<(usize, Option<u32>), Waited>,
}

/// The worst late or lost writes, and the totals for all of them.
pub(crate) struct MissedSummary {
    pub(crate) missed: Vec<Missed>,
    pub(crate) total: u64,
    pub(crate) waits: Vec<Waited>,
}

impl Delays {
    /// Adds new late deliveries to the totals per node and fault.
    pub(crate) fn count_waits(&mut self, fleet: &mut Fleet<'_>) {
        for wait in fleet.oracle.fresh_waits() {
            let born = wait.at.saturating_sub(wait.took);
            let fault = delaying_fault(fleet, wait.node, Some(wait.author), born, wait.at);
            let waited = self.waited_at(wait.node, fault);
            waited.late += 1;
            if wait.took > waited.longest_us {
                waited.longest_us = wait.took;
                waited.since_us = born;
            }
        }
    }

    fn waited_at(&mut self, node: usize, fault: Option<u32>) -> &mut Waited {
        let empty = Waited { node: node as u32, fault, ..Waited::default() };
        self.waited.entry((node, fault)).or_insert(empty)
    }

    /// Summarises the writes that never arrived and those that took longest.
    pub(crate) fn missed(&mut self, fleet: &Fleet<'_>, receipts: &Receipts) -> MissedSummary {
        let mut missed = never_arrived(fleet, receipts);
        for one in &missed {
            self.waited_at(one.node as usize, one.fault).never += 1;
        }
        let late = fleet.oracle.waits.iter().filter_map(|wait| {
            let entry = fleet.oracle.ledger.run(&wait.key)?.get(wait.seq as usize - 1)?;
            Some(Missed {
                node: wait.node as u32,
                author: entry.author as u32,
                document: wait.key.0.clone(),
                write: entry.number,
                since_us: entry.born,
                until_us: Some(wait.at),
                fault: delaying_fault(fleet, wait.node, Some(entry.author), entry.born, wait.at),
                received: receipts.received(wait.node, &wait.key, wait.seq),
            })
        });
        missed.extend(late);
        missed.sort_by_key(|missed| {
            let waited = missed.until_us.unwrap_or(u64::MAX).saturating_sub(missed.since_us);
            (missed.until_us.is_some(), Reverse(waited), missed.node, missed.write)
        });
        missed.truncate(MISSED_MAX);
        let mut waits: Vec<Waited> = self.waited.values().copied().collect();
        waits.sort_by_key(|waited| (Reverse((waited.never, waited.longest_us)), waited.node, waited.fault));
        let total = waits.iter().map(|waited| waited.late + waited.never).sum();
        MissedSummary { missed, total, waits }
    }
}

/// Acknowledged writes that honest nodes do not hold at the end.
fn never_arrived(fleet: &Fleet<'_>, receipts: &Receipts) -> Vec<Missed> {
    let mut all = Vec::new();
    let holdings = fleet.oracle.ledger.holdings();
    let now = fleet.world.now();
    for (key, seq, entry) in fleet.oracle.ledger.entries() {
        let Some(since_us) = entry.acknowledged.filter(|_| !entry.excused) else { continue };
        for (node, holding) in holdings.iter().enumerate() {
            if holding.tips.get(key).is_some_and(|(held, _)| *held >= seq)
                || !fleet.is_honest(node)
                || !fleet.oracle.ledger.replicates(node, &key.0)
            {
                continue;
            }
            all.push(Missed {
                node: node as u32,
                author: entry.author as u32,
                document: key.0.clone(),
                write: entry.number,
                since_us,
                until_us: None,
                fault: delaying_fault(fleet, node, Some(entry.author), since_us, now),
                received: receipts.received(node, key, seq),
            });
        }
    }
    all
}
