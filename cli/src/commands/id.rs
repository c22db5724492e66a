//! `starling id`: prints the node's key, peer ID and addresses.

mod rotate;

use std::io;

use clap::{Args, Subcommand};
use serde::Serialize;
use starling_api::ExitCode as Exit;

use crate::remote::connect::Session;
use crate::stopped;
use crate::stopped::data_directory;
use crate::stopped::id;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Print this node's public key, peer ID and addresses.
///
/// Also works before the node's first start.
#[derive(Debug, Args)]
pub(crate) struct IdArgs {
    #[command(subcommand)]
    command: Option<IdCommand>,
}

#[derive(Debug, Subcommand)]
enum IdCommand {
    Rotate(rotate::RotateArgs),
}

/// The output of `starling id`.
#[derive(Serialize)]
struct Identification {
    key: String,
    peer_id: String,
    /// The node's addresses. Empty unless it is running.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<String>,
}

pub(crate) async fn run(global: &Global, args: &IdArgs, out: &mut Output) -> Outcome {
    if let Some(IdCommand::Rotate(args)) = &args.command {
        rotate::run(global, args)?;
    }
    let identification = match Session::open(global) {
        Ok(session) => {
            let status = session.client.status().await?;
            let addresses = if status.advertise.is_empty() { status.listen } else { status.advertise };
            Identification { key: status.key, peer_id: status.peer_id, addresses }
        }
        Err(failure) if !stopped::none_runs(global, &failure) => return Err(failure),
        Err(failure) => {
            let directory = data_directory(global)?;
            // A node is running that this user cannot access. Creating a key now would print the wrong identity.
            if failure.exit() == Exit::NotAllowed && id::known(&directory)?.is_none() {
                return Err(failure);
            }
            let key = id::known_or_made(&directory)?;
            Identification { peer_id: id::peer_id(&key), key: key.to_string(), addresses: Vec::new() }
        }
    };
    print(&identification, out)?;
    Ok(Exit::Done)
}

fn print(identification: &Identification, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(identification);
    }
    let addresses = identification.addresses.join(" ");
    out.fields([
        ("key", Some(identification.key.clone())),
        ("peer id", Some(identification.peer_id.clone())),
        ("addresses", (!addresses.is_empty()).then_some(addresses)),
    ])
}
