//! Reads, describes and reapplies a document's overdue edits.
//!
//! `groups` finds the edits that are written or held back together, and `write` writes them in their order.

mod groups;
mod shown;
mod write;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::shown::ShownEdits;
pub(crate) use self::write::{Choice, Rewritten};
use crate::base::codec;
use crate::base::id::ChangeHash;
use crate::document::{Document, Json, SavedEdit, SeqRange, Waiting};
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

    /// Returns true if it stands for a replaced version, of which one shown change proves nothing.
    pub(crate) fn is_of_many_changes(&self) -> bool {
        self.is_replaced_base && self.edit.is_none()
    }

    /// The change that first made the edit. It differs from the record's if a re-issue has become overdue too.
    pub(crate) fn original(&self) -> ChangeHash {
        self.saved_edit().and_then(|edit| edit.originals.first().copied()).unwrap_or(self.change)
    }
}

/// The readable overdue edits of one document, in causal order.
pub(crate) struct OverdueEdits<'a>(Vec<Entry<'a>>);

struct Entry<'a> {
    record: &'a OverdueRecord,
    edit: SavedEdit,
    /// True if the document has the edit already.
    is_done: bool,
    /// True if the base may hold another node's copy of it.
    may_count_twice: bool,
    /// The position of the first edit of its group.
    group: usize,
    /// For an undo, the positions of the overdue edits that it reverses.
    reverses: BTreeSet<usize>,
    /// For an undo, the other changes that it reverses.
    also_reverses: BTreeSet<SeqRange>,
    /// True for an edit that is fully undone, and for that undo.
    is_cancelled: bool,
    /// True for the second half of the undo of a counter's first increment, which removes the counter if it is unused.
    is_conditional: bool,
    /// True for the first half, which has nothing to subtract from if the counter is gone.
    empties_counter: bool,
}

impl Entry<'_> {
    /// The reason why it needs `--force` whatever the present value is, such as a risk of counting twice.
    fn doubt(&self) -> Option<&'static str> {
        if self.record.is_superseded.is_some() {
            Some("its author has written the same place since")
        } else if self.may_count_twice {
            Some("it undoes or repeats a change, which another node may have done too")
        } else {
            self.record.is_rival().then_some("the equal present value may stem from other edits")
        }
    }
}

impl<'a> OverdueEdits<'a> {
    /// `records` must be in causal order.
    pub(crate) fn new(records: &'a [OverdueRecord], shown: &ShownEdits) -> Self {
        let edits = records.iter().filter_map(|record| Some((record, record.saved_edit()?)));
        let mut entries = Vec::from_iter(edits.enumerate().map(|(group, (record, edit))| Entry {
            // Release 0.3.0 gave a replaced base the hash, and so the ID, of just one of its heads.
            is_done: shown.repeats(record.change)
                || (!record.is_of_many_changes() && shown.contains(edit.id)),
            may_count_twice: edit.may_count_twice() && record.is_only_copy.is_none(),
            record,
            edit,
            group,
            reverses: BTreeSet::new(),
            also_reverses: BTreeSet::new(),
            is_cancelled: false,
            is_conditional: false,
            empties_counter: false,
        }));
        groups::link(&mut entries, shown);
        Self(entries)
    }

    /// The edits that are given up with one: its group, but not what an undo reverses.
    pub(crate) fn discarded_with(&self, change: ChangeHash) -> BTreeSet<ChangeHash> {
        let Some(chosen) = self.0.iter().find(|entry| entry.record.change == change) else {
            return [change].into();
        };
        let first = chosen.reverses.last().map_or(0, |last| last + 1);
        let group = self.0[first..].iter().filter(|entry| entry.group == chosen.group);
        group.map(|entry| entry.record.change).collect()
    }

    /// Gives each edit's values, and those of the `present` document where they clash.
    pub(crate) fn describe(&self, present: Option<&Document>) -> BTreeMap<ChangeHash, String> {
        let mut waiting = Waiting::default();
        let describe = |entry: &Entry<'_>| {
            let mut text = entry.edit.describe(VALUES_CHARS_MAX);
            let obstacle = present
                .and_then(|present| entry.edit.describe_clashes(present, VALUES_CHARS_MAX))
                .or_else(|| waiting.blocks(&entry.edit).then(|| "it waits for an earlier edit".to_owned()))
                .or_else(|| entry.doubt().map(str::to_owned));
            if !entry.reverses.is_empty() {
                text += " (undoes an earlier edit, and is written or discarded with it)";
            }
            if let Some(obstacle) = obstacle.filter(|_| !entry.is_cancelled && !entry.is_conditional) {
                waiting.add(&entry.edit);
                text += &format!(", but {obstacle}");
            }
            (entry.record.change, text)
        };
        self.0.iter().map(describe).collect()
    }
}
