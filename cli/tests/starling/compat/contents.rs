//! What a store holds, as the command line reports it.

use std::path::Path;

use serde_json::{Map, Value, json};

use crate::support::{run_with_input, starling};

/// Members that hold prose, or that differ after a restore.
const UNSTABLE: [&str; 4] = ["reason", "advice", "summary", "position"];

/// A command's JSON output; an array if it prints no value or several. It reads what the store holds, also on a node
/// that has not synced.
pub fn ask(directory: &Path, command: &str) -> Value {
    let options = ["--output", "json", "--data-dir", directory.to_str().unwrap()];
    let mut program = starling(options.into_iter().chain(command.split(' ')));
    // Unlike the flag, the variables do not trouble an older release that makes a recording.
    program.envs(
        ["EXPORT", "LS", "HISTORY", "CONFLICTS"].map(|name| (format!("STARLING_{name}_ALLOW_STALE"), "true")),
    );
    let ran = run_with_input(program, "").expect(0);
    let values = serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>();
    let mut values: Vec<Value> = values.map(Result::unwrap).collect();
    if values.len() == 1 { values.remove(0) } else { Value::Array(values) }
}

/// The answer to each inspecting command, and to `more`, by its command line.
pub fn answers(directory: &Path, more: &[&str]) -> Value {
    offline_answers(directory, &[&["conflicts"], more].concat())
}

/// Like [`answers`], without the commands that need a running node.
pub fn offline_answers(directory: &Path, more: &[&str]) -> Value {
    let mut commands: Vec<String> =
        ["export", "ls", "quarantine", "forks"].iter().chain(more).map(|it| it.to_string()).collect();
    for name in ask(directory, "export").as_object().unwrap().keys() {
        commands.extend([format!("get {name}"), format!("history {name}")]);
    }
    let answers = commands.into_iter().map(|command| (command.clone(), ask(directory, &command)));
    answers.collect::<Map<_, _>>().into()
}

pub fn assert_same(directory: &Path, recorded: &Value) {
    assert_eq!(ask(directory, "export"), recorded["export"]);
    for (command, answer) in recorded.as_object().unwrap() {
        assert_eq!(lost(command, answer, &ask(directory, command)), Vec::<String>::new());
    }
}

/// The places of `old` that differ in `new`. Objects may gain members.
pub fn lost(place: &str, old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(members)) => {
            let stable = old
                .iter()
                .filter(|(name, _)| !(UNSTABLE.contains(&name.as_str()) && members.contains_key(*name)));
            stable.flat_map(|(name, old)| lost(&format!("{place}/{name}"), old, &new[name])).collect()
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).flat_map(|(old, new)| lost(place, old, new)).collect()
        }
        _ if old == new => Vec::new(),
        _ => vec![format!("{place}: was {old}, is {new}")],
    }
}

#[test]
fn a_lost_member_or_element_is_found() {
    let old = json!({"items": [{"a": 1}]});
    assert!(lost("", &old, &json!({"items": [{"a": 1, "b": 2}]})).is_empty());
    for new in [json!({}), json!({"items": []}), json!({"items": [{"a": 2}]})] {
        assert_eq!(lost("", &old, &new).len(), 1, "{new}");
    }
}
