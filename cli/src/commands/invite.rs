//! `starling invite`: creates a ticket for joining a space.

mod manage;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::duration::format;
use starling_api::prefix;
use starling_api::space::{CreateInvite, USES_UNLIMITED};

use crate::fleet::admin_key;
use crate::fleet::admin_key::AdminKeyArgs;
use crate::fleet::role::{RoleArg, warn_of_reader_prefix};
use crate::remote::connect::Session;
use crate::terminal::args::{Global, lifetime_s};
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, hint};

/// Print a ticket that lets other hosts join the space.
///
/// Treat the ticket like a password. The member that approves a join checks expiry by its own clock. During a
/// partition, more hosts can join than `--uses` allows.
#[derive(Debug, Args)]
pub(crate) struct InviteArgs {
    #[command(subcommand)]
    command: Option<manage::InviteCommand>,
    /// Role of the nodes that join.
    #[arg(long, value_enum, default_value_t = RoleArg::Writer)]
    role: RoleArg,
    /// Limit the role to this prefix, which ends in `/`, or in `*` for plain text. Every member can read the whole space.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Maximum number of hosts that can join, or `unlimited`.
    #[arg(long, value_name = "N|unlimited", default_value = "1", value_parser = uses)]
    uses: u32,
    /// How long the ticket is valid, such as 90m, 24h, 7d or `never`.
    #[arg(long, value_name = "TIME|never", default_value = "24h", value_parser = lifetime_s)]
    expires: u64,
    #[command(flatten)]
    key: AdminKeyArgs,
}

fn uses(text: &str) -> Result<u32, String> {
    if text == "unlimited" {
        return Ok(USES_UNLIMITED);
    }
    text.parse()
        .ok()
        .filter(|uses| *uses > 0)
        .ok_or_else(|| "expected a number from 1, or `unlimited`".to_owned())
}

pub(crate) async fn run(global: &Global, args: InviteArgs, out: &mut Output) -> Outcome {
    if let Some(command) = args.command {
        return manage::run(global, command, out).await;
    }
    prefix::parse_optional(args.prefix.as_deref())?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    warn_of_reader_prefix(args.role.into(), args.prefix.as_deref());
    let wanted = CreateInvite {
        role: args.role.into(),
        prefix: args.prefix,
        uses: Some(args.uses),
        expires_in_s: Some(args.expires),
    };
    let invite = match args.key.load()? {
        Some(key) => admin_key::invite(&session, &space, &key, &wanted).await?,
        None => session.client.invite(&space, &wanted).await?,
    };
    if out.is_json() {
        out.json(&invite)?;
    } else {
        out.line(&invite.ticket)?;
        hint(&reach(&wanted));
        hint(
            "next: on the other host, run `starling join TICKET`, or set STARLING_JOIN=TICKET for its \
             first `starling up`",
        );
    }
    Ok(Exit::Done)
}

/// Describes a ticket's role, number of uses and expiry.
fn reach(invite: &CreateInvite) -> String {
    let hosts = match invite.uses_max() {
        Some(1) => "one host".to_owned(),
        Some(uses) => format!("{uses} hosts"),
        None => "any number of hosts".to_owned(),
    };
    let until = match invite.lifetime() {
        Some(time) => format!("within {}", format(time)),
        None => "no expiry".to_owned(),
    };
    let under = invite.prefix.as_ref().map(|prefix| format!(" under {prefix}")).unwrap_or_default();
    format!("anyone with this ticket can join as {}{under}: {hosts}, {until}", invite.role)
}

#[cfg(test)]
mod tests {
    use starling_api::space::Role;

    use starling_api::space::EXPIRES_NEVER;

    use super::*;

    #[test]
    fn the_ticket_hint_shows_role_uses_and_expiry() {
        let invite =
            |uses, expires_in_s| CreateInvite { role: Role::Writer, prefix: None, uses, expires_in_s };
        let expected = "anyone with this ticket can join as writer: any number of hosts, within 1 d 0 h";
        assert_eq!(reach(&invite(Some(USES_UNLIMITED), None)), expected);
        assert!(reach(&invite(None, Some(EXPIRES_NEVER))).ends_with("one host, no expiry"));
        assert_eq!(lifetime_s("never"), Ok(EXPIRES_NEVER));
        assert_eq!(lifetime_s("90m"), Ok(5_400));
        assert!(lifetime_s("10ms").is_err() && lifetime_s("tomorrow").is_err());
        assert_eq!(uses("unlimited"), Ok(USES_UNLIMITED));
        assert!(uses("0").is_err() && uses("all").is_err());
    }
}
