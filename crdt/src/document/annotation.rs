//! Annotations: metadata in a change's message that says why it was made, for history and undo.
//!
//! They hold the user's message, the unit and the API token's name. An undo also records the changes that it reverses
//! and the locations that it leaves alone.
//!
//! ```text
//! > spring prices
//! ~set c1767225600000 u5f0c9a1b22d7 ttill-4 s/cents z0a1b2c3d4e5f:3-5
//! ```
//!
//! The user's message is a line that starts with `> `. The rest are words of the merge tag (see `tag`), which older
//! releases ignore. A deletion's message is fixed apart from a serial number, so its annotation is in a *carrier*: an
//! empty change directly before it, with the word `rm`. See `docs/internals/decisions/0076-undo.md`.
//!
//! In the example, `~set` is the intent. Then `c` starts the stamp, `u` the unit, `t` the token, `s` the skipped
//! pointer and `z` a range of undone changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use super::{Edit, Pointer, Stamp};
use crate::base::id::Actor;
use crate::base::time::WallTime;
use crate::history::chunk::{ChangeChunk, Serial, Share};

/// These limits leave 80 bytes of a change's message for other words.
const MESSAGE_BYTES_MAX: usize = 400;
const TOKEN_BYTES_MAX: usize = 64;
const UNIT_DIGITS: RangeInclusive<usize> = 12..=32;
pub(super) const UNDONE_RANGES_MAX: usize = 10;
const SKIPPED_BYTES_MAX: usize = 64;

const MESSAGE_PREFIX: &str = "> ";
/// Stands for the intent in a commit message, until the edit has been made.
pub(super) const PENDING_INTENT: &str = "~pending";
const CARRIER_TAG: &str = "~op rm";

/// Why and by whom a change was made. Its author states this; only the author's key is verified.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Annotation {
    message: Option<String>,
    unit: Option<String>,
    token: Option<String>,
    /// True for a set that also writes the values that are already there.
    pub(crate) always: bool,
    /// Orders the values of such a set before concurrent ones: its time in milliseconds if it must win, and otherwise 0.
    priority: Option<u64>,
    stamp: Option<Stamp>,
    /// True for a splice or patch that writes part of a whole value, and so counts once.
    declarative: bool,
    /// For a part of a transaction. It is never read back, so that an edit which is written again has none.
    share: Option<Share>,
    pub(crate) undone: Vec<SeqRange>,
    /// A pointer that encloses the places which the undo left alone.
    pub(crate) skipped: Option<String>,
}

/// An invalid part of an annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnnotationError {
    /// The message is empty, too long or not one line.
    #[error("a message must be one line of 1 to {MESSAGE_BYTES_MAX} bytes, without control characters")]
    Message,
    /// The unit ID is malformed.
    #[error("a unit ID is `u` followed by 12 to 32 lower-case hex digits")]
    Unit,
    /// The token name is malformed.
    #[error("a token name must be 1 to {TOKEN_BYTES_MAX} ASCII characters, without spaces")]
    Token,
}

/// Consecutive changes of one actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeqRange {
    /// From [`SeqRange::short`].
    pub(crate) actor: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl SeqRange {
    /// The first six bytes of an actor.
    pub(crate) fn short(actor: Actor) -> u64 {
        let [a, b, c, d, e, f, ..] = actor.0;
        u64::from_be_bytes([0, 0, a, b, c, d, e, f])
    }

    pub(crate) fn of(change: &ChangeChunk) -> Self {
        Self { actor: Self::short(change.actor), first: change.seq, last: change.seq }
    }

    fn parse(word: &str) -> Option<Self> {
        let (actor, seqs) = word.strip_prefix('z')?.split_once(':')?;
        let (first, last) = seqs.split_once('-')?;
        Some(Self {
            actor: u64::from_str_radix(actor, 16).ok()?,
            first: first.parse().ok()?,
            last: last.parse().ok()?,
        })
    }
}

impl Annotation {
    /// Sets the user's message.
    ///
    /// # Errors
    /// [`AnnotationError::Message`].
    pub fn with_message(self, message: &str) -> Result<Self, AnnotationError> {
        if !(1..=MESSAGE_BYTES_MAX).contains(&message.len()) || message.contains(char::is_control) {
            return Err(AnnotationError::Message);
        }
        Ok(Self { message: Some(message.to_owned()), ..self })
    }

    /// Sets the ID that all changes of one bulk write share.
    ///
    /// # Errors
    /// [`AnnotationError::Unit`].
    pub fn with_unit(self, unit: &str) -> Result<Self, AnnotationError> {
        if !is_unit(unit) {
            return Err(AnnotationError::Unit);
        }
        Ok(Self { unit: Some(unit.to_owned()), ..self })
    }

    /// Sets the name of the API token that made the write.
    ///
    /// # Errors
    /// [`AnnotationError::Token`].
    pub fn with_token(self, name: &str) -> Result<Self, AnnotationError> {
        if !(1..=TOKEN_BYTES_MAX).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(AnnotationError::Token);
        }
        Ok(Self { token: Some(name.to_owned()), ..self })
    }

    /// Makes `edit`, if it is a set, also write the values that are already there.
    #[must_use]
    pub fn with_always(self, edit: &Edit) -> Self {
        Self { always: matches!(edit, Edit::Set { .. }), ..self }
    }

    /// Like [`Self::with_always`], and the set beats concurrent ordinary writes. The replica adds its time.
    #[must_use]
    pub fn with_wins(self, edit: &Edit) -> Self {
        let always = self.with_always(edit);
        Self { priority: always.always.then_some(1), ..always }
    }

    /// Returns true if the change beats concurrent ordinary writes.
    pub fn wins(&self) -> bool {
        self.priority > Some(0)
    }

    /// Gives a set that is always recorded its priority. That ignores the priorities which it replaces, or a wrong clock
    /// would spread.
    pub(crate) fn with_priority_at(&self, now: WallTime) -> Self {
        let priority = if self.wins() { now.0.max(1).unsigned_abs() } else { 0 };
        Self { priority: Some(priority), ..self.clone() }
    }

    pub(super) fn with_priority(self, priority: Option<u64>) -> Self {
        Self { priority, ..self }
    }

    /// Gives the write its time, which orders its values among concurrent ones.
    #[must_use]
    pub fn with_stamp(self, stamp: Option<Stamp>) -> Self {
        Self { stamp, ..self }
    }

    /// The time of the write, if it has one.
    pub fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    pub(crate) fn with_share(self, share: Option<Share>) -> Self {
        Self { share, ..self }
    }

    /// Makes `edit`, if it is a splice or a JSON Patch, count once beside an equal concurrent one.
    #[must_use]
    pub fn with_declarative(self, edit: &Edit) -> Self {
        Self { declarative: matches!(edit, Edit::Splice { .. } | Edit::Patch(_)), ..self }
    }

    /// The user's message.
    pub fn message(&self) -> Option<&str> {
        self.message.as_deref()
    }

    /// The ID of the bulk write.
    pub fn unit(&self) -> Option<&str> {
        self.unit.as_deref()
    }

    /// The name of the API token.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Reads the annotation in a change's own message. That of a deletion is in its carrier.
    pub fn of(change: &ChangeChunk) -> Self {
        Self::parse(change.message.as_deref())
    }

    pub(super) fn parse(message: Option<&str>) -> Self {
        let mut lines = message.unwrap_or_default().lines();
        let Some(tag) = lines.next_back().filter(|tag| tag.starts_with('~')) else { return Self::default() };
        let words = || tag.split(' ').skip(1);
        Self {
            message: lines.find_map(|line| line.strip_prefix(MESSAGE_PREFIX)).map(str::to_owned),
            always: is_always(Some(tag)),
            priority: words().find_map(parse_priority),
            stamp: words().find_map(Stamp::parse),
            unit: words().find(|word| is_unit(word)).map(str::to_owned),
            token: words().find_map(|word| word.strip_prefix('t')).map(str::to_owned),
            undone: words().filter_map(SeqRange::parse).collect(),
            skipped: words().find_map(|word| word.strip_prefix('s')).map(str::to_owned),
            ..Self::default()
        }
    }

    /// Returns true if the change only carries the annotation of its actor's next change, a deletion.
    pub fn is_carrier(change: &ChangeChunk) -> bool {
        let tag = change.message.as_deref().and_then(|message| message.lines().next_back());
        change.ops == 0 && tag.is_some_and(|tag| tag.split(' ').take(2).eq(CARRIER_TAG.split(' ')))
    }

    /// Records that an undo reverses these changes, which precede those recorded so far. Returns false if there is no
    /// capacity for them.
    pub(super) fn record_undone(&mut self, seqs: SeqRange) -> bool {
        match self.undone.iter().position(|next| next.actor == seqs.actor && next.first == seqs.last + 1) {
            Some(next) => self.undone[next].first = seqs.first,
            None if self.undone.len() < UNDONE_RANGES_MAX => self.undone.push(seqs),
            None => return false,
        }
        true
    }

    /// Records that an undo left these places alone, by the longest common prefix that fits in a word of the tag.
    pub(super) fn record_skipped(&mut self, places: &BTreeSet<Pointer>) {
        self.skipped = places.first().zip(places.last()).map(|(first, last)| {
            let mut common = Pointer::root();
            for (step, _) in first.steps().iter().zip(last.steps()).take_while(|(one, other)| one == other) {
                let longer = common.child(step);
                if longer.to_string().len() > SKIPPED_BYTES_MAX
                    || step.contains(|c: char| c == ' ' || c.is_control())
                {
                    break;
                }
                common = longer;
            }
            common.to_string()
        });
    }

    /// The commit message that gives an edit this annotation; `None` if it is empty.
    pub fn commit_message(&self) -> Option<String> {
        (*self != Self::default()).then(|| self.pending_message())
    }

    /// Like [`Self::commit_message`], also for an empty annotation.
    pub(crate) fn pending_message(&self) -> String {
        self.tagged(PENDING_INTENT)
    }

    /// Like [`Self::commit_message`], with a serial number.
    pub(crate) fn numbered_message(&self, serial: Serial) -> String {
        format!("{} {serial}", self.tagged(PENDING_INTENT))
    }

    /// The annotation as a change's message, with a tag that starts with `intent`.
    pub(crate) fn tagged(&self, intent: &str) -> String {
        let mut text =
            self.message.as_ref().map_or_else(String::new, |message| format!("{MESSAGE_PREFIX}{message}\n"));
        text += intent;
        text.extend(self.stamp.map(|stamp| format!(" {stamp}")));
        text.extend(self.always.then_some(" a"));
        text.extend(self.priority.map(|priority| format!(" w{priority}")));
        text.extend(self.declarative.then_some(" p"));
        text.extend(self.share.map(|share| format!(" {share}")));
        text.extend(self.unit.iter().map(|unit| format!(" {unit}")));
        text.extend(self.token.iter().map(|token| format!(" t{token}")));
        text.extend(self.skipped.iter().map(|pointer| format!(" s{pointer}")));
        for SeqRange { actor, first, last } in &self.undone {
            let _ = write!(text, " z{actor:012x}:{first}-{last}");
        }
        text
    }
}

/// Reads the annotations of changes in causal order, and passes that of each carrier on to its deletion.
#[derive(Default)]
pub(crate) struct Annotations(BTreeMap<Actor, Annotation>);

impl Annotations {
    /// A carrier's record of an undo belongs to its deletion only.
    pub(crate) fn next(&mut self, change: &ChangeChunk) -> Annotation {
        let carried = self.0.remove(&change.actor).filter(|_| change.deletes());
        let mut annotation = carried.unwrap_or_else(|| Annotation::of(change));
        if Annotation::is_carrier(change) {
            self.0.insert(change.actor, annotation.clone());
            annotation.undone.clear();
        }
        annotation
    }
}

/// Returns true if a commit message is that of a set from [`Annotation::with_always`].
pub(super) fn is_always(message: Option<&str>) -> bool {
    has_word(message, "a")
}

/// Returns true if a commit message is that of an edit from [`Annotation::with_declarative`].
pub(super) fn is_declarative(message: Option<&str>) -> bool {
    has_word(message, "p")
}

pub(super) fn parse_priority(word: &str) -> Option<u64> {
    word.strip_prefix('w')?.parse().ok()
}

fn has_word(message: Option<&str>, wanted: &str) -> bool {
    let tag = message.and_then(|message| message.lines().next_back());
    tag.is_some_and(|tag| tag.starts_with('~') && tag.split(' ').any(|word| word == wanted))
}

fn is_unit(text: &str) -> bool {
    text.strip_prefix('u').is_some_and(|digits| {
        UNIT_DIGITS.contains(&digits.len())
            && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    })
}

/// Fills in the intent of a message from [`Annotation::commit_message`]. Returns `None` for any other message.
pub(super) fn with_intent(message: Option<&str>, intent: &str) -> Option<String> {
    let (text, tag) =
        message.map(|message| message.split_at(message.rfind('\n').map_or(0, |end| end + 1)))?;
    Some(format!("{text}{intent}{}", tag.strip_prefix(PENDING_INTENT)?))
}

/// The message of the carrier for a deletion with this commit message, if it has an annotation.
pub(super) fn carrier_message(message: Option<&str>) -> Option<String> {
    // A revert has a stamp even if it turns out to be a deletion.
    let bare = Annotation::default().with_stamp(Stamp::of(message));
    let bare =
        Serial::of(message).map(|serial| bare.numbered_message(serial)).or_else(|| bare.commit_message());
    with_intent(message.filter(|_| message != bare.as_deref()), CARRIER_TAG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::CHANGE_MESSAGE_BYTES_MAX;
    use crate::document::tag::{Intent, Mark, Tag};
    use crate::document::{Commit, Document, Edit, Json, PlainDocument};

    fn annotation(message: &str, unit: &str, token: &str) -> Annotation {
        let built = Annotation::default().with_message(message).and_then(|built| built.with_unit(unit));
        built.and_then(|built| built.with_token(token)).expect("valid parts")
    }

    #[test]
    fn the_stored_spelling_is_fixed_and_the_merge_tag_survives() {
        let mut wanted = annotation("~op k", "u5f0c9a1b22d7", "k1@2");
        wanted.undone.push(SeqRange { actor: SeqRange::short(Actor([10; 16])), first: 3, last: 5 });
        let message = wanted.commit_message();
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: message.as_deref() };
        let mut document = Document::new();
        let mut plain = PlainDocument::new();
        let mut chunks = Vec::new();
        for edit in [Edit::Put { value: Json::parse(r#"{"a":1}"#).expect("JSON"), base: None }, Edit::Remove]
        {
            let edited = document.edit(commit, &edit).expect("it fits");
            assert_eq!(plain.edit(commit, &edit), Ok(Some(edited.clone())));
            chunks.extend(edited.changes.into_iter().map(|change| change.chunk));
        }
        let words = "u5f0c9a1b22d7 tk1@2 z0a0a0a0a0a0a:3-5";
        assert_eq!(
            Vec::from_iter(chunks.iter().filter_map(|chunk| chunk.message.clone())),
            [format!("> ~op k\n~set {words} vu"), format!("> ~op k\n~op rm {words}"), "delete".to_owned()]
        );
        assert_eq!(
            Tag::parse(chunks[0].message.as_deref()),
            Tag { intent: Intent::Set, mark: Some(Mark::Undo), ..Tag::default() }
        );
        assert_eq!([Annotation::of(&chunks[0]), Annotation::of(&chunks[1])], [wanted.clone(), wanted]);
        assert_eq!(Vec::from_iter(chunks.iter().map(Annotation::is_carrier)), [false, true, false]);
        assert!(document.is_deleted(None));
    }

    #[test]
    fn the_largest_annotation_leaves_space_for_other_words() {
        let unit = format!("u{}", "0".repeat(*UNIT_DIGITS.end()));
        let mut largest = annotation(&"m".repeat(MESSAGE_BYTES_MAX), &unit, &"t".repeat(TOKEN_BYTES_MAX));
        let seq = u64::from(u32::MAX);
        largest.undone = vec![SeqRange { actor: 0, first: seq, last: seq }; UNDONE_RANGES_MAX];
        largest.skipped = Some("/".repeat(SKIPPED_BYTES_MAX));
        assert!(largest.tagged(PENDING_INTENT).len() + 80 <= CHANGE_MESSAGE_BYTES_MAX);
    }

    #[test]
    fn parts_that_could_change_the_tag_are_refused() {
        for message in ["", "a\n~set k", "a\r", &"m".repeat(MESSAGE_BYTES_MAX + 1)] {
            assert_eq!(Annotation::default().with_message(message), Err(AnnotationError::Message));
        }
        for unit in ["", "u", "5f0c9a1b22d7", "u5F0C9A1B22D7", "u5f0c9a1b22d7 k"] {
            assert_eq!(Annotation::default().with_unit(unit), Err(AnnotationError::Unit));
        }
        assert_eq!(Annotation::default().with_token("a k"), Err(AnnotationError::Token));
    }
}
