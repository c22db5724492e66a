//! The configuration file: TOML, where an unknown key is an error.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use toml::de::{DeTable, DeValue};

use super::{ByteSize, ConfigError, Extras, HttpAddress, LogFormat, NodeName, Profile};

/// Maximum size of the configuration file. A typical one has a few hundred bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Every key a file may hold.
pub(crate) fn keys() -> impl Iterator<Item = &'static str> {
    KEYS.into_iter().chain(Extras::KEYS.iter().map(|key| key.name))
}

/// The keys of `Config`.
const KEYS: [&str; 14] = [
    "data_dir",
    "name",
    "listen",
    "advertise",
    "join",
    "http",
    "api_socket",
    "api_socket_group",
    "mdns",
    "profile",
    "space_quota",
    "documents_memory",
    "log_level",
    "log_format",
];

/// Maximum edit distance at which an unknown key is treated as a typo.
const TYPO_EDITS_MAX: usize = 3;

/// The parsed configuration file. Keys are the flag names with `_` for `-`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) data_dir: Option<PathBuf>,
    pub(super) name: Option<NodeName>,
    pub(super) listen: Option<Vec<String>>,
    pub(super) advertise: Option<Vec<String>>,
    pub(super) join: Option<Vec<String>>,
    #[serde(default, deserialize_with = "HttpAddress::deserialize_any")]
    pub(super) http: Option<HttpAddress>,
    pub(super) api_socket: Option<PathBuf>,
    pub(super) api_socket_group: Option<String>,
    pub(super) mdns: Option<bool>,
    pub(super) profile: Option<Profile>,
    pub(super) space_quota: Option<ByteSize>,
    pub(super) documents_memory: Option<ByteSize>,
    pub(super) log_level: Option<String>,
    pub(super) log_format: Option<LogFormat>,
    /// The values of extra keys, as text.
    #[serde(skip)]
    pub(super) extras: BTreeMap<&'static str, String>,
    /// The profile as written, because [`Profile`] has no variant for a leaf.
    #[serde(skip)]
    pub(super) profile_name: Option<String>,
    /// The line number of each key in the file.
    #[serde(skip)]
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
            message: message.to_owned(),
        };
        let text =
            &starling_api::text::decode(bytes).map_err(|error| wrong(error.line, &error.to_string()))?;
        let malformed = |error: toml::de::Error| {
            let start = error.span().map_or(0, |span| span.start);
            wrong(line_of(text.as_bytes(), start), error.message())
        };
        let mut table = DeTable::parse(text).map_err(malformed)?;
        let mut lines = BTreeMap::new();
        for key in table.get_ref().keys() {
            let line = line_of(text.as_bytes(), key.span().start);
            let name = key.get_ref();
            let known = keys().find(|known| *known == name.as_ref());
            lines.insert(known.ok_or_else(|| wrong(line, &unknown_key_message(name)))?, line);
        }
        // Extra keys are the settings that `Config` has no fields for. They are parsed later, from text, and must leave
        // the table first because deserialisation rejects unknown keys.
        let mut extras = BTreeMap::new();
        for key in Extras::KEYS {
            let Some(value) = table.get_mut().remove(key.name) else { continue };
            let text = match value.into_inner() {
                DeValue::String(text) => text.into_owned(),
                DeValue::Integer(number) => number.to_string(),
                DeValue::Boolean(flag) => flag.to_string(),
                DeValue::Array(items) if Extras::is_repeatable(key.name) => {
                    let texts: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
                    match texts.ok_or_else(|| wrong(lines[key.name], "expected a list of strings"))? {
                        texts if texts.is_empty() => continue,
                        texts => texts.join("\n"),
                    }
                }
                _ => return Err(wrong(lines[key.name], "expected a string, an integer or a boolean")),
            };
            extras.insert(key.name, text);
        }
        let profile_name =
            table.get_ref().get("profile").and_then(|value| value.get_ref().as_str()).map(str::to_owned);
        let file = Self::deserialize(toml::de::Deserializer::from(table)).map_err(malformed)?;
        Ok(Self { extras, lines, profile_name, ..file })
    }
}

/// The error message for an unknown key, with a suggestion if a known key is close.
pub(crate) fn unknown_key_message(name: &str) -> String {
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

    #[test]
    fn the_list_of_keys_is_that_of_the_file() {
        for key in KEYS {
            let wrong =
                toml::from_str::<ConfigFile>(&format!("{key} = 1979-05-27")).expect_err("no date is a value");
            assert!(!wrong.message().contains("unknown field"), "{key}: {wrong}");
        }
        let error_text =
            toml::from_str::<ConfigFile>("nothing = 1").expect_err("no such key").message().to_owned();
        assert_eq!(error_text.matches('`').count() / 2, KEYS.len() + 1, "{error_text}");
    }
}
