//! Checks that a simulated node stores the gossiped changes that it accepts.
//!
//! It also records each change that a node received but did not hold afterwards, either an orphan or one that it
//! accepted and lost. Reports use these *receipts* to explain late writes.

use std::collections::BTreeMap;

use starling_crdt::replica::Verdict;

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::ledger::ChainKey;
use super::properties::{Property, authenticity, durability};
use crate::record::Received;
use crate::world::queue::Time;

/// Maximum receipts kept. Later deliveries are reported without one.
const RECEIPTS_MAX: usize = 20_000;

/// The first receipt of each delta that its receiver did not hold afterwards. The key is (receiver, chain, last
/// sequence number), and the value includes the delta's first sequence number.
#[derive(Default)]
pub(crate) struct Receipts {
    first: BTreeMap<(usize, ChainKey, u64), (u64, Received)>,
}

impl Receipts {
    /// Checks a node's verdict on a gossip message for each of its deltas.
    pub(crate) fn check_gossip(
        &mut self,
        fleet: &Fleet<'_>,
        at: Time,
        node: usize,
        from: usize,
        message: u32,
        verdict: Verdict,
    ) -> Checked {
        let mut checked = Checked::default();
        if !fleet.is_honest(node) {
            return checked;
        }
        for position in 0..fleet.world.deltas_of(message).count() {
            self.check_delta(fleet, &mut checked, at, (node, from), (message, position), verdict);
        }
        checked
    }

    /// Checks the verdict for one delta, and records a receipt if the node does not hold the delta.
    fn check_delta(
        &mut self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        at: Time,
        (node, from): (usize, usize),
        (message, position): (u32, usize),
        verdict: Verdict,
    ) {
        let Some(delta) = fleet.world.deltas_of(message).nth(position) else { return };
        let sent = delta.delta();
        let key = (sent.document.as_str().to_owned(), sent.actor.0);
        let seq = delta.last_seq();
        let first = sent.first_seq;
        let hash = delta.last_hash().0;
        let signature = sent.signature.0;
        let author = delta.author();
        let accepted = verdict == Verdict::Accept;
        if accepted && let Some(liar) = fleet.world.forger(&hash, &signature) {
            let author = fleet.world.nodes_of(author).next().unwrap_or(liar);
            let found = authenticity::accepted(node, &key.0, author, seq).sent_by(Some(liar));
            checked.report(found);
        }
        checked.count(Property::Durability);
        if holds(fleet, node, &key, seq) {
            return;
        }
        let Some((_, _, entry)) = fleet.oracle.ledger.change(&key.0, &hash) else { return };
        let write = entry.number;
        let author = entry.author;
        let lacking = entry.dependencies.iter().filter_map(|on| fleet.oracle.ledger.change(&key.0, on));
        let lacking =
            lacking.filter(|(key, seq, _)| !holds(fleet, node, key, *seq)).min_by_key(|one| one.2.number);
        let before = lacking.map(|(_, _, entry)| (entry.number, entry.author));
        if accepted && !fleet.is_harmed(node) && !stores(fleet, node, &key, seq) {
            let name = |node: usize| fleet.world.node(node).name.clone();
            let vanished = durability::Vanished {
                node,
                document: key.0.clone(),
                author,
                write,
                from: name(from),
                before: before.map(|(write, author)| (write, name(author))),
            };
            let found = durability::check_vanished(&vanished);
            checked.report(found);
        }
        if self.first.len() < RECEIPTS_MAX {
            let before = before.map(|(write, _)| write);
            let received = Received { at_us: at, from: from as u32, accepted, before };
            self.first.entry((node, key, seq)).or_insert((first, received));
        }
    }

    /// The gossip receipt of a change that a node lacked, if there is one.
    pub(crate) fn received(&self, node: usize, key: &ChainKey, seq: u64) -> Option<Received> {
        let (from, to) = ((node, key.clone(), seq), (node, key.clone(), u64::MAX));
        let mut later = self.first.range(from..=to).map(|(_, receipt)| receipt);
        later.find(|(first, _)| *first <= seq).map(|(_, received)| received.clone())
    }
}

/// Returns true if the ledger shows that a node holds the change.
fn holds(fleet: &Fleet<'_>, node: usize, key: &ChainKey, seq: u64) -> bool {
    let held = fleet.oracle.ledger.holdings().get(node).and_then(|holding| holding.tips.get(key));
    held.is_some_and(|(held, _)| *held >= seq)
}

/// Returns true if a node's stored frontier includes the change, even if the ledger does not show it yet.
fn stores(fleet: &Fleet<'_>, node: usize, key: &ChainKey, seq: u64) -> bool {
    let Some(reader) = fleet.world.node(node).reader() else { return true };
    let of = [key.0.as_bytes(), &[0]].concat();
    // An unreadable store is no evidence of loss.
    let Ok(tips) = fleet.oracle.frontiers(reader.store(), &of) else { return true };
    tips.iter().any(|(held, last, _)| held == key && *last >= seq)
}
