//! Tests importing real-world files into a real node.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use automerge::transaction::Transactable as _;
use automerge::{AutoCommit, ObjType, ROOT};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use crate::support::{Node, Ran, run, run_with_input};

/// A node, and a working directory for its commands.
pub(super) struct Host {
    pub(super) node: Node,
    directory: TempDir,
}

impl Host {
    pub(super) fn new() -> Self {
        let (directory, node) = crate::support::spaces::node_with_shop("one");
        Self { node, directory }
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(super) fn file(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    pub(super) fn pipe(&self, line: &str, input: &str) -> Ran {
        let mut command = self.node.command(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(&self.directory);
        run_with_input(command, input)
    }

    pub(super) fn run(&self, line: &str) -> Ran {
        self.pipe(line, "")
    }

    /// Exports every document, then empties the space.
    pub(super) fn take(&self) -> Value {
        let documents = self.run("export").expect(0).json();
        self.run("rm --all --yes").expect(0);
        documents
    }

    /// Imports one file, and checks the documents and the warnings.
    #[track_caller]
    fn imports(&self, arguments: &str, content: impl AsRef<[u8]>, documents: Value, warnings: &[&str]) {
        self.file(arguments.split(' ').next().unwrap(), content);
        let Ran { stderr, .. } = self.run(&format!("import {arguments}")).expect(0);
        assert_eq!(self.take(), documents);
        let (unit, stderr) = stderr.split_once('\n').expect("a line");
        assert!(unit.starts_with("unit u"), "{unit}");
        assert_eq!(stderr.lines().count(), warnings.len(), "{stderr}");
        assert!(warnings.iter().all(|warning| stderr.contains(warning)), "{stderr}");
    }
}

fn encodings(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn yaml_and_toml_mean_what_they_say_or_get_a_warning() {
    let host = Host::new();
    let merged = "x: &defaults\n  restart: always\n  replicas: 1\nweb:\n  <<: *defaults\n  replicas: 3\n";
    let service = |replicas| json!({"restart": "always", "replicas": replicas});
    host.imports("f.yaml", merged, json!({"f": {"x": service(1), "web": service(3)}}), &[]);
    host.imports("f.yaml", "3.9: old\n3.10: new\n", json!({"f": {"3.9": "old", "3.10": "new"}}), &[]);
    host.imports("f.yaml", "colour: &theme:dark navy\n", json!({"f": {"colour": "navy"}}), &[]);
    host.imports("f.yaml", "a: 0644\nb: 4.20\n", json!({"f": {"a": "0644", "b": 4.2}}), &[":1: `0644`"]);
    host.imports("f.yaml --yaml-words booleans", "on: yes\n", json!({"f": {"on": true}}), &[]);
    assert!(host.run("import --help").expect(0).stdout.contains("`yes`"));
    host.imports("f.yaml", "---\nname: shop\n---\n", json!({"f": {"name": "shop"}}), &[]);
    host.imports("f.yaml --key-field name", "---\nname: shop\n---\n", json!({"shop": {"name": "shop"}}), &[]);
    let at = |time| json!({"f": {"at": {"$time": time}}});
    host.imports("f.toml", "at = 2026-03-04T05:06Z", at("2026-03-04T05:06:00Z"), &[]);
    host.imports(
        "f.toml",
        "at = 2026-03-04T05:06:07.123456Z",
        at("2026-03-04T05:06:07.123Z"),
        &["milliseconds"],
    );
}

#[test]
fn every_command_reads_windows_encodings_and_hand_written_json() {
    let host = Host::new();
    let json = "{\n  // the public port\n  \"port\": 80,\n}\n";
    let port = json!({"f": {"port": 80}});
    let lines = "{\"op\":\"put\",\"doc\":\"a\",\"value\":{}}\n{\"op\":\"put\",\"doc\":\"b\",\"value\":{}}\n";
    for (command, text, documents) in [
        ("import f.json", json, &port),
        ("put f @f.json", json, &port),
        ("patch f @f.json", json, &port),
        ("import f.toml", "port = 80\n", &port),
        ("import f.yaml", "limits:\n cpu: 2\n", &json!({"f": {"limits": {"cpu": 2}}})),
        ("import f.yaml", "host: wéb\nport: 80\n", &json!({"f": {"host": "wéb", "port": 80}})),
        (
            "import --key-field id f.csv",
            "id,rack\nweb-1,4\n",
            &json!({"web-1": {"id": "web-1", "rack": "4"}}),
        ),
        ("batch f.ndjson", lines, &json!({"a": {}, "b": {}})),
        ("import f.ndjson", lines, &json!({"a": {}, "b": {}})),
    ] {
        for content in encodings(text) {
            host.file(command.rsplit([' ', '@']).next().unwrap(), content);
            host.run(command).expect(0);
            assert_eq!(&host.take(), documents, "{command}");
        }
    }
}

#[test]
fn configuration_and_scenarios_may_have_windows_encodings() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().to_str().unwrap();
    for content in encodings("mdns = false\nname = \"till-7\"\n") {
        fs::write(format!("{at}/starling.toml"), content).unwrap();
        assert!(run(["--data-dir", at, "config", "show"]).expect(0).stdout.contains("till-7"));
    }
    let scenario = format!("{at}/scenario.toml");
    for content in encodings(include_str!("../../../../simulations/scenarios/cloned-disk.toml")) {
        fs::write(&scenario, content).unwrap();
        run(["sim", "lint", &scenario]).expect(0);
    }
}

#[test]
fn a_ticket_survives_an_editor_and_a_mail_client() {
    let host = Host::new();
    let ticket = host.run("invite --role reader --uses 9 --expires 1h").expect(0).stdout;
    let quote = |line: &[u8]| format!("> {}\n", String::from_utf8_lossy(line));
    let quoted: String = ticket.trim().as_bytes().chunks(70).map(quote).collect();
    let mailed =
        [ticket.replace("ticket-", "ticket-\n"), format!("Here it is:\n{quoted}> Regards\n"), quoted];
    for pasted in encodings(&ticket).into_iter().chain(mailed.map(String::into_bytes)) {
        host.file("ticket", pasted);
        let directory = tempfile::tempdir().unwrap();
        let guest = Node::start(directory.path(), &[]);
        let joined = guest
            .command(&["join", "-"])
            .stdin(fs::File::open(host.path("ticket")).unwrap())
            .output()
            .unwrap();
        assert!(joined.status.success(), "{joined:?}");
        assert!(guest.run(&["space", "list"]).expect(0).stdout.contains("shop"));
    }
}

#[test]
fn only_the_last_record_of_a_name_is_written_on_request() {
    let host = Host::new();
    // With many records between the two, the file is read twice.
    for between in [0, 600] {
        let others: String = (0..between).map(|id| format!("{{\"id\":{id}}}\n")).collect();
        host.file("f.ndjson", format!("{{\"id\":\"door\",\"open\":true}}\n{others}{{\"id\":\"door\"}}\n"));
        let refused = host.run("import f.ndjson --key-field id --dry-run").expect(2).stderr;
        assert!(refused.contains("f.ndjson:1: another record of this file gives \"door\""), "{refused}");
        let ran = host.run("--output json import f.ndjson --key-field id --keep-last").expect(0);
        assert_eq!(ran.stdout.lines().count(), between + 2);
        assert_eq!(host.run("get door").expect(0).json(), json!({"id": "door"}));
        assert_eq!(
            host.run("--output json history door").expect(0).json()["items"].as_array().unwrap().len(),
            1
        );
    }
    let stream =
        host.pipe("import - --key-field id --dry-run", &fs::read_to_string(host.path("f.ndjson")).unwrap());
    assert!(stream.expect(2).stderr.contains("-:602: an earlier record gives \"door\""));
}

#[test]
fn kubernetes_manifests_and_mounts_are_imported() {
    let host = Host::new();
    let both = "kind: Service\nmetadata:\n  name: shop\n---\nkind: Deployment\nmetadata:\n  name: shop\n";
    let shop = |kind| json!({"kind": kind, "metadata": {"name": "shop"}});
    host.imports(
        "f.yaml --key-field /metadata/name --keep-last",
        both,
        json!({"shop": shop("Deployment")}),
        &[],
    );
    host.run("import f.yaml --key-field /metadata/name").expect(2);
    let documents = json!({"service/shop": shop("Service"), "deployment/shop": shop("Deployment")});
    host.imports("f.yaml --format kubernetes", both, documents, &[]);
    let list = "items:\n- {kind: Pod, metadata: {name: a, namespace: b}, mode: 0644, tty: yes}\nkind: List\n";
    let pod = json!({"kind": "Pod", "metadata": {"name": "a", "namespace": "b"}, "mode": 420, "tty": true});
    host.imports("f.yaml --format kubernetes", list, json!({"b/pod/a": pod}), &[]);

    host.file("mount/..2026_03_04/app.yaml", "port: 80\n");
    for (target, link) in
        [("..2026_03_04", "..data"), ("..data/app.yaml", "app.yaml"), ("..data/../../f.yaml", "outside.yaml")]
    {
        symlink(target, host.path(&format!("mount/{link}"))).unwrap();
    }
    let stderr = host.run("import mount").expect(0).stderr;
    assert!(
        stderr.starts_with("skipped mount/outside.yaml: a symbolic link\nunit u")
            && stderr.lines().count() == 2,
        "{stderr}"
    );
    assert_eq!(host.take(), json!({"app": {"port": 80}}));
}

#[test]
fn dumps_of_consul_and_etcd_are_decoded() {
    let host = Host::new();
    let consul = r#"[{"key":"app/","flags":0,"value":""}, {"key":"app/db","flags":0,"value":"eyJwb3J0Ijo1NDMyfQ=="},
        {"key":"text","flags":7,"value":"MS4xMA=="}, {"key":"binary","flags":0,"value":"/w=="}]"#;
    let documents =
        json!({"app/db": {"port": 5432}, "text": {"value": "1.10"}, "binary": {"value": {"$bytes": "/w=="}}});
    host.imports("consul.json --format consul", consul, documents, &["flags of \"text\""]);
    let etcd = r#"{"header":{"revision":3},"kvs":[{"key":"L2FwcC9kYg==","value":"eyJwb3J0Ijo1NDMyfQ=="},
        {"key":"YQ==","lease":5}],"count":2}"#;
    host.file("cut.json", etcd.replace("\"count\"", "\"more\":true,\"count\""));
    assert!(host.run("import cut.json --format etcd").expect(2).stderr.contains("incomplete"));
    let documents = json!({"app/db": {"port": 5432}, "a": {"value": ""}});
    host.imports("etcd.json --format etcd", etcd, documents, &["lease"]);
    for format in ["consul", "etcd"] {
        let ran = host.run(&format!("import {format}.json --key-field key")).expect(2);
        assert!(ran.stderr.contains(&format!("--format {format}")), "{}", ran.stderr);
    }
}

#[test]
fn an_automerge_file_of_another_program_keeps_both_concurrent_maps() {
    let [mut one, mut other] = ["a", "b"].map(|key| {
        let mut document = AutoCommit::new().with_actor(key.as_bytes().into());
        let map = document.put_object(ROOT, "map", ObjType::Map).unwrap();
        document.put(map, key, 1).unwrap();
        document
    });
    one.merge(&mut other).unwrap();
    Host::new().imports("f.automerge", one.save(), json!({"f": {"map": {"a": 1, "b": 1}}}), &[]);
}

#[test]
fn a_dry_run_refuses_what_the_real_run_refuses() {
    let host = Host::new();
    for (name, value) in [
        ("/app/db", json!(1)),
        ("deep", (0..65).fold(json!(1), |inner, _| json!([inner]))),
        ("large", json!("x".repeat(1_050_000))),
        ("time", json!({"$time": "noon"})),
        ("counter", json!({"$counter": i64::MAX})),
    ] {
        host.file("record.ndjson", json!({"key": name, "v": value}).to_string());
        host.file("put.ndjson", json!({"op": "put", "doc": name, "value": {"v": value}}).to_string());
        for command in ["import record.ndjson --key-field key", "batch put.ndjson"] {
            assert_eq!(host.run(&format!("{command} --dry-run")).expect(2).stdout, "");
            host.run(command).expect(2);
        }
    }
    assert_eq!(host.take(), json!({}));
}

#[test]
fn every_export_loads_back_with_the_same_names_and_values() {
    let host = Host::new();
    let copy = Host::new();
    let value = json!({"n": {"$counter": 1}, "t": {"$text": "é"}, "plain": {"$$text": 1.0}, "big": u64::MAX});
    let long = " é".repeat(150);
    let deep = "a/".repeat(100) + "a";
    for name in ["Meeting notes", "db:5432", ".env", "100%/a%20b", "a.json/b.", &long, &deep] {
        host.node.run(&["put", name, &value.to_string()]).expect(0);
    }
    host.pipe(
        "put nested",
        &(0..64).fold(json!({"n": {"$counter": 1}}), |inner, _| json!({"a": inner})).to_string(),
    )
    .expect(0);
    for field in ["a", "b", "c"] {
        host.pipe(&format!("set grown /{field} -"), &json!("x".repeat(400_000)).to_string()).expect(0);
    }
    let documents = host.run("export").expect(0).json();
    for (export, load) in [
        ("export".to_owned(), "import - --split"),
        ("export --format ndjson".to_owned(), "batch"),
        ("export --format ndjson".to_owned(), "import -"),
        ("export --format ndjson".to_owned(), "import - --key-field doc"),
        (format!("export --dir {}", copy.path("json")), "import json"),
        (format!("export --format automerge --dir {}", copy.path("automerge")), "import automerge"),
    ] {
        copy.pipe(load, &host.run(&export).expect(0).stdout).expect(0);
        assert!(copy.take() == documents, "{export} | {load}");
    }
    fs::remove_dir(copy.path("json/.starling-export")).unwrap();
    let ordinary = copy.run("import json --dry-run").expect(2);
    assert!(ordinary.stderr.contains("Meeting%20notes") && ordinary.stderr.contains("--format export"));
    copy.run("import json --format export").expect(0);
    assert!(copy.take() == documents);
}

#[test]
fn a_document_larger_than_one_write_is_loaded_in_order_and_once() {
    let host = Host::new();
    let filler = "x".repeat(20_000);
    let map: Map<String, Value> = (0..30).map(|n| (format!("~/{n}"), json!(filler))).collect();
    let mut value = json!({"body": {"$text": "xé".repeat(55_000)}, "list": [1, map, vec![&filler; 30], 2]});
    let set = |field| json!({"op": "set", "doc": "minutes", "pointer": field, "value": 1});
    let put = json!({"op": "put", "doc": "minutes", "value": value});
    let lines = format!("{}\n{put}\n{}\n", set("/before"), set("/after"));
    value["after"] = json!(1);

    assert_eq!(host.pipe("batch --request-id a --in-steps", &lines).expect(0).stdout.lines().count(), 3);
    assert!(host.run("get minutes").expect(0).json() == value);
    let heads = host.run("get minutes --heads").expect(0).stdout;
    host.pipe("batch --request-id a --in-steps", &lines).expect(0);
    host.pipe("batch", &host.run("export --format ndjson").expect(0).stdout).expect(0);
    assert_eq!(host.run("get minutes --heads").expect(0).stdout, heads);
}

fn dry_run_within_256_mib(directory: &TempDir, arguments: &str) -> Ran {
    let mut capped = Command::new("sh");
    let script = format!("ulimit -d 262144 && exec \"$0\" import --dry-run {arguments}");
    capped.args(["-c", &script, env!("CARGO_BIN_EXE_starling")]).current_dir(directory);
    run_with_input(capped, "")
}

#[test]
fn oversized_input_is_refused_within_256_mib() {
    let directory = tempfile::tempdir().unwrap();
    let lines = |line: fn(u32) -> String| (0..3_000).map(line).collect::<String>();
    let aliases =
        format!("base: &b\n{}{}", lines(|n| format!("  k{n}: v\n")), lines(|n| format!("h{n}: *b\n")));
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    for (name, text, cause) in [
        ("wide.json", format!("{{\"l\":[{}1]}}", "{\"x\":1,\"y\":1},".repeat(1_300_000)), "too large"),
        ("wide.toml", format!("l = [{}]", "{x=1},".repeat(1_300_000)), "too large"),
        ("string.ndjson", format!("{{\"op\":\"{}\"}}\r\n", "x".repeat(60_000_000)), "too large"),
        ("string.toml", format!("a = '{}'", "x".repeat(30_000_000)), "too large"),
        ("dotted.toml", "a.".repeat(4_000_000), "too large"),
        ("aliases.yaml", aliases, "too large"),
        ("deep.yaml", format!("a: {deep}"), "too deep"),
        ("deep.json", format!("{{\"a\":{deep}}}"), "too deep"),
    ] {
        fs::write(directory.path().join(name), text).unwrap();
        let ran = dry_run_within_256_mib(&directory, name).expect(2);
        assert!(ran.stderr.contains(cause), "{name}: {}", ran.stderr);
    }
}

#[test]
fn toml_is_split_within_256_mib() {
    let directory = tempfile::tempdir().unwrap();
    let table = |n| format!("[t{n}]\n{}", "#\n".repeat(5_000));
    fs::write(directory.path().join("f.toml"), (0..1_000).map(table).collect::<String>()).unwrap();
    assert_eq!(dry_run_within_256_mib(&directory, "f.toml --split").expect(0).stdout.lines().count(), 1_000);
}

#[test]
fn a_hash_gets_a_warning_and_a_partly_quoted_cell_is_refused() {
    let host = Host::new();
    let read = json!({"3.10": {"id": 3.1, "sha": 1234e56}});
    host.imports("f.yaml --key-field id", "- {id: 3.10, sha: 1234e56}\n", read, &["`1234e56`"]);
    host.file("f.tsv", "id\tn\n1\t\"Best\" tea\n");
    assert!(host.run("import f.tsv --key-field id").expect(2).stderr.contains("quote"));
}

#[test]
fn a_directory_named_like_a_json_file_hides_no_exported_document() {
    let host = Host::new();
    host.run("put a {}").expect(0);
    host.run("put a.json/b {}").expect(0);
    host.run("export --format automerge --dir out").expect(0);
    let exported = host.take();
    host.run("import out").expect(0);
    assert_eq!(host.take(), exported);
}
