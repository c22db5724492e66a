//! Sets that are recorded although they repeat the local value.

use std::time::Duration;

use starling_crdt::document::Annotation;
use starling_testkit::mesh::Mesh;

use super::{command, json, shown_document};

#[test]
fn a_repeated_value_conflicts_with_a_concurrent_write() {
    // The value, the other node's command, and the conflict or else the merged value.
    let rows = [
        ("false", "set /v true", Err("/v")),
        ("null", "set /v 1", Err("/v")),
        ("1", "set /v 1", Ok("1")),
        ("1", "rm /v", Err("/v")),
        (r#"{"m":{"a":1}}"#, "set /v/m/a 2", Err("/v/m/a")),
        (r#"{"a":1}"#, "set /v/b 2", Ok(r#"{"a":1,"b":2}"#)),
        ("{}", "set /v/b 2", Ok(r#"{"b":2}"#)),
        ("[1]", "set /v [1]", Ok("[1]")),
        ("[1]", "insert /v/- 2", Err("/v")),
        (r#"{"$text":"a"}"#, "splice /v 0 0 b", Err("/v")),
        (r#"{"$counter":5}"#, "inc /v 2", Ok(r#"{"$counter":7}"#)),
        (r#"{"$counter":5}"#, r#"set /v {"$counter":0}"#, Err("/v")),
    ];
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    for (row, (value, other, expected)) in rows.into_iter().enumerate() {
        let name = format!("d{row}");
        mesh.put(0, space, &name, &format!(r#"{{"v":{value}}}"#));
        mesh.run(Duration::from_secs(2));
        for (node, edit) in [command(&format!("set /v {value}")), command(other)].into_iter().enumerate() {
            let annotation = Annotation::default().with_always(&edit);
            assert!(mesh.write_annotated(node, (space, &name), (edit, annotation), None).unwrap().changed);
        }
        mesh.run(Duration::from_secs(2));
        let document = shown_document(&mesh, 0, space, &name);
        let listed =
            Vec::from_iter(document.conflicts().unwrap().iter().map(|open| open.pointer.to_string()));
        assert_eq!(listed, Vec::from_iter(expected.err()), "{value}, {other}");
        if let Ok(merged) = expected {
            assert_eq!(document.read(None, None).unwrap(), json(&format!(r#"{{"v":{merged}}}"#)));
        }
    }
    mesh.assert_converged(space);
}
