//! The replica: the deterministic state machine of one node. It turns inputs into effects, in one transaction per step.
//!
//! A step applies its inputs in order to one store transaction, commits with one fsync, and only then returns its
//! effects. Nothing leaves the process before it is durable. Time, randomness and nonces are arguments, so equal inputs
//! give equal effects.
//!
//! A failed commit may or may not be durable. The replica then reloads its state from the store, and the next local
//! write starts a new incarnation. Until a commit succeeds, requests from peers run in a separate transaction.
//!
//! Sockets and threads belong to the *shell*, the program that drives the replica. [`Screener`] *screens* incoming
//! messages before the step, on any thread: it decrypts and decodes them and verifies their signatures.
//!
//! # Source layout
//! Seven folders hold the components:
//!
//! - `documents`: writes, signs, receives, loads and validates changes.
//! - `sync`: requests between peers, including anti-entropy and write confirmation.
//! - `members`: connections and failure detection.
//! - `authority`: charter statements, revocations and forks.
//! - `freshness`: decides whether this node's copy is current.
//! - `maintenance`: compaction, purging and store repair.
//! - `retention`: pruning, expiry and erasure.
//!
//! Four more connect them:
//!
//! - `interface`: inputs, outputs and settings.
//! - `core`: owns the components, routes inputs to them, runs their timers and handles a failing store.
//! - `state`: the spaces, and the working state of one step.
//! - `status`: the reports on the node and its spaces.

pub(crate) mod authority;
mod core;
mod documents;
pub(crate) mod freshness;
pub(crate) mod interface;
mod maintenance;
mod members;
mod retention;
mod state;
mod status;
mod sync;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::core::Core;
use self::state::step::Step;
use crate::charter::Label;
use crate::gossip::Screener;
use crate::id::{AuthorKey, SpaceId};
use crate::identity::Identity;
use crate::planted::is_planted;
use crate::store::catalog::Catalog;
use crate::store::tables::{META_KEY, MetaRecord};
use crate::store::{Store, StoreError, StoreRead, Table, WriteBatch};
use crate::time::{Moment, Now};

pub use core::NonceSource;
pub use documents::cache::Memory;
pub use documents::loads::job::Load;
pub use interface::cause::{RefusalCause, WRITE_AFTER_REMOVAL};
pub use interface::command::Command;
pub use interface::effect::*;
pub use interface::event::{Action, Event};
pub use interface::input::*;
pub use interface::load::LoadResult;
pub use interface::options::Options;
pub use maintenance::purge::finish_leaving;
pub use retention::report::{ErasureStatus, Prune, RetentionStatus, Usage};
pub use status::recovery::{Affected, AwaitedSync, Incident, IncidentKind, Recovery};
pub(crate) use status::report::last_name;
pub use status::*;
pub use sync::compare::outcome::*;

/// Minimum interval between probe commits after a store failure. Peers can trigger probes at any rate.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The state machine of one node, and its store.
pub struct Replica<S: Store> {
    store: S,
    core: Core,
    /// Set when memory may differ from the store. The state must be reloaded before the next step.
    stale: bool,
    /// Set after a delayed reload. The next step subscribes to all topics again.
    reloaded: bool,
    /// Actions of the current step's successful transactions, other than effects.
    actions: Vec<Action>,
    /// Earliest time for the next *probe*: an empty commit that tests whether a failed store has recovered.
    probe_at: Moment,
}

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
        Ok(Self { store, core, stale: false, reloaded: false, actions: Vec::new(), probe_at: now.monotonic })
    }

    /// Returns the startup effects, which the shell must run once after opening: topic subscriptions, peer blocks and
    /// reports of unreadable records.
    #[doc(alias = "startup_effects")]
    pub fn standing_effects(&self) -> Vec<Effect> {
        self.core.standing_effects()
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

    /// Runs one step: handles `events` in order, runs due timers, commits, and returns the actions.
    ///
    /// Increments of the same counter are coalesced into one change. After a failed commit, requests from peers are
    /// handled last, in a separate transaction. An unreadable row fails only the input that needs it.
    ///
    /// # Errors
    /// [`StoreError`] if the state cannot be reloaded from the store. No input was handled, and the caller may retry
    /// with the same inputs. A failed commit is not an error: it turns the step's replies into refusals.
    pub fn advance(&mut self, now: Now, events: Vec<Event>) -> Result<Vec<Action>, StoreError> {
        let effects = self.handle_all(now, events)?;
        self.core.entries.report(&self.core.spaces, &mut self.actions);
        Ok(self.actions.drain(..).chain(effects.into_iter().map(Action::Effect)).collect())
    }

    fn handle_all(&mut self, now: Now, inputs: Vec<Event>) -> Result<Vec<Effect>, StoreError> {
        self.ready(now)?;
        self.probe_if_due(now.monotonic);
        if !self.core.commit_uncertain {
            return self.handle(now, inputs);
        }
        let (inputs, mut effects) = self.refuse_writes(now.monotonic, inputs);
        // The probe may have found the store ahead of memory, and a reload may fail. Defer the reload until the
        // remaining inputs are handled, because they are never resent. Nothing is committed in the meantime.
        let is_behind = std::mem::take(&mut self.stale);
        // A failed step loses its responses, and on a full disk many inputs fail their step. Handle peer requests
        // separately.
        let (asked, others): (Vec<Event>, Vec<Event>) =
            inputs.into_iter().partition(|input| matches!(input, Event::Input(Input::Asked { .. })));
        // The same applies to queued fetches. No new ones can arrive while the queue is set aside.
        let fetches = self.core.server.replace_fetches(Default::default());
        let handled = self.handle(now, others);
        self.core.server.replace_fetches(fetches);
        self.stale |= is_behind;
        effects.extend(handled?);
        if !asked.is_empty() || self.core.server.has_fetches() {
            let unanswered: Vec<Effect> = asked.iter().filter_map(retry_later_response).collect();
            effects.extend(self.handle(now, asked).unwrap_or(unanswered));
        }
        Ok(effects)
    }

    fn handle(&mut self, now: Now, inputs: Vec<Event>) -> Result<Vec<Effect>, StoreError> {
        self.run_transaction(now, |core, step| {
            core.acknowledge_requests(step);
            core.poll_members(step);
            let mut written = Ok(());
            for work in documents::increments::coalesce(inputs) {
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
    pub fn leave(&mut self, now: Now) -> Result<Vec<Effect>, StoreError> {
        self.run_transaction(now, |core, step| {
            core.leave(step);
            Ok(())
        })
    }

    fn run_transaction(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Core, &mut Step<'_>) -> Result<(), Refusal>,
    ) -> Result<Vec<Effect>, StoreError> {
        self.ready(now)?;
        // A space created by an uncertain commit may be durable after all.
        let reloaded =
            if std::mem::take(&mut self.reloaded) { self.core.subscriptions() } else { Vec::new() };
        self.core.now = now.monotonic;
        let commit = self.core.last_commit() + 1;
        let mut step = Step::new(now, commit, &self.store);
        step.effects = reloaded;
        let worked = work(&mut self.core, &mut step);
        let finished = worked.and(self.core.finish(&mut step)).and(step.abort.take().map_or(Ok(()), Err));
        let Step { mut transaction, effects, actions, source_peers, wants_probe, .. } = step;
        if !transaction.is_empty() {
            let checked = self.core.documents.validation_queue().checked(commit);
            let meta = MetaRecord { commit, arrival: self.core.arrival, checked };
            transaction.put(Table::Meta, META_KEY.to_vec(), &meta);
            self.core.timeline.save(commit, &mut transaction);
        }
        let batch = transaction.into_batch();
        let failure = match finished {
            Ok(()) if batch.is_empty() && !self.needs_empty_commit(&effects) => {
                if wants_probe && now.monotonic >= self.probe_at {
                    self.probe_at = now.monotonic + PROBE_INTERVAL;
                    self.core.commit_uncertain = self.commit(&batch).is_err();
                }
                self.core.documents.trim();
                self.actions.extend(actions);
                return Ok(effects);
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
                self.actions.extend(actions);
                if batch.is_empty() {
                    self.core.documents.trim();
                } else {
                    self.core.committed(commit);
                }
                Ok(effects)
            }
            Some(_) if is_planted("announce-before-persist") => {
                self.stale = self.core.load_store(&self.store, now).is_err();
                Ok(effects)
            }
            Some(error) => {
                self.core
                    .anti_entropy
                    .reload(source_peers.into_iter().chain(self.core.documents.orphans().peers()));
                Ok(self.handle_failed_step(now, effects, &error))
            }
        }
    }

    /// Returns true if a step that changed nothing must still commit, which reopens a broken store handle.
    ///
    /// This is needed after a failed read, or reads would fail until a restart. It is also needed before acknowledging
    /// a write that changed nothing, while the store may show data that is not durable.
    fn needs_empty_commit(&self, effects: &[Effect]) -> bool {
        effects.iter().any(|effect| match effect {
            Effect::Note(Note::StoreFault { .. }) | Effect::Reply { reply: Err(Refusal::Store(_)), .. } => {
                true
            }
            Effect::Reply { reply: Ok(Reply::Written(_)), .. } => self.core.commit_uncertain,
            _ => false,
        })
    }

    /// Handles a failed step: reloads the state and turns the step's replies into refusals.
    fn handle_failed_step(&mut self, now: Now, mut effects: Vec<Effect>, error: &StoreError) -> Vec<Effect> {
        self.core.commit_uncertain = true;
        let waiting = self.core.compaction.abort();
        if !is_planted("write-on-after-failed-commit") {
            self.stale = self.core.load_store(&self.store, now).is_err();
        }
        if is_planted("never-recover") {
            self.stale = true;
        }
        self.core.commit_failed(now.monotonic);
        for effect in &mut effects {
            match effect {
                Effect::Ask { peer, id, .. } => self.core.on_request_unsent(now.monotonic, *peer, *id),
                // Recompute the status without this step's writes.
                Effect::Reply { reply: Ok(Reply::Status(status)), .. } => {
                    **status = self.core.status(now.monotonic);
                }
                _ => {}
            }
        }
        self.core.sessions().sync_after_backoff(now.monotonic);
        let mut kept_effects: Vec<Effect> =
            effects.into_iter().filter_map(|effect| after_failed_commit(effect, error)).collect();
        if !self.stale {
            // A space created in this step may be durable after all.
            kept_effects.extend(self.core.subscriptions());
        }
        let refused = |ticket| Effect::Reply { ticket, reply: Err(Refusal::Store(error.clone())) };
        kept_effects.extend(waiting.into_iter().map(refused));
        kept_effects.push(Effect::Note(Note::StoreFault { error: error.clone() }));
        kept_effects
    }

    /// Returns the time at which the next step is due if no input arrives.
    pub fn next_wakeup(&self) -> Moment {
        self.core.next_wakeup()
    }

    /// Returns the estimated memory use in bytes, excluding the store.
    pub fn memory(&self) -> Memory {
        self.core.documents.memory()
    }

    /// Sets the memory budget in bytes for the replica's own built documents. The default is half of
    /// [`crate::limits::DOCUMENTS_BYTES_MAX`].
    ///
    /// History indexes take about half as much memory. Their budget is half of `bytes_max` or
    /// [`crate::limits::HISTORIES_BYTES_MAX`], whichever is larger.
    #[doc(alias = "set_memory_budget")]
    pub fn bound_documents(&mut self, bytes_max: usize) {
        self.core.documents.set_budget(bytes_max);
    }

    /// Sets the memory budget in bytes for history indexes. Call it after [`Self::bound_documents`], which also sets it.
    pub fn bound_histories(&mut self, bytes_max: usize) {
        self.core.documents.set_histories_budget(bytes_max);
    }

    /// Returns the estimated bytes of the sync items, which stay in memory: one for each document and actor.
    pub fn index_bytes(&self) -> u64 {
        self.core.spaces.values().map(|space| space.items.approximate_bytes()).sum()
    }

    /// Gives this run's commits positions that no copy of the store shares; see [`crate::store::Timeline`].
    /// Call it once after opening, with a random nonce.
    pub fn begin_run(&mut self, nonce: u32) {
        let last_commit = self.core.last_commit();
        self.core.timeline.begin_run(last_commit, nonce);
    }

    /// Makes this a leaf, which connects to its hubs only and follows no other member's liveness. Call it once
    /// after opening.
    pub fn set_leaf(&mut self) {
        self.core.peers.set_leaf();
        self.core.anti_entropy.set_leaf();
    }

    pub(crate) fn prune_without_other_keepers(&mut self) {
        self.core.waits.skip_keepers();
    }

    pub(crate) fn report_single_members(&mut self) {
        self.core.peers.report_single_members();
    }

    /// Like [`Self::set_leaf`], and also starts periodic syncs less often.
    pub fn set_metered(&mut self) {
        self.set_leaf();
        self.core.anti_entropy.set_metered();
    }

    /// Like [`Command::AwaitSync`], for a stored space. Call it after opening, so that it precedes every peer's request.
    pub fn await_sync(&mut self, space: SpaceId, awaited: AwaitedSync) {
        self.core.spaces.entry(space).and_modify(|space| space.freshness.begin(self.core.now, awaited));
    }

    pub(crate) fn set_seed_hosts(&mut self, hosts: Vec<freshness::SeedHost>) {
        self.core.peers.set_seed_hosts(hosts);
    }

    /// Takes the slow document loads, to run on other threads. After the first call, the shell must call this after
    /// every step. If it is never called, steps load documents inline.
    pub fn take_loads(&mut self) -> Vec<Load> {
        self.core.loads.take()
    }

    /// Returns the number of existing documents and the number of changes, summed over all spaces.
    pub fn held(&self) -> (u64, u64) {
        self.core.spaces.values().fold((0, 0), |(documents, changes), space| {
            (documents + space.totals.documents, changes + space.totals.changes)
        })
    }

    /// The name of each space and member. A name from a heartbeat takes precedence over one from a charter.
    pub(crate) fn names(&self) -> BTreeMap<[u8; 32], Label> {
        let mut names = BTreeMap::from([(self.key().0, self.core.options.name.clone())]);
        for space in self.core.spaces.values() {
            names.insert(space.charter.space().0, space.charter.genesis().name().clone());
            for (key, sighting) in space.presence.members() {
                if let Some(beacon) = &sighting.beacon {
                    names.insert(key.0, beacon.facts.name.clone());
                } else if !names.contains_key(&key.0) {
                    names.extend(space.charter.member(key).and_then(|member| Some((key.0, member.name?))));
                }
            }
        }
        names
    }

    /// This node's key.
    pub fn key(&self) -> AuthorKey {
        self.core.identity.key()
    }

    /// Returns the stateless validator for incoming messages, which can run on any thread.
    #[doc(alias = "validator")]
    pub fn screener(&self) -> Screener {
        self.core.screener.clone()
    }

    /// Returns a read handle that other threads can use while the replica commits.
    pub fn store_reader(&self) -> Arc<dyn StoreRead> {
        self.store.reader()
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }
}

/// Builds the "retry later" response to a peer request that arrives while the store is unreadable.
fn retry_later_response(asked: &Event) -> Option<Effect> {
    match asked {
        Event::Input(Input::Asked { peer, id, .. }) => {
            Some(Effect::Answer { peer: *peer, id: *id, body: sync::server::store_failing_response() })
        }
        _ => None,
    }
}

/// Replaces, drops or keeps an effect of a step whose commit failed.
fn after_failed_commit(effect: Effect, error: &StoreError) -> Option<Effect> {
    match effect {
        // Status replies do not depend on the commit.
        Effect::Reply { reply: Ok(Reply::Status(_) | Reply::Members(_) | Reply::Peers(_)), .. } => {
            Some(effect)
        }
        Effect::Reply { ticket, reply: Ok(_) } => {
            Some(Effect::Reply { ticket, reply: Err(Refusal::Store(error.clone())) })
        }
        Effect::Verdict { token, .. } => Some(Effect::Verdict { token, verdict: Verdict::Ignore }),
        // A response may contain data from this step. The peer can retry.
        Effect::Answer { peer, id, .. } => {
            Some(Effect::Answer { peer, id, body: sync::server::store_failing_response() })
        }
        // A request may contain such data too.
        Effect::Publish { .. }
        | Effect::Ask { .. }
        | Effect::Changed(_)
        | Effect::Subscribe(_)
        | Effect::Unsubscribe(_)
        | Effect::Note(Note::Joined { .. })
        | Effect::Count { .. } => None,
        other => Some(other),
    }
}
