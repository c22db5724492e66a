//! Tests `export` as JSON, NDJSON, CSV and Automerge files, on running and stopped nodes. Automerge for JavaScript must open
//! the files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::skip::skip;
use crate::support::{Node, run, run_with_input};

/// Test documents, with a path traversal name and every kind of value.
fn documents() -> BTreeMap<&'static str, Value> {
    BTreeMap::from([
        (
            "config/web",
            json!({"port": 80, "hosts": ["a", {"b": null}], "ratio": 0.1, "on": true, "none": {}}),
        ),
        ("../../escape", json!({"inside": "yes"})),
        (
            "forms",
            json!({"n": {"$counter": -4}, "t": {"$text": "grüße 😀"}, "b": {"$bytes": "AP8="},
                "at": {"$time": "2026-01-02T03:04:05.678Z"}, "big": 9_007_199_254_740_991_i64, "plain": "text"}),
        ),
    ])
}

fn node_with_documents(directory: &Path) -> Node {
    let node = Node::start(directory, &["--name", "one"]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.kill();
    crate::support::unchecked::write_unchecked(directory, "../../escape", "{}");
    let node = Node::start(directory, &["--name", "one"]);
    for (name, value) in documents() {
        node.run(&["put", name, &value.to_string()]).expect(0);
    }
    node.run(&["inc", "forms", "/n", "3"]).expect(0);
    node.run(&["inc", "forms", "/n", "-3"]).expect(0);
    node.run(&["put", "gone", "{}"]).expect(0);
    node.run(&["rm", "gone"]).expect(0);
    node
}

/// Lists the files under a directory as relative paths.
fn files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = vec![directory.to_owned()];
    while let Some(at) = open.pop() {
        for entry in fs::read_dir(at).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                open.push(path);
            } else {
                let inner = path.strip_prefix(directory).expect("it is below");
                found.push(inner.display().to_string());
            }
        }
    }
    found.sort();
    found
}

fn expected() -> Value {
    documents()
        .into_iter()
        .collect::<BTreeMap<_, _>>()
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

#[test]
fn what_is_exported_is_what_is_read_back_running_or_stopped() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = node_with_documents(directory.path());
    let whole = node.run(&["export"]).expect(0);
    assert_eq!(whole.json(), expected());
    assert_eq!(node.run(&["export", "nothing/"]).expect(0).json(), json!({}));
    let one = node.run(&["export", "config/"]).expect(0).json();
    assert_eq!(one, json!({"config/web": documents()["config/web"]}));

    let lines = node.run(&["export", "--format", "ndjson"]).expect(0);
    assert_eq!(lines.stdout.lines().count(), 3);
    let elsewhere = tempfile::tempdir().expect("a directory");
    let other = Node::start(elsewhere.path(), &["--name", "two"]);
    other.run(&["space", "create", "copy"]).expect(0);
    other.kill();
    crate::support::unchecked::write_unchecked(elsewhere.path(), "../../escape", "{}");
    let other = Node::start(elsewhere.path(), &["--name", "two"]);
    run_with_input(other.command(&["batch"]), &lines.stdout).expect(0);
    assert_eq!(other.run(&["export"]).expect(0).stdout, whole.stdout);
    other.kill();

    let out = tempfile::tempdir().expect("a directory");
    let below = out.path().join("exported").display().to_string();
    let ran = node.run(&["export", "--dir", &below]).expect(0);
    assert_eq!(ran.stdout.lines().count(), 3);
    assert_eq!(
        files(out.path()),
        ["exported/%2E./%2E./escape.json", "exported/config/web.json", "exported/forms.json"]
    );
    let text = fs::read_to_string(out.path().join("exported/config/web.json")).expect("a file");
    assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), documents()["config/web"]);

    for wrong in
        [&["export", "--format", "automerge"][..], &["export", "--format", "ndjson", "--dir", &below]]
    {
        assert!(node.run(wrong).expect(2).stderr.contains("--dir"), "{wrong:?}");
    }
    let running = node.run(&["export", "--format", "automerge", "--dir", &below]).expect(0).stdout;
    node.kill();
    let at = directory.path().display().to_string();
    let stopped = |args: &[&str]| run(["--data-dir", &at].iter().chain(args).copied());
    assert_eq!(stopped(&["export"]).expect(0).stdout, whole.stdout);
    assert_eq!(stopped(&["export", "--format", "ndjson"]).expect(0).stdout, lines.stdout);
    let again = out.path().join("again").display().to_string();
    let offline = stopped(&["export", "--format", "automerge", "--dir", &again]).expect(0).stdout;
    assert_eq!(offline.replace("/again/", "/exported/"), running);
    for file in files(Path::new(&again)) {
        let read = |directory: &str| fs::read(Path::new(directory).join(&file)).expect("a file");
        assert_eq!(read(&again), read(&below), "{file}");
    }
}

#[test]
fn a_csv_export_has_every_field_and_no_formula() {
    let (_home, node) = crate::support::spaces::node_with_shop("one");
    assert_eq!(node.run(&["export", "--format", "csv"]).expect(0).stdout, "\u{feff}doc\r\n");
    for (name, value) in [
        ("=a", json!({"qty": {"$counter": -3}, "note": {"$text": "=1+1"}, "@tags": ["é", 1]})),
        ("b", json!({"qty": 1.5, "note": "two\nlines", "doc": true})),
    ] {
        node.run(&["put", name, &value.to_string()]).expect(0);
    }
    assert_eq!(
        node.run(&["export", "--format", "csv"]).expect(0).stdout,
        "\u{feff}_doc,'@tags,doc,note,qty\r\n'=a,\"[\"\"é\"\",1]\",,'=1+1,-3\r\nb,,true,\"two\nlines\",1.5\r\n"
    );
    assert!(node.run(&["export", "--format", "csv", "--dir", "out"]).expect(2).stderr.contains("--dir"));
}

#[test]
fn an_automerge_export_names_the_documents_that_other_programs_show_differently() {
    let (home, node) = crate::support::spaces::node_with_shop("one");
    let mut value = documents()["forms"].clone();
    value["list"] = json!([1.5, null, true, {"big": u64::MAX}]);
    // Both readers pick one of two strings, but automerge keeps both words of a text.
    for (name, ports) in [
        ("alike", ["80", "81", "90"].map(Value::from)),
        ("mixed", ["80", "81", "90"].map(|port| json!({"$text": port}))),
    ] {
        let [base, one, mut other] = ports.map(|port| {
            value["port"] = port;
            value.clone()
        });
        // Automerge prefers the value that follows more operations, so with this field it too picks the later put's.
        other["added"] = json!(true);
        let [base, one, other] = [base, one, other].map(|value| value.to_string());
        node.run(&["put", name, &base]).expect(0);
        let heads = node.run(&["get", name, "--heads"]).expect(0);
        node.run(&["put", name, &one]).expect(0);
        node.run(&["put", name, &other, "--base", heads.line()]).expect(0);
    }
    let out = home.path().join("out").display().to_string();
    let stderr = node.run(&["export", "--format", "automerge", "--dir", &out]).expect(0).stderr;
    assert!(
        stderr.contains(r#""mixed" differently, first at "/port""#) && stderr.lines().count() == 1,
        "{stderr}"
    );
}

/// Runs a command, and returns its output or the error.
fn succeeds(command: &mut Command) -> Result<String, String> {
    let shown = format!("{command:?}");
    let output = command.output().map_err(|error| format!("{shown}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{shown}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Installs the JavaScript checker in a temporary directory. Skips the test if Node.js or its registry is unavailable,
/// unless `STARLING_TEST_REQUIRE` names `node`.
fn javascript() -> Option<tempfile::TempDir> {
    let directory = tempfile::tempdir().expect("a directory");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/automerge-js");
    for file in ["package.json", "package-lock.json", "check.mjs"] {
        fs::copy(source.join(file), directory.path().join(file)).expect("a copy");
    }
    let mut install = Command::new("npm");
    install.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(directory.path());
    match succeeds(&mut install) {
        Ok(_) => Some(directory),
        Err(reason) => {
            skip("node", &reason);
            None
        }
    }
}

#[test]
fn an_automerge_export_opens_in_automerge_for_javascript_with_equal_json() {
    let Some(javascript) = javascript() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let node = node_with_documents(directory.path());
    let out = tempfile::tempdir().expect("a directory");
    let below = out.path().display().to_string();
    node.run(&["export", "--format", "automerge", "--dir", &below]).expect(0);
    let mut check = Command::new("node");
    check.arg("check.mjs").arg(&below).current_dir(javascript.path());
    let found = succeeds(&mut check).expect("automerge opens them all");
    let found: Value = serde_json::from_str(&found).expect("JSON");
    let files = [
        ("config/web", "config/web.automerge"),
        ("../../escape", "%2E./%2E./escape.automerge"),
        ("forms", "forms.automerge"),
    ];
    for (name, file) in files {
        assert_eq!(found[file]["value"], documents()[name], "{name}");
        let heads = node.run(&["get", name, "--heads"]).expect(0);
        assert_eq!(found[file]["heads"], json!([heads.line()]), "{name}");
    }
    assert_eq!(found["forms.automerge"]["changes"], 3, "its history is in it");
    assert_eq!(found.as_object().map(serde_json::Map::len), Some(3));
}

#[test]
fn a_csv_export_imports_as_it_was() {
    let (_home, node) = crate::support::spaces::node_with_shop("one");
    let value = serde_json::json!({"=title": "'=x", "note": "a\r\nb\nc", "phone": "+47 22 33"});
    node.run(&["put", "--", "-x", &value.to_string()]).expect(0);
    let table = node.run(&["export", "--format", "csv"]).expect(0).stdout;
    let import = node.command(&["import", "-", "--format", "csv", "--key-field", "doc", "--prefix", "copy/"]);
    crate::support::run_with_input(import, &table).expect(0);
    assert_eq!(node.run(&["get", "copy/-x"]).expect(0).json(), value);
}
