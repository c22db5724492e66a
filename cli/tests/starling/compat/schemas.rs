//! Compares two versions of a JSON Schema or an OpenAPI document.
//!
//! An input may only accept more. An output may gain members, but keeps its required members and its enum values
//! exactly. The comparison is structural, so it may object to a harmless rewrite.

use serde_json::{Value, json};

/// Keywords that constrain nothing.
const ANNOTATIONS: [&str; 6] = ["description", "summary", "title", "example", "examples", "$defs"];
/// Keywords that narrow an input when they appear.
const CONSTRAINTS: [&str; 10] = [
    "type",
    "enum",
    "const",
    "pattern",
    "minimum",
    "maximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
];

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Input,
    Output,
}

/// The two documents, for resolving references.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    direction: Direction,
}

pub fn api_breaks(old: &Value, new: &Value) -> Vec<String> {
    Comparison { old, new, direction: Direction::Input }.breaks("", &old["paths"], &new["paths"])
}

pub fn file_breaks(name: &str, old: &Value, new: &Value) -> Vec<String> {
    let is_input = ["scenario.json", "batch-line.json"].contains(&name);
    let direction = if is_input { Direction::Input } else { Direction::Output };
    Comparison { old, new, direction }.breaks(name, old, new)
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |pointer| document.pointer(&pointer[1..]).expect(pointer))
}

fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn gained(old: &Value, new: &Value) -> bool {
    elements(new).iter().any(|element| !elements(old).contains(element))
}

/// The `enum` that is equivalent to a string constant, or to a `oneOf` of them.
fn as_enum(schema: &Value) -> Option<Value> {
    let choices = schema["oneOf"].as_array().map_or(std::slice::from_ref(schema), Vec::as_slice);
    let constants = choices.iter().map(|choice| choice["const"].as_str());
    Some(json!({ "type": "string", "enum": constants.collect::<Option<Vec<_>>>()? }))
}

impl Comparison<'_> {
    fn breaks(self, place: &str, old: &Value, new: &Value) -> Vec<String> {
        let (old, new) = (resolve(self.old, old), resolve(self.new, new));
        let enums = (as_enum(old), as_enum(new));
        let (old, new) = (enums.0.as_ref().unwrap_or(old), enums.1.as_ref().unwrap_or(new));
        match (old, new) {
            // It echoes the request, so a program gets no value that it does not know.
            _ if place.ends_with("/`asked`") && self.direction == Direction::Output => {
                Self { direction: Direction::Input, ..self }.breaks(place, old, new)
            }
            (Value::Object(members), Value::Object(_)) if place.ends_with("/properties") => members
                .iter()
                .flat_map(|(name, old)| self.breaks(&format!("{place}/`{name}`"), old, &new[name]))
                .collect(),
            (Value::Object(keywords), Value::Object(_)) => {
                let mut breaks =
                    Vec::from_iter(self.narrowing(old, new).map(|what| format!("{place}: {what}")));
                for (keyword, old) in keywords {
                    if ANNOTATIONS.contains(&keyword.as_str())
                        || (keyword == "required" && self.direction == Direction::Input)
                    {
                        continue;
                    }
                    let direction = if keyword == "responses" { Direction::Output } else { self.direction };
                    breaks.extend(Self { direction, ..self }.breaks(
                        &format!("{place}/{keyword}"),
                        old,
                        &new[keyword],
                    ));
                }
                breaks
            }
            (Value::Array(old), Value::Array(new)) if !new.is_empty() => {
                let closest = |old| new.iter().map(|new| self.breaks(place, old, new)).min_by_key(Vec::len);
                old.iter().filter_map(closest).flatten().collect()
            }
            // Both `true` and `{}` accept any value.
            _ if old == new || (old == true && *new == json!({})) => Vec::new(),
            _ => vec![format!("{place}: was {old}, is {new}")],
        }
    }

    /// An addition that breaks existing programs.
    fn narrowing(self, old: &Value, new: &Value) -> Option<&'static str> {
        if self.direction == Direction::Output {
            let more_cases = elements(&new["oneOf"]).len() > elements(&old["oneOf"]).len();
            return (gained(&old["enum"], &new["enum"]) || more_cases).then_some("a new enum value");
        }
        let required = |operation: &Value| {
            elements(&operation["parameters"]).iter().filter(|it| it["required"] == true).count()
        };
        let narrowed = gained(&old["required"], &new["required"])
            || (new["required"] == true && old["required"] != true)
            || (new["additionalProperties"] == false && old["additionalProperties"] != false)
            || required(new) > required(old)
            || CONSTRAINTS.iter().any(|keyword| old[keyword].is_null() && !new[keyword].is_null());
        narrowed.then_some("a new requirement")
    }
}

#[test]
fn a_change_is_judged_by_its_direction() {
    let old = r#"{"required":["a"],"properties":{"a":{"enum":[1,2]},"title":{"type":"string"}}}"#;
    for (from, to, breaks_input_and_output) in [
        (r#""a":"#, r#""b":{},"a":"#, [false, false]),
        ("title", "name", [true, true]),
        ("string", "integer", [true, true]),
        ("[1,2]", "[1]", [true, true]),
        ("[1,2]", "[1,2,3]", [false, true]),
        (r#"["a"]"#, "[]", [false, true]),
        (r#"["a"]"#, r#"["a","title"]"#, [true, false]),
        (r#""type""#, r#""maxLength":3,"type""#, [true, false]),
    ] {
        let [old, new] = [old, &old.replace(from, to)].map(|text| serde_json::from_str(text).unwrap());
        let found = ["scenario.json", "status.json"].map(|name| !file_breaks(name, &old, &new).is_empty());
        assert_eq!(found, breaks_input_and_output, "{to}");
    }
}

#[test]
fn constants_and_an_enum_are_compared_by_their_values() {
    let old = json!({"oneOf": [{"const": "a"}, {"const": "b"}]});
    for (values, breaks) in [(json!(["a", "b"]), false), (json!(["a"]), true), (json!(["a", "b", "c"]), true)]
    {
        let new = json!({"type": "string", "enum": values});
        assert_eq!(!file_breaks("status.json", &old, &new).is_empty(), breaks, "{new}");
    }
}
