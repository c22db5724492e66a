//! Names a change and its author.

use starling_api::past::{ChangeItem, Deed, DeedKind, Writer};

use crate::terminal::output::Output;

/// Returns the author's name, or its key if it has no name.
pub(crate) fn name(writer: &Writer, out: &Output) -> String {
    writer.author_name.clone().unwrap_or_else(|| out.id(&writer.author))
}

/// Describes a change, one line per edit.
pub(crate) fn words(item: &ChangeItem) -> impl Iterator<Item = String> + '_ {
    let deleted = item.deletes.then(|| "delete the document".to_owned());
    let deeds = item.did.iter().filter(|_| !item.deletes).map(word);
    let nothing =
        (!item.deletes && item.did.is_empty() && item.more == 0).then(|| "change no value".to_owned());
    let more = (item.more > 0).then(|| format!("and {} operations more", item.more));
    deleted.into_iter().chain(deeds).chain(nothing).chain(more)
}

pub(crate) fn word(deed: &Deed) -> String {
    let pointer = if deed.pointer.is_empty() { "the root" } else { &deed.pointer };
    let text = match &deed.what {
        DeedKind::Set { value } => format!("set {pointer} to {value}"),
        DeedKind::Remove => format!("remove {pointer}"),
        DeedKind::Increment { by } if *by < 0 => format!("subtract {} from {pointer}", by.unsigned_abs()),
        DeedKind::Increment { by } => format!("add {by} to {pointer}"),
        DeedKind::Insert { value } => format!("insert {value} into {pointer}"),
        DeedKind::InsertText { text } => {
            format!("write {} into {pointer}", serde_json::Value::String(text.clone()))
        }
        DeedKind::RemoveText { characters: 1 } => format!("erase 1 character of {pointer}"),
        DeedKind::RemoveText { characters } => format!("erase {characters} characters of {pointer}"),
    };
    if deed.gone { format!("{text} (the place is gone since)") } else { text }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edits_are_described_in_words() {
        let describe = |what, gone| word(&Deed { what, pointer: "/a".into(), gone });
        assert_eq!(describe(DeedKind::Set { value: json!({"b": 1}) }, false), r#"set /a to {"b":1}"#);
        assert_eq!(describe(DeedKind::Increment { by: -2 }, false), "subtract 2 from /a");
        assert_eq!(describe(DeedKind::RemoveText { characters: 1 }, false), "erase 1 character of /a");
        assert_eq!(describe(DeedKind::Remove, true), "remove /a (the place is gone since)");
    }
}
