//! Waits, confirmations and leaving on a node with overdue edits. Node 0 is the keeper, and node 1 returns.

use std::time::Duration;

use starling_crdt::replica::{LocalRequest, Nodes, Refusal, Reply};
use starling_crdt::replica::{OwnWrites, Subject, WaitRequest};

use super::command;
use super::fleet::Fleet;
use super::overdue::{diverge, field};
use super::undo::counters;

const TIMEOUT: Duration = Duration::from_secs(30);

fn returning(sides: [&str; 2]) -> Fleet {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", sides);
    fleet.stop_pruning();
    fleet
}

fn start(fleet: &mut Fleet, document: Option<&str>, own_writes: Option<OwnWrites>) -> u64 {
    let document = document.map(|name| name.parse().unwrap());
    let wait = WaitRequest::new(Subject::of(document, own_writes), Nodes::Count(1), TIMEOUT);
    fleet.mesh.start_request(1, LocalRequest::Wait { space: fleet.space, wait })
}

fn write(fleet: &mut Fleet, text: &str) -> Option<OwnWrites> {
    let written = fleet.mesh.write(1, fleet.space, "doc", command(text)).unwrap();
    Some(OwnWrites { since: written.position.commit, change: written.changed.then_some(written.heads[0]) })
}

/// Runs the fleet up to the step that answers a wait, and no further.
fn finish(fleet: &mut Fleet, ticket: u64) -> Result<bool, Refusal> {
    loop {
        match fleet.mesh.nodes[1].replies.remove(&ticket) {
            None => fleet.mesh.run_to_next_step(),
            Some(Ok(Reply::Waited(waited))) => return Ok(waited.satisfied),
            Some(other) => return Err(other.unwrap_err()),
        }
    }
}

fn wait(fleet: &mut Fleet, document: Option<&str>, own_writes: Option<OwnWrites>) -> Result<bool, Refusal> {
    let ticket = start(fleet, document, own_writes);
    finish(fleet, ticket)
}

#[test]
fn a_wait_ends_only_when_the_peer_shows_the_automatic_edit() {
    for document in [None, Some("doc")] {
        let mut fleet = returning(["inc /n 3", "inc /n 1"]);
        fleet.reconnect();
        assert_eq!(wait(&mut fleet, document, None), Ok(true));
        assert_eq!(field(&fleet, "doc", "/n"), counters("#14"));
    }
}

/// Runs the keeper's wait for node 1 in both directions, up to the step that answers it.
fn fetch(fleet: &mut Fleet, document: Option<&str>) -> bool {
    let subject = Subject::of(document.map(|name| name.parse().unwrap()), None);
    let wait = WaitRequest { fetches: true, ..WaitRequest::new(subject, Nodes::All, TIMEOUT) };
    let ticket = fleet.mesh.start_request(0, LocalRequest::Wait { space: fleet.space, wait });
    loop {
        match fleet.mesh.nodes[0].replies.remove(&ticket) {
            None => fleet.mesh.run_to_next_step(),
            Some(reply) => return matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied),
        }
    }
}

#[test]
fn a_wait_in_both_directions_covers_the_overdue_edits_of_the_member() {
    for document in [None, Some("doc")] {
        let mut fleet = returning(["inc /n 3", "inc /n 1"]);
        fleet.reconnect();
        assert!(fetch(&mut fleet, document));
        assert_eq!(field(&fleet, "doc", "/n"), counters("#14"));

        let mut fleet = returning(["set /a 3", "set /a 2"]);
        fleet.mesh.put(0, fleet.space, "other", "{}");
        fleet.reconnect();
        assert!(!fetch(&mut fleet, document), "the edit is held");
        assert!(fetch(&mut fleet, Some("other")));
    }
}

#[test]
fn a_held_edit_fails_waits_and_leaving_until_it_is_decided() {
    // After the deletion, the space has no document left.
    for (on_keeper, is_erased) in [("set /a 3", false), ("rm", false), ("inc /n 1", true)] {
        let mut fleet = returning([on_keeper, "set /a 2"]);
        if is_erased {
            fleet.mesh.erase_by_rewrite(0, fleet.space, "doc");
        }
        fleet.reconnect();
        for document in [None, Some("doc")] {
            assert_eq!(wait(&mut fleet, document, None), Err(Refusal::OverdueHeld), "{on_keeper}");
        }
        let leave = LocalRequest::LeaveSpace { space: fleet.space, confirm: Some(TIMEOUT) };
        let refusal = fleet.mesh.request_later(1, leave, 2 * TIMEOUT).unwrap_err();
        assert_eq!(refusal, Refusal::OverdueHeld);
        fleet.wait(5);
        assert_eq!(fleet.mesh.recovery(0, fleet.space).overdue, [(fleet.mesh.nodes[1].key, 1)].into());
        fleet.discard(1, "doc");
        assert_eq!(wait(&mut fleet, None, None), Ok(true));
    }
}

#[test]
fn a_confirmation_follows_its_own_write_and_ignores_older_edits() {
    let mut fleet = returning(["set /a 3", "set /a 2"]);
    let writes = ["inc /n 1", "set /a 4", "set /a 4"].map(|text| write(&mut fleet, text));
    let [sale, clash, repeat] = writes.map(|own| start(&mut fleet, Some("doc"), own));
    fleet.reconnect();
    assert_eq!(finish(&mut fleet, sale), Ok(true));
    assert_eq!(field(&fleet, "doc", "/n"), counters("#11"));
    assert_eq!(
        [clash, repeat].map(|ticket| finish(&mut fleet, ticket)),
        [const { Err(Refusal::OverdueHeld) }; 2]
    );

    assert_eq!(wait(&mut fleet, Some("doc"), writes[0]), Ok(true), "a retry");
    let later = write(&mut fleet, "inc /n 1");
    assert_eq!([None, Some("doc")].map(|document| wait(&mut fleet, document, later)), [Ok(true), Ok(true)]);
    (0..2).for_each(|_| fleet.discard(1, "doc"));
    assert_eq!(wait(&mut fleet, Some("doc"), writes[1]), Err(Refusal::OverdueGivenUp));
}

#[test]
fn a_peer_does_not_confirm_a_change_that_its_base_rejects() {
    for delay_ms in 0..12 {
        let mut fleet = Fleet::with_keepers(2, &[0]);
        // The base knows each author's last change, so the keeper can store one that follows it.
        fleet.run(1, "doc", "set /a 1");
        fleet.split();
        fleet.run(0, "doc", "set /a 3");
        fleet.wait_for_prune();
        fleet.reconnect();
        fleet.mesh.run(Duration::from_millis(delay_ms * delay_ms));
        let own = write(&mut fleet, "set /a 2");
        let is_confirmed = wait(&mut fleet, Some("doc"), own) == Ok(true);
        assert_eq!(is_confirmed, fleet.value(0, "doc").unwrap().to_text() == r#"{"a":2}"#, "{delay_ms}");
        if !is_confirmed {
            fleet.discard(1, "doc");
            fleet.wait_for_prune();
            assert_eq!([0, 1].map(|node| fleet.quarantined(node, "doc").len()), [0; 2], "{delay_ms}");
        }
    }
}

#[test]
fn a_wait_fails_if_its_overdue_write_is_discarded() {
    let mut fleet = Fleet::with_keepers(2, &[0]);
    diverge(&mut fleet, "doc", ["inc /n 3", "inc /n 1"]);
    let own = write(&mut fleet, "inc /n 1");
    fleet.postpone_overdue_edits();
    fleet.heal();
    assert_eq!(wait(&mut fleet, None, None), Err(Refusal::OverduePending));
    let ticket = start(&mut fleet, Some("doc"), own);
    (0..2).for_each(|_| fleet.discard(1, "doc"));
    assert_eq!(finish(&mut fleet, ticket), Err(Refusal::OverdueGivenUp));
}
