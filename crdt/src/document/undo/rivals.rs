//! Finds the *rivals* of a change: the concurrent changes to the same field, list or text.
//!
//! Undoing one of two equal writes changes nothing, and undoing one of two different writes shows the other. So an
//! undo leaves out the rivals that are undone already, and names those that keep its value in place.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::document::index::{ChangeRef, Effect, Index, Kind, NONE, OpRef};
use crate::document::merge::Scope;
use crate::document::tag::Intent;

/// Most pairs of concurrent changes that one plan examines. Beyond it, older changes have no rivals.
const EXAMINED_MAX: usize = 16_000_000;

/// The keys from the root to a field, or to the outermost list or text.
type Path = Vec<u32>;

pub(super) struct Rivals<'a> {
    pub(super) scope: Scope<'a>,
    examined: Cell<usize>,
    paths: RefCell<BTreeMap<ChangeRef, Rc<BTreeSet<Path>>>>,
}

impl<'a> Rivals<'a> {
    pub(super) fn new(index: &'a Index) -> Self {
        Self { scope: Scope::new(index, None), examined: Cell::new(0), paths: RefCell::default() }
    }

    /// The rivals that pass a filter, each actor's newest first. Two increments add up, and so are no rivals.
    pub(super) fn of(
        &self,
        change: ChangeRef,
        filter: impl Fn(ChangeRef) -> bool,
    ) -> impl Iterator<Item = ChangeRef> {
        let scope = &self.scope;
        let own = self.paths(change);
        let actors = scope.index.changes_by_actor();
        let concurrent = actors.flat_map(move |changes| {
            let unseen = &changes[changes.partition_point(|other| scope.has_seen(change, *other))..];
            unseen[..unseen.partition_point(|other| !scope.has_seen(*other, change))].iter().rev().copied()
        });
        let examined =
            concurrent.take_while(|_| self.examined.replace(self.examined.get() + 1) < EXAMINED_MAX);
        examined.filter(move |other| {
            !(self.is_increment(change) && self.only_adds(*other))
                && filter(*other)
                && overlap(&own, &self.paths(*other))
        })
    }

    fn is_increment(&self, change: ChangeRef) -> bool {
        let index = self.scope.index;
        !index.node(change).is_empty()
            && index.ops_of(change).all(|op| index.op(op).effect == Effect::Increment)
    }

    /// Returns true for an increment, also one that created its counter in an existing document. Its undo leaves the
    /// concurrent increments in that counter.
    fn only_adds(&self, change: ChangeRef) -> bool {
        let index = self.scope.index;
        self.is_increment(change)
            || (index.node(change).intent == Intent::Increment && !index.starts_afresh(change))
    }

    fn paths(&self, change: ChangeRef) -> Rc<BTreeSet<Path>> {
        let index = self.scope.index;
        let read = || {
            let writes = index.ops_of(change);
            let whole = index.node(change).is_empty() || index.is_deletion(change) || index.creates(change);
            Rc::new(if whole { [Path::new()].into() } else { writes.map(|op| path(index, op)).collect() })
        };
        self.paths.borrow_mut().entry(change).or_insert_with(read).clone()
    }
}

fn path(index: &Index, mut op: OpRef) -> Path {
    let mut path = Path::new();
    while op != NONE {
        let object = index.object(index.op(op).object);
        if object.kind == Kind::Map {
            path.push(index.op(op).key)
        } else {
            path.clear()
        }
        op = object.maker;
    }
    path.reverse();
    path
}

fn overlap(one: &BTreeSet<Path>, other: &BTreeSet<Path>) -> bool {
    let encloses = |outer: &BTreeSet<Path>, inner: &BTreeSet<Path>| {
        inner.iter().any(|path| (0..=path.len()).any(|length| outer.contains(&path[..length])))
    };
    encloses(one, other) || encloses(other, one)
}
