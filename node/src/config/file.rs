//! The configuration file: TOML, where an unknown key is an error.

use std::{collections::BTreeMap, fs::File, io::Read as _, path::Path};

use starling_api::internal::secrets::redact;
use toml::de::DeTable;

use super::{ConfigError, ConfigOverrides, KEYS, Key};

/// Maximum size of the configuration file. A typical one has a few hundred bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum edit distance at which an unknown key is treated as a typo.
const TYPO_EDITS_MAX: usize = 3;

/// The parsed configuration file. Keys are the flag names with `_` for `-`.
#[derive(Debug, Default)]
pub(super) struct ConfigFile {
    pub(super) values: ConfigOverrides,
    /// The line number of each key in the file.
    pub(super) lines: BTreeMap<&'static str, usize>,
}

impl ConfigFile {
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
        let file = File::open(path).map_err(unreadable)?;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(ConfigError::TooLong { path: path.to_owned(), bytes_max: FILE_BYTES_MAX });
        }
        let wrong = |line, message: &str| ConfigError::Wrong {
            path: path.to_owned(),
            line,
            message: redact(message).into_owned(),
        };
        let text =
            &starling_api::text::decode(bytes).map_err(|error| wrong(error.line, &error.to_string()))?;
        let line_at = |offset| line_of(text.as_bytes(), offset);
        let malformed = |error: toml::de::Error, line| {
            wrong(error.span().map_or(line, |span| line_at(span.start)), error.message())
        };
        let mut entries = Vec::new();
        for (name, value) in DeTable::parse(text).map_err(|error| malformed(error, 1))?.into_inner() {
            let line = line_at(name.span().start);
            entries.push((find_key(name.get_ref()).map_err(|message| wrong(line, &message))?, line, value));
        }
        let mut file = Self::default();
        for (key, line, value) in entries {
            (key.field_mut)(&mut file.values).read(key, value).map_err(|error| malformed(error, line))?;
            file.lines.insert(key.name, line);
        }
        Ok(file)
    }
}

/// Finds a key by its name. The error is the message for an unknown one.
pub(crate) fn find_key(name: &str) -> Result<&'static Key, String> {
    KEYS.iter().find(|key| key.name == name).ok_or_else(|| unknown_key_message(name))
}

/// The error message for an unknown key, with a suggestion if a known key is close.
fn unknown_key_message(name: &str) -> String {
    let keys = || KEYS.iter().map(|key| key.name);
    let nearest = keys().map(|key| (edit_distance(name, key), key)).min();
    match nearest {
        Some((distance, key)) if distance <= TYPO_EDITS_MAX && distance < name.chars().count() => {
            format!("unknown key `{name}`; did you mean `{key}`?")
        }
        _ => format!("unknown key `{name}`; the keys are {}", Vec::from_iter(keys()).join(", ")),
    }
}

/// Edit distance between two words (Levenshtein 1965), computed with a single row of the table.
fn edit_distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (above, left) in from.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = above + 1;
        for (at, right) in to.iter().enumerate() {
            let exchanged = diagonal + usize::from(left != *right);
            diagonal = row[at + 1];
            row[at + 1] = exchanged.min(diagonal + 1).min(row[at] + 1);
        }
    }
    row[to.len()]
}

fn line_of(bytes: &[u8], offset: usize) -> usize {
    1 + bytes.iter().take(offset).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_distance_matches_known_values() {
        for (from, to, count) in
            [("name", "name", 0), ("nmae", "name", 2), ("", "abc", 3), ("kitten", "sitting", 3)]
        {
            assert_eq!((edit_distance(from, to), edit_distance(to, from)), (count, count), "{from} {to}");
        }
    }

    #[test]
    fn only_a_typo_gets_a_suggestion() {
        assert_eq!(unknown_key_message("log_levle"), "unknown key `log_levle`; did you mean `log_level`?");
        assert_eq!(unknown_key_message("lisen"), "unknown key `lisen`; did you mean `listen`?");
        assert!(unknown_key_message("replication_factor").contains("the keys are data_dir, name"));
    }
}
