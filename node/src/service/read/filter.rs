//! Filters on values: RFC 9535 filter expressions, with `@` as the document.
//!
//! The library cannot be interrupted, so the constructs that multiply its work are refused before it sees them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

use regex::{Regex, RegexBuilder};
use serde_json::Value;
use serde_json_path::{
    JsonPath,
    functions::{LogicalType, ValueType},
};
use starling_api::{Code, Problem};

use crate::service::ServiceError;

const FILTER_BYTES_MAX: usize = 1_024;
/// Parsing time is exponential in the nesting depth.
const DEPTH_MAX: usize = 6;
/// Size of a compiled regular expression. A larger one matches nothing, like an invalid one.
const REGEX_BYTES_MAX: usize = 1024 * 1024;
/// Compiled regular expressions that a thread keeps.
const REGEXES_MAX: usize = 16;
/// Time limit for the regular expressions of one document, which may be recompiled for each of its strings.
const DOCUMENT_TIME_MAX: Duration = Duration::from_secs(2);
/// Turns an expression into a query on a list that holds the document.
const OPENING: &str = "$[?";

thread_local! {
    /// Deadline for the current document's regular expressions; `None` once it has passed.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(super) struct Filter(JsonPath);

impl Filter {
    pub(super) fn parse(text: &str) -> Result<Self, ServiceError> {
        let invalid = |offset: usize, cause: &str| {
            let position = text.char_indices().take_while(|(at, _)| *at < offset).count() + 1;
            Problem::new(Code::BadRequest, format!("invalid filter at position {position}: {cause}"))
                .with_hint("write an RFC 9535 filter such as `@.port == 80 && @[\"host-name\"] != \"a\"` or `@.tags[?@ == \"eu\"]`")
        };
        check(text).map_err(|(offset, cause)| invalid(offset, cause))?;
        JsonPath::parse(&format!("{OPENING}{text}]")).map(Self).map_err(|error| {
            let offset = error.position().saturating_sub(OPENING.len());
            // The library's generic syntax errors describe the enclosing query, which the user did not write.
            let is_generic =
                ["closing ']'", "parser error"].iter().any(|words| error.message().contains(words));
            let cause = match text.get(offset..).unwrap_or_default().trim() {
                _ if !is_generic => error.message().trim_start_matches("in long-hand segment, ").to_owned(),
                "" => "the expression is incomplete".to_owned(),
                rest => format!(
                    "syntax error at `{rest}`; paths start with @, strings need quotes, and tests combine with && or ||"
                ),
            };
            invalid(offset, &cause).into()
        })
    }

    pub(super) fn matches(&self, name: &str, value: Value) -> Result<bool, ServiceError> {
        self.matches_within(value, DOCUMENT_TIME_MAX).ok_or_else(|| {
            let detail = format!("the filter's regular expressions take too long on document {name:?}");
            let hint = "use fewer patterns, or test single fields instead of `..`";
            Problem::new(Code::LimitReached, detail).with_hint(hint).into()
        })
    }

    fn matches_within(&self, mut value: Value, time: Duration) -> Option<bool> {
        unwrap_forms(&mut value);
        DEADLINE.set(Some(Instant::now() + time));
        let matches = !self.0.query(&Value::Array(vec![value])).is_empty();
        DEADLINE.take().map(|_| matches)
    }
}

/// Finds the byte offset of unbalanced or expensive syntax.
fn check(text: &str) -> Result<(), (usize, &'static str)> {
    if text.len() > FILTER_BYTES_MAX {
        return Err((FILTER_BYTES_MAX, "a filter can have 1,024 bytes at most"));
    }
    let (mut open, mut descends) = (Vec::new(), false);
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' | '\'' => loop {
                match characters.next().ok_or((at, "this string is not closed"))?.1 {
                    '\\' => _ = characters.next(),
                    quote if quote == character => break,
                    _ => {}
                }
            },
            '(' | '[' if open.len() == DEPTH_MAX => {
                return Err((at, "brackets can be nested 6 deep at most"));
            }
            '(' => open.push((at, ')')),
            '[' => open.push((at, ']')),
            ')' | ']' if open.pop().is_none_or(|(_, closing)| closing != character) => {
                return Err((at, "this bracket was not opened"));
            }
            '$' => return Err((at, "use @ for the document; $ is not supported")),
            ',' if !matches!(open.last(), Some((_, ')'))) => {
                return Err((at, "lists of selectors are not supported; combine tests with || or &&"));
            }
            '.' if text[at..].starts_with("..") && std::mem::replace(&mut descends, true) => {
                return Err((at, "a filter can use .. only once"));
            }
            '=' if text[at..].starts_with("=~") => {
                return Err((at, "use match(@.field, \"pattern\") or search for a regular expression"));
            }
            '=' if !text[at..].starts_with("==") && !text[..at].ends_with(['=', '!', '<', '>']) => {
                return Err((at, "use == to test for equality"));
            }
            _ => {}
        }
    }
    open.pop().map_or(Ok(()), |(at, _)| Err((at, "this bracket is not closed")))
}

/// Lets a counter compare as a number, and a text, time or byte string as a string.
fn unwrap_forms(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            let forms = ["$counter", "$text", "$time", "$bytes"];
            match (fields.len() == 1).then(|| forms.iter().find_map(|form| fields.remove(*form))).flatten() {
                Some(inner) => *value = inner,
                None => fields.values_mut().for_each(unwrap_forms),
            }
        }
        Value::Array(items) => items.iter_mut().for_each(unwrap_forms),
        _ => {}
    }
}

// Replacements for the library's `match` and `search`, which compile the pattern again for every value.
#[serde_json_path::function(name = "match")]
fn match_whole(value: ValueType, pattern: ValueType) -> LogicalType {
    is_match(&value, &pattern, |pattern| format!("^(?:{pattern})$")).into()
}

#[serde_json_path::function(name = "search")]
fn match_part(value: ValueType, pattern: ValueType) -> LogicalType {
    is_match(&value, &pattern, str::to_owned).into()
}

fn is_match(value: &ValueType<'_>, pattern: &ValueType<'_>, anchor: fn(&str) -> String) -> bool {
    thread_local!(static COMPILED: RefCell<BTreeMap<String, Option<Regex>>> = RefCell::default());
    let (Some(Value::String(text)), Some(Value::String(pattern))) = (value.as_value(), pattern.as_value())
    else {
        return false;
    };
    DEADLINE.set(DEADLINE.get().filter(|deadline| Instant::now() < *deadline));
    DEADLINE.get().is_some()
        && pattern.len() <= FILTER_BYTES_MAX
        && COMPILED.with_borrow_mut(|compiled| {
            if compiled.len() > REGEXES_MAX {
                compiled.clear();
            }
            let regex = compiled.entry(anchor(pattern)).or_insert_with_key(|pattern| {
                RegexBuilder::new(pattern).crlf(true).size_limit(REGEX_BYTES_MAX).build().ok()
            });
            regex.as_ref().is_some_and(|regex| regex.is_match(text))
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filters_select_by_value() {
        let value = json!({"port": 80, "host": "web-1", "tags": ["a", "$,]"], "stock": {"$counter": 3}});
        for (filter, expected) in [
            (" @.port == 80.0 ", true),
            ("@.port == '80'", false),
            ("@.stock <= 3 && !@.missing", true),
            ("@.tags[?@ == '$,]']", true),
            ("length(@.tags) > 2 || @..nothing", false),
            ("match(@.host, 'web-[0-9]') && search(@.host, 'eb')", true),
            ("match(@.host, 'web') || search(@.host, '(')", false),
        ] {
            let matches = Filter::parse(filter).expect(filter).matches("d", value.clone());
            assert_eq!(matches.ok(), Some(expected), "{filter}");
        }
    }

    #[test]
    fn a_regular_expression_past_the_deadline_gives_no_answer() {
        let late =
            |filter| Filter::parse(filter).expect(filter).matches_within(json!({"a": "x"}), Duration::ZERO);
        assert_eq!([late("!search(@.a, 'x')"), late("@.a == 'x'")], [None, Some(true)]);
    }

    #[test]
    fn a_bad_filter_gets_its_position_and_cause() {
        for (filter, expected) in [
            ("@.größe = 80", "9: use =="),
            ("@.a =~ 'x'", "5: use match"),
            ("@.a == 'x", "8: this string"),
            ("@.a][?@.b", "4: this bracket was not opened"),
            ("(@.a", "1: this bracket is not closed"),
            ("$.a", "1: use @"),
            ("@[*,*]", "4: lists"),
            ("@..a..b", "5: a filter can use"),
            ("(((((((@.a)))))))", "7: brackets"),
            ("@.a == 1 and @.b", "at `and @.b`"),
            ("port == 80", "paths start with @"),
            ("", "1: the expression is incomplete"),
        ] {
            let error = Filter::parse(filter).err().expect(filter).into_problem();
            assert!(error.detail.contains(expected), "{filter}: {}", error.detail);
        }
    }
}
