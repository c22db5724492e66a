//! The lifecycle of a simulated node's process: start, pause, resume and termination.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use starling_crdt::base::id::StoreId;
use starling_crdt::charter::Label;
use starling_crdt::protocol::gossip::router::Router;
use starling_crdt::replica::{Input, Options, Replica};
use starling_crdt::store::Store;
use starling_crdt::view::Reader;
use starling_store::backend::Loss;

use super::World;
use super::event::{Event, Observation};
use super::gossip::Neighbourhood;
use super::node::{Peak, Process, address};
use super::queue::Time;
use crate::scenario::rng::Purpose;

/// Size of a simulated node's cache of built documents, in bytes.
const READER_BYTES: usize = 8 * 1024 * 1024;

/// The way in which a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Termination {
    /// Clean shutdown: it announces its departure and closes its store.
    InOrder,
    /// Kill: everything it wrote survives.
    Killed,
    /// Power failure: all unsynced data is lost.
    Unsynced,
    /// Power failure: some unsynced data survives, possibly torn.
    Torn,
}

impl World {
    pub(super) fn store_id(&self, node: usize, counter: u64) -> StoreId {
        StoreId(self.chance.bytes(Purpose::StoreId, node as u64, counter))
    }

    /// Starts a node's process. Returns true if it is running afterwards.
    pub fn start(&mut self, node: usize) -> bool {
        if self.nodes[node].process.is_some() {
            return true;
        }
        let at = self.nodes[node].clock.now(self.now);
        self.nodes[node].starts += 1;
        self.nodes[node].powered_off = false;
        self.nodes[node].paused = false;
        let starts = self.nodes[node].starts;
        let id = self.store_id(node, starts);
        let opened = catch_unwind(AssertUnwindSafe(|| self.open(node, starts, id, at)));
        let process = match opened {
            Ok(Ok(process)) => process,
            Ok(Err(why)) => {
                self.observe(Observation::NotStarted { node, why });
                return false;
            }
            Err(panic) => {
                self.observe(Observation::Panicked { node, words: words(&*panic) });
                return false;
            }
        };
        let standing = process.replica.startup_outputs();
        self.nodes[node].process = Some(process);
        self.reset_old_connections(node);
        self.trace_note(node, b"start");
        self.observe(Observation::Started { node });
        self.release(node, starts, standing);
        let addresses = Vec::from_iter((!self.is_leaf(node)).then(|| address(node)));
        self.deliver(node, Input::Listening { addresses }, 0);
        true
    }

    fn open(
        &self,
        node: usize,
        starts: u64,
        id: StoreId,
        at: starling_crdt::base::time::Now,
    ) -> Result<Process, String> {
        let here = &self.nodes[node];
        let store = here.disk.open(id, self.reach.fleet()).map_err(|error| error.to_string())?;
        let commits = store.commits();
        let label = |text: &str| Label::new(text).map_err(|error| error.to_string());
        let options = Options {
            name: label(&here.name)?,
            version: label(starling_crdt::base::feature::VERSION)?,
            seeds: here.seeds.iter().map(|seed| address(*seed)).collect(),
            space_bytes_max: None,
        };
        let mut nonces = self.chance.stream(Purpose::Nonce, node as u64, starts);
        let nonces = Box::new(move || nonces.bytes());
        let phase = self.chance.stream(Purpose::Phase, node as u64, starts).below(super::queue::SECOND);
        let router = if self.is_leaf(node) { Router::leaf } else { Router::new }(self.nodes[node].key);
        let seed = self.chance.bytes(Purpose::Replica, node as u64, starts);
        let reader = store.reader();
        let mut replica = Replica::open(store, here.identity.clone(), options, seed, nonces, at)
            .map_err(|error| error.to_string())?;
        if self.is_leaf(node) {
            replica.set_leaf();
        }
        if self.has_old_keepers {
            replica.prune_without_other_keepers();
        }
        if let Some(copy) = here.copy {
            replica.await_sync(self.space, copy.awaited(true));
        }
        Ok(Process {
            number: starts,
            validator: replica.validator(),
            reader: Reader::new(reader, READER_BYTES),
            replica,
            commits,
            wake_at: Time::MAX,
            busy_until: self.now,
            step_scheduled: false,
            inbox: VecDeque::new(),
            most: Peak::default(),
            unchecked: 0,
            idle_steps: 0,
            entries: Default::default(),
            reports: Default::default(),
            links: BTreeMap::new(),
            asked: BTreeMap::new(),
            gossip: Neighbourhood::new(router, phase),
        })
    }

    /// Ends a node's process. Returns false if it was not running.
    pub fn end(&mut self, node: usize, death: Termination) -> bool {
        if death == Termination::InOrder {
            self.announce_leave(node);
        }
        let Some(process) = self.nodes[node].process.take() else { return false };
        self.nodes[node].ends.push(self.now);
        self.nodes[node].paused = false;
        let armed = self.nodes[node].trouble.kill_at.take().is_some();
        let loss = match death {
            // Disarm a pending power cut, or it would hit the next process.
            Termination::InOrder => armed.then_some(Loss::Nothing),
            Termination::Killed => Some(Loss::Nothing),
            Termination::Unsynced => Some(Loss::All),
            Termination::Torn => {
                let seed = self.chance.stream(Purpose::Disk, node as u64, process.number).next();
                Some(Loss::Some { seed })
            }
        };
        if let Some(loss) = loss {
            // Take the crash image before dropping the store, because closing it writes to the disk.
            self.nodes[node].disk = self.nodes[node].disk.after_crash(loss);
            self.limit_again(node);
        }
        self.trace_note(node, b"end");
        let silent = matches!(death, Termination::Unsynced | Termination::Torn);
        self.nodes[node].powered_off = silent;
        for connection in process.links.into_values() {
            self.break_from(connection, node, silent);
        }
        self.observe(Observation::Ended { node });
        true
    }

    fn announce_leave(&mut self, node: usize) {
        let at = self.nodes[node].clock.now(self.now);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let number = process.number;
        let result = catch_unwind(AssertUnwindSafe(|| process.replica.leave(at)));
        if let Ok(Ok(mut effects)) = result {
            effects.retain(|output| !output.updates_state());
            self.trace.effects(self.now, node, &effects);
            self.release(node, number, effects);
        }
    }

    /// Pauses a process. Returns false if it is down or already paused.
    pub fn pause(&mut self, node: usize) -> bool {
        if self.nodes[node].process.is_none() || self.nodes[node].paused {
            return false;
        }
        self.nodes[node].paused = true;
        self.trace_note(node, b"pause");
        self.reachability_changed();
        true
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, node: usize) {
        if !std::mem::take(&mut self.nodes[node].paused) {
            return;
        }
        self.trace_note(node, b"resume");
        self.reachability_changed();
        self.send_routed(node);
        let now = self.now;
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.step_scheduled = true;
            self.queue.schedule(now.max(process.busy_until), Event::Step { node, process: process.number });
        }
    }
}

/// Extracts the message from a panic payload.
pub(crate) fn words(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}
