//! Store verification and offline repair: an intact store passes, all injected damage is found, and a repaired store
//! converges with its peers again.

use starling_crdt::admin::verify::{Aside, Report, verify};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::charter::{Role, StatementBody, VerifiedStatement};
use starling_crdt::store::tables::{DeltaRecord, record, space_record};
use starling_crdt::store::{Row, Table};
use starling_testkit::harm::{busy, check, plant, rows, seconds};
use starling_testkit::mesh::Mesh;

/// Repairs a stopped node's store. Returns the report and the rows that were set aside.
fn repair_store(mesh: &mut Mesh, index: usize) -> (Report, Vec<Aside>) {
    let mut aside = Vec::new();
    let mut batches = Vec::new();
    let snapshot = mesh.nodes[index].store().snapshot().unwrap();
    let report = verify(
        snapshot.as_ref(),
        Some(&mut |wrong| {
            aside.append(&mut wrong.repair.aside.clone());
            batches.push(wrong.repair.batch.clone());
            Ok(())
        }),
    );
    batches.iter().for_each(|batch| mesh.nodes[index].commit(batch));
    (report.unwrap(), aside)
}

/// Repairs node 1 until it verifies, restarts it, and lets it catch up.
fn heals(mut mesh: Mesh, space: SpaceId, what: &str) {
    for _ in 0..3 {
        if check(&mesh, 1).is_sound() {
            break;
        }
        repair_store(&mut mesh, 1);
    }
    let left = check(&mesh, 1);
    assert!(left.is_sound(), "{what}: {:?}", left.findings);
    mesh.restart(1);
    mesh.connect_all();
    mesh.run(seconds(120));
    mesh.put(1, space, "d/1", r#"{"written": "after"}"#);
    mesh.run(seconds(60));
    mesh.assert_converged(space);
    let after = check(&mesh, 1);
    assert!(after.is_sound(), "{what}: {:?}", after.findings);
}

#[test]
fn stores_of_nodes_that_lived_are_sound() {
    let (mesh, _) = busy(1);
    for index in 0..3 {
        let report = check(&mesh, index);
        assert!(report.is_sound(), "{index}: {:?}", report.findings);
        assert_eq!((report.spaces, report.documents, report.lost), (1, 7, 0));
        assert_eq!(report.deltas as usize, rows(mesh.nodes[index].store(), Table::Deltas).len());
        assert!(report.changes >= 32, "{report:?}");
    }
}

#[test]
fn every_row_that_is_no_record_is_found_and_the_store_heals() {
    for table in [Table::Deltas, Table::Frontiers, Table::Documents, Table::Statements, Table::Incarnations] {
        let count = rows(busy(2).0.nodes[1].store(), table).len();
        assert!(count > 0, "{table:?}");
        for at in [0, count / 2, count - 1] {
            let (mut mesh, space) = busy(2);
            let key = rows(mesh.nodes[1].store(), table)[at].0.clone();
            plant(&mut mesh, 1, table, key, Some(vec![0xff; 9]));
            let report = check(&mesh, 1);
            assert!(
                !report.is_sound() && report.findings.iter().all(|finding| finding.mendable),
                "{table:?} {at}"
            );
            heals(mesh, space, &format!("{table:?} {at}"));
        }
    }
}

#[test]
fn every_row_that_is_gone_is_found_and_the_store_heals() {
    let of_space = [Table::Deltas, Table::Frontiers, Table::Documents, Table::Changed, Table::Incarnations];
    for table in of_space.into_iter().chain([Table::Meta]) {
        let (mut mesh, space) = busy(3);
        let mut found = rows(mesh.nodes[1].store(), table);
        // The other rows of this table are optional hints.
        found.retain(|(key, _)| table != Table::Meta || key == starling_crdt::store::tables::META_KEY);
        let key = found[found.len() / 2].0.clone();
        plant(&mut mesh, 1, table, key, None);
        assert!(!check(&mesh, 1).is_sound(), "{table:?}");
        heals(mesh, space, &format!("{table:?}"));
    }
}

#[test]
fn a_lost_statement_takes_nothing_along_that_does_not_rest_on_it() {
    let mut mesh = Mesh::new(1, 9);
    let space = mesh.create_space(0);
    mesh.invite(0, space, Role::Reader);
    mesh.put(0, space, "d", r#"{"a": 1}"#);
    let before = mesh.contents(0, space);
    let is_invite = |(_, bytes): &(Vec<u8>, Vec<u8>)| {
        matches!(VerifiedStatement::from_bytes(bytes).unwrap().body, StatementBody::Invite(_))
    };
    let (key, _) = rows(mesh.nodes[0].store(), Table::Statements).into_iter().find(is_invite).unwrap();
    plant(&mut mesh, 0, Table::Statements, key, Some(vec![0xff; 9]));
    let (report, aside) = repair_store(&mut mesh, 0);
    assert_eq!((report.wrong, report.lost, aside.len()), (1, 0, 1), "{report:?}");
    mesh.restart(0);
    assert_eq!(mesh.contents(0, space), before);
}

#[test]
fn one_bit_of_a_signed_delta_is_found_moved_aside_and_fetched_again() {
    let (mut mesh, space) = busy(4);
    let (key, value) = rows(mesh.nodes[1].store(), Table::Deltas).swap_remove(2);
    let mut stored: DeltaRecord = record(&value, "delta record").unwrap();
    let last = stored.changes.len() - 1;
    let middle = stored.changes[last].len() / 2;
    stored.changes[last][middle] ^= 1;
    let damaged = starling_crdt::base::codec::encode(&stored);
    plant(&mut mesh, 1, Table::Deltas, key.clone(), Some(damaged.clone()));
    let report = check(&mesh, 1);
    assert!(report.findings.iter().any(|finding| finding.code == "delta"), "{:?}", report.findings);
    assert!(report.lost > 0 && report.losses[0].author.is_some(), "{report:?}");
    let (_, aside) = repair_store(&mut mesh, 1);
    assert_eq!(aside, [Aside { table: Table::Deltas, key, value: damaged }]);
    heals(mesh, space, "one bit");
}

#[test]
fn own_changes_that_nobody_else_holds_are_named_as_lost_and_the_rest_lives_on() {
    let (mut mesh, space) = busy(5);
    mesh.partition(&[1], &[0, 2]);
    mesh.put(1, space, "alone", r#"{"a": 1}"#);
    mesh.put(1, space, "alone", r#"{"a": 2}"#);
    let own = mesh.nodes[1].key;
    let index = space_record(mesh.nodes[1].store(), space).unwrap().unwrap().index;
    let prefix = index.document_rows(&DocumentName::new("alone").unwrap());
    let first =
        rows(mesh.nodes[1].store(), Table::Deltas).into_iter().find(|(key, _)| key.starts_with(&prefix));
    plant(&mut mesh, 1, Table::Deltas, first.unwrap().0, Some(vec![1, 2, 3]));
    let (report, _) = repair_store(&mut mesh, 1);
    let loss = &report.losses[0];
    assert_eq!((loss.document.as_str(), loss.author, loss.first, loss.last), ("alone", Some(own), 1, 2));
    mesh.heal();
    heals(mesh, space, "lost");
}

#[test]
fn what_does_not_agree_with_history_is_rebuilt_from_it() {
    let (mut mesh, space) = busy(6);
    let before: Vec<Vec<Row>> = [Table::Frontiers, Table::Documents, Table::Changed]
        .map(|table| rows(mesh.nodes[1].store(), table))
        .into();
    for table in [Table::Frontiers, Table::Documents, Table::Changed] {
        for (key, _) in rows(mesh.nodes[1].store(), table) {
            plant(&mut mesh, 1, table, key, None);
        }
    }
    // Add a record and a change feed entry for a document that never existed.
    let index = space_record(mesh.nodes[1].store(), space).unwrap().unwrap().index;
    let (_, some) = before[1][0].clone();
    plant(&mut mesh, 1, Table::Documents, index.document("never"), Some(some));
    plant(
        &mut mesh,
        1,
        Table::Changed,
        index.changed(1, &DocumentName::new("never").unwrap()),
        Some(vec![0x80]),
    );
    let (report, _) = repair_store(&mut mesh, 1);
    assert!(report.wrong > 14 && report.lost == 0, "{report:?}");
    assert_eq!(rows(mesh.nodes[1].store(), Table::Frontiers), before[0]);
    assert_eq!(rows(mesh.nodes[1].store(), Table::Documents).len(), before[1].len());
    heals(mesh, space, "rebuilt");
}

#[test]
fn what_only_the_damaged_row_held_is_found_and_not_touched() {
    let (mut mesh, _) = busy(7);
    let (key, _) = rows(mesh.nodes[1].store(), Table::Spaces).swap_remove(0);
    plant(&mut mesh, 1, Table::Spaces, key, Some(vec![0xff]));
    let deltas = rows(mesh.nodes[1].store(), Table::Deltas);
    let (report, aside) = repair_store(&mut mesh, 1);
    let codes: Vec<_> = report.findings.iter().map(|finding| (finding.code, finding.mendable)).collect();
    assert!(codes.contains(&("space", false)) && codes.contains(&("stray", false)), "{codes:?}");
    assert_eq!((aside.len(), rows(mesh.nodes[1].store(), Table::Deltas)), (0, deltas));
}

#[test]
fn a_quarantine_that_does_not_hold_together_is_put_right() {
    let (mut mesh, space) = busy(8);
    let index = space_record(mesh.nodes[1].store(), space).unwrap().unwrap().index;
    let name = DocumentName::new("d/0").unwrap();
    let nowhere = starling_crdt::base::id::ChangeHash([7; 32]);
    plant(&mut mesh, 1, Table::Quarantine, index.quarantined(&name, nowhere), Some(vec![0xff]));
    let report = check(&mesh, 1);
    assert!(report.findings.iter().any(|finding| finding.code == "quarantine"), "{:?}", report.findings);
    heals(mesh, space, "quarantine");
}
