//! The last phase of a write: adds its changes to the document's history, to be signed at the end of the step.

use super::stale_base::{Made, NextBase};
use super::transaction::Prepared;
use crate::base::id::{Actor, ChangeHash, DocumentName, SpaceId};
use crate::base::time::WallTime;
use crate::document::{Annotation, Edit, LocalChange};
use crate::replica::core::Core;
use crate::replica::interface::input::Write;
use crate::replica::interface::output::{Metric, Written};
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::replica::state::step::{Step, Touch, UnsignedChanges};

impl Core {
    /// Adds a prepared write to the history. Returns its result and the next base.
    pub(super) fn record(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        options: &WriteOptions,
        prepared: Prepared,
    ) -> Result<(Written, Option<Vec<ChangeHash>>), Refusal> {
        let changed = prepared.is_change();
        let Prepared { made, existed, .. } = prepared;

        let (Made::Regular(_, edited, _) | Made::Concurrent(_, edited, _)) = &made;
        let created = edited.created;
        let next_base = match made {
            Made::Regular(actor, edited, next_base) => {
                for change in edited.changes {
                    self.record_local_change(step, (write.space, &write.document), actor, change)?;
                }
                next_base
            }
            Made::Concurrent(spare, edited, merge) => {
                self.record_concurrent(step, write, (&spare, &edited.changes), merge)?
            }
        };
        step.count(Metric::Written, u64::from(changed));
        let heads = self.loaded_history(write.space, &write.document)?.view_heads();
        let created = created || (changed && !existed && !matches!(write.edit, Edit::Remove));
        let commit = if changed { step.commit } else { step.commit - 1 };
        let next_base = match next_base {
            NextBase::Heads if options.wants_base => Some(heads.clone()),
            NextBase::Version(version) if options.wants_base => Some(version),
            _ => None,
        };
        Ok((Written { heads, position: self.position(commit), changed, created }, next_base))
    }

    pub(crate) fn record_local_change(
        &mut self,
        step: &mut Step<'_>,
        (space, document): (SpaceId, &DocumentName),
        actor: Actor,
        change: LocalChange,
    ) -> Result<(), Refusal> {
        let chunk = &change.chunk;
        let history = self.loaded_history(space, document)?;
        // The document checks every change that it creates, so a failure here is a bug in Starling. History is
        // unchanged.
        if history.check(chunk).is_err() {
            self.drop_view(step, space, document)?;
            return Err(Refusal::Internal);
        }
        history.insert(chunk);
        if let Ok(view) = self.loaded_view(space, document) {
            view.wrote(actor, chunk.seq);
        }
        let touch = Touch { author: self.identity.key(), time: WallTime(chunk.time.saturating_mul(1_000)) };
        step.touch(space, document, touch);
        let key = (space, document.clone());
        // A carrier starts a new delta, so that its deletion arrives with it.
        let is_carrier = Annotation::is_carrier(chunk);
        if step.unsigned.get(&key).is_some_and(|batch| is_carrier || !batch.fits(actor, change.bytes.len())) {
            self.sign_pending(step, space, document)?;
        }
        step.unsigned.entry(key).or_insert_with(|| UnsignedChanges::new(actor)).push(change);
        Ok(())
    }
}
