//! Hosts with a bootstrap secret introduce themselves, but reveal no statements or items to non-members.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Charter, CloseInvite, Grant, JoinRequest, Label, Role, StatementBody, Ticket};
use starling_crdt::protocol::sync::{Greeting, Request, Response, encode_message, greeting_tag};
use starling_crdt::replica::LocalRequest;
use starling_testkit::mesh::Mesh;

/// Has node 0 sign and submit a statement.
fn issue(mesh: &mut Mesh, space: SpaceId, body: StatementBody) {
    let statement = mesh.charter(0, space).issue(&mesh.nodes[0].identity(), WallTime(1), body).unwrap();
    mesh.request(0, LocalRequest::Submit { space, statements: vec![statement] }).unwrap();
}

/// A bootstrap secret: a ticket whose key is a member, and the membership log at the time of its issue.
struct Secret {
    ticket: Ticket,
    charter: Charter,
}

impl Secret {
    fn new(mesh: &mut Mesh, space: SpaceId) -> Self {
        let ticket = mesh.invite(0, space, Role::Writer);
        let member = ticket.invite_identity().key();
        issue(
            mesh,
            space,
            StatementBody::Grant(Grant { member, role: Role::Writer, prefix: None, name: None }),
        );
        Self { ticket, charter: mesh.charter(0, space) }
    }

    /// Has a node approve its own join.
    fn admit(&self, mesh: &mut Mesh, index: usize) {
        let witness = self.ticket.invite_identity();
        let request =
            JoinRequest::new(&self.ticket, &mesh.nodes[index].identity(), Label::new("host").unwrap());
        let body = self.charter.witness(&request, witness.key(), WallTime(1)).unwrap().unwrap();
        let join = self.charter.issue(&witness, WallTime(1), body).unwrap();
        let statements = self.charter.statements().cloned().chain([join]).collect();
        let ticket = Box::new(self.ticket.clone());
        mesh.request(index, LocalRequest::Bootstrap { ticket, statements, awaited: None }).unwrap();
    }
}

/// Returns the requests that node 0 sends to a stranger who knows the space's ID and claims to lack all its statements.
fn sent_to_stranger(mesh: &mut Mesh, space: SpaceId, stranger: AuthorKey) -> Vec<Request> {
    let tag = greeting_tag(space, stranger, mesh.nodes[0].key);
    let sent = Rc::new(RefCell::new(Vec::new()));
    let record = Rc::clone(&sent);
    mesh.rogue_up(
        0,
        stranger,
        Box::new(move |request| {
            let request = request.ok()?;
            let response = match &request {
                Request::Hello(_) => Response::Hello(vec![Greeting { tag, statements: [1; 8], items: 1 }]),
                Request::Statements { tips, .. } => Response::Statements {
                    statements: Vec::new(),
                    lacking: tips.clone(),
                    more: false,
                    tips: Vec::new(),
                },
                _ => Response::Done,
            };
            record.borrow_mut().push(request);
            Some(encode_message(&response))
        }),
    );
    mesh.run(Duration::from_secs(60));
    sent.take()
}

#[test]
fn a_stranger_who_knows_the_id_of_a_bootstrapped_space_is_sent_no_statement_or_item() {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.create_space(0);
    mesh.put(0, space, "doc", r#"{"a": 1}"#);
    let member = mesh.invite(0, space, Role::Writer).invite_identity().key();

    // Without a bootstrap secret the ID is private, so knowing it is enough.
    let sent = sent_to_stranger(&mut mesh, space, AuthorKey([0xfe; 32]));
    assert!(sent.iter().any(|request| matches!(request, Request::TakeStatements { .. })), "{sent:?}");

    issue(
        &mut mesh,
        space,
        StatementBody::Grant(Grant { member, role: Role::Writer, prefix: None, name: None }),
    );
    let sent = sent_to_stranger(&mut mesh, space, AuthorKey([0xff; 32]));
    assert!(sent.iter().any(|request| matches!(request, Request::Statements { .. })), "{sent:?}");
    assert!(
        sent.iter().all(|request| matches!(request, Request::Hello(_) | Request::Statements { .. })),
        "{sent:?}"
    );
}

#[test]
fn a_host_of_another_space_that_dials_in_is_sent_no_introduction() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.create_space(0);
    Secret::new(&mut mesh, space).admit(&mut mesh, 1);

    let sent = Rc::new(RefCell::new(Vec::new()));
    let record = Rc::clone(&sent);
    mesh.rogue_up(
        1,
        AuthorKey([0xff; 32]),
        Box::new(move |request| {
            record.borrow_mut().push(request.ok()?);
            Some(encode_message(&Response::Hello(Vec::new())))
        }),
    );
    mesh.run(Duration::from_secs(60));
    let sent = sent.take();
    assert!(!sent.is_empty() && sent.iter().all(|request| matches!(request, Request::Hello(_))), "{sent:?}");
}

/// Node 2 connects to node `seed` with a closed secret, and gets a new one after `pause`. Returns true if it then joins
/// and syncs. The secrets name node 0 as a member, but not node 1, which has no introduction of its own either.
fn joins_with_new_secret(seed: usize, is_closed_first: bool, pause: Duration) -> bool {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.create_space(0);
    mesh.put(0, space, "doc", r#"{"a":1}"#);
    let old = Secret::new(&mut mesh, space);
    let earlier = (!is_closed_first).then(|| Secret::new(&mut mesh, space));
    issue(&mut mesh, space, StatementBody::CloseInvite(CloseInvite { invite: old.ticket.invite }));
    let new = earlier.unwrap_or_else(|| Secret::new(&mut mesh, space));
    let ticket = Box::new(mesh.invite(0, space, Role::Writer));
    mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect(1, 0);
    mesh.run(Duration::from_secs(10));

    mesh.partition(&[2], &[1 - seed]);
    old.admit(&mut mesh, 2);
    mesh.connect(2, seed);
    mesh.run(pause);
    let host = mesh.nodes[2].key;
    assert!(!mesh.charter(seed, space).is_member(host));

    new.admit(&mut mesh, 2);
    mesh.run(Duration::from_secs(10));
    mesh.charter(seed, space).is_member(host)
        && mesh.document(2, space, "doc") == mesh.document(0, space, "doc")
}

#[test]
fn a_host_that_connected_with_a_closed_secret_joins_when_it_gets_a_new_one() {
    for (seed, is_closed_first) in [(0, true), (0, false), (1, true), (1, false)] {
        for pause in [0, 50, 100, 150, 200, 300, 1_000, 10_000].map(Duration::from_millis) {
            assert!(
                joins_with_new_secret(seed, is_closed_first, pause),
                "{seed} {is_closed_first} {pause:?}"
            );
        }
    }
}
