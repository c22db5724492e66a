//! Builds the overview of a node with many spaces: a row for each space (a *site*) and each other member (a *host*).
//!
//! It also measures replication lag in time, because under constant writes the counts of changes always differ.

use std::{cmp::Reverse, collections::BTreeMap, sync::Mutex, time::Duration};

use starling_api::{
    fleet::{Fleet, Host, Site},
    member::{Member, MemberState},
    space::Role,
};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::membership::{Reason, State, interval_for};
use starling_crdt::replica::MemberReport;

use super::{
    Service, ServiceError,
    access::{Part, Target},
    limits::STATUS_TIME_MAX,
    monitor, report,
};
use crate::service::warnings::{FALLING_BEHIND_AFTER, SpaceSnapshot, each_host};

/// The states of a site, in order of precedence.
const SITE_STATES: [&str; 7] = ["not-joined", "away", "behind", "suspect", "left", "empty", "ok"];

/// The change counts of a connected member and of this node, when they were last seen to differ.
#[derive(Clone, Copy)]
struct Checkpoint {
    at: Duration,
    own: u64,
    theirs: u64,
}

/// Measures lag in time. Under constant writes the counts always differ, but each side soon reaches the other's
/// earlier count.
#[derive(Default)]
pub(super) struct Lags(Mutex<BTreeMap<(SpaceId, AuthorKey), Checkpoint>>);

impl Lags {
    /// Sets the lag of every connected member that is out of sync. `now` is the node's uptime.
    pub(super) fn measure(&self, now: Duration, spaces: &mut [SpaceSnapshot]) {
        let mut checkpoints = lock(&self.0);
        let previous = std::mem::take(&mut *checkpoints);
        for space in spaces {
            let period = interval_for(space.members.len());
            // A host that has left the space may keep its connection.
            for member in
                space.members.iter().filter(|member| member.connected && member.state != Some(State::Left))
            {
                // `last_word` is the member's last heartbeat or confirmation. Its `own_changes` is this node's count
                // now.
                let Some(word) = member.last_word.as_ref().filter(|word| !word.in_sync) else { continue };
                let key = member.member.key;
                let current = Checkpoint { at: now, own: word.own_changes, theirs: word.changes };
                let old = previous.get(&(space.report.id, key)).copied().unwrap_or(current);
                let is_ahead = current.own < old.theirs;
                let is_behind = current.theirs < old.own;
                let was_pruned = current.own < old.own || current.theirs < old.theirs;
                let checkpoint = if (is_ahead || is_behind) && !was_pruned { old } else { current };
                checkpoints.insert((space.report.id, key), checkpoint);
                let waited = now.saturating_sub(checkpoint.at);
                // A member that has caught up says so within a heartbeat interval. Before that, only a report counts.
                let is_certain = is_ahead || waited > 2 * period;
                space.lags.insert(key, if is_certain { waited } else { waited.saturating_sub(word.age) });
            }
        }
    }
}

/// The time since a member was last known to be up; `None` if this leaf does not follow it.
fn silence(report: &MemberReport) -> Option<Duration> {
    if report.state? == State::Alive {
        return Some(Duration::ZERO);
    }
    let heard = report.last_word.as_ref().map(|word| word.age);
    // A connection may have outlasted the last heartbeat. Other states can begin long after the last contact.
    let was_connected = matches!(report.reason, Some(Reason::ConnectionLost | Reason::ReportedLost(_)));
    let since = report.since.filter(|_| was_connected || heard.is_none());
    Some(heard.into_iter().chain(since).min()?.max(Duration::from_millis(1)))
}

/// What a host's spaces show together.
#[derive(Default)]
struct Standing {
    absences: usize,
    silence: Option<Duration>,
    lag: Option<Duration>,
    is_written_off: bool,
}

impl Standing {
    fn add(&mut self, space: &SpaceSnapshot, report: &MemberReport) {
        let key = &report.member.key;
        self.absences += usize::from(matches!(report.state, Some(State::Away | State::Left)));
        self.lag = self.lag.max(space.lags.get(key).copied());
        // Only a member that was written off has left without a reason.
        if report.state == Some(State::Left) && report.reason.is_none() {
            self.is_written_off = true;
        } else if !space.recovery.report.left_space.contains(key) {
            self.silence = self.silence.into_iter().chain(silence(report)).min();
        }
    }
}

/// The other members of these spaces, worst first.
pub(super) fn hosts<'a>(spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone) -> Vec<Host> {
    let count = spaces.clone().count();
    let mut standings = BTreeMap::<AuthorKey, Standing>::new();
    for space in spaces.clone() {
        space
            .members
            .iter()
            .for_each(|report| standings.entry(report.member.key).or_default().add(space, report));
    }
    let describe = |(report, memberships): (&MemberReport, usize)| {
        let member = report::member(report);
        let standing = &standings[&report.member.key];
        // A restored hub is still a member of the spaces that it has lost.
        let lost = if member.state == MemberState::Alive { standing.absences } else { 0 };
        let mut host = Host::new(member.name, member.key, member.state);
        host.since_ms = member.since_ms;
        host.spaces = (memberships - lost) as u64;
        host.silent_ms = standing.silence.map(report::millis);
        host.written_off = standing.is_written_off && standing.silence.is_none();
        host.lag_ms = standing.lag.filter(|lag| *lag >= FALLING_BEHIND_AFTER).map(report::millis);
        // A hub is a host that is in most spaces.
        host.hub = memberships > 2 && memberships * 2 > count;
        host
    };
    let mut hosts =
        Vec::from_iter(each_host(spaces).into_iter().filter(|(report, _)| !report.this_node).map(describe));
    let rank = |host: &Host| (host.state == MemberState::Alive, !host.hub, host.state == MemberState::Left);
    hosts.sort_by(|a, b| (rank(a), &a.name).cmp(&(rank(b), &b.name)));
    hosts
}

/// `members` describes the space's members, in their order.
fn site(space: &SpaceSnapshot, members: Vec<Member>) -> Site {
    // Only a member that was written off or is gone has left without a reason.
    let counts = |report: &MemberReport| {
        !report.this_node
            && (report.state != Some(State::Left) || report.reason.is_some())
            && !space.recovery.report.left_space.contains(&report.member.key)
    };
    let (reports, members): (Vec<_>, Vec<_>) =
        space.members.iter().zip(members).filter(|(report, _)| counts(report)).unzip();
    let lag = reports
        .iter()
        .filter_map(|report| space.lags.get(&report.member.key))
        .max()
        .copied()
        .unwrap_or_default();
    let has = |state| members.iter().any(|member| member.state == state);
    // These are in the order of `SITE_STATES`. If none holds, the state is the last one, `ok`.
    let conditions = [
        space.report.membership.is_none(),
        has(MemberState::Away),
        lag >= FALLING_BEHIND_AFTER,
        has(MemberState::Suspect),
        has(MemberState::Left),
        members.is_empty(),
    ];
    let last_contact = |member: &Member| match member.state {
        _ if member.connected => Some(0),
        MemberState::Alive => member.age_ms,
        // A connection may have outlasted the last heartbeat.
        _ if member.reason.as_deref() == Some("connection_lost") => member.since_ms,
        _ => member.age_ms,
    };
    let difference = |member: &Member| {
        member.in_sync.and(member.changes).map(|theirs| theirs.abs_diff(space.report.uncut_changes))
    };
    let mut site = Site::default();
    site.space = space.report.id.to_string();
    site.name = space.report.name.clone();
    site.state =
        SITE_STATES[conditions.iter().position(|holds| *holds).unwrap_or(conditions.len())].to_owned();
    site.hosts = members.len() as u64;
    site.hosts_alive = members.iter().filter(|member| member.state == MemberState::Alive).count() as u64;
    site.last_contact_ms = members.iter().filter_map(last_contact).max();
    site.lag_changes = members.iter().filter_map(difference).max();
    site.lag_ms = report::millis(lag);
    site.conflicts = space.conflicted as u64;
    site.conflicts_partial = space.is_counting_conflicts;
    site.documents = space.report.documents;
    site.bytes = space.report.bytes;
    site
}

impl Service {
    /// The state of the spaces that the caller may read and of their hosts, worst first.
    pub async fn fleet(&self) -> Result<Fleet, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Any)?;
        let mut spaces = monitor::within(STATUS_TIME_MAX, monitor::node_snapshot(node)).await?.spaces;
        spaces.retain(|space| {
            self.authorize(Role::Reader, Target::Space(space.report.id, Part::Summary)).is_ok()
        });
        let mut fleet = Fleet::default();
        fleet.hosts = hosts(spaces.iter());
        let describe =
            |space: &SpaceSnapshot| site(space, node.describe_members(space.report.id, &space.members));
        fleet.sites = spaces.iter().map(describe).collect();
        fleet.sites.sort_by_cached_key(|site| {
            let state = SITE_STATES.iter().position(|state| *state == site.state);
            // Among sites in contact, the age of a heartbeat and a few seconds of lag say nothing.
            let trouble = match site.state.as_str() {
                "behind" => Some(site.lag_ms),
                "ok" => None,
                _ => site.last_contact_ms,
            };
            // A site without a host is no trouble.
            (site.state == "empty", state, Reverse(trouble), Reverse(site.conflicts), site.name.clone())
        });
        Ok(fleet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::warnings::tests::{member, space};

    #[test]
    fn a_site_counts_its_members_unless_they_are_written_off_or_have_left() {
        let state = |state, reason, has_left: bool| {
            let mut shop = member(2, "shop");
            (shop.state, shop.reason) = (Some(state), reason);
            let mut space = space(vec![shop, member(3, "hub")]);
            space.recovery.report.left_space.extend(has_left.then_some(AuthorKey([2; 32])));
            let site = site(&space, space.members.iter().map(report::member).collect());
            format!("{} {}", site.state, site.hosts)
        };
        assert_eq!(state(State::Away, Some(Reason::Silent), false), "away 2");
        assert_eq!(state(State::Left, Some(Reason::Farewell), false), "left 2");
        assert_eq!(state(State::Left, Some(Reason::Farewell), true), "ok 1");
        assert_eq!(state(State::Left, None, false), "ok 1");
    }

    #[test]
    fn a_connected_host_that_has_left_has_no_lag() {
        let mut shop = member(2, "shop");
        shop.last_word.as_mut().expect("a heartbeat").in_sync = false;
        shop.connected = true;
        shop.state = Some(State::Left);
        let mut spaces = [space(vec![shop])];
        Lags::default().measure(Duration::ZERO, &mut spaces);
        assert!(spaces[0].lags.is_empty());
    }

    #[test]
    fn lag_grows_only_while_one_side_does_not_reach_the_others_earlier_count() {
        let lag_after = |counts: fn(u64) -> (u64, u64)| {
            let lags = Lags::default();
            let measure = |minute: u64| {
                let mut shop = member(2, "shop");
                let word = shop.last_word.as_mut().expect("a heartbeat");
                (word.own_changes, word.changes) = counts(minute);
                word.in_sync = false;
                shop.connected = true;
                let mut spaces = [space(vec![shop])];
                lags.measure(Duration::from_secs(60 * minute), &mut spaces);
                spaces[0].lags[&AuthorKey([2; 32])].as_secs() / 60
            };
            Vec::from_iter((0..=5).map(measure))[5]
        };
        assert_eq!(lag_after(|minute| (100 * minute + 9, 100 * minute)), 0, "constant writes");
        assert_eq!(lag_after(|minute| (100 * minute + 9, 0)), 5, "it receives nothing");
        assert_eq!(lag_after(|minute| (0, 100 * minute + 9)), 5, "it sends nothing");
        assert_eq!(
            lag_after(|minute| if minute == 0 { (900, 890) } else { (50 + minute, 49 + minute) }),
            0,
            "a prune"
        );
    }
}
