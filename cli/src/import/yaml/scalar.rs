//! Resolves a YAML scalar to a JSON value, and warns where YAML versions or readers would disagree about its type.

use clap::ValueEnum;
use serde_json::{Number, Value};

/// The rules for values on which YAML 1.1 and 1.2 disagree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::import) enum Dialect {
    /// The core schema of YAML 1.2, except that digits with a leading zero stay a string.
    Core(Option<YamlWords>),
    /// YAML 1.1, as Kubernetes reads it: `yes` is true and `0644` is octal.
    Kubectl,
}

/// The meaning of an unquoted `yes`, `no`, `on` or `off`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum YamlWords {
    /// They are true and false, as in YAML 1.1.
    Booleans,
    /// They are strings, as in YAML 1.2.
    Strings,
}

/// The boolean that `yes`, `no`, `on` or `off` is in YAML 1.1. Few programs read `y` and `n` as booleans.
pub(super) fn word(text: &str) -> Option<bool> {
    yaml_1_1(text).filter(|_| text.len() > 1)?.as_bool()
}

/// The value of a scalar without quotes or tag.
pub(super) fn plain(text: &str, dialect: Dialect) -> Result<Value, String> {
    if (dialect == Dialect::Kubectl
        || dialect == Dialect::Core(Some(YamlWords::Booleans)) && word(text).is_some())
        && let Some(value) = yaml_1_1(text)
    {
        return Ok(value);
    }
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Ok(Value::Null),
        "true" | "True" | "TRUE" => Ok(true.into()),
        "false" | "False" | "FALSE" => Ok(false.into()),
        _ => Ok(number(text)?.map_or_else(|| text.into(), Value::Number)),
    }
}

/// The value of a scalar with a `!!` tag. Types that JSON lacks, such as `!!timestamp`, stay strings.
pub(super) fn tagged(text: &str, tag: &str) -> Result<Value, String> {
    let value = || plain(text, Dialect::Core(Some(YamlWords::Booleans)));
    let typed = match tag {
        "null" => value()?.as_null().map(Value::from),
        "bool" => value()?.as_bool().map(Value::from),
        "int" => Some(value()?).filter(|value| value.is_i64() || value.is_u64()),
        "float" => text.parse().ok().and_then(Number::from_f64).map(Value::from),
        _ => Some(text.into()),
    };
    typed.ok_or_else(|| format!("invalid YAML: `{text:.40}` is not a valid !!{tag}"))
}

/// A warning if many programs, or people, read the scalar as something else.
pub(super) fn ambiguity(text: &str, dialect: Dialect) -> Option<String> {
    // A commit hash such as `1234e56`.
    let is_hash = text.len() >= 7 && text.contains('e') && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hash && let Ok(Some(number)) = number(text) {
        return Some(format!("`{text:.40}` is read as the number {number}; quote it if it is a name"));
    }
    let other = yaml_1_1(text).filter(|other| dialect != Dialect::Kubectl && other.is_number())?;
    Some(format!("`{text}` is read as a string, but means {other} in YAML 1.1; quote it, or write {other}"))
}

/// The meaning in YAML 1.1 of a scalar that [`Dialect::Core`] reads as a string.
fn yaml_1_1(text: &str) -> Option<Value> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false.into()),
        _ => {
            let radix = match unsigned(text).as_bytes() {
                [b'0', _, ..] => 8,
                [b'1'..=b'9', ..] if text.contains('_') => 10,
                _ => return None,
            };
            i64::from_str_radix(&text.replace('_', ""), radix).ok().map(Value::from)
        }
    }
}

fn number(text: &str) -> Result<Option<Number>, String> {
    let magnitude = unsigned(text);
    if matches!(magnitude, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
        return Err(format!("JSON cannot represent the number {text}; quote it"));
    }
    let (radix, digits) = match magnitude.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (10, magnitude),
    };
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(radix)) {
        return Ok(text.parse().ok().and_then(Number::from_f64));
    }
    let integer = i128::from_str_radix(digits, radix).ok();
    // Postcodes and long hexadecimal hashes are strings.
    let is_string = if radix == 10 { digits.len() > 1 && digits.starts_with('0') } else { integer.is_none() };
    if is_string {
        return Ok(None);
    }
    let signed = integer.map(|integer| if text.starts_with('-') { -integer } else { integer });
    let too_long = || format!("the integer {text:.40} needs more than 64 bits; quote it");
    signed.and_then(Number::from_i128).map(Some).ok_or_else(too_long)
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}
