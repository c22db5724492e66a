//! `starling revoke`: removes members from a space. `starling invite close` shares its steps.
//!
//! The node plans the removal, first as a dry run if the user is to be asked. With `--admin-key`, it returns unsigned
//! statements, which this process checks, signs and submits. A late change is one by a removed key that the removal did
//! not accept.

mod spaces;

use std::time::Duration;

use clap::Args;
use starling_api::charter::Revoke;

use crate::fleet::removal::{Prompt, RemovalArgs, remove};
use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Remove members from the space.
///
/// The changes that this node has from them stay. Any others are quarantined on every node, unless a remaining member
/// already built on them. The gossip key is replaced, and the reusable ticket or bootstrap secret that they joined
/// with is closed. Run it again later to see what became of their late changes. From a more senior admin, that also
/// reinforces the revocation.
///
/// The node first syncs with a permanent member that remains, if there is one, and then waits until one has the
/// revocation. It exits with 6 if none confirms, and with 5 if it cannot close their ticket. They are revoked in both cases.
#[derive(Debug, Clone, Args)]
pub(crate) struct RevokeArgs {
    /// Name, key or key prefix.
    #[arg(value_name = "MEMBER", required_unless_present = "away_for", conflicts_with = "away_for")]
    members: Vec<String>,
    /// Revoke every member that this node has listed as away or left for this long, such as 30d.
    ///
    /// It skips keys that this node has never heard from, and admins that are senior to the signing key.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    away_for: Option<Duration>,
    /// Revoke only the rights that were given within this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Leave the ticket or bootstrap secret that they joined with open.
    #[arg(long, alias = "keep-ticket")]
    keep_invite: bool,
    /// Also close every other open ticket and bootstrap secret that can be used more than once.
    #[arg(long, conflicts_with = "keep_invite")]
    close_invites: bool,
    /// Also undo their grants, approvals and revocations from this entry of `starling charter --by-arrival` on, and the
    /// later joins with the closed tickets and secrets.
    #[arg(long, value_name = "STATEMENT")]
    reject_from: Option<String>,
    /// Remove them from every space of this node that they are in.
    #[arg(long, conflicts_with = "reject_from")]
    all_spaces: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    removal: RemovalArgs,
    // Only for 0.8.0: its manual shows this flag, which has no effect.
    #[arg(long, hide = true)]
    force: bool,
}

pub(crate) async fn run(global: &Global, args: RevokeArgs, out: &mut Output) -> Outcome {
    match across::matching(global).await? {
        None if !args.all_spaces => run_in_one(global, args, out).await,
        matching => spaces::run(global, args, matching, out).await,
    }
}

async fn run_in_one(global: &Global, args: RevokeArgs, out: &mut Output) -> Outcome {
    let mut request = Revoke::default();
    request.members = args.members;
    request.away_for_s = args.away_for.map(|time| time.as_secs());
    request.prefix = args.prefix;
    request.keep_invites = args.keep_invite;
    request.reject_from = args.reject_from;
    request.all_spaces = args.all_spaces && args.away_for.is_none();
    if args.close_invites {
        let session = Session::open(global)?;
        let invites = session.client.invites(&session.space().await?).await?.items.into_iter();
        let reusable = invites.filter(|item| item.state == "open" && item.uses != Some(1));
        request.invites = reusable.map(|item| item.invite).collect();
    }
    remove(global, request, &args.removal, if args.yes { Prompt::Skip } else { Prompt::Ask }, out).await
}
