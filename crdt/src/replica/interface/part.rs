//! One write of a request, in a form that takes little memory while it waits.

use std::borrow::Cow;

use super::input::Write;
use super::refusal::Refusal;
use crate::document::{Edit, Json};

/// Weight from which a value is worth parsing again.
const PACKED_WEIGHT_MIN: usize = 1_024;

/// A write whose value may be kept as JSON text. Parsed, nested maps take up to twenty times as much.
#[derive(Clone, Debug)]
pub struct Part {
    /// The write, in which null stands for a packed value.
    pub outline: Write,
    packed: Option<Box<str>>,
}

impl From<Write> for Part {
    fn from(write: Write) -> Self {
        Self { outline: write, packed: None }
    }
}

impl Part {
    /// Packs the value, unless JSON cannot express it exactly.
    #[must_use]
    pub fn packed(mut write: Write) -> Self {
        let value = value_of(&mut write.edit).filter(|value| value.estimated_size() >= PACKED_WEIGHT_MIN);
        let packed = value.and_then(|value| {
            let text = value.to_text();
            Json::parse(&text).ok().filter(|parsed| parsed == value)?;
            *value = Json::Null;
            Some(text.into())
        });
        Self { outline: write, packed }
    }

    /// Estimated memory use in bytes.
    #[must_use]
    pub fn weight(&self) -> usize {
        size_of::<Self>()
            + self.outline.document.as_str().len()
            + self.outline.edit.estimated_size()
            + self.packed.as_deref().map_or(0, str::len)
    }

    pub(crate) fn unpack(&self) -> Result<Cow<'_, Write>, Refusal> {
        let mut write = Cow::Borrowed(&self.outline);
        if let Some(text) = self.packed.as_deref()
            && let Some(value) = value_of(&mut write.to_mut().edit)
        {
            *value = Json::parse(text).map_err(|_| Refusal::bug("a packed value parses again"))?;
        }
        Ok(write)
    }
}

fn value_of(edit: &mut Edit) -> Option<&mut Json> {
    match edit {
        Edit::Put { value, .. }
        | Edit::Set { value, .. }
        | Edit::Insert { value, .. }
        | Edit::Merge { patch: value, .. } => Some(value),
        _ => None,
    }
}
