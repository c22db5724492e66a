//! The handshake of a sync session: builds this node's greetings, and plans statement transfers and reconciliations
//! from the peer's.
//!
//! Extra greetings carry a node's freshness claim and a leaf's mark. An `Answer` is a session's result in one space,
//! from which this node decides whether its own copy is current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::discovery::Tagged;
use super::listing::{ListTask, declared_size};
use super::stall::Fingerprints;
use super::{Pull, SYNC_LATER, Sessions, Task};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::jitter::between;
use crate::base::time::Moment;
use crate::protocol::sync::{Greeting, Reconciliation, greeting_tag};
use crate::replica::freshness::check::CONNECT_TIME;
use crate::replica::freshness::{Answer, Claim, Claimed, fetching};
use crate::replica::members::leaves;
use crate::replica::members::removed::removed_side;
use crate::replica::state::space::Space;

/// One in this many reconciliations of a large space uses a random salt, and so hashes all items.
const RANDOM_SALT_EVERY: u64 = 1_024;

impl Sessions<'_> {
    /// Plans to pull statements where charters differ, and to push those that prove a membership or a removal.
    pub(crate) fn plan_statements(&mut self, key: AuthorKey, theirs: &BTreeMap<SpaceId, Greeting>) {
        let own = self.context.identity.key();
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        let mut must_greet = false;
        peer.lacking = peer.pushed.iter().filter(|space| !theirs.contains_key(space)).copied().collect();
        for space in self.context.spaces.values().filter(|space| !space.presence.refuses(key)) {
            // A removed node cannot sync, so the proof of its removal is pushed instead: to the peer if the peer was
            // removed, or to a member if this node was.
            if let Some(removed) = removed_side(space, own, key)
                && (peer.pushed.insert(space.id) || (peer.is_first_session && theirs.contains_key(&space.id)))
            {
                let ids = space.charter.proof_of_removal(removed).collect();
                peer.tasks.push_back(Task::Push { space: space.id, ids });
                continue;
            }
            match theirs.get(&space.id) {
                Some(greeting) if greeting.statements != space.charter.fingerprint() => {
                    let pull = Pull { theirs: Some(greeting.statements), ..Pull::default() };
                    peer.tasks.push_back(Task::Statements { space: space.id, pull });
                }
                // The peer may not know that this node is a member. Push the proof once, then greet again.
                None if space.charter.is_member(key)
                    && space.charter.is_member(own)
                    && !peer.pushed.contains(&space.id) =>
                {
                    let mut ids = VecDeque::from_iter(space.charter.proof_of_membership(own, key));
                    // A readmitted peer pulls nothing while it takes itself for removed.
                    if peer.pulls_for_itself(self.context.now, ids.len())
                        && !space.charter.has_lost_title(key)
                    {
                        // One statement shows whether the peer holds the space at all.
                        ids.truncate(usize::from(peer.awaits_pull.insert(space.id)));
                        peer.due = peer
                            .due
                            .min(self.context.now + self.context.now.since(peer.since).max(CONNECT_TIME));
                    } else {
                        peer.pushed.insert(space.id);
                        must_greet = true;
                    }
                    peer.tasks.push_back(Task::Push { space: space.id, ids });
                }
                // Nodes that approved their own joins do not know each other. A stranger is sent only an introduction.
                None if peer.may_learn_of(self.context.spaces, space.id)
                    && !space.charter.is_member(key)
                    && !peer.introduced.contains(&space.id) =>
                {
                    let ids = space.charter.introduction(own);
                    if !ids.is_empty() {
                        peer.introduced.insert(space.id);
                        peer.tasks.push_back(Task::Push { space: space.id, ids: ids.into() });
                        must_greet = true;
                    }
                }
                // A peer that does not accept this node also omits the space, but names it in its own first `Hello`.
                None if space.freshness.needs_answers()
                    && space.charter.is_member(own)
                    && (space.charter.is_member(key) || !peer.discovery.named.contains(&space.id)) =>
                {
                    // Once that `Hello` has had time to arrive, the answer is that the peer does not hold the space.
                    let began = peer.session_started_at;
                    if began >= peer.since + CONNECT_TIME {
                        self.state.completed.push((
                            space.id,
                            key,
                            Answer { began, wanted: Some(Vec::new()), ..Answer::default() },
                        ));
                    } else {
                        peer.due = peer.due.min(peer.since + CONNECT_TIME);
                    }
                }
                Some(_) | None => {}
            }
            // A round trip for each of a hub's spaces would take too long, so the unchanged ones are left out.
            let is_settled = |greeting: &Greeting| {
                peer.discovery.is_hub()
                    && (greeting.statements, greeting.items)
                        == (space.charter.fingerprint(), space.items.fingerprint())
                    && space.retention.is_settled_with(key)
            };
            if theirs.get(&space.id).is_some_and(|greeting| !is_settled(greeting)) {
                peer.tasks.push_back(Task::Retention { space: space.id });
            }
        }
        peer.tasks.extend(must_greet.then_some(Task::Hello));
    }

    /// Leaves out the proofs of removal that a peer got on an earlier connection. It still gets one in a space in which it
    /// greets, because it has then forgotten.
    pub(crate) fn skip_removal_proofs(&mut self, key: AuthorKey) {
        let own = self.context.identity.key();
        let proven = self.context.spaces.values().filter(|space| removed_side(space, own, key).is_some());
        self.state.peers.entry(key).and_modify(|peer| peer.pushed.extend(proven.map(|space| space.id)));
    }

    /// Schedules a sync with the peers whose membership may have changed, and allows another push of statements to
    /// them.
    pub(crate) fn resync_charter(&mut self, space: SpaceId, is_affected: impl Fn(&AuthorKey) -> bool) {
        for key in self.state.peers.keys().copied().filter(is_affected).collect::<Vec<_>>() {
            self.state.peers.entry(key).and_modify(|peer| {
                peer.pushed.remove(&space);
                peer.awaits_pull.remove(&space);
            });
            self.sync_soon(self.context.now, key);
        }
    }

    /// Syncs at once with the peers that may hold a space that this node is joining. Its earlier pushes to them prove
    /// only an earlier join, which they may have rejected.
    pub(crate) fn sync_with_holders(&mut self, now: Moment, space: SpaceId) {
        for key in self.possible_holders(space) {
            if !crate::base::planted::is_planted("prove-only-first-join") {
                self.state.peers.entry(key).and_modify(|peer| peer.forget_pushes(space));
            }
            self.sync_now(now, key);
        }
    }

    /// Records the spaces that the current session covers.
    pub(crate) fn plan_coverage(
        &mut self,
        key: AuthorKey,
        theirs: &BTreeMap<SpaceId, Greeting>,
        greetings: &Tagged,
    ) {
        for (id, greeting) in theirs {
            let Some(peer) = self.state.peers.get_mut(&key) else { return };
            let Some(space) = self.context.spaces.get(id) else { continue };
            // No documents are exchanged with a member that may be revoked, so its claim must not count.
            let is_partial = space.withholds_from(key);
            let theirs =
                Some(if is_partial { Claim::Waiting.into() } else { Claimed::of(greetings, greeting.tag) });
            let wanted = (space.items.fingerprint() == greeting.items).then(Vec::new);
            let is_equal = wanted.is_some() && space.charter.fingerprint() == greeting.statements;
            let lag = is_equal.then_some(Duration::ZERO);
            let (began, is_fetching) =
                (peer.session_started_at, fetching::is_fetching(greetings, greeting.tag));
            peer.covered.insert(*id, Answer { theirs, began, is_partial, is_fetching, wanted, lag });
        }
    }

    /// Plans a reconciliation unless one is planned. The greetings may be older than the receipts that followed them.
    pub(crate) fn ensure_reconcile(&mut self, key: AuthorKey, id: SpaceId) {
        let Some((peer, space)) = self.state.peers.get(&key).zip(self.context.spaces.get(&id)) else {
            return;
        };
        let is_planned = |task: &Task| matches!(task, Task::Reconcile { space, .. } | Task::List(ListTask { space, .. }) if *space == id);
        if !peer.tasks.iter().any(is_planned) {
            let fingerprints =
                Fingerprints { mine: space.items.fingerprint(), theirs: space.items.fingerprint() };
            let task = self.reconcile_task(key, space, fingerprints);
            self.state.peers.entry(key).and_modify(|peer| peer.tasks.push_back(task));
        }
    }

    /// Starts a reconciliation. A large space is compared under its own salt, for which both sides keep sums. A collision
    /// would persist under that salt, so a random one is used if the same difference is seen twice, and now and then.
    pub(super) fn reconcile_task(
        &mut self,
        key: AuthorKey,
        space: &Space,
        fingerprints: Fingerprints,
    ) -> Task {
        let random = self.draw_salt();
        let stall = self.state.peers.get(&key).and_then(|peer| peer.stalls.get(&space.id));
        let is_repeated = stall.is_some_and(|stall| stall.has_same_difference(fingerprints));
        let salt =
            space.items.summed_salt().filter(|_| !is_repeated && !random.is_multiple_of(RANDOM_SALT_EVERY));
        let reconciliation = Box::new(Reconciliation::new(&space.items, salt.unwrap_or(random)));
        Task::Reconcile { space: space.id, fingerprints, reconciliation }
    }

    /// Plans a reconciliation for each shared space whose items differ, unless its sync is stalled.
    pub(crate) fn plan_reconciliations(
        &mut self,
        now: Moment,
        key: AuthorKey,
        theirs: &BTreeMap<SpaceId, Greeting>,
        greetings: &Tagged,
    ) {
        let mut tasks = Vec::new();
        let mut equal = BTreeSet::new();
        let mut common: Vec<(&SpaceId, &Greeting)> = theirs.iter().collect();
        if let Some(peer) = self.state.peers.get(&key) {
            // Spaces in which a fetch got no response go last, so that they do not block the others.
            common.sort_by_key(|(space, _)| peer.pace.loss_rank(**space));
        }
        for (id, greeting) in common {
            let Some(space) = self.context.spaces.get(id) else { continue };
            let fingerprints = Fingerprints { mine: space.items.fingerprint(), theirs: greeting.items };
            let total = declared_size(greetings, greeting.tag);
            // A peer that is far behind fetches for itself. Reconciling with it is costly, and so is done rarely.
            if self.leaves_to_catch_up(now, key, *id, total) {
                self.state.leave_incomplete(key, *id);
            } else if fingerprints.mine == fingerprints.theirs {
                equal.insert(*id);
            } else if space.freshness.guard.is_checking() || !self.is_stalled(now, key, *id, greeting.items) {
                tasks.push(match total.filter(|total| self.begin_listing(*id, *total)) {
                    Some(total) => Task::List(ListTask { space: *id, fingerprints, total, after: None }),
                    None => self.reconcile_task(key, space, fingerprints),
                });
            } else if self.is_quota_exhausted(*id) {
                self.state.leave_over_quota(key, *id);
            }
        }
        let own = self.context.identity.key();
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        for space in &equal {
            peer.stalls.remove(space);
        }
        // Both sides start a session on connect. In that first session the node with the lower key reconciles
        // immediately. The other waits, unless it awaits a sync or the peer is far behind and would take long.
        let is_awaited =
            |id| self.context.spaces.get(id).is_some_and(|space| space.freshness.needs_answers());
        if !peer.is_first_session || own < key || !peer.far_behind.is_empty() || theirs.keys().any(is_awaited)
        {
            peer.tasks.extend(tasks);
        } else if !tasks.is_empty() {
            peer.covered.retain(|space, _| equal.contains(space));
            let due = now + between(self.context.rng, SYNC_LATER.1, SYNC_LATER.1 * 2);
            peer.due = peer.due.min(due);
        }
    }
}

/// Builds the greetings for `peer`: one for each of `spaces` in which this node is a member, and then one for each of
/// those that awaits a sync. A leaf adds its marks.
pub(crate) fn greetings_for<'s>(
    own: AuthorKey,
    peer: AuthorKey,
    spaces: impl Iterator<Item = &'s Space>,
    is_leaf: bool,
) -> Vec<Greeting> {
    let mut greetings = Vec::new();
    let mut extra = Vec::new();
    for space in spaces.filter(|space| space.charter.is_member(own)) {
        let tag = greeting_tag(space.id, own, peer);
        greetings.push(Greeting {
            tag,
            statements: space.charter.fingerprint(),
            items: space.items.fingerprint(),
        });
        extra.extend(space.freshness.claim().greeting(tag));
        extra.extend(
            (is_leaf && space.charter.is_member(peer)).then(|| leaves::messages::mark(tag, space, own)),
        );
    }
    greetings.append(&mut extra);
    greetings
}
