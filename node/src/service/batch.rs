//! A batch: many writes in one request, each its own change, answered in the order they came.
//!
//! Lines go to the node as they arrive and are committed in groups; a line that is wrong gets its own
//! problem and the rest goes on. Lines about one document happen in their order. Those of different
//! documents may not: while more arrive than the node takes, each document has all that came for it at one
//! turn, and they share a signature. Nothing is atomic across lines. A client that does not read its
//! results is not read from either.

mod turns;

use std::{
    collections::BTreeMap,
    future::poll_fn,
    task::Poll,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _, TryFutureExt as _,
    future::BoxFuture,
    stream::{BoxStream, Fuse, FuturesUnordered},
};
use starling_api::{Code, document::BatchResult, space::Role};
use starling_crdt::{
    document::Edit,
    id::{DocumentName, SpaceId},
    limits::REQUEST_ID_BYTES_MAX,
    replica::{Condition, Write, Written},
};
use tokio::sync::OwnedSemaphorePermit;

use self::turns::Turns;
use super::{
    Service, ServiceError,
    access::{Part, Target},
    limits::SUBMIT_TIME_MAX,
    refused, report,
};

/// Writes of one batch that are under way at once: enough to fill a commit group. It also bounds how many
/// new documents of an import are built at once, each of which takes some 20 KiB until its step ends.
const LINES_UNDER_WAY_MAX: usize = 512;

/// Longest `Idempotency-Key` of a batch: what is left for it beside the number of a line.
const BATCH_ID_BYTES_MAX: usize = REQUEST_ID_BYTES_MAX - 21;

/// Results that leave in one piece when they are there at once, as those of one commit are.
const RESULTS_TOGETHER_MAX: usize = 256;

/// Lines read or handed over at a stretch; then other requests on the same thread have their turn. hyper asks for results
/// twice before it lets go, so a turn is two stretches, less than half a millisecond.
const LINES_AT_A_STRETCH: usize = 32;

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
    /// A line that could not be decoded. It keeps its place among the results.
    Invalid {
        /// The document it names, if that could be read.
        document: Option<String>,
        /// What is wrong with it.
        error: ServiceError,
    },
}

/// Makes a batch safe to send again.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BatchOptions {
    /// An idempotency key. Each line uses it together with its line number.
    pub request_id: Option<String>,
    /// The number of the first line, when resuming. Default: 1.
    pub first: Option<u64>,
}

impl BatchOptions {
    fn line_id(&self, read_before: u64) -> Option<String> {
        let number = self.first.unwrap_or(1).saturating_add(read_before);
        self.request_id.as_ref().map(|id| format!("{id}:{number}"))
    }
}

impl Service {
    /// Starts a batch of writes. Each line is authorized, applied and answered separately.
    pub fn batch(
        &self,
        space: &str,
        options: BatchOptions,
        lines: impl Stream<Item = BatchItem> + Send + 'static,
    ) -> Result<Batch, ServiceError> {
        let (node, space) = self.authorize_space(Role::Writer, space, Part::Summary)?;
        let slot = node.batches.take()?;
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
            options,
            lines: lines.boxed().fuse(),
            read: 0,
            waiting: Turns::default(),
            under_way: FuturesUnordered::new(),
            answers: BTreeMap::new(),
            answered: 0,
            patience: SUBMIT_TIME_MAX,
            _slot: slot,
        })
    }
}

/// A result, and the number of the line it answers.
type Answer = (u64, BatchResult);

/// A batch on its way. Nothing happens in it but while somebody waits for its results.
pub struct Batch {
    service: Service,
    space: SpaceId,
    options: BatchOptions,
    lines: Fuse<BoxStream<'static, BatchItem>>,
    /// Lines read.
    read: u64,
    waiting: Turns,
    under_way: FuturesUnordered<BoxFuture<'static, Answer>>,
    /// Answers whose turn has not come: to lines that were read and do not wait, no more than
    /// `turns::LINES_MAX` before the last one read.
    answers: BTreeMap<u64, BatchResult>,
    /// Lines answered.
    answered: u64,
    /// How long a line waits for room in the node.
    patience: Duration,
    _slot: OwnedSemaphorePermit,
}

impl Batch {
    /// The next results, in the order of their lines; none when every line was answered.
    pub async fn results(&mut self) -> Option<Vec<BatchResult>> {
        loop {
            self.read_arrived().await;
            let found_room = self.submit().await;
            let results = self.in_order();
            if !results.is_empty() {
                return Some(results);
            }
            if !found_room {
                continue;
            }
            let reads = self.has_room() && !self.lines.is_done();
            if !reads && self.under_way.is_empty() {
                return None;
            }
            tokio::select! {
                Some(answer) = self.under_way.next(), if !self.under_way.is_empty() => {
                    self.answer(answer);
                    // What one commit made durable is there at once.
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

    /// Whether another line may be read: neither those that wait nor the answers kept back grow without end.
    fn has_room(&self) -> bool {
        self.read - self.answered < turns::LINES_MAX && self.waiting.has_room()
    }

    async fn read_arrived(&mut self) {
        let mut stretch = 0;
        while self.has_room()
            && let Some(Some(line)) = self.lines.next().now_or_never()
        {
            self.take_line(line);
            stretch += 1;
            if stretch == LINES_AT_A_STRETCH {
                stretch = 0;
                others_first().await;
            }
        }
    }

    fn take_line(&mut self, line: BatchItem) {
        let number = self.read;
        self.read += 1;
        match line {
            BatchItem::Edit { document, edit, bytes } => {
                let (condition, request_id) = (Condition::default(), self.options.line_id(number));
                self.waiting.push(
                    number,
                    bytes,
                    Write { space: self.space, document, edit, condition, request_id },
                );
            }
            BatchItem::Invalid { document, error } => self.answer((number, result(document, Err(error)))),
        }
    }

    /// Hands over as many lines as may be under way. Says no when they waited too long for room: results may be
    /// there meanwhile, and a client that hears nothing gives up.
    async fn submit(&mut self) -> bool {
        let (began, mut stretch) = (Instant::now(), 0);
        while self.under_way.len() < LINES_UNDER_WAY_MAX
            && let Some((number, write)) = self.waiting.pop()
        {
            stretch += 1;
            if stretch == LINES_AT_A_STRETCH {
                stretch = 0;
                others_first().await;
            }
            let doc = Some(write.document.as_str().to_owned());
            match submit(&self.service, write, self.patience).await {
                Ok(pending) => {
                    self.under_way.push(pending.map(move |outcome| (number, result(doc, outcome))).boxed())
                }
                Err(refused) => {
                    self.answer((number, result(doc, Err(refused))));
                    if self.service.check_token().is_err() {
                        self.lines = futures::stream::empty().boxed().fuse();
                    }
                }
            }
            if began.elapsed() >= self.patience {
                self.take_answers();
                return false;
            }
        }
        true
    }

    /// Takes the answers that are there.
    fn take_answers(&mut self) {
        while let Some(Some(answer)) = self.under_way.next().now_or_never() {
            self.answer(answer);
        }
    }

    fn answer(&mut self, (number, answer): Answer) {
        self.answers.insert(number, answer);
    }

    fn in_order(&mut self) -> Vec<BatchResult> {
        let mut results = Vec::new();
        for _ in 0..RESULTS_TOGETHER_MAX {
            let Some(answer) = self.answers.remove(&self.answered) else { break };
            self.answered += 1;
            results.push(answer);
        }
        results
    }
}

/// Goes to the end of the worker's queue, where tokio's own `yield_now` comes before the tasks that are ready.
async fn others_first() {
    let mut waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Queues a write, and returns its outcome to wait for.
async fn submit(
    service: &Service,
    write: Write,
    timeout: Duration,
) -> Result<impl Future<Output = Result<Written, ServiceError>> + use<>, ServiceError> {
    let space = write.space;
    let node =
        service.authorize(Role::Writer, Target::Space(space, Part::Named(write.document.as_str())))?.clone();
    let pending = node.submit(write, timeout).await?;
    Ok(pending.written().map_err(move |error| node.host.readiness.explain(space, error)))
}

fn result(doc: Option<String>, outcome: Result<Written, ServiceError>) -> BatchResult {
    let outcome = outcome.map(|written| report::heads(&written.heads));
    BatchResult { doc, outcome: outcome.map_err(ServiceError::into_problem) }
}

#[cfg(test)]
mod tests {
    use starling_crdt::replica::LocalRequest;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn results_do_not_wait_until_every_line_found_no_room() {
        let (service, inbox) = Service::hanging();
        let space = SpaceId([1; 32]).to_string();
        let mut batch =
            service.batch(&space, BatchOptions::default(), futures::stream::empty()).expect("a batch");
        batch.patience = Duration::from_millis(10);
        let wait = |batch: &mut Batch, number: u64| {
            let document = number.to_string().parse().expect("a name");
            batch.take_line(BatchItem::Edit { document, edit: Edit::Remove, bytes: 30 });
        };
        wait(&mut batch, 0);
        batch.submit().await;
        // Its answer is there, and then the node takes nothing more.
        inbox.fail_waiting();
        for space in 0..=u8::MAX {
            let space = SpaceId([space; 32]);
            while inbox.ask(LocalRequest::Members { space }, oneshot::channel().0).is_ok() {}
        }
        (1..4).for_each(|number| wait(&mut batch, number));
        let results = batch.results().await.expect("two lines were answered");
        assert_eq!(results.len(), 2, "the answer that was there, and the first refusal");
    }
}
