//! Decides when the keeper carries out a request for erasure.
//!
//! In each round, the keeper sets a mark, waits until the documents' writers have confirmed it or a later one, and
//! prunes those documents there. After the first round it holds all that they wrote before the request. A quiet document is
//! then done. A busy one takes up to four rounds, until every unpruned change has seen all that. A deleted one takes two.
//!
//! Times are milliseconds of the keeper's running time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};

use super::Answers;
use crate::base::backoff::Backoff;
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::planted::is_planted;
use crate::document::{ScrubKey, Unscrubbed};
use crate::protocol::sync::Signed;
use crate::protocol::sync::retention::BaselineId;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::retention::keeper::millis;
use crate::replica::retention::{Context, Progress, Retention};
use crate::replica::state::step::Step;
use crate::store::retention::{Kind, name_in};
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, Table};
use crate::view::retention::{Cut, DocumentKey, Erasing, Prune, Request, document_key, name_of, short_id};

/// The pause before another round.
const RETRY: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_hours(24));
/// Doublings of the pause after which any unfinished document is reported.
const REPORTED_AFTER: u32 = 8;
/// Most documents that a receipt reports as unsettled.
const UNSETTLED_MAX: usize = 64;
/// Bounds on the interval between checks for members that have gone, or used up their grace period.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(in crate::replica::retention) struct Rounds {
    /// The ID of the latest mark. It is random, so that a restored keeper never repeats one.
    #[n(0)]
    mark: Option<u64>,
    /// The number of marks so far.
    #[n(1)]
    number: u64,
    /// The number of the last mark that each member has confirmed.
    #[n(2)]
    confirmed: BTreeMap<AuthorKey, u64>,
    /// For each member that has not confirmed the latest mark, the time since which the keeper has waited for it.
    #[n(3)]
    waiting: BTreeMap<AuthorKey, u64>,
    #[n(4)]
    requests: BTreeMap<StatementId, Round>,
}

#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct Round {
    /// `None` between two rounds.
    #[n(0)]
    mark: Option<Mark>,
    /// The arrival number at the end of the first round.
    #[n(1)]
    erased: Option<u64>,
    #[n(2)]
    doublings: u32,
    #[n(3)]
    retry_at: u64,
    #[n(4)]
    unsettled: Vec<DocumentKey>,
    /// The documents that are not done, for as long as this baseline is installed.
    #[cbor(skip)]
    left: Option<(Option<BaselineId>, BTreeSet<DocumentKey>)>,
    #[cbor(skip)]
    awaited: BTreeSet<AuthorKey>,
    /// The documents of the prune that has begun for it.
    #[cbor(skip)]
    due: Option<BTreeSet<DocumentKey>>,
}

#[derive(Clone, Copy, Encode, Decode)]
struct Mark {
    #[n(0)]
    number: u64,
    /// The arrival number of the last delta before it.
    #[n(1)]
    arrival: u64,
    /// The height of the baseline that was installed.
    #[n(2)]
    height: u64,
}

/// The erasures whose marks are confirmed.
pub(in crate::replica::retention) struct Due {
    /// The ID of the latest mark.
    pub(in crate::replica::retention) mark: u64,
    pub(in crate::replica::retention) erasing: Erasing,
}

impl Rounds {
    pub(in crate::replica::retention) fn mark(&self) -> Option<u64> {
        self.mark
    }

    pub(in crate::replica::retention) fn arrivals(&self) -> impl Iterator<Item = u64> {
        self.requests.values().filter_map(|round| Some(round.mark?.arrival))
    }

    pub(in crate::replica::retention) fn absent(
        &self,
        clock: u64,
        grace: Duration,
    ) -> impl Iterator<Item = AuthorKey> {
        let is_absent = move |since: u64| clock.saturating_sub(since) >= millis(grace);
        self.waiting.iter().filter(move |(_, since)| is_absent(**since)).map(|(key, _)| *key)
    }

    pub(in crate::replica::retention) fn unsettled(&self) -> Vec<(u64, DocumentKey)> {
        let all = self
            .requests
            .iter()
            .flat_map(|(id, round)| round.unsettled.iter().map(|it| (short_id(*id), *it)));
        all.take(UNSETTLED_MAX).collect()
    }

    pub(super) fn awaited(&self, request: StatementId) -> Option<Vec<AuthorKey>> {
        Some(self.requests.get(&request)?.awaited.iter().copied().collect())
    }

    /// The requests that the current prune answers.
    pub(in crate::replica::retention) fn finished(
        &self,
        unfinished: &BTreeMap<DocumentKey, Unscrubbed>,
    ) -> Vec<StatementId> {
        let is_done = |due: &BTreeSet<DocumentKey>| {
            due.iter().all(|document| !unfinished.contains_key(document)) || is_planted("answer-unfinished")
        };
        self.requests
            .iter()
            .filter(|(_, round)| round.due.as_ref().is_some_and(is_done))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Notes who has confirmed the latest mark.
    fn count(&mut self, members: impl Iterator<Item = (AuthorKey, bool)>, clock: u64) {
        let (confirmed, waiting) = (std::mem::take(&mut self.confirmed), std::mem::take(&mut self.waiting));
        for (member, has_confirmed) in members {
            let last = if has_confirmed { Some(self.number) } else { confirmed.get(&member).copied() };
            self.confirmed.extend(last.map(|number| (member, number)));
            if last != Some(self.number) {
                self.waiting.insert(member, waiting.get(&member).copied().unwrap_or(clock));
            }
        }
    }

    /// Starts a round for each request whose pause has ended. Returns true if that has set a new mark.
    fn start(&mut self, pending: BTreeSet<StatementId>, mark: Mark, id: u64, clock: u64) -> bool {
        self.requests.retain(|request, _| pending.contains(request));
        // The command that made a new request may have settled a document of an earlier one.
        let is_new = pending.len() > self.requests.len();
        let mut has_started = false;
        for request in pending {
            let round = self.requests.entry(request).or_default();
            round.due = None;
            if is_new {
                (round.doublings, round.retry_at, round.unsettled) = (0, 0, Vec::new());
            }
            if round.mark.is_none() && round.retry_at <= clock {
                round.mark = Some(mark);
                has_started = true;
            }
        }
        if has_started {
            (self.mark, self.number) = (Some(id), mark.number);
        }
        has_started
    }
}

impl Retention {
    /// Ends the rounds that a prune has left unfinished. `baseline` is the one that has its results.
    pub(in crate::replica::retention) fn on_erased(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        prune: &Prune,
        unfinished: &BTreeMap<DocumentKey, Unscrubbed>,
        baseline: Option<BaselineId>,
    ) {
        let Some(keeper) = self.keeper.as_mut().filter(|_| prune.erasing.is_some()) else { return };
        let clock = keeper.clock(step.now.monotonic);
        for round in keeper.rounds().requests.values_mut() {
            let Some(due) = &round.due else { continue };
            let left =
                BTreeSet::from_iter(due.iter().copied().filter(|document| unfinished.contains_key(document)));
            if left.is_empty() {
                continue;
            }
            let is_stuck = round.doublings >= REPORTED_AFTER;
            let is_unsettled =
                |document: &DocumentKey| is_stuck || unfinished[document] == Unscrubbed::Unsettled;
            round.unsettled = left.iter().copied().filter(is_unsettled).take(UNSETTLED_MAX).collect();
            // Only a later version of an unsettled document can be erased.
            round
                .erased
                .take_if(|_| left.iter().any(|document| unfinished[document] == Unscrubbed::Unsettled));
            round.doublings = round.doublings.saturating_add(if round.unsettled.is_empty() { 1 } else { 2 });
            round.retry_at = clock.saturating_add(millis(RETRY.delay(round.doublings)));
            round.mark = None;
            round.left = Some((baseline, left));
        }
        step.transaction.put(Table::Meta, Kind::Keeper.key(index, &[]), keeper.record());
    }
}

/// The names of a request's documents, as far as this node has them.
fn names(
    context: Context<'_>,
    store: &dyn StoreRead,
    request: &Request,
) -> Result<Vec<DocumentName>, StoreError> {
    let held = request.documents.iter().filter_map(|document| name_of(context.items, *document));
    let mut names = Vec::from_iter(held);
    if names.len() < request.documents.len() {
        Kind::Dormant.each(store, context.index, |name, _| {
            names.extend(name_in(name).filter(|name| request.documents.contains(&document_key(name))));
            Ok(())
        })?;
    }
    Ok(names)
}

/// Advances the rounds on a keeper that has no other work, and returns the erasures that it may carry out now.
pub(in crate::replica::retention) fn run_rounds(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
) -> Result<Option<Due>, StoreError> {
    let (own, now) = (writer.own_key(), step.now.monotonic);
    let (space, mut node) = writer.space_and_node();
    let requests = space.retention.terms.requests.clone();
    let is_short =
        |request: &&Request| space.over_quota.documents().any(|it| request.documents.contains(&it));
    let beyond_quota = Vec::from_iter(requests.pending().filter(is_short).map(|request| request.id));
    let (retention, context) = Context::split(space);
    let is_erasing = retention.erasing_keeper(context.presence) == Some(own);
    let pending = BTreeSet::from_iter(requests.pending().filter(|_| is_erasing).map(|request| request.id));
    let grace = retention.terms.policy.clone().unwrap_or_default().grace();
    let (height, installed) = (retention.height(), retention.installed.as_ref().map(Signed::id));
    let is_ready = retention.progress != Progress::Unfinished && retention.may_confirm_erasure(context, own);
    let Retention { keeper, receipts, schedule, .. } = retention;
    // A standby takes over once the keeper before it has departed.
    let interval = (grace / 16).clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1);
    schedule.erase_at = (keeper.is_some() && requests.pending().next().is_some()).then_some(now + interval);
    let Some(keeper) = keeper.as_mut().filter(|it| !pending.is_empty() || it.started_rounds().is_some())
    else {
        return Ok(None);
    };
    let clock = keeper.clock(now);
    let rounds = keeper.rounds();
    let receipts = &*receipts;
    let members = |mark: Option<u64>| {
        let has_confirmed = move |key| mark.is_some_and(|mark| receipts.has_confirmed(key, mark));
        context.presence.all_members().map(move |(key, _)| (key, has_confirmed(key)))
    };
    rounds.count(members(rounds.mark), clock);
    if !is_ready {
        return Ok(None);
    }
    let mark = Mark { number: rounds.number + 1, arrival: node.arrival, height };
    let id = if pending.is_empty() { 0 } else { node.random_id() };
    let mut has_changed = rounds.start(pending, mark, id, clock);
    if has_changed {
        rounds.count(members(rounds.mark), clock);
        schedule.needs_liveness = true;
        schedule.wake();
    }
    let paused = rounds.requests.values().filter(|round| round.mark.is_none());
    let pauses = paused.map(|round| now + Duration::from_millis(round.retry_at.saturating_sub(clock)));
    schedule.erase_at = pauses.chain(schedule.erase_at).min();
    let confirmed = rounds.confirmed.clone();
    let absent = keeper.absent(now, grace);

    let mut documents = BTreeMap::<DocumentKey, Cut>::new();
    let mut listed = BTreeMap::new();
    let mut rounds = std::mem::take(keeper.rounds());
    let outcome = requests.pending().try_for_each(|request| {
        let Some((round, mark)) =
            rounds.requests.get_mut(&request.id).and_then(|it| it.mark.map(|mark| (it, mark)))
        else {
            return Ok(());
        };
        let answers = Answers {
            has_confirmed: &|key| confirmed.get(&key) >= Some(&mark.number),
            is_past_grace: &|key| absent.contains(&key),
            has_all_changes: round.erased.is_some(),
        };
        let names = names(context, &step.transaction, request)?;
        round.awaited =
            retention.awaited(context, request, &names.iter().map(DocumentName::as_str).collect(), &answers);
        // A receipt is accepted even if the quota has kept out some of its author's changes.
        round.awaited.extend(beyond_quota.contains(&request.id).then_some(own));
        if !round.awaited.is_empty() {
            return Ok(());
        }
        has_changed |= round.erased.is_none();
        let erased = *round.erased.get_or_insert(node.arrival);
        for (item, last) in request.listed() {
            listed.entry(item).and_modify(|known| *known = last.max(*known)).or_insert(last);
        }
        let left = round.left.as_ref().filter(|(baseline, _)| *baseline == installed).map(|(_, left)| left);
        for document in round.due.insert(left.unwrap_or(&request.documents).clone()).iter() {
            let cut = documents.entry(*document).or_default();
            cut.arrival = cut.arrival.max(mark.arrival);
            cut.erased = cut.erased.max(erased);
            cut.follows_baseline |= mark.height == height;
        }
        Ok(())
    });
    let mark = rounds.mark.filter(|_| !documents.is_empty());
    if let Some(keeper) = &mut retention.keeper {
        *keeper.rounds() = rounds;
        if has_changed {
            step.transaction.put(Table::Meta, Kind::Keeper.key(context.index, &[]), keeper.record());
        }
    }
    let erasing = || Erasing { documents, listed, key: ScrubKey([node.random_id(), node.random_id()]) };
    outcome.map(|()| mark.map(|mark| Due { mark, erasing: erasing() }))
}
