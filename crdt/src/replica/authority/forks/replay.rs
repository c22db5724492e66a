//! Replays changes that a fork cut off on another base.
//!
//! The edit of a change is the difference between the document before and after it. Places that a later cut change
//! overwrote are left out, because that change's author writes them again.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::{Annotation, Commit, Deed, Document, Edit, Fit, Json, Pointer, Telling, Told, reapply};
use crate::history::{DocumentHistory, StoredChange, reissue_message};
use crate::id::ChangeHash;
use crate::limits::CHANGE_MESSAGE_BYTES_MAX;

/// Maximum length, in characters, of the values described in a quarantine row.
const VALUES_CHARS_MAX: usize = 64 * 1024;

pub(super) enum Outcome {
    /// These new changes repeat the edit. There is at least one.
    Written(Vec<Vec<u8>>),
    /// The base differs too much from what the author had seen.
    Waits,
    /// The edit cannot be made on this base.
    Failed,
}

pub(super) struct Replay {
    /// The document with the lost changes and their overwriters.
    full: Document,
    /// The document that the edits are made on.
    base: Document,
    /// The changes that set or removed each place.
    overwriters: BTreeMap<Pointer, Vec<ChangeHash>>,
    /// The causal past of a place's overwriters, computed on first use.
    overwritten: BTreeMap<Pointer, BTreeSet<ChangeHash>>,
}

impl Replay {
    pub(super) fn new(
        full: Document,
        base: Document,
        changes: &[StoredChange],
        overwriters: &BTreeSet<ChangeHash>,
    ) -> Self {
        let mut by_place = BTreeMap::<Pointer, Vec<ChangeHash>>::new();
        for change in changes.iter().filter(|change| overwriters.contains(&change.chunk.hash)) {
            for Told { pointer, deed, gone } in read_operations(&full, change).told {
                if !gone && matches!(deed, Deed::Set(_) | Deed::Remove) {
                    by_place.entry(pointer).or_default().push(change.chunk.hash);
                }
            }
        }
        Self { full, base, overwriters: by_place, overwritten: BTreeMap::new() }
    }

    /// A human-readable description of a change's operations.
    pub(super) fn describe(&self, change: &StoredChange) -> String {
        describe(&read_operations(&self.full, change))
    }

    /// Replays a change on the base, entirely or not at all.
    pub(super) fn apply(
        &mut self,
        change: &StoredChange,
        history: &DocumentHistory,
        commit: Commit<'_>,
        fit_max: Fit,
    ) -> Outcome {
        let (edits, ends_deleted) = match self.edits(change, history) {
            _ if change.chunk.deletes() => (Vec::new(), true),
            _ if self.full.is_deleted(None) && self.is_overwritten(history, change, &Pointer::root()) => {
                (Vec::new(), true)
            }
            Some((edits, fit)) if fit <= fit_max => {
                let recreates = self.full.is_deleted(Some(&change.chunk.dependencies));
                let stays_deleted = edits.is_empty() && self.base.is_deleted(None) && !recreates;
                (edits, stays_deleted)
            }
            Some(_) => return Outcome::Waits,
            None => return Outcome::Failed,
        };
        let earlier = history.reissues().get(&change.chunk.hash).into_iter().flatten().copied();
        let (names, annotation) =
            (reissue_message(earlier.chain([change.chunk.hash])), Annotation::of(&change.chunk));
        // Keep the annotation if it fits, so that the re-issue is undone with its unit.
        let message = |tag: &str| {
            let annotated = format!("{names}\n{}", annotation.tagged(tag));
            if annotated.len() <= CHANGE_MESSAGE_BYTES_MAX { annotated } else { format!("{names}\n{tag}") }
        };
        let before = (edits.len() != 1).then(|| self.base.clone());
        let written = self.write(&edits, ends_deleted, commit, message);
        if let Some(before) = before.filter(|_| written.is_none()) {
            self.base = before;
        }
        written.map_or(Outcome::Failed, Outcome::Written)
    }

    fn write(
        &mut self,
        edits: &[(Edit, &str)],
        ends_deleted: bool,
        commit: Commit<'_>,
        message: impl Fn(&str) -> String,
    ) -> Option<Vec<Vec<u8>>> {
        let mut written = Vec::new();
        for (edit, tag) in edits {
            written.extend(
                self.base.edit(Commit { message: Some(&message(tag)), ..commit }, edit).ok()?.changes,
            );
        }
        if written.is_empty() {
            // An empty change tells the other nodes that nothing is missing. A deletion's message cannot.
            written.push(self.base.commit_empty(Commit { message: Some(&message("~op")), ..commit }).ok()?);
            if ends_deleted {
                written.extend(self.base.edit(commit, &Edit::Remove).ok()?.changes);
            }
        }
        Some(written.into_iter().map(|change| change.bytes).collect())
    }

    /// Returns the edits that repeat a change on the base, each with its merge tag.
    fn edits<'c>(
        &mut self,
        change: &'c StoredChange,
        history: &DocumentHistory,
    ) -> Option<(Vec<(Edit, &'c str)>, Fit)> {
        let chunk = &change.chunk;
        self.full.contains(&chunk.hash).then_some(())?;
        // Reading only the one root field that the change touches keeps this fast in a large document.
        let Telling { told, omitted } = read_operations(&self.full, change);
        let fields =
            BTreeSet::from_iter(told.iter().map(|told| told.pointer.steps().first().filter(|_| !told.gone)));
        let field = fields.first().copied().flatten().filter(|_| fields.len() == 1 && omitted == 0);
        let read = |document: &Document, heads: Option<&[ChangeHash]>| {
            let is_absent =
                heads.map_or(document.changes() == 0, <[_]>::is_empty) || document.is_deleted(heads);
            match field {
                _ if is_absent => Some(Json::Map(BTreeMap::new())),
                None => document.read(None, heads).ok(),
                Some(field) => {
                    let value = document.read(Some(&Pointer::root().child(field)), heads).ok();
                    Some(Json::Map(value.map(|value| (field.clone(), value)).into_iter().collect()))
                }
            }
        };
        let from = read(&self.full, Some(&chunk.dependencies))?;
        let (to, onto) = (read(&self.full, Some(&[chunk.hash]))?, read(&self.base, None)?);
        let tag = chunk.message.as_deref().and_then(|message| message.lines().next_back()?.split(' ').next());
        let tag = tag.filter(|tag| tag.starts_with('~')).unwrap_or("~op");
        reapply([&from, &to, &onto], tag, &mut |place| self.is_overwritten(history, change, place))
    }

    fn is_overwritten(&mut self, history: &DocumentHistory, change: &StoredChange, place: &Pointer) -> bool {
        let Some(overwriters) = self.overwriters.get(place) else { return false };
        let past = self.overwritten.entry(place.clone());
        past.or_insert_with(|| history.ancestors(overwriters.iter().copied())).contains(&change.chunk.hash)
    }
}

fn read_operations(full_document: &Document, change: &StoredChange) -> Telling {
    if change.chunk.deletes() {
        return Telling {
            told: vec![Told { pointer: Pointer::root(), deed: Deed::Remove, gone: false }],
            omitted: 0,
        };
    }
    let read =
        full_document.contains(&change.chunk.hash).then(|| full_document.tell(&[&change.bytes]).ok()?.pop());
    read.flatten().unwrap_or(Telling { told: Vec::new(), omitted: change.chunk.ops as usize })
}

fn describe(described: &Telling) -> String {
    let operations = described.told.iter().map(|Told { pointer, deed, .. }| match deed {
        Deed::Remove if pointer.is_root() => "delete the document".to_owned(),
        Deed::Remove => format!("remove at {pointer}"),
        Deed::Set(value) => format!("set {pointer} to {}", value.to_text()),
        Deed::Increment(by) => format!("add {by} to {pointer}"),
        Deed::Insert(value) => format!("insert {} into {pointer}", value.to_text()),
        Deed::InsertText(text) => format!("insert {text:?} into {pointer}"),
        Deed::RemoveText(count) => format!("erase {count} characters of {pointer}"),
    });
    let omitted = (described.omitted > 0).then(|| format!("{} more operations", described.omitted));
    let text = Vec::from_iter(operations.chain(omitted)).join("; ");
    match text.char_indices().nth(VALUES_CHARS_MAX) {
        Some((end, _)) => format!("{} (truncated)", &text[..end]),
        None if text.is_empty() => "no values".to_owned(),
        None => text,
    }
}
