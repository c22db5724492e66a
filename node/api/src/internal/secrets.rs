//! Keeps secrets out of messages that quote a user's input, because messages reach logs that others can read.
//!
//! It recognises Starling's own secrets, private keys and the passwords of URLs. Nothing here refuses an input.

use std::{borrow::Cow, ops::Range, path::Path};

const HIDDEN: &str = "(hidden)";
const HIDDEN_PATH: &str = "(hidden: it looks like a secret, not a path)";

/// Fewest characters of an encoded secret. The shortest, a token, has 43.
const ENCODED_CHARS_MIN: usize = 32;

/// Replaces each token, ticket, private key and URL's password in a message.
#[must_use]
pub fn redact(message: &str) -> Cow<'_, str> {
    let mut redacted = String::new();
    let mut copied = 0;
    for (at, _) in message.char_indices() {
        if at >= copied
            && let Some(secret) = leading_secret(&message[at..])
        {
            redacted.push_str(&message[copied..at + secret.start]);
            redacted.push_str(HIDDEN);
            copied = at + secret.end;
        }
    }
    if copied == 0 { message.into() } else { (redacted + &message[copied..]).into() }
}

/// Returns a path for a message, or a placeholder if a file's secret contents were given in its place.
#[must_use]
pub fn shown_path(path: &Path) -> Cow<'_, str> {
    if is_secret(path) { HIDDEN_PATH.into() } else { path.to_string_lossy() }
}

/// Returns true if no file has this path, and it resembles a secret, also one that is encoded in base64.
#[must_use]
pub fn is_secret(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let resembles =
        text.trim().contains('\n') || redact(&text) != text || text.split([' ', '"', '\'']).any(is_base64);
    resembles && path.symlink_metadata().is_err()
}

/// The place of the secret, if the text starts with what precedes one.
fn leading_secret(text: &str) -> Option<Range<usize>> {
    let marker = ["://", "starling-token-", "starling-ticket-", "PRIVATE KEY-----"]
        .into_iter()
        .find(|marker| text.starts_with(marker))?;
    let rest = &text[marker.len()..];
    let secret = match marker {
        "://" => user_and_password(rest),
        // A PEM block may have lost its line breaks, or have them as `\n`.
        "PRIVATE KEY-----" => encoded(rest, "+/=\\ \t\r\n"),
        _ => encoded(rest, "-_:"),
    };
    Some(marker.len()..marker.len() + secret?.len())
}

/// A password may hold any character, so it ends at the URL's last `@`.
fn user_and_password(after_scheme: &str) -> Option<&str> {
    let (before, host) = after_scheme.split(char::is_whitespace).next()?.rsplit_once('@')?;
    // A message may show the syntax `http://[USER:PASSWORD@]HOST`.
    (before.contains(':') && !host.starts_with(']')).then_some(before)
}

/// The letters, digits and `symbols` at the start of a text, unless they are too few or may be a file's name.
fn encoded<'a>(text: &'a str, symbols: &str) -> Option<&'a str> {
    let run = text.split(|c: char| !c.is_ascii_alphanumeric() && !symbols.contains(c)).next()?;
    (run.len() >= ENCODED_CHARS_MIN && run.contains(char::is_uppercase)).then_some(run)
}

/// About two in five characters of base64 are capitals, and far fewer of a path.
fn is_base64(word: &str) -> bool {
    let word = word.trim();
    let capitals = word.bytes().filter(u8::is_ascii_uppercase).count();
    encoded(word, "+/=-_") == Some(word) && word.contains(char::is_lowercase) && 4 * capitals >= word.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "starling-token-q3Zk_0fLw8-XbT1mYc7RuVd2Hs9NaPe4GjKo6iBxC5A";
    /// The example of RFC 8410.
    const KEY: &str = "MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC";

    fn pem(line_break: &str) -> String {
        ["-----BEGIN PRIVATE KEY-----", KEY, "-----END PRIVATE KEY-----"].join(line_break)
    }

    #[test]
    fn a_message_loses_its_secrets_and_nothing_else() {
        let hidden_key = "-----BEGIN PRIVATE KEY-----(hidden)-----END PRIVATE KEY-----";
        for (message, expected) in [
            (format!("é '{TOKEN}' or {TOKEN}"), "é 'starling-token-(hidden)' or starling-token-(hidden)"),
            (TOKEN.replace("token-", "ticket-0:"), "starling-ticket-(hidden)"),
            (pem("\n"), hidden_key),
            (pem("\\n"), hidden_key),
            (pem(" "), hidden_key),
            ("use http://app:p@s/s#é@hub:1/a, a@b".to_owned(), "use http://(hidden)@hub:1/a, a@b"),
        ] {
            assert_eq!(redact(&message), expected);
        }
        for message in [
            "expected http://[USER:PASSWORD@]HOST:PORT",
            "http://hub:4711 refused '@.a'",
            "it starts with `-----BEGIN PRIVATE KEY-----`",
        ] {
            assert_eq!(redact(message), message);
        }
    }

    #[test]
    fn a_secret_is_hidden_and_a_mistyped_path_is_shown() {
        let bare = TOKEN.trim_start_matches("starling-token-");
        for secret in [TOKEN, bare, KEY, &format!("\"{KEY}\"\n"), &format!("/run/{TOKEN}"), &pem(" "), "a\nb"]
        {
            assert_eq!(shown_path(Path::new(secret)), HIDDEN_PATH, "{secret}");
        }
        for path in [
            "/run/secrets/starling-bootstrap/bootstrap",
            "/etc/starling-token-for-the-reports-of-all-shops-in-2027",
            "/Users/Ann/Library/Starling/Secrets/Production/Token",
            "/RUN/SECRETS/STARLING/PRODUCTION/TOKEN",
            "admin.pem\n",
        ] {
            assert_eq!(shown_path(Path::new(path)), path);
        }
        let directory = tempfile::tempdir().expect("a directory");
        let existing = directory.path().join(TOKEN);
        std::fs::write(&existing, "").expect("a file");
        assert!(!is_secret(&existing));
    }
}
