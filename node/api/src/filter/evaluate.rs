//! Evaluates a filter on one document. No query selects a node twice, so the document's size bounds its result.

use std::time::Instant;

use serde_json::Value;

use super::operand::Operand;
use super::pattern::{COMPILED_BYTES_MAX, Extent, Pattern, PatternError};
use super::syntax::{Query, Selector, Slice, Term, Test};

pub(super) struct Evaluator {
    /// No regular expression is started after this time.
    deadline: Instant,
}

impl Evaluator {
    pub(super) fn until(deadline: Instant) -> Self {
        Self { deadline }
    }

    pub(super) fn test(&self, test: &Test, node: &Value) -> Result<bool, PatternError> {
        Ok(match test {
            Test::Any(tests) => {
                tests.iter().try_fold(false, |any, test| Ok(any || self.test(test, node)?))?
            }
            Test::All(tests) => tests.iter().try_fold(true, |all, test| Ok(all && self.test(test, node)?))?,
            Test::Not(test) => !self.test(test, node)?,
            Test::Exists(query) => !self.query(query, node)?.is_empty(),
            Test::Compare(left, comparison, right) => {
                self.term(left, node)?.compare(*comparison, &self.term(right, node)?)
            }
            Test::Matches(subject, pattern) => match self.term(subject, node)?.text() {
                Some(text) => self.is_match(pattern, text)?,
                None => false,
            },
            Test::MatchesTerm(subject, pattern, extent) => {
                self.compile_and_match(&self.term(subject, node)?, &self.term(pattern, node)?, *extent)?
            }
        })
    }

    fn compile_and_match(
        &self,
        subject: &Operand<'_>,
        pattern: &Operand<'_>,
        extent: Extent,
    ) -> Result<bool, PatternError> {
        let Some((text, pattern)) = subject.text().zip(pattern.text()) else { return Ok(false) };
        self.is_match(&Pattern::compile(pattern, extent, COMPILED_BYTES_MAX)?, text)
    }

    fn is_match(&self, pattern: &Pattern, text: &str) -> Result<bool, PatternError> {
        if Instant::now() < self.deadline { pattern.is_match(text) } else { Err(PatternError::TooSlow) }
    }

    fn term<'a>(&self, term: &'a Term, node: &'a Value) -> Result<Operand<'a>, PatternError> {
        let number = |count: usize| Operand::Number(count.into());
        Ok(match term {
            Term::Literal(Value::String(text)) => Operand::Literal(text),
            Term::Literal(value) => Operand::of(value),
            Term::Only(query) => match self.query(query, node)?[..] {
                [only] => Operand::of(only),
                _ => Operand::Nothing,
            },
            Term::Length(term) => self.term(term, node)?.length().map_or(Operand::Nothing, number),
            Term::Count(query) => number(self.query(query, node)?.len()),
        })
    }

    fn query<'a>(&self, query: &Query, node: &'a Value) -> Result<Vec<&'a Value>, PatternError> {
        query.0.iter().try_fold(vec![node], |nodes, selector| {
            let mut selected = Vec::new();
            nodes.into_iter().try_for_each(|node| self.select(selector, node, &mut selected))?;
            Ok(selected)
        })
    }

    fn select<'a>(
        &self,
        selector: &Selector,
        node: &'a Value,
        selected: &mut Vec<&'a Value>,
    ) -> Result<(), PatternError> {
        match (selector, Operand::of(node)) {
            (Selector::Name(name), Operand::Map(fields)) => selected.extend(fields.get(name)),
            (Selector::Index(index), Operand::List(items)) => {
                selected.extend(item(items, from_start(*index, items)));
            }
            (Selector::Slice(slice), Operand::List(items)) => selected.extend(sliced(slice, items)),
            (Selector::Wildcard, _) => selected.extend(children(node)),
            (Selector::Filter(test), _) => {
                for child in children(node) {
                    selected.extend(self.test(test, child)?.then_some(child));
                }
            }
            (Selector::Descendants, _) => {
                selected.push(node);
                children(node).try_for_each(|child| self.select(selector, child, selected))?;
            }
            (Selector::Name(_) | Selector::Index(_) | Selector::Slice(_), _) => {}
        }
        Ok(())
    }
}

fn children(node: &Value) -> impl Iterator<Item = &Value> {
    let (items, fields) = match Operand::of(node) {
        Operand::List(items) => (Some(items), None),
        Operand::Map(fields) => (None, Some(fields.values())),
        _ => (None, None),
    };
    items.into_iter().flatten().chain(fields.into_iter().flatten())
}

/// Resolves a negative index, which counts from the end.
fn from_start(index: i64, items: &[Value]) -> i64 {
    if index < 0 { index + items.len() as i64 } else { index }
}

fn item(items: &[Value], index: i64) -> Option<&Value> {
    items.get(usize::try_from(index).ok()?)
}

/// The items of a slice (RFC 9535, 2.3.4.2.2).
fn sliced<'a>(slice: &Slice, items: &'a [Value]) -> impl Iterator<Item = &'a Value> + use<'a> {
    let length = items.len() as i64;
    let step = slice.step;
    let (lowest, highest) = if step < 0 { (-1, length - 1) } else { (0, length) };
    let (first, last) = if step < 0 { (highest, lowest) } else { (lowest, highest) };
    let bound = |index| from_start(index, items).clamp(lowest, highest);
    let (start, end) = (slice.start.map_or(first, bound), slice.end.map_or(last, bound));
    std::iter::successors(Some(start), move |index| Some(index + step))
        .take_while(move |index| (end - index) * step.signum() > 0)
        .filter_map(|index| item(items, index))
}
