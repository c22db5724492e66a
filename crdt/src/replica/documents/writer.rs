//! The interface for rewriting one space's stored documents. Retention, fork recovery, review and readmission use it in
//! place of `Core`, so that they cannot reach the rest of the replica.
//!
//! These components take changes out of a document and put them back. They change its rows in the step's transaction
//! themselves, and use the writer for the rest:
//!
//! 1. [`DocumentWriter::flush`] stores the step's own changes, so that the rows are complete.
//! 2. After a change to the rows, [`DocumentWriter::invalidate`] or [`DocumentWriter::view_changed`] drops the caches.
//! 3. [`DocumentWriter::write_record`] updates listings and watchers. The step's end does so for a touched document.
//!
//! Builds and writes take the regular pipeline, which calls back into these components: it reviews a document, and lets
//! retention prepare it. State read from the space before such a call may be outdated after it.
//!
//! The writer gives no access to peers, sync sessions or other spaces. A component returns what it needs from them.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::loads::WriteError;
use super::loads::queue::Loads;
use crate::document::{Annotation, Document, Edit, Json, LocalChange, Rewrite};
use crate::history::{DocumentHistory, Source};
use crate::id::{Actor, AuthorKey, DocumentName, SpaceId};
use crate::identity::Identity;
use crate::incarnation::VerifiedIncarnation;
use crate::replica::core::Core;
use crate::replica::interface::effect::{Counted, Refusal, Written};
use crate::replica::interface::input::{Condition, Write};
use crate::replica::retention::job::Job;
use crate::replica::retention::prepare_write;
use crate::replica::state::space::Space;
use crate::replica::state::step::{Step, Touch};
use crate::store::StoreError;
use crate::view::DocumentKey;

const SPACE_IS_HELD: &str = "the space was held when the writer was created, and no write removes a space";

/// Loads, flushes and writes the documents of one space.
pub(crate) struct DocumentWriter<'a> {
    core: &'a mut Core,
    id: SpaceId,
}

impl<'a> DocumentWriter<'a> {
    /// Fails if this node does not hold the space.
    pub(crate) fn new(core: &'a mut Core, id: SpaceId) -> Result<Self, Refusal> {
        core.space(id)?;
        Ok(Self { core, id })
    }

    // The space

    pub(crate) fn space(&self) -> &Space {
        self.core.spaces.get(&self.id).expect(SPACE_IS_HELD)
    }

    /// Borrows the space mutably, which keeps it awake for the next tick.
    pub(crate) fn space_mut(&mut self) -> &mut Space {
        self.core.spaces.get_mut(&self.id).expect(SPACE_IS_HELD)
    }

    /// Like [`Self::space_mut`], together with what background work needs from the node.
    pub(crate) fn space_and_node(&mut self) -> (&mut Space, NodeContext<'_>) {
        let Core { spaces, identity, rng, loads, arrival, .. } = &mut *self.core;
        let space = spaces.get_mut(&self.id).expect(SPACE_IS_HELD);
        (space, NodeContext { identity, arrival: *arrival, rng, loads })
    }

    /// This node's key.
    pub(crate) fn own_key(&self) -> AuthorKey {
        self.core.identity.key()
    }

    /// Fails if the charter does not let this node write the document.
    pub(crate) fn check_permission(&self, name: &DocumentName) -> Result<(), Refusal> {
        self.core.check_write_permission(self.id, name)
    }

    /// Fails if the space has used up its quota on this node.
    pub(crate) fn check_quota(&self) -> Result<(), Refusal> {
        self.core.quota_refusal(self.id).map_or(Ok(()), Err)
    }

    /// Returns an actor's incarnation from the cache, or else from the store.
    pub(crate) fn incarnation(
        &self,
        step: &Step<'_>,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        match self.core.screener.incarnation(actor) {
            Some(known) => Ok(Some(known)),
            None => self.core.stored_incarnation(step, self.id, actor),
        }
    }

    // Loading

    /// Returns true if the history is cached or can be loaded in the step. Otherwise starts a background load.
    pub(crate) fn has_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<bool, StoreError> {
        self.core.has_history(step, self.id, name)
    }

    /// Loads a history unless it is cached. A long one may lack its older changes.
    pub(crate) fn load_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), StoreError> {
        self.core.load_history(step, self.id, name)
    }

    /// Loads every change that is excluded, or that a removal or a fork may exclude.
    pub(crate) fn load_for_review(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.core.load_for_review(step, self.id, name, &[])
    }

    /// Returns a history that was loaded earlier in this step.
    pub(crate) fn history(&mut self, name: &DocumentName) -> Result<&mut DocumentHistory, Refusal> {
        self.core.loaded_history(self.id, name)
    }

    /// [`Self::space_mut`] and [`Self::history`] in one borrow.
    pub(crate) fn space_and_history(
        &mut self,
        name: &DocumentName,
    ) -> Result<(&mut Space, &mut DocumentHistory), Refusal> {
        let space = self.core.spaces.require_mut(self.id)?;
        let history = self.core.documents.history(&(space.index, name.clone())).ok_or(Refusal::Internal)?;
        Ok((space, history))
    }

    // Flushing

    /// Signs, stores and publishes this step's local changes to a document.
    pub(crate) fn sign_pending(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.core.sign_pending(step, self.id, name)
    }

    /// Like [`Self::sign_pending`], and also writes the document's record if this step has touched it.
    pub(crate) fn flush(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.sign_pending(step, name)?;
        let touch = step.touched.remove(&(self.id, name.clone()));
        touch.map_or(Ok(()), |touch| self.write_record(step, name, touch))
    }

    // After a change to a document's rows

    /// Drops the cached history and view, after changes were removed from the store.
    pub(crate) fn invalidate(&mut self, name: &DocumentName) {
        self.core.documents.invalidate(&self.key(name));
    }

    /// Drops the cached view and touches the document, after changes entered or left its quarantine. This node continues
    /// as a new actor if its last change is excluded. The history must be loaded.
    pub(crate) fn view_changed(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        // The view is rebuilt from the store, so store pending local changes first.
        self.sign_pending(step, name)?;
        self.core.documents.invalidate_view(&self.key(name));
        let history = self.history(name)?;
        let shown = history.view_heads().last().and_then(|head| history.actor_of(head));
        // Watchers and listings should not credit an author whose change was just excluded.
        let shown = shown.and_then(|actor| self.core.stored_incarnation(step, self.id, actor).ok().flatten());
        let author = shown.map_or(self.own_key(), |incarnation| incarnation.author());
        step.touch(self.id, name, Touch { author, time: step.now.wall });
        self.core.retire_excluded_actor(self.id, name)
    }

    /// Schedules a build, which validates the changes that have entered the view.
    pub(crate) fn validate_later(&mut self, step: &Step<'_>, name: &DocumentName) {
        let key = self.key(name);
        self.core.documents.validation_queue().note(step.now.monotonic, step.commit, key);
    }

    /// Schedules a new value row, after a prune has removed the old one.
    pub(crate) fn store_value_later(
        &mut self,
        step: &Step<'_>,
        name: &DocumentName,
    ) -> Result<(), StoreError> {
        let space = self.space().index;
        let record = Source { store: &step.transaction, space, name }.record()?;
        if let Some(record) = record.filter(|record| !record.deleted) {
            self.core.documents.values().note(step.now.monotonic, space, record.commit);
        }
        Ok(())
    }

    /// Returns the author and time of a document's last change, or this node and the current time if unknown.
    pub(crate) fn last_touch(&self, step: &Step<'_>, name: &DocumentName) -> Result<Touch, Refusal> {
        self.core.last_touch(step, self.id, name)
    }

    /// Derives a document's record from its loaded history, and notifies watchers.
    pub(crate) fn write_record(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        touch: Touch,
    ) -> Result<(), Refusal> {
        self.core.write_record(step, self.id, name, touch)
    }

    /// Removes the record of a document that has no change left, and notifies watchers.
    pub(crate) fn remove_record(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.core.put_record(step, self.id, name, None)
    }

    // Writing

    /// Makes an edit with all the checks of a client's write. It is not queued if the document is loading.
    pub(crate) fn write(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        edit: Edit,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        self.core.try_write(step, &self.request(name, edit), annotation)?;
        Ok(())
    }

    /// Lets `write` make saved edits in the current document, as this node's regular actor. It must return every change
    /// that it makes. A slow build moves to the background, and the call fails with [`WriteError::Loading`]. The
    /// caller checks the quota.
    pub(crate) fn write_saved(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        write: impl FnOnce(&mut Document, &mut Rewrite) -> Vec<LocalChange>,
    ) -> Result<Written, WriteError> {
        self.build_for_write(step, name)?;
        let actor = self.core.own_actor(step, self.id)?;
        let is_new = self.history(name)?.shown().changes == 0;
        let mut how = Rewrite {
            serial: self.space().retention.next_serial(self.space().own.as_ref(), is_new),
            ..self.space().rewrite_as(actor, step.now)
        };
        let document = self.core.loaded_view(self.id, name)?.document_mut().ok_or(Refusal::Internal)?;
        let existed = document.exists();
        let changes = write(document, &mut how);
        let changed = !changes.is_empty();
        let created = !existed && document.exists();
        let is_damaged = document.is_damaged();
        if let Some((own, next)) = self.space_mut().own.as_mut().zip(how.serial) {
            own.writes = next.number;
        }
        changes
            .into_iter()
            .try_for_each(|change| self.core.record_local_change(step, (self.id, name), actor, change))?;
        if is_damaged {
            self.view_changed(step, name)?;
        }
        step.count(Counted::Written, u64::from(changed));
        let position = self.core.position(step.commit - u64::from(!changed));
        Ok(Written { heads: self.history(name)?.view_heads(), position, changed, created })
    }

    /// Checks that this node may write the document, and builds it, which quarantines its invalid changes.
    pub(crate) fn build_for_write(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
    ) -> Result<(), WriteError> {
        self.check_permission(name)?;
        prepare_write(self, step, name)?;
        if self.core.loads.is_loading(&self.key(name)) {
            return Err(WriteError::Loading);
        }
        self.core.load(step, self.id, name)?;
        if self.core.loaded_view(self.id, name)?.document_mut().is_none() {
            self.core.build(step, self.id, name, None)?;
        }
        let is_live = self.core.limits_live_size(self.id, name)?;
        self.core.loaded_view(self.id, name)?.limit_live_size(is_live);
        Ok(())
    }

    /// Writes the value of a document whose history was just dropped. The caller checks the permission. The quota does
    /// not apply, because a refusal would lose the value.
    pub(crate) fn rewrite(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        value: Json,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        self.core.load(step, self.id, name)?;
        self.core.apply_edit(step, &self.request(name, Edit::Put { value, base: None }), annotation)?;
        Ok(())
    }

    /// Creates an actor for changes that build on only part of the view.
    pub(crate) fn single_use_actor(&mut self) -> Result<VerifiedIncarnation, Refusal> {
        self.core.single_use_actor(self.id)
    }

    /// Signs a change by a single-use actor, admits it like a remote change and publishes it. The caller checks the
    /// permission and the quota: a change that is not admitted is an internal error.
    pub(crate) fn write_single_use(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        incarnation: &VerifiedIncarnation,
        change: Vec<u8>,
    ) -> Result<(), Refusal> {
        self.core.write_single_use(step, name.clone(), incarnation, change)
    }

    fn key(&self, name: &DocumentName) -> DocumentKey {
        (self.space().index, name.clone())
    }

    fn request(&self, name: &DocumentName, edit: Edit) -> Write {
        Write {
            space: self.id,
            document: name.clone(),
            edit,
            condition: Condition::default(),
            request_id: None,
        }
    }
}

/// The parts of the node that a space's background work uses. Writes use them too, so they are lent through the writer.
pub(crate) struct NodeContext<'a> {
    pub(crate) identity: &'a Identity,
    /// Arrival number of the last stored delta.
    pub(crate) arrival: u64,
    rng: &'a mut ChaCha8Rng,
    loads: &'a mut Loads,
}

impl NodeContext<'_> {
    pub(crate) fn random_id(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// Hands a job to the shell. Returns false if the shell runs none, so that the step must do the reading.
    pub(crate) fn start_job(&mut self, job: &Job) -> bool {
        self.loads.start_job(job)
    }
}
