//! Filters on values: RFC 9535 filter expressions, with `@` as the document.
//!
//! A filter gets the RFC's answer or an error, except that a `$time` compares as an instant. The constructs that
//! multiply the work (`$`, lists of selectors and a second `..`) are refused, so only regular expressions need a time
//! limit.
//!
//! This module only connects Starling's own crates. The compatibility guarantees do not cover it.

mod evaluate;
mod operand;
mod parse;
mod pattern;
pub mod rules;
mod syntax;

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::{Code, Problem};
use evaluate::Evaluator;
use parse::SyntaxError;
use syntax::Test;

/// Longest filter, and longest pattern taken from a document.
const FILTER_BYTES_MAX: usize = 1_024;
/// Time limit for the regular expressions of one document.
const DOCUMENT_TIME_MAX: Duration = Duration::from_secs(2);

/// A parsed filter.
pub struct Filter {
    test: Test,
    invalid_patterns: Vec<String>,
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// The position and cause of a syntax error, or an invalid pattern.
    pub fn parse(text: &str) -> Result<Self, Box<Problem>> {
        let filter = Self::parse_stored(text)?;
        let Some(pattern) = filter.invalid_patterns.first() else { return Ok(filter) };
        Err(Problem::new(
            Code::BadRequest,
            format!("invalid filter: the pattern {pattern:?} is not valid, and would match nothing"),
        )
        .with_hint(
            "write an I-Regexp (RFC 9485), with `[0-9]` for `\\d` and without lookaround or lazy repeats",
        )
        .into())
    }

    /// Like [`Self::parse`], but an invalid pattern matches nothing, as in RFC 9535.
    fn parse_stored(text: &str) -> Result<Self, Box<Problem>> {
        parse::filter(text).map_err(|SyntaxError { offset, cause }| {
            let position = text.char_indices().take_while(|(at, _)| *at < offset).count() + 1;
            Problem::new(Code::BadRequest, format!("invalid filter at position {position}: {cause}"))
                .with_hint("write an RFC 9535 filter such as `@.port == 80 && @[\"host-name\"] != \"a\"` or `@.tags[?@ == \"eu\"]`")
                .into()
        })
    }

    /// Tests the value of the document `name`.
    ///
    /// # Errors
    /// If a regular expression cannot be run within its limits.
    pub fn matches(&self, name: &str, value: &Value) -> Result<bool, Box<Problem>> {
        Evaluator::until(Instant::now() + DOCUMENT_TIME_MAX).test(&self.test, value).map_err(|error| {
            Problem::new(Code::LimitReached, format!("the filter cannot test document {name:?}: {error}"))
                .with_hint("use fewer or simpler patterns, or test single fields instead of `..`")
                .into()
        })
    }
}

#[cfg(test)]
mod tests;
