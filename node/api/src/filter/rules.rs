//! Validation rules: filters that the documents under a prefix must match.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::operand::Operand;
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
            Filter::parse_stored(source.as_str().ok_or("a filter must be a string")?)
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

    /// Like [`Self::violation_of_write`], for the values' texts. A value that cannot be read passes no rule.
    #[must_use]
    pub fn violation_of_text(&self, name: &str, text: &str, before: Option<&str>) -> Option<String> {
        let before: Option<Value> = before.and_then(|text| crate::internal::json::parse(text).ok());
        match crate::internal::json::parse(text) {
            Ok(value) => self.violation_of_write(name, &value, before.as_ref()),
            Err(error) => Some(format!("the value cannot be checked against the rules: {error}")),
        }
    }

    /// Describes the first invalid rule in a new text of the rules document. A rule that `before` has too may keep an
    /// impossible prefix or pattern, so that it does not block the correction of another.
    #[must_use]
    pub fn fault_of_write(text: &str, before: Option<&str>) -> Option<String> {
        let before: Value =
            before.and_then(|text| crate::internal::json::parse(text).ok()).unwrap_or_default();
        Self::parse(text).0.iter().find_map(|rule| {
            let fault = match &rule.filter {
                Err(fault) => fault.clone(),
                Ok(_) if before[&rule.prefix] == rule.source => return None,
                Ok(filter) => match crate::prefix::check_new(&rule.prefix) {
                    Err(problem) => format!("{}; {}", problem.detail, problem.hint.unwrap_or_default()),
                    Ok(()) => format!(
                        "the pattern {:?} is no I-Regexp (RFC 9485)",
                        filter.invalid_patterns.first()?
                    ),
                },
            };
            Some(format!("{} is invalid: {fault}", rule.title()))
        })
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
        self.violation_of_write(name, value, None)
    }

    /// Like [`Self::violation`], for a write that replaces `before`. It skips the rules whose fields stay the same.
    #[must_use]
    pub fn violation_of_write(&self, name: &str, value: &Value, before: Option<&Value>) -> Option<String> {
        let deadline = Instant::now() + CHECK_TIME_MAX;
        self.0.iter().filter(|rule| name.starts_with(&rule.prefix)).find_map(|rule| {
            if before.is_some_and(|before| rule.reads_the_same(before, value)) {
                return None;
            }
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

    /// Returns true if the rule's fields are equal in both documents. A rule that is invalid or names no field says
    /// nothing about fields, so it applies to every write.
    fn reads_the_same(&self, one: &Value, other: &Value) -> bool {
        let Ok(filter) = &self.filter else { return false };
        let queries = filter.test.queries();
        !queries.is_empty()
            && queries.iter().map(|query| query.path()).all(|path| field(one, &path) == field(other, &path))
    }
}

/// The value that a query finds at a path of field names.
fn field<'a>(document: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(document, |node, name| match Operand::of(node) {
        Operand::Map(fields) => fields.get(*name),
        _ => None,
    })
}

/// The prefix of the rule that a violation names. Only that text passes through the replica, and reaches the result of
/// a batch line.
#[must_use]
pub fn rule_of(violation: &str) -> Option<String> {
    serde_json::Deserializer::from_str(violation.strip_prefix(RULE_PREFIX)?).into_iter().next()?.ok()
}

/// The problem for a result of [`Rules::violation`] or [`Rules::fault_of_write`].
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
    fn a_write_meets_only_the_rules_whose_fields_it_changes() {
        let before = json!({"on": true, "n": {"$counter": -1}, "w": {"eu": 0, "note": 1}});
        for (filter, pointer, new, is_refused) in [
            ("@.n >= 0", "/on", json!(false), false),
            ("@.n >= 0", "/on", json!(7), true),
            ("@.n >= 0", "/n", json!({"$counter": -2}), true),
            ("@.n >= 0", "/n", json!({"$counter": 0}), false),
            ("@.absent", "/on", json!(false), false),
            ("@.w.eu > 0", "/w/note", json!(0), false),
            ("@.w.eu > 0", "/w", json!({}), true),
            ("@.w[?@ > 5]", "/on", json!(false), false),
            ("@.w[?@ > 5]", "/w/note", json!(0), true),
            ("@..absent", "/on", json!(false), true),
            ("1 == 2", "/on", json!(false), true),
            ("@.n >", "/on", json!(false), true),
        ] {
            let fields = [("", filter), ("d", "@.on == true || @.on == false")];
            let rules = Rules::new(fields.map(|(prefix, filter)| (prefix.to_owned(), json!(filter))));
            let mut value = before.clone();
            *value.pointer_mut(pointer).expect("the field exists") = new;
            let violation = rules.violation_of_write("d", &value, Some(&before));
            assert_eq!(violation.is_some(), is_refused, "{filter}: {value}");
        }
    }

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
