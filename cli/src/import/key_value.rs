//! Reads dumps of Consul and etcd for `starling import`: the output of `consul kv export` and `etcdctl get -w json`.
//!
//! Each key becomes one document. A key that cannot be converted is named in an error, and no value replaces another.

mod body;
mod name;

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use starling_crdt::base::limits::DOCUMENT_NAME_BYTES_MAX;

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
    /// Consul Enterprise can export several namespaces at once.
    #[serde(default)]
    namespace: String,
}

/// The keys of a Consul export, without its folders.
pub(super) fn consul(dump: Part, prefix: &str) -> Parts<'static> {
    let mut documents = Documents::below(prefix);
    Box::new(entries(dump).filter_map(move |entry| match entry {
        Ok((entry, _)) if entry.key.ends_with('/') && entry.value.as_deref().is_none_or(str::is_empty) => {
            None
        }
        entry => {
            Some(entry.and_then(|(entry, origin)| documents.convert(entry.key.as_bytes(), &entry, origin)))
        }
    }))
}

/// The keys of an etcd range response.
pub(super) fn etcd(dump: &Part, prefix: &str, warnings: &mut Vec<Fault>) -> Result<Parts<'static>, Fault> {
    let origin = Origin::of(&dump.origin.file);
    if spans::member(&dump.text, "header").is_none() {
        return Err(origin.fault("this is not the output of `etcdctl get -w json`: it has no `header`"));
    }
    if spans::member(&dump.text, "more") == Some("true") {
        return Err(origin.fault("the dump is incomplete; run `etcdctl get` without --limit"));
    }
    let keys = spans::member(&dump.text, "kvs").unwrap_or_else(|| {
        warnings.push(origin.fault("the dump has no keys; run `etcdctl get` with --prefix"));
        "[]"
    });
    let has_value = |entry| spans::member(entry, "value").is_some();
    if spans::pointed(keys, "/0").is_some() && !spans::inside(keys, '[').into_iter().flatten().any(has_value)
    {
        return Err(origin.fault("no key has a value; run `etcdctl get` without --keys-only"));
    }
    let mut documents = Documents::below(prefix);
    Ok(Box::new(entries(Part::new(keys.to_owned(), origin)).map(move |entry| {
        let (entry, origin) = entry?;
        let key = STANDARD.decode(&entry.key);
        let key =
            key.map_err(|_| origin.fault(format!("the key {:?} is not base64; dump it again", entry.key)))?;
        documents.convert(&key, &entry, origin)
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

/// Converts the entries of one dump.
struct Documents {
    /// The key that has taken each name, with its namespace. The size of the dump bounds it.
    keys: HashMap<String, (Vec<u8>, String)>,
    /// The length that the prefix leaves for a name.
    name_bytes_max: usize,
}

impl Documents {
    fn below(prefix: &str) -> Self {
        Self { keys: HashMap::new(), name_bytes_max: DOCUMENT_NAME_BYTES_MAX.saturating_sub(prefix.len()) }
    }

    fn convert(&mut self, key: &[u8], entry: &Entry, origin: Origin) -> Result<Part, Fault> {
        let name = self.name(key, &entry.namespace).map_err(|why| origin.fault(why))?;
        let shown = shown(key);
        let value = STANDARD.decode(entry.value.as_deref().unwrap_or_default());
        let value =
            value.map_err(|_| origin.fault(format!("the value of {shown} is not base64; dump it again")))?;
        let (text, reshaped) = body::of(&value);
        let is_renamed = std::str::from_utf8(key).map(|key| key.trim_matches('/')) != Ok(name.as_str());
        let warnings = [
            is_renamed.then(|| format!("the key {shown} is not a valid name, so it is imported as {name:?}")),
            reshaped.map(|how| format!("the value of {shown} {how}")),
            (entry.lease != 0).then(|| format!("{shown} has a lease, but its document will not expire")),
            (entry.flags != 0).then(|| format!("the flags of {shown} ({}) are not imported", entry.flags)),
        ];
        let warnings = warnings.into_iter().flatten().map(|why| origin.fault(why)).collect();
        Ok(Part { name: Some(name), warnings, ..Part::new(text, origin) })
    }

    fn name(&mut self, key: &[u8], namespace: &str) -> Result<String, String> {
        let name = name::of(key);
        if name.len() > self.name_bytes_max {
            return Err(format!(
                "the key {} is too long: a name and its prefix have {DOCUMENT_NAME_BYTES_MAX} bytes at most; copy the \
                 value to a shorter key",
                shown(key)
            ));
        }
        let (owner, first) =
            self.keys.entry(name.clone()).or_insert_with(|| (key.to_owned(), namespace.to_owned()));
        if first != namespace {
            return Err(format!(
                "the key {} is in the namespaces {first:?} and {namespace:?}; import each namespace with its own --prefix",
                shown(key)
            ));
        }
        if owner != key {
            return Err(format!(
                "the key {} would replace {}, because both are named {name:?}; copy the value to another key, or \
                 import this key alone with another --prefix",
                shown(key),
                shown(owner)
            ));
        }
        Ok(name)
    }
}

/// A key in quotes, for a message. One that is much too long is cut.
fn shown(key: &[u8]) -> String {
    let text = std::str::from_utf8(key)
        .map_or_else(|_| format!("\"{}\"", key.escape_ascii()), |key| format!("{key:?}"));
    text.chars().take(2 * DOCUMENT_NAME_BYTES_MAX).collect()
}
