//! Fleet bootstrap: creates the spaces before a run starts.
//!
//! A founder creates each space, issues invites, admits every member and writes the initial documents, all through the
//! real replica. Every member starts with a copy of the resulting rows, as if it had joined and synced earlier, so a
//! run spends no time on setup. A node that joins during the run only gets an invite.
//!
//! Members that join with an ephemeral invite count as gone after an absence of `gone_after`.

use std::collections::BTreeMap;

use starling_crdt::base::codec;
use starling_crdt::base::id::{DocumentName, SpaceId, StoreId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{
    Charter, Grant, JoinRequest, Label, OFFLINE_KEY_NAME, Prefix, Role as Right, StatementBody, Ticket,
    VerifiedStatement,
};
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::gossip::ValidatedRequest;
use starling_crdt::protocol::sync::Request;
use starling_crdt::replica::{
    Condition, Input, LocalRequest, Options, Output, Replica, Reply, RequestTicket, Write,
};
use starling_crdt::store::tables::{META_KEY, MetaRecord, SpaceIndex, SpaceRecord, record};
use starling_crdt::store::{KeyRange, MemoryStore, StoreError, StoreRead, Table, WriteBatch};
use starling_crdt::view::Reader;

use super::clock::Clock;
use super::disk::rows_of;
use crate::scenario::Role;
use crate::scenario::layout::{SHARED, SpacePlan};
use crate::scenario::rng::{Purpose, RandomSource};

/// Seed for the fleet's keys and other state shared by all runs of a scenario.
const FLEET_SEED: u64 = 0x5ca1_ab1e;

/// The counter from which a space's gossip key is derived. Invites for a role use lower ones, and those for one node
/// higher ones.
const EPOCH_KEY_SECRET: u64 = 99;

/// The initial content of every document.
pub const DOCUMENT_FIRST: &str = r#"{"map":{},"list":[],"text":{"$text":""},"counter":{"$counter":0}}"#;

/// A fleet's initial state, built once per scenario and copied by every run.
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

/// The initial state of one space.
pub(crate) struct FoundedSpace {
    pub(crate) id: SpaceId,
    /// The rows that every member starts with. The space's number in the layout is also its index in their stores.
    pub(crate) rows: WriteBatch,
    /// A writer's ticket.
    pub(crate) ticket: Ticket,
    /// The tickets of the members that have fewer rights than that, or that join during the run without a secret.
    restricted: BTreeMap<usize, Ticket>,
    /// With `ticket`, the bootstrap secret, if there is one. It names no node but the founder.
    secret: Option<Charter>,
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
    identity_among(0, index)
}

/// The identity of the node with this index, in a scenario with these `keys`.
fn identity_among(keys: u32, index: usize) -> Identity {
    Identity::from_seed(&RandomSource::new(FLEET_SEED).bytes(Purpose::Identity, index as u64, keys.into()))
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
            version: label(starling_crdt::base::feature::VERSION)?,
            seeds: Vec::new(),
            space_bytes_max: None,
        };
        let mut nonce = 0_u8;
        let nonces = Box::new(move || {
            nonce += 1;
            [nonce; 16]
        });
        let clock = Clock::default();
        let seed = RandomSource::new(FLEET_SEED).bytes(Purpose::Replica, 0, 0);
        let replica = Replica::open(store, identity, options, seed, nonces, clock.now(0)).map_err(failed)?;
        Ok(Self { replica, clock, at: 0, tickets: 0 })
    }

    fn step(&mut self, input: Input) -> Result<Vec<Output>, FoundingError> {
        self.at += 1;
        self.replica.advance(self.clock.now(self.at), vec![input]).map_err(failed)
    }

    fn ask(&mut self, request: LocalRequest) -> Result<Reply, FoundingError> {
        self.tickets += 1;
        let ticket = RequestTicket(self.tickets);
        let effects = self.step(Input::Local { ticket, request })?;
        let reply = effects.into_iter().find_map(|effect| match effect {
            Output::Reply { ticket: of, reply } if of == ticket => Some(reply),
            _ => None,
        });
        reply.ok_or_else(|| failed("no reply"))?.map_err(failed)
    }

    fn invite(
        &mut self,
        space: SpaceId,
        role: Right,
        prefix: Option<&str>,
        secret: [u8; 32],
    ) -> Result<Ticket, FoundingError> {
        let prefix = prefix.map(Prefix::new).transpose().map_err(failed)?;
        let secret = Identity::from_seed(&secret);
        let invite = LocalRequest::Invite { space, role, prefix, uses: None, expires_in: None, secret };
        match self.ask(invite)? {
            Reply::Ticket(ticket) => Ok(*ticket),
            other => Err(failed(other)),
        }
    }

    /// Lets the holders of a ticket approve their own joins. Returns the charter so far.
    fn make_secret(&mut self, own: &Identity, ticket: &Ticket) -> Result<Charter, FoundingError> {
        let space = ticket.genesis.space_id();
        let mut charter = self.charter(space)?;
        let name = Some(label(OFFLINE_KEY_NAME)?);
        let grant = Grant { member: ticket.invite_identity().key(), role: Right::Writer, prefix: None, name };
        let now = self.clock.now(self.at);
        let grant = charter.issue(own, now.wall, StatementBody::Grant(grant)).map_err(failed)?;
        charter.insert(grant.clone()).map_err(failed)?;
        let submit = Input::Local {
            ticket: RequestTicket(0),
            request: LocalRequest::Submit { space, statements: vec![grant] },
        };
        self.replica.advance(now, vec![submit]).map_err(failed)?;
        Ok(charter)
    }

    fn mark_ephemeral(
        &mut self,
        ticket: &Ticket,
        gone_after: std::time::Duration,
    ) -> Result<(), FoundingError> {
        let space = ticket.genesis.space_id();
        let now = self.clock.now(self.at);
        let secret = ticket.invite_identity().key();
        let drafts = starling_crdt::charter::mark_ephemeral(
            &self.charter(space)?,
            self.replica.key(),
            now.wall,
            secret,
            gone_after,
        );
        let issue = Input::Local { ticket: RequestTicket(0), request: LocalRequest::Issue { space, drafts } };
        self.replica.advance(now, vec![issue]).map(drop).map_err(failed)
    }

    fn charter(&self, space: SpaceId) -> Result<Charter, FoundingError> {
        let reader = Reader::new(self.replica.store_reader(), 0);
        Charter::load(reader.store(), &reader.space(space).map_err(failed)?).map_err(failed)
    }

    /// Admits the node with this index to the space.
    fn witness(&mut self, index: usize, node: &Identity, ticket: &Ticket) -> Result<(), FoundingError> {
        let name = label(&format!("node-{index}"))?;
        let request = codec::encode(&JoinRequest::new(ticket, node, name));
        let request = Ok(ValidatedRequest::Plain(Request::Join(request.into())));
        self.step(Input::Request { peer: node.key(), id: index as u64, request }).map(drop)
    }

    fn write_first(
        &mut self,
        space: SpaceId,
        document: DocumentName,
        value: Json,
    ) -> Result<(), FoundingError> {
        let write = Write {
            space,
            document,
            edit: Edit::Put { value, base: None },
            condition: Condition::default(),
            request_id: None,
        };
        self.ask(LocalRequest::write(write)).map(drop)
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
        Self::of_spaces(&[SpacePlan::shared(roles, documents)], false, 0).map(|(founding, _)| founding)
    }

    /// Creates every space of a layout. The `Founding` describes the shared one.
    pub(crate) fn of_spaces(
        plans: &[SpacePlan],
        has_secret: bool,
        keys: u32,
    ) -> Result<(Self, Vec<FoundedSpace>), FoundingError> {
        let identities =
            Vec::from_iter((0..plans[SHARED].members.len()).map(|index| identity_among(keys, index)));
        let mut spaces = Vec::new();
        let mut counters = MetaRecord::default();
        for (number, plan) in plans.iter().enumerate() {
            let store = MemoryStore::new(StoreId([0xf0; 16]));
            spaces.push(FoundedSpace::new(
                number,
                plan,
                &identities,
                &store,
                has_secret && number == SHARED,
            )?);
            // A store has one set of counters, which must be ahead of the rows of all its spaces.
            let row = store.value(Table::Meta, META_KEY).map_err(failed)?.unwrap_or_default();
            let own: MetaRecord = record(&row, "meta record").map_err(failed)?;
            counters = MetaRecord {
                commit: counters.commit.max(own.commit),
                arrival: counters.arrival.max(own.arrival),
                checked: counters.checked.max(own.checked),
            };
        }
        let shared = &mut spaces[SHARED];
        shared.rows.put(
            Table::Meta,
            META_KEY.to_vec(),
            codec::encode(&starling_crdt::view::StoredMeta::new(counters, 0)),
        );
        let founding =
            Self { space: shared.id, identities, rows: shared.rows.clone(), ticket: shared.ticket.clone() };
        Ok((founding, spaces))
    }
}

impl FoundedSpace {
    /// Creates the space with this number in an empty `store`.
    fn new(
        number: usize,
        plan: &SpacePlan,
        identities: &[Identity],
        store: &MemoryStore,
        has_secret: bool,
    ) -> Result<Self, FoundingError> {
        let secret = |counter| {
            RandomSource::new(FLEET_SEED).bytes(Purpose::Identity, u64::MAX - number as u64, counter)
        };
        let place = plan.founder().unwrap_or(0);
        let own = identities.get(place).ok_or_else(|| failed("no nodes"))?.clone();
        let mut founder = Founder::new(own, store.clone())?;
        let epoch_key = EpochKey::from_bytes(secret(EPOCH_KEY_SECRET));
        let create = LocalRequest::CreateSpace { name: label(&plan.name)?, nonce: [7; 16], epoch_key };
        let Reply::Space(id) = founder.ask(create)? else { return Err(failed("no space")) };
        let mut invite = |role: Right| founder.invite(id, role, None, secret(role as u64));
        let ticket = invite(Right::Writer)?;
        let readers = invite(Right::Reader)?;
        let admins = invite(Right::Admin)?;
        let bootstrap = has_secret.then(|| founder.make_secret(&identities[place], &ticket)).transpose()?;
        if let Some(time) = plan.gone_after {
            founder.mark_ephemeral(&ticket, time)?;
        }
        let mut restricted = BTreeMap::new();
        for (&node, rights) in plan.members.iter().filter(|(node, _)| **node != place) {
            if plan.late.contains(&node) {
                let role = match (rights.role, &rights.prefix) {
                    (Role::Writer, None) if has_secret => continue,
                    (Role::Writer, _) => Right::Writer,
                    (Role::Admin, _) => Right::Admin,
                    (Role::Reader, _) => Right::Reader,
                };
                let secret = secret(EPOCH_KEY_SECRET + 1 + node as u64);
                let mut own = founder.invite(id, role, rights.prefix.as_deref(), secret)?;
                own.addresses = vec![super::node::address(place)];
                restricted.insert(node, own);
                continue;
            }
            let own = match (rights.role, rights.prefix.as_deref()) {
                (Role::Admin, _) => &admins,
                (Role::Writer, None) => &ticket,
                (Role::Writer, prefix) => {
                    let secret = secret(EPOCH_KEY_SECRET + 1 + node as u64);
                    restricted.entry(node).or_insert(founder.invite(id, Right::Writer, prefix, secret)?)
                }
                (Role::Reader, _) => restricted.entry(node).or_insert(readers.clone()),
            };
            founder.witness(node, &identities[node], own)?;
        }
        let empty = Json::parse(DOCUMENT_FIRST).map_err(failed)?;
        plan.document_names()
            .try_for_each(|name| founder.write_first(id, name.map_err(failed)?, empty.clone()))?;
        plan.data.iter().cloned().try_for_each(|(name, value)| founder.write_first(id, name, value))?;
        let joined = founder.members(id)?;
        let expected = plan.members.len() - plan.late.len();
        if joined != expected {
            return Err(failed(format!("{joined} of {expected} nodes joined")));
        }
        let rows = match number {
            SHARED => shared_rows(store)?,
            _ => rows_at(store, SpaceIndex(number as u32)).map_err(failed)?,
        };
        Ok(Self { id, rows, ticket, restricted, secret: bootstrap })
    }

    /// The same space after its bootstrap secret was replaced with `ticket`, which `charter` allows to approve joins.
    pub(crate) fn reissued(&self, ticket: Ticket, charter: Charter) -> Self {
        let restricted = self.restricted.clone();
        Self { id: self.id, rows: WriteBatch::default(), ticket, restricted, secret: Some(charter) }
    }

    /// The statements with which a writer approves its own join, if it has the bootstrap secret.
    pub(crate) fn self_approval(
        &self,
        node: usize,
        identity: &Identity,
        now: WallTime,
    ) -> Option<Vec<VerifiedStatement>> {
        let charter = self.secret.as_ref().filter(|_| !self.restricted.contains_key(&node))?;
        let witness = self.ticket.invite_identity();
        let request = JoinRequest::new(&self.ticket, identity, label(&format!("node-{node}")).ok()?);
        let body = charter.witness(&request, witness.key(), now).ok().flatten();
        Some(
            charter
                .statements()
                .cloned()
                .chain(body.and_then(|body| charter.issue(&witness, now, body).ok()))
                .collect(),
        )
    }

    /// The ticket with which a member joins during the run, or again after it has lost its disk.
    pub(crate) fn ticket_of(&self, node: usize) -> &Ticket {
        self.restricted.get(&node).unwrap_or(&self.ticket)
    }
}

/// The rows of a store's only space, moved to `index` so that they can be added to another store.
fn rows_at(store: &MemoryStore, index: SpaceIndex) -> Result<WriteBatch, StoreError> {
    let mut rows = WriteBatch::default();
    let prefix = index.all();
    for (id, value) in store.rows(Table::Spaces, KeyRange::ALL, usize::MAX)? {
        rows.put(Table::Spaces, id, codec::encode(&SpaceRecord { index, ..record(&value, "space record")? }));
    }
    for table in Table::OF_SPACES {
        for (key, value) in store.rows(table, KeyRange::ALL, usize::MAX)? {
            rows.put(table, [&prefix, &key[prefix.len()..]].concat(), value);
        }
    }
    Ok(rows)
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
