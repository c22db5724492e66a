//! The commands that end a conflict, one for each of its values.

use std::io;

use serde_json::{Value, json};
use starling_api::command::{Suggestion, suggest};
use starling_api::past::DocumentConflict;
use starling_api::space::{Role, Space};

use crate::output::{Colour, Output};

/// Most conflicts whose commands are printed.
pub(super) const CONFLICTS_MAX: usize = 3;

/// A longer value would flood the screen.
const VALUE_BYTES_MAX: usize = 1_000;

/// Prints the commands for the `first` of `total` conflicts.
pub(super) fn print(
    first: &[DocumentConflict],
    total: usize,
    space: Option<&Space>,
    out: &mut Output,
) -> io::Result<()> {
    let may_write = |doc: &str| {
        space.is_none_or(|space| {
            space.role > Some(Role::Reader) && doc.starts_with(space.prefix.as_deref().unwrap_or_default())
        })
    };
    out.line("")?;
    if total > first.len() {
        out.sentence(&format!("the first {} of {total} conflicts; name a document for others", first.len()))?;
    }
    for DocumentConflict { doc, conflict } in first {
        let place = if may_write(doc) { "" } else { ", on a node that may write it" };
        out.sentence(&format!(
            "to resolve {}, run one of these{place}:",
            format!("{doc} {}", conflict.pointer).trim_end()
        ))?;
        for choice in &conflict.values {
            let author = choice.author_name.clone().unwrap_or_else(|| out.id(&choice.author));
            let what = if choice.value.is_some() { "value" } else { "deletion" };
            let (command, remark) = keeping(doc, &conflict.pointer, choice.value.as_ref(), choice.shown);
            out.prose(
                (None, "  "),
                (Some(Colour::Dim), &format!("to keep the {what} by {author}{remark}:")),
            )?;
            out.next("    ", &crate::suggest::command(command))?;
        }
    }
    Ok(())
}

/// The command that keeps a value, and what must be done before it.
fn keeping(doc: &str, pointer: &str, value: Option<&Value>, is_shown: bool) -> (Suggestion, &'static str) {
    let resolve = suggest("resolve").operand(doc).operand(pointer);
    let is_long = value.is_some_and(|value| value.to_string().len() > VALUE_BYTES_MAX);
    let command = match value {
        // An object or list is kept as it is, because writing its value again would replace it.
        None | Some(Value::Object(_) | Value::Array(_)) if is_shown => resolve,
        _ if is_long && is_shown => resolve,
        _ if is_long => return (resolve.operand("@FILE"), ", copy it from --output json to FILE"),
        Some(value) => resolve.operand(value),
        None if pointer.is_empty() => suggest("rm").operand(doc),
        None => suggest("patch").operand(doc).operand(json!([{ "op": "remove", "path": pointer }])),
    };
    (command, "")
}
