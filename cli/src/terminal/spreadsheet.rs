//! Prints CSV rows, in which user text stays text.

use std::borrow::Cow;
use std::io;

use serde_json::Value;

use crate::import::formula::is_formula;
use crate::terminal::output::Output;

pub(crate) fn print_header<'a>(names: impl Iterator<Item = &'a str>, out: &mut Output) -> io::Result<()> {
    // Excel reads UTF-8 only after a byte order mark.
    out.raw(out.wording("", "\u{feff}"))?;
    print_row(names.map(text), out)
}

pub(crate) fn print_row(cells: impl Iterator<Item = String>, out: &mut Output) -> io::Result<()> {
    out.text(&(Vec::from_iter(cells).join(",") + out.wording("", "\r")))
}

pub(crate) fn cell(value: &Value) -> String {
    let value = crate::plain::inner(value).unwrap_or(value);
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(string) => text(string),
        Value::Object(_) | Value::Array(_) => text(&value.to_string()),
    }
}

/// A text cell. It is quoted if it has any common separator, because a spreadsheet may split at all of them.
pub(crate) fn text(string: &str) -> String {
    let string = if is_formula(string) { Cow::Owned(format!("'{string}")) } else { string.into() };
    if string.contains([',', ';', '\t', '"', '\r', '\n']) {
        format!("\"{}\"", string.replace('"', "\"\""))
    } else {
        string.into_owned()
    }
}
