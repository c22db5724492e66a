//! Inputs for the nodes of a mesh: client requests and messages from scripted peers.

use std::time::Duration;

use starling_crdt::base::address::Address;
use starling_crdt::base::codec;
use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId, Topic};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::{self, EpochKey};
use starling_crdt::charter::{Label, Role, Ticket};
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::protocol::sync::Request;
use starling_crdt::replica::{
    Condition, Input, LocalRequest, MessageToken, Refusal, Reply, RequestTicket, Write, WriteOptions,
    WriteOutcome, WriteRequest, Written,
};

use super::{Answering, EPOCH, Mesh};

impl Mesh {
    /// Steps a node with one input and returns its effects.
    pub fn give(&mut self, index: usize, input: Input) -> Vec<String> {
        let before = self.nodes[index].effects.len();
        self.nodes[index].inbox.push(input);
        self.step(index);
        self.nodes[index].effects[before..].to_vec()
    }

    /// Puts an input into a node's inbox for its next step.
    pub fn send_now(&mut self, index: usize, input: Input) {
        self.nodes[index].inbox.push(input);
    }

    /// Delivers a peer's request to a node, validated as in the shell.
    pub fn ask_node(&mut self, to: usize, peer: AuthorKey, id: u64, request: Request) -> Vec<String> {
        let request = Ok(self.nodes[to].replica.validator().validate(request));
        self.give(to, Input::Request { peer, id, request })
    }

    /// Hands a node a gossip payload from `from`; it spreads further if the node accepts it.
    pub fn gossip(&mut self, to: usize, from: AuthorKey, topic: Topic, payload: &[u8]) -> Vec<String> {
        let (space, frame) = self.nodes[to].replica.validator().validate_gossip(topic, payload);
        self.sequence += 1;
        let token = MessageToken(self.sequence);
        self.held.insert((to, token.0), (topic, payload.to_vec(), usize::MAX));
        self.give(to, Input::Gossip { from, token, space, frame })
    }

    /// The published payloads, with a message of its own for each delta, as large ones have.
    pub fn published_one_by_one(&self) -> Vec<(Topic, Vec<u8>)> {
        let key = EpochKey::from_bytes(EPOCH);
        let split = |(topic, payload): &(Topic, Vec<u8>)| {
            let frame = seal::open(&key, payload).ok().and_then(|plain| codec::decode(&plain, "frame").ok());
            let Some(Frame::Deltas(incarnation, deltas, _)) = frame else {
                return vec![(*topic, payload.clone())];
            };
            let frames =
                deltas.into_iter().map(|delta| Frame::Delta { incarnation: incarnation.clone(), delta });
            frames.map(|frame| (*topic, frame.seal(&key))).collect()
        };
        self.published.iter().flat_map(split).collect()
    }

    /// Hands a node gossip payloads in one step, as if from `from`.
    pub fn gossip_batch(&mut self, to: usize, from: AuthorKey, payloads: &[(Topic, Vec<u8>)]) {
        for (topic, payload) in payloads {
            let (space, frame) = self.nodes[to].replica.validator().validate_gossip(*topic, payload);
            self.sequence += 1;
            let token = MessageToken(self.sequence);
            self.nodes[to].inbox.push(Input::Gossip { from, token, space, frame });
        }
        self.step(to);
    }

    /// Connects a scripted peer to a node.
    pub fn rogue_up(&mut self, to: usize, peer: AuthorKey, answers: Answering) {
        self.rogues.insert(peer, answers);
        let address = Address::new("mem").unwrap();
        self.give(to, Input::PeerUp { peer, address, inbound: true });
        self.give(to, Input::identified(peer, starling_crdt::base::feature::VERSION));
    }

    /// Orphans a node holds.
    pub fn orphans(&mut self, index: usize) -> usize {
        match self.request(index, LocalRequest::Status) {
            Ok(Reply::Status(status)) => status.orphans,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a request to a node and returns its reply, in one step.
    pub fn request(&mut self, index: usize, request: LocalRequest) -> Result<Reply, Refusal> {
        let ticket = self.start_request(index, request);
        self.nodes[index].replies.remove(&ticket).expect("answered in the same step")
    }

    /// Steps a node with a request, and returns the ticket of its reply.
    pub fn start_request(&mut self, index: usize, request: LocalRequest) -> u64 {
        self.tickets += 1;
        self.nodes[index].inbox.push(Input::Local { ticket: RequestTicket(self.tickets), request });
        self.step(index);
        self.tickets
    }

    /// Sends several requests to a node in one step.
    pub fn batch(&mut self, index: usize, requests: Vec<LocalRequest>) -> Vec<Result<Reply, Refusal>> {
        let first = self.tickets + 1;
        for request in requests {
            self.tickets += 1;
            let ticket = RequestTicket(self.tickets);
            self.nodes[index].inbox.push(Input::Local { ticket, request });
        }
        self.step(index);
        let replies = &mut self.nodes[index].replies;
        (first..=self.tickets).map(|ticket| replies.remove(&ticket).expect("answered")).collect()
    }

    /// Sends a request, runs the mesh for `time` and returns the reply.
    pub fn request_later(
        &mut self,
        index: usize,
        request: LocalRequest,
        time: Duration,
    ) -> Result<Reply, Refusal> {
        let ticket = self.start_request(index, request);
        self.run(time);
        self.nodes[index].replies.remove(&ticket).expect("answered in time")
    }

    pub fn create_space(&mut self, index: usize) -> SpaceId {
        self.create_space_numbered(index, u8::try_from(index).unwrap())
    }

    /// Creates a space that differs from the node's others by `number`.
    pub fn create_space_numbered(&mut self, index: usize, number: u8) -> SpaceId {
        let epoch_key = EpochKey::from_bytes(EPOCH);
        let name = Label::new("test").unwrap();
        let nonce = [number; 16];
        match self.request(index, LocalRequest::CreateSpace { name, nonce, epoch_key }) {
            Ok(Reply::Space(space)) => space,
            other => panic!("{other:?}"),
        }
    }

    pub fn invite(&mut self, index: usize, space: SpaceId, role: Role) -> Ticket {
        self.tickets += 1;
        let mut seed = [3; 32];
        seed[..8].copy_from_slice(&self.tickets.to_be_bytes());
        let secret = Identity::from_seed(&seed);
        let request =
            LocalRequest::Invite { space, role, prefix: None, uses: None, expires_in: None, secret };
        match self.request(index, request) {
            Ok(Reply::Ticket(ticket)) => *ticket,
            other => panic!("{other:?}"),
        }
    }

    /// A space of all nodes, founded by the first, everyone a writer, fully connected.
    pub fn shared_space(&mut self) -> SpaceId {
        let space = self.create_space(0);
        let ticket = self.invite(0, space, Role::Writer);
        self.connect_all();
        for index in 1..self.nodes.len() {
            self.request(index, LocalRequest::Join { ticket: Box::new(ticket.clone()), awaited: None })
                .unwrap();
        }
        self.run(Duration::from_secs(10));
        space
    }

    pub fn write(
        &mut self,
        index: usize,
        space: SpaceId,
        name: &str,
        edit: Edit,
    ) -> Result<Written, Refusal> {
        self.write_annotated(index, (space, name), (edit, WriteOptions::default()), None)
    }

    /// Like [`Self::write`], with options or an annotation, and an optional request ID.
    pub fn write_annotated(
        &mut self,
        index: usize,
        place: (SpaceId, &str),
        edit: (Edit, impl Into<WriteOptions>),
        request_id: Option<&str>,
    ) -> Result<Written, Refusal> {
        Ok(self.write_outcome(index, place, edit, request_id)?.written)
    }

    /// Like [`Self::write_annotated`], and returns the whole reply.
    pub fn write_outcome(
        &mut self,
        index: usize,
        (space, name): (SpaceId, &str),
        (edit, options): (Edit, impl Into<WriteOptions>),
        request_id: Option<&str>,
    ) -> Result<WriteOutcome, Refusal> {
        let document = DocumentName::new(name).unwrap();
        let request_id = request_id.map(str::to_owned);
        let write = Write { space, document, edit, condition: Condition::default(), request_id };
        match self.request(index, WriteRequest::single(write, options.into()).into())? {
            Reply::Written(outcome) => Ok(outcome),
            other => panic!("{other:?}"),
        }
    }

    pub fn put(&mut self, index: usize, space: SpaceId, name: &str, json: &str) -> Written {
        let value = Json::parse(json).unwrap();
        self.write(index, space, name, Edit::Put { value, base: None }).unwrap()
    }

    pub fn set(&mut self, index: usize, space: SpaceId, name: &str, pointer: &str, json: &str) -> Written {
        let edit =
            Edit::Set { pointer: pointer.parse::<Pointer>().unwrap(), value: Json::parse(json).unwrap() };
        self.write(index, space, name, edit).unwrap()
    }

    /// Makes a node send its leave announcement in all spaces, as in a graceful shutdown, and delivers it.
    pub fn announce_leave(&mut self, index: usize) {
        let at = self.clock();
        let effects = self.nodes[index].replica.leave(at).expect("its store works");
        effects.into_iter().for_each(|effect| self.effect(index, effect, &Default::default()));
        self.run(Duration::from_millis(20));
    }
}
