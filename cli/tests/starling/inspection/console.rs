//! The console's server. The page is tested in a browser by `tools/release/web/console.mjs`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use starling_api::past::HistoryPage;

use crate::command_line::routes::ask;
use crate::support::json_schema::fits;
use crate::support::running::Running;
use crate::support::spaces::node_with_shop;

#[test]
fn the_console_needs_its_secret_and_only_reads() {
    let (_home, node) = node_with_shop("one");
    node.run(&["put", "a/b", "{}"]).expect(0);
    let console = Running::start(node.command(&["ui", "--output", "json"]));
    let printed = console.json();
    fits("url", &printed);
    let url =
        printed["url"].as_str().and_then(|url| url.strip_prefix("http://127.0.0.1:")).expect("loopback");
    let (port, secret) = url.split_once('/').expect("a path");
    let status = |request: &str| {
        let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("it listens");
        write!(stream, "{} HTTP/1.0\r\n\r\n", request.replace("SECRET/", secret)).expect("it reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("it answers");
        assert!(response.contains("content-security-policy: default-src 'none'"), "{response}");
        response[9..12].to_owned()
    };
    for (request, expected) in [
        ("GET /SECRET/", "200"),
        ("GET /", "403"),
        ("GET /00000000000000000000000000000000/api?/v1/status", "403"),
        ("DELETE /SECRET/api?/v1/spaces/shop/docs/a%2Fb", "403"),
        ("GET /SECRET/api?/v1/spaces/shop/docs/a%2Fb", "200"),
        ("GET /SECRET/api?/v1/backup", "404"),
        ("GET /SECRET/api?/v1/spaces/shop/docs/../../../backup", "404"),
    ] {
        assert_eq!(status(request), expected, "{request}");
    }
    node.kill();
    assert_eq!(status("GET /SECRET/api?/v1/status"), "502");
}

#[test]
fn a_limit_per_document_keeps_a_busy_one_from_filling_the_recent_changes() {
    let (_home, node) = node_with_shop("one");
    for (n, name) in ["a", "b", "b", "b", "c", "c", "c", "c"].into_iter().enumerate() {
        node.run(&["put", name, &format!(r#"{{"n": {n}}}"#)]).expect(0);
    }
    for limit in [2, 3, 100] {
        let mut listed = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let path = format!("/v1/spaces/shop/history?per_document=2&limit={limit}{cursor}");
            let page: HistoryPage = serde_json::from_str(&ask(&node, &path)).expect("a page");
            assert!(page.items.len() <= limit);
            listed.extend(page.items.iter().map(|change| format!("{}{}", change.doc, change.seq)));
            after = page.next.map(|next| format!("&after={next}"));
        }
        assert_eq!(listed, ["c4", "c3", "b3", "b2", "a1"], "pages of {limit}");
    }
}
