//! A JSON value that is kept as compact text, for commands that hold many. Parsed, it takes twenty times as much.

use serde::Serialize;
use serde::de::DeserializeSeed as _;
use serde_json::Value;

use starling_api::internal::json::{Raw, Reader};

#[derive(Debug, Serialize)]
pub(crate) struct Packed(Raw);

impl Packed {
    /// `value` must come from JSON text, which bounds its depth.
    pub(crate) fn of(value: &Value) -> Self {
        Self(Raw::of(value).expect("every `Value` has a JSON form"))
    }

    pub(crate) fn value(&self) -> Value {
        // `Value`'s own parser gives one key a special meaning, and can fail on it.
        Reader::RefuseDuplicates
            .deserialize(&mut serde_json::Deserializer::from_str(self.0.get()))
            .expect("the text of a `Value` is valid, and has no duplicate keys")
    }
}

#[test]
fn a_key_that_the_json_library_reserves_is_kept() {
    let value = serde_json::json!({ "x": { "$serde_json::private::RawValue": 1 }, "n": [1e300, 1.0, u64::MAX, -1, null] });
    assert_eq!(Packed::of(&value).value(), value);
}
