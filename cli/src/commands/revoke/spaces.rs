//! `starling revoke` across spaces: finds the spaces that a host is in, and removes it from several at once.
//!
//! It serves `--all-spaces` and `--space` patterns, and warns of the spaces in which a revoked host stays a member.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::charter::Revoke;
use starling_api::command::suggest;
use starling_api::member::{Holder, Member, MemberState};
use starling_api::{Code, Problem};

use super::{RevokeArgs, advise, confirm, names, run_in_one};
use crate::across::{self, SPACES_AT_ONCE_MAX};
use crate::args::Global;
use crate::commands::counted;
use crate::commands::members::overdue::Overdue;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::{Layout, Output, SpaceLabel, note};

/// Fewest digits that select a key.
const KEY_DIGITS_MIN: usize = 4;

/// The spaces that the caller can see, and the members of each by the space's ID.
struct Memberships {
    spaces: Vec<SpaceLabel>,
    members: BTreeMap<String, Vec<Holder>>,
}

impl Memberships {
    async fn load(session: &Session) -> Result<Self, Failure> {
        let spaces = across::labels(&session.client.spaces().await?.items);
        let lists = stream::iter(&spaces).map(|space| async move {
            let members = session.client.members(&space.id).await?.items.into_iter();
            let holders = members.map(|member| Holder { key: member.key, name: member.name });
            Ok::<_, Failure>((space.id.clone(), holders.collect()))
        });
        let members = lists.buffered(SPACES_AT_ONCE_MAX).try_collect().await?;
        Ok(Self { spaces, members })
    }

    fn of(&self, space: &SpaceLabel) -> impl Iterator<Item = &Holder> {
        self.members.get(&space.id).into_iter().flatten()
    }

    fn has_any(&self, space: &SpaceLabel, hosts: &[Holder]) -> bool {
        self.of(space).any(|member| hosts.iter().any(|host| host.key == member.key))
    }

    /// Resolves a name or a key prefix to one host. Names are not unique, so it must mean the same key everywhere.
    fn resolve(&self, spaces: &[SpaceLabel], text: &str) -> Result<Holder, Failure> {
        let is_named = |member: &&Holder| {
            member.name == text || (text.len() >= KEY_DIGITS_MIN && member.key.starts_with(text))
        };
        let named = spaces.iter().flat_map(|space| self.of(space)).filter(is_named);
        let found = BTreeMap::from_iter(named.map(|member| (member.key.clone(), member)));
        let problem = match Vec::from_iter(found.values())[..] {
            [one] => return Ok((*one).clone()),
            [] => {
                Problem::new(Code::UnknownPeer, format!("no current member of these spaces matches {text:?}"))
                    .with_hint("`starling members --space '*'` shows names and keys")
            }
            _ => Problem::new(Code::AmbiguousPeer, format!("{} hosts match {text:?}", found.len()))
                .with_candidates(found.into_keys().collect())
                .with_hint("give the key instead of the name"),
        };
        Err(problem.into())
    }

    /// Names the spaces besides `done` in which hosts stay members.
    fn name_others(&self, done: &BTreeSet<&str>, hosts: &[Holder]) {
        for host in hosts {
            let others = self.spaces.iter().filter(|space| !done.contains(space.id.as_str()));
            let others =
                Vec::from_iter(others.filter(|space| self.has_any(space, std::slice::from_ref(host))));
            if !others.is_empty() {
                note(&format!(
                    "warning: {} is also in {}: {}; if it must lose those too, an admin of them runs `{}`",
                    host.name,
                    counted(others.len() as u64, "other space"),
                    Vec::from_iter(others.iter().map(|space| space.text.as_str())).join(", "),
                    suggest("revoke").operand(format!("{:.12}", host.key)).flag("--all-spaces"),
                ));
            }
        }
    }
}

/// Names the other spaces of hosts that were removed from one. The removal stands even if that fails.
pub(super) async fn name_others(session: &Session, space: &str, hosts: &[Holder]) {
    if hosts.is_empty() {
        return;
    }
    let load = async {
        Ok::<_, Failure>((session.client.space(space).await?.id, Memberships::load(session).await?))
    };
    match load.await {
        Ok((id, memberships)) => memberships.name_others(&BTreeSet::from([id.as_str()]), hosts),
        Err(failure) => {
            note(&format!("warning: cannot tell which other spaces they are in: {}", failure.summary()))
        }
    }
}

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
    request.force = true;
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
