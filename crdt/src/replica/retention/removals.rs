//! Delays part of a removal on a node that lacks its issuer's baseline.
//!
//! A removal lists the changes that stay valid, but cannot list those that its issuer had pruned and forgotten. A node
//! that still stores them would hide confirmed writes and undo deletions. So until it has installed that baseline, it
//! keeps what it already shows of each unlisted item. Listed items and newly arriving changes are limited at once.

use std::collections::BTreeMap;
use std::time::Duration;

use super::work::Stage;
use super::{Progress, Retention};
use crate::base::id::{Actor, AuthorKey, StatementId};
use crate::base::time::Moment;
use crate::charter::{Charter, Cutoff, IssuerBaseline, Warrant};
use crate::history::{Frontier, ItemKey, Source};
use crate::replica::state::step::Step;
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, Table};
use crate::view::retention::Prune;

/// The wait for a baseline that no connected peer offers. It may be lost, or the issuer may have invented it.
const MISSING_WAIT: Duration = Duration::from_secs(3_600);
/// The wait for a peer to offer another keeper's baseline, which the installed one may or may not include, or one that its
/// keeper does not offer.
const RIVAL_WAIT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The removals that wait for a baseline. Only their IDs are stored, so a restart begins each wait again.
#[derive(Default)]
pub(super) struct DelayedRemovals {
    /// Each with its baseline, and the start of its wait.
    waiting: BTreeMap<StatementId, (IssuerBaseline, Moment)>,
    /// The cutoff of each item that has received changes during the wait.
    frozen: BTreeMap<ItemKey, u64>,
    pub(super) check_at: Moment,
}

impl DelayedRemovals {
    pub(super) fn add(&mut self, charter: &Charter, statements: &[StatementId], now: Moment) {
        self.waiting
            .extend(statements.iter().filter_map(|id| Some((*id, (charter.issuer_baseline(*id)?, now)))));
        self.check_at = now;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        (!self.is_empty()).then_some(self.check_at)
    }
}

impl Retention {
    /// Delays the removals among the `added` statements whose baselines this node may lack. The caller must start a sweep.
    pub(crate) fn delay_removals(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        charter: &Charter,
        own: AuthorKey,
        added: &[StatementId],
    ) {
        if !self.is_enabled() {
            return;
        }
        self.delayed.add(charter, added, step.now.monotonic);
        self.release_removals(step, index, charter, own);
        // This keeper would prune the changes that the removal has yet to hide.
        if self.work.own_prune().is_some_and(Prune::prunes_more) && !self.delayed.is_empty() {
            self.work = Stage::Idle.into();
        }
    }

    /// Ends the waits that are over, if a check is due. Returns true if a sweep must now apply a removal in full.
    pub(super) fn release_removals(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        charter: &Charter,
        own: AuthorKey,
    ) -> bool {
        let now = step.now.monotonic;
        if self.delayed.wakeup().is_none_or(|due| due > now) {
            return false;
        }
        let installed = self.installed.as_ref().filter(|_| self.progress != Progress::Unfinished);
        let held = installed
            .zip(self.ledger.as_ref())
            .map(|(header, ledger)| IssuerBaseline::new(header.author(), ledger.changes()));
        let is_caught_up = self.is_caught_up(charter);
        let reached = self.links.keys().copied().filter(|peer| charter.is_member(*peer)).chain([own]);
        let reached = Vec::from_iter(reached.map(|key| IssuerBaseline::new(key, 0).signer));
        let waiting = &mut self.delayed.waiting;
        let before = waiting.len();
        waiting.retain(|id, (needed, since)| {
            if !is_caught_up {
                *since = now;
            }
            let wait = match held.filter(|held| held.changes >= needed.changes) {
                // Its keeper has lost it, and applies the removal in full.
                None if reached.contains(&needed.signer) => RIVAL_WAIT,
                None => MISSING_WAIT,
                Some(held) if held.signer != needed.signer => RIVAL_WAIT,
                Some(_) => return false,
            };
            // No member sends a baseline to a removed node, which must report its unsent writes now.
            now.since(*since) < wait && charter.stands(*id) && !charter.is_removed(own)
        });
        let left = (!waiting.is_empty()).then(|| Vec::from_iter(waiting.keys().copied()));
        if left.is_none() {
            self.delayed.frozen.clear();
        }
        if self.state.delayed != left {
            self.state.delayed = left;
            self.save(step, index);
        }
        self.delayed.check_at = now + CHECK_INTERVAL;
        self.delayed.waiting.len() < before
    }

    /// Returns true if members are connected, and this node has no baseline left to fetch, install or have merged.
    fn is_caught_up(&self, charter: &Charter) -> bool {
        let mut members = self.links.keys().filter(|peer| charter.is_member(**peer)).peekable();
        self.progress != Progress::Unfinished
            && self.rivals.is_empty()
            && members.peek().is_some()
            && members.all(|peer| self.has_baselines_of(*peer))
    }

    /// Like [`Charter::cutoff`], but a delayed removal accepts what is shown of an item that it does not list.
    pub(crate) fn cutoff(
        &self,
        charter: &Charter,
        warrant: &Warrant,
        source: Source<'_>,
        actor: Actor,
    ) -> Result<Option<Cutoff>, StoreError> {
        let item = ItemKey::of(source.name, actor);
        let DelayedRemovals { waiting, frozen, .. } = &self.delayed;
        if waiting.is_empty() {
            return Ok(charter.cutoff(warrant, source.name, item));
        }
        let row = source.store.value(Table::Frontiers, &source.space.actor_rows(source.name, actor))?;
        let tip = row.map(|row| record(&row, "frontier record")).transpose()?;
        let tips = Frontier::from_iter(tip.map(|tip| (actor, tip)));
        let shown = source.shown(&tips)?.get(&actor).map_or(0, |tip| tip.seq);
        let accepted = frozen.get(&item).copied().unwrap_or(shown);
        let unlisted = |removal| if waiting.contains_key(&removal) { accepted } else { 0 };
        Ok(charter.cutoff_with(warrant, source.name, item, unlisted))
    }

    /// Keeps an item's cutoff from rising with the changes that are stored next.
    pub(crate) fn freeze_cutoff(&mut self, item: ItemKey, cutoff: Cutoff) {
        if !self.delayed.is_empty() {
            self.delayed.frozen.entry(item).or_insert(cutoff.seq);
        }
    }
}
