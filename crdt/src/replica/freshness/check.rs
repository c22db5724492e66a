//! A *check* is a new sync with every connected member. It precedes a step that would do harm on an old copy.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::history::ItemKey;
use crate::id::{AuthorKey, DocumentName};
use crate::replica::background::RetryTimer;
use crate::time::Moment;

/// Time that the other members get to connect after the first, when the node starts or an outage ends.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Time after the first confirmation for which a check waits for a member from which nothing is being fetched.
const STRAGGLER_TIME: Duration = Duration::from_secs(30);

/// The members of a space that this node is connected to.
pub(super) struct Neighbours {
    /// Each with the start of its connection.
    pub(super) connected: Vec<(AuthorKey, Moment)>,
    pub(super) is_everyone: bool,
    pub(super) is_fetching: bool,
}

/// A check that is running.
#[derive(Default)]
pub(super) struct Check {
    pub(super) result: Checked,
    synced: BTreeSet<AuthorKey>,
    /// Set once a current member has confirmed the copy.
    deadline: Option<Moment>,
    retry: RetryTimer,
    pub(super) wakeup: Option<Moment>,
}

/// The result of a check.
#[derive(Default)]
pub(crate) struct Checked {
    pub(crate) began: Moment,
    /// The documents of which a member has changes that this node could not store, by [`ItemKey::document`].
    unfetched: BTreeSet<[u8; 8]>,
}

impl Checked {
    /// Returns true if this node has every change to the document that the members had.
    pub(crate) fn covers(&self, name: &DocumentName) -> bool {
        !self.unfetched.contains(&ItemKey::range_of(name).0.document())
    }
}

impl Check {
    pub(super) fn new(began: Moment) -> Self {
        Self { result: Checked { began, ..Checked::default() }, wakeup: Some(began), ..Self::default() }
    }

    pub(super) fn on_session(&mut self, now: Moment, peer: AuthorKey, confirms: bool, unfetched: &[ItemKey]) {
        self.synced.insert(peer);
        self.result.unfetched.extend(unfetched.iter().map(|item| item.document()));
        if confirms {
            self.deadline.get_or_insert(now + STRAGGLER_TIME);
        }
    }

    /// Returns the members to sync with now, or `None` if the check is complete.
    pub(super) fn advance(&mut self, now: Moment, neighbours: &Neighbours) -> Option<Vec<AuthorKey>> {
        let keys = neighbours.connected.iter().map(|(key, _)| *key);
        let pending =
            Vec::from_iter(keys.filter(|key| self.deadline.is_none() || !self.synced.contains(key)));
        let first =
            neighbours.connected.iter().map(|(_, since)| *since).min().filter(|_| !neighbours.is_everyone);
        let end = match self.deadline {
            Some(_) if pending.is_empty() => Some(first.map_or(now, |first| first + CONNECT_TIME)),
            deadline => deadline.filter(|_| !neighbours.is_fetching),
        };
        if end.is_some_and(|end| end <= now) {
            return None;
        }
        let is_due = self.retry.wakeup().is_none() || self.retry.take_due(now);
        if pending.is_empty() {
            self.retry = RetryTimer::default();
        } else {
            self.retry.fail(now);
        }
        self.wakeup = end.into_iter().chain(self.retry.wakeup()).min();
        Some(if is_due { pending } else { Vec::new() })
    }
}
