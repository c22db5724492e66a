//! Tests partial edits (patches, text and lists), batches, write confirmation and `bench`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};

use crate::support::spaces::node_with_shop;
use crate::support::{run_with_input, until, wait_for};

#[test]
fn a_repeated_set_of_a_scalar_is_recorded_once_for_each_request() {
    let (_home, node) = node_with_shop("a");
    let run = |line: &str| node.run(&Vec::from_iter(line.split(' ')));
    run(r#"put d {"on":false}"#).expect(0);
    for line in ["set d /on false -m why", "set d /on false --request-id a", "set d /on false --request-id a"]
    {
        assert!(!run(line).expect(0).stderr.contains("nothing was written"), "{line}");
    }
    assert_eq!(run(r#"patch d {"on":false}"#).expect(0).stderr, "d: unchanged; nothing was written\n");
    assert_eq!(run("history d").expect(0).stdout.lines().count(), 3);
}

#[test]
fn a_repeated_set_of_a_list_is_recorded_only_with_always() {
    let (home, node) = node_with_shop("a");
    let run = |line: &str| node.run(&Vec::from_iter(line.split(' ')));
    run(r#"put d {"on":[1]}"#).expect(0);
    assert_eq!(
        run("set d /on [1] --request-id first").expect(0).stderr,
        "d: unchanged; nothing was written\n"
    );
    for line in ["set d /on [1] -m why", "set d /on [1] --confirm all", r#"put d {"on":[1]} -m why"#] {
        assert!(run(line).expect(0).stderr.contains("set --always"), "{line}");
    }
    assert!(run("set d /on [1] --always --request-id first").stderr.contains("first"));
    assert_eq!(run("history d").expect(0).stdout.lines().count(), 1);

    assert_eq!(run("set d /on [1] --always -m incident").expect(0).stderr, "");
    let file = home.path().join("batch");
    let lines = [
        r#"{"op":"set","doc":"d","pointer":"/on","value":[1]}"#,
        r#"{"op":"put","doc":"d","value":{"on":[1]}}"#,
    ];
    fs::write(&file, lines.join("\n")).expect("a file");
    node.run(&["batch", "--always", file.to_str().expect("UTF-8")]).expect(0);
    let history = run("history d").expect(0).stdout;
    assert!(history.lines().count() == 3 && history.contains("incident"), "{history}");
}

#[test]
fn patch_types_are_inferred_and_patches_are_atomic() {
    let (directory, node) = node_with_shop("one");
    node.run(&["put", "a", r#"{"port":80,"hosts":["x","z"],"old":1}"#]).expect(0);
    let heads = node.run(&["patch", "a", r#"{"port":81,"old":null}"#]).expect(0);
    assert_eq!(heads.line().len(), 64, "a pipe gets the heads alone: {}", heads.stdout);
    let file = directory.path().join("patch.json");
    fs::write(
        &file,
        r#"[{"op":"test","path":"/port","value":81},{"op":"add","path":"/hosts/1","value":"y"}]"#,
    )
    .expect("a file");
    node.run(&["patch", "a", &format!("@{}", file.display())]).expect(0);
    let from_stdin = node.command(&["patch", "a", "-", "--type", "merge"]);
    run_with_input(from_stdin, r#"{"n":{"$counter":1}}"#).expect(0);
    let expected = json!({"port": 81, "hosts": ["x", "y", "z"], "n": {"$counter": 1}});
    assert_eq!(node.run(&["get", "a"]).expect(0).json(), expected);

    let text = r#"[{"op":"remove","path":"/n"},{"op":"test","path":"/port","value":80}]"#;
    let failed = node.run(&["--output", "json", "patch", "a", text]).expect(5);
    assert_eq!(failed.failure()["code"], "patch-test-failed");
    node.run(&["patch", "a", r#"[{"op":"remove","path":"/none"}]"#]).expect(3);
    assert!(node.run(&["patch", "a", "3"]).expect(2).stderr.contains("--help"));
    node.run(&["patch", "a", "{}", "--type", "json"]).expect(2);
    node.run(&["patch", "a", "{}", "--if-heads", heads.line()]).expect(5);
    assert_eq!(node.run(&["get", "a"]).expect(0).json(), expected);
}

#[test]
fn texts_are_spliced_and_lists_inserted_into() {
    let (_directory, node) = node_with_shop("one");
    node.run(&["put", "a", r#"{"t":{"$text":"grüße"},"l":[1]}"#]).expect(0);
    node.run(&["splice", "a", "/t", "2", "1", "u"]).expect(0);
    node.run(&["splice", "a", "/t", "5", "0", "-end"]).expect(0);
    node.run(&["splice", "a", "/t", "0", "1"]).expect(0);
    node.run(&["insert", "a", "/l/0", "\"first\""]).expect(0);
    node.run(&["insert", "a", "/l/-", "{\"last\":true}"]).expect(0);
    let expected = json!({"t": {"$text": "ruße-end"}, "l": ["first", 1, {"last": true}]});
    assert_eq!(node.run(&["get", "a"]).expect(0).json(), expected);
    node.run(&["splice", "a", "/t", "99", "0", "x"]).expect(2);
    node.run(&["splice", "a", "/none", "0", "0", "x"]).expect(3);
    node.run(&["insert", "a", "/t/0", "1"]).expect(2);
    assert!(node.run(&["insert", "a", "/l/0", "bare"]).expect(2).stderr.contains("quotes"));
}

#[test]
fn a_batch_writes_what_is_good_and_names_the_lines_that_are_not() {
    let (directory, node) = node_with_shop("one");
    let lines = concat!(
        r#"{"op":"put","doc":"a","value":{"n":1,"t":{"$text":"x"}}}"#,
        "\n\n",
        "nonsense\n",
        r#"{"op":"increment","doc":"a","pointer":"/c","by":2}"#,
        "\n",
        r#"{"op":"set","doc":"a","pointer":"/n/deeper","value":1}"#,
        "\n",
        r#"{"op":"patch","doc":"b","patch":[{"op":"add","path":"/x","value":[]}]}"#,
        "\n",
        r#"{"op":"burn","doc":"a"}"#,
        "\n",
        r#"{"op":"splice","doc":"a","pointer":"/t","at":1,"insert":"y"}"#,
    );
    let ran = run_with_input(node.command(&["batch"]), lines).expect(2);
    let names: Vec<&str> = ran.stdout.lines().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(names, ["a", "a", "b", "a"]);
    for line in ["-:3: ", "-:5: a: ", "-:7: "] {
        assert!(ran.stderr.contains(line), "{line}: {}", ran.stderr);
    }
    let expected = json!({"n": 1, "t": {"$text": "xy"}, "c": {"$counter": 2}});
    assert_eq!(node.run(&["get", "a"]).expect(0).json(), expected);

    let file = directory.path().join("lines.ndjson");
    fs::write(
        &file,
        "{\"op\":\"delete\",\"doc\":\"a\"}\n{\"op\":\"merge\",\"doc\":\"b\",\"patch\":{\"y\":1}}\n",
    )
    .expect("a file");
    let path = file.display().to_string();
    assert_eq!(node.run(&["batch", "--dry-run", &path]).expect(0).stdout, "a\nb\n");
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "a\nb\n");
    let ran = node.run(&["--output", "json", "batch", &path]).expect(0);
    let results: Vec<Value> =
        ran.stdout.lines().map(|line| serde_json::from_str(line).expect("a JSON line")).collect();
    assert_eq!(results.len(), 2);
    assert!(
        results.iter().all(|result| result["ok"] == true && result["heads"].is_array()),
        "{}",
        ran.stdout
    );
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "b\n");
    node.run(&["batch", "/nonexistent/lines"]).expect(2);
}

#[test]
fn a_batch_sent_again_under_its_request_id_writes_only_what_is_missing() {
    let (_directory, node) = node_with_shop("one");
    let add = |by: u32| format!("{{\"op\":\"increment\",\"doc\":\"a\",\"pointer\":\"/n\",\"by\":{by}}}\n");
    let send = |id: &str, lines: &str| run_with_input(node.command(&["batch", "--request-id", id]), lines);
    let count = || node.run(&["get", "a", "/n"]).expect(0).json()["$counter"].clone();
    // The invalid line in the middle keeps its number, so it can be fixed for the retry.
    send("nightly", &[&add(1), "\n", "{\n", &add(10)].concat()).expect(2);
    assert_eq!(count(), 11);
    let fixed = [&add(1), "\n", &add(100), &add(10), &add(1_000)].concat();
    for _ in 0..2 {
        assert_eq!(send("nightly", &fixed).expect(0).stdout.lines().count(), 4);
        assert_eq!(count(), 1_111);
    }
    // A different line under a used number is rejected, not treated as a retry.
    let refused = send("nightly", &add(5)).expect(2);
    assert!(refused.stderr.contains("request id"), "{}", refused.stderr);
    assert_eq!(count(), 1_111);
    send("weekly", &add(1)).expect(0);
    assert_eq!(count(), 1_112);
}

#[test]
fn each_line_of_a_batch_is_answered_while_the_next_is_not_yet_written() {
    let (_directory, node) = node_with_shop("one");
    let mut command = node.command(&["batch"]);
    let mut batch =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program was built");
    let mut lines = batch.stdin.take().expect("piped");
    let results = batch.stdout.take().expect("piped");
    lines.write_all(b"{\"op\":\"put\",\"doc\":\"a\",\"value\":{}}\n").expect("it reads");
    let answered = thread::spawn(move || {
        let mut line = String::new();
        BufReader::new(results).read_line(&mut line).map(|_| line)
    });
    until("the line is answered", Duration::from_secs(30), || answered.is_finished());
    assert!(answered.join().expect("no reader panics").expect("text").starts_with("a\t"));
    drop(lines);
    wait_for(&mut batch, Duration::from_secs(30)).expect("it ends with its input");
}

#[test]
fn a_batch_of_many_lines_is_answered_to_the_last() {
    let (directory, node) = node_with_shop("one");
    let lines: String = (0..20_000)
        .map(|number| {
            format!("{{\"op\":\"set\",\"doc\":\"d{}\",\"pointer\":\"/n\",\"value\":{number}}}\n", number % 50)
        })
        .collect();
    let ran = run_with_input(node.command(&["batch"]), &lines).expect(0);
    assert_eq!(ran.stdout.lines().count(), 20_000);
    assert_eq!(node.run(&["get", "d7", "/n"]).expect(0).line(), "19957");

    // The batch completes even if its output is closed.
    let file = directory.path().join("lines.ndjson");
    fs::write(&file, lines.replace("/n", "/m")).expect("a file");
    let mut command = node.command(&["batch", &file.display().to_string()]);
    let mut batch = command.stdout(Stdio::piped()).spawn().expect("the program was built");
    drop(batch.stdout.take());
    let ended = wait_for(&mut batch, Duration::from_secs(60)).expect("it ends with its input");
    assert!(ended.success(), "{ended}");
    assert_eq!(node.run(&["get", "d7", "/m"]).expect(0).line(), "19957");
}

#[test]
fn each_of_many_wrong_lines_says_why() {
    let (_directory, node) = node_with_shop("one");
    let lines = format!("{{\"op\":\"put\",\"doc\":\"a\",\"value\":{{}}}}\n{}", "nonsense\n".repeat(60));
    let ran = run_with_input(node.command(&["--output", "json", "batch"]), &lines).expect(2);
    let reported = ran.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("a JSON line"));
    let why = reported.filter(|line| line["why"].as_str().is_some_and(|why| !why.is_empty()));
    assert_eq!(why.count(), 60, "{}", ran.stdout);
}

#[test]
fn bulk_commands_continue_after_their_output_is_closed() {
    let (directory, node) = node_with_shop("one");
    // More records than fit in one page or batch.
    let records: String = (0..1_100).map(|number| format!("{{\"id\":\"r/{number}\"}}\n")).collect();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let file = at("records.ndjson");
    let files = at("files");
    fs::write(&file, records).expect("a file");
    let unread = |args: &[&str]| {
        let mut command = node.command(&[&["--output", "json"][..], args].concat());
        let mut bulk = command.stdout(Stdio::piped()).spawn().expect("the program was built");
        drop(bulk.stdout.take());
        let ended = wait_for(&mut bulk, Duration::from_secs(120)).expect("it ends");
        assert!(ended.success(), "{args:?}: {ended}");
    };
    unread(&["import", "--key-field", "id", &file]);
    assert_eq!(node.run(&["ls", "--count"]).expect(0).line(), "1100");
    unread(&["export", "--dir", &files]);
    assert_eq!(fs::read_dir(directory.path().join("files/r")).expect("a directory").count(), 1_100);
    unread(&["rm", "--prefix", "r/", "--yes"]);
    assert_eq!(node.run(&["ls", "--count"]).expect(0).line(), "0");
}

#[test]
fn a_write_that_too_few_confirm_is_durable_and_ends_with_6() {
    let (directory, node) = node_with_shop("one");
    let ran = node.run(&["put", "a", "{\"n\":1}", "--confirm", "1", "--timeout", "100ms"]).expect(6);
    assert_eq!(ran.line().len(), 64, "the heads are printed all the same: {}", ran.stdout);
    assert!(ran.stderr.contains("confirmed by 0 of 1 other nodes"), "{}", ran.stderr);
    assert!(ran.stderr.contains("no more permanent members"), "{}", ran.stderr);
    assert_eq!(node.run(&["get", "a", "/n"]).expect(0).line(), "1");
    node.run(&["set", "a", "/n", "2", "--confirm", "all"]).expect(0);
    let json = node.run(&["--output", "json", "inc", "a", "/c", "--confirm", "all"]).expect(0).json();
    assert_eq!((&json["confirmed"]["count"], &json["confirmed"]["satisfied"]), (&json!(0), &json!(true)));
    let failed = node.run(&["--output", "json", "rm", "a", "--confirm", "3", "--timeout", "100ms"]).expect(6);
    assert_eq!(failed.failure()["code"], "unconfirmed");
    let file = directory.path().join("x.json");
    fs::write(&file, "{}").expect("a file");
    let path = file.display().to_string();
    node.run(&["import", &path, "--confirm", "1", "--timeout", "100ms"]).expect(6);
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "x\n");
    node.run(&["rm", "--prefix", "x*", "--yes", "--confirm", "1", "--timeout", "100ms"]).expect(6);
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "");
    let from_stdin = node.command(&["batch", "--confirm", "1", "--timeout", "100ms"]);
    run_with_input(from_stdin, "{\"op\":\"put\",\"doc\":\"y\",\"value\":{}}").expect(6);
    node.run(&["put", "a", "{}", "--timeout", "1s"]).expect(2);
    node.run(&["put", "a", "{}", "--confirm", "some"]).expect(2);
}

#[test]
fn a_bench_reports_latency_and_leaves_no_document() {
    let (_directory, node) = node_with_shop("one");
    for workload in ["write", "read", "mixed", "watch", "batch"] {
        let args = ["--output", "json", "bench", "--clients", "2", "--seconds", "1", "--workload", workload];
        let report = node.run(&args).expect(0).json();
        assert_eq!((&report["workload"], &report["errors"]), (&json!(workload), &json!(0)), "{report}");
        let metric = |name: &str| report[name].as_f64().unwrap_or_else(|| panic!("no {name}: {report}"));
        assert!(metric("done") > 0.0 && metric("per_second") > 0.0, "{report}");
        assert!(metric("p50_us") > 0.0 && metric("p50_us") <= metric("p99_us"), "{report}");
        assert!(metric("p99_us") <= metric("max_us"), "{report}");
        assert_eq!(node.run(&["ls"]).expect(0).stdout, "", "{workload}");
    }
    node.run(&["put", "mine", "{}"]).expect(0);
    let refused = node.run(&["bench", "--seconds", "1"]).expect(2);
    assert!(refused.stderr.contains("--yes") && refused.stderr.contains("1 document"), "{}", refused.stderr);
    let ran = node.run(&["bench", "--seconds", "1", "--yes"]).expect(0);
    assert_eq!((ran.stdout.lines().count(), ran.stdout.split('\t').count()), (1, 9), "{}", ran.stdout);
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "mine\n");
    node.run(&["bench", "--clients", "0"]).expect(2);
}

#[test]
fn a_bench_that_is_interrupted_leaves_no_document() {
    let (_directory, node) = node_with_shop("one");
    let mut command = node.command(&["bench", "--clients", "2", "--seconds", "600"]);
    let mut bench = command.stdout(Stdio::null()).spawn().expect("the program was built");
    until("it writes", Duration::from_secs(30), || node.run(&["ls", "--count"]).expect(0).line() != "0");
    let sent = Command::new("kill").args(["-INT", &bench.id().to_string()]).status();
    assert!(sent.expect("kill runs").success());
    let status = wait_for(&mut bench, Duration::from_secs(30)).expect("it ends once it has cleaned up");
    assert_eq!(status.code(), Some(130));
    assert_eq!(node.run(&["ls"]).expect(0).stdout, "");
}
