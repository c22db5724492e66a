//! The spaces that a watch follows, and their change feeds merged in commit order.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use starling_api::fleet;
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::store::Incomplete;
use starling_crdt::store::tables::DocumentRecord;
use starling_crdt::view::{ReadFault, Reader};

use super::{PAGE_CHANGES, check_feed};
use crate::service::{Service, ServiceError, backend::Backend, read};

#[derive(Clone)]
pub(super) enum Followed {
    One(SpaceId),
    /// The spaces that match a pattern and that the caller may read, now or later.
    Matching {
        caller: Service,
        node: Backend,
        pattern: String,
    },
}

impl Followed {
    /// The space, unless the watch has a pattern.
    pub(super) fn single(&self) -> Option<SpaceId> {
        if let Self::One(space) = self { Some(*space) } else { None }
    }

    pub(super) fn list(&self) -> Result<Vec<SpaceId>, ServiceError> {
        match self {
            Self::One(space) => Ok(vec![*space]),
            Self::Matching { node, .. } => {
                let names = node.space_names()?;
                Ok(names
                    .iter()
                    .filter(|(space, name)| self.selects(**space, name))
                    .map(|(space, _)| *space)
                    .collect())
            }
        }
    }

    pub(super) fn includes(&self, space: SpaceId) -> bool {
        match self {
            Self::One(only) => *only == space,
            Self::Matching { .. } => self.name(space).is_some_and(|name| self.selects(space, &name)),
        }
    }

    fn selects(&self, space: SpaceId, name: &str) -> bool {
        let Self::Matching { caller, node, pattern } = self else { return false };
        fleet::matches(pattern, name)
            && caller.may_see(space, name)
            && node.freshness().require_membership(space).is_ok()
    }

    /// The name to report with a space's changes. A watch of one space has none.
    pub(super) fn name(&self, space: SpaceId) -> Option<String> {
        let Self::Matching { node, .. } = self else { return None };
        node.space_names().ok()?.get(&space).cloned()
    }
}

/// Whole commits, in order.
#[derive(Default)]
pub(super) struct Page {
    pub(super) changes: Vec<(SpaceId, DocumentName, DocumentRecord)>,
    /// The commit up to which nothing is left out.
    pub(super) reached: u64,
    pub(super) more: bool,
    /// For each space, the commit up to which it is known to have no further change. The next page need not look there.
    pub(super) empty_until: BTreeMap<SpaceId, u64>,
    /// The incomplete transactions as of `reached`, if they were asked for and this is the last page.
    pub(super) incomplete: Option<BTreeMap<SpaceId, Incomplete>>,
}

/// Reads a page of one space from a snapshot. Pruned deletions matter only after `needed_from`.
pub(super) fn read_one(
    reader: &Reader,
    space: SpaceId,
    since: u64,
    needed_from: u64,
) -> Result<Page, ServiceError> {
    check_feed(reader, space, needed_from)?;
    let page = reader.changed_since(space, since, PAGE_CHANGES)?;
    let changes = page.documents.into_iter().map(|(name, record)| (space, name, record)).collect();
    Ok(Page { changes, reached: page.reached, more: page.more, ..Page::default() })
}

/// Like [`read_one`] for several spaces, each from its own commit. It reads one commit ahead in each.
pub(super) fn read_merged(
    reader: &Reader,
    starts: BTreeMap<SpaceId, u64>,
    needed_from: u64,
) -> Result<Page, ServiceError> {
    let now = read::position(reader)?.commit;
    // Each space waits with the earliest commit in which it may have changed.
    let mut queue =
        BinaryHeap::from_iter(starts.into_iter().map(|(space, since)| Reverse((since + 1, space))));
    let mut page = Page { reached: now, ..Page::default() };
    let mut ahead = BTreeMap::new();
    let mut last = 0;
    while let Some(Reverse((commit, space))) =
        queue.peek().copied().filter(|Reverse((commit, _))| *commit <= now)
    {
        if page.changes.len() >= PAGE_CHANGES && commit > last {
            page.reached = commit - 1;
            page.more = true;
            break;
        }
        queue.pop();
        let next = if let Some(documents) = ahead.remove(&space) {
            page.changes.extend(Vec::into_iter(documents).map(|(name, record)| (space, name, record)));
            last = commit;
            commit + 1
        } else {
            match reader.changed_since(space, commit - 1, 1) {
                Err(ReadFault::UnknownSpace(_)) => continue,
                found => {
                    let found = found?;
                    check_feed(reader, space, needed_from.max(commit - 1))?;
                    if found.reached >= commit {
                        ahead.insert(space, found.documents);
                        found.reached
                    } else {
                        now + 1
                    }
                }
            }
        };
        queue.push(Reverse((next, space)));
    }
    page.empty_until = queue.into_iter().map(|Reverse((commit, space))| (space, commit - 1)).collect();
    Ok(page)
}
