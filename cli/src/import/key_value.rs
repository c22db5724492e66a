//! Reads the output of `consul kv export` and `etcdctl get -w json`.
//!
//! Each key becomes a document. A value that is a JSON object is the document; any other is kept unchanged in the
//! field `value`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::{Fault, Origin, Part, Parts, spans};

/// Characters at the start of a JSON file that are searched for the fields of a dump.
const SNIFF_CHARS: usize = 1_024;

#[derive(Deserialize)]
struct Entry {
    key: String,
    /// Base64. etcd omits an empty value.
    value: Option<String>,
    #[serde(default)]
    flags: u64,
    #[serde(default)]
    lease: i64,
}

/// The keys of a Consul export, without its folders.
pub(super) fn consul(dump: Part) -> Parts<'static> {
    Box::new(entries(dump).filter_map(|entry| match entry {
        Ok((entry, _)) if entry.key.ends_with('/') && entry.value.as_deref().is_none_or(str::is_empty) => {
            None
        }
        entry => Some(entry.and_then(|(entry, origin)| entry.document(origin))),
    }))
}

/// The keys of an etcd range response.
pub(super) fn etcd(dump: &Part, warnings: &mut Vec<Fault>) -> Result<Parts<'static>, Fault> {
    let origin = Origin::of(&dump.origin.file);
    if spans::member(&dump.text, "header").is_none() {
        return Err(origin.fault("this is not the output of `etcdctl get -w json`: it has no `header`"));
    }
    if spans::member(&dump.text, "more") == Some("true") {
        warnings.push(origin.fault("the dump is incomplete; run `etcdctl get` without --limit"));
    }
    let keys = spans::member(&dump.text, "kvs").unwrap_or_else(|| {
        warnings.push(origin.fault("the dump has no keys; run `etcdctl get` with --prefix"));
        "[]"
    });
    Ok(Box::new(entries(Part::new(keys.to_owned(), origin)).map(|entry| {
        let (entry, origin) = entry?;
        let key = STANDARD.decode(&entry.key).ok().and_then(|key| String::from_utf8(key).ok());
        let key =
            key.ok_or_else(|| origin.fault(format!("the key {:?} is not base64 of UTF-8 text", entry.key)))?;
        Entry { key, ..entry }.document(origin)
    })))
}

/// Advice for a dump that is being read as plain JSON.
pub(super) fn suggest_format(json: &str) -> Option<String> {
    let start: String = json.chars().take(SNIFF_CHARS).filter(|c| !c.is_whitespace()).collect();
    let marks = [("consul", r#"[{"key":"#, r#","flags":"#), ("etcd", r#"{"header":{"#, r#""kvs":["#)];
    let (format, ..) =
        marks.into_iter().find(|(_, first, later)| start.starts_with(first) && start.contains(later))?;
    Some(format!("this looks like a dump from {format}; use --format {format} to decode its keys and values"))
}

fn entries(list: Part) -> impl Iterator<Item = Result<(Entry, Origin), Fault>> {
    spans::items(list).map(|item| {
        let Part { text, origin, .. } = item?;
        let entry =
            serde_json::from_str(&text).map_err(|error| origin.fault(format!("invalid entry: {error}")))?;
        Ok((entry, origin))
    })
}

impl Entry {
    fn document(self, origin: Origin) -> Result<Part, Fault> {
        let (key, encoded) = (self.key, self.value.unwrap_or_default());
        let bytes = STANDARD
            .decode(&encoded)
            .map_err(|_| origin.fault(format!("the value of {key:?} is not base64")))?;
        let text = match String::from_utf8(bytes) {
            Ok(text)
                if text.trim_start().starts_with('{')
                    && serde_json::from_str::<IgnoredAny>(&text).is_ok() =>
            {
                text
            }
            Ok(text) => json!({ "value": text }).to_string(),
            Err(_) => json!({ "value": { "$bytes": encoded } }).to_string(),
        };
        let warning = match (self.flags, self.lease) {
            (0, 0) => None,
            (0, _) => Some(origin.fault(format!("{key:?} has a lease, but its document will not expire"))),
            (flags, _) => Some(origin.fault(format!("the flags of {key:?} ({flags}) are not imported"))),
        };
        Ok(Part { text, name: Some(key.trim_matches('/').to_owned()), origin, warning })
    }
}
