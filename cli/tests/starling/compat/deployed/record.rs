//! Records the space, and asserts that the store has the value rows and the tags. `till` writes one side of each merge.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use starling_crdt::store::{KeyRange, Table};
use starling_crdt::view::Reader;
use starling_crdt::view::ValueRow;
use starling_store::{RedbStore, StoreOptions};

use super::{RECORDED_BUNDLE, apply_bundle, files, merged_values, sync_bundle};
use crate::compat::nodes::{all, ask, assert_only_loopback, heal, hub_and_till, partition, text};
use crate::compat::record::save;
use crate::compat::sync_record::copy_host;
use crate::compat::{contents, file};
use crate::support::directories::stop;
use crate::support::{Node, run, run_with_input};

const RULES: &str = r#"{"prices/": "@.cents >= 10 && @.cents <= 100000", "stock/": "@.n >= 0"}"#;

const SALE: &str = r#"{"op": "increment", "doc": "stock/tea", "pointer": "/n", "by": -1}
{"op": "put", "doc": "orders/17", "value": {"sku": "tea"}, "if_absent": true}"#;

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let [hub, till] = hub_and_till(scratch.path());
    let space = text(&ask(&hub, "space show shop")["id"]).to_owned();
    edit_apart(&hub, &till);
    resolve_apart(&hub, &till);
    apply_bundle(&hub, &RECORDED_BUNDLE);
    sync_bundle(&hub, &out.join("web"), &RECORDED_BUNDLE);
    fs::write(out.join("web/local.conf"), "local\n").unwrap();
    sell_under_rules(&hub, &out);
    declare_tokens(&space, &out);
    assert_only_loopback(&hub);
    stop(till);

    // `compact` writes the value rows. The row that the last write outdates is not replaced for ten minutes.
    all(&hub, &[r#"put stale {"n":1}"#, "set stale /n 2", "compact", "set stale /n 3"]);
    save(&out, "hub.json", &contents::answers(&hub.directory, &[]));
    let directory = hub.directory.clone();
    stop(hub);
    copy_host(&directory, &out.join("hub"));

    let store = RedbStore::open(&directory.join("store.redb"), StoreOptions::existing()).unwrap();
    let reader = Reader::new(Arc::new(store), usize::MAX);
    assert_value_rows(&reader, &space);
    assert_tags(&reader);
}

fn edit_apart(hub: &Node, till: &Node) {
    let off = r#"put merge/lines {"t":{"$text":"off\n"}}"#;
    let on = r#"put merge/lines {"t":{"$text":"on\n"}}"#;
    let ten = r#"put merge/undone {"n":{"$counter":10}}"#;
    all(hub, &[off, ten, r#"put merge/restored {"a":1,"l":[1]}"#, r#"put merge/resolved {"l":[{"id":1}]}"#]);
    let increment = ask(hub, "inc merge/undone /n 100");
    partition(hub, till);
    all(hub, &[on, off, "set merge/resolved /l []"]);
    let deletion = ask(hub, "rm merge/restored");
    for (doc, write) in [("merge/undone", increment), ("merge/restored", deletion)] {
        hub.run(&["undo", text(&write["heads"][0]), "--doc", doc]).expect(0);
    }
    all(till, &[on, ten, "insert merge/restored /l/- 2", "set merge/resolved /l/0/a 1"]);
    heal(hub, till);
}

fn resolve_apart(hub: &Node, till: &Node) {
    partition(hub, till);
    all(hub, &["resolve merge/resolved /l"]);
    all(till, &[r#"resolve merge/resolved /l [{"a":1,"id":1}]"#]);
    heal(hub, till);
}

fn sell_under_rules(hub: &Node, out: &Path) {
    hub.run(&["put", ".starling-rules", RULES]).expect(0);
    all(hub, &[r#"put stock/tea {"n":{"$counter":10}}"#]);
    let batch = hub.command(&["batch", "--atomic", "--request-id", "sale-17", "--output", "json"]);
    let results = run_with_input(batch, SALE).expect(0).stdout;
    let first: Value = serde_json::from_str(results.lines().next().unwrap()).unwrap();
    fs::write(out.join("unit"), text(&first["unit"])).unwrap();
}

fn declare_tokens(space: &str, out: &Path) {
    let tokens = file(out, "declared-tokens.json");
    for token in ["reader", "revoked", "writer --role writer --prefix orders/"] {
        let command = format!("token create {token} --space {space} --expires never --output json");
        let token = run(command.split(' ').chain(["--file", &tokens])).expect(0).json();
        fs::write(out.join(format!("{}.token", text(&token["name"]))), text(&token["secret"])).unwrap();
    }
    run(["token", "revoke", "revoked", "--file", &tokens]).expect(0);
}

/// No command shows whether a read used a stored value, so this reads the rows.
fn assert_value_rows(reader: &Reader, space: &str) {
    let space = space.parse().unwrap();
    let index = reader.space(space).unwrap().index;
    let current = |doc: &str| {
        let name = doc.parse().unwrap();
        ValueRow::current(reader.store(), index, &name, &reader.document(space, &name).unwrap())
    };
    for (doc, value) in merged_values() {
        let row = current(doc).expect(doc);
        assert_eq!(row.text, Some(value.to_string()));
        assert_eq!(row.has_conflicts, ["merge/resolved", "merge/restored"].contains(&doc), "{doc}");
    }
    assert_eq!(current("stock/tea").unwrap().text.unwrap(), r#"{"n":{"$counter":9}}"#);
    assert_eq!(current("stale"), None);
    let rows = reader.store().rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap();
    assert!(rows.iter().any(|(_, row)| row.ends_with(br#"{"n":2}"#)), "no stale row");
}

/// A tag is plain text in its change. A small count follows it, which reads as a control character.
fn assert_tags(reader: &Reader) {
    let deltas = reader.store().rows(Table::Deltas, KeyRange::ALL, usize::MAX).unwrap();
    let texts = deltas.iter().flat_map(|(_, delta)| delta.split(u8::is_ascii_control));
    let tags = texts.filter(|text| text.contains(&b'~'));
    let words: BTreeSet<&[u8]> = tags.flat_map(|tag| tag.split(|byte| *byte == b' ')).collect();
    for word in ["v", "vu", "vr", "vk", "vc"] {
        assert!(words.contains(word.as_bytes()), "no change with {word:?}");
    }
}
