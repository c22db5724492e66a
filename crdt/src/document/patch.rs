//! JSON Patch (RFC 6902) types and parser.
//!
//! A parsed patch has only known operations, valid pointers and at most [`PATCH_STEPS_MAX`] steps. Patches are applied
//! in `edit`.

use std::collections::BTreeMap;

use super::json::Json;
use super::pointer::{Pointer, PointerError};
use crate::base::limits::PATCH_STEPS_MAX;

/// One operation of a patch.
#[derive(Debug, Clone, PartialEq)]
pub enum PatchStep {
    /// Sets a map field, replacing any existing value, or inserts into a list.
    Add {
        /// Target location.
        path: Pointer,
        /// The value.
        value: Json,
    },
    /// Removes a value, which must exist.
    Remove {
        /// Target location.
        path: Pointer,
    },
    /// Replaces a value, which must exist.
    Replace {
        /// Target location.
        path: Pointer,
        /// The value.
        value: Json,
    },
    /// Removes a value and adds it elsewhere.
    Move {
        /// Source location.
        from: Pointer,
        /// Target location.
        path: Pointer,
    },
    /// Adds a copy of a value elsewhere.
    Copy {
        /// Source location.
        from: Pointer,
        /// Target location.
        path: Pointer,
    },
    /// Fails the patch unless `path` holds this value.
    Test {
        /// Location to test.
        path: Pointer,
        /// The value expected.
        value: Json,
    },
}

/// A JSON Patch. Its steps are applied in order and atomically.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Patch(Vec<PatchStep>);

/// Reason why a JSON value is not a valid patch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is not an array.
    #[error("a JSON Patch is an array of operations")]
    NotAList,
    /// The patch has too many steps.
    #[error("the patch has {0} operations; the limit is {PATCH_STEPS_MAX}")]
    TooManySteps(usize),
    /// One operation is not an object.
    #[error("operation {0} is not an object")]
    NotAnObject(usize),
    /// A required field is missing or is not a string.
    #[error("operation {step} lacks the field {member:?}, or it is not a string")]
    Missing {
        /// Zero-based index of the operation in the patch.
        step: usize,
        /// Name of the field.
        member: &'static str,
    },
    /// There is no such operation.
    #[error("operation {step} is {op:?}, but must be add, remove, replace, move, copy or test")]
    UnknownOperation {
        /// Zero-based index of the operation in the patch.
        step: usize,
        /// The unknown operation name.
        op: String,
    },
    /// A path is not a valid JSON Pointer.
    #[error("operation {step}: {error}")]
    Pointer {
        /// Zero-based index of the operation in the patch.
        step: usize,
        /// The parse error.
        error: PointerError,
    },
}

impl Patch {
    /// A patch of these steps.
    ///
    /// # Errors
    /// [`PatchError::TooManySteps`].
    pub fn new(steps: Vec<PatchStep>) -> Result<Self, PatchError> {
        match steps.len() {
            count if count > PATCH_STEPS_MAX => Err(PatchError::TooManySteps(count)),
            _ => Ok(Self(steps)),
        }
    }

    /// Parses a patch from its JSON form. Fields that an operation does not define are ignored, as the RFC requires
    /// (section 4).
    ///
    /// # Errors
    /// [`PatchError`] with the zero-based index of the invalid operation.
    pub fn of(value: Json) -> Result<Self, PatchError> {
        let Json::List(items) = value else {
            return Err(PatchError::NotAList);
        };
        if items.len() > PATCH_STEPS_MAX {
            return Err(PatchError::TooManySteps(items.len()));
        }
        items
            .into_iter()
            .enumerate()
            .map(|(step, item)| read_step(step, item))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Estimated memory use in bytes.
    pub fn estimated_size(&self) -> usize {
        let pointer = |pointer: &Pointer| pointer.steps().iter().map(|step| 24 + step.len()).sum::<usize>();
        let of_step = |step: &PatchStep| match step {
            PatchStep::Add { path, value }
            | PatchStep::Replace { path, value }
            | PatchStep::Test { path, value } => pointer(path) + value.estimated_size(),
            PatchStep::Move { from, path } | PatchStep::Copy { from, path } => pointer(from) + pointer(path),
            PatchStep::Remove { path } => pointer(path),
        };
        self.0.iter().map(|step| std::mem::size_of::<PatchStep>() + of_step(step)).sum()
    }

    /// The steps, in order.
    pub fn steps(&self) -> &[PatchStep] {
        &self.0
    }
}

fn read_step(step: usize, item: Json) -> Result<PatchStep, PatchError> {
    let Json::Map(mut members) = item else {
        return Err(PatchError::NotAnObject(step));
    };
    let op = text(&mut members, step, "op")?;
    let path = pointer(&mut members, step, "path")?;
    match op.as_str() {
        "add" => Ok(PatchStep::Add { path, value: value(&mut members, step)? }),
        "remove" => Ok(PatchStep::Remove { path }),
        "replace" => Ok(PatchStep::Replace { path, value: value(&mut members, step)? }),
        "move" => Ok(PatchStep::Move { from: pointer(&mut members, step, "from")?, path }),
        "copy" => Ok(PatchStep::Copy { from: pointer(&mut members, step, "from")?, path }),
        "test" => Ok(PatchStep::Test { path, value: value(&mut members, step)? }),
        _ => Err(PatchError::UnknownOperation { step, op }),
    }
}

type Members = BTreeMap<String, Json>;

fn value(members: &mut Members, step: usize) -> Result<Json, PatchError> {
    members.remove("value").ok_or(PatchError::Missing { step, member: "value" })
}

fn text(members: &mut Members, step: usize, member: &'static str) -> Result<String, PatchError> {
    match members.remove(member) {
        Some(Json::String(text)) => Ok(text),
        _ => Err(PatchError::Missing { step, member }),
    }
}

fn pointer(members: &mut Members, step: usize, member: &'static str) -> Result<Pointer, PatchError> {
    let text = text(members, step, member)?;
    text.parse().map_err(|error| PatchError::Pointer { step, error })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Patch, PatchError> {
        Patch::of(Json::parse(text).expect("it is JSON"))
    }

    #[test]
    fn every_operation_is_read_and_unknown_members_are_ignored() {
        let pointer = |text: &str| text.parse::<Pointer>().expect("a pointer");
        let patch = read(
            r#"[{"op":"add","path":"/a","value":{"$counter":1},"note":"x"},
                {"path":"/b","op":"remove"}, {"op":"replace","path":"","value":{}},
                {"op":"move","from":"/c","path":"/d"}, {"op":"copy","from":"/e","path":"/f~1"},
                {"op":"test","path":"/g","value":null}]"#,
        );
        let expected = [
            PatchStep::Add { path: pointer("/a"), value: Json::Counter(1) },
            PatchStep::Remove { path: pointer("/b") },
            PatchStep::Replace { path: Pointer::root(), value: Json::Map(BTreeMap::new()) },
            PatchStep::Move { from: pointer("/c"), path: pointer("/d") },
            PatchStep::Copy { from: pointer("/e"), path: pointer("/f~1") },
            PatchStep::Test { path: pointer("/g"), value: Json::Null },
        ];
        assert_eq!(patch.expect("a patch").steps(), expected);
        assert_eq!(read("[]"), Ok(Patch::default()));
    }

    #[test]
    fn patch_errors_name_the_invalid_operation() {
        let missing = |step, member| PatchError::Missing { step, member };
        let rows = [
            ("{}", PatchError::NotAList),
            ("[{\"op\":\"remove\",\"path\":\"/a\"},1]", PatchError::NotAnObject(1)),
            ("[{\"path\":\"/a\"}]", missing(0, "op")),
            ("[{\"op\":1,\"path\":\"/a\"}]", missing(0, "op")),
            ("[{\"op\":\"remove\"}]", missing(0, "path")),
            ("[{\"op\":\"add\",\"path\":\"/a\"}]", missing(0, "value")),
            ("[{\"op\":\"move\",\"path\":\"/a\"}]", missing(0, "from")),
            (
                "[{\"op\":\"spam\",\"path\":\"/a\"}]",
                PatchError::UnknownOperation { step: 0, op: "spam".into() },
            ),
        ];
        for (text, error) in rows {
            assert_eq!(read(text), Err(error), "{text}");
        }
        assert!(matches!(
            read("[{\"op\":\"remove\",\"path\":\"a\"}]"),
            Err(PatchError::Pointer { step: 0, .. })
        ));
        let step = PatchStep::Remove { path: Pointer::root() };
        let steps = vec![step; PATCH_STEPS_MAX + 1];
        assert_eq!(Patch::new(steps), Err(PatchError::TooManySteps(PATCH_STEPS_MAX + 1)));
    }
}
