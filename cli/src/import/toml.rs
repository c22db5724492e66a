//! Converts TOML to JSON text. A time with an offset becomes a `$time`; other dates and times become strings.

use serde_json::{Number, Value, json};
use toml_parser::lexer::TokenKind;

use super::size::{FILE_VALUES_MAX, too_many_values};
use super::syntax::likely_cause;
use super::{Fault, Naming, Origin, Part};

/// Largest TOML file that becomes one document. The parser reserves about 14 times its length.
const DOCUMENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The document of a TOML file.
pub(super) fn document(text: &str, naming: &Naming, origin: &Origin) -> Result<Part, Fault> {
    if *naming != Naming::Split && text.len() > DOCUMENT_BYTES_MAX {
        let limit = DOCUMENT_BYTES_MAX >> 20;
        return Err(
            origin.fault(format!("too large: more than {limit} MiB of TOML in one document; use --split"))
        );
    }
    // The parser builds the whole file at once, so its values are counted first.
    let mut values = toml_parser::Source::new(text).lex().filter(|token| {
        matches!(
            token.kind(),
            TokenKind::Equals | TokenKind::Dot | TokenKind::Comma | TokenKind::LeftSquareBracket
        )
    });
    if *naming != Naming::Split && values.nth(FILE_VALUES_MAX).is_some() {
        return Err(origin.fault(too_many_values(FILE_VALUES_MAX)));
    }
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().map_or("", |span| text.get(..span.start).unwrap_or(text));
        let line = 1 + before.matches('\n').count();
        origin.at(line).fault(format!("invalid TOML: {}{}", error.message(), likely_cause(text, line)))
    })?;
    let value = convert(toml::Value::Table(table)).map_err(|why| origin.fault(why))?;
    Ok(Part::new(value.to_string(), origin.clone()))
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
