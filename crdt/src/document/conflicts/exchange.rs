//! Builds the alternative value that a conflict report shows for a list or text.
//!
//! The alternative is the visible list or text, with one side's version of the disputed parts exchanged for the visible
//! ones.

use std::collections::{BTreeMap, BTreeSet};

use automerge::ReadDoc;

use crate::document::index::{ChangeRef, OpRef};
use crate::document::json::Json;
use crate::document::merge::{Dispute, FullLayout, Scope, Span};
use crate::document::read::{Crashed, Node, View};

enum Source {
    /// A position in the shown value.
    Shown(usize),
    /// The insertions of an element that only the side's version has.
    Version(Vec<OpRef>),
}

/// Edits of the shown value, by its positions.
pub(super) struct Exchange {
    version: ChangeRef,
    removed: BTreeSet<usize>,
    inserted: BTreeMap<usize, Vec<Source>>,
}

/// The shown elements of a list or text, among all that it has had.
pub(super) struct Shown<'a> {
    layout: &'a FullLayout,
    positions: Vec<usize>,
    /// Empty for a list.
    characters: Vec<char>,
}

impl<'a> Shown<'a> {
    pub(super) fn new(layout: &'a FullLayout, value: &Json) -> Self {
        let positions = (0..layout.elements.len()).filter(|at| layout.elements[*at].1).collect();
        let characters = if let Json::Text(text) = value { text.chars().collect() } else { Vec::new() };
        Self { layout, positions, characters }
    }

    /// Returns true if a writer that had seen both sides of a text has since written the lines of one.
    pub(super) fn has_adopted_side(&self, scope: &Scope<'_>, dispute: &Dispute) -> bool {
        let insertion = |at: &usize| scope.index.op(self.layout.elements[*at].0.places[0].1);
        let spans = dispute.spans.iter().map(|span| (span, &[][..])).collect();
        let shown = self.exchange(dispute.versions[0], spans).removed;
        let shown = || shown.iter().map(|rank| insertion(&self.positions[*rank]));
        let is_shown = |side: usize| {
            let elements = dispute.spans.iter().flat_map(|span| &span.shown[side]);
            elements.map(|at| insertion(at).content).eq(shown().map(|op| op.content))
        };
        !self.characters.is_empty()
            && (0..2).any(is_shown)
            && shown().any(|op| dispute.versions.iter().all(|version| scope.has_seen(op.change, *version)))
    }

    /// The exchange that gives each span the elements that come with it, which are those of `version`.
    pub(super) fn exchange(&self, version: ChangeRef, mut spans: Vec<(&Span, &[usize])>) -> Exchange {
        let rank = |at: usize| self.positions.partition_point(|shown| *shown < at);
        let is_in_line = |at: &usize| self.characters.get(*at).is_some_and(|c| *c != '\n');
        let source = |at: &usize| match &self.layout.elements[*at] {
            (_, true) => Source::Shown(rank(*at)),
            (element, false) => Source::Version(element.places.iter().map(|(_, op)| *op).collect()),
        };
        let mut exchange = Exchange { version, removed: BTreeSet::new(), inserted: BTreeMap::new() };
        // Spans from different disputes may overlap.
        let mut placed = BTreeSet::new();
        spans.sort_by_key(|(span, _)| span.range.start);
        for (span, elements) in spans {
            let range = rank(span.range.start)..rank(span.range.end);
            let sources = elements.iter().filter(|at| placed.insert(**at)).map(source);
            exchange.inserted.entry(range.start).or_default().extend(sources);
            exchange.removed.extend((rank(span.reach.start)..range.start).rev().take_while(is_in_line));
            exchange.removed.extend((range.end..rank(span.reach.end)).take_while(is_in_line));
            exchange.removed.extend(range);
        }
        exchange
    }
}

impl Exchange {
    pub(super) fn apply(
        &self,
        view: &View<'_, impl ReadDoc>,
        node: &Node,
        shown: &Json,
    ) -> Result<Json, Crashed> {
        let scope = view.scope.after(self.version);
        let mut positions = BTreeMap::new();
        let mut version = None;
        if self.inserted.values().flatten().any(|source| matches!(source, Source::Version(_))) {
            let then = view.within(&scope);
            let insertions = then.insertions(node.objects())?.into_iter().zip(0..);
            positions = insertions.flat_map(|(ops, at)| ops.into_iter().map(move |op| (op, at))).collect();
            version = Some(then.json(node)?);
        }
        Ok(match (shown, version.as_ref().unwrap_or(shown)) {
            (Json::List(shown), Json::List(version)) => Json::List(self.mix(shown, version, &positions)),
            (Json::Text(shown), Json::Text(version)) => {
                let [shown, version] = [shown, version].map(|text| Vec::from_iter(text.chars()));
                Json::Text(self.mix(&shown, &version, &positions).into_iter().collect())
            }
            _ => shown.clone(),
        })
    }

    fn mix<T: Clone>(&self, shown: &[T], version: &[T], positions: &BTreeMap<OpRef, usize>) -> Vec<T> {
        let read = |source: &Source| match source {
            Source::Shown(at) => shown.get(*at),
            Source::Version(ops) => version.get(*ops.iter().find_map(|op| positions.get(op))?),
        };
        let elements = (0..=shown.len()).flat_map(|at| {
            let kept = shown.get(at).filter(|_| !self.removed.contains(&at));
            self.inserted.get(&at).into_iter().flatten().filter_map(read).chain(kept)
        });
        elements.cloned().collect()
    }
}
