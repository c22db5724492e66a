//! A client that puts documents, and does as little as those of etcd and Redis beside it.
//!
//! Clients share the machine with the server, so what one of them spends is counted against that. The typed client
//! keeps a pool, sets timers and reads each answer as JSON; this one writes a request (RFC 9112) and reads status and length.

use starling_api::address::SOCKET_FILE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::{Node, Outcome, SPACE};

/// Room for an answer, so that one read takes it.
const ANSWER_BYTES: usize = 1024;

/// One client's connection.
pub(super) struct Connection {
    stream: UnixStream,
    answer: Vec<u8>,
}

impl Connection {
    pub(super) async fn to(node: &Node) -> Outcome<Self> {
        let stream = UnixStream::connect(node.directory.join(SOCKET_FILE)).await?;
        Ok(Self { stream, answer: Vec::with_capacity(ANSWER_BYTES) })
    }

    /// Puts a document, and waits for the answer.
    pub(super) async fn put(&mut self, name: &str, value: &str) -> Outcome<()> {
        let request = format!(
            "PUT /v1/spaces/{SPACE}/docs/{name} HTTP/1.1\r\nhost: localhost\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{value}",
            value.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        self.answer.clear();
        while !is_whole(&self.answer)? {
            if self.stream.read_buf(&mut self.answer).await? == 0 {
                return Err("Starling closed the connection".into());
            }
        }
        if self.answer.starts_with(b"HTTP/1.1 20") { Ok(()) } else { Err("Starling refused a write".into()) }
    }
}

fn is_whole(answer: &[u8]) -> Outcome<bool> {
    let Some((head, body)) = std::str::from_utf8(answer)?.split_once("\r\n\r\n") else { return Ok(false) };
    let length = head.lines().rev().find_map(|line| line.strip_prefix("content-length: "));
    Ok(body.len() >= length.ok_or("an answer without a length")?.parse()?)
}
