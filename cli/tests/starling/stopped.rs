//! A stopped node answers reads as it did while it ran.

use crate::node_with_shop;
use crate::support::run;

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
