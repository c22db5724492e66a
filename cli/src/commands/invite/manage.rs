//! `starling invite list` and `starling invite close`: manage existing invites.

use clap::Subcommand;
use starling_api::ExitCode as Exit;
use starling_api::charter::{InviteItem, Revoke};

use crate::fleet::removal;
use crate::fleet::removal::{Prompt, RemovalArgs};
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::format::when;
use crate::terminal::output::Output;

#[derive(Debug, Subcommand)]
pub(super) enum InviteCommand {
    /// List invites and who joined with them.
    ///
    /// Piped columns: invite, state, role, prefix, uses, expiry, issuer, members.
    List,
    /// Withdraw a ticket or bootstrap secret.
    ///
    /// The hosts that this node knows to have joined with it stay, except short-lived ones that are gone. Any others lose
    /// their membership. The gossip key is replaced.
    ///
    /// The node first syncs with a permanent member, if there is one, and exits with 6 unless one confirms the close.
    Close {
        /// The invite's ID or its first digits, from `starling invite list`.
        #[arg(value_name = "INVITE", required = true)]
        invites: Vec<String>,
        #[command(flatten)]
        removal: RemovalArgs,
        // Only for 0.8.0: its manual shows this flag, which has no effect.
        #[arg(long, hide = true)]
        force: bool,
    },
}

pub(super) async fn run(global: &Global, command: InviteCommand, out: &mut Output) -> Outcome {
    let InviteCommand::Close { invites, removal, .. } = command else { return list(global, out).await };
    let mut request = Revoke::default();
    request.invites = invites;
    removal::remove(global, request, &removal, Prompt::Skip, out).await
}

async fn list(global: &Global, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let list = session.client.invites(&session.space().await?).await?;
    if out.is_json() {
        out.json(&list)?;
        return Ok(Exit::Done);
    }
    let row = |item: InviteItem| {
        let joined: Vec<_> = item.joined.into_iter().map(|member| member.name).collect();
        let uses =
            format!("{}{}", joined.len(), item.uses.map_or_else(String::new, |uses| format!("/{uses}")));
        let prefix = item.prefix.unwrap_or_default();
        let expires = item.expires.unwrap_or_else(|| "never".to_owned());
        vec![
            out.id(&item.invite),
            item.state,
            item.role,
            prefix,
            uses,
            when(&expires, out),
            item.issuer_name,
            joined.join(","),
        ]
    };
    let rows: Vec<_> = list.items.into_iter().map(row).collect();
    out.rows_sparing(
        &["invite", "state", "role", "prefix", "uses", "expires", "by", "joined"],
        rows,
        &["joined", "by"],
    )?;
    Ok(Exit::Done)
}
