//! Quarantines invalid changes: they and their descendants stay stored, but are left out of the document's content.
//!
//! A quarantine decided under another release's validation rules is lifted, so that the changes are validated again.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::document::{RejectedChange, RejectionReason, VALIDATION_VERSION};
use crate::replica::core::Core;
use crate::replica::interface::output::{LogEvent, Metric};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::{Step, Touch};
use crate::store::tables::{OVERDUE, QuarantineRecord, document_record, record, walk_prefix};
use crate::store::{StoreRead, Table};

impl Core {
    /// Excludes invalid changes and their descendants from the view. `poison` lists the changes that a build of the
    /// document rejected, each with its reason.
    pub(crate) fn quarantine(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
        poison: &[RejectedChange],
    ) -> Result<(), Refusal> {
        self.load_for_review(
            step,
            space_id,
            document,
            &Vec::from_iter(poison.iter().map(|poison| poison.hash)),
        )?;
        // The view will be rebuilt from the store, so sign and store the pending local changes first.
        self.sign_pending(step, space_id, document)?;
        let index = self.space(space_id)?.index;
        let reasons: BTreeMap<ChangeHash, RejectionReason> =
            poison.iter().map(|poison| (poison.hash, poison.reason)).collect();
        let history = self.loaded_history(space_id, document)?;
        if !reasons.keys().any(|hash| history.contains(hash)) {
            return Ok(());
        }
        // If the build missed a dependency that is shown and valid, the change needs history that pruning has dropped.
        let is_overdue = |reason: &RejectionReason| matches!(reason, RejectionReason::Dependency(hash) if history.is_pruned() && history.shows(hash) && !reasons.contains_key(hash));
        let overdue = BTreeSet::from_iter(
            reasons.iter().filter(|(_, reason)| is_overdue(reason)).map(|(hash, _)| *hash),
        );
        for hash in history.exclude(reasons.keys().copied()) {
            let key = index.quarantined(document, hash);
            let since = step.quarantined_since.get(&key).copied().or(Some(step.now.wall));
            let row = match reasons.get(&hash) {
                _ if overdue.contains(&hash) => QuarantineRecord {
                    reason: "it needs history that was pruned; its author's node can readmit it".into(),
                    code: Some(OVERDUE.into()),
                    since,
                    rules: Some(VALIDATION_VERSION),
                },
                Some(RejectionReason::Dependency(_)) | None => QuarantineRecord::of_descendant(since),
                Some(reason) => QuarantineRecord {
                    reason: reason.to_string(),
                    code: Some(reason.code().into()),
                    since,
                    rules: Some(VALIDATION_VERSION),
                },
            };
            step.transaction.put(Table::Quarantine, key, &row);
            step.count(Metric::Quarantined, 1);
            step.note(LogEvent::Quarantined {
                space: space_id,
                document: document.clone(),
                change: hash,
                reason: row.reason,
            });
            let touch = self.last_touch(step, space_id, document)?;
            step.touch(space_id, document, touch);
        }
        self.space(space_id)?.mark_for_review(step, document);
        self.retire_excluded_actor(space_id, document)
    }

    pub(crate) fn retire_excluded_actor(
        &mut self,
        space_id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        // If a local change is excluded, continue as a new actor. An actor's next change must depend on its last one,
        // which depends on all earlier ones.
        let own = self.space(space_id)?.own.as_ref().map(|own| own.incarnation.actor());
        let history = self.loaded_history(space_id, document)?;
        let last = own.and_then(|actor| history.tip(actor));
        if last.is_some_and(|(_, hash)| !history.shows(&hash))
            && let Some(space) = self.spaces.get_mut(&space_id)
        {
            space.own = None;
        }
        Ok(())
    }

    /// Releases a document's quarantined changes, so that the next build validates them under the current rules. The
    /// history must be loaded.
    pub(crate) fn release_outdated(
        &mut self,
        step: &mut Step<'_>,
        space_id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        let key = self.document_key(space_id, document)?;
        self.sign_pending(step, space_id, document)?;
        let touch = self.last_touch(step, space_id, document)?;
        let mut rows = Vec::new();
        walk_prefix(&step.transaction, Table::Quarantine, &key.0.document_rows(document), |key, row| {
            let known = record::<QuarantineRecord>(row, "quarantine record");
            rows.push((key.to_vec(), known.ok().and_then(|known| known.since)));
            Ok(())
        })?;
        for (key, since) in rows {
            step.transaction.remove(Table::Quarantine, key.clone());
            step.quarantined_since.extend(since.map(|since| (key, since)));
        }
        self.documents.invalidate(&key);
        self.space(space_id)?.mark_for_review(step, document);
        self.load_history(step, space_id, document)?;
        step.touch(space_id, document, touch);
        Ok(())
    }

    /// Returns the author and time of a document's last change, or this node and the current time if unknown.
    pub(crate) fn last_touch(
        &self,
        step: &Step<'_>,
        space: SpaceId,
        document: &DocumentName,
    ) -> Result<Touch, Refusal> {
        let own = Touch { author: self.identity.key(), time: step.now.wall };
        if let Some(touch) = step.touched.get(&(space, document.clone())) {
            return Ok(*touch);
        }
        let key = self.space(space)?.index.document(document.as_str());
        let Some(value) = step.transaction.value(Table::Documents, &key)? else {
            return Ok(own);
        };
        let known = document_record(document, &value);
        Ok(known.map_or(own, |known| Touch { author: known.author, time: known.time }))
    }
}
