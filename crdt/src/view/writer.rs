//! A document as this node writes it.

use super::{BuiltView, SnapshotOffer, Source};
use crate::document::{Commit, Deletion, Edit, EditError, Edited, PlainDocument, Poison};
use crate::id::{Actor, ChangeHash, DocumentName};
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, cache};

/// Plain as long as that is enough. What turned out to take the whole document stays built, so that its history is
/// gone through once more at most, however edits and others' changes alternate.
pub enum WriterView {
    /// Edited without automerge.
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
    /// Of an empty history.
    pub fn new() -> Self {
        Self::Plain(Box::default())
    }

    /// Of an empty history, to be built and to stay so.
    pub fn to_build() -> Self {
        Self::Built(Box::new(BuiltView::empty()))
    }

    /// Whether what it holds will be read from the store anew: changes that are not in there would be missed.
    pub fn starts_anew(&self) -> bool {
        matches!(self, Self::Plain(plain) if plain.changes() > 0)
    }

    /// Takes in what the store has gained, as [`BuiltView::refresh`] does.
    ///
    /// # Errors
    /// [`StoreError`] of the store.
    pub fn refresh(
        &mut self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Vec<Poison>, StoreError> {
        self.refresh_with(|view| view.refresh(store, space, name))
    }

    /// As [`WriterView::refresh`], but from a snapshot if one fits. `changes` are stored, all own ones among them.
    pub(crate) fn refresh_recent(
        &mut self,
        source: Source<'_>,
        changes: u64,
    ) -> Result<Vec<Poison>, StoreError> {
        self.refresh_with(|view| {
            view.trim(source, changes)?;
            view.refresh_recent(source)
        })
    }

    /// Changes in the snapshot that it was built from.
    pub(crate) fn trimmed(&self) -> u64 {
        match self {
            Self::Plain(plain) => plain.age().trimmed(),
            Self::Built(view) => view.trimmed(),
        }
    }

    /// Returns a snapshot to store if one is due, and drops old changes. All changes must be stored.
    pub(crate) fn renew(&mut self, source: Source<'_>) -> Result<Option<SnapshotOffer>, StoreError> {
        match self {
            Self::Built(view) => {
                let offer = view.offer(source)?;
                view.trim(source, view.document().age().changes())?;
                Ok(offer)
            }
            Self::Plain(plain) if plain.age().changes() < plain.age().trimmed() + cache::interval() => {
                Ok(None)
            }
            Self::Plain(plain) => {
                let (mut offer, mut view) =
                    (source.offer(plain.age(), || plain.snapshot())?.0, BuiltView::empty());
                let is_valid = offer.is_some() || view.refresh_recent(source)?.is_empty();
                offer = offer.or(view.offer(source)?);
                // The next write starts from the snapshot. Without one the built view waits for a better moment.
                *self = if offer.is_some() || !is_valid { Self::new() } else { Self::Built(Box::new(view)) };
                Ok(offer)
            }
        }
    }

    fn refresh_with(
        &mut self,
        refresh: impl FnOnce(&mut BuiltView) -> Result<Vec<Poison>, StoreError>,
    ) -> Result<Vec<Poison>, StoreError> {
        let stays_built = !matches!(self, Self::Plain(plain) if plain.changes() == 0);
        if let Self::Plain(_) = self {
            *self = Self::to_build();
        }
        let Self::Built(view) = self else { return Ok(Vec::new()) };
        let poison = refresh(view)?;
        if !stays_built
            && poison.is_empty()
            && let Some(plain) = PlainDocument::take(view.document_mut())
        {
            *self = Self::Plain(Box::new(plain));
        }
        Ok(poison)
    }

    /// Makes an edit; none when the document must be built for it.
    ///
    /// # Errors
    /// [`EditError`] when it cannot be made.
    pub fn edit(&mut self, commit: Commit<'_>, edit: &Edit) -> Result<Option<Edited>, EditError> {
        self.edit_with(commit, edit, Deletion::Clear)
    }

    pub(crate) fn edit_with(
        &mut self,
        commit: Commit<'_>,
        edit: &Edit,
        deletion: Deletion,
    ) -> Result<Option<Edited>, EditError> {
        match self {
            Self::Plain(plain) => plain.edit_with(commit, edit, deletion),
            Self::Built(view) => view.document_mut().edit_with(commit, edit, deletion).map(Some),
        }
    }

    /// Notes that this node's own change `seq` is in the document already.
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
