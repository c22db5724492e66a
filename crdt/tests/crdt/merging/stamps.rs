//! Of concurrent values of a field, the later is shown.

use std::time::Duration;

use starling_crdt::document::Edit;
use starling_crdt::replica::{Condition, Write, WriteOptions, WriteRequest};
use starling_crdt::view::ChangeFilter;

use super::fleet::Fleet;
use super::undo::{assert_survives_prune, counters};
use super::{Node, heal, json};

/// The first value of `/v`, the commands of one side, the later ones of the other, the merged value and the conflicts.
const RACES: &str = r#"
10 | set /v 20 | set /v 0 | 0 | /v
10 | set /v 20; set /v 50 | set /v 0 | 0 | /v
10 | set /v 20 | set /v 50; set /v 0 | 0 | /v
0 | set /v 20; set /v 50 | set /v 0 | 0 | /v
0 | set /v 0 | set /v 20 | 20 | /v
0 | set /v 20 | put {"v":0} | 20 | -
10 | set /v 0; set /v 50 | set /v 0 | 0 | /v
10 | set /v 0 | set /v 0 | 0 | -
10 | set /v 20 --wins | set /v 0 | 20 | /v
10 | set /v 20 --wins; set /v 20 | set /v 0 | 20 | /v
10 | set /v 20 | rm /v | 20 | /v
10 | set /v 20; set /v [1] | set /v "a" | "a" | /v
10 | set /v 20; set /v 30 | set /v {"a":1} | {"a":1} | /v
#5 | set /v #8; set /v #9 | set /v #0 | #0 | /v
{"a":1,"b":1} | set /v {"a":2,"b":2}; set /v/a 4 | set /v {"a":3,"b":3} | {"a":3,"b":3} | /v/a /v/b
[{"id":1,"a":1}] | set /v/0/a 2; set /v/0/a 3 | set /v/0/a 0 | [{"a":0,"id":1}] | /v/0/a"#;

fn run_all(fleet: &mut Fleet, node: usize, name: &str, commands: &str) {
    for text in commands.split("; ") {
        fleet.run(node, name, &counters(text));
        fleet.mesh.run(Duration::from_millis(5));
    }
}

fn put(fleet: &Fleet, name: &str, value: &str, condition: Condition) -> Write {
    let edit = Edit::Put { value: json(value), base: None };
    Write { space: fleet.space, document: name.parse().unwrap(), edit, condition, request_id: None }
}

fn absent() -> Condition {
    Condition { absent: true, ..Condition::default() }
}

fn put_if_absent(fleet: &mut Fleet, node: usize, value: &str) {
    let write = put(fleet, "d", value, absent());
    fleet.mesh.request(node, WriteRequest::single(write, WriteOptions::default()).into()).unwrap();
    fleet.wait(1);
}

#[test]
fn the_later_value_is_shown_through_a_prune_and_a_restart() {
    let rows =
        RACES.lines().skip(1).flat_map(|row| [0, 1].map(|side| (Vec::from_iter(row.split(" | ")), side)));
    let rows = Vec::from_iter((0..).map(|number| format!("d{number}")).zip(rows));
    let mut fleet = Fleet::new(2);
    rows.iter().for_each(|(name, (row, _))| run_all(&mut fleet, 0, name, &format!("set /v {}", row[0])));
    fleet.split();
    for (name, (row, side)) in &rows {
        run_all(&mut fleet, *side, name, row[1]);
        run_all(&mut fleet, 1 - side, name, row[2]);
    }
    let assert_all = |fleet: &mut Fleet| {
        fleet.heal();
        for (name, (row, _)) in &rows {
            assert_eq!(fleet.shown(name), counters(&format!(r#"{{"v":{}}}"#, row[3])), "{row:?}");
            assert_eq!(fleet.listed(name).join(" "), row[4].trim_matches('-'), "{row:?}");
        }
    };
    assert_all(&mut fleet);
    assert_survives_prune(&mut fleet);
    fleet.restart();
    assert_all(&mut fleet);
}

#[test]
fn a_wrong_clock_decides_only_its_own_race() {
    for (years, first_winner) in [(70, 2), (-50, 0)] {
        let mut fleet = Fleet::new(3);
        run_all(&mut fleet, 0, "d", "set /v 9");
        fleet.mesh.clock_offsets_ms.insert(2, years * 365 * 86_400_000);
        for (first, second, winner) in [(2, 0, first_winner), (0, 1, 1), (1, 0, 0)] {
            fleet.split();
            for node in [first, second] {
                run_all(&mut fleet, node, "d", &format!("set /v {node}"));
            }
            fleet.heal();
            assert_eq!(fleet.shown("d"), format!(r#"{{"v":{winner}}}"#), "{years} years");
        }
    }
}

#[test]
fn defaults_yield_to_an_earlier_write_and_to_earlier_defaults() {
    let mut fleet = Fleet::new(3);
    fleet.split();
    run_all(&mut fleet, 0, "d", r#"put {"a":0}"#);
    put_if_absent(&mut fleet, 1, r#"{"a":1,"b":1}"#);
    put_if_absent(&mut fleet, 2, r#"{"a":2,"b":2,"c":2}"#);
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"a":0,"b":1,"c":2}"#);
}

#[test]
fn a_transaction_with_a_default_wins_whole_and_its_default_yields_to_an_edit() {
    let mut fleet = Fleet::new(3);
    fleet.split();
    run_all(&mut fleet, 2, "order", r#"put {"note":2}"#);
    for node in [0, 1] {
        let value = format!(r#"{{"by":{node},"note":{node}}}"#);
        let writes =
            [put(&fleet, "order", &value, absent()), put(&fleet, "seat", &value, Condition::default())];
        fleet
            .mesh
            .request(
                node,
                WriteRequest::transaction(writes.map(Into::into).into(), WriteOptions::default()).into(),
            )
            .unwrap();
        fleet.wait(1);
    }
    fleet.heal();
    assert_eq!(fleet.shown("order"), r#"{"by":1,"note":2}"#);
    assert_eq!(fleet.shown("seat"), r#"{"by":1,"note":1}"#);
}

#[test]
fn only_a_stamped_value_outlasts_an_equal_one_that_was_removed() {
    let mut fleet = Fleet::new(2);
    run_all(&mut fleet, 0, "d", "put {}");
    fleet.split();
    run_all(&mut fleet, 0, "d", "set /a 1; rm /a");
    run_all(&mut fleet, 1, "d", "set /a 1");
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"a":1}"#);
    assert_eq!(fleet.listed("d"), [""; 0]);

    let mut unstamped = [1, 2].map(Node::new);
    unstamped[0].run("put {}");
    heal(&mut unstamped);
    for (node, text) in [(0, "set /a 1"), (0, "rm /a"), (1, "set /a 1")] {
        unstamped[node].run(text);
    }
    heal(&mut unstamped);
    assert_eq!(unstamped[0].value(), json("{}"));
    assert_eq!(unstamped[0].document.conflicts().unwrap().len(), 1);
}

#[test]
fn a_later_equal_seed_yields_to_an_edit() {
    let mut fleet = Fleet::new(2);
    fleet.split();
    run_all(&mut fleet, 0, "d", r#"put {"a":1,"m":{"b":1}}; set /a 2; set /m/b 2"#);
    run_all(&mut fleet, 1, "d", r#"put {"a":1,"m":{"b":1}}"#);
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"a":2,"m":{"b":2}}"#);
    assert_eq!(fleet.listed("d"), [""; 0]);
}

#[test]
fn an_overdue_edit_keeps_its_first_time() {
    let mut fleet = Fleet::with_keepers(3, &[0]);
    run_all(&mut fleet, 0, "d", "set /v 10");
    fleet.wait(1);
    fleet.mesh.partition(&[1], &[0, 2]);
    run_all(&mut fleet, 1, "d", "set /v 0");
    run_all(&mut fleet, 0, "d", "set /x 1; set /x 2");
    fleet.wait_for_prune();
    fleet.stop_pruning();
    fleet.wait(1);
    fleet.mesh.partition(&[2], &[0, 1]);
    run_all(&mut fleet, 2, "d", "set /v 20");
    fleet.mesh.cut.remove(&(0, 1));
    fleet.mesh.connect(0, 1);
    fleet.wait(15);
    assert_eq!(fleet.value(0, "d"), Some(json(r#"{"v":0,"x":2}"#)));
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"v":20,"x":2}"#);
    assert_eq!(fleet.listed("d"), ["/v"]);
}

#[test]
fn an_undo_is_a_new_write_and_its_repeat_counts_once() {
    let mut fleet = Fleet::new(3);
    run_all(&mut fleet, 0, "d", r#"put {"v":1,"l":["a"]}"#);
    let mut filter = ChangeFilter::default();
    filter.hashes = [fleet.run(0, "d", r#"put {"v":2,"l":[]}"#).to_string()].into();
    fleet.split();
    run_all(&mut fleet, 2, "d", "set /v 3; set /v 4");
    for node in [0, 1] {
        fleet.undo(node, "d", &filter, &format!("u{node:012}"));
        fleet.wait(1);
    }
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"l":["a"],"v":1}"#);
    assert_eq!(fleet.listed("d"), ["/v"]);
}
