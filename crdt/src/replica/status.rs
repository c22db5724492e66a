//! Builds the status reports for this node and its spaces, members and peers.
//!
//! Members that are gone or written off are reported as left.

use std::collections::BTreeSet;

use super::documents::cache::Documents;
use super::interface::options::Options;
use super::interface::recovery::{Incident, IncidentKind, Recovery};
use super::interface::refusal::Refusal;
use super::interface::selection::{Selected, Selection};
use super::interface::status::{
    ConnectionReport, LastHeartbeat, MemberReport, PeerReport, SpaceReport, Status,
};
use super::members::peers::Peers;
use super::members::raising;
use super::state::space::Space;
use super::state::spaces::Spaces;
use super::sync::sessions::Connected;
use super::sync::sessions::failures::SyncFailures;
use crate::base::codec;
use crate::base::id::{AuthorKey, Position, SpaceId};
use crate::base::time::Moment;
use crate::charter::{InviteState, Member, StatementBody};
use crate::protocol::membership::{Heartbeat, MemberRecord, Progress, Reason, State, StoredMember};
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreRead, Table};

/// Read-only references to the components that status requests describe.
pub(crate) struct Reporter<'a> {
    pub(crate) own: AuthorKey,
    pub(crate) options: &'a Options,
    pub(crate) spaces: &'a Spaces,
    pub(crate) documents: &'a Documents,
    pub(crate) peers: &'a Peers,
    pub(crate) connected: &'a Connected,
    pub(crate) failures: &'a SyncFailures,
}

impl Reporter<'_> {
    /// Describes this node. `position` is that of its last commit.
    pub(crate) fn status(&self, now: Moment, position: Position) -> Status {
        Status {
            key: self.own,
            name: self.options.name.as_str().to_owned(),
            addresses: self.peers.listening().to_vec(),
            spaces: self.spaces.values().map(|space| self.space_report(space)).collect(),
            peers: self.peers.removed.count_others(self.connected),
            position,
            orphans: self.documents.orphans().len(),
            built: self.documents.built(),
            has_twin: self.spaces.values().any(|space| space.presence.has_duplicate_identity(now)),
        }
    }

    fn space_report(&self, space: &Space) -> SpaceReport {
        let genesis = space.charter.genesis();
        SpaceReport {
            id: space.id,
            name: genesis.name().as_str().to_owned(),
            created: genesis.time(),
            founders: genesis.founders().to_vec(),
            membership: space.charter.member(self.own),
            has_ticket: space.ticket.is_some(),
            join_refused: space.join_refused.clone().or_else(|| self.own_removal(space)),
            members: space.presence.member_count() + usize::from(space.presence.is_own_member()),
            documents: space.totals.documents,
            changes: space.totals.changes,
            uncut_changes: space.progress().changes,
            bytes: if self.options.space_bytes_max.is_some() {
                space.quota_bytes()
            } else {
                space.totals.bytes
            },
            bytes_max: self.options.space_bytes_max,
            fingerprint: space.items.fingerprint(),
            release_min: space.charter.release_min(),
            large: self.documents.large().of(space.index),
        }
    }

    /// Describes the removal of this node from the space, unless it is trying to rejoin.
    fn own_removal(&self, space: &Space) -> Option<String> {
        let own = self.own;
        let removal = space.charter.removal_of(own).filter(|_| space.ticket.is_none())?;
        let by = self.name_of(removal.issuer).unwrap_or_else(|| format!("{:.8}", removal.issuer));
        let how = match &removal.body {
            StatementBody::Revoke(revoke) if revoke.member == own => format!("by {by}"),
            StatementBody::Succession(_) if removal.issuer == own => "by a key rotation".to_owned(),
            StatementBody::CloseInvite(_) => {
                format!("by {by}, who closed its ticket without knowing of this node")
            }
            _ => format!("by {by}, together with the key that admitted it"),
        };
        Some(format!("revoked {how} (statement {:.12})", removal.id()))
    }

    pub(crate) fn recovery(&self, now: Moment, id: SpaceId) -> Result<Recovery, Refusal> {
        let space = self.spaces.require(id)?;
        let mut incidents = space.review.findings.incidents();
        incidents.extend(space.charter.struck().map(|(statement, struck)| Incident {
            id: std::array::from_fn(|at| statement.0[at]),
            kind: IncidentKind::Struck(statement, struck),
        }));
        incidents.extend(space.retention.incidents(self.own));
        let mut dismissed_locally = Vec::new();
        if !incidents.is_empty() {
            let everywhere = space.charter.dismissed_everywhere();
            incidents.retain(|incident| !everywhere.contains(&incident.id));
            let dismissed = space.charter.dismissed(self.own);
            (dismissed_locally, incidents) =
                incidents.into_iter().partition(|incident| dismissed.contains(&incident.id));
        }
        let seeds = self.peers.seeds(self.own);
        let lags = || space.presence.lags(now).filter(|it| self.peers.policy().follows(it.member));
        Ok(Recovery {
            lags: lags().map(|it| (it.member, it.lag)).collect(),
            keeping_up: lags().filter(|it| it.keeps_up).map(|it| it.member).collect(),
            ahead: lags().filter(|it| it.is_ahead).map(|it| it.member).collect(),
            held: space
                .presence
                .members()
                .filter_map(|(key, _)| Some((key, space.presence.held(now, key)?)))
                .collect(),
            confirmed_commit: space.presence.confirmed_commit(),
            incidents,
            dismissed_locally,
            withholds: space.freshness.withholds(),
            is_own_seed: seeds.has_own,
            has_other_seed: seeds.has_other,
            missing_seeds: space.freshness.missing_seeds().cloned().collect(),
            silent_members: space.freshness.guard.silent.clone(),
            awaited_members: space.freshness.awaited_members(now, &space.presence).collect(),
            is_alone: crate::replica::freshness::is_closed(&space.charter, self.own),
            refused: space.all_spaces.refused().clone(),
            too_old: space.presence.refused().clone(),
            holding_back: raising::holders(space, self.connected).collect(),
            closed_joins: space
                .charter
                .invites()
                .filter(|state| state.is_closed())
                .flat_map(InviteState::joined)
                .filter(|key| space.charter.is_removed(*key))
                .collect(),
            replaced_keys: space.charter.replaced_keys().collect(),
            offline_admins: space.charter.offline_admins().collect(),
            overdue: space
                .retention
                .overdue_summaries(self.own)
                .map(|(holder, summary)| (holder, summary.changes))
                .collect(),
            left_space: space
                .presence
                .members()
                .filter(|(_, seen)| seen.has_left_space())
                .map(|(key, _)| key)
                .collect(),
            forced_write_offs: space
                .presence
                .members()
                .map(|(key, _)| key)
                .filter(|key| space.presence.write_off(*key).is_some_and(|write_off| write_off.is_forced))
                .collect(),
            revoked: space.charter.revoked_keys().collect(),
            log_used_percent: space.charter.used_percent(),
        })
    }

    /// Reports a space's members that are not gone, sorted by key.
    pub(crate) fn member_reports(&self, now: Moment, id: SpaceId) -> Result<Vec<MemberReport>, Refusal> {
        let space = self.spaces.require(id)?;
        let own = space.presence.is_own_member().then_some(self.own);
        let keys = BTreeSet::from_iter(space.presence.members().map(|(key, _)| key).chain(own));
        Ok(keys
            .into_iter()
            .filter_map(|key| space.charter.member(key))
            .map(|member| self.member_report(now, space, member))
            .collect())
    }

    pub(crate) fn former_members(
        &self,
        store: &dyn StoreRead,
        now: Moment,
        id: SpaceId,
    ) -> Result<Vec<MemberReport>, Refusal> {
        let space = self.spaces.require(id)?;
        let mut reports = Vec::from_iter(
            space.charter.former_members().map(|member| self.member_report(now, space, member)),
        );
        for report in reports.iter_mut().filter(|report| report.name.is_none()) {
            report.name = last_name(store, space.index, report.member.key);
        }
        Ok(reports)
    }

    pub(crate) fn select(&self, now: Moment, id: SpaceId, selection: Selection) -> Result<Selected, Refusal> {
        let space = self.spaces.require(id)?;
        let keys = selection.keys_in(space, self.spaces);
        let members = keys.into_iter().filter_map(|key| space.charter.node_or_former(key));
        Ok(Selected {
            charter: space.charter.clone(),
            reports: members.map(|member| self.member_report(now, space, member)).collect(),
            refused: space.all_spaces.refused().clone(),
        })
    }

    fn member_report(&self, now: Moment, space: &Space, member: Member) -> MemberReport {
        let sighting = space.presence.member(member.key);
        let is_gone = space.presence.is_gone(member.key);
        // A leaf tracks the liveness of only its neighbours and hubs. That another has returned, it learns in a wait.
        let is_followed = self.peers.policy().follows(member.key);
        let has_returned = !is_followed && sighting.is_some_and(|seen| seen.state == State::Alive);
        let is_written_off = is_gone || (space.presence.write_off(member.key).is_some() && !has_returned);
        let followed = sighting.filter(|seen| is_written_off || seen.has_left_space() || is_followed);
        // A connected member that omits this space from its sync sessions is reported as away.
        let lacking = self.connected.get(&member.key).filter(|peer| peer.lacking.contains(&space.id));
        let standing = followed.map(|sighting| match space.presence.isolated_since() {
            _ if is_written_off => (State::Left, sighting.reason, sighting.since.age(now)),
            _ if lacking.is_some() && sighting.state == State::Alive => {
                (State::Away, Reason::Silent, sighting.since.age(now))
            }
            // An isolated node would not learn of a failure, so it reports no member as alive.
            Some(since) if sighting.state == State::Alive => {
                (State::Suspect, Reason::Remembered, now.since(since))
            }
            _ => (sighting.state, sighting.reason, sighting.since.age(now)),
        });
        MemberReport {
            name: sighting
                .and_then(|sighting| Some(sighting.heartbeat.as_ref()?.facts.name.as_str().to_owned()))
                .or_else(|| self.name_of(member.key))
                .or_else(|| Some(member.name.as_ref()?.as_str().to_owned())),
            this_node: member.key == self.own,
            is_ephemeral: sighting.is_some_and(MemberRecord::is_ephemeral),
            state: standing.map(|(state, ..)| state),
            since: standing.map(|(.., since)| since),
            reason: standing.map(|(_, reason, _)| reason).filter(|_| !is_written_off),
            last_word: sighting.and_then(|sighting| {
                let word = progress_of(space, now, sighting)?;
                Some(LastHeartbeat { in_sync: word.in_sync && !self.cannot_sync(member.key), ..word })
            }),
            connected: self.connected.contains_key(&member.key),
            round_trip: self.connected.get(&member.key).and_then(|peer| peer.round_trip),
            clock_offset_ms: sighting.and_then(|sighting| sighting.clock_offset_ms),
            member,
        }
    }

    /// Returns true if syncs with a member are failing. For a disconnected member that takes two failures, because one
    /// may be just its departure.
    fn cannot_sync(&self, member: AuthorKey) -> bool {
        self.failures.of(member) > u32::from(!self.connected.contains_key(&member))
    }

    /// Reports the peers that are connected, blocked or have penalty points, sorted by key.
    pub(crate) fn peer_reports(&self, now: Moment) -> Vec<PeerReport> {
        let blocked: Vec<(AuthorKey, Option<Moment>)> = self.peers.policy().blocked().collect();
        let charged = self.peers.budget().offenders(now).filter(|(_, standing)| standing.score > 0);
        let charged = charged.map(|(key, _)| key);
        let keys: BTreeSet<AuthorKey> = self
            .connected
            .keys()
            .copied()
            .filter(|key| !self.peers.removed.is_connected(*key))
            .chain(blocked.iter().map(|(key, _)| *key))
            .chain(charged)
            .collect();
        keys.into_iter()
            .map(|key| PeerReport {
                key,
                name: self.name_of(key),
                connection: self.connected.get(&key).map(|peer| ConnectionReport {
                    address: peer.address.clone(),
                    inbound: peer.inbound,
                    age: now.since(peer.since),
                    round_trip: peer.round_trip,
                }),
                blocked: blocked
                    .iter()
                    .find(|(blocked, _)| *blocked == key)
                    .map(|(_, until)| until.map(|until| until.since(now))),
                standing: self.peers.budget().standing(now, key).filter(|standing| standing.offences > 0),
            })
            .collect()
    }

    fn name_of(&self, key: AuthorKey) -> Option<String> {
        let name =
            if key == self.own { Some(self.options.name.clone()) } else { self.spaces.name_of(key, None) };
        name.map(|name| name.as_str().to_owned())
    }
}

/// The name in a member's stored heartbeat, if that can be read.
pub(crate) fn last_name(store: &dyn StoreRead, space: SpaceIndex, member: AuthorKey) -> Option<String> {
    let row = store.value(Table::Sightings, &space.sighting(member)).ok()??;
    let bytes = record::<StoredMember>(&row, "sighting record").ok()?.heartbeat?;
    Some(codec::decode::<Heartbeat>(&bytes, "heartbeat").ok()?.facts.name.as_str().to_owned())
}

/// Adds the changes that a member has written or sent since its report, so that it is not shown as lacking them.
fn credited(word: LastHeartbeat, sighting: &MemberRecord) -> LastHeartbeat {
    if sighting.delivered == 0 {
        return word;
    }
    let changes = word.changes.saturating_add(sighting.delivered).min(word.own_changes).max(word.changes);
    // Each missing document takes a missing change.
    let documents =
        word.documents.max(word.own_documents.saturating_sub(word.own_changes.saturating_sub(changes)));
    LastHeartbeat { changes, documents, ..word }
}

/// A member's progress, as far as this node knows.
pub(crate) fn progress_of(space: &Space, now: Moment, sighting: &MemberRecord) -> Option<LastHeartbeat> {
    Some(credited(last_word(space, now, sighting)?, sighting))
}

fn last_word(space: &Space, now: Moment, sighting: &MemberRecord) -> Option<LastHeartbeat> {
    let facts = &sighting.heartbeat.as_ref()?.facts;
    let own = space.progress();
    let heartbeat = LastHeartbeat {
        age: sighting.heard?.age(now),
        name: facts.name.as_str().to_owned(),
        version: facts.version.as_str().to_owned(),
        addresses: facts.addresses.clone(),
        documents: facts.document_count,
        // Only for 0.8.0: it counts the changes of a cut branch.
        changes: if facts.documents == own.fingerprint.to_be_bytes() && !space.forks.is_empty() {
            own.changes
        } else {
            facts.change_count
        },
        own_documents: own.documents,
        own_changes: own.changes,
        in_sync: facts.documents == space.items.fingerprint().to_be_bytes()
            && (facts.statements == space.charter.fingerprint()
                || space.earlier_charters.contains(facts.statements)),
    };
    // Newer evidence overrides the heartbeat: first the progress that the member has confirmed since, and then the
    // fingerprint in a later `Hello`.
    let word = match sighting.confirmed {
        Some((progress, at)) => {
            let in_sync = progress.fingerprint == space.items.fingerprint();
            let Progress { documents, changes, .. } = if in_sync { own } else { progress };
            LastHeartbeat { age: now.since(at), documents, changes, in_sync, ..heartbeat }
        }
        None => heartbeat,
    };
    Some(match sighting.greeted {
        Some(theirs) if theirs == space.items.fingerprint() => {
            LastHeartbeat { documents: word.own_documents, changes: word.own_changes, in_sync: true, ..word }
        }
        Some(_) => LastHeartbeat { in_sync: false, ..word },
        None => word,
    })
}
