//! Embeds a node in a program: writes a document and watches it change, with no API socket.
//!
//! Run it with `cargo run -p starling-node --example embedded -- DIRECTORY`. Each run counts one more visit.

use std::{error::Error, path::Path};

use starling_api::space::CreateSpace;
use starling_crdt::document::Edit;
use starling_node::{
    config::{Config, ConfigOverrides},
    node::Node,
    service::{WriteOptions, read::Selection},
    shutdown,
};

fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args_os().nth(1).ok_or("usage: embedded DIRECTORY")?;
    println!("{}", starling_node::runtime()?.block_on(count_visit(Path::new(&directory)))?);
    Ok(())
}

/// Starts a node, increments a counter, and describes the change that a watch saw.
pub(crate) async fn count_visit(directory: &Path) -> Result<String, Box<dyn Error>> {
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let node = Node::builder(Config::load(overrides, |_| None)?).without_api_socket().start().await?;
    let service = node.service();
    let (stop, stopping) = shutdown::channel();
    let running = tokio::spawn(node.run(stopping));

    if service.spaces().await?.items.is_empty() {
        service.create_space(CreateSpace { name: "shop".to_owned() }).await?;
    }
    let mut watch = service.watch("shop", Some("stats/"), None)?;
    let edit = Edit::Increment { pointer: "/visits".parse()?, by: 1 };
    service.write("shop", "stats/door", edit, WriteOptions::default()).await?;

    let name = watch.next().await.ok_or("the node stopped")?.change.document;
    let found = service.get("shop", name.as_str(), Selection::default()).await?;

    stop.request();
    running.await??;
    Ok(format!("{name} is now {}", found.value.to_text()))
}
