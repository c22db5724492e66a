//! Event delivery to the driver, with a backlog for when its queue is full.

use std::collections::VecDeque;

use super::event::{Event, RequestFailure};
use super::limits::BACKLOG_EVENTS_MAX;
use super::stats::counters::SharedCounters;

/// Delivers one event to the driver, or returns it if the driver's queue is full.
pub(crate) type Deliver = Box<dyn FnMut(Event) -> Result<(), Box<Event>> + Send>;

/// Delivers events in one of three modes, chosen by the cost of losing the event.
pub(crate) struct Outbox {
    deliver: Deliver,
    /// Essential events that the driver could not accept yet, oldest first.
    backlog: VecDeque<Event>,
    counters: SharedCounters,
}

impl Outbox {
    pub(crate) fn new(deliver: Deliver, counters: SharedCounters) -> Self {
        Self { deliver, backlog: VecDeque::new(), counters }
    }

    /// Delivers an essential event, queueing it in order if the driver is full.
    pub(crate) fn send_essential(&mut self, event: Event) {
        if self.backlog.is_empty() {
            match (self.deliver)(event) {
                Ok(()) => {}
                Err(event) => self.backlog.push_back(without_body(*event)),
            }
        } else {
            self.backlog.push_back(without_body(event));
        }
    }

    /// Tries to deliver an event. Returns false if it was dropped, which the caller must handle.
    pub(crate) fn offer(&mut self, event: Event) -> bool {
        self.backlog.is_empty() && (self.deliver)(event).is_ok()
    }

    /// Delivers a non-essential event, or drops and counts it.
    pub(crate) fn send_best_effort(&mut self, event: Event) {
        if !self.offer(event) {
            self.counters.events_dropped.increment();
        }
    }

    /// Delivers as much of the backlog as the driver accepts.
    pub(crate) fn retry(&mut self) {
        while let Some(event) = self.backlog.pop_front() {
            if let Err(event) = (self.deliver)(event) {
                self.backlog.push_front(*event);
                return;
            }
        }
    }

    /// Returns true if the backlog is not empty.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Returns true if the backlog is full and the swarm must pause.
    pub(crate) fn is_full(&self) -> bool {
        self.backlog.len() >= BACKLOG_EVENTS_MAX
    }
}

/// Prepares an event for the backlog. A successful response becomes a failure, because the backlog cannot hold bodies.
fn without_body(event: Event) -> Event {
    match event {
        Event::Response { peer, id, result: Ok(_) } => {
            Event::Response { peer, id, result: Err(RequestFailure::Overloaded) }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, TrySendError, sync_channel};

    use starling_crdt::base::id::AuthorKey;

    use super::*;

    fn outbox(capacity: usize) -> (Outbox, Receiver<Event>) {
        let (sender, receiver) = sync_channel(capacity);
        let deliver = move |event| {
            sender.try_send(event).map_err(|error| match error {
                TrySendError::Full(event) | TrySendError::Disconnected(event) => Box::new(event),
            })
        };
        (Outbox::new(Box::new(deliver), SharedCounters::default()), receiver)
    }

    fn down(n: u8) -> Event {
        Event::PeerDown { peer: AuthorKey([n; 32]) }
    }

    #[test]
    fn essential_events_are_delivered_in_order() {
        let (mut outbox, driver) = outbox(1);
        for n in 1..=3 {
            outbox.send_essential(down(n));
        }
        assert!(outbox.has_backlog());
        assert_eq!(driver.try_recv(), Ok(down(1)));
        assert!(!outbox.offer(down(9)), "there is room, but older events wait");
        outbox.send_best_effort(down(8));
        outbox.retry();
        assert_eq!(driver.try_recv(), Ok(down(2)));
        outbox.retry();
        assert_eq!(driver.try_recv(), Ok(down(3)));
        assert!(!outbox.has_backlog());
        assert!(outbox.offer(down(4)));
        assert_eq!(outbox.counters.read().events_dropped, 1);
    }

    #[test]
    fn a_waiting_answer_keeps_no_body() {
        let (mut outbox, driver) = outbox(0);
        let peer = AuthorKey([1; 32]);
        outbox.send_essential(Event::Response { peer, id: 7, result: Ok(vec![0; 1 << 20]) });
        let failed = Event::Response { peer, id: 7, result: Err(RequestFailure::Overloaded) };
        assert_eq!(outbox.backlog, [failed]);
        drop(driver);
    }

    #[test]
    fn the_backlog_is_full_at_its_limit() {
        let (mut outbox, _driver) = outbox(0);
        for _ in 0..BACKLOG_EVENTS_MAX {
            assert!(!outbox.is_full());
            outbox.send_essential(down(1));
        }
        assert!(outbox.is_full());
    }
}
