//! Three-way merge for a put whose base is no longer current. Its edits may overlap with the changes made since.
//!
//! The put is made on a copy of the base version. If merging it opens no conflict, the merged value is written as an
//! ordinary change. Otherwise the change on the base is kept, concurrent with the later ones. An actor's changes form a
//! chain, so that takes a *spare actor*: one whose last change to the document, if any, is part of the base.
//!
//! An editor that saves again needs a version whose value is the body that it sent. If the result differs from the
//! body, only the change on the base is such a version. So for an editor it is kept even without a conflict.
//! That version is returned to the editor as its *next base*.

use crate::base::id::{Actor, ChangeHash};
use crate::document::{Commit, Document, Edit, EditError, Edited, Json, LocalChange};
use crate::history::chunk::Serial;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{ItemKey, Source};
use crate::replica::core::Core;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::spare_actors::{SpareActor, SpareActors};
use crate::replica::interface::input::Write;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::replica::state::step::Step;
use crate::view::BuiltView;

/// Maximum spare actors per incarnation. All documents share them, so this is also the most conflicting puts that one
/// document accepts from one base.
const SPARE_ACTORS_MAX: usize = 96;

/// Spare actors that puts without a conflict may use. Further ones get no next base, which leaves 64 for conflicts.
const CLEAN_SPARE_ACTORS_MAX: usize = 32;

/// The changes that an edit made.
pub(super) enum Made {
    /// Changes by the regular actor, which the view already contains.
    Regular(Actor, Edited, NextBase),
    /// Changes on a stale base, which must be admitted like remote ones, and their merge change unless they conflict.
    Concurrent(Box<VerifiedIncarnation>, Edited, Option<Box<LocalChange>>),
}

/// The version whose value is the body of a put.
pub(super) enum NextBase {
    /// The version after the write.
    Heads,
    Version(Vec<ChangeHash>),
    /// No such version was kept: the caller asked for none, as in a batch, a member is not known to have the merge
    /// rules, the document has no room for the merge change, or `CLEAN_SPARE_ACTORS_MAX` is reached.
    Unavailable,
}

/// A put from a stale base.
#[derive(Clone, Copy)]
pub(super) struct StalePut<'a> {
    pub(super) base: &'a [ChangeHash],
    pub(super) body: &'a Json,
    pub(super) options: &'a WriteOptions,
    /// True if it may touch something that has changed since the base.
    pub(super) overlaps: bool,
    pub(super) live_size_only: bool,
}

impl Core {
    /// Makes a put from a stale base. The loaded view must be a built document that can read that version.
    ///
    /// Returns `None` if the caller is to apply the difference to the current version. That is right for every put that
    /// does not overlap, so such a put is never refused for the sake of its next base.
    pub(super) fn put_on_base(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        put: StalePut<'_>,
        commit: Commit<'_>,
    ) -> Result<Option<Result<Made, EditError>>, WriteError> {
        if !put.overlaps && !put.options.wants_base {
            return Ok(None);
        }
        let Some(mut version) = self.version(step, write, put.base)? else {
            return if put.overlaps { Err(Refusal::Internal.into()) } else { Ok(None) };
        };
        version.limit_live_size(put.live_size_only);
        let spare = self.spare_actor(write, &version)?;
        let numbered = Serial::of(commit.message).map(|serial| {
            put.options.annotation.numbered_message(Serial { number: spare.next_serial(), ..serial })
        });
        let message = numbered.as_deref().or(commit.message);
        let made = match version.edit(Commit { actor: spare.actor(), message, ..commit }, &write.edit) {
            Ok(edited) if edited.changes.is_empty() => {
                Some(Ok(Made::Regular(commit.actor, edited, NextBase::Version(put.base.to_vec()))))
            }
            Ok(edited) => self.merge_put(write, put, commit, (spare, edited))?,
            Err(error) => put.overlaps.then_some(Err(error)),
        };
        Ok(made)
    }

    /// Chooses between the change that a spare actor made on the base and an ordinary one.
    fn merge_put(
        &mut self,
        write: &Write,
        put: StalePut<'_>,
        commit: Commit<'_>,
        (spare, concurrent): (SpareActor, Edited),
    ) -> Result<Option<Result<Made, EditError>>, Refusal> {
        let mut clean = match self.built_document(write)?.clean_merge(&concurrent.changes, commit) {
            Ok(Some(clean)) => clean,
            _ if !put.overlaps => return Ok(None),
            Ok(None) if self.spare_actors(write)?.reserve(&spare, SPARE_ACTORS_MAX) => {
                return Ok(Some(Ok(Made::Concurrent(Box::new(spare.into_incarnation()), concurrent, None))));
            }
            Ok(None) => return Err(Refusal::Precondition { heads: self.built_document(write)?.heads() }),
            Err(error) => return Ok(Some(Err(error))),
        };
        let next_base = if clean.equals(put.body) {
            NextBase::Heads
        } else if put.options.wants_base
            && let Some(merge) =
                concurrent.changes.last().and_then(|last| clean.merge_change(last.chunk.hash, commit))
            && self.spare_actors(write)?.reserve(&spare, CLEAN_SPARE_ACTORS_MAX)
        {
            return Ok(Some(Ok(Made::Concurrent(
                Box::new(spare.into_incarnation()),
                concurrent,
                Some(Box::new(merge)),
            ))));
        } else if put.overlaps {
            NextBase::Unavailable
        } else {
            return Ok(None);
        };
        let edited = self.built_document(write)?.edit(commit, &clean.put);
        Ok(Some(edited.map(|edited| Made::Regular(commit.actor, edited, next_base))))
    }

    /// Stores the parts of [`Made::Concurrent`].
    pub(super) fn record_concurrent(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        (spare, changes): (&VerifiedIncarnation, &[LocalChange]),
        merge: Option<Box<LocalChange>>,
    ) -> Result<NextBase, Refusal> {
        let last =
            &changes.last().ok_or_else(|| Refusal::bug("a concurrent put has at least one change"))?.chunk;
        for change in changes {
            self.write_single_use(step, write.document.clone(), spare, change.bytes.clone())?;
        }
        if let Some(merge) = merge {
            // Loading could defer the rest of the write, so update the view directly. A copy has accepted these changes.
            let all = Vec::from_iter(changes.iter().chain([&*merge]).map(|change| change.bytes.as_slice()));
            if !self.built_document(write)?.apply(&all).is_empty() {
                return Err(Refusal::Internal);
            }
            self.loaded_view(write.space, &write.document)?.wrote(last.actor, last.seq);
            self.record_local_change(step, (write.space, &write.document), merge.chunk.actor, *merge)?;
        }
        Ok(NextBase::Version(vec![last.hash]))
    }

    /// Builds the document as it was at `base`, if that is possible.
    fn version(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        base: &[ChangeHash],
    ) -> Result<Option<Document>, Refusal> {
        if base.is_empty() {
            return Ok(Some(Document::new()));
        }
        self.sign_pending(step, write.space, &write.document)?;
        let Some(tips) = self.built_document(write)?.tips_below(base) else { return Ok(None) };
        let source =
            Source { store: &step.transaction, space: self.space(write.space)?.index, name: &write.document };
        Ok(BuiltView::version(source, tips)?)
    }

    pub(super) fn built_document(&mut self, write: &Write) -> Result<&mut Document, Refusal> {
        self.loaded_view(write.space, &write.document)?.document_mut().ok_or(Refusal::Internal)
    }

    fn spare_actors(&mut self, write: &Write) -> Result<&mut SpareActors, Refusal> {
        Ok(&mut self
            .spaces
            .require_mut(write.space)?
            .own
            .as_mut()
            .ok_or_else(|| Refusal::bug("a write has created its incarnation before it needs a spare actor"))?
            .spares)
    }

    /// Returns a spare actor that can write on `version`, or a new one.
    fn spare_actor(&mut self, write: &Write, version: &Document) -> Result<SpareActor, Refusal> {
        let space = self.space(write.space)?;
        let tips = version.tips();
        // Compare with the stored history. The view lacks quarantined changes, and ignoring one would be a fork.
        let is_free = |spare: &&SpareActor| {
            let actor = spare.actor();
            let stored = space.items.item(ItemKey::of(&write.document, actor));
            stored.map(|item| item.tip.seq) == tips.get(&actor).map(|tip| tip.seq)
        };
        match space.own.iter().flat_map(|own| own.spares.iter()).find(is_free) {
            Some(spare) => Ok(spare.clone()),
            None => Ok(SpareActor::new(self.single_use_actor(write.space)?)),
        }
    }
}

/// Returns the base and the value of a put whose base is not `heads`.
pub(super) fn stale_put<'a>(edit: &'a Edit, heads: &[ChangeHash]) -> Option<(&'a [ChangeHash], &'a Json)> {
    match edit {
        Edit::Put { value, base: Some(base) } if base != heads => Some((base, value)),
        _ => None,
    }
}
