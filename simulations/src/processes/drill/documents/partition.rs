//! Checks the documents of a drill against the reference model after a partition heals.
//!
//! It checks them as the nodes merge them, and again after each of the operator's decisions about quarantined edits.
//! Each quarantined change is matched with the command that made it, and excuses the absence of only that command's
//! write.
//!
//! `apart` is the set of operations that only one side had. An operation is *listed*, or *held*, while its change is in
//! quarantine. A *rival* is a whole version that lost to a concurrent prune. Besides the merged value, this checks that
//! no overdue edit is held needlessly, and that `readmit --force` brings back no erased value.
//!
//! A `Record` is the model of one document: its `log` numbers the operations, and it has a version for each side.
//! `a.beyond(b)` is the operations that only `a` has seen.

use std::collections::BTreeSet;

use starling_api::evidence::QuarantineItem;

use super::{Documents, Key, Record, Versions};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::drill::Halt;
use crate::processes::drill::agreement::Agreement;
use crate::processes::drill::decisions::Settled;
use crate::processes::drill::effects::Outcome;
use crate::processes::drill::model::{Atom, Content, Edit, Evidence, History, Log, Place, Version};
use crate::processes::drill::reading::{self, OVERDUE};
use crate::processes::drill::site::Site;

/// The last thing that happened before a judgement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::processes::drill) enum Stage {
    Merged,
    Readmitted,
    Forced,
}

#[derive(Default)]
pub(super) struct Heal {
    /// The log and the two sides' versions before the first judgement.
    start: Option<(Log, [Version; 2])>,
    /// True if the main side has pruned without the isolated one.
    is_outlasted: bool,
    /// The operations that were listed at the last judgement.
    listed: BTreeSet<usize>,
    /// The operations that `--force` or a rival version may have replaced.
    overruled: BTreeSet<usize>,
}

/// Returns true if an item stands for a whole version, which lost to a rival prune.
fn is_rival(item: &QuarantineItem) -> bool {
    item.reason.starts_with("another ")
}

/// The value of a rival version, unless it was erased or is too long for the listing.
fn listed_version(item: &QuarantineItem) -> Option<Content> {
    let Some((_, text)) = item.reason.split_once("put ") else {
        return item.reason.contains("delete the").then(Content::default);
    };
    Some(Content::of(&serde_json::Deserializer::from_str(text).into_iter().next()?.ok()?))
}

impl Record {
    /// Returns each violated property with a description.
    fn judge(
        &mut self,
        agreement: &Agreement,
        stage: Stage,
        history: History,
        items: &[&QuarantineItem],
        evidence: &Evidence,
    ) -> Vec<(Property, String)> {
        // A merge can add its result to the log, so every stage starts again from the state before the first judgement.
        let (log, [main, isolated]) =
            self.heal.start.get_or_insert((self.log.clone(), self.versions.clone())).clone();
        self.log = log;
        let apart = &main.beyond(&isolated) | &isolated.beyond(&main);
        let listed = BTreeSet::from_iter(items.iter().flat_map(|item| self.operations_of(item)));
        let mut faults = Vec::new();
        if items.iter().any(|item| is_rival(item)) {
            agreement.count(Outcome::RivalListed);
            if stage == Stage::Merged {
                faults = self.lost_to_rival(agreement, items, [&main, &isolated], &listed, evidence);
            }
            self.heal.overruled.extend(&apart);
        } else if stage == Stage::Merged {
            faults = self.held_needlessly(agreement, items, &listed, &apart);
            self.count(agreement, [&main, &isolated], &listed, evidence);
            if items.is_empty() {
                let is_stamped = |number: usize| self.stamped.contains(&number);
                let wrong = self.log.wrong_winner([&main, &isolated], history, is_stamped, evidence);
                faults.extend(wrong.map(|words| (Property::ConfirmedWritesStay, words)));
            }
        }
        if stage == Stage::Forced {
            let forced = &self.heal.listed - &listed;
            self.log.force(&forced);
            self.heal.overruled.extend(self.log.overwritten(&forced, &apart));
            self.authors.retain(|number, _| !forced.contains(number));
            let erased =
                evidence.shown.iter().flat_map(|shown| shown.atoms()).find(|atom| self.erased.contains(atom));
            faults.extend(
                erased.map(|atom| (Property::ErasedValuesGone, format!("shows {atom}, which was erased"))),
            );
        }
        let excused = &(&listed | &self.heal.overruled) | &self.log.cancelled(&apart);
        let (merged, wrong) = self.log.merge([&main, &isolated], &excused, evidence);
        self.versions[0] = merged;
        self.heal.listed = listed;
        self.rewrite_erased(evidence.shown.as_ref());
        [faults, wrong].concat()
    }

    /// Reports a needless rival prune, and a side's new value that neither the winner nor a listed version has.
    fn lost_to_rival(
        &self,
        agreement: &Agreement,
        items: &[&QuarantineItem],
        [main, isolated]: [&Version; 2],
        listed: &BTreeSet<usize>,
        evidence: &Evidence,
    ) -> Vec<(Property, String)> {
        let rivals = Vec::from_iter(items.iter().filter(|item| is_rival(item)));
        let versions = Vec::from_iter(rivals.iter().filter_map(|item| listed_version(item)));
        let is_pruned = |item: &&QuarantineItem| {
            item.reason.starts_with("another keeper")
                && (item.reason.contains("put ") || item.reason.contains("delete the"))
        };
        if !agreement.allows_rival_prunes.get() && rivals.iter().copied().any(is_pruned) {
            return vec![(
                Property::ConfirmedWritesStay,
                "lost to a rival prune, although no keeper was written off or removed".to_owned(),
            )];
        } else if versions.len() < rivals.len() {
            return Vec::new();
        }
        let conflicts = evidence.conflicts.iter().map(|(_, value)| value);
        let kept = Vec::from_iter(evidence.shown.iter().chain(conflicts).chain(&versions));
        let lost = self.log.lost_from([main, isolated], listed, &kept);
        Vec::from_iter(lost.map(|what| {
            (
                Property::ConfirmedWritesStay,
                format!("has {what} neither in the winner nor in the listed version"),
            )
        }))
    }

    fn operations_of(&self, item: &QuarantineItem) -> std::ops::Range<usize> {
        self.changes.get(&item.writer.change).cloned().unwrap_or_default()
    }

    /// Reports an undo that is held without its edit, and a member's edit that is held although nothing clashes with it.
    fn held_needlessly(
        &self,
        agreement: &Agreement,
        items: &[&QuarantineItem],
        listed: &BTreeSet<usize>,
        apart: &BTreeSet<usize>,
    ) -> Vec<(Property, String)> {
        let undos = self.log.undos(apart);
        let is_split = |number| undos.iter().any(|[edit, undo]| *undo == number && !listed.contains(edit));
        // Edits wait for those of a removed member, which only a person writes.
        let are_members = items.iter().all(|item| agreement.roster.host_of(&item.writer.author).is_some());
        let fault = |item: &&QuarantineItem| {
            let mut operations = self.operations_of(item);
            if operations.clone().any(is_split) {
                Some((
                    Property::ConfirmedWritesStay,
                    format!("has an edit whose undo is held: {}", item.reason),
                ))
            } else if are_members
                && !operations.is_empty()
                && operations.all(|number| self.log.is_harmless(number, apart))
            {
                Some((
                    Property::PruningUnnoticed,
                    format!("needs a person for an edit that clashes with nothing: {}", item.reason),
                ))
            } else {
                None
            }
        };
        items.iter().filter(|item| item.code == OVERDUE).filter_map(fault).collect()
    }

    fn count(
        &self,
        agreement: &Agreement,
        [main, isolated]: [&Version; 2],
        listed: &BTreeSet<usize>,
        evidence: &Evidence,
    ) {
        let returned = &isolated.beyond(main) - listed;
        let is_merged = !returned.is_empty() && !main.beyond(isolated).is_empty();
        let outcomes = [
            (Outcome::EditHeld, !listed.is_empty()),
            (Outcome::ConflictListed, is_merged && !evidence.conflicts.is_empty()),
            (Outcome::MergeExact, is_merged && listed.is_empty() && evidence.conflicts.is_empty()),
            (Outcome::EditReturned, is_merged && self.heal.is_outlasted),
            (
                Outcome::UndoReturned,
                is_merged && self.heal.is_outlasted && !self.log.undos(&returned).is_empty(),
            ),
        ];
        outcomes
            .into_iter()
            .filter(|(_, has_happened)| *has_happened)
            .for_each(|(outcome, _)| agreement.count(outcome));
    }
}

impl Documents {
    /// Starts a partition, in which the isolated side has `versions`.
    pub(in crate::processes::drill) fn isolate(&mut self, versions: &Versions) {
        for (key, record) in &mut self.records {
            record.versions[1] = versions.get(key).cloned().unwrap_or_default();
            record.heal = Heal::default();
        }
    }

    pub(in crate::processes::drill) fn outlasted(&mut self, key: Key) {
        self.records.entry(key).or_default().heal.is_outlasted = true;
    }

    /// Drops the operations of a side that has no member left. No other host has received them.
    pub(in crate::processes::drill) fn lose_side(
        &mut self,
        agreement: &Agreement,
        space: usize,
        side: usize,
    ) {
        for (_, Record { versions, .. }) in self.records.iter_mut().filter(|(key, _)| key.0 == space) {
            if !versions[side].beyond(&versions[1 - side]).is_empty() {
                agreement.count(Outcome::HostLostWithWrites);
            }
            versions[side] = versions[1 - side].clone();
        }
    }

    /// A new unique value, which a host may write before it knows of every revocation.
    pub(in crate::processes::drill) fn unguarded_token(&mut self) -> Atom {
        self.number += 1;
        self.unguarded.insert(self.number);
        Atom::token(self.number)
    }

    /// Returns true if a side has replaced or removed something in a field during the partition.
    pub(in crate::processes::drill) fn has_replaced(&self, key: &Key, side: usize, place: Place) -> bool {
        self.records.get(key).is_none_or(|Record { log, versions, .. }| {
            log.replaces(&versions[side].beyond(&versions[1 - side]), place)
        })
    }

    /// Records a write that an isolated host made as it returned, and the change that it reported.
    pub(in crate::processes::drill) fn write_on_return(
        &mut self,
        key: Key,
        host: usize,
        edit: Edit,
        change: String,
    ) {
        let record = self.records.entry(key).or_default();
        let first = record.log.len();
        record.log.write(&mut record.versions[1], edit);
        record.attribute(host, first, [record.changes.keys().cloned().collect(), vec![change]]);
    }

    pub(in crate::processes::drill) async fn judge(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        settled: &Settled,
        stage: Stage,
    ) -> Result<(), Halt> {
        let host = agreement.hosts(site, settled.space, 0)[0];
        let cause = match stage {
            Stage::Merged => "a partition",
            Stage::Readmitted => "`readmit`",
            Stage::Forced => "`readmit --force`",
        };
        let history = if self.incomplete.contains(&settled.space) { History::Pruned } else { History::Whole };
        for ((space, name), record) in self.records.iter_mut().filter(|(key, _)| key.0 == settled.space) {
            let evidence = reading::evidence(site, (host, *space), &settled.listing, name).await?;
            let items = Vec::from_iter(settled.items().filter(|item| item.doc == *name));
            let shown = settled.listing.value(name).unwrap_or(&serde_json::Value::Null);
            site.remark(&format!("after {cause}, {name} is {shown}"))?;
            for item in &items {
                site.remark(&format!("listed: {:.8} {}", item.writer.change, item.reason))?;
            }
            agreement.check(Property::NoResurrection, None);
            for (property, words) in record.judge(agreement, stage, history, &items, &evidence) {
                agreement.report(
                    Finding::at(property, host, format!("after {cause}, {name} {words}")).in_document(name),
                );
            }
        }
        Ok(())
    }
}
