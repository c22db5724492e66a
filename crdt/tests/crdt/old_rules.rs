//! Stores written under older validation rules. History that predates a rule stays readable, and changes that break the
//! rule are quarantined. Changes quarantined under a rule that has since been fixed are validated again.

use starling_testkit::mesh;
use std::time::Duration;

use minicbor::bytes::ByteVec;
use starling_crdt::admin::verify::verify;
use starling_crdt::base::codec::{decode, encode};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::CHANGE_TIME_SECONDS_MAX;
use starling_crdt::document::VALIDATION_VERSION;
use starling_crdt::store::tables::{
    DeltaRecord, DocumentRecord, FrontierRecord, QuarantineRecord, space_record,
};
use starling_crdt::store::{KeyRange, Table, WriteBatch};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::rogue::{Rogue, altered, poison, put};

/// Replaces the rogue's first change in a document with one whose timestamp is `time`. Updates all rows of a stopped
/// node, as a release without timestamp bounds would have stored them.
fn claim(mesh: &mut Mesh, node: usize, space: SpaceId, rogue: &Rogue, name: &str, time: i64) {
    let change = altered(rogue.actor(), 1, 1, &[], vec![put("x", 1)], |change| change.time = time);
    let document = DocumentName::new(name).unwrap();
    let store = mesh.nodes[node].store();
    let index = space_record(store, space).unwrap().unwrap().index;
    let value = |table, key: &[u8]| store.value(table, key).unwrap().unwrap();
    let mut rows = WriteBatch::default();

    let key = index.delta(&document, rogue.actor(), 1);
    let stored: DeltaRecord = decode(&value(Table::Deltas, &key), "delta").unwrap();
    let signature = rogue.delta(name, &[&change]).signature.0;
    let changes = vec![ByteVec::from(change.bytes.clone())];
    rows.put(Table::Deltas, key, encode(&DeltaRecord { changes, signature, ..stored }));

    let key = index.actor_rows(&document, rogue.actor());
    let tip: FrontierRecord = decode(&value(Table::Frontiers, &key), "frontier").unwrap();
    rows.put(Table::Frontiers, key, encode(&FrontierRecord { hash: change.hash, ..tip }));

    let key = index.document(document.as_str());
    let known: DocumentRecord = decode(&value(Table::Documents, &key), "document").unwrap();
    let honest = known.heads.iter().copied().filter(|head| *head != honest_rogue(rogue).hash);
    let mut heads: Vec<_> = honest.chain([change.hash]).collect();
    heads.sort_unstable();
    rows.put(Table::Documents, key, encode(&DocumentRecord { heads, ..known }));
    mesh.nodes[node].commit(&rows);
}

fn honest_rogue(rogue: &Rogue) -> mesh::rogue::Made {
    rogue.change(1, 1, &[], vec![put("x", 1)])
}

#[test]
fn a_change_stored_before_times_were_bounded_takes_nothing_with_it() {
    for time in [CHANGE_TIME_SECONDS_MAX + 1, i64::MAX, i64::MIN] {
        let mut mesh = Mesh::new(2, 5);
        let space = mesh.shared_space();
        let rogue = Rogue::of(&mesh.nodes[1], space, 77);
        mesh.put(0, space, "d", r#"{"a": 1}"#);
        mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("d", &[&honest_rogue(&rogue)]));
        assert_eq!(mesh.document(0, space, "d").unwrap().0, r#"{"a":1,"x":1}"#);
        claim(&mut mesh, 0, space, &rogue, "d", time);
        mesh.restart(0);

        let name = DocumentName::new("d").unwrap();
        let read =
            mesh.nodes[0].reader.view(space, &name, |view, _| view.document().read(None, None).unwrap());
        let (json, poison) = read.unwrap();
        assert_eq!((json.to_text().as_str(), poison.len()), (r#"{"a":1}"#, 1), "{poison:?}");
        mesh.set(0, space, "d", "/b", "2");
        assert_eq!(mesh.document(0, space, "d").unwrap().0, r#"{"a":1,"b":2}"#);
        let rows = mesh.nodes[0].store().rows(Table::Quarantine, KeyRange::ALL, 10).unwrap();
        assert_eq!(rows.len(), 1);
        let kept_out = mesh.nodes[0].reader.quarantined(space, None, None).unwrap().expect("it is shown");
        assert_eq!((kept_out.changes.len(), kept_out.changes[0].writer.time_seconds), (1, time));
        // A change stored under the old rules can still prove a fork.
        mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("d", &[&honest_rogue(&rogue)]));
        assert_eq!(mesh.nodes[0].reader.forks(space, None, None).unwrap().0.len(), 1);
        // Verification must pass, or a repair would remove history that the node depends on.
        let report = verify(mesh.nodes[0].store(), None).unwrap();
        assert!(report.is_sound(), "{:?}", report.findings);
    }
}

#[test]
fn changes_quarantined_under_other_rules_are_revalidated_at_startup() {
    let mut mesh = Mesh::new(1, 6);
    let space = mesh.create_space(0);
    let before = mesh.put(0, space, "d", r#"{"a": 1}"#).heads;
    let after = mesh.set(0, space, "d", "/b", "2").heads;
    let name = DocumentName::new("d").unwrap();
    for (rules, shown, kept_out) in
        [(Some(VALIDATION_VERSION), r#"{"a":1}"#, 1), (None, r#"{"a":1,"b":2}"#, 0)]
    {
        let store = mesh.nodes[0].store();
        let index = space_record(store, space).unwrap().unwrap().index;
        let key = index.document(name.as_str());
        let value = store.value(Table::Documents, &key).unwrap().unwrap();
        let known: DocumentRecord = decode(&value, "document").unwrap();
        let reason = "a rule of its time".to_owned();
        let row = QuarantineRecord { reason, code: Some("poison-depth".into()), since: None, rules };
        let mut rows = WriteBatch::default();
        rows.put(Table::Quarantine, index.quarantined(&name, after[0]), encode(&row));
        rows.put(Table::Documents, key, encode(&DocumentRecord { heads: before.clone(), ..known }));
        mesh.nodes[0].commit(&rows);
        mesh.restart(0);
        mesh.run(Duration::from_secs(10));
        assert_eq!(mesh.document(0, space, "d").unwrap().0, shown);
        let left = mesh.nodes[0].store().rows(Table::Quarantine, KeyRange::ALL, 10).unwrap();
        assert_eq!(left.len(), kept_out);
    }
    assert_eq!(mesh.nodes[0].reader.document(space, &name).unwrap().heads, after);
}

#[test]
fn a_change_quarantined_again_keeps_its_first_time() {
    let mut mesh = Mesh::new(2, 7);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[1], space, 77);
    let change = rogue.change(1, 1, &[], vec![poison(rogue.actor())]);
    mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("d", &[&change]));
    mesh.run(Duration::from_secs(10));
    let row = |mesh: &Mesh| {
        let (key, row) = mesh.nodes[0].store().rows(Table::Quarantine, KeyRange::ALL, 10).unwrap().remove(0);
        (key, decode::<QuarantineRecord>(&row, "quarantine record").unwrap())
    };
    let (key, found) = row(&mesh);
    assert!(found.since.is_some() && found.rules == Some(VALIDATION_VERSION), "{found:?}");
    let mut rows = WriteBatch::default();
    rows.put(Table::Quarantine, key, encode(&QuarantineRecord { rules: None, ..found.clone() }));
    mesh.nodes[0].commit(&rows);
    mesh.restart(0);
    mesh.run(Duration::from_secs(10));
    assert_eq!(row(&mesh).1, found);
}
