//! Writes that the service would refuse.

use std::path::Path;

use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, LocalRequest, Reply, Write};
use starling_node::config::{Config, ConfigOverrides};

/// Writes to a stopped node's only space below the service layer, which allows any name that 0.1.0 allowed.
pub fn write_unchecked(directory: &Path, name: &str, json: &str) {
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let config = Config::load(overrides, |_| None).unwrap();
    starling_node::runtime().unwrap().block_on(async {
        let node = starling_node::node::Node::start(&config).await.unwrap();
        let Ok(Reply::Status(status)) = node.handle().request(LocalRequest::Status).await else {
            panic!("no status")
        };
        let write = Write {
            space: status.spaces[0].id,
            document: name.parse().unwrap(),
            edit: Edit::Put { value: Json::parse(json).unwrap(), base: None },
            condition: Condition::default(),
            request_id: None,
        };
        node.handle().request(LocalRequest::write(write)).await.unwrap();
        let (trigger, shutdown) = starling_node::shutdown::channel();
        trigger.request();
        node.run(shutdown).await.unwrap();
    });
}
