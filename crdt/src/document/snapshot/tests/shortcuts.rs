//! The paths that read or write only a part of a document must give what the general ones give.

use super::*;
use crate::document::check::Fields;
use crate::document::edit::patched;
use crate::document::{EditError, PlainDocument};

fn patch() -> impl Strategy<Value = Json> {
    let leaves = &["null", "1", "2", "[2,1]", r#"{"$counter":5}"#, r#"{"$text":"a c"}"#][..];
    let map = |inner| proptest::collection::btree_map("[almnt]", inner, 0..4).prop_map(Json::Map);
    map(proptest::sample::select(leaves).prop_map(json).prop_recursive(2, 6, 3, map).boxed())
}

fn listed(document: &Document) -> Vec<(Pointer, Vec<Option<Json>>)> {
    let conflicts = document.conflicts().expect("readable").into_iter();
    conflicts.map(|it| (it.pointer, it.values.into_iter().map(|one| one.value).collect())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    #[test]
    fn patches_and_partial_reads_of_merged_documents_agree_with_whole_ones(
        steps in prop_oneof![steps(ANYWHERE), steps("/(l|l/0|l/1|l/-|l/0/a)")],
        patches in proptest::collection::vec(patch(), 4),
    ) {
        let mut document = run(3, &steps).remove(0).whole;
        document.edit(commit(200), &set("/l/-", "7")).ok();
        for patch in patches {
            prop_assert_eq!(document.dormant_settlements(&set("", "{}")), document.all_dormant_settlements());
            let value = patched(document.read(None, None).ok(), &patch);
            let mut general = document.clone();
            general.edit(commit(200), &Edit::Set { pointer: at(""), value }).expect("written");
            document.edit(commit(200), &Edit::Merge { pointer: at(""), patch }).expect("written");
            prop_assert_eq!(document.read(None, None), general.read(None, None));
            prop_assert_eq!(listed(&document), listed(&general));

            let fields = Fields::at([vec!["m", "a"], vec!["l", "x"], vec!["n"]]);
            let mut plain = PlainDocument::new();
            let value = document.read(None, None).expect("readable");
            plain.edit(commit(0), &Edit::Put { value, base: None }).expect("written");
            prop_assert_eq!(document.read_fields(&fields).ok(), plain.read_fields(&fields));
        }
    }
}

#[test]
fn a_partial_read_has_the_named_fields_and_whole_lists() {
    let mut document = Document::new();
    document
        .edit(commit(0), &set("", r#"{"a":1,"l":[1],"m":{"a":1,"b":2},"o":{"$text":1,"b":2}}"#))
        .expect("written");
    let fields = Fields::at([vec!["m", "a"], vec!["l", "x"], vec!["o", "$text"], vec!["absent"]]);
    assert_eq!(document.read_fields(&fields), Ok(json(r#"{"l":[1],"m":{"a":1},"o":{"$text":1,"b":2}}"#)));
}

fn numbers(range: std::ops::Range<i64>) -> Json {
    Json::List(range.map(Json::Integer).collect())
}

fn list(value: Json) -> Edit {
    Edit::Set { pointer: at("/l"), value }
}

/// The merge of two concurrent edits of a list.
fn merged(start: Json, edits: [Edit; 2]) -> Document {
    let [one, other] = edits;
    run(1, &[Step::Edit(1, list(start)), Step::SyncAll, Step::Edit(1, one), Step::Edit(2, other)])
        .remove(0)
        .whole
}

#[test]
fn a_long_replacement_and_a_short_one_share_their_equal_elements() {
    let document = merged(numbers(10..20), [list(numbers(100..140)), list(numbers(100..131))]);
    assert_eq!(document.read(Some(&at("/l")), None), Ok(numbers(100..140)));
    let document = merged(numbers(10..20), [list(numbers(100..140)), list(numbers(100..140))]);
    assert_eq!((document.read(Some(&at("/l")), None), listed(&document)), (Ok(numbers(100..140)), vec![]));
}

#[test]
fn resolve_rewrites_only_a_long_list_that_hides_nothing() {
    for (length, rival, earlier, message, is_rewritten) in [
        (300, "/l/2/n", None, None, true),
        (30, "/l/2/n", None, None, false),
        (300, "/l/1/n", None, None, false),
        (300, "/l/2/n", Some("~pending a w5"), None, false),
        (300, "/l/2/n", None, Some("~pending u0123456789ab"), false),
    ] {
        let rows = Json::List((0..length).map(|id| json(&format!(r#"{{"id":{id}}}"#))).collect());
        let mut document = merged(rows, [set("/l/1/n", "1"), set(rival, "2")]);
        document.edit(Commit { message: earlier, ..commit(0) }, &set("/l/3/n", "3")).expect("written");
        let before = (document.read(None, None), listed(&document));
        let edited =
            document.edit(Commit { message, ..commit(0) }, &Edit::Resolve { pointer: at("/l"), value: None });
        assert_eq!(
            edited.expect("written").changes.len(),
            usize::from(is_rewritten),
            "{length} {rival} {earlier:?}"
        );
        assert_eq!((document.read(None, None), listed(&document)), before);
    }
}

#[test]
fn a_body_above_the_limit_is_refused_only_if_its_difference_is() {
    let with = |keys: &[&str]| {
        let members = keys.iter().map(|key| ((*key).to_owned(), Json::String(key.repeat(600_000))));
        Edit::Put { value: Json::Map(members.collect()), base: None }
    };
    let mut document = Document::new();
    assert_eq!(document.edit(commit(0), &with(&["a", "b"])), Err(EditError::TooLarge));
    assert_eq!(document.edit(commit(0), &list(numbers(0..100_000))), Err(EditError::TooLarge));
    for keys in [&["a"][..], &["a", "b"]] {
        assert_eq!(document.edit(commit(0), &with(keys)).map(|edited| edited.changes.len()), Ok(1));
    }
}
