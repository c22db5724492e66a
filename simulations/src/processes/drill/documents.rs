//! Model-based testing of the document commands in a drill.
//!
//! It runs the commands that change the simulated operator's documents, and compares each result with the reference
//! model.
//!
//! For each document, `Documents` keeps the model's log of operations and the version that each side of a partition
//! must show. Values are compared as atoms. Most written values contain a unique number, which identifies their write.
//! A difference is reported as a lost write (invariant 25), a returned document (29) or a wrong counter (31), and the
//! model then continues from what was shown.

mod partition;
mod taking_back;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) use self::partition::Stage;
use super::Halt;
use super::agreement::Agreement;
use super::effects::Outcome;
use super::followers::Followers;
use super::model::{Atom, Content, Edit, Log, Place, Version};
use super::reading::{self, DATA, Listing};
use super::secrets::SHARED;
use super::site::Site;
use super::writes::{Handle, Writer};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::scenario::drill::{DOCUMENTS, Kind, Step};
use crate::scenario::word;

/// A space and a document's name.
pub(super) type Key = (usize, String);

/// The version of each document in a host's copy, for a backup.
pub(super) type Versions = BTreeMap<Key, Version>;

#[derive(Default)]
struct Record {
    log: Log,
    /// The version on the main side, and the one on the isolated side during a partition.
    versions: [Version; 2],
    /// The number of each write in the log, its handle and its result.
    writes: Vec<(usize, Handle, Option<Content>)>,
    /// The values that an erasure has dropped.
    erased: BTreeSet<Atom>,
    /// The operations of the command that made each change.
    changes: BTreeMap<String, Range<usize>>,
    /// The host of each operation, unless it was forced.
    authors: BTreeMap<usize, usize>,
    /// The operations that are known to have a stamp.
    stamped: BTreeSet<usize>,
    /// The state of the judgement after a partition.
    heal: partition::Heal,
}

impl Record {
    /// Attributes the operations from `first` on, and the changes that were not there `before`, to a host's command.
    /// Returns false if it made no change.
    fn attribute(&mut self, host: usize, first: usize, [before, after]: [Vec<String>; 2]) -> bool {
        let operations = first..self.log.len();
        self.authors.extend(operations.clone().map(|number| (number, host)));
        let new = Vec::from_iter(after.into_iter().filter(|change| !before.contains(change)));
        self.changes.extend(new.iter().map(|change| (change.clone(), operations.clone())));
        !new.is_empty()
    }
}

#[derive(Default)]
pub(super) struct Documents {
    records: BTreeMap<Key, Record>,
    /// The number of the latest unique value.
    number: u64,
    /// The values that a restored or empty host wrote while it could not know of every revocation.
    unguarded: BTreeSet<u64>,
    /// The spaces in which an undo or a revert may not find its change, after a prune, an erasure or a readmission.
    incomplete: BTreeSet<usize>,
    followers: Option<Followers>,
}

pub(super) fn name(document: usize) -> String {
    format!("{DATA}{document}")
}

impl Documents {
    /// Writes and overwrites each document, so that every backup has a past.
    pub(super) async fn create(&mut self, site: &mut Site<'_>, agreement: &Agreement) -> Result<(), Halt> {
        let host = site.fleet.hubs()[0];
        for space in 0..site.secrets.spaces.len() {
            for (document, kind) in
                (0..DOCUMENTS).flat_map(|document| [(document, Kind::Put), (document, Kind::Put)])
            {
                let step = Step { space, document, ..Step::new(kind, crate::scenario::Span(0), host) };
                self.write(site, agreement, step).await?;
            }
        }
        super::forgetting::check_findable(site, host, &Atom::token(self.number))
    }

    pub(super) fn add_followers(&mut self, followers: Followers) {
        self.followers = Some(followers);
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn lose_history(&mut self, space: usize) {
        self.incomplete.insert(space);
    }

    pub(super) fn versions(&self, side: usize) -> Versions {
        self.records.iter().map(|(key, record)| (key.clone(), record.versions[side].clone())).collect()
    }

    /// Takes a step that writes one document.
    pub(super) async fn write(
        &mut self,
        site: &mut Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<(), Halt> {
        let key = (step.space, name(step.document));
        let side = agreement.side(step.on);
        let listing = self.check(site, agreement, (step.space, side), "a sync").await?;
        let mut earlier = None;
        if step.kind == Kind::RevertPrefix {
            earlier = Some((site.mark_time().await?, listing.value(&key.1).map(Content::of)));
            Box::pin(self.write(site, agreement, Step { kind: Kind::Put, ..step })).await?;
        }
        if matches!(step.kind, Kind::Rm | Kind::Undo | Kind::Revert | Kind::RevertPrefix) {
            self.release(step.space, &key.1);
        }
        let before = reading::changes(site, (step.on, step.space), &key.1).await?;
        let has_stamps = reading::has_stamps(site, (step.on, step.space)).await;
        let first = self.records.entry(key.clone()).or_default().log.len();
        let kind = match step.kind {
            Kind::Undo => self.undo(site, agreement, step).await.map(|()| step.kind),
            Kind::Revert | Kind::RevertPrefix => {
                self.revert(site, agreement, step, earlier).await.map(|()| step.kind)
            }
            _ => self.edit(site, agreement, step, &listing).await,
        }?;
        let after = reading::changes(site, (step.on, step.space), &key.1).await?;
        let record = self.records.entry(key).or_default();
        if has_stamps {
            record.stamped.extend(first..record.log.len());
        }
        if record.attribute(step.on, first, [before, after]) {
            agreement.count_action(kind);
        }
        self.check(site, agreement, (step.space, side), &format!("`{}`", word(kind))).await.map(drop)
    }

    /// Runs a command whose meaning the drill knows beforehand, and returns its kind.
    async fn edit(
        &mut self,
        site: &mut Site<'_>,
        agreement: &Agreement,
        step: Step,
        listing: &Listing,
    ) -> Result<Kind, Halt> {
        let name = name(step.document);
        let first = self.number + 1;
        let writer = Writer::new(step, &name, listing.value(&name), &mut self.number);
        let kind = writer.kind();
        let writes = writer.run(site, agreement).await?;
        if agreement.is_unaware(step.on) {
            self.unguarded.extend(first..=self.number);
        }
        let record = self.records.entry((step.space, name)).or_default();
        let version = &mut record.versions[agreement.side(step.on)];
        for (edit, handle) in writes {
            let number = record.log.write(version, edit);
            record
                .writes
                .extend(number.zip(handle).map(|(number, handle)| (number, handle, version.content())));
        }
        Ok(kind)
    }

    /// Records that a host has erased a document's past.
    pub(super) fn erased(&mut self, key: &Key, side: usize) {
        self.incomplete.insert(key.0);
        let record = self.records.entry(key.clone()).or_default();
        record.erased.extend(record.log.replaced(&record.versions[side]));
        let content = record.versions[side].content();
        record.log.observe(&mut record.versions[side], content.as_ref());
    }

    /// The erased values that no later operation has written again.
    pub(super) fn erased_values(&self) -> Vec<String> {
        self.records.values().flat_map(|record| &record.erased).map(ToString::to_string).collect()
    }

    /// The heads of a document's first version.
    pub(super) fn first_version(&self, key: &Key) -> Option<&str> {
        let (_, Handle::Change(heads) | Handle::Unit(heads), _) = self.records.get(key)?.writes.first()?;
        Some(heads)
    }

    /// Checks every space on both sides.
    pub(super) async fn check_all(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        cause: &str,
    ) -> Result<(), Halt> {
        for space in 0..site.secrets.spaces.len() {
            for side in 0..2 {
                self.check(site, agreement, (space, side), cause).await?;
            }
        }
        Ok(())
    }

    /// Waits until the hosts on one side agree, and reports each document that differs from the model.
    pub(super) async fn check(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        (space, side): (usize, usize),
        cause: &str,
    ) -> Result<Listing, Halt> {
        let hosts = agreement.hosts(site, space, side);
        if hosts.is_empty() || self.records.is_empty() {
            return Ok(Listing::default());
        }
        let listing = reading::agreed(site, agreement, (&hosts, space), DATA).await?;
        for ((_, name), record) in self.records.iter_mut().filter(|(key, _)| key.0 == space) {
            let shown = listing.value(name).map(Content::of);
            let expected = record.versions[side].content();
            agreement.check(Property::ExactCounters, None);
            match listing
                .value(name)
                .map(|value| record.log.check_order(value, |number| record.authors.get(&number).copied()))
            {
                Some(Ok(1..)) => agreement.count(Outcome::OrderChecked),
                Some(Err(words)) => agreement
                    .report(Finding::at(Property::ConfirmedWritesStay, hosts[0], words).in_document(name)),
                Some(Ok(0)) | None => {}
            }
            if shown != expected {
                let [is, not] = [&shown, &expected]
                    .map(|content| content.as_ref().map_or("nothing".into(), ToString::to_string));
                let words = format!("shows {is} after {cause}, not {not}");
                agreement.report(
                    Finding::at(property(shown.as_ref(), expected.as_ref()), hosts[0], words)
                        .in_document(name),
                );
                record.log.observe(&mut record.versions[side], shown.as_ref());
            }
        }
        if space == SHARED
            && agreement.partition.is_none()
            && let Some(followers) = &mut self.followers
        {
            followers.wait_for(site, agreement, &hosts, &listing.contents()).await?;
        }
        Ok(listing)
    }

    /// Notes that the next command may delete a document.
    pub(super) fn release(&self, space: usize, name: &str) {
        self.followers.iter().filter(|_| space == SHARED).for_each(|followers| followers.release(name));
    }

    /// Records a `resolve`, which keeps the value but rewrites it.
    pub(super) fn resolved(&mut self, key: &Key) {
        if let Some(Record { log, versions: [version, _], .. }) = self.records.get_mut(key) {
            let content = version.content();
            log.observe(version, content.as_ref());
        }
    }

    /// Checks that a process with a key or secret of the host `of` has no value from after number `known`.
    pub(super) async fn check_excluded(
        &self,
        site: &Site<'_>,
        agreement: &Agreement,
        (node, of): (usize, usize),
        known: u64,
    ) {
        for space in 0..site.secrets.spaces.len() {
            let contents = reading::list(site, node, space, DATA).await.unwrap_or_default().contents();
            let is_new = |atom: &&Atom| {
                atom.number().is_some_and(|number| number > known && !self.unguarded.contains(&number))
            };
            let read = contents.values().flat_map(Content::atoms).find(is_new);
            let space = &site.secrets.spaces[space].name;
            let finding = |atom| {
                Finding::at(
                    Property::RemovedKeysReadNothing,
                    of,
                    format!("has a removed key or secret that reads {atom} in {space}"),
                )
            };
            agreement.check(Property::RemovedKeysReadNothing, read.map(finding));
        }
    }

    /// Gives every space a new value, for intruders to read if they can.
    pub(super) async fn write_everywhere(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
    ) -> Result<(), Halt> {
        for ((space, name), record) in self.records.iter_mut().filter(|(key, _)| key.1 == name(0)) {
            self.number += 1;
            let host = agreement.hosts(site, *space, 0)[0];
            let value = Atom::token(self.number);
            site.run_in(
                host,
                *space,
                &["set", name, &Place::Name.pointer(), &Place::Name.json(&value).to_string()],
            )
            .await?;
            record.log.write(&mut record.versions[0], Edit::Set(vec![(Place::Name, Some(value))]));
        }
        Ok(())
    }
}

/// The property that a node violates by showing another value than expected.
fn property(shown: Option<&Content>, expected: Option<&Content>) -> Property {
    let words = |content: Option<&Content>| {
        content.map(|content| {
            Vec::from_iter(content.atoms().filter(|atom| matches!(atom, Atom::Word(_))).cloned())
        })
    };
    match (words(shown), words(expected)) {
        (Some(_), None) => Property::NoResurrection,
        (shown, expected) if shown == expected => Property::ExactCounters,
        _ => Property::ConfirmedWritesStay,
    }
}
