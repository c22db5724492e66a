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
use rand_chacha::rand_core::Rng as _;

use super::loads::WriteError;
use super::loads::queue::Loads;
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::identity::Identity;
use crate::document::{Annotation, Document, Edit, Json, LocalChange, Rewrite};
use crate::history::DocumentHistory;
use crate::history::incarnation::VerifiedIncarnation;
use crate::replica::interface::output::Written;
use crate::replica::interface::refusal::Refusal;
use crate::replica::retention::job::Job;
use crate::replica::state::space::Space;
use crate::replica::state::step::{Step, Touch};
use crate::store::StoreError;
use crate::store::tables::DocumentRecord;

/// Loads, flushes and writes the documents of one space.
pub(crate) trait DocumentWriter {
    // The space

    fn space(&self) -> &Space;

    /// Borrows the space mutably, which keeps it awake for the next tick.
    fn space_mut(&mut self) -> &mut Space;

    /// Like [`Self::space_mut`], together with what background work needs from the node.
    fn space_and_node(&mut self) -> (&mut Space, NodeContext<'_>);

    /// This node's key.
    fn own_key(&self) -> AuthorKey;

    /// Fails if the charter does not let this node write the document.
    fn check_permission(&self, name: &DocumentName) -> Result<(), Refusal>;

    /// Fails if the space has used up its quota on this node.
    fn check_quota(&self) -> Result<(), Refusal>;

    /// Returns an actor's incarnation from the cache, or else from the store.
    fn incarnation(&self, step: &Step<'_>, actor: Actor) -> Result<Option<VerifiedIncarnation>, StoreError>;

    // Loading

    /// Returns true if the history is cached or can be loaded in the step. Otherwise starts a background load.
    fn has_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<bool, StoreError>;

    /// Loads a history unless it is cached. A long one may lack its older changes.
    fn load_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), StoreError>;

    /// Loads every change that is excluded, or that a removal or a fork may exclude.
    fn load_for_review(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), Refusal>;

    /// Returns a history that was loaded earlier in this step.
    fn history(&mut self, name: &DocumentName) -> Result<&mut DocumentHistory, Refusal>;

    /// [`Self::space_mut`] and [`Self::history`] in one borrow.
    fn space_and_history(
        &mut self,
        name: &DocumentName,
    ) -> Result<(&mut Space, &mut DocumentHistory), Refusal>;

    // Flushing

    /// Signs, stores and publishes this step's local changes to a document.
    fn sign_pending(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal>;

    /// Like [`Self::sign_pending`], and also writes the document's record if this step has touched it.
    fn flush(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal>;

    // After a change to a document's rows

    /// Drops the cached history and view, after changes were removed from the store.
    fn invalidate(&mut self, name: &DocumentName);

    /// Drops the cached view and touches the document, after changes entered or left its quarantine. This node continues
    /// as a new actor if its last change is excluded. The history must be loaded.
    fn view_changed(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal>;

    /// Schedules a build, which validates the changes that have entered the view.
    fn validate_later(&mut self, step: &Step<'_>, name: &DocumentName);

    /// Schedules a new value row, after a prune has removed the old one.
    fn store_value_later(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), StoreError>;

    /// Returns the author and time of a document's last change, or this node and the current time if unknown.
    fn last_touch(&self, step: &Step<'_>, name: &DocumentName) -> Result<Touch, Refusal>;

    /// Derives a document's record from its loaded history, and notifies watchers.
    fn write_record(&mut self, step: &mut Step<'_>, name: &DocumentName, touch: Touch)
    -> Result<(), Refusal>;

    /// Replaces a document's record with one of this commit, or removes it, and notifies watchers.
    fn put_record(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        record: Option<DocumentRecord>,
    ) -> Result<(), Refusal>;

    // Writing

    /// Makes an edit with all the checks of a client's write. It is not queued if the document is loading.
    fn write(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        edit: Edit,
        annotation: &Annotation,
    ) -> Result<(), WriteError>;

    /// Lets `write` make saved edits in the current document, as this node's regular actor. It must return every change
    /// that it makes. A slow build moves to the background, and the call fails with [`WriteError::Loading`]. The
    /// caller checks the quota.
    fn write_saved(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        write: impl FnOnce(&mut Document, &mut Rewrite) -> Vec<LocalChange>,
    ) -> Result<Written, WriteError>;

    /// Builds a document, which quarantines its invalid changes. A slow build fails with [`WriteError::Loading`].
    fn build(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), WriteError>;

    /// Checks that this node may write the document, and builds it.
    fn build_for_write(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), WriteError>;

    /// Writes the value of a document whose history was just dropped. The caller checks the permission. The quota does
    /// not apply, because a refusal would lose the value.
    fn rewrite(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        value: Json,
        annotation: &Annotation,
    ) -> Result<(), WriteError>;

    /// Creates an actor for changes that build on only part of the view.
    fn single_use_actor(&mut self) -> Result<VerifiedIncarnation, Refusal>;

    /// Signs a change by a single-use actor, admits it like a remote change and publishes it. The caller checks the
    /// permission and the quota: a change that is not admitted is an internal error.
    fn write_single_use(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        incarnation: &VerifiedIncarnation,
        change: Vec<u8>,
    ) -> Result<(), Refusal>;
}

/// The parts of the node that a space's background work uses. Writes use them too, so they are lent through the writer.
pub(crate) struct NodeContext<'a> {
    pub(crate) identity: &'a Identity,
    /// Arrival number of the last stored delta.
    pub(crate) arrival: u64,
    rng: &'a mut ChaCha8Rng,
    loads: &'a mut Loads,
}

impl<'a> NodeContext<'a> {
    pub(crate) fn new(
        identity: &'a Identity,
        arrival: u64,
        rng: &'a mut ChaCha8Rng,
        loads: &'a mut Loads,
    ) -> Self {
        Self { identity, arrival, rng, loads }
    }

    pub(crate) fn random_id(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// Hands a job to the shell. Returns false if the shell runs none, so that the step must do the reading.
    pub(crate) fn start_job(&mut self, job: &Job) -> bool {
        self.loads.start_job(job)
    }
}
