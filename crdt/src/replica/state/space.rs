//! The in-memory state of one space: its charter, sync items, counters and per-space components. It imports only their
//! state, and none of the code that uses it. It also answers the queries that several components share, such as the
//! state of the quota.
//!
//! Three kinds of the charter's markers matter here: write-offs, ephemeral secrets and revocations from all spaces. A
//! write-off lapses if the member is heard again. An ephemeral host's *terms* are its join time and the absence after
//! which nodes stop waiting for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand_chacha::ChaCha8Rng;

use super::step::Step;
use crate::base::feature::Release;
use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId, Topic};
use crate::base::seal::EpochKey;
use crate::base::time::{Moment, Now};
use crate::base::{codec, seal};
use crate::charter::ephemeral::EphemeralSecrets;
use crate::charter::{Charter, Genesis, Right, Role, Ticket};
use crate::document::Rewrite;
use crate::document::Stamp;
use crate::history::Items;
use crate::history::incarnation::{Incarnation, VerifiedIncarnation};
use crate::protocol::gossip::MessageValidator;
use crate::protocol::membership::{Presence, Progress};
use crate::replica::LogEvent;
use crate::replica::authority::all_spaces::AllSpaces;
use crate::replica::authority::forks::state::Forks;
use crate::replica::authority::gossip_key::GossipKey;
use crate::replica::authority::review::state::Review;
use crate::replica::documents::spare_actors::SpareActors;
use crate::replica::freshness::Freshness;
use crate::replica::freshness::over_quota::OverQuota;
use crate::replica::interface::retention::Usage;
use crate::replica::members::earlier_charters::EarlierCharters;
use crate::replica::members::leaves::LeafNeighbours;
use crate::replica::members::views::schedule::ViewSchedule;
use crate::replica::retention::Retention;
use crate::replica::sync::routes::Routes;
use crate::store::catalog::Catalog;
use crate::store::tables::{DocumentRecord, SpaceIndex, SpaceRecord, record};
use crate::store::{StoreError, StoreRead, Table, Totals};

/// Maximum number of actors per space whose rights are cached. Beyond it, the lowest actor ID is evicted and evaluated
/// again on its next use.
const WRITERS_MAX: usize = 4_096;

/// A space's charter, sync items, membership state and counters.
pub(crate) struct Space {
    pub(crate) id: SpaceId,
    pub(crate) index: SpaceIndex,
    pub(crate) key: GossipKey,
    pub(crate) review: Review,
    pub(crate) forks: Forks,
    /// This charter's revocations from all spaces, and the members that this node refuses to sync with here because
    /// another space has such a revocation.
    pub(crate) all_spaces: AllSpaces,
    pub(crate) freshness: Freshness,
    /// The documents that are stale on this node because the quota refused their newer changes.
    pub(crate) over_quota: OverQuota,
    pub(crate) retention: Retention,
    pub(crate) topic: Topic,
    /// Shared with the requests that plan statements. An insertion copies it only while one of those runs.
    pub(crate) charter: Arc<Charter>,
    /// The charter's recent fingerprints since the last removal. Most statements cause no heartbeat, so a member whose
    /// last heartbeat has one of these is not reported as lacking statements.
    pub(crate) earlier_charters: EarlierCharters,
    pub(crate) items: Items,
    /// The failure detector.
    pub(crate) presence: Presence,
    pub(crate) ephemeral: EphemeralSecrets,
    /// The schedule for sending membership views.
    pub(crate) views: ViewSchedule,
    pub(crate) leaves: LeafNeighbours,
    /// Return routes for write confirmations.
    pub(crate) routes: Routes,
    /// Sums over the document records.
    pub(crate) totals: Totals,
    /// False while the stored catalog is outdated. It is then not updated.
    pub(crate) has_catalog: bool,
    /// The stored bytes, by what they are.
    pub(crate) usage: Usage,
    /// Size of the stored fork proofs in bytes, not included in `totals`.
    pub(crate) proof_bytes: u64,
    /// This node's invitation ticket, until a member approves the join.
    pub(crate) ticket: Option<Box<Ticket>>,
    pub(crate) join_refused: Option<String>,
    /// This node's current incarnation. If `None`, the next write creates one, and with it a new actor.
    pub(crate) own: Option<OwnIncarnation>,
    /// Errors for the first few records that were unreadable when the space was loaded.
    pub(crate) faults: Vec<StoreError>,
    /// Long histories that had no summary when the space was loaded. They are moved to the validation queue.
    pub(crate) unsummarised_documents: Vec<DocumentName>,
    writers: BTreeMap<Actor, Writer>,
}

/// The state of a space's quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum QuotaState {
    Available,
    Exhausted,
}

/// The incarnation this process writes as.
pub(crate) struct OwnIncarnation {
    pub(crate) incarnation: VerifiedIncarnation,
    pub(crate) created_at: Moment,
    /// This node's rights when the incarnation was created. It is replaced when they change.
    pub(crate) rights: Vec<Right>,
    pub(crate) spares: SpareActors,
    /// Number of writes so far, which is the next serial number.
    pub(crate) writes: u64,
}

/// An actor's cached rights.
#[derive(Clone)]
pub(crate) struct Writer {
    pub(crate) rights: Vec<Right>,
    /// The actor's incarnation, until it is stored with the first admitted change. Non-members therefore cannot store
    /// anything.
    pub(crate) unstored: Option<VerifiedIncarnation>,
}

impl Writer {
    /// Returns true if the actor may write the document.
    pub(crate) fn may_write(&self, document: &DocumentName) -> bool {
        self.rights.iter().any(|right| right.allows(Role::Writer, document))
    }
}

pub(crate) fn stored_incarnation(
    store: &dyn StoreRead,
    index: SpaceIndex,
    actor: Actor,
) -> Result<Option<VerifiedIncarnation>, StoreError> {
    cached_incarnation(&MessageValidator::default(), store, index, actor)
}

/// Reads an actor's incarnation from the store, and verifies it unless the validator has done so before.
pub(crate) fn cached_incarnation(
    validator: &MessageValidator,
    store: &dyn StoreRead,
    index: SpaceIndex,
    actor: Actor,
) -> Result<Option<VerifiedIncarnation>, StoreError> {
    let Some(value) = store.value(Table::Incarnations, &index.incarnation(actor))? else {
        return Ok(None);
    };
    let incarnation: Incarnation = record(&value, "incarnation")?;
    let verified = validator
        .verified(incarnation)
        .map_err(|error| StoreError::Corrupt(format!("a stored incarnation: {error}")))?;
    if verified.actor() == actor {
        validator.learn_incarnation(verified.clone());
        Ok(Some(verified))
    } else {
        Err(StoreError::Corrupt("a stored incarnation belongs to another actor".into()))
    }
}

impl Space {
    /// Returns the time of the next timer, unless the space has work that a tick must look at before then.
    pub(crate) fn idle_until(&self, now: Moment) -> Option<Moment> {
        let has_work = self.ticket.is_some()
            || !self.forks.is_empty()
            || self.routes.has_unanswered()
            || self.presence.is_dirty();
        let timers = [
            self.presence.next_wakeup(),
            self.views.next_wakeup(),
            self.review.wakeup(now),
            self.forks.wakeup(),
            self.freshness.wakeup(),
            self.retention.wakeup(now),
        ];
        Some(timers.into_iter().flatten().fold(Moment(u64::MAX), Moment::min))
            .filter(|due| !has_work && *due > now)
    }

    /// Creates an empty space.
    pub(crate) fn new(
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
            ephemeral: EphemeralSecrets::default(),
            all_spaces: AllSpaces::default(),
            freshness: Freshness::new(index, now.monotonic),
            over_quota: OverQuota::default(),
            retention: Retention::default(),
            usage: Usage::default(),
            key: GossipKey::new(key),
            charter: Arc::new(Charter::new(genesis)),
            earlier_charters: EarlierCharters::default(),
            items: Items::new(id),
            presence: Presence::new(id, own, counter, now.monotonic),
            views: ViewSchedule::default(),
            leaves: LeafNeighbours::default(),
            routes: Routes::default(),
            totals: Totals::default(),
            has_catalog: true,
            proof_bytes: 0,
            ticket,
            join_refused: None,
            own: None,
            faults: Vec::new(),
            unsummarised_documents: Vec::new(),
            writers: BTreeMap::new(),
        };
        space.members_changed(now);
        space
    }

    /// Writes or removes a document's record, and updates the counters and the catalog.
    pub(crate) fn replace_record(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        old: Option<&DocumentRecord>,
        new: Option<&DocumentRecord>,
    ) {
        let catalog = Catalog(self.index);
        let key = self.index.document(name.as_str());
        match new {
            Some(new) => step.transaction.put(Table::Documents, key, new),
            None => step.transaction.remove(Table::Documents, key),
        }
        // The catalog lists runs of consecutive deleted documents. Writing a live document changes none of them if it
        // already existed, or if the space has no deleted documents.
        let exists = |record: Option<&DocumentRecord>| record.is_some_and(|record| !record.deleted);
        let updated = match new {
            _ if !self.has_catalog => Ok(()),
            Some(new) if !new.deleted && (exists(old) || self.usage.deleted_documents == 0) => Ok(()),
            Some(new) => catalog.update_runs(&mut step.transaction, name, new),
            None if exists(old) => Ok(()),
            None => catalog.shorten_run(&mut step.transaction, name),
        };
        if let Err(error) = updated {
            self.has_catalog = false;
            step.note(LogEvent::StoreFault { error });
        }
        let transaction = &mut step.transaction;
        if name.has_dot_segment() {
            catalog.update_dot_segment(transaction, name, new);
        }
        self.usage.update(old, new);
        self.totals.update(old, new);
        match self.has_catalog {
            true => catalog.put_totals(transaction, step.commit, self.totals),
            false => transaction.remove(Table::Meta, catalog.totals_key()),
        }
    }

    /// Returns the bytes that count against the quota. Late changes in quarantine have a budget of their own.
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.totals.bytes.saturating_sub(self.review.findings.late_bytes()).max(self.retention.quota_bytes())
    }

    /// Returns true for a member that this node does not refuse.
    pub(crate) fn is_shared_with(&self, peer: AuthorKey) -> bool {
        self.charter.is_member(peer) && !self.refuses(peer)
    }

    /// Returns true if the peer is revoked from all spaces, or runs too old a release.
    fn refuses(&self, peer: AuthorKey) -> bool {
        self.all_spaces.refused().contains(&peer) || self.presence.refuses(peer)
    }

    /// Returns true if this node exchanges no documents with a member, because it is refused or may be revoked.
    pub(crate) fn withholds_from(&self, peer: AuthorKey) -> bool {
        self.freshness.withholds_from(peer) || self.refuses(peer)
    }

    /// Returns true if this node gossips no documents, because a member that may be revoked has the gossip key.
    pub(crate) fn withholds_gossip(&self) -> bool {
        self.freshness.withholds()
            || self.all_spaces.refused().iter().any(|key| self.presence.is_connected(*key))
    }

    /// The settings with which an actor writes saved edits, without serial numbers.
    pub(crate) fn rewrite_as(&self, actor: Actor, now: Now) -> Rewrite {
        let time_seconds = now.wall.0.div_euclid(1_000);
        Rewrite { actor, time_seconds, serial: None, stamp: self.has_stamps().then(|| Stamp::at(now.wall)) }
    }

    /// Only for 0.8.0: it ignores stamps, so none are written while it may take part.
    pub(crate) fn has_stamps(&self) -> bool {
        self.charter.release_min() > Release::PREVIOUS
    }

    /// Compares the space's size with the quota `bytes_max`.
    pub(crate) fn quota_state(&self, bytes_max: Option<u64>) -> QuotaState {
        if bytes_max.is_some_and(|limit| self.quota_bytes() >= limit) {
            QuotaState::Exhausted
        } else {
            QuotaState::Available
        }
    }

    /// Returns the space's row in the store.
    pub(crate) fn record(&self) -> SpaceRecord {
        SpaceRecord {
            index: self.index,
            genesis: codec::encode(self.charter.genesis()),
            epoch_key: *self.key.initial().expose(),
            ticket: self.ticket.as_deref().map(codec::encode),
        }
    }

    /// Rotates the gossip key if the removals have changed, and passes the current key to the validator.
    pub(crate) fn refresh_key(&mut self, rng: &mut ChaCha8Rng, validator: &MessageValidator) {
        self.key.refresh(&self.charter, rng);
        validator.learn_key(self.topic, self.id, self.key.current().clone());
    }

    /// Returns this node's fingerprint and its document and change counts. Like the fingerprint, the count of changes
    /// omits cut branches, of which nodes that agree hold different amounts.
    pub(crate) fn progress(&self) -> Progress {
        Progress {
            fingerprint: self.items.fingerprint(),
            documents: self.totals.documents,
            changes: self.totals.changes.saturating_sub(self.review.findings.withheld()),
        }
    }

    /// Records a neighbour's items fingerprint. Its progress is known only if the fingerprint equals this node's.
    pub(crate) fn note_fingerprint(&mut self, now: Moment, peer: AuthorKey, fingerprint: u64) {
        let progress = self.progress();
        if progress.fingerprint == fingerprint {
            self.presence.on_progress(now, peer, progress);
            self.freshness.on_equal_items();
        } else {
            self.presence.on_other_fingerprint(now, peer, fingerprint);
        }
    }

    /// Passes the charter's members to the failure detector, with their write-offs and terms. It omits offline keys,
    /// because they run no node.
    pub(crate) fn members_changed(&mut self, now: Now) {
        let members: Vec<AuthorKey> = self.charter.nodes().map(|member| member.key).collect();
        self.presence.set_members(now.monotonic, members);
        self.read_markers(now);
        self.apply_terms(now);
    }

    /// Like [`Self::members_changed`], if no other key is affected.
    pub(crate) fn member_changed(&mut self, now: Now, key: AuthorKey) {
        if self.charter.is_member(key) && !self.charter.is_offline_key(key) {
            self.presence.add_member(now.monotonic, key);
            self.presence.set_terms(now, key, self.ephemeral.terms(&self.charter, key));
        } else {
            self.presence.remove_member(key);
        }
    }

    /// Brings the state that derives from markers up to date with the charter: the failure detector's write-offs and
    /// terms, and this space's revocations from all spaces. `all_spaces::refusals` derives the refused members later.
    pub(crate) fn read_markers(&mut self, now: Now) {
        self.presence.set_write_offs(self.charter.write_offs());
        self.all_spaces.read(&self.charter);
        if std::mem::replace(&mut self.ephemeral, EphemeralSecrets::of(&self.charter)) != self.ephemeral {
            self.apply_terms(now);
        }
    }

    /// Tells the failure detector which members are ephemeral, and after how long an absence each counts as gone.
    fn apply_terms(&mut self, now: Now) {
        self.presence.set_all_terms(now, |key| self.ephemeral.terms(&self.charter, key));
    }

    /// Returns an actor's incarnation: this process's own from memory, any other from the store.
    pub(crate) fn incarnation(
        &self,
        store: &dyn StoreRead,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        if let Some(own) = self.own.as_ref().filter(|own| own.incarnation.actor() == actor) {
            return Ok(Some(own.incarnation.clone()));
        }
        self.stored_incarnation(store, actor)
    }

    /// Reads an actor's incarnation from the store.
    pub(crate) fn stored_incarnation(
        &self,
        store: &dyn StoreRead,
        actor: Actor,
    ) -> Result<Option<VerifiedIncarnation>, StoreError> {
        stored_incarnation(store, self.index, actor)
    }

    /// Returns an actor's cached rights.
    pub(crate) fn writer(&self, actor: Actor) -> Option<&Writer> {
        self.writers.get(&actor)
    }

    /// Caches an actor's rights.
    pub(crate) fn remember_writer(&mut self, actor: Actor, writer: Writer) {
        self.writers.insert(actor, writer);
        if self.writers.len() > WRITERS_MAX {
            self.writers.pop_first();
        }
    }

    /// Evicts an actor's rights because its incarnation is no longer in the store.
    pub(crate) fn forget_writer(&mut self, actor: Actor) {
        self.writers.remove(&actor);
    }

    /// Records that an actor's incarnation has been stored.
    pub(crate) fn writer_stored(&mut self, actor: Actor) {
        if let Some(writer) = self.writers.get_mut(&actor) {
            writer.unstored = None;
        }
    }
}
