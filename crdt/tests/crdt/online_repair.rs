//! Online store repair: any damaged row is repaired during concurrent writes, without causing a fork.

use std::cell::RefCell;

use starling_crdt::admin::verify::{Aside, Damage, Report, Running, repair_running};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::replica::{LocalRequest, Refusal, Reply};
use starling_crdt::store::tables::{DeltaRecord, FrontierRecord, delta_key, record, space_record};
use starling_crdt::store::{StoreError, Table};
use starling_testkit::harm::{busy, check, plant, rows, seconds};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

/// The result of a repair: its report and the rows that were set aside.
struct Repair {
    report: Report,
    aside: Vec<Aside>,
}

/// Repairs node 1 while it runs. `meanwhile` is called before each repair request.
fn repair(mesh: &mut Mesh, space: SpaceId, meanwhile: &dyn Fn(&mut Mesh, usize)) -> Repair {
    let store = mesh.nodes[1].replica.store_reader();
    let asked = RefCell::new(0);
    let aside = RefCell::new(Vec::new());
    let mesh = RefCell::new(mesh);
    let report = repair_running(
        &[space],
        Running {
            snapshot: &|| store.snapshot(),
            keep: &mut |rows: &[Aside]| {
                for row in rows {
                    let held = store.value(row.table, &row.key)?;
                    assert_eq!(held.as_ref(), Some(&row.value), "it left the store before it was kept");
                }
                aside.borrow_mut().extend_from_slice(rows);
                Ok(())
            },
            repairer: &mut |damage, kept| {
                let mut mesh = mesh.borrow_mut();
                *asked.borrow_mut() += 1;
                meanwhile(&mut mesh, *asked.borrow());
                match mesh.request(1, LocalRequest::Repair { damage, kept }) {
                    Ok(Reply::Repaired(repaired)) => Ok(*repaired),
                    Err(Refusal::Store(error)) => Err(error),
                    other => panic!("{other:?}"),
                }
            },
        },
    );
    Repair { report: report.unwrap(), aside: aside.into_inner() }
}

fn nothing(_: &mut Mesh, _: usize) {}

/// Writes of all nodes between any two steps of the repair.
fn writes(space: SpaceId) -> impl Fn(&mut Mesh, usize) {
    move |mesh, round| {
        for index in 0..3 {
            mesh.put(index, space, &format!("d/{}", round % 7), &format!("{{\"meanwhile\": {round}}}"));
        }
        mesh.run(std::time::Duration::from_millis(3));
    }
}

/// Asserts that node 1 verifies and converges, also after a restart, and that no node has forked.
fn assert_healed(mesh: &mut Mesh, space: SpaceId, what: &str) {
    mesh.run(seconds(120));
    mesh.put(1, space, "d/1", r#"{"written": "after"}"#);
    mesh.run(seconds(60));
    for restarted in [false, true] {
        mesh.assert_converged(space);
        let report = check(mesh, 1);
        assert!(report.is_sound(), "{what}, restarted: {restarted}: {:?}", report.findings);
        for (index, node) in mesh.nodes.iter().enumerate() {
            assert!(rows(node.store(), Table::Forks).is_empty(), "{what}: node {index}");
        }
        if !restarted {
            mesh.restart(1);
            mesh.connect_all();
            mesh.run(seconds(60));
        }
    }
}

#[test]
fn every_harmed_row_of_a_running_node_is_put_right_while_everybody_writes() {
    let tables = [
        Table::Meta,
        Table::Spaces,
        Table::Statements,
        Table::Incarnations,
        Table::Deltas,
        Table::Frontiers,
        Table::Documents,
        Table::Changed,
        Table::Peers,
        Table::Sightings,
    ];
    for table in tables {
        for harm in [Some(vec![0xff; 9]), None] {
            let (mut mesh, space) = busy(20);
            let mut found = rows(mesh.nodes[1].store(), table);
            // The other rows of this table are optional hints.
            found.retain(|(key, _)| table != Table::Meta || key == starling_crdt::store::tables::META_KEY);
            // The concurrent writes would rewrite these rows before the repair examines them.
            let is_rewritten = |key: &[u8]| key.ends_with(b"d/1") || key.ends_with(b"d/2");
            found.retain(|(key, _)| table != Table::Changed || !is_rewritten(key));
            let what = format!("{table:?} {harm:?}");
            let at = found.len().checked_sub(1).unwrap_or_else(|| panic!("{what}: no row")) / 2;
            // The change feed's values are unused; only its keys matter.
            let harmless = harm.is_some() && table == Table::Changed;
            let forgotten = harm.is_none() && matches!(table, Table::Peers | Table::Sightings);
            plant(&mut mesh, 1, table, found[at].0.clone(), harm);
            let is_sound = check(&mesh, 1).is_sound();
            assert_eq!(is_sound, harmless || forgotten, "{what}");
            let Repair { report, .. } = repair(&mut mesh, space, &writes(space));
            // The next commit rewrites the counters.
            let is_gone = harmless || forgotten || table == Table::Meta;
            assert!(is_gone || report.wrong > 0, "{what}: {report:?}");
            assert!(report.findings.iter().all(|finding| finding.mendable), "{what}: {:?}", report.findings);
            assert_healed(&mut mesh, space, &what);
        }
    }
}

#[test]
fn rows_still_in_memory_are_rewritten_without_loss() {
    for table in [Table::Spaces, Table::Statements, Table::Incarnations] {
        let (mut mesh, space) = busy(21);
        // The incarnation for this write will exist only in the node's memory.
        mesh.partition(&[1], &[0, 2]);
        mesh.put(1, space, "alone", r#"{"a": 1}"#);
        let before = mesh.contents(1, space);
        for (key, _) in rows(mesh.nodes[1].store(), table) {
            plant(&mut mesh, 1, table, key, Some(vec![0xff]));
        }
        let Repair { report, .. } = repair(&mut mesh, space, &nothing);
        assert!(report.wrong > 0 && report.lost == 0, "{table:?}: {report:?}");
        assert!(check(&mesh, 1).is_sound(), "{table:?}");
        mesh.restart(1);
        assert_eq!(mesh.contents(1, space), before, "{table:?}");
        mesh.heal();
        mesh.connect_all();
        assert_healed(&mut mesh, space, &format!("{table:?}"));
    }
}

#[test]
fn a_lost_delta_comes_back_from_another_node_at_once() {
    let (mut mesh, space) = busy(22);
    let before = mesh.contents(1, space);
    let (key, value) = rows(mesh.nodes[1].store(), Table::Deltas).swap_remove(2);
    let mut stored: DeltaRecord = record(&value, "delta record").unwrap();
    stored.signature[7] ^= 1;
    let harmed = starling_crdt::base::codec::encode(&stored);
    plant(&mut mesh, 1, Table::Deltas, key.clone(), Some(harmed.clone()));
    let Repair { report, aside } = repair(&mut mesh, space, &nothing);
    assert_eq!(aside, [Aside { table: Table::Deltas, key, value: harmed }]);
    assert!(report.lost > 0 && report.losses[0].author.is_some(), "{report:?}");
    assert_eq!(report.aside, 1);
    // Readers that had built the document no longer show the lost changes.
    assert_ne!(mesh.contents(1, space), before);
    assert!(check(&mesh, 1).is_sound());
    // Much shorter than the anti-entropy period.
    mesh.run(seconds(2));
    assert_eq!(mesh.contents(1, space), before);
    assert_healed(&mut mesh, space, "a lost delta");
}

#[test]
fn a_node_that_lost_its_own_changes_continues_as_a_new_actor() {
    let (mut mesh, space) = busy(23);
    for n in 0..4 {
        mesh.put(1, space, "own", &format!("{{\"n\": {n}}}"));
    }
    mesh.run(seconds(5));
    let shown = mesh.document(0, space, "own").unwrap();
    mesh.partition(&[1], &[0, 2]);
    let index = space_record(mesh.nodes[1].store(), space).unwrap().unwrap().index;
    let of_own = index.document_rows(&DocumentName::new("own").unwrap());
    let last = rows(mesh.nodes[1].store(), Table::Deltas);
    let (key, _) = last.into_iter().rfind(|(key, _)| key.starts_with(&of_own)).unwrap();
    let (_, seq) = delta_key(&key).unwrap();
    plant(&mut mesh, 1, Table::Deltas, key, Some(vec![1, 2, 3]));
    let Repair { report, .. } = repair(&mut mesh, space, &nothing);
    assert_eq!((report.losses[0].first, report.losses[0].last), (seq, 4));
    // The lost change's sequence number is unused in this store, but other nodes still hold it.
    mesh.set(1, space, "own", "/more", "true");
    mesh.heal();
    mesh.run(seconds(60));
    let (json, _) = mesh.document(1, space, "own").unwrap();
    assert!(json.contains("\"n\":3") && json.contains("\"more\":true"), "{json}, before {shown:?}");
    assert_healed(&mut mesh, space, "own changes");
}

#[test]
fn a_document_of_which_nothing_is_left_is_gone_until_others_give_it_back() {
    let (mut mesh, space) = busy(24);
    let before = mesh.document(1, space, "d/2");
    let index = space_record(mesh.nodes[1].store(), space).unwrap().unwrap().index;
    let of_it = index.document_rows(&DocumentName::new("d/2").unwrap());
    for (key, _) in rows(mesh.nodes[1].store(), Table::Deltas) {
        if key.starts_with(&of_it) {
            plant(&mut mesh, 1, Table::Deltas, key, Some(vec![9]));
        }
    }
    let reported = mesh.nodes[1].effects.len();
    repair(&mut mesh, space, &nothing);
    assert_eq!(mesh.document(1, space, "d/2"), None);
    let reported = &mesh.nodes[1].effects[reported..];
    assert!(reported.iter().any(|effect| effect.starts_with("Changed") && effect.contains("deleted: true")));
    mesh.run(seconds(2));
    assert_eq!(mesh.document(1, space, "d/2"), before);
    assert_healed(&mut mesh, space, "a whole document");
}

#[test]
fn a_frontier_too_low_or_too_high_is_reset_from_history() {
    for by in [-1_i64, 1] {
        let (mut mesh, space) = busy(25);
        let (key, value) = rows(mesh.nodes[1].store(), Table::Frontiers).swap_remove(1);
        let mut tip: FrontierRecord = record(&value, "frontier record").unwrap();
        tip.seq = tip.seq.checked_add_signed(by).unwrap();
        plant(&mut mesh, 1, Table::Frontiers, key.clone(), Some(starling_crdt::base::codec::encode(&tip)));
        // Restart in one case: the repair must not depend on the correct frontier still being in memory.
        if by > 0 {
            mesh.restart(1);
            mesh.connect_all();
        }
        let Repair { report, .. } = repair(&mut mesh, space, &writes(space));
        assert!(report.findings.iter().any(|finding| finding.code == "frontier"), "{report:?}");
        assert_healed(&mut mesh, space, &format!("a frontier off by {by}"));
    }
}

#[test]
fn a_sound_store_is_left_alone() {
    let (mut mesh, space) = busy(26);
    let before = rows(mesh.nodes[1].store(), Table::Meta);
    let Repair { report, aside } = repair(&mut mesh, space, &nothing);
    assert!(report.is_sound() && aside.is_empty(), "{report:?}");
    for number in 0..7 {
        let document = DocumentName::new(format!("d/{number}")).unwrap();
        let damage = Damage::Document(space, document);
        let reply = mesh.request(1, LocalRequest::Repair { damage, kept: Default::default() });
        assert!(matches!(reply, Ok(Reply::Repaired(repaired)) if *repaired == Default::default()));
    }
    assert_eq!(rows(mesh.nodes[1].store(), Table::Meta), before, "a commit of nothing");
}

#[test]
fn rows_that_are_kept_nowhere_stay_and_a_disk_that_takes_nothing_loses_nothing() {
    let (mut mesh, space) = busy(27);
    let (key, value) = rows(mesh.nodes[1].store(), Table::Deltas).swap_remove(0);
    plant(&mut mesh, 1, Table::Deltas, key.clone(), Some(vec![7]));
    let (name, _) = starling_crdt::store::tables::named_key(&key).unwrap();
    let damage = Damage::Document(space, DocumentName::new(name).unwrap());
    let ask = |mesh: &mut Mesh, kept| mesh.request(1, LocalRequest::Repair { damage: damage.clone(), kept });
    let Ok(Reply::Repaired(repaired)) = ask(&mut mesh, Default::default()) else { panic!("no reply") };
    let [row] = repaired.keep.as_slice() else { panic!("{repaired:?}") };
    assert_eq!((row.key.as_slice(), row.value.as_slice()), (key.as_slice(), [7].as_slice()));
    assert!(repaired.findings.is_empty());
    let kept = std::collections::BTreeSet::from([row.digest()]);
    let held = |mesh: &Mesh| mesh.nodes[1].store().value(Table::Deltas, &key).unwrap();
    assert_eq!(held(&mesh), Some(vec![7]));
    mesh.nodes[1].store_now(How::Loses);
    assert!(matches!(ask(&mut mesh, kept.clone()), Err(Refusal::Store(StoreError::Full))));
    assert_eq!(held(&mesh), Some(vec![7]));
    mesh.nodes[1].store_now(How::Works);
    // The row has changed since it was set aside, so it must be set aside again.
    plant(&mut mesh, 1, Table::Deltas, key.clone(), Some(vec![8]));
    assert!(
        matches!(ask(&mut mesh, kept.clone()), Ok(Reply::Repaired(repaired)) if repaired.keep.len() == 1)
    );
    plant(&mut mesh, 1, Table::Deltas, key.clone(), Some(value));
    assert!(matches!(ask(&mut mesh, kept), Ok(Reply::Repaired(repaired)) if *repaired == Default::default()));
    assert_healed(&mut mesh, space, "a full disk");
}

#[test]
fn the_last_signature_protects_every_earlier_change_on_load() {
    // The position of the damaged delta, whether its change is swapped or its signature altered, and whether it loads.
    for (position, swaps, loads) in [(0, true, false), (1, true, false), (2, false, false), (0, false, true)]
    {
        // Equal seeds give both runs the same actor, so a change of one is well formed in the other.
        let [(mut mesh, space), (twin, _)] = [0, 10].map(|first| {
            let mut mesh = Mesh::new(1, 24);
            let space = mesh.shared_space();
            for n in first..first + 3 {
                mesh.put(0, space, "d", &format!("{{\"n\": {n}}}"));
            }
            (mesh, space)
        });
        let source = if swaps { &twin } else { &mesh };
        let (key, value) = rows(source.nodes[0].store(), Table::Deltas).swap_remove(position);
        let mut stored: DeltaRecord = record(&value, "delta record").unwrap();
        stored.signature[7] ^= 1;
        plant(&mut mesh, 0, Table::Deltas, key, Some(starling_crdt::base::codec::encode(&stored)));
        assert_eq!(rows(mesh.nodes[0].store(), Table::Deltas).len(), 3);
        mesh.restart(0);
        let written = mesh.write(0, space, "d", starling_crdt::document::Edit::Remove);
        assert_eq!(written.is_ok(), loads, "{position} {swaps}: {written:?}");
        assert!(!check(&mesh, 0).is_sound());
    }
}
