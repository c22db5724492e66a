//! Checks the retention properties of a simulated run that prunes or erases.
//!
//! It compares what the nodes show with the archives: unpruned histories kept outside the nodes.
//!
//! An archive numbers a document's changes. A node's *view* is the changes behind its heads, and its *twin* is the
//! document that they build without pruning. A change is *held* by the nodes that have had it, and *listed* once one
//! reports it as overdue or quarantined. It is *contested* if it creates the document concurrently with another. The
//! *effects* of a view also include the changes that it writes again (*readmits*). The *grace period* is the time for
//! which pruning waits for an absent member.

use std::collections::BTreeMap;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::replica::{DocumentChange, IncidentKind};

use crate::checks::oracle::archive::{Change, Changes};
use crate::checks::oracle::contents::Contents;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::retention;
use crate::runner::fates::Fate;
use crate::runner::run::Run;
use crate::scenario::events::CommandKind;
use crate::scenario::formatting;
use crate::world::queue::{SECOND, Time};

/// Time that nodes may need to reconnect and sync after a fault.
pub(super) const RECONNECT: Time = 10 * SECOND;
/// Time for a keeper's mark to be confirmed without any fault. The grace period runs from the mark.
const CONFIRM: Time = 4 * SECOND;

impl Run<'_> {
    pub(in crate::runner) fn check_retention(&mut self) {
        let nodes = self.sound();
        for &node in &nodes {
            self.observe_all(node);
            self.check_store(node);
        }
        for document in 0..self.retention.archives.len() {
            let nodes = Vec::from_iter(nodes.iter().copied().filter(|node| self.replicates(*node, document)));
            for &node in &nodes {
                let contents = self.check_twin(node, document);
                self.check_counters(node, document, contents.and_then(|contents| contents.value).as_ref());
                self.check_loss(node, document, &nodes);
            }
            self.check_overdue(document);
            self.check_erasures(document, &nodes);
        }
        self.check_resurrections();
        self.check_finished();
    }

    /// Returns a function that tells what became of a change.
    pub(in crate::runner) fn fates_with_retention(&self) -> impl Fn(&DocumentName, ChangeHash) -> Fate {
        let mut fates = BTreeMap::new();
        let sound = self.sound();
        for (document, archive) in self.retention.archives.iter().enumerate() {
            let nodes = Vec::from_iter(sound.iter().copied().filter(|node| self.replicates(*node, document)));
            let listed = Changes::from_iter(nodes.iter().flat_map(|node| self.listed(*node, document)));
            let all = archive.select(|_| true);
            let views =
                Vec::from_iter(nodes.iter().map(|node| archive.views.get(node).cloned().unwrap_or_default()));
            let shown = Vec::from_iter(views.iter().map(|view| archive.effects(view.iter().copied())));
            // A write also counts if a later deletion has taken its place.
            let lacking = Vec::from_iter(
                views.iter().map(|view| retention::lost(archive, &all, view, &Changes::new())),
            );
            for (number, change) in archive.changes.iter().enumerate() {
                let is_held = nodes.iter().any(|node| change.held.contains_key(node));
                let fate = if shown.iter().all(|shown| shown.contains(&number)) {
                    Fate::Arrived
                } else if !self.is_honest(change.author) && (listed.contains(&number) || !is_held) {
                    Fate::Dropped
                } else if listed.contains(&number) {
                    Fate::Hidden
                } else if change.is_erased && change.listed.is_some() {
                    Fate::Erased
                } else if lacking.iter().all(|lacking| !lacking.contains(&number)) {
                    Fate::Arrived
                } else if is_held {
                    Fate::Pending
                } else {
                    Fate::Lost
                };
                fates.insert((self.name_of(document), change.hash), fate);
            }
        }
        // The oracle misses a change only if it left its store in the commit that made it.
        move |name, change| fates.get(&(name.clone(), change.0)).copied().unwrap_or(Fate::Erased)
    }

    /// Checks an event that watchers get.
    pub(in crate::runner) fn check_reported_change(&mut self, node: usize, change: &DocumentChange) {
        let number = self.retention.names.number(change.document.as_str());
        let Some(document) = number.filter(|_| change.deleted && self.is_honest(node)) else { return };
        let archive = &self.retention.archives[document];
        let is_explained = match archive.numbers(&change.heads) {
            // The oracle could not read the store after that commit.
            None => return,
            Some(heads) if !heads.is_empty() => heads.iter().all(|head| archive.changes[*head].deletes),
            Some(_) => {
                let shown = archive.views.get(&node).filter(|view| !view.is_empty());
                let before = self.retention.replaced_views.get(&(node, document));
                shown.or(before).is_none()
                    || shown.into_iter().chain(before).any(|view| retention::may_vanish(archive, view))
            }
        };
        let failure = (!is_explained).then(|| "told its watchers of a deletion that nobody made".to_owned());
        self.judge(Property::NoFalseDeletion, node, document, failure);
    }

    /// Counts a check, and records its failure if there is one.
    pub(super) fn judge(
        &mut self,
        property: Property,
        node: usize,
        document: usize,
        failure: Option<String>,
    ) {
        self.count_check(property);
        if let Some(words) = failure {
            self.find(Finding::at(property, node, words).in_document(self.name_of(document).as_str()));
        }
    }

    /// Names a change by its author and time.
    pub(super) fn describe(&self, document: usize, number: usize) -> String {
        let change = &self.retention.archives[document].changes[number];
        let author = &self.world.node(change.author).name;
        let at = formatting::time(change.born);
        format!("the {} by {author} at {at}", if change.deletes { "deletion" } else { "write" })
    }

    fn check_store(&mut self, node: usize) {
        let Some(report) = self.world.node(node).reader().map(|reader| verify(reader.store(), None)) else {
            return;
        };
        self.count_check(Property::StoreIntegrity);
        let fault = match report {
            Ok(report) => report.findings.first().map(|finding| format!("{finding:?}")),
            Err(error) => Some(error.to_string()),
        };
        if let Some(fault) = fault.filter(|_| !self.has_bit_rot(node)) {
            self.find(Finding::at(
                Property::StoreIntegrity,
                node,
                format!("its store fails verification: {fault}"),
            ));
        }
    }

    /// Compares a document with the twin of its view, and returns its contents.
    pub(super) fn check_twin(&mut self, node: usize, document: usize) -> Option<Contents> {
        let archive = &self.retention.archives[document];
        let name = self.name_of(document);
        let twin = Contents::of(&archive.twin(archive.views.get(&node).filter(|view| !view.is_empty())?));
        let reader = self.world.node(node).reader()?;
        let read = reader.view(self.space_id(name.as_str()), &name, |view, _| Contents::of(view.document()));
        let failure = match &read {
            Ok((contents, _)) => contents.difference(&twin),
            Err(_) if self.is_harmed(node) => return None,
            Err(fault) => Some(format!("cannot read the document: {fault}")),
        };
        self.count_check(Property::Convergence);
        self.judge(Property::EqualToUnpruned, node, document, failure);
        let (contents, _) = read.ok()?;
        self.check_winners(node, &name, contents.conflicts.as_deref().unwrap_or_default());
        Some(contents)
    }

    /// Checks an expiry that a keeper has just made.
    pub(super) fn check_expiry(&mut self, keeper: usize, document: usize, expiry: usize) {
        let Some(age) = self.scenario.retention.as_ref().and_then(|retention| retention.expire) else {
            return;
        };
        let archive = &self.retention.archives[document];
        // The keeper may have made other changes in the same step, to prepare the deletion.
        let is_prepared = |change: &&Change| {
            change.author == keeper && change.born == archive.changes[expiry].born && !change.is_write
        };
        let past = archive.past([expiry]).into_iter().map(|below| &archive.changes[below]);
        let prepared = past.filter(is_prepared).chain([&archive.changes[expiry]]);
        let below = prepared.flat_map(|change| &change.dependencies).map(|below| &archive.changes[*below]);
        let last =
            below.filter(|change| !is_prepared(change)).filter_map(|change| change.shown.get(&keeper)).max();
        // The keeper's clock may run fast.
        let due = last.map_or(0, |last| last + age.0 - age.0 / 10);
        let charter = self.world.charter(self.founding.space, keeper);
        let is_removed = |other: usize| {
            self.exceptions.has(Exception::RevokedWitness)
                && charter
                    .as_ref()
                    .is_some_and(|charter| charter.removal_of(self.world.node(other).key).is_some())
        };
        let is_reached = |other: usize| {
            !is_removed(other)
                && self
                    .world
                    .healthy_connections()
                    .any(|ends| ends == (keeper, other) || ends == (other, keeper))
                && self.world.node(keeper).connected().any(|key| key == self.world.node(other).key)
        };
        let shown = archive
            .views
            .iter()
            .filter(|(other, _)| self.is_honest(**other) && !self.is_harmed(**other) && is_reached(**other));
        // A write that the member has deleted since does not keep the document in use, and may no longer be offered.
        let deleted =
            |view: &Changes| archive.past(view.iter().copied().filter(|it| archive.changes[*it].deletes));
        let missed = shown
            .flat_map(|(other, view)| (view - &deleted(view)).into_iter().map(move |number| (other, number)))
            .find(|(other, number)| {
                let change = &archive.changes[*number];
                !change.deletes
                    && !change.held.contains_key(&keeper)
                    && !self.is_late(change)
                    && change.shown.get(other).is_some_and(|at| *at < due)
            });
        let missed = missed.map(|(other, number)| {
            format!(
                "expired it although {} had {}",
                self.world.node(*other).name,
                self.describe(document, number)
            )
        });
        let early = (self.world.now() < due).then(|| "expired it before its age".to_owned());
        self.judge(Property::OnlyIdleExpire, keeper, document, missed.or(early));
    }

    /// Returns true if a node warns about the changes that it hides.
    fn warns(&self, node: usize, document: usize) -> bool {
        let space = self.space_id(self.retention.names.all[document].as_str());
        self.retention.incidents.get(&(node, space)).into_iter().flatten().any(|incident| {
            match &incident.kind {
                IncidentKind::Overdue(holders, _) => holders.contains(&self.world.node(node).key),
                kind => matches!(kind, IncidentKind::Excluded(..)),
            }
        })
    }

    fn check_loss(&mut self, node: usize, document: usize, nodes: &[usize]) {
        let archive = &self.retention.archives[document];
        let listed = nodes
            .iter()
            .filter(|node| self.warns(**node, document))
            .flat_map(|node| self.listed(*node, document));
        let listed = listed.collect();
        let held = archive.select(|change| nodes.iter().any(|node| change.held.contains_key(node)));
        let view = archive.views.get(&node).cloned().unwrap_or_default();
        let lost = retention::lost(archive, &held, &view, &listed);
        if nodes.first() == Some(&node) {
            let gone = &archive.select(|change| self.is_honest(change.author)) - &held;
            self.retention.lost_with_disks += retention::lost(archive, &gone, &view, &listed).len() as u64;
        }
        let applies = |change: &Change| change.deletes && change.listed.is_none() && !self.is_late(change);
        for deletion in &archive.select(applies) & &held {
            if retention::undoes(archive, &view, deletion) {
                self.retention.undone.entry((document, deletion, node)).or_insert(self.world.now());
            }
        }
        self.retention.lost = self.retention.lost.max(lost.len());
        let failure = lost.first().map(|first| {
            format!(
                "lacks {} writes that no node lists, first {}",
                lost.len(),
                self.describe(document, *first)
            )
        });
        self.judge(Property::NoSilentLoss, node, document, failure);
    }

    /// Reports the undone deletions that no warning explains.
    fn check_resurrections(&mut self) {
        for ((document, deletion, node), since) in std::mem::take(&mut self.retention.undone) {
            let archive = &self.retention.archives[document];
            let change = &archive.changes[deletion];
            if self.is_honest(node) && change.listed.is_none() {
                let at = formatting::time(since);
                let words =
                    format!("showed the document again at {at}, after {}", self.describe(document, deletion));
                self.judge(Property::NoResurrection, node, document, Some(words));
            }
        }
    }

    /// The time from which an edit may be overdue: the first revocation, write-off, lost disk, clone,
    /// or run of faults that may outlast the grace period. A very short grace period can end without any fault.
    fn in_touch_until(&self) -> Time {
        let grace = self.scenario.retention.as_ref().map_or(Time::MAX, |retention| retention.grace.0);
        // Keepers also stop waiting for an ephemeral host once it counts as gone.
        let wait = self.scenario.ephemeral.map_or(grace, |gone_after| gone_after.0.min(grace));
        let spans = self.faults.iter().flat_map(|fault| &fault.spans);
        let mut spans =
            Vec::from_iter(spans.map(|span| (span.from_us, span.to_us.saturating_add(RECONNECT))));
        spans.sort_unstable();
        let (mut start, mut end) = (0, 0);
        let long = spans.into_iter().find_map(|(from, to)| {
            start = if from > end { from } else { start };
            end = end.max(to);
            (end - start >= wait).then(|| (start + wait).saturating_sub(CONFIRM))
        });
        let destructive = self
            .faults
            .iter()
            .filter(|fault| ["wipe", "restore", "bit-rot", "clone"].contains(&fault.kind.name()));
        let destructive = destructive.flat_map(|fault| &fault.spans).map(|span| span.from_us);
        let revocations = self.scenario.revoke.iter().map(|revoke| revoke.at.0);
        let commands = self.scenario.commands.iter().filter(|command| match command.kind {
            CommandKind::WriteOff { .. } => self.exceptions.has(Exception::WrittenOff),
            // Closing a secret strikes the joins that the admin has not heard of.
            CommandKind::Reissue => self.exceptions.has(Exception::RevokedWitness),
            _ => false,
        });
        destructive
            .chain(commands.map(|command| command.at.0))
            .chain(revocations)
            .chain(long)
            .chain((grace <= RECONNECT).then_some(0))
            .min()
            .unwrap_or(Time::MAX)
    }

    fn check_overdue(&mut self, document: usize) {
        let archive = &self.retention.archives[document];
        let until = self.in_touch_until();
        let is_joining = |change: &Change| {
            self.exceptions.has(Exception::WriteWhileJoining)
                && self.joins_at(change.author).is_some_and(|at| change.born < at + RECONNECT)
        };
        let is_excused = |number: &usize| {
            let past = archive.past([*number]);
            past.iter().map(|below| &archive.changes[*below]).any(|it| it.is_contested || is_joining(it))
        };
        let early = archive.select(|change| change.listed.is_some_and(|at| at < until));
        let first = early.into_iter().find(|number| !is_excused(number));
        let node = first.map_or(0, |number| archive.changes[number].author);
        let failure = first.map(|number| {
            format!(
                "{} became overdue, although no member was absent for the grace period",
                self.describe(document, number)
            )
        });
        self.judge(Property::PruningUnnoticed, node, document, failure);
    }
}
