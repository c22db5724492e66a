//! Merges that guess which element of a list is which.

use super::fleet::Fleet;
use super::undo::assert_survives_prune;
use super::{Node, command, heal, json};

/// The first value of `/l`, the command of each side, and the merged value.
const GUESSED: &str = r#"
["-a","1","-b","1"] | set /l ["-b","1","-a","1"] | set /l ["-a","1","-b","9"] | ["-b","1","-a","9"]
[{"do":"x","to":["web"]}] | set /l [{"do":"x","to":["db"]}] | set /l [{"do":"x","on":true,"to":["web"]}] | [{"do":"x","on":true,"to":["db"]}]
[{"do":"x","to":["web"]}] | set /l/0 {"do":"x","to":["db"]} | set /l/0/on true | [{"do":"x","on":true,"to":["db"]}]
[{"n":1},{"n":2},{"n":3}] | set /l [{"n":2},{"n":3},{"n":4}] | rm /l/0 | [{"n":2},{"n":3},{"n":4}]"#;

/// The same without the merged value.
const CERTAIN: &str = r#"
["a"] | set /l ["a","b"] | set /l ["a","c"]
[{"n":1}] | set /l [{"n":1},{"n":2}] | set /l [{"n":1},{"n":3}]
["-a","1","-b","1"] | set /l ["-b","1","-a","1"] | insert /l/- "-c"
["-a","1","-b","1"] | set /l ["-a","2","-b","1"] | set /l ["-a","1","-b","9"]
[{"n":1},{"n":2}] | set /l [{"n":1,"on":true},{"n":2}] | set /l [{"n":1},{"n":2,"on":true}]
[{"n":1}] | set /l [{"n":1,"on":true}] | set /l [{"n":1,"on":true}]
[{"n":1}] | set /l/0/a true | set /l/0/b true
[{"id":1},{"n":2}] | set /l [{"a":true,"id":1},{"n":2,"on":true}] | set /l [{"b":true,"id":1},{"n":2}]"#;

const STAMPED: Option<&str> = Some("~pending c1");

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().skip(1).map(|row| row.split(" | ").collect())
}

fn merge(row: &[&str], message: Option<&str>) -> Node {
    let mut nodes = [1, 2].map(Node::new);
    nodes[0].run(&format!("set /l {}", row[0]));
    heal(&mut nodes);
    for (node, text) in nodes.iter_mut().zip(&row[1..]) {
        node.write(&command(text), message, node.form);
    }
    heal(&mut nodes);
    nodes[0].clone()
}

#[test]
fn a_guess_is_listed_only_if_it_is_stamped_and_changes_no_value() {
    for row in rows(GUESSED) {
        let stamped = merge(&row, STAMPED);
        assert_eq!(stamped.value(), json(&format!(r#"{{"l":{}}}"#, row[3])), "{row:?}");
        let listed = Vec::from_iter(stamped.conflicts().iter().map(|open| open.pointer.to_string()));
        assert_eq!(listed, ["/l"], "{row:?}");
        stamped.check_conflicts();
        let earlier = merge(&row, None);
        assert_eq!(earlier.value(), stamped.value(), "{row:?}");
        assert_eq!(earlier.conflicts(), [], "{row:?}");
    }
}

#[test]
fn appends_and_edits_of_different_records_do_not_conflict() {
    for row in rows(CERTAIN) {
        let mut node = merge(&row, STAMPED);
        assert_eq!(node.conflicts(), [], "{row:?}");
        node.run("insert /l/- 7");
        assert_eq!(node.conflicts(), [], "{row:?}");
    }
}

#[test]
fn a_guess_stays_listed_through_writes_and_a_prune_until_it_is_resolved() {
    let documents = Vec::from_iter((0..).map(|number| format!("d{number}")).zip(rows(GUESSED)));
    let mut fleet = Fleet::new(2);
    for (name, row) in &documents {
        fleet.run(0, name, &format!("set /l {}", row[0]));
    }
    fleet.split();
    for (name, row) in &documents {
        fleet.run(0, name, row[1]);
        fleet.run(1, name, row[2]);
    }
    fleet.heal();
    for (name, _) in &documents {
        fleet.run(0, name, "insert /l/- 7");
        fleet.run(0, name, "set /other 1");
    }
    fleet.wait(1);
    let conflicts = |fleet: &Fleet| {
        Vec::from_iter(documents.iter().map(|(name, _)| fleet.document(1, name).conflicts().unwrap()))
    };
    let before = conflicts(&fleet);
    assert!(before.iter().all(|open| open.len() == 1), "{before:?}");
    assert_survives_prune(&mut fleet);
    fleet.restart();
    fleet.heal();
    assert_eq!(conflicts(&fleet), before);
    for (name, _) in &documents {
        fleet.run(1, name, "resolve /l");
    }
    fleet.wait(60);
    assert_eq!(conflicts(&fleet).concat(), []);
}
