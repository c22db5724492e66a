//! A dry run of `readmit`, which restores hidden changes. It computes the resulting value on a copy of the document.
//!
//! The preview treats each kind of hidden change as `replica/authority/readmit.rs` does:
//!
//! - A late change is shown again once a visible change depends on it, so the preview applies the original.
//! - A change that a fork cut off must stay hidden (invariant 6), because nodes may hold different branches. Its edit
//!   is written again as a new change.
//! - An overdue edit lacks the history that it needs, so it is written again too.

use std::collections::BTreeSet;

use super::{Choice, Hidden, HiddenChange, OverdueEdits, ShownEdits};
use crate::base::id::{ChangeHash, DocumentName, SpaceId};
use crate::document::{Annotation, Document, Json, Matching, OnClash, Rewrite};
use crate::history::{Source, changes_up_to, seqs};
use crate::store::StoreError;
use crate::view::{ReadFault, Reader};

/// The effect of a readmission on one document.
pub struct Preview {
    /// The value before and after it; `None` where the document does not exist.
    pub values: [Option<Json>; 2],
    /// The changes that would stay hidden.
    pub remaining: BTreeSet<ChangeHash>,
}

/// Tries a readmission of changes from [`Reader::hidden`]. Where a cut change would open a conflict, its value is shown.
/// With `is_forced`, an overdue edit overwrites values that its author had not seen; otherwise it stays hidden.
///
/// # Errors
/// [`ReadFault`].
pub fn preview_readmission(
    reader: &Reader,
    (space, name): (SpaceId, &DocumentName),
    changes: &[HiddenChange],
    is_forced: bool,
) -> Result<Preview, ReadFault> {
    let store = reader.store().snapshot()?;
    let source = Source { store: &*store, space: reader.space(space)?.index, name };
    let value = |document: &Document| {
        document.existing_value(None).map_err(|error| StoreError::Corrupt(error.to_string()))
    };
    let selected = BTreeSet::from_iter(changes.iter().map(|hidden| hidden.change));
    let hidden = Hidden::all(source)?;
    let mut document = reader.present(space, name)?;
    let before = value(&document)?;
    let mut done = BTreeSet::new();
    if changes.iter().any(|hidden| !hidden.is_overdue) {
        document = with_quarantined(source, &hidden, changes, &mut done)?;
    }
    let records = Vec::from_iter(hidden.into_iter().filter_map(|hidden| hidden.edit));
    let on_clash = if is_forced { OnClash::Overwrite } else { OnClash::Refuse };
    let mut how = Rewrite::TRIAL;
    let edits = OverdueEdits::new(&records, &ShownEdits::read(source)?);
    done.extend(edits.write(&mut document, Choice::Named(&selected, on_clash), &mut how, usize::MAX).done);
    Ok(Preview { values: [before, value(&document)?], remaining: &selected - &done })
}

/// Builds the document with the selected late changes, and writes the selected cut ones again. Adds the changes
/// that it restores to `done`.
fn with_quarantined(
    source: Source<'_>,
    hidden: &[Hidden],
    selected: &[HiddenChange],
    done: &mut BTreeSet<ChangeHash>,
) -> Result<Document, StoreError> {
    let [cut, late] = [true, false].map(|is_cut| {
        BTreeSet::from_iter(
            selected.iter().filter(|one| !one.is_overdue && one.is_cut == is_cut).map(|one| one.change),
        )
    });
    let missing = &BTreeSet::from_iter(hidden.iter().map(|hidden| hidden.change)) - &late;
    let mut full = source.origin()?;
    let Source { store, space, name } = source;
    let changes = changes_up_to(store, space, name, &source.frontier()?, &seqs(&full.tips()), &|hash| {
        full.can_follow(hash)
    })?;
    let (left_out, shown): (Vec<_>, Vec<_>) =
        changes.iter().partition(|change| missing.contains(&change.chunk.hash));
    if let Some(poison) = full
        .apply(&Vec::from_iter(shown.iter().map(|change| change.bytes.as_slice())))
        .iter()
        .find(|poison| poison.reason.diverges())
    {
        return Err(StoreError::Corrupt(format!("a change of {name:?} {}", poison.reason)));
    }
    done.extend(late);
    // `document` is the result. `full` also gets the changes that stay hidden, to read each cut edit in its context.
    let mut document = full.without_size_limit();
    full.apply(&Vec::from_iter(
        left_out.iter().filter(|_| !cut.is_empty()).map(|change| change.bytes.as_slice()),
    ));
    for chunk in left_out.iter().map(|change| &change.chunk).filter(|chunk| cut.contains(&chunk.hash)) {
        let edit = full.save(chunk, &Annotation::default(), Matching::History(&missing));
        let is_written = edit.is_ok_and(|edit| {
            document.write_saved(&edit, OnClash::Overwrite, &mut { Rewrite::TRIAL }).is_ok()
        });
        done.extend(is_written.then_some(chunk.hash));
    }
    Ok(document)
}
