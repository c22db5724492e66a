//! Splits a request body into lines, with a length limit and an idle timeout.

use std::collections::VecDeque;

use axum::body::BodyDataStream;
use futures::{Stream, StreamExt as _, stream};
use starling_api::{Code, Problem};

use crate::http::limits::{LINE_BYTES_MAX, LINE_TIME_MAX};
use crate::process::shutdown::Shutdown;
use crate::service::{ServiceError, refused};

/// A body, divided into lines.
pub(super) struct Lines {
    body: BodyDataStream,
    shutdown: Shutdown,
    /// The bytes of the current line received so far.
    read: Vec<u8>,
    ready: VecDeque<Result<Vec<u8>, ServiceError>>,
    /// Set when the current line is too long: its error is queued and the rest of it is discarded.
    skipping: bool,
    ended: bool,
}

impl Lines {
    pub(super) fn new(body: BodyDataStream, shutdown: Shutdown) -> Self {
        Self { body, shutdown, read: Vec::new(), ready: VecDeque::new(), skipping: false, ended: false }
    }

    pub(super) fn into_stream(self) -> impl Stream<Item = Result<Vec<u8>, ServiceError>> {
        stream::unfold(self, |mut lines| async move {
            lines.wait().await;
            Some((lines.ready.pop_front()?, lines))
        })
    }

    /// Waits until a line is ready or the body ends. Cancellation-safe.
    async fn wait(&mut self) {
        while self.ready.is_empty() && !self.ended {
            let frame = tokio::select! {
                frame = tokio::time::timeout(LINE_TIME_MAX, self.body.next()) => frame,
                () = self.shutdown.requested() => {
                    let detail = "the node is stopping; the remaining lines were not written";
                    return self.end(Some(Problem::new(Code::Stopping, detail)));
                }
            };
            match frame {
                Ok(Some(Ok(bytes))) => self.take(&bytes),
                Ok(None) => self.end(None),
                Ok(Some(Err(error))) => {
                    self.end(Some(Problem::new(
                        Code::BadRequest,
                        format!("the request body is incomplete: {error}"),
                    )));
                }
                Err(_) => {
                    let detail = format!("no batch line received for {} s", LINE_TIME_MAX.as_secs());
                    self.end(Some(Problem::new(Code::RequestTimeout, detail)));
                }
            }
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.extend(&rest[..end]);
            self.end_line();
            rest = &rest[end + 1..];
        }
        self.extend(rest);
    }

    fn extend(&mut self, piece: &[u8]) {
        if self.skipping {
            return;
        }
        if self.read.len() + piece.len() > LINE_BYTES_MAX {
            self.skipping = true;
            self.read = Vec::new();
            let detail = format!("a line of the batch is longer than {LINE_BYTES_MAX} bytes");
            self.ready.push_back(Err(refused(Code::BodyTooLarge, detail)));
            return;
        }
        self.read.extend_from_slice(piece);
    }

    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.read);
        if !std::mem::take(&mut self.skipping) && !line.trim_ascii().is_empty() {
            self.ready.push_back(Ok(line));
        }
    }

    /// Ends the stream. On a problem, the incomplete last line is discarded.
    fn end(&mut self, problem: Option<Problem>) {
        self.ended = true;
        match problem {
            None => self.end_line(),
            Some(problem) => self.ready.push_back(Err(problem.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, Bytes};

    use super::*;

    fn lines(pieces: Vec<Result<Bytes, std::io::Error>>) -> Lines {
        let (trigger, shutdown) = crate::process::shutdown::channel();
        // Leak the trigger, because dropping it would request a shutdown.
        std::mem::forget(trigger);
        let body = Body::from_stream(stream::iter(pieces)).into_data_stream();
        Lines::new(body, shutdown)
    }

    async fn all(lines: Lines) -> Vec<Result<String, Code>> {
        let text = |line| String::from_utf8(line).expect("text");
        lines.into_stream().map(|line| line.map(text).map_err(|error| error.code())).collect().await
    }

    #[tokio::test]
    async fn lines_are_the_same_however_the_body_is_divided() {
        let text = b"one\n\n  \r\ntwo\nlast without end";
        let expected = vec![Ok("one".to_owned()), Ok("two".to_owned()), Ok("last without end".to_owned())];
        for cut in 0..=text.len() {
            let pieces = [&text[..cut], &text[cut..]].map(|piece| Ok(Bytes::copy_from_slice(piece)));
            assert_eq!(all(lines(pieces.into())).await, expected, "cut at {cut}");
        }
    }

    #[tokio::test]
    async fn a_line_too_long_is_answered_and_skipped() {
        let long = "x".repeat(LINE_BYTES_MAX);
        let pieces =
            vec![Ok(Bytes::from(format!("a\n{long}"))), Ok(Bytes::from("y")), Ok(Bytes::from("z\nb\n"))];
        assert_eq!(
            all(lines(pieces)).await,
            [Ok("a".to_owned()), Err(Code::BodyTooLarge), Ok("b".to_owned())]
        );
        let fits = vec![Ok(Bytes::from(long.clone())), Ok(Bytes::from("\n"))];
        assert_eq!(all(lines(fits)).await, [Ok(long)]);
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_leaves_its_last_line_unwritten() {
        let pieces = vec![Ok(Bytes::from("a\nhalf")), Err(std::io::Error::other("gone"))];
        assert_eq!(all(lines(pieces)).await, [Ok("a".to_owned()), Err(Code::BadRequest)]);
    }
}
