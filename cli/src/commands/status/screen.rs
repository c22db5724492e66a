//! The terminal summary of `starling status`: the health verdict first, then the members that it is about.

use std::io;

use futures::future::try_join_all;
use starling_api::command::suggest;
use starling_api::fleet::Host;
use starling_api::member::{LagState, Member, MemberState};
use starling_api::past::ConflictsQuery;
use starling_api::space::{JoinState, Space};
use starling_api::status::{FreshnessState, Status, Warning};
use starling_api::{Client, ClientError, warning};

use super::{SPACES_LISTED_MAX, needs_retention, unconfirmed};
use crate::fleet::progress;
use crate::fleet::progress::describe_progress;
use crate::fleet::{health, lag};
use crate::remote::across;
use crate::remote::across::SPACES_AT_ONCE_MAX;
use crate::remote::first_sync::or_stale;
use crate::terminal::failure::Failure;
use crate::terminal::format::{about, counted};
use crate::terminal::output::{Colour, Health, Output};
use crate::terminal::wrap::width;

/// Most members of a space, or hosts, that are listed.
const MEMBERS_LISTED_MAX: usize = 8;
/// In a larger space, conflicts appear only once the node's periodic count has found them.
const DOCUMENTS_SEARCHED_MAX: u64 = 500;

/// A part of a verdict.
type Finding = (Health, String);

/// A space, or all spaces of a hub.
struct Section {
    title: String,
    findings: Vec<Finding>,
    facts: String,
    rows: Vec<Row>,
    /// The space that a suggested command must name.
    selector: Option<String>,
    has_conflicts: bool,
    /// The ID of the space, if a member has just shown that it is in sync.
    delivered: Option<String>,
}

struct Row {
    health: Health,
    name: String,
    /// The state, and a detail such as the round-trip time.
    cells: [String; 2],
}

pub(super) async fn show(
    client: &Client,
    status: &Status,
    all: bool,
    out: &mut Output,
) -> Result<(), Failure> {
    let spaces = &status.spaces;
    let mut sections = Vec::new();
    if all || spaces.len() <= SPACES_LISTED_MAX {
        for labels in across::labels(spaces).chunks(SPACES_AT_ONCE_MAX) {
            let found =
                labels.iter().filter_map(|label| Some((spaces.iter().find(|it| it.id == label.id)?, label)));
            sections.extend(
                try_join_all(found.map(|(space, label)| read_space(client, status, space, &label.text)))
                    .await?,
            );
        }
    } else {
        sections.push(read_fleet(client, status).await);
    }
    Ok(print(status, &sections, all, out)?)
}

async fn read_space(
    client: &Client,
    status: &Status,
    space: &Space,
    label: &str,
) -> Result<Section, ClientError> {
    let members = match status.spaces.len() <= SPACES_LISTED_MAX {
        true => lag::current(client, &space.id).await?,
        false => client.expected_members(&space.id).await?.items,
    };
    let mut conflicts = None;
    let is_warned = |it: &Warning| it.code == warning::CONFLICTS.code && it.spaces.contains(&space.id);
    let is_warned = status.warnings.iter().any(is_warned);
    if is_warned || (space.state == JoinState::Joined && space.documents <= DOCUMENTS_SEARCHED_MAX) {
        let page = or_stale(client, async |client| {
            client.space_conflicts(&space.id, &ConflictsQuery::default()).await
        })
        .await?;
        conflicts = match (page.items.len() as u64, page.next) {
            (0, None) => None,
            (0, Some(_)) => is_warned.then(|| "open conflicts".to_owned()),
            (count, None) => Some(counted(count, "conflict")),
            (count, Some(_)) => Some(format!("{count} or more conflicts")),
        };
    }
    Ok(space_section(status, space, label, members, conflicts))
}

fn space_section(
    status: &Status,
    space: &Space,
    label: &str,
    mut members: Vec<Member>,
    conflicts: Option<String>,
) -> Section {
    // A written-off member is one that an admin has declared lost, so its absence is no finding.
    members.retain(|it| !health::is_written_off(it));
    let total = members.len();
    members.retain(|it| it.state != MemberState::Own && follows(status, it.state));
    let mut findings = Vec::from_iter(own_state(status, space));
    if space.state == JoinState::Joined {
        let states = Vec::from_iter(members.iter().map(|it| it.state));
        findings.extend(absences(&states, total, "member"));
        findings.extend(lags(&members));
    } else {
        // This node's view of the members is not updated.
        members.clear();
    }
    if findings.is_empty() {
        let state = if members.iter().all(|it| health::is_in_sync(it) == Some(true)) {
            "in sync"
        } else {
            "reachable"
        };
        findings.push((
            Health::Good,
            match members.len() + 1 {
                1 if total == 1 => "no other members".to_owned(),
                count if count == total => format!("all {total} members {state}"),
                count => format!("{count} of {total} members {state}; this leaf follows no others"),
            },
        ));
    }
    let has_conflicts = conflicts.is_some();
    findings.extend(conflicts.map(|text| (Health::Doubtful, text)));
    let role = space.role.map(|role| format!(" · {role}")).unwrap_or_default();
    let level = space.level.as_ref().map(|level| format!(" · level {level}")).unwrap_or_default();
    Section {
        title: label.to_owned(),
        findings,
        facts: format!("{}{role}{level}", counted(space.documents, "document")),
        rows: members.iter().map(|member| member_row(member, &members)).collect(),
        selector: (status.spaces.len() > 1)
            .then(|| if label == space.name { label.to_owned() } else { space.id.clone() }),
        has_conflicts,
        delivered: members
            .iter()
            .any(|it| it.state == MemberState::Alive && health::is_in_sync(it) == Some(true))
            .then(|| space.id.clone()),
    }
}

/// A leaf hears only from its neighbours.
pub(super) fn follows(status: &Status, state: MemberState) -> bool {
    state != MemberState::Unknown
        || !status.network.as_ref().is_some_and(|network| network.leaf || network.metered)
}

/// The reason that this node's copy cannot be relied on, if there is one.
pub(super) fn own_state(status: &Status, space: &Space) -> Option<Finding> {
    let first_sync = status.first_syncs.iter().find(|progress| progress.space == space.id);
    let freshness = status.freshness.iter().find(|freshness| freshness.space == space.id);
    Some(match (space.state, first_sync) {
        (JoinState::Joining, _) if space.is_revoked() => (Health::Bad, "this node is revoked".to_owned()),
        (JoinState::Joining, _) => (Health::Bad, "not joined yet".to_owned()),
        (_, Some(progress)) => (Health::Doubtful, format!("first sync: {}", describe_progress(progress))),
        _ if freshness?.state == FreshnessState::Waiting => (Health::Doubtful, "not synced yet".to_owned()),
        _ => {
            (Health::Doubtful, format!("not confirmed: waits for {}", progress::missing_answers(freshness?)?))
        }
    })
}

fn absences(states: &[MemberState], total: usize, noun: &str) -> impl Iterator<Item = Finding> {
    let kinds: [(&[MemberState], _, _); 3] = [
        (&[MemberState::Suspect, MemberState::Away], Health::Bad, "unreachable"),
        (&[MemberState::Left], Health::Doubtful, "shut down"),
        (&[MemberState::Unknown], Health::Doubtful, "not seen yet"),
    ];
    // Only the first finding names the total.
    let mut of_total = Some(format!(" of {}", counted(total as u64, noun)));
    kinds.into_iter().filter_map(move |(kind, health, words)| {
        let count = states.iter().filter(|state| kind.contains(state)).count();
        (count > 0).then(|| (health, format!("{count}{} {words}", of_total.take().unwrap_or_default())))
    })
}

fn lags(members: &[Member]) -> Vec<Finding> {
    let differing =
        members.iter().filter(|it| it.state == MemberState::Alive && health::is_in_sync(it) == Some(false));
    let (ahead, others): (Vec<_>, Vec<_>) =
        differing.partition(|it| it.lag.is_some_and(|lag| lag.state == LagState::Ahead));
    let own = (!ahead.is_empty()).then(|| "this node is behind".to_owned());
    let others =
        (!others.is_empty()).then(|| format!("{} not in sync", counted(others.len() as u64, "member")));
    own.into_iter().chain(others).map(|text| (Health::Doubtful, text)).collect()
}

fn member_row(member: &Member, all: &[Member]) -> Row {
    let sync = health::sync(member);
    let cells = match member.state {
        MemberState::Alive => [sync.unwrap_or_else(|| "alive".to_owned()), health::round_trip(member)],
        // What it held when it was last heard says nothing about what it has written since.
        _ => [
            health::state(member.state, member.since_ms),
            sync.filter(|_| member.in_sync == Some(false)).unwrap_or_default(),
        ],
    };
    Row {
        health: health::of(member),
        name: health::distinct(&member.name, &member.key, all.iter().map(|it| &it.name)),
        cells,
    }
}

/// Summarises all spaces of a hub.
async fn read_fleet(client: &Client, status: &Status) -> Section {
    let spaces = &status.spaces;
    let hosts = Vec::from_iter(status.hosts.iter().filter(|host| follows(status, host.state)));
    // Each site is the summary of one space.
    let sites = client.fleet().await.map(|fleet| fleet.sites).unwrap_or_default();
    let states = Vec::from_iter(hosts.iter().map(|host| host.state));
    let mut findings = Vec::from_iter(absences(&states, hosts.len() + 1, "host"));
    let conflicted = sites.iter().filter(|site| site.conflicts > 0).count();
    let counts = [
        (spaces.iter().filter(|space| own_state(status, space).is_some()).count(), "not ready"),
        (sites.iter().filter(|site| site.state == "behind").count(), "behind"),
        (conflicted, "with conflicts"),
    ];
    if findings.is_empty() {
        let text = if hosts.is_empty() {
            "no other hosts".to_owned()
        } else {
            format!("all {} hosts reachable", hosts.len() + 1)
        };
        findings.push((Health::Good, text));
    }
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    findings.extend(
        counts
            .map(|(count, words)| (Health::Doubtful, format!("{} {words}", counted(count as u64, "space")))),
    );
    Section {
        title: counted(spaces.len() as u64, "space"),
        findings,
        facts: counted(spaces.iter().map(|space| space.documents).sum(), "document"),
        rows: hosts.into_iter().map(|host| host_row(host, spaces.len() as u64)).collect(),
        selector: Some("*".to_owned()),
        has_conflicts: conflicted > 0,
        delivered: None,
    }
}

fn host_row(host: &Host, spaces: u64) -> Row {
    let mut health = health::of_state(host.state);
    let mut detail = String::new();
    if host.hub && host.state == MemberState::Alive && host.spaces < spaces {
        health = Health::Doubtful;
        detail = format!("in only {} of {spaces} spaces", host.spaces);
    }
    Row { health, name: host.name.clone(), cells: [health::state(host.state, host.since_ms), detail] }
}

fn print(status: &Status, sections: &[Section], all: bool, out: &mut Output) -> io::Result<()> {
    // The verdicts already state these.
    let is_covered = |code: &str| [warning::CONFLICTS.code, warning::MEMBERS_AWAY.code].contains(&code);
    let warnings = Vec::from_iter(status.warnings.iter().filter(|it| !is_covered(&it.code)));
    let count = if warnings.is_empty() {
        String::new()
    } else {
        format!(" · {}", counted(warnings.len() as u64, "warning"))
    };
    out.pieces(&[
        (Some(Colour::Bold), &status.name),
        (None, &format!(" · Starling {} · up {}", status.version, about(status.uptime_ms))),
        (Some(Colour::Yellow), &count),
    ])?;
    out.line("")?;
    if sections.is_empty() {
        out.sentence("not in any space; run `starling space create NAME` or `starling join TICKET`")?;
    }
    let title_width = sections.iter().map(|section| width(&section.title)).max().unwrap_or_default();
    for section in sections {
        print_verdict(section, title_width, out)?;
        let lists_all = all || (sections.len() == 1 && section.rows.len() <= MEMBERS_LISTED_MAX);
        let mut rows =
            Vec::from_iter(section.rows.iter().filter(|row| lists_all || row.health != Health::Good));
        rows.sort_by_key(|row| if lists_all { Health::Good } else { row.health });
        print_rows(&rows, if all { usize::MAX } else { MEMBERS_LISTED_MAX }, out)?;
    }
    let mut undelivered = unconfirmed::without_member_in_sync(status);
    undelivered.retain(|it| sections.iter().all(|section| section.delivered.as_ref() != Some(&it.id)));
    unconfirmed::print(&undelivered, out)?;
    warnings.into_iter().try_for_each(|warning| print_warning(warning, out))?;
    let Some(next) = next_step(status, sections) else { return Ok(()) };
    out.line("")?;
    out.next("next: ", &next)
}

pub(super) fn print_warning(warning: &Warning, out: &mut Output) -> io::Result<()> {
    out.line("")?;
    out.prose((Some(Colour::Yellow), "warning: "), (None, &warning.message))?;
    out.prose((None, "  "), (Some(Colour::Dim), &warning.why))?;
    out.next("  next: ", &warning.command)
}

/// The facts stand at the right, if they fit.
fn print_verdict(section: &Section, title_width: usize, out: &mut Output) -> io::Result<()> {
    let title = format!("{:title_width$}   ", section.title);
    let verdict = Vec::from_iter(section.findings.iter().map(|(_, text)| text.as_str())).join(" · ");
    let colour = section.findings.iter().map(|(health, _)| *health).min().map(Health::colour);
    let room = out.columns().min(80).saturating_sub(width(&title) + width(&verdict));
    if room < width(&section.facts) + 2 {
        out.prose((Some(Colour::Bold), &title), (colour, &verdict))?;
        return out.pieces(&[(None, &" ".repeat(width(&title))), (Some(Colour::Dim), &section.facts)]);
    }
    let facts = format!("{:>room$}", section.facts);
    out.pieces(&[(Some(Colour::Bold), &title), (colour, &verdict), (Some(Colour::Dim), &facts)])
}

fn print_rows(rows: &[&Row], listed_max: usize, out: &mut Output) -> io::Result<()> {
    let (listed, rest) = rows.split_at(rows.len().min(listed_max));
    let widest = |cell: fn(&Row) -> &str| listed.iter().map(|row| width(cell(row))).max().unwrap_or_default();
    let name_width = widest(|row| &row.name);
    let first_width = widest(|row| &row.cells[0]);
    for Row { health, name, cells: [first, second] } in listed {
        let text = format!(" {name:name_width$}   {first:first_width$}   {second}");
        out.pieces(&[(None, "  "), (Some(health.colour()), health.mark()), (None, text.trim_end())])?;
    }
    if !rest.is_empty() {
        out.pieces(&[(Some(Colour::Dim), &format!("  and {} more; --all lists them", rest.len()))])?;
    }
    Ok(())
}

fn next_step(status: &Status, sections: &[Section]) -> Option<String> {
    let in_space = |command: String, space: Option<&String>| match space {
        Some(space) => starling_api::command::in_space(&command, space),
        None => command,
    };
    if let Some(section) = sections.iter().find(|section| section.has_conflicts) {
        return Some(in_space("starling conflicts".to_owned(), section.selector.as_ref()));
    }
    if sections.iter().flat_map(|section| &section.rows).any(|row| row.health == Health::Bad) {
        return Some("starling doctor".to_owned());
    }
    let prunable = status.usage.iter().find(|usage| needs_retention(usage))?;
    let retention = suggest("space retention").to_string();
    let command = in_space(retention, (status.spaces.len() > 1).then_some(&prunable.space));
    Some(format!("{command}  # mostly history; an admin can prune it"))
}

/// The status of a node that does not run.
pub(super) fn print_stopped(spaces: &[Space], version: &str, out: &mut Output) -> io::Result<()> {
    out.pieces(&[(Some(Colour::Red), "stopped"), (None, &format!(" · Starling {version}"))])?;
    out.line("")?;
    for space in spaces.iter().take(SPACES_LISTED_MAX) {
        let role = space.role.map_or(progress::state(space), |role| role.name());
        let facts = format!(
            "{} · {} · {role}",
            counted(space.members, "member"),
            counted(space.documents, "document")
        );
        out.prose((Some(Colour::Bold), &format!("{}   ", space.name)), (None, &facts))?;
    }
    match spaces.len().checked_sub(SPACES_LISTED_MAX + 1) {
        Some(more) => out.line(&format!("and {} more; --all lists them", more + 1))?,
        None if spaces.is_empty() => out.line("not in any space")?,
        None => {}
    }
    unconfirmed::print(spaces, out)
}
