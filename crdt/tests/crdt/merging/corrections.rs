//! After an older release has run on a store, the documents whose value may differ are reported once.

use starling_crdt::base::codec;
use starling_crdt::store::tables::{META_KEY, MetaRecord, record};
use starling_crdt::store::{Table, WriteBatch};
use starling_crdt::view::{has_unreported_corrections, may_have_had_other_value};

use super::fleet::Fleet;

const NAMES: [&str; 5] = ["alone", "apart", "created", "deleted", "winner"];

/// Rewrites the meta record as an older release does with each commit.
fn run_older_release(fleet: &mut Fleet) {
    let node = &mut fleet.mesh.nodes[0];
    let meta: MetaRecord =
        record(&node.store().value(Table::Meta, META_KEY).unwrap().unwrap(), "meta").unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, META_KEY.to_vec(), codec::encode(&meta));
    node.commit(&batch);
}

/// Restarts the node, again before its pass has begun, and returns the documents that move to a new commit.
fn reported_after_restart(fleet: &mut Fleet) -> Vec<&'static str> {
    let records = |fleet: &Fleet| {
        NAMES.map(|name| fleet.mesh.nodes[0].reader.document(fleet.space, &name.parse().unwrap()).unwrap())
    };
    let before = records(fleet);
    for seconds in [1, 20] {
        fleet.mesh.restart(0);
        fleet.mesh.put(0, fleet.space, "other", &format!(r#"{{"waits":{seconds}}}"#));
        fleet.wait(seconds);
    }
    let after = records(fleet);
    assert_eq!(before.each_ref().map(|record| &record.heads), after.each_ref().map(|record| &record.heads));
    NAMES
        .into_iter()
        .zip(before.iter().zip(&after))
        .filter(|(_, (old, new))| old.commit != new.commit)
        .map(|(name, _)| name)
        .collect()
}

fn uncacheable(fleet: &Fleet) -> Vec<&'static str> {
    let reader = &fleet.mesh.nodes[0].reader;
    NAMES
        .into_iter()
        .filter(|name| may_have_had_other_value(reader, fleet.space, &name.parse().unwrap()).unwrap())
        .collect()
}

#[test]
fn each_run_of_an_older_release_is_followed_by_one_report() {
    let mut fleet = Fleet::new(2);
    ["alone", "apart", "deleted", "winner"].iter().for_each(|name| _ = fleet.run(0, name, "set /v 1"));
    fleet.split();
    for (node, name, text) in [
        (0, "apart", "set /a 1"),
        (1, "apart", "set /b 1"),
        (0, "created", "set /a 1"),
        (0, "created", "rm"),
        (1, "created", "set /b 1"),
        (0, "deleted", "rm"),
        (1, "deleted", "rm"),
        (0, "winner", "set /v 0 --wins"),
        (1, "winner", "set /v 2"),
    ] {
        fleet.run(node, name, text);
    }
    fleet.heal();
    assert_eq!((reported_after_restart(&mut fleet), uncacheable(&fleet)), (vec![], vec![]));

    for _ in 0..2 {
        run_older_release(&mut fleet);
        assert_eq!(uncacheable(&fleet), NAMES, "until they are examined");
        assert!(has_unreported_corrections(&fleet.mesh.nodes[0].reader).unwrap());
        assert_eq!(reported_after_restart(&mut fleet), ["created", "winner"]);
        assert!(!has_unreported_corrections(&fleet.mesh.nodes[0].reader).unwrap());
        assert_eq!(reported_after_restart(&mut fleet), [""; 0]);
        assert_eq!(uncacheable(&fleet), ["created", "winner"]);
    }
    fleet.run(0, "winner", "set /w 1");
    assert_eq!(uncacheable(&fleet), ["created"]);
}
