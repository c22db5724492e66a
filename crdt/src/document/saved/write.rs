//! Reapplies a saved edit to a document, entirely or not at all.
//!
//! The caller chooses what happens on a clash. `locate` finds the writes to make, the conflicts to resolve first and
//! the clashes. By default it compares the present values with digests of those that the edit replaced.
//!
//! The new change's message holds the annotation and the edit ID. `PENDING_INTENT` is a placeholder for its intent,
//! such as `~op`.

use super::SavedEdit;
use super::locate::{Fit, Located, Rule, Write};
use crate::base::id::Actor;
use crate::base::limits::CHANGE_MESSAGE_BYTES_MAX;
use crate::base::planted::is_planted;
use crate::document::annotation::{PENDING_INTENT, carrier_message, with_intent};
use crate::document::edit::settle::SETTLED_MESSAGE;
use crate::document::edit::{Script, Step, hashes};
use crate::document::tag::{Intent, Mark};
use crate::document::{
    Annotation, Commit, Document, Edit, EditError, Json, LocalChange, Pointer, ReadError, Stamp,
};
use crate::history::chunk::Serial;
use crate::history::reissue_message;

/// The treatment of the values that an edit's author had not seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OnClash {
    /// They stay, and nothing is written.
    Refuse,
    /// The edit replaces them.
    Overwrite,
    /// There are none: the document is part of the author's version. Fork recovery uses this. If the edit fits worse
    /// than this grade, it waits for other edits that may bring back its list elements.
    Ancestor(Fit),
}

/// The author and the metadata of the changes that write an edit again.
#[derive(Clone, Copy)]
pub(crate) struct Rewrite {
    pub(crate) actor: Actor,
    pub(crate) time_seconds: i64,
    /// The serial number of the next edit.
    pub(crate) serial: Option<Serial>,
    /// The stamp for an edit that counts as a new write.
    pub(crate) stamp: Option<Stamp>,
}

impl Rewrite {
    /// For a copy of a document that is never stored.
    pub(crate) const TRIAL: Self = Self { actor: Actor([0; 16]), time_seconds: 0, serial: None, stamp: None };
}

/// The reason why a saved edit was not written.
#[derive(Debug)]
pub(crate) enum NotWritten {
    Clashes,
    /// It fits worse than [`OnClash::Ancestor`] allows.
    Waits,
    Failed(EditError),
}

impl From<ReadError> for NotWritten {
    fn from(error: ReadError) -> Self {
        Self::Failed(error.into())
    }
}

impl SavedEdit {
    /// The commit message: a line with the changes that the edit supersedes (`originals`), the user's message, and a
    /// last line of metadata. If it is too long, it loses the user's message first, and then all but the stamp.
    fn message(&self, how: Rewrite) -> String {
        let names =
            (!self.originals.is_empty()).then(|| reissue_message(self.originals.iter().copied()) + "\n");
        let mut words = format!(" {}", self.id);
        words.extend(how.serial.map(|serial| format!(" {serial}")));
        let message =
            |annotation: &str| format!("{}{annotation}{words}", names.as_deref().unwrap_or_default());
        let annotations = self
            .annotation
            .iter()
            .flat_map(|text| [text.as_str()].into_iter().chain(text.lines().next_back()));
        annotations.map(message).find(|text| text.len() <= CHANGE_MESSAGE_BYTES_MAX).unwrap_or_else(|| {
            message(&Annotation::default().with_stamp(self.annotation().stamp()).pending_message())
        })
    }
}

impl Document {
    /// Returns true if the document has a write with this edit's ID.
    pub(crate) fn has_id_of(&self, edit: &SavedEdit) -> bool {
        self.index.writes_of(edit.id).next().is_some()
    }

    /// Writes a saved edit, entirely or not at all. There is a change even if the edit has no effect, so that other
    /// nodes learn that it is done. There is none if the document has the edit already.
    pub(crate) fn write_saved(
        &mut self,
        edit: &SavedEdit,
        on_clash: OnClash,
        how: &mut Rewrite,
    ) -> Result<Vec<LocalChange>, NotWritten> {
        // `Fit` grades how well the lists and texts match those that the author saw. `Partial` is the worst grade, so
        // it sets no limit.
        let (rule, fit_max) = match on_clash {
            OnClash::Ancestor(fit_max) => (Rule::Ancestor, fit_max),
            // Several edits that were saved from undos or reapplied changes can share an ID, so for them it proves
            // nothing.
            _ if !edit.is_derived() && self.has_id_of(edit) => {
                return Ok(Vec::new());
            }
            OnClash::Refuse => (Rule::Digests, Fit::Partial),
            OnClash::Overwrite => (Rule::Overwrite, Fit::Partial),
        };
        let located = self.locate(edit, rule)?;
        if !located.clashes.is_empty() {
            return Err(NotWritten::Clashes);
        }
        if located.fit > fit_max {
            return Err(NotWritten::Waits);
        }
        let mut changes = self.write_located(located, edit, *how).map_err(NotWritten::Failed)?;
        if is_planted("readmit-twice") && on_clash == OnClash::Refuse {
            changes.extend(self.write_located(self.locate(edit, rule)?, edit, *how).unwrap_or_default());
        }
        how.serial = how.serial.map(|serial| Serial { number: serial.number + 1, baseline: None });
        Ok(changes)
    }

    pub(in crate::document) fn write_located(
        &mut self,
        mut located: Located,
        edit: &SavedEdit,
        how: Rewrite,
    ) -> Result<Vec<LocalChange>, EditError> {
        let message = edit.message(how);
        let mut settled = Vec::new();
        // A resolution writes its value again. The preparation of an erasure has chosen no value, and must alter none.
        if edit.annotation().message() == Some(SETTLED_MESSAGE) && !located.resolved.is_empty() {
            located.resolved.clear();
            settled = self.settle(&[], &mut { how })?;
        }
        let mut changes = Vec::new();
        let commit = Commit { actor: how.actor, time_seconds: how.time_seconds, message: Some(&message) };
        let outcome = self.write_changes(located, commit, &mut changes);
        changes.splice(..0, settled);
        outcome.inspect_err(|_| self.roll_back(&hashes(&changes)))?;
        Ok(changes)
    }

    fn write_changes(
        &mut self,
        located: Located,
        commit: Commit<'_>,
        changes: &mut Vec<LocalChange>,
    ) -> Result<(), EditError> {
        for pointer in located.resolved {
            changes.extend(self.edit(commit, &Edit::Resolve { pointer, value: None })?.changes);
        }
        if !located.parents.is_empty() {
            // In a change of their own, they merge with the equal ones that other nodes create.
            let steps = located.parents.into_iter().map(|(pointer, value)| Step::Replace { pointer, value });
            changes.extend(
                self.run(commit, &Script { steps: steps.collect(), intent: Intent::Set, mark: None })?
                    .changes,
            );
        }
        let edited = match located.write {
            Write::Script(script) => self.run(commit, &script)?,
            Write::Restore(value) => return self.write_restored(commit, value, changes),
            Write::Delete => self.edit(commit, &Edit::Remove)?,
            Write::Nothing if !changes.is_empty() => return Ok(()),
            Write::Nothing if self.exists() => self.run(commit, &Script::default())?,
            // An empty change alone would create the document. So it carries the message, and a deletion follows it.
            Write::Nothing => {
                changes.push(self.commit_empty(Commit {
                    message: carrier_message(commit.message).as_deref(),
                    ..commit
                })?);
                let serial = Serial::of(commit.message).map(|serial| format!("{PENDING_INTENT} {serial}"));
                self.edit(Commit { message: serial.as_deref(), ..commit }, &Edit::Remove)?
            }
        };
        changes.extend(edited.changes);
        Ok(())
    }

    /// Brings back the fields that a deletion left in place, and writes them again, so that a concurrent creation of the
    /// document cannot remove them. If they exceed one change, only counters are written again.
    fn write_restored(
        &mut self,
        commit: Commit<'_>,
        value: Json,
        changes: &mut Vec<LocalChange>,
    ) -> Result<(), EditError> {
        let Json::Map(members) = &value else { return Err(EditError::RootNotObject) };
        let replace = |(name, value): (&String, &Json)| Step::Replace {
            pointer: Pointer::root().child(name),
            value: value.clone(),
        };
        let mut steps = Vec::from_iter(
            members.iter().filter(|(_, value)| matches!(value, Json::Counter(_))).map(replace),
        );
        // A deletion usually leaves the fields in place, so an empty change after it shows them again.
        if self.is_deleted(None) && steps.len() < members.len() {
            changes.push(
                self.commit_empty(Commit {
                    message: with_intent(commit.message, "~op").as_deref(),
                    ..commit
                })?,
            );
            let is_whole = self.read(None, None)? == value;
            if is_whole {
                let script = Script {
                    steps: members.iter().map(replace).collect(),
                    intent: Intent::Set,
                    mark: Some(Mark::Restore),
                };
                match self.run(commit, &script) {
                    Err(EditError::TooLarge | EditError::Exhausted) if !self.damaged => {}
                    edited => {
                        changes.extend(edited?.changes);
                        return Ok(());
                    }
                }
            }
            if steps.is_empty() && is_whole {
                return Ok(());
            }
        }
        steps.push(Step::Edit(Edit::Put { value, base: None }));
        changes.extend(self.run(commit, &Script { steps, intent: Intent::Set, mark: None })?.changes);
        Ok(())
    }
}

impl Located {
    pub(in crate::document) fn writes(&self) -> bool {
        !matches!(self.write, Write::Nothing)
    }

    /// The list elements and texts that it inserts.
    pub(in crate::document) fn insertions(&self) -> Vec<&Json> {
        let Write::Script(script) = &self.write else { return Vec::new() };
        let inserted = script.steps.iter().flat_map(|step| match step {
            Step::Splice { inserted: Json::List(items), .. } => items.as_slice(),
            Step::Splice { inserted: inserted @ Json::Text(text), .. } if !text.is_empty() => {
                std::slice::from_ref(inserted)
            }
            _ => &[],
        });
        inserted.collect()
    }

    /// The counter and the amount, if it does nothing but increment one.
    pub(in crate::document) fn increment(&self) -> Option<(&Pointer, i64)> {
        let Write::Script(script) = &self.write else { return None };
        let [Step::Edit(Edit::Increment { pointer, by })] = script.steps.as_slice() else { return None };
        Some((pointer, *by))
    }

    /// Makes its insertions count once beside equal ones.
    pub(in crate::document) fn make_declarative(&mut self) {
        if let Write::Script(script) = &mut self.write {
            script.intent = Intent::Set;
        }
    }

    pub(in crate::document) fn restores(&self) -> bool {
        matches!(self.write, Write::Restore(_))
    }
}
