//! Document expiry: a keeper deletes the documents that have not changed for the age that the retention policy sets for
//! their name prefix.
//!
//! A pass reads the change feed up to the commits that were old when it began. At the first expired document it waits
//! for a freshness check. A change that the check fetches moves its document to the end of the feed, out of the pass.

pub(super) mod ages;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use super::{Progress, Retention};
use crate::base::id::{AuthorKey, DocumentName};
use crate::base::planted::is_planted;
use crate::base::time::Moment;
use crate::document::check::RULES_DOCUMENT;
use crate::document::{Annotation, Edit};
use crate::history::Source;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::store_error;
use crate::replica::maintenance::background::{RetryTimer, run_page};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::tables::changed_key;
use crate::store::{KeyRange, StoreError, StoreRead, Table};
use crate::view::retention::EXPIRED_MESSAGE;

/// Entries of the change feed that one step examines.
const PAGE_ROWS: usize = 64;

#[derive(Default)]
pub(super) struct Expiry {
    /// For each rule that the pass has not finished, its last commit.
    pass: BTreeMap<String, u64>,
    began: Moment,
    /// The time of the next page; `None` while the pass waits.
    due: Option<Moment>,
    /// For each rule, the last key of the change feed that was examined.
    cursors: BTreeMap<String, Vec<u8>>,
    /// Makes a pass start from the beginning, for the documents that were skipped.
    retry: RetryTimer,
}

impl Expiry {
    /// Starts a pass up to the `old` commits, or continues the one that is running.
    pub(super) fn start(&mut self, now: Moment, old: BTreeMap<String, u64>) {
        if self.pass.is_empty() {
            if self.retry.wakeup().is_none() {
                self.retry = RetryTimer::default();
            } else if self.retry.take_due(now) {
                self.cursors.clear();
            }
            self.pass = old;
            self.began = now;
        }
        self.resume(now);
    }

    pub(super) fn resume(&mut self, now: Moment) {
        self.due = (!self.pass.is_empty()).then_some(now);
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.due
    }
}

impl Retention {
    /// The age at which a document expires, if a rule covers it.
    pub(crate) fn expiry_age(&self, name: &DocumentName) -> Option<Duration> {
        let policy = self.terms.policy.as_ref().filter(|_| name.as_str() != RULES_DOCUMENT)?;
        let rule = policy.expiry_prefix(name)?;
        policy.expiry().find(|(prefix, _)| prefix.as_str() == rule).map(|(_, age)| age)
    }
}

/// Returns the expired documents of the next page, unless the pass must wait.
fn next_page(space: &mut Space, step: &Step<'_>, own: AuthorKey) -> Result<Vec<DocumentName>, StoreError> {
    let Space { retention, freshness, over_quota, charter, index, .. } = space;
    let now = step.now.monotonic;
    let store = &step.transaction;
    let expiry = &mut retention.expiry;
    if freshness.is_awaited() || retention.progress == Progress::Unfinished || !retention.rivals.is_empty() {
        // The check may be old by the time that this ends.
        expiry.began = now;
        return Ok(Vec::new());
    }
    let Some(((prefix, commit), policy)) = expiry.pass.first_key_value().zip(retention.terms.policy.as_ref())
    else {
        return Ok(Vec::new());
    };
    let cursor = expiry.cursors.entry(prefix.clone()).or_insert_with(|| index.all());
    let range =
        KeyRange { start: Bound::Excluded(cursor), end: Bound::Excluded(&index.changed_from(commit + 1)) };
    let mut rows = store.rows(Table::Changed, range, PAGE_ROWS)?;
    let mut expired = Vec::from_iter(rows.iter().filter_map(|(key, _)| Some(changed_key(key)?.1)));
    expired.retain(|name| {
        // An unreadable document fails at its deletion, which reports it.
        policy.expiry_prefix(name) == Some(prefix)
            && name.as_str() != RULES_DOCUMENT
            && Source { store, space: *index, name }
                .record()
                .map_or(true, |record| record.is_some_and(|record| !record.deleted))
    });
    if !expired.is_empty()
        && charter.nodes().any(|member| member.key != own)
        && !is_planted("expire-without-sync")
    {
        let Some(checked) = freshness.guard.for_expiry(now, expiry.began) else { return Ok(Vec::new()) };
        if expired.extract_if(.., |name| !checked.covers(name) || over_quota.contains(name)).count() > 0 {
            expiry.retry.fail(now);
        }
    }
    match rows.pop() {
        Some((last, _)) => *cursor = last,
        None => drop(expiry.pass.pop_first()),
    }
    expiry.resume(now);
    Ok(expired)
}

/// Continues the pass by one page, if that is due.
pub(super) fn expire(writer: &mut impl DocumentWriter, step: &mut Step<'_>) -> Result<(), StoreError> {
    let own = writer.own_key();
    let space = writer.space_mut();
    if space.retention.expiry.due.take().is_none() {
        return Ok(());
    }
    let id = space.id;
    let mut is_loading = false;
    let annotation = Annotation::default().with_message(EXPIRED_MESSAGE).unwrap_or_default();
    let has_skipped = next_page(space, step, own).and_then(|mut names| {
        // The change feed does not show this step's changes yet.
        names.retain(|name| !step.touched.contains_key(&(id, name.clone())));
        run_page(step, "expire", names, |step, name| {
            match writer.write(step, name, Edit::Remove, &annotation) {
                Ok(()) => {}
                Err(WriteError::Loading) => is_loading = true,
                Err(WriteError::Refused(refusal)) => return Err(store_error(refusal)),
            }
            Ok(())
        })
    });
    if is_loading || has_skipped != Ok(false) {
        writer.space_mut().retention.expiry.retry.fail(step.now.monotonic);
    }
    has_skipped.map(drop)
}
