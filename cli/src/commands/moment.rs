//! Parses arguments that select a document version: heads, head prefixes, times and ages.

use jiff::{SignedDuration, Timestamp, civil};

use crate::args;
use crate::heads::{HASH_DIGITS, HASH_DIGITS_MIN, are_hashes};

/// Converts an age such as `24h` to a timestamp. Other text is returned unchanged.
pub(crate) fn time(text: &str) -> String {
    args::duration(text).ok().and_then(ago).unwrap_or_else(|| text.to_owned())
}

/// Like `time`, but text that could be a hash prefix is treated as one. This includes `365d`.
fn asked(text: &str) -> String {
    let could_be_hash = text.len() >= HASH_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if could_be_hash { text.to_owned() } else { time(text) }
}

/// Parses and validates a version: heads, head prefixes, a time, an age or `now`.
pub(crate) fn state(text: &str) -> Result<String, String> {
    let asked = asked(text);
    // Without an offset a time is UTC.
    let civil = || asked.contains('-') && asked.parse::<civil::DateTime>().is_ok();
    if asked == "now" || are_hashes(&asked) || asked.parse::<Timestamp>().is_ok() || civil() {
        return Ok(asked);
    }
    Err(format!(
        "expected heads of {HASH_DIGITS_MIN} to {HASH_DIGITS} hex digits, a time such as \
         2026-01-31T12:00:00Z, an age such as 24h, or `now`"
    ))
}

fn ago(span: std::time::Duration) -> Option<String> {
    let span = SignedDuration::try_from(span).ok()?;
    // Changes are dated in whole seconds.
    Some(Timestamp::from_second(Timestamp::now().checked_sub(span).ok()?.as_second()).ok()?.to_string())
}

#[cfg(test)]
mod tests {
    use super::{asked, state, time};

    #[test]
    fn spans_become_times_and_the_rest_stays() {
        for text in ["deadbeef", "1234d", "2026-01-31", "2026-01-31T00:00:00Z", "nonsense", "ab12,cd34"] {
            assert_eq!(asked(text), text);
        }
        for span in ["10m", "24h", "5d", "90s"] {
            assert!(asked(span).parse::<jiff::Timestamp>().is_ok(), "{span}");
        }
        assert_eq!(asked("99999999999d"), "99999999999d");
        assert_eq!(asked("365d"), "365d");
        assert!(time("365d").parse::<jiff::Timestamp>().is_ok(), "no hash can be meant");
    }

    #[test]
    fn what_can_be_no_state_is_refused() {
        for good in ["now", "abcd", "ABCD, 012345", "2026-01-31", "2026-01-31T12:00:00+02:00"] {
            assert_eq!(state(good).as_deref(), Ok(good));
        }
        assert!(state("24h").is_ok());
        for bad in ["", "zz", "abc", "yesterday", "abcd,", "a/b", &"0".repeat(65)] {
            assert!(state(bad).is_err_and(|why| why.contains("64 hex digits")), "{bad}");
        }
    }
}
