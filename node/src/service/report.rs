//! Converts the core's reports to API types. It makes no decisions.

use std::time::Duration;

use starling_api::{
    Heads, Position,
    document::{DocumentItem, WatchEvent, Written},
    member::{self, Holder, LagState, Member, MemberState, Right},
    peer::{Blocked, Direction, Peer},
    space::{JoinState, Role, Space},
    status::{DialFailure, Distance, Lag, Network},
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::base::time::WallTime;
use starling_crdt::charter;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{DocumentChange, MemberReport, PeerReport, Recovery, SpaceReport};
use starling_crdt::store::tables::DocumentRecord;

use crate::network::address::TransportKind;
use crate::network::{Link, PeerBytes};

/// Number of key digits shown in place of an unknown name.
const KEY_DIGITS_SHOWN: usize = 8;

/// Age up to which a failed dial is reported. It exceeds the longest pause between the dials to a hub.
const DIAL_FAILURE_AGE_MAX: Duration = Duration::from_secs(11 * 60);

pub(crate) fn heads(hashes: &[ChangeHash]) -> Heads {
    // The core's hashes print as hex of the right length, so the conversion cannot fail.
    Heads::try_from(hashes.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap_or_default()
}

pub(super) fn position(position: starling_crdt::base::id::Position) -> Position {
    Position(position.to_string())
}

/// Formats a time as RFC 3339, in UTC with milliseconds. Returns `None` if it is out of range.
pub(super) fn time(wall: WallTime) -> Option<String> {
    jiff::Timestamp::from_millisecond(wall.0).ok().map(|time| format!("{time:.3}"))
}

pub(super) fn short_key(key: AuthorKey) -> String {
    key.to_string().chars().take(KEY_DIGITS_SHOWN).collect()
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) const fn role_of_core(role: charter::Role) -> Role {
    match role {
        charter::Role::Reader => Role::Reader,
        charter::Role::Writer => Role::Writer,
        charter::Role::Admin => Role::Admin,
    }
}

pub(crate) const fn role_for_core(role: Role) -> charter::Role {
    match role {
        Role::Reader => charter::Role::Reader,
        Role::Writer => charter::Role::Writer,
        Role::Admin => charter::Role::Admin,
    }
}

/// Returns the right with the highest role, preferring one without a prefix.
pub(super) fn strongest(rights: &[charter::Right]) -> Option<&charter::Right> {
    rights.iter().max_by_key(|right| (right.role, right.prefix.is_none()))
}

pub(super) fn prefix_text(right: Option<&charter::Right>) -> Option<String> {
    right.and_then(|right| right.prefix.as_ref()).map(|prefix| prefix.as_str().to_owned())
}

pub(super) fn space(report: &SpaceReport) -> Space {
    let right = report.membership.as_ref().and_then(|member| strongest(&member.rights));
    Space {
        id: report.id.to_string(),
        name: report.name.clone(),
        founders: report.founders.iter().map(ToString::to_string).collect(),
        state: if report.membership.is_some() { JoinState::Joined } else { JoinState::Joining },
        role: right.map(|right| role_of_core(right.role)),
        prefix: prefix_text(right),
        documents: report.documents,
        changes: report.changes,
        bytes: report.bytes,
        bytes_max: report.bytes_max,
        members: report.members as u64,
        level: Some(report.release_min.to_string()),
        fingerprint: Some(format!("{:016x}", report.fingerprint)),
        join_refused: report.join_refused.clone(),
        created: time(report.created),
        unconfirmed: None,
    }
}

pub(super) fn member(report: &MemberReport) -> Member {
    let key = report.member.key;
    let right = strongest(&report.member.rights);
    let heartbeat = report.last_word.as_ref();
    let rights = report.member.rights.iter();
    let mut rights =
        Vec::from_iter(rights.map(|right| Right::new(role_of_core(right.role), prefix_text(Some(right)))));
    rights.sort_by(|a, b| (b.role, &a.prefix).cmp(&(a.role, &b.prefix)));
    Member {
        name: report.name.clone().unwrap_or_else(|| short_key(key)),
        key: key.to_string(),
        role: right.map_or(Role::Reader, |right| role_of_core(right.role)),
        prefix: prefix_text(right),
        state: if report.this_node {
            MemberState::Own
        } else {
            report.state.map_or(MemberState::Unknown, state)
        },
        reason: report.reason.map(|reason| reason.code().to_owned()),
        connected: report.connected,
        ephemeral: report.is_ephemeral,
        round_trip_ms: report.round_trip.map(millis),
        since_ms: report.since.map(millis),
        version: heartbeat.map(|heartbeat| heartbeat.version.clone()),
        addresses: heartbeat
            .map(|heartbeat| heartbeat.addresses.iter().map(ToString::to_string).collect())
            .unwrap_or_default(),
        in_sync: heartbeat.map(|heartbeat| heartbeat.in_sync),
        documents: heartbeat.map(|heartbeat| heartbeat.documents),
        changes: heartbeat.map(|heartbeat| heartbeat.changes),
        age_ms: heartbeat.map(|heartbeat| millis(heartbeat.age)),
        documents_behind: heartbeat
            .map(|heartbeat| heartbeat.own_documents.saturating_sub(heartbeat.documents)),
        changes_behind: heartbeat.map(|heartbeat| heartbeat.own_changes.saturating_sub(heartbeat.changes)),
        clock_offset_ms: report.clock_offset_ms,
        rights,
        overdue: None,
        gone: false,
        lag_ms: None,
        keeps_up: false,
        ahead: false,
        lag: None,
        held_ms: None,
    }
}

/// Adds a member's lag and overdue edits.
pub(super) fn with_lag(mut member: Member, report: &MemberReport, recovery: &Recovery) -> Member {
    let key = &report.member.key;
    member.overdue = recovery.overdue.get(key).copied();
    member.lag_ms = recovery.lags.get(key).copied().map(millis);
    member.ahead = recovery.ahead.contains(key);
    member.keeps_up = recovery.keeping_up.contains(key);
    member.lag = member::Lag::judge(&member, report.last_word.as_ref().map(|word| word.own_changes));
    member
}

/// Converts the members of a space that last changed `unchanged_for` ago. Lag based on a stale heartbeat is omitted as
/// unknown. So is that of an absent writer last heard before this run, whose later changes may be here already.
pub(super) fn members(reports: &[MemberReport], unchanged_for: Duration, uptime: Duration) -> Vec<Member> {
    let is_outdated = |report: &MemberReport| {
        !report.connected
            && report.member.rights.iter().any(|right| right.role >= charter::Role::Writer)
            && report.last_word.as_ref().is_some_and(|word| !word.in_sync && word.age > uptime)
    };
    let current =
        |report: &MemberReport| match report.is_stale(unchanged_for, reports.len()) || is_outdated(report) {
            true => Member { in_sync: None, documents_behind: None, changes_behind: None, ..member(report) },
            false => member(report),
        };
    reports.iter().map(current).collect()
}

/// Summarises the members' lag in a space of which this node has `own` changes. Returns `None` if it has no other members.
pub(super) fn lag(space: SpaceId, own: u64, mut others: Vec<Member>) -> Option<Lag> {
    // Only a member that was written off has left without a reason.
    // An operator writes a member off by declaring it lost without revoking it.
    let is_written_off = |member: &Member| member.state == MemberState::Left && member.reason.is_none();
    others.retain(|member| member.state != MemberState::Own && !is_written_off(member));
    let furthest = |verdicts: &[LagState], gap: &dyn Fn(u64) -> u64| {
        others
            .iter()
            .filter(|member| member.lag.is_some_and(|lag| verdicts.contains(&lag.state)))
            .map(|member| Distance {
                name: member.name.clone(),
                changes: member.changes.map_or(0, gap),
                age_ms: member.age_ms.unwrap_or_default(),
            })
            .filter(|distance| distance.changes > 0)
            .max_by_key(|distance| distance.changes)
    };
    (!others.is_empty()).then(|| Lag {
        space: space.to_string(),
        others: others.len() as u64,
        in_sync: others.iter().filter(|member| member.in_sync == Some(true)).count() as u64,
        behind: furthest(&[LagState::Behind], &|changes| own.saturating_sub(changes)),
        ahead: furthest(&[LagState::Ahead, LagState::Differs], &|changes| changes.saturating_sub(own)),
    })
}

const fn state(state: State) -> MemberState {
    match state {
        State::Alive => MemberState::Alive,
        State::Suspect => MemberState::Suspect,
        State::Away => MemberState::Away,
        State::Left => MemberState::Left,
    }
}

/// Converts a peer's report. The core counts penalty points in thousandths, and the API in whole points.
pub(super) fn peer(report: &PeerReport, bytes: Option<PeerBytes>) -> Peer {
    let connection = report.connection.as_ref();
    Peer {
        key: report.key.to_string(),
        peer_id: crate::network::address::peer_id_text(&report.key),
        name: report.name.clone(),
        connected: connection.is_some(),
        address: connection.map(|connection| connection.address.to_string()),
        direction: connection
            .map(|connection| if connection.inbound { Direction::Inbound } else { Direction::Outbound }),
        transport: connection.map(|connection| transport(connection.address.as_str()).to_owned()),
        connected_ms: connection.map(|connection| millis(connection.age)),
        round_trip_ms: connection.and_then(|connection| connection.round_trip).map(millis),
        received_bytes: connection.and(bytes).map(|bytes| bytes.received),
        sent_bytes: connection.and(bytes).map(|bytes| bytes.sent),
        score: report.standing.map(|standing| standing.score.div_ceil(1_000)),
        offences: report.standing.map(|standing| standing.offences),
        blocked: report.blocked.map(|left| Blocked { left_ms: left.map(millis) }),
    }
}

pub(super) fn network(link: &Link, peers: usize) -> Network {
    let mut network = Network::default();
    let (window, bytes) = link.recent_traffic();
    network.window_ms = millis(window);
    network.sent_bytes = bytes.sent;
    network.received_bytes = bytes.received;
    let per_day = u128::from(bytes.sent + bytes.received) * 86_400_000 / window.as_millis().max(1);
    network.bytes_per_day = u64::try_from(per_day).unwrap_or(u64::MAX);
    network.leaf = link.is_leaf;
    network.metered = link.is_metered;
    network.proxy = link.egress.proxy().map(ToString::to_string);
    network.dial_transports = link.egress.transports().to_string();
    let dials =
        link.diagnostics.faults().dials.into_iter().filter(|dial| dial.at.elapsed() <= DIAL_FAILURE_AGE_MAX);
    // An address that the settings rule out matters only if nothing else connects.
    let dials = dials.filter(|dial| dial.is_allowed || peers == 0);
    network.dial_failures.extend(dials.map(|dial| {
        let mut failure = DialFailure::default();
        failure.addresses = dial.addresses;
        failure.reason = dial.reason;
        failure.age_ms = millis(dial.at.elapsed());
        failure.seed = dial.is_seed;
        failure
    }));
    network
}

fn transport(address: &str) -> &'static str {
    if TransportKind::of_text(address) == TransportKind::Quic { "quic" } else { "tcp" }
}

pub(crate) fn written(written: &starling_crdt::replica::Written) -> Written {
    Written {
        heads: heads(&written.heads),
        position: position(written.position),
        changed: written.changed,
        created: written.created,
        value: None,
        confirmed: None,
    }
}

pub(super) fn document_item(name: &DocumentName, record: &DocumentRecord) -> DocumentItem {
    DocumentItem {
        name: name.to_string(),
        heads: heads(&record.heads),
        changes: record.changes,
        deleted: record.deleted,
        modified: time(record.time),
        author: Some(record.author.to_string()),
    }
}

pub(crate) fn watch_event(change: &DocumentChange) -> WatchEvent {
    WatchEvent {
        space: change.space.to_string(),
        name: change.document.to_string(),
        heads: heads(&change.heads),
        author: Some(change.author.to_string()),
        position: position(change.position),
        deleted: change.deleted,
    }
}

/// Pairs a key with its member's name, or with its first digits if it is unknown.
pub(super) fn holder(key: AuthorKey, members: &[MemberReport]) -> Holder {
    named(
        key,
        members.iter().find(|report| report.member.key == key).and_then(|report| report.name.as_deref()),
    )
}

pub(super) fn named(key: AuthorKey, name: Option<&str>) -> Holder {
    Holder { key: key.to_string(), name: name.map_or_else(|| short_key(key), str::to_owned) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_are_rfc_3339_in_utc() {
        assert_eq!(time(WallTime(0)).as_deref(), Some("1970-01-01T00:00:00.000Z"));
        assert_eq!(time(WallTime(1_700_000_000_123)).as_deref(), Some("2023-11-14T22:13:20.123Z"));
        assert_eq!(time(WallTime(i64::MAX)), None);
    }

    #[test]
    fn the_transport_is_read_from_the_address() {
        assert_eq!(transport("/ip4/10.0.0.1/tcp/4710"), "tcp");
        assert_eq!(transport("/ip4/10.0.0.1/udp/4710/quic-v1"), "quic");
        assert_eq!(transport("/dns/quic/tcp/443/tls/ws"), "tcp");
    }

    #[test]
    fn the_lag_of_a_space_names_only_a_member_whose_verdict_is_behind() {
        let member = |name: &str, changes: u64, mut fields: serde_json::Value| {
            let report =
                json!({"key": name, "name": name, "role": "writer", "connected": true, "changes": changes});
            fields.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
            let mut member: Member = serde_json::from_value(fields).unwrap();
            member.lag = member::Lag::judge(&member, Some(100));
            member
        };
        let behind =
            |members| lag(SpaceId([0; 32]), 100, members).unwrap().behind.map(|it| (it.name, it.changes));
        let mut members = vec![
            member("in flight", 99, json!({"state": "alive", "in_sync": false, "keeps_up": true})),
            member("not followed", 10, json!({"state": "unknown", "in_sync": false})),
        ];
        assert_eq!(behind(members.clone()), None);
        members.push(member("stuck", 60, json!({"state": "alive", "lag_ms": 28_000})));
        assert_eq!(behind(members), Some(("stuck".to_owned(), 40)));
    }

    #[test]
    fn heads_go_out_as_they_are() {
        let hashes = [ChangeHash([1; 32]), ChangeHash([2; 32])];
        assert_eq!(heads(&hashes).to_string(), format!("{},{}", "01".repeat(32), "02".repeat(32)));
    }
}
