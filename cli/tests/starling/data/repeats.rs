//! Neither the command line nor a proxy applies a write twice.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};
use starling_api::{Code, Problem};

use crate::support::spaces::node_with_shop;
use crate::support::{Node, Ran, run_with_input, starling};

/// Forwards requests to a node, and records those that write.
struct Proxy {
    url: String,
    writes: Receiver<Request>,
}

struct Request {
    head: String,
    body: String,
}

impl Proxy {
    /// Answers the first batch that has lines with `results`, in place of the node.
    fn start(node: &Node, mut results: Option<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let socket = node.directory.join("api.sock");
        let (record, writes) = channel();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let request = Request::read(&client);
                let answer = match results
                    .take_if(|_| request.head.contains("/batch") && !request.body.is_empty())
                {
                    Some(body) => format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").into_bytes(),
                    None => request.forward(&socket),
                };
                if !request.head.starts_with("GET") {
                    record.send(request).expect("the test runs");
                }
                client.write_all(&answer).expect("the command waits");
            }
        });
        Self { url, writes }
    }

    fn run(&self, line: &str, input: &str) -> Ran {
        run_with_input(starling(["--node", &self.url].into_iter().chain(line.split(' '))), input)
    }
}

impl Request {
    fn read(client: &TcpStream) -> Self {
        let mut reader = BufReader::new(client);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(reader.read_line(&mut head).expect("a request"), 0);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = String::new();
        reader.take(length.unwrap_or(0)).read_to_string(&mut body).expect("a body");
        Self { head, body }
    }

    fn forward(&self, socket: &Path) -> Vec<u8> {
        let mut node = UnixStream::connect(socket).expect("the node runs");
        write!(node, "{}\r\nconnection: close\r\n\r\n{}", self.head.trim_end(), self.body).expect("it reads");
        let mut answer = Vec::new();
        node.read_to_end(&mut answer).expect("it answers");
        answer
    }
}

#[test]
fn a_conditional_write_over_tcp_is_a_post_with_the_usual_result() {
    let (_home, node) = node_with_shop("one");
    let proxy = Proxy::start(&node, None);
    let create = r#"--output json put a {"n":1} --if-absent --request-id r1"#;
    let created = proxy.run(create, "").expect(0).json();
    assert_eq!([&created["created"], &created["changed"]], [true; 2]);
    assert_eq!(proxy.run(create, "").expect(0).json(), created);
    let refused = proxy.run("put a {} --if-absent", "").expect(5);
    assert_eq!(refused.stderr, node.run(&["put", "a", "{}", "--if-absent"]).expect(5).stderr);

    let first = created["heads"][0].as_str().expect("a hash");
    let saved = proxy
        .run(&format!("--output json put a {{}} --if-heads {first} --base {first}"), "")
        .expect(0)
        .json();
    assert_eq!([&saved["created"], &saved["base"]], [&Value::Null, &saved["heads"]]);
    let second = saved["heads"][0].as_str().expect("a hash");
    proxy.run(&format!("rm a --if-heads {first}"), "").expect(5);
    proxy.run(&format!("rm a --if-heads {second}"), "").expect(0);
    node.run(&["get", "a"]).expect(3);
    assert_eq!(
        Vec::from_iter(proxy.writes.try_iter().map(|write| write.head.starts_with("POST"))),
        [true; 6]
    );
}

#[test]
fn an_import_repeats_only_the_lines_that_are_certainly_not_stored() {
    let (_home, node) = node_with_shop("one");
    let refusal = |doc, code| json!({"doc": doc, "error": Problem::new(code, "no")});
    let results = format!("{}\n{}\n", refusal("busy", Code::Busy), refusal("doubt", Code::Stopping));
    let proxy = Proxy::start(&node, Some(results));
    proxy.run("import - --split", r#"{"busy": {}, "doubt": {}}"#).expect(9);
    let sizes = proxy.writes.try_iter().map(|write| write.body.lines().count());
    assert_eq!(Vec::from_iter(sizes.filter(|lines| *lines > 0)), [2, 1]);
    assert_eq!(node.run(&["export"]).expect(0).json(), json!({"busy": {}}));
}
