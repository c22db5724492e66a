//! The transitions of the pruning state machine, whose stages `work` defines.
//!
//! Each call starts the background read for one page of documents, or writes its result and selects the next stage. The
//! stages make, verify and install a baseline. They also apply erasures and collect garbage.

use std::sync::Arc;

use super::super::Context;
use super::super::Progress;
use super::super::Retention;
use super::super::apply::install_document;
use super::super::job::Output;
use super::super::rewrites::erase_page;
use super::super::shares::add_missed_shares;
use super::super::work::{Candidate, Pruning, Stage, Work};
use crate::base::id::SpaceId;
use crate::base::id::{AuthorKey, StatementId};
use crate::history::ItemKey;
use crate::protocol::sync::Signed;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::{self};
use crate::replica::interface::refusal::store_error;
use crate::replica::maintenance::background::{RetryTimer, run_page};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::retention::{BlobId, Kind};
use crate::store::tables::REWRITE_KEY;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, Table};
use crate::view::retention::{Baseline, Checked, Deleted, Garbage, Header, Page, Prune, PrunePage, Rules};
use std::collections::BTreeMap;

/// Most unused blobs removed in one step.
const BLOBS_REMOVED_MAX: usize = 512;

impl Retention {
    fn on_missing(&mut self, header: Signed<Header>, missing: Vec<BlobId>) -> Work {
        // The check for a peer that offers the baseline runs in the next step.
        self.schedule.wake();
        if self.is_installed(&header) && self.ledger.is_some() {
            self.progress = Progress::Damaged;
        }
        Stage::Fetch(header, missing.into_iter().collect()).into()
    }

    /// Adds one page to a prune.
    fn on_prune(
        &mut self,
        index: SpaceIndex,
        step: &mut Step<'_>,
        pruning: &mut Pruning,
        page: PrunePage,
        is_last: bool,
    ) {
        pruning.ledger.merge(&page.ledger);
        pruning.manifest.extend(page.manifest);
        pruning.shares.merge(page.shares);
        pruning.unfinished.extend(page.unfinished);
        pruning.unwritten.add(page.blobs, is_last);
        page.overdue.into_iter().for_each(|(name, edit)| self.overdue.add(step, index, &name, &[edit]));
    }

    /// Stores the header of a baseline, so that its ledger applies, and returns the work of installing it.
    /// `holds_all` is true if this node has every pruned change, so that no deletion is hidden in the ledger.
    fn begin_install(
        &mut self,
        context: Context<'_>,
        step: &mut Step<'_>,
        own: AuthorKey,
        Candidate { header, baseline }: Candidate,
        holds_all: bool,
    ) -> Work {
        if !self.is_installed(&header) {
            if let Some((old, ledger)) = self.installed.as_ref().zip(self.ledger.as_ref()) {
                let id = old.id();
                if !baseline.ledger.includes(ledger) {
                    self.state.withdrawn = Some((id, old.author()));
                    self.schedule.must_resync = true;
                }
                self.ignore(id);
            }
            // Only a node that the keeper waited for can be sure that the keeper still has the dormant documents.
            let is_sibling = self.installed.as_ref().is_some_and(|old| old.generation == header.generation);
            // A receipt stops confirming the mark of a keeper that has lost its role, whose baseline may still arrive.
            let was_awaited = self.receipts.has_confirmed(own, header.mark)
                || self.receipts.of(header.author()).is_some_and(|it| it.mark == Some(header.mark));
            let keeps = (is_sibling && self.state.dormant.is_some()) || was_awaited;
            self.state.dormant = keeps.then_some(header.mark);
            let has_answers =
                self.terms.requests.pending().any(|it| baseline.ledger.answered.contains(&it.id));
            self.state.must_rewrite |= has_answers
                && (self.installed.is_some() || context.items.range(ItemKey::LOWEST, None).next().is_some());
            self.save(step, context.index);
            // An erasure has a mark of its own, and leaves the periodic one alone.
            let old = self.installed.as_deref().cloned().unwrap_or_default();
            let is_erasure = header.is_lasting()
                && (old.generation, old.last_merge) == (header.generation, header.last_merge);
            if old.mark != header.mark
                && !is_erasure
                && let Some(keeper) = &mut self.keeper
            {
                // After a kill, a stored mark would start a prune again and again.
                keeper.clear_mark(step.now.monotonic);
                step.transaction.put(Table::Meta, Kind::Keeper.key(context.index, &[]), keeper.record());
            }
            step.transaction.put(Table::Meta, Kind::Header.key(context.index, &[]), header.envelope());
            self.rivals = Vec::new();
            self.refused = None;
        }
        step.transaction.put_bytes(Table::Meta, Kind::Unfinished.key(context.index, &[]), Vec::new());
        let generation = header.generation;
        self.previous = self.installed.replace(header).map(|previous| previous.id());
        self.ledger = Some(baseline.ledger.clone());
        if !self.terms.requests.all.is_empty() {
            self.on_requests(step, context.index, context.charter);
        }
        self.progress = Progress::Unfinished;
        let deleted = self.state.dormant.map_or(Deleted::Drop, |_| Deleted::Keep { generation });
        let mut rules = self.rules(context, step.now, own, Some(baseline), deleted);
        let cancelled = self.terms.cancelled.ids();
        rules
            .restored
            .extend(cancelled.filter(|id| holds_all && self.has_revoked_writer(context.charter, *id)));
        Stage::Install(Arc::new(rules)).into()
    }

    fn finish_install(
        &mut self,
        id: SpaceId,
        index: SpaceIndex,
        step: &mut Step<'_>,
        rules: &Rules,
        last: &Page,
    ) -> Result<Work, StoreError> {
        self.schedule.has_garbage = true;
        // This pass only dropped the dormant documents, and installed no baseline.
        if rules.deleted == Deleted::DropUnused {
            self.state.dormant = None;
            self.save(step, index);
            return Ok(Work::default());
        }
        if last.has_skipped {
            self.progress = Progress::Damaged;
            self.schedule.retry.fail(step.now.monotonic);
        } else {
            self.progress = Progress::Complete;
            self.schedule.retry = RetryTimer::default();
            step.transaction.remove(Table::Meta, Kind::Unfinished.key(index, &[]));
        }
        self.delayed.check_at = step.now.monotonic;
        self.overdue.on_installed(step, index, rules, self.height())?;
        step.outputs.extend(self.last_prune().map(|prune| output::Output::Pruned(id, prune)));
        Ok(Stage::Collect(self.answered_requests(), None).into())
    }

    fn collect(
        &mut self,
        context @ Context { index, .. }: Context<'_>,
        step: &mut Step<'_>,
        own: AuthorKey,
        mut erasures: std::collections::BTreeSet<StatementId>,
        mut garbage: Garbage,
    ) -> Result<Work, StoreError> {
        for id in garbage.blobs.split_off(garbage.blobs.len().saturating_sub(BLOBS_REMOVED_MAX)) {
            step.transaction.remove(Table::Meta, id.key(index));
        }
        if !garbage.blobs.is_empty() {
            return Ok(Stage::Collect(erasures, Some(garbage)).into());
        }
        self.schedule.has_garbage = false;
        self.fetched = 0;
        if !erasures.is_empty() {
            self.close_requests(step, context, own, &erasures)?;
            erasures.retain(|id| self.pending.contains(id));
            self.state.own.retain(|id| !erasures.contains(id));
            self.pending.retain(|id| !erasures.contains(id));
            self.state.applied.extend(erasures);
            if self.state.must_rewrite {
                step.transaction.put_bytes(Table::Meta, REWRITE_KEY.to_vec(), Vec::new());
            }
            self.state.must_rewrite &= !self.pending.is_empty() || !self.terms.requests.open.is_empty();
            self.save(step, index);
        }
        Ok(Work::default())
    }

    /// Installs a baseline that passed its check, and refuses any other.
    ///
    /// `prune` is present if this node made the baseline, and its flag is true on the second attempt.
    fn finish_check(
        &mut self,
        context: Context<'_>,
        step: &mut Step<'_>,
        own: AuthorKey,
        candidate: Candidate,
        (mut checked, page): (Checked, Page),
        prune: Option<(Arc<Prune>, bool)>,
    ) -> Result<Work, StoreError> {
        let header = &candidate.header;
        self.ledger.iter().for_each(|ledger| checked.held.merge(ledger));
        // A merge can change documents, and so can any baseline for a node that lacks some of the pruned changes.
        let is_periodic = self.installed.as_ref().is_none_or(|old| {
            old.generation < header.generation
                && old.height + 1 == header.height
                && header.last_merge < header.height
        });
        let holds_all = checked.held.includes(&candidate.baseline.ledger);
        // Only the documents that hold all the newly pruned changes show that the others have none.
        if page.is_limited() && !holds_all {
            return Ok(Stage::Check(candidate, Checked::default(), prune).into());
        }
        // The members pass over the other documents, so the keeper must find a serial number that was used twice.
        let is_own_erasure = matches!(&prune, Some((prune, false)) if prune.erasing.is_some());
        let page = if is_own_erasure { self.erasing_walk(header) } else { page.restarted() };
        let changed = checked.changed.filter(|_| (is_periodic || is_own_erasure) && holds_all);
        let is_accepted =
            || context.charter.dismissed(own).contains(&std::array::from_fn(|at| header.id().0[at]));
        // A `wrong` base is malformed or differs from its history, and is always refused. An operator can accept a
        // `changed` document by dismissing the warning.
        let Some(name) = checked.wrong.or(changed.filter(|_| !is_accepted())) else {
            let old = self.ledger.clone().unwrap_or_default();
            let missed = checked.shares.missed([&old.shares, &candidate.baseline.ledger.shares]);
            self.schedule.missed_shares = (!holds_all || !missed.is_empty()).then_some(missed);
            return Ok(Work { page, ..self.begin_install(context, step, own, candidate, holds_all) });
        };
        self.schedule.has_garbage = true;
        match prune {
            // An author that used a serial number twice makes the ledger list a change that the prune kept.
            Some((prune, false)) => {
                let prune = Prune { required: candidate.baseline.ledger, ..(*prune).clone() };
                Ok(Pruning::start(prune, (**header).clone(), true).into())
            }
            Some(_) => Err(StoreError::Corrupt(format!(
                "pruning would change document {name:?}; please report this bug"
            ))),
            None => {
                self.refused = Some((header.id(), header.author(), name));
                self.ignore(header.id());
                Ok(Work::default())
            }
        }
    }
}

/// Removes the incarnations that are still unused.
fn remove_incarnations(space: &mut Space, step: &mut Step<'_>, garbage: &mut Garbage) {
    if garbage.actors.is_empty() {
        return;
    }
    let writing = step
        .unsigned
        .values()
        .map(|unsigned| unsigned.actor)
        .chain(space.own.iter().map(|own| own.incarnation.actor()));
    for actor in space.items.range(ItemKey::LOWEST, None).map(|(_, item)| item.actor).chain(writing) {
        garbage.actors.remove(&actor);
    }
    for actor in std::mem::take(&mut garbage.actors) {
        step.transaction.remove(Table::Incarnations, space.index.incarnation(actor));
        space.forget_writer(actor);
        space.review.forget(actor);
    }
}

/// Starts the job for the current page, or handles its output. Returns a peer that offers the blobs needed next.
pub(super) fn advance_work(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
) -> Result<Option<AuthorKey>, StoreError> {
    let (space, mut node) = writer.space_and_node();
    let retention = &mut space.retention;
    if retention.work.output.is_none()
        && let Some(job) = retention.next_job(&space.charter, space.index, node.random_id())
    {
        if node.start_job(&job) {
            retention.work.job = Some(job.id);
            return Ok(None);
        }
        retention.work.output = Some(job.read(&step.transaction));
    }
    let Work { stage, page, output, .. } = std::mem::take(&mut retention.work);
    let next = transition(writer, step, (stage, page), output.transpose()?)?;
    add_missed_shares(writer.space_mut(), step);
    let retention = &mut writer.space_mut().retention;
    retention.work = next;
    if matches!(retention.work.stage, Stage::Idle | Stage::Collect(..)) {
        retention.schedule.wake();
    }
    let wanted = retention.work.missing().map(|(id, _)| id);
    let offering = retention.links.iter().find(|(_, link)| wanted.is_some_and(|id| link.offers(id)));
    Ok(offering.map(|(peer, _)| *peer))
}

fn transition(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    (stage, page): (Stage, Page),
    output: Option<Output>,
) -> Result<Work, StoreError> {
    let own = writer.own_key();
    let (retention, context) = Context::split(writer.space_mut());
    let at = |stage, page| Work { stage, page, ..Work::default() };
    Ok(match (stage, output) {
        (Stage::Open(header), Some(Output::Missing(missing))) => retention.on_missing(header, missing),
        // `includes` is true if the new baseline supersedes the installed one.
        (Stage::Open(header), Some(Output::Opened(baseline, includes))) => {
            let candidate = Candidate { header, baseline };
            if retention.is_installed(&candidate.header) {
                retention.begin_install(context, step, own, candidate, false)
            } else if includes {
                let page = retention.erasing_walk(&candidate.header);
                at(Stage::Check(candidate, Checked::default(), None), page)
            } else {
                retention.add_rival(candidate);
                Work::default()
            }
        }
        (Stage::Open(header), Some(Output::Damaged(baseline))) => {
            let mut work = retention.begin_install(context, step, own, Candidate { header, baseline }, false);
            work.page.has_skipped = true;
            work
        }
        (Stage::Open(header), _) if retention.is_installed(&header) => {
            return Err(StoreError::Corrupt("the installed baseline is malformed".into()));
        }
        (Stage::Open(header), _) => {
            retention.ignore(header.id());
            retention.schedule.has_garbage = true;
            Work::default()
        }
        (Stage::Check(candidate, mut checked, prune), Some(Output::Checked(found, next))) => {
            checked.merge(found);
            match next.is_last || checked.wrong.is_some() {
                true => retention.finish_check(context, step, own, candidate, (checked, next), prune)?,
                false => at(Stage::Check(candidate, checked, prune), next),
            }
        }
        (Stage::Prune(mut pruning), output) => {
            let mut next = page;
            if let Some(Output::Prune(results, after)) = output {
                retention.on_prune(context.index, step, &mut pruning, results, after.is_last);
                next = after;
            }
            pruning.unwritten.write(step, context.index);
            match next.is_last && !pruning.unwritten.is_flushing {
                true => sign_prune(writer, step, *pruning)?,
                false => at(Stage::Prune(pruning), next),
            }
        }
        (Stage::Install(rules), Some(Output::Planned(_, next))) if next.is_last => {
            retention.finish_install(context.charter.space(), context.index, step, &rules, &next)?
        }
        (Stage::Install(rules), Some(Output::Planned(plans, mut next))) => {
            let mut plans = BTreeMap::from_iter(plans);
            next.has_skipped |=
                run_page(step, "prune", Vec::from_iter(plans.keys().cloned()), |step, name| {
                    install_document(writer, step, name, &rules, plans.remove(name).transpose()?)
                        .map_err(store_error)
                })?;
            at(Stage::Install(rules), next)
        }
        (Stage::Erase(erasures), _) => match erase_page(writer, step, &erasures, &page)? {
            next if next.is_last && next.has_skipped => {
                writer.space_mut().retention.schedule.retry.fail(step.now.monotonic);
                Work::default()
            }
            next if next.is_last => Stage::Collect(erasures, None).into(),
            next => at(Stage::Erase(erasures), next),
        },
        (Stage::Collect(erasures, _), Some(Output::Garbage(mut garbage)))
        | (Stage::Collect(erasures, Some(mut garbage)), _) => {
            let space = writer.space_mut();
            step.transaction.free_space();
            remove_incarnations(space, step, &mut garbage);
            let (retention, context) = Context::split(space);
            retention.collect(context, step, own, erasures, garbage)?
        }
        _ => Work::default(),
    })
}

/// Signs a finished prune, unless it would change nothing. The header is published only after it passes the check.
fn sign_prune(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    pruning: Pruning,
) -> Result<Work, StoreError> {
    let Pruning { prune, header, mut ledger, manifest, shares, unfinished, is_retry, .. } = pruning;
    let (space, node) = writer.space_and_node();
    ledger.answered.clone_from(&prune.installed.answered);
    ledger.shares.clone_from(&prune.installed.shares);
    ledger.shares.add(&shares);
    if let Some(rival) = &prune.rival {
        ledger.answered.retain(|request| rival.ledger.answered.contains(request));
        ledger.shares.merge_unknown(&rival.ledger.shares);
    }
    if prune.rival.is_some() || !header.is_lasting() {
        ledger.forget_shares();
    }
    let rounds = space.retention.keeper.as_mut().filter(|_| prune.erasing.is_some());
    ledger.answered.extend(rounds.into_iter().flat_map(|keeper| keeper.rounds().finished(&unfinished)));
    let baseline = Baseline { ledger: Arc::new(ledger), manifest: Arc::new(manifest) };
    let too_large = || StoreError::Corrupt("the baseline would exceed the limits of the protocol".into());
    let (header, blobs) = baseline.paginate(header).ok_or_else(too_large)?;
    let retention = &mut space.retention;
    let is_unchanged = retention.installed.as_ref().map_or(baseline.ledger.is_empty(), |old| {
        old.context == header.context
            && old.pages().eq(header.pages())
            && (old.generation == header.generation || retention.state.dropped_early != Some(old.generation))
    });
    // An arrival number of 0 means that the prune prunes nothing new. Any other prune is signed while documents may be
    // dormant, because the next generation drops them.
    if is_unchanged && prune.rival.is_none() && (prune.arrival == 0 || retention.state.dormant.is_none()) {
        if retention
            .keeper
            .as_ref()
            .and_then(|keeper| keeper.mark())
            .is_some_and(|mark| mark.id == header.mark)
        {
            retention.keeper.iter_mut().for_each(|keeper| keeper.clear_mark(step.now.monotonic));
        }
        retention.on_erased(
            step,
            space.index,
            &prune,
            &unfinished,
            retention.installed.as_ref().map(Signed::id),
        );
        return Ok(Work::default());
    }
    blobs
        .into_iter()
        .for_each(|(id, bytes)| step.transaction.put_bytes(Table::Meta, id.key(space.index), bytes));
    let candidate = Candidate { header: Signed::sign(node.identity, space.id, header), baseline };
    retention.on_erased(step, space.index, &prune, &unfinished, Some(candidate.header.id()));
    Ok(Stage::Check(candidate, Checked::default(), Some((prune, is_retry))).into())
}
