//! The validator gets the fields from before a write, so that a rule which a merge broke blocks no other field.

use std::sync::Arc;
use std::time::Duration;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::document::{Fields, Validator};
use starling_crdt::replica::{Refusal, WriteOptions};
use starling_testkit::mesh::Mesh;

/// Requires that the counter `n` is not negative. It also reads the list `tags`.
struct InStock;

fn field<'a>(document: &'a Json, name: &str) -> Option<&'a Json> {
    if let Json::Map(fields) = document { fields.get(name) } else { None }
}

impl Validator for InStock {
    fn covers(&self, _: &DocumentName) -> bool {
        true
    }

    fn fields(&self, _: &DocumentName) -> Fields {
        Fields::at([vec!["n"], vec!["tags"]])
    }

    fn violation(&self, _: &DocumentName, value: &Json, before: Option<&Json>) -> Option<String> {
        let is_same =
            |before: &Json| ["n", "tags"].iter().all(|name| field(before, name) == field(value, name));
        let is_valid = matches!(field(value, "n"), Some(Json::Counter(0..)));
        (!is_valid && !before.is_some_and(is_same)).then(|| "oversold".to_owned())
    }
}

fn add(by: i64) -> Edit {
    Edit::Increment { pointer: "/n".parse().unwrap(), by }
}

fn set(pointer: &str, text: &str) -> Edit {
    Edit::Set { pointer: pointer.parse().unwrap(), value: Json::parse(text).unwrap() }
}

fn put(text: &str) -> Edit {
    Edit::Put { value: Json::parse(text).unwrap(), base: None }
}

fn is_accepted(mesh: &mut Mesh, space: SpaceId, edit: Edit) -> bool {
    let validator: Arc<dyn Validator> = Arc::new(InStock);
    let options = WriteOptions::default().with_check(Some(validator));
    match mesh.write_annotated(0, (space, "tea"), (edit, options), None) {
        Ok(_) => true,
        Err(Refusal::FailsRule(_)) => false,
        Err(other) => panic!("{other:?}"),
    }
}

/// Two nodes have each sold the last packet.
fn oversold() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "tea", r#"{"n":{"$counter":1},"on":true,"tags":["a"]}"#);
    mesh.run(Duration::from_secs(10));
    mesh.partition(&[0], &[1]);
    for node in 0..2 {
        mesh.write(node, space, "tea", add(-1)).unwrap();
    }
    mesh.heal();
    mesh.run(Duration::from_secs(60));
    mesh.assert_converged(space);
    (mesh, space)
}

#[test]
fn a_broken_rule_refuses_only_writes_to_its_fields_also_after_a_restart() {
    let (mut mesh, space) = oversold();
    for _ in 0..2 {
        for (edit, expected) in [
            (set("/on", "false"), true),
            (add(-1), false),
            (set("/tags", "[]"), false),
            (put(r#"{"n":{"$counter":-1},"on":true,"tags":["a"]}"#), true),
            (put(r#"{"n":{"$counter":-2},"on":true,"tags":["a"]}"#), false),
        ] {
            let row = format!("{edit:?}");
            assert_eq!(is_accepted(&mut mesh, space, edit), expected, "{row}");
        }
        mesh.restart(0);
        mesh.run(Duration::from_secs(10));
    }
    assert!(is_accepted(&mut mesh, space, add(1)));
}

#[test]
fn a_write_that_creates_a_document_meets_every_rule() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    assert!(!is_accepted(&mut mesh, space, set("/on", "false")));
    mesh.put(0, space, "tea", r#"{"on":true}"#);
    assert!(is_accepted(&mut mesh, space, set("/on", "false")));
    mesh.write(0, space, "tea", Edit::Remove).unwrap();
    assert!(!is_accepted(&mut mesh, space, set("/on", "true")));
    assert!(!is_accepted(&mut mesh, space, put("{}")));
}
