//! The stored format of a *bundle*: a directory of files as one string, so that concurrent deployments never mix.
//!
//! The document is `{"bundle": STRING}`. The string is compact JSON with sorted keys, which maps paths to files. Errors
//! never quote a file's contents.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use starling_api::undo::Effect;

/// Largest document, as JSON. Any write of it then fits one change.
pub(crate) const BYTES_MAX: usize = 1_000_000;
/// The place of the string in its document.
pub(crate) const POINTER: &str = "/bundle";
/// Linux's limits.
const SEGMENT_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 4_095;

/// Files by relative path.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Bundle(pub(crate) BTreeMap<String, Content>);

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_executable: bool,
    pub(crate) is_private: bool,
}

impl From<String> for Content {
    fn from(text: String) -> Self {
        Self { bytes: text.into_bytes(), ..Self::default() }
    }
}

impl Content {
    pub(crate) fn text(&self) -> Option<&str> {
        str::from_utf8(&self.bytes).ok().filter(|text| !text.contains('\0'))
    }
}

/// The fields are in alphabetical order, as the format requires.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Stored {
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    private: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
}

/// A file that differs between two bundles.
#[derive(Serialize)]
pub(crate) struct FileDiff {
    pub(crate) path: String,
    pub(crate) effect: Effect,
    /// Its new size, or the last size of a deleted file.
    pub(crate) bytes: usize,
    /// The changes of its mode, in words.
    #[serde(skip)]
    pub(crate) modes: Vec<String>,
    #[serde(skip)]
    pub(crate) has_same_bytes: bool,
}

impl Bundle {
    pub(crate) fn to_document(&self) -> Value {
        let stored = |file: &Content| Stored {
            base64: file.text().is_none().then(|| STANDARD.encode(&file.bytes)),
            executable: file.is_executable,
            private: file.is_private,
            text: file.text().map(str::to_owned),
        };
        let files = BTreeMap::from_iter(self.0.iter().map(|(path, file)| (path, stored(file))));
        json!({ "bundle": json!(files).to_string() })
    }

    pub(crate) fn of_document(document: &Value) -> Result<Self, String> {
        Self::parse(document.pointer(POINTER).unwrap_or(&Value::Null))
    }

    /// Parses and validates the value at [`POINTER`], which any writer can set.
    pub(crate) fn parse(value: &Value) -> Result<Self, String> {
        let text = value.as_str().ok_or("it has no string at /bundle")?;
        let Ok(Value::Object(files)) = starling_api::internal::json::parse(text) else {
            return Err("the string at /bundle is not a JSON object".to_owned());
        };
        let mut bundle = Self::default();
        for (path, file) in &files {
            check_path(path).map_err(|why| format!("{path:?}: {why}"))?;
            if let Some(directory) = directories(path).find(|directory| files.contains_key(*directory)) {
                return Err(format!("{directory:?} is both a file and a directory"));
            }
            let content = decode(file).ok_or_else(|| {
                format!("{path:?} needs a valid text or base64, and no fields but executable and private")
            })?;
            bundle.0.insert(path.clone(), content);
        }
        Ok(bundle)
    }

    pub(crate) fn diff(&self, new: &Self) -> Vec<FileDiff> {
        let diffs = BTreeSet::from_iter(self.0.keys().chain(new.0.keys())).into_iter().filter_map(|path| {
            let (effect, file) = match (self.0.get(path), new.0.get(path)) {
                (Some(old), None) => (Effect::Deleted, old),
                (None, Some(new)) => (Effect::Created, new),
                (old, new) => (Effect::Changed, new.filter(|_| old != new)?),
            };
            let old = self.0.get(path).unwrap_or(file);
            let modes = [
                ("executable", old.is_executable, file.is_executable),
                ("private", old.is_private, file.is_private),
            ];
            let changed = modes.into_iter().filter(|(_, was, is)| was != is);
            let modes = changed
                .map(|(mode, _, is)| format!("{} {mode}", if is { "now" } else { "no longer" }))
                .collect();
            Some(FileDiff {
                path: path.clone(),
                effect,
                bytes: file.bytes.len(),
                modes,
                has_same_bytes: old.bytes == file.bytes,
            })
        });
        diffs.collect()
    }
}

/// Returns true if a document has a bundle's private file, even if the bundle is invalid in another way.
pub(crate) fn has_private_file(document: &Value) -> bool {
    stored_files(document).is_some_and(|files| files.values().any(is_private))
}

/// Removes the contents of a bundle's private files, and keeps their paths and modes. Any other document is unchanged.
pub(crate) fn omit_private_contents(document: &mut Value) {
    let Some(mut files) = stored_files(document).filter(|files| files.values().any(is_private)) else {
        return;
    };
    for fields in files.values_mut().filter(|file| is_private(file)).filter_map(Value::as_object_mut) {
        fields.retain(|field, _| ["executable", "private"].contains(&field.as_str()));
    }
    document["bundle"] = Value::Object(files).to_string().into();
}

/// Returns true if the uncompressed bytes of a history may include a private file, which a later version may lack.
pub(crate) fn may_hold_private_file(bytes: &[u8]) -> bool {
    const FIELD: &[u8] = b"\"private\"";
    bytes.windows(FIELD.len()).any(|window| window == FIELD)
}

fn stored_files(document: &Value) -> Option<Map<String, Value>> {
    match starling_api::internal::json::parse(document.pointer(POINTER)?.as_str()?) {
        Ok(Value::Object(files)) => Some(files),
        _ => None,
    }
}

fn is_private(file: &Value) -> bool {
    file["private"] == true
}

fn decode(file: &Value) -> Option<Content> {
    let stored = Stored::deserialize(file).ok().filter(|_| file.is_object())?;
    let bytes = match (stored.text, stored.base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => STANDARD.decode(encoded).ok()?,
        _ => return None,
    };
    Some(Content { bytes, is_executable: stored.executable, is_private: stored.private })
}

/// A valid path stays inside its directory, and cannot name the record of a sync.
pub(crate) fn check_path(path: &str) -> Result<(), &'static str> {
    if path.len() > PATH_BYTES_MAX || path.split('/').any(|part| part.len() > SEGMENT_BYTES_MAX) {
        Err("the path is too long")
    } else if path.split('/').any(|part| matches!(part, "" | ".") || is_reserved(part)) {
        Err("a part of the path is empty or reserved")
    } else if path.contains(char::is_control) {
        Err("the path has a control character")
    } else {
        Ok(())
    }
}

/// Returns true for the names of git's files, which can run commands, of a Kubernetes volume's, and of a sync's own.
pub(crate) fn is_reserved(name: &str) -> bool {
    let Some(name) = name.strip_prefix('.').map(str::to_ascii_lowercase) else { return false };
    name.starts_with("git")
        || name.starts_with('.')
        || name.starts_with("starling-")
        || name.contains(".starling-")
}

/// The directories that lead to a path, outermost first.
pub(crate) fn directories(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_format_is_read_and_written_unchanged() {
        let document: Value = serde_json::from_str(include_str!("../tests/fixtures/bundle-1.json")).unwrap();
        let bundle = Bundle::of_document(&document).unwrap();
        let files =
            Vec::from_iter(bundle.0.values().map(|it| (&it.bytes[..], it.is_executable, it.is_private)));
        assert_eq!(
            files,
            [(&b"\x89PN"[..], false, false), (b"#!/bin/sh\n", true, false), (b"k\r\n", false, true)]
        );
        assert_eq!(bundle.to_document(), document);
    }

    #[test]
    fn bad_paths_and_files_are_refused_without_quoting_contents() {
        let good = json!({ "text": "SECRET" });
        let long = "x".repeat(256);
        let paths = [
            "",
            "/x",
            "x/",
            "../x",
            "./x",
            "x/.Git/y",
            ".starling-sync",
            ".x.starling-sync",
            "x\n",
            "a/b",
            &long,
        ]
        .map(|path| (path, good.clone()));
        let files = [
            json!("SECRET"),
            json!({}),
            json!(["QQ=="]),
            json!({ "base64": "SECRET" }),
            json!({ "text": "", "base64": "" }),
            json!({ "text": "", "mode": 1 }),
        ];
        for (path, file) in paths.into_iter().chain(files.map(|file| ("x", file))) {
            let error = Bundle::parse(&json!({ "a": good, path: file }).to_string().into()).unwrap_err();
            assert!(!error.contains("SECRET"), "{error}");
        }
    }
}
