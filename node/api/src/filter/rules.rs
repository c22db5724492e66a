//! Validation rules: filters that the documents under a prefix must match.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Evaluator, Filter};
use crate::transaction::RuleList;
use crate::{Code, Problem};

/// The start of a violation's text. The rule's prefix follows as a JSON string.
const RULE_PREFIX: &str = "the rule for ";

/// Time limit for the regular expressions of one document. Other writes wait meanwhile.
const CHECK_TIME_MAX: Duration = Duration::from_millis(250);

/// The parsed rules of a space.
#[derive(Default)]
pub struct Rules(Vec<Rule>);

struct Rule {
    prefix: String,
    source: Value,
    filter: Result<Filter, String>,
}

impl Rules {
    /// Parses the fields of the rules document. An invalid rule refuses every write under its prefix.
    pub fn new(fields: impl IntoIterator<Item = (String, Value)>) -> Self {
        let parse = |source: &Value| {
            Filter::parse(source.as_str().ok_or("a filter must be a string")?)
                .map_err(|problem| problem.detail)
        };
        Self(
            fields
                .into_iter()
                .map(|(prefix, source)| Rule { prefix, filter: parse(&source), source })
                .collect(),
        )
    }

    /// Parses the text of the rules document. One that cannot be read refuses every write.
    #[must_use]
    pub fn parse(document: &str) -> Self {
        match crate::internal::json::map(&mut serde_json::Deserializer::from_str(document)) {
            Ok(fields) => Self::new(fields),
            Err(error) => Self(vec![Rule {
                prefix: String::new(),
                source: Value::Null,
                filter: Err(error.to_string()),
            }]),
        }
    }

    /// Like [`Self::violation`], for a value's text. A value that cannot be read passes no rule.
    #[must_use]
    pub fn violation_of_text(&self, name: &str, text: &str) -> Option<String> {
        match crate::internal::json::parse(text) {
            Ok(value) => self.violation(name, &value),
            Err(error) => Some(format!("the value cannot be checked against the rules: {error}")),
        }
    }

    /// Describes the first invalid rule.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.0
            .iter()
            .find_map(|rule| Some(format!("{} is invalid: {}", rule.title(), rule.filter.as_ref().err()?)))
    }

    /// Describes each invalid pattern.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let all = self.0.iter().flat_map(|rule| {
            let patterns = rule.filter.iter().flat_map(|filter| &filter.invalid_patterns);
            patterns.map(|pattern| {
                format!("{} has the invalid pattern {pattern:?}, which matches nothing", rule.title())
            })
        });
        all.collect()
    }

    /// Returns true if a rule applies to the document.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        self.0.iter().any(|rule| name.starts_with(&rule.prefix))
    }

    /// The paths of the values that a document's rules read.
    #[must_use]
    pub fn paths(&self, name: &str) -> Vec<Vec<&str>> {
        let filters =
            self.0.iter().filter(|rule| name.starts_with(&rule.prefix)).flat_map(|rule| &rule.filter);
        filters.flat_map(|filter| filter.test.queries()).map(|query| query.path()).collect()
    }

    /// The rules that can apply to a document under `prefix`.
    #[must_use]
    pub fn under(&self, prefix: &str) -> RuleList {
        let rules =
            self.0.iter().filter(|rule| rule.prefix.starts_with(prefix) || prefix.starts_with(&rule.prefix));
        RuleList { rules: rules.map(|rule| (rule.prefix.clone(), rule.source.clone())).collect() }
    }

    /// Describes the first rule that a document fails. The text omits the value, which may be a secret.
    #[must_use]
    pub fn violation(&self, name: &str, value: &Value) -> Option<String> {
        let deadline = Instant::now() + CHECK_TIME_MAX;
        self.0.iter().filter(|rule| name.starts_with(&rule.prefix)).find_map(|rule| {
            let why =
                match rule.filter.as_ref().map(|filter| Evaluator::until(deadline).test(&filter.test, value))
                {
                    Ok(Ok(true)) => return None,
                    Ok(Ok(false)) => format!("it must match {}", rule.source.as_str().unwrap_or_default()),
                    Ok(Err(error)) => format!("it cannot be tested: {error}"),
                    Err(fault) => format!("the rule is invalid: {fault}"),
                };
            Some(format!("{} refuses {name:?}: {why}", rule.title()))
        })
    }
}

impl Rule {
    fn title(&self) -> String {
        format!("{RULE_PREFIX}{}", Value::from(self.prefix.as_str()))
    }
}

/// The prefix of the rule that a violation names. Only that text passes through the replica, and reaches the result of
/// a batch line.
#[must_use]
pub fn rule_of(violation: &str) -> Option<String> {
    serde_json::Deserializer::from_str(violation.strip_prefix(RULE_PREFIX)?).into_iter().next()?.ok()
}

/// The problem for a result of [`Rules::violation`] or [`Rules::fault`].
#[must_use]
pub fn refusal(violation: String) -> Problem {
    let rule = rule_of(&violation);
    Problem { rule, ..Problem::new(Code::BadValue, violation) }
        .with_hint("correct the value, or the rule in the document .starling-rules")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_matching_prefix_applies_and_an_invalid_rule_refuses_only_its_own() {
        let fields =
            [("a", json!("@.n > 0")), ("a\": ", json!("@.n < 9")), ("b", json!("@.n >")), ("c", json!(1))];
        let rules = Rules::new(fields.map(|(prefix, filter)| (prefix.to_owned(), filter)));
        for (name, n, rule) in [
            ("a\": x", 0, Some("a")),
            ("a\": x", 9, Some("a\": ")),
            ("a", 9, None),
            ("b", 1, Some("b")),
            ("c", 1, Some("c")),
            ("d", 0, None),
        ] {
            let problem = rules.violation(name, &json!({ "n": n })).map(|text| refusal(text).at_line(3));
            assert_eq!(
                problem.map(|it| (it.line, it.rule)),
                rule.map(|rule| (Some(3), Some(rule.to_owned())))
            );
        }
    }
}
