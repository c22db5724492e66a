//! Decides when a join is complete: the new node has caught up with the members that it is connected to.
//!
//! A host with a bootstrap secret needs no member's approval, so it may find nobody. Its join then ends on a timeout.

use std::time::Duration;

use crate::base::time::Moment;
use crate::replica::state::space::Space;
use crate::replica::status::progress_of;
use crate::replica::sync::sessions::Connected;

/// Time for which a host with a secret looks for members: without any peer, and with peers that may turn out to be members.
pub(super) const SEARCH_TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];

/// `searched` is the time since this member read its secret, if it has one.
pub(super) fn is_complete(space: &Space, peers: &Connected, now: Moment, searched: Option<Duration>) -> bool {
    let sightings = peers.keys().filter_map(|key| space.presence.member(*key));
    let neighbours = Vec::from_iter(sightings.filter_map(|sighting| progress_of(space, now, sighting)));
    if neighbours.is_empty() {
        return searched >= Some(SEARCH_TIMES[usize::from(!peers.is_empty())])
            && space
                .presence
                .members()
                .all(|(key, member)| member.heartbeat.is_none() && !peers.contains_key(&key));
    }
    // A heartbeat can be older than its member's last write, so it proves nothing before a sync.
    if !space.freshness.has_answer && !space.freshness.is_current() {
        return false;
    }
    // Hosts that start together may sync with each other before they reach a member that has the data.
    let may_all_be_new =
        searched.is_some_and(|time| time < SEARCH_TIMES[0]) && neighbours.iter().all(|one| one.changes == 0);
    // Under constant writes, the contents are never equal.
    !may_all_be_new && neighbours.iter().all(|one| one.in_sync || one.own_changes >= one.changes)
}
