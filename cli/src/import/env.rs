//! Converts a file of `NAME=VALUE` lines to one document of strings.
//!
//! Nothing is expanded, so a value never depends on the importing host. Errors never quote a value, which may be a
//! secret.

use serde_json::{Map, Value};

use super::size::{FILE_VALUES_MAX, too_many_values};
use super::{Fault, Origin, Part};

pub(super) fn document(text: &str, origin: &Origin, warnings: &mut Vec<Fault>) -> Result<Part, Fault> {
    let mut variables = Map::new();
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        if line.contains('\r') {
            return Err(origin.at(number).fault("a line ends with CR alone; convert the file to LF or CRLF"));
        }
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let place = origin.at(number);
        let (name, rest) = assignment(line).ok_or_else(|| {
            place.fault("expected NAME=VALUE, with letters, digits, `_`, `.` and `-` in NAME")
        })?;
        let value = value(rest, lines.by_ref().map(|(line, _)| line)).map_err(|why| place.fault(why))?;
        if variables.insert(name.to_owned(), value.into()).is_some() {
            warnings.push(place.fault(format!("{name} is set again; the last value is used")));
        }
        if variables.len() + warnings.len() > FILE_VALUES_MAX {
            return Err(origin.fault(too_many_values(FILE_VALUES_MAX)));
        }
    }
    if variables.is_empty() {
        return Err(origin.fault("the file sets no variable"));
    }
    Ok(Part::new(Value::Object(variables).to_string(), origin.clone()))
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.split_once('=')?;
    let (["export", name] | [name]) = Vec::from_iter(name.split_whitespace().take(3))[..] else {
        return None;
    };
    name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c)).then_some((name, rest))
}

/// Parses the text after `=`. A quoted value may continue on the `next` lines.
fn value<'a>(text: &'a str, mut next: impl Iterator<Item = &'a str>) -> Result<String, &'static str> {
    let mut rest = text.trim_start().chars();
    let Some(quote @ ('"' | '\'' | '`')) = rest.next() else {
        let comment = [" #", "\t#"].iter().filter_map(|start| text.find(start)).min();
        return Ok(text[..comment.unwrap_or(text.len())].trim().to_owned());
    };
    let mut value = String::new();
    loop {
        match rest.next() {
            Some(end) if end == quote => break,
            Some('\\') if quote == '"' => match rest.next() {
                Some('n') => value.push('\n'),
                Some('r') => value.push('\r'),
                Some('t') => value.push('\t'),
                Some(literal @ ('"' | '\\' | '$')) => value.push(literal),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            Some(other) => value.push(other),
            None => {
                rest = next.next().ok_or("the quote is never closed")?.chars();
                value.push('\n');
            }
        }
    }
    match rest.as_str().trim_start().chars().next() {
        None | Some('#') => Ok(value),
        Some(_) => Err("text follows the closing quote; put the whole value in one pair of quotes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_strings_and_nothing_is_expanded() {
        for (text, expected) in [
            ("# note\n\nexport A = 0644 # mode", Some("0644")),
            ("A=a#b=$HOME", Some("a#b=$HOME")),
            ("A= # none", Some("")),
            ("A=1\r\nA=2\r\n", Some("2")),
            (r"A='${B} \n #'", Some(r"${B} \n #")),
            ("A=\"a\\n\\\"\\d \n b\" # two lines", Some("a\n\"\\d \n b")),
            ("A='open\nB=1", None),
            ("A='a'b", None),
            ("A", None),
            ("A=1\rB=2", None),
            ("$text=1", None),
            ("# empty", None),
        ] {
            let part = document(text, &Origin::of("f".as_ref()), &mut Vec::new());
            assert_eq!(
                part.ok().map(|part| part.text),
                expected.map(|value| serde_json::json!({ "A": value }).to_string()),
                "{text}"
            );
        }
    }
}
