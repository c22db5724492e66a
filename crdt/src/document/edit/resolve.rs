//! Conflict resolution: writes the chosen value, and marks everything that `conflicts` lists at the pointer as
//! resolved.
//!
//! Overwriting resolves a conflict between concurrent values. Other conflicts, such as an edit inside a removed record,
//! have no value to overwrite. They are resolved by a settlement (see `tag`).
//!
//! | Conflict at the pointer | Resolution |
//! | --- | --- |
//! | Concurrent changes each left a map with a different only key | `Settlement::Sequence` for each change |
//! | The document was deleted concurrently with an edit (root only) | `Settlement::Document`, which keeps it |
//! | A removed or replaced value has lost edits | `Settlement::Discard` for each such value |
//! | The visible value hides concurrent values, or a concurrent removal of its field | The value is written again |
//! | The same, and a value of `set --wins` is kept | It is written again with its priority |
//! | The same, for a map or list with such a value inside | That value is written again, and the rivals are marked as dead |
//! | Concurrent edits of a list or text clash | `Settlement::Sequence`, or a rewrite if the work limit was hit |
//! | None, but every read of a text replays an earlier merge | The text is written anew |
//! | The same for a list, with no conflict or value of `set --wins` below it | The list is written anew |

use super::steps::set;
use super::{Cost, EditError};
use crate::document::conflicts::{DeletionConflict, has_conflict, hidden};
use crate::document::json::Json;
use crate::document::pointer::{Pointer, list_position};
use crate::document::read::{Entry, Node};
use crate::document::tag::{Mark, Settlement};
use crate::document::write::{Slot, Writer};

/// Characters, including removed ones, from which replaying a merged text costs more than the rest of a write.
const SLOW_TEXT_CHARS_MIN: usize = 1_024;
/// The same for the elements of a list.
const SLOW_LIST_ELEMENTS_MIN: usize = 256;

/// Resolves the conflicts at `pointer`. A `value` of `None` keeps what is shown there, so a removed value stays
/// removed. With `None`, it is an error if the pointer has neither a value nor lost edits.
pub(super) fn write(
    writer: &mut Writer<'_, '_>,
    pointer: &Pointer,
    value: Option<&Json>,
) -> Result<(), EditError> {
    let scope = writer.scope;
    if let Some(Node::Map(maps)) = writer.view().find(pointer.steps())?.map(|entry| entry.node) {
        writer.view().rival_keys(&maps)?.iter().for_each(|change| writer.settle(change.settlement(scope)));
    }
    let Some((parent, step)) = pointer.split_last() else {
        if DeletionConflict::find(scope).is_some() {
            writer.settle(Settlement::Document);
        }
        return value.map_or(Ok(()), |value| set(writer, pointer, value));
    };
    let missing = || EditError::NotFound(pointer.clone());
    let holder = writer.find_for_write(&parent)?;
    let view = writer.view();
    let (slot, (entry, lost)) = match (&holder, list_position(step)) {
        (Some(Node::Map(maps)), _) => {
            let found =
                view.merge_with_lost_edits(&view.places(maps, step), view.live_member(maps, step)?)?;
            (Slot::Member { maps: maps.clone(), key: step.to_owned() }, found)
        }
        (Some(list @ Node::List(lists)), Some(position)) => {
            let lost = view.sequence_conflicts(list, false)?.lost.remove(&position).unwrap_or_default();
            (Slot::Element { lists: lists.clone(), position }, (view.element(lists, position)?, lost))
        }
        _ => return set(writer, pointer, value.ok_or_else(missing)?),
    };
    for lost in &lost {
        writer.settle(Settlement::Discard(scope.short_id(lost.value)));
    }
    if let Some(entry) = &entry {
        let view = writer.view();
        // Rewrite the value if it hides concurrent ones, or is a conflicted list or text whose search for copies hit
        // the work limit. Any other conflicted list or text only needs a settlement.
        let is_disputed = !view.sequence_conflicts(&entry.node, true)?.alternatives.is_empty();
        let is_partial =
            is_disputed && view.layout(entry.node.objects())?.is_some_and(|layout| layout.is_partial);
        let places = match &slot {
            Slot::Member { maps, key } => view.places(maps, key),
            Slot::Element { .. } => Vec::new(),
        };
        let removals = scope.lost_removals(&places, entry);
        let shown = view.json(&entry.node)?;
        let is_kept = value.is_none_or(|value| *value == shown);
        let is_slow = match &entry.node {
            Node::Text(texts) if writer.may_compact && scope.may_have_copies(texts) => {
                let all = view.full_layout(texts, false)?.elements.len();
                // A rewrite conflicts with every concurrent edit, so settling a dispute does it only for a large gain.
                all >= SLOW_TEXT_CHARS_MIN && (!is_disputed || all > 2 * view.length(texts)?)
            }
            // A bulk write may resolve a conflict that has ended since it was listed.
            Node::List(lists) if writer.may_compact && !writer.is_bulk && scope.may_have_copies(lists) => {
                is_kept
                    && lost.is_empty()
                    && removals.is_empty()
                    && view.full_layout(lists, false)?.elements.len() >= SLOW_LIST_ELEMENTS_MIN
                    && Cost::of(&shown).fits()
                    && !has_conflict(&view, entry)?
                    && !view.has_winning_value(entry)?
            }
            _ => false,
        };

        if is_partial || is_slow || !removals.is_empty() || !hidden(&view, entry)?.is_empty() {
            if is_partial || !is_kept || !view.has_winning_value(entry)? {
                return Ok(writer.replace(&slot, value.unwrap_or(&shown))?);
            }
            if rewrite_winner(writer, &slot, entry)? {
                return Ok(());
            }
            let rivals = entry.rivals.iter().flat_map(|(rival, id)| rival.objects().iter().chain([id]));
            let marks =
                rivals.filter_map(|id| scope.op(id)).flat_map(|op| Settlement::mark(scope.short_id(op)));
            marks.for_each(|settlement| writer.settle(settlement));
            let removals = removals.iter().flat_map(|removal| scope.removal_settlements(&places, *removal));
            removals.for_each(|discard| writer.settle(discard));
        }
        if let Some(maker) = scope.op(&entry.id).filter(|_| is_disputed) {
            writer.settle(Settlement::Sequence(scope.short_id(maker)));
            writer.tag.mark = Some(if is_kept { Mark::Keep } else { Mark::Choose });
            // Otherwise the next concurrent edits would each delete the hidden characters, and so clash.
            if is_kept && let Node::Text(texts) = &entry.node {
                writer.remove_losers(texts)?;
            }
        }
    }
    match value {
        Some(value) => set(writer, pointer, value),
        None if entry.is_none() && lost.is_empty() => Err(missing()),
        None => Ok(()),
    }
}

/// Writes a winning value again with its priority, so that a concurrent write cannot replace it unnoticed. Returns true
/// if that is the whole entry. Of a map it writes one field, because the others may have other priorities.
///
/// Recursion is bounded by the document depth limit.
fn rewrite_winner(writer: &mut Writer<'_, '_>, slot: &Slot, entry: &Entry) -> Result<bool, EditError> {
    let view = writer.view();
    let children = match &entry.node {
        Node::Map(maps) => {
            let field = |(key, child)| (Slot::Member { maps: maps.clone(), key }, child);
            view.members(maps)?.into_iter().map(field).collect()
        }
        Node::List(lists) if !writer.is_winner(entry) => {
            let element = |(position, child)| (Slot::Element { lists: lists.clone(), position }, child);
            view.elements(lists)?.into_iter().enumerate().map(element).collect()
        }
        Node::List(_) | Node::Text(_) | Node::Scalar(_) => Vec::new(),
    };
    if children.is_empty() {
        let value = view.json(&entry.node)?;
        writer.keep_priority(entry);
        writer.replace(slot, &value)?;
        return Ok(true);
    }
    // A write would end the conflicts inside a value.
    let mut best = None;
    for (slot, child) in children {
        let wins = view.has_winning_value(&child)?;
        if (wins || best.is_none()) && !has_conflict(&view, &child)? {
            best = Some((slot, child));
            if wins {
                break;
            }
        }
    }
    if let Some((slot, child)) = best {
        rewrite_winner(writer, &slot, &child)?;
    }
    Ok(false)
}
