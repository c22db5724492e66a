//! Watches that resume, filter, and pass through a proxy.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener};
use std::os::unix::net::UnixStream;
use std::{io, thread};

use serde_json::{Value, json};
use starling_api::address::SOCKET_FILE;

use crate::support::json_schema::fits;
use crate::support::running::Running;
use crate::support::spaces::node_with_shop;
use crate::support::{Node, run_with_input, starling};

fn watch(node: &Node, options: &[&str]) -> Running {
    Running::start(node.command(&[&["--output", "json", "watch"], options].concat()))
}

fn position(event: &Value) -> &str {
    event["position"].as_str().expect("a position")
}

#[test]
fn every_printed_position_resumes_without_a_gap_or_an_old_deletion() {
    let (_home, node) = node_with_shop("one");
    let line = |n| format!("{}\n", json!({"op": "put", "doc": format!("d/{n:02}"), "value": {}}));
    run_with_input(node.command(&["batch"]), &(0..12).map(line).collect::<String>()).expect(0);
    node.run(&["rm", "d/11"]).expect(0);
    let first = watch(&node, &["--initial"]);
    let events = Vec::from_iter((0..11).map(|_| first.json()));
    node.run(&["rm", "d/00"]).expect(0);
    for (index, event) in events.iter().enumerate() {
        let resumed = watch(&node, &["--since", position(event)]);
        let mut names = Vec::new();
        let deletion = loop {
            match resumed.json() {
                event if event["deleted"] == true => break event,
                event => names.push(event["name"].clone()),
            }
        };
        assert_eq!(deletion["name"], "d/00");
        assert!(events[index + 1..].iter().all(|later| names.contains(&later["name"])), "{event}: {names:?}");
    }
}

#[test]
fn a_filtered_watch_reports_what_stops_matching_and_nothing_that_never_did() {
    let (_home, node) = node_with_shop("one");
    let put = |line: &str| node.run(&Vec::from_iter(["put"].into_iter().chain(line.split(' ')))).expect(0);
    let next = |watch: &Running| {
        let event = watch.json();
        fits("watch", &event);
        assert_eq!(event["unmatched"], event["deleted"]);
        format!(
            "{}{}",
            if event["unmatched"] == true { "-" } else { "+" },
            event["name"].as_str().expect("a name")
        )
    };
    for line in [r#"a {"on":1}"#, r#"b {"on":1}"#, "never {}", r#"e {"on":1} --ttl 1h"#] {
        put(line);
    }
    let initial = watch(&node, &["--initial", "--where", "@.on"]);
    assert_eq!([next(&initial), next(&initial), next(&initial)], ["+a", "+b", "+e"]);
    let synced = initial.json();
    put("a {}");
    let resumed = watch(&node, &["--since", position(&synced), "--where", "@.on"]);
    assert_eq!([next(&initial), next(&resumed), next(&resumed)], ["-a", "-a", "+e"]);
    for (line, expected) in [("b {}", "-b"), ("e {} --ttl 1h", "-e"), (r#"a {"on":2}"#, "+a")] {
        put(&format!(r#"never {{"n":"{expected}"}}"#));
        put(line);
        assert_eq!([next(&initial), next(&resumed)], [expected; 2]);
    }
    assert!(node.run(&["watch", "--where", "@.on = 1"]).expect(2).stderr.contains("position 6"));
}

#[test]
fn a_command_can_run_for_the_marker_of_an_empty_prefix() {
    let (_home, node) = node_with_shop("one");
    let test = r#"[ "$STARLING_SYNCED${STARLING_DOCUMENT-}" = 1 ] && grep -q synced"#;
    let handled =
        watch(&node, &["none/", "--initial", "--exec-on-synced", "--tries", "1", "--exec", test]).json();
    fits("synced", &handled);
}

#[test]
fn the_marker_also_ends_the_replay_after_a_restore() {
    let (home, node) = node_with_shop("one");
    let work = tempfile::tempdir().expect("a directory");
    let [state, backup] = ["state", "backup"].map(|name| work.path().join(name).display().to_string());
    node.run(&["put", "a", "{}"]).expect(0);
    node.run(&["backup", "--with-identity", &backup]).expect(0);
    let options =
        ["watch", "--initial", "--resume", "r", "--state-dir", &state, "--exec-on-synced", "--exec"];
    let running =
        Running::start(node.command(&[&options[..], &["echo ${STARLING_DOCUMENT-synced}"]].concat()));
    assert_eq!([running.line(), running.line()], ["a", "synced"]);
    node.kill();
    std::fs::remove_dir_all(home.path()).expect("a directory");
    run_with_input(starling(["--data-dir", home.path().to_str().expect("UTF-8"), "restore", &backup]), "")
        .expect(0);
    let _node = Node::start(home.path(), &[]);
    assert_eq!([running.line(), running.line()], ["a", "synced"]);
}

/// Serves a node below `/base`, one request on each connection, after some gateway errors. Returns the URL.
fn proxy(node: &Node, errors: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let socket = node.directory.join(SOCKET_FILE);
    let url = format!("http://{}/base/", listener.local_addr().expect("an address"));
    let serve = move |number: usize, mut client: std::net::TcpStream| -> io::Result<()> {
        let mut request = BufReader::new(client.try_clone()?);
        let mut line = String::new();
        request.read_line(&mut line)?;
        if number < errors {
            write!(
                client,
                "HTTP/1.1 {} Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
                502 + number
            )?;
            return io::copy(&mut request, &mut io::sink()).map(drop);
        }
        let mut node = UnixStream::connect(&socket)?;
        let (method, rest) = line.split_once(" /base").expect("the base path");
        write!(node, "{method} {rest}connection: close\r\n")?;
        let mut response = BufReader::new(node.try_clone()?);
        thread::spawn(move || io::copy(&mut request, &mut node));
        thread::spawn(move || {
            let mut status = String::new();
            response.read_line(&mut status)?;
            write!(client, "{status}via: 1.1 test\r\n")?;
            io::copy(&mut response, &mut client)?;
            client.shutdown(Shutdown::Both)
        });
        Ok(())
    };
    thread::spawn(move || {
        listener.incoming().flatten().enumerate().for_each(|(number, client)| drop(serve(number, client)))
    });
    url
}

#[test]
fn watch_and_register_wait_for_a_node_behind_a_proxy() {
    let (_home, node) = node_with_shop("one");
    let remote = |words: &[&str]| Running::start(starling([&["--node", &proxy(&node, 3)], words].concat()));
    let _register = remote(&["--space", "shop", "register", "svc/a", "{}", "--ttl", "3s"]);
    let watch = remote(&["watch", "--initial"]);
    assert!([watch.line(), watch.line()].concat().contains("changed\tsvc/a"));

    let mut stream = UnixStream::connect(node.directory.join(SOCKET_FILE)).expect("a socket");
    stream.write_all(b"GET /v1/spaces/shop/watch HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("a request");
    let mut headers =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    assert!(headers.any(|line| line == "x-accel-buffering: no"));
}

#[test]
fn a_batch_through_a_proxy_keeps_its_line_numbers() {
    let (_home, node) = node_with_shop("one");
    let line = json!({"op": "increment", "doc": "a", "pointer": "/n", "by": 1}).to_string() + "\n";
    let lines = [line.repeat(700), "bad\n".to_owned(), line].concat();
    let proxied = starling(["--node", &proxy(&node, 0), "batch", "--request-id", "r"]);
    for command in [proxied, node.command(&["batch", "--request-id", "r"])] {
        assert!(run_with_input(command, &lines).expect(2).stderr.contains("-:701"));
        assert!(node.run(&["get", "a", "/n"]).expect(0).stdout.contains("701"));
    }
}
