//! A program that assembles its node from `Config::load`, `Node::builder` and `Service`.

use std::{
    error::Error,
    path::Path,
    time::{Duration, Instant},
};

use starling_node::{
    api::Client,
    api::space::{CreateInvite, CreateSpace, Join},
    config::{Config, ConfigOverrides},
    crdt::document::Edit,
    node::Node,
    service::{WriteOptions, read::Selection},
    shutdown,
};

const JOIN_TIME_MAX: Duration = Duration::from_secs(60);

/// Starts a node, increments a counter, and describes the change that a watch saw.
fn count_visit(directory: &Path, ticket: Option<String>) -> Result<String, Box<dyn Error>> {
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let runtime = starling_node::runtime()?;
    let node =
        runtime.block_on(Node::builder(Config::load(overrides, |_| None)?).without_api_socket().start())?;
    let service = node.service();
    let (stop, stopping) = shutdown::channel();
    let running = runtime.spawn(node.run(stopping));

    let space = runtime.block_on(async {
        match (ticket, service.spaces().await?.items.pop()) {
            (Some(ticket), _) => service.join(Join { ticket }).await.map(|joined| joined.space),
            (None, Some(space)) => Ok(space.id),
            (None, None) => {
                service.create_space(CreateSpace { name: "shop".to_owned() }).await.map(|space| space.id)
            }
        }
    })?;
    let began = Instant::now();
    while let Err(error) = runtime.block_on(service.ready()) {
        if began.elapsed() > JOIN_TIME_MAX {
            return Err(error.into());
        }
        std::thread::sleep(Duration::from_millis(100));
    }

    runtime.block_on(async {
        let mut watch = service.watch(&space, Some("stats/"), None)?;
        let edit = Edit::Increment { pointer: "/visits".parse()?, by: 1 };
        service.write(&space, "stats/door", edit, WriteOptions::default()).await?;

        let name = watch.next().await.ok_or("the node stopped")?.change.document;
        let found = service.get(&space, name.as_str(), Selection::default()).await?;

        stop.request();
        running.await??;
        Ok(format!("{name} is now {}", found.value.to_text()))
    })
}

#[test]
fn an_embedded_node_writes_and_watches_without_an_api_socket() {
    let directory = tempfile::tempdir().expect("a directory");
    // A node that tried to open its socket would fail to start.
    std::fs::write(directory.path().join("api.sock"), "").expect("a file");
    for visits in 1..=2 {
        let seen = count_visit(directory.path(), None).expect("it runs");
        assert_eq!(seen, format!(r#"stats/door is now {{"visits":{{"$counter":{visits}}}}}"#));
    }
}

#[test]
fn an_embedded_node_joins_and_counts_on_from_the_founders_value() {
    let [founder, joiner] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    count_visit(founder.path(), None).expect("it runs");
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
        while service.status().await.expect("a status").listen.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    runtime.block_on(listens);
    let request: CreateInvite = serde_json::from_str(r#"{"role": "writer"}"#).expect("valid");
    let ticket = runtime.block_on(service.invite("shop", request)).expect("an invite").ticket;

    let seen = count_visit(joiner.path(), Some(ticket)).expect("it joins");
    assert_eq!(seen, r#"stats/door is now {"visits":{"$counter":2}}"#);
    stop.request();
    runtime.block_on(running).expect("no panic").expect("it stops");
}

#[tokio::test]
async fn a_node_from_a_loaded_configuration_requires_the_tokens_and_tls_that_it_asks_for() {
    let load = |directory: &Path, line: &str, variable: &str| {
        let file = format!("profile = 'local'\nhttp = '127.0.0.1:0'\n{line}");
        std::fs::write(directory.join("starling.toml"), file).expect("a file");
        let overrides =
            ConfigOverrides { data_dir: Some(directory.to_owned()), ..ConfigOverrides::default() };
        Config::load(overrides, |name| (name == "STARLING_HTTP_WITHOUT_TOKEN").then(|| variable.into()))
            .expect("it loads")
    };
    for (line, variable, needs_token) in [
        ("", "", true),
        ("behind_proxy = true", "", true),
        ("http_without_token = true", "", false),
        ("", "true", false),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let node = Node::builder(load(directory.path(), line, variable)).start().await.expect("it starts");
        let client =
            Client::from_url(&format!("http://{}", node.http_address().expect("a port"))).expect("a URL");
        let (stop, stopping) = shutdown::channel();
        let running = tokio::spawn(node.run(stopping));
        let refusal = client.spaces().await.err().map(|error| error.problem().expect("an answer").status);
        assert_eq!(refusal, needs_token.then_some(401), "{line:?} {variable:?}");
        stop.request();
        running.await.expect("no panic").expect("it stops");
    }
    let directory = tempfile::tempdir().expect("a directory");
    let config = load(directory.path(), "tls_cert = 'missing.pem'\ntls_key = 'b'", "");
    let error = Node::builder(config).start().await.err().expect("a refusal");
    assert!(
        error.source().is_some_and(|cause| cause.to_string().contains("cannot read missing.pem")),
        "{error:?}"
    );
}
