//! A JSON value that is kept as compact text, for commands that hold many. Parsed, it takes twenty times as much.

use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

#[derive(Debug, Serialize)]
pub(crate) struct Packed(Box<RawValue>);

impl Packed {
    /// `value` must come from JSON text, which bounds its depth.
    pub(crate) fn of(value: &Value) -> Self {
        Self(to_raw_value(value).expect("every `Value` has a JSON form"))
    }

    pub(crate) fn text(&self) -> &str {
        self.0.get()
    }

    pub(crate) fn value(&self) -> Value {
        serde_json::from_str(self.text()).expect("it was parsed before")
    }
}
