//! Computes the difference between an input value and the document that it would replace, for `import` and `apply`.

use serde_json::{Value, json};
use starling_api::past::{Difference, PatchOp};
use starling_api::undo::{DocumentDiff, Effect};
use starling_crdt::document::{Json, compare};

/// `current` is `None` if the document does not exist. Values are compared as a node would store them.
pub(crate) fn document(name: &str, current: Option<&Value>, wanted: &Value) -> Result<DocumentDiff, String> {
    let stored = |value: &Value| Json::parse(value.to_string()).map_err(|error| error.to_string());
    let shown = |value: Option<Json>| {
        value
            .map(|value| starling_api::internal::json::parse(&value.to_text()))
            .transpose()
            .map_err(|error| error.to_string())
    };
    let mut diff = DocumentDiff::default();
    for found in compare(&stored(current.unwrap_or(&json!({})))?, &stored(wanted)?) {
        let op = match (&found.before, &found.after) {
            (None, _) => PatchOp::Add,
            (_, None) => PatchOp::Remove,
            _ => PatchOp::Replace,
        };
        let path = found.pointer.to_string();
        let value = shown(found.after)?;
        let before = shown(found.before)?;
        diff.patch.push(Difference { op, path, value, before });
    }
    diff.doc = name.to_owned();
    diff.effect = match current {
        None => Effect::Created,
        Some(_) if diff.patch.is_empty() => Effect::Unchanged,
        Some(_) => Effect::Changed,
    };
    Ok(diff)
}
