//! Checks property 24 with simulated services that register expiring entries, refresh them for a while, stop and
//! return.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_crdt::document::Json;
use starling_crdt::protocol::entry::Put;
use starling_crdt::replica::{LocalRequest, Refusal, Reply};

use super::run::{Agenda, Run};
use crate::checks::properties::Property;
use crate::checks::properties::entries::{self, SKEW_MS, Sighting, TTL_MS};
use crate::world::queue::{MILLISECOND, SECOND, Time};

const REFRESH_SECONDS: u64 = 7;
/// Refresh periods per cycle. A service is up for the first `UP` periods of each cycle.
const CYCLE: u64 = 12;
const UP: u64 = 4;

#[derive(Default)]
pub(super) struct Entries {
    /// Puts without a reply, by ticket. A crash before the reply also stops the gossip.
    pending: BTreeMap<u64, String>,
    last: BTreeMap<String, LastPut>,
}

struct LastPut {
    at: Time,
    wall_ms: i64,
    is_acknowledged: bool,
}

impl Run<'_> {
    /// Checks every node, submits the puts that are due, and reschedules itself in one second.
    pub(super) fn entries_due(&mut self) {
        let now = self.world.now();
        let count = self.scenario.workload.entries;
        self.put(now + SECOND, Agenda::Entries);
        self.check_entries();
        let until = self.scenario.workload.until.unwrap_or(self.scenario.duration).0;
        for entry in (0..count).filter(|_| now < until) {
            let node = entry % self.plans.len();
            let phase = now / SECOND + 11 * entry as u64;
            if phase.is_multiple_of(REFRESH_SECONDS)
                && phase / REFRESH_SECONDS % CYCLE < UP
                && self.is_honest(node)
            {
                let name = format!("service/{entry}");
                let ttl = Duration::from_millis(TTL_MS.unsigned_abs());
                let put = Put::new(name.parse().expect("a valid name"), &Json::Map(BTreeMap::new()), ttl);
                let request = LocalRequest::PutEntry {
                    space: self.world.space(),
                    put: put.expect("within the limits"),
                };
                if let Some(ticket) = self.world.submit(node, request) {
                    self.note_entry(node, name.clone(), false);
                    self.entries.pending.insert(ticket, name);
                }
            }
        }
    }

    pub(super) fn entry_replied(&mut self, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        if let Some(name) = self.entries.pending.remove(&ticket) {
            self.note_entry(node, name, reply.is_ok());
        }
    }

    fn note_entry(&mut self, node: usize, name: String, is_acknowledged: bool) {
        let put = LastPut { at: self.world.now(), wall_ms: self.world.wall_ms(node), is_acknowledged };
        self.entries.last.insert(name, put);
    }

    fn check_entries(&mut self) {
        let clocks = || (0..self.plans.len()).map(|node| self.world.wall_ms(node));
        let clocks_agree = clocks().max().zip(clocks().min()).is_some_and(|(max, min)| max - min < SKEW_MS);
        for node in self.sound() {
            if self.is_harmed(node) {
                continue;
            }
            self.findings.count_checks(Property::EntriesExpire, self.entries.last.len() as u64);
            let finding = self.entries.last.iter().find_map(|(name, put)| {
                let seen = Sighting {
                    is_shown: self.world.shows_entry(node, name)?,
                    age_ms: ((self.world.now() - put.at) / MILLISECOND).cast_signed(),
                    apparent_age_ms: self.world.wall_ms(node) - put.wall_ms,
                    is_healthy: put.is_acknowledged && clocks_agree && self.probes.health.holds_since(put.at),
                };
                entries::check(node, name, &seen)
            });
            if let Some(finding) = finding {
                self.find(finding);
            }
        }
    }
}
