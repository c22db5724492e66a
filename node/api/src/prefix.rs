//! The rule for a prefix that deletes, expires, reverts, undoes, erases or grants.
//!
//! Prefixes match as plain text, so `shop1` also covers `shop10/`. Such a prefix must therefore end in `/`, or in `*` to
//! say that plain text is meant. Stored rights and rules have no `*`, and reads take any prefix.

use crate::command::quote;
use crate::{Code, Problem};

/// Returns the text that names must start with.
///
/// # Errors
/// [`Code::BadRequest`] if `written` ends in neither `/` nor `*`, or is `*` alone. An empty prefix is left to the caller.
pub fn parse(written: &str) -> Result<&str, Problem> {
    match written.strip_suffix('*') {
        Some("") => Err(Problem::new(Code::BadRequest, "the prefix `*` matches every document")
            .with_hint("give a prefix; this often means that a shell variable is unset")),
        Some(text) => Ok(text),
        None if written.is_empty() || written.ends_with('/') => Ok(written),
        None => {
            let detail = format!(
                "the prefix {written:?} would also cover names such as {:?}",
                format!("{written}0/a")
            );
            let hint = format!(
                "write {}, or {} for every name that starts with that text",
                quote(&format!("{written}/")),
                quote(&format!("{written}*"))
            );
            Err(Problem::new(Code::BadRequest, detail).with_hint(hint))
        }
    }
}

/// Like [`parse`], for a prefix that may be absent.
///
/// # Errors
/// See [`parse`].
pub fn parse_optional(written: Option<&str>) -> Result<Option<String>, Problem> {
    Ok(written.map(parse).transpose()?.map(str::to_owned))
}

/// Returns the text of a prefix that names a stored right, which may have any ending.
#[must_use]
pub fn stored(written: &str) -> &str {
    written.strip_suffix('*').unwrap_or(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_in_a_slash_or_a_star_that_is_dropped() {
        for (text, kept) in [("a/", "a/"), ("a/*", "a/"), ("log/2026*", "log/2026"), ("a**", "a*"), ("", "")]
        {
            assert_eq!(parse(text), Ok(kept));
            assert_eq!(stored(text), kept);
        }
        for text in ["shop1", "a/b", "a/ ", "*", "a*b"] {
            assert_eq!(parse(text).map_err(|problem| problem.code), Err(Code::BadRequest), "{text}");
        }
    }
}
