//! An outage as scripts see it: `status --check`, piped `status` and `doctor`.

use std::time::Duration;

use crate::support::json_schema::fits;
use crate::support::spaces::founder;
use crate::support::{Node, run, until};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_lost_founder_fails_the_check_until_it_is_revoked_and_keeps_its_name() {
    let (first, founder) = crate::support::spaces::node_with_shop("east-1");
    let second = tempfile::tempdir().expect("a directory");
    let node = Node::start(second.path(), &["--name", "west-1"]);
    assert!(node.run(&["status", "--check"]).expect(8).stdout.starts_with("not-joined\t"));
    founder.run(&["put", "flags", "{}"]).expect(0);
    node.run(&["join", "--wait", founder.run(&["invite"]).expect(0).line()]).expect(0);
    until("the name arrives", TIMEOUT, || node.run(&["history", "flags"]).stdout.contains("east-1"));
    assert_eq!(node.run(&["status", "--check"]).expect(0).line(), "ok");
    node.run(&["--space", "other", "status", "--check"]).expect(3);

    until("the grant is made", TIMEOUT, || {
        founder.run(&["grant", "west-1", "--role", "admin"]).code == Some(0)
    });
    until("the grant arrives", TIMEOUT, || node.run(&["invite"]).code == Some(0));
    founder.kill();
    let directory = first.path().to_str().expect("UTF-8");
    run(["--data-dir", directory, "status", "--check"]).expect(7);
    until("the outage shows", TIMEOUT, || node.run(&["status", "--check"]).code == Some(8));
    let check = node.run(&["status", "--check", "--output", "json"]).expect(8).json();
    fits("status-check", &check);
    assert_eq!(check["causes"][0]["code"], "away");
    assert!(node.run(&["status"]).expect(0).stdout.contains("host\teast-1: "));
    let doctor = node.run(&["doctor"]).stdout;
    assert!(doctor.lines().any(|line| line.contains("\tmembers\t") && line.contains("east-1")), "{doctor}");

    let members = node.run(&["members", "--output", "json"]).expect(0).json();
    let key = members["items"][0]["key"].as_str().expect("the founder's key");
    let senior = format!("{directory}/identity.pem");
    node.run(&["revoke", key, "--admin-key", &senior, "--keep-invite", "--yes", "--allow-stale"]).expect(0);
    node.kill();
    let node = Node::start(second.path(), &[]);
    node.run(&["status", "--check"]).expect(0);
    for command in ["history", "charter"] {
        assert!(node.run(&[command]).expect(0).stdout.contains("east-1"), "{command}");
    }
}

#[test]
fn piped_status_names_the_space_of_each_member_list() {
    let directory = tempfile::tempdir().unwrap();
    let node = founder(directory.path());
    node.run(&["space", "create", "depot"]).expect(0);
    let status = node.run(&["status", "--all"]).expect(0).stdout;
    for space in ["shop", "depot"] {
        let mut lines = status.lines().skip_while(|line| !line.starts_with(&format!("members of\t{space} ")));
        assert!(lines.nth(1).is_some_and(|row| row.starts_with("one\tadmin")), "{status}");
    }
}
