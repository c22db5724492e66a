//! Finds the documents that break a rule, for `conflicts` and the warning `broken-rule`.
//!
//! No node checks a merge, or the documents that precede a rule. The scan follows the change feed, so it reads only the
//! documents that have changed and are under a rule. It stores nothing, and starts again after a restart or a change of
//! the rules. Expiring entries are not in the feed, and never merge.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_api::filter::rules::{Rules, rule_of};
use starling_api::past::{BrokenRule, ConflictsQuery};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::CHECK_BYTES_MAX;
use starling_crdt::base::locks::lock;
use starling_crdt::document::RULES_DOCUMENT;
use starling_crdt::view::{ReadFault, Reader};

use crate::inspect::{Inspector, load_problem};
use crate::service::backend::Backend;
use crate::service::read;

/// Documents in one page of the change feed. The next page is read once these have been examined.
const PAGE_DOCUMENTS_MAX: usize = 1_000;

/// For each space, the documents that break a rule, each with the prefix of the first such rule.
#[derive(Default)]
pub(in crate::service) struct BrokenRules(Mutex<BTreeMap<SpaceId, BTreeMap<String, String>>>);

impl BrokenRules {
    /// The number of a space's documents that break a rule, and the first names.
    pub(in crate::service) fn summary(&self, space: SpaceId, names_max: usize) -> (usize, Vec<String>) {
        let spaces = lock(&self.0);
        let Some(found) = spaces.get(&space) else { return (0, Vec::new()) };
        (found.len(), found.keys().take(names_max).cloned().collect())
    }

    /// Those that belong to one page of conflicts, which ends with the name `last` unless it is the last page.
    pub(in crate::service) fn page(
        &self,
        space: SpaceId,
        query: &ConflictsQuery,
        last: Option<&str>,
    ) -> Vec<BrokenRule> {
        let prefix = query.prefix.as_deref().unwrap_or_default();
        let after = query.after.as_deref().filter(|after| *after >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let spaces = lock(&self.0);
        let Some(found) = spaces.get(&space) else { return Vec::new() };
        found
            .range::<str, _>((start, Bound::Unbounded))
            .take_while(|(doc, _)| doc.starts_with(prefix) && last.is_none_or(|last| doc.as_str() <= last))
            .map(|(doc, rule)| BrokenRule { doc: doc.clone(), rule: rule.clone() })
            .collect()
    }

    /// Forgets the spaces that the node has left.
    pub(in crate::service) fn retain(&self, is_held: impl Fn(&SpaceId) -> bool) {
        lock(&self.0).retain(|space, _| is_held(space));
    }

    fn record(&self, space: SpaceId, name: &str, rule: Option<String>) {
        let mut spaces = lock(&self.0);
        let found = spaces.entry(space).or_default();
        match rule {
            Some(rule) => found.insert(name.to_owned(), rule),
            None => found.remove(name),
        };
    }

    /// Forgets the documents that the store no longer has.
    fn forget_removed(&self, reader: &Reader, space: SpaceId) {
        let (_, names) = self.summary(space, usize::MAX);
        for name in names.iter().filter_map(|name| read::document_name(name).ok()) {
            if matches!(reader.document(space, &name), Err(ReadFault::UnknownDocument(_))) {
                self.record(space, name.as_str(), None);
            }
        }
    }
}

/// The scan of one space. A pass runs on another thread, and its progress must outlast a failure.
#[derive(Default)]
pub(in crate::service) struct RuleScan(Arc<Mutex<Progress>>);

#[derive(Default)]
struct Progress {
    /// The text of the rules that the findings are for.
    rules: String,
    /// The commit up to which changes were listed.
    reached: u64,
    /// The start of the feed when removed documents were last forgotten.
    feed_start: u64,
    /// Changed documents that were not examined yet.
    waiting: VecDeque<DocumentName>,
    /// Large documents, which are examined once they have a snapshot or a reader has built them.
    deferred: BTreeSet<DocumentName>,
    /// True if only a new change can alter the findings.
    is_complete: bool,
}

impl RuleScan {
    pub(in crate::service) fn is_complete(&self) -> bool {
        lock(&self.0).is_complete
    }

    /// Examines changed documents until none is left or `time_max` has passed, and returns the time that it worked.
    /// After a failure the scan is incomplete, so the next pass tries again.
    pub(in crate::service) async fn advance(
        &self,
        node: &Backend,
        space: SpaceId,
        time_max: Duration,
    ) -> Duration {
        lock(&self.0).is_complete = false;
        let Ok(rules) = node.rules(space).await else { return Duration::ZERO };
        self.use_rules(node, space, &rules.text);
        if rules.text.is_empty() {
            lock(&self.0).is_complete = true;
            return Duration::ZERO;
        }
        let progress = Arc::clone(&self.0);
        let backend = node.clone();
        let pass = node.inspect((space, None), BTreeMap::new(), move |inspector| {
            let began = Instant::now();
            let outcome = lock(&progress).advance(&backend, inspector, rules.rules(), began + time_max);
            outcome.map_err(|fault| load_problem(&fault))?;
            Ok(began.elapsed())
        });
        pass.await.unwrap_or_default()
    }

    /// Starts again if the rules have changed.
    fn use_rules(&self, node: &Backend, space: SpaceId, text: &str) {
        let mut progress = lock(&self.0);
        if progress.rules != text {
            *progress = Progress { rules: text.to_owned(), ..Progress::default() };
            lock(&node.rules.broken.0).remove(&space);
        }
    }
}

impl Progress {
    fn advance(
        &mut self,
        node: &Backend,
        inspector: &mut Inspector<'_>,
        rules: &Rules,
        deadline: Instant,
    ) -> Result<(), ReadFault> {
        let (reader, space) = inspector.source();
        let reached_before = self.reached;
        let mut more = true;
        if self.waiting.is_empty() {
            self.waiting.extend(std::mem::take(&mut self.deferred));
        }
        while Instant::now() < deadline {
            match self.waiting.pop_front() {
                Some(name) if is_too_large(reader, space, &name) => drop(self.deferred.insert(name)),
                Some(name) => {
                    let rule = broken_rule(node, inspector, rules, &name);
                    node.rules.broken.record(space, name.as_str(), rule);
                }
                None if more => {
                    let page = reader.changed_since(space, self.reached, PAGE_DOCUMENTS_MAX)?;
                    self.reached = page.reached;
                    more = page.more;
                    let names = page.documents.into_iter().map(|(name, _)| name);
                    self.waiting.extend(
                        names.filter(|name| name.as_str() != RULES_DOCUMENT && rules.covers(name.as_str())),
                    );
                }
                None => break,
            }
        }
        // A prune or an erasure can take a deletion out of the feed before the scan has read it.
        let feed_start = reader.feed_start(space)?;
        if feed_start > reached_before.max(self.feed_start) {
            self.feed_start = feed_start;
            node.rules.broken.forget_removed(reader, space);
        }
        self.is_complete = !more && self.waiting.is_empty() && self.deferred.is_empty();
        Ok(())
    }
}

/// Returns true if a document would have to be built from a long history only to be checked.
fn is_too_large(reader: &Reader, space: SpaceId, name: &DocumentName) -> bool {
    reader.document(space, name).is_ok_and(|record| !record.deleted && record.bytes > Some(CHECK_BYTES_MAX))
        && reader.space(space).is_ok_and(|stored| !reader.is_cached(&(stored.index, name.clone())))
}

/// The prefix of the first rule that a document breaks. An unreadable one breaks none: reads and `verify` report it.
fn broken_rule(
    node: &Backend,
    inspector: &mut Inspector<'_>,
    rules: &Rules,
    name: &DocumentName,
) -> Option<String> {
    let (reader, space) = inspector.source();
    if reader.document(space, name).ok()?.deleted {
        return None;
    }
    let document = inspector.consistently(Some(name), |inspector| {
        read::current_text(inspector, node.handle.values(), read::Access::Scan, name)
    });
    rule_of(&rules.violation_of_text(name.as_str(), &document.ok()?.text, None)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_the_documents_under_its_prefix_and_between_its_cursors() {
        let space = SpaceId([1; 32]);
        let broken = BrokenRules::default();
        for name in ["a", "b1", "b2", "b3", "c"] {
            broken.record(space, name, Some(String::new()));
        }
        for (after, last, expected) in [
            (None, None, "b1 b2 b3"),
            (Some(""), Some("b2"), "b1 b2"),
            (Some("b2"), None, "b3"),
            (Some("b3"), None, ""),
        ] {
            let query =
                ConflictsQuery { prefix: Some("b".to_owned()), after: after.map(str::to_owned), limit: None };
            let names = Vec::from_iter(broken.page(space, &query, last).into_iter().map(|item| item.doc));
            assert_eq!(names.join(" "), expected);
        }
    }
}
