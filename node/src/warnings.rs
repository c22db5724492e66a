//! What of a node an operator should look at: judged from what the node knows of itself, its members and
//! its store, and told in the words of the API's table.
//!
//! Promises: what is given is sorted by importance, and each names the figures it was judged by. Leaves
//! out how those were found out.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_api::{
    duration,
    status::Warning,
    warning::{
        self, BEHIND, BUSY, CLOCK, CLOCK_UNSET, CONFLICTS, DIVERGED, DOCUMENT_FILLING, DOCUMENTS_MEMORY,
        FORK, LARGE_DOCUMENT, LOW_ROOM, MEMBERS_AWAY, NO_PEERS, NO_ROOM, NOT_JOINED, OLD_VERSION, QUARANTINE,
        SAME_IDENTITY, SLOW_PEER, SLOW_WATCH, SPACE_FILLING, SPACE_FULL, STORE_FAULT, TURNED_AWAY,
        UNSAFE_NAME, VERSIONS,
    },
};
use starling_crdt::{
    feature::Feature,
    id::{AuthorKey, DocumentName},
    limits::DOCUMENT_OBJECTS_ADVISED,
    presence::State,
    replica::{LastWord, MemberReport, SpaceReport, Status},
    time::WallTime,
    view::LongDocument,
    view::{Built, KeptOutCounts},
};

/// Room on the store's file system below which `status` warns, in bytes. A busy node writes a few
/// hundred megabytes in a day.
pub(crate) const ROOM_LOW_BYTES: u64 = 256 * 1024 * 1024;

/// Room below which a commit may fail: redb writes to new pages before it frees old ones.
pub(crate) const ROOM_OUT_BYTES: u64 = 4 * 1024 * 1024;

/// How long something that was over in a moment is warned of: a fault of the store, a bound that was reached.
pub(crate) const TOLD_FOR: Duration = Duration::from_secs(10 * 60);

/// How old a member's word must be before this node counts as behind it: by then gossip or the first repair
/// has brought what is on its way. Too short and every burst of writes warns.
const BEHIND_AFTER: Duration = Duration::from_secs(10);

/// How far clocks may be apart. A beacon that repair brought is some seconds old and looks like that much.
const CLOCK_OFFSET_MAX_MS: u64 = starling_crdt::entry::CLOCK_SKEW_MAX.as_millis() as u64;

/// 1 January 2020. A host without a clock battery starts earlier than this, usually in 1970.
const PLAUSIBLE_TIME_MIN: WallTime = WallTime(1_577_836_800_000);

/// How long a member is away before it is warned of: most are back by then.
const AWAY_AFTER: Duration = Duration::from_secs(5 * 60);

/// The share of a space's quota, as a divisor, that is left when it is warned of.
const SPACE_RESERVE: u64 = 10;

/// How much of a history limit a document has used when it is warned of.
const DOCUMENT_FILLING_PERCENT: u64 = 50;

/// Names in one warning.
const NAMES_MAX: usize = 3;

/// One space, its members, and what is kept out of its documents.
pub(crate) struct SpacePicture {
    pub(crate) report: SpaceReport,
    pub(crate) members: Vec<MemberReport>,
    pub(crate) kept_out: KeptOutCounts,
    /// Documents of more objects than advised, each with its objects.
    pub(crate) large: BTreeMap<DocumentName, usize>,
    /// Documents with a dot segment in their name, and their last authors.
    pub(crate) unsafe_names: Vec<(DocumentName, AuthorKey)>,
    /// Documents with open conflicts.
    pub(crate) conflicted: usize,
    pub(crate) long: Vec<LongDocument>,
}

/// Everything that warnings are judged by.
pub(crate) struct Picture {
    /// Of the node itself.
    pub(crate) status: Status,
    pub(crate) spaces: Vec<SpacePicture>,
    /// Bytes left on the store's file system, where known.
    pub(crate) room: Option<u64>,
    /// How long ago the store failed, if it did since the start.
    pub(crate) store_fault: Option<Duration>,
    /// How long ago somebody was refused because a bound was reached, and which.
    pub(crate) busy: Option<(Duration, String)>,
    /// How long ago the memory for built documents was too small for those in use.
    pub(crate) documents_short: Option<Duration>,
    /// How long ago another process with the key of a connected peer dialled, whose, and from where.
    pub(crate) doubled: Option<(Duration, (AuthorKey, String))>,
    /// How long ago a peer was seen to end every connection with this node, and who.
    pub(crate) turned_away: Option<(Duration, AuthorKey)>,
    /// How long ago gossip to a peer was dropped because it reads too slowly, and to whom.
    pub(crate) slow_peer: Option<(Duration, AuthorKey)>,
    /// How long ago a watch was read so slowly that it fell behind.
    pub(crate) slow_watch: Option<Duration>,
    /// What is built now.
    pub(crate) built: Built,
    /// Of this node's program.
    pub(crate) version: &'static str,
    /// This host's wall clock.
    pub(crate) time: WallTime,
}

impl Picture {
    /// What needs a look, the most urgent first.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        warnings.extend(self.room.and_then(low_room));
        warnings.extend(self.store_fault.filter(|ago| *ago <= TOLD_FOR).map(store_fault));
        warnings.extend(self.busy.as_ref().filter(|(ago, _)| *ago <= TOLD_FOR).map(busy));
        warnings.extend(self.documents_short.filter(|ago| *ago <= TOLD_FOR).map(|ago| self.short(ago)));
        warnings.extend(self.same_identity());
        warnings.extend(self.doubled());
        warnings.extend(self.turned_away());
        warnings.extend(self.clock_unset());
        warnings.extend(self.no_peers());
        warnings.extend(self.slow_peer());
        warnings.extend(self.slow_watch.filter(|ago| *ago <= TOLD_FOR).map(slow_watch));
        for space in &self.spaces {
            if let Some(warning) = revoked(&space.report) {
                // What it knows of the other members no longer changes.
                warnings.push(warning);
                continue;
            }
            warnings.extend(not_joined(&space.report));
            warnings.extend(filling(&space.report));
            warnings.extend(kept_out(space));
            warnings.extend(self.unsafe_names(space));
            warnings.extend(behind(space));
            warnings.extend(away(space));
            warnings.extend(clocks(space));
            warnings.extend(old_versions(space));
            warnings.extend(self.versions(space));
            warnings.extend(large(space));
            warnings.extend(conflicts(space));
            warnings.extend(filling_documents(space));
        }
        // Stable: within a kind the spaces keep their order.
        warnings.sort_by_key(|told| warning::place(&told.code));
        warnings
    }

    fn same_identity(&self) -> Option<Warning> {
        self.status.has_twin.then(|| {
            SAME_IDENTITY.warn(format!(
                "another process is using the identity {:.12}: keep one, and restart the others with \
                 new data directories",
                self.status.key.to_string()
            ))
        })
    }

    fn doubled(&self) -> Option<Warning> {
        let (_, (peer, address)) = self.doubled.as_ref().filter(|(ago, _)| *ago <= TOLD_FOR)?;
        Some(SAME_IDENTITY.warn(format!(
            "{} is running twice: one process is connected and another is dialling from {address}; \
             restart one of them with a new data directory",
            self.called(*peer)
        )))
    }

    fn turned_away(&self) -> Option<Warning> {
        let (ago, peer) = self.turned_away.filter(|(ago, _)| *ago <= TOLD_FOR)?;
        Some(TURNED_AWAY.warn(format!(
            "{} closes every connection immediately, most recently {} ago",
            self.called(peer),
            duration::told(ago)
        )))
    }

    fn slow_peer(&self) -> Option<Warning> {
        let (ago, peer) = self.slow_peer.filter(|(ago, _)| *ago <= TOLD_FOR)?;
        let (name, ago) = (self.called(peer), duration::told(ago));
        Some(SLOW_PEER.warn(format!("gossip to {name} was dropped {ago} ago because the peer is too slow")))
    }

    /// What a peer is called in a space that it shares with this node, or the first digits of its key.
    fn called(&self, peer: AuthorKey) -> String {
        let mut members = self.spaces.iter().flat_map(|space| &space.members);
        let member = members.find(|member| member.member.key == peer);
        member.map_or_else(|| digits(peer), name)
    }

    fn short(&self, ago: Duration) -> Warning {
        DOCUMENTS_MEMORY.warn(format!(
            "evicted documents had to be rebuilt {} ago; the cache uses {:.1} MiB",
            duration::told(ago),
            mib(self.built.bytes as u64)
        ))
    }

    fn clock_unset(&self) -> Option<Warning> {
        (self.time < PLAUSIBLE_TIME_MIN)
            .then(|| CLOCK_UNSET.warn("this host's clock is set to a date before 2020"))
    }

    fn unsafe_names(&self, space: &SpacePicture) -> Option<Warning> {
        let names =
            space.unsafe_names.iter().map(|(name, author)| format!("{name:?} by {}", self.called(*author)));
        Some(UNSAFE_NAME.warn(format!(
            "unsafe document names in {:?}: {}",
            space.report.name,
            listed(names)?
        )))
    }

    fn no_peers(&self) -> Option<Warning> {
        let shared = self.spaces.iter().any(|space| space.report.members > 1);
        (self.status.peers == 0 && shared).then(|| NO_PEERS.warn("no other node is connected"))
    }

    fn versions(&self, space: &SpacePicture) -> Option<Warning> {
        let others = space.members.iter().filter(|member| !member.this_node && is_here(member));
        let other = |member: &&MemberReport| {
            member.last_word.as_ref().is_some_and(|word| word.version != self.version)
        };
        let others: Vec<&MemberReport> = others.filter(other).collect();
        let told = |member: &&MemberReport| {
            format!("{} {}", name(member), member.last_word.as_ref().map_or("", |word| word.version.as_str()))
        };
        let text = listed(others.iter().map(told))?;
        Some(
            VERSIONS.warn(format!(
                "this node runs {}, in {:?} others run: {text}",
                self.version, space.report.name
            )),
        )
    }
}

/// Members that are away or were never heard from count too: they hold features back just the same.
fn old_versions(space: &SpacePicture) -> Option<Warning> {
    let old = space.members.iter().filter(|member| !member.this_node).filter_map(|member| {
        let Some(LastWord { version, .. }) = &member.last_word else {
            // A new member's first heartbeat may still be on its way.
            return (member.since? >= AWAY_AFTER).then(|| format!("{} (never heard from)", name(member)));
        };
        (!Feature::ALL.is_supported_by(version)).then(|| format!("{} ({version})", name(member)))
    });
    let (names, needed) = (listed(old)?, Feature::ALL.since());
    Some(OLD_VERSION.warn(format!("members of {:?} need an upgrade to {needed}: {names}", space.report.name)))
}

fn low_room(room: u64) -> Option<Warning> {
    let kind = match room {
        ROOM_LOW_BYTES.. => return None,
        ROOM_OUT_BYTES.. => LOW_ROOM,
        _ => NO_ROOM,
    };
    Some(kind.warn(format!("{} MiB free on the store's file system", room / (1024 * 1024))))
}

fn store_fault(ago: Duration) -> Warning {
    STORE_FAULT
        .warn(format!("a store operation failed {} ago; see the log event store_fault", duration::told(ago)))
}

fn busy((ago, bound): &(Duration, String)) -> Warning {
    BUSY.warn(format!("a request was refused {} ago: {bound}", duration::told(*ago)))
}

fn slow_watch(ago: Duration) -> Warning {
    SLOW_WATCH.warn(format!("a watch fell behind {} ago and resumed from the store", duration::told(ago)))
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / (1024.0 * 1024.0)
}

fn not_joined(space: &SpaceReport) -> Option<Warning> {
    if space.membership.is_some() {
        return None;
    }
    // Only who waits for a member to answer is helped by another address.
    let (why, command) = match &space.join_refused {
        _ if !space.has_ticket => (
            "its key is not on the member list (was identity.pem replaced?); ask an admin for a ticket"
                .to_owned(),
            "starling join TICKET",
        ),
        Some(reason) if reason.contains("`starling grant`") => {
            (format!("the join was refused: {reason}"), "starling id")
        }
        Some(reason) => {
            (format!("the join was refused: {reason}; ask an admin for a new ticket"), "starling join TICKET")
        }
        None => ("no member could be reached yet".to_owned(), NOT_JOINED.command),
    };
    let mut told = NOT_JOINED.warn(format!("this node is not a member of {:?}: {why}", space.name));
    told.command = command.to_owned();
    Some(told)
}

fn revoked(space: &SpaceReport) -> Option<Warning> {
    let how = space.join_refused.as_ref().filter(|_| space.membership.is_none() && !space.has_ticket)?;
    Some(warning::REVOKED.warn(format!("this node's membership in {:?} was {how}", space.name)))
}

fn filling(space: &SpaceReport) -> Option<Warning> {
    let (bytes, most) = (space.bytes, space.bytes_max?);
    let kind = match () {
        () if bytes >= most => SPACE_FULL,
        () if bytes >= most - most / SPACE_RESERVE => SPACE_FILLING,
        () => return None,
    };
    Some(kind.warn(format!("{:?} uses {:.1} MiB of its {:.1} MiB quota", space.name, mib(bytes), mib(most))))
}

fn kept_out(space: &SpacePicture) -> Vec<Warning> {
    let KeptOutCounts { quarantined, diverged, forks } = space.kept_out;
    let name = &space.report.name;
    let or_more = |counted: u64, most: u64| if counted >= most { " or more" } else { "" };
    // Where not all changes were counted, there may be more of each kind.
    let (changes, proofs) =
        (or_more(quarantined, KeptOutCounts::MOST), or_more(forks, KeptOutCounts::FORKS_MOST));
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

fn behind(space: &SpacePicture) -> Option<Warning> {
    // What it said is compared with what is here now: this node has not caught up since.
    let lacking = |word: &LastWord| word.changes.saturating_sub(word.own_changes);
    let words = space.members.iter().filter(|member| is_here(member)).filter_map(|member| {
        let word = member.last_word.as_ref().filter(|word| word.age >= BEHIND_AFTER)?;
        (lacking(word) > 0).then_some((member, word))
    });
    let (member, word) = words.max_by_key(|(_, word)| lacking(word))?;
    let mut told = BEHIND.warn(format!(
        "{} reported {} ago that it has {} more changes in {:?} than this node has now",
        name(member),
        duration::told(word.age),
        lacking(word),
        space.report.name
    ));
    told.command = format!("starling compare {}", argument(&name(member)));
    Some(told)
}

fn away(space: &SpacePicture) -> Option<Warning> {
    let long = |member: &&MemberReport| {
        member.state == Some(State::Away) && member.since.is_some_and(|since| since >= AWAY_AFTER)
    };
    let away: Vec<&MemberReport> = space.members.iter().filter(long).collect();
    let names = listed(away.iter().map(|member| name(member)))?;
    let (count, all) = (away.len(), space.members.len());
    Some(MEMBERS_AWAY.warn(format!("{count} of {all} members of {:?} are away: {names}", space.report.name)))
}

fn clocks(space: &SpacePicture) -> Option<Warning> {
    let offset = |member: &MemberReport| member.clock_offset_ms.unwrap_or(0);
    let far = space.members.iter().filter(|member| is_here(member));
    let far = far.filter(|member| offset(member).unsigned_abs() >= CLOCK_OFFSET_MAX_MS);
    let member = far.max_by_key(|member| offset(member).unsigned_abs())?;
    let by = duration::told(Duration::from_millis(offset(member).unsigned_abs()));
    let way = if offset(member) > 0 { "ahead of" } else { "behind" };
    // Members that are calm speak seldom: it may have been set right since.
    let heard =
        member.last_word.as_ref().map(|word| format!(" when last seen {} ago", duration::told(word.age)));
    let heard = heard.unwrap_or_default();
    Some(CLOCK.warn(format!("the clock of {} was {by} {way} this node's{heard}", name(member))))
}

fn filling_documents(space: &SpacePicture) -> Option<Warning> {
    let mut filling =
        Vec::from_iter(space.long.iter().filter(|long| long.percent_used >= DOCUMENT_FILLING_PERCENT));
    filling.sort_by_key(|long| std::cmp::Reverse(long.percent_used));
    let names =
        listed(filling.iter().map(|long| format!("{:?} ({}%)", long.name.as_str(), long.percent_used)))?;
    Some(DOCUMENT_FILLING.warn(format!("nearing a size limit in {:?}: {names}", space.report.name)))
}

fn conflicts(space: &SpacePicture) -> Option<Warning> {
    let (count, name) = (space.conflicted, &space.report.name);
    let (noun, verb) = if count == 1 { ("document", "has") } else { ("documents", "have") };
    (count > 0).then(|| CONFLICTS.warn(format!("{count} {noun} in {name:?} {verb} open conflicts")))
}

fn large(space: &SpacePicture) -> Option<Warning> {
    let mut found: Vec<(&DocumentName, usize)> =
        space.large.iter().map(|(name, objects)| (name, *objects)).collect();
    found.sort_by_key(|(_, objects)| std::cmp::Reverse(*objects));
    let (largest, _) = *found.first()?;
    let names = listed(found.iter().map(|(name, objects)| format!("{:?} ({objects})", name.as_str())))?;
    let mut told = LARGE_DOCUMENT.warn(format!(
        "{} in {:?} with more than {DOCUMENT_OBJECTS_ADVISED} maps, lists and texts: {names}",
        if found.len() == 1 { "a document" } else { "documents" },
        space.report.name
    ));
    told.command = format!("starling history {}", argument(largest.as_str()));
    Some(told)
}

/// A word that others chose, as a shell takes it for one word and nothing else.
fn argument(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    if text.bytes().all(is_plain) && !text.starts_with('-') {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn is_here(member: &MemberReport) -> bool {
    member.state == Some(State::Alive)
}

/// What a member is called: its name, or the first digits of its key.
fn name(member: &MemberReport) -> String {
    member.name.clone().unwrap_or_else(|| digits(member.member.key))
}

fn digits(key: AuthorKey) -> String {
    format!("{:.8}", key.to_string())
}

/// The first few, and how many more; nothing of none.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<String> = names.collect();
    let shown = names.iter().take(NAMES_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        count if count > NAMES_MAX => Some(format!("{shown} and {} more", count - NAMES_MAX)),
        _ => Some(shown),
    }
}

#[cfg(test)]
mod tests;
