//! Splits a document that is too large for one change into a sequence of writes (steps) that each fit.
//!
//! The plan depends only on the value, so a repeated request sends the same steps.

use serde_json::{Value, json};
use starling_api::document::BatchLine;
use starling_api::{Code, Problem};
use starling_crdt::base::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX, DOCUMENT_DEPTH_MAX, PATCH_STEPS_MAX};
use starling_crdt::document::check_edit;
use starling_crdt::document::{Edit, EditError, Json, Pointer, body};

use super::Size;

/// Limits of one step, with headroom for the encoding of each operation.
const STEP_OPERATIONS_MAX: usize = CHANGE_OPS_MAX as usize / 4;
const STEP_BYTES_MAX: usize = CHANGE_BYTES_MAX / 2;

/// Maximum size of a string and its key: one change minus its header. A string cannot be split.
const SCALAR_BYTES_MAX: usize = CHANGE_BYTES_MAX - 160;

/// Largest request body that a node reads: one change and its envelope.
pub(crate) const BODY_BYTES_MAX: usize = CHANGE_BYTES_MAX + 64 * 1024;

/// One write.
#[derive(Debug)]
pub(crate) enum Step {
    /// Replaces the document with this JSON.
    Put(String),
    /// A JSON Patch with these operations.
    Patch(Vec<String>),
    /// Appends to the text at `pointer`, which has `at` characters.
    Append { pointer: String, at: u64, text: String },
}

/// The name and value of a line that may have to be written in steps.
pub(crate) fn large_put(line: &BatchLine, size: Size) -> Option<(&str, &Value)> {
    match line {
        BatchLine::Put { doc, value, base: None } if size.is_large() => Some((doc, value)),
        _ => None,
    }
}

/// The writes that turn any document into `value`. The whole value is checked first.
pub(crate) fn plan(value: &Value) -> Result<Vec<Step>, Box<Problem>> {
    let value = body::whole_document(value.to_string().as_bytes())
        .map_err(|error| Problem::new(Code::BadJson, error.to_string()))?;
    let mut plan = Plan { steps: vec![Step::Put("{}".to_owned())], last: Cost::default() };
    plan.fill(&Pointer::root(), &value)?;
    check_edit(&Edit::Put { value, base: None }).map_err(|error| {
        let code = if error == EditError::TooDeep { Code::DocumentTooDeep } else { Code::BadJson };
        Problem::new(code, error.to_string())
    })?;
    Ok(plan.steps)
}

/// The cost of writing a value, before encoding.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) operations: usize,
    bytes: usize,
}

impl Cost {
    pub(super) fn of(value: &Json) -> Self {
        let one = |bytes| Self { operations: 1, bytes };
        match value {
            Json::Map(members) => {
                let keys = one(members.keys().map(String::len).sum());
                members.values().map(Self::of).fold(keys, Self::plus)
            }
            Json::List(items) => items.iter().map(Self::of).fold(one(0), Self::plus),
            Json::Text(text) => Self { operations: 1 + text.chars().count(), bytes: text.len() },
            Json::String(text) => one(text.len()),
            Json::Bytes(bytes) => one(bytes.len()),
            _ => one(0),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self { operations: self.operations + other.operations, bytes: self.bytes + other.bytes }
    }

    fn fits(self) -> bool {
        self.operations <= STEP_OPERATIONS_MAX && self.bytes <= STEP_BYTES_MAX
    }
}

struct Plan {
    steps: Vec<Step>,
    /// The cost of the latest patch.
    last: Cost,
}

impl Plan {
    /// Writes the content of a container that exists and is empty.
    fn fill(&mut self, at: &Pointer, value: &Json) -> Result<(), Box<Problem>> {
        match value {
            Json::Map(members) => {
                members.iter().try_for_each(|(key, value)| self.write(&at.child(key), value))?
            }
            Json::List(items) => {
                items
                    .iter()
                    .enumerate()
                    .try_for_each(|(index, item)| self.write(&at.child(index.to_string()), item))?;
            }
            Json::Text(text) => {
                let characters: Vec<char> = text.chars().collect();
                let mut done = 0;
                while let Some(piece) = characters[done..].chunks(STEP_OPERATIONS_MAX).next() {
                    // Whole lines merge with those of a concurrent import.
                    let length = piece.iter().rposition(|c| *c == '\n').map_or(piece.len(), |last| last + 1);
                    let text = piece[..length].iter().collect();
                    self.steps.push(Step::Append { pointer: at.to_string(), at: done as u64, text });
                    done += length;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn write(&mut self, at: &Pointer, value: &Json) -> Result<(), Box<Problem>> {
        let empty = match value {
            Json::Map(_) => Json::Map(Default::default()),
            Json::List(_) => Json::List(Vec::new()),
            Json::Text(_) => Json::Text(String::new()),
            _ => return self.add(at, value),
        };
        // A patch puts two more levels around its values.
        if Cost::of(value).fits()
            && value.depth() < DOCUMENT_DEPTH_MAX
            && value.to_text().len() <= STEP_BYTES_MAX
        {
            return self.add(at, value);
        }
        self.add(at, &empty)?;
        self.fill(at, value)
    }

    fn add(&mut self, at: &Pointer, value: &Json) -> Result<(), Box<Problem>> {
        let operation = json!({ "op": "add", "path": at.to_string(), "value": value }).to_string();
        let cost = Cost::of(value);
        let key = at.steps().last().map_or(0, String::len);
        if cost.bytes + key > SCALAR_BYTES_MAX || operation.len() + "[]".len() > BODY_BYTES_MAX {
            let detail = format!("the value at {:.100} is larger than 1 MiB", at.to_string());
            return Err(Problem::new(Code::ChangeTooLarge, detail).into());
        }
        let cost = Cost { bytes: operation.len(), ..cost };
        self.last = self.last.plus(cost);
        match self.steps.last_mut() {
            Some(Step::Patch(patch)) if self.last.fits() && patch.len() < PATCH_STEPS_MAX => {
                patch.push(operation)
            }
            _ => {
                self.steps.push(Step::Patch(vec![operation]));
                self.last = cost;
            }
        }
        Ok(())
    }
}
