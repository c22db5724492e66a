//! Stable references to the elements of a list or text, by which a saved edit finds them in another version of the
//! document, where their positions differ.
//!
//! An element with copies is named after its first insertion. An `EditId` stays the same when its edit is written
//! again. A record is recognised by fields such as `id`.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use minicbor::{Decode, Encode};

use super::removals::Removals;
use super::{Matching, Version, value_digest};
use crate::base::id::Actor;
use crate::document::index::{ChangeRef, OpRef};
use crate::document::origin::EditId;
use crate::document::read::{Crashed, Entry, Node};
use crate::document::tag::Intent;
use crate::document::{Json, diff, digest, record};

const NEWLINE: Json = Json::Unsigned('\n' as u64);

/// Adjacent elements.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Span {
    /// The first one's position in the author's version.
    #[n(0)]
    pub(super) position: usize,
    #[n(1)]
    pub(super) length: u16,
    #[n(2)]
    name: Name,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Name {
    /// The ID of the first insertion. The others have the next counters.
    #[n(0)]
    Operation(#[n(0)] u64, #[n(1)] Actor),
    /// For an edit that is written again too, and so gets new operations: the rank of the first element among that edit's.
    #[n(1)]
    Edit {
        #[n(0)]
        id: EditId,
        #[n(1)]
        rank: usize,
        #[n(2)]
        count: usize,
    },
    /// A digest of all values up to the last element.
    #[n(2)]
    Values(#[n(0)] u64),
}

impl Span {
    pub(super) fn only_element_of(id: EditId) -> Self {
        Self { position: 0, length: 1, name: Name::Edit { id, rank: 0, count: 1 } }
    }

    /// Returns true if an element that cannot be found has certainly been removed.
    pub(super) fn is_exact(&self) -> bool {
        matches!(self.name, Name::Operation(..))
    }
}

/// The visible elements of a list or text. Values are read on first use, because an append needs none.
pub(super) struct Elements<'a> {
    version: &'a Version<'a>,
    node: Node,
    /// For each element, the operations that inserted it and its copies.
    pub(super) insertions: Vec<Vec<OpRef>>,
    by_op: OnceCell<BTreeMap<OpRef, usize>>,
    by_edit: OnceCell<Vec<(EditId, usize)>>,
    entries: OnceCell<Vec<Entry>>,
    values: OnceCell<Vec<Json>>,
    prefixes: OnceCell<Vec<u64>>,
    likenesses: OnceCell<BTreeMap<u64, usize>>,
}

fn cached<T>(cell: &OnceCell<T>, read: impl FnOnce() -> Result<T, Crashed>) -> Result<&T, Crashed> {
    cell.get().map_or_else(|| read().map(|value| cell.get_or_init(|| value)), Ok)
}

impl<'a> Elements<'a> {
    /// A `node` without objects stands for an empty list or text.
    pub(super) fn read(version: &'a Version<'a>, node: &Node) -> Result<Self, Crashed> {
        Ok(Self {
            version,
            insertions: if node.objects().is_empty() {
                Vec::new()
            } else {
                version.insertions(node.objects())?
            },
            node: node.clone(),
            by_op: OnceCell::new(),
            by_edit: OnceCell::new(),
            entries: OnceCell::new(),
            values: OnceCell::new(),
            prefixes: OnceCell::new(),
            likenesses: OnceCell::new(),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.insertions.len()
    }

    pub(super) fn is_text(&self) -> bool {
        matches!(self.node, Node::Text(_))
    }

    pub(super) fn position(&self, insertion: OpRef) -> Option<usize> {
        self.by_op.get_or_init(|| self.ops().collect()).get(&insertion).copied()
    }

    fn ops(&self) -> impl Iterator<Item = (OpRef, usize)> {
        self.insertions.iter().zip(0..).flat_map(|(ops, at)| ops.iter().map(move |op| (*op, at)))
    }

    /// The elements that an edit inserted, in order.
    fn of_edit(&self, id: EditId) -> &[(EditId, usize)] {
        let all = self.by_edit.get_or_init(|| {
            let mut all = Vec::from_iter(self.ops().map(|(op, at)| (self.version.scope.edit_id(op), at)));
            all.sort_unstable();
            all.dedup();
            all
        });
        &all[all.partition_point(|(other, _)| *other < id)..all.partition_point(|(other, _)| *other <= id)]
    }

    /// The elements of a list.
    pub(super) fn entries(&self) -> Result<&Vec<Entry>, Crashed> {
        cached(&self.entries, || self.version.elements(self.node.objects()))
    }

    /// The operation that gave an element its value.
    pub(super) fn writer(&self, position: usize) -> Result<OpRef, Crashed> {
        let id = if self.is_text() { None } else { Some(&self.entries()?[position].id) };
        Ok(id.and_then(|id| self.version.scope.op(id)).unwrap_or(self.insertions[position][0]))
    }

    /// The elements of a list, or the code points of a text.
    pub(super) fn values(&self) -> Result<&Vec<Json>, Crashed> {
        cached(&self.values, || match &self.node {
            Node::Text(texts) => {
                Ok(self.version.text(texts)?.chars().map(|c| Json::Unsigned(c.into())).collect())
            }
            _ => self.entries()?.iter().map(|entry| self.version.json(&entry.node)).collect(),
        })
    }

    /// Some of the elements, as a list or a text.
    pub(super) fn slice(&self, range: Range<usize>) -> Result<Json, Crashed> {
        let character =
            |code: &Json| if let Json::Unsigned(code) = code { char::from_u32(*code as u32) } else { None };
        Ok(match range.len() {
            _ if self.is_text() => Json::Text(self.values()?[range].iter().filter_map(character).collect()),
            0 => Json::List(Vec::new()),
            // An append needs only the last element, so the other values stay unread.
            1 if range.end == self.len() => {
                let last = self.version.element(self.node.objects(), range.start)?;
                Json::List(last.iter().map(|entry| self.version.json(&entry.node)).collect::<Result<_, _>>()?)
            }
            _ => Json::List(self.values()?[range].to_vec()),
        })
    }

    fn line_end(&self, from: usize) -> Result<Option<usize>, Crashed> {
        Ok(self.values()?[from..].iter().position(|code| *code == NEWLINE).map(|offset| from + offset))
    }

    /// If replacing a range of a text changes only part of a line, returns a digest of the lines that it touches.
    pub(super) fn partial_lines(&self, range: Range<usize>, inserted: &str) -> Result<Option<u64>, Crashed> {
        let codes = self.values()?;
        let start = codes[..range.start].iter().rposition(|code| *code == NEWLINE).map_or(0, |at| at + 1);
        let ends_lines = codes[..range.end].last().is_none_or(|code| *code == NEWLINE)
            && (inserted.is_empty() || inserted.ends_with('\n'));
        let end = if ends_lines { range.end } else { self.line_end(range.end)?.unwrap_or(codes.len()) };
        ((start..end) != range).then(|| Ok(value_digest(&self.slice(start..end)?))).transpose()
    }

    /// Returns true if a range of a text has a newline, but is not whole lines with the newlines before or after them.
    pub(super) fn has_newline_without_its_line(&self, range: Range<usize>) -> Result<bool, Crashed> {
        let codes = self.values()?;
        let starts_line = |at: usize| codes[..at].last().is_none_or(|code| *code == NEWLINE);
        let ends_line = |at: usize| codes.get(at).is_none_or(|code| *code == NEWLINE);
        let is_whole = match starts_line(range.end) {
            true => starts_line(range.start),
            false => ends_line(range.end) && (starts_line(range.start) || ends_line(range.start)),
        };
        Ok(!is_whole && codes[range].contains(&NEWLINE))
    }

    /// Returns true if the line that starts here has newer content than its newline, and so was not inserted as it is.
    pub(super) fn is_rewritten_line(&self, start: usize) -> Result<bool, Crashed> {
        let change = |at: usize| self.version.scope.change(self.insertions[at][0]);
        Ok(self.line_end(start)?.is_some_and(|end| change(end) != change(start)))
    }

    /// A digest of the first `count` values; `None` if there are fewer.
    fn prefix(&self, count: usize) -> Result<Option<u64>, Crashed> {
        let prefixes = cached(&self.prefixes, || {
            let mut all = vec![0];
            self.values()?
                .iter()
                .for_each(|value| all.push(digest::fold(all[all.len() - 1], digest::of_json(value))));
            Ok(all)
        })?;
        Ok(prefixes.get(count).map(|digest| value_digest(&Json::Unsigned(*digest))))
    }

    /// Counts the elements that are the same record as one of `values`, or for a declarative write equal to one.
    pub(super) fn count_similar(&self, values: &[Json], intent: Intent) -> Result<usize, Crashed> {
        let likeness = |value: &Json| record::name(value).unwrap_or_else(|| digest::of_json(value));
        let compared = values.iter().filter(|value| intent == Intent::Set || record::name(value).is_some());
        let counts = cached(&self.likenesses, || {
            let mut counts = BTreeMap::new();
            self.values()?.iter().for_each(|value| *counts.entry(likeness(value)).or_default() += 1);
            Ok(counts)
        })?;
        Ok(BTreeSet::from_iter(compared.map(likeness)).iter().filter_map(|key| counts.get(key)).sum())
    }

    /// Names a range of elements.
    pub(super) fn spans(&self, range: Range<usize>, matching: Matching<'_>) -> Result<Vec<Span>, Crashed> {
        let scope = self.version.scope;
        let index = self.version.scope.index;
        let continues = |one: &usize, next: &usize| {
            let [one, next] = [one, next].map(|at| self.insertions[*at][0]);
            matches!(matching, Matching::Values)
                || (scope.change(one) == scope.change(next) && index.id(one).0 + 1 == index.id(next).0)
        };
        let positions = Vec::from_iter(range);
        let runs = positions.chunk_by(continues).flat_map(|run| run.chunks(u16::MAX.into()));
        runs.map(|run| self.span(run[0], run.len() as u16, matching)).collect()
    }

    pub(super) fn span(&self, position: usize, length: u16, matching: Matching<'_>) -> Result<Span, Crashed> {
        let scope = self.version.scope;
        let op = self.insertions[position][0];
        let name = if matches!(matching, Matching::Values) {
            Name::Values(self.prefix(position + usize::from(length))?.unwrap_or_default())
        } else if matching.is_rewritten(scope, scope.change(op)) {
            let id = scope.edit_id(op);
            let siblings = self.of_edit(scope.edit_id(op));
            Name::Edit { id, rank: siblings.partition_point(|(_, at)| *at < position), count: siblings.len() }
        } else {
            let (counter, actor) = scope.index.id(op);
            Name::Operation(counter, actor)
        };
        Ok(Span { position, length, name })
    }

    /// The present position of each element of a span.
    pub(super) fn find(&self, span: &Span) -> Result<Vec<Option<usize>>, Crashed> {
        let index = self.version.scope.index;
        let offsets = 0..usize::from(span.length);
        Ok(match span.name {
            Name::Operation(counter, actor) => offsets
                .map(|offset| self.position(index.op_by_id((counter + offset as u64, actor))?))
                .collect(),
            Name::Edit { id, rank, count } => {
                // A rank identifies an element only while the edit has as many visible elements as when it was named.
                let siblings = Some(self.of_edit(id)).filter(|siblings| siblings.len() == count);
                offsets.map(|offset| Some(siblings?.get(rank + offset)?.1)).collect()
            }
            Name::Values(digest) => {
                let is_same = self.prefix(span.position + offsets.len())? == Some(digest);
                offsets.map(|offset| is_same.then_some(span.position + offset)).collect()
            }
        })
    }

    pub(super) fn find_first(&self, span: &Span) -> Result<Option<usize>, Crashed> {
        Ok(self.find(span)?.first().copied().flatten())
    }

    /// Treats the elements that undos have put back as the ones that they were in an `earlier` version.
    pub(super) fn recognise_restored(
        &mut self,
        earlier: &Elements<'_>,
        is_restored: impl Fn(ChangeRef) -> bool,
    ) -> Result<(), Crashed> {
        #[derive(PartialEq)]
        enum Identity {
            Position(usize),
            Value(u64),
        }
        let now = |ops: &Vec<OpRef>| ops.iter().find_map(|op| self.position(*op));
        let mut kept = Vec::from_iter(earlier.insertions.iter().map(now));
        if kept.iter().all(Option::is_some) {
            return Ok(());
        }
        let [old_keys, keys] = record::keys([earlier.values()?, self.values()?]);
        let removals = Removals::after(earlier.version.scope);
        let mut by_remover = BTreeMap::<_, Vec<usize>>::new();
        for from in (0..kept.len()).filter(|from| kept[*from].is_none()) {
            by_remover.entry(removals.of(&earlier.insertions[from])).or_default().push(from);
        }
        // A restored element is a new insertion. It is matched through the undos of the edits that removed the old one,
        // if they put back the same records in the same order.
        for (removers, removed) in by_remover {
            let restorers = removals.restorers(removers);
            let restored =
                BTreeSet::from_iter(restorers.iter().flat_map(|id| self.of_edit(*id)).map(|(_, at)| *at));
            if removed.iter().map(|from| old_keys[*from]).eq(restored.iter().map(|to| keys[*to])) {
                for (from, to) in removed.into_iter().zip(restored) {
                    self.insertions[to].extend(&earlier.insertions[from]);
                    kept[from] = Some(to);
                }
            }
        }
        // Only values identify those that returned among others, as when a whole list is restored.
        let old =
            kept.iter().zip(old_keys).map(|(at, key)| at.map_or(Identity::Value(key), Identity::Position));
        let new = keys.into_iter().enumerate().map(|(at, key)| {
            let ops = &self.insertions[at];
            let is_new = ops.iter().all(|op| is_restored(self.version.scope.change(*op)));
            if is_new { Identity::Value(key) } else { Identity::Position(at) }
        });
        for (from, to) in diff::matches(&Vec::from_iter(old), &Vec::from_iter(new)) {
            self.insertions[to].extend(earlier.insertions[from].iter().filter(|_| kept[from].is_none()));
        }
        self.by_op.take();
        self.by_edit.take();
        Ok(())
    }
}
