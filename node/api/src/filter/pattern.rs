//! The regular expressions of `match` and `search`: I-Regexp (RFC 9485), and extensions such as `\d` and `(?i)`. There
//! is no look-around, and there are no backreferences.
//!
//! An invalid pattern matches nothing (RFC 9535, 2.4.6). A pattern that cannot be run is an error.

use regex_automata::meta::Regex;
use regex_syntax::ast::ErrorKind;
use regex_syntax::hir::{Hir, HirKind, Look};
use regex_syntax::{Error, ParserBuilder};

use super::FILTER_BYTES_MAX;

/// Memory for the compiled patterns of one filter. A Unicode class such as `\w` takes 50 KiB for each repetition.
pub(super) const COMPILED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Largest product of a pattern's positions and a string's bytes, because one search cannot be interrupted. It allows
/// any pattern without a counted repetition on a string of 1 MiB.
const STEPS_MAX: usize = FILTER_BYTES_MAX * 1024 * 1024;

/// The part of a string that must match.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    Whole,
    Part,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PatternError {
    #[error(
        "a pattern is too large; use + or * instead of a long repetition, and length() to limit a length"
    )]
    TooLarge,
    #[error("patterns cannot have look-around or backreferences; combine several tests with && and !")]
    Unsupported,
    #[error("the regular expressions take too long")]
    TooSlow,
}

pub(super) struct Pattern {
    /// `None` if the pattern is invalid.
    regex: Option<Regex>,
    positions: usize,
}

impl Pattern {
    pub(super) fn compile(pattern: &str, extent: Extent, bytes_max: usize) -> Result<Self, PatternError> {
        let Some(tree) = parse(pattern)? else { return Ok(Self { regex: None, positions: 0 }) };
        let tree = match extent {
            Extent::Whole => Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)]),
            Extent::Part => tree,
        };
        let regex =
            Regex::builder().configure(Regex::config().nfa_size_limit(Some(bytes_max))).build_from_hir(&tree);
        let regex = regex.map_err(|_| PatternError::TooLarge)?;
        Ok(Self { regex: Some(regex), positions: positions(&tree) })
    }

    pub(super) fn is_invalid(&self) -> bool {
        self.regex.is_none()
    }

    pub(super) fn bytes(&self) -> usize {
        self.regex.as_ref().map_or(0, Regex::memory_usage)
    }

    pub(super) fn is_match(&self, text: &str) -> Result<bool, PatternError> {
        if self.positions.saturating_mul(text.len()) > STEPS_MAX {
            return Err(PatternError::TooSlow);
        }
        Ok(self.regex.as_ref().is_some_and(|regex| regex.is_match(text)))
    }
}

/// Returns `None` for an invalid pattern.
fn parse(pattern: &str) -> Result<Option<Hir>, PatternError> {
    if pattern.len() > FILTER_BYTES_MAX {
        return Err(PatternError::TooLarge);
    }
    match ParserBuilder::new().crlf(true).build().parse(&without_set_operators(pattern)) {
        Ok(tree) => Ok(Some(tree)),
        Err(Error::Parse(error)) => match error.kind() {
            ErrorKind::NestLimitExceeded(_) | ErrorKind::DecimalInvalid => Err(PatternError::TooLarge),
            ErrorKind::UnsupportedLookAround | ErrorKind::UnsupportedBackreference => {
                Err(PatternError::Unsupported)
            }
            _ => Ok(None),
        },
        Err(_) => Ok(None),
    }
}

/// Escapes `&` and `~`. In a class the library reads `&&` and `~~` as operators, and I-Regexp as characters.
fn without_set_operators(pattern: &str) -> String {
    let mut escaped = String::new();
    let mut is_escaped = false;
    for character in pattern.chars() {
        if matches!(character, '&' | '~') && !is_escaped {
            escaped.push('\\');
        }
        is_escaped = character == '\\' && !is_escaped;
        escaped.push(character);
    }
    escaped
}

/// Counts the characters and classes of a pattern with its repetitions written out. The parser bounds the recursion.
fn positions(tree: &Hir) -> usize {
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repeated) => {
            positions(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        kind => kind.subs().iter().map(positions).reduce(usize::saturating_add).unwrap_or(1),
    }
}
