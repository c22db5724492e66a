//! Fetching runs of changes: what is asked of whom, and what to ask after an answer.

use super::rounds::Round;
use super::{Asked, Goal, Goals, Sessions, Task};
use crate::exchange::{OfferedItem, Request, Want};
use crate::history::ItemKey;
use crate::id::{AuthorKey, SpaceId};
use crate::limits::FETCH_WANTS_MAX;
use crate::time::Moment;

/// Items in one offer, so that it stays far below an exchange frame.
pub(super) const OFFERED_ITEMS_MAX: usize = 8_192;

impl Sessions<'_> {
    /// Asks a peer for as many of the wanted runs as one question takes.
    pub(super) fn fetch_question(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        mut goals: Goals,
    ) -> Option<(Asked, Request)> {
        if self.is_full(space) {
            // What proves a fork is taken without room, too.
            goals.retain(|_, goal| matches!(goal, Goal::Contradict(_)));
        }
        let items = &self.context.spaces.get(&space)?.items;
        let tip = |key: ItemKey| items.item(key).map_or(0, |item| item.tip.seq);
        let asked = self.state.peers.get_mut(&peer)?;
        goals.retain(|key, goal| !matches!(goal, Goal::Reach(seq) if tip(*key) >= *seq));
        let rounds = Round::split_off(&mut goals).into_iter();
        asked.tasks.extend(rounds.map(|round| Task::Round { space, round: Box::new(round) }));
        // Others may be about to bring it. So may this peer: it can offer what is under way.
        goals.retain(|key, goal| {
            let by = self.state.fetching.get(&(space, *key)).copied();
            let comes = matches!(goal, Goal::Reach(_)) && by == Some(peer);
            let elsewhere = by.is_some_and(|by| by != peer);
            !comes && (!elsewhere || !asked.leaves(self.context.now, (space, *key)))
        });
        if goals.is_empty() {
            return None;
        }
        let rest = split_off_from(&mut goals, FETCH_WANTS_MAX);
        self.fetch_page(peer, space, [goals, rest], None)
    }

    /// Asks for the next page of a round, or plans what follows it.
    pub(super) fn round_question(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        mut round: Box<Round>,
    ) -> Option<(Asked, Request)> {
        let items = &self.context.spaces.get(&space).filter(|_| !self.is_full(space))?.items;
        let asked = self.state.peers.get_mut(&peer)?;
        // The runs depend on each other, so the whole document is left to a peer that has been asked for a part of it.
        if let Some(first) = round.first()
            && let Some((item, by)) = self.state.fetching.range((space, first.first_of_document())..).next()
            && (item.0, item.1.document()) == (space, first.document())
            && (*by == peer || asked.leaves(self.context.now, *item))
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
        asked.tasks.push_back(Task::Fetch { space, goals: round.rest() });
        None
    }

    /// Goes on with a round after an answer.
    pub(crate) fn round_on(&mut self, key: AuthorKey, space: SpaceId, grew: bool, round: Box<Round>) {
        if let Some(peer) = self.state.peers.get_mut(&key) {
            peer.brought += u64::from(grew);
            peer.tasks.push_back(Task::Round { space, round });
        }
    }

    fn fetch_page(
        &mut self,
        peer: AuthorKey,
        space: SpaceId,
        [goals, rest]: [Goals; 2],
        round: Option<Box<Round>>,
    ) -> Option<(Asked, Request)> {
        let items = &self.context.spaces.get(&space)?.items;
        let tip = |key: ItemKey| items.item(key).map_or(0, |item| item.tip.seq);
        let bytes_max = self.state.peers.get(&peer)?.pace.bytes_max();
        let wants = goals
            .iter()
            .map(|(key, goal)| match goal {
                Goal::Reach(_) => Want { key: *key, after: tip(*key) },
                Goal::Contradict(seq) => Want { key: *key, after: seq - 1 },
            })
            .collect();
        self.state.fetching.extend(goals.keys().map(|key| ((space, *key), peer)));
        Some((
            Asked::Fetch { space, goals, rest, round, at: self.context.now },
            Request::Fetch { space, wants, bytes_max },
        ))
    }

    /// Plans what to fetch after an answer: what there is more of, what did not fit into the question, and what
    /// came in vain.
    ///
    /// What a document lacks may not have fitted into an answer full of what rests on it, and the same question
    /// would bring the same answer. So what came in vain is left out until something else came: each further
    /// question brings something, or is about fewer runs than the one before.
    ///
    /// All of it waits behind what was planned before, so that a large space does not keep small ones waiting.
    pub(crate) fn fetch_on(
        &mut self,
        key: AuthorKey,
        space: SpaceId,
        grew: bool,
        [more, rest, again]: [Goals; 3],
    ) {
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        peer.brought += u64::from(grew);
        // With nothing else to ask meanwhile, what there is more of is asked for in two parts, side by side.
        let is_alone =
            rest.is_empty() && peer.tasks.is_empty() && !peer.is_waiting() && peer.fetches_beside();
        let (more, other) = if is_alone { halves(more) } else { (more, Goals::new()) };
        for goals in [more, other, rest].into_iter().filter(|goals| !goals.is_empty()) {
            peer.tasks.push_back(Task::Fetch { space, goals });
        }
        if !again.is_empty() {
            peer.tasks.push_back(Task::FetchAgain { space, goals: again, brought: peer.brought });
        }
    }

    /// Runs a peer offers: those that help are fetched.
    pub(crate) fn take_offer(&mut self, now: Moment, key: AuthorKey, space: SpaceId, items: &[OfferedItem]) {
        if self.is_full(space) {
            return;
        }
        let Some(held) = self.context.spaces.get(&space) else { return };
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        if peer.pace.place(space).is_some() {
            // A dialogue begins with what was offered. This may be what did not come: it has its place among all others.
            return;
        }
        let goals: Goals = items
            .iter()
            .take(OFFERED_ITEMS_MAX)
            .filter(|offered| !peer.is_refused(now, (space, offered.key), offered.seq))
            .filter(|offered| held.items.item(offered.key).is_none_or(|item| item.tip.seq < offered.seq))
            .map(|offered| (offered.key, Goal::Reach(offered.seq)))
            .collect();
        if goals.is_empty() {
            return;
        }
        peer.plan_fetch(space, goals);
        // Of whom the last dialogue failed offers bring no sooner one.
        if !peer.running && peer.failures == 0 {
            peer.due = now;
        }
    }

    /// Runs are no longer asked of a peer. Others may have been asked for them since.
    pub(crate) fn release(&mut self, peer: AuthorKey, space: SpaceId, goals: &Goals) {
        for item in goals.keys() {
            if self.state.fetching.get(&(space, *item)) == Some(&peer) {
                self.state.fetching.remove(&(space, *item));
            }
        }
    }
}

/// Parts what is wanted between two documents: what one lacks may rest on another run of the same.
fn halves(mut goals: Goals) -> (Goals, Goals) {
    let middle = goals.len() / 2;
    let other = split_off_from(&mut goals, middle);
    (goals, other)
}

/// Takes the document of the goal at this position, and all later ones.
fn split_off_from(goals: &mut Goals, position: usize) -> Goals {
    let from = goals.keys().nth(position).map(|item| item.first_of_document());
    from.map(|from| goals.split_off(&from)).unwrap_or_default()
}
