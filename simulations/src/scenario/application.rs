//! The scenario tables that model the user's application: initial documents (`[[data]]`), writes (`[[write]]`) and
//! assertions (`[[assert]]`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use starling_api::client::Confirm;
use starling_api::member::Nodes;
use starling_api::transaction::WRITES_MAX;
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::{Edit, Json, body};
use starling_crdt::protocol::entry::Put;

use super::layout::NODE;
use super::tree::{self, Diagnostic, Node};
use super::{NodePlan, Selector, Span};
use crate::scenario::formatting::time;

/// The placeholder for the name of a node's group.
const GROUP: &str = "{group}";
/// The placeholder for the number of a write's repetition.
const REPETITION: &str = "{n}";

/// The keys that a scenario with its own data or writes may leave out.
pub(crate) const DEFAULTS: [(&str, &str); 4] = [
    ("summary", "summary = 'A scenario with its own data.'"),
    ("learn", "learn = 'What the faults do to that data.'"),
    ("workload", "workload = { rate = 0.0, documents = 1 }"),
    ("expect", "expect = { no_lost_writes = true }"),
];

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Application {
    pub(crate) data: Vec<Data>,
    #[serde(rename = "write")]
    pub(crate) writes: Vec<Write>,
    #[serde(rename = "assert")]
    pub(crate) assertions: Vec<Assertion>,
}

/// A `[[data]]`, after its file has been embedded.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Data {
    json: String,
}

/// A `[[write]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Write {
    #[serde(default)]
    pub(crate) on: Selector,
    #[serde(default)]
    pub(crate) at: Span,
    pub(crate) every: Option<Span>,
    pub(crate) until: Option<Span>,
    /// A line of a batch, as a table or as JSON text, or the list of a transaction's lines.
    op: Value,
    #[serde(rename = "if")]
    condition: Option<String>,
    #[serde(default)]
    always: bool,
    #[serde(default)]
    wins: bool,
    pub(super) confirm: Option<Nodes>,
    pub(crate) confirm_from: Option<Selector>,
    pub(crate) confirmed: Option<bool>,
    pub(super) confirm_timeout: Option<Span>,
    ttl: Option<Span>,
    #[serde(default)]
    pub(crate) optional: bool,
}

/// An `[[assert]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Assertion {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) prefix: String,
    pub(crate) holds: Option<String>,
    pub(super) count_min: Option<u64>,
    pub(super) count_max: Option<u64>,
    pub(crate) sum: Option<String>,
    pub(super) sum_min: Option<f64>,
    pub(super) sum_max: Option<f64>,
    #[serde(default)]
    pub(crate) on: Selector,
    pub(crate) from: Option<Span>,
    pub(crate) until: Option<Span>,
    #[serde(default)]
    pub(crate) when: When,
    #[serde(default)]
    pub(crate) entries: bool,
    #[serde(default)]
    pub(crate) optional: bool,
}

/// The states that an assertion checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum When {
    #[default]
    Always,
    End,
}

/// A write as one node makes it.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    /// Never empty.
    pub(crate) lines: Vec<Line>,
    pub(crate) is_transaction: bool,
    pub(crate) condition: Option<String>,
    pub(crate) always: bool,
    pub(crate) wins: bool,
    pub(crate) confirm: Option<Confirm>,
    /// For an expiring entry, its put and its TTL.
    pub(crate) entry: Option<(Put, Duration)>,
}

/// A line of a batch or of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) text: String,
    pub(crate) document: DocumentName,
    pub(crate) edit: Edit,
    pub(crate) if_absent: bool,
}

impl Line {
    fn parse(text: String, is_transaction: bool) -> Result<Self, String> {
        if !is_transaction {
            let (document, edit) = body::batch_line(text.as_bytes()).1.map_err(|error| error.to_string())?;
            return Ok(Self { text, document, edit, if_absent: false });
        }
        match body::TransactionLine::parse(text.as_bytes()).map_err(|error| error.to_string())? {
            body::TransactionLine { if_heads: Some(_), .. } => {
                Err("a scenario cannot know heads: replace \"if_heads\" with a patch that tests a value"
                    .to_owned())
            }
            body::TransactionLine { document, edit, if_absent, .. } => {
                Ok(Self { text, document, edit, if_absent })
            }
        }
    }
}

impl Operation {
    /// The document of its first line, which `if` reads.
    pub(crate) fn document(&self) -> &DocumentName {
        &self.lines[0].document
    }

    pub(crate) fn documents(&self) -> impl Iterator<Item = &DocumentName> {
        self.lines.iter().map(|line| &line.document)
    }
}

impl Application {
    pub(crate) fn is_empty(&self) -> bool {
        self.data.is_empty() && self.writes.is_empty() && self.assertions.is_empty()
    }

    /// The initial documents. A later `[[data]]` replaces a document of an earlier one.
    pub(crate) fn documents(&self) -> BTreeMap<DocumentName, Json> {
        // Lint has refused the data that does not parse.
        self.data.iter().filter_map(|data| data.documents().ok()).flatten().collect()
    }
}

impl Data {
    /// Parses an object of names and values, or the lines of `export --format ndjson`.
    pub(super) fn documents(&self) -> Result<Vec<(DocumentName, Json)>, String> {
        let mut lines = self.json.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()).peekable();
        if lines.peek().is_some_and(|(line, _)| body::batch_line(line.as_bytes()).0.is_some()) {
            let put = |(line, number): (&str, usize)| match body::batch_line(line.as_bytes()).1 {
                Ok((name, Edit::Put { value, base: None })) => Ok((name, value)),
                Ok(_) => Err(format!("line {number}: only a put can be data; make this a [[write]]")),
                Err(error) => Err(format!("line {number}: {error}")),
            };
            return lines.map(put).collect();
        }
        let expected = "expected an object of names and documents, or the output of `starling export`";
        let Json::Map(members) = Json::parse(&self.json).map_err(|error| format!("{error}: {expected}"))?
        else {
            return Err(expected.to_owned());
        };
        let document = |(name, value): (String, Json)| match (DocumentName::new(name.as_str()), value) {
            (Ok(name), value @ Json::Map(_)) => Ok((name, value)),
            (Ok(_), _) => Err(format!("the value of {name:?} is not an object: {expected}")),
            (Err(error), _) => Err(format!("{name:?}: {error}")),
        };
        members.into_iter().map(document).collect()
    }
}

impl Assertion {
    /// The allowed numbers of documents, if it limits them.
    pub(crate) fn counts(&self) -> Option<RangeInclusive<u64>> {
        self.count_min
            .or(self.count_max)
            .map(|_| self.count_min.unwrap_or(0)..=self.count_max.unwrap_or(u64::MAX))
    }

    /// The allowed sums, if it limits them.
    pub(crate) fn sums(&self) -> Option<RangeInclusive<f64>> {
        self.sum_min
            .or(self.sum_max)
            .map(|_| self.sum_min.unwrap_or(f64::MIN)..=self.sum_max.unwrap_or(f64::MAX))
    }

    /// The times and nodes that it is limited to, as text. Empty if it has no limit.
    pub(crate) fn scope(&self) -> String {
        let limits = [
            (self.when == When::End).then(|| "at the end".to_owned()),
            (!self.on.of.is_empty()).then(|| format!("on {}", self.on.of.join(", "))),
            self.from.map(|from| format!("from {}", time(from.0))),
            self.until.map(|until| format!("until {}", time(until.0))),
        ];
        Vec::from_iter(limits.into_iter().flatten()).join(" ")
    }

    /// Its filter and its limits, as text.
    pub(crate) fn condition(&self) -> String {
        let min = self.count_min.map(|min| format!("count_min = {min}"));
        let max = self.count_max.map(|max| format!("count_max = {max}"));
        let sum = self.sum.as_ref().map(|pointer| format!("sum = {pointer:?}"));
        let sum_min = self.sum_min.map(|min| format!("sum_min = {min}"));
        let sum_max = self.sum_max.map(|max| format!("sum_max = {max}"));
        Vec::from_iter([self.holds.clone(), min, max, sum, sum_min, sum_max].into_iter().flatten()).join(", ")
    }
}

impl Write {
    /// The number of other nodes that it waits for.
    pub(super) fn confirming_nodes(&self) -> Option<Nodes> {
        self.confirm.or(self.confirm_from.as_ref().map(|_| Nodes::AtLeast(1)))
    }

    /// The times at which it is made, in a scenario of this duration.
    pub(crate) fn times(&self, duration: Span) -> impl Iterator<Item = u64> + use<> {
        let every = self.every.filter(|every| every.0 > 0);
        let until = self.until.unwrap_or(duration).min(duration);
        std::iter::successors(Some(self.at.0), move |at| at.checked_add(every?.0))
            .take_while(move |at| *at < until.0)
    }

    /// Returns true if its repetitions differ.
    pub(crate) fn is_numbered(&self) -> bool {
        self.op.to_string().contains(REPETITION)
            || self.condition.as_ref().is_some_and(|it| it.contains(REPETITION))
    }

    /// Fills in the node's name and group, and the number of the repetition, counted from 1.
    pub(crate) fn on_node(&self, node: &NodePlan<'_>, repetition: usize) -> Result<Operation, String> {
        let fill = |text: &str| {
            // Both JSON and filters have the placeholders inside of strings.
            let escaped = |name: &str| {
                let quoted = Value::from(name).to_string();
                quoted[1..quoted.len() - 1].to_owned()
            };
            text.replace(REPETITION, &repetition.to_string())
                .replace(NODE, &escaped(&node.name))
                .replace(GROUP, &escaped(&node.group.name))
        };
        let is_transaction = self.op.is_array();
        let parse = |op: &Value| {
            Line::parse(fill(&op.as_str().map_or_else(|| op.to_string(), str::to_owned)), is_transaction)
        };
        let ops = self.op.as_array().map_or(std::slice::from_ref(&self.op), Vec::as_slice);
        let lines = ops.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut seen = BTreeSet::new();
        if !(1..=WRITES_MAX).contains(&lines.len()) {
            return Err(format!("a transaction must have 1 to {WRITES_MAX} writes"));
        } else if let Some(line) = lines.iter().find(|line| !seen.insert(&line.document)) {
            return Err(format!(
                "{:?} is written twice: combine its writes in one patch",
                line.document.as_str()
            ));
        } else if let Some(name) = lines.iter().find_map(|line| placeholder(line.document.as_str())) {
            return Err(format!("unknown placeholder {{{name}}}: use {NODE}, {GROUP} or {REPETITION}"));
        } else if is_transaction && (self.always || self.wins || self.ttl.is_some()) {
            return Err("a transaction cannot have \"always\", \"wins\" or \"ttl\"".to_owned());
        }
        let Line { document, edit, .. } = &lines[0];
        if self.always && !matches!(edit, Edit::Set { .. }) {
            return Err("\"always\" needs op = \"set\"".to_owned());
        }
        if self.wins && !matches!(edit, Edit::Set { .. }) {
            return Err("\"wins\" needs op = \"set\"".to_owned());
        }
        Ok(Operation {
            entry: self.entry(document, edit)?,
            lines,
            is_transaction,
            condition: self.condition.as_deref().map(fill),
            always: self.always,
            wins: self.wins,
            confirm: self
                .confirming_nodes()
                .map(|nodes| super::workload::confirm(nodes, self.confirm_timeout)),
        })
    }

    fn entry(&self, name: &DocumentName, edit: &Edit) -> Result<Option<(Put, Duration)>, String> {
        let Some(ttl) = self.ttl.map(|ttl| Duration::from_micros(ttl.0)) else { return Ok(None) };
        match edit {
            _ if self.confirming_nodes().is_some() => {
                Err("an expiring entry cannot be confirmed: remove \"confirm\" and \"confirm_from\""
                    .to_owned())
            }
            Edit::Put { value, base: None } => {
                Ok(Some((Put::new(name.clone(), value, ttl).map_err(|error| error.to_string())?, ttl)))
            }
            _ => Err("\"ttl\" needs op = \"put\"".to_owned()),
        }
    }
}

/// The first text between braces.
fn placeholder(name: &str) -> Option<&str> {
    Some(name.split_once('{')?.1.split_once('}')?.0)
}

/// Adds the keys that a scenario with its own data or writes has left out.
pub(super) fn add_defaults(file: &mut Node) {
    let is_own = ["data", "write", "assert"].iter().any(|key| file.member(key).is_some());
    let (tree::Value::Table(members), true) = (&mut file.value, is_own) else { return };
    let absent = BTreeSet::from_iter(DEFAULTS.iter().filter(|(key, _)| !members.contains_key(*key)));
    for (_, text) in absent {
        if let Ok(Node { value: tree::Value::Table(default), .. }) = tree::read(&file.place.file, text) {
            members.extend(default);
        }
    }
}

/// Replaces the `file` of each `[[data]]` with its contents, so that a saved run needs no other file.
pub(super) fn embed_data(file: &mut Node, found: &mut Vec<Diagnostic>) {
    let tree::Value::Table(members) = &mut file.value else { return };
    let Some((_, Node { value: tree::Value::List(tables), .. })) = members.get_mut("data") else { return };
    for Node { place, value } in tables {
        let tree::Value::Table(keys) = value else { continue };
        match (keys.remove("file"), keys.contains_key("json")) {
            (None, true) => {}
            (Some((key, mut name)), false) => {
                // The path is relative to the file that names it, which may be one that is extended.
                let beside = Path::new(&*name.place.file).parent().unwrap_or(Path::new(""));
                let path = beside.join(name.text().unwrap_or_default());
                match super::load::read_file(&path, "") {
                    Ok(text) => name.value = tree::Value::Text(text),
                    Err(error) => {
                        found.push(name.place.complain(format!("{}: {}", path.display(), error.words)))
                    }
                }
                keys.insert("json".to_owned(), (key, name));
            }
            _ => found.push(place.complain("set either \"file\" or \"json\"")),
        }
    }
}
