//! Waits, departures and lag in a fleet whose members keep writing, 80 ms apart.

use std::time::Duration;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::REQUESTS_IN_FLIGHT_PER_PEER_MAX;
use starling_crdt::charter::Role;
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::sync::DocumentSet;
use starling_crdt::replica::{Input, LocalRequest, Nodes, Refusal, Reply, RequestTicket, Waited};
use starling_crdt::replica::{OwnWrites, Subject, WaitRequest};
use starling_testkit::mesh::Mesh;

const SECOND: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(40);
const LEAVE_TICKET: u64 = u64::MAX;

struct Fleet {
    mesh: Mesh,
    space: SpaceId,
    /// Each of these writes 25 times a second.
    writers: Vec<usize>,
}

impl Fleet {
    fn new(size: u8, is_linked: fn(usize, usize) -> bool) -> Self {
        let mut mesh = Mesh::new(size, 1);
        let space = mesh.shared_space();
        let pairs = (0..mesh.nodes.len()).flat_map(|b| (0..b).map(move |a| (a, b)));
        pairs.filter(|(a, b)| !is_linked(*a, *b)).for_each(|(a, b)| mesh.partition(&[a], &[b]));
        mesh.put(0, space, "first", "{}");
        mesh.run(30 * SECOND);
        mesh.distance = 37_000;
        Self { mesh, space, writers: vec![1, 2] }
    }

    fn full(size: u8) -> Self {
        Self::new(size, |_, _| true)
    }

    fn chain(size: u8) -> Self {
        Self::new(size, |a, b| a + 1 == b)
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / WRITE_INTERVAL.as_millis() {
            let now = self.mesh.now;
            for &writer in &self.writers {
                self.mesh.put(
                    writer,
                    self.space,
                    &format!("load/{writer}/{}", now % 7),
                    &format!(r#"{{"at":{now}}}"#),
                );
            }
            self.mesh.run(WRITE_INTERVAL);
        }
    }

    fn reply(&mut self, node: usize, ticket: u64) -> Result<Reply, Refusal> {
        loop {
            if let Some(reply) = self.mesh.nodes[node].replies.remove(&ticket) {
                return reply;
            }
            self.run(WRITE_INTERVAL);
        }
    }

    fn start_wait(&mut self, node: usize, own_writes: Option<OwnWrites>, timeout: Duration) -> u64 {
        let request = WaitRequest::new(Subject::Space(own_writes), Nodes::Reachable, timeout);
        self.mesh.start_request(node, LocalRequest::Wait { space: self.space, wait: request })
    }

    fn start(&mut self, subject: Subject, nodes: Nodes) -> u64 {
        self.mesh.start_request(
            0,
            LocalRequest::Wait { space: self.space, wait: WaitRequest::new(subject, nodes, 3 * SECOND) },
        )
    }

    /// Starts node 0's wait for one member, in both directions.
    fn start_fetch(&mut self, subject: Subject, member: usize, timeout: Duration) -> u64 {
        let groups = vec![[self.mesh.nodes[member].key].into()];
        let wait =
            WaitRequest { groups, fetches: true, ..WaitRequest::new(subject, Nodes::Count(0), timeout) };
        self.mesh.start_request(0, LocalRequest::Wait { space: self.space, wait })
    }

    fn confirm(&mut self, subject: Subject, nodes: Nodes) -> (bool, Vec<usize>) {
        let ticket = self.start(subject, nodes);
        self.finish(0, ticket)
    }

    /// Writes documents whose names are so long that even a few need several requests.
    fn put_many(&mut self, count: usize) -> Vec<DocumentName> {
        let names = Vec::from_iter((0..count).map(|number| format!("many/{number:0500}")));
        names.iter().for_each(|name| _ = self.mesh.put(0, self.space, name, "{}"));
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    /// Returns whether a wait was satisfied, and its holders.
    fn finish(&mut self, node: usize, ticket: u64) -> (bool, Vec<usize>) {
        let Ok(Reply::Waited(Waited { satisfied, holders, .. })) = self.reply(node, ticket) else {
            panic!("refused")
        };
        let nodes = &self.mesh.nodes;
        (satisfied, (0..nodes.len()).filter(|node| holders.contains(&nodes[*node].key)).collect())
    }

    fn wait(&mut self, node: usize, timeout: Duration) -> (bool, Vec<usize>) {
        let ticket = self.start_wait(node, None, timeout);
        self.finish(node, ticket)
    }

    fn start_leaving(&mut self, node: usize) {
        let request = LocalRequest::LeaveSpace { space: self.space, confirm: Some(3 * SECOND) };
        self.mesh.give(node, Input::Local { ticket: RequestTicket(LEAVE_TICKET), request });
    }

    /// Makes a node refuse all further changes.
    fn fill(&mut self, node: usize) {
        self.mesh.restart_with_quota(node, Some(1));
        self.mesh.connect_all();
        self.mesh.run(10 * SECOND);
    }

    fn put_without_gossip(&mut self, node: usize, name: &str) {
        self.mesh.gossip_loss = 100;
        self.mesh.put(node, self.space, name, "{}");
        self.mesh.gossip_loss = 0;
    }

    fn has(&self, node: usize, name: &str) -> bool {
        self.mesh.document(node, self.space, name).is_some()
    }
}

#[test]
fn a_wait_delivers_and_fetches_what_gossip_lost_while_all_write() {
    let mut fleet = Fleet::full(4);
    fleet.writers = vec![0, 1, 2, 3];
    fleet.run(SECOND);
    assert_eq!(fleet.wait(0, SECOND), (true, vec![1, 2, 3]));
    fleet.put_without_gossip(0, "ours");
    fleet.put_without_gossip(3, "theirs");
    assert_eq!(fleet.wait(0, 2 * SECOND), (true, vec![1, 2, 3]));
    assert!((1..4).all(|node| fleet.has(node, "ours")) && fleet.has(0, "theirs"));
}

#[test]
fn members_confirm_over_several_hops() {
    let mut fleet = Fleet::chain(4);
    fleet.run(SECOND);
    fleet.put_without_gossip(0, "ours");
    assert_eq!(fleet.wait(0, 8 * SECOND), (true, vec![1, 2, 3]));
    assert!(fleet.has(3, "ours"));
}

#[test]
fn concurrent_waits_share_the_polls() {
    let mut fleet = Fleet::chain(3);
    let tickets = Vec::from_iter((0..20).map(|_| {
        fleet.run(WRITE_INTERVAL);
        fleet.start_wait(0, None, 4 * SECOND)
    }));
    tickets.into_iter().for_each(|ticket| assert_eq!(fleet.finish(0, ticket), (true, vec![1, 2])));
}

#[test]
fn a_member_that_lacks_an_earlier_write_confirms_nothing_near_or_far() {
    for mut fleet in [Fleet::full(4), Fleet::chain(4)] {
        fleet.fill(3);
        fleet.run(SECOND);
        assert_eq!(fleet.wait(0, 3 * SECOND), (false, vec![1, 2]));
    }
}

#[test]
fn a_write_after_the_start_is_not_waited_for() {
    let mut fleet = Fleet::full(4);
    // Node 3 has more than the waiting node, so no fingerprint can confirm.
    fleet.mesh.restart(3);
    fleet.mesh.put(3, fleet.space, "theirs", "{}");
    fleet.mesh.restart_with_quota(3, Some(1));
    fleet.mesh.connect_all();
    fleet.writers = vec![0, 1];
    assert_eq!(fleet.wait(0, 2 * SECOND), (true, vec![1, 2, 3]));
    assert_eq!(fleet.wait(0, 2 * SECOND), (false, vec![1, 2]));
}

#[test]
fn a_node_that_cannot_fetch_can_still_deliver_and_leave() {
    let mut fleet = Fleet::full(3);
    fleet.fill(0);
    fleet.run(SECOND);
    assert!(!fleet.wait(0, 2 * SECOND).0);
    assert_eq!(fleet.mesh.recovery(0, fleet.space).ahead.len(), 2);
    let ticket = fleet.start_wait(0, Some(OwnWrites { since: 0, change: None }), SECOND);
    assert_eq!(fleet.finish(0, ticket), (true, vec![1, 2]));
    fleet.start_leaving(0);
    assert!(fleet.reply(0, LEAVE_TICKET).is_ok());
}

#[test]
fn a_large_difference_is_confirmed_whole_and_a_small_one_cheaply() {
    let mut fleet = Fleet::full(3);
    let names = Vec::from_iter((0..1_000).map(|number| format!("bulk/{number}")));
    names.iter().for_each(|name| fleet.put_without_gossip(0, name));
    assert!(fleet.wait(0, 10 * SECOND).0);
    assert!(names.iter().all(|name| fleet.has(1, name) && fleet.has(2, name)));
    fleet.run(3 * SECOND);
    let bytes = |fleet: &Fleet| fleet.mesh.nodes.iter().map(|node| node.exchanged.bytes).sum::<usize>();
    let before = bytes(&fleet);
    assert!(fleet.wait(0, SECOND).0);
    // A list of the items would take 30 kB for each neighbour.
    assert!(bytes(&fleet) - before < 15_000, "{}", bytes(&fleet) - before);
}

#[test]
fn an_earlier_heartbeat_confirms_nothing() {
    let mut fleet = Fleet::full(2);
    fleet.writers.clear();
    fleet.mesh.partition(&[0], &[1]);
    fleet.mesh.run(WRITE_INTERVAL);
    assert_eq!(fleet.wait(0, 20 * SECOND), (false, vec![]));
}

#[test]
fn holders_have_the_statements() {
    for mut fleet in [Fleet::full(4), Fleet::chain(4)] {
        fleet.writers.clear();
        fleet.mesh.gossip_loss = 100;
        fleet.mesh.grant(0, fleet.space, 1, Role::Admin);
        fleet.mesh.gossip_loss = 0;
        assert_eq!(fleet.wait(0, 8 * SECOND), (true, vec![1, 2, 3]));
        let charter = |node| fleet.mesh.charter(node, fleet.space).fingerprint();
        assert_eq!([1, 2, 3].map(charter), [charter(0); 3]);
    }
}

#[test]
fn a_node_that_keeps_writing_leaves_with_every_acknowledged_write_delivered() {
    let mut fleet = Fleet::full(3);
    fleet.run(SECOND);
    fleet.start_leaving(0);
    let mut acknowledged = Vec::new();
    while !fleet.mesh.nodes[0].replies.contains_key(&LEAVE_TICKET) {
        let name = format!("late/{}", acknowledged.len());
        fleet.mesh.gossip_loss = 100;
        match fleet.mesh.write(
            0,
            fleet.space,
            &name,
            Edit::Put { value: Json::parse("{}").unwrap(), base: None },
        ) {
            Ok(_) => acknowledged.push(name),
            Err(refusal) => assert_eq!(refusal, Refusal::Leaving),
        }
        fleet.mesh.gossip_loss = 0;
        fleet.run(WRITE_INTERVAL);
    }
    assert!(fleet.reply(0, LEAVE_TICKET).is_ok() && !acknowledged.is_empty());
    assert!([1, 2].iter().any(|node| acknowledged.iter().all(|name| fleet.has(*node, name))));
}

#[test]
fn nodes_that_leave_together_confirm_nothing_and_keep_taking_writes() {
    let mut fleet = Fleet::full(2);
    fleet.writers = vec![0, 1];
    fleet.start_leaving(0);
    fleet.start_leaving(1);
    let request = WaitRequest::new(Subject::of("first".parse().ok(), None), Nodes::Reachable, SECOND);
    let ticket = fleet.mesh.start_request(0, LocalRequest::Wait { space: fleet.space, wait: request });
    assert_eq!(fleet.finish(0, ticket), (false, vec![]));
    for node in 0..2 {
        assert!(matches!(fleet.reply(node, LEAVE_TICKET), Err(Refusal::HeldNowhereElse)));
    }
}

#[test]
fn a_drain_is_confirmed_through_a_neighbour_that_is_stopping_too() {
    let mut fleet = Fleet::chain(4);
    fleet.writers = vec![2, 3];
    fleet.run(SECOND);
    fleet.put_without_gossip(0, "last");
    let tickets = [0, 1].map(|node| {
        fleet.mesh.start_request(node, LocalRequest::Drain { space: fleet.space, timeout: 5 * SECOND })
    });
    assert!(fleet.reply(0, tickets[0]).is_ok() && fleet.has(2, "last"));
    assert!(fleet.reply(1, tickets[1]).is_ok());
}

#[test]
fn lag_tells_writes_in_flight_from_a_member_that_is_behind() {
    let mut fleet = Fleet::full(4);
    fleet.fill(3);
    let keys = Vec::from_iter(fleet.mesh.nodes.iter().map(|node| node.key));
    fleet.run(30 * SECOND);
    let synced = fleet.mesh.recovery(0, fleet.space);
    assert!(synced.lags[&keys[3]] > 2 * SECOND, "{:?}", synced.lags);
    fleet.wait(0, SECOND);
    let asked = fleet.mesh.recovery(0, fleet.space);
    assert!((29..35).contains(&asked.lags[&keys[3]].as_secs()), "{:?}", asked.lags);
    for report in [synced, asked] {
        assert_eq!(report.keeping_up, [keys[1], keys[2]].into());
        assert!(report.lags[&keys[1]] < SECOND / 2);
    }
}

#[test]
fn frequent_prunes_do_not_hold_up_a_wait() {
    let mut fleet = Fleet::full(3);
    fleet.mesh.run(15 * SECOND);
    fleet.mesh.set_retention(fleet.space, [5, 5], &[0]);
    for node in (0..3).cycle().take(30) {
        assert!(fleet.wait(node, 2 * SECOND).0, "at {}", fleet.mesh.now);
        fleet.run(SECOND / 4);
    }
    assert!(fleet.mesh.retention(2, fleet.space).last_prune.is_some());
}

#[test]
fn a_member_that_missed_a_pruned_deletion_confirms_only_once_it_has_that() {
    let mut fleet = Fleet::full(4);
    fleet.mesh.run(15 * SECOND);
    fleet.mesh.set_retention(fleet.space, [5, 5], &[0]);
    fleet.mesh.run(SECOND);
    fleet.mesh.partition(&[0, 1, 2], &[3]);
    fleet.mesh.write(0, fleet.space, "first", Edit::Remove).unwrap();
    fleet.mesh.run(60 * SECOND);
    fleet.mesh.heal();
    let own_writes = Some(OwnWrites { since: 0, change: None });
    let request = WaitRequest::new(Subject::Space(own_writes), Nodes::Count(3), 30 * SECOND);
    let ticket = fleet.mesh.start_request(0, LocalRequest::Wait { space: fleet.space, wait: request });
    assert!(fleet.finish(0, ticket).0 && !fleet.has(3, "first"));
}

fn all_of(names: &[DocumentName]) -> Subject {
    Subject::Documents(names.iter().map(|name| (name.clone(), None)).collect())
}

#[test]
fn only_members_with_every_document_count_and_other_data_does_not() {
    for mut fleet in [Fleet::full(3), Fleet::chain(3)] {
        fleet.writers = vec![1];
        let names = fleet.put_many(150);
        assert_eq!(fleet.confirm(all_of(&names), Nodes::Reachable), (true, vec![1, 2]));
        fleet.fill(2);
        fleet.mesh.put(0, fleet.space, names[149].as_str(), r#"{"n":1}"#);
        assert_eq!(fleet.confirm(all_of(&names), Nodes::Count(2)), (false, vec![1]));
        assert_eq!(fleet.confirm(all_of(&names[..149]), Nodes::Count(2)), (true, vec![1, 2]));
    }
}

#[test]
fn a_wait_lasts_until_a_member_of_each_group_has_confirmed() {
    let mut fleet = Fleet::chain(4);
    let mut request = WaitRequest::new(all_of(&fleet.put_many(2)), Nodes::Count(1), SECOND);
    request.groups = vec![[fleet.mesh.nodes[3].key].into()];
    let ticket = fleet.mesh.start_request(0, LocalRequest::Wait { space: fleet.space, wait: request });
    assert_eq!(fleet.finish(0, ticket), (true, vec![1, 2, 3]));
}

#[test]
fn a_distant_member_with_further_changes_does_not_show_the_same_versions() {
    let mut fleet = Fleet::chain(3);
    let names = fleet.put_many(150);
    fleet.run(3 * SECOND);
    let distant_agrees = |fleet: &mut Fleet| {
        [DocumentSet::Named(names.clone()), DocumentSet::Under("many/".to_owned())]
            .map(|compared| fleet.confirm(Subject::Versions(compared), Nodes::Reachable).1.contains(&2))
    };
    assert_eq!(distant_agrees(&mut fleet), [true, true]);
    fleet.fill(0);
    fleet.mesh.put(2, fleet.space, "many/other", "{}");
    assert_eq!(distant_agrees(&mut fleet), [true, false]);
    fleet.mesh.put(2, fleet.space, names[149].as_str(), r#"{"n":1}"#);
    assert_eq!(distant_agrees(&mut fleet), [false, false]);
    assert_eq!(fleet.confirm(all_of(&names), Nodes::Reachable), (true, vec![1, 2]));
}

#[test]
fn more_waits_than_a_link_can_check_finish_and_leave_room_for_syncs() {
    let mut fleet = Fleet::full(2);
    fleet.writers = vec![0, 1];
    fleet.mesh.distance = 100_000;
    let mut tickets = Vec::new();
    for _ in 0..150 {
        tickets.extend([(); 3].map(|()| fleet.start(Subject::Space(None), Nodes::Reachable)));
        tickets.push(fleet.start(all_of(&["first".parse().unwrap()]), Nodes::Reachable));
        fleet.run(WRITE_INTERVAL);
    }
    assert_eq!(tickets.into_iter().filter(|ticket| !fleet.finish(0, *ticket).0).count(), 0);

    // No response arrives in the time that this takes.
    fleet.mesh.run(SECOND);
    let sent = fleet.mesh.nodes[0].exchanged.requests_sent;
    for _ in 0..50 {
        fleet.start(Subject::Space(None), Nodes::Reachable);
        fleet.start(all_of(&["first".parse().unwrap()]), Nodes::Reachable);
        fleet.mesh.run(Duration::from_millis(3));
    }
    assert!(fleet.mesh.nodes[0].exchanged.requests_sent - sent < REQUESTS_IN_FLIGHT_PER_PEER_MAX);
}

#[test]
fn large_waits_keep_finishing_under_a_lasting_overload() {
    let mut fleet = Fleet::full(2);
    fleet.writers = Vec::new();
    let names = fleet.put_many(256);
    fleet.mesh.distance = 200_000;
    let tickets = [(); 80].map(|()| {
        fleet.run(3 * WRITE_INTERVAL);
        fleet.start(all_of(&names), Nodes::Reachable)
    });
    let confirmed = tickets[50..70].iter().filter(|ticket| fleet.finish(0, **ticket).0).count();
    assert!((5..20).contains(&confirmed), "{confirmed}");
}

#[test]
fn all_needs_every_member_that_is_not_written_off() {
    let mut fleet = Fleet::full(4);
    fleet.mesh.partition(&[3], &[0, 1, 2]);
    fleet.mesh.run(60 * SECOND);
    assert_eq!(fleet.confirm(Subject::Space(None), Nodes::Reachable), (true, vec![1, 2]));
    let ticket = fleet.start(Subject::Space(None), Nodes::All);
    let Ok(Reply::Waited(waited)) = fleet.reply(0, ticket) else { panic!("refused") };
    assert!(!waited.satisfied);
    assert_eq!(waited.missing, [fleet.mesh.nodes[3].key]);
    fleet.mesh.administer(0, fleet.space, |admin| admin.write_off(&waited.missing, false)).unwrap();
    assert_eq!(fleet.confirm(Subject::Space(None), Nodes::All), (true, vec![1, 2]));
}

#[test]
fn a_wait_in_both_directions_fetches_from_distant_members_while_all_write() {
    for document in [None, Some("first")] {
        let mut fleet = Fleet::chain(4);
        fleet.writers = vec![0, 1, 2, 3];
        fleet.run(SECOND);
        fleet.mesh.gossip_loss = 100;
        fleet.mesh.put(3, fleet.space, "first", r#"{"far":true}"#);
        fleet.mesh.gossip_loss = 0;
        let subject = Subject::of(document.map(|name| name.parse().unwrap()), None);
        let ticket = fleet.start_fetch(subject, 3, 10 * SECOND);
        assert!(fleet.finish(0, ticket).0, "{document:?}");
        fleet.mesh.assert_shown(&[0], fleet.space, "first", Some(r#"{"far":true}"#));
    }
}

#[test]
fn a_wait_in_both_directions_fetches_a_document_that_this_node_lacks() {
    let mut fleet = Fleet::chain(4);
    fleet.put_without_gossip(3, "far");
    let ticket = fleet.start_fetch(Subject::of("far".parse().ok(), None), 3, 10 * SECOND);
    assert!(fleet.finish(0, ticket).0 && fleet.has(0, "far"));
    let ticket = fleet.start_fetch(Subject::of("typo".parse().ok(), None), 3, 10 * SECOND);
    assert!(matches!(fleet.reply(0, ticket), Err(Refusal::UnknownDocument(_))));
}

#[test]
fn a_member_whose_changes_cannot_arrive_fails_only_a_wait_that_covers_them() {
    let mut fleet = Fleet::chain(4);
    fleet.writers.clear();
    fleet.fill(1);
    fleet.mesh.put(3, fleet.space, "far", "{}");
    let ticket = fleet.start_fetch(Subject::Space(None), 3, 5 * SECOND);
    assert!(!fleet.finish(0, ticket).0);
    assert!(!fleet.has(0, "far"));
    let ticket = fleet.start_fetch(Subject::of("first".parse().ok(), None), 3, 5 * SECOND);
    assert!(fleet.finish(0, ticket).0);
}
