//! Tests `undo`, units and messages, and the history commands with `--prefix`.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::support::asking::join;
use crate::support::json_schema::fits;
use crate::support::spaces::node_with_shop;
use crate::support::{Node, Ran, run_with_input, starling, until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command line whose arguments have no spaces.
fn run(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

fn ok(node: &Node, line: &str) -> String {
    run(node, line).expect(0).stdout.trim().to_owned()
}

fn values(node: &Node) -> Value {
    run(node, "export").expect(0).json()
}

/// The unit ID that a command printed.
fn unit(ran: &Ran) -> String {
    let after = ran.stderr.lines().find_map(|line| line.strip_prefix("unit ")).expect("a unit");
    after.split(' ').next().expect("an ID").to_owned()
}

/// Applies batch lines and returns their unit.
fn batch(node: &Node, lines: impl IntoIterator<Item = Value>) -> String {
    let text: String = lines.into_iter().map(|line| format!("{line}\n")).collect();
    unit(&run_with_input(node.command(&["batch"]), &text).expect(0))
}

fn diffs(ran: &Ran) -> Vec<Value> {
    let lines = Vec::from_iter(ran.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")));
    lines.iter().for_each(|line| fits("document-diff", line));
    lines
}

/// Returns a time after all earlier changes and before all later ones, which are dated in whole seconds.
fn boundary() -> String {
    let second = Timestamp::now().as_second() + 1;
    while Timestamp::now().as_second() <= second {
        sleep(Duration::from_millis(20));
    }
    Timestamp::from_second(second).expect("a time").to_string()
}

fn joined(founder: &Node, name: &str) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", name]);
    join(&node, &ok(founder, "invite --role writer"));
    until("it has its name", TIMEOUT, || ok(founder, "members").contains(name));
    (directory, node)
}

fn sync(node: &Node, other: &str) {
    until("the nodes agree", TIMEOUT, || node.run(&["compare", other]).code == Some(0));
}

#[test]
fn an_import_is_previewed_traced_and_undone_from_another_node() {
    let (home, hub) = node_with_shop("hub");
    let (_directory, shop) = joined(&hub, "shop-1");
    (1..=4).for_each(|n| drop(ok(&hub, &format!(r#"put p/{n} {{"cents":{n},"name":"n{n}"}}"#))));
    sync(&hub, "shop-1");
    ok(&hub, "peers block shop-1");
    ok(&shop, "set p/4 /cents 44");

    let file = home.path().join("prices.json");
    let prices = (1..=5).map(|n| (n.to_string(), json!({ "cents": 100 * n, "name": format!("n{n}") })));
    fs::write(&file, Value::from_iter(prices).to_string()).expect("a file");
    let import = format!("import {} --split --prefix p/", file.display());
    let preview = diffs(&run(&hub, &format!("--output json {import} --dry-run --diff")).expect(0));
    assert_eq!(
        preview[0]["patch"],
        json!([{ "op": "replace", "path": "/cents", "value": 100, "before": 1 }])
    );
    assert_eq!((preview.len(), &preview[4]["effect"]), (5, &json!("created")));
    let id = unit(&run(&hub, &format!("{import} -m spring")).expect(0));
    ok(&hub, "peers unblock shop-1");
    sync(&hub, "shop-1");
    ok(&shop, r#"set p/1 /name "renamed""#);
    ok(&shop, "set p/2 /cents 22");

    let history = run(&shop, &format!("--output json history --prefix p/ --unit {id}")).expect(0).json();
    fits("history", &history);
    let items = history["items"].as_array().expect("a list");
    assert!(items.len() == 5 && items.iter().all(|item| item["unit"] == id && item["message"] == "spring"));
    assert!(
        ok(&shop, "history p/3").lines().next().expect("a change").ends_with(&format!("\t{id}\t\tspring"))
    );

    let before = values(&shop);
    let planned = diffs(&run(&shop, &format!("--output json undo {id} --dry-run")).expect(5));
    assert_eq!((&planned[1]["skipped"], values(&shop)), (&json!(["/cents"]), before.clone()));
    let undone = run(&shop, &format!("undo {id}")).expect(5);
    assert!(undone.stderr.contains("p/2: left /cents alone"), "{}", undone.stderr);
    let price = |cents, name| json!({ "cents": cents, "name": name });
    let wanted = json!({ "p/1": price(1, "renamed"), "p/2": price(22, "n2"), "p/3": price(3, "n3"), "p/4": price(44, "n4") });
    assert_eq!(values(&shop), wanted);

    ok(&shop, &format!("undo {} --doc p/5", unit(&undone)));
    assert_eq!(values(&shop)["p/5"], before["p/5"], "an undo can be undone");
    ok(&shop, &format!("undo {id} --doc p/5"));
    assert_eq!(values(&shop), wanted, "and then applies again");
    run(&shop, "undo u000000000000").expect(3);
    run(&shop, "undo unit").expect(2);
    run(&shop, &format!("undo {id} --doc absent")).expect(3);
}

#[test]
fn the_offered_undo_names_the_node_that_was_given() {
    let (home, node) = node_with_shop("one");
    let address = format!("unix:{}/api.sock", home.path().display());
    let batch = starling(["--node", &address, "batch"]);
    let ran = run_with_input(batch, r#"{"op":"put","doc":"a","value":{}}"#).expect(0);
    assert!(ran.stderr.contains(&format!("starling --node {address} undo u")), "{}", ran.stderr);
    assert_eq!(ok(&node, "get a").trim(), "{}");
}

#[test]
fn deletions_are_restored_and_nothing_is_undone_twice() {
    let (_directory, node) = node_with_shop("hub");
    let start = json!({ "n": { "$counter": 10 }, "log": [1] });
    batch(&node, (0..300).map(|n| json!({ "op": "put", "doc": format!("c/{n}"), "value": start })));
    let before = values(&node);
    let id = unit(&run(&node, "rm --prefix c/ --yes -m cleanup").expect(0));
    let history = run(&node, "--output json history c/7").expect(0).json();
    assert_eq!(history["items"].as_array().map(Vec::len), Some(2));
    assert_eq!((&history["items"][0]["deletes"], &history["items"][0]["unit"]), (&json!(true), &json!(id)));
    assert_eq!(ok(&node, &format!("undo {id}")).matches("\tcreated").count(), 300);
    assert_eq!(values(&node), before);

    // Other writes between those of the unit need more ranges than one undo can record.
    let mut id = String::new();
    for round in 0..14 {
        let lines = format!("{}\n", json!({ "op": "increment", "doc": "c/0", "pointer": "/n", "by": 100 }))
            .repeat(round + 1);
        id = unit(&run_with_input(node.command(&["batch", "--request-id", "nightly"]), &lines).expect(0));
        ok(&node, "inc c/0 /n 1");
    }
    let mixed = batch(&node, [json!({ "op": "merge", "doc": "c/1", "patch": { "a": 1, "b": 1 } })]);
    ok(&node, "set c/1 /b 2");
    for effect in ["changed", "already-undone"] {
        let line =
            diffs(&run(&node, &format!("--output json undo {mixed} --prefix c/1*")).expect(5)).remove(0);
        assert_eq!((&line["effect"], &line["skipped"]), (&json!(effect), &json!(["/b"])));
    }
    let appended = ok(&node, "insert c/0 /log/- 1");
    ok(&node, "insert c/0 /log/- 2");
    for _ in 0..2 {
        ok(&node, &format!("undo {id}"));
        ok(&node, &format!("undo {}", &appended[..12]));
        assert_eq!(values(&node)["c/0"], json!({ "n": { "$counter": 24 }, "log": [1, 2] }));
    }
    ok(&node, "verify");
}

#[test]
fn a_stolen_hosts_writes_are_undone_after_its_revocation() {
    let (_home, hub) = node_with_shop("hub");
    let (_directory, shop) = joined(&hub, "shop-7");
    ok(&shop, r#"put a {"v":1,"n":{"$counter":5}}"#);
    ok(&shop, r#"put b {"v":1}"#);
    let stolen = boundary();
    for line in ["set a /v 666", "inc a /n 100", "rm b", "put c {}"] {
        ok(&shop, line);
    }
    // The thief hides a change behind an undo, and writes it again.
    ok(&shop, &format!("undo {}", ok(&shop, "set a /w 1")));
    ok(&shop, "set a /w 1");
    sync(&hub, "shop-7");
    ok(&hub, "inc a /n 1");
    ok(&hub, "revoke shop-7 --yes");
    for _ in 0..2 {
        ok(&hub, &format!("undo --author shop-7 --since {stolen}"));
        assert_eq!(values(&hub), json!({ "a": { "v": 1, "n": { "$counter": 6 } }, "b": { "v": 1 } }));
    }
    for _ in 0..2 {
        ok(&hub, &format!("undo --author hub --since {stolen}"));
        assert_eq!(values(&hub)["a"]["n"], json!({ "$counter": 5 }));
    }
}

#[test]
fn a_prefix_is_compared_exported_and_reverted_by_time() {
    let (_directory, node) = node_with_shop("hub");
    ["p/1", "p/2", "p/3", "q"].iter().for_each(|name| drop(ok(&node, &format!(r#"put {name} {{"v":1}}"#))));
    let then = run(&node, "export p/").expect(0).json();
    let time = boundary();
    for line in ["set p/1 /v 2", "rm p/2", "put p/4 {}", "set q /v 2"] {
        ok(&node, line);
    }
    assert_eq!(run(&node, &format!("export p/ --at {time}")).expect(0).json(), then);
    let differing =
        diffs(&run(&node, &format!("--output json diff --prefix p/ {time} --fail-if-any")).expect(8));
    assert_eq!(
        Vec::from_iter(differing.iter().map(|line| line["effect"].clone())),
        ["changed", "deleted", "created"]
    );
    run(&node, "revert --prefix p/ --to abcd").expect(2);
    node.run(&["revert", "--prefix", "", "--to", &time]).expect(2);
    assert_eq!(
        ok(&node, &format!("revert --prefix p/ --to {time}")),
        "p/1\tchanged\np/2\tcreated\np/4\tdeleted"
    );
    assert_eq!(ok(&node, &format!("revert --prefix p/ --to {time}")), "");
    assert_eq!((run(&node, "export p/").expect(0).json(), ok(&node, "get q /v")), (then, "2".to_owned()));
}

#[test]
fn a_revert_names_what_is_ambiguous_or_not_its_authors() {
    let (_home, hub) = node_with_shop("hub");
    let (_directory, shop) = joined(&hub, "shop-1");
    let first = ok(&hub, r#"put a {"v":1}"#);
    boundary();
    sync(&hub, "shop-1");
    ok(&shop, "set a /v 2");
    sync(&hub, "shop-1");
    // A time in the future is refused for that.
    boundary();
    let dated = ok(&hub, "history a").split('\t').nth(2).expect("a time").to_owned();
    let ambiguous = run(&hub, &format!("revert a --to {}", dated.replace('Z', ".5Z"))).expect(2);
    assert!(ambiguous.stderr.contains(&dated), "{}", ambiguous.stderr);
    assert!(run(&hub, &format!("revert a --to {dated}")).expect(0).stderr.contains("that very second"));
    let reverted = run(&hub, &format!("revert a --to {first}")).expect(0);
    assert!(reverted.stderr.contains("by shop-1"), "{}", reverted.stderr);

    ok(&hub, "set a /v 3");
    let stale = run(&hub, &format!(r#"--output json put a {{"v":4}} --base {first}"#)).expect(0);
    fits("written", &stale.json());
    assert!(stale.json()["conflict"] == true && stale.stderr.contains("starling conflicts a"), "{stale:?}");
}

#[test]
fn a_save_from_the_returned_base_keeps_other_writes_and_is_undone_by_its_heads() {
    let (_home, node) = node_with_shop("a");
    let opened = ok(&node, r#"put d {"a":0}"#);
    ok(&node, "set d /b 1");
    let save = format!(r#"--output json put d {{"a":1}} --base {opened} --request-id one --confirm all"#);
    let first = run(&node, &save).expect(0).json();
    fits("written", &first);
    assert_eq!(run(&node, &save).expect(0).json(), first);
    let heads =
        ok(&node, &format!(r#"put d {{"a":2}} --base {}"#, first["base"][0].as_str().expect("a base")));
    assert_eq!((values(&node), ok(&node, "conflicts")), (json!({"d": {"a": 2, "b": 1}}), String::new()));
    assert_eq!(heads, ok(&node, "get d --heads"));
    ok(&node, &format!("undo {heads}"));
    assert_eq!(values(&node), json!({"d": {"a": 1, "b": 1}}));
}

#[test]
fn a_token_is_named_in_the_history_and_undoes_only_under_its_prefix() {
    let home = tempfile::tempdir().expect("a directory");
    let node = Node::start(&home.path().join("data"), &["--http", "127.0.0.1:0"]);
    ok(&node, "space create shop");
    until("it prints its URL", TIMEOUT, || node.log().contains("http://"));
    let url =
        node.log().split_whitespace().find(|word| word.starts_with("http://")).expect("a URL").to_owned();
    let [writer, reader] = ["till --role writer", "report --role reader"]
        .map(|token| ok(&node, &format!("token create {token} --prefix sales/")));
    let with = |token: &str, line: &str| {
        let mut command = starling(["--node", &url].into_iter().chain(line.split(' ')));
        command.env("STARLING_TOKEN", token);
        run_with_input(command, "")
    };
    let created = with(&writer, "put sales/1 {}").expect(0);
    with(&writer, "rm sales/1").expect(0);
    let history = with(&reader, "--output json history --prefix sales/").expect(0).json();
    assert_eq!([&history["items"][0]["token"], &history["items"][1]["token"]], ["till", "till"]);

    with(&reader, &format!("undo {} --dry-run", created.line())).expect(0);

    let id = batch(&node, ["sales/2", "secret"].map(|doc| json!({ "op": "put", "doc": doc, "value": {} })));
    with(&reader, &format!("undo {id}")).expect(4);
    with(&writer, &format!("undo {id} --doc secret")).expect(4);
    assert_eq!(with(&writer, &format!("undo {id}")).expect(0).stdout, "sales/2\tdeleted\n");
    assert_eq!(values(&node), json!({ "secret": {} }));
}

#[test]
fn an_undo_names_the_concurrent_change_that_keeps_its_value() {
    let (_directory, east) = node_with_shop("east");
    let (_other, west) = joined(&east, "west");
    let put = |doc, port| [json!({"op": "put", "doc": doc, "value": {"port": port}})];
    batch(&east, put("apart", 80).into_iter().chain(put("together", 80)));
    sync(&east, "west");
    ok(&east, "peers block west");
    let [apart, together] =
        ["apart", "together"].map(|doc| [&east, &west].map(|node| batch(node, put(doc, 81))));
    ok(&east, "peers unblock west");
    sync(&east, "west");

    let first = run(&east, &format!("undo {} --output json", apart[0])).expect(5);
    assert_eq!(diffs(&first)[0]["kept"][0]["unit"], apart[1].as_str());
    assert_eq!(values(&east)["apart"]["port"], 81);
    for units in [&apart[1], &apart[0], &together.join(" ")] {
        ok(&east, &format!("undo {units}"));
    }
    assert_eq!(values(&east), json!({"apart": {"port": 80}, "together": {"port": 80}}));
}
