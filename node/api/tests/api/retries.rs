//! The typed client's retries over TCP, against a server that follows a script.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::json;
use starling_api::{Client, Code, Problem, SpaceClient, SpaceError};
use tokio::net::TcpListener;

/// Serves the statuses in turn. Only 412 has a problem document. Records which requests had `replay_only`.
async fn scripted(statuses: &'static [u16]) -> (SpaceClient, Arc<Mutex<Vec<bool>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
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
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    (SpaceClient::new(Client::from_url(&url).expect("a URL"), "s"), seen)
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Increment,
    IncrementOnce,
    PutOnce,
    Get,
}

#[tokio::test]
async fn a_write_in_doubt_is_repeated_only_where_that_is_allowed() {
    use Call::{Get, Increment, IncrementOnce, PutOnce};
    let rows: [(Call, &'static [u16], &[bool], &str); 9] = [
        (IncrementOnce, &[502, 200], &[false, true], "done"),
        (IncrementOnce, &[502, 412], &[false, true], "possibly applied"),
        (IncrementOnce, &[429, 200], &[false, false], "done"),
        (IncrementOnce, &[412], &[false], "refused"),
        (PutOnce, &[502, 200], &[false, false], "done"),
        (Increment, &[502, 200], &[false, false], "done"),
        (Increment, &[524], &[false], "possibly applied"),
        (PutOnce, &[500], &[false], "possibly applied"),
        (Get, &[524, 429, 200], &[false; 3], "done"),
    ];
    for (call, statuses, replays, expected) in rows {
        let (space, seen) = scripted(statuses).await;
        let once = space.clone().at_most_once();
        let outcome = match call {
            Increment => space.with_request_id("id").increment("d", "/n", 1).await.map(drop),
            IncrementOnce => once.with_request_id("id").increment("d", "/n", 1).await.map(drop),
            PutOnce => once.with_request_id("id").put("d", &json!({})).await.map(drop),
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
            "{call:?} {statuses:?}"
        );
    }
}
