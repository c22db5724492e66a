//! Streaming batches: lines are sent while results are read.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use tokio::{sync::mpsc, time::timeout};

use super::error::ClientError;
use crate::{
    NodeAddress,
    document::{BatchLine, BatchResult},
};

/// Capacity of the queue of lines not yet written to the connection. Sending waits while it is full.
pub(super) const LINES_WAITING_MAX: usize = 256;

/// Maximum length of a result line.
const RESULT_BYTES_MAX: usize = 1024 * 1024;

/// The idempotency key of a batch. The node remembers each line for 24 hours by ID and line number, so that it is safe
/// to resend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchName {
    /// The `Idempotency-Key`.
    pub id: String,
    /// Number of the first line: 1, or more if earlier lines were sent in another batch with this ID.
    pub first: u64,
}

/// The half of a batch that sends lines. Dropping it ends the batch.
pub struct BatchLines {
    pub(super) sender: mpsc::Sender<Bytes>,
    /// Closed when the reader gives up. The connection may then still hold lines that are never consumed.
    pub(super) reader: mpsc::Sender<()>,
}

/// The node no longer accepts lines. The results contain the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped accepting lines for this batch")]
pub struct BatchClosed;

impl BatchLines {
    /// Sends one line, waiting if the node is slower than the caller. The results must be read concurrently, or both
    /// sides deadlock.
    ///
    /// # Errors
    /// If the connection is closed. The results contain the reason.
    pub async fn send(&self, line: &BatchLine) -> Result<(), BatchClosed> {
        // A line contains only strings, numbers and JSON values, so serialisation cannot fail.
        let mut text = serde_json::to_vec(line).map_err(|_| BatchClosed)?;
        text.push(b'\n');
        tokio::select! {
            biased;
            sent = self.sender.send(text.into()) => sent.map_err(|_| BatchClosed),
            () = self.reader.closed() => Err(BatchClosed),
        }
    }
}

/// The half of a batch that reads results, one for each line in the order sent.
pub struct BatchResults {
    pub(super) address: NodeAddress,
    pub(super) body: Incoming,
    pub(super) read: Vec<u8>,
    /// Number of bytes of `read` already consumed.
    pub(super) consumed: usize,
    /// Idle timeout of the response.
    pub(super) idle_timeout: Duration,
    /// Signals to the sending half that results are still being read.
    pub(super) read_by: mpsc::Receiver<()>,
}

impl BatchResults {
    /// Waits for the next result. Returns `None` after the last.
    ///
    /// # Errors
    /// If the connection broke, the idle timeout passed or the response cannot be parsed. The outcome of lines without
    /// a result is then unknown.
    pub async fn next(&mut self) -> Result<Option<BatchResult>, ClientError> {
        let mut searched = self.consumed;
        loop {
            if let Some(end) = self.read[searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.consumed..searched + end;
                self.consumed = searched + end + 1;
                searched = self.consumed;
                if !self.read[line.clone()].trim_ascii().is_empty() {
                    return self.parse(&self.read[line]).map(Some);
                }
                continue;
            }
            self.read.drain(..self.consumed);
            self.consumed = 0;
            searched = self.read.len();
            if searched > RESULT_BYTES_MAX {
                return Err(self.not_understood("an oversized result line".to_owned()));
            }
            let Ok(frame) = timeout(self.idle_timeout, self.body.frame()).await else {
                self.read_by.close();
                let seconds = self.idle_timeout.as_secs();
                return Err(ClientError::TimedOut { address: self.address.clone(), seconds });
            };
            match frame {
                Some(Ok(frame)) => {
                    if let Some(bytes) = frame.data_ref() {
                        self.read.extend_from_slice(bytes);
                    }
                }
                Some(Err(source)) => {
                    return Err(ClientError::Lost { address: self.address.clone(), source: source.into() });
                }
                None if self.read.trim_ascii().is_empty() => return Ok(None),
                None => {
                    let line = std::mem::take(&mut self.read);
                    return self.parse(&line).map(Some);
                }
            }
        }
    }

    fn parse(&self, line: &[u8]) -> Result<BatchResult, ClientError> {
        serde_json::from_slice(line)
            .map_err(|error| self.not_understood(format!("a result that cannot be read: {error}")))
    }

    fn not_understood(&self, what: String) -> ClientError {
        ClientError::NotUnderstood { address: self.address.clone(), status: 200, what }
    }
}
