//! Checks that a simulated node stores the gossiped changes that it accepts.
//!
//! It also records each change that a node received but did not hold afterwards, either an orphan or one that it
//! accepted and lost. Reports use these *receipts* to explain late writes.

use std::collections::BTreeMap;

use starling_crdt::replica::Verdict;

use super::run::Run;
use crate::checks::oracle::ledger::RunKey;
use crate::checks::properties::Property;
use crate::checks::properties::{authenticity, durability};
use crate::record::Received;
use crate::world::queue::Time;

/// Maximum receipts kept. Later deliveries are reported without one.
const RECEIPTS_MAX: usize = 20_000;

/// The first receipt of each delta that its receiver did not hold afterwards. The key is (receiver, chain, last
/// sequence number), and the value includes the delta's first sequence number.
pub(super) type Receipts = BTreeMap<(usize, RunKey, u64), (u64, Received)>;

impl Run<'_> {
    /// Checks a node's verdict on a gossip message for each of its deltas.
    pub(super) fn took(&mut self, at: Time, node: usize, from: usize, message: u32, verdict: Verdict) {
        if !self.is_honest(node) {
            return;
        }
        for position in 0..self.world.deltas_of(message).count() {
            self.took_delta(at, node, from, (message, position), verdict);
        }
    }

    /// Checks the verdict for one delta, and records a receipt if the node does not hold the delta.
    fn took_delta(
        &mut self,
        at: Time,
        node: usize,
        from: usize,
        (message, position): (u32, usize),
        verdict: Verdict,
    ) {
        let Some(delta) = self.world.deltas_of(message).nth(position) else { return };
        let sent = delta.delta();
        let key = (sent.document.as_str().to_owned(), sent.actor.0);
        let seq = delta.last_seq();
        let first = sent.first_seq;
        let hash = delta.last_hash().0;
        let signature = sent.signature.0;
        let author = delta.author();
        let accepted = verdict == Verdict::Accept;
        if accepted && let Some(liar) = self.world.forger(&hash, &signature) {
            let author = self.world.nodes_of(author).next().unwrap_or(liar);
            let found = authenticity::accepted(node, &key.0, author, seq).sent_by(Some(liar));
            self.find(found);
        }
        self.count_check(Property::Durability);
        if self.holds(node, &key, seq) {
            return;
        }
        let Some((_, _, entry)) = self.oracle.ledger.change(&key.0, &hash) else { return };
        let write = entry.number;
        let author = entry.author;
        let lacking = entry.dependencies.iter().filter_map(|on| self.oracle.ledger.change(&key.0, on));
        let lacking =
            lacking.filter(|(key, seq, _)| !self.holds(node, key, *seq)).min_by_key(|one| one.2.number);
        let before = lacking.map(|(_, _, entry)| (entry.number, entry.author));
        if accepted && !self.is_harmed(node) && !self.stores(node, &key, seq) {
            let name = |node: usize| self.world.node(node).name.clone();
            let vanished = durability::Vanished {
                node,
                document: key.0.clone(),
                author,
                write,
                from: name(from),
                before: before.map(|(write, author)| (write, name(author))),
            };
            let found = durability::check_vanished(&vanished);
            self.find(found);
        }
        if self.receipts.len() < RECEIPTS_MAX {
            let before = before.map(|(write, _)| write);
            let received = Received { at_us: at, from: from as u32, accepted, before };
            self.receipts.entry((node, key, seq)).or_insert((first, received));
        }
    }

    /// Returns true if the ledger shows that a node holds the change.
    fn holds(&self, node: usize, key: &RunKey, seq: u64) -> bool {
        let held = self.oracle.ledger.holdings().get(node).and_then(|holding| holding.tips.get(key));
        held.is_some_and(|(held, _)| *held >= seq)
    }

    /// Returns true if a node's stored frontier includes the change, even if the ledger does not show it yet.
    fn stores(&self, node: usize, key: &RunKey, seq: u64) -> bool {
        let Some(reader) = self.world.node(node).reader() else { return true };
        let of = [key.0.as_bytes(), &[0]].concat();
        // An unreadable store is no evidence of loss.
        let Ok(tips) = self.oracle.frontiers(reader.store(), &of) else { return true };
        tips.iter().any(|(held, last, _)| held == key && *last >= seq)
    }

    /// The gossip receipt of a change that a node lacked, if there is one.
    pub(super) fn received(&self, node: usize, key: &RunKey, seq: u64) -> Option<Received> {
        let (from, to) = ((node, key.clone(), seq), (node, key.clone(), u64::MAX));
        let mut later = self.receipts.range(from..=to).map(|(_, receipt)| receipt);
        later.find(|(first, _)| *first <= seq).map(|(_, received)| received.clone())
    }
}
