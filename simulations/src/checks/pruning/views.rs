//! Compares the documents that the nodes show with the archives, and checks that no write or deletion is lost.

use std::collections::BTreeMap;

use starling_crdt::admin::verify::verify;
use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::replica::{DocumentChange, IncidentKind};

use super::Pruning;
use super::finishing::check_finished;
use crate::checks::acknowledgements::Fate;
use crate::checks::clients::Clients;
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::oracle::archive::{Change, Changes};
use crate::checks::oracle::contents::Contents;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::{Finding, Property, retention};
use crate::checks::revocations::Revocations;
use crate::checks::winners::Winners;
use crate::scenario::events::CommandKind;
use crate::scenario::formatting;
use crate::world::queue::{SECOND, Time};

/// Time that nodes may need to reconnect and sync after a fault.
pub(crate) const RECONNECT: Time = 10 * SECOND;
/// Time for a keeper's mark to be confirmed without any fault. The grace period runs from the mark.
const CONFIRM: Time = 4 * SECOND;

impl Pruning {
    pub(crate) fn check_retention(
        &mut self,
        fleet: &Fleet<'_>,
        revocations: &Revocations,
        winners: &Winners,
        clients: &Clients,
    ) -> Checked {
        let mut checked = Checked::default();
        let nodes = fleet.honest_running();
        for &node in &nodes {
            check_store(fleet, &mut checked, node);
        }
        for document in 0..fleet.retention.archives.len() {
            let nodes =
                Vec::from_iter(nodes.iter().copied().filter(|node| fleet.replicates(*node, document)));
            for &node in &nodes {
                let contents = check_twin(fleet, winners, &mut checked, node, document);
                self.check_counters(
                    fleet,
                    clients,
                    &mut checked,
                    node,
                    document,
                    contents.and_then(|contents| contents.value).as_ref(),
                );
                self.check_loss(fleet, revocations, &mut checked, node, document, &nodes);
            }
            check_overdue(fleet, &mut checked, document);
            self.check_erasures(fleet, &mut checked, document, &nodes);
        }
        self.check_resurrections(fleet, &mut checked);
        check_finished(fleet, &mut checked);
        checked
    }

    fn check_loss(
        &mut self,
        fleet: &Fleet<'_>,
        revocations: &Revocations,
        checked: &mut Checked,
        node: usize,
        document: usize,
        nodes: &[usize],
    ) {
        let archive = &fleet.retention.archives[document];
        let listed = nodes
            .iter()
            .filter(|node| warns(fleet, **node, document))
            .flat_map(|node| fleet.listed(*node, document));
        let listed = listed.collect();
        let held = archive.select(|change| nodes.iter().any(|node| change.held.contains_key(node)));
        let view = archive.views.get(&node).cloned().unwrap_or_default();
        let lost = retention::lost(archive, &held, &view, &listed);
        if nodes.first() == Some(&node) {
            let gone = &archive.select(|change| fleet.is_honest(change.author)) - &held;
            self.lost_with_disks += retention::lost(archive, &gone, &view, &listed).len() as u64;
        }
        let applies =
            |change: &Change| change.deletes && change.listed.is_none() && !revocations.is_late(change);
        for deletion in &archive.select(applies) & &held {
            if retention::undoes(archive, &view, deletion) {
                self.undone.entry((document, deletion, node)).or_insert(fleet.world.now());
            }
        }
        self.lost = self.lost.max(lost.len());
        let failure = lost.first().map(|first| {
            format!(
                "lacks {} writes that no node lists, first {}",
                lost.len(),
                fleet.describe(document, *first)
            )
        });
        report_failure(fleet, checked, Property::NoSilentLoss, node, document, failure);
    }

    /// Reports the undone deletions that no warning explains.
    fn check_resurrections(&mut self, fleet: &Fleet<'_>, checked: &mut Checked) {
        for ((document, deletion, node), since) in std::mem::take(&mut self.undone) {
            let archive = &fleet.retention.archives[document];
            let change = &archive.changes[deletion];
            let space = fleet.space_id(fleet.name_of(document).as_str());
            let mut incidents = fleet.retention.incidents.get(&(node, space)).into_iter().flatten();
            let was_fetching = fleet.exceptions.has(Exception::WithdrawnPrune)
                && incidents.any(|incident| matches!(incident.kind, IncidentKind::WithdrawnPrune(_)))
                && archive.views.get(&node).is_none_or(|view| !retention::undoes(archive, view, deletion));
            if fleet.is_honest(node) && change.listed.is_none() && !was_fetching {
                let at = formatting::time(since);
                let words = format!(
                    "showed the document again at {at}, after {}",
                    fleet.describe(document, deletion)
                );
                report_failure(fleet, checked, Property::NoResurrection, node, document, Some(words));
            }
        }
    }
}

/// Returns a function that tells what became of a change.
pub(crate) fn fates_with_retention(fleet: &Fleet<'_>) -> impl Fn(&DocumentName, ChangeHash) -> Fate {
    let mut fates = BTreeMap::new();
    let sound = fleet.honest_running();
    for (document, archive) in fleet.retention.archives.iter().enumerate() {
        let nodes = Vec::from_iter(sound.iter().copied().filter(|node| fleet.replicates(*node, document)));
        let listed = Changes::from_iter(nodes.iter().flat_map(|node| fleet.listed(*node, document)));
        let all = archive.select(|_| true);
        let views =
            Vec::from_iter(nodes.iter().map(|node| archive.views.get(node).cloned().unwrap_or_default()));
        let shown = Vec::from_iter(views.iter().map(|view| archive.effects(view.iter().copied())));
        // A write also counts if a later deletion has taken its place.
        let lacking =
            Vec::from_iter(views.iter().map(|view| retention::lost(archive, &all, view, &Changes::new())));
        for (number, change) in archive.changes.iter().enumerate() {
            let is_held = nodes.iter().any(|node| change.held.contains_key(node));
            let fate = if shown.iter().all(|shown| shown.contains(&number)) {
                Fate::Arrived
            } else if !fleet.is_honest(change.author) && (listed.contains(&number) || !is_held) {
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
            fates.insert((fleet.name_of(document), change.hash), fate);
        }
    }
    // The oracle misses a change only if it left its store in the commit that made it.
    move |name, change| fates.get(&(name.clone(), change.0)).copied().unwrap_or(Fate::Erased)
}

/// Checks an event that watchers get.
pub(crate) fn check_reported_change(fleet: &Fleet<'_>, node: usize, change: &DocumentChange) -> Checked {
    let mut checked = Checked::default();
    let number = fleet.retention.names.number(change.document.as_str());
    let Some(document) = number.filter(|_| change.deleted && fleet.is_honest(node)) else { return checked };
    let archive = &fleet.retention.archives[document];
    let is_explained = match archive.numbers(&change.heads) {
        // The oracle could not read the store after that commit.
        None => return checked,
        Some(heads) if !heads.is_empty() => heads.iter().all(|head| archive.changes[*head].deletes),
        Some(_) => {
            let shown = archive.views.get(&node).filter(|view| !view.is_empty());
            let before = fleet.retention.replaced_views.get(&(node, document));
            shown.or(before).is_none()
                || shown.into_iter().chain(before).any(|view| retention::may_vanish(archive, view))
        }
    };
    let failure = (!is_explained).then(|| "told its watchers of a deletion that nobody made".to_owned());
    report_failure(fleet, &mut checked, Property::NoFalseDeletion, node, document, failure);
    checked
}

/// Counts a check, and records its failure if there is one.
pub(crate) fn report_failure(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    property: Property,
    node: usize,
    document: usize,
    failure: Option<String>,
) {
    checked.count(property);
    if let Some(words) = failure {
        checked.report(Finding::at(property, node, words).in_document(fleet.name_of(document).as_str()));
    }
}

fn check_store(fleet: &Fleet<'_>, checked: &mut Checked, node: usize) {
    let Some(report) = fleet.world.node(node).reader().map(|reader| verify(reader.store(), None)) else {
        return;
    };
    checked.count(Property::StoreIntegrity);
    let fault = match report {
        Ok(report) => report.findings.first().map(|finding| format!("{finding:?}")),
        Err(error) => Some(error.to_string()),
    };
    if let Some(fault) = fault.filter(|_| !fleet.has_bit_rot(node)) {
        checked.report(Finding::at(
            Property::StoreIntegrity,
            node,
            format!("its store fails verification: {fault}"),
        ));
    }
}

/// Compares a document with the twin of its view, and returns its contents.
pub(crate) fn check_twin(
    fleet: &Fleet<'_>,
    winners: &Winners,
    checked: &mut Checked,
    node: usize,
    document: usize,
) -> Option<Contents> {
    let archive = &fleet.retention.archives[document];
    let name = fleet.name_of(document);
    let twin = Contents::of(&archive.twin(archive.views.get(&node).filter(|view| !view.is_empty())?));
    let reader = fleet.world.node(node).reader()?;
    let read = reader.view(fleet.space_id(name.as_str()), &name, |view, _| Contents::of(view.document()));
    let failure = match &read {
        Ok((contents, _)) => contents.difference(&twin),
        Err(_) if fleet.is_harmed(node) => return None,
        Err(fault) => Some(format!("cannot read the document: {fault}")),
    };
    checked.count(Property::Convergence);
    report_failure(fleet, checked, Property::EqualToUnpruned, node, document, failure);
    let (contents, _) = read.ok()?;
    winners.check_winners(fleet, checked, node, &name, contents.conflicts.as_deref().unwrap_or_default());
    Some(contents)
}

/// Checks an expiry that a keeper has just made.
pub(crate) fn check_expiry(
    fleet: &Fleet<'_>,
    revocations: &Revocations,
    checked: &mut Checked,
    keeper: usize,
    document: usize,
    expiry: usize,
) {
    let Some(age) = fleet.scenario.retention.as_ref().and_then(|retention| retention.expire) else {
        return;
    };
    let archive = &fleet.retention.archives[document];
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
    let charter = fleet.world.charter(fleet.founding.space, keeper);
    let is_removed = |other: usize| {
        fleet.exceptions.has(Exception::RevokedWitness)
            && charter
                .as_ref()
                .is_some_and(|charter| charter.removal_of(fleet.world.node(other).key).is_some())
    };
    let is_reached = |other: usize| {
        !is_removed(other)
            && fleet
                .world
                .healthy_connections()
                .any(|ends| ends == (keeper, other) || ends == (other, keeper))
            && fleet.world.node(keeper).connected().any(|key| key == fleet.world.node(other).key)
    };
    let shown = archive
        .views
        .iter()
        .filter(|(other, _)| fleet.is_honest(**other) && !fleet.is_harmed(**other) && is_reached(**other));
    // A write that the member has deleted since does not keep the document in use, and may no longer be offered.
    let deleted =
        |view: &Changes| archive.past(view.iter().copied().filter(|it| archive.changes[*it].deletes));
    let missed = shown
        .flat_map(|(other, view)| (view - &deleted(view)).into_iter().map(move |number| (other, number)))
        .find(|(other, number)| {
            let change = &archive.changes[*number];
            !change.deletes
                && !change.held.contains_key(&keeper)
                && !revocations.is_late(change)
                && change.shown.get(other).is_some_and(|at| *at < due)
        });
    let missed = missed.map(|(other, number)| {
        format!(
            "expired it although {} had {}",
            fleet.world.node(*other).name,
            fleet.describe(document, number)
        )
    });
    let early = (fleet.world.now() < due).then(|| "expired it before its age".to_owned());
    report_failure(fleet, checked, Property::OnlyIdleExpire, keeper, document, missed.or(early));
}

/// Returns true if a node warns about the changes that it hides.
fn warns(fleet: &Fleet<'_>, node: usize, document: usize) -> bool {
    let space = fleet.space_id(fleet.retention.names.all[document].as_str());
    fleet.retention.incidents.get(&(node, space)).into_iter().flatten().any(|incident| match &incident.kind {
        IncidentKind::Overdue(holders, _) => holders.contains(&fleet.world.node(node).key),
        kind => matches!(kind, IncidentKind::Excluded(..)),
    })
}

/// The time from which an edit may be overdue: the first revocation, write-off, lost disk, clone,
/// or run of faults that may outlast the grace period. A very short grace period can end without any fault.
fn in_touch_until(fleet: &Fleet<'_>) -> Time {
    let grace = fleet.scenario.retention.as_ref().map_or(Time::MAX, |retention| retention.grace.0);
    // Keepers also stop waiting for an ephemeral host once it counts as gone.
    let wait = fleet.scenario.ephemeral.map_or(grace, |gone_after| gone_after.0.min(grace));
    let spans = fleet.faults.iter().flat_map(|fault| &fault.spans);
    let mut spans = Vec::from_iter(spans.map(|span| (span.from_us, span.to_us.saturating_add(RECONNECT))));
    spans.sort_unstable();
    let (mut start, mut end) = (0, 0);
    let long = spans.into_iter().find_map(|(from, to)| {
        start = if from > end { from } else { start };
        end = end.max(to);
        (end - start >= wait).then(|| (start + wait).saturating_sub(CONFIRM))
    });
    let destructive = fleet
        .faults
        .iter()
        .filter(|fault| ["wipe", "restore", "bit-rot", "clone"].contains(&fault.kind.name()));
    let destructive = destructive.flat_map(|fault| &fault.spans).map(|span| span.from_us);
    let revocations = fleet.scenario.revoke.iter().map(|revoke| revoke.at.0);
    let commands = fleet.scenario.commands.iter().filter(|command| match command.kind {
        CommandKind::WriteOff { .. } => fleet.exceptions.has(Exception::WrittenOff),
        // Closing a secret strikes the joins that the admin has not heard of.
        CommandKind::Reissue => fleet.exceptions.has(Exception::RevokedWitness),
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

fn check_overdue(fleet: &Fleet<'_>, checked: &mut Checked, document: usize) {
    let archive = &fleet.retention.archives[document];
    let until = in_touch_until(fleet);
    let is_joining = |change: &Change| {
        fleet.exceptions.has(Exception::WriteWhileJoining)
            && fleet.joins_at(change.author).is_some_and(|at| change.born < at + RECONNECT)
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
            fleet.describe(document, number)
        )
    });
    report_failure(fleet, checked, Property::PruningUnnoticed, node, document, failure);
}
