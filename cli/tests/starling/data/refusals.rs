//! Commands that refuse where they would drop, overwrite or misplace data, and the options that say what was meant.

use std::fs;

use serde_json::{Value, json};

use super::import::Host;
use crate::support::spaces::member_of;
use crate::support::{run_with_input, until};

impl Host {
    /// Checks that a command fails with this code and advice, and changes no document.
    #[track_caller]
    fn refuses(&self, line: &str, code: i32, advice: &str) {
        let before = self.run("export").expect(0).stdout;
        let stderr = self.run(line).expect(code).stderr;
        assert!(stderr.contains(advice), "{line}: {stderr}");
        assert_eq!(self.run("export").expect(0).stdout, before, "{line}");
    }
}

#[test]
fn a_long_pipe_stops_at_the_first_name_with_a_second_value() {
    let host = Host::new();
    let line = |id: u32, n: u32| format!("{{\"id\":{id},\"n\":{n}}}\n");
    let log = String::from_iter((0..600).map(|id| line(id, 0))) + &line(1, 0) + &line(2, 1) + &line(600, 0);
    let stderr = host.pipe("import - --key-field id", &log).expect(2).stderr;
    assert!(stderr.contains("-:602: ") && stderr.contains("the 600 documents before"), "{stderr}");
    assert_eq!(host.run("get 2 /n").expect(0).line(), "0");
    host.run("get 600").expect(3);
    host.pipe("import - --key-field id --keep-last", &log).expect(0);
    assert_eq!(host.run("get 2 /n").expect(0).line(), "1");
}

#[test]
fn an_existing_document_or_deployment_changes_in_steps_only_on_request() {
    let host = Host::new();
    let large =
        |letter: &str| Value::from_iter((0..3).map(|n| (n.to_string(), letter.repeat(500_000)))).to_string();
    host.file("large.json", large("a"));
    host.run("import large.json").expect(0);
    host.run("import large.json").expect(0);
    host.file("large.json", large("b"));
    host.refuses("import large.json", 2, "--in-steps");
    host.run("import large.json --in-steps").expect(0);
    assert_eq!(host.take()["large"].to_string(), large("b"));

    let write_all = |value: &str| (0..1_025).for_each(|n| host.file(&format!("many/{n}.json"), value));
    write_all("{}");
    host.refuses("apply many --prefix c/ --atomic", 2, "without --atomic");
    host.run("apply many --prefix c/").expect(0);
    write_all(r#"{"v":2}"#);
    host.refuses("apply many --prefix c/", 2, "--in-steps");
    host.run("apply many --prefix c/ --in-steps").expect(0);
    assert_eq!(host.run("get c/1024 /v").expect(0).line(), "2");
}

#[test]
fn nothing_is_deleted_below_an_empty_directory() {
    let host = Host::new();
    for target in ["--prefix c/ --prune", "--bundle b"] {
        let apply = format!("apply source {target}");
        host.file("source/a.json", "{}");
        host.file("source/sites/north/b.json", "{}");
        host.run(&apply).expect(0);
        fs::remove_file(host.path("source/sites/north/b.json")).unwrap();
        host.file("source/sites/.git", "");
        host.refuses(&apply, 2, "source/sites has no files");
        host.run(&format!("{apply} --allow-empty")).expect(0);
        host.run(&apply).expect(0);
    }
}

#[test]
fn a_bundle_has_hidden_files_only_on_request() {
    let host = Host::new();
    for name in ["index.html", "admin/.htaccess", ".git/config", ".gitignore", "img/.DS_Store"] {
        host.file(&format!("site/{name}"), "text");
    }
    host.refuses("apply site --bundle site", 2, "admin/.htaccess: it is hidden");
    for (action, is_deployed) in [("include", true), ("skip", false)] {
        host.run(&format!("apply site --bundle site --allow-empty --hidden {action}")).expect(0);
        host.run("sync site --bundle --to www --once").expect(0);
        assert_eq!(fs::exists(host.path("www/admin/.htaccess")).unwrap(), is_deployed);
        assert!(!fs::exists(host.path("www/.gitignore")).unwrap());
    }
}

#[test]
fn an_export_refuses_a_directory_with_a_file_that_it_would_leave_behind() {
    let host = Host::new();
    host.file("dump/package.json", r#"{"name": "scripts"}"#);
    for name in ["a/ann", "a/b:b", "c"] {
        host.run(&format!("put {name} {{}}")).expect(0);
    }
    host.run("export --dir dump").expect(0);
    fs::remove_file(host.path("dump/package.json")).unwrap();
    host.run("export --dir dump").expect(0);
    host.run("rm a/b:b").expect(0);
    host.run("set a/ann /n 1").expect(0);
    host.run("export c --dir dump").expect(0);
    host.refuses("export a/ --dir dump", 2, "dump/a/b%3Ab.json");
    // Git keeps no empty directory.
    fs::remove_dir(host.path("dump/.starling-export")).unwrap();
    host.refuses("export --dir dump", 2, "dump/a/b%3Ab.json");
    assert_eq!(fs::read_to_string(host.path("dump/a/ann.json")).unwrap(), "{}\n");
    assert!(host.run("import dump --dry-run").expect(2).stderr.contains("--format export"));
    host.refuses("apply dump --prefix copy/", 2, ".starling-export/.gitkeep");
    host.file("dump/.starling-export/.gitkeep", "");
    host.run("apply dump --prefix copy/").expect(0);
    host.run("get copy/a/b:b").expect(0);
}

#[test]
fn a_time_needs_an_offset_unless_the_host_is_on_utc() {
    let host = Host::new();
    host.run("put a/b {}").expect(0);
    let run = |zone: &str, line: &str| {
        let mut command = host.node.command(&line.split(' ').collect::<Vec<_>>());
        command.env("TZ", zone);
        run_with_input(command, "")
    };
    let stderr = run("EST5", "revert --prefix a/ --to 2020-01-31T12:00").expect(2).stderr;
    assert!(stderr.contains("T12:00:00-05:00") && stderr.contains("2020-01-31T12:00:00Z"), "{stderr}");
    run("EST5", "export --at 2020-01-31").expect(2);
    run("EST5", "history --since 2020-01-31").expect(0);
    run("UTC0", "export --at 2020-01-31T12:00").expect(0);
    host.refuses("revert a/b --to 9000-01-01T00:00:00Z", 2, "future");
}

#[test]
fn a_mistyped_pointer_prefix_or_pattern_is_refused() {
    let host = Host::new();
    host.run(r#"put web {"limits":{},"odd":{"":1}}"#).expect(0);
    for line in ["set web /limits/ 1", "inc web /limits/ 1", "set web / {}"] {
        host.refuses(line, 2, "empty name");
    }
    host.refuses("resolve web /limtis 1", 3, "starling conflicts");
    host.run("set web /odd/ 2").expect(0);
    host.run("resolve web /odd/ 2").expect(0);
    for line in
        ["ls /web", "export ./web", "watch /web", "conflicts a//", "rm --prefix /web/", "history --prefix /w"]
    {
        host.refuses(line, 2, "no name can start with");
    }
    host.refuses("ls --where match(@.a,'(')", 2, "pattern");
    host.refuses(r#"put .starling-rules {"/web":"@.a"}"#, 2, "try web");
}

#[test]
fn an_entry_is_changed_whole_and_removed_only_by_its_node() {
    let host = Host::new();
    let (_home, other) = member_of(&host.node, "two");
    other.run(&["put", "svc", r#"{"port":80}"#, "--ttl", "1h"]).expect(0);
    until("the entry arrives", std::time::Duration::from_mins(1), || host.run("get svc").code == Some(0));
    for line in ["set svc /port 1", "inc svc /n 1", r#"patch svc {"n":1}"#] {
        host.refuses(line, 5, "expiring entry");
    }
    host.file("delete.ndjson", r#"{"op":"delete","doc":"svc"}"#);
    for line in ["rm svc", "put svc {} --ttl 0s", "batch delete.ndjson", "batch --atomic delete.ndjson"] {
        host.refuses(line, 4, "expiring entry of node");
    }
    host.run(r#"put svc {"port":1}"#).expect(0);
    host.run("set svc /port 2").expect(0);
    assert_eq!(host.take(), json!({"svc": {"port": 2}}));
}
