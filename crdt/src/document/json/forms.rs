//! Recognises and escapes the special forms, such as `{"$counter": 3}`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Json, time};

/// The names of the special forms, without their `$`.
const NAMES: [&str; 4] = ["counter", "text", "bytes", "time"];

/// Meaning of the key of a single-field object.
pub(super) enum Key<'a> {
    /// The key of a special form.
    Form(&'static str),
    /// A plain key, with the escaping `$` removed if it had one.
    Plain(&'a str),
}

/// Returns the form's name if the key is that name preceded by one or more `$`.
fn form_of(key: &str) -> Option<&'static str> {
    let bare = key.trim_start_matches('$');
    let name = NAMES.into_iter().find(|name| *name == bare)?;
    (bare.len() < key.len()).then_some(name)
}

/// Classifies and unescapes the key of a single-field object.
pub(super) fn read_key(key: &str) -> Key<'_> {
    match form_of(key) {
        Some(name) if key.len() == name.len() + 1 => Key::Form(name),
        Some(_) => Key::Plain(&key[1..]),
        None => Key::Plain(key),
    }
}

/// Escapes the key of a single-field object.
pub(super) fn write_key(key: &str) -> Cow<'_, str> {
    match form_of(key) {
        Some(_) => Cow::Owned(format!("${key}")),
        None => Cow::Borrowed(key),
    }
}

/// Parses the value of a special form. The error describes the expected value.
pub(super) fn read(form: &'static str, value: Json) -> Result<Json, &'static str> {
    match (form, value) {
        ("counter", Json::Integer(number)) => Ok(Json::Counter(number)),
        ("counter", _) => Err("$counter needs a whole number that fits 64 bits with sign"),
        ("text", Json::String(text)) => Ok(Json::Text(text)),
        ("text", _) => Err("$text needs a string"),
        ("bytes", Json::String(text)) => {
            let bytes = STANDARD.decode(text).map_err(|_| "$bytes needs standard base64 with padding")?;
            Ok(Json::Bytes(bytes))
        }
        ("bytes", _) => Err("$bytes needs a string of base64"),
        (_, Json::String(text)) => {
            time::parse(&text).map(Json::Time).ok_or("$time needs a time such as 2026-01-31T12:00:00Z")
        }
        (_, _) => Err("$time needs a string such as 2026-01-31T12:00:00Z"),
    }
}

/// Encodes bytes for a `$bytes` form.
pub(super) fn bytes_text(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}
