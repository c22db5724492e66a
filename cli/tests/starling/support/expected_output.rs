//! Compares real output with a guide's, ignoring values that vary between runs.
//!
//! Keys, hashes, times, durations, sizes, ports and positions are recognised by their form and masked. Each hash in the
//! guide maps to one real hash, so a command in the guide can use a hash from earlier output.

use std::collections::BTreeMap;

/// Minimum hex digits of a hash. Output shows twelve, and users type eight.
const HASH_DIGITS_MIN: usize = 8;

/// Units that mark the preceding number as variable.
const UNITS: [&str; 14] =
    ["µs", "ms", "s", "min", "h", "d", "B", "bytes", "kB", "KiB", "MB", "MiB", "GiB", "ago"];

/// Words that mark the following number as variable.
const PLACES: [&str; 2] = ["commit", "at"];

/// A tokenised line.
type Line = Vec<Piece>;

/// A word as printed, and its tokens.
type Word<'a> = (&'a str, Vec<Piece>);

/// Minimum indentation of a block's continuation lines.
const DEEPER: usize = 2;

/// Maps the guide's hashes to those of this run.
#[derive(Clone, Default)]
pub struct Hashes(BTreeMap<String, String>);

/// A token of output.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    /// Literal text.
    Literal(String),
    /// A key or hash, or a prefix of one.
    Hash(String),
    /// A value that varies between runs.
    Varies(&'static str),
}

impl Hashes {
    /// Replaces a hash in a guide's command with this run's hash. Other words and unknown hashes are unchanged.
    pub fn translated(&self, word: &str) -> String {
        let shown = |shown: &&String| is_hash(word) && shown.starts_with(word);
        let known = self.0.keys().find(shown).map(|shown| self.0[shown].as_str());
        known.unwrap_or(word).chars().take(word.chars().count()).collect()
    }

    /// Compares one command's output block by block. A block is a line and the indented lines below it. Adjacent blocks
    /// may be swapped, because concurrent changes are ordered by hash.
    ///
    /// # Errors
    /// A description of the first difference.
    pub fn compare(&mut self, shown: &str, printed: &str) -> Result<(), String> {
        let mut shown = blocks(shown);
        let printed = blocks(printed);
        for block in &printed {
            let first = self.block(shown.first(), block);
            let place = match first {
                Ok(()) => 0,
                Err(why) => self.block(shown.get(1), block).map(|()| 1).map_err(|_| why)?,
            };
            shown.remove(place);
        }
        match shown.first() {
            None => Ok(()),
            Some(block) => Err(format!("{block:?} is shown and was not printed")),
        }
    }

    /// Like [`Self::compare`], but also accepts other line breaks, because paths and ports move them, and output that
    /// the guide shortens with `…`. On a mismatch the hash mapping is unchanged.
    pub fn matches(&mut self, shown: &str, printed: &str) -> bool {
        let mut tried = self.clone();
        let matched = tried.compare(shown, printed).ok().map(|()| tried);
        matched
            .or_else(|| self.clone().match_words(&words(shown), &words(printed)))
            .map(|hashes| *self = hashes)
            .is_some()
    }

    /// A lone `…` stands for any words, and one inside a word for any characters.
    fn match_words(mut self, shown: &[Word<'_>], printed: &[Word<'_>]) -> Option<Self> {
        for (place, (text, pieces)) in shown.iter().enumerate() {
            if *text == "…" {
                return (place..=printed.len())
                    .find_map(|next| self.clone().match_words(&shown[place + 1..], &printed[next..]));
            }
            let (printed_text, printed_pieces) = printed.get(place)?;
            if text.contains('…') {
                fits_pattern(text, printed_text).then_some(())?;
            } else {
                self.line(pieces, printed_pieces).ok()?;
            }
        }
        (shown.len() == printed.len()).then_some(self)
    }

    /// Compares one block. On a mismatch the hash mapping is rolled back.
    fn block(&mut self, shown: Option<&Vec<Line>>, printed: &[Line]) -> Result<(), String> {
        let shown = shown.ok_or_else(|| format!("{printed:?} was printed and is not shown"))?;
        let before = self.0.clone();
        let mut lines = shown.iter().zip(printed);
        let mut compared = lines.try_for_each(|(shown, printed)| self.line(shown, printed));
        if compared == Ok(()) && shown.len() != printed.len() {
            compared = Err(format!("{shown:?} is shown, {printed:?} was printed"));
        }
        if compared.is_err() {
            self.0 = before;
        }
        compared
    }

    fn line(&mut self, shown: &[Piece], printed: &[Piece]) -> Result<(), String> {
        if shown.len() != printed.len() {
            return Err(format!("{shown:?} is shown, {printed:?} was printed"));
        }
        for (shown, printed) in shown.iter().zip(printed) {
            let fits = match (shown, printed) {
                (Piece::Hash(shown), Piece::Hash(printed)) => self.stands_for(shown, printed),
                (shown, printed) => shown == printed,
            };
            if !fits {
                return Err(format!("{shown:?} is shown, {printed:?} was printed"));
            }
        }
        Ok(())
    }

    /// Returns true if the guide's hash maps to the printed one. The first occurrence creates the mapping.
    fn stands_for(&mut self, shown: &str, printed: &str) -> bool {
        if shown.len() != printed.len() {
            return false;
        }
        let fits = |(known, meant): (&String, &String)| {
            let digits = known.len().min(shown.len());
            (known[..digits] == shown[..digits]).then(|| meant[..digits] == printed[..digits])
        };
        let known: Vec<bool> = self.0.iter().filter_map(fits).collect();
        if known.is_empty() {
            self.0.insert(shown.to_owned(), printed.to_owned());
        }
        known.iter().all(|fits| *fits)
    }
}

/// The ID of a unit is a hash with the prefix `u`.
fn is_hash(word: &str) -> bool {
    let digits = word.strip_prefix('u').unwrap_or(word);
    digits.len() >= HASH_DIGITS_MIN && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns true if `text` equals `pattern`, in which `…` stands for any characters.
fn fits_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return pattern == text };
    text.strip_prefix(start).is_some_and(|text| {
        (0..=text.len()).filter_map(|at| text.get(at..)).any(|tail| fits_pattern(rest, tail))
    })
}

fn is_number(word: &str) -> bool {
    !word.is_empty()
        && word.trim_start_matches(['+', '-', '<']).bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

fn is_time(word: &str) -> bool {
    matches!(word.len(), 20 | 24) && word.ends_with('Z') && word.as_bytes()[10] == b'T'
}

fn blocks(text: &str) -> Vec<Vec<Line>> {
    let mut all: Vec<Vec<Line>> = Vec::new();
    for line in text.lines() {
        let deep = line.len() - line.trim_start().len();
        match all.last_mut().filter(|_| deep >= DEEPER) {
            Some(block) => block.push(pieces(line.trim_end())),
            None => all.push(vec![pieces(line.trim_end())]),
        }
    }
    all
}

fn pieces(line: &str) -> Line {
    // Spacing between columns varies with their content, but indentation does not.
    let indentation = Piece::Literal(" ".repeat(line.len() - line.trim_start().len()));
    [indentation].into_iter().chain(words(line).into_iter().flat_map(|(_, pieces)| pieces)).collect()
}

/// Tokenises a text. A duration or a commit range becomes one word.
fn words(text: &str) -> Vec<Word<'_>> {
    let mut all: Vec<Word<'_>> = Vec::new();
    let words: Vec<&str> = text.split_whitespace().collect();
    for (place, word) in words.iter().enumerate() {
        let nearby = |steps: usize| place.checked_sub(steps).map_or("", |place| words[place]);
        let around = Around {
            before: [nearby(1), nearby(2)],
            after: words.get(place + 1).copied().unwrap_or_default(),
        };
        let pieces = word_pieces(word, &around);
        match (all.last_mut(), &pieces[..]) {
            (Some((_, last)), [first @ Piece::Varies(_), rest @ ..]) if last.last() == Some(first) => {
                last.extend_from_slice(rest)
            }
            _ => all.push((word, pieces)),
        }
    }
    all
}

/// The neighbours of a word.
struct Around<'a> {
    /// The two preceding words, nearest first.
    before: [&'a str; 2],
    after: &'a str,
}

fn word_pieces(word: &str, around: &Around<'_>) -> Vec<Piece> {
    const MARKS: [char; 8] = ['(', ')', ',', ';', ':', '.', '"', '`'];
    let plain = |word: &'_ str| word.trim_matches(MARKS).to_owned();
    let core = word.trim_matches(MARKS);
    let (open, close) = word.split_once(core).unwrap_or(("", ""));
    let [before, further] = around.before;
    let after = plain(around.after);
    let is_place = |before: &str| PLACES.contains(&before);
    let masked = if is_hash(core) {
        Piece::Hash(core.to_owned())
    } else if is_time(core) {
        Piece::Varies("time")
    } else if is_number(core) && UNITS.contains(&after.as_str())
        || UNITS.contains(&core) && is_number(&plain(before))
    {
        Piece::Varies("span")
    } else if is_number(core) && is_place(before)
        || core == "to" && is_number(before) && is_place(further)
        || is_number(core) && before == "to" && is_number(further)
    {
        Piece::Varies("place")
    } else if core.split_once('-').is_some_and(|(store, commit)| is_hash(store) && is_number(commit)) {
        Piece::Varies("position")
    } else if core.contains("/tcp/") {
        Piece::Varies("address")
    } else {
        return vec![Piece::Literal(word.to_owned())];
    };
    let literal = |text: &str| (!text.is_empty()).then(|| Piece::Literal(text.to_owned()));
    literal(open).into_iter().chain([masked]).chain(literal(close)).collect()
}

#[test]
fn what_differs_from_run_to_run_is_masked_and_nothing_else() {
    let mut hashes = Hashes::default();
    let shown =
        "bbab25ffc285  ship  claims 2026-11-21T14:06:25Z\n    set /n to 4\nheld 1 min 3 s, at commit 7 to 9;";
    let printed =
        "0123456789ab  ship  claims 2027-01-01T00:00:00Z\n    set /n to 4\nheld 12 s, at commit 41;";
    assert_eq!(hashes.compare(shown, printed), Ok(()));
    assert_eq!(hashes.translated("bbab25ff"), "01234567");
    assert_eq!(hashes.translated("config/web"), "config/web");
    for (shown, printed) in [
        ("bbab25ffc285", "ffffffffffff"),
        ("ship", "shore"),
        ("3 behind", "4 behind"),
        ("set /n to 4", "set /n to 5"),
        ("    deep", "deep"),
        ("one", "one\ntwo"),
        ("one two", "one"),
    ] {
        assert!(hashes.compare(shown, printed).is_err(), "{shown}");
    }
}

#[test]
fn an_ellipsis_stands_only_for_what_is_left_out() {
    let printed = "one two\n{\"heads\":[\"0123\"],\"n\":4}\nlast";
    for shown in ["one\n…\nlast", "…\n{\"heads\":[\"…\"],\"n\":4} last …"] {
        assert!(Hashes::default().matches(shown, printed), "{shown}");
    }
    for shown in ["", "two …", "… two", "… {\"heads\":[\"…\"],\"n\":5} …", "… last one …"] {
        assert!(!Hashes::default().matches(shown, printed), "{shown}");
    }
}
