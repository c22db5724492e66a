//! Measures JSON text without allocating. A parsed value takes up to a hundred times the memory of its text, so
//! oversized input must be refused before it is parsed.

use starling_crdt::base::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX, DOCUMENT_DEPTH_MAX, DOCUMENT_OPS_MAX};

use super::lenient::string_length;

/// Maximum values in a document from an ordinary file. A larger one is almost always a list of records.
pub(super) const FILE_VALUES_MAX: usize = 500_000;

/// Maximum values in a document from an export, equal to the node's limit.
pub(crate) const EXPORT_VALUES_MAX: usize = DOCUMENT_OPS_MAX as usize;

/// Maximum nesting that is parsed. It allows for envelopes; the exact limit is checked on the document.
pub(super) const NESTING_MAX: usize = 2 * DOCUMENT_DEPTH_MAX - 1;

/// Longest JSON escape of one byte, as in `\u0000`.
const ESCAPE_BYTES_MAX: usize = 6;

/// The size of a JSON value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// Length of its text.
    pub(crate) bytes: usize,
    /// Values below the root.
    values: usize,
    /// Characters in `$text` values. Each costs one operation.
    characters: usize,
    depth: usize,
}

impl Size {
    /// Measures JSON text. Fails as soon as it exceeds a limit for one document.
    pub(crate) fn measure(text: &str, values_max: usize) -> Result<Self, String> {
        let mut size = Self { bytes: text.len(), ..Self::default() };
        let mut at = 0;
        let mut depth = 0_usize;
        let mut previous = b' ';
        let mut key = "";
        while let Some(&byte) = text.as_bytes().get(at) {
            let start = at;
            at += 1;
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b'[' | b'{' => {
                    depth += 1;
                    size.depth = size.depth.max(depth);
                }
                b']' | b'}' => {
                    depth = depth.saturating_sub(1);
                    size.values += usize::from(!matches!(previous, b'[' | b'{'));
                }
                b',' => size.values += 1,
                b'"' => {
                    at = start + string_length(&text.as_bytes()[start..]);
                    let string = &text[start..at];
                    if previous == b':' && key == "\"$text\"" {
                        size.characters += characters(string);
                    } else if string.len() > ESCAPE_BYTES_MAX * CHANGE_BYTES_MAX {
                        return Err("too large: a string holds at most 1 MiB".to_owned());
                    }
                    key = string;
                }
                _ => {}
            }
            previous = byte;
            if depth > NESTING_MAX {
                return Err(too_deep());
            }
            if size.values > values_max {
                return Err(too_many_values(values_max));
            }
        }
        if size.values + size.characters > EXPORT_VALUES_MAX {
            return Err(format!(
                "too large: a document holds at most {EXPORT_VALUES_MAX} values and characters"
            ));
        }
        Ok(size)
    }

    /// Returns true if one write can replace a value of this size with another. A character is cheaper than a value: it
    /// needs at most a removal and an insertion, which take almost no bytes.
    pub(super) fn fits_one_write(&self) -> bool {
        !Self { characters: self.characters.div_ceil(2), ..*self }.is_large()
    }

    /// Returns true if writing the value may exceed a limit of one batch line.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes > CHANGE_BYTES_MAX / 4
            || self.values + self.characters > CHANGE_OPS_MAX as usize / 4
            || self.depth > DOCUMENT_DEPTH_MAX
    }
}

/// Counts the characters in a JSON string. An escaped surrogate pair counts twice.
fn characters(string: &str) -> usize {
    let mut rest = string.chars();
    let mut count = 0_usize;
    while let Some(character) = rest.next() {
        if character == '\\' && rest.next() == Some('u') {
            rest.nth(3);
        }
        count += 1;
    }
    count.saturating_sub(2)
}

pub(super) fn too_deep() -> String {
    format!("too deep: a document has at most {DOCUMENT_DEPTH_MAX} levels")
}

pub(super) fn too_many_values(values_max: usize) -> String {
    format!(
        "too large: more than {values_max} values in one document; make each record a document of its own"
    )
}
