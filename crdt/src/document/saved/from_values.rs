//! Makes a saved edit from values alone, without the operations of a change. The input is a whole document, or the two
//! versions in which release 0.3.0 stored an edit.

use super::{Action, Body, Key, Matching, Rewrite, SavedEdit, Seen, Set, Target, Value};
use crate::base::id::ChangeHash;
use crate::document::origin::EditId;
use crate::document::tag::{Intent, Tag};
use crate::document::{Annotation, Commit, Document, Edit, Json, Pointer};

const UNKNOWN: Seen = Seen { value: None, writers: None };

impl SavedEdit {
    fn of_body(change: ChangeHash, body: Body) -> Self {
        Self {
            id: EditId::of(change),
            originals: vec![change],
            annotation: None,
            intent: Intent::Set,
            target: Target::Existing,
            body,
            resolutions: None,
        }
    }

    /// An edit without effect, whose change only names these hashes as its originals. `None` if there are none.
    pub(crate) fn naming(hashes: &[ChangeHash]) -> Option<Self> {
        Some(Self {
            originals: hashes.to_vec(),
            ..Self::of_body(*hashes.first()?, Body::Operations(Vec::new()))
        })
    }

    /// The edit that gives a document this value, or else deletes it.
    pub(crate) fn whole(change: ChangeHash, value: Option<Json>) -> Self {
        Self::of_body(change, value.map_or(Body::Delete(UNKNOWN), |value| Body::Restore(Value(value))))
    }

    /// Converts the changed fields before and after an edit with this merge tag. In `from`, only counters, lists and
    /// texts have their real values.
    pub(crate) fn between(change: ChangeHash, [from, to]: [Json; 2], tag: &str) -> Option<Self> {
        let commit = Commit { actor: Rewrite::TRIAL.actor, time_seconds: 0, message: None };
        let intent = Tag::parse(Some(tag)).intent;
        let mut document = Document::new();
        let first =
            document.edit(commit, &Edit::Put { value: from, base: None }).ok()?.changes.pop()?.chunk.hash;
        let commit = Commit { message: (intent != Intent::Set).then_some(tag), ..commit };
        let mut body = match document.edit(commit, &Edit::Put { value: to, base: None }).ok()?.changes.pop() {
            Some(made) => document.save(&made.chunk, &Annotation::default(), Matching::Values).ok()?.body,
            None => Body::Operations(Vec::new()),
        };
        let Body::Operations(operations) = &mut body else { return None };
        for operation in operations {
            let is_in_list = operation.keys().any(|key| matches!(key, Key::Element(_)));
            match (document.read(Some(&operation.pointer()), Some(&[first])), &mut operation.action) {
                (Ok(Json::Counter(old)), Action::Set(Set { value: Value(Json::Counter(new)), .. })) => {
                    if intent != Intent::Explicit {
                        continue;
                    }
                    operation.action = Action::Increment(new.checked_sub(old)?);
                }
                (_, Action::Set(Set { replaced: Some(seen), .. }) | Action::Remove(seen)) if !is_in_list => {
                    *seen = UNKNOWN
                }
                _ => {}
            }
        }
        Some(Self { intent, ..Self::of_body(change, body) })
    }

    /// A deletion with this edit's ID and annotation.
    pub(crate) fn into_deletion(self) -> Self {
        Self { body: Body::Delete(UNKNOWN), ..self }
    }

    /// Marks the edit as the one that created its document.
    pub(crate) fn creating(self) -> Self {
        Self { target: Target::New, ..self }
    }

    /// The edit that restores a document with the value that this edit gives `before`.
    pub(crate) fn restoring(self, before: Json) -> Option<Self> {
        let commit = Commit { actor: Rewrite::TRIAL.actor, time_seconds: 0, message: None };
        let mut document = Document::new();
        document.edit(commit, &Edit::Put { value: before, base: None }).ok()?;
        document.write_saved(&self, super::OnClash::Overwrite, &mut { Rewrite::TRIAL }).ok()?;
        Some(Self { body: Body::Restore(Value(document.read(Some(&Pointer::root()), None).ok()?)), ..self })
    }
}
