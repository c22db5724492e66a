//! Evaluates warnings from the state of the node, its members and its store.
//!
//! The kinds come from the API's table. Warnings are sorted by urgency, and each includes the measurements that
//! triggered it. The caller collects the state.

mod command;
mod hosts;
mod keepers;
mod network;
pub(crate) mod recovery;
mod releases;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_api::command::suggest;
use starling_api::{
    duration,
    status::{SyncProgress, Warning},
    warning::{
        self, BAD_BOOTSTRAP, BEHIND, BUSY, CLOCK_UNSET, CONFLICTS, DIVERGED, DOCUMENT_FILLING,
        DOCUMENTS_MEMORY, ERASE_PENDING, FORK, LARGE_DOCUMENT, LOW_MEMORY, LOW_ROOM, NO_ROOM, NOT_JOINED,
        QUARANTINE, SAME_IDENTITY, SLOW_PEER, SLOW_WATCH, SPACE_FILLING, SPACE_FULL, STORE_FAULT,
        TURNED_AWAY, UNSAFE_NAME,
    },
};
use starling_crdt::base::id::{AuthorKey, DocumentName};
use starling_crdt::base::limits::DOCUMENT_OBJECTS_ADVISED;
use starling_crdt::base::time::WallTime;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{LastHeartbeat, MemberReport, SpaceReport, Status};
use starling_crdt::view::{Built, LongDocument, QuarantineCounts};

use self::command::Scope;
pub(crate) use self::hosts::{FALLING_BEHIND_AFTER, each_host};
pub(crate) use self::recovery::{RecoverySnapshot, warning_for};
use crate::config::memory_budget::Shortage;
use crate::monitoring::certificate_expiry::ChainStatus;
use crate::network::Faults;

/// Free bytes on the store's file system below which `status` warns. A busy node writes a few hundred megabytes a day.
pub(crate) const FREE_LOW_BYTES: u64 = 256 * 1024 * 1024;

/// Free bytes below which a commit may fail: redb writes to new pages before it frees old ones.
pub(crate) const FREE_CRITICAL_BYTES: u64 = 4 * 1024 * 1024;

/// Time for which a one-off event, such as a store fault or a reached limit, keeps its warning active.
pub(crate) const EVENT_WARNING_TIME: Duration = Duration::from_secs(10 * 60);

/// Minimum age of a member's heartbeat before this node counts as behind it. By then gossip or the first sync has
/// delivered the changes in transit. If too short, every burst of writes raises a warning.
const BEHIND_AFTER: Duration = Duration::from_secs(10);

/// 1 January 2020. A host without a clock battery starts earlier than this, usually in 1970.
const PLAUSIBLE_TIME_MIN: WallTime = WallTime(1_577_836_800_000);

/// Warn when at most `1 / QUOTA_WARNING_DIVISOR` of a space's quota is left.
const QUOTA_WARNING_DIVISOR: u64 = 10;

/// Percentage of a history limit at which a document raises a warning.
const DOCUMENT_FILLING_PERCENT: u64 = 50;

/// Maximum number of warnings of one kind. A hub could otherwise have one for each of its spaces.
const WARNINGS_OF_KIND_MAX: usize = 5;

/// Maximum number of names in one warning.
pub(super) const NAMES_MAX: usize = 3;

/// The state of one space, its members and its quarantine.
pub(crate) struct SpaceSnapshot {
    pub(crate) report: SpaceReport,
    pub(crate) members: Vec<MemberReport>,
    pub(crate) quarantine: QuarantineCounts,
    /// Documents with more objects than recommended, with their object counts.
    pub(crate) large: BTreeMap<DocumentName, usize>,
    /// Documents with a dot segment in their name, and their last authors.
    pub(crate) unsafe_names: Vec<(DocumentName, AuthorKey)>,
    pub(crate) invalid_patterns: Vec<String>,
    /// The number of documents that break a rule, and the first few names.
    pub(crate) breaking_rules: (usize, Vec<String>),
    /// Documents with open conflicts.
    pub(crate) conflicted: usize,
    pub(crate) is_counting_conflicts: bool,
    /// Documents with long histories, and how much of a size limit each has used.
    pub(crate) long: Vec<LongDocument>,
    pub(crate) recovery: RecoverySnapshot,
    /// The time for which each connected member and this node have not caught up with each other.
    pub(crate) lags: BTreeMap<AuthorKey, Duration>,
}

/// Either copy may hold writes that no other node has, so each must sync before anything is replaced.
const SAME_IDENTITY_ADVICE: &str = "stop one copy and keep both data directories: run each copy alone until \
     `starling wait` succeeds, and only then move one copy's identity.pem away and let it join again";

/// Only the operator knows an address, so this cannot be a warning's command.
const ADD_PEER_ADVICE: &str = "if an address is missing, add it with `starling peers add HOST`";

/// The node state from which warnings are evaluated.
pub(crate) struct NodeSnapshot {
    /// The replica's status.
    pub(crate) status: Status,
    pub(crate) spaces: Vec<SpaceSnapshot>,
    /// Free bytes on the store's file system, if known.
    pub(crate) free_bytes: Option<u64>,
    /// Time since the last store failure in this run.
    pub(crate) store_fault: Option<Duration>,
    /// Time since a request was last rejected at a limit, and a description of the limit.
    pub(crate) busy: Option<(Duration, String)>,
    /// Time since the document cache was last too small for the working set.
    pub(crate) documents_short: Option<Duration>,
    /// Time since two running processes were connected with one key, with that key and the newer one's address.
    pub(crate) duplicate_peer: Option<(Duration, (AuthorKey, String))>,
    /// Time since a peer was seen to close every connection from this node, and its key.
    pub(crate) turned_away: Option<(Duration, AuthorKey)>,
    /// Time since gossip to a slow peer was last dropped, and its key.
    pub(crate) slow_peer: Option<(Duration, AuthorKey)>,
    pub(crate) network: Faults,
    /// Time since a slow watch last fell behind.
    pub(crate) slow_watch: Option<Duration>,
    /// True if the store's file still holds erased data.
    pub(crate) erase_pending: bool,
    pub(crate) first_syncs: Vec<SyncProgress>,
    /// The number of spaces that were lost with an earlier store.
    pub(crate) lost_spaces: usize,
    pub(crate) memory_shortage: Option<Shortage>,
    /// The unusable files in the bootstrap directories, each with the reason.
    pub(crate) bad_secrets: Vec<String>,
    pub(crate) token_warnings: Vec<Warning>,
    /// The API's certificate chain, if it serves TLS.
    pub(crate) certificate: Option<ChainStatus>,
    /// Statistics of the built documents.
    pub(crate) built: Built,
    /// This node's version.
    pub(crate) version: &'static str,
    /// This host's wall clock.
    pub(crate) time: WallTime,
}

impl NodeSnapshot {
    /// Returns the active warnings, most urgent first.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        summarise(&self.all_warnings())
    }

    /// Like [`Self::warnings`], however many there are of one kind.
    pub(crate) fn all_warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        warnings.extend(self.free_bytes.and_then(low_disk_space));
        warnings.extend(self.store_fault.filter(|ago| *ago <= EVENT_WARNING_TIME).map(store_fault));
        warnings.extend(self.busy.as_ref().filter(|(ago, _)| *ago <= EVENT_WARNING_TIME).map(busy));
        warnings.extend(
            self.documents_short
                .filter(|ago| *ago <= EVENT_WARNING_TIME)
                .map(|ago| self.documents_memory(ago)),
        );
        warnings.extend(self.memory_shortage.map(low_memory));
        warnings.extend(self.same_identity());
        warnings.extend(self.duplicate_peer());
        warnings.extend(self.turned_away());
        warnings.extend(self.clock_unset());
        warnings.extend(self.certificate.iter().flat_map(|chain| chain.warnings(self.time)));
        warnings.extend(self.no_peers());
        warnings.extend(self.not_listening());
        warnings.extend(self.cannot_sync());
        warnings.extend(self.slow_peer());
        warnings.extend(self.slow_watch.filter(|ago| *ago <= EVENT_WARNING_TIME).map(slow_watch));
        warnings.extend(self.erase_pending.then(erase_pending));
        warnings.extend((self.spaces.is_empty() && self.lost_spaces > 0).then(recovery::store_lost));
        for space in &self.spaces {
            let scope = self.scope(Scope::One(space.report.id));
            let own = self.space_warnings(space, scope).into_iter();
            warnings.extend(own.map(|warning| limited_to(&[space], scope.select(warning))));
        }
        warnings.extend(self.bad_secrets.iter().map(|fault| BAD_BOOTSTRAP.warn(fault.as_str())));
        warnings.extend_from_slice(&self.token_warnings);
        let current = self.spaces.iter().filter(|space| revoked(&space.report).is_none());
        warnings.extend(hosts::partly_revoked(current.clone(), self.time));
        warnings.extend(hosts::partly_rotated(current.clone()));
        warnings.extend(keepers::warnings(current.clone(), |scope| self.scope(scope)));
        let scope = self.scope(Scope::All);
        warnings.extend(releases::warnings(current.clone()).map(|warning| scope.select(warning)));
        warnings
            .extend(hosts::warnings(current, self.version).into_iter().map(|warning| scope.select(warning)));
        // The sort is stable, so spaces keep their order within a kind.
        warnings.sort_by_key(|warning| warning::place(&warning.code));
        warnings
    }

    /// Returns `among_several` if a command has to select its space.
    fn scope(&self, among_several: Scope) -> Scope {
        if self.spaces.len() > 1 { among_several } else { Scope::Only }
    }

    /// Returns the warnings about one space. Their commands do not select it yet.
    fn space_warnings(&self, space: &SpaceSnapshot, scope: Scope) -> Vec<Warning> {
        if let Some(mut warning) = revoked(&space.report) {
            warning.message.extend(space.recovery.unsent(self.status.key));
            // A revoked node's membership view is no longer updated, so skip the other checks.
            return vec![warning];
        }
        let mut warnings = Vec::new();
        warnings.extend(not_joined(&space.report).map(|warning| self.with_dial_failure(warning)));
        warnings.extend(
            space.recovery.not_synced(&space.report, scope).map(|warning| self.with_dial_failure(warning)),
        );
        warnings.extend(space.recovery.warnings(&space.report));
        warnings.extend(filling(&space.report));
        warnings.extend(quarantine(space));
        warnings.extend(self.unsafe_names(space));
        warnings.extend(behind(space));
        warnings.extend(rules::warnings(space));
        warnings.extend(large(space));
        warnings.extend(conflicts(space));
        warnings.extend(filling_documents(space));
        warnings
    }

    fn same_identity(&self) -> Option<Warning> {
        self.status.has_twin.then(|| {
            SAME_IDENTITY.warn(format!(
                "another process has been running with this node's identity {:.12}; {SAME_IDENTITY_ADVICE}",
                self.status.key.to_string()
            ))
        })
    }

    fn duplicate_peer(&self) -> Option<Warning> {
        let (ago, (peer, address)) =
            self.duplicate_peer.as_ref().filter(|(ago, _)| *ago <= EVENT_WARNING_TIME)?;
        Some(SAME_IDENTITY.warn(format!(
            "{} was running twice {} ago, the second time at {address}; {SAME_IDENTITY_ADVICE}",
            self.display_name(*peer),
            duration::format(*ago)
        )))
    }

    fn turned_away(&self) -> Option<Warning> {
        let (ago, peer) = self.turned_away.filter(|(ago, _)| *ago <= EVENT_WARNING_TIME)?;
        Some(TURNED_AWAY.warn(format!(
            "{} closes every connection immediately, most recently {} ago",
            self.display_name(peer),
            duration::format(ago)
        )))
    }

    fn slow_peer(&self) -> Option<Warning> {
        let (ago, peer) = self.slow_peer.filter(|(ago, _)| *ago <= EVENT_WARNING_TIME)?;
        let name = self.display_name(peer);
        let ago = duration::format(ago);
        Some(SLOW_PEER.warn(format!("gossip to {name} was dropped {ago} ago because the peer is too slow")))
    }

    /// Returns a peer's name in a shared space, or the first digits of its key.
    fn display_name(&self, peer: AuthorKey) -> String {
        let mut members = self.spaces.iter().flat_map(|space| &space.members);
        let member = members.find(|member| member.member.key == peer);
        member.map_or_else(|| short_key(peer), name)
    }

    fn documents_memory(&self, ago: Duration) -> Warning {
        DOCUMENTS_MEMORY.warn(format!(
            "evicted documents had to be rebuilt {} ago; the cache uses {:.1} MiB",
            duration::format(ago),
            mib(self.built.bytes as u64)
        ))
    }

    fn clock_unset(&self) -> Option<Warning> {
        (self.time < PLAUSIBLE_TIME_MIN)
            .then(|| CLOCK_UNSET.warn("this host's clock is set to a date before 2020"))
    }

    fn unsafe_names(&self, space: &SpaceSnapshot) -> Option<Warning> {
        let names = space
            .unsafe_names
            .iter()
            .map(|(name, author)| format!("{name:?} by {}", self.display_name(*author)));
        let (first, _) = space.unsafe_names.first()?;
        let mut warning = UNSAFE_NAME.warn(format!(
            "unsafe document names in {:?}: {}",
            space.report.name,
            join_names(names)?
        ));
        warning.command = suggest("get").operand(first.as_str()).to_string();
        Some(warning)
    }
}

/// Shortens a long run of warnings of one kind. The last that remains says how many were left out.
fn folded(warnings: &[Warning]) -> Vec<Warning> {
    let mut shown = Vec::from_iter(warnings.iter().take(WARNINGS_OF_KIND_MAX).cloned());
    if let Some(last) = shown.last_mut().filter(|_| warnings.len() > WARNINGS_OF_KIND_MAX) {
        last.message +=
            &format!("; and {} more warnings of this kind", warnings.len() - WARNINGS_OF_KIND_MAX);
        let covered = &warnings[WARNINGS_OF_KIND_MAX - 1..];
        let spaces = BTreeSet::from_iter(covered.iter().flat_map(|warning| &warning.spaces));
        let is_limited = covered.iter().all(|warning| !warning.spaces.is_empty());
        last.spaces = if is_limited { spaces.into_iter().cloned().collect() } else { Vec::new() };
    }
    shown
}

/// Marks a warning as being about these spaces alone.
fn limited_to(spaces: &[&SpaceSnapshot], warning: Warning) -> Warning {
    Warning { spaces: spaces.iter().map(|space| space.report.id.to_string()).collect(), ..warning }
}

/// Limits the sorted warnings to a few of each kind.
pub(crate) fn summarise(warnings: &[Warning]) -> Vec<Warning> {
    warnings.chunk_by(|a, b| a.code == b.code).flat_map(folded).collect()
}

fn low_memory(Shortage { limit, index, needed }: Shortage) -> Warning {
    LOW_MEMORY.warn(format!(
        "the node needs {} MiB, but its memory limit is {}; the index of its documents takes {:.0} MiB",
        needed.div_ceil(1 << 20),
        if limit < 1 << 20 { format!("{limit} bytes") } else { format!("{:.0} MiB", mib(limit)) },
        mib(index)
    ))
}

fn low_disk_space(free_bytes: u64) -> Option<Warning> {
    let kind = match free_bytes {
        FREE_LOW_BYTES.. => return None,
        FREE_CRITICAL_BYTES.. => LOW_ROOM,
        _ => NO_ROOM,
    };
    Some(kind.warn(format!("{} MiB free on the store's file system", free_bytes / (1024 * 1024))))
}

fn store_fault(ago: Duration) -> Warning {
    STORE_FAULT.warn(format!(
        "a store operation failed {} ago; see the log event store_fault",
        duration::format(ago)
    ))
}

fn busy((ago, bound): &(Duration, String)) -> Warning {
    BUSY.warn(format!("a request was refused {} ago: {bound}", duration::format(*ago)))
}

fn slow_watch(ago: Duration) -> Warning {
    SLOW_WATCH.warn(format!("a watch fell behind {} ago and resumed from the store", duration::format(ago)))
}

fn erase_pending() -> Warning {
    ERASE_PENDING.warn("erased data stays in the store file until the next restart or offline `compact`")
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / (1024.0 * 1024.0)
}

/// Warns if this node is not a member, or is one by its own charter while a peer refuses its join.
fn not_joined(space: &SpaceReport) -> Option<Warning> {
    if space.membership.is_some() && (space.has_ticket || space.join_refused.is_none()) {
        return None;
    }
    // Suggest adding an address only if no member has been reached yet.
    let (why, command) = match &space.join_refused {
        // It approved its own join, with a secret.
        Some(reason) if space.membership.is_some() => {
            (format!("the join was refused: {reason}; its writes reach nobody"), "starling export")
        }
        _ if !space.has_ticket => (
            "its key is not on the member list (was identity.pem replaced?); ask an admin for a ticket, and run \
             `starling join TICKET`"
                .to_owned(),
            "starling id",
        ),
        Some(reason) if space.needs_grant() => (format!("the join was refused: {reason}"), "starling id"),
        Some(reason) => (
            format!("the join was refused: {reason}; ask an admin for a new ticket, and run `starling join TICKET`"),
            "starling id",
        ),
        None => (format!("no member could be reached yet; {ADD_PEER_ADVICE}"), NOT_JOINED.command),
    };
    let mut warning = NOT_JOINED.warn(format!("this node is not a member of {:?}: {why}", space.name));
    warning.command = command.to_owned();
    Some(warning)
}

fn revoked(space: &SpaceReport) -> Option<Warning> {
    // If the node is neither a member nor waiting to join, `join_refused` describes its removal.
    let how = space.join_refused.as_ref().filter(|_| space.membership.is_none() && !space.has_ticket)?;
    Some(warning::REVOKED.warn(format!("this node's membership in {:?} was {how}", space.name)))
}

fn filling(space: &SpaceReport) -> Option<Warning> {
    let bytes = space.bytes;
    let limit = space.bytes_max?;
    let kind = match () {
        () if bytes >= limit => SPACE_FULL,
        () if bytes >= limit - limit / QUOTA_WARNING_DIVISOR => SPACE_FILLING,
        () => return None,
    };
    Some(kind.warn(format!("{:?} uses {:.1} MiB of its {:.1} MiB quota", space.name, mib(bytes), mib(limit))))
}

fn quarantine(space: &SpaceSnapshot) -> Vec<Warning> {
    let QuarantineCounts { quarantined, diverged, forks } = space.quarantine;
    let name = &space.report.name;
    let or_more = |counted: u64, limit: u64| if counted >= limit { " or more" } else { "" };
    // If counting stopped at its limit, there may be more of each kind.
    let changes = or_more(quarantined, QuarantineCounts::MOST);
    let proofs = or_more(forks, QuarantineCounts::FORKS_MOST);
    let count = |count: u64, more: &str, thing: &str| {
        format!("{count}{more} {thing}{}", if count == 1 && more.is_empty() { "" } else { "s" })
    };
    let mut warnings = Vec::new();
    if diverged > 0 {
        let count = count(diverged, changes, "change");
        warnings.push(DIVERGED.warn(format!("{count} in {name:?} could not be applied on this node")));
    }
    if forks > 0 {
        let count = count(forks, proofs, "fork");
        warnings.push(FORK.warn(format!("{count} detected in {name:?}")));
    }
    if quarantined > diverged {
        let count = count(quarantined - diverged, changes, "change");
        warnings.push(QUARANTINE.warn(format!("{count} quarantined in {name:?}")));
    }
    warnings
}

fn behind(space: &SpaceSnapshot) -> Option<Warning> {
    // Compare the heartbeat with the current local count, so that the warning clears once this node catches up.
    let missing_changes = |heartbeat: &LastHeartbeat| heartbeat.changes.saturating_sub(heartbeat.own_changes);
    let heartbeats = space.members.iter().filter(|member| is_alive(member)).filter_map(|member| {
        let heartbeat = member.last_word.as_ref().filter(|heartbeat| heartbeat.age >= BEHIND_AFTER)?;
        (missing_changes(heartbeat) > 0).then_some((member, heartbeat))
    });
    let (member, heartbeat) = heartbeats.max_by_key(|(_, heartbeat)| missing_changes(heartbeat))?;
    let mut warning = BEHIND.warn(format!(
        "{} reported {} ago that it has {} more changes in {:?} than this node has now",
        name(member),
        duration::format(heartbeat.age),
        missing_changes(heartbeat),
        space.report.name
    ));
    warning.command = compare_with(member);
    Some(warning)
}

fn filling_documents(space: &SpaceSnapshot) -> Option<Warning> {
    let mut filling =
        Vec::from_iter(space.long.iter().filter(|long| long.percent_used >= DOCUMENT_FILLING_PERCENT));
    filling.sort_by_key(|long| std::cmp::Reverse(long.percent_used));
    let names =
        join_names(filling.iter().map(|long| format!("{:?} ({}%)", long.name.as_str(), long.percent_used)))?;
    let mut warning =
        DOCUMENT_FILLING.warn(format!("nearing a size limit in {:?}: {names}", space.report.name));
    warning.command = suggest("get").operand(filling.first()?.name.as_str()).to_string();
    Some(warning)
}

fn conflicts(space: &SpaceSnapshot) -> Option<Warning> {
    let count = space.conflicted;
    let name = &space.report.name;
    let (noun, verb) = if count == 1 { ("document", "has") } else { ("documents", "have") };
    (count > 0).then(|| CONFLICTS.warn(format!("{count} {noun} in {name:?} {verb} open conflicts")))
}

fn large(space: &SpaceSnapshot) -> Option<Warning> {
    let mut found: Vec<(&DocumentName, usize)> =
        space.large.iter().map(|(name, objects)| (name, *objects)).collect();
    found.sort_by_key(|(_, objects)| std::cmp::Reverse(*objects));
    let (largest, _) = *found.first()?;
    let names = join_names(found.iter().map(|(name, objects)| format!("{:?} ({objects})", name.as_str())))?;
    let mut warning = LARGE_DOCUMENT.warn(format!(
        "{} in {:?} with more than {DOCUMENT_OBJECTS_ADVISED} maps, lists and texts: {names}",
        if found.len() == 1 { "a document" } else { "documents" },
        space.report.name
    ));
    warning.command = suggest("history").operand(largest.as_str()).to_string();
    Some(warning)
}

/// Uses the key, because a name may belong to several members.
fn compare_with(member: &MemberReport) -> String {
    suggest("compare").operand(format!("{:.12}", member.member.key.to_string())).to_string()
}

fn is_alive(member: &MemberReport) -> bool {
    member.state == Some(State::Alive)
}

/// Returns a member's name, or the first digits of its key.
fn name(member: &MemberReport) -> String {
    member.name.clone().unwrap_or_else(|| short_key(member.member.key))
}

fn short_key(key: AuthorKey) -> String {
    format!("{:.8}", key.to_string())
}

/// Lists the first few names and the number of others. Returns `None` if there are none.
pub(super) fn join_names(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<String> = names.collect();
    let shown = names.iter().take(NAMES_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        count if count > NAMES_MAX => Some(format!("{shown} and {} more", count - NAMES_MAX)),
        _ => Some(shown),
    }
}

#[cfg(test)]
mod command_tests;
#[cfg(test)]
pub(crate) mod tests;
