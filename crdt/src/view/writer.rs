//! The in-memory document on which the replica thread makes local edits.

use super::peek::replay;
use super::{BuiltView, Effort, Refreshed};
use crate::base::id::{Actor, ChangeHash, DocumentName};
use crate::document::check::Fields;
use crate::document::{
    Commit, Document, Edit, EditError, Edited, Extent, Json, LocalChange, PlainDocument, Pointer,
    RejectedChange,
};
use crate::history::Source;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};

/// The replica's editable view of a document. It uses the fast path as long as possible. Once it needs the built
/// document it stays built, so history is read at most once more, however local edits and remote changes alternate.
pub enum WriterView {
    /// The fast path: edited without Automerge.
    Plain(Box<PlainDocument>),
    /// Built from history.
    Built(Box<BuiltView>),
}

impl Default for WriterView {
    fn default() -> Self {
        Self::new()
    }
}

impl WriterView {
    /// A fast-path view of an empty history.
    pub fn new() -> Self {
        Self::Plain(Box::default())
    }

    /// A view of an empty history that never uses the fast path.
    pub fn to_build() -> Self {
        Self::Built(Box::new(BuiltView::empty()))
    }

    /// Returns true if the next refresh rebuilds from the store, and so would miss changes that are not stored yet.
    pub fn rebuilds(&self) -> bool {
        matches!(self, Self::Plain(plain) if plain.changes() > 0)
    }

    /// Applies new changes from the store, as [`BuiltView::refresh`] does.
    ///
    /// # Errors
    /// [`StoreError`] of the store.
    pub fn refresh(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Vec<RejectedChange>, StoreError> {
        if self.is_new()
            && let Some(plain) = replay(Source { store, space, name })
        {
            *self = Self::Plain(Box::new(plain));
            return Ok(Vec::new());
        }
        let refreshed = self.refresh_with(|view| {
            Ok(Some(Refreshed { poison: view.refresh(store, space, name)?, offer: None }))
        })?;
        Ok(refreshed.unwrap_or_default().poison)
    }

    /// As [`BuiltView::refresh_recent`].
    pub(crate) fn refresh_recent(
        &mut self,
        source: Source<'_>,
        effort: Effort,
    ) -> Result<Option<Refreshed>, StoreError> {
        self.refresh_with(|view| view.refresh_recent(source, effort))
    }

    /// Extent of the snapshot that it was built from.
    pub(crate) fn extent(&self) -> Extent {
        match self {
            Self::Plain(plain) => plain.extent(),
            Self::Built(view) => view.document().extent(),
        }
    }

    /// As [`BuiltView::reach`].
    pub(crate) fn reach(&self) -> Option<u64> {
        if let Self::Built(view) = self { view.reach() } else { None }
    }

    /// The built document; `None` on the fast path.
    pub(crate) fn document_mut(&mut self) -> Option<&mut Document> {
        if let Self::Built(view) = self { Some(view.document_mut()) } else { None }
    }

    /// Some fields, with `concurrent` changes merged in. `None` if the fast path does not track them all, or if a snapshot
    /// cannot take those changes.
    pub(crate) fn value(&self, concurrent: &[LocalChange], fields: &Fields) -> Option<Json> {
        match self {
            Self::Plain(plain) => plain.read_fields(fields),
            Self::Built(view) if concurrent.is_empty() => view.document().read_fields(fields).ok(),
            Self::Built(view) => {
                let mut merged = view.document().clone();
                let changes = Vec::from_iter(concurrent.iter().map(|change| change.bytes.as_slice()));
                merged.apply(&changes).is_empty().then(|| merged.read_fields(fields).ok())?
            }
        }
    }

    /// The value of the counter at `pointer`, if there is one. It reads nothing else of the document.
    pub(crate) fn counter(&self, pointer: &Pointer) -> Option<i64> {
        let value = match self {
            Self::Plain(plain) => {
                let inside = |below: Fields, key: &String| Fields::Named([(key.clone(), below)].into());
                let selected = plain.read_fields(&pointer.steps().iter().rev().fold(Fields::All, inside))?;
                pointer.steps().iter().try_fold(selected, |value, key| match value {
                    Json::Map(mut members) => members.remove(key),
                    _ => None,
                })?
            }
            Self::Built(view) => view.document().read(Some(pointer), None).ok()?,
        };
        if let Json::Counter(count) = value { Some(count) } else { None }
    }

    /// Like [`Self::edit`], but also returns `None` if [`Self::value`] could not give the result. The view must then be
    /// replaced, because it may contain the edit.
    pub(crate) fn edit_readably(
        &mut self,
        commit: Commit<'_>,
        edit: &Edit,
        fields: &Fields,
    ) -> Result<Option<Edited>, EditError> {
        if let Self::Built(view) = self {
            view.may_use_fast_path = false;
        }
        Ok(self
            .edit(commit, edit)?
            .filter(|_| matches!(self, Self::Built(_)) || self.value(&[], fields).is_some()))
    }

    /// As [`crate::document::Document::limit_live_size`].
    pub(crate) fn limit_live_size(&mut self, is_live: bool) {
        match self {
            Self::Plain(plain) => plain.limit_live_size(is_live),
            Self::Built(view) => view.document_mut().limit_live_size(is_live),
        }
    }

    fn is_new(&self) -> bool {
        matches!(self, Self::Plain(plain) if plain.changes() == 0)
    }

    fn refresh_with(
        &mut self,
        refresh: impl FnOnce(&mut BuiltView) -> Result<Option<Refreshed>, StoreError>,
    ) -> Result<Option<Refreshed>, StoreError> {
        let was_new = self.is_new();
        if let Self::Plain(_) = self {
            *self = Self::to_build();
        }
        let Self::Built(view) = self else { return Ok(None) };
        let refreshed = refresh(view)?;
        view.may_use_fast_path =
            was_new && refreshed.as_ref().is_some_and(|refreshed| refreshed.poison.is_empty());
        Ok(refreshed)
    }

    /// Applies an edit. Returns `None` if the document must be built first.
    ///
    /// # Errors
    /// [`EditError`] if the edit cannot be applied.
    pub fn edit(&mut self, commit: Commit<'_>, edit: &Edit) -> Result<Option<Edited>, EditError> {
        // The built document is given up only once the fast path has made an edit, so no write builds it twice.
        if let Self::Built(view) = self
            && std::mem::take(&mut view.may_use_fast_path)
            && let Some(mut plain) = PlainDocument::copy_of(view.document())
            && let Some(edited) = plain.edit(commit, edit)?
        {
            *self = Self::Plain(Box::new(plain));
            return Ok(Some(edited));
        }
        match self {
            Self::Plain(plain) => plain.edit(commit, edit),
            Self::Built(view) => view.document_mut().edit(commit, edit).map(Some),
        }
    }

    /// Records that the document already contains this node's own change `seq`.
    pub fn wrote(&mut self, actor: Actor, seq: u64) {
        if let Self::Built(view) = self {
            view.wrote(actor, seq);
        }
    }

    /// As [`crate::document::Document::heads`].
    pub fn heads(&self) -> Vec<ChangeHash> {
        match self {
            Self::Plain(plain) => plain.heads(),
            Self::Built(view) => view.document().heads(),
        }
    }

    /// As [`crate::document::Document::objects`].
    pub fn objects(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.objects(),
            Self::Built(view) => view.document().objects(),
        }
    }

    /// As [`crate::document::Document::is_damaged`].
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Built(view) if view.document().is_damaged())
    }

    /// Estimated memory, in bytes.
    pub fn approximate_bytes(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.approximate_bytes(),
            Self::Built(view) => view.approximate_bytes(),
        }
    }
}
