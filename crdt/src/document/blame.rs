//! Blame: the change and actor that wrote each value, and the concurrent values that it hides.
//!
//! Values are returned in document order, in pages of bounded size and work. The result depends only on the heads being
//! read. A counter or list is attributed to its creator. A text is attributed to its last editor, and each span of it
//! to its author. Author identities and timestamps are not reported here; they come from the changes.

use automerge::AutomergeError;

use super::Document;
use super::conflicts::{ConflictValue, attributed_to_change, hidden, value};
use super::json::Json;
use super::pointer::Pointer;
use super::read::{Entry, Node, ReadError, View};
use crate::base::id::{Actor, ChangeHash};

/// A span of a text that one change inserted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextPart {
    /// The inserted characters.
    pub text: String,
    /// The actor that inserted it.
    pub actor: Actor,
    /// The change that inserted it.
    pub change: ChangeHash,
}

/// Blame entry for a scalar, a text, or a container that is empty or has a conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blamed {
    /// Location of the value.
    pub pointer: Pointer,
    /// The visible value; `value` is always present.
    pub shown: ConflictValue,
    /// Concurrent values that lost to the visible one.
    pub hidden: Vec<ConflictValue>,
    /// The spans of a text written by several changes; otherwise empty.
    pub parts: Vec<TextPart>,
}

/// One page of blame entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlamePage {
    /// The entries, in document order.
    pub values: Vec<Blamed>,
    /// Number of entries to skip to get the next page; `None` on the last page.
    pub next: Option<usize>,
}

/// Pagination parameters for blame.
#[derive(Debug, Clone, Copy)]
pub struct BlameRange {
    /// Number of entries to skip.
    pub skip: usize,
    /// Maximum number of entries in the page.
    pub limit: usize,
    /// Size limit in bytes. The page ends once its values and pointers reach this size.
    pub weight: usize,
}

impl Document {
    /// Returns the authors of the values at and below `pointer`, as of the heads `at` or else the current ones.
    ///
    /// # Errors
    /// [`ReadError`] if the heads are unknown or there is no value at `pointer`.
    pub fn blame(
        &self,
        pointer: &Pointer,
        at: Option<&[ChangeHash]>,
        range: BlameRange,
    ) -> Result<BlamePage, ReadError> {
        let found = self.with_view(at, |view| {
            let Some(entry) = view.find(pointer.steps())? else { return Ok(None) };
            let place = pointer.clone();
            let page = BlamePage::default();
            let mut walk = Walk { view, range, place, entries_passed: 0, weight: 0, page };
            if pointer.is_root() {
                walk.visit_children(&entry.node)?;
            } else {
                walk.visit(&entry)?;
            }
            Ok(Some(walk.page))
        })?;
        found.ok_or_else(|| ReadError::NotFound(pointer.clone()))
    }
}

type WalkResult = Result<(), AutomergeError>;

struct Walk<'a> {
    view: &'a View<'a, automerge::Automerge>,
    range: BlameRange,
    place: Pointer,
    entries_passed: usize,
    weight: usize,
    page: BlamePage,
}

impl Walk<'_> {
    fn is_page_full(&self) -> bool {
        self.page.next.is_some()
    }

    /// Visits the children of `node`. Recursion is bounded by the validator's depth limit.
    fn visit_children(&mut self, node: &Node) -> WalkResult {
        match node {
            Node::Scalar(_) | Node::Text(_) => {}
            Node::Map(maps) => {
                for (key, entry) in self.view.members(maps)? {
                    if self.is_page_full() {
                        break;
                    }
                    self.visit_child(key, &entry)?;
                }
            }
            Node::List(list) => {
                for (position, entry) in self.view.elements(list)?.into_iter().enumerate() {
                    if self.is_page_full() {
                        break;
                    }
                    self.visit_child(position.to_string(), &entry)?;
                }
            }
        }
        Ok(())
    }

    fn visit_child(&mut self, step: String, entry: &Entry) -> WalkResult {
        self.place.push_step(step);
        self.visit(entry)?;
        self.place.pop_step();
        Ok(())
    }

    fn visit(&mut self, entry: &Entry) -> WalkResult {
        // A map or list gets an entry of its own only if it is empty or has a conflict. Concurrent maps that merge into
        // one are not a conflict, and are reported field by field.
        let hidden = hidden(self.view, entry)?;
        let contested = !hidden.is_empty();
        let whole = match &entry.node {
            Node::Scalar(_) | Node::Text(_) => true,
            Node::Map(maps) => contested || self.view.members(maps)?.is_empty(),
            Node::List(list) => contested || self.view.length(list)? == 0,
        };
        if whole && self.advance_page() {
            let blamed = self.blamed(entry, hidden)?;
            self.page.values.extend(blamed);
        }
        if self.is_page_full() { Ok(()) } else { self.visit_children(&entry.node) }
    }

    /// Returns true if the next value belongs on the page. Ends the page once it is full.
    fn advance_page(&mut self) -> bool {
        if self.entries_passed < self.range.skip {
            self.entries_passed += 1;
            return false;
        }
        let full = self.page.values.len() >= self.range.limit || self.weight >= self.range.weight;
        if full && !self.page.values.is_empty() {
            self.page.next = Some(self.entries_passed);
            return false;
        }
        self.entries_passed += 1;
        true
    }

    fn blamed(
        &mut self,
        entry: &Entry,
        hidden: Vec<ConflictValue>,
    ) -> Result<Option<Blamed>, AutomergeError> {
        let scope = self.view.scope;
        let Some(mut shown) = value(scope, self.view.json(&entry.node)?, &entry.id) else { return Ok(None) };
        if let Node::Text(texts) = &entry.node {
            let edits = texts.iter().filter_map(|id| scope.op(id)).flat_map(|maker| scope.last_edits(maker));
            if let Some(last) = edits.max_by_key(|edit| scope.index.rank(*edit)) {
                shown = attributed_to_change(scope, shown.value, last, shown.op);
            }
        }
        let weight = |value: &ConflictValue| value.value.as_ref().map_or(0, Json::estimated_size);
        self.weight += self.place.bytes() + weight(&shown) + hidden.iter().map(weight).sum::<usize>();
        let parts = match &entry.node {
            Node::Text(text) => self.parts(text)?,
            _ => Vec::new(),
        };
        Ok(Some(Blamed { pointer: self.place.clone(), shown, hidden, parts }))
    }

    /// Splits a text into spans by change. Empty if one change wrote all of it.
    fn parts(&self, text: &[automerge::ObjId]) -> Result<Vec<TextPart>, AutomergeError> {
        let characters = self.view.text(text)?;
        let mut parts: Vec<TextPart> = Vec::new();
        let scope = self.view.scope;
        for (character, ops) in characters.chars().zip(self.view.insertions(text)?) {
            let Some(op) = ops.first() else { continue };
            let ConflictValue { actor, change, .. } = attributed_to_change(scope, None, scope.change(*op), 0);
            match parts.last_mut() {
                Some(last) if last.change == change => last.text.push(character),
                _ => parts.push(TextPart { text: character.to_string(), actor, change }),
            }
        }
        Ok(if parts.len() > 1 { parts } else { Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Edit};

    const ALL: BlameRange = BlameRange { skip: 0, limit: 1_000, weight: 1 << 20 };

    fn edit(document: &mut Document, actor: u8, edit: &Edit) -> (ChangeHash, Vec<u8>) {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: 0, message: None };
        let change = document.edit(commit, edit).expect("fits").changes.remove(0);
        (change.chunk.hash, change.bytes)
    }

    fn put(text: &str) -> Edit {
        Edit::Put { value: Json::parse(text).expect("JSON"), base: None }
    }

    fn set(pointer: &str, value: Json) -> Edit {
        Edit::Set { pointer: pointer.parse().expect("a pointer"), value }
    }

    fn summary(page: &BlamePage) -> Vec<String> {
        let line = |blamed: &Blamed| {
            let by = |value: &ConflictValue| {
                let text = value.value.as_ref().map_or("-".to_owned(), Json::to_text);
                format!("{text} by {}", value.actor.0[0])
            };
            let hidden: Vec<_> = blamed.hidden.iter().map(by).collect();
            format!("{} {} {}", blamed.pointer, by(&blamed.shown), hidden.join(";")).trim_end().to_owned()
        };
        page.values.iter().map(line).collect()
    }

    #[test]
    fn every_value_names_who_wrote_it_last() {
        let mut document = Document::new();
        let (first, bytes) = edit(&mut document, 1, &put(r#"{"a": 1, "l": [1, 2], "m": {}, "n": {"x": 1}}"#));
        let mut other = Document::new();
        assert!(other.apply(&[&bytes]).is_empty());
        let (second, _) = edit(&mut other, 2, &set("/l/1", Json::Integer(9)));
        let page = other.blame(&Pointer::root(), None, ALL).expect("sound");
        assert_eq!(summary(&page), ["/a 1 by 1", "/l/0 1 by 1", "/l/1 9 by 2", "/m {} by 1", "/n/x 1 by 1"]);
        assert_eq!((page.values[0].shown.change, page.values[2].shown.change), (first, second));
        let then = other.blame(&"/l".parse().expect("a pointer"), Some(&[first]), ALL).expect("known");
        assert_eq!(summary(&then), ["/l/0 1 by 1", "/l/1 2 by 1"]);
        let absent = other.blame(&"/no".parse().expect("a pointer"), None, ALL);
        assert!(matches!(absent, Err(ReadError::NotFound(_))));
    }

    #[test]
    fn losing_values_are_listed_with_the_visible_one() {
        let mut here = Document::new();
        let (_, bytes) = edit(&mut here, 1, &put(r#"{"a": 1}"#));
        let mut there = Document::new();
        assert!(there.apply(&[&bytes]).is_empty());
        edit(&mut here, 1, &set("/a", Json::Integer(2)));
        let (_, bytes) = edit(&mut there, 2, &set("/a", Json::Integer(3)));
        assert!(here.apply(&[&bytes]).is_empty());
        let page = here.blame(&Pointer::root(), None, ALL).expect("sound");
        assert_eq!(summary(&page), ["/a 3 by 2 2 by 1"]);
    }

    #[test]
    fn pages_follow_each_other_without_gap_or_repeat() {
        let mut document = Document::new();
        let items: Vec<_> = (0..25).map(|n| format!("[{n}, {{\"k\": {n}}}]")).collect();
        edit(&mut document, 1, &put(&format!(r#"{{"l": [{}]}}"#, items.join(","))));
        let whole = document.blame(&Pointer::root(), None, ALL).expect("sound");
        assert_eq!((whole.values.len(), whole.next), (50, None));
        let mut gathered = Vec::new();
        let mut skip = Some(0);
        while let Some(from) = skip {
            let range = BlameRange { skip: from, limit: 7, weight: 1 << 20 };
            let page = document.blame(&Pointer::root(), None, range).expect("sound");
            assert!(page.values.len() <= 7);
            gathered.extend(page.values);
            skip = page.next;
        }
        assert_eq!(gathered, whole.values);
        let light = BlameRange { skip: 0, limit: 1_000, weight: 1 };
        let page = document.blame(&Pointer::root(), None, light).expect("sound");
        assert_eq!((page.values.len(), page.next), (1, Some(1)));
    }

    #[test]
    fn paging_through_merged_maps_repeats_nothing() {
        let (mut here, mut there) = (Document::new(), Document::new());
        let map = |text| set("/m", Json::parse(text).expect("JSON"));
        edit(&mut here, 1, &map(r#"{"a": 1}"#));
        let (_, bytes) = edit(&mut there, 2, &map(r#"{"b": 2}"#));
        assert!(here.apply(&[&bytes]).is_empty());
        let page = |skip| here.blame(&Pointer::root(), None, BlameRange { skip, ..ALL }).expect("sound");
        assert_eq!(summary(&page(0)), ["/m/a 1 by 1", "/m/b 2 by 2"]);
        assert_eq!(summary(&page(1)), ["/m/b 2 by 2"]);
    }

    #[test]
    fn long_names_count_with_each_value_below_them() {
        let mut document = Document::new();
        edit(&mut document, 1, &put(&format!(r#"{{"{}": [1, 2, 3, 4, 5]}}"#, "x".repeat(1_000))));
        let range = BlameRange { weight: 2_000, ..ALL };
        let page = document.blame(&Pointer::root(), None, range).expect("sound");
        assert_eq!((page.values.len(), page.next), (2, Some(2)));
    }

    #[test]
    fn a_text_names_the_author_of_each_span() {
        let mut here = Document::new();
        let (_, bytes) = edit(&mut here, 1, &put(r#"{"t": {"$text": "good day"}}"#));
        let mut there = Document::new();
        assert!(there.apply(&[&bytes]).is_empty());
        let pointer: Pointer = "/t".parse().expect("a pointer");
        edit(
            &mut there,
            2,
            &Edit::Splice { pointer: pointer.clone(), at: 4, delete: 0, insert: " old".into() },
        );
        let page = there.blame(&pointer, None, ALL).expect("sound");
        let parts: Vec<_> =
            page.values[0].parts.iter().map(|part| (part.text.as_str(), part.actor.0[0])).collect();
        assert_eq!(parts, [("good", 1), (" old", 2), (" day", 1)]);
        assert_eq!(page.values[0].shown.actor.0[0], 2, "the text names its last editor");
        let (cut, _) = edit(
            &mut there,
            3,
            &Edit::Splice { pointer: pointer.clone(), at: 0, delete: 1, insert: String::new() },
        );
        assert_eq!(there.blame(&pointer, None, ALL).expect("sound").values[0].shown.change, cut);
        assert_eq!(here.blame(&pointer, None, ALL).expect("sound").values[0].parts, []);
    }
}
