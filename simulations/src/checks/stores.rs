//! Checks of a node's store: its integrity, causal closure and size, that it holds no other space's data, and that it
//! never moves backwards.

use std::collections::BTreeMap;

use starling_crdt::store::Table;
use starling_crdt::view::{Reader, ValueRow};

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::anomaly::Anomaly;
use super::oracle::chunk::{self, Hash};
use super::oracle::ledger::Holding;
use super::oracle::{self, separation};
use super::properties::{self, Finding, Property, bounds, integrity};
use super::signatures::{forged_fork, invalid_signatures};

/// Checks one node's store for integrity, causal closure and valid signatures.
pub(crate) fn check_rows(fleet: &Fleet<'_>, node: usize) -> Checked {
    let mut checked = Checked::default();
    if !fleet.is_honest(node) {
        return checked;
    }
    let Some(reader) = fleet.world.node(node).reader() else { return checked };
    let store = reader.store();
    let mut findings = Vec::new();
    let tips =
        fleet.oracle.ledger.holdings().get(node).map(|holding| holding.tips.clone()).unwrap_or_default();
    let mut by_document: BTreeMap<String, Vec<chunk::Change>> = BTreeMap::new();
    for (key, tip) in &tips {
        let stored = fleet.oracle.stored(store, key, 0);
        if let Ok(changes) = &stored {
            let admitted = changes.iter().filter(|change| change.seq <= tip.0).cloned();
            by_document.entry(key.0.clone()).or_default().extend(admitted);
        }
        let stored = stored.map(|changes| changes.iter().map(|change| (change.seq, change.hash)).collect());
        let row = integrity::Row { node, document: key.0.clone(), tip: *tip, stored };
        // Bit rot is expected to corrupt rows. The only requirement is that they are never shown.
        if !fleet.has_bit_rot(node) {
            findings.extend(integrity::check(&row));
        }
        findings.extend(invalid_signatures(fleet, node, store, key));
    }
    for (document, changes) in &by_document {
        if !fleet.has_bit_rot(node) {
            findings.extend(properties::closure::check(node, document, changes));
            findings.extend(check_value_row(fleet, node, reader, document));
        }
    }
    for property in [Property::CausalClosure, Property::Authenticity, Property::StoreIntegrity] {
        checked.count(property);
    }
    for finding in findings {
        checked.report(finding);
    }
    checked
}

fn check_value_row(fleet: &Fleet<'_>, node: usize, reader: &Reader, document: &str) -> Option<Finding> {
    let name = document.parse().ok()?;
    let record = reader.document(fleet.space_id(document), &name).ok()?;
    let index = fleet.oracle.index_of(reader.store(), document);
    (ValueRow::is_wrong(reader.store(), index, &name, &record) && !fleet.is_harmed(node)).then(|| {
        Finding::at(Property::StoreIntegrity, node, "its stored value differs from its history".to_owned())
            .in_document(document)
    })
}

/// Checks that admitted changes account for a node's disk use.
pub(crate) fn check_disk_use(fleet: &Fleet<'_>, node: usize) -> Checked {
    let mut checked = Checked::default();
    let Some(reader) = fleet.world.node(node).reader() else { return checked };
    let mut stored = 0;
    for table in Table::ALL {
        let Ok(rows) = oracle::rows(reader.store(), table, &[]) else { return checked };
        stored += rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    }
    let further = fleet.oracle.ledger.spaces_of(node).skip(1).map(|space| &fleet.layout.spaces[space]);
    let initial = further.map(|space| bounds::space_bytes_max(space.members.len(), space.documents().len()));
    let stored = stored.saturating_sub(initial.sum::<u64>() + fleet.initial_bytes);
    let mut disk = bounds::Disk { stored, ..bounds::Disk::default() };
    let Some(holding) = fleet.oracle.ledger.holdings().get(node) else { return checked };
    for (key, (held, _)) in &holding.tips {
        let run = fleet.oracle.ledger.run(key).map_or(&[][..], Vec::as_slice);
        let held = run.iter().take(*held as usize);
        disk.changes += held.len() as u64;
        disk.admitted += held.map(|entry| entry.bytes).sum::<u64>();
    }
    checked.count(Property::BoundedResources);
    if let Some(found) = bounds::check_disk(node, &disk) {
        checked.report(found);
    }
    checked
}

/// Checks that no running node stores anything of a space that it is not in. Hostile and revoked nodes count too:
/// they could store it only if a member had sent it.
pub(crate) fn check_separation(fleet: &Fleet<'_>) -> Checked {
    let mut checked = Checked::default();
    if fleet.spaces.len() == 1 {
        return checked;
    }
    for node in 0..fleet.world.nodes().len() {
        let Some(reader) = fleet.world.node(node).reader().filter(|_| !fleet.has_bit_rot(node)) else {
            continue;
        };
        let ledger = &fleet.oracle.ledger;
        let own = ledger.spaces_of(node).map(|space| fleet.spaces[space].id).collect();
        // An unreadable store is the subject of other properties.
        if let Ok(found) = separation::check(node, reader.store(), &own, |name| ledger.replicates(node, name))
        {
            checked.count(Property::SpacesSeparate);
            found.into_iter().for_each(|found| checked.report(found));
        }
    }
    checked
}

/// Checks that a node's heads and frontiers did not move backwards across a restart.
pub(crate) fn check_monotonic_restart(fleet: &mut Fleet<'_>, node: usize, before: &Holding) -> Checked {
    let mut checked = Checked::default();
    let now = fleet.oracle.ledger.holding(node).clone();
    for (document, heads) in &before.heads {
        checked.merge(check_monotonic_heads(
            fleet,
            node,
            document,
            heads,
            now.heads.get(document).map_or(&[], Vec::as_slice),
        ));
    }
    for (key, (from, _)) in &before.tips {
        let to = now.tips.get(key).map_or(0, |(to, _)| *to);
        if to < *from {
            let wrong = Anomaly::Shrunk { document: key.0.clone(), from: *from, to };
            checked.merge(check_anomalies(fleet, node, vec![wrong]));
        }
    }
    checked
}

/// Checks that a document's new heads include or descend from its previous heads.
pub(crate) fn check_monotonic_heads(
    fleet: &Fleet<'_>,
    node: usize,
    document: &str,
    before: &[Hash],
    after: &[Hash],
) -> Checked {
    let mut checked = Checked::default();
    if !fleet.is_honest(node) || fleet.has_bit_rot(node) {
        return checked;
    }
    let dropped = fleet.oracle.ledger.dropped(document, before, after);
    // A quarantined change may leave the view.
    let dropped = dropped.filter(|head| !fleet.is_quarantined(node, document, *head));
    if let Some(found) = properties::sessions::monotonic_heads(node, document, dropped.is_some()) {
        checked.report(found);
    }
    checked
}

pub(crate) fn check_anomalies(fleet: &Fleet<'_>, node: usize, wrongs: Vec<Anomaly>) -> Checked {
    let mut checked = Checked::default();
    if !fleet.is_honest(node) {
        return checked;
    }
    for wrong in wrongs {
        let forged = forged_fork(fleet, node, &wrong);
        if !forged.is_empty() {
            checked.count(Property::Authenticity);
            for found in forged {
                checked.report(found);
            }
            continue;
        }
        let found = properties::selffork::check(node, &wrong, |author| fleet.is_honest(author))
            .or_else(|| properties::sessions::monotonic(node, &wrong))
            .or_else(|| {
                properties::closure::missing_dependency(node, &wrong).filter(|_| !fleet.has_bit_rot(node))
            })
            .or_else(|| properties::authenticity::foreign(node, &wrong))
            .or_else(|| {
                let hollow = properties::integrity::missing_change(node, &wrong);
                hollow.filter(|_| !fleet.has_bit_rot(node))
            });
        if let Some(found) = found {
            checked.report(found);
        }
    }
    checked
}
