//! Runs reads on blocking threads, a bounded number at a time.
//!
//! A read needs a permit from its caller's allowance and one from the node's semaphores (`turns`). Reads of one
//! document queue behind each other, as do scans of one space, whose target has no document name. Historical reads can
//! be slow and have separate queues.

use std::collections::BTreeMap;

use starling_api::Code;
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::document::{Json, RejectedChange};
use starling_crdt::replica::LocalRequest;
use starling_crdt::view::{Built, Reader};
use tokio::task::{JoinSet, spawn_blocking};

use super::{
    Backend,
    allowance::{Permits, Resource},
    turns::ReadTarget,
};
use crate::{
    driver::value_cache::Rendered,
    inspect::{Inspected, Inspector},
    service::{
        error::{ServiceError, refused},
        read::{self, AutomergeFile},
    },
};

impl Backend {
    /// Statistics of the readers' document builds.
    pub(in crate::service) fn built(&self) -> Built {
        self.reader().built()
    }

    /// The current version of a document as JSON text. One that is in memory needs no other thread.
    pub(in crate::service) async fn current_text(
        &self,
        space: SpaceId,
        name: DocumentName,
    ) -> Result<Rendered, ServiceError> {
        if let Some(cached) = self.cached_text(space, &name) {
            return Ok(cached);
        }
        let node = self.clone();
        self.inspect((space, Some(name.clone())), BTreeMap::new(), move |inspector| {
            read::current_text(inspector, node.handle.values(), read::Access::Single, &name)
        })
        .await
    }

    /// A recent version of a document as JSON text; `None` if it cannot be read any more.
    pub(in crate::service) async fn recent_text(
        &self,
        space: SpaceId,
        name: DocumentName,
        heads: Vec<ChangeHash>,
    ) -> Option<Rendered> {
        if let Some(cached) = self.handle.values().get_any(space, &name, &heads) {
            return Some(cached);
        }
        let node = self.clone();
        let target = (space, Some(name.clone()));
        let read = move |inspector: &mut Inspector<'_>| {
            let cache = node.handle.values();
            let is_current =
                || read::heads(node.reader(), space, &name).is_ok_and(|current| current == heads);
            let known = cache.get_any(space, &name, &heads).or_else(|| {
                is_current()
                    .then(|| read::current_text(inspector, cache, read::Access::Single, &name).ok())?
            });
            let render = || {
                let value = inspector.with_document(&name, |document, _| {
                    Ok(document.existing_value(Some(&heads)).ok().flatten())
                });
                let value = value.ok().and_then(Result::ok).flatten().ok_or(())?;
                Ok::<_, ()>(Rendered { text: value.to_text().into(), heads: heads.clone() })
            };
            Ok(known
                .filter(|known| known.heads == heads)
                .or_else(|| cache.fill_earlier(space, &name, render).ok()))
        };
        self.inspect(target, BTreeMap::new(), read).await.ok()?
    }

    fn cached_text(&self, space: SpaceId, name: &DocumentName) -> Option<Rendered> {
        self.handle.values().get(space, name, &read::heads(self.reader(), space, name).ok()?)
    }

    /// The value of a long history at these heads, which is `None` if it was deleted. The replica reads any other
    /// version itself, and reports any error.
    pub(in crate::service) async fn old_value(
        &self,
        space: SpaceId,
        name: DocumentName,
        heads: Vec<ChangeHash>,
    ) -> Option<Option<Json>> {
        let target = ReadTarget::Historical(space, Some(name.clone()));
        let read = move |inspector: &mut Inspector<'_>| {
            let version = inspector.version_of(&name, &heads)?.filter(|_| !heads.is_empty());
            Ok(version.and_then(|version| version.existing_value(None).ok()))
        };
        self.inspect(target, BTreeMap::new(), read).await.ok()?
    }

    /// Exports the current document with its history as an Automerge file.
    pub(in crate::service) async fn automerge_file(
        &self,
        space: SpaceId,
        name: DocumentName,
    ) -> Result<AutomergeFile, ServiceError> {
        let document = name.clone();
        let target = ReadTarget::Historical(space, Some(name.clone()));
        let (file, poison) = self
            .inspect(target, BTreeMap::new(), move |inspector| {
                read::automerge_file(inspector.source().0, space, &document).map_err(|error| error.0)
            })
            .await?;
        self.quarantine(space, name, poison);
        Ok(file)
    }

    /// Runs `look` on a blocking thread, once it has the permits for `target`. `names` maps authors to node names.
    /// Changes that could not be applied are sent to the replica for quarantine.
    pub(in crate::service) async fn inspect<T: Send + 'static>(
        &self,
        target: impl Into<ReadTarget>,
        names: BTreeMap<AuthorKey, String>,
        mut look: impl FnMut(&mut Inspector<'_>) -> Inspected<T> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let target = target.into();
        let (ReadTarget::Current(space, _) | ReadTarget::Historical(space, _)) = target;
        let past_of = match &target {
            ReadTarget::Historical(_, name) => name.clone(),
            ReadTarget::Current(..) => None,
        };
        let join = self.freshness().join_progress(space);
        let (result, unbuilt) = self
            .on_a_thread(Some(target), move |reader| {
                let mut inspector = Inspector::new(reader, space, names);
                let result = inspector.consistently(past_of.as_ref(), &mut look);
                (result, inspector.take_unbuilt())
            })
            .await?;
        for (document, poison) in unbuilt {
            self.quarantine(space, document, poison);
        }
        let result = result.map_err(|problem| join.explain(ServiceError(problem)));
        if result.as_ref().is_err_and(|error| error.code() == Code::Joining) {
            // This names what the node waits for now.
            self.freshness().require_first_sync(space).await?;
        }
        result
    }

    /// Runs a scan of small documents on a blocking thread, in turn with the listings of `space`.
    pub(in crate::service) async fn peek_documents<T: Send + 'static>(
        &self,
        space: SpaceId,
        scan: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.on_a_thread(Some(ReadTarget::Current(space, None)), scan).await
    }

    /// Waits for the caller's allowance, and then for the node's permits.
    async fn document_permits(&self, target: ReadTarget) -> Permits {
        let mut permits = Permits::new();
        if let Some(credential) = &self.credential {
            permits.extend(self.turns.for_token(target.clone(), credential.hash.clone()).await);
        }
        permits.extend(self.acquire(Resource::DocumentReads).await);
        permits.extend(self.turns.for_documents(target).await);
        permits
    }

    /// Asks the replica to quarantine `poison`, the changes that were rejected when the document was built.
    fn quarantine(&self, space: SpaceId, document: DocumentName, poison: Vec<RejectedChange>) {
        if !poison.is_empty() {
            // If the request queue is full, the next read reports these changes again.
            let _ = self.handle.submit(LocalRequest::Quarantine { space, document, poison });
        }
    }

    /// Runs a read of store rows, or other blocking work, on a blocking thread. `work` must not build documents.
    pub(in crate::service) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.on_a_thread(None, work).await
    }

    async fn row_permits(&self) -> Permits {
        let mut permits = self.acquire(Resource::RowReads).await;
        permits.extend(self.turns.for_rows().await);
        permits
    }

    /// Runs slow or blocking work on a thread, with the permits for `target` or else for rows. They are held until it
    /// ends, even if the caller is cancelled.
    ///
    /// A task of its own waits for them. A stream is not polled while its client does not read, and a semaphore would
    /// still hand it the permit that other readers need.
    async fn on_a_thread<T: Send + 'static>(
        &self,
        target: Option<ReadTarget>,
        work: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let node = self.clone();
        // Dropping the set aborts the task, so a caller that has gone leaves the queue.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let permits = match target {
                Some(target) => node.document_permits(target).await,
                None => node.row_permits().await,
            };
            let reader = node.reader().clone();
            let working = spawn_blocking(move || {
                let _permits = permits;
                work(&reader)
            });
            working.await
        });
        match task.join_next().await {
            Some(Ok(Ok(result))) => Ok(result),
            _ => Err(refused(Code::Internal, "internal error during a read; see the node's log")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
            mpsc,
        },
        time::Duration,
    };

    use futures::FutureExt as _;
    use starling_api::{space::Role, token::Token};
    use starling_crdt::base::id::StoreId;
    use starling_crdt::store::MemoryStore;
    use tokio::{runtime::Builder, time::timeout};

    use super::*;
    use crate::driver::Shared;
    use crate::driver::handle::NodeHandle;
    use crate::monitoring::metrics::Metrics;
    use crate::process::clock::Clock;
    use crate::service::Service;
    use crate::service::access::Target;
    use crate::service::token_store::Credential;

    #[test]
    fn the_reads_of_a_token_leave_permits_for_local_callers() {
        let service = Service::hanging().0;
        let local = service.authorize(Role::Admin, Target::Node).expect("full access");
        let token = Credential::new("hash".to_owned(), Token::new("till".to_owned(), Role::Reader));
        let till = local.for_token(token.expect("valid"));
        let target = |name: &str| ReadTarget::Current(SpaceId([1; 32]), DocumentName::new(name).ok());
        let names = ["a", "a", "a", "a", "b", "c", "d", "e", "f", "g", "h"];
        let mut reads = names.map(|name| Box::pin(till.document_permits(target(name))));
        let mut running: Vec<_> = reads.iter_mut().filter_map(|read| read.now_or_never()).collect();
        assert_eq!(running.len(), 4);
        assert!(local.document_permits(target("h")).now_or_never().is_some());
        let mut same = Box::pin(local.document_permits(target("a")));
        assert!((&mut same).now_or_never().is_none());
        running.remove(0);
        assert!(same.now_or_never().is_some(), "it does not wait for the token's other reads");
    }

    #[tokio::test]
    async fn a_read_that_is_no_longer_polled_delays_no_other() {
        let service = Service::hanging().0;
        let node = service.authorize(Role::Admin, Target::Node).expect("full access");
        let target = ReadTarget::Current(SpaceId([1; 32]), DocumentName::new("config").ok());
        let read = || node.inspect(target.clone(), BTreeMap::new(), |_| Ok(()));
        let running = node.document_permits(target.clone()).await;
        let mut stalled = Box::pin(read());
        assert!((&mut stalled).now_or_never().is_none());
        drop(running);
        timeout(Duration::from_secs(20), read()).await.expect("the permit is passed on").expect("read");
        stalled.await.expect("its result is kept");
    }

    #[test]
    fn readers_of_a_slow_document_take_one_thread_and_those_who_went_away_none() {
        // Fewer threads than readers. Dropping the runtime joins them, so it must outlive the channels they wait on.
        let threads = Builder::new_current_thread().max_blocking_threads(2).enable_time().build();
        let runtime = threads.expect("threads");
        let reader = Reader::new(Arc::new(MemoryStore::new(StoreId([1; 16]))), 0);
        let key = AuthorKey([1; 32]);
        let metrics = Metrics::new();
        let clock = Clock::start();
        let handle = NodeHandle::new(key, Arc::default(), Shared::default(), reader, metrics, clock);
        let node = Backend::new(handle, crate::service::Host::for_test());
        let target = |name: &str| (SpaceId([1; 32]), DocumentName::new(name).ok());
        let begun = Arc::new(AtomicUsize::new(0));
        let mut waiting = Vec::new();
        let mut held = Vec::new();
        runtime.block_on(async {
            for _ in 0..4 {
                let begun = begun.clone();
                let (hold, until) = mpsc::channel::<()>();
                let mut read = Box::pin(node.inspect(target("slow"), BTreeMap::new(), move |_| {
                    begun.fetch_add(1, Ordering::Relaxed);
                    Ok(until.recv().is_err())
                }));
                assert!((&mut read).now_or_never().is_none());
                waiting.push(read);
                held.push(hold);
            }
            let others = async {
                node.inspect(target("other"), BTreeMap::new(), |_| Ok(())).await.expect("read");
                node.run_blocking(|_| ()).await.expect("read");
            };
            timeout(Duration::from_secs(20), others).await.expect("a thread is left for others");
            waiting.clear();
            held.clear();
            let again = node.inspect(target("slow"), BTreeMap::new(), |_| Ok(()));
            timeout(Duration::from_secs(20), again).await.expect("its turn comes").expect("read");
        });
        assert_eq!(begun.load(Ordering::Relaxed), 1);
    }
}
