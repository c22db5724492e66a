//! Previews, confirms and makes a change that removes members or rights.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::charter::{CharterChange, KeptRun, LateChanges, LateQuery, Revoke};
use starling_api::command::suggest;
use starling_api::member::Holder;
use starling_api::{Code, ExitCode as Exit, Problem};

use crate::fleet::admin_key::AdminKeyArgs;
use crate::fleet::overdue::Overdue;
use crate::remote::across;
use crate::remote::across::SPACES_AT_ONCE_MAX;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, SpaceLabel, hint, note};
use crate::terminal::prompt;

/// Most open invites that get a line each. A shared space has one for each site.
const INVITES_NAMED_MAX: usize = 8;

#[derive(Debug, Clone, Args)]
pub(crate) struct RemovalArgs {
    /// Only show the effect.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Proceed although this node cannot sync with a member that remains.
    #[arg(long)]
    pub(crate) allow_stale: bool,
    #[command(flatten)]
    pub(crate) key: AdminKeyArgs,
    /// Set for each space of a removal from several. The advice that follows it is then given once.
    #[arg(skip)]
    pub(crate) is_one_of_several: bool,
}

/// Selects whether to preview the effect and prompt for confirmation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prompt {
    Ask,
    Skip,
}

pub(crate) async fn remove(
    global: &Global,
    mut request: Revoke,
    args: &RemovalArgs,
    prompt: Prompt,
    out: &mut Output,
) -> Outcome {
    let key = args.key.load()?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    request.issuer = key.as_ref().map(|key| key.public());
    request.dry_run = args.dry_run || prompt == Prompt::Ask;
    request.allow_stale = args.allow_stale;
    let before = match key.as_ref().filter(|_| !args.dry_run) {
        Some(key) => Some(key.charter(&session, &space).await?),
        None => None,
    };
    // The members' counts of overdue edits are read first, because a revocation drops the member's report.
    let overdue = Overdue::load(&session, &space).await;
    let mut change = session.client.revoke(&space, &request).await?;
    let overdue =
        overdue.warn(|member| change.members.iter().chain(&change.revoked).any(|it| it.key == member.key));
    // An admin cannot revoke a more senior one, such as the founder. Writing it off declares it lost instead.
    for Holder { key, name } in &change.senior {
        note(&format!(
            "{name} is a more senior admin and stays; if it is gone for good, write it off with `{}`",
            suggest("dismiss members-away").option("--member", key)
        ));
    }
    if request.away_for_s.is_some() && !change.closed_invites.is_empty() {
        note("--away-for also closes the secrets of these hosts, unless you pass --keep-invite");
    }
    if request.dry_run && !args.dry_run && !change.statements.is_empty() {
        lines(&change, request.keep_invites, out).iter().for_each(|line| note(line));
        confirm("revoking", "nobody was revoked")?;
        if !request.keep_invites
            && !change.open_invites.is_empty()
            && prompt::ask("also close the invites that stay open")? == Some(true)
        {
            request.invites.append(&mut change.open_invites);
        }
        // Revoke exactly the keys that were shown, even if a member has since changed its name or gone away.
        request.members = change.members.into_iter().map(|member| member.key).collect();
        request.away_for_s = None;
        request.dry_run = false;
        change = session.client.revoke(&space, &request).await?;
    }
    if let Some((key, before)) = key.zip(before).filter(|_| !request.dry_run) {
        // Only the node knows which members are away.
        let away = change.members.iter().filter(|_| request.away_for_s.is_some());
        request.members.extend(away.map(|member| member.key.clone()));
        key.remove((&session, &space), &request, &before, &mut change).await?;
    }
    if change.statements.is_empty() {
        out.nothing_done("nothing was revoked or closed");
    }
    if out.is_json() {
        out.json(&overdue.beside(&change))?;
    } else {
        lines(&change, request.keep_invites, out).iter().try_for_each(|line| out.sentence(line))?;
    }
    out.flush()?;
    if !change.members.is_empty() {
        report_late_changes(&session, &space, &change.members, out).await?;
    }
    if !args.is_one_of_several {
        if request.prefix.is_none() {
            name_others(&session, &space, &change.members).await;
        }
        if change.applied {
            advise(!change.members.is_empty());
        }
    }
    check_complete(&change, out)?;
    Ok(Exit::Done)
}

/// Fails if a revoked host's ticket still works, or no other member has the removal.
fn check_complete(change: &CharterChange, out: &Output) -> Result<(), Failure> {
    let unconfirmed = "no other permanent member has confirmed the removal";
    if !change.unclosed_invites.is_empty() {
        if change.unconfirmed {
            note(unconfirmed);
        }
        let close =
            change.unclosed_invites.iter().fold(suggest("invite close"), |all, id| all.operand(out.id(id)));
        return Err(Failure::new(Exit::Precondition, "invite-open", "the host's ticket still admits hosts")
            .because(
                "a more senior admin issued it, so this key revokes the host but cannot close the ticket",
            )
            .next(format!("have that admin run `{close}`, or pass --keep-invite if the ticket is safe")));
    }
    if change.unconfirmed {
        return Err(Failure::new(Exit::Unconfirmed, "unconfirmed", unconfirmed)
            .because("it is in force on this node only, and the others still trust what it removes")
            .next(
                "keep this node running, and repeat the command once `starling members` shows another alive",
            ));
    }
    Ok(())
}

pub(crate) fn advise(has_revoked: bool) {
    hint(
        "next: `starling members` shows who is in sync; a member that is away learns of this when it returns",
    );
    if has_revoked {
        hint("next: API tokens that the host had still work; see `starling token list` on the nodes it used");
    }
}

fn lines(change: &CharterChange, keeps_invites: bool, out: &Output) -> Vec<String> {
    let who = |member: &Holder| format!("{} ({})", member.name, out.id(&member.key));
    let gone = BTreeSet::from_iter(&change.gone);
    let ended = change.revoked.iter().filter(|member| gone.contains(member)).count();
    let hosts = |count: usize| counted(count as u64, "short-lived host");
    let not_ended = (ended < gone.len()).then(|| {
        format!(
            "could not end the rights of {} counted as gone; upgrade every member, and then close the secret again",
            hosts(gone.len() - ended)
        )
    });
    if change.statements.is_empty() {
        let revoked = change.members.iter().map(|member| format!("{} is already revoked", who(member)));
        return revoked
            .chain(change.members.is_empty().then(|| "nothing to revoke or close".to_owned()))
            .chain(not_ended)
            .collect();
    }
    let [revoke, end, restore, close, keep] = match change.applied {
        true => ["revoked", "ended", "restored", "closed", "kept"],
        false => ["would revoke", "would end", "would restore", "would close", "would keep"],
    };
    let others =
        change.revoked.iter().filter(|member| !gone.contains(member) && !change.members.contains(member));
    let mut lines =
        Vec::from_iter(change.members.iter().chain(others).map(|member| format!("{revoke} {}", who(member))));
    if ended > 0 {
        lines.push(format!("{end} the rights of {} counted as gone", hosts(ended)));
    }
    lines.extend(not_ended);
    lines.extend(change.granted.iter().map(|member| format!("{restore} {}", who(member))));
    if !change.members.is_empty() {
        let changes = counted(change.accepted_changes, "change");
        let documents = counted(change.accepted_documents, "document");
        lines.push(format!("{keep} {changes} in {documents}; any others go to quarantine"));
    }
    for id in &change.closed_invites {
        lines.push(format!(
            "{close} invite {}: its ticket or bootstrap secret admits no more hosts",
            out.id(id)
        ));
    }
    let named = match &change.kept_invites {
        Some(own) if keeps_invites => own.as_slice(),
        _ => &change.open_invites,
    };
    let named = if named.len() > INVITES_NAMED_MAX { &[] } else { named };
    for id in named {
        lines.push(format!(
            "invite {0} stays open: anyone with its ticket can join under a new key; if it was stolen, run \
             `{1}`",
            out.id(id),
            suggest("invite close").operand(out.id(id))
        ));
    }
    match change.open_invites.len().saturating_sub(named.len()) {
        0 => {}
        1 => lines.push(
            "1 other invite stays open, and `starling invite list` shows it; close it if the host had its ticket or secret".to_owned(),
        ),
        others => lines.push(format!(
            "{others} other invites stay open, and `starling invite list` shows them; close any whose ticket or secret the host had"
        )),
    }
    if !change.admitted.is_empty() {
        lines.push(format!("admitted by a revoked member, and staying: {}", names(&change.admitted)));
    }
    if !change.unordered.is_empty() {
        let staying = Vec::from_iter(change.unordered.iter().map(who)).join(", ");
        lines.push(format!("staying, because this node does not know whether they joined later: {staying}"));
    }
    if !change.equals.is_empty() {
        lines.push(format!(
            "warning: {} can still revoke this admin in turn; repeat the revocation from a more senior admin, if there is one",
            names(&change.equals)
        ));
    }
    if !change.keepers.is_empty() {
        let keepers = names(&change.keepers);
        lines.push(match change.stops_pruning {
            true => format!(
                "warning: no keeper remains without {keepers}, so pruning stops until you run \
                 `starling space retention PERIOD --keeper MEMBER`"
            ),
            false => format!("no longer a keeper: {keepers}; the other keepers continue to prune"),
        });
    }
    lines
}

pub(crate) fn names(members: &[Holder]) -> String {
    Vec::from_iter(members.iter().map(|member| member.name.as_str())).join(", ")
}

/// Reports the late changes of the members, and then those of all other removed keys: a thief can use new ones.
async fn report_late_changes(
    session: &Session,
    space: &str,
    members: &[Holder],
    out: &Output,
) -> Result<(), Failure> {
    let mut others = session.client.late_changes(space, &LateQuery::default()).await?;
    for member in members {
        if others.kept + others.quarantined == 0 {
            return Ok(());
        }
        let mut query = LateQuery::default();
        query.author = Some(member.key.clone());
        let late = session.client.late_changes(space, &query).await?;
        print_late_changes(&late, &member.name, |run| run.doc.clone());
        others.items.retain(|run| run.author != member.key);
        others.kept = others.kept.saturating_sub(late.kept);
        others.quarantined = others.quarantined.saturating_sub(late.quarantined);
    }
    print_late_changes(&others, "other removed keys", |run| {
        format!("{}  (by {})", run.doc, out.id(&run.author))
    });
    Ok(())
}

fn print_late_changes(late: &LateChanges, name: &str, describe: impl Fn(&KeptRun) -> String) {
    if late.quarantined > 0 {
        note(&format!(
            "{} by {name} in quarantine; see `starling quarantine`",
            counted(late.quarantined, "late change")
        ));
    }
    if late.kept > 0 {
        note(&format!(
            "{} by {name} kept because a member built on top or readmitted them; see `starling history` of:",
            counted(late.kept, "late change")
        ));
        late.items.iter().for_each(|run| note(&format!("  {}", describe(run))));
    }
}

/// Fails unless the user agrees on a terminal. `declined` is the message for any other answer.
pub(crate) fn confirm(action: &str, declined: &str) -> Result<(), Failure> {
    let what = match prompt::ask("proceed")? {
        Some(true) => return Ok(()),
        Some(false) => declined.to_owned(),
        None => format!("{action} without a terminal requires --yes"),
    };
    Err(Failure::usage(what).next("pass --yes, or preview with --dry-run"))
}

/// Fewest digits that select a key.
const KEY_DIGITS_MIN: usize = 4;

/// The spaces that the caller can see, and the members of each by the space's ID.
pub(crate) struct Memberships {
    pub(crate) spaces: Vec<SpaceLabel>,
    pub(crate) members: BTreeMap<String, Vec<Holder>>,
}

impl Memberships {
    pub(crate) async fn load(session: &Session) -> Result<Self, Failure> {
        let spaces = across::labels(&session.client.spaces().await?.items);
        let lists = stream::iter(&spaces).map(|space| async move {
            let members = session.client.members(&space.id).await?.items.into_iter();
            let holders = members.map(|member| Holder { key: member.key, name: member.name });
            Ok::<_, Failure>((space.id.clone(), holders.collect()))
        });
        let members = lists.buffered(SPACES_AT_ONCE_MAX).try_collect().await?;
        Ok(Self { spaces, members })
    }

    pub(crate) fn of(&self, space: &SpaceLabel) -> impl Iterator<Item = &Holder> {
        self.members.get(&space.id).into_iter().flatten()
    }

    pub(crate) fn has_any(&self, space: &SpaceLabel, hosts: &[Holder]) -> bool {
        self.of(space).any(|member| hosts.iter().any(|host| host.key == member.key))
    }

    /// Resolves a name or a key prefix to one host. Names are not unique, so it must mean the same key everywhere.
    pub(crate) fn resolve(&self, spaces: &[SpaceLabel], text: &str) -> Result<Holder, Failure> {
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
    pub(crate) fn name_others(&self, done: &BTreeSet<&str>, hosts: &[Holder]) {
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
pub(crate) async fn name_others(session: &Session, space: &str, hosts: &[Holder]) {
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
