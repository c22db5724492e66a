//! Runs the embedding example.

use starling_node::{
    api::space::CreateInvite,
    config::{Config, ConfigOverrides},
    node::Node,
    shutdown,
};

#[path = "../../examples/embedded.rs"]
#[expect(dead_code, reason = "the example's `main` only parses arguments")]
mod example;

#[test]
fn an_embedded_node_writes_and_watches_without_an_api_socket() {
    let directory = tempfile::tempdir().expect("a directory");
    // A node that tried to open its socket would fail to start.
    std::fs::write(directory.path().join("api.sock"), "").expect("a file");
    for visits in 1..=2 {
        let seen = example::count_visit(directory.path(), None).expect("it runs");
        assert_eq!(seen, format!(r#"stats/door is now {{"visits":{{"$counter":{visits}}}}}"#));
    }
}

#[test]
fn an_embedded_node_joins_and_counts_on_from_the_founders_value() {
    let [founder, joiner] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    example::count_visit(founder.path(), None).expect("it runs");
    let overrides = ConfigOverrides {
        data_dir: Some(founder.path().to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let runtime = starling_node::runtime().expect("a runtime");
    let builder = Node::builder(Config::load(overrides, |_| None).expect("valid")).without_api_socket();
    let node = runtime.block_on(builder.start()).expect("it starts");
    let service = node.service();
    let (stop, stopping) = shutdown::channel();
    let running = runtime.spawn(node.run(stopping));
    // A ticket carries the addresses that the node has when it is made.
    let listens = async {
        while service.status().await.expect("a status").status.listen.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    runtime.block_on(listens);
    let request: CreateInvite = serde_json::from_str(r#"{"role": "writer"}"#).expect("valid");
    let ticket = runtime.block_on(service.invite("shop", request)).expect("an invite").ticket;

    let seen = example::count_visit(joiner.path(), Some(ticket)).expect("it joins");
    assert_eq!(seen, r#"stats/door is now {"visits":{"$counter":2}}"#);
    stop.request();
    runtime.block_on(running).expect("no panic").expect("it stops");
}
