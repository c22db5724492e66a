//! Fetch planning: selects the items to request from each peer, and the follow-up fetches after a response.

use super::listing::BEHIND_OFFERS_MAX;
use super::peer::DELIVERY_BYTES_MIN;
use super::rounds::Round;
use super::{Goal, Goals, InFlight, Sessions, Task};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::FETCH_WANTS_MAX;
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::protocol::sync::{OfferedItem, Request, Want};

/// Maximum number of items per offer, which keeps it far below the frame size limit.
pub(super) const OFFERED_ITEMS_MAX: usize = 8_192;

impl Sessions<'_> {
    /// Builds a fetch request for as many of `goals` as fit. Returns `None` if nothing needs requesting now.
    pub(super) fn fetch_request(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        mut goals: Goals,
    ) -> Option<(InFlight, Request)> {
        if self.is_quota_exhausted(space) {
            self.state.leave_over_quota(peer, space);
            // Fork proofs and the new values of erasures are fetched even when the quota is full.
            goals.retain(|item, goal| {
                matches!(goal, Goal::ProveFork(_)) || self.may_exceed_quota(space, *item)
            });
        }
        let items = &self.context.spaces.get(&space)?.items;
        let tip = |key: ItemKey| items.item(key).map_or(0, |item| item.tip.seq);
        let arriving = self.long_fetches(peer, space, goals.keys().copied());
        let peer_state = self.state.peers.get_mut(&peer)?;
        goals.retain(|key, goal| !matches!(goal, Goal::Reach(seq) if tip(*key) >= *seq));
        let rounds = Round::split_off(&mut goals).into_iter();
        peer_state.tasks.extend(rounds.map(|round| Task::Round { space, round: Box::new(round) }));
        // Skip items in flight from another peer, or from this one, which may have offered them again.
        goals.retain(|key, goal| {
            let by = self.state.fetching.get(&(space, *key)).copied();
            let is_in_flight = matches!(goal, Goal::Reach(_)) && by == Some(peer);
            let elsewhere = by.filter(|by| *by != peer);
            !is_in_flight
                && elsewhere.is_none_or(|by| {
                    !peer_state.defer(self.context.now, (space, *key), arriving.contains(&by))
                })
        });
        if goals.is_empty() {
            return None;
        }
        let rest = split_off_from(&mut goals, FETCH_WANTS_MAX);
        self.fetch_page(peer, space, [goals, rest], None)
    }

    /// The peers from which one of these items is arriving in a large response.
    fn long_fetches(
        &self,
        other: AuthorKey,
        space: SpaceId,
        items: impl Iterator<Item = ItemKey>,
    ) -> Vec<AuthorKey> {
        let mut peers =
            Vec::from_iter(items.filter_map(|key| self.state.fetching.get(&(space, key)).copied()));
        peers.sort_unstable();
        peers.dedup();
        peers.retain(|by| self.is_delivering(*by, other));
        peers
    }

    fn is_delivering(&self, by: AuthorKey, other: AuthorKey) -> bool {
        let peers = &self.state.peers;
        peers
            .get(&by)
            .zip(peers.get(&other))
            .is_some_and(|(by, other)| by.is_delivering(self.context.now, other))
    }

    /// Records the size of a response that added changes.
    pub(crate) fn record_delivery(&mut self, key: AuthorKey, bytes: usize) {
        if let Some(peer) = self.state.peers.get_mut(&key).filter(|_| bytes >= DELIVERY_BYTES_MIN) {
            peer.delivered_at = Some(self.context.now);
        }
    }

    /// Builds the request for a round's next page. At the end of the round, plans a fetch of the remainder.
    pub(super) fn round_request(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        mut round: Box<Round>,
    ) -> Option<(InFlight, Request)> {
        let items = &self.context.spaces.get(&space).filter(|_| !self.is_quota_exhausted(space))?.items;
        // A document's items depend on each other, so skip the round while any of them is being fetched.
        if let Some(first) = round.first()
            && let Some((item, by)) = self.state.fetching.range((space, first.first_of_document())..).next()
            && (item.0, item.1.document()) == (space, first.document())
            && let is_arriving = self.is_delivering(*by, peer)
            && (*by == peer || self.state.peers.get_mut(&peer)?.defer(self.context.now, *item, is_arriving))
        {
            return None;
        }
        let tip = |key: ItemKey| items.item(key).map_or(0, |item| item.tip.seq);
        while let Some(mut page) = round.next_page() {
            page.retain(|key, goal| !matches!(goal, Goal::Reach(seq) if tip(*key) >= *seq));
            if !page.is_empty() {
                return self.fetch_page(peer, space, [page, Goals::new()], Some(round));
            }
        }
        self.state.peers.get_mut(&peer)?.tasks.push_back(Task::Fetch { space, goals: round.rest() });
        None
    }

    /// Queues the next page of a round after a response.
    pub(crate) fn continue_round(&mut self, key: AuthorKey, space: SpaceId, grew: bool, round: Box<Round>) {
        if let Some(peer) = self.state.peers.get_mut(&key) {
            peer.productive_fetches += u64::from(grew);
            peer.tasks.push_back(Task::Round { space, round });
        }
    }

    fn fetch_page(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        [goals, rest]: [Goals; 2],
        round: Option<Box<Round>>,
    ) -> Option<(InFlight, Request)> {
        let items = &self.context.spaces.get(&space)?.items;
        let tip = |key: ItemKey| items.item(key).map_or(0, |item| item.tip.seq);
        let bytes_max = self.state.peers.get(&peer)?.pace.bytes_max();
        let wants = goals
            .iter()
            .map(|(key, goal)| match goal {
                Goal::Reach(_) => Want { key: *key, after: tip(*key) },
                Goal::ProveFork(seq) => Want { key: *key, after: seq - 1 },
            })
            .collect();
        self.state.fetching.extend(goals.keys().map(|key| ((space, *key), peer)));
        Some((
            InFlight::Fetch { space, goals, rest, round, at: self.context.now },
            Request::Fetch { space, wants, bytes_max },
        ))
    }

    /// Plans the fetches that follow a response. `more` holds the goals for which the peer has further deltas, `rest`
    /// those that did not fit in the request, and `again` those whose deltas arrived without adding to their document's
    /// history.
    ///
    /// A response can be full of deltas whose dependencies did not fit, and repeating the request would return the same
    /// response. So `again` waits until another fetch has made progress. Every further request then either makes
    /// progress or covers fewer items.
    ///
    /// The new tasks go to the back of the queue, so that a large space does not delay small ones.
    pub(crate) fn continue_fetch(
        &mut self,
        key: AuthorKey,
        space: SpaceId,
        grew: bool,
        [more, rest, again]: [Goals; 3],
    ) {
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        peer.productive_fetches += u64::from(grew);
        // If the session has no other work, split `more` into two concurrent fetches.
        let is_alone = rest.is_empty() && peer.tasks.is_empty() && !peer.is_waiting() && peer.may_pipeline();
        let (more, other) = if is_alone { halves(more) } else { (more, Goals::new()) };
        for goals in [more, other, rest].into_iter().filter(|goals| !goals.is_empty()) {
            peer.tasks.push_back(Task::Fetch { space, goals });
        }
        if !again.is_empty() {
            peer.tasks.push_back(Task::FetchAgain {
                space,
                goals: again,
                productive_fetches: peer.productive_fetches,
            });
        }
    }

    /// Handles a peer's offer by planning a fetch of the items that this node lacks.
    pub(crate) fn receive_offer(
        &mut self,
        now: Moment,
        key: AuthorKey,
        space: SpaceId,
        items: &[OfferedItem],
    ) {
        if self.is_quota_exhausted(space) {
            return;
        }
        let offers_max = if self.is_listing(space) { BEHIND_OFFERS_MAX } else { OFFERED_ITEMS_MAX };
        let Some(space_state) = self.context.spaces.get(&space) else { return };
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        if peer.pace.loss_rank(space).is_some() {
            // Offers are fetched first, but a fetch in this space was lost, so the space must wait its turn.
            return;
        }
        let goals: Goals = items
            .iter()
            .take(offers_max)
            .filter(|offered| !peer.is_refused(now, (space, offered.key), offered.seq))
            .filter(|offered| {
                space_state.items.item(offered.key).is_none_or(|item| item.tip.seq < offered.seq)
            })
            .map(|offered| (offered.key, Goal::Reach(offered.seq)))
            .collect();
        if goals.is_empty() {
            return;
        }
        // A repeated offer waits for the next session. Otherwise two nodes that cannot store each other's changes would
        // start sessions in turn, without a pause.
        let is_new = peer.record_offer(space, &goals);
        peer.plan_fetch(space, goals);
        // An offer does not shorten the backoff after a failed session.
        if is_new && !peer.running && peer.failures == 0 {
            peer.due = now;
        }
    }

    /// Clears the in-flight marks for `goals`, except those since reassigned to another peer.
    pub(crate) fn release_items(&mut self, peer: AuthorKey, space: SpaceId, goals: &Goals) {
        for item in goals.keys() {
            if self.state.fetching.get(&(space, *item)) == Some(&peer) {
                self.state.fetching.remove(&(space, *item));
            }
        }
    }
}

/// Splits goals roughly in half at a document boundary, because a document's items may depend on each other.
fn halves(mut goals: Goals) -> (Goals, Goals) {
    let middle = goals.len() / 2;
    let other = split_off_from(&mut goals, middle);
    (goals, other)
}

/// Splits off the goals of the document at `position` and of all later documents.
fn split_off_from(goals: &mut Goals, position: usize) -> Goals {
    let from = goals.keys().nth(position).map(|item| item.first_of_document());
    from.map(|from| goals.split_off(&from)).unwrap_or_default()
}
