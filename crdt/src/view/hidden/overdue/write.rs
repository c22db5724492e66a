//! Reapplies overdue edits in their order.
//!
//! A group is written entirely or not at all. Only writing an edit shows whether its undo fits, so groups are tried on
//! a copy of the document.
//!
//! An *automatic* edit may be written without a person's decision, and a held one may not. An edit that is held or
//! awaited blocks later edits of the same field or list, which keeps their order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, OverdueEdits};
use crate::base::id::{AuthorKey, ChangeHash};
use crate::document::{
    Document, EditId, Json, LocalChange, NotWritten, OnClash, Rewrite, SavedEdit, SeqRange, Waiting,
};
use crate::store::retention::replaced_base_hash;

/// Trials after which all groups are held. Each one that fails moves at least one group to its next [`Mode`].
const TRIALS_MAX: usize = 8;

/// The edits to write.
#[derive(Clone, Copy)]
pub(crate) enum Choice<'a> {
    /// The automatic ones by these keys.
    Automatic(&'a BTreeSet<AuthorKey>),
    /// Those that a person has named, with their groups.
    Named(&'a BTreeSet<ChangeHash>, OnClash),
}

/// The result of writing overdue edits.
#[derive(Default)]
pub(crate) struct Rewritten {
    pub(crate) changes: Vec<LocalChange>,
    /// The edits that the document now has.
    pub(crate) done: BTreeSet<ChangeHash>,
    /// The edits that need a person.
    pub(crate) held: BTreeSet<ChangeHash>,
    /// True if the limit left some edits untried.
    pub(crate) has_more: bool,
}

/// The treatment of a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    /// An edit and the undo that cancels it are written as empty changes, so they replace nothing.
    OmitCancelled,
    Hold,
    /// Another member may still write it.
    Await,
}

struct Group {
    mode: Mode,
    /// The position of its last edit.
    last: usize,
}

impl OverdueEdits<'_> {
    /// Stops after `limit` edits, as soon as no group is half written.
    pub(crate) fn write(
        &self,
        document: &mut Document,
        choice: Choice<'_>,
        how: &mut Rewrite,
        limit: usize,
    ) -> Rewritten {
        let on_clash = if let Choice::Named(_, on_clash) = choice { on_clash } else { OnClash::Refuse };
        let mut groups = self.groups(choice);
        // A single edit is written entirely or not at all anyway, so only a group of several needs a trial.
        let is_tried = |(first, group): (&usize, &Group)| group.last > *first && group.mode == Mode::Write;
        for _ in 0..if groups.iter().any(is_tried) { TRIALS_MAX } else { 0 } {
            let mut copy = document.clone();
            let mut next = *how;
            let pass = Pass::new(&mut copy, on_clash, &mut next).run(&self.0, &groups, limit);
            let Pass { result, broken, .. } = pass;
            if broken.is_empty() {
                *document = copy;
                *how = next;
                return result;
            }
            for (_, group) in groups.iter_mut().filter(|(first, _)| broken.contains(first)) {
                group.mode = if group.mode == Mode::Write { Mode::OmitCancelled } else { Mode::Hold };
            }
        }
        for (_, group) in
            groups.iter_mut().filter(|(first, group)| group.last > **first && group.mode != Mode::Await)
        {
            group.mode = Mode::Hold;
        }
        Pass::new(document, on_clash, how).run(&self.0, &groups, limit).result
    }

    /// The groups by the position of their first edit.
    fn groups(&self, choice: Choice<'_>) -> BTreeMap<usize, Group> {
        let mut groups = BTreeMap::new();
        for (last, Entry { record, group, .. }) in self.0.iter().enumerate() {
            let mode =
                match choice {
                    Choice::Named(changes, _) if changes.contains(&record.change) => Mode::Write,
                    Choice::Automatic(keys) if record.is_automatic.is_some() => {
                        if keys.contains(&record.author) { Mode::Write } else { Mode::Await }
                    }
                    _ => Mode::Hold,
                };
            let group = groups.entry(*group).or_insert(Group { mode, last });
            group.last = last;
            group.mode = match (choice, group.mode, mode) {
                (_, earlier, mode) if earlier == mode => mode,
                (Choice::Named(..), ..) => Mode::Write,
                (_, Mode::Await, Mode::Write) => Mode::Await,
                _ => Mode::Hold,
            };
        }
        groups
    }
}

/// One attempt at the edits.
struct Pass<'a> {
    document: &'a mut Document,
    on_clash: OnClash,
    how: &'a mut Rewrite,
    held: Waiting,
    awaited: Waiting,
    /// The new changes of each written edit, by its position.
    seqs: BTreeMap<usize, Vec<SeqRange>>,
    /// The groups of several edits in which one was not written.
    broken: BTreeSet<usize>,
    result: Rewritten,
}

impl<'a> Pass<'a> {
    fn new(document: &'a mut Document, on_clash: OnClash, how: &'a mut Rewrite) -> Self {
        Self {
            document,
            on_clash,
            how,
            held: Waiting::default(),
            awaited: Waiting::default(),
            seqs: BTreeMap::new(),
            broken: BTreeSet::new(),
            result: Rewritten::default(),
        }
    }

    fn run(mut self, entries: &[Entry<'_>], groups: &BTreeMap<usize, Group>, limit: usize) -> Self {
        let mut open_until = 0;
        for (at, entry) in entries.iter().enumerate() {
            if self.seqs.len() >= limit && at > open_until {
                self.result.has_more = true;
                break;
            }
            let Group { mode, last } = groups[&entry.group];
            if entry.is_done {
                self.result.done.insert(entry.record.change);
            } else if mode == Mode::Hold {
                self.hold(entry);
            } else if mode == Mode::Await {
                self.awaited.add(&entry.edit);
            } else if let Some(changes) = self.write(entry, mode) {
                open_until = open_until.max(last);
                self.seqs.insert(at, changes.iter().map(|change| SeqRange::of(&change.chunk)).collect());
                self.result.changes.extend(changes);
                self.result.done.insert(entry.record.change);
            } else if last > entry.group {
                self.broken.insert(entry.group);
            } else if self.may_need_awaited(&entry.edit) {
                self.awaited.add(&entry.edit);
            } else {
                self.hold(entry);
            }
        }
        self
    }

    fn hold(&mut self, entry: &Entry<'_>) {
        self.held.add(&entry.edit);
        self.result.held.insert(entry.record.change);
    }

    /// Returns true if the edit may fit once another member has written its earlier ones.
    fn may_need_awaited(&self, edit: &SavedEdit) -> bool {
        !self.held.blocks(edit)
            && (self.awaited.overlaps(edit) || !(self.awaited.is_empty() || self.document.exists()))
    }

    fn write(&mut self, entry: &Entry<'_>, mode: Mode) -> Option<Vec<LocalChange>> {
        let mut edit = entry.edit.clone();
        if entry.record.is_of_many_changes() && self.document.has_id_of(&edit) {
            // A record of release 0.3.0 would otherwise count as a repeat of the head that it is named after.
            edit.id = EditId::of(replaced_base_hash(entry.record.change));
        }
        let reversed = entry.reverses.iter().filter_map(|target| self.seqs.get(target)).flatten();
        let reversed = BTreeSet::from_iter(reversed.chain(&entry.also_reverses).copied());
        if !reversed.is_empty() {
            edit.set_undone(&reversed);
        }
        // The undo of a counter's first increment has two halves: one subtracts (`empties_counter`), and one removes
        // the counter if it is unused (`is_conditional`). Neither may overwrite another write.
        let is_forced = self.on_clash == OnClash::Overwrite && !entry.is_cancelled && !entry.is_conditional;
        // Only a record of release 0.3.0 has `before`, the whole document before the edit.
        if let Some(before) = entry.record.before.as_ref().filter(|_| is_forced && !self.document.exists()) {
            edit = edit.restoring(Json::parse(before).ok()?)?;
        }
        let is_omitted = entry.is_cancelled && mode == Mode::OmitCancelled;
        let outcome = if is_forced {
            let on_clash = if entry.empties_counter { OnClash::Refuse } else { OnClash::Overwrite };
            self.document.write_saved(&edit.restamped(self.how.stamp), on_clash, self.how)
        } else if is_omitted
            || entry.doubt().is_some()
            || self.held.blocks(&edit)
            || self.awaited.blocks(&edit)
        {
            Err(NotWritten::Clashes)
        } else {
            self.document.write_saved(&edit, OnClash::Refuse, self.how)
        };
        match outcome {
            Err(NotWritten::Clashes)
                if is_omitted || entry.is_conditional || (is_forced && entry.empties_counter) =>
            {
                self.document.write_saved(&edit.emptied(), OnClash::Refuse, self.how).ok()
            }
            outcome => outcome.ok(),
        }
    }
}
