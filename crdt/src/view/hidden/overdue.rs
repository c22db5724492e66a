//! Turns the records of overdue edits into saved edits, describes them and writes them in their order.

use crate::codec;
use crate::document::{Document, Json, LocalChange, OnClash, Rewrite, SavedEdit, Waiting};
use crate::id::ChangeHash;
use crate::store::retention::OverdueRecord;

/// Most characters of an edit's values, and of the present ones, in its description.
const VALUES_CHARS_MAX: usize = 4_096;

impl OverdueRecord {
    /// `None` if its values were erased or are damaged.
    pub(crate) fn saved_edit(&self) -> Option<SavedEdit> {
        if let Some(edit) = &self.edit {
            return codec::decode(edit, "saved edit").ok();
        }
        match self.to.as_ref().map(Json::parse).transpose().ok()? {
            Some(to) if !self.is_replaced_base => {
                let edit =
                    SavedEdit::between(self.change, [Json::parse(&self.from).ok()?, to], &self.intent)?;
                Some(if self.order.0 == 1 { edit.creating() } else { edit })
            }
            whole => Some(SavedEdit::whole(self.change, whole)),
        }
    }

    /// Returns true if it is the losing side of rival prunes or erasures. Its own edits cannot be told from the shared ones.
    fn is_rival(&self) -> bool {
        self.is_replaced_base && self.is_missed.is_none()
    }

    /// Gives its values, and those of the `present` document where they clash. `waiting` collects the document's edits that
    /// cannot be written, so they must be described in order.
    pub(crate) fn describe(&self, present: Option<&Document>, waiting: &mut Waiting) -> String {
        let Some(edit) = self.saved_edit() else {
            return "its values were erased, so it can only be dismissed".to_owned();
        };
        let text = edit.describe(VALUES_CHARS_MAX);
        let clashes = present.and_then(|present| edit.describe_clashes(present, VALUES_CHARS_MAX));
        let obstacle = match clashes {
            Some(clashes) => clashes,
            None if waiting.blocks(&edit) => "it waits for an earlier edit".to_owned(),
            None if edit.may_count_twice() => {
                "it undoes or repeats a change, which another node may have done too".to_owned()
            }
            None if self.is_rival() => "the equal present value may stem from other edits".to_owned(),
            None => return text,
        };
        waiting.add(&edit);
        format!("{text}, but {obstacle}")
    }
}

/// Writes the selected ones of a document's overdue edits, as the iterator advances. Yields each that is done, with its
/// new changes. `records` must be in causal order.
pub(crate) fn write_overdue(
    document: &mut Document,
    records: &[OverdueRecord],
    is_selected: impl Fn(&OverdueRecord) -> bool,
    (on_clash, how): (OnClash, &mut Rewrite),
) -> impl Iterator<Item = (ChangeHash, Vec<LocalChange>)> {
    let (is_forced, mut waiting) = (on_clash == OnClash::Overwrite, Waiting::default());
    let count = records.iter().rposition(&is_selected).map_or(0, |last| last + 1);
    records[..count].iter().filter_map(move |record| {
        let mut edit = record.saved_edit()?;
        if let Some(before) = record.before.as_ref().filter(|_| is_forced && !document.exists()) {
            edit = edit.restoring(Json::parse(before).ok()?)?;
        }
        let is_safe = !(record.is_rival() || edit.may_count_twice() || waiting.blocks(&edit));
        if is_selected(record)
            && (is_safe || is_forced)
            && let Ok(changes) = document.write_saved(&edit, on_clash, how)
        {
            return Some((record.change, changes));
        }
        waiting.add(&edit);
        None
    })
}
