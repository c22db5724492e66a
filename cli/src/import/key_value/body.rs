//! Turns a value of etcd or Consul into a document.
//!
//! A JSON object is the document if a node accepts it. Any other value is kept unchanged in the field `value`, or cut
//! into the list `parts` if one write cannot hold it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::import::size::FILE_VALUES_MAX;
use crate::import::{Size, steps, strict_json};

/// Size of a part. It fits one write even if JSON escapes each byte with six.
const PART_BYTES: usize = 128 * 1024;

/// Returns the document as JSON text, and a warning if its shape is not the usual one.
pub(super) fn of(value: &[u8]) -> (String, Option<String>) {
    let text = std::str::from_utf8(value).ok();
    let mut warning = None;
    if let Some(object) = text.filter(|text| is_object(text)) {
        match check(object) {
            Ok(()) => return (object.to_owned(), None),
            Err(why) => {
                warning =
                    Some(format!("is kept as text in `value`, because it is not a valid document: {why}"))
            }
        }
    }
    let whole = json!({ "value": text.map_or_else(|| binary(value), Value::from) }).to_string();
    if value.len() <= PART_BYTES || check(&whole).is_ok() {
        return (whole, warning);
    }
    let parts = text.map_or_else(|| value.chunks(PART_BYTES).map(binary).collect(), text_parts);
    let warning = "is too large for one field, so it is cut into the list `parts`; join them to read it";
    (json!({ "parts": parts }).to_string(), Some(warning.to_owned()))
}

fn is_object(text: &str) -> bool {
    text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Returns the reason if a node would refuse this document.
fn check(json: &str) -> Result<(), String> {
    Size::measure(json, FILE_VALUES_MAX)?;
    let value = strict_json(json).map_err(|error| error.why)?;
    steps::plan(&value).map(drop).map_err(|problem| problem.detail)
}

fn binary(bytes: &[u8]) -> Value {
    json!({ "$bytes": STANDARD.encode(bytes) })
}

fn text_parts(mut text: &str) -> Vec<Value> {
    let mut parts = Vec::new();
    while let Some((part, rest)) =
        (1..=PART_BYTES.min(text.len())).rev().find_map(|at| text.split_at_checked(at))
    {
        parts.push(part.into());
        text = rest;
    }
    parts
}
