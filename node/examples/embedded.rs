//! Embeds a node in a program: joins a space, writes a document and watches it change, with no API socket.
//!
//! Run it with `cargo run -p starling-node --example embedded -- DIRECTORY [TICKET]`. Without a ticket, it creates a
//! space of its own. Each run counts one more visit.

use std::{
    error::Error,
    path::Path,
    time::{Duration, Instant},
};

use starling_node::{
    api::space::{CreateSpace, Join},
    config::{Config, ConfigOverrides},
    crdt::document::Edit,
    node::Node,
    service::{WriteOptions, read::Selection},
    shutdown,
};

const JOIN_TIME_MAX: Duration = Duration::from_secs(60);

fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args_os().nth(1).ok_or("usage: embedded DIRECTORY [TICKET]")?;
    println!("{}", count_visit(Path::new(&directory), std::env::args().nth(2))?);
    Ok(())
}

/// Starts a node, increments a counter, and describes the change that a watch saw.
pub(crate) fn count_visit(directory: &Path, ticket: Option<String>) -> Result<String, Box<dyn Error>> {
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        // Listen on 0.0.0.0 instead, to let other hosts dial this node.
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
    while let Err(error) = runtime.block_on(service.joined()) {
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
