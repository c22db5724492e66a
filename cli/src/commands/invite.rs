//! `starling invite`: creates a ticket for joining a space.

mod manage;

use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::duration::told;
use starling_api::space::CreateInvite;

use crate::fleet::admin_key;
use crate::fleet::admin_key::AdminKeyArgs;
use crate::fleet::role::{RoleArg, warn_of_reader_prefix};
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, hint};

/// Print a ticket that lets other hosts join the space.
///
/// Treat the ticket like a password. The member that approves a join checks expiry by its own clock. During a
/// partition, more hosts can join than `--uses` allows. With `--admin-key`, even a revoked node issues one from its
/// outdated copy, so use a current member.
#[derive(Debug, Args)]
pub(crate) struct InviteArgs {
    #[command(subcommand)]
    command: Option<manage::InviteCommand>,
    /// Role of the nodes that join.
    #[arg(long, value_enum, default_value_t = RoleArg::Writer)]
    role: RoleArg,
    /// Limit the role to documents whose names start with this. Every member can read the whole space.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Maximum number of nodes that can join (default: unlimited).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    uses: Option<u32>,
    /// How long the ticket is valid, such as 90m, 24h, 7d or `never`.
    #[arg(long, value_name = "TIME|never", default_value = "24h", value_parser = lifetime)]
    expires: Lifetime,
    #[command(flatten)]
    key: AdminKeyArgs,
}

/// A ticket's validity period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lifetime {
    /// Counted from the ticket's creation.
    For(Duration),
    Endless,
}

fn lifetime(text: &str) -> Result<Lifetime, String> {
    if text == "never" {
        return Ok(Lifetime::Endless);
    }
    match duration(text).map_err(|error| error.to_string())? {
        time if time.as_secs() == 0 => {
            Err("a ticket must be valid for at least a second; try 24h".to_owned())
        }
        time => Ok(Lifetime::For(time)),
    }
}

pub(crate) async fn run(global: &Global, args: InviteArgs, out: &mut Output) -> Outcome {
    if let Some(command) = args.command {
        return manage::run(global, command, out).await;
    }
    let session = Session::open(global)?;
    let space = session.space().await?;
    warn_of_reader_prefix(args.role.into(), args.prefix.as_deref());
    let wanted = CreateInvite {
        role: args.role.into(),
        prefix: args.prefix,
        uses: args.uses,
        expires_in_s: match args.expires {
            Lifetime::For(time) => Some(time.as_secs()),
            Lifetime::Endless => None,
        },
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
    let hosts = match invite.uses {
        Some(1) => "one host".to_owned(),
        Some(uses) => format!("{uses} hosts"),
        None => "any number of hosts".to_owned(),
    };
    let until = match invite.expires_in_s {
        Some(seconds) => format!("within {}", told(Duration::from_secs(seconds))),
        None => "no expiry".to_owned(),
    };
    format!("anyone with this ticket can join as {}: {hosts}, {until}", invite.role)
}

#[cfg(test)]
mod tests {
    use starling_api::space::Role;

    use super::*;

    #[test]
    fn the_ticket_hint_shows_role_uses_and_expiry() {
        let invite =
            |uses, expires_in_s| CreateInvite { role: Role::Writer, prefix: None, uses, expires_in_s };
        let expected = "anyone with this ticket can join as writer: any number of hosts, within 1 d 0 h";
        assert_eq!(reach(&invite(None, Some(86_400))), expected);
        assert!(reach(&invite(Some(1), None)).ends_with("one host, no expiry"));
        assert_eq!(lifetime("never"), Ok(Lifetime::Endless));
        assert_eq!(lifetime("90m"), Ok(Lifetime::For(Duration::from_secs(5_400))));
        assert!(lifetime("10ms").is_err() && lifetime("tomorrow").is_err());
    }
}
