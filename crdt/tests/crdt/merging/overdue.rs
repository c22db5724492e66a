//! Overdue edits: who writes them again, and what a person can do with the rest. Node 0 is the keeper.

use starling_crdt::document::{Annotation, Json};
use starling_crdt::replica::LocalRequest;
use starling_crdt::view::ChangeFilter;
use starling_crdt::view::preview_readmission;
use starling_testkit::draws::Draws;

use super::command;
use super::fleet::Fleet;
use super::undo::counters;

pub(super) const START: &str = r#"put {"a":"secret","l":[{"id":1}],"n":#10,"t":{"$text":"80"}}"#;

/// Node 1 writes the second list of commands while the keeper writes the first and prunes.
pub(super) fn diverge(fleet: &mut Fleet, name: &str, sides: [&str; 2]) {
    fleet.run(0, name, &counters(START));
    fleet.split();
    (0..2)
        .for_each(|node| counters(sides[node]).split("; ").for_each(|text| _ = fleet.run(node, name, text)));
    fleet.wait_for_prune();
}

pub(super) fn random_command(draws: &mut Draws) -> String {
    let [x, y] = [draws.below(3), draws.below(3)];
    let texts = counters(&format!(
        r#"inc /n {x}; set /n #{x}; rm /n; set /a {x}; rm /a;
        set /a {{"l":[{x}]}}; insert /a/l/- {y}; rm /l/{x}; insert /l/{x} {y}; insert /l/- {{"id":{x},"c":#0}};
        inc /l/{x}/c 1; set /l/{x} {y}; set /l [{x},{{"id":{y}}},{y}]; splice /t {x} {y} a b; set /t {{"$text":"{x} a {y}"}}"#
    ));
    let texts = Vec::from_iter(texts.split(';'));
    texts[draws.below(texts.len())].trim().to_owned()
}

pub(super) fn field(fleet: &Fleet, name: &str, pointer: &str) -> String {
    fleet.shown(name);
    fleet.document(0, name).read(Some(&super::pointer(pointer)), None).unwrap().to_text()
}

#[test]
fn a_clashing_edit_shows_both_values_and_can_be_forced_as_previewed() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    let rows = r#"
        set /a 3 | set /a 2 | set /a to 2, but /a is now 3 | /a | 2
        set /a 3; set /a "secret" | set /a 2 | but /a is now "secret" | /a | 2
        set /n #5; inc /n 1 | set /n #7; inc /n 2 | set /n to #7, but /n is now #8 | /n | #10
        set /t {"$text":"81"} | set /t {"$text":"90"} | insert "90" into /t, but /t is now {"$text":"81"} | /t | {"$text":"90"}
        set /l/0/b 1 | rm /l/0 | remove at /l/0, but /l/0 is now {"b":1,"id":1} | /l | []
        set /a 3 | rm; inc /n 2 | delete the document, but the document is now {"a":3 | | {"n":#2}
        rm | inc /n 2; insert /l/- 5 | add 2 to /n, but the document is now deleted | | {"l":[5],"n":#2}
        rm; inc /n 1 | inc /n 2 | add 2 to /n, but the document is now {"n":#1} | | {"n":#3}"#;
    for (rank, row) in counters(rows).lines().skip(1).enumerate() {
        let name = format!("d{rank}");
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        diverge(&mut fleet, &name, [cells[0], cells[1]]);
        fleet.heal();
        let listed = fleet.quarantined(1, &name).concat();
        assert!(listed.contains(cells[2]), "{row}: {listed}");
        let reader = &fleet.mesh.nodes[1].reader;
        let document = name.parse().unwrap();
        let hidden = reader.hidden(fleet.space, &document, |_| true).unwrap();
        let [plain, forced] = [false, true]
            .map(|force| preview_readmission(reader, (fleet.space, &document), &hidden, force).unwrap());
        assert_eq!(
            (plain.remaining.len(), &plain.values[1]),
            (hidden.len(), &fleet.value(1, &name)),
            "{row}"
        );
        fleet
            .mesh
            .request(
                1,
                LocalRequest::ReadmitForced { space: fleet.space, document, changes: plain.remaining },
            )
            .unwrap();
        fleet.wait(1);
        assert_eq!(
            (field(&fleet, &name, cells[3]).as_str(), fleet.quarantined(1, &name)),
            (cells[4], vec![]),
            "{row}"
        );
        assert_eq!(forced.values[1], fleet.value(1, &name), "{row}");
    }
}

#[test]
fn a_saved_edit_holds_no_earlier_value_and_a_dismissal_discards_it() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", ["rm", r#"set /a "mine""#]);
    fleet.heal();
    let holds = |fleet: &Fleet| ["secret", "mine"].map(|text| crate::retention::holds(&fleet.mesh, 1, text));
    assert_eq!(holds(&fleet), [false, true]);
    let incidents = fleet.mesh.recovery(0, fleet.space).incidents;
    fleet
        .mesh
        .administer(0, fleet.space, |planner| planner.dismiss(incidents.iter().map(|incident| incident.id)))
        .unwrap();
    fleet.wait(5);
    assert_eq!((holds(&fleet), fleet.quarantined(1, "doc")), ([false, false], vec![]));
}

#[test]
fn edits_wait_until_their_node_is_current_and_keep_their_unit() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", ["inc /n 3", "inc /n 1; set /n #0; inc /n 1; set /n #0"]);
    fleet.write(1, "doc", command("inc /n 50"), Annotation::default().with_unit("u000000000001").unwrap());
    fleet.postpone_overdue_edits();
    fleet.heal();
    assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(1, "doc").len()), (counters("#13"), 5));
    fleet.mesh.set_retention(fleet.space, [10_000, 10_000], &[0]);
    fleet.restart();
    fleet.heal();
    fleet.wait(300);
    assert_eq!(field(&fleet, "doc", "/n"), counters("#53"));
    let mut filter = ChangeFilter::default();
    filter.unit = Some("u000000000001".to_owned());
    fleet.undo(0, "doc", &filter, "u000000000002");
    fleet.wait(1);
    assert_eq!(field(&fleet, "doc", "/n"), counters("#3"));
}

#[test]
fn edits_that_two_holders_write_again_while_apart_count_once() {
    let mut fleet = Fleet::with_keepers(4, &[0]);
    diverge(
        &mut fleet,
        "doc",
        ["inc /n 3", "inc /n 1; inc /m 2; insert /l/- 7; insert /l/- 7; splice /t 2 0 !!; splice /t 2 1 ?"],
    );
    fleet.mesh.heal();
    fleet.mesh.partition(&[0], &[1, 2, 3]);
    (2..4).for_each(|node| fleet.mesh.connect(1, node));
    fleet.wait(5);
    fleet.mesh.heal();
    fleet.mesh.partition(&[1], &[0, 2, 3]);
    (2..4).for_each(|node| fleet.mesh.connect(0, node));
    fleet.wait(10);
    fleet.split();
    (2..4).for_each(|node| {
        assert_eq!(fleet.mesh.readmit_all(node, fleet.space), 6, "only its author writes by itself")
    });
    for _ in 0..2 {
        fleet.heal();
        assert_eq!(
            fleet.shown("doc"),
            counters(r#"{"a":"secret","l":[{"id":1},7,7],"m":#2,"n":#14,"t":{"$text":"80?!"}}"#)
        );
        assert_eq!(fleet.mesh.recovery(0, fleet.space).incidents, []);
        fleet.wait_for_prune();
    }
}

#[test]
fn a_member_does_not_list_an_edit_that_its_author_has_written_again() {
    for author_returns_first in [false, true] {
        let mut fleet = Fleet::with_keepers(3, &[0]);
        diverge(&mut fleet, "doc", ["inc /n 3", "inc /n 1"]);
        fleet.stop_pruning();
        for (one, other) in [(1, 2), (0, if author_returns_first { 1 } else { 2 })] {
            fleet.mesh.cut.remove(&(one, other));
            fleet.mesh.connect(one, other);
            fleet.wait(10);
            fleet.split();
        }
        fleet.heal();
        assert_eq!(field(&fleet, "doc", "/n"), counters("#14"));
        assert_eq!(fleet.quarantined(2, "doc"), [""; 0]);
    }
}

#[test]
fn alternating_edits_of_two_hosts_return_without_a_pause_and_despite_an_early_dismissal() {
    let mut fleet = Fleet::with_keepers(3, &[0]);
    fleet.run(0, "doc", &counters(START));
    fleet.wait(1);
    fleet.mesh.partition(&[0], &[1, 2]);
    fleet.run(0, "doc", "inc /n 1");
    for turn in 1..=20 {
        fleet.run(1 + turn % 2, "doc", &format!("set /a {turn}"));
        fleet.wait(1);
    }
    fleet.wait_for_prune();
    fleet.mesh.heal();
    fleet.mesh.connect_all();
    while fleet.quarantined(2, "doc").is_empty() {
        fleet.mesh.run_to_next_step();
    }
    let ids =
        Vec::from_iter(fleet.mesh.recovery(2, fleet.space).incidents.iter().map(|incident| incident.id));
    assert!(!ids.is_empty());
    fleet.mesh.administer(0, fleet.space, |planner| planner.dismiss(ids)).unwrap();
    fleet.wait(8);
    assert_eq!(field(&fleet, "doc", "/a"), "20");
}

#[test]
fn a_readmission_that_becomes_overdue_is_dropped_if_another_was_pruned() {
    let mut fleet = Fleet::with_keepers(4, &[0]);
    diverge(&mut fleet, "doc", ["inc /n 3", "inc /n 1"]);
    for (cut, hub) in [(0, 1), (1, 0)] {
        fleet.mesh.heal();
        fleet.mesh.partition(&[cut], &[hub, 2, 3]);
        (2..4).for_each(|node| fleet.mesh.connect(hub, node));
        fleet.wait(10);
    }
    fleet.mesh.partition(&[3], &[0, 2]);
    (2..4).for_each(|node| assert_eq!(fleet.mesh.readmit_all(node, fleet.space), 1));
    fleet.wait_for_prune();
    fleet.heal();
    assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(3, "doc")), (counters("#14"), vec![]));
}

#[test]
fn an_overdue_undo_is_not_added_to_the_same_undo_that_was_pruned() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    fleet.run(0, "doc", &counters(START));
    let mut filter = ChangeFilter::default();
    filter.hashes.push(fleet.run(0, "doc", "inc /n -1").to_string());
    fleet.split();
    (0..2).for_each(|node| _ = fleet.undo(node, "doc", &filter, "u000000000001"));
    fleet.run(0, "doc", "inc /n 5");
    fleet.wait_for_prune();
    fleet.heal();
    assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(1, "doc").len()), (counters("#15"), 0));
}

#[test]
fn an_erased_edit_does_not_return_from_a_backup_of_its_original() {
    for is_pruned in [false, true] {
        let mut fleet = Fleet::with_keepers(2, &[0]);
        diverge(&mut fleet, "doc", ["inc /n 3", r#"inc /n 1; set /a "card""#]);
        let backup = fleet.mesh.nodes[1].backup();
        if !is_pruned {
            fleet.mesh.set_retention(fleet.space, [10_000, 10_000], &[0]);
        }
        fleet.heal();
        fleet.run(0, "doc", "set /a 0");
        fleet.wait_for_prune();
        fleet.mesh.erase_by_rewrite(0, fleet.space, "doc");
        fleet.mesh.restore(1, fleet.space, &backup);
        fleet.heal();
        assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(1, "doc")), (counters("#14"), vec![]));
        assert!(!crate::retention::holds(&fleet.mesh, 1, "card"));
    }
}

#[test]
fn edits_of_an_erased_document_wait_for_a_person() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(
        &mut fleet,
        "doc",
        ["insert /l/- 5", "inc /n 1; set /a 2; set /l/0/b 3; insert /l/- 4; splice /t 1 1 1"],
    );
    fleet.mesh.erase_by_rewrite(0, fleet.space, "doc");
    fleet.heal();
    assert_eq!(fleet.mesh.readmit_all(1, fleet.space), 5);
    fleet.wait(1);
    assert_eq!(
        fleet.shown("doc"),
        counters(r#"{"a":2,"l":[{"b":3,"id":1},4,5],"n":#11,"t":{"$text":"81"}}"#)
    );
}

#[test]
fn any_chain_of_edits_returns_whole_if_the_keeper_wrote_elsewhere() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    let mut expected = Vec::new();
    let names = Vec::from_iter((0..super::random::seeds(16)).map(|seed| format!("d{seed}")));
    names.iter().for_each(|name| _ = fleet.run(0, name, &counters(START)));
    fleet.split();
    for (name, seed) in names.iter().zip(0..) {
        let mut draws = Draws(seed);
        fleet.run(0, name, "set /hub 1");
        for _ in 0..if seed == 0 { 200 } else { 30 } {
            // An edit of a place that does not exist is refused.
            _ = fleet.mesh.write(1, fleet.space, name, command(&random_command(&mut draws)));
        }
        fleet.run(1, name, "set /hub 1");
        expected.push(fleet.value(1, name).unwrap().to_text());
    }
    fleet.wait_for_prune();
    fleet.heal();
    for (name, expected) in names.iter().zip(expected) {
        assert_eq!((fleet.shown(name), fleet.quarantined(1, name)), (expected, vec![]), "{name}");
    }
}

#[test]
fn discarding_an_edit_lets_a_person_readmit_those_that_waited_for_it() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", ["rm; inc /n 5", "rm; inc /n 2; inc /n 1"]);
    fleet.heal();
    assert!(fleet.quarantined(1, "doc").concat().ends_with("add 1 to /n, but it waits for an earlier edit"));
    let change = fleet.mesh.quarantined(1, fleet.space, "doc")[0].change;
    fleet
        .mesh
        .request(
            1,
            LocalRequest::DiscardOverdue { space: fleet.space, document: "doc".parse().unwrap(), change },
        )
        .unwrap();
    fleet.wait(10);
    assert_eq!(fleet.shown("doc"), counters(r#"{"n":#5}"#));
    fleet.mesh.readmit_all(1, fleet.space);
    fleet.wait(1);
    assert_eq!((fleet.shown("doc"), fleet.quarantined(1, "doc")), (counters(r#"{"n":#8}"#), vec![]));
}

#[test]
fn a_reset_does_not_subtract_increments_that_lost_in_rival_prunes() {
    let mut fleet = Fleet::with_keepers(3, &[0, 1]);
    fleet.mesh.use_old_keepers();
    fleet.run(0, "doc", &counters(START));
    fleet.wait(1);
    fleet.mesh.partition(&[0], &[1, 2]);
    (0..3).for_each(|value| _ = fleet.run(0, "doc", &format!("set /a {value}")));
    fleet.run(1, "doc", "inc /n 50");
    fleet.wait_for_prune();
    fleet.mesh.heal();
    fleet.mesh.partition(&[2], &[0, 1]);
    fleet.run(2, "doc", &counters("set /n #0"));
    fleet.wait_for_prune();
    fleet.heal();
    assert_eq!((field(&fleet, "doc", "/n"), fleet.quarantined(2, "doc").len()), (counters("#10"), 1));
    fleet.mesh.readmit_forced(2, fleet.space, "doc");
    fleet.wait(1);
    assert_eq!(field(&fleet, "doc", "/n"), counters("#0"));
}

#[test]
fn the_losing_side_of_rival_erasures_stays_listed_even_with_an_equal_value() {
    let mut fleet = Fleet::new(2);
    fleet.mesh.grant(0, fleet.space, 1, starling_crdt::charter::Role::Admin);
    diverge(&mut fleet, "doc", ["inc /n -1", "inc /n -1"]);
    (0..2).for_each(|node| _ = fleet.mesh.erase_by_rewrite(node, fleet.space, "doc"));
    fleet.wait(5);
    fleet.heal();
    (0..2).for_each(|node| assert_eq!(fleet.mesh.readmit_all(node, fleet.space), 0));
    let listed = [0, 1].map(|node| fleet.quarantined(node, "doc")).concat().concat();
    assert!(listed.starts_with("another erasure's") && listed.contains(&counters("#9")), "{listed}");
}

/// Concurrent insertions may come in either order.
fn unordered(value: Json) -> Json {
    match value {
        Json::Map(members) => {
            Json::Map(members.into_iter().map(|(key, value)| (key, unordered(value))).collect())
        }
        Json::Text(text) => unordered(Json::List(text.chars().map(|c| Json::String(c.into())).collect())),
        Json::List(items) => {
            let mut items = Vec::from_iter(items.into_iter().map(unordered));
            items.sort_by_key(Json::to_text);
            Json::List(items)
        }
        scalar => scalar,
    }
}

#[test]
fn random_overdue_edits_give_what_a_direct_merge_would_or_stay_listed() {
    let mut fleets = [Fleet::new(2), Fleet::with_keepers(2, &[0])];
    let mut stories = vec![Vec::new(); super::random::seeds(200) as usize];
    for fleet in &mut fleets {
        (0..stories.len()).for_each(|seed| _ = fleet.run(0, &format!("d{seed}"), &counters(START)));
        fleet.split();
        for (story, seed) in stories.iter_mut().zip(0..) {
            let mut draws = Draws(seed);
            *story = [0, 0, 0, 1, 1, 1].map(|node| (node, random_command(&mut draws))).into();
            story.retain(|(node, text)| {
                fleet.mesh.write(*node, fleet.space, &format!("d{seed}"), command(text)).is_ok()
            });
        }
        fleet.wait_for_prune();
        fleet.heal();
    }
    let [direct, pruned] = &fleets;
    let mut wrong = Vec::new();
    let mut compared = 0;
    for (story, name) in stories.iter().zip((0..).map(|seed| format!("d{seed}"))) {
        if pruned.quarantined(1, &name).is_empty() {
            compared += 1;
            let [one, other] = fleets.each_ref().map(|fleet| fleet.value(0, &name).map(unordered));
            // An element that the keeper added and removed again leaves no trace, so adding it counts as the later write.
            let is_traceless = story.iter().any(|(node, text)| *node == 0 && text.starts_with("rm /l/"))
                && direct
                    .document(0, &name)
                    .conflicts()
                    .unwrap()
                    .iter()
                    .any(|open| open.pointer.to_string() == "/l");
            wrong.extend(
                (one != other && !is_traceless).then(|| format!("{story:?} gives {}", pruned.shown(&name))),
            );
        }
    }
    assert!(
        wrong.is_empty() && compared * 3 > stories.len(),
        "{} of {compared}\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}
