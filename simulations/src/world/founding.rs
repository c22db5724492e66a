//! How a fleet comes to share a space before a run begins.
//!
//! One founder makes the space, invites, witnesses everyone's join and writes the first documents,
//! all through the real replica. Every node then starts on a copy of those rows, as if it had joined
//! and caught up some time ago: so that a run spends its time on what the scenario is about.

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

/// The seed of everything about a fleet that all runs of a scenario share.
const FLEET_SEED: u64 = 0x5ca1_ab1e;

/// What every document holds at first.
pub const DOCUMENT_FIRST: &str = r#"{"map":{},"list":[],"text":{"$text":""},"counter":{"$counter":0}}"#;

/// A fleet that shares a space: made once for a scenario, copied by every run.
pub struct Founding {
    /// The space.
    pub space: SpaceId,
    /// The identities, in fleet order.
    pub identities: Vec<Identity>,
    /// The rows every node starts with.
    pub rows: WriteBatch,
    /// A ticket of the space for writers, for whoever joins later.
    pub ticket: Ticket,
}

/// Why a fleet could not be founded: a defect of the simulator or of the core.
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

/// The identity of the node at this place in the fleet.
pub fn identity(index: usize) -> Identity {
    Identity::from_seed(&Chance::new(FLEET_SEED).bytes(Purpose::Identity, index as u64, 0))
}

/// The name under which the workload knows a document.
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

    /// Witnesses the join of the node at this place in the fleet.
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
    /// Founds a space of nodes with these roles, of which the first that may write is its founder, and writes
    /// `documents` documents, each with a map, a list, a text and a counter.
    ///
    /// # Errors
    /// [`FoundingError`] when the core refuses any of it.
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

/// The rows of the founder's store that hold for everybody: what it noted about peers concerns itself alone.
fn shared_rows(store: &MemoryStore) -> Result<WriteBatch, FoundingError> {
    let mut rows = rows_of(store).map_err(failed)?;
    let peers: Vec<Vec<u8>> =
        rows.written_in(Table::Peers, KeyRange::ALL).map(|(key, _)| key.to_vec()).collect();
    for key in peers {
        rows.remove(Table::Peers, key);
    }
    Ok(rows)
}
