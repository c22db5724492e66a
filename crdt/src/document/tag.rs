//! Merge tags in change messages. A tag records the author's intent, which the operations alone cannot express.
//!
//! A tag is the last line of the message: an intent, then any number of settlements, separated by spaces. The *intent*
//! says how the change merges with equal concurrent ones. A declarative write counts once beside an equal one, while an
//! *explicit* operation, such as a splice, always counts.
//!
//! A *settlement* records that a user resolved, or settled, a conflict. For example, `~set d12@0a1b2c3d` marks a
//! declarative write that also discards the hidden value written by operation 12 of actor `0a1b2c3d`. `annotation` adds
//! other words. Unknown words are ignored.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use super::{Annotation, DELETION_MESSAGE, Edit, Stamp, annotation};
use crate::base::id::Actor;
use crate::base::limits::CHANGE_MESSAGE_BYTES_MAX;
use crate::base::planted::is_planted;
use crate::history::chunk::{NUMBERED_DELETION, Serial};

const WHOLE_LINES: &str = "l";
const GUESSES: &str = "g";

/// Rule for merging a change's operations with equal concurrent ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub(super) enum Intent {
    /// Every operation counts. Changes without a tag are read this way.
    #[n(0)]
    #[default]
    Explicit,
    /// The change is declarative: it states the wanted value, as `put` does. Equal concurrent writes count once.
    #[n(1)]
    Set,
    /// Like `Set`, but every element added to an existing list counts.
    #[n(2)]
    Add,
    /// Like `Explicit`, and a counter that the change creates counts as an increment.
    #[n(3)]
    Increment,
}

impl Intent {
    const ALL: [Self; 4] = [Self::Explicit, Self::Set, Self::Add, Self::Increment];

    /// The intent of an edit, given whether it created a counter.
    pub(super) fn of(edit: &Edit, created: bool) -> Self {
        match edit {
            Edit::Increment { .. } if created => Self::Increment,
            Edit::Increment { .. } | Edit::Unset { .. } | Edit::Splice { .. } | Edit::Remove => {
                Self::Explicit
            }
            Edit::Insert { .. } => Self::Add,
            Edit::Put { .. }
            | Edit::Set { .. }
            | Edit::Merge { .. }
            | Edit::Patch(_)
            | Edit::Resolve { .. }
            | Edit::Revert { .. } => Self::Set,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Explicit => "~op",
            Self::Set => "~set",
            Self::Add => "~add",
            Self::Increment => "~inc",
        }
    }
}

/// Subjects a change to the merge rules of release 0.6.0, and says what it does. Changes without one read as before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub(super) enum Mark {
    /// It rewrites whole lines, and is none of the others.
    #[n(0)]
    Lines,
    /// It undoes changes.
    #[n(1)]
    Undo,
    /// It writes every field again, after an undo of the document's deletion.
    #[n(2)]
    Restore,
    /// It resolves a list or text as it is shown.
    #[n(3)]
    Keep,
    /// It resolves a list or text with another value.
    #[n(4)]
    Choose,
}

impl Mark {
    const ALL: [Self; 5] = [Self::Lines, Self::Undo, Self::Restore, Self::Keep, Self::Choose];

    fn word(self) -> &'static str {
        match self {
            Self::Lines => "v",
            Self::Undo => "vu",
            Self::Restore => "vr",
            Self::Keep => "vk",
            Self::Choose => "vc",
        }
    }
}

/// Identifies an operation by its counter and the first four bytes of its actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
pub(super) struct ShortId {
    #[n(0)]
    counter: u64,
    #[n(1)]
    actor: u32,
}

impl ShortId {
    pub(super) fn new((counter, actor): (u64, Actor)) -> Self {
        let [a, b, c, d, ..] = actor.0;
        Self { counter, actor: u32::from_be_bytes([a, b, c, d]) }
    }

    /// The counter, and the actors that the ID can name.
    pub(super) fn parts(self) -> (u64, RangeInclusive<Actor>) {
        let actor =
            |rest| Actor(std::array::from_fn(|at| self.actor.to_be_bytes().get(at).copied().unwrap_or(rest)));
        (self.counter, actor(0)..=actor(u8::MAX))
    }

    fn parse(text: &str) -> Option<Self> {
        let (counter, actor) = text.split_once('@')?;
        Some(Self { counter: counter.parse().ok()?, actor: u32::from_str_radix(actor, 16).ok()? })
    }
}

/// A conflict resolution. It covers only the causal past of the change that carries it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
pub(super) enum Settlement {
    /// Keep the document, although it was deleted concurrently with an edit.
    #[n(0)]
    Document,
    /// Keep the list or text as it is shown, or else the map whose only field this operation removed.
    #[n(1)]
    Sequence(#[n(0)] ShortId),
    /// Discard the hidden value and the edits in it.
    #[n(2)]
    Discard(#[n(0)] ShortId),
}

impl Settlement {
    /// The settlements that mark an operation as dead (see `merge::dead`). No other change has both for one operation.
    pub(super) fn mark(id: ShortId) -> [Self; 2] {
        [Self::Sequence(id), Self::Discard(id)]
    }

    /// The operations that a change's settlements mark as dead.
    pub(super) fn marked(all: &BTreeSet<Self>) -> impl Iterator<Item = ShortId> {
        all.iter().filter_map(|settlement| match settlement {
            Self::Sequence(id) if all.contains(&Self::Discard(*id)) => Some(*id),
            _ => None,
        })
    }

    fn parse(word: &str) -> Option<Self> {
        match word.split_at_checked(1)? {
            ("k", "") => Some(Self::Document),
            ("k", id) => ShortId::parse(id).map(Self::Sequence),
            ("d", id) => ShortId::parse(id).map(Self::Discard),
            _ => None,
        }
    }
}

impl fmt::Display for Settlement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Document => write!(f, "k"),
            Self::Sequence(id) => write!(f, "k{}@{:08x}", id.counter, id.actor),
            Self::Discard(id) => write!(f, "d{}@{:08x}", id.counter, id.actor),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Tag {
    pub(super) intent: Intent,
    /// True if the change rewrites whole lines of a text, so that rival lines are hidden (see `merge::disputes`).
    pub(super) whole_lines: bool,
    /// True if a stamped change guessed the identity of unnamed list elements (see `merge::guesses`).
    pub(super) guesses: bool,
    pub(super) mark: Option<Mark>,
    /// Written by the change's annotation, or by a `resolve` that keeps a winner. See `merge::priorities`.
    pub(super) priority: Option<u64>,
    /// Only read here. It is written as part of the annotation, which always fits.
    pub(super) stamp: Option<Stamp>,
    pub(super) settlements: BTreeSet<Settlement>,
}

impl Tag {
    pub(super) fn parse(message: Option<&str>) -> Self {
        let mut words =
            message.and_then(|message| message.lines().next_back()).unwrap_or_default().split(' ');
        let first = words.next().filter(|_| !is_planted("ignore-merge-tags"));
        match Intent::ALL.into_iter().find(|intent| Some(intent.word()) == first) {
            Some(intent) => Self {
                intent,
                whole_lines: words.clone().any(|word| word == WHOLE_LINES),
                guesses: words.clone().any(|word| word == GUESSES),
                mark: words.clone().find_map(|word| Mark::ALL.into_iter().find(|mark| mark.word() == word)),
                priority: words.clone().find_map(annotation::parse_priority),
                stamp: words.clone().find_map(Stamp::parse),
                settlements: words.filter_map(Settlement::parse).collect(),
            },
            None => Self::default(),
        }
    }

    /// Gives the change its mark, if one applies.
    pub(super) fn choose_mark(&mut self, user_message: Option<&str>) {
        let is_undo = !Annotation::parse(user_message).undone.is_empty();
        self.mark = self.mark.or(is_undo.then_some(Mark::Undo)).or(self.whole_lines.then_some(Mark::Lines));
    }

    /// Builds the message of an edit's change. An annotation always gets the tag. Any other `user_message` gets it only
    /// if it has settlements. Settlements that do not fit are left out, so their conflicts stay open.
    pub(super) fn message(&self, user_message: Option<&str>, edit: &Edit) -> Option<String> {
        if matches!(edit, Edit::Remove) {
            let numbered = Serial::of(user_message).map(|serial| format!("{NUMBERED_DELETION}{serial}"));
            return Some(numbered.unwrap_or_else(|| DELETION_MESSAGE.to_owned()));
        }
        let annotated = annotation::with_intent(user_message, self.intent.word());
        let is_needless = annotated.is_none()
            && self.settlements.is_empty()
            && self.priority.is_none()
            && (user_message.is_some() || self.intent == Intent::Explicit);
        let mut message = annotated.unwrap_or_else(|| {
            user_message.map_or_else(String::new, |user_message| format!("{user_message}\n"))
                + self.intent.word()
        });
        if is_needless || message.len() > CHANGE_MESSAGE_BYTES_MAX {
            return user_message.filter(|user_message| !user_message.is_empty()).map(str::to_owned);
        }
        let marks = self.whole_lines.then_some(WHOLE_LINES).into_iter().chain(self.mark.map(Mark::word));
        for word in marks
            .chain(self.guesses.then_some(GUESSES))
            .map(|word| format!(" {word}"))
            .chain(self.priority.map(|priority| format!(" w{priority}")))
            .chain(self.settlements.iter().map(|settlement| format!(" {settlement}")))
        {
            if message.len() + word.len() <= CHANGE_MESSAGE_BYTES_MAX {
                message.push_str(&word);
            }
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EDIT: Edit = Edit::Revert { to: Vec::new() };

    #[test]
    fn the_stored_spelling_is_fixed() {
        let id = ShortId::new((12, Actor([10; 16])));
        let settlements = [Settlement::Document, Settlement::Sequence(id), Settlement::Discard(id)].into();
        let tag = Tag { intent: Intent::Set, whole_lines: true, settlements, ..Tag::default() };
        let text = "~set l k k12@0a0a0a0a d12@0a0a0a0a";
        assert_eq!(tag.message(None, &EDIT).as_deref(), Some(text));
        assert_eq!(Tag::parse(Some(&format!("why\n{text} é x1@2 d@"))), tag);
        assert_eq!(Intent::ALL.map(Intent::word), ["~op", "~set", "~add", "~inc"]);
        for untagged in ["", "delete", "set k", "~settle k"] {
            assert_eq!(Tag::parse(Some(untagged)), Tag::default(), "{untagged}");
        }
    }

    #[test]
    fn settlements_that_do_not_fit_are_left_out() {
        let settlements = (0..500).map(|n| Settlement::Discard(ShortId::new((n, Actor([1; 16]))))).collect();
        let message = Tag { intent: Intent::Set, whole_lines: false, settlements, ..Tag::default() }
            .message(None, &EDIT)
            .expect("a tag");
        assert!((CHANGE_MESSAGE_BYTES_MAX - 20..=CHANGE_MESSAGE_BYTES_MAX).contains(&message.len()));
    }
}
