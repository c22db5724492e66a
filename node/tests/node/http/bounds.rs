//! Behaviour at and beyond a node's limits: too many clients, stalled watchers, documents that exceed the cache, and
//! documents larger than advised.

use tokio::net::TcpStream;

use super::*;

/// Connections that each listener of a node serves at once.
const CONNECTIONS_MAX: usize = 1_024;
/// Watches that a node serves at once.
const WATCHES_MAX: usize = 256;
/// Batches that it runs at once.
const BATCHES_MAX: usize = 64;
/// Requests that may wait for other nodes at once.
const WAITS_MAX: usize = 256;

const WATCH: &str = "GET /v1/spaces/shop/watch HTTP/1.1\r\nHost: localhost\r\n\r\n";

fn batch(line: &str) -> String {
    let head = "POST /v1/spaces/shop/batch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
    format!("{head}{:x}\r\n{line}\n\r\n", line.len() + 1)
}

async fn warnings(node: &Running) -> Vec<(String, String)> {
    let status = node.client.status().await.expect("a status");
    status.warnings.into_iter().map(|received| (received.code, received.message)).collect()
}

#[track_caller]
fn assert_retry_later(received: &str, code: &str) {
    assert!(received.starts_with("HTTP/1.1 503 ") && received.contains("retry-after: 1\r\n"), "{received}");
    assert!(received.contains(code), "{received}");
}

/// Retries until the request is no longer refused with 503.
async fn until_taken(node: &Running, request: &str) {
    let give_up = tokio::time::Instant::now() + DEADLINE;
    while asked(node, request, "\r\n\r\n").await.1.starts_with("HTTP/1.1 503 ") {
        assert!(tokio::time::Instant::now() < give_up, "there is no room although some left");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_connections_over_the_limit_get_503_and_the_socket_still_works() {
    let received = ConfigOverrides {
        http: "127.0.0.1:0".parse().ok(),
        http_without_token: "true".into(),
        ..ConfigOverrides::default()
    };
    let node = start_with_overrides(tempfile::tempdir().expect("a directory"), received).await;
    let address = node.http.expect("it serves TCP");
    let client = Client::new(NodeAddress::Http { host: address.ip().to_string(), port: address.port() });
    let mut open = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        open.push(TcpStream::connect(address).await.expect("a connection"));
    }
    let ask = async |request: &str| {
        let mut stream = TcpStream::connect(address).await.expect("a connection");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("it ends").expect("text");
        answer
    };
    let received = ask("GET /v1/spaces HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
    assert_retry_later(&received, "limit of 1024 connections");
    assert_eq!(ask("").await, "", "whoever asks nothing is not kept");
    let long = format!("\"{}\"", "x".repeat(900_000));
    let written = timeout(DEADLINE, client.put("shop", "d", long, &WriteOptions::default())).await;
    assert_eq!(code(written.expect("in time")), (Code::Busy, 503, ExitCode::TryLater));
    client.get_bytes(starling_api::route::HEALTH).await.expect("probes are still answered");
    let [(code, said)] = warnings(&node).await.try_into().expect("one warning");
    assert!(code == "busy" && said.contains("limit of 1024 connections"), "{said}");
    open.pop();
    let give_up = tokio::time::Instant::now() + DEADLINE;
    while client.spaces().await.is_err() {
        assert!(tokio::time::Instant::now() < give_up, "there is no room although one left");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    drop(open);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_over_the_limit_get_503_until_others_end() {
    let node = start().await;
    assert_eq!(warnings(&node).await, []);
    let mut open = Vec::new();
    for _ in 0..WATCHES_MAX {
        let (stream, received) = asked(&node, WATCH, "\r\n\r\n").await;
        assert!(received.starts_with("HTTP/1.1 200 "), "{received}");
        open.push(stream);
    }
    let (_, received) = asked(&node, WATCH, "}").await;
    assert_retry_later(&received, "too-many-watchers");
    assert_retry_later(&received, "limit of 256 concurrent watches");
    let [(code, said)] = warnings(&node).await.try_into().expect("one warning");
    assert!(code == "busy" && said.contains("limit of 256 concurrent watches"), "{said}");
    let metrics_text = node.client.metrics().await.expect("figures");
    assert!(metrics_text.contains("starling_warnings{code=\"busy\"} 1\n"), "{metrics_text}");
    node.put("d", json!({})).await;
    for stream in &mut open {
        read_until(stream, "\"name\":\"d\"").await;
    }
    open.pop();
    until_taken(&node, WATCH).await;
    drop(open);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_over_the_limit_get_503_until_others_end() {
    let node = start().await;
    let mut open = Vec::new();
    for number in 0..BATCHES_MAX {
        let line = format!("{{\"op\":\"put\",\"doc\":\"d/{number}\",\"value\":{{}}}}");
        open.push(asked(&node, &batch(&line), "\"heads\"").await.0);
    }
    let refused = batch("{\"op\":\"put\",\"doc\":\"refused\",\"value\":{}}");
    let (_, received) = asked(&node, &refused, "}").await;
    assert_retry_later(&received, "\"busy\"");
    assert_retry_later(&received, "limit of 64 concurrent batches");
    assert!(warnings(&node).await.iter().any(|(code, _)| code == "busy"));
    let absent = node.client.document("shop", "refused").await;
    assert_eq!(code(absent), (Code::UnknownDocument, 404, ExitCode::NotFound));
    open.pop();
    until_taken(&node, &refused).await;
    drop(open);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_above_the_bound_are_refused_and_taken_once_clients_went_away() {
    let node = start().await;
    let wait = |milliseconds: u32| {
        let body = json!({"nodes": 5, "timeout_ms": milliseconds}).to_string();
        let head =
            "POST /v1/spaces/shop/wait HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n";
        format!("{head}Content-Length: {}\r\n\r\n{body}", body.len())
    };
    let short = wait(1);
    let mut open = Vec::new();
    while !asked(&node, &short, "\r\n\r\n").await.1.starts_with("HTTP/1.1 503 ") {
        assert!(open.len() < 2 * WAITS_MAX, "nothing bounds the waits");
        let mut stream = connect(&node).await;
        stream.write_all(wait(600_000).as_bytes()).await.expect("sent");
        open.push(stream);
    }
    drop(open);
    until_taken(&node, &short).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_that_does_not_read_holds_nobody_up_and_misses_nothing() {
    const FILLING: usize = 2_000;
    const WRITES: usize = 200;
    let node = start().await;
    let (mut watch, _) = asked(&node, WATCH, "\r\n\r\n").await;
    // Overflow the socket and server buffers, then make more commits than are buffered in memory.
    let name = |number: usize| format!("{number:04}/{}", "n".repeat(480));
    let lines = (0..FILLING).map(|number| BatchLine::Put { doc: name(number), value: json!({}), base: None });
    node.client.batch_all("shop", lines, |_| {}).await.expect("written");
    let mut last = None;
    for number in 0..WRITES {
        last = Some(node.put("busy", json!({ "n": number })).await);
    }
    let last = last.expect("some were written").to_string();
    let received = read_until(&mut watch, &last).await + &read_until(&mut watch, "\n\n").await;
    let events = received.lines().filter_map(|line| line.strip_prefix("data: "));
    let events = events.map(|data| serde_json::from_str::<Value>(data).expect("JSON"));
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for event in events {
        *seen.entry(event["name"].as_str().expect("a name").to_owned()).or_default() += 1;
    }
    assert!((0..FILLING).all(|number| seen.get(&name(number)) == Some(&1)), "each once: {seen:?}");
    let times = seen.get("busy").copied().unwrap_or_default();
    assert!((1..WRITES).contains(&times), "of what passed meanwhile the last state is told: {times}");
    let metrics_text = node.client.metrics().await.expect("figures");
    assert!(metrics_text.contains("starling_watches_behind_total 1\n"), "{metrics_text}");
    let received = warnings(&node).await;
    assert!(received.iter().any(|(code, _)| code == "slow-watch"), "{received:?}");
    node.put("after", json!({})).await;
    read_until(&mut watch, "\"name\":\"after\"").await;
    drop(watch);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_above_their_memory_are_built_again_and_a_larger_memory_ends_that() {
    const DOCUMENTS: usize = 24;
    const MEMORY: f64 = 1024.0 * 1024.0;
    let received = ConfigOverrides { documents_memory: "1MiB".parse().ok(), ..ConfigOverrides::default() };
    let node = start_with_overrides(tempfile::tempdir().expect("a directory"), received).await;
    node.client.create_space("shop").await.expect("a space");
    let text = |number: usize| format!("{number}{}", "x".repeat(100_000));
    for number in 0..DOCUMENTS {
        node.put(&format!("d/{number}"), json!({ "text": text(number) })).await;
    }
    let read_all = async |node: &Running| {
        for number in 0..DOCUMENTS {
            // A read of the whole value would be answered from the cache of JSON text.
            let part = ReadOptions { pointer: Some("/text".to_owned()), ..ReadOptions::default() };
            let read = node.client.read("shop", &format!("d/{number}"), &part).await.expect("found");
            assert!(matches!(read, Read::Found(found) if found.value == text(number)), "{number}");
        }
    };
    read_all(&node).await;
    assert_eq!(warnings(&node).await, [], "reading everything once is no want of memory");
    read_all(&node).await;
    let [(code, said)] = warnings(&node).await.try_into().expect("one warning");
    assert!(code == "documents-memory" && said.contains("the cache uses "), "{said}");
    let metrics_text = node.client.metrics().await.expect("figures");
    let metric = |name: &str| -> f64 {
        let line = metrics_text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("no {name}: {metrics_text}"))
    };
    assert!(metric("starling_documents_built_bytes") <= MEMORY, "{metrics_text}");
    assert!(metric("starling_documents_dropped_total") >= DOCUMENTS as f64, "{metrics_text}");
    assert!(metric("starling_documents_built_again_total") >= 16.0, "{metrics_text}");

    let read_whole = async || {
        for number in 0..DOCUMENTS {
            let read = node.client.document("shop", &format!("d/{number}")).await.expect("found");
            assert_eq!(read.value["text"], text(number), "{number}");
        }
        let metrics = node.client.metrics().await.expect("figures");
        metrics
            .lines()
            .find(|line| line.starts_with("starling_documents_built_again_total"))
            .expect("a count")
            .to_owned()
    };
    assert_eq!(read_whole().await, read_whole().await, "a version is rendered once");

    let node = start_in(node.stop().await).await;
    read_all(&node).await;
    read_all(&node).await;
    assert_eq!(warnings(&node).await, []);
    let metrics_text = node.client.metrics().await.expect("figures");
    assert!(metrics_text.contains("starling_documents_dropped_total 0\n"), "{metrics_text}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_document_of_more_objects_than_advised_is_named_while_it_is_there() {
    let node = start().await;
    let named = |received: Vec<(String, String)>, name: &str| {
        received.iter().any(|(code, said)| code == "large-document" && said.contains(name))
    };
    // The root and the list are objects, too.
    node.put("wide", json!({ "list": vec![json!({}); 4_998] })).await;
    assert_eq!(warnings(&node).await, []);
    let one_more = Operation::Insert { pointer: "/list/0".into(), value: json!({}) };
    node.client.operate("shop", "wide", &one_more, &WriteOptions::default()).await.expect("written");
    let received = warnings(&node).await;
    assert!(named(received.clone(), "\"wide\" (5001)"), "{received:?}");

    // After a restart, the warning appears only once the document has been read.
    let node = start_in(node.stop().await).await;
    assert_eq!(warnings(&node).await, []);
    node.client.document("shop", "wide").await.expect("found");
    assert!(named(warnings(&node).await, "\"wide\" (5001)"));
    node.client.delete("shop", "wide", &WriteOptions::default()).await.expect("deleted");
    assert_eq!(warnings(&node).await, []);
    node.stop().await;
}
