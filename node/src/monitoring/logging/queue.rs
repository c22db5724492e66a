//! A bounded queue between the threads that log and the one thread that writes the log.
//!
//! Logging never waits for the reader. When the queue is full, new lines are dropped whole and counted.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use starling_crdt::base::locks::{lock, unpoisoned};

/// Maximum bytes of queued lines, about 4,000 lines.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Log lines that this process has dropped or failed to write.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<Vec<u8>>,
    /// Includes the lines that are being written.
    bytes: usize,
}

impl LogQueue {
    /// Starts the writer thread, which lives as long as the process.
    pub(super) fn start(mut output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            loop {
                shared.write_pending(&mut output);
            }
        })?;
        Ok(queue)
    }

    /// Waits until every queued line is written, or the timeout passes.
    pub(super) fn drain(&self, timeout: Duration) {
        drop(self.changed.wait_timeout_while(self.state(), timeout, |state| state.bytes > 0));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn write_pending(&self, output: &mut impl Write) {
        let state = self.changed.wait_while(self.state(), |state| state.lines.is_empty());
        let lines = std::mem::take(&mut unpoisoned(state).lines);
        // One write per line keeps lines whole on a pipe that has other writers.
        for line in lines {
            if output.write_all(&line).is_err() {
                DROPPED.fetch_add(1, Ordering::Relaxed);
            }
            self.state().bytes -= line.len();
        }
        self.changed.notify_all();
    }
}

/// The subscriber passes each event in a single call.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state();
        if state.bytes + line.len() > QUEUED_BYTES_MAX {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        } else {
            state.bytes += line.len();
            state.lines.push(line.to_vec());
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_new_lines_and_recovers() {
        let queue = LogQueue::default();
        let before = dropped_lines();
        let line = |number: u8| vec![number; QUEUED_BYTES_MAX / 4];
        (0..6).for_each(|number| (&queue).write_all(&line(number)).unwrap());
        assert_eq!(dropped_lines() - before, 2);
        let mut output = Vec::new();
        queue.write_pending(&mut output);
        (&queue).write_all(&line(6)).unwrap();
        queue.write_pending(&mut output);
        assert!(output == [0, 1, 2, 3, 6].map(line).concat());
    }
}
