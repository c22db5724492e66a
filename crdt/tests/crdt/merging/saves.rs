//! An editor that saves several times, each time from the base that its last put returned.

use std::time::Duration;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::document::{Edit, EditError};
use starling_crdt::replica::{Refusal, WriteOptions, Written};
use starling_testkit::mesh::Mesh;

use super::{command, json, shown_document};

/// An editor of the document `d` on node 0. Node 1 is a second writer.
struct Editor {
    mesh: Mesh,
    space: SpaceId,
    base: Option<Vec<ChangeHash>>,
}

impl Editor {
    fn open(start: &str) -> Self {
        let mut mesh = Mesh::new(2, 1);
        let space = mesh.shared_space();
        let base = Some(mesh.put(0, space, "d", start).heads);
        mesh.run(Duration::from_secs(10));
        Self { mesh, space, base }
    }

    fn put(&mut self, body: &str, request_id: Option<&str>) -> Result<Written, Refusal> {
        let edit = Edit::Put { value: json(body), base: Some(self.base.take().expect("a base")) };
        let options = WriteOptions::default().with_next_base(&edit);
        let outcome = self.mesh.write_outcome(0, (self.space, "d"), (edit, options), request_id)?;
        self.base = outcome.next_base;
        Ok(outcome.written)
    }

    /// Puts a body, and checks that the next base has that value.
    fn save(&mut self, body: &str) -> Written {
        let written = self.put(body, None).unwrap();
        let base = self.base.as_deref().expect("a next base");
        assert_eq!(shown_document(&self.mesh, 0, self.space, "d").read(None, Some(base)), Ok(json(body)));
        written
    }

    fn other_writes(&mut self, text: &str) {
        self.mesh.run(Duration::from_secs(1));
        self.mesh.write(1, self.space, "d", command(text)).unwrap();
        self.mesh.run(Duration::from_secs(1));
    }

    fn assert_merged(&mut self, value: &str) {
        self.mesh.run(Duration::from_secs(2));
        self.mesh.assert_converged(self.space);
        let document = shown_document(&self.mesh, 1, self.space, "d");
        assert_eq!((document.read(None, None), document.conflicts()), (Ok(json(value)), Ok(Vec::new())));
        assert_eq!(verify(self.mesh.nodes[0].store(), None).unwrap().findings, []);
    }
}

#[test]
fn saves_keep_what_a_second_writer_wrote_between_them() {
    // The value at the start and in each save, the other writer's command before each save, and the result.
    let rows = [
        (r#"{"a":_}"#, ["0", "1", "2", "0"], "inc /v/n 1", r#"0,"n":{"$counter":3}"#),
        ("[_]", ["1", "1,2", "1,2,3", "1,3"], "insert /v/0 0", "0,0,0,1,3"),
        (r#"{"$text":"_"}"#, [r"a\nb", r"a\nc", r"a\ncd", r"a\ne f"], "splice /v 0 0 x", r"xxxa\ne f"),
        (r#"{"$counter":_}"#, ["10", "11", "11", "5"], "inc /v 100", "305"),
    ];
    for (form, [start, saves @ ..], other, result) in rows {
        let body = |value| format!(r#"{{"v":{}}}"#, form.replace('_', value));
        let mut editor = Editor::open(&body(start));
        for value in saves {
            editor.other_writes(other);
            assert!(!editor.save(&body(value)).opened_conflict(), "{value}");
        }
        editor.assert_merged(&body(result));
        assert_eq!(editor.mesh.nodes[0].reader.actors(editor.space, &"d".parse().unwrap()).unwrap(), 3);
    }
}

#[test]
fn the_base_is_the_heads_if_the_result_equals_the_body() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    assert_eq!(Some(editor.save(r#"{"a":1}"#).heads), editor.base);
    editor.other_writes("set /a 2");
    let written = editor.save(r#"{"a":2}"#);
    assert_eq!((written.changed, Some(written.heads)), (false, editor.base));
}

#[test]
fn a_conflict_lists_the_other_writer_and_only_the_last_save() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    editor.other_writes("set /a 9");
    let saves = [r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":2,"b":1}"#, r#"{"a":3,"b":1}"#];
    assert_eq!(saves.map(|body| editor.save(body).opened_conflict()), [true, true, false, true]);
    let conflicts = shown_document(&editor.mesh, 0, editor.space, "d").conflicts().unwrap();
    let values = Vec::from_iter(conflicts[0].values.iter().flat_map(|value| value.value.clone()));
    assert_eq!(values, ["3", "9"].map(json));
}

#[test]
fn a_repeated_request_returns_the_same_base_after_a_restart() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    let opened = editor.base.clone();
    editor.other_writes("set /b 1");
    let first = (editor.put(r#"{"a":1}"#, Some("id")), editor.base.clone());
    editor.mesh.restart(0);
    editor.mesh.connect_all();
    editor.base = opened;
    assert_eq!((editor.put(r#"{"a":1}"#, Some("id")), editor.base.clone()), first);
    editor.save(r#"{"a":2}"#);
    editor.assert_merged(r#"{"a":2,"b":1}"#);
}

#[test]
fn puts_without_a_spare_actor_succeed_and_leave_enough_for_conflicts() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    let opened = editor.base.clone();
    editor.other_writes("set /a -1");
    for n in 0..40 {
        editor.base.clone_from(&opened);
        let written = editor.put(&format!(r#"{{"a":0,"k{n}":1}}"#), None).unwrap();
        assert_eq!((written.changed, written.heads.len(), editor.base.is_some()), (true, 1, n < 32));
    }
    for n in 1..=64 {
        editor.base.clone_from(&opened);
        assert!(editor.save(&format!(r#"{{"a":{n}}}"#)).opened_conflict());
    }
}

#[test]
fn saves_continue_from_a_base_before_the_snapshot() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    for a in 1..=2 {
        (1..=600).for_each(|n| drop(editor.mesh.set(0, editor.space, "d", "/n", &n.to_string())));
        editor.mesh.run(Duration::from_secs(20));
        assert!(!editor.save(&format!(r#"{{"a":{a}}}"#)).opened_conflict());
    }
    editor.assert_merged(r#"{"a":2,"n":600}"#);
}

#[test]
fn under_a_retention_a_base_lasts_until_a_change_that_it_lacks_is_pruned() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    editor.mesh.set_retention(editor.space, [10, 100], &[1]);
    editor.mesh.run(Duration::from_secs(60));
    for round in 1..=2 {
        let body = |a| if round == 1 { format!(r#"{{"a":{a}}}"#) } else { format!(r#"{{"a":{a},"k1":2}}"#) };
        for a in 1..=2 {
            editor.other_writes(&format!("set /k{round} {a}"));
            assert!(!editor.save(&body(a)).opened_conflict());
        }
        editor.mesh.run(Duration::from_secs(60));
        assert!(matches!(editor.put(&body(3), None), Err(Refusal::Edit(EditError::UnknownBase(_)))));
        editor.base = editor.mesh.document(0, editor.space, "d").map(|(_, heads)| heads);
    }
    editor.assert_merged(r#"{"a":2,"k1":2,"k2":2}"#);
}

#[test]
fn no_acknowledged_save_is_lost_to_a_prune() {
    let mut editor = Editor::open(r#"{"a":0}"#);
    editor.mesh.set_retention(editor.space, [10, 100], &[1]);
    editor.other_writes("set /b 1");
    let saves = (1..=120).take_while(|a| {
        editor.mesh.run(Duration::from_millis(500));
        editor.put(&format!(r#"{{"a":{a}}}"#), None).is_ok()
    });
    let last = saves.last().expect("a save");
    editor.mesh.run(Duration::from_secs(60));
    editor.assert_merged(&format!(r#"{{"a":{last},"b":1}}"#));
}
