//! Records the space. `till` returns after a prune, and writes its edits again. The one that clashes stays saved.

use std::fs;
use std::path::Path;

use rusqlite::Connection;
use serde_json::json;

use super::{assert_saved_edits_are_written, files, sync_sqlite};
use crate::compat::contents;
use crate::compat::nodes::{TIMEOUT, address, all, ask, assert_only_loopback, key, text};
use crate::compat::record::save;
use crate::compat::sync_record::copy_host;
use crate::support::directories::stop;
use crate::support::{Node, until};

const DOCUMENTS: [&str; 4] = ["saved/every-kind", "saved/clash", "saved/undone", "saved/first-undone"];

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let [hub, till] = ["hub", "till"].map(|name| Node::start(&scratch.path().join(name), &["--name", name]));
    all(&hub, &["space create shop", r#"put sales/1 {"sku":"tea"}"#]);
    till.run(&["join", hub.run(&["invite"]).expect(0).line(), "--wait"]).expect(0);
    assert_only_loopback(&hub);
    assert_only_loopback(&till);
    write_apart(&hub, &till);
    all(&hub, &["space retention 5s --grace 5s --yes"]);
    until("the history is pruned", TIMEOUT, || {
        hub.run(&["history", "--prefix", "saved/"]).expect(0).stdout.is_empty()
    });
    all(&hub, &["space retention 30d --yes"]);
    write_off(&hub, scratch.path(), &out);
    all(&hub, &["peers unblock till", &format!("peers add {}", address(&till))]);
    assert_saved_edits_are_written(&hub, &till);
    until("the till has caught up", TIMEOUT, || ask(&till, "export") == ask(&hub, "export"));

    sync_sqlite(&hub, &out);
    let view = "create view mine as select * from docs";
    Connection::open(out.join("sales.db")).unwrap().execute_batch(view).unwrap();
    stop(hub);
    stop(till);
    for host in ["hub", "till"] {
        copy_host(&scratch.path().join(host), &out.join(host));
    }
    save(&out, "till.json", &contents::offline_answers(&out.join("till"), &[]));
}

fn write_apart(hub: &Node, till: &Node) {
    let start = r#"{"a":1,"b":1,"l":[1],"n":{"$counter":100},"t":{"$text":"ab"}}"#;
    for doc in DOCUMENTS {
        hub.run(&["put", doc, start]).expect(0);
    }
    all(hub, &["wait --nodes 2 --timeout 50s", "peers block till"]);
    until("the hosts are apart", TIMEOUT, || ask(till, "status")["peers"] == 0);
    for doc in DOCUMENTS {
        hub.run(&["set", doc, "/hub", "1"]).expect(0);
    }
    all(hub, &["inc saved/first-undone /sold 7"]);
    all(
        till,
        &[
            r#"patch saved/every-kind {"a":2,"b":null}"#,
            "inc saved/every-kind /n 5",
            "insert saved/every-kind /l/- 2",
            "splice saved/every-kind /t 2 0 c",
            "set saved/clash /hub 2",
        ],
    );
    for mistake in ["inc saved/undone /n 5000", "inc saved/first-undone /sold 2"] {
        till.run(&["undo", text(&ask(till, mistake)["heads"][0])]).expect(0);
    }
}

/// Admits two keys that never connect, and writes them off.
fn write_off(hub: &Node, scratch: &Path, out: &Path) {
    let [plain, forced] = ["plain", "forced"].map(|name| key(&Node::start(&scratch.join(name), &[])));
    for (key, flags) in [(&plain, ""), (&forced, " --force")] {
        all(
            hub,
            &[&format!("grant {key} --role writer"), &format!("dismiss members-away --member {key}{flags}")],
        );
    }
    save(out, "written-off.json", &json!({"plain": plain, "forced": forced}));
}
