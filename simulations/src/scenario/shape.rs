//! The schema types that describe the scenario file format, and the validator that checks a file against them.
//!
//! One table lists every key with its meaning, type and range. Validation and the JSON Schema are both derived from it.
//! A test compares it with the serde types, so that all three agree.

use super::tree::{Diagnostic, Node, Position, Value, list_header};

/// The type and range of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    /// Any text that is not empty.
    Text,
    /// A whole number between two bounds.
    Whole(i64, i64),
    /// A number between two bounds.
    Number(f64, f64),
    /// `true` or `false`.
    Flag,
    /// A span of time, `"90s"`.
    Span,
    /// A span of time that may be negative, `"-2s"`.
    Offset,
    /// A size, `"64KiB"`.
    Size,
    /// A bandwidth, `"10Mbit"`.
    Bandwidth,
    /// A span of time or `"healed"`.
    Until,
    /// A number of nodes, `"all"` or `"reachable"`.
    CountOrAll,
    /// A node selector.
    Selector,
    /// A JSON object, as a table or as text.
    Json,
    /// One of a fixed set of strings.
    Choice(&'static [&'static str]),
    /// A list of values of one shape.
    List(&'static Shape),
    /// Named members.
    Table(&'static [Field]),
    /// Named members, some of which depend on the value of `tag`.
    Tagged { tag: &'static str, common: &'static [Field], variants: &'static [Variant] },
}

/// A member of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    pub name: &'static str,
    pub words: &'static str,
    pub shape: Shape,
    pub required: bool,
    /// True if it is saved as it was written.
    pub verbatim: bool,
}

/// The members that belong to one value of a tag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Variant {
    pub name: &'static str,
    pub words: &'static str,
    pub fields: &'static [Field],
}

/// A required member.
pub(crate) const fn must(name: &'static str, shape: Shape, words: &'static str) -> Field {
    Field { name, words, shape, required: true, verbatim: false }
}

/// An optional member.
pub(crate) const fn may(name: &'static str, shape: Shape, words: &'static str) -> Field {
    Field { name, words, shape, required: false, verbatim: false }
}

/// An optional member that is [saved as it was written](super::verbatim).
pub(crate) const fn verbatim(name: &'static str, shape: Shape, words: &'static str) -> Field {
    Field { verbatim: true, ..may(name, shape, words) }
}

/// The members of a selector written as a table.
pub(crate) const SELECTOR_TABLE: &[Field] = &[
    may("of", Shape::List(&Shape::Text), "Names of groups or nodes; without it, every node."),
    may("percent", Shape::Number(0.1, 100.0), "Choose this percentage of them at random."),
    may("random", Shape::Whole(1, super::NODES_MAX as i64), "Choose this many of them at random."),
];

/// Checks `node` against `shape` and appends the errors to `found`.
pub(crate) fn check(node: &Node, shape: &Shape, found: &mut Vec<Diagnostic>) {
    let mut complain = |words: String| found.push(node.place.complain(words));
    match (shape, &node.value) {
        (Shape::Text, Value::Text(text)) if text.trim().is_empty() => {
            complain("this must not be empty".into())
        }
        (Shape::Json, Value::Text(_) | Value::Table(_) | Value::List(_)) => {}
        (Shape::Text, Value::Text(_)) | (Shape::Flag, Value::Flag(_)) => {}
        (Shape::Whole(min, max), Value::Whole(whole)) => {
            if !(min..=max).contains(&whole) {
                complain(format!("{whole} is out of range: {min} to {max}"));
            }
        }
        (Shape::Number(min, max), Value::Whole(_) | Value::Number(_)) => {
            let number = number(&node.value);
            if !(*min..=*max).contains(&number) {
                complain(format!("{number} is out of range: {min} to {max}"));
            }
        }
        (Shape::Choice(words), Value::Text(text)) if !words.contains(&text.as_str()) => {
            complain(format!("{text:?} is not a valid value{}", suggestion(text, words.iter().copied())));
        }
        (Shape::Choice(_), Value::Text(_)) => {}
        (Shape::CountOrAll, Value::Text(text)) if text == "all" || text == "reachable" => {}
        (Shape::CountOrAll, Value::Whole(_)) => check(node, &super::format::NODES, found),
        (Shape::Until, Value::Text(text)) if text == "healed" => {}
        (quantity, Value::Text(text)) if quantity.reads(text).is_some() => {
            if let Some(Err(words)) = quantity.reads(text) {
                complain(words);
            }
        }
        (Shape::Selector, _) if selects_no_nodes(&node.value) => {
            complain("this selects no nodes: write \"all\" for every node".into());
        }
        (Shape::Selector, Value::Text(_)) => {}
        (Shape::Selector, Value::List(_)) => check(node, &Shape::List(&Shape::Text), found),
        (Shape::Selector, Value::Table(_)) => check(node, &Shape::Table(SELECTOR_TABLE), found),
        (Shape::List(inner), Value::List(items)) => {
            items.iter().for_each(|item| check(item, inner, found));
        }
        (Shape::Table(fields), Value::Table(_)) => check_members(node, fields.iter(), found),
        (Shape::Tagged { tag, common, variants }, Value::Table(_)) => {
            check_tagged(node, tag, common, variants, found);
        }
        (shape, _) => complain(format!("this must be {}", shape.words())),
    }
}

/// Returns true if a selector is an empty list, or samples from one.
fn selects_no_nodes(selector: &Value) -> bool {
    match selector {
        Value::List(names) => names.is_empty(),
        Value::Table(members) => members.get("of").is_some_and(|(_, of)| selects_no_nodes(&of.value)),
        _ => false,
    }
}

fn number(value: &Value) -> f64 {
    match value {
        Value::Whole(whole) => *whole as f64,
        Value::Number(number) => *number,
        _ => 0.0,
    }
}

fn check_tagged(
    node: &Node,
    tag: &'static str,
    common: &'static [Field],
    variants: &'static [Variant],
    found: &mut Vec<Diagnostic>,
) {
    let names = || variants.iter().map(|variant| variant.name);
    let Some(word) = node.member(tag) else {
        found.push(node.place.complain(format!("{tag:?} is missing: one of {}", join(names()))));
        return;
    };
    let Some(variant) = word.text().and_then(|text| variants.iter().find(|variant| variant.name == text))
    else {
        let text = word.text().unwrap_or_default();
        found
            .push(word.place.complain(format!("{text:?} is not a valid value{}", suggestion(text, names()))));
        return;
    };
    let tag_field = [must(tag, Shape::Text, "")];
    let fields = tag_field.iter().chain(common).chain(variant.fields);
    check_members(node, fields, found);
}

fn check_members<'a>(
    node: &Node,
    fields: impl Iterator<Item = &'a Field> + Clone,
    found: &mut Vec<Diagnostic>,
) {
    let Value::Table(members) = &node.value else { return };
    // Keys that appear misspelt, which are not also reported as missing.
    let mut meant: Vec<&str> = Vec::new();
    for (key, (place, member)) in members {
        match (fields.clone().find(|field| field.name == key), &member.value) {
            (Some(Field { shape: Shape::List(inner), .. }), Value::Table(_)) if inner.is_table() => {
                let header = list_header(key);
                found.push(place.complain(format!("expected a list of tables: write {header}")));
            }
            (Some(field), _) => check(member, &field.shape, found),
            (None, _) => {
                let names = fields.clone().map(|field| field.name);
                meant.extend(near(key, names.clone()));
                found.push(place.complain(format!("unknown key {key:?}{}", suggestion(key, names))));
            }
        }
    }
    let is_there = |name: &str| members.contains_key(name) || meant.contains(&name);
    for field in fields.filter(|field| field.required && !is_there(field.name)) {
        let place: &Position = members.values().map(|(place, _)| place).min().unwrap_or(&node.place);
        let name = field.name;
        let words = field.words.trim_end_matches('.');
        let example = field.shape.written(name).map_or(String::new(), |written| format!(" ({written})"));
        found.push(place.complain(format!("{name:?} is missing here: {words}{example}")));
    }
}

impl Shape {
    /// Checks that `text` parses as this quantity. `None` if the shape is not a quantity.
    fn reads(&self, text: &str) -> Option<Result<(), String>> {
        match self {
            Self::Span => Some(text.parse::<super::Span>().map(drop)),
            Self::Offset => Some(text.parse::<super::Offset>().map(drop)),
            Self::Size => Some(text.parse::<super::Size>().map(drop)),
            Self::Bandwidth => Some(text.parse::<super::Bandwidth>().map(drop)),
            Self::Until => {
                let read = text.parse::<super::Span>().map(drop);
                Some(read.map_err(|words| format!("{words}, or write \"healed\"")))
            }
            _ => None,
        }
    }

    fn is_table(&self) -> bool {
        matches!(self, Self::Table(_) | Self::Tagged { .. })
    }

    /// An example of a member of this shape, if there is a generic one.
    fn written(&self, name: &str) -> Option<String> {
        let value = match self {
            Self::Text => format!("{:?}", "…"),
            Self::Whole(min, _) => min.to_string(),
            Self::Span | Self::Until => "\"90s\"".into(),
            Self::Table(fields) => {
                let first = fields.first().and_then(|field| field.shape.written(field.name))?;
                return Some(format!("write [{name}], {first}"));
            }
            Self::List(inner) if inner.is_table() => return Some(format!("write {}", list_header(name))),
            _ => return None,
        };
        Some(format!("such as {name} = {value}"))
    }

    /// A description that completes "this must be …".
    fn words(&self) -> String {
        match self {
            Self::Text => "text in quotes".into(),
            Self::Whole(min, max) => format!("a whole number from {min} to {max}"),
            Self::Number(min, max) => format!("a number from {min} to {max}"),
            Self::CountOrAll => "a number of nodes, \"all\" or \"reachable\"".into(),
            Self::Json => "a table, JSON in quotes, or a list of those".into(),
            Self::Flag => "true or false".into(),
            Self::Span => "a duration in quotes, such as \"90s\"".into(),
            Self::Offset => "a duration in quotes, such as \"-2s\"".into(),
            Self::Size => "a size in quotes, such as \"64KiB\"".into(),
            Self::Bandwidth => "a bandwidth in quotes, such as \"10Mbit\"".into(),
            Self::Until => "a time in quotes, such as \"90s\", or \"healed\"".into(),
            Self::Selector => "\"all\", a group, a node, a list of those, or { of, percent, random }".into(),
            Self::Choice(words) => format!("one of {}", join(words.iter().copied())),
            Self::List(_) => "a list".into(),
            Self::Table(_) | Self::Tagged { .. } => "a table".into(),
        }
    }
}

fn join<'a>(words: impl Iterator<Item = &'a str>) -> String {
    words.collect::<Vec<_>>().join(", ")
}

/// An error suffix that suggests the closest of `words`, or lists them all.
pub(crate) fn suggestion<'a>(word: &str, words: impl Iterator<Item = &'a str>) -> String {
    let words: Vec<&str> = words.collect();
    match near(word, words.iter().copied()) {
        Some(known) => format!(": did you mean {known:?}?"),
        None if words.is_empty() => String::new(),
        None => format!(": expected one of {}", words.join(", ")),
    }
}

/// The closest of `words`, if it is near enough to be a likely typo.
fn near<'a>(word: &str, words: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (steps, known) = words.map(|known| (distance(word, known), known)).min()?;
    (steps <= 1 + word.chars().count() / 3).then_some(known)
}

/// Levenshtein distance, counting a transposition of adjacent characters as one edit.
fn distance(a: &str, b: &str) -> usize {
    let a: Vec<char> = a.chars().collect();
    let b: Vec<char> = b.chars().collect();
    let mut rows = vec![(0..=b.len()).collect::<Vec<usize>>()];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let same = usize::from(a[i - 1] != b[j - 1]);
            let mut least = (rows[i - 1][j] + 1).min(row[j - 1] + 1).min(rows[i - 1][j - 1] + same);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_word_is_found_and_a_far_one_lists_all() {
        let words = ["duration", "drain", "seed"];
        assert_eq!(suggestion("druation", words.into_iter()), ": did you mean \"duration\"?");
        assert_eq!(suggestion("xyzzy-plugh", words.into_iter()), ": expected one of duration, drain, seed");
    }

    #[test]
    fn a_swap_is_one_step() {
        let rows = [("", "", 0), ("ab", "ba", 1), ("kitten", "sitting", 3), ("abc", "", 3)];
        for (a, b, steps) in rows {
            assert_eq!(distance(a, b), steps, "{a} {b}");
        }
    }
}
