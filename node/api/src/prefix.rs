//! The rules for prefixes of document names.
//!
//! Some name must be able to start with a prefix. Prefixes match as plain text, so `shop1` also covers `shop10/`. One that
//! deletes, expires, reverts, undoes, erases or grants must therefore end in `/`, or in `*` to say that plain text is
//! meant. Stored rights and rules have no `*`.

use crate::command::quote;
use crate::{Code, Problem};

/// The limit on a document's name.
const NAME_BYTES_MAX: usize = 512;

/// Checks that some name can start with a prefix.
///
/// # Errors
/// [`Code::BadRequest`] for a prefix such as etcd's `/app/`.
pub fn check(prefix: &str) -> Result<(), Box<Problem>> {
    let has_empty_segment = prefix.starts_with('/') || prefix.contains("//");
    if has_empty_segment || prefix.contains(char::is_control) || prefix.len() > NAME_BYTES_MAX {
        return Err(impossible(prefix));
    }
    Ok(())
}

/// Like [`check`], for new names. Only early releases created names with a `.` or `..` segment.
///
/// # Errors
/// See [`check`].
pub fn check_new(prefix: &str) -> Result<(), Box<Problem>> {
    if prefix.split_inclusive('/').any(|part| matches!(part, "./" | "../")) {
        Err(impossible(prefix))
    } else {
        check(prefix)
    }
}

fn impossible(prefix: &str) -> Box<Problem> {
    let plain = prefix.replace(char::is_control, "");
    let likely =
        String::from_iter(plain.split_inclusive('/').filter(|part| !matches!(*part, "/" | "./" | "../")));
    let hint = match likely.len() {
        0 => "the prefix of all names is empty".to_owned(),
        1..=NAME_BYTES_MAX => format!("try {}", quote(&likely)),
        _ => format!("a name has at most {NAME_BYTES_MAX} bytes"),
    };
    Problem::new(Code::BadRequest, format!("no name can start with {prefix:?}")).with_hint(hint).into()
}

/// Returns the text that names must start with.
///
/// # Errors
/// [`Code::BadRequest`] if `written` fails [`check`], ends in neither `/` nor `*`, or is `*` alone. An empty prefix is left
/// to the caller.
pub fn parse(written: &str) -> Result<&str, Box<Problem>> {
    check(stored(written))?;
    match written.strip_suffix('*') {
        Some("") => Err(Problem::new(Code::BadRequest, "the prefix `*` matches every document")
            .with_hint("give a prefix; this often means that a shell variable is unset")
            .into()),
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
            Err(Problem::new(Code::BadRequest, detail).with_hint(hint).into())
        }
    }
}

/// Like [`parse`], for a prefix that may be absent.
///
/// # Errors
/// See [`parse`].
pub fn parse_optional(written: Option<&str>) -> Result<Option<String>, Box<Problem>> {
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

    #[test]
    fn only_an_impossible_prefix_is_refused() {
        for prefix in ["", "app", "app/", "a b/é", ".", "a/.."] {
            assert_eq!(check_new(prefix), Ok(()));
        }
        assert_eq!(check("./app/"), Ok(()));
        for (prefix, end) in [
            ("/app/", "try app/"),
            ("a//b", "try a/b"),
            ("./app/", "try app/"),
            ("./", "is empty"),
            ("a/\r", "try a/"),
            ("/", "is empty"),
            (&"a".repeat(513), "bytes"),
        ] {
            assert!(check_new(prefix).unwrap_err().hint.unwrap().ends_with(end), "{prefix}");
        }
    }
}
