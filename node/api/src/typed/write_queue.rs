//! Orders the writes to each document.
//!
//! A write joins the queues of all its documents in one step, so transactions can neither deadlock nor be overtaken.
//! Increments commute, so consecutive ones form a group that runs together.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::SetOnce;

/// A space and a document's name.
type Key = (String, String);

/// The groups of each document that has unfinished writes, by sequence number.
type Queues = HashMap<Key, BTreeMap<u64, Group>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Exclusive,
    Increment,
}

struct Group {
    access: Access,
    writes: usize,
    is_first: Arc<SetOnce<()>>,
}

#[derive(Clone, Default)]
pub(super) struct WriteQueue(Arc<Mutex<Queues>>);

/// A write's places in the queues. Later writes wait until it is dropped.
pub(super) struct Turn {
    queue: WriteQueue,
    places: Vec<(Key, u64, Arc<SetOnce<()>>)>,
}

impl WriteQueue {
    /// Waits for the earlier writes to these documents.
    pub(super) async fn turn(&self, space: &str, documents: BTreeMap<&str, Access>) -> Turn {
        let turn = self.join(space, documents);
        for (_, _, is_first) in &turn.places {
            is_first.wait().await;
        }
        turn
    }

    fn join(&self, space: &str, documents: BTreeMap<&str, Access>) -> Turn {
        let mut queues = self.lock();
        let mut places = Vec::new();
        for (name, access) in documents {
            let key = (space.to_owned(), name.to_owned());
            let groups = queues.entry(key.clone()).or_default();
            let number = match groups.last_key_value() {
                Some((last, group)) if group.access == Access::Increment && access == Access::Increment => {
                    *last
                }
                Some((last, _)) => last + 1,
                None => 0,
            };
            let is_first = Arc::new(SetOnce::new_with(groups.is_empty().then_some(())));
            let group = groups.entry(number).or_insert(Group { access, writes: 0, is_first });
            group.writes += 1;
            places.push((key, number, group.is_first.clone()));
        }
        Turn { queue: self.clone(), places }
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queues = self.queue.lock();
        for (key, number, _) in &self.places {
            let Some(groups) = queues.get_mut(key) else { continue };
            match groups.get_mut(number) {
                Some(group) if group.writes > 1 => group.writes -= 1,
                _ => drop(groups.remove(number)),
            }
            match groups.first_key_value() {
                Some((_, first)) => drop(first.is_first.set(())),
                None => drop(queues.remove(key)),
            }
        }
    }
}

#[cfg(test)]
#[test]
fn a_write_waits_for_all_earlier_ones_except_among_increments() {
    use Access::{Exclusive, Increment};
    let queue = WriteQueue::default();
    let join =
        |names: &str, access| queue.join("shop", names.split(' ').map(|name| (name, access)).collect());
    let may_run = |turn: &Turn| turn.places.iter().all(|(_, _, is_first)| is_first.initialized());

    let [first, second] = [join("a", Increment), join("a", Increment)];
    let [cancelled, both, last] = [join("a", Exclusive), join("a b", Exclusive), join("b", Increment)];
    assert!(may_run(&first) && may_run(&second) && may_run(&join("c", Exclusive)));
    drop((first, cancelled));
    assert!(!may_run(&both) && !may_run(&last));
    drop(second);
    assert!(may_run(&both) && !may_run(&last));
    drop(both);
    assert!(may_run(&last));
    drop(last);
    assert!(queue.lock().is_empty());
}
