//! The order, the undos and the decisions of a host that returns after a prune. Node 0 is the keeper.

use starling_crdt::document::{Annotation, Json};
use starling_crdt::view::ChangeFilter;
use starling_testkit::draws::Draws;

use super::command;
use super::fleet::Fleet;
use super::overdue::{START, diverge, field};
use super::undo::counters;

fn unit(number: usize) -> String {
    format!("u{number:012}")
}

/// Runs commands, each in the unit with its number from `first` on. `undo N` takes back that unit.
fn play(fleet: &mut Fleet, node: usize, name: &str, first: usize, script: &str) {
    for (text, number) in counters(script).split("; ").zip(first..) {
        if let Some(target) = text.strip_prefix("undo ") {
            let mut filter = ChangeFilter::default();
            filter.unit = Some(unit(target.parse().unwrap()));
            fleet.undo(node, name, &filter, &unit(number));
        } else {
            fleet.write(node, name, command(text), Annotation::default().with_unit(&unit(number)).unwrap());
        }
    }
}

/// Each row's document name and cells.
fn rows(table: &str) -> Vec<(String, Vec<&str>)> {
    let rows = table.lines().skip(1).enumerate();
    rows.map(|(rank, row)| (format!("d{rank}"), row.split('|').map(str::trim).collect())).collect()
}

/// Runs each row's first cell on the keeper and its second on node 1, while they are apart, and prunes.
fn write_apart(fleet: &mut Fleet, rows: &[(String, Vec<&str>)]) {
    rows.iter().for_each(|(name, _)| play(fleet, 0, name, 100, START));
    fleet.split();
    for (name, cells) in rows {
        play(fleet, 0, name, 200, cells[0]);
        play(fleet, 1, name, 0, cells[1]);
    }
    fleet.wait_for_prune();
    fleet.stop_pruning();
}

#[test]
fn no_commit_shows_a_document_without_its_hosts_edits_or_an_edit_without_its_undo() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    let table = "\nset /hub 1 | inc /n 1; inc /n 5000; undo 1".repeat(70);
    let rows = rows(&table);
    write_apart(&mut fleet, &rows);
    fleet.reconnect();
    let text = |fleet: &Fleet, name| fleet.value(1, name).unwrap().to_text();
    while !rows.iter().all(|(name, _)| text(&fleet, name).contains("hub")) {
        fleet.mesh.run_to_next_step();
        assert!(rows.iter().all(|(name, _)| text(&fleet, name).contains(&counters("#11"))));
    }
}

#[test]
fn more_edits_than_one_step_writes_keep_their_order_and_their_undos() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    let sales = "inc /n 1; ".repeat(1_100);
    let table = format!("\nset /hub 1 | set /a 1; inc /n 5000; {sales}undo 1; set /a 2");
    write_apart(&mut fleet, &rows(&table));
    let backup = fleet.mesh.nodes[1].backup();
    for _ in 0..2 {
        fleet.heal();
        assert_eq!(["/n", "/a"].map(|at| field(&fleet, "d0", at)), ["#1110", "2"].map(counters));
        assert_eq!(fleet.quarantined(1, "d0"), [""; 0]);
        fleet.mesh.restore(1, fleet.space, &backup);
    }
}

#[test]
fn a_newer_write_holds_the_edits_that_it_supersedes() {
    // The keeper, node 1 while away, node 1 after its return, a field, its value, and the number of held edits.
    let rows = rows(
        r#"
        set /hub 1 | set /a "open" | set /a "secret" | /a | "secret" | 1
        set /hub 1 | rm | set /a "secret" | /a | "secret" | 1
        set /hub 1 | set /a "open" | set /b 1 | /a | "open" | 0
        set /hub 1 | inc /n 5 | set /n #10 | /n | #10 | 1
        set /hub 1 | set /n #0; inc /n 5 | inc /n 1 | /n | #6 | 0
        set /hub 1 | insert /l/- 1; inc /n 1 | put {"l":[{"id":1}]} | /l | [{"id":1}] | 2
        set /hub 1 | insert /l/0 1 | insert /l/0 2 | /l | [2,{"id":1}] | 1
        set /hub 1 | insert /l/- 1; insert /l/- 2 | insert /l/- 3 | /l | [{"id":1},1,2,3] | 0
        rm /l/0 | insert /l/- 1; insert /l/- 2 | insert /l/- 3; insert /l/- 4 | /l | [1,2,3,4] | 0"#,
    );
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows);
    fleet.postpone_overdue_edits();
    fleet.heal();
    rows.iter().for_each(|(name, cells)| play(&mut fleet, 1, name, 300, cells[2]));
    fleet.restart();
    fleet.heal();
    for (name, cells) in &rows {
        let found = [field(&fleet, name, cells[3]), fleet.quarantined(1, name).len().to_string()];
        assert_eq!(found, [cells[4], cells[5]].map(counters), "{cells:?}");
    }
    fleet.mesh.readmit_all(1, fleet.space);
    fleet.wait(1);
    assert_eq!(field(&fleet, "d0", "/a"), r#""secret""#, "it needs force");
}

#[test]
fn an_edit_and_its_undo_need_no_person_and_stay_undone() {
    // The keeper, node 1, a field, its value, and its value after the keeper undoes the first unit.
    let rows = rows(
        r#"
        inc /n 1 | inc /n 5000; undo 0 | /n | #11 | #11
        inc /n 1 | inc /n 5000; undo 0; undo 1 | /n | #5011 | #11
        inc /m 7 | inc /m 2; undo 0 | /m | #7 | #7
        inc /m 7 | inc /m 2; undo 0; inc /m 1 | /m | #8 | #8
        inc /m 7 | inc /m 2; undo 0; undo 1 | /m | #9 | #7
        set /k 7 | set /k 2; undo 0 | /k | 7 | 7
        set /k 7 | set /k 7; undo 0 | /k | 7 | 7
        set /a 7 | rm; undo 0 | /a | 7 | 7
        rm /l/0 | insert /l/- 1; insert /l/- 2; undo 0 | /l | [2] | [2]
        set /a 7 | splice /t 1 1 xy; undo 0 | /t | {"$text":"80"} | {"$text":"80"}"#,
    );
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows);
    fleet.heal();
    for (name, cells) in &rows {
        assert_eq!(fleet.quarantined(1, name), [""; 0], "{cells:?}");
        assert_eq!(field(&fleet, name, cells[2]), counters(cells[3]), "{cells:?}");
        play(&mut fleet, 0, name, 300, "undo 0");
        fleet.wait(1);
        assert_eq!(field(&fleet, name, cells[2]), counters(cells[4]), "{cells:?}");
    }
}

#[test]
fn a_held_edit_and_its_undo_are_forced_or_discarded_together() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows(&"\ninc /m 7 | inc /m 2; undo 0".repeat(2)));
    for name in ["d0", "d1"] {
        fleet.mesh.erase_by_rewrite(0, fleet.space, name);
    }
    fleet.heal();
    assert_eq!(fleet.quarantined(1, "d0").len(), 3);
    fleet.mesh.readmit_forced(1, fleet.space, "d0");
    fleet.discard(1, "d1");
    fleet.wait(1);
    for name in ["d0", "d1"] {
        assert_eq!((field(&fleet, name, "/m"), fleet.quarantined(1, name)), (counters("#7"), vec![]));
    }
}

#[test]
fn random_appends_increments_new_keys_and_their_undos_need_no_person() {
    let mut table = String::new();
    for seed in 0..super::random::seeds(24) {
        let mut draws = Draws(seed);
        let mut script = Vec::<String>::new();
        for number in 0..20 {
            let target = draws.below(number.max(1));
            script.push(match draws.below(6) {
                0 => format!("insert /l/- {}", draws.below(3)),
                1 => format!("inc /{} 5", ["n", "m"][draws.below(2)]),
                2.. if script.get(target).is_some_and(|text| !text.starts_with("undo")) => {
                    format!("undo {target}")
                }
                _ => format!("set /k{number} 1"),
            });
        }
        table += &format!("\ninc /n 100; inc /m 100; insert /l/0 9 | {}", script.join("; "));
    }
    let rows = rows(&table);
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows);
    let away = Vec::from_iter(rows.iter().map(|(name, _)| fleet.value(1, name)));
    fleet.heal();
    for ((name, cells), away) in rows.iter().zip(away) {
        let Some(Json::Map(mut expected)) = away else { panic!("{name} is absent") };
        for key in ["n", "m", "l"] {
            match expected.entry(key.to_owned()).or_insert(Json::Counter(0)) {
                Json::Counter(count) => *count += 100,
                Json::List(items) => items.insert(0, Json::Unsigned(9)),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(
            (fleet.shown(name), fleet.quarantined(1, name)),
            (Json::Map(expected).to_text(), vec![]),
            "{cells:?}"
        );
    }
}

#[test]
fn a_reissue_that_becomes_overdue_again_needs_no_person() {
    let mut fleet = Fleet::with_keepers(3, &[0]);
    diverge(&mut fleet, "doc", ["set /hub 1", "inc /n 1; insert /l/- 1"]);
    // Node 2 carries the baseline from the keeper to node 1.
    for (cut, peer) in [(1, 0), (0, 1)] {
        fleet.mesh.heal();
        fleet.mesh.partition(&[cut], &[peer, 2]);
        fleet.mesh.connect(peer, 2);
        fleet.wait(10);
    }
    assert!(fleet.value(2, "doc").unwrap().to_text().contains(&counters("#11")));
    fleet.run(0, "doc", "inc /n 3");
    fleet.wait_for_prune();
    assert!(fleet.value(0, "doc").unwrap().to_text().contains(&counters("#13")));
    fleet.heal();
    assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(1, "doc")), (counters("#14"), vec![]));
}

#[test]
fn decisions_last_through_restarts_restores_and_prunes() {
    for (decision, listed) in [("hold", 1), ("discard", 0), ("dismiss", 0)] {
        let mut fleet = Fleet::with_keepers(2, &[0]);
        diverge(&mut fleet, "doc", ["set /off 10", r#"set /off "ninety""#]);
        fleet.stop_pruning();
        let away = fleet.mesh.nodes[1].backup();
        if decision == "dismiss" {
            // The dismissal then names another set of edits than the backup has.
            fleet.run(1, "doc", "set /off 80");
        }
        fleet.heal();
        let returned = fleet.mesh.nodes[1].backup();
        let incident = fleet.mesh.recovery(0, fleet.space).incidents[0].id;
        match decision {
            "discard" => fleet.discard(1, "doc"),
            "dismiss" => {
                _ = fleet.mesh.administer(0, fleet.space, |planner| planner.dismiss([incident])).unwrap()
            }
            _ => {}
        }
        fleet.run(0, "doc", "rm /off");
        for _before_and_after_a_prune in 0..2 {
            for backup in [None, Some(&away), Some(&returned)] {
                match backup {
                    Some(backup) => fleet.mesh.restore(1, fleet.space, backup),
                    None => fleet.mesh.restart(1),
                }
                fleet.heal();
                assert_eq!(fleet.quarantined(1, "doc").len(), listed, "{decision}");
                assert!(!crate::retention::holds(&fleet.mesh, 0, "ninety"), "{decision}");
            }
            fleet.mesh.set_retention(fleet.space, [20, 40], &[0]);
            fleet.wait_for_prune();
        }
    }
}

#[test]
fn a_discard_during_another_absence_lasts_and_revives_no_document() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", ["set /a 3", "set /a 2"]);
    let backup = fleet.mesh.nodes[1].backup();
    fleet.heal();
    fleet.split();
    fleet.run(0, "doc", "rm");
    fleet.discard(1, "doc");
    fleet.wait_for_prune();
    for _ in 0..2 {
        fleet.heal();
        assert_eq!((fleet.shown("doc").as_str(), fleet.quarantined(1, "doc")), ("none", vec![]));
        assert_eq!(fleet.mesh.recovery(1, fleet.space).incidents, []);
        fleet.mesh.restore(1, fleet.space, &backup);
    }
}

#[test]
fn a_resolution_is_written_again_unless_the_conflict_has_changed() {
    for (on_keeper, open) in [("set /hub 1", 0), ("splice /t 0 0 !", 1)] {
        let mut fleet = Fleet::with_keepers(2, &[0]);
        play(&mut fleet, 0, "doc", 0, START);
        fleet.split();
        fleet.run(0, "doc", r#"set /t {"$text":"81"}"#);
        fleet.run(1, "doc", r#"set /t {"$text":"90"}"#);
        fleet.heal();
        fleet.split();
        fleet.run(0, "doc", on_keeper);
        fleet.run(1, "doc", "resolve /t");
        fleet.wait_for_prune();
        fleet.heal();
        let found = [fleet.document(0, "doc").conflicts().unwrap().len(), fleet.quarantined(1, "doc").len()];
        assert_eq!(found, [open; 2], "{on_keeper}");
    }
}

#[test]
fn a_forced_edit_removes_no_later_addition_of_its_host() {
    let rows = rows(
        r#"
        set /k [1] | set /k [2]; insert /k/- 3 | [2,3]
        set /k [1] | set /k [2]; insert /k/- 3; set /k [4]; set /k [5]; set /k [4] | [4]
        set /k {"l":[1]} | set /k {"l":[2]}; insert /k/l/- 3 | {"l":[2,3]}
        set /k #1 | set /k #20; inc /k 3 | #23"#,
    );
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows);
    fleet.heal();
    for (name, cells) in &rows {
        fleet.mesh.readmit_forced(1, fleet.space, name);
        fleet.wait(1);
        assert_eq!(field(&fleet, name, "/k"), counters(cells[2]), "{cells:?}");
    }
}

#[test]
fn an_undo_that_the_keeper_has_made_too_counts_once() {
    // The shared edits, the keeper's, those of node 1, a field, its value, and the number of held edits.
    let rows = rows(
        r#"
        inc /n 2 | undo 0; inc /n 7 | undo 0; inc /n 1 | /n | #18 | 0
        rm /l/0 | undo 0 | undo 0 | /l | [{"id":1}] | 0
        inc /new 2 | undo 0; inc /new 7 | undo 0 | /new | #7 | 0
        inc /n 2; inc /n 2 | undo 0 | undo 1 | /n | #12 | 1"#,
    );
    let mut fleet = Fleet::with_keepers(2, &[0]);
    for (name, cells) in &rows {
        play(&mut fleet, 0, name, 100, START);
        play(&mut fleet, 0, name, 0, cells[0]);
    }
    fleet.split();
    for (name, cells) in &rows {
        play(&mut fleet, 0, name, 200, cells[1]);
        play(&mut fleet, 1, name, 300, cells[2]);
    }
    fleet.wait_for_prune();
    fleet.stop_pruning();
    fleet.heal();
    for (name, cells) in &rows {
        let found = [field(&fleet, name, cells[3]), fleet.quarantined(1, name).len().to_string()];
        assert_eq!(found, [cells[4], cells[5]].map(counters), "{cells:?}");
    }
}

#[test]
fn a_held_edit_that_was_erased_does_not_return_from_a_backup() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    write_apart(&mut fleet, &rows("\nset /a 3 | set /a 2"));
    let backup = fleet.mesh.nodes[1].backup();
    fleet.heal();
    assert_eq!(fleet.quarantined(1, "d0").len(), 1);
    fleet.mesh.erase_by_rewrite(0, fleet.space, "d0");
    fleet.heal();
    fleet.mesh.restore(1, fleet.space, &backup);
    fleet.heal();
    assert_eq!(fleet.quarantined(1, "d0"), [""; 0]);
}

#[test]
fn a_forced_undo_of_a_first_increment_subtracts_nothing_from_a_removed_counter() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    play(&mut fleet, 0, "doc", 0, "set /a 1; inc /n 2");
    fleet.split();
    play(&mut fleet, 0, "doc", 2, "rm /n");
    play(&mut fleet, 1, "doc", 3, "undo 1");
    fleet.wait_for_prune();
    fleet.stop_pruning();
    fleet.heal();
    fleet.mesh.readmit_forced(1, fleet.space, "doc");
    fleet.wait(1);
    assert_eq!(fleet.value(0, "doc").unwrap().to_text(), r#"{"a":1}"#);
    assert_eq!(fleet.quarantined(1, "doc"), [""; 0]);
}
