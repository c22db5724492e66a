//! Describes the oldest available version of a pruned or erased history, and builds the errors for reads before it.

use std::collections::BTreeSet;

use starling_api::{Code, Problem, retention::OldestVersion};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::view::{ChangeFilter, PrunedHistory, Reader};

use super::{Inspected, Inspector, heads_of, load_problem, moment};

/// The start of a history that lacks its earlier changes.
pub(super) struct Oldest {
    heads: Vec<ChangeHash>,
    pub(super) time_seconds: i64,
    /// The authors of the pruned changes. An erasure of the old kind leaves no record of them.
    authors: BTreeSet<AuthorKey>,
}

impl Oldest {
    fn load(reader: &Reader, space: SpaceId, name: &DocumentName) -> Inspected<Option<Self>> {
        if let Some(pruned) = reader.pruned(space, name).map_err(|fault| load_problem(&fault))? {
            let PrunedHistory { heads, time_seconds, actors, .. } = pruned;
            let authors = actors.into_values().map(|(author, _)| author).collect();
            return Ok(Some(Self { heads, time_seconds, authors }));
        }
        let erased = reader.erased(space, name).map_err(|fault| load_problem(&fault))?;
        Ok(erased.map(|(head, time_seconds)| Self {
            heads: vec![head],
            time_seconds,
            authors: BTreeSet::new(),
        }))
    }

    pub(super) fn describe(&self) -> OldestVersion {
        let mut version = OldestVersion::default();
        version.heads = heads_of(&self.heads);
        version.claimed_time = moment::rfc3339(self.time_seconds);
        version
    }

    /// Returns true if an undo would need a version before this one. `has_match` is true if a stored change matches.
    pub(super) fn is_reached_by(&self, filter: &ChangeFilter, has_match: bool) -> bool {
        if !filter.hashes.is_empty() {
            return !has_match || self.heads.iter().any(|head| filter.hashes.contains(&head.to_string()));
        }
        let has_author = filter.authors.as_ref().is_some_and(|keys| !keys.is_disjoint(&self.authors));
        filter.since.is_some_and(|since| since <= self.time_seconds)
            && (has_author || (has_match && self.authors.is_empty()))
    }

    pub(super) fn problem(&self, name: &DocumentName) -> Box<Problem> {
        let heads = heads_of(&self.heads);
        let time = moment::rfc3339(self.time_seconds).unwrap_or_default();
        let detail = format!(
            "this node does not have that version of {name:?}: earlier changes were pruned or erased, and the oldest \
             available version is {heads}, dated {time}"
        );
        let hint = "use that version or a later one; `starling history` lists the changes since";
        Box::new(Problem::new(Code::UnknownHeads, detail).with_hint(hint))
    }
}

/// Makes an `UnknownHeads` problem name the oldest available version, if the history lacks its earlier changes. The
/// hashes of those are not kept, so a pruned version cannot be told from one that never existed.
pub(crate) fn name_oldest(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
    problem: Box<Problem>,
) -> Box<Problem> {
    if problem.code != Code::UnknownHeads {
        return problem;
    }
    Oldest::load(reader, space, name).ok().flatten().map_or(problem, |oldest| oldest.problem(name))
}

impl Inspector<'_> {
    pub(super) fn oldest(&self, name: &DocumentName) -> Inspected<Option<Oldest>> {
        Oldest::load(self.reader, self.space, name)
    }

    pub(super) fn pruned(&self, name: &DocumentName) -> Inspected<Option<PrunedHistory>> {
        self.reader.pruned(self.space, name).map_err(|fault| load_problem(&fault))
    }

    pub(super) fn name_oldest<T>(&self, name: &DocumentName, outcome: Inspected<T>) -> Inspected<T> {
        outcome.map_err(|problem| name_oldest(self.reader, self.space, name, problem))
    }

    /// Fails if `heads`, which a time selected, are empty only because the history was erased. The document would
    /// otherwise count as absent at that time, and a revert would delete it.
    pub(super) fn check_not_erased(&self, name: &DocumentName, heads: &[ChangeHash]) -> Inspected<()> {
        let oldest = if heads.is_empty() { self.oldest(name)? } else { None };
        oldest.map_or(Ok(()), |oldest| Err(oldest.problem(name)))
    }
}
