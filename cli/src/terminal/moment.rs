//! Parses arguments that select a document version: heads, head prefixes, times and ages.

use jiff::{SignedDuration, Timestamp, ZonedDateTime, civil, tz::Offset};

use crate::terminal::args;
use crate::terminal::heads::{HASH_DIGITS, HASH_DIGITS_MIN, are_hashes};

/// Converts an age such as `24h` to a timestamp. Other text is returned unchanged.
pub(crate) fn time(text: &str) -> Result<String, String> {
    if let Some(utc) = without_offset(text) {
        if text.contains('[') && !text.ends_with("[UTC]") {
            return Err("give the offset in place of the zone, as in 2026-01-31T12:00:00+01:00".to_owned());
        }
        let own = ZonedDateTime::now().time_zone().to_offset(utc);
        if own != Offset::UTC && !text.ends_with("[UTC]") {
            let (time, offset) = (
                utc.strftime("%Y-%m-%dT%H:%M:%S%.f"),
                utc.to_zoned_datetime(own.to_time_zone()).strftime("%:z"),
            );
            return Err(format!(
                "it has no offset; write {time}{offset} for this host's time, or {time}Z for UTC"
            ));
        }
    }
    if text.contains('[') && text.parse::<Timestamp>().is_ok() {
        // The node would ignore a zone that contradicts the offset.
        text.parse::<ZonedDateTime>().map_err(|error| format!("{error}; give the offset alone"))?;
    }
    Ok(args::duration(text).ok().and_then(ago).unwrap_or_else(|| text.to_owned()))
}

/// Like [`time`], but a bare date is a day in UTC on every host.
pub(crate) fn time_or_date(text: &str) -> Result<String, String> {
    if civil::Date::strptime("%F", text).is_ok() { Ok(text.to_owned()) } else { time(text) }
}

/// Reads a time or date that has no offset, as UTC.
fn without_offset(text: &str) -> Option<Timestamp> {
    let civil = text.parse::<civil::DateTime>().ok()?;
    Offset::UTC.to_timestamp(civil).ok().filter(|_| text.contains('-') && text.parse::<Timestamp>().is_err())
}

/// Returns true for a time that this host's clock has not reached.
pub(crate) fn is_in_future(text: &str) -> bool {
    text.parse().ok().or_else(|| without_offset(text)).is_some_and(|time| time > Timestamp::now())
}

/// Like `time`, but text that could be a hash prefix is treated as one. This includes `365d`.
fn asked(text: &str) -> Result<String, String> {
    let could_be_hash = text.len() >= HASH_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if could_be_hash { Ok(text.to_owned()) } else { time(text) }
}

/// Parses and validates a version: heads, head prefixes, a time, an age or `now`.
pub(crate) fn state(text: &str) -> Result<String, String> {
    let asked = asked(text)?;
    if asked == "now"
        || are_hashes(&asked)
        || asked.parse::<Timestamp>().is_ok()
        || without_offset(&asked).is_some()
    {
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
    use super::{is_in_future, state, time};

    fn asked(text: &str) -> String {
        super::asked(text).unwrap()
    }

    #[test]
    fn a_named_zone_needs_its_offset() {
        assert!(time("2026-01-31T12:00:00[Europe/Berlin]").is_err());
        assert!(time("2026-01-31[Europe/Berlin]").is_err());
        assert!(time("2026-01-31T12:00:00+09:00[Europe/Berlin]").is_err());
        assert!(time("2026-01-31T12:00:00+00:00[UTC]").is_ok());
        assert!(time("2026-01-31T12:00:00[UTC]").is_ok());
    }

    #[test]
    fn only_a_later_time_is_in_the_future() {
        let texts = ["9000-01-01", "9000-01-01T00:00:00+01:00", "2020-01-01", "now", "9000abcd"];
        assert_eq!(texts.map(is_in_future), [true, true, false, false, false]);
    }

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
        assert!(time("365d").unwrap().parse::<jiff::Timestamp>().is_ok(), "no hash can be meant");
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
