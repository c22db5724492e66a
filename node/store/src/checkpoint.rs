//! Runs checkpoints of full WAL segments into redb, on a background thread or on the committing thread.
//!
//! Only one checkpoint runs at a time. The thread starts with the first checkpoint and is joined when the
//! [`Checkpointer`] is dropped. A panic in a checkpoint is returned as its error.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use starling_crdt::store::StoreError;

use crate::fault::catch_panic;

/// Checkpoint mode: selects the thread that writes a full WAL segment into redb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checkpointing {
    /// Checkpoint on a background thread while commits continue in the other segment.
    Beside,
    /// Checkpoint synchronously in the commit that finds the segment full. Disk operations then have a deterministic
    /// order, for simulations and tests that count them.
    InTurn,
}

type CheckpointResult = Result<(), StoreError>;
type Work = Box<dyn FnOnce() -> CheckpointResult + Send>;

/// Runs the checkpoints of one handle.
pub(crate) struct Checkpointer {
    mode: Checkpointing,
    worker: Option<Worker>,
    state: State,
}

enum State {
    Idle,
    /// The checkpoint was sent to the worker thread.
    Running,
    Ended(CheckpointResult),
}

impl Checkpointer {
    pub(crate) fn new(mode: Checkpointing) -> Self {
        Self { mode, worker: None, state: State::Idle }
    }

    /// Starts a checkpoint. The previous one must have been [waited for](Self::wait).
    pub(crate) fn begin(&mut self, work: impl FnOnce() -> CheckpointResult + Send + 'static) {
        assert!(matches!(self.state, State::Idle), "a checkpoint is still running");
        let work: Work = Box::new(work);
        let given = match self.mode {
            Checkpointing::Beside => self.send_to_worker(work),
            Checkpointing::InTurn => Err(work),
        };
        self.state = match given {
            Ok(()) => State::Running,
            // Run inline, also if no thread could be started (for example, out of memory). This only delays the commit.
            Err(work) => State::Ended(catch_panic(work)),
        };
    }

    /// Sends the work to the thread, or returns it if no thread is available.
    fn send_to_worker(&mut self, work: Work) -> Result<(), Work> {
        if self.worker.is_none() {
            self.worker = Worker::start().ok();
        }
        match self.worker.as_ref().and_then(|worker| worker.work_sender.as_ref()) {
            Some(work_sender) => work_sender.send(work).map_err(|refused| refused.0),
            None => Err(work),
        }
    }

    /// Waits for the started checkpoint, if any, and returns its result.
    pub(crate) fn wait(&mut self) -> Option<CheckpointResult> {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Idle => None,
            State::Ended(done) => Some(done),
            State::Running => {
                let done = self.worker.as_ref().and_then(|worker| worker.done.recv().ok());
                Some(done.unwrap_or_else(|| Err(StoreError::Io("its checkpoint did not finish".to_owned()))))
            }
        }
    }
}

/// The checkpoint thread. Joined on drop.
struct Worker {
    /// `None` only while dropping.
    work_sender: Option<SyncSender<Work>>,
    done: Receiver<CheckpointResult>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    fn start() -> std::io::Result<Self> {
        // Only one checkpoint runs at a time, so with a capacity of one neither sender blocks.
        let (work_sender, work_receiver) = sync_channel::<Work>(1);
        let (ended, done) = sync_channel(1);
        let work = move || {
            for work in work_receiver {
                if ended.send(catch_panic(work)).is_err() {
                    return;
                }
            }
        };
        let thread = thread::Builder::new().name("store-checkpoint".to_owned()).spawn(work)?;
        Ok(Self { work_sender: Some(work_sender), done, thread: Some(thread) })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.work_sender.take());
        // Panics are caught in the thread, so the join result carries no information.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn background_work_runs_concurrently_and_is_waited_for() {
        let mut checkpointer = Checkpointer::new(Checkpointing::Beside);
        assert_eq!(checkpointer.wait(), None);
        for round in 0..3 {
            let (go_on, wait) = channel();
            checkpointer.begin(move || {
                wait.recv().unwrap();
                if round == 1 { Err(StoreError::Full) } else { Ok(()) }
            });
            // This would deadlock if the work ran on the caller's thread.
            go_on.send(()).unwrap();
            let expected = if round == 1 { Err(StoreError::Full) } else { Ok(()) };
            assert_eq!((checkpointer.wait(), checkpointer.wait()), (Some(expected), None));
        }
    }

    #[test]
    fn a_panic_ends_the_work_and_not_the_thread() {
        for mode in [Checkpointing::Beside, Checkpointing::InTurn] {
            let mut checkpointer = Checkpointer::new(mode);
            checkpointer.begin(|| panic!("planted"));
            assert!(matches!(checkpointer.wait(), Some(Err(StoreError::Corrupt(_)))), "{mode:?}");
            checkpointer.begin(|| Ok(()));
            assert_eq!(checkpointer.wait(), Some(Ok(())), "{mode:?}");
        }
    }

    #[test]
    fn dropping_waits_for_what_was_begun() {
        let (sender, receiver) = channel();
        let mut checkpointer = Checkpointer::new(Checkpointing::Beside);
        checkpointer.begin(move || {
            sender.send(()).unwrap();
            Ok(())
        });
        drop(checkpointer);
        assert_eq!(receiver.try_recv(), Ok(()));
    }
}
