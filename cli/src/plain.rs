//! Converts typed values such as `{"$counter": 3}` to plain JSON numbers and strings, for templates, SQL and CSV.

use serde_json::Value;

const FORMS: [&str; 4] = ["$counter", "$text", "$time", "$bytes"];

/// The number or string in a counter, text, time or byte string. `None` for any other value.
pub(crate) fn inner(value: &Value) -> Option<&Value> {
    let fields = value.as_object().filter(|fields| fields.len() == 1)?;
    FORMS.iter().find_map(|form| fields.get(*form))
}

/// Replaces every counter, text, time and byte string by its number or string. Times get all three decimals, so that
/// they sort as text.
pub(crate) fn make_plain(value: &mut Value) {
    if let Some(inner) = inner(value) {
        let time = value["$time"].as_str().and_then(|time| time.strip_suffix('Z'));
        let parts = time.map(|time| time.split_once('.').unwrap_or((time, "")));
        *value = parts
            .map_or_else(|| inner.clone(), |(seconds, decimals)| format!("{seconds}.{decimals:0<3}Z").into());
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(make_plain),
        Value::Object(fields) => fields.values_mut().for_each(make_plain),
        _ => {}
    }
}
