//! An etcd cluster with default settings, filled with the benchmark's keys.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use etcd_client::Client;
use futures::future::try_join_all;

use super::link::{Link, free_port};
use super::{DOCUMENTS, Outcome, SITES, Server, key, once_ready, value};

pub(super) struct Etcd {
    _servers: Vec<Server>,
    /// Client URLs, the leader's first.
    urls: Vec<String>,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Etcd {
    pub(super) async fn start(directory: &Path, round_trip: Duration) -> Outcome<Self> {
        let links = (0..SITES).map(|_| Link::new(round_trip)).collect::<Result<Vec<_>, _>>()?;
        let members: Vec<String> =
            links.iter().map(|link| format!("{}={}", link.listen, url(link.advertise))).collect();
        let mut servers = Vec::new();
        let mut urls = Vec::new();
        for link in links {
            let name = link.listen.to_string();
            let clients = url(free_port()?);
            let directory = directory.join(&name);
            std::fs::create_dir_all(&directory)?;
            let mut command = Command::new("etcd");
            command.arg("--data-dir").arg(directory.join("data")).args([
                "--name",
                &name,
                "--log-level",
                "error",
            ]);
            command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
            command.args(["--listen-peer-urls", &url(link.listen)]);
            command.args(["--initial-advertise-peer-urls", &url(link.advertise)]);
            command.args(["--initial-cluster", &members.join(",")]);
            servers.push(Server::start(&mut command, &directory)?);
            urls.push(clients);
        }
        let leader = once_ready(async || {
            urls.rotate_left(1);
            let mut client = Client::connect(&urls[..1], None).await?;
            let status = client.status().await?;
            let leads = status.header().is_some_and(|header| header.member_id() == status.leader());
            if leads { Ok(client) } else { Err("not the leader".into()) }
        })
        .await?;
        try_join_all((0..DOCUMENTS).map(async |n| leader.kv_client().put(key(n), value(n), None).await))
            .await?;
        Ok(Self { _servers: servers, urls })
    }

    /// Clients of the leader, each with its own connection.
    pub(super) async fn leader(&self, clients: usize) -> Outcome<Vec<Client>> {
        Ok(try_join_all((0..clients).map(|_| Client::connect(&self.urls[..1], None))).await?)
    }

    pub(super) async fn follower(&self) -> Outcome<Client> {
        Ok(Client::connect(&self.urls[1..2], None).await?)
    }
}
