//! Runs the embedding example.

#[path = "../../examples/embedded.rs"]
#[expect(dead_code, reason = "the example's `main` only parses arguments")]
mod example;

#[test]
fn an_embedded_node_writes_and_watches_without_an_api_socket() {
    let directory = tempfile::tempdir().expect("a directory");
    // A node that tried to open its socket would fail to start.
    std::fs::write(directory.path().join("api.sock"), "").expect("a file");
    for visits in 1..=2 {
        let runtime = starling_node::runtime().expect("a runtime");
        let seen = runtime.block_on(example::count_visit(directory.path())).expect("it runs");
        assert_eq!(seen, format!(r#"stats/door is now {{"visits":{{"$counter":{visits}}}}}"#));
    }
}
