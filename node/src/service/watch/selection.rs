//! Applies a value filter to the events of a watch.
//!
//! The watch remembers the names that match, so that it can report those that stop matching and stay silent about the
//! rest. Where it cannot know whether a document matched before, it reports it: a needless event is harmless to a
//! follower, and a missed one is not.

use std::{collections::BTreeSet, sync::Arc};

use starling_api::{Code, feed::Change, listing::ListingQuery};

use super::Watch;
use crate::service::{ServiceError, backend::Backend};
use starling_api::filter::Filter;

/// Most names remembered. Beyond that, every change to a name that does not match is reported.
const MATCHING_MAX: usize = 65_536;

/// The watch's knowledge of the value that a change replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Earlier {
    /// If it matched, its name is remembered.
    Known,
    /// The watcher may hold a value that this watch has not seen.
    Unknown,
    /// The watcher has no value.
    Absent,
}

pub(super) struct Selection {
    text: String,
    filter: Arc<Filter>,
    /// Space IDs and names.
    matching: BTreeSet<(String, String)>,
    has_overflowed: bool,
}

impl Selection {
    pub(super) fn new(text: &str) -> Result<Self, ServiceError> {
        let filter = Arc::new(Filter::parse(text)?);
        Ok(Self { text: text.to_owned(), filter, matching: BTreeSet::new(), has_overflowed: false })
    }

    /// Learns which documents match now.
    pub(super) async fn scan(&mut self, watch: &Watch) -> Result<(), ServiceError> {
        for space in watch.spaces.list()?.iter().map(ToString::to_string) {
            let mut query = ListingQuery::default();
            query.prefix = Some(watch.prefix.clone());
            query.filter = Some(self.text.clone());
            while !self.has_overflowed {
                // A document that cannot be tested must not end the watch, or it would end every resumed one too.
                let Ok(page) = watch.caller.list(&space, query.clone()).await else {
                    self.has_overflowed = true;
                    break;
                };
                page.items.into_iter().for_each(|item| self.remember((space.clone(), item.document.name)));
                query.after = page.next;
                if query.after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the event to send for a change, if any. A change whose value is unreadable counts as matching.
    pub(super) async fn select(
        &mut self,
        node: &Backend,
        mut change: Change,
        earlier: Earlier,
    ) -> Result<Option<Change>, ServiceError> {
        let key = (change.space.clone(), change.name.clone());
        if !change.deleted && self.matches(node, &change).await? {
            self.remember(key);
            return Ok(Some(change));
        }
        let may_have_matched =
            self.matching.remove(&key) || self.has_overflowed || earlier == Earlier::Unknown;
        change.unmatched = !change.deleted;
        change.value = None;
        change.event.deleted = true;
        Ok((may_have_matched && earlier != Earlier::Absent).then_some(change))
    }

    async fn matches(&self, node: &Backend, change: &Change) -> Result<bool, ServiceError> {
        let Some(value) = change.value.clone() else { return Ok(true) };
        let filter = self.filter.clone();
        let name = change.name.clone();
        match node.run_blocking(move |_| filter.matches(&name, &value).map_err(ServiceError::from)).await? {
            Err(error) if error.code() != Code::Internal => {
                tracing::warn!(
                    event = "watch_filter_failed",
                    document = change.name,
                    detail = error.0.detail,
                    "a watch event was sent although its filter gave no answer"
                );
                Ok(true)
            }
            answer => answer,
        }
    }

    fn remember(&mut self, key: (String, String)) {
        if self.matching.len() < MATCHING_MAX {
            self.matching.insert(key);
        } else {
            self.has_overflowed = true;
        }
    }
}
