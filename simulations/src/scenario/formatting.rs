//! Human-readable formatting of durations, byte sizes and counts.

/// A time or span: `2.4 s`, `1 min 30 s`, `7 d 3 h`.
pub fn time(us: u64) -> String {
    let units = [("d", 86_400_000_000), ("h", 3_600_000_000), ("min", 60_000_000)];
    for (index, (unit, factor)) in units.iter().enumerate() {
        if us >= *factor {
            let (below, smaller) = units.get(index + 1).copied().unwrap_or(("s", 1_000_000));
            let rest = us % factor / smaller;
            let whole = us / factor;
            return if rest == 0 {
                format!("{whole} {unit}")
            } else {
                format!("{whole} {unit} {rest} {below}")
            };
        }
    }
    match us {
        0 => "0 s".into(),
        1..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{} ms", short(us as f64 / 1e3)),
        _ => format!("{} s", short(us as f64 / 1e6)),
    }
}

/// Bytes: `3.1 MiB`.
pub fn bytes(bytes: u64) -> String {
    let units = [("GiB", 1u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.iter().find(|(_, factor)| bytes >= *factor);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, factor)| format!("{} {unit}", short(bytes as f64 / *factor as f64)),
    )
}

/// A count with thin spaces between digit groups: `12 345`.
pub fn count(count: u64) -> String {
    let digits = count.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push('\u{202f}');
        }
        grouped.push(digit);
    }
    grouped
}

/// Formats a number with one decimal place, or none if it is whole or at least 100.
fn short(number: f64) -> String {
    let text = if number >= 99.95 { format!("{number:.0}") } else { format!("{number:.1}") };
    text.trim_end_matches(".0").to_owned()
}

/// `1 node`, `2 nodes`.
pub fn pluralise(count: u64, one: &str) -> String {
    if count == 1 { format!("1 {one}") } else { format!("{} {one}s", self::count(count)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_reading() {
        let rows = [
            (0, "0 s"),
            (250, "250 µs"),
            (2_400, "2.4 ms"),
            (2_400_000, "2.4 s"),
            (90_000_000, "1 min 30 s"),
        ];
        for (us, text) in rows {
            assert_eq!(time(us), text);
        }
        assert_eq!(time(7 * 86_400_000_000 + 3 * 3_600_000_000), "7 d 3 h");
        assert_eq!((bytes(900), bytes(3 << 20)), ("900 B".to_owned(), "3 MiB".to_owned()));
        assert_eq!(count(1_234_567), "1\u{202f}234\u{202f}567");
    }
}
