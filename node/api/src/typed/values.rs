//! Conversion between serde types and document values, and the types for counters and texts.

use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SpaceError;
use super::strict::{Sets, Strict};
use crate::internal::json::{self, RAW_KEY};

/// A number whose concurrent increments add up. It is stored as `{"$counter": 5}`.
///
/// Count with [`SpaceClient::increment`](crate::SpaceClient::increment). The type has no arithmetic, because to write a
/// counter sets it: two nodes that read 10 and write 11 end at 11.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Counter {
    #[serde(rename = "$counter")]
    value: i64,
}

impl Counter {
    /// A counter that starts at, or is reset to, `value`.
    #[must_use]
    pub const fn new(value: i64) -> Self {
        Self { value }
    }

    /// The count.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.value
    }
}

impl fmt::Display for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A string whose concurrent edits merge by line. It is stored as `{"$text": "hello"}`, and dereferences to a `String`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Text {
    #[serde(rename = "$text")]
    text: String,
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self { text }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Deref for Text {
    type Target = String;

    fn deref(&self) -> &String {
        &self.text
    }
}

impl DerefMut for Text {
    fn deref_mut(&mut self) -> &mut String {
        &mut self.text
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

pub(super) fn to_text(name: &str, value: &(impl Serialize + ?Sized)) -> Result<String, SpaceError> {
    serde_json::to_string(&Strict(value, Sets::Plain))
        .map_err(|source| SpaceError::Encode { name: name.to_owned(), source })
}

/// Converts by way of text, because `serde_json::to_value` turns `0.1_f32` into 0.10000000149011612.
pub(super) fn encode(name: &str, value: &(impl Serialize + ?Sized)) -> Result<Value, SpaceError> {
    json::parse(&to_text(name, value)?).map_err(|source| SpaceError::Encode { name: name.to_owned(), source })
}

pub(super) fn decode<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, SpaceError> {
    convert(value).map_err(|source| SpaceError::Decode { name: name.to_owned(), source })
}

/// Converts a value to the caller's type. A `serde_json::Value` in that type would replace a map that has [`RAW_KEY`]
/// with the JSON in its string. Only such a type refuses an empty string there, and it gets an error in place of a wrong
/// value.
pub(super) fn convert<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    if has_raw_text(value) && T::deserialize(without_raw_text(value)).is_err() {
        return Err(serde::de::Error::custom(format!(
            "serde_json::Value cannot deserialise the key {RAW_KEY}; `Client::document` reads it"
        )));
    }
    T::deserialize(value)
}

fn has_raw_text(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.get(RAW_KEY).is_some_and(Value::is_string) || fields.values().any(has_raw_text)
        }
        Value::Array(elements) => elements.iter().any(has_raw_text),
        _ => false,
    }
}

fn without_raw_text(value: &Value) -> Value {
    let field = |(key, value): (&String, &Value)| {
        let is_raw = key == RAW_KEY && value.is_string();
        (key.clone(), if is_raw { "".into() } else { without_raw_text(value) })
    };
    match value {
        Value::Object(fields) => fields.iter().map(field).collect(),
        Value::Array(elements) => elements.iter().map(without_raw_text).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_reserved_key_is_read_rightly_or_refused() {
        let value = serde_json::json!({ "form": { RAW_KEY: "[1,2]" } });
        let maps: BTreeMap<String, BTreeMap<String, String>> = convert(&value).expect("maps of strings");
        assert_eq!(maps["form"][RAW_KEY], "[1,2]");
        assert!(convert::<Value>(&value).is_err());
    }
}
