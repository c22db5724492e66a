//! Puts whose edits may overlap with changes made since their base.
//!
//! The put is made on a copy of the base version. If merging it opens no conflict, the merged value is written as an
//! ordinary change. Otherwise the change on the base is kept, concurrent with the later ones. An actor's changes form a
//! chain, so that takes a *spare actor*: one whose last change to the document, if any, is part of the base.

use super::loads::WriteError;
use crate::document::{Commit, Document, Edit, EditError, Edited, Json};
use crate::history::{ItemKey, Source};
use crate::id::{Actor, ChangeHash};
use crate::incarnation::VerifiedIncarnation;
use crate::replica::core::Core;
use crate::replica::effect::Refusal;
use crate::replica::input::Write;
use crate::replica::step::Step;
use crate::view::BuiltView;

/// Maximum spare actors per incarnation. All documents share them, so this is also the number of conflicting puts that
/// one document accepts from one base.
const SPARE_ACTORS_MAX: usize = 64;

/// The spare actors that have written, in the order of their first use.
#[derive(Default)]
pub(crate) struct SpareActors(Vec<VerifiedIncarnation>);

impl SpareActors {
    /// Adds an actor unless it is known. Returns false if there is no capacity for it.
    fn reserve(&mut self, spare: &VerifiedIncarnation) -> bool {
        if self.0.iter().any(|known| known.actor() == spare.actor()) {
            return true;
        }
        let has_capacity = self.0.len() < SPARE_ACTORS_MAX;
        self.0.extend(has_capacity.then(|| spare.clone()));
        has_capacity
    }
}

/// The changes that an edit made.
pub(super) enum Made {
    /// Changes by the regular actor, which the view already contains.
    Regular(Actor, Edited),
    /// Changes on a stale base, which must be admitted like remote ones.
    Concurrent(Box<VerifiedIncarnation>, Edited),
}

impl Core {
    /// Makes a put on its `base`. The loaded view must be a built document that can read that version.
    pub(super) fn put_on_base(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        base: &[ChangeHash],
        commit: Commit<'_>,
        live_size_only: bool,
    ) -> Result<Result<Made, EditError>, WriteError> {
        let mut version = self.version(step, write, base)?;
        version.limit_live_size(live_size_only);
        let spare = self.spare_actor(write, &version)?;
        let concurrent = match version.edit(Commit { actor: spare.actor(), ..commit }, &write.edit) {
            Ok(edited) if !edited.changes.is_empty() => edited,
            unchanged => return Ok(unchanged.map(|edited| Made::Regular(commit.actor, edited))),
        };
        let current =
            self.loaded_view(write.space, &write.document)?.document_mut().ok_or(Refusal::Internal)?;
        match current.equivalent_put(&concurrent.changes, commit) {
            Ok(None) => {}
            Ok(Some(put)) => {
                return Ok(current.edit(commit, &put).map(|edited| Made::Regular(commit.actor, edited)));
            }
            Err(error) => return Ok(Err(error)),
        }
        let heads = current.heads();
        let own = self.spaces.get_mut(&write.space).and_then(|space| space.own.as_mut());
        if !own.ok_or(Refusal::Internal)?.spares.reserve(&spare) {
            return Err(Refusal::Precondition { heads }.into());
        }
        Ok(Ok(Made::Concurrent(Box::new(spare), concurrent)))
    }

    /// Builds the document as it was at `base`.
    fn version(
        &mut self,
        step: &mut Step<'_>,
        write: &Write,
        base: &[ChangeHash],
    ) -> Result<Document, Refusal> {
        if base.is_empty() {
            return Ok(Document::new());
        }
        self.sign_pending(step, write.space, &write.document)?;
        let current = self.loaded_view(write.space, &write.document)?.document_mut();
        let tips = current.and_then(|current| current.tips_below(base)).ok_or(Refusal::Internal)?;
        let source =
            Source { store: &step.transaction, space: self.space(write.space)?.index, name: &write.document };
        BuiltView::version(source, tips)?.ok_or(Refusal::Internal)
    }

    /// Returns a spare actor that can write on `version`, or a new one.
    fn spare_actor(&mut self, write: &Write, version: &Document) -> Result<VerifiedIncarnation, Refusal> {
        let (space, tips) = (self.space(write.space)?, version.tips());
        // Compare with the stored history. The view lacks quarantined changes, and ignoring one would be a fork.
        let is_free = |spare: &&VerifiedIncarnation| {
            let stored = space.items.item(ItemKey::of(&write.document, spare.actor()));
            stored.map(|item| item.tip.seq) == tips.get(&spare.actor()).map(|tip| tip.seq)
        };
        match space.own.iter().flat_map(|own| &own.spares.0).find(is_free) {
            Some(spare) => Ok(spare.clone()),
            None => self.single_use_actor(write.space),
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
