//! Opens a replica and runs its steps: one transaction each, whose outputs are released once it is committed.

use std::time::Duration;

use super::writing::increments;
use super::{Core, NonceSource};
use crate::base::identity::Identity;
use crate::base::planted::is_planted;
use crate::base::time::{Moment, Now};
use crate::protocol::gossip::ValidatedRequest;
use crate::replica::Replica;
use crate::replica::interface::input::Input;
use crate::replica::interface::options::Options;
use crate::replica::interface::output::{LogEvent, Output, Reply, Verdict};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::replica::sync::server;
use crate::store::catalog::Catalog;
use crate::store::tables::{META_KEY, MetaRecord};
use crate::store::{Store, StoreError, Table, WriteBatch};
use crate::view::corrections::StoredMeta;

/// Minimum interval between probe commits after a store failure. Peers can trigger probes at any rate.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// No timer runs this soon after a failed step. The reload can make one due at once, whose step would fail again.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

impl<S: Store> Replica<S> {
    /// Opens a replica on an existing or empty store. `seed` seeds its random number generator. `nonces` supplies
    /// incarnation nonces, which must come from the operating system.
    ///
    /// # Errors
    /// [`StoreError`] if the store is unreadable or corrupt.
    pub fn open(
        mut store: S,
        identity: Identity,
        options: Options,
        seed: [u8; 32],
        nonces: NonceSource,
        now: Now,
    ) -> Result<Self, StoreError> {
        let mut core = Core::new(&store, identity, options, seed, nonces, now)?;
        for space in core.spaces.values_mut().filter(|space| !space.has_catalog) {
            // Without a catalog, listings are slower and unsafe names may go unreported. The next start tries again.
            if let Err(error) = Catalog(space.index).rebuild(&mut store, space.totals) {
                space.faults.push(error);
                break;
            }
            space.has_catalog = true;
        }
        Ok(Self {
            store,
            core,
            stale: false,
            reloaded: false,
            probe_at: now.monotonic,
            timers_after: now.monotonic,
            pacing: Default::default(),
        })
    }

    /// Returns the startup outputs, which the shell must run once after opening: topic subscriptions, peer blocks and
    /// reports of unreadable records.
    pub fn startup_outputs(&self) -> Vec<Output> {
        self.core.standing_outputs()
    }

    /// Reloads the state from the store if a failed commit left it stale. Call this before dequeuing inputs, so that a
    /// failed reload does not lose them.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read. Retry later.
    pub fn ready(&mut self, now: Now) -> Result<(), StoreError> {
        if self.stale {
            if is_planted("never-recover") {
                return Err(StoreError::Io("given up".into()));
            }
            if self.core.load_store(&self.store, now).is_err() {
                // A store handle that broke during a read failure stays broken until a commit reopens it.
                let _ = self.store.commit(&WriteBatch::default());
                self.core.load_store(&self.store, now)?;
            }
            self.stale = false;
            self.reloaded = true;
        }
        Ok(())
    }

    /// Runs one step: handles `inputs` in order, runs due timers, commits, and returns the outputs.
    ///
    /// Increments of the same counter are coalesced into one change. After a failed commit, requests from peers are
    /// handled last, in a separate transaction. An unreadable row fails only the input that needs it.
    ///
    /// # Errors
    /// [`StoreError`] if the state cannot be reloaded from the store. No input was handled, and the caller may retry
    /// with the same inputs. A failed commit is not an error: it turns the step's replies into refusals.
    pub fn advance(&mut self, now: Now, inputs: Vec<Input>) -> Result<Vec<Output>, StoreError> {
        let mut outputs = self.handle_all(now, inputs)?;
        self.core.entries.report(&self.core.spaces, &mut outputs);
        self.pacing.publish(now.monotonic, !self.core.waits.is_idle(), &mut outputs);
        Ok(outputs)
    }

    fn handle_all(&mut self, now: Now, inputs: Vec<Input>) -> Result<Vec<Output>, StoreError> {
        self.ready(now)?;
        self.probe_if_due(now.monotonic);
        if !self.core.commit_uncertain {
            return self.handle(now, inputs);
        }
        let (inputs, mut outputs) = self.refuse_writes(now.monotonic, inputs);
        // The probe may have found the store ahead of memory, and a reload may fail. Defer the reload until the
        // remaining inputs are handled, because they are never resent. Nothing is committed in the meantime.
        let is_behind = std::mem::take(&mut self.stale);
        // A failed step loses its responses, and on a full disk many inputs fail their step. Handle peer requests
        // other than notices separately.
        let (asked, others): (Vec<Input>, Vec<Input>) = inputs.into_iter().partition(is_sync_request);
        // The same applies to queued fetches. No new ones can arrive while the queue is set aside.
        let fetches = self.core.server.replace_fetches(Default::default());
        let handled = self.handle(now, others);
        self.core.server.replace_fetches(fetches);
        self.stale |= is_behind;
        outputs.extend(handled?);
        if !asked.is_empty() || self.core.server.has_fetches() {
            let unanswered: Vec<Output> = asked.iter().filter_map(retry_later_response).collect();
            outputs.extend(self.handle(now, asked).unwrap_or(unanswered));
        }
        Ok(outputs)
    }

    fn handle(&mut self, now: Now, inputs: Vec<Input>) -> Result<Vec<Output>, StoreError> {
        self.run_transaction(now, |core, step| {
            core.acknowledge_requests(step);
            core.poll_members(step);
            let mut written = Ok(());
            for work in increments::coalesce(inputs) {
                core.work(step, work);
                if core.documents.is_far_above_budget() {
                    written = written.and(core.flush_and_evict(step));
                }
            }
            core.tick(step);
            written
        })
    }

    /// Announces a graceful shutdown in every space.
    ///
    /// # Errors
    /// [`StoreError`] as for [`Replica::advance`].
    pub fn leave(&mut self, now: Now) -> Result<Vec<Output>, StoreError> {
        let mut outputs = self.run_transaction(now, |core, step| {
            core.leave(step);
            Ok(())
        })?;
        self.pacing.publish(now.monotonic, true, &mut outputs);
        Ok(outputs)
    }

    fn run_transaction(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Core, &mut Step<'_>) -> Result<(), Refusal>,
    ) -> Result<Vec<Output>, StoreError> {
        self.ready(now)?;
        // A space created by an uncertain commit may be durable after all.
        let reloaded =
            if std::mem::take(&mut self.reloaded) { self.core.subscriptions() } else { Vec::new() };
        self.core.now = now.monotonic;
        let commit = self.core.last_commit() + 1;
        let mut step = Step::new(now, commit, &self.store);
        step.outputs = reloaded;
        let worked = work(&mut self.core, &mut step);
        let finished = worked.and(self.core.finish(&mut step)).and(step.abort.take().map_or(Ok(()), Err));
        if finished.is_ok() {
            self.core.request_confirmations(&mut step);
        }
        let Step { mut transaction, outputs, outgoing, source_peers, wants_probe, .. } = step;
        if !transaction.is_empty() {
            let checked = self.core.documents.validation_queue().checked(commit);
            let meta = MetaRecord { commit, arrival: self.core.arrival, checked };
            let meta = StoredMeta::new(meta, self.core.documents.values().corrections.unexamined());
            transaction.put(Table::Meta, META_KEY.to_vec(), &meta);
            self.core.timeline.save(commit, &mut transaction);
        }
        let batch = transaction.into_batch();
        let failure = match finished {
            Ok(()) if batch.is_empty() && !self.needs_empty_commit(&outputs) => {
                if wants_probe && now.monotonic >= self.probe_at {
                    self.probe_at = now.monotonic + PROBE_INTERVAL;
                    self.core.commit_uncertain = self.commit(&batch).is_err();
                }
                self.core.documents.trim();
                return Ok(outputs);
            }
            Ok(()) => self.commit(&batch).err(),
            Err(refusal) => {
                // An empty commit reopens the store for the next step, if the disk allows it.
                self.core.commit_uncertain |= self.store.commit(&WriteBatch::default()).is_err();
                match refusal {
                    Refusal::Store(error) => Some(error),
                    refusal => Some(StoreError::Corrupt(refusal.to_string())),
                }
            }
        };
        match failure {
            None => {
                self.core.commit_uncertain = false;
                self.pacing.add(outgoing);
                if batch.is_empty() {
                    self.core.documents.trim();
                } else {
                    self.core.committed(commit);
                }
                Ok(outputs)
            }
            Some(_) if is_planted("announce-before-persist") => {
                self.pacing.add(outgoing);
                self.stale = self.core.load_store(&self.store, now).is_err();
                Ok(outputs)
            }
            Some(error) => {
                self.core
                    .anti_entropy
                    .reload(source_peers.into_iter().chain(self.core.documents.orphans().peers()));
                Ok(self.handle_failed_step(now, outputs, &error))
            }
        }
    }

    /// Returns true if a step that changed nothing must still commit, which reopens a broken store handle.
    ///
    /// This is needed after a failed read, or reads would fail until a restart. It is also needed before acknowledging
    /// a write that changed nothing, while the store may show data that is not durable.
    fn needs_empty_commit(&self, outputs: &[Output]) -> bool {
        outputs.iter().any(|output| match output {
            Output::LogEvent(LogEvent::StoreFault { .. }) => true,
            Output::Reply { reply: Err(refusal), .. } => matches!(refusal.split().0, Refusal::Store(_)),
            Output::Reply { reply: Ok(Reply::Written(_)), .. } => self.core.commit_uncertain,
            _ => false,
        })
    }

    /// Handles a failed step: reloads the state and turns the step's replies into refusals.
    fn handle_failed_step(&mut self, now: Now, mut outputs: Vec<Output>, error: &StoreError) -> Vec<Output> {
        self.core.commit_uncertain = true;
        self.timers_after = now.monotonic + FAILURE_PAUSE;
        let waiting = self.core.compaction.abort();
        if !is_planted("write-on-after-failed-commit") {
            self.stale = self.core.load_store(&self.store, now).is_err();
        }
        if is_planted("never-recover") {
            self.stale = true;
        }
        self.core.commit_failed(now.monotonic);
        for output in &mut outputs {
            match output {
                Output::SendRequest { peer, id, .. } => {
                    self.core.on_request_unsent(now.monotonic, *peer, *id)
                }
                Output::Reply { ticket, reply: Ok(Reply::Written(_)) } => self.core.waits.cancel(*ticket),
                // Recompute the status without this step's writes.
                Output::Reply { reply: Ok(Reply::Status(status)), .. } => {
                    **status = self.core.status(now.monotonic);
                }
                _ => {}
            }
        }
        self.core.sessions().sync_after_backoff(now.monotonic);
        let mut kept_outputs: Vec<Output> =
            outputs.into_iter().filter_map(|output| after_failed_commit(output, error)).collect();
        if !self.stale {
            // A space created in this step may be durable after all.
            kept_outputs.extend(self.core.subscriptions());
        }
        let refused = |ticket| Output::Reply { ticket, reply: Err(Refusal::Store(error.clone())) };
        kept_outputs.extend(waiting.into_iter().map(refused));
        kept_outputs.push(Output::LogEvent(LogEvent::StoreFault { error: error.clone() }));
        kept_outputs
    }

    /// Returns the time at which the next step is due if no input arrives.
    pub fn next_wakeup(&self) -> Moment {
        self.pacing.wakeup().into_iter().fold(self.core.next_wakeup(), Moment::min).max(self.timers_after)
    }
}

/// Returns true for a peer's request, unless it is a notice.
fn is_sync_request(input: &Input) -> bool {
    matches!(input, Input::Request { request, .. } if !request.as_ref().is_ok_and(ValidatedRequest::is_notice))
}

/// Builds the "retry later" response to a peer request that arrives while the store is unreadable.
fn retry_later_response(asked: &Input) -> Option<Output> {
    match asked {
        Input::Request { peer, id, .. } => {
            Some(Output::SendResponse { peer: *peer, id: *id, body: server::store_failing_response() })
        }
        _ => None,
    }
}

/// Replaces, drops or keeps an output of a step whose commit failed.
fn after_failed_commit(output: Output, error: &StoreError) -> Option<Output> {
    match output {
        // Status replies do not depend on the commit.
        Output::Reply { reply: Ok(Reply::Status(_) | Reply::Members(_) | Reply::Peers(_)), .. } => {
            Some(output)
        }
        Output::Reply { ticket, reply: Ok(_) } => {
            Some(Output::Reply { ticket, reply: Err(Refusal::Store(error.clone())) })
        }
        Output::Verdict { token, .. } => Some(Output::Verdict { token, verdict: Verdict::Ignore }),
        // A response may contain data from this step. The peer can retry.
        Output::SendResponse { peer, id, .. } => {
            Some(Output::SendResponse { peer, id, body: server::store_failing_response() })
        }
        // A request may contain such data too.
        Output::Publish { .. }
        | Output::SendRequest { .. }
        | Output::Changed(_)
        | Output::Subscribe(_)
        | Output::Unsubscribe(_)
        | Output::LogEvent(LogEvent::Joined { .. })
        | Output::Count { .. } => None,
        other if other.updates_state() => None,
        other => Some(other),
    }
}
