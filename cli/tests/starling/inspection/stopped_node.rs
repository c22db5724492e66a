//! A stopped node answers reads as it did while it ran.

use crate::support::spaces::node_with_shop;
use crate::support::{Node, run};

#[test]
fn damage_fails_only_the_reads_that_reach_it_and_doctor_finds_it() {
    let (directory, mut node) = node_with_shop("a");
    let text = "a value that nothing else in the store repeats";
    node.run(&["put", "damaged", &format!(r#"{{"text":"{text}{}"}}"#, ".".repeat(9_000))]).expect(0);
    node.run(&["put", "other", "{}"]).expect(0);
    let pid = rustix::process::Pid::from_child(node.process());
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("a running node");
    node.process().wait().expect("it stops");
    let path = directory.path().join("store.redb");
    let mut bytes = std::fs::read(&path).expect("a store");
    // The first copy is in the WAL.
    let at = bytes.windows(text.len()).rposition(|found| found == text.as_bytes()).expect("the value");
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).expect("a store");
    let offline =
        |args: &[&str]| run([&["--data-dir", directory.path().to_str().expect("UTF-8")], args].concat());
    offline(&["status"]).expect(0);
    offline(&["get", "other"]).expect(0);
    assert!(offline(&["get", "damaged"]).expect(1).stderr.contains("checksum"));
    assert!(offline(&["doctor"]).stdout.contains("checksum"));
}

#[test]
fn a_space_name_means_the_same_on_a_running_and_a_stopped_node() {
    let (directory, node) = node_with_shop("a");
    node.run(&["put", "doc", r#"{"space":1}"#]).expect(0);
    let status = node.run(&["--output", "json", "status"]).expect(0).json();
    let id = status["spaces"][0]["id"].as_str().expect("an ID");
    // This space's name is also the start of the first one's ID.
    node.run(&["space", "create", &id[..2]]).expect(0);
    node.run(&["--space", &id[..2], "put", "doc", r#"{"space":2}"#]).expect(0);
    let check = || {
        let upper = id[..12].to_uppercase();
        for (space, exit, value) in [(&id[..2], 0, "2"), (&id[..3], 3, ""), (&upper, 0, "1"), (id, 0, "1")] {
            let data_dir = directory.path().to_str().expect("UTF-8");
            let ran = run(["--data-dir", data_dir, "--space", space, "get", "doc", "/space"]);
            assert_eq!(ran.expect(exit).line(), value, "{space}");
        }
    };
    check();
    node.kill();
    check();
}

#[test]
fn a_configured_socket_is_used_only_for_its_own_directory() {
    let [home, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    for directory in [&home, &copy] {
        std::fs::write(
            directory.path().join("starling.toml"),
            format!("api_socket = {:?}", home.path().join("other.sock")),
        )
        .expect("a file");
    }
    let node = Node::start(home.path(), &[]);
    node.run(&["space", "create", "s"]).expect(0);
    run(["status", "--check", "--data-dir", home.path().to_str().expect("UTF-8")]).expect(0);
    run(["ls", "--data-dir", copy.path().to_str().expect("UTF-8")]).expect(7);
}
