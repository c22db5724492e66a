//! Converts TOML to JSON text. A time with an offset becomes a `$time`; other dates and times become strings.

mod sections;

use serde_json::{Number, Value, json};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::lexer::TokenKind;

use super::size::{FILE_VALUES_MAX, too_many_values};
use super::syntax::likely_cause;
use super::{Fault, Naming, Numbers, Origin, Part};
use sections::{SECTIONS_MAX, Section};

/// Largest TOML text that becomes one document. The parser takes up to 50 times its length.
const DOCUMENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The document of a TOML file.
pub(super) fn document(
    text: &str,
    numbers: Numbers,
    naming: &Naming,
    origin: &Origin,
) -> Result<Part, Fault> {
    let json = if *naming == Naming::Split {
        key_by_key(text, origin)?
    } else {
        measure(text).map_err(|why| origin.fault(format!("{why}, with --split")))?;
        let value = match numbers {
            Numbers::Parsed => text.parse().map(|table| convert(toml::Value::Table(table))),
            Numbers::AsWritten => DeTable::parse(text).map(|table| Ok(spellings(table.get_ref(), text))),
        };
        let value = value
            .map_err(|error| invalid(&error, text, error.span().map_or(0, |span| span.start), origin))?;
        value.map_err(|why| origin.fault(why))?.to_string()
    };
    Ok(Part::new(json, origin.clone()))
}

/// Converts one top-level key at a time, so that the parser holds only one document.
fn key_by_key(text: &str, origin: &Origin) -> Result<String, Fault> {
    let sections = sections::by_key(text).ok_or_else(|| {
        origin.fault(format!(
            "too large: more than {SECTIONS_MAX} tables; split the file, or convert it to NDJSON"
        ))
    })?;
    let mut json = String::from("{");
    for sections in sections.chunk_by(|one, other| one.key == other.key) {
        let own: String = sections.iter().map(|section| &text[section.bytes.clone()]).collect();
        let refuse = |why: String| {
            let Section { key, bytes } = &sections[0];
            origin.at(line_at(text, bytes.start)).fault(format!("{key:.100}: {why}"))
        };
        measure(&own).map_err(refuse)?;
        let table: toml::Table = own.parse().map_err(|error: toml::de::Error| {
            let mut offsets = sections.iter().flat_map(|section| section.bytes.clone());
            let offset = offsets.nth(error.span().map_or(0, |span| span.start));
            invalid(&error, text, offset.unwrap_or(text.len()), origin)
        })?;
        for (key, value) in table {
            let comma = if json.len() > 1 { "," } else { "" };
            json += &format!("{comma}{}:{}", Value::from(key), convert(value).map_err(refuse)?);
        }
    }
    Ok(json + "}")
}

/// Refuses text that is too large for the parser, which builds all its values at once.
fn measure(text: &str) -> Result<(), String> {
    if text.len() > DOCUMENT_BYTES_MAX {
        let limit = DOCUMENT_BYTES_MAX >> 20;
        return Err(format!(
            "too large: more than {limit} MiB of TOML in one document; make each record a top-level table"
        ));
    }
    let mut values = toml_parser::Source::new(text).lex().filter(|token| {
        matches!(
            token.kind(),
            TokenKind::Equals | TokenKind::Dot | TokenKind::Comma | TokenKind::LeftSquareBracket
        )
    });
    values.nth(FILE_VALUES_MAX).map_or(Ok(()), |_| Err(too_many_values(FILE_VALUES_MAX)))
}

fn invalid(error: &toml::de::Error, text: &str, offset: usize, origin: &Origin) -> Fault {
    let line = line_at(text, offset);
    origin.at(line).fault(format!("invalid TOML: {}{}", error.message(), likely_cause(text, line)))
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// The table with each scalar as a string that spells it as `text` does.
fn spellings(table: &DeTable<'_>, text: &str) -> Value {
    table.iter().map(|(key, value)| (key.get_ref().to_string(), spelling(value, text))).collect()
}

fn spelling(value: &Spanned<DeValue<'_>>, text: &str) -> Value {
    match value.get_ref() {
        DeValue::Table(table) => spellings(table, text),
        DeValue::Array(items) => items.iter().map(|item| spelling(item, text)).collect(),
        _ => text.get(value.span()).into(),
    }
}

fn convert(value: toml::Value) -> Result<Value, String> {
    Ok(match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => Number::from_f64(number)
            .ok_or_else(|| format!("JSON cannot represent the number {number}; quote it"))?
            .into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(mut moment) if moment.offset.is_some() => {
            // TOML may omit the seconds; RFC 3339 may not.
            if let Some(time) = &mut moment.time {
                time.second.get_or_insert(0);
            }
            json!({ "$time": moment.to_string() })
        }
        toml::Value::Datetime(moment) => moment.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(convert).collect::<Result<_, _>>()?,
        toml::Value::Table(members) => Value::Object(
            members
                .into_iter()
                .map(|(name, value)| Ok((name, convert(value)?)))
                .collect::<Result<_, String>>()?,
        ),
    })
}
