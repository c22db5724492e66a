//! `starling revoke` across spaces: finds the spaces that a host is in, and removes it from several at once.
//!
//! It serves `--all-spaces` and `--space` patterns, and warns of the spaces in which a revoked host stays a member.

use starling_api::Code;
use starling_api::charter::Revoke;
use starling_api::member::{Member, MemberState};

use super::{RevokeArgs, run_in_one};
use crate::fleet::overdue::Overdue;
use crate::fleet::removal::Memberships;
use crate::fleet::removal::{advise, confirm, names};
use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Layout, Output, SpaceLabel, note};

/// Revokes in the spaces that match a pattern, or with `--all-spaces` in all.
pub(super) async fn run(
    global: &Global,
    mut args: RevokeArgs,
    matching: Option<Vec<SpaceLabel>>,
    out: &mut Output,
) -> Outcome {
    if args.reject_from.is_some() {
        return Err(Failure::usage("--reject-from names a statement of one space").next("select that space"));
    }
    let session = Session::open(global)?;
    let memberships = Memberships::load(&session).await?;
    let named_in = matching.as_ref().unwrap_or(&memberships.spaces);
    // This dry run only resolves names. The node also knows former names, and members that a space has already revoked.
    let mut request = Revoke::default();
    request.issuer = args.removal.key.load()?.map(|key| key.public());
    request.dry_run = true;
    request.allow_stale = args.removal.allow_stale;
    let hosts = match global.space.as_ref().filter(|_| matching.is_none() && !args.members.is_empty()) {
        // With `--all-spaces` and one selected space, the names are resolved in that space.
        Some(space) => {
            request.members.clone_from(&args.members);
            session.client.revoke(space, &request).await?.members
        }
        None => {
            // A name that is unique among the current members may still be ambiguous to the node.
            for space in named_in {
                request.members = args
                    .members
                    .iter()
                    .filter(|text| memberships.of(space).any(|member| member.name == **text))
                    .cloned()
                    .collect();
                if !request.members.is_empty()
                    && let Err(error) = session.client.revoke(&space.id, &request).await
                    && error.problem().is_some_and(|problem| problem.code == Code::AmbiguousPeer)
                {
                    return Err(error.into());
                }
            }
            args.members.iter().map(|text| memberships.resolve(named_in, text)).collect::<Result<_, _>>()?
        }
    };
    let mut spaces = if args.all_spaces { memberships.spaces.clone() } else { named_in.clone() };
    spaces.retain(|space| args.away_for.is_some() || memberships.has_any(space, &hosts));
    if spaces.is_empty() {
        note(&format!("nothing to revoke: no space of this node has {}", names(&hosts)));
    } else if !args.yes && !args.removal.dry_run {
        let who = if hosts.is_empty() { "the members that are away".to_owned() } else { names(&hosts) };
        note(&format!(
            "would revoke {who} in {}: {}",
            counted(spaces.len() as u64, "space"),
            across::names(&spaces)
        ));
        for space in &spaces {
            let is_named = |member: &Member| hosts.iter().any(|host| host.key == member.key);
            let is_away = |member: &Member| matches!(member.state, MemberState::Away | MemberState::Left);
            Overdue::load(&session, &space.id)
                .await
                .warn(|member| is_named(member) || (hosts.is_empty() && is_away(member)));
        }
        confirm("revoking", "nobody was revoked")?;
    }
    args.yes = true;
    args.removal.is_one_of_several = true;
    let outcome = across::each(global, out, Layout::List, &spaces, async |global, out| {
        let members = global.space.iter().filter_map(|space| memberships.members.get(space)).flatten();
        let members = members.filter(|member| hosts.iter().any(|host| host.key == member.key));
        run_in_one(
            global,
            RevokeArgs { members: members.map(|member| member.key.clone()).collect(), ..args.clone() },
            out,
        )
        .await
    })
    .await;
    memberships.name_others(&spaces.iter().map(|space| space.id.as_str()).collect(), &hosts);
    if outcome.is_ok() && !args.removal.dry_run && !spaces.is_empty() {
        // The argument says that members were revoked, which adds the advice about their API tokens.
        advise(true);
    }
    outcome
}
