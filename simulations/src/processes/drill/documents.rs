//! The operator's documents: runs the commands that change them, and compares each result with the model.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::sleep;

use super::Halt;
use super::agreement::{Agreement, Needs};
use super::followers::Followers;
use super::model::{Atom, Content, Delivery, Edit, Log, Place, Version};
use super::reading::{self, DATA, Listing, POLL};
use super::secrets::SHARED;
use super::site::Site;
use super::writes::{Handle, Writer};
use crate::properties::Finding;
use crate::properties::recovery::{EXCLUDED, KEPT};
use crate::properties::retention::{ERASURE, EXACT_COUNTERS, NO_RESURRECTION};
use crate::scenario::drill::{DOCUMENTS, Kind, Step};
use crate::scenario::word;

/// An undo or a revert chooses among this many of the latest writes.
const RECENT: usize = 3;

/// A space and a document's name.
type Key = (usize, String);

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

    /// Starts a partition, in which the isolated side has `versions`.
    pub(super) fn isolate(&mut self, versions: &Versions) {
        for (key, record) in &mut self.records {
            record.versions[1] = versions.get(key).cloned().unwrap_or_default();
        }
    }

    /// Takes a step that writes one document.
    pub(super) async fn write(
        &mut self,
        site: &mut Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<(), Halt> {
        let (key, side) = ((step.space, name(step.document)), agreement.side(step.on));
        let listing = self.check(site, agreement, (step.space, side), "a sync").await?;
        if matches!(step.kind, Kind::Rm | Kind::Undo | Kind::Revert) && step.space == SHARED {
            self.followers.iter().for_each(|followers| followers.release(&key.1));
        }
        if matches!(step.kind, Kind::Undo | Kind::Revert) {
            return self.take_back(site, agreement, step).await;
        }
        let first = self.number + 1;
        let writer = Writer::new(step, &key.1, listing.value(&key.1), &mut self.number);
        let writes = writer.run(site).await?;
        if agreement.is_unaware(step.on) {
            self.unguarded.extend(first..=self.number);
        }
        let record = self.records.entry(key).or_default();
        for (edit, handle) in writes {
            let number = record.log.write(&mut record.versions[side], edit);
            let content = record.versions[side].content();
            record.writes.extend(number.zip(handle).map(|(number, handle)| (number, handle, content)));
        }
        self.check(site, agreement, (step.space, side), &format!("`{}`", word(step.kind))).await.map(drop)
    }

    /// Undoes a recent write, or reverts to its version.
    async fn take_back(&mut self, site: &Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
        let (document, side) = (name(step.document), agreement.side(step.on));
        let record = self.records.entry((step.space, document.clone())).or_default();
        let fits = |(number, handle, _): &&(usize, Handle, _)| {
            record.versions[side].has_seen(*number)
                && (step.kind == Kind::Undo || matches!(handle, Handle::Change(_)))
        };
        let recent = Vec::from_iter(record.writes.iter().rev().filter(fits).take(RECENT));
        let Some((target, handle, then)) = step.draws().pick(&recent).map(|write| (*write).clone()) else {
            return Ok(());
        };
        let command = match (step.kind, &handle) {
            (Kind::Undo, Handle::Unit(unit)) => vec!["undo", unit],
            (Kind::Undo, Handle::Change(change)) => vec!["undo", change, "--doc", &document],
            (_, Handle::Change(change) | Handle::Unit(change)) => vec!["revert", &document, "--to", change],
        };
        let output = site.attempt_in(step.on, step.space, &command).await?;
        if step.kind == Kind::Undo {
            agreement.check_guard(step.on, Needs::Sync, &output);
        }
        let hosts = agreement.hosts(site, step.space, side);
        let listing = reading::agreed(site, agreement, (&hosts, step.space), DATA).await?;
        let (shown, version) = (listing.value(&document).map(Content::of), &mut record.versions[side]);
        let may_refuse = self.incomplete.contains(&step.space) || output.is_refused_as_stale();
        if shown != version.content() || !may_refuse || output.stdout.contains("\tchanged") {
            let is_known = step.kind == Kind::Undo && record.log.undo(version, target);
            if !is_known {
                record
                    .log
                    .observe(version, if step.kind == Kind::Undo { shown.as_ref() } else { then.as_ref() });
            }
            // An erased value that a host writes again is a new value.
            record.erased.retain(|atom| shown.iter().all(|shown| shown.atoms().all(|other| other != atom)));
        }
        self.check(site, agreement, (step.space, side), &format!("`{}`", word(step.kind))).await.map(drop)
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
            let (shown, expected) = (listing.value(name).map(Content::of), record.versions[side].content());
            agreement.check(EXACT_COUNTERS, None);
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
        if space == SHARED && agreement.partition.is_none() {
            self.wait_for_followers(site, agreement, &hosts, &listing).await?;
        }
        Ok(listing)
    }

    async fn wait_for_followers(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        hosts: &[usize],
        listing: &Listing,
    ) -> Result<(), Halt> {
        let Some(followers) = &mut self.followers else { return Ok(()) };
        let since = agreement.now();
        while let Some(finding) = followers.behind(site, hosts, &listing.contents())? {
            if agreement.is_overdue(since) {
                return Err(Halt::Violated(vec![finding]));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Judges a space after a partition. `doubts` gives the fate of each side's writes to a document.
    pub(super) async fn merge(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        space: usize,
        doubts: impl Fn(&str) -> [Delivery; 2],
    ) -> Result<(), Halt> {
        let hosts = agreement.hosts(site, space, 0);
        let listing = reading::agreed(site, agreement, (&hosts, space), DATA).await?;
        for ((_, name), record) in self.records.iter_mut().filter(|(key, _)| key.0 == space) {
            let evidence = reading::evidence(site, (hosts[0], space), &listing, name).await?;
            let ([main, isolated], doubts) = (&record.versions, doubts(name));
            let (merged, faults) = record.log.merge([(main, doubts[0]), (isolated, doubts[1])], &evidence);
            record.versions[0] = merged;
            record
                .erased
                .retain(|atom| evidence.shown.iter().all(|shown| shown.atoms().all(|other| other != atom)));
            agreement.check(NO_RESURRECTION, None);
            for (property, words) in faults {
                let words = format!("after a partition, {name} {words}");
                agreement.report(Finding::at(property, hosts[0], words).in_document(name));
            }
        }
        Ok(())
    }

    /// Notes that a forced readmission may delete a document.
    pub(super) fn release(&self, space: usize, name: &str) {
        self.followers.iter().filter(|_| space == SHARED).for_each(|followers| followers.release(name));
    }

    /// Accepts the result of `readmit --force` in these documents, if somebody has written each of its values.
    pub(super) async fn accept(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        space: usize,
        names: &BTreeSet<String>,
    ) -> Result<(), Halt> {
        let hosts = agreement.hosts(site, space, 0);
        let listing = reading::agreed(site, agreement, (&hosts, space), DATA).await?;
        for ((_, name), record) in
            self.records.iter_mut().filter(|(key, _)| key.0 == space && names.contains(&key.1))
        {
            let shown = listing.value(name).map(Content::of);
            let words = shown.iter().flat_map(Content::atoms).filter(|atom| matches!(atom, Atom::Word(_)));
            for atom in words.filter(|atom| !record.log.has_written(atom) || record.erased.contains(atom)) {
                let (property, why) = if record.erased.contains(atom) {
                    (ERASURE, "was erased")
                } else {
                    (KEPT, "nobody wrote")
                };
                let words = format!("shows {atom}, which {why}, after `readmit --force`");
                agreement.report(Finding::at(property, hosts[0], words).in_document(name));
            }
            record.log.observe(&mut record.versions[0], shown.as_ref());
        }
        Ok(())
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
                Finding::at(EXCLUDED, of, format!("has a removed key or secret that reads {atom} in {space}"))
            };
            agreement.check(EXCLUDED, read.map(finding));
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
            let (host, value) = (agreement.hosts(site, *space, 0)[0], Atom::token(self.number));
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
fn property(shown: Option<&Content>, expected: Option<&Content>) -> u32 {
    let words = |content: Option<&Content>| {
        content.map(|content| {
            Vec::from_iter(content.atoms().filter(|atom| matches!(atom, Atom::Word(_))).cloned())
        })
    };
    match (words(shown), words(expected)) {
        (Some(_), None) => NO_RESURRECTION,
        (shown, expected) if shown == expected => EXACT_COUNTERS,
        _ => KEPT,
    }
}
