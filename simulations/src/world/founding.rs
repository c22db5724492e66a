//! Fleet bootstrap: creates the shared space before a run starts.
//!
//! A founder creates the space, issues invites, admits every node and writes the initial documents, all through the
//! real replica. Every node starts with a copy of the resulting rows, as if it had joined and synced earlier, so a run
//! spends no time on setup.

use starling_crdt::charter::{JoinRequest, Label, Role as Right, Ticket};
use starling_crdt::codec;
use starling_crdt::document::{Edit, Json};
use starling_crdt::exchange::Request;
use starling_crdt::gossip::ScreenedRequest;
use starling_crdt::id::{DocumentName, SpaceId, StoreId};
use starling_crdt::identity::Identity;
use starling_crdt::replica::{
    Condition, Effect, Input, LocalRequest, Options, Replica, Reply, RequestTicket, Write,
};
use starling_crdt::seal::EpochKey;
use starling_crdt::store::{KeyRange, MemoryStore, Table, WriteBatch};

use super::chance::{Chance, Purpose};
use super::clock::Clock;
use super::disk::rows_of;
use crate::scenario::Role;

/// Seed for the fleet's keys and other state shared by all runs of a scenario.
const FLEET_SEED: u64 = 0x5ca1_ab1e;

/// The initial content of every document.
pub const DOCUMENT_FIRST: &str = r#"{"map":{},"list":[],"text":{"$text":""},"counter":{"$counter":0}}"#;

/// A fleet's initial state, built once per scenario and copied by every run.
#[doc(alias = "bootstrap")]
pub struct Founding {
    /// The space.
    pub space: SpaceId,
    /// The identities, in fleet order.
    pub identities: Vec<Identity>,
    /// The rows every node starts with.
    pub rows: WriteBatch,
    /// A writer's ticket, for nodes that join during the run.
    pub ticket: Ticket,
}

/// Fleet bootstrap failed, which indicates a defect in the simulator or the core.
#[derive(Debug, thiserror::Error)]
#[error("cannot create the fleet: {what}")]
pub struct FoundingError {
    what: String,
}

fn failed(what: impl std::fmt::Debug) -> FoundingError {
    FoundingError { what: format!("{what:?}") }
}

fn label(text: &str) -> Result<Label, FoundingError> {
    Label::new(text).map_err(failed)
}

/// The identity of the node with this index.
pub fn identity(index: usize) -> Identity {
    Identity::from_seed(&Chance::new(FLEET_SEED).bytes(Purpose::Identity, index as u64, 0))
}

/// The name of the workload document with this index.
pub fn document_name(index: u32) -> DocumentName {
    DocumentName::new(format!("doc/{index:04}")).expect("a short name without control characters")
}

struct Founder {
    replica: Replica<MemoryStore>,
    clock: Clock,
    at: u64,
    tickets: u64,
}

impl Founder {
    fn new(identity: Identity, store: MemoryStore) -> Result<Self, FoundingError> {
        let options = Options {
            name: label("founder")?,
            version: label(starling_crdt::feature::VERSION)?,
            seeds: Vec::new(),
            space_bytes_max: None,
        };
        let mut nonce = 0_u8;
        let nonces = Box::new(move || {
            nonce += 1;
            [nonce; 16]
        });
        let clock = Clock::default();
        let seed = Chance::new(FLEET_SEED).bytes(Purpose::Replica, 0, 0);
        let replica = Replica::open(store, identity, options, seed, nonces, clock.now(0)).map_err(failed)?;
        Ok(Self { replica, clock, at: 0, tickets: 0 })
    }

    fn step(&mut self, input: Input) -> Result<Vec<Effect>, FoundingError> {
        self.at += 1;
        self.replica.step(self.clock.now(self.at), vec![input]).map_err(failed)
    }

    fn ask(&mut self, request: LocalRequest) -> Result<Reply, FoundingError> {
        self.tickets += 1;
        let ticket = RequestTicket(self.tickets);
        let effects = self.step(Input::Local { ticket, request })?;
        let reply = effects.into_iter().find_map(|effect| match effect {
            Effect::Reply { ticket: of, reply } if of == ticket => Some(reply),
            _ => None,
        });
        reply.ok_or_else(|| failed("no reply"))?.map_err(failed)
    }

    fn invite(&mut self, space: SpaceId, role: Right) -> Result<Ticket, FoundingError> {
        let secret =
            Identity::from_seed(&Chance::new(FLEET_SEED).bytes(Purpose::Identity, u64::MAX, role as u64));
        let invite = LocalRequest::Invite { space, role, prefix: None, uses: None, expires_in: None, secret };
        match self.ask(invite)? {
            Reply::Ticket(ticket) => Ok(*ticket),
            other => Err(failed(other)),
        }
    }

    /// Admits the node with this index to the space.
    fn witness(&mut self, index: usize, node: &Identity, ticket: &Ticket) -> Result<(), FoundingError> {
        let name = label(&format!("node-{index}"))?;
        let request = codec::encode(&JoinRequest::new(ticket, node, name));
        let request = Ok(ScreenedRequest::Plain(Request::Join(request.into())));
        self.step(Input::Asked { peer: node.key(), id: index as u64, request }).map(drop)
    }

    fn write_first(&mut self, space: SpaceId, document: u32) -> Result<(), FoundingError> {
        let value = Json::parse(DOCUMENT_FIRST).map_err(failed)?;
        let write = Write {
            space,
            document: document_name(document),
            edit: Edit::Put { value, base: None },
            condition: Condition::default(),
            request_id: None,
        };
        self.ask(LocalRequest::Write(Box::new(write))).map(drop)
    }

    fn members(&mut self, space: SpaceId) -> Result<usize, FoundingError> {
        match self.ask(LocalRequest::Members { space })? {
            Reply::Members(members) => Ok(members.len()),
            other => Err(failed(other)),
        }
    }
}

impl Founding {
    /// Creates a space with one member per role, and `documents` documents that each hold a map, a list, a text and a
    /// counter. The first node with write access is the founder.
    ///
    /// # Errors
    /// [`FoundingError`] if the core refuses any step.
    pub fn new(roles: &[Role], documents: u32) -> Result<Self, FoundingError> {
        let identities: Vec<Identity> = (0..roles.len()).map(identity).collect();
        let place = roles.iter().position(|role| *role != Role::Reader).unwrap_or(0);
        let own = identities.get(place).ok_or_else(|| failed("no nodes"))?.clone();
        let store = MemoryStore::new(StoreId([0xf0; 16]));
        let mut founder = Founder::new(own, store.clone())?;
        let epoch_key = EpochKey::from_bytes(Chance::new(FLEET_SEED).bytes(Purpose::Identity, u64::MAX, 99));
        let create = LocalRequest::CreateSpace { name: label("fleet")?, nonce: [7; 16], epoch_key };
        let Reply::Space(space) = founder.ask(create)? else { return Err(failed("no space")) };
        let ticket = founder.invite(space, Right::Writer)?;
        let readers = founder.invite(space, Right::Reader)?;
        let admins = founder.invite(space, Right::Admin)?;
        let joining = identities.iter().zip(roles).enumerate().filter(|(index, _)| *index != place);
        for (index, (identity, role)) in joining {
            let ticket = match role {
                Role::Reader => &readers,
                Role::Writer => &ticket,
                Role::Admin => &admins,
            };
            founder.witness(index, identity, ticket)?;
        }
        (0..documents).try_for_each(|document| founder.write_first(space, document))?;
        let joined = founder.members(space)?;
        if joined != roles.len() {
            return Err(failed(format!("{joined} of {} nodes joined", roles.len())));
        }
        Ok(Self { space, identities, rows: shared_rows(&store)?, ticket })
    }
}

/// The founder's rows without its peer table, which is local to that node.
fn shared_rows(store: &MemoryStore) -> Result<WriteBatch, FoundingError> {
    let mut rows = rows_of(store).map_err(failed)?;
    let peers: Vec<Vec<u8>> =
        rows.written_in(Table::Peers, KeyRange::ALL).map(|(key, _)| key.to_vec()).collect();
    for key in peers {
        rows.remove(Table::Peers, key);
    }
    Ok(rows)
}
