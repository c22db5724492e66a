//! A broadcast channel for changes that wakes only the watchers of the changed names.
//!
//! Every subscriber still receives every message, whenever it is polled, and so knows how far it has come. To keep idle
//! ones from lagging, all are woken each time a quarter of the buffer has been used.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use futures::task::AtomicWaker;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::locks::lock;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::broadcast::{Receiver, Sender};

pub(crate) struct Notifier<T> {
    sender: Sender<T>,
    wake_all_every: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    interests: Vec<Weak<Interest>>,
    /// Messages sent since all subscribers were woken.
    sent: usize,
}

struct Interest {
    /// `None` stands for every space.
    space: Option<SpaceId>,
    prefix: String,
    waker: AtomicWaker,
}

impl Interest {
    /// `names` is sorted.
    fn covers_any(&self, names: &[(&str, SpaceId)]) -> bool {
        names[names.partition_point(|(name, _)| *name < self.prefix.as_str())..]
            .iter()
            .take_while(|(name, _)| name.starts_with(&self.prefix))
            .any(|(_, space)| self.space.is_none_or(|wanted| wanted == *space))
    }
}

impl<T: Clone> Notifier<T> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { sender: Sender::new(capacity), wake_all_every: capacity / 4, state: Mutex::default() }
    }

    /// A receiver that every message wakes.
    pub(crate) fn subscribe_all(&self) -> Receiver<T> {
        self.sender.subscribe()
    }

    pub(crate) fn subscribe(&self, space: Option<SpaceId>, prefix: &str) -> Subscription<T> {
        let interest = Arc::new(Interest { space, prefix: prefix.to_owned(), waker: AtomicWaker::new() });
        let mut state = lock(&self.state);
        state.interests.retain(|interest| interest.strong_count() > 0);
        state.interests.push(Arc::downgrade(&interest));
        Subscription { receiver: self.sender.subscribe(), interest }
    }

    /// Sends a message about `names`. One without names wakes every subscriber.
    pub(crate) fn send<'a>(&self, message: T, names: impl IntoIterator<Item = (&'a str, SpaceId)>) {
        if self.sender.send(message).is_err() {
            return;
        }
        let mut names = Vec::from_iter(names);
        names.sort_unstable();
        let mut state = lock(&self.state);
        state.sent = (state.sent + 1) % self.wake_all_every;
        for interest in state.interests.iter().filter_map(Weak::upgrade) {
            if state.sent == 0 || names.is_empty() || interest.covers_any(&names) {
                interest.waker.wake();
            }
        }
    }
}

pub(crate) struct Subscription<T> {
    receiver: Receiver<T>,
    interest: Arc<Interest>,
}

impl<T: Clone> Subscription<T> {
    /// The next message. Cancelling the call loses none.
    pub(crate) async fn recv(&mut self) -> Result<T, RecvError> {
        tokio::task::consume_budget().await;
        poll_fn(|context| {
            self.interest.waker.register(context.waker());
            Poll::Ready(match self.receiver.try_recv() {
                Ok(message) => Ok(message),
                Err(TryRecvError::Empty) => return Poll::Pending,
                Err(TryRecvError::Lagged(missed)) => Err(RecvError::Lagged(missed)),
                Err(TryRecvError::Closed) => Err(RecvError::Closed),
            })
        })
        .await
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Discards the buffered messages.
    pub(crate) fn clear(&mut self) {
        self.receiver = self.receiver.resubscribe();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_subscriber_is_woken_for_its_names_and_before_it_lags() {
        let own = SpaceId([1; 32]);
        let other = SpaceId([2; 32]);
        let notifier = Notifier::new(24);
        let mut subscription = notifier.subscribe(Some(own), "b/");
        let rows = [
            (vec![("a/1", own), ("c/1", own), ("b", own)], false),
            (vec![("b/1", other)], false),
            (vec![("c/1", own), ("b/2", own), ("b/1", other)], true),
            (vec![], true),
            (vec![("a/1", own)], false),
            (vec![("a/1", own)], true),
        ];
        for (number, (names, wakes)) in rows.into_iter().enumerate() {
            assert_eq!(subscription.recv().now_or_never(), None);
            notifier.send(number, names);
            assert_eq!(subscription.interest.waker.take().is_none(), wakes, "row {number}");
            assert_eq!(subscription.recv().now_or_never(), Some(Ok(number)));
        }
    }
}
