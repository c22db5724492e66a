//! Pruning, expiry and erasure in a mesh of replicas.

mod erasure;
mod expiry;
mod keepers;
mod late_gossip;
mod other_keepers;
mod removals;
mod replaced_keeper;
mod rewrites;

use std::time::Duration;

use starling_crdt::base::id::{DocumentName, Hex, SpaceId};
use starling_crdt::charter::{Prefix, RetentionPolicy, Role};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{IncidentKind, LocalRequest};
use starling_crdt::store::{KeyRange, Table};
use starling_testkit::mesh::Mesh;

const PERIOD: u64 = 10;
const GRACE: u64 = 100;

fn wait(mesh: &mut Mesh, seconds: u64) {
    mesh.run(Duration::from_secs(seconds));
}

/// A fleet with a retention, in which the first `members` nodes have joined.
fn fleet(nodes: u8, members: usize, keepers: &[usize]) -> (Mesh, SpaceId) {
    form(Mesh::new(nodes, 1), members, keepers)
}

/// Like [`fleet`], below the level. A change of keepers then withdraws the prunes that it does not accept.
fn old_fleet(nodes: u8, members: usize, keepers: &[usize]) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(nodes, 1);
    (0..mesh.nodes.len()).for_each(|node| mesh.restart_as(node, "0.8.0"));
    form(mesh, members, keepers)
}

fn form(mut mesh: Mesh, members: usize, keepers: &[usize]) -> (Mesh, SpaceId) {
    let space = mesh.create_space(0);
    (1..members).for_each(|index| join(&mut mesh, space, index, 0));
    (0..members).for_each(|a| (0..a).for_each(|b| mesh.connect(a, b)));
    if !keepers.is_empty() {
        mesh.set_retention(space, [PERIOD, GRACE], keepers);
    }
    wait(&mut mesh, 3);
    (mesh, space)
}

fn join(mesh: &mut Mesh, space: SpaceId, index: usize, through: usize) {
    let ticket = Box::new(mesh.invite(0, space, Role::Writer));
    wait(mesh, 1);
    mesh.request(index, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect(index, through);
    wait(mesh, 5);
}

fn isolate(mesh: &mut Mesh, index: usize) {
    mesh.partition(&[index], &Vec::from_iter((0..mesh.nodes.len()).filter(|other| *other != index)));
}

fn name(text: &str) -> DocumentName {
    text.parse().unwrap()
}

fn remove(mesh: &mut Mesh, index: usize, space: SpaceId, name: &str) {
    mesh.write(index, space, name, Edit::Remove).unwrap();
}

fn increment(mesh: &mut Mesh, index: usize, space: SpaceId, name: &str, by: i64) {
    mesh.write(index, space, name, Edit::Increment { pointer: "/n".parse().unwrap(), by }).unwrap();
}

fn rows(mesh: &Mesh, index: usize, table: Table) -> usize {
    mesh.nodes[index].store().rows(table, KeyRange::ALL, usize::MAX).unwrap().len()
}

/// Returns true if any row of a node's store contains the text.
pub(crate) fn holds(mesh: &Mesh, index: usize, text: &str) -> bool {
    let has = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    mesh.nodes[index].backup().iter().any(|(_, key, value)| has(key) || value.is_some_and(has))
}

fn incidents(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<IncidentKind> {
    mesh.recovery(index, space).incidents.into_iter().map(|incident| incident.kind).collect()
}

/// Asserts that these nodes hold the same items, and have no warning, orphan or store fault.
#[track_caller]
fn assert_settled(mesh: &mut Mesh, nodes: &[usize], space: SpaceId) {
    for &index in nodes {
        assert_eq!(mesh.contents(index, space), mesh.contents(nodes[0], space), "node {index}");
        assert_eq!(incidents(mesh, index, space), [], "node {index}");
        assert_eq!(mesh.nodes[index].effects.iter().find(|effect| effect.contains("StoreFault")), None);
        let report = starling_crdt::admin::verify::verify(mesh.nodes[index].store(), None).unwrap();
        assert!(report.is_sound(), "node {index}: {report:?}");
    }
}

fn watch_events(mesh: &Mesh, index: usize) -> usize {
    mesh.nodes[index].effects.iter().filter(|effect| effect.starts_with("Changed")).count()
}

#[test]
fn pruning_drops_history_and_deleted_documents_and_changes_nothing_visible() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    mesh.put(1, space, "config", r#"{"password":"hunter2","n":{"$counter":0},"l":[1,2]}"#);
    mesh.put(2, space, "gone", r#"{"card":"4111"}"#);
    mesh.put(2, space, "once", r#"{"a":1}"#);
    wait(&mut mesh, 1);
    for round in 0..20 {
        mesh.set(round % 3, space, "config", "/password", &format!("\"p{round}\""));
        increment(&mut mesh, 1, space, "config", 2);
        mesh.run(Duration::from_millis(50));
    }
    // An open conflict.
    (1..3).for_each(|index| _ = mesh.set(index, space, "config", "/owner", &index.to_string()));
    remove(&mut mesh, 0, space, "gone");
    wait(&mut mesh, 1);
    let conflicts = |mesh: &Mesh, index: usize| {
        mesh.nodes[index]
            .reader
            .view(space, &name("config"), |view, _| view.document().conflicts().unwrap())
            .unwrap()
            .0
    };
    let before = mesh.contents(0, space);
    let open = conflicts(&mesh, 0);
    let events = watch_events(&mesh, 1);
    assert_eq!(open.len(), 1);

    wait(&mut mesh, 3 * PERIOD);
    for index in 0..3 {
        assert_eq!((mesh.contents(index, space), conflicts(&mesh, index)), (before.clone(), open.clone()));
        assert!(
            !holds(&mesh, index, "hunter2") && !holds(&mesh, index, "4111") && !holds(&mesh, index, "gone")
        );
        assert_eq!((rows(&mesh, index, Table::Deltas), rows(&mesh, index, Table::Documents)), (1, 2));
        assert_eq!(
            mesh.nodes[index].reader.pruned(space, &name("config")).unwrap().unwrap().heads,
            before[0].2
        );
        assert!(mesh.nodes[index].reader.feed_start(space).unwrap() > 0);
    }
    assert_eq!(watch_events(&mesh, 1), events);
    increment(&mut mesh, 2, space, "config", 1);
    mesh.put(1, space, "gone", r#"{"new":true}"#);
    wait(&mut mesh, 1);
    assert!(mesh.document(0, space, "config").unwrap().0.contains(r#""n":{"$counter":41}"#));
    mesh.assert_shown(&[0, 1, 2], space, "gone", Some(r#"{"new":true}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_store_stops_growing_under_churn_rewrites_and_restarts() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    let mut sizes = Vec::new();
    for round in 0..24 {
        for index in 0..3 {
            mesh.put(index, space, &format!("job/{round}-{index}"), "{}");
            remove(&mut mesh, index, space, &format!("job/{round}-{index}"));
            mesh.set(index, space, "status", "/round", &round.to_string());
            mesh.put(index, space, "reused", r#"{"a":1}"#);
            remove(&mut mesh, index, space, "reused");
            wait(&mut mesh, 2);
        }
        mesh.put(0, space, "reused", r#"{"a":2}"#);
        wait(&mut mesh, 1);
        mesh.restart(1 + round % 2);
        mesh.connect_all();
        if round % 12 == 11 {
            wait(&mut mesh, 4 * PERIOD);
            sizes.push(
                [Table::Deltas, Table::Frontiers, Table::Incarnations, Table::Documents]
                    .map(|table| rows(&mesh, 1, table)),
            );
        }
    }
    // A base names the actors of the values that it shows, and of its last deletion.
    assert!(sizes.iter().all(|size| matches!(size, [0, ..=4, ..=4, 2])), "{sizes:?}");
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn history_from_before_the_policy_and_a_long_history_are_pruned() {
    let (mut mesh, space) = fleet(3, 2, &[]);
    mesh.put(0, space, "gone", "{}");
    remove(&mut mesh, 0, space, "gone");
    let write = |mesh: &mut Mesh| {
        for round in 0..700 {
            increment(mesh, round / 100 % 2, space, "long", 1);
            mesh.run(Duration::from_millis(5));
        }
    };
    write(&mut mesh);
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    wait(&mut mesh, PERIOD - 2);
    // These are in flight during the prune, and make the history long again.
    write(&mut mesh);
    assert_eq!(mesh.nodes[1].reader.document(space, &name("long")).unwrap().changes, 701);
    mesh.restart(1);
    mesh.connect(0, 1);
    increment(&mut mesh, 1, space, "long", 1);
    join(&mut mesh, space, 2, 1);
    mesh.assert_shown(&[0, 1, 2], space, "long", Some(r#"{"n":{"$counter":1401}}"#));
    assert!(!holds(&mesh, 2, "gone"));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_newcomer_gets_the_baseline_from_any_member() {
    let (mut mesh, space) = fleet(3, 2, &[0]);
    (0..3).for_each(|_| increment(&mut mesh, 1, space, "stock", 1));
    wait(&mut mesh, 3 * PERIOD);
    increment(&mut mesh, 1, space, "stock", 1);
    mesh.partition(&[0], &[2]);
    join(&mut mesh, space, 2, 1);
    assert!(mesh.nodes[2].synced.contains(&space));
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(r#"{"n":{"$counter":4}}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn pruning_waits_for_an_absent_member_which_then_notices_nothing() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    increment(&mut mesh, 0, space, "stock", 1);
    mesh.put(0, space, "reused", r#"{"old":1}"#);
    remove(&mut mesh, 0, space, "reused");
    // The member confirms the mark that covers the deletion, and leaves before the cut.
    wait(&mut mesh, PERIOD + 3);
    isolate(&mut mesh, 2);
    mesh.put(2, space, "reused", r#"{"new":1}"#);
    for _ in 0..8 {
        (0..3).for_each(|index| increment(&mut mesh, index, space, "stock", 1));
        wait(&mut mesh, PERIOD);
    }
    let away = mesh.nodes[2].key;
    for index in 0..2 {
        let waiting = mesh.retention(index, space).waiting_for;
        assert_eq!(Vec::from_iter(waiting.iter().map(|(key, _)| *key)), [away]);
    }
    mesh.heal();
    wait(&mut mesh, 4 * PERIOD);
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(r#"{"n":{"$counter":25}}"#));
    mesh.assert_shown(&[0, 1, 2], space, "reused", Some(r#"{"new":1}"#));
    assert_eq!(rows(&mesh, 2, Table::Deltas), 0);
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_host_that_returns_after_the_grace_period_resurrects_nothing_and_writes_its_edits_again() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    for name in ["stock", "deleted", "edited", "quiet"] {
        mesh.put(0, space, name, r#"{"a":1,"n":{"$counter":0}}"#);
        increment(&mut mesh, 0, space, name, 1);
    }
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    for name in ["stock", "edited", "quiet"] {
        increment(&mut mesh, 2, space, name, 10);
        increment(&mut mesh, 2, space, name, 20);
    }
    mesh.put(2, space, "new", "{}");
    increment(&mut mesh, 1, space, "stock", 100);
    ["deleted", "edited"].into_iter().for_each(|name| remove(&mut mesh, 1, space, name));
    wait(&mut mesh, GRACE + 5 * PERIOD);
    assert_eq!(mesh.retention(1, space).absent, [mesh.nodes[2].key]);
    assert!(!holds(&mesh, 1, "deleted"));

    mesh.heal();
    wait(&mut mesh, 5);
    let counter = |n: u32| format!(r#"{{"a":1,"n":{{"$counter":{n}}}}}"#);
    for (name, value) in
        [("stock", Some(counter(131))), ("quiet", Some(counter(31))), ("deleted", None), ("edited", None)]
    {
        mesh.assert_shown(&[0, 1, 2], space, name, value.as_deref());
    }
    mesh.assert_shown(&[0, 1, 2], space, "new", Some("{}"));
    for index in 0..3 {
        let [IncidentKind::Overdue(holders, affected)] = &incidents(&mut mesh, index, space)[..] else {
            panic!("no warning")
        };
        assert_eq!((&holders[..], affected.changes, affected.documents), (&[mesh.nodes[2].key][..], 2, 1));
    }
    mesh.restart(2);
    mesh.connect_all();
    assert_eq!(["stock", "edited"].map(|name| mesh.quarantined(2, space, name).len()), [0, 2]);
    assert_eq!(mesh.readmit_all(2, space), 0);
    mesh.assert_shown(&[2], space, "edited", None);
    mesh.readmit_forced(2, space, "edited");
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(&counter(131)));
    mesh.assert_shown(&[0, 1, 2], space, "edited", Some(r#"{"n":{"$counter":30}}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn an_old_backup_resurrects_nothing_and_repeats_no_readmitted_edit() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    mesh.put(2, space, "deleted", "{}");
    increment(&mut mesh, 0, space, "stock", 1);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    increment(&mut mesh, 2, space, "stock", 10);
    let backup = mesh.nodes[2].backup();
    increment(&mut mesh, 0, space, "stock", 100);
    remove(&mut mesh, 0, space, "deleted");
    wait(&mut mesh, GRACE + 4 * PERIOD);
    mesh.heal();
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(r#"{"n":{"$counter":111}}"#));
    wait(&mut mesh, 4 * PERIOD);

    mesh.restore(2, space, &backup);
    mesh.connect_all();
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(r#"{"n":{"$counter":111}}"#));
    mesh.assert_shown(&[0, 1, 2], space, "deleted", None);
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_name_can_be_reused_at_any_moment_of_a_prune() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    let names = Vec::from_iter((0..150).map(|number| format!("name-{number}")));
    for name in &names {
        mesh.put(1, space, name, r#"{"old":1}"#);
        remove(&mut mesh, 1, space, name);
    }
    while mesh.retention(0, space).last_prune.is_none() {
        mesh.run(Duration::from_millis(10));
    }
    for (number, name) in names.iter().enumerate() {
        mesh.put(number % 3, space, name, r#"{"new":1}"#);
        mesh.run(Duration::from_millis(10));
        assert_eq!(mesh.document(number % 3, space, name).unwrap().0, r#"{"new":1}"#);
    }
    wait(&mut mesh, 5);
    assert_eq!(
        Vec::from_iter(mesh.contents(2, space).into_iter().map(|(_, json, _)| json)),
        [r#"{"new":1}"#; 150]
    );
    wait(&mut mesh, 3 * PERIOD);
    assert_eq!(mesh.contents(2, space).len(), 150);
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn nodes_agree_and_lose_nothing_if_two_reuse_a_name_across_a_prune() {
    for case in 0..8 {
        let has_base = case & 1 > 0;
        let restarts = case & 2 > 0;
        let installed = [0, 2][case / 4];
        let (mut mesh, space) = fleet(3, 3, &[0]);
        mesh.put(1, space, "doc", r#"{"old":1}"#);
        mesh.put(1, space, "doc", r#"{"old":2}"#);
        if has_base {
            wait(&mut mesh, 3 * PERIOD);
        }
        remove(&mut mesh, 1, space, "doc");
        let before = mesh.retention(0, space).last_prune;
        while mesh.retention(0, space).last_prune == before {
            mesh.run(Duration::from_millis(1));
        }
        // Node 1 builds on the deletion. The other writer has installed the prune, and so starts afresh.
        isolate(&mut mesh, 1);
        wait(&mut mesh, 3);
        mesh.put(installed, space, "doc", r#"{"fresh":1}"#);
        wait(&mut mesh, 1);
        mesh.put(1, space, "doc", r#"{"fresh":2,"revived":1}"#);
        wait(&mut mesh, 1);
        if restarts {
            mesh.restart(0);
        }
        mesh.heal();
        mesh.connect_all();
        wait(&mut mesh, 3);
        let waiting = [0, 1, 2].map(|node| mesh.quarantined(node, space, "doc").len());
        if has_base {
            // The put is written again as a concurrent creation.
            let listed = mesh.nodes[0]
                .reader
                .view(space, &"doc".parse().unwrap(), |view, _| view.document().conflicts());
            assert_eq!((waiting, listed.unwrap().0.unwrap().len()), ([0; 3], 1), "case {case}");
        } else {
            mesh.assert_shown(&[0, 1, 2], space, "doc", Some(r#"{"fresh":1}"#));
            assert_eq!(waiting, [0, 1, 0], "case {case}");
            assert!(matches!(incidents(&mut mesh, 0, space)[..], [IncidentKind::Overdue(..)]), "case {case}");
            mesh.readmit_forced(1, space, "doc");
            wait(&mut mesh, 1);
        }
        mesh.assert_shown(&[0, 1, 2], space, "doc", Some(r#"{"fresh":2,"revived":1}"#));
        wait(&mut mesh, 4 * PERIOD);
        assert_settled(&mut mesh, &[0, 1, 2], space);
        let last = mesh.retention(0, space).last_prune;
        wait(&mut mesh, 4 * PERIOD);
        assert_eq!(mesh.retention(0, space).last_prune, last, "case {case}");
    }
}

#[test]
fn documents_expire_by_the_keepers_running_time_and_the_longest_prefix() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    let rules = [("sales/", 20), ("sales/kept/", 1_000)]
        .map(|(prefix, age)| (Prefix::new(prefix).unwrap(), Duration::from_secs(age)));
    let policy = RetentionPolicy::new(
        Duration::from_secs(PERIOD),
        Duration::from_secs(GRACE),
        vec![mesh.nodes[0].key],
        rules.into(),
    );
    mesh.administer(0, space, |planner| planner.retention(policy.unwrap())).unwrap();
    for name in ["sales/old", "sales/busy", "sales/kept/1", "other"] {
        mesh.put(1, space, name, "{}");
    }
    wait(&mut mesh, 15);
    mesh.write(1, space, "sales/busy", Edit::Put { value: Json::parse(r#"{"a":1}"#).unwrap(), base: None })
        .unwrap();
    wait(&mut mesh, 4);
    let names = |mesh: &Mesh| Vec::from_iter(mesh.contents(1, space).into_iter().map(|(name, ..)| name));
    assert_eq!(names(&mesh).len(), 4);
    // The keeper allows for a renewal that was not recorded.
    wait(&mut mesh, 6);
    assert_eq!(names(&mesh), ["other", "sales/busy", "sales/kept/1"]);
    wait(&mut mesh, 16);
    assert_eq!(names(&mesh), ["other", "sales/kept/1"]);
}

#[test]
fn a_damaged_base_is_fetched_again_after_a_repair() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    mesh.put(0, space, "config", r#"{"a":1}"#);
    mesh.set(0, space, "config", "/b", r#""marker""#);
    wait(&mut mesh, 3 * PERIOD);
    let backup = mesh.nodes[1].backup();
    let is_base = |value: &[u8]| value.windows(6).any(|part| part == b"marker");
    let (table, key, _) = backup
        .iter()
        .find(|(_, key, value)| !key.starts_with(b"cache/") && value.is_some_and(is_base))
        .unwrap();
    mesh.nodes[1].damage(table, key.to_vec());

    let mut repairs = starling_crdt::store::WriteBatch::default();
    let mut repairer = |wrong: &mut starling_crdt::admin::verify::Fault| {
        repairs.absorb(&wrong.repair.batch);
        Ok(())
    };
    let report = starling_crdt::admin::verify::verify(mesh.nodes[1].store(), Some(&mut repairer)).unwrap();
    assert_eq!(report.findings[0].code, "base");
    mesh.nodes[1].commit(&repairs);
    mesh.restart(1);
    mesh.connect_all();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1], space, "config", Some(r#"{"a":1,"b":"marker"}"#));
}

#[test]
fn pruned_documents_return_after_a_repair_by_an_older_release() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    (0..4).for_each(|number| increment(&mut mesh, 0, space, ["a", "b"][number % 2], 1));
    wait(&mut mesh, 3 * PERIOD);
    increment(&mut mesh, 0, space, "b", 1);
    wait(&mut mesh, 1);
    let backup = mesh.nodes[1].backup();
    let is_removed =
        |table| [Table::Frontiers, Table::Documents, Table::Changed, Table::Deltas].contains(&table);
    for (table, key, _) in backup.iter().filter(|(table, ..)| is_removed(*table)) {
        let mut removal = starling_crdt::store::WriteBatch::default();
        removal.remove(table, key.to_vec());
        mesh.nodes[1].commit(&removal);
    }
    assert!(!starling_crdt::admin::verify::verify(mesh.nodes[1].store(), None).unwrap().is_sound());
    mesh.restart(1);
    wait(&mut mesh, 1);
    mesh.assert_shown(&[1], space, "a", Some(r#"{"n":{"$counter":2}}"#));
    mesh.connect_all();
    wait(&mut mesh, 3);
    assert_settled(&mut mesh, &[0, 1], space);
}

/// Later releases must read these formats. `STARLING_TEST_RECORD=1` writes the fixture, for a new format only.
#[test]
fn a_store_with_a_baseline_an_erasure_and_an_overdue_edit_opens_and_serves_a_newcomer() {
    const VALUE: &str =
        r#"{"b":{"$bytes":"AAE="},"l":[1.5,{"id":null},true],"n":{"$counter":3},"t":{"$text":"ab"},"w":1}"#;
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pruned_store.txt");
    let (mut mesh, space) = fleet(2, 1, &[]);
    if std::env::var_os("STARLING_TEST_RECORD").is_some() {
        let (mut mesh, space) = fleet(3, 1, &[0]);
        join(&mut mesh, space, 2, 0);
        ["kept", "deleted", "erased"]
            .into_iter()
            .for_each(|name| _ = mesh.put(0, space, name, &VALUE.replace('3', "1")));
        wait(&mut mesh, 1);
        increment(&mut mesh, 2, space, "kept", 2);
        (0..2).for_each(|side| _ = mesh.set(2 * side, space, "kept", "/w", &side.to_string()));
        remove(&mut mesh, 0, space, "deleted");
        wait(&mut mesh, 3 * PERIOD);
        increment(&mut mesh, 2, space, "erased", 5);
        let erased = starling_crdt::admin::Erased::Document(name("erased"));
        let key = mesh.nodes[0].key;
        let record = mesh.nodes[0].reader.space(space).unwrap();
        let planner =
            starling_crdt::admin::Planner::new(mesh.nodes[0].store(), &record, key, mesh.clock().wall)
                .unwrap();
        let drafts = planner.erase_by_rewrite(&erased, key).unwrap().drafts;
        wait(&mut mesh, 1);
        mesh.request(0, starling_crdt::replica::LocalRequest::Issue { space, drafts }).unwrap();
        wait(&mut mesh, 5);
        save_store(&mesh, path);
    }
    load_store(&mut mesh, path);
    assert!(mesh.nodes[0].reader.pruned(space, &name("kept")).unwrap().is_some());
    assert_eq!(mesh.readmit_all(0, space), 1);
    join(&mut mesh, space, 1, 0);
    let (kept, _) = mesh.document(1, space, "kept").unwrap();
    assert_eq!(kept.replace(r#""w":0"#, r#""w":1"#), VALUE);
    mesh.assert_shown(&[0, 1], space, "erased", Some(&VALUE.replace('3', "6")));
    mesh.assert_shown(&[0, 1], space, "deleted", None);
}

/// Writes the first node's rows to a fixture.
pub(crate) fn save_store(mesh: &Mesh, path: &str) {
    let rows = mesh.nodes[0].backup();
    let lines = rows
        .iter()
        .map(|(table, key, value)| format!("{} {} {}\n", table.name(), Hex(key), Hex(value.unwrap())));
    std::fs::write(path, String::from_iter(lines)).unwrap();
}

/// Restarts the first node with the rows of a fixture.
pub(crate) fn load_store(mesh: &mut Mesh, path: &str) {
    let bytes = |hex: &str| {
        Vec::from_iter((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()))
    };
    let mut rows = starling_crdt::store::WriteBatch::default();
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let [table, key, value] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        rows.put(
            Table::ALL.into_iter().find(|known| known.name() == table).unwrap(),
            bytes(key),
            bytes(value),
        );
    }
    mesh.nodes[0].forget();
    mesh.nodes[0].commit(&rows);
    mesh.restart(0);
}
