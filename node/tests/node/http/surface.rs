//! The raw HTTP surface: every described route is served, every refusal is a problem document, and conditional requests
//! and watches work without the client library.

use starling_api::{route, space::LeaveQuery};

use super::*;

const METHODS: [&str; 5] = ["GET", "PUT", "POST", "PATCH", "DELETE"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_that_is_served_is_described_and_every_other_is_refused_in_order() {
    let node = start().await;
    let answer = raw(&node, &get(route::OPENAPI)).await;
    let (_, body) = answer.split_once("\r\n\r\n").expect("a body");
    let described: Value = serde_json::from_str(body).expect("JSON");
    for pattern in route::ALL {
        let path = pattern.replace("{space}", "none").replace("{*name}", "n").replace("{id}", "none");
        let operations = &described["paths"][pattern.replace("{*", "{")];
        for method in METHODS {
            let request = format!(
                "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
            let (_, head) = asked(&node, &request, "\r\n\r\n").await;
            let is_served = !head.starts_with("HTTP/1.1 405 ");
            let is_described = operations.get(method.to_lowercase()).is_some();
            assert_eq!(is_served, is_described, "{method} {pattern}: {head}");
            if !is_served {
                assert!(head.contains("content-type: application/problem+json"), "{head}");
                assert!(head.contains("\r\nallow: "), "{method} {pattern}: {head}");
            }
            let status = &head["HTTP/1.1 ".len()..][..3];
            if is_served {
                let statuses = &operations[method.to_lowercase()]["responses"];
                assert!(
                    statuses.get(status).is_some(),
                    "{method} {pattern} answers {status}, which is not described"
                );
            }
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_no_route_is_a_problem_too() {
    let node = start().await;
    for path in ["/", "/v1", "/v1/nothing", "/v1/spaces/shop/nothing", "/v2/status", "/openapi.yaml"] {
        let answer = raw(&node, &get(path)).await;
        let (head, body) = answer.split_once("\r\n\r\n").expect("a body");
        assert!(head.starts_with("HTTP/1.1 404 "), "{path}: {head}");
        assert!(head.contains("content-type: application/problem+json"), "{path}: {head}");
        let problem: Value = serde_json::from_str(body).expect("JSON");
        assert_eq!((&problem["code"], &problem["status"]), (&json!("unknown-route"), &json!(404)), "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_work_as_plain_http_has_them() {
    let node = start().await;
    let heads = node.put("d", json!({"n": 1})).await;
    let path = "/v1/spaces/shop/docs/d";
    let answer = raw(&node, &get(path)).await;
    let field = |answer: &str, name: &str| {
        let line = answer.lines().find_map(|line| line.strip_prefix(&format!("{name}: ")).map(str::to_owned));
        line.unwrap_or_else(|| panic!("no {name}: {answer}"))
    };
    let etag = field(&answer, "etag");
    assert_eq!(field(&answer, "starling-heads"), heads.to_string());
    let ask = |method: &str, header: &str, body: &str| {
        let length = body.len();
        format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )
    };
    let same = format!("If-None-Match: {etag}");
    let then = format!("?at={heads}");
    let reads = [
        ("?pointer=/n", same.clone(), 304),
        ("?pointer=/none", same.clone(), 404),
        (then.as_str(), same.clone(), 304),
        ("?at=zz", same.clone(), 400),
        ("", format!("If-None-Match: \"x\"\r\n{same}"), 304),
        ("", format!("If-Match: {etag}"), 200),
        ("", "If-Match: \"x\"".to_owned(), 412),
    ];
    for (query, header, status) in reads {
        let request = ask("GET", &header, "").replace("docs/d ", &format!("docs/d{query} "));
        let answer = raw(&node, &request).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{query} {header}: {answer}");
    }
    let rows = [
        ("GET", format!("If-None-Match: {etag}"), "", 304),
        ("GET", format!("If-None-Match: \"x\", W/{etag}"), "", 304),
        ("HEAD", format!("If-None-Match: {etag}"), "", 304),
        ("GET", "If-None-Match: \"x\"".to_owned(), "", 200),
        ("PUT", "If-None-Match: *".to_owned(), "{\"n\":2}", 412),
        ("PUT", "If-Match: \"00000000000000000000000000000000\"".to_owned(), "{\"n\":2}", 412),
        ("DELETE", "If-Match: \"x\"".to_owned(), "", 412),
        ("PUT", format!("If-Match: {etag}\r\nIdempotency-Key: once"), "{\"n\":3}", 200),
        // A repeated write returns the first response, although its condition no longer holds.
        ("PUT", format!("If-Match: {etag}\r\nIdempotency-Key: once"), "{\"n\":3}", 200),
        ("PUT", "Idempotency-Key: once".to_owned(), "{\"n\":4}", 400),
        ("GET", format!("If-None-Match: {etag}"), "", 200),
        ("PUT", "If-Match: *".to_owned(), "{\"n\":5}", 200),
    ];
    for (method, header, body, status) in rows {
        let answer = raw(&node, &ask(method, &header, body)).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{method} {header}: {answer}");
        if status == 304 {
            assert_eq!(field(&answer, "etag"), etag);
            assert!(answer.ends_with("\r\n\r\n"), "a 304 has no body: {answer}");
        }
    }
    assert_eq!(node.client.document("shop", "d").await.expect("found").value, json!({"n": 5}));
    let answer =
        raw(&node, &ask("PUT", "X-None: x", "{}").replace("docs/d ", &format!("docs/d?base={heads} "))).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    // Relative to its base the body removes `n`, but a later write to `n` wins.
    let merged = node.client.document("shop", "d").await.expect("found");
    assert_eq!(merged.value, json!({"n": 5}));
    assert!(!answer.contains("\r\netag: "), "the client has not seen what it was merged with: {answer}");
    let present = format!("docs/d?base={0}&if_heads={0} ", merged.heads);
    let answer = raw(&node, &ask("PUT", "X-None: x", "{}").replace("docs/d ", &present)).await;
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("\r\netag: "), "{answer}");
    node.stop().await;
}

async fn watch_raw(node: &Running, query: &str, header: &str) -> Connection {
    let mut stream = BufReader::new(connect(node).await);
    let request = format!("GET /v1/spaces/shop/watch{query} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_by_last_event_id_which_wins_over_since() {
    let node = start().await;
    let begin = node.client.status().await.expect("a status").store.position;
    node.put("a", json!({})).await;
    let mut first = watch_raw(&node, &format!("?since={begin}"), "").await;
    let received = read_until(&mut first, "\"name\":\"a\"").await;
    assert!(
        received.starts_with("HTTP/1.1 200 ") && received.contains("content-type: text/event-stream"),
        "{received}"
    );
    let ids: Vec<&str> = received.lines().filter_map(|line| line.strip_prefix("id: ")).collect();
    let [first_id, id] = ids[..] else { panic!("where it began, and the event's: {received}") };
    assert_eq!(first_id, begin.0);
    node.put("b", json!({})).await;
    let header = format!("Last-Event-ID: {id}\r\n");
    let mut again = watch_raw(&node, &format!("?since={begin}"), &header).await;
    let received = read_until(&mut again, "\"name\":\"b\"").await;
    assert!(!received.contains("\"name\":\"a\""), "it was told before: {received}");
    let (store, commit) = id.split_once('-').expect("a store and a commit");
    let foreign = format!("Last-Event-ID: {}-{commit}\r\n", "0".repeat(store.len()));
    let mut refused = watch_raw(&node, "", &foreign).await;
    let received = read_until(&mut refused, "hint").await;
    assert!(
        received.starts_with("HTTP/1.1 410 ") && received.contains("position-of-another-store"),
        "{received}"
    );
    drop((first, again, refused));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_watch_gets_a_keepalive_every_fifteen_seconds() {
    let node = start().await;
    let mut stream = watch_raw(&node, "", "").await;
    read_until(&mut stream, "\r\n\r\n").await;
    let began = tokio::time::Instant::now();
    read_until(&mut stream, ": still here\n\n").await;
    assert!(began.elapsed() > Duration::from_secs(10), "a comment is no flood");
    drop(stream);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_when_its_space_is_left() {
    let node = start().await;
    let mut stream = watch_raw(&node, "", "Connection: close\r\n").await;
    read_until(&mut stream, "\r\n\r\n").await;
    node.client.leave_space("shop", LeaveQuery { force: true }).await.expect("left");
    timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await.expect("it ends").expect("readable");
    let mut again = watch_raw(&node, "", "").await;
    read_until(&mut again, "unknown-space").await;
    drop(again);
    node.stop().await;
}
