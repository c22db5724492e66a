//! The results of commands while a host holds an overdue edit.

use super::retention::{Fleet, TIMEOUT, ask, connect, json, text};
use crate::support::terminal::typing;
use crate::support::until;

#[test]
fn a_batch_with_a_held_edit_is_neither_confirmed_nor_half_undone() {
    with_a_held_edit("batch", 5);
}

#[test]
fn a_transaction_with_a_held_part_is_neither_confirmed_nor_half_undone() {
    with_a_held_edit("batch --atomic", 6);
}

fn with_a_held_edit(command: &str, exit_once_discarded: i32) {
    let (fleet, hub, till) = Fleet::at_level();
    text(&hub, "inc a /n 100 --confirm 1");
    until("a confirmation", TIMEOUT, || json(&hub, "status")["freshness"][0]["this_run"] == true);
    text(&hub, "peers block till");
    let line = |doc| format!("{{\"op\":\"increment\",\"doc\":\"{doc}\",\"pointer\":\"/n\",\"by\":5}}\n");
    std::fs::write(fleet.path("both"), line("a") + &line("b")).unwrap();
    std::fs::write(fleet.path("other"), line("c") + &line("d")).unwrap();
    let batch = format!("{command} {} --request-id sale", fleet.path("both"));
    text(&till, &batch);
    let undo = format!("undo {}", json(&till, "history b")["items"][0]["unit"].as_str().unwrap());
    text(&hub, "rm a");
    fleet.erase_after_grace(&hub, "a");
    text(&hub, "peers unblock till");
    connect(&hub, &till);
    until("the hub counts the edit", TIMEOUT, || {
        json(&hub, "members").to_string().contains(r#""overdue":1"#)
    });

    let dismiss = ["dismiss", "hidden-changes", "--admin-key", &fleet.path("admin.pem")];
    let declined = typing("n\n", &dismiss, 80, &hub.directory, &hub.directory).expect(2).stdout;
    assert!(declined.contains("till has 1 overdue edit") && declined.contains("[y/N]"), "{declined}");

    assert!(fleet.admin(&hub, "dismiss hidden-changes").expect(2).stderr.contains("--yes"));

    ask(&till, &format!("{batch} --confirm-from hub")).expect(6);
    ask(&till, &format!("{batch} --confirm 1")).expect(6);
    text(&till, &format!("{command} {} --confirm 1 --timeout 60s", fleet.path("other")));
    assert!(ask(&till, &undo).expect(5).stderr.contains("quarantine"));
    assert!(text(&till, "get b /n").contains('5'));

    let change = json(&till, "quarantine a")["change"].take();
    text(&till, &format!("readmit a {} --discard", change.as_str().unwrap()));
    assert!(
        ask(&till, &format!("{batch} --confirm 1")).expect(exit_once_discarded).stderr.contains("discarded")
    );
    text(&till, &undo);
    ask(&till, "get b").expect(3);
}
