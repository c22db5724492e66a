use proptest::prelude::*;

use super::*;
use crate::base::id::Actor;
use crate::document::RejectionReason;
use crate::history::chunk::ChangeChunk;

const ACTORS: u8 = 3;

fn value() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        (0_i64..4).prop_map(Json::Integer),
        Just(Json::Null),
        Just(Json::Float(-0.0)),
        "[xy]".prop_map(Json::String),
        (0_i64..4).prop_map(Json::Counter),
        "[pq]{0,3}".prop_map(Json::Text),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            1 => proptest::collection::vec(inner.clone(), 0..4).prop_map(Json::List),
            3 => proptest::collection::btree_map("[abc]", inner, 0..4).prop_map(Json::Map),
        ]
    })
}

fn edit() -> impl Strategy<Value = Edit> {
    let path = "(/[abc0]){1,3}".prop_map(|text| text.parse().expect("a pointer"));
    let put = proptest::collection::btree_map("[abc]", value(), 0..4)
        .prop_map(|members| Edit::Put { value: Json::Map(members), base: None });
    prop_oneof![
        4 => put,
        4 => (path.clone(), value()).prop_map(|(pointer, value)| Edit::Set { pointer, value }),
        4 => (path.clone(), -3_i64..4).prop_map(|(pointer, by)| Edit::Increment { pointer, by }),
        2 => (path.clone(), value()).prop_map(|(pointer, patch)| Edit::Merge { pointer, patch }),
        2 => path.clone().prop_map(|pointer| Edit::Unset { pointer }),
        1 => path.prop_map(|pointer| Edit::Insert { pointer, value: Json::Null }),
        1 => Just(Edit::Remove),
    ]
}

fn by(actor: u8) -> Commit<'static> {
    Commit { actor: Actor([actor; 16]), time_seconds: 1_000, message: None }
}

/// The same document in full and fast-path form. The two must always agree.
#[derive(Default)]
struct Twins {
    whole: Document,
    plain: Option<PlainDocument>,
    /// Number of changes made on the fast path.
    made: usize,
}

impl Twins {
    fn edit(&mut self, actor: u8, edit: &Edit) -> Result<(), TestCaseError> {
        if actor != 0 && matches!(edit, Edit::Remove) {
            // The fast path must also continue after a deletion that removed the fields.
            _ = self.whole.edit_in_early_form(by(actor), edit);
            self.plain = PlainDocument::take(&mut self.whole.clone());
            return Ok(());
        }
        let plain = self.plain.as_mut().map(|plain| plain.edit(by(actor), edit));
        let whole = self.whole.edit(by(actor), edit);
        match plain {
            Some(Ok(Some(edited))) => {
                prop_assert_eq!(Ok(&edited), whole.as_ref());
                self.made += edited.changes.len();
                let plain = self.plain.as_ref().expect("it was edited");
                prop_assert_eq!(plain.heads(), self.whole.heads());
                let shown =
                    if plain.index.is_deleted() { json(&Members::new()) } else { json(&plain.members) };
                prop_assert_eq!(shown.clone().map(Ok), shown.map(|_| self.whole.read(None, None)));
            }
            Some(Err(error)) => prop_assert_eq!(Err(error), whole),
            Some(Ok(None)) | None => self.plain = PlainDocument::take(&mut self.whole.clone()),
        }
        Ok(())
    }

    /// Applies another actor's change that is concurrent with the last edit.
    fn receive_concurrent(&mut self, before: &mut Document, actor: u8, edit: &Edit) {
        let Ok(edited) = before.edit(by(actor), edit) else { return };
        let changes: Vec<&[u8]> = edited.changes.iter().map(|change| change.bytes.as_slice()).collect();
        let refused: Vec<RejectionReason> =
            self.whole.apply(&changes).into_iter().map(|poison| poison.reason).collect();
        assert_eq!(refused, []);
        self.plain = PlainDocument::take(&mut self.whole.clone());
    }
}

proptest! {
    #[test]
    fn a_plain_edit_makes_the_change_that_automerge_makes(
        edits in proptest::collection::vec((0..ACTORS, edit(), proptest::option::weighted(0.1, edit())), 1..30)
    ) {
        let mut twins = Twins { plain: Some(PlainDocument::new()), ..Twins::default() };
        for (actor, edit, concurrent) in edits {
            let mut before = twins.whole.clone();
            twins.edit(actor, &edit)?;
            if let Some(concurrent) = concurrent {
                twins.receive_concurrent(&mut before, ACTORS, &concurrent);
            }
        }
    }

    #[test]
    fn a_replayed_history_makes_the_change_that_automerge_makes(
        edits in proptest::collection::vec((0..ACTORS, edit(), any::<bool>()), 1..20)
    ) {
        let mut twins = Twins::default();
        for (actor, edit, as_put) in edits {
            let changes = twins.whole.automerge.get_changes(&[]);
            let bytes = changes.iter().map(automerge::Change::raw_bytes);
            let chunks = Vec::from_iter(bytes.clone().map(|bytes| ChangeChunk::parse(bytes).expect("valid")));
            twins.plain = PlainDocument::replay(chunks.iter().zip(bytes), &twins.whole.heads());
            prop_assert_eq!(twins.plain.is_none(), chunks.iter().any(ChangeChunk::deletes));
            twins.edit(actor, &if as_put { equivalent_put(&twins.whole, &edit) } else { edit })?;
        }
    }

    #[test]
    fn the_last_put_does_not_alter_the_next_change(
        edits in proptest::collection::vec(
            (edit(), proptest::bool::weighted(0.8), proptest::option::weighted(0.1, edit())), 1..20
        )
    ) {
        let mut twins = Twins::default();
        for (edit, as_put, concurrent) in edits {
            let edit = if as_put { equivalent_put(&twins.whole, &edit) } else { edit };
            let mut before = Document { last_put: None, ..twins.whole.clone() };
            prop_assert_eq!(twins.whole.edit(by(1), &edit), before.clone().edit(by(1), &edit));
            if let Some(concurrent) = concurrent {
                twins.receive_concurrent(&mut before, ACTORS, &concurrent);
            }
        }
    }
}

/// A put of the value that `edit` gives, most of which is unchanged.
fn equivalent_put(document: &Document, edit: &Edit) -> Edit {
    let mut edited = document.clone();
    edited.edit(by(1), edit).ok();
    Edit::Put { value: edited.read(None, None).expect("readable"), base: None }
}

fn put(text: &str) -> Edit {
    Edit::Put { value: Json::parse(text).expect("JSON"), base: None }
}

#[test]
fn the_last_put_adds_at_most_a_fifth_to_a_document() {
    let share = |element: &str| {
        let mut document = Twins::default().whole;
        let text = format!(r#"{{"items": [{}]}}"#, [element; 200].join(","));
        document.edit(by(1), &put(&text)).expect("written");
        let without = Document { last_put: None, ..document.clone() }.approximate_bytes();
        (document.approximate_bytes() - without) as f64 / without as f64
    };
    let records = share(r#"{"image": "shop/worker:2", "ports": [3000, 4000], "quota": {"cores": 1}}"#);
    assert!(0.0 < records && records <= 0.2, "{records}");
    assert!(share(&format!("{:?}", "long".repeat(100))) <= 0.0);
}

#[test]
fn ordinary_writes_stay_on_the_fast_path() {
    let mut twins = Twins { plain: Some(PlainDocument::new()), ..Twins::default() };
    let pointer = |text: &str| text.parse().expect("a pointer");
    let edits = [
        put(r#"{"colour": "blue", "ports": [80, 443], "visits": {"$counter": 0}, "limits": {"cpu": 2}}"#),
        Edit::Set { pointer: pointer("/limits/cpu"), value: Json::Integer(4) },
        Edit::Increment { pointer: pointer("/visits"), by: 7 },
        Edit::Increment { pointer: pointer("/limits/hits"), by: 1 },
        Edit::Merge {
            pointer: pointer("/limits"),
            patch: Json::parse(r#"{"cpu": null, "memory": 1.5}"#).expect("JSON"),
        },
        put(r#"{"colour": "grey", "ports": [80, 443]}"#),
        Edit::Unset { pointer: pointer("/ports") },
        put(r#"{"colour": "red", "note": {"$text": "sea"}}"#),
        Edit::Remove,
        put(r#"{"colour": "green"}"#),
    ];
    for edit in &edits {
        twins.edit(0, edit).expect("both agree");
    }
    assert_eq!(twins.made, edits.len());
}

#[test]
fn both_paths_keep_a_conflict_with_a_deletion_open() {
    let mut twins = Twins::default();
    twins.edit(0, &put(r#"{"a": 0}"#)).expect("both agree");
    let mut before = twins.whole.clone();
    twins.edit(0, &put(r#"{"a": 1}"#)).expect("both agree");
    twins.receive_concurrent(&mut before, ACTORS, &Edit::Remove);
    twins.edit(0, &Edit::Unset { pointer: "/a".parse().expect("a pointer") }).expect("both agree");
}

#[test]
fn the_fast_path_declines_at_the_size_limit() {
    let capacity = Capacity { ops: 2, ..Capacity::new() };
    let mut plain = PlainDocument { capacity, ..PlainDocument::new() };
    for (text, taken) in [(r#"{"a": 1}"#, true), (r#"{"a": 2}"#, true), (r#"{"a": 3}"#, false)] {
        assert_eq!(plain.edit(by(1), &put(text)).expect("an edit").is_some(), taken, "{text}");
    }
}

#[test]
fn the_fast_path_declines_unsupported_edits() {
    let mut document = Document::new();
    document.edit(by(1), &put(r#"{"list": [1], "deep": {"list": []}}"#)).expect("an edit");
    let plain = || PlainDocument::take(&mut document.clone()).expect("it has no concurrent values");
    let pointer = |text: &str| text.parse().expect("a pointer");
    for edit in [
        put(r#"{"list": [1.0], "deep": {}}"#),
        Edit::Set { pointer: pointer("/list/0"), value: Json::Null },
        Edit::Merge { pointer: pointer("/deep"), patch: Json::parse(r#"{"list": [2]}"#).expect("JSON") },
        Edit::Increment { pointer: pointer("/list"), by: 1 },
        Edit::Resolve { pointer: pointer("/list"), value: None },
    ] {
        assert_eq!(plain().edit(by(1), &edit), Ok(None), "{edit:?}");
    }
    let many: BTreeMap<String, Json> = (0..=FIELDS_MAX).map(|n| (n.to_string(), Json::Null)).collect();
    document.edit(by(1), &Edit::Put { value: Json::Map(many), base: None }).expect("an edit");
    assert!(PlainDocument::take(&mut document).is_none());
}
