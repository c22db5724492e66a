//! Checks property 34: an erasure alters no value, and leaves the earlier ones in no row.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::document::Json;

use super::Pruning;
use super::finishing::has_finished;
use super::views::report_failure;
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::fleet::retention::RetentionLog;
use crate::checks::oracle::archive::{Archive, Changes, Erasure};
use crate::checks::oracle::contents::Contents;
use crate::checks::properties::Property;
use crate::world::disk::rows_of;

/// A shorter value may occur in a hash by chance.
const VALUE_BYTES_MIN: usize = 8;

impl Pruning {
    /// The values that only changes which the issuer had have written, and that it no longer showed.
    fn erased_values(&self, fleet: &Fleet<'_>, document: usize, erasure: &Erasure) -> Vec<String> {
        let archive = &fleet.retention.archives[document];
        let planned = fleet.writes.iter().filter(|write| write.document as usize == document);
        let planned = planned.map(|write| write.value(fleet.scenario.workload.value.0));
        let short = self.values.iter().filter(|(of, _)| *of == document).map(|(_, value)| value.clone());
        let kept = contents(archive, &erasure.view).text();
        let is_erased = |value: &String| {
            // A change that writes another again does not make its value a new one.
            let writes = archive
                .select(|change| contains(&change.bytes, value) && change.repeats.is_disjoint(&erasure.view));
            value.len() >= VALUE_BYTES_MIN
                && writes.is_subset(&erasure.held)
                && !writes.is_disjoint(&erasure.view)
                && !kept.contains(value)
        };
        planned.chain(short).chain(own_strings(fleet, document)).filter(is_erased).collect()
    }

    pub(crate) fn check_erasures(
        &self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        document: usize,
        nodes: &[usize],
    ) {
        for &node in nodes {
            let erasures = &fleet.retention.archives[document].erasures;
            let rows = fleet.world.node(node).reader().filter(|_| !erasures.is_empty());
            let Some(rows) = rows.and_then(|reader| rows_of(reader.store()).ok()) else { continue };
            let finished = erasures.iter().filter(|erasure| has_finished(fleet, node, erasure.statement));
            let mut values = finished.flat_map(|erasure| {
                self.erased_values(fleet, document, erasure).into_iter().map(move |it| (erasure, it))
            });
            let left = values.find_map(|(erasure, value)| {
                let (table, key, _) =
                    rows.iter().find(|(.., row)| contains(row.unwrap_or_default(), &value))?;
                let key = key[..key.len().min(32)].escape_ascii();
                (!has_returned(fleet, node, document, erasure, &value))
                    .then(|| format!("still has the erased value {value} in the {} row {key}", table.name()))
            });
            report_failure(fleet, checked, Property::ErasedValuesGone, node, document, left);
        }
    }
}

/// Checks the changes with which a node has just prepared a document for its erasure.
pub(crate) fn check_settling(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    document: usize,
    settling: &Changes,
) {
    let archive = &fleet.retention.archives[document];
    // A node that writes its overdue edits again may put other edits between two preparations.
    let edits = archive.select(|change| !change.settles && !change.repeats.is_empty());
    let mut preparations = BTreeMap::<usize, Changes>::new();
    for number in settling {
        let earlier = archive.past([*number]).intersection(&edits).count();
        preparations.entry(earlier).or_default().insert(*number);
    }
    preparations.values().for_each(|changes| check_preparation(fleet, checked, node, document, changes));
}

fn check_preparation(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    document: usize,
    settling: &Changes,
) {
    let archive = &fleet.retention.archives[document];
    let view = archive.past(settling.iter().copied());
    let later = view.iter().filter(|number| !archive.past([**number]).is_disjoint(settling));
    let [before, after] = [&(&view - &later.copied().collect()), &view].map(|view| contents(archive, view));
    // Only `readmit --force` repeats such a change in a deleted document, which that creates again.
    let is_forced =
        before.value.is_none() && settling.iter().all(|it| !archive.changes[*it].repeats.is_empty());
    let failure = (before.value != after.value && !is_forced)
        .then(|| format!("the erasure changed {} to {}", before.text(), after.text()));
    report_failure(fleet, checked, Property::ErasedValuesGone, node, document, failure);
}

/// The strings that one of the scenario's own documents has held, and that no other document or name has.
fn own_strings(fleet: &Fleet<'_>, document: usize) -> BTreeSet<String> {
    let RetentionLog { archives, names, .. } = &fleet.retention;
    let archive = &archives[document];
    let mut strings = BTreeSet::new();
    for number in (0..archive.changes.len()).filter(|_| document >= names.short_lived.end) {
        let mut left = Vec::from_iter(Contents::of(&archive.twin(&archive.past([number]))).value);
        while let Some(value) = left.pop() {
            match value {
                Json::String(text) => _ = strings.insert(text),
                Json::List(items) => left.extend(items),
                Json::Map(fields) => left.extend(fields.into_values()),
                _ => {}
            }
        }
    }
    let others = archives.iter().enumerate().filter(|(other, _)| *other != document);
    let others = others.flat_map(|(_, archive)| &archive.changes).map(|change| change.bytes.as_slice());
    let documents = names.all.iter().map(|name| name.as_str().as_bytes());
    let nodes = fleet.world.nodes().iter().map(|node| node.name.as_bytes());
    let elsewhere = Vec::from_iter(others.chain(documents).chain(nodes));
    strings
        .retain(|text| text.len() >= VALUE_BYTES_MIN && !elsewhere.iter().any(|bytes| contains(bytes, text)));
    strings
}

/// Returns true if a value was current again when the keeper erased: a concurrent edit has brought its document back, or
/// the write that had replaced it is hidden by a revocation, was discarded, or was lost with a disk. Only after a discard
/// may it be a conflict's hidden value.
fn has_returned(fleet: &Fleet<'_>, node: usize, document: usize, erasure: &Erasure, value: &str) -> bool {
    let archive = &fleet.retention.archives[document];
    let Some(view) = archive.views.get(&node) else { return false };
    let erased = view & &erasure.view;
    let bases = archive.bases.iter().map(|heads| archive.past(heads.iter().copied()));
    let is_repeated = |number: &usize| view.iter().any(|it| archive.changes[*it].repeats.contains(number));
    let is_discarded = |number: usize| archive.changes[number].is_erased && !is_repeated(&number);
    let has_discarded = erasure.view.difference(view).copied().any(is_discarded);
    bases.filter(|base| erased.is_subset(base)).map(|base| contents(archive, &base)).any(|contents| {
        let hidden = contents.conflicts.iter().flatten().flat_map(|conflict| &conflict.values);
        let mut hidden = hidden.filter_map(|it| it.value.as_ref()).map(Json::to_text);
        contents.text().contains(value) || (has_discarded && hidden.any(|text| text.contains(value)))
    })
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

fn contents(archive: &Archive, view: &Changes) -> Contents {
    Contents::of(&archive.twin(view))
}
