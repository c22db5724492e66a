//! Reads the documents and expiring entries of simulated nodes for the journal, which checks the scenario's assertions.

use serde_json::Value;
use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::document::{Document, Json};

use super::acknowledgements::Acknowledgements;
use super::fleet::Fleet;
use super::journal::{Journal, Version};
use crate::record::data::{Authored, Conflict, Step, display_conflicting};
use crate::scenario::layout::SHARED;

/// The value that a `get` would return.
pub(crate) fn read_value(fleet: &Fleet<'_>, node: usize, name: &DocumentName) -> Option<Value> {
    let document = version(fleet, node, name).and_then(|version| version.value);
    document.or_else(|| entry(name.as_str(), fleet.world.entry(node, name.as_str())).value)
}

/// Tells the journal which entries a node's last step has changed.
pub(crate) fn note_entries(fleet: &mut Fleet<'_>, journal: &mut Journal, node: usize) {
    for (name, value) in fleet.world.take_entry_changes(node) {
        if journal.is_own() && fleet.is_honest(node) {
            journal.shown(fleet.world.now(), node, &entry(&name, value.as_deref()));
        }
    }
}

/// Tells the journal which nodes cannot be read although they may have a process.
pub(crate) fn note_pauses(fleet: &Fleet<'_>, journal: &mut Journal) {
    if journal.is_own() {
        let is_paused = |node: &usize| {
            fleet.world.node(*node).is_paused() || !fleet.is_honest(*node) || fleet.has_bit_rot(*node)
        };
        let nodes = (0..fleet.world.nodes().len()).filter(is_paused).collect();
        journal.set_paused(fleet.world.now(), nodes);
    }
}

fn is_followed(fleet: &Fleet<'_>, journal: &Journal, name: &DocumentName) -> bool {
    fleet.own_names.contains(name) || journal.asserts(name.as_str())
}

/// Tells the journal what a node shows now, if it follows that document.
pub(crate) fn note_value(fleet: &Fleet<'_>, journal: &mut Journal, node: usize, name: &DocumentName) {
    let is_honest = fleet.is_honest(node);
    if is_followed(fleet, journal, name)
        && (is_honest || fleet.is_to_be_revoked(node))
        && fleet.world.node(node).runs()
    {
        let absent = || Version { name: name.as_str().to_owned(), heads: Vec::new(), value: None };
        let version = version(fleet, node, name).unwrap_or_else(absent);
        let record = if is_honest { Journal::shown } else { Journal::add_to_timeline };
        record(journal, fleet.world.now(), node, &version);
    }
}

fn with_document<T>(
    fleet: &Fleet<'_>,
    node: usize,
    name: &DocumentName,
    read: impl Fn(&Document) -> T,
) -> Option<T> {
    let reader = fleet.world.node(node).reader().filter(|_| !fleet.has_bit_rot(node))?;
    Some(reader.view(fleet.space_id(name.as_str()), name, |view, _| read(view.document())).ok()?.0)
}

fn version(fleet: &Fleet<'_>, node: usize, name: &DocumentName) -> Option<Version> {
    with_document(fleet, node, name, |document| Version {
        name: name.as_str().to_owned(),
        heads: document.heads().iter().map(ToString::to_string).collect(),
        value: document.existing_value(None).ok().flatten().as_ref().map(json),
    })
}

/// Gives the journal the final documents and their conflicts.
pub(crate) fn note_final_values(
    fleet: &mut Fleet<'_>,
    journal: &mut Journal,
    acknowledgements: &Acknowledgements,
) {
    let mut sound = fleet.honest_running();
    for &node in &sound {
        for name in fleet.world.entry_names(node) {
            if journal.asserts(name) {
                journal.shown(fleet.world.now(), node, &entry(name, fleet.world.entry(node, name)));
            }
        }
    }
    sound.retain(|node| !fleet.has_bit_rot(*node));
    let workload = fleet.layout.spaces.iter().flat_map(|space| space.documents());
    let workload = workload.map(|number| fleet.layout.name(number).clone());
    let members = Vec::from_iter((0..fleet.spaces.len()).map(|space| fleet.members_among(space, &sound)));
    for name in Vec::from_iter(fleet.own_names.iter().cloned().chain(workload)) {
        let space =
            if fleet.own_names.contains(&name) { SHARED } else { fleet.layout.space_of(name.as_str()) };
        for &node in members[space].iter().filter(|_| is_followed(fleet, journal, &name)).collect::<Vec<_>>()
        {
            if let Some(version) = version(fleet, node, &name) {
                journal.shown(fleet.world.now(), node, &version);
            }
        }
        if let Some(&node) = members[space].first() {
            note_conflicts(fleet, journal, node, &name);
        }
    }
    journal.end(fleet.world.now());
    let fates = acknowledgements.account_for_writes(fleet);
    journal.account(fates);
    for ((document, _), _, change) in fleet.oracle.ledger.entries() {
        if let Some(at_us) = change.acknowledged.filter(|_| change.excused) {
            journal.lost(Step { at_us, node: change.author as u32, text: document.clone() });
        }
    }
}

fn note_conflicts(fleet: &Fleet<'_>, journal: &mut Journal, node: usize, name: &DocumentName) {
    let read = |document: &Document| Some((document.existing_value(None).ok()??, document.conflicts().ok()?));
    let Some((value, conflicts)) = with_document(fleet, node, name, read).flatten() else { return };
    let author = |change: &ChangeHash| {
        let stored = fleet.oracle.ledger.change(name.as_str(), &change.0).map(|(.., entry)| entry.author);
        let author = fleet.retention.author(name, change).or(stored);
        author.map_or("another node", |author| &fleet.world.node(author).name).to_owned()
    };
    let listed = conflicts.iter().map(|conflict| {
        let values = conflict.values.iter().map(|one| Authored {
            value: display_conflicting(one.value.as_ref().map(json).as_ref()),
            author: author(&one.change),
        });
        let document = name.as_str().to_owned();
        let pointer = conflict.pointer.to_string();
        Conflict { document, pointer, values: values.collect() }
    });
    let listed = listed.collect();
    let omitted = conflicts.iter().map(|conflict| conflict.omitted as u64).sum();
    let value = json(&value);
    for conflict in &conflicts {
        let values = conflict.values.iter().filter(|one| one.value.is_some());
        let changes = values.map(|one| one.change.to_string());
        journal.rivals(&value, &conflict.pointer.to_string(), changes);
    }
    journal.remains(name.as_str(), &value, listed, omitted);
}

fn json(value: &Json) -> Value {
    starling_api::internal::json::parse(&value.to_text()).unwrap_or_default()
}

fn entry(name: &str, value: Option<&str>) -> Version {
    Version {
        name: name.to_owned(),
        heads: Vec::new(),
        value: value.and_then(|text| starling_api::internal::json::parse(text).ok()),
    }
}
