//! The data section of a run record: final documents, conflicts and the results of assertions. It is saved as the
//! member `data`.
//!
//! Values are JSON text for people: counters and texts are plain, and long values are cut.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RunRecord;

/// Longest value, in characters.
const VALUE_CHARS_MAX: usize = 300;

/// The same for a final document.
const FINAL_CHARS_MAX: usize = 64 * 1024;

/// Most items of each kind in the summary of a run.
pub(crate) const SUMMARY_ITEMS_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Data {
    /// True if the scenario has its own data, writes or assertions.
    pub(crate) is_own: bool,
    /// The number of documents at the end.
    pub(crate) documents_total: u64,
    /// The first of them: those that changed, then the others.
    pub(crate) documents: Vec<Final>,
    /// The number of open conflicts at the end, and of the values that they hide.
    pub(crate) conflicts_total: u64,
    pub(crate) hidden_total: u64,
    /// The first of them.
    pub(crate) conflicts: Vec<Conflict>,
    /// The groups in which a write took a second or more to arrive.
    pub(crate) stale: Vec<Stale>,
    /// True if the run does not time deliveries, so that an empty `stale` proves nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_untimed: bool,
    /// For each group, the longest time for which a running node lacked a live entry. The longest comes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lacked_entries: Vec<Absence>,
    /// The first of the acknowledged writes that were lost with a disk. The text is the document's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lost: Vec<Step>,
    /// Absent for real processes, and before 0.8.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fates: Option<Fates>,
    /// A digest of the final names and values. Absent with a random workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<String>,
    /// True if neither `wins` nor time decided a final conflict between two values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_arbitrary_winner: bool,
    pub(crate) assertions: Vec<Checked>,
    /// The number of writes that were not made because of their `if`.
    pub(crate) skipped_writes: u64,
    /// The numbers of the `[[write]]` tables whose `if` never matched, from 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) never_matched: Vec<u64>,
    /// The first of the scenario's own writes that a node refused, with the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_refusal: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) timeline: Option<Timeline>,
}

/// What became of the acknowledged changes to documents. A transaction counts once for each that it changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fates {
    /// The sum of the next six.
    pub(crate) total: u64,
    pub(crate) arrived: u64,
    /// Some node still lacked them at the end.
    pub(crate) pending: u64,
    pub(crate) lost: u64,
    /// By a revocation or a fork.
    pub(crate) dropped: u64,
    /// By a prune.
    pub(crate) hidden: u64,
    /// Erased or discarded while they were hidden.
    pub(crate) erased: u64,
    /// The numbers of confirmed ones among the lost, and among the dropped, hidden and erased.
    pub(crate) lost_confirmed: u64,
    pub(crate) taken_confirmed: u64,
    /// The first of the dropped, hidden and erased. The text is the document's name and the fate.
    pub(crate) listed: Vec<Step>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Final {
    pub(crate) name: String,
    pub(crate) value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Conflict {
    pub(crate) document: String,
    pub(crate) pointer: String,
    /// The shown value comes first.
    pub(crate) values: Vec<Authored>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Authored {
    pub(crate) value: String,
    pub(crate) author: String,
}

/// The longest time for which a node of a group lacked an acknowledged write.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stale {
    pub(crate) group: String,
    pub(crate) longest_us: u64,
    /// True if one still lacked a write at the end.
    pub(crate) is_behind: bool,
}

/// A period in which a running node lacked a document or an entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(crate) node: u32,
    pub(crate) name: String,
    pub(crate) from_us: u64,
    pub(crate) for_us: u64,
}

/// The result of an assertion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) name: String,
    pub(crate) holds: String,
    /// The times and nodes that it is limited to, such as `at the end`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) scope: String,
    pub(crate) checks: u64,
    /// The distinct names that it checked, and the expiring entries under its prefix that it did not.
    #[serde(default)]
    pub(crate) documents: u64,
    #[serde(default)]
    pub(crate) entries: u64,
    #[serde(default)]
    pub(crate) entries_skipped: u64,
    /// The longest absence that its filter passed over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) absent: Option<Absence>,
    /// Its nodes that could never be read in its window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unchecked_nodes: Vec<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<Failure>,
}

/// The first value that failed an assertion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) at_us: u64,
    pub(crate) node: u32,
    pub(crate) document: String,
    pub(crate) value: String,
    /// True if `document` is the prefix, and `value` the number of names under it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_count: bool,
    /// The same for the sum of a field under it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_sum: bool,
    /// The number of writes to the document that the node had, and the latest of them.
    pub(crate) writes_total: u64,
    pub(crate) writes: Vec<Step>,
}

/// One document's values on each node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    pub(crate) document: String,
    pub(crate) values: Vec<Step>,
    /// The time after which no further value was recorded, if there were too many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cut_us: Option<u64>,
}

/// A value that a node began to show, or a write that it made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) at_us: u64,
    pub(crate) node: u32,
    pub(crate) text: String,
}

impl Final {
    pub(crate) fn new(name: &str, value: &Value) -> Self {
        Self { name: name.to_owned(), value: cut(&plain(value).to_string(), FINAL_CHARS_MAX) }
    }
}

impl Fates {
    /// The number of writes that a revocation, a fork, a prune or an erasure has taken.
    pub(crate) fn taken(&self) -> u64 {
        self.dropped + self.hidden + self.erased
    }
}

impl Data {
    pub(crate) fn failed_assertions(&self) -> usize {
        self.assertions.iter().filter(|checked| checked.failure.is_some()).count()
    }
}

impl Stale {
    /// Summarises the late writes of a run by group.
    pub(crate) fn of(record: &RunRecord) -> Vec<Self> {
        let mut groups = BTreeMap::<&str, Self>::new();
        for waited in &record.waits {
            let Some(node) = record.nodes.get(waited.node as usize) else { continue };
            let stale = groups.entry(&node.group).or_default();
            stale.group.clone_from(&node.group);
            stale.longest_us = stale.longest_us.max(waited.longest_us);
            stale.is_behind |= waited.never > 0;
        }
        groups.into_values().collect()
    }
}

/// A value as people read it. `None` is an absent or deleted document.
pub(crate) fn display(value: Option<&Value>) -> String {
    value.map_or_else(|| "(none)".to_owned(), |value| cut(&plain(value).to_string(), VALUE_CHARS_MAX))
}

/// One value of a conflict. `None` is a deletion.
pub(crate) fn display_conflicting(value: Option<&Value>) -> String {
    value.map_or_else(|| "a deletion".to_owned(), |value| display(Some(value)))
}

/// Cuts text to at most this many characters, and marks the cut.
pub(crate) fn cut(text: &str, chars_max: usize) -> String {
    if text.chars().nth(chars_max).is_none() {
        return text.to_owned();
    }
    text.chars().take(chars_max.saturating_sub(1)).chain(['…']).collect()
}

fn plain(value: &Value) -> Value {
    match value {
        Value::Object(members) => match members.get("$counter").or(members.get("$text")) {
            Some(inner) if members.len() == 1 => inner.clone(),
            _ => members.iter().map(|(key, value)| (key.clone(), plain(value))).collect(),
        },
        Value::Array(items) => items.iter().map(plain).collect(),
        other => other.clone(),
    }
}
