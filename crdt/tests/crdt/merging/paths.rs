//! Runs the tables of `docs/concepts/merging.md` after a deletion, and with one side written again.

use starling_crdt::document::{Edit, Json};
use starling_testkit::mesh::rogue::{Rogue, put};

use super::fleet::Fleet;
use super::manual::{Row, rows};
use super::{Form, Node, heal, json};

/// Each row in both directions, with the name of its document.
fn cases() -> Vec<(String, Row)> {
    let swapped = rows().into_iter().map(|mut row| {
        row.sides.reverse();
        row
    });
    rows().into_iter().chain(swapped).enumerate().map(|(rank, row)| (format!("d{rank}"), row)).collect()
}

fn start(fleet: &mut Fleet) {
    for (name, row) in cases() {
        row.start.iter().for_each(|start| _ = fleet.run(0, &name, &format!("put {start}")));
    }
    fleet.split();
}

/// Nodes 0 and 1 each write their side.
fn write_sides(fleet: &mut Fleet) {
    for (name, row) in cases() {
        (0..2).for_each(|node| row.sides[node].iter().for_each(|text| _ = fleet.run(node, &name, text)));
    }
}

fn value_after<'a>(row: &Row, commands: impl IntoIterator<Item = &'a String>) -> Option<Json> {
    let mut node = Node::new(1);
    row.start.iter().for_each(|start| node.put(&json(start)));
    commands.into_iter().for_each(|text| node.run(text));
    node.document.existing_value(None).expect("readable")
}

#[test]
fn every_row_holds_after_a_deletion() {
    let mut mismatches = Vec::new();
    for (_, row) in cases() {
        for (old, deletion) in
            row.start.iter().chain(&row.results).flat_map(|old| [(old, Form::Current), (old, Form::Early)])
        {
            // The twins have never had the document. An empty one is created by the sides themselves.
            let [deleted, twins] = [true, false].map(|existed| {
                let mut nodes = [1, 2].map(Node::new);
                if existed {
                    nodes[0].put(&json(old));
                    nodes[0].write(&Edit::Remove, None, deletion);
                    heal(&mut nodes);
                }
                for (node, side) in nodes.iter_mut().zip(&row.sides) {
                    row.start.iter().filter(|start| *start != "{}").for_each(|start| node.put(&json(start)));
                    side.iter().for_each(|text| node.run(text));
                }
                heal(&mut nodes);
                row.mismatch(&nodes[0].document, old)
            });
            mismatches.extend(deleted.filter(|deleted| Some(deleted) != twins.as_ref()));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn every_row_holds_if_a_fork_cuts_off_one_side_or_both() {
    for victims in [[1, 2], [0, 1]] {
        let mut fleet = Fleet::new(4);
        start(&mut fleet);
        let rogue = Rogue::of(&fleet.mesh.nodes[3], fleet.space, 77);
        for ((name, _), node) in cases().iter().flat_map(|case| victims.map(|node| (case, node))) {
            let branch = rogue.change(1, 1, &[], vec![put("x", node as i64)]);
            fleet.mesh.gossip(node, rogue.key(), rogue.topic(), &rogue.payload(name, &[&branch]));
        }
        write_sides(&mut fleet);
        fleet.heal();
        fleet.wait(90);
        let mismatch = |(name, row): &(String, Row)| {
            (0..3).find_map(|node| row.mismatch(&fleet.document(node, name), name))
        };
        let mismatches = Vec::from_iter(cases().iter().filter_map(mismatch));
        assert!(mismatches.is_empty(), "{victims:?}\n{}", mismatches.join("\n"));
    }
}

#[test]
fn every_row_holds_with_one_side_overdue_or_its_edit_stays_listed() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    start(&mut fleet);
    write_sides(&mut fleet);
    fleet.wait_for_prune();
    fleet.heal();
    let readmitted = fleet.mesh.readmit_all(1, fleet.space);
    fleet.wait(1);
    let mut mismatches = Vec::new();
    let mut needless = Vec::new();
    for (name, row) in cases() {
        let listed = fleet.quarantined(1, &name);
        let mismatch = row.mismatch(&fleet.document(0, &name), &fleet.shown(&name));
        // The present value stays, with those of the overdue edits that are not listed.
        let stays = || {
            let value = fleet.value(0, &name);
            let with = |text| value == value_after(&row, row.sides[0].iter().chain(text));
            with(None)
                || (listed.len() < row.sides[1].len()
                    && row.sides[1].iter().rev().any(|text| with(Some(text))))
        };
        mismatches.extend(mismatch.filter(|_| listed.is_empty() || !stays()));
        needless.extend(
            (!listed.is_empty() && row.conflicts.is_empty()).then(|| format!("{:?} {listed:?}", row.sides)),
        );
    }
    assert_eq!(mismatches, [""; 0]);
    assert!(
        needless.len() <= 26,
        "more rows without a conflict now wait for a person:\n{}",
        needless.join("\n")
    );
    assert_eq!(readmitted, 0, "the node has written all that it can by itself");
    assert_eq!(fleet.mesh.recovery(0, fleet.space).incidents.len(), 1);
}

#[test]
fn every_row_holds_after_rival_prunes_or_the_losing_side_stays_listed() {
    let mut fleet = Fleet::with_keepers(2, &[0, 1]);
    fleet.mesh.use_old_keepers();
    start(&mut fleet);
    write_sides(&mut fleet);
    fleet.wait_for_prune();
    fleet.heal();
    (0..2).for_each(|node| _ = fleet.mesh.readmit_all(node, fleet.space));
    fleet.wait(30);
    let mut mismatches = Vec::new();
    for (name, row) in cases() {
        let values = row.sides.each_ref().map(|side| value_after(&row, side));
        let listed = [0, 1].map(|node| fleet.quarantined(node, &name)).concat().concat();
        let is_listed =
            |lost: &Option<Json>| listed.contains(&lost.as_ref().map_or("delete".to_owned(), Json::to_text));
        let has_loser =
            (0..2).any(|side| fleet.value(0, &name) == values[side] && is_listed(&values[1 - side]));
        mismatches.extend(
            row.mismatch(&fleet.document(0, &name), &format!("{} {listed}", fleet.shown(&name)))
                .filter(|_| !has_loser),
        );
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
