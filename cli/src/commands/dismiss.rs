//! `starling dismiss`: clears a warning that the operator has dealt with.

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::member::{Member, MemberState};
use starling_api::recovery::Dismiss;
use starling_api::retention::Retention;
use starling_api::space::Role;
use starling_api::warning::MEMBERS_AWAY;
use starling_api::warning::{
    HIDDEN_CHANGES, LATE_CHANGES, NO_KEEPER, NOT_SYNCED, PRUNE_REFUSED, PRUNE_WITHDRAWN, STRUCK,
};

use crate::fleet::admin_key::{AdminKey, AdminKeyArgs, Intent};
use crate::fleet::health::answers_to;
use crate::fleet::health::is_written_off;
use crate::fleet::overdue::Overdue;
use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Layout;
use crate::terminal::output::{Output, hint, note};
use crate::terminal::prompt;

/// Clear a warning that you have reviewed.
///
/// On an admin's node or with --admin-key, the warning clears on every node, and otherwise only on this one. It returns
/// when more changes or statements are affected. Dismissing `hidden-changes` discards the overdue edits that it covers,
/// so it asks first, or needs --yes. Other hidden changes stay, so `starling readmit` still works for them until their history is pruned.
///
/// `not-synced` applies only to this node. It declares the node's copy up to date, and the absent members' changes merge
/// when they return. `--space` may be a pattern.
///
/// Dismissing `prune-refused` accepts a prune that only drops or changes a document, with the keeper's version of it.
#[derive(Debug, Args)]
pub(crate) struct DismissArgs {
    /// The warning's code, from `starling status`.
    #[arg(value_parser = [HIDDEN_CHANGES, LATE_CHANGES, STRUCK, PRUNE_REFUSED, PRUNE_WITHDRAWN, NOT_SYNCED, MEMBERS_AWAY].map(|kind| kind.code))]
    code: String,
    /// With members-away: write off this member (name, key or key prefix). It keeps its rights, and counts as having left
    /// until it is heard from. Pruning and erasures no longer wait for it. Repeatable.
    #[arg(long, value_name = "MEMBER", required_if_eq("code", MEMBERS_AWAY.code))]
    member: Vec<String>,
    /// With members-away: also leave the member out of the warnings about versions and clocks.
    #[arg(long)]
    force: bool,
    /// Discard overdue edits without asking.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    key: AdminKeyArgs,
}

pub(crate) async fn run(global: &Global, args: DismissArgs, out: &mut Output) -> Outcome {
    across::run(global, out, Layout::List, async |global, out| run_in_one(global, &args, out).await).await
}

async fn run_in_one(global: &Global, args: &DismissArgs, out: &mut Output) -> Outcome {
    let key = args.key.load()?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    if args.code == HIDDEN_CHANGES.code && !args.yes {
        confirm_discarding(&session, &space, key.as_ref()).await?;
    }
    let mut request = Dismiss::default();
    request.code = args.code.clone();
    request.force = args.force;
    request.issuer = key.as_ref().map(|key| key.public());
    request.members.clone_from(&args.member);
    let mut dismissed = session.client.dismiss(&space, &request).await?;
    if let Some(key) = key {
        key.submit(&session, &space, dismissed.drafts.take(), Intent::Dismiss).await?;
    }
    let overdue = match args.member.is_empty() {
        true => Overdue::default(),
        false => report_write_off(&session, &space, &args.member).await?,
    };
    let code = &request.code;
    if dismissed.incidents == 0 {
        out.nothing_done(&format!("nothing was dismissed: {code} is not raised on this node"));
    }
    if out.is_json() {
        out.json(&overdue.beside(&dismissed))?;
    } else if dismissed.incidents == 0 {
        out.sentence(&format!("{code} is not raised on this node"))?;
    } else if dismissed.every_node {
        out.sentence(&format!("dismissed {code} on every node"))?;
        if dismissed.ends_grace {
            out.sentence("the grace period has ended: pruning and erasures no longer wait, and unsent edits can become overdue")?;
        }
    } else {
        out.sentence(&format!("dismissed {code} on this node"))?;
        out.flush()?;
        if code != NOT_SYNCED.code {
            note("to dismiss it on every node, repeat this on an admin's node or with --admin-key");
        }
    }
    if code == HIDDEN_CHANGES.code && dismissed.incidents > 0 {
        out.flush()?;
        hint("overdue edits among them are discarded; `starling readmit` still restores the others");
    }
    Ok(Exit::Done)
}

/// Names the hosts whose overdue edits would be discarded, and fails unless the user agrees.
async fn confirm_discarding(session: &Session, space: &str, key: Option<&AdminKey>) -> Result<(), Failure> {
    let members = session.client.members(space).await?.items;
    let is_own = |member: &Member| member.state == MemberState::Own;
    let is_admin = key.is_some() || members.iter().any(|member| is_own(member) && member.role == Role::Admin);
    let overdue = Overdue::of(&members).warn(|member| is_admin || is_own(member));
    if overdue.is_empty() || prompt::ask("discard these edits, which may exist nowhere else")? == Some(true) {
        return Ok(());
    }
    Err(Failure::usage("nothing was dismissed")
        .because("that would discard overdue edits")
        .next("to keep an edit, run `starling readmit` on its host; to discard them, pass --yes"))
}

/// Warns of what is lost with the members that were written off.
async fn report_write_off(session: &Session, space: &str, named: &[String]) -> Result<Overdue, Failure> {
    let members = session.client.members(space).await?.items;
    let Retention { keepers, policy, .. } = session.client.retention(space).await?;
    let is_gone = |key: &String| members.iter().any(|member| member.key == *key && is_written_off(member));
    if policy.is_some() && !keepers.is_empty() && keepers.iter().all(|keeper| is_gone(&keeper.key)) {
        note(&format!(
            "warning: every keeper is written off, so nothing is pruned or expires; name another with the command \
             that `starling status` gives for {}",
            NO_KEEPER.code
        ));
    }
    Ok(Overdue::of(&members).warn(|member| named.iter().any(|word| answers_to(member, word))))
}
