//! Edit dispatch: locates the target of each kind of edit and writes it through [`Writer`].

use std::collections::BTreeMap;
use std::ops::Range;

use automerge::transaction::Transactable;

use super::{Edit, EditError, patch, resolve};
use crate::document::json::Json;
use crate::document::pointer::{Pointer, list_position};
use crate::document::read::Node;
use crate::document::record::list_around_unnamed_record;
use crate::document::tag::Intent;
use crate::document::write::{Slot, Writer};

/// Writes the edit. Returns true if an increment created its counter.
pub(super) fn write(writer: &mut Writer<'_, '_>, edit: &Edit) -> Result<bool, EditError> {
    match edit {
        Edit::Put { value: Json::Map(members), .. } => {
            writer.change_root(members)?;
            Ok(false)
        }
        Edit::Put { .. } => Err(EditError::RootNotObject),
        Edit::Set { pointer, value } => {
            if writer.wins {
                check_record_ids(writer, pointer)?;
            }
            if writer.records_repeat && repeat(writer, pointer, value)? {
                return Ok(false);
            }
            ending_wins(writer, pointer, |writer| set(writer, pointer, value))
        }
        Edit::Unset { pointer } => unset(writer, pointer).map(|()| false),
        Edit::Insert { pointer, value } => insert(writer, pointer, value).map(|()| false),
        Edit::Splice { pointer, at, delete, insert } => {
            splice(writer, pointer, *at..at.saturating_add(*delete), insert).map(|()| false)
        }
        Edit::Merge { pointer, patch } => {
            ending_wins(writer, pointer, |writer| merge_patch(writer, pointer, patch))
        }
        Edit::Patch(patch) => patch::write(writer, patch).map(|()| false),
        Edit::Increment { pointer, by } => increment(writer, pointer, *by),
        Edit::Resolve { pointer, value } => resolve::write(writer, pointer, value.as_ref()).map(|()| false),
        // A revert is translated to a put or deletion before the transaction begins.
        Edit::Revert { .. } => Err(EditError::Crash),
        // The caller has already cleared the root if necessary.
        Edit::Remove => Ok(false),
    }
}

/// Writes a field again if it shows `value`, with the priority that it has. Returns false if it shows anything else.
fn repeat(writer: &mut Writer<'_, '_>, pointer: &Pointer, value: &Json) -> Result<bool, EditError> {
    let Some((parent, key)) = pointer.split_last() else { return Ok(false) };
    let Some(Node::Map(maps)) = writer.find_for_write(&parent)? else { return Ok(false) };
    let shown = writer.view().member(&maps, key)?;
    let Some(shown) = shown.filter(|entry| matches!(&entry.node, Node::Scalar(shown) if shown == value))
    else {
        return Ok(false);
    };
    writer.keep_priority(&shown);
    writer.replace(&Slot::Member { maps, key: key.to_owned() }, value)?;
    Ok(true)
}

/// Refuses a field below a list record without an ID. A concurrent put replaces such a record, so no value in it can win.
fn check_record_ids(writer: &Writer<'_, '_>, pointer: &Pointer) -> Result<(), EditError> {
    let view = writer.view();
    let Some((parent, _)) = pointer.split_last() else { return Ok(()) };
    let mut node = view.root().node;
    let mut outermost = None;
    for (depth, step) in parent.steps().iter().enumerate() {
        let Some(entry) = view.child(&node, step)? else { return Ok(()) };
        if outermost.is_none() && matches!(node, Node::List(_)) {
            outermost = Some((depth, node));
        }
        node = entry.node;
    }
    // `set` has its own errors for a parent that is missing or is no map.
    let (Some((depth, list)), Node::Map(_)) = (outermost, node) else { return Ok(()) };
    let (above, below) = pointer.steps().split_at(depth);
    if list_around_unnamed_record(&view.json(&list)?, &Pointer::from_iter(below.iter().cloned())).is_some() {
        return Err(EditError::WinInUnnamedRecord(Pointer::from_iter(above.iter().cloned())));
    }
    Ok(())
}

/// Makes a declarative write. If it changes a list that `set --wins` wrote, that is then replaced by an ordinary one.
fn ending_wins(
    writer: &mut Writer<'_, '_>,
    pointer: &Pointer,
    write: impl FnOnce(&mut Writer<'_, '_>) -> Result<(), EditError>,
) -> Result<bool, EditError> {
    let list = match pointer.split_last() {
        Some((parent, step)) if step != "-" && !writer.wins => winning_list(writer, &parent)?,
        _ => None,
    };
    let before = writer.tx.pending_ops();
    write(writer)?;
    if let Some((slot, list)) = list.filter(|_| writer.tx.pending_ops() > before) {
        let value = writer.view().json(&list)?;
        writer.replace(&slot, &value)?;
    }
    Ok(false)
}

/// The outermost list at or above `pointer` that `set --wins` wrote.
fn winning_list(writer: &Writer<'_, '_>, pointer: &Pointer) -> Result<Option<(Slot, Node)>, EditError> {
    let view = writer.view();
    let mut node = view.root().node;
    for step in pointer.steps() {
        let Some(entry) = view.child(&node, step)? else { break };
        if let (Node::Map(maps), Node::List(_), true) = (node, &entry.node, writer.is_winner(&entry)) {
            return Ok(Some((Slot::Member { maps, key: step.clone() }, entry.node)));
        }
        node = entry.node;
    }
    Ok(None)
}

pub(super) fn set(writer: &mut Writer<'_, '_>, pointer: &Pointer, value: &Json) -> Result<(), EditError> {
    let Some((parent, step)) = pointer.split_last() else {
        let Json::Map(members) = value else {
            return Err(EditError::RootNotObject);
        };
        return Ok(writer.change_root(members)?);
    };
    match container(writer, &parent)? {
        Node::Map(maps) => {
            let current = writer.view().member(&maps, step)?;
            let slot = Slot::Member { maps, key: step.to_owned() };
            Ok(writer.change(&slot, current.as_ref(), current.as_ref(), value)?)
        }
        Node::List(_) if writer.wins => Err(EditError::NoPosition(pointer.clone())),
        Node::List(list) => match list_target(writer.view().length(&list)?, step) {
            Some(ListTarget::End(position)) => {
                // Equal concurrent sets count once, but each append must count. `Add` tells the merge rules so.
                if step == "-" {
                    writer.tag.intent = Intent::Add;
                }
                Ok(writer.insert(&list, position, value)?)
            }
            Some(ListTarget::At(position)) => {
                let current = writer.view().element(&list, position)?.ok_or(EditError::Crash)?;
                Ok(writer.set_element(&list, position, &current, value)?)
            }
            None => Err(EditError::NoPosition(pointer.clone())),
        },
        Node::Scalar(_) | Node::Text(_) => Err(EditError::NotAContainer(parent)),
    }
}

fn increment(writer: &mut Writer<'_, '_>, pointer: &Pointer, by: i64) -> Result<bool, EditError> {
    let Some((parent, step)) = pointer.split_last() else {
        return Err(EditError::NotACounter(Pointer::root()));
    };
    let (slot, current) = match container(writer, &parent)? {
        Node::Map(maps) => {
            let current = writer.view().member(&maps, step)?;
            (Slot::Member { maps, key: step.to_owned() }, current)
        }
        Node::List(list) => match list_target(writer.view().length(&list)?, step) {
            Some(ListTarget::End(position)) => {
                writer.insert(&list, position, &Json::Counter(by))?;
                return Ok(true);
            }
            Some(ListTarget::At(position)) => {
                let current = writer.view().element(&list, position)?;
                (Slot::Element { lists: list, position }, current)
            }
            None => return Err(EditError::NoPosition(pointer.clone())),
        },
        Node::Scalar(_) | Node::Text(_) => return Err(EditError::NotAContainer(parent)),
    };
    match current {
        Some(current) if matches!(current.node, Node::Scalar(Json::Counter(_))) => {
            writer.increment(&slot, &current, by)?;
            Ok(false)
        }
        Some(_) => Err(EditError::NotACounter(pointer.clone())),
        None => {
            writer.replace(&slot, &Json::Counter(by))?;
            Ok(true)
        }
    }
}

pub(super) fn unset(writer: &mut Writer<'_, '_>, pointer: &Pointer) -> Result<(), EditError> {
    let Some((parent, step)) = pointer.split_last() else {
        return Err(EditError::RootNotObject);
    };
    match container(writer, &parent)? {
        Node::Map(maps) if writer.view().member(&maps, step)?.is_some() => {
            Ok(writer.remove_member(&maps, step)?)
        }
        Node::List(list) => match list_target(writer.view().length(&list)?, step) {
            Some(ListTarget::At(position)) => Ok(writer.remove_elements(&list, position..position + 1)?),
            _ => Err(EditError::NotFound(pointer.clone())),
        },
        Node::Map(_) | Node::Scalar(_) | Node::Text(_) => Err(EditError::NotFound(pointer.clone())),
    }
}

pub(super) fn insert(writer: &mut Writer<'_, '_>, pointer: &Pointer, value: &Json) -> Result<(), EditError> {
    let Some((parent, step)) = pointer.split_last() else {
        return Err(EditError::NotAList(pointer.clone()));
    };
    let Node::List(list) = container(writer, &parent)? else {
        return Err(EditError::NotAList(parent));
    };
    let position = match list_position(step) {
        Some(position) if writer.view().has_at_least(&list, position)? => position,
        _ if step == "-" => writer.view().length(&list)?,
        _ => return Err(EditError::NoPosition(pointer.clone())),
    };
    Ok(writer.insert(&list, position, value)?)
}

fn splice(
    writer: &mut Writer<'_, '_>,
    pointer: &Pointer,
    gone: Range<usize>,
    insert: &str,
) -> Result<(), EditError> {
    let text = match writer.find_for_write(pointer)? {
        Some(Node::Text(text)) => text,
        Some(_) => return Err(EditError::NotAText(pointer.clone())),
        None => return Err(EditError::NotFound(pointer.clone())),
    };
    let length = writer.view().length(&text)?;
    if gone.end > length {
        return Err(EditError::TextTooShort { pointer: pointer.clone(), length });
    }
    Ok(writer.replace_text(&text, gone, insert)?)
}

fn merge_patch(writer: &mut Writer<'_, '_>, pointer: &Pointer, patch: &Json) -> Result<(), EditError> {
    let view = writer.view();
    let found = view.find(pointer.steps())?.map(|entry| entry.node);
    let parent = pointer.split_last().map(|(parent, _)| view.find(parent.steps())).transpose()?.flatten();
    // The whole value of an element decides whether it is still the same record.
    let is_element = parent.is_some_and(|parent| matches!(parent.node, Node::List(_)));
    if let (Some(Node::Map(maps)), Json::Map(changes), false) = (&found, patch, is_element) {
        writer.find_for_write(pointer)?;
        return Ok(writer.patch_map(maps, changes)?);
    }
    let present = found.map(|node| view.json(&node)).transpose()?;
    set(writer, pointer, &patched(present, patch))
}

/// MergePatch of RFC 7396, section 2. Recursion is bounded by the depth of the patch.
pub(in crate::document) fn patched(present: Option<Json>, patch: &Json) -> Json {
    let Json::Map(changes) = patch else {
        return patch.clone();
    };
    let mut members = match present {
        Some(Json::Map(members)) => members,
        _ => BTreeMap::new(),
    };
    for (key, change) in changes {
        let before = members.remove(key);
        if !matches!(change, Json::Null) {
            members.insert(key.clone(), patched(before, change));
        }
    }
    Json::Map(members)
}

/// Looks up the parent of an edit's target.
fn container(writer: &mut Writer<'_, '_>, parent: &Pointer) -> Result<Node, EditError> {
    writer.find_for_write(parent)?.ok_or_else(|| EditError::MissingParent(parent.clone()))
}

/// Target of a pointer step in a list.
enum ListTarget {
    /// An existing element.
    At(usize),
    /// The position after the last element.
    End(usize),
}

fn list_target(length: usize, step: &str) -> Option<ListTarget> {
    if step == "-" {
        return Some(ListTarget::End(length));
    }
    let position = list_position(step)?;
    match position.cmp(&length) {
        std::cmp::Ordering::Less => Some(ListTarget::At(position)),
        std::cmp::Ordering::Equal => Some(ListTarget::End(length)),
        std::cmp::Ordering::Greater => None,
    }
}
