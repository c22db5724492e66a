//! A per-document round-robin queue for the lines of a batch.
//!
//! The document that has waited longest goes next, with as many lines as one signature can cover. Lines queued for
//! documents `a b a c b a` therefore leave as `a a a b b c`. A document waits for at most one turn of each document
//! ahead of it.

use std::collections::{BTreeMap, VecDeque};

use starling_crdt::base::id::DocumentName;
use starling_crdt::base::limits::DELTA_CHANGES_MAX;
use starling_crdt::replica::Write;

/// Maximum number of lines of a batch that have been read but have no result sent.
pub(super) const LINES_MAX: u64 = 32_768;
/// Maximum bytes of queued lines. One line may exceed it.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The queued lines of one batch.
#[derive(Default)]
pub(super) struct RoundRobinQueue {
    /// Lines by document. No queue is empty.
    waiting: BTreeMap<DocumentName, VecDeque<Waiting>>,
    /// The documents in round-robin order.
    next: VecDeque<DocumentName>,
    /// Number of lines taken from the first document in its current turn.
    taken: usize,
    bytes: usize,
}

struct Waiting {
    number: u64,
    bytes: usize,
    write: Write,
}

impl RoundRobinQueue {
    /// Returns true if another line may be queued.
    pub(super) fn has_capacity(&self) -> bool {
        self.bytes < BYTES_MAX
    }

    /// Queues a line's write, with its line number and length in bytes.
    pub(super) fn push(&mut self, number: u64, bytes: usize, write: Write) {
        self.bytes += bytes;
        let waits = Waiting { number, bytes, write };
        if let Some(document) = self.waiting.get_mut(&waits.write.document) {
            return document.push_back(waits);
        }
        let document = waits.write.document.clone();
        self.next.push_back(document.clone());
        self.waiting.insert(document, VecDeque::from([waits]));
    }

    /// Removes the next write, with its line number.
    pub(super) fn pop(&mut self) -> Option<(u64, Write)> {
        if self.taken == DELTA_CHANGES_MAX {
            self.taken = 0;
            self.next.rotate_left(1);
        }
        let document = self.next.front()?;
        let lines = self.waiting.get_mut(document)?;
        let Waiting { number, bytes, write } = lines.pop_front()?;
        self.taken += 1;
        self.bytes -= bytes;
        if lines.is_empty() {
            self.waiting.remove(document);
            self.next.pop_front();
            self.taken = 0;
        }
        Some((number, write))
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::SpaceId;
    use starling_crdt::document::Edit;
    use starling_crdt::replica::Condition;

    use super::*;

    fn put(turns: &mut RoundRobinQueue, number: u64, document: &str) {
        let write = Write {
            space: SpaceId([1; 32]),
            document: document.parse().expect("a name"),
            edit: Edit::Remove,
            condition: Condition::default(),
            request_id: None,
        };
        turns.push(number, 100, write);
    }

    fn all(turns: &mut RoundRobinQueue) -> Vec<u64> {
        std::iter::from_fn(|| turns.pop()).map(|(number, _)| number).collect()
    }

    #[test]
    fn lines_of_a_document_leave_together_and_in_their_order() {
        let mut turns = RoundRobinQueue::default();
        for (number, document) in (0..).zip(["a", "b", "a", "c", "b", "a"]) {
            put(&mut turns, number, document);
        }
        assert_eq!(all(&mut turns), [0, 2, 5, 1, 4, 3]);
        assert!(turns.waiting.is_empty() && turns.next.is_empty() && turns.bytes == 0);
    }

    #[test]
    fn a_document_of_many_lines_lets_the_others_pass() {
        let mut turns = RoundRobinQueue::default();
        let many = DELTA_CHANGES_MAX as u64 + 10;
        (0..many).for_each(|number| put(&mut turns, number, "many"));
        put(&mut turns, many, "one");
        let mut order = all(&mut turns);
        assert_eq!(order.remove(DELTA_CHANGES_MAX), many);
        assert_eq!(order, (0..many).collect::<Vec<_>>());
    }

    #[test]
    fn a_line_that_comes_in_its_documents_turn_leaves_in_it() {
        let mut turns = RoundRobinQueue::default();
        put(&mut turns, 0, "a");
        put(&mut turns, 1, "a");
        put(&mut turns, 2, "b");
        assert_eq!(turns.pop().map(|(number, _)| number), Some(0));
        put(&mut turns, 3, "a");
        assert_eq!(all(&mut turns), [1, 3, 2]);
    }

    #[test]
    fn queued_lines_are_bounded_by_bytes() {
        let mut turns = RoundRobinQueue::default();
        let fits = (0..).take_while(|number| {
            let had_capacity = turns.has_capacity();
            if had_capacity {
                put(&mut turns, *number, "a");
            }
            had_capacity
        });
        assert_eq!(fits.count(), BYTES_MAX.div_ceil(100));
        turns.pop();
        assert!(turns.has_capacity());
    }
}
