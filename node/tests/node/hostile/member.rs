//! Scripted peers that send arbitrary messages, as strangers or as members of the space.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use minicbor::bytes::ByteVec;
use starling_api::Client;
use starling_api::space::{CreateInvite, Role, USES_UNLIMITED};
use starling_crdt::base::codec;
use starling_crdt::base::id::{AuthorKey, SpaceId, Topic};
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{JoinRequest, Label, StatementBody, Ticket, VerifiedStatement};
use starling_crdt::history::ItemKey;
use starling_crdt::protocol::sync::{OfferedItem, Request, Response, decode_message, encode_message};
use starling_node::metrics::Registry;
use starling_node::network::{Command, Event, NetworkConfig, NetworkHandle, RequestFailure, start};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;
use zeroize::Zeroizing;

use starling_testkit::mesh::rogue::Rogue;

/// A generous timeout. Reaching it fails the test.
const DEADLINE: Duration = Duration::from_secs(30);

/// The scripted response to the node's next fetch request.
type FetchAnswer = Arc<Mutex<Option<Vec<u8>>>>;

/// A peer without a replica behind it.
pub struct Hostile {
    pub handle: NetworkHandle,
    pub node: AuthorKey,
    events: UnboundedReceiver<Event>,
    fetch_answer: FetchAnswer,
}

impl Hostile {
    /// Connects to a node.
    pub async fn connect(seed: [u8; 32], address: &str) -> Self {
        let (sender, events) = unbounded_channel();
        let config = NetworkConfig::new(Zeroizing::new(seed));
        let fetch_answer = FetchAnswer::default();
        let answers = fetch_answer.clone();
        let own = Arc::new(OnceLock::<NetworkHandle>::new());
        let deliver = {
            let own = own.clone();
            move |event| {
                match (event, own.get()) {
                    (Event::Request { peer, id, body }, Some(handle)) => {
                        let command = Command::Respond { peer, id, body: answer(&body, &answers) };
                        // The node may be gone already.
                        let _ = handle.send(command);
                    }
                    // The receiver is gone only when the test has ended.
                    (event, _) => drop(sender.send(event)),
                }
                Ok(())
            }
        };
        let handle = start(&Handle::current(), &config, &mut Registry::default(), deliver).expect("starts");
        own.set(handle.clone()).expect("set once");
        let node = AuthorKey([0; 32]);
        let mut peer = Self { handle, node, events, fetch_answer };
        peer.send(Command::Dial { peer: None, addresses: vec![address.to_owned()] });
        peer.node = peer
            .wait(|event| match event {
                Event::Identified { peer, .. } => Some(peer),
                _ => None,
            })
            .await;
        peer.wait_until_identified().await;
        peer
    }

    /// The node answers `Busy` until it has learned this peer's version.
    async fn wait_until_identified(&mut self) {
        loop {
            self.ask(encode_message(&Request::Statements {
                space: SpaceId([0; 32]),
                tips: vec![],
                after: 0,
            }));
            let answer = self.answer().await.ok().and_then(|answer| decode_message(&answer).ok());
            let Some(Response::Busy { retry_after_ms }) = answer else { return };
            tokio::time::sleep(Duration::from_millis(retry_after_ms.into())).await;
        }
    }

    async fn answer(&mut self) -> Result<Vec<u8>, RequestFailure> {
        self.wait(|event| match event {
            Event::Response { result, .. } => Some(result),
            _ => None,
        })
        .await
    }

    pub fn send(&self, command: Command) {
        self.handle.send(command).expect("the network takes the command");
    }

    pub fn ask(&self, body: Vec<u8>) {
        self.send(Command::Request { peer: self.node, id: 1, body });
    }

    /// Waits until a request is answered or fails.
    pub async fn answered(&mut self) {
        self.wait(|event| matches!(event, Event::Response { .. }).then_some(())).await;
    }

    /// Gossips to the node.
    pub fn gossip(&self, topic: Topic, payload: Vec<u8>) {
        self.handle.set_topic_members(vec![(
            topic,
            starling_crdt::base::feature::Release::PREVIOUS,
            vec![self.node],
        )]);
        self.send(Command::Publish { topic, payload });
    }

    pub async fn wait<T>(&mut self, mut pick: impl FnMut(Event) -> Option<T>) -> T {
        let found = async {
            loop {
                let event = self.events.recv().await.expect("the network runs");
                if let Some(found) = pick(event) {
                    return found;
                }
            }
        };
        timeout(DEADLINE, found).await.expect("it happens in time")
    }
}

/// Answers a request with the scripted fetch response, or else with an empty one.
fn answer(question: &[u8], fetch_answer: &FetchAnswer) -> Vec<u8> {
    let nothing = || Response::Deltas { incarnations: vec![], deltas: vec![], more: false };
    let none = || Response::Statements { statements: vec![], lacking: vec![], more: false, tips: vec![] };
    let answer = match decode_message::<Request>(question) {
        Ok(Request::Fetch { .. }) => {
            let given = fetch_answer.lock().expect("nobody panics here").take();
            return given.unwrap_or_else(|| encode_message(&nothing()));
        }
        Ok(Request::Hello(_)) => Response::Hello(vec![]),
        Ok(Request::Statements { .. }) => none(),
        Ok(_) => Response::Done,
        Err(error) => panic!("the node asks what cannot be read: {error}"),
    };
    encode_message(&answer)
}

/// Returns the node's listen address.
pub async fn address(node: &Client) -> String {
    node.status().await.expect("a status").listen.first().expect("it listens").clone()
}

/// Returns a new ticket for the space `shop` of a node.
pub async fn ticket(node: &Client, role: Role) -> Ticket {
    let invite = CreateInvite {
        role,
        prefix: None,
        uses: Some(USES_UNLIMITED),
        expires_in_s: Some(starling_api::space::EXPIRES_NEVER),
    };
    let ticket = node.invite("shop", &invite).await.expect("an invite").ticket;
    Ticket::parse(&ticket).expect("a ticket")
}

/// A malicious member, admitted to the space in the ordinary way.
pub struct Member {
    pub peer: Hostile,
    pub rogue: Rogue,
    /// The charter statements from the join response.
    pub statements: Vec<ByteVec>,
}

impl Member {
    /// Joins the space `shop` of a node by its ticket; each number is another member.
    pub async fn join(node: &Client, name: &str, number: u8, role: Role) -> Self {
        Self::join_with(&ticket(node, role).await, node, name, number).await
    }

    pub async fn join_with(ticket: &Ticket, node: &Client, name: &str, number: u8) -> Self {
        let seed = [number; 32];
        let identity = Identity::from_seed(&seed);
        let mut peer = Hostile::connect(seed, &address(node).await).await;
        let name = Label::new(name).expect("a label");
        let request = JoinRequest::new(ticket, &identity, name);
        peer.ask(encode_message(&Request::Join(codec::encode(&request).into())));
        let answer = peer.answer().await.expect("an answer");
        let statements = match decode_message(&answer).expect("readable") {
            Response::Joined(statements) => statements,
            other => panic!("not witnessed: {other:?}"),
        };
        let known = statements.iter().map(|bytes| VerifiedStatement::from_bytes(bytes).expect("signed"));
        let own = |statement: &VerifiedStatement| matches!(&statement.body, StatementBody::Join(join) if join.member == identity.key());
        let tips = known.filter(own).map(|statement| statement.id()).collect();
        let space = ticket.genesis.space_id();
        let rogue = Rogue::new(identity, space, ticket.epoch_key.clone(), number, tips);
        Self { peer, rogue, statements }
    }

    /// Has the node fetch from this member, which answers with `answer`.
    pub fn answer_a_fetch(&self, documents: &[&str], answer: Vec<u8>) {
        *self.peer.fetch_answer.lock().expect("nobody panics here") = Some(answer);
        let item = |name: &&str| OfferedItem {
            key: ItemKey::of(&name.parse().expect("a name"), self.rogue.actor()),
            seq: 9,
            hash: [1; 8],
        };
        let offer = Request::Offer { space: self.rogue.space, items: documents.iter().map(item).collect() };
        self.peer.ask(encode_message(&offer));
    }

    pub async fn leave(self) {
        self.peer.handle.shutdown().await;
    }
}
