//! A strict JSON parser.
//!
//! It rejects duplicate keys and integers beyond 64 bits, which an ordinary parser would silently alter before the node
//! saw them. The node validates special forms and document depth.

use serde::de::DeserializeSeed as _;
use serde_json::Value;
use starling_api::internal::json::Reader;

use super::syntax::likely_cause;

/// A parse error and its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub(crate) struct StrictError {
    /// The line, counted from 1.
    pub(crate) line: usize,
    /// The reason.
    pub(crate) why: String,
}

/// Parses one JSON value.
pub(crate) fn strict_json(text: &str) -> Result<Value, StrictError> {
    let refuse = |error: serde_json::Error| StrictError {
        line: error.line().max(1),
        why: format!("{error}{}", likely_cause(text, error.line())),
    };
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = Reader::RefuseDuplicates.deserialize(&mut deserializer).map_err(refuse)?;
    deserializer.end().map_err(refuse)?;
    match oversized_integer(text) {
        None => Ok(value),
        Some((line, digits)) => Err(StrictError {
            line,
            why: format!("the integer {digits} needs more than 64 bits; write it as a string"),
        }),
    }
}

/// The first integer of valid JSON that neither `i64` nor `u64` holds; the parser would round it.
fn oversized_integer(text: &str) -> Option<(usize, String)> {
    let bytes = text.as_bytes();
    let mut at = 0;
    let mut line = 1;
    let mut in_string = false;
    while at < bytes.len() {
        match bytes[at] {
            b'\\' if in_string => at += 1,
            b'"' => in_string = !in_string,
            b'\n' => line += 1,
            b'-' | b'0'..=b'9' if !in_string => {
                let rest = &text[at..];
                let end = rest.find(|c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
                let number = &rest[..end.unwrap_or(rest.len())];
                let is_integer = !number.contains(['.', 'e', 'E']);
                if is_integer && number.parse::<i64>().is_err() && number.parse::<u64>().is_err() {
                    return Some((line, number.chars().take(40).collect()));
                }
                at += number.len() - 1;
            }
            _ => {}
        }
        at += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::strict_json;

    #[test]
    fn what_a_plain_parser_reads_faithfully_is_the_same() {
        let text =
            r#"{"a":[1,-2,18446744073709551615,-9223372036854775808,0.5,1e300,null,true,"x\"9\\"],"b":{}}"#;
        assert_eq!(strict_json(text).unwrap(), serde_json::from_str::<serde_json::Value>(text).unwrap());
    }

    #[test]
    fn what_a_plain_parser_would_change_is_refused_with_its_line() {
        let rows = [
            ("{\"a\":1,\n\"a\":2}", 2, "appears twice"),
            ("[{\"x\":{\"b\":1,\"b\":1}}]", 1, "appears twice"),
            ("[1,\n\n18446744073709551616]", 3, "64 bits"),
            ("-9223372036854775809", 1, "64 bits"),
            ("{\"a\":1} x", 1, "trailing"),
            ("", 1, "EOF"),
        ];
        for (text, line, why) in rows {
            let error = strict_json(text).unwrap_err();
            assert!(error.line == line && error.why.contains(why), "{text}: {error:?}");
        }
    }

    #[test]
    fn digits_in_strings_are_no_numbers() {
        assert!(strict_json("\"18446744073709551616 \\\" 99999999999999999999\"").is_ok());
    }

    #[test]
    fn nesting_is_bounded() {
        let text = "[".repeat(100_000);
        assert!(strict_json(&text).is_err());
    }
}
