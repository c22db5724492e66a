//! Values without their type markers, for templates and SQL.

use serde_json::Value;

const FORMS: [&str; 4] = ["$counter", "$text", "$time", "$bytes"];

/// The number or string in a counter, text, time or byte string. `None` for any other value.
pub(crate) fn inner(value: &Value) -> Option<&Value> {
    let fields = value.as_object().filter(|fields| fields.len() == 1)?;
    FORMS.iter().find_map(|form| fields.get(*form))
}

/// Replaces every counter, text, time and byte string by its number or string.
pub(crate) fn make_plain(value: &mut Value) {
    if let Some(inner) = inner(value) {
        *value = inner.clone();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(make_plain),
        Value::Object(fields) => fields.values_mut().for_each(make_plain),
        _ => {}
    }
}
