//! The JSON value model of documents: exact integers, and four special forms for types that JSON lacks.
//!
//! [`Json::parse`] and [`Json::to_text`] round-trip every value that a document can hold. Input with duplicate fields,
//! a number that would lose digits, or excessive nesting is rejected with the position of the error.
//!
//! Special forms are objects with one field: `{"$counter": 3}`, `{"$text": "…"}`, `{"$bytes": "base64"}`, `{"$time":
//! "RFC 3339"}`. A plain object that looks like a special form is escaped with an extra `$`: `{"$$counter": 3}`
//! represents the plain object `{"$counter": 3}`, and likewise for any number of `$`. Other field names that start with
//! `$` have no special meaning.

pub(crate) mod count;
mod forms;
mod parse;
mod time;
mod write;

use std::collections::BTreeMap;

pub use parse::{JsonError, JsonErrorKind};

use crate::base::limits::COUNTER_START_MAX;

/// A JSON value, as a document holds it.
#[derive(Debug, Clone)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number that fits an `i64`.
    Integer(i64),
    /// A whole number above `i64::MAX` that fits a `u64`.
    Unsigned(u64),
    /// Any other number; always finite.
    Float(f64),
    /// A string that is replaced as a whole.
    String(String),
    /// A counter: concurrent increments add up. `{"$counter": 3}`.
    Counter(i64),
    /// A text edited character by character. `{"$text": "…"}`.
    Text(String),
    /// Bytes. `{"$bytes": "base64"}`.
    Bytes(Vec<u8>),
    /// Milliseconds since 1970-01-01 UTC. `{"$time": "RFC 3339"}`.
    Time(i64),
    /// An array.
    List(Vec<Json>),
    /// An object that is not a special form.
    Map(BTreeMap<String, Json>),
}

impl Json {
    /// Parses one JSON value, including special forms.
    ///
    /// # Errors
    /// [`JsonError`] with the line and column of the problem.
    pub fn parse(text: impl AsRef<[u8]>) -> Result<Self, JsonError> {
        parse::parse(text.as_ref())
    }

    /// Writes the value as compact JSON, special forms and escapes included.
    pub fn to_text(&self) -> String {
        write::compact(self)
    }

    /// Writes the value as JSON with two spaces of indentation.
    pub fn to_text_pretty(&self) -> String {
        write::pretty(self)
    }

    /// Nesting depth: 0 for a scalar, 1 for a text or for a list or map that contains only scalars.
    pub fn depth(&self) -> usize {
        match self {
            Self::List(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Self::Map(members) => 1 + members.values().map(Self::depth).max().unwrap_or(0),
            Self::Text(_) => 1,
            _ => 0,
        }
    }

    /// Estimated memory use in bytes.
    pub fn estimated_size(&self) -> usize {
        let own = std::mem::size_of::<Self>();
        match self {
            Self::List(items) => own + items.iter().map(Self::estimated_size).sum::<usize>(),
            Self::Map(members) => {
                own + members
                    .iter()
                    .map(|(name, value)| 48 + name.len() + value.estimated_size())
                    .sum::<usize>()
            }
            Self::Text(text) | Self::String(text) => own + text.len(),
            Self::Bytes(bytes) => own + bytes.len(),
            _ => own,
        }
    }

    /// Returns true if every number is finite. Always true for a parsed value or one read from a document.
    pub fn is_finite(&self) -> bool {
        match self {
            Self::Float(number) => number.is_finite(),
            Self::List(items) => items.iter().all(Self::is_finite),
            Self::Map(members) => members.values().all(Self::is_finite),
            _ => true,
        }
    }

    /// Returns true if every counter has a valid initial value.
    pub(super) fn counters_fit(&self) -> bool {
        match self {
            Self::Counter(number) => number.unsigned_abs() <= COUNTER_START_MAX.unsigned_abs(),
            Self::List(items) => items.iter().all(Self::counters_fit),
            Self::Map(members) => members.values().all(Self::counters_fit),
            _ => true,
        }
    }

    /// Returns `Integer` if the number fits an `i64`, otherwise `Unsigned`.
    pub fn unsigned(number: u64) -> Self {
        i64::try_from(number).map_or(Self::Unsigned(number), Self::Integer)
    }
}

/// Two values are equal if replacing one with the other would not change a document.
impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Integer(a), Self::Integer(b))
            | (Self::Counter(a), Self::Counter(b))
            | (Self::Time(a), Self::Time(b)) => a == b,
            (Self::Unsigned(a), Self::Unsigned(b)) => a == b,
            // Automerge treats numerically equal floats as one value. Comparing bits makes NaN equal to itself.
            (Self::Float(a), Self::Float(b)) => a == b || a.to_bits() == b.to_bits(),
            (Self::String(a), Self::String(b)) | (Self::Text(a), Self::Text(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::List(a), Self::List(b)) => a == b,
            (Self::Map(a), Self::Map(b)) => a == b,
            _ => false,
        }
    }
}

impl Eq for Json {}
