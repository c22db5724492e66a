//! The parsing pipeline of `starling import`: reads each file in its format, splits it into records and names them.
//!
//! A record is one document to write. A part is a record's JSON text before it is parsed. Its spellings are the same
//! text with each number as a string, exactly as the file wrote it, so that a name such as `1.50` survives.

use std::iter::once;

use serde::de::IgnoredAny;
use serde_json::Value;
use starling_api::text::NOT_TEXT;
use starling_crdt::document::read_automerge_file;

use super::files::{Place, Source};
use super::size::FILE_VALUES_MAX;
use super::syntax::likely_cause;
use super::yaml::{self, Dialect, YamlWords};
use super::{
    EXPORT_VALUES_MAX, Fault, FileFormat, Item, Items, Numbers, Origin, Part, Parts, Record, Size, csv, env,
    key_value, names, spans, standard_json, strict_json, toml,
};

const NOT_AN_OBJECT: &str = "a document must be an object; to import the items of a list, use --key-field";
const UNNAMED_LINE: &str =
    "the records need names: use --key-field, or `starling batch` for a file of operations";
const SEVERAL_DOCUMENTS: &str =
    "the file has several documents: name them with --key-field, or use --format kubernetes for manifests";

/// The rule for naming documents, unless the format has its own names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Naming {
    /// One document per file, named by its path without the extension.
    #[default]
    PerFile,
    /// One document per record, named by this member (or JSON pointer) of it.
    KeyField(String),
    /// One document per member of the file's root object, named by the member.
    Split,
}

/// Reads documents one at a time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reader {
    /// The naming rule.
    pub(crate) naming: Naming,
    /// The prefix of every name.
    pub(crate) prefix: String,
    /// The line of a CSV file's header, counted from 1. Without it, the header is detected.
    pub(crate) header_line: Option<usize>,
    /// True if the last of several records of one name is meant, as in a log.
    pub(crate) keeps_last: bool,
    pub(crate) yaml_words: Option<YamlWords>,
}

impl Reader {
    /// Returns the items of all sources, in order.
    pub(crate) fn read<'a>(&'a self, sources: &'a [Result<Source, Fault>]) -> Items<'a> {
        let items = sources.iter().flat_map(move |source| match source {
            Ok(source) => names::one_of_each(source, self.keeps_last, move || self.read_source(source)),
            Err(fault) => Box::new(once(Item::Refused(fault.clone()))),
        });
        if sources.len() > 1 && !self.keeps_last { names::across_files(items) } else { Box::new(items) }
    }

    fn read_source<'a>(&'a self, source: &'a Source) -> Items<'a> {
        let mut warnings = Vec::new();
        let parts = self.parts(source, &mut warnings).unwrap_or_else(|fault| Box::new(once(Err(fault))));
        let records = parts.flat_map(move |part| {
            let mut warnings = Vec::new();
            let record =
                part.and_then(|part| self.record(source, part, &mut warnings)).map_err(with_encoding_flag);
            warnings.into_iter().map(Item::Warning).chain([record.map_or_else(Item::Refused, Item::Record)])
        });
        Box::new(warnings.into_iter().map(Item::Warning).chain(records))
    }

    fn parts(&self, source: &Source, warnings: &mut Vec<Fault>) -> Result<Parts<'_>, Fault> {
        let origin = Origin::of(&source.path);
        let document = match (source.format, &self.naming) {
            (FileFormat::Ndjson, _) => return self.lines(source),
            (FileFormat::Csv, Naming::KeyField(column)) => {
                return csv::records(source.text()?, column, self.header_line, origin, warnings);
            }
            (FileFormat::Csv, _) => return Err(origin.fault("CSV rows need names: use --key-field COLUMN")),
            (FileFormat::Consul, _) => return Ok(key_value::consul(json(source)?, &self.prefix)),
            (FileFormat::Etcd, _) => return key_value::etcd(&json(source)?, &self.prefix, warnings),
            (FileFormat::Json, Naming::Split) if source.is_too_large() => {
                return Ok(spans::members_by_line(source.lines()?, origin));
            }
            (FileFormat::Json | FileFormat::Export, _) => {
                let document = json(source)?;
                warnings.extend(key_value::suggest_format(&document.text).map(|why| origin.fault(why)));
                document
            }
            (FileFormat::Yaml | FileFormat::Kubernetes | FileFormat::Toml, _) => {
                return self.converted(source, warnings);
            }
            (FileFormat::Env, _) => env::document(&source.text()?, &origin, warnings)?,
            (FileFormat::Automerge, _) => {
                // The file is loaded whole before the size of its value can be checked.
                let value = read_automerge_file(&source.bytes()?).map_err(|error| origin.fault(error))?;
                Part::new(value.to_text(), origin)
            }
        };
        Ok(self.cut(document))
    }

    /// The records of a YAML or TOML file. If their content names them, it is also converted for its spellings.
    fn converted(&self, source: &Source, warnings: &mut Vec<Fault>) -> Result<Parts<'_>, Fault> {
        let text = source.text()?;
        let parts = self.convert(source, &text, Numbers::Parsed, warnings)?;
        let parts = Box::new(parts.map(|part| yaml::refuse_words(part?)));
        if !matches!(self.naming, Naming::KeyField(_)) && source.format != FileFormat::Kubernetes {
            return Ok(parts);
        }
        let spellings = self.convert(source, &text, Numbers::AsWritten, &mut Vec::new())?;
        let pairs = parts.zip(spellings);
        Ok(Box::new(pairs.map(|(part, spellings)| Ok(Part { spellings: Some(spellings?.text), ..part? }))))
    }

    fn convert(
        &self,
        source: &Source,
        text: &str,
        numbers: Numbers,
        warnings: &mut Vec<Fault>,
    ) -> Result<Parts<'_>, Fault> {
        let origin = Origin::of(&source.path);
        let mut yaml = |dialect| yaml::documents(text, dialect, numbers, &self.naming, &origin, warnings);
        let documents = match source.format {
            FileFormat::Kubernetes => {
                return Ok(Box::new(yaml(Dialect::Kubectl)?.into_iter().flat_map(kubernetes_objects)));
            }
            FileFormat::Toml => vec![toml::document(text, numbers, &self.naming, &origin)?],
            _ => yaml(Dialect::Core(self.yaml_words))?,
        };
        if self.naming == Naming::PerFile && documents.len() > 1 {
            return Err(origin.fault(SEVERAL_DOCUMENTS));
        }
        Ok(Box::new(documents.into_iter().flat_map(|document| self.cut(document))))
    }

    fn lines(&self, source: &Source) -> Result<Parts<'_>, Fault> {
        let origin = Origin::of(&source.path);
        let unnamed = origin.fault(UNNAMED_LINE);
        let lines = source.lines()?.map(move |(number, text)| match text {
            Ok(text) => Ok(Part::new(text, origin.at(number))),
            Err(why) => Err(origin.at(number).fault(why)),
        });
        let mut lines = lines.peekable();
        // An export that is only found in a directory must not overwrite the documents it names.
        let has_names = matches!(self.naming, Naming::KeyField(_))
            || source.place == Place::Argument
                && !matches!(lines.peek(), Some(Ok(first)) if !first.text.contains("\"op\""));
        if has_names { Ok(Box::new(lines)) } else { Err(unnamed) }
    }

    /// The records of one document.
    fn cut(&self, document: Part) -> Parts<'static> {
        match self.naming {
            Naming::KeyField(_) if document.text.trim_start().starts_with('[') => spans::items(document),
            Naming::Split => spans::members(document),
            _ => Box::new(once(Ok(Part::new(document.text, Origin::of(&document.origin.file))))),
        }
    }

    fn record(&self, source: &Source, part: Part, warnings: &mut Vec<Fault>) -> Result<Record, Fault> {
        let Part { text, name, spellings, origin, warnings: earlier } = part;
        warnings.extend(earlier);
        if let Some(name) =
            name.as_ref().filter(|_| self.naming == Naming::Split && !text.trim_start().starts_with('{'))
        {
            return Err(origin.fault(format!(
                "a document must be an object, and the member {name:?} is not; put it inside one, or import the file without --split"
            )));
        }
        if text.trim_start().starts_with('[') {
            let advice = if source.format == FileFormat::Ndjson { " and --format json" } else { "" };
            return Err(origin.fault(format!("{NOT_AN_OBJECT}{advice}")));
        }
        let size = Size::measure(&text, self.values_max(source, &text)).map_err(|why| origin.fault(why))?;
        let body = strict_json(&text).map_err(|error| {
            origin.at(origin.line.unwrap_or(1) + error.line - 1).fault(format!("invalid JSON: {error}"))
        })?;
        let (name, body) = match name {
            Some(name) => (name, body),
            None => self
                .name(source, body, spellings.as_deref().unwrap_or(&text))
                .map_err(|why| origin.fault(why))?,
        };
        if !body.is_object() {
            return Err(origin.fault(NOT_AN_OBJECT));
        }
        if let Some(time) = finer_than_milliseconds(&body) {
            warnings.push(
                origin.fault(format!("{time} is cut to milliseconds; use a string to keep every digit")),
            );
        }
        Ok(Record { name: format!("{}{name}", self.prefix), body, size, origin })
    }

    /// Returns the limit on values. Input that may be an export gets the node's own limit.
    fn values_max(&self, source: &Source, text: &str) -> usize {
        let may_be_export = match source.format {
            FileFormat::Automerge => true,
            FileFormat::Json => source.place == Place::Export || self.naming == Naming::Split,
            FileFormat::Ndjson => text.starts_with(r#"{"op":"put","#),
            _ => false,
        };
        if may_be_export { EXPORT_VALUES_MAX } else { FILE_VALUES_MAX }
    }

    /// Returns the document name and content of a record.
    fn name(&self, source: &Source, mut record: Value, written: &str) -> Result<(String, Value), String> {
        // `starling export` writes lines with exactly three members: `op`, `doc` and `value`.
        let is_export_line = source.format == FileFormat::Ndjson
            && record["op"] == "put"
            && record["value"].is_object()
            && record.as_object().is_some_and(|members| members.len() == 3);
        let name = match (&self.naming, source.format) {
            (Naming::KeyField(field), _) if !(is_export_line && field == "doc") => {
                key(&record, written, field)?
            }
            _ if is_export_line => return Ok((key(&record, written, "doc")?, record["value"].take())),
            (_, FileFormat::Ndjson) => return Err(UNNAMED_LINE.to_owned()),
            (_, FileFormat::Kubernetes) => kubernetes_name(&record, written)?,
            _ if source.stem.is_empty() && self.prefix.is_empty() => {
                return Err(
                    "standard input has no name: use --key-field, --split or --prefix NAME".to_owned()
                );
            }
            _ => source.stem.clone(),
        };
        Ok((name, record))
    }
}

fn with_encoding_flag(mut fault: Fault) -> Fault {
    if fault.why == NOT_TEXT {
        fault.why += ", or name its encoding with --encoding";
    }
    fault
}

/// A whole JSON file, with valid syntax.
fn json(source: &Source) -> Result<Part, Fault> {
    let text = standard_json(source.text()?);
    let origin = Origin::of(&source.path);
    let Err(error) = serde_json::from_str::<IgnoredAny>(&text) else {
        return Ok(Part::new(text, origin.at(1)));
    };
    let has_more = error.to_string().starts_with("trailing characters");
    let advice = if has_more {
        "; for one record per line, use --format ndjson"
    } else {
        likely_cause(&text, error.line())
    };
    Err(origin.at(error.line()).fault(format!("invalid JSON: {error}{advice}")))
}

/// The name in a field of a record. A number is taken from the record's text, because `1.50` and `1.5` are two names.
fn key(record: &Value, written: &str, field: &str) -> Result<String, String> {
    let is_pointer = field.starts_with('/');
    match if is_pointer { record.pointer(field) } else { record.get(field) } {
        Some(Value::String(key)) => Ok(key.clone()),
        Some(Value::Number(key)) => {
            let written =
                if is_pointer { spans::pointed(written, field) } else { spans::member(written, field) };
            Ok(written.map_or_else(|| key.to_string(), |key| key.trim_matches('"').to_owned()))
        }
        Some(_) => Err(format!("the field `{field}` names the document, so it must be a string or a number")),
        None => Err(format!("the record has no field `{field}` to name the document")),
    }
}

/// The manifest itself, or the items of a `List` as `kubectl get` prints it.
fn kubernetes_objects(manifest: Part) -> Parts<'static> {
    let is_list = spans::member(&manifest.text, "kind") == Some("\"List\"");
    match spans::member(&manifest.text, "items").filter(|_| is_list) {
        Some(items) => spans::items(Part::new(items.to_owned(), manifest.origin)),
        None => Box::new(once(Ok(manifest))),
    }
}

fn kubernetes_name(object: &Value, written: &str) -> Result<String, String> {
    let key = |field| key(object, written, field);
    let name = format!("{}/{}", key("kind")?.to_lowercase(), key("/metadata/name")?);
    Ok(match key("/metadata/namespace") {
        Ok(namespace) if !namespace.is_empty() => format!("{namespace}/{name}"),
        _ => name,
    })
}

/// The first `$time` that would lose digits.
fn finer_than_milliseconds(value: &Value) -> Option<&str> {
    match value {
        Value::Array(items) => items.iter().find_map(finer_than_milliseconds),
        Value::Object(members) => match members.get("$time") {
            Some(Value::String(time)) if members.len() == 1 => {
                let fraction = time.split_once('.')?.1.bytes().take_while(u8::is_ascii_digit);
                fraction.skip(3).any(|digit| digit != b'0').then_some(time.as_str())
            }
            _ => members.values().find_map(finer_than_milliseconds),
        },
        _ => None,
    }
}
