//! Resolves a user-supplied version (hashes, hash prefixes or a time) to heads.

use std::collections::BTreeSet;

use jiff::{Timestamp, civil, tz::TimeZone};
use starling_api::{Code, Problem, heads::HEADS_MAX};
use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::document::{Document, HeadsFault, Json};

use super::{Inspected, problem};

/// The keyword for the current version.
pub(super) const NOW: &str = "now";

/// Checks the syntax of a version before any document is loaded.
///
/// # Errors
/// A problem that describes the expected syntax.
pub(super) fn check(text: &str) -> Inspected<()> {
    let parts = parts(text);
    if text.trim() == NOW || seconds(text).is_some() {
        return Ok(());
    }
    if parts.is_empty() || parts.len() > HEADS_MAX {
        return Err(problem(Code::BadHeads, "expected heads, prefixes of heads, or a time"));
    }
    let parsed = Document::new().heads_named(parts);
    match parsed {
        Err(fault @ HeadsFault::NotAHash(_)) => Err(heads_problem(&fault)),
        _ => Ok(()),
    }
}

impl super::Inspector<'_> {
    /// Loads a version of a long history as a separate document, with the heads that `text` resolves to. Returns `None`
    /// if the current document, or an older snapshot of it, must be used instead.
    pub(super) fn version(
        &self,
        name: &DocumentName,
        text: &str,
    ) -> Inspected<Option<(Document, Vec<ChangeHash>)>> {
        check(text)?;
        let reader = self.reader;
        let space = self.space;
        let failed = |fault| super::load_problem(&fault);
        let current = reader.document(space, name).map_err(failed)?.heads;
        if text.trim() == NOW || current.iter().map(ToString::to_string).eq(parts(text)) {
            return Ok(None);
        }
        if let Some(seconds) = seconds(text) {
            let Some(document) = reader.version_at(space, name, seconds).map_err(failed)? else {
                return Ok(None);
            };
            // With no heads, the document did not exist yet. `at_time` on an empty document returns that error.
            return match document.heads() {
                heads if heads.is_empty() => {
                    self.name_oldest(name, at_time(&Document::new(), text, seconds)).map(|_| None)
                }
                heads => Ok(Some((document, heads))),
            };
        }
        let Some(heads) = self.stored_heads(name, text)? else { return Ok(None) };
        Ok(reader.version(space, name, &heads).map_err(failed)?.map(|document| (document, heads)))
    }

    /// Resolves hashes in a long history without building it.
    pub(super) fn stored_heads(&self, name: &DocumentName, text: &str) -> Inspected<Option<Vec<ChangeHash>>> {
        check(text)?;
        if text.trim() == NOW || seconds(text).is_some() {
            return Ok(None);
        }
        let mut heads = BTreeSet::new();
        for digits in parts(text).into_iter().map(str::to_ascii_lowercase) {
            check(&digits)?;
            let Some(candidates) = self
                .reader
                .changes_named(self.space, name, &digits)
                .map_err(|fault| super::load_problem(&fault))?
            else {
                return Ok(None);
            };
            heads.insert(match candidates[..] {
                [only] => only,
                // The heads of a base are not among the stored changes.
                [] if self.pruned(name)?.is_some() => return Ok(None),
                [] => return self.name_oldest(name, Err(heads_problem(&HeadsFault::Unknown(digits)))),
                _ => return Err(heads_problem(&HeadsFault::Ambiguous { digits, candidates })),
            });
        }
        Ok(Some(Vec::from_iter(heads)))
    }

    /// Returns true if the document's version at a time is the current one. It builds nothing.
    pub(super) fn is_unchanged_after(&self, name: &DocumentName, seconds: i64) -> Inspected<bool> {
        self.reader.is_unchanged_after(self.space, name, seconds).map_err(|fault| super::load_problem(&fault))
    }

    /// Loads the version of a long history at these heads, as a separate document. `None` if the current one has it.
    pub(crate) fn version_of(
        &mut self,
        name: &DocumentName,
        heads: &[ChangeHash],
    ) -> Inspected<Option<Document>> {
        if self.with_document(name, |current, _| Ok(current.existing_value(Some(heads)).is_ok()))?? {
            return Ok(None);
        }
        self.reader.version(self.space, name, heads).map_err(|fault| super::load_problem(&fault))
    }

    /// A document's value and heads at a time, or now. The value is `None` if it was absent or deleted.
    pub(crate) fn value_at(
        &mut self,
        name: &DocumentName,
        seconds: Option<i64>,
    ) -> Inspected<(Option<Json>, Vec<ChangeHash>)> {
        let read = |document: &Document, heads: Vec<ChangeHash>| {
            Ok((document.existing_value(Some(&heads)).map_err(|error| super::read_problem(&error))?, heads))
        };
        let Some(seconds) = seconds else {
            return self.with_document(name, |document, _| read(document, document.heads()))?;
        };
        let (value, heads) = if let Some(version) = self.reader.peek_at(self.space, name, seconds) {
            version
        } else if let Some(version) =
            self.reader.version_at(self.space, name, seconds).map_err(|fault| super::load_problem(&fault))?
        {
            read(&version, version.heads())?
        } else {
            self.with_document(name, |document, _| read(document, heads_up_to(document, seconds)?))??
        };
        self.check_not_erased(name, &heads)?;
        Ok((value, heads))
    }

    /// Loads the version at revoked or forked changes. Returns `None` unless `text` names only such changes.
    pub(super) fn quarantined_version(&self, name: &DocumentName, text: &str) -> Inspected<Option<Document>> {
        let prefixes = Vec::from_iter(parts(text).into_iter().map(str::to_ascii_lowercase));
        self.reader
            .quarantined_version(self.space, name, &prefixes)
            .map_err(|fault| super::load_problem(&fault))
    }
}

fn parts(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect()
}

/// Parses comma-separated hashes or hash prefixes, and returns them in lower case.
pub(super) fn hash_prefixes(text: &str) -> Inspected<Vec<String>> {
    check(text)?;
    if text.trim() == NOW || seconds(text).is_some() {
        return Err(problem(Code::BadHeads, "expected change hashes or their prefixes"));
    }
    Ok(parts(text).into_iter().map(str::to_ascii_lowercase).collect())
}

/// Resolves a version to heads.
pub(super) fn heads(document: &Document, text: &str) -> Inspected<Vec<ChangeHash>> {
    if text.trim() == NOW {
        return Ok(document.heads());
    }
    check(text)?;
    match seconds(text) {
        Some(seconds) => at_time(document, text, seconds),
        None => document.heads_named(parts(text)).map_err(|fault| heads_problem(&fault)),
    }
}

/// Parses a time to Unix seconds, or returns `None`. A space is accepted for the offset's `+`, because query decoding
/// turns `+` into a space.
pub(super) fn seconds(text: &str) -> Option<i64> {
    let text = text.trim();
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.as_second());
    }
    // Without an offset it is UTC, which is how times are shown. Another zone needs its offset.
    if let Some(civil) = text.parse::<civil::DateTime>().ok().filter(|_| text.contains('-')) {
        if text.contains('[') && !text.ends_with("[UTC]") {
            return None;
        }
        return Some(civil.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp().as_second());
    }
    let (time, offset) = text.rsplit_once(' ')?;
    Some(format!("{time}+{offset}").parse::<Timestamp>().ok()?.as_second())
}

/// Parses a time to Unix seconds.
pub(super) fn time(text: &str) -> Inspected<i64> {
    seconds(text).ok_or_else(|| {
        let problem = Problem::new(Code::BadTime, format!("invalid time {text:?}"));
        Box::new(problem.with_hint("use the form 2026-01-31 or 2026-01-31T12:00:00Z"))
    })
}

/// Parses a time, or `now` as `None`.
pub(crate) fn time_or_now(text: &str) -> Inspected<Option<i64>> {
    (text.trim() != NOW).then(|| time(text)).transpose()
}

/// Returns true if a time lies inside a second rather than at its start.
pub(super) fn has_fraction(text: &str) -> bool {
    let fraction = text.split_once(['.', ',']).map_or("", |(_, rest)| rest);
    seconds(text).is_some() && fraction.chars().take_while(char::is_ascii_digit).any(|digit| digit != '0')
}

/// The heads at a time; none if the document did not exist yet.
pub(super) fn heads_up_to(document: &Document, seconds: i64) -> Inspected<Vec<ChangeHash>> {
    let heads = document.heads_up_to(seconds);
    // A trimmed document was built from a snapshot and lacks the earlier versions, so it may have existed by then.
    if heads.is_empty() && document.trimmed_until().is_some() { Err(too_old()) } else { Ok(heads) }
}

fn at_time(document: &Document, text: &str, seconds: i64) -> Inspected<Vec<ChangeHash>> {
    let heads = heads_up_to(document, seconds)?;
    if !heads.is_empty() {
        return Ok(heads);
    }
    // Report the time of the first change (depth 1), not the minimum: a later change may carry an earlier time.
    let timeline = document.timeline(None).unwrap_or_default();
    let created = timeline.iter().filter(|change| change.step == 1).map(|change| change.time_seconds).min();
    let since =
        created.and_then(rfc3339).map(|time| format!("; it was created at {time}")).unwrap_or_default();
    let problem = Problem::new(Code::UnknownHeads, format!("the document did not exist at {text}{since}"));
    Err(Box::new(problem.with_hint("use a later time; `starling history` lists the changes")))
}

/// The error that makes a read fall back to an older snapshot. A client sees it only if that is too far back.
pub(super) fn too_old() -> Box<Problem> {
    let problem =
        Problem::new(Code::UnknownHeads, "that part of the history is further back than a node can load");
    Box::new(problem.with_hint("`starling get DOC --at TIME` reads a version of any age"))
}

/// Formats an author's timestamp as RFC 3339. Returns `None` if it is out of range.
pub(super) fn rfc3339(seconds: i64) -> Option<String> {
    Timestamp::from_second(seconds).ok().map(|time| time.to_string())
}

fn heads_problem(fault: &HeadsFault) -> Box<Problem> {
    let new = |code| Problem::new(code, fault.to_string());
    Box::new(match fault {
        HeadsFault::NotAHash(_) => {
            new(Code::BadHeads).with_hint("write a time as 2026-01-31 or 2026-01-31T12:00:00Z")
        }
        HeadsFault::Unknown(_) => {
            new(Code::UnknownHeads).with_hint("`starling history` lists the document's changes")
        }
        HeadsFault::Ambiguous { candidates, .. } => new(Code::AmbiguousHeads)
            .with_hint("give more digits")
            .with_candidates(candidates.iter().map(ToString::to_string).collect()),
    })
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::Actor;
    use starling_crdt::document::{Commit, Edit, Json};

    use super::*;

    #[test]
    fn a_time_before_the_first_change_reports_the_creation_time() {
        let mut document = Document::new();
        for (time_seconds, value) in [(86_400, "{}"), (5, r#"{"a":1}"#)] {
            let edit = Edit::Put { value: Json::parse(value).expect("JSON"), base: None };
            document
                .edit(Commit { actor: Actor([1; 16]), time_seconds, message: None }, &edit)
                .expect("it fits");
        }
        let problem = heads(&document, "1970-01-01T12:00").expect_err("too early");
        assert_eq!(
            problem.detail,
            "the document did not exist at 1970-01-01T12:00; it was created at 1970-01-02T00:00:00Z"
        );
    }

    #[test]
    fn times_are_read_with_or_without_an_offset() {
        assert_eq!(seconds("1970-01-02T00:00:00Z"), Some(86_400));
        assert_eq!(seconds("1970-01-02T01:00:00+01:00"), Some(86_400));
        assert_eq!(seconds("1970-01-02T01:00:00 01:00"), Some(86_400));
        assert_eq!(seconds("1970-01-02 01:00:00"), Some(86_400 + 3_600));
        assert_eq!(seconds("1970-01-02"), Some(86_400));
        assert_eq!(seconds(" 1970-01-01T00:00:09.999Z "), Some(9));
        for text in [
            "",
            "deadbeef",
            "12345678",
            "20260131",
            "yesterday",
            "99999-01-01",
            "1970-01-02 x",
            "1970-01-02T01:00[Europe/Berlin]",
            "dead beef",
        ] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
