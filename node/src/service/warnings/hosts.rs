//! Warnings about other hosts. Each is raised once, however many spaces the host is in.
//!
//! A host counts as a hub if it is in most spaces of a fleet. In a member's report, `last_word` is its last heartbeat
//! or confirmation.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_api::command::suggest;
use starling_api::{
    duration,
    status::Warning,
    warning::{CLOCK, FALLING_BEHIND, MEMBERS_AWAY, PARTLY_REVOKED, VERSIONS},
};
use starling_crdt::base::time::WallTime;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::MemberReport;

use super::command::Scope;
use super::{SpaceSnapshot, compare_with, is_alive, join_names, limited_to, name};
use starling_api::warning::PARTLY_ROTATED;

/// Maximum tolerated clock offset. A heartbeat delivered by anti-entropy is a few seconds old, and its age appears as
/// offset.
const CLOCK_OFFSET_MAX_MS: u64 = starling_crdt::protocol::entry::CLOCK_SKEW_MAX.as_millis() as u64;

/// Time a member must be away before a warning is raised. Most return sooner.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(5 * 60);

/// Lag of a connected host from which a warning is raised.
pub(crate) const FALLING_BEHIND_AFTER: Duration = Duration::from_secs(2 * 60);

/// Age of a revocation, in milliseconds, from which the host's other memberships count as intended.
const PARTLY_REVOKED_MS: i64 = 30 * 24 * 60 * 60 * 1_000;

/// Returns each member once, with the number of its spaces. Its report is the one with the best state, and among those
/// the latest. They keep their order.
pub(crate) fn each_host<'a>(
    spaces: impl Iterator<Item = &'a SpaceSnapshot>,
) -> Vec<(&'a MemberReport, usize)> {
    let rank = |report: &MemberReport| {
        let state =
            [State::Alive, State::Suspect, State::Away].iter().position(|state| report.state == Some(*state));
        (state.unwrap_or(usize::MAX), report.last_word.as_ref().map_or(Duration::MAX, |word| word.age))
    };
    let mut hosts = Vec::new();
    let mut positions = BTreeMap::new();
    for report in spaces.flat_map(|space| &space.members) {
        let at = *positions.entry(report.member.key).or_insert_with(|| {
            hosts.push((report, 0));
            hosts.len() - 1
        });
        let (best, count) = hosts[at];
        hosts[at] = (if rank(report) < rank(best) { report } else { best }, count + 1);
    }
    hosts
}

pub(super) fn warnings<'a>(
    spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone,
    version: &str,
) -> Vec<Warning> {
    let place = match Vec::from_iter(spaces.clone())[..] {
        [only] => format!("{:?}", only.report.name),
        _ => "this node's spaces".to_owned(),
    };
    let mut hosts = Vec::from_iter(each_host(spaces.clone()).into_iter().map(|(report, _)| report));
    // An operator has declared these members lost (written them off) by force, so they need no warning.
    let forced = std::collections::BTreeSet::from_iter(
        spaces.clone().flat_map(|space| &space.recovery.report.forced_write_offs),
    );
    hosts.retain(|host| host.state != Some(State::Left) || !forced.contains(&host.member.key));
    let warnings =
        [falling_behind(spaces), away(&hosts, &place), clocks(&hosts), versions(&hosts, &place, version)];
    warnings.into_iter().flatten().collect()
}

/// Only the hubs hold a site's revocation, so a new or restored hub may know only the one in the shared space.
pub(super) fn partly_revoked<'a>(
    spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone,
    now: WallTime,
) -> Vec<Warning> {
    let mut revoked = BTreeMap::<_, Vec<_>>::new();
    for space in spaces.clone() {
        for (key, at) in &space.recovery.report.revoked {
            revoked.entry(*key).or_default().push((space, now.0.saturating_sub(at.0)));
        }
    }
    let members = spaces.flat_map(|space| space.members.iter().map(move |member| (member, space)));
    let warn = |(member, space): (&MemberReport, &SpaceSnapshot)| {
        let key = member.member.key;
        let host = name(member);
        // This node does not sync with a member that was revoked from all spaces. That warning does not age out.
        let is_refused = space.recovery.report.refused.contains(&key);
        let (other, _) =
            *revoked.get(&key)?.iter().find(|(_, age)| is_refused || *age < PARTLY_REVOKED_MS)?;
        revoked.remove(&key);
        let effect = if is_refused { ", where this node refuses it" } else { "" };
        let mut warning = PARTLY_REVOKED.warn(format!(
            "{host} is revoked in {:?}, but still a member of {:?}{effect}",
            other.report.name, space.report.name
        ));
        let revoke = suggest("revoke").operand(key).flag("--all-spaces");
        // The suggested command leaves the host's invite open unless it is closed in the other space.
        let is_closed = other.recovery.report.closed_joins.contains(&key);
        warning.command = if is_closed { revoke } else { revoke.flag("--keep-invite") }.to_string();
        Some(warning)
    };
    members.filter_map(warn).collect()
}

/// A rotation through a hub that lacks a space leaves the old admin key valid there.
pub(super) fn partly_rotated<'a>(spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone) -> Option<Warning> {
    let replaced =
        spaces.clone().flat_map(|space| space.recovery.report.replaced_keys.iter().copied()).collect();
    let left =
        Vec::from_iter(spaces.filter(|space| !space.recovery.report.offline_admins.is_disjoint(&replaced)));
    let names = join_names(left.iter().map(|space| format!("{:?}", space.report.name)))?;
    let message = format!("an admin key that another space has replaced is still valid in {names}");
    Some(limited_to(&left, PARTLY_ROTATED.warn(message)))
}

fn falling_behind<'a>(spaces: impl Iterator<Item = &'a SpaceSnapshot>) -> Option<Warning> {
    let mut found = Vec::from_iter(spaces.flat_map(|space| {
        let lag_of = move |member: &'a MemberReport| {
            Some((*space.lags.get(&member.member.key)?, member, &space.report))
        };
        space.members.iter().filter_map(lag_of).filter(|(lag, ..)| *lag >= FALLING_BEHIND_AFTER)
    }));
    found.sort_by_key(|(lag, member, _)| (member.member.key, std::cmp::Reverse(*lag)));
    found.dedup_by_key(|(_, member, _)| member.member.key);
    found.sort_by_key(|(lag, ..)| std::cmp::Reverse(*lag));
    let names = join_names(found.iter().map(|(lag, member, space)| {
        format!("{} in {:?} for {}", name(member), space.name, duration::format(*lag))
    }))?;
    let (_, member, space) = found.first()?;
    let mut warning = FALLING_BEHIND.warn(format!("connected but not catching up: {names}"));
    warning.command = compare_with(member);
    Some(Scope::One(space.id).select(warning))
}

fn away(hosts: &[&MemberReport], place: &str) -> Option<Warning> {
    let long = |member: &&&MemberReport| {
        member.state == Some(State::Away) && member.since.is_some_and(|since| since >= AWAY_AFTER)
    };
    let away = Vec::from_iter(hosts.iter().filter(long));
    let names = join_names(away.iter().map(|member| name(member)))?;
    Some(MEMBERS_AWAY.warn(format!("{} of {} members of {place} are away: {names}", away.len(), hosts.len())))
}

fn clocks(hosts: &[&MemberReport]) -> Option<Warning> {
    let offset = |member: &MemberReport| member.clock_offset_ms.unwrap_or(0);
    let far = hosts.iter().filter(|member| is_alive(member));
    let far = far.filter(|member| offset(member).unsigned_abs() >= CLOCK_OFFSET_MAX_MS);
    let member = far.max_by_key(|member| offset(member).unsigned_abs())?;
    let by = duration::format(Duration::from_millis(offset(member).unsigned_abs()));
    let way = if offset(member) > 0 { "ahead of" } else { "behind" };
    // Include the age: idle members send few heartbeats, so the clock may have been corrected since.
    let heard = member
        .last_word
        .as_ref()
        .map(|heartbeat| format!(" when last seen {} ago", duration::format(heartbeat.age)));
    let heard = heard.unwrap_or_default();
    Some(CLOCK.warn(format!("the clock of {} was {by} {way} this node's{heard}", name(member))))
}

fn versions(hosts: &[&MemberReport], place: &str, own: &str) -> Option<Warning> {
    let others = hosts.iter().filter(|member| !member.this_node && is_alive(member)).filter_map(|member| {
        let heartbeat = member.last_word.as_ref().filter(|heartbeat| heartbeat.version != own)?;
        Some(format!("{} {}", name(member), heartbeat.version))
    });
    Some(VERSIONS.warn(format!("this node runs {own}, in {place} others run: {}", join_names(others)?)))
}
