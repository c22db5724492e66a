//! One space as the replica holds it in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand_chacha::ChaCha8Rng;

use super::authority::forks::state::{Forks, cuts};
use super::authority::gossip_key::GossipKey;
use super::authority::review::state::Review;
use super::members::views::schedule::ViewSchedule;
use super::sync::confirm::routes::Routes;
use crate::charter::{Charter, Genesis, Right, Role, Ticket};
use crate::codec;
use crate::gossip::Screener;
use crate::history::{Items, Source, Summary};
use crate::id::{Actor, AuthorKey, DocumentName, SpaceId, Topic};
use crate::incarnation::{Incarnation, VerifiedIncarnation};
use crate::presence::{Presence, Progress};
use crate::seal::{self, EpochKey};
use crate::store::tables::{
    DocumentRecord, SpaceIndex, SpaceRecord, delta_key, document_record, frontier_key, named_key, record,
    walk_prefix,
};
use crate::store::{StoreError, StoreRead, Table, cache};
use crate::time::{Moment, Now};

/// Writers whose rights are kept in memory per space. Past it the smallest are forgotten and judged anew.
const WRITERS_MAX: usize = 4_096;

/// Damaged records told of when a space is loaded; more of them say nothing new.
const FAULTS_TOLD_MAX: usize = 16;

/// A space.
pub(super) struct Space {
    pub(super) id: SpaceId,
    pub(super) index: SpaceIndex,
    pub(super) key: GossipKey,
    pub(super) review: Review,
    pub(super) forks: Forks,
    pub(super) topic: Topic,
    pub(super) charter: Charter,
    pub(super) items: Items,
    pub(super) presence: Presence,
    pub(super) views: ViewSchedule,
    pub(super) routes: Routes,
    /// Documents that exist.
    pub(super) documents: u64,
    /// Clean changes.
    pub(super) changes: u64,
    /// Bytes of all changes stored, as far as they were counted.
    pub(super) bytes: u64,
    /// Bytes of the proofs of forks kept beside them.
    pub(super) proof_bytes: u64,
    /// What this node came with, while nobody has witnessed it.
    pub(super) ticket: Option<Box<Ticket>>,
    pub(super) join_refused: Option<String>,
    pub(super) own: Option<OwnIncarnation>,
    /// Records that could not be read when the space was loaded, the first few.
    pub(super) faults: Vec<StoreError>,
    /// Long histories that had no summary when the space was loaded, until they are queued.
    pub(super) uncached: Vec<DocumentName>,
    writers: BTreeMap<Actor, Writer>,
}

/// Whether a space takes more in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Room {
    Left,
    UsedUp,
}

/// The incarnation this process writes as.
pub(super) struct OwnIncarnation {
    pub(super) incarnation: VerifiedIncarnation,
    pub(super) born: Moment,
    /// The rights it rests on: it is replaced when they change.
    pub(super) rights: Vec<Right>,
}

/// What an actor may do.
#[derive(Clone)]
pub(super) struct Writer {
    pub(super) rights: Vec<Right>,
    /// Its incarnation, until that is in the store: an outsider stores nothing.
    pub(super) unstored: Option<VerifiedIncarnation>,
}

impl Writer {
    /// Whether it may write a document.
    pub(super) fn may_write(&self, document: &DocumentName) -> bool {
        self.rights.iter().any(|right| right.allows(Role::Writer, document))
    }
}

pub(super) fn stored_incarnation(
    store: &dyn StoreRead,
    index: SpaceIndex,
    actor: Actor,
) -> Result<Option<VerifiedIncarnation>, StoreError> {
    let Some(value) = store.value(Table::Incarnations, &index.incarnation(actor))? else {
        return Ok(None);
    };
    let incarnation: Incarnation = record(&value, "incarnation")?;
    let verified = VerifiedIncarnation::verify(incarnation)
        .map_err(|error| StoreError::Corrupt(format!("a stored incarnation: {error}")))?;
    if verified.actor() == actor {
        Ok(Some(verified))
    } else {
        Err(StoreError::Corrupt("a stored incarnation belongs to another actor".into()))
    }
}

impl Space {
    /// An empty one.
    pub(super) fn new(
        genesis: Genesis,
        index: SpaceIndex,
        key: EpochKey,
        ticket: Option<Box<Ticket>>,
        own: AuthorKey,
        now: Now,
    ) -> Self {
        let id = genesis.space_id();
        let counter = u64::try_from(now.wall.0).unwrap_or(0);
        let mut space = Self {
            id,
            index,
            topic: seal::topic(id, &key),

            review: Review::default(),
            forks: Forks::default(),
            key: GossipKey::new(key),
            charter: Charter::new(genesis),
            items: Items::new(id),
            presence: Presence::new(id, own, counter, now.monotonic),
            views: ViewSchedule::default(),
            routes: Routes::default(),
            documents: 0,
            changes: 0,
            bytes: 0,
            proof_bytes: 0,
            ticket,
            join_refused: None,
            own: None,
            faults: Vec::new(),
            uncached: Vec::new(),
            writers: BTreeMap::new(),
        };
        space.members_changed(now.monotonic);
        space
    }

    /// What the store holds of it.
    pub(super) fn load(
        store: &dyn StoreRead,
        stored: &SpaceRecord,
        own: AuthorKey,
        now: Now,
    ) -> Result<Self, StoreError> {
        let genesis: Genesis = record(&stored.genesis, "genesis")?;
        let ticket = stored.ticket.as_deref().map(|ticket| record(ticket, "ticket")).transpose()?;
        let key = EpochKey::from_bytes(stored.epoch_key);
        let mut space = Self::new(genesis, stored.index, key, ticket.map(Box::new), own, now);
        space.charter = Charter::load(store, stored)?;
        space.key.load(store, space.index, &space.charter)?;
        space.load_items(store)?;

        walk_prefix(store, Table::Documents, &space.index.all(), |key, value| {
            // A damaged record is told of and keeps no other document from being served: what it said
            // follows from history, and the next change of the document writes it anew.
            let name = key.get(space.index.all().len()..).unwrap_or_default();
            let known = std::str::from_utf8(name)
                .ok()
                .and_then(|name| DocumentName::new(name).ok())
                .ok_or_else(|| StoreError::Corrupt("a document's key is malformed".into()))
                .and_then(|name| Ok((document_record(&name, value)?, name)));
            match known {
                Ok((known, name)) => {
                    if known.changes >= cache::interval()
                        && Summary::of(Source { store, space: space.index, name: &name })?.is_none()
                    {
                        space.uncached.push(name);
                    }
                    space.changes = space.changes.saturating_add(known.changes);
                    space.bytes = space.bytes.saturating_add(known.stored_bytes());
                    space.documents += u64::from(!known.deleted);
                }
                Err(error) if space.faults.len() < FAULTS_TOLD_MAX => space.faults.push(error),
                Err(_) => {}
            }
            Ok(())
        })?;
        walk_prefix(store, Table::Forks, &space.index.all(), |key, value| {
            space.proof_bytes += value.len() as u64;
            let document = named_key(key).and_then(|(name, _)| DocumentName::new(name).ok());
            if let Some((document, (actor, seq @ 1..))) = document.zip(delta_key(key))
                && cuts(value)
            {
                space.forks.set_cut(document, actor, seq);
            }
            Ok(())
        })?;
        if space.charter.revision() > 0 || !space.forks.is_empty() {
            space.review.restart();
        }
        space.members_changed(now.monotonic);
        space.load_sightings(store, now)?;
        Ok(space)
    }

    /// Who was there when this node stopped. A damaged row is for `verify` to tell of: the next beacon of
    /// that member replaces it.
    fn load_sightings(&mut self, store: &dyn StoreRead, now: Now) -> Result<(), StoreError> {
        let all = self.index.all();
        walk_prefix(store, Table::Sightings, &all, |key, value| {
            let member = key.get(all.len()..).and_then(AuthorKey::from_slice);
            if let Some((member, seen)) = member.zip(record(value, "sighting record").ok()) {
                self.presence.remember(now, member, seen);
            }
            Ok(())
        })
    }

    fn load_items(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let mut last: Option<Arc<DocumentName>> = None;
        walk_prefix(store, Table::Frontiers, &self.index.all(), |key, value| {
            let (document, actor) =
                frontier_key(key).ok_or_else(|| StoreError::Corrupt("a frontier key is malformed".into()))?;
            // Rows of one document follow each other, so its name is kept once.
            let document = match &last {
                Some(name) if **name == document => name.clone(),
                _ => Arc::new(document),
            };
            self.items.raise(&document, actor, record(value, "frontier record")?);
            last = Some(document);
            Ok(())
        })
    }

    /// Counts a document's new record instead of its old one.
    pub(super) fn recount(&mut self, old: Option<&DocumentRecord>, new: Option<&DocumentRecord>) {
        // A record that was bent after it was counted may say more than there is.
        if let Some(old) = old {
            self.changes = self.changes.saturating_sub(old.changes);
            self.bytes = self.bytes.saturating_sub(old.stored_bytes());
            self.documents = self.documents.saturating_sub(u64::from(!old.deleted));
        }
        if let Some(new) = new {
            self.changes = self.changes.saturating_add(new.changes);
            self.bytes = self.bytes.saturating_add(new.stored_bytes());
            self.documents += u64::from(!new.deleted);
        }
    }

    /// Whether there is room for more, where so many bytes are kept.
    pub(super) fn room(&self, bytes_max: Option<u64>) -> Room {
        if bytes_max.is_some_and(|most| self.bytes >= most) { Room::UsedUp } else { Room::Left }
    }

    /// The row that says this space is held.
    pub(super) fn record(&self) -> SpaceRecord {
        SpaceRecord {
            index: self.index,
            genesis: codec::encode(self.charter.genesis()),
            epoch_key: *self.key.initial().expose(),
            ticket: self.ticket.as_deref().map(codec::encode),
        }
    }

    /// Rotates the gossip key if the removals have changed, and passes the current key to the screener.
    pub(super) fn refresh_key(&mut self, rng: &mut ChaCha8Rng, screener: &Screener) {
        self.key.refresh(&self.charter, rng);
        screener.learn_key(self.topic, self.id, self.key.current().clone());
    }

    /// How much of it this node holds.
    pub(super) fn progress(&self) -> Progress {
        Progress { fingerprint: self.items.fingerprint(), documents: self.documents, changes: self.changes }
    }

    /// A neighbour holds the items with this fingerprint. That tells its progress only if they equal this node's.
    pub(super) fn note_fingerprint(&mut self, now: Moment, peer: AuthorKey, fingerprint: u64) {
        let progress = self.progress();
        if progress.fingerprint == fingerprint {
            self.presence.on_progress(now, peer, progress);
        }
    }

    /// Tells presence who belongs here.
    pub(super) fn members_changed(&mut self, now: Moment) {
        let members: Vec<AuthorKey> = self.charter.nodes().map(|member| member.key).collect();
        self.presence.set_members(now, members);
    }

    /// The incarnation of an actor, from the store.
    pub(super) fn incarnation(
        &self,
        store: &dyn StoreRead,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        if let Some(own) = self.own.as_ref().filter(|own| own.incarnation.actor() == actor) {
            return Ok(Some(own.incarnation.clone()));
        }
        self.stored_incarnation(store, actor)
    }

    /// The incarnation of an actor as its row says it.
    pub(super) fn stored_incarnation(
        &self,
        store: &dyn StoreRead,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        stored_incarnation(store, self.index, actor)
    }

    /// What is remembered of an actor's rights.
    pub(super) fn writer(&self, actor: Actor) -> Option<&Writer> {
        self.writers.get(&actor)
    }

    /// Remembers an actor's rights.
    pub(super) fn remember_writer(&mut self, actor: Actor, writer: Writer) {
        self.writers.insert(actor, writer);
        if self.writers.len() > WRITERS_MAX {
            self.writers.pop_first();
        }
    }

    /// Forgets an actor's rights, since its incarnation is no longer in the store.
    pub(super) fn forget_writer(&mut self, actor: Actor) {
        self.writers.remove(&actor);
    }

    /// Notes that an actor's incarnation is in the store.
    pub(super) fn writer_stored(&mut self, actor: Actor) {
        if let Some(writer) = self.writers.get_mut(&actor) {
            writer.unstored = None;
        }
    }
}
