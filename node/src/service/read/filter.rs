//! Filters on values: RFC 9535 filter expressions, with `@` as the document.
//!
//! A filter gets the RFC's answer or an error, except that a `$time` compares as an instant. The constructs that
//! multiply the work are refused, so only regular expressions need a time limit.

mod evaluate;
mod operand;
mod parse;
mod pattern;
mod syntax;

use std::time::{Duration, Instant};

use serde_json::Value;
use starling_api::{Code, Problem};

use crate::service::ServiceError;
use evaluate::Evaluator;
use parse::SyntaxError;
use syntax::Test;

/// Longest filter, and longest pattern taken from a document.
const FILTER_BYTES_MAX: usize = 1_024;
/// Time limit for the regular expressions of one document.
const DOCUMENT_TIME_MAX: Duration = Duration::from_secs(2);

pub(in crate::service) struct Filter(Test);

impl Filter {
    pub(in crate::service) fn parse(text: &str) -> Result<Self, ServiceError> {
        parse::filter(text).map(Self).map_err(|SyntaxError { offset, cause }| {
            let position = text.char_indices().take_while(|(at, _)| *at < offset).count() + 1;
            Problem::new(Code::BadRequest, format!("invalid filter at position {position}: {cause}"))
                .with_hint("write an RFC 9535 filter such as `@.port == 80 && @[\"host-name\"] != \"a\"` or `@.tags[?@ == \"eu\"]`")
                .into()
        })
    }

    pub(in crate::service) fn matches(&self, name: &str, value: Value) -> Result<bool, ServiceError> {
        Evaluator::until(Instant::now() + DOCUMENT_TIME_MAX).test(&self.0, &value).map_err(|error| {
            Problem::new(Code::LimitReached, format!("the filter cannot test document {name:?}: {error}"))
                .with_hint("use fewer or simpler patterns, or test single fields instead of `..`")
                .into()
        })
    }
}

#[cfg(test)]
mod tests;
