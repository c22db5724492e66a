//! The simulated driver loop. Like the real one, it takes queued inputs, runs one step and releases the effects after
//! the commit.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::STEP_INPUTS_MAX;
use starling_crdt::base::time::Now;
use starling_crdt::replica::{Input, LogEvent, Metric, Output, Replica};
use starling_crdt::store::{Store, StoreError};

use super::World;
use super::event::{Event, Observation};
use super::process::{Termination, words};
use super::queue::{MILLISECOND, Time};

/// Base cost of a step, excluding signatures and the commit. Measured on one core at 3 GHz.
const STEP_COST: Time = 20;
/// Cost of one signature check (strict ed25519: 21,000 to 32,000 per second).
const SIGNATURE_COST: Time = 40;
/// Delay before the driver retries an unreadable store.
const STORE_RETRY: Time = 500 * MILLISECOND;
/// Consecutive immediate wake-ups without inputs or effects that count as a busy loop.
const IDLE_STEPS_MAX: u32 = 10_000;

/// Runs one step on the queued inputs. As in the real driver, inputs stay queued while the store is unreadable.
fn handle<S: Store>(
    replica: &mut Replica<S>,
    at: Now,
    inbox: &mut VecDeque<Input>,
    note: impl FnMut(&Output),
) -> Result<Vec<Output>, StoreError> {
    replica.ready(at)?;
    run_loads(replica, inbox);
    let count = inbox.len().min(STEP_INPUTS_MAX);
    let mut outputs = replica.advance(at, inbox.drain(..count).collect())?;
    run_loads(replica, inbox);
    outputs.iter().for_each(note);
    // `note` has applied those that matter. Every simulated peer is a member, and relays are not modelled.
    outputs.retain(|output| !output.updates_state());
    Ok(outputs)
}

/// Runs pending document loads. They take no virtual time, but their results queue behind earlier inputs.
fn run_loads<S: Store>(replica: &mut Replica<S>, inbox: &mut VecDeque<Input>) {
    inbox.extend(replica.take_loads().into_iter().map(|load| load.run(replica.store())));
}

impl World {
    /// Queues an input for a process, and charges `signatures` signature checks to its next step.
    pub(super) fn deliver(&mut self, node: usize, input: Input, signatures: u64) {
        let now = self.now;
        let paused = self.nodes[node].paused;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        process.inbox.push_back(input);
        process.most.note(process.inbox.len(), 0);
        process.unchecked += signatures;
        if !process.step_scheduled && !paused {
            process.step_scheduled = true;
            let event = Event::Step { node, process: process.number };
            self.queue.schedule(process.busy_until.max(now), event);
        }
    }

    /// Queues an input, unless the process that it was meant for has ended.
    pub(super) fn hand_over(&mut self, node: usize, process: u64, input: Input) {
        if self.nodes[node].runs_as(process) {
            self.deliver(node, input, 0);
        }
    }

    pub(super) fn wake(&mut self, node: usize, number: u64) {
        let now = self.now;
        let paused = self.nodes[node].paused;
        let Some(process) = self.nodes[node].process_if(number) else { return };
        if process.wake_at != now || process.step_scheduled || paused {
            return;
        }
        if process.busy_until > now {
            process.step_scheduled = true;
            self.queue.schedule(process.busy_until, Event::Step { node, process: number });
            return;
        }
        self.step(node);
    }

    pub(super) fn step_due(&mut self, node: usize, number: u64) {
        let paused = self.nodes[node].paused;
        let Some(process) = self.nodes[node].process_if(number) else { return };
        process.step_scheduled = false;
        if !paused {
            self.step(node);
        }
    }

    /// Runs one step of the core and charges its cost in virtual time.
    fn step(&mut self, node: usize) {
        let at = self.nodes[node].clock.now(self.now);
        let failing = self.disk_fails(node);
        let sync = self.nodes[node].sync;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        process.inbox.extend(process.reader.take_snapshots().into_iter().map(Input::Snapshot));
        let waiting = process.inbox.len();
        let signatures = std::mem::take(&mut process.unchecked);
        let before = process.commits.load(Ordering::Relaxed);
        let replica = &mut process.replica;
        let inbox = &mut process.inbox;
        let mut copy = None;
        let note = |output: &Output| {
            if let Output::Freshness(space, report) = output
                && *space == self.space
            {
                copy = Some(*report);
            }
            process.entries.note(output);
            process.reports.note(output);
            process.gossip.note(output);
        };
        let done = catch_unwind(AssertUnwindSafe(|| handle(replica, at, inbox, note)));
        let count = waiting.saturating_sub(process.inbox.len());
        process.most.note(0, process.replica.memory().orphans);
        let committed = process.commits.load(Ordering::Relaxed) > before;
        if failing {
            self.disk_heals(node, committed);
        }
        let effects = match done {
            Ok(Ok(effects)) => effects,
            // The replica could not reload its state from a failing disk. Retry later, as the driver does.
            Ok(Err(error)) => {
                let effects = vec![Output::LogEvent(LogEvent::StoreFault { error })];
                self.after_step(node, count, effects, STORE_RETRY);
                return;
            }
            Err(panic) => {
                self.observe(Observation::Panicked { node, words: words(&*panic) });
                self.end(node, Termination::Killed);
                return;
            }
        };
        if self.killed_meanwhile(node) {
            return;
        }
        // `copy` stands for `sync.json`. Only nodes with a bootstrap secret have one, and a killed step does not update
        // it.
        self.nodes[node].copy = self.nodes[node].copy.map(|stored| copy.unwrap_or(stored));
        let cost = STEP_COST + signatures * SIGNATURE_COST + if committed { sync } else { 0 };
        self.after_step(node, count, effects, cost);
    }

    fn after_step(&mut self, node: usize, inputs: usize, effects: Vec<Output>, cost: Time) {
        let now = self.now;
        let clock = self.nodes[node].clock;
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let number = process.number;
        process.busy_until = now + cost;
        if !process.inbox.is_empty() && !process.step_scheduled {
            process.step_scheduled = true;
            self.queue.schedule(now + cost, Event::Step { node, process: number });
        }
        let wakeup = clock.when(process.replica.next_wakeup());
        process.idle_steps =
            if inputs == 0 && effects.is_empty() && wakeup <= now { process.idle_steps + 1 } else { 0 };
        let spins = process.idle_steps > IDLE_STEPS_MAX;
        let wakeup = wakeup.max(now + cost);
        if wakeup < process.wake_at || process.wake_at <= now {
            process.wake_at = wakeup;
            self.queue.schedule(wakeup, Event::Wake { node, process: number });
        }
        if spins {
            self.observe(Observation::Spins { node });
            self.end(node, Termination::Killed);
            return;
        }
        self.trace.effects(now, node, &effects);
        self.observe(Observation::Stepped { node, inputs, effects: effects.len() });
        if effects.is_empty() {
            return;
        }
        self.queue.schedule(now + cost, Event::Release { node, process: number, effects });
    }

    /// Carries out the effects of a step.
    pub(super) fn release(&mut self, node: usize, number: u64, effects: Vec<Output>) {
        let admitted = effects.iter().any(|e| matches!(e, Output::Count { what: Metric::Admitted, .. }));
        for effect in effects {
            if !self.nodes[node].runs_as(number) {
                return;
            }
            match effect {
                Output::Reply { ticket, reply } => {
                    self.observe(Observation::Replied { node, ticket: ticket.0, reply });
                }
                Output::Subscribe(topic) => self.subscribe(node, topic),
                Output::Unsubscribe(topic) => {
                    if let Some(process) = self.nodes[node].process.as_mut() {
                        process.gossip.topics.remove(&topic);
                    }
                }
                Output::Publish { topic, payload, routing, except } => {
                    self.publish(node, topic, payload, routing.mode, &except)
                }
                Output::Verdict { token, verdict } => self.handle_verdict(node, token, verdict),
                Output::SendRequest { peer, id, body } => self.ask(node, peer, id, body),
                Output::SendResponse { peer, id, body } => self.answer(node, peer, id, body),
                Output::Dial { target, peer, addresses } => self.dial(node, target, peer, &addresses),
                Output::Disconnect { peer, .. } => self.disconnect(node, peer),
                Output::Block(peer) => {
                    self.nodes[node].blocked.insert(peer);
                    self.disconnect(node, peer);
                }
                Output::Unblock(peer) => {
                    self.nodes[node].blocked.remove(&peer);
                }
                Output::Changed(change) => self.observe(Observation::Changed { node, change }),
                Output::Build { space, document } => self.build(node, space, document),
                Output::Offence { peer, .. } => self.observe(Observation::Offence { node, peer }),
                Output::MemberChanged { space, change } if space == self.space => {
                    self.observe(Observation::Member { node, change });
                }
                // Failure detection is measured in the shared space, which has every pair of nodes exactly once.
                Output::MemberChanged { .. } => {}
                Output::Count { what: Metric::FetchedBytes, by } => {
                    // Fetched bytes count as useful if the step admitted any change.
                    let (useful, redundant) = if admitted { (by, 0) } else { (0, by) };
                    self.traffic.reclassify(useful, redundant);
                }
                Output::Count { .. } => {}
                Output::LogEvent(note) => self.noted(node, note),
                // The others update the state, which has happened within the step.
                _ => {}
            }
        }
    }

    /// Runs a background build of a document. It takes no virtual time.
    fn build(&mut self, node: usize, space: SpaceId, document: DocumentName) {
        let Some(reader) = self.nodes[node].reader() else { return };
        let built =
            catch_unwind(AssertUnwindSafe(|| reader.recent(space, &document, |_, _| (), |()| true).ok()));
        // `poison` lists the invalid changes that the build found, which the replica then quarantines.
        let poison = built.map(|built| built.map(|((), poison)| poison).unwrap_or_default());
        let poison = poison.unwrap_or_else(|panic| {
            self.observe(Observation::Panicked { node, words: words(&*panic) });
            Vec::new()
        });
        self.deliver(node, Input::Built { space, document, poison }, 0);
    }

    fn noted(&mut self, node: usize, note: LogEvent) {
        if let (LogEvent::StoreFault { error: StoreError::Full }, Some(fault)) =
            (&note, self.nodes[node].trouble.full)
        {
            self.fired(&[fault]);
        }
        self.observe(Observation::Noted { node, note });
    }
}

#[cfg(test)]
use starling_testkit::mesh::failing;

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::StoreId;
    use starling_crdt::base::identity::Identity;
    use starling_crdt::base::seal::EpochKey;
    use starling_crdt::charter::Label;
    use starling_crdt::replica::{LocalRequest, Options, RequestTicket};
    use starling_crdt::store::MemoryStore;

    use super::super::clock::Clock;
    use super::failing::{Failing, How};
    use super::*;

    #[test]
    fn inputs_stay_queued_while_the_store_is_unreadable() {
        let now = Clock::default().now(0);
        let name = Label::new("n").expect("a name");
        let options =
            Options { name: name.clone(), version: name.clone(), seeds: Vec::new(), space_bytes_max: None };
        let store = Failing::new(MemoryStore::new(StoreId([1; 16])));
        let identity = Identity::from_seed(&[1; 32]);
        let nonces = Box::new(|| [1_u8; 16]);
        let mut replica =
            Replica::open(store.clone(), identity, options, [1; 32], nonces, now).expect("it is there");

        store.now(How::Unreadable);
        let epoch_key = EpochKey::from_bytes([9; 32]);
        let create = LocalRequest::CreateSpace { name, nonce: [1; 16], epoch_key };
        let mut inbox = VecDeque::from([Input::Local { ticket: RequestTicket(1), request: create }]);
        handle(&mut replica, now, &mut inbox, |_| ()).expect("it is refused");
        inbox.push_back(Input::Local { ticket: RequestTicket(2), request: LocalRequest::Status });
        handle(&mut replica, now, &mut inbox, |_| ()).expect_err("memory cannot be read again");
        assert_eq!(inbox.len(), 1);

        store.now(How::Works);
        let effects = handle(&mut replica, now, &mut inbox, |_| ()).expect("it is there again");
        let is_answer = |effect: &Output| matches!(effect, Output::Reply { ticket, .. } if ticket.0 == 2);
        assert!(inbox.is_empty() && effects.iter().any(is_answer), "{effects:?}");
    }
}
