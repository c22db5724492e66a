//! `set --wins`, the versions that it depends on, and writes that must not vanish unlisted.

use std::time::Duration;

use starling_crdt::charter::Role;
use starling_crdt::document::{EditError, Json};
use starling_crdt::replica::{LocalRequest, Nodes, Refusal, Reply};
use starling_crdt::view::ChangeFilter;
use starling_testkit::mesh::Mesh;

use super::fleet::Fleet;
use super::undo::{assert_survives_prune, counters};
use super::{annotated, json, pointer};

/// The first value of `/v`, the commands of one side, the later ones of the other, the merged value and the conflicts.
const RACES: &str = r#"
10 | set /v 0 --wins | set /v 20; set /v 30 | 0 | /v
0 | set /v 0 --wins | set /v 20; set /v 30 | 0 | /v
10 | set /v 0 --wins | set /v 0; set /v 50 | 0 | /v
10 | set /v 0 --wins | set /v 1; set /v 2 --always | 0 | /v
10 | set /v 1; set /v 2; set /v 3 --wins | set /v 0 --wins | 0 | /v
10 | set /v 0 --wins | set /v 0 | 0 | -
10 | set /v 0 --wins | rm /v | 0 | /v
10 | set /v {"a":0} --wins | set /v 1; set /v [2] | {"a":0} | /v
10 | set /v {"a":0} --wins | set /v 1; set /v {"a":1,"b":1} | {"a":0,"b":1} | /v/a
{"a":1} | set /v/a 0 --wins | set /v 5 | 5 | /v
[1] | set /v [] --wins | insert /v/- 2 | [] | /v
10 | set /v [] --wins | set /v []; insert /v/- 2 | [] | /v
[{"id":1,"a":1}] | set /v/0/a 0 --wins | set /v/0/a 2; set /v/0/a 3 | [{"a":0,"id":1}] | /v/0/a
#5 | set /v #0 --wins | inc /v 2 | #2 | -
#5 | set /v #0 --wins | set /v #8; set /v #9 | #0 | /v
10 | set /v 0 --always | set /v 0; set /v 50 | 50 | /v
10 | set /v [{"a":true}] --always | set /v [{"a":true}]; set /v/0/a false | [{"a":false}] | -"#;

fn run_all(fleet: &mut Fleet, node: usize, name: &str, commands: &str) {
    commands.split("; ").for_each(|text| _ = fleet.run(node, name, &counters(text)));
    fleet.mesh.run(Duration::from_millis(5));
}

fn refusal(fleet: &mut Fleet, node: usize, text: &str) -> Option<Refusal> {
    let written = fleet.mesh.write_annotated(node, (fleet.space, "d"), annotated(text), None);
    written.err()
}

#[test]
fn winners_hold_through_a_prune_a_restart_and_a_resolve() {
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
    let assert_all = |fleet: &mut Fleet, is_resolved: bool| {
        fleet.heal();
        for (name, (row, _)) in &rows {
            assert_eq!(fleet.shown(name), counters(&format!(r#"{{"v":{}}}"#, row[3])), "{row:?}");
            assert_eq!(
                fleet.listed(name),
                Vec::from_iter(Some(row[4]).filter(|at| *at != "-" && !is_resolved)),
                "{row:?}"
            );
        }
    };
    assert_all(&mut fleet, false);
    assert_survives_prune(&mut fleet);
    fleet.mesh.restart(1);
    assert_all(&mut fleet, false);
    for (name, _) in &rows {
        fleet.listed(name).iter().for_each(|at| _ = fleet.run(1, name, &format!("resolve {at}")));
    }
    assert_all(&mut fleet, true);
    fleet.wait(60);
    assert_all(&mut fleet, true);
}

#[test]
fn a_resolved_winner_beats_every_write_that_has_not_seen_the_resolve() {
    let mut fleet = Fleet::new(3);
    let names = ["kept", "replaced"];
    names.iter().for_each(|name| run_all(&mut fleet, 0, name, "set /v #10"));
    fleet.split();
    for name in names {
        run_all(&mut fleet, 0, name, "set /v #0 --wins");
        run_all(&mut fleet, 1, name, "set /v #1; set /v #2");
    }
    (20..30).for_each(|value| run_all(&mut fleet, 2, "kept", &format!("set /v #{value}")));
    fleet.mesh.cut.remove(&(0, 1));
    fleet.mesh.connect(0, 1);
    fleet.split();
    run_all(&mut fleet, 0, "kept", "resolve /v; inc /v 1");
    assert_eq!(fleet.listed("kept"), [""; 0]);
    run_all(&mut fleet, 0, "replaced", "resolve /v");
    run_all(&mut fleet, 1, "replaced", "set /v #2");
    fleet.heal();
    assert_eq!(names.map(|name| fleet.shown(name)), [r#"{"v":#1}"#, r#"{"v":#0}"#].map(counters));
    assert_eq!(fleet.listed("replaced"), ["/v"]);
}

#[test]
fn an_overdue_winner_keeps_its_priority() {
    let mut fleet = Fleet::with_keepers(3, &[0]);
    run_all(&mut fleet, 0, "d", "set /v 10");
    fleet.mesh.run(Duration::from_secs(1));
    fleet.mesh.partition(&[1], &[0, 2]);
    run_all(&mut fleet, 1, "d", "set /v 0 --wins");
    run_all(&mut fleet, 0, "d", "set /x 1; set /x 2");
    fleet.wait_for_prune();
    fleet.stop_pruning();
    fleet.wait(1);
    fleet.mesh.heal();
    fleet.mesh.partition(&[2], &[0, 1]);
    fleet.mesh.connect(0, 1);
    run_all(&mut fleet, 2, "d", "set /v 20; set /v 30; set /v 40");
    fleet.wait(15);
    fleet.heal();
    assert_eq!(fleet.shown("d"), r#"{"v":0,"x":2}"#);
    assert_eq!(fleet.listed("d"), ["/v"]);
}

#[test]
fn a_clock_that_is_ten_years_ahead_wins_only_its_own_race() {
    let mut fleet = Fleet::new(3);
    fleet.mesh.clock_offsets_ms.insert(2, 10 * 365 * 86_400_000);
    for (first, second, winner) in [(2, 0, 2), (0, 1, 1), (1, 0, 0)] {
        fleet.split();
        [first, second]
            .into_iter()
            .for_each(|node| run_all(&mut fleet, node, "d", &format!("set /v {node} --wins")));
        fleet.heal();
        assert_eq!(fleet.shown("d"), format!(r#"{{"v":{winner}}}"#));
    }
}

#[test]
fn a_write_cannot_win_at_a_list_position() {
    let mut fleet = Fleet::new(3);
    fleet.run(0, "d", "set /l [1]");
    for position in ["0", "-"] {
        assert_eq!(refusal(&mut fleet, 0, &format!("set /l/{position} 2 --wins")), Some(Refusal::WinInList));
    }
    fleet.wait(1);
    assert_eq!(fleet.shown("d"), r#"{"l":[1]}"#);
}

#[test]
fn a_write_cannot_win_inside_a_record_without_an_id() {
    let mut fleet = Fleet::new(2);
    fleet.run(0, "d", r#"put {"m":{"0":{"a":1},"l":[{"id":1,"a":1,"k":[{"a":1}]},{"a":1}]}}"#);
    fleet.wait(1);
    let before = fleet.shown("d");
    let unnamed = Some(Refusal::Edit(EditError::WinInUnnamedRecord("/m/l".parse().unwrap())));
    for at in ["/m/l/1/a", "/m/l/1/new", "/m/l/0/k/0/a", "/m/l/0/id"] {
        assert_eq!(refusal(&mut fleet, 0, &format!("set {at} 2 --wins")), unnamed, "{at}");
    }
    assert_eq!(refusal(&mut fleet, 0, "set /m/l/1 2 --wins"), Some(Refusal::WinInList));
    assert_eq!(fleet.shown("d"), before);
    for text in ["set /m/0/a 2 --wins", "set /m/l/0/a 2 --wins", "set /m/l/1/a 2", "set /m/l [] --wins"] {
        assert_eq!(refusal(&mut fleet, 0, text), None, "{text}");
    }
}

#[test]
fn after_a_join_and_a_wait_every_node_knows_every_version() {
    for (waiter, is_leaf, distance) in
        [(0, false, 0), (3, false, 0), (3, true, 0), (0, true, 100_000), (3, false, 100_000)]
    {
        let mut mesh = Mesh::new(4, 1);
        mesh.cut = [(1, 2), (1, 3), (2, 3)].into();
        mesh.distance = distance;
        let space = mesh.create_space(0);
        for node in 1..4 {
            if is_leaf {
                mesh.nodes[node].replica.set_metered();
            }
            let ticket = Box::new(mesh.invite(0, space, Role::Writer));
            mesh.request(node, LocalRequest::Join { ticket, awaited: None }).unwrap();
            mesh.connect(node, 0);
        }
        let timeout = Duration::from_secs(20);
        let wait = LocalRequest::wait(space, None, Nodes::Count(3), timeout);
        assert!(
            matches!(mesh.request_later(waiter, wait, timeout), Ok(Reply::Waited(waited)) if waited.satisfied)
        );
        for (node, member) in (0..4).flat_map(|node| (0..4).map(move |member| (node, member))) {
            let is_known = node == member || mesh.sighting(node, space, member).last_word.is_some();
            assert!(is_known, "{member} on {node}: {waiter} {is_leaf} {distance}");
        }
    }
}

#[test]
fn records_that_replace_the_same_one_both_stay() {
    let mut fleet = Fleet::new(2);
    fleet.run(0, "d", r#"put {"l":[{"id":"a"},{"id":"done"}]}"#);
    fleet.split();
    (0..2)
        .for_each(|node| _ = fleet.run(node, "d", &format!(r#"put {{"l":[{{"id":"a"}},{{"id":{node}}}]}}"#)));
    fleet.heal();
    assert!(
        [r#"{"id":0}"#, r#"{"id":1}"#].iter().all(|job| fleet.shown("d").contains(job)),
        "{}",
        fleet.shown("d")
    );
}

#[test]
fn a_put_keeps_the_conflict_of_a_nameless_record() {
    let mut fleet = Fleet::new(2);
    fleet.run(0, "d", r#"put {"l":[{"targets":[9]}]}"#);
    fleet.split();
    (0..2).for_each(|node| _ = fleet.run(node, "d", &format!(r#"put {{"l":[{{"targets":[9,{node}]}}]}}"#)));
    fleet.heal();
    fleet.run(0, "d", &format!("put {}", fleet.shown("d").replace('9', "8,9")));
    assert_eq!(fleet.listed("d"), ["/l/0"]);
    fleet.run(0, "d", "resolve /l/0");
    assert_eq!(fleet.listed("d"), [""; 0]);
}

#[test]
fn an_undo_keeps_a_record_that_was_edited_below_a_new_one() {
    let mut fleet = Fleet::new(1);
    fleet.run(0, "d", r#"put {"l":[{"alert":"disk","for":5}]}"#);
    let mut filter = ChangeFilter::default();
    filter.hashes = vec![
        fleet.run(0, "d", r#"put {"l":[{"alert":"cpu","for":1},{"alert":"disk","for":9}]}"#).to_string(),
    ];
    fleet.run(0, "d", r#"put {"l":[{"alert":"cpu","for":2},{"alert":"disk","for":9}]}"#);
    // The record that nobody touched since stays too, so naming only the edited one is not enough.
    assert!(fleet.undo(0, "d", &filter, "u000000000000").contains(&"/l".to_owned()));
    assert_eq!(fleet.shown("d"), r#"{"l":[{"alert":"cpu","for":2},{"alert":"disk","for":9}]}"#);
}

#[test]
fn an_undo_of_any_short_list_restores_it_or_names_what_it_leaves() {
    let shapes = [r#"{"id":N,"v":V}"#, r#"{"alert":"aN","for":V}"#, r#""N-V""#];
    // Each element is its name and its version.
    let lists = ["", "10", "11", "10 20", "20 10", "11 20", "20 11", "20 30", "30 11 20"];
    let mut fleet = Fleet::new(1);
    let mut number = 0;
    for (shape, before, after) in
        shapes.iter().flat_map(|shape| lists.iter().flat_map(move |a| lists.map(|b| (shape, *a, b))))
    {
        let render = |list: &str| {
            let element = |code: &str| shape.replace('N', &code[..1]).replace('V', &code[1..]);
            Vec::from_iter(list.split_whitespace().map(element))
        };
        for edited in (0..render(after).len()).filter(|_| before != after) {
            number += 1;
            let name = format!("d{number}");
            let put = |list: &[String]| format!(r#"put {{"l":[{}]}}"#, list.join(","));
            fleet.run(0, &name, &put(&render(before)));
            let mut filter = ChangeFilter::default();
            filter.hashes = vec![fleet.run(0, &name, &put(&render(after))).to_string()];
            let mut later = render(after);
            later[edited] = render(&format!("{}9", &after[3 * edited..][..1])).remove(0);
            fleet.run(0, &name, &put(&later));
            let left = fleet.undo(0, &name, &filter, "u000000000000");
            let Some(Json::List(shown)) = fleet.document(0, &name).read(Some(&pointer("/l")), None).ok()
            else {
                panic!("no list")
            };
            let is_named = |at: usize| {
                left.iter().any(|place| place == "/l" || place.split('/').nth(2) == Some(&at.to_string()))
            };
            for (at, element) in shown.iter().enumerate() {
                let is_wanted =
                    render(before).iter().chain([&later[edited]]).any(|text| json(text) == *element);
                assert!(
                    is_wanted || is_named(at),
                    "{before} to {after}, {edited} edited: {shown:?} and {left:?}"
                );
            }
        }
    }
}

#[test]
fn an_undo_names_the_conflict_that_it_ends() {
    let mut fleet = Fleet::new(3);
    fleet.run(0, "d", r#"put {"v":10,"w":10}"#);
    fleet.split();
    let mut filter = ChangeFilter::default();
    filter.hashes = vec![fleet.run(0, "d", "set /v 0 --wins").to_string()];
    run_all(&mut fleet, 1, "d", "set /v 50; set /w 1");
    run_all(&mut fleet, 2, "d", "set /v 70; set /w 2");
    fleet.heal();
    let node = &fleet.mesh.nodes[0];
    let mut witness = node.reader.witness(fleet.space).unwrap();
    let selected =
        node.reader.undoable(fleet.space, &"d".parse().unwrap(), (&filter, node.key), &mut witness);
    let undo = fleet.document(0, "d").undo(&selected.unwrap().unwrap(), None).unwrap();
    assert_eq!(undo.ended_conflicts, [pointer("/v")]);
}

/// A kind of value: the first, the winner's and the loser's. The winning write is at `/v`.
const KINDS: [[&str; 3]; 5] = [
    ["10", "0", "50"],
    ["#10", "#0", "#50"],
    ["[1]", "[]", "[5]"],
    [r#"{"$text":"a"}"#, r#"{"$text":"off"}"#, r#"{"$text":"on"}"#],
    ["10", r#"{"a":0}"#, "50"],
];

#[test]
fn a_resolve_that_keeps_a_winner_neither_vanishes_nor_returns_the_loser() {
    for ([first, winner, loser], side) in KINDS.into_iter().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        let mut fleet = Fleet::new(3);
        let names = ["both", "removed"];
        names.iter().for_each(|name| run_all(&mut fleet, 0, name, &format!("set /v {first}")));
        fleet.split();
        for name in names {
            run_all(&mut fleet, 2, name, &format!("set /v {winner} --wins"));
        }
        fleet.mesh.cut.remove(&(0, 2));
        names.iter().for_each(|name| run_all(&mut fleet, 1, name, &format!("set /v {loser} --always")));
        fleet.mesh.connect(0, 2);
        fleet.split();
        fleet.mesh.cut.remove(&(0, 1));
        fleet.mesh.connect(0, 1);
        fleet.split();
        run_all(&mut fleet, side, "both", "resolve /v");
        run_all(&mut fleet, 1 - side, "both", &format!("resolve /v {loser}"));
        run_all(&mut fleet, side, "removed", "resolve /v");
        run_all(&mut fleet, 2, "removed", "rm /v");
        fleet.heal();
        let [winner, loser] = [winner, loser].map(|value| counters(&format!(r#"{{"v":{value}}}"#)));
        let both = fleet.shown("both");
        assert!(both == winner || (winner.contains(r#"{"a""#) && both == loser), "{both}");
        assert_eq!(fleet.listed("both"), ["/v"], "{winner}");
        assert_ne!(fleet.shown("removed"), loser);
        assert_survives_prune(&mut fleet);
    }
}

#[test]
fn an_ordinary_write_does_not_inherit_a_win() {
    let text = |value: &str| format!(r#"{{"$text":"{value}"}}"#);
    let mut fleet = Fleet::new(2);
    let cases = [
        ("[]".to_owned(), "set /v [1]".to_owned()),
        ("[]".to_owned(), r#"put {"v":[1]}"#.to_owned()),
        ("[0]".to_owned(), "set /v/0 1".to_owned()),
        (r#"[{"id":1}]"#.to_owned(), "set /v/0/on true".to_owned()),
        (text("off"), format!("set /v {}", text("on"))),
    ];
    let cases = Vec::from_iter(
        (0..).map(|number| format!("d{number}")).zip(cases.iter().flat_map(|case| [(case, 0), (case, 1)])),
    );
    cases.iter().for_each(|(name, _)| run_all(&mut fleet, 0, name, "set /v 1"));
    fleet.split();
    for (name, ((off, on), side)) in &cases {
        run_all(&mut fleet, *side, name, &format!("set /v {off} --wins"));
        run_all(&mut fleet, 1 - side, name, &format!("set /v {off} --wins; {on}"));
    }
    fleet.heal();
    for (name, ((off, on), _)) in &cases {
        assert_eq!(
            (fleet.shown(name), fleet.listed(name)),
            (format!(r#"{{"v":{off}}}"#), vec!["/v".to_owned()]),
            "{on}"
        );
    }
}
