//! `starling peers`: lists, adds, removes and blocks peers.

use std::time::Duration;

use clap::{Args, Subcommand};
use starling_api::ExitCode as Exit;
use starling_api::peer::{BlockPeer, Direction, Peer};

use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::{age, bytes};
use crate::terminal::output::{Output, note};

/// List, add, remove, block or unblock peers.
#[derive(Debug, Args)]
pub(crate) struct PeersArgs {
    #[command(subcommand)]
    command: Option<PeersCommand>,
}

#[derive(Debug, Subcommand)]
enum PeersCommand {
    /// List peers that are connected, blocked or recently misbehaved (the default).
    ///
    /// Byte counts cover the current connection, before encryption. Protocol errors raise a
    /// peer's score, which decays by 10 every 15 minutes. At 10 the connection is closed; at 30 the peer is
    /// blocked temporarily.
    ///
    /// Piped columns: name, state, address, direction, transport, round trip, since, errors, peer ID, bytes
    /// received, bytes sent.
    List,
    /// Connect to an address, and reconnect after a lost connection or a restart.
    Add {
        /// A multiaddr such as /ip4/192.0.2.7/tcp/4710, or HOST, or HOST:PORT.
        address: String,
    },
    /// Remove an address added with `peers add`.
    ///
    /// Open connections stay open, and members are still dialled at their advertised addresses. An address in
    /// the `join` setting is dialled again after a restart.
    Remove {
        /// The address, as it was added.
        address: String,
    },
    /// Disconnect a peer and refuse new connections.
    Block {
        /// Peer name, key, peer ID, or a unique prefix of one.
        peer: String,
        /// Duration, such as 30s or 24h (default: until unblocked).
        #[arg(long = "for", value_name = "TIME", value_parser = duration)]
        time: Option<Duration>,
    },
    /// Let a peer connect again.
    Unblock {
        /// Peer name, key, peer ID, or a unique prefix of one.
        peer: String,
    },
}

/// Columns to drop on a narrow terminal, in order.
const SPARE: [&str; 6] = ["peer id", "since", "by", "transport", "sent", "received"];

pub(crate) async fn run(global: &Global, args: PeersArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let client = &session.client;
    match args.command.unwrap_or(PeersCommand::List) {
        PeersCommand::List => {
            let list = client.peers().await?;
            if out.is_json() {
                out.json(&list)?;
            } else {
                let header = [
                    "name",
                    "state",
                    "address",
                    "by",
                    "transport",
                    "round trip",
                    "since",
                    "errors",
                    "peer id",
                    "received",
                    "sent",
                ];
                let rows: Vec<_> = list.items.iter().map(|peer| row(peer, out)).collect();
                out.rows_sparing(&header, rows, &SPARE)?;
            }
        }
        PeersCommand::Add { address } => {
            let added = client.add_peer(&address).await?;
            if out.is_json() {
                out.json(&added)?;
            } else {
                out.line(&added.address)?;
            }
        }
        PeersCommand::Remove { address } => client.remove_peer(&address).await?,
        PeersCommand::Block { peer, time } => {
            let for_s = match time.map(|time| time.as_secs()) {
                Some(0) => return Err(Failure::usage("the duration must be at least a second")),
                seconds => seconds,
            };
            client.block_peer(&peer, &BlockPeer { for_s }).await?;
        }
        PeersCommand::Unblock { peer } => {
            let count_blocked = async || {
                Some(client.peers().await.ok()?.items.iter().filter(|peer| peer.blocked.is_some()).count())
            };
            let before = count_blocked().await;
            client.unblock_peer(&peer).await?;
            if before.is_some() && count_blocked().await == before {
                note(&format!("nothing was changed: this node had not blocked {peer}"));
            }
        }
    }
    Ok(Exit::Done)
}

fn row(peer: &Peer, out: &Output) -> Vec<String> {
    let state = match &peer.blocked {
        Some(blocked) => match blocked.left_ms {
            Some(left) => format!("blocked for {}", age(left)),
            None => "blocked".to_owned(),
        },
        None if peer.connected => "connected".to_owned(),
        None => "not connected".to_owned(),
    };
    let by = match peer.direction {
        Some(Direction::Inbound) => "them",
        Some(Direction::Outbound) => "us",
        None => "",
    };
    let size = |count: Option<u64>| match count {
        Some(count) if out.is_terminal() => bytes(count as f64),
        count => count.map(|count| count.to_string()).unwrap_or_default(),
    };
    vec![
        peer.name
            .clone()
            .unwrap_or_else(|| if out.is_terminal() { out.id(&peer.key) } else { String::new() }),
        state,
        peer.address.clone().unwrap_or_default(),
        by.to_owned(),
        peer.transport.clone().unwrap_or_default(),
        peer.round_trip_ms.map(|ms| format!("{ms} ms")).unwrap_or_default(),
        peer.connected_ms.map(age).unwrap_or_default(),
        peer.offences.map(|count| format!("{count}, score {}", peer.score.unwrap_or(0))).unwrap_or_default(),
        peer.peer_id.clone(),
        size(peer.received_bytes),
        size(peer.sent_bytes),
    ]
}
