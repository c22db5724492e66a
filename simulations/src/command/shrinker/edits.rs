//! The reductions that `sim shrink` tries on a failing scenario file.
//!
//! Each removes something or lowers a number, so a search always ends.

use std::ops::Range;

use toml::Value;

use crate::scenario::Span;

/// Keys whose default may be larger or stricter than their value.
const KEPT: [&str; 10] = [
    "confirm_share",
    "confirm_timeout",
    "documents",
    "drain",
    "on",
    "rate",
    "seed",
    "value",
    "workload",
    "writers",
];
/// Keys for which a lower value is a simpler scenario.
const HALVED: [&str; 6] = ["at", "documents", "duration", "for", "rate", "until"];
/// The lists of faults and commands.
const EVENTS: [&str; 5] = ["command", "erase", "fault", "readmit", "revoke"];
/// Keys that hold names of nodes.
const SELECTORS: [&str; 10] =
    ["confirm_from", "from", "nodes", "of", "on", "pairs", "per", "sides", "to", "writers"];

/// Keys and list indexes from the top of the file.
type Path = Vec<String>;

/// One way to make a file smaller.
pub(super) enum Edit {
    Remove(Path),
    /// Removes a key; valid only if that does not change the scenario.
    RemoveDefault(Path),
    Halve(Path),
    /// Removes nodes of a group and renumbers the rest.
    RemoveNodes {
        group: usize,
        ordinals: Range<i64>,
    },
}

/// Every edit of `file`, with those that save the most simulation time first.
pub(super) fn all(file: &Value) -> Vec<Edit> {
    let mut edits = Vec::new();
    collect(file, &[], &mut edits);
    for (group, table) in file.get("group").and_then(Value::as_array).into_iter().flatten().enumerate() {
        let count = table.get("count").and_then(Value::as_integer).unwrap_or(0);
        let mut size = count;
        while size > 0 {
            edits.extend((0..count / size).map(|chunk| Edit::RemoveNodes {
                group,
                ordinals: count - (chunk + 1) * size..count - chunk * size,
            }));
            size /= 2;
        }
    }
    edits.sort_by_key(|edit| match edit {
        Edit::Remove(path) if EVENTS.contains(&path[0].as_str()) && path.len() <= 2 => 0,
        Edit::RemoveNodes { .. } => 1,
        Edit::Halve(_) => 2,
        Edit::Remove(_) | Edit::RemoveDefault(_) => 3,
    });
    edits
}

fn collect(value: &Value, parent: &[String], edits: &mut Vec<Edit>) {
    let children: Vec<(String, &Value)> = match value {
        Value::Table(table) => table.iter().map(|(key, value)| (key.clone(), value)).collect(),
        Value::Array(items) => {
            items.iter().enumerate().rev().map(|(index, item)| (index.to_string(), item)).collect()
        }
        _ => return,
    };
    for (key, child) in children {
        let path = [parent, std::slice::from_ref(&key)].concat();
        let remove = if KEPT.contains(&key.as_str()) { Edit::RemoveDefault } else { Edit::Remove };
        // Without its data, its `if` or a part of its `op`, an assertion would fail for another reason.
        let is_meaning = path[0] == "data"
            || ["write", "assert"].contains(&path[0].as_str()) && path.len() > 2 && key != "every";
        edits.extend((!is_meaning).then(|| remove(path.clone())));
        if HALVED.contains(&key.as_str()) && path[0] != "assert" {
            edits.push(Edit::Halve(path.clone()));
        }
        // Without its pairs, a topology would be read from a file that is not part of the run.
        if key != "topology" && key != "op" {
            collect(child, &path, edits);
        }
    }
}

impl Edit {
    /// The edited file, which may fail lint. `None` if the edit changes nothing.
    pub(super) fn apply(&self, file: &Value) -> Option<Value> {
        let mut file = file.clone();
        match self {
            Self::Remove(path) | Self::RemoveDefault(path) => {
                let (key, parent) = path.split_last()?;
                match at(&mut file, parent)? {
                    Value::Array(items) => items.remove(key.parse().ok()?),
                    table => table.as_table_mut()?.remove(key)?,
                };
            }
            Self::Halve(path) => {
                let value = at(&mut file, path)?;
                *value = half(value)?;
            }
            Self::RemoveNodes { group, ordinals } => {
                let groups = file.get_mut("group")?.as_array_mut()?;
                let prefix = format!("{}-", groups[*group].get("name")?.as_str()?);
                match groups[*group].get("count")?.as_integer()? - (ordinals.end - ordinals.start) {
                    0 => drop(groups.remove(*group)),
                    left => groups[*group]["count"] = left.into(),
                }
                renumber(&mut file, &prefix, ordinals);
            }
        }
        Some(file)
    }
}

fn at<'a>(file: &'a mut Value, path: &[String]) -> Option<&'a mut Value> {
    path.iter().try_fold(file, |value, key| match value {
        Value::Array(items) => items.get_mut(key.parse::<usize>().ok()?),
        table => table.get_mut(key),
    })
}

/// Half of a count, rate or duration, rounded down to stay readable, unless that is zero.
fn half(value: &Value) -> Option<Value> {
    match value {
        Value::Integer(count) => (*count > 1).then(|| (count / 2).into()),
        // This halves the rate and rounds it down to tenths.
        Value::Float(rate) => (*rate >= 0.2).then(|| ((rate * 5.0).floor() / 10.0).into()),
        _ => {
            let seconds = value.as_str()?.parse::<Span>().ok()?.0 / 2_000_000;
            (seconds > 0).then(|| Span::seconds(seconds).to_string().into())
        }
    }
}

/// Renumbers node names after removing the ordinals `removed` from the group with `prefix`. Returns false if `value` no
/// longer names any node.
fn renumber(value: &mut Value, prefix: &str, removed: &Range<i64>) -> bool {
    match value {
        Value::String(name) => {
            match name.strip_prefix(prefix).and_then(|ordinal| ordinal.parse::<i64>().ok()) {
                Some(ordinal) if removed.contains(&ordinal) => return false,
                Some(ordinal) if ordinal >= removed.end => {
                    *name = format!("{prefix}{}", ordinal - (removed.end - removed.start))
                }
                _ => {}
            }
        }
        Value::Array(items) => {
            items.retain_mut(|item| renumber(item, prefix, removed));
            return !items.is_empty();
        }
        Value::Table(table) => {
            for (key, value) in table.iter_mut() {
                if key != "op"
                    && (!value.is_str() || SELECTORS.contains(&key.as_str()))
                    && !renumber(value, prefix, removed)
                {
                    // Lint rejects an empty selector.
                    *value = Value::Array(Vec::new());
                }
            }
        }
        _ => {}
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_follow_their_nodes_when_others_are_removed() {
        let file = |count: u32, faults: &str| -> Value {
            toml::from_str(&format!(
                "name = 'n-4'\ngroup = [{{ name = 'n', count = {count} }}]\nfault = [{faults}]"
            ))
            .expect("TOML")
        };
        let before = file(5, "{ on = 'n-4' }, { sides = [['n-0', 'n-1'], 'n-2', 'n-3'] }, { on = 'n-1' }");
        let after = file(3, "{ on = 'n-2' }, { sides = [['n-0'], 'n-1'] }, { on = [] }");
        assert_eq!(Edit::RemoveNodes { group: 0, ordinals: 1..3 }.apply(&before), Some(after));
    }
}
