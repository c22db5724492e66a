//! `starling config` and `starling log-level`.

use std::fs;

use crate::support::{Node, run, run_with_input, starling};

#[test]
fn the_configuration_is_shown_with_where_each_value_came_from() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path().display().to_string();
    let file = directory.path().join("starling.toml");
    fs::write(&file, "mdns = false\njoin = [\"starling-ticket-secret\"]\n").expect("a file");
    let mut command = starling(["config", "show", "--data-dir", &at, "--name", "here"]);
    command.env("STARLING_LOG_LEVEL", "debug");
    let ran = run_with_input(command, "").expect(0);
    for line in [
        format!("data_dir\t{at}\t--data-dir"),
        "name\there\t--name".to_owned(),
        format!("mdns\tfalse\t{}:1", file.display()),
        "log_level\tdebug\tSTARLING_LOG_LEVEL".to_owned(),
        "profile\tlan\tdefault".to_owned(),
    ] {
        assert!(ran.stdout.lines().any(|found| found == line), "{line} is not in\n{}", ran.stdout);
    }
    assert!(!ran.stdout.contains("secret"), "{}", ran.stdout);

    let json = run(["--output", "json", "--data-dir", &at, "config", "show", "--no-mdns"]).expect(0).json();
    let items = json["items"].as_array().expect("items");
    let mdns = items.iter().find(|item| item["key"] == "mdns").expect("mdns");
    assert_eq!(
        *mdns,
        serde_json::json!({"key": "mdns", "value": "false", "source": "flag", "from": "--no-mdns"})
    );
}

#[test]
fn a_configuration_that_cannot_work_ends_with_2_and_names_its_line() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path().display().to_string();
    let file = directory.path().join("starling.toml");
    run(["config", "check", "--data-dir", &at]).expect(0);
    for (text, message) in [
        ("name = \"a\"\nlog_levle = \"info\"\n", ":2: unknown key `log_levle`; did you mean `log_level`?"),
        ("\nlisten = [\"nowhere\"]\n", ":2: listen: "),
        ("log_level = \"x=y=z\"\n", ":1: log_level: "),
        ("log_level = \"inof\"\n", ":1: log_level: invalid log level \"inof\""),
        ("join = [\"starling-ticket-bad\"]\n", ":1: join: "),
        ("advertise = [\"/ip4/x\"]\n", ":1: advertise: "),
        ("api_socket_group = \"no such group\"\n", ":1: api_socket_group: "),
    ] {
        fs::write(&file, text).expect("a file");
        // A service manager does not restart a process that exits with 2.
        for command in [&["config", "check"][..], &["up"]] {
            let ran = run([command, &["--data-dir", &at]].concat()).expect(2);
            assert!(ran.stderr.contains(&format!("{}{message}", file.display())), "{}", ran.stderr);
            assert!(!ran.stderr.contains("ticket-bad"), "{}", ran.stderr);
        }
        run(["--output", "json", "config", "check", "--data-dir", &at]).expect(2);
    }
}

#[test]
fn a_running_node_logs_by_the_filter_it_is_given() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--log-level", "warn"]);
    assert_eq!(node.run(&["log-level"]).expect(0).line(), "warn");
    assert_eq!(node.run(&["log-level", "info"]).expect(0).line(), "info");
    assert_eq!(node.run(&["--output", "json", "log-level"]).expect(0).json()["filter"], "info");
    crate::support::until("the change is logged", std::time::Duration::from_secs(30), || {
        node.log().contains("log_level")
    });
    let wrong = node.run(&["log-level", "a=b=c"]).expect(2);
    assert!(
        wrong.stderr.contains("invalid log filter") && wrong.stderr.contains("starling log-level"),
        "{}",
        wrong.stderr
    );
    node.run(&["log-level", ""]).expect(2);
    assert_eq!(node.run(&["log-level"]).expect(0).line(), "info");
}
