//! Checks that every node shows an expiring entry while it lives, and no longer.

use std::collections::BTreeMap;

use starling_crdt::replica::{Refusal, Reply};

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::Property;
use super::properties::entries::{self, SKEW_MS, Sighting};
use crate::world::queue::{MILLISECOND, Time};

#[derive(Default)]
pub(crate) struct Entries {
    /// Puts without a reply, by ticket. A crash before the reply also stops the gossip.
    pending: BTreeMap<u64, String>,
    last: BTreeMap<String, LastPut>,
}

struct LastPut {
    at: Time,
    wall_ms: i64,
    is_acknowledged: bool,
}

impl Entries {
    pub(crate) fn entry_replied(
        &mut self,
        fleet: &Fleet<'_>,
        node: usize,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) {
        if let Some(name) = self.pending.remove(&ticket) {
            self.note_entry(fleet, node, name, reply.is_ok());
        }
    }

    fn note_entry(&mut self, fleet: &Fleet<'_>, node: usize, name: String, is_acknowledged: bool) {
        let put = LastPut { at: fleet.world.now(), wall_ms: fleet.world.wall_ms(node), is_acknowledged };
        self.last.insert(name, put);
    }

    pub(crate) fn check_entries(&self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let clocks = || (0..fleet.plans.len()).map(|node| fleet.world.wall_ms(node));
        let clocks_agree = clocks().max().zip(clocks().min()).is_some_and(|(max, min)| max - min < SKEW_MS);
        for node in fleet.honest_running() {
            if fleet.is_harmed(node) {
                continue;
            }
            checked.count_checks(Property::EntriesExpire, self.last.len() as u64);
            let finding = self.last.iter().find_map(|(name, put)| {
                let seen = Sighting {
                    is_shown: fleet.world.shows_entry(node, name)?,
                    age_ms: ((fleet.world.now() - put.at) / MILLISECOND).cast_signed(),
                    apparent_age_ms: fleet.world.wall_ms(node) - put.wall_ms,
                    is_healthy: put.is_acknowledged && clocks_agree && fleet.health.holds_since(put.at),
                };
                entries::check(node, name, &seen)
            });
            if let Some(finding) = finding {
                checked.report(finding);
            }
        }
        checked
    }

    pub(crate) fn entry_submitted(&mut self, fleet: &Fleet<'_>, node: usize, ticket: u64, name: String) {
        self.note_entry(fleet, node, name.clone(), false);
        self.pending.insert(ticket, name);
    }
}
