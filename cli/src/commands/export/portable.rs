//! Warns if other Automerge programs would show another value for a file that `starling export` writes.
//!
//! They do not apply Starling's merge rules, so a document with concurrent changes can differ.

use automerge::{Automerge, AutomergeError, ObjId, ObjType, ROOT, ReadDoc as _, ScalarValue, Value};
use starling_crdt::document::{Json, compare, read_automerge_file};

/// Returns a warning if they show another value.
pub(super) fn warning(name: &str, file: &[u8]) -> Option<String> {
    match first_difference(file) {
        Ok(pointer) => pointer.map(|pointer| {
            format!(
                "other automerge programs show {name:?} differently, first at {pointer:?}, because they merge by \
                 other rules; `starling import` and --format json keep Starling's value"
            )
        }),
        Err(error) => Some(format!("cannot check how other automerge programs show {name:?}: {error}")),
    }
}

/// The file's whole history, with each string as plain bytes.
pub(super) fn uncompressed(file: &[u8]) -> Option<Vec<u8>> {
    Some(Automerge::load(file).ok()?.save_nocompress())
}

fn first_difference(file: &[u8]) -> Result<Option<String>, Box<dyn std::error::Error>> {
    let document = Automerge::load(file)?;
    // The rules apply only to concurrent changes.
    if document.get_heads().len() <= 1
        && document.get_changes_meta(&[]).iter().all(|change| change.deps.len() <= 1)
    {
        return Ok(None);
    }
    let theirs = object(&document, &ROOT, ObjType::Map)?;
    drop(document);
    Ok(compare(&read_automerge_file(file)?, &theirs).first().map(|difference| difference.pointer.to_string()))
}

/// Reads an object as automerge shows it. The node's limit on a document's depth bounds the recursion.
fn object(document: &Automerge, id: &ObjId, kind: ObjType) -> Result<Json, AutomergeError> {
    let read = |found: Option<(Value<'_>, ObjId)>| match found {
        Some((Value::Object(kind), id)) => object(document, &id, kind),
        Some((Value::Scalar(value), _)) => Ok(scalar(&value)),
        None => Ok(Json::Null),
    };
    match kind {
        ObjType::Text => document.text(id).map(Json::Text),
        ObjType::List => document.values(id).map(Some).map(read).collect::<Result<_, _>>().map(Json::List),
        ObjType::Map | ObjType::Table => {
            let members = document.keys(id).map(|key| Ok((key.clone(), read(document.get(id, key)?)?)));
            members.collect::<Result<_, _>>().map(Json::Map)
        }
    }
}

fn scalar(value: &ScalarValue) -> Json {
    match value {
        ScalarValue::Boolean(flag) => Json::Bool(*flag),
        ScalarValue::Int(number) => Json::Integer(*number),
        ScalarValue::Uint(number) => Json::unsigned(*number),
        ScalarValue::F64(number) => Json::Float(*number),
        ScalarValue::Str(text) => Json::String(text.to_string()),
        ScalarValue::Counter(counter) => Json::Counter(counter.into()),
        ScalarValue::Bytes(bytes) => Json::Bytes(bytes.clone()),
        ScalarValue::Timestamp(milliseconds) => Json::Time(*milliseconds),
        ScalarValue::Null | ScalarValue::Unknown { .. } => Json::Null,
    }
}
