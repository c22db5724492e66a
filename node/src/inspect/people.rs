//! Author lookup for history queries: resolves a name or key prefix to keys, and names the author of a change.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::{Code, Problem, past::Writer};
use starling_crdt::base::id::{Actor, AuthorKey, ChangeHash};
use starling_crdt::charter::Charter;
use starling_crdt::document::PastChange;

use super::{Inspected, Inspector, load_problem, moment, problem, store_problem};

/// Minimum number of hex digits in a key prefix.
const PREFIX_DIGITS_MIN: usize = 4;

impl Inspector<'_> {
    /// Resolves a name, key or unique key prefix to a key and the keys that it has replaced.
    pub(super) fn author(&self, text: &str) -> Inspected<BTreeSet<AuthorKey>> {
        let space = self.reader.space(self.space).map_err(|fault| load_problem(&fault))?;
        let charter = Charter::load(self.reader.store(), &space).map_err(|error| store_problem(&error))?;
        let keys = |key| charter.lineage(key).into_iter().chain([key]).collect::<BTreeSet<_>>();
        if let Ok(key) = text.parse::<AuthorKey>() {
            return Ok(keys(key));
        }
        // A thief can give a stolen host another name, which must not make its first one mean the replacement.
        let is_named =
            |(key, name): &(&AuthorKey, &String)| *name == text || charter.has_had_name(**key, text);
        let named: Vec<_> = self.names.iter().filter(is_named).collect();
        let digits = text.to_ascii_lowercase();
        let found = if named.is_empty() && digits.len() >= PREFIX_DIGITS_MIN {
            self.names.iter().filter(|(key, _)| key.to_string().starts_with(&digits)).collect()
        } else {
            named
        };
        // Several matches are unambiguous if they are all keys of one member that has rotated its key.
        let covers_all = |keys: &BTreeSet<AuthorKey>| found.iter().all(|(key, _)| keys.contains(*key));
        if let Some(keys) = found.iter().map(|(key, _)| keys(**key)).find(covers_all) {
            return Ok(keys);
        }
        match found.as_slice() {
            [] => Err(Box::new(
                Problem::new(Code::UnknownPeer, format!("no member matches {text:?}"))
                    .with_hint("see `starling members`; for a former member, give the full key"),
            )),
            several => Err(Box::new(
                Problem::new(Code::AmbiguousPeer, format!("{} members match {text:?}", several.len()))
                    .with_candidates(several.iter().map(|(key, name)| format!("{name} {key}")).collect()),
            )),
        }
    }

    pub(super) fn writer(&self, change: &PastChange, author: AuthorKey) -> Writer {
        self.writer_of(change.hash, change.actor, change.time_seconds, author)
    }

    pub(super) fn writer_of(
        &self,
        hash: ChangeHash,
        actor: Actor,
        time_seconds: i64,
        author: AuthorKey,
    ) -> Writer {
        Writer {
            change: hash.to_string(),
            author: author.to_string(),
            author_name: self.names.get(&author).cloned(),
            actor: actor.to_string(),
            claimed_time: moment::rfc3339(time_seconds),
        }
    }
}

/// The authors of a set of changes, by hash.
pub(super) struct Writers(pub(super) BTreeMap<ChangeHash, Writer>);

impl Writers {
    pub(super) fn of(&self, change: &ChangeHash) -> Inspected<Writer> {
        let found = self.0.get(change).cloned();
        found.ok_or_else(|| problem(Code::Internal, format!("change {change} is not in the document")))
    }
}
