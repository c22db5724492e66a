//! The replica: the state machine of one node. Inputs in, effects out, one step = one transaction.
//!
//! Promises: a step handles its inputs in order inside one store transaction, commits with one
//! durable sync, and only then hands out effects, so nothing leaves the process before what it says
//! is durable. After a commit of which nobody knows whether it happened, memory is read from the
//! store again and the next local write starts a new incarnation; until one succeeds, what peers ask has a
//! transaction of its own. Time, randomness and nonces are arguments; equal inputs give equal effects.
//!
//! Leaves out sockets, threads and the verification of signatures on what arrives, which
//! [`Screener`] does before the step, on any thread.

mod authority;
mod cause;
mod command;
mod compat;
mod core;
mod dispatch;
mod documents;
mod effect;
mod event;
mod failed_commit;
mod input;
mod maintenance;
mod members;
mod options;
mod report;
mod space;
mod spaces;
mod status;
mod step;
mod sync;
mod tick;

use std::sync::Arc;
use std::time::Duration;

pub use cause::{RefusalCause, WRITE_AFTER_REMOVAL};
pub use command::Command;
pub use core::NonceSource;
pub use documents::cache::Memory;
pub use documents::loads::job::{Load, LoadResult};
pub use effect::*;
pub use event::{Action, Event};
pub use input::*;
pub use maintenance::purge::finish_leaving;
pub use options::Options;
pub use status::*;
pub use sync::compare::outcome::*;

use self::core::Core;
use self::step::Step;
use crate::gossip::Screener;
use crate::id::AuthorKey;
use crate::identity::Identity;
use crate::planted::is_planted;
use crate::store::tables::{META_KEY, MetaRecord};
use crate::store::{Store, StoreError, StoreRead, Table, WriteBatch};
use crate::time::{Moment, Now};

/// Least time between two commits that only find out whether the store takes any again: peers may ask as often as
/// they like.
const STORE_TRIED_EVERY: Duration = Duration::from_secs(1);

/// One node's state machine over its store.
pub struct Replica<S: Store> {
    store: S,
    core: Core,
    /// Set when memory may disagree with the store: nothing is done before it was read again.
    stale: bool,
    /// Set when memory was read again late: the topics to follow are told once more.
    reloaded: bool,
    /// What the durable parts of the current step do besides their effects.
    actions: Vec<Action>,
    /// Earliest time for the next probe commit after a store failure.
    probe_at: Moment,
}

impl<S: Store> Replica<S> {
    /// Opens the replica on what its store holds. `seed` feeds its generator; `nonces` gives
    /// incarnation nonces, which must come from the operating system.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read or holds what this node cannot have written.
    pub fn open(
        store: S,
        identity: Identity,
        options: Options,
        seed: [u8; 32],
        nonces: NonceSource,
        now: Now,
    ) -> Result<Self, StoreError> {
        let core = Core::new(&store, identity, options, seed, nonces, now)?;
        Ok(Self { store, core, stale: false, reloaded: false, actions: Vec::new(), probe_at: now.monotonic })
    }

    /// What the shell must do once after opening: topics to follow, peers to refuse.
    pub fn standing_effects(&self) -> Vec<Effect> {
        self.core.standing_effects()
    }

    /// Makes sure that memory agrees with the store, after a commit of which nobody knew whether it
    /// happened. Called before inputs are taken out of a queue, it keeps a step from failing with them.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read: try again later.
    pub fn ready(&mut self, now: Now) -> Result<(), StoreError> {
        if self.stale {
            if is_planted("never-recover") {
                return Err(StoreError::Io("given up".into()));
            }
            if self.core.load_store(&self.store, now).is_err() {
                // What broke while the disk read nothing stays broken until a commit finds another handle.
                let _ = self.store.commit(&WriteBatch::default());
                self.core.load_store(&self.store, now)?;
            }
            self.stale = false;
            self.reloaded = true;
        }
        Ok(())
    }

    /// Handles `events` in order and whatever is due, commits, and returns the actions. Increments of one
    /// counter among them become one change. After a commit that failed, what peers ask comes last, apart from
    /// what may fail again.
    ///
    /// Rows that cannot be read fail only the input that needed them.
    ///
    /// # Errors
    /// [`StoreError`] when memory cannot be brought back in line with the store: no input was
    /// handled, and the caller may try the step again with inputs it repeats. A failed commit is no
    /// such error: its effects are the refusals of what could not be made durable.
    pub fn advance(&mut self, now: Now, events: Vec<Event>) -> Result<Vec<Action>, StoreError> {
        let effects = self.handle_all(now, events)?;
        self.core.entries.report(&self.core.spaces, &mut self.actions);
        Ok(self.actions.drain(..).chain(effects.into_iter().map(Action::Effect)).collect())
    }

    fn handle_all(&mut self, now: Now, inputs: Vec<Event>) -> Result<Vec<Effect>, StoreError> {
        self.ready(now)?;
        if !self.core.doubted {
            return self.handle(now, inputs);
        }
        let (inputs, mut effects) = self.refuse_writes(now.monotonic, inputs);
        // The store may have turned out to hold more than memory, and reading it again may fail. What else came is handled
        // before, since nobody repeats it; until then nothing is committed.
        let is_behind = std::mem::take(&mut self.stale);
        // The answers of a step that fails are lost, and while the disk is full much else fails its step.
        let (asked, others): (Vec<Event>, Vec<Event>) =
            inputs.into_iter().partition(|input| matches!(input, Event::Input(Input::Asked { .. })));
        // So are those to fetches that wait for their turn. Nobody can ask for more meanwhile.
        let fetches = self.core.server.replace_fetches(Default::default());
        let handled = self.handle(now, others);
        self.core.server.replace_fetches(fetches);
        self.stale |= is_behind;
        effects.extend(handled?);
        if !asked.is_empty() || self.core.server.has_fetches() {
            let unanswered: Vec<Effect> = asked.iter().filter_map(put_off).collect();
            effects.extend(self.handle(now, asked).unwrap_or(unanswered));
        }
        Ok(effects)
    }

    fn handle(&mut self, now: Now, inputs: Vec<Event>) -> Result<Vec<Effect>, StoreError> {
        self.run(now, |core, step| {
            core.acknowledge_requests(step);
            core.poll_members(step);
            let mut written = Ok(());
            for work in documents::increments::gathered(inputs) {
                core.work(step, work);
                if core.documents.is_far_above_budget() {
                    written = written.and(core.put_away(step));
                }
            }
            core.tick(step);
            written
        })
    }

    /// Says farewell in every space: for a node that stops on purpose.
    ///
    /// # Errors
    /// [`StoreError`] as for [`Replica::advance`].
    pub fn leave(&mut self, now: Now) -> Result<Vec<Effect>, StoreError> {
        self.run(now, |core, step| {
            core.leave(step);
            Ok(())
        })
    }

    fn run(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Core, &mut Step<'_>) -> Result<(), Refusal>,
    ) -> Result<Vec<Effect>, StoreError> {
        self.ready(now)?;
        // A space made by a step whose commit was in doubt may be durable after all.
        let reloaded =
            if std::mem::take(&mut self.reloaded) { self.core.topics_followed() } else { Vec::new() };
        self.core.now = now.monotonic;
        let commit = self.core.last_commit() + 1;
        let mut step = Step::new(now, commit, &self.store);
        step.effects = reloaded;
        let worked = work(&mut self.core, &mut step);
        let finished = worked.and(self.core.finish(&mut step));
        let Step { mut transaction, effects, actions, brought_by, tries_store, .. } = step;
        if !transaction.is_empty() {
            let checked = self.core.documents.unchecked().checked(commit);
            let meta = MetaRecord { commit, arrival: self.core.arrival, checked };
            transaction.put(Table::Meta, META_KEY.to_vec(), &meta);
            self.core.timeline.save(commit, &mut transaction);
        }
        let batch = transaction.into_batch();
        let failure = match finished {
            Ok(()) if batch.is_empty() && !self.needs_a_sound_store(&effects) => {
                if tries_store && now.monotonic >= self.probe_at {
                    self.probe_at = now.monotonic + STORE_TRIED_EVERY;
                    self.core.doubted = self.commit(&batch).is_err();
                }
                self.core.documents.trim();
                self.actions.extend(actions);
                return Ok(effects);
            }
            Ok(()) => self.commit(&batch).err(),
            Err(refusal) => {
                // The next step finds another handle, if the disk gives one.
                self.core.doubted |= self.store.commit(&WriteBatch::default()).is_err();
                match refusal {
                    Refusal::Store(error) => Some(error),
                    refusal => Some(StoreError::Corrupt(refusal.to_string())),
                }
            }
        };
        match failure {
            None => {
                self.core.doubted = false;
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
                self.core.repair.reload(brought_by.into_iter().chain(self.core.documents.orphans().peers()));
                Ok(self.fail(now, effects, &error))
            }
        }
    }

    /// Whether a step that changed nothing has to commit all the same, which gives the store a new handle
    /// where the old one is broken. After a read that failed, or nothing could be read until a restart; and
    /// before a write is called done that was found done, while what the store shows may not be durable.
    fn needs_a_sound_store(&self, effects: &[Effect]) -> bool {
        effects.iter().any(|effect| match effect {
            Effect::Note(Note::StoreFault { .. }) | Effect::Reply { reply: Err(Refusal::Store(_)), .. } => {
                true
            }
            Effect::Reply { reply: Ok(Reply::Written(_)), .. } => self.core.doubted,
            _ => false,
        })
    }

    /// Turns the effects of a step that is not durable into refusals, and reads the store again.
    fn fail(&mut self, now: Now, mut effects: Vec<Effect>, error: &StoreError) -> Vec<Effect> {
        self.core.doubted = true;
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
                Effect::Ask { peer, id, .. } => self.core.question_lost(now.monotonic, *peer, *id),
                // Without what the step wrote.
                Effect::Reply { reply: Ok(Reply::Status(status)), .. } => {
                    **status = self.core.status(now.monotonic);
                }
                _ => {}
            }
        }
        self.core.sessions().ask_after_rest(now.monotonic);
        let mut left: Vec<Effect> =
            effects.into_iter().filter_map(|effect| unless_durable(effect, error)).collect();
        if !self.stale {
            // A space made in the step may be durable after all.
            left.extend(self.core.topics_followed());
        }
        let refused = |ticket| Effect::Reply { ticket, reply: Err(Refusal::Store(error.clone())) };
        left.extend(waiting.into_iter().map(refused));
        left.push(Effect::Note(Note::StoreFault { error: error.clone() }));
        left
    }

    /// When the next step is due although nothing arrives.
    pub fn next_wakeup(&self) -> Moment {
        self.core.next_wakeup()
    }

    /// Memory this replica holds beside its store, in bytes.
    pub fn memory(&self) -> Memory {
        self.core.documents.memory()
    }

    /// Bounds the memory for documents that the writer keeps built, in bytes, which is half of
    /// [`crate::limits::DOCUMENTS_BYTES_MAX`] unless said. The indexes of their histories take about half as much, and have
    /// as much or [`crate::limits::HISTORIES_BYTES_MAX`].
    pub fn bound_documents(&mut self, bytes_max: usize) {
        self.core.documents.set_budget(bytes_max);
    }

    /// Gives this run's commits positions that no copy of the store shares; see [`crate::store::Timeline`].
    /// Call it once after opening, with a random nonce.
    pub fn begin_run(&mut self, nonce: u32) {
        let last_commit = self.core.last_commit();
        self.core.timeline.begin_run(last_commit, nonce);
    }

    /// Slow loads of documents, to run on other threads. A shell that calls this once must call it after every step.
    /// Without it, steps load documents themselves.
    pub fn take_loads(&mut self) -> Vec<Load> {
        self.core.loads.take()
    }

    /// Documents that exist and changes held, in all spaces together.
    pub fn held(&self) -> (u64, u64) {
        self.core.spaces.values().fold((0, 0), |(documents, changes), space| {
            (documents + space.documents, changes + space.changes)
        })
    }

    /// This node's key.
    pub fn key(&self) -> AuthorKey {
        self.core.identity.key()
    }

    /// Checks what arrives, on any thread.
    pub fn screener(&self) -> Screener {
        self.core.screener.clone()
    }

    /// Reads beside the writer.
    pub fn store_reader(&self) -> Arc<dyn StoreRead> {
        self.store.reader()
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }
}

/// What a peer is told that asks while the store cannot be read.
fn put_off(asked: &Event) -> Option<Effect> {
    match asked {
        Event::Input(Input::Asked { peer, id, .. }) => {
            Some(Effect::Answer { peer: *peer, id: *id, body: sync::server::not_now() })
        }
        _ => None,
    }
}

/// What remains of an effect when the step it belongs to is not durable.
fn unless_durable(effect: Effect, error: &StoreError) -> Option<Effect> {
    match effect {
        // How the node, its members and its peers are is no word about what was written.
        Effect::Reply { reply: Ok(Reply::Status(_) | Reply::Members(_) | Reply::Peers(_)), .. } => {
            Some(effect)
        }
        Effect::Reply { ticket, reply: Ok(_) } => {
            Some(Effect::Reply { ticket, reply: Err(Refusal::Store(error.clone())) })
        }
        Effect::Verdict { token, .. } => Some(Effect::Verdict { token, verdict: Verdict::Ignore }),
        // An answer may tell of what this step made; the peer may ask again.
        Effect::Answer { peer, id, .. } => Some(Effect::Answer { peer, id, body: sync::server::not_now() }),
        // A question may carry it, too.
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
