//! The typed client's retries over TCP and a socket, against a server that follows a script.

use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::json;
use starling_api::{Client, Code, Problem, SpaceClient, SpaceError};
use tokio::net::{TcpListener, UnixListener};

/// Serves the statuses in turn. Only 412 has a problem document. Records which requests had `replay_only`.
///
/// The client uses the socket, or TCP if there is none.
async fn scripted(statuses: &'static [u16], socket: Option<&Path>) -> (SpaceClient, Arc<Mutex<Vec<bool>>>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = seen.clone();
    let service = service_fn(move |request: Request<_>| {
        let mut seen = record.lock().expect("no panic");
        let status = statuses[seen.len()];
        seen.push(request.uri().query().is_some_and(|query| query.contains("replay_only=true")));
        let body = match status {
            200 => json!({ "heads": [], "position": "s-1", "changed": true }).to_string(),
            412 => json!(Problem::new(Code::PreconditionFailed, "no")).to_string(),
            _ => String::new(),
        };
        std::future::ready(Ok::<_, Infallible>(Response::builder().status(status).body(body).expect("valid")))
    });
    let url = if let Some(socket) = socket {
        let listener = UnixListener::bind(socket).expect("a socket");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        format!("unix:{}", socket.display())
    } else {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        url
    };
    (SpaceClient::new(Client::from_url(&url).expect("a URL"), "s"), seen)
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Increment,
    Put,
    Get,
}

#[tokio::test]
async fn a_write_in_doubt_is_repeated_only_where_that_is_allowed() {
    use Call::{Get, Increment, Put};
    let rows: [(Call, &'static [u16], &[bool], &str); 8] = [
        (Increment, &[502, 200], &[false, true], "done"),
        (Increment, &[502, 412], &[false, true], "possibly applied"),
        (Increment, &[429, 200], &[false, false], "done"),
        (Increment, &[412], &[false], "refused"),
        (Put, &[502, 200], &[false, false], "done"),
        (Increment, &[524], &[false], "possibly applied"),
        (Put, &[500], &[false], "possibly applied"),
        (Get, &[524, 429, 200], &[false; 3], "done"),
    ];
    for ((call, statuses, replays, expected), is_local) in
        rows.into_iter().flat_map(|row| [(row, false), (row, true)])
    {
        let directory = tempfile::tempdir().expect("a directory");
        let socket = is_local.then(|| directory.path().join("api.sock"));
        let (space, seen) = scripted(statuses, socket.as_deref()).await;
        let outcome = match call {
            Increment => space.with_request_id("id").increment("d", "/n", 1).await.map(drop),
            Put => space.with_request_id("id").put("d", &json!({})).await.map(drop),
            Get => space.get::<serde_json::Value>("d").await.map(drop),
        };
        let found = match outcome {
            Ok(()) => "done",
            Err(SpaceError::PossiblyApplied { request_id, .. }) if request_id == "id" => "possibly applied",
            Err(error) if error.problem().is_some() => "refused",
            Err(error) => panic!("{call:?} {statuses:?}: {error}"),
        };
        assert_eq!(
            (found, &seen.lock().expect("no panic")[..]),
            (expected, replays),
            "{call:?} {statuses:?} {socket:?}"
        );
    }
}
