//! Lends the write pipeline to a component, as a [`DocumentWriter`] for one space.

use super::Core;
use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId};
use crate::document::{Annotation, Document, Edit, Json, LocalChange, Rewrite};
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{DocumentHistory, Source};
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::{DocumentWriter, NodeContext};
use crate::replica::interface::input::{Condition, Write};
use crate::replica::interface::output::{Metric, Written};
use crate::replica::interface::refusal::Refusal;
use crate::replica::retention::prepare_write;
use crate::replica::state::space::Space;
use crate::replica::state::step::{Step, Touch};
use crate::store::StoreError;
use crate::store::tables::DocumentRecord;
use crate::view::DocumentKey;

const SPACE_IS_HELD: &str = "the space was held when the writer was created, and no write removes a space";

pub(crate) struct SpaceWriter<'a> {
    core: &'a mut Core,
    id: SpaceId,
}

impl<'a> SpaceWriter<'a> {
    /// Fails if this node does not hold the space.
    pub(crate) fn new(core: &'a mut Core, id: SpaceId) -> Result<Self, Refusal> {
        core.space(id)?;
        Ok(Self { core, id })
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

impl DocumentWriter for SpaceWriter<'_> {
    fn space(&self) -> &Space {
        self.core.spaces.get(&self.id).expect(SPACE_IS_HELD)
    }

    fn space_mut(&mut self) -> &mut Space {
        self.core.spaces.get_mut(&self.id).expect(SPACE_IS_HELD)
    }

    fn space_and_node(&mut self) -> (&mut Space, NodeContext<'_>) {
        let Core { spaces, identity, rng, loads, arrival, .. } = &mut *self.core;
        let space = spaces.get_mut(&self.id).expect(SPACE_IS_HELD);
        (space, NodeContext::new(identity, *arrival, rng, loads))
    }

    fn own_key(&self) -> AuthorKey {
        self.core.identity.key()
    }

    fn check_permission(&self, name: &DocumentName) -> Result<(), Refusal> {
        self.core.check_write_permission(self.id, name)
    }

    fn check_quota(&self) -> Result<(), Refusal> {
        self.core.quota_refusal(self.id).map_or(Ok(()), Err)
    }

    fn incarnation(&self, step: &Step<'_>, actor: Actor) -> Result<Option<VerifiedIncarnation>, StoreError> {
        match self.core.validator.incarnation(actor) {
            Some(known) => Ok(Some(known)),
            None => self.core.stored_incarnation(step, self.id, actor),
        }
    }

    fn has_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<bool, StoreError> {
        self.core.has_history(step, self.id, name)
    }

    fn load_history(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), StoreError> {
        self.core.load_history(step, self.id, name)
    }

    fn load_for_review(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.core.load_for_review(step, self.id, name, &[])
    }

    fn history(&mut self, name: &DocumentName) -> Result<&mut DocumentHistory, Refusal> {
        self.core.loaded_history(self.id, name)
    }

    fn space_and_history(
        &mut self,
        name: &DocumentName,
    ) -> Result<(&mut Space, &mut DocumentHistory), Refusal> {
        let space = self.core.spaces.require_mut(self.id)?;
        let history = self
            .core
            .documents
            .history(&(space.index, name.clone()))
            .ok_or_else(|| Refusal::bug("a history stays loaded for the rest of its step"))?;
        Ok((space, history))
    }

    fn sign_pending(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.core.sign_pending(step, self.id, name)
    }

    fn flush(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
        self.sign_pending(step, name)?;
        let touch = step.touched.remove(&(self.id, name.clone()));
        touch.map_or(Ok(()), |touch| self.write_record(step, name, touch))
    }

    fn invalidate(&mut self, name: &DocumentName) {
        self.core.documents.invalidate(&self.key(name));
    }

    fn view_changed(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), Refusal> {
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

    fn validate_later(&mut self, step: &Step<'_>, name: &DocumentName) {
        let key = self.key(name);
        self.core.documents.validation_queue().note(step.now.monotonic, step.commit, key);
    }

    fn store_value_later(&mut self, step: &Step<'_>, name: &DocumentName) -> Result<(), StoreError> {
        let space = self.space().index;
        let record = Source { store: &step.transaction, space, name }.record()?;
        if let Some(record) = record.filter(|record| !record.deleted) {
            self.core.documents.values().note(step.now.monotonic, space, record.commit);
        }
        Ok(())
    }

    fn last_touch(&self, step: &Step<'_>, name: &DocumentName) -> Result<Touch, Refusal> {
        self.core.last_touch(step, self.id, name)
    }

    fn write_record(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        touch: Touch,
    ) -> Result<(), Refusal> {
        self.core.write_record(step, self.id, name, touch)
    }

    fn put_record(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        record: Option<DocumentRecord>,
    ) -> Result<(), Refusal> {
        self.core.put_record(step, self.id, name, record)
    }

    fn write(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        edit: Edit,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        self.core.try_write(step, self.request(name, edit), &annotation.clone().into())?;
        Ok(())
    }

    fn write_saved(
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
        step.count(Metric::Written, u64::from(changed));
        let position = self.core.position(step.commit - u64::from(!changed));
        Ok(Written { heads: self.history(name)?.view_heads(), position, changed, created })
    }

    fn build(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), WriteError> {
        if self.core.loads.is_loading(&self.key(name)) {
            return Err(WriteError::Loading);
        }
        self.core.load(step, self.id, name)?;
        if self.core.loaded_view(self.id, name)?.document_mut().is_none() {
            self.core.build(step, self.id, name, None)?;
        }
        Ok(())
    }

    fn build_for_write(&mut self, step: &mut Step<'_>, name: &DocumentName) -> Result<(), WriteError> {
        self.check_permission(name)?;
        prepare_write(self, step, name)?;
        self.build(step, name)?;
        let is_live = self.core.limits_live_size(self.id, name)?;
        self.core.loaded_view(self.id, name)?.limit_live_size(is_live);
        Ok(())
    }

    fn rewrite(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        value: Json,
        annotation: &Annotation,
    ) -> Result<(), WriteError> {
        self.core.load(step, self.id, name)?;
        self.core.apply_edit(
            step,
            &self.request(name, Edit::Put { value, base: None }),
            &annotation.clone().into(),
        )?;
        Ok(())
    }

    fn single_use_actor(&mut self) -> Result<VerifiedIncarnation, Refusal> {
        self.core.single_use_actor(self.id)
    }

    fn write_single_use(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        incarnation: &VerifiedIncarnation,
        change: Vec<u8>,
    ) -> Result<(), Refusal> {
        self.core.write_single_use(step, name.clone(), incarnation, change)
    }
}
