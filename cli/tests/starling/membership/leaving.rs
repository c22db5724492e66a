//! `starling space leave`.

use crate::support::Node;

#[test]
fn a_space_is_left_only_when_asked_for_and_held_elsewhere_or_forced() {
    let directory = tempfile::tempdir().expect("a directory");
    let a = Node::start(&directory.path().join("a"), &["--name", "a"]);
    a.run(&["space", "create", "shop"]).expect(0);
    a.run(&["put", "x", "{\"n\": 1}"]).expect(0);

    let asked = a.run(&["space", "leave"]).expect(2);
    assert!(asked.stderr.contains("--yes"), "{}", asked.stderr);
    let dry = a.run(&["space", "leave", "--dry-run"]).expect(0);
    assert!(
        dry.stdout.contains("would remove from this node: 1 document with 1 change of the space shop"),
        "{}",
        dry.stdout
    );
    let alone = a.run(&["--output", "json", "space", "leave", "--yes"]).expect(5);
    assert_eq!(alone.failure()["code"], "only-copy");
    a.run(&["get", "x"]).expect(0);

    let ticket = a.run(&["invite", "--role", "admin"]).expect(0).line().to_owned();
    let b = Node::start(&directory.path().join("b"), &["--name", "b", "--join", &ticket]);
    crate::support::until("b holds it", std::time::Duration::from_secs(30), || {
        b.run(&["get", "x"]).code == Some(0)
    });
    let left = a.run(&["space", "leave", "--yes"]).expect(0);
    assert!(left.stdout.contains("held entirely by: b"), "{}", left.stdout);
    a.run(&["get", "x"]).expect(3);
    assert_eq!(a.run(&["space", "list"]).expect(0).stdout, "");
    b.run(&["get", "x"]).expect(0);
    b.run(&["space", "leave", "--yes", "--force"]).expect(0);
    assert_eq!(b.run(&["space", "list"]).expect(0).stdout, "");
}
