//! Puts from a stale base, lost edits and dormant conflicts.

use std::time::Duration;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Refusal, Written};
use starling_testkit::mesh::Mesh;

use super::{Node, command, heal, json, pointer, shown_document};

fn put_on(
    mesh: &mut Mesh,
    node: usize,
    space: SpaceId,
    base: &[ChangeHash],
    value: &str,
) -> Result<Written, Refusal> {
    mesh.write(node, space, "d", Edit::Put { value: json(value), base: Some(base.to_vec()) })
}

fn alone() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.create_space(0);
    (mesh, space)
}

#[test]
fn a_body_equal_to_its_base_changes_nothing_and_resolve_creates_nothing() {
    let (mut mesh, space) = alone();
    let base = mesh.put(0, space, "d", r#"{"a":1}"#).heads;
    mesh.write(0, space, "d", Edit::Remove).unwrap();
    assert!(!put_on(&mut mesh, 0, space, &base, r#"{"a":1}"#).unwrap().changed);
    for (name, value) in [("d", None), ("d", Some(json("{}"))), ("absent", None)] {
        let refusal = mesh.write(0, space, name, Edit::Resolve { pointer: pointer(""), value });
        assert_eq!(refusal, Err(Refusal::UnknownDocument(name.parse().unwrap())));
    }
    assert_eq!(mesh.contents(0, space), []);
}

#[test]
fn spare_actors_are_reused_and_bounded() {
    let (mut mesh, space) = alone();
    let mut base = mesh.put(0, space, "d", r#"{"a":0,"b":0}"#).heads;
    let actors = |mesh: &Mesh| mesh.nodes[0].reader.actors(space, &"d".parse().unwrap()).unwrap();
    mesh.set(0, space, "d", "/a", "1");
    assert!(!put_on(&mut mesh, 0, space, &base, r#"{"a":0,"b":1}"#).unwrap().opened_conflict());
    assert_eq!(actors(&mesh), 1, "edits that do not clash need no spare actor");
    for round in 1..=5 {
        base = mesh.set(0, space, "d", "/a", &format!("{round}0")).heads;
        mesh.set(0, space, "d", "/a", &format!("{round}1"));
        let body = format!(r#"{{"a":{round}2,"b":1}}"#);
        assert!(put_on(&mut mesh, 0, space, &base, &body).unwrap().opened_conflict());
    }
    assert_eq!(actors(&mesh), 2);
    let results = Vec::from_iter(
        (100..200).map(|a| put_on(&mut mesh, 0, space, &base, &format!(r#"{{"a":{a},"b":1}}"#))),
    );
    assert!(results[..95].iter().all(|written| written.as_ref().is_ok_and(Written::opened_conflict)));
    assert!(results[95..].iter().all(|refusal| matches!(refusal, Err(Refusal::Precondition { .. }))));
    assert_eq!(shown_document(&mesh, 0, space, "d").conflicts().unwrap()[0].values.len(), 97);
    assert_eq!(verify(mesh.nodes[0].store(), None).unwrap().findings, []);
}

#[test]
fn a_conflict_from_a_base_before_the_snapshot_replicates_and_survives_a_restart() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    let base = mesh.put(0, space, "d", r#"{"n":0,"m":{"a":1}}"#).heads;
    mesh.write(0, space, "d", command("rm /m")).unwrap();
    (1..=600).for_each(|n| drop(mesh.set(0, space, "d", "/n", &n.to_string())));
    mesh.run(Duration::from_secs(20));
    assert!(put_on(&mut mesh, 0, space, &base, r#"{"n":0,"m":{"a":2}}"#).unwrap().opened_conflict());
    mesh.run(Duration::from_secs(20));
    mesh.assert_converged(space);
    mesh.restart(0);
    mesh.set(0, space, "d", "/n", "-1");
    for node in 0..2 {
        let conflicts = shown_document(&mesh, node, space, "d").conflicts().unwrap();
        assert_eq!(conflicts[0].values[1].value, Some(json(r#"{"a":2}"#)));
    }
}

#[test]
fn a_revocation_covers_the_spare_actors_of_its_member() {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    let base = mesh.put(0, space, "d", r#"{"a":0}"#).heads;
    mesh.set(0, space, "d", "/a", "1");
    mesh.run(Duration::from_secs(2));
    put_on(&mut mesh, 2, space, &base, r#"{"a":2}"#).unwrap();
    mesh.run(Duration::from_secs(2));
    mesh.partition(&[0], &[1, 2]);
    mesh.revoke(0, space, 2).unwrap();
    put_on(&mut mesh, 2, space, &base, r#"{"a":3}"#).unwrap();
    mesh.run(Duration::from_secs(2));
    mesh.heal();
    mesh.run(Duration::from_secs(30));
    for node in 0..2 {
        let conflicts = shown_document(&mesh, node, space, "d").conflicts().unwrap();
        let mut values =
            Vec::from_iter(conflicts[0].values.iter().flat_map(|value| &value.value).map(Json::to_text));
        values.sort();
        assert_eq!(values, ["1", "2"]);
    }
}

/// Nodes that share `start`, run their commands apart, and sync.
fn merged<const N: usize>(start: &str, sides: [&[&str]; N]) -> [Node; N] {
    let mut nodes = std::array::from_fn(|node| Node::new(1 + node as u8));
    nodes[0].put(&json(start));
    heal(&mut nodes);
    nodes.iter_mut().zip(sides).for_each(|(node, commands)| commands.iter().for_each(|text| node.run(text)));
    heal(&mut nodes);
    nodes
}

#[test]
fn each_editor_of_a_removed_value_is_listed_with_its_own_version() {
    let cases = [
        (r#"{"m":{"a":1}}"#, "/m/a", "rm /m", [r#"{"a":7}"#, r#"{"a":8}"#]),
        (r#"{"m":[{"id":1}]}"#, "/m/0/a", "set /m []", [r#"[{"a":7,"id":1}]"#, r#"[{"a":8,"id":1}]"#]),
    ];
    for (start, at, removal, versions) in cases {
        let [two, three, seven, eight] = [2, 3, 7, 8].map(|value| format!("set {at} {value}"));
        let nodes = merged(start, [&[&two, &three, removal], &[&seven], &[&eight]]);
        let hidden = Vec::from_iter(
            nodes[0].conflicts()[0].values[1..].iter().map(|value| (value.actor, value.value.clone())),
        );
        assert_eq!(hidden, [1, 2].map(|node| (nodes[node].actor, Some(json(versions[node - 1])))));
    }
}

#[test]
fn a_conflict_that_equals_the_shown_value_does_not_return_at_the_next_write() {
    let cases: [(_, [&[&str]; 2], _); 4] = [
        (
            r#"{"m":{"a":1}}"#,
            [&["rm /m", r#"set /m {"a":5}"#], &["set /m/a 2"]],
            ["set /m/a 2", "set /m/a 3"],
        ),
        (r#"{"l":[1]}"#, [&["rm /l", "set /l [7]"], &["insert /l/- 2"]], ["set /l [1,2]", "insert /l/- 3"]),
        (
            r#"{"t":{"$text":"80"}}"#,
            [&[r#"set /t {"$text":"81"}"#], &[r#"set /t {"$text":"90"}"#]],
            [r#"set /t {"$text":"81"}"#, "splice /t 0 0 x"],
        ),
        (
            r#"{"u":[{"id":1},2,3]}"#,
            [&[r#"set /u [2,3,{"id":1}]"#], &["set /u/0/a 1"]],
            ["set /u/2/a 1", "set /u/2/a 2"],
        ),
    ];
    for (start, sides, [equalise, next]) in cases {
        let [mut node, _] = merged(start, sides);
        assert_ne!(node.conflicts(), [], "{start}");
        for text in [equalise, next] {
            node.run(text);
            assert_eq!(node.conflicts(), [], "{text}");
        }
    }
}
