//! Authorisation of API tokens.

use starling_api::{
    feed::{FeedQuery, Update},
    listing::ListingQuery,
    past::ConflictsQuery,
    route,
    token::CreateToken,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpStream,
};

use super::*;

/// A node that requires tokens, with the spaces `shop` and `other` and three documents in `shop`.
async fn start_remote() -> Running {
    let given = ConfigOverrides {
        behind_proxy: "true".into(),
        http: "127.0.0.1:0".parse().ok(),
        ..ConfigOverrides::default()
    };
    let node = start_with_overrides(tempfile::tempdir().expect("a directory"), given).await;
    for space in ["shop", "other"] {
        node.client.create_space(space).await.expect("a space");
    }
    for name in ["secret", "tmp/a", "vault"] {
        node.put(name, json!({})).await;
    }
    node
}

/// A token for the whole node, unless `limit` gives it a scope.
async fn token(node: &Running, name: &str, role: Role, limit: impl FnOnce(&mut CreateToken)) -> String {
    let mut asked = CreateToken::new(name, role);
    limit(&mut asked);
    asked.whole_node = !asked.has_scope();
    node.client.create_token(&asked).await.expect("a token").secret.expect("a secret")
}

fn client(node: &Running, secret: &str) -> Client {
    let address = format!("http://{}", node.http.expect("TCP")).parse().expect("an address");
    Client::new(address).with_token(secret).expect("a token")
}

/// Sends a well-formed request for an operation, so that only authorization can reject it early.
async fn status_of(node: &Running, (id, method, pattern): (&str, &str, &str), secret: Option<&str>) -> u16 {
    let (query, body) = match id {
        "undo" => ("", json!({"unit": "u000000000000", "doc": "secret"})),
        "revert" => ("", json!({"to": "2020-01-01", "doc": "secret"})),
        "diff" | "space_diff" => ("?from=2020-01-01T00:00:00Z", json!({})),
        "remove_peer" => ("?address=x", json!({})),
        "add_peer" => ("", json!({"address": ""})),
        "compare" => ("", json!({"nodes": ["x"]})),
        "create_space" => ("", json!({"name": "x"})),
        "create_token" => ("", json!({"name": "x", "role": "admin"})),
        "invite" => ("", json!({"role": "admin"})),
        "grant" => ("", json!({"member": "x"})),
        "readmit" => ("", json!({"doc": "secret", "change": "x"})),
        "dismiss" => ("", json!({"code": "struck"})),
        "set_retention" => ("", json!({"period_s": 0})),
        "submit_statements" => ("", json!({"statements": []})),
        "join" => ("", json!({"ticket": "x"})),
        "operate" => ("", json!({"op": "set", "pointer": "/a", "value": 1})),
        "transact" => ("", json!({"writes": [put_line("tmp/allowed"), put_line("secret")]})),
        "set_log_level" => ("", json!({"filter": "info"})),
        "wait" => ("", json!({"nodes": "all", "timeout_ms": 1})),
        _ => ("", json!({})),
    };
    let path = pattern.replace("{space}", "shop").replace("{name}", "secret").replace(['{', '}'], "");
    let authorization = secret.map_or(String::new(), |secret| format!("Authorization: Bearer {secret}\r\n"));
    let method = method.to_uppercase();
    let length = body.to_string().len();
    let request = format!(
        "{method} {path}{query} HTTP/1.1\r\nHost: hub\r\n{authorization}\
         Content-Type: application/merge-patch+json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut stream = BufReader::new(TcpStream::connect(node.http.expect("TCP")).await.expect("a connection"));
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut line = String::new();
    timeout(DEADLINE, stream.read_line(&mut line)).await.expect("in time").expect("a line");
    line[9..12].parse().expect("a status")
}

/// Operations that any valid token may call. One that is in none of these lists must need an unlimited admin.
const OPEN: &str = "health ready openapi list_spaces fleet";
/// Operations that reveal no document, or only those under the token's prefix.
const FILTERED: &str =
    "show_space list_members list_documents list_space_conflicts space_diff watch list_targets rules";
const READS: &str = "status metrics log_level list_peers read_document list_conflicts document_history \
                     space_history blame diff list_quarantine list_forks wait compare charter list_invites \
                     late_changes retention";
const WRITES: &str = "put_document patch_document delete_document operate batch transact undo revert";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_refuses_missing_wrong_expired_and_too_narrow_tokens() {
    let node = start_remote().await;
    let expired = token(&node, "expired", Role::Admin, |token| token.expires_in_s = Some(1)).await;
    // A watch ends when its token expires.
    let watching = async { client(&node, &expired).watch("shop", WatchQuery::default()).await?.next().await };
    assert_eq!(code(timeout(DEADLINE, watching).await.expect("it ends")).1, 401);
    let elsewhere = token(&node, "space", Role::Admin, |token| token.space = Some("other".into())).await;
    let prefixed = token(&node, "prefix", Role::Admin, |token| token.prefix = Some("tmp/".into())).await;
    let sites = client(&node, &elsewhere).fleet().await.expect("the fleet").sites;
    assert_eq!(Vec::from_iter(sites.iter().map(|site| &site.name)), ["other"]);
    let limited = [
        ("other space", elsewhere, vec![OPEN]),
        ("other prefix", prefixed, vec![OPEN, FILTERED, "batch"]),
        ("reader", token(&node, "reader", Role::Reader, |_| {}).await, vec![OPEN, FILTERED, READS]),
        ("writer", token(&node, "writer", Role::Writer, |_| {}).await, vec![OPEN, FILTERED, READS, WRITES]),
    ];
    let answer = raw(&node, &get(route::OPENAPI)).await;
    let described: Value =
        serde_json::from_str(answer.split_once("\r\n\r\n").expect("a body").1).expect("JSON");
    for pattern in route::ALL.iter().map(|pattern| pattern.replace("{*", "{")) {
        for (method, operation) in described["paths"][&pattern].as_object().expect("operations") {
            let id = operation["operationId"].as_str().expect("an ID");
            let operation = (id, method.as_str(), pattern.as_str());
            for secret in [None, Some("starling-token-wrong"), Some(&expired)] {
                assert_eq!(status_of(&node, operation, secret).await, 401, "{id}");
            }
            for (who, secret, allowed) in &limited {
                let status = status_of(&node, operation, Some(secret)).await;
                if allowed.iter().flat_map(|list| list.split_whitespace()).any(|known| known == id) {
                    assert!(![401, 403].contains(&status), "{id} as {who}: {status}");
                } else {
                    assert_eq!(status, 403, "{id} as {who}; a new operation needs an entry in this file");
                }
            }
        }
    }
    node.stop().await;
}

fn put_line(name: &str) -> BatchLine {
    BatchLine::Put { doc: name.to_owned(), value: json!({"n": 1}), base: None }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_watches_and_batch_lines_stay_within_the_scope_until_revocation() {
    let node = start_remote().await;
    let limit = |token: &mut CreateToken| {
        token.space = Some("shop".into());
        token.prefix = Some("tmp/".into());
    };
    let till = client(&node, &token(&node, "till", Role::Writer, limit).await);
    assert_eq!(till.spaces().await.expect("spaces").items.len(), 1);
    assert_eq!(code(till.space("other").await), code(till.space("absent").await));
    for (prefix, after) in [(None, None), (Some("t"), None), (None, Some("a"))] {
        let query = ListQuery {
            prefix: prefix.map(Into::into),
            after: after.map(Into::into),
            ..ListQuery::default()
        };
        let page = till.documents("shop", &query).await.expect("a page");
        assert_eq!(Vec::from_iter(page.items.iter().map(|item| &item.name)), ["tmp/a"]);
    }
    let outside = ConflictsQuery { prefix: Some("s".into()), after: None, limit: None };
    assert_eq!(code(till.space_conflicts("shop", &outside).await).1, 403);

    let mut watch = till.watch("shop", WatchQuery::default()).await.expect("a watch");
    node.put("vault", json!({"n": 2})).await;
    let (lines, mut results) = till.batch("shop").await.expect("a batch");
    let mut write = async |name| {
        lines.send(&put_line(name)).await.expect("sent");
        results.next().await.expect("readable").expect("a result").outcome.err().map(|problem| problem.status)
    };
    assert_eq!((write("secret").await, write("tmp/b").await), (Some(403), None));
    assert_eq!(watch.next().await.expect("an event").name, "tmp/b");
    assert_eq!(node.client.document("shop", "secret").await.expect("found").value, json!({}));

    node.client.revoke_token("till").await.expect("revoked");
    let last = timeout(DEADLINE, results.next()).await.expect("it ends").expect("readable");
    assert_eq!(last.expect("a result").outcome.err().map(|problem| problem.status), Some(401));
    node.put("tmp/d", json!({})).await;
    assert_eq!(code(timeout(DEADLINE, watch.next()).await.expect("it ends")).1, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_watch_ends_when_its_token_expires() {
    let node = start_remote().await;
    let brief =
        client(&node, &token(&node, "brief", Role::Reader, |token| token.expires_in_s = Some(2)).await);
    let watching = async { brief.watch("shop", WatchQuery::default()).await?.next().await };
    let ended = timeout(DEADLINE, watching).await.expect("it ends");
    assert_eq!(code(ended), (Code::NotAllowed, 401, ExitCode::NotAllowed));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_filters_and_the_initial_state_stay_within_the_scope() {
    let node = start_remote().await;
    let ttl = 100 * DEADLINE;
    let limit = |token: &mut CreateToken| {
        token.space = Some("shop".into());
        token.prefix = Some("tmp/".into());
    };
    let till = client(&node, &token(&node, "till", Role::Writer, limit).await);
    node.client.put_entry("shop", "svc", "{}", ttl).await.expect("an entry");
    till.put_entry("shop", "tmp/e", "{}", ttl).await.expect("an entry");
    assert_eq!(code(till.put_entry("shop", "svc", "{}", ttl).await).1, 403);
    assert_eq!(code(till.document("shop", "svc").await).1, 403);

    let mut query = ListingQuery::default();
    query.entries = true;
    query.filter = Some("@".into());
    query.after = Some("a".into());
    let page = till.list("shop", &query).await.expect("a page");
    assert_eq!(Vec::from_iter(page.items.iter().map(|item| &item.document.name)), ["tmp/a", "tmp/e"]);

    let mut query = FeedQuery::default();
    let mut names = Vec::new();
    query.initial = true;
    query.entries = true;
    let mut watch = till.follow("shop", query).await.expect("a watch");
    while let Update::Change(change) = watch.next_update().await.expect("an update") {
        names.push(change.event.name);
    }
    assert_eq!(names, ["tmp/a", "tmp/e"]);
    node.stop().await;
}

/// Starts a request whose body never arrives. Returns the connection and the first status, which is 100 once the node
/// waits for the body.
async fn stalled(node: &Running, secret: &str, method_and_path: &str) -> (BufReader<TcpStream>, u16) {
    let request = format!(
        "{method_and_path} HTTP/1.1\r\nHost: hub\r\nAuthorization: Bearer {secret}\r\n\
         Expect: 100-continue\r\nContent-Length: 2\r\n\r\n"
    );
    let mut stream = BufReader::new(TcpStream::connect(node.http.expect("TCP")).await.expect("a connection"));
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut line = String::new();
    timeout(DEADLINE, stream.read_line(&mut line)).await.expect("in time").expect("a line");
    (stream, line[9..12].parse().expect("a status"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_requests_exhaust_only_their_token_and_end_on_revocation() {
    const PUT: &str = "PUT /v1/spaces/shop/docs/a";
    let node = start_remote().await;
    let secret = token(&node, "till", Role::Writer, |_| {}).await;
    let other = token(&node, "other", Role::Writer, |_| {}).await;
    let mut open = Vec::new();
    for _ in 0..128 {
        let (stream, status) = stalled(&node, &secret, PUT).await;
        assert_eq!(status, 100);
        open.push(stream);
    }
    assert_eq!(stalled(&node, &secret, PUT).await.1, 503);
    client(&node, &secret).ready().await.expect("health checks are not limited");
    let (mut unaffected, _) = stalled(&node, &other, PUT).await;

    node.client.revoke_token("till").await.expect("revoked");
    for mut stream in open {
        let mut rest = String::new();
        timeout(DEADLINE, stream.read_to_string(&mut rest)).await.expect("it ends").expect("closed");
        assert_eq!(rest.trim(), "", "closed before the body's timeout");
    }
    unaffected.write_all(b"{}").await.expect("sent");
    let mut lines = unaffected.lines();
    lines.next_line().await.expect("the end of the interim response");
    let status = timeout(DEADLINE, lines.next_line()).await.expect("in time").expect("readable");
    assert_eq!(status.as_deref(), Some("HTTP/1.1 201 Created"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_can_revoke_itself() {
    let node = start_remote().await;
    let admin = client(&node, &token(&node, "admin", Role::Admin, |_| {}).await);
    admin.revoke_token("admin").await.expect("answered");
    assert_eq!(code(admin.tokens().await).1, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_token_has_its_own_idempotency_keys_and_keeps_them_when_replaced() {
    let node = start_remote().await;
    let key = "k".repeat(128);
    let options = WriteOptions { request_id: Some(key.clone()), ..WriteOptions::default() };
    let till = client(&node, &token(&node, "till", Role::Writer, |_| {}).await);
    let other = client(&node, &token(&node, "other", Role::Writer, |_| {}).await);
    let first = till.put("shop", "a", "{}", &options).await.expect("written");
    other.put("shop", "b", "{}", &options).await.expect("another token's key");
    node.client.put("shop", "c", "{}", &options).await.expect("a local key");
    let reused = till.put("shop", "b", "{}", &options).await.expect_err("its own key");
    let problem = reused.problem().expect("a problem");
    assert!(problem.code == Code::RequestIdReused && problem.detail.contains(&key), "{problem}");

    node.put("a", json!({"n": 1})).await;
    node.client.revoke_token("till").await.expect("revoked");
    let till = client(&node, &token(&node, "till", Role::Writer, |_| {}).await);
    assert_eq!(till.put("shop", "a", "{}", &options).await.expect("repeated").heads, first.heads);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_at_its_limit_of_entries_leaves_names_for_others() {
    let node = start_remote().await;
    let ttl = 100 * DEADLINE;
    let till = client(&node, &token(&node, "till", Role::Writer, |_| {}).await);
    for number in 0..500 {
        till.put_entry("shop", &format!("e/{number}"), "{}", ttl).await.expect("an entry");
    }
    assert_eq!(code(till.put_entry("shop", "more", "{}", ttl).await).0, Code::LimitReached);
    let other = client(&node, &token(&node, "other", Role::Writer, |_| {}).await);
    other.put_entry("shop", "more", "{}", ttl).await.expect("an entry");
    node.client.put_entry("shop", "local", "{}", ttl).await.expect("an entry");
    node.stop().await;
}

#[tokio::test]
async fn only_a_listed_origin_passes_a_preflight_and_it_still_needs_a_token() {
    let given = ConfigOverrides {
        allow_origin: "https://app.example.org".into(),
        http: "127.0.0.1:0".parse().ok(),
        ..ConfigOverrides::default()
    };
    let node = start_with_overrides(tempfile::tempdir().expect("a directory"), given).await;
    for (method, origin, status, is_allowed) in [
        ("OPTIONS", "https://app.example.org", "200", true),
        ("OPTIONS", "https://app.example.org.example.net", "200", false),
        ("GET", "https://app.example.org", "401", true),
    ] {
        let mut stream = TcpStream::connect(node.http.expect("TCP")).await.expect("a connection");
        let request = format!(
            "{method} /v1/spaces HTTP/1.1\r\nHost: hub\r\nOrigin: {origin}\r\n\
             Access-Control-Request-Method: GET\r\nConnection: close\r\n\r\n"
        );
        let mut response = String::new();
        stream.write_all(request.as_bytes()).await.expect("sent");
        stream.read_to_string(&mut response).await.expect("a response");
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert_eq!(response.contains("access-control-allow-origin"), is_allowed, "{response}");
    }
}

#[tokio::test]
async fn a_batch_over_tcp_answers_every_line_of_several_requests() {
    let node = start_remote().await;
    let writer =
        client(&node, &token(&node, "w", Role::Writer, |asked| asked.space = Some("shop".into())).await);
    let put =
        |number| json!({"op": "put", "doc": format!("d{number}"), "value": {"text": "x".repeat(100_000)}});
    let lines = (0..7).map(|number| serde_json::from_value(put(number)).expect("a line"));
    let mut names = String::new();
    let written =
        writer.batch_all("shop", lines, |result| names.extend(result.outcome.ok().and(result.doc))).await;
    assert_eq!((written.expect("results"), names.as_str()), (7, "d0d1d2d3d4d5d6"));
}

/// The status of a GET on the TCP port, with these header lines.
async fn status_on_tcp(node: &Running, path: &str, headers: &str) -> u16 {
    let mut stream = TcpStream::connect(node.http.expect("TCP")).await.expect("a connection");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut response)).await.expect("in time").expect("a response");
    response[9..12].parse().expect("a status")
}

async fn start_on_loopback(http_without_token: &str) -> Running {
    let given = ConfigOverrides {
        http: "127.0.0.1:0".parse().ok(),
        http_without_token: http_without_token.into(),
        ..ConfigOverrides::default()
    };
    let node = start_with_overrides(tempfile::tempdir().expect("a directory"), given).await;
    node.client.create_space("shop").await.expect("a space");
    node
}

#[tokio::test]
async fn a_loopback_port_serves_only_the_probes_without_a_token() {
    let node = start_on_loopback("false").await;
    for (path, status) in [
        (route::HEALTH, 200),
        ("/readyz?synced", 200),
        (route::METRICS, 401),
        (route::STATUS, 401),
        ("/v1/backup", 401),
        ("/v1/spaces/shop/docs/healthz", 401),
    ] {
        assert_eq!(status_on_tcp(&node, path, "").await, status, "{path}");
    }
    let reader = token(&node, "reader", Role::Reader, |_| {}).await;
    client(&node, &reader).status().await.expect("a token is enough");
    node.stop().await;
}

#[tokio::test]
async fn a_token_that_is_sent_counts_where_none_is_needed() {
    let node = start_on_loopback("true").await;
    let secret = token(&node, "till", Role::Writer, |token| token.prefix = Some("tmp/".into())).await;
    let callers = [client(&node, &secret), node.client.clone().with_token(&secret).expect("a token")];
    let put = async |caller: &Client, name| caller.put("shop", name, "{}", &WriteOptions::default()).await;
    for caller in &callers {
        put(caller, "tmp/a").await.expect("within its prefix");
        assert_eq!(code(put(caller, "other").await).1, 403);
    }
    for (headers, status) in [
        ("", 200),
        ("Authorization: Basic YTpi\r\n", 200),
        ("Origin: https://example.org\r\n", 403),
        ("Authorization: Bearer \r\n", 401),
        (&format!("Authorization: {secret}\r\n"), 401),
        (&format!("Authorization: Basic YTpi\r\nAuthorization: bearer {secret}\r\n"), 403),
    ] {
        assert_eq!(status_on_tcp(&node, route::TOKENS, headers).await, status, "{headers}");
    }
    node.client.revoke_token("till").await.expect("revoked");
    for caller in &callers {
        assert_eq!(code(put(caller, "tmp/a").await).1, 401);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_token_covers_the_only_space_for_90_days_unless_its_request_says_otherwise() {
    let node = start_in(tempfile::tempdir().expect("a directory")).await;
    let mut asked = CreateToken::new("a", Role::Reader);
    assert_eq!(code(node.client.create_token(&asked).await).0, Code::BadRequest);
    let shop = node.client.create_space("shop").await.expect("a space");
    let token = node.client.create_token(&asked).await.expect("a token");
    let expires: jiff::Timestamp = token.expires.expect("an expiry").parse().expect("a time");
    assert_eq!((expires.duration_since(jiff::Timestamp::now()).as_hours() + 1) / 24, 90);
    assert_eq!(token.space, Some(shop.id));

    node.client.create_space("other").await.expect("a space");
    asked.name = "b".to_owned();
    assert_eq!(code(node.client.create_token(&asked).await).0, Code::BadRequest);
    asked.whole_node = true;
    asked.expires_in_s = Some(starling_api::space::EXPIRES_NEVER);
    asked.space = Some("shop".to_owned());
    assert_eq!(code(node.client.create_token(&asked).await).0, Code::BadRequest);
    asked.space = None;
    let token = node.client.create_token(&asked).await.expect("a token");
    assert_eq!((token.space, token.spaces, token.expires), (None, None, None));
    node.stop().await;
}
