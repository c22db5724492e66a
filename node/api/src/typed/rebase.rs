//! Applies the edit of a struct to the stored value that it was read from, so that the fields it does not know survive.

use serde_json::{Map, Value};

use super::pairing::pair;

/// Returns `stored` with the difference between `before` and `after`, which are the struct's serialised forms.
pub(super) fn rebase(stored: &Value, before: &Value, after: &Value) -> Value {
    match (stored, before, after) {
        _ if before == after => stored.clone(),
        _ if before == stored => after.clone(),
        (Value::Object(stored), Value::Object(before), Value::Object(after)) => {
            rebase_object(stored, before, after).into()
        }
        (Value::Array(stored), Value::Array(before), Value::Array(after)) => {
            rebase_list(stored, before, after).into()
        }
        _ => after.clone(),
    }
}

fn rebase_object(
    stored: &Map<String, Value>,
    before: &Map<String, Value>,
    after: &Map<String, Value>,
) -> Map<String, Value> {
    let mut result = stored.clone();
    result.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
    // This stands for a field that `skip_serializing_if` left out. Its stored value can still have unknown fields.
    let skipped = Value::Object(Map::new());
    for (key, new) in after.iter().filter(|(key, new)| before.get(*key) != Some(new)) {
        let value = match stored.get(key) {
            Some(stored @ Value::Object(_)) => rebase(stored, before.get(key).unwrap_or(&skipped), new),
            Some(stored) if before.contains_key(key) => rebase(stored, &before[key], new),
            _ => new.clone(),
        };
        result.insert(key.clone(), value);
    }
    result
}

fn rebase_list(stored: &[Value], before: &[Value], after: &[Value]) -> Vec<Value> {
    // A set serialises in another order than it was read in.
    let in_stored = pair(stored, before);
    let in_before = pair(before, after);
    let rebased = |new, index: Option<usize>| Some(rebase(&stored[in_stored[index?]?], &before[index?], new));
    after
        .iter()
        .zip(in_before)
        .map(|(new, index)| rebased(new, index).unwrap_or_else(|| new.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the stored value, the struct before and after, and the result. The struct does not know `x`.
    const ROWS: &str = r#"
        {"a":1,"x":1} {"a":1} {"a":2} {"a":2,"x":1}
        {"m":{"a":1,"x":1}} {"m":{"a":1}} {"m":{"a":null}} {"m":{"a":null,"x":1}}
        {"a":1,"x":1} {"a":1} {} {"x":1}
        {"a":1,"f":10} {"a":1,"f":10.0,"default":0} {"a":2,"f":10.0,"default":0} {"a":2,"f":10}
        {} {"m":{"a":0,"b":0}} {"m":{"a":1,"b":0}} {"m":{"a":1,"b":0}}
        {"m":{"x":1}} {} {"m":{"a":1}} {"m":{"a":1,"x":1}}
        {"m":null} {} {"m":{}} {"m":{}}
        {"A":{"x":1}} {"A":{}} {"B":{}} {"B":{}}
        ["New","A"] ["Other","A"] ["Other","A","B"] ["New","A","B"]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":2}] [{"a":2,"x":2}]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":2},{"a":2}] [{"a":2,"x":1},{"a":2,"x":2}]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":0},{"a":1},{"a":9}] [{"a":0},{"a":1,"x":1},{"a":9,"x":2}]
        [{"a":1,"x":1},5,{"a":1,"x":2}] [{"a":1},5,{"a":1}] [5,{"a":1}] [5,{"a":1,"x":2}]
        [{"a":2,"x":2},{"a":1,"x":1}] [{"a":1},{"a":2}] [{"a":1}] [{"a":1,"x":1}]
        [{"id":1,"x":1},{"id":2,"x":2}] [{"id":1},{"id":2}] [{"id":2,"a":1},{"id":1}] [{"id":2,"a":1,"x":2},{"id":1,"x":1}]
        [{"id":1,"name":"a","x":1}] [{"id":1,"name":"a"}] [{"id":2,"name":"a"}] [{"id":2,"name":"a"}]
        [{"name":"a","x":1}] [{"name":"a"}] [{"name":"b"}] [{"name":"b","x":1}]
        [{"name":"a","n":3,"x":1},5] [{"name":"a","n":3},5] [5,{"name":"b","n":3}] [5,{"name":"b","n":3}]
        [{"h":"a","n":1,"x":1}] [{"h":"a","n":1}] [{"h":"b","n":1},{"h":"a","n":2}] [{"h":"b","n":1},{"h":"a","n":2,"x":1}]
    "#;

    #[test]
    fn unknown_fields_stay_with_their_record() {
        for row in ROWS.trim().lines() {
            let values: Vec<Value> = row.split_whitespace().map(|json| json.parse().expect("JSON")).collect();
            assert_eq!(rebase(&values[0], &values[1], &values[2]), values[3], "{row}");
        }
    }
}
