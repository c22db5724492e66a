//! A space with a bootstrap secret reveals no statements or items to non-members.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use starling_crdt::charter::{Grant, JoinRequest, Label, Role, StatementBody};
use starling_crdt::exchange::{Greeting, Request, Response, encode_message, greeting_tag};
use starling_crdt::id::{AuthorKey, SpaceId};
use starling_crdt::replica::Command;
use starling_crdt::time::WallTime;
use starling_testkit::mesh::Mesh;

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

    let body = StatementBody::Grant(Grant { member, role: Role::Writer, prefix: None, name: None });
    let grant = mesh.charter(0, space).issue(&mesh.nodes[0].identity(), WallTime(1), body).unwrap();
    mesh.command(0, space, Command::Submit(vec![grant])).unwrap();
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
    let ticket = mesh.invite(0, space, Role::Writer);
    let secret = ticket.invite_identity();
    let mut charter = mesh.charter(0, space);
    let grant =
        StatementBody::Grant(Grant { member: secret.key(), role: Role::Writer, prefix: None, name: None });
    charter.insert(charter.issue(&mesh.nodes[0].identity(), WallTime(1), grant).unwrap()).unwrap();
    let request = JoinRequest::new(&ticket, &mesh.nodes[1].identity(), Label::new("host").unwrap());
    let join = charter.witness(&request, secret.key(), WallTime(1)).unwrap().unwrap();
    charter.insert(charter.issue(&secret, WallTime(1), join).unwrap()).unwrap();
    let statements = charter.statements().cloned().collect();
    mesh.command(1, space, Command::Bootstrap { ticket: Box::new(ticket), statements, awaited: None })
        .unwrap();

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
