//! Document reads: whole values and paths, at the current or earlier heads.
//!
//! Automerge supplies the live values of a place, and the rules in `merge` decide which are visible. Those rules can
//! show several concurrently created objects as one, so most functions here take a slice of object IDs, winner first.
//! Recursion is bounded by the validator's depth limit.
//!
//! A sequence that may have copies has a layout (see `merge::layout`). Without a layout there is only one object, and
//! automerge's positions are the visible ones.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{ObjId, ObjType, ReadDoc, Value, ValueRef};

use super::check::Fields;
use super::digest;
use super::index::{Kind, OpRef, Place};
use super::json::Json;
use super::merge::{Element, Scope, Spot};
use super::pointer::{Pointer, list_position};
use super::{Document, bridge};
use crate::base::id::ChangeHash;

/// Reason why a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The document has no such change.
    #[error("the document has no change {0}")]
    UnknownHead(ChangeHash),
    /// There is no value at the pointer.
    #[error("nothing at {0}")]
    NotFound(Pointer),
    /// The document must be rebuilt from its changes.
    #[error("internal error: automerge failed and the document must be rebuilt; try again")]
    Damaged,
    /// Automerge panicked or returned inconsistent results. The document is unchanged.
    #[error("internal error: automerge could not read the document")]
    Crash,
}

/// A scalar or a reference to an object. Concurrent objects that merge into one are listed together, winner first.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    Scalar(Json),
    Map(Vec<ObjId>),
    List(Vec<ObjId>),
    Text(Vec<ObjId>),
}

impl Node {
    /// The node for the objects that the operations `makers` created. The objects must merge into one.
    pub(super) fn made_by(scope: &Scope<'_>, makers: &[OpRef]) -> Option<Self> {
        let ids = makers.iter().map(|op| bridge::object_id(scope.index.id(*op))).collect();
        Some(match scope.index.object(scope.index.made(*makers.first()?)?).kind {
            Kind::Map => Self::Map(ids),
            Kind::List => Self::List(ids),
            Kind::Text => Self::Text(ids),
        })
    }

    pub(super) fn objects(&self) -> &[ObjId] {
        match self {
            Self::Scalar(_) => &[],
            Self::Map(ids) | Self::List(ids) | Self::Text(ids) => ids,
        }
    }
}

/// Values with the operations that wrote them, the winner first.
pub(super) type Values = Vec<(Node, ObjId)>;

/// The visible value at a place, and the concurrent values that lost to it.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) node: Node,
    /// The operation that wrote it.
    pub(super) id: ObjId,
    /// The concurrent values that lost, including any that equal the visible one.
    pub(super) rivals: Values,
    /// True if automerge holds no other value at the place.
    pub(super) is_only_value: bool,
}

impl Entry {
    pub(super) fn new(mut values: Values, is_only_value: bool) -> Option<Self> {
        let (node, id) = (!values.is_empty()).then(|| values.remove(0))?;
        Some(Self { node, id, rivals: values, is_only_value })
    }
}

/// Reader for a document or an open transaction, at the current or earlier heads. Unrelated to the `view` module, which
/// selects the changes that make up a document.
pub(super) struct View<'a, R> {
    pub(super) doc: &'a R,
    pub(super) scope: &'a Scope<'a>,
}

pub(super) type Crashed = automerge::AutomergeError;

impl<R: ReadDoc> View<'_, R> {
    /// The same document at other heads.
    pub(super) fn within<'b>(&'b self, scope: &'b Scope<'b>) -> View<'b, R> {
        View { doc: self.doc, scope }
    }

    fn at(&self) -> Option<&[automerge::ChangeHash]> {
        self.scope.heads.as_deref()
    }

    pub(super) fn root(&self) -> Entry {
        let maps = if self.scope.is_deleted { Vec::new() } else { vec![automerge::ROOT] };
        Entry { node: Node::Map(maps), id: automerge::ROOT, rivals: Vec::new(), is_only_value: true }
    }

    /// The visible fields of maps that merge into one.
    pub(super) fn members(&self, maps: &[ObjId]) -> Result<BTreeMap<String, Entry>, Crashed> {
        let merged = self.live_members(maps)?.into_iter().filter_map(|(key, values)| {
            let entry = self.scope.merge(&self.places(maps, &key), values).entry?;
            Some((key, entry))
        });
        Ok(merged.collect())
    }

    /// One visible field of maps that merge into one.
    pub(super) fn member(&self, maps: &[ObjId], key: &str) -> Result<Option<Entry>, Crashed> {
        Ok(self.scope.merge(&self.places(maps, key), self.live_member(maps, key)?).entry)
    }

    /// A field's place in each of the maps.
    pub(super) fn places(&self, maps: &[ObjId], key: &str) -> Vec<Place> {
        let key = self.scope.index.key(key);
        maps.iter().filter_map(|map| self.scope.object(map).zip(key)).collect()
    }

    /// The elements of a list.
    pub(super) fn elements(&self, lists: &[ObjId]) -> Result<Vec<Entry>, Crashed> {
        let live = lists.iter().map(|list| self.live_elements(list)).collect::<Result<Vec<_>, _>>()?;
        let Some(layout) = self.layout(lists)? else {
            return Ok(live.into_iter().flatten().filter_map(|values| self.lone_element(values)).collect());
        };
        let entry = |element: &Element| {
            let values = element.spots.iter().flat_map(|spot| live[spot.copy][spot.position].iter().cloned());
            self.scope.merge(&element.places, values.collect()).entry
        };
        Ok(layout.elements.iter().filter_map(entry).collect())
    }

    /// The elements of a list, each with its places.
    pub(super) fn placed_elements(&self, lists: &[ObjId]) -> Result<Vec<(Vec<Place>, Entry)>, Crashed> {
        let places = |ops: Vec<OpRef>| ops.into_iter().map(|op| self.scope.index.place(op)).collect();
        Ok(self.insertions(lists)?.into_iter().map(places).zip(self.elements(lists)?).collect())
    }

    /// One element of a list.
    pub(super) fn element(&self, lists: &[ObjId], position: usize) -> Result<Option<Entry>, Crashed> {
        if position >= self.length(lists)? {
            return Ok(None);
        }
        let Some(layout) = self.layout(lists)? else {
            return Ok(self.lone_element(self.values(&lists[0], position)?));
        };
        let Element { places, spots } = &layout.elements[position];
        Ok(self.scope.merge(places, self.live_element(lists, spots)?).entry)
    }

    fn lone_element(&self, values: Values) -> Option<Entry> {
        let place = self.scope.op(&values.first()?.1).map(|op| self.scope.index.place(op));
        self.scope.merge(place.as_slice(), values).entry
    }

    pub(super) fn length(&self, sequences: &[ObjId]) -> Result<usize, Crashed> {
        Ok(match (self.layout(sequences)?, self.at()) {
            (Some(layout), _) => layout.elements.len(),
            (None, Some(heads)) => self.doc.length_at(&sequences[0], heads),
            (None, None) => self.doc.length(&sequences[0]),
        })
    }

    /// Returns true if a list has at least `count` elements. Avoids `length`, because automerge looks up one element by
    /// index but counts them one by one.
    pub(super) fn has_at_least(&self, lists: &[ObjId], count: usize) -> Result<bool, Crashed> {
        Ok(match self.layout(lists)? {
            Some(layout) => count <= layout.elements.len(),
            None if count as u64 > crate::base::limits::OP_COUNTER_MAX => false,
            None => count == 0 || !self.values(&lists[0], count - 1)?.is_empty(),
        })
    }

    /// For each element of a list or text, the operations that inserted it and its copies.
    pub(super) fn insertions(&self, sequences: &[ObjId]) -> Result<Vec<Vec<OpRef>>, Crashed> {
        if let Some(layout) = self.layout(sequences)? {
            let keys = |element: &Element| element.places.iter().map(|(_, key)| *key).collect();
            return Ok(layout.elements.iter().map(keys).collect());
        }
        let key = |id| self.scope.op(&id).map(|op| self.scope.index.op(op).key);
        Ok(self.items(&sequences[0]).map(|item| key(item.id()).into_iter().collect()).collect())
    }

    pub(super) fn text(&self, texts: &[ObjId]) -> Result<String, Crashed> {
        let Some(layout) = self.layout(texts)? else { return self.live_text(&texts[0]) };
        let live = texts.iter().map(|text| Ok(self.live_text(text)?.chars().collect()));
        let live: Vec<Vec<char>> = live.collect::<Result<_, Crashed>>()?;
        let spots = layout.elements.iter().filter_map(|element| element.spots.first());
        Ok(spots.map(|spot| live[spot.copy][spot.position]).collect())
    }

    fn live_text(&self, text: &ObjId) -> Result<String, Crashed> {
        match self.at() {
            Some(heads) => self.doc.text_at(text, heads),
            None => self.doc.text(text),
        }
    }

    /// The live fields of the maps in automerge, before the merge rules are applied.
    pub(super) fn live_members(&self, maps: &[ObjId]) -> Result<BTreeMap<String, Values>, Crashed> {
        let mut found: BTreeMap<String, Values> = BTreeMap::new();
        for map in maps {
            let items = match self.at() {
                Some(heads) => self.doc.map_range_at(map, .., heads),
                None => self.doc.map_range(map, ..),
            };
            for item in items {
                let values = found.entry(item.key.to_string()).or_default();
                let id = item.id();
                if item.conflict {
                    values.extend(self.values(map, item.key.as_ref())?);
                } else {
                    values.push((node(item.value, &id), id));
                }
            }
        }
        Ok(found)
    }

    /// Like `live_members`, plus an empty entry for each field that was concurrently edited and removed.
    pub(super) fn live_and_raced_members(&self, maps: &[ObjId]) -> Result<BTreeMap<String, Values>, Crashed> {
        let index = self.scope.index;
        let mut members = self.live_members(maps)?;
        for removed in
            maps.iter().filter_map(|map| self.scope.object(map)).flat_map(|map| index.raced_values_in(map))
        {
            members.entry(index.name(index.op(removed).key).to_owned()).or_default();
        }
        Ok(members)
    }

    pub(super) fn live_member(&self, maps: &[ObjId], key: &str) -> Result<Values, Crashed> {
        Ok(maps.iter().map(|map| self.values(map, key)).collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// The live elements of a list or text in automerge, before the merge rules are applied.
    pub(super) fn live_elements(&self, list: &ObjId) -> Result<Vec<Values>, Crashed> {
        let values = self.items(list).map(|item| {
            let id = item.id();
            if item.conflict { self.values(list, item.index) } else { Ok(vec![(node(item.value, &id), id)]) }
        });
        values.collect()
    }

    pub(super) fn live_element(&self, lists: &[ObjId], spots: &[Spot]) -> Result<Values, Crashed> {
        let values = spots.iter().map(|spot| self.values(&lists[spot.copy], spot.position));
        Ok(values.collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn items(&self, list: &ObjId) -> automerge::iter::ListRange<'_> {
        match self.at() {
            Some(heads) => self.doc.list_range_at(list, .., heads),
            None => self.doc.list_range(list, ..),
        }
    }

    /// Digest of an object as automerge alone shows it. The merge rules call this, so it must not depend on them.
    pub(super) fn unmerged_digest(&self, maker: OpRef) -> Result<u64, Crashed> {
        Node::made_by(self.scope, &[maker]).map_or(Ok(0), |node| Ok(digest::of_json(&self.unmerged(&node)?)))
    }

    fn unmerged(&self, node: &Node) -> Result<Json, Crashed> {
        let winner = |values: Values| values.first().map_or(Ok(Json::Null), |(node, _)| self.unmerged(node));
        Ok(match node {
            Node::Scalar(scalar) => scalar.clone(),
            Node::Text(ids) => Json::Text(self.live_text(&ids[0])?),
            Node::List(ids) => {
                Json::List(self.live_elements(&ids[0])?.into_iter().map(winner).collect::<Result<_, _>>()?)
            }
            Node::Map(ids) => {
                let members =
                    self.live_members(ids)?.into_iter().map(|(key, values)| Ok((key, winner(values)?)));
                Json::Map(members.collect::<Result<_, Crashed>>()?)
            }
        })
    }

    /// Every live value at a key or position of one object.
    pub(super) fn values(
        &self,
        object: &ObjId,
        place: impl Into<automerge::Prop>,
    ) -> Result<Values, Crashed> {
        let values = match self.at() {
            Some(heads) => self.doc.get_all_at(object, place, heads),
            None => self.doc.get_all(object, place),
        }?;
        let nodes = values.into_iter().rev().map(|(value, id)| {
            let node = match &value {
                Value::Object(kind) => object_node(*kind, &id),
                Value::Scalar(scalar) => Node::Scalar(bridge::json_of_value(scalar)),
            };
            (node, id)
        });
        Ok(nodes.collect())
    }

    /// The value of a node, with everything in it.
    pub(super) fn json(&self, node: &Node) -> Result<Json, Crashed> {
        match node {
            Node::Scalar(scalar) => Ok(scalar.clone()),
            Node::Text(text) => self.text(text).map(Json::Text),
            Node::List(list) => {
                let elements = self.elements(list)?;
                elements.iter().map(|entry| self.json(&entry.node)).collect::<Result<_, _>>().map(Json::List)
            }
            Node::Map(maps) => {
                let members = self.members(maps)?;
                let members = members.into_iter().map(|(key, entry)| Ok((key, self.json(&entry.node)?)));
                members.collect::<Result<_, _>>().map(Json::Map)
            }
        }
    }

    fn select(&self, node: &Node, fields: &Fields) -> Result<Json, Crashed> {
        let (Node::Map(maps), Fields::Named(named)) = (node, fields) else { return self.json(node) };
        let mut members = BTreeMap::new();
        for (key, below) in named {
            if let Some(entry) = self.member(maps, key)? {
                members.insert(key.clone(), self.select(&entry.node, below)?);
            }
        }
        Ok(Json::Map(members))
    }

    /// Looks up the entry at a path.
    pub(super) fn find(&self, steps: &[String]) -> Result<Option<Entry>, Crashed> {
        let mut entry = self.root();
        for step in steps {
            match self.child(&entry.node, step)? {
                Some(inner) => entry = inner,
                None => return Ok(None),
            }
        }
        Ok(Some(entry))
    }

    /// Looks up the entry one step below `node`.
    pub(super) fn child(&self, node: &Node, step: &str) -> Result<Option<Entry>, Crashed> {
        match (node, list_position(step)) {
            (Node::Map(maps), _) => self.member(maps, step),
            (Node::List(lists), Some(position)) => self.element(lists, position),
            _ => Ok(None),
        }
    }
}

fn object_node(kind: ObjType, id: &ObjId) -> Node {
    match kind {
        ObjType::Map | ObjType::Table => Node::Map(vec![id.clone()]),
        ObjType::List => Node::List(vec![id.clone()]),
        ObjType::Text => Node::Text(vec![id.clone()]),
    }
}

fn node(value: ValueRef<'_>, id: &ObjId) -> Node {
    match value {
        ValueRef::Object(kind) => object_node(kind, id),
        ValueRef::Scalar(scalar) => Node::Scalar(bridge::json(scalar)),
    }
}

impl Document {
    /// Returns the value at `pointer` (by default the whole document), as of the heads `at` or else the current ones. A
    /// document that is deleted or has no changes reads as an empty object.
    ///
    /// # Errors
    /// [`ReadError`] if the heads are unknown or there is no value at `pointer`.
    pub fn read(&self, pointer: Option<&Pointer>, at: Option<&[ChangeHash]>) -> Result<Json, ReadError> {
        let steps = pointer.map(Pointer::steps).unwrap_or_default();
        let found = self.with_view(at, |view| match view.find(steps)? {
            Some(entry) => view.json(&entry.node).map(Some),
            None => Ok(None),
        })?;
        found.ok_or_else(|| ReadError::NotFound(pointer.cloned().unwrap_or_default()))
    }

    /// The current value, with only these fields.
    pub(crate) fn read_fields(&self, fields: &Fields) -> Result<Json, ReadError> {
        self.with_view(None, |view| view.select(&view.root().node, fields))
    }

    /// Checks that each head is a change of this document. In a trimmed document, the heads must also include the whole
    /// snapshot, because earlier versions cannot be read.
    pub(super) fn check_heads(&self, heads: &[ChangeHash]) -> Result<(), ReadError> {
        let changes = heads.iter().filter_map(|hash| self.index.node_of(hash));
        let is_trimmed = self.index.base().is_some_and(|base| !self.index.clock(changes).includes(&base.end));
        match heads.iter().find(|hash| !self.index.contains(hash)).or(heads.first().filter(|_| is_trimmed)) {
            Some(unknown) => Err(ReadError::UnknownHead(*unknown)),
            None => Ok(()),
        }
    }

    /// Runs `read` with a [`View`] at the heads `at`, or else the current ones. Automerge errors and panics become a
    /// `ReadError`.
    pub(super) fn with_view<T>(
        &self,
        at: Option<&[ChangeHash]>,
        read: impl FnOnce(&View<'_, automerge::Automerge>) -> Result<T, Crashed>,
    ) -> Result<T, ReadError> {
        self.check_heads(at.unwrap_or_default())?;
        if self.damaged {
            return Err(ReadError::Damaged);
        }
        let scope = Scope::new(&self.index, at);
        let view = View { doc: &self.automerge, scope: &scope };
        let outcome = catch_unwind(AssertUnwindSafe(|| read(&view)));
        outcome.ok().and_then(Result::ok).ok_or(ReadError::Crash)
    }
}
