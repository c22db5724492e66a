//! The retention scheduler: each step starts the pruning, expiry or erasure that is due, or continues it.
//!
//! It also signs this node's receipt, and selects the peers to tell of it.
//!
//! A keeper's *rank* is its position among the keepers.

mod advance;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use self::advance::advance_work;
use super::Context;
use super::expiry::{Expiry, expire};
use super::keeper::{Keeper, KeeperRecord};
use super::other_keepers::{KeeperAnswers, has_departed};
use super::readmission::readmit_own;
use super::requests::rounds::{Due, run_rounds};
use super::work::{Pruning, Stage};
use super::{Progress, Retention, decisions};
use crate::base::id::{Actor, AuthorKey};
use crate::base::identity::Identity;
use crate::base::time::{Moment, Now};
use crate::charter::Charter;
use crate::protocol::membership::Presence;
use crate::protocol::membership::ShortKey;
use crate::protocol::sync::Signed;
use crate::protocol::sync::retention::{ABSENT_MAX, Receipt, Summary};
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::LogEvent;
use crate::replica::maintenance::background::RetryTimer;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::retention::Kind;
use crate::store::tables::REWRITE_KEY;
use crate::store::{StoreError, StoreRead, Table};
use crate::view::retention::{Baseline, Deleted, Header, Prune, Sum};

/// The pause between two rounds of sessions that spread news, for each member of the space.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
/// The same during an erasure, for which a command waits.
const ERASING_PAUSE: Duration = Duration::from_millis(10);
/// The delay before a keeper merges or repairs a baseline, for each keeper before it in the policy.
const RANK_DELAY: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Schedule {
    /// Set when something changed that may start work or alter this node's receipt.
    is_dirty: bool,
    /// Set when the charter changed.
    has_new_terms: bool,
    retry: RetryTimer,
    /// The state that peers were last told about, and the earliest time to tell them again.
    announced: Summary,
    announce_at: Moment,
    has_news: bool,
    /// Set if a peer offered a baseline while this node was busy.
    pub(super) missed_header: bool,
    /// Set on a keeper if a dormant document was created again and so needs a base, or if every copy of a base is gone.
    pub(super) needs_repair: bool,
    /// The time at which this keeper signs a baseline outside its period.
    sign_at: Option<Moment>,
    /// Set until unused rows have been removed.
    pub(super) has_garbage: bool,
    /// Set when a prune is withdrawn or an erasure is cancelled, so that the changes that it kept out are fetched again.
    pub(super) must_resync: bool,
    /// Set when an installation begins on a node that lacks some of the pruned changes.
    pub(super) missed_shares: Option<Vec<(Actor, Sum)>>,
    /// The time at which this keeper looks at its erasures again.
    pub(super) erase_at: Option<Moment>,
    /// Set when this keeper must know which short-lived hosts are gone. A leaf asks its hub.
    pub(super) needs_liveness: bool,
}

impl Schedule {
    pub(super) fn wake(&mut self) {
        self.is_dirty = true;
    }

    pub(super) fn restart(&mut self) {
        self.is_dirty = true;
        self.has_new_terms = true;
        self.retry = RetryTimer::default();
    }
}

impl Retention {
    pub(crate) fn wakeup(&self, now: Moment) -> Option<Moment> {
        let Schedule { is_dirty, retry, has_news, announce_at, sign_at, erase_at, .. } = self.schedule;
        let retry_at = retry.wakeup();
        let is_idle = matches!(self.work.stage, Stage::Idle) && retry_at.is_none();
        let timers = [
            (is_dirty || self.work.is_ready()).then_some(now),
            retry_at,
            has_news.then_some(announce_at),
            sign_at.filter(|_| is_idle),
            erase_at.filter(|_| is_idle),
            self.overdue.readmission.wakeup(),
            self.overdue.unrecorded.wakeup(),
            self.delayed.wakeup(),
            self.expiry.wakeup(),
            self.keeper.as_ref().map(|keeper| keeper.check_at),
        ];
        timers.into_iter().chain(self.links.values().map(|link| link.wakeup())).flatten().min()
    }

    /// The arrival numbers at this keeper's marks. Compaction must not merge deltas across one.
    pub(crate) fn mark_arrivals(&self) -> Vec<u64> {
        let periodic = self.keeper.iter().filter_map(Keeper::mark).map(|mark| mark.arrival);
        periodic
            .chain(self.keeper.iter().filter_map(Keeper::started_rounds).flat_map(|it| it.arrivals()))
            .collect()
    }

    pub(crate) fn take_liveness_request(&mut self) -> bool {
        std::mem::take(&mut self.schedule.needs_liveness)
    }

    /// Returns the other keepers, once for each time that this one must ask them.
    pub(crate) fn take_keeper_request(&mut self) -> Option<BTreeSet<AuthorKey>> {
        self.keeper.as_mut()?.due.as_mut()?.take_request()
    }

    pub(crate) fn take_resync(&mut self) -> bool {
        std::mem::take(&mut self.schedule.must_resync)
    }

    pub(crate) fn on_keeper_answers(&mut self, now: Moment, answers: KeeperAnswers) {
        if let Some(keeper) = &mut self.keeper {
            keeper.on_answers(now, answers);
        }
    }

    /// The members that a keeper no longer waits for.
    pub(super) fn absent(&self) -> BTreeSet<ShortKey> {
        let receipts = self.terms.keepers.iter().filter_map(|keeper| self.receipts.of(*keeper));
        receipts.flat_map(|receipt| receipt.absent.iter().copied()).collect()
    }

    fn rank(&self, own: AuthorKey) -> Option<u32> {
        self.terms.keepers.iter().position(|keeper| *keeper == own).map(|rank| rank as u32)
    }

    /// This node's receipt, without a counter.
    fn receipt(
        &self,
        context: Context<'_>,
        store: &dyn StoreRead,
        now: Moment,
        own: AuthorKey,
    ) -> Result<Receipt, StoreError> {
        let mark = self.keeper.as_ref().and_then(Keeper::mark).map(|mark| mark.id);
        let rounds = self.keeper.as_ref().and_then(Keeper::started_rounds);
        let erasure_mark = rounds.and_then(|rounds| rounds.mark());
        let may_erase = self.may_confirm_erasure(context, own);
        let marks = self.terms.keepers.iter().flat_map(|key| match self.receipts.of(*key) {
            _ if *key == own => [mark, erasure_mark],
            receipt => receipt.map_or([None; 2], |it| [it.mark, it.erasure_mark.filter(|_| may_erase)]),
        });
        let keeping = self.keeper.iter().zip(&self.terms.policy);
        let absent = keeping.flat_map(|(keeper, policy)| keeper.absent(now, policy.grace()));
        let erased = self.reported_erasures(context.charter, context.items);
        let answered = Some(self.closed_requests()).filter(|count| *count > 0);
        Ok(Receipt {
            counter: 0,
            mark,
            erasure_mark,
            unsettled: rounds.map(|rounds| rounds.unsettled()).filter(|documents| !documents.is_empty()),
            answered,
            absent: absent.map(Into::into).take(ABSENT_MAX).collect(),
            confirmed: marks.flatten().collect(),
            installed: self
                .installed
                .as_ref()
                .filter(|_| self.progress != Progress::Unfinished)
                .map(|header| header.mark),
            needs_restart: (!erased.is_empty() || answered.is_some())
                && store.value(Table::Meta, REWRITE_KEY)?.is_some(),
            erased,
            overdue: self.overdue.summary(),
        })
    }

    /// Returns true if every member that is not absent has installed the baseline, and so no longer builds on the
    /// deletions in it.
    fn all_have_installed(&self, presence: &Presence, own: AuthorKey, mark: u64) -> bool {
        let absent = self.absent();
        presence.members().all(|(key, _)| {
            key == own
                || absent.contains(&key.into())
                || self.receipts.of(key).is_some_and(|receipt| receipt.installed == Some(mark))
        })
    }

    /// Returns true if the dormant documents may go before the next generation.
    ///
    /// A keeper that has any waits for the absent members too. One that returns in this generation may keep its edits on
    /// top of a deletion, and only a keeper can give that document a base.
    fn may_drop_dormant(&self, context: Context<'_>, store: &dyn StoreRead, own: AuthorKey) -> bool {
        let Some(mark) = self.state.dormant else { return false };
        let lacks_baseline =
            |key| self.receipts.of(key).is_none_or(|receipt| receipt.installed != Some(mark));
        let is_needed = || {
            context.presence.members().any(|(key, _)| key != own && lacks_baseline(key))
                && Kind::Dormant.has_rows(store, context.index).unwrap_or(true)
        };
        self.all_have_installed(context.presence, own, mark) && !(self.keeper.is_some() && is_needed())
    }

    /// Chooses the next work, if any is due.
    fn next_stage(
        &mut self,
        context: Context<'_>,
        store: &dyn StoreRead,
        now: Now,
        own: AuthorKey,
        is_prune_due: bool,
        erasure: Option<Due>,
    ) -> Stage {
        let released = self.released_erasures(context.charter);
        if let Some(header) = self.installed.as_ref().filter(|_| self.progress == Progress::Unfinished) {
            return Stage::Open(header.clone());
        }
        if !released.is_empty() {
            return Stage::Erase(released);
        }
        let answered = self.answered_requests();
        if !answered.is_empty() {
            return Stage::Collect(answered, None);
        }
        // A prune would keep for good the changes that a removal has yet to hide.
        let is_reviewed = self.delayed.is_empty() && !context.review.is_sweeping();
        let due = (is_prune_due && is_reviewed, erasure.filter(|_| is_reviewed));
        let handover_end = self.handover_end(context.presence, now.monotonic);
        if let Some((keeper, end)) = self.keeper.as_mut().zip(handover_end) {
            keeper.check_at = keeper.check_at.min(end);
        }
        let may_prune = self.pending.is_empty() && !context.freshness.is_awaited() && handover_end.is_none();
        if let Some(stage) = self.next_prune(context.charter, context.presence, now, own, may_prune, due) {
            return stage;
        }
        if self.may_drop_dormant(context, store, own) {
            return Stage::Install(Arc::new(self.rules(context, now, own, None, Deleted::DropUnused)));
        }
        let is_offered = |header: &&Signed<Header>| self.links.values().any(|link| link.offers(header.id()));
        if let Some(header) =
            self.installed.as_ref().filter(|_| self.progress == Progress::Damaged).filter(is_offered)
        {
            return Stage::Open(header.clone());
        }
        if self.schedule.has_garbage { Stage::Collect(BTreeSet::new(), None) } else { Stage::Idle }
    }

    /// Starts a periodic prune or an erasure, or a prune that only merges a rival, repairs a document, ends a generation
    /// or renews the signature.
    fn next_prune(
        &mut self,
        charter: &Charter,
        presence: &Presence,
        now: Now,
        own: AuthorKey,
        may_prune: bool,
        (is_due, erasure): (bool, Option<Due>),
    ) -> Option<Stage> {
        let is_outdated = self.installed.as_ref().is_some_and(|header| header.context != self.terms.context);
        let ends_generation = self.state.dormant.is_none()
            && self
                .installed
                .as_ref()
                .is_some_and(|header| self.state.dropped_early == Some(header.generation));
        let must_sign =
            is_outdated || ends_generation || self.schedule.needs_repair || !self.rivals.is_empty();
        let Some(rank) = self.rank(own).filter(|_| may_prune && (must_sign || is_due || erasure.is_some()))
        else {
            self.schedule.sign_at = None;
            return None;
        };
        if must_sign
            && *self.schedule.sign_at.get_or_insert(now.monotonic + RANK_DELAY * rank) > now.monotonic
        {
            return None;
        }
        self.schedule.sign_at = None;
        self.schedule.needs_repair = false;
        // Only a periodic prune uses the mark. Any other has the arrival number 0, and so prunes nothing new.
        let mark = self.keeper.as_ref().and_then(Keeper::mark).filter(|_| is_due && !must_sign);
        let erasure = erasure.filter(|_| !is_due && !must_sign);
        let new_mark = mark.map(|mark| mark.id).or(erasure.as_ref().map(|due| due.mark));
        let rival = self.rivals.first();
        let installed = self.ledger.clone().unwrap_or_default();
        let mut ledger = (*installed).clone();
        rival.inspect(|rival| ledger.merge(&rival.baseline.ledger));
        let last = self.installed.as_deref().cloned().unwrap_or_default();
        let height = last.height.max(rival.map_or(0, |rival| rival.header.height)).saturating_add(1);
        // The height increases with every baseline, and the generation only if members may drop the dormant documents.
        let header = Header {
            height,
            level: self.terms.level,
            mark: new_mark.unwrap_or(last.mark),
            time: if new_mark.is_some() { now.wall } else { last.time },
            tips: charter.tips_for(own),
            context: self.terms.context,
            generation: rival
                .map_or(last.generation, |rival| rival.header.generation.max(last.generation))
                .saturating_add(u64::from(mark.is_some() || ends_generation)),
            last_merge: rival.map_or(last.last_merge, |_| height),
            ..Header::default()
        };
        let is_unconfirmed =
            |key: &AuthorKey| new_mark.is_none_or(|mark| !self.receipts.has_confirmed(*key, mark));
        let prune = Prune {
            height: header.height,
            time: now.wall,
            arrival: mark.map_or(0, |mark| mark.arrival),
            required: if rival.is_some() { Arc::new(ledger) } else { installed.clone() },
            installed,
            rival: rival.map(|rival| rival.baseline.clone()),
            signers: [self.installed.as_ref(), rival.map(|rival| &rival.header)]
                .map(|header| header.map_or(own, Signed::author)),
            policy: self.terms.policy.clone().unwrap_or_default(),
            unconfirmed: presence
                .all_members()
                // A host that is gone may still return with edits, unless it has drained.
                .filter(|(key, seen)| !(seen.has_left_for_good() && presence.is_gone(*key)))
                .map(|(key, _)| key)
                .chain([own])
                .filter(is_unconfirmed)
                .collect(),
            erasures: self.terms.erasures.clone(),
            erasing: erasure.map(|due| due.erasing),
        };
        Some(Pruning::start(prune, header, false))
    }

    /// The rules for installing a baseline. Without one, they have the installed ledger and no bases.
    pub(super) fn rules(
        &self,
        context: Context<'_>,
        now: Now,
        own: AuthorKey,
        baseline: Option<Baseline>,
        deleted: Deleted,
    ) -> crate::view::retention::Rules {
        let ledger_only =
            || Baseline { ledger: self.ledger.clone().unwrap_or_default(), ..Baseline::default() };
        // Heights below `ordered_from` may be a rival's and cannot be compared. Until a rival is merged, or a former
        // keeper's baseline is replaced, that is all of them.
        let is_standing = self.installed.as_ref().is_none_or(|header| header.stands(context.charter));
        crate::view::retention::Rules {
            saves_revoked: baseline.is_none()
                || context.review.findings.has_open_exclusion(&context.charter.dismissed(own)),
            baseline: baseline.unwrap_or_else(ledger_only),
            requests: self.terms.requests.clone(),
            erasures: self.terms.erasures.clone(),
            pending: self.pending_erasures().collect(),
            cancelled: self.terms.cancelled.clone(),
            restored: BTreeSet::new(),
            height: self.height(),
            expiring_keepers: context.charter.expiring_keepers(),
            ordered_from: match self.rivals.is_empty() && is_standing {
                true => self.installed.as_ref().map_or(0, |header| header.last_merge),
                false => u64::MAX,
            },
            unseen: self
                .installed
                .iter()
                .flat_map(|header| self.erasures_unseen_by(context.charter, header))
                .collect(),
            deleted,
            time: now.wall,
        }
    }

    /// Signs a new receipt if this node's progress differs from its last. Returns true if it confirms a new mark.
    fn update_receipt(
        &mut self,
        context: Context<'_>,
        step: &mut Step<'_>,
        identity: &Identity,
    ) -> Result<bool, StoreError> {
        let Context { index, charter, .. } = context;
        let own = identity.key();
        if !charter.is_member(own) {
            return Ok(false);
        }
        let last = self.receipts.of(own).map(|last| (**last).clone()).unwrap_or_default();
        let receipt = Receipt {
            counter: last.counter,
            ..self.receipt(context, &step.transaction, step.now.monotonic, own)?
        };
        if receipt == last {
            return Ok(false);
        }
        let has_new_mark = receipt.confirmed.iter().any(|mark| !last.confirmed.contains(mark));
        let counter = last.counter.saturating_add(1).max(u64::try_from(step.now.wall.0).unwrap_or(0));
        let receipt = Signed::sign(identity, charter.space(), Receipt { counter, ..receipt });
        self.receipts.accept(step, index, receipt);
        // Work can depend on it, as the sweep of dormant documents does on the absent members.
        self.schedule.wake();
        Ok(has_new_mark)
    }

    /// Returns the peers to sync with soon: those that should learn of this node's state, or whose receipts it holds back.
    pub(crate) fn announce(
        &mut self,
        charter: &Charter,
        presence: &Presence,
        now: Moment,
        connected: impl Iterator<Item = AuthorKey>,
    ) -> BTreeSet<AuthorKey> {
        let summary = self.summary();
        let Self { schedule, links, work, terms, .. } = self;
        let pause = if terms.requests.open.is_empty() { ANNOUNCE_PAUSE } else { ERASING_PAUSE };
        let mut peers = BTreeSet::from_iter(
            links.iter_mut().filter_map(|(peer, link)| link.take_retry(now).then_some(*peer)),
        );
        schedule.has_news =
            summary != schedule.announced || (schedule.missed_header && matches!(work.stage, Stage::Idle));
        if schedule.has_news && schedule.announce_at <= now {
            let members = u32::try_from(presence.member_count()).unwrap_or(u32::MAX);
            schedule.announced = summary;
            schedule.announce_at = now + pause * members;
            schedule.has_news = false;
            schedule.missed_header &= !matches!(work.stage, Stage::Idle);
            peers.extend(connected.filter(|peer| charter.is_member(*peer)));
        }
        peers
    }
}

/// Does the work that is due in a space, and backs off if it fails. Returns a peer to sync with at once, because it
/// offers blobs that the work needs.
pub(crate) fn tick(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    asks_keepers: bool,
) -> Option<AuthorKey> {
    let mut blob_source = None;
    if let Err(error) = tend(writer, step, asks_keepers, &mut blob_source) {
        step.note(LogEvent::StoreFault { error });
        let retention = &mut writer.space_mut().retention;
        retention.work = Stage::Idle.into();
        retention.schedule.retry.fail(step.now.monotonic);
    }
    // In the commit that installs a document, so that no client sees it without this node's edits.
    step.attempt(|step| readmit_own(writer, step));
    step.attempt(|step| decisions::record(writer, step));
    blob_source
}

fn tend(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    asks_keepers: bool,
    blob_source: &mut Option<AuthorKey>,
) -> Result<(), StoreError> {
    let now = step.now.monotonic;
    let own = writer.own_key();
    let Space { retention, index, charter, review, .. } = writer.space_mut();
    if retention.release_removals(step, *index, charter, own) {
        review.restart();
    }
    let is_dirty = std::mem::take(&mut retention.schedule.is_dirty);
    let is_dirty = is_dirty | retention.schedule.retry.take_due(now);
    if is_dirty && !writer.space().retention.is_rewriting() {
        let Space { retention, index, charter, .. } = writer.space_mut();
        retention.overdue.discard_dismissed(step, *index, charter, own)?;
    }
    let is_prune_due = keep(writer, step, asks_keepers);
    step.attempt(|step| expire(writer, step));

    let retention = &mut writer.space_mut().retention;
    if retention.work.missing().is_some_and(|(id, _)| !retention.links.values().any(|link| link.offers(id))) {
        retention.work = Stage::Idle.into();
        retention.schedule.retry.fail(now);
    }
    let is_idle = matches!(retention.work.stage, Stage::Idle) && retention.schedule.retry.wakeup().is_none();
    let is_erasure_due = is_idle && retention.schedule.erase_at.take_if(|at| *at <= now).is_some();
    let is_dirty = is_dirty || is_erasure_due;
    if is_idle && (is_dirty || is_prune_due.is_some() || retention.schedule.sign_at.is_some()) {
        let erasure = run_rounds(writer, step)?;
        let (retention, context) = Context::split(writer.space_mut());
        retention.work = retention
            .next_stage(context, &step.transaction, step.now, own, is_prune_due == Some(true), erasure)
            .into();
        if let Stage::Prune(pruning) = &retention.work.stage
            && pruning.prune.erasing.is_some()
        {
            retention.work.page = retention.erasing_walk(&pruning.header);
        }
    }
    if writer.space().retention.work.is_ready() {
        *blob_source = advance_work(writer, step)?;
    }
    if is_dirty || is_prune_due.is_some() {
        let (space, node) = writer.space_and_node();
        let (retention, context) = Context::split(space);
        if retention.update_receipt(context, step, node.identity)? {
            // The keeper may now forget this node's earlier actors.
            space.own = None;
        }
    }
    Ok(())
}

/// Runs a keeper's periodic check if it is due. The result is true if it is time to prune.
fn keep(writer: &mut impl DocumentWriter, step: &mut Step<'_>, asks_keepers: bool) -> Option<bool> {
    let now = step.now.monotonic;
    let own = writer.own_key();
    let (space, mut node) = writer.space_and_node();
    let key = Kind::Keeper.key(space.index, &[]);
    let rank = space.retention.rank(own);
    let Retention { keeper, expiry, terms, schedule, receipts, .. } = &mut space.retention;
    if std::mem::take(&mut schedule.has_new_terms) {
        receipts.retain(step, space.index, |key| space.charter.is_member(key));
        if let Some(keeper) = keeper {
            keeper.check_at = now;
        }
    }
    let Some((rank, policy)) = rank.zip(terms.policy.as_ref()) else {
        if keeper.take().is_some() {
            step.transaction.remove(Table::Meta, key);
            *expiry = Expiry::default();
        }
        return None;
    };
    let keeper = keeper.get_or_insert_with(|| Keeper::resume(KeeperRecord::default(), now));
    if keeper.check_at > now {
        return None;
    }
    expiry.start(now, keeper.advance(now, step.commit, policy, rank));
    if policy.period().is_none() {
        keeper.stop_pruning();
        step.transaction.put(Table::Meta, key, keeper.record());
        return Some(false);
    }
    let mark = keeper.mark().map_or_else(|| node.random_id(), |mark| mark.id);
    if keeper.mark().is_none() {
        keeper.set_mark(now, mark, node.arrival);
    }
    let others = space.presence.members().map(|(key, _)| key).filter(|key| *key != own);
    let has_confirmed = |key| receipts.has_confirmed(key, mark);
    let named = terms.keepers.iter().chain(&terms.unjoined).copied();
    let keepers = named.filter(|key| asks_keepers && *key != own && !has_departed(&space.presence, *key));
    let waiting = BTreeSet::from_iter(others.filter(|key| !has_confirmed(*key)));
    let is_written_off = |key: &AuthorKey| space.presence.write_off(*key).is_some_and(|it| it.ends_grace);
    let written_off = waiting.iter().copied().filter(is_written_off).collect();
    keeper.wait_for(now, waiting, keepers.collect(), written_off);
    step.transaction.put(Table::Meta, key, keeper.record());
    Some(keeper.is_due(now, policy, rank, has_confirmed))
}
