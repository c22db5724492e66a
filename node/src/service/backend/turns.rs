//! Concurrency limits for reads. A waiting read holds no thread.
//!
//! A bounded number of reads run at once, and each holds its permit until it ends, even if its caller is cancelled.
//! Each document has at most one read of its current version and one of its past. A slow build therefore delays only
//! that document's readers, and every permit can build a different document. The number of waiting reads is bounded by
//! the request limit, not here.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
};

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::locks::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::service::limits::{DOCUMENTS_READ_MAX, ROWS_READ_MAX};

/// The target of a read: a document or, without a name, the documents scanned for a page of the whole space.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::service) enum ReadTarget {
    Current(SpaceId, Option<DocumentName>),
    /// Historical reads can be slow, so current reads do not queue behind them.
    Historical(SpaceId, Option<DocumentName>),
}

impl From<(SpaceId, Option<DocumentName>)> for ReadTarget {
    fn from((space, name): (SpaceId, Option<DocumentName>)) -> Self {
        Self::Current(space, name)
    }
}

/// A target, and the token whose reads of it are queued. Without a token it is the queue that all callers share.
type QueueKey = (ReadTarget, Option<Arc<str>>);

/// The semaphores that limit reads.
pub(super) struct ReadPermits {
    rows: Arc<Semaphore>,
    documents: Arc<Semaphore>,
    /// One semaphore for each target that is being read or waited for.
    targets: Mutex<BTreeMap<QueueKey, Weak<Semaphore>>>,
}

impl Default for ReadPermits {
    fn default() -> Self {
        Self {
            rows: Arc::new(Semaphore::new(ROWS_READ_MAX)),
            documents: Arc::new(Semaphore::new(DOCUMENTS_READ_MAX)),
            targets: Mutex::default(),
        }
    }
}

impl ReadPermits {
    /// Acquires the permit for a read that builds no document.
    pub(super) async fn for_rows(&self) -> Vec<OwnedSemaphorePermit> {
        turn(&self.rows).await.into_iter().collect()
    }

    /// Acquires the permits for a read that may build a document. The target's permit comes first, so that all reads of
    /// one target use at most one thread.
    pub(super) async fn for_documents(&self, target: impl Into<ReadTarget>) -> Vec<OwnedSemaphorePermit> {
        let target = turn(&self.target((target.into(), None))).await;
        target.into_iter().chain(turn(&self.documents).await).collect()
    }

    /// Acquires a token's own permit for a target. Its other reads of the target wait here, so they neither use up its
    /// allowance nor stand in front of other callers.
    pub(super) async fn for_token(
        &self,
        target: ReadTarget,
        token: Arc<str>,
    ) -> Option<OwnedSemaphorePermit> {
        turn(&self.target((target, Some(token)))).await
    }

    fn target(&self, target: QueueKey) -> Arc<Semaphore> {
        let mut targets = lock(&self.targets);
        targets.retain(|_, turn| turn.strong_count() > 0);
        targets.get(&target).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::new(Semaphore::new(1));
            targets.insert(target, Arc::downgrade(&turn));
            turn
        })
    }
}

/// Always returns a permit, because these semaphores are never closed.
async fn turn(of: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    of.clone().acquire_owned().await.ok()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_bounded_number_of_documents_is_read_at_once_and_each_by_one() {
        let turns = ReadPermits::default();
        let turn = |number: usize| {
            let name = DocumentName::new(format!("d/{number}")).ok();
            turns.for_documents((SpaceId([1; 32]), name)).now_or_never()
        };
        let mut reading: Vec<_> = (0..DOCUMENTS_READ_MAX).map(turn).collect();
        assert!(reading.iter().all(Option::is_some));
        assert!(turn(DOCUMENTS_READ_MAX).is_none());
        reading.pop();
        assert!(turn(0).is_none(), "somebody reads it");
        assert!(turn(DOCUMENTS_READ_MAX).is_some());
        let past = ReadTarget::Historical(SpaceId([1; 32]), DocumentName::new("d/0").ok());
        assert!(turns.for_documents(past).now_or_never().is_some());
        assert!(turns.for_rows().now_or_never().is_some());
        reading.clear();
        assert!(turn(0).is_some());
        assert_eq!(turns.targets.lock().expect("nobody panicked").len(), 1, "what nobody reads is forgotten");
    }
}
