//! Scripts: several writes in one change, used to reapply or undo an earlier edit.
//!
//! The change is made even if the writes have no effect, so that other nodes learn that the edit is done.

use std::ops::Range;

use super::{Commit, Edit, EditError, Edited, Form, steps};
use crate::document::pointer::list_position;
use crate::document::read::Node;
use crate::document::tag::{Intent, Mark};
use crate::document::write::{Slot, Writer};
use crate::document::{Document, Json, Pointer};

#[derive(Default)]
pub(in crate::document) struct Script {
    pub(in crate::document) steps: Vec<Step>,
    pub(in crate::document) intent: Intent,
    pub(in crate::document) mark: Option<Mark>,
}

/// One write. Its positions must be valid after the earlier steps.
pub(in crate::document) enum Step {
    Edit(Edit),
    /// Writes a whole value, without comparing it with the present one.
    Replace {
        pointer: Pointer,
        value: Json,
    },
    /// Replaces part of a list or text with another list or text.
    Splice {
        pointer: Pointer,
        range: Range<usize>,
        inserted: Json,
    },
}

impl Document {
    pub(in crate::document) fn run(
        &mut self,
        commit: Commit<'_>,
        script: &Script,
    ) -> Result<Edited, EditError> {
        self.make(commit, (&script.outline(), Some(script)), Form::Current)
    }

    /// Records a change that writes nothing. A deleted document stays so.
    pub(crate) fn renew(&mut self, commit: Commit<'_>) -> Result<Edited, EditError> {
        if !self.exists() {
            return Ok(Edited::default());
        }
        self.run(commit, &Script { intent: Intent::Set, ..Script::default() })
    }
}

impl Script {
    /// An edit that reaches every place that the script does.
    fn outline(&self) -> Edit {
        match self.steps.as_slice() {
            [Step::Edit(edit)] => edit.clone(),
            [Step::Replace { pointer, .. }] => Edit::Set { pointer: pointer.clone(), value: Json::Null },
            [Step::Splice { pointer, .. }] => Edit::Unset { pointer: pointer.child("0") },
            _ => Edit::Put { value: Json::Map(Default::default()), base: None },
        }
    }

    /// Returns true if an increment created its counter.
    pub(super) fn write(&self, writer: &mut Writer<'_, '_>) -> Result<bool, EditError> {
        writer.tag.intent = self.intent;
        writer.tag.mark = self.mark;
        let mut created = false;
        for step in &self.steps {
            match step {
                Step::Edit(edit) => created |= steps::write(writer, edit)?,
                Step::Replace { pointer, value } => replace(writer, pointer, value)?,
                Step::Splice { pointer, range, inserted } => {
                    splice(writer, pointer, range.clone(), inserted)?
                }
            }
        }
        Ok(created)
    }
}

fn replace(writer: &mut Writer<'_, '_>, pointer: &Pointer, value: &Json) -> Result<(), EditError> {
    let (parent, step) = pointer.split_last().ok_or(EditError::RootNotObject)?;
    let slot = match (writer.find_for_write(&parent)?, list_position(step)) {
        (Some(Node::Map(maps)), _) => Slot::Member { maps, key: step.to_owned() },
        (Some(Node::List(lists)), Some(position)) => Slot::Element { lists, position },
        _ => return Err(EditError::MissingParent(parent)),
    };
    Ok(writer.replace(&slot, value)?)
}

fn splice(
    writer: &mut Writer<'_, '_>,
    pointer: &Pointer,
    range: Range<usize>,
    inserted: &Json,
) -> Result<(), EditError> {
    match (writer.find_for_write(pointer)?, inserted) {
        (Some(Node::Text(texts)), Json::Text(text)) => writer.replace_text(&texts, range, text)?,
        (Some(Node::List(lists)), Json::List(items)) => {
            writer.remove_elements(&lists, range.clone())?;
            writer.insert_all(&lists, range.start, items)?;
        }
        _ => return Err(EditError::NotFound(pointer.clone())),
    }
    Ok(())
}
