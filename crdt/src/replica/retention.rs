//! Schedules pruning, expiry and erasure in one space. `crate::view::retention` has the formats and algorithms.
//!
//! A keeper prunes old history and signs the result as a baseline, which every node then installs.
//!
//! - `work` is the state machine that fetches, checks, makes and installs baselines, one page per step.
//! - `keeper` and `other_keepers` decide when to prune, and `expiry` deletes the documents that have stopped changing.
//! - `receipts` holds each member's signed progress, and `links` exchanges receipts and baselines with peers.
//! - `apply` writes the plan for one document. `admission` keeps pruned and erased changes out.
//! - `requests` follows the requests for erasure, and `rewrites` applies the erasures of earlier releases.
//! - `shares` keeps transactions whole across a prune.
//! - `overdue` lists the edits that no longer apply, and `readmission` writes them again.
//! - `decisions` replicates what was decided about those edits, and `delivery` makes waits account for them.
//! - `removals` makes a revocation wait for the baseline that its issuer had.
//!
//! Documents are loaded and written through a [`DocumentWriter`](super::documents::writer::DocumentWriter). Requests
//! for sync sessions are returned to the caller.

mod admission;
mod apply;
mod context;
mod decisions;
mod delivery;
mod expiry;
mod former_keepers;
pub(super) mod job;
mod keeper;
mod links;
mod other_keepers;
mod overdue;
mod readmission;
mod receipts;
mod removals;
pub(super) mod report;
mod requests;
mod rewrites;
mod shares;
mod tick;
mod work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use minicbor::{Decode, Encode};

pub(super) use self::admission::{drop_replaced_dormant, note_reissues, prepare_write, without_pruned};
pub(super) use self::apply::withdraw_dormant;
pub(super) use self::context::Context;
use self::keeper::Keeper;
use self::links::Link;
pub(super) use self::other_keepers::KeeperAnswers;
use self::overdue::OverdueIndex;
pub(super) use self::overdue::{Fate, Overdue, OverdueEvents};
pub(super) use self::readmission::readmit_overdue;
use self::receipts::Receipts;
pub(super) use self::requests::settle;
pub(super) use self::rewrites::cancelled::drop_cancelled_rewrites;
pub(super) use self::rewrites::erasures_without_values;
pub(super) use self::shares::{add_shares, forget_shares};
pub(super) use self::tick::tick;
use self::work::{Candidate, Work};
use super::state::step::Step;
use crate::base::codec::Signable;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, StatementId};
use crate::base::time::{Moment, WallTime};
use crate::charter::{Charter, RetentionPolicy, StatementBody};
use crate::history::Source;
use crate::protocol::sync::Signed;
use crate::protocol::sync::retention::BaselineId;
use crate::store::retention::{Kind, name_in};
use crate::store::tables::SpaceIndex;
use crate::store::{KeyRange, StoreError, StoreRead, Table};
use crate::view::retention::{Erasures, Header, Ledger, Requests};

/// The row of kind [`Kind::State`].
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct State {
    /// The erasures of the old kind that this node has applied to every document.
    #[n(0)]
    applied: BTreeSet<StatementId>,
    /// The pending erasures for which this node writes the present values again.
    #[n(1)]
    own: BTreeSet<StatementId>,
    /// True if the store file may hold bytes that a pending erasure covers.
    #[n(2)]
    must_rewrite: bool,
    /// The mark of the installed baseline, while this node keeps that mark's deleted documents dormant.
    #[n(3)]
    dormant: Option<u64>,
    /// The last baseline that was replaced by one that does not include it, and its signer.
    #[n(4)]
    withdrawn: Option<(BaselineId, AuthorKey)>,
    /// The members that were revoked on this node. It takes over their pending erasures.
    #[n(5)]
    revoked: Option<BTreeSet<AuthorKey>>,
    /// The removals that wait for their issuers' baselines.
    #[n(6)]
    delayed: Option<Vec<StatementId>>,
    /// The generation in which this keeper last dropped a dormant document early, because it was created afresh. It can
    /// give no base to a member that built on the deletion meanwhile, so it starts the next generation without a prune.
    #[n(7)]
    dropped_early: Option<u64>,
    /// The requests for erasure whose answers this node has not applied, each with the commit that stored it.
    #[n(8)]
    requests: Option<BTreeMap<StatementId, u64>>,
}

/// The parts of the charter that retention depends on.
#[derive(Default)]
struct Terms {
    is_enabled: bool,
    /// A space that only erases has the default one.
    policy: Option<RetentionPolicy>,
    /// The space's level, from that of 0.9.0 on.
    level: Option<u64>,
    keepers: Vec<AuthorKey>,
    /// The named keepers that are not members yet.
    unjoined: Vec<AuthorKey>,
    requests: Arc<Requests>,
    /// The erasures of the old kind.
    erasures: Arc<Erasures>,
    /// The erasures that a removal of their issuer has cancelled.
    cancelled: Arc<Erasures>,
    /// A digest of what decides which baselines count. When it changes, a keeper signs the baseline again.
    context: u64,
}

/// The retention state of one space.
#[derive(Default)]
pub(crate) struct Retention {
    terms: Terms,
    state: State,
    /// The erasures that are not in [`State::applied`], oldest first.
    pending: Vec<StatementId>,
    /// When each member's rewrite last replaced a history here, in this run. `None` once that has delayed its revocation.
    rewritten_at: BTreeMap<AuthorKey, Option<WallTime>>,
    installed: Option<Signed<Header>>,
    /// The installed baseline's ledger; `None` while it is damaged.
    ledger: Option<Arc<Ledger>>,
    progress: Progress,
    work: Work,
    /// Bytes of the blobs that were fetched since unused ones were last removed.
    fetched: u64,
    /// The baseline that the installed one has replaced in this run.
    previous: Option<BaselineId>,
    /// The last baseline of which no peer that offered it could send the missing blobs.
    incomplete: Option<BaselineId>,
    /// Baselines that are concurrent with the installed one, and wait for a keeper to merge them.
    rivals: Vec<Candidate>,
    /// Baselines that this node will not install, newest first.
    ignored: VecDeque<BaselineId>,
    /// The latest prune that each member made without being a keeper.
    invalid_prunes: BTreeMap<AuthorKey, crate::protocol::sync::confirm::InvalidPrune>,
    handover: former_keepers::Handover,
    /// The last baseline that failed its check, with its signer and the first faulty document.
    refused: Option<(BaselineId, AuthorKey, crate::base::id::DocumentName)>,
    keeper: Option<Keeper>,
    expiry: expiry::Expiry,
    receipts: Receipts,
    links: BTreeMap<AuthorKey, Link>,
    overdue: OverdueIndex,
    delayed: removals::DelayedRemovals,
    schedule: tick::Schedule,
}

/// The state of the documents with respect to the installed baseline.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Progress {
    #[default]
    Complete,
    Unfinished,
    /// Some of its blobs are damaged. The node works without them until a peer sends them.
    Damaged,
}

impl Retention {
    /// Loads the state. Damage is appended to `faults`, and repaired by fetching the baseline again.
    pub(super) fn load(
        store: &dyn StoreRead,
        index: SpaceIndex,
        charter: &Charter,
        own: AuthorKey,
        now: Moment,
        faults: &mut Vec<StoreError>,
    ) -> Result<Self, StoreError> {
        let mut retention = Self::default();
        if !charter.has_retention_formats() {
            return Ok(retention);
        }
        retention.state = readable(Kind::State.read(store, index, &[]), faults)?.unwrap_or_default();
        retention.return_erasures(charter, own);
        retention.read_erasures(charter);
        retention.read_policy(charter, true);
        retention.installed = readable(Signed::installed(store, charter.space(), index), faults)?;
        if let Some(header) = &retention.installed {
            retention.ledger = header.read_ledger(store, index)?.map(Arc::new);
            if retention.ledger.is_none()
                || store.value(Table::Meta, &Kind::Unfinished.key(index, &[]))?.is_some()
                || has_lost_bases(store, index)?
            {
                retention.progress = Progress::Unfinished;
            }
        }
        retention.index_requests(charter);
        retention.keeper =
            readable(Kind::Keeper.read(store, index, &[]), faults)?.map(|record| Keeper::resume(record, now));
        retention.receipts = Receipts::load(store, charter.space(), index, now)?;
        retention.overdue = OverdueIndex::load(store, index)?;
        retention.delayed.add(charter, retention.state.delayed.as_deref().unwrap_or_default(), now);
        retention.schedule.restart();
        Ok(retention)
    }

    /// Returns true if the space has opted in to retention or erasure.
    pub(crate) fn is_enabled(&self) -> bool {
        self.terms.is_enabled
    }

    /// Reads the terms other than the erasures.
    fn read_policy(&mut self, charter: &Charter, has_new_erasures: bool) {
        let terms = &mut self.terms;
        let keepers = charter.keepers();
        let level =
            Some(charter.release_min()).filter(|it| *it > Release::PREVIOUS).map(|it| it.number() as u64);
        let has_new_context = has_new_erasures || !terms.is_enabled || terms.keepers != keepers;
        terms.is_enabled = true;
        terms.level = level;
        terms.keepers = keepers;
        terms.unjoined = charter.unjoined_keepers();
        let erases = charter.erasure_requests().next().is_some();
        let policy = charter.retention_policy().cloned().or(erases.then(RetentionPolicy::default));
        if terms.policy != policy {
            self.expiry = expiry::Expiry::default();
        }
        terms.policy = policy;
        // At the level, only a keeper's removal withdraws its baselines. Below it, any change of keepers does.
        let (domain, keys) = match level {
            Some(_) => {
                let removed = charter.past_keepers().into_iter().filter(|(_, counts)| !counts);
                ("starling/lasting-context", removed.map(|(key, _)| key).collect())
            }
            None if has_new_context => ("starling/retention-context", terms.keepers.clone()),
            None => return,
        };
        let fields = keys.iter().map(|key| key.0).chain(terms.erasures.ids().map(|id| id.0));
        terms.context = digest(fields.fold(Signable::new(domain), |all, field| all.bytes(&field)));
    }

    /// Handles new statements. `added` lists them, unless they may have affected earlier ones. `has_data` is true if
    /// the store holds documents. Returns true if there is a new erasure of the old kind.
    pub(super) fn on_statements(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        charter: &Charter,
        added: Option<&[StatementId]>,
        has_data: bool,
    ) -> bool {
        if !charter.has_retention_formats() {
            return false;
        }
        let context = self.terms.context;
        // The state lists every applied erasure, so write it only after a statement that can change it.
        let keeps_state = |id: &StatementId| {
            charter.statement(*id).is_some_and(|new| {
                matches!(
                    &new.body,
                    StatementBody::Grant(_)
                        | StatementBody::Invite(_)
                        | StatementBody::Join(_)
                        | StatementBody::Frontier(_)
                )
            })
        };
        let is_saved = self.pending.is_empty() && added.is_some_and(|added| added.iter().all(keeps_state));
        let is_erasure = self.on_erasures(step, index, charter, added);
        let old_keepers = self.terms.keepers.clone();
        self.read_policy(charter, is_erasure);
        // A lasting baseline needs no handover.
        if self.terms.level.is_none() || self.installed.as_ref().is_some_and(|header| !header.is_lasting()) {
            self.handover.on_keepers(charter, [&old_keepers, &self.terms.keepers], step.now.monotonic);
        }
        self.state.must_rewrite |= is_erasure && (has_data || self.installed.is_some());
        if !charter.erasure_requests().map(|(id, ..)| id).eq(self.terms.requests.all.iter().copied()) {
            self.on_requests(step, index, charter);
        }
        if !is_saved {
            self.save(step, index);
        }
        // A removed member may stay connected, but is not asked for what it has offered.
        self.links.retain(|peer, _| charter.is_member(*peer) || charter.removal_of(*peer).is_none());
        // A baseline may have been ignored for lack of these statements.
        self.ignored.clear();
        if self.terms.context != context {
            self.work = Work::default();
            self.rivals.clear();
        } else if self.terms.keepers != old_keepers && self.work.own_prune().is_some() {
            self.work = Work::default();
        }
        self.schedule.restart();
        is_erasure
    }

    /// Continues the work that waited for a freshness check.
    pub(super) fn on_checked(&mut self, now: Moment) {
        self.expiry.resume(now);
    }

    /// Installs the baseline again, after a repair removed damaged rows.
    pub(super) fn reinstall(&mut self) {
        if self.installed.is_some() {
            self.progress = Progress::Unfinished;
            self.work = Work::default();
            self.schedule.restart();
        }
    }

    fn save(&self, step: &mut Step<'_>, index: SpaceIndex) {
        step.transaction.put(Table::Meta, Kind::State.key(index, &[]), &self.state);
    }

    fn height(&self) -> u64 {
        self.installed.as_ref().map_or(0, |header| header.height)
    }

    /// Returns true if the space has had a prune or an erasure.
    pub(crate) fn has_dropped_history(&self) -> bool {
        self.installed.is_some() || self.terms.erasures.ids().next().is_some()
    }

    pub(crate) fn pending_erasures(&self) -> impl Iterator<Item = StatementId> {
        self.pending.iter().copied()
    }
}

/// Returns true if release 0.2.0 has repaired the store. That removes every pruned document, so one is enough to tell.
fn has_lost_bases(store: &dyn StoreRead, space: SpaceIndex) -> Result<bool, StoreError> {
    let start = Kind::Base.key(space, &[]);
    let range = KeyRange { start: Bound::Included(&start), end: Bound::Unbounded };
    let rows = store.rows(Table::Meta, range, 1)?;
    let Some(name) = rows.first().and_then(|(key, _)| name_in(key.strip_prefix(start.as_slice())?)) else {
        return Ok(false);
    };
    let source = Source { store, space, name: &name };
    Ok(
        matches!((source.outline(), source.frontier()), (Ok(Some(base)), Ok(frontier)) if !base.is_in(&frontier)),
    )
}

/// Treats a corrupt row as a missing one.
fn readable<T>(
    row: Result<Option<T>, StoreError>,
    faults: &mut Vec<StoreError>,
) -> Result<Option<T>, StoreError> {
    match row {
        Err(error @ StoreError::Corrupt(_)) => {
            faults.push(error);
            Ok(None)
        }
        row => row,
    }
}

fn digest(fields: Signable) -> u64 {
    let hash = fields.hash();
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_row_opens_with_and_without_delayed_removals() {
        let released = b"\xa3\x00\x80\x01\x80\x02\xf4".to_vec();
        let with_delayed = [&b"\xa4\x00\x80\x01\x80\x02\xf4\x06\x81\x58\x20"[..], &[7; 32]].concat();
        for (row, delayed) in [(released, None), (with_delayed, Some(vec![StatementId([7; 32])]))] {
            let state: State = crate::base::codec::decode(&row, "state").unwrap();
            assert_eq!(state.delayed, delayed);
            assert_eq!(crate::base::codec::encode(&state), row);
        }
    }
}
