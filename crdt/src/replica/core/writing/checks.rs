//! The first phase of a write: loads its document, and checks the permission, the limits and the conditions.

use crate::base::id::{DocumentName, SpaceId};
use crate::document::{Edit, EditError, has_capacity, percent_used};
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::input::{Condition, EntityTag, Write};
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::replica::retention;
use crate::replica::state::step::Step;
use crate::view::Size;

impl Core {
    /// Loads the document of a write, and checks the quota and the conditions.
    pub(super) fn load_for(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        options: &WriteOptions,
    ) -> Result<(), WriteError> {
        // A deletion adds one small change, and lets a prune free the rest.
        if let Some(full) = self.quota_refusal(write.space).filter(|_| !matches!(write.edit, Edit::Remove)) {
            return Err(full.into());
        }
        retention::prepare_write(&mut self.document_writer(write.space)?, step, &write.document)?;
        if self.loads.is_loading(&self.document_key(write.space, &write.document)?)
            || !self.has_history(step, write.space, &write.document)?
        {
            return Err(WriteError::Loading);
        }
        self.check_size_limit(step, write)?;
        self.load(step, write.space, &write.document)?;
        Ok(self.check_condition(write, options)?)
    }

    pub(crate) fn check_write_permission(
        &self,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        let charter = &self.space(space)?.charter;
        let own = self.identity.key();
        if charter.may_write(own, document) {
            return Ok(());
        }
        Err(if charter.is_removed(own) {
            Refusal::Revoked
        } else {
            Refusal::NotAllowed { action: "write this document" }
        })
    }

    /// Rejects an edit of a full document before building it, because full documents are the slowest to build.
    fn check_size_limit(&mut self, step: &Step<'_>, write: &Write) -> Result<(), Refusal> {
        self.load_history(step, write.space, &write.document)?;
        let history = self.loaded_history(write.space, &write.document)?;
        if !matches!(write.edit, Edit::Remove)
            && !has_capacity(history.shown())
            && !self.limits_live_size(write.space, &write.document)?
        {
            return Err(Refusal::Edit(EditError::Exhausted));
        }
        Ok(())
    }

    /// Returns true if the size limits apply only to the live size, so that the whole history may exceed them.
    ///
    /// This requires a history that uses snapshots and has reached half of a limit.
    pub(crate) fn limits_live_size(
        &mut self,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<bool, Refusal> {
        let held = *self.loaded_history(space, document)?.shown();
        Ok(Size { changes: held.changes, bytes: held.bytes }.is_long() && percent_used(&held) >= 50)
    }

    pub(super) fn check_condition(&mut self, write: &Write, options: &WriteOptions) -> Result<(), Refusal> {
        let history = self.loaded_history(write.space, &write.document)?;
        let heads = history.view_heads();
        let exists = !heads.is_empty() && !history.deleted();
        let Condition { heads: wanted, tags, absent, present } = &write.condition;
        let heads_differ = wanted.as_ref().is_some_and(|wanted| {
            let mut wanted = wanted.clone();
            wanted.sort_unstable();
            wanted != heads
        });
        let tag_differs = tags.as_ref().is_some_and(|tags| !exists || !tags.contains(&EntityTag::of(&heads)));
        if heads_differ || tag_differs || (*absent && exists) || (*present && !exists) {
            return Err(Refusal::Precondition { heads });
        }
        let needs_document = matches!(write.edit, Edit::Remove | Edit::Resolve { .. });
        // An undo is recorded even if the document stays deleted.
        if needs_document && !exists && options.inverse.is_none() {
            return Err(Refusal::UnknownDocument(write.document.clone()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Actor, ChangeHash, DocumentName, StoreId};
    use crate::base::limits::{CHANGE_OPS_MAX, DOCUMENT_OPS_MAX};
    use crate::document::Json;
    use crate::history::DocumentHistory;
    use crate::history::chunk::ChangeChunk;
    use crate::store::MemoryStore;

    /// Creates a history of concurrent changes with the maximum number of operations.
    fn full(bytes: u32) -> DocumentHistory {
        let mut history = DocumentHistory::default();
        for number in 1..=(DOCUMENT_OPS_MAX / CHANGE_OPS_MAX) as u8 {
            history.insert(&ChangeChunk {
                hash: ChangeHash([number; 32]),
                dependencies: Vec::new(),
                actor: Actor([number; 16]),
                seq: 1,
                start_op: 1,
                ops: CHANGE_OPS_MAX,
                time: 0,
                message: None,
                other_actors: Vec::new(),
                name_bytes: 0,
                bytes,
            });
        }
        history
    }

    #[test]
    fn a_full_document_refuses_all_but_its_deletion_without_being_built() {
        let store = MemoryStore::new(StoreId([1; 16]));
        let (mut core, mut step, space) = Core::alone(&store);
        let document = DocumentName::new("d").expect("a sound name");
        let key = core.document_key(space, &document).expect("it is held");
        core.documents.insert_history(key.clone(), full(100), Vec::new());

        let write = |edit| Write {
            space,
            document: document.clone(),
            edit,
            condition: Condition::default(),
            request_id: None,
        };
        let put = write(Edit::Put { value: Json::parse("{}").expect("JSON"), base: None });
        assert_eq!(
            core.try_write(&mut step, put.clone(), &WriteOptions::default()),
            Err(EditError::Exhausted.into())
        );
        assert!(core.documents.view(&key).is_none());
        assert_eq!(core.check_size_limit(&step, &write(Edit::Remove)), Ok(()));
        core.documents.insert_history(key, full(100_000), Vec::new());
        assert_eq!(core.check_size_limit(&step, &put), Ok(()), "a long history has snapshots");
    }
}
