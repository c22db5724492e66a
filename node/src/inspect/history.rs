//! Lists the change history of one document or of a whole space, filtered and in pages.
//!
//! A deletion's annotation is read from its carrier, the empty change by the same actor directly before it.

use std::{collections::BTreeSet, time::Instant};

use starling_api::{
    Code,
    past::{ChangeItem, Deed, DeedKind, HistoryPage, HistoryQuery, SignedBy},
};
use starling_crdt::base::id::{Actor, ChangeHash, DocumentName, Hex};
use starling_crdt::document::{
    self, Annotation, ChangeDescription, Document, OperationDescription, PastChange,
};
use starling_crdt::view::{BuiltView, ChangeFilter, SignedChange, Witness};

use super::{
    Inspected, Inspector, PAGE_BYTES_MAX, PAGE_DOCUMENTS_MAX, decode_cursor, encode_cursor, load_problem,
    moment, page_items, problem, read_problem, store_problem, to_api_value,
};

/// Separates the commit, name and change in a space history cursor. Document names cannot contain it.
const CURSOR_SEPARATOR: char = '\n';

/// Number of changes read at once, each up to 1 MiB. A smaller value rechecks shared signatures more often.
const CHANGES_PER_READ: usize = 128;

/// The filter and page size of a history query.
struct HistoryFilter {
    changes: ChangeFilter,
    limit: usize,
}

/// The changes of one document that a page may list.
struct ChangeRange {
    /// The last change of the previous page.
    after: Option<ChangeHash>,
    /// The changes that match a filter by unit or hash.
    selected: Option<BTreeSet<ChangeHash>>,
}

/// The changes of one document that belong to a page.
#[derive(Default)]
struct PagePart {
    /// True if the part ends at the snapshot that the document was built from, and older changes may match too.
    ends_at_snapshot: bool,
    items: Vec<ChangeItem>,
    /// The last change of the page, if more follow.
    resume_after: Option<ChangeHash>,
    bytes: usize,
}

impl Inspector<'_> {
    /// Returns one page of the changes to a document, or in the space, newest first. A space's documents are
    /// ordered by their last change on this node.
    ///
    /// # Errors
    /// A problem if the document, the author or the cursor is unknown, or a filter is malformed.
    pub fn history(&mut self, name: Option<&DocumentName>, query: &HistoryQuery) -> Inspected<HistoryPage> {
        let mut changes =
            self.change_filter(query.author.as_deref(), query.since.as_deref(), query.unit.as_deref())?;
        changes.hashes = query.changes.as_deref().map(moment::hash_prefixes).transpose()?.unwrap_or_default();
        let history_filter = HistoryFilter { changes, limit: page_items(query.limit) };
        let witness = &mut self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?;
        let Some(name) = name else { return self.space_changes(history_filter, query, witness) };
        if query.prefix.is_some() {
            return Err(problem(Code::BadRequest, "prefix applies only to the history of a space"));
        }
        if query.per_document.is_some() {
            return Err(problem(Code::BadRequest, "per_document applies only to the history of a space"));
        }
        let after = query.after.as_deref().map(parse_document_cursor).transpose()?;
        let part = self.part(name, &history_filter, after, PAGE_BYTES_MAX, witness)?;
        let next = part.resume_after.map(|hash| hash.to_string());
        let mut page = HistoryPage { items: part.items, next, pruned: None };
        if page.next.is_none() {
            let since = history_filter.changes.since;
            let oldest =
                self.oldest(name)?.filter(|oldest| since.is_none_or(|since| since <= oldest.time_seconds));
            page.pruned = oldest.map(|oldest| oldest.describe());
        }
        Ok(page)
    }

    fn space_changes(
        &mut self,
        mut history_filter: HistoryFilter,
        query: &HistoryQuery,
        witness: &mut Witness<'_>,
    ) -> Inspected<HistoryPage> {
        let mut cursor = query.after.as_deref().map(parse_space_cursor).transpose()?.unwrap_or_default();
        let mut page = HistoryPage::default();
        let mut bytes = 0;
        let began = Instant::now();
        let mut room = history_filter.limit;
        // A cursor does not count a document's changes, so with this limit a page ends only between documents.
        let per_document = query.per_document.map(|count| page_items(Some(count)).min(room));
        for _ in 0..PAGE_DOCUMENTS_MAX {
            let here = match cursor.inside.take() {
                Some(after) => Some((after.0, after.1, Some(after.2))),
                None => {
                    let before = cursor.before.as_ref().map(|(commit, name)| (*commit, name));
                    let found = self.reader.changed_before(self.space, before);
                    found.map_err(|fault| load_problem(&fault))?.map(|(commit, name)| (commit, name, None))
                }
            };
            let Some((commit, name, after)) = here else {
                page.next = None;
                return Ok(page);
            };
            history_filter.limit = per_document.unwrap_or(room);
            let bytes_max = if per_document.is_some() { PAGE_BYTES_MAX } else { PAGE_BYTES_MAX - bytes };
            let part = match name.as_str().starts_with(query.prefix.as_deref().unwrap_or_default()) {
                true => self.if_still_listed(&name, |this| {
                    this.part(&name, &history_filter, after, bytes_max, witness)
                })?,
                false => PagePart::default(),
            };
            room -= part.items.len();
            bytes += part.bytes;
            page.items.extend(part.items);
            if let (Some(last), None) = (part.resume_after, per_document) {
                page.next = Some(format_cursor(commit, &name, Some(last)));
                return Ok(page);
            }
            page.next = Some(format_cursor(commit, &name, None));
            cursor.before = Some((commit, name));
            if room < per_document.unwrap_or(1)
                || bytes >= PAGE_BYTES_MAX
                || began.elapsed() >= self.page_time_max
            {
                return Ok(page);
            }
        }
        Ok(page)
    }

    pub(super) fn change_filter(
        &self,
        author: Option<&str>,
        since: Option<&str>,
        unit: Option<&str>,
    ) -> Inspected<ChangeFilter> {
        if let Some(Err(error)) = unit.map(|unit| Annotation::default().with_unit(unit)) {
            return Err(problem(Code::BadRequest, error.to_string()));
        }
        let mut filter = ChangeFilter::default();
        filter.authors = author.map(|text| self.author(text)).transpose()?;
        filter.since = since.map(moment::time).transpose()?;
        filter.unit = unit.map(str::to_owned);
        Ok(filter)
    }

    fn part(
        &mut self,
        name: &DocumentName,
        history_filter: &HistoryFilter,
        after: Option<ChangeHash>,
        bytes_max: usize,
        witness: &mut Witness<'_>,
    ) -> Inspected<PagePart> {
        if let Some(authors) = history_filter.changes.authors.as_ref().filter(|_| after.is_none())
            && !self
                .reader
                .may_have_author(self.space, name, authors, witness)
                .map_err(|fault| load_problem(&fault))?
        {
            return Ok(PagePart::default());
        }
        if let Some(since) = history_filter.changes.since
            && self.is_unchanged_after(name, since - 1)?
        {
            return Ok(PagePart::default());
        }
        // These filters usually match few documents, and need no build to rule out the others.
        let mut selected = None;
        if history_filter.changes.unit.is_some() || !history_filter.changes.hashes.is_empty() {
            self.reader.document(self.space, name).map_err(|fault| load_problem(&fault))?;
            let found = self.reader.matching_changes(self.space, name, &history_filter.changes, witness);
            if selected.insert(found.map_err(|fault| load_problem(&fault))?).is_empty() {
                return Ok(PagePart::default());
            }
        }
        let range = ChangeRange { after, selected };
        let poison;
        let part = {
            let reader = self.reader;
            let outcome = reader.recent(
                self.space,
                name,
                |view, _| self.part_of(view, name, history_filter, &range, bytes_max, witness),
                |part| super::is_final(part) && !part.as_ref().is_ok_and(|part| part.ends_at_snapshot),
            );
            let (part, found) = outcome.map_err(|fault| load_problem(&fault))?;
            poison = found;
            part?
        };
        // `poison` lists the changes that the build rejected. The caller reports them for quarantine.
        if !poison.is_empty() {
            self.unbuilt.push((name.clone(), poison));
        }
        Ok(part)
    }

    fn part_of(
        &self,
        view: &BuiltView,
        name: &DocumentName,
        history_filter: &HistoryFilter,
        range: &ChangeRange,
        bytes_max: usize,
        witness: &mut Witness<'_>,
    ) -> Inspected<PagePart> {
        let document = view.document();
        let mut matching_changes = matching_changes(document, name, history_filter, range, witness)?;
        let more = matching_changes.len() > history_filter.limit;
        // A document built from a snapshot does not list the changes that the snapshot covers, and `trimmed_until` is
        // their latest timestamp. They do not matter if the page is full, every selected change is listed, or `since`
        // excludes them. Otherwise the read is retried from an older snapshot.
        let has_oldest = range.selected.as_ref().is_some_and(|selected| {
            document.timeline(None).is_ok_and(|listed| {
                listed.iter().filter(|change| selected.contains(&change.hash)).count() == selected.len()
            })
        });
        let ends_at_snapshot = !more
            && !has_oldest
            && !view.is_complete()
            && document
                .trimmed_until()
                .is_some_and(|until| history_filter.changes.since.is_none_or(|since| since <= until));
        if ends_at_snapshot && matching_changes.is_empty() {
            return Err(moment::too_old());
        }
        matching_changes.truncate(history_filter.limit);
        let mut part = PagePart {
            items: Vec::with_capacity(matching_changes.len()),
            resume_after: None,
            bytes: 0,
            ends_at_snapshot,
        };
        for next in matching_changes.chunks(CHANGES_PER_READ) {
            if part.bytes >= bytes_max {
                break;
            }
            let stored = witness.signed(name, next.iter().copied()).map_err(|error| store_problem(&error))?;
            let signed = next.iter().map(|change| stored.get(&change.hash)).collect::<Option<Vec<_>>>();
            let signed = signed.ok_or_else(|| problem(Code::Internal, "a listed change has been pruned"))?;
            let bytes = Vec::from_iter(signed.iter().map(|signed| signed.bytes.as_slice()));
            let descriptions = document.describe(&bytes).map_err(|error| read_problem(&error))?;
            for ((change, signed), description) in next.iter().zip(signed).zip(descriptions) {
                let mut item = self.item(name, change, signed, description)?;
                let annotation = match carrier_of(document, name, signed, witness)? {
                    Some(carrier) => {
                        item.follows = carrier.chunk.dependencies.iter().map(ToString::to_string).collect();
                        Annotation::of(&carrier.chunk)
                    }
                    None => Annotation::of(&signed.chunk),
                };
                item.wins = annotation.wins();
                [item.message, item.unit, item.token] =
                    [annotation.message(), annotation.unit(), annotation.token()]
                        .map(|text| text.map(str::to_owned));
                part.bytes +=
                    signed.bytes.len() + item.did.iter().map(|deed| deed.pointer.len()).sum::<usize>();
                part.items.push(item);
                if part.bytes >= bytes_max {
                    break;
                }
            }
        }
        let cut = part.items.len() < matching_changes.len();
        part.ends_at_snapshot &= !cut;
        part.resume_after =
            (more || cut || ends_at_snapshot).then(|| matching_changes[part.items.len() - 1].hash);
        Ok(part)
    }

    fn item(
        &self,
        name: &DocumentName,
        change: &PastChange,
        signed: &SignedChange,
        description: ChangeDescription,
    ) -> Inspected<ChangeItem> {
        Ok(ChangeItem {
            doc: name.to_string(),
            writer: self.writer(change, signed.author),
            seq: change.seq,
            rests_on: signed.chunk.dependencies.iter().map(ToString::to_string).collect(),
            deletes: change.deletes,
            bytes: signed.bytes.len() as u64,
            did: description.told.iter().map(deed).collect::<Inspected<_>>()?,
            more: description.omitted as u64,
            delta: SignedBy {
                first_seq: signed.delta_first,
                last_seq: signed.delta_last,
                signature: Hex(signed.signature.as_bytes()).to_string(),
            },
            message: None,
            unit: None,
            token: None,
            wins: false,
            follows: Vec::new(),
        })
    }
}

/// Selects the matching changes, up to one more than the limit so that the caller can detect a next page.
fn matching_changes(
    document: &Document,
    name: &DocumentName,
    history_filter: &HistoryFilter,
    range: &ChangeRange,
    witness: &mut Witness<'_>,
) -> Inspected<Vec<PastChange>> {
    let timeline = document.timeline(None).map_err(|error| read_problem(&error))?;
    let actors = match &history_filter.changes.authors {
        None => None,
        Some(keys) => {
            let mut author_actors = BTreeSet::<Actor>::new();
            for actor in BTreeSet::from_iter(timeline.iter().map(|change| change.actor)) {
                if keys.contains(&witness.author(actor).map_err(|error| store_problem(&error))?) {
                    author_actors.insert(actor);
                }
            }
            Some(author_actors)
        }
    };
    let start = match range.after {
        None => None,
        Some(hash) => {
            let unknown = || {
                let problem = problem(Code::UnknownHeads, format!("the document has no change {hash}"));
                Box::new(
                    problem
                        .with_hint("list the history again; a prune may have passed since the previous page"),
                )
            };
            Some(document.change(&hash).ok_or_else(unknown)?)
        }
    };
    // The timeline descends by depth (`step`) and hash, so the changes after the cursor compare lower.
    let past = |change: &PastChange| {
        start.as_ref().is_none_or(|start| (change.step, change.hash) < (start.step, start.hash))
    };
    let matches_filter = |change: &PastChange| {
        actors.as_ref().is_none_or(|actors| actors.contains(&change.actor))
            && history_filter.changes.since.is_none_or(|since| change.time_seconds >= since)
            && range.selected.as_ref().is_none_or(|selected| selected.contains(&change.hash))
    };
    let before_deletions: BTreeSet<_> = timeline
        .iter()
        .filter(|change| change.deletes)
        .map(|change| (change.actor, change.seq - 1))
        .collect();
    let mut kept = Vec::new();
    for change in timeline.into_iter().filter(|change| past(change) && matches_filter(change)) {
        if kept.len() > history_filter.limit {
            break;
        }
        // A carrier is shown as part of its deletion.
        if !before_deletions.contains(&(change.actor, change.seq))
            || as_carrier(name, change, witness)?.is_none()
        {
            kept.push(change);
        }
    }
    Ok(kept)
}

/// Reads the change that carries the annotation of a deletion, if there is one.
fn carrier_of(
    document: &Document,
    name: &DocumentName,
    signed: &SignedChange,
    witness: &mut Witness<'_>,
) -> Inspected<Option<SignedChange>> {
    let dependencies = signed.chunk.dependencies.iter().filter(|_| signed.chunk.deletes());
    let previous = dependencies
        .filter_map(|hash| document.change(hash))
        .find(|change| change.actor == signed.chunk.actor);
    previous.map_or(Ok(None), |previous| as_carrier(name, previous, witness))
}

/// Reads a change if it is a carrier.
fn as_carrier(
    name: &DocumentName,
    change: PastChange,
    witness: &mut Witness<'_>,
) -> Inspected<Option<SignedChange>> {
    let signed = witness.signed(name, [change]).map_err(|error| store_problem(&error))?;
    Ok(signed.into_values().find(|signed| Annotation::is_carrier(&signed.chunk)))
}

fn deed(operation: &OperationDescription) -> Inspected<Deed> {
    let what = match &operation.deed {
        document::OperationKind::Set(value) => DeedKind::Set { value: to_api_value(value)? },
        document::OperationKind::Remove => DeedKind::Remove,
        document::OperationKind::Increment(by) => DeedKind::Increment { by: *by },
        document::OperationKind::Insert(value) => DeedKind::Insert { value: to_api_value(value)? },
        document::OperationKind::InsertText(text) => DeedKind::InsertText { text: text.clone() },
        document::OperationKind::RemoveText(count) => DeedKind::RemoveText { characters: *count as u64 },
    };
    Ok(Deed { what, pointer: operation.pointer.to_string(), gone: operation.gone })
}

fn parse_document_cursor(text: &str) -> Inspected<ChangeHash> {
    text.parse()
        .map_err(|_| problem(Code::BadHeads, "invalid `after`: pass the `next` value of the previous page"))
}

/// A cursor into a space's history.
#[derive(Default)]
struct SpaceCursor {
    /// The last document that was returned completely.
    before: Option<(u64, DocumentName)>,
    /// The partly returned document, and its last returned change.
    inside: Option<(u64, DocumentName, ChangeHash)>,
}

fn format_cursor(commit: u64, name: &DocumentName, last: Option<ChangeHash>) -> String {
    let last = last.map_or_else(String::new, |hash| format!("{CURSOR_SEPARATOR}{hash}"));
    encode_cursor(&format!("{commit}{CURSOR_SEPARATOR}{name}{last}"))
}

fn parse_space_cursor(text: &str) -> Inspected<SpaceCursor> {
    let wrong = || problem(Code::BadRequest, "invalid `after`: pass the `next` value of the previous page");
    let cursor = decode_cursor(text).ok_or_else(wrong)?;
    let mut parts = cursor.split(CURSOR_SEPARATOR);
    let commit = parts.next().and_then(|part| part.parse().ok()).ok_or_else(wrong)?;
    let name = parts.next().and_then(|part| DocumentName::new(part).ok()).ok_or_else(wrong)?;
    match parts.next() {
        None => Ok(SpaceCursor { before: Some((commit, name)), inside: None }),
        Some(hash) => {
            let hash = hash.parse().map_err(|_| wrong())?;
            Ok(SpaceCursor { before: None, inside: Some((commit, name, hash)) })
        }
    }
}
