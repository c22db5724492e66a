//! Batches: many writes in one request. Each is a separate change, and results are in request order.
//!
//! Lines are submitted as they arrive and committed in groups. An invalid line gets its own problem and the batch
//! continues. Lines for one document are applied in order. Lines for different documents may be reordered: under
//! backpressure a document's queued lines are submitted together and share a signature. Nothing is atomic across lines.
//! If a client stops reading results, the batch stops reading its lines.

mod turns;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _, TryFutureExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream, Fuse, FuturesUnordered},
};
use starling_api::{Code, document::BatchResult, space::Role};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::REQUEST_ID_BYTES_MAX;
use starling_crdt::document::edit_bytes;
use starling_crdt::document::{Annotation, Edit};
use starling_crdt::replica::{Condition, Write};
use starling_crdt::replica::{WriteOptions, WriteOutcome, WriteRequest};

use self::turns::RoundRobinQueue;
use super::{
    Service, ServiceError,
    access::{Part, Target},
    backend::allowance::{Permits, Resource},
    limits::SUBMIT_TIME_MAX,
    refused, report,
    rules::SpaceRules,
};

/// Maximum writes in flight per batch: enough to fill a group commit. It also bounds how many new documents an import
/// builds at once, each of which takes about 20 KiB until its step ends.
const LINES_IN_FLIGHT_MAX: usize = 512;
/// Maximum memory of those writes. One line may exceed it.
const MEMORY_IN_FLIGHT_MAX: usize = 8 * 1024 * 1024;
/// The memory that a queued line may take for each byte that it is charged.
const MEMORY_PER_QUEUED_BYTE: usize = 6;

/// Maximum length of a batch's `Idempotency-Key`. The rest of the request ID is reserved for the line number.
const BATCH_ID_BYTES_MAX: usize = REQUEST_ID_BYTES_MAX - 21;

/// Maximum number of ready results sent in one chunk. The results of one commit become ready together.
const RESULTS_TOGETHER_MAX: usize = 256;

/// Lines read or submitted before yielding to other requests on the thread. They take under half a millisecond.
const LINES_PER_YIELD: usize = 64;

/// One line of a batch.
#[derive(Debug)]
#[non_exhaustive]
pub enum BatchItem {
    /// An edit to apply.
    Edit {
        /// The document.
        document: DocumentName,
        /// The edit.
        edit: Edit,
        /// Its approximate size, which limits how far the batch reads ahead.
        bytes: usize,
    },
    /// A line that could not be decoded. It keeps its position among the results.
    Invalid {
        /// The document it names, if that could be read.
        document: Option<String>,
        /// The decoding error.
        error: ServiceError,
    },
}

/// Options of a batch.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BatchOptions {
    /// An idempotency key. Each line uses it together with its line number.
    pub request_id: Option<String>,
    /// The number of the first line, when resuming. Default: 1.
    pub first: Option<u64>,
    /// The message and unit of every change. The service adds the name of the caller's token.
    pub annotation: Annotation,
    /// Records each [`Edit::Set`] even if it repeats this node's value. Other lines are not affected.
    pub always: bool,
    /// Like `always`, and each set beats concurrent ordinary writes.
    pub wins: bool,
    /// Refuses each line unless this node has applied its request ID.
    pub replay_only: bool,
}

impl BatchOptions {
    fn line_id(&self, read_before: u64) -> Option<String> {
        let number = self.first.unwrap_or(1).saturating_add(read_before);
        self.request_id.as_ref().map(|id| format!("{id}:{number}"))
    }
}

impl Service {
    /// Starts a batch of writes. Each line is authorized, applied and answered separately. If the caller's token
    /// expires or is revoked, the batch ends with that error as an additional result.
    pub fn batch(
        &self,
        space: &str,
        options: BatchOptions,
        lines: impl Stream<Item = BatchItem> + Send + 'static,
    ) -> Result<Batch, ServiceError> {
        let (node, space) = self.authorize_space(Role::Writer, space, Part::Summary)?;
        let slot = node.take(Resource::Batches)?;
        if let Some(id) = options.request_id.as_ref().filter(|id| id.len() > BATCH_ID_BYTES_MAX) {
            let detail = format!(
                "the Idempotency-Key of a batch must be 1 to {BATCH_ID_BYTES_MAX} bytes, not {}",
                id.len()
            );
            return Err(refused(Code::BadRequest, detail));
        }
        Ok(Batch {
            service: self.clone(),
            space,
            options: BatchOptions { annotation: self.with_token_name(options.annotation), ..options },
            lines: until_lapsed(self.clone(), lines.boxed()).fuse(),
            read: 0,
            waiting: RoundRobinQueue::default(),
            in_flight: FuturesUnordered::new(),
            memory_in_flight: 0,
            answers: BTreeMap::new(),
            answered: 0,
            submit_timeout: SUBMIT_TIME_MAX,
            _slot: slot,
        })
    }
}

/// Ends the lines with an error once the caller's token has expired or been revoked.
fn until_lapsed(caller: Service, lines: BoxStream<'static, BatchItem>) -> BoxStream<'static, BatchItem> {
    let watched = caller.clone();
    let last = stream::once(async move { caller.check_token().err() })
        .filter_map(|error| ready(error.map(|error| BatchItem::Invalid { document: None, error })));
    lines.take_until(async move { watched.lapsed().await }).chain(last).boxed()
}

/// A line number and its result.
type Answer = (u64, BatchResult);

/// A running batch. It makes progress only while its results are awaited.
pub struct Batch {
    service: Service,
    space: SpaceId,
    options: BatchOptions,
    lines: Fuse<BoxStream<'static, BatchItem>>,
    /// Lines read.
    read: u64,
    waiting: RoundRobinQueue,
    in_flight: FuturesUnordered<BoxFuture<'static, (usize, Answer)>>,
    /// The sum of the memory that each line in flight returns with its answer.
    memory_in_flight: usize,
    /// Results held back until those of earlier lines are ready. They span at most `turns::LINES_MAX` lines.
    answers: BTreeMap<u64, BatchResult>,
    /// Number of results returned.
    answered: u64,
    /// Maximum wait of a line for capacity in the request queue.
    submit_timeout: Duration,
    _slot: Permits,
}

impl Batch {
    /// Returns the next results in line order, or `None` after the last.
    pub async fn results(&mut self) -> Option<Vec<BatchResult>> {
        loop {
            self.read_arrived().await;
            let submitted_in_time = self.submit().await;
            let results = self.take_ordered_results();
            if !results.is_empty() {
                return Some(results);
            }
            if !submitted_in_time {
                continue;
            }
            let reads = self.has_capacity() && !self.lines.is_done();
            if !reads && self.in_flight.is_empty() {
                return None;
            }
            tokio::select! {
                Some((memory, answer)) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    self.memory_in_flight -= memory;
                    self.answer(answer);
                    // The other results of the same commit are ready too.
                    self.take_answers();
                }
                line = self.lines.next(), if reads => {
                    if let Some(line) = line {
                        self.take_line(line);
                    }
                }
            }
        }
    }

    /// Returns true if another line may be read. This bounds both the queued lines and the held-back results.
    fn has_capacity(&self) -> bool {
        self.read - self.answered < turns::LINES_MAX && self.waiting.has_capacity()
    }

    async fn read_arrived(&mut self) {
        let mut lines_since_yield = 0;
        while self.has_capacity()
            && let Some(Some(line)) = self.lines.next().now_or_never()
        {
            self.take_line(line);
            lines_since_yield += 1;
            if lines_since_yield == LINES_PER_YIELD {
                lines_since_yield = 0;
                yield_to_ready_tasks().await;
            }
        }
    }

    fn take_line(&mut self, line: BatchItem) {
        let number = self.read;
        self.read += 1;
        match line {
            BatchItem::Edit { document, edit, bytes } => {
                let condition = Condition::default();
                let request_id = self.options.line_id(number);
                self.waiting.push(
                    number,
                    bytes.max(edit_bytes(&edit) / MEMORY_PER_QUEUED_BYTE),
                    Write { space: self.space, document, edit, condition, request_id },
                );
            }
            BatchItem::Invalid { document, error } => self.answer((number, result(document, Err(error)))),
        }
    }

    /// Submits lines up to the in-flight limit. Returns false if that took longer than the timeout, so that ready
    /// results are sent before the client times out.
    async fn submit(&mut self) -> bool {
        let began = Instant::now();
        let mut lines_since_yield = 0;
        // The rules are read once for the lines that have arrived.
        let mut rules: Option<Arc<SpaceRules>> = None;
        while self.in_flight.len() < LINES_IN_FLIGHT_MAX
            && self.memory_in_flight < MEMORY_IN_FLIGHT_MAX
            && let Some((number, write)) = self.waiting.pop()
        {
            lines_since_yield += 1;
            if lines_since_yield == LINES_PER_YIELD {
                lines_since_yield = 0;
                yield_to_ready_tasks().await;
            }
            let doc = Some(write.document.as_str().to_owned());
            let memory = edit_bytes(&write.edit);
            let submitted = async {
                let rules = match &rules {
                    Some(rules) => rules,
                    None => rules
                        .insert(self.service.authorize(Role::Writer, Target::Any)?.rules(self.space).await?),
                };
                let annotation = self.options.annotation.clone();
                let annotation =
                    if self.options.always { annotation.with_always(&write.edit) } else { annotation };
                let annotation =
                    if self.options.wins { annotation.with_wins(&write.edit) } else { annotation };
                let options = WriteOptions::from(annotation)
                    .with_check(Some(rules.clone()))
                    .with_replay_only(self.options.replay_only);
                submit(&self.service, write, options, self.submit_timeout).await
            };
            match submitted.await {
                Ok(pending) => {
                    self.memory_in_flight += memory;
                    self.in_flight
                        .push(pending.map(move |outcome| (memory, (number, result(doc, outcome)))).boxed());
                }
                Err(refused) => self.answer((number, result(doc, Err(refused)))),
            }
            if began.elapsed() >= self.submit_timeout {
                self.take_answers();
                return false;
            }
        }
        true
    }

    /// Collects the results that are ready.
    fn take_answers(&mut self) {
        while let Some(Some((memory, answer))) = self.in_flight.next().now_or_never() {
            self.memory_in_flight -= memory;
            self.answer(answer);
        }
    }

    fn answer(&mut self, (number, answer): Answer) {
        self.answers.insert(number, answer);
    }

    fn take_ordered_results(&mut self) -> Vec<BatchResult> {
        let mut results = Vec::new();
        for _ in 0..RESULTS_TOGETHER_MAX {
            let Some(answer) = self.answers.remove(&self.answered) else { break };
            self.answered += 1;
            results.push(answer);
        }
        results
    }
}

/// Resumes once the worker has run the ready tasks and checked for I/O events. `yield_now` alone would end at hyper's
/// next poll, which follows at once.
async fn yield_to_ready_tasks() {
    tokio::spawn(tokio::task::yield_now()).await.ok();
}

/// Queues a write, and returns its outcome to wait for.
pub(super) async fn submit(
    service: &Service,
    write: Write,
    options: WriteOptions,
    timeout: Duration,
) -> Result<impl Future<Output = Result<WriteOutcome, ServiceError>> + use<>, ServiceError> {
    let space = write.space;
    let name = write.document.clone();
    let node =
        service.authorize(Role::Writer, Target::Space(space, Part::Named(write.document.as_str())))?.clone();
    let join = node.freshness().join_progress(space);
    let pending = node.submit(WriteRequest::single(write, options), timeout).await?;
    Ok(pending
        .stored()
        .map_err(move |rejected| join.explain(node.explain_write(space, &name, rejected.error))))
}

fn result(doc: Option<String>, outcome: Result<WriteOutcome, ServiceError>) -> BatchResult {
    let replayed = outcome.as_ref().is_ok_and(|stored| stored.is_replay);
    let outcome = outcome.map(|stored| report::heads(&stored.written.heads));
    BatchResult { doc, outcome: outcome.map_err(ServiceError::into_problem), replayed }
}

#[cfg(test)]
mod tests {
    use starling_crdt::replica::LocalRequest;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn ready_results_are_not_delayed_by_a_full_queue() {
        let (service, inbox) = Service::hanging();
        let space = SpaceId([1; 32]).to_string();
        let mut batch = service.batch(&space, BatchOptions::default(), stream::empty()).expect("a batch");
        batch.submit_timeout = Duration::from_millis(10);
        let wait = |batch: &mut Batch, number: u64| {
            let document = number.to_string().parse().expect("a name");
            batch.take_line(BatchItem::Edit { document, edit: Edit::Remove, bytes: 30 });
        };
        wait(&mut batch, 0);
        batch.submit().await;
        // Complete the first line, then fill the request queue.
        inbox.fail_waiting();
        for space in 0..=u8::MAX {
            let space = SpaceId([space; 32]);
            while inbox.push_request(LocalRequest::Members { space }, oneshot::channel().0).is_ok() {}
        }
        (1..4).for_each(|number| wait(&mut batch, number));
        let results = batch.results().await.expect("two lines were answered");
        assert_eq!(results.len(), 2, "the answer that was there, and the first refusal");
    }
}
