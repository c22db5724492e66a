//! The connection pool, against a server whose sockets the test reads, writes and closes itself.

use std::error::Error as _;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use starling_api::client::WriteOptions;
use starling_api::document::{Operation, WatchQuery};
use starling_api::{Client, ClientError, NodeAddress};
use tokio::runtime::{Builder, Runtime};

/// Far longer than any test needs. Reaching it is a failure.
const DEADLINE: Duration = Duration::from_secs(20);

/// A listening socket. Dropping it and its streams is a node's stop.
struct Node {
    path: PathBuf,
    listener: UnixListener,
}

impl Node {
    fn start(directory: &Path) -> Self {
        let path = directory.join("api.sock");
        Self { listener: UnixListener::bind(&path).expect("a socket"), path }
    }

    fn client(&self) -> Client {
        Client::new(NodeAddress::Unix(self.path.clone())).with_request_time_max(DEADLINE)
    }

    fn accept(&self) -> UnixStream {
        let (stream, _) = self.listener.accept().expect("a connection");
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        stream
    }

    /// Serves the increment `by` on a new connection, and returns that connection.
    fn serve(&self, client: &Client, by: i64) -> UnixStream {
        thread::scope(|scope| {
            let call = scope.spawn(|| increment(client, by));
            let mut stream = self.accept();
            assert_eq!(read_increment(&stream), by);
            answer(&mut stream);
            call.join().expect("no panic").expect("an answer");
            stream
        })
    }

    fn assert_no_new_connection(&self) {
        self.listener.set_nonblocking(true).expect("a mode");
        assert_eq!(self.listener.accept().err().map(|error| error.kind()), Some(ErrorKind::WouldBlock));
        self.listener.set_nonblocking(false).expect("a mode");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        std::fs::remove_file(&self.path).expect("the socket exists");
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Increments a counter from a runtime that ends with the call.
fn increment(client: &Client, by: i64) -> Result<(), ClientError> {
    let operation = Operation::Increment { pointer: "/n".into(), by };
    runtime().block_on(client.operate("s", "d", &operation, &WriteOptions::default())).map(drop)
}

/// Reads one request, and returns its increment.
fn read_increment(stream: &UnixStream) -> i64 {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader
        .by_ref()
        .lines()
        .map(|line| line.expect("a line"))
        .take_while(|line| !line.is_empty())
        .collect();
    assert_eq!(head[0], "POST /v1/spaces/s/ops/d HTTP/1.1");
    assert_eq!(head.iter().filter(|line| line.starts_with("host:")).collect::<Vec<_>>(), ["host: localhost"]);
    let mut body = Vec::new();
    reader.read_until(b'}', &mut body).expect("a body");
    serde_json::from_slice::<serde_json::Value>(&body).expect("JSON")["by"].as_i64().expect("a number")
}

fn answer(stream: &mut UnixStream) {
    let body = r#"{"heads":[],"position":"s-1","changed":true}"#;
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("an answer");
}

#[test]
fn a_restart_between_two_increments_loses_and_repeats_neither() {
    let directory = tempfile::tempdir().expect("a directory");
    let client = Node::start(directory.path()).client();
    // Many rounds, because the close races with the next request.
    for by in 0..200 {
        let node = Node::start(directory.path());
        let _kept = node.serve(&client, by);
        node.assert_no_new_connection();
    }
}

#[test]
fn a_write_after_the_node_has_stopped_is_unsent() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path());
    let client = node.client();
    drop(node.serve(&client, 1));
    drop(node);
    let outcome = increment(&client, 2);
    assert!(matches!(outcome, Err(ClientError::Unreachable(_))), "{outcome:?}");
    Node::start(directory.path()).serve(&client, 3);
}

#[test]
fn a_write_without_an_answer_is_lost_and_not_sent_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path());
    let client = node.client();
    // The kept connection has outlived the runtime of its first request.
    for kept in [Some(node.serve(&client, 1)), None] {
        let error = thread::scope(|scope| {
            let call = scope.spawn(|| increment(&client, 2));
            assert_eq!(read_increment(&kept.unwrap_or_else(|| node.accept())), 2);
            call.join().expect("no panic").expect_err("no answer")
        });
        assert!(matches!(error, ClientError::Lost { .. }), "{error:?}");
        assert_eq!(
            error.source().expect("a cause").to_string(),
            "connection closed before message completed"
        );
        node.assert_no_new_connection();
    }
}

#[test]
fn a_cancelled_request_and_a_dropped_watch_close_their_connections() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path());
    let client = node.client();
    for response in ["", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"] {
        let (cancel, cancelled) = tokio::sync::oneshot::channel();
        let watch = async {
            tokio::select! {
                watch = client.watch("s", WatchQuery::default()) => drop(watch.expect("a watch")),
                Ok(()) = cancelled => {}
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| runtime().block_on(watch));
            let mut stream = node.accept();
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty).expect("a request");
            match response {
                "" => cancel.send(()).expect("the call waits"),
                _ => stream.write_all(response.as_bytes()).expect("an answer"),
            }
            assert_eq!(stream.read(&mut [0]).expect("a close"), 0);
        });
    }
}
