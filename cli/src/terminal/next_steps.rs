//! The commands that end a conflict, one for each of its values.

use std::io;

use serde_json::{Value, json};
use starling_api::command::{Suggestion, suggest};
use starling_api::past::DocumentConflict;
use starling_api::space::{Role, Space};

use crate::terminal::args::Global;
use crate::terminal::output::{Colour, Output};
use crate::terminal::suggest::NodeOptions;

/// Most conflicts whose commands are printed.
const CONFLICTS_MAX: usize = 3;

/// A longer value or pointer would flood the screen.
const OPERAND_BYTES_MAX: usize = 1_000;

/// Adds a conflict to the first few, which get commands.
pub(crate) fn select(first: &mut Vec<DocumentConflict>, next: DocumentConflict) {
    if first.len() < CONFLICTS_MAX && is_independent(&*first, &next) {
        first.push(next);
    }
}

/// Returns true if a conflict can get commands beside those that are `offered`: resolving one must not change what the
/// pointer of another means.
pub(crate) fn is_independent<'a>(
    offered: impl IntoIterator<Item = &'a DocumentConflict>,
    next: &DocumentConflict,
) -> bool {
    let can_shift = |a: &str, b: &str| {
        a.starts_with(&format!("{b}/")) || a.split('/').any(|part| part.parse::<usize>().is_ok())
    };
    let mut others =
        offered.into_iter().filter(|other| other.doc == next.doc).map(|other| &other.conflict.pointer);
    let pointer = &next.conflict.pointer;
    pointer.len() <= OPERAND_BYTES_MAX
        && !others.any(|other| can_shift(pointer, other) || can_shift(other, pointer))
}

/// Prints the commands for the `first` of `total` conflicts.
pub(crate) fn print(
    global: &Global,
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
    out.stop_naming_the_space();
    out.line("")?;
    if total > first.len() {
        out.sentence(&format!(
            "commands for {} of {total} conflicts; list the others again afterwards",
            first.len()
        ))?;
    }
    for DocumentConflict { doc, conflict } in first {
        let place = match &global.node {
            _ if !may_write(doc) => ", on a node that may write it",
            Some(node) if node.starts_with("http") => ", with a token that may write it",
            _ => "",
        };
        out.sentence(&format!("next: run one of these{place}"))?;
        for choice in &conflict.values {
            let author = choice.author_name.clone().unwrap_or_else(|| out.id(&choice.author));
            let what = if choice.value.is_some() { "value" } else { "deletion" };
            let (command, remark) = keeping(doc, &conflict.pointer, choice.value.as_ref(), choice.shown);
            out.prose(
                (None, "  "),
                (
                    Some(Colour::Dim),
                    &format!(
                        "to keep the {} {what} by {author}{remark}:",
                        if choice.shown { "shown" } else { "hidden" }
                    ),
                ),
            )?;
            let options = if may_write(doc) { NodeOptions::typed(global) } else { NodeOptions::default() };
            out.next("    ", &options.add_to(&crate::terminal::suggest::command(command)))?;
        }
    }
    Ok(())
}

/// The command that keeps a value, and what must be done before it.
pub(crate) fn keeping(
    doc: &str,
    pointer: &str,
    value: Option<&Value>,
    is_shown: bool,
) -> (Suggestion, &'static str) {
    let resolve = suggest("resolve").operand(doc).operand(pointer);
    let is_long = value.is_some_and(|value| value.to_string().len() > OPERAND_BYTES_MAX);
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

#[cfg(test)]
#[test]
fn a_position_in_a_list_gets_no_command_beside_another_conflict_of_its_document() {
    let mut first = Vec::new();
    for (doc, pointer) in [("a", "/l"), ("a", "/l/3"), ("a", "/n"), ("b", "/l/3"), ("c", "/n")] {
        select(
            &mut first,
            serde_json::from_value(json!({"doc": doc, "pointer": pointer, "values": []})).unwrap(),
        );
    }
    assert_eq!(
        Vec::from_iter(first.iter().map(|it| format!("{}{}", it.doc, it.conflict.pointer))),
        ["a/l", "a/n", "b/l/3"]
    );
}
