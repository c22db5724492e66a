//! A Starling cluster with default settings, filled with the benchmark's keys.

use std::path::Path;
use std::time::Duration;

use super::link::Link;
use super::{SITES, key, once_ready};
use crate::{DOCUMENTS, Node, Outcome, fill, join_all, value};

pub(super) async fn cluster(program: &Path, directory: &Path, round_trip: Duration) -> Outcome<Vec<Node>> {
    let mut nodes = Vec::new();
    for site in 0..SITES {
        let Link { listen, advertise } = Link::new(round_trip)?;
        let directory = directory.join(format!("site-{site}"));
        std::fs::create_dir_all(&directory)?;
        let config = format!(
            "listen = ['/ip4/127.0.0.1/tcp/{listen}']\nadvertise = ['/ip4/127.0.0.1/tcp/{advertise}']\n"
        );
        std::fs::write(directory.join("starling.toml"), config)?;
        nodes.push(Node::start(program, directory).await?);
    }
    join_all(&nodes).await?;
    fill(&nodes[0].client(), (0..DOCUMENTS).map(|n| (key(n), value(n)))).await?;
    replicated(&nodes).await?;
    for peer in nodes[0].client().peers().await?.items {
        if peer.round_trip_ms.is_some_and(|ms| Duration::from_millis(ms) < round_trip) {
            return Err("two nodes connected without the delay proxy".into());
        }
    }
    Ok(nodes)
}

/// Waits until every node holds as many changes as the first, which made them all.
pub(super) async fn replicated(nodes: &[Node]) -> Outcome<()> {
    let changes = async |node: &Node| node.client().spaces().await.map(|spaces| spaces.items[0].changes);
    let written = changes(&nodes[0]).await?;
    for node in nodes {
        once_ready(async || if changes(node).await? == written { Ok(()) } else { Err("behind".into()) })
            .await?;
    }
    Ok(())
}
