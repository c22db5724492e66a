//! JSON Pointers (RFC 6901), which identify locations in a document.

use std::fmt;
use std::str::FromStr;

/// Reason why a string is not a valid JSON Pointer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PointerError {
    /// It does not start with a slash.
    #[error("invalid pointer {0:?}: it must be empty or start with `/`")]
    NoSlash(String),
    /// A `~` without `0` or `1` after it.
    #[error("invalid pointer {0:?}: write `~` as `~0`, and `/` inside a name as `~1`")]
    BadEscape(String),
}

/// A path of field names and list positions from the root of a document. The empty path is the root. A special form,
/// such as a counter, is a single value that a pointer cannot descend into.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Pointer(Vec<String>);

impl Pointer {
    /// The pointer to the document itself.
    pub fn root() -> Self {
        Self::default()
    }

    /// The steps from the root, unescaped.
    pub fn steps(&self) -> &[String] {
        &self.0
    }

    /// Returns this pointer with `step` appended.
    #[must_use]
    pub fn child(&self, step: impl Into<String>) -> Self {
        let mut steps = self.0.clone();
        steps.push(step.into());
        Self(steps)
    }

    /// Appends a step.
    pub(super) fn push_step(&mut self, step: String) {
        self.0.push(step);
    }

    /// Removes the last step.
    pub(super) fn pop_step(&mut self) {
        self.0.pop();
    }

    /// Total length of the steps in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    /// Returns the parent pointer and the last step; `None` for the root.
    pub fn split_last(&self) -> Option<(Self, &str)> {
        let (last, rest) = self.0.split_last()?;
        Some((Self(rest.to_vec()), last))
    }

    /// Returns true if this is the root pointer.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }
}

/// Parses a step as a list position: digits without leading zeros.
pub(super) fn list_position(step: &str) -> Option<usize> {
    let canonical = step == "0" || !step.starts_with('0');
    (canonical && step.bytes().all(|byte| byte.is_ascii_digit())).then(|| step.parse().ok())?
}

impl FromIterator<String> for Pointer {
    fn from_iter<I: IntoIterator<Item = String>>(steps: I) -> Self {
        Self(steps.into_iter().collect())
    }
}

impl FromStr for Pointer {
    type Err = PointerError;

    fn from_str(text: &str) -> Result<Self, PointerError> {
        if text.is_empty() {
            return Ok(Self::root());
        }
        let steps = text.strip_prefix('/').ok_or_else(|| PointerError::NoSlash(text.to_owned()))?;
        let unescaped = steps.split('/').map(unescape).collect::<Option<_>>();
        unescaped.map(Self).ok_or_else(|| PointerError::BadEscape(text.to_owned()))
    }
}

fn unescape(step: &str) -> Option<String> {
    let mut parts = step.split('~');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push(match part.as_bytes().first()? {
            b'0' => '~',
            b'1' => '/',
            _ => return None,
        });
        plain.push_str(&part[1..]);
    }
    Some(plain)
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|step| write!(f, "/{}", step.replace('~', "~0").replace('/', "~1")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_of_the_rfc_round_trip() {
        for (text, steps) in [
            ("", vec![]),
            ("/foo", vec!["foo"]),
            ("/foo/0", vec!["foo", "0"]),
            ("/", vec![""]),
            ("/a~1b", vec!["a/b"]),
            ("/m~0n", vec!["m~n"]),
            ("/~01", vec!["~1"]),
            ("//é", vec!["", "é"]),
        ] {
            let pointer: Pointer = text.parse().expect(text);
            assert_eq!(pointer.steps(), steps, "{text}");
            assert_eq!(pointer.to_string(), text);
        }
        for bad in ["foo", "#/foo", "/~", "/~2", "/a~é"] {
            assert!(bad.parse::<Pointer>().is_err(), "{bad}");
        }
    }

    #[test]
    fn list_positions_have_one_spelling() {
        assert_eq!(list_position("0"), Some(0));
        assert_eq!(list_position("10"), Some(10));
        for bad in ["", "-", "01", "+1", "1x", "99999999999999999999999"] {
            assert_eq!(list_position(bad), None, "{bad}");
        }
    }
}
