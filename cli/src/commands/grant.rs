//! `starling grant`: gives a member a role.

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::charter::Grant;
use starling_api::prefix;
use starling_api::space::Role;

use crate::fleet::admin_key::AdminKeyArgs;
use crate::fleet::role::{RoleArg, warn_of_reader_prefix};
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// Give a member a role, or readmit a revoked key.
///
/// A grant only adds rights, and exits with 5 if the member has more. To lower a role, revoke the member with
/// --keep-invite, and then grant the lower one.
#[derive(Debug, Args)]
pub(crate) struct GrantArgs {
    /// Name, key or key prefix. With --admin-key, the full key.
    member: String,
    /// The role to give. Default: writer; a revoked key that had less gets that back.
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Limit the role to this prefix, which ends in `/`, or in `*` for plain text. Every member can read the whole space.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// What to call a key that has no name yet.
    #[arg(long)]
    name: Option<String>,
    /// Only show the effect.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    key: AdminKeyArgs,
}

pub(crate) async fn run(global: &Global, args: GrantArgs, out: &mut Output) -> Outcome {
    let stored_prefix = prefix::parse_optional(args.prefix.as_deref())?;
    let key = args.key.load()?;
    let role = args.role.map_or(Role::Writer, Role::from);
    let session = Session::open(global)?;
    let space = session.space().await?;
    warn_of_reader_prefix(role, args.prefix.as_deref());
    let mut request = Grant::default();
    request.member = args.member;
    request.role = args.role.map(Role::from);
    request.prefix = args.prefix;
    request.name = args.name;
    request.dry_run = args.dry_run;
    request.issuer = key.as_ref().map(|key| key.public());
    let mut change = session.client.grant(&space, &request).await?;
    if let Some(key) = key.filter(|_| !args.dry_run) {
        change.applied = key.grant((&session, &space), &request, change.drafts.take()).await?;
    }
    if change.statements.is_empty() {
        out.nothing_done("nothing was granted: the member already has this role");
    }
    if out.is_json() {
        out.json(&change)?;
        return Ok(Exit::Done);
    }
    // Only for 0.8.0: its nodes do not name the right.
    let asked = stored_prefix.map_or_else(|| role.to_string(), |prefix| format!("{role} under {prefix}"));
    let right = change.right.unwrap_or(asked);
    for member in &change.members {
        let who = format!("{} ({})", member.name, out.id(&member.key));
        if change.statements.is_empty() {
            out.sentence(&format!("{who} is already {right}"))?;
        } else {
            out.sentence(&format!(
                "{} {right} to {who}",
                if change.applied { "granted" } else { "would grant" }
            ))?;
        }
    }
    Ok(Exit::Done)
}
