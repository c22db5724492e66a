//! Converts YAML to JSON text, event by event and without building a tree.
//!
//! Keys are kept as written. Aliases and merge keys (`<<`) are expanded within a budget.

mod scalar;

use std::collections::{HashMap, HashSet};

use granit_parser::{ErrorKind, Event, Parser, StrInput, Tag, options};
use serde_json::Value;

use super::size::{FILE_VALUES_MAX, NESTING_MAX, too_deep, too_many_values};
use super::syntax::likely_cause;
use super::{Fault, Naming, Numbers, Origin, Part, spans};
pub(super) use scalar::Dialect;
pub(crate) use scalar::YamlWords;

/// Bytes that the anchors and aliases of one file may copy.
const COPIED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Memory charged per anchor, in addition to its value.
const ANCHOR_BYTES: usize = 256;

/// Longest scalar that is converted: the longest `$text` that a document can hold, in any script.
const SCALAR_BYTES_MAX: usize = 4 * super::EXPORT_VALUES_MAX;

/// Maximum distinct ambiguous values reported per file.
const WARNINGS_MAX: usize = 20;

/// The start of the string that stands for an ambiguous word, until the file is cut into records. Its line and the word
/// follow.
const WORD_MARK: &str = r#""\u0000ambiguous word "#;

/// Refuses a record that has an ambiguous word.
pub(super) fn refuse_words(part: Part) -> Result<Part, Fault> {
    let marked =
        part.text.split_once(WORD_MARK).and_then(|(_, rest)| rest.split_once('"')?.0.split_once(' '));
    let Some((line, word)) = marked else { return Ok(part) };
    Err(part.origin.at(line.parse().unwrap_or(1)).fault(format!(
        "`{word}` is a boolean in YAML 1.1 and a string in 1.2; quote it, write true or false, or pass --yaml-words \
         booleans or strings"
    )))
}

/// Returns true if a no-break space stands where YAML needs a space, as in text that was copied from a web page.
fn has_false_space(plain: &str) -> bool {
    let before = plain.split_once('\u{a0}').map(|(before, _)| before);
    before.is_some_and(|before| matches!(before, "" | "-") || before.ends_with(':') && !before.contains(' '))
}

/// The documents of a file, except empty ones.
pub(super) fn documents(
    text: &str,
    dialect: Dialect,
    numbers: Numbers,
    naming: &Naming,
    origin: &Origin,
    warnings: &mut Vec<Fault>,
) -> Result<Vec<Part>, Fault> {
    // The nesting limits also bound the recursion below. A last line without a line break reads as in libyaml.
    let options = options! {
        flow_nesting_limit: NESTING_MAX,
        block_nesting_limit: NESTING_MAX,
        block_scalar_eof_without_line_feed: true,
    };
    let mut converter = Converter {
        text,
        parser: Parser::new_from_str_with_options(text, options),
        dialect,
        numbers,
        at: origin.at(1),
        json: String::new(),
        anchors: HashMap::new(),
        copied: 0,
        depth: 0,
        record_depth: match (dialect, naming) {
            (Dialect::Kubectl, _) => 2,
            (_, Naming::PerFile) => 0,
            _ => 1,
        },
        values: 0,
        warnings,
    };
    let mut documents = Vec::new();
    loop {
        match converter.event()? {
            Event::StreamEnd { .. } => break,
            event if event.is_node() => {
                converter.node(event)?;
                let json = std::mem::take(&mut converter.json);
                documents.extend((json != "null").then(|| Part::new(json, origin.clone())));
            }
            _ => converter.anchors.clear(),
        }
    }
    if documents.is_empty() {
        converter.warnings.push(origin.fault("the file has no YAML document"));
    }
    Ok(documents)
}

struct Converter<'a> {
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    dialect: Dialect,
    numbers: Numbers,
    /// The start of the latest event.
    at: Origin,
    /// The current document so far.
    json: String,
    anchors: HashMap<usize, Anchored>,
    copied: usize,
    depth: usize,
    /// The deepest level at which a record, the value of one imported document, may start: 0 for a whole file, 1 for
    /// the items or members of the root, and 2 for the `items` of a Kubernetes `List`.
    record_depth: usize,
    /// Values in the current record, aliases not expanded.
    values: usize,
    warnings: &'a mut Vec<Fault>,
}

struct Anchored {
    json: String,
    /// A scalar as written, for an alias that is used as a key.
    written: Option<String>,
}

impl<'a> Converter<'a> {
    fn event(&mut self) -> Result<Event<'a>, Fault> {
        let next = self.parser.next().ok_or_else(|| self.at.fault("invalid YAML: unexpected end"))?;
        let (event, span) = next.map_err(|error| {
            self.at.at(error.marker().line()).fault(match error.kind() {
                ErrorKind::RecursionLimitExceeded => too_deep(),
                _ => format!(
                    "invalid YAML: {}{}",
                    error.info(),
                    likely_cause(self.text, error.marker().line())
                ),
            })
        })?;
        self.at.line = Some(span.start.line());
        if let Some(tag) = event.tag().filter(|tag| standard_tag(tag).is_none()) {
            return Err(self.at.fault(format!("JSON cannot represent the tag {}", tag.original())));
        }
        if event.scalar().is_some_and(|(text, _)| text.len() > SCALAR_BYTES_MAX) {
            return Err(self.at.fault("too large: a string holds at most 1 MiB"));
        }
        if event.scalar().is_some_and(|(text, style)| style.is_plain() && has_false_space(text)) {
            return Err(self.at.fault(
                "a no-break space would be read as text; replace it with a space, or quote the text",
            ));
        }
        Ok(event)
    }

    /// Appends the node that starts with this event.
    fn node(&mut self, event: Event<'a>) -> Result<(), Fault> {
        if self.depth <= self.record_depth {
            self.values = 0;
        }
        self.count_value()?;
        let start = self.json.len();
        self.depth += 1;
        match &event {
            Event::Alias { anchor_id, .. } => {
                self.charge(self.anchored(*anchor_id)?.json.len())?;
                self.json.push_str(&self.anchors[anchor_id].json);
            }
            Event::SequenceStart { .. } => self.sequence()?,
            Event::MappingStart { .. } => self.mapping()?,
            _ => self.scalar(&event)?,
        }
        self.depth -= 1;
        if let Some(anchor) = event.anchor_id() {
            self.charge(ANCHOR_BYTES + self.json.len() - start)?;
            let written = event.scalar().map(|(text, _)| text.to_owned());
            self.anchors.insert(anchor, Anchored { json: self.json[start..].to_owned(), written });
        }
        Ok(())
    }

    fn scalar(&mut self, event: &Event<'a>) -> Result<(), Fault> {
        let (text, style) = event.scalar().ok_or_else(|| self.at.fault("invalid YAML: expected a value"))?;
        let text = if style.is_omitted() { "" } else { text };
        let value = match event.tag().and_then(standard_tag) {
            Some(tag) => scalar::tagged(text, &tag),
            None if style.is_plain()
                && self.dialect == Dialect::Core(None)
                && scalar::word(text).is_some() =>
            {
                self.json.push_str(&format!("{WORD_MARK}{} {text}\"", self.at.line.unwrap_or(1)));
                return Ok(());
            }
            None if style.is_plain() => {
                if let Some(why) = scalar::ambiguity(text, self.dialect)
                    && self.warnings.len() < WARNINGS_MAX
                    && self.warnings.iter().all(|earlier| earlier.why != why)
                {
                    self.warnings.push(self.at.fault(why));
                }
                scalar::plain(text, self.dialect)
            }
            None => Ok(text.into()),
        };
        let value = match value.map_err(|why| self.at.fault(why))? {
            Value::Number(_) if self.numbers == Numbers::AsWritten => text.into(),
            value => value,
        };
        self.json.push_str(&value.to_string());
        Ok(())
    }

    fn sequence(&mut self) -> Result<(), Fault> {
        self.json.push('[');
        loop {
            match self.event()? {
                Event::SequenceEnd { .. } => break,
                event => {
                    self.separate();
                    self.node(event)?;
                }
            }
        }
        self.json.push(']');
        Ok(())
    }

    fn mapping(&mut self) -> Result<(), Fault> {
        let mut keys = HashSet::new();
        let mut merged = None;
        self.json.push('{');
        loop {
            let event = self.event()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            if is_merge_key(&event) {
                if merged.is_some() {
                    return Err(self
                        .at
                        .fault("invalid YAML: `<<` appears twice; write `<<: [*first, *second]`"));
                }
                merged = Some((self.at.clone(), self.event().and_then(|value| self.detached(value))?));
                continue;
            }
            let key = self.key(event)?;
            self.separate();
            self.json.extend([&key, ":"]);
            if let Some(key) = keys.replace(key) {
                return Err(self
                    .at
                    .fault(format!("invalid YAML: the key {key} appears twice in one mapping")));
            }
            self.event().and_then(|value| self.node(value))?;
        }
        if let Some((at, sources)) = merged {
            self.merge(&sources, &keys, &at)?;
        }
        self.json.push('}');
        Ok(())
    }

    /// A key exactly as written, as a JSON string.
    fn key(&mut self, event: Event<'a>) -> Result<String, Fault> {
        let written = match event.alias_id() {
            Some(anchor) => self.anchored(anchor)?.written.as_deref(),
            None => event.scalar().filter(|(_, style)| !style.is_omitted()).map(|(text, _)| text),
        };
        let why = "a key must be a string, number or boolean; if this is a {{ template }}, render it first";
        let key = Value::from(written.ok_or_else(|| self.at.fault(why))?).to_string();
        if event.is_alias() {
            self.charge(key.len())?;
        } else if event.anchor_id().is_some() {
            // A key is kept as written, so warnings about its reading as a value do not apply.
            let warnings = self.warnings.len();
            self.detached(event)?;
            self.warnings.truncate(warnings);
        }
        Ok(key)
    }

    /// Appends the merged members. The mapping's own keys win, then the earlier source (<https://yaml.org/type/merge.html>).
    fn merge(&mut self, sources: &str, own: &HashSet<String>, at: &Origin) -> Result<(), Fault> {
        let mut added = HashSet::new();
        for source in spans::inside(sources, '[').map_or_else(|| vec![sources], Iterator::collect) {
            let mut texts = spans::inside(source, '{')
                .ok_or_else(|| at.fault("invalid YAML: `<<` needs a mapping or a list of mappings"))?;
            while let Some((key, value)) = texts.next().zip(texts.next()) {
                self.count_value()?;
                if !own.contains(key) && added.insert(key) {
                    self.separate();
                    self.json.extend([key, ":", value]);
                }
            }
        }
        Ok(())
    }

    /// Converts a node without leaving it in the document.
    fn detached(&mut self, event: Event<'a>) -> Result<String, Fault> {
        let start = self.json.len();
        self.node(event)?;
        Ok(self.json.split_off(start))
    }

    fn separate(&mut self) {
        if !self.json.ends_with(['[', '{']) {
            self.json.push(',');
        }
    }

    fn anchored(&self, anchor: usize) -> Result<&Anchored, Fault> {
        self.anchors.get(&anchor).ok_or_else(|| self.at.fault("an alias refers to a value that contains it"))
    }

    fn count_value(&mut self) -> Result<(), Fault> {
        self.values += 1;
        if self.values > FILE_VALUES_MAX {
            Err(self.at.fault(too_many_values(FILE_VALUES_MAX)))
        } else {
            Ok(())
        }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), Fault> {
        self.copied += bytes;
        if self.copied > COPIED_BYTES_MAX {
            return Err(self.at.fault(format!(
                "too large: anchors and aliases expand to more than {} MiB",
                COPIED_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

/// The name of a `!!` tag.
fn standard_tag(tag: &Tag) -> Option<std::borrow::Cow<'_, str>> {
    tag.suffix_in_namespace("tag:yaml.org,2002:")
}

fn is_merge_key(event: &Event<'_>) -> bool {
    event.scalar().is_some_and(|(text, style)| text == "<<" && style.is_plain())
        && event.tag().and_then(standard_tag).is_none_or(|tag| tag == "merge")
}
