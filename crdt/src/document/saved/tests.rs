use std::collections::BTreeSet;

use super::*;
use crate::base::codec;
use crate::base::id::Actor;
use crate::document::{Annotation, Commit, Document, Edit, LocalChange};

fn json(text: &str) -> Json {
    Json::parse(text).unwrap()
}

fn make(document: &mut Document, edit: &Edit) -> LocalChange {
    let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
    document.edit(commit, edit).unwrap().changes.pop().unwrap()
}

fn put(text: &str) -> Edit {
    Edit::Put { value: json(text), base: None }
}

/// The value after the edit; `None` if it was not written.
fn write(document: &mut Document, edit: &SavedEdit, on_clash: OnClash) -> Option<Json> {
    document
        .write_saved(edit, on_clash, &mut { Rewrite::TRIAL })
        .ok()
        .map(|_| document.read(None, None).unwrap())
}

#[test]
fn edits_that_release_0_3_saved_follow_the_same_rule() {
    // From, to, the tag, the document's versions, the result (`-` for a clash) and the forced result if that differs.
    let rows = r#"
        {"n":{"$counter":10}} | {"n":{"$counter":9}} | ~op | {"n":{"$counter":9}} | {"n":{"$counter":8}} |
        {} | {"n":{"$counter":2}} | ~inc | {"n":{"$counter":5}} | {"n":{"$counter":7}} |
        {"n":{"$counter":10}} | {"n":{"$counter":0}} | ~set | {"n":{"$counter":10}} {"n":{"$counter":0}} | {"n":{"$counter":0}} |
        {"n":{"$counter":10}} | {"n":{"$counter":7}} | ~set | {"n":{"$counter":5}} | - | {"n":{"$counter":7}}
        {"a":null} | {"a":2} | ~set | {"a":1} {"a":1,"b":1} | {"a":2,"b":1} |
        {"a":null} | {"a":2} | ~set | {"a":1} {"a":null} | - | {"a":2}
        {"m":null} | {} | ~op | {"m":{}} {"m":{"a":1}} | - | {}
        {"l":[1]} | {"l":[1,2]} | ~add | {"l":[1,2]} | {"l":[1,2,2]} |
        {"l":[1]} | {"l":[1,2]} | ~set | {"l":[1,2]} | {"l":[1,2]} |
        {"l":[1]} | {"l":[1,2]} | ~add | {"l":[0,1]} | {"l":[0,1,2]} |
        {"l":[{"id":1}]} | {"l":[{"id":1,"a":1}]} | ~set | {"l":[{"id":2}]} | - |
        {"t":{"$text":"hi"}} | {"t":{"$text":"hip"}} | ~op | {"t":{"$text":"hi!"}} | {"t":{"$text":"hip!"}} |
        {"t":{"$text":"80"}} | {"t":{"$text":"90"}} | ~set | {"t":{"$text":"81"}} | - | {"t":{"$text":"90"}}"#;
    for row in rows.lines().skip(1) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let mut document = Document::new();
        let edit =
            SavedEdit::between(ChangeHash([7; 32]), [json(cells[0]), json(cells[1])], cells[2]).unwrap();
        cells[3].split(' ').for_each(|version| drop(make(&mut document, &put(version))));
        let [plain, forced] = [4, 5].map(|cell| Json::parse(cells[cell]).ok());
        assert_eq!(write(&mut document.clone(), &edit, OnClash::Refuse), plain, "{row}");
        assert_eq!(write(&mut document, &edit, OnClash::Overwrite), forced.or(plain), "{row}");
    }
}

#[test]
fn an_edit_is_repeated_on_a_version_that_lacks_an_earlier_one() {
    // The ancestor, the missing version, the edited one, the result (`-` for none) and its fit.
    let rows = r#"
        {} | {"a":1} | {"a":2} | {"a":2} | Same
        {} | {"m":{"x":1}} | {"m":{"x":1,"y":2}} | {"m":{"y":2}} | Same
        {} | {"m":{"x":1}} | {"m":{}} | {} | Same
        {"m":1} | {} | {"m":{"n":{}}} | {"m":{"n":{}}} | Same
        {"n":{"$counter":1}} | {"n":{"$counter":5}} | {"n":{"$counter":7}} | {"n":{"$counter":7}} | Same
        {"l":[1]} | {"l":[1,9]} | {"l":[1,9,2]} | {"l":[1,2]} | Shifted
        {} | {"l":[9]} | {"l":[9,9]} | {"l":[9]} | Shifted
        {"l":[1]} | {"l":[1,9]} | {"l":[1]} | {"l":[1]} | Partial
        {"l":[]} | {"l":[{"id":9,"q":1}]} | {"l":[{"id":9,"q":2}]} | - | Same
        {} | {"t":{"$text":"X\n"}} | {"t":{"$text":"X\né"}} | {"t":{"$text":"é"}} | Shifted
        {"t":{"$text":"a\nb\n"}} | {"t":{"$text":"a\nX\nb\n"}} | {"t":{"$text":"c\n"}} | {"t":{"$text":"c\n"}} | Partial"#;
    for row in rows.lines().skip(1) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let mut ancestor = Document::new();
        make(&mut ancestor, &put(cells[0]));
        let mut full = ancestor.clone();
        let [missing, change] = [1, 2].map(|cell| make(&mut full, &put(cells[cell])).chunk);
        let edit =
            full.save(&change, &Annotation::default(), Matching::History(&[missing.hash].into())).unwrap();
        assert_eq!(format!("{:?}", ancestor.locate(&edit, Rule::Ancestor).unwrap().fit), cells[4], "{row}");
        assert_eq!(
            write(&mut ancestor, &edit, OnClash::Ancestor(Fit::Partial)),
            Json::parse(cells[3]).ok(),
            "{row}"
        );
    }
}

#[test]
fn an_append_takes_the_same_room_in_a_long_list() {
    let mut document = Document::new();
    make(&mut document, &put(&format!(r#"{{"l":{:?}}}"#, [7; 2_000])));
    let change = make(&mut document, &Edit::Insert { pointer: "/l/-".parse().unwrap(), value: json("8") });
    let edit =
        document.save(&change.chunk, &Annotation::default(), Matching::History(&BTreeSet::new())).unwrap();
    assert!(codec::encode(&edit).len() < 200);
}

/// The fixture pins the format and the digests in it.
#[test]
fn edits_that_release_0_4_saved_can_be_written() {
    let mut start = Document::new();
    make(&mut start, &put(r#"{"a":1,"l":[1,{"id":2}],"m":{},"n":{"$counter":1},"t":{"$text":"a b"}}"#));
    let edits = [
        put(r#"{"a":2,"l":[{"id":2,"b":1},3],"n":{"$counter":5},"t":{"$text":"a c"}}"#),
        Edit::Unset { pointer: "/l/1".parse().unwrap() },
        Edit::Increment { pointer: "/n".parse().unwrap(), by: 2 },
        Edit::Remove,
    ];
    let fixture =
        std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/saved_edits-0.4.0.cbor")).unwrap();
    // Once matched by history, and once by values.
    for saved in minicbor::decode::<[[SavedEdit; 4]; 2]>(&fixture).unwrap() {
        let mut direct = start.clone();
        let mut again = start.clone();
        for (edit, saved) in edits.iter().zip(saved) {
            make(&mut direct, edit);
            assert_eq!(write(&mut again, &saved, OnClash::Refuse), direct.read(None, None).ok());
        }
    }
}
