//! Validation threads: decrypt and check network messages before they reach the replica.
//!
//! Each thread has its own bounded queue. All messages from a peer go to one thread, which preserves their order. If a
//! queue is full, the event is returned to the network, which drops or retries it. A thread that has a large response
//! starts helpers for it, so that a join uses as many cores as there are validation threads.
//!
//! A panic during validation is a bug in this program. It is counted and logged, the event is discarded, and the thread
//! continues.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::INBOX_INPUTS_MAX;
use starling_crdt::protocol::gossip::{MessageValidator, Refused, ValidatedFrame};
use starling_crdt::replica::{Input, MessageToken};

use super::Inbox;
use crate::monitoring::metrics::Metrics;
use crate::network::Event;

/// Maximum number of validation threads. There is at most one per core, since more would only compete with the replica.
const THREADS_MAX: usize = 4;
/// Queue capacity per thread. It exceeds the network's per-peer limit, so that a peer that floods one space can still
/// deliver messages in another.
const QUEUED_MAX: usize = INBOX_INPUTS_MAX / 8 * 5;
/// Maximum queued bytes across all threads.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// An event awaiting validation. `token` is meaningful only for gossip.
pub(crate) struct Unvalidated {
    pub(crate) event: Event,
    pub(crate) token: MessageToken,
}

impl Unvalidated {
    /// The sender and payload size, or `None` if the event needs no validation.
    fn sender_and_size(&self) -> Option<(AuthorKey, usize)> {
        match &self.event {
            Event::Gossip { from: peer, payload: body, .. }
            | Event::Request { peer, body, .. }
            | Event::Response { peer, result: Ok(body), .. } => Some((*peer, body.len())),
            _ => None,
        }
    }
}

/// The validation threads. They exit when this is dropped.
pub(crate) struct Validation {
    queues: Vec<SyncSender<Unvalidated>>,
    queued_bytes: Arc<AtomicUsize>,
}

impl Validation {
    /// Starts the threads.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub(crate) fn start(
        validator: &MessageValidator,
        inbox: &Arc<Inbox>,
        metrics: &Metrics,
    ) -> std::io::Result<(Self, Vec<JoinHandle<()>>)> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = cores.min(THREADS_MAX);
        Self::start_threads(threads, inbox, metrics, {
            let validator = validator.clone();
            move |raw| validate(raw, &validator, threads)
        })
    }

    fn start_threads(
        count: usize,
        inbox: &Arc<Inbox>,
        metrics: &Metrics,
        check: impl Fn(Unvalidated) -> Option<Input> + Clone + Send + 'static,
    ) -> std::io::Result<(Self, Vec<JoinHandle<()>>)> {
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let mut queues = Vec::new();
        let mut threads = Vec::new();
        for number in 0..count {
            let (queue, queued) = sync_channel(QUEUED_MAX);
            let screen = Worker {
                inbox: inbox.clone(),
                queued_bytes: queued_bytes.clone(),
                metrics: metrics.clone(),
                check: check.clone(),
            };
            let thread = std::thread::Builder::new()
                .name(format!("screening-{number}"))
                .spawn(move || screen.all(&queued))?;
            queues.push(queue);
            threads.push(thread);
        }
        Ok((Self { queues, queued_bytes }, threads))
    }

    /// Queues an event. Returns it if the queue is full or it needs no validation.
    pub(crate) fn queue(&self, raw: Unvalidated) -> Result<(), Box<Unvalidated>> {
        let Some((peer, bytes)) = raw.sender_and_size() else { return Err(Box::new(raw)) };
        let full = self.queued_bytes.load(Ordering::Relaxed) + bytes > QUEUED_BYTES_MAX;
        let Some(queue) =
            self.queues.get(usize::from(peer.0[0]) % self.queues.len().max(1)).filter(|_| !full)
        else {
            return Err(Box::new(raw));
        };
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        queue.try_send(raw).map_err(|error| {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            match error {
                TrySendError::Full(raw) | TrySendError::Disconnected(raw) => Box::new(raw),
            }
        })
    }
}

/// The state of one validation thread.
struct Worker<C> {
    inbox: Arc<Inbox>,
    queued_bytes: Arc<AtomicUsize>,
    metrics: Metrics,
    check: C,
}

impl<C: Fn(Unvalidated) -> Option<Input>> Worker<C> {
    /// Validates queued events until the channel closes.
    fn all(&self, queued: &Receiver<Unvalidated>) {
        for raw in queued {
            let bytes = raw.sender_and_size().map_or(0, |(_, bytes)| bytes);
            if let Some(input) = self.validate_or_fallback(raw) {
                self.inbox.push_remote(input, bytes);
            }
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn validate_or_fallback(&self, raw: Unvalidated) -> Option<Input> {
        let fallback = fallback(&raw);
        // Unwind safe: the validator's maps change by single inserts, and all other state belongs to this event.
        catch_unwind(AssertUnwindSafe(|| (self.check)(raw))).unwrap_or_else(|_| {
            self.metrics.validation_panicked();
            tracing::error!(
                event = "screening_panicked",
                "internal error while validating a peer's message; message dropped"
            );
            fallback
        })
    }
}

/// The fallback input for an event whose validation panicked. Gossip still gets a verdict, and an outbound request
/// fails. An inbound request is left to time out.
fn fallback(Unvalidated { event, token }: &Unvalidated) -> Option<Input> {
    match event {
        Event::Gossip { from, .. } => Some(Input::Gossip {
            from: *from,
            token: *token,
            space: None,
            frame: ValidatedFrame::Refused(Refused::Crash),
        }),
        Event::Response { peer, id, .. } => {
            Some(Input::Response { peer: *peer, id: *id, answer: Err(Refused::Crash.to_string()) })
        }
        _ => None,
    }
}

/// Runs `work` on this thread and on helpers. A panic on any of them continues on this one.
fn run_on(threads: usize, work: &(dyn Fn() + Sync)) {
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If a helper cannot start, the others take its share.
            drop(std::thread::Builder::new().name("screening-help".to_owned()).spawn_scoped(scope, work));
        }
        work();
    });
}

fn validate(
    Unvalidated { event, token }: Unvalidated,
    validator: &MessageValidator,
    threads: usize,
) -> Option<Input> {
    match event {
        Event::Gossip { topic, from, payload, .. } => {
            Some(Input::gossip(from, token, validator.validate_gossip(topic, &payload)))
        }
        Event::Request { peer, id, body } => Some(Input::request(validator, peer, id, &body)),
        Event::Response { peer, id, result: Ok(body) } => {
            let answer = Ok(validator.validate_response_on(&body, &|work| run_on(threads, work)));
            Some(Input::Response { peer, id, answer })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use starling_crdt::base::id::Topic;

    use super::*;
    use crate::network::MessageToken as NetworkToken;

    const PEER: AuthorKey = AuthorKey([7; 32]);

    fn gossip(number: u64, payload: &[u8]) -> Unvalidated {
        let event = Event::Gossip {
            topic: Topic([1; 32]),
            from: PEER,
            message: NetworkToken::of(PEER, vec![1]),
            payload: payload.to_vec(),
        };
        Unvalidated { event, token: MessageToken(number) }
    }

    fn answer(id: u64, body: &[u8]) -> Unvalidated {
        Unvalidated {
            event: Event::Response { peer: PEER, id, result: Ok(body.to_vec()) },
            token: MessageToken(0),
        }
    }

    #[test]
    fn a_queue_holds_the_full_quota_of_one_peer() {
        let (release, held) = channel::<()>();
        let held = Arc::new(Mutex::new(held));
        // Blocks until the test releases it.
        let check = move |_: Unvalidated| -> Option<Input> {
            held.lock().expect("nobody panics").recv().ok();
            None
        };
        let inbox = Arc::new(Inbox::default());
        let metrics = Metrics::new();
        let (validation, threads) = Validation::start_threads(1, &inbox, &metrics, check).expect("a thread");
        let fits =
            (0..INBOX_INPUTS_MAX as u64 / 16 * 9).all(|number| validation.queue(gossip(number, b"")).is_ok());
        drop((release, validation));
        threads.into_iter().for_each(|thread| thread.join().expect("it ended in order"));
        assert!(fits);
    }

    #[test]
    fn a_thread_that_panics_on_a_message_goes_on_with_the_next() {
        let inbox = Arc::new(Inbox::default());
        let metrics = Metrics::new();
        let validator = MessageValidator::default();
        let check = move |raw: Unvalidated| match &raw.event {
            Event::Gossip { payload: body, .. } | Event::Response { result: Ok(body), .. }
                if body == b"defect" =>
            {
                panic!("planted")
            }
            _ => validate(raw, &validator, 1),
        };
        let (validation, threads) = Validation::start_threads(1, &inbox, &metrics, check).expect("a thread");
        for raw in [gossip(1, b"defect"), answer(2, b"defect"), gossip(3, b"fine"), answer(4, b"fine")] {
            assert!(validation.queue(raw).is_ok());
        }
        drop(validation);
        threads.into_iter().for_each(|thread| thread.join().expect("it ended in order"));
        let (inputs, _) = inbox.take(10, Duration::ZERO);
        let reported: Vec<String> = inputs.iter().map(|input| format!("{input:?}")).collect();
        assert_eq!(reported.len(), 4, "{reported:?}");
        assert!(reported[0].contains("MessageToken(1)") && reported[0].contains("Crash"), "{}", reported[0]);
        assert!(reported[1].contains("id: 2") && reported[1].contains("Err("), "{}", reported[1]);
        assert!(
            reported[2].contains("MessageToken(3)") && reported[2].contains("UnknownTopic"),
            "{}",
            reported[2]
        );
        assert!(reported[3].contains("id: 4") && reported[3].contains("Malformed"), "{}", reported[3]);
        assert!(metrics.render().contains("starling_screening_panics_total 2"), "{}", metrics.render());
    }
}
