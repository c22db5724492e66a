//! Parses a filter by recursive descent, following the grammar in RFC 9535, 2.3.5.1, and enforces its limits.

use serde_json::Value;

use super::FILTER_BYTES_MAX;
use super::pattern::{COMPILED_BYTES_MAX, Extent, Pattern};
use super::syntax::{Comparison, Query, Selector, Slice, Term, Test};

/// Deepest nesting of brackets. It bounds the recursion of the parser and the evaluator.
const DEPTH_MAX: usize = 6;
/// Largest magnitude of an index (RFC 9535, 2.1).
const INDEX_MAX: u64 = (1 << 53) - 1;

const BLANKS: [char; 4] = [' ', '\t', '\n', '\r'];

const COMPARISONS: [(&str, Comparison); 6] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

pub(super) struct SyntaxError {
    /// The position in the filter, in bytes.
    pub(super) offset: usize,
    pub(super) cause: String,
}

type Parsed<T> = Result<T, SyntaxError>;

fn refuse<T>(offset: usize, cause: impl ToString) -> Parsed<T> {
    Err(SyntaxError { offset, cause: cause.to_string() })
}

pub(super) fn filter(text: &str) -> Parsed<super::Filter> {
    if text.len() > FILTER_BYTES_MAX {
        return refuse(FILTER_BYTES_MAX, "a filter can have 1,024 bytes at most");
    }
    let mut parser = Parser {
        text,
        at: 0,
        depth: 0,
        descends: false,
        pattern_bytes_left: COMPILED_BYTES_MAX,
        invalid_patterns: Vec::new(),
    };
    let test = parser.any()?;
    match parser.skip_blanks().chars().next() {
        None => Ok(super::Filter { test, invalid_patterns: parser.invalid_patterns }),
        Some(')' | ']') => refuse(parser.at, "this bracket was not opened"),
        Some(_) => parser.unexpected(),
    }
}

/// An expression whose role depends on what follows it.
enum Primary {
    Query(Query),
    Term(Term),
    Test(Test),
}

impl Primary {
    fn into_term(self, offset: usize) -> Parsed<Term> {
        match self {
            Self::Term(term) => Ok(term),
            Self::Query(query) if query.is_singular() => Ok(Term::Only(query)),
            Self::Query(_) => refuse(
                offset,
                "this path can select several values; test each of them, as in @.tags[?@ == \"eu\"]",
            ),
            Self::Test(_) => refuse(offset, "a test is not a value; use it alone, or after !"),
        }
    }

    fn into_test(self, offset: usize) -> Parsed<Test> {
        match self {
            Self::Test(test) => Ok(test),
            Self::Query(query) => Ok(Test::Exists(query)),
            Self::Term(_) => {
                refuse(offset, "a value is not a test; compare it with another, as in `... == 1`")
            }
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
    /// True once the descendant segment `..` has occurred, which a filter may use only once.
    descends: bool,
    /// The remaining size budget that all the filter's literal regular expressions share when compiled.
    pattern_bytes_left: usize,
    invalid_patterns: Vec<String>,
}

impl<'a> Parser<'a> {
    fn any(&mut self) -> Parsed<Test> {
        let mut tests = vec![self.all()?];
        while self.token("||") {
            tests.push(self.all()?);
        }
        Ok(Test::Any(tests))
    }

    fn all(&mut self) -> Parsed<Test> {
        let mut tests = vec![self.test()?];
        while self.token("&&") {
            tests.push(self.test()?);
        }
        Ok(Test::All(tests))
    }

    fn test(&mut self) -> Parsed<Test> {
        let is_negated = self.token("!");
        let (start, left) = self.primary()?;
        let test = match COMPARISONS.into_iter().find(|(sign, _)| self.token(sign)) {
            Some(_) if is_negated => return refuse(start, "put a comparison after ! in parentheses"),
            Some((_, comparison)) => Test::Compare(left.into_term(start)?, comparison, self.term()?),
            None if self.rest().starts_with('=') => return self.unexpected(),
            None => left.into_test(start)?,
        };
        Ok(if is_negated { Test::Not(Box::new(test)) } else { test })
    }

    fn term(&mut self) -> Parsed<Term> {
        let (start, primary) = self.primary()?;
        primary.into_term(start)
    }

    /// Returns the next expression and its offset.
    fn primary(&mut self) -> Parsed<(usize, Primary)> {
        let first = self.skip_blanks().chars().next();
        let start = self.at;
        let literal = |value| Primary::Term(Term::Literal(value));
        let primary = match first {
            Some('(') => Primary::Test(self.bracketed(")", Self::any)?),
            Some('@') => Primary::Query(self.query()?),
            Some('"' | '\'') => literal(self.string()?.into()),
            Some('-' | '0'..='9') => literal(self.number()?),
            _ => match self.take_while(is_name_character) {
                "true" => literal(true.into()),
                "false" => literal(false.into()),
                "null" => literal(Value::Null),
                name if self.rest().starts_with('(') => self.call(start, name)?,
                _ => {
                    self.at = start;
                    return self.unexpected();
                }
            },
        };
        Ok((start, primary))
    }

    fn call(&mut self, start: usize, function: &str) -> Parsed<Primary> {
        self.bracketed(")", |parser| match function {
            "length" => Ok(Primary::Term(Term::Length(Box::new(parser.term()?)))),
            "count" => Ok(Primary::Term(Term::Count(parser.query()?))),
            "value" => Ok(Primary::Term(Term::Only(parser.query()?))),
            "match" => parser.pattern_test(Extent::Whole).map(Primary::Test),
            "search" => parser.pattern_test(Extent::Part).map(Primary::Test),
            _ => refuse(
                start,
                format!("unknown function `{function}`; use length, count, value, match or search"),
            ),
        })
    }

    fn pattern_test(&mut self, extent: Extent) -> Parsed<Test> {
        let subject = self.term()?;
        if !self.token(",") {
            return refuse(self.at, "expected a comma and a pattern");
        }
        let (start, pattern) = self.primary()?;
        match pattern.into_term(start)? {
            Term::Literal(Value::String(text)) => {
                let pattern = Pattern::compile(&text, extent, self.pattern_bytes_left)
                    .or_else(|error| refuse(start, error))?;
                self.pattern_bytes_left = self.pattern_bytes_left.saturating_sub(pattern.bytes());
                self.invalid_patterns.extend(pattern.is_invalid().then_some(text));
                Ok(Test::Matches(subject, pattern))
            }
            pattern => Ok(Test::MatchesTerm(subject, pattern, extent)),
        }
    }

    fn query(&mut self) -> Parsed<Query> {
        if !self.token("@") {
            return self.unexpected();
        }
        let mut selectors = Vec::new();
        loop {
            if self.token("..") {
                if std::mem::replace(&mut self.descends, true) {
                    return refuse(self.at - "..".len(), "a filter can use .. only once");
                }
                selectors.push(Selector::Descendants);
                if !self.rest().starts_with('[') {
                    selectors.push(self.shorthand()?);
                }
            } else if self.token(".") {
                selectors.push(self.shorthand()?);
            } else if self.rest().starts_with('[') {
                selectors.push(self.bracketed("]", Self::selector)?);
            } else {
                return Ok(Query(selectors));
            }
        }
    }

    /// Parses the name or `*` after a dot.
    fn shorthand(&mut self) -> Parsed<Selector> {
        let start = self.at;
        match self.take_while(is_name_character) {
            "" if self.rest().starts_with('*') => {
                self.at += 1;
                Ok(Selector::Wildcard)
            }
            name if name.starts_with(|first: char| !first.is_ascii_digit())
                && !self.rest().starts_with('-') =>
            {
                Ok(Selector::Name(name.to_owned()))
            }
            _ => refuse(
                start,
                "expected a name of letters, digits and _; write others as @[\"host-name\"] or @[0]",
            ),
        }
    }

    fn selector(&mut self) -> Parsed<Selector> {
        let selector = if self.token("*") {
            Selector::Wildcard
        } else if self.token("?") {
            Selector::Filter(self.any()?)
        } else if self.rest().starts_with(['"', '\'']) {
            Selector::Name(self.string()?)
        } else {
            self.index_or_slice()?
        };
        if self.skip_blanks().starts_with(',') {
            return refuse(self.at, "lists of selectors are not supported; combine tests with || or &&");
        }
        Ok(selector)
    }

    fn index_or_slice(&mut self) -> Parsed<Selector> {
        let start = self.index()?;
        if !self.token(":") {
            return start.map_or_else(|| self.unexpected(), |index| Ok(Selector::Index(index)));
        }
        let end = self.index()?;
        let step = if self.token(":") { self.index()? } else { None };
        Ok(Selector::Slice(Slice { start, end, step: step.unwrap_or(1) }))
    }

    fn index(&mut self) -> Parsed<Option<i64>> {
        self.skip_blanks();
        let start = self.at;
        let digits = self.take_while(|digit| matches!(digit, '-' | '0'..='9'));
        match digits.parse::<i64>() {
            Ok(index) if index.unsigned_abs() <= INDEX_MAX && index.to_string() == digits => Ok(Some(index)),
            _ if digits.is_empty() => Ok(None),
            _ => refuse(start, "an index is a whole number below 2^53, without leading zeros"),
        }
    }

    fn number(&mut self) -> Parsed<Value> {
        let start = self.at;
        let number = self.take_while(|digit| matches!(digit, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        serde_json::from_str(number).or_else(|_| {
            refuse(start, format!("`{number}` is not a valid number; strings and times need quotes"))
        })
    }

    /// Parses a string in either kind of quotes, by rewriting it as a JSON string.
    fn string(&mut self) -> Parsed<String> {
        let start = self.at;
        let mut json = String::from('"');
        let mut characters = self.rest().chars();
        let quote = characters.next();
        loop {
            match characters.next() {
                None => return refuse(start, "this string is not closed"),
                closing if closing == quote => break,
                Some('"') => json.push_str("\\\""),
                Some('\\') => match characters.next() {
                    Some('\'') if quote == Some('\'') => json.push('\''),
                    Some('"') if quote == Some('\'') => {
                        return refuse(start, "\" needs no backslash in this string");
                    }
                    escaped => json.extend(['\\'].into_iter().chain(escaped)),
                },
                Some(character) => json.push(character),
            }
        }
        self.at = self.text.len() - characters.as_str().len();
        serde_json::from_str(&(json + "\"")).or_else(|_| {
            refuse(
                start,
                "this string has a control character or an invalid escape; write a backslash as \\\\",
            )
        })
    }

    /// Parses what is between the bracket at the current position and `closing`.
    fn bracketed<T>(&mut self, closing: &str, inside: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let start = self.at;
        if self.depth == DEPTH_MAX {
            return refuse(start, format!("brackets can be nested {DEPTH_MAX} deep at most"));
        }
        self.at = start + 1;
        self.depth += 1;
        let parsed = inside(self)?;
        self.depth -= 1;
        if self.token(closing) {
            Ok(parsed)
        } else if self.rest().is_empty() {
            refuse(start, "this bracket is not closed")
        } else {
            self.unexpected()
        }
    }

    fn unexpected<T>(&self) -> Parsed<T> {
        let cause = match self.rest().trim_end() {
            "" => "the expression is incomplete",
            rest if rest.starts_with('$') => "use @ for the document; $ is not supported",
            rest if rest.starts_with("=~") => {
                "use match(@.field, \"pattern\") or search for a regular expression"
            }
            rest if rest.starts_with('=') && !rest.starts_with("==") => "use == to test for equality",
            rest => {
                let advice = "paths start with @, strings need quotes, and tests combine with && or ||";
                return refuse(self.at, format!("syntax error at `{rest}`; {advice}"));
            }
        };
        refuse(self.at, cause)
    }

    /// Skips blanks, and then `token` if it is next.
    fn token(&mut self, token: &str) -> bool {
        let is_next = self.skip_blanks().starts_with(token);
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    fn skip_blanks(&mut self) -> &'a str {
        self.take_while(|character| BLANKS.contains(&character));
        self.rest()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.len() - rest.trim_start_matches(belongs).len();
        self.at += length;
        &rest[..length]
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}
