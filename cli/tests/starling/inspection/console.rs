//! The console's server. The page is tested in a browser by `tools/release/web/console.mjs`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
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
    assert_eq!(status("GET /SECRET/status"), "502");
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

#[test]
fn the_conflicts_come_in_pages_with_commands_that_do_not_disturb_each_other() {
    let (home, node) = node_with_shop("one");
    let fields = |n: u32| Value::from_iter((10..40).map(|field| (format!("f{field}"), json!(n))));
    for (name, values) in
        [("a", [0, 1, 2].map(fields)), ("b", [0, 1, 2].map(|n| json!({"l": [{"id": 1, "x": n, "y": n}]})))]
    {
        let base = node.run(&["put", name, &values[0].to_string()]).expect(0).line().to_owned();
        for value in &values[1..] {
            node.run(&["put", name, &value.to_string(), "--base", &base]).expect(0);
        }
    }
    let console = Running::start(node.command(&["ui", "--output", "json"]));
    let url = console.json()["url"].as_str().expect("a URL").to_owned();
    let read = |query: &str| -> Value {
        let (host, root) = url.trim_start_matches("http://").split_once('/').expect("a path");
        let mut stream = TcpStream::connect(host).expect("it listens");
        write!(stream, "GET /{root}conflicts?space=shop{query} HTTP/1.0\r\n\r\n").expect("it reads");
        let response = std::io::read_to_string(stream).expect("it answers");
        response.split_once("\r\n\r\n").expect("a body").1.parse().expect("JSON")
    };
    let (first, second) = (read(""), read("&skip=25"));
    assert_eq!((first["items"][24]["pointer"].as_str(), &first["next"]["skip"]), (Some("/f34"), &json!(25)));
    let items = second["items"].as_array().expect("a list");
    assert_eq!((items.len(), &second["next"]), (7, &Value::Null));
    let command = |index: usize| items[index]["values"][0]["command"].as_str();
    let options = format!("starling --data-dir {}", home.path().display());
    assert!(
        command(5).is_some_and(|line| line.starts_with(&options) && line.contains(" resolve b /l/0/x ")),
        "{second}"
    );
    assert_eq!(command(6), None);
}
