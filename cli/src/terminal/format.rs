//! Formats ages, sizes and counts.

use std::time::Duration;

use jiff::Timestamp;
use starling_api::duration;

use crate::terminal::output::Output;

/// An older or later time is shown as a date.
const RELATIVE_TIME_MAX: Duration = Duration::from_secs(30 * 86_400);

/// Formats a time span with at most two units.
pub(crate) fn age(ms: u64) -> String {
    duration::format(Duration::from_millis(ms))
}

/// Formats a time span in its largest unit, and in the next if that adds much.
pub(crate) fn about(ms: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "min"), (1, "s")];
    let seconds = ms / 1_000;
    let Some(&[(size, unit), (smaller, next)]) = units.windows(2).find(|pair| seconds >= pair[0].0) else {
        return format!("{seconds} s");
    };
    match (seconds / size, seconds % size / smaller) {
        (count @ ..3, rest @ 1..) if smaller > 1 => format!("{count} {unit} {rest} {next}"),
        (count, _) => format!("{count} {unit}"),
    }
}

/// Formats an RFC 3339 time relative to now on a terminal. Other output and other text stay unchanged.
pub(crate) fn when(time: &str, out: &Output) -> String {
    let parsed = time.parse().ok().filter(|_| out.is_terminal());
    parsed.map_or_else(|| time.to_owned(), |time| relative(time, Timestamp::now()))
}

pub(crate) fn relative(time: Timestamp, now: Timestamp) -> String {
    let span = now.duration_since(time).unsigned_abs();
    match span.as_millis() as u64 {
        _ if span > RELATIVE_TIME_MAX => time.strftime("%F").to_string(),
        ms if time > now && ms >= 1_000 => format!("in {}", about(ms)),
        ms => format!("{} ago", about(ms)),
    }
}

/// Formats a byte count with a binary unit.
pub(crate) fn bytes(count: f64) -> String {
    let mut count = count;
    let mut unit = "B";
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if count < 1024.0 {
            break;
        }
        count /= 1024.0;
        unit = larger;
    }
    if unit == "B" { format!("{count:.0} {unit}") } else { format!("{count:.1} {unit}") }
}

/// Formats a count with its noun in the singular or plural.
pub(crate) fn counted(count: u64, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_relative_for_a_month() {
        let now = Timestamp::from_second(40 * 86_400).unwrap();
        for (seconds_ago, expected) in [
            (0, "0 s ago"),
            (119, "1 min ago"),
            (3_600 + 50 * 60, "1 h 50 min ago"),
            (3 * 3_600 + 50 * 60, "3 h ago"),
            (86_400, "1 d ago"),
            (-7_200, "in 2 h"),
            (39 * 86_400, "1970-01-02"),
        ] {
            assert_eq!(relative(now - jiff::SignedDuration::from_secs(seconds_ago), now), expected);
        }
    }

    #[test]
    fn one_thing_is_singular() {
        assert_eq!(counted(1, "document"), "1 document");
        assert_eq!(counted(0, "document"), "0 documents");
    }
}
