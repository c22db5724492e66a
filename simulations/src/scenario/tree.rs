//! Parses scenario files into a TOML tree with source positions, so that errors name the file, line and column even
//! after files are merged.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A source position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The file, as the user named it.
    pub file: Rc<str>,
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
}

/// A validation error in a scenario, with its position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The position of the error.
    pub place: Position,
    /// The message, with a suggested fix where possible.
    pub words: String,
}

/// A value and its position.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub place: Position,
    pub value: Value,
}

/// A TOML value. In a table, each key has its own position.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Text(String),
    Whole(i64),
    Number(f64),
    Flag(bool),
    List(Vec<Node>),
    Table(BTreeMap<String, (Position, Node)>),
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.words)
    }
}

impl Position {
    /// The beginning of a file.
    pub fn start(file: &str) -> Self {
        Self { file: file.into(), line: 1, column: 1 }
    }

    pub(crate) fn complain(&self, words: impl Into<String>) -> Diagnostic {
        Diagnostic { place: self.clone(), words: words.into() }
    }
}

/// Bytes between indexed positions, which bounds the scan needed to locate any offset.
const MARK_BYTES: usize = 256;

/// A source text, indexed to convert byte offsets into positions.
struct Source<'a> {
    file: Rc<str>,
    text: &'a str,
    /// Offset, line and column of one character about every [`MARK_BYTES`].
    marks: Vec<(usize, usize, usize)>,
}

impl<'a> Source<'a> {
    fn new(file: &str, text: &'a str) -> Self {
        let mut marks = Vec::new();
        let mut at = (1, 1);
        for (offset, letter) in text.char_indices() {
            if offset >= marks.len() * MARK_BYTES {
                marks.push((offset, at.0, at.1));
            }
            at = after(at, letter);
        }
        Self { file: file.into(), text, marks }
    }

    fn place(&self, offset: usize) -> Position {
        let before = self.marks.partition_point(|(mark, ..)| *mark <= offset);
        let (mark, line, column) = before.checked_sub(1).map_or((0, 1, 1), |last| self.marks[last]);
        let between = self.text.get(mark..offset).unwrap_or(&self.text[mark..]);
        let (line, column) = between.chars().fold((line, column), after);
        Position { file: self.file.clone(), line, column }
    }

    fn node(&self, value: &Spanned<DeValue<'_>>) -> Result<Node, Diagnostic> {
        let place = self.place(value.span().start);
        let number = |text: &str| text.replace('_', "").parse::<f64>().ok();
        let value = match value.get_ref() {
            DeValue::String(text) => Value::Text(text.to_string()),
            DeValue::Integer(whole) => {
                let digits = whole.as_str().replace('_', "");
                let read = i64::from_str_radix(&digits, whole.radix());
                Value::Whole(read.map_err(|_| place.complain("this number is too large"))?)
            }
            DeValue::Float(float) => {
                let read = number(float.as_str()).filter(|read| read.is_finite());
                Value::Number(read.ok_or_else(|| place.complain("this is not a finite number"))?)
            }
            DeValue::Boolean(flag) => Value::Flag(*flag),
            DeValue::Datetime(_) => {
                return Err(
                    place.complain("dates are not supported: give the time since the start, such as \"90s\"")
                );
            }
            DeValue::Array(items) => {
                Value::List(items.iter().map(|item| self.node(item)).collect::<Result<_, _>>()?)
            }
            DeValue::Table(table) => self.table(table)?,
        };
        Ok(Node { place, value })
    }

    fn table(&self, table: &DeTable<'_>) -> Result<Value, Diagnostic> {
        let mut members = BTreeMap::new();
        for (key, value) in table.iter() {
            let place = self.place(key.span().start);
            members.insert(key.get_ref().to_string(), (place, self.node(value)?));
        }
        Ok(Value::Table(members))
    }
}

/// The line and column after a character.
fn after((line, column): (usize, usize), letter: char) -> (usize, usize) {
    if letter == '\n' { (line + 1, 1) } else { (line, column + 1) }
}

/// Lists of tables in a scenario.
const LISTS: [&str; 6] = ["assert", "data", "fault", "group", "network.link", "write"];

/// Tag keys. The other members of a table depend on its tag, so tables with different tags are not merged.
const TAGS: [&str; 2] = ["distribution", "kind"];

/// The name of the list of tables whose header on this line has single brackets instead of double, if any.
fn single_header(text: &str, line: usize) -> Option<&'static str> {
    let line = text.lines().nth(line.checked_sub(1)?)?.split('#').next()?.trim();
    let name = line.strip_prefix('[')?.strip_suffix(']')?.trim();
    LISTS.into_iter().find(|list| *list == name)
}

/// The TOML header for the list of tables under `key`, such as `[[fault]]`.
pub(crate) fn list_header(key: &str) -> String {
    let list = LISTS.into_iter().find(|list| list.rsplit('.').next() == Some(key)).unwrap_or(key);
    format!("[[{list}]]")
}

/// Parses a file's text.
pub(crate) fn read(file: &str, text: &str) -> Result<Node, Diagnostic> {
    let source = Source::new(file, text);
    let table = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let place = source.place(offset);
        match single_header(text, place.line) {
            Some(list) => place.complain(format!("expected a list of tables: write [[{list}]]")),
            None => place.complain(format!("invalid TOML: {}", error.message())),
        }
    })?;
    Ok(Node { place: Position::start(file), value: source.table(table.get_ref())? })
}

impl Node {
    /// A member of a table.
    pub(crate) fn member(&self, key: &str) -> Option<&Node> {
        match &self.value {
            Value::Table(members) => members.get(key).map(|(_, node)| node),
            _ => None,
        }
    }

    /// The node at a path of keys and indices, or its deepest existing ancestor.
    pub(crate) fn at(&self, path: &[&str]) -> &Node {
        let Some((first, rest)) = path.split_first() else { return self };
        let next = match &self.value {
            Value::Table(members) => members.get(*first).map(|(_, node)| node),
            Value::List(items) => first.parse::<usize>().ok().and_then(|index| items.get(index)),
            _ => None,
        };
        next.map_or(self, |node| node.at(rest))
    }

    /// The value, if it is a string.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The value without positions, for serde.
    pub(crate) fn plain(&self) -> toml::Value {
        match &self.value {
            Value::Text(text) => toml::Value::String(text.clone()),
            Value::Whole(whole) => toml::Value::Integer(*whole),
            Value::Number(number) => toml::Value::Float(*number),
            Value::Flag(flag) => toml::Value::Boolean(*flag),
            Value::List(items) => toml::Value::Array(items.iter().map(Node::plain).collect()),
            Value::Table(members) => {
                let plain = members.iter().map(|(key, (_, node))| (key.clone(), node.plain()));
                toml::Value::Table(plain.collect())
            }
        }
    }

    /// Merges this file over the one that it extends. Tables of the same kind merge by key, and groups by name. Faults
    /// and links are appended. Any other value is replaced.
    pub(crate) fn over(self, base: Node) -> Node {
        if TAGS.iter().any(|tag| self.has_different_tag(&base, tag)) {
            return self;
        }
        let place = self.place.clone();
        let value = match (self.value, base.value) {
            (Value::Table(own), Value::Table(mut merged)) => {
                for (key, (key_place, node)) in own {
                    let below = merged.remove(&key).map(|(_, below)| below);
                    let node = match (key.as_str(), below) {
                        ("group", Some(below)) => node.groups_over(below),
                        ("fault" | "link", Some(below)) => node.after(below),
                        (_, Some(below)) => node.over(below),
                        (_, None) => node,
                    };
                    merged.insert(key, (key_place, node));
                }
                Value::Table(merged)
            }
            (own, _) => own,
        };
        Node { place, value }
    }

    /// Returns true if both tables set `tag`, to different values.
    fn has_different_tag(&self, base: &Node, tag: &str) -> bool {
        let word = |node: &Node| node.member(tag).and_then(Node::text).map(str::to_owned);
        word(self).zip(word(base)).is_some_and(|(own, below)| own != below)
    }

    fn after(self, base: Node) -> Node {
        let value = match (self.value, base.value) {
            (Value::List(own), Value::List(mut all)) => {
                all.extend(own);
                Value::List(all)
            }
            (own, _) => own,
        };
        Node { place: self.place, value }
    }

    fn groups_over(self, base: Node) -> Node {
        let place = self.place.clone();
        let (Value::List(own), Value::List(mut all)) = (self.value.clone(), base.value.clone()) else {
            return self;
        };
        let named = |group: &Node| group.member("name").and_then(Node::text).map(str::to_owned);
        let mut places: BTreeMap<String, usize> = BTreeMap::new();
        for (place, group) in all.iter().enumerate() {
            if let Some(name) = named(group) {
                places.entry(name).or_insert(place);
            }
        }
        for group in own {
            let name = named(&group);
            let below = name.as_ref().and_then(|name| places.get(name)).copied();
            match below {
                Some(below) => all[below] = group.over(all[below].clone()),
                None => {
                    places.extend(name.map(|name| (name, all.len())));
                    all.push(group);
                }
            }
        }
        Node { place, value: Value::List(all) }
    }
}

impl Node {
    /// Removes the `extends` key, once it has been resolved.
    pub(crate) fn without_extends(mut self) -> Node {
        if let Value::Table(members) = &mut self.value {
            members.remove("extends");
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexed_positions_match_a_full_scan() {
        let text = ["é = 1\n", &"ü".repeat(700), "\n\n", &"a = \"ß\"\n".repeat(200)].concat();
        let source = Source::new("t.toml", &text);
        for offset in (0..=text.len()).filter(|offset| text.is_char_boundary(*offset)) {
            let before = &text[..offset];
            let line = before.matches('\n').count() + 1;
            let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            let place = source.place(offset);
            assert_eq!((place.line, place.column), (line, column), "{offset}");
        }
    }
}
