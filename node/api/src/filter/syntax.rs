//! The syntax tree of a filter. Its types admit only well-typed expressions (RFC 9535, 2.4.3).

use serde_json::Value;

use super::pattern::{Extent, Pattern};

/// An expression that is true or false.
pub(super) enum Test {
    Any(Vec<Test>),
    All(Vec<Test>),
    Not(Box<Test>),
    Exists(Query),
    Compare(Term, Comparison, Term),
    /// `match` or `search` with a literal pattern.
    Matches(Term, Pattern),
    /// `match` or `search` with a pattern from the document.
    MatchesTerm(Term, Term, Extent),
}

impl Test {
    /// The queries that start at the tested value.
    pub(super) fn queries(&self) -> Vec<&Query> {
        match self {
            Self::Any(tests) | Self::All(tests) => tests.iter().flat_map(Self::queries).collect(),
            Self::Not(test) => test.queries(),
            Self::Exists(query) => vec![query],
            Self::Matches(term, _) => Vec::from_iter(term.query()),
            Self::Compare(one, _, other) | Self::MatchesTerm(one, other, _) => {
                one.query().into_iter().chain(other.query()).collect()
            }
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// An expression with one value or none.
pub(super) enum Term {
    Literal(Value),
    /// The node of a query that selects exactly one: a singular query, or `value`.
    Only(Query),
    Length(Box<Term>),
    Count(Query),
}

impl Term {
    fn query(&self) -> Option<&Query> {
        match self {
            Self::Literal(_) => None,
            Self::Only(query) | Self::Count(query) => Some(query),
            Self::Length(term) => term.query(),
        }
    }
}

/// A path from `@`.
pub(super) struct Query(pub(super) Vec<Selector>);

impl Query {
    /// The names with which it begins.
    pub(super) fn path(&self) -> Vec<&str> {
        self.0
            .iter()
            .map_while(
                |selector| if let Selector::Name(name) = selector { Some(name.as_str()) } else { None },
            )
            .collect()
    }

    pub(super) fn is_singular(&self) -> bool {
        self.0.iter().all(|selector| matches!(selector, Selector::Name(_) | Selector::Index(_)))
    }
}

pub(super) enum Selector {
    Name(String),
    Index(i64),
    Slice(Slice),
    Wildcard,
    Filter(Test),
    /// The `..` before another selector: a node and all nodes below it.
    Descendants,
}

pub(super) struct Slice {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) step: i64,
}
