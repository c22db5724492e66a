//! Template filters that encode and decode text. Each fails on a missing value, and on a result that is too large.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use minijinja::{Environment, Error, ErrorKind, Value};

use super::{check_size, convert, text};
use crate::import::{EXPORT_VALUES_MAX, Size, strict_json};

pub(super) fn add_filters(environment: &mut Environment<'static>) {
    environment.add_filter("b64encode", b64encode);
    environment.add_filter("b64decode", b64decode);
    environment.add_filter("fromjson", fromjson);
    environment.add_filter("shellquote", shellquote);
}

fn invalid(filter: &str, why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidOperation, format!("{filter}: {why}"))
}

fn string<'a>(filter: &str, value: &'a Value) -> Result<&'a str, Error> {
    value.as_str().ok_or_else(|| invalid(filter, format!("expected a string, not {}", value.kind())))
}

fn b64encode(value: &Value) -> Result<String, Error> {
    let text = text(value)?;
    check_size(text.len().div_ceil(3) * 4)?;
    Ok(STANDARD.encode(text))
}

fn b64decode(value: &Value) -> Result<String, Error> {
    // `base64` wraps its lines.
    let digits = String::from_iter(string("b64decode", value)?.split_ascii_whitespace());
    let bytes =
        STANDARD_NO_PAD.decode(digits.trim_end_matches('=')).map_err(|error| invalid("b64decode", error))?;
    String::from_utf8(bytes).map_err(|_| invalid("b64decode", "the result is not UTF-8 text"))
}

fn fromjson(value: &Value) -> Result<Value, Error> {
    let text = string("fromjson", value)?;
    Size::measure(text, EXPORT_VALUES_MAX).map_err(|why| invalid("fromjson", why))?;
    Ok(convert(&strict_json(text).map_err(|error| invalid("fromjson", error))?))
}

/// Makes one word for a POSIX shell.
fn shellquote(value: &Value) -> Result<String, Error> {
    let text = text(value)?;
    if text.contains('\0') {
        return Err(invalid("shellquote", "a shell cannot hold a NUL character"));
    }
    check_size(text.len() + 3 * text.matches('\'').count())?;
    Ok(format!("'{}'", text.replace('\'', r"'\''")))
}
