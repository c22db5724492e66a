//! Reads JSON values in which every key is only a name.
//!
//! The `Deserialize` of `serde_json::Value` gives `RAW_KEY` a meaning of its own, and a document may have a field of
//! that name. `RawValue` refuses such a field. Read a user's value with this module, never as one of those types.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// The key under which serde_json passes on unparsed text.
pub(crate) const RAW_KEY: &str = "$serde_json::private::RawValue";

/// The key under which it passes on a number, in a program that enables its feature `arbitrary_precision`.
const NUMBER_KEY: &str = "$serde_json::private::Number";

static NUMBERS_ARE_MAPS: LazyLock<bool> = LazyLock::new(|| {
    serde_json::from_str::<Value>(&format!(r#"{{"{NUMBER_KEY}":"1"}}"#)).is_ok_and(|value| value.is_number())
});

/// Parses one value.
///
/// # Errors
/// If the text is not JSON.
pub fn parse(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(|Plain(value)| value)
}

/// A value that stays text, and is serialised as it is.
#[derive(Debug)]
pub struct Raw(Result<Box<RawValue>, String>);

impl Raw {
    /// Checks and copies a text.
    ///
    /// # Errors
    /// If the text is not JSON.
    pub fn new(text: &str) -> serde_json::Result<Self> {
        match serde_json::from_str(text) {
            Ok(raw) => Ok(Self(Ok(raw))),
            Err(_) => parse(text).map(|_| Self(Err(text.to_owned()))),
        }
    }

    /// Serialises a value.
    ///
    /// # Errors
    /// If the value has no JSON form.
    pub fn of(value: &impl Serialize) -> serde_json::Result<Self> {
        Self::new(&serde_json::to_string(value)?)
    }

    /// The JSON text.
    #[must_use]
    pub fn get(&self) -> &str {
        self.0.as_ref().map_or_else(String::as_str, |raw| raw.get())
    }
}

impl Serialize for Raw {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Ok(raw) => raw.serialize(serializer),
            Err(text) => parse(text).map_err(serde::ser::Error::custom)?.serialize(serializer),
        }
    }
}

/// Returns a text that can be split into `RawValue`s. Each part has the same position as in `text`.
#[must_use]
pub fn masked(text: &str) -> Cow<'_, str> {
    if text.contains(RAW_KEY) {
        text.replace(RAW_KEY, &RAW_KEY.replace('$', "_")).into()
    } else {
        text.into()
    }
}

/// A value, for places that need a type with `Deserialize`.
pub struct Plain(pub Value);

impl<'de> Deserialize<'de> for Plain {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        value(deserializer).map(Self)
    }
}

/// Reads a field of the type `Value`.
pub(crate) fn value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    Reader::KeepLastDuplicate.deserialize(deserializer)
}

/// Reads an optional field, for which `null` is no value.
pub(crate) fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(|Plain(value)| value))
}

/// Reads a field that is a map of values.
///
/// # Errors
/// If the input is no map.
pub fn map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Value>, D::Error> {
    let fields = BTreeMap::<String, Plain>::deserialize(deserializer)?;
    Ok(fields.into_iter().map(|(name, Plain(value))| (name, value)).collect())
}

/// Reads a value. The variants differ for a key that appears twice in one object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// The later value replaces the earlier one.
    KeepLastDuplicate,
    /// It is an error.
    RefuseDuplicates,
}

impl<'de> DeserializeSeed<'de> for Reader {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.deserialize(deserializer)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E: Error>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = members.next_key::<String>()? {
            if object.is_empty() && name == NUMBER_KEY && *NUMBERS_ARE_MAPS {
                return members.next_value::<String>()?.parse().map(Value::Number).map_err(A::Error::custom);
            }
            if self == Self::RefuseDuplicates && object.contains_key(&name) {
                return Err(A::Error::custom(format!("the key {name:?} appears twice in one object")));
            }
            let value = members.next_value_seed(self)?;
            object.insert(name, value);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::json;

    use super::*;
    use crate::document::{BatchLine, Operation};

    fn assert_round_trip<T: Serialize + DeserializeOwned>(wire: &Value) {
        let read: T = serde_json::from_str(&wire.to_string()).expect("the wire format");
        assert_eq!(&serde_json::to_value(read).expect("a value"), wire);
    }

    #[test]
    fn a_key_that_the_json_library_reserves_is_only_a_name() {
        for key in [RAW_KEY, NUMBER_KEY] {
            for inner in [json!("hello"), json!("5"), json!("[1,2]"), json!(1.5), json!({ key: null })] {
                for value in [json!({ key: inner }), json!({ key: inner, "z": 1 }), json!([{ key: inner }])] {
                    assert_eq!(parse(&value.to_string()).expect("JSON"), value);
                    assert_round_trip::<BatchLine>(&json!({ "op": "put", "doc": "d", "value": value }));
                    assert_round_trip::<BatchLine>(&json!({ "op": "merge", "doc": "d", "patch": value }));
                    assert_round_trip::<Operation>(&json!({ "op": "set", "pointer": "/a", "value": value }));
                    assert_round_trip::<Operation>(
                        &json!({ "op": "resolve", "pointer": "/a", "value": value }),
                    );
                }
            }
        }
    }
}
