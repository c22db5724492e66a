//! Under an expiry rule, a put of the value that a document already has is recorded as an empty change. Its age restarts.

use std::time::Duration;

use super::stale_base::Made;
use crate::document::{Commit, Edit, EditError};
use crate::history::Source;
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::input::Write;
use crate::replica::interface::request::WriteOptions;
use crate::replica::state::step::Step;
use crate::view::retention::renewal_interval;

/// The message of a renewal that has no other.
const RENEWED_MESSAGE: &str = "renewed";

impl Core {
    /// Adds a renewal to what a write has made, if one is due.
    pub(super) fn renew(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        options: &WriteOptions,
        mut made: Made,
    ) -> Result<Result<Made, EditError>, WriteError> {
        let Made::Regular(actor, edited, _) = &mut made else { return Ok(Ok(made)) };
        if !matches!(write.edit, Edit::Put { .. }) || !edited.changes.is_empty() {
            return Ok(Ok(made));
        }
        let age = self.space(write.space)?.retention.expiry_age(&write.document);
        let Some(interval) = age.map(renewal_interval) else { return Ok(Ok(made)) };
        if self.has_changed_within(step, write, interval)? {
            return Ok(Ok(made));
        }
        if self.loaded_view(write.space, &write.document)?.document_mut().is_none() {
            self.build(step, write.space, &write.document, None)?;
        }
        *actor = self.own_actor(step, write.space)?;
        let annotation = options.annotation.clone().with_stamp(None);
        let message = annotation.message().unwrap_or(RENEWED_MESSAGE).to_owned();
        let options = options.annotated(annotation.with_message(&message).unwrap_or_default());
        let message = self.commit_message(write, &options, false)?;
        let commit = Commit {
            actor: *actor,
            time_seconds: step.now.wall.0.div_euclid(1_000),
            message: message.as_deref(),
        };
        Ok(self.built_document(write)?.renew(commit).map(|renewal| *edited = renewal).map(|()| made))
    }

    /// Returns true if this node's last change to the document is younger than `interval`.
    fn has_changed_within(
        &mut self,
        step: &Step<'_>,
        write: &Write,
        interval: Duration,
    ) -> Result<bool, WriteError> {
        let own = self.identity.key();
        if step.touched.get(&(write.space, write.document.clone())).is_some_and(|touch| touch.author == own) {
            return Ok(true);
        }
        let space = self.space(write.space)?;
        let source = Source { store: &step.transaction, space: space.index, name: &write.document };
        let actor = space.own.as_ref().map(|own| own.incarnation.actor());
        let tip = self.loaded_history(write.space, &write.document)?;
        let time = match (source.record()?, actor.and_then(|actor| Some((actor, tip.tip(actor)?.0)))) {
            (Some(record), _) if record.author == own => Some(record.time.0),
            (_, Some((actor, seq))) => {
                source.chunk(actor, seq)?.map(|chunk| chunk.time.saturating_mul(1_000))
            }
            _ => None,
        };
        let elapsed = time.and_then(|time| u64::try_from(step.now.wall.0.saturating_sub(time)).ok());
        Ok(elapsed.is_some_and(|elapsed| Duration::from_millis(elapsed) < interval))
    }
}
