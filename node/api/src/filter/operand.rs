//! Values as a filter sees them, and their comparison (RFC 9535, 2.3.5.2.2).
//!
//! A counter is a number. A text, a byte string and a time are strings, but a time compares as an instant with another
//! time or an RFC 3339 literal.

use std::cmp::Ordering;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use serde_json::{Map, Number, Value};

use super::syntax::Comparison;

pub(super) enum Operand<'a> {
    /// The result of a query that selects no node.
    Nothing,
    Null,
    Bool(bool),
    Number(Number),
    String(&'a str),
    Time(&'a str),
    /// A string in the filter.
    Literal(&'a str),
    List(&'a [Value]),
    Map(&'a Map<String, Value>),
}

impl<'a> Operand<'a> {
    pub(super) fn of(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Bool(*flag),
            Value::Number(number) => Self::Number(number.clone()),
            Value::String(text) => Self::String(text),
            Value::Array(items) => Self::List(items),
            Value::Object(fields) => Self::special_form(fields).unwrap_or(Self::Map(fields)),
        }
    }

    fn special_form(fields: &'a Map<String, Value>) -> Option<Self> {
        let (key, inner) = fields.iter().next().filter(|_| fields.len() == 1)?;
        match key.as_str() {
            "$time" => inner.as_str().map(Self::Time),
            "$counter" | "$text" | "$bytes" => Some(Self::of(inner)),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&'a str> {
        match self {
            Self::String(text) | Self::Time(text) | Self::Literal(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn length(&self) -> Option<usize> {
        match self {
            Self::List(items) => Some(items.len()),
            Self::Map(fields) => Some(fields.len()),
            _ => self.text().map(|text| text.chars().count()),
        }
    }

    pub(super) fn compare(&self, comparison: Comparison, other: &Self) -> bool {
        let is = |ordering| self.order(other) == Some(ordering);
        match comparison {
            Comparison::Equal => self.equals(other),
            Comparison::NotEqual => !self.equals(other),
            Comparison::Less => is(Ordering::Less),
            Comparison::Greater => is(Ordering::Greater),
            Comparison::LessOrEqual => is(Ordering::Less) || self.equals(other),
            Comparison::GreaterOrEqual => is(Ordering::Greater) || self.equals(other),
        }
    }

    fn equals(&self, other: &Self) -> bool {
        let same = |one: &Value, other: &Value| Operand::of(one).equals(&Operand::of(other));
        match (self, other) {
            (Self::Nothing, Self::Nothing) | (Self::Null, Self::Null) => true,
            (Self::Bool(one), Self::Bool(other)) => one == other,
            (Self::List(one), Self::List(other)) => {
                one.len() == other.len() && one.iter().zip(*other).all(|(one, other)| same(one, other))
            }
            (Self::Map(one), Self::Map(other)) => {
                one.len() == other.len()
                    && one.iter().all(|(key, one)| other.get(key).is_some_and(|other| same(one, other)))
            }
            _ => self.order(other) == Some(Ordering::Equal),
        }
    }

    /// Only numbers and strings are ordered.
    fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Number(one), Self::Number(other)) => exact(one).partial_cmp(&exact(other)),
            (Self::Time(one), Self::Time(other) | Self::Literal(other))
            | (Self::Literal(one), Self::Time(other)) => {
                let instants = instant(one).zip(instant(other));
                Some(instants.map_or_else(|| one.cmp(other), |(one, other)| one.cmp(&other)))
            }
            _ => Some(self.text()?.cmp(other.text()?)),
        }
    }
}

/// Returns the nearest double, and then the integer, which tells apart the 64-bit numbers that round to that double.
fn exact(number: &Number) -> (f64, i128) {
    let nearest = number.as_f64().unwrap_or_default();
    (nearest, number.as_i128().unwrap_or(nearest as i128))
}

/// Returns an RFC 3339 time as the whole seconds since 1970 and the significant digits of its fraction.
fn instant(text: &str) -> Option<(SignedDuration, &str)> {
    let (local, rest) = text.split_at_checked("2000-01-01T00:00:00".len())?;
    let digits =
        rest.strip_prefix('.').map_or(0, |rest| 1 + rest.bytes().take_while(u8::is_ascii_digit).count());
    let (fraction, zone) = rest.split_at(digits);
    let minutes = |text: &str| {
        let (hours, minutes) =
            text.split_once(':').filter(|(hours, minutes)| hours.len() == 2 && minutes.len() == 2)?;
        let [hours, minutes] = [hours, minutes].map(|part| part.parse::<u8>().ok().map(i64::from));
        Some(60 * hours.filter(|hours| *hours < 24)? + minutes.filter(|minutes| *minutes < 60)?)
    };
    let offset = match zone.split_at_checked(1).filter(|_| fraction != ".")? {
        ("Z" | "z", "") => 0,
        ("+", offset) => minutes(offset)?,
        ("-", offset) => -minutes(offset)?,
        _ => return None,
    };
    let local = DateTime::strptime("%Y-%m-%dT%H:%M:%S", local.to_ascii_uppercase()).ok()?;
    let since = local.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
    Some((since - SignedDuration::from_mins(offset), fraction.trim_end_matches(['0', '.'])))
}
