//! Human-readable descriptions of a saved edit, for `starling quarantine`: its operations, and the present values that
//! it conflicts with.

use super::{Action, Body, Hunk, Key, Operation, Rule, SavedEdit};
use crate::document::{Document, Pointer};

/// Places whose present values are described.
const CLASHES_MAX: usize = 8;

impl Operation {
    /// Its place in the author's version.
    pub(super) fn pointer(&self) -> Pointer {
        self.keys().fold(Pointer::root(), |pointer, key| match key {
            Key::Field(name) => pointer.child(name),
            Key::Element(span) => pointer.child(span.position.to_string()),
        })
    }

    fn describe(&self) -> Vec<String> {
        let pointer = self.pointer();
        match &self.action {
            Action::Set(set) => vec![format!("set {pointer} to {}", set.value.0.to_text())],
            Action::Remove(_) => vec![format!("remove at {pointer}")],
            Action::Increment(by) => vec![format!("add {by} to {pointer}")],
            Action::Splice(_, hunks) => hunks.iter().flat_map(|hunk| hunk.describe(&pointer)).collect(),
        }
    }
}

impl Hunk {
    fn describe(&self, pointer: &Pointer) -> Vec<String> {
        let count: usize = self.removed.iter().map(|span| usize::from(span.length)).sum();
        let mut parts = Vec::from_iter(
            (self.position..).zip(&self.seen).map(|(at, _)| format!("remove at {pointer}/{at}")),
        );
        parts.extend(self.items().iter().map(|item| format!("insert {} into {pointer}", item.to_text())));
        if let Some(text) = self.text() {
            parts.extend((count > 0).then(|| format!("erase {count} characters of {pointer}")));
            parts.extend(self.inserts().then(|| format!("insert {text:?} into {pointer}")));
        }
        parts
    }
}

impl SavedEdit {
    /// Lists the operations, in about `chars_max` characters at most.
    pub(crate) fn describe(&self, chars_max: usize) -> String {
        let text = match &self.body {
            Body::Delete(_) => "delete the document".to_owned(),
            Body::Restore(value) => format!("put {}", value.0.to_text()),
            Body::Operations(operations) => {
                let resolutions = self.resolutions.iter().flatten();
                let resolutions =
                    resolutions.map(|saved| format!("resolve the conflict at {:?}", saved.pointer));
                let parts =
                    Vec::from_iter(resolutions.chain(operations.iter().flat_map(Operation::describe)));
                if parts.is_empty() { "no values".to_owned() } else { parts.join("; ") }
            }
        };
        truncated(text, chars_max)
    }

    /// Gives the present values at the places where the edit clashes; `None` if there are none.
    pub(crate) fn describe_clashes(&self, document: &Document, chars_max: usize) -> Option<String> {
        let present = |pointer: &Pointer| match document.read(Some(pointer), None) {
            _ if !document.exists() => "the document is now deleted".to_owned(),
            Ok(value) if pointer.is_root() => format!("the document is now {}", value.to_text()),
            Ok(value) => format!("{pointer} is now {}", value.to_text()),
            Err(_) => format!("{pointer} is now absent"),
        };
        let clashes = Vec::from_iter(
            document.locate(self, Rule::Digests).ok()?.clashes.iter().take(CLASHES_MAX).map(present),
        );
        (!clashes.is_empty()).then(|| truncated(clashes.join(", "), chars_max))
    }
}

fn truncated(text: String, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{} (truncated)", &text[..end]),
        None => text,
    }
}
